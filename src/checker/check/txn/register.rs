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
use super::graph::{Components, Edges, Graph, PROCESS, REALTIME, RW, WR, WW};
use super::steps::{dirty_reads, lost_updates};
use super::transactions::{MicroOp, MicroOpKind, Transactions, Txn, writes};
use super::{CheckError, MAX_COLLECTED_EDGES, TxnHistory, bounded_graph, real_time_edges, written_twice};
use crate::check::{quoted, to_u32};
use crate::edn::Value;
use crate::history::Process;

/// If an edge is both wr and ww, Maelstrom reports it as wr. Every ww edge that Maelstrom infers is also a wr edge.
pub(super) const MAELSTROM_PREFERENCE: [u8; 5] = [WR, WW, RW, PROCESS, REALTIME];
/// If an edge is both wr and ww, the extended rules report it as ww.
pub(super) const EXTENDED_PREFERENCE: [u8; 5] = [WW, WR, RW, PROCESS, REALTIME];

/// A value of a key; `None` is nil.
type RegisterVersion = Option<u32>;

/// A key and one of its versions.
type KeyedRegisterVersion = (u32, RegisterVersion);

/// The `(earlier, later)` pairs among the versions of one key. Nil is never the later version.
pub(super) type VersionPairs = BTreeSet<(RegisterVersion, u32)>;

/// The reads and writes by which a transaction interacts with others, indexed by key.
#[derive(Clone, Default)]
struct ExternalSteps {
    /// The first version that the transaction read from each key before writing that key.
    reads: BTreeMap<u32, RegisterVersion>,
    /// The last version that the transaction wrote to each key. A buggy reply may claim to have written nil.
    writes: BTreeMap<u32, RegisterVersion>,
}

impl ExternalSteps {
    /// Collects the last write to each key, and the first read of each key that the transaction has not yet written.
    fn new(transactions: &Transactions, transaction: &Txn) -> Self {
        let mut external = Self::default();
        for step in &transaction.steps {
            let version = version_of(transactions, step);
            if !step.is_read() {
                external.writes.insert(step.key, version);
            } else if !external.writes.contains_key(&step.key) {
                external.reads.entry(step.key).or_insert(version);
            }
        }
        external
    }

    /// Returns the last value that the transaction wrote to `key`, unless that was nil.
    fn written_value(&self, key: u32) -> Option<u32> {
        self.writes.get(&key).copied().flatten()
    }
}

/// The versions of a key that make one transaction depend on another.
struct RegisterDependency {
    key: u32,
    /// The version that the earlier transaction read or wrote.
    version: RegisterVersion,
    /// The value with which the later transaction overwrote that version, or `None` if it read the version.
    next: Option<u32>,
}

/// The external reads and writes of each version, and the inferred order of the versions.
#[derive(Default)]
pub(super) struct RegisterAnalysis {
    /// The external steps of each transaction. They are empty unless the transaction was acknowledged.
    external: Vec<ExternalSteps>,
    readers: BTreeMap<KeyedRegisterVersion, Vec<u32>>,
    writers: BTreeMap<KeyedRegisterVersion, Vec<u32>>,
    /// The pairs of consecutive versions of each key.
    order: BTreeMap<u32, VersionPairs>,
    /// Version pairs that only the real-time models infer. They produce only rw edges, because other edges already
    /// connect their writers.
    real_time_order: BTreeMap<u32, VersionPairs>,
    /// The cycles in the inferred version order, as `(key, versions)`.
    cyclic: Vec<(u32, Vec<u32>)>,
}

impl RegisterAnalysis {
    /// Indexes the acknowledged transactions, and infers Maelstrom's version order. Fails if a version that was read
    /// has several writers.
    pub(super) fn new(transactions: &Transactions) -> Result<Self, CheckError> {
        let mut analysis = Self { external: vec![ExternalSteps::default(); transactions.all.len()], ..Self::default() };
        for (txn_id, transaction) in transactions.acknowledged() {
            let external = ExternalSteps::new(transactions, transaction);
            for (&key, &version) in &external.reads {
                analysis.readers.entry((key, version)).or_default().push(txn_id);
            }
            for (&key, &version) in &external.writes {
                analysis.writers.entry((key, version)).or_default().push(txn_id);
            }
            analysis.external[txn_id as usize] = external;
        }

        analysis.reject_ambiguous_reads(transactions)?;
        analysis.add_initial_order();
        analysis.add_writes_follow_reads_order();
        Ok(analysis)
    }

