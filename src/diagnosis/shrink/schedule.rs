//! The course of a search: its preconditions, the rounds over the list of passes, and the finish.

use gossip_gloomers_simulator::runner::TestConfig;

use super::chance::with_one_processor;
use super::edits::{Class, SMALL_PLAN_OPERATIONS, TINY_PLAN_OPERATIONS, changed, prefix, retain, without_faults};
use super::idle::{with_optional_steps, without_idle_steps};
use super::latency::LatencyThreshold;
use super::passes::{FINISH, NEEDED_FAULTS, ROUND, ShrinkPass};
use super::search::{Search, Searched};
use crate::limits::EarlyStop;
use crate::trials::SearchAborted;

/// The number of parts into which the first round splits a list. A finer split costs many runs, so it waits until the
/// other passes have had their turn.
const COARSE_PARTS: usize = 4;

/// The number of parts that splits any list into single steps.
const FINEST_PARTS: usize = usize::MAX;

/// The number of seeds that each variant gets if the plan depends on chance and exceeds [`TINY_PLAN_OPERATIONS`].
const SEEDS: u64 = 4;

/// The number of operations that are tried first if the nodes declined all those of one type. It usually includes the
/// ten of that type that fail a plan.
const DECLINED_SAMPLE: usize = 48;

/// The answer to whether a search must adapt to chance.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChanceCheck {
    /// No round has given a reason to check yet.
    Pending,
    /// The failure recurs with other seeds, so the search stays as it is.
    Independent,
    /// Variants now get several seeds, or the plan's noise was reduced.
    Adapted,
}

