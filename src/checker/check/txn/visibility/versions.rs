//! Indexes the writes of a history: which process wrote each version, and what that process had observed before.

use std::collections::{BTreeMap, HashMap};

use crate::check::txn::TxnHistory;
use crate::check::{IdMap, IdSet};
use crate::history::{OpKind, Process};

/// A key and a value that was written to it.
pub(super) type KeyVersion = (u32, u32);

/// A value of a key, and the transaction that wrote or read it.
#[derive(Clone, Copy)]
pub(super) struct SourcedValue {
    pub(super) value: u32,
    pub(super) txn_id: u32,
}

/// A write by a transaction that did not fail.
pub(super) struct WriteInfo {
    pub(super) txn_id: u32,
    pub(super) process: usize,
    /// The step's sequence number. Steps are numbered from 1, and the numbers increase within each process.
    pub(super) step_number: usize,
    /// The same process's previous acknowledged write to the key.
    pub(super) last_written: Option<SourcedValue>,
    /// The last value in the same process's previous read of the key.
    pub(super) last_seen: Option<SourcedValue>,
}

/// The writer of each version, and what that writer had observed.
#[derive(Default)]
pub(super) struct Versions {
    /// The index of each process, in order of first appearance.
    pub(super) processes: HashMap<Process, usize>,
    pub(super) writes: IdMap<KeyVersion, WriteInfo>,
    /// The acknowledged writes with their step numbers, in order, indexed by key and then by process. A key whose
    /// writes are all indeterminate has an entry too.
    pub(super) by_key: IdMap<u32, BTreeMap<usize, Vec<(usize, SourcedValue)>>>,
    /// For registers, the step at which a process first read or wrote a version.
    pub(super) first_seen: IdMap<(usize, KeyVersion), usize>,
    /// Registers whose reads do not identify a writer, because nil or a repeated value was written to them.
    pub(super) ambiguous: IdSet<u32>,
}

impl Versions {
    /// Indexes the transactions that may have committed. Only acknowledged steps count as observed by their process.
    pub(super) fn new(input: TxnHistory<'_>) -> Self {
        let mut versions = Self::default();
        let mut step_number = 0;
        // The last value that each process has read from each key.
        let mut last_reads: IdMap<(usize, u32), SourcedValue> = IdMap::default();
        for (txn_id, transaction) in input.transactions.possible() {
            let process = versions.intern_process(transaction.process);
            let is_acknowledged = transaction.kind == OpKind::Ok;
            for step in &transaction.steps {
                step_number += 1;
                let Some(value) = step.latest_value() else { continue };
                if is_acknowledged && !input.workload.is_list() {
                    versions.first_seen.entry((process, (step.key, value))).or_insert(step_number);
                }

                if step.is_read() {
                    if is_acknowledged {
                        last_reads.insert((process, step.key), SourcedValue { value, txn_id });
                    }
                    continue;
                }

                // The predecessors of the write are looked up before the write itself is recorded.
                let own_writes = versions.by_key.entry(step.key).or_default().entry(process).or_default();
                let last_written = own_writes.last().map(|(_, written)| *written);
                let last_seen = last_reads.get(&(process, step.key)).copied();
                if is_acknowledged {
                    own_writes.push((step_number, SourcedValue { value, txn_id }));
                }
                let write = WriteInfo { txn_id, process, step_number, last_written, last_seen };
                versions.add_write(input, (step.key, value), write);
            }
        }
        versions
    }

    fn intern_process(&mut self, process: Process) -> usize {
        let next_index = self.processes.len();
        *self.processes.entry(process).or_insert(next_index)
    }

    /// Records the writer of a version, and marks the key as ambiguous if a read cannot identify that writer.
    fn add_write(&mut self, input: TxnHistory<'_>, (key, value): KeyVersion, write: WriteInfo) {
        let earlier_write = self.writes.insert((key, value), write);
        if earlier_write.is_some() || input.transactions.value(value).is_nil() {
            self.ambiguous.insert(key);
        }
    }
}
