//! Shows the time in which a majority did not serve: the cut, and the last request that each node did not serve.

use std::collections::BTreeMap;

use crate::evidence::run_info::StalledMajority;
use crate::evidence::{ClientOp, Evidence, OpTime as _};
use crate::explain::operations::is_update;
use crate::explain::unexplained::{is_served, quote_operations};
use crate::explain::{Explanation, ExplanationStep, Topic, sort_by_time};

/// Returns the last operation that each node of the majority failed to serve during a stall. Earlier operations prove
/// less, because a correct node may refuse requests during an election.
fn last_unserved_operations<'a>(evidence: &Evidence<'a>, stall: &StalledMajority) -> Vec<ClientOp<'a>> {
    let mut last_by_node = BTreeMap::new();
    for operation in evidence.operations().filter(|it| stall.operations.contains(&it.invocation.index)) {
        let node = evidence.node_of(operation.invocation);
        let is_cut_off = stall.minority.iter().any(|name| name == node);
        if is_cut_off || operation.completion.is_some_and(is_served) {
            continue;
        }

        // If the majority managed to write, only its reads stalled.
        let is_write = is_update(operation.invocation);
        let has_stalled = if stall.has_written { !is_write } else { is_write };
        if has_stalled {
            last_by_node.insert(node, operation);
        }
    }
    last_by_node.into_values().collect()
}

/// Explains the check `majority`, which failed for the reason `why`. Returns `None` if no stall was recorded.
pub(crate) fn stalled_majority(evidence: &Evidence<'_>, why: &str) -> Option<Explanation> {
    let stall = evidence.setting.stalled_majority.as_ref()?;
    let cut = evidence.history_entry(stall.operations.start)?;

    let sentence = format!("A partition cut {} off from the other nodes.", stall.minority.join(" and "));
    let mut steps = vec![ExplanationStep::remark(sentence).at(cut.time_us())];
    steps.extend(quote_operations(evidence, last_unserved_operations(evidence, stall), &[]));
    sort_by_time(&mut steps);
    Some(Explanation::new(Topic::FailedCheck, why.to_owned(), steps))
}
