//! The state of a gossip replica, its event dispatch, and its part in tracking causal stability.
//!
//! `receive.rs`, `send.rs`, `relay.rs` and `follow.rs` implement the rest of the protocol on this type.

use super::log::{Digest, Log, OWN, Origin, Position};
use super::message::Message;
use super::mode::Mode;
use super::peer::Link;
use super::rounds::{Grid, Rounds};
use super::runs::RunWriter;
use super::stability::{JOIN, Stability};
use super::timing::{Event, MAX_TIMER_DELAY, Tick, whole_micros};
use crate::deadlines::{Deadlines, Timers};
use crate::node::{Node, NodeContext, Peer};
use crate::outbox::Outbox;
use crate::time::{Duration, Time};

/// A peer whose digest lists operations that this replica is missing.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) peer: Peer,
    /// The length of the peer's log when it sent the digest.
    pub(super) end: Position,
    pub(super) held: Digest,
    /// When this replica sent its own digest to the peer, which is how it requests the missing operations.
    pub(super) asked: Option<Time>,
}

/// The protocol state of one replica.
#[derive(Debug)]
pub(super) struct Replica {
    pub(super) me: Peer,
    pub(super) log: Log,
    pub(super) writer: RunWriter,
    pub(super) links: Vec<Link>,
    /// The peer that this replica follows, whether reachable or not, or `None` if this replica is a hub. Never `me`.
    pub(super) parent: Option<Peer>,
    /// The times at which this replica sends to its parent, once they are known. With a period of zero, the replica
    /// has no slots and sends at once.
    pub(super) slots: Option<Grid>,
    /// When the oldest operation not yet sent to the parent started waiting.
    pub(super) waiting: Option<Time>,
    /// The latency estimate, and the schedule of rounds that this replica uses while it is a hub.
    pub(super) rounds: Rounds,
    /// Whether this replica started as the hub and has not sent its [probe](Self::probe) yet.
    must_probe: bool,
    /// The non-follower that was contacted last, and the earliest time for the next such contact.
    pub(super) contacted: (Peer, Time),
    /// Peers that hold operations which this replica is missing.
    pub(super) sources: Vec<Source>,
    pub(super) mode: Mode,
    /// Operations below this position may depend on this replica to [relay](Self::relay) them, even in direct mode.
    pub(super) relay_end: Position,
    /// In direct mode, the position of the first local operation not yet sent to all nodes.
    pub(super) direct_start: Option<Position>,
    /// When a message loss was last detected.
    pub(super) last_loss: Option<Time>,
    /// Until this time, every message repeats all unacknowledged operations.
    pub(super) repeats_until: Time,
    pub(super) stability: Stability,
    pub(super) deadlines: Deadlines<Event>,
    pub(super) timers: Timers,
    /// When [`Node::on_settled`] was called. Nothing is sent before then.
    pub(super) settled: Option<Time>,
}

impl Replica {
    /// Creates an empty replica. Initially, every node follows node 0.
    pub(super) fn new<O>(context: &NodeContext<'_, O>, max_staleness: Option<Duration>, incarnation: u64) -> Self {
        let (me, nodes) = (context.me, context.nodes.len());
        let mut log = Log::default();
        assert_eq!(
            log.intern(Origin { node: me.into(), incarnation }),
            OWN,
            "the replica's own origin gets the first index"
        );
        let mut links: Vec<Link> = std::iter::repeat_with(Link::unheard).take(nodes).collect();
        links[me].incarnation = incarnation;
        let rounds = Rounds::new(max_staleness);
        Self {
            me,
            log,
            writer: RunWriter::default(),
            links,
            parent: Some(Peer::at(0)).filter(|first| *first != me),
            slots: None,
            waiting: None,
            mode: rounds.mode(None),
            rounds,
            must_probe: me.index() == 0,
            relay_end: 0,
            contacted: (me, Time::ZERO),
            sources: Vec::new(),
            direct_start: None,
            last_loss: None,
            repeats_until: Time::ZERO,
            stability: Stability::default(),
            deadlines: Deadlines::default(),
            timers: Timers::default(),
            settled: None,
        }
    }

    /// Asserts that the state kept for `peer` is consistent with the log. This holds no matter what the peer sends,
    /// because acknowledged positions are clamped on receipt.
    pub(super) fn assert_invariants(&self, peer: Peer) {
        let (outbound, end, stable) = (&self.links[peer].outbound, self.log.end(), self.stability.decided());
        assert!(self.parent != Some(self.me), "a replica never follows itself");
        assert!(outbound.sent <= end, "sent positions are within the log");
        assert!(outbound.acked.end() <= end, "acknowledged positions are within the log");
        assert!(outbound.stable <= stable && stable <= end, "stable positions are within the log");
    }

    /// Returns the origin of this replica's own operations.
    pub(super) fn me(&self) -> Origin {
        self.log.origin(OWN)
    }

    /// Returns the sequence number of this replica's next operation.
    pub(super) fn next_number(&self) -> u32 {
        self.log.held().numbers(OWN).watermark()
    }

