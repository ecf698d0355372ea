//! Reads the acquires and releases of a history, with their owners and fencing tokens.

use std::collections::BTreeMap;

use crate::check::interner::Interner;
use crate::check::to_u32;
use crate::edn::Value;
use crate::history::{self, History, Op, OpKind, Process};

/// The keys under which a completion may hold a fencing token. Hazelcast's tests use `fence`.
pub(super) const TOKEN_KEYS: [&str; 4] = ["fence", "token", "fencing-token", "fencing_token"];
/// The keys under which a completion may name the owner of a re-entrant lock. Hazelcast's tests use `client`.
pub(super) const OWNER_KEYS: [&str; 2] = ["owner", "client"];

/// An acquire or a release.
pub(super) struct Operation<'a> {
    /// The history position of the invocation.
    pub(super) position: usize,
    pub(super) invocation: &'a Op,
    pub(super) completion: Option<&'a Op>,
    /// The type of the completion, or `Info` if there is none.
    pub(super) outcome: OpKind,
    pub(super) is_acquire: bool,
    /// The number of the client thread, which stays the same when a process crashes and is replaced.
    pub(super) thread: u64,
}

impl<'a> Operation<'a> {
    /// Returns the value of a successful completion.
    pub(super) fn result(&self) -> Option<&'a Value> {
        self.completion.filter(|op| op.kind == OpKind::Ok).map(|op| &op.value)
    }

    /// Looks up any of `keys` in the completion's value, and then among the fields of the completion and the
    /// invocation.
    pub(super) fn field(&self, keys: &[&str]) -> Option<&'a Value> {
        let in_result = self.completion.and_then(|op| op.value.entries()).unwrap_or_default();
        let in_completion = self.completion.map_or_default(|op| op.extra.as_slice());
        let mut entries = in_result.iter().chain(in_completion).chain(&self.invocation.extra);

        let is_wanted = |key| history::name(key).is_some_and(|name| keys.contains(&name));
        entries.find(|(key, value)| is_wanted(key) && !value.is_nil()).map(|(_, value)| value)
    }

    pub(super) fn is_successful_acquire(&self) -> bool {
        self.is_acquire && self.outcome == OpKind::Ok
    }

    /// Returns whether this is a release that took effect, or may have.
    pub(super) fn may_have_released(&self) -> bool {
        !self.is_acquire && self.outcome != OpKind::Fail
    }

    pub(super) fn is_successful_release(&self) -> bool {
        !self.is_acquire && self.outcome == OpKind::Ok
    }
}

/// Returns the operations in invocation order. `threads` is the result of [`thread_count`]. Without it, each process is
/// a thread of its own.
pub(super) fn operations(history: &History, threads: Option<u64>) -> Vec<Operation<'_>> {
    let invocations = history.client_ops().filter(|(_, op)| op.kind == OpKind::Invoke);
    let operations = invocations.map(|(position, invocation)| {
        let completion = history.partner(position).map(|end| &history.ops()[end]);
        let process = process_number(invocation);
        Operation {
            position,
            invocation,
            completion,
            outcome: completion.map_or(OpKind::Info, |op| op.kind),
            is_acquire: invocation.f == "acquire",
            thread: threads.map_or(process, |count| process % count),
        }
    });
    operations.collect()
}

