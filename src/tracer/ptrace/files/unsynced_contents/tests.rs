//! Checks what a power failure leaves of real files.

use proptest::prelude::*;
use rand::SeedableRng as _;

use super::*;
use crate::kernel::unsynced::SECTOR;

/// A file in a node's folder, and the record of its changes.
struct Subject {
    file: File,
    contents: Contents,
    /// The file has to keep its name.
    _name: tempfile::TempPath,
}

impl Subject {
    fn new(bytes: &[u8]) -> Self {
        let (file, name) = tempfile::NamedTempFile::new().expect("create a file").into_parts();
        file.write_all_at(bytes, 0).expect("write the file");
        Self { file, contents: Contents::default(), _name: name }
    }

    fn before(&mut self, range: Range<u64>) -> Before {
        self.contents.begin_change(&self.file, Some("file".as_ref()), range).expect("the change can be recorded")
    }

    fn write(&mut self, start: u64, bytes: &[u8]) {
        let before = self.before(start..start + bytes.len() as u64);
        self.file.write_all_at(bytes, start).expect("write the file");
        self.contents.on_write(before, bytes.len() as u64);
    }

    fn truncate(&mut self, length: u64) {
        let before = self.before(length..u64::MAX);
        self.file.set_len(length).expect("set the length");
        self.contents.on_reshape(before);
    }

    fn range(&self, range: Range<u64>) -> [(FileId, Range<u64>); 1] {
        [(FileId::of(&self.file.metadata().expect("the file is open")), range)]
    }

    fn read(&self) -> Vec<u8> {
        let mut bytes = vec![0; size(self.file.metadata().expect("the file is open").len())];
        self.file.read_exact_at(&mut bytes, 0).expect("read the file");
        bytes
    }

    fn after_power_failure(mut self, seed: u64) -> Vec<u8> {
        self.contents.lose(|_| Some("file".into()), &mut ChaCha8Rng::seed_from_u64(seed)).expect("undo the changes");
        self.read()
    }
}

/// Returns what power failures can leave of a file with these contents, after `change`.
fn outcomes(bytes: &[u8], change: impl Fn(&mut Subject)) -> BTreeSet<Vec<u8>> {
    let outcome = |seed| {
        let mut subject = Subject::new(bytes);
        change(&mut subject);
        subject.after_power_failure(seed)
    };
    (0..200).map(outcome).collect()
}

fn set<const N: usize>(outcomes: [&[u8]; N]) -> BTreeSet<Vec<u8>> {
    outcomes.map(<[u8]>::to_vec).into()
}

#[test]
fn a_later_page_can_survive_without_an_earlier_one() {
    let outcomes = outcomes(b"", |subject| [0, PAGE].into_iter().for_each(|start| subject.write(start, b"x")));
    let ends: BTreeSet<_> = outcomes.iter().map(|bytes| (bytes.first().copied(), bytes.len() as u64)).collect();
    assert_eq!(ends, [(None, 0), (Some(b'x'), 1), (Some(0), PAGE + 1), (Some(b'x'), PAGE + 1)].into());
}

#[test]
fn appends_within_a_page_survive_in_order_and_leave_no_zeros() {
    let outcomes =
        outcomes(b"a", |subject| [(1, b"b"), (2, b"c")].into_iter().for_each(|it| subject.write(it.0, it.1)));
    assert_eq!(outcomes, set([b"a", b"ab", b"abc"]));
}

#[test]
fn a_write_is_torn_only_between_sectors() {
    let lengths: Vec<_> = outcomes(b"", |subject| subject.write(0, &[1; 1_000])).iter().map(Vec::len).collect();
    assert_eq!(lengths, [0, size(SECTOR), 1_000]);
}

#[test]
fn a_truncation_can_be_lost_or_survive_alone() {
    let rewrite = |subject: &mut Subject| {
        subject.truncate(0);
        subject.write(0, b"new");
    };
    assert_eq!(outcomes(b"older", rewrite), set([b"older", b"", b"new"]));
}

