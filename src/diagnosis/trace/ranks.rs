//! Ranks the events of a run by how much a reader of its first explanation needs them.

use std::collections::{HashMap, HashSet};

use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::network::{Fate, MessageRecord};
use gossip_gloomers_simulator::services::Services;

use super::event::{Event, EventKind};
use super::folding::FoldRole;
use crate::explain::{Evidence, Explanation, Hint, Topic};

/// The maximum number of messages that count as cited by one step, which may name every retry.
const MAX_CITED_PER_STEP: usize = 2;

/// A message follows a request if it reaches or leaves the node within this time. Most timers of nodes are shorter.
const AFTERMATH: Duration = Duration::from_secs(1);

/// The maximum number of messages that follow a request in each direction.
const MAX_FOLLOWERS: usize = 6;

/// The number of messages to and from services that take precedence over the operations that are not cited.
const MAX_CALLS: usize = 16;

/// The number of messages that show how a flood starts.
const FLOOD_START: usize = 8;

/// The reasons to show an event, most important first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    /// The explanation names the message or its operation.
    Cited,
    /// A fault, a crash, or the cause of an exception.
    Incident,
    /// The start of a flood, or a message that reaches a node right after a cited request.
    NearCited,
    /// A request, a reply or a timeout.
    Operation,
    /// A message to or from a service while a request other than a final read is being handled.
    Call,
    /// A message that reaches or leaves a node right after a request.
    Aftermath,
    /// A log line, or a message that was dropped or duplicated.
    Unusual,
    Routine,
}

/// An event's claim to a row. Among events with the same reason, the one with the lower `distance` wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) reason: Reason,
    distance: u64,
}

/// The rank and the role of each event.
pub(super) struct Ranking {
    pub(super) ranks: Vec<Rank>,
    pub(super) roles: Vec<FoldRole>,
}

impl Ranking {
    pub(super) fn of(evidence: &Evidence<'_>, events: &[Event<'_>], first: Option<&Explanation>) -> Self {
        let citations = Citations::of(evidence, first);
        let operations = operations_of_messages(evidence);
        let mut ranking = Self { ranks: Vec::new(), roles: Vec::new() };
        let mut last_step = None;
        for event in events {
            let op = match &event.kind {
                EventKind::Operation { op, .. } => evidence.pair(*op).map(|(begin, _)| begin),
                EventKind::Message(record) => operations.get(&record.id).copied(),
                EventKind::Transfer(_) | EventKind::Log { .. } | EventKind::Incident { .. } => None,
            };
            let is_final = op.is_some_and(is_final);
            let mut reason = own_reason(evidence, event);
            if reason <= Reason::Operation && !is_final {
                last_step = Some(event.at);
            }
            let distance = match op {
                Some(op) => citations.distance(op.time / 1_000),
                None if reason == Reason::Incident => citations.distance(evidence.us(event.at)),
                None => last_step.map_or(u64::MAX, |step| event.at.as_nanos() - step.as_nanos()),
            };
            let is_cited = event.message().is_some_and(|record| citations.messages.contains(&record.id));
            if is_cited || op.is_some_and(|op| citations.ops.contains(&op.index)) {
                reason = Reason::Cited;
            }
            ranking.roles.push(match event.message() {
                Some(record) if is_final && evidence.is_client(&record.src) => FoldRole::FinalRequest,
                Some(_) if is_final => FoldRole::FinalReply,
                // An exception that repeats is folded like any other line.
                _ if reason > Reason::Operation || matches!(event.kind, EventKind::Log { .. }) => FoldRole::Other,
                _ => FoldRole::Pinned,
            });
            ranking.ranks.push(Rank { reason, distance });
        }
        ranking.raise_aftermaths(evidence, events);
        ranking.raise_calls(evidence, events, &citations);
        if let Some(flood) = first.filter(|first| first.topic == Topic::Flood) {
            ranking.raise_flood(evidence, events, flood);
        }
        ranking
    }

    /// Gives an event a row of its own, and at least this rank.
    fn raise(&mut self, index: usize, reason: Reason, distance: usize) {
        self.ranks[index] = self.ranks[index].min(Rank { reason, distance: distance as u64 });
        self.roles[index] = FoldRole::Pinned;
    }

    /// Raises the first message of each type on each link that reaches or leaves a node after a request. Such a message
    /// may look like hundreds of others, and still be the acknowledgment that makes the node forget the request.
    fn raise_aftermaths(&mut self, evidence: &Evidence<'_>, events: &[Event<'_>]) {
        let messages = || events.iter().enumerate().filter_map(|(index, event)| Some((index, event.message()?)));
        for (position, request) in messages().filter(|(_, record)| evidence.is_client(&record.src)) {
            let Some(came) = request.arrivals().next().filter(|_| self.roles[position] == FoldRole::Pinned) else {
                continue;
            };
            let follows = |at: Time, index: usize| (came, position) < (at, index) && at <= came + AFTERMATH;
            let near = || messages().take_while(|(_, it)| it.sent <= came + AFTERMATH);
            let mut incoming: Vec<_> = near()
                .filter(|(_, it)| it.dest == request.dest && !evidence.is_client(&it.src))
                // A message that was under way may be delivered after the request, even at the same instant.
                .filter_map(|(index, it)| {
                    let at = it.arrivals().find(|at| follows(*at, index) || *at == came && it.sent < came)?;
                    Some((at, index, it))
                })
                .collect();
            incoming.sort_by_key(|(at, index, _)| (*at, *index));
            let reason =
                if self.ranks[position].reason == Reason::Cited { Reason::NearCited } else { Reason::Aftermath };
            for (order, index) in first_of_each_kind(incoming.into_iter().map(|(_, index, it)| (index, it))) {
                self.raise(index, reason, order);
            }
            let outgoing = near().filter(|(index, it)| {
                it.src == request.dest && !evidence.is_client(&it.dest) && follows(it.sent, *index)
            });
            for (order, index) in first_of_each_kind(outgoing) {
                self.raise(index, Reason::Aftermath, order);
            }
        }
    }

    /// Raises the calls to services that nodes make for operations. Those of the earliest cited operations come before
    /// the other operations, because they show how two requests interleave.
    fn raise_calls(&mut self, evidence: &Evidence<'_>, events: &[Event<'_>], citations: &Citations) {
        let spans: Vec<_> = (evidence.history.pairs().filter(|(begin, _)| !is_final(begin)))
            .map(|(begin, end)| (begin, begin.time / 1_000..=end.map_or(i64::MAX, |end| end.time / 1_000)))
            .collect();
        let calls = events.iter().enumerate().filter_map(|(index, event)| Some((index, event.message()?)));
        let is_service = |name: &str| Services::NAMES.contains(&name);
        for (order, (index, call)) in calls.filter(|(_, it)| is_service(&it.src) || is_service(&it.dest)).enumerate() {
            let during = spans.iter().filter(|(_, span)| span.contains(&evidence.us(call.sent)));
            if let Some(is_cited) = during.map(|(begin, _)| citations.ops.contains(&begin.index)).max() {
                let reason = if is_cited && order < MAX_CALLS { Reason::NearCited } else { Reason::Call };
                self.ranks[index] = self.ranks[index].min(Rank { reason, distance: order as u64 });
            }
        }
    }

    /// Raises the first messages between servers, starting with the first one of the flood's type.
    fn raise_flood(&mut self, evidence: &Evidence<'_>, events: &[Event<'_>], flood: &Explanation) {
        let messages = events.iter().enumerate().filter_map(|(index, event)| Some((index, event.message()?)));
        let messages = messages.filter(|(_, record)| evidence.is_between_servers(record));
        let cited = flood.steps.iter().flat_map(|step| &step.messages).next();
        let kind = messages.clone().find(|(_, record)| Some(&record.id) == cited).map(|(_, record)| record.kind());
        let start = messages.skip_while(|(_, record)| kind.as_ref().is_some_and(|kind| record.kind() != *kind));
        for (index, _) in start.take(FLOOD_START) {
            self.raise(index, Reason::NearCited, 0);
        }
    }
}

