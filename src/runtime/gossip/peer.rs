//! What a replica knows of its peers: how much of each other's logs they hold, and whether they can be reached.
//!
//! As in Raft, one number says what a peer has: the position in this replica's log below which it holds everything. A
//! message says from where on and up to where it tells the log; the peer answers with the position up to which it has
//! it. What it is known to hold besides, because it has sent or stated it, need not be sent to it.

use std::ops::{Index, IndexMut, Range};

use smallvec::SmallVec;

use super::follow::Route;
use super::log::Position;
use super::message::Heard;
use crate::intervals::Intervals;
use crate::node::Peer;
use crate::round_trip::RoundTrip;
use crate::time::Time;

/// A peer that has acknowledged nothing after this many time-outs becomes suspected.
const MAX_TIMEOUTS: u8 = 3;

/// Maximum number of messages that wait for one before them; more are treated as lost, and their content is sent again.
const MAX_EARLY: usize = 8;

/// How much of this replica's log a peer has.
#[derive(Debug, Default)]
pub(super) struct Outbound {
    /// The operations that it holds for certain, by position.
    pub acked: Intervals,
    /// Everything below this position was sent and is not known to be lost, so the next message tells what follows:
    /// whoever has everything below has everything then. It leaves out what is acknowledged, so it counts only for the
    /// incarnation that has done so.
    pub sent: Position,
    /// Since when something that was sent has not been acknowledged.
    pub unacked: Option<Time>,
    /// The position up to which the peer knows what is stable, and the one up to which it was told.
    pub stable: Position,
    pub told: Position,
}

impl Outbound {
    /// The operations below a position that the peer lacks and that are not on their way.
    pub(super) fn missing(&self, end: Position) -> impl Iterator<Item = Range<Position>> + '_ {
        self.acked.gaps(self.sent, end)
    }

    /// Whether there are any.
    pub(super) fn lacks(&self, end: Position) -> bool {
        self.sent.max(self.acked.watermark()) < end && self.missing(end).next().is_some()
    }

    /// Whether anything that the peer was told is not acknowledged.
    pub(super) const fn is_unacked(&self) -> bool {
        self.unacked.is_some() || self.stable < self.told
    }

    /// The peer was sent everything below a position.
    pub(super) fn on_sent(&mut self, end: Position, now: Time) {
        self.sent = end;
        self.unacked.get_or_insert(now);
    }

    /// The peer has everything below a position, and knows what is stable up to another. Returns whether that is news.
    pub(super) fn on_ack(&mut self, end: Position, stable: Position, now: Time) -> bool {
        let has_all = end >= self.sent;
        let is_news = end > self.acked.watermark() || stable > self.stable || has_all && self.unacked.is_some();
        self.acked.insert(0..end);
        self.stable = self.stable.max(stable);
        if has_all {
            // If it does not know what is stable now, it has not understood that message.
            (self.unacked, self.told) = (None, self.stable);
        } else if is_news {
            self.unacked = self.unacked.map(|_| now);
        }
        is_news
    }

    /// What is not acknowledged must be sent again.
    pub(super) const fn repeat(&mut self) {
        (self.sent, self.told) = (0, self.stable);
    }

    /// What is not acknowledged is lost.
    pub(super) const fn assume_lost(&mut self) {
        self.unacked = None;
        self.repeat();
    }
}

/// How much of a peer's log this replica has.
#[derive(Debug, Default)]
pub(super) struct Inbound {
    /// The latest message, by its stamp, and when it arrived.
    pub latest: Option<(u64, Time)>,
    /// Everything below this position is here.
    pub have: Position,
    /// The length of its log at its latest message; the greatest number if that did not say.
    length: Position,
    /// Where messages begin and end that came before one that is missing.
    early: SmallVec<[(Position, Position); MAX_EARLY]>,
    /// The position up to which this replica knows what is stable.
    pub stable: Position,
    /// The position that was acknowledged to the peer.
    pub acknowledged: Position,
}

impl Inbound {
    /// Handles the arrival of a message, which may have told the length of the log; returns whether it is the latest.
    pub(super) fn on_arrival(&mut self, stamp: u64, length: Option<Position>, now: Time) -> bool {
        let is_latest = self.latest.is_none_or(|(latest, _)| latest < stamp);
        if is_latest {
            (self.latest, self.length) = (Some((stamp, now)), length.unwrap_or(Position::MAX));
        }
        is_latest
    }

    /// Handles a message for whoever has everything below `after`, which then has everything below `end`.
    pub(super) fn on_log(&mut self, after: Position, end: Position) {
        if after <= self.have {
            self.have = self.have.max(end);
        } else if self.early.len() < MAX_EARLY {
            self.early.push((after, end));
        }
        while let Some(at) = self.early.iter().position(|(after, _)| *after <= self.have) {
            self.have = self.have.max(self.early.swap_remove(at).1);
        }
    }

    /// Whether a message is missing that the peer must send again.
    pub(super) fn has_gap(&self) -> bool {
        !self.early.is_empty() && self.have < self.length
    }

