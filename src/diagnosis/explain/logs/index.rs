//! Indexes the sends and polls of a kafka history, so that an explanation does not have to scan the history.

use std::collections::HashMap;

use gossip_gloomers_checker::edn::{Identity, Value};
use gossip_gloomers_checker::history::Op;

use super::polls::{self, Poll};
use super::{polled, sent};
use crate::evidence::{ClientOp, Evidence};
use crate::words::unquoted;

/// A log entry that a successful poll returned.
pub(super) struct PolledEntry<'a> {
    /// The completion of the poll.
    pub(super) op: &'a Op,
    key: Value,
    pub(super) offset: i64,
    pub(super) message: Value,
}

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

impl<'a> LogIndex<'a> {
    pub(super) fn new(evidence: &'a Evidence<'a>) -> Self {
        let mut index = Self {
            evidence,
            sends: HashMap::new(),
            polled: HashMap::new(),
            polls: polls::by_log(evidence),
            nonempty_polls: 0,
        };
        for pair in evidence.operations() {
            for (key, _, message) in sent(pair.invocation) {
                let sends = index.sends.entry([key.identity(), message.identity()]).or_default();
                if sends.last().is_none_or(|last| !std::ptr::eq(last.invocation, pair.invocation)) {
                    sends.push(pair);
                }
            }
        }
        for op in evidence.successes() {
            let entries = polled(op);
            index.nonempty_polls += usize::from(!entries.is_empty());
            for (key, offset, message) in entries {
                index.polled.entry(key.identity()).or_default().push(PolledEntry { op, key, offset, message });
            }
        }
        index
    }

    /// Returns the operations that send an entry.
    pub(super) fn sends(&self, key: &Value, message: &Value) -> Vec<ClientOp<'a>> {
        let candidates = self.sends.get(&[key.identity(), message.identity()]).into_iter().flatten().copied();
        candidates.filter(|it| sent(it.invocation).any(|(log, _, other)| log == *key && other == *message)).collect()
    }

    /// Returns the polls that asked for a log and got a reply.
    pub(super) fn polls(&self, key: &Value) -> &[Poll<'a>] {
        self.polls.get(&unquoted(key)).map_or(&[], Vec::as_slice)
    }

    /// Returns the entries of a log that successful polls returned.
    pub(super) fn polled(&self, key: &Value) -> impl Iterator<Item = &PolledEntry<'a>> {
        self.polled.get(&key.identity()).into_iter().flatten().filter(move |entry| entry.key == *key)
    }
}
