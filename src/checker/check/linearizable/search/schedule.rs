//! Indexes the calls for the search: which acknowledged calls are open at each completion, and which timed-out calls
//! form a pool.

use std::hash::Hash;
use std::ops::Range;

use super::super::model::{Access, Call, Model};
use super::MAX_OPEN;
use crate::check::IdMap;

/// An acknowledged call.
pub(super) struct Acknowledged<Op> {
    /// The call's index in the input.
    pub(super) call: usize,
    pub(super) op: Op,
    pub(super) invocation: usize,
    pub(super) completion: usize,
    /// The call's bit in a mask of open calls. The bit is reused after the call completes.
    pub(super) bit: u128,
    /// How the call uses the state, in terms of state IDs.
    pub(super) access: Access<usize>,
    /// The number of completions that precede the invocation.
    pub(super) first_open: usize,
    /// The part of [`Schedule::open`] that lists the calls that are open when this call completes.
    open: Range<usize>,
}

impl<Op> Acknowledged<Op> {
    /// Creates an entry whose remaining fields [`Schedule::list_open_calls`] fills in.
    const fn new(call: usize, op: Op, access: Access<usize>, invocation: usize, completion: usize) -> Self {
        Self { call, op, invocation, completion, access, bit: 0, first_open: 0, open: 0..0 }
    }

    pub(super) const fn is_read(&self) -> bool {
        matches!(self.access, Access::Transition(from, to) if from == to)
    }
}

/// The timed-out calls that have the same operation.
pub(super) struct Pool<Op> {
    pub(super) op: Op,
    /// How the calls use the state, in terms of state IDs.
    pub(super) access: Access<usize>,
    /// The indices of the calls in the input, in invocation order.
    pub(super) calls: Vec<usize>,
}

/// The indexed calls. The size is linear in the number of calls, because at most [`MAX_OPEN`] are listed per
/// completion.
pub(super) struct Schedule<'a, M: Model> {
    pub(super) model: &'a M,
    pub(super) calls: &'a [Call<M::Op>],
    /// The acknowledged calls in completion order. An index into this list also identifies the call's completion.
    pub(super) acknowledged: Vec<Acknowledged<M::Op>>,
    /// The number of completions that can be searched. It is less than the number of acknowledged calls only if more
    /// than [`MAX_OPEN`] of them are open at once.
    pub(super) searchable: usize,
    /// The pools, in order of their first invocation.
    pub(super) pools: Vec<Pool<M::Op>>,
    /// Whether any pool has [`Access::General`].
    pub(super) has_general_pool: bool,
    /// The states that an [`Access`] names, indexed by state ID.
    pub(super) states: Vec<M::State>,
    /// For each state ID, the pools that result in that state, in order of their first invocation.
    pub(super) producers: Vec<Vec<usize>>,
    /// The concatenated lists of open calls, as indices into `acknowledged`.
    open: Vec<usize>,
}

impl<'a, M: Model> Schedule<'a, M> {
    /// Indexes `calls`, which must be in invocation order.
    pub(super) fn new(model: &'a M, calls: &'a [Call<M::Op>]) -> Self {
        assert!(calls.is_sorted_by_key(|call| call.invocation), "calls are in invocation order");

        let mut numbering = StateNumbering { states: Vec::new(), ids: IdMap::default() };
        let mut acknowledged = Vec::new();
        let mut pools = Vec::new();
        let mut pool_ids = IdMap::default();
        for (index, call) in calls.iter().enumerate() {
            let op = call.effect;
            let access = numbering.translate(model.access(op));
            if let Some(completion) = call.completion {
                acknowledged.push(Acknowledged::new(index, op, access, call.invocation, completion));
            } else {
                // Timed-out calls with equal operations are interchangeable, so they share a pool.
                let pool = *pool_ids.entry(op).or_insert(pools.len());
                if pool == pools.len() {
                    pools.push(Pool { op, access, calls: Vec::new() });
                }
                pools[pool].calls.push(index);
            }
        }
        acknowledged.sort_by_key(|call| call.completion);

        let mut schedule = Self {
            model,
            calls,
            acknowledged,
            has_general_pool: pools.iter().any(|pool| pool.access == Access::General),
            producers: producers_by_state(&pools, numbering.states.len()),
            pools,
            states: numbering.states,
            searchable: 0,
            open: Vec::new(),
        };
        schedule.list_open_calls();
        schedule
    }

