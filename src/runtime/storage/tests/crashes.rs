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
use tempfile::TempDir;

use crate::storage::{Batch, Storage, StorageError};

/// A system call that changes a file or a directory, or makes a change durable.
#[derive(Debug, Clone)]
pub(in crate::storage) enum Call {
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
    static SYNCS_FAIL: Cell<bool> = const { Cell::new(false) };
}

/// Records a system call, if recording is on.
pub(in crate::storage) fn record(call: &Call) {
    CALLS.with_borrow_mut(|recording| {
        if let Some(calls) = recording {
            calls.push(call.clone());
        }
    });
}

/// Records a sync, and returns an error if syncs are set to fail.
pub(in crate::storage) fn sync(path: &Path) -> io::Result<()> {
    if SYNCS_FAIL.get() {
        record(&Call::FailedSync(path.to_owned()));
        return Err(io::Error::other("the disk is not responding"));
    }
    record(&Call::Sync(path.to_owned()));
    Ok(())
}

fn start_recording() {
    CALLS.set(Some(Vec::new()));
}

fn stop_recording() -> Vec<Call> {
    CALLS.take().expect("recording is on")
}

fn recorded_call_count() -> usize {
    CALLS.with_borrow(|calls| calls.as_ref().map_or(0, Vec::len))
}

/// A change to the contents of a file.
#[derive(Debug)]
enum FileChange {
    SetLength(u64),
    Write { offset: u64, bytes: Vec<u8> },
}

/// How much of an unsynced change survives a crash. Only a write can survive in part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Lost,
    Complete,
    LosesEnd,
    LosesMiddle,
}

impl Fate {
    /// Draws a fate. All are equally likely.
    fn draw(random: &mut TestRng) -> Self {
        let fates = [Self::Lost, Self::Complete, Self::LosesEnd, Self::LosesMiddle];
        fates[random.random_range(0..fates.len())]
    }

    /// Draws the bytes of a write of `length` bytes that do not reach the disk. The range may be empty.
    fn draw_lost_bytes(self, length: usize, random: &mut TestRng) -> Range<usize> {
        match self {
            Self::Lost => 0..length,
            Self::Complete => NOTHING_LOST,
            Self::LosesEnd => {
                let start = random.random_range(0..=length);
                start..length
            }
            Self::LosesMiddle => {
                let start = random.random_range(0..=length);
                let end = random.random_range(0..=length);
                start..end
            }
        }
    }
}

/// The lost bytes of a write that reaches the disk completely.
const NOTHING_LOST: Range<usize> = 0..0;

/// A simulated file: its durable contents and the changes made since the last sync.
#[derive(Debug, Default)]
struct SimulatedFile {
    bytes: Vec<u8>,
    unsynced: Vec<FileChange>,
}

impl SimulatedFile {
    /// Makes all changes durable.
    fn sync(&mut self) {
        for change in std::mem::take(&mut self.unsynced) {
            match change {
                FileChange::SetLength(length) => self.set_length(length),
                FileChange::Write { offset, bytes } => self.write(offset, &bytes, NOTHING_LOST),
            }
        }
    }

    /// Makes a random part of each unsynced change durable, and discards the rest.
    fn crash(&mut self, random: &mut TestRng) {
        for change in std::mem::take(&mut self.unsynced) {
            let fate = Fate::draw(random);
            match change {
                FileChange::SetLength(_) if fate == Fate::Lost => {}
                FileChange::SetLength(length) => self.set_length(length),
                FileChange::Write { offset, bytes } => {
                    let lost = fate.draw_lost_bytes(bytes.len(), random);
                    self.write(offset, &bytes, lost);
                }
            }
        }
    }

    fn set_length(&mut self, length: u64) {
        self.bytes.resize(usize::try_from(length).expect("test files are small"), 0);
    }

    /// Writes `bytes` at `offset`, except those whose index is in `lost`. Only the written bytes extend the file.
    fn write(&mut self, offset: u64, bytes: &[u8], lost: Range<usize>) {
        let start = usize::try_from(offset).expect("test files are small");
        for (index, byte) in bytes.iter().enumerate() {
            if lost.contains(&index) {
                continue;
            }
            let position = start + index;
            if position >= self.bytes.len() {
                self.bytes.resize(position + 1, 0);
            }
            self.bytes[position] = *byte;
        }
    }
}

/// The entries of a directory. Each name maps to an inode, which is an index into [`Disk::files`].
type Names = BTreeMap<PathBuf, usize>;

/// An atomic change to a directory.
#[derive(Debug)]
enum DirectoryChange {
    Create { name: PathBuf, inode: usize },
    Rename { from: PathBuf, to: PathBuf, inode: usize },
    Remove(PathBuf),
}

