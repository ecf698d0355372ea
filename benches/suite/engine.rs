//! Benchmarks a whole node on a batch of requests, from input bytes to output bytes. The rivals are a hand-written loop
//! on `serde_json`, and a naive node.
//!
//! Our node parses in place, so its times include copying the batch.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::hint::black_box;

use criterion::{Criterion, Throughput};
use gossip_gloomers::node::Node;
use gossip_gloomers::nodes::{Broadcast, Echo, UniqueIds};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::bare_node::{BareNode, init};
use crate::lines::request;

/// The number of requests in a batch.
const BATCH: usize = 64;
/// The number of values that the broadcast node holds.
const STORED_VALUES: usize = 1000;

/// A node under test.
trait Contender {
    fn replies_to(&mut self, lines: &[u8]) -> &[u8];
}

/// A node on our runtime, driven without an event loop.
pub(crate) struct Ours<N: Node> {
    pub(crate) node: BareNode<N>,
    replies: Vec<u8>,
}

impl<N: Node<Options: Default>> Ours<N> {
    pub(crate) fn new() -> Self {
        Self { node: BareNode::with_options(N::Options::default()), replies: Vec::new() }
    }
}

impl<N: Node> Ours<N> {
    /// Feeds lines to the node and returns its output.
    pub(crate) fn replies_to(&mut self, lines: &[u8]) -> &[u8] {
        self.node.feed(lines);
        self.replies.clear();
        std::mem::swap(&mut self.replies, self.node.output());
        &self.replies
    }
}

impl<N: Node> Contender for Ours<N> {
    fn replies_to(&mut self, lines: &[u8]) -> &[u8] {
        self.replies_to(lines)
    }
}

#[derive(Deserialize)]
struct Request<'a> {
    src: &'a str,
    dest: &'a str,
    body: Body<'a>,
}

#[derive(Deserialize)]
struct Body<'a> {
    r#type: &'a str,
    msg_id: u64,
    #[serde(borrow, default)]
    echo: Cow<'a, str>,
    message: Option<u64>,
}

/// A loop with borrowed fields that assembles its replies from pieces. It has no timers, and panics on a bad line.
#[derive(Default)]
struct ByHand {
    known: BTreeSet<u64>,
    /// The known values as JSON, each followed by a comma, so that a read only has to copy them.
    known_text: Vec<u8>,
    issued: u64,
    replies: Vec<u8>,
}

pub(crate) fn write_json(out: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(out, value).expect("the value serializes");
}