/// Returns whether an operation belongs to the final phase. Kafka's final polls have another mark than final reads.
pub(super) fn is_final(op: &Op) -> bool {
    op.is_final() || op.extra("poll-ms").is_some()
}

/// Returns the first [`MAX_FOLLOWERS`] messages that differ in their link or type, as their order and their index.
fn first_of_each_kind<'a>(messages: impl Iterator<Item = (usize, &'a MessageRecord)>) -> Vec<(usize, usize)> {
    let mut seen = HashSet::new();
    let first = messages.filter(|(_, record)| seen.insert((&record.src, &record.dest, record.kind())));
    first.take(MAX_FOLLOWERS).map(|(index, _)| index).enumerate().collect()
}

/// Returns the reason to show an event that does not depend on other events.
fn own_reason(evidence: &Evidence<'_>, event: &Event<'_>) -> Reason {
    match event.kind {
        EventKind::Incident { .. } => Reason::Incident,
        EventKind::Operation { .. } => Reason::Operation,
        EventKind::Message(record) if !evidence.is_between_servers(record) => Reason::Operation,
        EventKind::Message(record) | EventKind::Transfer(record) => {
            let is_dropped = record.fates.iter().any(|(_, fate)| *fate != Fate::Delivered);
            if is_dropped || record.is_duplicated { Reason::Unusual } else { Reason::Routine }
        }
        EventKind::Log { host, line, .. } => {
            let own = evidence.journal.stderr().iter().filter(|(name, _)| &**name == host);
            let mut ends = own.flat_map(|(_, stderr)| &stderr.traces).flat_map(|(_, it)| [it.first(), it.last()]);
            if ends.any(|end| end.is_some_and(|end| end == line)) { Reason::Incident } else { Reason::Unusual }
        }
    }
}

/// Returns the invocation that each request and reply belongs to, by the ID of the message.
fn operations_of_messages<'a>(evidence: &Evidence<'a>) -> HashMap<u64, &'a Op> {
    let mut operations = HashMap::new();
    for (begin, end) in evidence.history.pairs() {
        let exchange = evidence.exchange(begin, end);
        operations.extend(exchange.requests.iter().chain(&exchange.replies).map(|record| (record.id, begin)));
    }
    operations
}

/// The parts of a run that an explanation names.
#[derive(Default)]
struct Citations {
    messages: HashSet<u64>,
    /// The indices of invocations.
    ops: HashSet<u64>,
    times_us: Vec<i64>,
}

impl Citations {
    fn of(evidence: &Evidence<'_>, explanation: Option<&Explanation>) -> Self {
        let Some(Explanation { steps, hints, .. }) = explanation else { return Self::default() };
        let messages = steps.iter().flat_map(|step| step.messages.iter().copied().take(MAX_CITED_PER_STEP));
        Self {
            messages: messages.chain(hints.iter().flat_map(Hint::messages)).collect(),
            ops: steps.iter().filter_map(|step| Some(evidence.pair(step.op?)?.0.index)).collect(),
            times_us: steps.iter().filter_map(|step| step.time_us).collect(),
        }
    }

    /// Returns the time between an instant and the nearest step of the explanation.
    fn distance(&self, us: i64) -> u64 {
        self.times_us.iter().map(|cited| cited.abs_diff(us)).min().unwrap_or_default()
    }
}
