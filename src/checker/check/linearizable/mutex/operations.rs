//! Reads the acquires and releases of a history, with their owners and fencing tokens.

use std::borrow::Cow;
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
        let of_completion = self.completion.into_iter().flat_map(|op| [op.value.entries(), Some(&op.extra[..])]);
        let mut entries = of_completion.flatten().flatten().chain(&self.invocation.extra);
        let is_wanted = |key| history::name(key).is_some_and(|name| keys.contains(&name));
        entries.find(|(key, value)| is_wanted(key) && !value.is_nil()).map(|(_, value)| value)
    }

    pub(super) fn is_successful_acquire(&self) -> bool {
        self.is_acquire && self.outcome == OpKind::Ok
    }

    pub(super) fn is_successful_release(&self) -> bool {
        !self.is_acquire && self.outcome == OpKind::Ok
    }
}

/// Returns the operations in invocation order, and the number of threads if a thread had several processes.
pub(super) fn operations(history: &History) -> (Vec<Operation<'_>>, Option<u64>) {
    let threads = thread_count(history);
    let invocations = history.client_ops().filter(|(_, op)| op.kind == OpKind::Invoke);
    let operations = invocations.map(|(position, invocation)| {
        let completion = history.partner(position).map(|at| &history.ops()[at]);
        let process = number(invocation);
        Operation {
            position,
            invocation,
            completion,
            outcome: completion.map_or(OpKind::Info, |op| op.kind),
            is_acquire: invocation.f == "acquire",
            thread: threads.map_or(process, |count| process % count),
        }
    });
    (operations.collect(), threads)
}

/// Returns the number of a client's process.
pub(super) fn number(op: &Op) -> u64 {
    let Process::Client(number) = op.process else { unreachable!("the nemesis uses no locks") };
    number
}

/// Infers the number of client threads. Jepsen and gloomers replace a process that ends with an unknown outcome by the
/// process whose number is greater by the number of threads. Returns `None` if no count above 1 fits the history.
fn thread_count(history: &History) -> Option<u64> {
    // For each process, the position of its first entry, and that of its last entry if that has an unknown outcome.
    let mut lives = BTreeMap::<u64, (usize, Option<usize>)>::new();
    for (position, op) in history.client_ops() {
        let is_unknown = matches!(op.kind, OpKind::Invoke | OpKind::Info);
        lives.entry(number(op)).or_insert((position, None)).1 = is_unknown.then_some(position);
    }
    let fits = |count: &u64| {
        lives.range(count..).all(|(process, (first, _))| {
            lives.get(&(process - count)).and_then(|(_, crash)| *crash).is_some_and(|crash| crash < *first)
        })
    };
    let (last, _) = lives.last_key_value()?;
    lives.keys().rev().map(|process| last - process).filter(|count| *count > 1).find(fits)
}

/// Returns an ID for the owner of each operation. An operation that names no owner has the owner that its thread named
/// last, or will name first. A thread that never names an owner is an owner of its own.
pub(super) fn owners(operations: &[Operation<'_>]) -> Vec<u32> {
    let mut named = BTreeMap::new();
    for op in operations {
        if let Some(owner) = op.field(&OWNER_KEYS) {
            named.entry(op.thread).or_insert(owner);
        }
    }
    let mut ids = Interner::default();
    let owner = |op: &Operation<'_>| {
        let anonymous = || Value::Tagged("thread".into(), Box::new(Process::Client(op.thread).to_value()));
        named.get(&op.thread).map_or_else(anonymous, |owner| (*owner).clone())
    };
    let mut latest = BTreeMap::new();
    let id_of = |op: &Operation<'_>| {
        if let Some(named) = op.field(&OWNER_KEYS) {
            latest.insert(op.thread, ids.intern(named));
        }
        to_u32(*latest.entry(op.thread).or_insert_with(|| ids.intern(&owner(op))))
    };
    operations.iter().map(id_of).collect()
}

/// Returns the fencing token of each successful acquire that has one. The token is an integer under one of
/// [`TOKEN_KEYS`]. Otherwise it is the completion's value or its last element, unless all completions only repeat their
/// invocations.
pub(super) fn tokens(operations: &[Operation<'_>]) -> Vec<Option<i64>> {
    let last = |value: &Value| value.as_int().or_else(|| value.items()?.last().as_ref().map(Cow::as_ref)?.as_int());
    let acquires = || operations.iter().filter(|op| op.is_successful_acquire());
    let has_keys = acquires().any(|op| op.field(&TOKEN_KEYS).is_some());
    let has_results =
        acquires().any(|op| op.result().and_then(last).is_some_and(|it| Some(it) != last(&op.invocation.value)));
    let token = |op: &Operation<'_>| match (has_keys, has_results) {
        _ if !op.is_successful_acquire() => None,
        (true, _) => op.field(&TOKEN_KEYS)?.as_int(),
        (false, true) => last(op.result()?),
        (false, false) => None,
    };
    operations.iter().map(token).collect()
}
