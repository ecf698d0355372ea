//! Checks that exactly the committed data is recovered, no matter how the process stops.

use std::assert_matches;
use std::os::unix::fs::FileExt as _;

use proptest::prelude::*;

use super::*;

/// The offset of a segment's first record, after the headers and the record's length.
const FIRST_RECORD: u64 = (LOG_START + BATCH_HEADER_LEN + size_of::<u32>()) as u64;

fn records(stored: &Stored) -> Vec<Vec<u8>> {
    stored.records().map(<[u8]>::to_vec).collect()
}

fn commit(storage: &mut Storage, records: &[&[u8]]) {
    let mut batch = Batch::default();
    for record in records {
        batch.push(record);
    }
    storage.commit(&mut batch).expect("stored");
    assert!(batch.is_empty());
}

fn opened(directory: &Path) -> (Storage, Stored) {
    Storage::open(directory).expect("the directory is intact")
}

/// Returns the files with the given extension, sorted by name.
fn files(directory: &Path, kind: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    let mut files: Vec<_> = all.filter(|path| path.extension().is_some_and(|extension| extension == kind)).collect();
    files.sort();
    files
}

#[test]
fn records_and_snapshots_are_recovered_in_order() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("a/b");
    let (mut storage, stored) = opened(&path);
    assert!(stored.is_empty());
    commit(&mut storage, &[b"one", b""]);
    commit(&mut storage, &[b"three"]);
    drop(storage);
    let (mut storage, stored) = opened(&path);
    assert_eq!((stored.snapshot.clone(), records(&stored)), (None, vec![b"one".to_vec(), vec![], b"three".to_vec()]));
    let mut batch = Batch::default();
    batch.push(b"part of the state");
    batch.replace(b"the state".to_vec());
    batch.push(b"four");
    storage.commit(&mut batch).expect("stored");
    commit(&mut storage, &[b"five"]);
    drop(storage);
    let (_storage, stored) = opened(&path);
    assert_eq!(stored.snapshot.as_deref(), Some(&b"the state"[..]));
    assert_eq!(records(&stored), [b"four".to_vec(), b"five".to_vec()]);
    assert_eq!((files(&path, "log").len(), files(&path, "snapshot").len()), (1, 1), "replaced files are removed");
}

#[test]
fn a_snapshot_and_its_records_are_stored_atomically() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut storage, _) = opened(folder.path());
    let mut batch = Batch::default();
    batch.replace(b"the state".to_vec());
    batch.push(b"a vote");
    storage.commit(&mut batch).expect("stored");
    drop(storage);
    // The new segment is still empty, so the record must be in the snapshot file.
    let log = files(folder.path(), "log").remove(0);
    assert_eq!(fs::metadata(&log).expect("the file exists").len(), LOG_START as u64);
    let (storage, stored) = opened(folder.path());
    assert_eq!((stored.snapshot.as_deref(), records(&stored)), (Some(&b"the state"[..]), vec![b"a vote".to_vec()]));
    drop(storage);
    fs::remove_file(&log).expect("removed");
    let why = Storage::open(folder.path()).expect_err("a file is missing").to_string();
    assert!(why.contains("a file is missing"), "{why}");
}

/// Makes the log continue at the offset `length` of its segment, without writing that much.
fn skip_to(storage: &mut Storage, length: u64) {
    storage.segment.length = length;
    storage.segment.capacity = length;
}

#[test]
fn a_new_segment_begins_only_once_the_current_one_exceeds_its_size() {
    for (length, segments) in [(SEGMENT, 1), (SEGMENT + 1, 2)] {
        let folder = tempfile::tempdir().expect("a folder");
        let (mut storage, _) = opened(folder.path());
        commit(&mut storage, &[b"first"]);
        skip_to(&mut storage, length);
        commit(&mut storage, &[b"second"]);
        assert_eq!(files(folder.path(), "log").len(), segments, "{length} bytes");
    }
}

