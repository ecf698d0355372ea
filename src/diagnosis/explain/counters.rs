//! Explains final counter reads that are not a possible sum of the adds. Shows the adds on each node, the final reads,
//! and any stale reads or lost updates in a service.

use std::collections::{BTreeMap, HashMap, HashSet};

use gossip_gloomers_checker::check::counter::CounterReport;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_simulator::network::MessageRecord;
use serde_json::Value as Json;

use crate::evidence::{ClientOp, Evidence, OpTime as _, RecordExt as _};
use crate::explain::calls::{CallKind, CallProblem, KvCall, ServiceReadReply};
use crate::explain::requests::message_step_with_suffix;
use crate::explain::{
    ExplainedAnomalies, Explanation, ExplanationStep, Hint, MAX_EXPLAINED, NodeAdds, StepFact, Topic, calls,
    outcome_step,
};
use crate::words::counted;

/// Explains one wrong final read for each distinct value.
pub(super) fn explain_anomalies(evidence: &Evidence<'_>, report: &CounterReport) -> ExplainedAnomalies {
    let mut seen = HashSet::new();
    let reads = report.wrong.iter().filter(|read| seen.insert(read.value.as_int()));
    let calls = calls::reconstruct(evidence);
    let problems = calls::find_problems(evidence, &calls);
    ExplainedAnomalies::explain_first(reads, |read| Some(explain(evidence, &calls, &problems, read)))
}

/// Lists every add with this delta.
pub(super) fn explain_value(evidence: &Evidence<'_>, value: &Value) -> Option<Explanation> {
    let adds = evidence.operations_named("add").filter(|add| add.invocation.value == *value);
    let steps: Vec<_> =
        adds.map(|add| outcome_step(evidence.node_of(add.invocation), add.last_entry(), &value.to_json())).collect();
    if steps.is_empty() {
        return None;
    }

    let title = format!("{} of {}", counted(steps.len(), "add"), value.to_json());
    Some(Explanation::new(Topic::Journey, title, steps))
}

#[derive(Clone, Copy)]
struct AcknowledgedAdd<'a> {
    op: ClientOp<'a>,
    delta: i64,
}

impl AcknowledgedAdd<'_> {
    /// Returns whether the add would move a sum of `from` in the direction of `to`.
    fn moves_toward(self, from: i64, to: i64) -> bool {
        self.delta.cmp(&0) == to.cmp(&from)
    }
}

fn acknowledged_adds<'a>(evidence: &Evidence<'a>) -> impl Iterator<Item = AcknowledgedAdd<'a>> + use<'a> {
    evidence
        .operations()
        .filter(|op| op.name() == "add" && op.has_succeeded())
        .filter_map(|op| Some(AcknowledgedAdd { op, delta: op.invocation.value.as_int()? }))
}

/// Explains one wrong final read. `run_problems` are the problems in all service calls of the run.
fn explain(evidence: &Evidence<'_>, calls: &[KvCall<'_>], run_problems: &[CallProblem], read: &Op) -> Explanation {
    let node = evidence.node_of(read);
    let value = read.value.as_int().unwrap_or_default();
    let total: i64 = acknowledged_adds(evidence).map(|add| add.delta).sum();
    let problems = problems_behind(evidence, calls, run_problems, read, total);

    let mut steps = summarize_adds(evidence, total);
    // If no service call accounts for a low read, a dropped message may.
    if problems.is_empty() && value < total {
        steps.extend(first_dropped(evidence));
    }
    steps.extend(calls::problem_steps(&problems));
    steps.extend(final_read_steps(evidence));

    let hints = wrong_sum_hints(evidence, calls, &problems, read, total);
    let title = format!("{node}'s final read returned {value}, but the acknowledged adds total {total}");
    let mut explanation = Explanation { hints, ..Explanation::new(Topic::WrongSum, title, steps) };

    let may_have_lost_add = acknowledged_adds(evidence).any(|add| add.moves_toward(value, total));
    if may_have_lost_add {
        super::hosts::mention_kill_without_disk(evidence, &mut explanation);
    }
    explanation
}

