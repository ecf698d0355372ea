//! A node's local clock, which may run fast or slow but never goes backward. Traced programs and simulated nodes both
//! use it.

use gossip_gloomers_runtime::time::{Duration, Time};

/// The wall-clock time at which every run starts, in microseconds since the Unix epoch.
pub const EPOCH_US: u64 = 1_700_000_000_000_000;

/// The rate of an accurate clock, in parts per million.
const TRUE_RATE: u64 = 1_000_000;

/// A monotonic mapping from true time to a node's local time.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    /// The true time of the last rate change.
    since: Time,
    /// The local time of the last rate change.
    local: Time,
    /// The rate relative to true time, in parts per million. Always positive.
    rate: u64,
}

impl Clock {
    /// A clock without drift.
    pub const ACCURATE: Self = Self { since: Time::ZERO, local: Time::ZERO, rate: TRUE_RATE };

    /// Returns the local time at the true time `now`.
    #[must_use]
    pub fn at(&self, now: Time) -> Time {
        self.local + scaled(now.since(self.since), self.rate, TRUE_RATE, Rounding::Down)
    }

    /// Returns the earliest true time at which the clock reads `time`. `time` must not precede the last rate change.
    #[must_use]
    pub fn true_time_of(&self, time: Time) -> Time {
        self.since + scaled(time.since(self.local), TRUE_RATE, self.rate, Rounding::Up)
    }

    /// Sets the drift to `faster_ppm` parts per million, starting at `now`. The rate is clamped to stay positive.
    pub fn set_drift(&mut self, now: Time, faster_ppm: i32) {
        self.local = self.at(now);
        self.since = now;
        self.rate = TRUE_RATE.saturating_add_signed(faster_ppm.into()).max(1);
    }
}

#[derive(Clone, Copy)]
enum Rounding {
    Down,
    Up,
}

/// Multiplies `duration` by a fraction and rounds to whole nanoseconds, saturating on overflow.
fn scaled(duration: Duration, numerator: u64, denominator: u64, rounding: Rounding) -> Duration {
    let product = duration.as_nanos() * u128::from(numerator);
    let denominator = u128::from(denominator);
    let nanos = match rounding {
        Rounding::Down => product / denominator,
        Rounding::Up => product.div_ceil(denominator),
    };
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_accurate_clock_reads_true_time() {
        let now = Time::from_nanos(1_234_567_891);
        assert_eq!((Clock::ACCURATE.at(now), Clock::ACCURATE.true_time_of(now)), (now, now));
    }

    #[test]
    fn a_clock_keeps_its_offset_when_its_drift_ends() {
        let mut clock = Clock::ACCURATE;
        clock.set_drift(Time::from_millis(1_000), 50_000);
        assert_eq!(clock.at(Time::from_millis(2_000)), Time::from_millis(2_050));
        clock.set_drift(Time::from_millis(2_000), 0);
        assert_eq!(clock.at(Time::from_millis(3_000)), Time::from_millis(3_050));
        assert_eq!(clock.true_time_of(Time::from_millis(3_050)), Time::from_millis(3_000));
    }

    proptest! {
        #[test]
        fn when_returns_the_earliest_instant_at_which_the_clock_reads_a_time(
            faster_ppm in -50_000_i32..50_000, since in 0..1_000_000_u64, later in 0..10_000_000_000_u64,
        ) {
            let mut clock = Clock::ACCURATE;
            clock.set_drift(Time::from_nanos(since), faster_ppm);
            let time = clock.at(Time::from_nanos(since)) + Duration::from_nanos(later);
            let when = clock.true_time_of(time);
            prop_assert!(clock.at(when) >= time);
            prop_assert!(later == 0 || clock.at(when - Duration::from_nanos(1)) < time);
        }
    }
}
