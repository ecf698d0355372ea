//! The depth-first search. The parent module explains the numbered rules and why they are correct.

use super::super::model::{Access, Model};
use super::memo::{Memo, Point, Shortage};
use super::schedule::Schedule;
use super::{Config, SearchLimit, StepBudget};

/// A way to leave a configuration.
#[derive(Debug, Clone, Copy)]
enum Move {
    /// Linearize the acknowledged call with this index.
    Call(usize),
    /// Linearize the earliest unused call of this pool.
    Pool(usize),
    /// Assume that the completing call was linearized before the window began.
    Skip,
}

/// A configuration on the current path.
struct Frame<S> {
    point: Point<S>,
    /// The call that was linearized last, as an index into the input.
    last: Option<usize>,
    /// The pool that the move into this frame used.
    pool: Option<usize>,
    /// The index of the frame at which the current chain of timed-out calls began. Outside a chain, this is the frame's
    /// own index.
    origin: usize,
    /// The length of [`DepthFirst::moves`] before this frame added its moves.
    moves_base: usize,
    /// The length of [`DepthFirst::chain_states`] before this frame added its state.
    chain_base: usize,
    /// Whether the frame has added its optional moves, which it does only after the required moves have failed.
    has_listed_optional: bool,
    /// The conditions on which the failure of the moves tried so far depends, sorted by pool.
    shortages: Vec<Shortage>,
}

/// The reason why [`DepthFirst::run`] returned.
pub(super) enum Progress<S> {
    /// The search linearized every call that completes before the goal. Running it again looks for another way.
    Reached(Config<S>),
    /// No configurations are left.
    Exhausted,
    /// The search used the steps that it was given, and can be resumed.
    Paused,
}

/// A resumable search for a linearization of the calls that complete before a goal.
pub(super) struct DepthFirst<'a, M: Model> {
    schedule: &'a Schedule<'a, M>,
    /// The first completion to search.
    first: usize,
    /// The completion at which the search stops.
    goal: usize,
    /// Calls invoked before this history position may have been linearized before the search began.
    since: usize,
    /// The start states that have not been tried yet.
    starts: Vec<M::State>,
    path: Vec<Frame<M::State>>,
    /// The untried moves of all frames. The last is tried next.
    moves: Vec<Move>,
    /// For each origin on the path, the states that its chains must not enter again (rule 4).
    chain_states: Vec<M::State>,
    /// For each pool, the number of calls that the path has linearized.
    used: Vec<usize>,
    /// The queue of state IDs for [`Self::list_optional_moves`], and whether each state ID is in that queue.
    wanted: Vec<usize>,
    is_wanted: Vec<bool>,
    memo: Memo<M::State>,
    /// The value of `furthest` when the memo was last cleared.
    cleared_at: usize,
    /// The furthest completion reached. The calls that complete before it have a linearization.
    pub(super) furthest: usize,
}

impl<'a, M: Model> DepthFirst<'a, M> {
    /// Creates a search from the model's initial state up to completion `goal`.
    pub(super) fn new(schedule: &'a Schedule<'a, M>, goal: usize) -> Self {
        assert!(goal <= schedule.searchable, "the open calls are listed up to the goal");
        Self {
            schedule,
            first: 0,
            goal,
            since: 0,
            starts: vec![schedule.model.initial()],
            path: Vec::new(),
            moves: Vec::new(),
            chain_states: Vec::new(),
            used: vec![0; schedule.pools.len()],
            wanted: Vec::new(),
            is_wanted: vec![false; schedule.states.len()],
            memo: Memo::new(),
            cleared_at: 0,
            furthest: 0,
        }
    }

    /// Creates a search of the window from history position `since` up to completion `goal`, which assumes nothing
    /// about the earlier history. Returns `None` if the start states cannot be enumerated.
    pub(super) fn window(schedule: &'a Schedule<'a, M>, since: usize, goal: usize) -> Option<Self> {
        let first = schedule.acknowledged[..goal].partition_point(|call| call.completion < since);
        let still_open = schedule.open(goal.checked_sub(1)?).map(|(_, call)| call);
        let mut required = Vec::new();
        for call in schedule.acknowledged[first..goal].iter().chain(still_open) {
            match call.access {
                Access::Transition(from, _) => required.push(from),
                Access::Overwrite(_) => {}
                Access::General => return None,
            }
        }
        required.sort_unstable();
        required.dedup();
        let mut search = Self { first, since, cleared_at: first, furthest: first, ..Self::new(schedule, goal) };
        search.starts.extend(required.into_iter().map(|id| schedule.states[id]));
        Some(search)
    }

