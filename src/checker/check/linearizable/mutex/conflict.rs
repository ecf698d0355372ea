//! Finds and explains the first operation on a lock that cannot be linearized.

use std::collections::BTreeMap;

use super::super::model::Call;
use super::super::search::{GaveUp, SearchOutcome, StepBudget, linearize};
use super::model::{Mutex, MutexOp};
use super::operations::number;
use super::{Anomaly, REENTRANT, lock_in_words};
use crate::check::{Paragraph, SearchBudget};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// The operations on one lock, in invocation order.
#[derive(Default)]
pub(super) struct Lock {
    /// The name of the lock, or nil.
    pub(super) name: Value,
    /// The history positions of all invocations, including those that failed.
    pub(super) invocations: Vec<usize>,
    /// The operations that took effect, or may have.
    pub(super) calls: Vec<Call<MutexOp>>,
    /// The fencing token of each call.
    pub(super) tokens: Vec<Option<i64>>,
}

/// The first operation on a lock that cannot be linearized.
#[derive(Debug, Clone, PartialEq)]
pub struct Conflict {
    /// The name of the lock, or nil.
    pub lock: Value,
    /// The completion of the operation.
    pub op: Op,
    /// The completion of the acquire that held the lock at that time, of the release that had freed it, or of the
    /// acquire whose token does not fit.
    pub previous: Option<Op>,
    cause: Cause,
}

/// The rule that an operation breaks, with the facts that show it.
#[derive(Debug, Clone, PartialEq)]
enum Cause {
    /// Acquires and releases must alternate. Holds the holder's next release: its completion if it failed before the
    /// conflict, and otherwise its invocation.
    Alternation(Option<Op>),
    /// A re-entrant lock has one owner at a time. Holds the number of acquires that the holder had not released.
    Ownership(usize),
    /// Tokens must grow. Holds the tokens of the previous operation and of this one.
    Token(Option<(i64, i64)>),
}

impl Lock {
    /// Returns the first conflict, if there is one. Tokens get a search of their own, which tells a wrong token from a
    /// second holder.
    pub(super) fn first_conflict(
        &self,
        history: &History,
        model: Mutex,
        budget: &SearchBudget,
    ) -> Result<Option<Conflict>, GaveUp> {
        let search = |model: Mutex, calls: &[Call<MutexOp>]| match linearize(&model, calls, StepBudget::new(budget)) {
            SearchOutcome::Linearizable(_) => Ok(None),
            SearchOutcome::Violation(call) => Ok(Some(call)),
            SearchOutcome::GaveUp(gave_up) => Err(gave_up),
        };
        let without_token = |call: &Call<MutexOp>| Call { effect: MutexOp { token: None, ..call.effect }, ..*call };
        let (unfenced, calls) = (Mutex { is_fenced: false, ..model }, self.calls.iter().map(without_token));
        let calls: Vec<_> = calls.collect();
        let excluded = search(unfenced, &calls)?;
        let fenced = if model.is_fenced { search(model, &self.calls) } else { Ok(None) };
        let is_first = |call: &usize| excluded.is_none_or(|other| calls[*call].end() < calls[other].end());
        let (culprit, (previous, cause)) = match (fenced.unwrap_or_default().filter(is_first), excluded) {
            (Some(call), _) => (call, self.wrong_token(call)),
            (None, Some(call)) if model.is_reentrant => (call, other_owner(&calls, call)),
            (None, Some(call)) => (call, self.repetition(history, unfenced, &calls, call)),
            (None, None) => return fenced.map(|_| None),
        };
        let op = |position: usize| history.ops()[position].clone();
        Ok(Some(Conflict { lock: self.name.clone(), op: op(calls[culprit].end()), previous: previous.map(op), cause }))
    }

    /// Finds the operation that `calls[culprit]` repeats on a lock without owners.
    fn repetition(
        &self,
        history: &History,
        model: Mutex,
        calls: &[Call<MutexOp>],
        culprit: usize,
    ) -> (Option<usize>, Cause) {
        let (ops, culprit) = (history.ops(), &calls[culprit]);
        let end = culprit.end();
        // Every linearization of the earlier calls ends in the state in which the culprit is illegal. Its last call is
        // acknowledged, because the culprit would be legal without that call.
        let earlier = calls.iter().filter(|call| call.invocation < end && call.invocation != culprit.invocation);
        let earlier: Vec<_> =
            earlier.map(|call| Call { completion: call.completion.filter(|at| *at < end), ..*call }).collect();
        let previous = match linearize(&model, &earlier, StepBudget::new(&SearchBudget::Steps)) {
            SearchOutcome::Linearizable(config) => config.last.map(|last| earlier[last].end()),
            SearchOutcome::GaveUp(_) => None,
            SearchOutcome::Violation(_) => unreachable!("the history is linearizable before its first violation"),
        };
        let holder_release = previous.filter(|_| culprit.effect.is_acquire).and_then(|acquired| {
            let is_release = |at: &&usize| ops[**at].f == "release" && ops[**at].process == ops[acquired].process;
            let invocation = *self.invocations.iter().filter(|at| **at > acquired).find(is_release)?;
            let failure = history.partner(invocation).filter(|at| ops[*at].kind == OpKind::Fail && invocation < end);
            failure.or((invocation > end).then_some(invocation))
        });
        (previous, Cause::Alternation(holder_release.map(|at| ops[at].clone())))
    }

