//! Advances the virtual clock of a traced cluster from one event to the next.

use std::io;
use std::ops::ControlFlow;

use gossip_gloomers_runtime::time::Time;

use super::TracedCluster;
use crate::cluster::{ALL_IDLE, Halt};

impl TracedCluster {
    /// Advances the clock to the next event before `until`, and handles that event. Returns `Break` if the wait is
    /// over, because `until` is reached or a thread is still computing.
    pub(super) fn advance_to_next_event(&mut self, until: Option<Time>) -> Result<ControlFlow<()>, Halt> {
        let now = self.tracer.now();
        if until.is_some_and(|until| until <= now) {
            return Ok(ControlFlow::Break(()));
        }

        let next_event = self.next_event();
        if self.tracer.has_ready_threads() {
            // Time cannot jump while a thread is computing, so only an event that is already due is handled.
            if next_event.is_some_and(|due| due <= now) {
                self.deliver_or_wake()?;
            }
            // Computation takes real time, so let the caller check whether the test was interrupted.
            return Ok(ControlFlow::Break(()));
        }

        // Every thread is blocked, so time jumps to the next event or to the deadline.
        if let Some(due) = next_event
            && until.is_none_or(|until| due < until)
        {
            self.advance_to(due);
            self.deliver_or_wake()?;
            Ok(ControlFlow::Continue(()))
        } else {
            let deadline = until.ok_or_else(|| io::Error::other(ALL_IDLE))?;
            self.advance_to(deadline);
            Ok(ControlFlow::Break(()))
        }
    }

    /// Advances the clock while all threads are blocked.
    fn advance_to(&mut self, time: Time) {
        if let Some(probe) = &self.probe {
            probe.borrow_mut().on_idle(time, &|node| self.tracer.stopped_threads(node));
        }
        self.tracer.advance_to(time);
    }

    /// Handles the events that are due. Deliveries precede the timeouts that are due at the same instant.
    fn deliver_or_wake(&mut self) -> io::Result<()> {
        let has_delivered = self.feed();
        if !has_delivered {
            self.tracer.wake_due()?;
        }
        Ok(())
    }

    /// Returns when the next event of the tracer, or the next queued line of any node, is due.
    fn next_event(&self) -> Option<Time> {
        let next_line = self.hosts.iter().filter_map(|host| host.pipes.as_ref()?.next_line_due()).min();
        [self.tracer.next_due(), next_line].into_iter().flatten().min()
    }
}
