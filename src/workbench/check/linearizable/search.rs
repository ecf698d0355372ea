//! Searches for a linearization: an order of the calls that respects real time and explains their results.
//!
//! The algorithm is just-in-time linearization (Lowe, *Testing for linearizability*, 2017). It walks through the
//! invocations and completions while maintaining the set of possible configurations. A configuration consists of the
//! register's value and the set of open (invoked but not completed) calls that are already linearized. A call does not
//! have to be linearized until it completes. The search is exhaustive, and exponential only in the number of open
//! calls.
//!
//! Three rules prune configurations:
//!
//! - An open read is linearized as soon as the register holds the value that the read returns.
//! - Among identical unacknowledged calls, the earliest is linearized first.
//! - If two configurations differ only in which unacknowledged calls they have linearized, and one set of calls
//!   contains the other, the configuration with the larger set is dropped.
//!
//! If there are still too many configurations, a depth-first search tries them one at a time, which is fast when a
//! linearization exists.

mod depth_first;

use std::collections::{HashMap, HashSet, VecDeque};
use std::fmt::{self, Display};

use thiserror::Error;

use super::calls::{RegisterCall, RegisterOp};
use crate::check::SearchBudget;

/// The maximum number of open calls on one key, limited by the width of the `u128` masks. Maelstrom stays well below
/// this limit, because it retires a key once 20 processes have used it.
pub(super) const MAX_OPEN: usize = 128;
/// The maximum number of configurations in memory. This many take about 100 MB.
pub(super) const MAX_CONFIGS: usize = 1 << 20;
/// The step limit per key, about ten seconds of work. The breadth-first and depth-first searches each get this many
/// steps. A deadline lifts the limit only for the depth-first search, which often succeeds where the breadth-first
/// search does not.
pub(super) const MAX_STEPS: u64 = 8_000_000;
/// The number of steps between deadline checks, about one millisecond of work.
const STEPS_PER_DEADLINE_CHECK: u64 = 1 << 10;
/// The step limit for computing the configurations that precede a read of an unwritten value. These configurations only
/// add detail to the report and do not affect the verdict.
const MAX_PREFIX_STEPS: u64 = 200_000;

/// The limit that ended a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SearchLimit {
    /// Too many operations were open at once.
    #[error("more than {MAX_OPEN} operations on this key are concurrent, too many to search")]
    Open,
    /// Too many configurations were possible at once.
    #[error("more than {MAX_CONFIGS} configurations are possible at once, too many to search")]
    Configs,
    /// The step limit was reached.
    #[error("the search did not finish within {MAX_STEPS} steps")]
    Steps,
    /// The caller's deadline passed.
    #[error("the search timed out (raise the limit with --check-timeout SECONDS)")]
    Time,
}

/// The progress of a search that gave up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GaveUp {
    /// The limit that stopped the search.
    pub bound: SearchLimit,
    /// The number of acknowledged operations in the longest prefix that was linearized.
    pub done: usize,
    /// The number of acknowledged operations.
    pub all: usize,
}

impl Display for GaveUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bound, done, all } = self;
        write!(f, "{bound}")?;
        if *done > 0 {
            write!(f, "; it had linearized the first {done} of {all} acknowledged operations")?;
        }
        Ok(())
    }
}

impl GaveUp {
    fn at(events: &[Event], at: usize, bound: SearchLimit) -> Self {
        let ends = |events: &[Event]| events.iter().filter(|event| matches!(event, Event::End(_))).count();
        Self { bound, done: ends(&events[..at]), all: ends(events) }
    }

    /// Combines two searches of the same calls, keeping the greater progress and the limit that stopped `other`.
    fn and(self, other: Self) -> Self {
        Self { done: self.done.max(other.done), ..other }
    }
}

/// The steps and time that a search has left.
#[derive(Debug)]
struct StepBudget<'a> {
    left: u64,
    budget: &'a SearchBudget,
}

impl StepBudget<'_> {
    fn spend(&mut self) -> Result<(), SearchLimit> {
        self.left = self.left.checked_sub(1).ok_or(SearchLimit::Steps)?;
        if self.left.is_multiple_of(STEPS_PER_DEADLINE_CHECK) && self.budget.is_exhausted() {
            Err(SearchLimit::Time)
        } else {
            Ok(())
        }
    }
}

