//! Describes the operations of a minimal test in one line each, for the results.

use gossip_gloomers_checker::history::{Op, Process};
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_simulator::judge::Layout;
use gossip_gloomers_simulator::runner::{Outcome, TestConfig};

use crate::evidence::ClientOp;

/// The maximum number of operations to describe. A larger test gets no description.
const MAX_SUMMARIES: usize = 12;

/// The maximum length of an operation's description, in characters.
const MAX_CHARS: usize = 160;

/// Returns descriptions such as `add 4 on n0` or `read on n1: 3`, in the order of completion. With client programs, a
/// description is `add 4 by c0`. A test with more than `MAX_SUMMARIES` operations gets no descriptions.
pub(super) fn summaries(outcome: &Outcome, config: &TestConfig) -> Vec<String> {
    // One extra operation shows that there are too many, without collecting a long history.
    let mut operations: Vec<_> = ClientOp::all_in(&outcome.history).take(MAX_SUMMARIES + 1).collect();
    if operations.len() > MAX_SUMMARIES {
        return Vec::new();
    }
    operations.sort_by_key(|it| it.last_entry().time);
    operations.into_iter().map(|operation| summarize(config, operation)).collect()
}

/// Describes an operation by its function, its place and its result. The value appears only once: as the argument, or
/// as the result if a success has changed it.
fn summarize(config: &TestConfig, operation: ClientOp<'_>) -> String {
    let name = operation.name();
    let argument = &operation.invocation.value;
    let place = place(config, operation.invocation);
    let has_new_value = operation.success().is_some_and(|completion| completion.value != *argument);

    let summary = if argument.is_nil() || has_new_value {
        let result = result_suffix(config, operation);
        format!("{name} {place}{result}")
    } else {
        // The result of a success would only repeat the argument.
        let result = if operation.has_succeeded() { String::new() } else { result_suffix(config, operation) };
        let argument = argument.to_json();
        format!("{name} {argument} {place}{result}")
    };
    truncate_chars(&summary, MAX_CHARS)
}

/// Returns `on n0`, or `by c0` for a client that is not bound to a node.
fn place(config: &TestConfig, invocation: &Op) -> String {
    let Process::Client(process) = invocation.process else { unreachable!("only client operations are paired") };
    if config.guarantees().is_bound_to_node {
        let node = Layout::of(config).node_of(invocation).expect("the process is a client");
        format!("on {}", config.nodes[node])
    } else {
        format!("by c{}", process % config.concurrency as u64)
    }
}

/// Returns the end of an operation's description, such as `: 3` or `: fail`.
fn result_suffix(config: &TestConfig, operation: ClientOp<'_>) -> String {
    let Some(completion) = operation.completion else { return ", still open at the end".to_owned() };
    if !operation.has_succeeded() {
        return match &completion.error {
            Some(error) => format!(": {} ({})", completion.kind.name(), error.to_json()),
            None => format!(": {}", completion.kind.name()),
        };
    }

    let is_from_client_program = !config.guarantees().obeys_generator;
    if is_from_client_program && completion.value.is_nil() {
        ": ok".to_owned()
    } else {
        format!(": {}", completion.value.to_json())
    }
}
