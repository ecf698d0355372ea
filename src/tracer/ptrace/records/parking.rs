//! Parks threads and makes them ready again, and keeps the queues of deadlines and futexes in step with that.

use super::process::{Deadline, Parked, Resume, ThreadId, ThreadState, Waiting};
use crate::ptrace::Tracer;

impl Tracer {
    /// Makes a thread ready. Returns the call in which it was parked, if any.
    pub(crate) fn make_ready(&mut self, thread: ThreadId, resume: Resume) -> Option<Parked> {
        self.last_polled = None;
        self.stop_waiting(thread);
        self.schedule.add([thread]);
        let former_state = std::mem::replace(&mut self.threads[thread].state, ThreadState::Ready(resume));
        if let ThreadState::Parked(parked) = former_state { Some(parked) } else { None }
    }

    /// Keeps a thread stopped until its wait ends or times out.
    pub(crate) fn park(&mut self, thread: ThreadId, parked: Parked) {
        if let Some(Deadline { at, .. }) = parked.due {
            self.schedule.wait(thread, at);
        }
        if let Waiting::Futex(waiter) = parked.waiting {
            self.futexes.wait(waiter);
        }
        self.threads[thread].state = ThreadState::Parked(parked);
    }

    /// Removes a thread from the deadline queue and from any futex queue.
    pub(crate) fn stop_waiting(&mut self, thread: ThreadId) {
        self.cancel_deadline(thread);
        if let ThreadState::Parked(Parked { waiting: Waiting::Futex(_), .. }) = self.threads[thread].state {
            self.futexes.forget(thread);
        }
    }

    /// Removes a parked thread's deadline from the schedule.
    pub(crate) fn cancel_deadline(&mut self, thread: ThreadId) {
        if let ThreadState::Parked(Parked { due: Some(due), .. }) = &self.threads[thread].state {
            self.schedule.forget(thread, due.at);
        }
    }
}
