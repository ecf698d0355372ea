//! The journal: a record of each message and its fate, used to draw diagrams and explain failures.
//!
//! Every run keeps a journal, so recording must be cheap. An entry holds only pointers to the body and the two
//! endpoints, plus timestamps. A long list of integers shares its storage with the earlier lists that it extends.
//! Messages beyond the size limit are only counted. Client messages and server messages have separate limits, so that
//! the former cannot crowd out the latter.

mod sequel;

use std::borrow::Cow;
use std::rc::Rc;

use gossip_gloomers_checker::json;
use gossip_gloomers_runtime::time::Time;
use smallvec::SmallVec;

use super::{BadLine, EmbeddedList, Header, MessageFault, Muted, StepEffect, line};
use sequel::EarlierMessages;

/// The maximum number of messages recorded, applied separately to client and server messages. This is twice what is
/// needed for a one-minute test in which 25 nodes exchange 100,000 messages.
const MAX_RECORDS: usize = 200_000;

/// The maximum total size in bytes of the recorded bodies, excluding long integer lists, applied separately to client
/// and server messages. Recording stops at the first message that does not fit.
const MAX_BYTES: usize = 32 << 20;

/// The maximum length of an `init` body that is recorded in full, which is enough for about 500 nodes. Every `init`
/// lists all nodes, so in larger clusters these messages alone would fill the journal.
const MAX_INIT_BYTES: usize = 4 << 10;

/// The maximum number of messages recorded from muted nodes: enough to show what was ignored.
const MAX_IGNORED: usize = 1_000;

/// The final outcome for one copy of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The message was delivered.
    Delivered,
    /// The message was dropped by a partition.
    Partitioned,
    /// The message was dropped by random or scripted message loss.
    Lost,
    /// The message was queued for a killed node, and was discarded when the node restarted.
    Discarded,
    /// The message was never sent because its sender was muted.
    Ignored,
}

impl Fate {
    /// All fates.
    pub const ALL: [Self; 5] = [Self::Delivered, Self::Partitioned, Self::Lost, Self::Discarded, Self::Ignored];

    /// Returns the name used in reports and stored runs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Partitioned => "refused",
            Self::Lost => "lost",
            Self::Discarded => "discarded",
            Self::Ignored => "ignored",
        }
    }
}

/// The journal entry for one message.
#[derive(Debug, Clone)]
pub struct MessageRecord {
    /// The message ID.
    pub id: u64,
    /// The sender.
    pub src: Rc<str>,
    /// The receiver.
    pub dest: Rc<str>,
    /// The body as the text of a JSON object, with `array` replaced by an empty list.
    pub body: Rc<str>,
    pub header: Header,
    /// The long list of integers in the body, if there is one.
    pub array: Option<Box<EmbeddedList>>,
    /// When the message was sent.
    pub sent: Time,
    /// The time and fate of each copy. A copy without an entry was still in flight at the end of the test.
    pub fates: SmallVec<[(Time, Fate); 1]>,
    /// Whether the message was duplicated, so that there are two copies.
    pub is_duplicated: bool,
}

impl MessageRecord {
    /// Returns the `type` field of the body, if there is one.
    pub fn kind(&self) -> Option<String> {
        self.header.kind.as_deref().map(str::to_owned)
    }

    /// Returns a field of the body.
    pub fn member(&self, name: &str) -> Option<serde_json::Value> {
        let members = json::members(&self.body).ok()?;
        serde_json::from_str(members.iter().rfind(|(key, _)| key == name)?.1.get()).ok()
    }

    /// Returns the body without its `msg_id`. The result is the same for a message and its retransmissions.
    #[cfg(feature = "command")]
    pub fn content(&self) -> String {
        match serde_json::from_str(&self.body) {
            Ok(serde_json::Value::Object(mut members)) => {
                members.remove("msg_id");
                serde_json::Value::Object(members).to_string()
            }
            _ => self.body.to_string(),
        }
    }

    /// Returns the time of each delivery of the message. There are at most two.
    pub fn arrivals(&self) -> impl Iterator<Item = Time> {
        self.fates.iter().filter(|(_, fate)| *fate == Fate::Delivered).map(|(at, _)| *at)
    }

    /// Returns whether the message was delivered at least once.
    #[cfg(feature = "command")]
    pub fn has_arrived(&self) -> bool {
        self.arrivals().next().is_some()
    }

