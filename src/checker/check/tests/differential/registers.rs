//! Differential test for lin-kv. The oracle tries every order of the operations on a key.

use std::collections::BTreeSet;

use rand::{RngExt as _, SeedableRng as _};

use super::calls::{PossibleCall, acknowledgments, possible_calls, prefix};
use super::generate::{Rng, Service, generate, one_of, weighted};
use super::{Agreement, CheckReport as _, Verdict, run_differential, without};
use crate::check::SearchBudget;
use crate::check::linearizable::{self, KeyOutcome};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

const KEYS: [i64; 2] = [0, 1];

/// Clients write the values below this number.
const VALUE_COUNT: i64 = 3;

/// Two registers that may return stale values.
pub(in crate::check) struct Registers {
    held: [Option<i64>; 2],
    mistake_rate: f64,
    /// The probability that an operation times out.
    timeout_rate: f64,
}

/// Creates registers that misbehave with probability `mistake_rate`.
pub(in crate::check) const fn registers(mistake_rate: f64) -> Registers {
    Registers { held: [None; 2], mistake_rate, timeout_rate: 0.1 }
}

fn pair(key: i64, value: Value) -> Value {
    Value::Vector(vec![Value::Int(key), value])
}

/// Flattens an operation's value into its integers, starting with the key. A nil becomes `None`.
pub(in crate::check) fn numbers(value: &Value) -> Vec<Option<i64>> {
    match value.items() {
        Some(items) => items.flat_map(|item| numbers(&item)).collect(),
        None => vec![value.as_int()],
    }
}

fn key_of(value: &Value) -> i64 {
    numbers(value)[0].expect("a key")
}

/// An operation on one register. `None` stands for nil.
#[derive(Clone, Copy)]
enum RegisterAccess {
    Read(Option<i64>),
    Write(i64),
    Cas { from: i64, to: i64 },
}

impl RegisterAccess {
    fn parse(f: &str, value: &Value) -> Self {
        match (f, numbers(value).as_slice()) {
            ("read", &[_key, seen]) => Self::Read(seen),
            ("write", &[_key, Some(written)]) => Self::Write(written),
            ("cas", &[_key, Some(from), Some(to)]) => Self::Cas { from, to },
            _ => panic!("malformed operation: {f} {value}"),
        }
    }

    /// Returns whether the operation can succeed on a register that holds `held`. A read of nil matches any value.
    fn is_legal(self, held: Option<i64>) -> bool {
        match self {
            Self::Read(None) | Self::Write(_) => true,
            Self::Read(Some(expected)) | Self::Cas { from: expected, .. } => held == Some(expected),
        }
    }

    const fn written(self) -> Option<i64> {
        match self {
            Self::Read(_) => None,
            Self::Write(value) | Self::Cas { to: value, .. } => Some(value),
        }
    }
}

impl Registers {
    /// Stores the value that `access` writes, if any. By mistake, the write may be lost.
    fn apply(&mut self, register: usize, access: RegisterAccess, rng: &mut Rng) {
        let Some(value) = access.written() else { return };
        let is_lost = rng.random_bool(self.mistake_rate);
        if !is_lost {
            self.held[register] = Some(value);
        }
    }

    /// Returns the value of a register, or by mistake a random value, which may be one that no client writes.
    fn read(&self, register: usize, rng: &mut Rng) -> Option<i64> {
        if rng.random_bool(self.mistake_rate) { Some(rng.random_range(0..=VALUE_COUNT)) } else { self.held[register] }
    }
}

