//! Analyzes list-append transactions (protocol §13.8). A read of a list reveals the order of all earlier appends.

mod anomalies;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::case::EdgeEvidence;
use super::graph::{Edges, Graph, PROCESS, REALTIME, RW, WR, WW};
use super::transactions::{MicroOp, MicroOpKind, Transactions, writes};
use super::{CheckError, MAX_EDGES, bounded};
use crate::history::OpKind;

pub(super) use anomalies::find;

/// When an edge has several labels, the first match in this list is reported.
const PREFERENCE: [u8; 5] = [WW, WR, RW, PROCESS, REALTIME];

/// The inferred order of appends to each key, and the readers and writers of each element.
pub(super) struct AppendAnalysis<'a> {
    transactions: &'a Transactions,
    /// The distinct lists read from each key, shortest first.
    lists: BTreeMap<u32, Vec<&'a [u32]>>,
    /// The elements of each key, ordered as in its longest read.
    order: BTreeMap<u32, Vec<u32>>,
    index: HashMap<(u32, u32), usize>,
    /// The transaction that appended, or may have appended, each `(key, element)`.
    writers: HashMap<(u32, u32), u32>,
    /// The transactions that read each version, identified by key and last element. `None` is the empty list.
    readers: HashMap<(u32, Option<u32>), Vec<u32>>,
}

impl<'a> AppendAnalysis<'a> {
    pub(super) fn new(transactions: &'a Transactions) -> Self {
        let mut lists: BTreeMap<u32, BTreeSet<(usize, &'a [u32])>> = BTreeMap::new();
        let mut only_append: BTreeMap<u32, Option<&'a u32>> = BTreeMap::new();
        let mut new = Self {
            transactions,
            lists: BTreeMap::new(),
            order: BTreeMap::new(),
            index: HashMap::new(),
            writers: HashMap::new(),
            readers: HashMap::new(),
        };
        for (txn_id, transaction) in transactions.possible() {
            for step in &transaction.steps {
                match &step.action {
                    MicroOpKind::Write(value) => {
                        new.writers.insert((step.key, *value), txn_id);
                        only_append
                            .entry(step.key)
                            .and_modify(|only_append| *only_append = None)
                            .or_insert(Some(value));
                    }
                    MicroOpKind::Read(seen) => {
                        let list = seen.as_deref().unwrap_or_default();
                        if !list.is_empty() {
                            lists.entry(step.key).or_default().insert((list.len(), list));
                        }
                        // An unacknowledged read has no result, so its nil is not a read of the initial state.
                        if transaction.kind == OpKind::Ok || seen.is_some() {
                            new.readers.entry((step.key, list.last().copied())).or_default().push(txn_id);
                        }
                    }
                }
            }
        }
        for (key, value) in only_append {
            if let Some(value) = value
                && !lists.contains_key(&key)
            {
                lists.entry(key).or_default().insert((1, std::slice::from_ref(value)));
            }
        }
        for (key, lists) in lists {
            let lists: Vec<_> = lists.into_iter().map(|(_, list)| list).collect();
            let mut order = Vec::new();
            for element in lists.last().copied().unwrap_or_default() {
                if let std::collections::hash_map::Entry::Vacant(index) = new.index.entry((key, *element)) {
                    index.insert(order.len());
                    order.push(*element);
                }
            }
            new.order.insert(key, order);
            new.lists.insert(key, lists);
        }
        new
    }

    /// Returns the element that precedes `element`, if any. An element that was never read is ordered after all the
    /// elements that were read.
    fn previous(&self, key: u32, element: u32) -> Option<u32> {
        let order = self.order.get(&key)?;
        let index = self.index.get(&(key, element)).copied().unwrap_or(order.len());
        order.get(index.checked_sub(1)?).copied()
    }

    /// Returns a `(key, element)` that no completion reports as appended, although it was read or is the only append
    /// requested for its key. Elle assumes that every element of a key's longest list has a writer, and gives up
    /// otherwise.
    pub(super) fn unwritten(&self) -> Option<(u32, u32)> {
        let written: HashSet<(u32, u32)> = self.transactions.writes().map(|(key, value, _)| (key, value)).collect();
        let mut attempts: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for (key, value) in self.transactions.attempts().into_iter().flat_map(|(_, steps)| writes(steps)) {
            attempts.entry(key).or_default().push(value);
        }
        let read = self.order.iter().flat_map(|(key, order)| order.iter().map(|element| (*key, *element)));
        let only_append =
            attempts.iter().filter(|(key, elements)| elements.len() == 1 && !self.order.contains_key(key));
        let only_append = only_append.map(|(key, elements)| (*key, elements[0]));
        read.chain(only_append).find(|element| !written.contains(element))
    }

    /// Returns a transaction's incoming edges as `(source, label, step index, [old version, new version])`.
    ///
    /// The step belongs to this transaction. The old version is the one that the source wrote or read.
    fn dependencies(&self, txn_id: u32) -> impl Iterator<Item = (u32, u8, usize, [Option<u32>; 2])> {
        let steps = self.transactions.of(txn_id).steps.iter().enumerate();
        let found = steps.flat_map(|(index, MicroOp { key, action })| {
            let (known, next, label) = match action {
                MicroOpKind::Write(element) => (self.previous(*key, *element), Some(*element), WW),
                MicroOpKind::Read(seen) => (seen.as_ref().and_then(|list| list.last()).copied(), None, WR),
            };
            let writer = known.and_then(|known| self.writers.get(&(*key, known)));
            let readers = next.and_then(|_| self.readers.get(&(*key, known))).into_iter().flatten();
            let labeled = writer.map(|writer| (*writer, label)).into_iter().chain(readers.map(|reader| (*reader, RW)));
            labeled.map(move |(from, label)| (from, label, index, [known, next]))
        });
        found.filter(move |(from, ..)| *from != txn_id)
    }

    /// Builds the dependency graph from `edges` plus the ww, wr and rw dependencies.
    pub(super) fn graph(&self, mut edges: Edges) -> Result<Graph, CheckError> {
        for (txn_id, _) in self.transactions.possible() {
            edges.extend(self.dependencies(txn_id).map(|(from, label, ..)| (from, txn_id, label)));
            if edges.len() > 2 * MAX_EDGES {
                break;
            }
        }
        bounded(self.transactions.all.len(), edges, &PREFERENCE)
    }
    pub(super) fn explain_edge(&self, from: u32, to: u32, label: u8) -> Option<EdgeEvidence> {
        let is_it = |(earlier, kind, ..): &(u32, u8, usize, [Option<u32>; 2])| (*earlier, *kind) == (from, label);
        let (.., index, [known, next]) = self.dependencies(to).find(is_it)?;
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
