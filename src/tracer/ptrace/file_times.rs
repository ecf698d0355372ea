//! Finds the files whose times a system call changes, and gives them the time of the node's clock.
//!
//! The times follow the rules of ext4 with `noatime`. A write to mapped memory gets the time at which a program next
//! asks.

use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Mode, OFlags, Timespec, Timestamps, UTIME_OMIT, utimensat};

use super::Tracer;
use super::contents::FileId;
use super::file_calls::{FileCall, Subject, Touch};
use super::inodes::{Inode, Stamp};
use super::path_calls::{Effect, rename_flags};
use super::process::{Thread, ThreadId};
use super::registers::{Call, calls};
use super::resolved::Resolved;
use crate::kernel::space::Allocation;

impl Tracer {
    /// Returns the time on a node's wall clock.
    pub(super) fn stamp(&self, node: usize) -> Stamp {
        let nanos = self.clocks.real_ns(node, self.now);
        ((nanos / 1_000_000_000).cast_signed(), (nanos % 1_000_000_000).cast_signed())
    }

    /// Returns whether the kernel has taken one of a file's times from the real clock during the run.
    fn is_real(&self, time: Stamp, status: &Metadata) -> bool {
        (self.sandbox.began..=(status.ctime(), status.ctime_nsec())).contains(&time)
    }

