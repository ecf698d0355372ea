//! When rounds start, and when followers send for them.
//!
//! An operation waits for the slot of its node, travels to the hub, and from there to everyone: at most a period and
//! two latencies. Arrivals that are late by a few milliseconds widen the *margin* between slot and round; those that
//! are later cause a catch-up round, so that one late message does not cost a whole period.

use crate::round_trip::ASSUMED;
use crate::time::{Duration, Time};

/// The default bound on staleness, in tenths of the one-way latency.
const DEFAULT_STALENESS: u32 = 59;

/// Upper bound of the period by default: where a message takes seconds, operations do not wait for long besides.
const MAX_DEFAULT_PERIOD: Duration = Duration::from_secs(2);

/// Lower bound of the period, but for the margin.
const MIN_PERIOD: Duration = Duration::from_millis(50);

/// Followers send this much earlier for the first round, since nodes do not start at once; and a tenth of it for the
/// second, since many have not measured their round trip by then.
const HEAD_START: Duration = Duration::from_millis(100);

/// A sample has one part in this many of the average latency.
const WEIGHT: u32 = 16;

/// Bounds of the margin; it is also at most an eighth of the period. Maelstrom delivers messages in whole milliseconds.
const MIN_MARGIN: Duration = Duration::from_micros(1200);
const MAX_MARGIN: Duration = Duration::from_millis(20);

/// Upper bound of the margin before anything is measured.
const FIRST_MARGIN: Duration = Duration::from_micros(2500);

/// It exceeds the lateness that was seen by up to this fraction of what is left of a period after a round trip.
const HEADROOM: u32 = 200;

/// With each message the margin decays by this fraction, so that about one message in a thousand exceeds it.
const MARGIN_DECAY: u32 = 1024;

/// A catch-up round waits this long, since late operations tend to arrive together.
const COALESCING: Duration = Duration::from_millis(2);

/// A catch-up round costs as much as a regular one, so there is at most one in this many rounds on average, and at most
/// [`MAX_CATCH_UPS`] in a row.
const ROUNDS_PER_CATCH_UP: u32 = 8;
const MAX_CATCH_UPS: u32 = 8;

/// Times at equal distances: the rounds of a hub, or the slots in which a follower sends.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Grid {
    /// One of them.
    pub at: Time,
    pub period: Duration,
}

impl Grid {
    /// The first from some time on; that time itself if there is no period.
    pub(super) fn next(&self, from: Time) -> Time {
        let (late, period) = (from.since(self.at).as_nanos(), self.period.as_nanos());
        if period == 0 {
            return from;
        }
        self.at + self.period * u32::try_from(late.div_ceil(period)).unwrap_or_default()
    }
}

/// The schedule of a hub's rounds.
#[derive(Debug)]
pub(super) struct Rounds {
    max_staleness: Option<Duration>,
    /// Whether two hops take too long for it, and leave no time to collect operations.
    pub is_direct: bool,
    /// The average one-way latency, once it is measured.
    latency: Option<Duration>,
    /// How long before a round its followers' operations are due.
    pub margin: Duration,
    /// The next regular round, and the time between two under load.
    grid: Grid,
    /// When operations were due for the last regular one, if there was any.
    last: Option<Time>,
    /// How much earlier than necessary followers send for the next one. The one after it is as much earlier, for what
    /// was made in between.
    head_start: Duration,
    /// When a catch-up round starts.
    catch_up: Option<Time>,
    /// The number of regular rounds not yet spent on catch-up rounds (token bucket).
    tokens: u32,
}

impl Rounds {
    /// The schedule for a bound on staleness; without one, it is proportional to the latency.
    pub(super) fn new(max_staleness: Option<Duration>) -> Self {
        // Before anything is measured, at most an eightieth of the period.
        let first = |limit: Duration| (limit.saturating_sub(ASSUMED) / 80).clamp(MIN_MARGIN, FIRST_MARGIN);
        let mut rounds = Self {
            max_staleness,
            is_direct: max_staleness.is_some_and(|limit| limit < ASSUMED + MIN_PERIOD),
            latency: None,
            margin: max_staleness.map_or(FIRST_MARGIN, first),
            grid: Grid::default(),
            last: None,
            head_start: Duration::ZERO,
            catch_up: None,
            tokens: MAX_CATCH_UPS * ROUNDS_PER_CATCH_UP,
        };
        rounds.adapt();
        rounds
    }

    /// The average one-way latency.
    pub(super) fn latency(&self) -> Duration {
        self.latency.unwrap_or(ASSUMED / 2)
    }

    /// The time between two rounds under load.
    pub(super) const fn period(&self) -> Duration {
        self.grid.period
    }

    /// Updates the latency with the round trip to a peer. A long one counts for at most twice what is known: where one
    /// of the two was paused, the first takes seconds.
    pub(super) fn on_round_trip(&mut self, round_trip: Duration) {
        let sample = (round_trip / 2).min((self.latency() * 2).max(ASSUMED));
        let latency = self.latency.map_or(sample, |average| (average * (WEIGHT - 1) + sample) / WEIGHT);
        self.latency = Some(latency);
        self.adapt();
        if let Some(limit) = self.max_staleness {
            // A change costs messages, so it takes more than the variation of the latency.
            let (needed, variation) = (latency * 2 + MIN_PERIOD, latency / 10);
            self.is_direct = if self.is_direct { limit < needed + variation } else { limit + variation < needed };
        }
    }

