//! Sets `O_NONBLOCK` and later restores the original mode, because other processes may share the open file and its
//! flags.

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use std::io;
use std::os::fd::BorrowedFd;

/// A guard that restores the blocking mode of a descriptor when it is dropped.
#[derive(Debug)]
pub(super) struct NonBlocking<'fd> {
    fd: BorrowedFd<'fd>,
    /// Whether this guard set the flag and must therefore clear it.
    was_set: bool,
}

impl<'fd> NonBlocking<'fd> {
    /// Creates a guard without changing the descriptor.
    pub(super) fn unchanged(fd: BorrowedFd<'fd>) -> Self {
        Self { fd, was_set: false }
    }

    /// Sets `O_NONBLOCK` if it is not already set.
    pub(super) fn set(&mut self) -> io::Result<()> {
        let flags = fcntl_getfl(self.fd)?;
        if !flags.contains(OFlags::NONBLOCK) {
            fcntl_setfl(self.fd, flags | OFlags::NONBLOCK)?;
            self.was_set = true;
        }
        Ok(())
    }

    /// Returns whether this guard has set `O_NONBLOCK`.
    pub(super) const fn was_set(&self) -> bool {
        self.was_set
    }

    /// Clears `O_NONBLOCK` if this guard has set it.
    pub(super) fn restore(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.was_set) {
            fcntl_setfl(self.fd, fcntl_getfl(self.fd)? - OFlags::NONBLOCK)?;
        }
        Ok(())
    }
}

impl Drop for NonBlocking<'_> {
    fn drop(&mut self) {
        // `drop` cannot report an error.
        let _ = self.restore();
    }
}
