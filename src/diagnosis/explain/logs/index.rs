//! Indexes the sends and polls of a kafka history, so that an explanation does not have to scan the history.

use std::collections::HashMap;

use gossip_gloomers_checker::edn::{Identity, Value};
use gossip_gloomers_checker::history::Op;

use super::entries::{PolledEntry, polled_entries, sent_entries};
use super::polls::{self, Poll};
use crate::evidence::{ClientOp, Evidence};
use crate::words::unquoted;

/// A run, with its sends and polls in history order.
///
/// Values that differ may have the same [`Identity`], such as a list and a vector, so lookups also compare the values.
pub(super) struct LogIndex<'a> {
    /// The run that is indexed.
    pub(super) evidence: &'a Evidence<'a>,
    /// The operations that send each key and message.
    sends: HashMap<[Identity; 2], Vec<ClientOp<'a>>>,
    /// The polled entries of each log.
    polled: HashMap<Identity, Vec<PolledEntry<'a>>>,
    /// The polls that asked for each log.
    polls: HashMap<String, Vec<Poll<'a>>>,
    /// The number of successful polls that returned at least one entry.
    pub(super) nonempty_polls: usize,
}

/// Groups the operations by the key and the message of each entry that they send.
fn sends_by_entry<'a>(evidence: &Evidence<'a>) -> HashMap<[Identity; 2], Vec<ClientOp<'a>>> {
    let mut sends: HashMap<_, Vec<ClientOp<'a>>> = HashMap::new();
    for operation in evidence.operations() {
        for entry in sent_entries(operation.invocation) {
            let senders = sends.entry([entry.key.identity(), entry.message.identity()]).or_default();
            // An operation may send the same entry twice.
            let is_listed = senders.last().is_some_and(|last| std::ptr::eq(last.invocation, operation.invocation));
            if !is_listed {
                senders.push(operation);
            }
        }
    }
    sends
}

impl<'a> LogIndex<'a> {
    /// Indexes the sends, the polls and the polled entries of a run.
    pub(super) fn new(evidence: &'a Evidence<'a>) -> Self {
        let mut polled: HashMap<_, Vec<_>> = HashMap::new();
        let mut nonempty_polls = 0;
        for entries in evidence.successes().map(polled_entries).filter(|entries| !entries.is_empty()) {
            nonempty_polls += 1;
            for entry in entries {
                polled.entry(entry.key.identity()).or_default().push(entry);
            }
        }
        Self { evidence, sends: sends_by_entry(evidence), polled, polls: polls::by_log(evidence), nonempty_polls }
    }

    /// Returns the operations that send an entry.
    pub(super) fn sends(&self, key: &Value, message: &Value) -> Vec<ClientOp<'a>> {
        let candidates = self.sends.get(&[key.identity(), message.identity()]).into_iter().flatten().copied();
        // Values that differ may have the same identity.
        candidates.filter(|op| sent_entries(op.invocation).any(|it| it.key == *key && it.message == *message)).collect()
    }

    /// Returns the completion of the first successful send of an entry.
    pub(super) fn acknowledgment(&self, key: &Value, message: &Value) -> Option<&'a Op> {
        self.sends(key, message).into_iter().find_map(ClientOp::success)
    }

    /// Returns the polls that asked for a log and got a reply.
    pub(super) fn polls(&self, key: &Value) -> &[Poll<'a>] {
        self.polls.get(&unquoted(key)).map_or(&[], Vec::as_slice)
    }

    /// Returns the entries of a log that successful polls returned.
    pub(super) fn polled(&self, key: &Value) -> impl Iterator<Item = &PolledEntry<'a>> {
        // Values that differ may have the same identity.
        self.polled.get(&key.identity()).into_iter().flatten().filter(move |entry| entry.key == *key)
    }
}
