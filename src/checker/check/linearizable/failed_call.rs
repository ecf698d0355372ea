//! Explains a violation by finding an operation that took effect even though it failed with a definite error.

use super::calls::{Register, RegisterCall, RegisterCalls, RegisterOp};
use super::search::{SearchOutcome, linearize};
use super::violation::{Unlinearizable, detail_budget};
use crate::check::SearchBudget;
use crate::edn::Value;
use crate::history::History;

/// The maximum number of failed calls to try, starting with the latest.
const MAX_TRIED: usize = 8;

/// Returns a failed call that would make the history linearizable up to the violation if it had taken effect. Only
/// calls that would be the last to write the observed value are considered.
pub(super) fn cause(
    history: &History,
    calls: &RegisterCalls,
    violation: &Unlinearizable,
    budget: &SearchBudget,
) -> Option<RegisterCall> {
    let culprit = &calls.all[violation.call];
    let (RegisterOp::Read(found) | RegisterOp::Cas(found, _)) = culprit.effect else { return None };
    let end = culprit.end();
    let until_then = calls.all.iter().filter(|call| call.invocation < end);
    let until_then =
        until_then.map(|call| RegisterCall { completion: call.completion.filter(|at| *at <= end), ..*call });
    let until_then: Vec<RegisterCall> = until_then.collect();
    let changes = |call: &RegisterCall| call.effect != RegisterOp::Cas(found, found);
    let sets = |call: &&RegisterCall| call.invocation < end && call.effect.sets() == Some(found) && changes(call);
    // A cas that reported a mismatch or a missing key probably did fail. Try it last, and do not let it take effect
    // after its completion.
    let is_refused = |call: &RegisterCall| {
        let error = history.ops()[call.end()].error.as_ref().map(Value::to_string).unwrap_or_default();
        ["precondition-failed", "key-does-not-exist"].iter().any(|refusal| error.contains(refusal))
    };
    let explains = |failed_call: &&RegisterCall| {
        let mut all = until_then.clone();
        let index = all.partition_point(|call| call.invocation < failed_call.invocation);
        all.insert(
            index,
            RegisterCall {
                completion: failed_call.completion.filter(|at| *at <= end && is_refused(failed_call)),
                ..**failed_call
            },
        );
        matches!(linearize(&Register, &all, detail_budget(&all, budget)), SearchOutcome::Linearizable(_))
    };
    let last = calls.all.iter().rfind(sets).map(|call| call.invocation);
    let failed_call = calls.failed_calls.iter().rev().filter(|call| last.is_none_or(|last| call.invocation > last));
    let mut failed_call: Vec<_> = failed_call.filter(sets).collect();
    failed_call.sort_by_key(|call| is_refused(call));
    failed_call.into_iter().take(MAX_TRIED).find(explains).copied()
}
