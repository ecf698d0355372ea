//! Checks that polls and sends follow the order of the logs, within an operation and between consecutive operations of
//! a process.

use std::collections::{BTreeMap, BTreeSet};

use super::orders::{LogDistance, LogOrders};
use super::record::{LogBatch, LogHistory, LogOp};
use super::{LogAnomaly, LogCase, LogErrors, MessagePair, select_shown};
use crate::history::{Op, OpKind};

/// The anomalies to report for two messages that are not consecutive in their log.
#[derive(Clone, Copy)]
struct SequenceAnomalies {
    /// Other messages lie between the two. `None` if that is allowed.
    skip: Option<LogAnomaly>,
    /// The second message does not come after the first.
    nonmonotonic: LogAnomaly,
}

const POLLS_WITHIN_OP: SequenceAnomalies =
    SequenceAnomalies { skip: Some(LogAnomaly::IntPollSkip), nonmonotonic: LogAnomaly::IntNonmonotonicPoll };
const SENDS_WITHIN_OP: SequenceAnomalies =
    SequenceAnomalies { skip: Some(LogAnomaly::IntSendSkip), nonmonotonic: LogAnomaly::IntNonmonotonicSend };
const POLLS_BETWEEN_OPS: SequenceAnomalies =
    SequenceAnomalies { skip: Some(LogAnomaly::PollSkip), nonmonotonic: LogAnomaly::NonmonotonicPoll };
const SENDS_BETWEEN_OPS: SequenceAnomalies =
    SequenceAnomalies { skip: None, nonmonotonic: LogAnomaly::NonmonotonicSend };

/// Returns the anomalies in the order of the messages within and between operations.
pub(super) fn check(logs: &LogHistory<'_>, orders: &LogOrders) -> Vec<(LogAnomaly, LogErrors)> {
    let mut checker = SequenceChecker { orders, found: BTreeMap::new() };
    for op in &logs.ops {
        checker.check_within(op, &op.polls, POLLS_WITHIN_OP);
        checker.check_within(op, &op.sends, SENDS_WITHIN_OP);
    }
    for process_ops in by_process(logs) {
        checker.check_successive_polls(&process_ops);
        checker.check_successive_sends(&process_ops);
    }

    let mut errors = Vec::new();
    for (anomaly, mut pairs) in checker.found {
        let count = pairs.len();
        select_shown(anomaly, &mut pairs, |pair| pair.delta);
        let cases = pairs.iter().map(|pair| pair.to_case(logs)).collect();
        errors.push((anomaly, LogErrors { count, cases }));
    }
    errors
}

/// A [`MessagePair`] that borrows its operations. A final poll covers every log and can have an anomaly in each, so
/// operations are copied only for the few cases that the results show.
struct WrongPair<'r> {
    key: usize,
    messages: [usize; 2],
    delta: i64,
    skipped: &'r [usize],
    ops: Vec<&'r Op>,
}

impl WrongPair<'_> {
    fn to_case(&self, logs: &LogHistory<'_>) -> LogCase {
        let message = |id: usize| logs.messages[id].clone();
        LogCase::Sequence(MessagePair {
            key: logs.keys[self.key].clone(),
            values: self.messages.map(message),
            delta: self.delta,
            skipped: self.skipped.iter().copied().map(message).collect(),
            ops: self.ops.iter().copied().cloned().collect(),
        })
    }
}

/// Compares the order of messages in operations with the inferred log order.
struct SequenceChecker<'r> {
    orders: &'r LogOrders,
    found: BTreeMap<LogAnomaly, Vec<WrongPair<'r>>>,
}

/// A batch of messages, and the completion of the operation that sent or polled it.
#[derive(Clone, Copy)]
struct CompletedBatch<'r> {
    completion: &'r Op,
    batch: &'r LogBatch,
}

