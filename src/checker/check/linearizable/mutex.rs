//! Checks that each lock of the mutex workload is linearizable.

mod conflict;
mod model;
mod names;
mod operations;
mod parts;

use std::collections::BTreeSet;

pub use conflict::Conflict;
use conflict::Lock;
use model::{Mutex, MutexOp, TokenRank};
use names::Naming;
pub use names::lock_name;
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
use crate::history::{History, OpKind};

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
    name == names::LOCK_KEY || TOKEN_KEYS.contains(&name) || is_reentrant && OWNER_KEYS.contains(&name)
}

/// Checks a history whose operations are all well-formed acquires and releases.
///
/// # Errors
/// Fails if the verdict depends on a guess about the names of the locks.
pub fn check(history: &History, models: &[String], budget: &SearchBudget) -> Result<MutexReport, CheckError> {
    let has = |name| models.iter().any(|model| model == name);
    let checker = Checker::new(history, Mutex { is_reentrant: has(REENTRANT), is_fenced: has(FENCING_TOKENS) });
    let readings = names::readings(&checker.operations, checker.model.is_fenced);
    let reports = readings.into_iter().map(|naming| Ok((naming, checker.check(naming, budget)?)));
    let reports = reports.collect::<Result<Vec<_>, CheckError>>()?;
    let refuted = reports.iter().find_map(|(naming, report)| Some((naming, report.conflicts.first()?)));
    let accepted = reports.iter().find(|(_, report)| report.conflicts.is_empty());
    let accepted = accepted.map(|(naming, _)| naming.in_words().to_owned());
    if let Some((refuted, conflict)) = refuted
        && let Some(accepted) = accepted.or_else(|| checker.explaining_part(*refuted, budget).map(Part::in_words))
    {
        return Err(CheckError::Ambiguous(format!(
            "the values do not show which lock each operation is for. If {}, then {}. If {accepted}, then no \
             conflict was found. {NAME_THE_LOCKS}",
            refuted.in_words(),
            conflict.title()
        )));
    }
    // A reading in which no lock is shared says nothing, but a search that gave up may have missed a conflict.
    let reports = reports.into_iter().map(|(_, report)| report);
    Ok(reports.min_by_key(|it| (it.undecided.is_empty(), it.verdict())).expect("every history has a reading"))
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
        let (operations, threads) = operations::operations(history);
        let owners = if model.is_reentrant { operations::owners(&operations) } else { vec![0; operations.len()] };
        let tokens = operations::tokens(&operations);
        let mut sorted: Vec<i64> = tokens.iter().flatten().copied().collect();
        sorted.sort_unstable();
        let rank = |token: i64| TokenRank::new(to_u32(sorted.partition_point(|other| *other <= token)));
        let effect = |((op, owner), token): ((&Operation<'_>, u32), &Option<i64>)| MutexOp {
            is_acquire: op.is_acquire,
            owner,
            token: token.filter(|_| model.is_fenced).and_then(rank),
        };
        let effects = operations.iter().zip(owners).zip(&tokens).map(effect).collect();
        Self { history, model, operations, effects, tokens, threads }
    }

    /// Checks the history in one reading of its names.
    fn check(&self, naming: Naming, budget: &SearchBudget) -> Result<MutexReport, CheckError> {
        let (names, ids) = naming.locks(&self.operations);
        let locks = self.by_lock(names, &ids);
        let (mut conflicts, mut undecided) = (Vec::new(), Vec::new());
        for lock in &locks {
            match lock.first_conflict(self.history, self.model, budget) {
                Ok(conflict) => conflicts.extend(conflict),
                Err(gave_up) => undecided.push((lock.name.clone(), gave_up)),
            }
        }
        conflicts.sort_by_key(|conflict| conflict.op.index);
        // An operation with an unknown outcome need not take effect, so its lock matters only before a conflict.
        let last_conflict = conflicts.last().map(|conflict| conflict.op.index);
        let matters = |op: &Operation<'_>| {
            op.outcome == OpKind::Ok || op.outcome == OpKind::Info && Some(op.invocation.index) < last_conflict
        };
        if let Some((op, _)) = self.operations.iter().zip(&ids).find(|(op, id)| id.is_none() && matters(op)) {
            let (f, index) = (&op.invocation.f, op.invocation.index);
            return Err(CheckError::Ambiguous(format!(
                "the {f} at index {index} names no lock, and the earlier operations of its process do not show which \
                 lock it is for. {NAME_THE_LOCKS}"
            )));
        }
        let users = self.operations.iter().zip(&ids).filter_map(|(op, id)| Some(((*id)?, op.thread)));
        let users: BTreeSet<_> = users.collect();
        let has_several_threads = self.operations.iter().any(|op| op.thread != self.operations[0].thread);
        let acquires = || self.operations.iter().zip(&self.tokens).filter(|(op, _)| op.is_successful_acquire());
        let without_token = acquires().find(|(_, token)| self.model.is_fenced && token.is_none());
        Ok(MutexReport {
            lock_count: locks.len(),
            acquire_count: acquires().count(),
            is_unshared: has_several_threads && locks.len() > 1 && users.len() == locks.len(),
            conflicts,
            undecided,
            without_token: without_token.and_then(|(op, _)| Some(op.completion?.index)),
            caveats: self.caveats(naming),
        })
    }

    /// Returns a part of the values that may belong to the names, and with which `naming` has no conflict.
    fn explaining_part(&self, naming: Naming, budget: &SearchBudget) -> Option<Part<'a>> {
        let (_, locks) = naming.locks(&self.operations);
        Part::candidates(&self.operations, naming != Naming::OneLock).into_iter().find(|part| {
            let (count, ids) = part.split(&self.operations, &locks);
            let locks = self.by_lock(vec![Value::Nil; count], &ids);
            locks.iter().all(|lock| lock.first_conflict(self.history, self.model, budget) == Ok(None))
        })
    }

    /// Groups the operations by their lock, which `ids` gives as an index into `names`.
    fn by_lock(&self, names: Vec<Value>, ids: &[Option<usize>]) -> Vec<Lock> {
        let mut locks: Vec<_> = names.into_iter().map(|name| Lock { name, ..Lock::default() }).collect();
        for (index, op) in self.operations.iter().enumerate() {
            let Some(lock) = ids[index].map(|id| &mut locks[id]) else { continue };
            lock.invocations.push(op.position);
            if op.outcome != OpKind::Fail {
                let completion = self.history.partner(op.position).filter(|_| op.outcome == OpKind::Ok);
                lock.calls.push(Call { effect: self.effects[index], invocation: op.position, completion });
                lock.tokens.push(self.tokens[index]);
            }
        }
        locks
    }

    fn caveats(&self, naming: Naming) -> Vec<Caveat> {
        let has_values = self.operations.iter().any(|op| !op.invocation.value.is_nil());
        let is_documented = naming == Naming::Value || naming == Naming::OneLock && !has_values;
        let infers_owners = self.model.is_reentrant && self.operations.iter().all(|op| op.field(&OWNER_KEYS).is_none());
        let ignores_tokens = !self.model.is_fenced && self.tokens.iter().any(Option::is_some);
        let caveats = [
            (!is_documented).then_some(Caveat::LockNames(naming.in_words())),
            self.threads.filter(|_| infers_owners).map(Caveat::OwnersAreThreads),
            ignores_tokens.then_some(Caveat::IgnoredTokens(FENCING_TOKENS)),
        ];
        caveats.into_iter().flatten().collect()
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
            return Some(Violation { anomaly: AnomalyKind::Other("undecided"), count: self.undecided.len(), sentence });
        }
        if self.acquire_count == 0 {
            return Some(Violation::unchecked("mutual exclusion", "no acquire succeeded"));
        }
        let reason = "no two processes used the same lock (the value of an invocation is the name of its lock)";
        if self.is_unshared {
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
        let violation = |anomaly: Anomaly| {
            let (title, count) = (self.conflicts_of(anomaly).next()?.title(), self.conflicts_of(anomaly).count());
            let sentence = if count == 1 { title } else { format!("{title} ({count} locks have this anomaly)") };
            Some(Violation { anomaly: AnomalyKind::Mutex(anomaly), count, sentence })
        };
        ANOMALIES.into_iter().filter_map(violation).collect()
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
