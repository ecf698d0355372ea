//! The kafka workload: clients append to logs and poll them from where they left off (protocol §10.2).
//!
//! A client requests the committed offsets of newly assigned keys but still starts at offset 0. This mirrors
//! Maelstrom's client, which looks for the offsets in the wrong place in the reply. The history records the listed
//! offsets and the commits, so that [`commits`] can check them.

mod catch_up;
mod offsets;
mod probes;

use catch_up::CatchUp;
use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::check::kafka::{self, commits};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_runtime::nodes::program;
use gossip_gloomers_runtime::time::{Duration, Time};
use offsets::{Offsets, Unseen, highest_polled, highest_sent, merge_max};
use probes::{CommittedProbe, LogProbe};
use rand::RngExt as _;

use super::convergence_probe::written;
use super::forms::FieldType::{Integer, LogKey, LogKeys};
use super::forms::Template::{Field, Keyword, List, Nil};
use super::micro_ops::{MicroOp, MicroOps};
use super::predicates::{count, each, item, verb};
use super::roles::Role;
use super::{
    BuiltIn, ClientAction, ConvergenceProbe, Data, Descriptor, LossOnKill, Protocol, SwarmRules, WorkloadOptions, field,
};
use crate::generator::{FinalStep, Invocation, OperationMix, Stagger, Threads};
use crate::workload::client::{ErrorPolicy, Request, is_integer};

pub(super) const KAFKA: Descriptor = Descriptor {
    name: "kafka",
    about: "challenge 5: append to logs and poll them",
    built_in: Some(BuiltIn {
        operations: |options| Ok(Box::new(LogOperations::new(options))),
        forms: &[
            ("send", List(&[List(&[Keyword("send"), Field("key", LogKey), Field("msg", Integer)])])),
            ("poll", List(&[List(&[Keyword("poll")])])),
            ("assign", Field("keys", LogKeys)),
            ("crash", Nil),
        ],
        protocol: |options| Box::new(Consumers::new(options)),
        set_up: |_, _| None,
    }),
    operations: ":send, :poll and :txn with lists of [:send key message] and [:poll messages], :assign and :crash",
    owns: |op| match &*op.f {
        "send" | "poll" | "txn" => each(&op.value, is_step),
        f => matches!(f, "assign" | "subscribe" | "crash" | "debug-topic-partitions"),
    },
    check: |history, options| Ok(Box::new(kafka::check(history)?.without_outside_commits(&options.sent))),
    data: Data::Logs,
    bodies: &[
        ("send", &[("key", Role::Key), ("msg", Role::Values)]),
        ("send_ok", &[("offset", Role::Other)]),
        ("poll", &[("offsets", OFFSETS)]),
        ("poll_ok", &[("msgs", Role::ByKey(&Role::Each(&Role::Tuple(&[Role::Other, Role::Values]))))]),
        ("commit_offsets", &[("offsets", OFFSETS)]),
        ("list_committed_offsets", &[("keys", Role::Key)]),
        ("list_committed_offsets_ok", &[("offsets", OFFSETS)]),
    ],
    node: Some(&program::KAFKA),
    swarm: SwarmRules { max_nodes: 5, threads: 2, loss: LossOnKill::Values, ..SwarmRules::DEFAULT },
};

const OFFSETS: Role = Role::ByKey(&Role::Other);

/// One operation in this many is postponed, so that the client can first be assigned that operation's key.
const ASSIGN_ONE_IN: u32 = 64;
/// One assignment in this many also includes all keys with messages that no client has polled.
const WIDEN_ONE_IN: u32 = 3;
/// The mean time between crashes of one client.
const CRASH_INTERVAL: Duration = Duration::from_secs(30);

/// The mix of sends, polls, assignments and crashes.
#[derive(Debug)]
struct LogOperations {
    micro_ops: MicroOps,
    /// An operation that was generated and then postponed until after an assignment.
    pending: Option<MicroOp>,
    crashes: Option<Stagger>,
    unseen: Unseen,
    /// The highest known offset of each key.
    known: Offsets,
    catch_up: Option<CatchUp>,
}

