//! Finds the non-cycle anomalies of list-append histories, such as aborted reads and incompatible orders.

use std::collections::BTreeMap;

use super::AppendAnalysis;
use crate::check::IdMap;
use crate::check::txn::TxnHistory;
use crate::check::txn::anomaly::Anomaly;
use crate::check::txn::case::{ReadAnomaly, TxnCase};
use crate::check::txn::collector::Collector;
use crate::check::txn::steps::{dirty_reads, lost_updates};
use crate::check::txn::transactions::{MicroOpKind, Txn, may_repeat_key};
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

fn duplicates(input: TxnHistory<'_>, txn_id: u32, index: usize, list: &[u32], collector: &mut Collector<'_>) {
    let mut sorted = list.to_vec();
    sorted.sort_unstable();
    if sorted.windows(2).all(|pair| pair[0] != pair[1]) {
        return;
    }
    let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
    for element in list {
        *counts.entry(*element).or_default() += 1;
    }
    let counts = counts.into_iter().filter(|(_, count)| *count > 1);
    let counts = counts.map(|(element, count)| (input.transactions.value(element).clone(), count)).collect();
    collector.add(Anomaly::DuplicateElements, input.read(txn_id, index, ReadAnomaly::Duplicates(counts)));
}

/// The list that a transaction's next read of a key must return. Unless `whole` is set, only a suffix is known.
struct ExpectedList {
    list: Vec<u32>,
    whole: bool,
}

fn internal(input: TxnHistory<'_>, txn_id: u32, transaction: &Txn, collector: &mut Collector<'_>) {
    let mut state: IdMap<u32, Option<ExpectedList>> = IdMap::default();
    for (index, step) in transaction.steps.iter().enumerate() {
        match &step.action {
            MicroOpKind::Write(element) => {
                let state = state.entry(step.key).or_insert(Some(ExpectedList { list: vec![], whole: false }));
                state.get_or_insert(ExpectedList { list: vec![], whole: true }).list.push(*element);
            }
            MicroOpKind::Read(seen) => {
                let list = seen.as_deref().unwrap_or_default();
                if let Some(Some(expected)) = state.get(&step.key) {
                    let nil = seen.is_none() && expected.whole;
                    let agrees = if expected.whole { list == expected.list } else { list.ends_with(&expected.list) };
                    if !agrees || nil {
                        let (whole, expected) = (expected.whole, input.transactions.list(&expected.list));
                        let fault = ReadAnomaly::Internal { expected, whole };
                        collector.add(Anomaly::Internal, input.read(txn_id, index, fault));
                        return;
                    }
                }
                let known = seen.as_ref().map(|list| ExpectedList { list: list.clone(), whole: true });
                state.insert(step.key, known);
            }
        }
    }
}

fn future_read(input: TxnHistory<'_>, txn_id: u32, transaction: &Txn, collector: &mut Collector<'_>) {
    for (later, step) in transaction.steps.iter().enumerate() {
        let MicroOpKind::Write(element) = step.action else { continue };
        let read = transaction.steps[..later].iter().position(|read| {
            read.key == step.key && matches!(&read.action, MicroOpKind::Read(Some(list)) if list.contains(&element))
        });
        if let Some(index) = read {
            let fault = ReadAnomaly::Future(input.transactions.value(element).clone());
            collector.add(Anomaly::FutureRead, input.read(txn_id, index, fault));
            return;
        }
    }
}

fn incompatible_orders(append: &AppendAnalysis<'_>, input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    for (key, lists) in (0..).zip(&append.lists) {
        let Some(pair) = lists.windows(2).find(|pair| !pair[1].starts_with(pair[0])) else { continue };
        let (transactions, key) = (input.transactions, input.transactions.key(key));
        let (one, other) = (transactions.list(pair[0]), transactions.list(pair[1]));
        let case = TxnCase::IncompatibleOrder { key: key.clone(), values: [one, other] };
        collector.add(Anomaly::IncompatibleOrder, case);
    }
}

/// Reports committed appends that follow an aborted append in the same list.
fn dirty_updates(append: &AppendAnalysis<'_>, input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    let transactions = input.transactions;
    if transactions.all.iter().all(|transaction| transaction.kind != OpKind::Fail) {
        return;
    }
    let writers: IdMap<(u32, u32), u32> =
        transactions.writes().map(|(key, value, writer)| ((key, value), writer)).collect();
    for (key, order) in (0..).zip(&append.order) {
        let (mut last, mut values): (Option<u32>, Vec<u32>) = (None, Vec::new());
        for value in order {
            let Some(writer) = writers.get(&(key, *value)).copied() else { continue };
            let was_aborted = last.is_some_and(|last| transactions.of(last).kind == OpKind::Fail);
            values.push(*value);
            match transactions.of(writer).kind {
                OpKind::Ok => {
                    if let Some(last) = last.filter(|_| was_aborted) {
                        let (key, values) = (transactions.key(key).clone(), transactions.list(&values));
                        let (aborted, writer) = (input.op(last), input.op(writer));
                        collector.add(Anomaly::DirtyUpdate, TxnCase::DirtyUpdate { key, values, aborted, writer });
                    }
                    (last, values) = (Some(writer), vec![*value]);
                }
                OpKind::Fail if !was_aborted => (last, values) = (Some(writer), vec![*value]),
                OpKind::Fail | OpKind::Info | OpKind::Invoke => {}
            }
        }
    }
}
