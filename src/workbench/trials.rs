//! Runs variants of a failed test to see which of them fail in the same way, within a budget of counted work.
//!
//! Variants run in parallel, but their results are consumed in order, and a result that a sequential search would not
//! have asked for is thrown away. So neither the number of threads nor the load of the machine changes any answer.

use std::cell::Cell;
use std::rc::Rc;

use crate::check::{Budget, Verdict};
use crate::cluster::Halt;
use crate::judge::{Check, Failure, Judgement, Signature, judge};
use crate::runner::{Host, Outcome, TestConfig, TestError, Watch, execute};
use crate::workers::{IsCancelled, parallel_map};

/// The work that is charged for a test whose nodes could not start, about the start of a few Python processes.
const WORK_OF_FAILED_START: u64 = 100_000;

/// The work between two looks of a checker at its budget, which the search for a linearization takes every 1,024 steps.
const WORK_PER_CHECKER_POLL: u64 = 200;

/// A test that was run in virtual time, without files, and judged.
#[derive(Debug)]
pub struct Judged {
    /// The outcome, which is empty if the test could not begin.
    pub outcome: Outcome,
    /// The judgement.
    pub judgement: Judgement,
}

/// Why a test has no judgement.
#[derive(Debug, PartialEq, Eq)]
pub enum Unfinished {
    /// The caller cancelled it.
    Cancelled,
    /// It needed more work than it was allowed.
    OverBudget,
}

struct Limited<'a> {
    is_cancelled: &'a IsCancelled<'a>,
    max_work: Option<u64>,
}

impl Watch for Limited<'_> {
    fn is_interrupted(&self) -> bool {
        (self.is_cancelled)()
    }

    fn work_limit(&self) -> Option<u64> {
        self.max_work
    }
}

/// Runs and judges a test. With `max_work`, the outcome's work includes that of the checkers.
pub fn run_and_judge(
    config: &TestConfig,
    max_work: Option<u64>,
    is_cancelled: &IsCancelled<'_>,
) -> Result<Judged, Unfinished> {
    let mut outcome = match execute(config, &Host::default(), &mut Limited { is_cancelled, max_work }) {
        _ if is_cancelled() => return Err(Unfinished::Cancelled),
        Err(TestError::Halt(Halt::Stopped)) => return Err(Unfinished::OverBudget),
        Err(error) => {
            let outcome = Outcome { work: WORK_OF_FAILED_START, ..Outcome::default() };
            return Ok(Judged { outcome, judgement: Judgement::of_error(&error) });
        }
        Ok(outcome) => outcome,
    };
    let work = Rc::new(Cell::new(outcome.work));
    let budget = max_work.map_or(Budget::Steps, |max_work| {
        let work = Rc::clone(&work);
        Budget::until(move || work.replace(work.get() + WORK_PER_CHECKER_POLL) > max_work)
    });
    let is_over_budget = || max_work.is_some_and(|max_work| work.get() > max_work);
    let judgement = (!is_over_budget()).then(|| judge(&outcome, config, budget));
    let judgement = judgement.filter(|_| !is_over_budget()).ok_or(Unfinished::OverBudget)?;
    outcome.work = work.get();
    Ok(Judged { outcome, judgement })
}

/// How a variant of a failed test ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trial<T> {
    /// It is valid.
    Valid,
    /// It failed in the same way; the value is what the caller keeps of it.
    Fails(T),
    /// It failed in another way, or could not be decided.
    Otherwise,
}

/// A failed test, against which its variants are compared.
#[derive(Debug, Clone, Copy)]
pub struct Original<'a> {
    /// Its configuration.
    pub config: &'a TestConfig,
    /// The signature of its failure.
    pub signature: &'a Signature,
}

impl Original<'_> {
    /// Runs a variant and returns how it ended, with its work; `keep` extracts what the caller needs of a failure.
    pub fn try_variant<T>(
        self,
        variant: &TestConfig,
        max_work: Option<u64>,
        is_cancelled: &IsCancelled<'_>,
        keep: impl FnOnce(&Outcome, Failure) -> T,
    ) -> Result<(Trial<T>, u64), Unfinished> {
        let Judged { outcome, judgement } = run_and_judge(variant, max_work, is_cancelled)?;
        // In a test of few operations, even a correct node may refuse every `cas`.
        let is_chance = self.signature.is_of(Check::Stats)
            && variant.time_limit < self.config.time_limit
            && outcome.extended.errors.iter().all(|error| error.is_ordinary);
        let trial = match judgement.failure() {
            Some(failure) if failure.signature.matches(self.signature) && !is_chance => {
                Trial::Fails(keep(&outcome, failure))
            }
            None if judgement.verdict() == Verdict::True && outcome.cut_short.is_none() => Trial::Valid,
            Some(_) | None => Trial::Otherwise,
        };
        Ok((trial, outcome.work))
    }
}

/// Runs a variant with at most the given work, as [`Original::try_variant`] does.
pub type TryVariant<'a, T> = dyn Fn(&TestConfig, Option<u64>) -> Result<(Trial<T>, u64), Unfinished> + Sync + 'a;

/// The limits of a search.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The maximum number of runs.
    pub runs: usize,
    /// The maximum work of all runs together, in roughly microseconds of an idle machine.
    pub work: Option<u64>,
    /// The number of variants that run at the same time.
    pub threads: usize,
}

/// The search ended before it had an answer: it reached its limits, or was cancelled.
#[derive(Debug, PartialEq, Eq)]
pub struct Over;