    fn reject_ambiguous_reads(&self, transactions: &Transactions) -> Result<(), CheckError> {
        for (&(key, version), writers) in &self.writers {
            if writers.len() > 1 && self.readers.contains_key(&(key, version)) {
                let value = version.map_or(&Value::Nil, |value| transactions.value(value));
                return Err(written_twice(&quoted(transactions.key(key)), &quoted(value)));
            }
        }
        Ok(())
    }

    /// Orders nil before every written value.
    fn add_initial_order(&mut self) {
        for &(key, version) in self.writers.keys() {
            if let Some(value) = version {
                self.order.entry(key).or_default().insert((None, value));
            }
        }
    }

    /// Orders each written value after the value that its transaction had read from the key. If that order is cyclic
    /// for any key, records the cycles instead, and leaves the order of all keys unchanged.
    fn add_writes_follow_reads_order(&mut self) {
        let mut pairs_by_key: BTreeMap<u32, VersionPairs> = BTreeMap::new();
        for external in &self.external {
            for (&key, &read) in &external.reads {
                if read.is_some()
                    && let Some(written) = external.written_value(key)
                {
                    pairs_by_key.entry(key).or_default().insert((read, written));
                }
            }
        }

        for (&key, pairs) in &pairs_by_key {
            self.cyclic.extend(cycles_of(pairs).into_iter().map(|cycle| (key, cycle)));
        }
        if self.cyclic.is_empty() {
            self.extend_order(pairs_by_key);
        }
    }

    fn extend_order(&mut self, pairs_by_key: BTreeMap<u32, VersionPairs>) {
        for (key, pairs) in pairs_by_key {
            self.order.entry(key).or_default().extend(pairs);
        }
    }

    /// Orders each key's versions as each process observed them. A key is left unchanged if the observations are
    /// contradictory: they form a cycle, or a process saw nil after a value.
    pub(super) fn add_process_order(&mut self, transactions: &Transactions) {
        // The known pairs are included, because an observation may contradict them too.
        let mut pairs_by_key = self.order.clone();
        let mut last_observed: BTreeMap<(Process, u32), u32> = BTreeMap::new();
        let mut reverted_to_nil = BTreeSet::new();
        for (txn_id, transaction) in transactions.acknowledged() {
            let process = transaction.process;
            for (key, version) in self.observed(transactions, txn_id) {
                if let Some(value) = version {
                    let previous = last_observed.insert((process, key), value);
                    if previous.is_some_and(|previous| previous != value) {
                        pairs_by_key.entry(key).or_default().insert((previous, value));
                    }
                } else if last_observed.contains_key(&(process, key)) {
                    reverted_to_nil.insert(key);
                }
            }
        }

        pairs_by_key.retain(|key, pairs| !reverted_to_nil.contains(key) && cycles_of(pairs).is_empty());
        self.extend_order(pairs_by_key);
    }

    /// Adds the version order implied by the real-time order of the writers.
    pub(super) fn add_real_time_order(&mut self, transactions: &Transactions) {
        let mut writers_by_key: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
        for ((key, _), txn_ids) in &self.writers {
            writers_by_key.entry(*key).or_default().extend(txn_ids);
        }

        for (key, txn_ids) in writers_by_key {
            let edges = real_time_edges(txn_ids.iter().map(|txn_id| (*txn_id, transactions.txn(*txn_id))));
            let pairs = edges.into_iter().filter_map(|(from, to, _)| {
                let earlier = self.external[from as usize].writes[&key];
                // Nil is never ordered after another version.
                let later = self.external[to as usize].written_value(key)?;
                Some((earlier, later))
            });
            self.real_time_order.insert(key, pairs.collect());
        }
    }

    /// Adds to `real_time_order` the version pairs that must hold if no update is lost. Returns whether any pair was
    /// new. Written values must be unique.
    ///
    /// An update is a transaction that reads a version and overwrites it, so no other version can come between the two.
    /// For example, if updates form the chain 1, 2, 3, and 1 is known to precede 9, then 3 also precedes 9.
    pub(super) fn add_update_order(&mut self) -> bool {
        let chain_ends = self.update_chain_ends();
        let mut inferred = Vec::new();
        for (&key, pairs) in self.order.iter().chain(&self.real_time_order) {
            for &(earlier, later) in pairs {
                let Some(&chain_end) = chain_ends.get(&(key, earlier)) else { continue };
                let is_in_same_chain = chain_ends.get(&(key, Some(later))) == Some(&chain_end);
                if !is_in_same_chain && chain_end != earlier {
                    inferred.push((key, (chain_end, later)));
                }
            }
        }

        // Like real-time pairs, the inferred pairs must produce only rw edges.
        let mut has_grown = false;
        for (key, pair) in inferred {
            has_grown |= self.real_time_order.entry(key).or_default().insert(pair);
        }
        has_grown
    }