/// Returns the hints for a final read that differs from the acknowledged `total`, most specific first.
fn wrong_sum_hints(
    evidence: &Evidence<'_>,
    calls: &[KvCall<'_>],
    problems: &[CallProblem],
    read: &Op,
    total: i64,
) -> Vec<Hint> {
    let node = evidence.node_of(read);
    let value = read.value.as_int().unwrap_or_default();

    let mut hints = Vec::new();
    if problems.iter().any(CallProblem::is_stale) {
        // The node may have tried to force a fresh read with a request that changes nothing.
        hints.extend(no_op_cas(evidence, node, read).or_else(|| no_op_write(evidence, calls, read)));
    }
    hints.extend(applied_twice(evidence, calls, value, total));
    hints.extend(calls::hints(problems));
    hints
}

/// Returns a step with each node's share of the acknowledged `total`, and one for any adds with an unknown outcome.
fn summarize_adds(evidence: &Evidence<'_>, total: i64) -> Vec<ExplanationStep> {
    let mut shares = BTreeMap::new();
    for add in acknowledged_adds(evidence) {
        let node = evidence.node_of(add.op.invocation);
        let share = shares.entry(node).or_insert_with(|| NodeAdds { node: node.to_owned(), adds: 0, sum: 0 });
        share.adds += 1;
        share.sum += add.delta;
    }
    let mut steps = vec![StepFact::AcknowledgedAdds { shares: shares.into_values().collect(), sum: total }.step()];

    let is_indeterminate = |add: &ClientOp<'_>| add.completion.is_none_or(|end| end.kind == OpKind::Info);
    let count = evidence.operations_named("add").filter(is_indeterminate).count();
    if count > 0 {
        steps.push(StepFact::IndeterminateAdds { count }.step());
    }
    steps
}

fn final_read_steps(evidence: &Evidence<'_>) -> impl Iterator<Item = ExplanationStep> {
    evidence
        .successes()
        .filter(|op| op.f == "read" && op.is_final())
        .map(|op| ExplanationStep::from_op(evidence, op, |node| format!("{node}'s final read returned {}", op.value)))
}

/// Returns the problems with the service keys that a final read is based on. A stale read counts only if it was the
/// node's last read of its key, and if fresh values would have made up for the difference to the acknowledged `total`.
fn problems_behind(
    evidence: &Evidence<'_>,
    calls: &[KvCall<'_>],
    problems: &[CallProblem],
    read: &Op,
    total: i64,
) -> Vec<CallProblem> {
    let value = read.value.as_int().unwrap_or_default();
    let has_only_increments = evidence.has_only_increments();
    // Neither a stale read nor an overwritten value can raise a sum of positive numbers.
    if has_only_increments && value > total {
        return Vec::new();
    }

    let earlier_calls = &calls[..calls.partition_point(|call| call.at_us <= read.time_us())];
    let replies = replies_behind(evidence, earlier_calls, read);
    let is_low_even_if_fresh = has_only_increments
        && missed_amount(earlier_calls, &replies).is_some_and(|missed| value.saturating_add(missed) < total);
    // A truncated journal does not show which read was the last.
    let may_blame_stale_reads = !is_low_even_if_fresh && !evidence.is_truncated();

    let mut relevant = Vec::new();
    for problem in problems {
        let Some(last_reply) = replies.get(&problem.key) else { continue };
        let is_faulty_write = !problem.is_stale();
        let is_about_last_read = problem.step.messages.contains(&last_reply.message_id);
        if is_faulty_write || (may_blame_stale_reads && is_about_last_read) {
            relevant.push(problem.clone());
        }
    }
    relevant
}

/// Returns the last reply for each service key that the node of a final read had read. If one key held the very sum
/// that the node returned, keys with other values are omitted.
fn replies_behind<'c>(
    evidence: &Evidence<'_>,
    earlier_calls: &'c [KvCall<'_>],
    read: &Op,
) -> HashMap<&'c Json, ServiceReadReply<'c>> {
    let mut replies = calls::last_read_replies(earlier_calls, evidence.node_of(read));
    let sum = read.value.as_int().map(Json::from);
    if replies.values().any(|reply| reply.value == sum.as_ref()) {
        // A key that is missing or zero may still be one term of the sum.
        replies.retain(|_, reply| reply.value == sum.as_ref() || reply.value.is_none_or(|value| value == 0));
    }
    replies
}

