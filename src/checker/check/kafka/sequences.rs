//! Checks that polls and sends follow the order of the logs, within an operation and between consecutive operations of
//! a process.

use std::collections::{BTreeMap, BTreeSet};

use super::orders::LogOrders;
use super::record::{LogHistory, LogOp, Pairs};
use super::{LogAnomaly, LogCase, LogErrors, MessagePair, select_shown};
use crate::edn::Value;
use crate::history::{Op, OpKind};

/// The anomaly to report when messages are skipped (if skipping is an error), and the anomaly to report when they are
/// out of order.
type SequenceAnomalies = (Option<LogAnomaly>, LogAnomaly);

/// Returns the messages for each log, in the order in which the operation sent or polled them.
fn runs(pairs: &Pairs) -> impl Iterator<Item = (usize, Vec<usize>)> {
    pairs.iter().map(|(key, pairs)| (*key, pairs.iter().map(|(_, message)| *message).collect()))
}

/// Returns the anomalies in the order of the messages within and between operations.
pub(super) fn check(record: &LogHistory<'_>, orders: &LogOrders) -> Vec<(LogAnomaly, LogErrors)> {
    let mut checker = SequenceChecker { record, orders, found: BTreeMap::new() };
    checker.within_operations();
    checker.between_operations();
    let summarize = |(anomaly, mut pairs): (LogAnomaly, Vec<WrongPair<'_>>)| {
        let count = pairs.len();
        select_shown(anomaly, &mut pairs, |pair| pair.delta);
        (anomaly, LogErrors { count, cases: pairs.iter().map(|pair| pair.to_case(record)).collect() })
    };
    checker.found.into_iter().map(summarize).collect()
}

/// A [`MessagePair`] that borrows its operations. A final poll covers every log and can have an anomaly in each, so
/// operations are copied only for the few cases that the results show.
struct WrongPair<'r> {
    key: usize,
    messages: [Option<usize>; 2],
    delta: i64,
    skipped: &'r [usize],
    ops: Vec<&'r Op>,
}

impl WrongPair<'_> {
    fn to_case(&self, record: &LogHistory<'_>) -> LogCase {
        let message = |message: usize| record.messages[message].clone();
        LogCase::Sequence(MessagePair {
            key: record.keys[self.key].clone(),
            values: self.messages.map(|of| of.map_or(Value::Nil, message)),
            delta: self.delta,
            skipped: self.skipped.iter().copied().map(message).collect(),
            ops: self.ops.iter().copied().cloned().collect(),
        })
    }
}

/// Compares the order of messages in operations with the inferred log order.
struct SequenceChecker<'r> {
    record: &'r LogHistory<'r>,
    orders: &'r LogOrders,
    found: BTreeMap<LogAnomaly, Vec<WrongPair<'r>>>,
}

impl<'r> SequenceChecker<'r> {
    /// Reports an anomaly unless the two messages, taken from `ops`, are consecutive in the log.
    fn compare(&mut self, key: usize, messages: [Option<usize>; 2], ops: &[&'r Op], (skip, back): SequenceAnomalies) {
        let (skipped, delta) = self.orders.between(key, messages);
        let anomaly = match delta {
            1 => None,
            2.. => skip,
            _ => Some(back),
        };
        let Some(anomaly) = anomaly else { return };
        self.found.entry(anomaly).or_default().push(WrongPair { key, messages, delta, skipped, ops: ops.to_vec() });
    }

    /// Checks that, within a transaction, polls return consecutive messages and sends appear in order.
    fn within_operations(&mut self) {
        const POLLS: SequenceAnomalies = (Some(LogAnomaly::IntPollSkip), LogAnomaly::IntNonmonotonicPoll);
        const SENDS: SequenceAnomalies = (Some(LogAnomaly::IntSendSkip), LogAnomaly::IntNonmonotonicSend);
        for step in &self.record.steps {
            for (pairs, anomalies) in [(&step.polls, POLLS), (&step.sends, SENDS)] {
                for (key, messages) in runs(pairs) {
                    for pair in messages.windows(2) {
                        self.compare(key, [Some(pair[0]), Some(pair[1])], &[step.op], anomalies);
                    }
                }
            }
        }
    }

    /// Checks consecutive operations of each process. While a log stays assigned, each poll must resume right after the
    /// last polled message; a poll that omits the log does not move that position. A process's sends must appear in the
    /// log in the order in which they were sent.
    fn between_operations(&mut self) {
        const POLLS: SequenceAnomalies = (Some(LogAnomaly::PollSkip), LogAnomaly::NonmonotonicPoll);
        const SENDS: SequenceAnomalies = (None, LogAnomaly::NonmonotonicSend);
        for (steps, anomalies) in by_process(self.record).iter().flat_map(|steps| [(steps, POLLS), (steps, SENDS)]) {
            let is_poll = anomalies == POLLS;
            // For each log, the process's most recent operation on it and the last message in that operation.
            let mut latest: BTreeMap<usize, (&LogOp<'_>, Option<usize>)> = BTreeMap::new();
            for step in steps.iter().filter(|step| is_poll || !step.is(OpKind::Fail)) {
                if !step.is_txn && !step.is(OpKind::Fail) {
                    let assigned: BTreeSet<_> = step.assigned.iter().collect();
                    latest.retain(|key, _| assigned.contains(key));
                }
                for (key, messages) in runs(if is_poll { &step.polls } else { &step.sends }) {
                    if let Some((before, first)) = latest.get(&key) {
                        self.compare(key, [*first, messages.first().copied()], &[before.op, step.op], anomalies);
                    }
                    if !is_poll || step.is(OpKind::Ok) {
                        latest.insert(key, (step, messages.last().copied()));
                    }
                }
            }
        }
    }
}

/// Groups operations by process. The groups are in the iteration order of a Clojure map, so that ties between errors
/// are broken as in Maelstrom.
fn by_process<'r, 'a>(record: &'r LogHistory<'a>) -> Vec<Vec<&'r LogOp<'a>>> {
    let mut processes: Vec<(u64, Vec<&LogOp<'_>>)> = Vec::new();
    let mut indices: BTreeMap<u64, usize> = BTreeMap::new();
    for step in &record.steps {
        let index = *indices.entry(step.process).or_insert_with(|| {
            processes.push((step.process, Vec::new()));
            processes.len() - 1
        });
        processes[index].1.push(step);
    }
    if processes.len() > MAX_ARRAY_MAP_SIZE {
        processes
            .sort_by_key(|(process, _)| (0..7).map(|digit| hash(*process) >> (5 * digit) & 31).collect::<Vec<_>>());
    }
    processes.into_iter().map(|(_, steps)| steps).collect()
}

/// The maximum size of a Clojure map that keeps its entries in insertion order.
const MAX_ARRAY_MAP_SIZE: usize = 8;

/// Computes Clojure's 32-bit Murmur3 hash of an integer, widened to `u64` for the caller's shifts.
fn hash(number: u64) -> u64 {
    let mixed = |key: u32| key.wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
    let add = |hash: u32, key: u32| (hash ^ mixed(key)).rotate_left(13).wrapping_mul(5).wrapping_add(0xe654_6b64);
    let halves =
        [number & u64::from(u32::MAX), number >> 32].map(|half| u32::try_from(half).expect("each half has 32 bits"));
    if number == 0 {
        return 0;
    }
    let mut hash = halves.into_iter().fold(0, add) ^ 8;
    hash = (hash ^ hash >> 16).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
    u64::from(hash ^ hash >> 16)
}
