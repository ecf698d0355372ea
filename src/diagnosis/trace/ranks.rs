//! Ranks the events of a run by how much a reader of its first explanation needs them.

use std::collections::{HashMap, HashSet};

use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::network::{Fate, MessageRecord};

use super::event::{Event, EventKind};
use super::folding::FoldRole;
use super::marks::{Citation, TraceSubject};
use crate::evidence::{Evidence, OpTime as _, RecordExt as _};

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
    /// A marked event, or the start of a cited operation. Such an event is never left out.
    Required,
    /// A fault, a crash, or the cause of an exception.
    Incident,
    /// The start of a flood, the first effects of a fault, or what reaches a node right after a cited request.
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
    pub(super) fn new(evidence: &Evidence<'_>, events: &[Event<'_>], subject: &TraceSubject) -> Self {
        let marked: Vec<_> = events.iter().filter(|event| event.is_marked).collect();
        let cited_ops: HashSet<_> = marked
            .iter()
            .flat_map(|it| &it.cited_ops)
            .filter_map(|index| Some(evidence.operation(*index)?.invocation.index))
            .collect();
        let distance_to_mark = |us| marked.iter().map(|it| evidence.us(it.at).abs_diff(us)).min().unwrap_or_default();
        let operations = operations_of_messages(evidence);
        let mut ranking = Self { ranks: Vec::new(), roles: Vec::new() };
        let (mut last_step, mut begun) = (None, HashSet::new());
        for event in events {
            let op = if let EventKind::Operation { index, .. } = event.kind {
                evidence.operation(index).map(|it| it.invocation)
            } else {
                event.id().and_then(|id| operations.get(&id).copied())
            };
            let is_final = op.is_some_and(is_final);
            let mut reason = own_reason(evidence, event);
            if reason <= Reason::Operation && !is_final {
                last_step = Some(event.at);
            }
            let distance = match op {
                Some(op) => distance_to_mark(op.time_us()),
                None if reason == Reason::Incident => distance_to_mark(evidence.us(event.at)),
                None => last_step.map_or(u64::MAX, |step| event.at.as_nanos() - step.as_nanos()),
            };
            let starts_cited_op = op.is_some_and(|op| cited_ops.contains(&op.index) && begun.insert(op.index));
            if event.is_marked || starts_cited_op {
                reason = Reason::Required;
            }
            ranking.roles.push(match event.message() {
                _ if event.is_marked => FoldRole::Pinned,
                Some(record) if is_final && evidence.is_client(&record.src) => FoldRole::FinalRequest,
                Some(_) if is_final => FoldRole::FinalReply,
                // An exception that repeats is folded like any other line.
                _ if reason > Reason::Operation || matches!(event.kind, EventKind::Log { .. }) => FoldRole::Other,
                _ => FoldRole::Pinned,
            });
            ranking.ranks.push(Rank { reason, distance });
        }
        ranking.raise_aftermaths(evidence, events);
        ranking.raise_calls(evidence, events, &cited_ops);
        ranking.raise_effects(events);
        if subject.is_flood {
            ranking.raise_flood(evidence, events, &subject.citations);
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
                if self.ranks[position].reason == Reason::Required { Reason::NearCited } else { Reason::Aftermath };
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

    /// Raises the first dropped messages of different links and types, and what a node sends next after a late arrival.
    fn raise_effects(&mut self, events: &[Event<'_>]) {
        let records = || events.iter().enumerate().filter_map(|(index, event)| Some((index, event.record()?)));
        let dropped = records().filter(|(_, it)| it.fates.iter().any(|(_, fate)| *fate != Fate::Delivered));
        for (order, index) in first_of_each_kind(dropped) {
            self.ranks[index] = self.ranks[index].min(Rank { reason: Reason::NearCited, distance: order as u64 });
        }
        for (position, event) in events.iter().enumerate().filter(|(_, event)| event.is_marked) {
            if let EventKind::LateArrival { record, .. } = event.kind
                && let Some((index, _)) = records().find(|(index, it)| *index > position && it.src == record.dest)
            {
                self.raise(index, Reason::NearCited, 0);
            }
        }
    }

    /// Raises the calls to services that nodes make for operations. Those of the earliest cited operations come before
    /// the other operations, because they show how two requests interleave.
    fn raise_calls(&mut self, evidence: &Evidence<'_>, events: &[Event<'_>], cited_ops: &HashSet<u64>) {
        let operations: Vec<_> = evidence.operations().filter(|it| !is_final(it.invocation)).collect();
        let calls = events.iter().enumerate().filter_map(|(index, event)| Some((index, event.message()?)));
        for (order, (index, call)) in calls.filter(|(_, it)| it.involves_service()).enumerate() {
            let during = operations.iter().filter(|it| it.span_us().contains(&evidence.us(call.sent)));
            if let Some(is_cited) = during.map(|it| cited_ops.contains(&it.invocation.index)).max() {
                let reason = if is_cited && order < MAX_CALLS { Reason::NearCited } else { Reason::Call };
                self.ranks[index] = self.ranks[index].min(Rank { reason, distance: order as u64 });
            }
        }
    }

    /// Raises the first messages between servers, starting with the first one of the flood's type.
    fn raise_flood(&mut self, evidence: &Evidence<'_>, events: &[Event<'_>], citations: &[Citation]) {
        let messages = events.iter().enumerate().filter_map(|(index, event)| Some((index, event.message()?)));
        let messages = messages.filter(|(_, record)| evidence.is_between_servers(record));
        let cited = messages.clone().find(|(_, record)| citations.contains(&Citation::Message(record.id)));
        let kind = cited.map(|(_, record)| record.kind());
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
        EventKind::LateArrival { .. } => Reason::Unusual,
        EventKind::Operation { .. } => Reason::Operation,
        EventKind::Message(record) if !evidence.is_between_servers(record) => Reason::Operation,
        EventKind::Message(record) | EventKind::Transfer(record) => {
            let is_dropped = record.fates.iter().any(|(_, fate)| *fate != Fate::Delivered);
            if is_dropped || record.is_duplicated { Reason::Unusual } else { Reason::Routine }
        }
        EventKind::Log { host, line, .. } => {
            let mut ends =
                evidence.stderr_of(host).flat_map(|stderr| &stderr.traces).flat_map(|(_, it)| [it.first(), it.last()]);
            if ends.any(|end| end.is_some_and(|end| end == line)) { Reason::Incident } else { Reason::Unusual }
        }
    }
}

/// Returns the invocation that each request and reply belongs to, by the ID of the message.
fn operations_of_messages<'a>(evidence: &Evidence<'a>) -> HashMap<u64, &'a Op> {
    let mut operations = HashMap::new();
    for operation in evidence.operations() {
        let exchange = evidence.exchange(operation);
        operations
            .extend(exchange.requests.iter().chain(&exchange.replies).map(|record| (record.id, operation.invocation)));
    }
    operations
}
