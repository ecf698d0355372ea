//! Records the changes to the contents of files that have not been synced, so that a power failure can undo them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

use crate::kernel::unsynced::{Unsynced, Write, overlay};

/// The maximum number of recorded files per node. Each such file holds a file descriptor. Beyond this limit, the oldest
/// file is treated as synced.
const MAX_FILES: usize = 32;
/// The maximum size of a file's undo records, in bytes. Beyond this limit, the file is treated as synced.
const MAX_BYTES: u64 = 16 << 20;
/// The maximum size of a file whose changes through a memory mapping can be undone, in bytes. Such a file is copied.
const MAX_MAPPED_BYTES: u64 = 64 << 20;
/// The number of bytes that the kernel marks as changed, and writes to the disk, at a time.
const PAGE: u64 = 4096;

/// A file whose contents differ from those on the disk, or may do so.
struct Dirty {
    /// The file, which the tracer has reopened because a duplicated file descriptor would keep the program's locks
    /// alive.
    file: File,
    inode: u64,
    /// The file's path within the node's folder when it was last changed.
    name: PathBuf,
    unsynced: Unsynced,
    /// The size of the records in `unsynced`.
    bytes: u64,
    /// The contents on the disk, if the file has been mapped into memory for writing. `unsynced` is then not used.
    on_disk: Option<Vec<u8>>,
    /// The contents on the disk of the pages whose sync has failed, by offset. Linux then marks those pages as
    /// unchanged, so they reach the disk only if they are written again.
    abandoned: BTreeMap<u64, Vec<u8>>,
}

impl Dirty {
    /// Reads a range of the file, as far as it exists.
    fn read(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; range.end.min(self.file.metadata()?.len()).saturating_sub(range.start) as usize];
        self.file.read_exact_at(&mut bytes, range.start)?;
        Ok(bytes)
    }

    /// Reads a range of the file as it was before the writes in `unsynced`.
    fn read_synced(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut bytes = self.read(range.clone())?;
        self.unsynced.revert(range.start, &mut bytes);
        Ok(bytes)
    }

    /// Forgets that the pages in a range were abandoned, because they are being written again.
    fn rewrite(&mut self, range: &Range<u64>) {
        self.abandoned.retain(|page, _| page + PAGE <= range.start || *page >= range.end);
    }

    /// Makes the changes in a range durable. The whole file is synced if it is not mapped.
    fn sync(&mut self, range: Range<u64>) {
        (self.unsynced, self.bytes) = (Unsynced::default(), 0);
        let Some(mut on_disk) = self.on_disk.take() else { return };
        let length = self.file.metadata().ok().map(|file| file.len()).filter(|length| *length <= MAX_MAPPED_BYTES);
        if let Some((length, bytes)) = length.and_then(|length| Some((length, self.read(range.clone()).ok()?))) {
            on_disk.resize(length as usize, 0);
            overlay(&mut on_disk, 0, &bytes, range.start);
            self.on_disk = Some(on_disk);
        }
    }

    /// Simulates a power failure, and describes what it has undone.
    fn lose(self, rng: &mut ChaCha8Rng) -> io::Result<Vec<String>> {
        let length = self.file.metadata()?.len();
        let mut pages: Vec<_> = self.abandoned.iter().map(|(page, bytes)| (*page, bytes.clone())).collect();
        let abandoned = pages.len();
        if let Some(on_disk) = self.on_disk.as_ref().filter(|_| length <= MAX_MAPPED_BYTES) {
            for (page, current) in (0..).step_by(PAGE as usize).zip(self.read(0..length)?.chunks(PAGE as usize)) {
                let mut former = vec![0; current.len()];
                overlay(&mut former, page, on_disk, 0);
                if former != current && rng.random() {
                    pages.push((page, former));
                }
            }
        }
        for (page, bytes) in &pages {
            self.file.write_all_at(&bytes[..bytes.len().min(length.saturating_sub(*page) as usize)], *page)?;
        }
        let mut writes = 0;
        for Write { start, overwritten, length, .. } in self.unsynced.lose(length, rng) {
            self.file.write_all_at(&overwritten, start)?;
            self.file.set_len(length)?;
            writes += 1;
        }
        let name = self.name.display();
        let losses = [
            (writes, "write", format!("to {name}")),
            (pages.len() - abandoned, "changed page", format!("of the mapped file {name}")),
            (abandoned, "page", format!("of {name} that a failed sync had not written")),
        ];
        let is_named = self.file.metadata()?.nlink() > 0;
        let losses = losses.into_iter().filter(|(count, ..)| *count > 0 && is_named);
        Ok(losses
            .map(|(count, unit, rest)| format!("{count} {unit}{} {rest}", if count == 1 { "" } else { "s" }))
            .collect())
    }
}

/// A node's files that have unsynced changes, in the order of their first change.
#[derive(Default)]
pub(super) struct Contents(Vec<Dirty>);

impl Contents {
    fn find(&mut self, inode: u64) -> Option<&mut Dirty> {
        self.0.iter_mut().find(|dirty| dirty.inode == inode)
    }

    /// Changes the record of a file, which is added if necessary. If that fails, the file is treated as synced.
    fn update(&mut self, file: &File, name: &Path, change: impl FnOnce(&mut Dirty) -> io::Result<()>) {
        let Ok(inode) = file.metadata().map(|file| file.ino()) else { return };
        if self.find(inode).is_none() {
            let link = format!("/proc/self/fd/{}", file.as_raw_fd());
            let Ok(file) = File::options().read(true).write(true).open(link) else { return };
            let (name, unsynced, abandoned) = (PathBuf::new(), Unsynced::default(), BTreeMap::new());
            self.0.push(Dirty { file, inode, name, unsynced, bytes: 0, on_disk: None, abandoned });
            self.0.drain(..self.0.len().saturating_sub(MAX_FILES));
        }
        let dirty = self.find(inode).expect("the file was added above");
        name.clone_into(&mut dirty.name);
        if change(dirty).is_err() {
            self.forget(inode);
        }
    }