    /// Continues the search until it has a result or `budget` has counted `pause_at` steps in total.
    pub(super) fn run(
        &mut self,
        budget: &mut StepBudget<'_>,
        pause_at: u64,
    ) -> Result<Progress<M::State>, SearchLimit> {
        while budget.spent < pause_at {
            budget.check()?;
            budget.spent += 1;
            let Some(frame) = self.path.last_mut() else {
                let Some(state) = self.starts.pop() else { return Ok(Progress::Exhausted) };
                let earlier = self.schedule.open(self.first).filter(|(_, call)| call.invocation < self.since);
                let done = earlier.filter(|(_, call)| call.is_read()).fold(0, |done, (_, call)| done | call.bit);
                match self.enter(Point { at: self.first, state, done }, None, None, budget) {
                    Some(config) => return Ok(Progress::Reached(config)),
                    None => continue,
                }
            };
            if self.moves.len() > frame.moves_base {
                if let Some(config) = self.try_next_move(budget) {
                    return Ok(Progress::Reached(config));
                }
            } else if frame.has_listed_optional {
                self.backtrack(budget.max_memo_entries)?;
            } else {
                frame.has_listed_optional = true;
                self.list_optional_moves(budget);
            }
        }
        Ok(Progress::Paused)
    }

    fn top(&self) -> &Frame<M::State> {
        self.path.last().expect("moves belong to a frame")
    }

    /// Returns the state after `op` in the top frame, unless `op` is illegal there or rule 3 excludes it.
    fn step(&self, op: M::Op) -> Option<M::State> {
        let (model, frame) = (self.schedule.model, self.top());
        let state = model.step(frame.point.state, op)?;
        let is_in_chain = frame.origin + 1 < self.path.len();
        (!is_in_chain || model.step(self.path[frame.origin].point.state, op) != Some(state)).then_some(state)
    }

    /// Makes the next move of the top frame. Returns the configuration if the move reaches the goal.
    fn try_next_move(&mut self, budget: &mut StepBudget<'_>) -> Option<Config<M::State>> {
        let schedule = self.schedule;
        let next = self.moves.pop().expect("the caller checked that a move is left");
        let &Frame { point, last, origin, .. } = self.top();
        match next {
            Move::Skip => self.enter(
                Point { done: point.done | schedule.acknowledged[point.at].bit, ..point },
                last,
                None,
                budget,
            ),
            Move::Call(index) => {
                let call = &schedule.acknowledged[index];
                let state = self.step(call.op)?;
                self.enter(Point { state, done: point.done | call.bit, ..point }, Some(call.call), None, budget)
            }
            Move::Pool(pool) => {
                let (state, used) = (self.step(schedule.pools[pool].op)?, self.used[pool]);
                if self.chain_states[self.path[origin].chain_base..].contains(&state) {
                    return None;
                }
                if !schedule.has_more_than(pool, used, point.at) {
                    inherit(&mut self.path, &[Shortage { pool, used }], None);
                    return None;
                }
                self.used[pool] += 1;
                let depth = self.path.len();
                let config =
                    self.enter(Point { state, ..point }, Some(schedule.pools[pool].calls[used]), Some(pool), budget);
                if self.path.len() == depth {
                    self.used[pool] -= 1;
                }
                config
            }
        }
    }

