//! The failure that a search preserves: its kind, and the explanation that a report gives for it.

use std::mem::{Discriminant, discriminant};

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_simulator::judge::{Check, Failure, FailureKind, Judgement, KindSource, Premise, failures_by_kind};
use gossip_gloomers_simulator::runner::Outcome;

use crate::diagnose::{FinishedTest, explain};
use crate::explain::{Explanation, Hint, ObservedSymptom, Topic, failed_check, stalled_majority};

/// The failure that a search preserves. The judge's kind decides whether another run has it. One kind can come from
/// several bugs, so the explanation must stay the same too.
#[derive(Debug, Clone)]
pub(crate) struct ShrinkGoal {
    pub(crate) kind: FailureKind,
    /// Whether the kind is only that of an undecided check, because the run has no failure.
    is_doubt: bool,
    /// Whether the explanation must be the one that a report shows first. If not, other failures may come and go.
    is_first: bool,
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
    /// its explanation. Returns `None` if the run shows no misbehavior that a smaller test could have.
    pub(crate) fn from_run(
        test: &FinishedTest<'_>,
        judgement: &Judgement,
        wanted: Option<&FailureKind>,
    ) -> Option<(Self, Explanation)> {
        let failures = failures_by_kind(&test.outcome, judgement);
        let first = explain(test, &test.evidence(), judgement).first().cloned();
        let shown = || {
            let related = failures.iter().filter(|(kind, _)| first.as_ref().is_some_and(|it| is_about(it.topic, kind)));
            let named = related.clone().find(|(kind, _)| first.as_ref().is_some_and(|it| names(it, kind, test)));
            named.or_else(|| related.clone().next()).or(failures.first()).map(|(kind, _)| kind.clone())
        };
        let failed = wanted.cloned().or_else(shown);
        let is_doubt = failed.is_none();
        let kind = failed.or_else(|| doubt(first.as_ref()?, judgement))?;
        if kind.needs(Premise::WholeRun) {
            return None;
        }
        // After a failed restart or a stall of the whole cluster, the first explanation may be about something else.
        let is_alone = !kind.is_of(&[Check::Completed]) && !kind.is_cluster_stall() && failures.len() <= 1;
        // A run that ended early does not show which other failures its variants will have.
        let is_alone = is_alone && test.outcome.extended.settled_at.is_none();
        let is_first = is_alone || wanted.is_none() && !kind.is_of(&[Check::Majority]);
        let has_crash = judgement.assessment().is_none();
        let goal = Self { kind, is_doubt, is_first, has_crash, topic: Topic::Cost, error: None, faulty_write: None };
        let shown = if is_first { first } else { goal.explain(test, judgement) }?;
        let faulty_write = shown.hints.iter().find(|hint| blames_a_write(hint)).map(bug_of);
        Some((Self { topic: shown.topic, error: error(&shown).cloned(), faulty_write, ..goal }, shown))
    }

    /// Returns whether a run has the kind. This is cheaper than explaining the run.
    pub(super) fn fits(&self, outcome: &Outcome, judgement: &Judgement) -> bool {
        let mut checks = judgement.assessment().into_iter().flat_map(|it| it.checks.iter().chain(&it.strict_findings));
        if self.is_doubt {
            return checks.any(|it| self.kind.is_of(&[it.check]) && it.verdict() != Verdict::True);
        }
        let has_whole_history = judgement.assessment().is_some() || outcome.has_late_crash();
        (self.has_crash || has_whole_history) && self.kind.find(outcome, judgement).is_some()
    }

    /// Returns the explanation of the goal's kind in a run that [fits](Self::fits).
    pub(crate) fn explain(&self, test: &FinishedTest<'_>, judgement: &Judgement) -> Option<Explanation> {
        let evidence = test.evidence();
        let findings = explain(test, &evidence, judgement);
        if self.is_first {
            return findings.first().cloned();
        }
        let Failure { description, .. } = self.kind.find(&test.outcome, judgement)?;
        if self.kind.is_of(&[Check::Majority]) {
            return stalled_majority(&evidence, &description);
        }
        let is_incidental = |it: &Explanation| self.kind.is_cluster_stall() && it.topic.is_unsuccessful();
        let mut related =
            findings.explanations.iter().filter(|it| is_about(it.topic, &self.kind) && !is_incidental(it));
        let named = related.clone().find(|it| names(it, &self.kind, test));
        Some(named.or_else(|| related.next()).cloned().unwrap_or_else(|| failed_check(&evidence, description)))
    }

    /// Returns whether the explanation of another run is about the same bug.
    pub(super) fn is_shown_by(&self, explanation: &Explanation) -> bool {
        explanation.topic == self.topic && error(explanation) == self.error.as_ref() && !self.has_rival(explanation)
    }

    /// Returns whether the hints of another run's explanation point to another bug of the same kind.
    pub(crate) fn has_rival(&self, Explanation { hints, .. }: &Explanation) -> bool {
        self.faulty_write.is_some_and(|wanted| !hints.is_empty() && hints.iter().all(|it| bug_of(it) != wanted))
    }

    pub(super) fn is_flood(&self) -> bool {
        self.topic == Topic::Flood
    }

    /// Returns whether the failure is that too few operations succeeded. A correct node has that failure too if a test
    /// consists only of its worst moments.
    pub(super) fn is_statistical(&self) -> bool {
        let lacks_successes = self.kind.is_of(&[Check::Evidence]) && self.topic.is_unsuccessful();
        !self.is_doubt && (self.kind.is_of(&[Check::Stats]) || lacks_successes)
    }
}

/// Returns the undecided check of a run whose report starts with `first`, if that is a finding about the nodes. A test
/// can also be undecided because it is too short, too large, or too disturbed by its faults.
fn doubt(first: &Explanation, judgement: &Judgement) -> Option<FailureKind> {
    let check = judgement.assessment()?.not_passed().find(|it| it.check != Check::Plan)?.check;
    let is_vague = matches!(first.topic, Topic::FailedCheck | Topic::Cost | Topic::Exception)
        || first.topic.is_unsuccessful()
        || first.topic == Topic::EMPTY_GRAPH;
    (!is_vague || matches!(check, Check::Progress | Check::Completed)).then(|| FailureKind::of(check, ""))
}

fn error(Explanation { topic, symptom, .. }: &Explanation) -> Option<&ObservedSymptom> {
    matches!(topic, Topic::NoSuccess | Topic::Refused | Topic::MalformedReply | Topic::Silent).then_some(symptom)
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
fn names(Explanation { topic, symptom, steps, .. }: &Explanation, kind: &FailureKind, test: &FinishedTest<'_>) -> bool {
    let is_named = |anomaly: &str| FailureKind::new(kind.source(), anomaly) == *kind;
    if *topic == Topic::Crashed {
        let node = steps.first().and_then(|step| step.node.as_ref());
        let crash = test.outcome.crashes.chunks(1).find(|crash| Some(&crash[0].node) == node);
        return crash.and_then(Failure::of_crashes).is_some_and(|failure| failure.kinds.contains(kind));
    }
    if is_named(topic.name()) {
        return true;
    }
    match symptom {
        ObservedSymptom::Fact(name) => is_named(name),
        ObservedSymptom::Assertion(assertion) => is_named(&assertion.message),
        ObservedSymptom::None | ObservedSymptom::Output(_) | ObservedSymptom::FailedOperation { .. } => false,
    }
}

/// Returns whether a topic can explain why the check of a kind failed.
fn is_about(topic: Topic, kind: &FailureKind) -> bool {
    kind.is_of(match topic {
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
    })
}
