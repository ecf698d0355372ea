//! Combines the outcomes of the checks into a verdict.

use gossip_gloomers_checker::check::Verdict;

use super::check_outcome::{CheckOutcome, CheckResult, Excuse, NO_SUCCESS};
use super::check_row::Counted;
use super::check_table::Check;
use super::failure::Failure;
use super::mode::Standard;
use super::results::Results;
use crate::cluster::Halt;
use crate::runner::TestError;

/// The reason why a test did not run to completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EarlyEnd {
    /// The user pressed Ctrl-C.
    Interrupted,
    /// The user stopped the test at its prompt.
    Stopped,
    /// The test could not go on.
    Aborted,
}

impl EarlyEnd {
    /// Classifies the error that ended a test.
    pub const fn of(error: &TestError) -> Self {
        let TestError::Halt(halt) = error else { return Self::Aborted };
        match halt {
            Halt::Interrupted => Self::Interrupted,
            Halt::Stopped => Self::Stopped,
            Halt::Io(_) => Self::Aborted,
        }
    }
}

/// The outcomes of all checks on one history, and the verdict that follows from them.
#[derive(Debug)]
pub struct Assessment {
    /// The checkers' reports.
    pub results: Results,
    /// The checks that determine the verdict, in the order of the results map.
    pub checks: Vec<CheckOutcome>,
    /// The strict checks that failed but do not affect the verdict, because `--strict` is off.
    pub strict_findings: Vec<CheckOutcome>,
    /// The strict checks that do not affect the verdict, and were excused or undecided.
    pub(super) unchecked: Vec<CheckOutcome>,
    /// The checks that failed and that no standard counts.
    pub advice: Vec<CheckOutcome>,
    /// The worst verdict among `checks`.
    pub verdict: Verdict,
    pub standard: Standard,
    pub early_end: Option<EarlyEnd>,
}

impl Assessment {
    /// Sorts the outcomes by whether they count.
    pub fn new(results: Results, mut all: Vec<CheckOutcome>, standard: Standard, early_end: Option<EarlyEnd>) -> Self {
        let was_stopped = early_end == Some(EarlyEnd::Stopped) && standard != Standard::Maelstrom;
        if was_stopped || early_end == Some(EarlyEnd::Interrupted) {
            for outcome in &mut all {
                if outcome.result == CheckResult::Failed && standard.counts(outcome) {
                    outcome.result = CheckResult::Excused(Excuse::Stopped);
                }
            }
        }
        // If no operation succeeded, Maelstrom's stats check has usually reported that already.
        let fails_stats = all.iter().any(|it| it.check == Check::Stats && it.result == CheckResult::Failed);
        if fails_stats && standard != Standard::Strict {
            all.retain(|it| it.anomaly_names() != [NO_SUCCESS]);
        }

        let advice = all.extract_if(.., |it| it.check.row().counts == Counted::Never).collect();
        let (mut checks, mut strict_findings, mut unchecked) = (Vec::new(), Vec::new(), Vec::new());
        let mut verdict = Verdict::True;
        for outcome in all {
            if standard.counts(&outcome) {
                verdict = verdict.merge(outcome.verdict());
                checks.push(outcome);
            } else if outcome.result == CheckResult::Failed {
                strict_findings.push(outcome);
            } else if outcome.result != CheckResult::Passed {
                unchecked.push(outcome);
            }
        }
        Self { results, checks, strict_findings, unchecked, advice, verdict, standard, early_end }
    }

    /// Returns whether the verdict is valid, without a [caveat](Self::caveat).
    pub fn is_valid(&self) -> bool {
        self.verdict == Verdict::True && self.caveat().is_none()
    }

    /// Returns the checks that affect the verdict and did not pass.
    pub fn not_passed(&self) -> impl Iterator<Item = &CheckOutcome> {
        self.checks.iter().filter(|check| check.verdict() != Verdict::True)
    }

    /// Returns the checks that neither passed nor failed, and that leave the verdict as it is.
    pub fn set_aside(&self) -> impl Iterator<Item = &CheckOutcome> {
        let excused = self.checks.iter().filter(|it| it.result != CheckResult::Passed && it.verdict() == Verdict::True);
        excused.chain(&self.unchecked)
    }

    /// Returns the verdict that the test would have with `--strict`.
    pub fn strict_verdict(&self) -> Verdict {
        self.strict_findings().first().map_or(Verdict::True, |worst| worst.verdict())
    }

    /// Returns the checks that would not pass with `--strict`. Failed checks precede undecided ones, and a cause
    /// precedes its effects.
    pub fn strict_findings(&self) -> Vec<&CheckOutcome> {
        let all = self.checks.iter().chain(&self.strict_findings).chain(&self.unchecked);
        let mut findings: Vec<_> = all.filter(|it| it.verdict() != Verdict::True).collect();
        findings.sort_by_key(|it| (it.verdict() != Verdict::False, it.check.row().rank));
        findings
    }

    /// Returns the finding that undermines a valid verdict, if any: the run was incomplete, exercised nothing,
    /// flooded the network or stalled permanently.
    pub fn caveat(&self) -> Option<&CheckOutcome> {
        if self.verdict != Verdict::True {
            return None;
        }
        let caveats = self.strict_findings.iter().filter(|warning| warning.check.is_caveat());
        caveats.min_by_key(|caveat| caveat.check.row().rank)
    }

    /// If the verdict is invalid, returns the failed check that most likely caused the other failures. A check that
    /// counts only in a plan or a challenge comes last, so that a test and its plan have the same signature.
    pub fn failure(&self) -> Option<Failure> {
        let failed = self.checks.iter().filter(|check| check.result == CheckResult::Failed);
        let order = |it: &&CheckOutcome| {
            (self.standard != Standard::Strict && it.check.exceeds_maelstrom(), it.check.row().rank)
        };
        failed.min_by_key(order).map(Failure::of_check)
    }
}
