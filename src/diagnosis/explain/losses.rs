//! Finds the hints about a value that a set has lost.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_checker::json;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::MessageRecord;
use serde_json::Map;

use crate::evidence::bodies::TracedItem;
use crate::evidence::{Evidence, OpTime as _};
use crate::explain::journey::{FirstReceipt, Journey, TracedValue};
use crate::explain::operations::{added_items, read_includes};
use crate::explain::{BatchValue, Claim, ExplanationStep, Hint, Witness, stuck};

/// A sender that has been silent for less than this multiple of its longest retry interval may just be backing off.
const MAX_BACKOFF_FACTOR: i64 = 4;

/// The maximum number of messages searched for a value that a node already had.
const MAX_COMPARED: usize = 1_000;

/// The maximum number of values in a batch that a hint lists.
const MAX_BATCH: usize = 12;

/// Returns the length of the longest list in a message.
fn size(record: &MessageRecord) -> Option<usize> {
    let body: Map<_, _> = serde_json::from_str(&record.full_body()).ok()?;
    body.values().filter_map(|member| member.as_array().map(Vec::len)).max()
}

/// Returns a hint if a node demonstrably had the value, and then lost it after receiving a message that lacked it.
pub(super) fn replaced(evidence: &Evidence<'_>, journey: &Journey<'_>, value: &Value, node: &str) -> Option<Hint> {
    let given = evidence.us(journey.first_receipt(node)?.time);
    let later = evidence.completions_invoked_after(given);
    let reads: Vec<_> =
        later.filter(|op| op.f == "read" && op.kind == OpKind::Ok && evidence.node_of(op) == node).collect();
    let lacking = reads.iter().find(|read| !read_includes(read, value))?;
    let earlier = reads.iter().filter(|read| read.time < lacking.time && read_includes(read, value));
    let read = earlier.map(|it| (it.time_us(), Witness::Op(it.index)));
    // Forwarding a value immediately, or on its own, does not prove that the node stored it.
    let sent = journey.carriers.iter().map(|it| (evidence.us(it.sent), *it));
    let sent =
        sent.filter(|(us, it)| &*it.src == node && (given + 1..lacking.time_us()).contains(us) && size(it).is_some());
    let sent = sent.map(|(us, it)| (us, Witness::Message(it.id)));
    let (shown, witness) = read.chain(sent).filter(|(us, ..)| *us < lacking.time_us()).max()?;
    let until = lacking.time_us();
    let is_between =
        |it: &&MessageRecord| &*it.dest == node && it.arrivals().any(|at| (shown..=until).contains(&evidence.us(at)));
    let carriers: HashSet<u64> = journey.carriers.iter().map(|carrier| carrier.id).collect();
    let is_without = |it: &&MessageRecord| !carriers.contains(&it.id);
    let holds_values =
        |it: &&MessageRecord| it.kind().is_some_and(|kind| evidence.value_paths(added_items).are_in(&kind));
    let without = evidence.server_messages().filter(is_between).filter(is_without).find(holds_values)?;
    let hint = Hint::ValueReplaced {
        node: node.to_owned(),
        had_us: shown,
        witness,
        op: lacking.index,
        lacked_us: until,
        sender: without.src.to_string(),
        message_type: without.kind()?,
        replacement: evidence.when(without),
    };
    let was_out = evidence.faults().has_outage(node, shown, until);
    (!was_out && !evidence.is_truncated()).then_some(hint)
}

/// Returns a hint if the node that acknowledged a value was killed before any copy that it sent had arrived.
pub(super) fn early_reply(evidence: &Evidence<'_>, subject: &TracedValue<'_>) -> Option<Hint> {
    let end = subject.acknowledgment().filter(|_| subject.is_traceable && !evidence.is_truncated())?;
    let (node, at) = (evidence.node_of(end), end.time_us());
    let death = evidence.faults().kill_of(node, at, i64::MAX).filter(|outage| !outage.is_fail_stop)?;
    let is_out =
        |it: &&MessageRecord| &*it.src == node && it.arrivals().any(|arrived| evidence.us(arrived) <= death.from_us);
    (!subject.journey.carriers.iter().any(is_out)).then(|| Hint::ReplyBeforeReplication {
        node: node.to_owned(),
        replied_us: at,
        killed_us: death.from_us,
    })
}

/// Returns a hint if a node had the value and kept sending other values to a node that never received this one,
/// although no copy was dropped. `origin`, the node that acknowledged the value, is examined first, because other nodes
/// may not be meant to forward it.
pub(super) fn not_forwarded<'a>(evidence: &Evidence<'a>, journey: &Journey<'_>, origin: Option<&str>) -> Option<Hint> {
    let is_without = |it: &&MessageRecord| {
        let has_it = journey.first_receipt(&it.src).is_some_and(|receipt| receipt.time < it.sent);
        has_it && journey.first_receipt(&it.dest).is_none() && it.has_arrived() && evidence.is_node(&it.dest)
    };
    let carrying =
        |it: &'a MessageRecord| Some((it, it.kind().filter(|kind| evidence.value_paths(added_items).are_in(kind))?));
    let all = evidence.server_messages().filter(is_without).filter_map(carrying);
    let (record @ MessageRecord { src, dest, .. }, kind) = all.min_by_key(|(it, _)| origin != Some(&*it.src))?;
    let since = journey.first_receipt(src).map_or(record.sent, |receipt| receipt.time);
    let is_plain = !evidence.is_truncated() && !evidence.has_other_messages(dest, 0, &[Some(kind.clone())]);
    let all_arrived = journey.carriers.iter().all(|record| record.has_arrived());
    (is_plain && all_arrived && evidence.is_node(src) && stuck::is_healthy(evidence, src, since)).then(|| {
        let (node, to, batch) = (src.to_string(), dest.to_string(), evidence.when(record));
        Hint::NotPassedOn { node, since_us: evidence.us(since), to, message_type: kind, batch }
    })
}

