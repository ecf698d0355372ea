//! Points out a broadcast node that has had no `topology` since its restart.

use crate::evidence::Evidence;
use crate::explain::{Claim, Explanation, ExplanationStep, Hint, StepFact};

/// Adds a leading hint if a step shows an action of a node that was restarted and got no new `topology` message.
pub(super) fn add_hint(evidence: &Evidence<'_>, explanation: &mut Explanation) {
    let Some(hint) = find_hint(evidence, &explanation.steps) else { return };
    // The hint says why the node sent nothing, so the vaguer remarks on that silence are removed.
    explanation.steps.retain(|step| !matches!(step.fact(), Some(StepFact::LossNotTraceable)));
    explanation.hints.retain(|other| !matches!(other, Hint::NoCommunication { .. }));
    explanation.hints.insert(0, hint);
}

/// Returns the hint for the first action that has one. The hint rests on the absence of messages to peers.
fn find_hint(evidence: &Evidence<'_>, steps: &[ExplanationStep]) -> Option<Hint> {
    let has_peers = evidence.setting.nodes.len() > 1;
    let is_all_traffic_known = evidence.journal.is_complete() && !evidence.has_socket_data();
    if !has_peers || !is_all_traffic_known {
        return None;
    }
    let mut actions = steps.iter().filter(|step| !matches!(step.claim, Claim::Lacks | Claim::NotSent | Claim::Outage));
    actions.find_map(|step| hint_for_step(evidence, step))
}

/// Returns a hint if the step's node had been restarted, got no second `topology`, and never contacted a node again.
fn hint_for_step(evidence: &Evidence<'_>, step: &ExplanationStep) -> Option<Hint> {
    let node = step.node.as_deref()?;
    let step_us = step.time_us?;
    let last_kill = evidence.faults().kills_overlapping(node, 0, step_us).last()?;
    let restarted_us = last_kill.to_us.filter(|us| *us <= step_us)?;

    let has_single_topology = evidence.sent_to(node).filter(|it| it.header.kind_or_empty() == "topology").count() == 1;
    if !has_single_topology || has_contacted_node(evidence, node, restarted_us) {
        return None;
    }
    Some(Hint::NoTopology { node: node.to_owned(), restarted_us })
}

/// Returns whether `sender` sent any node a message other than a reply, at or after `since_us`.
fn has_contacted_node(evidence: &Evidence<'_>, sender: &str, since_us: i64) -> bool {
    let mut sent = evidence.sent_by(sender).filter(|it| evidence.us(it.sent) >= since_us);
    sent.any(|it| evidence.is_node(&it.dest) && !it.header.is_reply())
}
