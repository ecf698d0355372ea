//! Finds the hints about a value that a set has lost.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_checker::json;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::MessageRecord;

use crate::evidence::bodies::TracedItem;
use crate::evidence::{Evidence, OpTime as _};
use crate::explain::journey::{FirstReceipt, Journey, TracedValue};
use crate::explain::operations::{is_add, read_includes};
use crate::explain::{BatchValue, Claim, ExplanationStep, Hint, Witness, stuck};

/// A sender that has been silent for less than this multiple of its longest retry interval may just be backing off.
const MAX_BACKOFF_FACTOR: i64 = 4;

/// The maximum number of messages searched for a value that a node already had.
const MAX_COMPARED: usize = 1_000;

/// The maximum number of values in a batch that a hint lists.
const MAX_BATCH: usize = 12;

/// Returns the lists of values among the fields of a message. A long list that the journal stores apart from the body
/// appears empty.
fn lists_in(evidence: &Evidence<'_>, record: &MessageRecord) -> Vec<Vec<Value>> {
    // The parser rejects a body that is nested too deeply. Such a message contributes nothing to a hint.
    let Ok(members) = json::members(&record.body) else { return Vec::new() };
    let mut lists = Vec::new();
    for (name, field) in &members {
        if evidence.value_paths().has_list(record, name)
            && let Ok(list) = json::value(field.get())
        {
            lists.extend(list.items().map(|items| items.map(Cow::into_owned).collect()));
        }
    }
    lists
}

/// Returns whether messages of this one's type carry the values of the set.
fn type_holds_values(evidence: &Evidence<'_>, record: &MessageRecord) -> bool {
    record.kind().is_some_and(|kind| evidence.value_paths().has_message_type(&kind))
}

/// Proof that a node had a value, and a later read on that node which lacks the value.
struct Disappearance<'a> {
    had_us: i64,
    witness: Witness,
    lacking_read: &'a Op,
}

/// Finds the first read that lacks the value although the node had received it, and the latest witness before it.
fn find_disappearance<'a>(
    evidence: &Evidence<'a>,
    journey: &Journey<'_>,
    value: &Value,
    node: &str,
) -> Option<Disappearance<'a>> {
    let received_us = evidence.us(journey.first_receipt(node)?.time);
    let reads: Vec<_> = evidence
        .completions_invoked_after(received_us)
        .filter(|op| op.f == "read" && op.kind == OpKind::Ok && evidence.node_of(op) == node)
        .collect();
    let lacking_read = *reads.iter().find(|read| !read_includes(read, value))?;
    let lacked_us = lacking_read.time_us();

    let confirming_reads = reads.iter().filter(|read| read.time_us() < lacked_us && read_includes(read, value));
    let read_witnesses = confirming_reads.map(|read| (read.time_us(), Witness::Op(read.index)));
    let message_witnesses = message_witnesses(evidence, journey, node, received_us, lacked_us);
    let (had_us, witness) = read_witnesses.chain(message_witnesses).max()?;
    Some(Disappearance { had_us, witness, lacking_read })
}

/// Returns the messages which prove that a node stored the value between two times, each with its send time.
fn message_witnesses(
    evidence: &Evidence<'_>,
    journey: &Journey<'_>,
    node: &str,
    received_us: i64,
    lacked_us: i64,
) -> Vec<(i64, Witness)> {
    let mut witnesses = Vec::new();
    for message in journey.carriers.iter().filter(|it| &*it.src == node) {
        let sent_us = evidence.us(message.sent);
        // Forwarding a value immediately, or on its own, does not prove that the node stored it.
        if received_us < sent_us && sent_us < lacked_us && !lists_in(evidence, message).is_empty() {
            witnesses.push((sent_us, Witness::Message(message.id)));
        }
    }
    witnesses
}

/// Returns a hint if a node demonstrably had the value, and then lost it after receiving a message that lacked it.
pub(super) fn replaced(evidence: &Evidence<'_>, journey: &Journey<'_>, value: &Value, node: &str) -> Option<Hint> {
    let Disappearance { had_us, witness, lacking_read } = find_disappearance(evidence, journey, value, node)?;
    let lacked_us = lacking_read.time_us();
    // An outage or an unrecorded message might also explain the loss.
    if evidence.faults().has_outage(node, had_us, lacked_us) || evidence.is_truncated() {
        return None;
    }

    let carrier_ids: HashSet<u64> = journey.carriers.iter().map(|carrier| carrier.id).collect();
    let replacement = evidence
        .server_messages()
        .filter(|it| &*it.dest == node && it.arrivals().any(|at| (had_us..=lacked_us).contains(&evidence.us(at))))
        .find(|it| !carrier_ids.contains(&it.id) && type_holds_values(evidence, it))?;

    Some(Hint::ValueReplaced {
        node: node.to_owned(),
        had_us,
        witness,
        op: lacking_read.index,
        lacked_us,
        sender: replacement.src.to_string(),
        message_type: replacement.kind()?,
        replacement: evidence.when(replacement),
    })
}

