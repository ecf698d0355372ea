//! Lets the caller look at stopped threads, without changing the course of the run.

use std::io;

use libc::c_int;

use super::process::{Resume, Thread, ThreadId};
use super::registers::Call;
use super::{Tracer, filter, system};
use crate::StoppedThread;
use gossip_gloomers_runtime::time::Time;

/// A function that is called with a node, the time, the number of unread bytes in the node's stdout, and a thread that
/// is about to write to stdout.
pub(super) type WriteObserver = Box<dyn FnMut(usize, Time, usize, &StoppedThread)>;

impl Tracer {
    /// Calls `observer` before each write to a node's stdout, with the node, the time, the number of bytes that are
    /// still unread in the pipe, and the writing thread. Call this before any command is [prepared](Tracer::prepare).
    pub fn observe_writes(&mut self, observer: impl FnMut(usize, Time, usize, &StoppedThread) + 'static) {
        self.write_observer = Some(Box::new(observer));
    }

    /// Returns the threads of a node, grouped by process. Threads that are blocked in an untrapped call are left out.
    #[must_use]
    pub fn stopped_threads(&self, node: usize) -> Vec<StoppedThread> {
        self.threads_of(node).into_iter().filter_map(|thread| self.stopped(thread)).collect()
    }

    /// Returns the thread that aborted the run by computing without ever blocking, and its node.
    #[must_use]
    pub fn busy_thread(&self) -> Option<(usize, StoppedThread)> {
        self.busy.and_then(|thread| Some((self.threads[thread].node, self.stopped(thread)?)))
    }

    fn stopped(&self, thread: ThreadId) -> Option<StoppedThread> {
        let Thread { tid, process, .. } = self.threads[thread];
        Some(StoppedThread { pid: self.processes[process].pid, registers: system::registers(tid).ok()?.to_vec() })
    }

    /// Waits for a running thread to stop, like [`Tracer::wait_for`], and shows its writes to the observer. A stop that
    /// exists only for the observer is not returned, so it counts for nothing.
    pub(super) fn wait_and_observe(&mut self, thread: ThreadId) -> io::Result<Option<c_int>> {
        loop {
            let status = self.wait_for(thread)?;
            let is_call = |status: c_int| libc::WIFSTOPPED(status) && status >> 16 == libc::PTRACE_EVENT_SECCOMP;
            if self.write_observer.is_none() || !status.is_some_and(is_call) {
                return Ok(status);
            }
            self.observe_write(thread);
            if system::event_message(self.threads[thread].tid).ok() != Some(filter::OBSERVED_ONLY.into()) {
                return Ok(status);
            }
            self.resume(thread, Resume::Continue)?;
        }
    }

    /// Calls the observer if the thread is about to write to the pipe that is its node's stdout.
    fn observe_write(&mut self, thread: ThreadId) -> Option<()> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        Call::of(tid).ok().filter(|call| filter::WRITES.contains(&call.number) && call.arguments[0] == 1)?;
        let pipe = self.processes[process].descriptor(1).ok()??;
        rustix::fs::fstat(&pipe).ok().filter(|it| self.nodes[node].outputs.first() == Some(&(it.st_dev, it.st_ino)))?;
        let (unread, stopped) = (usize::try_from(rustix::io::ioctl_fionread(&pipe).ok()?).ok()?, self.stopped(thread)?);
        self.write_observer.as_mut()?(node, self.now, unread, &stopped);
        Some(())
    }
}
