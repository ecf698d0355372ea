//! The failure that a search preserves: its kind, and the explanation that a report gives for it.

use std::mem::{Discriminant, discriminant};

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_simulator::judge::{Check, Failure, FailureKind, Judgement, KindSource, Premise, failures_by_kind};
use gossip_gloomers_simulator::runner::Outcome;

use crate::diagnose::{FinishedTest, explain};
use crate::explain::{Explanation, Hint, ObservedSymptom, StallFailure, Topic, failed_check, stalled_majority};

/// The failure that a search preserves. The judge's kind decides whether another run has it. One kind can come from
/// several bugs, so the explanation must stay the same too.
#[derive(Debug, Clone)]
pub(crate) struct ShrinkGoal {
    pub(crate) kind: FailureKind,
    /// Whether the kind is only that of a check with an unknown verdict, because the run has no failure.
    is_unknown: bool,
    /// Whether the explanation must be the one that a report shows first. If not, other failures may come and go.
    must_lead_report: bool,
    /// Whether a node crashed in the original run. Otherwise none may crash during a variant's history.
    pub(super) has_crash: bool,
    topic: Topic,
    /// The error code or the exception, if the explanation is about one.
    error: Option<ObservedSymptom>,
    /// The [bug](bug_of) of the first hint that [blames a write](blames_a_write).
    faulty_write: Option<Discriminant<Hint>>,
}

impl ShrinkGoal {
    /// Returns the goal for the `wanted` kind, or else for the finding that the run's report shows first, together with
    /// its explanation. Returns `None` if the run shows no misbehavior that a smaller test could have, or if that
    /// misbehavior has no explanation.
    pub(crate) fn from_run(
        test: &FinishedTest<'_>,
        judgement: &Judgement,
        wanted: Option<&FailureKind>,
    ) -> Option<(Self, Explanation)> {
        let failures = failures_by_kind(&test.outcome, judgement);
        let leading = explain(test, &test.evidence(), judgement).first().cloned();

        let failed_kind = wanted.or_else(|| reported_kind(&failures, leading.as_ref(), test));
        let kind = match failed_kind {
            Some(kind) => kind.clone(),
            // No check failed, but one may be unknown because of the nodes.
            None => unknown_kind(leading.as_ref()?, judgement)?,
        };
        // No smaller test can show a failure that is judged over the whole run.
        if kind.needs(Premise::WholeRun) {
            return None;
        }

        // The report's leading explanation describes the kind if the kind was derived from it or has no competitor.
        let must_lead_report = is_chosen_by_report(&kind, wanted) || is_only_finding(&kind, &failures, &test.outcome);
        let finding = if must_lead_report { leading? } else { explain_kind(&kind, test, judgement)? };

        let goal = Self {
            kind,
            is_unknown: failed_kind.is_none(),
            must_lead_report,
            has_crash: judgement.assessment().is_none(),
            topic: finding.topic,
            error: error_symptom(&finding).cloned(),
            faulty_write: finding.hints.iter().find(|hint| blames_a_write(hint)).map(bug_of),
        };
        Some((goal, finding))
    }

    /// Returns whether a run has the goal's kind of failure. Only the verdicts are examined, which is cheaper than
    /// explaining the run.
    pub(super) fn fits(&self, outcome: &Outcome, judgement: &Judgement) -> bool {
        if self.is_unknown {
            // The original run only left the check unknown, so any verdict other than a pass matches.
            let Some(assessment) = judgement.assessment() else { return false };
            let mut checks = assessment.checks.iter().chain(&assessment.strict_findings);
            return checks.any(|it| self.kind.is_of(&[it.check]) && it.verdict() != Verdict::True);
        }
        // A crash that cuts the history short disqualifies a variant, unless the original run crashed too.
        let has_whole_history = judgement.assessment().is_some() || outcome.has_late_crash();
        (self.has_crash || has_whole_history) && self.kind.find(outcome, judgement).is_some()
    }

    /// Returns the explanation of the goal's kind in a run that [fits](Self::fits).
    pub(crate) fn explain(&self, test: &FinishedTest<'_>, judgement: &Judgement) -> Option<Explanation> {
        if self.must_lead_report {
            explain(test, &test.evidence(), judgement).first().cloned()
        } else {
            explain_kind(&self.kind, test, judgement)
        }
    }

    /// Returns whether the explanation of another run is about the same bug.
    pub(super) fn is_shown_by(&self, explanation: &Explanation) -> bool {
        explanation.topic == self.topic
            && error_symptom(explanation) == self.error.as_ref()
            && !self.hints_at_other_bug(explanation)
    }