/// Returns a hint if a node received the value in a small batch and kept only part of the batch.
pub(super) fn in_batch(evidence: &Evidence<'_>, journey: &Journey<'_>, value: &Value, read: &Op) -> Option<Hint> {
    let node = evidence.node_of(read);
    let FirstReceipt { time: at, message: record } =
        journey.first_receipt(node).filter(|_| evidence.faults().outages.is_empty())?;
    let lists = |it: &MessageRecord| {
        let members = json::value(&it.body).ok().and_then(|body| Some(body.entries()?.to_vec())).unwrap_or_default();
        members.into_iter().filter_map(|(_, member)| Some(member.items()?.map(Cow::into_owned).collect::<Vec<_>>()))
    };
    let batch = lists(record).find(|list| list.contains(value)).filter(|batch| batch.len() <= MAX_BATCH)?;
    let earlier = evidence.successes().filter(|op| op.time_us() < evidence.us(at) && evidence.node_of(op) == node);
    let added: Vec<_> = earlier.filter(|op| !added_items(op).is_empty()).map(|op| op.value.clone()).collect();
    let came =
        evidence.server_messages().filter(|it| &*it.dest == node && it.id != record.id && it.kind() == record.kind());
    let came: Vec<_> = came.filter(|it| it.arrivals().any(|came| came <= at)).collect();
    let before: Vec<_> = came.into_iter().rev().take(MAX_COMPARED).flat_map(lists).flatten().chain(added).collect();
    let of = |it: &Value| BatchValue {
        value: it.to_json(),
        is_read: read_includes(read, it),
        was_known: before.contains(it),
    };
    let values: Vec<_> = batch.iter().map(of).collect();
    values.iter().any(|it| it.is_read).then(|| Hint::PartOfBatch { node: node.to_owned(), message: record.id, values })
}

/// Returns a hint if a node received the value from another node and never returned it. The node's last `read` must
/// have only values from its own clients, because a node that accepts other values may have had this one between reads.
pub(super) fn never_returned(evidence: &Evidence<'_>, journey: &Journey<'_>, value: &Value, read: &Op) -> Option<Hint> {
    let node = evidence.node_of(read);
    let FirstReceipt { time: at, message: record } =
        journey.first_receipt(node).filter(|receipt| evidence.is_node(&receipt.message.src))?;
    let is_own = |op: &&Op| evidence.node_of(op) == node;
    let added: HashSet<_> = evidence.invocations().filter(is_own).flat_map(added_items).collect();
    if read.value.items().into_iter().flatten().any(|item| !added.contains(&TracedItem::unkeyed(&item)))
        || evidence.successes().filter(is_own).any(|op| op.f == "read" && read_includes(op, value))
        || evidence.faults().kill_of(node, evidence.us(at), read.time_us()).is_some()
    {
        return None;
    }
    let (node, sender) = (node.to_owned(), record.src.to_string());
    Some(Hint::NeverReturned { node, sender, message_type: record.kind()?, delivery: evidence.when(record) })
}

/// Returns a hint about the failed attempts to send the value to a node. Applies only if the steps show that the
/// attempts stopped while the senders were still able to retry.
pub(super) fn failed_delivery_hint(
    evidence: &Evidence<'_>,
    node: &str,
    carriers: &[&MessageRecord],
    steps: &[ExplanationStep],
) -> Option<Hint> {
    let none_followed = steps.iter().find(|step| step.claim == Claim::NotSent)?;
    let failed: Vec<_> = carriers.iter().filter(|record| &*record.dest == node).collect();
    let (count, last) = (failed.len(), evidence.us(failed.last()?.sent));
    let mut senders = HashMap::new();
    let pause =
        |it: &&&MessageRecord| Some(evidence.us(it.sent) - evidence.us(senders.insert(it.src.clone(), it.sent)?));
    let longest = failed.iter().filter_map(pause).max();
    let could = |(src, at): (&Rc<str>, &Time)| evidence.is_node(src) && stuck::is_healthy(evidence, src, *at);
    if failed.iter().any(|record| record.fates.is_empty()) || !senders.iter().all(could) {
        return None;
    }
    let to = node.to_owned();
    let Some(longest) = longest else { return Some(Hint::NoRetry { to, count }) };
    let healed_us = none_followed.time_us.filter(|healed| *healed > last);
    (last + MAX_BACKOFF_FACTOR * longest < evidence.end_us()).then_some(Hint::GaveUp {
        to,
        count,
        last_us: last,
        healed_us,
    })
}
