//! The rows of the table of interfaces. Each row draws its requests from the same seed, and orders their keys as
//! Maelstrom does in `tests/recordings`.

use std::fmt::Display;

use fastrand::Rng;
use serde_json::{Value, json};

use crate::contender::{INIT, broadcast};

const SEED: u64 = 1;

/// The size of a batch of requests and of its replies. It is well below the capacity of a pipe, so that neither the
/// driver nor the node waits in a write.
const BATCH_BYTES: usize = 40_000;

/// The number of values in a read of a broadcast node, as in the middle of challenge 3d.
const STORED_VALUES: u64 = 500;

const WORDS: &[&str] = &["the", "quick", "brown", "fox", "jumps", "over", "a", "lazy", "dog", "gossip", "spreads"];
const FOREIGN_WORDS: &[&str] = &["größe", "naïve", "привет", "世界", "こんにちは", "ελπίδα", "🦀"];

/// Returns the fields of a request, without its `msg_id`, from a random source and the request's number.
type Fields = fn(&mut Rng, u64) -> String;

/// The way in which a row's lines are written.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// As Maelstrom writes a client's request.
    Maelstrom,
    /// With a space after each colon and comma, as Python's `json.dumps` writes it. No string may contain either.
    Spaces,
    /// With the keys of every object in alphabetical order.
    SortedKeys,
    /// From another node of the cluster, with `msg_id` after the first field.
    Peer,
}

/// A row of the table.
pub(super) struct Input {
    pub(super) label: &'static str,
    /// The name of the rival's loop in `contenders/examples/loops.rs`.
    pub(super) kind: &'static str,
    fields: Fields,
    form: Form,
    /// An upper bound for the length of a reply or a call, as a multiple of the request's length.
    reply_factor: usize,
    /// The number of values that are broadcast before the first request.
    stored_values: u64,
}

/// Lines that a node receives at once. Each is a request.
pub(super) struct Batch {
    pub(super) lines: String,
    pub(super) requests: u32,
}

impl Input {
    fn new(label: &'static str, kind: &'static str, fields: Fields) -> Self {
        Self { label, kind, fields, form: Form::Maelstrom, reply_factor: 1, stored_values: 0 }
    }

    fn in_form(self, form: Form) -> Self {
        Self { form, ..self }
    }

    fn with_reply_factor(self, reply_factor: usize) -> Self {
        Self { reply_factor, ..self }
    }