impl LogOperations {
    fn new(options: &WorkloadOptions) -> Self {
        Self {
            micro_ops: MicroOps::new(options),
            pending: None,
            crashes: None,
            unseen: Unseen::default(),
            known: Offsets::new(),
            catch_up: None,
        }
    }

    fn assign(&self, key: i64, rng: &mut ChaCha8Rng) -> Invocation {
        if self.unseen.is_empty() || !rng.random_ratio(1, WIDEN_ONE_IN) {
            return Invocation::new("assign", keys([key]));
        }
        let sent = self.unseen.keys();
        let more = (!sent.contains(&key)).then_some(key);
        Invocation::new("assign", keys(sent.into_iter().chain(more))).marked("unseen", self.unseen.to_value())
    }
}

fn send((key, message): (i64, i64)) -> Invocation {
    let send = vec![Value::keyword("send"), Value::str(key.to_string()), Value::Int(message)];
    Invocation::new("send", Value::Vector(vec![Value::Vector(send)]))
}

impl OperationMix for LogOperations {
    fn next(&mut self, threads: &Threads, now: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        let thread = threads.round_robin()?;
        let clients = u32::try_from(threads.count()).unwrap_or(u32::MAX).max(1);
        let crashes = self.crashes.get_or_insert_with(|| Stagger::new(CRASH_INTERVAL / clients));
        if crashes.due() <= now && rng.random() {
            crashes.dispatched(now, rng);
            return Some((thread, Invocation::new("crash", Value::Nil)));
        }
        let micro_op = self.pending.take().unwrap_or_else(|| self.micro_ops.generate(rng));
        let invocation = if rng.random_ratio(1, ASSIGN_ONE_IN) {
            self.pending = Some(micro_op);
            self.assign(micro_op.key, rng)
        } else if let Some(message) = micro_op.value {
            send((micro_op.key, message))
        } else {
            poll()
        };
        Some((thread, invocation))
    }

    fn repeat(&mut self, refused: Invocation, rng: &mut ChaCha8Rng) -> Invocation {
        if refused.f == "send" { send(self.micro_ops.generate_write(rng)) } else { refused }
    }

    fn on_completion(&mut self, thread: usize, op: &Op) {
        if op.kind != OpKind::Ok {
            return;
        }
        let (sent, polled) = (highest_sent(op), highest_polled(op));
        if let Some(catch_up) = &mut self.catch_up {
            if op.f == "poll" {
                catch_up.saw(thread, &polled);
            }
            return;
        }
        merge_max(&mut self.known, &sent);
        merge_max(&mut self.known, &polled);
        self.unseen.update(&sent, &polled);
    }

    fn reads_after(&self, op: &Op) -> Vec<Invocation> {
        Vec::from_iter((op.f == "send").then(poll))
    }

    fn has_final_phase(&self) -> bool {
        true
    }

    fn next_final(&mut self, threads: &Threads, elapsed: Duration, rng: &mut ChaCha8Rng) -> FinalStep {
        let catch_up = self.catch_up.get_or_insert_with(|| CatchUp::new(&self.known, threads.count()));
        catch_up.next(threads, elapsed, rng)
    }
}

/// The next offset to read for each key, in the order in which the keys were first assigned or polled.
type Positions = Vec<(Box<str>, i64)>;

/// The state of a thread's client.
#[derive(Debug, Default)]
struct Consumer {
    /// The assigned keys, each with the next offset to read.
    positions: Positions,
    /// The result of the poll whose offsets are being committed.
    polled: Option<Value>,
    /// Extra fields to add to the completion of the current operation.
    marks: Vec<(Value, Value)>,
}

/// The clients of all threads.
#[derive(Debug)]
struct Consumers {
    /// The number of nodes. Threads are assigned to nodes round-robin.
    nodes: usize,
    consumers: Vec<Consumer>,
}

impl Consumers {
    fn new(options: &WorkloadOptions) -> Self {
        Self { nodes: options.nodes, consumers: Vec::new() }
    }

    fn consumer(&mut self, thread: usize) -> &mut Consumer {
        if self.consumers.len() <= thread {
            self.consumers.resize_with(thread + 1, Consumer::default);
        }
        &mut self.consumers[thread]
    }

