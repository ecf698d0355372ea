//! Finds and explains the first operation on a lock that cannot be linearized.

use std::collections::BTreeMap;

use super::super::model::{Call, calls_until};
use super::super::search::{GaveUp, SearchOutcome, StepBudget, linearize};
use super::model::{Mutex, MutexOp};
use super::operations::process_number;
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
    /// Acquires and releases must alternate.
    Alternation {
        /// The holder's next release: its completion if it failed before the conflict, and otherwise its invocation.
        holder_release: Option<Op>,
    },
    /// A re-entrant lock has one owner at a time.
    Ownership {
        /// The number of acquires that the holder had not released.
        unreleased: usize,
    },
    /// Tokens must grow.
    Token {
        /// The token of the previous operation.
        earlier: Option<i64>,
        /// The token of the conflicting operation.
        later: Option<i64>,
    },
}

/// The operations of one owner on a re-entrant lock, up to some point in the history.
#[derive(Default)]
struct OwnerTally {
    /// The history positions at which acquires were acknowledged.
    acquires: Vec<usize>,
    /// The number of releases that may have taken effect.
    releases: usize,
}

/// Returns the index of the first call that cannot be linearized, if there is one.
fn first_violation(model: Mutex, calls: &[Call<MutexOp>], budget: &SearchBudget) -> Result<Option<usize>, GaveUp> {
    match linearize(&model, calls, StepBudget::new(budget)) {
        SearchOutcome::Linearizable(_) => Ok(None),
        SearchOutcome::Violation(call) => Ok(Some(call)),
        SearchOutcome::GaveUp(gave_up) => Err(gave_up),
    }
}

impl Lock {
    /// Returns the earliest conflict on this lock, if any. Fails if a search gives up before a conflict is found.
    ///
    /// The first search ignores fencing tokens and checks only mutual exclusion. If the model is fenced, a second
    /// search includes the tokens. A token is blamed only if that search finds a strictly earlier violation, or the
    /// only one.
    pub(super) fn first_conflict(
        &self,
        history: &History,
        model: Mutex,
        budget: &SearchBudget,
    ) -> Result<Option<Conflict>, GaveUp> {
        let unfenced_model = Mutex { is_fenced: false, ..model };
        let mut unfenced_calls = self.calls.clone();
        for call in &mut unfenced_calls {
            call.effect.token = None;
        }
        let unfenced_culprit = first_violation(unfenced_model, &unfenced_calls, budget)?;

        if model.is_fenced {
            let comes_first =
                |call: usize| unfenced_culprit.is_none_or(|other| self.calls[call].end() < self.calls[other].end());
            match first_violation(model, &self.calls, budget) {
                Ok(Some(culprit)) if comes_first(culprit) => return Ok(Some(self.token_conflict(history, culprit))),
                // Giving up on the tokens matters only if no other conflict decides the verdict.
                Err(gave_up) if unfenced_culprit.is_none() => return Err(gave_up),
                Ok(_) | Err(_) => {}
            }
        }

        let Some(culprit) = unfenced_culprit else { return Ok(None) };
        let conflict = if model.is_reentrant {
            self.ownership_conflict(history, culprit)
        } else {
            self.alternation_conflict(history, unfenced_model, &unfenced_calls, culprit)
        };
        Ok(Some(conflict))
    }

    /// Creates the conflict between `calls[culprit]` and the operation at history position `previous`.
    fn conflict(&self, history: &History, culprit: usize, previous: Option<usize>, cause: Cause) -> Conflict {
        Conflict {
            lock: self.name.clone(),
            op: history.ops()[self.calls[culprit].end()].clone(),
            previous: previous.map(|position| history.ops()[position].clone()),
            cause,
        }
    }

