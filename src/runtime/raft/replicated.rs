//! The interface for nodes: a state machine whose commands are applied in the same order on every node.

use std::fmt;

use memchr::memchr;

use super::limits::SNAPSHOT_THRESHOLD;
use super::message::Received;
use super::replica::Raft;
use super::requests::Expired;
use super::settings::Settings;
use super::stored::is_raft_data;
use super::timers::Timer;
use crate::deadlines::Timers;
use crate::kv::DEFAULT_POLICY;
use crate::node::{Node, NodeContext, Peer, ReplyTo};
use crate::outbox::Outbox;
use crate::storage::Stored;
use crate::time::Duration;
use crate::wire::{ErrorCode, Line, REQUEST, is_value};

/// Limits on the number of pending requests at a node, and on their total size in bytes. Further requests are rejected.
const MAX_WAITING: usize = 4096;
const MAX_WAITING_BYTES: usize = 256 << 20;

/// A deterministic state machine that Raft replicates.
pub trait State {
    /// The request timeout, after which the client receives an error. It is capped at the timeout of
    /// [`DEFAULT_POLICY`], so that the error arrives while the client is still waiting.
    const PATIENCE: Duration;

    /// Executes a command, which is JSON text without newlines. The effect must depend only on the command and the
    /// state. A command passed to [`Replicated::read`] must not change the state.
    fn execute<N: Node>(&mut self, command: &[u8], answer: Answer<'_, N>);

    /// Serializes the state, appending it to `out`.
    fn save(&self, out: &mut String);

    /// Replaces the state with one serialized by [`save`](Self::save).
    fn restore(&mut self, text: &str);
}

/// A handle for replying to the client that sent a command. It does nothing except on the node where that client is
/// waiting.
#[derive(Debug)]
pub struct Answer<'o, N: Node>(Option<(ReplyTo, &'o mut Outbox<N>)>);

impl<'o, N: Node> Answer<'o, N> {
    /// Starts a reply. Returns `None` if the client is not waiting at this node.
    #[must_use]
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a constant `kind` saves 100 instructions per reply")]
    pub fn reply(self, kind: &str) -> Option<Line<'o>> {
        let (client, out) = self.0?;
        Some(out.reply(client, kind))
    }

    /// Replies with an error. `text` is formatted only if the client is waiting at this node.
    pub fn error(self, code: ErrorCode, text: impl fmt::Display) {
        if let Some((client, out)) = self.0 {
            out.reply_error(client, code, &text.to_string());
        }
    }
}

/// A node built on Raft.
pub trait Replica {
    /// Returns the node's Raft replica.
    fn raft(&self) -> &Raft;
}

/// The timer that a replica sets. The node must forward it to [`Replicated::on_tick`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tick;

/// A state machine replicated with Raft.
///
/// An [`Application`](crate::application::Application) gets this wired up automatically. A node that has its own timers
/// or calls must store the `Replicated` in a field, use [`Settings`] as its options, and forward these events:
///
/// * requests of the variant `"raft" => Raft(Received<'a>)` to [`on_message`](Self::on_message)
/// * the [`Tick`] timer to [`on_tick`](Self::on_tick)
/// * [`Node::on_settled`] and [`Node::on_unstored`] to the methods of the same name
#[derive(Debug)]
pub struct Replicated<S> {
    raft: Raft,
    state: S,
    /// The pending [`Tick`] timers.
    timers: Timers,
    /// Whether the replica has started taking part in the protocol.
    has_started: bool,
}

impl<S: State> Replicated<S> {
    /// Creates a replica from the node's stored data, or with the initial `state` if there is none.
    pub fn new<N: Node<Timer: From<Tick>>>(
        context: &NodeContext<'_, N::Options>,
        settings: &Settings,
        state: S,
        out: &mut Outbox<N>,
    ) -> Self {
        let (me, nodes) = (context.me.index(), context.nodes.len());
        let mut raft = Raft::new(me, nodes, context.incarnation, context.seed, settings.max_delay);
        out.delegate_compaction(raft.restore(context.stored));
        let mut replicated = Self { raft, state, timers: Timers::default(), has_started: false };
        replicated.finish(out);
        replicated
    }

    /// Implements [`Node::can_have_stored`] for a node built on Raft.
    #[doc(hidden)]
    #[must_use]
    pub fn can_have_stored(stored: &Stored) -> bool {
        is_raft_data(stored)
    }

    /// Returns this node's copy of the state, which may be stale.
    #[must_use]
    pub const fn state(&self) -> &S {
        &self.state
    }

