//! The list of a quorum's calls that have completed. It spares the quorum a scan of all its calls after each reply.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Deref;
use std::rc::Rc;
use std::task::Waker;

/// The indices of the completed calls that a quorum has not counted yet, in the order of their completion.
#[derive(Default)]
pub(super) struct Arrivals {
    indices: RefCell<VecDeque<usize>>,
    waker: Cell<Option<Waker>>,
}

impl Arrivals {
    /// Appends an index, and returns the waker of the task that waits for one.
    pub(super) fn push(&self, index: usize) -> Option<Waker> {
        self.indices.borrow_mut().push_back(index);
        self.waker.take()
    }

    /// Removes the first index. If there is none, the next [`push`](Self::push) returns `waker`.
    pub(super) fn pop(&self, waker: &Waker) -> Option<usize> {
        let index = self.indices.borrow_mut().pop_front();
        if index.is_none() {
            self.waker.set(Some(waker.clone()));
        }
        index
    }
}

/// The lists of finished quorums, which are reused so that a quorum allocates nothing.
#[derive(Default)]
pub(super) struct SpareArrivals(RefCell<Vec<Rc<Arrivals>>>);

/// A list that becomes spare again when it is dropped. Drop the quorum's pending calls first.
pub(super) struct Lease {
    arrivals: Rc<Arrivals>,
    spare: Rc<SpareArrivals>,
}

impl Lease {
    pub(super) fn new(spare: &Rc<SpareArrivals>) -> Self {
        Self { arrivals: spare.0.borrow_mut().pop().unwrap_or_default(), spare: Rc::clone(spare) }
    }
}

impl Deref for Lease {
    type Target = Rc<Arrivals>;

    fn deref(&self) -> &Rc<Arrivals> {
        &self.arrivals
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.indices.borrow_mut().clear();
        self.waker.set(None);
        self.spare.0.borrow_mut().push(Rc::clone(&self.arrivals));
    }
}
