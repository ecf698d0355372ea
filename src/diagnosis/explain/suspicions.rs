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

impl Explanation {
    /// Returns the nodes that this explanation shows as hanging, as leaving a request unanswered, or as sending a
    /// message that was dropped. Nodes that were killed or paused in the meantime are left out.
    #[must_use]
    pub fn suspicions(&self, evidence: &Evidence<'_>) -> Vec<Suspicion> {
        let mut suspicions: Vec<Suspicion> = Vec::new();
        for step in &self.steps {
            let Some((node, stuck_at_us)) = self.suspect(evidence, step) else { continue };
            if suspicions.len() == MAX_NODES || !evidence.is_node(node) || suspicions.iter().any(|it| it.node == node) {
                continue;
            }
            let first_unanswered = evidence.client_backlog(node).arrivals.into_iter().min();
            let mut own = evidence.server_messages().filter(|record| &*record.src == node);
            let first_dropped = own.find(|record| record.is_dropped()).map(|it| it.sent);
            let symptoms = first_unanswered.into_iter().chain(first_dropped).map(|time| evidence.us(time));
            // The trouble with an operation starts at its invocation.
            let since = if self.topic == Topic::NoSuccess { &self.steps[0] } else { step }.time_us;
            let Some(healthy_until_us) = symptoms.chain(since).min() else { continue };
            let since = since.unwrap_or(healthy_until_us);
            if !evidence.faults().has_outage(node, since, stuck_at_us) {
                suspicions.push(Suspicion { node: node.to_owned(), healthy_until_us, stuck_at_us });
            }
        }
        suspicions
    }

    /// Returns the node that a step casts suspicion on, and when that node's threads would be stuck.
    fn suspect<'a>(&self, evidence: &Evidence<'_>, step: &'a ExplanationStep) -> Option<(&'a str, i64)> {
        let timeout = self.steps.iter().find(|it| matches!(it.claim, Claim::Operation { kind: "fail" | "info" }));
        let timeout_us = timeout.and_then(|it| it.time_us).filter(|_| self.topic == Topic::NoSuccess);
        if let Some(StepFact::NeverAnswered { node, .. }) = step.fact() {
            return Some((node, timeout_us.unwrap_or_else(|| evidence.end_us())));
        }
        if let (Claim::Sent { to, .. }, Some(timeout_us)) = (&step.claim, timeout_us)
            && evidence.is_client(to)
            && step.time_us > Some(timeout_us)
        {
            return Some((step.node.as_deref()?, timeout_us));
        }
        let is_dropped = matches!(step.claim, Claim::Sent { fate: Some(Fate::Lost | Fate::Partitioned), .. });
        let is_suspect =
            matches!(self.topic, Topic::Stopped | Topic::Waiting | Topic::Silent) || is_dropped && self.value.is_some();
        Some((step.node.as_deref().filter(|_| is_suspect)?, evidence.end_us()))
    }
}