    /// Returns at least the first `max_bytes` bytes of the original body, and the body's full length.
    #[must_use]
    pub fn body_prefix(&self, max_bytes: usize) -> (Cow<'_, str>, usize) {
        self.array.as_ref().map_or((Cow::Borrowed(&*self.body), self.body.len()), |array| {
            (Cow::Owned(array.reinsert(&self.body, max_bytes)), array.original_length(&self.body))
        })
    }
}

/// Data that one node sent to another over its own socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    /// The index of the sender.
    pub from: usize,
    /// The index of the receiver.
    pub to: usize,
    /// The port on the listening side of the connection.
    pub port: u16,
    /// The size of the data, in bytes.
    pub bytes: usize,
    /// When the data was sent.
    pub sent: Time,
    /// The time and fate of the transfer; `None` if it was still in flight at the end of the test.
    pub end: Option<(Time, Fate)>,
}

/// The journal entry for a node that was muted.
#[derive(Debug, Clone)]
pub struct MuteRecord {
    /// When the node was muted.
    pub at: Time,
    /// The node's ID.
    pub node: Rc<str>,
    /// The offending line, shortened and escaped.
    pub line: String,
    /// The reason why the line is invalid.
    pub reason: String,
    /// The unknown `src` or `dest`, if that was the reason.
    pub unknown: Option<String>,
    /// Whether the reason was a second reply to `init`.
    pub is_second_init_ok: bool,
}

/// The journal entry for a node that exited or crashed without being killed by the nemesis.
#[derive(Debug, Clone)]
pub struct CrashRecord {
    /// When the crash was detected.
    pub at: Time,
    /// The node's ID.
    pub node: Rc<str>,
    /// A description of the exit status.
    pub status: String,
    /// The excerpt of the node's stderr that explains the crash.
    pub stderr_excerpt: Vec<String>,
}

/// The captured stderr output of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stderr {
    /// The first lines of the output, each terminated by a newline.
    pub text: String,
    /// When each line in `text` was written.
    pub times: Vec<Time>,
    /// For each line, the number of lines that the node had printed to stdout in the same instant before it began
    /// the work that logged the line. This orders lines among messages. Earlier releases did not record it.
    pub printed_before: Vec<u32>,
    /// The number of further lines that were omitted.
    pub left: usize,
    /// Each exception, crash or data race, as its time and the lines that give a cause or a source location.
    pub traces: Vec<(Time, Vec<String>)>,
}

/// The index of a message in the journal.
#[derive(Debug, Clone, Copy)]
pub(super) struct Slot(usize);

/// One endpoint of a link. All clients count as a single endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Endpoint {
    /// Any client.
    Clients,
    /// A node or a service, by its index.
    Receiver(usize),
}

impl Endpoint {
    const fn row(self) -> usize {
        match self {
            Self::Clients => 0,
            Self::Receiver(index) => index + 1,
        }
    }

    const fn of(row: usize) -> Self {
        match row.checked_sub(1) {
            None => Self::Clients,
            Some(index) => Self::Receiver(index),
        }
    }
}

/// The messages of one test.
#[derive(Debug, Clone, Default)]
pub struct Journal {
    /// The start of the history.
    pub(super) zero: Time,
    records: Vec<MessageRecord>,
    /// The IDs of the recorded messages that had another latency than the mean or got a stale reply, each with that
    /// choice. A run's folder does not store them.
    pub(crate) choices: Vec<(u64, MessageFault)>,
    /// The effects of a scenario's steps on single messages, in the order of the messages' IDs.
    pub step_effects: Vec<(u64, StepEffect)>,
    /// The index of an invocation and the ID of a request, for each recorded request of a built-in client.
    pub requests: Vec<(u64, u64)>,
    ignored: Vec<MessageRecord>,
    transfers: Vec<MessageRecord>,
    mutes: Vec<MuteRecord>,
    crashes: Vec<CrashRecord>,
    /// The stderr output of each node that wrote any.
    stderr: Vec<(Rc<str>, Stderr)>,
    /// Pairs of a client ID and the thread that uses the client, for all clients that invoke operations.
    threads: Vec<(usize, usize)>,
    /// When the journal stopped recording client messages and server messages, respectively, because it was full.
    truncated_at: [Option<Time>; 2],
    clients: Quota,
    servers: Quota,
    /// The number of messages on each link, indexed by sender and then by receiver.
    links: Vec<Vec<u32>>,
    /// Whether this is the [sequel](Self::sequel) of another journal.
    pub(super) is_sequel: bool,
    earlier: EarlierMessages,
}

