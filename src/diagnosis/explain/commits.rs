//! Finds bugs in how nodes store transactions in a service: writing before an abort, never writing, reusing reads from
//! a failed attempt, or accessing keys non-atomically.

use std::slice::from_ref;

use gossip_gloomers_checker::history::{Op, OpKind, TxnStep, txn_steps};
use serde_json::Value as Json;

use crate::evidence::bodies::TracedItem;
use crate::evidence::{ClientOp, Evidence};
use crate::explain::Hint;
use crate::explain::calls::{self, KvCall};

/// Returns the first hint that matches the service calls of these transactions.
pub(super) fn hint(evidence: &Evidence<'_>, calls: &[KvCall<'_>], txns: &[ClientOp<'_>]) -> Option<Hint> {
    txns.iter()
        .find_map(|txn| misreported_write(evidence, calls, *txn))
        .or_else(|| txns.iter().find_map(|txn| reads_of_earlier_attempt(evidence, calls, *txn)))
        .or_else(|| interleaved(evidence, calls, txns))
}

/// Returns a hint if a failed transaction stored one of its writes, or a successful one did not.
fn misreported_write(evidence: &Evidence<'_>, calls: &[KvCall<'_>], txn: ClientOp<'_>) -> Option<Hint> {
    TracedItem::sent_by(txn.invocation).iter().find_map(|item| {
        written_before_abort(evidence, calls, txn, item).or_else(|| calls::never_stored(evidence, calls, txn, item))
    })
}

/// Returns a hint if a transaction stored a write and then failed.
fn written_before_abort(
    evidence: &Evidence<'_>,
    calls: &[KvCall<'_>],
    txn: ClientOp<'_>,
    item: &TracedItem,
) -> Option<Hint> {
    let abort = txn.completion.filter(|it| it.kind == OpKind::Fail)?;
    let write = calls::during(evidence, calls, txn).into_iter().find(|it| it.stores(item))?;
    Some(Hint::WrittenBeforeAbort {
        node: write.node.to_owned(),
        key: item.key.clone()?,
        value: item.value.clone(),
        service: write.service.to_owned(),
        write: evidence.when(write.request),
        op: abort.index,
    })
}

/// Returns a hint if a retried transaction stored a map of all keys, and the map has a value that the transaction's
/// reads omit.
fn reads_of_earlier_attempt(evidence: &Evidence<'_>, calls: &[KvCall<'_>], txn: ClientOp<'_>) -> Option<Hint> {
    let completion = txn.completion?;
    let writes = TracedItem::sent_by(txn.invocation);
    let RetriedCommit { failed, succeeded, database } = RetriedCommit::find(evidence, calls, txn, &writes)?;

    // The value must have come from another transaction, between the two attempts.
    let missed = unread_items(completion, database)
        .into_iter()
        .find(|item| !writes.contains(item) && !failed.tries_to_store(item))?;
    Some(Hint::ReadsOfEarlierAttempt {
        node: succeeded.node.to_owned(),
        failed: evidence.when(failed.request),
        succeeded: evidence.when(succeeded.request),
        key: missed.key?,
        value: missed.value,
        op: completion.index,
    })
}

/// A transaction's first attempt to store its writes, which failed, and the first later one that succeeded.
struct RetriedCommit<'a> {
    failed: &'a KvCall<'a>,
    succeeded: &'a KvCall<'a>,
    /// The value that the successful attempt stored.
    database: &'a Json,
}

impl<'a> RetriedCommit<'a> {
    /// Returns `None` unless the first attempt failed and a retry succeeded. The last write identifies an attempt.
    fn find(
        evidence: &Evidence<'_>,
        calls: &'a [KvCall<'a>],
        txn: ClientOp<'_>,
        writes: &[TracedItem],
    ) -> Option<Self> {
        let last_write = writes.last()?;
        let txn_calls = calls::during(evidence, calls, txn);
        let first_attempt = txn_calls.iter().find(|call| call.tries_to_store(last_write))?;
        if first_attempt.stored().is_some() {
            return None;
        }

        let succeeded = txn_calls.iter().find(|call| call.stores(last_write))?;
        Some(Self { failed: first_attempt, succeeded, database: succeeded.stored()? })
    }
}

/// Returns the values that a map of all keys holds, but that a transaction's reads of their keys did not return.
fn unread_items(completion: &Op, database: &Json) -> Vec<TracedItem> {
    let mut unread = Vec::new();
    for read in txn_steps(&completion.value).filter(TxnStep::is_read) {
        let key = read.key.to_json();
        // The history holds EDN and the map holds JSON. A result that does not convert cannot be compared.
        let Ok(returned) = read.value.to_json().parse::<Json>() else { continue };
        let Some(stored) = database.get(&key) else { continue };

        for value in elements(stored).iter().filter(|value| !elements(&returned).contains(value)) {
            unread.push(TracedItem { key: Some(key.clone()), value: value.to_string() });
        }
    }
    unread
}

/// Returns the elements of a list, or any other value as the only element.
fn elements(value: &Json) -> &[Json] {
    value.as_array().map_or(from_ref(value), Vec::as_slice)
}

/// Returns a hint if a transaction accessed several service keys in separate calls, and another transaction made a
/// conflicting call in between.
fn interleaved(evidence: &Evidence<'_>, calls: &[KvCall<'_>], txns: &[ClientOp<'_>]) -> Option<Hint> {
    let calls_by_txn: Vec<_> = txns.iter().map(|txn| calls_for(evidence, calls, *txn)).collect();
    let all_calls = calls_by_txn.concat();
    calls_by_txn.iter().find_map(|txn_calls| conflict_between_keys(txn_calls, &all_calls))
}

/// Returns a hint if a conflicting call came between a transaction's first call and its last call for another key.
fn conflict_between_keys(txn_calls: &[&KvCall<'_>], all_calls: &[&KvCall<'_>]) -> Option<Hint> {
    let first = txn_calls.first()?;
    let last = txn_calls.iter().rfind(|call| call.key != first.key)?;
    let span_us = first.at_us..=last.at_us;

    let is_foreign = |other: &KvCall<'_>| txn_calls.iter().all(|call| call.request.id != other.request.id);
    let conflicts_with_txn = |other: &KvCall<'_>| txn_calls.iter().any(|call| are_in_conflict(call, other));
    let between =
        all_calls.iter().find(|it| span_us.contains(&it.at_us) && is_foreign(it) && conflicts_with_txn(it))?;

    Some(Hint::KeyByKey {
        first: first.to_service_call(),
        last: last.to_service_call(),
        between: between.to_service_call(),
    })
}

/// Returns whether two calls access the same key, and at least one of them writes it.
fn are_in_conflict(call: &KvCall<'_>, other: &KvCall<'_>) -> bool {
    call.key == other.key && (call.stored().is_some() || other.stored().is_some())
}

/// Returns the calls during a transaction that read one of its keys or stored one of its writes.
fn calls_for<'c, 'a>(evidence: &Evidence<'_>, calls: &'c [KvCall<'a>], txn: ClientOp<'_>) -> Vec<&'c KvCall<'a>> {
    let keys: Vec<_> = txn_steps(&txn.invocation.value).map(|step| step.key.to_json()).collect();
    let writes = TracedItem::sent_by(txn.invocation);

    let mut txn_calls = calls::during(evidence, calls, txn);
    txn_calls.retain(|call| {
        if call.action == calls::CallKind::Read {
            keys.iter().any(|key| calls::names_key(&call.key, key))
        } else {
            writes.iter().any(|item| call.stores(item))
        }
    });
    txn_calls
}