#[test]
fn only_a_batch_beyond_the_limit_is_refused_as_too_large() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut storage, _) = opened(folder.path());
    // The next segment cannot be created, so an accepted batch fails before its gibibyte is read or written.
    skip_to(&mut storage, SEGMENT + 1);
    folder.close().expect("remove the folder");

    let records = vec![0; MAX_BATCH + 1];
    let at_limit = storage.append_batch(&records[..MAX_BATCH]);
    assert_matches!(at_limit, Err(StorageError::Io { .. }));
    let beyond = storage.append_batch(&records);
    assert_matches!(beyond, Err(StorageError::TooLarge(length)) if length == records.len());
}

#[test]
fn a_second_process_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let (first, _) = opened(folder.path());
    let why = Storage::open(folder.path()).expect_err("in use").to_string();
    assert!(why.contains("another process is using "), "{why}");
    drop(first);
    opened(folder.path());
}

#[test]
fn a_directory_without_an_owner_is_claimed_only_by_a_node_that_can_have_stored_its_data() {
    for is_compatible in [true, false] {
        let folder = tempfile::tempdir().expect("a folder");
        let (mut storage, _) = opened(folder.path());
        commit(&mut storage, &[b"earlier"]);

        let mut batch = Batch::default();
        batch.claim("node n0 of n0".to_owned(), is_compatible);
        batch.push(b"later");
        let refusal = storage.commit(&mut batch).err().map(|error| error.to_string());
        assert_eq!(refusal.is_some_and(|text| text.contains("a different kind of node")), !is_compatible);
        drop(storage);

        assert_eq!(folder.path().join(OWNER).exists(), is_compatible);
        assert_eq!(records(&opened(folder.path()).1).len(), if is_compatible { 2 } else { 1 });
    }
}

#[test]
fn corruption_is_reported_with_file_and_offset() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut storage, _) = opened(folder.path());
    commit(&mut storage, &[b"first"]);
    commit(&mut storage, &[b"second"]);
    drop(storage);
    let log = files(folder.path(), "log").remove(0);
    let file = OpenOptions::new().write(true).open(&log).expect("the file was just written");
    file.write_at(b"F", FIRST_RECORD).expect("written");
    let why = Storage::open(folder.path()).expect_err("damaged").to_string();
    assert!(
        why.contains(&format!("{} is damaged at byte 20: ", log.display())) && why.contains("remove the directory"),
        "{why}"
    );
    file.write_at(b"f", FIRST_RECORD).expect("written");
    opened(folder.path());
    file.write_at(b"?", 0).expect("written");
    let why = Storage::open(folder.path()).expect_err("damaged").to_string();
    assert!(why.contains("damaged at byte 0: the log header is invalid"), "{why}");
}

#[test]
fn a_damaged_snapshot_and_a_missing_segment_are_errors() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut storage, _) = opened(folder.path());
    let mut batch = Batch::default();
    batch.replace(b"state".to_vec());
    storage.commit(&mut batch).expect("stored");
    commit(&mut storage, &[b"more"]);
    storage.begin_segment().expect("a second segment");
    commit(&mut storage, &[b"most"]);
    drop(storage);
    let [first, second] = files(folder.path(), "log").try_into().expect("two segments");
    let away = second.with_extension("away");
    fs::rename(&first, &away).expect("renamed");
    let why = Storage::open(folder.path()).expect_err("a gap").to_string();
    assert!(why.contains("has no batch 2: a file is missing"), "{why}");
    fs::rename(&away, &first).expect("renamed");
    let snapshot = files(folder.path(), "snapshot").remove(0);
    let file = OpenOptions::new().write(true).open(&snapshot).expect("the file was just written");
    file.write_at(b"S", SNAPSHOT_START as u64).expect("written");
    let why = Storage::open(folder.path()).expect_err("damaged").to_string();
    assert!(why.contains(&format!("{} is damaged at byte 12: its checksum", snapshot.display())), "{why}");
}

