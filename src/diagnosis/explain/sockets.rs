//! Adds context to explanations of servers that communicate over their own sockets.
//!
//! Socket data is not recorded, so a value cannot be traced, and the node that replied to a client need not be the one
//! that stored the value. The explanation therefore shows where the node sent data, and all faults in the meantime.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::evidence::Evidence;
use crate::explain::hosts::time_span;
use crate::explain::{Claim, ExplanationStep, StepFact, sort_by_time};

/// The maximum number of faults that are added to one explanation.
const MAX_FAULTS: usize = 4;

/// If values cannot be traced, inserts the peers of the first acknowledged operation, and the faults between the first
/// and the last step.
pub(super) fn add_context(evidence: &Evidence<'_>, steps: &mut Vec<ExplanationStep>) {
    let has_time_span = steps.iter().any(|step| step.time_us.is_some());
    if evidence.has_unknown_paths() && has_time_span {
        steps.extend(peers_step(evidence, steps));
        add_faults(evidence, steps);
    }
}

/// Inserts the partitions and outages between the first and the last step, unless the steps have them already. Those
/// beyond [`MAX_FAULTS`] are counted in a last step.
pub(super) fn add_faults(evidence: &Evidence<'_>, steps: &mut Vec<ExplanationStep>) {
    let Some(span_us) = time_span(steps.iter()) else { return };
    let mut new_faults = faults_between(evidence, *span_us.start(), *span_us.end());
    new_faults.retain(|fault| !steps.iter().any(|step| is_same_event(step, fault)));

    // An earlier call may have omitted these very faults, and left a step that counts them.
    let outdated_count = StepFact::OmittedFaults { count: new_faults.len() };
    steps.retain(|step| step.fact() != Some(&outdated_count));
    insert_faults(evidence, steps, new_faults);
}

/// Inserts up to `MAX_FAULTS` faults by time, and counts the others in a last step.
fn insert_faults(evidence: &Evidence<'_>, steps: &mut Vec<ExplanationStep>, mut faults: Vec<ExplanationStep>) {
    // Kills are preferred, because only they erase a node's state.
    faults.sort_by_key(|fault| (!is_kill(evidence, fault), fault.time_order()));
    let omitted = faults.len().saturating_sub(MAX_FAULTS);
    steps.extend(faults.into_iter().take(MAX_FAULTS));
    sort_by_time(steps);
    if omitted > 0 {
        steps.push(StepFact::OmittedFaults { count: omitted }.step());
    }
}

/// Returns a step for each partition and each outage that overlaps an interval.
fn faults_between(evidence: &Evidence<'_>, from_us: i64, to_us: i64) -> Vec<ExplanationStep> {
    let faults = evidence.faults();
    let mut steps = Vec::new();
    for cut in &faults.partitions {
        let overlaps = cut.from_us <= to_us && cut.to_us.is_none_or(|end_us| end_us >= from_us);
        if overlaps && !cut.is_empty() {
            steps.push(StepFact::Partition { cut: cut.clone() }.step().at(cut.from_us));
        }
    }
    for node in &evidence.setting.nodes {
        steps.extend(faults.outages_of(node, from_us, to_us).map(|outage| ExplanationStep::outage(evidence, outage)));
    }
    steps
}

fn is_same_event(step: &ExplanationStep, other: &ExplanationStep) -> bool {
    step.claim == other.claim && step.time_us == other.time_us && step.node == other.node
}

fn is_kill(evidence: &Evidence<'_>, step: &ExplanationStep) -> bool {
    let ExplanationStep { claim: Claim::Outage, node: Some(node), time_us: Some(us), .. } = step else { return false };
    evidence.faults().kill_of(node, *us, *us).is_some()
}

/// Returns a step that lists the nodes to which a node sent data during the first acknowledged operation.
fn peers_step(evidence: &Evidence<'_>, steps: &[ExplanationStep]) -> Option<ExplanationStep> {
    let acknowledgment = steps.iter().find(|step| step.claim == Claim::Operation { kind: "ok" })?;
    let node = acknowledgment.node.as_deref().filter(|node| evidence.is_node(node))?;
    let op = acknowledgment.op?;
    let span_us = evidence.operation(op)?.span_us();

    let peers = contacted_peers(evidence, node, &span_us);
    if peers.is_empty() {
        return None;
    }
    Some(StepFact::SocketPeers { node: node.to_owned(), op, peers }.step().at(*span_us.end()))
}

/// Returns the other nodes to which a node sent socket data during the span, sorted by name.
fn contacted_peers(evidence: &Evidence<'_>, node: &str, span_us: &RangeInclusive<i64>) -> Vec<String> {
    let transfers = evidence.journal.transfers().iter().filter(|it| &*it.src == node);
    let receivers = transfers.filter(|it| span_us.contains(&evidence.us(it.sent))).map(|it| &*it.dest);
    let peers: BTreeSet<&str> = receivers.filter(|host| *host != node && evidence.is_node(host)).collect();
    peers.into_iter().map(str::to_owned).collect()
}
