//! Handles the system calls that change or sync the files in a node's folder. They may fail or stall because of a disk
//! fault, and their changes are recorded until they are synced, so that a power failure can undo them.

use std::fs::{self, File, Metadata};
use std::io::{self, Seek as _};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::fcntl_getfl;
use rustix::io::Errno;

use super::contents::Contents;
use super::disk::Cache;
use super::file_calls::FollowUp;
use super::names::{Change, NameChange, Names};
use super::process::{Decision, Thread, ThreadId};
use super::registers::Call;
use super::{Purpose, Tracer, stream};
use crate::DiskFault;
use crate::kernel::futexes::FutexKey;

const WHOLE_FILE: Range<u64> = 0..u64::MAX;

/// A file or folder that a program has open.
struct OpenFile {
    file: File,
    status: Metadata,
    /// The private path, unless the file is the host's.
    private: Option<PathBuf>,
    /// The path within the node's folder, if the file is there.
    name: Option<PathBuf>,
}

/// The demand that a system call makes on the disk.
#[derive(Debug, Clone, Copy, Default)]
struct Demand {
    /// Whether the call needs free space.
    grows: bool,
    syncs: bool,
}

impl Tracer {
    /// Starts recording the unsynced changes in each node's folder. Call this before [`Tracer::prepare`].
    pub fn simulate_power_failures(&mut self) {
        for (node, state) in self.nodes.iter_mut().enumerate() {
            let rng = stream(self.seed, Purpose::Disks, node);
            state.disk.cache = Some(Cache { contents: Contents::default(), names: Names::default(), rng });
        }
    }

    /// Cuts the power of a node that has been killed. Its shared memory is lost, and so are some of its unsynced
    /// changes. Returns descriptions of those changes.
    ///
    /// # Errors
    ///
    /// Fails if the node's files cannot be written.
    pub fn cut_power(&mut self, node: usize) -> io::Result<Vec<String>> {
        self.sandbox.clear_memory(node);
        self.nodes[node].ipc = None;
        let Some(Cache { contents, names, rng }) = &mut self.nodes[node].disk.cache else { return Ok(Vec::new()) };
        Ok([contents.lose(rng)?, names.lose(&self.sandbox, &self.sandbox.folder_of(node), rng)].concat())
    }

    /// Starts or ends a fault of a node's disk.
    pub fn set_disk_fault(&mut self, node: usize, fault: Option<DiskFault>) {
        let disk = &mut self.nodes[node].disk;
        disk.fault = fault;
        if fault != Some(DiskFault::Stall) {
            self.schedule.add(std::mem::take(&mut disk.stalled));
        }
    }

    /// Returns whether a disk fault has made one of a node's system calls fail since the node was last started.
    #[must_use]
    pub fn has_seen_disk_error(&self, node: usize) -> bool {
        self.nodes[node].disk.has_failed
    }

    /// Applies a node's disk fault to a call that changes its folder. Returns an error if the call must fail.
    fn apply_fault(&mut self, node: usize, demand: Demand) -> Result<Option<FollowUp>, Errno> {
        let disk = &mut self.nodes[node].disk;
        let error = match disk.fault {
            Some(DiskFault::Error) => Errno::IO,
            Some(DiskFault::Full) if demand.grows => Errno::NOSPC,
            Some(DiskFault::SyncError) if demand.syncs => Errno::IO,
            Some(DiskFault::Stall) => return Ok(Some(FollowUp::Stall)),
            Some(DiskFault::Full | DiskFault::SyncError) | None => return Ok(None),
        };
        disk.has_failed = true;
        Err(error)
    }

    fn contents(&mut self, node: usize) -> Option<&mut Contents> {
        self.nodes[node].disk.cache.as_mut().map(|cache| &mut cache.contents)
    }

    /// Looks up a thread's file descriptor. Returns `None` unless it is a regular file or a folder.
    fn open_file(&self, thread: ThreadId, fd: u64) -> io::Result<Option<OpenFile>> {
        let Thread { process, node, .. } = self.threads[thread];
        let Some(file) = self.processes[process].descriptor(fd as i32)?.map(File::from) else { return Ok(None) };
        let status = file.metadata()?;
        if !status.is_file() && !status.is_dir() {
            return Ok(None);
        }
        let private = self.processes[process].path_of(fd as i32).and_then(|path| self.sandbox.private(node, &path));
        let name = private.as_ref().and_then(|private| private.strip_prefix(self.sandbox.folder_of(node)).ok());
        Ok(Some(OpenFile { name: name.map(Path::to_owned), file, status, private }))
    }

