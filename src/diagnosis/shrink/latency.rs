//! Finds the latency above which a minimal test fails, which reveals a timeout that is shorter than a round trip.

use gossip_gloomers_simulator::network::Shape;
use gossip_gloomers_simulator::runner::TestConfig;

use super::edits::{Class, changed};
use super::search::{Search, Searched};
use crate::trials::Trial;

/// The bisection stops when the passing and failing latencies differ by about 1/16 of the failing latency.
const PRECISION: u64 = 16;

/// The lowest threshold to report, in milliseconds. No timeout is shorter than the round trip at this latency.
const MIN_THRESHOLD_MS: u64 = 4;

/// A latency with which a test passes, and a slightly higher one with which it fails.
#[derive(Debug, Clone, Copy)]
pub struct LatencyThreshold {
    pub passing_ms: u64,
    pub failing_ms: u64,
}

impl Search<'_> {
    /// Lowers the latency of the best test as far as the failure allows. Returns the threshold below which the test
    /// passes, or `None` if there is no meaningful one.
    ///
    /// A threshold is of interest only if it may reveal a timeout; with several operations, it may merely decide
    /// whether they overlap. The plan must therefore have a single operation or one with an unknown outcome. It must
    /// also have a constant latency and no faults.
    pub(super) fn latency_threshold(&mut self) -> Searched<Option<LatencyThreshold>> {
        let plan = self.best.config.clone();
        let may_be_timeout = Class::Operation.count(&plan) == 1 || self.best.has_indeterminate;
        if !may_be_timeout || plan.has_faults() || plan.latency.shape != Shape::Constant {
            return Ok(None);
        }

        // There is no threshold unless the test passes without latency.
        let without_latency = self.try_latency(&plan, 0)?;
        if without_latency != Trial::Valid {
            return Ok(None);
        }

        let threshold = self.bisect_latency(&plan)?;
        Ok(threshold.filter(|it| it.passing_ms >= MIN_THRESHOLD_MS))
    }

    /// Narrows down the threshold of a failing plan that passes without latency. Each failing variant becomes the best.
    fn bisect_latency(&mut self, plan: &TestConfig) -> Searched<Option<LatencyThreshold>> {
        let mut passing_ms = 0;
        let mut failing_ms = plan.latency.mean_ms;
        while failing_ms - passing_ms > 1 + failing_ms / PRECISION {
            let middle_ms = passing_ms.midpoint(failing_ms);
            let trial = self.try_latency(plan, middle_ms)?;
            match trial {
                Trial::Fails(()) => failing_ms = middle_ms,
                Trial::Valid => passing_ms = middle_ms,
                // The variant failed in another way, so it belongs to neither side.
                Trial::Other => return Ok(None),
            }
        }
        Ok(Some(LatencyThreshold { passing_ms, failing_ms }))
    }

    /// Tries the plan with another latency. If that variant has the finding, it becomes the best.
    fn try_latency(&mut self, plan: &TestConfig, mean_ms: u64) -> Searched<Trial<()>> {
        let variant = changed(plan, |test| test.latency.mean_ms = mean_ms);
        let still_fails = self.attempt([variant.clone()])?;
        if still_fails {
            Ok(Trial::Fails(()))
        } else if self.trials.has_passed(&variant) {
            Ok(Trial::Valid)
        } else {
            Ok(Trial::Other)
        }
    }
}
