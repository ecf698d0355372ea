//! Finds the places at which threads were suspended during the operations that explanations name.

use std::collections::BTreeSet;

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

        let mut seen = BTreeSet::new();
        for (moment, stack) in recorder.switches().iter().filter(|(moment, _)| moment.node == node_index) {
            let time_us = evidence.us(moment.time);
            let innermost = &stack[0];
            if span_us.contains(&time_us) && seen.insert(innermost) {
                let event = SiteEvent::Switched { node: node.to_owned(), time_us, op };
                sites.push(Site { event, places: vec![sources.place(innermost)] });
            }
            if seen.len() == MAX_PER_OPERATION {
                break;
            }
        }
    }
    sites
}
