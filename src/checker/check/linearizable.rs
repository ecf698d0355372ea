//! Checks that each key of the lin-kv workload is a linearizable register (protocol §13.5).
//!
//! Linearizability is a local property (Herlihy and Wing, 1990), so keys are checked independently. The `search` module
//! contains the algorithm and its limits. If the search gives up, the key's verdict is `:unknown`. For each violation,
//! the `:gloomers` entry shows a timeline of a few operations that prove the violation.

mod calls;
mod counterexample;
mod export;
mod failed_call;
mod model;
pub mod mutex;
mod search;
mod timeline;
mod vanished;
mod violation;

use calls::RegisterCalls;
pub use search::GaveUp;
use search::{Config, SearchOutcome};
pub use vanished::Vanished;
use violation::Unlinearizable;

use super::{CheckError, SearchBudget};
use crate::edn::Value;
use crate::history::{History, Op};

/// The maximum number of configurations, final paths or undecided keys that the results list.
const MAX_LISTED: usize = 10;

/// The result of checking every register in a history.
#[derive(Debug, Clone, PartialEq)]
pub struct LinearizableReport {
    /// The registers, sorted by key.
    pub keys: Vec<KeyReport>,
    /// Keys that were reported missing after they had been written. Maelstrom does not detect this.
    pub vanished: Vec<Vanished>,
}

/// The result for one register.
#[derive(Debug, Clone, PartialEq)]
pub struct KeyReport {
    /// The register's key.
    pub key: Value,
    /// The outcome of the search.
    pub outcome: KeyOutcome,
}

/// The outcome of the search for an order of the operations on a register.
#[derive(Debug, Clone, PartialEq)]
pub enum KeyOutcome {
    /// The history is linearizable. Holds the final configuration of the linearization that the search found.
    Linearizable(Box<Configuration>),
    /// The search gave up.
    Undecided(GaveUp),
    /// The history is not linearizable.
    Violation(Box<RegisterViolation>),
}

/// A Knossos configuration: one possible state of the register and its pending operations.
#[derive(Debug, Clone, PartialEq)]
pub struct Configuration {
    /// The value of the register.
    pub value: Value,
    /// The operation that was linearized last.
    pub last: Option<Op>,
    /// Pending operations that have not been linearized yet.
    pub pending: Vec<Op>,
}

/// An operation that cannot be linearized before its completion.
#[derive(Debug, Clone, PartialEq)]
pub struct RegisterViolation {
    /// The operation's completion.
    pub op: Op,
    /// The last operation that was acknowledged before `op`.
    pub previous_ok: Option<Op>,
    /// A sample of the configurations that were possible just before `op` completed.
    pub before: Vec<Configuration>,
    /// Every value that the register could have held at that point. Empty if listing them would take too long.
    pub values: Vec<Value>,
    /// For each configuration in `before`, Knossos's message explaining why `op` is illegal in it.
    pub inconsistencies: Vec<String>,
    /// The completion of an operation that failed with a definite error, but would explain `op` if it had taken effect.
    pub failed_write: Option<Op>,
    /// A caption, followed by a text timeline of the operations that prove the violation.
    pub window: Vec<String>,
    /// The history positions of the invocations in that timeline.
    pub window_invocations: Vec<usize>,
    /// Whether the timeline has every operation that the proof needs.
    pub is_window_complete: bool,
}

/// Checks registers that start with the value `initial`. The verdict is invalid if any key is not linearizable, and
/// otherwise unknown if the search gave up on any key.
///
/// # Errors
/// Fails if an operation's value is not a `[key argument]` pair.
pub fn check(history: &History, initial: &Value, budget: &SearchBudget) -> Result<LinearizableReport, CheckError> {
    let mut keys = Vec::new();
    for (key, register) in calls::by_key(history, initial)? {
        let outcome = match violation::decide(&register.calls, budget) {
            SearchOutcome::Linearizable(config) => {
                KeyOutcome::Linearizable(Box::new(configuration(history, &register, &config)))
            }
            SearchOutcome::GaveUp(gave_up) => KeyOutcome::Undecided(gave_up),
            SearchOutcome::Violation(culprit) => {
                KeyOutcome::Violation(Box::new(explain_violation(history, &key, &register, culprit, budget)))
            }
        };
        keys.push(KeyReport { key, outcome });
    }
    Ok(LinearizableReport { keys, vanished: vanished::find(history) })
}

/// Collects the evidence that the call with index `culprit` cannot be linearized.
fn explain_violation(
    history: &History,
    key: &Value,
    register: &RegisterCalls,
    culprit: usize,
    budget: &SearchBudget,
) -> RegisterViolation {
    let ops = history.ops();
    let calls = &register.calls;

    // These three searches share one budget. If it runs out, the later ones give less detail.
    let violation = Unlinearizable::new(calls, culprit, budget);
    let example = counterexample::find(calls, &violation, budget);
    let failed_call = failed_call::cause(history, register, &violation, budget);

    let rows = timeline::rows(calls, &example, culprit);
    let mut window = vec![timeline::caption(history, key, register, &violation, &example, failed_call.as_ref())];
    window.extend(timeline::draw(history, register, &rows, culprit));

    let culprit_end = calls[culprit].end();
    let previous_ok = calls.iter().filter_map(|call| call.completion).filter(|end| *end < culprit_end).max();
    let configs = &violation.frontier.sample;
    RegisterViolation {
        op: ops[culprit_end].clone(),
        previous_ok: previous_ok.map(|position| ops[position].clone()),
        before: configs.iter().map(|config| configuration(history, register, config)).collect(),
        values: violation.possible_states().into_iter().map(|state| register.value(state).clone()).collect(),
        inconsistencies: configs.iter().map(|config| register.inconsistency(&calls[culprit], config.state)).collect(),
        window,
        failed_write: failed_call.map(|call| ops[call.end()].clone()),
        window_invocations: rows.iter().map(|call| calls[*call].invocation).collect(),
        is_window_complete: example.is_proof && rows.len() == example.calls.len(),
    }
}

impl LinearizableReport {
    /// Guesses the initial value that the system under test uses. Considers the violations in which the register could
    /// still have been unwritten, and returns the value observed in the first of them.
    #[must_use]
    pub fn suspected_initial_value(&self) -> Option<Value> {
        for report in &self.keys {
            if let KeyOutcome::Violation(violation) = &report.outcome
                && violation.values.contains(&Value::Nil)
                && let Some(observed) = observed_value(&violation.op)
            {
                return Some(observed);
            }
        }
        None
    }
}

/// Returns the value that a read returned or that a cas expected.
fn observed_value(op: &Op) -> Option<Value> {
    let (_key, argument) = calls::pair(&op.value)?;
    if op.f == "cas" {
        let (expected, _new) = calls::pair(&argument)?;
        return Some(expected.into_owned());
    }
    Some(argument.into_owned())
}

/// Converts a search configuration for the report. Each call is represented by its completion if it was acknowledged,
/// and otherwise by its invocation.
fn configuration(history: &History, register: &RegisterCalls, config: &Config<u32>) -> Configuration {
    let op = |call: usize| history.ops()[register.calls[call].end()].clone();
    Configuration {
        value: register.value(config.state).clone(),
        last: config.last.map(op),
        pending: config.pending.iter().copied().map(op).collect(),
    }
}

#[cfg(test)]
mod tests;
