//! Finds reads that break a [`Guarantee`]: they miss a write, see one too early, or see writes in a wrong order.
//!
//! A read of a list misses an element that the list lacks. A read of a register misses a value only if the history
//! proves that the returned value is older: it is nil, or the process that wrote the missed value had read or written
//! the returned one before.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use super::TxnHistory;
use super::anomaly::Anomaly;
use super::case::{ReadFault, TxnCase};
use super::collector::Collector;
use super::guarantees::{Guarantee, Limits};
use super::register::cycles_of;
use super::transactions::{Action, Transactions, writes};
use crate::history::{OpKind, Process};

/// The maximum number of entries in the vector clocks of all writes, one for each write and process: 400 MB.
const MAX_CLOCK_ENTRIES: usize = 50_000_000;

/// The properties of a history that limit its checks.
pub(super) fn limits(transactions: &Transactions) -> Limits {
    let processes: HashSet<Process> = transactions.all.iter().map(|transaction| transaction.process).collect();
    let is_too_large = transactions.writes().count().saturating_mul(processes.len()) > MAX_CLOCK_ENTRIES;
    let failed = transactions.all.iter().filter(|transaction| transaction.kind == OpKind::Fail);
    let aborted: HashSet<Version> = failed.flat_map(|transaction| writes(&transaction.steps)).collect();
    let has_retried_write =
        transactions.possible().flat_map(|(_, it)| writes(&it.steps)).any(|write| aborted.contains(&write));
    Limits { is_too_large, has_retried_write }
}

/// The part of a history that [`find`] examined.
#[derive(Default)]
pub(super) struct Examined {
    /// Whether it checked a read of a key that was written.
    pub(super) has_read: bool,
    /// The keys that it skipped, because their reads do not identify a writer.
    pub(super) skipped: BTreeSet<u32>,
}

/// A key and a value that was written to it.
type Version = (u32, u32);

/// A value that a read must see, and the transaction that wrote or read it.
type Required = (u32, u32);

/// A write of a transaction that did not fail.
struct Write {
    transaction: u32,
    process: usize,
    /// The number of its step. Steps are numbered from 1, and the numbers of one process rise.
    step: usize,
    /// The previous acknowledged write of its process to the key.
    last_written: Option<Required>,
    /// The last value in the previous read of the key by its process.
    last_seen: Option<Required>,
}

/// Who wrote each version, and what the writer knew.
#[derive(Default)]
struct Versions {
    processes: HashMap<Process, usize>,
    writes: HashMap<Version, Write>,
    /// The acknowledged writes to each key by each process, with the numbers of their steps, in order.
    by_key: HashMap<u32, BTreeMap<usize, Vec<(usize, Required)>>>,
    /// For registers, the step at which a process first read or wrote a version.
    first_seen: HashMap<(usize, Version), usize>,
    /// Registers to which nil or a repeated value was written, so that a read does not identify its writer.
    ambiguous: HashSet<u32>,
}

