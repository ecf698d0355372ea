//! Ranks the events of a run by how much a reader of its first explanation needs them.

use std::collections::{HashMap, HashSet};

use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::network::{Fate, MessageRecord};

use super::event::{Event, EventKind, messages_in, records_in};
use super::folding::FoldRole;
use super::marks::{Citation, TraceSubject};
use crate::evidence::{ClientOp, Evidence, OpTime as _, RecordExt as _};

/// A message follows a request if it reaches or leaves the node within this time. Most timers of nodes are shorter.
const AFTERMATH: Duration = Duration::from_secs(1);

/// The maximum number of messages that follow a request in each direction.
const MAX_FOLLOWERS: usize = 6;

/// The number of messages to and from services that take precedence over the operations that are not cited.
const MAX_CALLS: usize = 16;

/// The number of messages that show how a flood starts.
const FLOOD_START: usize = 8;

/// The distance that wins among the events with the same reason.
const NEAREST: usize = 0;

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
    /// Ranks each event by itself, and then raises the messages that matter because of other events.
    pub(super) fn new(evidence: &Evidence<'_>, events: &[Event<'_>], subject: &TraceSubject) -> Self {
        let cited_invocations = cited_invocations(evidence, events);
        let mut ranking = Self::initial(evidence, events, &cited_invocations);
        ranking.raise_aftermaths(evidence, events);
        ranking.raise_calls(evidence, events, &cited_invocations);
        ranking.raise_drops(events);
        ranking.raise_reactions(events);
        if subject.is_flood {
            ranking.raise_flood(evidence, events, &subject.citations);
        }
        ranking
    }

    /// Ranks each event by its kind and its distance. The marked events and the starts of the cited operations are
    /// required, whatever their kind.
    fn initial(evidence: &Evidence<'_>, events: &[Event<'_>], cited_invocations: &HashSet<u64>) -> Self {
        let invocations = invocations_of_events(evidence, events);
        let cited_starts = first_events_of(cited_invocations, &invocations);

        let mut ranks = ranks_by_kind(evidence, events, &invocations);
        let mut roles = Vec::with_capacity(events.len());
        for (index, (event, rank)) in events.iter().zip(&mut ranks).enumerate() {
            if event.is_marked || cited_starts.contains(&index) {
                rank.reason = Reason::Required;
            }
            roles.push(fold_role(evidence, event, invocations[index], rank.reason));
        }
        Self { ranks, roles }
    }

    /// Gives an event at least this rank.
    fn raise(&mut self, index: usize, reason: Reason, distance: usize) {
        self.ranks[index] = self.ranks[index].min(Rank { reason, distance: distance as u64 });
    }

    /// Gives an event at least this rank, and a row of its own.
    fn raise_and_pin(&mut self, index: usize, reason: Reason, distance: usize) {
        self.raise(index, reason, distance);
        self.roles[index] = FoldRole::Pinned;
    }

    /// Raises the rank of the messages that a node exchanges with other servers right after a client's request, and
    /// pins them so that they are not folded. Only the first message of each type on each link is affected.
    ///
    /// Such a message may look routine and still matter: an acknowledgment may make the node forget the request.
    fn raise_aftermaths(&mut self, evidence: &Evidence<'_>, events: &[Event<'_>]) {
        for (request_index, request) in messages_in(events).filter(|(_, record)| evidence.is_client(&record.src)) {
            // The unmarked requests of the final phase share a row, so the messages after them are not raised.
            let has_own_row = self.roles[request_index] == FoldRole::Pinned;
            if has_own_row && let Some(start) = request.arrivals().next() {
                let aftermath = RequestAftermath { node: &request.dest, request_index, start };
                self.raise_aftermath(evidence, events, &aftermath);
            }
        }
    }

    /// Raises and pins the messages that follow one request. If the request is cited, the incoming ones rank higher.
    fn raise_aftermath(&mut self, evidence: &Evidence<'_>, events: &[Event<'_>], aftermath: &RequestAftermath<'_>) {
        let is_cited = self.ranks[aftermath.request_index].reason == Reason::Required;
        let incoming_reason = if is_cited { Reason::NearCited } else { Reason::Aftermath };
        for (order, index) in aftermath.incoming(evidence, events).into_iter().enumerate() {
            self.raise_and_pin(index, incoming_reason, order);
        }
        for (order, index) in aftermath.outgoing(evidence, events).into_iter().enumerate() {
            self.raise_and_pin(index, Reason::Aftermath, order);
        }
    }

    /// Raises the first dropped messages of different links and types.
    fn raise_drops(&mut self, events: &[Event<'_>]) {
        let dropped = records_in(events).filter(|(_, record)| has_dropped_copy(record));
        for (order, index) in first_of_each_kind(dropped).into_iter().enumerate() {
            self.raise(index, Reason::NearCited, order);
        }
    }

    /// For each marked message that arrived late, finds the next thing that its receiver sent. That event is pinned to
    /// its own row and gets at least the best `NearCited` rank.
    fn raise_reactions(&mut self, events: &[Event<'_>]) {
        for (arrival_index, event) in events.iter().enumerate().filter(|(_, event)| event.is_marked) {
            let EventKind::LateArrival { record: arrived, .. } = event.kind else { continue };
            let reaction = records_in(events).find(|(index, it)| *index > arrival_index && it.src == arrived.dest);
            if let Some((index, _)) = reaction {
                self.raise_and_pin(index, Reason::NearCited, NEAREST);
            }
        }
    }

    /// Raises the rank of each message to or from a service that was sent while a client operation was open.
    ///
    /// If that operation is cited, the message may show how two requests interleave, so it ranks above the uncited
    /// operations. This applies only to the first `MAX_CALLS` service messages of the run.
    fn raise_calls(&mut self, evidence: &Evidence<'_>, events: &[Event<'_>], cited_invocations: &HashSet<u64>) {
        let operations: Vec<_> = evidence.operations().filter(|it| !is_final(it.invocation)).collect();
        let is_cited = |operation: &ClientOp<'_>| cited_invocations.contains(&operation.invocation.index);

        let calls = messages_in(events).filter(|(_, message)| message.involves_service());
        for (order, (index, call)) in calls.enumerate() {
            let sent_us = evidence.us(call.sent);
            let is_open = |operation: &ClientOp<'_>| operation.span_us().contains(&sent_us);
            if order < MAX_CALLS && operations.iter().any(|it| is_open(it) && is_cited(it)) {
                self.raise(index, Reason::NearCited, order);
            } else if operations.iter().any(is_open) {
                self.raise(index, Reason::Call, order);
            }
        }
    }

    /// Makes the trace show how a flood starts: its first [`FLOOD_START`] messages between servers get a high rank and
    /// rows of their own. The flood starts with the first message of the cited type, or with the very first message if
    /// none is cited.
    fn raise_flood(&mut self, evidence: &Evidence<'_>, events: &[Event<'_>], citations: &[Citation]) {
        let server_messages = || messages_in(events).filter(|(_, record)| evidence.is_between_servers(record));
        let first_cited = server_messages().find(|(_, record)| citations.contains(&Citation::Message(record.id)));
        let cited_type = first_cited.map(|(_, record)| record.kind());
        let has_other_type = |record: &MessageRecord| cited_type.as_ref().is_some_and(|cited| record.kind() != *cited);

        let flood = server_messages().skip_while(|(_, record)| has_other_type(record));
        for (index, _) in flood.take(FLOOD_START) {
            self.raise_and_pin(index, Reason::NearCited, NEAREST);
        }
    }
}

