//! The interface between the linearizability search and the data type that it checks.

use std::hash::Hash;

/// The sequential specification of a data type.
pub(super) trait Model {
    /// The state of the data type. The search stores many states, so a large state should be an interned ID.
    type State: Copy + Eq + Hash;
    /// An operation together with its result. Equal operations must be interchangeable.
    type Op: Copy + Eq + Hash;

    /// Returns the state before the first operation.
    fn initial(&self) -> Self::State;

    /// Returns the state after `op`, or `None` if `op` is illegal in `state`.
    fn step(&self, state: Self::State, op: Self::Op) -> Option<Self::State>;

    /// Describes how `op` uses the state, which lets the search skip orders. The description must agree with `step`.
    fn access(&self, _op: Self::Op) -> Access<Self::State> {
        Access::General
    }
}

/// How an operation uses the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access<S> {
    /// The operation is legal in every state, and always results in this state.
    Overwrite(S),
    /// The operation is legal only in the first state, and results in the second. For a read, the two are equal.
    Transition(S, S),
    /// The search assumes nothing about the operation. This is correct for every operation, but slower.
    General,
}

/// An operation that took effect, or may have.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call<Op> {
    pub(super) effect: Op,
    /// The history position of the invocation.
    pub(super) invocation: usize,
    /// The history position of the acknowledgment. A timed-out call has none, and may take effect at any time after its
    /// invocation, or never.
    pub(super) completion: Option<usize>,
}

impl<Op: Copy> Call<Op> {
    /// Returns the position of the acknowledgment, or of the invocation if there is none.
    pub(super) fn end(&self) -> usize {
        self.completion.unwrap_or(self.invocation)
    }

    /// Returns the call as it appears in a history that ends with `position`. A call that completes later need not have
    /// taken effect by then, just like a timed-out call.
    pub(super) fn as_of(&self, position: usize) -> Self {
        Self { completion: self.completion.filter(|completion| *completion <= position), ..*self }
    }
}

/// Cuts the history off after the completion at position `end`. The `calls` must be in invocation order, so the
/// remaining calls keep their indices.
pub(super) fn calls_until<Op: Copy>(calls: &[Call<Op>], end: usize) -> Vec<Call<Op>> {
    calls.iter().take_while(|call| call.invocation < end).map(|call| call.as_of(end)).collect()
}
