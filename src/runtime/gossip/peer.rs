//! Per-peer state: how much of each other's logs two replicas hold, and whether the peer is reachable.
//!
//! As with Raft's match index, a single number describes a peer's progress: the position in this replica's log below
//! which the peer holds everything. Each message names the range of the log that it covers, and the peer acknowledges
//! the position that it has reached. Messages also omit operations above that position if the peer is known to hold
//! them, because it sent them or listed them in a digest.
//!
//! No operation is lost, because a position counts only if the peer's current incarnation has acknowledged it, and a
//! peer does so only if it holds everything below. An operation that a parent or follower is missing is therefore still
//! to be sent, in flight with a timeout running, or in a message whose loss makes that peer retransmit.

use std::ops::{Index, IndexMut, Range};

use smallvec::SmallVec;

use super::latency::Transit;
use super::log::Position;
use super::message::Ack;
use super::route::{Feasibility, Route};
use crate::intervals::Intervals;
use crate::node::Peer;
use crate::round_trip::RoundTrip;
use crate::time::{Duration, Time};

/// A peer is suspected after this many consecutive timeouts.
const MAX_TIMEOUTS: u8 = 3;

/// Maximum number of out-of-order ranges to remember. Further ranges are treated as lost, and are retransmitted.
const MAX_EARLY: usize = 8;

/// Tracks how much of this replica's log a peer holds.
#[derive(Debug, Default)]
pub(super) struct Outbound {
    /// The positions of the operations that the peer is known to hold. All are within the log.
    pub acked: Intervals,
    /// Everything below this position has been sent and is not known to be lost, so the next message starts here. At
    /// most the end of the log. Messages omit acknowledged operations, so the position is valid only for the peer
    /// incarnation that acknowledged them.
    pub sent: Position,
    /// The time since which the peer has owed an acknowledgment. It is reset whenever the peer acknowledges something
    /// new.
    pub unacked: Option<Time>,
    /// The stable position that the peer has acknowledged. At most this replica's own stable position.
    pub stable: Position,
    /// The stable position that has been sent to the peer.
    pub stable_sent: Position,
}

impl Outbound {
    /// Returns the positions below `end` that the peer is missing and that are not in flight.
    pub(super) fn missing(&self, end: Position) -> impl Iterator<Item = Range<Position>> + '_ {
        self.acked.gaps(self.sent, end)
    }

    /// Returns whether [`Self::missing`] would yield anything.
    pub(super) fn lacks(&self, end: Position) -> bool {
        self.sent.max(self.acked.watermark()) < end && self.missing(end).next().is_some()
    }

    /// Returns whether the peer has yet to acknowledge any operations or stability information.
    pub(super) const fn is_unacked(&self) -> bool {
        self.unacked.is_some() || self.stable < self.stable_sent
    }

    /// Records that everything below `end` has been sent.
    pub(super) fn on_sent(&mut self, end: Position, now: Time) {
        self.sent = end;
        self.unacked.get_or_insert(now);
    }

    /// Records that the peer holds everything below `end`, and that it knows the log to be stable below `stable`.
    /// Returns whether the acknowledgment contains anything new.
    pub(super) fn on_ack(&mut self, end: Position, stable: Position, now: Time) -> bool {
        let has_all = end >= self.sent;
        let has_new = end > self.acked.watermark() || stable > self.stable || has_all && self.unacked.is_some();
        self.acked.insert(0..end);
        self.stable = self.stable.max(stable);
        if has_all {
            // If the peer has all operations but an older stable position, it did not adopt the new position, so resend
            // that position.
            (self.unacked, self.stable_sent) = (None, self.stable);
        } else if has_new {
            self.unacked = self.unacked.map(|_| now);
        }
        has_new
    }

    /// Makes the next message include everything that is unacknowledged.
    pub(super) const fn repeat(&mut self) {
        (self.sent, self.stable_sent) = (0, self.stable);
    }

    /// Treats everything that is unacknowledged as lost.
    pub(super) const fn assume_lost(&mut self) {
        self.unacked = None;
        self.repeat();
    }
}

