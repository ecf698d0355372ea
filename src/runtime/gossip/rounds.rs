//! When rounds start, and when followers send for them.
//!
//! An operation waits for the slot of its node, travels to the hub, and from there to everyone: at most a period and
//! two latencies. A round starts a *margin* after messages are due, as much as they have been late, and waits while
//! they are still arriving. One that is later still causes a catch-up round, so that it does not wait a whole period.

use crate::round_trip::ASSUMED;
use crate::time::{Duration, Time};

/// The period by default, in hundredths of the one-way latency: with two hops, less than six latencies.
const DEFAULT_PERIOD: u32 = 393;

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
const HEADROOM: u32 = 20;

/// With each round the margin decays by this fraction.
const MARGIN_DECAY: u32 = 64;

/// Late messages tend to arrive together: a round waits this long for the next one.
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
    /// How long a round waits for late messages.
    pub margin: Duration,
    /// The next regular round, and the time between two under load.
    grid: Grid,
    /// How long before it operations are due: the margin, but more at the start.
    lead: Duration,
    /// When they were due for the last one, if there was any.
    last: Option<Time>,
    /// How late messages have been since that round. The margin does not change meanwhile: followers were told it.
    lateness: Duration,
    /// When operations last arrived from a follower.
    arrived: Time,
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
        let margin = max_staleness.map_or(FIRST_MARGIN, first);
        let mut rounds = Self {
            max_staleness,
            is_direct: max_staleness.is_some_and(|limit| limit < ASSUMED + MIN_PERIOD),
            latency: None,
            margin,
            grid: Grid::default(),
            lead: margin,
            last: None,
            lateness: Duration::ZERO,
            arrived: Time::ZERO,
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
        self.grid.period = match self.max_staleness {
            // Each hop may be late. The period may be shorter than otherwise, so that this does not exceed the bound.
            Some(limit) => limit.saturating_sub((latency + self.margin) * 2).max(MIN_PERIOD * 3 / 4),
            // Only a wide margin shortens it.
            None => (latency * DEFAULT_PERIOD / 100)
                .saturating_sub(self.margin.saturating_sub(latency / 7))
                .clamp(MIN_PERIOD.saturating_sub(MIN_MARGIN), MAX_DEFAULT_PERIOD),
        };
    }

    /// Schedules the first round as late as the bound on staleness allows: nothing has been sent yet, so its followers
    /// know when it is. Returns their first slot.
    pub(super) fn start(&mut self, now: Time) -> Grid {
        let head_start = HEAD_START.min(self.period() / 4);
        self.grid.at = now + self.latency() + self.margin + self.period();
        self.lead = self.margin + head_start;
        Grid { at: now + self.period() - head_start, period: self.period() }
    }

    /// When the next round may start: at once after idle time, otherwise a whole number of periods after the last one,
    /// so that the slots of followers stay in time if a round is left out.
    pub(super) fn next(&self, now: Time) -> Time {
        self.scheduled(now).max(now)
    }

    fn scheduled(&self, now: Time) -> Time {
        let regular = self.next_regular(now);
        self.catch_up.map_or(regular, |catch_up| catch_up.min(regular))
    }

    /// Whether rounds start at once, and are only not more frequent on average: the shortest period saves little.
    fn is_short(&self) -> bool {
        self.period() <= MIN_PERIOD && self.max_staleness.is_none()
    }

    /// Whether rounds have been left out for so long that followers send at once, and the next one starts at once.
    fn is_idle(&self, now: Time) -> bool {
        now.since(self.grid.at) > self.period() * 2
    }

    fn next_regular(&self, now: Time) -> Time {
        let Grid { at, period } = self.grid;
        if self.is_short() {
            return at.max(now);
        }
        // Timers are never exact: a round that is a little late is still that round.
        if self.is_idle(now) { now } else { self.grid.next(now - period / 4) }
    }

    /// When followers' operations are due for the next regular round; those for the first may come at any time.
    fn next_due(&self, now: Time) -> Time {
        self.next_regular(now) - self.last.map_or(self.margin, |_| self.lead)
    }

    /// The time until followers' operations are due for the next regular round, and the period; zero if they are to be
    /// sent at once.
    pub(super) fn stated(&self, now: Time) -> (Duration, Duration) {
        let due = self.next_due(now).since(now);
        (due, if due.is_zero() { Duration::ZERO } else { self.period() })
    }

    /// Handles operations that arrive from a follower, where the oldest had waited for so long. If the next regular
    /// round would exceed the staleness and an immediate one would not, schedules a catch-up round.
    pub(super) fn on_arrival(&mut self, waited: Duration, now: Time) {
        let (next, due) = (self.next_regular(now), self.next_due(now));
        let late = now.since(if now >= due { due } else { self.last.unwrap_or_default() });
        // What did not wait was not sent in a slot.
        if !waited.is_zero() && late <= MAX_MARGIN.min(self.period() / 8) {
            self.lateness = self.lateness.max(late);
        }
        self.arrived = now;
        let limit = self.period() + (self.latency() + self.margin) * 2;
        let (earliest, until_next) = (waited + self.latency() * 2, next.since(now));
        let is_late = earliest + until_next > limit + COALESCING && until_next > self.period() / 2;
        if is_late && earliest <= limit + MAX_MARGIN * 2 && self.tokens >= ROUNDS_PER_CATCH_UP {
            self.catch_up.get_or_insert(now + COALESCING);
        }
    }

    /// Until when a round that is due waits, for two margins at most: while messages are still arriving, or if none
    /// has, unlike for the last one. Then the machine has probably stalled, and all are late.
    pub(super) fn postponed(&self, now: Time) -> Option<Time> {
        let (silence, period) = (now.since(self.arrived), self.period());
        let are_missing = (period / 2..period * 3 / 2).contains(&silence);
        let latest = self.scheduled(now) + (self.margin * 2).min(period / 8).min(self.latency() / 2);
        let until = latest.min(if are_missing { now } else { self.arrived } + COALESCING);
        (until > now && !self.is_short() && !self.is_idle(now)).then_some(until)
    }

    /// Starts a round.
    pub(super) fn on_round(&mut self, now: Time) {
        let regular = self.next_regular(now);
        if self.catch_up.take().is_some_and(|at| at <= now) && now < regular {
            self.tokens -= ROUNDS_PER_CATCH_UP;
            return;
        }
        self.tokens = (self.tokens + 1).min(MAX_CATCH_UPS * ROUNDS_PER_CATCH_UP);
        let lead = if regular == self.grid.at { self.lead } else { self.margin };
        let is_first = self.last.replace(self.next_due(now)).is_none();
        // The next ones may be later still, and a long period can afford to wait for them.
        let late = std::mem::take(&mut self.lateness);
        let headroom = (self.period().saturating_sub(self.latency() * 2) / HEADROOM).min(late * 3 / 2);
        let decayed = self.margin.saturating_sub(self.margin / MARGIN_DECAY);
        self.margin = decayed.max(late + headroom).clamp(MIN_MARGIN, MAX_MARGIN);
        self.adapt();
        // Followers must hear of the second round before they send for it.
        let is_heard = self.period() > lead + lead / 10 + self.latency() * 2;
        self.lead = self.margin + if is_first && is_heard { lead / 10 } else { Duration::ZERO };
        self.grid.at = if self.is_short() {
            (self.grid.at + self.period()).max(now)
        } else {
            regular - lead + self.period() + self.margin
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
            let (start, mut expected) = (now, Duration::ZERO);
            for _ in 0..100 {
                expected += rounds.period();
                now = rounds.next(now + Duration::from_micros(1)) + late;
                rounds.on_round(now);
            }
            let took = now.since(start);
            assert!(took.abs_diff(expected) <= MIN_PERIOD + late, "{took:?} instead of {expected:?}, {late:?} late");
        }
    }

    /// Rounds that have run for a while, and the time at which operations are due for the next one.
    fn running() -> (Rounds, Time) {
        let (mut rounds, mut now) = (Rounds::new(Some(Duration::from_millis(1700))), Time::from_millis(1000));
        rounds.start(now);
        for _ in 0..3 {
            now = rounds.next(now + COALESCING);
            rounds.on_round(now);
        }
        let due = now + rounds.stated(now).0;
        (rounds, due)
    }

    #[test]
    fn the_margin_depends_on_how_late_messages_are_and_not_on_how_many() {
        let margin = |messages: usize| {
            let (mut rounds, due) = running();
            (0..messages).for_each(|_| rounds.on_arrival(MIN_PERIOD, due + Duration::from_millis(2)));
            rounds.on_round(rounds.next(due));
            rounds.margin
        };
        assert!(margin(1) > margin(0));
        assert_eq!(margin(24), margin(1));
    }

    #[test]
    fn a_round_waits_while_messages_arrive_but_for_two_margins_at_most() {
        let (mut rounds, due) = running();
        let start = rounds.next(due);
        rounds.on_arrival(MIN_PERIOD, due - COALESCING);
        assert_eq!(rounds.postponed(start), None);
        rounds.on_arrival(MIN_PERIOD, start);
        assert_eq!(rounds.postponed(start), Some(start + COALESCING));
        let latest = start + rounds.margin * 2;
        rounds.on_arrival(MIN_PERIOD, latest);
        assert_eq!(rounds.postponed(latest), None);
    }

    #[test]
    fn a_round_waits_if_no_message_has_come_but_not_after_idle_time() {
        let (mut rounds, due) = running();
        rounds.on_arrival(MIN_PERIOD, due);
        rounds.on_round(rounds.next(due));
        let start = rounds.next(due + rounds.period());
        assert_eq!(rounds.postponed(start), Some(start + COALESCING));
        let later = start + rounds.period() * 5;
        rounds.on_arrival(Duration::ZERO, later);
        assert_eq!(rounds.postponed(later), None);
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
