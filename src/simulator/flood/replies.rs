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

impl Chain {
    /// Returns the chain after one more reply.
    fn extended_by(&self, reply: &Header) -> Self {
        Self {
            first: self.first.clone(),
            length: self.length.saturating_add(1),
            results: if is_result(reply) { self.results.saturating_add(1) } else { 0 },
        }
    }
}

/// An exchange in which two nodes answer each other's [results](is_result) with results.
#[derive(Debug)]
pub(super) struct ResultExchange {
    pub(super) first: AnsweredReply,
    /// The number of results in a row.
    pub(super) length: u32,
    pub(super) last_answer: Time,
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

impl Arrivals {
    /// Decides what prompted a result (an acknowledgment or an error) that the node sends now, and updates the
    /// counters. An unanswered or recent request takes precedence over a recently received result.
    ///
    /// If the node is answering a result, returns how many it has answered in a row. Otherwise returns `None`.
    fn attribute_result(&mut self, now: Time) -> Option<u32> {
        let is_recent = |arrival: Time| now.since(arrival) <= ANSWER_DELAY;
        if self.unanswered_requests > 0 || self.last_request.is_some_and(is_recent) {
            self.unanswered_requests = self.unanswered_requests.saturating_sub(1);
            None
        } else if is_recent(self.last_result) {
            self.answered_results = self.answered_results.saturating_add(1);
            Some(self.answered_results)
        } else {
            // Nothing prompted this result, which ends the series.
            self.answered_results = 0;
            None
        }
    }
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
    /// The exchange in which a result last answered a result.
    pub(super) latest_exchange: Option<ResultExchange>,
}

impl ReplyChains {
    /// Returns whether a message is a reply to a request, or an acknowledgment that has no `in_reply_to`.
    pub(super) fn is_answer(&self, message: &Message) -> bool {
        let is_ack = message.header.kind_or_empty().ends_with("_ok");
        (is_reply(&message.header) || is_ack) && self.answered_by(message).is_none()
    }

    /// Returns the chain whose last reply this message answers.
    fn answered_by(&self, Message { src, dest, header, .. }: &Message) -> Option<&Chain> {
        let id = header.in_reply_to.as_ref()?;
        if self.chains.is_empty() || !is_reply(header) {
            return None;
        }
        self.chains.get(&(Rc::clone(dest), Rc::clone(src), id.clone()))
    }

    /// Records the arrival of a request or a result (an acknowledgment or an error) at a node, so that the node's later
    /// results can be attributed to it.
    ///
    /// This is needed only for results without a `msg_id`, to which no answer can refer. A link is therefore tracked
    /// only once it has carried such a result.
    pub(super) fn on_delivery(&mut self, message: &Message, now: Time) {
        let Message { src, dest, header, .. } = message;
        let lacks_id = header.msg_id.is_none();
        let is_request = !is_result(header);

        if is_request {
            let Some(arrivals) = self.arrivals.get_mut(&link_key(src, dest)) else { return };
            arrivals.last_request = Some(now);
            // Only a request without an ID needs an answer that does not name it.
            if lacks_id {
                arrivals.unanswered_requests = arrivals.unanswered_requests.saturating_add(1);
            }
        } else if lacks_id {
            let arrivals = with_room(&mut self.arrivals).entry(link_key(src, dest)).or_insert_with(|| Arrivals {
                first: AnsweredReply::of(message),
                last_result: now,
                last_request: None,
                unanswered_requests: 0,
                answered_results: 0,
            });
            arrivals.last_result = now;
        }
    }

    /// Records that a node has sent a result (an acknowledgment or an error) that does not name the message it answers.
    ///
    /// A node's streak is the number of results in a row that it has sent in response to its peer's results. If this
    /// result extends the sender's streak and the peer has a streak too, `latest_exchange` is set to their exchange.
    fn on_unlinked_result(&mut self, result: &Message, now: Time) {
        let Message { src: node, dest: peer, .. } = result;
        let peer_streak = self.arrivals.get(&link_key(node, peer)).map_or(0, |it| it.answered_results);
        let Some(arrivals) = self.arrivals.get_mut(&link_key(peer, node)) else { return };
        let Some(node_streak) = arrivals.attribute_result(now) else { return };

        let length = node_streak.min(peer_streak);
        if length > 0 {
            self.latest_exchange = Some(ResultExchange { first: arrivals.first.clone(), length, last_answer: now });
        }
    }

    /// Records a message between two nodes.
    pub(super) fn on_send(&mut self, message: &Message, now: Time) {
        let Message { src, dest, header, .. } = message;
        if is_reply(header) {
            self.on_reply(message, now);
            return;
        }

        if is_result(header) {
            self.on_unlinked_result(message, now);
        }
        // A node that copies each request's `msg_id` into its reply may use the same ID for a request of its own.
        // The answer to that request must not extend the chain of the earlier reply.
        if let Some(id) = &header.msg_id
            && !self.chains.is_empty()
        {
            self.chains.remove(&(Rc::clone(src), Rc::clone(dest), id.clone()));
        }
    }

    /// Adds a reply to its chain, which is a series of replies that each answer the previous one. A reply without a
    /// `msg_id` is ignored, because no later reply can refer to it.
    ///
    /// Also sets `first_long` when a chain first reaches `LONG_CHAIN`, and updates `latest_exchange` if the chain ends
    /// with two or more results (acknowledgments or errors).
    fn on_reply(&mut self, reply: &Message, now: Time) {
        let Message { src, dest, header, .. } = reply;
        let Some(id) = &header.msg_id else { return };
        let chain = match self.answered_by(reply) {
            Some(earlier) => earlier.extended_by(header),
            None => Chain { first: AnsweredReply::of(reply), length: 0, results: 0 },
        };

        if chain.length >= LONG_CHAIN && self.first_long.is_none() {
            self.first_long = Some(chain.first.clone());
        }
        let result_answers_result = chain.results > 1;
        if result_answers_result {
            self.latest_exchange =
                Some(ResultExchange { first: chain.first.clone(), length: chain.results, last_answer: now });
        }
        with_room(&mut self.chains).insert((Rc::clone(src), Rc::clone(dest), id.clone()), chain);
    }
}

fn link_key(sender: &Rc<str>, receiver: &Rc<str>) -> (Rc<str>, Rc<str>) {
    (Rc::clone(sender), Rc::clone(receiver))
}

fn is_reply(header: &Header) -> bool {
    header.is_reply() && !header.replies_to_zero()
}

/// Returns whether a message is an error or an acknowledgment, which ends an exchange and needs no answer.
fn is_result(header: &Header) -> bool {
    header.kind_or_empty() == "error" || header.kind_or_empty().ends_with("_ok")
}
