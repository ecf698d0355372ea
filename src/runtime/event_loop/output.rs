//! Writes the state machine's output to stdout in as few system calls as possible.

use super::nonblocking::NonBlocking;
use super::{OUTPUT, PENDING_LIMIT};
use mio::unix::SourceFd;
use mio::{Interest, Registry};
use rustix::fs::{OFlags, fstat};
use rustix::io::Errno;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// Maximum capacity, in bytes, that the output buffer retains once it is empty.
const MAX_RETAINED_OUTPUT: usize = 1 << 20;
/// The same limit after a batch that filled the buffer. More output is then likely to follow, and shrinking the buffer
/// would cost a page fault for every page of it.
const MAX_RETAINED_WHILE_BUSY: usize = 4 * PENDING_LIMIT;

/// The descriptor that lines are written to.
#[derive(Debug)]
pub(super) struct Output<'fd> {
    fd: BorrowedFd<'fd>,
    /// Writes to `fd`. If it is `None`, writes are plain and may block.
    nonblocking: Option<NonBlocking<'fd>>,
    /// Number of bytes at the front of the output buffer that have been written but not yet removed.
    written: usize,
    /// Whether the last write would have blocked and mio has not reported the descriptor as writable since.
    blocked: bool,
    /// Whether the descriptor is registered with mio, which happens the first time a write would block.
    registered: bool,
}

impl<'fd> Output<'fd> {
    pub(super) fn open(fd: BorrowedFd<'fd>) -> io::Result<Self> {
        // After a partial write, the next log line would land in the middle of a message. Blocking prevents that, and
        // a log line would wait for the same reader anyway.
        let nonblocking = if is_shared_with_stderr(fd) { None } else { NonBlocking::open(fd, OFlags::WRONLY)? };
        Ok(Self { fd, nonblocking, written: 0, blocked: false, registered: false })
    }

    /// Returns whether output is waiting for the descriptor to become writable.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocked
    }

    pub(super) fn on_writable(&mut self) {
        self.blocked = false;
    }

    /// Writes and removes as much of `pending` as the descriptor accepts.
    #[expect(clippy::inline_always, reason = "inlining saves about 30 instructions per wake-up")]
    #[inline(always)]
    pub(super) fn write(&mut self, pending: &mut Vec<u8>, registry: &Registry) -> io::Result<()> {
        while !self.blocked && self.written < pending.len() {
            let bytes = &pending[self.written..];
            let result = match &self.nonblocking {
                Some(nonblocking) => nonblocking.write(bytes),
                None => rustix::io::write(self.fd, bytes),
            };
            match result {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(length) => self.written += length,
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => self.on_blocked(registry)?,
                Err(error) => return Err(error.into()),
            }
        }

        if self.written == pending.len() {
            // After a full buffer, more output is likely to follow, so more of the memory is kept.
            let was_full = pending.len() >= PENDING_LIMIT;
            let max_capacity = if was_full { MAX_RETAINED_WHILE_BUSY } else { MAX_RETAINED_OUTPUT };
            pending.clear();
            pending.shrink_to(max_capacity);
            self.written = 0;
        } else if self.written > pending.len() / 2 {
            // Compacting only after more than half has been written keeps the amortized cost at one copy per byte.
            pending.drain(..self.written);
            self.written = 0;
        }
        Ok(())
    }

    /// Suspends writing until mio reports that the descriptor is writable.
    #[cold]
    fn on_blocked(&mut self, registry: &Registry) -> io::Result<()> {
        self.blocked = true;
        if !self.registered {
            registry.register(&mut SourceFd(&self.fd.as_raw_fd()), OUTPUT, Interest::WRITABLE)?;
            self.registered = true;
        }
        Ok(())
    }
}

/// Returns whether `fd` and stderr lead to the same place, as they do on a terminal or after `2>&1`.
fn is_shared_with_stderr(fd: BorrowedFd<'_>) -> bool {
    let Ok(file) = fstat(fd) else { return false };
    // Some systems give every socket the inode number zero.
    if file.st_ino == 0 {
        return false;
    }
    fstat(rustix::stdio::stderr()).is_ok_and(|stderr| stderr.st_dev == file.st_dev && stderr.st_ino == file.st_ino)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::Poll;
    use std::fs::File;
    use std::os::fd::AsFd;

    fn null() -> File {
        File::create("/dev/null").expect("open /dev/null")
    }

    #[test]
    fn more_memory_is_retained_only_after_a_batch_that_reaches_the_limit() {
        let poll = Poll::new().expect("create a poll");
        let null = null();
        let mut output = Output::open(null.as_fd()).expect("the file is open");
        for (length, capacity) in [(PENDING_LIMIT - 1, 1 << 20), (PENDING_LIMIT, 4 << 20)] {
            let mut pending = vec![0; MAX_RETAINED_WHILE_BUSY + 1];
            pending.truncate(length);
            output.write(&mut pending, poll.registry()).expect("the write succeeds");
            assert_eq!((pending.len(), pending.capacity()), (0, capacity));
        }
    }

    #[test]
    fn written_bytes_are_removed_only_once_they_are_more_than_half_of_the_buffer() {
        let poll = Poll::new().expect("create a poll");
        let null = null();
        for (written, rest) in [(3, "abcdef"), (4, "ef")] {
            let mut output = Output { written, blocked: true, ..Output::open(null.as_fd()).expect("the file is open") };
            let mut pending = b"abcdef".to_vec();
            output.write(&mut pending, poll.registry()).expect("nothing is written");
            assert_eq!(pending, rest.as_bytes());
            assert_eq!(pending[output.written..], b"abcdef"[written..]);
        }
    }
}
