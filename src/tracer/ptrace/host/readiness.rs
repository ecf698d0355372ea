//! Asks the kernel whether file descriptors are ready, without waiting or consuming any data.

use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// A duplicate of a file descriptor, and the conditions that a call waits for on it.
pub(crate) type PollEvent = (Rc<OwnedFd>, PollFlags);

/// Returns whether any of these poll events is ready.
pub(crate) fn is_ready(wanted: &[PollEvent]) -> io::Result<bool> {
    let mut entries: Vec<_> = wanted.iter().map(|(descriptor, flags)| PollFd::new(descriptor, *flags)).collect();
    let ready = rustix::io::retry_on_intr(|| poll(&mut entries, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })))?;
    Ok(ready > 0)
}

/// Returns whether a file has room for a write of `PIPE_BUF` bytes, or would fail it at once.
pub(crate) fn is_writable(file: &OwnedFd) -> bool {
    let mut entries = [PollFd::new(file, PollFlags::OUT)];
    rustix::io::retry_on_intr(|| poll(&mut entries, Some(&Timespec::default()))) != Ok(0)
}
