//! Finds the parts of values that may name locks although no known form of history has its names there.
//!
//! Such a part never decides a verdict. If telling locks apart by it removes every conflict, the history is refused.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::names::{NAME_KEYS, REQUEST_KEYS, stated};
use super::operations::{OWNER_KEYS, Operation, TOKEN_KEYS};
use crate::check::interner::Interner;
use crate::edn::Value;
use crate::history;

/// The number of elements or entries of a value that are tried as names. Each may cost a search.
pub(super) const MAX_PARTS: usize = 8;
/// The keys under which a result names the server. A lock that each server grants separately is a real conflict.
const SERVER_KEYS: [&str; 4] = ["node", "server", "host", "leader"];
/// Integers count as tokens or terms if less than one in this many is smaller than the one before.
const STEPS_PER_DECREASE: usize = 4;

/// A place in the values of acquires.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    is_of_result: bool,
    place: Place<'a>,
}

#[derive(Clone, Copy)]
enum Place<'a> {
    Whole,
    Element(usize),
    Entry(&'a str),
}

impl<'a> Place<'a> {
    fn all_in(value: &'a Value) -> Vec<Self> {
        if let Some(entries) = value.entries() {
            let known = [&TOKEN_KEYS[..], &OWNER_KEYS, &REQUEST_KEYS, &SERVER_KEYS].concat();
            let keys = entries.iter().filter_map(|(key, _)| history::name(key)).filter(|key| !known.contains(key));
            return keys.take(MAX_PARTS).map(Self::Entry).collect();
        }
        value.items().map_or(vec![Self::Whole], |items| (0..items.len().min(MAX_PARTS)).map(Self::Element).collect())
    }

    fn of(self, value: &Value) -> Option<Value> {
        let found = match self {
            Self::Whole => Cow::Borrowed(value),
            Self::Element(index) => value.items()?.nth(index)?,
            Self::Entry(name) => {
                Cow::Borrowed(&value.entries()?.iter().find(|it| history::name(&it.0) == Some(name))?.1)
            }
        };
        (!found.is_nil()).then(|| found.into_owned())
    }
}

impl<'a> Part<'a> {
    /// Returns the parts that the first successful acquire has. `has_names` is whether a name was found elsewhere.
    pub(super) fn candidates(operations: &[Operation<'a>], has_names: bool) -> Vec<Self> {
        let Some(first) = operations.iter().find(|op| op.is_successful_acquire()) else { return Vec::new() };
        let values = [(false, &first.invocation.value)].into_iter().chain(first.result().map(|it| (true, it)));
        let parts = values.flat_map(|(is_of_result, value)| {
            Place::all_in(value).into_iter().map(move |place| Self { is_of_result, place })
        });
        parts.filter(|part| part.may_be_name(operations, has_names)).collect()
    }

    /// Returns the reading in which this part tells locks apart, as a clause.
    pub(super) fn in_words(self) -> String {
        let value = if self.is_of_result { "result" } else { "value" };
        match self.place {
            Place::Whole => format!("the {value} of each acquire tells locks apart"),
            Place::Element(index) => format!("element {} of each acquire's {value} tells locks apart", index + 1),
            Place::Entry(key) => format!("the entry {} of each acquire's {value} tells locks apart", Value::str(key)),
        }
    }

    fn of_acquire(self, op: &Operation<'_>) -> Option<Value> {
        self.place.of(if self.is_of_result { op.result()? } else { &op.invocation.value })
    }

    /// Returns the values that a release has in the same place.
    fn of_release(self, op: &Operation<'_>) -> impl Iterator<Item = Value> {
        op.result().into_iter().chain([&op.invocation.value]).filter_map(move |value| self.place.of(value))
    }

    /// Returns whether the part behaves like a name, and not like a token, an owner or a lease time.
    fn may_be_name(self, operations: &[Operation<'_>], has_names: bool) -> bool {
        let acquires = || operations.iter().filter(|op| op.is_successful_acquire());
        let releases = || operations.iter().filter(|op| op.is_successful_release());
        let Some(values) = acquires().map(|op| self.of_acquire(op)).collect::<Option<Vec<_>>>() else { return false };
        let (mut first_users, mut is_shared) = (BTreeMap::new(), false);
        for (op, value) in acquires().zip(&values) {
            is_shared |= *first_users.entry(value.identity()).or_insert(op.thread) != op.thread;
        }
        let is_labeled =
            matches!(self.place, Place::Entry(key) if NAME_KEYS.iter().chain(&["lock"]).any(|it| key.contains(it)));
        if first_users.len() < 2 || !is_shared && !is_labeled {
            return false;
        }
        if releases().flat_map(|op| self.of_release(op)).any(|it| first_users.contains_key(&it.identity())) {
            return true;
        }
        let numbers: Option<Vec<_>> = values.iter().map(Value::as_int).collect();
        let is_counter = numbers.is_some_and(|numbers| {
            numbers.windows(2).filter(|pair| pair[1] < pair[0]).count() * STEPS_PER_DECREASE < numbers.len() - 1
        });
        // A release that names its lock would name all of it.
        let is_left_out = has_names && releases().any(|op| stated(op).is_some());
        !is_left_out && (is_labeled || !is_counter)
    }

    /// Splits the given lock of each operation by this part. A release without the part is for the lock that its thread
    /// acquired last and still holds. Returns the number of locks, and the new lock of each operation, if it is known.
    pub(super) fn split(self, operations: &[Operation<'_>], locks: &[Option<usize>]) -> (usize, Vec<Option<usize>>) {
        let (mut ids, mut holds) = (Interner::default(), BTreeMap::<u64, Vec<usize>>::new());
        let split = |(op, lock): (&Operation<'_>, &Option<usize>)| {
            let name = |part| Value::Vector(vec![lock.map_or(Value::Nil, Value::count), part]);
            let held = holds.entry(op.thread).or_default();
            if op.is_acquire {
                let id = ids.intern(&name(self.of_acquire(op)?));
                held.extend(op.is_successful_acquire().then_some(id));
                return Some(id);
            }
            let id = self.of_release(op).find_map(|part| ids.of(&name(part))).or(held.last().copied())?;
            if let Some(at) = held.iter().rposition(|it| *it == id && op.outcome != history::OpKind::Fail) {
                held.remove(at);
            }
            Some(id)
        };
        let split = operations.iter().zip(locks).map(split).collect();
        (ids.values().len(), split)
    }
}
