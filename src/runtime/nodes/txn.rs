//! Challenge 6: totally available transactions that read and write registers.
//!
//! A transaction executes immediately on the local replica, and is replicated as one operation with a Lamport
//! timestamp. For each key, the write with the highest (time, node, incarnation) wins, so replicas that have received
//! the same operations have the same state.
//!
//! No transaction sees another's intermediate or aborted state. A transaction's writes become visible together, unless
//! they have been overwritten (monotonic atomic view). Write-write and write-read dependencies follow timestamp order,
//! so they cannot form cycles (no G0 or G1).
//!
//! Lost updates, write skew and stale reads are possible: two transactions that read and then write the same key may
//! both succeed. Other nodes receive a transaction within one gossip period plus two hops. An operation is lost if the
//! only node that has it is killed.
//!
//! A restarted node does not know which timestamps its earlier incarnation used, so it delays its replies until it has
//! received a peer's operations.

use std::collections::BTreeMap;
use std::convert::Infallible;

use smallvec::SmallVec;

use super::map::Map;
use super::request_queue::RequestQueue;
use crate::gossip::log::Origin;
use crate::gossip::{Message, Operation, Replicated, Settings, Tick, View};
use crate::node::{Node, NodeContext, ReplyTo};
use crate::outbox::Outbox;
use crate::requests;
use crate::storage::Stored;
use crate::wire::{Array, ErrorCode, Json, MAX_REPLY, REPLY_TOO_LARGE, Raw, elements, write_int};

requests! {
    /// Requests to a transaction node.
    #[derive(Debug)]
    pub enum Request<'a> {
        /// Read and write registers: a list of `["r", key, null]` and `["w", key, value]`.
        "txn" => Txn { txn: Json<'a> },
        /// A message from another replica.
        "gossip" => Gossip(Message<'a>),
    }
}

/// The timestamp of a write: Lamport time, node, incarnation.
type Timestamp = (u64, u32, u64);

/// The registers, keyed by the JSON text of their keys.
#[derive(Debug, Default)]
struct Registers {
    /// The highest Lamport time seen so far.
    time: u64,
    /// The length of the longest value ever stored, in bytes.
    longest: usize,
    table: Map<(Timestamp, Vec<u8>)>,
}

impl Registers {
    /// Returns the JSON text of a register's value, or `null` if it has never been written.
    fn read(&self, key: &[u8]) -> &[u8] {
        self.table.get(key).map_or(b"null", |(_, value)| value)
    }

    /// Returns whether the reply to a transaction fits in [`MAX_REPLY`].
    fn fits_reply(&self, txn: &Transaction<'_>) -> bool {
        // Try a cheap upper bound first: no result is longer than the transaction or the longest value ever written.
        let upper_bound = txn.ops.len().saturating_mul(self.longest.max(txn.text.len())).saturating_add(txn.text.len());
        upper_bound <= MAX_REPLY || self.reply_bytes(&txn.ops) <= MAX_REPLY
    }

    #[cold]
    fn reply_bytes(&self, ops: &[MicroOp<'_>]) -> usize {
        let mut written = BTreeMap::new();
        let mut bytes = 0;
        for op in ops {
            if op.writes {
                written.insert(op.key, op.value.len());
            }
            let value = written.get(op.key).copied().unwrap_or_else(|| self.read(op.key).len());
            bytes += br#",["r",,]"#.len() + op.key.len() + value;
        }
        bytes
    }

    /// Executes a transaction and replies to the client. Aborts the transaction and returns `false`
    /// if the reply would be too large.
    fn execute(&mut self, from: ReplyTo, txn: &Transaction<'_>, stamp: Timestamp, out: &mut Outbox<Txn>) -> bool {
        if !self.fits_reply(txn) {
            out.reply_error(from, ErrorCode::ABORT, REPLY_TOO_LARGE);
            return false;
        }
        let reply = out.reply(from, "txn_ok").field_unchecked("txn", |out| {
            let mut done = Array::begin(out);
            for op in &txn.ops {
                if op.writes {
                    self.time = stamp.0;
                    self.write(stamp, op.key, op.value);
                }
                let value = if op.writes { op.value } else { self.read(op.key) };
                done.push(|out| MicroOp { value, ..*op }.write(out));
            }
            done.end();
        });
        reply.end();
        true
    }

    /// Writes a value unless the register has a later timestamp. Within one transaction, the last write to a key wins.
    fn write(&mut self, stamp: Timestamp, key: &[u8], value: &[u8]) {
        self.longest = self.longest.max(value.len());
        // A new register has the earliest timestamp.
        let number = self.table.find_or_insert(key);
        let (before, text) = &mut self.table[number];
        if *before <= stamp {
            *before = stamp;
            text.clear();
            text.extend_from_slice(value);
        }
    }
}

impl View for Registers {
    type Op<'a> = Writes<'a>;

    fn apply(&mut self, origin: Origin, _: u32, op: Writes<'_>) -> bool {
        self.time = self.time.max(op.time);
        for (key, value) in op.pairs {
            self.write((op.time, origin.node, origin.incarnation), key, value);
        }
        true
    }
}

/// A transaction's writes and their Lamport time, encoded as `[time, key, value, key, value, ...]`.
struct Writes<'a> {
    time: u64,
    /// Keys and values as JSON text.
    pairs: SmallVec<[(&'a [u8], &'a [u8]); 8]>,
}

impl<'a> Operation<'a> for Writes<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        write_writes(out, self.time, self.pairs.iter().copied());
    }

    fn decode(text: &'a [u8]) -> Option<Self> {
        let mut parts = elements(text);
        let time = u64::decode(parts.next()?)?;
        let pairs = std::iter::from_fn(|| Some((parts.next()?, parts.next()?))).collect();
        Some(Self { time, pairs })
    }
}

