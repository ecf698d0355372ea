//! Benchmarks gossip from input bytes to output bytes: merging new and known operations, a hub's round, and a large
//! read.
//!
//! A merging replica is replaced after 10,000 values, so the timings include growing its tables. The rivals only
//! carry values, while our node also tracks sequence numbers and acknowledgments.

use std::cell::RefCell;
use std::collections::HashSet;
use std::hint::black_box;

use criterion::measurement::WallTime;
use criterion::{BatchSize, BenchmarkGroup, Criterion, Throughput};
use gossip_gloomers::engine::{SETTLE, StateMachine as _};
use gossip_gloomers::node::Node;
use gossip_gloomers::nodes::Broadcast;
use gossip_gloomers::time::{Duration, Time};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::bare_node::{BareNode, init};
use crate::lines::{VALUES_PER_GOSSIP, gossip, request};

/// The number of messages that a replica merges before it is replaced.
const MESSAGES: u64 = 200;
/// The number of values that a replica holds when it is replaced.
const TOTAL_VALUES: u64 = VALUES_PER_GOSSIP * MESSAGES;
/// The cluster size for benchmarking the hub's round.
const NODES: usize = 25;
/// The number of new values in a round.
const VALUES_PER_ROUND: usize = 14;
/// The number of values that all followers together receive in a round.
const CARRIED_PER_ROUND: usize = (NODES - 1) * VALUES_PER_ROUND;
/// The index of the hub in the cluster.
const HUB: usize = 0;
/// The message ID of the large read.
const READ_ID: usize = 7;

/// A message as the rivals declare it.
#[derive(Serialize, Deserialize)]
struct Envelope<'a, B> {
    src: &'a str,
    dest: &'a str,
    body: B,
}

#[derive(Deserialize)]
struct Gossip<'a> {
    ops: &'a str,
}

#[derive(Serialize)]
struct ReadOk<'a> {
    r#type: &'a str,
    in_reply_to: usize,
    messages: &'a [u64],
}

fn write_json(out: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(out, value).expect("the value serializes");
}

/// Our broadcast node, driven without an event loop.
struct Ours {
    node: BareNode<Broadcast>,
    replies: Vec<u8>,
}

impl Ours {
    /// Feeds lines to the node and returns its output.
    fn replies_to(&mut self, lines: &[u8]) -> &[u8] {
        self.node.feed(lines);
        self.replies.clear();
        std::mem::swap(&mut self.replies, self.node.output());
        &self.replies
    }
}

fn replica(me: usize, count: usize) -> Ours {
    let options = <Broadcast as Node>::Options::default();
    let mut replica = Ours { node: BareNode::with_options(options), replies: Vec::new() };
    replica.replies_to(init(me, count).as_bytes());
    replica
}

/// Returns the values in a gossip message. Our nodes send the list in a string, and the rival hub as an array. A
/// message without such a list has no values.
fn values(message: &Value) -> Vec<u64> {
    let ops = &message["body"]["ops"];
    let parsed = match ops.as_str() {
        Some(list) => serde_json::from_str(list),
        None => Vec::deserialize(ops),
    };
    parsed.unwrap_or_default()
}

/// A replica that merges gossip from other nodes.
trait Merge {
    fn fresh() -> Self;
    fn merge(&mut self, message: &str);
    fn value_count(&self) -> usize;
}

impl Merge for Ours {
    fn fresh() -> Self {
        replica(0, 2)
    }

    fn merge(&mut self, message: &str) {
        self.replies_to(message.as_bytes());
    }

    fn value_count(&self) -> usize {
        self.node.node().len()
    }
}

/// A replica on `serde_json` and a hash set with a fast hash function.
#[derive(Default)]
struct HashReplica {
    known: HashSet<u64, foldhash::fast::RandomState>,
}

impl Merge for HashReplica {
    fn fresh() -> Self {
        Self::default()
    }

    fn merge(&mut self, message: &str) {
        let message: Envelope<'_, Gossip<'_>> = serde_json::from_str(message).expect("a message");
        for digits in message.body.ops.trim_matches(['[', ']']).split([',']) {
            self.known.insert(digits.parse().expect("an integer"));
        }
    }

    fn value_count(&self) -> usize {
        self.known.len()
    }
}

fn filled<M: Merge>(messages: &[String]) -> M {
    let mut replica = M::fresh();
    for message in messages {
        replica.merge(message);
    }
    replica
}

