//! Stores the write-ahead log as files in a directory, and recovers it after a restart.

use std::collections::hash_map::RandomState;
use std::fs::{self, File, OpenOptions};
use std::hash::BuildHasher as _;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::files::{self, Directory, LogFile, io_error};
use super::format::{
    self, BATCH_HEADER_LEN, Contents, LOG_HEADER, LOG_START, MAX_BATCH, SNAPSHOT_HEADER, SegmentEnd, VERSION_1_START,
};
use super::{Batch, StorageError, Stored};
use crate::logging as log;
use crate::wire::Quote;

/// The segment size, in bytes, above which the log continues in a new segment.
pub const SEGMENT: u64 = 64 << 20;

/// Number of bytes by which a segment is extended ahead of its data. A sync that does not change the file's length
/// takes only two thirds as long as one that does.
const PREALLOCATION: u64 = 1 << 20;

/// Length of a snapshot's header: the magic bytes and a checksum of the rest of the file. The header is followed by the
/// length of the state, the state itself, and the records that were committed atomically with it.
const SNAPSHOT_START: usize = SNAPSHOT_HEADER.len() + 4;

/// Name of the file that identifies the directory's owner.
const OWNER: &str = "owner";

/// A write-ahead log in a data directory.
///
/// When `--data-dir` is given, the [event loop](crate::event_loop) opens the log for nodes that [support
/// storage](crate::node::Node::STORES). It can also be used directly:
///
/// ```
/// # use gossip_gloomers_runtime as gossip_gloomers;
/// use gossip_gloomers::storage::{Batch, Storage};
///
/// # let directory = tempfile::tempdir()?;
/// # let directory = directory.path();
/// let (mut storage, stored) = Storage::open(directory)?;
/// assert!(stored.is_empty());
/// let mut batch = Batch::default();
/// batch.push(b"7 was promised");
/// storage.commit(&mut batch)?; // on disk, once this returns
/// drop(storage);
///
/// let (_, stored) = Storage::open(directory)?;
/// assert!(stored.records().eq([b"7 was promised"]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Storage {
    directory: Directory,
    /// Locks out other processes for as long as the log is open.
    _lock: Lock,
    segment: Segment,
    /// Sequence number of the next batch.
    next: u64,
    /// Scratch buffer, so that a batch's header and records can be written with a single system call.
    buffer: Vec<u8>,
}

/// The file that batches are appended to.
#[derive(Debug)]
struct Segment {
    file: LogFile,
    salt: u64,
    /// Length of the header and the batches written so far. Never exceeds `capacity`.
    length: u64,
    /// Length of the file, including the zeros after the last batch.
    capacity: u64,
}

/// A file that is unlocked when it is dropped. Closing it is not enough, because a process that another thread is
/// starting shares the open file until it calls `exec`.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        flock(&self.0, FlockOperation::Unlock).ok();
    }
}

impl Storage {
    /// Opens a data directory, creating it if necessary, and returns the log and the data recovered from it.
    ///
    /// # Errors
    /// See [`StorageError`]. A torn batch at the end of the log is not an error, because the node cannot have sent any
    /// message that depends on it.
    pub fn open(path: &Path) -> Result<(Self, Stored), StorageError> {
        let directory = Directory::open(path)?;
        let lock_path = path.join("lock");
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(&lock_path);
        let lock = Lock(lock.map_err(io_error("open", &lock_path))?);
        match flock(&lock.0, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => return Err(StorageError::Locked(path.to_owned())),
            Err(error) => return Err(io_error("lock", &lock_path)(error.into())),
        }
        let files = Files::list(path)?;
        let gap = |next| StorageError::Gap { directory: path.to_owned(), next };
        if files.segments.is_empty() && path.join(OWNER).exists() {
            return Err(gap(1));
        }
        let mut stored = Stored::default();
        let newest = files.snapshots.last().copied();
        if let Some(number) = newest {
            stored = read_snapshot(&file_name(path, number, "snapshot"))?;
            // A snapshot's segment is created before the snapshot itself, so it must exist.
            if !files.segments.contains(&number) {
                return Err(gap(number));
            }
        }
        let first = newest.unwrap_or(1);
        let (mut next, mut tail, mut unsealed) = (first, None::<Tail>, None);
        // Segments older than the snapshot remain if the process stopped before it could remove them.
        let mut segments = files.segments.into_iter().skip_while(|number| *number < first).peekable();
        while let Some(number) = segments.next() {
            let segment = file_name(path, number, "log");
            let is_sealed = tail.as_ref().is_some_and(|tail| tail.end == SegmentEnd::Sealed);
            if !is_sealed && tail.is_some() && number == next + 1 && is_empty(&segment)? {
                // The process created this segment for a snapshot, but stopped before the snapshot was stored.
                files::remove(&segment)?;
                break;
            }
            if number != next {
                return Err(gap(next));
            }
            let is_created = is_sealed || newest == Some(number);
            unsealed = tail.take().filter(|_| !is_sealed).map(|before| (before, number));
            (next, tail) = read_segment(segment, number, segments.peek(), is_created, &mut stored)?;
        }
        let segment = match tail {
            Some(tail) if tail.end == SegmentEnd::Sealed => return Err(gap(next)),
            Some(tail) => Segment::reopen(tail)?,
            None => Segment::create(path, next)?,
        };
        directory.sync()?;
        if let Some((before, number)) = unsealed {
            // The process stopped after creating the next segment, but before sealing this one.
            Segment::reopen(before)?.seal(number)?;
        }
        let mut storage = Self { directory, _lock: lock, segment, next, buffer: Vec::new() };
        storage.remove_before(first)?;
        Ok((storage, stored))
    }

