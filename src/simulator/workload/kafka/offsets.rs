//! Tracks the highest sent offset and the highest polled offset of each log, based on completed operations.

use std::collections::BTreeMap;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;

use super::highest_offsets;

/// Maps each key to its highest offset, or to -1 if the log is empty.
pub(super) type Offsets = BTreeMap<i64, i64>;

/// Raises each entry of `offsets` to the corresponding entry of `to`.
pub(super) fn merge_max(offsets: &mut Offsets, to: &Offsets) {
    for (key, offset) in to {
        let highest = offsets.entry(*key).or_insert(*offset);
        *highest = (*highest).max(*offset);
    }
}

/// Iterates over the arguments of the micro-operations called `name`.
fn parts<'a>(op: &'a Op, name: &'static str) -> impl Iterator<Item = &'a [Value]> {
    let ops = if let Value::Vector(ops) = &op.value { ops.as_slice() } else { &[] };
    ops.iter().filter_map(move |part| {
        let Value::Vector(part) = part else { return None };
        (part.first().and_then(Value::as_keyword) == Some(name)).then(|| &part[1..])
    })
}

/// Returns the offset of a completed `send`.
pub(super) fn highest_sent(op: &Op) -> Offsets {
    let sends = parts(op, "send").filter_map(|part| {
        let [key, pair] = part else { return None };
        Some((key.as_str()?.parse().ok()?, pair.items()?.next()?.as_int()?))
    });
    sends.collect()
}

/// Returns the highest offsets of a completed `poll`, with -1 for a key without messages.
pub(super) fn highest_polled(op: &Op) -> Offsets {
    let polls = parts(op, "poll").filter_map(<[Value]>::first).flat_map(highest_offsets);
    polls.filter_map(|(key, offset)| Some((key.parse().ok()?, offset.unwrap_or(-1)))).collect()
}

/// The keys with messages that have been sent but not yet polled.
#[derive(Debug, Default)]
pub(super) struct Unseen {
    sent: Offsets,
    polled: Offsets,
}

impl Unseen {
    pub(super) fn update(&mut self, sent: &Offsets, polled: &Offsets) {
        merge_max(&mut self.sent, sent);
        merge_max(&mut self.polled, polled);
        let Self { sent, polled } = self;
        sent.retain(|key, offset| polled.get(key).copied().unwrap_or(-1) < *offset);
        polled.retain(|key, _| sent.contains_key(key));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    pub(super) fn keys(&self) -> Vec<i64> {
        self.sent.keys().copied().collect()
    }

    /// Returns the highest sent and polled offsets of each log, as they are recorded in the history.
    pub(super) fn to_value(&self) -> Value {
        let entries = self.sent.iter().map(|(key, sent)| {
            let polled = self.polled.get(key).copied().unwrap_or(-1);
            (Value::Int(*key), Value::record([("polled", Value::Int(polled)), ("sent", Value::Int(*sent))]))
        });
        Value::Map(entries.collect())
    }
}
