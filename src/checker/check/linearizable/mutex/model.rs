//! The model of a lock. Without options it is Knossos's `mutex`, which has no owner, so any process may release it. The
//! options follow the models of Jepsen's Hazelcast test, but do not limit how often an owner acquires the lock.

use std::num::NonZeroU32;

use super::super::model::{Access, Model};

/// The rules of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mutex {
    /// Whether the holder may acquire the lock again. Only the holder may then release it, once for each acquire.
    pub(super) is_reentrant: bool,
    /// Whether each new holder needs a greater token than all earlier holders. A holder keeps its token.
    pub(super) is_fenced: bool,
}

/// The position of a fencing token among the sorted tokens of a history.
pub(super) type TokenRank = NonZeroU32;

/// The state of a lock. The default is a free lock that has never had a token.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct State {
    /// The number of acquires that have not been released.
    depth: u32,
    /// The holder of a re-entrant lock, and otherwise 0.
    owner: u32,
    /// The greatest token so far.
    token: Option<TokenRank>,
    /// Whether `token` belongs to the current holder. An acquire that timed out has no known token.
    is_holders_token: bool,
}

/// An operation on a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct MutexOp {
    pub(super) is_acquire: bool,
    /// The ID of the owner if the lock is re-entrant, and otherwise 0.
    pub(super) owner: u32,
    /// The token that an acquire returned, if tokens are checked.
    pub(super) token: Option<TokenRank>,
}

impl Model for Mutex {
    type State = State;
    type Op = MutexOp;

    fn initial(&self) -> State {
        State::default()
    }

    fn step(&self, state: State, op: MutexOp) -> Option<State> {
        let is_holder = state.depth > 0 && state.owner == op.owner;
        if !op.is_acquire {
            let free = State { token: state.token, ..State::default() };
            return is_holder.then(|| if state.depth == 1 { free } else { State { depth: state.depth - 1, ..state } });
        }
        if state.depth > 0 && !(is_holder && self.is_reentrant) {
            return None;
        }
        let held = State { depth: state.depth + 1, owner: op.owner, ..state };
        if op.token.is_none() {
            return Some(held);
        }
        let is_legal = if state.is_holders_token { op.token == state.token } else { op.token > state.token };
        is_legal.then_some(State { token: op.token, is_holders_token: true, ..held })
    }

    fn access(&self, op: MutexOp) -> Access<State> {
        let (free, held) = (State::default(), State { depth: 1, ..State::default() });
        match op.is_acquire {
            _ if self.is_reentrant || self.is_fenced => Access::General,
            true => Access::Transition(free, held),
            false => Access::Transition(held, free),
        }
    }
}
