//! Picks the finding that a search preserves, in a run that may have several kinds of failure.

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_simulator::judge::{Check, FailureKind, Judgement, Signature, failures_by_kind};

use crate::diagnose::{FinishedTest, explain};
use crate::explain::{Explanation, Topic, failed_check};

/// The finding that a search preserves.
#[derive(Debug, Clone, Copy)]
pub(super) enum ShrinkGoal<'a> {
    /// The finding that a report shows first. If there is a kind, the test must have it too.
    First(Option<&'a FailureKind>),
    /// The finding of one kind among several, wherever a report shows it.
    Among(&'a FailureKind),
}

impl<'a> ShrinkGoal<'a> {
    pub(super) fn of(test: &FinishedTest<'_>, judgement: &Judgement, kind: Option<&'a FailureKind>) -> Self {
        // After a failed restart or a stall of the whole cluster, the first explanation may be about something else.
        let is_first = |kind: &FailureKind| {
            kind.check() != Check::Completed.name()
                && *kind != FailureKind::of_cluster_stall()
                && failures_by_kind(&test.outcome, judgement).len() <= 1
        };
        kind.filter(|kind| !is_first(kind)).map_or(Self::First(kind), Self::Among)
    }

    /// Returns the explanation of the finding in a run, or `None` if the run lacks the kind.
    pub(super) fn explain(self, test: &FinishedTest<'_>, judgement: &Judgement) -> Option<Explanation> {
        let failure = match self {
            Self::First(None) => None,
            Self::First(Some(kind)) | Self::Among(kind) => Some(kind.find(&test.outcome, judgement)?),
        };
        let evidence = test.evidence();
        let findings = explain(test, &evidence, judgement);
        let (Self::Among(kind), Some(failure)) = (self, failure) else { return findings.first().cloned() };
        let is_stall = *kind == FailureKind::of_cluster_stall();
        let mut related = findings
            .explanations
            .iter()
            .filter(|it| is_about_check(it.topic, &failure.signature) && !(is_stall && it.topic.is_unsuccessful()));
        let named = related.clone().find(|it| failure.signature.anomalies().any(|anomaly| names(it, anomaly)));
        Some(named.or_else(|| related.next()).cloned().unwrap_or_else(|| failed_check(&evidence, failure.to_string())))
    }
}

/// Returns whether an explanation is about the anomaly with this name.
fn names(Explanation { topic, symptom, .. }: &Explanation, anomaly: &str) -> bool {
    topic.name() == anomaly
        || *topic == Topic::Fact && symptom == anomaly
        || *topic == Topic::Crashed && symptom.ends_with(&format!(" {anomaly}"))
        || *topic == Topic::Assertion && symptom.ends_with(&format!(" \"{}\"", one_line(anomaly)))
}

/// Returns whether a topic can explain why the check of a signature failed.
fn is_about_check(topic: Topic, signature: &Signature) -> bool {
    let checks: &[Check] = match topic {
        Topic::Crashed => return signature.is_crash(),
        Topic::Client => &[Check::Completed],
        Topic::Flood => &[Check::Completed, Check::Flood],
        Topic::Muted => &[Check::Muted],
        Topic::DataRace => &[Check::Races],
        Topic::Assertion => &[Check::Assertions],
        Topic::Fact => &[Check::Facts],
        Topic::Silent | Topic::Waiting | Topic::Stopped | Topic::NoSuccess | Topic::Refused => {
            &[Check::Progress, Check::Evidence, Check::Stats, Check::Availability]
        }
        Topic::Anomaly(_) => &[Check::Workload, Check::Gloomers, Check::Checker],
        Topic::WrongEcho | Topic::WrongSum | Topic::DuplicateId | Topic::NotLinearizable | Topic::Vanished => {
            &Check::OF_HISTORY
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
    checks.iter().any(|check| signature.is_of(*check))
}