    /// Builds the conflict for a lock that is not re-entrant, on which acquires and releases must alternate.
    ///
    /// `calls[culprit]` is the first call that breaks this rule. A second search, over the history up to that call,
    /// finds the previous call of the same kind. If that search gives up, the conflict names no previous call.
    fn alternation_conflict(
        &self,
        history: &History,
        model: Mutex,
        calls: &[Call<MutexOp>],
        culprit: usize,
    ) -> Conflict {
        let end = calls[culprit].end();
        let mut earlier = calls_until(calls, end);
        earlier.remove(culprit);

        // Every linearization of the earlier calls ends in the state in which the culprit is illegal. Its last call is
        // acknowledged, because the culprit would be legal without that call.
        let previous = match linearize(&model, &earlier, StepBudget::new(&SearchBudget::Steps)) {
            SearchOutcome::Linearizable(config) => config.last.map(|last| earlier[last].end()),
            SearchOutcome::GaveUp(_) => None,
            SearchOutcome::Violation(_) => unreachable!("the history is linearizable before its first violation"),
        };
        let holder_release = match previous {
            Some(acquired) if calls[culprit].effect.is_acquire => self.holder_release(history, acquired, end),
            _ => None,
        };
        self.conflict(history, culprit, previous, Cause::Alternation { holder_release })
    }

    /// Returns the entry that shows why the holder's next release did not prevent the conflict: its invocation if it
    /// began too late, or its completion if it failed. `acquired_at` and `conflict_at` are the history positions at
    /// which the holder's acquire and the conflicting acquire completed.
    fn holder_release(&self, history: &History, acquired_at: usize, conflict_at: usize) -> Option<Op> {
        let ops = history.ops();
        let holder = ops[acquired_at].process;
        let is_holders_release = |op: &Op| op.f == "release" && op.process == holder;
        let release_start =
            self.invocations.iter().copied().find(|&start| start > acquired_at && is_holders_release(&ops[start]))?;
        if release_start > conflict_at {
            return Some(ops[release_start].clone());
        }

        let completion = &ops[history.partner(release_start)?];
        if completion.kind == OpKind::Fail { Some(completion.clone()) } else { None }
    }

    /// Builds the conflict for `calls[culprit]`, which breaks the order of the fencing tokens. The conflict also names
    /// the acquire with the greatest token among those that completed before the culprit, if there is one.
    fn token_conflict(&self, history: &History, culprit: usize) -> Conflict {
        let later = self.tokens[culprit];
        if later.is_none() {
            // The culprit has no token to compare with an earlier one.
            return self.conflict(history, culprit, None, Cause::Token { earlier: None, later });
        }

        // Among acquires with equal tokens, the last to complete is chosen.
        let culprit_end = self.calls[culprit].end();
        let greatest = (0..self.calls.len())
            .filter(|&call| self.tokens[call].is_some() && self.calls[call].end() < culprit_end)
            .max_by_key(|&call| (self.tokens[call], self.calls[call].end()));

        let earlier = greatest.and_then(|call| self.tokens[call]);
        let earlier_end = greatest.map(|call| self.calls[call].end());
        self.conflict(history, culprit, earlier_end, Cause::Token { earlier, later })
    }

    /// Builds the conflict for a re-entrant lock, on which `calls[culprit]` is illegal.
    ///
    /// Looks for another owner that certainly held the lock when the culprit completed, because it had completed more
    /// acquires than it had begun releases. The conflict names the latest acquire of any such owner, if there is one.
    fn ownership_conflict(&self, history: &History, culprit: usize) -> Conflict {
        let end = self.calls[culprit].end();
        let culprit_owner = self.calls[culprit].effect.owner;
        let mut tallies = BTreeMap::<u32, OwnerTally>::new();
        for call in self.calls.iter().filter(|call| call.invocation < end && call.effect.owner != culprit_owner) {
            let tally = tallies.entry(call.effect.owner).or_default();
            if !call.effect.is_acquire {
                tally.releases += 1;
            } else if let Some(completion) = call.as_of(end).completion {
                tally.acquires.push(completion);
            }
        }

        let holders = tallies.values().filter(|tally| tally.acquires.len() > tally.releases);
        let Some(holder) = holders.max_by_key(|tally| tally.acquires.last()) else {
            return self.conflict(history, culprit, None, Cause::Ownership { unreleased: 0 });
        };
        let unreleased = holder.acquires.len() - holder.releases;
        self.conflict(history, culprit, holder.acquires.last().copied(), Cause::Ownership { unreleased })
    }
}

