//! Finds reads that miss an earlier write of their own transaction, which even the weakest models forbid.
//!
//! Weak models let another transaction overwrite a register between the two steps. With several nodes, the other
//! transaction may have completed long before, because a replicated write takes effect only when it arrives.

use std::collections::BTreeMap;

use super::anomaly::Anomaly;
use super::case::{ReadAnomaly, TxnCase};
use super::collector::Collector;
use super::transactions::{MicroOpKind, Transactions, Txn, may_repeat_key, writes};
use super::{Replication, TxnHistory};
use crate::check::IdMap;
use crate::history::{OpKind, Process};

/// A read of a key that the same transaction has written before.
struct ReadAfterWrite<'a> {
    txn_id: u32,
    mop_index: usize,
    key: u32,
    /// The value of the transaction's latest write to the key.
    written: u32,
    seen: &'a [u32],
}

/// Reports reads that miss an earlier write of their own transaction.
///
/// Such a read is an `Internal` anomaly unless another transaction can have overwritten the value in between. With
/// replication, even an earlier write of the same client can arrive late and do that.
///
/// Late writes are not a plausible explanation if no client ever reads back a value that replaced its own earlier
/// write. The reads are then reported as `IgnoredOverwrite`, but only if there is no `Internal` anomaly.
pub(super) fn find(input: TxnHistory<'_>, collector: &mut Collector<'_>) {
    let transactions = input.transactions;
    let writers = transactions.writers();
    let reads = reads_after_writes(transactions);

    let mut unexplained = Vec::new();
    let mut overwritten_by_same_client = Vec::new();
    for read in reads.iter().filter(|read| !read.sees_write()) {
        let Some(overwriter) = possible_overwriter(input, &writers, read) else {
            unexplained.push(read);
            continue;
        };
        if overwriter.kind == OpKind::Ok && overwriter.process == transactions.txn(read.txn_id).process {
            overwritten_by_same_client.push(read);
        }
    }

    if !unexplained.is_empty() {
        report_once_per_txn(input, Anomaly::Internal, unexplained, collector);
    } else if !overwritten_by_same_client.is_empty() && !sees_any_overwrite(transactions, &reads) {
        report_once_per_txn(input, Anomaly::IgnoredOverwrite, overwritten_by_same_client, collector);
    }
}

/// Reports the first wrong read of each transaction. The reads must be grouped by transaction.
fn report_once_per_txn(
    input: TxnHistory<'_>,
    anomaly: Anomaly,
    mut wrong_reads: Vec<&ReadAfterWrite<'_>>,
    collector: &mut Collector<'_>,
) {
    wrong_reads.dedup_by_key(|read| read.txn_id);
    for read in wrong_reads {
        collector.add(anomaly, read.to_case(input));
    }
}

/// Returns the other transaction whose value `read` returned, if it can have overwritten the reader's own write.
/// `writers` maps each `(key, value)` to the transaction that wrote it.
fn possible_overwriter<'a>(
    input: TxnHistory<'a>,
    writers: &IdMap<(u32, u32), u32>,
    read: &ReadAfterWrite<'_>,
) -> Option<&'a Txn> {
    let value = *read.seen.first()?;
    let writer_id = *writers.get(&(read.key, value))?;
    let writer = input.transactions.txn(writer_id);
    if writer_id == read.txn_id || !may_overwrite(input, writer, input.transactions.txn(read.txn_id)) {
        return None;
    }
    Some(writer)
}

/// Returns whether a write of `writer` can have replaced a value while `reader` was running.
fn may_overwrite(input: TxnHistory<'_>, writer: &Txn, reader: &Txn) -> bool {
    if input.workload.is_list() || writer.begin > reader.end {
        return false;
    }
    let is_concurrent = writer.kind == OpKind::Info || writer.end > reader.begin;
    is_concurrent || input.replication == Replication::Possible
}

/// Returns the acknowledged reads of keys that their own transaction has written, unless it last wrote nil or false.
fn reads_after_writes(transactions: &Transactions) -> Vec<ReadAfterWrite<'_>> {
    let mut reads = Vec::new();
    for (txn_id, transaction) in transactions.acknowledged().filter(|(_, it)| may_repeat_key(&it.steps)) {
        let mut latest_writes: IdMap<u32, u32> = IdMap::default();
        for (mop_index, step) in transaction.steps.iter().enumerate() {
            match &step.action {
                MicroOpKind::Write(value) => {
                    latest_writes.insert(step.key, *value);
                }
                MicroOpKind::Read(seen) => {
                    if let Some(&written) = latest_writes.get(&step.key)
                        && !transactions.is_falsy(written)
                    {
                        let seen = seen.as_deref().unwrap_or_default();
                        reads.push(ReadAfterWrite { txn_id, mop_index, key: step.key, written, seen });
                    }
                }
            }
        }
    }
    reads
}

/// Returns whether one of the `reads` shows that a client can overwrite its own earlier value. That is the case if the
/// client wrote a key in one transaction, and a later transaction wrote the key again and read the new value back.
fn sees_any_overwrite(transactions: &Transactions, reads: &[ReadAfterWrite<'_>]) -> bool {
    let mut first_writers: BTreeMap<(Process, u32), u32> = BTreeMap::new();
    for (txn_id, transaction) in transactions.acknowledged() {
        for (key, _) in writes(&transaction.steps) {
            first_writers.entry((transaction.process, key)).or_insert(txn_id);
        }
    }
    reads.iter().any(|read| {
        let client = transactions.txn(read.txn_id).process;
        read.sees_write() && first_writers[&(client, read.key)] != read.txn_id
    })
}

impl ReadAfterWrite<'_> {
    fn sees_write(&self) -> bool {
        self.seen.contains(&self.written)
    }

    fn to_case(&self, input: TxnHistory<'_>) -> TxnCase {
        let fault = if input.workload.is_list() {
            ReadAnomaly::Internal { expected: input.transactions.list(&[self.written]), whole: false }
        } else {
            ReadAnomaly::Internal { expected: input.transactions.value(self.written).clone(), whole: true }
        };
        input.read_case(self.txn_id, self.mop_index, fault)
    }
}
