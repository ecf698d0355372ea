//! Runs variants of a failed test within the [`Limits`] of a search, to find out which of them fail in the same way.
//!
//! Variants run in parallel, but their results are consumed in order, and any result that a sequential search would not
//! have needed is discarded. The outcome therefore depends on neither the number of threads nor the machine's load.

use std::cell::Cell;
use std::rc::Rc;

use gossip_gloomers_checker::check::{SearchBudget, Verdict};
use gossip_gloomers_simulator::cluster::Halt;
use gossip_gloomers_simulator::judge::{Check, Failure, Judgement, Signature, judge};
use gossip_gloomers_simulator::runner::{HostResources, Outcome, TestConfig, TestError, Watch, execute};

use crate::limits::{Cost, EarlyStop, Limits};
use crate::workers::{IsCanceled, parallel_map};

/// The work charged for a test whose nodes could not start: roughly the cost of starting a few Python processes.
const FAILED_START_WORK: u64 = 100_000;

/// The work charged each time a checker polls its budget. The linearizability search polls every 1,024 steps.
const WORK_PER_CHECKER_POLL: u64 = 200;

/// A test that was run in virtual time and judged, without writing any files.
#[derive(Debug)]
pub struct JudgedRun {
    /// The outcome, which is empty if the test could not start.
    pub outcome: Outcome,
    /// The verdict and the checks behind it.
    pub judgement: Judgement,
}

/// The reason why a test was not judged.
#[derive(Debug, PartialEq, Eq)]
pub enum Unfinished {
    /// The caller canceled the test.
    Canceled,
    /// The test exceeded its work budget.
    OverBudget,
}

struct Limited<'a> {
    is_canceled: &'a IsCanceled<'a>,
    max_work: Option<u64>,
}

impl Watch for Limited<'_> {
    fn is_interrupted(&self) -> bool {
        (self.is_canceled)()
    }

    fn work_limit(&self) -> Option<u64> {
        self.max_work
    }
}

/// Runs and judges a test. If `max_work` is set, the outcome's work includes the checkers' work. Starting the programs
/// does not count toward `max_work`.
pub fn run_and_judge(
    config: &TestConfig,
    max_work: Option<u64>,
    is_canceled: &IsCanceled<'_>,
) -> Result<JudgedRun, Unfinished> {
    run_and_judge_within(config, max_work, || SearchBudget::Steps, is_canceled)
}

/// Like [`run_and_judge`]. If `max_work` is not set, `budget` creates the checkers' budget once the test has run.
pub fn run_and_judge_within(
    config: &TestConfig,
    max_work: Option<u64>,
    budget: impl FnOnce() -> SearchBudget,
    is_canceled: &IsCanceled<'_>,
) -> Result<JudgedRun, Unfinished> {
    let mut outcome = match execute(config, &HostResources::default(), &mut Limited { is_canceled, max_work }) {
        _ if is_canceled() => return Err(Unfinished::Canceled),
        Err(TestError::Halt(Halt::Stopped)) => return Err(Unfinished::OverBudget),
        Err(error) => {
            let outcome = Outcome { work: FAILED_START_WORK, ..Outcome::default() };
            return Ok(JudgedRun { outcome, judgement: Judgement::of_error(&error) });
        }
        Ok(outcome) => outcome,
    };
    let work = Rc::new(Cell::new(outcome.work));
    let budget = max_work.map_or_else(budget, |max_work| {
        let work = Rc::clone(&work);
        SearchBudget::until(move || work.replace(work.get() + WORK_PER_CHECKER_POLL) > max_work)
    });
    let is_over_budget = || max_work.is_some_and(|max_work| work.get() > max_work);
    let judgement = (!is_over_budget()).then(|| judge(&outcome, config, budget));
    // The cancellation may have interrupted a checker program, and its verdict is then meaningless.
    if config.checker.is_some() && is_canceled() {
        return Err(Unfinished::Canceled);
    }
    let judgement = judgement.filter(|_| !is_over_budget()).ok_or(Unfinished::OverBudget)?;
    outcome.work = work.get();
    Ok(JudgedRun { outcome, judgement })
}

/// The result of running a variant of a failed test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trial<T> {
    /// The variant passed.
    Valid,
    /// The variant failed in the same way. Holds the data that the caller extracted from the failure.
    Fails(T),
    /// The variant failed in a different way, or its verdict was unknown.
    Other,
}

/// A failed test, against which its variants are compared.
#[derive(Debug, Clone, Copy)]
pub struct OriginalFailure<'a> {
    /// The configuration of the failed test.
    pub config: &'a TestConfig,
    /// The signature of the failure.
    pub signature: &'a Signature,
}