impl Service for Registers {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        // Most operations contend for key 0.
        let key = weighted(rng, &[(0, 3), (1, 1)]);
        let value = Value::Int(rng.random_range(0..VALUE_COUNT));
        let replacement = Value::Int(rng.random_range(0..VALUE_COUNT));
        match rng.random_range(0..3) {
            0 => ("read", pair(key, Value::Nil)),
            1 => ("write", pair(key, value)),
            _ => ("cas", pair(key, Value::Vector(vec![value, replacement]))),
        }
    }

    /// Executes a request. By mistake, a register may accept a wrong `cas`, lose a write or return a random value.
    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let key = key_of(requested);
        let access = RegisterAccess::parse(f, requested);
        let register = usize::try_from(key).expect("a known key");

        // Half of the requests that time out reach the register nevertheless.
        let times_out = rng.random_bool(self.timeout_rate);
        let arrives = !times_out || rng.random_bool(0.5);
        let is_accepted = access.is_legal(self.held[register]) || rng.random_bool(self.mistake_rate);
        if arrives && is_accepted {
            self.apply(register, access, rng);
        }

        // Only a successful read uses this value. Moving the call into that branch would change the random draws, and
        // with them the history of each seed.
        let seen = self.read(register, rng);
        if times_out {
            (OpKind::Info, requested.clone())
        } else if f == "read" {
            (OpKind::Ok, pair(key, seen.map_or(Value::Nil, Value::Int)))
        } else if is_accepted {
            (OpKind::Ok, requested.clone())
        } else {
            (OpKind::Fail, requested.clone())
        }
    }
}