/// Times merging one message at a time. After the last message, a fresh replica starts again with the first, so the
/// messages are new in every pass but the first.
fn merge_new<M: Merge>(group: &mut BenchmarkGroup<'_, WallTime>, contender: &str, messages: &[String]) {
    let mut replica = filled::<M>(messages);
    assert_eq!(replica.value_count() as u64, TOTAL_VALUES);
    let mut next = 0;
    group.bench_function(contender, |bencher| {
        bencher.iter(|| {
            if next == messages.len() {
                replica = M::fresh();
                next = 0;
            }
            replica.merge(black_box(&messages[next]));
            next += 1;
        });
    });
}

/// Times merging an arbitrary message that the replica has merged before.
fn merge_known<M: Merge>(group: &mut BenchmarkGroup<'_, WallTime>, contender: &str, messages: &[String]) {
    let mut replica = filled::<M>(messages);
    group.bench_function(contender, |bencher| bencher.iter(|| replica.merge(black_box(&messages[7]))));
    assert_eq!(replica.value_count() as u64, TOTAL_VALUES);
}

/// A cluster whose messages are delivered instantly.
struct Cluster {
    replicas: Vec<Ours>,
    now: Time,
    broadcasts: usize,
}

impl Cluster {
    /// Creates a cluster, and runs it well past the time for which new nodes hold their messages back.
    fn new() -> Self {
        let replicas = (0..NODES).map(|me| replica(me, NODES)).collect();
        let mut cluster = Self { replicas, now: Time::ZERO, broadcasts: 0 };
        cluster.advance(SETTLE * 10);
        cluster
    }

