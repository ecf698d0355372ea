//! Finds the places at which threads were suspended during the operations that explanations name.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use gossip_gloomers_inspector::Frame;

use super::recorder::StackRecorder;
use super::sources::Sources;
use crate::explain::{Evidence, Explanation, Site, SiteEvent};

/// The maximum number of places that are shown for one operation.
const MAX_PER_OPERATION: usize = 4;

/// Returns, for each cited operation, the first distinct places at which threads of its node were suspended.
pub(super) fn sites(
    evidence: &Evidence<'_>,
    explanations: &[Explanation],
    recorder: &StackRecorder,
    sources: &mut Sources,
) -> Vec<Site> {
    let ops: BTreeSet<u64> = explanations.iter().flat_map(|it| &it.steps).filter_map(|step| step.op).collect();
    let mut sites = Vec::new();
    for op in ops {
        let Some((node, span_us)) = evidence.extent_of(op) else { continue };
        let Some(node_index) = evidence.node_index(node) else { continue };
        for (time_us, frame) in first_distinct_switches(evidence, recorder, node_index, &span_us) {
            let event = SiteEvent::Switched { node: node.to_owned(), time_us, op };
            sites.push(Site { event, places: vec![sources.place(frame)] });
        }
    }
    sites
}

/// Returns the first `MAX_PER_OPERATION` distinct frames at which a node's threads were suspended within `span_us`,
/// each with the time of its first switch in microseconds.
fn first_distinct_switches<'a>(
    evidence: &Evidence<'_>,
    recorder: &'a StackRecorder,
    node: usize,
    span_us: &RangeInclusive<i64>,
) -> Vec<(i64, &'a Frame)> {
    let mut switches = Vec::new();
    for (moment, frame) in recorder.switches().iter().filter(|(moment, _)| moment.node == node) {
        let time_us = evidence.us(moment.time);
        if span_us.contains(&time_us) && switches.iter().all(|(_, seen)| *seen != frame) {
            switches.push((time_us, frame));
        }
        if switches.len() == MAX_PER_OPERATION {
            break;
        }
    }
    switches
}
