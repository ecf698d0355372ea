//! Collects the events of a run, and puts them into one order.
//!
//! Without latency and jitter, much happens at one instant. The messages of an instant are in the order of their IDs.
//! Together with the socket transfers they form the *wire*, and every other event gets a *slot*: the index of the
//! record on the wire that it precedes.

use std::collections::HashMap;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::cluster::crash_output::call_stack_lines;
use gossip_gloomers_simulator::network::{
    CrashRecord, Header, MessageRecord, MuteRecord, Stderr, StepEffect, TruncationTimes,
};

use super::echoes::Echoes;
use super::event::{Event, EventKind, MIN_AGE_OF_OLD_MESSAGE, MIN_NOTABLE_DELAY, involves, is_ignored};
use super::faults;
use super::wire::{Wire, WireEntry};
use crate::evidence::{ClientOp, Evidence};
use crate::words::counted;

struct SlottedEvent<'a> {
    slot: usize,
    event: Event<'a>,
}

impl<'a> SlottedEvent<'a> {
    const fn new(slot: usize, at: Time, kind: EventKind<'a>) -> Self {
        Self { slot, event: Event::new(at, kind) }
    }

    /// Creates an incident that follows all records of its instant. Without a `host`, it concerns every host.
    fn incident(wire: &Wire<'_>, at: Time, host: Option<&str>, text: String) -> Self {
        let hosts = Vec::from_iter(host.map(str::to_owned));
        Self::new(wire.instant(at).end, at, EventKind::Incident { hosts, text })
    }
}

/// Returns the events in order, without the log lines that repeat a message.
pub(super) fn collect<'a>(evidence: &Evidence<'a>) -> Vec<Event<'a>> {
    let wire = Wire::new(evidence);

    // The sort is stable, so the events of one slot stay in this order, which ends with the slot's own record.
    let mut slotted = history_events(evidence, &wire);
    slotted.extend(evidence.journal.records().iter().filter_map(|record| late_arrival(evidence, &wire, record)));
    for (host, stderr) in evidence.journal.stderr() {
        slotted.extend(log_events(&wire, host, stderr));
    }
    slotted.extend(evidence.journal.mutes().iter().map(|mute| mute_incident(&wire, mute)));
    slotted.extend(evidence.journal.crashes().iter().map(|crash| crash_incident(&wire, crash)));
    slotted.extend(journal_truncations(evidence, &wire));
    slotted.extend(stderr_truncations(evidence, &wire));
    slotted.extend(wire_events(&wire));
    slotted.sort_by_key(|it| (it.event.at, it.slot));

    let mut events: Vec<_> = slotted.into_iter().map(|it| it.event).collect();
    flag_setup_messages(evidence, &mut events);
    flag_setup_logs(evidence, &mut events);
    events
}

/// Returns an event for each message and each transfer.
fn wire_events<'a>(wire: &Wire<'a>) -> impl Iterator<Item = SlottedEvent<'a>> {
    wire.entries.iter().enumerate().map(|(slot, &WireEntry { record, is_transfer })| {
        let kind = if is_transfer { EventKind::Transfer(record) } else { EventKind::Message(record) };
        SlottedEvent::new(slot, record.sent, kind)
    })
}

/// Sets `is_setup` for each `init` and `topology` request, and for the node's next message to that client if it is the
/// matching `_ok` reply. Any other reply may be the bug, so it is not flagged. The events must be in order.
fn flag_setup_messages(evidence: &Evidence<'_>, events: &mut [Event<'_>]) {
    let mut open_requests = HashMap::new();
    for event in events {
        let Some(MessageRecord { src, dest, header, .. }) = event.record() else { continue };
        if evidence.is_client(src) && matches!(header.kind_or_empty(), "init" | "topology") {
            open_requests.insert((src, dest), header);
            event.is_setup = true;
        } else {
            let closed_request = open_requests.remove(&(dest, src));
            event.is_setup = closed_request.is_some_and(|request| is_ok_reply(header, request));
        }
    }
}

