//! Adds the faults of the nodes' disks and wall clocks to explanations. These faults leave no trace in the messages.

use std::ops::RangeInclusive;

use gossip_gloomers_simulator::nemesis::{Family, FaultSpan, HistoryPoint};

use crate::evidence::Evidence;
use crate::explain::{Explanation, Topic};
use crate::explain::{ExplanationStep, StepFact};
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
    let step = |span: &FaultSpan| {
        let node = span.host.as_ref().filter(|host| is_selected(host))?;
        let (from_us, until_us) = (span.start.us(), span.over().map(HistoryPoint::us));
        let (fact, last_us) = if let Family::Disk(fault) = span.kind.family() {
            (StepFact::DiskFault { node: node.clone(), fault, until_us }, until_us.unwrap_or(i64::MAX))
        } else {
            (StepFact::ClockBack { node: node.clone(), back_us: span.back_us()? }, from_us)
        };
        (from_us <= *during.end() && last_us >= *during.start()).then(|| fact.step().at(from_us).on(node))
    };
    let mut steps: Vec<_> = evidence.faults().spans.all().iter().filter_map(step).collect();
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
    let mut added = fault_steps(evidence, is_involved, from..=to);
    added.retain(|step| !explained.contains(step));
    let omitted = not_shown(added.len(), MAX_FAULTS, "disk or clock fault");
    for step in added.into_iter().take(MAX_FAULTS) {
        let later = explained.iter().position(|other| other.time_us >= step.time_us);
        explained.insert(later.unwrap_or(explained.len()), step);
    }
    explained.extend(omitted.map(ExplanationStep::remark));
}

/// Starts the title of a lost write with the kill that is closest to the write, if the nodes have no disks. No other
/// fact matters more, because such a node forgets everything.
pub(super) fn mention_kill_without_disk(
    evidence: &Evidence<'_>,
    Explanation { topic, title, steps, .. }: &mut Explanation,
) {
    let times = steps.iter().filter(|it| it.op.is_some()).filter_map(|it| it.time_us);
    let Some((start, end)) = times.clone().min().zip(times.max()) else { return };
    let is_named = |node: &String| steps.iter().any(|step| step.node.as_ref() == Some(node));
    // The journey of a value names every node that had it.
    let nodes = evidence.setting.nodes.iter().filter(|node| is_named(node) || *topic != Topic::Anomaly("lost"));
    let kills = nodes.flat_map(|node| evidence.faults().kills_overlapping(node, i64::MIN, end));
    // An earlier kill erased no copy of the value, but its writer may have forgotten where to send it.
    let writer = steps.iter().find(|it| it.op.is_some()).and_then(|it| it.node.as_ref());
    let counts_before_write =
        |node: &String| *topic != Topic::NotLinearizable && (*topic != Topic::Anomaly("lost") || writer == Some(node));
    let kill = kills
        .filter(|it| it.from_us >= start || counts_before_write(&it.node))
        .min_by_key(|it| (!is_named(&it.node), it.from_us < start, it.from_us.abs_diff(start)));
    // A server stores its data in the node's folder even without `--durable`. Client programs and recorded socket
    // traffic are the signs of a server.
    if let Some(kill) = kill.filter(|_| evidence.setting.has_no_disks && !evidence.has_unknown_paths()) {
        let (node, when) = (&kill.node, at_time(kill.from_us));
        *title = format!("{node} was killed {when} and had no disk (see --durable); {title}");
    }
}