    /// Returns the `init` message. The node is alone in its cluster, unless the requests come from a peer.
    pub(super) fn init(&self) -> String {
        if self.form == Form::Peer { INIT.replace(r#"["n0"]"#, r#"["n0","n1"]"#) } else { INIT.to_owned() }
    }

    /// Returns the requests that give the node its state.
    pub(super) fn setup(&self) -> impl Iterator<Item = String> {
        (0..self.stored_values).map(broadcast)
    }

    /// Returns a function that draws the row's next batch.
    pub(super) fn batches(&self) -> impl FnMut() -> Batch {
        let mut rng = Rng::with_seed(SEED);
        let mut number = 0;
        move || {
            let mut batch = Batch { lines: String::new(), requests: 0 };
            while batch.lines.len() * self.reply_factor < BATCH_BYTES {
                batch.lines += &self.line(&mut rng, number);
                batch.requests += 1;
                number += 1;
            }
            batch
        }
    }

    /// Returns the request with this number. Five clients take turns, and each counts its own requests.
    fn line(&self, rng: &mut Rng, number: u64) -> String {
        const CLIENTS: u64 = 5;
        const FIRST_CLIENT: u64 = 8;
        // Maelstrom numbers the replies too.
        let id = 100 + 2 * number;
        let envelope = |src: &str, body: &str| format!(r#"{{"id":{id},"src":"{src}","dest":"n0","body":{{{body}}}}}"#);
        let fields = (self.fields)(rng, number);
        let client = format!("c{}", FIRST_CLIENT + number % CLIENTS);
        let request = envelope(&client, &format!(r#"{fields},"msg_id":{}"#, 1 + number / CLIENTS));

        let line = match self.form {
            Form::Maelstrom => request,
            Form::Spaces => request.replace(':', ": ").replace(',', ", "),
            Form::SortedKeys => request.parse::<Value>().expect("a message").to_string(),
            Form::Peer => envelope("n1", &fields.replacen(',', &format!(r#","msg_id":{},"#, 1 + number), 1)),
        };
        line + "\n"
    }
}

/// Returns `count` items with commas between them. `item` gets the item's index.
fn joined<T: Display>(count: usize, item: impl FnMut(usize) -> T) -> String {
    (0..count).map(item).map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}

fn pick<'a>(rng: &mut Rng, words: &[&'a str]) -> &'a str {
    words[rng.usize(..words.len())]
}

fn echo(rng: &mut Rng, _: u64) -> String {
    format!(r#""echo":"Please echo {}","type":"echo""#, rng.u8(..128))
}

/// Returns an echo of at least `bytes` bytes, in which each word is followed by one of the `separators`.
fn echo_of_text(rng: &mut Rng, words: &[&str], separators: &[&str], bytes: usize) -> String {
    let mut text = String::new();
    while text.len() < bytes {
        text += pick(rng, words);
        text += pick(rng, separators);
    }
    format!(r#""echo":{},"type":"echo""#, Value::String(text))
}

/// Returns a kafka request with an offset for each of `keys` distinct keys, which are in random order.
fn offsets(rng: &mut Rng, kind: &str, keys: usize) -> String {
    let mut names = rng.choose_multiple(0..300, keys);
    rng.shuffle(&mut names);
    let entries = joined(keys, |index| format!(r#""{}":{}"#, names[index], rng.u32(..2_000)));
    format!(r#""offsets":{{{entries}}},"type":"{kind}""#)
}

fn txn(rng: &mut Rng, length: usize) -> String {
    let operations = joined(length, |_| {
        let key = rng.u32(..900);
        if rng.bool() { format!(r#"["r",{key},null]"#) } else { format!(r#"["w",{key},{}]"#, rng.u32(..30)) }
    });
    format!(r#""txn":[{operations}],"type":"txn""#)
}

fn short_txn(rng: &mut Rng, _: u64) -> String {
    let length = rng.usize(1..=4);
    txn(rng, length)
}

fn topology(rng: &mut Rng, _: u64) -> String {
    const NODES: usize = 25;
    let entries = joined(NODES, |node| {
        let neighbors = joined(rng.usize(2..=4), |_| format!(r#""n{}""#, rng.usize(..NODES)));
        format!(r#""n{node}":[{neighbors}]"#)
    });
    format!(r#""type":"topology","topology":{{{entries}}}"#)
}

fn gossip(rng: &mut Rng, values: usize) -> String {
    format!(r#""type":"gossip","batch":[{}]"#, joined(values, |_| rng.u32(..2_000)))
}

fn nested_objects(rng: &mut Rng, _: u64) -> String {
    let pairs = joined(4, |_| json!({"k": rng.u32(..99), "v": [pick(rng, WORDS), true, null, 0.5]}));
    format!(r#""value":{{"kind":"leaf","range":[0,128],"meta":{{"by":"n1"}},"pairs":[{pairs}]}},"type":"store""#)
}

/// Returns the key of a lin-kv request. Maelstrom uses a key for a while, and then takes the next one.
const fn register(number: u64) -> u64 {
    number / 100
}

/// Returns the frequent requests of each workload.
fn workloads() -> Vec<Input> {
    let row = Input::new;
    let read = row("read of 500 values", "broadcast", |_, _| r#""type":"read""#.to_owned());
    vec![
        row("echo", "echo", echo),
        row("broadcast of a new value", "broadcast", |_, number| format!(r#""type":"broadcast","message":{number}"#)),
        row("broadcast of a known value", "broadcast", |rng, _| {
            format!(r#""type":"broadcast","message":{}"#, rng.u64(..STORED_VALUES))
        }),
        Input { stored_values: STORED_VALUES, ..read.with_reply_factor(30) },
        row("generate", "generate", |_, _| r#""type":"generate""#.to_owned()),
        row("add", "add", |rng, _| format!(r#""delta":{},"type":"add""#, rng.i8(-5..5))),
        row("kafka send", "send", |rng, number| format!(r#""key":"{}","msg":{number},"type":"send""#, rng.u8(..200))),
        row("kafka poll of 2 keys", "poll", |rng, _| offsets(rng, "poll", 2)).with_reply_factor(2),
        row("kafka commit_offsets", "commit_offsets", |rng, _| offsets(rng, "commit_offsets", 2)),
        row("txn of 1 to 4", "txn", short_txn),
        row("lin-kv read", "read", |_, number| format!(r#""key":{},"type":"read""#, register(number))),
        row("lin-kv write", "write", |rng, number| {
            format!(r#""key":{},"value":{},"type":"write""#, register(number), rng.u8(..5))
        }),
        row("lin-kv cas", "cas", |rng, number| {
            format!(r#""key":{},"from":{},"to":{},"type":"cas""#, register(number), rng.u8(..5), rng.u8(..5))
        }),
        row("add on seq-kv", "counter", |rng, _| format!(r#""delta":{},"type":"add""#, rng.u8(..5)))
            .with_reply_factor(3),
    ]
}

/// Returns all rows: those of the workloads, then bodies of other sizes and shapes, and then lines in other forms.
pub(super) fn all() -> Vec<Input> {
    let row = Input::new;
    let mut rows = workloads();
    rows.extend([
        row("kafka poll of 100 keys", "poll", |rng, _| offsets(rng, "poll", 100)).with_reply_factor(3),
        row("txn of 100", "txn", |rng, _| txn(rng, 100)),
        row("topology of 25", "topology", topology),
        row("gossip of 3", "gossip", |rng, _| gossip(rng, 3)),
        row("gossip of 60", "gossip", |rng, _| gossip(rng, 60)),
        row("nested objects", "store", nested_objects),
        row("string of 100 B", "echo", |rng, _| echo_of_text(rng, WORDS, &[" "], 100)),
        row("string of 4 kB", "echo", |rng, _| echo_of_text(rng, WORDS, &[" "], 4_000)),
        row("non-ASCII, 200 B", "echo", |rng, _| echo_of_text(rng, FOREIGN_WORDS, &[" "], 200)),
        row("escapes, 20 B", "echo", |rng, _| echo_of_text(rng, WORDS, &["\n", "\""], 20)),
        row("escapes, 1 kB", "echo", |rng, _| echo_of_text(rng, WORDS, &[" ", " ", " ", " ", "\n", "\""], 1_000)),
        row("echo with spaces", "echo", echo).in_form(Form::Spaces),
        row("echo with sorted keys", "echo", echo).in_form(Form::SortedKeys),
        row("echo from a peer, type first", "echo", |rng, _| {
            format!(r#""type":"echo","echo":"Please echo {}""#, rng.u8(..128))
        })
        .in_form(Form::Peer),
    ]);
    rows
}
