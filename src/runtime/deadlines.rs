//! Tracks the deadlines of a state machine's events, and the timers that it sets for them.

use crate::time::{Duration, Time};

/// Holds at most one deadline per event. Events with equal deadlines fire in the order of their `usize` values.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Deadlines<E>(Vec<Option<(Time, E)>>);

impl<E> Default for Deadlines<E> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<E: Copy + Into<usize>> Deadlines<E> {
    fn entry(&mut self, event: E) -> &mut Option<(Time, E)> {
        let number = event.into();
        if self.0.len() <= number {
            self.0.resize(number + 1, None);
        }
        &mut self.0[number]
    }

    /// Schedules an event, replacing any previous deadline.
    pub(crate) fn set(&mut self, event: E, at: Time) {
        *self.entry(event) = Some((at, event));
    }

    /// Schedules an event no later than `at`, keeping an earlier deadline if there is one.
    pub(crate) fn by(&mut self, event: E, at: Time) {
        let entry = self.entry(event);
        if entry.is_none_or(|(due, _)| at < due) {
            *entry = Some((at, event));
        }
    }

    /// Cancels an event.
    pub(crate) fn clear(&mut self, event: E) {
        *self.entry(event) = None;
    }

    /// Returns whether an event has a deadline.
    pub(crate) fn is_set(&self, event: E) -> bool {
        self.0.get(event.into()).is_some_and(Option::is_some)
    }

    /// Returns the earliest deadline and its event.
    fn first(&self) -> Option<(Time, E)> {
        self.0.iter().flatten().min_by_key(|(at, _)| *at).copied()
    }

    /// Returns the earliest deadline.
    pub(crate) fn next(&self) -> Option<Time> {
        self.first().map(|(at, _)| at)
    }

    /// Removes and returns the earliest event, if it is due.
    pub(crate) fn pop(&mut self, now: Time) -> Option<E> {
        let (_, event) = self.first().filter(|(at, _)| *at <= now)?;
        self.clear(event);
        Some(event)
    }
}

/// Tracks the timers set for deadlines. Timers cannot be canceled, so a superseded timer is ignored when it fires.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// The firing time of the next timer that is still needed.
    next: Option<Time>,
    /// The firing time of the last timer.
    last: Time,
}

impl Timers {
    /// Returns the delay of a new timer for `deadline`, or `None` if an existing timer fires early enough.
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
            self.next = Some(self.last).filter(|last| *last > now);
        }
        is_needed
    }
}

#[cfg(test)]
mod tests {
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
