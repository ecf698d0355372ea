//! Pairs each poll's request with its reply, to show which offsets a client asked for and which it got.

use std::collections::HashMap;

use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_simulator::network::MessageRecord;
use serde_json::Value as Json;

use crate::evidence::{Evidence, Exchange};
use crate::excerpt::{Focus, body_excerpt};
use crate::explain::{ExplanationStep, PollExchange, StepFact};

/// The maximum number of characters quoted from a reply.
const MAX_REPLY: usize = 120;

/// A poll of one log.
pub(super) struct Poll<'a> {
    pub(super) exchange: PollExchange,
    /// The invocation time in nanoseconds.
    pub(super) begun: i64,
    /// The completion of the poll.
    pub(super) end: &'a Op,
    reply: &'a MessageRecord,
    /// The offsets in the reply.
    pub(super) returned: Vec<i64>,
}

impl Poll<'_> {
    /// Returns a step with the requested offset and the reply. A long reply keeps the entries around `offset`.
    pub(super) fn step(&self, evidence: &Evidence<'_>, offset: i64) -> ExplanationStep {
        let PollExchange { node, log, request, reply, .. } = &self.exchange;
        let nearest = self.returned.iter().min_by_key(|at| at.abs_diff(offset));
        let focus = Focus::Item { key: Some(log.clone()), value: nearest.map(i64::to_string) };
        let fact =
            StepFact::Polled { poll: self.exchange.clone(), body: body_excerpt(self.reply, MAX_REPLY, &[focus]) };
        fact.step().at(evidence.us(self.reply.sent)).on(node).with([*request, *reply])
    }
}

/// Returns the poll that most clearly should have returned the entry at `offset`, whose send completed at `sent_ns`:
/// the last one that went beyond the offset, or else the last one that started after the send.
pub(super) fn missing<'p, 'a>(polls: &'p [Poll<'a>], offset: i64, sent_ns: i64) -> Option<&'p Poll<'a>> {
    let rank = |poll: &&Poll<'_>| {
        (
            poll.returned.iter().any(|at| *at >= offset) && poll.begun >= sent_ns,
            poll.returned.iter().any(|at| *at > offset),
            poll.begun >= sent_ns,
        )
    };
    let asking = polls.iter().filter(|poll| poll.exchange.from <= offset && poll.end.kind == OpKind::Ok);
    asking.max_by_key(rank).filter(|poll| rank(poll) != (false, false, false))
}

/// Returns the polls that got a reply, grouped by the logs that they asked for.
pub(super) fn by_log<'a>(evidence: &Evidence<'a>) -> HashMap<String, Vec<Poll<'a>>> {
    let mut polls: HashMap<_, Vec<_>> = HashMap::new();
    for operation in evidence.operations().filter(|it| matches!(it.name(), "poll" | "txn")) {
        let Exchange { requests, replies, .. } = evidence.exchange(operation);
        let Some((request, reply)) = requests.iter().zip(replies).find(|(it, _)| it.kind().as_deref() == Some("poll"))
        else {
            continue;
        };
        let (Some(Json::Object(offsets)), Some(logs)) = (request.member("offsets"), reply.member("msgs")) else {
            continue;
        };
        if !reply.header.replies_to(&request.header) {
            continue;
        }
        for (log, from) in offsets {
            let Some(from) = from.as_i64() else { continue };
            let returned = logs[&log].as_array().into_iter().flatten().filter_map(|pair| pair[0].as_i64()).collect();
            let node = request.dest.to_string();
            let exchange = PollExchange { node, log: log.clone(), from, request: request.id, reply: reply.id };
            let poll =
                Poll { exchange, begun: operation.invocation.time, end: operation.last_entry(), reply, returned };
            polls.entry(log).or_default().push(poll);
        }
    }
    polls
}
