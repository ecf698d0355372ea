//! Splits the failure of a test into its kinds.
//!
//! A test has a kind for each crash and for each anomaly of each failed check, except for the checks that merely follow
//! from another one.

use std::collections::BTreeSet;

use gossip_gloomers_checker::check::{BasicAnomaly, Violation};

use super::check_outcome::violation;
use super::progress::{ABORTED, NO_PROGRESS};
use super::{
    Assessment, Check, CheckOutcome, CheckResult, Disturbance, Failure, FailureKind, Judgement, Results, anomaly_name,
};
use crate::runner::Outcome;

impl FailureKind {
    /// Returns the kind of a crash after the history, in a test that keeps its verdict despite such a crash.
    pub fn of_late_crash() -> Self {
        Self::of(Check::Progress, ABORTED)
    }

    /// Returns whether this is a failure of the cluster as a whole to serve requests, and not of one node.
    pub fn is_cluster_stall(&self) -> bool {
        *self == Self::of(Check::Progress, NO_PROGRESS) || self.is_of(&[Check::Majority])
    }

    /// Returns the failure of this kind, if a test has one.
    pub fn find(&self, outcome: &Outcome, judgement: &Judgement) -> Option<Failure> {
        failures_by_kind(outcome, judgement).into_iter().find_map(|(kind, failure)| (kind == *self).then_some(failure))
    }
}

/// Returns the first failure of each kind that a test has. A likely cause precedes its effects.
pub fn failures_by_kind(outcome: &Outcome, judgement: &Judgement) -> Vec<(FailureKind, Failure)> {
    let failures: Vec<Failure> = match judgement {
        Judgement::Checked(assessment) => of_checks(outcome, assessment),
        Judgement::Broken { failure, .. } if outcome.crashes.is_empty() => vec![failure.clone()],
        Judgement::Broken { invalid_history, .. } => {
            let reported = [Check::Assertions, Check::Facts].map(|check| each(check, &reported(check, outcome)));
            let crashes = of_each_crash(outcome);
            let checked = invalid_history.iter().flat_map(|assessment| of_checks(outcome, assessment));
            let anomalies = checked.filter(|it| it.kinds[0].is_of_history());
            reported.into_iter().flatten().chain(crashes).chain(anomalies).collect()
        }
    };
    let lacks_recovery =
        outcome.requests.final_phase.is_empty() && outcome.aborted_by.is_some() && judgement.assessment().is_some();

    let mut all = Vec::new();
    let mut seen = BTreeSet::new();
    for failure in &failures {
        for kind in &failure.kinds {
            if lacks_recovery && kind.may_follow(Disturbance::Abort) {
                continue;
            }
            if seen.insert(kind) {
                all.push((kind.clone(), failure.clone()));
            }
        }
    }
    all
}

fn of_each_crash(outcome: &Outcome) -> Vec<Failure> {
    let mut failures: Vec<_> = outcome.crashes.chunks(1).filter_map(Failure::of_crashes).collect();
    if outcome.has_late_crash() {
        for failure in &mut failures {
            failure.aliases.caller_name = Some(FailureKind::of_late_crash());
        }
    }
    failures
}

fn of_checks(outcome: &Outcome, assessment: &Assessment) -> Vec<Failure> {
    let Assessment { results, checks, strict_findings, .. } = assessment;
    // A caveat fails a regression test even without `--strict`.
    let all = checks.iter().chain(strict_findings.iter().filter(|it| it.check.is_caveat()));
    let mut failed: Vec<_> = all.filter(|it| it.result == CheckResult::Failed).collect();
    failed.sort_by_key(|it| it.check.row().rank);
    let mut failures = Vec::new();
    for found in &failed {
        if failed.iter().any(|cause| found.check.follows_from(cause.check)) {
            continue;
        }
        let violations = violations(found, outcome, results);
        if violations.len() > 1 {
            failures.extend(each(found.check, &violations));
        } else if let (Check::Completed, Some(error)) = (found.check, &outcome.aborted_by) {
            failures.push(Failure::of_check(found).with_caller_name(error));
        } else {
            failures.push(Failure::of_check(found));
        }
    }
    failures
}

/// Returns the single violations behind a failed check, if the check has a report.
fn violations(found: &CheckOutcome, outcome: &Outcome, results: &Results) -> Vec<Violation> {
    let mut violations = if found.check == Check::Workload {
        results.workload.violations()
    } else if let Some(added) = results.added.iter().find(|added| added.check == found.check) {
        added.report.violations()
    } else {
        return reported(found.check, outcome);
    };
    // An excuse may have removed some anomalies from the outcome.
    violations.retain(|violation| found.anomalies.contains(&violation.anomaly));
    if found.anomalies.contains(&BasicAnomaly::LostValue.into()) {
        violations.retain(|violation| violation.anomaly != BasicAnomaly::NoneStable.into());
    }
    violations
}

/// Returns all violated assertions or facts, whereas the outcome of their check names only the first few.
fn reported(check: Check, Outcome { extended, .. }: &Outcome) -> Vec<Violation> {
    match (check, &extended.assertions, &extended.facts) {
        (Check::Assertions, Some(all), _) => {
            all.violations.iter().map(|it| violation(anomaly_name(&it.assertion.message), it.to_string())).collect()
        }
        (Check::Facts, _, Some(all)) => {
            all.violations.iter().map(|it| violation(anomaly_name(&it.kind()), it.to_string())).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns a failure for each violation.
fn each(check: Check, violations: &[Violation]) -> Vec<Failure> {
    violations.chunks(1).map(|one| Failure::of_check(&CheckOutcome::of(check, one, &[]))).collect()
}