/// Returns a hint if the node that acknowledged a value was killed before any copy that it sent had arrived.
pub(super) fn early_reply(evidence: &Evidence<'_>, subject: &TracedValue<'_>) -> Option<Hint> {
    // The hint rests on the absence of copies, so every copy must be visible.
    if !subject.is_traceable || evidence.is_truncated() {
        return None;
    }

    let acknowledgment = subject.acknowledgment()?;
    let node = evidence.node_of(acknowledgment);
    let replied_us = acknowledgment.time_us();
    let kill = evidence.faults().kill_of(node, replied_us, i64::MAX)?;
    // A node that exited by itself after a disk error does not count as killed.
    if kill.is_fail_stop {
        return None;
    }

    let killed_us = kill.from_us;
    let copies = subject.journey.carriers.iter().filter(|it| &*it.src == node);
    let was_replicated = copies.flat_map(|it| it.arrivals()).any(|at| evidence.us(at) <= killed_us);
    if was_replicated {
        return None;
    }
    Some(Hint::ReplyBeforeReplication { node: node.to_owned(), replied_us, killed_us })
}

/// Returns a hint if a node had the value and kept sending other values to a node that never received this one,
/// although no copy was dropped. `origin`, the node that acknowledged the value, is examined first, because other nodes
/// may not be meant to forward it.
pub(super) fn not_forwarded(evidence: &Evidence<'_>, journey: &Journey<'_>, origin: Option<&str>) -> Option<Hint> {
    // A copy that was not recorded or did not arrive may have been the attempt to forward the value.
    if evidence.is_truncated() || journey.carriers.iter().any(|record| !record.has_arrived()) {
        return None;
    }

    let batch = batch_without_value(evidence, journey, origin)?;
    let MessageRecord { src, dest, .. } = batch;

    // A message of another type may have carried the value in a form that we cannot recognize.
    let history_start_us = 0;
    if evidence.has_untraceable_messages(dest, history_start_us, &[batch.kind()]) {
        return None;
    }
    let received = journey.first_receipt(src)?.time;
    if !could_send_after(evidence, src, received) {
        return None;
    }

    Some(Hint::NotPassedOn {
        node: src.to_string(),
        since_us: evidence.us(received),
        to: dest.to_string(),
        message_type: batch.kind()?,
        batch: evidence.when(batch),
    })
}

/// Returns whether a server is a node, and no known problem kept it from sending after `time`.
fn could_send_after(evidence: &Evidence<'_>, server: &str, time: Time) -> bool {
    evidence.is_node(server) && stuck::is_healthy(evidence, server, time)
}

/// Finds the first delivered batch from a server that had the value to a node that never got it. A batch from `origin`
/// is preferred.
fn batch_without_value<'a>(
    evidence: &Evidence<'a>,
    journey: &Journey<'_>,
    origin: Option<&str>,
) -> Option<&'a MessageRecord> {
    let mut batches = evidence.server_messages().filter(|it| omits_value(evidence, journey, it)).peekable();
    let first = *batches.peek()?;
    let first_from_origin = batches.find(|batch| origin == Some(&*batch.src));
    Some(first_from_origin.unwrap_or(first))
}

/// Returns whether a message is a delivered batch from a server that had the value to a node that never got it.
fn omits_value(evidence: &Evidence<'_>, journey: &Journey<'_>, message: &MessageRecord) -> bool {
    let sender_had_value = journey.first_receipt(&message.src).is_some_and(|receipt| receipt.time < message.sent);
    if !sender_had_value {
        return false;
    }
    let receiver_lacks_value = journey.first_receipt(&message.dest).is_none() && evidence.is_node(&message.dest);
    receiver_lacks_value && message.has_arrived() && type_holds_values(evidence, message)
}

/// Returns a hint if a node received the value in a small batch and kept only part of the batch.
pub(super) fn in_batch(evidence: &Evidence<'_>, journey: &Journey<'_>, value: &Value, read: &Op) -> Option<Hint> {
    // An outage might also explain the loss.
    if !evidence.faults().outages.is_empty() {
        return None;
    }

    let node = evidence.node_of(read);
    let receipt = journey.first_receipt(node)?;
    let batch = lists_in(evidence, receipt.message).into_iter().find(|list| list.contains(value))?;
    // The hint lists the whole batch.
    if batch.len() > MAX_BATCH {
        return None;
    }
    let has_kept_part = batch.iter().any(|item| read_includes(read, item));
    if !has_kept_part {
        return None;
    }

    let known = values_known_before(evidence, node, receipt);
    let values = batch.iter().map(|item| BatchValue {
        value: item.to_json(),
        is_read: read_includes(read, item),
        was_known: known.contains(item),
    });
    Some(Hint::PartOfBatch { node: node.to_owned(), message: receipt.message.id, values: values.collect() })
}

