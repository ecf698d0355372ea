//! Tracks whether a node's stdout and stderr need to be read. Most turns of a Go node's threads write nothing.
//!
//! The tracer can rule out a write only in a process that has the [filter for stdout](super::redirects) and both of its
//! original outputs. Such a process stops before every write, and keeps both pipes from reaching their end.

use super::Tracer;
use super::process::{Thread, ThreadId};
use super::registers::calls;

impl Tracer {
    /// Returns `None` if a node has not run since the previous call. Otherwise returns whether the node may have
    /// written to or closed its stdout and its stderr.
    pub fn take_unread(&mut self, node: usize) -> Option<[bool; 2]> {
        let state = &mut self.nodes[node];
        if !std::mem::take(&mut state.has_run) {
            return None;
        }
        let unread = std::mem::take(&mut state.unread);
        // A thread that is blocked on a full pipe goes on writing without a stop.
        Some(if self.untracked.is_empty() { unread } else { [true; 2] })
    }

    /// Marks the outputs that a thread may change from the entry of its latest trapped call to that of the next one.
    pub(super) fn mark_unread(&mut self, thread: ThreadId) {
        let Thread { process, node, entered, .. } = &self.threads[thread];
        let (process, unread) = (&self.processes[*process], &mut self.nodes[*node].unread);
        let (Some(call), true, [true, true]) = (entered, process.traps_all_writes, process.has_outputs) else {
            *unread = [true; 2];
            return;
        };
        match call.number {
            libc::SYS_write | libc::SYS_writev => match process.known_output(call.arguments[0] as i32) {
                Some(output) => unread[output] = true,
                None => *unread = [true; 2],
            },
            // These are the frequent calls that write to no file.
            libc::SYS_futex
            | libc::SYS_nanosleep
            | libc::SYS_clock_nanosleep
            | libc::SYS_sched_yield
            | libc::SYS_read
            | libc::SYS_getrandom
            | libc::SYS_epoll_pwait
            | calls::SYS_epoll_wait => {}
            _ => *unread = [true; 2],
        }
    }
}
