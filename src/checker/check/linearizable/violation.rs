//! Runs the search on one register, and collects the facts about a violation that the report needs.

use std::collections::HashSet;

use super::MAX_LISTED;
use super::calls::{Event, Register, RegisterCall, RegisterOp, events};
use super::model::Model as _;
use super::search::{self, Frontier, SearchOutcome, StepBudget};
use crate::check::SearchBudget;

/// The step limit for a search that only adds detail to a violation which is already proved.
const MAX_DETAIL_STEPS: u64 = 500_000;
/// The additional steps per call that such a search gets, so that it can pass through a long history.
const DETAIL_STEPS_PER_CALL: u64 = 20;

/// A call that cannot be linearized before its completion.
#[derive(Debug)]
pub(super) struct Unlinearizable {
    pub(super) call: usize,
    /// The configurations possible just before the call completed.
    pub(super) frontier: Frontier<u32>,
    /// Whether the call observed a value that no call invoked by then could have written.
    pub(super) has_unwritten_value: bool,
}

impl Unlinearizable {
    /// Collects the facts about a violation that [`decide`] found.
    pub(super) fn new(calls: &[RegisterCall], call: usize, budget: &SearchBudget) -> Self {
        let frontier = search::frontier(&Register, calls, call, MAX_LISTED, detail_budget(calls, budget));
        Self { call, frontier, has_unwritten_value: first_unwritten_value(calls) == Some(call) }
    }

    /// Returns the sorted IDs of the values that the register could have held just before the call completed. Returns
    /// nothing if the budget ended before all were found.
    pub(super) fn possible_states(&self) -> Vec<u32> {
        let mut states = self.frontier.states.clone().unwrap_or_default();
        states.sort_unstable();
        states
    }
}

/// Decides whether the calls on one register are linearizable. If a call observed an unwritten value, the verdict is
/// certain, and only a short search looks for an earlier violation.
pub(super) fn decide(calls: &[RegisterCall], budget: &SearchBudget) -> SearchOutcome<u32> {
    let Some(unwritten) = first_unwritten_value(calls) else {
        return search::linearize(&Register, calls, StepBudget::new(budget));
    };
    match search::linearize(&Register, calls, detail_budget(calls, budget)) {
        SearchOutcome::Linearizable(_) => unreachable!("no order explains an unwritten value"),
        SearchOutcome::Violation(first) => SearchOutcome::Violation(first),
        SearchOutcome::GaveUp(_) => SearchOutcome::Violation(unwritten),
    }
}

/// Returns the budget for a search of `calls` that does not affect the verdict.
pub(super) const fn detail_budget<'a>(calls: &[RegisterCall], budget: &'a SearchBudget) -> StepBudget<'a> {
    StepBudget::within(MAX_DETAIL_STEPS + DETAIL_STEPS_PER_CALL * calls.len() as u64, budget)
}

/// Returns the first call to complete that observed a value which no call invoked by then could have written.
fn first_unwritten_value(calls: &[RegisterCall]) -> Option<usize> {
    let mut written = HashSet::from([Register.initial()]);
    for event in events(calls) {
        match event {
            Event::Begin(call) => match calls[call].effect {
                // A cas from a value to itself cannot be the origin of that value.
                RegisterOp::Cas(from, to) if from == to => {}
                RegisterOp::Write(value) | RegisterOp::Cas(_, value) => {
                    written.insert(value);
                }
                RegisterOp::Read(_) => {}
            },
            Event::End(call) => {
                if calls[call].effect.observes().is_some_and(|value| !written.contains(&value)) {
                    return Some(call);
                }
            }
        }
    }
    None
}
