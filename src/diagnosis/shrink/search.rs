//! The state of a search: the smallest run so far that has the finding, and the ways of trying to replace it.

use gossip_gloomers_simulator::runner::TestConfig;

use super::ddmin::ddmin;
use super::edits::{Class, retain};
use super::reproduction::Reproduction;
use crate::trials::{SearchAborted, Trials};

/// A variant is abandoned once it has cost this many times the work of the best run, plus [`EXTRA_WORK`]. Removing
/// latency or jitter can turn a retry into an endless loop, which must not use up the whole budget.
const WORK_FACTOR: u64 = 3;
const EXTRA_WORK: u64 = 1_000_000;

/// The result of a part of the search: a value, unless a limit has ended the search.
pub(super) type Searched<T = ()> = Result<T, SearchAborted>;

pub(super) struct Search<'a> {
    pub(super) trials: Trials<'a, Reproduction>,
    pub(super) best: Reproduction,
    /// The number of variants that have replaced the best run.
    pub(super) improvements: usize,
    /// The number of consecutive seeds that each variant is tried with.
    pub(super) seeds: u64,
    /// The maximum number of parts into which a list of steps is split.
    pub(super) max_parts: usize,
}

impl<'a> Search<'a> {
    pub(super) fn new(trials: Trials<'a, Reproduction>, original: Reproduction) -> Self {
        Self { trials, best: original, improvements: 0, seeds: 1, max_parts: usize::MAX }
    }

    /// Returns a copy of the plan of the best run, from which variants are derived.
    pub(super) fn plan(&self) -> TestConfig {
        self.best.plan.clone()
    }

    /// Runs the valid variants until one has the finding, and makes that one the best. Returns whether there was one.
    pub(super) fn attempt(&mut self, variants: impl IntoIterator<Item = TestConfig>) -> Searched<bool> {
        let current = self.plan();
        self.attempt_even_unchanged(variants.into_iter().filter(|variant| *variant != current))
    }

    /// Like [`Self::attempt`], but also runs the plan of the best run, if it is among the variants.
    pub(super) fn attempt_even_unchanged(&mut self, variants: impl IntoIterator<Item = TestConfig>) -> Searched<bool> {
        let is_valid = |variant: &TestConfig| variant.problems().is_empty() && variant.workload_problems().is_empty();
        let seeds = self.seeds;
        let with_seeds = |variant: TestConfig| {
            (0..seeds).map(move |more| TestConfig { seed: variant.seed.wrapping_add(more), ..variant.clone() })
        };
        self.trials.max_run_work = self.best.work.saturating_mul(WORK_FACTOR).saturating_add(EXTRA_WORK);
        let found = self.trials.first_failing(variants.into_iter().filter(is_valid).flat_map(with_seeds))?;
        let Some(found) = found else { return Ok(false) };
        (self.best, self.improvements) = (found, self.improvements + 1);
        Ok(true)
    }

    /// Repeats [`Self::attempt`] with the variants of the best plan, until none has the finding.
    pub(super) fn repeat(&mut self, variants: impl Fn(&Reproduction) -> Vec<TestConfig>) -> Searched {
        while self.attempt(variants(&self.best))? {}
        Ok(())
    }

    /// Removes as many steps of a class as possible.
    pub(super) fn minimize(&mut self, class: Class) -> Searched {
        self.minimize_by(|best| class.count(&best.plan), |best, keep| retain(&best.plan, class, keep))
    }

    /// Removes as many items as possible. `count` counts the items of a run's plan, and `retain` keeps those with an
    /// index for which its second argument is true.
    pub(super) fn minimize_by(
        &mut self,
        count: impl Fn(&Reproduction) -> usize,
        retain: impl Fn(&Reproduction, &dyn Fn(usize) -> bool) -> TestConfig,
    ) -> Searched {
        ddmin(count(&self.best), self.max_parts, |ranges| {
            let best = self.best.clone();
            let variants = ranges.into_iter().map(|range| retain(&best, &|index| !range.contains(&index)));
            Ok(self.attempt(variants)?.then(|| count(&self.best)))
        })
    }
}
