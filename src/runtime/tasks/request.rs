//! The progress of a request, which its handler shares with the tasks and calls that it starts.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::node::ReplyTo;

#[derive(Default)]
pub(super) struct Request {
    /// The address for the reply, or `None` for the tasks that start with the node.
    pub(super) from: Option<ReplyTo>,
    pub(super) is_answered: Cell<bool>,
    /// The number of unfinished tasks.
    pub(super) tasks: Cell<usize>,
    /// The number of actions that may have had an effect. A call stops counting when it fails with a definite error.
    pub(super) effects: Cell<u64>,
}

impl Request {
    /// Returns the address of a sender that is still waiting for a reply.
    pub(super) fn waiting_sender(&self) -> Option<ReplyTo> {
        self.from.filter(|from| !self.is_answered.get() && from.expects_reply())
    }

    #[inline]
    pub(super) fn add_effect(&self) {
        self.effects.update(|count| count + 1);
    }
}

/// The records of finished requests, which are reused so that a request allocates nothing.
#[derive(Default)]
pub(super) struct SpareRequests(RefCell<Vec<Rc<Request>>>);

impl SpareRequests {
    /// Returns the record for a request with one task.
    #[inline]
    pub(super) fn open(&self, from: Option<ReplyTo>) -> Rc<Request> {
        let mut request = self.0.borrow_mut().pop().unwrap_or_default();
        let record = Rc::get_mut(&mut request).expect("only unshared records are kept");
        *record = Request { from, tasks: Cell::new(1), ..Request::default() };
        request
    }

    /// Keeps a record for reuse, unless a task or a call still refers to it.
    #[inline]
    pub(super) fn recycle(&self, request: Rc<Request>) {
        if Rc::strong_count(&request) == 1 {
            self.0.borrow_mut().push(request);
        }
    }
}
