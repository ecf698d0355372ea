//! Measures consumer lag: how long a process's next unseen message had been in the log when the process polled.

use std::collections::BTreeMap;

use super::record::LogHistory;
use crate::edn::Value;
use crate::history::{History, OpKind};

/// The growth of a log's highest known offset, as `(offset, time first observed)` pairs in ascending order.
#[derive(Default)]
struct OffsetGrowth(Vec<(i64, i64)>);

impl OffsetGrowth {
    fn observe(&mut self, offset: i64, time: i64) {
        if self.0.last().map_or(-1, |(highest, _)| *highest) < offset {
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

/// Returns the greatest lag. Ties go to the latest poll.
pub(super) fn worst(record: &LogHistory<'_>, history: &History) -> Option<Lag> {
    let mut growth: BTreeMap<usize, OffsetGrowth> = BTreeMap::new();
    for step in record.steps.iter().filter(|step| step.is_txn && !step.is(OpKind::Fail)) {
        for (key, offset) in step.highest() {
            growth.entry(key).or_default().observe(offset, step.op.time);
        }
    }
    let mut consumers: BTreeMap<u64, BTreeMap<usize, i64>> = BTreeMap::new();
    let mut worst: Option<(i64, i64, u64, usize)> = None;
    for step in record.steps.iter().filter(|step| step.is(OpKind::Ok)) {
        let consumer = consumers.entry(step.process).or_default();
        if !step.is_txn {
            let assigned = step.assigned.iter();
            *consumer = match &*step.op.f {
                "assign" => assigned.map(|key| (*key, consumer.get(key).copied().unwrap_or(-1))).collect(),
                _ => BTreeMap::new(),
            };
            continue;
        }
        if step.op.f == "send" {
            continue;
        }
        for (key, offset) in step.highest() {
            let known = consumer.entry(key).or_insert(offset);
            *known = (*known).max(offset);
        }
        let begun = history.ops()[step.span.0].time;
        for (key, offset) in consumer {
            let expired = growth.get(key).and_then(|growth| growth.time_of(offset.saturating_add(1)));
            let lag = expired.map_or(0, |expired| (begun - expired).max(0));
            if worst.is_none_or(|(greatest, ..)| lag >= greatest) {
                worst = Some((lag, begun, step.process, *key));
            }
        }
    }
    let (lag, time, process, key) = worst?;
    Some(Lag { time_ns: time, process, key: record.keys[key].clone(), behind_ns: lag })
}

#[expect(clippy::cast_precision_loss, reason = "test times in nanoseconds are far below 2^53")]
fn seconds(ns: i64) -> Value {
    Value::Float(ns as f64 / 1e9)
}
