//! Analyzes list-append transactions (protocol §13.8). A read of a list reveals the order of all earlier appends.

mod anomalies;

use std::collections::hash_map::Entry;

use smallvec::SmallVec;

use super::case::EdgeEvidence;
use super::graph::{Edges, Graph, PROCESS, REALTIME, RW, WR, WW};
use super::transactions::{MicroOp, MicroOpKind, Transactions, writes};
use super::{CheckError, MAX_COLLECTED_EDGES, bounded_graph};
use crate::check::{IdMap, to_u32};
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
    readers: IdMap<(u32, Option<u32>), SmallVec<u32, 2>>,
}

/// Counts the appends to one key, as far as is needed to recognize a key that has exactly one.
#[derive(Clone, Copy)]
enum KeyAppends<T> {
    None,
    One(T),
    Several,
}

impl<T> KeyAppends<T> {
    fn record(&mut self, element: T) {
        *self = match self {
            Self::None => Self::One(element),
            Self::One(_) | Self::Several => Self::Several,
        };
    }
}

/// An edge that leads to a step.
#[derive(Clone, Copy)]
struct StepDependency {
    source: u32,
    label: u8,
    /// The last element of the list that the source wrote or read, or `None` for the empty list.
    version: Option<u32>,
    /// The element that the step appends to that list, or `None` if the step is a read.
    appended: Option<u32>,
}

impl<'a> AppendAnalysis<'a> {
    /// Indexes the reads and appends of the transactions that may have committed, and infers the order of each key.
    pub(super) fn new(transactions: &'a Transactions) -> Self {
        let key_count = transactions.keys.values().len();
        let mut analysis = Self {
            transactions,
            lists: vec![Vec::new(); key_count],
            order: Vec::new(),
            index: IdMap::default(),
            writers: IdMap::default(),
            readers: IdMap::default(),
        };

        let mut appends_by_key = vec![KeyAppends::None; key_count];
        for (txn_id, transaction) in transactions.possible() {
            for step in &transaction.steps {
                match &step.action {
                    MicroOpKind::Write(element) => {
                        analysis.writers.insert((step.key, *element), txn_id);
                        appends_by_key[step.key as usize].record(element);
                    }
                    // An unacknowledged read has no result, so its nil is not a read of the initial state.
                    MicroOpKind::Read(None) if transaction.kind != OpKind::Ok => {}
                    MicroOpKind::Read(seen) => {
                        analysis.record_read(txn_id, step.key, seen.as_deref().unwrap_or_default());
                    }
                }
            }
        }

        // The only append to a key must come first, even if no read shows it.
        for (lists, appends) in analysis.lists.iter_mut().zip(appends_by_key) {
            if lists.is_empty()
                && let KeyAppends::One(element) = appends
            {
                lists.push(std::slice::from_ref(element));
            }
        }
        analysis.infer_orders();
        analysis
    }

    /// Records a transaction as a reader of `list`, and keeps the list as evidence for the order of `key`.
    fn record_read(&mut self, txn_id: u32, key: u32, list: &'a [u32]) {
        let lists = &mut self.lists[key as usize];
        // Only consecutive duplicates are skipped here. `infer_orders` removes the others.
        if !list.is_empty() && lists.last() != Some(&list) {
            lists.push(list);
        }
        // A version of a list is identified by its last element, or by `None` if the list is empty.
        self.readers.entry((key, list.last().copied())).or_default().push(txn_id);
    }

    /// Infers the order of each key's elements from the longest list that was read, and fills in `order` and `index`.
    /// An element that is repeated in that list keeps its first position.
    ///
    /// Also sorts the `lists` of each key by length and removes duplicate lists.
    fn infer_orders(&mut self) {
        for (key, lists) in (0..).zip(&mut self.lists) {
            lists.sort_unstable_by_key(|list| (list.len(), *list));
            lists.dedup();
            let longest = lists.last().copied().unwrap_or_default();

            let mut order = Vec::new();
            for &element in longest {
                if let Entry::Vacant(entry) = self.index.entry((key, element)) {
                    entry.insert(to_u32(order.len()));
                    order.push(element);
                }
            }
            self.order.push(order);
        }
    }

    /// Returns the element that precedes `element`, if any. An element that was never read is ordered after all the
    /// elements that were read.
    fn previous(&self, key: u32, element: u32) -> Option<u32> {
        let order = &self.order[key as usize];
        let index = self.index.get(&(key, element)).map_or(order.len(), |index| *index as usize);
        order.get(index.checked_sub(1)?).copied()
    }

