//! Compares the search with an unpruned search on dense random histories of two models, and tests its limits.

use std::assert_matches;
use std::collections::HashSet;

use chacha20::ChaCha8Rng;
use rand::{RngExt as _, SeedableRng as _};

use super::super::calls::{Register, RegisterOp};
use super::*;

/// A counter modulo 4 that describes none of its operations, so the search has only its step function.
struct Counter;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum CounterOp {
    Add(u32),
    Double,
    Read(u32),
}

impl Model for Counter {
    type State = u32;
    type Op = CounterOp;

    fn initial(&self) -> u32 {
        0
    }

    fn step(&self, state: u32, op: CounterOp) -> Option<u32> {
        match op {
            CounterOp::Add(amount) => Some((state + amount) % STATES),
            CounterOp::Double => Some(2 * state % STATES),
            CounterOp::Read(value) => (value == state).then_some(state),
        }
    }
}

/// The number of states that the random histories of either model use.
const STATES: u32 = 4;

fn counter_op(rng: &mut ChaCha8Rng) -> CounterOp {
    let value = rng.random_range(0..STATES);
    [CounterOp::Add(value), CounterOp::Double, CounterOp::Read(value), CounterOp::Read(value)][rng.random_range(0..4)]
}

fn register_op(rng: &mut ChaCha8Rng) -> RegisterOp {
    let a = rng.random_range(0..STATES);
    let b = rng.random_range(0..STATES);
    [RegisterOp::Read(a), RegisterOp::Write(a), RegisterOp::Cas(a, b), RegisterOp::Cas(a, b)][rng.random_range(0..4)]
}

/// Generates calls with random results. Many time out, so that long prefixes are linearizable until the pools run out.
fn random_calls<Op>(rng: &mut ChaCha8Rng, op: fn(&mut ChaCha8Rng) -> Op) -> Vec<Call<Op>> {
    let count: usize = rng.random_range(1..18);
    let max_length = rng.random_range(1..9);
    let early_timeouts = rng.random_range(0.0..0.8);

    let mut calls = Vec::new();
    for index in 0..count {
        // Positions are distinct because the remainder identifies the call.
        let end = (index + rng.random_range(0..max_length)) * (count + 1) + index + 1;
        let timeouts = if 2 * index < count { early_timeouts } else { early_timeouts / 4.0 };
        let completion = if rng.random_bool(timeouts) { None } else { Some(end) };
        calls.push(Call { effect: op(rng), invocation: index * (count + 1), completion });
    }
    calls
}

/// A configuration of the unpruned search.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct UnprunedConfig {
    state: u32,
    /// One bit for each linearized call.
    done: u32,
}

impl UnprunedConfig {
    fn has_linearized(self, call: usize) -> bool {
        self.done & (1 << call) != 0
    }

    fn after(self, call: usize, state: u32) -> Self {
        Self { state, done: self.done | (1 << call) }
    }
}

/// Returns every configuration in which a window can start at position `since`.
fn window_starts<Op>(calls: &[Call<Op>], since: usize) -> Vec<UnprunedConfig> {
    let mut configs: Vec<_> = (0..STATES).map(|state| UnprunedConfig { state, done: 0 }).collect();
    for (index, call) in calls.iter().enumerate().filter(|(_, call)| call.invocation < since) {
        let linearized: Vec<_> = configs.iter().map(|config| config.after(index, config.state)).collect();
        match call.completion {
            Some(completion) if completion < since => configs = linearized,
            Some(_) => configs.extend(linearized),
            None => {}
        }
    }
    configs
}

/// Returns the first call that cannot be linearized, by computing every configuration at every completion. With
/// `since`, the search starts at that position in any state, and any calls invoked earlier may be linearized already.
fn first_violation<M: Model<State = u32>>(model: &M, calls: &[Call<M::Op>], since: Option<usize>) -> Option<usize> {
    let mut configs = match since {
        Some(since) => window_starts(calls, since),
        None => vec![UnprunedConfig { state: model.initial(), done: 0 }],
    };
    let mut completions: Vec<_> =
        (0..calls.len()).filter_map(|index| Some((calls[index].completion?, index))).collect();
    completions.sort_unstable();
    completions.retain(|(position, _)| *position >= since.unwrap_or(0));

    for (position, completing) in completions {
        // Add every configuration that the calls invoked so far can lead to.
        let mut seen: HashSet<_> = configs.iter().copied().collect();
        let mut next = 0;
        while let Some(&config) = configs.get(next) {
            next += 1;
            for (index, call) in calls.iter().enumerate() {
                if call.invocation >= position || config.has_linearized(index) {
                    continue;
                }
                let Some(state) = model.step(config.state, call.effect) else { continue };
                let successor = config.after(index, state);
                if seen.insert(successor) {
                    configs.push(successor);
                }
            }
        }

        configs.retain(|config| config.has_linearized(completing));
        if configs.is_empty() {
            return Some(completing);
        }
    }
    None
}

