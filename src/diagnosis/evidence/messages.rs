//! The searches of the journal: for the messages of a host, for replies and requests, and for what it lacks.

use std::collections::HashMap;

use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::{Fate, MessageRecord, RequestId, Stderr, StepEffect};
use gossip_gloomers_simulator::services::Services;

use super::Evidence;

/// The parts that a message shares with its retransmissions, which may have another `msg_id`.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct MessageContent<'a> {
    src: &'a str,
    dest: &'a str,
    in_reply_to: Option<&'a RequestId>,
    fingerprint: u64,
    /// The fingerprint has only the length of a long list.
    long_list: Option<Vec<i64>>,
}

impl<'a> MessageContent<'a> {
    pub(crate) fn of(record: &'a MessageRecord) -> Self {
        Self {
            src: &record.src,
            dest: &record.dest,
            in_reply_to: record.header.in_reply_to.as_ref(),
            fingerprint: record.header.fingerprint,
            long_list: record.array.as_ref().map(|array| array.list().iter().collect()),
        }
    }
}

/// Returns whether a name is that of a service, such as `seq-kv`.
pub(crate) fn is_service(name: &str) -> bool {
    Services::NAMES.contains(&name)
}

/// The classes of messages that explanations distinguish.
pub(crate) trait RecordExt {
    /// Returns whether the message has neither arrived nor is still in flight.
    fn is_dropped(&self) -> bool;

    /// Returns whether the message arrived at or before a time.
    fn has_arrived_by(&self, time: Time) -> bool;

    /// Returns whether the message has a `msg_id` and is not itself a reply.
    fn is_request(&self) -> bool;

    /// Returns whether the message is addressed to the sender of `request` and replies to it. Any host may send it.
    fn answers(&self, request: &Self) -> bool;

    /// Returns whether the sender or the receiver is a service.
    fn involves_service(&self) -> bool;
}

impl RecordExt for MessageRecord {
    fn is_dropped(&self) -> bool {
        !self.fates.is_empty() && !self.has_arrived()
    }

    fn has_arrived_by(&self, time: Time) -> bool {
        self.arrivals().any(|arrival| arrival <= time)
    }

    fn is_request(&self) -> bool {
        self.header.msg_id.is_some() && !self.header.is_reply()
    }

    fn answers(&self, request: &Self) -> bool {
        self.dest == request.src && self.header.replies_to(&request.header)
    }

    fn involves_service(&self) -> bool {
        is_service(&self.src) || is_service(&self.dest)
    }
}

/// The client requests that a node has not handled. A node handles a request by replying or by passing it on.
#[derive(Debug, Default)]
pub(crate) struct ClientBacklog {
    /// The arrival times of those requests, in ascending order.
    pub(crate) arrivals: Vec<Time>,
    /// The time at which the node last handled any request.
    pub(crate) last_handled: Option<Time>,
}

/// Follows the messages from and to clients, in send order, to find the backlog of one node.
struct BacklogTracker<'a> {
    node: &'a str,
    /// The requests that the node has not handled yet, by client and `msg_id`.
    open_requests: HashMap<(&'a str, Option<&'a RequestId>), &'a MessageRecord>,
    last_handled: Option<Time>,
}

impl<'a> BacklogTracker<'a> {
    /// Opens a request to the node, or closes one that the node passes on.
    fn on_request(&mut self, request: &'a MessageRecord) {
        let key = (&*request.src, request.header.msg_id.as_ref());
        if &*request.dest == self.node {
            self.open_requests.insert(key, request);
            return;
        }

        // A request that is passed on keeps the client as its sender.
        let is_passed_on = request.header.msg_id.is_some() && self.open_requests.contains_key(&key);
        if is_passed_on {
            self.open_requests.remove(&key);
            self.last_handled = Some(request.sent);
        }
    }

    /// Closes the request that a reply answers, whichever node sends the reply.
    fn on_reply(&mut self, reply: &'a MessageRecord) {
        self.open_requests.remove(&(&*reply.dest, reply.header.in_reply_to.as_ref()));
        if &*reply.src == self.node {
            self.last_handled = Some(reply.sent);
        }
    }

    fn into_backlog(self) -> ClientBacklog {
        let mut arrivals: Vec<_> = self.open_requests.values().filter_map(|it| it.arrivals().next()).collect();
        arrivals.sort_unstable();
        ClientBacklog { arrivals, last_handled: self.last_handled }
    }
}