    /// Returns the underlying Raft replica.
    #[doc(hidden)]
    #[must_use]
    pub const fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Starts taking part in the protocol. Call this from [`Node::on_settled`]. Otherwise the replica starts with the
    /// first request or message.
    pub fn on_settled<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        self.has_started = true;
        self.raft.start(out.now());
        self.finish(out);
    }

    /// Handles a message from another replica.
    pub fn on_message<N: Node<Timer: From<Tick>>>(
        &mut self,
        from: ReplyTo,
        received: &Received<'_>,
        out: &mut Outbox<N>,
    ) {
        self.start(out);
        if let Some(peer) = from.peer().map(Peer::index).filter(|peer| *peer != self.raft.me) {
            self.raft.on_message(peer, &received.message, received.entries(), received.chunk, out.now());
            self.finish(out);
        }
    }

    /// Handles the [`Tick`] timer.
    pub fn on_tick<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        if self.timers.fire(out.now()) {
            self.raft.on_deadline(out.now());
            self.finish(out);
        }
    }

    /// Fails all pending requests because the disk has failed.
    pub fn on_unstored<N: Node>(&mut self, out: &mut Outbox<N>) {
        while let Some(Expired { from, .. }) = self.raft.requests.expire(Duration::ZERO, out.now()) {
            out.reply_storage_failed(from);
        }
    }

    /// Executes a client's command exactly once on every node, and then replies to the client. A command that is not
    /// valid JSON gets an error reply.
    pub fn execute<N: Node<Timer: From<Tick>>>(&mut self, from: ReplyTo, command: &[u8], out: &mut Outbox<N>) {
        self.request(from, command, false, out);
    }

    /// Executes a read-only command on a state that reflects every operation completed before this call.
    pub fn read<N: Node<Timer: From<Tick>>>(&mut self, from: ReplyTo, command: &[u8], out: &mut Outbox<N>) {
        self.request(from, command, true, out);
    }

    fn request<N: Node<Timer: From<Tick>>>(&mut self, from: ReplyTo, text: &[u8], reads: bool, out: &mut Outbox<N>) {
        self.start(out);
        // Commands must fit on one line. A tab is equivalent to a newline in JSON: whitespace between tokens, and
        // invalid inside a string.
        let line = memchr(b'\n', text).map(|_| text.split(|byte| *byte == b'\n').collect::<Vec<_>>().join(&b'\t'));
        let text = line.as_deref().unwrap_or(text);
        if REQUEST.admit(text).is_ok() && !is_value(text) {
            out.reply_error(from, ErrorCode::MALFORMED_REQUEST, "the command that the node made of it is no JSON");
        } else {
            self.request_encoded(from, text, reads, out);
        }
    }

    /// Like [`execute`](Self::execute), or like [`read`](Self::read) if `reads` is set, but for a command that this
    /// crate has encoded. `text` must be one JSON value on one line, unless it exceeds [`REQUEST`].
    pub(crate) fn request_encoded<N: Node<Timer: From<Tick>>>(
        &mut self,
        from: ReplyTo,
        text: &[u8],
        reads: bool,
        out: &mut Outbox<N>,
    ) {
        self.start(out);
        let requests = &self.raft.requests;
        if let Err(what) = REQUEST.admit(text) {
            out.reply_error(from, ErrorCode::MALFORMED_REQUEST, what.message());
        } else if requests.len() >= MAX_WAITING || requests.bytes() + text.len() > MAX_WAITING_BYTES {
            let why = "too many requests wait for a majority of the nodes";
            out.reply_error(from, ErrorCode::TEMPORARILY_UNAVAILABLE, why);
        } else {
            debug_assert!(is_value(text), "the command is valid JSON");
            // A request that joins a batch changes no deadline.
            let starts_batch = !self.raft.timers.is_set(Timer::Send);
            self.raft.request(from, text, reads, out.now());
            if starts_batch {
                self.wake(out);
            }
        }
    }

    /// Finishes a step: applies committed entries, replies to clients, sends messages, and persists the changes.
    fn finish<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        let (now, Self { raft, state, .. }) = (out.now(), &mut *self);
        if raft.snapshot.at.index > raft.applied_index && !raft.is_recovering() {
            raft.applied_index = raft.snapshot.at.index;
            let state_at = raft.read_sessions();
            state.restore(&raft.snapshot.text[state_at..]);
            while let Some(skipped) = raft.next_skipped(now) {
                fail(skipped, out);
            }
        }
        while raft.apply_next(now, |command, client| {
            state.execute(command, Answer(client.map(|client| (client, &mut *out))));
        }) {}
        while raft.serve_read(|client, command| state.execute(command, Answer(Some((client, &mut *out))))) {}
        if !raft.timers.is_set(Timer::Expiry) {
            expire::<S, N>(raft, out);
        }
        let mut outgoing = std::mem::take(&mut raft.outgoing);
        for (to, message) in outgoing.drain(..) {
            message.write(out.send(Peer::at(to), "raft"), raft.entries_of(&message), &raft.snapshot);
        }
        raft.outgoing = outgoing;
        if raft.needs_snapshot(now) {
            let mut text = String::with_capacity(raft.snapshot.text.len() + SNAPSHOT_THRESHOLD);
            raft.write_sessions(&mut text);
            state.save(&mut text);
            raft.compact(text, now);
        }
        if let Some((batch, kept)) = out.unsaved_and_retained() {
            raft.store(batch, kept);
        }
        self.wake(out);
    }

    /// Starts the replica if the cluster has settled but the node has not called [`Self::on_settled`].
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

/// Fails the requests that have timed out, and schedules the next expiry.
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
