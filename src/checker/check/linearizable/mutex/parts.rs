//! Finds the parts of values that may name locks although no known form of history has its names there.
//!
//! Such a part never decides a verdict. If telling locks apart by it removes every conflict, the history is refused.

use std::collections::{BTreeMap, BTreeSet};

use super::names::{LOCK_KEY, LockAssignment, NAME_KEYS, Naming, REQUEST_KEYS, stated_name};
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
    /// Lists up to `MAX_PARTS` places in `value` that may hold a lock name: the entries of a map, the elements of a
    /// list, or else the whole value. Skips map entries whose keys denote a token, an owner, a request or a server.
    fn all_in(value: &'a Value) -> Vec<Self> {
        if let Some(entries) = value.entries() {
            let known = [&TOKEN_KEYS[..], &OWNER_KEYS, &REQUEST_KEYS, &SERVER_KEYS].concat();
            let keys = entries.iter().filter_map(|(key, _)| history::name(key)).filter(|key| !known.contains(key));
            return keys.take(MAX_PARTS).map(Self::Entry).collect();
        }
        match value.items() {
            Some(items) => (0..items.len().min(MAX_PARTS)).map(Self::Element).collect(),
            None => vec![Self::Whole],
        }
    }

    /// Returns the part of `value` in this place, unless it is missing or nil.
    fn extract(self, value: &Value) -> Option<Value> {
        let part = match self {
            Self::Whole => value.clone(),
            Self::Element(index) => value.items()?.nth(index)?.into_owned(),
            Self::Entry(name) => {
                let (_, entry) = value.entries()?.iter().find(|(key, _)| history::name(key) == Some(name))?;
                entry.clone()
            }
        };
        if part.is_nil() { None } else { Some(part) }
    }

    /// Returns whether this is an entry whose key suggests a name, such as `lock-id`.
    fn is_labeled_as_name(self) -> bool {
        let Self::Entry(key) = self else { return false };
        key.contains(LOCK_KEY) || NAME_KEYS.iter().any(|word| key.contains(word))
    }
}

impl<'a> Part<'a> {
    /// Returns the places in an acquire's value or result, such as a map entry, that may hold a lock name which
    /// `naming` overlooks. The first successful acquire supplies the places, and each is then tested against all
    /// operations.
    pub(super) fn candidates(operations: &[Operation<'a>], naming: Naming) -> Vec<Self> {
        let Some(first) = operations.iter().find(|op| op.is_successful_acquire()) else { return Vec::new() };
        let mut parts = Vec::new();
        for place in Place::all_in(&first.invocation.value) {
            parts.push(Self { is_of_result: false, place });
        }
        if let Some(result) = first.result() {
            for place in Place::all_in(result) {
                parts.push(Self { is_of_result: true, place });
            }
        }
        parts.retain(|part| part.may_be_name(operations, naming));
        parts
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
        self.place.extract(if self.is_of_result { op.result()? } else { &op.invocation.value })
    }

    /// Returns the values that a release has in the same place.
    fn of_release(self, op: &Operation<'_>) -> impl Iterator<Item = Value> {
        op.result().into_iter().chain([&op.invocation.value]).filter_map(move |value| self.place.extract(value))
    }

    /// Returns whether the part behaves like a name, and not like a token, an owner or a lease time.
    fn may_be_name(self, operations: &[Operation<'_>], naming: Naming) -> bool {
        let acquires = || operations.iter().filter(|op| op.is_successful_acquire());
        let releases = || operations.iter().filter(|op| op.is_successful_release());
        let Some(values) = acquires().map(|op| self.of_acquire(op)).collect::<Option<Vec<_>>>() else { return false };

        // A constant tells no locks apart.
        let distinct: BTreeSet<_> = values.iter().map(Value::identity).collect();
        if distinct.len() <= 1 {
            return false;
        }

        // A value that no two threads share may be an owner, unless its key calls it a name.
        let is_labeled = self.place.is_labeled_as_name();
        if !is_labeled && !is_shared_by_threads(acquires().zip(&values)) {
            return false;
        }

        let is_repeated_by_release =
            releases().flat_map(|op| self.of_release(op)).any(|value| distinct.contains(&value.identity()));
        if is_repeated_by_release {
            return true;
        }
        // A release that names its lock would have included this part.
        if naming != Naming::OneLock && releases().any(|op| stated_name(op).is_some()) {
            return false;
        }
        // Without a label, numbers that mostly grow are tokens or terms.
        is_labeled || !is_counter(&values)
    }

    /// Returns a finer assignment, in which operations share a lock only if they also have the same value in this part.
    ///
    /// If the part of a release matches no known lock, the release is assigned to the lock that its thread acquired
    /// last and still holds. Without such a lock it stays unassigned, as does an acquire that lacks the part.
    pub(super) fn split(self, operations: &[Operation<'_>], assignment: &LockAssignment) -> LockAssignment {
        let mut names = Interner::default();
        let mut lock_ids = vec![None; operations.len()];
        let mut held_by_thread = BTreeMap::<u64, Vec<usize>>::new();
        for (index, op) in operations.iter().enumerate() {
            // The name of a new lock is the pair of the old lock's ID and the part.
            let old_lock = assignment.lock_ids[index].map_or(Value::Nil, Value::count);
            let name_with = |part| Value::Vector(vec![old_lock.clone(), part]);
            let held = held_by_thread.entry(op.thread).or_default();

            let lock_id = if op.is_acquire {
                let Some(part) = self.of_acquire(op) else { continue };
                names.intern(&name_with(part))
            } else {
                let named_lock = self.of_release(op).find_map(|part| names.id_of(&name_with(part)));
                let Some(lock_id) = named_lock.or(held.last().copied()) else { continue };
                lock_id
            };
            lock_ids[index] = Some(lock_id);

            if op.is_successful_acquire() {
                held.push(lock_id);
            } else if op.may_have_released()
                && let Some(last_hold) = held.iter().rposition(|id| *id == lock_id)
            {
                held.remove(last_hold);
            }
        }
        LockAssignment { names: names.values().to_vec(), lock_ids }
    }
}

/// Returns whether operations of two different threads have the same value.
fn is_shared_by_threads<'a>(uses: impl Iterator<Item = (&'a Operation<'a>, &'a Value)>) -> bool {
    let mut first_users = BTreeMap::new();
    for (op, value) in uses {
        let first_user = *first_users.entry(value.identity()).or_insert(op.thread);
        if first_user != op.thread {
            return true;
        }
    }
    false
}

/// Returns whether the values are integers that rarely decrease, like tokens or terms.
fn is_counter(values: &[Value]) -> bool {
    let Some(numbers) = values.iter().map(Value::as_int).collect::<Option<Vec<_>>>() else { return false };
    let steps = numbers.len().saturating_sub(1);
    let decreases = numbers.array_windows().filter(|[earlier, later]| later < earlier).count();
    decreases * STEPS_PER_DECREASE < steps
}