/// The space used by the recorded client messages or server messages.
#[derive(Debug, Clone, Copy, Default)]
struct Quota {
    messages: usize,
    bytes: usize,
    full: bool,
}

impl Quota {
    fn admits(&mut self, bytes: usize) -> bool {
        self.full = self.full || self.messages == MAX_RECORDS || self.bytes + bytes > MAX_BYTES;
        if !self.full {
            self.messages += 1;
            self.bytes += bytes;
        }
        !self.full
    }
}

impl Journal {
    /// Counts a message, records it if there is space, and returns its slot. `client` is whether either end is a
    /// client.
    pub(super) fn sent(
        &mut self,
        ends: [Endpoint; 2],
        client: bool,
        record: impl FnOnce() -> MessageRecord,
    ) -> Option<Slot> {
        let [from, to] = ends.map(Endpoint::row);
        if self.links.len() <= from {
            self.links.resize_with(from + 1, Vec::new);
        }
        let row = &mut self.links[from];
        if row.len() <= to {
            row.resize(to + 1, 0);
        }
        row[to] = row[to].saturating_add(1);
        let quota = if client { &mut self.clients } else { &mut self.servers };
        if quota.full {
            return None;
        }
        let mut record = record();
        if ends[0] == Endpoint::Clients
            && let Some(body) = abridged_init(&record.body)
        {
            record.body = body.into();
        }
        if !quota.admits(record.body.len()) {
            self.truncated_at[usize::from(!client)] = Some(record.sent);
            return None;
        }
        self.records.push(record);
        Some(Slot(self.earlier.count + self.records.len() - 1))
    }

    /// Records the fate of one copy of a message.
    pub(super) fn settle(&mut self, slot: Slot, now: Time, fate: Fate) {
        let Some(index) = slot.0.checked_sub(self.earlier.count) else {
            self.earlier.fates.push((slot, now, fate));
            return;
        };
        let record = &mut self.records[index];
        assert!(record.sent <= now, "message {} was delivered or dropped before it was sent", record.id);
        assert!(
            record.fates.len() <= usize::from(record.is_duplicated),
            "message {} has more fates than copies",
            record.id
        );
        record.fates.push((now, fate));
    }

    /// Records that a message was duplicated.
    pub(super) fn duplicate(&mut self, slot: Slot) {
        match slot.0.checked_sub(self.earlier.count) {
            Some(index) => self.records[index].is_duplicated = true,
            None => self.earlier.duplicated.push(slot),
        }
    }

    /// Records a message that a muted node printed.
    pub(super) fn ignored(&mut self, line: &[u8], id: u64, now: Time) {
        if self.ignored.len() < MAX_IGNORED {
            self.ignored.extend(ignored_record(line, id, now));
        }
    }

    pub(super) fn muted(&mut self, at: Time, Muted { node, line, reason, .. }: &Muted) {
        let unknown =
            if let BadLine::UnknownDest(name) | BadLine::UnknownSrc(name) = reason { Some(name) } else { None };
        self.mutes.push(MuteRecord {
            at,
            node: Rc::clone(node),
            line: line.clone(),
            reason: reason.to_string(),
            unknown: unknown.cloned(),
            is_second_init_ok: matches!(reason, BadLine::SecondInitOk),
        });
    }

    pub(super) fn assign(&mut self, client: usize, thread: usize) {
        self.threads.push((client, thread));
    }

    /// Records that a message is a request of the operation with this index, unless the journal was full.
    pub(super) fn attribute(&mut self, message: u64, operation: u64) {
        if !self.clients.full {
            self.requests.push((operation, message));
        }
    }

    /// Adds the nodes that crashed.
    #[must_use]
    pub fn with_crashes(self, deaths: Vec<CrashRecord>) -> Self {
        Self { crashes: deaths, ..self }
    }

