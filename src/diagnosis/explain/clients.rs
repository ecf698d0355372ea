//! Explains the operations of client programs, and a client's own failure.
//!
//! A built-in client has one node, but a client program may use any. The node of an operation is therefore taken from
//! the messages and the socket data that the client sent during the operation.

use gossip_gloomers_checker::history::{Op, OpKind, Process};
use gossip_gloomers_simulator::runner::ClientFailure;

use crate::evidence::{ClientOp, Evidence, OpTime as _};
use crate::excerpt::excerpt;
use crate::explain::operations::error_of;
use crate::explain::{Explanation, ExplanationStep, Topic};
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
    let mut entries: Vec<_> = first_distinct(evidence, indices).into_iter().flat_map(ClientOp::entries).collect();
    entries.sort_by_key(|op| (op.time_us(), op.index));
    entries.into_iter().map(|op| ExplanationStep::from_op(evidence, op, |node| describe(evidence, op, node))).collect()
}

/// Returns the first `MAX_OPERATIONS` distinct operations that have these history indices.
fn first_distinct<'a>(evidence: &Evidence<'a>, indices: impl IntoIterator<Item = u64>) -> Vec<ClientOp<'a>> {
    let mut distinct: Vec<ClientOp<'_>> = Vec::new();
    for operation in indices.into_iter().filter_map(|index| evidence.operation(index)) {
        let is_new = distinct.iter().all(|it| it.invocation.index != operation.invocation.index);
        if is_new && distinct.len() < MAX_OPERATIONS {
            distinct.push(operation);
        }
    }
    distinct
}

/// Describes an entry of the history, such as `c2 invoked enqueue 5 on n0` or `c2's read completed as ok with [3]`.
fn describe(evidence: &Evidence<'_>, op: &Op, node: &str) -> String {
    let client = evidence.client_of(op).cloned().unwrap_or_else(|| process_name(op));
    let name = &op.f;
    if op.kind == OpKind::Invoke {
        let argument = if op.value.is_nil() { String::new() } else { format!(" {}", quote_value(op)) };
        format!("{client} invoked {name}{argument}{}", on_node(evidence, node))
    } else {
        format!("{client}'s {name} completed as {}", describe_outcome(evidence, op))
    }
}

/// Describes an outcome with its result and its error, such as `ok with [3]`.
fn describe_outcome(evidence: &Evidence<'_>, completion: &Op) -> String {
    let outcome = outcome_in_words(completion.kind, None);
    // A completion that only repeats the argument has no result.
    let has_result = evidence.operation(completion.index).is_some_and(|it| it.invocation.value != completion.value);
    let result = if has_result { format!(" with {}", quote_value(completion)) } else { String::new() };
    let error = error_of(completion).map_or_default(|error| format!(": {error}"));
    format!("{outcome}{result}{error}")
}

fn quote_value(op: &Op) -> String {
    excerpt(&op.value.to_json(), MAX_VALUE, &[])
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
