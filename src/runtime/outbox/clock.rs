//! The node's time: its wake-ups, its timers, and the suspensions of its process.

use super::{Core, Due, MAX_WAIT, REPLY_WITHIN, Usage, peer_ids};
use crate::time::{Duration, Time};
use crate::wheel::EntryKey;

/// For this long after a suspension ends, incoming lines are assumed to have been sent during the suspension. A pipe
/// holds only part of the backlog, and on a busy machine the rest can arrive up to half a second later.
const BACKLOG_WINDOW: Duration = Duration::from_millis(600);

/// A time during which the node's process did not run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Suspension {
    /// The last wake-up before the suspension.
    since: Time,
    /// Until this time, input counts as having been sent during the suspension.
    backlog_until: Time,
}

impl<T: Copy, C: Copy> Core<T, C> {
    /// Starts a new batch of input, unless `now` is the arrival time of the current batch.
    pub(crate) fn on_lines(&mut self, now: Time) {
        peer_ids::select(&self.output.names);
        if now != self.batch {
            self.batch = now;
            let earliest_arrival = if self.wakes_regularly() { self.output.now } else { now };
            self.wake(now);
            self.received = match self.last_suspension {
                Some(suspension) if now <= suspension.backlog_until => suspension.since,
                Some(_) | None => earliest_arrival,
            };
        }
        self.output.now = now;
    }

    /// Keeps the node waking up for a while after a call has ended or a timer was canceled. A node whose only deadlines
    /// are those of its calls and timeouts thus also detects a suspension between two of them.
    pub(super) fn keep_watching(&mut self) {
        self.watch_until = self.output.now + REPLY_WITHIN;
    }

    /// Returns whether the node's next wake-up is due within [`MAX_WAIT`].
    fn wakes_regularly(&self) -> bool {
        !self.wheel.is_empty() || self.output.now < self.watch_until
    }

    /// Advances the clock. A node with timers wakes up at least every [`MAX_WAIT`], so a much longer gap indicates a
    /// suspension.
    fn wake(&mut self, now: Time) {
        if self.wakes_regularly() && now > self.output.now + 2 * MAX_WAIT {
            self.last_suspension = Some(Suspension { since: self.output.now, backlog_until: now + BACKLOG_WINDOW });
        }
        self.output.now = now;
    }

    /// Advances the clock to handle expired deadlines, and returns the number of entries in the wheel.
    pub(crate) fn on_deadline(&mut self, now: Time) -> usize {
        self.assert_invariants();
        peer_ids::select(&self.output.names);
        self.wake(now);
        self.handle_interrupt();
        self.wheel.len()
    }

    /// Checks the invariants listed in the [outbox](super)'s documentation, in constant time.
    pub(super) fn assert_invariants(&self) {
        assert!(self.calls.len() <= self.wheel.len(), "every pending call must have a deadline");
        assert!(!self.calls.is_empty() || self.usage == Usage::default(), "only pending calls count toward limits");
        assert!(!self.output.settled || self.output.held.is_empty(), "no message may be held back after settling");
    }

    /// Removes and returns the next event that is due.
    pub(crate) fn next_due(&mut self) -> Option<Due<T>> {
        self.wheel.pop(self.output.now).map(|(_, due)| due)
    }

    /// Returns the next wake-up time, which is at most [`MAX_WAIT`] from now, or `None` if the node needs none.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        if !self.wakes_regularly() {
            return None;
        }
        let deadline = self.wheel.deadline().unwrap_or(self.watch_until);
        let max_wait = if self.interrupt.is_raised() { Duration::ZERO } else { MAX_WAIT };
        Some(deadline.min(self.output.now + max_wait))
    }

    /// Sets a timer, and returns the key with which it can be canceled.
    pub(crate) fn arm(&mut self, delay: Duration, timer: T) -> EntryKey {
        self.wheel.arm_with_key(self.output.now + delay, Due::Timer(timer))
    }

    /// Cancels a timer that has not fired.
    pub(crate) fn cancel_timer(&mut self, key: EntryKey) {
        self.wheel.cancel(key);
        self.keep_watching();
    }
}
