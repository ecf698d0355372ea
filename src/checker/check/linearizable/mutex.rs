//! Checks that each lock of the mutex workload is linearizable.
//!
//! Each lock is checked on its own, with the same search as a register, against the rules in the `model` module.

mod conflict;
mod model;
mod names;
mod operations;
mod parts;

use std::collections::BTreeSet;

pub use conflict::Conflict;
use conflict::Lock;
use model::{Mutex, MutexOp, TokenRank};
pub use names::lock_name;
use names::{LockAssignment, Naming};
use operations::{OWNER_KEYS, Operation, TOKEN_KEYS};
use parts::Part;

use super::model::Call;
use super::search::GaveUp;
use crate::check::anomaly_kind::MutexAnomaly as Anomaly;
use crate::check::{
    AnomalyKind, Caveat, CheckError, CheckReport, MAX_EXAMPLES, Paragraph, SearchBudget, Verdict, Violation, in_words,
    quoted, to_u32,
};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// The consistency model in which the holder of a lock may acquire it again.
pub const REENTRANT: &str = "reentrant";
/// The consistency model in which each new holder of a lock gets a greater token.
pub const FENCING_TOKENS: &str = "fencing-tokens";
/// The names that `--consistency-models` accepts for locks.
pub const MODELS: [&str; 2] = [REENTRANT, FENCING_TOKENS];

/// The advice that ends the refusal of an ambiguous history.
const NAME_THE_LOCKS: &str = "Give each invocation the name of its lock as one string or number. If there is only one \
    lock, give all invocations the same name.";

/// The anomalies in the order in which they are reported.
const ANOMALIES: [Anomaly; 3] = [Anomaly::TwoHolders, Anomaly::NoHolder, Anomaly::WrongToken];

/// The result of checking every lock in a history.
#[derive(Debug, Clone, PartialEq)]
pub struct MutexReport {
    /// The number of locks.
    pub lock_count: usize,
    /// The number of successful acquires.
    pub acquire_count: usize,
    /// Whether there are several locks and several threads, but no two threads used the same lock.
    pub is_unshared: bool,
    /// The first conflict on each lock that has one, in history order.
    pub conflicts: Vec<Conflict>,
    /// The locks on which the search gave up.
    pub undecided: Vec<(Value, GaveUp)>,
    /// The first successful acquire without a fencing token, if tokens are checked.
    pub without_token: Option<u64>,
    caveats: Vec<Caveat>,
}

/// Returns whether the checker reads an operation field with this name.
#[must_use]
pub fn reads_field(name: &str, models: &[String]) -> bool {
    let is_reentrant = models.iter().any(|model| model == REENTRANT);
    let names_owner = is_reentrant && OWNER_KEYS.contains(&name);
    name == names::LOCK_KEY || TOKEN_KEYS.contains(&name) || names_owner
}

/// Checks a history whose operations are all well-formed acquires and releases.
///
/// # Errors
/// Fails if the verdict depends on a guess about the names of the locks.
pub fn check(history: &History, models: &[String], budget: &SearchBudget) -> Result<MutexReport, CheckError> {
    let has_model = |name| models.iter().any(|model| model == name);
    let model = Mutex { is_reentrant: has_model(REENTRANT), is_fenced: has_model(FENCING_TOKENS) };
    let checker = Checker::new(history, model);

    // The values may name the locks in several ways. Each plausible reading is checked.
    let mut readings = Vec::new();
    for naming in names::readings(&checker.operations, model.is_fenced) {
        readings.push((naming, checker.check(naming, budget)?));
    }
    checker.require_agreement(&readings, budget)?;

    // A search that gave up may have missed a conflict, so such reports take precedence.
    let mut reports: Vec<_> = readings.into_iter().map(|(_, report)| report).collect();
    let has_given_up = |report: &MutexReport| !report.undecided.is_empty();
    if reports.iter().any(has_given_up) {
        reports.retain(has_given_up);
    }

    // Verdicts are ordered from best to worst, and the best one wins. A reading in which no two threads share a lock is
    // only inconclusive, so it must not override a reading that is valid.
    Ok(reports.into_iter().min_by_key(MutexReport::verdict).expect("every history has a reading"))
}

/// The facts of a history that do not depend on the names of its locks. The lists have an entry for each operation.
struct Checker<'a> {
    history: &'a History,
    model: Mutex,
    operations: Vec<Operation<'a>>,
    effects: Vec<MutexOp>,
    tokens: Vec<Option<i64>>,
    /// The number of client threads, if a thread had several processes.
    threads: Option<u64>,
}

