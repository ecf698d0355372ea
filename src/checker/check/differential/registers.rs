//! Differential test for lin-kv. The oracle tries every order of the operations on a key.

use rand::RngExt as _;

use super::generate::{Rng, Service, generate, one_of};
use super::{CheckReport as _, Verdict, run_differential};
use crate::check::SearchBudget;
use crate::check::linearizable::{self, KeyOutcome};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// Two registers that may return stale values.
pub(in super::super) struct Registers {
    held: [Option<i64>; 2],
    stale: f64,
    /// The probability that an operation times out.
    timeouts: f64,
}

/// Creates registers that misbehave with probability `stale`.
pub(in super::super) const fn registers(stale: f64) -> Registers {
    Registers { held: [None; 2], stale, timeouts: 0.1 }
}

fn pair(key: i64, value: Value) -> Value {
    Value::Vector(vec![Value::Int(key), value])
}

/// Flattens an operation's value into its integers, starting with the key.
pub(in super::super) fn numbers(value: &Value) -> Vec<Option<i64>> {
    let inner = |item: &Value| match item.items() {
        Some(items) => items.map(|item| item.as_int()).collect(),
        None => vec![item.as_int()],
    };
    value.items().into_iter().flatten().flat_map(|item| inner(&item)).collect()
}

impl Service for Registers {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        let key = one_of(rng, &[0, 0, 0, 1]);
        let [a, b] = [(); 2].map(|()| Value::Int(rng.random_range(0..3)));
        match rng.random_range(0..3) {
            0 => ("read", pair(key, Value::Nil)),
            1 => ("write", pair(key, a)),
            _ => ("cas", pair(key, Value::Vector(vec![a, b]))),
        }
    }

    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let numbers = numbers(requested);
        let key = numbers[0].expect("a key");
        let held = &mut self.held[usize::from(key == 1)];
        let times_out = rng.random_bool(self.timeouts);
        let happens = !times_out || rng.random_bool(0.5);
        let fits = f != "cas" || *held == numbers[1] || rng.random_bool(self.stale);
        if happens && fits && f != "read" && !rng.random_bool(self.stale) {
            *held = *numbers.last().expect("a value");
        }
        let wrong = rng.random_bool(self.stale).then(|| rng.random_range(0..4));
        match f {
            _ if times_out => (OpKind::Info, requested.clone()),
            "read" => (OpKind::Ok, pair(key, wrong.or(*held).map_or(Value::Nil, Value::Int))),
            _ if fits => (OpKind::Ok, requested.clone()),
            _ => (OpKind::Fail, requested.clone()),
        }
    }
}

/// A call as seen in a prefix of the history. `op` is its completion if it succeeded within the prefix, and otherwise
/// its invocation.
struct OracleCall<'a> {
    op: &'a Op,
    begin: usize,
    end: Option<usize>,
}

fn calls(history: &History, key: i64, until: usize) -> Vec<OracleCall<'_>> {
    let ops = history.ops();
    let begins = (0..=until).filter(|at| ops[*at].is_invocation() && numbers(&ops[*at].value)[0] == Some(key));
    let calls = begins.filter_map(|begin| match history.partner(begin).map(|end| (end, ops[end].kind)) {
        Some((_, OpKind::Fail)) => None,
        Some((end, OpKind::Ok)) if end <= until => Some(OracleCall { op: &ops[end], begin, end: Some(end) }),
        Some(_) | None => Some(OracleCall { op: &ops[begin], begin, end: None }),
    });
    calls.collect()
}

/// Returns whether the remaining calls can be linearized, starting from the register value `held`.
fn explained(left: &[&OracleCall<'_>], held: Option<i64>) -> bool {
    left.iter().all(|call| call.end.is_none())
        || left.iter().enumerate().any(|(index, call)| {
            let others: Vec<&OracleCall<'_>> = [&left[..index], &left[index + 1..]].concat();
            // A call cannot be ordered before a call that completed before it was invoked.
            let too_early = others.iter().any(|other| other.end.is_some_and(|end| end < call.begin));
            let values = numbers(&call.op.value);
            let then = match (&*call.op.f, &values[1..]) {
                ("read", [value]) if call.end.is_none() || value.is_none() || *value == held => Some(held),
                ("write", [value]) => Some(*value),
                ("cas", [from, to]) if *from == held => Some(*to),
                _ => None,
            };
            !too_early && then.is_some_and(|then| explained(&others, then))
        })
}

/// Returns the position of the first completion on `key` that cannot be linearized.
fn violation(history: &History, key: i64) -> Option<usize> {
    let ops = history.ops();
    let ends = (0..ops.len()).filter(|at| ops[*at].is_client() && ops[*at].kind == OpKind::Ok);
    ends.filter(|at| numbers(&ops[*at].value)[0] == Some(key)).find(|end| {
        let calls = calls(history, key, *end);
        !explained(&calls.iter().collect::<Vec<_>>(), None)
    })
}

/// For each key, the index of the first completion that cannot be linearized, if there is one.
type Violations = Vec<(Value, Option<u64>)>;

fn oracle(history: &History) -> Violations {
    let is_used = |key: &i64| history.ops().iter().any(|op| op.is_invocation() && numbers(&op.value)[0] == Some(*key));
    let violation = |key| violation(history, key).map(|at| history.ops()[at].index);
    [0, 1].into_iter().filter(is_used).map(|key| (Value::Int(key), violation(key))).collect()
}

/// Compares the checker's verdict and the first violation on each key with the oracle's.
fn judge(history: &History) -> Result<Vec<&'static str>, String> {
    let report =
        linearizable::check(history, &Value::Nil, &SearchBudget::default()).map_err(|problem| problem.to_string())?;
    let violation = |outcome: &KeyOutcome| match outcome {
        KeyOutcome::Linearizable(_) | KeyOutcome::Undecided(_) => None,
        KeyOutcome::Violation(violation) => Some(violation.op.index),
    };
    let found: Violations = report.keys.iter().map(|of| (of.key.clone(), violation(&of.outcome))).collect();
    let expected = oracle(history);
    let verdict = Verdict::from(expected.iter().all(|(_, violation)| violation.is_none()));
    if (report.verdict(), &found) == (verdict, &expected) {
        return Ok(vec![verdict.word()]);
    }
    Err(format!("found {found:?}, expected {expected:?}"))
}

