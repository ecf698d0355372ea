//! The progress of a request, which its handler shares with the tasks and calls that it starts.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

use super::commands::{Command, Commands};
use super::error::{Error, Result};
use crate::logging as log;
use crate::node::ReplyTo;
use crate::outbox::is_too_late;
use crate::time::Time;
use crate::wire::sites::Site;
use crate::wire::{Body, Unwritable};

#[derive(Default)]
pub(super) struct Request {
    /// The address for the reply, or `None` for the tasks that start with the node.
    pub(super) from: Cell<Option<ReplyTo>>,
    pub(super) is_answered: Cell<bool>,
    /// The number of unfinished tasks.
    pub(super) tasks: Cell<usize>,
    /// The number of actions that may have had an effect. A call stops counting when it fails with a definite error.
    pub(super) effects: Cell<u64>,
    /// The place at which a task last used the state, sent something, or started a sleep or a task.
    pub(super) last_step: Cell<Option<Site>>,
    /// Whether the log says that the reply is missing.
    is_reported: Cell<bool>,
}

impl Request {
    /// Returns whether the sender still expects a reply.
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        !self.is_answered.get() && self.from.get().is_some_and(|from| from.expects_reply())
    }

    #[inline]
    pub(super) fn add_effect(&self, site: Site) {
        self.effects.update(|count| count + 1);
        self.last_step.set(Some(site));
    }

    /// Queues the reply whose body `write` appends. An error names the user's code at `site`.
    #[inline]
    pub(super) fn answer(
        &self,
        commands: &RefCell<Commands>,
        site: Site,
        write: impl FnOnce(&mut Vec<u8>) -> Result<Body, Unwritable>,
    ) -> Result {
        let to = self.from.get().ok_or_else(|| Error::at(site, "this task has no request to reply to"))?;
        if self.is_answered.get() {
            return Err(Error::at(site, "the request already has a reply"));
        }
        let commands = &mut *commands.borrow_mut();
        let body = write(&mut commands.bytes).map_err(|why| Error::at(site, why))?;
        commands.list.push(Command::Reply(to, body, site));
        self.is_answered.set(true);
        Ok(())
    }

    /// Warns that the reply is missing. A waiting task is on no stack, so this is the only lead to its source line.
    #[cold]
    pub(super) fn report(&self, problem: &str) {
        if !self.is_reported.replace(true) {
            let place = self.last_step.get().map(|site| format!("; its last step was at {site}"));
            log::warn!("a handler {problem}{}", place.unwrap_or_default());
        }
    }
}

/// The records of a node's requests.
#[derive(Default)]
pub(super) struct Requests {
    all: RefCell<Vec<Weak<Request>>>,
    /// The records of finished requests, which are reused so that a request allocates nothing.
    spare: RefCell<Vec<Rc<Request>>>,
}

impl Requests {
    /// Returns the record for a request with one task.
    #[inline]
    pub(super) fn open(&self, address: Option<ReplyTo>) -> Rc<Request> {
        let request = self.spare.borrow_mut().pop().unwrap_or_else(|| self.allocate());
        let Request { from, is_answered, tasks, effects, last_step, is_reported } = &*request;
        from.set(address);
        is_answered.set(false);
        tasks.set(1);
        effects.set(0);
        last_step.set(None);
        is_reported.set(false);
        request
    }

    #[cold]
    fn allocate(&self) -> Rc<Request> {
        let (mut all, request) = (self.all.borrow_mut(), Rc::default());
        if all.len() == all.capacity() {
            all.retain(|request| request.strong_count() > 0);
        }
        all.push(Rc::downgrade(&request));
        request
    }

    /// Keeps a record for reuse, unless a task or a call still refers to it.
    #[inline]
    pub(super) fn recycle(&self, request: Rc<Request>) {
        if Rc::strong_count(&request) == 1 {
            self.spare.borrow_mut().push(request);
        }
    }

    /// Warns of each handler that is still running although it is too late to reply to its client.
    pub(super) fn report_overdue(&self, now: Time) {
        for request in self.all.borrow().iter().filter_map(Weak::upgrade) {
            if request.is_open() && request.from.get().is_some_and(|from| is_too_late(&from, now)) {
                request.report("has not replied in time");
            }
        }
    }
}
