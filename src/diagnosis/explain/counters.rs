//! Explains final counter reads that are not a possible sum of the adds. Shows the adds on each node, the final reads,
//! and any stale reads or lost updates in a service.

use std::collections::{BTreeMap, HashSet};

use gossip_gloomers_checker::check::counter::CounterReport;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_simulator::network::MessageRecord;
use serde_json::Value as Json;

use crate::evidence::{ClientOp, Evidence, OpTime as _, RecordExt as _};
use crate::explain::calls::{CallKind, CallProblem, KvCall};
use crate::explain::requests::message_step;
use crate::explain::{
    ExplainedAnomalies, Explanation, ExplanationStep, Hint, MAX_EXPLAINED, NodeAdds, StepFact, Topic, calls,
    outcome_step,
};
use crate::words::{counted, not_shown};

/// Explains one wrong final read for each distinct value.
pub(super) fn explain_anomalies(evidence: &Evidence<'_>, report: &CounterReport) -> ExplainedAnomalies {
    let mut seen = HashSet::new();
    let reads = report.wrong.iter().filter(|read| seen.insert(read.value.as_int()));
    let calls = calls::reconstruct(evidence);
    let findings = calls::find_problems(evidence, &calls);
    ExplainedAnomalies::explain_first(reads, |read| Some(explain(evidence, &calls, &findings, read)))
}

/// Lists every add with this delta.
pub(super) fn explain_value(evidence: &Evidence<'_>, value: &Value) -> Option<Explanation> {
    let adds = evidence.operations_named("add").filter(|add| add.invocation.value == *value);
    let steps: Vec<_> =
        adds.map(|add| outcome_step(evidence.node_of(add.invocation), add.last_entry(), &value.to_json())).collect();
    let title = format!("{} of {}", counted(steps.len(), "add"), value.to_json());
    (!steps.is_empty()).then(|| Explanation::new(Topic::Journey, title, steps))
}

/// Returns the acknowledged adds with their deltas.
fn adds<'a>(evidence: &Evidence<'a>) -> impl Iterator<Item = (ClientOp<'a>, i64)> + use<'a> {
    evidence
        .operations()
        .filter(|op| op.name() == "add" && op.has_succeeded())
        .filter_map(|add| Some((add, add.invocation.value.as_int()?)))
}

fn explain(evidence: &Evidence<'_>, calls: &[KvCall<'_>], all: &[CallProblem], read: &Op) -> Explanation {
    let node = evidence.node_of(read);
    let value = read.value.as_int().unwrap_or_default();
    let sum: i64 = adds(evidence).map(|(_, by)| by).sum();
    let title = format!("{node}'s final read returned {value}, but the acknowledged adds total {sum}");
    let mut by_node: BTreeMap<&str, (usize, i64)> = BTreeMap::new();
    for (add, by) in adds(evidence) {
        let entry = by_node.entry(evidence.node_of(add.invocation)).or_default();
        *entry = (entry.0 + 1, entry.1 + by);
    }
    let shares = by_node.into_iter().map(|(node, (adds, sum))| NodeAdds { node: node.to_owned(), adds, sum }).collect();
    let mut steps = vec![StepFact::AcknowledgedAdds { shares, sum }.step()];
    let indeterminate =
        evidence.operations_named("add").filter(|add| add.completion.is_none_or(|end| end.kind == OpKind::Info));
    let indeterminate = indeterminate.count();
    if indeterminate > 0 {
        steps.push(StepFact::IndeterminateAdds { count: indeterminate }.step());
    }
    let findings = findings(evidence, calls, all, read, sum);
    if findings.is_empty() && value < sum {
        steps.extend(first_dropped(evidence));
    }
    steps.extend(findings.iter().take(calls::MAX_FINDINGS).map(|finding| finding.step.clone()));
    steps
        .extend(not_shown(findings.len(), calls::MAX_FINDINGS, "suspicious service call").map(ExplanationStep::remark));
    let is =
        |op: &Op| ExplanationStep::from_op(evidence, op, |node| format!("{node}'s final read returned {}", op.value));
    steps.extend(evidence.successes().filter(|op| op.f == "read" && op.is_final()).map(is));
    let mut hints: Vec<_> =
        applied_twice(evidence, calls, value, sum).into_iter().chain(calls::hints(&findings)).collect();
    if findings.iter().any(CallProblem::is_stale)
        && let Some(no_op) = no_op_cas(evidence, node, read).or_else(|| no_op_write(evidence, calls, read))
    {
        hints.insert(0, no_op);
    }
    let mut explanation = Explanation { hints, ..Explanation::new(Topic::WrongSum, title, steps) };
    // Only the loss of a negative add makes a sum too high.
    if adds(evidence).any(|(_, by)| by.cmp(&0) == sum.cmp(&value)) {
        super::hosts::mention_kill_without_disk(evidence, &mut explanation);
    }
    explanation
}

