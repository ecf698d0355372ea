//! Finds the places at which threads were suspended during the operations that explanations name.

use std::collections::BTreeSet;

use super::recorder::StackRecorder;
use super::sources::Sources;
use crate::explain::{Evidence, Explanation, Site, SiteEvent};

/// The maximum number of places that are shown for one operation.
const MAX_PER_OPERATION: usize = 4;

pub(super) fn sites(
    evidence: &Evidence<'_>,
    explanations: &[Explanation],
    recorder: &StackRecorder,
    sources: &mut Sources,
) -> Vec<Site> {
    let ops: BTreeSet<u64> = explanations.iter().flat_map(|it| &it.steps).filter_map(|step| step.op).collect();
    let mut sites = Vec::new();
    for (op, (node, during)) in ops.into_iter().filter_map(|op| Some((op, evidence.extent_of(op)?))) {
        let own = recorder.switches().iter().filter(|(moment, _)| evidence.node_index(node) == Some(moment.node));
        let own = own.map(|(moment, stack)| (evidence.us(moment.time), stack)).filter(|(us, _)| during.contains(us));
        let mut seen = BTreeSet::new();
        for (time_us, stack) in own.filter(|(_, stack)| seen.insert(&stack[0])).take(MAX_PER_OPERATION) {
            let event = SiteEvent::Switched { node: node.to_owned(), time_us, op };
            sites.push(Site { event, places: vec![sources.place(&stack[0])] });
        }
    }
    sites
}
