//! Tracks the deadlines of a state machine's events, and the timers that it sets for them.

use crate::time::{Duration, Time};

/// Holds at most one deadline per event. Events with equal deadlines fire in the order of their `usize` values.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Deadlines<E> {
    /// The deadline of each event, indexed by the event's `usize` value.
    entries: Vec<Option<(Time, E)>>,
    /// The earliest deadline in `entries`. It is needed after every message, and a hub has two entries for each peer.
    next: Option<Time>,
}

impl<E> Default for Deadlines<E> {
    fn default() -> Self {
        Self { entries: Vec::new(), next: None }
    }
}

impl<E: Copy + Into<usize>> Deadlines<E> {
    fn get(&self, event: E) -> Option<Time> {
        self.entries.get(event.into())?.map(|(at, _)| at)
    }

    /// Replaces an event's deadline. Searches the table only if the previous deadline was the earliest.
    fn replace(&mut self, event: E, deadline: Option<Time>) {
        let index: usize = event.into();
        let previous = self.get(event);
        if self.entries.len() <= index {
            self.entries.resize(index + 1, None);
        }
        self.entries[index] = deadline.map(|at| (at, event));

        // Keep `next` at the earliest deadline of all events.
        let is_earliest = deadline.is_some_and(|at| self.next.is_none_or(|next| at <= next));
        let was_earliest = previous == self.next;
        if is_earliest {
            self.next = deadline;
        } else if was_earliest {
            self.next = self.entries.iter().flatten().map(|(at, _)| *at).min();
        }
    }

    /// Schedules an event, replacing any previous deadline.
    pub(crate) fn set(&mut self, event: E, at: Time) {
        self.replace(event, Some(at));
    }

    /// Schedules an event no later than `at`, keeping an earlier deadline if there is one.
    pub(crate) fn by(&mut self, event: E, at: Time) {
        if self.get(event).is_none_or(|due| at < due) {
            self.set(event, at);
        }
    }

    /// Cancels an event.
    pub(crate) fn clear(&mut self, event: E) {
        self.replace(event, None);
    }

    /// Returns whether an event has a deadline.
    pub(crate) fn is_set(&self, event: E) -> bool {
        self.get(event).is_some()
    }

    /// Returns the earliest deadline.
    pub(crate) const fn next(&self) -> Option<Time> {
        self.next
    }

    /// Removes and returns the earliest event, if it is due.
    pub(crate) fn pop(&mut self, now: Time) -> Option<E> {
        let earliest = self.next?;
        if earliest > now {
            return None;
        }

        let mut scheduled = self.entries.iter().flatten();
        let &(_, event) = scheduled.find(|(at, _)| *at == earliest).expect("`next` is in the table");
        self.clear(event);
        Some(event)
    }
}

/// Tracks the timers set for deadlines.
///
/// A replica does not cancel a superseded timer. Its deadlines alternate between near and far, so the timer for the far
/// one is often needed again. A timer that is no longer needed is ignored when it fires.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// The firing time of the next timer that is still needed.
    next: Option<Time>,
    /// The firing time of the last timer.
    last: Time,
}

impl Timers {
    /// Records a new timer for `deadline`, and returns the delay with which the caller must set it. Returns `None` if
    /// an existing timer fires early enough.
    #[must_use]
    pub(crate) fn arm(&mut self, deadline: Time, now: Time) -> Option<Duration> {
        if self.next.is_some_and(|next| next <= deadline) {
            return None;
        }
        self.next = Some(deadline.max(now));
        self.last = self.last.max(deadline);
        Some(deadline.since(now))
    }

    /// Records that a timer has fired, and returns whether it was still needed.
    #[must_use]
    pub(crate) fn fire(&mut self, now: Time) -> bool {
        let is_needed = self.next.is_some_and(|next| next <= now);
        if is_needed {
            // Only the last of the superseded timers is remembered. If it is still pending, it can be used again.
            self.next = if self.last > now { Some(self.last) } else { None };
        }
        is_needed
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const fn ms(at: u64) -> Time {
        Time::from_millis(at)
    }

    #[test]
    fn due_events_fire_once_and_in_order() {
        let mut deadlines = Deadlines::<usize>::default();
        for (event, at) in [(3_usize, 7), (1, 9), (1, 7), (1, 8), (2, 5), (0, 11)] {
            deadlines.by(event, ms(at));
        }
        let due =
            |deadlines: &mut Deadlines<usize>, now| std::iter::from_fn(|| deadlines.pop(ms(now))).collect::<Vec<_>>();
        let nothing = Vec::<usize>::new();
        assert_eq!(due(&mut deadlines, 4), nothing);
        assert_eq!(due(&mut deadlines, 7), [2, 1, 3]);
        deadlines.set(0, ms(20));
        assert_eq!((deadlines.next(), due(&mut deadlines, 19)), (Some(ms(20)), nothing.clone()));
        deadlines.clear(0);
        assert_eq!((deadlines.is_set(0), due(&mut deadlines, 100)), (false, nothing));
    }

    proptest! {
        #[test]
        fn the_next_deadline_is_the_earliest_after_any_changes(
            changes in prop::collection::vec((0..4, 0..5_usize, 0..6_u64), 0..100),
        ) {
            let mut deadlines = Deadlines::default();
            for (change, event, at) in changes {
                match change {
                    0 => deadlines.set(event, ms(at)),
                    1 => deadlines.by(event, ms(at)),
                    2 => deadlines.clear(event),
                    _ => _ = deadlines.pop(ms(at)),
                }
                prop_assert_eq!(deadlines.next(), (0..5).filter_map(|event| deadlines.get(event)).min());
            }
        }
    }

    #[test]
    fn a_timer_is_set_only_if_no_pending_timer_fires_early_enough() {
        let mut timers = Timers::default();
        assert_eq!(timers.arm(ms(50), ms(10)), Some(Duration::from_millis(40)));
        assert_eq!(timers.arm(ms(60), ms(10)), None);
        assert_eq!(timers.arm(ms(30), ms(10)), Some(Duration::from_millis(20)));
        assert!(timers.fire(ms(30)));
        assert_eq!(timers.arm(ms(50), ms(30)), None, "the first timer is still pending");
        assert!(timers.fire(ms(50)));
        assert!(!timers.fire(ms(50)), "no timer is needed any more");
    }

    #[test]
    fn timers_do_not_accumulate_for_a_distant_deadline() {
        let mut timers = Timers::default();
        let count: usize = (0..1_000)
            .map(|at| {
                let soon = timers.arm(ms(at + 1), ms(at)).is_some();
                assert!(timers.fire(ms(at + 1)));
                usize::from(soon) + usize::from(timers.arm(ms(1_000_000), ms(at + 1)).is_some())
            })
            .sum();
        assert!(count <= 1_001, "{count} timers were set, but only 1,000 have fired");
    }
}
