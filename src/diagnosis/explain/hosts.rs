//! Adds the faults of the nodes' disks and wall clocks to explanations. These faults leave no trace in the messages.

use std::ops::RangeInclusive;

use gossip_gloomers_simulator::nemesis::{Family, FaultSpan, HistoryPoint};

use crate::evidence::Evidence;
use crate::explain::{Explanation, ExplanationStep, Outage, StepFact, Topic};
use crate::words::{at_time, not_shown};

/// The maximum number of faults that are added to one explanation, so that they do not bury its other steps.
const MAX_FAULTS: usize = 4;

/// Returns a step for each disk fault and backward clock jump that a selected node had during an interval, in time
/// order.
pub(super) fn fault_steps(
    evidence: &Evidence<'_>,
    is_selected: impl Fn(&str) -> bool,
    during: RangeInclusive<i64>,
) -> Vec<ExplanationStep> {
    let mut steps = Vec::new();
    for span in evidence.faults().spans.all() {
        let Some(node) = span.host.as_ref().filter(|host| is_selected(host)) else { continue };
        if let Some(fact) = fault_fact(span, node, &during) {
            steps.push(fact.step().at(span.start.us()).on(node));
        }
    }
    steps.sort_by_key(ExplanationStep::time_order);
    steps
}

/// Describes a fault of `node` if it is a disk fault that overlaps the interval, or a backward clock jump within it.
fn fault_fact(span: &FaultSpan, node: &str, during: &RangeInclusive<i64>) -> Option<StepFact> {
    let from_us = span.start.us();
    if let Family::Disk(fault) = span.kind.family() {
        let until_us = span.over().map(HistoryPoint::us);
        let overlaps = from_us <= *during.end() && until_us.is_none_or(|us| us >= *during.start());
        if overlaps { Some(StepFact::DiskFault { node: node.to_owned(), fault, until_us }) } else { None }
    } else if during.contains(&from_us) {
        span.back_us().map(|back_us| StepFact::ClockBack { node: node.to_owned(), back_us })
    } else {
        None
    }
}

/// Returns the interval from the earliest to the latest step, or `None` if no step has a time.
pub(super) fn time_span<'s>(steps: impl Iterator<Item = &'s ExplanationStep> + Clone) -> Option<RangeInclusive<i64>> {
    let times = steps.filter_map(|step| step.time_us);
    Some(times.clone().min()?..=times.max()?)
}

/// Inserts the faults that the nodes of an explanation had between its first and its last step. If the paths of values
/// are unknown, any node may have stored the value, so the faults of all nodes count.
pub(super) fn add_context(evidence: &Evidence<'_>, steps: &mut Vec<ExplanationStep>) {
    let Some(span_us) = time_span(steps.iter()) else { return };
    let has_unknown_paths = evidence.has_unknown_paths();
    let mut faults = fault_steps(evidence, |node| has_unknown_paths || has_step_on(steps, node), span_us);
    faults.retain(|fault| !steps.contains(fault));

    let omission_note = not_shown(faults.len(), MAX_FAULTS, "disk or clock fault");
    for fault in faults.into_iter().take(MAX_FAULTS) {
        let position = steps.iter().position(|step| step.time_us >= fault.time_us).unwrap_or(steps.len());
        steps.insert(position, fault);
    }
    steps.extend(omission_note.map(ExplanationStep::remark));
}

/// If the nodes have no disks, prefixes the title of an explanation with the kill that best explains its lost write. A
/// killed node without a disk forgets everything, so the reader should learn of the kill first.
pub(super) fn mention_kill_without_disk(evidence: &Evidence<'_>, explanation: &mut Explanation) {
    // A server stores its data in the node's folder even without `--durable`. Client programs and recorded socket
    // traffic are the signs of a server.
    if !evidence.setting.has_no_disks || evidence.has_unknown_paths() {
        return;
    }

    if let Some(Outage { node, from_us, .. }) = closest_kill(evidence, explanation) {
        let when = at_time(*from_us);
        explanation.title = format!("{node} was killed {when} and had no disk (see --durable); {}", explanation.title);
    }
}

/// Returns the kill that best explains the loss of a write, which is the explanation's first operation. Kills of nodes
/// that the steps name are preferred, then kills after the write, and then the closest in time.
fn closest_kill<'e>(evidence: &'e Evidence<'_>, explanation: &Explanation) -> Option<&'e Outage> {
    let operation_steps = explanation.steps.iter().filter(|step| step.op.is_some());
    let (write_us, end_us) = time_span(operation_steps)?.into_inner();

    let nodes = evidence.setting.nodes.iter();
    let kills = nodes.flat_map(|node| evidence.faults().kills_overlapping(node, i64::MIN, end_us));
    kills.filter(|kill| may_explain_loss(explanation, kill, write_us)).min_by_key(|kill| {
        let is_bystander = !has_step_on(&explanation.steps, &kill.node);
        let precedes_write = kill.from_us < write_us;
        (is_bystander, precedes_write, kill.from_us.abs_diff(write_us))
    })
}

/// Returns whether a kill may have caused the loss of the explanation's first operation, a write at `write_us`. Kills
/// are ruled out only for lost values and for registers.
fn may_explain_loss(explanation: &Explanation, kill: &Outage, write_us: i64) -> bool {
    let follows_write = kill.from_us >= write_us;
    if explanation.topic == Topic::Anomaly("lost") {
        let is_writer_killed = first_operation_node(&explanation.steps) == Some(&kill.node);
        // The steps name every node that had the value. A kill before the write erased no copy, but it may have made
        // the writer forget where to send the value.
        is_writer_killed || (follows_write && has_step_on(&explanation.steps, &kill.node))
    } else if explanation.topic == Topic::NotLinearizable {
        // A write replaces the whole value of a register, so only a later kill can erase it.
        follows_write
    } else {
        true
    }
}

fn has_step_on(steps: &[ExplanationStep], node: &str) -> bool {
    steps.iter().any(|step| step.node.as_deref() == Some(node))
}

/// Returns the node of the first step that is about an operation.
fn first_operation_node(steps: &[ExplanationStep]) -> Option<&str> {
    steps.iter().find(|step| step.op.is_some())?.node.as_deref()
}
