//! Explains failures for which nothing more specific is known, by quoting the operations and their messages.

use std::collections::BTreeMap;

use gossip_gloomers_checker::check::CheckError;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_checker::json;
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::MessageRecord;

use crate::evidence::{ClientOp, Evidence};
use crate::excerpt::{Focus, body_excerpt};
use crate::explain::clients::on_node;
use crate::explain::operations::error_of;
use crate::explain::requests::{is_ordinary, message_step};
use crate::explain::{Explanation, ExplanationStep, Topic, sort_by_time};
use crate::words::outcome_in_words;

/// The maximum number of operations that are quoted for a failed check.
const MAX_OPERATIONS: usize = 3;
/// The number of operations in a row that must go unserved to be shown as a stall.
const MIN_STALLED: usize = 3;
/// The maximum number of characters quoted from a body.
const MAX_BODY: usize = 160;

/// Explains why the checker rejected the history. Returns `None` if the nodes are not to blame.
pub(super) fn undecided(evidence: &Evidence<'_>, error: &CheckError) -> Option<Explanation> {
    if !error.is_contradiction() {
        return None;
    }

    let (operations, focus) = if let CheckError::Impossible { ops, key, value, .. } = error {
        let contradicting = ops.iter().filter_map(|index| evidence.operation(*index)).collect();
        (contradicting, vec![parse_focus(key.as_deref(), value.as_deref())])
    } else {
        (samples(evidence), Vec::new())
    };
    let steps = quote_operations(evidence, operations, &focus);
    Some(Explanation { focus, ..Explanation::new(Topic::Impossible, error.to_string(), steps) })
}

/// Returns the focus on a key and a value in JSON. A focus only guides excerpts, so invalid JSON is left out.
fn parse_focus(key: Option<&str>, value: Option<&str>) -> Focus {
    let key = key.and_then(|text| json::value(text).ok());
    let value = value.and_then(|text| json::value(text).ok());
    Focus::item(key.as_ref(), value.as_ref())
}

/// Explains a check that did not pass for the reason `why`.
#[must_use]
pub fn failed_check(evidence: &Evidence<'_>, why: String) -> Explanation {
    let steps = match FinalStall::find(evidence) {
        Some(stall) => stall.steps(evidence),
        None => quote_operations(evidence, samples(evidence), &[]),
    };
    Explanation::new(Topic::FailedCheck, why, steps)
}

/// A series of operations that were not served, which lasts to the end of the history.
struct FinalStall<'a> {
    /// The completion of the operation before the series.
    last_served: Option<&'a Op>,
    /// At least [`MIN_STALLED`] operations.
    unserved: Vec<ClientOp<'a>>,
}

impl<'a> FinalStall<'a> {
    /// Finds the stall of the whole cluster, or else of one node.
    fn find(evidence: &Evidence<'a>) -> Option<Self> {
        let mut operations: Vec<_> = evidence.operations().filter(is_for_node).collect();
        operations.sort_by_key(|it| it.invocation.index);
        Self::at_end_of(&operations).or_else(|| Self::on_one_node(evidence, &operations))
    }

    /// Finds the longest stall of a node, or of one function on a node.
    fn on_one_node(evidence: &Evidence<'a>, operations: &[ClientOp<'a>]) -> Option<Self> {
        // The group without a function has all operations of its node.
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for &operation in operations {
            let node = evidence.node_of(operation.invocation);
            groups.entry((node, None)).or_default().push(operation);
            groups.entry((node, Some(operation.name()))).or_default().push(operation);
        }
        // Prefer a node that once served operations, because a healthy follower may never serve any.
        let stalls = groups.values().filter_map(|group| Self::at_end_of(group));
        stalls.max_by_key(|stall| (stall.last_served.is_some(), stall.unserved.len()))
    }

    /// Returns the stall that follows the last served one of the `operations`, if enough of them follow it.
    fn at_end_of(operations: &[ClientOp<'a>]) -> Option<Self> {
        let (last_served, unserved) = match operations.iter().rposition(|it| it.completion.is_some_and(is_served)) {
            Some(index) => (operations[index].completion, &operations[index + 1..]),
            None => (None, operations),
        };
        if unserved.len() < MIN_STALLED {
            return None;
        }
        Some(Self { last_served, unserved: unserved.to_vec() })
    }

    /// Returns the first unserved operation on the node that served last, or else on any node.
    fn example(&self, evidence: &Evidence<'_>) -> ClientOp<'a> {
        let last_node = self.last_served.map(|completion| evidence.node_of(completion));
        let on_last_node = self.unserved.iter().find(|it| Some(evidence.node_of(it.invocation)) == last_node);
        *on_last_node.or_else(|| self.unserved.first()).expect("a stall has unserved operations")
    }

    /// Shows how the stall began: the last operation that was served, one that was not, and the last message and log
    /// line before the latter ended.
    fn steps(&self, evidence: &Evidence<'_>) -> Vec<ExplanationStep> {
        let mut steps = Vec::new();
        if let Some(served) = self.last_served {
            steps.push(ExplanationStep::from_op(evidence, served, |node| {
                format!("A {} was served{}", served.f, on_node(evidence, node))
            }));
        }

        let example = self.example(evidence);
        let node = evidence.node_of(example.invocation);
        if let Some(message) = last_server_message(evidence, example.end_us()) {
            steps.push(message_step(evidence, message));
        }
        if let Some((time, line)) = last_log_line(evidence, node, example.end_us()) {
            let sentence = format!("{node} logged: {}", truncate_chars(line, MAX_BODY));
            steps.push(ExplanationStep::remark(sentence).at(evidence.us(time)).on(node));
        }
        steps.extend(quote_operations(evidence, vec![example], &[]));
        sort_by_time(&mut steps);
        steps
    }
}

fn last_server_message<'a>(evidence: &Evidence<'a>, until_us: i64) -> Option<&'a MessageRecord> {
    evidence.server_messages().take_while(|it| evidence.us(it.sent) <= until_us).last()
}