pub(super) fn has_several_threads(operations: &[Operation<'_>]) -> bool {
    operations.iter().any(|op| op.thread != operations[0].thread)
}

/// Returns the number of a client's process.
pub(super) fn process_number(op: &Op) -> u64 {
    let Process::Client(number) = op.process else { unreachable!("the nemesis uses no locks") };
    number
}

/// The part of a history in which a process was active.
struct ClientLifetime {
    /// The position of the first entry.
    start: usize,
    /// The position of the last entry, if that has an unknown outcome.
    crash: Option<usize>,
}

/// Infers the number of client threads from the process numbers. Returns `None` if no count above 1 fits.
///
/// When an operation has an unknown outcome, Jepsen and gloomers replace its process `p` by `p + count`. With 5
/// threads, for example, process 7 replaces process 2. A count fits if every process from `count` on began after the
/// process that it would replace had crashed.
pub(super) fn thread_count(history: &History) -> Option<u64> {
    let lifetimes = lifetimes_by_process(history);
    let replaces = |successor: &ClientLifetime, predecessor: u64| {
        let crash = lifetimes.get(&predecessor).and_then(|lifetime| lifetime.crash);
        crash.is_some_and(|crash| crash < successor.start)
    };

    // The highest process must have replaced one of the others. Try the closest first, which gives the smallest count.
    let (highest, _) = lifetimes.last_key_value()?;
    for predecessor in lifetimes.keys().rev() {
        let count = highest - predecessor;
        if count > 1 && lifetimes.range(count..).all(|(process, lifetime)| replaces(lifetime, process - count)) {
            return Some(count);
        }
    }
    None
}

fn lifetimes_by_process(history: &History) -> BTreeMap<u64, ClientLifetime> {
    let mut lifetimes = BTreeMap::new();
    for (position, op) in history.client_ops() {
        let lifetime = lifetimes.entry(process_number(op)).or_insert(ClientLifetime { start: position, crash: None });
        // The last entry of a process decides. If that is an invocation, its outcome is unknown, as after a timeout.
        lifetime.crash = match op.kind {
            OpKind::Invoke | OpKind::Info => Some(position),
            OpKind::Ok | OpKind::Fail => None,
        };
    }
    lifetimes
}

/// Returns an ID for the owner of each operation. An operation that names no owner has the owner that its thread named
/// last, or will name first. A thread that never names an owner is an owner of its own.
pub(super) fn owners(operations: &[Operation<'_>]) -> Vec<u32> {
    let mut first_named = BTreeMap::new();
    for op in operations {
        if let Some(owner) = op.field(&OWNER_KEYS) {
            first_named.entry(op.thread).or_insert(owner);
        }
    }

    let mut ids = Interner::default();
    let mut current_ids = BTreeMap::new();
    let mut owners = Vec::with_capacity(operations.len());
    for op in operations {
        let id = if let Some(owner) = op.field(&OWNER_KEYS) {
            ids.intern(owner)
        } else if let Some(&id) = current_ids.get(&op.thread) {
            id
        } else if let Some(owner) = first_named.get(&op.thread) {
            ids.intern(owner)
        } else {
            // The tag keeps the thread apart from an owner whose name is the same number.
            ids.intern(&Value::Tagged("thread".into(), Box::new(Process::Client(op.thread).to_value())))
        };
        current_ids.insert(op.thread, id);
        owners.push(to_u32(id));
    }
    owners
}

/// Returns the fencing token of each operation. Only a successful acquire can have one. The place where tokens are
/// stored is decided once for the whole history.
pub(super) fn tokens(operations: &[Operation<'_>]) -> Vec<Option<i64>> {
    let acquires = || operations.iter().filter(|op| op.is_successful_acquire());
    let has_token_fields = acquires().any(|op| op.field(&TOKEN_KEYS).is_some());
    // Integers that merely echo the invocations are not tokens.
    let returns_new_integers = acquires().any(|op| {
        let returned = op.result().and_then(last_integer);
        returned.is_some() && returned != last_integer(&op.invocation.value)
    });

    let read_token: fn(&Operation<'_>) -> Option<i64> = if has_token_fields {
        |op| op.field(&TOKEN_KEYS).and_then(Value::as_int)
    } else if returns_new_integers {
        |op| op.result().and_then(last_integer)
    } else {
        return vec![None; operations.len()];
    };
    operations.iter().map(|op| if op.is_successful_acquire() { read_token(op) } else { None }).collect()
}

/// Returns the last element of a list, or else the value itself, if that is an integer.
fn last_integer(value: &Value) -> Option<i64> {
    match value.items() {
        Some(items) => items.last()?.as_int(),
        None => value.as_int(),
    }
}