/// Returns by how much the newest values of the keys exceed those in the `replies`. A missing key counts as zero.
/// Returns `None` if a value is not an integer, or on overflow.
fn missed_amount(calls: &[KvCall<'_>], replies: &HashMap<&Json, ServiceReadReply<'_>>) -> Option<i64> {
    let integer_or_zero = |value: Option<&Json>| value.map_or(Some(0), Json::as_i64);
    let missed_on_key = |key: &Json, returned: Option<&Json>| {
        let last_stored = calls.iter().rev().filter(|call| call.key == *key).find_map(KvCall::stored);
        let newest = integer_or_zero(last_stored)?;
        newest.checked_sub(integer_or_zero(returned)?)
    };

    replies.iter().try_fold(0_i64, |total, (key, reply)| total.checked_add(missed_on_key(key, reply.value)?))
}

/// Returns a step for the first message that a node sent during an acknowledged add and that was dropped, with the
/// number of later ones of its type.
fn first_dropped(evidence: &Evidence<'_>) -> Option<ExplanationStep> {
    let adds: Vec<_> =
        acknowledged_adds(evidence).map(|add| (evidence.node_of(add.op.invocation), add.op.span_us())).collect();
    let was_sent_during_add = |message: &&MessageRecord| {
        let sent_us = evidence.us(message.sent);
        adds.iter().any(|(node, span_us)| *node == &*message.src && span_us.contains(&sent_us))
    };

    let mut dropped = evidence.server_messages().filter(|it| it.is_dropped() && !it.header.is_reply());
    let first = dropped.find(was_sent_during_add)?;
    // The iterator resumes after `first`.
    let later_count = dropped.filter(|it| it.kind() == first.kind()).count();

    let suffix = if later_count == 0 {
        String::new()
    } else {
        format!(". {} of this type did not arrive either", counted(later_count, "later message"))
    };
    Some(message_step_with_suffix(evidence, first, &suffix))
}

/// Returns a hint if the node's last seq-kv request was a no-op cas, which may see stale state (protocol §8.3).
fn no_op_cas(evidence: &Evidence<'_>, node: &str, read: &Op) -> Option<Hint> {
    let requests = evidence.server_messages().filter(|record| &*record.src == node && &*record.dest == "seq-kv");
    let last = requests.take_while(|record| evidence.us(record.sent) <= read.time_us()).last()?;

    let body: Json = serde_json::from_str(&last.body).ok()?;
    let from = body.get("from")?;
    if last.header.kind_or_empty() != "cas" || body.get("to") != Some(from) {
        return None;
    }
    Some(Hint::CasToSameValue { node: node.to_owned(), value: from.to_string(), cas: evidence.when(last) })
}

/// Returns a hint if the node's last seq-kv write before the read did not change the key's value.
fn no_op_write(evidence: &Evidence<'_>, calls: &[KvCall<'_>], read: &Op) -> Option<Hint> {
    let node = evidence.node_of(read);
    let mut stores_newest_first = calls
        .iter()
        .rev()
        .filter(|call| call.at_us <= read.time_us() && call.service == "seq-kv" && call.stored().is_some());
    let last = stores_newest_first.find(|call| call.node == node)?;
    // The search continues backward from `last`, so it finds the version that `last` replaced.
    let previous = stores_newest_first.find(|call| call.key == last.key)?;

    if !matches!(last.action, CallKind::Write(_)) || last.stored() != previous.stored() {
        return None;
    }
    Some(Hint::WriteOfSameValue {
        node: node.to_owned(),
        key: last.key.to_string(),
        write: evidence.when(last.request),
    })
}

/// Returns the amount by which a successful cas raised an integer.
fn cas_increment(call: &KvCall<'_>) -> Option<i64> {
    let CallKind::Swap { from, to } = &call.action else { return None };
    to.as_i64()?.checked_sub(from.as_i64()?)
}

/// Returns a hint if a wrong read can be explained by one add that was applied by two successful cas requests.
///
/// `read_value` must equal the sum of all successful cas increments. The add must also have the right sign to account
/// for the difference between `read_value` and the acknowledged `total`.
fn applied_twice(evidence: &Evidence<'_>, calls: &[KvCall<'_>], read_value: i64, total: i64) -> Option<Hint> {
    let cas_total: i128 = calls.iter().filter_map(cas_increment).map(i128::from).sum();
    if cas_total != i128::from(read_value) {
        return None;
    }

    let may_forward = evidence.has_messages_between_nodes();
    let DoubledAdd { add, first, second } = acknowledged_adds(evidence)
        .filter(|add| add.delta != 0 && add.moves_toward(total, read_value))
        .filter_map(|add| DoubledAdd::find(evidence, calls, add))
        .take(MAX_EXPLAINED)
        .find(|suspect| suspect.is_unambiguous(evidence, may_forward))?;

    Some(Hint::AddedTwice {
        node: first.node.to_owned(),
        delta: add.delta,
        op: add.op.completion?.index,
        first: evidence.when(first.request),
        second: evidence.when(second.request),
        first_took_us: first.reply.arrivals().next().map(|at| evidence.us(at) - evidence.us(first.request.sent)),
    })
}

/// An add during which two cas requests of its node each added its delta.
struct DoubledAdd<'a> {
    add: AcknowledgedAdd<'a>,
    first: &'a KvCall<'a>,
    second: &'a KvCall<'a>,
}

impl<'a> DoubledAdd<'a> {
    fn find(evidence: &Evidence<'_>, calls: &'a [KvCall<'a>], add: AcknowledgedAdd<'a>) -> Option<Self> {
        let mut swaps =
            calls::during(evidence, calls, add.op).into_iter().filter(|call| cas_increment(call) == Some(add.delta));
        Some(Self { add, first: swaps.next()?, second: swaps.next()? })
    }

    /// Returns whether no other add can have caused either cas. If nodes `may_forward` adds, those on all nodes count.
    fn is_unambiguous(&self, evidence: &Evidence<'_>, may_forward: bool) -> bool {
        let possible_causes = evidence
            .operations()
            .filter(|op| op.invocation.value == self.add.op.invocation.value)
            .filter(|op| may_forward || evidence.node_of(op.invocation) == self.first.node)
            .filter(|op| op.span_us().contains(&self.first.at_us) || op.span_us().contains(&self.second.at_us));
        possible_causes.count() == 1
    }
}
