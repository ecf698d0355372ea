//! Finds the non-cycle anomalies that apply to both lists and registers.

use std::collections::BTreeMap;

use super::TxnHistory;
use super::anomaly::Anomaly;
use super::case::{ReadAnomaly, TxnCase};
use super::collector::Collector;
use super::transactions::{MicroOp, MicroOpKind, Transactions, Txn, may_repeat_key, writes};
use crate::check::{IdMap, IdSet};
use crate::edn::Value;
use crate::history::Op;

impl TxnHistory<'_> {
    /// Returns a transaction's completion, or its invocation if it never completed.
    pub(super) fn op(self, txn_id: u32) -> Op {
        self.history.ops()[self.transactions.txn(txn_id).end].clone()
    }

    /// Creates the case for an illegal read.
    pub(super) fn read_case(self, txn_id: u32, mop_index: usize, fault: ReadAnomaly) -> TxnCase {
        TxnCase::Read { op: self.op(txn_id), mop_index, fault }
    }
}

/// Reports aborted reads (G1a) and intermediate reads (G1b).
pub(super) fn dirty_reads(input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    let aborted = aborted(input.transactions);
    let intermediate = intermediate(input.transactions);
    for (txn_id, transaction) in input.transactions.acknowledged() {
        for (mop_index, step) in transaction.steps.iter().enumerate() {
            let MicroOpKind::Read(Some(seen)) = &step.action else { continue };

            // Lists can be long, so they are scanned only if some write was aborted.
            if !aborted.is_empty() {
                for &value in seen {
                    if let Some(&writer_position) = aborted.get(&(step.key, value)) {
                        let fault = dirty_read(input, transaction, value, writer_position);
                        collector.add(Anomaly::G1a, input.read_case(txn_id, mop_index, fault));
                    }
                }
            }

            // The last element identifies the version that was read. A transaction may read its own intermediate write.
            if let Some(&value) = seen.last()
                && let Some(&writer_position) = intermediate.get(&(step.key, value))
                && writer_position != transaction.end
            {
                let fault = dirty_read(input, transaction, value, writer_position);
                collector.add(Anomaly::G1b, input.read_case(txn_id, mop_index, fault));
            }
        }
    }
}

/// Describes a read of a `value` that the operation at `writer_position` in the history wrote but did not commit.
///
/// `own` is set if that operation is the reader's own request. `element` is set only for lists, where the value is just
/// one part of the result.
fn dirty_read(input: TxnHistory<'_>, reader: &Txn, value: u32, writer_position: usize) -> ReadAnomaly {
    let writer = input.history.ops()[writer_position].clone();
    let element = if input.workload.is_list() { Some(input.transactions.value(value).clone()) } else { None };
    ReadAnomaly::Dirty { writer, element, own: writer_position == reader.begin }
}

/// Reports acknowledged reads of values that no request or reply ever wrote. Each value is reported once per key.
pub(super) fn invented(input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    let transactions = input.transactions;
    // Most reads extend an earlier read of their key, whose elements need not be checked again.
    let mut checked_by_key: Vec<&[u32]> = vec![&[]; transactions.keys.values().len()];
    let mut reported = IdSet::default();
    for (txn_id, transaction) in transactions.acknowledged() {
        for (mop_index, step) in transaction.steps.iter().enumerate() {
            let MicroOpKind::Read(Some(seen)) = &step.action else { continue };
            let unchecked = take_unchecked(&mut checked_by_key[step.key as usize], seen);
            for &value in unchecked {
                let version = (step.key, value);
                if transactions.attempted.contains(&version) || reported.contains(&version) {
                    continue;
                }
                reported.insert(version);

                let fault = ReadAnomaly::Invented {
                    key: transactions.key(step.key).clone(),
                    value: transactions.value(value).clone(),
                };
                collector.add(Anomaly::Invented, input.read_case(txn_id, mop_index, fault));
            }
        }
    }
}

/// Returns the elements of `seen` that remain to be checked, given that the list `checked` has been. Makes `seen` the
/// new `checked`, unless it is only a prefix of that list.
#[inline]
fn take_unchecked<'a>(checked: &mut &'a [u32], seen: &'a [u32]) -> &'a [u32] {
    if checked.starts_with(seen) {
        return &[];
    }
    let unchecked = seen.trim_prefix(*checked);
    *checked = seen;
    unchecked
}

/// Reports transactions that read nil from a key and later read a value from it, without writing the key in between.
/// Maelstrom's version of Elle misses these transactions, because it treats nil as an unknown state.
pub(super) fn reads_after_nil(input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    for (txn_id, transaction) in input.transactions.acknowledged().filter(|(_, it)| may_repeat_key(&it.steps)) {
        if let Some(mop_index) = first_read_after_nil(&transaction.steps) {
            collector.add(Anomaly::Internal, input.read_case(txn_id, mop_index, ReadAnomaly::AfterNil));
        }
    }
}