impl Conflict {
    pub(super) fn anomaly(&self) -> Anomaly {
        match self.cause {
            Cause::Token { .. } => Anomaly::WrongToken,
            Cause::Alternation { .. } | Cause::Ownership { .. } if self.op.f == "acquire" => Anomaly::TwoHolders,
            Cause::Alternation { .. } | Cause::Ownership { .. } => Anomaly::NoHolder,
        }
    }

    /// Describes the conflict in one line, naming the previous operation if that helps.
    pub(super) fn title(&self) -> String {
        let lock = lock_in_words(&self.lock);
        let index = self.op.index;
        let previous = self.previous.as_ref().map(|op| op.index);

        match self.anomaly() {
            Anomaly::WrongToken => {
                if let Some(previous) = previous
                    && let Cause::Token { earlier: Some(earlier), later: Some(token) } = self.cause
                {
                    format!(
                        "operation {index} acquired {lock} with the fencing token {token}, although operation \
                         {previous} had got {earlier}"
                    )
                } else {
                    format!("the fencing tokens of {lock} do not grow up to operation {index}")
                }
            }
            Anomaly::TwoHolders => match previous {
                Some(holder) => format!("{lock} had two holders at once: operations {holder} and {index}"),
                None => format!("operation {index} acquired {lock} while it was held"),
            },
            Anomaly::NoHolder if matches!(self.cause, Cause::Ownership { .. }) => {
                format!("operation {index} released {lock}, which its owner did not hold")
            }
            Anomaly::NoHolder => format!("operation {index} released {lock} while nobody held it"),
        }
    }

    /// Explains the conflict, and lists the operations that show it.
    pub(super) fn paragraph(&self) -> Paragraph {
        let mut lines = vec![self.title()];
        let mut ops = vec![self.op.index];
        if let Some(previous) = &self.previous {
            ops.push(previous.index);
        }

        match (&self.cause, &self.previous) {
            (Cause::Alternation { holder_release }, Some(previous)) => {
                lines.extend(self.explain_alternation(previous, holder_release.as_ref()));
                if let Some(release) = holder_release {
                    ops.push(release.index);
                }
            }
            (Cause::Ownership { unreleased }, Some(holder)) => lines.push(format!(
                "Process {} acquired the lock in operation {}. When operation {} completed, that owner had not \
                 released {unreleased} of its acquires.",
                process_number(holder),
                holder.index,
                self.op.index
            )),
            (Cause::Token { .. }, _) => {
                let line = "In no possible order of the operations does each new holder get a greater token than all \
                            earlier holders, and keep that token while it holds the lock.";
                lines.push(line.to_owned());
            }
            (Cause::Alternation { .. } | Cause::Ownership { .. }, None) => {}
        }
        Paragraph::new(self.anomaly().name(), lines).with_ops(ops)
    }

    /// Explains two acquires or two releases in a row.
    fn explain_alternation(&self, previous: &Op, holder_release: Option<&Op>) -> Vec<String> {
        let is_acquire = self.op.f == "acquire";
        let (verb, opposite) = if is_acquire { ("acquired", "release") } else { ("released", "acquire") };
        let mut lines = vec![format!(
            "Operation {} {verb} the lock, and so did operation {}. No {opposite} can have taken effect between them.",
            previous.index, self.op.index
        )];

        match holder_release {
            Some(release) if release.kind == OpKind::Fail => lines.push(format!(
                "The first holder's release (operation {}) is reported as failed, so it did not free the lock. A \
                 client that stops using a lock must report its release as ok or info (outcome unknown), even if its \
                 lease has expired.",
                release.index
            )),
            Some(release) => {
                lines
                    .push(format!("The first holder began its release only afterwards (operation {}).", release.index));
            }
            None => {}
        }
        if is_acquire && previous.process == self.op.process {
            lines.push(format!(
                "Both acquires belong to process {}. If the lock is re-entrant, pass --consistency-models {REENTRANT}.",
                process_number(previous)
            ));
        }
        lines
    }
}
