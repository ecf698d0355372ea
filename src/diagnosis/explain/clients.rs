//! Explains the operations of client programs, and a client's own failure.
//!
//! A built-in client has one node, but a client program may use any. The node of an operation is therefore taken from
//! the messages and the socket data that the client sent during the operation.

use gossip_gloomers_checker::history::{Op, OpKind, Process};
use gossip_gloomers_simulator::runner::ClientFailure;

use crate::evidence::{ClientOp, Evidence};
use crate::excerpt::excerpt;
use crate::explain::operations::error_of;
use crate::explain::{Explanation, ExplanationStep, Topic, sort_by_time};
use crate::words::outcome_in_words;

/// The maximum number of operations that are listed for one anomaly.
const MAX_OPERATIONS: usize = 8;
/// The maximum number of characters quoted from an operation's value.
const MAX_VALUE: usize = 160;

/// Returns whether the node of every successful operation is known, as the explanations that trace values require.
pub(super) fn are_nodes_known(evidence: &Evidence<'_>) -> bool {
    evidence.setting.guarantees().is_bound_to_node
        || evidence.successes().all(|op| evidence.is_node(evidence.node_of(op)))
}

/// Explains the failure of a client program, unless it is a crash, which has an explanation of its own.
pub(super) fn failure(evidence: &Evidence<'_>) -> Option<Explanation> {
    let ClientFailure { name, what, .. } = evidence.setting.client_programs.as_ref()?.failure.as_ref()?;
    if evidence.has_crashed(name) {
        return None;
    }

    let last_operation = evidence.operations().filter(|it| evidence.client_of(it.invocation) == Some(name)).last();
    let steps = operations(evidence, last_operation.map(|it| it.invocation.index));
    Some(Explanation::new(Topic::Client, format!("{name} {what}"), steps))
}

/// Returns steps for the invocation and the completion of the operations with these history indices, in time order.
/// Only the first `MAX_OPERATIONS` distinct operations are included.
pub(super) fn operations(evidence: &Evidence<'_>, indices: impl IntoIterator<Item = u64>) -> Vec<ExplanationStep> {
    let mut listed: Vec<ClientOp<'_>> = Vec::new();
    for operation in indices.into_iter().filter_map(|index| evidence.operation(index)) {
        let is_new = listed.iter().all(|it| it.invocation.index != operation.invocation.index);
        if is_new && listed.len() < MAX_OPERATIONS {
            listed.push(operation);
        }
    }

    // Entries with the same time stay in history order.
    let mut entries: Vec<_> = listed.into_iter().flat_map(ClientOp::entries).collect();
    entries.sort_by_key(|op| op.index);
    let mut steps = entries
        .into_iter()
        .map(|op| ExplanationStep::from_op(evidence, op, |node| describe(evidence, op, node)))
        .collect();
    sort_by_time(&mut steps);
    steps
}

/// Describes an entry of the history, such as `c2 invoked enqueue 5 on n0` or `c2's read completed as ok with [3]`.
fn describe(evidence: &Evidence<'_>, op: &Op, node: &str) -> String {
    let client = evidence.client_of(op).cloned().unwrap_or_else(|| process_name(op));
    let name = &op.f;
    let value = excerpt(&op.value.to_json(), MAX_VALUE, &[]);
    if op.kind == OpKind::Invoke {
        let argument = if op.value.is_nil() { String::new() } else { format!(" {value}") };
        return format!("{client} invoked {name}{argument}{}", on_node(evidence, node));
    }

    let outcome = outcome_in_words(op.kind, None);
    // A completion that only repeats the argument has no result.
    let is_result = evidence.operation(op.index).is_some_and(|it| it.invocation.value != op.value);
    let result = if is_result { format!(" with {value}") } else { String::new() };
    let error = error_of(op).map(|error| format!(": {error}")).unwrap_or_default();
    format!("{client}'s {name} completed as {outcome}{result}{error}")
}

fn process_name(op: &Op) -> String {
    match op.process {
        Process::Client(process) => format!("Process {process}"),
        Process::Nemesis => unreachable!("only the operations of clients have pairs"),
    }
}

/// Returns ` on n0`, or an empty string if [`Evidence::node_of`] has returned a client for lack of a node.
pub(super) fn on_node(evidence: &Evidence<'_>, node: &str) -> String {
    if evidence.is_node(node) { format!(" on {node}") } else { String::new() }
}
