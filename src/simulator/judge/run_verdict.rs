//! Decides whether one run of a swarm or a regression test counts as a pass.

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_runtime::time::Duration;

use super::evidence_checks::first_success;
use super::{Assessment, Failure, FailureKind, Judgement, KnownKinds, Mode, Need, RequiredBy, failures_by_kind};
use crate::nemesis::{Fault, FaultSpans, SpanKind};
use crate::runner::{NoVerdict, Outcome, TestConfig};

/// The verdict on one run of a swarm or a regression test. Unlike in a plain test, a run that was cut short fails,
/// and a pass needs evidence that the run could have shown the bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunVerdict {
    Passed {
        /// Whether the run is that of a plan whose partitions dropped nothing.
        has_idle_partition: bool,
    },
    Failed(Failure),
    Unknown {
        reason: String,
        /// Whether the user's checker gave no usable answer, an assertion or a fact could not be read, or a failure in
        /// real time did not recur. That may hide the very failure that shows a bug, so other runs cannot make up for
        /// it.
        is_broken: bool,
    },
}

impl RunVerdict {
    /// Judges a run of a test with these `needs`, and sets the `known` kinds of failure aside.
    pub fn of(
        config: &TestConfig,
        outcome: &Outcome,
        judgement: &Judgement,
        needs: &[Need],
        known: &KnownKinds,
    ) -> Self {
        if let Some(NoVerdict { reason, is_broken }) = outcome.extended.no_verdict.clone() {
            return Self::Unknown { reason, is_broken };
        }

        let (known_failures, new_failures): (Vec<_>, Vec<_>) = failures_by_kind(outcome, judgement)
            .into_iter()
            .partition(|(kind, failure)| known.contains(kind, &failure.aliases));
        let Some((_, first_new)) = new_failures.first() else {
            return Self::without_new_failure(config, outcome, judgement, needs, &known_failures);
        };

        // If the nodes only refused the writes of a plan, the run neither reached the saved bug nor showed a new one.
        let mode = Mode::of(config);
        let only_lacks_success = new_failures.iter().all(|(kind, _)| kind.is_lack_of_success());
        if mode.is_plan
            && only_lacks_success
            && needs.contains(&Need::Write)
            && let Some(reason) = Need::Write.missing(config, mode, outcome)
        {
            return Self::Unknown { reason, is_broken: false };
        }

        // Prefer the failure that a plain test would report, unless that may be a known one.
        if known_failures.is_empty()
            && let Some(failure) = judgement.failure()
        {
            return Self::Failed(failure);
        }
        Self::Failed(first_new.clone())
    }

    /// Judges a run that has only known failures, if any. It passes unless a further failure may have gone unnoticed.
    fn without_new_failure(
        config: &TestConfig,
        outcome: &Outcome,
        judgement: &Judgement,
        needs: &[Need],
        known_failures: &[(FailureKind, Failure)],
    ) -> Self {
        let Some(assessment) = judgement.assessment() else {
            let (kind, _) = known_failures.first().expect("a run without an assessment has a failure");
            return Self::Unknown { reason: describe_hiding(kind), is_broken: false };
        };

        let mode = Mode::of(config);
        let doubt = hiding_failure(outcome, known_failures)
            .or_else(|| unknown_check(outcome, assessment))
            .or_else(|| missing_exercise(config, mode, outcome, needs));
        match doubt {
            Some(reason) => Self::Unknown { reason, is_broken: assessment.results.has_broken_check() },
            None => Self::Passed { has_idle_partition: mode.is_plan && !idle_partition_ends(outcome).is_empty() },
        }
    }

    pub const fn is_pass(&self) -> bool {
        matches!(self, Self::Passed { .. })
    }

    pub const fn failure(&self) -> Option<&Failure> {
        if let Self::Failed(failure) = self { Some(failure) } else { None }
    }
}

