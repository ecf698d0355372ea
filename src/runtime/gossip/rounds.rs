//! Schedules the hub's rounds, and the slots in which followers send.
//!
//! The hub starts a round once per period. Each message in a round tells a follower when that follower's operations are
//! next *due* at the hub. From the due time and its round-trip time, the follower computes its *slot*: the latest time
//! at which it can send and still be in time for that round. One cycle looks like this:
//!
//! ```text
//! follower's slot --latency--> due at the hub --margin--> round --latency--> all followers
//! ```
//!
//! An operation waits at most one period for its node's slot, and then takes two hops. The period is therefore the
//! allowed staleness minus the time for two hops. A longer period would exceed the allowed staleness, and a shorter one
//! would waste messages.
//!
//! A message that just misses its round would delay its operations by a whole period. Three mechanisms prevent this:
//!
//! * The round starts a *margin* after messages are due. The margin adapts to how late messages have been.
//! * The round is postponed briefly while messages are still arriving ([`Rounds::postponed`]).
//! * A message that arrives even later triggers an extra *catch-up round*, subject to a rate limit.
//!
//! If the allowed staleness is too short for two hops, the replica uses *direct mode*: it sends new operations straight
//! to all nodes, and rounds only repair losses.

use crate::round_trip::ASSUMED;
use crate::time::{Duration, Time};

/// The default period, as a percentage of the one-way latency. One period plus two hops stays below six times the
/// latency.
const DEFAULT_PERIOD_PERCENT: u32 = 393;

/// Upper bound on the default period, so that a very slow network does not also cause very long waits.
const MAX_DEFAULT_PERIOD: Duration = Duration::from_secs(2);

/// Lower bound on the period, before the margin is subtracted.
const MIN_PERIOD: Duration = Duration::from_millis(50);

/// Followers send this much earlier for the first round, because nodes do not all start at the same time. For the
/// second round the head start is a tenth as long, and is needed because many followers have not measured their
/// round-trip time yet.
const HEAD_START: Duration = Duration::from_millis(100);

/// Latency is a moving average in which each new sample counts 1/16.
const LATENCY_SMOOTHING: u32 = 16;

/// Bounds on the margin. The minimum exceeds 1 ms because Maelstrom delivers messages in whole milliseconds.
const MIN_MARGIN: Duration = Duration::from_micros(1200);
const MAX_MARGIN: Duration = Duration::from_millis(20);

/// Upper bound on the initial margin, before any lateness has been measured.
const FIRST_MARGIN: Duration = Duration::from_micros(2500);

/// The margin exceeds the observed lateness by at most 1/20 of the difference between the period and the round-trip
/// time.
const HEADROOM_DIVISOR: u32 = 20;

/// The margin shrinks by 1/64 in each round without late messages.
const MARGIN_DECAY: u32 = 64;

/// Late messages tend to arrive in bursts, so a round waits this long for another late message.
const COALESCING_DELAY: Duration = Duration::from_millis(2);

/// A catch-up round costs as much as a regular round, so a token bucket allows one catch-up round per this many regular
/// rounds, with bursts of up to [`MAX_CATCH_UPS`].
const ROUNDS_PER_CATCH_UP: u32 = 8;
const MAX_CATCH_UPS: u32 = 8;

/// A series of evenly spaced times: the rounds of a hub, or the slots of a follower.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Grid {
    /// The first time in the series.
    pub at: Time,
    pub period: Duration,
}

impl Grid {
    /// Returns the first time in the series at or after `from`. Returns `from` if the period is zero.
    pub(super) fn next(&self, from: Time) -> Time {
        let (late, period) = (from.since(self.at).as_nanos(), self.period.as_nanos());
        if period == 0 {
            return from;
        }
        // The count overflows only if a peer has announced a period of a few microseconds, which is effectively zero.
        u32::try_from(late.div_ceil(period)).map_or(from, |periods| self.at + self.period * periods)
    }
}

/// The schedule of a hub's rounds.
#[derive(Debug)]
pub(super) struct Rounds {
    max_staleness: Option<Duration>,
    /// Whether the replica is in direct mode, because `max_staleness` leaves no time for batching and two hops.
    pub is_direct: bool,
    /// The average one-way latency, once it has been measured.
    latency: Option<Duration>,
    /// The time between the due time and the start of a round. Between [`MIN_MARGIN`] and [`MAX_MARGIN`].
    pub margin: Duration,
    /// The time of the next regular round, and the period between rounds under load.
    grid: Grid,
    /// The time by which the due time precedes the next round. Equals the margin, plus a head start in the first two
    /// rounds.
    lead: Duration,
    /// When operations were due for the previous round, if there was one.
    last: Option<Time>,
    /// The greatest lateness seen since the previous round. The margin adapts only at the next round, because followers
    /// have already been told the due time.
    lateness: Duration,
    /// When operations last arrived from a follower.
    arrived: Time,
    /// When the next catch-up round starts, if one is scheduled.
    catch_up: Option<Time>,
    /// The token bucket for catch-up rounds. Each regular round adds one token.
    tokens: u32,
}