    /// Writes a batch to the log and clears it. On success, the data survives a crash of the process or the machine.
    ///
    /// # Errors
    /// Fails if the directory belongs to another node, the batch is too large, or a file cannot be written or synced.
    /// The contents of the disk may then be unknown, so the process must exit without sending any message that depends
    /// on the batch.
    pub fn commit(&mut self, batch: &mut Batch) -> Result<(), StorageError> {
        if let Some((owner, is_compatible)) = &batch.owner {
            self.claim(owner, *is_compatible)?;
        }
        let records = &batch.records.0;
        debug_assert!(format::is_well_formed(records), "a batch must consist of complete records");
        if let Some(snapshot) = &batch.snapshot {
            self.store_snapshot(snapshot, records)?;
        } else if !records.is_empty() {
            if records.len() > MAX_BATCH {
                return Err(StorageError::TooLarge(records.len()));
            }
            if self.segment.length > SEGMENT {
                self.begin_segment()?;
            }
            self.buffer.clear();
            self.buffer.extend_from_slice(&format::header(self.segment.salt, self.next, records));
            self.buffer.extend_from_slice(records);
            self.segment.append(&self.buffer)?;
            self.next += 1;
        }
        batch.clear();
        Ok(())
    }

    /// Records `owner` as the directory's owner. Fails if the directory belongs to a different node.
    fn claim(&self, owner: &str, is_compatible: bool) -> Result<(), StorageError> {
        let path = self.directory.path.join(OWNER);
        let refuse = |conflict: String| {
            let why = format!("{conflict}, but this node is {}", Quote::of(owner));
            Err(io_error("use", &self.directory.path)(io::Error::other(why)))
        };
        match fs::read_to_string(&path) {
            Ok(found) if found == owner => Ok(()),
            Ok(found) => refuse(format!("it belongs to {}", Quote::of(&found))),
            Err(error) if error.kind() == io::ErrorKind::NotFound && !is_compatible => {
                refuse("it contains data from a different kind of node".to_owned())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let file = LogFile::create(path.with_extension("unfinished"))?;
                file.write_at(owner.as_bytes(), 0)?;
                file.sync()?;
                files::rename(&file.path, &path)?;
                self.directory.sync()
            }
            Err(error) => Err(io_error("read", &path)(error)),
        }
    }

    /// Seals the current segment and starts a new one, unless the current segment is empty.
    pub(super) fn begin_segment(&mut self) -> Result<(), StorageError> {
        if self.segment.length > LOG_START as u64 {
            let segment = Segment::create(&self.directory.path, self.next)?;
            self.directory.sync()?;
            std::mem::replace(&mut self.segment, segment).seal(self.next)?;
        }
        Ok(())
    }

    /// Atomically stores a snapshot and the records that follow it, then removes the files that it replaces.
    fn store_snapshot(&mut self, snapshot: &[u8], records: &[u8]) -> Result<(), StorageError> {
        // The snapshot uses up a sequence number, so that recovery detects a gap if its file is missing.
        self.next += 1;
        self.segment = Segment::create(&self.directory.path, self.next)?;
        self.directory.sync()?;
        let path = file_name(&self.directory.path, self.next, "snapshot");
        let file = LogFile::create(path.with_extension("unfinished"))?;
        let length = (snapshot.len() as u64).to_le_bytes();
        let mut hasher = crc32fast::Hasher::new();
        for part in [&length, snapshot, records] {
            hasher.update(part);
        }
        let checksum = hasher.finalize().to_le_bytes();
        let mut end = 0;
        for part in [&SNAPSHOT_HEADER[..], &checksum, &length, snapshot, records] {
            file.write_at(part, end)?;
            end += part.len() as u64;
        }
        // The snapshot must be durable before it gets its final name.
        file.sync()?;
        files::rename(&file.path, &path)?;
        self.directory.sync()?;
        self.remove_before(self.next)
    }