fn is_ok_reply(reply: &Header, request: &Header) -> bool {
    reply.replies_to(request) && reply.kind_or_empty().strip_suffix("_ok") == Some(request.kind_or_empty())
}

/// Sets `is_setup` for the log lines that precede both the end of the setup and the first step of the test.
/// The events must be in order, and the setup messages among them must already be flagged.
fn flag_setup_logs(evidence: &Evidence<'_>, events: &mut [Event<'_>]) {
    let history_start = evidence.time(0);
    let last_setup_message = events.iter().rfind(|event| event.is_setup);
    let setup_end = last_setup_message.map_or(history_start, |event| event.at.max(history_start));

    for event in events.iter_mut().take_while(|event| event.at <= setup_end && !is_test_step(evidence, event)) {
        if event.is_log() {
            event.is_setup = true;
        }
    }
}

/// Returns whether an event is an operation, an incident, or a message to or from a client outside the setup.
fn is_test_step(evidence: &Evidence<'_>, event: &Event<'_>) -> bool {
    match event.kind {
        EventKind::Message(record) => !event.is_setup && !evidence.is_between_servers(record),
        EventKind::Transfer(_) | EventKind::LateArrival { .. } | EventKind::Log { .. } => false,
        EventKind::Operation { .. } | EventKind::Incident { .. } => true,
    }
}

/// Returns the last arrival of a message that was postponed by a step or repeated, if it came late enough.
fn late_arrival<'a>(evidence: &Evidence<'a>, wire: &Wire<'a>, record: &'a MessageRecord) -> Option<SlottedEvent<'a>> {
    let causes_late_arrival = |effect| matches!(effect, StepEffect::Postponed | StepEffect::Duplicated);
    let min_delay = if evidence.step_effects(record.id).any(causes_late_arrival) || evidence.has_copy_past_cut(record) {
        MIN_NOTABLE_DELAY
    } else if record.is_duplicated {
        MIN_AGE_OF_OLD_MESSAGE
    } else {
        return None;
    };
    let times: Vec<_> = std::iter::once(record.sent).chain(record.arrivals()).collect();
    let [.., previous, last_arrival] = times[..] else { return None };
    if last_arrival.since(previous) < min_delay {
        return None;
    }

    let kind = EventKind::LateArrival { record, is_repeat: record.arrivals().count() > 1 };
    Some(SlottedEvent::new(wire.instant(last_arrival).start, last_arrival, kind))
}

/// Returns the faults, the operations of client programs, and the failures that no reply shows, in history order.
fn history_events<'a>(evidence: &Evidence<'a>, wire: &Wire<'a>) -> Vec<SlottedEvent<'a>> {
    let mut faults_by_position = faults::incidents_by_position(evidence);
    let mut placer = HistoryPlacer { evidence, wire, slot: 0, events: Vec::new() };
    for (position, op) in evidence.history.ops().iter().enumerate() {
        placer.advance_to(wire.instant(evidence.time_of(op)).start);
        if op.is_client() {
            placer.place_client_entry(op, position);
        } else {
            let faults = faults_by_position.remove(&position).unwrap_or_default();
            for fault in faults {
                placer.push(op, fault);
            }
        }
    }
    placer.events
}

/// Assigns slots to the entries of the history.
struct HistoryPlacer<'w, 'a> {
    evidence: &'w Evidence<'a>,
    wire: &'w Wire<'a>,
    /// The slot of the next event. It never decreases, so the events stay in history order.
    slot: usize,
    events: Vec<SlottedEvent<'a>>,
}

