//! Finds the non-cycle anomalies that apply to both lists and registers.

use std::collections::BTreeMap;

use super::TxnHistory;
use super::anomaly::Anomaly;
use super::case::{ReadAnomaly, TxnCase};
use super::collector::Collector;
use super::transactions::{MicroOpKind, Transactions, may_repeat_key, writes};
use crate::check::{IdMap, IdSet};
use crate::edn::Value;
use crate::history::{Op, OpKind};

impl TxnHistory<'_> {
    /// Returns a transaction's completion, or its invocation if it never completed.
    pub(super) fn op(self, txn_id: u32) -> Op {
        self.history.ops()[self.transactions.of(txn_id).end].clone()
    }

    /// Creates the case for an illegal read.
    pub(super) fn read(self, txn_id: u32, mop_index: usize, fault: ReadAnomaly) -> TxnCase {
        TxnCase::Read { op: self.op(txn_id), place: mop_index, fault }
    }
}

/// Reports aborted reads (G1a) and intermediate reads (G1b).
pub(super) fn dirty_reads(input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    let transactions = input.transactions;
    let (aborted, intermediate) = (aborted(transactions), intermediate(transactions));
    for (txn_id, transaction) in transactions.acknowledged() {
        for (mop_index, step) in transaction.steps.iter().enumerate() {
            let MicroOpKind::Read(Some(seen)) = &step.action else { continue };
            let mut add = |anomaly, value: u32, writer: usize| {
                let own = writer == transaction.begin;
                let writer = input.history.ops()[writer].clone();
                let element = input.workload.is_list().then(|| transactions.value(value).clone());
                collector.add(anomaly, input.read(txn_id, mop_index, ReadAnomaly::Dirty { writer, element, own }));
            };
            if !aborted.is_empty() {
                for value in seen {
                    if let Some(writer) = aborted.get(&(step.key, *value)) {
                        add(Anomaly::G1a, *value, *writer);
                    }
                }
            }
            let Some(last) = seen.last() else { continue };
            if let Some(writer) = intermediate.get(&(step.key, *last)).filter(|writer| **writer != transaction.end) {
                add(Anomaly::G1b, *last, *writer);
            }
        }
    }
}

/// Reports acknowledged reads of values that no request or reply ever wrote.
pub(super) fn invented(input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    let transactions = input.transactions;
    // An earlier read of each key. Most reads share a prefix with it, and that prefix has been checked.
    let mut checked: Vec<&[u32]> = vec![&[]; transactions.keys.values().len()];
    let mut reported = IdSet::default();
    for (txn_id, transaction) in transactions.acknowledged() {
        for (mop_index, step) in transaction.steps.iter().enumerate() {
            let MicroOpKind::Read(Some(seen)) = &step.action else { continue };
            let checked = &mut checked[step.key as usize];
            if checked.starts_with(seen) {
                continue;
            }
            let unchecked = seen.strip_prefix(std::mem::replace(checked, seen.as_slice())).unwrap_or(seen);
            for value in unchecked.iter().filter(|value| !transactions.attempted.contains(&(step.key, **value))) {
                if reported.insert((step.key, *value)) {
                    let (key, value) = (transactions.key(step.key).clone(), transactions.value(*value).clone());
                    let fault = ReadAnomaly::Invented { key, value };
                    collector.add(Anomaly::Invented, input.read(txn_id, mop_index, fault));
                }
            }
        }
    }
}

/// Reports transactions that read nil from a key and later read a value from it, without writing the key in between.
/// Maelstrom's version of Elle misses these transactions, because it treats nil as an unknown state.
pub(super) fn reads_after_nil(input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    for (txn_id, transaction) in input.transactions.acknowledged().filter(|(_, it)| may_repeat_key(&it.steps)) {
        let mut was_nil = IdSet::default();
        let mop_index = transaction.steps.iter().position(|step| match &step.action {
            MicroOpKind::Read(None) => {
                was_nil.insert(step.key);
                false
            }
            MicroOpKind::Read(Some(seen)) => was_nil.remove(&step.key) && !seen.is_empty(),
            MicroOpKind::Write(_) => {
                was_nil.remove(&step.key);
                false
            }
        });
        if let Some(mop_index) = mop_index {
            collector.add(Anomaly::Internal, input.read(txn_id, mop_index, ReadAnomaly::AfterNil));
        }
    }
}

/// Reports acknowledged transactions whose reply does not match the request. Maelstrom ignores the request, so it does
/// not notice a node that drops or alters writes.
pub(super) fn mismatched_replies(input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    for (txn_id, transaction) in input.transactions.acknowledged().filter(|(_, it)| it.begin != it.end) {
        let Some(requested) = &transaction.other_request else { continue };
        let pairs = requested.iter().zip(&transaction.steps).enumerate();
        let wrong = pairs.filter(|(_, (requested, replied))| !requested.is_matched_by(replied));
        let wrong = wrong.map(|(mop_index, _)| mop_index).collect();
        let requested = input.history.ops()[transaction.begin].value.clone();
        collector.add(Anomaly::MismatchedReply, TxnCase::MismatchedReply { op: input.op(txn_id), requested, wrong });
    }
}

/// Maps each aborted `(key, value)` write to the history position at which its transaction failed.
fn aborted(transactions: &Transactions) -> IdMap<(u32, u32), usize> {
    let failed = transactions.all.iter().filter(|transaction| transaction.kind == OpKind::Fail);
    failed.flat_map(|failed| writes(&failed.steps).map(|write| (write, failed.end))).collect()
}

/// Maps each intermediate `(key, value)` write, which the same transaction later overwrote, to that transaction's
/// history position. Both requests and replies count, and the latest occurrence wins.
fn intermediate(transactions: &Transactions) -> IdMap<(u32, u32), usize> {
    let mut found = IdMap::default();
    for (position, steps) in transactions.attempts().filter(|(_, steps)| may_repeat_key(steps)) {
        let mut last: IdMap<u32, u32> = IdMap::default();
        for (key, value) in writes(steps) {
            if let Some(earlier) = last.insert(key, value).filter(|earlier| !transactions.is_falsy(*earlier)) {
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
    let mut groups: BTreeMap<(u32, Option<&[u32]>), Vec<u32>> = BTreeMap::new();
    for (txn_id, transaction) in transactions.acknowledged().filter(|(_, it)| may_repeat_key(&it.steps)) {
        let mut reads: IdMap<u32, Option<&[u32]>> = IdMap::default();
        let mut written = IdSet::default();
        for step in &transaction.steps {
            match &step.action {
                MicroOpKind::Read(seen) => {
                    reads.entry(step.key).or_insert(seen.as_deref());
                }
                MicroOpKind::Write(_) => {
                    if let Some(read) = reads.get(&step.key)
                        && written.insert(step.key)
                    {
                        groups.entry((step.key, *read)).or_default().push(txn_id);
                    }
                }
            }
        }
    }
    for ((key, read), group) in groups.into_iter().filter(|(_, group)| group.len() > 1) {
        let key = transactions.key(key);
        let value = match (read, input.workload.is_list()) {
            (None, _) => Value::Nil,
            (Some(list), true) => transactions.list(list),
            (Some(value), false) => value.first().map_or(Value::Nil, |value| transactions.value(*value).clone()),
        };
        let txns = group.iter().map(|txn_id| input.op(*txn_id)).collect();
        collector.add(Anomaly::LostUpdate, TxnCase::LostUpdate { key: key.clone(), value, txns });
    }
}
