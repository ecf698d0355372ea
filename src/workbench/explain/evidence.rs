//! What explanations are made of, and how its parts belong together: which messages an operation sent, and to whom.

use std::borrow::Borrow;
use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::check::sent_values;
use crate::edn::Value;
use crate::explain::bodies::{Given, Item, ValuePaths};
use crate::explain::facts::MessageAt;
use crate::explain::faults::Faults;
use crate::history::{History, Op, OpKind, Process};
use crate::json;
use crate::network::{Journal, MessageRecord, client_number};
use crate::workload::WorkloadKind;
use crate::workload::roles::{ENVELOPE, Roles};
use gossip_gloomers_runtime::time::Time;

/// What explanations need to know of the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// The workload.
    #[serde(serialize_with = "name", deserialize_with = "named")]
    pub workload: WorkloadKind,
    /// The names of the nodes.
    pub nodes: Vec<String>,
    /// The number of client threads.
    pub concurrency: usize,
    /// The consistency models that transactions must satisfy.
    pub models: Vec<String>,
    /// Whether every operation must succeed.
    #[serde(default)]
    pub is_total: bool,
    /// Whether the values that killed nodes lost were excused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub excuses_kills: bool,
    /// Whose nodes were tested, in words; empty if that is not known.
    #[serde(default)]
    pub tested: String,
}

fn name<S: Serializer>(workload: impl Borrow<WorkloadKind>, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(workload.borrow().name())
}

fn named<'de, D: Deserializer<'de>>(from: D) -> Result<WorkloadKind, D::Error> {
    WorkloadKind::named(&String::deserialize(from)?).map_err(serde::de::Error::custom)
}

/// The evidence of one run.
#[derive(Debug)]
pub struct Evidence<'a> {
    /// The configuration.
    pub setting: &'a Setting,
    /// The operations of clients and nemesis.
    pub history: &'a History,
    /// The messages.
    pub journal: &'a Journal,
    // What a valid test never asks for.
    faults: OnceCell<Faults>,
    by_thread: OnceCell<Vec<Vec<usize>>>,
    paths: OnceCell<ValuePaths>,
    /// By receiver and type, when servers last sent a message with more than its type and numbers.
    latest: OnceCell<HashMap<(String, Option<String>), Time>>,
}

/// An invocation, and the completion if there is one.
pub(super) type Pair<'a> = (&'a Op, Option<&'a Op>);

/// How long an operation lasted, in microseconds of the history.
pub(super) fn span((begin, end): Pair<'_>) -> RangeInclusive<i64> {
    begin.time / 1_000..=end.map_or(i64::MAX, |end| end.time / 1_000)
}

/// The messages of an operation.
#[derive(Debug, Default)]
pub(super) struct Exchange<'a> {
    pub(super) requests: Vec<&'a MessageRecord>,
    pub(super) replies: Vec<&'a MessageRecord>,
}

impl<'a> Evidence<'a> {
    /// Puts it together.
    #[must_use]
    pub fn new(setting: &'a Setting, history: &'a History, journal: &'a Journal) -> Self {
        let (faults, by_thread) = (OnceCell::new(), OnceCell::new());
        Self { setting, history, journal, faults, by_thread, paths: OnceCell::new(), latest: OnceCell::new() }
    }

    /// The faults.
    pub(super) fn faults(&self) -> &Faults {
        self.faults.get_or_init(|| Faults::of(self.history))
    }

    /// The messages from and to the clients of each thread, by their indices in the journal.
    fn by_thread(&self) -> &[Vec<usize>] {
        self.by_thread.get_or_init(|| {
            let threads: HashMap<usize, usize> = self.journal.threads().iter().copied().collect();
            let mut by_thread = vec![Vec::new(); self.setting.concurrency];
            for (index, passage) in self.journal.passages().iter().enumerate() {
                let client = client_number(&passage.src).or_else(|| client_number(&passage.dest));
                let thread = client.and_then(|number| threads.get(&number));
                if let Some(messages) = thread.and_then(|thread| by_thread.get_mut(*thread)) {
                    messages.push(index);
                }
            }
            by_thread
        })
    }

