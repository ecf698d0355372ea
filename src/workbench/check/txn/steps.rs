//! Finds the non-cycle anomalies that apply to both lists and registers.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::TxnHistory;
use super::anomaly::Anomaly;
use super::case::{ReadAnomaly, TxnCase};
use super::collector::Collector;
use super::transactions::{MicroOp, MicroOpKind, Transactions, Txn, writes};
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
            for value in seen {
                if let Some(writer) = aborted.get(&(step.key, *value)) {
                    add(Anomaly::G1a, *value, *writer);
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
    let written: HashSet<(u32, u32)> = transactions.attempts().iter().flat_map(|(_, steps)| writes(steps)).collect();
    let mut reported = HashSet::new();
    for (txn_id, transaction) in transactions.acknowledged() {
        for (mop_index, step) in transaction.steps.iter().enumerate() {
            let MicroOpKind::Read(Some(seen)) = &step.action else { continue };
            for value in seen.iter().filter(|value| !written.contains(&(step.key, **value))) {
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
    for (txn_id, transaction) in input.transactions.acknowledged() {
        let mut was_nil = HashSet::new();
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
    let begun = |transaction: &Txn| transaction.begin != transaction.end;
    for (txn_id, transaction) in input.transactions.acknowledged().filter(|(_, transaction)| begun(transaction)) {
        let pairs = transaction.requested.iter().zip(&transaction.steps).enumerate();
        let wrong = pairs.filter_map(|(mop_index, (requested, replied))| {
            (!matches_request(requested, replied)).then_some(mop_index)
        });
        let wrong: Vec<usize> = wrong.collect();
        if !wrong.is_empty() || transaction.requested.len() != transaction.steps.len() {
            let requested = input.history.ops()[transaction.begin].value.clone();
            collector
                .add(Anomaly::MismatchedReply, TxnCase::MismatchedReply { op: input.op(txn_id), requested, wrong });
        }
    }
}

/// Returns whether a step in a reply matches the requested step. A read may return any value.
fn matches_request(requested: &MicroOp, replied: &MicroOp) -> bool {
    let same = |requested: &MicroOpKind, replied: &MicroOpKind| match (requested, replied) {
        (MicroOpKind::Read(_), MicroOpKind::Read(_)) => true,
        _ => requested == replied,
    };
    requested.key == replied.key && same(&requested.action, &replied.action)
}

/// Maps each aborted `(key, value)` write to the history position at which its transaction failed.
fn aborted(transactions: &Transactions) -> HashMap<(u32, u32), usize> {
    let failed = transactions.all.iter().filter(|transaction| transaction.kind == OpKind::Fail);
    failed.flat_map(|failed| writes(&failed.steps).map(|write| (write, failed.end))).collect()
}

/// Maps each intermediate `(key, value)` write, which the same transaction later overwrote, to that transaction's
/// history position. Both requests and replies count, and the latest occurrence wins.
fn intermediate(transactions: &Transactions) -> HashMap<(u32, u32), usize> {
    let mut found = HashMap::new();
    for (position, steps) in transactions.attempts() {
        let mut last: HashMap<u32, u32> = HashMap::new();
        for (key, value) in writes(steps) {
            if let Some(earlier) = last.insert(key, value).filter(|earlier| !transactions.is_falsy(*earlier)) {
                found.insert((key, earlier), position);
            }
        }
    }
    found
}

/// Reports versions that two or more acknowledged transactions read and then overwrote.
pub(super) fn lost_updates(input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    let transactions = input.transactions;
    let mut groups: BTreeMap<(u32, Option<&[u32]>), Vec<u32>> = BTreeMap::new();
    for (txn_id, transaction) in transactions.acknowledged() {
        let mut reads: HashMap<u32, Option<&[u32]>> = HashMap::new();
        let mut written = HashSet::new();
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
