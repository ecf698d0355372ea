//! Explains failures for which nothing more specific is known, by quoting the operations and their messages.

use gossip_gloomers_checker::history::OpKind;
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_simulator::network::MessageRecord;

use crate::explain::clients::on_node;
use crate::explain::evidence::{Evidence, OpPair};
use crate::explain::operations::error_of;
use crate::explain::{Explanation, ExplanationStep, Topic};

/// The maximum number of operations that are quoted for a failed check.
const MAX_OPERATIONS: usize = 3;
/// The maximum number of characters quoted from a body.
const MAX_BODY: usize = 160;

/// Explains why the checker rejected the history. `ops` are the indices of the operations that it objected to.
pub(super) fn undecided(evidence: &Evidence<'_>, problem: &str, ops: &[u64]) -> Explanation {
    let steps = quoted(evidence, ops.iter().filter_map(|index| evidence.pair(*index)).collect());
    Explanation::new(Topic::Anomaly("undecided"), problem.to_owned(), steps)
}

/// Explains a check that did not pass for the reason `why`. Quotes the first operations that did not succeed, or the
/// last operations if all succeeded.
#[must_use]
pub fn failed_check(evidence: &Evidence<'_>, why: String) -> Explanation {
    let unsuccessful = evidence.history.pairs().filter(|(_, end)| end.is_none_or(|end| end.kind != OpKind::Ok));
    let mut pairs: Vec<_> = unsuccessful.take(MAX_OPERATIONS).collect();
    if pairs.is_empty() {
        pairs.extend(evidence.successes().rev().take(MAX_OPERATIONS).filter_map(|end| evidence.pair(end.index)));
    }
    Explanation::new(Topic::FailedCheck, why, quoted(evidence, pairs))
}

/// Returns the requests, the replies and the outcome of each operation, in the order of their invocations.
fn quoted(evidence: &Evidence<'_>, mut pairs: Vec<OpPair<'_>>) -> Vec<ExplanationStep> {
    pairs.sort_by_key(|(begin, _)| begin.index);
    let message = |record: &MessageRecord| {
        let (MessageRecord { id, src, dest, .. }, (body, _)) = (record, record.body_prefix(4 * MAX_BODY));
        let sentence = format!("{src} sent {} to {dest} (message {id}).", truncate_chars(&body, MAX_BODY));
        ExplanationStep::sent(evidence, record, sentence).on(src)
    };
    let steps = |(begin, end): OpPair<'_>| {
        let exchange = evidence.exchange(begin, end);
        let mut messages = [exchange.requests, exchange.replies].concat();
        messages.sort_by_key(|record| record.id);
        let outcome = end.map_or_else(
            || "never completed".to_owned(),
            |end| {
                format!(
                    "completed as {}{}",
                    end.kind.name(),
                    error_of(end).map(|it| format!(" ({it})")).unwrap_or_default()
                )
            },
        );
        let outcome = ExplanationStep::from_op(evidence, end.unwrap_or(begin), |node| {
            format!("The {}{} {outcome}", begin.f, on_node(evidence, node))
        });
        messages.into_iter().map(message).chain([outcome])
    };
    pairs.into_iter().flat_map(steps).collect()
}
