//! Finds the time of the next event, and processes the events that are due once the caller has advanced the clock.

use std::io;

use crate::ptrace::Tracer;
use crate::ptrace::records::process::{Parked, ThreadState};
use gossip_gloomers_runtime::time::Time;

impl Tracer {
    /// Returns the time of the next event: a network event, the end of a system call's delay, or a timer or timeout on
    /// a node that is not paused.
    #[must_use]
    pub fn next_due(&self) -> Option<Time> {
        let paused = |node: usize| self.nodes[node].paused;
        let timeouts = self.schedule.next(|thread| !paused(self.threads[thread].node));
        let timers = self.timers.next(|node| !paused(node));
        [timeouts, timers, self.network.next(), self.schedule.next_release()].into_iter().flatten().min()
    }

    /// Delivers the network traffic that is due. If there is none, ends the delays and fires the timers and timeouts
    /// that are due.
    ///
    /// # Errors
    ///
    /// Fails if one of the tracer's own system calls fails.
    pub fn wake_due(&mut self) -> io::Result<()> {
        let has_network_progressed = self.exchange()?;
        if has_network_progressed {
            // The other events stay due, so data that arrives at a thread's deadline comes before its timeout.
            return Ok(());
        }
        self.schedule.release(self.now);
        self.fire_timers()?;
        for thread in self.schedule.due(self.now) {
            if !self.nodes[self.threads[thread].node].paused {
                self.expire(thread)?;
            }
        }
        Ok(())
    }

    /// Recomputes a node's deadlines after its clock or lag has changed.
    pub(crate) fn reschedule(&mut self, node: usize) {
        self.timers.reschedule(node, &self.clocks);
        for thread in self.threads_of(node) {
            self.cancel_deadline(thread);
            if let ThreadState::Parked(Parked { due: Some(due), .. }) = &mut self.threads[thread].state {
                *due = self.clocks.due(node, due.node_time);
                self.schedule.wait(thread, due.at);
            }
        }
    }
}