    /// Returns whether the hints of another run's explanation point to another bug of the same kind.
    pub(crate) fn hints_at_other_bug(&self, Explanation { hints, .. }: &Explanation) -> bool {
        let Some(original_bug) = self.faulty_write else { return false };
        !hints.is_empty() && hints.iter().all(|hint| bug_of(hint) != original_bug)
    }

    pub(super) fn is_flood(&self) -> bool {
        self.topic == Topic::Flood
    }

    /// Returns whether the failure is that too few operations succeeded. A correct node has that failure too if a test
    /// consists only of its worst moments.
    pub(super) fn is_statistical(&self) -> bool {
        let lacks_successes = self.kind.is_of(&[Check::Evidence]) && self.topic.is_unsuccessful();
        !self.is_unknown && (self.kind.is_of(&[Check::Stats]) || lacks_successes)
    }
}

/// Explains one kind of failure of a run, without source lines. Returns `None` if the run does not have it, or if it is
/// judged over the whole run, so that its description says all that is known.
pub fn finding_of_kind(test: &FinishedTest<'_>, judgement: &Judgement, kind: &FailureKind) -> Option<Explanation> {
    let failure = kind.find(&test.outcome, judgement)?;
    let (_, finding) = ShrinkGoal::from_run(test, judgement, Some(kind))?;
    let KindSource::Check(check) = kind.source() else { return Some(finding) };
    let with_traffic =
        StallFailure::of(check, &failure.description).and_then(|it| it.with_traffic(&test.evidence(), &finding));
    Some(with_traffic.unwrap_or(finding))
}

/// Returns the kind of failure that best matches the `leading` explanation of a report: the kind that it names, or else
/// one of a related check, or else the first kind.
fn reported_kind<'a>(
    failures: &'a [(FailureKind, Failure)],
    leading: Option<&Explanation>,
    test: &FinishedTest<'_>,
) -> Option<&'a FailureKind> {
    let (first_kind, _) = failures.first()?;
    let Some(leading) = leading else { return Some(first_kind) };

    let related: Vec<_> = failures.iter().map(|(kind, _)| kind).filter(|kind| is_about(leading.topic, kind)).collect();
    if let Some(named) = related.iter().find(|kind| names_kind(leading, kind, test)) {
        return Some(named);
    }
    Some(related.first().copied().unwrap_or(first_kind))
}

/// Returns whether the goal's `kind` stands for the report's leading explanation, as it does if no kind was `wanted`.
fn is_chosen_by_report(kind: &FailureKind, wanted: Option<&FailureKind>) -> bool {
    // A stalled majority has an explanation of its own, whatever the report starts with.
    wanted.is_none() && !kind.is_of(&[Check::Majority])
}

/// Returns whether no other finding can precede this kind in the report on a run with these `failures`.
fn is_only_finding(kind: &FailureKind, failures: &[(FailureKind, Failure)], outcome: &Outcome) -> bool {
    // After a failed restart or a stall of the whole cluster, the first explanation may be about something else.
    if kind.is_of(&[Check::Completed]) || kind.is_cluster_stall() {
        return false;
    }
    // A run that ended early does not show which other failures its variants will have.
    failures.len() <= 1 && outcome.extended.settled_at.is_none()
}

/// Explains one kind of failure, if the run has it. Prefers the explanation that names the kind, then one about its
/// check, and then the check's own description.
fn explain_kind(kind: &FailureKind, test: &FinishedTest<'_>, judgement: &Judgement) -> Option<Explanation> {
    let evidence = test.evidence();
    let Failure { description, .. } = kind.find(&test.outcome, judgement)?;
    // The search by topic below cannot find a stalled majority, which has only the generic topic `FailedCheck`.
    if kind.is_of(&[Check::Majority]) {
        return stalled_majority(&evidence, &description);
    }

    let mut related = explain(test, &evidence, judgement).explanations;
    related.retain(|it| is_about(it.topic, kind));
    if kind.is_cluster_stall() {
        // Single operations that did not succeed are incidental to such a stall.
        related.retain(|it| !it.topic.is_unsuccessful());
    }
    let best = related.iter().find(|it| names_kind(it, kind, test)).or(related.first());
    Some(best.cloned().unwrap_or_else(|| failed_check(&evidence, description)))
}

/// For a run without a failed check, returns the first check that did not pass as the failure kind to preserve.
///
/// Returns `None` if neither the check nor the report's `leading` explanation points at the nodes. The test may then
/// just have been too short, too large, or too disturbed by its faults.
fn unknown_kind(leading: &Explanation, judgement: &Judgement) -> Option<FailureKind> {
    let assessment = judgement.assessment()?;
    // The check `plan` only says that a step had no effect, which is no misbehavior of the nodes.
    let check = assessment.not_passed().map(|it| it.check).find(|check| *check != Check::Plan)?;

    let is_check_of_nodes = matches!(check, Check::Progress | Check::Completed);
    let points_at_nodes = is_check_of_nodes || !is_vague(leading.topic);
    if points_at_nodes { Some(FailureKind::of(check, "")) } else { None }
}

