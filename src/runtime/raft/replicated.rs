//! The replicated log as a node uses it: a state, and commands that change it in the same way at every node.

use std::fmt;

use memchr::memchr;

use super::message::Received;
use super::requests::Expired;
use super::stored::is_known;
use super::{MAX_LOG, Raft, Settings, Timer};
use crate::deadlines::Timers;
use crate::kv::DEFAULT_POLICY;
use crate::node::{Node, NodeContext, Peer, ReplyTo};
use crate::outbox::Outbox;
use crate::storage::Stored;
use crate::time::Duration;
use crate::wire::{ErrorCode, Line, REQUEST, is_value};

/// Maximum number of requests that wait at a node, and their total length in bytes; more are rejected.
const MAX_WAITING: usize = 4096;
const MAX_WAITING_BYTES: usize = 256 << 20;

/// A state that commands change.
pub trait State {
    /// How long a request may take; then it ends with an error. More than [`DEFAULT_POLICY`] allows is cut to that, so
    /// that the error arrives while the client still waits.
    const PATIENCE: Duration;

    /// Executes a command, JSON text without newlines. The effect must depend on nothing but the command and the state;
    /// a command given to [`Replicated::read`] must have none.
    fn execute<N: Node>(&mut self, command: &[u8], answer: Answer<'_, N>);

    /// Appends the state as text.
    fn save(&self, out: &mut String);

    /// Replaces the state by one that [`save`](Self::save) has written.
    fn restore(&mut self, text: &str);
}

/// The way to the client of a command; at most nodes there is none.
#[derive(Debug)]
pub struct Answer<'o, N: Node>(Option<(ReplyTo, &'o mut Outbox<N>)>);

impl<'o, N: Node> Answer<'o, N> {
    /// Begins a reply; `None` if the client is not at this node.
    #[must_use]
    pub fn reply(self, kind: &str) -> Option<Line<'o>> {
        let (client, out) = self.0?;
        Some(out.reply(client, kind))
    }

    /// Replies with an error; the text is made only if there is a client.
    pub fn error(self, code: ErrorCode, text: impl fmt::Display) {
        if let Some((client, out)) = self.0 {
            out.reply_error(client, code, &text.to_string());
        }
    }
}

/// A node that stands on Raft.
pub trait Replica {
    /// Its replica.
    fn raft(&self) -> &Raft;
}

/// The timer that a replica sets; forward it to [`Replicated::on_tick`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tick;

/// A replicated state.
///
/// An [`Application`](crate::application::Application) has nothing to do for it. A node that also has timers or calls
/// of its own holds it as a field, and forwards requests of the variant `"raft" => Raft(Received<'a>)` to
/// [`on_message`](Self::on_message), the timer [`Tick`] to [`on_tick`](Self::on_tick), [`Node::on_settled`] and
/// [`Node::on_unstored`]. Its options are [`Settings`].
#[derive(Debug)]
pub struct Replicated<S> {
    raft: Raft,
    state: S,
    /// Those that are set, each a [`Tick`].
    timers: Timers,
    /// Whether it takes part.
    has_started: bool,
}

impl<S: State> Replicated<S> {
    /// A replica with the initial state, or the stored one.
    pub fn new<N: Node<Timer: From<Tick>>>(
        context: &NodeContext<'_, N::Options>,
        settings: &Settings,
        state: S,
        out: &mut Outbox<N>,
    ) -> Self {
        let (me, nodes) = (context.me.index(), context.nodes.len());
        let mut raft = Raft::new(me, nodes, context.incarnation, context.seed, settings.max_delay);
        out.keep_records(raft.restore(context.stored));
        let mut replicated = Self { raft, state, timers: Timers::default(), has_started: false };
        replicated.finish(out);
        replicated
    }

    /// For [`Node::can_have_stored`].
    #[doc(hidden)]
    #[must_use]
    pub fn can_have_stored(stored: &Stored) -> bool {
        is_known(stored)
    }

    /// The state as this node knows it, which may be behind.
    #[must_use]
    pub const fn state(&self) -> &S {
        &self.state
    }

