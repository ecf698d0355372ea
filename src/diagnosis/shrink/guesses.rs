//! The likeliest small plans of a failure. In real time a run takes many seconds, so a search only tries these, side by
//! side.

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::ScenarioStep;

use super::edits::{Class, SMALL, changed, operations, retain, with_steps, without_faults};
use super::order::Complexity;
use super::reproduction::Reproduction;
use super::times::with_less_idle_time;
use crate::margin::with_margin;

/// The time between two steps of a guess. It keeps their order on a busy machine.
const SPACING: Duration = Duration::from_millis(200);

/// The maximum number of guesses. A usual machine carries this many runs at once.
pub const MAX_GUESSES: usize = 16;

/// Returns the guesses, simplest first.
pub(super) fn smaller_tests(Reproduction { plan, listed, operations: facts, .. }: &Reproduction) -> Vec<TestConfig> {
    let all: Vec<_> = operations(plan).collect();
    let cited: Vec<_> = (0..all.len()).filter(|index| facts[*index].is_cited).take(SMALL).collect();
    let mut selections = vec![cited.clone()];
    selections.extend(cited.first().into_iter().chain(cited.last()).map(|index| vec![*index]));
    // A hang or a crash may need the request before the one that shows it.
    selections.extend(cited.first().filter(|first| **first > 0).map(|first| vec![first - 1, *first]));
    let of_cited = selections.len();
    selections.extend([1, 2, 3, 5, SMALL].map(|count| (0..count.min(all.len())).collect()));

    let faults: Vec<_> = plan.scenario.steps().iter().filter(|step| Class::of(step) == Class::Fault).collect();
    let calm = without_faults(plan);
    let mut guesses = Vec::new();
    for (position, selection) in selections.iter().enumerate().filter(|(_, it)| !it.is_empty()) {
        // The operation may have met the last fault before it, or a message that it caused may have met the next one.
        let next = faults.partition_point(|fault| fault.at <= all[selection[0]].at);
        let near = faults.iter().take(next + 1).skip(next.saturating_sub(1)).filter(|_| position < of_cited);
        for fault in near.map(Some).chain([None]) {
            let steps = fault.into_iter().chain(selection.iter().map(|index| &all[*index]));
            let spaced = steps.zip(1..).map(|(step, nth)| ScenarioStep { at: SPACING * nth, ..(*step).clone() });
            guesses.push(with_steps(&calm, spaced));
        }
    }
    let only_cited = retain(listed, Class::Operation, |index| cited.contains(&index));
    let [_, _, shorter, ..] = with_less_idle_time(&only_cited);
    let finish = |guess: &TestConfig| {
        changed(&with_margin(guess), |test| (test.rules.checks_progress, test.has_short_recovery) = (false, false))
    };
    let mut distinct: Vec<TestConfig> = Vec::new();
    for guess in [shorter].iter().chain(&guesses).map(finish) {
        if distinct.len() < MAX_GUESSES && guess.scenario.operations() > 0 && !distinct.contains(&guess) {
            distinct.push(guess);
        }
    }
    distinct.sort_by_key(Complexity::of);
    distinct
}
