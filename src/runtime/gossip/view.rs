//! The state that a node derives from the log, and the loop that applies operations to it.

use std::ops::Range;

use smallvec::SmallVec;

use super::log::{Log, Origin, Position};
use crate::operation::Operation;

/// The state that a node derives from the operations.
pub trait View {
    /// The type of the operations.
    type Op<'a>: Operation<'a>;

    /// Applies an operation from any origin. Called exactly once per operation, in any order. Returns whether the state
    /// changed. A local operation that changes nothing is not replicated.
    fn apply(&mut self, origin: Origin, number: u32, op: Self::Op<'_>) -> bool;

    /// Called when more operations have become causally stable, meaning that every replica holds them and this replica
    /// holds all operations concurrent with them. `is_stable` tests one operation by origin and sequence number.
    fn on_stable(&mut self, is_stable: impl Fn(Origin, u32) -> bool) {
        let _ = is_stable;
    }
}

/// Applies the operations in a range of positions. Never inlined, so that the hot loop has all registers to itself.
#[inline(never)]
pub(super) fn apply(log: &mut Log, range: Range<Position>, view: &mut impl View) {
    let mut without_effect = SmallVec::<[Position; 8]>::new();
    for (run, part) in log.runs(range) {
        let origin = log.origin(run.slot);
        for (nth, text) in (0..).zip(log.texts(part.clone())) {
            // An operation that fails to decode was created by a different program.
            let op = Operation::decode(text);
            if !op.is_some_and(|op| view.apply(origin, run.first + nth, op)) {
                without_effect.push(part.start + nth);
            }
        }
    }
    for position in &without_effect {
        log.on_no_effect(*position);
    }
}
