//! Tests recovery after a machine crash. Every system call is recorded. A simulated crash keeps everything that was
//! synced, plus a random subset of the unsynced writes and directory changes. Unsynced writes may also be torn, so
//! that any part of them is missing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use proptest::prelude::RngExt as _;
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::{Batch, Storage};

/// A system call that changes a file or a directory, or makes a change durable.
#[derive(Debug, Clone)]
pub(super) enum Call {
    Create(PathBuf),
    SetLength(PathBuf, u64),
    Write(PathBuf, u64, Vec<u8>),
    Sync(PathBuf),
    /// The kernel marks the dirty pages as clean without writing them, but reads still return the new data.
    FailedSync(PathBuf),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
    SyncDirectory,
}

thread_local! {
    /// The system calls made by this thread, or `None` if recording is off.
    static CALLS: RefCell<Option<Vec<Call>>> = const { RefCell::new(None) };
    /// Whether file syncs should fail.
    static FAILS: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn record(call: &Call) {
    CALLS.with_borrow_mut(|calls| calls.iter_mut().for_each(|calls| calls.push(call.clone())));
}

/// Records a sync, and returns an error if syncs are set to fail.
pub(super) fn sync(path: &Path) -> io::Result<()> {
    let fails = FAILS.get();
    record(&if fails { Call::FailedSync(path.to_owned()) } else { Call::Sync(path.to_owned()) });
    if fails { Err(io::Error::other("the disk is not responding")) } else { Ok(()) }
}

fn recorded() -> usize {
    CALLS.with_borrow(|calls| calls.as_ref().map_or(0, Vec::len))
}

/// A simulated file: its durable contents and the changes made since the last sync.
#[derive(Debug, Default)]
struct SimulatedFile {
    bytes: Vec<u8>,
    unsynced: Vec<Call>,
}

impl SimulatedFile {
    /// Applies a change. For a write, `missing` maps its length to the bytes that do not reach the disk.
    fn change(&mut self, call: &Call, missing: impl FnOnce(usize) -> Range<usize>) {
        match call {
            Call::SetLength(_, length) => self.bytes.resize(usize::try_from(*length).expect("test files are small"), 0),
            Call::Write(_, offset, bytes) => {
                let start = usize::try_from(*offset).expect("test files are small");
                let missing = missing(bytes.len());
                for (index, byte) in bytes.iter().enumerate().filter(|(index, _)| !missing.contains(index)) {
                    self.bytes.resize(self.bytes.len().max(start + index + 1), 0);
                    self.bytes[start + index] = *byte;
                }
            }
            Call::Create(_)
            | Call::Sync(_)
            | Call::FailedSync(_)
            | Call::Rename(..)
            | Call::Remove(_)
            | Call::SyncDirectory => {
                unreachable!("only writes and length changes modify a file's contents")
            }
        }
    }
}

/// A directory change: the name to remove, and the name to add along with its file index.
type DirectoryChange = (Option<PathBuf>, Option<(PathBuf, usize)>);

/// A simulated disk with a single directory.
#[derive(Debug, Default)]
struct Disk {
    files: Vec<SimulatedFile>,
    names: BTreeMap<PathBuf, usize>,
    durable: BTreeMap<PathBuf, usize>,
    unsynced: Vec<DirectoryChange>,
}

fn rename(names: &mut BTreeMap<PathBuf, usize>, (ends, begins): DirectoryChange) {
    names.retain(|name, _| Some(name) != ends.as_ref());
    names.extend(begins);
}

impl Disk {
    fn on_call(&mut self, call: Call) {
        let change = match &call {
            Call::Create(path) => {
                if let Some(file) = self.names.get(path) {
                    // Creating an existing file truncates it.
                    return self.files[*file].unsynced.push(Call::SetLength(path.clone(), 0));
                }
                self.files.push(SimulatedFile::default());
                (None, Some((path.clone(), self.files.len() - 1)))
            }
            Call::Rename(from, to) => (Some(from.clone()), Some((to.clone(), self.names[from]))),
            Call::Remove(path) => (Some(path.clone()), None),
            Call::SetLength(path, _) | Call::Write(path, ..) => {
                return self.files[self.names[path]].unsynced.push(call);
            }
            Call::Sync(path) => {
                let file = &mut self.files[self.names[path]];
                for change in std::mem::take(&mut file.unsynced) {
                    file.change(&change, |_| 0..0);
                }
                return;
            }
            Call::FailedSync(path) => return self.files[self.names[path]].unsynced.clear(),
            Call::SyncDirectory => {
                self.unsynced.clear();
                return self.durable.clone_from(&self.names);
            }
        };
        rename(&mut self.names, change.clone());
        self.unsynced.push(change);
    }

    /// Simulates a crash and writes the surviving files to `folder`.
    fn crash(mut self, random: &mut TestRng, folder: &Path) {
        for change in self.unsynced {
            if random.random() {
                rename(&mut self.durable, change);
            }
        }
        for (name, file) in self.durable {
            let file = &mut self.files[file];
            for change in std::mem::take(&mut file.unsynced) {
                match random.random_range(0..4) {
                    0 => {}
                    1 => file.change(&change, |_| 0..0),
                    2 => file.change(&change, |length| random.random_range(0..=length)..length),
                    _ => {
                        file.change(&change, |length| random.random_range(0..=length)..random.random_range(0..=length));
                    }
                }
            }
            fs::write(folder.join(name.file_name().expect("a file")), &file.bytes).expect("written");
        }
    }
}

/// Commits a series of numbers with occasional snapshots, crashes the machine at a random system call, and checks the
/// recovered data. System calls for which `takes_effect` returns false are ignored.
fn try_crash(seed: u64, takes_effect: impl Fn(&Call) -> bool) -> Result<(), String> {
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed.to_le_bytes(); 4].concat());
    let folder = tempfile::tempdir().expect("a folder");
    CALLS.set(Some(Vec::new()));
    let (mut storage, _) = Storage::open(folder.path()).expect("a new directory");
    // `ends[i]` is the number of system calls after which `numbers[i]` is durable.
    let (mut numbers, mut ends) = (Vec::new(), Vec::new());
    for number in 0..random.random_range(2..10) {
        let mut batch = Batch::default();
        match random.random_range(0..6) {
            0 => batch.replace(numbers.clone()),
            1 => storage.begin_segment().expect("a segment"),
            2 => {
                drop(storage);
                (storage, _) = Storage::open(folder.path()).expect("the directory is intact");
            }
            _ => {}
        }
        batch.push(&[number]);
        storage.commit(&mut batch).expect("stored");
        numbers.push(number);
        ends.push(recorded());
    }
    drop(storage);
    let calls = CALLS.take().expect("recording is on");
    let crash = random.random_range(0..=calls.len());
    let mut disk = Disk::default();
    calls.into_iter().take(crash).filter(takes_effect).for_each(|call| disk.on_call(call));
    let surviving = tempfile::tempdir().expect("a folder");
    disk.crash(&mut random, surviving.path());
    let (_, stored) = Storage::open(surviving.path()).map_err(|error| error.to_string())?;
    let mut found = stored.snapshot.clone().unwrap_or_default();
    found.extend(stored.records().flatten());
    let durable = ends.partition_point(|end| *end <= crash);
    let is_valid = found.starts_with(&numbers[..durable]) && numbers.starts_with(&found) && found.len() <= durable + 1;
    if is_valid { Ok(()) } else { Err(format!("recovered {found:?}, but {durable} of {numbers:?} were committed")) }
}