    /// Whether this replica holds everything that the peer held at its latest message.
    pub(super) const fn is_complete(&self) -> bool {
        self.latest.is_some() && self.have >= self.length
    }

    /// When the latest message arrived.
    pub(super) fn heard(&self) -> Option<Time> {
        self.latest.map(|(_, at)| at)
    }

    /// Whether there is something to acknowledge.
    pub(super) const fn is_unacknowledged(&self) -> bool {
        self.acknowledged < self.have
    }
}

/// What is known of a peer.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// It is assumed to be reachable, and may lack anything.
    #[default]
    New,
    /// It has acknowledged a message, or stated what it holds.
    Synced,
    /// It has acknowledged nothing that was sent since, so there is a link that loses messages. That can be one-way, so
    /// silence alone does not make a peer suspected.
    Suspected { since: Time },
}

/// What a replica knows of a peer.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// The latest known incarnation; zero if none is.
    pub incarnation: u64,
    pub state: State,
    pub outbound: Outbound,
    pub inbound: Inbound,
    pub round_trip: RoundTrip,
    /// The node that it follows; itself if it is a hub.
    pub follows: Option<Peer>,
    /// Its route to a hub.
    pub route: Option<Route>,
    /// Routes to this peer as a hub are out of date up to this beat.
    pub lost: u64,
    /// When the latest message that it has heard was sent, and the number of time-outs since then and of other
    /// nodes' doubts.
    echoed: Time,
    pub timeouts: u8,
    /// When it was sent a message.
    pub spoke: Option<Time>,
    /// Whether the next message asks for a reply at once.
    pub asks: bool,
    /// Whether the peer waits for a message: it has sent something, or stated that it lacks something.
    pub owes: bool,
    /// Whether the last message had no room for everything.
    pub has_rest: bool,
    /// The position up to which it held the operations when this replica last held all of its own.
    pub common: Position,
}

impl Link {
    /// A peer that has never been heard: it is suspected one time-out sooner.
    pub(super) fn unheard() -> Self {
        Self { timeouts: 1, ..Self::default() }
    }

    /// What the peer is told about what was heard of it, if any incarnation is known.
    pub(super) fn heard(&self, now: Time) -> Option<Heard> {
        let (incarnation, &Inbound { latest, have, stable, .. }) = (self.incarnation, &self.inbound);
        let (latest, at) = latest.unwrap_or((incarnation, now));
        (incarnation > 0).then(|| Heard { incarnation, age: latest - incarnation, hold: now.since(at), have, stable })
    }

    /// Whether the peer is not suspected.
    pub(super) const fn is_trusted(&self) -> bool {
        !matches!(self.state, State::Suspected { .. })
    }

    /// Called when the peer has heard a message sent at this time.
    pub(super) fn on_echo(&mut self, sent: Time) {
        if sent > self.echoed {
            // One that hears nothing any more repeats its last echo.
            (self.echoed, self.timeouts) = (sent, 0);
        }
        if matches!(self.state, State::Suspected { since } if sent >= since) {
            self.state = State::New;
        }
    }

    /// Called when it is known what the peer holds.
    pub(super) fn on_synced(&mut self) {
        if self.is_trusted() {
            self.state = State::Synced;
        }
    }

    /// Whether it has heard this incarnation.
    pub(super) fn has_echoed(&self) -> bool {
        self.echoed > Time::ZERO
    }

    /// Whether it has heard the last message, and everything before.
    pub(super) fn has_answered(&self) -> bool {
        !self.outbound.is_unacked() && self.spoke.is_none_or(|spoke| spoke <= self.echoed)
    }

    /// Called when another node does not hear the peer: one time-out less shows that it is lost.
    pub(super) fn on_doubt(&mut self) {
        self.timeouts = (self.timeouts + 1).min(MAX_TIMEOUTS - 1);
    }

    /// Handles a time-out: what was sent is lost. Returns whether the peer is given up, and suspected from now on.
    pub(super) fn on_timeout(&mut self, now: Time) -> bool {
        self.outbound.assume_lost();
        self.timeouts += 1;
        let gives_up = self.timeouts >= MAX_TIMEOUTS;
        if gives_up {
            self.suspect(now);
        }
        gives_up
    }

    /// Suspects the peer: what was sent is lost.
    pub(super) fn suspect(&mut self, now: Time) {
        self.outbound.assume_lost();
        self.timeouts = 0;
        if self.is_trusted() {
            self.state = State::Suspected { since: now };
        }
    }

    /// Handles a new incarnation of the peer: nothing is known any more, but whether it can be reached, and how fast.
    pub(super) fn restart(&mut self, incarnation: u64) {
        let state = if self.is_trusted() { State::New } else { self.state };
        let Self { round_trip, lost, spoke, timeouts, .. } = *self;
        *self = Self { incarnation, state, round_trip, lost, timeouts, spoke, ..Self::default() };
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