/// Returns the indices in the history at which the cited operations were invoked.
fn cited_invocations(evidence: &Evidence<'_>, events: &[Event<'_>]) -> HashSet<u64> {
    let cited_entries = events.iter().flat_map(|event| &event.cited_ops);
    cited_entries.filter_map(|index| evidence.operation(*index)).map(|operation| operation.invocation.index).collect()
}

/// Returns the initial rank of each event: a reason to show it, and a distance that breaks ties. `invocations` holds,
/// for each event, the invocation of its operation, if any.
///
/// For operations and incidents, the distance is the time to the nearest marked event, in microseconds. For other
/// events, it is the time since the latest step of the test, in nanoseconds. A step is an incident, or an operation
/// before the final phase.
fn ranks_by_kind(evidence: &Evidence<'_>, events: &[Event<'_>], invocations: &[Option<&Op>]) -> Vec<Rank> {
    let marks_us: Vec<_> = events.iter().filter(|it| it.is_marked).map(|it| evidence.us(it.at)).collect();
    let us_to_nearest_mark = |us| marks_us.iter().map(|mark_us| mark_us.abs_diff(us)).min().unwrap_or_default();

    let mut ranks = Vec::with_capacity(events.len());
    let mut last_step = None;
    for (event, invocation) in events.iter().zip(invocations) {
        let reason = own_reason(evidence, event);
        let is_step = matches!(reason, Reason::Incident | Reason::Operation) && !invocation.is_some_and(is_final);
        if is_step {
            last_step = Some(event.at);
        }

        let distance = match invocation {
            Some(invocation) => us_to_nearest_mark(invocation.time_us()),
            None if reason == Reason::Incident => us_to_nearest_mark(evidence.us(event.at)),
            None => ns_since_step(event, last_step),
        };
        ranks.push(Rank { reason, distance });
    }
    ranks
}

