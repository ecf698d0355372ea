//! Decides at which moments the threads of a node are worth looking at for an explanation.

use gossip_gloomers_simulator::network::Fate;

use crate::evidence::{Evidence, RecordExt as _};
use crate::explain::{Claim, Explanation, ExplanationStep, StepFact, Topic};

/// The maximum number of nodes whose threads are shown in one explanation.
const MAX_NODES: usize = 3;

/// A node whose threads may be stuck. Times are in microseconds since the start of the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Suspicion {
    /// The node's ID.
    pub node: String,
    /// The time of the node's first symptom. Before it, the node counts as healthy.
    pub healthy_until_us: i64,
    /// The time at which the threads would be stuck.
    pub stuck_at_us: i64,
}

/// A node that a step casts suspicion on, and when its threads would be stuck.
struct SuspectNode<'a> {
    node: &'a str,
    stuck_at_us: i64,
}

impl SuspectNode<'_> {
    /// Adds the time until which the node was healthy. `cited_us` is the time of the symptom that the explanation
    /// cites. Returns `None` if no symptom has a time, or if an outage explains the symptom.
    fn suspicion(&self, evidence: &Evidence<'_>, cited_us: Option<i64>) -> Option<Suspicion> {
        let Self { node, stuck_at_us } = *self;
        let healthy_until_us = first_symptom_us(evidence, node, cited_us)?;
        if evidence.faults().has_outage(node, cited_us.unwrap_or(healthy_until_us), stuck_at_us) {
            return None;
        }
        Some(Suspicion { node: node.to_owned(), healthy_until_us, stuck_at_us })
    }
}

/// Returns whether a step shows a reply that was sent after its client had given up.
fn is_late_reply(evidence: &Evidence<'_>, step: &ExplanationStep, timeout_us: i64) -> bool {
    let is_reply = matches!(&step.claim, Claim::Sent { to, .. } if evidence.is_client(to));
    is_reply && step.time_us.is_some_and(|sent_us| sent_us > timeout_us)
}

/// Returns the time of a node's earliest symptom: the cited one, an unanswered request, or a dropped message.
fn first_symptom_us(evidence: &Evidence<'_>, node: &str, cited_us: Option<i64>) -> Option<i64> {
    let first_unanswered_us = evidence.client_backlog(node).arrivals.first().map(|arrival| evidence.us(*arrival));
    let first_dropped = evidence.server_messages().find(|it| &*it.src == node && it.is_dropped());
    let first_dropped_us = first_dropped.map(|it| evidence.us(it.sent));
    [cited_us, first_unanswered_us, first_dropped_us].into_iter().flatten().min()
}

impl Explanation {
    /// Returns the nodes that this explanation shows as hanging, as leaving a request unanswered, or as sending a
    /// message that was dropped. Nodes that were killed or paused in the meantime are left out.
    #[must_use]
    pub fn suspicions(&self, evidence: &Evidence<'_>) -> Vec<Suspicion> {
        let mut suspicions: Vec<Suspicion> = Vec::new();
        for step in &self.steps {
            let Some(suspect) = self.suspect(evidence, step) else { continue };
            let is_new = suspicions.iter().all(|known| known.node != suspect.node);
            if is_new && evidence.is_node(suspect.node) {
                suspicions.extend(suspect.suspicion(evidence, self.symptom_us(step)));
            }
            if suspicions.len() == MAX_NODES {
                break;
            }
        }
        suspicions
    }

    /// Returns the time at which the symptom in a step began. An unsuccessful operation counts from its
    /// invocation, which is the first step.
    fn symptom_us(&self, step: &ExplanationStep) -> Option<i64> {
        if self.topic == Topic::NoSuccess { self.steps.first()?.time_us } else { step.time_us }
    }

    /// Returns the node that a step casts suspicion on, and when that node's threads would be stuck.
    fn suspect<'a>(&self, evidence: &Evidence<'_>, step: &'a ExplanationStep) -> Option<SuspectNode<'a>> {
        let timeout_us = self.timeout_us();
        if let Some(StepFact::NeverAnswered { node, .. }) = step.fact() {
            return Some(SuspectNode { node, stuck_at_us: timeout_us.unwrap_or_else(|| evidence.end_us()) });
        }

        let node = step.node.as_deref()?;
        if let Some(timeout_us) = timeout_us
            && is_late_reply(evidence, step, timeout_us)
        {
            Some(SuspectNode { node, stuck_at_us: timeout_us })
        } else if self.suggests_lasting_hang(step) {
            Some(SuspectNode { node, stuck_at_us: evidence.end_us() })
        } else {
            None
        }
    }

    /// Returns whether a step's node may be stuck at the end of the test: the explanation is about a hang, or about a
    /// value whose message the step shows as dropped.
    const fn suggests_lasting_hang(&self, step: &ExplanationStep) -> bool {
        let is_about_hang = matches!(self.topic, Topic::Stopped | Topic::Waiting | Topic::Silent);
        let is_dropped = matches!(step.claim, Claim::Sent { fate: Some(Fate::Lost | Fate::Partitioned), .. });
        let is_dropped_value = self.value.is_some() && is_dropped;
        is_about_hang || is_dropped_value
    }

    /// Returns the time at which the operation failed or timed out, if the explanation is about such an operation.
    fn timeout_us(&self) -> Option<i64> {
        if self.topic != Topic::NoSuccess {
            return None;
        }
        self.steps.iter().find(|step| matches!(step.claim, Claim::Operation { kind: "fail" | "info" }))?.time_us
    }
}