impl ByHand {
    fn reply(&mut self, Request { src, dest, body }: &Request<'_>) {
        let out = &mut self.replies;
        out.extend_from_slice(br#"{"src":""#);
        out.extend_from_slice(dest.as_bytes());
        out.extend_from_slice(br#"","dest":""#);
        out.extend_from_slice(src.as_bytes());
        out.extend_from_slice(br#"","body":{"type":""#);
        out.extend_from_slice(body.r#type.as_bytes());
        out.extend_from_slice(br#"_ok","in_reply_to":"#);
        write_json(out, &body.msg_id);
        match body.r#type {
            "echo" => {
                out.extend_from_slice(br#","echo":"#);
                write_json(out, &body.echo);
            }
            "generate" => {
                self.issued += 1;
                out.extend_from_slice(br#","id":"#);
                write_json(out, &(dest, self.issued));
            }
            "broadcast" => {
                let value = body.message.expect("a broadcast has a value");
                if self.known.insert(value) {
                    write_json(&mut self.known_text, &value);
                    self.known_text.push(b',');
                }
            }
            "read" => {
                out.extend_from_slice(br#","messages":["#);
                out.extend_from_slice(self.known_text.strip_suffix(b",").unwrap_or_default());
                out.push(b']');
            }
            _ => {}
        }
        out.extend_from_slice(b"}}\n");
    }
}

impl Contender for ByHand {
    fn replies_to(&mut self, lines: &[u8]) -> &[u8] {
        self.replies.clear();
        let lines = str::from_utf8(lines).expect("the input is UTF-8");
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', lines.as_bytes()) {
            self.reply(&serde_json::from_str(&lines[start..end]).expect("a message"));
            start = end + 1;
        }
        &self.replies
    }
}

/// A straightforward node that uses `serde_json` values.
#[derive(Default)]
struct Naive {
    known: BTreeSet<u64>,
    issued: u64,
    replies: Vec<u8>,
}

impl Naive {
    fn reply(&mut self, request: &Value) -> Value {
        match request["type"].as_str().unwrap_or_default() {
            "init" => json!({"type": "init_ok"}),
            "echo" => json!({"type": "echo_ok", "echo": request["echo"]}),
            "generate" => {
                self.issued += 1;
                json!({"type": "generate_ok", "id": format!("n0-{}", self.issued)})
            }
            "topology" => json!({"type": "topology_ok"}),
            "broadcast" => {
                if let Some(value) = request["message"].as_u64() {
                    self.known.insert(value);
                }
                json!({"type": "broadcast_ok"})
            }
            "read" => json!({"type": "read_ok", "messages": self.known}),
            kind => unreachable!("no case sends {kind:?}"),
        }
    }
}

impl Contender for Naive {
    fn replies_to(&mut self, lines: &[u8]) -> &[u8] {
        self.replies.clear();
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            let message: Value = serde_json::from_slice(line).expect("a message");
            let mut body = self.reply(&message["body"]);
            body["in_reply_to"] = message["body"]["msg_id"].clone();
            let reply = json!({"src": message["dest"], "dest": message["src"], "body": body});
            serde_json::to_writer(&mut self.replies, &reply).expect("writing to a Vec cannot fail");
            self.replies.push(b'\n');
        }
        &self.replies
    }
}

fn batch(fields: impl Fn(usize) -> String) -> String {
    (1..=BATCH).map(|number| request(number, fields(number))).collect()
}

/// Parses the replies to a batch. Generated IDs differ between contenders, so they are checked and then removed.
fn comparable(replies: &[u8]) -> Vec<Value> {
    let mut ids = BTreeSet::new();
    let mut messages = Vec::new();
    for line in replies.split_inclusive(|byte| *byte == b'\n') {
        let mut message: Value = serde_json::from_slice(line).expect("a message");
        if let Some(id) = message["body"].get_mut("id") {
            let is_new = ids.insert(id.to_string());
            assert!(is_new, "IDs must be unique");
            *id = Value::Null;
        }
        messages.push(message);
    }
    assert_eq!(messages.len(), BATCH);
    messages
}

/// Compares our node `N` with the rivals on `batch`, after each has handled the lines in `setup`.
fn compare<N: Node<Options: Default>>(criterion: &mut Criterion, case: &str, setup: &str, batch: &str) {
    let contenders: [(&str, &mut dyn Contender); 3] =
        [("ours", &mut Ours::<N>::new()), ("by_hand", &mut ByHand::default()), ("naive", &mut Naive::default())];
    let mut reference = Naive::default();
    reference.replies_to(setup.as_bytes());
    let expected = comparable(reference.replies_to(batch.as_bytes()));

    let mut group = criterion.benchmark_group(format!("engine/{case}"));
    group.throughput(Throughput::Elements(BATCH as u64));
    for (name, contender) in contenders {
        contender.replies_to(setup.as_bytes());
        assert_eq!(comparable(contender.replies_to(batch.as_bytes())), expected, "{case} by {name}");
        group.bench_function(name, |bencher| bencher.iter(|| contender.replies_to(black_box(batch.as_bytes())).len()));
    }
    group.finish();
}

pub(crate) fn bench(criterion: &mut Criterion) {
    let setup = init(0, 1);
    let echo = batch(|number| format!(r#""echo":"Please echo {number}","type":"echo""#));
    compare::<Echo>(criterion, "echo", &setup, &echo);
    compare::<UniqueIds>(criterion, "generate", &setup, &batch(|_| r#""type":"generate""#.to_owned()));
    compare_broadcast_nodes(criterion);
}

/// Compares nodes that already hold the values below `STORED_VALUES`.
fn compare_broadcast_nodes(criterion: &mut Criterion) {
    /// The distance between the values of a batch, which is small enough for all of them to be known.
    const STRIDE: usize = 7;

    let broadcast = |value: usize| format!(r#""type":"broadcast","message":{value}"#);
    let mut setup = init(0, 1);
    setup.extend((0..STORED_VALUES).map(|value| request(value, broadcast(value))));

    let topology = batch(|_| r#""type":"topology","topology":{"n0":["n2","n1"],"n1":["n0"],"n2":["n0"]}"#.to_owned());
    compare::<Broadcast>(criterion, "topology", &setup, &topology);
    compare::<Broadcast>(criterion, "read", &setup, &batch(|_| r#""type":"read""#.to_owned()));
    compare::<Broadcast>(criterion, "broadcast_known", &setup, &batch(|number| broadcast(number * STRIDE)));
}