impl<'a> HistoryPlacer<'_, 'a> {
    fn advance_to(&mut self, slot: usize) {
        self.slot = self.slot.max(slot);
    }

    fn push(&mut self, op: &Op, kind: EventKind<'a>) {
        self.events.push(SlottedEvent::new(self.slot, self.evidence.time_of(op), kind));
    }

    fn push_operation(&mut self, client: &'a str, op: &Op, parts: Vec<String>) {
        self.push(op, EventKind::Operation { client, node: self.evidence.node_of(op), index: op.index, parts });
    }

    /// Places a client's entry `op`, which has this position in the history, unless it belongs to no operation.
    fn place_client_entry(&mut self, op: &Op, position: usize) {
        let Some(operation) = self.evidence.operation(op.index) else { return };
        match self.evidence.client_of(op) {
            Some(program) => self.place_program_entry(program, position),
            None => self.place_built_in_entry(op, operation),
        }
    }

    /// Adds the entry of a client program at this position in the history.
    fn place_program_entry(&mut self, client: &'a str, position: usize) {
        let op = &self.evidence.history.ops()[position];
        if op.kind != OpKind::Invoke
            && let Some(slot) = self.completion_slot(client, position)
        {
            self.advance_to(slot);
        }
        self.push_operation(client, op, describe_operation(client, op));
    }

    /// Returns the slot for the completion at this position in the history: after the records that were sent to the
    /// client in the same instant. Returns `None` if no such record lies ahead.
    fn completion_slot(&self, client: &str, position: usize) -> Option<usize> {
        let completion = self.evidence.history.ops().get(position)?;
        let to_client = self.wire.indices_at(self.evidence.time_of(completion), |it| &*it.dest == client);
        let mut ahead = to_client.filter(|index| *index >= self.slot);

        let preceding_record = if self.continues_at_once(client, position) {
            // Any record but the first may belong to the client's next operation.
            ahead.next()?
        } else {
            ahead.next_back()?
        };
        Some(preceding_record + 1)
    }

    /// Returns whether the entry at this position of the history is followed by one of `client` in the same instant.
    fn continues_at_once(&self, client: &str, position: usize) -> bool {
        let entries = self.evidence.history.ops();
        let instant = entries[position].time;
        let rest_of_instant = entries[position + 1..].iter().take_while(|later| later.time == instant);
        rest_of_instant.filter_map(|later| self.evidence.client_of(later)).any(|name| name == client)
    }

    /// Advances past the request or the reply that shows the entry `op` of a built-in client. Adds an event only for a
    /// failure that no reply shows.
    fn place_built_in_entry(&mut self, op: &Op, operation: ClientOp<'a>) {
        let exchange = self.evidence.exchange(operation);
        let message = if op.kind == OpKind::Invoke { exchange.requests.first() } else { exchange.replies.last() };
        if let Some(message) = message
            && let Some(slot) = self.wire.slot_after(message, self.evidence.time_of(op))
        {
            self.advance_to(slot);
        }

        if let Some(request) = exchange.requests.last()
            && let Some(failure) = describe_failure(request, op)
        {
            self.push_operation(&request.src, op, vec![failure]);
        }
    }
}

/// Describes an entry that a client program recorded, in parts that are cut separately.
fn describe_operation(client: &str, op: &Op) -> Vec<String> {
    let mut parts = vec![format!("{client} {}: {}", op.kind.name(), op.f)];
    if op.value != Value::Nil {
        parts.extend([" ".to_owned(), op.value.to_json()]);
    }
    if let Some(error) = &op.error {
        parts.extend([", error ".to_owned(), error.to_json()]);
    }
    parts
}

/// Describes how a built-in client's operation failed, unless an error reply shows that.
fn describe_failure(request: &MessageRecord, completion: &Op) -> Option<String> {
    let error = completion.error.as_ref()?;
    let MessageRecord { src: client, dest: node, .. } = request;
    let kind = request.kind().unwrap_or_else(|| completion.f.to_string());
    if error.as_keyword() == Some("net-timeout") {
        return Some(format!("{client} times out: no reply to its `{kind}` from {node}"));
    }
    let exception = completion.extra("exception")?.get("cause")?.as_str()?;
    Some(format!("{client} gives up its `{kind}` to {node}: {exception}"))
}

/// A line of stderr.
struct TimedLine<'a> {
    index: usize,
    at: Time,
    text: &'a str,
}

impl<'a> TimedLine<'a> {
    fn all_in(stderr: &'a Stderr) -> Vec<Self> {
        let lines = stderr.times.iter().zip(stderr.text.lines());
        lines.enumerate().map(|(index, (&at, text))| Self { index, at, text }).collect()
    }
}

