//! Analyzes read-write register transactions (protocol §13.9), for which only a partial version order can be inferred.
//!
//! Maelstrom infers only that nil comes first, and that a write follows the version that the writing transaction read.
//! Maelstrom therefore rarely detects a dirty write (G0). The extended rules also assume that no process sees a key
//! revert to an earlier version, except for keys where the history contradicts this assumption. Under real-time models,
//! version B also follows version A if A's writer completed before B's writer was invoked.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use super::anomaly::Anomaly;
use super::case::{EdgeEvidence, ReadAnomaly, TxnCase};
use super::collector::Collector;
use super::graph::{Components, Edges, Graph, NO_VERTEX, PROCESS, REALTIME, RW, WR, WW};
use super::steps::{dirty_reads, lost_updates};
use super::transactions::{MicroOp, MicroOpKind, Transactions, Txn, writes};
use super::{CheckError, MAX_EDGES, TxnHistory, bounded, realtime, written_twice};
use crate::check::{quoted, to_u32};
use crate::edn::Value;

/// If an edge is both wr and ww, Maelstrom reports it as wr. Every ww edge that Maelstrom infers is also a wr edge.
pub(super) const MAELSTROM_PREFERENCE: [u8; 5] = [WR, WW, RW, PROCESS, REALTIME];
/// If an edge is both wr and ww, the extended rules report it as ww.
pub(super) const EXTENDED_PREFERENCE: [u8; 5] = [WW, WR, RW, PROCESS, REALTIME];

/// A value of a key; `None` is nil.
type RegisterVersion = Option<u32>;

/// The external reads and writes of each version, and the inferred order of the versions.
#[derive(Clone)]
pub(super) struct RegisterAnalysis {
    /// Each acknowledged transaction's external reads: the first value it read from each key before writing that key.
    reads: Vec<BTreeMap<u32, RegisterVersion>>,
    /// Each acknowledged transaction's external writes: the last value written to each key.
    writes: Vec<BTreeMap<u32, RegisterVersion>>,
    readers: BTreeMap<(u32, RegisterVersion), Vec<u32>>,
    writers: BTreeMap<(u32, RegisterVersion), Vec<u32>>,
    /// The pairs of consecutive versions of each key.
    after: BTreeMap<u32, BTreeSet<(RegisterVersion, u32)>>,
    /// Version pairs that only the real-time models infer. They produce only rw edges, because other edges already
    /// connect their writers.
    real_time_order: BTreeMap<u32, BTreeSet<(RegisterVersion, u32)>>,
    /// The cycles in the inferred version order, as `(key, versions)`.
    cyclic: Vec<(u32, Vec<u32>)>,
}

impl RegisterAnalysis {
    pub(super) fn new(transactions: &Transactions) -> Result<Self, CheckError> {
        let count = transactions.all.len();
        let mut new = Self {
            reads: vec![BTreeMap::new(); count],
            writes: vec![BTreeMap::new(); count],
            readers: BTreeMap::new(),
            writers: BTreeMap::new(),
            after: BTreeMap::new(),
            real_time_order: BTreeMap::new(),
            cyclic: Vec::new(),
        };
        for (txn_id, transaction) in transactions.acknowledged() {
            let (reads, writes) = external(transactions, transaction);
            for (key, value) in &reads {
                new.readers.entry((*key, *value)).or_default().push(txn_id);
            }
            for (key, value) in &writes {
                new.writers.entry((*key, *value)).or_default().push(txn_id);
            }
            new.reads[txn_id as usize] = reads;
            new.writes[txn_id as usize] = writes;
        }
        for ((key, value), writers) in &new.writers {
            if writers.len() > 1 && new.readers.contains_key(&(*key, *value)) {
                let value = value.map_or(&Value::Nil, |value| transactions.value(value));
                return Err(written_twice(&quoted(transactions.key(*key)), &quoted(value)));
            }
        }
        for (key, value) in new.writers.keys() {
            if let Some(value) = value {
                new.after.entry(*key).or_default().insert((None, *value));
            }
        }
        let mut following: BTreeMap<u32, BTreeSet<(RegisterVersion, u32)>> = BTreeMap::new();
        for (reads, writes) in new.reads.iter().zip(&new.writes) {
            for (key, read) in reads.iter().filter(|(_, read)| read.is_some()) {
                if let Some(written) = writes.get(key).copied().flatten() {
                    following.entry(*key).or_default().insert((*read, written));
                }
            }
        }
        for (key, pairs) in &following {
            new.cyclic.extend(cycles_of(pairs).into_iter().map(|cycle| (*key, cycle)));
        }
        if new.cyclic.is_empty() {
            new.add(following);
        }
        Ok(new)
    }