    /// A time in microseconds of the history, rounded down as those of operations are.
    pub(super) fn us(&self, time: Time) -> i64 {
        let ns = time.as_nanos().wrapping_sub(self.journal.zero_ns()).cast_signed();
        ns.div_euclid(1_000)
    }

    /// The end of the history.
    pub(super) fn end_us(&self) -> i64 {
        self.history.ops().last().map_or(0, |op| op.time / 1_000)
    }

    fn thread(&self, op: &Op) -> Option<usize> {
        let Process::Client(process) = op.process else { return None };
        usize::try_from(process).ok().map(|process| process % self.setting.concurrency.max(1))
    }

    /// The node to which an operation of a client is sent.
    pub(super) fn node_of(&self, op: &Op) -> &'a str {
        let node = self.thread(op).and_then(|thread| self.setting.nodes.get(thread % self.setting.nodes.len().max(1)));
        node.map_or("?", String::as_str)
    }

    /// From when on the journal of a long run lacks messages. What was not sent after that, nobody knows.
    pub(super) fn kept_until(&self) -> Option<i64> {
        self.journal.ends().into_iter().flatten().min().map(|end| self.us(end))
    }

    /// Whether a node was sent messages of other types than these from some time on. They may hold a value in a form
    /// that nobody else can read: as a range, as a difference, packed.
    pub(super) fn has_other_mail(&self, node: &str, since: i64, known: &[Option<String>]) -> bool {
        let latest = self.latest.get_or_init(|| {
            let has_content = |passage: &&MessageRecord| {
                json::members(&passage.body).is_ok_and(|all| all.iter().any(|(name, _)| !ENVELOPE.contains(&&**name)))
            };
            self.server_messages().filter(has_content).map(|it| ((it.dest.to_string(), it.kind()), it.sent)).collect()
        });
        latest.iter().any(|((dest, kind), at)| dest == node && self.us(*at) >= since && !known.contains(kind))
    }

    /// Whether a name is that of a node.
    pub(super) fn is_node(&self, name: &str) -> bool {
        self.setting.nodes.iter().any(|node| node == name)
    }

    /// Whether a node has ended by itself, or was muted.
    pub(super) fn is_gone(&self, node: &str) -> bool {
        let Self { journal, .. } = self;
        journal.deaths().iter().any(|death| &*death.node == node)
            || journal.mutes().iter().any(|mute| &*mute.node == node)
    }

    /// The operation of which this is the beginning or the end.
    pub(super) fn pair(&self, index: u64) -> Option<Pair<'a>> {
        self.history.pairs().find(|(begin, end)| begin.index == index || end.is_some_and(|end| end.index == index))
    }

    /// The ends of the operations that succeeded, in their order.
    pub(super) fn successes(&self) -> impl DoubleEndedIterator<Item = &'a Op> + Clone + use<'a> {
        self.history.ops().iter().filter(|op| op.is_client() && op.kind == OpKind::Ok)
    }

    /// A message and the time at which it was sent.
    pub(super) fn when(&self, passage: &MessageRecord) -> MessageAt {
        MessageAt { message: passage.id, time_us: self.us(passage.sent) }
    }

    /// The messages between a client and its node from the invocation of an operation to its end. Those of the next
    /// operation of the thread, which may begin at the same instant, are not among them.
    pub(super) fn exchange(&self, invocation: &Op, completion: Option<&Op>) -> Exchange<'a> {
        let Some(messages) = self.thread(invocation).and_then(|thread| self.by_thread().get(thread)) else {
            return Exchange::default();
        };
        let (from, to) = (invocation.time / 1_000, completion.map_or(i64::MAX, |op| op.time / 1_000));
        let passages = self.journal.passages();
        let first = messages.partition_point(|index| self.us(passages[*index].sent) < from);
        let own = messages[first..].iter().map(|index| &passages[*index]);
        let mut exchange = Exchange::default();
        for passage in own.take_while(|passage| self.us(passage.sent) <= to) {
            let is_request = self.is_client(&passage.src);
            if !is_request {
                // Before the first request it is the reply to the operation before.
                if !exchange.requests.is_empty() {
                    exchange.replies.push(passage);
                }
            } else if exchange.requests.is_empty() || self.us(passage.sent) < to {
                exchange.requests.push(passage);
            }
        }
        exchange
    }

    /// Whether a name is that of a client.
    pub(super) fn is_client(&self, name: &str) -> bool {
        client_number(name).is_some() && !self.is_node(name)
    }

    /// Whether a message is from a node or a service to another.
    pub(super) fn is_between_servers(&self, passage: &MessageRecord) -> bool {
        !self.is_client(&passage.src) && !self.is_client(&passage.dest)
    }

    /// The messages between servers, in the order of sending; those of muted nodes, which nobody heard, come last.
    pub(super) fn server_messages(&self) -> impl Iterator<Item = &'a MessageRecord> + '_ {
        let all = self.journal.passages().iter().chain(self.journal.unheard());
        all.filter(|passage| self.is_between_servers(passage))
    }

    /// Which paths hold values in messages between servers. `items` gives the items that an operation of a client
    /// sends.
    pub(super) fn paths(&self, items: impl Fn(&Op) -> Vec<Item>) -> &ValuePaths {
        self.paths.get_or_init(|| {
            let zero = self.journal.zero_ns();
            let mut given = Given::default();
            for op in self.history.ops().iter().filter(|op| op.is_invocation()) {
                for item in items(op) {
                    given.note(self.node_of(op), item, zero.saturating_add_signed(op.time));
                }
            }
            let roles = Roles::of(self.setting.workload);
            let greatest = given.greatest();
            given.learn(&roles, self.scenario_requests());
            ValuePaths::find(roles, self.server_messages(), given, &greatest)
        })
    }

    /// The requests of a scenario: those of clients without a thread since the beginning of the history.
    fn scenario_requests(&self) -> impl Iterator<Item = &'a MessageRecord> + '_ {
        let threads: HashSet<usize> = self.journal.threads().iter().map(|(client, _)| *client).collect();
        self.journal.passages().iter().filter(move |passage| {
            let is_other = client_number(&passage.src).is_some_and(|client| !threads.contains(&client));
            is_other && self.is_client(&passage.src) && passage.sent.as_nanos() >= self.journal.zero_ns()
        })
    }

    /// The values that a scenario sent.
    pub fn scenario_values(&self) -> Vec<Value> {
        sent_values(self.scenario_requests().map(|request| &*request.body))
    }

    /// For each of the items the messages between servers that carry it, in the order of sending.
    pub(super) fn carriers(&self, paths: &ValuePaths, items: &[Item]) -> Vec<Vec<&'a MessageRecord>> {
        let messages: Vec<&MessageRecord> = self.server_messages().collect();
        let carriers = paths.carriers(messages.iter().copied(), items);
        let of = |indices: Vec<usize>| {
            let mut of: Vec<_> = indices.into_iter().map(|index| messages[index]).collect();
            of.sort_by_key(|passage| (passage.sent, passage.id));
            of
        };
        carriers.into_iter().map(of).collect()
    }

    /// For each node that answered a read, the last one.
    pub(super) fn last_reads(&self) -> Vec<(&'a str, &'a Op)> {
        let reads = self.successes().filter(|op| op.f == "read");
        let last: HashMap<_, _> = reads.map(|op| (self.node_of(op), op)).collect();
        self.setting.nodes.iter().filter_map(|node| Some((&**node, *last.get(&**node)?))).collect()
    }
}