    /// Returns a `(key, element)` that Elle expects to have a writer, but that no completion reports as appended. Elle
    /// gives up on such a history.
    pub(super) fn unwritten(&self) -> Option<(u32, u32)> {
        let aborted = self.transactions.aborted_writes();
        let is_unwritten = |append: &(u32, u32)| !self.writers.contains_key(append) && !aborted.contains(append);

        for (key, order) in (0..).zip(&self.order) {
            if let Some(append) = order.iter().map(|&element| (key, element)).find(is_unwritten) {
                return Some(append);
            }
        }
        self.sole_attempts_without_order().into_iter().find(is_unwritten)
    }

    /// Returns `(key, element)` for each key that has no inferred order and exactly one attempted append.
    fn sole_attempts_without_order(&self) -> Vec<(u32, u32)> {
        let mut attempts_by_key = vec![KeyAppends::None; self.order.len()];
        for (key, element) in self.transactions.attempts().flat_map(|(_, steps)| writes(steps)) {
            attempts_by_key[key as usize].record(element);
        }

        let mut sole_attempts = Vec::new();
        for (key, attempts) in (0..).zip(attempts_by_key) {
            if let KeyAppends::One(element) = attempts
                && self.order[key as usize].is_empty()
            {
                sole_attempts.push((key, element));
            }
        }
        sole_attempts
    }

    /// Calls `visit` with each edge that leads to a step. The source may be the step's own transaction.
    fn dependencies(&self, step: &MicroOp, mut visit: impl FnMut(StepDependency)) {
        let writer_of = |version: Option<u32>| self.writers.get(&(step.key, version?)).copied();
        match step.action {
            MicroOpKind::Read(_) => {
                let version = step.latest_value();
                if let Some(source) = writer_of(version) {
                    visit(StepDependency { source, label: WR, version, appended: None });
                }
            }
            // An append follows the writer and all readers of the version that it extends.
            MicroOpKind::Write(element) => {
                let version = self.previous(step.key, element);
                if let Some(source) = writer_of(version) {
                    visit(StepDependency { source, label: WW, version, appended: Some(element) });
                }
                if let Some(readers) = self.readers.get(&(step.key, version)) {
                    for &source in readers {
                        visit(StepDependency { source, label: RW, version, appended: Some(element) });
                    }
                }
            }
        }
    }

    /// Builds the dependency graph from `edges` plus the ww, wr and rw dependencies.
    pub(super) fn graph(&self, mut edges: Edges) -> Result<Graph, CheckError> {
        for (txn_id, transaction) in self.transactions.possible() {
            for step in &transaction.steps {
                self.dependencies(step, |StepDependency { source, label, .. }| {
                    if source != txn_id {
                        edges.push((source, txn_id, label));
                    }
                });
            }
            // `bounded_graph` will reject this many edges, so collecting more would only waste memory.
            if edges.len() > MAX_COLLECTED_EDGES {
                break;
            }
        }
        bounded_graph(self.transactions.all.len(), edges, &PREFERENCE)
    }

    /// Returns the steps and versions that cause an edge.
    pub(super) fn explain_edge(&self, from: u32, to: u32, label: u8) -> Option<EdgeEvidence> {
        let transactions = self.transactions;
        for (target_index, target_step) in transactions.txn(to).steps.iter().enumerate() {
            let Some(StepDependency { version, appended, .. }) = self.dependency_on(target_step, from, label) else {
                continue;
            };

            // The source of an anti-dependency read the version. Any other source wrote it.
            let source_reads = label == RW;
            let source_index = transactions.txn(from).steps.iter().position(|step| {
                step.key == target_step.key && step.is_read() == source_reads && step.latest_value() == version
            });
            return Some(EdgeEvidence {
                key: transactions.key(target_step.key).clone(),
                value: version.map(|element| transactions.value(element).clone()),
                next: appended.map(|element| transactions.value(element).clone()),
                source_step: source_index,
                target_step: Some(target_index),
            });
        }
        None
    }

    /// Returns the edge with `label` that leads from the transaction `source` to a step, if there is one.
    fn dependency_on(&self, step: &MicroOp, source: u32, label: u8) -> Option<StepDependency> {
        let mut found = None;
        self.dependencies(step, |dependency| {
            if dependency.source == source && dependency.label == label {
                found = Some(dependency);
            }
        });
        found
    }
}
