//! Power failures: writes to the files in a node's folder are remembered until they are synced, and then partly undone.
//!
//! Names of files, truncations and what is written to mapped memory reach the disk at once.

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
use crate::kernel::futexes::Word;
use crate::kernel::unsynced::{Unsynced, Write};

/// Of a node with more files that are not synced, the oldest reaches the disk by itself: each takes a descriptor.
const MAX_FILES: usize = 32;
/// So does a file whose writes take more memory than this.
const MAX_BYTES: u64 = 16 << 20;

/// The folder of a node, and its files that are not synced, in the order of their first writes.
pub(super) struct Disk {
    folder: PathBuf,
    files: Vec<Dirty>,
    rng: ChaCha8Rng,
}

struct Dirty {
    /// Opened anew: a duplicate would hold the locks of the program.
    file: File,
    inode: u64,
    unsynced: Unsynced,
    bytes: u64,
}

/// Where this process finds a file that it has open.
fn link(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

impl Disk {
    /// The path of a file within the folder, if it is there.
    fn name(&self, file: &File) -> Option<PathBuf> {
        Some(fs::read_link(link(file)).ok()?.strip_prefix(&self.folder).ok()?.to_owned())
    }

    /// So many bytes are about to be written at an offset of a file.
    fn on_write(&mut self, file: &File, start: u64, count: u64) -> io::Result<()> {
        let (inode, length) = file.metadata().map(|file| (file.ino(), file.len()))?;
        if self.files.iter().all(|dirty| dirty.inode != inode) {
            let file = File::options().read(true).write(true).open(link(file))?;
            self.files.push(Dirty { file, inode, unsynced: Unsynced::default(), bytes: 0 });
            self.files.drain(..self.files.len().saturating_sub(MAX_FILES));
        }
        let dirty = self.files.iter_mut().find(|dirty| dirty.inode == inode).expect("it was added");
        let replaced = count.min(length.saturating_sub(start));
        dirty.bytes += replaced + size_of::<Write>() as u64;
        let end = start.checked_add(count).filter(|_| dirty.bytes <= MAX_BYTES).ok_or(io::ErrorKind::FileTooLarge)?;
        let mut former = vec![0; replaced as usize];
        dirty.file.read_exact_at(&mut former, start)?;
        dirty.unsynced.push(Write { start, end, former, length });
        Ok(())
    }
}

impl Tracer {
    /// Switches on the machine of a node that does not run, with its files in this folder. If it has run before, it has
    /// lost power since: returns the files that have lost writes. Its program needs
    /// [`prepare_with_disk`](super::prepare_with_disk).
    ///
    /// # Errors
    ///
    /// The folder or its files cannot be written.
    pub fn power_on(&mut self, node: usize, folder: &Path) -> io::Result<Vec<PathBuf>> {
        fs::create_dir_all(folder)?;
        let (folder, rng) = (folder.canonicalize()?, stream(self.seed, Purpose::Disks, node));
        let disk = self.nodes[node].disk.get_or_insert(Disk { folder, files: Vec::new(), rng });
        let mut torn = Vec::new();
        for Dirty { file, unsynced, .. } in std::mem::take(&mut disk.files) {
            let found = file.metadata()?;
            let mut name = disk.name(&file).filter(|_| found.nlink() > 0);
            for Write { start, former, length, .. } in unsynced.lose(found.len(), &mut disk.rng) {
                file.write_all_at(&former, start)?;
                file.set_len(length)?;
                torn.extend(name.take());
            }
        }
        Ok(torn)
    }

    /// `fsync` and its relatives. Nobody waits for the real disk, which loses nothing when a node is killed.
    pub(super) fn sync_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [first, _, flags, ..] = call.arguments;
        let only = match call.number {
            libc::SYS_sync | libc::SYS_syncfs => None,
            libc::SYS_msync => match self.word_at(process, first) {
                Word::Shared { file, .. } if flags as i32 & libc::MS_SYNC != 0 => Some(file),
                Word::Shared { .. } | Word::Own(..) => return Ok(Decision::Pass),
            },
            _ => match self.processes[process].descriptor(first as i32)?.map(|found| File::from(found).metadata()) {
                Some(Ok(found)) if found.is_file() || found.is_dir() => Some(found.ino()),
                _ => return Ok(Decision::Pass),
            },
        };
        if let Some(disk) = &mut self.nodes[node].disk {
            disk.files.retain(|dirty| only.is_some_and(|inode| dirty.inode != inode));
        }
        self.draw_sync_delay(thread);
        Ok(Decision::Return(0))
    }

    /// `write` and its relatives.
    pub(super) fn write_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [number, _, _, offset, _, options] = call.arguments;
        let Some(mut file) = self.processes[process].descriptor(number as i32)?.map(File::from) else {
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
            self.draw_sync_delay(thread);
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
        // What cannot be remembered is not lost either.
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
    fn only_so_many_files_and_bytes_are_remembered() {
        let mut disk = Disk { folder: PathBuf::new(), files: Vec::new(), rng: stream(1, Purpose::Disks, 0) };
        let new = || File::from(memfd_create("file", MemfdFlags::CLOEXEC).expect("a file"));
        (0..=MAX_FILES).for_each(|_| disk.on_write(&new(), 0, 1).expect("it is remembered"));
        assert_eq!(disk.files.len(), MAX_FILES);
        let large = new();
        large.set_len(MAX_BYTES).expect("it grows");
        assert!(disk.on_write(&large, 0, MAX_BYTES / 2).is_ok() && disk.on_write(&large, 0, MAX_BYTES / 2).is_err());
    }
}