impl DirectoryChange {
    /// Applies the change to a directory, even if earlier changes to the same file were lost.
    fn apply(&self, names: &mut Names) {
        match self {
            Self::Create { name, inode } => {
                names.insert(name.clone(), *inode);
            }
            Self::Rename { from, to, inode } => {
                names.remove(from);
                names.insert(to.clone(), *inode);
            }
            Self::Remove(name) => {
                names.remove(name);
            }
        }
    }
}

/// A simulated disk with a single directory.
#[derive(Debug, Default)]
struct Disk {
    files: Vec<SimulatedFile>,
    /// The directory as the running process sees it.
    names: Names,
    /// The directory as of its last sync.
    durable_names: Names,
    unsynced: Vec<DirectoryChange>,
}

impl Disk {
    /// Simulates a system call. Its change stays unsynced until the file or the directory is synced.
    fn on_call(&mut self, call: Call) {
        match call {
            Call::SetLength(path, length) => self.file(&path).unsynced.push(FileChange::SetLength(length)),
            Call::Write(path, offset, bytes) => self.file(&path).unsynced.push(FileChange::Write { offset, bytes }),
            Call::Sync(path) => self.file(&path).sync(),
            // The kernel marks the pages as clean, so no later sync writes them.
            Call::FailedSync(path) => self.file(&path).unsynced.clear(),

            Call::Create(path) => self.create(path),
            Call::Rename(from, to) => {
                let inode = self.names[&from];
                self.change_directory(DirectoryChange::Rename { from, to, inode });
            }
            Call::Remove(path) => self.change_directory(DirectoryChange::Remove(path)),
            Call::SyncDirectory => {
                self.unsynced.clear();
                self.durable_names.clone_from(&self.names);
            }
        }
    }

    fn file(&mut self, name: &Path) -> &mut SimulatedFile {
        &mut self.files[self.names[name]]
    }

    /// Creates a file, or truncates it if it exists.
    fn create(&mut self, name: PathBuf) {
        if self.names.contains_key(&name) {
            self.file(&name).unsynced.push(FileChange::SetLength(0));
        } else {
            let inode = self.files.len();
            self.files.push(SimulatedFile::default());
            self.change_directory(DirectoryChange::Create { name, inode });
        }
    }

    fn change_directory(&mut self, change: DirectoryChange) {
        change.apply(&mut self.names);
        self.unsynced.push(change);
    }

    /// Simulates a crash and writes the surviving files to `folder`.
    fn crash(mut self, random: &mut TestRng, folder: &Path) {
        for change in self.unsynced {
            let survives: bool = random.random();
            if survives {
                change.apply(&mut self.durable_names);
            }
        }

        for (name, inode) in self.durable_names {
            let file = &mut self.files[inode];
            file.crash(random);
            let path = folder.join(name.file_name().expect("a file"));
            fs::write(path, &file.bytes).expect("written");
        }
    }
}

/// Simulates a crash after `calls`, and returns a folder with the surviving files.
fn crash_after(calls: impl IntoIterator<Item = Call>, random: &mut TestRng) -> TempDir {
    let mut disk = Disk::default();
    for call in calls {
        disk.on_call(call);
    }

    let surviving = tempfile::tempdir().expect("a folder");
    disk.crash(random, surviving.path());
    surviving
}

/// Commits a batch whose only record is `number`.
fn commit_number(storage: &mut Storage, number: u8) -> Result<(), StorageError> {
    let mut batch = Batch::default();
    batch.push(&[number]);
    storage.commit(&mut batch)
}

/// Opens the log in `folder`, and returns the numbers in its snapshot and its records.
fn recover_numbers(folder: &Path) -> Result<Vec<u8>, StorageError> {
    let (_, stored) = Storage::open(folder)?;
    let mut numbers = stored.snapshot.clone().unwrap_or_default();
    numbers.extend(stored.records().flatten());
    Ok(numbers)
}

/// The record of a process that has committed a series of numbers.
struct History {
    numbers: Vec<u8>,
    /// For each number, how many system calls had been made when its commit returned.
    commit_points: Vec<usize>,
    calls: Vec<Call>,
}

/// Commits a few numbers to a new log, one in each batch, and records the system calls.
fn random_history(random: &mut TestRng) -> History {
    let folder = tempfile::tempdir().expect("a folder");
    start_recording();
    let (mut storage, _) = Storage::open(folder.path()).expect("a new directory");

    let mut numbers = Vec::new();
    let mut commit_points = Vec::new();
    let commit_count = random.random_range(2..10);
    for number in 0..commit_count {
        let mut batch = Batch::default();
        // A snapshot, a new segment and a restart each precede one commit in six.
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
        commit_points.push(recorded_call_count());
    }
    History { numbers, commit_points, calls: stop_recording() }
}

