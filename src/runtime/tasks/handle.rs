//! [`Context`], a task's handle to its node and its request.

use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::io::Write as _;
use std::panic::Location;
use std::rc::Rc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::commands::{Attempts, Command, Commands};
use super::error::{Error, Result};
use super::executor::{Executor, MAX_TASKS};
use super::pending::{Decoder, Pending, Slots};
use super::request::{Request, Requests};
use crate::kv::{self, CallError, KvClient, Policy, Repetition, Swap};
use crate::logging as log;
use crate::node::{NodeContext, Peer, ReplyTo, Response, Target};
use crate::time::{Duration, Time};
use crate::wire::sites::Site;
use crate::wire::{Body, DecodeError, DecodeOwned, ErrorCode, ErrorText, Json, Quote, Sending, Unwritable};

/// Everything that the tasks of a node share.
pub(super) struct Shared<A> {
    state: RefCell<A>,
    me: Peer,
    ids: Box<[Box<str>]>,
    nodes: Box<[Peer]>,
    pub(super) requests: Requests,
    pub(super) now: Cell<Time>,
    pub(super) executor: Executor,
    pub(super) slots: Rc<Slots>,
    pub(super) commands: RefCell<Commands>,
    /// See [`Sending::warned`].
    warned: Cell<Vec<Site>>,
}

impl<A: Default> Shared<A> {
    pub(super) fn new(init: &NodeContext<'_, ()>, now: Time, executor: Executor) -> Self {
        Self {
            state: RefCell::default(),
            me: init.me,
            ids: init.nodes.into(),
            nodes: (0..init.nodes.len()).map(Peer::at).collect(),
            requests: Requests::default(),
            now: Cell::new(now),
            executor,
            slots: Rc::default(),
            commands: RefCell::default(),
            warned: Cell::default(),
        }
    }
}

/// A task's handle to its node, whose state has the type `A`, and to the request that the task is handling.
///
/// The body of a message is a serde value. Its `type` is the name of the value's enum variant, or else the value's
/// field `type`. The runtime sets `msg_id` and `in_reply_to`, and leaves out fields with those names. It logs a warning
/// the first time that a value is lost that way.
pub struct Context<A> {
    node: Rc<Shared<A>>,
    request: Rc<Request>,
}

/// Whether a call can change anything.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    ReadOnly,
    MayWrite,
}

