//! Analyzes list-append transactions (protocol §13.8). A read of a list reveals the order of all earlier appends.

mod anomalies;

use std::collections::hash_map::Entry;

use smallvec::SmallVec;

use super::case::EdgeEvidence;
use super::graph::{Edges, Graph, PROCESS, REALTIME, RW, WR, WW};
use super::transactions::{MicroOp, MicroOpKind, Transactions, writes};
use super::{CheckError, MAX_EDGES, bounded};
use crate::check::{IdMap, IdSet, to_u32};
use crate::history::OpKind;

pub(super) use anomalies::find;

/// When an edge has several labels, the first match in this list is reported.
const PREFERENCE: [u8; 5] = [WW, WR, RW, PROCESS, REALTIME];

/// The inferred order of appends to each key, and the readers and writers of each element.
pub(super) struct AppendAnalysis<'a> {
    transactions: &'a Transactions,
    /// The distinct lists read from each key, shortest first.
    lists: Vec<Vec<&'a [u32]>>,
    /// The distinct elements of each key, ordered as in its longest read.
    order: Vec<Vec<u32>>,
    /// The index of each `(key, element)` in the key's order.
    index: IdMap<(u32, u32), u32>,
    /// The transaction that appended, or may have appended, each `(key, element)`.
    writers: IdMap<(u32, u32), u32>,
    /// The transactions that read each version, identified by key and last element. `None` is the empty list.
    readers: IdMap<(u32, Option<u32>), SmallVec<[u32; 2]>>,
}

impl<'a> AppendAnalysis<'a> {
    pub(super) fn new(transactions: &'a Transactions) -> Self {
        let keys = transactions.keys.values().len();
        let (order, index, writers, readers) = Default::default();
        let mut new = Self { transactions, lists: vec![Vec::new(); keys], order, index, writers, readers };
        // The number of appends to each key, and the last element as a list.
        let mut appends: Vec<(usize, &'a [u32])> = vec![(0, &[]); keys];
        for (txn_id, transaction) in transactions.possible() {
            for step in &transaction.steps {
                let key = step.key as usize;
                match &step.action {
                    MicroOpKind::Write(value) => {
                        new.writers.insert((step.key, *value), txn_id);
                        appends[key] = (appends[key].0 + 1, std::slice::from_ref(value));
                    }
                    MicroOpKind::Read(seen) => {
                        let list = seen.as_deref().unwrap_or_default();
                        if !list.is_empty() && new.lists[key].last() != Some(&list) {
                            new.lists[key].push(list);
                        }
                        // An unacknowledged read has no result, so its nil is not a read of the initial state.
                        if transaction.kind == OpKind::Ok || seen.is_some() {
                            new.readers.entry((step.key, list.last().copied())).or_default().push(txn_id);
                        }
                    }
                }
            }
        }
        for ((key, lists), (count, appended)) in (0..).zip(&mut new.lists).zip(appends) {
            if lists.is_empty() && count == 1 {
                lists.push(appended);
            }
            lists.sort_unstable_by_key(|list| (list.len(), *list));
            lists.dedup();
            let mut order = Vec::new();
            for element in lists.last().copied().unwrap_or_default() {
                if let Entry::Vacant(index) = new.index.entry((key, *element)) {
                    index.insert(to_u32(order.len()));
                    order.push(*element);
                }
            }
            new.order.push(order);
        }
        new
    }

    /// Returns the element that precedes `element`, if any. An element that was never read is ordered after all the
    /// elements that were read.
    fn previous(&self, key: u32, element: u32) -> Option<u32> {
        let order = &self.order[key as usize];
        let index = self.index.get(&(key, element)).map_or(order.len(), |index| *index as usize);
        order.get(index.checked_sub(1)?).copied()
    }

    /// Returns a `(key, element)` that no completion reports as appended, although it was read or is the only append
    /// requested for its key. Elle assumes that every element of a key's longest list has a writer, and gives up
    /// otherwise.
    pub(super) fn unwritten(&self) -> Option<(u32, u32)> {
        let failed = self.transactions.all.iter().filter(|transaction| transaction.kind == OpKind::Fail);
        let aborted: IdSet<(u32, u32)> = failed.flat_map(|transaction| writes(&transaction.steps)).collect();
        // The number of attempts to append to each key, and the last element.
        let mut attempts = vec![(0_usize, 0); self.order.len()];
        for (key, value) in self.transactions.attempts().flat_map(|(_, steps)| writes(steps)) {
            attempts[key as usize] = (attempts[key as usize].0 + 1, value);
        }
        let read = (0..).zip(&self.order).flat_map(|(key, order)| order.iter().map(move |element| (key, *element)));
        let only_append = (0..).zip(attempts.iter().zip(&self.order));
        let only_append = only_append.filter(|(_, ((count, _), order))| *count == 1 && order.is_empty());
        let only_append = only_append.map(|(key, ((_, element), _))| (key, *element));
        read.chain(only_append).find(|element| !self.writers.contains_key(element) && !aborted.contains(element))
    }

    /// Calls `visit` with the source, the label and the old and new versions of each edge that leads to a step. The old
    /// version is the one that the source wrote or read. The source may be the step's own transaction.
    fn dependencies(&self, MicroOp { key, action }: &MicroOp, mut visit: impl FnMut(u32, u8, [Option<u32>; 2])) {
        let (known, next, label) = match action {
            MicroOpKind::Write(element) => (self.previous(*key, *element), Some(*element), WW),
            MicroOpKind::Read(seen) => (seen.as_ref().and_then(|list| list.last()).copied(), None, WR),
        };
        if let Some(writer) = known.and_then(|known| self.writers.get(&(*key, known))) {
            visit(*writer, label, [known, next]);
        }
        if let Some(readers) = next.and_then(|_| self.readers.get(&(*key, known))) {
            for reader in readers {
                visit(*reader, RW, [known, next]);
            }
        }
    }

    /// Builds the dependency graph from `edges` plus the ww, wr and rw dependencies.
    pub(super) fn graph(&self, mut edges: Edges) -> Result<Graph, CheckError> {
        for (txn_id, transaction) in self.transactions.possible() {
            for step in &transaction.steps {
                self.dependencies(step, |from, label, _| {
                    if from != txn_id {
                        edges.push((from, txn_id, label));
                    }
                });
            }
            if edges.len() > 2 * MAX_EDGES {
                break;
            }
        }
        bounded(self.transactions.all.len(), edges, &PREFERENCE)
    }

    /// Returns the steps and versions that cause an edge.
    pub(super) fn explain_edge(&self, from: u32, to: u32, label: u8) -> Option<EdgeEvidence> {
        let (index, [known, next]) = self.transactions.of(to).steps.iter().enumerate().find_map(|(index, step)| {
            let mut found = None;
            self.dependencies(step, |source, kind, versions| {
                if (source, kind) == (from, label) {
                    found = Some((index, versions));
                }
            });
            found
        })?;
        let key = self.transactions.of(to).steps[index].key;
        let is_evidence = |step: &MicroOp| {
            step.key == key
                && match &step.action {
                    MicroOpKind::Write(element) => label != RW && Some(*element) == known,
                    MicroOpKind::Read(seen) => {
                        label == RW && seen.as_ref().and_then(|list| list.last()).copied() == known
                    }
                }
        };
        let evidence = self.transactions.of(from).steps.iter().position(is_evidence);
        Some(EdgeEvidence::new(self.transactions, key, [known, next], [evidence, Some(index)]))
    }
}
