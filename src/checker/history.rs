//! A history is the ordered list of all invocations and completions, by both the clients and the nemesis.

mod by_time;
#[cfg(feature = "command")]
mod compressed;
mod entry;
mod limits;
mod log;
#[cfg(feature = "command")]
mod open;
mod processes;
mod read;
mod txn_steps;
mod write;

use std::borrow::Cow;
use std::collections::HashMap;

use thiserror::Error;

pub use by_time::{by_time, steps_back};
#[cfg(feature = "command")]
pub use compressed::write_compressed;
pub use entry::{NO_TIME, ParsedOp, name, parse_op};
#[cfg(feature = "command")]
pub use open::{decoded, open};
pub use read::read;
pub use txn_steps::{TxnStep, txn_steps};
pub use write::{Format, write};

use crate::edn::Value;

/// The `:type` of a history entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpKind {
    /// The operation was invoked.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation did not take effect, and never will.
    Fail,
    /// The outcome is unknown: the operation may have taken effect, or may still do so. All nemesis operations also
    /// have this type.
    Info,
}

/// The process that performs an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Process {
    /// A client process. Its ID is `thread + concurrency * crashes`, where `crashes` counts the thread's earlier
    /// crashes.
    Client(u64),
    /// The nemesis.
    Nemesis,
}

/// One entry of a history: an invocation or a completion.
#[derive(Debug, Clone, PartialEq)]
pub struct Op {
    /// The position in the history, counted from 0.
    pub index: u64,
    /// Nanoseconds since the last node replied to `init` (protocol §5, step 5).
    pub time: i64,
    /// Whether this is an invocation or a completion, and with which outcome.
    pub kind: OpKind,
    /// The process that performs the operation.
    pub process: Process,
    /// The function's name without the colon, such as `broadcast`, `read` or `start-partition`.
    pub f: Cow<'static, str>,
    /// The operation's value; its meaning depends on `f`.
    pub value: Value,
    /// The reason for a failed or unknown outcome, such as `:net-timeout` or `[:crash "…"]`.
    pub error: Option<Value>,
    /// Any other fields, such as `:final? true` and `:exception`.
    pub extra: Vec<(Value, Value)>,
}

impl Op {
    /// Returns whether the operation belongs to a client rather than the nemesis.
    #[must_use]
    #[inline]
    pub const fn is_client(&self) -> bool {
        matches!(self.process, Process::Client(_))
    }

    /// Returns whether this is a client's invocation.
    #[must_use]
    pub fn is_invocation(&self) -> bool {
        self.is_client() && self.kind == OpKind::Invoke
    }

    /// Returns whether the operation has `:final? true`, which marks the reads after the last fault is healed.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.extra("final?").is_some_and(|value| *value == Value::Bool(true))
    }

    /// Looks up one of the extra fields.
    #[must_use]
    pub fn extra(&self, keyword: &str) -> Option<&Value> {
        self.extra.iter().find(|(key, _)| key.as_keyword() == Some(keyword)).map(|(_, value)| value)
    }
}

/// An invocation or completion that cannot be paired. A run never produces such an entry, and every checker rejects a
/// history that has one.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Unpaired {
    /// A completion without an invocation.
    #[error("the :{kind} at index {index} has no invocation: process {process} has no pending operation")]
    NoInvocation {
        /// The index of the completion.
        index: u64,
        /// `ok`, `fail` or `info`.
        kind: &'static str,
        /// The completion's process.
        process: u64,
    },
    /// An invocation by a process whose previous operation has not completed.
    #[error("process {process} invokes an operation at index {index} while its operation {running} is still pending")]
    Busy {
        /// The index of the second invocation.
        index: u64,
        /// The index of the first invocation.
        running: u64,
        /// The process of both invocations.
        process: u64,
    },
}

/// The operations of a run in order, with each invocation paired with its completion.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct History {
    ops: Vec<Op>,
    partners: Vec<Option<usize>>,
    open: HashMap<u64, usize>,
    unpaired: Option<Unpaired>,
    /// The positions of the entries that had no `:value` in their file, in ascending order.
    without_value: Vec<usize>,
    has_unread_time: bool,
}

impl History {
    /// Appends an operation and sets its index.
    pub fn push(&mut self, op: Op) -> &Op {
        let position = self.ops.len();
        self.append(Op { index: position as u64, ..op });
        &self.ops[position]
    }

    /// Appends an operation that already has an index.
    fn append(&mut self, op: Op) {
        self.ops.push(op);
        self.pair_next();
    }