/// Tracks how much of a peer's log this replica holds.
#[derive(Debug, Default)]
pub(super) struct Inbound {
    /// The timestamp and arrival time of the peer's most recently sent message.
    pub latest: Option<(u64, Time)>,
    /// This replica holds the peer's log below this position. Never decreases within one incarnation of the peer.
    pub have: Position,
    /// The length of the peer's log according to its latest message, or `Position::MAX` if that message did not say.
    length: Position,
    /// Ranges received out of order. Each starts after `have`.
    early: SmallVec<[(Position, Position); MAX_EARLY]>,
    /// The position in the peer's log up to which this replica has adopted stability information.
    pub stable: Position,
    /// The position last acknowledged to the peer. At most `have`.
    pub acknowledged: Position,
    /// The peer retransmits until this position is acknowledged. Digests and plain acknowledgments advance `have` too,
    /// but the peer does not retransmit those.
    pub awaited: Position,
}

impl Inbound {
    /// Returns how much longer a message that arrives now took than the latest one. `stamp` is the sender's clock.
    pub(super) fn slowdown(&self, stamp: u64, now: Time) -> Duration {
        let Some((latest, arrived)) = self.latest else { return Duration::ZERO };
        (Duration::from_micros(latest) + now.since(arrived)).saturating_sub(Duration::from_micros(stamp))
    }

    /// Records the arrival of a message, and returns whether it is the newest so far. `length` is the length of the
    /// peer's log, if the message gives it.
    pub(super) fn on_arrival(&mut self, stamp: u64, length: Option<Position>, now: Time) -> bool {
        let is_latest = self.latest.is_none_or(|(latest, _)| latest < stamp);
        if is_latest {
            (self.latest, self.length) = (Some((stamp, now)), length.unwrap_or(Position::MAX));
        }
        is_latest
    }

    /// Records that a message covered the range `after..end` of the peer's log.
    pub(super) fn on_log(&mut self, after: Position, end: Position) {
        if after <= self.have {
            self.have = self.have.max(end);
        } else if self.early.len() < MAX_EARLY {
            self.early.push((after, end));
        }
        while let Some(at) = self.early.iter().position(|(after, _)| *after <= self.have) {
            self.have = self.have.max(self.early.swap_remove(at).1);
        }
        debug_assert!(self.acknowledged <= self.have, "only received positions are acknowledged");
    }

    /// Returns whether a message is missing, so that the peer must retransmit.
    pub(super) fn has_gap(&self) -> bool {
        !self.early.is_empty() && self.have < self.length
    }

    /// Returns whether this replica holds everything that the peer held when it sent its latest message.
    pub(super) const fn is_complete(&self) -> bool {
        self.latest.is_some() && self.have >= self.length
    }

    /// Returns when the latest message arrived.
    pub(super) fn heard(&self) -> Option<Time> {
        self.latest.map(|(_, at)| at)
    }

    /// Returns whether the peer retransmits if the next acknowledgment is lost.
    pub(super) const fn awaits_acknowledgment(&self) -> bool {
        self.is_unacknowledged() && self.acknowledged < self.awaited
    }

    /// Returns whether this replica has received operations that it has not acknowledged yet.
    pub(super) const fn is_unacknowledged(&self) -> bool {
        self.acknowledged < self.have
    }
}

/// A replica's assessment of a peer.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum PeerState {
    /// The peer is assumed to be reachable, but the contents of its log are unknown.
    #[default]
    New,
    /// The peer has acknowledged a message or sent a digest.
    Synced,
    /// The peer has acknowledged nothing sent after `since`, so the link drops messages in at least one direction.
    /// Silence alone never makes a peer suspected.
    Suspected { since: Time },
}

/// All state that a replica keeps for one peer.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// The peer's latest known incarnation, or 0 if none is known. Never decreases.
    pub incarnation: u64,
    /// The latest incarnation of the peer that has named this replica's incarnation, and so has run at the same time.
    /// Recorded only if the cluster uses stability.
    pub confirmed_incarnation: u64,
    pub state: PeerState,
    pub outbound: Outbound,
    pub inbound: Inbound,
    pub round_trip: RoundTrip,
    /// The transit of the last message to arrive, unless that message echoed nothing.
    pub transit: Option<Transit>,
    /// The peer's parent, or the peer itself if it is a hub.
    pub follows: Option<Peer>,
    /// The route that the peer last advertised.
    pub route: Option<Route>,
    /// The condition for accepting a route that has this peer as its hub.
    pub feasibility: Feasibility,
    /// The send time of the latest message that the peer has echoed.
    pub echoed: Time,
    /// The number of timeouts since that echo, including those added by [`Self::on_doubt`].
    pub timeouts: u8,
    /// When this replica last sent the peer a message.
    pub last_sent: Option<Time>,
    /// Whether the next message requests an immediate reply.
    pub wants_reply: bool,
    /// When this replica last requested an immediate reply, unless the peer has echoed that request.
    pub asked: Option<Time>,
    /// Whether this replica owes the peer a message, because the peer has sent operations or is missing operations.
    pub is_owed_message: bool,
    /// Whether the last message was partial, so that more operations must follow.
    pub has_more: bool,
    /// The position that the peer had acknowledged when this replica last held the peer's entire log. Used to compute
    /// the stable prefix.
    pub common: Position,
}

