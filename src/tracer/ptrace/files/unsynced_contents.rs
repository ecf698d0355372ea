//! Records the changes to the contents of files that have not been synced, so that a power failure can undo them.

use std::collections::BTreeSet;
use std::fs::{File, Metadata, Permissions};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use chacha20::ChaCha8Rng;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use crate::kernel::unsynced::{Lost, PAGE, Pages, Reshape, Serial, Unsynced, WrittenBy, overlap, size, whole_pages};

/// The maximum number of recorded files per node. Each such file holds a file descriptor. Beyond this limit, an older
/// file is treated as synced.
const MAX_FILES: usize = 32;
/// The maximum size of a file's undo records, and of the copy of a mapped file, in bytes. Pages of zeros do not count.
/// Beyond this limit, changes are treated as synced.
const MAX_BYTES: u64 = 64 << 20;
/// The number of bytes that are read from a file at once.
const CHUNK: u64 = 64 * PAGE;
static ZEROS: [u8; PAGE as usize] = [0; PAGE as usize];

pub(super) const WHOLE_FILE: Range<u64> = 0..u64::MAX;

/// Identifies a file or a folder, whatever its names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileId {
    pub(super) device: u64,
    pub(super) inode: u64,
}

impl FileId {
    pub(super) fn of(status: &Metadata) -> Self {
        Self { device: status.dev(), inode: status.ino() }
    }
}

/// Reads the pages that overlap a range of a file, except for pages of zeros. Fails if they exceed [`MAX_BYTES`].
fn read_pages(file: &File, range: &Range<u64>) -> io::Result<Pages> {
    let length = file.metadata()?.len();
    let mut pages = Pages::new();
    let Some(existing) = overlap(range, &(0..length)) else { return Ok(pages) };
    let Range { start: mut offset, end } = whole_pages(&existing);
    while offset < end {
        // Databases map and truncate huge files that are mostly holes.
        let Some(start) = first_page_with_data(file, offset..end) else { break };
        let chunk_end = end.min(start + CHUNK);
        read_chunk(file, length, start..chunk_end, &mut pages)?;
        check_size_limit(&pages)?;
        offset = chunk_end;
    }
    Ok(pages)
}

/// Returns the offset of the first page in a range of whole pages that is not known to be a hole.
fn first_page_with_data(file: &File, range: Range<u64>) -> Option<u64> {
    match seek(file, SeekFrom::Data(range.start)) {
        Ok(data) if data < range.end => Some(data / PAGE * PAGE),
        Ok(_) | Err(Errno::NXIO) => None,
        // If the file system cannot find holes, they are read as zeros.
        Err(_) => Some(range.start),
    }
}

/// Reads a range of whole pages that starts within a file, and adds those that are not all zeros to `pages`.
fn read_chunk(file: &File, file_length: u64, range: Range<u64>, pages: &mut Pages) -> io::Result<()> {
    // The last page of the file is padded with zeros.
    let mut chunk = vec![0; size(range.end - range.start)];
    let bytes_in_file = chunk.len().min(size(file_length - range.start));
    file.read_exact_at(&mut chunk[..bytes_in_file], range.start)?;
    for (offset, bytes) in range.step_by(size(PAGE)).zip(chunk.chunks(size(PAGE))) {
        if bytes != ZEROS {
            pages.insert(offset, bytes.to_vec());
        }
    }
    Ok(())
}

fn check_size_limit(pages: &Pages) -> io::Result<()> {
    if pages.len() as u64 * PAGE > MAX_BYTES { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(()) }
}

/// Removes and returns the pages that start in a range.
fn take_pages(pages: &mut Pages, range: Range<u64>) -> Pages {
    let offsets: Vec<_> = pages.range(range).map(|(offset, _)| *offset).collect();
    offsets.iter().filter_map(|offset| pages.remove_entry(offset)).collect()
}

/// Opens a file again for reading. Unlike a duplicated descriptor, the result does not keep the program's locks alive.
fn reopen(file: &File) -> io::Result<File> {
    File::open(link_in_proc(file))
}

/// Opens a file again for reading and writing, even if the program has made it read-only.
fn reopen_writable(file: &File) -> io::Result<File> {
    let permissions = file.metadata()?.permissions();
    // Only the owner may change the permissions, but the file may be writable as it is, so failures are ignored.
    file.set_permissions(Permissions::from_mode(permissions.mode() | libc::S_IRUSR | libc::S_IWUSR)).ok();
    let reopened = File::options().read(true).write(true).open(link_in_proc(file));
    file.set_permissions(permissions).ok();
    reopened
}

