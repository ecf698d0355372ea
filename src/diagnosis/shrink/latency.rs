//! Finds the latency above which a minimal test fails, which reveals a timeout that is shorter than a round trip.

use gossip_gloomers_simulator::network::Shape;

use super::edits::{Class, changed};
use super::search::{Search, Searched};

/// The bisection stops when the passing and failing latencies differ by about 1/16 of the failing latency.
const PRECISION: u64 = 16;

/// The lowest threshold to report, in milliseconds. No timeout is shorter than the round trip at this latency.
const MIN_THRESHOLD_MS: u64 = 4;

impl Search<'_> {
    /// Lowers the latency of the best test as far as possible. Returns a latency with which it passes and a slightly
    /// higher one with which it fails, in milliseconds.
    ///
    /// Between several operations, a latency may only decide whether they overlap. The threshold is therefore sought
    /// only if the plan has no choices, and if it has a single operation or one whose outcome is unknown.
    pub(super) fn latency_threshold(&mut self) -> Searched<Option<[u64; 2]>> {
        let plan = self.best.config.clone();
        let is_telling = Class::Operation.count(&plan) == 1 || self.best.has_indeterminate;
        if !is_telling || plan.has_faults() || plan.latency.shape != Shape::Constant {
            return Ok(None);
        }
        let instant = changed(&plan, |test| test.latency.mean_ms = 0);
        if self.attempt([instant.clone()])? || !self.trials.has_passed(&instant) {
            return Ok(None);
        }
        let (mut passes, mut fails) = (0, plan.latency.mean_ms);
        while fails - passes > 1 + fails / PRECISION {
            let variant = changed(&plan, |test| test.latency.mean_ms = passes.midpoint(fails));
            if self.attempt([variant.clone()])? {
                fails = variant.latency.mean_ms;
            } else if self.trials.has_passed(&variant) {
                passes = variant.latency.mean_ms;
            } else {
                return Ok(None);
            }
        }
        Ok((passes >= MIN_THRESHOLD_MS).then_some([passes, fails]))
    }
}
