//! The context in which a subject, such as the files, handles a system call.

use std::io;

use super::nondeterminism::Nondeterminism;
use super::process::{Process, Thread, ThreadId};
use crate::kernel::clocks::Clocks;
use crate::ptrace::host::memory::Memory;
use gossip_gloomers_runtime::time::Time;

/// The stopped thread whose system call is being handled. A handler can change that thread, but no other.
pub(crate) struct Caller<'a> {
    pub(crate) id: ThreadId,
    pub(crate) thread: &'a mut Thread,
    pub(crate) process: &'a Process,
    pub(crate) memory: &'a Memory,
    pub(crate) node: usize,
    /// The name of the node.
    pub(crate) name: &'a str,
    /// Whether a signal may have become pending on the node since the last recheck.
    pub(crate) signaled: &'a mut bool,
    /// All processes of the run, because an asynchronous sync may have been requested by any of them.
    pub(crate) processes: &'a [Process],
    pub(crate) now: Time,
    pub(crate) clocks: &'a Clocks,
    pub(crate) notes: &'a mut Nondeterminism,
}

impl Caller<'_> {
    /// Returns the current time on the node's local clock.
    pub(crate) fn node_time(&self) -> Time {
        self.clocks.time(self.node, self.now)
    }

    /// Reads a relative `timespec`, and returns the local time at which it ends. Returns `None` for a null pointer.
    pub(crate) fn read_relative_time(&self, address: u64) -> io::Result<Option<Time>> {
        Ok(self.memory.read_duration(address)?.map(|duration| self.node_time() + duration))
    }
}