/// Returns whether the `remaining` calls can be linearized, starting from the register value `held`. Unacknowledged
/// calls may be left out.
fn is_linearizable(remaining: &[PossibleCall<'_>], held: Option<i64>) -> bool {
    // The next call must have been invoked before any remaining call was acknowledged.
    let Some(deadline) = remaining.iter().filter_map(PossibleCall::acknowledged_at).min() else { return true };

    for (index, call) in remaining.iter().enumerate() {
        let op = call.acknowledgment.unwrap_or(call.invocation);
        let access = RegisterAccess::parse(&op.f, &op.value);
        let can_be_next = call.invocation.index < deadline && access.is_legal(held);
        if can_be_next && is_linearizable(&without(remaining, index), access.written().or(held)) {
            return true;
        }
    }
    false
}

/// Returns the index of the first completion on `key` that cannot be linearized.
fn first_violation(history: &History, key: i64) -> Option<u64> {
    let mut calls = possible_calls(history);
    calls.retain(|call| key_of(&call.invocation.value) == key);
    acknowledgments(&calls).into_iter().find(|&end| !is_linearizable(&prefix(&calls, end), None))
}

/// Returns the positions of the invocations on `key`.
fn invocations_on(history: &History, key: i64) -> Vec<usize> {
    let invocations = history.client_ops().filter(|(_, op)| op.is_invocation() && key_of(&op.value) == key);
    invocations.map(|(position, _)| position).collect()
}

/// For each key, the index of the first completion that cannot be linearized, if there is one.
type Violations = Vec<(Value, Option<u64>)>;

fn oracle(history: &History) -> Violations {
    let used_keys = KEYS.into_iter().filter(|&key| !invocations_on(history, key).is_empty());
    used_keys.map(|key| (Value::Int(key), first_violation(history, key))).collect()
}

/// Compares the checker's verdict and the first violation on each key with the oracle's.
fn judge(history: &History) -> Agreement {
    let report =
        linearizable::check(history, &Value::Nil, &SearchBudget::default()).map_err(|error| error.to_string())?;
    let mut found = Violations::new();
    for key_report in &report.keys {
        let index = match &key_report.outcome {
            KeyOutcome::Linearizable(_) | KeyOutcome::Undecided(_) => None,
            KeyOutcome::Violation(violation) => Some(violation.op.index),
        };
        found.push((key_report.key.clone(), index));
    }

    let expected = oracle(history);
    let verdict = Verdict::from(expected.iter().all(|(_, violation)| violation.is_none()));
    if found != expected || report.verdict() != verdict {
        return Err(format!("found {found:?}, expected {expected:?}"));
    }
    Ok(vec![verdict.word()])
}

/// The histories have fewer operations than this, because the oracle takes exponential time.
const OPERATIONS: usize = 18;

fn random_registers(rng: &mut Rng) -> Registers {
    Registers { timeout_rate: one_of(rng, &[0.1, 0.25, 0.4]), ..registers(one_of(rng, &[0.0, 0.0, 0.1, 0.3])) }
}

#[test]
fn the_linearizability_checker_agrees_with_the_oracle() {
    run_differential(OPERATIONS, random_registers, judge, &["valid", "invalid"]);
}

/// Returns the history of the operations whose invocations are at these positions.
fn restricted(history: &History, invocations: &[usize]) -> History {
    let completions = invocations.iter().filter_map(|&position| history.partner(position));
    let positions: BTreeSet<usize> = invocations.iter().copied().chain(completions).collect();
    positions.into_iter().map(|position| history.ops()[position].clone()).collect()
}

/// Returns subsets of `invocations` to add to a counterexample: each one alone, and random subsets of several sizes.
fn additions(invocations: &[usize], rng: &mut Rng) -> Vec<Vec<usize>> {
    // If a counterexample is incomplete, it most likely lacks a single write, so try each operation on its own.
    let mut subsets: Vec<_> = invocations.iter().map(|&position| vec![position]).collect();
    for share in [0.0, 0.1, 0.1, 0.3, 0.3, 0.6, 0.9] {
        let mut subset = invocations.to_vec();
        subset.retain(|_| rng.random_bool(share));
        subsets.push(subset);
    }
    subsets
}

/// Asserts that each counterexample for `history` is complete, and stays invalid when other operations on its key are
/// added. Returns the number of operations in each counterexample.
fn verify_counterexamples(history: &History, seed: u64) -> Vec<usize> {
    let check = |history: &History| linearizable::check(history, &Value::Nil, &SearchBudget::default());
    let mut rng = Rng::seed_from_u64(seed);

    let mut sizes = Vec::new();
    for key_report in check(history).expect("well formed").keys {
        let KeyOutcome::Violation(violation) = key_report.outcome else { continue };
        assert!(violation.is_window_complete, "seed {seed}: {:#?}", violation.window);
        sizes.push(violation.window_invocations.len());

        let key = key_report.key.as_int().expect("an integer key");
        for added in additions(&invocations_on(history, key), &mut rng) {
            let invocations = [violation.window_invocations.as_slice(), &added].concat();
            let verdict = check(&restricted(history, &invocations)).expect("well formed").verdict();
            assert_eq!(verdict, Verdict::False, "seed {seed}, with {added:?}: {:#?}", violation.window);
        }
    }
    sizes
}

#[test]
fn a_counterexample_is_short_and_stays_invalid_whichever_other_operations_are_added() {
    let mut sizes = Vec::new();
    for seed in 0..600 {
        // Short and long histories alternate.
        let operation_limit = if seed % 2 == 0 { OPERATIONS } else { 200 };
        let history = generate(seed, operation_limit, random_registers);
        sizes.extend(verify_counterexamples(&history, seed));
    }
    assert!(sizes.len() > 100, "too few counterexamples: {sizes:?}");

    sizes.sort_unstable();
    let median = sizes[sizes.len() / 2];
    let percentile_90 = sizes[sizes.len() * 9 / 10];
    assert!(median <= 4 && percentile_90 <= 10, "the counterexamples are too long: {sizes:?}");
}

#[test]
#[ignore = "takes about a minute"]
fn the_linearizability_checker_agrees_with_the_oracle_on_100_000_histories_with_timeouts() {
    let may_have_written = |op: &Op| op.is_client() && op.kind == OpKind::Info && op.f != "read";
    let histories = (0..).map(|seed| (seed, generate(seed, OPERATIONS, random_registers)));
    let with_timeouts = histories.filter(|(_, history)| history.ops().iter().any(may_have_written));

    let mut invalid = 0;
    for (seed, history) in with_timeouts.take(100_000) {
        let labels = judge(&history).unwrap_or_else(|difference| panic!("seed {seed}: {difference}"));
        if labels == ["invalid"] {
            invalid += 1;
        }
    }
    assert!(invalid > 5_000, "only {invalid} histories are invalid");
}
