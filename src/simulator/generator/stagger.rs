//! Random gaps between operations (protocol §9).

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;

/// Schedules a stream of operations with random gaps, uniformly distributed between zero and twice the mean. Each gap
/// starts when the previous operation was actually invoked, so a delayed stream does not catch up.
#[derive(Debug, Clone)]
pub struct Stagger {
    mean: Duration,
    due: Time,
}

impl Stagger {
    /// Creates a stream whose first operation is due immediately.
    pub fn new(mean: Duration) -> Self {
        Self { mean, due: Time::ZERO }
    }

    /// Creates a stream of `rate` operations per second, unless the rate is 0.
    pub fn at_rate(rate: f64) -> Option<Self> {
        // A lower rate could overflow a `Duration`. Even at this rate, only the first operation is ever invoked.
        const MIN_RATE: f64 = 1e-9;
        if rate > 0.0 { Some(Self::new(Duration::from_secs_f64(1.0 / rate.max(MIN_RATE)))) } else { None }
    }

    /// Makes the next operation due at `due`.
    pub fn postpone(&mut self, due: Time) {
        self.due = due;
    }

    /// Returns the time at which the next operation is due.
    pub fn due(&self) -> Time {
        self.due
    }

    /// Records that an operation was invoked at `now`, and schedules the next one.
    pub fn dispatched(&mut self, now: Time, rng: &mut ChaCha8Rng) {
        self.due = now + self.mean.mul_f64(rng.random_range(0.0..2.0));
    }
}
