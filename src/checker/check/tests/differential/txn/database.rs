//! A simulated database with optional bugs in its reads, rollbacks and replies.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use rand::RngExt as _;

use crate::check::tests::differential::generate::{Rng, Service, one_of, weighted};
use crate::check::tests::differential::integers;
use crate::edn::Value;
use crate::history::{History, Op, OpKind, Process, TxnStep, txn_steps};

pub(super) const KEYS: RangeInclusive<i64> = 1..=3;
const MAX_MOPS: u32 = 4;

/// The probability that a buggy database gets a read wrong, and that it corrupts a reply.
const MISTAKE_RATE: f64 = 0.2;

/// A way in which a buggy database gets the elements of a list wrong.
#[derive(Clone, Copy)]
enum ListMistake {
    Truncate,
    Lose,
    Swap,
    Add,
}

impl ListMistake {
    const ALL: [Self; 4] = [Self::Truncate, Self::Lose, Self::Swap, Self::Add];
}

/// A way in which a buggy database corrupts one micro-operation of a reply.
#[derive(Clone, Copy)]
enum ReplyMistake {
    Omit,
    WriteNil,
    ChangeValue,
    ChangeKey,
}

impl ReplyMistake {
    const ALL: [Self; 4] = [Self::Omit, Self::WriteNil, Self::ChangeValue, Self::ChangeKey];
}

/// The data that a database stores under each key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Datatype {
    List,
    Register,
}

/// A value that was read or written: a list, a single element, or `None` for nil.
pub(super) type Seen = Option<Vec<i64>>;

/// A micro-operation with the value that it read or wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mop {
    pub(super) is_write: bool,
    pub(super) key: i64,
    pub(super) value: Seen,
}

impl Mop {
    fn parse(step: TxnStep<'_>) -> Self {
        let value = if step.value.is_nil() { None } else { Some(integers(step.value)) };
        Self { is_write: step.is_write(), key: step.key.as_int().expect("a key"), value }
    }

    /// Builds the `[f key value]` form of the micro-operation.
    fn encode(&self, datatype: Datatype) -> Value {
        let write_f = match datatype {
            Datatype::List => "append",
            Datatype::Register => "w",
        };
        let f = if self.is_write { write_f } else { "r" };

        // Only the read of a list has several elements.
        let is_list_read = datatype == Datatype::List && !self.is_write;
        let value = match &self.value {
            None => Value::Nil,
            Some(elements) if is_list_read => Value::ints(elements.clone()),
            Some(elements) => Value::Int(elements[0]),
        };
        Value::Vector(vec![Value::keyword(f), Value::Int(self.key), value])
    }

    /// Returns the elements that were read or written. Nil has none.
    pub(super) fn elements(&self) -> &[i64] {
        self.value.as_deref().unwrap_or_default()
    }

    pub(super) const fn reads(&self, key: i64) -> bool {
        !self.is_write && self.key == key
    }

    pub(super) const fn writes(&self, key: i64) -> bool {
        self.is_write && self.key == key
    }

    pub(super) fn is_write_of(&self, key: i64, element: i64) -> bool {
        self.writes(key) && self.elements() == [element]
    }
}

/// Parses the value of a `txn` operation.
pub(super) fn parse_mops(value: &Value) -> Vec<Mop> {
    txn_steps(value).map(Mop::parse).collect()
}

/// Builds the value of a `txn` operation.
pub(super) fn encode_mops(mops: &[Mop], datatype: Datatype) -> Value {
    Value::Vector(mops.iter().map(|mop| mop.encode(datatype)).collect())
}

/// A transaction with the history positions of its invocation and completion.
#[derive(Debug)]
pub(super) struct Txn {
    pub(super) process: Process,
    pub(super) kind: OpKind,
    /// The micro-operations in the invocation.
    pub(super) requested: Vec<Mop>,
    /// The micro-operations in the completion.
    pub(super) mops: Vec<Mop>,
    pub(super) began_at: usize,
    pub(super) ended_at: usize,
}

impl Txn {
    /// A transaction that never completed is indeterminate, and its invocation stands in for its completion.
    fn new(invocation: &Op, completion: Option<&Op>) -> Self {
        let position = |op: &Op| usize::try_from(op.index).expect("the index fits in usize");
        let last_entry = completion.unwrap_or(invocation);
        Self {
            process: invocation.process,
            kind: completion.map_or(OpKind::Info, |op| op.kind),
            requested: parse_mops(&invocation.value),
            mops: parse_mops(&last_entry.value),
            began_at: position(invocation),
            ended_at: position(last_entry),
        }
    }

    const fn is_pending(&self) -> bool {
        self.began_at == self.ended_at
    }

    /// Returns whether this transaction was acknowledged before `other` began.
    pub(super) fn precedes(&self, other: &Self) -> bool {
        self.kind == OpKind::Ok && self.ended_at < other.began_at
    }

    pub(super) fn wrote(&self, key: i64, element: i64) -> bool {
        self.mops.iter().any(|mop| mop.is_write_of(key, element))
    }
}

