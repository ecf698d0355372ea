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

use crate::kernel::unsynced::{Lost, PAGE, Pages, Reshape, Serial, Unsynced, overlap, size, whole_pages};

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

/// Reads the pages that overlap a range of a file. Fails if they exceed [`MAX_BYTES`].
fn read_pages(file: &File, range: &Range<u64>) -> io::Result<Pages> {
    let length = file.metadata()?.len();
    let mut pages = Pages::new();
    let Some(Range { start: mut at, end }) = overlap(range, &(0..length)).as_ref().map(whole_pages) else {
        return Ok(pages);
    };
    while at < end {
        // Databases map and truncate huge files that are mostly holes.
        at = match seek(file, SeekFrom::Data(at)) {
            Ok(data) if data < end => data / PAGE * PAGE,
            Ok(_) | Err(Errno::NXIO) => break,
            Err(_) => at,
        };
        let mut chunk = vec![0; size(CHUNK.min(end - at))];
        let present = chunk.len().min(size(length - at));
        file.read_exact_at(&mut chunk[..present], at)?;
        let read = (at..).step_by(size(PAGE)).zip(chunk.chunks(size(PAGE)));
        pages.extend(read.filter(|(_, bytes)| *bytes != ZEROS).map(|(page, bytes)| (page, bytes.to_vec())));
        if pages.len() as u64 * PAGE > MAX_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        at += CHUNK;
    }
    Ok(pages)
}

/// Opens a file again. Unlike a duplicated file descriptor, the result does not keep the program's locks alive.
fn reopen(file: &File, writes: bool) -> io::Result<File> {
    File::options().read(true).write(writes).open(format!("/proc/self/fd/{}", file.as_raw_fd()))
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
    recorded: Option<Pages>,
    /// The contents on the disk of the pages whose sync has failed. Linux then marks those pages as unchanged, so they
    /// reach the disk only if they are written again.
    abandoned: Pages,
}

impl Dirty {
    /// Records the changes that were made to a range through a mapping since the last look. `length` is the file's
    /// real length.
    fn look(&mut self, range: &Range<u64>, serial: Serial, length: u64) -> io::Result<()> {
        if length != self.length {
            return Err(io::Error::other("something has changed the file without a record"));
        }
        let Some(former) = self.refresh(range)? else { return Ok(()) };
        let recorded = self.recorded.as_ref().expect("the file is mapped");
        let pages: BTreeSet<_> = recorded.range(whole_pages(range)).chain(&former).map(|(page, _)| *page).collect();
        for page in pages.into_iter().filter(|page| recorded.get(page) != former.get(page)) {
            self.unsynced.write(serial, &(page..self.length.min(page + PAGE)), &former, true);
            self.abandoned.remove(&page);
        }
        Ok(())
    }

    /// Updates a range in the copy of a mapped file, and returns the pages that the copy had there.
    fn refresh(&mut self, range: &Range<u64>) -> io::Result<Option<Pages>> {
        let Some(recorded) = &mut self.recorded else { return Ok(None) };
        let range = whole_pages(range);
        let pages: Vec<_> = recorded.range(range.clone()).map(|(page, _)| *page).collect();
        let former = pages.iter().filter_map(|page| recorded.remove_entry(page)).collect();
        recorded.extend(read_pages(&self.file, &range)?);
        if recorded.len() as u64 * PAGE > MAX_BYTES {
            Err(io::ErrorKind::FileTooLarge.into())
        } else {
            Ok(Some(former))
        }
    }

    /// Completes the record of a system call that has changed a range.
    fn settle(&mut self, range: &Range<u64>) -> io::Result<()> {
        self.length = self.file.metadata()?.len();
        self.abandoned.retain(|page, _| overlap(&(*page..page + PAGE), range).is_none());
        self.refresh(range).map(drop)
    }

    /// Gives up on writing the changed pages in a range, as Linux does when a sync fails.
    fn abandon(&mut self, range: &Range<u64>) -> io::Result<()> {
        self.unsynced.sync(&(0..0), Serial::MAX);
        let mut pages = Pages::new();
        for page in self.unsynced.pages() {
            let bytes = read_pages(&self.file, &(page..page + PAGE))?.remove(&page);
            pages.insert(page, bytes.unwrap_or_else(|| ZEROS.to_vec()));
        }
        self.unsynced.revert(&mut pages);
        self.abandoned.extend(pages.into_iter().filter(|(page, _)| range.contains(page)));
        self.unsynced.sync(range, Serial::MAX);
        Ok(())
    }