/// Returns the values that a node had before a receipt: from recent messages of the same type, and from its clients.
fn values_known_before(evidence: &Evidence<'_>, node: &str, receipt: FirstReceipt<'_>) -> Vec<Value> {
    let FirstReceipt { time, message } = receipt;
    let earlier_batches: Vec<_> = evidence
        .server_messages()
        .filter(|it| &*it.dest == node && it.id != message.id && it.kind() == message.kind())
        .filter(|it| it.arrivals().any(|at| at <= time))
        .collect();
    let recent_batches = earlier_batches.into_iter().rev().take(MAX_COMPARED);
    let from_servers = recent_batches.flat_map(|batch| lists_in(evidence, batch)).flatten();

    let local_adds = evidence.successes().filter(|op| is_add(op) && evidence.node_of(op) == node);
    let from_clients = local_adds.filter(|add| add.time_us() < evidence.us(time)).map(|add| add.value.clone());
    from_servers.chain(from_clients).collect()
}

/// Returns whether a read returned a value that no client added on the read's own node.
fn has_foreign_values(evidence: &Evidence<'_>, read: &Op) -> bool {
    let node = evidence.node_of(read);
    let local_invocations = evidence.invocations().filter(|op| evidence.node_of(op) == node);
    let added_locally: HashSet<_> = local_invocations.flat_map(TracedItem::sent_by).collect();
    read.value.items().into_iter().flatten().any(|item| !added_locally.contains(&TracedItem::unkeyed(&item)))
}

/// Returns a hint if a node received the value from another node and never returned it. `read` is the node's last read.
pub(super) fn never_returned(evidence: &Evidence<'_>, journey: &Journey<'_>, value: &Value, read: &Op) -> Option<Hint> {
    let node = evidence.node_of(read);
    let FirstReceipt { time, message } = journey.first_receipt(node)?;
    let was_killed = evidence.faults().kill_of(node, evidence.us(time), read.time_us()).is_some();
    if was_killed || !evidence.is_node(&message.src) {
        return None;
    }

    // A node that does accept values from its peers may have held this one between two reads.
    if has_foreign_values(evidence, read) {
        return None;
    }
    let mut reads = evidence.successes().filter(|op| op.f == "read" && evidence.node_of(op) == node);
    if reads.any(|op| read_includes(op, value)) {
        return None;
    }

    Some(Hint::NeverReturned {
        node: node.to_owned(),
        sender: message.src.to_string(),
        message_type: message.kind()?,
        delivery: evidence.when(message),
    })
}

/// Returns a hint about the failed attempts to send the value to a node. Applies only if the steps show that the
/// attempts stopped while the senders were still able to retry.
pub(super) fn failed_delivery_hint(
    evidence: &Evidence<'_>,
    node: &str,
    carriers: &[&MessageRecord],
    steps: &[ExplanationStep],
) -> Option<Hint> {
    let not_sent_step = steps.iter().find(|step| step.claim == Claim::NotSent)?;
    let attempts: Vec<_> = carriers.iter().copied().filter(|record| &*record.dest == node).collect();
    let last_us = evidence.us(attempts.last()?.sent);
    let is_any_in_flight = attempts.iter().any(|record| record.fates.is_empty());
    if is_any_in_flight || !could_all_senders_retry(evidence, &attempts) {
        return None;
    }

    let Some(longest_interval_us) = longest_retry_interval_us(evidence, &attempts) else {
        return Some(Hint::NoRetry { to: node.to_owned(), count: attempts.len() });
    };
    let may_be_backing_off = last_us + MAX_BACKOFF_FACTOR * longest_interval_us >= evidence.end_us();
    if may_be_backing_off {
        return None;
    }

    let healed_us = Journey::healing_time_us(not_sent_step, last_us);
    Some(Hint::GaveUp { to: node.to_owned(), count: attempts.len(), last_us, healed_us })
}

/// Returns whether every sender is a node that stayed healthy after its last attempt.
fn could_all_senders_retry(evidence: &Evidence<'_>, attempts: &[&MessageRecord]) -> bool {
    let last_by_sender: HashMap<_, _> = attempts.iter().map(|attempt| (&attempt.src, attempt.sent)).collect();
    last_by_sender.iter().all(|(sender, sent)| could_send_after(evidence, sender, *sent))
}

/// Returns the longest time between two successive attempts of one sender, or `None` if no sender retried.
fn longest_retry_interval_us(evidence: &Evidence<'_>, attempts: &[&MessageRecord]) -> Option<i64> {
    let mut last_by_sender = HashMap::new();
    let mut retry_intervals_us = Vec::new();
    for attempt in attempts {
        let sent_us = evidence.us(attempt.sent);
        let previous_us = last_by_sender.insert(&attempt.src, sent_us);
        if let Some(previous_us) = previous_us {
            retry_intervals_us.push(sent_us - previous_us);
        }
    }
    retry_intervals_us.into_iter().max()
}