    /// Handles the result of a poll. The client's positions advance immediately, even if the commit fails later.
    fn polled(&mut self, thread: usize, msgs: Value) -> ClientAction {
        let consumer = self.consumer(thread);
        let mut commits = Vec::new();
        for (key, highest) in highest_offsets(&msgs) {
            let next = highest.map_or(0, |offset| offset.saturating_add(1).max(0));
            match consumer.positions.iter_mut().find(|(other, _)| **other == *key) {
                Some((_, position)) => *position = next.max(*position),
                None => consumer.positions.push((key.clone(), next)),
            }
            commits.extend(highest.map(|offset| (key, offset.max(0))));
        }
        if commits.is_empty() {
            return ClientAction::Complete(poll_of(msgs));
        }
        consumer.polled = Some(msgs);
        let attempted = commits.iter().map(|(key, offset)| (Value::Str(key.clone()), Value::Int(*offset)));
        consumer.marks = vec![(Value::keyword(commits::ATTEMPTED), Value::Map(attempted.collect()))];
        let body = format!(r#"{{"offsets":{},"type":"commit_offsets"}}"#, offsets_json(&commits));
        ClientAction::Send(Request::new(body, "commit_offsets_ok", &[]))
    }
}

impl Protocol for Consumers {
    fn begin(&mut self, thread: usize, invocation: &Invocation) -> ClientAction {
        let consumer = self.consumer(thread);
        consumer.polled = None;
        match invocation.f {
            "crash" => ClientAction::Crash,
            "poll" => {
                let body = format!(r#"{{"offsets":{},"type":"poll"}}"#, offsets_json(&consumer.positions));
                ClientAction::Send(Request::new(body, "poll_ok", &[("msgs", is_log)]))
            }
            "send" => {
                let (key, message) = sent(&invocation.value);
                let body = format!(r#"{{"key":"{key}","msg":{message},"type":"send"}}"#);
                ClientAction::Send(Request::new(body, "send_ok", &[("offset", is_integer)]))
            }
            _ if invocation.marks.iter().any(|(mark, _)| mark.as_keyword() == Some("seek-to-beginning?")) => {
                consumer.positions = texts(&invocation.value).map(|key| (key.into(), 0)).collect();
                ClientAction::Complete(invocation.value.clone())
            }
            _ => {
                let keys: Vec<_> = texts(&invocation.value).map(|key| format!("\"{key}\"")).collect();
                let body = format!(r#"{{"keys":[{}],"type":"list_committed_offsets"}}"#, keys.join(","));
                ClientAction::Send(Request::new(body, "list_committed_offsets_ok", &[("offsets", is_offsets)]))
            }
        }
    }

    fn on_reply(&mut self, thread: usize, invocation: &Invocation, reply: Vec<(Box<str>, Value)>) -> ClientAction {
        let node = Value::count(thread % self.nodes);
        let consumer = self.consumer(thread);
        match invocation.f {
            "send" => {
                let (key, message) = sent(&invocation.value);
                let pair = [field(reply, "offset"), Value::Int(message)].into_iter().collect();
                let send = vec![Value::keyword("send"), Value::str(key), pair];
                ClientAction::Complete(Value::Vector(vec![Value::Vector(send)]))
            }
            "poll" => match consumer.polled.take() {
                Some(msgs) => ClientAction::Complete(poll_of(msgs)),
                None => self.polled(thread, field(reply, "msgs")),
            },
            _ => {
                let marks = [(commits::LISTED, field(reply, "offsets")), (commits::NODE, node)];
                consumer.marks = marks.map(|(name, value)| (Value::keyword(name), value)).into();
                let before = std::mem::take(&mut consumer.positions);
                let position = |key: &str| before.iter().find(|(other, _)| **other == *key).map_or(0, |(_, at)| *at);
                consumer.positions = texts(&invocation.value).map(|key| (key.into(), position(key))).collect();
                ClientAction::Complete(invocation.value.clone())
            }
        }
    }

    fn completion_marks(&mut self, thread: usize) -> Vec<(Value, Value)> {
        std::mem::take(&mut self.consumer(thread).marks)
    }

    fn error_policy(&self) -> ErrorPolicy {
        ErrorPolicy { maps_errors: true, idempotent: &["assign"], reusable: false }
    }

    fn on_client(&mut self, thread: usize) {
        *self.consumer(thread) = Consumer::default();
    }

    fn convergence_probes(&self, history: &[Op]) -> Vec<Box<dyn ConvergenceProbe>> {
        let both = |key: String| -> [Box<dyn ConvergenceProbe>; 2] {
            [Box::new(LogProbe(key.as_str().into())), Box::new(CommittedProbe(key.into()))]
        };
        written(history).into_iter().flat_map(both).collect()
    }
}

fn poll() -> Invocation {
    Invocation::new("poll", Value::Vector(vec![Value::Vector(vec![Value::keyword("poll")])]))
}

fn poll_of(msgs: Value) -> Value {
    Value::Vector(vec![Value::Vector(vec![Value::keyword("poll"), msgs])])
}

fn keys(keys: impl IntoIterator<Item = i64>) -> Value {
    Value::Vector(keys.into_iter().map(|key| Value::str(key.to_string())).collect())
}

/// Iterates over the strings in a vector.
fn texts(value: &Value) -> impl Iterator<Item = &str> {
    let values = if let Value::Vector(values) = value { values.as_slice() } else { &[] };
    values.iter().filter_map(Value::as_str)
}

/// Returns the key and the message of a `send` invocation.
fn sent(value: &Value) -> (&str, i64) {
    if let Value::Vector(ops) = value
        && let Some(Value::Vector(parts)) = ops.first()
        && let [_, Value::Str(key), Value::Int(message)] = &parts[..]
    {
        return (key, *message);
    }
    unreachable!("a send has the form [[:send key message]], not {value}")
}

/// Returns the highest offset, if any, for each key in the result of a poll.
fn highest_offsets(msgs: &Value) -> Vec<(Box<str>, Option<i64>)> {
    let highest = |pairs: &Value| {
        let offsets = pairs.items().into_iter().flatten();
        offsets.filter_map(|pair| pair.items()?.next()?.as_int()).max()
    };
    let entries = msgs.entries().unwrap_or_default();
    entries.iter().filter_map(|(key, pairs)| Some((key.as_str()?.into(), highest(pairs)))).collect()
}

fn offsets_json(offsets: &[(Box<str>, i64)]) -> String {
    let quote = |key: &str| serde_json::Value::from(key).to_string();
    let entries: Vec<_> = offsets.iter().map(|(key, offset)| format!("{}:{offset}", quote(key))).collect();
    format!("{{{}}}", entries.join(","))
}

/// Returns whether a micro-operation is `[:send key message]`, `[:poll]` or `[:poll messages]`, where `messages` maps
/// each key to a list of `[offset message]` pairs.
fn is_step(step: &Value) -> bool {
    let is_list = |pairs: &Value| pairs.is_nil() || each(pairs, |pair| pair.is_nil() || count(pair) == Some(2));
    let is_polled = |msgs: &Value| msgs.is_nil() || msgs.entries().is_some_and(|of| of.iter().all(|it| is_list(&it.1)));
    match (verb(step), count(step)) {
        (Some("send"), Some(3)) | (Some("poll"), Some(1)) => true,
        (Some("poll"), Some(2)) => item(step, 1).is_some_and(|msgs| is_polled(&msgs)),
        _ => false,
    }
}

/// Accepts a map from keys to offsets.
fn is_offsets(value: &Value) -> bool {
    value.entries().is_some_and(|entries| entries.iter().all(|(_, offset)| is_integer(offset)))
}

/// Accepts a map from keys to lists of `[offset, message]` pairs.
fn is_log(value: &Value) -> bool {
    let is_pair = |pair: &Value| {
        pair.items().is_some_and(|mut items| items.len() == 2 && items.next().is_some_and(|offset| is_integer(&offset)))
    };
    let is_list = |pairs: &Value| {
        pairs.is_nil() || pairs.items().is_some_and(|mut pairs| pairs.all(|pair| pair.is_nil() || is_pair(&pair)))
    };
    value.entries().is_some_and(|entries| entries.iter().all(|(_, pairs)| is_list(pairs)))
}

#[cfg(test)]
mod tests;
