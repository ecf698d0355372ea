//! The lin-kv workload: reads, writes and compare-and-sets on registers (protocol §10.3).
//!
//! With n nodes, the threads form groups of 2n, and each group works on its own key. As in Maelstrom, only the first n
//! threads read, so only the first group has readers. A key is retired once more than 20 processes have used it, which
//! bounds the checker's work.

use std::ops::Range;

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::check::linearizable;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_runtime::nodes::program;
use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::forms::FieldType::Integer;
use super::forms::Template::{Field, List, Nil};
use super::predicates::{as_pair, is_pair, item};
use super::roles::Role;
use super::unique_registers::UniqueRegisters;
use super::{
    BuiltIn, ClientAction, Data, Descriptor, LossOnKill, Protocol, SizeError, SwarmRules, WorkloadOptions, field,
};
use crate::generator::{Invocation, OperationMix, Threads};
use crate::workload::client::{ErrorPolicy, KEY_DOES_NOT_EXIST, PRECONDITION_FAILED, Request, is_anything};

/// The number of distinct values. Clients write values from 0 to 4.
const VALUES: i64 = 5;
/// One update in this many is a write. The others are compare-and-sets.
const WRITE_ONE_IN: u32 = 3;
/// A group has this many threads for each node.
const THREADS_PER_NODE: usize = 2;
/// The maximum number of processes that may use a key.
const MAX_PROCESSES: usize = 20;
/// The minimum client timeout.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The client timeout is at least this multiple of the mean latency.
const LATENCY_FACTOR: u32 = 10;

pub(super) const LIN_KV: Descriptor = Descriptor {
    name: "lin-kv",
    about: "registers with compare-and-set",
    built_in: Some(BuiltIn {
        operations: |options| {
            let random = RegisterOperations::new(options)?;
            Ok(if options.has_unique_values { Box::new(UniqueRegisters::new(options.nodes)) } else { Box::new(random) })
        },
        forms: &[
            ("read", List(&[Field("key", Integer), Nil])),
            ("write", List(&[Field("key", Integer), Field("value", Integer)])),
            ("cas", List(&[Field("key", Integer), List(&[Field("from", Integer), Field("to", Integer)])])),
        ],
        protocol: |options| Box::new(RegisterProtocol::new(options)),
        set_up: |_, _| None,
    }),
    operations: ":read [key value], :write [key value] and :cas [key [from to]]",
    owns: |op| {
        let is_cas = || op.f == "cas" && item(&op.value, 1).is_some_and(|pair| is_pair(&pair));
        is_pair(&op.value) && (op.f == "read" || op.f == "write" || is_cas())
    },
    check: |history, options| Ok(Box::new(linearizable::check(history, &options.initial_value, &options.budget)?)),
    data: Data::Registers,
    bodies: &[
        ("read", &[("key", Role::Key)]),
        ("read_ok", &[("value", Role::Values)]),
        ("write", &[("key", Role::Key), ("value", Role::Values)]),
        ("cas", &[("key", Role::Key), ("from", Role::Values), ("to", Role::Values)]),
    ],
    node: Some(&program::LIN_KV),
    swarm: SwarmRules { max_nodes: 5, threads: 2, loss: LossOnKill::Everything, ..SwarmRules::DEFAULT },
};

/// A group of threads that work on one key.
#[derive(Debug, Clone, Copy)]
struct KeyGroup {
    key: i64,
    /// The number of processes that have used the key.
    processes: usize,
}

/// The mix of reads, writes and compare-and-sets.
#[derive(Debug)]
struct RegisterOperations {
    nodes: usize,
    groups: Vec<KeyGroup>,
    next_key: i64,
}

impl RegisterOperations {
    /// Divides the threads into groups. Fails unless they form whole groups of at most [`MAX_PROCESSES`].
    fn new(&WorkloadOptions { nodes, threads, .. }: &WorkloadOptions) -> Result<Self, SizeError> {
        let group_size = THREADS_PER_NODE * nodes;
        if group_size > MAX_PROCESSES {
            return Err(SizeError::TooManyNodes { nodes, max: MAX_PROCESSES / THREADS_PER_NODE });
        }
        if threads < group_size || !threads.is_multiple_of(group_size) {
            return Err(SizeError::Concurrency { threads, per_key: group_size });
        }

        let mut operations = Self { nodes, groups: Vec::new(), next_key: 0 };
        for _ in 0..threads / group_size {
            let group = operations.allocate_key();
            operations.groups.push(group);
        }
        Ok(operations)
    }

    /// Returns the state of a group that starts on an unused key.
    fn allocate_key(&mut self) -> KeyGroup {
        let key = self.next_key;
        self.next_key += 1;
        KeyGroup { key, processes: self.group_size() }
    }

    const fn group_size(&self) -> usize {
        THREADS_PER_NODE * self.nodes
    }

    const fn threads_of(&self, group: usize) -> Range<usize> {
        let first = group * self.group_size();
        first..first + self.group_size()
    }

    /// Returns whether a thread only reads. All other threads only update.
    const fn is_reader(&self, thread: usize) -> bool {
        thread < self.nodes
    }