impl Link {
    /// Returns the state for a peer that has never been heard from. Such a peer is suspected one timeout sooner.
    pub(super) fn unheard() -> Self {
        Self { timeouts: 1, ..Self::default() }
    }

    /// Returns the acknowledgment to send to the peer, or `None` if no incarnation of the peer is known.
    pub(super) fn ack(&self, now: Time) -> Option<Ack> {
        let (incarnation, &Inbound { latest, have, stable, .. }) = (self.incarnation, &self.inbound);
        let (latest, at) = latest.unwrap_or((incarnation, now));
        (incarnation > 0).then(|| Ack { incarnation, age: latest - incarnation, hold: now.since(at), have, stable })
    }

    /// Returns whether the peer is not suspected.
    pub(super) const fn is_trusted(&self) -> bool {
        !matches!(self.state, PeerState::Suspected { .. })
    }

    /// Records that the peer has received the message sent at `sent`.
    pub(super) fn on_echo(&mut self, sent: Time) {
        // Before the first echo, the timeouts were only a guess, so a peer that was merely slow is trusted again.
        let is_first = !self.has_echoed();
        if sent > self.echoed {
            // A peer that no longer receives anything keeps repeating its last echo, so only newer echoes count.
            (self.echoed, self.timeouts) = (sent, 0);
        }
        self.asked.take_if(|asked| *asked <= sent);
        if matches!(self.state, PeerState::Suspected { since } if sent >= since || is_first) {
            self.state = PeerState::New;
        }
    }

    /// Records that the contents of the peer's log are known.
    pub(super) fn on_synced(&mut self) {
        if self.is_trusted() {
            self.state = PeerState::Synced;
        }
    }

    /// Returns whether the peer has received any message from this incarnation.
    pub(super) fn has_echoed(&self) -> bool {
        self.echoed > Time::ZERO
    }

    /// Returns whether the peer has echoed the latest message and acknowledged everything sent to it.
    pub(super) fn has_replied(&self) -> bool {
        !self.outbound.is_unacked() && self.last_sent.is_none_or(|last_sent| last_sent <= self.echoed)
    }

    /// Records that another node seems to have lost contact with the peer. The peer is then suspected one timeout
    /// sooner.
    pub(super) fn on_doubt(&mut self) {
        self.timeouts = (self.timeouts + 1).min(MAX_TIMEOUTS - 1);
    }

    /// Handles a timeout by treating everything unacknowledged as lost. Returns whether the peer is now suspected.
    pub(super) fn on_timeout(&mut self, now: Time) -> bool {
        assert!(self.timeouts < MAX_TIMEOUTS, "the count is reset when the peer becomes suspected");
        self.outbound.assume_lost();
        self.timeouts += 1;
        let gives_up = self.timeouts >= MAX_TIMEOUTS;
        if gives_up {
            self.suspect(now);
        }
        gives_up
    }

    /// Suspects the peer, and treats everything unacknowledged as lost.
    pub(super) fn suspect(&mut self, now: Time) {
        self.outbound.assume_lost();
        self.timeouts = 0;
        if self.is_trusted() {
            self.state = PeerState::Suspected { since: now };
        }
    }

    /// Handles a new incarnation of the peer. Resets everything except its reachability and round-trip time.
    pub(super) fn restart(&mut self, incarnation: u64) {
        assert!(incarnation > self.incarnation, "a peer's incarnation only increases");
        let state = if self.is_trusted() { PeerState::New } else { self.state };
        let Self { round_trip, feasibility, last_sent, timeouts, .. } = *self;
        *self = Self { incarnation, state, round_trip, feasibility, timeouts, last_sent, ..Self::default() };
    }
}

impl Index<Peer> for Vec<Link> {
    type Output = Link;

    #[inline]
    fn index(&self, peer: Peer) -> &Link {
        &self[peer.index()]
    }
}

impl IndexMut<Peer> for Vec<Link> {
    #[inline]
    fn index_mut(&mut self, peer: Peer) -> &mut Link {
        &mut self[peer.index()]
    }
}