impl Versions {
    fn of(input: TxnHistory<'_>) -> Self {
        let (mut versions, mut step) = (Self::default(), 0);
        let mut last_reads: HashMap<(usize, u32), Required> = HashMap::new();
        for (number, transaction) in input.transactions.possible() {
            let next = versions.processes.len();
            let process = *versions.processes.entry(transaction.process).or_insert(next);
            let is_ok = transaction.kind == OpKind::Ok;
            for (key, action) in transaction.steps.iter().map(|step| (step.key, &step.action)) {
                step += 1;
                let value = match action {
                    Action::Read(seen) => seen.as_ref().and_then(|seen| seen.last()).copied(),
                    Action::Write(value) => Some(*value),
                };
                let Some(value) = value else { continue };
                if is_ok && !input.dialect.is_list() {
                    versions.first_seen.entry((process, (key, value))).or_insert(step);
                }
                if matches!(action, Action::Read(_)) {
                    last_reads.extend(is_ok.then_some(((process, key), (value, number))));
                    continue;
                }
                let earlier = versions.by_key.entry(key).or_default().entry(process).or_default();
                let (last_written, last_seen) =
                    (earlier.last().map(|it| it.1), last_reads.get(&(process, key)).copied());
                earlier.extend(is_ok.then_some((step, (value, number))));
                let write = Write { transaction: number, process, step, last_written, last_seen };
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
    /// The place of each element of `seen`.
    places: HashMap<u32, usize>,
}

impl<'a> Read<'a> {
    fn new(key: u32, seen: Option<&'a Vec<u32>>) -> Self {
        let seen = seen.map_or(&[][..], Vec::as_slice);
        Self { key, seen, places: seen.iter().copied().zip(0..).collect() }
    }
}

/// For each process, the last of its steps that is known.
type Clock = Rc<Vec<usize>>;

/// The state of one process.
#[derive(Clone)]
struct Session<'a> {
    /// Its acknowledged writes to each key.
    written: HashMap<u32, Vec<Required>>,
    /// Its last read of each key, and the transaction of that read.
    last_read: HashMap<u32, (&'a [u32], u32)>,
    /// The versions of registers that it has read.
    read: HashSet<Version>,
    /// The writes that it has seen.
    clock: Clock,
}

/// A pass over the transactions in the order of their completions.
struct Pass<'a> {
    input: TxnHistory<'a>,
    guarantees: &'a BTreeSet<Guarantee>,
    versions: &'a Versions,
    sessions: Vec<Session<'a>>,
    /// The clock of the writer of each version when it wrote.
    clocks: HashMap<Version, Clock>,
    /// The values of each key that were acknowledged or read, each with the position of the first such completion.
    completed: HashMap<u32, Vec<(usize, Required)>>,
    is_completed: HashSet<Version>,
}

/// Adds an anomaly for each read that breaks one of the guarantees.
pub(super) fn find(input: TxnHistory<'_>, guarantees: &BTreeSet<Guarantee>, collector: &mut Collector<'_>) -> Examined {
    let mut examined = Examined::default();
    if guarantees.is_empty() {
        return examined;
    }
    let versions = &Versions::of(input);
    if guarantees.contains(&Guarantee::OneOrder) && !input.dialect.is_list() {
        conflicting_orders(input, versions, collector);
    }
    let count = versions.processes.len();
    let (written, last_read, read) = Default::default();
    let sessions = vec![Session { written, last_read, read, clock: Rc::new(vec![0; count]) }; count];
    let (clocks, completed, is_completed) = Default::default();
    let mut pass = Pass { input, guarantees, versions, sessions, clocks, completed, is_completed };
    for (number, transaction) in input.transactions.possible() {
        let (process, is_ok) = (versions.processes[&transaction.process], transaction.kind == OpKind::Ok);
        for (place, step) in transaction.steps.iter().enumerate() {
            match &step.action {
                Action::Write(value) => pass.write(process, number, (step.key, *value), is_ok),
                Action::Read(_) if !is_ok => {}
                Action::Read(_) if versions.ambiguous.contains(&step.key) => {
                    examined.skipped.insert(step.key);
                }
                Action::Read(seen) => {
                    let read = Read::new(step.key, seen.as_ref());
                    examined.has_read |= versions.by_key.contains_key(&step.key);
                    if let Some((value, writer)) = pass.premature(process, number, place, &read) {
                        let (value, writer) = (input.transactions.value(value).clone(), input.op(writer));
                        let case = input.read(number, place, ReadFault::Premature { value, writer });
                        collector.add(Anomaly::PrematureRead, case);
                    } else if let Some((anomaly, (value, source))) = pass.broken(process, number, place, &read) {
                        let (value, source) = (input.transactions.value(value).clone(), input.op(source));
                        collector.add(anomaly, input.read(number, place, ReadFault::Missed { value, source }));
                    }
                    pass.observe(process, number, &read);
                }
            }
        }
    }
    examined
}

/// Adds the values of a register that the processes together saw in a cycle. A process that returns to a value by
/// itself breaks another guarantee, so only its first sight of each value counts.
fn conflicting_orders(input: TxnHistory<'_>, versions: &Versions, collector: &mut Collector<'_>) {
    let sights = versions.first_seen.iter().map(|((process, (key, value)), step)| (*key, *process, *step, *value));
    let mut sights: Vec<_> = sights.filter(|(key, ..)| !versions.ambiguous.contains(key)).collect();
    sights.sort_unstable();
    for of_key in sights.chunk_by(|one, next| one.0 == next.0) {
        let pairs = of_key.windows(2).filter(|two| two[0].1 == two[1].1).map(|two| (Some(two[0].3), two[1].3));
        for cycle in cycles_of(&pairs.collect()) {
            let key = input.transactions.key(of_key[0].0).clone();
            let values = cycle.into_iter().map(|value| input.transactions.value(value).clone()).collect();
            collector.add(Anomaly::ConflictingOrder, TxnCase::CyclicVersions { key, values });
        }
    }
}

impl<'a> Pass<'a> {
    fn has(&self, guarantee: Guarantee) -> bool {
        self.guarantees.contains(&guarantee)
    }

    fn write(&mut self, process: usize, number: u32, (key, value): Version, is_ok: bool) {
        if self.has(Guarantee::Causal) {
            self.clocks.insert((key, value), Rc::clone(&self.sessions[process].clock));
        }
        if is_ok {
            self.sessions[process].written.entry(key).or_default().push((value, number));
            self.complete(number, (key, value));
        }
    }

    /// Records that every transaction which begins after this one has ended must see a version.
    fn complete(&mut self, number: u32, (key, value): Version) {
        if self.has(Guarantee::RealTime) && self.is_completed.insert((key, value)) {
            self.completed.entry(key).or_default().push((self.input.transactions.of(number).end, (value, number)));
        }
    }

    /// Updates a session with the result of its read.
    fn observe(&mut self, process: usize, number: u32, read: &Read<'a>) {
        self.sessions[process].last_read.insert(read.key, (read.seen, number));
        for version in read.seen.iter().map(|value| (read.key, *value)) {
            self.complete(number, version);
            if !self.input.dialect.is_list() {
                self.sessions[process].read.insert(version);
            }
            let Some(write) = self.versions.writes.get(&version) else { continue };
            if !self.has(Guarantee::Pram) || self.sessions[process].clock[write.process] >= write.step {
                continue;
            }
            // A writer that is still running has seen at least what its process saw in earlier transactions.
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

    /// The first guarantee that a read breaks, as an anomaly with the write that the read misses.
    fn broken(&self, process: usize, number: u32, place: usize, read: &Read<'_>) -> Option<(Anomaly, Required)> {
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
                // `Causal` only widens the clocks that `Pram` checks, and `conflicting_orders` checks `OneOrder`.
                Guarantee::Causal | Guarantee::OneOrder => return None,
                Guarantee::RealTime => match self.stale(number, read) {
                    Some(required) => (Anomaly::StaleRead, required),
                    None => (Anomaly::ReorderedAppend, self.overtaken(read)?),
                },
                Guarantee::AtomicView => {
                    (Anomaly::FracturedRead, self.fractured(number, read, |other, _| other <= place)?)
                }
                // A later read of the same key that returns another value is an internal anomaly.
                Guarantee::AtomicReads => {
                    (Anomaly::FracturedRead, self.fractured(number, read, |_, key| key != read.key)?)
                }
            })
        })
    }

