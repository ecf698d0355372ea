//! Explains a violation by finding an operation that took effect even though it failed with a definite error.

use super::calls::{Register, RegisterCall, RegisterCalls, RegisterOp};
use super::model::calls_until;
use super::search::{SearchOutcome, linearize};
use super::violation::{Unlinearizable, detail_budget};
use crate::check::SearchBudget;
use crate::history::History;

/// The maximum number of failed calls to try, starting with the latest.
const MAX_TRIED: usize = 8;

/// Returns a failed call that would make the history linearizable up to the violation if it had taken effect. Only
/// calls that would be the last to write the observed value are considered.
pub(super) fn cause(
    history: &History,
    register: &RegisterCalls,
    violation: &Unlinearizable,
    budget: &SearchBudget,
) -> Option<RegisterCall> {
    let culprit = &register.calls[violation.call];
    let end = culprit.end();
    let observed = culprit.effect.observes()?;
    let prefix = calls_until(&register.calls, end);

    // A cas that the server refused probably did fail. Try it last, and do not let it take effect after its completion.
    let mut suspects = last_failed_writes(register, observed, end);
    suspects.sort_by_key(|call| is_refused(history, call));
    for suspect in suspects.into_iter().take(MAX_TRIED) {
        let assumed = if is_refused(history, &suspect) {
            suspect.as_of(end)
        } else {
            // Any other failure is treated like a timeout, which may take effect at any later time.
            RegisterCall { completion: None, ..suspect }
        };
        let mut calls = prefix.clone();
        let index = calls.partition_point(|call| call.invocation < suspect.invocation);
        calls.insert(index, assumed);
        if let SearchOutcome::Linearizable(_) = linearize(&Register, &calls, detail_budget(&calls, budget)) {
            return Some(suspect);
        }
    }
    None
}

/// Returns the failed calls that tried to change the register to `value` after every other call that did so, latest
/// first. Only calls invoked before position `end` count.
fn last_failed_writes(register: &RegisterCalls, value: u32, end: usize) -> Vec<RegisterCall> {
    let changes_to_value = |call: &&RegisterCall| {
        call.invocation < end && call.effect.sets() == Some(value) && call.effect != RegisterOp::Cas(value, value)
    };
    let last_write = register.calls.iter().rfind(changes_to_value);
    register
        .failed_calls
        .iter()
        .rev()
        .filter(changes_to_value)
        .filter(|call| last_write.is_none_or(|write| call.invocation > write.invocation))
        .copied()
        .collect()
}

/// Returns whether a failed call reported a mismatch or a missing key.
fn is_refused(history: &History, call: &RegisterCall) -> bool {
    let Some(error) = &history.ops()[call.end()].error else { return false };
    let text = error.to_string();
    text.contains("precondition-failed") || text.contains("key-does-not-exist")
}