/// The slots that the lines of a host's stderr can take within one instant.
struct LogSlots {
    /// The slots of the messages that the host sent.
    sends: Vec<usize>,
    /// The slot after everything that the host sent and was sent.
    after_all: usize,
}

impl LogSlots {
    fn new(wire: &Wire<'_>, host: &str, at: Time) -> Self {
        Self { sends: wire.sends_at(at, host), after_all: wire.slot_after_all(at, |record| involves(record, host)) }
    }

    /// Returns the slot of the first message that the host sent after a line. If there is none in this instant, or the
    /// run did not record which it is, the line follows all of the host's messages.
    fn slot_of(&self, stderr: &Stderr, line: &TimedLine<'_>) -> usize {
        let Some(&earlier_sends) = stderr.printed_before.get(line.index) else { return self.after_all };
        let next_send = self.sends.get(earlier_sends as usize);
        next_send.copied().unwrap_or(self.after_all)
    }
}

/// Returns the lines of a host's stderr that do not repeat a message.
fn log_events<'a>(wire: &Wire<'a>, host: &'a str, stderr: &'a Stderr) -> Vec<SlottedEvent<'a>> {
    let echoes = Echoes::new(stderr, wire.messages().filter(|record| involves(record, host)));
    let is_call_stack = call_stack_lines(&stderr.text);

    let mut events = Vec::new();
    for simultaneous in TimedLine::all_in(stderr).chunk_by(|line, next| line.at == next.at) {
        let slots = LogSlots::new(wire, host, simultaneous[0].at);
        for line in simultaneous.iter().filter(|line| !echoes.is_echo(line.text)) {
            let kind = EventKind::Log { host, line: line.text, is_call_stack: is_call_stack[line.index] };
            events.push(SlottedEvent::new(slots.slot_of(stderr, line), line.at, kind));
        }
    }
    events
}

/// Returns the incident for a mute, placed before the messages that were ignored because of it.
fn mute_incident<'a>(wire: &Wire<'a>, mute: &MuteRecord) -> SlottedEvent<'a> {
    let text = format!("{} is muted (ignored) for an invalid line ({}): {}", mute.node, mute.reason, mute.line);
    let incident = SlottedEvent::incident(wire, mute.at, Some(&mute.node), text);
    let first_ignored = wire.indices_at(mute.at, |it| it.src == mute.node && is_ignored(it)).next();
    SlottedEvent { slot: first_ignored.unwrap_or(incident.slot), ..incident }
}

fn crash_incident<'a>(wire: &Wire<'a>, crash: &CrashRecord) -> SlottedEvent<'a> {
    let text = format!("{} crashes ({})", crash.node, crash.status);
    SlottedEvent::incident(wire, crash.at, Some(&crash.node), text)
}

/// Returns an incident for each category of traffic that the journal stopped recording.
fn journal_truncations<'a>(evidence: &Evidence<'a>, wire: &Wire<'a>) -> Vec<SlottedEvent<'a>> {
    let journal = evidence.journal;
    let TruncationTimes { clients, servers } = journal.truncated_at();
    let transfers = if journal.are_transfers_truncated() { journal.transfers().last().map(|it| it.sent) } else { None };
    let ends =
        [(clients, "messages of clients"), (servers, "messages between servers"), (transfers, "socket transfers")];

    let mut events = Vec::new();
    for (end, category) in ends {
        let Some(end) = end else { continue };
        let text = format!("the journal is full, and has no later {category}");
        events.push(SlottedEvent::incident(wire, end, None, text));
    }
    events
}

/// Returns an incident for each host whose last lines of stderr were not recorded.
fn stderr_truncations<'a>(evidence: &Evidence<'a>, wire: &Wire<'a>) -> Vec<SlottedEvent<'a>> {
    let mut events = Vec::new();
    for (host, stderr) in evidence.journal.stderr() {
        if stderr.left > 0
            && let Some(&end) = stderr.times.last()
        {
            let text = format!("the journal lacks the last {} of {host}'s stderr", counted(stderr.left, "line"));
            events.push(SlottedEvent::incident(wire, end, Some(host), text));
        }
    }
    events
}
