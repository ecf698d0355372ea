//! The journal: a record of each message and its fate, used to draw diagrams and explain failures.
//!
//! Every run keeps a journal, so recording must be cheap. An entry holds only pointers to the body and the two
//! endpoints, plus timestamps. A long list of integers shares its storage with the earlier lists that it extends.
//! Messages beyond the size limit are only counted. Client messages and server messages have separate limits, so that
//! the former cannot crowd out the latter.

mod records;
mod sequel;

use std::rc::Rc;

use gossip_gloomers_runtime::time::Time;
use smallvec::SmallVec;

use super::link::{Link, touches_client};
use super::timestamps::micros;
use super::{Header, MessageFault, StepEffect, line};
pub use records::{CrashRecord, Fate, MessageRecord, MuteRecord, Stderr, Transfer};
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
    /// Returns the endpoint of the receiver with this index, or that of the clients if there is no index.
    pub(super) fn new(receiver: Option<usize>) -> Self {
        receiver.map_or(Self::Clients, Self::Receiver)
    }

    /// Returns the endpoint's position in the table of links.
    const fn row(self) -> usize {
        match self {
            Self::Clients => 0,
            Self::Receiver(index) => index + 1,
        }
    }

    fn from_row(row: usize) -> Self {
        Self::new(row.checked_sub(1))
    }
}

/// The number of messages that one endpoint sent to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkTraffic {
    pub from: Endpoint,
    pub to: Endpoint,
    pub messages: u32,
}

/// The times at which a full journal stopped recording. A time is `None` if all such messages were recorded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TruncationTimes {
    /// The time for the messages from and to clients.
    pub clients: Option<Time>,
    /// The time for the messages between servers.
    pub servers: Option<Time>,
}

impl TruncationTimes {
    /// Returns the time of the first message that was not recorded.
    pub fn earliest(self) -> Option<Time> {
        [self.clients, self.servers].into_iter().flatten().min()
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
    truncated_at: TruncationTimes,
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
    /// Reserves space for a body of this size. After one failure, every further call fails too.
    fn try_reserve(&mut self, bytes: usize) -> bool {
        if self.full || self.messages == MAX_RECORDS || self.bytes + bytes > MAX_BYTES {
            self.full = true;
            return false;
        }
        self.messages += 1;
        self.bytes += bytes;
        true
    }
}

impl Journal {
    /// Counts a message on its link, whether or not there is space to record it.
    pub(super) fn count_on_link(&mut self, from: Endpoint, to: Endpoint) {
        if self.links.len() <= from.row() {
            self.links.resize_with(from.row() + 1, Vec::new);
        }
        let counts = &mut self.links[from.row()];
        if counts.len() <= to.row() {
            counts.resize(to.row() + 1, 0);
        }
        counts[to.row()] = counts[to.row()].saturating_add(1);
    }

    /// Records a message if there is space, and returns its slot. `has_client` is whether either end is a client.
    pub(super) fn record(&mut self, has_client: bool, make_record: impl FnOnce() -> MessageRecord) -> Option<Slot> {
        let (quota, truncated_at) = if has_client {
            (&mut self.clients, &mut self.truncated_at.clients)
        } else {
            (&mut self.servers, &mut self.truncated_at.servers)
        };
        if quota.full {
            return None;
        }
        let record = make_record();
        if !quota.try_reserve(record.body.len()) {
            *truncated_at = Some(record.sent);
            return None;
        }

        let slot = Slot(self.earlier.count + self.records.len());
        self.records.push(record);
        Some(slot)
    }

