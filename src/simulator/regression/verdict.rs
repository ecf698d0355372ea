//! Judges the runs of a regression test, and combines them into its result.

use std::fmt;

use gossip_gloomers_checker::check::Verdict;

use super::need::Need;
use super::saved::RegressionTest;
use crate::judge::{
    AssertionsReport, Assessment, Check, CheckOutcome, FactsReport, Failure, Judgement, KnownKinds, Results,
    failures_by_kind,
};
use crate::runner::{Outcome, TestConfig};

/// The number of runs that must pass, if a test has that many. The others may be undecided, because with some seeds a
/// step misses its message. The repetitions are chosen so that more than ten runs are expected to reach the bug.
const MIN_PASSED: u32 = 7;
/// At least one in this many runs must pass, too.
const MAX_RUNS_PER_PASS: u32 = 10;

/// The verdict on one run. Unlike in a plain test, a run fails if it stalls, floods the network or is cut short.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunVerdict {
    Passed,
    Failed(Failure),
    Undecided {
        reason: String,
        /// Whether the user's checker gave no usable answer, or an assertion or a fact could not be read. That may
        /// hide the very failure that shows a bug, so other runs cannot make up for it.
        is_broken: bool,
    },
}

impl RunVerdict {
    /// Judges a run of a test with these `needs`.
    pub fn of(config: &TestConfig, outcome: &Outcome, judgement: &Judgement, needs: &[Need]) -> Self {
        if let Some(failure) = judgement.failure() {
            return Self::Failed(failure);
        }
        let assessment = judgement.assessment().expect("a run without an assessment has failed");
        if let Some(caveat) = assessment.warnings.iter().find(|warning| warning.check.is_caveat()) {
            return Self::Failed(Failure::of_check(caveat));
        }
        let undecided = assessment.not_passed().min_by_key(|outcome| !is_added(outcome.check));
        undecided
            .map_or_else(|| missing(config, outcome, needs), |check| Some(check.reason()))
            .map_or(Self::Passed, |reason| Self::Undecided { reason, is_broken: has_broken_check(&assessment.results) })
    }

    /// Like [`Self::of`], but sets the `known` kinds of failure aside. A run with only those kinds passes, unless the
    /// user's own checks or the plan have no result.
    pub fn despite(
        known: &KnownKinds,
        config: &TestConfig,
        outcome: &Outcome,
        judgement: &Judgement,
        needs: &[Need],
    ) -> Self {
        let kinds = failures_by_kind(outcome, judgement);
        if !kinds.iter().any(|(kind, _)| known.contains(kind)) {
            return Self::of(config, outcome, judgement, needs);
        }
        if let Some((_, failure)) = kinds.into_iter().find(|(kind, _)| !known.contains(kind)) {
            return Self::Failed(failure);
        }
        let is_broken = judgement.assessment().is_some_and(|it| has_broken_check(&it.results));
        let mut checks = judgement.assessment().into_iter().flat_map(Assessment::not_passed);
        checks
            .find(|it| is_added(it.check) && it.verdict() == Verdict::Unknown)
            .map(CheckOutcome::reason)
            .or_else(|| outcome.extended.facts.as_ref()?.describe_malformed())
            .or_else(|| is_broken.then(|| "an assertion could not be read".to_owned()))
            .or_else(|| missing(config, outcome, needs))
            .map_or(Self::Passed, |reason| Self::Undecided { reason, is_broken })
    }

    pub const fn failure(&self) -> Option<&Failure> {
        if let Self::Failed(failure) = self { Some(failure) } else { None }
    }
}

/// Returns whether a check comes from the user's programs or from the plan.
const fn is_added(check: Check) -> bool {
    matches!(check, Check::Checker | Check::Assertions | Check::Facts | Check::Plan)
}

/// Describes the first thing that a run lacks to be a test of its bug.
fn missing(config: &TestConfig, outcome: &Outcome, needs: &[Need]) -> Option<String> {
    // A plan's own operations may all be declined, but the fault-free period then follows.
    let is_unserved = config.scenario.plan().is_some() && !outcome.requests.has_success();
    let unserved = is_unserved.then(|| "no operation succeeded, not even after the plan".to_owned());
    unserved.or_else(|| needs.iter().find_map(|need| need.missing_report(outcome)))
}

fn has_broken_check(results: &Results) -> bool {
    results.has_broken_checker()
        || results.assertions.as_ref().is_some_and(AssertionsReport::is_incomplete)
        || results.facts.as_ref().is_some_and(FactsReport::is_incomplete)
}

/// The result of a regression test, which is that of the run that decided it.
#[derive(Debug, Clone)]
pub struct RegressionResult<T> {
    pub run_verdict: RunVerdict,
    pub seed: u64,
    /// The caller's data of that run.
    pub data: T,
    /// The number of runs that were performed.
    pub runs: u32,
    /// The number of those runs that passed.
    pub passed: u32,
}

impl RegressionTest {
    /// Combines the verdicts of the [runs](Self::runs), in their order, and takes no further verdict after a failure.
    /// Returns `None` if the verdicts end before the result is known.
    pub fn decide<T>(&self, verdicts: impl IntoIterator<Item = (RunVerdict, T)>) -> Option<RegressionResult<T>> {
        let (mut verdicts, mut passed, mut first_passed, mut first_undecided) = (verdicts.into_iter(), 0, None, None);
        for index in 0..self.repetitions {
            let (run_verdict, data) = verdicts.next()?;
            let seed = self.config.seed.wrapping_add(index.into());
            let result = RegressionResult { run_verdict, seed, data, runs: index + 1, passed };
            match result.run_verdict {
                RunVerdict::Failed(_) | RunVerdict::Undecided { is_broken: true, .. } => return Some(result),
                RunVerdict::Undecided { .. } => first_undecided = first_undecided.or(Some(result)),
                RunVerdict::Passed => (passed, first_passed) = (passed + 1, first_passed.or(Some(result))),
            }
        }
        let needed = MIN_PASSED.clamp(self.repetitions / MAX_RUNS_PER_PASS, self.repetitions);
        let deciding = if passed >= needed { first_passed } else { first_undecided };
        Some(RegressionResult { runs: self.repetitions, passed, ..deciding.expect("a test has at least one run") })
    }
}

impl<T> RegressionResult<T> {
    pub const fn verdict(&self) -> Verdict {
        match self.run_verdict {
            RunVerdict::Passed => Verdict::True,
            RunVerdict::Failed(_) => Verdict::False,
            RunVerdict::Undecided { .. } => Verdict::Unknown,
        }
    }

    /// Returns the result as one word.
    pub const fn word(&self) -> &'static str {
        match self.run_verdict {
            RunVerdict::Passed => "passed",
            RunVerdict::Failed(_) => "failed",
            RunVerdict::Undecided { .. } => "undecided",
        }
    }
}

/// Formats the details that follow the [word](Self::word).
impl<T> fmt::Display for RegressionResult<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, runs, passed, .. } = *self;
        match &self.run_verdict {
            RunVerdict::Passed if runs == 1 => f.write_str("only 1 run, which may miss a bug that depends on the seed"),
            RunVerdict::Passed if runs == passed => write!(f, "{runs} runs"),
            RunVerdict::Passed => write!(f, "{runs} runs, {} of them undecided", runs - passed),
            RunVerdict::Failed(failure) => write!(f, "seed {seed}: {failure}"),
            RunVerdict::Undecided { reason, .. } => write!(f, "seed {seed}: {reason}"),
        }
    }
}