/// A possible configuration, for the report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Config {
    pub(super) state: u32,
    pub(super) last: Option<usize>,
    /// Open calls that have not been linearized yet.
    pub(super) pending: Vec<usize>,
}

/// A call that cannot be linearized before its completion.
#[derive(Debug)]
pub(super) struct Unlinearizable {
    pub(super) call: usize,
    /// The configurations possible just before the call completed. Empty if the call observed an unwritten value and
    /// the search of the preceding history gave up.
    pub(super) frontier: Vec<Config>,
    /// Whether the call observed a value that no call invoked by then could have written.
    pub(super) has_unwritten_value: bool,
}

/// The outcome of a search.
#[derive(Debug)]
pub(super) enum SearchOutcome {
    /// A linearization exists. Holds the final configurations.
    Linearizable(Vec<Config>),
    Violation(Unlinearizable),
    GaveUp(GaveUp),
}

/// The invocation or completion of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    Begin(usize),
    End(usize),
}

impl Event {
    pub(super) const fn call(self) -> usize {
        match self {
            Self::Begin(call) | Self::End(call) => call,
        }
    }
}

/// Returns the invocations and completions of `calls` in history order.
pub(super) fn events(calls: &[RegisterCall]) -> Vec<Event> {
    let mut events: Vec<(usize, Event)> = Vec::with_capacity(2 * calls.len());
    for (index, call) in calls.iter().enumerate() {
        events.push((call.invocation, Event::Begin(index)));
        events.extend(call.completion.map(|at| (at, Event::End(index))));
    }
    events.sort_unstable();
    events.into_iter().map(|(_, event)| event).collect()
}

/// Returns the index of the first completion that observed a value which no call invoked by then could have written.
fn first_unwritten_value(calls: &[RegisterCall], events: &[Event]) -> Option<usize> {
    let mut written = HashSet::from([0]);
    events.iter().position(|event| match (*event, calls[event.call()].effect) {
        (Event::Begin(_), RegisterOp::Write(value)) => {
            written.insert(value);
            false
        }
        (Event::Begin(_), RegisterOp::Cas(from, to)) => {
            // A cas from a value to itself cannot be the origin of that value.
            if from != to {
                written.insert(to);
            }
            false
        }
        (Event::End(_), RegisterOp::Read(observed) | RegisterOp::Cas(observed, _)) => !written.contains(&observed),
        (Event::Begin(_), RegisterOp::Read(_)) | (Event::End(_), RegisterOp::Write(_)) => false,
    })
}

/// The value of the register, the mask of linearized open calls, and the call that was linearized last.
#[derive(Debug, Clone, Copy)]
struct SearchState {
    value: u32,
    done: u128,
    last: Option<usize>,
}

/// A set of states with dominated states removed. State A dominates an otherwise equal state B if B has linearized a
/// superset of the unacknowledged calls that A has.
#[derive(Debug, Default)]
struct Frontier {
    states: Vec<SearchState>,
    used: HashMap<(u32, u128), Vec<u128>>,
}

impl Frontier {
    /// Adds a state unless it is dominated. `indeterminate` is the mask of unacknowledged calls.
    fn insert(&mut self, state: SearchState, indeterminate: u128) -> bool {
        let used = state.done & indeterminate;
        let competitors = self.used.entry((state.value, state.done & !indeterminate)).or_default();
        if competitors.iter().any(|competitor| competitor & used == *competitor) {
            return false;
        }
        competitors.retain(|competitor| used & competitor != used);
        competitors.push(used);
        self.states.push(state);
        true
    }

    /// Returns the states that are not dominated.
    fn into_states(mut self, indeterminate: u128) -> Vec<SearchState> {
        let used = &self.used;
        self.states.retain(|state| {
            let competitors = used.get(&(state.value, state.done & !indeterminate));
            competitors.is_some_and(|competitors| competitors.contains(&(state.done & indeterminate)))
        });
        self.states
    }
}

/// The open calls. Each occupies a slot, whose index is the call's bit in the masks.
#[derive(Debug, Clone, Default)]
struct Open {
    slots: Vec<Option<usize>>,
    /// The mask of slots that hold unacknowledged calls.
    indeterminate: u128,
}

