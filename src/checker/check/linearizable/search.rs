//! Searches for a linearization: an order of the calls that respects real time and that a [`Model`] accepts.
//!
//! The algorithm is depth-first just-in-time linearization with memoization (Lowe, *Testing for linearizability*,
//! 2017). It walks through the completions, and linearizes calls only when it reaches the completion of a call that is
//! not linearized yet. A configuration consists of the next completion, the model's state, the open acknowledged calls
//! that are already linearized, and the timed-out calls that are used. The search is exact: it finds a linearization of
//! every prefix that has one, so the furthest completion that an exhausted search reached is the first violation.
//!
//! # Pools
//!
//! A timed-out call may take effect once at any time after its invocation, or never. It has no completion, so no call
//! has to follow it. Two timed-out calls with equal operations are therefore interchangeable once both are invoked, and
//! any linearization can be rewritten to use them in invocation order. Such calls form a pool, and a configuration only
//! counts how many calls of each pool are used. A configuration that has used fewer calls can make every move that an
//! otherwise equal configuration can make.
//!
//! # Pruning
//!
//! Each rule skips a move only if a move that is not skipped gets at least as far.
//!
//! 1. An open read is linearized as soon as it is legal. A read does not change the state, and every call that must
//!    precede an open call is already linearized, so moving the read forward keeps a linearization valid.
//! 2. Among required open calls with equal operations, the call that completes first is linearized first. Swapping two
//!    such calls changes no state, and leaves the call with the later deadline for later.
//! 3. A call is optional if the search may reach its goal without it, as with a timed-out call. Except at its own
//!    completion, an optional call is linearized only if it can lead to a state that an open call requires, directly or
//!    through a chain of timed-out calls. Otherwise the next call that matters overwrites its result, and it can be
//!    left out. Likewise, a move is skipped after a chain if it has the same result without that chain.
//! 4. The chains that start in one configuration do not enter a state twice. If the state is on the current chain, the
//!    second visit has only used more calls. If an earlier chain failed in that state without any shortage, using other
//!    calls cannot help. A state that failed with a shortage may be entered again, and so may the states behind it.
//! 5. The memo records each failed configuration with its shortages: the pools that ran out in the search from there,
//!    and how many of their calls must be used for that to happen again. A later visit is skipped only if it has used
//!    at least as many calls of those pools. No other pool restricted the first visit, so the later visit has no new
//!    move. Configurations inside a chain are not recorded, because rules 3 and 4 make their failure depend on the
//!    chain.
//!
//! # Windows
//!
//! Exhausting the search means revisiting the whole history before a violation. When the search is stuck, it therefore
//! also searches windows that end at the furthest completion. A window assumes nothing about the earlier history: it
//! starts in any state, each call that is open at its start may already be linearized, and no timed-out call is used
//! yet. The end of every linearization is a linearization of the window, so a window without one proves the violation.
//! It is enough to start in the states that the window's acknowledged calls require, plus any one state: the first such
//! call either requires the state or overwrites it, and timed-out calls before it can be left out.
//!
//! The time is exponential in the worst case. If the search reaches a [`SearchLimit`], it has proved nothing.

mod depth_first;
mod memo;
mod schedule;

use std::fmt::{self, Display};

use depth_first::{DepthFirst, Progress};
use schedule::Schedule;
use thiserror::Error;

use super::model::{Call, Model};
use crate::check::SearchBudget;

/// The maximum number of acknowledged calls that may be open at once, limited by the width of the `u128` masks.
/// Timed-out calls do not count.
pub(super) const MAX_OPEN: usize = 128;
/// The maximum number of entries in the memo of one search. This many fill a hash table of 2^21 buckets, which takes
/// about 70 MB for a register. At most two searches exist at once: one of the history and one of a window.
const MAX_MEMO_ENTRIES: usize = 1_800_000;
/// The step limit per key if the caller sets no deadline, up to about ten seconds of work.
const MAX_STEPS: u64 = 50_000_000;
/// The number of steps between deadline checks, a fraction of a millisecond of work.
const STEPS_PER_DEADLINE_CHECK: u64 = 1 << 10;
/// The number of steps without progress after which the search first tries to refute a window. Most dead ends in a
/// valid history take fewer.
const MIN_STALL_STEPS: u64 = 1 << 12;
/// A step count that no search reaches.
const NEVER_PAUSE: u64 = u64::MAX;

