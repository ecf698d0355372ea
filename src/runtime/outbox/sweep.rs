//! Removes obsolete deadlines from the timer wheel.
//!
//! The wheel cannot cancel an entry. Without sweeps, a busy node would keep the deadlines of all its recent calls, and
//! would pause whenever the wheel moves them to a lower level.

use super::{Due, Outbox};
use crate::node::Node;

/// Minimum number of entries that the wheel has when it is swept.
pub(crate) const MIN_SWEEP: usize = 2048;

impl<N: Node> Outbox<N> {
    /// Returns the number of entries in the timer wheel, including those of completed calls.
    pub(crate) fn deadline_count(&self) -> usize {
        self.wheel.len()
    }

    /// Removes the deadlines of completed calls, and the timers that `is_needed` rejects.
    pub(crate) fn sweep(&mut self, is_needed: impl Fn(N::Timer) -> bool) {
        // Most completed calls are older than every pending one, which saves their lookups.
        let oldest = self.calls.keys().min().copied().unwrap_or(self.next_call);
        self.wheel.retain(|due| match due {
            Due::Timer(timer) => is_needed(timer),
            Due::Call(id) | Due::Retry(id) | Due::Unsent(id, _) => id >= oldest && self.calls.contains_key(&id),
            Due::Settled => true,
        });
        // The wheel must double before the next sweep, so that sweeps take constant time per call on average.
        self.sweep_at = MIN_SWEEP + 2 * self.wheel.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::SEQ_KV;
    use crate::nodes::g_counter::{Call, GCounter};
    use crate::time::Time;

    #[test]
    fn the_deadlines_of_completed_calls_do_not_accumulate_and_a_pending_call_keeps_its_own() {
        let mut out = Outbox::<GCounter>::new(1, 7, None);
        SEQ_KV.read("key", Call::Commit, &mut out);
        let pending = out.last_call();
        for _ in 0..4 * MIN_SWEEP {
            SEQ_KV.read("key", Call::Commit, &mut out);
            out.cancel(out.last_call());
            assert!(out.deadline_count() < 2 * MIN_SWEEP);
        }
        out.on_deadline(Time::from_millis(60_000));
        let mut events = std::iter::from_fn(|| out.next_due());
        assert!(events.any(|due| matches!(due, Due::Call(id) if id == pending)));
    }
}
