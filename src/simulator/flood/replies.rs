//! Finds replies that answer other replies. They are no acknowledgments, because they can go on forever.

use std::fmt;
use std::rc::Rc;

use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::{Duration, Time};

use super::traffic::{FastMap, with_room};
use crate::network::{Header, Message, RequestId};

/// A chain of this many replies, each of which answers the one before, is no handshake.
pub(super) const LONG_CHAIN: u32 = 20;

/// A reply without an ID counts as the answer to a message that arrived at most this long before.
const ANSWER_DELAY: Duration = Duration::from_millis(50);

/// The reply that started a chain, by being answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnsweredReply {
    src: Rc<str>,
    dest: Rc<str>,
    kind: Option<Rc<str>>,
}

impl AnsweredReply {
    fn of(Message { src, dest, header, .. }: &Message) -> Self {
        Self { src: Rc::clone(src), dest: Rc::clone(dest), kind: header.kind.clone() }
    }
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
    /// The number of [results](is_result) in a row at the end of the chain.
    results: u32,
}

/// The messages that a node has received from a peer whose replies have no `msg_id`, as those of Go's library. No ID
/// links an answer to such a reply, so the answer is recognized by having no request to answer.
#[derive(Debug)]
struct Arrivals {
    first: AnsweredReply,
    last_result: Time,
    last_request: Option<Time>,
    unanswered_requests: u32,
    /// The number of results that the node has sent right after receiving one, since it last sent one unprompted.
    answered_results: u32,
}

/// The chains of replies between the nodes of one test.
#[derive(Debug, Default)]
pub(super) struct ReplyChains {
    /// The chain that ends with each reply, by the reply's sender, receiver and `msg_id`.
    chains: FastMap<(Rc<str>, Rc<str>, RequestId), Chain>,
    /// The start of the first long chain.
    pub(super) first_long: Option<AnsweredReply>,
    /// The arrivals on each link, by its sender and receiver.
    arrivals: FastMap<(Rc<str>, Rc<str>), Arrivals>,
    /// The time at which a result last answered a result, the number of results in its chain, and the chain's start.
    pub(super) last_of_results: Option<(Time, u32, AnsweredReply)>,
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

    /// Records a message that has reached a node.
    pub(super) fn on_delivery(&mut self, message @ Message { src, dest, header, .. }: &Message, now: Time) {
        let link = || (Rc::clone(src), Rc::clone(dest));
        if is_result(header) && header.msg_id.is_none() {
            let new = || Arrivals {
                first: AnsweredReply::of(message),
                last_result: now,
                last_request: None,
                unanswered_requests: 0,
                answered_results: 0,
            };
            with_room(&mut self.arrivals).entry(link()).or_insert_with(new).last_result = now;
        } else if !is_result(header)
            && let Some(arrivals) = self.arrivals.get_mut(&link())
        {
            arrivals.last_request = Some(now);
            arrivals.unanswered_requests = arrivals.unanswered_requests.saturating_add(header.msg_id.is_none().into());
        }
    }

    /// Records a result that does not say which message it answers.
    fn on_unlinked_result(&mut self, Message { src, dest, .. }: &Message, now: Time) {
        let link = |src, dest| (Rc::clone(src), Rc::clone(dest));
        let by_peer = self.arrivals.get(&link(src, dest)).map_or(0, |it| it.answered_results);
        let Some(arrivals) = self.arrivals.get_mut(&link(dest, src)) else { return };
        let is_recent = |arrival: Time| now.since(arrival) <= ANSWER_DELAY;
        if arrivals.unanswered_requests > 0 || arrivals.last_request.is_some_and(is_recent) {
            arrivals.unanswered_requests = arrivals.unanswered_requests.saturating_sub(1);
        } else if is_recent(arrivals.last_result) {
            arrivals.answered_results = arrivals.answered_results.saturating_add(1);
            if by_peer > 0 {
                self.last_of_results = Some((now, arrivals.answered_results.min(by_peer), arrivals.first.clone()));
            }
        } else {
            arrivals.answered_results = 0;
        }
    }

    /// Records a message between two nodes.
    pub(super) fn on_send(&mut self, message @ Message { src, dest, header, .. }: &Message, now: Time) {
        if is_result(header) && !is_reply(header) {
            self.on_unlinked_result(message, now);
        }
        let Some(id) = header.msg_id.as_ref().filter(|_| is_reply(header) || !self.chains.is_empty()) else { return };
        let key = (Rc::clone(src), Rc::clone(dest), id.clone());
        if !is_reply(header) {
            // A node that copies each request's `msg_id` into its reply may use the same ID for a request of its own.
            self.chains.remove(&key);
            return;
        }
        let first = AnsweredReply::of(message);
        let chain = self.answered_by(message).map_or(Chain { first, length: 0, results: 0 }, |before| Chain {
            first: before.first.clone(),
            length: before.length.saturating_add(1),
            results: if is_result(header) { before.results.saturating_add(1) } else { 0 },
        });
        if chain.length >= LONG_CHAIN {
            self.first_long.get_or_insert_with(|| chain.first.clone());
        }
        if chain.results > 1 {
            self.last_of_results = Some((now, chain.results, chain.first.clone()));
        }
        with_room(&mut self.chains).insert(key, chain);
    }
}

fn is_reply(header: &Header) -> bool {
    header.is_reply() && !header.replies_to_zero()
}

/// Returns whether a message is an error or an acknowledgment, which ends an exchange and needs no answer.
fn is_result(header: &Header) -> bool {
    header.kind_or_empty() == "error" || header.kind_or_empty().ends_with("_ok")
}
