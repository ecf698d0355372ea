//! Decides which lock each operation is for.
//!
//! The value of an invocation is normally the name of its lock, but tests also put request IDs, lease times and tokens
//! there, or name the lock only on completion. This module lists the readings that fit a history. The checker gives a
//! verdict only if they agree on whether there is a conflict.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::super::calls::pair;
use super::operations::Operation;
use crate::check::interner::Interner;
use crate::edn::{Identity, Value};
use crate::history::OpKind;

/// The key under which an operation or its result names its lock beyond doubt.
pub(super) const LOCK_KEY: &str = "lock";
/// The keys under which a result may hold the name of its lock, or something else.
pub(super) const NAME_KEYS: [&str; 3] = ["name", "key", "resource"];
/// The keys under which a result repeats the ID of its request. Hazelcast's tests use `uid`.
pub(super) const REQUEST_KEYS: [&str; 4] = ["uid", "uuid", "request-id", "request_id"];
/// The number of operations from which values that never repeat count as request IDs.
const MIN_REQUEST_IDS: usize = 4;

/// A way to read the names of the locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Naming {
    /// The value of an invocation, or the key of its `[key value]` pair, is the name.
    Value,
    /// Both parts of a pair form the name.
    WholePair,
    /// The result of an acquire is the name.
    Result,
    /// The value of an acquire is the name, and a release frees the lock that its thread holds.
    Holder,
    /// There is only one lock.
    OneLock,
}

impl Naming {
    /// Returns the reading as a clause.
    pub(super) const fn in_words(self) -> &'static str {
        match self {
            Self::Value => "each value, or the first part of each pair, is the name of a lock",
            Self::WholePair => "both parts of each pair form the name of a lock",
            Self::Result => "each acquire returns the name of its lock",
            Self::Holder => "each acquire names its lock and each release frees the lock that its process holds",
            Self::OneLock => "there is one lock and the values are request IDs, tokens or the like",
        }
    }
}

/// Returns the name of the lock in an invocation's value, or `None` if the value is malformed. The name is either the
/// value itself, or the key of a `[key value]` pair as Jepsen's `independent` generators record it.
pub fn lock_name(value: &Value) -> Option<Cow<'_, Value>> {
    let name = pair(value).map_or(Cow::Borrowed(value), |(key, _)| key);
    (name.items().is_none() && name.entries().is_none()).then_some(name)
}

/// Returns a value that is not a collection, or the first element of a list. Nil is no name.
fn head(value: &Value) -> Option<Value> {
    let head = value.items().map_or(Some(Cow::Borrowed(value)), |mut items| items.next())?;
    (!head.is_nil() && head.entries().is_none()).then(|| head.into_owned())
}

/// Returns the name that an operation states: in a field, in its invocation, or in the pair that its completion fills.
pub(super) fn stated(op: &Operation<'_>) -> Option<Value> {
    let (value, field) = (&op.invocation.value, op.field(&[LOCK_KEY]));
    let filled = || op.completion.map(|op| &op.value).filter(|it| it.items().and(pair(value)).is_some()).and_then(head);
    op.invocation.extra(LOCK_KEY).cloned().or_else(|| head(value)).or_else(|| field.cloned()).or_else(filled)
}

/// Returns the part of an operation's result that may be a name.
fn returned(op: &Operation<'_>) -> Option<Value> {
    op.field(&NAME_KEYS).cloned().or_else(|| head(op.result()?))
}

fn is_uuid(value: &Value) -> bool {
    let text = if let Value::Tagged(_, inner) = value { inner.as_str() } else { value.as_str() };
    text.is_some_and(|text| text.split('-').map(str::len).eq([8, 4, 4, 4, 12]))
}

fn identities(values: impl Iterator<Item = Value>) -> BTreeSet<Identity> {
    values.map(|value| value.identity()).collect()
}

