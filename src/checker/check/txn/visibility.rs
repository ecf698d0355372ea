//! Finds reads that violate a [`Guarantee`] by missing a write, seeing it too early, or seeing writes out of order.
//!
//! A list read misses every element that is absent from its result. A register read misses a value only if the history
//! proves that the returned value is older. That is the case if the read returned nil, or if the writer of the missed
//! value had previously read or written the returned value.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use super::TxnHistory;
use super::anomaly::Anomaly;
use super::case::{ReadAnomaly, TxnCase};
use super::collector::Collector;
use super::guarantees::{Guarantee, HistoryLimits};
use super::register::cycles_of;
use super::transactions::{MicroOpKind, Transactions, writes};
use crate::check::{IdMap, IdSet};
use crate::history::{OpKind, Process};

/// The maximum total number of vector clock entries, which take about 400 MB. Each write needs one entry per process.
const MAX_CLOCK_ENTRIES: usize = 50_000_000;

/// Returns the properties of a history that limit which checks can run.
pub(super) fn limits(transactions: &Transactions) -> HistoryLimits {
    let processes: HashSet<Process> = transactions.all.iter().map(|transaction| transaction.process).collect();
    let is_too_large = transactions.writes().count().saturating_mul(processes.len()) > MAX_CLOCK_ENTRIES;
    let failed = transactions.all.iter().filter(|transaction| transaction.kind == OpKind::Fail);
    let aborted: IdSet<KeyVersion> = failed.flat_map(|transaction| writes(&transaction.steps)).collect();
    let has_retried_write = !aborted.is_empty()
        && transactions.possible().flat_map(|(_, it)| writes(&it.steps)).any(|write| aborted.contains(&write));
    HistoryLimits { is_too_large, has_retried_write }
}

/// The part of a history that [`find`] examined.
#[derive(Default)]
pub(super) struct Examined {
    /// Whether at least one read of a written key was checked.
    pub(super) has_read: bool,
    /// The keys that were skipped because their reads do not identify a unique writer.
    pub(super) skipped: BTreeSet<u32>,
}

/// A key and a value that was written to it.
type KeyVersion = (u32, u32);

/// A value that a read must see, and the transaction that wrote or read it.
type RequiredValue = (u32, u32);

/// A write by a transaction that did not fail.
struct WriteInfo {
    transaction: u32,
    process: usize,
    /// The step's sequence number. Steps are numbered from 1, and the numbers increase within each process.
    step: usize,
    /// The same process's previous acknowledged write to the key.
    last_written: Option<RequiredValue>,
    /// The last value in the same process's previous read of the key.
    last_seen: Option<RequiredValue>,
}

/// The writer of each version, and what that writer had observed.
#[derive(Default)]
struct Versions {
    processes: HashMap<Process, usize>,
    writes: IdMap<KeyVersion, WriteInfo>,
    /// The acknowledged writes with their step numbers, in order, indexed by key and then by process.
    by_key: IdMap<u32, BTreeMap<usize, Vec<(usize, RequiredValue)>>>,
    /// For registers, the step at which a process first read or wrote a version.
    first_seen: IdMap<(usize, KeyVersion), usize>,
    /// Registers whose reads do not identify a writer, because nil or a repeated value was written to them.
    ambiguous: IdSet<u32>,
}

