//! Handles the system calls that change the contents or the length of a file.

use std::fs::{self, File};
use std::io::{self, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::event::PollFlags;
use rustix::fs::{FileType, OFlags, fcntl_getfl, fcntl_setfl, fstat};
use rustix::io::{Errno, ioctl_fionread};

use super::Tracer;
use super::contents::WHOLE_FILE;
use super::disk::{AdmittedWrite, Demand, Sync};
use super::disks::OpenFile;
use super::file_calls::{DiskWork, FileCall, FollowUp, Subject, Touch};
use super::process::{Decision, OnTimeout, Thread, ThreadId, Waiting};
use super::registers::Call;
use crate::kernel::descriptors::DescriptorKind;
use crate::kernel::space::Allocation;
use crate::kernel::unsynced::size;

/// The maximum number of bytes that one call transfers (`MAX_RW_COUNT`).
const MAX_TRANSFER: u64 = 0x7fff_f000;
/// The option of `pwritev2` that overrides `O_APPEND`.
const RWF_NOAPPEND: i32 = 0x20;
/// The requests of `ioctl` that make a file share the blocks of another file, or of a range of it.
pub(super) const CLONE_REQUESTS: [u32; 2] = [FICLONE, FICLONERANGE];
const FICLONE: u32 = 0x4004_9409;
const FICLONERANGE: u32 = 0x4020_940d;

/// A write that a program asks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct WriteRequest {
    /// The offset, or `None` for the position of the file descriptor.
    pub(super) offset: Option<u64>,
    pub(super) count: u64,
    /// The `RWF_` options.
    pub(super) options: i32,
}

/// Runs `access` on a program's file while it accepts any buffer and any offset.
pub(super) fn with_plain_access<T>(file: &File, access: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    // The program shares these flags, but none of its threads runs now.
    let flags = fcntl_getfl(file)?;
    fcntl_setfl(file, flags - OFlags::DIRECT - OFlags::APPEND)?;
    let result = access();
    fcntl_setfl(file, flags)?;
    result
}

/// Returns the total length of some buffers.
pub(super) fn total_length(buffers: &[(u64, u64)]) -> u64 {
    buffers.iter().fold(0, |sum, (_, length)| length.saturating_add(sum)).min(MAX_TRANSFER)
}

impl OpenFile {
    /// Returns whether this is a regular file that is open for writing. The kernel rejects changes to any other.
    pub(super) fn is_writable(&self) -> bool {
        self.status.is_file() && self.flags & OFlags::ACCMODE != OFlags::RDONLY
    }

    /// Returns whether a write with these `RWF_` options includes a sync.
    fn syncs(&self, options: i32) -> bool {
        let flags = self.flags.bits().cast_signed();
        flags & libc::O_DSYNC != 0 || options & (libc::RWF_DSYNC | libc::RWF_SYNC) != 0
    }
}

impl Tracer {
    /// Applies the node's disk fault to a write to a [writable](OpenFile::is_writable) file, and prepares its record.
    /// Returns an error if the write must fail.
    pub(super) fn admit_write(
        &mut self,
        node: usize,
        open: &OpenFile,
        WriteRequest { offset, count, options }: WriteRequest,
    ) -> Result<AdmittedWrite, Errno> {
        if offset.is_some_and(|offset| offset.cast_signed() < 0) {
            return Err(Errno::INVAL);
        }
        let (flags, length, syncs) = (open.flags, open.status.len(), open.syncs(options));
        let appends = flags.contains(OFlags::APPEND) && options & RWF_NOAPPEND == 0 || options & libc::RWF_APPEND != 0;
        let start = if appends { length } else { offset.map_or_else(|| rustix::fs::tell(&open.file), Ok)? };
        let end = start.checked_add(count).filter(|end| i64::try_from(*end).is_ok()).ok_or(Errno::INVAL)?;
        let (disk, mut range) = (&mut self.nodes[node].disk, start..end);
        if open.name.is_some() && count > 0 {
            let space_end = self.inodes.end_of_space(&open.status, start);
            range.end = disk.admit_write(&range, space_end, syncs, flags.contains(OFlags::DIRECT))?;
        }
        let contents = disk.contents().filter(|_| open.private.is_some() && count > 0);
        let before = contents.and_then(|contents| contents.before(&open.file, open.name.as_deref(), range.clone()));
        Ok(AdmittedWrite { status: Box::new(open.status.clone()), range, syncs, before })
    }

    /// Records that an admitted write has stored `count` bytes. Returns the sync that the write includes, if any.
    pub(super) fn finish_write(&mut self, node: usize, write: AdmittedWrite, count: u64) -> Option<Sync> {
        if count > 0 {
            let (now, written) = (self.stamp(node), write.range.start..write.range.start + count);
            self.inodes.of(&write.status).allocate(&Allocation::Write(written), write.status.len(), now);
        }
        write.finish(&mut self.nodes[node].disk, count)
    }