    /// Advances time in 1 ms steps.
    fn advance(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now = self.now + Duration::from_millis(1);
            for replica in &mut self.replicas {
                replica.node.now = self.now;
                replica.node.engine.on_deadline(self.now);
            }
            self.deliver();
        }
    }

    /// Delivers the pending messages between nodes. Drops messages to clients, and the receivers' immediate output.
    fn deliver(&mut self) {
        let outputs: Vec<_> = self.replicas.iter_mut().map(|replica| std::mem::take(replica.node.output())).collect();
        for line in outputs.iter().flat_map(|output| output.split_inclusive(|byte| *byte == b'\n')) {
            if let Some(index) = receiver_index(line) {
                self.replicas[index].replies_to(line);
            }
        }
    }

    /// Waits until the hub's next round is due, then broadcasts new values to the hub.
    fn prepare_round(&mut self) {
        const PAUSE_BETWEEN_ROUNDS: Duration = Duration::from_millis(200);
        self.advance(PAUSE_BETWEEN_ROUNDS);
        for _ in 0..VALUES_PER_ROUND {
            self.broadcasts += 1;
            let line = request(1, format_args!(r#""type":"broadcast","message":{}"#, self.broadcasts));
            self.replicas[HUB].replies_to(line.as_bytes());
        }
    }

    /// Runs the hub's round and returns the messages that it sends.
    fn run_round(&mut self) -> &[u8] {
        let hub = &mut self.replicas[HUB].node.engine;
        hub.on_deadline(self.now);
        hub.output()
    }
}

/// Writes a round that carries only values. The list is serialized once, into `list`, and copied for each follower.
fn round_by_hand(values: &[usize], list: &mut Vec<u8>, out: &mut Vec<u8>) {
    list.clear();
    write_json(list, &values);
    out.clear();
    for node in 1..NODES {
        out.extend_from_slice(br#"{"src":"n0","dest":"n"#);
        write_json(out, &node);
        out.extend_from_slice(br#"","body":{"type":"gossip","ops":"#);
        out.extend_from_slice(list);
        out.extend_from_slice(b"}}\n");
    }
}

fn parse(line: &[u8]) -> Value {
    serde_json::from_slice(line).expect("a message")
}

/// Returns the index of the node to which a line is addressed, or `None` if the receiver is a client.
fn receiver_index(line: &[u8]) -> Option<usize> {
    let message = parse(line);
    let dest = message["dest"].as_str()?;
    dest.strip_prefix('n')?.parse().ok()
}

fn values_in(round: &[u8]) -> usize {
    round.split_inclusive(|byte| *byte == b'\n').map(|line| values(&parse(line)).len()).sum()
}

/// Measures the writing of one round.
fn round(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group(format!("gossip/round/{NODES}"));
    group.throughput(Throughput::Elements(CARRIED_PER_ROUND as u64));
    time_our_round(&mut group);
    time_round_by_hand(&mut group);
    group.finish();
}

/// Times our hub, after checking how many values its rounds carry.
fn time_our_round(group: &mut BenchmarkGroup<'_, WallTime>) {
    const CHECKED_ROUNDS: usize = 5;
    let mut cluster = Cluster::new();
    for _ in 0..CHECKED_ROUNDS {
        cluster.prepare_round();
        let sent = cluster.run_round();
        assert_eq!(values_in(sent), CARRIED_PER_ROUND);
    }

    // Both closures change the cluster.
    let cluster = RefCell::new(cluster);
    let setup = || cluster.borrow_mut().prepare_round();
    let timed = |()| cluster.borrow_mut().run_round().len();
    group.bench_function("ours", |bencher| bencher.iter_batched(setup, timed, BatchSize::PerIteration));
}

/// Times the rival hub, after checking how many values its round carries.
fn time_round_by_hand(group: &mut BenchmarkGroup<'_, WallTime>) {
    const FIRST_VALUE: usize = 500;
    let values: Vec<_> = (FIRST_VALUE..).take(VALUES_PER_ROUND).collect();
    let mut list = Vec::new();
    let mut out = Vec::new();
    round_by_hand(&values, &mut list, &mut out);
    assert_eq!(values_in(&out), CARRIED_PER_ROUND);

    group.bench_function("by_hand", |bencher| {
        bencher.iter(|| {
            round_by_hand(black_box(&values), &mut list, &mut out);
            black_box(&out).len()
        });
    });
}

/// Replaces the contents of `out` with the reply to a read, as `serde_json` writes it.
fn read_with_serde_json(values: &[u64], out: &mut Vec<u8>) {
    out.clear();
    let body = ReadOk { r#type: "read_ok", in_reply_to: READ_ID, messages: values };
    write_json(out, &Envelope { src: "n0", dest: "c12", body });
}

/// Measures a read of all values in `messages`, beside a plain copy of the reply and its serialization.
fn read(criterion: &mut Criterion, messages: &[String]) {
    let mut ours = filled::<Ours>(messages);
    let read = request(READ_ID, r#""type":"read""#);
    let reply = ours.replies_to(read.as_bytes()).to_vec();

    let values: Vec<_> = (0..TOTAL_VALUES).collect();
    let mut out = Vec::new();
    read_with_serde_json(&values, &mut out);
    assert_eq!(parse(&out), parse(&reply));

    let mut group = criterion.benchmark_group(format!("gossip/read_{TOTAL_VALUES}"));
    group.throughput(Throughput::Bytes(reply.len() as u64));
    group.bench_function("ours", |bencher| bencher.iter(|| ours.replies_to(black_box(read.as_bytes())).len()));
    group.bench_function("memcpy", |bencher| {
        bencher.iter(|| {
            out.clear();
            out.extend_from_slice(black_box(&reply));
            out.len()
        });
    });
    group.bench_function("serde_json", |bencher| {
        bencher.iter(|| {
            read_with_serde_json(&values, &mut out);
            out.len()
        });
    });
    group.finish();
}

/// Measures the merging of new and of known values.
fn merge(criterion: &mut Criterion, messages: &[String]) {
    let mut group = criterion.benchmark_group(format!("gossip/merge/new_{VALUES_PER_GOSSIP}"));
    group.throughput(Throughput::Elements(VALUES_PER_GOSSIP));
    merge_new::<Ours>(&mut group, "ours", messages);
    merge_new::<HashReplica>(&mut group, "serde_json_hash_set", messages);
    group.finish();

    let mut group = criterion.benchmark_group(format!("gossip/merge/known_{VALUES_PER_GOSSIP}"));
    group.throughput(Throughput::Elements(VALUES_PER_GOSSIP));
    merge_known::<Ours>(&mut group, "ours", messages);
    merge_known::<HashReplica>(&mut group, "serde_json_hash_set", messages);
    group.finish();
}

pub(crate) fn bench(criterion: &mut Criterion) {
    let messages: Vec<_> = (0..MESSAGES).map(gossip).collect();
    merge(criterion, &messages);
    round(criterion);
    read(criterion, &messages);
}
