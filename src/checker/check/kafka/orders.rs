//! Infers each log's message order from the offsets in sends and polls, and finds contradictions in that order.

use std::collections::{BTreeMap, BTreeSet};

use super::record::{LogHistory, LogOp};
use super::{CasesByAnomaly, CheckError, LogAnomaly, LogCase};
use crate::edn::Value;

/// The inferred order of one log.
#[derive(Debug, Default)]
pub(super) struct LogOrder {
    /// The messages reported at each offset. A correct log has exactly one per offset.
    offsets: BTreeMap<i64, BTreeSet<usize>>,
    /// The messages in offset order, with gaps in the offsets removed.
    messages: Vec<usize>,
    positions: BTreeMap<usize, usize>,
}

/// The inferred order of every log, indexed by key ID.
#[derive(Debug, Default)]
pub(super) struct LogOrders(BTreeMap<usize, LogOrder>);

impl LogOrders {
    /// Infers the orders from all polls, and from the sends that are known to have taken effect.
    pub(super) fn of(record: &LogHistory<'_>) -> Self {
        let mut orders: BTreeMap<usize, LogOrder> = BTreeMap::new();
        for step in &record.steps {
            let sends = Some(&step.sends).filter(|_| record.has_taken_effect(step));
            for (key, pairs) in sends.into_iter().flatten().chain(&step.polls) {
                for (offset, message) in pairs {
                    if let Some(offset) = offset {
                        orders.entry(*key).or_default().offsets.entry(*offset).or_default().insert(*message);
                    }
                }
            }
        }
        for order in orders.values_mut() {
            order.messages = order.offsets.values().filter_map(|messages| messages.first().copied()).collect();
            order.positions = order.messages.iter().enumerate().map(|(index, message)| (*message, index)).collect();
        }
        Self(orders)
    }

    /// Returns the messages that lie between the two messages in `pair`, and the distance from the first to the second.
    /// If either position is unknown, the distance is 1, so that no anomaly is reported.
    pub(super) fn between(&self, key: usize, pair: [Option<usize>; 2]) -> (&[usize], i64) {
        let position = |message: Option<usize>| self.0.get(&key)?.positions.get(&message?).copied();
        match (self.0.get(&key), pair.map(position)) {
            (Some(order), [Some(first), Some(second)]) => {
                let between = order.messages.get(first + 1..second).unwrap_or_default();
                (between, second.cast_signed() as i64 - first.cast_signed() as i64)
            }
            _ => (&[], 1),
        }
    }

    /// Reports offsets that hold more than one message.
    pub(super) fn inconsistent_offsets(
        &self,
        record: &LogHistory<'_>,
        errors: &mut CasesByAnomaly,
    ) -> Result<(), CheckError> {
        for (key, order) in &self.0 {
            for (index, (offset, messages)) in order.offsets.iter().enumerate() {
                if messages.len() < 2 {
                    continue;
                }
                let values = messages.iter().map(|message| record.messages[*message].clone()).collect();
                errors.entry(LogAnomaly::InconsistentOffsets).or_default().push(LogCase::InconsistentOffsets {
                    key: record.keys[*key].clone(),
                    offset: *offset,
                    index,
                    values: Value::sorted(values)?,
                });
            }
        }
        Ok(())
    }

    /// Reports messages that appear at more than one offset.
    pub(super) fn duplicates(&self, record: &LogHistory<'_>, errors: &mut CasesByAnomaly) {
        for (key, order) in &self.0 {
            let mut offsets_of: BTreeMap<usize, Vec<i64>> = BTreeMap::new();
            for (offset, messages) in &order.offsets {
                for message in messages {
                    offsets_of.entry(*message).or_default().push(*offset);
                }
            }
            for (message, offsets) in offsets_of.into_iter().filter(|(_, offsets)| offsets.len() > 1) {
                errors.entry(LogAnomaly::Duplicate).or_default().push(LogCase::Duplicate {
                    key: record.keys[*key].clone(),
                    value: record.messages[message].clone(),
                    offsets,
                });
            }
        }
    }

    /// Reports messages that were never polled although a later message in the same log was.
    ///
    /// If a message appears at several offsets, its last offset determines whether it should have been polled, and its
    /// first offset determines which messages precede it.
    pub(super) fn lost_writes(&self, record: &LogHistory<'_>, errors: &mut CasesByAnomaly) {
        for (key, order) in &self.0 {
            let (mut first, mut last) = (BTreeMap::new(), BTreeMap::new());
            for (index, messages) in order.offsets.values().enumerate() {
                for message in messages {
                    first.entry(*message).or_insert(index);
                    last.insert(*message, index);
                }
            }
            let seen = first.iter().filter(|(message, _)| record.seen.contains(&(*key, **message)));
            let Some(bound) = seen.map(|(_, index)| *index).max() else { continue };
            let mut by_last: Vec<(usize, usize)> = last.into_iter().map(|(message, index)| (index, message)).collect();
            by_last.sort_unstable();
            let latest = by_last.iter().find(|(index, _)| *index == bound);
            let proof = latest.and_then(|(_, message)| record.first_reader((*key, *message)));
            for (_, message) in by_last.iter().filter(|(index, _)| *index <= bound) {
                let id = (*key, *message);
                let Some(writer) = record.writer(id) else { continue };
                if record.seen.contains(&id) || !record.has_taken_effect(writer) {
                    continue;
                }
                errors.entry(LogAnomaly::LostWrite).or_default().push(LogCase::LostWrite {
                    key: record.keys[*key].clone(),
                    value: record.messages[*message].clone(),
                    index: first[message],
                    max_read_index: bound,
                    writer: writer.op.clone(),
                    max_read: proof.map(LogOp::shared_op),
                });
            }
        }
    }
}