    /// Finds the acquire with the greatest token among those that completed before `calls[culprit]` did.
    fn wrong_token(&self, culprit: usize) -> (Option<usize>, Cause) {
        let end = self.calls[culprit].end();
        let tokens = self.calls.iter().zip(&self.tokens).filter_map(|(call, token)| Some(((*token)?, call.end())));
        let (previous, token) = tokens.filter(|(_, at)| *at < end).max().zip(self.tokens[culprit]).unzip();
        (previous.map(|(_, at)| at), Cause::Token(previous.map(|(token, _)| token).zip(token)))
    }
}

/// Finds the last acquire of another owner that certainly held a re-entrant lock when `calls[culprit]` completed.
fn other_owner(calls: &[Call<MutexOp>], culprit: usize) -> (Option<usize>, Cause) {
    let (end, own) = (calls[culprit].end(), calls[culprit].effect.owner);
    // For each owner, the acknowledgments of its acquires, and the number of its releases that may have taken effect.
    let mut owners = BTreeMap::<u32, (Vec<usize>, usize)>::new();
    for call in calls.iter().filter(|call| call.invocation < end && call.effect.owner != own) {
        let (acquires, releases) = owners.entry(call.effect.owner).or_default();
        acquires.extend(call.completion.filter(|at| call.effect.is_acquire && *at < end));
        *releases += usize::from(!call.effect.is_acquire);
    }
    let holders = owners.into_values().filter(|(acquires, releases)| acquires.len() > *releases);
    let holder = holders.map(|(acquires, releases)| (acquires.last().copied(), acquires.len() - releases)).max();
    let (previous, count) = holder.unwrap_or_default();
    (previous, Cause::Ownership(count))
}

impl Conflict {
    pub(super) fn anomaly(&self) -> Anomaly {
        match self.cause {
            Cause::Token(_) => Anomaly::WrongToken,
            Cause::Alternation(_) | Cause::Ownership(_) if self.op.f == "acquire" => Anomaly::TwoHolders,
            Cause::Alternation(_) | Cause::Ownership(_) => Anomaly::NoHolder,
        }
    }

    pub(super) fn title(&self) -> String {
        let (lock, index) = (lock_in_words(&self.lock), self.op.index);
        match (self.anomaly(), &self.previous, &self.cause) {
            (_, Some(previous), Cause::Token(Some((earlier, token)))) => format!(
                "operation {index} acquired {lock} with the fencing token {token}, although operation {} had got \
                 {earlier}",
                previous.index
            ),
            (Anomaly::WrongToken, ..) => format!("the fencing tokens of {lock} do not grow up to operation {index}"),
            (Anomaly::TwoHolders, Some(holder), _) => {
                format!("{lock} had two holders at once: operations {} and {index}", holder.index)
            }
            (Anomaly::TwoHolders, None, _) => format!("operation {index} acquired {lock} while it was held"),
            (Anomaly::NoHolder, _, Cause::Ownership(_)) => {
                format!("operation {index} released {lock}, which its owner did not hold")
            }
            (Anomaly::NoHolder, ..) => format!("operation {index} released {lock} while nobody held it"),
        }
    }

    pub(super) fn paragraph(&self) -> Paragraph {
        let (details, release) = match (&self.cause, &self.previous) {
            (Cause::Alternation(release), _) => (self.alternation(release.as_ref()), release.as_ref()),
            (Cause::Ownership(count), Some(holder)) => {
                let (process, index) = (number(holder), holder.index);
                let line = format!(
                    "Process {process} acquired the lock in operation {index}. When operation {} completed, that owner \
                     had not released {count} of its acquires.",
                    self.op.index
                );
                (vec![line], None)
            }
            (Cause::Ownership(_), None) => (Vec::new(), None),
            (Cause::Token(_), _) => {
                let line = "In no possible order of the operations does each new holder get a greater token than all \
                            earlier holders, and keep that token while it holds the lock.";
                (vec![line.to_owned()], None)
            }
        };
        let ops = [self.previous.as_ref(), Some(&self.op), release];
        Paragraph::new(self.anomaly().name(), [self.title()].into_iter().chain(details))
            .with_ops(ops.into_iter().flatten().map(|op| op.index))
    }

    /// Explains two acquires or two releases in a row.
    fn alternation(&self, holder_release: Option<&Op>) -> Vec<String> {
        let Some(previous) = &self.previous else { return Vec::new() };
        let is_acquire = self.op.f == "acquire";
        let (verb, opposite) = if is_acquire { ("acquired", "release") } else { ("released", "acquire") };
        let mut lines = vec![format!(
            "Operation {} {verb} the lock, and so did operation {}. No {opposite} can have taken effect between them.",
            previous.index, self.op.index
        )];
        lines.extend(holder_release.map(|release| match release.kind {
            OpKind::Fail => format!(
                "The first holder's release (operation {}) is reported as failed, so it did not free the lock. A \
                 client that stops using a lock must report its release as ok or info (outcome unknown), even if its \
                 lease has expired.",
                release.index
            ),
            OpKind::Invoke | OpKind::Ok | OpKind::Info => {
                format!("The first holder began its release only afterwards (operation {}).", release.index)
            }
        }));
        lines.extend((is_acquire && previous.process == self.op.process).then(|| {
            format!(
                "Both acquires belong to process {}. If the lock is re-entrant, pass --consistency-models {REENTRANT}.",
                number(previous)
            )
        }));
        lines
    }
}