impl OriginalFailure<'_> {
    /// Runs a variant and returns its result and its cost. `keep` extracts the caller's data from a failure.
    pub fn try_variant<T>(
        self,
        variant: &TestConfig,
        max_work: Option<u64>,
        is_canceled: &IsCanceled<'_>,
        keep: impl FnOnce(&Outcome, Failure) -> T,
    ) -> Result<(Trial<T>, Cost), Unfinished> {
        let JudgedRun { outcome, judgement } = run_and_judge(variant, max_work, is_canceled)?;
        // In a short test, even a correct node may reject every `cas`.
        let is_coincidence = self.signature.is_of(Check::Stats)
            && variant.time_limit < self.config.time_limit
            && outcome.extended.errors.iter().all(|error| error.is_expected);
        let trial = match judgement.failure() {
            Some(failure) if failure.signature.matches(self.signature) && !is_coincidence => {
                Trial::Fails(keep(&outcome, failure))
            }
            None if judgement.verdict() == Verdict::True && outcome.aborted_by.is_none() => Trial::Valid,
            Some(_) | None => Trial::Other,
        };
        Ok((trial, Cost { work: outcome.work, startup_work: outcome.startup_work }))
    }
}

/// A function that runs a variant within a work budget, like [`OriginalFailure::try_variant`].
pub type TryVariant<'a, T> = dyn Fn(&TestConfig, Option<u64>) -> Result<(Trial<T>, Cost), Unfinished> + Sync + 'a;

/// The search reached its limits or was canceled before it had a result.
#[derive(Debug, PartialEq, Eq)]
pub struct SearchAborted;

/// Runs variants of a test for one search, and caches their results.
pub struct Trials<'a, T> {
    try_variant: &'a TryVariant<'a, T>,
    /// The limits, which the caller may raise between calls to [`Self::first_failing`].
    pub limits: Limits,
    tried: Vec<(TestConfig, Trial<T>)>,
    /// The number of runs so far, not counting speculative runs that were discarded.
    pub runs: usize,
    /// The cost of the runs since the budget was last renewed.
    spent: Cost,
    /// The number by which the work budget was divided when it was last renewed.
    work_divisor: u64,
    /// Whether every variant that did not reproduce the failure was valid, since the caller last reset this flag.
    pub others_are_valid: bool,
    /// The reason why [`Self::first_failing`] last returned [`SearchAborted`], if it ever has.
    pub early_stop: Option<EarlyStop>,
}

impl<'a, T: Send> Trials<'a, T> {
    /// Creates a search that has not run any variants yet.
    pub fn new(try_variant: &'a TryVariant<'a, T>, limits: Limits) -> Self {
        assert!(limits.threads > 0);
        Self {
            try_variant,
            limits,
            tried: Vec::new(),
            runs: 0,
            spent: Cost::default(),
            work_divisor: 1,
            others_are_valid: true,
            early_stop: None,
        }
    }

    /// Replaces what is left of the budget with a new one, whose work is that of the limits divided by `work_divisor`.
    pub fn renew_budget(&mut self, work_divisor: u64) {
        (self.spent, self.work_divisor) = (Cost::default(), work_divisor);
    }

    /// Records that a variant fails, without running it.
    pub fn assume_failure(&mut self, variant: TestConfig, kept: T) {
        self.tried.push((variant, Trial::Fails(kept)));
    }

    /// Returns the data extracted from a variant, if the variant was run and reproduced the failure.
    pub fn failure_of(&self, variant: &TestConfig) -> Option<&T> {
        if let Some(Trial::Fails(kept)) = self.result_of(variant) { Some(kept) } else { None }
    }

    fn result_of(&self, variant: &TestConfig) -> Option<&Trial<T>> {
        self.tried.iter().rfind(|(tried, _)| tried == variant).map(|(_, trial)| trial)
    }

    /// Returns the index of the first variant that reproduces the failure. No variant is run twice.
    pub fn first_failing(&mut self, variants: &[TestConfig]) -> Result<Option<usize>, SearchAborted> {
        for (position, variant) in variants.iter().enumerate() {
            if self.result_of(variant).is_none() {
                self.run_next(&variants[position..]);
            }
            match self.result_of(variant) {
                Some(Trial::Fails(_)) => return Ok(Some(position)),
                Some(Trial::Other) => self.others_are_valid = false,
                Some(Trial::Valid) => {}
                None => {
                    self.early_stop = Some(self.reached_limit().unwrap_or(EarlyStop::Canceled));
                    return Err(SearchAborted);
                }
            }
        }
        Ok(None)
    }