impl<A: 'static> Context<A> {
    /// Returns this node.
    #[must_use]
    pub fn me(&self) -> Peer {
        self.node.me
    }

    /// Returns all nodes, in the same order on every node.
    #[must_use]
    pub fn nodes(&self) -> &[Peer] {
        &self.node.nodes
    }

    /// Returns all nodes except this one.
    pub fn others(&self) -> impl Iterator<Item = Peer> + use<A> {
        self.node.me.others(self.node.nodes.len())
    }

    /// Returns the node with the given ID, or `None` if it is not in the cluster.
    #[must_use]
    pub fn peer(&self, id: &str) -> Option<Peer> {
        self.node.ids.iter().position(|known| **known == *id).map(Peer::at)
    }

    /// Returns the node that sent the request, or `None` if a client sent it or the task has no request.
    #[must_use]
    pub fn sender(&self) -> Option<Peer> {
        self.request.from.get()?.peer()
    }

    /// Returns the node's time, which stands still while a task runs.
    #[must_use]
    pub fn now(&self) -> Time {
        self.node.now.get()
    }

    /// Passes the node's state to a closure, and returns the closure's result. The closure cannot wait and cannot
    /// return a reference to the state, so no borrow lasts across an `await`.
    ///
    /// # Panics
    /// Panics if the closure calls `state` again. Pass the state on to the functions that need it.
    #[track_caller]
    pub fn state<R>(&self, access: impl FnOnce(&mut A) -> R) -> R {
        self.request.add_effect(Location::caller());
        let Ok(mut state) = self.node.state.try_borrow_mut() else {
            panic!("`state` was called within the closure of `state`; use that closure's argument instead");
        };
        access(&mut state)
    }

    /// Replies to the request. The task may go on afterwards. Nothing is sent if the sender expects no reply.
    ///
    /// # Errors
    /// Fails if the request already has a reply, if the task has no request, or if the body cannot be serialized.
    #[track_caller]
    #[inline]
    pub fn reply(&self, body: impl Serialize) -> Result {
        let sending = self.sending(self.sender().is_some(), self.request.from.get().and_then(|to| to.msg_id));
        self.answer(Location::caller(), |bytes| Body::write(&body, sending, bytes))
    }

    /// Replies with an error. A [definite](ErrorCode::is_definite) code promises that the request had no effect. Unlike
    /// `?`, this method takes your word for that.
    ///
    /// # Errors
    /// Fails if the request already has a reply, or if the task has no request.
    #[track_caller]
    pub fn reply_error(&self, code: ErrorCode, text: &str) -> Result {
        self.answer(Location::caller(), |bytes| error_body(code, &ErrorText(text), bytes))
    }

    /// Sends a message that expects no reply. It may be lost.
    #[track_caller]
    pub fn send(&self, to: Peer, body: impl Serialize) {
        self.assert_exists(to);
        self.request.add_effect(Location::caller());
        let (commands, site) = (&mut *self.node.commands.borrow_mut(), Location::caller());
        match Body::write(&body, self.sending(true, None), &mut commands.bytes) {
            Ok(body) => commands.list.push(Command::Send(to, body, site)),
            Err(why) => why.log(site),
        }
    }

    /// Sends a request to a [`Peer`] or a [`Service`](crate::node::Service) once, and returns the future of its reply.
    ///
    /// `T` is a struct for the reply's fields, an enum whose variant the reply's `type` selects, or `()` to ignore the
    /// body. Without a reply, the call fails with [`CallError::Indefinite`] after `timeout`.
    #[track_caller]
    pub fn call<T: DecodeOwned>(
        &self,
        to: impl Into<Target>,
        timeout: Duration,
        body: impl Serialize,
    ) -> Pending<Result<T, CallError>> {
        let to = to.into();
        if let Target::Peer(peer) = to {
            self.assert_exists(peer);
        }
        let sending = self.sending(matches!(to, Target::Peer(_)), None);
        self.start_call(to, Attempts::One { timeout }, Access::MayWrite, decode_reply, |bytes| {
            Body::write(&body, sending, bytes)
        })
    }

    /// Reads a key from a store such as [`LIN_KV`](kv::LIN_KV). The result is `None` if the key does not exist.
    ///
    /// The store's [policy](kv::DEFAULT_POLICY) sets the timeout and the retransmissions, as it does for
    /// [`write`](Self::write) and [`cas`](Self::cas).
    #[track_caller]
    pub fn read<T: DeserializeOwned + 'static>(
        &self,
        store: KvClient,
        key: impl Serialize,
    ) -> Pending<Result<Option<T>, CallError>> {
        let attempts = Attempts::Several(Policy { repetition: Repetition::Harmless, ..store.policy });
        let body = |bytes: &mut _| body_with_key("read", &key, bytes);
        self.start_call(store.service.into(), attempts, Access::ReadOnly, decode_value, body)
    }

    /// Writes a value to a key.
    #[track_caller]
    pub fn write(&self, store: KvClient, key: impl Serialize, value: impl Serialize) -> Pending<Result<(), CallError>> {
        let body = |bytes: &mut _| body_with_key("write", &key, bytes)?.field(r#","value":"#, &value, bytes);
        let decode: Decoder<_> = |response, _| kv::written(response);
        self.start_call(store.service.into(), Attempts::Several(store.policy), Access::MayWrite, decode, body)
    }

    /// Sets a key to `to` if its value is `from` or the key does not exist. The result says whether the key was set.
    /// lww-kv creates no keys this way, so the call fails there if the key is missing.
    #[track_caller]
    pub fn cas(
        &self,
        store: KvClient,
        key: impl Serialize,
        from: impl Serialize,
        to: impl Serialize,
    ) -> Pending<Result<bool, CallError>> {
        let body = |bytes: &mut _| {
            let body = body_with_key("cas", &key, bytes)?.field(r#","from":"#, &from, bytes)?;
            body.field(r#","create_if_not_exists":true,"to":"#, &to, bytes)
        };
        let decode: Decoder<_> = |response, _| match kv::swapped(response)? {
            Swap::Done => Ok(true),
            Swap::Differs => Ok(false),
            Swap::Absent => Err(CallError::Definite(ErrorCode::KEY_DOES_NOT_EXIST)),
        };
        self.start_call(store.service.into(), Attempts::Several(store.policy), Access::MayWrite, decode, body)
    }

    /// Returns a future that is ready after `delay`.
    #[track_caller]
    pub fn sleep(&self, delay: Duration) -> Pending<()> {
        self.request.last_step.set(Some(Location::caller()));
        let (pending, ticket) = self.node.slots.open(|_, _| (), Location::caller(), None);
        self.node.commands.borrow_mut().list.push(Command::Sleep(delay, ticket));
        pending
    }

    /// Starts a task, as in `node.spawn(async move |node| { … })`. The new task runs once this one waits or ends.
    ///
    /// Both tasks belong to the same request, so either may reply. If the new task ends with an error, the error is
    /// logged. It becomes the reply instead if the request has neither a reply nor another task.
    ///
    /// # Errors
    /// Fails with "temporarily unavailable" if the node has [`MAX_TASKS`] tasks.
    #[track_caller]
    pub fn spawn(&self, task: impl AsyncFnOnce(&Self) -> Result + 'static) -> Result {
        if self.node.executor.len() >= MAX_TASKS {
            return Err(Error::too_many_tasks());
        }
        self.request.add_effect(Location::caller());
        self.request.tasks.update(|count| count + 1);
        let context = Self { node: Rc::clone(&self.node), request: Rc::clone(&self.request) };
        let site = Location::caller();
        self.node.executor.spawn(async move {
            match task(&context).await {
                Err(error) if context.request.tasks.get() == 1 && context.request.is_open() => context.fail(&error),
                Err(error) => log::warn!("the task that was spawned at {site} ended with the error {error:?}"),
                Ok(()) => {}
            }
            context.close();
        });
        Ok(())
    }

    /// Appends a record to the write-ahead log, if the node has [storage](super::AsyncNode::STORES). The record is
    /// durable before any later message leaves. See [`Outbox::persist`](crate::outbox::Outbox::persist).
    #[track_caller]
    pub fn persist(&self, record: &[u8]) {
        self.request.add_effect(Location::caller());
        let commands = &mut *self.node.commands.borrow_mut();
        let record = commands.store(|bytes| bytes.extend_from_slice(record));
        commands.list.push(Command::Persist(record));
    }

    /// Replaces all stored data with a snapshot of the node's state, if the node has storage.
    #[track_caller]
    pub fn persist_snapshot(&self, state: &[u8]) {
        self.request.add_effect(Location::caller());
        let commands = &mut *self.node.commands.borrow_mut();
        let state = commands.store(|bytes| bytes.extend_from_slice(state));
        commands.list.push(Command::PersistSnapshot(state));
    }

    /// Reports a fact for `gloomers` to check. See [`Outbox::fact`](crate::outbox::Outbox::fact).
    #[track_caller]
    pub fn fact(&self, fact: impl fmt::Display) {
        let commands = &mut *self.node.commands.borrow_mut();
        let text = commands.store(|bytes| write!(bytes, "{fact}").expect("writing to a Vec cannot fail"));
        commands.list.push(Command::Fact(text, Location::caller()));
    }

    /// Creates the context of a request's handler, or of the node's start if `from` is `None`.
    #[inline]
    pub(super) fn open(node: &Rc<Shared<A>>, from: Option<ReplyTo>) -> Self {
        Self { node: Rc::clone(node), request: node.requests.open(from) }
    }

    /// Replies with the error that ended a task, or logs it.
    #[cold]
    pub(super) fn fail(&self, error: &Error) {
        let is_waiting = self.request.is_open();
        if is_waiting {
            let code = error.code(self.request.effects.get() > 0);
            self.answer(error.site, |bytes| error_body(code, error, bytes)).expect("the sender is waiting");
        }
        if !is_waiting || !error.is_routine() {
            log::warn!("a handler ended with the error {error:?}");
        }
    }

    /// Ends the task.
    #[inline]
    pub(super) fn close(self) {
        let Self { node, request } = self;
        request.tasks.update(|count| count - 1);
        if request.tasks.get() == 0 && request.is_open() {
            request.report("ended without a reply");
            node.commands.borrow_mut().list.extend(request.from.get().map(Command::Abandon));
        }
        node.requests.recycle(request);
    }

    #[track_caller]
    #[inline]
    fn answer(&self, site: Site, write: impl FnOnce(&mut Vec<u8>) -> Result<Body, Unwritable>) -> Result {
        let to = self.request.from.get().ok_or("this task has no request to reply to")?;
        if self.request.is_answered.get() {
            return Err(Error::from("the request already has a reply"));
        }
        let commands = &mut *self.node.commands.borrow_mut();
        let body = write(&mut commands.bytes)?;
        commands.list.push(Command::Reply(to, body, site));
        self.request.is_answered.set(true);
        Ok(())
    }

    #[track_caller]
    #[inline]
    fn start_call<T: 'static>(
        &self,
        to: Target,
        attempts: Attempts,
        access: Access,
        decode: Decoder<T>,
        write: impl FnOnce(&mut Vec<u8>) -> Result<Body, Unwritable>,
    ) -> Pending<T> {
        let (commands, site) = (&mut *self.node.commands.borrow_mut(), Location::caller());
        self.request.last_step.set(Some(site));
        let effect_of = (access == Access::MayWrite).then(|| {
            self.request.add_effect(site);
            Rc::clone(&self.request)
        });
        let (pending, ticket) = self.node.slots.open(decode, site, effect_of);
        let body = write(&mut commands.bytes).inspect_err(|why| why.log(site)).ok();
        commands.list.push(Command::Call(to, attempts, ticket, body, site));
        pending
    }

    #[track_caller]
    #[inline]
    fn sending(&self, is_for_peer: bool, in_reply_to: Option<i64>) -> Sending<'_> {
        Sending { is_for_peer, in_reply_to, site: Location::caller(), warned: &self.node.warned }
    }

    /// Panics at the user's line, because the outbox would panic later without naming it.
    #[track_caller]
    fn assert_exists(&self, peer: Peer) {
        assert!(peer.index() < self.node.nodes.len(), "the cluster has no node with the index {}", peer.index());
    }
}

