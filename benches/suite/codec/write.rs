//! The write cases. Each contender appends the same reply, with its envelope, to a buffer that it reuses.
//!
//! Only a handler can reach a node's outbox. Our contenders are therefore real nodes that answer one request with a
//! whole batch of replies, and their times include parsing that request.

use std::cell::Cell;
use std::hint::black_box;

use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::wire::Serde;
use serde::Serialize;
use serde_json::{Value, json};

use super::case::{Case, Contender};
use crate::bare_node::{BareNode, init};
use crate::lines::request;

/// The output buffer is cleared when it holds about this many bytes, which is the capacity of a pipe.
const BATCH_BYTES: usize = 64 << 10;

const ADDRESS: Address<'static> = Address { src: "n0", dest: "c12", in_reply_to: 37 };

/// The parts of a reply that a rival has taken from the request.
struct Address<'a> {
    src: &'a str,
    dest: &'a str,
    in_reply_to: usize,
}

/// The replies as a user's serde type.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Reply {
    EchoOk { echo: &'static str },
    ReadOk { messages: &'static [u64] },
}

/// The two ways in which a node on our runtime writes a body.
#[derive(Debug, Clone, Copy)]
enum Style {
    FieldByField,
    SerdeType,
}

#[derive(Debug, Clone, Copy)]
struct Batch {
    reply: Reply,
    style: Style,
    count: u64,
}

/// A node that answers the next request with a batch of replies.
#[derive(Debug, Default)]
struct Repeater {
    next_batch: Cell<Option<Batch>>,
}

impl Node for Repeater {
    type Request<'a> = Serde<()>;
    type Timer = !;
    type Call = !;
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self::default()
    }

    fn on_request(&mut self, from: ReplyTo, _: Serde<()>, out: &mut Outbox<Self>) {
        let Batch { reply, style, count } = self.next_batch.take().expect("a batch is set before each request");
        for _ in 0..count {
            let to = *black_box(&from);
            match (style, black_box(&reply)) {
                (Style::FieldByField, Reply::EchoOk { echo }) => out.reply(to, "echo_ok").field("echo", echo).end(),
                (Style::FieldByField, Reply::ReadOk { messages }) => {
                    out.reply(to, "read_ok").field("messages", messages).end();
                }
                (Style::SerdeType, reply) => out.reply_with(to, reply),
            }
        }
    }
}

/// A reply as the rivals on serde declare it.
#[derive(Serialize)]
struct Outgoing<'a> {
    src: &'a str,
    dest: &'a str,
    body: Body<'a>,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Body<'a> {
    EchoOk { in_reply_to: usize, echo: &'a str },
    ReadOk { in_reply_to: usize, messages: &'a [u64] },
}

fn outgoing<'a>(address: &Address<'a>, reply: &Reply) -> Outgoing<'a> {
    let Address { src, dest, in_reply_to } = *address;
    let body = match reply {
        Reply::EchoOk { echo } => Body::EchoOk { in_reply_to, echo },
        Reply::ReadOk { messages } => Body::ReadOk { in_reply_to, messages },
    };
    Outgoing { src, dest, body }
}

fn with_serde_json(address: &Address<'_>, reply: &Reply, out: &mut Vec<u8>) {
    serde_json::to_writer(out, &outgoing(address, reply)).expect("the reply serializes");
}

fn with_simd_json(address: &Address<'_>, reply: &Reply, out: &mut Vec<u8>) {
    simd_json::serde::to_writer(out, &outgoing(address, reply)).expect("the reply serializes");
}

/// Copies the fixed text in pieces, and uses `serde_json` only for the values. It does not escape the names.
fn by_hand(address: &Address<'_>, reply: &Reply, out: &mut Vec<u8>) {
    out.extend_from_slice(br#"{"src":""#);
    out.extend_from_slice(address.src.as_bytes());
    out.extend_from_slice(br#"","dest":""#);
    out.extend_from_slice(address.dest.as_bytes());
    out.extend_from_slice(br#"","body":{"in_reply_to":"#);
    serde_json::to_writer(&mut *out, &address.in_reply_to).expect("an integer serializes");
    match reply {
        Reply::EchoOk { echo } => {
            out.extend_from_slice(br#","type":"echo_ok","echo":"#);
            serde_json::to_writer(&mut *out, echo).expect("a string serializes");
        }
        Reply::ReadOk { messages } => {
            out.extend_from_slice(br#","type":"read_ok","messages":"#);
            serde_json::to_writer(&mut *out, messages).expect("integers serialize");
        }
    }
    out.extend_from_slice(b"}}");
}

fn naive(address: &Address<'_>, reply: &Reply, out: &mut Vec<u8>) {
    out.extend_from_slice(json!(outgoing(address, reply)).to_string().as_bytes());
}

/// Checks and wraps `write_batch`, which appends the given number of copies of `reply` to an empty buffer.
fn contender(name: &'static str, reply: Reply, mut write_batch: impl FnMut(u64, &mut Vec<u8>) + 'static) -> Contender {
    let mut out = Vec::new();
    write_batch(1, &mut out);
    let written: Value = serde_json::from_slice(&out).expect("the output is JSON");
    assert_eq!(written, json!(outgoing(&ADDRESS, &reply)), "{name}");

    let batch_size = (BATCH_BYTES / out.len()) as u64;
    let run = move |mut remaining: u64| {
        while remaining > 0 {
            let count = remaining.min(batch_size);
            out.clear();
            write_batch(count, &mut out);
            black_box(&out);
            remaining -= count;
        }
    };
    Contender { name, run: Box::new(run) }
}

/// Returns a contender in which a real node writes each batch, as its answer to one request.
fn ours(name: &'static str, reply: Reply, style: Style) -> Contender {
    let mut host = BareNode::<Repeater>::with_options(());
    host.feed(init(0, 1).as_bytes());
    let request = request(ADDRESS.in_reply_to, r#""type":"read""#);
    contender(name, reply, move |count, out| {
        host.node().next_batch.set(Some(Batch { reply, style, count }));
        // The node borrows `out` as its output buffer, so that the replies need no copy.
        std::mem::swap(host.output(), out);
        host.feed(request.as_bytes());
        std::mem::swap(host.output(), out);
    })
}

fn rival(name: &'static str, reply: Reply, write: impl Fn(&Address<'_>, &Reply, &mut Vec<u8>) + 'static) -> Contender {
    contender(name, reply, move |count, out| {
        for _ in 0..count {
            write(black_box(&ADDRESS), black_box(&reply), out);
            out.push(b'\n');
        }
    })
}

fn case(name: &str, reply: Reply) -> Case {
    let contenders = vec![
        ours("ours_requests", reply, Style::FieldByField),
        ours("ours_serde", reply, Style::SerdeType),
        rival("serde_json", reply, with_serde_json),
        rival("simd_json", reply, with_simd_json),
        rival("by_hand", reply, by_hand),
        rival("naive", reply, naive),
    ];
    let line_length = json!(outgoing(&ADDRESS, &reply)).to_string().len();
    Case { name: format!("write/{name}"), line_length, contenders }
}

pub(super) fn cases() -> Vec<Case> {
    let read_ok = |values: std::ops::Range<u64>| Reply::ReadOk { messages: values.collect::<Vec<_>>().leak() };
    vec![
        case("echo_ok", Reply::EchoOk { echo: "Please echo 101" }),
        case("read_ok_50", read_ok(1_000_000..1_000_050)),
        case("read_ok_1000", read_ok(0..1000)),
    ]
}
