//! Simulates power failures. Writes to files in a node's folder are recorded until they are synced, and a power failure
//! undoes some of the unsynced ones.
//!
//! Directory changes, truncations and writes through memory mappings are treated as durable immediately.

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use chacha20::ChaCha8Rng;
use rustix::fs::fcntl_getfl;

use super::process::{Decision, Thread, ThreadId};
use super::registers::Call;
use super::{Purpose, Tracer, stream};
use crate::kernel::futexes::FutexKey;
use crate::kernel::unsynced::{Unsynced, Write};

/// The maximum number of unsynced files per node. Each such file holds a file descriptor. Beyond this limit, the oldest
/// file is treated as synced.
const MAX_FILES: usize = 32;
/// The maximum size of a file's undo records, in bytes. Beyond this limit, the file is treated as synced.
const MAX_BYTES: u64 = 16 << 20;

/// A node's folder and its unsynced files, ordered by first write.
pub(super) struct Disk {
    folder: PathBuf,
    files: Vec<Dirty>,
    rng: ChaCha8Rng,
}

struct Dirty {
    /// The file, which the tracer has reopened because a duplicated file descriptor would keep the program's locks
    /// alive.
    file: File,
    inode: u64,
    unsynced: Unsynced,
    bytes: u64,
}

/// Returns the `/proc` link to a file that the tracer has open.
fn link(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

impl Disk {
    /// Returns a file's path relative to the node's folder, or `None` if the file is elsewhere.
    fn name(&self, file: &File) -> Option<PathBuf> {
        Some(fs::read_link(link(file)).ok()?.strip_prefix(&self.folder).ok()?.to_owned())
    }

    /// Records how to undo a write of `count` bytes at offset `start`, before the write happens.
    fn on_write(&mut self, file: &File, start: u64, count: u64) -> io::Result<()> {
        let (inode, length) = file.metadata().map(|file| (file.ino(), file.len()))?;
        if self.files.iter().all(|dirty| dirty.inode != inode) {
            let file = File::options().read(true).write(true).open(link(file))?;
            self.files.push(Dirty { file, inode, unsynced: Unsynced::default(), bytes: 0 });
            self.files.drain(..self.files.len().saturating_sub(MAX_FILES));
        }
        let dirty = self.files.iter_mut().find(|dirty| dirty.inode == inode).expect("the file was added above");
        let replaced = count.min(length.saturating_sub(start));
        dirty.bytes += replaced + size_of::<Write>() as u64;
        let end = start.checked_add(count).filter(|_| dirty.bytes <= MAX_BYTES).ok_or(io::ErrorKind::FileTooLarge)?;
        let mut overwritten = vec![0; replaced as usize];
        dirty.file.read_exact_at(&mut overwritten, start)?;
        dirty.unsynced.push(Write { start, end, overwritten, length });
        Ok(())
    }
}

impl Tracer {
    /// Powers on a stopped node whose files are in `folder`. If the node has run before, this first applies a power
    /// failure, and returns the files that lost writes. Call this before [`Tracer::prepare`].
    ///
    /// # Errors
    ///
    /// Fails if the folder or its files cannot be written.
    pub fn power_on(&mut self, node: usize, folder: &Path) -> io::Result<Vec<PathBuf>> {
        fs::create_dir_all(folder)?;
        let (folder, rng) = (folder.canonicalize()?, stream(self.seed, Purpose::Disks, node));
        let disk = self.nodes[node].disk.get_or_insert(Disk { folder, files: Vec::new(), rng });
        let mut torn = Vec::new();
        for Dirty { file, unsynced, .. } in std::mem::take(&mut disk.files) {
            let found = file.metadata()?;
            let mut name = disk.name(&file).filter(|_| found.nlink() > 0);
            for Write { start, overwritten, length, .. } in unsynced.lose(found.len(), &mut disk.rng) {
                file.write_all_at(&overwritten, start)?;
                file.set_len(length)?;
                torn.extend(name.take());
            }
        }
        Ok(torn)
    }

    /// Handles `fsync` and related calls. The real sync is skipped, because killing a node loses no data on the real
    /// disk.
    pub(super) fn sync_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [first, _, flags, ..] = call.arguments;
        let only = match call.number {
            libc::SYS_sync | libc::SYS_syncfs => None,
            libc::SYS_msync => match self.key_at(process, first) {
                FutexKey::Shared { file, .. } if flags as i32 & libc::MS_SYNC != 0 => Some(file),
                FutexKey::Shared { .. } | FutexKey::Private(..) => return Ok(Decision::Pass),
            },
            _ => match self.processes[process].descriptor(first as i32)?.map(|found| File::from(found).metadata()) {
                Some(Ok(found)) if found.is_file() || found.is_dir() => Some(found.ino()),
                _ => return Ok(Decision::Pass),
            },
        };
        if let Some(disk) = &mut self.nodes[node].disk {
            disk.files.retain(|dirty| only.is_some_and(|inode| dirty.inode != inode));
        }
        self.sample_sync_delay(thread);
        Ok(Decision::Return(0))
    }

    /// Handles `write` and related calls.
    pub(super) fn write_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [fd, _, _, offset, _, options] = call.arguments;
        let Some(mut file) = self.processes[process].descriptor(fd as i32)?.map(File::from) else {
            return Ok(Decision::Pass);
        };
        let found = file.metadata()?;
        if !found.is_file() {
            return Ok(Decision::Pass);
        }
        let flags = fcntl_getfl(&file)?.bits().cast_signed();
        let options = if call.number == libc::SYS_pwritev2 { options as i32 } else { 0 };
        let syncs = flags & libc::O_DSYNC != 0 || options & (libc::RWF_DSYNC | libc::RWF_SYNC) != 0;
        if syncs {
            self.sample_sync_delay(thread);
        }
        let buffers = self.buffers(thread, call)?;
        let Some(disk) = self.nodes[node].disk.as_mut().filter(|disk| disk.name(&file).is_some()) else {
            return Ok(Decision::Pass);
        };
        let start = if flags & libc::O_APPEND != 0 || options & libc::RWF_APPEND != 0 {
            found.len()
        } else if matches!(call.number, libc::SYS_write | libc::SYS_writev) || offset == u64::MAX {
            file.stream_position()?
        } else {
            offset
        };
        let count = buffers.iter().fold(0, |sum, (_, length)| length.saturating_add(sum));
        // If the write cannot be recorded, treat the file as synced.
        if syncs || count > 0 && disk.on_write(&file, start, count).is_err() {
            disk.files.retain(|dirty| dirty.inode != found.ino());
        }
        Ok(Decision::Pass)
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{MemfdFlags, memfd_create};

    use super::*;

    #[test]
    fn undo_records_are_limited_in_files_and_bytes() {
        let mut disk = Disk { folder: PathBuf::new(), files: Vec::new(), rng: stream(1, Purpose::Disks, 0) };
        let new = || File::from(memfd_create("file", MemfdFlags::CLOEXEC).expect("memfd_create works"));
        (0..=MAX_FILES).for_each(|_| disk.on_write(&new(), 0, 1).expect("the write is recorded"));
        assert_eq!(disk.files.len(), MAX_FILES);
        let large = new();
        large.set_len(MAX_BYTES).expect("the file can be extended");
        assert!(disk.on_write(&large, 0, MAX_BYTES / 2).is_ok() && disk.on_write(&large, 0, MAX_BYTES / 2).is_err());
    }
}
