//! Explains failures for which nothing more specific is known, by quoting the operations and their messages.

use gossip_gloomers_checker::check::CheckError;
use gossip_gloomers_checker::history::OpKind;
use gossip_gloomers_checker::json;
use gossip_gloomers_simulator::network::MessageRecord;

use crate::evidence::{Evidence, OpPair};
use crate::excerpt::{Focus, body_excerpt};
use crate::explain::clients::on_node;
use crate::explain::operations::error_of;
use crate::explain::{Explanation, ExplanationStep, Topic};

/// The maximum number of operations that are quoted for a failed check.
const MAX_OPERATIONS: usize = 3;
/// The maximum number of characters quoted from a body.
const MAX_BODY: usize = 160;

/// Explains why the checker rejected the history. Returns `None` if the nodes are not to blame.
pub(super) fn undecided(evidence: &Evidence<'_>, error: &CheckError) -> Option<Explanation> {
    let (pairs, focus) = if let CheckError::Impossible { ops, key, value, .. } = error {
        let [key, value] = [key, value].map(|text| json::value(text.as_ref()?).ok());
        let pairs = ops.iter().filter_map(|index| evidence.pair(*index)).collect();
        (pairs, vec![Focus::item(key.as_ref(), value.as_ref())])
    } else {
        (samples(evidence), Vec::new())
    };
    let steps = quoted(evidence, pairs, &focus);
    error
        .is_contradiction()
        .then(|| Explanation { focus, ..Explanation::new(Topic::Anomaly("undecided"), error.to_string(), steps) })
}

/// Explains a check that did not pass for the reason `why`.
#[must_use]
pub fn failed_check(evidence: &Evidence<'_>, why: String) -> Explanation {
    Explanation::new(Topic::FailedCheck, why, quoted(evidence, samples(evidence), &[]))
}

/// Returns the first operations that did not succeed, or the last operations if all succeeded.
fn samples<'a>(evidence: &Evidence<'a>) -> Vec<OpPair<'a>> {
    let unsuccessful = evidence.history.pairs().filter(|(_, end)| end.is_none_or(|end| end.kind != OpKind::Ok));
    // The kafka workload's `crash` only replaces a client, and always completes as info.
    let mut pairs: Vec<_> = unsuccessful.filter(|(begin, _)| begin.f != "crash").take(MAX_OPERATIONS).collect();
    if pairs.is_empty() {
        pairs.extend(evidence.successes().rev().take(MAX_OPERATIONS).filter_map(|end| evidence.pair(end.index)));
    }
    pairs
}

/// Returns the requests, the replies and the outcome of each operation, in the order of their invocations.
pub(super) fn quoted(evidence: &Evidence<'_>, mut pairs: Vec<OpPair<'_>>, focus: &[Focus]) -> Vec<ExplanationStep> {
    pairs.sort_by_key(|(begin, _)| begin.index);
    let message = |record: &MessageRecord| {
        let MessageRecord { id, src, dest, .. } = record;
        let sentence = format!("{src} sent {} to {dest} (message {id}).", body_excerpt(record, MAX_BODY, focus));
        ExplanationStep::sent(evidence, record, sentence).on(src)
    };
    let steps = |(begin, end): OpPair<'_>| {
        let exchange = evidence.exchange(begin, end);
        // The second request of an operation may be missing from the exchange, and its reply alone would only confuse.
        let numbers: Vec<_> = exchange.requests.iter().map(|request| request.header.msg_id.clone()).collect();
        let is_ok = end.is_some_and(|end| end.kind == OpKind::Ok);
        let replies = exchange.replies.into_iter().filter(|it| !is_ok || numbers.contains(&it.header.in_reply_to));
        let mut messages: Vec<_> = exchange.requests.into_iter().chain(replies).collect();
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