/// The limit that ended a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SearchLimit {
    /// Too many acknowledged operations were open at once.
    #[error("more than {MAX_OPEN} acknowledged operations on this key are concurrent, too many to search")]
    Open,
    /// The memo filled up without any progress.
    #[error("the search reached its memory limit of {MAX_MEMO_ENTRIES} entries")]
    Memory,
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
    pub limit: SearchLimit,
    /// The number of acknowledged operations in the longest prefix that was linearized.
    pub linearized: usize,
    /// The number of acknowledged operations.
    pub acknowledged: usize,
}

impl Display for GaveUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { limit, linearized, acknowledged } = self;
        write!(f, "{limit}")?;
        if *linearized > 0 {
            write!(f, "; it had linearized the first {linearized} of {acknowledged} acknowledged operations")?;
        }
        Ok(())
    }
}

/// The steps, time and memory that a search may use.
#[derive(Debug)]
pub(super) struct StepBudget<'a> {
    spent: u64,
    max_steps: u64,
    max_memo_entries: usize,
    /// The value of `spent` at which to check the deadline next.
    next_check: u64,
    deadline: &'a SearchBudget,
}

impl<'a> StepBudget<'a> {
    /// Creates the budget for deciding one key: until the deadline if there is one, and otherwise [`MAX_STEPS`] steps.
    pub(super) const fn new(deadline: &'a SearchBudget) -> Self {
        Self::within(deadline.steps(MAX_STEPS), deadline)
    }

    /// Creates a budget that ends after `max_steps` steps or at the deadline.
    pub(super) const fn within(max_steps: u64, deadline: &'a SearchBudget) -> Self {
        Self { spent: 0, max_steps, max_memo_entries: MAX_MEMO_ENTRIES, next_check: STEPS_PER_DEADLINE_CHECK, deadline }
    }

    /// Fails if the steps or the time have run out. Polls the deadline only every [`STEPS_PER_DEADLINE_CHECK`] steps.
    fn check(&mut self) -> Result<(), SearchLimit> {
        if self.spent >= self.max_steps {
            return Err(SearchLimit::Steps);
        }
        if self.spent >= self.next_check {
            if self.deadline.is_exhausted() {
                return Err(SearchLimit::Time);
            }
            self.next_check = self.spent + STEPS_PER_DEADLINE_CHECK;
        }
        Ok(())
    }
}

/// A possible configuration, for the report. Calls are identified by their index in the input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Config<S> {
    pub(super) state: S,
    /// The call that was linearized last.
    pub(super) last: Option<usize>,
    /// Open calls that have not been linearized yet, in invocation order.
    pub(super) pending: Vec<usize>,
}

/// The outcome of a search.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SearchOutcome<S> {
    /// A linearization exists, and ends in this configuration.
    Linearizable(Config<S>),
    /// The history cannot be linearized up to the completion of the call with this index.
    Violation(usize),
    GaveUp(GaveUp),
}

/// The configurations that are possible just before a call completes.
#[derive(Debug)]
pub(super) struct Frontier<S> {
    /// The first distinct configurations that were found.
    pub(super) sample: Vec<Config<S>>,
    /// The states of all configurations, or `None` if the budget ended before all were found.
    pub(super) states: Option<Vec<S>>,
}

/// Searches for a linearization of `calls`, which must be in invocation order. A violation names the first call to
/// complete that cannot be linearized.
pub(super) fn linearize<M: Model>(
    model: &M,
    calls: &[Call<M::Op>],
    mut budget: StepBudget<'_>,
) -> SearchOutcome<M::State> {
    let schedule = Schedule::new(model, calls);
    let acknowledged_count = schedule.acknowledged.len();
    let mut search = DepthFirst::new(&schedule, schedule.searchable);
    let limit = match decide(&schedule, &mut search, &mut budget) {
        Ok(Some(config)) if schedule.searchable == acknowledged_count => return SearchOutcome::Linearizable(config),
        // Only a prefix was searched, because too many calls are open after it.
        Ok(Some(_)) => SearchLimit::Open,
        Ok(None) => return SearchOutcome::Violation(schedule.acknowledged[search.furthest].call),
        Err(limit) => limit,
    };
    SearchOutcome::GaveUp(GaveUp { limit, linearized: search.furthest, acknowledged: acknowledged_count })
}