impl<'a> Checker<'a> {
    fn new(history: &'a History, model: Mutex) -> Self {
        let threads = operations::thread_count(history);
        let operations = operations::operations(history, threads);
        // A lock that is not re-entrant does not tell owners apart.
        let owners = if model.is_reentrant { operations::owners(&operations) } else { vec![0; operations.len()] };
        let tokens = operations::tokens(&operations);
        let ranks = if model.is_fenced { token_ranks(&tokens) } else { vec![None; operations.len()] };

        let effects = operations
            .iter()
            .enumerate()
            .map(|(index, op)| MutexOp { is_acquire: op.is_acquire, owner: owners[index], token: ranks[index] })
            .collect();
        Self { history, model, operations, effects, tokens, threads }
    }

    /// Checks the history in one reading of its names.
    fn check(&self, naming: Naming, budget: &SearchBudget) -> Result<MutexReport, CheckError> {
        let assignment = naming.locks(&self.operations);
        let mut conflicts = Vec::new();
        let mut undecided = Vec::new();
        for lock in self.by_lock(&assignment) {
            match lock.first_conflict(self.history, self.model, budget) {
                Ok(Some(conflict)) => conflicts.push(conflict),
                Ok(None) => {}
                Err(gave_up) => undecided.push((lock.name, gave_up)),
            }
        }
        conflicts.sort_by_key(|conflict| conflict.op.index);
        self.require_known_locks(&assignment, conflicts.last())?;

        Ok(MutexReport {
            lock_count: assignment.names.len(),
            acquire_count: self.operations.iter().filter(|op| op.is_successful_acquire()).count(),
            is_unshared: self.is_unshared(&assignment),
            conflicts,
            undecided,
            without_token: self.first_acquire_without_token(),
            caveats: self.caveats(naming),
        })
    }

    /// Fails if the verdict depends on an operation whose lock is unknown.
    fn require_known_locks(
        &self,
        assignment: &LockAssignment,
        last_conflict: Option<&Conflict>,
    ) -> Result<(), CheckError> {
        for (op, lock_id) in self.operations.iter().zip(&assignment.lock_ids) {
            let Op { f, index, .. } = op.invocation;
            let affects_verdict = match op.outcome {
                OpKind::Ok => true,
                // Such an operation need not take effect, so its lock matters only before a conflict.
                OpKind::Info => last_conflict.is_some_and(|conflict| *index < conflict.op.index),
                OpKind::Invoke | OpKind::Fail => false,
            };
            if lock_id.is_none() && affects_verdict {
                return Err(CheckError::Ambiguous(format!(
                    "the {f} at index {index} names no lock, and the earlier operations of its process do not show \
                     which lock it is for. {NAME_THE_LOCKS}"
                )));
            }
        }
        Ok(())
    }

    /// Returns whether there are several locks and several threads, but no two threads used the same lock.
    fn is_unshared(&self, assignment: &LockAssignment) -> bool {
        let mut lock_users = BTreeSet::new();
        for (op, lock_id) in self.operations.iter().zip(&assignment.lock_ids) {
            if let Some(lock_id) = lock_id {
                lock_users.insert((lock_id, op.thread));
            }
        }
        let lock_count = assignment.names.len();
        let has_one_user_per_lock = lock_users.len() == lock_count;
        operations::has_several_threads(&self.operations) && lock_count > 1 && has_one_user_per_lock
    }

    /// Returns the completion index of the first successful acquire without a fencing token, if tokens are checked.
    fn first_acquire_without_token(&self) -> Option<u64> {
        if !self.model.is_fenced {
            return None;
        }
        let mut with_tokens = self.operations.iter().zip(&self.tokens);
        let (acquire, _) = with_tokens.find(|(op, token)| op.is_successful_acquire() && token.is_none())?;
        Some(acquire.completion?.index)
    }

    /// Fails if a conflict may only be the result of misreading the lock names. `readings` has a report for each
    /// plausible naming.
    ///
    /// This is the case if one report has a conflict and another has none, or if the conflicts disappear when a further
    /// part of the values is treated as part of the name.
    fn require_agreement(&self, readings: &[(Naming, MutexReport)], budget: &SearchBudget) -> Result<(), CheckError> {
        let first_conflict = readings.iter().find_map(|(naming, report)| Some((*naming, report.conflicts.first()?)));
        let Some((refuted, conflict)) = first_conflict else { return Ok(()) };

        let alternative = if let Some((naming, _)) = readings.iter().find(|(_, report)| report.conflicts.is_empty()) {
            naming.in_words().to_owned()
        } else if let Some(part) = self.explaining_part(refuted, budget) {
            part.in_words()
        } else {
            return Ok(());
        };
        Err(CheckError::Ambiguous(format!(
            "the values do not show which lock each operation is for. If {}, then {}. If {alternative}, then no \
             conflict was found. {NAME_THE_LOCKS}",
            refuted.in_words(),
            conflict.title()
        )))
    }