    fn add(&mut self, pairs: BTreeMap<u32, BTreeSet<(RegisterVersion, u32)>>) {
        for (key, pairs) in pairs {
            self.after.entry(key).or_default().extend(pairs);
        }
    }

    /// Returns a copy that also orders each key's versions as each process observed them. Keys with contradictory
    /// observations are left unchanged.
    pub(super) fn with_process_order(&self, transactions: &Transactions) -> Self {
        let mut latest: BTreeMap<_, u32> = BTreeMap::new();
        let mut pairs: BTreeMap<u32, BTreeSet<(RegisterVersion, u32)>> = self.after.clone();
        let mut reverted = BTreeSet::new();
        for (txn_id, transaction) in transactions.acknowledged() {
            for (key, version) in self.observed(transactions, txn_id) {
                let observer = (transaction.process, key);
                let Some(value) = version else {
                    if latest.contains_key(&observer) {
                        reverted.insert(key);
                    }
                    continue;
                };
                if let Some(before) = latest.insert(observer, value).filter(|before| *before != value) {
                    pairs.entry(key).or_default().insert((Some(before), value));
                }
            }
        }
        let mut new = self.clone();
        pairs.retain(|key, pairs| !reverted.contains(key) && cycles_of(pairs).is_empty());
        new.add(pairs);
        new
    }

    /// Adds the version order implied by the real-time order of the writers.
    pub(super) fn add_real_time_order(&mut self, transactions: &Transactions) {
        let mut writers: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
        for ((key, _), numbers) in &self.writers {
            writers.entry(*key).or_default().extend(numbers);
        }
        for (key, numbers) in writers {
            let mut edges = Edges::new();
            realtime(numbers.iter().map(|txn_id| (*txn_id, transactions.of(*txn_id))), &mut edges);
            let version = |txn_id: u32| self.writes[txn_id as usize][&key];
            let pairs = edges.into_iter().filter_map(|(from, to, _)| Some((version(from), version(to)?)));
            self.real_time_order.insert(key, pairs.collect());
        }
    }

    /// Adds the version order that holds if no update is lost, and returns whether that added anything.
    ///
    /// A transaction that reads a version and overwrites it creates the very next version. A chain of such updates
    /// therefore precedes every other version that follows a part of the chain. Written values must be unique.
    pub(super) fn add_update_order(&mut self) -> bool {
        let mut next = BTreeMap::new();
        for (reads, writes) in self.reads.iter().zip(&self.writes) {
            next.extend(reads.iter().filter_map(|(key, read)| Some(((*key, *read), (*writes.get(key)?)?))));
        }
        let updates: BTreeSet<_> = next.iter().map(|((key, _), written)| (*key, Some(*written))).collect();
        // Maps each version in a chain to the last version of that chain.
        let mut ends = BTreeMap::new();
        for &(key, first) in next.keys().filter(|it| !updates.contains(it) && !self.writers.contains_key(&(it.0, None)))
        {
            let chain = || {
                successors(Some(first), |version| next.get(&(key, *version)).copied().map(Some)).take(next.len() + 1)
            };
            let end = chain().last().flatten();
            ends.extend(chain().map(|version| ((key, version), end)));
        }
        let mut inferred = Vec::new();
        for (key, pairs) in self.after.iter().chain(&self.real_time_order) {
            for (before, after) in pairs {
                let end = ends.get(&(*key, *before)).filter(|end| ends.get(&(*key, Some(*after))) != Some(end));
                inferred.extend(end.filter(|end| *end != before).map(|end| (*key, (*end, *after))));
            }
        }
        let mut has_grown = false;
        for (key, pair) in inferred {
            has_grown |= self.real_time_order.entry(key).or_default().insert(pair);
        }
        has_grown
    }

