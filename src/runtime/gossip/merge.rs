//! Inserts the operations of an incoming message into the log, and records which peers hold them.

use super::log::{Copied, Label, Origin, Text};
use super::message::Message;
use super::replica::Replica;
use crate::node::Peer;
use crate::time::Time;

/// The sender of the operations that are being inserted.
#[derive(Debug, Clone, Copy)]
struct Sender {
    peer: Peer,
    /// Whether to record that the peer holds these operations, so that they are not sent back to it.
    is_tracked: bool,
}

/// The operations of a message, which are read run by run. Skipping an operation means parsing it, so that is put off
/// until a later run is needed.
struct RunTexts<I> {
    operations: I,
    /// The number of operations at the front of `operations` that belong to skipped runs.
    skipped: usize,
}

impl<I: Iterator> RunTexts<I> {
    const fn skip_run(&mut self, count: usize) {
        self.skipped += count;
    }

    fn take_run(&mut self, count: usize) -> impl Iterator<Item = I::Item> {
        let skipped = std::mem::take(&mut self.skipped);
        self.operations.by_ref().skip(skipped).take(count)
    }
}

impl Replica {
    /// Inserts a message's operations into the log. Records that the sender holds them, and so does each peer whose
    /// digest has listed them.
    pub(super) fn merge(&mut self, from: Peer, message: &Message<'_>, now: Time) {
        // A message without a range was sent directly to all nodes. Only neighbors track what its sender holds.
        let sender = Sender { peer: from, is_tracked: message.header.log_range.is_some() || self.is_neighbor(from) };
        let first_new = self.log.end();
        self.insert_operations(sender, message, now);
        debug_assert!(
            !self.stability.has_late_operation(&self.log, first_new, message.origin(from)),
            "no operation of an incarnation arrives after its successor's join is stable"
        );

        if sender.is_tracked {
            self.links[from].outbound.held.insert(first_new..self.log.end());
        }
        if !self.sources.is_empty() {
            self.match_sources(first_new, now);
        }
    }

    /// Inserts a message's operations into the log. Most messages have only new integers, which are copied in bulk.
    /// Everything else takes the general path, [`Self::insert_runs`].
    #[inline]
    fn insert_operations(&mut self, sender: Sender, message: &Message<'_>, now: Time) {
        let Some(integers) = message.integers() else {
            self.insert_runs(sender, message.labels(), message.operations(), now);
            return;
        };

        // Copying the list of a retransmission would be wasted work.
        let held_end = self.links[sender.peer].inbound.held_end;
        let is_retransmission = message.header.log_range.is_some_and(|log_range| log_range.end <= held_end);
        if is_retransmission {
            self.insert_runs(sender, message.labels(), integers, now);
            return;
        }

        // The copy stops at any origin but a node's latest known incarnation, because only the general path learns
        // about incarnations.
        let is_known = |origin: Origin| {
            self.links.get(origin.node as usize).is_some_and(|link| link.incarnation == Some(origin.incarnation))
        };
        let copied = self.log.copy_new_runs(message.labels(), &integers, sender.peer, is_known);
        if let Copied::Prefix { runs, operations } = copied {
            self.insert_runs(sender, message.labels().skip(runs), integers.skip(operations), now);
        }
    }

    /// Inserts runs one at a time. They may come from new incarnations, or repeat operations that are already in the
    /// log. Each label identifies the next operations of `operations`. A correct peer names only nodes of the cluster,
    /// so any other label ends the message.
    ///
    /// If the sender is tracked, this records that it holds the repeated operations. The caller records the new ones.
    #[inline(never)]
    fn insert_runs(
        &mut self,
        sender: Sender,
        labels: impl Iterator<Item = Label>,
        operations: impl Iterator<Item = impl Text>,
        now: Time,
    ) {
        let mut texts = RunTexts { operations, skipped: 0 };
        let mut has_repeats = false;
        for Label { origin, first, count } in labels {
            if !self.is_member(origin) {
                break;
            }
            self.record_incarnation(Peer::at(origin.node as usize), origin.incarnation, now);
            let origin_index = self.log.intern(origin);
            if !self.log.has_origin(origin_index) {
                self.on_first_operation_of(origin, sender.peer, now);
            }
            let numbers = first..first + count;

            if sender.is_tracked && !self.log.is_all_new(origin_index, first) {
                self.repeated.insert(origin_index, numbers.clone());
                has_repeats = true;
            }

            if self.log.held().numbers(origin_index).covers(&numbers) {
                texts.skip_run(numbers.len());
            } else {
                self.log.insert(origin_index, first, Some(sender.peer), texts.take_run(numbers.len()));
            }
        }

        // One search of the log finds all repeated runs. After a long partition, a message has thousands of them.
        if has_repeats {
            self.links[sender.peer].outbound.record_held(&self.repeated, &self.log);
            self.repeated.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::header::{Header, LogRange};
    use crate::gossip::log::Log;
    use crate::gossip::peer::Confirmation;
    use crate::gossip::runs::{Origins, RunWriter};
    use crate::gossip::tests::{STARTED, receive, replica};
    use crate::wire::Line;

    /// The higher incarnation is the dead one if the clock was set back. Only integers are copied in bulk.
    #[test]
    fn any_first_operation_of_a_lower_incarnation_makes_the_higher_one_unconfirmed() {
        let [sender, restarted] = [1, 2].map(Peer::at);
        let now = Time::from_millis(7);
        for operation in [&b"7"[..], b"true"] {
            let mut receiver = Replica::new(Peer::FIRST, STARTED, 3, None, Log::default());
            receiver.record_incarnation(restarted, STARTED, Time::ZERO);
            receiver.links[restarted].confirmation = Confirmation::Confirmed;

            let Replica { mut log, .. } = replica(sender.index(), None);
            let lower = log.intern(Origin { node: restarted.into(), incarnation: STARTED - 1 });
            log.insert(lower, 1, None, std::iter::once(operation));
            let log_range = LogRange { start: 0, end: 1, stable_end: 0, is_partial: false };
            let header = Header { log_range: Some(log_range), ..Header::default() };

            let write = |line: Line<'_>| {
                let mut writer = RunWriter::default();
                let line = line.field_unchecked("ops", |text| {
                    writer.write(text, &log, std::iter::once(0..1), Origins::All);
                });
                header.write(line, STARTED, Time::ZERO, &mut writer.labels);
            };
            receive(write, |message| receiver.merge(sender, &message, now)).expect("the message is valid");

            assert_eq!(receiver.log.text(0), operation);
            assert_eq!(receiver.links[restarted].confirmation, Confirmation::Pending { since: now });
        }
    }
}