    /// Returns the decision for a read that fails because of a disk fault, or `None` if the read can proceed.
    pub(super) fn failed_read(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        let node = self.threads[thread].node;
        let fails = self.nodes[node].disk.fault == Some(DiskFault::Error)
            && self.open_file(thread, call.arguments[0])?.is_some_and(|open| open.name.is_some());
        Ok(if fails { self.apply_fault(node, Demand::default()).err().map(Decision::failure) } else { None })
    }

    /// Handles `fsync` and related calls. The real sync is skipped, because killing a node loses no data on the real
    /// disk.
    pub(super) fn sync_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [first, length, flags, ..] = call.arguments;
        let (inode, range, folder, is_on_disk) = match call.number {
            libc::SYS_sync | libc::SYS_syncfs => (None, WHOLE_FILE, None, true),
            libc::SYS_msync => match self.key_at(process, first) {
                FutexKey::Shared { file, offset, .. } if flags as i32 & libc::MS_SYNC != 0 => {
                    let page = rustix::param::page_size() as u64;
                    let end = offset.saturating_add(length).checked_next_multiple_of(page).unwrap_or(u64::MAX);
                    (Some(file), offset..end, None, true)
                }
                FutexKey::Shared { .. } | FutexKey::Private(..) => return Ok(Decision::Pass),
            },
            _ => {
                let Some(open) = self.open_file(thread, first)? else { return Ok(Decision::Pass) };
                (
                    Some(open.status.ino()),
                    WHOLE_FILE,
                    open.private.filter(|_| open.status.is_dir()),
                    open.name.is_some(),
                )
            }
        };
        self.sample_sync_delay(thread);
        match if is_on_disk { self.apply_fault(node, Demand { grows: false, syncs: true }) } else { Ok(None) } {
            Ok(follow_up) => drop(self.follow_up(thread, follow_up)),
            Err(error) => {
                self.contents(node).zip(inode).map_or(Ok(()), |(contents, inode)| contents.on_failed_sync(inode))?;
                return Ok(Decision::failure(error));
            }
        }
        if let Some(Cache { contents, names, .. }) = &mut self.nodes[node].disk.cache {
            contents.sync(inode, &range);
            if inode.is_none() || folder.is_some() {
                names.sync(folder.as_deref());
            }
        }
        Ok(Decision::Return(0))
    }

    /// Handles `write` and related calls.
    pub(super) fn write_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [fd, _, _, offset, _, options] = call.arguments;
        let Some(OpenFile { mut file, status, private, name }) = self.open_file(thread, fd)? else {
            return Ok(Decision::Pass);
        };
        if private.as_ref().is_some_and(|private| self.is_captured(private)) {
            return self.capture_write(thread, call);
        }
        let flags = fcntl_getfl(&file)?.bits().cast_signed();
        let options = if call.number == libc::SYS_pwritev2 { options as i32 } else { 0 };
        let syncs = flags & libc::O_DSYNC != 0 || options & (libc::RWF_DSYNC | libc::RWF_SYNC) != 0;
        if syncs {
            self.sample_sync_delay(thread);
        }
        if let Some(private) = private {
            self.record_write_time(node, private);
        }
        let disk = &self.nodes[node].disk;
        let is_simulated = (disk.cache.is_some() || disk.fault.is_some()) && flags & libc::O_ACCMODE != libc::O_RDONLY;
        let Some(name) = name.filter(|_| is_simulated) else { return Ok(Decision::Pass) };

        let start = if flags & libc::O_APPEND != 0 || options & libc::RWF_APPEND != 0 {
            status.len()
        } else if matches!(call.number, libc::SYS_write | libc::SYS_writev) || offset == u64::MAX {
            file.stream_position()?
        } else {
            offset
        };
        let buffers = self.buffers(thread, call)?;
        let range = start..buffers.iter().fold(start, |end, (_, length)| length.saturating_add(end));
        let follow_up = match self.apply_fault(node, Demand { grows: range.end > status.len(), syncs }) {
            Ok(follow_up) => follow_up,
            Err(error) => return Ok(Decision::failure(error)),
        };
        let read = |&(address, length): &(u64, u64)| {
            let mut bytes = vec![0; length as usize];
            self.processes[process].memory.read_into(address, &mut bytes).ok().map(|()| bytes)
        };
        match &mut self.nodes[node].disk.cache {
            Some(_) if range.is_empty() => {}
            Some(Cache { contents, .. }) if syncs => {
                let bytes = || Some(buffers.iter().map(read).collect::<Option<Vec<_>>>()?.concat());
                contents.on_durable_write(status.ino(), &range, bytes);
            }
            Some(Cache { contents, .. }) => contents.on_write(&file, &name, range),
            None => {}
        }
        Ok(self.follow_up(thread, follow_up))
    }

    /// Handles `ftruncate` and `fallocate`. Their own effect is durable at once, but they sync no earlier write.
    pub(super) fn resize_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let node = self.threads[thread].node;
        let [fd, second, offset, count, ..] = call.arguments;
        let Some(OpenFile { status, name: Some(_), .. }) = self.open_file(thread, fd)? else {
            return Ok(Decision::Pass);
        };
        let (mode, range) = (second as i32, offset..offset.saturating_add(count));
        let allocates = call.number == libc::SYS_fallocate;
        let grows = allocates && mode & libc::FALLOC_FL_PUNCH_HOLE == 0;
        let follow_up = match self.apply_fault(node, Demand { grows, syncs: false }) {
            Ok(follow_up) => follow_up,
            Err(error) => return Ok(Decision::failure(error)),
        };
        if let Some(contents) = self.contents(node) {
            if !allocates {
                contents.on_resize(status.ino(), second);
            } else if mode & (libc::FALLOC_FL_COLLAPSE_RANGE | libc::FALLOC_FL_INSERT_RANGE) != 0 {
                // The recorded offsets would no longer be valid.
                contents.forget(status.ino());
            } else if mode & (libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_ZERO_RANGE) != 0 {
                let zeroed = range.start.min(status.len())..range.end.min(status.len());
                contents
                    .on_durable_write(status.ino(), &zeroed, || Some(vec![0; (zeroed.end - zeroed.start) as usize]));
            }
        }
        Ok(self.follow_up(thread, follow_up))
    }

    /// Handles `mmap` of a file that is shared and writable.
    pub(super) fn map_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let node = self.threads[thread].node;
        if self.contents(node).is_some()
            && call.arguments[3] as i32 & libc::MAP_ANONYMOUS == 0
            && let Some(OpenFile { file, name: Some(name), .. }) = self.open_file(thread, call.arguments[4])?
            && let Some(contents) = self.contents(node)
        {
            contents.on_map(&file, &name);
        }
        Ok(Decision::Pass)
    }

    /// Prepares for a call that sets the length of a private file. Returns an error if the call must fail.
    pub(super) fn prepare_truncation(
        &mut self,
        node: usize,
        private: &Path,
        length: u64,
    ) -> Result<Option<FollowUp>, Errno> {
        if !private.starts_with(self.sandbox.folder_of(node)) {
            return Ok(None);
        }
        let follow_up = self.apply_fault(node, Demand::default())?;
        let inode = fs::metadata(self.sandbox.for_tracer(private)).map(|file| file.ino());
        if let Some((contents, inode)) = self.contents(node).zip(inode.ok()) {
            contents.on_resize(inode, length);
        }
        Ok(follow_up)
    }

    /// Prepares for a call that changes a private folder. Returns an error if the call must fail. Such a call never
    /// stalls, because the kernel only changes its cache.
    pub(super) fn prepare_name_change(&mut self, node: usize, change: Change) -> Result<Option<FollowUp>, Errno> {
        let folder = self.sandbox.folder_of(node);
        if !change.paths().iter().any(|path| path.starts_with(&folder)) {
            return Ok(None);
        }
        self.apply_fault(node, Demand { grows: matches!(change, Change::Create(_)), syncs: false })?;
        let is_recorded = self.nodes[node].disk.cache.is_some();
        Ok(is_recorded.then(|| FollowUp::RecordName(NameChange::before(change, self.now, &mut self.sandbox))))
    }

    pub(super) fn record_name_change(&mut self, node: usize, change: NameChange) {
        self.nodes[node]
            .disk
            .cache
            .as_mut()
            .expect("changes are prepared only if they are recorded")
            .names
            .push(change);
    }
}
