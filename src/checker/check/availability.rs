//! Checks that the required fraction of the operations succeeds (protocol §12.3).

use super::{AnomalyKind, CheckReport, Verdict, Violation, fraction_f32};
use crate::edn::Value;
use crate::history::{History, OpKind};

/// The fraction of operations that must succeed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Availability {
    /// Every operation must succeed.
    Total,
    /// At least this fraction must succeed. As in Maelstrom, the measured fraction is an `f32` and the threshold an
    /// `f64`, so a success rate of exactly 9/10 does not satisfy 0.9 (protocol §4.6).
    AtLeast(f64),
}

impl Availability {
    fn accepts(self, fraction: f32) -> bool {
        match self {
            Self::Total => fraction >= 1.0,
            Self::AtLeast(wanted) => wanted <= f64::from(fraction),
        }
    }
}

/// The measured and the required availability.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct AvailabilityReport {
    /// The fraction of invoked operations that succeeded.
    pub ok_fraction: f32,
    /// The required fraction.
    pub required: Option<Availability>,
}

/// Checks availability. The history is invalid if fewer operations succeeded than required.
#[must_use]
pub fn check(history: &History, wanted: Option<Availability>) -> AvailabilityReport {
    let invocations = history.invocation_count();
    let oks = history.client_ops().filter(|(_, op)| op.kind == OpKind::Ok).count();
    let ok_fraction = if invocations == 0 { 1.0 } else { fraction_f32(oks, invocations) };
    AvailabilityReport { ok_fraction, required: wanted }
}

impl CheckReport for AvailabilityReport {
    fn verdict(&self) -> Verdict {
        Verdict::from(self.required.is_none_or(|wanted| wanted.accepts(self.ok_fraction)))
    }

    fn to_edn(&self) -> Value {
        Value::record([("valid?", self.verdict().to_value()), ("ok-fraction", Value::single(self.ok_fraction))])
    }

    fn violations(&self) -> Vec<Violation> {
        if self.verdict() == Verdict::True {
            return Vec::new();
        }

        // The percentage is derived from the fraction as the results print it.
        let percent = Value::single(self.ok_fraction).as_float().unwrap_or_default() * 100.0;
        let required = match self.required {
            Some(Availability::AtLeast(fraction)) => format!("a fraction of {fraction}"),
            Some(Availability::Total) | None => "all of them".to_owned(),
        };
        let sentence = format!("{percent:.1}% of the operations succeeded, but the test requires {required}");
        vec![Violation { anomaly: AnomalyKind::Other("unavailable"), count: 1, sentence }]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing;

    /// Builds a history of `operations` reads, of which the last `failures` are indeterminate.
    fn run(operations: usize, failures: usize) -> History {
        let outcome = |i| if i < operations - failures { "ok" } else { "info" };
        testing::run(&(0..operations).map(|i| format!("{i} {} read [1]", outcome(i))).collect::<Vec<_>>())
    }

    fn valid(history: &History, wanted: Availability) -> bool {
        check(history, Some(wanted)).verdict() == Verdict::True
    }

    #[test]
    fn the_fraction_is_a_32_bit_float() {
        assert_eq!(check(&run(41, 3), None).to_edn().to_string(), "{:valid? true, :ok-fraction 0.9268293}");
        assert_eq!(check(&History::default(), None).to_edn().to_string(), "{:valid? true, :ok-fraction 1.0}");
    }

    #[test]
    fn total_availability_allows_no_failure() {
        assert!(valid(&run(10, 0), Availability::Total));
        assert!(!valid(&run(1000, 1), Availability::Total));
    }

    #[test]
    fn nine_successes_in_ten_fall_short_of_0_9_as_in_maelstrom() {
        assert!(!valid(&run(10, 1), Availability::AtLeast(0.9)));
        assert!(valid(&run(10, 1), Availability::AtLeast(0.89)));
        assert!(valid(&run(10, 5), Availability::AtLeast(0.5)));
    }
}
