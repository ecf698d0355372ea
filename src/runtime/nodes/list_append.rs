//! Strictly serializable transactions that read, write and append to registers and lists.
//!
//! Each transaction is a single command in the replicated log. It therefore takes effect atomically at some point
//! between its request and its reply, and is never aborted because of a conflict.

use std::convert::Infallible;

use super::table::Table;
use crate::node::{Node, NodeContext, ReplyTo};
use crate::outbox::Outbox;
use crate::raft::{Answer, Raft, Received, Replica, Replicated, Settings, State, Tick};
use crate::requests;
use crate::storage::Stored;
use crate::time::Duration;
use crate::wire::{Array, ErrorCode, Json, MAX_REPLY, REPLY_TOO_LARGE, elements};

requests! {
    /// Requests to the node.
    #[derive(Debug)]
    #[expect(clippy::large_enum_variant, reason = "requests are handled immediately and never stored")]
    pub enum Request<'a> {
        /// Execute a transaction: a list of `["r", key, null]`, `["w", key, value]` and `["append", key, value]`.
        "txn" => Txn { txn: Json<'a> },
        /// A message from another replica.
        "raft" => Raft(Received<'a>),
    }
}

/// The micro-operation types, as JSON text.
const READ: &[u8] = b"\"r\"";
const WRITE: &[u8] = b"\"w\"";
const APPEND: &[u8] = b"\"append\"";

/// Splits a micro-operation into the JSON text of its type, key and value. Returns `None` if it is malformed.
fn micro_op(text: &[u8]) -> Option<[&[u8]; 3]> {
    let mut parts = elements(text);
    let op = [parts.next()?, parts.next()?, parts.next()?];
    (parts.next().is_none() && [READ, WRITE, APPEND].contains(&op[0])).then_some(op)
}

/// The registers and lists. A command is a transaction in the format that the client sends.
#[derive(Debug, Default)]
struct Values(Table);

impl Values {
    /// Returns whether the reply to a transaction is guaranteed to fit in [`MAX_REPLY`].
    fn fits_reply(&self, txn: &[u8]) -> bool {
        let read = |[f, key, _]: [&[u8]; 3]| {
            // A read may also return values that the transaction itself has appended.
            if f == READ { self.0.get(key).map_or(0, Vec::len) + txn.len() } else { 0 }
        };
        elements(txn).filter_map(micro_op).map(read).sum::<usize>() + txn.len() < MAX_REPLY
    }

    /// Executes a micro-operation and returns the value to put in the reply.
    fn apply<'v>(&'v mut self, [f, key, value]: [&'v [u8]; 3]) -> &'v [u8] {
        match f {
            READ => return self.0.get(key).map_or(b"null", |value| value),
            APPEND => match self.0.get_mut(key).filter(|list| list.last() == Some(&b']')) {
                Some(list) => {
                    list.pop();
                    if list.len() > 1 {
                        list.push(b',');
                    }
                    list.extend_from_slice(value);
                    list.push(b']');
                }
                None => self.0.set(key, &[b"[", value, b"]"].concat()),
            },
            _ => self.0.set(key, value),
        }
        value
    }
}

impl State for Values {
    /// Shorter than the five-second timeout of Maelstrom's clients, so that they still receive the outcome.
    const PATIENCE: Duration = Duration::from_millis(3500);

    fn execute<N: Node>(&mut self, txn: &[u8], answer: Answer<'_, N>) {
        if !self.fits_reply(txn) {
            return answer.error(ErrorCode::ABORT, REPLY_TOO_LARGE);
        }
        let ops = || elements(txn).filter_map(micro_op);
        let Some(line) = answer.reply("txn_ok") else {
            for op in ops() {
                self.apply(op);
            }
            return;
        };
        let write = |out: &mut Vec<u8>| {
            let mut done = Array::begin(out);
            for op @ [f, key, _] in ops() {
                let value = self.apply(op);
                done.push(|out| {
                    let mut parts = Array::begin(out);
                    for part in [f, key, value] {
                        parts.push(|out| out.extend_from_slice(part));
                    }
                    parts.end();
                });
            }
            done.end();
        };
        line.field_unchecked("txn", write).end();
    }

    fn save(&self, out: &mut String) {
        self.0.save(out);
    }

    fn restore(&mut self, text: &str) {
        self.0.restore(text);
    }
}

/// A node for the txn-list-append and txn-rw-register workloads.
#[derive(Debug)]
pub struct ListAppend {
    values: Replicated<Values>,
    command: Vec<u8>,
}

impl Node for ListAppend {
    type Request<'a> = Request<'a>;
    type Timer = Tick;
    type Call = Infallible;
    type Options = Settings;

    const STORES: bool = true;
    const KIND: &'static str = "txn-list-append";

    fn can_have_stored(stored: &Stored) -> bool {
        Replicated::<Values>::can_have_stored(stored)
    }

    fn start(context: &NodeContext<'_, Settings>, out: &mut Outbox<Self>) -> Self {
        Self { values: Replicated::new(context, context.options, Values::default(), out), command: Vec::new() }
    }

    fn on_settled(&mut self, out: &mut Outbox<Self>) {
        self.values.on_settled(out);
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        let txn = match request {
            Request::Txn { txn } => txn,
            Request::Raft(received) => return self.values.on_message(from, &received, out),
        };
        self.command.clear();
        txn.write(&mut self.command);
        if txn.items().is_none() || !elements(&self.command).all(|op| micro_op(op).is_some()) {
            let text = "txn: not a list of [\"r\", key, null], [\"w\", key, value] and [\"append\", key, value]";
            return out.reply_error(from, ErrorCode::MALFORMED_REQUEST, text);
        }
        let reads = elements(&self.command).filter_map(micro_op).all(|[f, ..]| f == READ);
        self.values.request_encoded(from, &self.command, reads, out);
    }

    fn on_timer(&mut self, _: Tick, out: &mut Outbox<Self>) {
        self.values.on_tick(out);
    }

    fn on_unstored(&mut self, out: &mut Outbox<Self>) {
        self.values.on_unstored(out);
    }
}

impl Replica for ListAppend {
    fn raft(&self) -> &Raft {
        self.values.raft()
    }
}