    /// Maps each version that a transaction read and then overwrote to the version that it wrote.
    fn updates(&self) -> BTreeMap<KeyedRegisterVersion, RegisterVersion> {
        let mut next_versions = BTreeMap::new();
        for external in &self.external {
            for (&key, &read) in &external.reads {
                if let Some(written) = external.written_value(key) {
                    next_versions.insert((key, read), Some(written));
                }
            }
        }
        next_versions
    }

    /// Maps each version in a chain of updates to the last version of that chain. An update is a transaction that reads
    /// a version and overwrites it. Keys to which nil was written are omitted, because their nil is not unique.
    fn update_chain_ends(&self) -> BTreeMap<KeyedRegisterVersion, RegisterVersion> {
        let next_versions = self.updates();
        let update_results: BTreeSet<_> = next_versions.iter().map(|(&(key, _), &written)| (key, written)).collect();

        // The limit ends a chain that runs into a cycle.
        let max_chain_len = next_versions.len() + 1;
        let mut chain_ends = BTreeMap::new();
        for &(key, first) in next_versions.keys() {
            let starts_chain = !update_results.contains(&(key, first));
            if !starts_chain || self.writers.contains_key(&(key, None)) {
                continue;
            }
            let next_version = |version: &RegisterVersion| next_versions.get(&(key, *version)).copied();
            let chain = successors(Some(first), next_version).take(max_chain_len);
            let end = chain.clone().last().expect("a chain has a first version");
            chain_ends.extend(chain.map(|version| ((key, version), end)));
        }
        chain_ends
    }

    /// Returns the versions that a transaction reads or writes, in step order. Its intermediate writes are omitted,
    /// because no other transaction may observe them.
    fn observed(&self, transactions: &Transactions, txn_id: u32) -> Vec<KeyedRegisterVersion> {
        let steps = &transactions.txn(txn_id).steps;
        let own_writes: BTreeSet<(u32, u32)> = writes(steps).collect();
        let external = &self.external[txn_id as usize];

        let mut observed = Vec::new();
        for step in steps {
            let version = version_of(transactions, step);
            let is_own_write = version.is_some_and(|value| own_writes.contains(&(step.key, value)));
            let is_intermediate = is_own_write && external.written_value(step.key) != version;
            if !is_intermediate {
                observed.push((step.key, version));
            }
        }
        observed
    }

    fn readers_of(&self, key: u32, version: RegisterVersion) -> &[u32] {
        self.readers.get(&(key, version)).map_or(&[], Vec::as_slice)
    }

    fn writers_of(&self, key: u32, version: RegisterVersion) -> &[u32] {
        self.writers.get(&(key, version)).map_or(&[], Vec::as_slice)
    }

    /// Builds the dependency graph from `edges` plus the ww, wr and rw dependencies. Fails if there are too many edges,
    /// and saves memory by collecting no more once that is certain.
    pub(super) fn graph(&self, mut edges: Edges, preference: &[u8]) -> Result<Graph, CheckError> {
        for (&(key, version), readers) in &self.readers {
            connect_all(&mut edges, self.writers_of(key, version), readers, WR);
        }

        for (&key, pairs) in &self.order {
            if edges.len() > MAX_COLLECTED_EDGES {
                break;
            }
            for &(earlier, later) in pairs {
                let overwriters = self.writers_of(key, Some(later));
                connect_all(&mut edges, self.writers_of(key, earlier), overwriters, WW);
                connect_all(&mut edges, self.readers_of(key, earlier), overwriters, RW);
            }
        }

        // These pairs need no ww edges, because other edges already connect their writers.
        for (&key, pairs) in &self.real_time_order {
            if edges.len() > MAX_COLLECTED_EDGES {
                break;
            }
            for &(earlier, later) in pairs {
                connect_all(&mut edges, self.readers_of(key, earlier), self.writers_of(key, Some(later)), RW);
            }
        }
        bounded_graph(self.external.len(), edges, preference)
    }

    /// Returns the steps and versions that cause an edge.
    pub(super) fn explain_edge(
        &self,
        transactions: &Transactions,
        from: u32,
        to: u32,
        label: u8,
    ) -> Option<EdgeEvidence> {
        let RegisterDependency { key, version, next } = self.dependency(from, to, label)?;
        let source_step = match label {
            RW => read_index(transactions, from, key, version),
            _ => write_index(transactions, from, key, version),
        };
        let target_step = match label {
            WR => read_index(transactions, to, key, version),
            _ => write_index(transactions, to, key, next),
        };

        Some(EdgeEvidence {
            key: transactions.key(key).clone(),
            value: version.map(|value| transactions.value(value).clone()),
            next: next.map(|value| transactions.value(value).clone()),
            source_step,
            target_step,
        })
    }

