//! Operations that took effect although a definite error had denied it: the cause of a violation that is none if one of
//! them counts.

use super::calls::{Call, Calls, Effect};
use super::search::{Search, SearchOutcome, Violation};
use crate::check::Budget;
use crate::edn::Value;
use crate::history::History;

/// The maximum number of steps of one search: for the summary, not for the verdict.
const MAX_STEPS: u64 = 200_000;
/// The maximum number of operations that are tried, the latest first.
const MAX_TRIED: usize = 8;

/// The operation with a definite error that was the last to set what the violating call found, if there is no order of
/// all until then without it, and one with it.
pub(super) fn cause(history: &History, calls: &Calls, violation: &Violation, budget: &Budget) -> Option<Call> {
    let culprit = &calls.all[violation.call];
    let (Effect::Read(found) | Effect::Cas(found, _)) = culprit.effect else { return None };
    let end = culprit.end();
    let until_then = calls.all.iter().filter(|call| call.invocation < end);
    let until_then = until_then.map(|call| Call { completion: call.completion.filter(|at| *at <= end), ..*call });
    let until_then: Vec<Call> = until_then.collect();
    let changes = |call: &Call| call.effect != Effect::Cas(found, found);
    let sets = |call: &&Call| call.invocation < end && call.effect.sets() == Some(found) && changes(call);
    // A cas that is said to have found another value, or none, most likely did, and is not under way afterwards.
    let is_refused = |call: &Call| {
        let error = history.ops()[call.end()].error.as_ref().map(Value::to_string).unwrap_or_default();
        ["precondition-failed", "key-does-not-exist"].iter().any(|refusal| error.contains(refusal))
    };
    let explains = |denied: &&Call| {
        let mut all = until_then.clone();
        let place = all.partition_point(|call| call.invocation < denied.invocation);
        all.insert(
            place,
            Call { completion: denied.completion.filter(|at| *at <= end && is_refused(denied)), ..**denied },
        );
        matches!(Search::within(MAX_STEPS, budget).run(&all), SearchOutcome::Linearizable(_))
    };
    let last = calls.all.iter().rfind(sets).map(|call| call.invocation);
    let denied = calls.denied.iter().rev().filter(|call| last.is_none_or(|last| call.invocation > last));
    let mut denied: Vec<_> = denied.filter(sets).collect();
    denied.sort_by_key(|call| is_refused(call));
    denied.into_iter().take(MAX_TRIED).find(explains).copied()
}
