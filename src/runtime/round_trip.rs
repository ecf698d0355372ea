//! Estimates the round-trip time to other nodes, and derives a timeout from it.

use crate::time::{Duration, Time};

/// The round-trip time assumed before the first sample.
pub(crate) const ASSUMED: Duration = Duration::from_millis(200);

/// Minimum timeout. Processes pause occasionally, even on a network without latency.
const MIN_TIMEOUT: Duration = Duration::from_millis(150);

/// Maximum timeout, so that a peer that was suspended for seconds is not mistaken for a slow network.
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(2);

/// Added to every timeout to allow for jitter in timers and pipes.
pub(crate) const TIMER_SLACK: Duration = Duration::from_millis(10);

/// A sample is capped at this multiple of the estimate, plus [`TIMER_SLACK`]. A message that waited for a suspended
/// process says nothing about the network.
const MAX_SAMPLE_FACTOR: u32 = 3;

/// For this many initial samples, a lower sample replaces the estimate, in case an earlier sample included a pause.
const FIRST_SAMPLES: u8 = 4;

/// A smoothed estimate of the round-trip time.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct RoundTrip {
    /// `None` before the first sample.
    estimate: Option<Estimate>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Estimate {
    smoothed: Duration,
    deviation: Duration,
    updated_at: Time,
    /// The number of samples, up to [`FIRST_SAMPLES`].
    samples: u8,
}

impl RoundTrip {
    /// Updates the estimate with a measured round trip. Unlike in RFC 6298, the deviation starts at zero, because most
    /// simulated networks have constant latency. Only one sample counts per instant, because after a pause many late
    /// messages are read at once.
    pub(crate) fn on_sample(&mut self, sample: Duration, at: Time) {
        let Some(estimate) = &mut self.estimate else {
            self.estimate = Some(Estimate { smoothed: sample, deviation: Duration::ZERO, updated_at: at, samples: 1 });
            return;
        };
        if estimate.updated_at == at {
            return;
        }

        if estimate.samples < FIRST_SAMPLES && sample < estimate.smoothed {
            // The few earlier samples may have included a pause, so the lower one replaces them.
            estimate.smoothed = sample;
        } else {
            // The moving averages of RFC 6298, with its weights of 1/4 and 1/8 for the new sample.
            let capped_sample = sample.min(estimate.smoothed * MAX_SAMPLE_FACTOR + TIMER_SLACK);
            let error = estimate.smoothed.abs_diff(capped_sample);
            estimate.deviation = (estimate.deviation * 3 + error) / 4;
            estimate.smoothed = (estimate.smoothed * 7 + capped_sample) / 8;
        }

        estimate.updated_at = at;
        estimate.samples = (estimate.samples + 1).min(FIRST_SAMPLES);
    }

    /// Returns the smoothed round-trip time and its mean deviation, or `None` before the first sample.
    pub(crate) fn measured(&self) -> Option<(Duration, Duration)> {
        self.estimate.map(|estimate| (estimate.smoothed, estimate.deviation))
    }

    /// Returns the smoothed round-trip time, or [`ASSUMED`] before the first sample.
    pub(crate) fn smoothed(&self) -> Duration {
        self.estimate.map_or(ASSUMED, |estimate| estimate.smoothed)
    }

    /// Returns the mean deviation of the round-trip time.
    pub(crate) fn deviation(&self) -> Duration {
        self.estimate.map_or(Duration::ZERO, |estimate| estimate.deviation)
    }

    /// Returns how long to wait for a reply that the peer sends immediately.
    pub(crate) fn timeout(&self) -> Duration {
        // As in RFC 6298, the margin is four deviations.
        let timeout = self.smoothed() + self.deviation() * 4 + TIMER_SLACK;
        // Before the first sample, the real latency may be much higher than the assumed one.
        let factor = if self.estimate.is_none() { 2 } else { 1 };
        (timeout * factor).clamp(MIN_TIMEOUT, MAX_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_tracks_the_samples_and_the_timeout_grows_with_their_variance() {
        let mut constant = RoundTrip::default();
        assert_eq!(constant.smoothed(), ASSUMED);
        (0..20).for_each(|at| constant.on_sample(Duration::from_millis(200), Time::from_millis(at)));
        assert_eq!((constant.smoothed(), constant.deviation()), (Duration::from_millis(200), Duration::ZERO));
        let mut variable = RoundTrip::default();
        for at in 0..20 {
            variable.on_sample(Duration::from_millis(if at % 2 == 0 { 100 } else { 300 }), Time::from_millis(at));
        }
        assert!(variable.timeout() > constant.timeout() + Duration::from_millis(200));
    }

    #[test]
    fn one_long_pause_hardly_changes_the_timeout() {
        let mut round_trip = RoundTrip::default();
        round_trip.on_sample(Duration::ZERO, Time::ZERO);
        assert_eq!(round_trip.timeout(), MIN_TIMEOUT);
        (0..100).for_each(|_| round_trip.on_sample(Duration::from_mins(1), Time::from_millis(60_000)));
        assert_eq!(round_trip.timeout(), MIN_TIMEOUT);
    }

    /// Returns the estimate after samples in milliseconds, which are taken at different times.
    fn after(samples: &[u64]) -> RoundTrip {
        let mut round_trip = RoundTrip::default();
        for (at, sample) in (0..).zip(samples) {
            round_trip.on_sample(Duration::from_millis(*sample), Time::from_millis(at));
        }
        round_trip
    }

    #[test]
    fn the_timeout_follows_the_estimate_exactly_between_its_limits() {
        let timeouts = [139, 140, 141, 1989, 1990, 1991].map(|sample| after(&[sample]).timeout().as_millis());
        assert_eq!(timeouts, [150, 150, 151, 1999, 2000, 2000]);
    }

    #[test]
    fn a_sample_counts_up_to_three_times_the_estimate_plus_the_slack() {
        assert!(after(&[100, 309]).smoothed() < after(&[100, 310]).smoothed());
        assert_eq!(after(&[100, 311]), after(&[100, 310]));
    }

    #[test]
    fn only_one_of_the_first_four_samples_replaces_a_higher_estimate() {
        assert_eq!(after(&[100, 100, 100, 20]).smoothed(), Duration::from_millis(20));
        assert_eq!(after(&[100, 100, 100, 100, 20]).smoothed(), Duration::from_millis(90));
    }
}
