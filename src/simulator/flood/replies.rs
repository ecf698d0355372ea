//! Finds replies that answer other replies. They are no acknowledgments, because they can go on forever.

use std::fmt;
use std::rc::Rc;

use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::Time;

use super::traffic::{FastMap, with_room};
use crate::network::{Header, Message, RequestId};

/// A chain of this many replies, each of which answers the one before, is no handshake.
pub(super) const LONG_CHAIN: u32 = 20;

/// The reply that started a chain, by being answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AnsweredReply {
    src: Rc<str>,
    dest: Rc<str>,
    kind: Option<Rc<str>>,
}

impl fmt::Display for AnsweredReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { src, dest, kind } = self;
        let kind = quote(kind.as_deref().unwrap_or_default());
        write!(f, "{dest} answered the reply `{kind}` from {src}, and the two went on answering each other's replies")
    }
}

#[derive(Debug, Clone)]
struct Chain {
    first: AnsweredReply,
    /// The number of replies after the first one.
    length: u32,
    /// The number of errors in a row at the end of the chain.
    errors: u32,
}

/// The chains of replies between the nodes of one test.
#[derive(Debug, Default)]
pub(super) struct ReplyChains {
    /// The chain that ends with each reply, by the reply's sender, receiver and `msg_id`.
    chains: FastMap<(Rc<str>, Rc<str>, RequestId), Chain>,
    /// The start of the first long chain.
    pub(super) first_long: Option<AnsweredReply>,
    /// The time at which an error last answered an error, the number of errors in its chain, and the chain's start.
    pub(super) last_of_errors: Option<(Time, u32, AnsweredReply)>,
}

impl ReplyChains {
    /// Returns whether a message is a reply to a request, or an acknowledgment that has no `in_reply_to`.
    pub(super) fn is_answer(&self, message: &Message) -> bool {
        let is_ack = message.header.kind_or_empty().ends_with("_ok");
        (is_reply(&message.header) || is_ack) && self.answered_by(message).is_none()
    }

    fn answered_by(&self, Message { src, dest, header, .. }: &Message) -> Option<&Chain> {
        let id = header.in_reply_to.as_ref().filter(|_| !self.chains.is_empty() && is_reply(header))?;
        self.chains.get(&(Rc::clone(dest), Rc::clone(src), id.clone()))
    }

    /// Records a message between two nodes.
    pub(super) fn on_send(&mut self, message @ Message { src, dest, header, .. }: &Message, now: Time) {
        let Some(id) = header.msg_id.as_ref().filter(|_| is_reply(header) || !self.chains.is_empty()) else { return };
        let key = (Rc::clone(src), Rc::clone(dest), id.clone());
        if !is_reply(header) {
            // A node that copies each request's `msg_id` into its reply may use the same ID for a request of its own.
            self.chains.remove(&key);
            return;
        }
        let first = AnsweredReply { src: Rc::clone(src), dest: Rc::clone(dest), kind: header.kind.clone() };
        let chain = self.answered_by(message).map_or(Chain { first, length: 0, errors: 0 }, |before| Chain {
            first: before.first.clone(),
            length: before.length.saturating_add(1),
            errors: if header.kind_or_empty() == "error" { before.errors.saturating_add(1) } else { 0 },
        });
        if chain.length >= LONG_CHAIN {
            self.first_long.get_or_insert_with(|| chain.first.clone());
        }
        if chain.errors > 1 {
            self.last_of_errors = Some((now, chain.errors, chain.first.clone()));
        }
        with_room(&mut self.chains).insert(key, chain);
    }
}

fn is_reply(header: &Header) -> bool {
    header.is_reply() && !header.replies_to_zero()
}