    /// Advances from `point` to the next choice and pushes a frame for it, unless it is known to fail. Returns the
    /// configuration instead if it reaches the goal.
    fn enter(
        &mut self,
        moved: Point<M::State>,
        mut last: Option<usize>,
        pool: Option<usize>,
        budget: &mut StepBudget<'_>,
    ) -> Option<Config<M::State>> {
        let point = self.advance(moved, &mut last);
        self.furthest = self.furthest.max(point.at);
        if point.at == self.goal {
            let config = self.config(&point, last);
            budget.spent += (self.used.len() + config.pending.len()) as u64;
            return Some(config);
        }
        for shortages in self.memo.failures(&point) {
            budget.spent += u64::from(!shortages.is_empty());
            if shortages.iter().all(|shortage| self.used[shortage.pool] >= shortage.used) {
                inherit(&mut self.path, shortages, pool);
                return None;
            }
        }
        let is_in_chain = pool.is_some() && point == moved;
        self.path.push(Frame {
            point,
            last,
            pool,
            origin: if is_in_chain { self.top().origin } else { self.path.len() },
            moves_base: self.moves.len(),
            chain_base: self.chain_states.len(),
            has_listed_optional: false,
            shortages: Vec::new(),
        });
        self.chain_states.push(point.state);
        self.list_required_moves(&point, is_in_chain);
        None
    }

    /// Linearizes the open reads that are legal (rule 1), and passes the completions of linearized calls.
    fn advance(&self, mut point: Point<M::State>, last: &mut Option<usize>) -> Point<M::State> {
        let schedule = self.schedule;
        loop {
            let mut latest_read = None;
            for (_, call) in schedule.open(point.at) {
                if call.is_read() && point.done & call.bit == 0 && schedule.model.step(point.state, call.op).is_some() {
                    point.done |= call.bit;
                    latest_read = latest_read.max(Some(call.call));
                }
            }
            *last = latest_read.or(*last);
            if point.at == self.goal || point.done & schedule.acknowledged[point.at].bit == 0 {
                return point;
            }
            point.done &= !schedule.acknowledged[point.at].bit;
            point.at += 1;
        }
    }

    /// Returns whether the search may reach its goal without linearizing the acknowledged call with this index.
    fn is_optional(&self, index: usize) -> bool {
        index >= self.goal || self.schedule.acknowledged[index].invocation < self.since
    }

    /// Adds the moves for the completing call and for the open calls that are not optional. The completing call is
    /// tried first, then the calls that make it legal, then the others in completion order.
    fn list_required_moves(&mut self, point: &Point<M::State>, is_in_chain: bool) {
        let (schedule, base) = (self.schedule, self.moves.len());
        let (model, completing) = (schedule.model, &schedule.acknowledged[point.at]);
        let mut preferred = base;
        for (index, call) in schedule.open(point.at) {
            if point.done & call.bit != 0 || self.is_optional(index) {
                continue;
            }
            let Some(state) = model.step(point.state, call.op) else { continue };
            let is_equal =
                |listed: &Move| matches!(listed, Move::Call(other) if schedule.acknowledged[*other].op == call.op);
            if self.moves[base..].iter().any(is_equal) {
                continue; // Rule 2.
            }
            if index == point.at || model.step(state, completing.op).is_some() {
                self.moves.insert(preferred, Move::Call(index));
                preferred += 1;
            } else {
                self.moves.push(Move::Call(index));
            }
        }
        self.moves[base..].reverse();
        if self.is_optional(point.at) {
            self.moves.push(Move::Call(point.at));
            self.moves.extend((!is_in_chain).then_some(Move::Skip));
        }
    }

