//! Decides which lock each operation is for.
//!
//! The value of an invocation is normally the name of its lock, but tests also put request IDs, lease times and tokens
//! there, or name the lock only on completion. This module lists the readings that fit a history. The checker gives a
//! verdict only if they agree on whether there is a conflict.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::super::calls::pair;
use super::operations::{Operation, has_several_threads};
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
/// The lengths of the groups of digits in a UUID.
const UUID_GROUPS: [usize; 5] = [8, 4, 4, 4, 12];

/// The locks of a history in one reading.
pub(super) struct LockAssignment {
    /// The names of the locks, in order of first use.
    pub(super) names: Vec<Value>,
    /// For each operation, its lock as an index into `names`, or `None` if the lock is unknown.
    pub(super) lock_ids: Vec<Option<usize>>,
}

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
    let is_collection = name.items().is_some() || name.entries().is_some();
    if is_collection { None } else { Some(name) }
}

/// Returns a value that is not a collection, or the first element of a list. Nil is no name.
fn head(value: &Value) -> Option<Value> {
    let head = match value.items() {
        Some(mut items) => items.next()?,
        None => Cow::Borrowed(value),
    };
    if head.is_nil() || head.entries().is_some() {
        return None;
    }
    Some(head.into_owned())
}

/// Returns the lock name that an operation states, if any. In order of precedence, this is the invocation's `:lock`
/// field, the invocation's value or its first element, a `:lock` in the completion, or the first element of a completed
/// pair.
pub(super) fn stated_name(op: &Operation<'_>) -> Option<Value> {
    if let Some(name) = op.invocation.extra(LOCK_KEY) {
        return Some(name.clone());
    }
    if let Some(name) = head(&op.invocation.value) {
        return Some(name);
    }
    if let Some(name) = op.field(&[LOCK_KEY]) {
        return Some(name.clone());
    }

    // An invocation such as `[nil nil]` may be completed as `[name token]`.
    let completed = &op.completion?.value;
    let fills_pair = pair(&op.invocation.value).is_some() && completed.items().is_some();
    if fills_pair { head(completed) } else { None }
}

/// Returns the part of an operation's result that may be a name.
fn returned_name(op: &Operation<'_>) -> Option<Value> {
    op.field(&NAME_KEYS).cloned().or_else(|| head(op.result()?))
}

fn is_uuid(value: &Value) -> bool {
    let text = if let Value::Tagged(_, inner) = value { inner.as_str() } else { value.as_str() };
    text.is_some_and(|text| text.split('-').map(str::len).eq(UUID_GROUPS))
}

fn identities(values: impl Iterator<Item = Value>) -> BTreeSet<Identity> {
    values.map(|value| value.identity()).collect()
}

impl Naming {
    /// Returns the lock name that this naming reads from `op` alone, or `None` if `op` has none. Under `Holder`, a
    /// release never names its lock. Under `OneLock`, the only lock is called nil.
    fn direct_name(self, op: &Operation<'_>) -> Option<Value> {
        match self {
            Self::Holder if !op.is_acquire => None,
            Self::Result if op.is_acquire => stated_name(op).or_else(|| returned_name(op)),
            Self::Value | Self::Holder | Self::Result => stated_name(op),
            Self::WholePair => Some(op.invocation.value.clone()),
            Self::OneLock => Some(Value::Nil),
        }
    }

