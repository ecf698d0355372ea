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

impl WireEntry<'_> {
    /// Orders entries by time and ID. A transfer borrows the ID of the first reply in its instant, if there is one, and
    /// precedes the message with the same ID.
    fn sort_key(self, first_reply_ids: &HashMap<u64, u64>) -> (Time, u64, bool) {
        let id = match first_reply_ids.get(&self.record.sent.as_nanos()) {
            Some(&reply_id) if self.is_transfer => reply_id,
            _ => self.record.id,
        };
        let is_message = !self.is_transfer;
        (self.record.sent, id, is_message)
    }
}

/// Maps each instant, in nanoseconds, to the ID of the first reply that was sent to a client in it.
fn first_reply_ids(evidence: &Evidence<'_>) -> HashMap<u64, u64> {
    let mut ids = HashMap::new();
    for reply in evidence.journal.records().iter().filter(|record| evidence.is_client(&record.dest)) {
        ids.entry(reply.sent.as_nanos()).or_insert(reply.id);
    }
    ids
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
        let messages = journal.records().iter().chain(journal.ignored_messages());
        let mut entries: Vec<_> = messages.map(|record| WireEntry { record, is_transfer: false }).collect();
        entries.extend(journal.transfers().iter().map(|record| WireEntry { record, is_transfer: true }));

        let first_reply_ids = first_reply_ids(evidence);
        entries.sort_by_key(|entry| entry.sort_key(&first_reply_ids));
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