    /// The replica of the log.
    #[doc(hidden)]
    #[must_use]
    pub const fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Begins to take part; to be called from [`Node::on_settled`]. Otherwise it begins with the first request or
    /// message.
    pub fn on_settled<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        self.has_started = true;
        self.raft.start(out.now());
        self.finish(out);
    }

    /// Handles a message of another replica.
    pub fn on_message<N: Node<Timer: From<Tick>>>(
        &mut self,
        from: ReplyTo,
        received: &Received<'_>,
        out: &mut Outbox<N>,
    ) {
        self.start(out);
        if let Some(peer) = from.peer().map(Peer::index).filter(|peer| *peer != self.raft.me) {
            self.raft.on_message(peer, &received.message, received.entries(), received.piece, out.now());
            self.finish(out);
        }
    }

    /// Handles the timer.
    pub fn on_tick<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        if self.timers.fire(out.now()) {
            self.raft.on_deadline(out.now());
            self.finish(out);
        }
    }

    /// Tells all clients that wait that the disk has failed.
    pub fn on_unstored<N: Node>(&mut self, out: &mut Outbox<N>) {
        while let Some(Expired { from, .. }) = self.raft.requests.expire(Duration::ZERO, out.now()) {
            out.reply_unstored(from);
        }
    }

    /// Executes a command of a client at all nodes, once, and then answers it. The command is JSON text; one that is
    /// not is answered with an error.
    pub fn execute<N: Node<Timer: From<Tick>>>(&mut self, from: ReplyTo, command: &[u8], out: &mut Outbox<N>) {
        self.request(from, command, false, out);
    }

    /// Executes a command that changes nothing, on a state that has the effects of everything answered before now.
    pub fn read<N: Node<Timer: From<Tick>>>(&mut self, from: ReplyTo, command: &[u8], out: &mut Outbox<N>) {
        self.request(from, command, true, out);
    }

    fn request<N: Node<Timer: From<Tick>>>(&mut self, from: ReplyTo, text: &[u8], reads: bool, out: &mut Outbox<N>) {
        self.start(out);
        // Between the elements of a text, a line break is only space; as a tab, it is an error in a string, as before.
        let line = memchr(b'\n', text).map(|_| text.split(|byte| *byte == b'\n').collect::<Vec<_>>().join(&b'\t'));
        let text = line.as_deref().unwrap_or(text);
        let requests = &self.raft.requests;
        if let Err(what) = REQUEST.admit(text) {
            out.reply_error(from, ErrorCode::MALFORMED_REQUEST, what.message());
        } else if !is_value(text) {
            out.reply_error(from, ErrorCode::MALFORMED_REQUEST, "the command that the node made of it is no JSON");
        } else if requests.len() >= MAX_WAITING || requests.bytes() + text.len() > MAX_WAITING_BYTES {
            let why = "too many requests wait for a majority of the nodes";
            out.reply_error(from, ErrorCode::TEMPORARILY_UNAVAILABLE, why);
        } else {
            self.raft.request(from, text, reads, out.now());
            self.wake(out);
        }
    }

    /// Does what every event may lead to: applies commands, answers clients, stores, and sends.
    fn finish<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        let (now, Self { raft, state, .. }) = (out.now(), &mut *self);
        if raft.snapshot.at.index > raft.applied && !raft.is_learning() {
            raft.applied = raft.snapshot.at.index;
            let state_at = raft.read_sessions();
            state.restore(&raft.snapshot.text[state_at..]);
            while let Some(skipped) = raft.next_skipped(now) {
                fail(skipped, out);
            }
        }
        while raft.apply_next(now, |command, client| {
            state.execute(command, Answer(client.map(|client| (client, &mut *out))));
        }) {}
        while raft.answer_read(|client, command| state.execute(command, Answer(Some((client, &mut *out))))) {}
        if !raft.timers.is_set(Timer::Expiry) {
            expire::<S, N>(raft, out);
        }
        let mut outgoing = std::mem::take(&mut raft.outgoing);
        for (to, message) in outgoing.drain(..) {
            message.write(out.send(Peer::at(to), "raft"), raft.entries_of(&message), &raft.snapshot);
        }
        raft.outgoing = outgoing;
        if raft.is_long(now) {
            let mut text = String::with_capacity(raft.snapshot.text.len() + MAX_LOG);
            raft.write_sessions(&mut text);
            state.save(&mut text);
            raft.compact(text, now);
        }
        if let Some((batch, kept)) = out.unsaved_and_kept() {
            raft.store(batch, kept);
        }
        self.wake(out);
    }

    /// Begins to take part if the node has not said that it may.
    fn start<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        if !self.has_started && out.is_settled() {
            self.on_settled(out);
        }
    }

    /// Sets a timer for the next deadline.
    fn wake<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        let Some(next) = self.raft.next_deadline() else { return };
        if let Some(delay) = self.timers.arm(next, out.now()) {
            out.arm(delay, Tick.into());
        }
    }
}

/// Ends the requests that have waited too long.
fn expire<S: State, N: Node>(raft: &mut Raft, out: &mut Outbox<N>) {
    let patience = S::PATIENCE.min(DEFAULT_POLICY.timeout);
    while let Some(expired) = raft.requests.expire(patience, out.now()) {
        fail(expired, out);
    }
    if let Some(oldest) = raft.requests.oldest() {
        raft.timers.set(Timer::Expiry, oldest + patience);
    }
}

fn fail<N: Node>(Expired { from, is_indefinite }: Expired, out: &mut Outbox<N>) {
    if is_indefinite {
        let why = "no majority of the nodes has answered in time; the request may take effect";
        out.reply_error(from, ErrorCode::TIMEOUT, why);
    } else {
        let why = "this node reaches no leader with a majority of the nodes";
        out.reply_error(from, ErrorCode::TEMPORARILY_UNAVAILABLE, why);
    }
}
