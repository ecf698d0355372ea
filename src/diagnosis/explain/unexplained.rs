//! Explains failures for which nothing more specific is known, by quoting the operations and their messages.

use std::collections::BTreeMap;

use gossip_gloomers_checker::check::CheckError;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_checker::json;
use gossip_gloomers_checker::quote::truncate_chars;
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
    let (pairs, focus) = if let CheckError::Impossible { ops, key, value, .. } = error {
        let [key, value] = [key, value].map(|text| json::value(text.as_ref()?).ok());
        let pairs = ops.iter().filter_map(|index| evidence.operation(*index)).collect();
        (pairs, vec![Focus::item(key.as_ref(), value.as_ref())])
    } else {
        (samples(evidence), Vec::new())
    };
    let steps = quote_operations(evidence, pairs, &focus);
    error
        .is_contradiction()
        .then(|| Explanation { focus, ..Explanation::new(Topic::Impossible, error.to_string(), steps) })
}

/// Explains a check that did not pass for the reason `why`.
#[must_use]
pub fn failed_check(evidence: &Evidence<'_>, why: String) -> Explanation {
    let steps = start_of_stall(evidence).unwrap_or_else(|| quote_operations(evidence, samples(evidence), &[]));
    Explanation::new(Topic::FailedCheck, why, steps)
}

/// Shows how a stall began that lasts to the end of the history: the last operation that was served, the first one that
/// was not, and what the nodes last sent and logged before it ended. The stall is that of the whole cluster, or else
/// the longest one of a node or of one operation on a node.
fn start_of_stall(evidence: &Evidence<'_>) -> Option<Vec<ExplanationStep>> {
    let mut all: Vec<_> = evidence.operations().filter(|it| it.name() != "crash").collect();
    all.sort_by_key(|it| it.invocation.index);
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for operation in &all {
        for f in [None, Some(operation.name())] {
            groups.entry((evidence.node_of(operation.invocation), f)).or_default().push(*operation);
        }
    }
    // A follower may never have served anything.
    let of_nodes =
        groups.values().filter_map(|group| stall(group)).max_by_key(|(last, rest)| (last.is_some(), rest.len()));
    let (last_served, unserved) = stall(&all).or(of_nodes)?;
    let is_on_same_node =
        |it: &&ClientOp<'_>| last_served.is_some_and(|last| evidence.node_of(last) == evidence.node_of(it.invocation));
    let first = *unserved.iter().find(is_on_same_node).unwrap_or(&unserved[0]);
    let (node, until) = (evidence.node_of(first.invocation), first.end_us());

    let mut steps = Vec::from_iter(last_served.map(|end| {
        ExplanationStep::from_op(evidence, end, |node| format!("A {} was served{}", end.f, on_node(evidence, node)))
    }));
    let message = evidence.server_messages().take_while(|it| evidence.us(it.sent) <= until).last();
    steps.extend(message.map(|last| message_step(evidence, last, "")));
    let stderr = evidence.stderr_of(node).filter(|stderr| stderr.left == 0);
    let lines = stderr.flat_map(|stderr| stderr.times.iter().map(|at| evidence.us(*at)).zip(stderr.text.lines()));
    steps.extend(lines.take_while(|(at, _)| *at <= until).last().map(|(at, line)| {
        ExplanationStep::remark(format!("{node} logged: {}", truncate_chars(line, MAX_BODY))).at(at).on(node)
    }));
    steps.extend(quote_operations(evidence, vec![first], &[]));
    sort_by_time(&mut steps);
    Some(steps)
}

/// Returns whether a node executed the operation with this completion.
pub(super) fn is_served(end: &Op) -> bool {
    end.kind == OpKind::Ok || error_of(end).is_some_and(|error| is_ordinary(&error))
}

/// Returns the completion of the last operation that was served, and the later operations if they are a stall.
fn stall<'a, 'b>(operations: &'b [ClientOp<'a>]) -> Option<(Option<&'a Op>, &'b [ClientOp<'a>])> {
    let last = operations.iter().rposition(|it| it.completion.is_some_and(is_served));
    let rest = &operations[last.map_or(0, |last| last + 1)..];
    (rest.len() >= MIN_STALLED).then(|| (last.and_then(|last| operations[last].completion), rest))
}

/// Returns the first operations that did not succeed, or the last operations if all succeeded.
fn samples<'a>(evidence: &Evidence<'a>) -> Vec<ClientOp<'a>> {
    let unsuccessful = evidence.operations().filter(|it| !it.has_succeeded());
    // The kafka workload's `crash` only replaces a client, and always completes as info.
    let mut pairs: Vec<_> = unsuccessful.filter(|it| it.name() != "crash").take(MAX_OPERATIONS).collect();
    if pairs.is_empty() {
        pairs.extend(evidence.successes().rev().take(MAX_OPERATIONS).filter_map(|end| evidence.operation(end.index)));
    }
    pairs
}

/// Returns the requests, the replies and the outcome of each operation, in the order of their invocations.
pub(super) fn quote_operations(
    evidence: &Evidence<'_>,
    mut pairs: Vec<ClientOp<'_>>,
    focus: &[Focus],
) -> Vec<ExplanationStep> {
    pairs.sort_by_key(|it| it.invocation.index);
    let message = |record: &MessageRecord| {
        let MessageRecord { id, src, dest, .. } = record;
        let sentence = format!("{src} sent {} to {dest} (message {id}).", body_excerpt(record, MAX_BODY, focus));
        ExplanationStep::sent(evidence, record, sentence).on(src)
    };
    let steps = |operation: ClientOp<'_>| {
        let exchange = evidence.exchange(operation);
        let mut messages = [exchange.requests, exchange.replies].concat();
        messages.sort_by_key(|record| record.id);
        let outcome = operation.completion.map_or_else(
            || "was still open when the test ended".to_owned(),
            |end| format!("completed as {}", outcome_in_words(end.kind, error_of(end).as_deref())),
        );
        let outcome = ExplanationStep::from_op(evidence, operation.last_entry(), |node| {
            format!("The {}{} {outcome}", operation.name(), on_node(evidence, node))
        });
        messages.into_iter().map(message).chain([outcome])
    };
    pairs.into_iter().flat_map(steps).collect()
}