    /// Returns the lock name of each operation under this naming, or `None` where the operation does not reveal it.
    /// This step does not yet infer the lock of a release from the locks that its thread holds.
    fn names(self, operations: &[Operation<'_>]) -> Vec<Option<Value>> {
        let mut names: Vec<_> = operations.iter().map(|op| self.direct_name(op)).collect();
        let acquires = || operations.iter().zip(&names).filter(|(op, _)| op.is_acquire);

        let has_acquires = acquires().next().is_some();
        let has_unnamed_lock = acquires().any(|(op, name)| op.outcome == OpKind::Ok && name.is_none());
        if !has_acquires || has_unnamed_lock {
            // All operations without a name are for the same lock, which is called nil.
            return names.into_iter().map(|name| name.or(Some(Value::Nil))).collect();
        }
        if self == Self::Holder {
            // In this reading, no result is a name.
            return names;
        }

        // A result may also be a status, such as `:timeout`, so it counts only if an acquire has that name.
        let known_names = identities(acquires().filter_map(|(_, name)| name.clone()));
        for (op, name) in operations.iter().zip(&mut names) {
            if name.is_none() {
                *name = returned_name(op).filter(|it| known_names.contains(&it.identity()));
            }
        }
        names
    }

    /// Counts the successful releases that name a lock which their own thread has acquired and not yet released.
    fn matched_releases(self, operations: &[Operation<'_>]) -> usize {
        let mut held = BTreeSet::new();
        let mut count = 0;
        for (op, name) in operations.iter().zip(self.names(operations)) {
            let Some(name) = name else { continue };
            let claim = (op.thread, name.identity());
            if op.is_acquire && op.outcome != OpKind::Fail {
                held.insert(claim);
            } else if op.is_successful_release() {
                let was_held = held.remove(&claim);
                if was_held {
                    count += 1;
                }
            }
        }
        count
    }

    /// Decides which lock each operation is for. An operation without a name is for the only lock of the history, or,
    /// if it is a release, for the only lock that its thread holds.
    pub(super) fn locks(self, operations: &[Operation<'_>]) -> LockAssignment {
        let mut names = Interner::default();
        let mut lock_ids = Vec::with_capacity(operations.len());
        for name in self.names(operations) {
            lock_ids.push(name.map(|name| names.intern(&name)));
        }
        if let [only_name] = names.values() {
            return LockAssignment { names: vec![only_name.clone()], lock_ids: vec![Some(0); operations.len()] };
        }

        infer_released_locks(operations, &mut lock_ids);
        LockAssignment { names: names.values().to_vec(), lock_ids }
    }
}

/// Fills in the unknown lock of each release whose thread holds exactly one lock at that time.
fn infer_released_locks(operations: &[Operation<'_>], lock_ids: &mut [Option<usize>]) {
    // For each thread and lock, the number of successful acquires that have no release yet.
    let mut held_by_thread = BTreeMap::<u64, BTreeMap<usize, usize>>::new();
    for (op, lock_id) in operations.iter().zip(lock_ids) {
        let held = held_by_thread.entry(op.thread).or_default();
        if lock_id.is_none() && !op.is_acquire && held.len() == 1 {
            *lock_id = held.keys().next().copied();
        }

        let Some(lock_id) = *lock_id else { continue };
        if op.is_successful_acquire() {
            *held.entry(lock_id).or_default() += 1;
        } else if op.may_have_released()
            && let Some(count) = held.get_mut(&lock_id)
        {
            *count -= 1;
            if *count == 0 {
                held.remove(&lock_id);
            }
        }
    }
}

/// Returns the plausible ways to read lock names from the operations, starting with the one that yields the most locks.
/// There are several if the history is ambiguous, and always at least one.
///
/// If `is_fenced`, an integer that an acquire returns is a fencing token and not a name.
pub(super) fn readings(operations: &[Operation<'_>], is_fenced: bool) -> Vec<Naming> {
    if operations.iter().all(|op| !op.is_acquire) {
        return vec![Naming::Value];
    }
    let has_named_acquire = operations.iter().any(|op| op.is_acquire && stated_name(op).is_some());
    if !has_named_acquire {
        if returns_names(operations, is_fenced) {
            return vec![Naming::Result, Naming::OneLock];
        }
        return vec![Naming::OneLock];
    }

    // The acquires have values, which may be request IDs instead of names. The strongest evidence is tested first.
    if has_labeled_request_ids(operations) {
        return vec![Naming::OneLock];
    }
    if let Some(readings) = namings_for_disjoint_values(operations) {
        return readings;
    }
    if has_stray_releases(operations) || has_unique_acquires(operations) {
        return vec![Naming::Value, Naming::OneLock];
    }
    if has_two_part_names(operations) {
        return vec![Naming::WholePair, Naming::Value];
    }
    vec![Naming::Value]
}

/// Returns whether a field labels the value of an invocation as a request ID, and no field names a lock.
fn has_labeled_request_ids(operations: &[Operation<'_>]) -> bool {
    let repeats_id = |op: &Operation<'_>| op.field(&REQUEST_KEYS).is_some_and(|id| id.same(&op.invocation.value));
    operations.iter().any(repeats_id) && operations.iter().all(|op| op.field(&[LOCK_KEY]).is_none())
}

/// Returns whether the results of acquires may be lock names. Every successful acquire must return such a value, the
/// values must not all be equal, and the releases must repeat them. `is_fenced` means that the user asked for fencing
/// tokens to be checked.
fn returns_names(operations: &[Operation<'_>], is_fenced: bool) -> bool {
    let acquires = || operations.iter().filter(|op| op.is_successful_acquire());
    let Some(results) = acquires().map(returned_name).collect::<Option<Vec<_>>>() else { return false };
    let tells_locks_apart = identities(results.into_iter()).len() > 1;
    if !tells_locks_apart {
        return false;
    }

    // Numbers are tokens if tokens were requested, or if no release repeats them.
    let are_numbers = acquires().all(|op| op.result().and_then(Value::as_int).is_some());
    if are_numbers && is_fenced {
        return false;
    }
    let matched = Naming::Result.matched_releases(operations);
    if are_numbers && matched == 0 {
        return false;
    }
    // The results must pair up as many releases with their acquires as a single lock would.
    matched >= Naming::OneLock.matched_releases(operations)
}

/// Returns the plausible namings if the releases have values, but none of them equals the value of an acquire. The
/// values of the releases are then probably tokens or request IDs. Returns `None` for any other history.
fn namings_for_disjoint_values(operations: &[Operation<'_>]) -> Option<Vec<Naming>> {
    let acquires = || operations.iter().filter(|op| op.is_acquire);
    let acquired_names = identities(acquires().filter_map(stated_name));
    let released_names = identities(operations.iter().filter(|op| !op.is_acquire).filter_map(stated_name));
    let has_named_release = operations.iter().any(|op| op.may_have_released() && stated_name(op).is_some());
    if !has_named_release || !acquired_names.is_disjoint(&released_names) {
        return None;
    }

    let acquire_results = identities(acquires().filter_map(|op| head(op.result()?)));
    if !acquire_results.is_disjoint(&released_names) {
        // The releases hand back the tokens that the acquires returned.
        return Some(vec![Naming::Holder]);
    }

    // A lock's name would occur several times. Values that are all unique, or all UUIDs, are request IDs.
    let are_unique =
        operations.len() >= MIN_REQUEST_IDS && acquired_names.len() + released_names.len() == operations.len();
    let are_request_ids = are_unique || operations.iter().all(|op| is_uuid(&op.invocation.value));
    if are_request_ids {
        return Some(vec![Naming::OneLock]);
    }

    // A value that all releases share may still be a name.
    let naming = if released_names.len() == 1 { Naming::Value } else { Naming::Holder };
    Some(vec![naming, Naming::OneLock])
}

/// Returns whether the values look like request numbers that happen to collide, and not like the names of locks.
fn has_stray_releases(operations: &[Operation<'_>]) -> bool {
    if !has_release_before_acquire(operations) {
        return false;
    }
    let holders_release_own_values = Naming::Value.matched_releases(operations) > 0;
    let holders_release_anything = Naming::OneLock.matched_releases(operations) > 0;
    holders_release_anything && !holders_release_own_values
}

/// Returns whether some name was successfully released before anyone had tried to acquire it.
fn has_release_before_acquire(operations: &[Operation<'_>]) -> bool {
    let mut first_acquires = BTreeMap::new();
    for op in operations.iter().filter(|op| op.is_acquire) {
        if let Some(name) = stated_name(op) {
            first_acquires.entry(name.identity()).or_insert(op.invocation.index);
        }
    }

    for release in operations.iter().filter(|op| op.is_successful_release()) {
        let (Some(name), Some(completion)) = (stated_name(release), release.completion) else { continue };
        let first_acquire = first_acquires.get(&name.identity());
        if first_acquire.is_none_or(|&index| completion.index < index) {
            return true;
        }
    }
    false
}

/// Returns whether several threads take part and each acquire has a value of its own, which may be a request ID.
fn has_unique_acquires(operations: &[Operation<'_>]) -> bool {
    let acquires = || operations.iter().filter(|op| op.is_acquire);
    let count = acquires().count();
    // A few values may differ by chance, unless they are UUIDs.
    let is_significant = count >= MIN_REQUEST_IDS || acquires().all(|op| is_uuid(&op.invocation.value));
    is_significant && has_several_threads(operations) && identities(acquires().filter_map(stated_name)).len() == count
}

/// Returns whether a whole pair, such as `[table row]`, may be the name of a lock, instead of only its key (the first
/// part). This requires that some pairs share a key, and that releases tend to repeat the pairs of their acquires.
fn has_two_part_names(operations: &[Operation<'_>]) -> bool {
    let acquire_values = || operations.iter().filter(|op| op.is_acquire).map(|op| &op.invocation.value);
    let has_second_parts = acquire_values().filter_map(pair).any(|(_, second)| !second.is_nil());
    if !has_second_parts {
        return false;
    }

    let acquired = identities(acquire_values().cloned());
    let released = identities(operations.iter().filter(|op| !op.is_acquire).map(|op| op.invocation.value.clone()));
    let keys = identities(operations.iter().filter_map(|op| lock_name(&op.invocation.value)).map(Cow::into_owned));
    let has_more_pairs_than_keys = acquired.union(&released).count() > keys.len();
    let releases_only_other_pairs = !released.is_empty() && acquired.is_disjoint(&released);
    if !has_more_pairs_than_keys || releases_only_other_pairs {
        return false;
    }

    // At least half of the releases that repeat a key must repeat the whole pair.
    2 * Naming::WholePair.matched_releases(operations) >= Naming::Value.matched_releases(operations)
}