impl Naming {
    /// Returns the name that each operation has by itself in this reading.
    fn names(self, operations: &[Operation<'_>]) -> Vec<Option<Value>> {
        let name = |op: &Operation<'_>| match self {
            Self::Holder if !op.is_acquire => None,
            Self::Value | Self::Holder => stated(op),
            Self::WholePair => Some(op.invocation.value.clone()),
            Self::Result => stated(op).or_else(|| returned(op).filter(|_| op.is_acquire)),
            Self::OneLock => Some(Value::Nil),
        };
        let mut names: Vec<_> = operations.iter().map(name).collect();
        let has_acquires = operations.iter().any(|op| op.is_acquire);
        if !has_acquires || operations.iter().zip(&names).any(|(op, name)| op.is_successful_acquire() && name.is_none())
        {
            // One of the locks has no name.
            return names.into_iter().map(|name| name.or(Some(Value::Nil))).collect();
        }
        let of_acquires = operations.iter().zip(&names).filter(|(op, _)| op.is_acquire);
        let acquired = identities(of_acquires.filter_map(|(_, name)| name.clone()));
        for (op, name) in operations.iter().zip(&mut names).filter(|(_, name)| name.is_none()) {
            // The result of a release may also be a status, such as `:timeout`.
            *name = returned(op).filter(|it| self != Self::Holder && acquired.contains(&it.identity()));
        }
        names
    }