    /// Finds the first key whose versions explain an edge. Returns `None` for a process or real-time edge.
    fn dependency(&self, from: u32, to: u32, label: u8) -> Option<RegisterDependency> {
        let source = &self.external[from as usize];
        let target = &self.external[to as usize];
        if label == WR {
            let (&key, &version) =
                source.writes.iter().find(|&(key, version)| target.reads.get(key) == Some(version))?;
            return Some(RegisterDependency { key, version, next: None });
        }

        let source_versions = match label {
            RW => &source.reads,
            WW => &source.writes,
            _ => return None,
        };
        for (&key, &version) in source_versions {
            if let Some(next) = target.written_value(key)
                && self.is_ordered_pair(key, version, next)
            {
                return Some(RegisterDependency { key, version, next: Some(next) });
            }
        }
        None
    }

    fn is_ordered_pair(&self, key: u32, earlier: RegisterVersion, later: u32) -> bool {
        let has_pair = |pairs: &VersionPairs| pairs.contains(&(earlier, later));
        self.order.get(&key).is_some_and(has_pair) || self.real_time_order.get(&key).is_some_and(has_pair)
    }
}

/// Adds an edge from each of the `sources` to each of the `targets`.
fn connect_all(edges: &mut Edges, sources: &[u32], targets: &[u32], label: u8) {
    for &target in targets {
        for &source in sources {
            edges.push((source, target, label));
        }
    }
}

/// Returns the index of the first step in a transaction that reads `version` from `key`.
fn read_index(transactions: &Transactions, txn_id: u32, key: u32, version: RegisterVersion) -> Option<usize> {
    let steps = &transactions.txn(txn_id).steps;
    steps.iter().position(|step| step.is_read() && step.key == key && version_of(transactions, step) == version)
}

/// Returns the index of the first step in a transaction that writes `version` to `key`.
fn write_index(transactions: &Transactions, txn_id: u32, key: u32, version: RegisterVersion) -> Option<usize> {
    let steps = &transactions.txn(txn_id).steps;
    steps.iter().position(|step| !step.is_read() && step.key == key && version_of(transactions, step) == version)
}

/// Returns the version that a step reads or creates.
fn version_of(transactions: &Transactions, step: &MicroOp) -> RegisterVersion {
    match step.action {
        MicroOpKind::Read(_) => step.latest_value(),
        MicroOpKind::Write(value) if transactions.value(value).is_nil() => None,
        MicroOpKind::Write(value) => Some(value),
    }
}

/// Returns the groups of two or more values that form a cycle in the given version order.
pub(super) fn cycles_of(pairs: &VersionPairs) -> Vec<Vec<u32>> {
    // Nothing precedes nil, so it lies on no cycle.
    let value_pairs = pairs.iter().filter_map(|&(earlier, later)| Some([earlier?, later]));
    let mut values: Vec<u32> = value_pairs.clone().flatten().collect();
    values.sort_unstable();
    values.dedup();

    let vertex_of = |value: u32| to_u32(values.binary_search(&value).expect("`values` has both ends of every pair"));
    let edges = value_pairs.map(|[earlier, later]| (vertex_of(earlier), vertex_of(later), WW)).collect();
    let graph = Graph::new(values.len(), edges, &[WW]);

    let cycles = Components::new(&graph, |_| true).nontrivial();
    cycles.into_iter().map(|cycle| cycle.into_iter().map(|vertex| values[vertex as usize]).collect()).collect()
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
        internal(input, txn_id, transaction, collector);
    }
    dirty_reads(input, collector);
    lost_updates(input, collector);
}

/// Reports the first read of a transaction that contradicts its previous step on the same key. As in Elle, nil and
/// false count as an unknown state, which allows any read.
fn internal(input: TxnHistory<'_>, txn_id: u32, transaction: &Txn, collector: &mut Collector<'_>) {
    let transactions = input.transactions;
    let mut latest_values = BTreeMap::new();
    for (index, step) in transaction.steps.iter().enumerate() {
        let value = step.latest_value();
        let previous_value = latest_values.insert(step.key, value);
        // Any result is allowed in the first step on a key, and after nil or false.
        let Some(expected) = previous_value.flatten() else { continue };
        let is_different_read = step.is_read() && value != Some(expected);

        if is_different_read && !transactions.is_falsy(expected) {
            let fault = ReadAnomaly::Internal { expected: transactions.value(expected).clone(), whole: true };
            collector.add(Anomaly::Internal, input.read_case(txn_id, index, fault));
            return;
        }
    }
}