/// Returns the transactions in completion order, followed by those that never completed.
pub(super) fn transactions(history: &History) -> Vec<Txn> {
    let mut txns: Vec<_> = history.pairs().map(|(invocation, completion)| Txn::new(invocation, completion)).collect();
    txns.sort_by_key(|txn| (txn.is_pending(), txn.ended_at));
    txns
}

/// A database of three lists or registers.
pub(super) struct Database {
    pub(super) datatype: Datatype,
    is_buggy: bool,
    state: BTreeMap<i64, Vec<i64>>,
    /// The last value generated for a write to each key.
    last_written: BTreeMap<i64, i64>,
}

impl Service for Database {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        let count = rng.random_range(1..=MAX_MOPS);
        let mops: Vec<Mop> = (0..count).map(|_| self.next_mop(rng)).collect();
        ("txn", encode_mops(&mops, self.datatype))
    }

    /// Executes a transaction, then draws its outcome and rolls it back if it aborts. A buggy database may corrupt the
    /// reply or forget the rollback.
    fn perform(&mut self, _: u64, _: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let snapshot = self.state.clone();
        let mut mops = parse_mops(requested);
        for mop in &mut mops {
            self.execute(mop, rng);
        }

        let kind = weighted(rng, &[(OpKind::Fail, 1), (OpKind::Info, 1), (OpKind::Ok, 8)]);
        if kind == OpKind::Ok {
            if self.is_buggy && rng.random_bool(MISTAKE_RATE) {
                self.corrupt_reply(&mut mops, rng);
            }
            return (kind, encode_mops(&mops, self.datatype));
        }

        // Half of the indeterminate transactions commit.
        let is_aborted = kind == OpKind::Fail || rng.random::<bool>();
        if is_aborted {
            let forgets_rollback = self.is_buggy && rng.random_bool(0.5);
            if !forgets_rollback {
                self.state = snapshot;
            }
        }
        (kind, requested.clone())
    }
}

impl Database {
    pub(super) const fn correct(datatype: Datatype) -> Self {
        Self { datatype, is_buggy: false, state: BTreeMap::new(), last_written: BTreeMap::new() }
    }

    pub(super) fn buggy(datatype: Datatype) -> Self {
        Self { is_buggy: true, ..Self::correct(datatype) }
    }

    /// Generates a read, or a write of a value that is new for its key.
    fn next_mop(&mut self, rng: &mut Rng) -> Mop {
        let is_write = rng.random_bool(0.5);
        let key = rng.random_range(KEYS);
        if !is_write {
            return Mop { is_write, key, value: None };
        }

        let last_written = self.last_written.entry(key).or_default();
        *last_written += 1;
        Mop { is_write, key, value: Some(vec![*last_written]) }
    }

    /// Applies a write, or fills in the result of a read.
    fn execute(&mut self, mop: &mut Mop, rng: &mut Rng) {
        if mop.is_write {
            let stored = self.state.entry(mop.key).or_default();
            if self.datatype == Datatype::Register {
                stored.clear();
            }
            stored.extend(mop.elements());
        } else if self.is_buggy && rng.random_bool(MISTAKE_RATE) {
            mop.value = self.wrong_read(mop.key, rng);
        } else {
            mop.value = self.state.get(&mop.key).cloned();
        }
    }

    /// Returns a random read result for `key`, which is usually incorrect.
    fn wrong_read(&self, key: i64, rng: &mut Rng) -> Seen {
        const NIL_RATE: f64 = 0.2;
        if rng.random_bool(NIL_RATE) {
            return None;
        }
        let first_unwritten = self.last_written.get(&key).copied().unwrap_or_default() + 1;
        if self.datatype == Datatype::Register {
            return Some(vec![rng.random_range(1..=first_unwritten)]);
        }

        let mut list = self.state.get(&key).cloned().unwrap_or_default();
        match one_of(rng, &ListMistake::ALL) {
            ListMistake::Truncate => list.truncate(rng.random_range(0..=list.len())),
            ListMistake::Lose if !list.is_empty() => {
                list.remove(rng.random_range(0..list.len()));
            }
            ListMistake::Swap if list.len() > 1 => list.swap(0, 1),
            // A list that is too short to lose or swap elements gains one instead.
            ListMistake::Add | ListMistake::Lose | ListMistake::Swap => {
                list.push(rng.random_range(1..=first_unwritten));
            }
        }
        Some(list)
    }

    /// Removes one micro-operation from a reply, or changes its written value or its key.
    fn corrupt_reply(&self, mops: &mut Vec<Mop>, rng: &mut Rng) {
        let index = rng.random_range(0..mops.len());
        let mop = &mut mops[index];
        match one_of(rng, &ReplyMistake::ALL) {
            ReplyMistake::Omit => {
                mops.remove(index);
            }
            ReplyMistake::WriteNil if mop.is_write && self.datatype == Datatype::Register => mop.value = None,
            ReplyMistake::ChangeValue if mop.is_write => mop.value = Some(vec![rng.random_range(1..=3)]),
            // If the drawn mistake does not apply to this micro-operation, the key changes instead.
            ReplyMistake::ChangeKey | ReplyMistake::WriteNil | ReplyMistake::ChangeValue => {
                mop.key = rng.random_range(KEYS);
            }
        }
    }
}
