//! Indexes the calls for the search: which acknowledged calls are open at each completion, and which timed-out calls
//! form a pool.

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
        let (mut states, mut state_ids) = (Vec::new(), IdMap::default());
        let mut id = |state| {
            *state_ids.entry(state).or_insert_with(|| {
                states.push(state);
                states.len() - 1
            })
        };
        let (mut acknowledged, mut pools, mut pool_ids) = (Vec::new(), Vec::new(), IdMap::default());
        for (call, &Call { effect: op, invocation, completion }) in calls.iter().enumerate() {
            let access = match model.access(op) {
                Access::Overwrite(to) => Access::Overwrite(id(to)),
                Access::Transition(from, to) => Access::Transition(id(from), id(to)),
                Access::General => Access::General,
            };
            if let Some(completion) = completion {
                let (bit, first_open, open) = (0, 0, 0..0);
                acknowledged.push(Acknowledged { call, op, invocation, completion, bit, access, first_open, open });
            } else {
                let pool = *pool_ids.entry(op).or_insert_with(|| {
                    pools.push(Pool { op, access, calls: Vec::new() });
                    pools.len() - 1
                });
                pools[pool].calls.push(call);
            }
        }
        let mut producers = vec![Vec::new(); states.len()];
        for (index, pool) in pools.iter().enumerate() {
            if let Access::Overwrite(to) | Access::Transition(_, to) = pool.access {
                producers[to].push(index);
            }
        }
        let has_general_pool = pools.iter().any(|pool| pool.access == Access::General);
        acknowledged.sort_by_key(|call| call.completion);
        let (open, searchable) = list_open_calls(&mut acknowledged);
        Self { model, calls, acknowledged, searchable, pools, has_general_pool, states, producers, open }
    }

    /// Returns the acknowledged calls that are open at completion `at`, in completion order. The first is `at` itself.
    /// The list is empty after the last completion.
    pub(super) fn open(&self, at: usize) -> impl Iterator<Item = (usize, &Acknowledged<M::Op>)> + Clone {
        let range = self.acknowledged.get(at).map_or(0..0, |call| call.open.clone());
        self.open[range].iter().map(|index| (*index, &self.acknowledged[*index]))
    }

    /// Returns whether more than `count` calls of `pool` were invoked before completion `at`.
    pub(super) fn has_more_than(&self, pool: usize, count: usize, at: usize) -> bool {
        let call = self.pools[pool].calls.get(count);
        call.is_some_and(|call| self.calls[*call].invocation < self.acknowledged[at].completion)
    }
}

/// Assigns a bit to each call, and lists the calls that are open at each completion. Returns the concatenated lists and
/// the number of completions that were listed before the bits ran out.
fn list_open_calls<Op>(calls: &mut [Acknowledged<Op>]) -> (Vec<usize>, usize) {
    let mut by_invocation: Vec<usize> = (0..calls.len()).collect();
    by_invocation.sort_by_key(|index| calls[*index].invocation);
    let mut upcoming = by_invocation.into_iter().peekable();
    let (mut lists, mut open, mut taken) = (Vec::new(), Vec::new(), 0_u128);
    for at in 0..calls.len() {
        while let Some(index) = upcoming.next_if(|index| calls[*index].invocation < calls[at].completion) {
            if open.len() == MAX_OPEN {
                return (lists, at);
            }
            calls[index].bit = 1 << taken.trailing_ones();
            calls[index].first_open = at;
            taken |= calls[index].bit;
            open.insert(open.partition_point(|other| *other < index), index);
        }
        calls[at].open = lists.len()..lists.len() + open.len();
        lists.extend_from_slice(&open);
        assert_eq!(open.remove(0), at, "a call completes after its invocation");
        taken &= !calls[at].bit;
    }
    (lists, calls.len())
}