    /// Calculates the period anew, after a change of the latency or the margin.
    fn adapt(&mut self) {
        let latency = self.latency();
        let default = (latency * DEFAULT_STALENESS / 10).min(latency * 2 + MAX_DEFAULT_PERIOD);
        let limit = self.max_staleness.unwrap_or(default);
        // With a bound on staleness the period may be shorter, so that the margin does not exceed the bound.
        let shortest =
            if self.max_staleness.is_some() { MIN_PERIOD * 3 / 4 } else { MIN_PERIOD.saturating_sub(MIN_MARGIN) };
        self.grid.period = limit.saturating_sub((latency + self.margin) * 2).max(shortest);
    }

    /// Schedules the first round as late as the bound on staleness allows: nothing has been sent yet, so its followers
    /// know when it is. Returns their first slot.
    pub(super) fn start(&mut self, now: Time) -> Grid {
        self.grid.at = now + self.latency() + self.margin + self.period();
        self.head_start = HEAD_START.min(self.period() / 4);
        Grid { at: now + self.period() - self.head_start, period: self.period() }
    }

    /// When the next round may start: at once after idle time, otherwise a whole number of periods after the last one,
    /// so that the slots of followers stay in time if a round is left out.
    pub(super) fn next(&self, now: Time) -> Time {
        let regular = self.next_regular(now);
        self.catch_up.map_or(regular, |catch_up| catch_up.min(regular)).max(now)
    }

    /// Whether rounds start at once, and are only not more frequent on average: the shortest period saves little.
    fn is_short(&self) -> bool {
        self.period() <= MIN_PERIOD && self.max_staleness.is_none()
    }

    fn next_regular(&self, now: Time) -> Time {
        let Grid { at, period } = self.grid;
        if self.is_short() {
            return at.max(now);
        }
        // Timers are never exact: a round that is a little late is still that round.
        if now.since(at) > period * 2 { now } else { self.grid.next(now - period / 4) }
    }

    /// When followers' operations are due for the next regular round; those for the first may come at any time.
    fn next_due(&self, now: Time) -> Time {
        self.next_regular(now) - self.margin - self.last.map_or(Duration::ZERO, |_| self.head_start)
    }

    /// The time until followers' operations are due for the next regular round, and the period; zero if they are to be
    /// sent at once.
    pub(super) fn stated(&self, now: Time) -> (Duration, Duration) {
        let due = self.next_due(now).since(now);
        (due, if due.is_zero() { Duration::ZERO } else { self.period() })
    }

    /// Handles operations that arrive from a follower, where the oldest had waited for so long. The margin grows with
    /// their lateness. If the next regular round would exceed the staleness and an immediate one would not, schedules a
    /// catch-up round.
    pub(super) fn on_arrival(&mut self, waited: Duration, now: Time) {
        let (next, due) = (self.next_regular(now), self.next_due(now));
        let late = now.since(if now >= due { due } else { self.last.unwrap_or_default() });
        self.margin = self.margin.saturating_sub(self.margin / MARGIN_DECAY).max(MIN_MARGIN);
        // What did not wait was not sent in a slot.
        if !waited.is_zero() && late <= MAX_MARGIN.min(self.period() / 8) {
            // The next ones may be later still, and a long period can afford to wait for them.
            let headroom = self.period().saturating_sub(self.latency() * 2) / HEADROOM;
            self.margin = self.margin.max(late + headroom.min(late / 2));
        }
        self.adapt();
        let limit = self.period() + (self.latency() + self.margin) * 2;
        let (earliest, until_next) = (waited + self.latency() * 2, next.since(now));
        let is_late = earliest + until_next > limit + COALESCING && until_next > self.period() / 2;
        if is_late && earliest <= limit + MAX_MARGIN * 2 && self.tokens >= ROUNDS_PER_CATCH_UP {
            self.catch_up.get_or_insert(now + COALESCING);
        }
    }

    /// Starts a round.
    pub(super) fn on_round(&mut self, now: Time) {
        let regular = self.next_regular(now);
        if self.catch_up.take().is_some_and(|at| at <= now) && now < regular {
            self.tokens -= ROUNDS_PER_CATCH_UP;
            return;
        }
        self.tokens = (self.tokens + 1).min(MAX_CATCH_UPS * ROUNDS_PER_CATCH_UP);
        let head_start = if regular == self.grid.at && !self.is_short() { self.head_start } else { Duration::ZERO };
        // Followers must hear of the second round before they send for it.
        let is_heard = self.period() > head_start + head_start / 10 + (self.latency() + self.margin) * 2;
        self.head_start =
            if self.last.replace(now - self.margin).is_none() && is_heard { head_start / 10 } else { Duration::ZERO };
        self.grid.at = if self.is_short() {
            (self.grid.at + self.period()).max(now)
        } else {
            regular + self.period() - head_start
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_keep_their_period_although_timers_are_late() {
        for late in [0, 1, 1000, 20_000].map(Duration::from_micros) {
            let mut rounds = Rounds::new(Some(Duration::from_millis(600)));
            let mut now = Time::from_millis(1000);
            rounds.on_round(now);
            let start = now;
            for _ in 0..100 {
                now = rounds.next(now + Duration::from_micros(1)) + late;
                rounds.on_round(now);
            }
            let expected = rounds.period() * 100;
            let took = now.since(start);
            assert!(took.abs_diff(expected) <= MIN_PERIOD + late, "{took:?} instead of {expected:?}, {late:?} late");
        }
    }

    #[test]
    fn a_first_round_trip_that_was_long_because_of_a_pause_does_not_slow_the_rounds() {
        let rounds = |first: Duration| {
            let mut rounds = Rounds::new(None);
            rounds.on_round_trip(first);
            (0..20).for_each(|_| rounds.on_round_trip(Duration::from_millis(200)));
            rounds.period()
        };
        let usual = rounds(Duration::from_millis(200));
        assert!(rounds(Duration::from_secs(10)) < usual * 3 / 2, "{usual:?}");
    }
}
