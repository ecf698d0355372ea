//! Determines how a failure that needs no fault depends on latency.
//!
//! The test is rerun with a constant latency. If it no longer fails, scenario steps give each message its original
//! random latency, and the search removes as many of those steps as it can.

use gossip_gloomers_simulator::network::{Latency, Shape};
use gossip_gloomers_simulator::runner::TestConfig;

use super::faults::{Incident, single_messages};
use super::{CauseSearch, InjectedFault};
use crate::shrink::MIN_OPERATIONS;

/// How a failure depends on latency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NeededLatency {
    /// The latency must exceed a threshold: the test passes with the first value and fails with the second, both in
    /// milliseconds.
    Between([u64; 2]),
    /// The latency must vary: the failure does not reproduce with a constant latency.
    Varying,
}

/// The maximum number of late or early messages to report. A longer list only shows that the latency must vary.
const MAX_LATE: usize = 6;

/// The bisection stops when the passing and failing latencies differ by about 1/16 of the failing latency.
const PRECISION: u64 = 16;

/// The lowest latency threshold to report, in milliseconds. No timeout is shorter than the round trip at this latency,
/// so a lower threshold indicates a race.
const MIN_THRESHOLD_MS: u64 = 4;

/// The number of seeds for which the full-size test must pass before a latency is reported as safe.
const SEEDS: u64 = 3;

impl CauseSearch<'_> {
    /// Returns how the failure depends on latency, and the messages that must be late or early if there are only a few.
    /// `delays` are the failed test's delays. Updates `base` to the test that demonstrates the result.
    pub(super) fn needed_latency(
        &mut self,
        whole: &TestConfig,
        delays: &[Incident],
    ) -> (Option<NeededLatency>, Vec<InjectedFault>) {
        let drawn = self.base.latency;
        if drawn.shape != Shape::Constant {
            (self.base.latency.shape, self.trials.others_are_valid) = (Shape::Constant, true);
            match self.first_failing(&[Vec::new()]) {
                Ok(Some(_)) => {}
                Ok(None) => {
                    let late = self.late_messages(delays);
                    if late.is_empty() {
                        self.base.latency = drawn;
                    }
                    return (Some(NeededLatency::Varying), late);
                }
                Err(_) => {
                    self.base.latency = drawn;
                    return (None, Vec::new());
                }
            }
        }
        // A timeout that is too short shows up within the first few operations, so skip the bisection for a longer
        // test.
        let between = if self.trace(&[]).summaries.is_empty() { None } else { self.latency_threshold() };
        let between = between.filter(|[passes, _]| *passes >= MIN_THRESHOLD_MS);
        let between = between.filter(|[passes, _]| {
            (self.base.rate <= MIN_OPERATIONS && self.trace(&[]).has_indeterminate)
                || self.passes_at_latency(whole, passes / 2)
        });
        (between.map(NeededLatency::Between), Vec::new())
    }

    /// Returns a minimal subset of `delays` that reproduces the failure, or nothing if no small subset was found.
    fn late_messages(&mut self, delays: &[Incident]) -> Vec<InjectedFault> {
        let all = single_messages(&[], delays, &self.base.nodes);
        if all.is_empty() || self.first_failing(std::slice::from_ref(&all)) != Ok(Some(0)) {
            return Vec::new();
        }
        let found = self.fewest_messages(all);
        if found.is_complete && found.elements.len() <= MAX_LATE { found.elements } else { Vec::new() }
    }

    /// Bisects for a constant latency at which the test passes and a slightly higher one at which it fails. Such a
    /// threshold reveals a timeout that is shorter than the round trip. Returns `None` if the test also fails with zero
    /// latency, or fails in a different way.
    fn latency_threshold(&mut self) -> Option<[u64; 2]> {
        let (mut passes, mut fails) = (0, self.base.latency.mean_ms);
        let mut next = (fails > 0).then_some(0)?;
        let is_valid = loop {
            self.trials.others_are_valid = true;
            self.base.latency = Latency { shape: Shape::Constant, mean_ms: next };
            match self.first_failing(&[Vec::new()]) {
                Ok(Some(_)) => fails = next,
                Ok(None) if self.trials.others_are_valid => passes = next,
                Ok(None) => break false,
                Err(_) => break next > 0,
            }
            if fails - passes <= 1 + fails / PRECISION {
                break fails > 0;
            }
            next = passes.midpoint(fails);
        };
        self.base.latency.mean_ms = fails;
        is_valid.then_some([passes, fails])
    }

    /// Returns whether the full-size test passes at this latency for several seeds. The caller uses half the latency
    /// that the minimal test tolerates. A failure even at that latency means that the bug is a race, which low latency
    /// only makes less likely.
    fn passes_at_latency(&mut self, whole: &TestConfig, mean_ms: u64) -> bool {
        let latency = Latency { shape: Shape::Constant, mean_ms };
        let with = |more| TestConfig { latency, seed: whole.seed.wrapping_add(more), ..whole.clone() };
        self.trials.others_are_valid = true;
        self.trials.first_failing(&(0..SEEDS).map(with).collect::<Vec<_>>()) == Ok(None) && self.trials.others_are_valid
    }
}