    /// Adds the transfers over the nodes' own sockets as pseudo-messages, with IDs that start at `messages`.
    #[must_use]
    pub fn with_transfers(self, nodes: &[String], messages: usize, transfers: &[Transfer]) -> Self {
        let names: Vec<Rc<str>> = nodes.iter().map(|name| name.as_str().into()).collect();
        let record = |(index, transfer): (usize, &Transfer)| {
            let Transfer { from, to, port, bytes, sent, end } = *transfer;
            let body = format!(r#"{{"type":"socket","port":{port},"bytes":{bytes}}}"#);
            MessageRecord {
                id: (messages + index) as u64,
                src: Rc::clone(&names[from]),
                dest: Rc::clone(&names[to]),
                header: Header::parse(&body, None),
                body: body.into(),
                array: None,
                sent,
                fates: end.into_iter().collect(),
                is_duplicated: false,
            }
        };
        Self { transfers: transfers.iter().take(MAX_RECORDS).enumerate().map(record).collect(), ..self }
    }

    /// Adds the socket transfers loaded from a stored run.
    #[must_use]
    pub fn with_stored_transfers(self, transfers: Vec<MessageRecord>) -> Self {
        Self { transfers, ..self }
    }

    /// Adds the nodes' stderr output.
    #[must_use]
    pub fn with_stderr(self, stderr: Vec<(Rc<str>, Stderr)>) -> Self {
        Self { stderr, ..self }
    }

    /// Rebuilds the journal of a stored run.
    #[must_use]
    pub fn stored(
        zero: Time,
        records: Vec<MessageRecord>,
        ignored: Vec<MessageRecord>,
        mutes: Vec<MuteRecord>,
        threads: Vec<(usize, usize)>,
        ends: [Option<Time>; 2],
    ) -> Self {
        Self { zero, records, ignored, mutes, threads, truncated_at: ends, ..Self::default() }
    }

    /// Returns the first messages that muted nodes printed, none of which were sent.
    #[must_use]
    pub fn ignored_messages(&self) -> &[MessageRecord] {
        &self.ignored
    }

    /// Returns the transfers over the nodes' own sockets. Only their sizes are recorded, not their contents.
    #[must_use]
    pub fn transfers(&self) -> &[MessageRecord] {
        &self.transfers
    }

    /// Returns whether the limit on socket transfers was reached, so that later ones may be missing.
    #[must_use]
    pub fn are_transfers_truncated(&self) -> bool {
        self.transfers.len() == MAX_RECORDS
    }

    /// Returns the muted nodes, in the order in which they were muted.
    #[must_use]
    pub fn mutes(&self) -> &[MuteRecord] {
        &self.mutes
    }

    /// Returns the nodes that crashed.
    #[must_use]
    pub fn crashes(&self) -> &[CrashRecord] {
        &self.crashes
    }

    /// Returns the stderr output of each node that wrote any.
    #[must_use]
    pub fn stderr(&self) -> &[(Rc<str>, Stderr)] {
        &self.stderr
    }

    /// Returns the ID and thread of each client that invoked operations, in the order in which the clients were opened.
    #[must_use]
    pub fn threads(&self) -> &[(usize, usize)] {
        &self.threads
    }

    /// Returns when recording stopped for client messages and for server messages, or `None` where all were recorded.
    #[must_use]
    pub const fn truncated_at(&self) -> [Option<Time>; 2] {
        self.truncated_at
    }

    /// Returns the recorded messages in the order of sending.
    pub fn records(&self) -> &[MessageRecord] {
        &self.records
    }

    /// Returns the number of messages sent over a link so far.
    pub(super) fn count(&self, ends: [Endpoint; 2]) -> u32 {
        let [from, to] = ends.map(Endpoint::row);
        self.links.get(from).and_then(|row| row.get(to)).copied().unwrap_or_default()
    }

    /// Returns the sender, receiver and message count of each link that carried any messages.
    pub fn links(&self) -> impl Iterator<Item = (Endpoint, Endpoint, u32)> {
        let row = |(from, row): (usize, &Vec<u32>)| {
            let cells: Vec<_> =
                row.iter().enumerate().map(|(to, count)| (Endpoint::of(from), Endpoint::of(to), *count)).collect();
            cells
        };
        self.links.iter().enumerate().flat_map(row).filter(|(_, _, count)| *count > 0)
    }

    /// Returns the start of the history.
    pub const fn zero(&self) -> Time {
        self.zero
    }

    /// Returns the start of the history, in nanoseconds on the cluster's clock.
    #[must_use]
    pub const fn zero_ns(&self) -> u64 {
        self.zero.as_nanos()
    }

    /// Converts `time` to microseconds since the start of the history. Earlier times are negative.
    pub fn us(&self, time: Time) -> i64 {
        let us = |time: Time| i64::try_from(time.as_nanos() / 1000).expect("u64::MAX / 1000 fits in an i64");
        us(time) - us(self.zero)
    }
}

/// Builds a journal record for a line from a muted node. `id` is the number of messages sent before it.
fn ignored_record(line: &[u8], id: u64, now: Time) -> Option<MessageRecord> {
    let line = String::from_utf8_lossy(line);
    let line::Envelope { src, dest, body, .. } = line::parse(&line).ok()?;
    let fates = std::iter::once((now, Fate::Ignored)).collect();
    let (src, dest, header, body) = (src.into(), dest.into(), Header::parse(body, None), body.into());
    Some(MessageRecord { id, src, dest, body, header, array: None, sent: now, fates, is_duplicated: false })
}

/// Returns the body of an `init` without its list of nodes, if the body exceeds [`MAX_INIT_BYTES`].
fn abridged_init(body: &str) -> Option<String> {
    if body.len() <= MAX_INIT_BYTES || !body.starts_with(r#"{"type":"init","#) {
        return None;
    }
    let (start, rest) = body.split_once(r#""node_ids":["#)?;
    let (_, end) = rest.rsplit_once(']')?;
    Some(format!(r#"{start}"node_ids":"(not recorded)"{end}"#))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_init_is_recorded_without_its_nodes() {
        let init = |id: &str| format!(r#"{{"type":"init","node_ids":["{id}"],"msg_id":1}}"#);
        let longest = "]".repeat(MAX_INIT_BYTES - init("").len());
        assert_eq!(abridged_init(&init(&longest)), None);
        let abridged = abridged_init(&init(&(longest + "n")));
        assert_eq!(abridged.as_deref(), Some(r#"{"type":"init","node_ids":"(not recorded)","msg_id":1}"#));
    }

    fn record(id: u64, body: &Rc<str>) -> MessageRecord {
        let (src, dest) = ("n0".into(), "n1".into());
        let (body, header, fates) = (Rc::clone(body), Header::default(), SmallVec::new());
        MessageRecord { id, src, dest, body, header, array: None, sent: Time::ZERO, fates, is_duplicated: false }
    }

    fn send(journal: &mut Journal, count: usize, client: bool, body: &Rc<str>) -> usize {
        let ends = [Endpoint::Receiver(0), if client { Endpoint::Clients } else { Endpoint::Receiver(1) }];
        (0..count).filter(|_| journal.sent(ends, client, || record(7, body)).is_some()).count()
    }

    #[test]
    fn the_first_messages_of_each_kind_are_recorded_and_all_are_counted() {
        let mut journal = Journal::default();
        let body = "{}".into();
        assert_eq!(send(&mut journal, MAX_RECORDS + 5, true, &body), MAX_RECORDS);
        assert_eq!(send(&mut journal, 3, false, &body), 3);
        assert_eq!(journal.records().len(), MAX_RECORDS + 3);
        let links: Vec<_> = journal.links().collect();
        let max_records = u32::try_from(MAX_RECORDS).expect("the limit fits in a u32");
        let here = Endpoint::Receiver(0);
        assert_eq!(links, [(here, Endpoint::Clients, max_records + 5), (here, Endpoint::Receiver(1), 3)]);
    }

    #[test]
    fn a_sequel_shares_the_limits_and_settles_the_messages_in_flight() {
        let mut journal = Journal::default();
        let large = "x".repeat(MAX_BYTES / 4 + 1).into();
        send(&mut journal, 2, false, &large);
        let mut sequel = journal.sequel();
        assert_eq!(send(&mut sequel, 10, false, &large), 1);
        sequel.duplicate(Slot(1));
        for slot in [1, 1, 2] {
            sequel.settle(Slot(slot), Time::ZERO, Fate::Delivered);
        }

        journal.append(sequel);
        let arrivals: Vec<_> = journal.records().iter().map(|it| it.arrivals().count()).collect();
        assert_eq!(arrivals, [0, 2, 1]);
        assert_eq!(journal.truncated_at(), [None, Some(Time::ZERO)]);
    }

    #[test]
    fn the_total_size_of_recorded_bodies_is_bounded() {
        let mut journal = Journal::default();
        let large = "x".repeat(MAX_BYTES / 4 + 1).into();
        assert_eq!(send(&mut journal, 10, false, &large), 3);
        assert_eq!(send(&mut journal, 10, false, &"{}".into()), 0, "recording does not resume after a gap");
    }
}