    /// Returns a handle to a private file. `link` is a link in `/proc` to the file, which is preferred to its path.
    pub(super) fn handle(&self, private: &Path, link: Option<&Path>) -> Option<File> {
        let open = |path: &Path, flags| rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC | flags, Mode::empty());
        let linked = link.and_then(|link| open(link, OFlags::empty()).ok());
        linked.or_else(|| open(&self.sandbox.for_tracer(private), OFlags::NOFOLLOW).ok()).map(File::from)
    }

    /// Returns the real status of a file, if it exists and is private.
    pub(super) fn status_of(&self, file: &Resolved) -> Option<Metadata> {
        self.handle(file.private.as_ref()?, file.unnamed.as_deref())?.metadata().ok()
    }

    /// Returns whether two paths are names of one private file. Renaming one to the other does nothing.
    pub(super) fn is_same_file(&self, one: &Resolved, other: &Resolved) -> bool {
        let id = |file| self.status_of(file).as_ref().map(FileId::of);
        id(other).is_some_and(|other| id(one) == Some(other))
    }

    /// Lists what a call on `paths` does to the metadata of private files if it succeeds.
    pub(super) fn touches_of(
        &self,
        thread: ThreadId,
        call: &Call,
        (effect, flags): (Effect, i32),
        paths: &[Resolved],
    ) -> io::Result<Vec<(Subject, Touch)>> {
        let (first, last) = (&paths[0], paths.last().expect("the call has a path"));
        let file = |it: &Resolved, touch| Some((Subject::Path(it.private.clone()?, it.unnamed.clone()), touch));
        let folder = |it: &Resolved| Some((Subject::Path(it.private.as_ref()?.parent()?.into(), None), Touch::Entries));
        let moved = |from: &Resolved, to| file(to, if from.private.is_some() { Touch::Status } else { Touch::Import });
        let removed = || Some((Subject::Known(Box::new(self.status_of(last)?)), Touch::Status));
        let resized = |end| {
            let length = self.status_of(last).filter(Metadata::is_file)?.len();
            file(last, Touch::Contents(Allocation::Resize(end), length))
        };
        let has = |flag: i32| flags & flag == flag;
        let touches = match effect {
            Effect::Opens(_) if has(libc::O_TMPFILE) => {
                vec![last.private.as_ref().map(|_| (Subject::Opened, Touch::Create))]
            }
            Effect::Opens(_) if !has(libc::O_CREAT) || self.status_of(last).is_some() => {
                vec![has(libc::O_TRUNC).then(|| resized(0)).flatten()]
            }
            Effect::Opens(_) | Effect::Creates => vec![file(last, Touch::Create), folder(last)],
            Effect::Links => vec![moved(first, last), folder(last)],
            Effect::Removes => vec![removed(), folder(last)],
            Effect::Renames if !self.is_same_file(first, last) => {
                let other =
                    if rename_flags(call) & libc::RENAME_EXCHANGE == 0 { removed() } else { moved(last, first) };
                vec![other, moved(first, last), folder(first), folder(last)]
            }
            Effect::Truncates => vec![resized(call.arguments[1])],
            Effect::ChangesAttributes => vec![self.attribute_touch(thread, call)?.and_then(|touch| file(last, touch))],
            Effect::Renames | Effect::Describes(_) | Effect::DescribesVolume | Effect::ReadsLink | Effect::Other => {
                Vec::new()
            }
        };
        Ok(touches.into_iter().flatten().collect())
    }

    /// Returns the effect of a call that changes attributes, if it has one.
    fn attribute_touch(&self, thread: ThreadId, call: &Call) -> io::Result<Option<Touch>> {
        let (memory, times) = (&self.processes[self.threads[thread].process].memory, call.arguments[2]);
        let is_set = |offset| memory.read_pair(times.wrapping_add(offset)).map(|(_, nanos)| nanos != UTIME_OMIT);
        let (access, modification) = match call.number {
            libc::SYS_utimensat if times != 0 => (is_set(0)?, is_set(16)?),
            libc::SYS_utimensat | calls::SYS_utime | calls::SYS_utimes | calls::SYS_futimesat => (true, true),
            _ => return Ok(Some(Touch::Status)),
        };
        Ok((access || modification).then_some(Touch::Times { access, modification }))
    }

    /// Arranges for `touches` to be recorded if a thread's current call succeeds. Call this after setting a follow-up.
    pub(super) fn touch_on_success(&mut self, thread: ThreadId, touches: Vec<(Subject, Touch)>) {
        if !touches.is_empty() {
            self.threads[thread].file_call.get_or_insert_with(FileCall::default).touches = touches;
        }
    }

    /// Records one effect of a call that has succeeded with `result`.
    pub(super) fn touch(&mut self, thread: ThreadId, subject: Subject, touch: Touch, result: i64) {
        let Thread { process, node, .. } = self.threads[thread];
        let status = match subject {
            Subject::Path(private, link) => self.handle(&private, link.as_deref()).and_then(|it| it.metadata().ok()),
            Subject::Known(status) => Some(*status),
            Subject::Opened => self.processes[process].link_to(result as i32).metadata().ok(),
        };
        let Some(status) = status else { return };
        let now = self.stamp(node);
        let [accessed, modified] = [(status.atime(), status.atime_nsec()), (status.mtime(), status.mtime_nsec())]
            .map(|time| if self.is_real(time, &status) { now } else { time });
        let inode = self.inodes.of(&status);
        inode.changed = now;
        match touch {
            Touch::Create => *inode = Inode::new(now),
            Touch::Import => {
                *inode = Inode::new(now);
                inode.modified = Some(modified);
            }
            Touch::Entries => inode.modify(now),
            Touch::Contents(allocation, length) => inode.allocate(&allocation, length, now),
            Touch::Times { access, modification } => {
                inode.accessed = if access { accessed } else { inode.accessed };
                inode.modified = modification.then_some(modified).or(inode.modified);
            }
            Touch::Status => {}
        }
    }

    /// Returns the access, modification, change and creation times of a private file, and stores the modification time
    /// in the real file.
    pub(super) fn settle_times(&mut self, node: usize, private: &Path, file: &File, status: &Metadata) -> [Stamp; 4] {
        let (now, stored) = (self.stamp(node), (status.mtime(), status.mtime_nsec()));
        let is_real = self.is_real(stored, status);
        let inode = self.inodes.of(status);
        if is_real && inode.modified.is_none() {
            inode.modify(now);
        }
        let modified = inode.modified.take().unwrap_or(stored);
        if modified != stored {
            // A program that watches the file does not notice a change below the overlay.
            let below = self.sandbox.open_written(private);
            let link = format!("/proc/self/fd/{}", below.as_ref().map_or(file.as_fd(), AsFd::as_fd).as_raw_fd());
            let [last_access, last_modification] =
                [inode.accessed, modified].map(|(tv_sec, tv_nsec)| Timespec { tv_sec, tv_nsec });
            utimensat(CWD, link, &Timestamps { last_access, last_modification }, AtFlags::empty()).ok();
        }
        [inode.accessed, modified, inode.changed, inode.created]
    }
}
