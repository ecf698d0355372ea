//! Finds bugs in how nodes store transactions in a service: writing before an abort, never writing, reusing reads from
//! a failed attempt, or accessing keys non-atomically.

use std::slice::from_ref;

use gossip_gloomers_checker::history::{OpKind, TxnStep, txn_steps};
use serde_json::Value as Json;

use crate::evidence::bodies::TracedItem;
use crate::evidence::{ClientOp, Evidence};
use crate::explain::Hint;
use crate::explain::calls::{self, KvCall};
use crate::explain::operations::written_items;

/// Returns the first hint that matches the service calls of these transactions.
pub(super) fn hints(evidence: &Evidence<'_>, calls: &[KvCall<'_>], named: &[ClientOp<'_>]) -> Vec<Hint> {
    let mut writes =
        named.iter().flat_map(|txn| written_items(txn.invocation).into_iter().map(move |item| (*txn, item)));
    let hint = writes.find_map(|(txn, item)| {
        aborted(evidence, calls, txn, &item).or_else(|| calls::never_stored(evidence, calls, txn, &item))
    });
    let hint = hint.or_else(|| named.iter().find_map(|txn| retried(evidence, calls, *txn)));
    hint.or_else(|| interleaved(evidence, calls, named)).into_iter().collect()
}

/// Returns a hint if a transaction stored a write and then failed.
fn aborted(evidence: &Evidence<'_>, calls: &[KvCall<'_>], txn: ClientOp<'_>, item: &TracedItem) -> Option<Hint> {
    let end = txn.completion.filter(|end| end.kind == OpKind::Fail)?;
    let stored =
        calls::during(evidence, calls, txn).into_iter().find(|it| it.stored().is_some() && it.tries_to_store(item))?;
    Some(Hint::WrittenBeforeAbort {
        node: stored.node.to_owned(),
        key: item.key.clone()?,
        value: item.value.clone(),
        service: stored.service.to_owned(),
        write: evidence.when(stored.request),
        op: end.index,
    })
}

/// Returns a hint if a retried transaction stored a map of all keys, and the map has a value that the transaction's
/// reads omit.
fn retried(evidence: &Evidence<'_>, calls: &[KvCall<'_>], txn: ClientOp<'_>) -> Option<Hint> {
    let (reader, own, attempts) = (txn.completion?, written_items(txn.invocation), calls::during(evidence, calls, txn));
    let mut attempts = attempts.into_iter().filter(|call| own.last().is_some_and(|item| call.tries_to_store(item)));
    let (failed, stored) =
        (attempts.next().filter(|it| it.stored().is_none())?, attempts.find(|it| it.stored().is_some())?);
    let missed =
        txn_steps(&reader.value).filter(TxnStep::is_read).find_map(|TxnStep { key, value: read, .. }| {
            let (key, read) = (key.to_json(), read.to_json().parse::<Json>().ok()?);
            let new = stored.stored()?.get(&key)?;
            let mut values = new.as_array().map_or(from_ref(new), Vec::as_slice).iter();
            let item = |value: &Json| TracedItem { key: Some(key.clone()), value: value.to_string() };
            let is_read = |value: &Json| read.as_array().map_or(read == *value, |list| list.contains(value));
            values.find(|it| !is_read(it) && !own.contains(&item(it)) && !failed.tries_to_store(&item(it))).map(item)
        })?;
    let (node, op) = (stored.node.to_owned(), reader.index);
    let [failed, succeeded] = [failed, stored].map(|call| evidence.when(call.request));
    Some(Hint::ReadsOfEarlierAttempt { node, failed, succeeded, key: missed.key?, value: missed.value, op })
}

/// Returns a hint if a transaction accessed several service keys in separate calls, and another transaction made a
/// conflicting call in between.
fn interleaved(evidence: &Evidence<'_>, calls: &[KvCall<'_>], named: &[ClientOp<'_>]) -> Option<Hint> {
    let of = |txn: &ClientOp<'_>| {
        let (keys, writes): (Vec<_>, _) =
            (txn_steps(&txn.invocation.value).map(|step| step.key.to_json()).collect(), written_items(txn.invocation));
        let is_own = |call: &&KvCall<'_>| match call.stored() {
            Some(_) => writes.iter().any(|item| call.tries_to_store(item)),
            None => call.action == calls::CallKind::Read && keys.iter().any(|key| calls::names_key(&call.key, key)),
        };
        calls::during(evidence, calls, *txn).into_iter().filter(is_own).collect::<Vec<_>>()
    };
    let each: Vec<_> = named.iter().map(of).collect();
    each.iter().find_map(|own| {
        let (first, last) = (own.first()?, own.iter().rfind(|last| last.key != own[0].key)?);
        let mut others = each.iter().flatten().filter(|other| own.iter().all(|it| it.request.id != other.request.id));
        let conflicts =
            |other: &KvCall<'_>| own.iter().any(|it| it.key == other.key && it.stored().or(other.stored()).is_some());
        let between = others.find(|other| (first.at_us..=last.at_us).contains(&other.at_us) && conflicts(other))?;
        Some(Hint::KeyByKey {
            first: first.to_service_call(),
            last: last.to_service_call(),
            between: between.to_service_call(),
        })
    })
}