/// Commits a series of numbers with occasional snapshots, crashes the machine at a random system call, and checks the
/// recovered data. System calls for which `is_omitted` returns true have no effect.
fn try_crash(seed: u64, mut is_omitted: impl FnMut(&Call) -> bool) -> Result<(), String> {
    // ChaCha takes a seed of 32 bytes.
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let History { numbers, commit_points, calls } = random_history(&mut random);

    let crash_point = random.random_range(0..=calls.len());
    let effective_calls = calls.into_iter().take(crash_point).filter(|call| !is_omitted(call));
    let surviving = crash_after(effective_calls, &mut random);
    let recovered = recover_numbers(surviving.path()).map_err(|error| error.to_string())?;

    // Every finished commit must survive. The one that the crash interrupted may survive too.
    let committed = commit_points.partition_point(|point| *point <= crash_point);
    let valid_lengths = committed..=committed + 1;
    if numbers.starts_with(&recovered) && valid_lengths.contains(&recovered.len()) {
        Ok(())
    } else {
        Err(format!("recovered {recovered:?}, but {committed} of {numbers:?} were committed"))
    }
}

/// Returns whether some crash loses data if the system calls that `is_omitted` selects have no effect.
fn loses_data_without(mut is_omitted: impl FnMut(&Call) -> bool) -> bool {
    (0..1_000).any(|seed| try_crash(seed, &mut is_omitted).is_err())
}

fn is_file_sync(call: &Call, extension: &str) -> bool {
    matches!(call, Call::Sync(path) if path.extension().is_some_and(|it| it == extension))
}

#[test]
fn committed_data_survives_a_machine_crash_at_any_system_call() {
    let seeds = std::env::var("SEEDS").map_or(60, |count| count.parse().expect("a number"));
    for seed in 0..seeds {
        let omit_nothing = |_: &Call| false;
        try_crash(seed, omit_nothing).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

#[test]
fn omitting_any_kind_of_sync_loses_data() {
    assert!(loses_data_without(|call| is_file_sync(call, "log")), "batches are synced");
    assert!(loses_data_without(|call| is_file_sync(call, "unfinished")), "a snapshot is synced before it is renamed");
    assert!(loses_data_without(|call| matches!(call, Call::SyncDirectory)), "the directory is synced");

    let mut last_write_length = 0;
    let sync_of_small_batch = |call: &Call| {
        if let Call::Write(_, _, bytes) = call {
            last_write_length = bytes.len();
        }
        is_file_sync(call, "log") && last_write_length <= SMALL_BATCH
    };
    assert!(loses_data_without(sync_of_small_batch), "small batches are synced as well");

    let mut follows_rename = false;
    let sync_after_rename = |call: &Call| {
        let is_omitted = follows_rename && matches!(call, Call::SyncDirectory);
        follows_rename = matches!(call, Call::Rename(..));
        is_omitted
    };
    assert!(loses_data_without(sync_after_rename), "the directory is synced after a rename");
}

/// Length of a batch that contains a single one-byte record.
const SMALL_BATCH: usize = 25;

/// Simulates a crash after all recorded calls, and returns the numbers that survive it.
fn numbers_after_crash(seed: u8) -> Vec<u8> {
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
    let surviving = crash_after(stop_recording(), &mut random);
    recover_numbers(surviving.path()).unwrap_or_else(|error| panic!("seed {seed}: {error}"))
}

#[test]
fn data_recovered_after_a_failed_sync_survives_a_machine_crash() {
    for seed in 0..50_u8 {
        let folder = tempfile::tempdir().expect("a folder");
        start_recording();
        let (mut storage, _) = Storage::open(folder.path()).expect("a new directory");
        commit_number(&mut storage, 1).expect("stored");
        commit_number(&mut storage, 2).expect("stored");

        SYNCS_FAIL.set(true);
        assert!(commit_number(&mut storage, 3).is_err());
        SYNCS_FAIL.set(false);
        drop(storage);

        // The next process finds the last batch in the page cache, so it must make that batch durable.
        let recovered = recover_numbers(folder.path()).expect("the directory is intact");
        assert_eq!(recovered, [1, 2, 3]);
        assert_eq!(numbers_after_crash(seed), recovered, "seed {seed}");
    }
}

#[test]
fn a_log_whose_header_sync_failed_survives_a_machine_crash() {
    for seed in 0..50_u8 {
        let folder = tempfile::tempdir().expect("a folder");
        start_recording();
        SYNCS_FAIL.set(true);
        assert!(Storage::open(folder.path()).is_err());
        SYNCS_FAIL.set(false);

        let (mut storage, _) = Storage::open(folder.path()).expect("the directory is intact");
        commit_number(&mut storage, 7).expect("stored");

        assert_eq!(numbers_after_crash(seed), [7], "seed {seed}");
    }
}
