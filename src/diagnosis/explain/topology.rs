//! Points out a broadcast node that has had no `topology` since its restart.

use gossip_gloomers_simulator::network::MessageRecord;

use crate::evidence::Evidence;
use crate::explain::{Claim, Explanation, ExplanationStep, Hint, StepFact};

/// Adds the hint if such a node acts in the explanation. The hint replaces the other accounts of the node's silence.
pub(super) fn add_hint(evidence: &Evidence<'_>, explanation: &mut Explanation) {
    let mut actions =
        explanation.steps.iter().filter(|step| !matches!(step.claim, Claim::Lacks | Claim::NotSent | Claim::Outage));
    if let Some(hint) = actions.find_map(|step| missing_at(evidence, step)).filter(|_| evidence.setting.nodes.len() > 1)
    {
        explanation.steps.retain(|step| !matches!(step.fact(), Some(StepFact::LossNotTraceable)));
        explanation.hints.retain(|other| !matches!(other, Hint::NoCommunication { .. }));
        explanation.hints.insert(0, hint);
    }
}

fn missing_at(evidence: &Evidence<'_>, step: &ExplanationStep) -> Option<Hint> {
    let (node, at) = (step.node.as_deref()?, step.time_us?);
    let kill = evidence.faults().kills_overlapping(node, 0, at).last()?;
    let restarted_us = kill.to_us.filter(|restarted| *restarted <= at)?;
    let is_topology = |it: &&MessageRecord| *it.dest == *node && it.header.kind_or_empty() == "topology";
    let is_request = |it: &MessageRecord| {
        *it.src == *node && evidence.is_node(&it.dest) && !it.header.is_reply() && evidence.us(it.sent) >= restarted_us
    };
    let journal = evidence.journal;
    let is_complete = journal.is_complete() && journal.transfers().is_empty();
    let is_missing = is_complete && journal.records().iter().filter(is_topology).count() == 1;
    (is_missing && !journal.records().iter().any(is_request))
        .then(|| Hint::NoTopology { node: node.to_owned(), restarted_us })
}