#[test]
fn a_torn_batch_in_an_older_segment_is_corruption() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut storage, _) = opened(folder.path());
    commit(&mut storage, &[b"first"]);
    storage.begin_segment().expect("a second segment");
    commit(&mut storage, &[b"second"]);
    drop(storage);
    let first = files(folder.path(), "log").remove(0);
    let file = OpenOptions::new().write(true).open(&first).expect("the file was just written");
    let last_byte = FIRST_RECORD + "first".len() as u64 - 1;
    file.write_at(b"?", last_byte).expect("written");
    let why = Storage::open(folder.path()).expect_err("damaged").to_string();
    assert!(why.contains("damaged at byte 20: a corrupt batch is followed by valid batches"), "{why}");
    // Simulate a machine crash before the segment was sealed.
    file.set_len(last_byte + 1).expect("shortened");
    let why = Storage::open(folder.path()).expect_err("damaged").to_string();
    assert!(why.contains("damaged at byte 20: a corrupt batch is followed by later segments"), "{why}");
}

#[test]
fn any_missing_file_is_an_error() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut storage, _) = opened(folder.path());
    let mut batch = Batch::default();
    batch.replace(b"state".to_vec());
    storage.commit(&mut batch).expect("stored");
    for record in [b"one", b"two"] {
        commit(&mut storage, &[record]);
        storage.begin_segment().expect("a segment");
    }
    drop(storage);
    let all = [files(folder.path(), "log"), files(folder.path(), "snapshot")].concat();
    assert_eq!(all.len(), 4);
    for path in all {
        let away = path.with_extension("away");
        fs::rename(&path, &away).expect("renamed");
        let why = Storage::open(folder.path()).expect_err("a gap").to_string();
        assert!(why.contains("a file is missing"), "{}: {why}", path.display());
        fs::rename(&away, &path).expect("renamed");
    }
}

#[test]
fn a_lost_segment_is_detected_after_a_crash_before_sealing() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut storage, _) = opened(folder.path());
    commit(&mut storage, &[b"one"]);
    let unsealed = storage.segment.length;
    storage.begin_segment().expect("a segment");
    drop(storage);
    let [first, second] = files(folder.path(), "log").try_into().expect("two segments");
    let file = OpenOptions::new().write(true).open(&first).expect("the file was just written");
    file.set_len(unsealed).expect("shortened");
    let (mut storage, _) = opened(folder.path());
    commit(&mut storage, &[b"two"]);
    drop(storage);
    OpenOptions::new().write(true).open(&second).and_then(|file| file.set_len(10)).expect("shortened");
    let why = Storage::open(folder.path()).expect_err("damaged").to_string();
    assert!(why.contains("damaged at byte 0"), "{why}");
    fs::remove_file(&second).expect("removed");
    let why = Storage::open(folder.path()).expect_err("a gap").to_string();
    assert!(why.contains("has no batch 2: a file is missing"), "{why}");
}

#[test]
#[should_panic(expected = "a batch must not overwrite the segment header")]
fn writing_over_the_segment_header_fails_an_assertion() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut storage, _) = opened(folder.path());
    storage.segment.length = 0;
    commit(&mut storage, &[b"one"]);
}

/// An event in the life of a process that uses the log.
#[derive(Debug, Clone)]
enum LogEvent {
    Commit(u8),
    Snapshot,
    NewSegment,
    /// The process crashes while writing a batch. The value is the fraction that has reached the disk, in units of
    /// 1/256.
    TornBatch(u8),
    /// The process crashes while writing a snapshot, before the file is renamed.
    TornSnapshot,
    /// The process crashes while creating a segment, after this many bytes have reached the disk.
    TornSegment(u8),
    Restart,
}

