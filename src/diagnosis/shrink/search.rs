//! The state of a search: the smallest run so far that has the finding, and the ways of trying to replace it.

use gossip_gloomers_simulator::runner::TestConfig;

use super::ddmin::ddmin;
use super::edits::{Class, retain};
use super::order::Complexity;
use super::profile::{PassCounts, ShrinkProfile};
use super::reproduction::Reproduction;
use crate::limits::CostedTest;
use crate::trials::{SearchAborted, Trials};

/// A variant is abandoned once it has cost this many times the work of the best run, plus [`EXTRA_WORK`]. Removing
/// latency or jitter can turn a retry into an endless loop, which must not use up the whole budget.
const WORK_FACTOR: u64 = 3;
const EXTRA_WORK: u64 = 1_000_000;

/// The factor if the best run ended early, since a variant may run to its end.
const SETTLED_WORK_FACTOR: u64 = 10;

/// The same limits for a flood. A flood ends its test after about the same work every time, so a variant that goes on
/// for much longer has only slower traffic.
const FLOOD_WORK_FACTOR: u64 = 2;
const FLOOD_EXTRA_WORK: u64 = 100_000;

/// The result of a part of the search: a value, unless a limit has ended the search.
pub(super) type Searched<T = ()> = Result<T, SearchAborted>;

/// The properties of a search that do not change.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts about a search")]
pub(super) struct SearchRules {
    pub(super) min_nodes: usize,
    pub(super) narrows_partitions: bool,
    /// See [`ShrinkGoal::is_statistical`](super::ShrinkGoal::is_statistical).
    pub(super) is_statistical: bool,
    /// Whether a variant counts only if the built-in node does not fail it too. This applies if the nodes declined all
    /// operations of a type, as a correct node does with a cas whose write was removed.
    pub(super) has_reference: bool,
    /// Whether the finding is a flood, which only becomes more expensive without jitter and latency.
    pub(super) is_flood: bool,
    /// See [`TestConfig::expects_flood`].
    pub(super) expects_flood: bool,
    /// Whether a crash, or the violation of a fact or an assertion, may follow the history, as in the original test.
    pub(super) allows_late_violation: bool,
}

pub(super) struct Search<'a> {
    pub(super) trials: Trials<'a, Reproduction>,
    pub(super) rules: SearchRules,
    pub(super) best: Reproduction,
    /// The number of variants that have replaced the best run.
    pub(super) gains: usize,
    /// The number of consecutive seeds that each variant is tried with.
    pub(super) seeds: u64,
    /// The maximum number of parts into which a list of steps is split.
    pub(super) max_parts: usize,
    /// The number of operations that the plan had at the last attempt to pin its order.
    pub(super) operations_at_pinning: Option<usize>,
    /// The [quiet forms](super::noise::quiet_tests) of the failed test.
    pub(super) quiet: Vec<TestConfig>,
    /// See [`Shrunk::alternatives`](super::Shrunk::alternatives).
    pub(super) alternatives: Vec<CostedTest>,
    pub(super) profile: ShrinkProfile,
}

impl<'a> Search<'a> {
    pub(super) fn new(trials: Trials<'a, Reproduction>, rules: SearchRules, best: Reproduction) -> Self {
        Self {
            trials,
            rules,
            best,
            gains: 0,
            seeds: 1,
            max_parts: usize::MAX,
            operations_at_pinning: None,
            quiet: Vec::new(),
            alternatives: Vec::new(),
            profile: ShrinkProfile::default(),
        }
    }

    /// Returns the number of operations in the best plan.
    pub(super) const fn operations(&self) -> usize {
        self.best.operations.len()
    }

    /// Runs a pass, and adds its runs, gains and work to the profile.
    pub(super) fn counted<T>(&mut self, name: &'static str, pass: impl FnOnce(&mut Self) -> T) -> T {
        let totals = |it: &Self| PassCounts { runs: it.trials.runs, gains: it.gains, work: it.trials.spent().work };
        let before = totals(self);
        let result = pass(self);
        self.profile.add(name, before, totals(self));
        result
    }

