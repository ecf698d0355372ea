//! Differential test for mutex. The oracle tries every order of the operations in every prefix of the history.

use std::collections::HashSet;

use rand::RngExt as _;

use super::generate::{Rng, Service, one_of};
use super::{Verdict, run_differential};
use crate::check::linearizable::mutex;
use crate::check::{CheckReport as _, SearchBudget};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// Two locks, which may accept an operation in the wrong state.
struct Locks {
    is_held: [bool; 2],
    mistakes: f64,
}

impl Service for Locks {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        (one_of(rng, &["acquire", "release"]), Value::Int(one_of(rng, &[0, 0, 0, 1])))
    }

    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let is_held = &mut self.is_held[usize::from(*requested == Value::Int(1))];
        let is_accepted = *is_held == (f == "release") || rng.random_bool(self.mistakes);
        let times_out = rng.random_bool(0.15);
        if is_accepted && (!times_out || rng.random_bool(0.5)) {
            *is_held = f == "acquire";
        }
        let kind = if is_accepted { OpKind::Ok } else { OpKind::Fail };
        (if times_out { OpKind::Info } else { kind }, requested.clone())
    }
}

/// An operation that did not fail: whether it acquires, its invocation, and its acknowledgment.
type Call = (bool, u64, Option<u64>);

/// Returns whether the calls outside the set `done` have an order in which acquires and releases alternate.
fn has_order(calls: &[Call], done: u32, tried: &mut HashSet<u32>) -> bool {
    let left = || calls.iter().enumerate().filter(|(index, _)| done >> index & 1 == 0);
    let Some(deadline) = left().filter_map(|(_, call)| call.2).min() else { return true };
    let is_free = done.count_ones().is_multiple_of(2);
    let mut next = left().filter(|(_, (acquires, invocation, _))| *acquires == is_free && *invocation < deadline);
    tried.insert(done) && next.any(|(index, _)| has_order(calls, done | 1 << index, tried))
}

/// Returns the first acknowledgment up to which the operations on `lock` have no order.
fn first_conflict(history: &History, lock: &Value) -> Option<u64> {
    let calls = history.pairs().filter(|(op, end)| op.value == *lock && end.is_none_or(|it| it.kind != OpKind::Fail));
    let call = |(op, end): (&Op, Option<&Op>)| {
        (op.f == "acquire", op.index, end.filter(|end| end.kind == OpKind::Ok).map(|end| end.index))
    };
    let calls: Vec<Call> = calls.map(call).collect();
    let is_stuck = |until: &u64| {
        let prefix: Vec<Call> = calls.iter().map(|it| (it.0, it.1, it.2.filter(|end| end <= until))).collect();
        !has_order(&prefix, 0, &mut HashSet::new())
    };
    calls.iter().filter_map(|call| call.2).filter(is_stuck).min()
}

#[test]
fn the_mutex_checker_agrees_with_the_oracle() {
    let service = |rng: &mut Rng| Locks { is_held: [false; 2], mistakes: one_of(rng, &[0.0, 0.1, 0.5]) };
    let judge = |history: &History| {
        let mut expected: Vec<_> = (0..2).filter_map(|lock| first_conflict(history, &Value::Int(lock))).collect();
        expected.sort_unstable();
        // Random releases can make the names look like request IDs, but only if one of them cannot have succeeded.
        let is_acquired = |name: &Value| history.pairs().any(|(op, _)| op.f == "acquire" && op.value == *name);
        let has_stray = history.pairs().any(|(op, _)| !is_acquired(&op.value));
        let report = match mutex::check(history, &[], &SearchBudget::Steps) {
            Ok(report) => report,
            Err(_) if has_stray || !expected.is_empty() => return Ok(Vec::new()),
            Err(error) => return Err(error.to_string()),
        };
        let found: Vec<_> = report.conflicts.iter().map(|conflict| conflict.op.index).collect();
        if found != expected || (report.verdict() == Verdict::False) == expected.is_empty() {
            return Err(format!("found {report:#?}, expected conflicts at {expected:?}"));
        }
        for mutex::Conflict { op, previous, .. } in &report.conflicts {
            let is_alike =
                |it: &Op| (it.kind, &it.f, &it.value) == (OpKind::Ok, &op.f, &op.value) && it.index < op.index;
            if !previous.as_ref().map_or(op.f == "release", is_alike) {
                return Err(format!("{previous:?} cannot be in conflict with {op:?}"));
            }
        }
        Ok(report.paragraphs().iter().map(|it| it.anomaly).chain([report.verdict().word()]).collect())
    };
    run_differential(24, service, judge, &["valid", "unknown", "two-holders", "no-holder"]);
}