impl Versions {
    fn of(input: TxnHistory<'_>) -> Self {
        let (mut versions, mut step) = (Self::default(), 0);
        let mut last_reads: IdMap<(usize, u32), RequiredValue> = IdMap::default();
        for (txn_id, transaction) in input.transactions.possible() {
            let next = versions.processes.len();
            let process = *versions.processes.entry(transaction.process).or_insert(next);
            let is_ok = transaction.kind == OpKind::Ok;
            for (key, action) in transaction.steps.iter().map(|step| (step.key, &step.action)) {
                step += 1;
                let value = match action {
                    MicroOpKind::Read(seen) => seen.as_ref().and_then(|seen| seen.last()).copied(),
                    MicroOpKind::Write(value) => Some(*value),
                };
                let Some(value) = value else { continue };
                if is_ok && !input.workload.is_list() {
                    versions.first_seen.entry((process, (key, value))).or_insert(step);
                }
                if matches!(action, MicroOpKind::Read(_)) {
                    last_reads.extend(is_ok.then_some(((process, key), (value, txn_id))));
                    continue;
                }
                let earlier = versions.by_key.entry(key).or_default().entry(process).or_default();
                let (last_written, last_seen) =
                    (earlier.last().map(|it| it.1), last_reads.get(&(process, key)).copied());
                earlier.extend(is_ok.then_some((step, (value, txn_id))));
                let write = WriteInfo { transaction: txn_id, process, step, last_written, last_seen };
                let is_repeated = versions.writes.insert((key, value), write).is_some();
                if is_repeated || input.transactions.value(value).is_nil() {
                    versions.ambiguous.insert(key);
                }
            }
        }
        versions
    }
}

/// An acknowledged read.
struct Read<'a> {
    key: u32,
    seen: &'a [u32],
    /// The index of each element in `seen`.
    indices: IdMap<u32, usize>,
}

impl<'a> Read<'a> {
    fn new(key: u32, seen: Option<&'a Vec<u32>>) -> Self {
        let seen = seen.map_or(&[][..], Vec::as_slice);
        Self { key, seen, indices: seen.iter().copied().zip(0..).collect() }
    }
}

/// A vector clock that holds the latest observed step number of each process.
type Clock = Rc<Vec<usize>>;

/// The state of one process.
#[derive(Clone)]
struct Session<'a> {
    /// The process's acknowledged writes to each key.
    written: IdMap<u32, Vec<RequiredValue>>,
    /// The process's last read of each key, and the transaction that contained it.
    last_read: IdMap<u32, (&'a [u32], u32)>,
    /// The register versions that the process has read.
    read: IdSet<KeyVersion>,
    /// The writes that the process has observed.
    clock: Clock,
}

/// A single pass over the transactions in completion order.
struct VisibilityPass<'a> {
    input: TxnHistory<'a>,
    guarantees: &'a BTreeSet<Guarantee>,
    versions: &'a Versions,
    sessions: Vec<Session<'a>>,
    /// For each version, its writer's clock at the time of the write.
    clocks: IdMap<KeyVersion, Clock>,
    /// The values of each key that were acknowledged or read, each with the position of the first such completion.
    completed: IdMap<u32, Vec<(usize, RequiredValue)>>,
    is_completed: IdSet<KeyVersion>,
}

/// Adds an anomaly for each read that violates one of the guarantees.
pub(super) fn find(input: TxnHistory<'_>, guarantees: &BTreeSet<Guarantee>, collector: &mut Collector<'_>) -> Examined {
    let mut examined = Examined::default();
    if guarantees.is_empty() {
        return examined;
    }
    let versions = &Versions::of(input);
    if guarantees.contains(&Guarantee::SingleOrder) && !input.workload.is_list() {
        conflicting_orders(input, versions, collector);
    }
    let count = versions.processes.len();
    let (written, last_read, read) = Default::default();
    let sessions = vec![Session { written, last_read, read, clock: Rc::new(vec![0; count]) }; count];
    let (clocks, completed, is_completed) = Default::default();
    let mut pass = VisibilityPass { input, guarantees, versions, sessions, clocks, completed, is_completed };
    for (txn_id, transaction) in input.transactions.possible() {
        let (process, is_ok) = (versions.processes[&transaction.process], transaction.kind == OpKind::Ok);
        for (index, step) in transaction.steps.iter().enumerate() {
            match &step.action {
                MicroOpKind::Write(value) => pass.write(process, txn_id, (step.key, *value), is_ok),
                MicroOpKind::Read(_) if !is_ok => {}
                MicroOpKind::Read(_) if versions.ambiguous.contains(&step.key) => {
                    examined.skipped.insert(step.key);
                }
                MicroOpKind::Read(seen) => {
                    let read = Read::new(step.key, seen.as_ref());
                    examined.has_read |= versions.by_key.contains_key(&step.key);
                    if let Some((value, writer)) = pass.premature(process, txn_id, index, &read) {
                        let (value, writer) = (input.transactions.value(value).clone(), input.op(writer));
                        let case = input.read(txn_id, index, ReadAnomaly::Premature { value, writer });
                        collector.add(Anomaly::PrematureRead, case);
                    } else if let Some((anomaly, (value, source))) = pass.broken(process, txn_id, index, &read) {
                        let (value, source) = (input.transactions.value(value).clone(), input.op(source));
                        collector.add(anomaly, input.read(txn_id, index, ReadAnomaly::Missed { value, source }));
                    }
                    pass.observe(process, txn_id, &read);
                }
            }
        }
    }
    examined
}