/// Returns the time from an earlier step to an event. An event before the first step gets the greatest distance.
fn ns_since_step(event: &Event<'_>, step: Option<Time>) -> u64 {
    step.map_or(u64::MAX, |step| event.at.as_nanos() - step.as_nanos())
}

/// Returns whether an operation belongs to the final phase. Kafka's final polls have another mark than final reads.
pub(super) fn is_final(op: &Op) -> bool {
    op.is_final() || op.extra("poll-ms").is_some()
}

/// The time of [`AFTERMATH`] from the arrival of a client's request at a node.
struct RequestAftermath<'a> {
    node: &'a str,
    request_index: usize,
    start: Time,
}

impl RequestAftermath<'_> {
    fn end(&self) -> Time {
        self.start + AFTERMATH
    }

    /// Returns whether a time of the event with this index is in the aftermath. The index breaks a tie with the start.
    fn is_in_period(&self, time: Time, index: usize) -> bool {
        (self.start, self.request_index) < (time, index) && time <= self.end()
    }

    /// Returns the indices of the first messages of each link and type that reach the node from other servers.
    fn incoming(&self, evidence: &Evidence<'_>, events: &[Event<'_>]) -> Vec<usize> {
        let mut received: Vec<_> = messages_in(events)
            .take_while(|(_, it)| it.sent <= self.end())
            .filter(|(_, it)| &*it.dest == self.node && !evidence.is_client(&it.src))
            .filter_map(|(index, message)| Some((self.first_arrival(message, index)?, index, message)))
            .collect();
        received.sort_by_key(|(arrival, ..)| *arrival);
        first_of_each_kind(received.into_iter().map(|(_, index, message)| (index, message)))
    }

    /// Returns the first arrival of a message during the aftermath. `index` is that of the message's event.
    fn first_arrival(&self, message: &MessageRecord, index: usize) -> Option<Time> {
        // A message that was under way may be delivered after the request, even at the same instant.
        let was_under_way = message.sent < self.start;
        message
            .arrivals()
            .find(|&arrival| self.is_in_period(arrival, index) || (was_under_way && arrival == self.start))
    }

    /// Returns the indices of the first messages of each link and type that the node sends to other servers.
    fn outgoing(&self, evidence: &Evidence<'_>, events: &[Event<'_>]) -> Vec<usize> {
        let sent = messages_in(events)
            .take_while(|(_, it)| it.sent <= self.end())
            .filter(|(_, it)| &*it.src == self.node && !evidence.is_client(&it.dest))
            .filter(|(index, it)| self.is_in_period(it.sent, *index));
        first_of_each_kind(sent)
    }
}

