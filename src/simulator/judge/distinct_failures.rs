//! Splits the failure of a test into its kinds.
//!
//! A test has a kind for each crash and for each anomaly of each failed check, except for the checks that merely follow
//! from another one.

use std::collections::BTreeSet;

use gossip_gloomers_checker::check::{BasicAnomaly, Violation};

use super::progress::{ABORTED, NO_PROGRESS};
use super::{
    Assessment, Check, CheckOutcome, Disturbance, Failure, FailureKind, Judgement, Results, assertions, facts,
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
        let (_, failure) = failures_by_kind(outcome, judgement).into_iter().find(|(kind, _)| kind == self)?;
        Some(failure)
    }
}

/// Returns the first failure of each kind that a test has. A likely cause precedes its effects.
pub fn failures_by_kind(outcome: &Outcome, judgement: &Judgement) -> Vec<(FailureKind, Failure)> {
    let failures: Vec<Failure> = match judgement {
        Judgement::Checked(assessment) => check_failures(outcome, assessment),
        // The test could not start.
        Judgement::Broken { failure, .. } if outcome.crashes.is_empty() => vec![failure.clone()],
        Judgement::Broken { invalid_history, .. } => crashed_test_failures(outcome, invalid_history.as_deref()),
    };
    // If the test was aborted before its final phase, a value that appears lost may only be delayed.
    let lacks_recovery =
        outcome.requests.final_phase.is_empty() && outcome.aborted_by.is_some() && judgement.assessment().is_some();

    let mut by_kind = Vec::new();
    let mut seen = BTreeSet::new();
    for failure in &failures {
        for kind in &failure.kinds {
            if lacks_recovery && kind.may_follow(Disturbance::Abort) {
                continue;
            }
            if seen.insert(kind) {
                by_kind.push((kind.clone(), failure.clone()));
            }
        }
    }
    by_kind
}

/// Returns the failures of a test in which nodes crashed: its violated assertions and facts, each crash, and the
/// anomalies in its history.
fn crashed_test_failures(outcome: &Outcome, invalid_history: Option<&Assessment>) -> Vec<Failure> {
    let mut failures = Vec::new();
    for check in [Check::Assertions, Check::Facts] {
        failures.extend(failure_per_violation(check, reported_violations(check, outcome)));
    }

    for crash in &outcome.crashes {
        let mut failure = Failure::of_crashes(std::slice::from_ref(crash)).expect("there is a crash");
        // An earlier release gave all crashes after the history one name, which `--known` still accepts.
        if outcome.has_late_crash() {
            failure.aliases.caller_name = Some(FailureKind::of_late_crash());
        }
        failures.push(failure);
    }

    if let Some(assessment) = invalid_history {
        let is_anomaly = |failure: &Failure| failure.kinds.first().is_some_and(FailureKind::is_of_history);
        failures.extend(check_failures(outcome, assessment).into_iter().filter(is_anomaly));
    }
    failures
}

/// Returns a failure for each violation of each failed check, causes first. Omits a check that follows from another.
fn check_failures(outcome: &Outcome, assessment: &Assessment) -> Vec<Failure> {
    let mut failed_checks: Vec<_> = assessment.failed_or_cut_short().collect();
    failed_checks.sort_by_key(|it| it.check.row().rank);

    let mut failures = Vec::new();
    for failed in &failed_checks {
        let is_consequence = failed_checks.iter().any(|cause| failed.check.follows_from(cause.check));
        if !is_consequence {
            failures.extend(split_by_violation(failed, outcome, &assessment.results));
        }
    }
    failures
}

/// Returns a failure for each violation if a failed check has several, and otherwise the failure of the whole check.
fn split_by_violation(failed: &CheckOutcome, outcome: &Outcome, results: &Results) -> Vec<Failure> {
    let violations = single_violations(failed, outcome, results);
    if violations.len() > 1 {
        return failure_per_violation(failed.check, violations);
    }

    let mut failure = Failure::of_check(failed);
    // The error that cut the test short may be a crash, which `--known` also accepts under an older name.
    if failed.check == Check::Completed
        && let Some(error) = &outcome.aborted_by
    {
        failure = failure.with_caller_name(error);
    }
    vec![failure]
}

/// Returns the single violations behind a failed check, if the check has a report.
fn single_violations(failed: &CheckOutcome, outcome: &Outcome, results: &Results) -> Vec<Violation> {
    if failed.check == Check::Workload {
        relevant_violations(results.workload.violations(), failed)
    } else if let Some(added) = results.added.iter().find(|added| added.check == failed.check) {
        relevant_violations(added.report.violations(), failed)
    } else {
        // `failed` lists only the first few assertions or facts, so filtering by it would lose the others.
        reported_violations(failed.check, outcome)
    }
}

/// Removes the violations of a failed check that were excused, or that only repeat another one.
fn relevant_violations(mut violations: Vec<Violation>, failed: &CheckOutcome) -> Vec<Violation> {
    // `failed` no longer lists the excused anomalies.
    violations.retain(|violation| failed.anomalies.contains(&violation.anomaly));
    // Lost values already explain why no value became stable.
    if failed.anomalies.contains(&BasicAnomaly::LostValue.into()) {
        violations.retain(|violation| violation.anomaly != BasicAnomaly::NoneStable.into());
    }
    violations
}

/// Returns all violated assertions or facts, whereas the outcome of their check names only the first few.
fn reported_violations(check: Check, outcome: &Outcome) -> Vec<Violation> {
    match (check, &outcome.extended.assertions, &outcome.extended.facts) {
        (Check::Assertions, Some(reported), _) => assertions::all_violations(reported).collect(),
        (Check::Facts, _, Some(reported)) => facts::all_violations(reported).collect(),
        _ => Vec::new(),
    }
}

fn failure_per_violation(check: Check, violations: Vec<Violation>) -> Vec<Failure> {
    violations.into_iter().map(|violation| Failure::of_check(&CheckOutcome::of(check, &[violation], &[]))).collect()
}