/// Checks the outcome, the frontier and the windows of one history per seed against [`first_violation`].
fn compare<M: Model<State = u32, Op: fmt::Debug>>(model: &M, op: fn(&mut ChaCha8Rng) -> M::Op, seeds: u64) {
    let deadline = SearchBudget::default();
    let budget = || StepBudget::new(&deadline);
    let mut violations = 0;
    for seed in 0..seeds {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let calls = random_calls(&mut rng, op);
        let found = match linearize(model, &calls, budget()) {
            SearchOutcome::Linearizable(_) => None,
            SearchOutcome::Violation(call) => Some(call),
            SearchOutcome::GaveUp(gave_up) => panic!("seed {seed}: {gave_up}"),
        };
        assert_eq!(found, first_violation(model, &calls, None), "seed {seed}: {calls:?}");

        if let Some(call) = found {
            violations += 1;
            let states = frontier(model, &calls, call, 1, budget()).states.expect("a short history is exhausted");
            let is_illegal = |state: &u32| model.step(*state, calls[call].effect).is_none();
            assert!(!states.is_empty() && states.iter().all(is_illegal), "seed {seed}: {calls:?}");
        }

        // A window is linearizable exactly if it ends before its first violation.
        let since = calls[rng.random_range(0..calls.len())].end();
        let window_violation = first_violation(model, &calls, Some(since));
        let schedule = Schedule::new(model, &calls);
        let mut is_linearizable = true;
        for (index, completing) in schedule.acknowledged.iter().enumerate() {
            is_linearizable &= window_violation != Some(completing.call);
            let Some(mut window) = DepthFirst::window(&schedule, since, index + 1) else { continue };
            let is_reached = matches!(window.run(&mut budget(), NEVER_PAUSE), Ok(Progress::Reached(_)));
            assert_eq!(is_reached, is_linearizable, "seed {seed}, from {since} to completion {index}: {calls:?}");
        }
    }
    assert!((seeds / 10..seeds * 9 / 10).contains(&violations), "{violations} of {seeds} histories are invalid");
}

#[test]
fn pruning_changes_no_result_for_a_register() {
    compare(&Register, register_op, 500);
}

#[test]
fn a_model_needs_only_a_step_function() {
    compare(&Counter, counter_op, 200);
}

#[test]
#[ignore = "takes about a minute"]
fn pruning_changes_no_result_in_100_000_histories_of_each_model() {
    compare(&Register, register_op, 100_000);
    compare(&Counter, counter_op, 100_000);
}

#[test]
fn a_state_is_entered_by_another_chain_if_the_first_chain_used_a_call_that_is_needed_later() {
    use RegisterOp::{Cas, Read, Write};
    // The first read needs a chain through 1 or through 2. The second read decides which of them was possible.
    for later in [1, 2] {
        let timed_out = [Cas(0, 1), Cas(0, 2), Cas(1, 3), Cas(2, 3), Cas(3, 4)].map(|op| (op, false));
        let acknowledged = [Read(4), Write(later), Read(3)].map(|op| (op, true));
        let call = |((effect, is_acknowledged), index): ((_, bool), usize)| Call {
            effect,
            invocation: 2 * index,
            completion: is_acknowledged.then_some(2 * index + 1),
        };
        let calls: Vec<_> = timed_out.into_iter().chain(acknowledged).zip(0..).map(call).collect();
        let outcome = linearize(&Register, &calls, StepBudget::new(&SearchBudget::default()));
        assert_matches!(outcome, SearchOutcome::Linearizable(_), "{later}");
    }
}

/// Returns `rounds` rounds of `writes` concurrent writes. Each round ends with a read of the write that completed
/// first, which the search finds only after trying the subsets of the other writes.
fn concurrent_writes(rounds: usize, writes: u32) -> Vec<Call<RegisterOp>> {
    let mut calls = Vec::new();
    let length = writes as usize;
    for start in (0..rounds).map(|round| round * (2 * length + 2)) {
        for (value, invocation) in (1..=writes).zip(start..) {
            calls.push(Call { effect: RegisterOp::Write(value), invocation, completion: Some(invocation + length) });
        }
        let invocation = start + 2 * length;
        calls.push(Call { effect: RegisterOp::Read(1), invocation, completion: Some(invocation + 1) });
    }
    calls
}

#[test]
fn a_full_memo_is_cleared_while_the_search_advances_and_otherwise_ends_the_search() {
    let deadline = SearchBudget::default();
    let budget = || StepBudget { max_memo_entries: 300, ..StepBudget::new(&deadline) };
    let advancing = linearize(&Register, &concurrent_writes(50, 5), budget());
    assert_matches!(advancing, SearchOutcome::Linearizable(_));
    let stuck = linearize(&Register, &concurrent_writes(1, 12), budget());
    assert_eq!(stuck, SearchOutcome::GaveUp(GaveUp { limit: SearchLimit::Memory, linearized: 12, acknowledged: 13 }));
}

#[test]
fn a_search_without_enough_steps_proves_nothing() {
    let (deadline, calls) = (SearchBudget::default(), concurrent_writes(1, 12));
    let budget = || StepBudget::within(1_000, &deadline);
    let gave_up = GaveUp { limit: SearchLimit::Steps, linearized: 12, acknowledged: 13 };
    assert_eq!(linearize(&Register, &calls, budget()), SearchOutcome::GaveUp(gave_up));
    assert_eq!(frontier(&Register, &calls, 12, 1, budget()).states, None);
}
