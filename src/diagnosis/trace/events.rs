//! Collects the events of a run, and puts them into one order.
//!
//! Without latency and jitter, much happens at one instant. The messages of an instant are in the order of their IDs.
//! Together with the socket transfers they form the *wire*, and every other event gets a *slot*: the index of the
//! record on the wire that it precedes.

use std::collections::HashMap;
use std::ops::Range;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::cluster::crash_output::call_stack_lines;
use gossip_gloomers_simulator::network::{Fate, Header, MessageRecord, Stderr, StepEffect, TruncationTimes};

use super::echoes::Echoes;
use super::event::{Event, EventKind, MIN_NOTABLE_DELAY};
use super::faults;
use crate::evidence::Evidence;
use crate::words::counted;

/// An event and its slot.
type Slotted<'a> = (usize, Event<'a>);

/// Returns the events in order, without the log lines that repeat a message.
pub(super) fn collect<'a>(evidence: &Evidence<'a>) -> Vec<Event<'a>> {
    let wire = Wire::of(evidence);
    let mut all = of_history(evidence, &wire);
    all.extend(late_arrivals(evidence, &wire));
    for (host, stderr) in evidence.journal.stderr() {
        all.extend(of_stderr(&wire, host, stderr));
    }
    all.extend(incidents(evidence, &wire));
    let (mut setup, mut setup_end) = (SetupRequests::default(), evidence.time(0));
    for (index, &(record, is_transfer)) in wire.0.iter().enumerate() {
        let is_setup = setup.includes(evidence, record);
        if is_setup {
            setup_end = setup_end.max(record.sent);
        }
        let kind = if is_transfer { EventKind::Transfer(record) } else { EventKind::Message(record) };
        all.push((index, Event { is_setup, ..Event::new(record.sent, kind) }));
    }
    // The sort is stable, so a record follows the events in its slot.
    all.sort_by_key(|(slot, event)| (event.at, *slot));
    let mut events: Vec<_> = all.into_iter().map(|(_, event)| event).collect();
    let is_step = |event: &Event<'_>| match event.kind {
        EventKind::Message(record) => !event.is_setup && !evidence.is_between_servers(record),
        EventKind::Transfer(_) | EventKind::LateArrival { .. } | EventKind::Log { .. } => false,
        EventKind::Operation { .. } | EventKind::Incident { .. } => true,
    };
    for event in events.iter_mut().take_while(|event| event.at <= setup_end && !is_step(event)) {
        event.is_setup |= matches!(event.kind, EventKind::Log { .. });
    }
    events
}

/// The `init` and `topology` requests that await their replies, by client and node.
#[derive(Default)]
struct SetupRequests<'a>(HashMap<[&'a str; 2], &'a Header>);

impl<'a> SetupRequests<'a> {
    /// Returns whether the next message is such a request or its proper reply. Any other `topology_ok` may be the bug.
    fn includes(
        &mut self,
        evidence: &Evidence<'_>,
        MessageRecord { src, dest, header, .. }: &'a MessageRecord,
    ) -> bool {
        if evidence.is_client(src) && matches!(header.kind_or_empty(), "init" | "topology") {
            self.0.insert([src, dest], header);
            return true;
        }
        self.0.remove(&[&**dest, &**src]).is_some_and(|request| {
            header.replies_to(request) && header.kind_or_empty().strip_suffix("_ok") == Some(request.kind_or_empty())
        })
    }
}

/// Returns the last arrival of each message that a step postponed or repeated, unless it directly follows the previous
/// event of that message.
fn late_arrivals<'a>(evidence: &Evidence<'a>, wire: &Wire<'a>) -> Vec<Slotted<'a>> {
    let arrival = |record: &'a MessageRecord| {
        evidence.step_effects(record.id).find(|it| matches!(it, StepEffect::Postponed | StepEffect::Duplicated))?;
        let times: Vec<_> = std::iter::once(record.sent).chain(record.arrivals()).collect();
        let [.., previous, at] = times[..] else { return None };
        let kind = EventKind::LateArrival { record, is_repeat: record.arrivals().count() > 1 };
        (at.since(previous) >= MIN_NOTABLE_DELAY).then(|| (wire.instant(at).start, Event::new(at, kind)))
    };
    evidence.journal.records().iter().filter_map(arrival).collect()
}