/// A breadth-first search for a linearization of one register's calls.
pub(super) struct LinearizationSearch<'a> {
    open: Open,
    steps: StepBudget<'a>,
}

impl<'a> LinearizationSearch<'a> {
    /// Creates a search that gives up after [`MAX_STEPS`] steps or at the deadline.
    pub(super) fn new(budget: &'a SearchBudget) -> Self {
        Self::within(MAX_STEPS, budget)
    }

    /// Creates a search that gives up after `left` steps or at the deadline.
    pub(super) fn within(left: u64, budget: &'a SearchBudget) -> Self {
        Self { open: Open::default(), steps: StepBudget { left, budget } }
    }

    /// Searches for a linearization of all calls, starting from the register's initial value.
    pub(super) fn run(mut self, calls: &[RegisterCall]) -> SearchOutcome {
        let events = events(calls);
        // Without this shortcut, the search would have to try every order to rule out an unwritten value.
        let Some(at) = first_unwritten_value(calls, &events) else {
            return self.run_from_initial_value(calls, &events);
        };
        self.steps.left = self.steps.left.min(MAX_PREFIX_STEPS);
        let frontier = match self.run_from_initial_value(calls, &events[..at]) {
            SearchOutcome::Linearizable(frontier) => frontier,
            SearchOutcome::GaveUp(_) => Vec::new(),
            earlier @ SearchOutcome::Violation(_) => return earlier,
        };
        SearchOutcome::Violation(Unlinearizable { call: events[at].call(), frontier, has_unwritten_value: true })
    }

    fn run_from_initial_value(mut self, calls: &[RegisterCall], events: &[Event]) -> SearchOutcome {
        let start = SearchState { value: 0, done: 0, last: None };
        let breadth_first = match self.walk(calls, events, vec![start]) {
            SearchOutcome::GaveUp(breadth_first)
                if matches!(breadth_first.bound, SearchLimit::Configs | SearchLimit::Steps) =>
            {
                breadth_first
            }
            found @ (SearchOutcome::Linearizable(_) | SearchOutcome::Violation(_) | SearchOutcome::GaveUp(_)) => {
                return found;
            }
        };
        match depth_first::search(calls, events, start, self.steps.budget) {
            SearchOutcome::GaveUp(depth_first) => SearchOutcome::GaveUp(breadth_first.and(depth_first)),
            found @ (SearchOutcome::Linearizable(_) | SearchOutcome::Violation(_)) => found,
        }
    }

    /// Searches for a linearization of `events` from an unknown starting state. The register may hold any value ID
    /// below `values`, and each call in `open` may already be linearized.
    pub(super) fn run_from_any_state(
        mut self,
        calls: &[RegisterCall],
        events: &[Event],
        values: u32,
        open: &[usize],
    ) -> SearchOutcome {
        let mut masks = vec![0];
        for call in open {
            let Some(bit) = self.open.begin(calls, *call) else {
                return SearchOutcome::GaveUp(GaveUp::at(events, 0, SearchLimit::Open));
            };
            if calls[*call].completion.is_none() {
                continue;
            }
            if calls[*call].effect.is_read() {
                for mask in &mut masks {
                    *mask |= bit;
                }
            } else {
                masks.extend(masks.clone().into_iter().map(|mask| mask | bit));
            }
        }
        let start =
            (0..values).flat_map(|value| masks.iter().map(move |done| SearchState { value, done: *done, last: None }));
        let start = start.collect();
        self.walk(calls, events, start)
    }

    fn walk(&mut self, calls: &[RegisterCall], events: &[Event], start: Vec<SearchState>) -> SearchOutcome {
        let mut states = start;
        for (at, event) in events.iter().enumerate() {
            let gave_up = |bound| SearchOutcome::GaveUp(GaveUp::at(events, at, bound));
            match *event {
                Event::Begin(call) => {
                    let Some(bit) = self.open.begin(calls, call) else { return gave_up(SearchLimit::Open) };
                    if let RegisterOp::Read(value) = calls[call].effect {
                        for state in states.iter_mut().filter(|state| state.value == value) {
                            state.done |= bit;
                            state.last = Some(call);
                        }
                    }
                }
                Event::End(call) => {
                    let slot = self.open.slot(call);
                    let bit = 1 << slot;
                    match self.end(calls, &states, bit) {
                        Ok(next) if next.is_empty() => {
                            let frontier = self.open.configs(&states);
                            return SearchOutcome::Violation(Unlinearizable {
                                call,
                                frontier,
                                has_unwritten_value: false,
                            });
                        }
                        Ok(next) => states = next,
                        Err(bound) => return gave_up(bound),
                    }
                    self.open.slots[slot] = None;
                }
            }
        }
        SearchOutcome::Linearizable(self.open.configs(&states))
    }

