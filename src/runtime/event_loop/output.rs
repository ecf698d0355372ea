//! Writes the state machine's output to stdout in as few system calls as possible.

use super::nonblocking::NonBlocking;
use super::{OUTPUT, PENDING_LIMIT};
use mio::unix::SourceFd;
use mio::{Interest, Registry};
use rustix::fs::FileType;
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
    /// Restores the blocking mode when it is dropped.
    _flags: NonBlocking<'fd>,
    /// Number of bytes at the front of the output buffer that have been written but not yet removed.
    written: usize,
    /// Whether the last write would have blocked and mio has not reported the descriptor as writable since.
    blocked: bool,
    /// Whether the descriptor is registered with mio, which happens the first time a write would block.
    registered: bool,
}

impl<'fd> Output<'fd> {
    pub(super) fn open(fd: BorrowedFd<'fd>) -> io::Result<Self> {
        let mut flags = NonBlocking::unchanged(fd);
        if FileType::from_raw_mode(rustix::fs::fstat(fd)?.st_mode) != FileType::RegularFile {
            flags.set()?;
        }
        Ok(Self { fd, _flags: flags, written: 0, blocked: false, registered: false })
    }

    /// Returns whether output is waiting for the descriptor to become writable.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocked
    }

    pub(super) fn on_writable(&mut self) {
        self.blocked = false;
    }

    /// Writes and removes as much of `pending` as the descriptor accepts.
    pub(super) fn write(&mut self, pending: &mut Vec<u8>, registry: &Registry) -> io::Result<()> {
        while !self.blocked && self.written < pending.len() {
            match rustix::io::write(self.fd, &pending[self.written..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(length) => self.written += length,
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => self.register(registry)?,
                Err(error) => return Err(error.into()),
            }
        }
        if self.written == pending.len() {
            let retained = if pending.len() >= PENDING_LIMIT { MAX_RETAINED_WHILE_BUSY } else { MAX_RETAINED_OUTPUT };
            pending.clear();
            pending.shrink_to(retained);
            self.written = 0;
        } else if self.written > pending.len() / 2 {
            // Compacting only after more than half has been written keeps the amortized cost at one copy per byte.
            pending.drain(..self.written);
            self.written = 0;
        }
        Ok(())
    }

    fn register(&mut self, registry: &Registry) -> io::Result<()> {
        self.blocked = true;
        if !self.registered {
            registry.register(&mut SourceFd(&self.fd.as_raw_fd()), OUTPUT, Interest::WRITABLE)?;
            self.registered = true;
        }
        Ok(())
    }
}