    /// Writes the start of a thread's buffers to a range of a file, in place of the kernel.
    pub(super) fn write_for(
        &self,
        thread: ThreadId,
        file: &File,
        buffers: &[(u64, u64)],
        range: &Range<u64>,
    ) -> Result<(), Errno> {
        let memory = &self.processes[self.threads[thread].process].memory;
        let mut bytes = vec![0; size(range.end - range.start)];
        let mut rest = &mut bytes[..];
        for (address, length) in buffers {
            let part;
            (part, rest) = rest.split_at_mut(rest.len().min(size(*length)));
            memory.read_into(*address, part).map_err(|_| Errno::FAULT)?;
        }
        let written = with_plain_access(file, || file.write_all_at(&bytes, range.start));
        written.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
    }

    /// Handles `write` and related calls.
    pub(super) fn write_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        self.open_file(thread, call.arguments[0])?.map_or(Ok(Decision::Pass), |open| self.write_to(thread, call, &open))
    }

    /// Handles a call that writes to the file `open`.
    pub(super) fn write_to(&mut self, thread: ThreadId, call: &Call, open: &OpenFile) -> io::Result<Decision> {
        let node = self.threads[thread].node;
        let [_, _, _, offset, _, options] = call.arguments;
        if open.private.as_ref().is_some_and(|private| self.is_captured(private)) {
            return self.capture_write(thread, call);
        }
        let has_options = call.number == libc::SYS_pwritev2;
        let options = if has_options { options as i32 } else { 0 };
        if open.syncs(options) {
            self.sample_sync_delay(thread);
        }
        if open.private.is_none() || !open.is_writable() {
            return Ok(Decision::Pass);
        }
        let has_offset =
            !(matches!(call.number, libc::SYS_write | libc::SYS_writev) || has_options && offset == u64::MAX);
        let buffers = self.buffers(thread, call)?;
        let request = WriteRequest { offset: has_offset.then_some(offset), count: total_length(&buffers), options };
        let write = match self.admit_write(node, open, request) {
            Ok(write) => write,
            Err(error) => return Ok(Decision::failure(error)),
        };
        let disk = &self.nodes[node].disk;
        if disk.cache.is_none() && disk.fault.is_none() && options == 0 {
            // Assuming that a plain write succeeds saves a stop at its exit.
            self.finish_write(node, write, request.count);
            return Ok(Decision::Pass);
        }
        let mut decision = Decision::Pass;
        if write.count() < request.count {
            if let Err(error) = self.write_for(thread, &open.file, &buffers, &write.range) {
                return Ok(Decision::failure(error));
            }
            if !has_offset {
                (&open.file).seek(SeekFrom::Start(write.range.end))?;
            }
            decision = Decision::Return(write.count().cast_signed());
        }
        self.follow_up(thread, self.disk_follow_up(node, open.name.is_some(), DiskWork::Write(write)));
        Ok(decision)
    }

    /// Handles `sendfile`, `copy_file_range` and `splice`, which read from one file descriptor and write to another.
    pub(super) fn transfer_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, tid, .. } = self.threads[thread];
        let [first, second, third, fourth, _, flags] = call.arguments;
        // Each end has a file descriptor and a pointer to its offset.
        let (source, target, count_index) = if call.number == libc::SYS_sendfile {
            ((second, third), (first, 0), 3)
        } else {
            ((first, second), (third, fourth), 4)
        };
        if let Some(failure) = self.failed_read_of(thread, source.0)? {
            return Ok(failure);
        }
        let target_file = self.open_file(thread, target.0)?.filter(OpenFile::is_writable);
        let (Some(open), Some(input)) = (target_file, self.processes[process].descriptor(source.0 as i32)?) else {
            return Ok(Decision::Pass);
        };
        let memory = &self.processes[process].memory;
        let read_offset = |pointer: u64| (pointer != 0).then(|| memory.read_u64(pointer)).transpose();
        let (input_offset, offset, status) = (read_offset(source.1)?, read_offset(target.1)?, fstat(&input)?);
        let kind = FileType::from_raw_mode(status.st_mode);
        let available = if kind == FileType::RegularFile && status.st_size > 0 {
            let position = input_offset.map_or_else(|| rustix::fs::tell(&input), Ok).unwrap_or(0);
            status.st_size.cast_unsigned().saturating_sub(position)
        } else if kind == FileType::Fifo && call.number == libc::SYS_splice {
            let available = ioctl_fionread(&input)?;
            let blocks =
                flags as u32 & libc::SPLICE_F_NONBLOCK == 0 && !fcntl_getfl(&input)?.contains(OFlags::NONBLOCK);
            let wanted = vec![(input.into(), PollFlags::IN)];
            if blocks && call.arguments[count_index] > 0 && !self.is_ready(thread, &wanted)? {
                // The state of the file and of the disk counts when the data arrives.
                let waiting = Waiting::Descriptors(wanted, DescriptorKind::Other);
                return Ok(Decision::Park(waiting, None, OnTimeout::Run, None));
            }
            available
        } else {
            MAX_TRANSFER
        };
        let request = WriteRequest { offset, count: call.arguments[count_index].min(available), options: 0 };
        if open.syncs(0) {
            self.sample_sync_delay(thread);
        }
        let write = match self.admit_write(node, &open, request) {
            Ok(write) => write,
            Err(error) => return Ok(Decision::failure(error)),
        };
        let original = (write.count() < request.count).then_some(call.arguments);
        if let Some(mut arguments) = original {
            arguments[count_index] = write.count();
            call.replace(tid, call.number, arguments)?;
            // The tracer makes the copy itself if the kernel refuses it.
            self.threads[thread].entered.as_mut().expect("the thread is in a call").arguments = arguments;
        }
        let follow_up = self.disk_follow_up(node, open.name.is_some(), DiskWork::Write(write));
        self.threads[thread].file_call = Some(FileCall { original, follow_up, touches: Vec::new() });
        Ok(Decision::Pass)
    }

    /// Handles `ftruncate`, `fallocate`, and the requests of `ioctl` that clone blocks.
    pub(super) fn resize_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        const SHIFTS: i32 = libc::FALLOC_FL_COLLAPSE_RANGE | libc::FALLOC_FL_INSERT_RANGE;
        const ZEROES: i32 = libc::FALLOC_FL_ZERO_RANGE | FALLOC_FL_WRITE_ZEROES;
        const FALLOC_FL_WRITE_ZEROES: i32 = 0x80;
        let Thread { process, node, .. } = self.threads[thread];
        let [fd, second, third, count, ..] = call.arguments;
        let open = self.open_file(thread, fd)?.filter(|open| open.private.is_some() && open.is_writable());
        let Some(open) = open else { return Ok(Decision::Pass) };
        let (mode, range) = (second as i32, third..third.saturating_add(count));
        let cloned = |range: Range<u64>| (range.clone(), Allocation::Write(range), true);
        let (replaced, allocation, grows) = match call.number {
            libc::SYS_ftruncate => (second..u64::MAX, Allocation::Resize(second), false),
            // The kernel rejects these arguments, whatever the state of the disk.
            libc::SYS_fallocate if third.cast_signed() < 0 || count.cast_signed() <= 0 => return Ok(Decision::Pass),
            libc::SYS_fallocate if mode & SHIFTS != 0 => {
                (third..u64::MAX, Allocation::Shift(third), mode & libc::FALLOC_FL_INSERT_RANGE != 0)
            }
            libc::SYS_fallocate if mode & libc::FALLOC_FL_PUNCH_HOLE != 0 => {
                (range.clone(), Allocation::PunchHole(range), false)
            }
            libc::SYS_fallocate => {
                let grows = self.inodes.end_of_space(&open.status, range.start) < range.end;
                (if mode & ZEROES == 0 { 0..0 } else { range.clone() }, Allocation::Reserve(range), grows)
            }
            _ if second as u32 == FICLONE => {
                cloned(self.open_file(thread, third)?.map_or(WHOLE_FILE, |source| 0..source.status.len()))
            }
            _ => {
                // These are the fields of `struct file_clone_range`. A length of 0 reaches to the end of the source.
                let field = |index: u64| self.processes[process].memory.read_u64(third.wrapping_add(8 * index));
                let (source, offset, length, start) =
                    (self.open_file(thread, field(0)?)?, field(1)?, field(2)?, field(3)?);
                let rest = source.map_or(0, |source| source.status.len().saturating_sub(offset));
                cloned(start..start.saturating_add(if length == 0 { rest } else { length }))
            }
        };
        let decision = match self.prepare_reshape(node, &open.file, open.name.as_deref(), replaced, grows) {
            Ok(follow_up) => self.follow_up(thread, follow_up),
            Err(error) => return Ok(Decision::failure(error)),
        };
        let touch = Touch::Contents(allocation, open.status.len());
        self.touch_on_success(thread, vec![(Subject::Known(Box::new(open.status)), touch)]);
        Ok(decision)
    }

    /// Prepares for a call that sets the length of a private file. Returns an error if the call must fail.
    pub(super) fn prepare_truncation(
        &mut self,
        node: usize,
        private: &Path,
        length: u64,
    ) -> Result<Option<FollowUp>, Errno> {
        let (disk, path) = (&self.nodes[node].disk, self.sandbox.for_tracer(private));
        let is_simulated = disk.cache.is_some() || disk.fault.is_some();
        let status = is_simulated.then(|| fs::metadata(&path).ok()).flatten().filter(fs::Metadata::is_file);
        let Some((status, file)) = status.and_then(|status| Some((status, File::open(&path).ok()?))) else {
            return Ok(None);
        };
        let name = self.name_on_disk(node, private, &status);
        self.prepare_reshape(node, &file, name.as_deref(), length..u64::MAX, false)
    }

    /// Prepares for a call that may change the length of a private file, and that replaces or removes a range of it.
    fn prepare_reshape(
        &mut self,
        node: usize,
        file: &File,
        name: Option<&Path>,
        replaced: Range<u64>,
        grows: bool,
    ) -> Result<Option<FollowUp>, Errno> {
        let disk = &mut self.nodes[node].disk;
        if name.is_some() {
            disk.admit(Demand { grows, syncs: false })?;
        }
        let before = disk.contents().and_then(|contents| contents.before(file, name, replaced));
        Ok(self.disk_follow_up(node, name.is_some(), DiskWork::Reshape(before)))
    }
}
