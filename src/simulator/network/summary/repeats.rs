//! Finds the message that the servers send most often, in bounded memory.

use std::collections::HashMap;
use std::fmt;
use std::hash::BuildHasher as _;
use std::rc::Rc;

use foldhash::fast::FixedState;
use gossip_gloomers_checker::words::counted;

use super::body;
use crate::network::{Header, Message};

/// The maximum number of different messages that are counted at once. They take about 1 MiB.
pub(super) const MAX_DISTINCT: usize = 50_000;

/// A message, whatever its sender, its receiver and its IDs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepeatedMessage {
    body: String,
    count: usize,
    /// Whether early copies may be missing from the count.
    is_lower_bound: bool,
}

impl fmt::Display for RepeatedMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = if self.is_lower_bound { "at least " } else { "" };
        write!(f, "{} was sent {bound}{}", self.body, counted(self.count, "time"))
    }
}

#[derive(Debug, Default)]
pub(super) struct RepeatCounter {
    /// The number of copies of each message, by a hash of its body.
    pub(super) counts: HashMap<u64, usize, FixedState>,
    /// The body that reached `max_count` first.
    leader: Option<Rc<str>>,
    max_count: usize,
    has_forgotten: bool,
}

impl RepeatCounter {
    pub(super) fn count(&mut self, message: &Message) {
        if is_acknowledgment(&message.header) {
            return;
        }
        if self.counts.len() == MAX_DISTINCT {
            self.forget_rare_messages();
        }

        // The fingerprint has only the length of a long list.
        let long_list = message.array.as_ref().map(|array| array.text(&message.body));
        let hash = FixedState::default().hash_one((message.header.fingerprint, long_list));
        let count = self.counts.entry(hash).or_default();
        *count += 1;
        if *count > self.max_count {
            self.max_count = *count;
            self.leader = Some(Rc::clone(&message.body));
        }
    }

    /// Frees at least half of the table.
    fn forget_rare_messages(&mut self) {
        let mut counts: Vec<_> = self.counts.values().copied().collect();
        let (_, median, _) = counts.select_nth_unstable(MAX_DISTINCT / 2);
        self.counts.retain(|_, count| count > median);
        self.has_forgotten = true;
    }

    /// Returns the message with the most copies, unless none was sent twice.
    pub(super) fn most_repeated(&self) -> Option<RepeatedMessage> {
        if self.max_count < 2 {
            return None;
        }
        let body = body::quote(self.leader.as_ref()?, ",");
        Some(RepeatedMessage { body, count: self.max_count, is_lower_bound: self.has_forgotten })
    }
}

/// The types of acknowledgments, and the endings of such types, in the spellings of several languages.
const ACKNOWLEDGMENT_TYPES: [&str; 3] = ["ok", "ack", "ACK"];
const ACKNOWLEDGMENT_SUFFIXES: [&str; 8] = ["_ok", "-ok", "Ok", "OK", "_ack", "-ack", "Ack", "_ACK"];

/// The endings of the types of other replies, which may carry data.
const REPLY_SUFFIXES: [&str; 7] = ["reply", "Reply", "response", "Response", "_resp", "Resp", "_res"];

/// Returns whether a message only confirms another one: its type says so, or it is an empty reply that is not an error.
/// Such messages look alike, so they would always lead the count.
fn is_acknowledgment(header: &Header) -> bool {
    let kind = header.kind_or_empty();
    if ACKNOWLEDGMENT_TYPES.contains(&kind) || has_suffix(kind, &ACKNOWLEDGMENT_SUFFIXES) {
        return true;
    }

    let answers_request = header.is_reply() && !header.replies_to_zero();
    let is_reply = answers_request || has_suffix(kind, &REPLY_SUFFIXES);
    is_reply && !header.has_payload && kind != "error"
}

fn has_suffix(kind: &str, suffixes: &[&str]) -> bool {
    suffixes.iter().any(|suffix| kind.ends_with(suffix))
}