    /// Simulates a power failure, and describes what it has undone.
    fn lose(self, name: &Path, rng: &mut ChaCha8Rng) -> io::Result<Vec<String>> {
        let (lost, length) = self.unsynced.lose(rng);
        if lost.is_empty() && self.abandoned.is_empty() {
            return Ok(Vec::new());
        }
        // The program may have made the file read-only.
        let permissions = self.file.metadata()?.permissions();
        self.file.set_permissions(Permissions::from_mode(permissions.mode() | 0o600)).ok();
        let file = reopen(&self.file, true);
        self.file.set_permissions(permissions).ok();
        let file = file?;
        let (mut writes, mut mapped, mut resizes, mut others) = (BTreeSet::new(), BTreeSet::new(), 0, 0);
        for change in lost {
            match change {
                Lost::Write(write) => {
                    file.write_all_at(&write.former(), write.range.start)?;
                    if write.is_mapped {
                        mapped.insert(write.range.start / PAGE)
                    } else {
                        writes.insert(write.serial)
                    };
                }
                Lost::Reshape(reshape) => {
                    *(if reshape.length == reshape.former_length { &mut others } else { &mut resizes }) += 1;
                    undo(&file, &reshape)?;
                }
            }
        }
        self.abandoned.iter().try_for_each(|(page, bytes)| file.write_all_at(bytes, *page))?;
        file.set_len(length)?;
        let name = name.display();
        let losses = [
            (writes.len(), "write", format!("to {name}")),
            (mapped.len(), "changed page", format!("of the mapped file {name}")),
            (resizes, "change", format!("to the length of {name}")),
            (others, "change", format!("to the blocks of {name}")),
            (self.abandoned.len(), "page", format!("of {name} that a failed sync had not written")),
        ];
        let losses = losses.into_iter().filter(|(count, ..)| *count > 0);
        Ok(losses
            .map(|(count, unit, rest)| format!("{count} {unit}{} {rest}", if count == 1 { "" } else { "s" }))
            .collect())
    }
}