    /// Treats a file as synced from now until its next change.
    pub(super) fn forget(&mut self, inode: u64) {
        self.0.retain(|dirty| dirty.inode != inode);
    }

    /// Records how to undo a write, before the write happens.
    pub(super) fn on_write(&mut self, file: &File, name: &Path, range: Range<u64>) {
        self.update(file, name, |dirty| {
            dirty.rewrite(&range);
            if dirty.on_disk.is_some() {
                return Ok(());
            }
            let length = dirty.file.metadata()?.len();
            dirty.bytes += range.end.min(length).saturating_sub(range.start) + size_of::<Write>() as u64;
            if dirty.bytes > MAX_BYTES {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            let overwritten = dirty.read(range.clone())?;
            dirty.unsynced.push(Write { start: range.start, end: range.end, overwritten, length });
            Ok(())
        });
    }

    /// Records a write that is durable at once. It does not make the file's other writes durable. `bytes` returns the
    /// written bytes, and is called only if they are needed.
    pub(super) fn on_durable_write(&mut self, inode: u64, range: &Range<u64>, bytes: impl FnOnce() -> Option<Vec<u8>>) {
        let Some(dirty) = self.find(inode) else { return };
        let Some(bytes) = (range.end - range.start <= MAX_BYTES).then(bytes).flatten() else {
            return self.forget(inode);
        };
        dirty.rewrite(range);
        dirty.unsynced.keep(range.start, &bytes);
        dirty.on_disk.take_if(|_| range.end > MAX_MAPPED_BYTES);
        if let Some(on_disk) = &mut dirty.on_disk {
            on_disk.resize(on_disk.len().max(range.end as usize), 0);
            overlay(on_disk, 0, &bytes, range.start);
        }
    }

    /// Records that a file is about to get a new length, which is durable at once.
    pub(super) fn on_resize(&mut self, inode: u64, length: u64) {
        let Some(dirty) = self.find(inode) else { return };
        dirty.unsynced.resize(length);
        dirty.abandoned.retain(|page, bytes| {
            bytes.truncate(length.saturating_sub(*page) as usize);
            !bytes.is_empty()
        });
        if let Some(on_disk) = &mut dirty.on_disk {
            on_disk.truncate(length as usize);
        }
    }

    /// Records that a file is about to be mapped into memory for writing.
    pub(super) fn on_map(&mut self, file: &File, name: &Path) {
        self.update(file, name, |dirty| {
            let length = dirty.file.metadata()?.len();
            if length > MAX_MAPPED_BYTES {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            if dirty.on_disk.is_none() {
                dirty.on_disk = Some(dirty.read_synced(0..length)?);
                dirty.unsynced = Unsynced::default();
            }
            Ok(())
        });
    }

    /// Makes the changes in a range of one file durable, or those in all files if `inode` is `None`.
    pub(super) fn sync(&mut self, inode: Option<u64>, range: &Range<u64>) {
        for dirty in self.0.iter_mut().filter(|dirty| inode.is_none_or(|inode| dirty.inode == inode)) {
            dirty.sync(range.clone());
        }
        self.0.retain(|dirty| dirty.bytes > 0 || dirty.on_disk.is_some() || !dirty.abandoned.is_empty());
    }

    /// Records that a sync of a file has failed.
    pub(super) fn on_failed_sync(&mut self, inode: u64) -> io::Result<()> {
        let Some(dirty) = self.find(inode) else { return Ok(()) };
        for page in dirty.unsynced.blocks(PAGE) {
            dirty.abandoned.insert(page, dirty.read_synced(page..page + PAGE)?);
        }
        (dirty.unsynced, dirty.bytes) = (Unsynced::default(), 0);
        Ok(())
    }

    /// Simulates a power failure, and describes what it has undone.
    pub(super) fn lose(&mut self, rng: &mut ChaCha8Rng) -> io::Result<Vec<String>> {
        let losses = std::mem::take(&mut self.0).into_iter().map(|dirty| dirty.lose(rng));
        Ok(losses.collect::<io::Result<Vec<_>>>()?.concat())
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{MemfdFlags, memfd_create};

    use super::*;

    fn file_of(length: u64) -> File {
        let file = File::from(memfd_create("file", MemfdFlags::CLOEXEC).expect("memfd_create works"));
        file.set_len(length).expect("the file can be extended");
        file
    }

    #[test]
    fn undo_records_are_limited_in_files_and_bytes() {
        let (mut contents, name) = (Contents::default(), Path::new("file"));
        (0..=MAX_FILES).for_each(|_| contents.on_write(&file_of(0), name, 0..1));
        assert_eq!(contents.0.len(), MAX_FILES);
        let (mut contents, large) = (Contents::default(), file_of(MAX_BYTES));
        for recorded in [1, 0] {
            contents.on_write(&large, name, 0..MAX_BYTES / 2);
            assert_eq!(contents.0.len(), recorded);
        }
    }

    #[test]
    fn only_a_mapped_file_of_limited_size_is_copied() {
        for (length, recorded) in [(MAX_MAPPED_BYTES, 1), (MAX_MAPPED_BYTES + 1, 0)] {
            let mut contents = Contents::default();
            contents.on_map(&file_of(length), "file".as_ref());
            assert_eq!(contents.0.len(), recorded);
        }
    }
}