    /// Returns the versions that a transaction reads or writes, in step order. Its intermediate writes are omitted,
    /// because no other transaction may observe them.
    fn observed(&self, transactions: &Transactions, txn_id: u32) -> Vec<(u32, RegisterVersion)> {
        let steps = &transactions.of(txn_id).steps;
        let written: BTreeSet<(u32, u32)> = writes(steps).collect();
        let version = |step: &MicroOp| match &step.action {
            MicroOpKind::Read(seen) => seen.as_ref().and_then(|seen| seen.first()).copied(),
            MicroOpKind::Write(value) => version(transactions, *value),
        };
        let is_own = |key: u32, value: u32| written.contains(&(key, value));
        let is_left = |key: u32, value: u32| self.writes[txn_id as usize].get(&key) == Some(&Some(value));
        let observed = steps.iter().map(|step| (step.key, version(step)));
        observed
            .filter(|(key, version)| version.is_none_or(|value| !is_own(*key, value) || is_left(*key, value)))
            .collect()
    }

    /// Builds the dependency graph from `edges` plus the ww, wr and rw dependencies.
    pub(super) fn graph(&self, mut edges: Edges, preference: &[u8]) -> Result<Graph, CheckError> {
        let none = Vec::new();
        let writers = |key: u32, version: RegisterVersion| self.writers.get(&(key, version)).unwrap_or(&none);
        for ((key, version), readers) in &self.readers {
            for writer in writers(*key, *version) {
                edges.extend(readers.iter().map(|reader| (*writer, *reader, WR)));
            }
        }
        let with_writes = self.after.iter().map(|order| (order, true));
        for ((key, pairs), with_writes) in with_writes.chain(self.real_time_order.iter().map(|order| (order, false))) {
            for (before, after) in pairs {
                for writer in writers(*key, Some(*after)) {
                    let overwritten = if with_writes { writers(*key, *before) } else { &none };
                    edges.extend(overwritten.iter().map(|earlier| (*earlier, *writer, WW)));
                    let missed = self.readers.get(&(*key, *before)).unwrap_or(&none);
                    edges.extend(missed.iter().map(|reader| (*reader, *writer, RW)));
                }
            }
            if edges.len() > 2 * MAX_EDGES {
                break;
            }
        }
        bounded(self.reads.len(), edges, preference)
    }

    /// Returns the steps and versions that cause an edge.
    pub(super) fn explain_edge(
        &self,
        transactions: &Transactions,
        from: u32,
        to: u32,
        label: u8,
    ) -> Option<EdgeEvidence> {
        let earlier = if label == RW { &self.reads } else { &self.writes };
        let later = if label == WR { &self.reads } else { &self.writes };
        let (key, value, next) = earlier[from as usize].iter().find_map(|(key, value)| {
            let next = *later[to as usize].get(key)?;
            let follows = |next: u32| {
                let mut orders = [&self.after, &self.real_time_order].into_iter().filter_map(|order| order.get(key));
                orders.any(|pairs| pairs.contains(&(*value, next)))
            };
            let depends = if label == WR { next == *value } else { follows(next?) };
            depends.then_some((*key, *value, next.filter(|_| label != WR)))
        })?;
        let read =
            |txn_id: u32| step_index(transactions, txn_id, key, &MicroOpKind::Read(value.map(|value| vec![value])));
        let write = |txn_id: u32, version: RegisterVersion| {
            let nil = || transactions.values.of(&Value::Nil).and_then(|nil| u32::try_from(nil).ok());
            step_index(transactions, txn_id, key, &MicroOpKind::Write(version.or_else(nil).unwrap_or(NO_VERTEX)))
        };
        let from = if label == RW { read(from) } else { write(from, value) };
        let to = if label == WR { read(to) } else { write(to, next) };
        Some(EdgeEvidence::new(transactions, key, [value, next], [from, to]))
    }
}