#[test]
fn committed_data_survives_a_machine_crash_at_any_system_call() {
    let seeds = std::env::var("SEEDS").map_or(60, |count| count.parse().expect("a number"));
    for seed in 0..seeds {
        try_crash(seed, |_| true).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

#[test]
fn omitting_any_kind_of_sync_loses_data() {
    let is_of = |path: &Path, kind: &str| path.extension().is_some_and(|extension| extension == kind);
    let of = |kind: &'static str| move |call: &Call| !matches!(call, Call::Sync(path) if is_of(path, kind));
    let names = |call: &Call| !matches!(call, Call::SyncDirectory);
    let loses_data =
        |takes_effect: &dyn Fn(&Call) -> bool| (0..1_000).any(|seed| try_crash(seed, takes_effect).is_err());
    assert!(loses_data(&of("log")), "batches are synced");
    assert!(loses_data(&of("unfinished")), "a snapshot is synced before it is renamed");
    assert!(loses_data(&names), "the directory is synced");
    // Skip a sync if the preceding write was small.
    let written = Cell::new(0);
    let unless_small = |call: &Call| {
        if let Call::Write(_, _, bytes) = call {
            written.set(bytes.len());
        }
        written.get() > SMALL_BATCH || of("log")(call)
    };
    assert!(loses_data(&unless_small), "small batches are synced as well");
    let was_renamed = Cell::new(false);
    let unless_renamed = |call: &Call| !was_renamed.replace(matches!(call, Call::Rename(..))) || names(call);
    assert!(loses_data(&unless_renamed), "the directory is synced after a rename");
}

/// Length of a batch that contains a single one-byte record.
const SMALL_BATCH: usize = 25;

/// Simulates a crash after all recorded calls, and returns a folder with the surviving files.
fn after_crash(seed: u8) -> tempfile::TempDir {
    let mut disk = Disk::default();
    CALLS.take().expect("recording is on").into_iter().for_each(|call| disk.on_call(call));
    let surviving = tempfile::tempdir().expect("a folder");
    disk.crash(&mut TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]), surviving.path());
    surviving
}

#[test]
fn data_recovered_after_a_failed_sync_survives_a_machine_crash() {
    let stored = |folder: &Path| {
        let (_, stored) = Storage::open(folder).expect("the directory is intact");
        stored.records().flatten().copied().collect::<Vec<_>>()
    };
    for seed in 0..50_u8 {
        let folder = tempfile::tempdir().expect("a folder");
        CALLS.set(Some(Vec::new()));
        let (mut storage, _) = Storage::open(folder.path()).expect("a new directory");
        for number in 1..=3 {
            FAILS.set(number == 3);
            let mut batch = Batch::default();
            batch.push(&[number]);
            assert_eq!(storage.commit(&mut batch).is_err(), number == 3);
        }
        FAILS.set(false);
        drop(storage);
        let found = stored(folder.path());
        let surviving = after_crash(seed);
        assert_eq!(found, [1, 2, 3]);
        assert_eq!(stored(surviving.path()), found, "seed {seed}");
    }
}

#[test]
fn a_log_whose_header_sync_failed_survives_a_machine_crash() {
    for seed in 0..50_u8 {
        let folder = tempfile::tempdir().expect("a folder");
        CALLS.set(Some(Vec::new()));
        FAILS.set(true);
        assert!(Storage::open(folder.path()).is_err());
        FAILS.set(false);
        let (mut storage, _) = Storage::open(folder.path()).expect("the directory is intact");
        let mut batch = Batch::default();
        batch.push(&[7]);
        storage.commit(&mut batch).expect("stored");
        let surviving = after_crash(seed);
        let (_, stored) = Storage::open(surviving.path()).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert!(stored.records().eq([[7]]), "seed {seed}");
    }
}
