//! Checks that each lock of the mutex workload is linearizable, with the model that Knossos uses.
//!
//! A lock is free or held. It has no owner, so any process may release it. The value of an invocation names its lock.

use std::borrow::Cow;

use super::calls::pair;
use super::model::{Access, Call, Model};
use super::search::{GaveUp, SearchOutcome, StepBudget, linearize};
use crate::check::interner::Interner;
use crate::check::{CheckReport, MAX_EXAMPLES, Paragraph, SearchBudget, Verdict, Violation, in_words, quoted};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

anomalies! {
    /// The ways in which a lock can fail to be linearizable.
    Anomaly {
        /// An acquire succeeded while the lock was held.
        TwoHolders = "two-holders",
        /// A release succeeded while the lock was free.
        NoHolder = "no-holder",
    }
}

/// The model of a lock. Its state is whether the lock is held.
struct Mutex;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum MutexOp {
    Acquire,
    Release,
}

impl Model for Mutex {
    type State = bool;
    type Op = MutexOp;

    fn initial(&self) -> bool {
        false
    }

    fn step(&self, is_held: bool, op: MutexOp) -> Option<bool> {
        (is_held == (op == MutexOp::Release)).then_some(!is_held)
    }

    fn access(&self, op: MutexOp) -> Access<bool> {
        Access::Transition(op == MutexOp::Release, op == MutexOp::Acquire)
    }
}

/// The result of checking every lock in a history.
#[derive(Debug, Clone, PartialEq)]
pub struct MutexReport {
    /// The number of locks.
    pub lock_count: usize,
    /// The number of successful acquires.
    pub acquire_count: usize,
    /// Whether several processes took part, but no two of them used the same lock.
    pub is_unshared: bool,
    /// The first conflict on each lock that has one, in history order.
    pub conflicts: Vec<Conflict>,
    /// The locks on which the search gave up.
    pub undecided: Vec<(Value, GaveUp)>,
}

/// The first operation on a lock that cannot be linearized.
#[derive(Debug, Clone, PartialEq)]
pub struct Conflict {
    /// The name of the lock, or nil.
    pub lock: Value,
    /// The completion of the operation.
    pub op: Op,
    /// The completion of the acquire that held the lock at that time, or of the release that had freed it.
    pub previous: Option<Op>,
    /// The holder's next release: its completion if it failed before `op` completed, and otherwise its invocation.
    pub holder_release: Option<Op>,
}

/// The operations on one lock, in invocation order.
#[derive(Default)]
struct Lock {
    /// The history positions of all invocations, including those that failed.
    invocations: Vec<usize>,
    /// The operations that took effect, or may have.
    calls: Vec<Call<MutexOp>>,
}

/// Returns the name of the lock in an invocation's value, or `None` if the value is malformed. The name is either the
/// value itself, or the key of a `[key value]` pair as Jepsen's `independent` generators record it.
pub fn lock_name(value: &Value) -> Option<Cow<'_, Value>> {
    let name = pair(value).map_or(Cow::Borrowed(value), |(key, _)| key);
    (name.items().is_none() && name.entries().is_none()).then_some(name)
}

/// Checks a history whose operations are all well-formed acquires and releases.
#[must_use]
pub fn check(history: &History, budget: &SearchBudget) -> MutexReport {
    let (names, locks) = by_lock(history);
    let (mut conflicts, mut undecided) = (Vec::new(), Vec::new());
    for (name, lock) in names.values().iter().zip(&locks) {
        match linearize(&Mutex, &lock.calls, StepBudget::new(budget)) {
            SearchOutcome::Linearizable(_) => {}
            SearchOutcome::GaveUp(gave_up) => undecided.push((name.clone(), gave_up)),
            SearchOutcome::Violation(call) => conflicts.push(Conflict::new(history, name, lock, call)),
        }
    }
    conflicts.sort_by_key(|conflict| conflict.op.index);
    let process = |position: &usize| history.ops()[*position].process;
    let is_private = |lock: &Lock| lock.invocations.iter().all(|at| process(at) == process(&lock.invocations[0]));
    let has_several_processes = locks.iter().any(|it| process(&it.invocations[0]) != process(&locks[0].invocations[0]));
    MutexReport {
        lock_count: locks.len(),
        acquire_count: history.client_ops().filter(|(_, op)| op.kind == OpKind::Ok && op.f == "acquire").count(),
        is_unshared: has_several_processes && locks.iter().all(is_private),
        conflicts,
        undecided,
    }
}

/// Groups the operations by lock, in order of first use.
fn by_lock(history: &History) -> (Interner, Vec<Lock>) {
    let (mut names, mut locks) = (Interner::default(), Vec::<Lock>::new());
    for (invocation, op) in history.client_ops().filter(|(_, op)| op.kind == OpKind::Invoke) {
        let id = names.intern(&lock_name(&op.value).unwrap_or(Cow::Borrowed(&op.value)));
        locks.resize_with(names.values().len(), Lock::default);
        locks[id].invocations.push(invocation);
        let ends_as = |kind| history.partner(invocation).filter(|at| history.ops()[*at].kind == kind);
        if ends_as(OpKind::Fail).is_none() {
            let effect = if op.f == "acquire" { MutexOp::Acquire } else { MutexOp::Release };
            locks[id].calls.push(Call { effect, invocation, completion: ends_as(OpKind::Ok) });
        }
    }
    (names, locks)
}

