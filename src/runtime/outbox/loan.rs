//! Lends the core of an outbox to a task for the time of a poll.
//!
//! A task outlives the handler that polls it, so it cannot hold a reference to the outbox. The core moves to the task
//! instead, and back after the poll.
//!
//! Two things happen outside a poll. The future of a call can be dropped at any time, so it is only noted for the node
//! to cancel later. And the destructors of tasks run when the node is dropped, so they get a core that nobody reads.

use std::cell::{RefCell, RefMut};
use std::sync::Arc;

use super::{Core, Names, Outbox};
use crate::node::Node;

/// The place in which tasks find the core of their node's outbox.
pub(crate) struct Borrower<T, C>(RefCell<Option<Box<Core<T, C>>>>);

impl<T: Copy, C: Copy> Borrower<T, C> {
    pub(crate) const fn new() -> Self {
        Self(RefCell::new(None))
    }

    /// Returns the core that is on loan.
    #[inline]
    pub(crate) fn get(&self) -> RefMut<'_, Core<T, C>> {
        RefMut::map(self.0.borrow_mut(), |core| core.as_deref_mut().expect("only a running task may use its context"))
    }

    /// Gives the borrower a core of its own, whose messages are never written.
    pub(crate) fn detach(&self, names: Names) {
        let mut core = Box::new(Core::new(0, 0, None));
        core.output.names = Arc::new(names);
        self.0.replace(Some(core));
    }
}

/// Dropping a loan returns the core to its outbox, so a panic returns it too.
pub(crate) struct Loan<'a, N: Node> {
    owner: &'a mut Outbox<N>,
    borrower: &'a Borrower<N::Timer, N::Call>,
}

impl<N: Node> Outbox<N> {
    /// Moves the core to `borrower` until the result is dropped.
    #[inline]
    pub(crate) fn lend<'a>(&'a mut self, borrower: &'a Borrower<N::Timer, N::Call>) -> Loan<'a, N> {
        std::mem::swap(&mut self.core, &mut borrower.0.borrow_mut());
        Loan { owner: self, borrower }
    }
}

impl<N: Node> Drop for Loan<'_, N> {
    #[inline]
    fn drop(&mut self) {
        std::mem::swap(&mut self.owner.core, &mut self.borrower.0.borrow_mut());
    }
}
