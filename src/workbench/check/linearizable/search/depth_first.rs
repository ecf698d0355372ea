//! Depth-first search for a linearization, with memoization (Wing & Gong 1993, Lowe 2017).

use std::collections::HashSet;

use super::{
    Event, GaveUp, MAX_CONFIGS, MAX_STEPS, Open, SearchLimit, SearchOutcome, SearchState, StepBudget, Unlinearizable,
};
use crate::check::SearchBudget;
use crate::check::linearizable::calls::{RegisterCall, RegisterOp};

/// The open calls at a completion, in the order in which to try them.
struct OpenCalls {
    open: Open,
    bit: u128,
    order: Vec<usize>,
}

/// An event, together with the precomputed data that the search needs to process it.
enum SearchEvent {
    Begin { read: Option<u32>, call: usize, bit: u128 },
    End(Box<OpenCalls>),
}

/// A backtracking point: a configuration just before a completion, and how many open calls have been tried from it.
struct Branch {
    at: usize,
    state: SearchState,
    tried: usize,
}

/// Searches for a linearization that begins in `start`.
pub(super) fn search(
    calls: &[RegisterCall],
    events: &[Event],
    start: SearchState,
    budget: &SearchBudget,
) -> SearchOutcome {
    let gave_up = |at, bound| SearchOutcome::GaveUp(GaveUp::at(events, at, bound));
    let Some((search_events, last_open)) = search_events(calls, events) else { return gave_up(0, SearchLimit::Open) };
    let mut seen: HashSet<(usize, u32, u128)> = HashSet::new();
    let mut steps = StepBudget { left: budget.steps(MAX_STEPS), budget };
    let mut stuck: (usize, Vec<SearchState>) = (0, Vec::new());
    let mut branches = Vec::new();
    let mut next = Some((0, start));
    loop {
        if let Some((from, state)) = next.take() {
            let (at, state) = advance(&search_events, from, state);
            let Some(SearchEvent::End(ending)) = search_events.get(at) else {
                return SearchOutcome::Linearizable(last_open.configs(&[state]));
            };
            if seen.insert((at, state.value, state.done)) {
                if at > stuck.0 {
                    stuck = (at, Vec::new());
                }
                if at == stuck.0 {
                    stuck.1.push(SearchState { done: state.done & !ending.bit, ..state });
                }
                if seen.len() > MAX_CONFIGS {
                    return gave_up(stuck.0, SearchLimit::Configs);
                }
                branches.push(Branch { at, state, tried: 0 });
            }
        }
        let Some(branch) = branches.last_mut() else { break };
        let SearchEvent::End(ending) = &search_events[branch.at] else {
            unreachable!("the search branches only at completions")
        };
        let Some(slot) = ending.order.get(branch.tried) else {
            branches.pop();
            continue;
        };
        branch.tried += 1;
        if let Err(bound) = steps.spend() {
            return gave_up(stuck.0, bound);
        }
        next = ending.open.step(calls, branch.state, *slot).map(|state| (branch.at, state));
    }
    let (at, states) = stuck;
    let (SearchEvent::End(ending), Event::End(call)) = (&search_events[at], events[at]) else {
        unreachable!("the search can only get stuck at a completion");
    };
    SearchOutcome::Violation(Unlinearizable {
        call,
        frontier: ending.open.configs(&states),
        has_unwritten_value: false,
    })
}

/// Advances to the next completion of a call that is not linearized, or past the last event.
fn advance(search_events: &[SearchEvent], mut at: usize, mut state: SearchState) -> (usize, SearchState) {
    while let Some(event) = search_events.get(at) {
        match event {
            SearchEvent::Begin { read, call, bit } => {
                if *read == Some(state.value) {
                    state.done |= bit;
                    state.last = Some(*call);
                }
            }
            SearchEvent::End(ending) if state.done & ending.bit != 0 => state.done &= !ending.bit,
            SearchEvent::End(_) => break,
        }
        at += 1;
    }
    (at, state)
}

/// Precomputes the data for each event, and also returns the calls that are still open at the end. Returns `None` if
/// too many calls are open at once.
fn search_events(calls: &[RegisterCall], events: &[Event]) -> Option<(Vec<SearchEvent>, Open)> {
    let mut open = Open::default();
    let mut search_events = Vec::with_capacity(events.len());
    for event in events {
        match *event {
            Event::Begin(call) => {
                let bit = open.begin(calls, call)?;
                let read = if let RegisterOp::Read(value) = calls[call].effect { Some(value) } else { None };
                search_events.push(SearchEvent::Begin { read, call, bit });
            }
            Event::End(call) => {
                let slot = open.slot(call);
                let mut order: Vec<usize> = (0..open.slots.len()).filter(|slot| open.slots[*slot].is_some()).collect();
                // Try the completing call first, then the others in completion order, and unacknowledged calls last.
                let urgency = |slot: &usize| open.slots[*slot].and_then(|call| calls[call].completion);
                order.sort_by_key(|other| (*other != slot, urgency(other).is_none(), urgency(other)));
                search_events.push(SearchEvent::End(Box::new(OpenCalls { open: open.clone(), bit: 1 << slot, order })));
                open.slots[slot] = None;
            }
        }
    }
    Some((search_events, open))
}