    /// Assigns a bit to each acknowledged call, and lists the calls that are open at each completion. Stops if the bits
    /// run out, so that only the earlier completions are `searchable`.
    fn list_open_calls(&mut self) {
        let calls = self.acknowledged.as_mut_slice();
        let mut by_invocation: Vec<usize> = (0..calls.len()).collect();
        by_invocation.sort_by_key(|index| calls[*index].invocation);
        let mut upcoming = by_invocation.into_iter().peekable();

        // The open calls, sorted by index and therefore by completion.
        let mut open_now = Vec::new();
        let mut taken_bits = 0_u128;
        for completing in 0..calls.len() {
            let now = calls[completing].completion;
            while let Some(invoked) = upcoming.next_if(|index| calls[*index].invocation < now) {
                if open_now.len() == MAX_OPEN {
                    return;
                }
                let lowest_free_bit = 1 << taken_bits.trailing_ones();
                taken_bits |= lowest_free_bit;
                calls[invoked].bit = lowest_free_bit;
                calls[invoked].first_open = completing;
                open_now.insert(open_now.partition_point(|other| *other < invoked), invoked);
            }

            let list_start = self.open.len();
            self.open.extend_from_slice(&open_now);
            calls[completing].open = list_start..self.open.len();
            self.searchable += 1;

            let closed = open_now.remove(0);
            assert_eq!(closed, completing, "a call completes after its invocation");
            taken_bits &= !calls[completing].bit;
        }
    }

    /// Returns the acknowledged calls that are open when the call with index `completing` completes, in completion
    /// order. The first is that call itself. The list is empty after the last completion.
    pub(super) fn open(&self, completing: usize) -> impl Iterator<Item = (usize, &Acknowledged<M::Op>)> {
        let range = self.acknowledged.get(completing).map_or(0..0, |call| call.open.clone());
        self.open[range].iter().map(|index| (*index, &self.acknowledged[*index]))
    }

    /// Returns whether more than `count` calls of `pool` are invoked before the call with index `completing` completes.
    pub(super) fn has_more_than(&self, pool: usize, count: usize, completing: usize) -> bool {
        let call = self.pools[pool].calls.get(count);
        call.is_some_and(|call| self.calls[*call].invocation < self.acknowledged[completing].completion)
    }

    /// Returns whether any call of `pool` is invoked before the call with index `completing` completes.
    pub(super) fn has_begun(&self, pool: usize, completing: usize) -> bool {
        self.has_more_than(pool, 0, completing)
    }
}

/// Returns, for each state ID, the pools that result in that state.
fn producers_by_state<Op>(pools: &[Pool<Op>], state_count: usize) -> Vec<Vec<usize>> {
    let mut producers = vec![Vec::new(); state_count];
    for (index, pool) in pools.iter().enumerate() {
        if let Access::Overwrite(to) | Access::Transition(_, to) = pool.access {
            producers[to].push(index);
        }
    }
    producers
}

/// Assigns dense IDs to states, in order of first appearance.
struct StateNumbering<S> {
    states: Vec<S>,
    ids: IdMap<S, usize>,
}

impl<S: Copy + Eq + Hash> StateNumbering<S> {
    fn intern(&mut self, state: S) -> usize {
        let id = *self.ids.entry(state).or_insert(self.states.len());
        if id == self.states.len() {
            self.states.push(state);
        }
        id
    }

    /// Replaces the states in `access` with their IDs.
    fn translate(&mut self, access: Access<S>) -> Access<usize> {
        match access {
            Access::Overwrite(to) => Access::Overwrite(self.intern(to)),
            Access::Transition(from, to) => Access::Transition(self.intern(from), self.intern(to)),
            Access::General => Access::General,
        }
    }
}