/// Returns whether an explanation of this topic leaves open whether the nodes misbehaved.
fn is_vague(topic: Topic) -> bool {
    matches!(topic, Topic::FailedCheck | Topic::Cost | Topic::Exception)
        || topic.is_unsuccessful()
        || topic == Topic::EMPTY_GRAPH
}

/// Returns the error code or the exception, if the explanation is about one.
fn error_symptom(Explanation { topic, symptom, .. }: &Explanation) -> Option<&ObservedSymptom> {
    let is_about_error = matches!(topic, Topic::NoSuccess | Topic::Refused | Topic::MalformedReply | Topic::Silent);
    if is_about_error { Some(symptom) } else { None }
}

/// Returns whether a hint shows how data was destroyed. A stale read can cause the same anomaly with fewer operations,
/// and would take the place of that bug. Other hints may change, because one bug has different ones in different tests.
const fn blames_a_write(hint: &Hint) -> bool {
    matches!(
        hint,
        Hint::LostUpdates { .. }
            | Hint::InitRaces { .. }
            | Hint::AddedTwice { .. }
            | Hint::ValueNeverStored { .. }
            | Hint::IdAfterFailedCas { .. }
            | Hint::WrittenBeforeAbort { .. }
    )
}

/// Identifies the bug that a hint points to. A cas that consists of a read and a write is one way to lose updates.
const fn bug_of(hint: &Hint) -> Discriminant<Hint> {
    discriminant(if matches!(hint, Hint::CasAsReadAndWrite { .. }) { &Hint::LostUpdates { count: 0 } } else { hint })
}

/// Returns whether an explanation is about exactly this kind, and not only about its check.
fn names_kind(explanation: &Explanation, kind: &FailureKind, test: &FinishedTest<'_>) -> bool {
    if explanation.topic == Topic::Crashed {
        return explained_crash(explanation, &test.outcome).is_some_and(|failure| failure.kinds.contains(kind));
    }

    let is_named = |anomaly: &str| FailureKind::new(kind.source(), anomaly) == *kind;
    if is_named(explanation.topic.name()) {
        return true;
    }
    match &explanation.symptom {
        ObservedSymptom::Fact(name) => is_named(name),
        ObservedSymptom::Assertion(assertion) => is_named(&assertion.message),
        ObservedSymptom::None | ObservedSymptom::Output(_) | ObservedSymptom::FailedOperation { .. } => false,
    }
}

/// Returns the failure for the crash that an explanation is about. All crashes share one topic, so the crash is
/// identified by the node of the first step.
fn explained_crash(explanation: &Explanation, outcome: &Outcome) -> Option<Failure> {
    let node = explanation.steps.first()?.node.as_ref()?;
    let crash = outcome.crashes.iter().find(|crash| crash.node == *node)?;
    Failure::of_crashes(std::slice::from_ref(crash))
}

/// Returns whether a topic can explain why the check of a kind failed.
fn is_about(topic: Topic, kind: &FailureKind) -> bool {
    let checks: &[Check] = match topic {
        Topic::Crashed => return kind.source() == KindSource::Crash || *kind == FailureKind::of_late_crash(),
        Topic::Client => &[Check::Completed],
        Topic::Flood => &[Check::Completed, Check::Flood],
        Topic::Muted => &[Check::Muted],
        Topic::DataRace => &[Check::Races],
        Topic::Assertion => &[Check::Assertions],
        Topic::Fact => &[Check::Facts],
        Topic::Silent | Topic::Waiting | Topic::Stopped | Topic::NoSuccess | Topic::Refused => {
            &[Check::Progress, Check::Evidence, Check::Stats, Check::Availability]
        }
        Topic::MalformedReply => &[Check::Replies, Check::Progress, Check::Evidence, Check::Stats, Check::Availability],
        Topic::Impossible => &[Check::Workload, Check::Gloomers, Check::Evidence],
        Topic::Anomaly(_) => &[Check::Workload, Check::Gloomers, Check::Checker],
        Topic::WrongEcho | Topic::WrongSum | Topic::DuplicateId | Topic::NotLinearizable | Topic::Vanished => {
            return kind.is_of_history();
        }
        Topic::Exception
        | Topic::FailedCheck
        | Topic::Operation
        | Topic::Node
        | Topic::Journey
        | Topic::Id
        | Topic::Cost
        | Topic::Unreached
        | Topic::Cause { .. } => &[],
    };
    kind.is_of(checks)
}