    /// Runs the variants that are simpler than the best test until one has the finding, and makes that one the best.
    /// Returns whether there was one.
    pub(super) fn attempt(&mut self, variants: impl IntoIterator<Item = TestConfig>) -> Searched<bool> {
        let unedited = self.best.plan.clone();
        self.attempt_even_unedited(variants.into_iter().filter(|variant| *variant != unedited))
    }

    /// Like [`Self::attempt`], but does not skip the recorded plan of the best run, which may be simpler than its test.
    pub(super) fn attempt_even_unedited(&mut self, variants: impl IntoIterator<Item = TestConfig>) -> Searched<bool> {
        let best = self.best.complexity;
        self.restart_from(variants.into_iter().filter(|variant| Complexity::of(variant) < best))
    }

    /// Like [`Self::attempt`], for variants that are meant to be independent of the seed.
    pub(super) fn attempt_with_one_seed(&mut self, variants: Vec<TestConfig>) -> Searched<bool> {
        let seeds = std::mem::replace(&mut self.seeds, 1);
        let result = self.attempt(variants);
        self.seeds = seeds;
        result
    }

    /// Makes the first test that has the finding the best one, whether or not it is simpler. This chooses the starting
    /// point of a search; passes use [`Self::attempt`].
    pub(super) fn restart_from(&mut self, tests: impl IntoIterator<Item = TestConfig>) -> Searched<bool> {
        let Some(found) = self.reproduce(tests)? else { return Ok(false) };
        self.best = found;
        self.gains += 1;
        Ok(true)
    }

    /// Runs each valid test with `self.seeds` consecutive seeds, and returns the first run that reproduces the failure.
    /// Updates the work limit per run, but leaves `self.best` unchanged.
    pub(super) fn reproduce(&mut self, tests: impl IntoIterator<Item = TestConfig>) -> Searched<Option<Reproduction>> {
        let is_valid = |test: &TestConfig| test.problems().is_empty() && test.workload_problems().is_empty();
        let seeds = self.seeds;
        let with_seeds = |test: TestConfig| {
            (0..seeds).map(move |offset| TestConfig { seed: test.seed.wrapping_add(offset), ..test.clone() })
        };

        self.trials.max_run_work = self.max_variant_work();
        self.trials.first_failing(tests.into_iter().filter(is_valid).flat_map(with_seeds))
    }

    /// Returns the work at which a variant of the best run is abandoned.
    const fn max_variant_work(&self) -> u64 {
        let (factor, extra) = if self.rules.is_flood {
            (FLOOD_WORK_FACTOR, FLOOD_EXTRA_WORK)
        } else if self.best.is_settled {
            (SETTLED_WORK_FACTOR, EXTRA_WORK)
        } else {
            (WORK_FACTOR, EXTRA_WORK)
        };
        self.best.work.saturating_mul(factor).saturating_add(extra)
    }

    /// Repeats [`Self::attempt`] with the variants of the best plan, until none has the finding.
    pub(super) fn repeat(&mut self, variants: impl Fn(&Reproduction) -> Vec<TestConfig>) -> Searched<bool> {
        let before = self.gains;
        while self.attempt(variants(&self.best))? {}
        Ok(self.gains > before)
    }

    /// Removes as many steps of a class as possible.
    pub(super) fn minimize(&mut self, class: Class) -> Searched<bool> {
        self.minimize_by(|best| class.count(&best.plan), |best, keep| retain(&best.plan, class, keep))
    }

    /// Removes as many items from the best plan as the failure allows, by delta debugging. Returns whether any were
    /// removed.
    ///
    /// `count` returns the number of items in a run's plan. `retain` builds a variant with only the items whose indices
    /// satisfy the given predicate.
    pub(super) fn minimize_by(
        &mut self,
        count: impl Fn(&Reproduction) -> usize,
        retain: impl Fn(&Reproduction, &dyn Fn(usize) -> bool) -> TestConfig,
    ) -> Searched<bool> {
        let before = self.gains;
        ddmin(count(&self.best), self.max_parts, |removals| {
            let best = self.best.clone();
            let variants = removals.into_iter().map(|removed| retain(&best, &|index| !removed.contains(&index)));
            let has_removed = self.attempt(variants)?;
            let new_length = if has_removed { Some(count(&self.best)) } else { None };
            Ok(new_length)
        })?;
        Ok(self.gains > before)
    }
}
