//! Parses the transactions of a history, interning their keys and values.

use std::borrow::Cow;

use crate::check::interner::Interner;
use crate::check::{CheckError, IdMap, IdSet, to_u32};
use crate::edn::Value;
use crate::history::{History, OpKind, Process};

/// Transactions with at most this many steps are searched for a repeated key by comparing all pairs of steps.
const MAX_COMPARED_STEPS: usize = 8;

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

impl MicroOp {
    /// Returns whether a step in a reply matches this requested step. A read may return any value.
    pub(super) fn is_matched_by(&self, replied: &Self) -> bool {
        let are_reads = matches!((&self.action, &replied.action), (MicroOpKind::Read(_), MicroOpKind::Read(_)));
        self.key == replied.key && (are_reads || self.action == replied.action)
    }
}

/// A transaction, completed or not.
#[derive(Debug, Clone)]
pub(super) struct Txn {
    /// The history position of the completion, or of the invocation if the transaction never completed.
    pub(super) end: usize,
    pub(super) begin: usize,
    pub(super) kind: OpKind,
    pub(super) process: Process,
    /// The steps of the request, if they differ from `steps` in more than the results of reads. They are empty if the
    /// invocation is unknown.
    pub(super) other_request: Option<Box<[MicroOp]>>,
    pub(super) steps: Box<[MicroOp]>,
}

/// All transactions in completion order, with their interned keys and values.
#[derive(Default)]
pub(super) struct Transactions {
    pub(super) all: Vec<Txn>,
    pub(super) keys: Interner,
    pub(super) values: Interner,
    /// The first `(key, value)` that was written by more than one request, if any.
    pub(super) written_twice: Option<(u32, u32)>,
    /// Every `(key, value)` that a request or a reply writes.
    pub(super) attempted: IdSet<(u32, u32)>,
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
        let mut pending: IdMap<usize, Box<[MicroOp]>> = IdMap::default();
        for (position, op) in history.client_ops() {
            let items = op
                .value
                .items()
                .ok_or_else(|| CheckError::malformed(op, "its value is not a list of micro-operations"))?;
            let mut steps = Vec::with_capacity(items.len());
            for step in items {
                steps.push(read.step(&step, workload).map_err(|problem| CheckError::malformed(op, problem))?);
            }
            let steps = steps.into_boxed_slice();
            if op.kind == OpKind::Invoke {
                for write in writes(&steps) {
                    if !read.attempted.insert(write) {
                        read.written_twice.get_or_insert(write);
                    }
                }
                pending.insert(position, steps);
                continue;
            }
            let begin = history.partner(position).unwrap_or(position);
            let requested = pending.remove(&begin).unwrap_or_default();
            let is_matched = requested.len() == steps.len()
                && requested.iter().zip(&steps).all(|(requested, replied)| requested.is_matched_by(replied));
            let other_request = (!is_matched).then_some(requested);
            read.all.push(Txn { end: position, begin, kind: op.kind, process: op.process, other_request, steps });
        }
        let mut pending: Vec<_> = pending.into_iter().collect();
        pending.sort_unstable_by_key(|(begin, _)| *begin);
        for (begin, steps) in pending {
            let process = history.ops()[begin].process;
            read.all.push(Txn { end: begin, begin, kind: OpKind::Info, process, other_request: None, steps });
        }
        let mismatched = read.all.iter().filter(|transaction| transaction.other_request.is_some());
        read.attempted.extend(mismatched.flat_map(|transaction| writes(&transaction.steps)));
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

    /// Returns the position and the steps of every request and reply. Only the writes among the steps are meaningful,
    /// because a request shares its steps with a matching reply.
    pub(super) fn attempts(&self) -> impl Iterator<Item = (usize, &[MicroOp])> {
        self.all.iter().flat_map(|Txn { begin, end, other_request, steps, .. }| {
            [(*begin, &**other_request.as_ref().unwrap_or(steps)), (*end, &**steps)]
        })
    }

    /// Returns the writes in all completions as `(key, value, transaction ID)`.
    pub(super) fn writes(&self) -> impl Iterator<Item = (u32, u32, u32)> {
        let numbered = self.numbered();
        numbered.flat_map(|(txn_id, of)| writes(&of.steps).map(move |(key, value)| (key, value, txn_id)))
    }

    fn step(&mut self, step: &Value, workload: TxnWorkload) -> Result<MicroOp, &'static str> {
        let collected: Vec<Value>;
        let parts = if let Value::Vector(parts) = step {
            parts
        } else {
            collected = step.items().into_iter().flatten().map(Cow::into_owned).collect();
            &collected
        };
        let [f, key, value] = &parts[..] else {
            return Err("a micro-operation must have a function, a key and a value");
        };
        let key = id(&mut self.keys, key);
        let action = match f.as_keyword() {
            Some("r") if value.is_nil() => MicroOpKind::Read(None),
            Some("r") if workload == TxnWorkload::Register => {
                MicroOpKind::Read(Some(vec![id(&mut self.values, value)]))
            }
            Some("r") => MicroOpKind::Read(Some(self.elements(value)?)),
            Some(f) if f == workload.write() => MicroOpKind::Write(id(&mut self.values, value)),
            _ => return Err("each micro-operation must be a read or this workload's kind of write"),
        };
        Ok(MicroOp { key, action })
    }

    /// Returns the IDs of a list's elements.
    fn elements(&mut self, list: &Value) -> Result<Vec<u32>, &'static str> {
        let elements = list.items().ok_or("a read returned a value that is not a list")?;
        let mut ids = Vec::with_capacity(elements.len());
        if let Value::Ints(ints) = list {
            for int in ints {
                ids.push(to_u32(self.values.of_int(int).unwrap_or_else(|| self.values.intern(&Value::Int(int)))));
            }
        } else {
            ids.extend(elements.map(|element| id(&mut self.values, &element)));
        }
        Ok(ids)
    }
}

fn id(interner: &mut Interner, value: &Value) -> u32 {
    to_u32(interner.intern(value))
}

/// Returns false if all steps certainly have different keys. Most transactions are like that, and cannot have an
/// anomaly that involves two of their own steps.
pub(super) fn may_repeat_key(steps: &[MicroOp]) -> bool {
    let is_repeated = |index: usize| steps[..index].iter().any(|earlier| earlier.key == steps[index].key);
    steps.len() > MAX_COMPARED_STEPS || (1..steps.len()).any(is_repeated)
}

/// Returns the `(key, value)` pairs that `steps` write.
pub(super) fn writes(steps: &[MicroOp]) -> impl Iterator<Item = (u32, u32)> {
    steps
        .iter()
        .filter_map(|step| if let MicroOpKind::Write(value) = step.action { Some((step.key, value)) } else { None })
}