    /// Counts the successful releases that name a lock which their own thread has acquired and not yet released.
    fn matched_releases(self, operations: &[Operation<'_>]) -> usize {
        let (mut held, mut count) = (BTreeSet::new(), 0);
        for (op, name) in operations.iter().zip(self.names(operations)) {
            let Some(claim) = name.map(|name| (op.thread, name.identity())) else { continue };
            if op.is_acquire && op.outcome != OpKind::Fail {
                held.insert(claim);
            } else if op.is_successful_release() {
                count += usize::from(held.remove(&claim));
            }
        }
        count
    }

    /// Returns the names of the locks in order of first use, and the lock of each operation as an index into them. A
    /// release without a name is for the lock that its thread holds. An operation has no lock if that is unknown.
    pub(super) fn locks(self, operations: &[Operation<'_>]) -> (Vec<Value>, Vec<Option<usize>>) {
        let mut names = Interner::default();
        let mut locks: Vec<_> = self.names(operations).iter().map(|name| Some(names.intern(name.as_ref()?))).collect();
        // For each thread and lock, the number of successful acquires that have no release yet.
        let mut holds = BTreeMap::<u64, BTreeMap<usize, usize>>::new();
        for (op, lock) in operations.iter().zip(&mut locks) {
            let held = holds.entry(op.thread).or_default();
            if lock.is_none() && names.values().len() == 1 {
                *lock = Some(0);
            } else if lock.is_none() && !op.is_acquire && held.len() == 1 {
                *lock = held.keys().next().copied();
            }
            let Some(lock) = *lock else { continue };
            if op.is_successful_acquire() {
                *held.entry(lock).or_default() += 1;
            } else if !op.is_acquire && op.outcome != OpKind::Fail {
                let left = held.remove(&lock).filter(|count| *count > 1);
                held.extend(left.map(|count| (lock, count - 1)));
            }
        }
        (names.values().to_vec(), locks)
    }
}

/// Returns the readings that fit the operations, starting with the one that has the most locks. If `is_fenced`, an
/// integer that an acquire returns is a token.
pub(super) fn readings(operations: &[Operation<'_>], is_fenced: bool) -> Vec<Naming> {
    if operations.iter().all(|op| !op.is_acquire) {
        return vec![Naming::Value];
    }
    if operations.iter().all(|op| !op.is_acquire || stated(op).is_none()) {
        let may_return_names = returns_names(operations, is_fenced);
        return may_return_names.then_some(Naming::Result).into_iter().chain([Naming::OneLock]).collect();
    }
    let repeats_id = |op: &Operation<'_>| op.field(&REQUEST_KEYS).is_some_and(|id| id.same(&op.invocation.value));
    if operations.iter().any(repeats_id) && operations.iter().all(|op| op.field(&[LOCK_KEY]).is_none()) {
        return vec![Naming::OneLock];
    }
    if let Some(readings) = without_common_names(operations) {
        return readings;
    }
    if has_stray_releases(operations) || has_unique_acquires(operations) {
        return vec![Naming::Value, Naming::OneLock];
    }
    has_two_part_names(operations).then_some(Naming::WholePair).into_iter().chain([Naming::Value]).collect()
}

/// Returns whether the results of acquires may be names: all have one, and each holder's release repeats it.
fn returns_names(operations: &[Operation<'_>], is_fenced: bool) -> bool {
    let acquires = || operations.iter().filter(|op| op.is_successful_acquire());
    let Some(results) = acquires().map(returned).collect::<Option<Vec<_>>>() else { return false };
    let are_numbers = acquires().all(|op| op.result().is_some_and(|result| result.as_int().is_some()));
    if identities(results.into_iter()).len() < 2 || are_numbers && is_fenced {
        return false;
    }
    let matched = Naming::Result.matched_releases(operations);
    // Numbers that no release repeats are tokens.
    matched >= Naming::OneLock.matched_releases(operations) && (matched > 0 || !are_numbers)
}

/// Returns the readings of a history in which releases have values, but no value is both acquired and released.
fn without_common_names(operations: &[Operation<'_>]) -> Option<Vec<Naming>> {
    let of = |is_acquire| identities(operations.iter().filter(|op| op.is_acquire == is_acquire).filter_map(stated));
    let (acquired, released) = (of(true), of(false));
    let has_effect = operations.iter().any(|op| !op.is_acquire && op.outcome != OpKind::Fail && stated(op).is_some());
    if !has_effect || !acquired.is_disjoint(&released) {
        return None;
    }
    let results = identities(operations.iter().filter(|op| op.is_acquire).filter_map(|op| head(op.result()?)));
    let are_unique = operations.len() >= MIN_REQUEST_IDS && acquired.len() + released.len() == operations.len();
    Some(if !results.is_disjoint(&released) {
        // The releases hand back the tokens that the acquires returned.
        vec![Naming::Holder]
    } else if are_unique || operations.iter().all(|op| is_uuid(&op.invocation.value)) {
        vec![Naming::OneLock]
    } else if released.len() == 1 {
        vec![Naming::Value, Naming::OneLock]
    } else {
        vec![Naming::Holder, Naming::OneLock]
    })
}

/// Returns whether the values look like request numbers that happen to collide: holders release, but never the value
/// that they acquired, and some value is released before anyone has tried to acquire it.
fn has_stray_releases(operations: &[Operation<'_>]) -> bool {
    let mut first_acquires = BTreeMap::new();
    for op in operations.iter().filter(|op| op.is_acquire) {
        first_acquires.entry(stated(op).map(|name| name.identity())).or_insert(op.invocation.index);
    }
    let has_stray = operations.iter().filter(|op| op.is_successful_release()).any(|op| {
        let Some((name, end)) = stated(op).zip(op.completion) else { return false };
        first_acquires.get(&Some(name.identity())).is_none_or(|first| end.index < *first)
    });
    has_stray && Naming::Value.matched_releases(operations) == 0 && Naming::OneLock.matched_releases(operations) > 0
}

/// Returns whether several threads take part and each acquire has a value of its own, which may be a request ID.
fn has_unique_acquires(operations: &[Operation<'_>]) -> bool {
    let acquires = || operations.iter().filter(|op| op.is_acquire);
    let are_many = acquires().count() >= MIN_REQUEST_IDS || acquires().all(|op| is_uuid(&op.invocation.value));
    let has_several_threads = operations.iter().any(|op| op.thread != operations[0].thread);
    are_many && has_several_threads && identities(acquires().filter_map(stated)).len() == acquires().count()
}

/// Returns whether the second parts of pairs may belong to the names: they tell acquires with the same key apart, and
/// most releases repeat them.
fn has_two_part_names(operations: &[Operation<'_>]) -> bool {
    let of = |is_acquire: bool| operations.iter().filter(move |op| op.is_acquire == is_acquire);
    let values = |is_acquire| identities(of(is_acquire).map(|op| op.invocation.value.clone()));
    let are_pairs = || of(true).any(|op| pair(&op.invocation.value).is_some_and(|(_, second)| !second.is_nil()));
    let keys = || identities(operations.iter().filter_map(|op| Some(lock_name(&op.invocation.value)?.into_owned())));
    if !are_pairs() {
        return false;
    }
    let (acquired, released) = (values(true), values(false));
    let [by_key, by_pair] = [Naming::Value, Naming::WholePair].map(|naming| naming.matched_releases(operations));
    acquired.union(&released).count() > keys().len()
        && (released.is_empty() || !acquired.is_disjoint(&released))
        && 2 * by_pair >= by_key
}