    /// A value of a read whose write comes later in the order of the reader's process, or in real time.
    fn premature(&self, process: usize, number: u32, place: usize, read: &Read<'_>) -> Option<(u32, u32)> {
        let reader = self.input.transactions.of(number);
        read.seen.iter().find_map(|value| {
            let write = self.versions.writes.get(&(read.key, *value))?;
            let is_later = if write.transaction == number {
                writes(&reader.steps[place..]).any(|later| later == (read.key, *value))
            } else {
                self.input.transactions.of(write.transaction).begin > reader.end
            };
            let is_ordered = self.has(Guarantee::RealTime) || self.has(Guarantee::Pram) && write.process == process;
            (is_later && is_ordered).then_some((*value, write.transaction))
        })
    }

    /// An element of a list whose append was acknowledged before the append of an earlier element began.
    fn overtaken(&self, read: &Read<'_>) -> Option<Required> {
        let mut last_begin = 0;
        read.seen.iter().find_map(|value| {
            let number = self.versions.writes.get(&(read.key, *value))?.transaction;
            let writer = self.input.transactions.of(number);
            last_begin = last_begin.max(writer.begin);
            (writer.kind == OpKind::Ok && writer.end < last_begin).then_some((*value, number))
        })
    }

    /// Whether a read misses a value.
    fn misses(&self, read: &Read<'_>, value: u32) -> bool {
        if read.places.contains_key(&value) {
            return false;
        }
        let Some(seen) = read.seen.first().filter(|_| !self.input.dialect.is_list()) else { return true };
        let Some(write) = self.versions.writes.get(&(read.key, value)) else { return false };
        self.versions.first_seen.get(&(write.process, (read.key, *seen))).is_some_and(|step| *step < write.step)
    }

