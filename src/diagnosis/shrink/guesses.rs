//! The likeliest small plans of a failure. In real time a run takes many seconds, so a search only tries these, side by
//! side.

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::ScenarioStep;

use super::edits::{
    Class, SMALL_PLAN_OPERATIONS, operations, retain, with_steps, without_fault_free_period, without_faults,
};
use super::order::Complexity;
use super::reproduction::Reproduction;
use super::times::with_time_for_gossip;
use crate::margin::with_margin;

/// The time between two steps of a guess. It keeps their order on a busy machine.
const SPACING: Duration = Duration::from_millis(200);

/// The maximum number of guesses. A usual machine carries this many runs at once.
pub const MAX_GUESSES: usize = 16;

/// The numbers of leading operations that are tried without any fault.
const PREFIX_LENGTHS: [usize; 5] = [1, 2, 3, 5, SMALL_PLAN_OPERATIONS];

/// Returns the guesses, simplest first.
pub(super) fn smaller_tests(run: &Reproduction) -> Vec<TestConfig> {
    let mut guesses = Vec::new();
    for plan in small_plans(run) {
        let guess = without_fault_free_period(&with_margin(&plan));
        if guesses.len() < MAX_GUESSES && guess.scenario.operations() > 0 && !guesses.contains(&guess) {
            guesses.push(guess);
        }
    }
    guesses.sort_by_key(Complexity::of);
    guesses
}

/// Returns plans with few operations, in order of preference: the cited operations with all faults, selections of them
/// with one fault or none, and the first operations of the test.
fn small_plans(run: &Reproduction) -> Vec<TestConfig> {
    let operations: Vec<_> = operations(&run.plan).collect();
    let cited: Vec<_> =
        (0..operations.len()).filter(|index| run.operations[*index].is_cited).take(SMALL_PLAN_OPERATIONS).collect();
    let only_cited = retain(&run.listed, Class::Operation, |index| cited.contains(&index));
    let mut plans = vec![with_time_for_gossip(&only_cited)];

    let fault_free = without_faults(&run.plan);
    for indices in selections(&cited) {
        let selected: Vec<_> = indices.iter().map(|index| operations[*index]).collect();
        plans.extend(with_one_fault(&fault_free, &selected, &run.plan));
        plans.push(with_spaced_steps(&fault_free, selected));
    }

    for length in PREFIX_LENGTHS {
        plans.push(with_spaced_steps(&fault_free, operations.iter().copied().take(length)));
    }
    plans
}

/// Returns a variant of `fault_free` for each fault of the `recorded` plan around the first of the `operations`. Each
/// variant has only that fault, followed by the operations.
fn with_one_fault(fault_free: &TestConfig, operations: &[&ScenarioStep], recorded: &TestConfig) -> Vec<TestConfig> {
    let first = operations.first().expect("a selection has an operation");
    let starting_with = |fault| std::iter::once(fault).chain(operations.iter().copied());
    faults_around(recorded, first.at).map(|fault| with_spaced_steps(fault_free, starting_with(fault))).collect()
}

/// Returns non-empty lists of operations that may be enough for the failure, given the indices of the `cited` ones.
fn selections(cited: &[usize]) -> Vec<Vec<usize>> {
    let (Some(&first), Some(&last)) = (cited.first(), cited.last()) else { return Vec::new() };
    let mut selections = vec![cited.to_vec(), vec![first], vec![last]];
    // A hang or a crash may need the request before the one that shows it.
    if first > 0 {
        selections.push(vec![first - 1, first]);
    }
    selections
}

/// Returns the last fault up to the `start` of an operation, which the operation may have met, and the next fault,
/// which its messages may have met.
fn faults_around(plan: &TestConfig, start: Duration) -> impl Iterator<Item = &ScenarioStep> {
    let mut faults = plan.scenario.steps().iter().filter(|step| Class::of(step) == Class::Fault);
    let previous = faults.clone().rfind(|fault| fault.at <= start);
    let next = faults.find(|fault| fault.at > start);
    [previous, next].into_iter().flatten()
}

/// Returns the test with only these steps, in this order and [`SPACING`] apart.
fn with_spaced_steps<'a>(test: &TestConfig, steps: impl IntoIterator<Item = &'a ScenarioStep>) -> TestConfig {
    with_steps(test, steps.into_iter().zip(1..).map(|(step, nth)| ScenarioStep { at: SPACING * nth, ..step.clone() }))
}
