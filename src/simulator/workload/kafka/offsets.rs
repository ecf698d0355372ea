//! Tracks the highest sent offset and the highest polled offset of each log, based on completed operations.

use std::collections::BTreeMap;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;

use super::{highest_offsets, offset_of};
use crate::workload::predicates::vector_items;

/// The highest offset of a log without messages.
const NO_OFFSET: i64 = -1;

/// Maps each key to its highest offset, or to [`NO_OFFSET`] if the log is empty.
pub(super) type Offsets = BTreeMap<i64, i64>;

/// Raises each entry of `offsets` to the corresponding entry of `to`.
pub(super) fn merge_max(offsets: &mut Offsets, to: &Offsets) {
    for (key, offset) in to {
        let highest = offsets.entry(*key).or_insert(*offset);
        *highest = (*highest).max(*offset);
    }
}

/// Iterates over the arguments of the micro-operations called `name`.
fn arguments_of<'a>(op: &'a Op, name: &'static str) -> impl Iterator<Item = &'a [Value]> {
    vector_items(&op.value).iter().filter_map(move |step| match vector_items(step) {
        [f, arguments @ ..] if f.as_keyword() == Some(name) => Some(arguments),
        _ => None,
    })
}

/// Returns the offset of a completed `send`.
pub(super) fn highest_sent(op: &Op) -> Offsets {
    let sends = arguments_of(op, "send").filter_map(|arguments| {
        let [key, log_entry] = arguments else { return None };
        let key = key.as_str()?.parse().ok()?;
        Some((key, offset_of(log_entry)?))
    });
    sends.collect()
}

/// Returns the highest offsets of a completed `poll`, with [`NO_OFFSET`] for a key without messages.
pub(super) fn highest_polled(op: &Op) -> Offsets {
    let polls = arguments_of(op, "poll").filter_map(<[Value]>::first).flat_map(highest_offsets);
    polls.filter_map(|(key, offset)| Some((key.parse().ok()?, offset.unwrap_or(NO_OFFSET)))).collect()
}

/// The keys with messages that have been sent but not yet polled.
#[derive(Debug, Default)]
pub(super) struct Unseen {
    sent: Offsets,
    polled: Offsets,
}

impl Unseen {
    /// Records the offsets of an operation, and forgets the keys whose messages have all been polled.
    pub(super) fn update(&mut self, sent: &Offsets, polled: &Offsets) {
        merge_max(&mut self.sent, sent);
        merge_max(&mut self.polled, polled);

        self.sent.retain(|key, highest_sent| self.polled.get(key).copied().unwrap_or(NO_OFFSET) < *highest_sent);
        self.polled.retain(|key, _| self.sent.contains_key(key));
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
            let polled = self.polled.get(key).copied().unwrap_or(NO_OFFSET);
            (Value::Int(*key), Value::record([("polled", Value::Int(polled)), ("sent", Value::Int(*sent))]))
        });
        Value::Map(entries.collect())
    }
}
