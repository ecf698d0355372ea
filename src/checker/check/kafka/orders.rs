//! Infers each log's message order from the offsets in sends and polls, and finds contradictions in that order.

use std::collections::{BTreeMap, BTreeSet};

use super::record::{LogBatch, LogHistory, LogOp};
use super::{CasesByAnomaly, CheckError, LogAnomaly, LogCase};
use crate::edn::Value;

/// The inferred order of one log.
#[derive(Debug, Default)]
pub(super) struct LogOrder {
    /// The messages reported at each offset. A correct log has exactly one per offset.
    offsets: BTreeMap<i64, BTreeSet<usize>>,
    /// The messages in offset order, with gaps in the offsets removed.
    messages: Vec<usize>,
    /// The last index of each message in `messages`.
    positions: BTreeMap<usize, usize>,
}

/// The first and the last index of a message among the known offsets of its log. They differ only for a duplicate.
struct MessageIndices {
    message: usize,
    first_index: usize,
    last_index: usize,
}

impl LogOrder {
    /// Returns the indices of every message, sorted by the last index and then by message ID.
    fn message_indices(&self) -> Vec<MessageIndices> {
        let mut by_message = BTreeMap::new();
        for (index, messages) in self.offsets.values().enumerate() {
            for &message in messages {
                let indices = by_message.entry(message).or_insert(MessageIndices {
                    message,
                    first_index: index,
                    last_index: index,
                });
                indices.last_index = index;
            }
        }

        let mut sorted: Vec<_> = by_message.into_values().collect();
        sorted.sort_unstable_by_key(|indices| (indices.last_index, indices.message));
        sorted
    }
}

/// The way from one message of a log to another.
pub(super) struct LogDistance<'a> {
    /// The difference of their positions, which is 1 if the second message directly follows the first.
    pub(super) delta: i64,
    /// The messages that follow the first and precede the second.
    pub(super) skipped: &'a [usize],
}

/// The inferred order of every log, indexed by key ID.
#[derive(Debug, Default)]
pub(super) struct LogOrders {
    by_key: BTreeMap<usize, LogOrder>,
}

impl LogOrders {
    /// Infers the orders from all polls, and from the sends that are known to have taken effect.
    pub(super) fn infer(logs: &LogHistory<'_>) -> Self {
        let mut orders = Self::default();
        for op in &logs.ops {
            if logs.has_taken_effect(op) {
                orders.record_offsets(&op.sends);
            }
            orders.record_offsets(&op.polls);
        }

        for order in orders.by_key.values_mut() {
            // If an offset holds several messages, which is an anomaly of its own, only one of them gets the position.
            order.messages = order.offsets.values().filter_map(|messages| messages.first().copied()).collect();
            order.positions = order.messages.iter().enumerate().map(|(index, message)| (*message, index)).collect();
        }
        orders
    }

    fn record_offsets(&mut self, batches: &[LogBatch]) {
        for batch in batches {
            for entry in &batch.entries {
                let Some(offset) = entry.offset else { continue };
                let order = self.by_key.entry(batch.key).or_default();
                order.offsets.entry(offset).or_default().insert(entry.message);
            }
        }
    }

    /// Returns the distance from one message of a log to another, or `None` if either position is unknown.
    pub(super) fn distance(&self, key: usize, [from, to]: [usize; 2]) -> Option<LogDistance<'_>> {
        let order = self.by_key.get(&key)?;
        let start = *order.positions.get(&from)?;
        let end = *order.positions.get(&to)?;
        Some(LogDistance {
            delta: (end.cast_signed() - start.cast_signed()) as i64,
            skipped: order.messages.get(start + 1..end).unwrap_or_default(),
        })
    }

    /// Reports offsets that hold more than one message.
    pub(super) fn inconsistent_offsets(
        &self,
        logs: &LogHistory<'_>,
        errors: &mut CasesByAnomaly,
    ) -> Result<(), CheckError> {
        for (key, order) in &self.by_key {
            for (index, (offset, messages)) in order.offsets.iter().enumerate() {
                if messages.len() < 2 {
                    continue;
                }
                let values = messages.iter().map(|message| logs.messages[*message].clone()).collect();
                errors.entry(LogAnomaly::InconsistentOffsets).or_default().push(LogCase::InconsistentOffsets {
                    key: logs.keys[*key].clone(),
                    offset: *offset,
                    index,
                    values: Value::sorted(values)?,
                });
            }
        }
        Ok(())
    }

    /// Reports messages that appear at more than one offset.
    pub(super) fn duplicates(&self, logs: &LogHistory<'_>, errors: &mut CasesByAnomaly) {
        for (key, order) in &self.by_key {
            let mut offsets_by_message: BTreeMap<usize, Vec<i64>> = BTreeMap::new();
            for (offset, messages) in &order.offsets {
                for message in messages {
                    offsets_by_message.entry(*message).or_default().push(*offset);
                }
            }

            for (message, offsets) in offsets_by_message.into_iter().filter(|(_, offsets)| offsets.len() > 1) {
                errors.entry(LogAnomaly::Duplicate).or_default().push(LogCase::Duplicate {
                    key: logs.keys[*key].clone(),
                    value: logs.messages[message].clone(),
                    offsets,
                });
            }
        }
    }

    /// Reports messages that were never polled although a later message in the same log was.
    ///
    /// If a message appears at several offsets, its last offset determines whether it should have been polled, and its
    /// first offset determines which messages precede it.
    pub(super) fn lost_writes(&self, logs: &LogHistory<'_>, errors: &mut CasesByAnomaly) {
        for (&key, order) in &self.by_key {
            let messages = order.message_indices();
            let polled = messages.iter().filter(|it| logs.seen.contains(&(key, it.message)));
            let Some(max_read_index) = polled.map(|it| it.first_index).max() else { continue };

            // The poll that got furthest is the evidence that the earlier messages were passed over.
            let furthest_message = messages.iter().find(|it| it.last_index == max_read_index);
            let furthest_poll = furthest_message.and_then(|it| logs.first_reader((key, it.message)));

            for expected in messages.iter().filter(|it| it.last_index <= max_read_index) {
                let id = (key, expected.message);
                let Some(writer) = logs.writer(id) else { continue };
                if logs.seen.contains(&id) || !logs.has_taken_effect(writer) {
                    continue;
                }
                errors.entry(LogAnomaly::LostWrite).or_default().push(LogCase::LostWrite {
                    key: logs.keys[key].clone(),
                    value: logs.messages[expected.message].clone(),
                    index: expected.first_index,
                    max_read_index,
                    writer: writer.completion.clone(),
                    max_read: furthest_poll.map(LogOp::shared_completion),
                });
            }
        }
    }
}