/// Returns the index of the first step in a transaction that matches `key` and `action`.
fn step_index(transactions: &Transactions, txn_id: u32, key: u32, action: &MicroOpKind) -> Option<usize> {
    transactions.of(txn_id).steps.iter().position(|step| step.key == key && step.action == *action)
}

/// Returns a transaction's external reads and writes: the first value it read from each key before writing that key,
/// and the last value it wrote to each key. A buggy reply may claim to have written nil.
fn external(
    transactions: &Transactions,
    transaction: &Txn,
) -> (BTreeMap<u32, RegisterVersion>, BTreeMap<u32, RegisterVersion>) {
    let (mut reads, mut writes) = (BTreeMap::new(), BTreeMap::new());
    for step in &transaction.steps {
        match &step.action {
            MicroOpKind::Read(seen) => {
                if !writes.contains_key(&step.key) {
                    reads.entry(step.key).or_insert(seen.as_ref().and_then(|seen| seen.first()).copied());
                }
            }
            MicroOpKind::Write(value) => {
                writes.insert(step.key, version(transactions, *value));
            }
        }
    }
    (reads, writes)
}

/// Returns the version that a write of `value` creates.
fn version(transactions: &Transactions, value: u32) -> RegisterVersion {
    Some(value).filter(|value| !transactions.value(*value).is_nil())
}

/// Returns the groups of versions that form a cycle in the given version order.
pub(super) fn cycles_of(pairs: &BTreeSet<(RegisterVersion, u32)>) -> Vec<Vec<u32>> {
    let values: BTreeSet<u32> =
        pairs.iter().flat_map(|(before, after)| before.iter().copied().chain([*after])).collect();
    let values: Vec<u32> = values.into_iter().collect();
    let vertex = |value: u32| to_u32(values.binary_search(&value).expect("`values` contains both ends of every pair"));
    let edges = pairs.iter().filter_map(|(before, after)| Some((vertex((*before)?), vertex(*after), WW)));
    let graph = Graph::new(values.len(), edges.filter(|(a, b, _)| a != b).collect(), &EXTENDED_PREFERENCE);
    let large = Components::new(&graph, |_| true).nontrivial();
    large.into_iter().map(|cycle| cycle.into_iter().map(|at| values[at as usize]).collect()).collect()
}

/// Adds every non-cycle anomaly to `collector`.
pub(super) fn find(register: &RegisterAnalysis, input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    let transactions = input.transactions;
    for (key, cycle) in &register.cyclic {
        let values = cycle.iter().map(|value| transactions.value(*value).clone()).collect();
        let case = TxnCase::CyclicVersions { key: transactions.key(*key).clone(), values };
        collector.add(Anomaly::CyclicVersions, case);
    }
    for (txn_id, transaction) in transactions.acknowledged() {
        let mut state: BTreeMap<u32, RegisterVersion> = BTreeMap::new();
        for (index, step) in transaction.steps.iter().enumerate() {
            let seen = match &step.action {
                MicroOpKind::Write(value) => {
                    state.insert(step.key, Some(*value));
                    continue;
                }
                MicroOpKind::Read(seen) => seen.as_ref().and_then(|seen| seen.first()).copied(),
            };
            let expected = state.insert(step.key, seen).flatten().filter(|value| !transactions.is_falsy(*value));
            if let Some(expected) = expected.filter(|expected| seen != Some(*expected)) {
                let fault = ReadAnomaly::Internal { expected: transactions.value(expected).clone(), whole: true };
                collector.add(Anomaly::Internal, input.read(txn_id, index, fault));
                break;
            }
        }
    }
    dirty_reads(input, collector);
    lost_updates(input, collector);
}