/// The variants that one search has tried.
pub struct Trials<'a, T> {
    try_variant: &'a TryVariant<'a, T>,
    /// The limits, which the caller may raise between questions.
    pub limits: Limits,
    tried: Vec<(TestConfig, Trial<T>)>,
    /// The number of runs that count; those that were thrown away do not.
    pub runs: usize,
    work: u64,
    /// Whether every variant that did not fail in the same way was valid, since the caller last set this.
    pub others_are_valid: bool,
    /// Whether any question was answered with [`Over`].
    pub is_cut_short: bool,
}

impl<'a, T: Send> Trials<'a, T> {
    /// A search that has tried nothing yet.
    pub fn new(try_variant: &'a TryVariant<'a, T>, limits: Limits) -> Self {
        assert!(limits.threads > 0);
        Self { try_variant, limits, tried: Vec::new(), runs: 0, work: 0, others_are_valid: true, is_cut_short: false }
    }

    /// Records that a variant fails, without running it.
    pub fn assume_failure(&mut self, variant: TestConfig, kept: T) {
        self.tried.push((variant, Trial::Fails(kept)));
    }

    /// The value that was kept of a variant, if it was tried and failed in the same way.
    pub fn failure_of(&self, variant: &TestConfig) -> Option<&T> {
        if let Some(Trial::Fails(kept)) = self.result_of(variant) { Some(kept) } else { None }
    }

    fn result_of(&self, variant: &TestConfig) -> Option<&Trial<T>> {
        self.tried.iter().rfind(|(tried, _)| tried == variant).map(|(_, trial)| trial)
    }

    /// The position of the first of these variants that fails in the same way. No variant is run twice.
    pub fn first_failing(&mut self, variants: &[TestConfig]) -> Result<Option<usize>, Over> {
        for (position, variant) in variants.iter().enumerate() {
            if self.result_of(variant).is_none() {
                self.run_next(&variants[position..]);
            }
            match self.result_of(variant) {
                Some(Trial::Fails(_)) => return Ok(Some(position)),
                Some(Trial::Otherwise) => self.others_are_valid = false,
                Some(Trial::Valid) => {}
                None => {
                    self.is_cut_short = true;
                    return Err(Over);
                }
            }
        }
        Ok(None)
    }

    /// Runs the first variant and, on the other threads, those that a sequential search would run right after it.
    fn run_next(&mut self, variants: &[TestConfig]) {
        let work_left = self.limits.work.map(|limit| limit.saturating_sub(self.work));
        let is_new = |(at, variant): &(usize, &TestConfig)| {
            self.result_of(variant).is_none() && !variants[..*at].contains(variant)
        };
        let batch = variants.iter().enumerate().take_while(is_new).map(|(_, variant)| variant);
        let count = if work_left == Some(0) { 0 } else { self.limits.threads.min(self.limits.runs - self.runs) };
        let batch: Vec<_> = batch.take(count).collect();
        let try_variant = self.try_variant;
        let results =
            parallel_map(batch.len(), batch.iter(), &|| false, |variant| Some(try_variant(variant, work_left)));
        for (variant, result) in batch.into_iter().zip(results) {
            if self.limits.work.is_some_and(|limit| self.work >= limit) {
                return;
            }
            let (trial, work) = match result {
                Ok((trial, work)) => (Some(trial), work),
                Err(Unfinished::OverBudget) => (None, u64::MAX),
                Err(Unfinished::Cancelled) => return,
            };
            self.runs += 1;
            self.work = self.work.saturating_add(work);
            // On one thread, a run that exceeds the rest of the budget would have been stopped.
            let Some(trial) = trial.filter(|_| self.limits.work.is_none_or(|limit| self.work <= limit)) else { return };
            let has_failed = matches!(trial, Trial::Fails(_));
            self.tried.push((variant.clone(), trial));
            if has_failed {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::workload::WorkloadKind;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn the_number_of_threads_changes_no_answer(
            ends in prop::collection::vec((0_u8..6, 0_u64..30), 12),
            questions in prop::collection::vec(prop::collection::vec(0_u64..12, 0..6), 1..5),
            runs in 0_usize..14,
            work in 0_u64..200,
        ) {
            let try_variant = |variant: &TestConfig, max_work: Option<u64>| {
                let (end, work) = ends[usize::try_from(variant.seed).expect("a small seed")];
                let trial = [Trial::Fails(()), Trial::Otherwise].get(usize::from(end)).cloned().unwrap_or(Trial::Valid);
                if Some(work) > max_work { Err(Unfinished::OverBudget) } else { Ok((trial, work)) }
            };
            let answers = |threads| {
                let mut trials = Trials::new(&try_variant, Limits { runs, work: Some(work), threads });
                let variant = |seed: &u64| TestConfig { seed: *seed, ..TestConfig::default() };
                let mut ask = |seeds: &Vec<u64>| {
                    let answer = trials.first_failing(&seeds.iter().map(variant).collect::<Vec<_>>());
                    (answer, trials.runs, trials.others_are_valid)
                };
                questions.iter().map(&mut ask).collect::<Vec<_>>()
            };
            prop_assert_eq!(answers(1), answers(2));
            prop_assert_eq!(answers(1), answers(5));
        }
    }

    #[test]
    fn a_test_is_stopped_exactly_when_it_needs_more_work_than_it_may_do() {
        let config = TestConfig { workload: WorkloadKind::Broadcast, virtual_time: true, ..TestConfig::default() };
        let work = |max_work| run_and_judge(&config, Some(max_work), &|| false).map(|judged| judged.outcome.work);
        let needed = work(u64::MAX).expect("there is no limit");
        assert_eq!(work(needed), Ok(needed));
        for too_little in [0, needed / 2, needed - 1] {
            assert_eq!(work(too_little), Err(Unfinished::OverBudget));
        }
    }
}
