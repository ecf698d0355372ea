//! The messages and the socket transfers of a run, in one order.

use std::collections::HashMap;
use std::ops::Range;

use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::MessageRecord;

use crate::evidence::Evidence;

/// A message or a socket transfer.
#[derive(Clone, Copy)]
pub(super) struct WireEntry<'a> {
    pub(super) record: &'a MessageRecord,
    pub(super) is_transfer: bool,
}

/// The messages and the socket transfers in the order of sending.
pub(super) struct Wire<'a> {
    pub(super) entries: Vec<WireEntry<'a>>,
}

impl<'a> Wire<'a> {
    /// Merges the messages and the transfers, which are numbered separately. A transfer goes before the first reply to
    /// a client in its instant, because that reply may depend on it.
    pub(super) fn new(evidence: &Evidence<'a>) -> Self {
        let journal = evidence.journal;
        let mut first_reply_ids = HashMap::new();
        for reply in journal.records().iter().filter(|record| evidence.is_client(&record.dest)) {
            first_reply_ids.entry(reply.sent.as_nanos()).or_insert(reply.id);
        }

        let messages = journal.records().iter().chain(journal.ignored_messages());
        let mut entries: Vec<_> = messages.map(|record| WireEntry { record, is_transfer: false }).collect();
        entries.extend(journal.transfers().iter().map(|record| WireEntry { record, is_transfer: true }));
        entries.sort_by_key(|&WireEntry { record, is_transfer }| {
            // A transfer sorts as if it had the ID of that reply. For equal IDs, transfers precede messages.
            let id = match first_reply_ids.get(&record.sent.as_nanos()) {
                Some(&reply_id) if is_transfer => reply_id,
                _ => record.id,
            };
            (record.sent, id, !is_transfer)
        });
        Self { entries }
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = &'a MessageRecord> {
        self.entries.iter().filter(|entry| !entry.is_transfer).map(|entry| entry.record)
    }

    /// Returns the indices of the records that were sent at an instant.
    pub(super) fn instant(&self, at: Time) -> Range<usize> {
        let start = self.entries.partition_point(|entry| entry.record.sent < at);
        let end = self.entries.partition_point(|entry| entry.record.sent <= at);
        start..end
    }

    /// Returns the indices of the records of an instant that pass a test.
    pub(super) fn indices_at(
        &self,
        at: Time,
        test: impl Fn(&MessageRecord) -> bool,
    ) -> impl DoubleEndedIterator<Item = usize> {
        self.instant(at).filter(move |index| test(self.entries[*index].record))
    }

    /// Returns the indices of the messages that a host sent at an instant. Transfers do not count.
    pub(super) fn sends_at(&self, at: Time, host: &str) -> Vec<usize> {
        self.indices_at(at, |it| &*it.src == host).filter(|index| !self.entries[*index].is_transfer).collect()
    }

    /// Returns the first slot of an instant that follows all of its records that pass a test.
    pub(super) fn slot_after_all(&self, at: Time, test: impl Fn(&MessageRecord) -> bool) -> usize {
        match self.indices_at(at, test).next_back() {
            Some(last) => last + 1,
            None => self.instant(at).start,
        }
    }

    /// Returns the slot that directly follows a message, if that message was sent at this instant.
    pub(super) fn slot_after(&self, message: &MessageRecord, at: Time) -> Option<usize> {
        self.indices_at(at, |record| record.id == message.id).next().map(|index| index + 1)
    }
}
