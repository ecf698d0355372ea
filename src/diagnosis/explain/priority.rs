//! Puts all explanations of a run into the order of a report. The shrinker preserves the first one.

use gossip_gloomers_simulator::judge::{AddedFindings, AnomalyRow};

use super::failures::FailedOperations;
use super::{
    Evidence, ExplainedAnomalies, Explanation, MAX_EXPLAINED, Topic, assertions, clients, crashes, flood, muted,
    reported, requests, stuck, topology,
};

/// The key by which explanations are sorted. Those before [`Self::Strict`] decide Maelstrom's verdict, or may have
/// caused what decides it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// A crash or a flood, from which every other finding may follow.
    Breakdown,
    /// A violated assertion or fact, which shows a bug closest to its source.
    Violation,
    /// A node that was muted or has stopped working.
    BrokenNode,
    /// An anomaly in the history.
    Anomaly,
    /// A finding of the user's checker.
    Added,
    /// Operations that had to succeed, and did not.
    NoSuccess,
    /// A finding that a small test of a correct node can have too.
    Inconclusive,
    /// An anomaly that only the strict checks count.
    Strict,
    /// Failed operations that fail no check.
    OtherFailure,
    /// An exception without a visible effect.
    Exception,
}

#[derive(Default)]
struct RankedExplanations(Vec<(Priority, Explanation)>);

impl RankedExplanations {
    fn add(&mut self, priority: Priority, explanations: impl IntoIterator<Item = Explanation>) {
        for explanation in explanations {
            let is_inconclusive = priority == Priority::Anomaly && explanation.topic == Topic::EMPTY_GRAPH;
            self.0.push((if is_inconclusive { Priority::Inconclusive } else { priority }, explanation));
        }
    }

    /// Returns the position and the priority of the explanation that will come first.
    fn first(&self) -> Option<(usize, Priority)> {
        self.0.iter().map(|(priority, _)| *priority).enumerate().min_by_key(|(_, priority)| *priority)
    }

    /// Adds exceptions without a visible effect. They may be harmless, so they never precede what decides the verdict.
    /// The latest comes second, because it is the least likely to be part of a normal start.
    fn add_exceptions(&mut self, mut exceptions: Vec<Explanation>) {
        let Some(latest) = exceptions.pop() else { return };
        match self.first() {
            Some((position, first)) if first <= Priority::Strict => {
                self.0.insert(position + 1, (first.max(Priority::BrokenNode), latest));
            }
            Some(_) | None => self.0.push((Priority::Strict, latest)),
        }
        self.add(Priority::Exception, exceptions);
    }
}

/// Returns whether all events of an explanation follow the history, so that they cannot have caused an anomaly in it.
fn follows_history(evidence: &Evidence<'_>, explanation: &Explanation) -> bool {
    let Some(end_us) = evidence.setting.history_end_us else { return false };
    explanation.steps.iter().filter_map(|step| step.time_us).min().is_some_and(|first_us| first_us >= end_us)
}

/// Combines the explained `cases` of the workload's checker with all other findings of the run.
pub(super) fn combine(evidence: &Evidence<'_>, cases: ExplainedAnomalies, added: AddedFindings) -> ExplainedAnomalies {
    let mut anomalies = cases.explanations;
    let mut strict = anomalies.split_off(cases.decisive);
    strict.sort_by_cached_key(|it| !it.topic.anomaly_row().is_some_and(AnomalyRow::misses_challenge));
    let FailedOperations { decisive: unserved, refused, malformed, others: other_failures } =
        FailedOperations::explain(evidence);
    strict.splice(..0, malformed);
    if evidence.setting.settled_at_ns.is_some() {
        // The rest of the test might have had the missing dependencies.
        anomalies.retain(|it| it.topic != Topic::EMPTY_GRAPH);
    }
    let (exceptions, stuck): (Vec<_>, Vec<_>) =
        stuck::explain(evidence).into_iter().partition(|it| it.topic == Topic::Exception);
    // A crashed node serves no requests and a correct follower refuses them, so a strict anomaly says more.
    let is_expected = |it| !evidence.journal.crashes().is_empty() || requests::may_be_from_follower(evidence, it);
    let are_failures_expected = !unserved.is_empty() && unserved.iter().all(is_expected);

    let mut ranking = RankedExplanations::default();
    ranking.add(Priority::Breakdown, crashes::explain(evidence));
    ranking.add(Priority::Breakdown, clients::failure(evidence));
    ranking.add(Priority::Breakdown, flood::explain(evidence));
    for broken in muted::explain(evidence).chain(stuck) {
        let priority = if follows_history(evidence, &broken) { Priority::Strict } else { Priority::BrokenNode };
        ranking.add(priority, [broken]);
    }
    ranking.add(Priority::NoSuccess, unserved);
    ranking.add(Priority::Inconclusive, refused);
    ranking.add(Priority::Anomaly, anomalies);
    // An inconclusive finding never comes first if there is another.
    let is_inconclusive = matches!(ranking.first(), Some((_, Priority::Inconclusive)));
    ranking.add(if is_inconclusive || are_failures_expected { Priority::Anomaly } else { Priority::Strict }, strict);
    ranking.add(if is_inconclusive { Priority::NoSuccess } else { Priority::OtherFailure }, other_failures);
    for (priority, explanation) in &mut ranking.0 {
        if *priority <= Priority::Strict {
            topology::add_hint(evidence, explanation);
        }
    }
    ranking.add_exceptions(exceptions);

    let built_in = ranking.0.len();
    ranking.add(Priority::Violation, assertions::violated_assertions(evidence));
    ranking.add(Priority::Violation, reported::violated_facts(evidence));
    ranking.add(Priority::Added, added.paragraphs.into_iter().map(|it| Explanation::with_operations(evidence, it)));
    let mut all = ranking.0;
    let of_user = all.len() - built_in;

    all.sort_by_key(|(priority, _)| *priority);
    // The user's checks limit their findings themselves, so only the others are cut, from the end.
    let mut kept = 0;
    all.retain(|(priority, _)| {
        if matches!(priority, Priority::Violation | Priority::Added) {
            return true;
        }
        kept += 1;
        kept <= MAX_EXPLAINED
    });
    ExplainedAnomalies {
        omitted: cases.omitted + added.omitted + built_in.saturating_sub(MAX_EXPLAINED),
        decisive: all.iter().filter(|(priority, _)| *priority < Priority::Strict).count(),
        strict: all.iter().filter(|(priority, _)| *priority == Priority::Strict).count(),
        has_workload_anomalies: cases.has_workload_anomalies || of_user > 0,
        explanations: all.into_iter().map(|(_, explanation)| explanation).collect(),
    }
}