    /// Returns the work that is left, if there is a budget.
    fn work_left(&self) -> Option<u64> {
        self.limits.budget.map(|budget| (budget.work / self.work_divisor).saturating_sub(self.spent.work))
    }

    /// Returns the limit that forbids another run, if any.
    fn reached_limit(&self) -> Option<EarlyStop> {
        let is_startup_spent = self.limits.budget.is_some_and(|budget| {
            self.spent.startup_work >= budget.startup_work / self.work_divisor && self.runs >= budget.min_runs
        });
        if self.runs >= self.limits.runs {
            Some(EarlyStop::Runs)
        } else if self.work_left() == Some(0) {
            Some(EarlyStop::Work)
        } else {
            is_startup_spent.then_some(EarlyStop::StartupWork)
        }
    }

    /// Runs the first variant, and speculatively runs the following ones on the other threads.
    fn run_next(&mut self, variants: &[TestConfig]) {
        if self.reached_limit().is_some() {
            return;
        }
        let is_new = |(at, variant): &(usize, &TestConfig)| {
            self.result_of(variant).is_none() && !variants[..*at].contains(variant)
        };
        let batch = variants.iter().enumerate().take_while(is_new).map(|(_, variant)| variant);
        let batch: Vec<_> = batch.take(self.limits.threads.min(self.limits.runs - self.runs)).collect();
        let (try_variant, max_work) = (self.try_variant, self.work_left());
        let results =
            parallel_map(batch.len(), batch.iter(), &|| false, |variant| Some(try_variant(variant, max_work)));
        for (variant, result) in batch.into_iter().zip(results) {
            if self.reached_limit().is_some() {
                return;
            }
            let (trial, cost) = match result {
                // A sequential search would have stopped a run that exceeds the remaining budget.
                Ok((trial, cost)) if self.work_left().is_none_or(|left| cost.work <= left) => (Some(trial), cost),
                Ok(_) | Err(Unfinished::OverBudget) => (None, Cost { work: u64::MAX, startup_work: 0 }),
                Err(Unfinished::Canceled) => return,
            };
            self.runs += 1;
            self.spent.work = self.spent.work.saturating_add(cost.work);
            self.spent.startup_work = self.spent.startup_work.saturating_add(cost.startup_work);
            let Some(trial) = trial else { return };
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
    use gossip_gloomers_simulator::workload::WorkloadKind;
    use proptest::prelude::*;

    use super::*;
    use crate::limits::Budget;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn results_do_not_depend_on_the_number_of_threads(
            ends in prop::collection::vec((0_u8..6, 0_u64..30, 0_u64..30), 12),
            queries in prop::collection::vec(prop::collection::vec(0_u64..12, 0..6), 1..5),
            runs in 0_usize..14,
            (work, startup_work, min_runs) in (0_u64..200, 0_u64..200, 0_usize..6),
        ) {
            let try_variant = |variant: &TestConfig, max_work: Option<u64>| {
                let (end, work, startup_work) = ends[usize::try_from(variant.seed).expect("a small seed")];
                let trial = [Trial::Fails(()), Trial::Other].get(usize::from(end)).cloned().unwrap_or(Trial::Valid);
                let cost = Cost { work, startup_work };
                if Some(work) > max_work { Err(Unfinished::OverBudget) } else { Ok((trial, cost)) }
            };
            let query_results = |threads| {
                let budget = Some(Budget { work, startup_work, min_runs });
                let mut trials = Trials::new(&try_variant, Limits { runs, budget, threads });
                let variant = |seed: &u64| TestConfig { seed: *seed, ..TestConfig::default() };
                let mut ask = |seeds: &Vec<u64>| {
                    let result = trials.first_failing(&seeds.iter().map(variant).collect::<Vec<_>>());
                    (result, trials.runs, trials.others_are_valid, trials.early_stop)
                };
                queries.iter().map(&mut ask).collect::<Vec<_>>()
            };
            prop_assert_eq!(query_results(1), query_results(2));
            prop_assert_eq!(query_results(1), query_results(5));
        }
    }

    #[test]
    fn a_test_is_stopped_exactly_when_it_exceeds_its_work_budget() {
        let config = TestConfig { workload: WorkloadKind::Broadcast, virtual_time: true, ..TestConfig::default() };
        let work = |max_work| run_and_judge(&config, Some(max_work), &|| false).map(|judged| judged.outcome.work);
        let needed = work(u64::MAX).expect("there is no limit");
        assert_eq!(work(needed), Ok(needed));
        for too_little in [0, needed / 2, needed - 1] {
            assert_eq!(work(too_little), Err(Unfinished::OverBudget));
        }
    }
}
