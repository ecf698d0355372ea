//! Adds the faults of the nodes' disks and wall clocks to explanations. These faults leave no trace in the messages.

use std::ops::RangeInclusive;

use crate::explain::evidence::Evidence;
use crate::explain::faults::{ClockJump, DiskSpan};
use crate::explain::{ExplanationStep, Remark};

/// The maximum number of faults that are added to one explanation, so that they do not bury its other steps.
const MAX_FAULTS: usize = 4;

/// Returns a step for each disk fault and backward clock jump that a selected node had during an interval, in time
/// order.
pub(super) fn steps(
    evidence: &Evidence<'_>,
    is_selected: impl Fn(&str) -> bool,
    during: RangeInclusive<i64>,
) -> Vec<ExplanationStep> {
    let faults = evidence.faults();
    let overlaps = |span: &&DiskSpan| {
        is_selected(&span.node) && span.from_us <= *during.end() && span.to_us.is_none_or(|to| to >= *during.start())
    };
    let disks = faults.disks.iter().filter(overlaps).map(|DiskSpan { node, fault, from_us, to_us }| {
        let fact = Remark::DiskFault { node: node.clone(), fault: *fault, until_us: *to_us };
        fact.step().at(*from_us).on(node)
    });
    let jumps = faults.jumps.iter().filter(|jump| is_selected(&jump.node) && during.contains(&jump.at_us));
    let jumps = jumps.map(|ClockJump { node, at_us, back_us }| {
        Remark::ClockBack { node: node.clone(), back_us: *back_us }.step().at(*at_us).on(node)
    });
    let mut steps: Vec<_> = disks.chain(jumps).collect();
    steps.sort_by_key(ExplanationStep::order);
    steps
}

/// Inserts the faults that the nodes of an explanation had between its first and its last step. If the paths of values
/// are unknown, any node may have stored the value, so the faults of all nodes count.
pub(super) fn add_context(evidence: &Evidence<'_>, explained: &mut Vec<ExplanationStep>) {
    let times = explained.iter().filter_map(|step| step.time_us);
    let (Some(from), Some(to)) = (times.clone().min(), times.max()) else { return };
    let has_unknown_paths = evidence.has_unknown_paths();
    let is_involved = |node: &str| has_unknown_paths || explained.iter().any(|step| step.node.as_deref() == Some(node));
    let mut added = steps(evidence, is_involved, from..=to);
    added.retain(|step| !explained.contains(step));
    for step in added.into_iter().take(MAX_FAULTS) {
        let later = explained.iter().position(|other| other.time_us >= step.time_us);
        explained.insert(later.unwrap_or(explained.len()), step);
    }
}