#[test]
fn a_sync_covers_only_the_changes_before_it_began() {
    let overlapping = |subject: &mut Subject| {
        subject.write(0, b"a");
        let range = subject.range(WHOLE_FILE);
        let serial = subject.contents.begin_sync(&range);
        subject.write(1, b"b");
        subject.contents.sync(&range, serial);
    };
    assert_eq!(outcomes(b"", overlapping), set([b"a", b"ab"]));
}

/// A step of a program. The numbers are the start and the length of a range.
#[derive(Debug, Clone, Copy)]
enum Step {
    Write(u64, u64),
    /// A write that makes no system call.
    WriteMapped(u64, u64),
    Truncate(u64),
    Sync(u64, u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = (0..6_u8, 0..3 * PAGE, 1..2 * PAGE).prop_map(|(kind, start, count)| match kind {
        0 => Step::WriteMapped(start, count),
        1 => Step::Truncate(start),
        2 => Step::Sync(start, count),
        3 => Step::Sync(0, 5 * PAGE),
        _ => Step::Write(start, count),
    });
    prop::collection::vec(step, 1..10)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    /// The model lists the values that each byte has had since it was last synced. `None` is beyond the end.
    #[test]
    fn each_byte_has_a_value_that_it_had_since_its_last_sync(seed: u64, steps in steps()) {
        let mut subject = Subject::new(&[99; 5_000]);
        let mut allowed: Vec<_> = (0..size(5 * PAGE)).map(|at| vec![(at < 5_000).then_some(99)]).collect();
        for (byte, step) in (1..).zip(steps) {
            match step {
                Step::Write(start, count) => subject.write(start, &vec![byte; size(count)]),
                Step::WriteMapped(start, count) => {
                    subject.contents.on_map(&subject.file, "file".as_ref());
                    let count = size(count).min(subject.read().len().saturating_sub(size(start)));
                    subject.file.write_all_at(&vec![byte; count], start).expect("write the file");
                }
                Step::Truncate(length) => subject.truncate(length),
                Step::Sync(start, count) => {
                    let range = subject.range(start..start + count);
                    let serial = subject.contents.begin_sync(&range);
                    subject.contents.sync(&range, serial);
                    allowed[size(start)..size(start + count)].iter_mut().for_each(Vec::clear);
                }
            }
            let now = subject.read();
            allowed.iter_mut().enumerate().for_each(|(at, values)| values.push(now.get(at).copied()));
        }
        prop_assert_eq!(&subject.contents.unrecorded, &None);
        let left = subject.after_power_failure(seed);
        for (at, values) in allowed.iter().enumerate() {
            // A hole and a byte beyond the end both mean that nothing was written there.
            let is_allowed = |value: &Option<u8>| value.unwrap_or(0) == left.get(at).copied().unwrap_or(0);
            prop_assert!(values.iter().any(is_allowed), "byte {at} is {:?}, not one of {values:?}", left.get(at));
        }
    }
}

#[test]
fn a_file_beyond_the_limit_is_reported_and_files_outside_the_folder_go_first() {
    let (mut contents, subjects) = (Contents::default(), [(); MAX_FILES + 2].map(|()| Subject::new(b"")));
    for (number, subject) in subjects.iter().enumerate() {
        assert_eq!(contents.unrecorded, None);
        let name = PathBuf::from(number.to_string());
        contents.begin_change(&subject.file, (number != 5).then_some(&name), 0..1);
    }
    assert_eq!((contents.files.len(), contents.unrecorded), (MAX_FILES, Some("0".into())));
}

#[test]
fn records_and_copies_are_limited_in_bytes_other_than_zeros() {
    let mut subject = Subject::new(&vec![1; size(MAX_BYTES)]);
    subject.file.set_len(16 * MAX_BYTES).expect("set the length");
    subject.contents.on_map(&subject.file, "file".as_ref());
    assert_eq!(subject.contents.unrecorded, None);
    subject.write(MAX_BYTES, b"x");
    assert!(subject.contents.unrecorded.take().is_some() && subject.contents.files.is_empty());
    for is_over in [false, true] {
        subject.write(0, &vec![2; size(MAX_BYTES / 2)]);
        assert_eq!(subject.contents.unrecorded.is_some(), is_over);
    }
}