/// Reports register values that processes observed in conflicting orders. Only a process's first observation of each
/// value counts, because returning to an earlier value violates a different guarantee.
fn conflicting_orders(input: TxnHistory<'_>, versions: &Versions, collector: &mut Collector<'_>) {
    let observations =
        versions.first_seen.iter().map(|((process, (key, value)), step)| (*key, *process, *step, *value));
    let mut observations: Vec<_> = observations.filter(|(key, ..)| !versions.ambiguous.contains(key)).collect();
    observations.sort_unstable();
    for of_key in observations.chunk_by(|one, next| one.0 == next.0) {
        let pairs = of_key.windows(2).filter(|two| two[0].1 == two[1].1).map(|two| (Some(two[0].3), two[1].3));
        for cycle in cycles_of(&pairs.collect()) {
            let key = input.transactions.key(of_key[0].0).clone();
            let values = cycle.into_iter().map(|value| input.transactions.value(value).clone()).collect();
            collector.add(Anomaly::ConflictingOrder, TxnCase::CyclicVersions { key, values });
        }
    }
}

impl<'a> VisibilityPass<'a> {
    fn has(&self, guarantee: Guarantee) -> bool {
        self.guarantees.contains(&guarantee)
    }

    fn write(&mut self, process: usize, txn_id: u32, (key, value): KeyVersion, is_ok: bool) {
        if self.has(Guarantee::Causal) {
            self.clocks.insert((key, value), Rc::clone(&self.sessions[process].clock));
        }
        if is_ok {
            self.sessions[process].written.entry(key).or_default().push((value, txn_id));
            self.complete(txn_id, (key, value));
        }
    }

    /// Records that every transaction invoked after this one completed must see the version.
    fn complete(&mut self, txn_id: u32, (key, value): KeyVersion) {
        if self.has(Guarantee::RealTime) && self.is_completed.insert((key, value)) {
            self.completed.entry(key).or_default().push((self.input.transactions.of(txn_id).end, (value, txn_id)));
        }
    }

    /// Updates a process's session with the result of a read.
    fn observe(&mut self, process: usize, txn_id: u32, read: &Read<'a>) {
        self.sessions[process].last_read.insert(read.key, (read.seen, txn_id));
        for version in read.seen.iter().map(|value| (read.key, *value)) {
            self.complete(txn_id, version);
            if !self.input.workload.is_list() {
                self.sessions[process].read.insert(version);
            }
            let Some(write) = self.versions.writes.get(&version) else { continue };
            if !self.has(Guarantee::Pram) || self.sessions[process].clock[write.process] >= write.step {
                continue;
            }
            // If the writer's transaction has not been processed yet, use its session's clock as a lower bound.
            let running = &self.sessions[write.process].clock;
            let inherited =
                self.has(Guarantee::Causal).then(|| Rc::clone(self.clocks.get(&version).unwrap_or(running)));
            let clock = Rc::make_mut(&mut self.sessions[process].clock);
            for (own, other) in clock.iter_mut().zip(inherited.iter().flat_map(|clock| clock.iter())) {
                *own = (*own).max(*other);
            }
            clock[write.process] = clock[write.process].max(write.step);
        }
    }