    /// Picks one of the groups that have a free thread.
    fn draw_group(&self, threads: &Threads, rng: &mut ChaCha8Rng) -> Option<usize> {
        let has_free_thread = |group: &usize| self.threads_of(*group).any(|thread| threads.is_free(thread));
        let candidates: Vec<usize> = (0..self.groups.len()).filter(has_free_thread).collect();
        candidates.choose(rng).copied()
    }

    /// Picks a free thread of a group. If both a reader and a writer are free, they are equally likely.
    fn draw_thread(&self, group: usize, threads: &Threads, rng: &mut ChaCha8Rng) -> Option<usize> {
        let members = self.threads_of(group);
        let has_free_reader = members.clone().any(|thread| self.is_reader(thread) && threads.is_free(thread));
        let has_free_writer = members.clone().any(|thread| !self.is_reader(thread) && threads.is_free(thread));

        let wants_reader = if has_free_reader && has_free_writer { rng.random() } else { has_free_reader };
        threads.round_robin_of(|thread| members.contains(&thread) && self.is_reader(thread) == wants_reader)
    }
}

/// Draws a write or a compare-and-set of `key`.
fn draw_update(key: i64, rng: &mut ChaCha8Rng) -> Invocation {
    // A write uses only the first value. Skipping the second draw would change the run of every seed.
    let first = Value::Int(rng.random_range(0..VALUES));
    let second = Value::Int(rng.random_range(0..VALUES));
    if rng.random_ratio(1, WRITE_ONE_IN) {
        Invocation::keyed("write", key, first)
    } else {
        Invocation::keyed("cas", key, Value::from_iter([first, second]))
    }
}

impl OperationMix for RegisterOperations {
    fn next(&mut self, threads: &Threads, _: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        let group = self.draw_group(threads, rng)?;
        let thread = self.draw_thread(group, threads, rng)?;
        let key = self.groups[group].key;
        let invocation =
            if self.is_reader(thread) { Invocation::keyed("read", key, Value::Nil) } else { draw_update(key, rng) };
        Some((thread, invocation))
    }

    /// After an operation with an unknown outcome, its thread continues as a new process. Retires the group's key once
    /// too many processes have used it.
    fn on_completion(&mut self, thread: usize, op: &Op) {
        let group = thread / self.group_size();
        if op.kind != OpKind::Info || group >= self.groups.len() {
            return;
        }
        self.groups[group].processes += 1;
        if self.groups[group].processes > MAX_PROCESSES {
            self.groups[group] = self.allocate_key();
        }
    }
}

#[derive(Debug)]
struct RegisterProtocol {
    timeout: Duration,
}

impl RegisterProtocol {
    fn new(options: &WorkloadOptions) -> Self {
        Self { timeout: TIMEOUT.max(options.latency * LATENCY_FACTOR) }
    }
}

