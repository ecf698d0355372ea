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
        if op.is_acquire { self.acquire(state, op) } else { state.release(op.owner) }
    }

    fn access(&self, op: MutexOp) -> Access<State> {
        // With owners or tokens, an operation is legal in more than one state.
        if self.is_reentrant || self.is_fenced {
            return Access::General;
        }
        let free = State::default();
        let held = State { depth: 1, ..free };
        if op.is_acquire { Access::Transition(free, held) } else { Access::Transition(held, free) }
    }
}

impl Mutex {
    /// Returns the state after an acquire, or `None` if the lock is taken or the token does not fit.
    fn acquire(self, state: State, op: MutexOp) -> Option<State> {
        let may_reenter = self.is_reentrant && state.owner == op.owner;
        if state.depth > 0 && !may_reenter {
            return None;
        }
        let held = State { depth: state.depth + 1, owner: op.owner, ..state };
        if op.token.is_none() {
            return Some(held);
        }

        // A holder keeps its token, and a new holder needs a greater one.
        let token_fits = if state.is_holders_token { op.token == state.token } else { op.token > state.token };
        if !token_fits {
            return None;
        }
        Some(State { token: op.token, is_holders_token: true, ..held })
    }
}

impl State {
    /// Returns the state after a release, or `None` if `owner` does not hold the lock. A free lock keeps its token.
    fn release(self, owner: u32) -> Option<Self> {
        if self.owner != owner {
            return None;
        }
        match self.depth {
            0 => None,
            1 => Some(Self { token: self.token, ..Self::default() }),
            depth => Some(Self { depth: depth - 1, ..self }),
        }
    }
}