/// Appends the encoding of [`Writes`]. The keys and values must be valid JSON text.
fn write_writes<'a>(out: &mut Vec<u8>, time: u64, pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>) {
    out.push(b'[');
    write_int(out, time);
    for (key, value) in pairs {
        out.push(b',');
        out.extend_from_slice(key);
        out.push(b',');
        out.extend_from_slice(value);
    }
    out.push(b']');
}

/// The micro-operation types, as JSON text.
const READ: &[u8] = b"\"r\"";
const WRITE: &[u8] = b"\"w\"";

/// A parsed transaction, which borrows from its JSON text.
struct Transaction<'a> {
    ops: SmallVec<[MicroOp<'a>; 16]>,
    /// The whole transaction as JSON text.
    text: &'a [u8],
}

impl<'a> Transaction<'a> {
    /// Writes a request's transaction to the empty buffer `text` as JSON. Returns `None` unless the transaction is a
    /// list of micro-operations.
    fn from_request(txn: Json<'_>, text: &'a mut Vec<u8>) -> Option<Self> {
        let mut spans = SmallVec::<[_; 16]>::new();
        text.push(b'[');
        for op in txn.items()? {
            let mut parts = op.items()?;
            let (verb, key, value) = (parts.next()?.as_str()?, parts.next()?, parts.next()?);
            if !matches!(verb, "r" | "w") || parts.next().is_some() {
                return None;
            }
            if !spans.is_empty() {
                text.push(b',');
            }
            let writes = verb == "w";
            text.extend_from_slice(MicroOp::opening(writes));
            let start = text.len();
            key.write(text);
            let comma = text.len();
            text.push(b',');
            value.write(text);
            spans.push((writes, start..comma, comma + 1..text.len()));
            text.push(b']');
        }
        text.push(b']');
        let text = text.as_slice();
        let ops = spans.drain(..).map(|(writes, key, value)| MicroOp { writes, key: &text[key], value: &text[value] });
        Some(Self { ops: ops.collect(), text })
    }

    /// Parses a JSON array. Returns `None` if an element is not a micro-operation.
    fn parse(text: &'a [u8]) -> Option<Self> {
        let mut ops = SmallVec::new();
        for op in elements(text) {
            ops.push(MicroOp::read(op)?);
        }
        Some(Self { ops, text })
    }
}

/// One micro-operation of a transaction.
struct MicroOp<'a> {
    writes: bool,
    key: &'a [u8],
    value: &'a [u8],
}

impl<'a> MicroOp<'a> {
    fn read(text: &'a [u8]) -> Option<Self> {
        let (Raw(verb), Raw(key), Raw(value)) = Operation::decode(text)?;
        let writes = match verb {
            READ => false,
            WRITE => true,
            _ => return None,
        };
        Some(Self { writes, key, value })
    }

    /// Returns the JSON text that precedes the key of a write or a read.
    const fn opening(writes: bool) -> &'static [u8; 5] {
        if writes { br#"["w","# } else { br#"["r","# }
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(Self::opening(self.writes));
        out.extend_from_slice(self.key);
        out.push(b',');
        out.extend_from_slice(self.value);
        out.push(b']');
    }
}

