//! The inputs to traces and explanations, and the lookups that link them, such as from an operation to its messages.

pub(crate) mod bodies;
mod exchanges;
pub(crate) mod faults;
pub(crate) mod place;
pub(crate) mod run_info;

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::RangeInclusive;

use gossip_gloomers_checker::check::sent_values;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, Op, OpKind, Process};
use gossip_gloomers_checker::json;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::{Journal, MessageRecord, StepEffect, client_id};
use gossip_gloomers_simulator::workload::roles::{ENVELOPE, Roles};

use crate::evidence::bodies::{ClientValues, TracedItem, ValuePaths};
use crate::evidence::exchanges::ClientMessages;
pub(crate) use crate::evidence::exchanges::Exchange;
use crate::evidence::faults::Faults;
use crate::evidence::run_info::RunInfo;

/// The configuration, history and journal of one run.
#[derive(Debug)]
pub struct Evidence<'a> {
    /// The configuration.
    pub setting: &'a RunInfo,
    /// The client and nemesis operations.
    pub history: &'a History,
    /// The messages.
    pub journal: &'a Journal,
    // The indexes below are built lazily, because a valid test does not need them.
    faults: OnceCell<Faults>,
    client_messages: OnceCell<ClientMessages>,
    /// The journal indices of the messages between servers.
    between_servers: OnceCell<Vec<usize>>,
    /// For the index of each invocation and completion, the invocation's position in the history.
    invocations: OnceCell<HashMap<u64, usize>>,
    contacts: OnceCell<Contacts>,
    paths: OnceCell<ValuePaths>,
    /// For each receiver and message type, the last time that a server sent it a message with any field outside
    /// [`ENVELOPE`].
    latest: OnceCell<HashMap<(String, Option<String>), Time>>,
}

/// An invocation and its completion, if any.
pub(crate) type OpPair<'a> = (&'a Op, Option<&'a Op>);

/// Returns the interval from an operation's invocation to its completion, in microseconds.
pub(crate) fn span((begin, end): OpPair<'_>) -> RangeInclusive<i64> {
    begin.time / 1_000..=end.map_or(i64::MAX, |end| end.time / 1_000)
}

/// For each client, the nodes that it sent anything to, with the times in microseconds, in the order of time.
#[derive(Debug)]
struct Contacts(BTreeMap<String, Vec<(i64, usize)>>);

impl Contacts {
    fn of(evidence: &Evidence<'_>) -> Self {
        let mut by_client: BTreeMap<String, Vec<_>> = BTreeMap::new();
        let sent = evidence.journal.records().iter().chain(evidence.journal.transfers());
        for record in sent.filter(|record| evidence.is_client(&record.src)) {
            let contact = evidence.node_index(&record.dest).map(|node| (evidence.us(record.sent), node));
            by_client.entry(record.src.to_string()).or_default().extend(contact);
        }
        for contacts in by_client.values_mut() {
            contacts.sort_unstable();
        }
        Self(by_client)
    }

    /// Returns the node of an operation, if its client contacted exactly one.
    fn only_node(&self, client: &str, operation: OpPair<'_>) -> Option<usize> {
        let (contacts, during) = (self.0.get(client)?, span(operation));
        let later = &contacts[contacts.partition_point(|(at, _)| at < during.start())..];
        let mut nodes = later.iter().take_while(|(at, _)| at <= during.end()).map(|(_, node)| *node);
        nodes.next().filter(|first| nodes.all(|node| node == *first))
    }
}

impl<'a> Evidence<'a> {
    /// Combines the parts of a run.
    #[must_use]
    pub fn new(setting: &'a RunInfo, history: &'a History, journal: &'a Journal) -> Self {
        let (faults, client_messages, between_servers, invocations, contacts, paths, latest) = Default::default();
        Self {
            setting,
            history,
            journal,
            faults,
            client_messages,
            between_servers,
            invocations,
            contacts,
            paths,
            latest,
        }
    }

    pub(crate) fn faults(&self) -> &Faults {
        self.faults.get_or_init(|| Faults::of(self.history))
    }

    /// Converts a time to microseconds since the start of the history. Rounds down, as is done for operation times.
    pub fn us(&self, time: Time) -> i64 {
        let ns = time.as_nanos().wrapping_sub(self.journal.zero_ns()).cast_signed();
        ns.div_euclid(1_000)
    }