/// The histories have fewer operations than this, because the oracle takes exponential time.
const OPERATIONS: usize = 18;

fn random_registers(rng: &mut Rng) -> Registers {
    Registers { timeouts: one_of(rng, &[0.1, 0.25, 0.4]), ..registers(one_of(rng, &[0.0, 0.0, 0.1, 0.3])) }
}

#[test]
fn the_linearizability_checker_agrees_with_the_oracle() {
    run_differential(OPERATIONS, random_registers, judge, &["valid", "invalid"]);
}

/// Returns the history of the operations whose invocations are at these positions.
fn restricted(history: &History, invocations: &[usize]) -> History {
    let mut positions: Vec<_> = invocations.iter().flat_map(|at| [Some(*at), history.partner(*at)]).flatten().collect();
    positions.sort_unstable();
    positions.dedup();
    positions.into_iter().map(|at| history.ops()[at].clone()).collect()
}

#[test]
fn a_counterexample_is_short_and_stays_invalid_whichever_other_operations_are_added() {
    let mut sizes = Vec::new();
    for seed in 0..600 {
        let history = generate(seed, if seed % 2 == 0 { OPERATIONS } else { 200 }, random_registers);
        let check = |history: &History| linearizable::check(history, &Value::Nil, &SearchBudget::default());
        let mut rng = <Rng as rand::SeedableRng>::seed_from_u64(seed);
        for of_key in check(&history).expect("well formed").keys {
            let KeyOutcome::Violation(found) = of_key.outcome else { continue };
            assert!(found.is_window_complete, "seed {seed}: {:#?}", found.window);
            sizes.push(found.window_invocations.len());
            let is_of_key = |(_, op): &(usize, &Op)| op.is_invocation() && numbers(&op.value)[0] == of_key.key.as_int();
            let others: Vec<_> = history.client_ops().filter(is_of_key).map(|(at, _)| at).collect();
            // A single hidden write is the most likely to explain the shown operations.
            let mut additions: Vec<_> = others.iter().map(|other| vec![*other]).collect();
            let shares = [0.0, 0.1, 0.1, 0.3, 0.3, 0.6, 0.9];
            additions.extend(shares.map(|share| others.iter().copied().filter(|_| rng.random_bool(share)).collect()));
            for added in additions {
                let part = restricted(&history, &[&found.window_invocations[..], &added].concat());
                let verdict = check(&part).expect("well formed").verdict();
                assert_eq!(verdict, Verdict::False, "seed {seed}, with {added:?}: {:#?}", found.window);
            }
        }
    }
    sizes.sort_unstable();
    assert!(sizes.len() > 100 && sizes[sizes.len() / 2] <= 4 && sizes[sizes.len() * 9 / 10] <= 10, "{sizes:?}");
}

#[test]
#[ignore = "takes about a minute"]
fn the_linearizability_checker_agrees_with_the_oracle_on_100_000_histories_with_timeouts() {
    let may_have_written = |op: &Op| op.is_client() && op.kind == OpKind::Info && op.f != "read";
    let histories = (0..).map(|seed| (seed, generate(seed, OPERATIONS, random_registers)));
    let mut invalid = 0;
    for (seed, history) in histories.filter(|(_, history)| history.ops().iter().any(may_have_written)).take(100_000) {
        let labels = judge(&history).unwrap_or_else(|difference| panic!("seed {seed}: {difference}"));
        invalid += usize::from(labels == ["invalid"]);
    }
    assert!(invalid > 5_000, "only {invalid} histories are invalid");
}