    /// The last of the values that a read misses.
    fn missed(&self, read: &Read<'_>, mut required: impl DoubleEndedIterator<Item = Required>) -> Option<Required> {
        if self.input.dialect.is_list() {
            return required.rfind(|(value, _)| self.misses(read, *value));
        }
        // The values come from one process, which saw all the others before it wrote the last.
        required.next_back().filter(|(value, _)| self.misses(read, *value))
    }

    /// A value of the session's previous read that this read misses.
    fn reverted(&self, session: &Session<'_>, read: &Read<'_>) -> Option<Required> {
        let (before, source) = *session.last_read.get(&read.key)?;
        let has_returned =
            before != read.seen && read.seen.iter().any(|seen| session.read.contains(&(read.key, *seen)));
        let value = before.iter().rfind(|value| has_returned || self.misses(read, **value))?;
        Some((*value, source))
    }

    /// An element that must precede an element of a list and does not.
    fn reordered(&self, read: &Read<'_>, predecessor: fn(&Write) -> Option<Required>) -> Option<Required> {
        read.seen.iter().enumerate().filter(|_| self.input.dialect.is_list()).find_map(|(place, element)| {
            let required = predecessor(self.versions.writes.get(&(read.key, *element))?)?;
            read.places.get(&required.0).is_none_or(|found| *found > place).then_some(required)
        })
    }

    /// A write that the session's clock includes and the read misses.
    fn missed_dependency(&self, session: &Session<'_>, read: &Read<'_>) -> Option<Required> {
        self.versions.by_key.get(&read.key)?.iter().find_map(|(writer, writes)| {
            let known = &writes[..writes.partition_point(|(step, _)| *step <= session.clock[*writer])];
            self.missed(read, known.iter().map(|(_, required)| *required))
        })
    }

    /// A value that was acknowledged or read before the transaction began, and that the read misses.
    fn stale(&self, number: u32, read: &Read<'_>) -> Option<Required> {
        let completed = self.completed.get(&read.key)?;
        let begin = self.input.transactions.of(number).begin;
        let before = completed[..completed.partition_point(|(end, _)| *end < begin)].iter().map(|it| it.1);
        if self.input.dialect.is_list() {
            return self.missed(read, before);
        }
        let writer =
            |value: u32| Some(self.input.transactions.of(self.versions.writes.get(&(read.key, value))?.transaction));
        let seen = read.seen.first().and_then(|seen| writer(*seen)).filter(|seen| seen.kind == OpKind::Ok);
        let is_later = |value: u32| seen.zip(writer(value)).is_some_and(|(seen, other)| seen.end < other.begin);
        // Values that completed before the returned one was written cannot be later.
        let older = seen.map_or(0, |seen| completed.partition_point(|(end, _)| *end < seen.begin));
        before.skip(older).rfind(|(value, _)| self.misses(read, *value) || is_later(*value))
    }

    /// A write that the read misses, although a step of its transaction saw another write of the same writer. `counts`
    /// selects the steps by their place and key.
    fn fractured(&self, number: u32, read: &Read<'_>, counts: impl Fn(usize, u32) -> bool) -> Option<Required> {
        let transactions = self.input.transactions;
        let mut writers = BTreeSet::new();
        for (_, step) in transactions.of(number).steps.iter().enumerate().filter(|(place, it)| counts(*place, it.key)) {
            let Action::Read(Some(seen)) = &step.action else { continue };
            let known = seen.iter().filter(|_| !self.versions.ambiguous.contains(&step.key));
            writers.extend(known.filter_map(|value| Some(self.versions.writes.get(&(step.key, *value))?.transaction)));
        }
        writers.into_iter().filter(|writer| *writer != number).find_map(|writer| {
            let values = writes(&transactions.of(writer).steps).filter(|(key, _)| *key == read.key);
            self.missed(read, values.map(|(_, value)| (value, writer)).collect::<Vec<_>>().into_iter())
        })
    }
}