/// Runs `search` until it has a result: the final configuration, or `None` if there is no linearization. Fails if the
/// search hits a limit first.
///
/// The search runs in rounds. After a round without progress, the same number of steps is spent on trying to prove a
/// violation from the most recent calls alone, and the next round is twice as long. Progress resets both the length of
/// a round and how far back those attempts look.
fn decide<M: Model>(
    schedule: &Schedule<'_, M>,
    search: &mut DepthFirst<'_, M>,
    budget: &mut StepBudget<'_>,
) -> Result<Option<Config<M::State>>, SearchLimit> {
    let mut steps = MIN_STALL_STEPS;
    let mut lookback = 1;
    loop {
        let furthest_before = search.furthest;
        match search.run(budget, budget.spent + steps)? {
            Progress::Reached(config) => return Ok(Some(config)),
            Progress::Exhausted => return Ok(None),
            Progress::Paused => {}
        }

        if search.furthest > furthest_before {
            steps = MIN_STALL_STEPS;
            lookback = 1;
            continue;
        }
        let is_refuted = refute(schedule, search.furthest, &mut lookback, steps, budget);
        if is_refuted {
            return Ok(None);
        }
        steps *= 2;
    }
}

/// Spends up to `steps` steps on ever longer windows that end with the completion of the acknowledged call `stuck`, and
/// returns whether one of them has no linearization.
///
/// A window includes `lookback` completions before the invocation of that call. This number doubles after each
/// linearizable window, and the caller keeps `lookback` so that its next attempt does not repeat those windows.
fn refute<M: Model>(
    schedule: &Schedule<'_, M>,
    stuck: usize,
    lookback: &mut usize,
    steps: u64,
    budget: &mut StepBudget<'_>,
) -> bool {
    let pause_at = budget.spent + steps;
    while let Some(first) = schedule.acknowledged[stuck].first_open.checked_sub(*lookback) {
        let since = schedule.acknowledged[first].completion;
        let Some(mut window) = DepthFirst::window(schedule, since, stuck + 1) else { break };
        match window.run(budget, pause_at) {
            Ok(Progress::Exhausted) => return true,
            Ok(Progress::Reached(_)) => *lookback *= 2,
            // If the steps or the time have run out, the main search reports that as soon as it resumes.
            Ok(Progress::Paused) | Err(_) => break,
        }
    }
    false
}

/// Explores the configurations that are possible just before `calls[call]` completes. Returns up to `max_sample`
/// distinct ones, and the states of all of them. The states are `None` if the search hit a limit, or if the call is not
/// in the searchable part of the history.
pub(super) fn frontier<M: Model>(
    model: &M,
    calls: &[Call<M::Op>],
    call: usize,
    max_sample: usize,
    mut budget: StepBudget<'_>,
) -> Frontier<M::State> {
    let schedule = Schedule::new(model, calls);
    let searchable = &schedule.acknowledged[..schedule.searchable];
    let Some(goal) = searchable.iter().position(|other| other.call == call) else {
        return Frontier { sample: Vec::new(), states: None };
    };

    let mut search = DepthFirst::new(&schedule, goal);
    let mut sample: Vec<Config<M::State>> = Vec::new();
    let mut states = Vec::new();
    loop {
        // Each run resumes the search, and finds another way to the goal.
        let config = match search.run(&mut budget, NEVER_PAUSE) {
            Ok(Progress::Reached(config)) => config,
            Ok(Progress::Exhausted) => return Frontier { sample, states: Some(states) },
            Ok(Progress::Paused) | Err(_) => return Frontier { sample, states: None },
        };

        if !states.contains(&config.state) {
            states.push(config.state);
        }
        let is_equivalent = |other: &Config<M::State>| other.state == config.state && other.pending == config.pending;
        if sample.len() < max_sample && !sample.iter().any(is_equivalent) {
            sample.push(config);
        }
    }
}

#[cfg(test)]
mod tests;