    /// Returns the anomaly for the first guarantee that a read violates, along with the write that it missed.
    fn broken(&self, process: usize, txn_id: u32, index: usize, read: &Read<'_>) -> Option<(Anomaly, RequiredValue)> {
        let session = &self.sessions[process];
        self.guarantees.iter().find_map(|guarantee| {
            Some(match guarantee {
                Guarantee::ReadYourWrites => {
                    (Anomaly::MissedOwnWrite, self.missed(read, session.written.get(&read.key)?.iter().copied())?)
                }
                Guarantee::MonotonicReads => (Anomaly::NonmonotonicRead, self.reverted(session, read)?),
                Guarantee::MonotonicWrites => (Anomaly::ReorderedAppend, self.reordered(read, |it| it.last_written)?),
                Guarantee::WritesFollowReads => (Anomaly::ReorderedAppend, self.reordered(read, |it| it.last_seen)?),
                Guarantee::Pram => (Anomaly::MissedDependency, self.missed_dependency(session, read)?),
                // `Causal` only adds entries to the clocks that `Pram` checks. `conflicting_orders` checks
                // `SingleOrder`.
                Guarantee::Causal | Guarantee::SingleOrder => return None,
                Guarantee::RealTime => match self.stale(txn_id, read) {
                    Some(required) => (Anomaly::StaleRead, required),
                    None => (Anomaly::ReorderedAppend, self.overtaken(read)?),
                },
                Guarantee::AtomicView => {
                    (Anomaly::FracturedRead, self.fractured(txn_id, read, |other, _| other <= index)?)
                }
                // A later read of the same key that returns another value is an internal anomaly.
                Guarantee::AtomicReads => {
                    (Anomaly::FracturedRead, self.fractured(txn_id, read, |_, key| key != read.key)?)
                }
            })
        })
    }

    /// Returns a value that was read before it was written, in process order or real-time order, along with its writer.
    fn premature(&self, process: usize, txn_id: u32, index: usize, read: &Read<'_>) -> Option<(u32, u32)> {
        let reader = self.input.transactions.of(txn_id);
        read.seen.iter().find_map(|value| {
            let write = self.versions.writes.get(&(read.key, *value))?;
            let is_later = if write.transaction == txn_id {
                writes(&reader.steps[index..]).any(|later| later == (read.key, *value))
            } else {
                self.input.transactions.of(write.transaction).begin > reader.end
            };
            let is_ordered = self.has(Guarantee::RealTime) || self.has(Guarantee::Pram) && write.process == process;
            (is_later && is_ordered).then_some((*value, write.transaction))
        })
    }

    /// Returns a list element whose append was acknowledged before the append of a preceding element was invoked.
    fn overtaken(&self, read: &Read<'_>) -> Option<RequiredValue> {
        let mut last_begin = 0;
        read.seen.iter().find_map(|value| {
            let txn_id = self.versions.writes.get(&(read.key, *value))?.transaction;
            let writer = self.input.transactions.of(txn_id);
            last_begin = last_begin.max(writer.begin);
            (writer.kind == OpKind::Ok && writer.end < last_begin).then_some((*value, txn_id))
        })
    }

    /// Returns whether a read provably misses `value`.
    fn misses(&self, read: &Read<'_>, value: u32) -> bool {
        if read.indices.contains_key(&value) {
            return false;
        }
        let Some(seen) = read.seen.first().filter(|_| !self.input.workload.is_list()) else { return true };
        let Some(write) = self.versions.writes.get(&(read.key, value)) else { return false };
        self.versions.first_seen.get(&(write.process, (read.key, *seen))).is_some_and(|step| *step < write.step)
    }

    /// Returns the last value in `required` that the read misses.
    fn missed(
        &self,
        read: &Read<'_>,
        mut required: impl DoubleEndedIterator<Item = RequiredValue>,
    ) -> Option<RequiredValue> {
        if self.input.workload.is_list() {
            return required.rfind(|(value, _)| self.misses(read, *value));
        }
        // The values all come from one process, so the last is the newest and the only one worth checking.
        required.next_back().filter(|(value, _)| self.misses(read, *value))
    }