    /// Looks for a part of the acquires' values, such as a map entry, that may be an overlooked part of the lock names.
    /// Returns the first candidate for which all conflicts disappear when the locks of `naming` are split by it.
    fn explaining_part(&self, naming: Naming, budget: &SearchBudget) -> Option<Part<'a>> {
        let assignment = naming.locks(&self.operations);
        Part::candidates(&self.operations, naming).into_iter().find(|part| {
            let locks = self.by_lock(&part.split(&self.operations, &assignment));
            locks.iter().all(|lock| lock.first_conflict(self.history, self.model, budget) == Ok(None))
        })
    }

    /// Groups the operations by their lock. Leaves out those whose lock is unknown. A failed operation took no
    /// effect, so it is listed as an invocation but not as a call.
    fn by_lock(&self, assignment: &LockAssignment) -> Vec<Lock> {
        let mut locks: Vec<_> = assignment.names.iter().cloned().map(|name| Lock { name, ..Lock::default() }).collect();
        for (index, op) in self.operations.iter().enumerate() {
            let Some(lock_id) = assignment.lock_ids[index] else { continue };
            let lock = &mut locks[lock_id];
            lock.invocations.push(op.position);

            let completion = match op.outcome {
                OpKind::Fail => continue,
                OpKind::Ok => self.history.partner(op.position),
                OpKind::Invoke | OpKind::Info => None,
            };
            lock.calls.push(Call { effect: self.effects[index], invocation: op.position, completion });
            lock.tokens.push(self.tokens[index]);
        }
        locks
    }

    /// Lists the assumptions that the check made about names, owners and tokens.
    fn caveats(&self, naming: Naming) -> Vec<Caveat> {
        let mut caveats = Vec::new();
        let is_documented_naming = match naming {
            Naming::Value => true,
            Naming::OneLock => self.operations.iter().all(|op| op.invocation.value.is_nil()),
            Naming::WholePair | Naming::Result | Naming::Holder => false,
        };
        if !is_documented_naming {
            caveats.push(Caveat::LockNames(naming.in_words()));
        }

        let infers_owners = self.model.is_reentrant && self.operations.iter().all(|op| op.field(&OWNER_KEYS).is_none());
        if infers_owners && let Some(threads) = self.threads {
            caveats.push(Caveat::OwnersAreThreads(threads));
        }
        if !self.model.is_fenced && self.tokens.iter().any(Option::is_some) {
            caveats.push(Caveat::IgnoredTokens(FENCING_TOKENS));
        }
        caveats
    }
}

/// Replaces each token with the number of tokens that are not greater, which keeps their order.
fn token_ranks(tokens: &[Option<i64>]) -> Vec<Option<TokenRank>> {
    let mut sorted: Vec<i64> = tokens.iter().flatten().copied().collect();
    sorted.sort_unstable();
    let rank = |token: i64| TokenRank::new(to_u32(sorted.partition_point(|other| *other <= token)));
    tokens.iter().map(|token| token.and_then(rank)).collect()
}

fn lock_in_words(name: &Value) -> String {
    if name.is_nil() { "the lock".to_owned() } else { format!("lock {}", quoted(name)) }
}

impl MutexReport {
    /// Returns the reason why the history cannot be called valid, even if it has no conflict.
    fn gap(&self) -> Option<Violation> {
        if let Some((name, gave_up)) = self.undecided.first() {
            let sentence = format!("{} could not be checked: {gave_up}", lock_in_words(name));
            return Some(Violation { anomaly: AnomalyKind::Other("undecided"), count: self.undecided.len(), sentence });
        }
        if self.acquire_count == 0 {
            return Some(Violation::unchecked("mutual exclusion", "no acquire succeeded"));
        }
        if self.is_unshared {
            let reason = "no two processes used the same lock (the value of an invocation is the name of its lock)";
            return Some(Violation::unchecked("mutual exclusion", reason));
        }
        self.without_token.map(|index| {
            let reason = format!("operation {index} returned no integer token, such as 7 or {{\"token\":7}}");
            Violation::unchecked("the order of the fencing tokens", &reason)
        })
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
            in_words(&self.paragraphs()),
        ])
    }

    fn violations(&self) -> Vec<Violation> {
        if self.conflicts.is_empty() {
            return self.gap().into_iter().collect();
        }

        let mut violations = Vec::new();
        for anomaly in ANOMALIES {
            let Some(first) = self.conflicts_of(anomaly).next() else { continue };
            let title = first.title();
            let count = self.conflicts_of(anomaly).count();
            let sentence = if count == 1 { title } else { format!("{title} ({count} locks have this anomaly)") };
            violations.push(Violation { anomaly: AnomalyKind::Mutex(anomaly), count, sentence });
        }
        violations
    }

    fn caveats(&self) -> Vec<Caveat> {
        self.caveats.clone()
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        let examples = |anomaly| self.conflicts_of(anomaly).take(MAX_EXAMPLES).map(Conflict::paragraph);
        ANOMALIES.into_iter().flat_map(examples).collect()
    }
}

#[cfg(test)]
mod tests;