/// Returns the indices of the first [`MAX_FOLLOWERS`] messages that differ in their link or type.
fn first_of_each_kind<'a>(messages: impl Iterator<Item = (usize, &'a MessageRecord)>) -> Vec<usize> {
    let mut seen = HashSet::new();
    let mut indices = Vec::new();
    for (index, record) in messages {
        let is_new = seen.insert((&record.src, &record.dest, record.kind()));
        if is_new {
            indices.push(index);
        }
        if indices.len() == MAX_FOLLOWERS {
            break;
        }
    }
    indices
}

/// Decides how an event may be folded. `invocation` is that of the operation to which the event belongs.
fn fold_role(evidence: &Evidence<'_>, event: &Event<'_>, invocation: Option<&Op>, reason: Reason) -> FoldRole {
    if event.is_marked {
        return FoldRole::Pinned;
    }
    if invocation.is_some_and(is_final)
        && let Some(message) = event.message()
    {
        return if evidence.is_client(&message.src) { FoldRole::FinalRequest } else { FoldRole::FinalReply };
    }

    // An exception is important, but if it repeats, it is folded like any other log line.
    let is_important = reason <= Reason::Operation;
    if is_important && !event.is_log() { FoldRole::Pinned } else { FoldRole::Other }
}

/// Returns the reason to show an event, judging the event on its own. Its context may raise its rank later.
fn own_reason(evidence: &Evidence<'_>, event: &Event<'_>) -> Reason {
    match event.kind {
        EventKind::Incident { .. } => Reason::Incident,
        EventKind::Operation { .. } => Reason::Operation,
        EventKind::Message(record) if !evidence.is_between_servers(record) => Reason::Operation,
        EventKind::Message(record) | EventKind::Transfer(record) => {
            if has_dropped_copy(record) || record.is_duplicated { Reason::Unusual } else { Reason::Routine }
        }
        EventKind::Log { host, line, .. } if starts_or_ends_stack_trace(evidence, host, line) => Reason::Incident,
        EventKind::Log { .. } | EventKind::LateArrival { .. } => Reason::Unusual,
    }
}

fn has_dropped_copy(record: &MessageRecord) -> bool {
    record.fates.iter().any(|(_, fate)| *fate != Fate::Delivered)
}

fn starts_or_ends_stack_trace(evidence: &Evidence<'_>, host: &str, line: &str) -> bool {
    let is_line = |other: &String| other == line;
    let mut traces = evidence.stderr_of(host).flat_map(|stderr| &stderr.traces);
    traces.any(|(_, lines)| lines.first().is_some_and(is_line) || lines.last().is_some_and(is_line))
}

/// Returns, for each event, the invocation of the operation that it belongs to.
fn invocations_of_events<'a>(evidence: &Evidence<'a>, events: &[Event<'_>]) -> Vec<Option<&'a Op>> {
    let mut by_message_id = HashMap::new();
    for operation in evidence.operations() {
        let exchange = evidence.exchange(operation);
        for message in exchange.requests.iter().chain(&exchange.replies) {
            by_message_id.insert(message.id, operation.invocation);
        }
    }

    let invocation_of = |event: &Event<'_>| {
        if let EventKind::Operation { index, .. } = event.kind {
            evidence.operation(index).map(|it| it.invocation)
        } else {
            by_message_id.get(&event.id()?).copied()
        }
    };
    events.iter().map(invocation_of).collect()
}

/// Returns the index of the first event of each `wanted` invocation. `invocations` has an entry for each event.
fn first_events_of(wanted: &HashSet<u64>, invocations: &[Option<&Op>]) -> Vec<usize> {
    let first_event = |index: &u64| invocations.iter().position(|it| it.is_some_and(|op| op.index == *index));
    wanted.iter().filter_map(first_event).collect()
}
