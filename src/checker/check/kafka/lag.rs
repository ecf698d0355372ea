//! Measures consumer lag: how long a process's next unseen message had been in the log when the process polled.

use std::collections::BTreeMap;

use super::record::{LogHistory, LogOp, NO_OFFSET};
use crate::edn::Value;
use crate::history::{History, OpKind};

/// The growth of a log's highest known offset, as `(offset, time first observed)` pairs in ascending order.
#[derive(Default)]
struct OffsetGrowth(Vec<(i64, i64)>);

impl OffsetGrowth {
    fn observe(&mut self, offset: i64, time: i64) {
        if self.0.last().map_or(NO_OFFSET, |(highest, _)| *highest) < offset {
            self.0.push((offset, time));
        }
    }

    /// Returns the time at which `offset` or a higher offset was first observed.
    fn time_of(&self, offset: i64) -> Option<i64> {
        self.0.get(self.0.partition_point(|(highest, _)| *highest < offset)).map(|(_, time)| *time)
    }
}

/// The lag of a poll.
#[derive(Debug, Clone, PartialEq)]
pub struct Lag {
    /// The time at which the poll was invoked.
    pub time_ns: i64,
    /// The process that polled.
    pub process: u64,
    /// The key of the log.
    pub key: Value,
    /// How long the next unseen message had already been in the log.
    pub behind_ns: i64,
}

impl Lag {
    /// Converts the lag to Maelstrom's format, which uses seconds.
    pub(super) fn to_edn(&self) -> Value {
        Value::record([
            ("time", seconds(self.time_ns)),
            ("process", Value::Int(self.process.cast_signed())),
            ("key", self.key.clone()),
            ("lag", seconds(self.behind_ns)),
        ])
    }

    /// Returns the lag that Maelstrom reports for a history without polls.
    pub(super) fn none_to_edn() -> Value {
        Value::record([("time", seconds(0)), ("lag", seconds(0))])
    }
}

/// A [`Lag`] that refers to its key by ID, so that a new worst lag costs no copy.
#[derive(Clone, Copy)]
struct InternedLag {
    time_ns: i64,
    process: u64,
    key: usize,
    behind_ns: i64,
}

/// The highest offset that one process has seen in each log that it consumes.
#[derive(Default)]
struct ConsumedOffsets {
    by_key: BTreeMap<usize, i64>,
}

impl ConsumedOffsets {
    /// Applies a successful operation. A log that stays assigned keeps its offset, and a subscription resets all logs.
    fn apply(&mut self, op: &LogOp<'_>) {
        match &*op.completion.f {
            "assign" => {
                let offset_of = |key: usize| self.by_key.get(&key).copied().unwrap_or(NO_OFFSET);
                self.by_key = op.assigned.iter().map(|&key| (key, offset_of(key))).collect();
            }
            "subscribe" => self.by_key.clear(),
            "poll" | "txn" => {
                for (key, offset) in op.highest_offsets() {
                    let highest = self.by_key.entry(key).or_insert(offset);
                    *highest = (*highest).max(offset);
                }
            }
            _ => {}
        }
    }
}

/// Returns the greatest lag. Ties go to the latest poll.
pub(super) fn worst(logs: &LogHistory<'_>, history: &History) -> Option<Lag> {
    let growth_by_key = growth_by_key(logs);
    let mut consumers: BTreeMap<u64, ConsumedOffsets> = BTreeMap::new();
    let mut worst: Option<InternedLag> = None;
    for op in logs.ops.iter().filter(|op| op.is(OpKind::Ok)) {
        let consumed = consumers.entry(op.process).or_default();
        consumed.apply(op);
        if !matches!(&*op.completion.f, "poll" | "txn") {
            continue;
        }

        // A poll lags if the next message, which it did not return, was known to exist when the poll was invoked.
        let time_ns = history.ops()[op.begin].time;
        for (&key, offset) in &consumed.by_key {
            let next_known_at = growth_by_key.get(&key).and_then(|growth| growth.time_of(offset.saturating_add(1)));
            let behind_ns = next_known_at.map_or(0, |known_at| (time_ns - known_at).max(0));
            if worst.is_none_or(|worst| behind_ns >= worst.behind_ns) {
                worst = Some(InternedLag { time_ns, process: op.process, key, behind_ns });
            }
        }
    }

    let InternedLag { time_ns, process, key, behind_ns } = worst?;
    Some(Lag { time_ns, process, key: logs.keys[key].clone(), behind_ns })
}

/// Returns how each log grew, according to the sends and polls that did not fail.
fn growth_by_key(logs: &LogHistory<'_>) -> BTreeMap<usize, OffsetGrowth> {
    let mut growth: BTreeMap<usize, OffsetGrowth> = BTreeMap::new();
    for op in logs.ops.iter().filter(|op| op.is_txn && !op.is(OpKind::Fail)) {
        for (key, offset) in op.highest_offsets() {
            growth.entry(key).or_default().observe(offset, op.completion.time);
        }
    }
    growth
}

#[expect(clippy::cast_precision_loss, reason = "test times in nanoseconds are far below 2^53")]
fn seconds(ns: i64) -> Value {
    Value::Float(ns as f64 / 1e9)
}
