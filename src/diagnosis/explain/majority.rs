//! Shows the time in which a majority did not serve: the cut, and the last request that each node did not serve.

use std::collections::BTreeMap;

use crate::evidence::{Evidence, OpTime as _};
use crate::explain::operations::is_update;
use crate::explain::unexplained::{is_served, quote_operations};
use crate::explain::{Explanation, ExplanationStep, Topic, sort_by_time};

/// Explains the check `majority`, which failed for the reason `why`. Returns `None` if no stall was recorded.
pub(crate) fn stalled_majority(evidence: &Evidence<'_>, why: &str) -> Option<Explanation> {
    let stall = evidence.setting.stalled_majority.as_ref()?;
    let cut = evidence.history_entry(stall.operations.start)?;

    // A correct node may refuse the first requests, which come during the election.
    let mut last_unserved = BTreeMap::new();
    for operation in evidence.operations().filter(|it| stall.operations.contains(&it.invocation.index)) {
        let node = evidence.node_of(operation.invocation);
        let is_cut_off = stall.minority.iter().any(|name| name == node);
        // If the majority managed to write, it is the reads that stalled.
        let is_of_stalled_type =
            if stall.has_written { !is_update(operation.invocation) } else { is_update(operation.invocation) };
        if !is_cut_off && is_of_stalled_type && !operation.completion.is_some_and(is_served) {
            last_unserved.insert(node, operation);
        }
    }

    let sentence = format!("A partition cut {} off from the other nodes.", stall.minority.join(" and "));
    let mut steps = vec![ExplanationStep::remark(sentence).at(cut.time_us())];
    steps.extend(quote_operations(evidence, last_unserved.into_values().collect(), &[]));
    sort_by_time(&mut steps);
    Some(Explanation::new(Topic::FailedCheck, why.to_owned(), steps))
}