impl Search<'_> {
    /// Reruns a test that was not reproducible, this time on a single processor. Returns whether the failure recurs, in
    /// which case the new run replaces `self.best`.
    pub(super) fn restart_on_one_processor(&mut self, original: &TestConfig) -> Searched<bool> {
        let mut variants = Vec::new();
        // Try the seeded test first: it is the same every time, whereas the recording of such a run varies.
        if original.scenario.plan().is_none() {
            variants.push(changed(original, |test| test.processors = 1));
        }
        variants.push(with_one_processor(&self.best.plan));
        self.counted("one processor", |search| search.restart_from(variants))
    }

    /// Runs the passes until none of them gains anything. Returns the latency threshold, if the result has one.
    pub(super) fn shrink(&mut self) -> Searched<Option<LatencyThreshold>> {
        if self.rules.is_statistical {
            self.shrink_statistical_failure()?;
        } else {
            self.run_rounds()?;
        }
        self.run_passes(FINISH)?;

        // Needless faults are removed last, because the report claims that the plan needs all remaining ones.
        self.remove_needless_faults()?;

        // The search for a threshold lowers the latency, which only makes a flood more expensive to run.
        if self.rules.is_flood {
            return Ok(None);
        }
        self.counted("latency threshold", Self::latency_threshold)
    }

    /// Removes faults and choices until the plan needs all that remain. One removal may make another possible.
    fn remove_needless_faults(&mut self) -> Searched {
        loop {
            let has_shrunk = self.run_passes(NEEDED_FAULTS)?;
            if !has_shrunk {
                return Ok(());
            }
        }
    }

    /// Shrinks a test in which too few operations succeeded. Even a correct node fails such a test if only its worst
    /// moments remain, so operations are removed only if the failure also occurs without faults.
    fn shrink_statistical_failure(&mut self) -> Searched {
        let may_remove_operations = self.counted("late operations", Self::keep_late_operations)?;
        if may_remove_operations {
            self.run_rounds()?;
        } else {
            self.run_passes(NEEDED_FAULTS)?;
        }
        Ok(())
    }

    /// Removes the steps that had no effect, even if the search has reached its limits. If the failure needs such a
    /// step, or if the search was canceled, the step becomes optional.
    pub(super) fn settle_idle_steps(&mut self) {
        let variants = without_idle_steps(&self.best.config, &self.best.idle_steps);
        for variant in &variants {
            if let Some(reproduction) = self.trials.run_beyond_limits(variant) {
                self.best = reproduction;
                break;
            }
        }
        self.best.config = with_optional_steps(&self.best.config, &self.best.idle_steps);
    }

    /// Runs each pass that applies. Returns whether any gained something.
    pub(super) fn run_passes(&mut self, passes: &[ShrinkPass]) -> Searched<bool> {
        let before = self.gains;
        for pass in passes {
            if (pass.applies)(self) {
                self.counted(pass.name, pass.run)?;
            }
        }
        Ok(self.gains > before)
    }

    /// Repeats the round of passes until it gains nothing even with the finest split. Adapts to chance at most once.
    fn run_rounds(&mut self) -> Searched {
        self.max_parts = COARSE_PARTS;
        let mut chance = ChanceCheck::Pending;
        loop {
            // An abort is not passed on yet, because adapting to chance may extend the budget.
            let round = self.run_passes(ROUND);
            if chance == ChanceCheck::Pending {
                chance = self.adapt_to_chance(&round)?;
                if chance == ChanceCheck::Adapted {
                    // The adapted search may gain something even if this round did not, or ran out of work.
                    continue;
                }
            }

            let has_shrunk = round?;
            if !has_shrunk && self.max_parts == FINEST_PARTS {
                break;
            }
            self.prepare_next_round(has_shrunk);
        }

        // Any extra seeds from adapting to chance apply only to the rounds.
        self.seeds = 1;
        Ok(())
    }

    /// Adapts the search if the last `round` ran out of work on a noisy plan, or left a large plan that depends on its
    /// seed. Only the first case resumes an aborted search, because `reduce_noise` extends the budget.
    /// Returns `Pending` if the round gave no reason to check, so that the next round must ask again.
    fn adapt_to_chance(&mut self, round: &Searched<bool>) -> Searched<ChanceCheck> {
        let is_out_of_work = self.trials.early_stop == Some(EarlyStop::Work);
        if is_out_of_work && self.may_be_noisy() {
            self.reduce_noise()?;
            return Ok(ChanceCheck::Adapted);
        }

        let Ok(has_shrunk) = *round else { return Err(SearchAborted) };
        if self.resists_shrinking(has_shrunk) { self.adapt_if_seed_matters() } else { Ok(ChanceCheck::Pending) }
    }

    /// Returns whether the plan is larger than expected: small after any round, and tiny once a round gains nothing.
    const fn resists_shrinking(&self, has_shrunk: bool) -> bool {
        self.operations() > if has_shrunk { SMALL_PLAN_OPERATIONS } else { TINY_PLAN_OPERATIONS }
    }

    /// Updates `seeds` and `max_parts` for the next round. `has_shrunk` says whether the last round shrank the plan.
    const fn prepare_next_round(&mut self, has_shrunk: bool) {
        if self.operations() <= TINY_PLAN_OPERATIONS {
            self.seeds = 1;
        }
        // Removing single steps costs many runs, so wait until the plan is small or removing large chunks fails.
        if !has_shrunk || self.operations() <= SMALL_PLAN_OPERATIONS {
            self.max_parts = FINEST_PARTS;
        }
    }

    /// Runs the plan with other seeds. If that loses the finding, variants get several seeds, or the noise is reduced.
    fn adapt_if_seed_matters(&mut self) -> Searched<ChanceCheck> {
        let depends_on_seed = self.counted("other seeds", Self::depends_on_seed)?;
        if !depends_on_seed {
            return Ok(ChanceCheck::Independent);
        }
        if self.may_be_noisy() {
            self.reduce_noise()?;
        } else {
            self.seeds = SEEDS;
        }
        Ok(ChanceCheck::Adapted)
    }

    /// Returns whether the plan loses its finding with another seed, as a race or a random election makes it do.
    fn depends_on_seed(&mut self) -> Searched<bool> {
        for offset in [SEEDS, 2 * SEEDS] {
            let other = changed(&self.best.plan, |test| test.seed = test.seed.wrapping_add(offset));
            if self.reproduce([other])?.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Tries to reproduce the failure without faults and with only the second half of the operations, by which time
    /// even a slow cluster must serve its clients. A failing variant replaces `self.best`.
    ///
    /// Returns whether that succeeded. If not, the caller must not remove operations, because a correct node might
    /// refuse the remaining ones too.
    fn keep_late_operations(&mut self) -> Searched<bool> {
        let half = self.operations() / 2;
        let fault_free = without_faults(&self.best.plan);
        let late = retain(&fault_free, Class::Operation, |index| index >= half);
        if self.rules.has_reference {
            // The comparison with the built-in node rules out correct refusals, so early operations may stay too.
            let late_sample = prefix(&late, DECLINED_SAMPLE);
            self.restart_from([late_sample, late, fault_free])
        } else if self.best.has_unexpected_errors {
            // No correct node returns such errors in normal operation.
            self.restart_from([late])
        } else {
            Ok(false)
        }
    }
}
