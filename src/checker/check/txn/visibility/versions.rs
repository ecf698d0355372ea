//! Indexes the writes of a history: which process wrote each version, and what that process had observed before.

use std::collections::{BTreeMap, HashMap};

use crate::check::txn::TxnHistory;
use crate::check::txn::transactions::MicroOp;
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
    /// The number of the step that is being indexed.
    step_number: usize,
    /// The last value that each process has read from each key, up to that step.
    last_reads: IdMap<(usize, u32), SourcedValue>,
}

impl Versions {
    /// Indexes the transactions that may have committed. Only acknowledged steps count as observed by their process.
    pub(super) fn new(input: TxnHistory<'_>) -> Self {
        let mut versions = Self::default();
        for (txn_id, transaction) in input.transactions.possible() {
            let process = versions.intern_process(transaction.process);
            for step in &transaction.steps {
                versions.step_number += 1;
                let Some(value) = step.latest_value() else { continue };
                let sourced = SourcedValue { value, txn_id };

                // A write is added before it is observed, so that it does not become its own predecessor.
                if !step.is_read() {
                    versions.add_write(input, process, step.key, sourced);
                }
                if transaction.kind == OpKind::Ok {
                    versions.add_observation(input, process, step, sourced);
                }
            }
        }
        versions
    }

    fn intern_process(&mut self, process: Process) -> usize {
        let next_index = self.processes.len();
        *self.processes.entry(process).or_insert(next_index)
    }

    /// Records the current step as the write of a version, along with what its process had last written and read.
    /// Marks the key as ambiguous if a read cannot identify the writer.
    fn add_write(&mut self, input: TxnHistory<'_>, process: usize, key: u32, written: SourcedValue) {
        // The key needs an entry in `by_key` even if no write to it is ever acknowledged.
        let own_writes = self.by_key.entry(key).or_default().entry(process).or_default();
        let write = WriteInfo {
            txn_id: written.txn_id,
            process,
            step_number: self.step_number,
            last_written: own_writes.last().map(|(_, value)| *value),
            last_seen: self.last_reads.get(&(process, key)).copied(),
        };

        // A value that is written twice has two possible writers, and a written nil looks like the initial state.
        let earlier_write = self.writes.insert((key, written.value), write);
        if earlier_write.is_some() || input.transactions.value(written.value).is_nil() {
            self.ambiguous.insert(key);
        }
    }

    /// Records that `process` has read or written a value in the current `step`, which was acknowledged.
    fn add_observation(&mut self, input: TxnHistory<'_>, process: usize, step: &MicroOp, observed: SourcedValue) {
        if !input.workload.is_list() {
            self.first_seen.entry((process, (step.key, observed.value))).or_insert(self.step_number);
        }
        if step.is_read() {
            self.last_reads.insert((process, step.key), observed);
        } else {
            let own_writes = self.by_key.entry(step.key).or_default().entry(process).or_default();
            own_writes.push((self.step_number, observed));
        }
    }
}