impl<A> fmt::Debug for Context<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("me", &self.node.me).field("from", &self.request.from).finish_non_exhaustive()
    }
}

fn error_body(code: ErrorCode, text: &dyn fmt::Display, bytes: &mut Vec<u8>) -> Result<Body, Unwritable> {
    let body = Body::named("error", bytes).field(r#","code":"#, &code.0, bytes)?;
    body.field(r#","text":"#, &format_args!("{text}"), bytes)
}

#[inline]
fn body_with_key(kind: &'static str, key: &impl Serialize, bytes: &mut Vec<u8>) -> Result<Body, Unwritable> {
    Body::named(kind, bytes).field(r#","key":"#, key, bytes)
}

fn decode_reply<T: DecodeOwned>(response: Response<'_>, site: Site) -> Result<T, CallError> {
    let (kind, body) = kv::success(response)?;
    T::decode_owned(kind, body).map_err(|why| match why {
        DecodeError::UnknownType => unexpected::<T>(site, &format!("no variant has the type {}", Quote::of(kind))),
        DecodeError::Malformed(why) => unexpected::<T>(site, &why),
    })
}

fn decode_value<T: DeserializeOwned>(response: Response<'_>, site: Site) -> Result<Option<T>, CallError> {
    let value = kv::found::<Json<'_>>(response)?;
    value.map(|value| value.to().map_err(|why| unexpected::<T>(site, &why.to_string()))).transpose()
}

/// Logs why a reply could not be decoded, because [`CallError`] has no room for the reason.
#[cold]
fn unexpected<T>(site: Site, why: &str) -> CallError {
    log::warn!("the call at {site} got a reply that is not a valid {}: {}", type_name::<T>(), ErrorText(why));
    CallError::Unexpected
}