    /// Records the fate of one copy of a message.
    pub(super) fn settle(&mut self, slot: Slot, now: Time, fate: Fate) {
        let Some(index) = slot.0.checked_sub(self.earlier.count) else {
            // The message is in the journal that this one continues. `append` applies the fate there.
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
    pub(super) fn record_ignored(&mut self, line: &[u8], id: u64, now: Time) {
        if self.ignored.len() < MAX_IGNORED {
            self.ignored.extend(ignored_record(line, id, now));
        }
    }

    pub(super) fn record_mute(&mut self, mute: MuteRecord) {
        self.mutes.push(mute);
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

    /// Adds the nodes that crashed, and marks the later messages to them as discarded. Like Maelstrom's, our network
    /// counts those messages as received, and the stored journals of earlier releases call them delivered.
    #[must_use]
    pub fn with_crashes(mut self, crashes: Vec<CrashRecord>) -> Self {
        for crash in &crashes {
            // A process with a dead thread may have gone on for a moment.
            let last_sent = self.records.iter().rfind(|record| record.src == crash.node).map(|record| record.sent);
            let end = last_sent.map_or(crash.at, |sent| sent.max(crash.at));
            for record in self.records.iter_mut().filter(|record| record.dest == crash.node) {
                for (at, fate) in &mut record.fates {
                    if *fate == Fate::Delivered && *at > end {
                        *fate = Fate::Discarded;
                    }
                }
            }
        }
        Self { crashes, ..self }
    }

    /// Adds the transfers over the nodes' own sockets as pseudo-messages, with IDs that start at `first_id`.
    #[must_use]
    pub fn with_transfers(self, nodes: &[String], first_id: usize, transfers: &[Transfer]) -> Self {
        let names: Vec<Rc<str>> = nodes.iter().map(|name| name.as_str().into()).collect();
        let mut records = Vec::new();
        for (index, transfer) in transfers.iter().take(MAX_RECORDS).enumerate() {
            let Transfer { from, to, port, bytes, sent, end } = *transfer;
            let body = format!(r#"{{"type":"socket","port":{port},"bytes":{bytes}}}"#);
            records.push(MessageRecord {
                id: (first_id + index) as u64,
                src: Rc::clone(&names[from]),
                dest: Rc::clone(&names[to]),
                header: Header::parse(&body, None),
                body: body.into(),
                array: None,
                sent,
                fates: end.into_iter().collect(),
                is_duplicated: false,
            });
        }
        Self { transfers: records, ..self }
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
        truncated_at: TruncationTimes,
    ) -> Self {
        Self { zero, records, ignored, mutes, threads, truncated_at, ..Self::default() }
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

    /// Returns whether any recorded message was replayed. The journal of a stored run does not know that.
    pub fn has_replays(&self) -> bool {
        self.choices.iter().any(|(_, choice)| matches!(choice, MessageFault::ReplayedAfter(_)))
    }

    /// Returns whether a message between servers was in flight at this time, or may have been because the journal was
    /// full.
    pub fn may_have_server_message_in_flight(&self, time: Time) -> bool {
        if self.truncated_at.servers.is_some_and(|full| full < time) || self.are_transfers_truncated() {
            return true;
        }
        self.records.iter().chain(&self.transfers).any(|message| {
            let has_client = touches_client(&message.src, &message.dest);
            !has_client && message.sent < time && message.fates.first().is_none_or(|(landed, _)| *landed >= time)
        })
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
    pub const fn truncated_at(&self) -> TruncationTimes {
        self.truncated_at
    }

    /// Returns whether every message was recorded. Socket transfers have a separate limit.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.truncated_at.clients.is_none() && self.truncated_at.servers.is_none()
    }

    /// Returns the recorded messages in the order of sending.
    pub fn records(&self) -> &[MessageRecord] {
        &self.records
    }

    /// Returns the number of messages sent over a link so far.
    pub(super) fn count(&self, Link { from, to }: Link) -> u32 {
        let Some(counts) = self.links.get(Endpoint::Receiver(from).row()) else { return 0 };
        counts.get(Endpoint::Receiver(to).row()).copied().unwrap_or(0)
    }

    /// Returns the traffic of each link that carried any messages.
    pub fn links(&self) -> impl Iterator<Item = LinkTraffic> {
        let mut links = Vec::new();
        for (from, counts) in self.links.iter().enumerate() {
            for (to, &messages) in counts.iter().enumerate() {
                if messages > 0 {
                    links.push(LinkTraffic { from: Endpoint::from_row(from), to: Endpoint::from_row(to), messages });
                }
            }
        }
        links.into_iter()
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
        micros(time) - micros(self.zero)
    }
}

/// Builds a journal record for a line from a muted node. `id` is the number of messages sent before it.
fn ignored_record(line: &[u8], id: u64, now: Time) -> Option<MessageRecord> {
    let line = String::from_utf8_lossy(line);
    let line::Envelope { src, dest, body, .. } = line::parse(&line).ok()?;
    Some(MessageRecord {
        id,
        src: src.into(),
        dest: dest.into(),
        body: body.into(),
        header: Header::parse(body, None),
        array: None,
        sent: now,
        fates: SmallVec::from([(now, Fate::Ignored)]),
        is_duplicated: false,
    })
}

/// Returns the body of an `init` without its list of nodes, if the body exceeds [`MAX_INIT_BYTES`].
pub(super) fn abridged_init(body: &str) -> Option<String> {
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
        MessageRecord {
            id,
            src: "n0".into(),
            dest: "n1".into(),
            body: Rc::clone(body),
            header: Header::default(),
            array: None,
            sent: Time::ZERO,
            fates: SmallVec::new(),
            is_duplicated: false,
        }
    }

    /// Sends `count` messages, and returns how many of them were recorded.
    fn send(journal: &mut Journal, count: usize, to: Endpoint, body: &Rc<str>) -> usize {
        let mut recorded = 0;
        for _ in 0..count {
            journal.count_on_link(Endpoint::Receiver(0), to);
            if journal.record(to == Endpoint::Clients, || record(7, body)).is_some() {
                recorded += 1;
            }
        }
        recorded
    }

    #[test]
    fn the_first_messages_of_each_kind_are_recorded_and_all_are_counted() {
        let mut journal = Journal::default();
        let body = "{}".into();
        assert_eq!(send(&mut journal, MAX_RECORDS + 5, Endpoint::Clients, &body), MAX_RECORDS);
        assert_eq!(send(&mut journal, 3, Endpoint::Receiver(1), &body), 3);
        assert_eq!(journal.records().len(), MAX_RECORDS + 3);
        let links: Vec<_> = journal.links().map(|link| (link.from, link.to, link.messages)).collect();
        let max_records = u32::try_from(MAX_RECORDS).expect("the limit fits in a u32");
        let here = Endpoint::Receiver(0);
        assert_eq!(links, [(here, Endpoint::Clients, max_records + 5), (here, Endpoint::Receiver(1), 3)]);
    }

    #[test]
    fn a_sequel_shares_the_limits_and_settles_the_messages_in_flight() {
        let mut journal = Journal::default();
        let large = "x".repeat(MAX_BYTES / 4 + 1).into();
        send(&mut journal, 2, Endpoint::Receiver(1), &large);
        let mut sequel = journal.sequel();
        assert_eq!(send(&mut sequel, 10, Endpoint::Receiver(1), &large), 1);
        sequel.duplicate(Slot(1));
        for slot in [1, 1, 2] {
            sequel.settle(Slot(slot), Time::ZERO, Fate::Delivered);
        }

        journal.append(sequel);
        let arrivals: Vec<_> = journal.records().iter().map(|it| it.arrivals().count()).collect();
        assert_eq!(arrivals, [0, 2, 1]);
        assert_eq!(journal.truncated_at(), TruncationTimes { clients: None, servers: Some(Time::ZERO) });
    }

    #[test]
    fn the_total_size_of_recorded_bodies_is_bounded() {
        let mut journal = Journal::default();
        let large = "x".repeat(MAX_BYTES / 4 + 1).into();
        assert_eq!(send(&mut journal, 10, Endpoint::Receiver(1), &large), 3);
        assert_eq!(
            send(&mut journal, 10, Endpoint::Receiver(1), &"{}".into()),
            0,
            "recording does not resume after a gap"
        );
    }
}