impl<'r> SequenceChecker<'r> {
    /// Reports an anomaly if the two messages, taken from `ops`, are known not to be consecutive in the log.
    fn compare(&mut self, key: usize, messages: [usize; 2], ops: &[&'r Op], anomalies: SequenceAnomalies) {
        let Some(LogDistance { delta, skipped }) = self.orders.distance(key, messages) else { return };
        let anomaly = match delta {
            ..=0 => Some(anomalies.nonmonotonic),
            1 => None,
            2.. => anomalies.skip,
        };
        if let Some(anomaly) = anomaly {
            self.found.entry(anomaly).or_default().push(WrongPair { key, messages, delta, skipped, ops: ops.to_vec() });
        }
    }

    /// Compares the last message of a batch with the first message of the next, unless either batch is empty.
    fn compare_batches(
        &mut self,
        earlier: CompletedBatch<'r>,
        later: CompletedBatch<'r>,
        anomalies: SequenceAnomalies,
    ) {
        let Some(last) = earlier.batch.messages().next_back() else { return };
        let Some(first) = later.batch.messages().next() else { return };
        self.compare(later.batch.key, [last, first], &[earlier.completion, later.completion], anomalies);
    }

    /// Checks that the messages in each of an operation's `batches` are consecutive in their log.
    fn check_within(&mut self, op: &LogOp<'r>, batches: &[LogBatch], anomalies: SequenceAnomalies) {
        for batch in batches {
            for (earlier, later) in batch.messages().zip(batch.messages().skip(1)) {
                self.compare(batch.key, [earlier, later], &[op.completion], anomalies);
            }
        }
    }

    /// Checks the polls of one process. While a log stays assigned, each poll must resume right after the last message
    /// of the last successful poll. A poll that omits the log does not move that position.
    fn check_successive_polls(&mut self, process_ops: &[&'r LogOp<'r>]) {
        let mut latest_by_key = BTreeMap::new();
        for op in process_ops {
            apply_assignment(&mut latest_by_key, op);
            for batch in &op.polls {
                let current = CompletedBatch { completion: op.completion, batch };
                if let Some(&previous) = latest_by_key.get(&batch.key) {
                    self.compare_batches(previous, current, POLLS_BETWEEN_OPS);
                }
                if op.is(OpKind::Ok) {
                    latest_by_key.insert(batch.key, current);
                }
            }
        }
    }

    /// Checks that the sends of one process appear in each log in the order in which they were sent. Two sends are not
    /// compared if an assignment between them omits their log.
    fn check_successive_sends(&mut self, process_ops: &[&'r LogOp<'r>]) {
        let mut latest_by_key = BTreeMap::new();
        for op in process_ops.iter().filter(|op| !op.is(OpKind::Fail)) {
            apply_assignment(&mut latest_by_key, op);
            for batch in &op.sends {
                let current = CompletedBatch { completion: op.completion, batch };
                if let Some(previous) = latest_by_key.insert(batch.key, current) {
                    self.compare_batches(previous, current, SENDS_BETWEEN_OPS);
                }
            }
        }
    }
}

/// If `op` is an assignment or a subscription that may have taken effect, forgets the logs that it omits.
fn apply_assignment(latest_by_key: &mut BTreeMap<usize, CompletedBatch<'_>>, op: &LogOp<'_>) {
    if op.is_txn || op.is(OpKind::Fail) {
        return;
    }
    let assigned: BTreeSet<_> = op.assigned.iter().collect();
    latest_by_key.retain(|key, _| assigned.contains(key));
}

/// Groups operations by process. The groups are in the iteration order of a Clojure map, so that ties between errors
/// are broken as in Maelstrom.
fn by_process<'r, 'a>(logs: &'r LogHistory<'a>) -> Vec<Vec<&'r LogOp<'a>>> {
    let mut ops_by_process: BTreeMap<u64, Vec<&LogOp<'_>>> = BTreeMap::new();
    for op in &logs.ops {
        ops_by_process.entry(op.process).or_default().push(op);
    }

    // A small map keeps the order of first appearance. A larger one is ordered by hash.
    let mut groups: Vec<_> = ops_by_process.into_iter().collect();
    groups.sort_by_key(|(_, ops)| ops.first().map(|op| op.end));
    if groups.len() > MAX_ARRAY_MAP_SIZE {
        groups.sort_by_key(|(process, _)| trie_path(clojure_hash(*process)));
    }
    groups.into_iter().map(|(_, ops)| ops).collect()
}

/// The maximum size of a Clojure map that keeps its entries in insertion order.
const MAX_ARRAY_MAP_SIZE: usize = 8;

/// Returns the branch that a hash takes at each level of a Clojure hash map, which consumes the lowest bits first.
fn trie_path(hash: u32) -> Vec<u32> {
    const BITS_PER_LEVEL: usize = 5;
    const BRANCH_MASK: u32 = (1 << BITS_PER_LEVEL) - 1;
    (0..u32::BITS).step_by(BITS_PER_LEVEL).map(|shift| (hash >> shift) & BRANCH_MASK).collect()
}

/// Computes Clojure's hash of an integer (`Murmur3.hashLong`). That is the 32-bit Murmur3 hash with seed 0, from which
/// all constants come, except that Clojure hashes 0 to 0.
fn clojure_hash(number: u64) -> u32 {
    const INPUT_BYTES: u32 = 8;
    if number == 0 {
        return 0;
    }

    let mut hash = 0_u32;
    for half in [number & u64::from(u32::MAX), number >> 32] {
        let block = u32::try_from(half).expect("each half has 32 bits");
        hash ^= block.wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
        hash = hash.rotate_left(13).wrapping_mul(5).wrapping_add(0xe654_6b64);
    }

    // Murmur3's finalization mix.
    hash ^= INPUT_BYTES;
    hash = (hash ^ (hash >> 16)).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ (hash >> 13)).wrapping_mul(0xc2b2_ae35);
    hash ^ (hash >> 16)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::run;

    fn process_order(count: u64) -> Vec<u64> {
        let lines: Vec<_> = (0..count).rev().map(|process| format!("{process} ok assign [9]")).collect();
        let history = run(&lines);
        let logs = LogHistory::parse(&history).expect("the history is well formed");
        by_process(&logs).iter().map(|ops| ops[0].process).collect()
    }

    #[test]
    fn processes_are_ordered_as_the_keys_of_a_clojure_map() {
        assert_eq!(process_order(8), [7, 6, 5, 4, 3, 2, 1, 0]);
        assert_eq!(process_order(10), [0, 7, 1, 4, 6, 3, 2, 9, 5, 8]);
    }
}