    /// Returns the time of the last operation.
    pub(crate) fn end_us(&self) -> i64 {
        self.history.ops().last().map_or(0, |op| op.time / 1_000)
    }

    fn thread(&self, op: &Op) -> Option<usize> {
        let Process::Client(process) = op.process else { return None };
        usize::try_from(process).ok().map(|process| process % self.setting.concurrency.max(1))
    }

    /// Returns the name of the client program that performed an operation, if the test had client programs.
    pub(crate) fn client_of(&self, op: &Op) -> Option<&'a String> {
        self.setting.client_programs.as_ref()?.hosts.get(self.thread(op)?)
    }

    /// Returns the node that a client operation is sent to. If a client program used no node or several, returns the
    /// client's own name.
    pub(crate) fn node_of(&self, op: &Op) -> &'a str {
        if let Some(client) = self.client_of(op) {
            let contacts = self.contacts.get_or_init(|| Contacts::of(self));
            let node = self.pair(op.index).and_then(|operation| contacts.only_node(client, operation));
            return node.map_or(client, |node| &self.setting.nodes[node]);
        }
        let node = self.thread(op).and_then(|thread| self.setting.nodes.get(thread % self.setting.nodes.len().max(1)));
        node.map_or("?", String::as_str)
    }

    /// Returns the time at which the journal of a long run was truncated. Messages after that time are unknown.
    pub(crate) fn truncated_at(&self) -> Option<i64> {
        self.journal.truncated_at().earliest().map(|end| self.us(end))
    }

    /// Returns whether, at or after `since`, a node was sent messages whose type is not in `known`. Such messages may
    /// carry a value in a form that we cannot recognize, such as a range, a delta or compressed data.
    pub(crate) fn has_other_messages(&self, node: &str, since: i64, known: &[Option<String>]) -> bool {
        let latest = self.latest.get_or_init(|| {
            let has_content = |record: &&MessageRecord| {
                json::members(&record.body).is_ok_and(|all| all.iter().any(|(name, _)| !ENVELOPE.contains(&&**name)))
            };
            self.server_messages().filter(has_content).map(|it| ((it.dest.to_string(), it.kind()), it.sent)).collect()
        });
        latest.iter().any(|((dest, kind), at)| dest == node && self.us(*at) >= since && !known.contains(kind))
    }

    /// Returns whether data may take paths that cannot be traced: over sockets, or in a client program's own protocol.
    pub(crate) fn has_unknown_paths(&self) -> bool {
        !self.journal.transfers().is_empty() || !self.setting.guarantees().speaks_maelstrom
    }

    /// Returns the message with this ID, if the journal has it.
    pub(crate) fn message(&self, id: u64) -> Option<&'a MessageRecord> {
        let records = self.journal.records();
        records.get(records.binary_search_by_key(&id, |record| record.id).ok()?)
    }

    pub(crate) fn is_node(&self, name: &str) -> bool {
        self.setting.nodes.iter().any(|node| node == name)
    }

    /// Returns whether a node crashed or was muted.
    pub(crate) fn has_crashed_or_is_muted(&self, node: &str) -> bool {
        let Self { journal, .. } = self;
        journal.crashes().iter().any(|death| &*death.node == node)
            || journal.mutes().iter().any(|mute| &*mute.node == node)
    }

    /// Returns the operation whose invocation or completion has this index.
    pub(crate) fn pair(&self, index: u64) -> Option<OpPair<'a>> {
        let completion = |position| self.history.partner(position).map(|end| &self.history.ops()[end]);
        let invocations = self.invocations.get_or_init(|| {
            let mut invocations = HashMap::new();
            for (position, begin) in self.history.client_ops().filter(|(_, op)| op.kind == OpKind::Invoke) {
                for op in std::iter::once(begin).chain(completion(position)) {
                    invocations.entry(op.index).or_insert(position);
                }
            }
            invocations
        });
        let position = *invocations.get(&index)?;
        Some((&self.history.ops()[position], completion(position)))
    }

    /// Returns the completions of the successful operations, in history order.
    pub(crate) fn successes(&self) -> impl DoubleEndedIterator<Item = &'a Op> + Clone + use<'a> {
        self.history.ops().iter().filter(|op| op.is_client() && op.kind == OpKind::Ok)
    }

    /// Returns what the steps of the scenario did to the message with this ID.
    pub(crate) fn step_effects(&self, id: u64) -> impl Iterator<Item = StepEffect> {
        let all = &self.journal.step_effects;
        let later = all[all.partition_point(|(other, _)| *other < id)..].iter();
        later.take_while(move |(other, _)| *other == id).map(|(_, effect)| *effect)
    }

    /// Returns the reply to the operation whose invocation or completion has this index.
    pub fn reply_of(&self, index: u64) -> Option<&'a MessageRecord> {
        let (begin, end) = self.pair(index)?;
        // A poll is followed by a commit, whose reply says nothing about the result.
        let (replies, expected) = (self.exchange(begin, end).replies, format!("{}_ok", begin.f));
        replies.iter().rfind(|reply| reply.kind().as_ref() == Some(&expected)).or(replies.last()).copied()
    }

    /// Returns the node of the operation whose invocation or completion has this index, and the interval from its
    /// invocation to its completion or to the end of the history, in microseconds.
    pub fn extent_of(&self, index: u64) -> Option<(&'a str, RangeInclusive<i64>)> {
        let pair = self.pair(index)?;
        Some((self.node_of(pair.0), *span(pair).start()..=self.end_us().min(*span(pair).end())))
    }

    /// Converts microseconds since the start of the history to a time.
    pub fn time(&self, us: i64) -> Time {
        Time::from_nanos(self.journal.zero_ns().saturating_add_signed(us.saturating_mul(1_000)))
    }

    /// Returns the index of the node with this name.
    pub fn node_index(&self, name: &str) -> Option<usize> {
        self.setting.nodes.iter().position(|node| node == name)
    }

    /// Returns the index in the cluster of the node or client program with this name.
    pub fn host_index(&self, name: &str) -> Option<usize> {
        self.setting.hosts().iter().position(|host| host == name)
    }

    pub(crate) fn is_client(&self, name: &str) -> bool {
        client_id(name).is_some() && !self.is_node(name)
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

    /// Returns the JSON paths that hold values in messages between servers. `items` extracts the values that a client
    /// operation sends.
    pub(crate) fn paths(&self, items: impl Fn(&Op) -> Vec<TracedItem>) -> &ValuePaths {
        self.paths.get_or_init(|| {
            let zero = self.journal.zero_ns();
            let mut given = ClientValues::default();
            for op in self.history.ops().iter().filter(|op| op.is_invocation()) {
                for item in items(op) {
                    given.note(self.node_of(op), item, zero.saturating_add_signed(op.time));
                }
            }
            let roles = Roles::of(self.setting.workload.descriptor().bodies);
            let greatest = given.greatest();
            given.learn(&roles, self.scenario_requests());
            ValuePaths::find(roles, self.server_messages(), given, &greatest)
        })
    }

    /// Returns the requests that a scenario sent: those sent after the history started by clients that belong to no
    /// thread.
    fn scenario_requests(&self) -> impl Iterator<Item = &'a MessageRecord> + '_ {
        let threads: HashSet<usize> = self.journal.threads().iter().map(|(client, _)| *client).collect();
        self.journal.records().iter().filter(move |record| {
            let is_other = client_id(&record.src).is_some_and(|client| !threads.contains(&client));
            is_other && self.is_client(&record.src) && record.sent.as_nanos() >= self.journal.zero_ns()
        })
    }

    /// Returns the values that a scenario sent.
    pub fn scenario_values(&self) -> Vec<Value> {
        sent_values(self.scenario_requests().map(|request| &*request.body))
    }

    /// Returns, for each item, the messages between servers that carry it, in send order.
    pub(crate) fn carriers(&self, paths: &ValuePaths, items: &[TracedItem]) -> Vec<Vec<&'a MessageRecord>> {
        let messages: Vec<&MessageRecord> = self.server_messages().collect();
        let carriers = paths.carriers(messages.iter().copied(), items);
        let of = |indices: Vec<usize>| {
            let mut of: Vec<_> = indices.into_iter().map(|index| messages[index]).collect();
            of.sort_by_key(|record| (record.sent, record.id));
            of
        };
        carriers.into_iter().map(of).collect()
    }

    /// Returns the last successful read of each node that has one.
    pub(crate) fn last_reads(&self) -> Vec<(&'a str, &'a Op)> {
        let reads = self.successes().filter(|op| op.f == "read");
        let last: HashMap<_, _> = reads.map(|op| (self.node_of(op), op)).collect();
        self.setting.nodes.iter().filter_map(|node| Some((&**node, *last.get(&**node)?))).collect()
    }
}
