//! Finds the non-cycle anomalies of list-append histories, such as aborted reads and incompatible orders.

use super::AppendAnalysis;
use crate::check::IdMap;
use crate::check::txn::TxnHistory;
use crate::check::txn::anomaly::Anomaly;
use crate::check::txn::case::{ReadAnomaly, TxnCase};
use crate::check::txn::collector::Collector;
use crate::check::txn::steps::{dirty_reads, lost_updates};
use crate::check::txn::transactions::{MicroOpKind, Transactions, Txn, may_repeat_key};
use crate::history::OpKind;

/// Adds every non-cycle anomaly to `collector`.
pub(in super::super) fn find(append: &AppendAnalysis<'_>, input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    for (txn_id, transaction) in input.transactions.possible() {
        for (index, step) in transaction.steps.iter().enumerate() {
            // A key's order has no duplicates, and most reads are a prefix of it.
            if let MicroOpKind::Read(Some(list)) = &step.action
                && !append.order[step.key as usize].starts_with(list)
            {
                duplicates(input, txn_id, index, list, collector);
            }
        }
        if transaction.kind == OpKind::Ok && may_repeat_key(&transaction.steps) {
            internal(input, txn_id, transaction, collector);
            future_read(input, txn_id, transaction, collector);
        }
    }

    dirty_reads(input, collector);
    incompatible_orders(append, input, collector);
    dirty_updates(append, input, collector);
    lost_updates(input, collector);
}

/// Reports the read at step `index` of a transaction if its `list` contains an element more than once.
fn duplicates(input: TxnHistory<'_>, txn_id: u32, index: usize, list: &[u32], collector: &mut Collector<'_>) {
    let mut sorted = list.to_vec();
    sorted.sort_unstable();
    if sorted.array_windows().all(|[one, next]| one != next) {
        return;
    }

    let repeated = sorted.chunk_by(u32::eq).filter(|copies| copies.len() > 1);
    let counts = repeated.map(|copies| (input.transactions.value(copies[0]).clone(), copies.len())).collect();
    collector.add(Anomaly::DuplicateElements, input.read_case(txn_id, index, ReadAnomaly::Duplicates(counts)));
}

/// The list that a transaction's next read of a key must return, given its earlier steps.
enum ExpectedList {
    /// The previous step read nil. As in Elle, that allows any next read, but an append starts from the empty list.
    Nil,
    /// The transaction has appended these elements, but has not read the key.
    Suffix(Vec<u32>),
    Whole(Vec<u32>),
}

impl ExpectedList {
    fn append(&mut self, element: u32) {
        match self {
            Self::Nil => *self = Self::Whole(vec![element]),
            Self::Suffix(list) | Self::Whole(list) => list.push(element),
        }
    }

    /// Returns the anomaly if a read that returned `seen` contradicts the expectation. A `seen` of `None` is nil.
    fn contradiction(&self, seen: Option<&[u32]>, transactions: &Transactions) -> Option<ReadAnomaly> {
        match self {
            Self::Suffix(suffix) if !seen.unwrap_or_default().ends_with(suffix) => {
                Some(ReadAnomaly::Internal { expected: transactions.list(suffix), whole: false })
            }
            Self::Whole(list) if seen != Some(list) => {
                Some(ReadAnomaly::Internal { expected: transactions.list(list), whole: true })
            }
            Self::Nil | Self::Suffix(_) | Self::Whole(_) => None,
        }
    }
}

/// Reports the first read of a transaction that contradicts its earlier steps.
fn internal(input: TxnHistory<'_>, txn_id: u32, transaction: &Txn, collector: &mut Collector<'_>) {
    let mut expected_by_key: IdMap<u32, ExpectedList> = IdMap::default();
    for (index, step) in transaction.steps.iter().enumerate() {
        let expected = expected_by_key.entry(step.key).or_insert(ExpectedList::Suffix(Vec::new()));
        match &step.action {
            MicroOpKind::Write(element) => expected.append(*element),
            MicroOpKind::Read(seen) => {
                if let Some(fault) = expected.contradiction(seen.as_deref(), input.transactions) {
                    collector.add(Anomaly::Internal, input.read_case(txn_id, index, fault));
                    return;
                }
                *expected = match seen {
                    Some(list) => ExpectedList::Whole(list.clone()),
                    None => ExpectedList::Nil,
                };
            }
        }
    }
}

/// Reports at most one read that contains an element which the same transaction appends only later.
fn future_read(input: TxnHistory<'_>, txn_id: u32, transaction: &Txn, collector: &mut Collector<'_>) {
    for (append_index, step) in transaction.steps.iter().enumerate() {
        let MicroOpKind::Write(element) = step.action else { continue };
        let early_read = transaction.steps[..append_index].iter().position(|read| {
            read.key == step.key && matches!(&read.action, MicroOpKind::Read(Some(list)) if list.contains(&element))
        });
        if let Some(index) = early_read {
            let fault = ReadAnomaly::Future(input.transactions.value(element).clone());
            collector.add(Anomaly::FutureRead, input.read_case(txn_id, index, fault));
            return;
        }
    }
}

/// Reports each key with two reads of which neither is a prefix of the other.
fn incompatible_orders(append: &AppendAnalysis<'_>, input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    let transactions = input.transactions;
    for (key, lists) in (0..).zip(&append.lists) {
        // The lists are sorted by length, so it is enough to compare neighbors.
        let mut neighbors = lists.iter().zip(lists.iter().skip(1));
        if let Some((shorter, longer)) = neighbors.find(|(shorter, longer)| !longer.starts_with(shorter)) {
            let values = [transactions.list(shorter), transactions.list(longer)];
            let case = TxnCase::IncompatibleOrder { key: transactions.key(key).clone(), values };
            collector.add(Anomaly::IncompatibleOrder, case);
        }
    }
}

/// Reports committed appends that follow an aborted append in the same list. Each case covers the elements from an
/// aborted append up to the next committed one.
fn dirty_updates(append: &AppendAnalysis<'_>, input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    let transactions = input.transactions;
    let has_aborted_txn = transactions.failed().next().is_some();
    if !has_aborted_txn {
        return;
    }

    let writers = transactions.writers();
    for (key, order) in (0..).zip(&append.order) {
        // The aborted transaction that opened the current case, and the elements from its append on.
        let mut open_case: Option<(u32, Vec<u32>)> = None;
        for &element in order {
            let Some(&writer) = writers.get(&(key, element)) else { continue };
            let outcome = transactions.txn(writer).kind;
            if open_case.is_none() && outcome == OpKind::Fail {
                open_case = Some((writer, Vec::new()));
            }

            let Some((aborted, elements)) = &mut open_case else { continue };
            elements.push(element);
            if outcome == OpKind::Ok {
                let case = TxnCase::DirtyUpdate {
                    key: transactions.key(key).clone(),
                    values: transactions.list(elements),
                    aborted: input.op(*aborted),
                    writer: input.op(writer),
                };
                collector.add(Anomaly::DirtyUpdate, case);
                open_case = None;
            }
        }
    }
}