    /// Appends a local operation and returns its sequence number. The operation must be one JSON value on one line,
    /// within the limits of [`REQUEST`](crate::wire::REQUEST).
    pub(super) fn append<N: Node<Timer: From<Tick>>>(&mut self, operation: &[u8], out: &mut Outbox<N>) -> u32 {
        let (number, position, now) = (self.next_number(), self.log.end(), whole_micros(out.now()));
        self.log.insert((OWN, number), Some(self.me), std::iter::once(operation));
        if self.mode == Mode::Direct {
            self.direct_start.get_or_insert(position);
            self.deadlines.by(Event::SendDirect, now);
        }
        if operation == JOIN {
            self.on_joins(position..self.log.end());
        }
        self.probe(None, now);
        self.schedule_forwarding(None, now);
        self.wake(out);
        number
    }

    /// Makes the first hub measure a round trip to `peer`, or to any peer, once. The time of its first round depends on
    /// the result. The hub waits for an operation or a message before it does so, because a slow Maelstrom may not have
    /// registered the peer until then (protocol §1.2).
    #[inline]
    pub(super) fn probe(&mut self, peer: Option<Peer>, now: Time) {
        if std::mem::take(&mut self.must_probe)
            && let Some(peer) = peer.or_else(|| self.peers().last())
        {
            self.ask(peer, now);
        }
    }

    /// Starts replication. Called from [`Node::on_settled`].
    pub(super) fn on_settled<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        let now = whole_micros(out.now());
        self.settled = Some(now);
        if self.mode == Mode::Rounds {
            self.rounds.start(now);
            self.slots = self.parent.map(|_| Grid::default());
        }
        self.deadlines.by(Event::Audit, now + self.first_audit());
        if self.log.end() > 0 {
            self.on_new(0, None, now);
        }
        self.wake(out);
    }

    /// Handles all events that are due.
    pub(super) fn on_tick<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        if !self.timers.fire(out.now()) {
            return;
        }
        let now = whole_micros(out.now());
        while let Some(event) = self.deadlines.pop(now) {
            match event {
                Event::SendDirect => self.send_direct(now, out),
                Event::Announce => self.announce(now),
                Event::Round => self.start_round(now, out),
                Event::Choose => self.choose(now),
                Event::Audit => self.audit(now),
                Event::Acknowledge => self.acknowledge(now),
                Event::Send(peer) => self.send(peer, out),
                Event::Timeout(peer) => self.on_timeout(peer, now),
            }
        }
        self.wake(out);
    }

    /// Sets a timer for the next deadline.
    pub(super) fn wake<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        let latest = out.now() + MAX_TIMER_DELAY;
        let next =
            self.deadlines.next().map_or(latest, |next| whole_micros(next + Duration::from_nanos(999)).min(latest));
        if self.settled.is_some()
            && let Some(delay) = self.timers.arm(next, out.now())
        {
            out.arm(delay, Tick.into());
        }
    }
}

/// Causal stability, which `stability.rs` explains.
impl Replica {
    /// See [`Replicated::track_stability`](super::Replicated::track_stability).
    pub(super) fn track_stability<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        self.stability.start_tracking(&self.log, self.next_number(), self.links.len());
        self.use_stability(whole_micros(out.now()));
        self.append(JOIN, out);
    }

    /// Records that some replica tracks stability, which ends direct mode for good.
    #[cold]
    pub(super) fn use_stability(&mut self, now: Time) {
        self.stability.is_used = true;
        self.rounds.avoid_reordering();
        // The change of mode passes on the operations that were about to be sent directly.
        self.direct_start = None;
        self.set_mode(Mode::Rounds, now);
    }

    /// Records the join operations among new operations, if stability is tracked.
    pub(super) fn on_joins(&mut self, range: std::ops::Range<Position>) {
        if self.stability.is_tracked() {
            self.stability.on_operations(&self.log, range);
        }
    }

    /// Advances the stable prefix, if this replica is a hub that all nodes follow.
    pub(super) fn decide_stable(&mut self) {
        if !self.stability.is_tracked() || !self.is_hub() {
            return;
        }
        let is_joined = self.peers().all(|peer| self.is_follower(peer));
        let common = self.peers().map(|peer| self.links[peer].common).min().unwrap_or(self.log.end());
        let incarnations = self.links.iter().map(|link| link.incarnation);
        if is_joined && self.stability.includes_joins(incarnations, common) && common > self.stability.decided() {
            self.stability.decide(&self.log, common);
        }
    }

    /// Adopts the stable sequence numbers announced in a message.
    pub(super) fn on_stable(&mut self, message: &Message<'_>) {
        for (origin, number) in message.stable().filter(|(origin, _)| (origin.node as usize) < self.links.len()) {
            self.stability.raise(self.log.intern(origin), number);
        }
    }

    /// Called when this replica holds everything that `peer` held. This may let a hub advance the stable prefix.
    pub(super) fn on_complete(&mut self, peer: Peer, now: Time) {
        if self.stability.is_tracked() {
            self.links[peer].common = self.links[peer].outbound.acked.watermark();
            let before = self.stability.version;
            self.decide_stable();
            if self.stability.version > before {
                self.deadlines.by(Event::Round, self.rounds.next(now));
            }
        }
    }
}