    /// Adds the moves for the optional and timed-out calls that can lead to a state which an open call requires
    /// (rule 3). Timed-out calls are tried last, because they stay useful forever, and short chains before long ones.
    fn list_optional_moves(&mut self, budget: &mut StepBudget<'_>) {
        let (schedule, point, base) = (self.schedule, self.top().point, self.moves.len());
        let pending = schedule.open(point.at).filter(|(_, call)| point.done & call.bit == 0);
        let mut is_general = schedule.has_general_pool;
        for (index, call) in pending.clone() {
            match call.access {
                Access::Transition(from, _) if !(call.is_read() && self.is_optional(index)) => {
                    self.want(from, point.state);
                }
                Access::Transition(..) | Access::Overwrite(_) => {}
                Access::General => is_general = true,
            }
        }
        let is_invoked = |pool: &usize| schedule.has_more_than(*pool, 0, point.at);
        if is_general {
            self.moves.extend((0..schedule.pools.len()).take_while(is_invoked).map(Move::Pool));
            budget.spent += (self.moves.len() - base) as u64;
        } else {
            let mut next = 0;
            while let Some(&target) = self.wanted.get(next) {
                next += 1;
                // A transition is tried before an overwrite, which is more useful later because it is always legal.
                let first = self.moves.len();
                for pool in schedule.producers[target].iter().copied().take_while(is_invoked) {
                    budget.spent += 1;
                    match schedule.pools[pool].access {
                        Access::Transition(from, _) if schedule.states[from] == point.state => {
                            self.moves.insert(first, Move::Pool(pool));
                        }
                        Access::Transition(from, _) => self.want(from, point.state),
                        Access::Overwrite(_) | Access::General => self.moves.push(Move::Pool(pool)),
                    }
                }
            }
        }
        for (index, call) in pending {
            let is_wanted = match call.access {
                Access::Overwrite(to) | Access::Transition(_, to) => is_general || self.is_wanted[to],
                Access::General => true,
            };
            if is_wanted && index != point.at && self.is_optional(index) {
                self.moves.insert(base, Move::Call(index));
            }
        }
        for id in self.wanted.drain(..) {
            self.is_wanted[id] = false;
        }
        self.moves[base..].reverse();
    }

    /// Queues the state with this ID, unless it is queued already or is the current state.
    fn want(&mut self, id: usize, current: M::State) {
        if !self.is_wanted[id] && self.schedule.states[id] != current {
            self.is_wanted[id] = true;
            self.wanted.push(id);
        }
    }

    /// Pops the top frame, whose moves have all failed, and records the failure (rules 4 and 5).
    fn backtrack(&mut self, max_memo_entries: usize) -> Result<(), SearchLimit> {
        let frame = self.path.pop().expect("the caller checked that a frame is left");
        let is_origin = frame.origin == self.path.len();
        if is_origin || !frame.shortages.is_empty() {
            self.chain_states.truncate(frame.chain_base);
        }
        if let Some(pool) = frame.pool {
            self.used[pool] -= 1;
        }
        inherit(&mut self.path, &frame.shortages, frame.pool);
        if is_origin {
            self.memo.insert(&frame.point, &frame.shortages);
        }
        if self.memo.entries() >= max_memo_entries {
            // Forgetting failures only costs time, and a search that is advancing rarely needs the old ones.
            if self.cleared_at == self.furthest {
                return Err(SearchLimit::Memory);
            }
            (self.memo, self.cleared_at) = (Memo::new(), self.furthest);
        }
        Ok(())
    }

    /// Describes `point` for the report.
    fn config(&self, point: &Point<M::State>, last: Option<usize>) -> Config<M::State> {
        let schedule = self.schedule;
        let now = schedule.acknowledged.get(point.at).map_or(usize::MAX, |call| call.completion);
        let open = schedule.open(point.at).filter(|(_, call)| point.done & call.bit == 0).map(|(_, call)| call.call);
        let unused = schedule.pools.iter().zip(&self.used).flat_map(|(pool, used)| &pool.calls[*used..]).copied();
        let mut pending: Vec<_> = open.chain(unused.filter(|call| schedule.calls[*call].invocation < now)).collect();
        pending.sort_unstable();
        Config { state: point.state, last, pending }
    }
}

/// Adds the shortages behind a failed move to the top frame of `path`. If the move used a call from `pool`, the frame
/// needs one fewer used call from that pool to fail in the same way.
fn inherit<S>(path: &mut [Frame<S>], shortages: &[Shortage], pool: Option<usize>) {
    let Some(Frame { shortages: known, .. }) = path.last_mut() else { return };
    for shortage in shortages {
        let used = shortage.used - usize::from(pool == Some(shortage.pool));
        match known.binary_search_by_key(&shortage.pool, |known| known.pool) {
            Ok(index) => known[index].used = known[index].used.max(used),
            Err(index) if used > 0 => known.insert(index, Shortage { used, ..*shortage }),
            Err(_) => {}
        }
    }
}