fn link_in_proc(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

fn write_pages(file: &File, pages: &Pages) -> io::Result<()> {
    for (offset, bytes) in pages {
        file.write_all_at(bytes, *offset)?;
    }
    Ok(())
}

/// A file whose contents differ from those on the disk, or may do so.
struct Dirty {
    /// The file, open only for reading, because a file that is open for writing cannot be executed.
    file: File,
    id: FileId,
    /// The file's path within the node's folder when it was last changed there. A file from elsewhere is recorded too,
    /// because it may be moved into the folder.
    name: Option<PathBuf>,
    unsynced: Unsynced,
    /// The length of the file after the recorded changes.
    length: u64,
    /// The latest change that a system call has begun.
    begun: Serial,
    /// The contents after the recorded changes, if the file has been mapped into memory for writing.
    snapshot: Option<Pages>,
    /// The contents on the disk of the pages whose sync has failed. Linux then marks those pages as unchanged, so they
    /// reach the disk only if they are written again.
    abandoned: Pages,
}

impl Dirty {
    fn new(file: File, id: FileId, name: Option<PathBuf>, length: u64) -> Self {
        Self {
            file,
            id,
            name,
            unsynced: Unsynced::new(length),
            length,
            begun: 0,
            snapshot: None,
            abandoned: Pages::new(),
        }
    }

    /// Returns whether the file still has a name anywhere.
    fn is_linked(&self) -> bool {
        self.file.metadata().is_ok_and(|status| status.nlink() > 0)
    }

    /// Returns whether the record is no longer needed after a sync of the changes up to `serial`.
    fn is_clean_after(&self, serial: Serial) -> bool {
        let has_changes = !self.unsynced.is_empty() || !self.abandoned.is_empty();
        // A mapping, or a call that began after the sync, may still change the file.
        let may_change = self.snapshot.is_some() || self.begun > serial;
        !has_changes && !may_change
    }

    /// Finds and records the writes that a program has made to `range` through a memory mapping. They involve no system
    /// call, so the file is compared with its snapshot, which is updated too.
    ///
    /// Fails if `length`, the file's real length, differs from the recorded length.
    fn record_mapped_writes(&mut self, range: &Range<u64>, serial: Serial, length: u64) -> io::Result<()> {
        if length != self.length {
            return Err(io::Error::other("something has changed the file without a record"));
        }
        let Some(former) = self.refresh_snapshot(range)? else { return Ok(()) };
        let snapshot = self.snapshot.as_ref().expect("the file is mapped");

        // Pages of zeros are not stored, so a changed page may be missing from either version.
        let pages: BTreeSet<_> = snapshot.range(whole_pages(range)).chain(&former).map(|(page, _)| *page).collect();
        for page in pages.into_iter().filter(|page| snapshot.get(page) != former.get(page)) {
            let written = page..self.length.min(page + PAGE);
            self.unsynced.write(serial, &written, &former, WrittenBy::Mapping);
            self.abandoned.remove(&page);
        }
        Ok(())
    }

    /// Rereads a range of a mapped file into its snapshot, and returns the pages that the snapshot had there. Returns
    /// `None` if the file is not mapped. Fails if the snapshot grows beyond [`MAX_BYTES`].
    fn refresh_snapshot(&mut self, range: &Range<u64>) -> io::Result<Option<Pages>> {
        let Some(snapshot) = &mut self.snapshot else { return Ok(None) };
        let range = whole_pages(range);
        let former = take_pages(snapshot, range.clone());
        snapshot.extend(read_pages(&self.file, &range)?);
        check_size_limit(snapshot)?;
        Ok(Some(former))
    }

    /// Updates the length and the snapshot after a system call has changed a range.
    fn reread_after_change(&mut self, range: &Range<u64>) -> io::Result<()> {
        self.length = self.file.metadata()?.len();
        // A page that is changed again can reach the disk again.
        self.abandoned.retain(|page, _| overlap(&(*page..page + PAGE), range).is_none());
        self.refresh_snapshot(range).map(drop)
    }

    /// Gives up on writing the changed pages in a range, as Linux does when a sync fails.
    fn abandon(&mut self, range: &Range<u64>) -> io::Result<()> {
        // `pages_on_disk` cannot undo reshapes. Syncing an empty range makes them durable, and leaves the writes.
        self.unsynced.sync(&(0..0), Serial::MAX);
        let pages = self.pages_on_disk()?;
        self.abandoned.extend(pages.into_iter().filter(|(page, _)| range.contains(page)));

        // The abandoned pages replace the records of the writes.
        self.unsynced.sync(range, Serial::MAX);
        Ok(())
    }

    /// Returns the pages that have unsynced writes, as they were before those writes.
    fn pages_on_disk(&self) -> io::Result<Pages> {
        let mut pages = Pages::new();
        for page in self.unsynced.pages() {
            let bytes = read_pages(&self.file, &(page..page + PAGE))?.remove(&page);
            pages.insert(page, bytes.unwrap_or_else(|| ZEROS.to_vec()));
        }
        self.unsynced.revert(&mut pages);
        Ok(pages)
    }

    /// Simulates a power failure, and describes what it has undone.
    fn lose(self, name: &Path, rng: &mut ChaCha8Rng) -> io::Result<Vec<String>> {
        let (lost, length) = self.unsynced.lose(rng);
        if lost.is_empty() && self.abandoned.is_empty() {
            return Ok(Vec::new());
        }

        let file = reopen_writable(&self.file)?;
        let mut losses = FileLosses { abandoned_pages: self.abandoned.len(), ..FileLosses::default() };
        for change in lost {
            match &change {
                Lost::Write(write) => file.write_all_at(&write.former(), write.range.start)?,
                Lost::Reshape(reshape) => undo(&file, reshape)?,
            }
            losses.add(&change);
        }
        write_pages(&file, &self.abandoned)?;
        // The length is set last, because writing whole pages may have extended the file.
        file.set_len(length)?;
        Ok(losses.describe(name))
    }
}

/// The changes to one file that a power failure has undone.
#[derive(Default)]
struct FileLosses {
    /// A write counts once, even if several of its parts are lost.
    writes: BTreeSet<Serial>,
    mapped_pages: BTreeSet<u64>,
    length_changes: usize,
    block_changes: usize,
    abandoned_pages: usize,
}

impl FileLosses {
    fn add(&mut self, change: &Lost) {
        match change {
            Lost::Write(write) if write.is_mapped => {
                self.mapped_pages.insert(write.range.start / PAGE);
            }
            Lost::Write(write) => {
                self.writes.insert(write.serial);
            }
            Lost::Reshape(reshape) if reshape.length == reshape.former_length => self.block_changes += 1,
            Lost::Reshape(_) => self.length_changes += 1,
        }
    }

    /// Returns a phrase for each kind of loss that has occurred, such as "2 writes to log".
    fn describe(&self, name: &Path) -> Vec<String> {
        let name = name.display();
        let kinds = [
            (self.writes.len(), "write", format!("to {name}")),
            (self.mapped_pages.len(), "changed page", format!("of the mapped file {name}")),
            (self.length_changes, "change", format!("to the length of {name}")),
            (self.block_changes, "change", format!("to the blocks of {name}")),
            (self.abandoned_pages, "page", format!("of {name} that a failed sync had not written")),
        ];
        let mut phrases = Vec::new();
        for (count, noun, place) in kinds {
            match count {
                0 => {}
                1 => phrases.push(format!("1 {noun} {place}")),
                _ => phrases.push(format!("{count} {noun}s {place}")),
            }
        }
        phrases
    }
}

/// Undoes a reshape that is the latest change to a file.
fn undo(file: &File, Reshape { range, former, former_length, .. }: &Reshape) -> io::Result<()> {
    file.set_len(*former_length)?;
    // `former` omits pages of zeros, so the range is cleared first.
    for page in read_pages(file, range)?.into_keys() {
        file.write_all_at(&ZEROS, page)?;
    }
    write_pages(file, former)?;
    // Writing whole pages may have extended the file.
    file.set_len(*former_length)
}

/// The state of a range of a file before a system call that may change it.
pub(super) struct Before {
    id: FileId,
    serial: Serial,
    range: Range<u64>,
    pages: Pages,
}

/// A node's files that have unsynced changes.
#[derive(Default)]
pub(super) struct Contents {
    /// The files, in the order of their first change.
    files: Vec<Dirty>,
    /// The file that became clean last. It stays open, because the next write probably goes there too.
    synced: Option<Dirty>,
    /// The most recently assigned serial number.
    serial: Serial,
    /// The first file in the node's folder of which some changes could not be recorded.
    pub(super) unrecorded: Option<PathBuf>,
}

impl Contents {
    fn next_serial(&mut self) -> Serial {
        self.serial += 1;
        self.serial
    }

    /// Starts recording a file, or updates its `name`, which is its path within the node's folder. Evicts a file if
    /// that makes more than [`MAX_FILES`].
    ///
    /// Returns the file's ID and length even if it cannot be recorded, and `None` if its status is unreadable.
    fn track(&mut self, file: &File, name: Option<&Path>) -> Option<(FileId, u64)> {
        let status = file.metadata().ok()?;
        let id = FileId::of(&status);
        let length = status.len();
        let name = name.map(Path::to_owned);

        if let Some(dirty) = self.files.iter_mut().find(|dirty| dirty.id == id) {
            // A file that has left the node's folder keeps its last name there.
            if name.is_some() {
                dirty.name = name;
            }
        } else {
            match self.reuse_or_reopen(id, file) {
                Ok(handle) => self.files.push(Dirty::new(handle, id, name, length)),
                Err(_) => self.note_unrecorded(name),
            }
        }

        if self.files.len() > MAX_FILES {
            self.forget_least_important();
        }
        Some((id, length))
    }

    /// Returns the tracer's own handle to a file. The file that became clean last is still open.
    fn reuse_or_reopen(&mut self, id: FileId, file: &File) -> io::Result<File> {
        match self.synced.take_if(|synced| synced.id == id) {
            Some(synced) => Ok(synced.file),
            None => reopen(file),
        }
    }

    /// Notes that a change to a file could not be recorded. Only the first name is kept.
    fn note_unrecorded(&mut self, name: Option<PathBuf>) {
        if self.unrecorded.is_none() {
            self.unrecorded = name;
        }
    }

    /// Forgets one file. Files that are removed or outside the node's folder go first. Mapped files go last, because
    /// their changes would never be noticed again.
    fn forget_least_important(&mut self) {
        let least_important = self.files.iter().min_by_key(|dirty| {
            let is_in_folder = dirty.is_linked() && dirty.name.is_some();
            let is_mapped = dirty.snapshot.is_some();
            (is_in_folder, is_mapped)
        });
        self.forget(least_important.expect("there are many files").id);
    }

    /// Treats a file as synced from now until its next change by a system call.
    fn forget(&mut self, id: FileId) {
        let Some(index) = self.files.iter().position(|dirty| dirty.id == id) else { return };
        let dirty = self.files.remove(index);
        if dirty.is_linked() {
            self.note_unrecorded(dirty.name);
        }
    }

    /// Applies `change` to the record of a file, and returns its result. Returns `None` if the file has no record, or
    /// if `change` fails. A failure also drops the record, so that the file counts as synced.
    ///
    /// If the record outgrows `MAX_BYTES`, its oldest changes become durable. The first file with such a gap in its
    /// record is noted in `unrecorded`, for a warning.
    fn update_or_forget<T>(&mut self, id: FileId, change: impl FnOnce(&mut Dirty) -> io::Result<T>) -> Option<T> {
        let dirty = self.files.iter_mut().find(|dirty| dirty.id == id)?;
        let result = change(dirty).ok();
        let has_dropped_changes = dirty.unsynced.shrink_to(MAX_BYTES);
        if has_dropped_changes && self.unrecorded.is_none() {
            self.unrecorded.clone_from(&dirty.name);
        }
        if result.is_none() {
            self.forget(id);
        }
        result
    }

    /// Saves the contents of a range before a system call changes it. Pass the result to `on_write` or `on_reshape`
    /// once the call has succeeded. Returns `None` if the change cannot be recorded.
    ///
    /// `name` is the file's path within the node's folder, if it is there.
    pub(super) fn begin_change(&mut self, file: &File, name: Option<&Path>, range: Range<u64>) -> Option<Before> {
        let (id, length) = self.track(file, name)?;
        // Writes through a mapping have happened before the call, so they get the lower number.
        let mapped_serial = self.next_serial();
        let serial = self.next_serial();
        self.update_or_forget(id, |dirty| {
            dirty.record_mapped_writes(&range, mapped_serial, length)?;
            dirty.begun = serial;
            let pages = if range.start < dirty.length { read_pages(&dirty.file, &range)? } else { Pages::new() };
            Ok(Before { id, serial, range, pages })
        })
    }

    /// Completes a change that [`Contents::begin_change`] has prepared. `record` gets the change's serial number.
    fn finish_change(&mut self, id: FileId, begun: Serial, record: impl FnOnce(&mut Dirty, Serial) -> io::Result<()>) {
        let serial = self.next_serial();
        self.update_or_forget(id, |dirty| {
            // Another call can intervene only if the thread was preempted, or blocked in the kernel.
            if dirty.begun != begun {
                return Err(io::Error::other("another call has begun to change the file"));
            }
            record(dirty, serial)
        });
    }

    /// Records a write that has stored `count` bytes at the start of the range given to `begin_change`. If it has
    /// exceeded that range, it cannot be undone, so the file's record is dropped.
    pub(super) fn on_write(&mut self, Before { id, serial: begun, range, pages }: Before, count: u64) {
        let written = range.start..range.start + count;
        self.finish_change(id, begun, |dirty, serial| {
            if written.end > range.end {
                return Err(io::Error::other("the call has written more than was expected"));
            }
            dirty.unsynced.write(serial, &written, &pages, WrittenBy::SystemCall);
            dirty.reread_after_change(&written)
        });
    }

    /// Records a successful call, such as `ftruncate` or `fallocate`, that has set a file's length or replaced the
    /// range given to `begin_change`.
    pub(super) fn on_reshape(&mut self, Before { id, serial: begun, range, pages }: Before) {
        self.finish_change(id, begun, |dirty, serial| {
            let former_length = dirty.length;
            dirty.reread_after_change(&range)?;
            let has_replaced_bytes = overlap(&range, &(0..former_length)).is_some();
            if has_replaced_bytes || dirty.length != former_length {
                dirty.unsynced.reshape(Reshape { serial, range, former: pages, former_length, length: dirty.length });
            }
            Ok(())
        });
    }

    /// Records that a file is about to be writable through a mapping. From now on, it is compared with a copy, so it
    /// does not matter where and how often it is mapped.
    pub(super) fn on_map(&mut self, file: &File, name: &Path) {
        let Some((id, _)) = self.track(file, Some(name)) else { return };
        self.update_or_forget(id, |dirty| {
            if dirty.snapshot.is_none() {
                dirty.snapshot = Some(read_pages(&dirty.file, &WHOLE_FILE)?);
            }
            Ok(())
        });
    }

    /// Returns the files that have a record.
    pub(super) fn files(&self) -> Vec<FileId> {
        self.files.iter().map(|dirty| dirty.id).collect()
    }

    /// Returns the whole range of each file that has a record.
    pub(super) fn whole_files(&self) -> Vec<(FileId, Range<u64>)> {
        self.files.iter().map(|dirty| (dirty.id, WHOLE_FILE)).collect()
    }

    /// Starts a sync of some ranges. Returns the serial number of the last change that the sync covers.
    pub(super) fn begin_sync(&mut self, ranges: &[(FileId, Range<u64>)]) -> Serial {
        self.record_mapped_writes(ranges);
        self.serial
    }

    /// Records the latest writes to some ranges through memory mappings.
    fn record_mapped_writes(&mut self, ranges: &[(FileId, Range<u64>)]) {
        for (id, range) in ranges {
            let serial = self.next_serial();
            self.update_or_forget(*id, |dirty| dirty.record_mapped_writes(range, serial, dirty.file.metadata()?.len()));
        }
    }

    /// Makes the changes up to `serial` in some ranges durable, and drops the records of the files that are then clean.
    pub(super) fn sync(&mut self, ranges: &[(FileId, Range<u64>)], serial: Serial) {
        for dirty in &mut self.files {
            for (_, range) in ranges.iter().filter(|(id, _)| *id == dirty.id) {
                dirty.unsynced.sync(range, serial);
            }
        }

        // All clean files are removed, but the last one stays open, in case it is written again.
        let last_removed = self.files.extract_if(.., |dirty| dirty.is_clean_after(serial)).last();
        if last_removed.is_some() {
            self.synced = last_removed;
        }
    }

    /// Records that a sync of some ranges has failed.
    pub(super) fn on_failed_sync(&mut self, ranges: &[(FileId, Range<u64>)]) {
        self.record_mapped_writes(ranges);
        for (id, range) in ranges {
            self.update_or_forget(*id, |dirty| dirty.abandon(range));
        }
    }

    /// Simulates a power failure, and describes what it has undone. `find` returns a file's path within the node's
    /// folder, if it is there. Other files lose nothing.
    pub(super) fn lose(
        &mut self,
        find: impl Fn(FileId) -> Option<PathBuf>,
        rng: &mut ChaCha8Rng,
    ) -> io::Result<Vec<String>> {
        self.record_mapped_writes(&self.whole_files());
        let mut losses = Vec::new();
        for dirty in std::mem::take(&mut self.files) {
            if let Some(name) = find(dirty.id) {
                losses.extend(dirty.lose(&name, rng)?);
            }
        }
        Ok(losses)
    }
}

#[cfg(test)]
mod tests;