/// Returns the index of the first read that returned a value although the previous step on its key read nil.
fn first_read_after_nil(steps: &[MicroOp]) -> Option<usize> {
    let mut nil_keys = IdSet::default();
    for (mop_index, step) in steps.iter().enumerate() {
        match &step.action {
            MicroOpKind::Read(None) => {
                nil_keys.insert(step.key);
            }
            MicroOpKind::Read(Some(seen)) => {
                let was_nil = nil_keys.remove(&step.key);
                if was_nil && !seen.is_empty() {
                    return Some(mop_index);
                }
            }
            MicroOpKind::Write(_) => {
                nil_keys.remove(&step.key);
            }
        }
    }
    None
}

/// Reports acknowledged transactions whose reply does not match the request. Maelstrom ignores the request, so it does
/// not notice a node that drops or alters writes.
pub(super) fn mismatched_replies(input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    for (txn_id, transaction) in input.transactions.acknowledged() {
        // The request is kept only if the reply does not match it.
        let Some(request) = &transaction.other_request else { continue };
        let has_invocation = transaction.begin != transaction.end;
        if !has_invocation {
            continue;
        }

        let reply = &transaction.steps;
        let common_len = request.len().min(reply.len());
        let wrong = (0..common_len).filter(|&index| !request[index].is_matched_by(&reply[index])).collect();
        let requested = input.history.ops()[transaction.begin].value.clone();
        collector.add(Anomaly::MismatchedReply, TxnCase::MismatchedReply { op: input.op(txn_id), requested, wrong });
    }
}

/// Maps each aborted `(key, value)` write to the history position at which its transaction failed.
fn aborted(transactions: &Transactions) -> IdMap<(u32, u32), usize> {
    transactions.failed().flat_map(|failed| writes(&failed.steps).map(|write| (write, failed.end))).collect()
}

/// Maps each intermediate `(key, value)` write, which the same transaction later overwrote, to that transaction's
/// history position. Both requests and replies count, and the latest occurrence wins. A write of nil or false is
/// never intermediate.
fn intermediate(transactions: &Transactions) -> IdMap<(u32, u32), usize> {
    let mut found = IdMap::default();
    for (position, steps) in transactions.attempts().filter(|(_, steps)| may_repeat_key(steps)) {
        let mut latest_writes: IdMap<u32, u32> = IdMap::default();
        for (key, value) in writes(steps) {
            let Some(earlier) = latest_writes.insert(key, value) else { continue };
            if !transactions.is_falsy(earlier) {
                let latest = found.entry((key, earlier)).or_insert(position);
                *latest = position.max(*latest);
            }
        }
    }
    found
}

/// Reports versions that two or more acknowledged transactions read and then overwrote.
pub(super) fn lost_updates(input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    let transactions = input.transactions;
    for ((key, seen), updaters) in updaters_by_read(transactions) {
        if updaters.len() < 2 {
            continue;
        }

        let value = match seen {
            Some(list) if input.workload.is_list() => transactions.list(list),
            Some([value, ..]) => transactions.value(*value).clone(),
            Some([]) | None => Value::Nil,
        };
        let txns = updaters.iter().map(|txn_id| input.op(*txn_id)).collect();
        collector.add(Anomaly::LostUpdate, TxnCase::LostUpdate { key: transactions.key(key).clone(), value, txns });
    }
}

/// A key and the result of reading it, where `None` is nil.
type KeyAndResult<'a> = (u32, Option<&'a [u32]>);

/// Groups the acknowledged transactions that read a key and then write it, by the result of their first read of it.
fn updaters_by_read(transactions: &Transactions) -> BTreeMap<KeyAndResult<'_>, Vec<u32>> {
    let mut updaters: BTreeMap<_, Vec<u32>> = BTreeMap::new();
    for (txn_id, transaction) in transactions.acknowledged().filter(|(_, it)| may_repeat_key(&it.steps)) {
        let mut first_reads = IdMap::default();
        let mut updated_keys = IdSet::default();

        for step in &transaction.steps {
            match &step.action {
                MicroOpKind::Read(seen) => {
                    first_reads.entry(step.key).or_insert(seen.as_deref());
                }
                MicroOpKind::Write(_) => {
                    let Some(&seen) = first_reads.get(&step.key) else { continue };
                    let is_first_update = updated_keys.insert(step.key);
                    if is_first_update {
                        updaters.entry((step.key, seen)).or_default().push(txn_id);
                    }
                }
            }
        }
    }
    updaters
}
