//! Checks that each key of the lin-kv workload is a linearizable register (protocol §13.5).
//!
//! Linearizability is a local property, so keys are checked independently. The `search` module contains the algorithm
//! and its limits. If the search gives up, the key's verdict is `:unknown`. For each violation, the `:gloomers` entry
//! shows a timeline of a few operations that prove the violation.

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
    let of_key = |(key, calls): (Value, RegisterCalls)| {
        let configuration = |config: &Config<u32>| configuration(history, &calls, config);
        let outcome = match violation::decide(&calls.all, budget) {
            SearchOutcome::Linearizable(config) => KeyOutcome::Linearizable(Box::new(configuration(&config))),
            SearchOutcome::GaveUp(end) => KeyOutcome::Undecided(end),
            SearchOutcome::Violation(call) => {
                let violation = Unlinearizable::new(&calls.all, call, budget);
                let call = &calls.all[call];
                let before = calls.all.iter().filter_map(|call| call.completion).filter(|at| *at < call.end());
                let frontier = violation.frontier.sample.iter();
                let mut states = violation.frontier.states.clone().unwrap_or_default();
                states.sort_unstable();
                let example = counterexample::find(&calls.all, &violation, budget);
                let rows = timeline::rows(&calls, &example, violation.call);
                let failed_call = failed_call::cause(history, &calls, &violation, budget);
                let caption = timeline::caption(history, &key, &calls, &violation, &example, failed_call.as_ref());
                KeyOutcome::Violation(Box::new(RegisterViolation {
                    op: history.ops()[call.end()].clone(),
                    previous_ok: before.max().map(|at| history.ops()[at].clone()),
                    before: frontier.clone().map(configuration).collect(),
                    values: states.into_iter().map(|state| calls.value(state).clone()).collect(),
                    inconsistencies: frontier.map(|config| calls.inconsistency(call, config.state)).collect(),
                    window: [vec![caption], timeline::draw(history, &calls, &rows, violation.call)].concat(),
                    failed_write: failed_call.map(|failed_call| history.ops()[failed_call.end()].clone()),
                    window_invocations: rows.iter().map(|call| calls.all[*call].invocation).collect(),
                    is_window_complete: example.is_proof && rows.len() == example.calls.len(),
                }))
            }
        };
        KeyReport { key, outcome }
    };
    let keys = calls::by_key(history, initial)?.into_iter().map(of_key).collect();
    Ok(LinearizableReport { keys, vanished: vanished::find(history) })
}

impl LinearizableReport {
    /// Guesses the initial value that the system under test uses. Considers the violations in which the register could
    /// still have been unwritten, and returns the value observed in the first of them.
    #[must_use]
    pub fn suspected_initial_value(&self) -> Option<Value> {
        self.keys.iter().find_map(|KeyReport { outcome, .. }| {
            let KeyOutcome::Violation(violation) = outcome else { return None };
            let (_, argument) = calls::pair(&violation.op.value)?;
            let found = if violation.op.f == "cas" { &calls::pair(&argument)?.0 } else { &argument };
            violation.values.contains(&Value::Nil).then(|| Value::clone(found))
        })
    }
}

/// Converts a search configuration for the report. Each call is represented by its completion if it was acknowledged,
/// and otherwise by its invocation.
fn configuration(history: &History, calls: &RegisterCalls, config: &Config<u32>) -> Configuration {
    let op = |call: usize| history.ops()[calls.all[call].end()].clone();
    Configuration {
        value: calls.value(config.state).clone(),
        last: config.last.map(op),
        pending: config.pending.iter().copied().map(op).collect(),
    }
}

#[cfg(test)]
mod long_histories;
#[cfg(test)]
mod tests;
