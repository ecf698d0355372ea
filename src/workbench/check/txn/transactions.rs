//! Parses the transactions of a history, interning their keys and values.

use std::collections::{BTreeMap, HashSet};

use crate::check::interner::Interner;
use crate::check::{CheckError, to_u32};
use crate::edn::Value;
use crate::history::{History, OpKind, Process};

/// The function and value of a micro-operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum MicroOpKind {
    /// A read of these elements, at most one for a register. `None` if the read returned nil or was not acknowledged.
    Read(Option<Vec<u32>>),
    /// An append of this element, or a write of this value.
    Write(u32),
}

/// A micro-operation, also called a step: a single read or write within a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MicroOp {
    pub(super) key: u32,
    pub(super) action: MicroOpKind,
}

/// A transaction, completed or not.
#[derive(Debug, Clone)]
pub(super) struct Txn {
    /// The history position of the completion, or of the invocation if the transaction never completed.
    pub(super) end: usize,
    pub(super) begin: usize,
    pub(super) kind: OpKind,
    pub(super) process: Process,
    /// The steps of the request; empty if the invocation is unknown.
    pub(super) requested: Vec<MicroOp>,
    pub(super) steps: Vec<MicroOp>,
}

/// All transactions in completion order, with their interned keys and values.
#[derive(Default)]
pub(super) struct Transactions {
    pub(super) all: Vec<Txn>,
    pub(super) keys: Interner,
    pub(super) values: Interner,
    /// The first `(key, value)` that was written by more than one request, if any.
    pub(super) written_twice: Option<(u32, u32)>,
}

/// The transactional workload, which determines the format of micro-operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TxnWorkload {
    /// `[:append key element]`, and reads of lists.
    Append,
    /// `[:w key value]`, and reads of values.
    Register,
}

impl TxnWorkload {
    pub(super) const fn write(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Register => "w",
        }
    }

    /// Returns whether keys hold lists rather than registers.
    pub(super) const fn is_list(self) -> bool {
        matches!(self, Self::Append)
    }
}

impl Transactions {
    pub(super) fn new(history: &History, workload: TxnWorkload) -> Result<Self, CheckError> {
        let mut read = Self::default();
        let mut written: HashSet<(u32, u32)> = HashSet::new();
        let mut pending: BTreeMap<usize, Vec<MicroOp>> = BTreeMap::new();
        for (position, op) in history.client_ops() {
            let steps = op
                .value
                .items()
                .ok_or_else(|| CheckError::malformed(op, "its value is not a list of micro-operations"))?;
            let steps: Result<Vec<_>, _> = steps.map(|step| read.step(&step, workload)).collect();
            let steps = steps.map_err(|problem| CheckError::malformed(op, problem))?;
            if op.kind == OpKind::Invoke {
                for write in writes(&steps) {
                    if !written.insert(write) {
                        read.written_twice.get_or_insert(write);
                    }
                }
                pending.insert(position, steps);
                continue;
            }
            let begin = history.partner(position).unwrap_or(position);
            let requested = pending.remove(&begin).unwrap_or_default();
            read.all.push(Txn { end: position, begin, kind: op.kind, process: op.process, requested, steps });
        }
        for (begin, requested) in pending {
            let (process, steps) = (history.ops()[begin].process, requested.clone());
            read.all.push(Txn { end: begin, begin, kind: OpKind::Info, process, requested, steps });
        }
        Ok(read)
    }

    pub(super) fn key(&self, key: u32) -> &Value {
        &self.keys[key as usize]
    }

    pub(super) fn value(&self, value: u32) -> &Value {
        &self.values[value as usize]
    }

    /// Returns whether a value is falsy in Clojure.
    pub(super) fn is_falsy(&self, value: u32) -> bool {
        matches!(self.value(value), Value::Nil | Value::Bool(false))
    }
    pub(super) fn list(&self, values: &[u32]) -> Value {
        values.iter().map(|value| self.value(*value).clone()).collect()
    }
    pub(super) fn of(&self, txn_id: u32) -> &Txn {
        &self.all[txn_id as usize]
    }
    pub(super) fn numbered(&self) -> impl Iterator<Item = (u32, &Txn)> {
        (0..).zip(&self.all)
    }
    pub(super) fn acknowledged(&self) -> impl Iterator<Item = (u32, &Txn)> {
        self.numbered().filter(|(_, transaction)| transaction.kind == OpKind::Ok)
    }

    /// Returns the transactions that committed or may have committed.
    pub(super) fn possible(&self) -> impl Iterator<Item = (u32, &Txn)> {
        self.numbered().filter(|(_, transaction)| transaction.kind != OpKind::Fail)
    }

    /// Returns the steps of every request and reply, with their positions, in history order.
    pub(super) fn attempts(&self) -> Vec<(usize, &[MicroOp])> {
        let requested = self.all.iter().map(|transaction| (transaction.begin, &*transaction.requested));
        let ended = self.all.iter().map(|transaction| (transaction.end, &*transaction.steps));
        let mut attempts: Vec<_> = requested.chain(ended).collect();
        attempts.sort_by_key(|(position, _)| *position);
        attempts
    }

    /// Returns the writes in all completions as `(key, value, transaction ID)`.
    pub(super) fn writes(&self) -> impl Iterator<Item = (u32, u32, u32)> {
        let numbered = self.numbered();
        numbered.flat_map(|(txn_id, of)| writes(&of.steps).map(move |(key, value)| (key, value, txn_id)))
    }

    fn step(&mut self, step: &Value, workload: TxnWorkload) -> Result<MicroOp, &'static str> {
        let parts: Vec<_> = step.items().into_iter().flatten().collect();
        let [f, key, value] = &parts[..] else {
            return Err("a micro-operation must have a function, a key and a value");
        };
        let key = id(&mut self.keys, key);
        let action = match f.as_keyword() {
            Some("r") if value.is_nil() => MicroOpKind::Read(None),
            Some("r") if workload == TxnWorkload::Register => {
                MicroOpKind::Read(Some(vec![id(&mut self.values, value)]))
            }
            Some("r") => {
                let elements = value.items().ok_or("a read returned a value that is not a list")?;
                MicroOpKind::Read(Some(elements.map(|element| id(&mut self.values, &element)).collect()))
            }
            Some(f) if f == workload.write() => MicroOpKind::Write(id(&mut self.values, value)),
            _ => return Err("each micro-operation must be a read or this workload's kind of write"),
        };
        Ok(MicroOp { key, action })
    }
}

fn id(interner: &mut Interner, value: &Value) -> u32 {
    to_u32(interner.intern(value))
}

/// Returns the `(key, value)` pairs that `steps` write.
pub(super) fn writes(steps: &[MicroOp]) -> impl Iterator<Item = (u32, u32)> {
    steps
        .iter()
        .filter_map(|step| if let MicroOpKind::Write(value) = step.action { Some((step.key, value)) } else { None })
}