    /// Returns a value that the session's previous read saw but this read misses.
    fn reverted(&self, session: &Session<'_>, read: &Read<'_>) -> Option<RequiredValue> {
        let (before, source) = *session.last_read.get(&read.key)?;
        let has_returned =
            before != read.seen && read.seen.iter().any(|seen| session.read.contains(&(read.key, *seen)));
        let value = before.iter().rfind(|value| has_returned || self.misses(read, **value))?;
        Some((*value, source))
    }

    /// Returns an element that must precede some element of the list, but is missing or comes later.
    fn reordered(
        &self,
        read: &Read<'_>,
        predecessor: fn(&WriteInfo) -> Option<RequiredValue>,
    ) -> Option<RequiredValue> {
        read.seen.iter().enumerate().filter(|_| self.input.workload.is_list()).find_map(|(index, element)| {
            let required = predecessor(self.versions.writes.get(&(read.key, *element))?)?;
            read.indices.get(&required.0).is_none_or(|found| *found > index).then_some(required)
        })
    }

    /// Returns a write that the read misses although the session's clock includes it.
    fn missed_dependency(&self, session: &Session<'_>, read: &Read<'_>) -> Option<RequiredValue> {
        self.versions.by_key.get(&read.key)?.iter().find_map(|(writer, writes)| {
            let known = &writes[..writes.partition_point(|(step, _)| *step <= session.clock[*writer])];
            self.missed(read, known.iter().map(|(_, required)| *required))
        })
    }

    /// Returns a value that the read misses although it was acknowledged or read before the transaction was invoked.
    fn stale(&self, txn_id: u32, read: &Read<'_>) -> Option<RequiredValue> {
        let completed = self.completed.get(&read.key)?;
        let begin = self.input.transactions.of(txn_id).begin;
        let before = completed[..completed.partition_point(|(end, _)| *end < begin)].iter().map(|it| it.1);
        if self.input.workload.is_list() {
            return self.missed(read, before);
        }
        let writer =
            |value: u32| Some(self.input.transactions.of(self.versions.writes.get(&(read.key, value))?.transaction));
        let seen = read.seen.first().and_then(|seen| writer(*seen)).filter(|seen| seen.kind == OpKind::Ok);
        let is_later = |value: u32| seen.zip(writer(value)).is_some_and(|(seen, other)| seen.end < other.begin);
        // A value that was acknowledged or read before the returned value's write was invoked cannot be the newer one.
        let older = seen.map_or(0, |seen| completed.partition_point(|(end, _)| *end < seen.begin));
        before.skip(older).rfind(|(value, _)| self.misses(read, *value) || is_later(*value))
    }

    /// Returns a write that the read misses although the reading transaction observed another write by the same writer.
    /// `counts` selects, by index and key, the steps to consider.
    fn fractured(&self, txn_id: u32, read: &Read<'_>, counts: impl Fn(usize, u32) -> bool) -> Option<RequiredValue> {
        let transactions = self.input.transactions;
        let mut writers = BTreeSet::new();
        for (_, step) in transactions.of(txn_id).steps.iter().enumerate().filter(|(index, it)| counts(*index, it.key)) {
            let MicroOpKind::Read(Some(seen)) = &step.action else { continue };
            let known = seen.iter().filter(|_| !self.versions.ambiguous.contains(&step.key));
            writers.extend(known.filter_map(|value| Some(self.versions.writes.get(&(step.key, *value))?.transaction)));
        }
        writers.into_iter().filter(|writer| *writer != txn_id).find_map(|writer| {
            let values = writes(&transactions.of(writer).steps).filter(|(key, _)| *key == read.key);
            self.missed(read, values.map(|(_, value)| (value, writer)).collect::<Vec<_>>().into_iter())
        })
    }
}
