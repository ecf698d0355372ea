//! Parses the transactions of a history, interning their keys and values.

use std::borrow::Cow;

use crate::check::interner::Interner;
use crate::check::{CheckError, IdMap, IdSet, to_u32};
use crate::edn::Value;
use crate::history::{History, Op, OpKind, Process};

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
    pub(super) const fn is_read(&self) -> bool {
        matches!(self.action, MicroOpKind::Read(_))
    }

    /// Returns the value that the step wrote or read. For a read of a list, that is the last element.
    #[inline]
    pub(super) fn latest_value(&self) -> Option<u32> {
        match &self.action {
            MicroOpKind::Read(seen) => seen.as_ref()?.last().copied(),
            MicroOpKind::Write(value) => Some(*value),
        }
    }

    /// Returns whether a step in a reply matches this requested step. A read may return any value.
    pub(super) fn is_matched_by(&self, replied: &Self) -> bool {
        let are_reads = self.is_read() && replied.is_read();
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
    /// Returns the function of a micro-operation that writes.
    const fn write_function(self) -> &'static str {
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
    /// Parses the transactions of a history in completion order. Fails if a micro-operation is malformed.
    ///
    /// Transactions that never completed come last, in invocation order. They count as indeterminate, and their `end`
    /// equals their `begin`.
    pub(super) fn new(history: &History, workload: TxnWorkload) -> Result<Self, CheckError> {
        let mut parsed = Self::default();
        // The requests that await their completion, by history position.
        let mut pending: IdMap<usize, Box<[MicroOp]>> = IdMap::default();
        for (position, op) in history.client_ops() {
            let steps = parsed.parse_steps(op, workload)?;
            if op.kind == OpKind::Invoke {
                parsed.record_requested_writes(&steps);
                pending.insert(position, steps);
                continue;
            }

            // A completion without an invocation begins at its own position, and has an empty request.
            let begin = history.partner(position).unwrap_or(position);
            let request = pending.remove(&begin).unwrap_or_default();
            // The request is stored only if the reply does not match it.
            let other_request = if is_matching_reply(&request, &steps) { None } else { Some(request) };
            parsed.all.push(Txn { end: position, begin, kind: op.kind, process: op.process, other_request, steps });
        }

        let mut unfinished: Vec<_> = pending.into_iter().collect();
        unfinished.sort_unstable_by_key(|(begin, _)| *begin);
        for (begin, steps) in unfinished {
            let process = history.ops()[begin].process;
            parsed.all.push(Txn { end: begin, begin, kind: OpKind::Info, process, other_request: None, steps });
        }

        // A mismatched reply may contain writes that were never requested. They count as attempted too, but are added
        // last so that they cannot make a later request look like a duplicate write (`written_twice`).
        let mismatched = parsed.all.iter().filter(|transaction| transaction.other_request.is_some());
        parsed.attempted.extend(mismatched.flat_map(|transaction| writes(&transaction.steps)));
        Ok(parsed)
    }

    /// Adds a request's writes to `attempted`, and keeps the first repeated write in `written_twice`.
    fn record_requested_writes(&mut self, request: &[MicroOp]) {
        for write in writes(request) {
            let is_new = self.attempted.insert(write);
            if !is_new {
                self.written_twice.get_or_insert(write);
            }
        }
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

    pub(super) fn txn(&self, txn_id: u32) -> &Txn {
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

    pub(super) fn failed(&self) -> impl Iterator<Item = &Txn> {
        self.all.iter().filter(|transaction| transaction.kind == OpKind::Fail)
    }

    /// Returns every `(key, value)` that a failed transaction writes.
    pub(super) fn aborted_writes(&self) -> IdSet<(u32, u32)> {
        self.failed().flat_map(|transaction| writes(&transaction.steps)).collect()
    }

    /// Returns the position and the steps of every request and reply. Only the writes among the steps are meaningful,
    /// because a request shares its steps with a matching reply.
    pub(super) fn attempts(&self) -> impl Iterator<Item = (usize, &[MicroOp])> {
        self.all.iter().flat_map(|transaction| {
            let reply = &*transaction.steps;
            let request = transaction.other_request.as_deref().unwrap_or(reply);
            [(transaction.begin, request), (transaction.end, reply)]
        })
    }

    /// Maps each `(key, value)` to the last transaction that writes it, whatever the outcome of that transaction.
    pub(super) fn writers(&self) -> IdMap<(u32, u32), u32> {
        let mut writers = IdMap::default();
        for (txn_id, transaction) in self.numbered() {
            writers.extend(writes(&transaction.steps).map(|write| (write, txn_id)));
        }
        writers
    }

    fn parse_steps(&mut self, op: &Op, workload: TxnWorkload) -> Result<Box<[MicroOp]>, CheckError> {
        let Some(items) = op.value.items() else {
            return Err(CheckError::malformed(op, "its value is not a list of micro-operations"));
        };
        let mut steps = Vec::with_capacity(items.len());
        for item in items {
            let step = self.parse_step(&item, workload).map_err(|problem| CheckError::malformed(op, problem))?;
            steps.push(step);
        }
        Ok(steps.into_boxed_slice())
    }

    /// Parses a micro-operation of the form `[f key value]`, and interns its key and values.
    fn parse_step(&mut self, step: &Value, workload: TxnWorkload) -> Result<MicroOp, &'static str> {
        // Nearly every step is a vector, whose parts need no copy.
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

        let key = intern(&mut self.keys, key);
        let action = match f.as_keyword() {
            Some("r") if value.is_nil() => MicroOpKind::Read(None),
            Some("r") if workload == TxnWorkload::Register => {
                MicroOpKind::Read(Some(vec![intern(&mut self.values, value)]))
            }
            Some("r") => MicroOpKind::Read(Some(self.intern_elements(value)?)),
            Some(f) if f == workload.write_function() => MicroOpKind::Write(intern(&mut self.values, value)),
            _ => return Err("each micro-operation must be a read or this workload's kind of write"),
        };
        Ok(MicroOp { key, action })
    }

    /// Returns the IDs of a list's elements.
    fn intern_elements(&mut self, list: &Value) -> Result<Vec<u32>, &'static str> {
        let elements = list.items().ok_or("a read returned a value that is not a list")?;
        let mut ids = Vec::with_capacity(elements.len());
        if let Value::Ints(ints) = list {
            // Most elements have been read before, and can be looked up without building a `Value`.
            for int in ints {
                let id = match self.values.id_of_int(int) {
                    Some(id) => id,
                    None => self.values.intern(&Value::Int(int)),
                };
                ids.push(to_u32(id));
            }
        } else {
            ids.extend(elements.map(|element| intern(&mut self.values, &element)));
        }
        Ok(ids)
    }
}

fn intern(interner: &mut Interner, value: &Value) -> u32 {
    to_u32(interner.intern(value))
}

/// Returns whether a reply has the steps of its request, apart from the results of reads.
fn is_matching_reply(request: &[MicroOp], reply: &[MicroOp]) -> bool {
    request.len() == reply.len()
        && request.iter().zip(reply).all(|(requested, replied)| requested.is_matched_by(replied))
}

/// Returns false if all steps certainly have different keys. Most transactions are like that, and cannot have an
/// anomaly that involves two of their own steps.
pub(super) fn may_repeat_key(steps: &[MicroOp]) -> bool {
    let is_repeated = |index: usize| steps[..index].iter().any(|earlier| earlier.key == steps[index].key);
    steps.len() > MAX_COMPARED_STEPS || (1..steps.len()).any(is_repeated)
}

/// Returns the `(key, value)` pairs that `steps` write.
pub(super) fn writes(steps: &[MicroOp]) -> impl DoubleEndedIterator<Item = (u32, u32)> {
    steps.iter().filter_map(|step| match step.action {
        MicroOpKind::Write(value) => Some((step.key, value)),
        MicroOpKind::Read(_) => None,
    })
}