/// Returns the last line that a node had logged by a time, provided that the journal has its whole stderr.
fn last_log_line<'a>(evidence: &Evidence<'a>, node: &str, until_us: i64) -> Option<(Time, &'a str)> {
    // `left` counts the lines that the journal omitted.
    let complete_logs = evidence.stderr_of(node).filter(|stderr| stderr.left == 0);
    let lines = complete_logs.flat_map(|stderr| stderr.times.iter().copied().zip(stderr.text.lines()));
    lines.take_while(|(time, _)| evidence.us(*time) <= until_us).last()
}

/// Returns whether a node executed the operation with this completion.
pub(super) fn is_served(end: &Op) -> bool {
    end.kind == OpKind::Ok || error_of(end).is_some_and(|error| is_ordinary(&error))
}

/// Returns false for the kafka workload's `crash`, which only replaces a client and always completes as info.
fn is_for_node(operation: &ClientOp<'_>) -> bool {
    operation.name() != "crash"
}

/// Returns the first operations that did not succeed, or the last operations if all succeeded.
fn samples<'a>(evidence: &Evidence<'a>) -> Vec<ClientOp<'a>> {
    let unsuccessful = evidence.operations().filter(|it| !it.has_succeeded());
    let first_unsuccessful: Vec<_> = unsuccessful.filter(is_for_node).take(MAX_OPERATIONS).collect();
    if !first_unsuccessful.is_empty() {
        return first_unsuccessful;
    }
    let last_successes = evidence.successes().rev().take(MAX_OPERATIONS);
    last_successes.filter_map(|completion| evidence.operation(completion.index)).collect()
}

/// Returns the requests, the replies and the outcome of each operation, in the order of their invocations.
pub(super) fn quote_operations(
    evidence: &Evidence<'_>,
    mut operations: Vec<ClientOp<'_>>,
    focus: &[Focus],
) -> Vec<ExplanationStep> {
    operations.sort_by_key(|it| it.invocation.index);
    let mut steps = Vec::new();
    for operation in operations {
        let exchange = evidence.exchange(operation);
        let mut messages = [exchange.requests, exchange.replies].concat();
        messages.sort_by_key(|record| record.id);
        steps.extend(messages.into_iter().map(|record| quote_message(evidence, record, focus)));
        steps.push(state_outcome(evidence, operation));
    }
    steps
}

fn quote_message(evidence: &Evidence<'_>, record: &MessageRecord, focus: &[Focus]) -> ExplanationStep {
    let MessageRecord { id, src, dest, .. } = record;
    let sentence = format!("{src} sent {} to {dest} (message {id}).", body_excerpt(record, MAX_BODY, focus));
    ExplanationStep::sent(evidence, record, sentence).on(src)
}

fn state_outcome(evidence: &Evidence<'_>, operation: ClientOp<'_>) -> ExplanationStep {
    let outcome = match operation.completion {
        Some(end) => format!("completed as {}", outcome_in_words(end.kind, error_of(end).as_deref())),
        None => "was still open when the test ended".to_owned(),
    };
    ExplanationStep::from_op(evidence, operation.last_entry(), |node| {
        format!("The {}{} {outcome}", operation.name(), on_node(evidence, node))
    })
}
