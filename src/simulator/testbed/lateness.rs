//! Measures how late the workbench delivers messages, which reveals an overloaded machine.

use gossip_gloomers_runtime::time::Duration;
use hdrhistogram::Histogram;

/// The significant digits of the histogram. With two, the 99th percentile is at most 1% too high.
const DIGITS: u8 = 2;
/// The largest lateness that the histogram can represent: one hour, in microseconds.
const MAX_US: u64 = 3_600_000_000;

/// The time by which the workbench was late with its deliveries, in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct LatenessMs {
    pub mean: f64,
    pub p99: f64,
    pub max: f64,
}

/// The distribution of the time between when a message was due and when it was delivered.
#[derive(Debug, Clone, PartialEq)]
pub struct Lateness {
    max: Duration,
    total: Duration,
    /// The lateness of each delivery, in microseconds.
    histogram: Histogram<u32>,
}

impl Default for Lateness {
    fn default() -> Self {
        let histogram = Histogram::new_with_max(MAX_US, DIGITS).expect("the bounds are valid");
        Self { max: Duration::ZERO, total: Duration::ZERO, histogram }
    }
}

impl Lateness {
    /// Records a delivery.
    pub fn add(&mut self, late: Duration) {
        self.total += late;
        self.max = self.max.max(late);
        self.histogram.saturating_record(u64::try_from(late.as_micros()).unwrap_or(u64::MAX));
    }

    /// Returns the mean, the 99th percentile and the maximum in milliseconds, or zeros if nothing was delivered.
    pub fn in_ms(&self) -> LatenessMs {
        let mean = u32::try_from(self.histogram.len()).ok().and_then(|count| self.total.checked_div(count));
        let p99 = Duration::from_micros(self.histogram.value_at_quantile(0.99)).min(self.max);
        LatenessMs { mean: rounded_ms(mean.unwrap_or_default()), p99: rounded_ms(p99), max: rounded_ms(self.max) }
    }
}

/// Converts a duration to milliseconds with three decimals.
fn rounded_ms(duration: Duration) -> f64 {
    let micros = (duration.as_secs_f64() * 1e6).round();
    micros / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_late_message_in_a_hundred_is_the_maximum_and_not_the_99th_percentile() {
        let mut lateness = Lateness::default();
        assert_eq!(lateness.in_ms(), LatenessMs { mean: 0.0, p99: 0.0, max: 0.0 });
        for _ in 0..99 {
            lateness.add(Duration::from_micros(10));
        }
        lateness.add(Duration::from_millis(20));
        assert_eq!(lateness.in_ms(), LatenessMs { mean: 0.21, p99: 0.01, max: 20.0 });
    }
}