/// Describes the first known failure that may have hidden others. In a run that was cut short, any failure may have.
fn hiding_failure(outcome: &Outcome, known_failures: &[(FailureKind, Failure)]) -> Option<String> {
    let was_cut_short = outcome.aborted_by.is_some();
    let mut kinds = known_failures.iter().map(|(kind, _)| kind);
    kinds.find(|kind| was_cut_short || kind.row().is_some_and(|row| row.hides_failures)).map(describe_hiding)
}

/// Describes why a run could not have reached its bug: its plan tested nothing, or one of its `needs` was not met.
fn missing_exercise(config: &TestConfig, mode: Mode, outcome: &Outcome, needs: &[Need]) -> Option<String> {
    if mode.is_plan
        && let Some(reason) = untested_plan(outcome)
    {
        return Some(reason.to_owned());
    }
    needs.iter().find_map(|need| need.missing(config, mode, outcome))
}

fn describe_hiding(known: &FailureKind) -> String {
    format!("the known failure {known} kept the run from being checked; fix that one first")
}

/// Describes a check that could not decide, preferably one that the user has written.
fn unknown_check(outcome: &Outcome, assessment: &Assessment) -> Option<String> {
    let unknown: Vec<_> = assessment.not_passed().filter(|it| it.verdict() == Verdict::Unknown).collect();
    let users_check = unknown.iter().find(|it| it.check.row().required_by == RequiredBy::User);
    if let Some(check) = users_check.or(unknown.first()) {
        return Some(check.reason());
    }

    // A check of facts or assertions with a known violation counts as failed, not as unknown, although the input
    // that it could not read may hide a new violation.
    describe_unreadable_input(outcome, assessment)
}

/// Describes a fact or an assertion that could not be read. The caller must have ruled out a broken checker program,
/// which is the only other kind of broken check.
fn describe_unreadable_input(outcome: &Outcome, assessment: &Assessment) -> Option<String> {
    if let Some(facts) = &outcome.extended.facts
        && let Some(reason) = facts.describe_malformed()
    {
        Some(reason)
    } else if assessment.results.has_broken_check() {
        Some("an assertion could not be read".to_owned())
    } else {
        None
    }
}

/// Describes why the run of a plan has tested nothing, if that is so.
fn untested_plan(outcome: &Outcome) -> Option<&'static str> {
    // The request log also covers the fault-free period after the plan, in which working nodes must succeed.
    if !outcome.requests.has_success() {
        return Some("no operation succeeded, not even after the plan");
    }
    if partitions_came_too_early(outcome) {
        return Some(
            "the plan's partition was over before the nodes began to serve, and it dropped nothing; if they start \
             more slowly now, save a new test with a swarm",
        );
    }
    None
}

/// Returns whether the run had partitions, and all of them dropped nothing and healed before the nodes began to serve.
/// Dropping nothing is not enough by itself, because a correct node may send nothing during a partition.
fn partitions_came_too_early(outcome: &Outcome) -> bool {
    let Some(serving_since) = first_success(outcome) else { return false };
    let ends = idle_partition_ends(outcome);
    !ends.is_empty() && ends.iter().all(|end| end.is_some_and(|healed| healed < serving_since))
}

/// If the run's partitions were all idle, meaning that none dropped a message, returns the time at which each healed.
/// An element is `None` if its partition never healed.
///
/// Returns an empty list if any partition dropped a message, or if the run had no partition.
fn idle_partition_ends(outcome: &Outcome) -> Vec<Option<Duration>> {
    let has_dropped = outcome.extended.effective_faults.iter().any(|it| Fault::named(it.name).is_some_and(Fault::cuts));
    if has_dropped {
        return Vec::new();
    }
    let spans = FaultSpans::of(&outcome.history);
    let cuts = spans.all().iter().filter(|span| matches!(span.kind, SpanKind::Injected(fault) if fault.cuts()));
    cuts.map(|span| span.over().map(|over| over.at)).collect()
}