    /// Removes unfinished snapshots, and all segments and snapshots with a sequence number below `number`.
    fn remove_before(&mut self, number: u64) -> Result<(), StorageError> {
        assert!(number <= self.next, "only batches that a snapshot covers may be removed");
        let files = Files::list(&self.directory.path)?;
        let older = |numbers: &[u64], kind| {
            let older = numbers.iter().filter(move |other| **other < number);
            older.map(|other| file_name(&self.directory.path, *other, kind)).collect::<Vec<_>>()
        };
        let removed = [older(&files.segments, "log"), older(&files.snapshots, "snapshot"), files.unfinished].concat();
        removed.iter().try_for_each(|path| files::remove(path))
    }
}

/// The information needed to append to a recovered segment.
#[derive(Debug)]
struct Tail {
    path: PathBuf,
    salt: u64,
    /// Length of the valid prefix of the file.
    length: usize,
    /// The last valid batch, including its header.
    last: Vec<u8>,
    end: SegmentEnd,
}

/// The log's files in a directory. Segments and snapshots are listed by ascending sequence number.
#[derive(Debug, Default)]
struct Files {
    segments: Vec<u64>,
    snapshots: Vec<u64>,
    /// Snapshots that were never completed.
    unfinished: Vec<PathBuf>,
}

impl Files {
    fn list(directory: &Path) -> Result<Self, StorageError> {
        let mut files = Self::default();
        for entry in fs::read_dir(directory).map_err(io_error("read", directory))? {
            let path = entry.map_err(io_error("read", directory))?.path();
            let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
            match (number, path.extension().and_then(|extension| extension.to_str())) {
                (Some(number), Some("log")) => files.segments.push(number),
                (Some(number), Some("snapshot")) => files.snapshots.push(number),
                (Some(_), Some("unfinished")) => files.unfinished.push(path),
                _ => {}
            }
        }
        files.segments.sort_unstable();
        files.snapshots.sort_unstable();
        Ok(files)
    }
}

fn file_name(directory: &Path, number: u64, kind: &str) -> PathBuf {
    directory.join(format!("{number:020}.{kind}"))
}

impl Segment {
    /// Creates a segment. The caller must sync the directory to make its name durable.
    fn create(directory: &Path, number: u64) -> Result<Self, StorageError> {
        let salt = RandomState::new().hash_one(number);
        let file = LogFile::create(file_name(directory, number, "log"))?;
        file.write_at(&format::log_header(salt), 0)?;
        file.sync()?;
        Ok(Self { file, salt, length: LOG_START as u64, capacity: LOG_START as u64 })
    }

    /// Opens a recovered segment for appending, and truncates a torn batch at its end.
    ///
    /// The header and the last batch are written again. If their sync failed, they may exist only in the page cache,
    /// where the kernel treats them as clean.
    fn reopen(Tail { path, salt, length, last, end }: Tail) -> Result<Self, StorageError> {
        assert!(end != SegmentEnd::Sealed, "a sealed segment must not be reopened");
        assert!(length >= LOG_START + last.len(), "the last batch must come after the segment header");
        let file = LogFile::open(path)?;
        let length = length as u64;
        file.set_length(length)?;
        file.write_at(&format::log_header(salt), 0)?;
        file.write_at(&last, length - last.len() as u64)?;
        file.sync()?;
        Ok(Self { file, salt, length, capacity: length })
    }

    /// Appends bytes and syncs them to disk.
    fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        assert!(self.length >= LOG_START as u64, "a batch must not overwrite the segment header");
        assert!(self.length <= self.capacity, "the end of the log must lie within the file");
        let end = self.length + bytes.len() as u64;
        if end > self.capacity {
            self.capacity = end + PREALLOCATION;
            self.file.set_length(self.capacity)?;
        }
        self.file.write_at(bytes, self.length)?;
        self.file.sync()?;
        self.length = end;
        Ok(())
    }

    /// Marks the segment as complete, so that recovery notices if the next segment is missing.
    fn seal(mut self, next: u64) -> Result<(), StorageError> {
        self.append(&format::header(self.salt, next, &[]))
    }
}

