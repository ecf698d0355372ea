//! Differential test for mutex. The oracle tries every order of the operations in every prefix of the history.

use std::collections::HashSet;

use rand::RngExt as _;

use super::calls::{PossibleCall, acknowledgments, possible_calls, prefix};
use super::generate::{Rng, Service, one_of, takes_effect, weighted};
use super::{Agreement, Verdict, coverage_labels, run_differential, without};
use crate::check::linearizable::mutex;
use crate::check::{CheckReport as _, SearchBudget};
use crate::edn::Value;
use crate::history::{History, OpKind};

const LOCKS: [Value; 2] = [Value::Int(0), Value::Int(1)];
const TIMEOUT_RATE: f64 = 0.15;

/// Two locks, which may accept an operation in the wrong state.
struct Locks {
    is_held: [bool; 2],
    mistake_rate: f64,
}

impl Service for Locks {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        (one_of(rng, &["acquire", "release"]), Value::Int(weighted(rng, &[(0, 3), (1, 1)])))
    }

    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let lock = LOCKS.iter().position(|name| name == requested).expect("a lock");
        let is_acquire = f == "acquire";
        let is_legal = if is_acquire { !self.is_held[lock] } else { self.is_held[lock] };
        let is_accepted = is_legal || rng.random_bool(self.mistake_rate);

        let kind = if rng.random_bool(TIMEOUT_RATE) {
            OpKind::Info
        } else if is_accepted {
            OpKind::Ok
        } else {
            OpKind::Fail
        };
        if is_accepted && takes_effect(rng, kind) {
            self.is_held[lock] = is_acquire;
        }
        (kind, requested.clone())
    }
}

/// Returns whether the `remaining` calls have an order in which acquires and releases alternate, starting with a call
/// of `next_f`. Unacknowledged calls may be left out. `visited` holds the sets of remaining calls that were tried.
fn has_order(remaining: &[PossibleCall<'_>], next_f: &str, visited: &mut HashSet<Vec<u64>>) -> bool {
    // The next call must have been invoked before any remaining call was acknowledged.
    let Some(deadline) = remaining.iter().filter_map(PossibleCall::acknowledged_at).min() else { return true };
    let invocations = remaining.iter().map(|call| call.invocation.index).collect();
    // A success ends the search, so a set that comes up again has already failed.
    let is_new = visited.insert(invocations);
    if !is_new {
        return false;
    }

    let opposite_f = if next_f == "acquire" { "release" } else { "acquire" };
    for (index, call) in remaining.iter().enumerate() {
        let can_be_next = call.is(next_f) && call.invocation.index < deadline;
        if can_be_next && has_order(&without(remaining, index), opposite_f, visited) {
            return true;
        }
    }
    false
}

/// Returns the first acknowledgment up to which the operations on `lock` have no order.
fn first_conflict(history: &History, lock: &Value) -> Option<u64> {
    let mut calls = possible_calls(history);
    calls.retain(|call| call.invocation.value == *lock);
    acknowledgments(&calls).into_iter().find(|&end| !has_order(&prefix(&calls, end), "acquire", &mut HashSet::new()))
}

/// Returns whether a client releases a lock that no client tries to acquire.
fn has_stray_release(history: &History) -> bool {
    let is_acquired = |lock: &Value| history.pairs().any(|(op, _)| op.f == "acquire" && op.value == *lock);
    history.pairs().any(|(op, _)| !is_acquired(&op.value))
}

/// Returns whether a conflict names an earlier success of the same operation on the same lock. Only a release can be
/// in conflict with the initial state.
fn is_plausible(conflict: &mutex::Conflict) -> bool {
    let op = &conflict.op;
    let Some(previous) = &conflict.previous else { return op.f == "release" };
    previous.kind == OpKind::Ok && previous.f == op.f && previous.value == op.value && previous.index < op.index
}

/// Compares the checker's verdict and the first conflict on each lock with the oracle's.
fn judge(history: &History) -> Agreement {
    let mut expected: Vec<_> = LOCKS.iter().filter_map(|lock| first_conflict(history, lock)).collect();
    expected.sort_unstable();
    let has_conflict = !expected.is_empty();

    let report = match mutex::check(history, &[], &SearchBudget::Steps) {
        Ok(report) => report,
        // The checker rejects a history whose lock names look like request IDs. A generated history may be rejected
        // only if it has a conflict, or releases a lock that no client tries to acquire.
        Err(_) if has_conflict || has_stray_release(history) => return Ok(Vec::new()),
        Err(error) => return Err(error.to_string()),
    };

    let found: Vec<_> = report.conflicts.iter().map(|conflict| conflict.op.index).collect();
    let is_invalid = report.verdict() == Verdict::False;
    if found != expected || is_invalid != has_conflict {
        return Err(format!("found {report:#?}, expected conflicts at {expected:?}"));
    }

    if let Some(conflict) = report.conflicts.iter().find(|conflict| !is_plausible(conflict)) {
        return Err(format!("{:?} cannot be in conflict with {:?}", conflict.previous, conflict.op));
    }
    Ok(coverage_labels(&report))
}

#[test]
fn the_mutex_checker_agrees_with_the_oracle() {
    let service = |rng: &mut Rng| Locks { is_held: [false; 2], mistake_rate: one_of(rng, &[0.0, 0.1, 0.5]) };
    run_differential(24, service, judge, &["valid", "unknown", "two-holders", "no-holder"]);
}