impl Rounds {
    /// Creates a schedule that meets `max_staleness`. Without a bound, the period is proportional to the latency.
    pub(super) fn new(max_staleness: Option<Duration>) -> Self {
        // The initial margin is about 1/80 of the period, within its bounds.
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

    /// Returns the average one-way latency.
    pub(super) fn latency(&self) -> Duration {
        self.latency.unwrap_or(ASSUMED / 2)
    }

    /// Returns the time between rounds under load.
    pub(super) const fn period(&self) -> Duration {
        self.grid.period
    }

    /// Updates the latency estimate with half of a peer's round-trip time. Samples are capped at twice the current
    /// estimate, or at [`ASSUMED`] if that is greater, because a round trip can take seconds if either node was paused.
    pub(super) fn on_round_trip(&mut self, round_trip: Duration) {
        let sample = (round_trip / 2).min((self.latency() * 2).max(ASSUMED));
        let latency =
            self.latency.map_or(sample, |average| (average * (LATENCY_SMOOTHING - 1) + sample) / LATENCY_SMOOTHING);
        self.latency = Some(latency);
        self.adapt();
        if let Some(limit) = self.max_staleness {
            // Switching modes costs messages, so apply hysteresis of a tenth of the latency.
            let (needed, variation) = (latency * 2 + MIN_PERIOD, latency / 10);
            self.is_direct = if self.is_direct { limit < needed + variation } else { limit + variation < needed };
        }
    }

    /// Recomputes the period after the latency or the margin has changed.
    fn adapt(&mut self) {
        let latency = self.latency();
        self.grid.period = match self.max_staleness {
            // Each hop may be late by up to the margin. To still meet the staleness bound, the period may drop below
            // `MIN_PERIOD`.
            Some(limit) => limit.saturating_sub((latency + self.margin) * 2).max(MIN_PERIOD * 3 / 4),
            // Only the part of the margin above a seventh of the latency shortens the default period.
            None => (latency * DEFAULT_PERIOD_PERCENT / 100)
                .saturating_sub(self.margin.saturating_sub(latency / 7))
                .clamp(MIN_PERIOD.saturating_sub(MIN_MARGIN), MAX_DEFAULT_PERIOD),
        };
    }

    /// Schedules the first round as late as the staleness bound allows, and returns the followers' slots. Every node
    /// computes the same schedule from its own start time, because no message has been exchanged yet.
    pub(super) fn start(&mut self, now: Time) -> Grid {
        let head_start = HEAD_START.min(self.period() / 4);
        self.grid.at = now + self.latency() + self.margin + self.period();
        self.lead = self.margin + head_start;
        Grid { at: now + self.period() - head_start, period: self.period() }
    }

    /// Returns when the next round may start. If the hub has been idle, the result is `now`. Otherwise it is a whole
    /// number of periods after the previous round, so that the followers' slots stay aligned even if a round is
    /// skipped.
    pub(super) fn next(&self, now: Time) -> Time {
        self.scheduled(now).max(now)
    }

    fn scheduled(&self, now: Time) -> Time {
        let regular = self.next_regular(now);
        self.catch_up.map_or(regular, |catch_up| catch_up.min(regular))
    }

    /// Returns whether the period is so short that aligning rounds would save little. Rounds then start immediately,
    /// and only their average rate is limited.
    fn is_short(&self) -> bool {
        self.period() <= MIN_PERIOD && self.max_staleness.is_none()
    }

    /// Returns whether rounds have been skipped for so long that followers send immediately, and rounds start
    /// immediately.
    fn is_idle(&self, now: Time) -> bool {
        now.since(self.grid.at) > self.period() * 2
    }

    fn next_regular(&self, now: Time) -> Time {
        let Grid { at, period } = self.grid;
        if self.is_short() {
            return at.max(now);
        }
        // Timers fire late, so a round remains the current one for a quarter of a period.
        if self.is_idle(now) { now } else { self.grid.next(now - period / 4) }
    }

    /// Returns when operations are due for the next regular round. For the first round, the result ignores the head
    /// start.
    fn next_due(&self, now: Time) -> Time {
        self.next_regular(now) - self.last.map_or(self.margin, |_| self.lead)
    }

    /// Returns the schedule to announce to followers: the time until their operations are due, and the period. Both are
    /// zero if followers should send immediately.
    pub(super) fn announcement(&self, now: Time) -> (Duration, Duration) {
        let due = self.next_due(now).since(now);
        (due, if due.is_zero() { Duration::ZERO } else { self.period() })
    }

    /// Records the arrival of a follower's operations. `waited` is how long the oldest of them waited at the follower.
    /// Schedules a catch-up round if the next regular round would violate the staleness bound and an immediate round
    /// would not.
    pub(super) fn on_arrival(&mut self, waited: Duration, now: Time) {
        let (next, due) = (self.next_regular(now), self.next_due(now));
        let late = now.since(if now >= due { due } else { self.last.unwrap_or_default() });
        // Operations that did not wait were not sent in a slot, so they say nothing about lateness.
        if !waited.is_zero() && late <= MAX_MARGIN.min(self.period() / 8) {
            self.lateness = self.lateness.max(late);
        }
        self.arrived = now;
        // `limit` is the staleness that the schedule promises. `earliest` is the staleness that these operations would
        // have if a round started now.
        let limit = self.period() + (self.latency() + self.margin) * 2;
        let (earliest, until_next) = (waited + self.latency() * 2, next.since(now));
        let is_late = earliest + until_next > limit + COALESCING_DELAY && until_next > self.period() / 2;
        if is_late && earliest <= limit + MAX_MARGIN * 2 && self.tokens >= ROUNDS_PER_CATCH_UP {
            self.catch_up.get_or_insert(now + COALESCING_DELAY);
        }
    }

    /// Returns the time until which to postpone a round that is about to start. The delay is at most two margins. A
    /// round waits while messages are still arriving. It also waits if messages arrived for the previous round but none
    /// for this one, which suggests that the machine stalled and all messages are late.
    pub(super) fn postponed(&self, now: Time) -> Option<Time> {
        let (silence, period) = (now.since(self.arrived), self.period());
        let are_missing = (period / 2..period * 3 / 2).contains(&silence);
        let latest = self.scheduled(now) + (self.margin * 2).min(period / 8).min(self.latency() / 2);
        let until = latest.min(if are_missing { now } else { self.arrived } + COALESCING_DELAY);
        (until > now && !self.is_short() && !self.is_idle(now)).then_some(until)
    }

    /// Records the start of a round, adapts the margin and the period, and schedules the next round.
    pub(super) fn on_round(&mut self, now: Time) {
        let regular = self.next_regular(now);
        if self.catch_up.take().is_some_and(|at| at <= now) && now < regular {
            // A catch-up round does not move the regular schedule.
            self.tokens =
                self.tokens.checked_sub(ROUNDS_PER_CATCH_UP).expect("catch-up rounds are scheduled with tokens");
            return;
        }
        self.tokens = (self.tokens + 1).min(MAX_CATCH_UPS * ROUNDS_PER_CATCH_UP);
        let lead = if regular == self.grid.at { self.lead } else { self.margin };
        let is_first = self.last.replace(self.next_due(now)).is_none();
        // Future messages may be even later, and a long period can afford the extra wait.
        let late = std::mem::take(&mut self.lateness);
        let headroom = (self.period().saturating_sub(self.latency() * 2) / HEADROOM_DIVISOR).min(late * 3 / 2);
        let decayed = self.margin.saturating_sub(self.margin / MARGIN_DECAY);
        self.margin = decayed.max(late + headroom).clamp(MIN_MARGIN, MAX_MARGIN);
        self.adapt();
        // The second round gets a head start only if its announcement reaches the followers before they must send.
        let is_heard = self.period() > lead + lead / 10 + self.latency() * 2;
        self.lead = self.margin + if is_first && is_heard { lead / 10 } else { Duration::ZERO };
        // The next due time is one period after the current due time, and the round starts one new margin after that.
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

    /// Returns a schedule that has run for three rounds, and the time at which operations are next due.
    fn running() -> (Rounds, Time) {
        let (mut rounds, mut now) = (Rounds::new(Some(Duration::from_millis(1700))), Time::from_millis(1000));
        rounds.start(now);
        for _ in 0..3 {
            now = rounds.next(now + COALESCING_DELAY);
            rounds.on_round(now);
        }
        let due = now + rounds.announcement(now).0;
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
    fn a_round_waits_up_to_two_margins_while_messages_arrive() {
        let (mut rounds, due) = running();
        let start = rounds.next(due);
        rounds.on_arrival(MIN_PERIOD, due - COALESCING_DELAY);
        assert_eq!(rounds.postponed(start), None);
        rounds.on_arrival(MIN_PERIOD, start);
        assert_eq!(rounds.postponed(start), Some(start + COALESCING_DELAY));
        let latest = start + rounds.margin * 2;
        rounds.on_arrival(MIN_PERIOD, latest);
        assert_eq!(rounds.postponed(latest), None);
    }

    #[test]
    fn a_round_waits_for_missing_messages_unless_the_cluster_was_idle() {
        let (mut rounds, due) = running();
        rounds.on_arrival(MIN_PERIOD, due);
        rounds.on_round(rounds.next(due));
        let start = rounds.next(due + rounds.period());
        assert_eq!(rounds.postponed(start), Some(start + COALESCING_DELAY));
        let later = start + rounds.period() * 5;
        rounds.on_arrival(Duration::ZERO, later);
        assert_eq!(rounds.postponed(later), None);
    }

    #[test]
    fn a_pause_during_the_first_round_trip_does_not_slow_the_rounds() {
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
