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

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;

use smallvec::SmallVec;

use super::request_queue::RequestQueue;
use crate::gossip::log::Origin;
use crate::gossip::{Message, Operation, Replicated, Settings, Tick, View};
use crate::node::{Node, NodeContext, ReplyTo};
use crate::outbox::Outbox;
use crate::requests;
use crate::storage::Stored;
use crate::wire::{Array, ErrorCode, Json, MAX_REPLY, REPLY_TOO_LARGE, Raw, elements};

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
    table: HashMap<Box<[u8]>, (Timestamp, Vec<u8>)>,
}

impl Registers {
    /// Returns the JSON text of a register's value, or `null` if it has never been written.
    fn read(&self, key: &[u8]) -> &[u8] {
        self.table.get(key).map_or(b"null", |(_, value)| value)
    }

    /// Returns whether the reply to a transaction fits in [`MAX_REPLY`].
    fn fits_reply(&self, txn: &Transaction<'_>) -> bool {
        // Try a cheap upper bound first: no result is longer than the transaction or the longest value ever written.
        let upper_bound = txn.ops.len().saturating_mul(self.longest.max(txn.bytes)).saturating_add(txn.bytes);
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
                let (verb, value) = if op.writes { (WRITE, op.value) } else { (READ, self.read(op.key)) };
                done.push(|out| (Raw(verb), Raw(op.key), Raw(value)).encode(out));
            }
            done.end();
        });
        reply.end();
        true
    }

    /// Writes a value unless the register has a later timestamp. Within one transaction, the last write to a key wins.
    fn write(&mut self, stamp: Timestamp, key: &[u8], value: &[u8]) {
        self.longest = self.longest.max(value.len());
        if let Some((before, text)) = self.table.get_mut(key) {
            if *before <= stamp {
                *before = stamp;
                text.clear();
                text.extend_from_slice(value);
            }
        } else {
            self.table.insert(key.into(), (stamp, value.to_vec()));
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
        let mut array = Array::begin(out);
        array.push(|out| self.time.encode(out));
        for text in self.pairs.iter().flat_map(|(key, value)| [key, value]) {
            array.push(|out| Raw(text).encode(out));
        }
        array.end();
    }

    fn decode(text: &'a [u8]) -> Option<Self> {
        let mut parts = elements(text);
        let time = u64::decode(parts.next()?)?;
        let pairs = std::iter::from_fn(|| Some((parts.next()?, parts.next()?))).collect();
        Some(Self { time, pairs })
    }
}

/// The micro-operation types, as JSON text.
const READ: &[u8] = b"\"r\"";
const WRITE: &[u8] = b"\"w\"";

/// A parsed transaction, which borrows from its JSON text.
struct Transaction<'a> {
    ops: SmallVec<[MicroOp<'a>; 16]>,
    /// The length of the JSON text.
    bytes: usize,
}

impl<'a> Transaction<'a> {
    /// Parses a JSON array. Returns `None` if an element is not a micro-operation.
    fn parse(text: &'a [u8]) -> Option<Self> {
        let mut ops = SmallVec::new();
        for op in elements(text) {
            ops.push(MicroOp::read(op)?);
        }
        Some(Self { ops, bytes: text.len() })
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
}

/// A transaction node.
#[derive(Debug)]
pub struct Txn {
    log: Replicated<Registers>,
    waiting: RequestQueue,
    scratch: Vec<u8>,
}

impl Txn {
    /// Executes a transaction unless it is too large.
    fn execute(&mut self, from: ReplyTo, txn: &Transaction<'_>, out: &mut Outbox<Self>) {
        let Origin { node, incarnation } = self.log.me();
        let time = self.log.view().time.saturating_add(1);
        let writes = txn.ops.iter().filter(|op| op.writes);
        let op = Writes { time, pairs: writes.map(|op| (op.key, op.value)).collect() };
        let done = self.log.append_with(&op, out, |registers, out| {
            let is_executed = registers.execute(from, txn, (time, node, incarnation), out);
            is_executed && !op.pairs.is_empty()
        });
        if let Err(limit) = done {
            out.reply_error(from, ErrorCode::MALFORMED_REQUEST, limit.message());
        }
    }

    fn on_txn(&mut self, from: ReplyTo, txn: Json<'_>, out: &mut Outbox<Self>) {
        let mut text = std::mem::take(&mut self.scratch);
        text.clear();
        txn.write(&mut text);
        match txn.items().and_then(|_| Transaction::parse(&text)) {
            None => {
                let why = "txn: a list of [\"r\", key, null] and [\"w\", key, value] is wanted";
                out.reply_error(from, ErrorCode::MALFORMED_REQUEST, why);
            }
            Some(txn) if self.log.is_bootstrapped(out.now()) => self.execute(from, &txn, out),
            Some(_) if self.waiting.push(from, &text) => {}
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
