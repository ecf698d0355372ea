//! Splits the failure of a test into its kinds.
//!
//! A test has a kind for each crash and for each anomaly of each failed check, except for the checks that merely follow
//! from another one.

use std::collections::BTreeSet;

use gossip_gloomers_checker::check::{CheckReport, Violation};

use super::checks::violation;
use super::kind::NONE_STABLE;
use super::progress::NO_PROGRESS;
use super::{Assessment, Check, CheckOutcome, CheckResult, Failure, FailureKind, Judgement, anomaly_name};
use crate::runner::Outcome;

/// The anomalies of values that may only be delayed, if the test was cut short.
const NEED_RECOVERY: [&str; 3] = ["lost", NONE_STABLE, "unseen"];

impl FailureKind {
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
            let crashes = outcome.crashes.chunks(1).filter_map(Failure::of_crashes);
            let checked = invalid_history.iter().flat_map(|assessment| of_checks(outcome, assessment));
            let anomalies = checked.filter(|it| it.kinds[0].is_of_history());
            reported.into_iter().flatten().chain(crashes).chain(anomalies).collect()
        }
    };
    let (mut all, mut skipped) = (Vec::new(), BTreeSet::new());
    if outcome.requests.final_phase.is_empty() && outcome.aborted_by.is_some() && judgement.assessment().is_some() {
        skipped.extend(NEED_RECOVERY.map(|anomaly| FailureKind::of(Check::Workload, anomaly)));
    }
    for failure in failures {
        let new = failure.kinds.iter().filter(|kind| skipped.insert((*kind).clone()));
        all.extend(new.map(|kind| (kind.clone(), failure.clone())));
    }
    all
}

fn of_checks(outcome: &Outcome, assessment: &Assessment) -> Vec<Failure> {
    let Assessment { results, checks, warnings, .. } = assessment;
    // A caveat fails a regression test even without `--strict`.
    let all = checks.iter().chain(warnings.iter().filter(|it| it.check.is_caveat()));
    let mut failed: Vec<_> = all.filter(|it| it.result == CheckResult::Failed).collect();
    failed.sort_by_key(|it| it.check.rank());
    let split = |it: &&CheckOutcome| {
        let added = results.added.iter().find(|added| added.check == it.check).map(|added| &*added.report);
        let report = added.or_else(|| (it.check == Check::Workload).then_some(&*results.workload));
        let mut violations = report.map_or_else(|| reported(it.check, outcome), CheckReport::violations);
        // An excuse may have removed some anomalies from the outcome.
        violations.retain(|violation| report.is_none() || it.anomalies.contains(&violation.anomaly));
        violations.retain(|violation| violation.anomaly != NONE_STABLE || !it.anomalies.contains(&"lost"));
        if violations.len() > 1 { each(it.check, &violations) } else { vec![Failure::of_check(it)] }
    };
    failed.iter().filter(|it| !failed.iter().any(|cause| follows_from(it.check, cause.check))).flat_map(split).collect()
}

/// Returns all violated assertions or facts, whereas the outcome of their check names only the first few.
fn reported(check: Check, Outcome { extended, .. }: &Outcome) -> Vec<Violation> {
    let assertions = extended.assertions.iter().filter(|_| check == Check::Assertions).flat_map(|it| &it.violations);
    let facts = extended.facts.iter().filter(|_| check == Check::Facts).flat_map(|it| &it.violations);
    let assertions = assertions.map(|it| violation(anomaly_name(&it.assertion.message), it.to_string()));
    assertions.chain(facts.map(|it| violation(anomaly_name(&it.kind()), it.to_string()))).collect()
}

/// Returns a failure for each violation.
fn each(check: Check, violations: &[Violation]) -> Vec<Failure> {
    violations.chunks(1).map(|one| Failure::of_check(&CheckOutcome::of(check, one, &[]))).collect()
}

/// Returns whether `effect` is expected to fail once `cause` has failed. No failure explains an anomaly in the history,
/// and a violated fact or assertion explains nothing, because it may be harmless.
fn follows_from(effect: Check, cause: Check) -> bool {
    use Check::{Availability, Completed, Converged, Evidence, FinalReads, Flood, Gloomers, Muted, Progress, Stats};
    let stops_nodes = matches!(cause, Completed | Muted | Flood);
    let stops_service = stops_nodes || matches!(cause, Progress | Evidence | Stats);
    let spoils_data = matches!(cause, Check::Workload | Gloomers | Converged);
    let needs_service = matches!(effect, Converged | FinalReads | Evidence | Stats | Availability | Check::Majority);
    let is_explained = stops_service && (needs_service || effect.is_of_challenge())
        || spoils_data && matches!(effect, Converged | FinalReads | Check::Limits)
        || (effect, cause) == (Check::Unread, Check::Threads);
    is_explained && cause.rank() < effect.rank() || stops_nodes && effect == Progress
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_explains_failed_reads_but_not_a_lost_write() {
        assert!(follows_from(Check::FinalReads, Check::Progress) && follows_from(Check::Converged, Check::Workload));
        assert!(!follows_from(Check::Workload, Check::Progress) && !follows_from(Check::Gloomers, Check::Progress));
        assert!(!follows_from(Check::Progress, Check::Workload) && !follows_from(Check::Converged, Check::Facts));
    }
}