/// Returns an error if the file is in a newer format than this version supports.
fn reject_newer_format(path: &Path, bytes: &[u8], header: [u8; 8]) -> Result<(), StorageError> {
    let Some(version) = format::newer_version(bytes, header) else { return Ok(()) };
    let why = format!("it was written by a newer version of gossip-gloomers, in format {version}");
    Err(io_error("use", path)(io::Error::new(io::ErrorKind::Unsupported, why)))
}

/// Returns whether a segment contains no batches.
fn is_empty(path: &Path) -> Result<bool, StorageError> {
    Ok(fs::metadata(path).map_err(io_error("read", path))?.len() <= LOG_START as u64)
}

/// Reads the segment that starts with batch `next`, and appends its records to `stored`. Returns the sequence number of
/// the following batch, and the segment's tail if the segment is in the current format and was fully created.
///
/// `successor` is the sequence number of the next segment, if there is one. `is_created` means that other files prove
/// that this segment was fully created, so an incomplete header is corruption rather than a torn write.
fn read_segment(
    path: PathBuf,
    next: u64,
    successor: Option<&u64>,
    is_created: bool,
    stored: &mut Stored,
) -> Result<(u64, Option<Tail>), StorageError> {
    let bytes = fs::read(&path).map_err(io_error("read", &path))?;
    let damaged = |offset, what| StorageError::Damaged { path: path.clone(), offset, what };
    let Some((salt, start)) = format::salt(&bytes) else {
        reject_newer_format(&path, &bytes, LOG_HEADER)?;
        let is_torn = successor.is_none() && !is_created && bytes.len() <= LOG_START;
        return if is_torn { Ok((next, None)) } else { Err(damaged(0, "the log header is invalid")) };
    };
    let Contents { records, next, length, end } = format::read(&bytes, (salt, start), next)
        .map_err(|offset| damaged(offset, "a corrupt batch is followed by valid batches"))?;
    // If no batch is missing before the next segment, the torn bytes are only an incomplete seal.
    if end == SegmentEnd::Torn && successor.is_some_and(|successor| *successor != next) {
        return Err(damaged(length, "a corrupt batch is followed by later segments"));
    }
    if end == SegmentEnd::Torn {
        log::warn!(
            "discarded an incomplete batch at byte {length} of {}: no acknowledged data is lost unless the disk is \
             damaged",
            path.display()
        );
    }
    for range in &records {
        stored.records.extend_from_slice(&bytes[range.clone()]);
    }
    if start == VERSION_1_START {
        // Version 1 segments are never appended to. The owner file is written only after a segment in the current
        // format has been created, so an owner file without such a segment means that a file is missing.
        let directory = path.parent().unwrap_or(Path::new(""));
        return if successor.is_none() && directory.join(OWNER).exists() {
            Err(StorageError::Gap { directory: directory.to_owned(), next })
        } else {
            Ok((next, None))
        };
    }
    let last = records.last().map_or(&[][..], |last| &bytes[last.start - BATCH_HEADER_LEN..length]);
    Ok((next, Some(Tail { path, salt, length, last: last.to_owned(), end })))
}

/// Reads a snapshot and the records that were committed with it.
fn read_snapshot(path: &Path) -> Result<Stored, StorageError> {
    let bytes = fs::read(path).map_err(io_error("read", path))?;
    let damaged = |offset, what| Err(StorageError::Damaged { path: path.to_owned(), offset, what });
    reject_newer_format(path, &bytes, SNAPSHOT_HEADER)?;
    if !bytes.starts_with(&SNAPSHOT_HEADER) || bytes.len() < SNAPSHOT_START {
        return damaged(0, "the snapshot header is invalid");
    }
    let checksum = crc32fast::hash(&bytes[SNAPSHOT_START..]).to_le_bytes();
    if bytes[SNAPSHOT_HEADER.len()..SNAPSHOT_START] != checksum {
        return damaged(SNAPSHOT_START, "its checksum does not match");
    }
    let parts = bytes[SNAPSHOT_START..].split_first_chunk().and_then(|(length, rest)| {
        let length = usize::try_from(u64::from_le_bytes(*length)).ok()?;
        rest.split_at_checked(length)
    });
    let Some((snapshot, records)) = parts else { return damaged(SNAPSHOT_START, "the snapshot is truncated") };
    Ok(Stored { snapshot: Some(snapshot.to_owned()), records: records.to_owned() })
}

#[cfg(test)]
mod tests;