fn events() -> impl Strategy<Value = Vec<LogEvent>> {
    let event = prop_oneof![
        4 => any::<u8>().prop_map(LogEvent::Commit),
        1 => Just(LogEvent::Snapshot),
        1 => Just(LogEvent::NewSegment),
        1 => any::<u8>().prop_map(LogEvent::TornBatch),
        1 => Just(LogEvent::TornSnapshot),
        1 => (0..20_u8).prop_map(LogEvent::TornSegment),
        1 => Just(LogEvent::Restart),
    ];
    proptest::collection::vec(event, 1..30)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn one_damaged_byte_is_an_error_or_loses_at_most_the_last_batch(
        segment_ends in proptest::collection::vec(any::<bool>(), 1..6),
        (file, at) in any::<(prop::sample::Index, prop::sample::Index)>(),
        flip in 1..=255_u8,
    ) {
        let folder = tempfile::tempdir().expect("a folder");
        let (mut storage, _) = opened(folder.path());
        for (number, ends) in (0..).zip(&segment_ends) {
            commit(&mut storage, &[&[number]]);
            if *ends {
                storage.begin_segment().expect("a segment");
            }
        }
        drop(storage);
        let path = file.get(&files(folder.path(), "log")).clone();
        let mut bytes = fs::read(&path).expect("the file exists");
        let used = bytes.iter().rposition(|byte| *byte != 0).expect("the file has a header") + 1;
        bytes[at.index(used)] ^= flip;
        fs::write(&path, bytes).expect("written");
        if let Ok((_, stored)) = Storage::open(folder.path()) {
            let found: Vec<_> = stored.records().flatten().copied().collect();
            let all: Vec<_> = (0..).take(segment_ends.len()).collect();
            prop_assert!(all.starts_with(&found) && found.len() + 1 >= all.len(), "{found:?}");
        }
    }

    /// The model is the list of all committed numbers. A snapshot contains the list up to that point.
    #[test]
    fn exactly_the_committed_data_survives_any_crash(events in events()) {
        let folder = tempfile::tempdir().expect("a folder");
        let (mut storage, _) = opened(folder.path());
        let mut model = Vec::new();
        for event in events {
            match event {
                LogEvent::Commit(number) => {
                    commit(&mut storage, &[&[number]]);
                    model.push(number);
                }
                LogEvent::Snapshot => {
                    let mut batch = Batch::default();
                    batch.replace(model.clone());
                    storage.commit(&mut batch).expect("stored");
                }
                LogEvent::NewSegment => storage.begin_segment().expect("a segment"),
                LogEvent::TornBatch(share) => {
                    let mut records = format::Records::default();
                    records.push(&[9]);
                    let header = format::batch_header(storage.segment.salt, storage.next_sequence, &records.bytes);
                    let mut torn = [&header[..], &records.bytes].concat();
                    torn.truncate(torn.len() * usize::from(share) / 256);
                    storage.segment.file.write_at(&torn, storage.segment.length).expect("written");
                }
                LogEvent::TornSnapshot => {
                    let path = file_name(folder.path(), storage.next_sequence, "unfinished");
                    fs::write(path, b"GGsnap").expect("written");
                }
                LogEvent::TornSegment(length) => {
                    let path = file_name(folder.path(), storage.next_sequence, "log");
                    if path != storage.segment.file.path {
                        fs::write(path, &format::log_header(7)[..usize::from(length)]).expect("written");
                    }
                }
                LogEvent::Restart => {}
            }
            if !matches!(event, LogEvent::Commit(_) | LogEvent::Snapshot | LogEvent::NewSegment) {
                drop(storage);
                let stored;
                (storage, stored) = opened(folder.path());
                let mut found = stored.snapshot.clone().unwrap_or_default();
                found.extend(stored.records().flatten());
                prop_assert_eq!(&found, &model);
                prop_assert!(files(folder.path(), "unfinished").is_empty());
            }
        }
    }
}

#[test]
fn a_dropped_log_opens_again_while_a_child_process_still_shares_its_lock_file() {
    let folder = tempfile::tempdir().expect("create a folder");
    let (storage, _) = Storage::open(folder.path()).expect("open the log");
    let Storage { _lock: lock, .. } = &storage;
    let _inherited = lock.0.try_clone().expect("duplicate the descriptor");
    drop(storage);
    Storage::open(folder.path()).expect("the log is unlocked");
}
