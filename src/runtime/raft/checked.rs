//! Runs Raft nodes in virtual time, and checks the safety properties after every step.

use std::cell::RefCell;
use std::rc::Rc;

use super::invariants::Invariants;
use super::replicated::Replica;
use crate::engine::{Engine, StateMachine};
use crate::node::Node;
use crate::storage::Batch;
use crate::time::Time;

/// The invariant checker shared by all nodes of a cluster.
pub type SharedInvariants = Rc<RefCell<Invariants>>;

/// An engine whose node is checked after every step.
pub(crate) struct Checked<N: Node> {
    engine: Engine<N>,
    invariants: SharedInvariants,
    /// Whether the node is exiting because it could not persist its last step. No other node sees the effects of that
    /// step, so it is not checked.
    has_failed: bool,
}

impl<N: Node> Checked<N> {
    pub(crate) const fn new(engine: Engine<N>, invariants: SharedInvariants) -> Self {
        Self { engine, invariants, has_failed: false }
    }
}

impl<N: Node + Replica> StateMachine for Checked<N> {
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, now: Time) {
        self.engine.on_lines(buffer, lines, now);
    }

    fn on_deadline(&mut self, now: Time) {
        self.engine.on_deadline(now);
    }

    fn next_deadline(&self) -> Option<Time> {
        self.engine.next_deadline()
    }

    /// Returns the output buffer. A step is checked only once it is durable, because until then a kill can undo it
    /// before anyone has seen its effects.
    fn output(&mut self) -> &mut Vec<u8> {
        let is_durable = !self.has_failed && self.engine.unsaved().is_none_or(|batch| batch.is_empty());
        if is_durable
            && let Some(node) = self.engine.node()
            && let Err(violation) = self.invariants.borrow_mut().check(node.raft())
        {
            panic!("Raft safety violation: {violation}");
        }
        self.engine.output()
    }

    fn unsaved(&mut self) -> Option<&mut Batch> {
        self.engine.unsaved()
    }

    fn facts(&mut self) -> Option<&mut Vec<u8>> {
        self.engine.facts()
    }

    fn on_unstored(&mut self, start: usize) {
        self.has_failed = true;
        self.engine.on_unstored(start);
    }

    fn debug(&self) -> String {
        self.engine.debug()
    }
}
