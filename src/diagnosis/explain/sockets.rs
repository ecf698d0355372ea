//! Adds context to explanations of servers that communicate over their own sockets.
//!
//! Socket data is not recorded, so a value cannot be traced, and the node that replied to a client need not be the one
//! that stored the value. The explanation therefore shows where the node sent data, and all faults in the meantime.

use std::collections::BTreeSet;

use crate::evidence::Evidence;
use crate::explain::{Claim, ExplanationStep, StepFact, sort_by_time};

/// The maximum number of faults that are added to one explanation.
const MAX_FAULTS: usize = 4;

/// Inserts the peers of the first acknowledged operation, and the faults between the first and the last step.
pub(super) fn add_context(evidence: &Evidence<'_>, steps: &mut Vec<ExplanationStep>) {
    if evidence.has_unknown_paths() && steps.iter().any(|step| step.time_us.is_some()) {
        steps.extend(peers(evidence, steps));
        add_faults(evidence, steps);
    }
}

/// Inserts the partitions and outages between the first and the last step, unless the steps have them already.
pub(super) fn add_faults(evidence: &Evidence<'_>, steps: &mut Vec<ExplanationStep>) {
    let times = steps.iter().filter_map(|step| step.time_us);
    let (Some(from), Some(to)) = (times.clone().min(), times.max()) else { return };
    let faults = evidence.faults();
    let partitions = faults.partitions.iter().filter(|it| it.from_us <= to && it.to_us.is_none_or(|end| end >= from));
    let partitions = partitions
        .filter(|cut| !cut.is_empty())
        .map(|cut| StepFact::Partition { cut: cut.clone() }.step().at(cut.from_us));
    let outages = evidence.setting.nodes.iter().flat_map(|node| faults.outages_of(node, from, to));
    let is_new = |new: &ExplanationStep| {
        !steps.iter().any(|old| (&old.claim, old.time_us, &old.node) == (&new.claim, new.time_us, &new.node))
    };
    let mut added: Vec<_> =
        partitions.chain(outages.map(|it| ExplanationStep::outage(evidence, it))).filter(is_new).collect();
    // If there are too many faults, keep the kills, because only they erase a node's state.
    let is_kill = |step: &ExplanationStep| {
        let at = step.node.as_deref().zip(step.time_us).filter(|_| step.claim == Claim::Outage);
        at.is_some_and(|(node, us)| faults.kill_of(node, us, us).is_some())
    };
    added.sort_by_key(|step| (!is_kill(step), step.order()));
    // An earlier call may have counted the same faults as omitted.
    let outdated = Claim::Remark { fact: Box::new(StepFact::OmittedFaults { count: added.len() }) };
    steps.retain(|step| step.claim != outdated);
    let omitted = added.len().saturating_sub(MAX_FAULTS);
    added.truncate(MAX_FAULTS);
    steps.extend(added);
    sort_by_time(steps);
    if omitted > 0 {
        steps.push(StepFact::OmittedFaults { count: omitted }.step());
    }
}

/// Returns a step that lists the nodes to which a node sent data during the first acknowledged operation.
fn peers(evidence: &Evidence<'_>, steps: &[ExplanationStep]) -> Option<ExplanationStep> {
    let first = steps.iter().find(|step| step.claim == Claim::Operation { kind: "ok" })?;
    let (node, op) = (first.node.clone().filter(|node| evidence.is_node(node))?, first.op?);
    let (during, transfers) = (evidence.operation(op)?.span_us(), evidence.journal.transfers().iter());
    let sent = transfers.filter(|it| {
        *it.src == *node && *it.dest != *node && evidence.is_node(&it.dest) && during.contains(&evidence.us(it.sent))
    });
    let peers: Vec<_> = sent.map(|it| it.dest.to_string()).collect::<BTreeSet<_>>().into_iter().collect();
    (!peers.is_empty()).then(|| StepFact::SocketPeers { node, op, peers }.step().at(*during.end()))
}
