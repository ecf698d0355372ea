//! The depth-first search. The parent module explains the numbered rules and why they are correct.

use super::super::model::{Access, Model};
use super::memo::{Memo, Point, Shortage};
use super::schedule::{Acknowledged, Schedule};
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

/// The point to which a move leads, and the calls that lead there.
#[derive(Clone, Copy)]
struct MoveResult<S> {
    point: Point<S>,
    /// The call that was linearized last, as an index into the input.
    last: Option<usize>,
    /// The pool that the move used.
    pool: Option<usize>,
}

impl<S> Point<S> {
    /// Returns whether an open call is already linearized.
    const fn has_linearized<Op>(&self, call: &Acknowledged<Op>) -> bool {
        self.done & call.bit != 0
    }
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
    /// about the earlier history. Returns `None` if `goal` is 0, or if a call does not declare the state it requires.
    pub(super) fn window(schedule: &'a Schedule<'a, M>, since: usize, goal: usize) -> Option<Self> {
        let first = schedule.acknowledged[..goal].partition_point(|call| call.completion < since);
        let last = goal.checked_sub(1)?;
        let completed = &schedule.acknowledged[first..goal];
        let still_open = schedule.open(last).map(|(_, call)| call);

        // Besides the initial state, it is enough to start in the states that the calls of the window require.
        let mut required = Vec::new();
        for call in completed.iter().chain(still_open) {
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
                if let Some(config) = self.start_in(state, budget) {
                    return Ok(Progress::Reached(config));
                }
                continue;
            };

            // A frame tries its required moves, then its optional moves, and then fails.
            let has_untried_move = self.moves.len() > frame.moves_base;
            if has_untried_move {
                if let Some(config) = self.try_next_move(budget) {
                    return Ok(Progress::Reached(config));
                }
            } else if frame.has_listed_optional {
                self.backtrack();
                self.limit_memo(budget.max_memo_entries)?;
            } else {
                frame.has_listed_optional = true;
                self.list_optional_moves(budget);
            }
        }
        Ok(Progress::Paused)
    }

    /// Begins a new path in `state`. Returns the configuration if the path reaches the goal without any move.
    fn start_in(&mut self, state: M::State, budget: &mut StepBudget<'_>) -> Option<Config<M::State>> {
        let mut point = Point { completing: self.first, state, done: 0 };
        // A read that began before the window may have been linearized there. Assuming so rules out no other move.
        for (_, call) in self.schedule.open(self.first) {
            if call.invocation < self.since && call.is_read() {
                point.done |= call.bit;
            }
        }
        self.enter(MoveResult { point, last: None, pool: None }, budget)
    }

    fn top(&self) -> &Frame<M::State> {
        self.path.last().expect("moves belong to a frame")
    }

    /// Returns the state that results from applying `op` to the state of the top frame, or `None` if `op` is illegal.
    ///
    /// Also returns `None` if the path ends with a chain of timed-out calls, and `op` has the same result at the origin
    /// of that chain. Those calls would then be used up for nothing (rule 3).
    fn step(&self, op: M::Op) -> Option<M::State> {
        let model = self.schedule.model;
        let frame = self.top();
        let state = model.step(frame.point.state, op)?;
        let is_in_chain = frame.origin + 1 < self.path.len();
        if is_in_chain && model.step(self.path[frame.origin].point.state, op) == Some(state) {
            return None;
        }
        Some(state)
    }

    /// Pops the next untried move of the top frame and tries it. Returns the configuration if the move reaches the
    /// goal. `None` means that the search continues: the move was either rejected or has pushed a new frame.
    fn try_next_move(&mut self, budget: &mut StepBudget<'_>) -> Option<Config<M::State>> {
        let schedule = self.schedule;
        let next = self.moves.pop().expect("the caller checked that a move is left");
        let &Frame { mut point, last, .. } = self.top();
        match next {
            Move::Skip => {
                point.done |= schedule.acknowledged[point.completing].bit;
                self.enter(MoveResult { point, last, pool: None }, budget)
            }
            Move::Call(index) => {
                let call = &schedule.acknowledged[index];
                point.state = self.step(call.op)?;
                point.done |= call.bit;
                self.enter(MoveResult { point, last: Some(call.call), pool: None }, budget)
            }
            Move::Pool(pool) => self.try_pool(pool, budget),
        }
    }

    /// Linearizes the earliest unused call of `pool` if possible. Returns the configuration if that reaches the goal.
    fn try_pool(&mut self, pool: usize, budget: &mut StepBudget<'_>) -> Option<Config<M::State>> {
        let schedule = self.schedule;
        let state = self.step(schedule.pools[pool].op)?;
        let &Frame { point, origin, .. } = self.top();

        // The chains that start in one configuration do not enter a state twice (rule 4).
        let entered_states = &self.chain_states[self.path[origin].chain_base..];
        if entered_states.contains(&state) {
            return None;
        }
        let used = self.used[pool];
        if !schedule.has_more_than(pool, used, point.completing) {
            // The pool has run out, so a visit that has used fewer of its calls might succeed here (rule 5).
            inherit_shortages(&mut self.path, &[Shortage { pool, used }], None);
            return None;
        }

        let call = schedule.pools[pool].calls[used];
        let moved = MoveResult { point: Point { state, ..point }, last: Some(call), pool: Some(pool) };
        let depth_before = self.path.len();
        self.used[pool] += 1;
        let config = self.enter(moved, budget);
        // A new frame returns the call to its pool when it is popped. Without a frame, that must happen here.
        if self.path.len() == depth_before {
            self.used[pool] -= 1;
        }
        config
    }

    /// Continues after a move: applies all steps that need no choice, and updates `furthest`. Returns the configuration
    /// if that reaches the goal. Otherwise returns `None`, and pushes a frame unless the memo shows that it would fail.
    fn enter(&mut self, moved: MoveResult<M::State>, budget: &mut StepBudget<'_>) -> Option<Config<M::State>> {
        let MoveResult { mut last, pool, .. } = moved;
        let point = self.advance(moved.point, &mut last);
        self.furthest = self.furthest.max(point.completing);
        if point.completing == self.goal {
            let config = self.config(&point, last);
            // Building the configuration visits every pool and every pending call.
            budget.spent += (self.used.len() + config.pending.len()) as u64;
            return Some(config);
        }

        let is_known_to_fail = self.reuse_failure(&point, pool, budget);
        if is_known_to_fail {
            return None;
        }

        // A chain of timed-out calls lasts until an acknowledged call is linearized.
        let is_in_chain = pool.is_some() && point == moved.point;
        self.push_frame(MoveResult { point, last, pool }, is_in_chain);
        None
    }

    /// Returns whether the memo proves that the search fails from `point` (rule 5 of the parent module).
    ///
    /// A recorded failure applies if each pool that ran out then has at least as many used calls now. In that case, its
    /// shortages are added to the top frame. `pool` is the pool that the move to `point` used, if any.
    #[inline]
    fn reuse_failure(&mut self, point: &Point<M::State>, pool: Option<usize>, budget: &mut StepBudget<'_>) -> bool {
        for shortages in self.memo.failures(point) {
            // A point can have many conditional failures, so comparing one counts as a step.
            if !shortages.is_empty() {
                budget.spent += 1;
            }
            if shortages.iter().all(|shortage| self.used[shortage.pool] >= shortage.used) {
                inherit_shortages(&mut self.path, shortages, pool);
                return true;
            }
        }
        false
    }

    /// Pushes a frame onto the path, along with the moves that it tries first.
    ///
    /// `is_in_chain` means that the last move linearized only a timed-out call. The frame then inherits its parent's
    /// `origin`, the frame at which that chain of timed-out calls began. Any other frame is its own origin.
    fn push_frame(&mut self, advanced: MoveResult<M::State>, is_in_chain: bool) {
        let MoveResult { point, last, pool } = advanced;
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
        self.list_required_moves(&point);

        // An optional call that completes here began before the window. It is either linearized now, or skipped as
        // already linearized. Skipping needs no state, so a chain cannot help it.
        if self.is_optional(point.completing) {
            self.moves.push(Move::Call(point.completing));
            if !is_in_chain {
                self.moves.push(Move::Skip);
            }
        }
    }

    /// Applies the steps that need no choice: linearizes each open read that is legal (rule 1), and moves past each
    /// completion whose call is already linearized. Returns the goal, or the first point whose completing call is not
    /// linearized. If any read was linearized, sets `last` to the last such read.
    fn advance(&self, mut point: Point<M::State>, last: &mut Option<usize>) -> Point<M::State> {
        let schedule = self.schedule;
        loop {
            // These reads are legal in any order. The one that was invoked last counts as the last.
            let mut latest_read = None;
            for (_, call) in schedule.open(point.completing) {
                let is_pending_read = call.is_read() && !point.has_linearized(call);
                if is_pending_read && schedule.model.step(point.state, call.op).is_some() {
                    point.done |= call.bit;
                    latest_read = latest_read.max(Some(call.call));
                }
            }
            if latest_read.is_some() {
                *last = latest_read;
            }

            if point.completing == self.goal {
                return point;
            }
            let completing = &schedule.acknowledged[point.completing];
            if !point.has_linearized(completing) {
                return point;
            }
            // The call is no longer open, and a later call reuses its bit.
            point.done &= !completing.bit;
            point.completing += 1;
        }
    }

    /// Returns whether the search may reach its goal without linearizing the acknowledged call with this index.
    fn is_optional(&self, index: usize) -> bool {
        index >= self.goal || self.schedule.acknowledged[index].invocation < self.since
    }

    /// Pushes the moves for the open calls that are not optional. The completing call is tried first, then the calls
    /// that make it legal, then the others in completion order.
    fn list_required_moves(&mut self, point: &Point<M::State>) {
        let schedule = self.schedule;
        let completing_op = schedule.acknowledged[point.completing].op;
        let base = self.moves.len();

        // Build `moves[base..]` in the order of trying: the preferred calls, and then the others.
        let mut preferred_end = base;
        for (index, call) in schedule.open(point.completing) {
            if point.has_linearized(call) || self.is_optional(index) {
                continue;
            }
            let Some(state) = schedule.model.step(point.state, call.op) else { continue };
            // Among calls with equal operations, only the one that completes first is tried (rule 2).
            if self.has_call_with(&self.moves[base..], call.op) {
                continue;
            }

            let is_preferred = index == point.completing || schedule.model.step(state, completing_op).is_some();
            if is_preferred {
                self.moves.insert(preferred_end, Move::Call(index));
                preferred_end += 1;
            } else {
                self.moves.push(Move::Call(index));
            }
        }

        // `moves` is a stack, so the first move to try must end up on top.
        self.moves[base..].reverse();
    }

    /// Returns whether one of `moves` linearizes an acknowledged call whose operation is `op`.
    fn has_call_with(&self, moves: &[Move], op: M::Op) -> bool {
        moves.iter().any(|it| matches!(it, Move::Call(index) if self.schedule.acknowledged[*index].op == op))
    }

    /// Pushes the moves for the optional and timed-out calls that can lead to a *wanted* state: one that an open call
    /// requires (rule 3). Timed-out calls stay useful forever, so they go on the stack first and are tried last.
    fn list_optional_moves(&mut self, budget: &mut StepBudget<'_>) {
        let point = self.top().point;
        let are_requirements_known = self.want_required_states(&point);

        let wants_every_state = !are_requirements_known || self.schedule.has_general_pool;
        if wants_every_state {
            self.list_begun_pools(&point, budget);
        } else {
            self.list_wanted_pools(&point, budget);
        }
        self.list_optional_calls(&point, wants_every_state);
        self.clear_wanted();
    }

    /// Pushes a move for each pool that has an invoked call at `point`, with the oldest pool on top.
    fn list_begun_pools(&mut self, point: &Point<M::State>, budget: &mut StepBudget<'_>) {
        let schedule = self.schedule;
        let count = (0..schedule.pools.len()).take_while(|pool| schedule.has_begun(*pool, point.completing)).count();
        self.moves.extend((0..count).rev().map(Move::Pool));
        budget.spent += count as u64;
    }

    /// Pushes a move for each pending optional call that may result in a wanted state. The completing call is left out,
    /// because the frame has already tried it.
    fn list_optional_calls(&mut self, point: &Point<M::State>, wants_every_state: bool) {
        for (index, call) in self.schedule.open(point.completing) {
            if point.has_linearized(call) || index == point.completing || !self.is_optional(index) {
                continue;
            }
            let is_wanted = match call.access {
                Access::Overwrite(to) | Access::Transition(_, to) => wants_every_state || self.is_wanted[to],
                Access::General => true,
            };
            if is_wanted {
                self.moves.push(Move::Call(index));
            }
        }
    }

    /// Empties the queue of wanted states, whose memory all frames share.
    fn clear_wanted(&mut self) {
        for id in self.wanted.drain(..) {
            self.is_wanted[id] = false;
        }
    }

    /// Queues the states that the pending calls require. Returns false if some call does not state its requirement.
    fn want_required_states(&mut self, point: &Point<M::State>) -> bool {
        let mut are_all_known = true;
        for (index, call) in self.schedule.open(point.completing) {
            if point.has_linearized(call) {
                continue;
            }
            match call.access {
                // An optional read need not be linearized, and enables no other call.
                Access::Transition(..) if call.is_read() && self.is_optional(index) => {}
                Access::Transition(from, _) => self.want(from, point.state),
                Access::Overwrite(_) => {}
                Access::General => are_all_known = false,
            }
        }
        are_all_known
    }

    /// Pushes a move for each pool that is legal at `point` and starts a chain to a wanted state. Searches backward
    /// from the wanted states, breadth first, and queues the intermediate states as wanted, too.
    fn list_wanted_pools(&mut self, point: &Point<M::State>, budget: &mut StepBudget<'_>) {
        let base = self.moves.len();
        let mut next = 0;
        while let Some(&target) = self.wanted.get(next) {
            self.list_producers(target, point, budget);
            next += 1;
        }
        // The shortest chains were found first, and belong on top of the stack.
        self.moves[base..].reverse();
    }

    /// Appends a move for each legal pool that results in the state `target`, best first. If such a pool is legal only
    /// in another state, queues that state as wanted instead.
    fn list_producers(&mut self, target: usize, point: &Point<M::State>, budget: &mut StepBudget<'_>) {
        let schedule = self.schedule;
        let target_base = self.moves.len();
        for &pool in &schedule.producers[target] {
            // The pools are in invocation order, so the remaining ones have not begun either.
            if !schedule.has_begun(pool, point.completing) {
                break;
            }
            budget.spent += 1;
            match schedule.pools[pool].access {
                // A transition is tried before an overwrite, which is always legal and so more useful later.
                Access::Transition(from, _) if schedule.states[from] == point.state => {
                    self.moves.insert(target_base, Move::Pool(pool));
                }
                Access::Transition(from, _) => self.want(from, point.state),
                Access::Overwrite(_) | Access::General => self.moves.push(Move::Pool(pool)),
            }
        }
    }

    /// Queues the state with this ID, unless it is queued already or is the current state.
    fn want(&mut self, id: usize, current: M::State) {
        if !self.is_wanted[id] && self.schedule.states[id] != current {
            self.is_wanted[id] = true;
            self.wanted.push(id);
        }
    }

    /// Pops the top frame after all its moves have failed, and returns its timed-out call, if any, to the pool.
    ///
    /// The frame's shortages (the pools that ran out below it) are passed on to its parent. The failure is also stored
    /// in the memo, unless the frame is inside a chain of timed-out calls (rules 4 and 5).
    fn backtrack(&mut self) {
        let frame = self.path.pop().expect("the caller checked that a frame is left");
        let is_origin = frame.origin == self.path.len();
        // A state that failed without a shortage stays closed to the other chains from the same origin.
        if is_origin || !frame.shortages.is_empty() {
            self.chain_states.truncate(frame.chain_base);
        }
        if let Some(pool) = frame.pool {
            self.used[pool] -= 1;
        }

        inherit_shortages(&mut self.path, &frame.shortages, frame.pool);
        // A failure inside a chain depends on that chain, so it cannot be reused.
        if is_origin {
            self.memo.insert(&frame.point, &frame.shortages);
        }
    }

    /// Clears the memo if it is full. Fails if the search has not advanced since the memo was last cleared.
    fn limit_memo(&mut self, max_memo_entries: usize) -> Result<(), SearchLimit> {
        if self.memo.entries() >= max_memo_entries {
            // Forgetting failures only costs time, and a search that is advancing rarely needs the old ones.
            if self.cleared_at == self.furthest {
                return Err(SearchLimit::Memory);
            }
            self.memo = Memo::new();
            self.cleared_at = self.furthest;
        }
        Ok(())
    }

    /// Builds the configuration at `point` for the report, including the pending calls: those that are invoked but not
    /// linearized. `last` is the index of the call that was linearized last.
    fn config(&self, point: &Point<M::State>, last: Option<usize>) -> Config<M::State> {
        let schedule = self.schedule;
        let mut pending = Vec::new();
        for (_, call) in schedule.open(point.completing) {
            if !point.has_linearized(call) {
                pending.push(call.call);
            }
        }

        // An unused timed-out call is pending once it is invoked. After the last completion, all of them count.
        let now = schedule.acknowledged.get(point.completing).map_or(usize::MAX, |call| call.completion);
        for (pool, &used) in schedule.pools.iter().zip(&self.used) {
            pending.extend(pool.calls[used..].iter().filter(|call| schedule.calls[**call].invocation < now));
        }
        pending.sort_unstable();
        Config { state: point.state, last, pending }
    }
}

/// Merges the shortages that made a move fail into the top frame of `path`, keeping the higher count for each pool.
///
/// A shortage is the condition that at least `used` calls of a pool are used. If the move itself took a call from
/// `pool`, the count for that pool is one lower in the frame before the move.
fn inherit_shortages<S>(path: &mut [Frame<S>], shortages: &[Shortage], pool: Option<usize>) {
    let Some(frame) = path.last_mut() else { return };
    for shortage in shortages {
        let used = if pool == Some(shortage.pool) { shortage.used - 1 } else { shortage.used };
        match frame.shortages.binary_search_by_key(&shortage.pool, |known| known.pool) {
            Ok(index) => frame.shortages[index].used = frame.shortages[index].used.max(used),
            Err(index) if used > 0 => frame.shortages.insert(index, Shortage { used, ..*shortage }),
            // A shortage that needs no used calls always holds.
            Err(_) => {}
        }
    }
}