/// A transaction node.
#[derive(Debug)]
pub struct Txn {
    log: Replicated<Registers>,
    waiting: RequestQueue,
    /// Scratch buffers for the JSON text of a transaction and of its writes.
    scratch: Vec<u8>,
    writes: Vec<u8>,
}

impl Txn {
    /// Executes a transaction unless it is too large.
    fn execute(&mut self, from: ReplyTo, txn: &Transaction<'_>, out: &mut Outbox<Self>) {
        let Origin { node, incarnation } = self.log.me();
        let time = self.log.view().time.saturating_add(1);
        let writes = txn.ops.iter().filter(|op| op.writes);
        self.writes.clear();
        write_writes(&mut self.writes, time, writes.map(|op| (op.key, op.value)));
        let done = self.log.append_encoded(&self.writes, out, |registers, _, out| {
            let is_executed = registers.execute(from, txn, (time, node, incarnation), out);
            is_executed && txn.ops.iter().any(|op| op.writes)
        });
        if let Err(limit) = done {
            out.reply_error(from, ErrorCode::MALFORMED_REQUEST, limit.message());
        }
    }

    fn on_txn(&mut self, from: ReplyTo, txn: Json<'_>, out: &mut Outbox<Self>) {
        let mut text = std::mem::take(&mut self.scratch);
        text.clear();
        match Transaction::from_request(txn, &mut text) {
            None => {
                let why = "txn: a list of [\"r\", key, null] and [\"w\", key, value] is wanted";
                out.reply_error(from, ErrorCode::MALFORMED_REQUEST, why);
            }
            Some(txn) if self.log.is_bootstrapped(out.now()) => self.execute(from, &txn, out),
            Some(txn) if self.waiting.push(from, txn.text) => {}
            Some(_) => {
                let why = "too many transactions wait for the first peer";
                out.reply_error(from, ErrorCode::TEMPORARILY_UNAVAILABLE, why);
            }
        }
        self.scratch = text;
    }

    fn on_progress(&mut self, out: &mut Outbox<Self>) {
        if self.log.is_bootstrapped(out.now()) {
            while let Some((from, text)) = self.waiting.pop() {
                self.execute(from, &Transaction::parse(&text).expect("`on_txn` has parsed it before"), out);
            }
        }
    }
}

impl Node for Txn {
    type Request<'a> = Request<'a>;
    type Timer = Tick;
    type Call = Infallible;
    type Options = Settings;

    const STORES: bool = true;
    const KIND: &'static str = "txn";

    fn can_have_stored(stored: &Stored) -> bool {
        Replicated::<Registers>::can_have_stored(stored)
    }

    fn start(context: &NodeContext<'_, Settings>, _: &mut Outbox<Self>) -> Self {
        Self {
            log: Replicated::new(context, context.options, Registers::default()),
            waiting: RequestQueue::default(),
            scratch: Vec::new(),
            writes: Vec::new(),
        }
    }

    fn on_settled(&mut self, out: &mut Outbox<Self>) {
        self.log.on_settled(out);
        self.log.catch_up(out);
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        match request {
            Request::Txn { txn } => self.on_txn(from, txn, out),
            Request::Gossip(message) => {
                self.log.on_message(from, &message, out);
                self.on_progress(out);
            }
        }
    }

    fn on_timer(&mut self, _: Tick, out: &mut Outbox<Self>) {
        self.log.on_tick(out);
        self.on_progress(out);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::wire::{PADDING, Reader};

    proptest! {
        #[test]
        fn a_queued_transaction_is_parsed_like_a_request(
            ops in proptest::collection::vec(r#"\["[rwrwx]"(,(null|7|-1\.5|"a,\\"\]"|\[1,\{"k":2\}\])){1,3}\]"#, 0..3),
        ) {
            let json = format!("[{}]", ops.join(","));
            let line = format!(r#"{{"src":"c1","dest":"n0","body":{{"txn":{json}}}}}"#);
            let summary = |txn: Transaction<'_>| {
                let ops = txn.ops.iter().map(|op| (op.writes, op.key.to_vec(), op.value.to_vec()));
                (ops.collect::<Vec<_>>(), txn.text.to_vec())
            };
            let request = Reader::default().read(&mut [line.as_bytes(), &[0; PADDING]].concat(), line.len(), |message| {
                let txn = message.expect("the line is a message").body.get("txn").expect("the body has a txn");
                Transaction::from_request(txn, &mut Vec::new()).map(summary)
            });
            prop_assert_eq!(request, Transaction::parse(json.as_bytes()).map(summary));
        }
    }
}