impl<'a> Evidence<'a> {
    /// Returns the message with this ID, if the journal has it.
    pub(crate) fn message(&self, id: u64) -> Option<&'a MessageRecord> {
        let records = self.journal.records();
        records.get(records.binary_search_by_key(&id, |record| record.id).ok()?)
    }

    /// Returns the messages that a host sent, in send order.
    pub(crate) fn sent_by(&self, host: &str) -> impl DoubleEndedIterator<Item = &'a MessageRecord> {
        self.journal.records().iter().filter(move |record| &*record.src == host)
    }

    /// Returns the messages that were sent to a host, in send order, whether or not they arrived.
    pub(crate) fn sent_to(&self, host: &str) -> impl DoubleEndedIterator<Item = &'a MessageRecord> {
        self.journal.records().iter().filter(move |record| &*record.dest == host)
    }

    /// Returns the messages that were sent before this one.
    pub(crate) fn messages_before(&self, message: &MessageRecord) -> &'a [MessageRecord] {
        let records = self.journal.records();
        &records[..records.partition_point(|it| it.id < message.id)]
    }

    /// Returns this message and all later ones.
    pub(crate) fn messages_since(&self, message: &MessageRecord) -> &'a [MessageRecord] {
        &self.journal.records()[self.messages_before(message).len()..]
    }

    /// Returns the first arrival of a later message with the same sender, receiver and content.
    pub(crate) fn arrival_of_copy(&self, message: &MessageRecord) -> Option<Time> {
        let content = MessageContent::of(message);
        let later = self.messages_since(message).iter().skip(1);
        let similar = later.filter(|it| it.header.fingerprint == message.header.fingerprint);
        similar.filter(|it| MessageContent::of(it) == content).flat_map(MessageRecord::arrivals).min()
    }

    /// Returns whether both the sender and the receiver are nodes or services.
    pub(crate) fn is_between_servers(&self, record: &MessageRecord) -> bool {
        !self.is_client(&record.src) && !self.is_client(&record.dest)
    }

    /// Returns the messages between servers in send order, followed by the ignored messages of muted nodes.
    pub(crate) fn server_messages(&self) -> impl Iterator<Item = &'a MessageRecord> + '_ {
        let records = self.journal.records();
        let indices = self
            .between_servers
            .get_or_init(|| (0..records.len()).filter(|index| self.is_between_servers(&records[*index])).collect());
        let ignored = self.journal.ignored_messages().iter().filter(|record| self.is_between_servers(record));
        indices.iter().map(|index| &records[*index]).chain(ignored)
    }

    pub(crate) fn has_server_messages(&self) -> bool {
        self.server_messages().next().is_some()
    }

    pub(crate) fn has_messages_between_nodes(&self) -> bool {
        self.server_messages().any(|it| self.is_node(&it.src) && self.is_node(&it.dest))
    }

    /// Returns the receiver's reply to a call between servers, or `None` if the call has no `msg_id` or never arrived.
    pub(crate) fn reply_to(&self, call: &MessageRecord) -> Option<&'a MessageRecord> {
        if call.header.msg_id.is_none() || !self.is_between_servers(call) {
            return None;
        }
        let arrival = call.arrivals().next()?;
        let records = self.journal.records();
        let since_arrival = &records[records.partition_point(|it| it.sent < arrival)..];
        since_arrival.iter().find(|it| it.src == call.dest && it.answers(call))
    }

    /// Returns the latest request that a message replies to.
    pub(crate) fn request_of(&self, reply: &MessageRecord) -> Option<&'a MessageRecord> {
        if !reply.header.is_reply() {
            return None;
        }
        self.messages_before(reply).iter().rfind(|it| it.dest == reply.src && reply.answers(it))
    }

    /// Finds the client requests that a node received, but neither replied to nor passed on.
    pub(crate) fn client_backlog(&self, node: &str) -> ClientBacklog {
        let mut tracker = BacklogTracker { node, open_requests: HashMap::new(), last_handled: None };
        for record in self.journal.records() {
            if self.is_client(&record.dest) {
                tracker.on_reply(record);
            } else if self.is_client(&record.src) {
                tracker.on_request(record);
            }
        }
        tracker.into_backlog()
    }

    /// Returns what the steps of the scenario did to the message with this ID.
    pub(crate) fn step_effects(&self, id: u64) -> impl Iterator<Item = StepEffect> {
        let effects = &self.journal.step_effects;
        let start = effects.partition_point(|(message_id, _)| *message_id < id);
        effects[start..].iter().take_while(move |(message_id, _)| *message_id == id).map(|(_, effect)| *effect)
    }

    /// Returns whether the run was too long for the journal to keep every message.
    pub(crate) fn is_truncated(&self) -> bool {
        self.journal.truncated_at().earliest().is_some()
    }

    /// Returns whether the journal has every message up to and including this time.
    pub(crate) fn is_recorded_until(&self, us: i64) -> bool {
        self.journal.truncated_at().earliest().is_none_or(|end| us < self.us(end))
    }

    /// Returns whether any program sent data over its own sockets.
    pub(crate) fn has_socket_data(&self) -> bool {
        !self.journal.transfers().is_empty()
    }

    /// Returns whether the second copy of a message arrived while its link was cut, as a replayed copy does.
    pub(crate) fn has_copy_past_cut(&self, record: &MessageRecord) -> bool {
        let [_, (arrival, Fate::Delivered)] = record.fates[..] else { return false };
        self.faults().partition_at(&record.src, &record.dest, self.us(arrival)).is_some()
    }

    pub(crate) fn has_crashed(&self, host: &str) -> bool {
        self.journal.crashes().iter().any(|crash| &*crash.node == host)
    }

    pub(crate) fn has_crashed_by(&self, host: &str, time: Time) -> bool {
        self.journal.crashes().iter().any(|crash| &*crash.node == host && crash.at <= time)
    }

    pub(crate) fn has_crashed_or_is_muted(&self, node: &str) -> bool {
        self.has_crashed(node) || self.journal.mutes().iter().any(|mute| &*mute.node == node)
    }

    /// Returns what the journal has of a host's stderr.
    pub(crate) fn stderr_of(&self, host: &str) -> impl Iterator<Item = &'a Stderr> {
        self.journal.stderr().iter().filter(move |(name, _)| &**name == host).map(|(_, stderr)| stderr)
    }
}