/// Returns the findings for the service keys that the node read. If one key held the sum that the node returned, the
/// findings are narrowed to that key. A stale read counts only if it was the node's last read of its key, and if
/// fresh values would have made up for the difference to the acknowledged `total`.
fn findings(
    evidence: &Evidence<'_>,
    calls: &[KvCall<'_>],
    all: &[CallProblem],
    read: &Op,
    total: i64,
) -> Vec<CallProblem> {
    let before = &calls[..calls.partition_point(|call| call.at_us <= read.time_us())];
    let mut last_reads = calls::last_read_replies(before, evidence.node_of(read));
    let sum = read.value.as_int().map(Json::from);
    if last_reads.values().any(|reply| reply.value == sum.as_ref()) {
        // A key that is missing or zero may still be one term of the sum.
        last_reads.retain(|_, reply| reply.value == sum.as_ref() || reply.value.is_none_or(|value| value == 0));
    }
    let value = read.value.as_int().unwrap_or_default();
    let only_adds = evidence.has_only_increments();
    // Neither a stale read nor an overwritten value can raise a sum of positive numbers.
    if only_adds && value > total {
        return Vec::new();
    }
    let shortfall = last_reads.iter().try_fold(0_i64, |sum, (key, reply)| {
        let newest = before.iter().rev().filter(|call| call.key == **key).find_map(KvCall::stored);
        let [newest, seen] = [newest, reply.value].map(|value| value.map_or(Some(0), Json::as_i64));
        sum.checked_add(newest?.checked_sub(seen?)?)
    });
    let can_be_stale = !only_adds || shortfall.is_none_or(|shortfall| value.saturating_add(shortfall) >= total);
    let is_own = |finding @ CallProblem { key, step, .. }: &&CallProblem| {
        let is_last = |id| step.messages.contains(id) && !evidence.is_truncated();
        last_reads.get(key).is_some_and(|reply| !finding.is_stale() || can_be_stale && is_last(&reply.message_id))
    };
    all.iter().filter(is_own).cloned().collect()
}

/// Returns a step for the first message that a node sent during an acknowledged add and that was dropped, with the
/// number of later ones of its type.
fn first_dropped(evidence: &Evidence<'_>) -> Option<ExplanationStep> {
    let is_dropped = |it: &&MessageRecord| it.is_dropped() && !it.header.is_reply();
    let adds: Vec<_> = adds(evidence).map(|(add, _)| (evidence.node_of(add.invocation), add.span_us())).collect();
    let is_of_add =
        |it: &&MessageRecord| adds.iter().any(|(node, span)| **node == *it.src && span.contains(&evidence.us(it.sent)));
    let mut dropped = evidence.server_messages().filter(is_dropped);
    let first = dropped.find(is_of_add)?;
    let count = 1 + dropped.filter(|it| it.kind() == first.kind()).count();
    let more = if count > 1 {
        format!(". {} of this type did not arrive either", counted(count - 1, "later message"))
    } else {
        String::new()
    };
    Some(message_step(evidence, first, &more))
}

/// Returns a hint if the node's last seq-kv request was a no-op cas, which may see stale state (protocol §8.3).
fn no_op_cas(evidence: &Evidence<'_>, node: &str, read: &Op) -> Option<Hint> {
    let until = read.time_us();
    let own = evidence.server_messages().filter(|record| &*record.src == node && &*record.dest == "seq-kv");
    let last = own.take_while(|record| evidence.us(record.sent) <= until).last()?;
    let body: Json = serde_json::from_str(&last.body).ok()?;
    let [from, to] = ["from", "to"].map(|name| body.get(name));
    let hint = Hint::CasToSameValue { node: node.to_owned(), value: from?.to_string(), cas: evidence.when(last) };
    (last.header.kind_or_empty() == "cas" && from == to).then_some(hint)
}

/// Returns a hint if the node's last seq-kv write before the read did not change the key's value.
fn no_op_write(evidence: &Evidence<'_>, calls: &[KvCall<'_>], read: &Op) -> Option<Hint> {
    let before = calls.iter().rev().filter(|call| call.at_us <= read.time_us() && call.service == "seq-kv");
    let mut stores = before.filter(|call| call.stored().is_some());
    let KvCall { node, key, action: CallKind::Write(value), request, .. } =
        stores.find(|it| it.node == evidence.node_of(read))?
    else {
        return None;
    };
    let hint = Hint::WriteOfSameValue { node: (*node).to_owned(), key: key.to_string(), write: evidence.when(request) };
    (stores.find(|call| call.key == *key)?.stored()? == value).then_some(hint)
}

/// Returns a hint if two cas requests succeeded for one add, the read equals the sum of the increments of all
/// successful cas requests, and that add would move it away from the acknowledged `total`.
fn applied_twice(evidence: &Evidence<'_>, calls: &[KvCall<'_>], read: i64, total: i64) -> Option<Hint> {
    let added = |call: &KvCall<'_>| {
        let CallKind::Swap { from, to } = &call.action else { return None };
        to.as_i64()?.checked_sub(from.as_i64()?)
    };
    (calls.iter().filter_map(added).map(i128::from).sum::<i128>() == read.into()).then_some(())?;
    let suspects =
        adds(evidence).filter(|(_, by)| *by != 0 && by.cmp(&0) == read.cmp(&total)).filter_map(|(add, by)| {
            let mut own = calls::during(evidence, calls, add).into_iter().filter(|call| added(call) == Some(by));
            Some((add, by, own.next()?, own.next()?))
        });
    let has_peers = evidence.has_messages_between_nodes();
    suspects.take(MAX_EXPLAINED).find_map(|(add, by, first, again)| {
        // An add on another node may have been forwarded to this one.
        let is_like = |other: &ClientOp<'_>| {
            other.invocation.value == add.invocation.value
                && (has_peers || evidence.node_of(other.invocation) == first.node)
        };
        let is_beside =
            |other: &ClientOp<'_>| other.span_us().contains(&first.at_us) || other.span_us().contains(&again.at_us);
        let is_alone = evidence.operations().filter(is_like).filter(is_beside).count() == 1;
        let (node, op) = (first.node.to_owned(), add.completion?.index);
        let first_took_us = first.reply.arrivals().next().map(|at| evidence.us(at) - evidence.us(first.request.sent));
        let [first, second] = [first, again].map(|call| evidence.when(call.request));
        is_alone.then_some(Hint::AddedTwice { node, delta: by, op, first, second, first_took_us })
    })
}
