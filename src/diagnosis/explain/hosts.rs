//! Adds the faults of the nodes' disks and wall clocks to explanations. These faults leave no trace in the messages.

use std::ops::RangeInclusive;

use gossip_gloomers_simulator::nemesis::{Family, FaultSpan, HistoryPoint};

use crate::evidence::Evidence;
use crate::explain::{ExplanationStep, StepFact};

/// The maximum number of faults that are added to one explanation, so that they do not bury its other steps.
const MAX_FAULTS: usize = 4;

/// Returns a step for each disk fault and backward clock jump that a selected node had during an interval, in time
/// order.
pub(super) fn steps(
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
    let mut added = steps(evidence, is_involved, from..=to);
    added.retain(|step| !explained.contains(step));
    for step in added.into_iter().take(MAX_FAULTS) {
        let later = explained.iter().position(|other| other.time_us >= step.time_us);
        explained.insert(later.unwrap_or(explained.len()), step);
    }
}
