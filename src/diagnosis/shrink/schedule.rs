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
    /// Replaces a run that was not exact by one on a single processor. Returns whether that has the finding too.
    pub(super) fn restart_on_one_processor(&mut self, original: &TestConfig) -> Searched<bool> {
        let mut variants = Vec::new();
        // The seed gives the same test every time, which the recording of an inexact run does not.
        if original.scenario.plan().is_none() {
            variants.push(changed(original, |test| test.processors = 1));
        }
        variants.push(with_one_processor(&self.best.plan));
        self.counted("one processor", |search| search.restart_from(variants))
    }

    /// Runs the passes until none of them gains anything. Returns the latency threshold, if the result has one.
    pub(super) fn shrink(&mut self) -> Searched<Option<LatencyThreshold>> {
        // Even a correct node has too few successes if only its worst moments remain.
        let may_remove_operations =
            if self.rules.is_statistical { self.counted("late operations", Self::keep_late_operations)? } else { true };
        if may_remove_operations {
            self.run_rounds()?;
        } else {
            self.run_passes(NEEDED_FAULTS)?;
        }

        self.run_passes(FINISH)?;
        // The report says that the plan needs all of its faults, so this comes after the other edits.
        while self.run_passes(NEEDED_FAULTS)? {}
        // A flood only becomes more expensive with less latency.
        if self.rules.is_flood { Ok(None) } else { self.counted("latency threshold", Self::latency_threshold) }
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

    /// Runs rounds until the plan resists shrinking, and then examines whether chance is the reason, which a search
    /// does only once. Returns whether further rounds are needed.
    fn run_rounds_until_chance_is_examined(&mut self) -> Searched<ControlFlow<()>> {
        loop {
            let round = self.run_passes(ROUND);
            // Running out of work does not end the search of a noisy plan, because `reduce_noise` raises the limits.
            if self.trials.early_stop == Some(EarlyStop::Work) && self.may_be_noisy() {
                self.reduce_noise()?;
                return Ok(ControlFlow::Continue(()));
            }
            let has_gained = round?;

            if self.resists_shrinking(has_gained) {
                let has_adapted = self.adapt_to_chance()?;
                return Ok(if has_adapted { ControlFlow::Continue(()) } else { self.prepare_next_round(has_gained) });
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

    /// Chooses the number of seeds and the split for the next round. Breaks if even the finest split gained nothing.
    const fn prepare_next_round(&mut self, has_gained: bool) -> ControlFlow<()> {
        let was_coarse = self.max_parts == COARSE_PARTS;
        if !has_gained && !was_coarse {
            return ControlFlow::Break(());
        }

        if self.operations() <= TINY {
            self.seeds = 1;
        }
        // A fine split costs many runs, so it waits until the plan is small or the coarse split gains nothing.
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

    /// Reduces the test to its second half without any fault, where even a slow cluster must serve its clients. Returns
    /// whether operations may then be removed, which they may not if a correct node could refuse the remaining ones.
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