/// Undoes a reshape that is the latest change to a file.
fn undo(file: &File, Reshape { range, former, former_length, .. }: &Reshape) -> io::Result<()> {
    file.set_len(*former_length)?;
    for page in read_pages(file, range)?.into_keys() {
        file.write_all_at(&ZEROS, page)?;
    }
    former.iter().try_for_each(|(page, bytes)| file.write_all_at(bytes, *page))?;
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

    /// Adds a file unless it is recorded already. `name` is its path within the node's folder, if it is there.
    /// Returns the file's ID and length.
    fn add(&mut self, file: &File, name: Option<&Path>) -> Option<(FileId, u64)> {
        let status = file.metadata().ok()?;
        let (id, length, name) = (FileId::of(&status), status.len(), name.map(Path::to_owned));
        if let Some(dirty) = self.files.iter_mut().find(|dirty| dirty.id == id) {
            dirty.name = name.or(dirty.name.take());
        } else if let Ok(file) =
            self.synced.take_if(|it| it.id == id).map_or_else(|| reopen(file, false), |it| Ok(it.file))
        {
            let (unsynced, abandoned) = (Unsynced::new(length), Pages::new());
            self.files.push(Dirty { file, id, name, unsynced, length, begun: 0, recorded: None, abandoned });
        } else {
            self.unrecorded = self.unrecorded.take().or(name);
        }
        if self.files.len() > MAX_FILES {
            // Removed files matter least, and the changes to a mapped file are never noticed again.
            let value = |dirty: &&Dirty| {
                let is_linked = dirty.file.metadata().is_ok_and(|status| status.nlink() > 0);
                (is_linked && dirty.name.is_some(), dirty.recorded.is_some())
            };
            self.forget(self.files.iter().min_by_key(value).expect("there are many files").id);
        }
        Some((id, length))
    }

    /// Treats a file as synced from now until its next change by a system call.
    fn forget(&mut self, id: FileId) {
        let Some(index) = self.files.iter().position(|dirty| dirty.id == id) else { return };
        let Dirty { file, name, .. } = self.files.remove(index);
        if file.metadata().is_ok_and(|status| status.nlink() > 0) {
            self.unrecorded = self.unrecorded.take().or(name);
        }
    }

    /// Changes the record of a file, if there is one. If that fails, the file is treated as synced.
    fn update<T>(&mut self, id: FileId, change: impl FnOnce(&mut Dirty) -> io::Result<T>) -> Option<T> {
        let dirty = self.files.iter_mut().find(|dirty| dirty.id == id)?;
        let result = change(dirty).ok();
        if dirty.unsynced.shrink_to(MAX_BYTES) && self.unrecorded.is_none() {
            self.unrecorded.clone_from(&dirty.name);
        }
        if result.is_none() {
            self.forget(id);
        }
        result
    }

    /// Prepares for a system call that may change a range of a file. `name` is the file's path within the node's
    /// folder, if it is there.
    pub(super) fn before(&mut self, file: &File, name: Option<&Path>, range: Range<u64>) -> Option<Before> {
        let (id, length) = self.add(file, name)?;
        let (earlier, serial) = (self.next_serial(), self.next_serial());
        self.update(id, |dirty| {
            dirty.look(&range, earlier, length)?;
            dirty.begun = serial;
            let pages = if range.start < dirty.length { read_pages(&dirty.file, &range)? } else { Pages::new() };
            Ok(Before { id, serial, range, pages })
        })
    }

    /// Completes a change that [`Contents::before`] has prepared. `record` gets the change's serial number.
    fn after(&mut self, id: FileId, begun: Serial, record: impl FnOnce(&mut Dirty, Serial) -> io::Result<()>) {
        let serial = self.next_serial();
        self.update(id, |dirty| {
            // Another call can intervene only if the thread was preempted, or blocked in the kernel.
            if dirty.begun == begun { record(dirty, serial) } else { Err(io::ErrorKind::Interrupted.into()) }
        });
    }

    /// Records that `count` bytes were written at the start of the prepared range.
    pub(super) fn on_write(&mut self, Before { id, serial, range, pages }: Before, count: u64) {
        let written = range.start..range.start + count;
        self.after(id, serial, |dirty, serial| {
            if written.end > range.end {
                return Err(io::Error::other("the call has written more than was expected"));
            }
            dirty.unsynced.write(serial, &written, &pages, false);
            dirty.settle(&written)
        });
    }

    /// Records that the length of a file has been set, or that the contents of the prepared range have been replaced.
    pub(super) fn on_reshape(&mut self, Before { id, serial, range, pages }: Before) {
        self.after(id, serial, |dirty, serial| {
            let former_length = dirty.length;
            dirty.settle(&range)?;
            if dirty.length != former_length || overlap(&range, &(0..former_length)).is_some() {
                dirty.unsynced.reshape(Reshape { serial, range, former: pages, former_length, length: dirty.length });
            }
            Ok(())
        });
    }

    /// Records that a file is about to be writable through a mapping. From now on, it is compared with a copy, so it
    /// does not matter where and how often it is mapped.
    pub(super) fn on_map(&mut self, file: &File, name: &Path) {
        let Some((id, _)) = self.add(file, Some(name)) else { return };
        self.update(id, |dirty| {
            if dirty.recorded.is_none() {
                dirty.recorded = Some(read_pages(&dirty.file, &WHOLE_FILE)?);
            }
            Ok(())
        });
    }

    /// Returns the files that have a record.
    pub(super) fn files(&self) -> Vec<FileId> {
        self.files.iter().map(|dirty| dirty.id).collect()
    }

    /// Starts a sync of some ranges. Returns the serial number of the last change that the sync covers.
    pub(super) fn begin_sync(&mut self, ranges: &[(FileId, Range<u64>)]) -> Serial {
        for (id, range) in ranges {
            let serial = self.next_serial();
            self.update(*id, |dirty| dirty.look(range, serial, dirty.file.metadata()?.len()));
        }
        self.serial
    }

    /// Makes the changes up to `serial` in some ranges durable.
    pub(super) fn sync(&mut self, ranges: &[(FileId, Range<u64>)], serial: Serial) {
        let clean = self.files.extract_if(.., |dirty| {
            for (_, range) in ranges.iter().filter(|(id, _)| *id == dirty.id) {
                dirty.unsynced.sync(range, serial);
            }
            let is_clean = dirty.unsynced.is_empty() && dirty.recorded.is_none() && dirty.abandoned.is_empty();
            is_clean && dirty.begun <= serial
        });
        self.synced = clean.last().or(self.synced.take());
    }

    /// Records that a sync of some ranges has failed.
    pub(super) fn on_failed_sync(&mut self, ranges: &[(FileId, Range<u64>)]) {
        self.begin_sync(ranges);
        for (id, range) in ranges {
            self.update(*id, |dirty| dirty.abandon(range));
        }
    }

    /// Simulates a power failure, and describes what it has undone. `find` returns a file's path within the node's
    /// folder, if it is there. Other files lose nothing.
    pub(super) fn lose(
        &mut self,
        find: impl Fn(FileId) -> Option<PathBuf>,
        rng: &mut ChaCha8Rng,
    ) -> io::Result<Vec<String>> {
        self.begin_sync(&self.files().into_iter().map(|id| (id, WHOLE_FILE)).collect::<Vec<_>>());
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
