//! Turns signals into readable pipes: Ctrl-C, termination requests, and the exit of a child process.

use std::io::{self, Read as _};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGTERM};

/// Handlers for the signals that terminate this process. While a [`SignalGuard`] exists, these signals make a pipe
/// readable. At other times they terminate the process as usual.
#[derive(Debug)]
pub struct SignalHandlers {
    pipe: UnixStream,
    children: UnixStream,
    uncaught: Arc<AtomicBool>,
    raised: Arc<AtomicBool>,
}

/// A guard that keeps termination signals caught until it is dropped.
#[derive(Debug)]
pub struct SignalGuard<'a>(&'a SignalHandlers);

impl SignalHandlers {
    /// Installs the signal handlers. This needs to be done only once per process.
    pub fn new() -> io::Result<Self> {
        let (pipe, signalled) = UnixStream::pair()?;
        let (children, ended) = UnixStream::pair()?;
        pipe.set_nonblocking(true)?;
        children.set_nonblocking(true)?;
        let (uncaught, raised) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicBool::new(false)));
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            signal_hook::flag::register_conditional_default(signal, Arc::clone(&uncaught))?;
            signal_hook::flag::register(signal, Arc::clone(&raised))?;
            signal_hook::low_level::pipe::register(signal, signalled.try_clone()?)?;
        }
        signal_hook::low_level::pipe::register(SIGCHLD, ended)?;
        Ok(Self { pipe, children, uncaught, raised })
    }

    /// Catches termination signals until the returned guard is dropped.
    pub fn catch(&self) -> SignalGuard<'_> {
        self.uncaught.store(false, Ordering::SeqCst);
        SignalGuard(self)
    }

    /// Returns the pipe that becomes readable when a termination signal arrives.
    pub(super) fn pipe(&self) -> &UnixStream {
        &self.pipe
    }

    /// Returns the pipe that becomes readable when any child process exits.
    pub(super) fn children(&self) -> &UnixStream {
        &self.children
    }

    /// Drains the pipe of child exits, so that it becomes readable again at the next exit.
    pub(super) fn take_children(&self) {
        let mut bytes = [0; 256];
        while matches!((&self.children).read(&mut bytes), Ok(1..)) {}
    }

    /// Returns whether a termination signal has arrived since the last call.
    pub(super) fn take(&self) -> bool {
        let mut bytes = [0; 16];
        matches!((&self.pipe).read(&mut bytes), Ok(1..))
    }
}

impl SignalGuard<'_> {
    /// Returns whether a termination signal has ever arrived.
    pub fn is_raised(&self) -> bool {
        self.0.raised.load(Ordering::Relaxed)
    }

    /// Waits until `input` is readable or closed. Returns false if a termination signal arrives first.
    pub fn wait_for(&self, input: &impl AsFd) -> bool {
        while !self.is_raised() {
            let mut both = [PollFd::new(input, PollFlags::IN), PollFd::new(&self.0.pipe, PollFlags::IN)];
            if poll(&mut both, None) != Err(Errno::INTR) && both[1].revents().is_empty() {
                return true;
            }
        }
        false
    }
}

impl Drop for SignalGuard<'_> {
    fn drop(&mut self) {
        self.0.uncaught.store(true, Ordering::SeqCst);
    }
}
