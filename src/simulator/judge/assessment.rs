//! Combines the outcomes of the checks into a verdict.

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_checker::check::set_full::SetAnomaly;

use super::checks::{Check, CheckOutcome, CheckResult, Excuse, NO_SUCCESS};
use super::failure::Failure;
use super::results::Results;
use crate::cluster::Halt;
use crate::runner::TestError;

/// Selects the checks that count toward the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standard {
    /// Maelstrom's checks, and those that options add.
    Maelstrom,
    /// The checks of [`Self::Maelstrom`], the [caveats](Check::is_caveat) and the check for values that a final read
    /// lacks, because a plan must not pass on a node that does not work.
    Plan,
    /// The same checks as in a plan, under `--challenge-rules`.
    Challenge,
    /// All checks.
    Strict,
}

impl Standard {
    /// Returns the standard of a test without a plan.
    pub const fn of(is_strict: bool) -> Self {
        if is_strict { Self::Strict } else { Self::Maelstrom }
    }

    fn counts(self, &CheckOutcome { check, ref anomalies, .. }: &CheckOutcome) -> bool {
        // Maelstrom calls such a value lost only if its node happens to be read last, which the seed decides.
        let lacks_value = check == Check::Gloomers && anomalies.contains(&SetAnomaly::Missing.name());
        // A test that was cut short has its own exit status.
        let counts_in_plan = lacks_value || check.is_caveat() && check != Check::Completed;
        !check.is_strict() || self == Self::Strict || self != Self::Maelstrom && counts_in_plan
    }
}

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
    pub warnings: Vec<CheckOutcome>,
    /// The strict checks that do not affect the verdict, and were excused or undecided.
    pub(super) unchecked: Vec<CheckOutcome>,
    /// The worst verdict among `checks`.
    pub verdict: Verdict,
    pub standard: Standard,
    pub early_end: Option<EarlyEnd>,
}

impl Assessment {
    /// Sorts the outcomes by whether they count.
    pub fn new(results: Results, mut all: Vec<CheckOutcome>, standard: Standard, early_end: Option<EarlyEnd>) -> Self {
        if standard != Standard::Maelstrom && early_end.is_some_and(|end| end != EarlyEnd::Aborted) {
            let failed = all.iter_mut().filter(|it| it.result == CheckResult::Failed && standard.counts(it));
            failed.for_each(|outcome| outcome.result = CheckResult::Excused(Excuse::Stopped));
        }
        // If no operation succeeded, Maelstrom's stats check has usually reported that already.
        let fails_stats = all.iter().any(|it| it.check == Check::Stats && it.result == CheckResult::Failed);
        all.retain(|it| standard == Standard::Strict || !(fails_stats && it.anomalies == [NO_SUCCESS]));
        let (checks, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| standard.counts(it));
        let others = others.into_iter().filter(|it| it.result != CheckResult::Passed);
        let (warnings, unchecked) = others.partition(|it| it.result == CheckResult::Failed);
        let verdict = checks.iter().map(CheckOutcome::verdict).fold(Verdict::True, Verdict::merge);
        Self { results, checks, warnings, unchecked, verdict, standard, early_end }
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
        let all = self.checks.iter().chain(&self.warnings).chain(&self.unchecked);
        let mut findings: Vec<_> = all.filter(|it| it.verdict() != Verdict::True).collect();
        findings.sort_by_key(|it| (it.verdict() != Verdict::False, it.check.rank()));
        findings
    }

    /// Returns the finding that undermines a valid verdict, if any: the run was incomplete, exercised nothing,
    /// flooded the network or stalled permanently.
    pub fn caveat(&self) -> Option<&CheckOutcome> {
        let caveats = self.warnings.iter().filter(|warning| warning.check.is_caveat());
        caveats.min_by_key(|caveat| caveat.check.rank()).filter(|_| self.verdict == Verdict::True)
    }

    /// If the verdict is invalid, returns the failed check that most likely caused the other failures. A check that
    /// counts only in a plan comes last, so that a test and its plan have the same signature.
    pub fn failure(&self) -> Option<Failure> {
        let failed = self.checks.iter().filter(|check| check.result == CheckResult::Failed);
        let order = |it: &&CheckOutcome| (self.standard != Standard::Strict && it.check.is_strict(), it.check.rank());
        failed.min_by_key(order).map(Failure::of_check)
    }
}