    /// Returns the successor states in which the call at `bit` is linearized, linearizing as few other calls as
    /// possible.
    fn end(
        &mut self,
        calls: &[RegisterCall],
        states: &[SearchState],
        bit: u128,
    ) -> Result<Vec<SearchState>, SearchLimit> {
        let (mut explored, mut ended) = (Frontier::default(), Frontier::default());
        let mut queue = VecDeque::new();
        for state in states {
            if state.done & bit != 0 {
                ended.insert(SearchState { done: state.done & !bit, ..*state }, self.open.indeterminate);
            } else if explored.insert(*state, self.open.indeterminate) {
                queue.push_back(*state);
            }
        }
        while let Some(state) = queue.pop_front() {
            for slot in 0..self.open.slots.len() {
                let Some(next) = self.open.step(calls, state, slot) else { continue };
                self.steps.spend()?;
                if next.done & bit != 0 {
                    ended.insert(SearchState { done: next.done & !bit, ..next }, self.open.indeterminate);
                } else if explored.insert(next, self.open.indeterminate) {
                    queue.push_back(next);
                }
            }
            if explored.states.len() + ended.states.len() > MAX_CONFIGS {
                return Err(SearchLimit::Configs);
            }
        }
        Ok(ended.into_states(self.open.indeterminate))
    }
}

impl Open {
    fn begin(&mut self, calls: &[RegisterCall], call: usize) -> Option<u128> {
        let slot = self.slots.iter().position(Option::is_none).unwrap_or(self.slots.len());
        if slot == MAX_OPEN {
            return None;
        }
        if slot == self.slots.len() {
            self.slots.push(None);
        }
        self.slots[slot] = Some(call);
        let bit = 1 << slot;
        if calls[call].completion.is_none() {
            self.indeterminate |= bit;
        } else {
            self.indeterminate &= !bit;
        }
        Some(bit)
    }
    fn slot(&self, call: usize) -> usize {
        self.slots.iter().position(|open| *open == Some(call)).expect("a call completes after its invocation")
    }

    /// Linearizes the call in `slot`, followed by every open read of the resulting value. Returns `None` if the step is
    /// illegal or pruned.
    fn step(&self, calls: &[RegisterCall], state: SearchState, slot: usize) -> Option<SearchState> {
        let call = self.slots[slot].filter(|_| state.done & (1 << slot) == 0)?;
        let effect = calls[call].effect;
        if effect.is_read() {
            return None;
        }
        let value = effect.apply(state.value)?;
        let is_indeterminate = self.indeterminate & (1 << slot) != 0;
        let mut next = SearchState { value, done: state.done | (1 << slot), last: Some(call) };
        for (other_slot, other) in self.slots.iter().enumerate() {
            let Some(other) = other.filter(|_| next.done & (1 << other_slot) == 0) else { continue };
            if calls[other].effect == RegisterOp::Read(value) {
                next.done |= 1 << other_slot;
                next.last = Some(other);
            }
            let is_earlier_indeterminate =
                is_indeterminate && other < call && self.indeterminate & (1 << other_slot) != 0;
            if is_earlier_indeterminate && calls[other].effect == effect {
                return None;
            }
        }
        let useless = is_indeterminate && value == state.value;
        (!useless).then_some(next)
    }

    fn configs(&self, states: &[SearchState]) -> Vec<Config> {
        let config = |state: &SearchState| {
            let open = self.slots.iter().enumerate().filter(|(slot, _)| state.done & (1 << slot) == 0);
            Config { state: state.value, last: state.last, pending: open.filter_map(|(_, call)| *call).collect() }
        };
        states.iter().map(config).collect()
    }
}
