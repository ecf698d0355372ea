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

/// Returns the time of a node's earliest symptom: the step, a request that it never answered, or a dropped message.
fn first_symptom_us(evidence: &Evidence<'_>, node: &str, step: &ExplanationStep) -> Option<i64> {
    let first_unanswered_us = evidence.client_backlog(node).arrivals.first().map(|arrival| evidence.us(*arrival));
    let first_dropped = evidence.server_messages().find(|it| &*it.src == node && it.is_dropped());
    let first_dropped_us = first_dropped.map(|it| evidence.us(it.sent));
    [step.time_us, first_unanswered_us, first_dropped_us].into_iter().flatten().min()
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
                suspicions.extend(self.date_suspicion(evidence, step, &suspect));
            }
            if suspicions.len() == MAX_NODES {
                break;
            }
        }
        suspicions
    }

    /// Finds the time of a suspect's first symptom. Returns `None` if there is none, or if an outage explains the step.
    fn date_suspicion(
        &self,
        evidence: &Evidence<'_>,
        step: &ExplanationStep,
        suspect: &SuspectNode<'_>,
    ) -> Option<Suspicion> {
        let SuspectNode { node, stuck_at_us } = *suspect;
        // A failed operation is dated by its invocation, which is the first step.
        let symptom_step = if self.topic == Topic::NoSuccess { &self.steps[0] } else { step };
        let healthy_until_us = first_symptom_us(evidence, node, symptom_step)?;

        let step_us = symptom_step.time_us.unwrap_or(healthy_until_us);
        if evidence.faults().has_outage(node, step_us, stuck_at_us) {
            return None;
        }
        Some(Suspicion { node: node.to_owned(), healthy_until_us, stuck_at_us })
    }

    /// Returns the node that a step casts suspicion on, and when that node's threads would be stuck.
    fn suspect<'a>(&self, evidence: &Evidence<'_>, step: &'a ExplanationStep) -> Option<SuspectNode<'a>> {
        let timeout_us = self.timeout_us();
        if let Some(StepFact::NeverAnswered { node, .. }) = step.fact() {
            return Some(SuspectNode { node, stuck_at_us: timeout_us.unwrap_or_else(|| evidence.end_us()) });
        }

        // A node that replied too late may have been stuck when the client gave up.
        let node = step.node.as_deref()?;
        let is_reply = matches!(&step.claim, Claim::Sent { to, .. } if evidence.is_client(to));
        if is_reply
            && let Some(timeout_us) = timeout_us
            && step.time_us.is_some_and(|sent_us| sent_us > timeout_us)
        {
            return Some(SuspectNode { node, stuck_at_us: timeout_us });
        }

        let is_about_hang = matches!(self.topic, Topic::Stopped | Topic::Waiting | Topic::Silent);
        let is_dropped_value = self.value.is_some()
            && matches!(step.claim, Claim::Sent { fate: Some(Fate::Lost | Fate::Partitioned), .. });
        if is_about_hang || is_dropped_value {
            Some(SuspectNode { node, stuck_at_us: evidence.end_us() })
        } else {
            None
        }
    }

    /// Returns the time at which the operation failed or timed out, if the explanation is about such an operation.
    fn timeout_us(&self) -> Option<i64> {
        if self.topic != Topic::NoSuccess {
            return None;
        }
        self.steps.iter().find(|step| matches!(step.claim, Claim::Operation { kind: "fail" | "info" }))?.time_us
    }
}