/// The messages and the socket transfers in the order of sending, each with whether it is a transfer.
struct Wire<'a>(Vec<(&'a MessageRecord, bool)>);

impl<'a> Wire<'a> {
    /// Transfers are not numbered together with messages. They go before the first reply to a client in their instant,
    /// because that reply may depend on them.
    fn of(evidence: &Evidence<'a>) -> Self {
        let journal = evidence.journal;
        let mut first_replies = HashMap::new();
        for reply in journal.records().iter().filter(|record| evidence.is_client(&record.dest)) {
            first_replies.entry(reply.sent.as_nanos()).or_insert(reply.id);
        }
        let messages = journal.records().iter().chain(journal.ignored_messages()).map(|record| (record, false));
        let mut all: Vec<_> = messages.chain(journal.transfers().iter().map(|record| (record, true))).collect();
        all.sort_by_key(|&(record, is_transfer)| {
            let reply = first_replies.get(&record.sent.as_nanos()).filter(|_| is_transfer);
            (record.sent, reply.copied().unwrap_or(record.id), !is_transfer)
        });
        Self(all)
    }

    /// Returns the indices of the records that were sent at an instant.
    fn instant(&self, at: Time) -> Range<usize> {
        self.0.partition_point(|(it, _)| it.sent < at)..self.0.partition_point(|(it, _)| it.sent <= at)
    }

    /// Returns the indices of the records of an instant that pass a test.
    fn find(&self, at: Time, test: impl Fn(&MessageRecord) -> bool) -> impl DoubleEndedIterator<Item = usize> {
        self.instant(at).filter(move |index| test(self.0[*index].0))
    }
}

/// Returns the faults, the operations of client programs, and the failures that no reply shows, in history order.
fn of_history<'a>(evidence: &Evidence<'a>, wire: &Wire<'a>) -> Vec<Slotted<'a>> {
    let ops = evidence.history.ops();
    let mut faults = faults::rows(evidence);
    let (mut events, mut slot) = (Vec::new(), 0);
    for (position, op) in ops.iter().enumerate() {
        let at = evidence.time_of(op);
        slot = wire.instant(at).start.max(slot);
        if !op.is_client() {
            events.extend(faults.remove(&position).into_iter().flatten().map(|kind| (slot, Event::new(at, kind))));
            continue;
        }
        let Some(operation) = evidence.operation(op.index) else { continue };
        let node = evidence.node_of(op);
        let described = if let Some(client) = evidence.client_of(op) {
            let mut later = ops[position + 1..].iter().take_while(|later| later.time == op.time);
            let goes_on = later.any(|later| evidence.client_of(later) == Some(client));
            if op.kind != OpKind::Invoke {
                // If the client invokes again at once, its traffic cannot be divided between the two operations.
                let mut received = wire.find(at, |it| *it.dest == **client).filter(|index| *index >= slot);
                slot = if goes_on { received.next() } else { received.next_back() }.map_or(slot, |index| index + 1);
            }
            Some((&**client, describe_operation(client, op)))
        } else {
            let exchange = evidence.exchange(operation);
            let last = if op.kind == OpKind::Invoke { exchange.requests.first() } else { exchange.replies.last() };
            let index = last.and_then(|last| wire.find(at, |it| it.id == last.id).next());
            slot = index.map_or(slot, |index| slot.max(index + 1));
            exchange.requests.last().and_then(|request| Some((&*request.src, vec![describe_failure(request, op)?])))
        };
        if let Some((client, parts)) = described {
            let kind = EventKind::Operation { hosts: [client, node], index: op.index, parts };
            events.push((slot, Event::new(at, kind)));
        }
    }
    events
}

/// Describes an entry that a client program recorded.
fn describe_operation(client: &str, op: &Op) -> Vec<String> {
    let value = (op.value != Value::Nil).then(|| [" ".to_owned(), op.value.to_json()]);
    let error = op.error.as_ref().map(|error| [", error ".to_owned(), error.to_json()]);
    let start = format!("{client} {}: {}", op.kind.name(), op.f);
    std::iter::once(start).chain(value.into_iter().chain(error).flatten()).collect()
}