impl Conflict {
    /// Describes the conflict of `lock.calls[culprit]`, the first call to complete that cannot be linearized.
    fn new(history: &History, name: &Value, lock: &Lock, culprit: usize) -> Self {
        let (ops, culprit) = (history.ops(), &lock.calls[culprit]);
        let end = culprit.end();
        // Every linearization of the earlier calls ends in the state in which the culprit is illegal. Its last call is
        // acknowledged, because the culprit would be legal without that call.
        let earlier = lock.calls.iter().filter(|call| call.invocation < end && call.invocation != culprit.invocation);
        let earlier: Vec<_> =
            earlier.map(|call| Call { completion: call.completion.filter(|at| *at < end), ..*call }).collect();
        let previous = match linearize(&Mutex, &earlier, StepBudget::new(&SearchBudget::Steps)) {
            SearchOutcome::Linearizable(config) => config.last.map(|last| earlier[last].end()),
            SearchOutcome::GaveUp(_) => None,
            SearchOutcome::Violation(_) => unreachable!("the history is linearizable before its first violation"),
        };
        let holder_release = previous.filter(|_| culprit.effect == MutexOp::Acquire).and_then(|acquired| {
            let is_release = |at: &&usize| ops[**at].f == "release" && ops[**at].process == ops[acquired].process;
            let invocation = *lock.invocations.iter().filter(|at| **at > acquired).find(is_release)?;
            let failure = history.partner(invocation).filter(|at| ops[*at].kind == OpKind::Fail && invocation < end);
            failure.or((invocation > end).then_some(invocation))
        });
        let op = |position: usize| ops[position].clone();
        Self { lock: name.clone(), op: op(end), previous: previous.map(op), holder_release: holder_release.map(op) }
    }

    fn anomaly(&self) -> Anomaly {
        if self.op.f == "acquire" { Anomaly::TwoHolders } else { Anomaly::NoHolder }
    }

    fn title(&self) -> String {
        let (lock, index) = (lock_in_words(&self.lock), self.op.index);
        match (self.anomaly(), &self.previous) {
            (Anomaly::TwoHolders, Some(holder)) => {
                format!("{lock} had two holders at once: operations {} and {index}", holder.index)
            }
            (Anomaly::TwoHolders, None) => format!("operation {index} acquired {lock} while it was held"),
            (Anomaly::NoHolder, _) => format!("operation {index} released {lock} while nobody held it"),
        }
    }

    fn paragraph(&self) -> Paragraph {
        let (verb, opposite) = match self.anomaly() {
            Anomaly::TwoHolders => ("acquired", "release"),
            Anomaly::NoHolder => ("released", "acquire"),
        };
        let mut lines = vec![self.title()];
        if let Some(previous) = &self.previous {
            lines.push(format!(
                "Operation {} {verb} the lock, and so did operation {}. No {opposite} can have taken effect between \
                 them.",
                previous.index, self.op.index
            ));
        }
        lines.extend(self.holder_release.as_ref().map(|release| match release.kind {
            OpKind::Fail => format!(
                "The first holder's release (operation {}) is reported as failed, so it did not free the lock. A \
                 client that stops using a lock must report its release as ok or info, even if its lease has expired.",
                release.index
            ),
            OpKind::Invoke | OpKind::Ok | OpKind::Info => {
                format!("The first holder began its release only afterwards (operation {}).", release.index)
            }
        }));
        let ops = [self.previous.as_ref(), Some(&self.op), self.holder_release.as_ref()];
        Paragraph::new(self.anomaly().name(), lines).with_ops(ops.into_iter().flatten().map(|op| op.index))
    }
}

fn lock_in_words(name: &Value) -> String {
    if name.is_nil() { "the lock".to_owned() } else { format!("lock {}", quoted(name)) }
}

impl MutexReport {
    /// Returns the reason why the history cannot be called valid, even if it has no conflict.
    fn gap(&self) -> Option<Violation> {
        if let Some((name, gave_up)) = self.undecided.first() {
            let sentence = format!("{} could not be checked: {gave_up}", lock_in_words(name));
            return Some(Violation { anomaly: "undecided", count: self.undecided.len(), sentence });
        }
        if self.acquire_count == 0 {
            return Some(Violation::unchecked("mutual exclusion", "no acquire succeeded"));
        }
        let reason = "no two processes used the same lock (the value of an invocation is the name of its lock)";
        self.is_unshared.then(|| Violation::unchecked("mutual exclusion", reason))
    }

    fn conflicts_of(&self, anomaly: Anomaly) -> impl Iterator<Item = &Conflict> {
        self.conflicts.iter().filter(move |conflict| conflict.anomaly() == anomaly)
    }
}

impl CheckReport for MutexReport {
    fn verdict(&self) -> Verdict {
        Verdict::of_findings(!self.conflicts.is_empty(), self.gap().is_some())
    }

    fn to_edn(&self) -> Value {
        Value::record([
            ("valid?", self.verdict().to_value()),
            ("lock-count", Value::count(self.lock_count)),
            ("acquire-count", Value::count(self.acquire_count)),
            ("failures", Value::Vector(self.conflicts.iter().map(|conflict| conflict.lock.clone()).collect())),
            in_words(self),
        ])
    }

    fn violations(&self) -> Vec<Violation> {
        if self.conflicts.is_empty() {
            return self.gap().into_iter().collect();
        }
        let violation = |anomaly: Anomaly| {
            let (title, count) = (self.conflicts_of(anomaly).next()?.title(), self.conflicts_of(anomaly).count());
            let sentence = if count == 1 { title } else { format!("{title} ({count} locks have this anomaly)") };
            Some(Violation { anomaly: anomaly.name(), count, sentence })
        };
        [Anomaly::TwoHolders, Anomaly::NoHolder].into_iter().filter_map(violation).collect()
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        let examples = |anomaly| self.conflicts_of(anomaly).take(MAX_EXAMPLES).map(Conflict::paragraph);
        [Anomaly::TwoHolders, Anomaly::NoHolder].into_iter().flat_map(examples).collect()
    }
}

#[cfg(test)]
mod tests;