    /// Finds the partner of the first operation that has no entry in `partners` yet. A process has at most one pending
    /// invocation, which is paired with the process's next completion. The first entry that breaks this rule is
    /// recorded as `unpaired`. Entries of the nemesis have no partner.
    fn pair_next(&mut self) {
        let position = self.partners.len();
        self.partners.push(None);
        let Op { index, kind, process: Process::Client(process), .. } = self.ops[position] else { return };

        if kind == OpKind::Invoke {
            let already_pending = self.open.insert(process, position);
            if let Some(pending) = already_pending {
                self.unpaired.get_or_insert(Unpaired::Busy { index, running: self.ops[pending].index, process });
            }
            return;
        }

        if let Some(invocation) = self.open.remove(&process) {
            self.partners[invocation] = Some(position);
            self.partners[position] = Some(invocation);
        } else {
            self.unpaired.get_or_insert(Unpaired::NoInvocation { index, kind: kind.name(), process });
        }
    }

    /// Returns all entries.
    #[must_use]
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    /// Returns the position of an invocation's completion, or of a completion's invocation.
    #[must_use]
    pub fn partner(&self, position: usize) -> Option<usize> {
        self.partners.get(position).copied().flatten()
    }

    /// Returns the first invocation or completion that cannot be paired.
    #[must_use]
    pub const fn unpaired(&self) -> Option<&Unpaired> {
        self.unpaired.as_ref()
    }

    /// Returns the total length of all values that are integer lists.
    #[must_use]
    pub fn listed(&self) -> usize {
        self.ops.iter().map(|op| if let Value::Ints(list) = &op.value { list.len() } else { 0 }).sum()
    }

    /// Iterates over the clients' entries and their positions.
    pub fn client_ops(&self) -> impl Iterator<Item = (usize, &Op)> {
        self.ops.iter().enumerate().filter(|(_, op)| op.is_client())
    }

    /// Iterates over the clients' invocations, each with its completion if it has one.
    pub fn pairs(&self) -> impl Iterator<Item = (&Op, Option<&Op>)> {
        let invocations = self.client_ops().filter(|(_, op)| op.kind == OpKind::Invoke);
        invocations.map(|(position, op)| (op, self.partner(position).map(|completion| &self.ops[completion])))
    }

    /// Returns the number of client invocations.
    #[must_use]
    pub fn invocation_count(&self) -> usize {
        self.ops.iter().filter(|op| op.is_invocation()).count()
    }
}

/// Consumes the history and returns its operations.
pub fn into_ops(history: History) -> Vec<Op> {
    history.ops
}

/// Returns whether the entry at this position had a `:value` in its file. A missing value is stored as nil.
pub fn has_value(history: &History, position: usize) -> bool {
    history.without_value.binary_search(&position).is_err()
}

/// Returns whether the history's file has a `:time` that is not an integer, and that therefore counts as missing.
pub const fn has_unread_time(history: &History) -> bool {
    history.has_unread_time
}

impl FromIterator<Op> for History {
    fn from_iter<I: IntoIterator<Item = Op>>(ops: I) -> Self {
        // Collecting the operations of a vector reuses that vector's memory.
        let mut history = Self { ops: ops.into_iter().collect(), ..Self::default() };
        while history.partners.len() < history.ops.len() {
            history.pair_next();
        }
        history
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(lines: &str) -> History {
        lines.parse().unwrap_or_else(|error| panic!("{error}"))
    }

    #[test]
    fn a_completion_belongs_to_the_open_invocation_of_its_process() {
        let history = history(
            "{:index 0, :time 1, :type :invoke, :process 0, :f :read, :value nil}
             {:index 1, :time 2, :type :info, :process :nemesis, :f :start-partition, :value :one}
             {:index 2, :time 3, :type :invoke, :process 1, :f :read, :value nil}
             {:index 3, :time 4, :type :ok, :process 0, :f :read, :value [1]}
             {:index 4, :time 5, :type :invoke, :process 0, :f :read, :value nil}",
        );
        let partners: Vec<_> = (0..5).map(|position| history.partner(position)).collect();
        assert_eq!(partners, [Some(3), None, None, Some(0), None]);
        assert_eq!(history.invocation_count(), 3);
        let answered: Vec<_> = history.pairs().map(|(_, completion)| completion.is_some()).collect();
        assert_eq!(answered, [true, false, false]);
    }

    #[test]
    fn a_pushed_operation_is_numbered_by_its_position() {
        let mut history = History::default();
        let (kind, process) = (OpKind::Invoke, Process::Client(0));
        let f = "read".into();
        let op = Op { index: 77, time: 0, kind, process, f, value: Value::Nil, error: None, extra: vec![] };
        history.push(op.clone());
        history.push(op);
        assert_eq!(history.ops().iter().map(|op| op.index).collect::<Vec<_>>(), [0, 1]);
    }
}