/// Describes how a built-in client's operation failed, unless an error reply shows that.
fn describe_failure(request: &MessageRecord, completion: &Op) -> Option<String> {
    let (error, MessageRecord { src: client, dest: node, .. }) = (completion.error.as_ref()?, request);
    let kind = request.kind().unwrap_or_else(|| completion.f.to_string());
    if error.as_keyword() == Some("net-timeout") {
        return Some(format!("{client} times out: no reply to its `{kind}` from {node}"));
    }
    let exception = completion.extra("exception")?.get("cause")?.as_str()?;
    Some(format!("{client} gives up its `{kind}` to {node}: {exception}"))
}

/// Returns the lines of a host's stderr that do not repeat a message.
///
/// A line goes before the next message that the host sent in the same instant. If there is none, or the run did not
/// record which it is, the line follows everything that the host sent and was sent in that instant.
fn of_stderr<'a>(wire: &Wire<'a>, host: &'a str, stderr: &'a Stderr) -> Vec<Slotted<'a>> {
    let is_own = |record: &MessageRecord| &*record.src == host || &*record.dest == host;
    let messages = wire.0.iter().filter(|(record, is_transfer)| !is_transfer && is_own(record));
    let echoes = Echoes::new(stderr, messages.map(|(record, _)| *record));
    let lines: Vec<_> = stderr.times.iter().zip(stderr.text.lines()).enumerate().collect();
    let (mut events, call_stack) = (Vec::new(), call_stack_lines(&stderr.text));
    for at_once in lines.chunk_by(|(_, (one, _)), (_, (other, _))| one == other) {
        let (_, (&at, _)) = at_once[0];
        let sent: Vec<_> = wire.find(at, |it| &*it.src == host).filter(|index| !wire.0[*index].1).collect();
        let end = wire.find(at, is_own).next_back().map_or(wire.instant(at).start, |last| last + 1);
        for &(number, (_, line)) in at_once.iter().filter(|(_, (_, line))| !echoes.is_echo(line)) {
            let next = stderr.printed_before.get(number).and_then(|count| sent.get(*count as usize));
            let kind = EventKind::Log { host, line, is_call_stack: call_stack[number] };
            events.push((next.copied().unwrap_or(end), Event::new(at, kind)));
        }
    }
    events
}

/// Returns the mutes, the crashes, and the moments from which the run was not recorded in full.
fn incidents<'a>(evidence: &Evidence<'a>, wire: &Wire<'a>) -> Vec<Slotted<'a>> {
    let journal = evidence.journal;
    let last = |at: Time, host: Option<&str>, text: String| {
        let hosts = host.into_iter().map(str::to_owned).collect();
        (wire.instant(at).end, Event::new(at, EventKind::Incident { hosts, text }))
    };
    let mut events = Vec::new();
    for mute in journal.mutes() {
        let text = format!("{} is muted (ignored) for an invalid line ({}): {}", mute.node, mute.reason, mute.line);
        let (end, event) = last(mute.at, Some(&mute.node), text);
        let is_ignored = |it: &MessageRecord| it.src == mute.node && it.fates.iter().any(|it| it.1 == Fate::Ignored);
        events.push((wire.find(mute.at, is_ignored).next().unwrap_or(end), event));
    }
    for crash in journal.crashes() {
        events.push(last(crash.at, Some(&crash.node), format!("{} crashes ({})", crash.node, crash.status)));
    }
    let TruncationTimes { clients, servers } = journal.truncated_at();
    let transfers = journal.transfers().last().filter(|_| journal.are_transfers_truncated()).map(|last| last.sent);
    for (end, what) in
        [(clients, "messages of clients"), (servers, "messages between servers"), (transfers, "socket transfers")]
    {
        events.extend(end.map(|at| last(at, None, format!("the journal is full, and has no later {what}"))));
    }
    for (host, stderr) in journal.stderr().iter().filter(|(_, stderr)| stderr.left > 0) {
        let text = format!("the journal lacks the last {} of {host}'s stderr", counted(stderr.left, "line"));
        events.extend(stderr.times.last().map(|at| last(*at, Some(host), text)));
    }
    events
}
