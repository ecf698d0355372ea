//! The course of a search: its preconditions, the rounds over the list of passes, and the finish.

use std::ops::ControlFlow;

use gossip_gloomers_simulator::runner::TestConfig;

use super::chance::with_one_processor;
use super::edits::{Class, SMALL, TINY, changed, prefix, retain, without_faults};
use super::idle::{with_optional_steps, without_idle_steps};
use super::latency::LatencyThreshold;
use super::passes::{FINISH, NEEDED_FAULTS, ROUND, ShrinkPass};
use super::search::{Search, Searched};
use crate::limits::EarlyStop;

/// The number of parts into which the first round splits a list. A finer split costs many runs, so it waits until the
/// other passes have had their turn.
const COARSE_PARTS: usize = 4;

/// The number of seeds that each variant gets if the plan depends on chance and is not [`TINY`].
const SEEDS: u64 = 4;

/// The number of operations that are tried first if the nodes declined all those of one type. It usually includes the
/// ten of that type that fail a plan.
const DECLINED_SAMPLE: usize = 48;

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
        while self.run_passes(NEEDED_FAULTS)? {}

        // The search for a threshold lowers the latency, which only makes a flood more expensive to run.
        if self.rules.is_flood { Ok(None) } else { self.counted("latency threshold", Self::latency_threshold) }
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
        if let Some(found) = variants.iter().find_map(|variant| self.trials.run_beyond_limits(variant)) {
            self.best = found;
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

    /// Repeats the round of passes until it gains nothing even with the finest split.
    fn run_rounds(&mut self) -> Searched {
        self.max_parts = COARSE_PARTS;
        let mut next = self.run_rounds_until_chance_is_examined()?;
        while next.is_continue() {
            let has_gained = self.run_passes(ROUND)?;
            next = self.prepare_next_round(has_gained);
        }
        self.seeds = 1;
        Ok(())
    }

    /// Runs rounds of shrinking passes. If a round leaves the plan larger than expected, checks whether the failure
    /// depends on the seed, adapts the search to that, and returns.
    ///
    /// Returns `Continue` if the caller must run further rounds, and `Break` if the plan cannot shrink any further.
    fn run_rounds_until_chance_is_examined(&mut self) -> Searched<ControlFlow<()>> {
        loop {
            let round = self.run_passes(ROUND);
            // If a long plan with faults has used up the work budget, `reduce_noise` extends the budget. The round's
            // error reports only that exhaustion, so it is ignored.
            let is_out_of_work = self.trials.early_stop == Some(EarlyStop::Work);
            if is_out_of_work && self.may_be_noisy() {
                self.reduce_noise()?;
                return Ok(ControlFlow::Continue(()));
            }

            let has_gained = round?;
            if self.resists_shrinking(has_gained) {
                if self.adapt_to_chance()? {
                    // The adapted search may gain something even if this round did not.
                    return Ok(ControlFlow::Continue(()));
                }
                return Ok(self.prepare_next_round(has_gained));
            }
            if self.prepare_next_round(has_gained).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
    }

    /// Returns whether the plan is larger than expected: small after any round, and tiny once a round gains nothing.
    const fn resists_shrinking(&self, has_gained: bool) -> bool {
        self.operations() > if has_gained { SMALL } else { TINY }
    }

    /// Updates `seeds` and `max_parts` for the next round. `has_gained` says whether the last round shrank the plan.
    /// Returns `Break` if it did not, although it already tried to remove single steps.
    const fn prepare_next_round(&mut self, has_gained: bool) -> ControlFlow<()> {
        let was_coarse = self.max_parts == COARSE_PARTS;
        if !has_gained && !was_coarse {
            return ControlFlow::Break(());
        }

        if self.operations() <= TINY {
            self.seeds = 1;
        }
        // Removing single steps costs many runs, so wait until the plan is small or removing large chunks fails.
        if !has_gained || self.operations() <= SMALL {
            self.max_parts = usize::MAX;
        }
        ControlFlow::Continue(())
    }

    /// Returns whether the plan depends on its seed. If so, variants get several seeds, or the plan's noise is reduced.
    fn adapt_to_chance(&mut self) -> Searched<bool> {
        if !self.counted("other seeds", Self::depends_on_seed)? {
            return Ok(false);
        }
        self.seeds = SEEDS;
        if self.may_be_noisy() {
            self.reduce_noise()?;
        }
        Ok(true)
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
        let whole = without_faults(&self.best.plan);
        let late = retain(&whole, Class::Operation, |index| index >= half);
        if self.rules.has_reference {
            // The comparison with the built-in node rules out correct refusals, so any of these will do.
            let start = prefix(&late, DECLINED_SAMPLE);
            self.restart_from([start, late, whole])
        } else if self.best.has_unexpected_errors {
            // No correct node returns such errors in normal operation.
            self.restart_from([late])
        } else {
            Ok(false)
        }
    }
}