impl Protocol for RegisterProtocol {
    fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Sends the request for an operation. The operation fits one of the forms of [`LIN_KV`], because it comes from the
    /// generator or from a validated plan.
    fn begin(&mut self, _: usize, invocation: &Invocation) -> ClientAction {
        let (key, argument) = as_pair(&invocation.value).expect("a lin-kv invocation is [key argument]");
        let key = key.to_json();
        let request = match invocation.f {
            "read" => {
                let body = format!(r#"{{"key":{key},"type":"read"}}"#);
                Request::new(body, "read_ok", &[("value", is_anything)])
            }
            "write" => {
                let body = format!(r#"{{"key":{key},"value":{},"type":"write"}}"#, argument.to_json());
                Request::new(body, "write_ok", &[])
            }
            "cas" => {
                let (from, to) = as_pair(&argument).expect("the argument of a cas is [from to]");
                let body = format!(r#"{{"key":{key},"from":{},"to":{},"type":"cas"}}"#, from.to_json(), to.to_json());
                Request::new(body, "cas_ok", &[])
            }
            f => unreachable!("lin-kv has no operation {f}"),
        };
        ClientAction::Send(Request { timeout: self.timeout, ..request })
    }

    fn on_reply(&mut self, _: usize, invocation: &Invocation, reply: Vec<(Box<str>, Value)>) -> ClientAction {
        if invocation.f != "read" {
            return ClientAction::Complete(invocation.value.clone());
        }
        let (key, _) = as_pair(&invocation.value).expect("a lin-kv invocation is [key argument]");
        ClientAction::Complete(Value::from_iter([key.into_owned(), field(reply, "value")]))
    }

    fn error_policy(&self) -> ErrorPolicy {
        ErrorPolicy { maps_errors: true, idempotent: &["read"], reusable: true }
    }

    fn is_regular_error(&self, f: &str, code: i64) -> bool {
        matches!((f, code), ("read" | "cas", KEY_DOES_NOT_EXIST) | ("cas", PRECONDITION_FAILED))
    }
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::history::Process;
    use rand::SeedableRng as _;

    use super::*;
    use crate::runner::TestConfig;

    fn sized(nodes: usize, threads: usize) -> Result<RegisterOperations, SizeError> {
        RegisterOperations::new(&WorkloadOptions { nodes, threads, ..TestConfig::default().workload_options() })
    }

    fn on(nodes: usize, threads: usize) -> RegisterOperations {
        sized(nodes, threads).expect("it fits")
    }

    fn generated(nodes: usize, threads: &Threads, count: usize) -> Vec<(usize, Invocation)> {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut lin_kv = on(nodes, threads.count());
        (0..count).map(|_| lin_kv.next(threads, Time::ZERO, &mut rng).expect("some are free")).collect()
    }

    /// Returns how many of every 1,000 operations satisfy `matches`.
    fn share(ops: &[(usize, Invocation)], matches: impl Fn(&(usize, Invocation)) -> bool) -> usize {
        1_000 * ops.iter().filter(|op| matches(op)).count() / ops.len()
    }

    #[test]
    fn the_first_group_does_half_reads_a_sixth_writes_and_a_third_cas() {
        let ops = generated(3, &Threads::new(6), 30_000);
        assert!((490..510).contains(&share(&ops, |(_, op)| op.f == "read")));
        assert!((157..177).contains(&share(&ops, |(_, op)| op.f == "write")));
        assert!((323..343).contains(&share(&ops, |(_, op)| op.f == "cas")));
        assert!(ops.iter().all(|(thread, op)| (*thread < 3) == (op.f == "read")));
        let write = |value: i64| Value::ints(vec![0, value]);
        for value in 0..5 {
            let seen = share(&ops, |(_, op)| op.f == "write" && op.value == write(value));
            assert!((25..42).contains(&seen), "{value}: {seen}");
        }
    }

    #[test]
    fn other_groups_have_keys_of_their_own_and_never_read() {
        let ops = generated(3, &Threads::new(12), 30_000);
        assert!((240..260).contains(&share(&ops, |(_, op)| op.f == "read")));
        assert!((490..510).contains(&share(&ops, |(thread, _)| *thread >= 6)));
        let key = |op: &Invocation| op.value.items().and_then(|mut parts| parts.next()?.as_int());
        assert!(ops.iter().all(|(thread, op)| key(op) == Some(i64::from(*thread >= 6))));
    }

    #[test]
    fn writers_continue_while_all_readers_are_busy() {
        let mut threads = Threads::new(4);
        threads.begin(0);
        threads.begin(1);
        assert!(generated(2, &threads, 100).iter().all(|(thread, op)| *thread >= 2 && op.f != "read"));
        threads.begin(2);
        threads.begin(3);
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        assert_eq!(on(2, 4).next(&threads, Time::ZERO, &mut rng), None);
    }

    #[test]
    fn a_key_is_retired_after_more_than_20_processes_used_it() {
        let mut lin_kv = on(5, 20);
        let (kind, process) = (OpKind::Info, Process::Client(0));
        let (value, error, extra) = (Value::Nil, None, Vec::new());
        let info = Op { index: 0, time: 0, kind, process, f: "cas".into(), value, error, extra };
        for crashes in 1..=11 {
            let keys: Vec<_> = lin_kv.groups.iter().map(|group| group.key).collect();
            assert_eq!(keys, [0, 1], "before crash {crashes}");
            lin_kv.on_completion(3, &info);
            lin_kv.on_completion(3, &Op { kind: OpKind::Fail, ..info.clone() });
        }
        assert_eq!((lin_kv.groups[0].key, lin_kv.groups[1].key), (2, 1));
    }

    #[test]
    fn lin_kv_needs_a_multiple_of_2n_threads_and_at_most_ten_nodes() {
        for (nodes, threads) in [(3, 3), (3, 7), (11, 22)] {
            assert!(sized(nodes, threads).is_err(), "{nodes} {threads}");
        }
        on(10, 20);
    }

    #[test]
    fn requests_and_timeouts_match_maelstrom() {
        let mut lin_kv = RegisterProtocol::new(&WorkloadOptions {
            latency: Duration::from_millis(300),
            ..TestConfig::default().workload_options()
        });
        let mut asked = |f, text: &str| {
            let value = gossip_gloomers_checker::edn::read(text).expect("EDN");
            let ClientAction::Send(request) = lin_kv.begin(0, &Invocation::new(f, value)) else {
                panic!("expected a request")
            };
            assert_eq!(request.timeout, Duration::from_secs(3));
            request.body
        };
        assert_eq!(asked("read", "[2 nil]"), r#"{"key":2,"type":"read"}"#);
        assert_eq!(asked("write", "[2 4]"), r#"{"key":2,"value":4,"type":"write"}"#);
        assert_eq!(asked("cas", "[2 [4 1]]"), r#"{"key":2,"from":4,"to":1,"type":"cas"}"#);
        assert_eq!(RegisterProtocol::new(&TestConfig::default().workload_options()).timeout, Duration::from_secs(1));
        let read = Invocation::new("read", Value::Vector(vec![Value::Int(2), Value::Nil]));
        let ClientAction::Complete(value) = lin_kv.on_reply(0, &read, vec![("value".into(), Value::Int(3))]) else {
            panic!("expected a completion")
        };
        assert_eq!(value, Value::ints(vec![2, 3]));
    }
}
