//! Tracks how much of each other's logs two replicas hold.
//!
//! As with Raft's match index, a single number describes a peer's progress: the position in this replica's log below
//! which the peer holds everything. Each message names the range of the log that it covers, and the peer acknowledges
//! the position that it has reached. Messages also omit operations above that position if the peer is known to hold
//! them, because it sent them or listed them in a digest.
//!
//! No operation is lost, because a position counts only if the peer's current incarnation has acknowledged it, and a
//! peer does so only if it holds everything below. An operation that a parent or follower is missing is therefore still
//! to be sent, or in flight with a timeout running.

use std::ops::Range;

use smallvec::SmallVec;

use super::header::LogRange;
use super::log::{Digest, Log, Position};
use crate::intervals::Intervals;
use crate::time::{Duration, Time};

/// Maximum number of out-of-order ranges to remember. Further ranges are treated as lost, and are retransmitted.
const MAX_EARLY: usize = 8;

/// The two positions in this replica's log that a peer has acknowledged.
#[derive(Debug, Clone, Copy)]
pub(super) struct Acked {
    /// The peer holds everything below this position.
    pub held_end: Position,
    /// The peer knows that everything below this position is stable.
    pub stable_end: Position,
}

/// Tracks how much of this replica's log a peer holds.
#[derive(Debug, Default)]
pub(super) struct Outbound {
    /// The positions of the operations that the peer is known to hold. All are within the log.
    pub held: Intervals,
    /// Everything below this position has been sent and is not known to be lost, so the next message starts here. At
    /// most the end of the log. Messages omit the operations in `held`, so the position is valid only for the peer
    /// incarnation that holds them.
    pub sent: Position,
    /// The time since which the peer has owed an acknowledgment. It is reset whenever the peer acknowledges something
    /// new.
    pub awaiting_ack_since: Option<Time>,
    /// The stable position that the peer has acknowledged. At most this replica's own stable position.
    pub stable_acked: Position,
    /// The stable position that has been sent to the peer.
    pub stable_sent: Position,
}

impl Outbound {
    /// Returns the positions below `end` that the peer is missing and that are not in flight.
    pub(super) fn missing(&self, end: Position) -> impl Iterator<Item = Range<Position>> + '_ {
        self.held.gaps(self.sent, end)
    }

    /// Returns whether [`Self::missing`] would yield anything.
    pub(super) fn has_missing(&self, end: Position) -> bool {
        // The first test is only a shortcut for the usual case.
        self.sent.max(self.held.watermark()) < end && self.missing(end).next().is_some()
    }

    /// Returns whether the peer has yet to acknowledge any operations or a stable position.
    pub(super) const fn awaits_ack(&self) -> bool {
        self.awaiting_ack_since.is_some() || self.stable_acked < self.stable_sent
    }

    /// Records that the log has been sent up to the end of `log_range`.
    pub(super) fn record_sent(&mut self, log_range: LogRange, now: Time) {
        self.sent = log_range.end;
        self.stable_sent = self.stable_sent.max(log_range.stable_end);
        self.awaiting_ack_since.get_or_insert(now);
    }

    /// Returns whether either position is higher than the one that was known before.
    fn is_advanced_by(&self, acked: Acked) -> bool {
        acked.held_end > self.held.watermark() || acked.stable_end > self.stable_acked
    }

    /// Returns whether an acknowledgment that has not been recorded yet advances a position or ends a wait. A wait can
    /// end without an advance, because the peer may already have been known to hold what was sent.
    pub(super) fn is_progress(&self, acked: Acked) -> bool {
        let ends_wait = self.awaiting_ack_since.is_some() && acked.held_end >= self.sent;
        self.is_advanced_by(acked) || ends_wait
    }

    /// Records an acknowledgment. It ends the wait if it covers all operations that were sent, and restarts the wait if
    /// it covers a new part. In the first case, a stable position that it does not cover will be sent again.
    pub(super) fn record_ack(&mut self, acked: Acked, now: Time) {
        // This compares with the old positions, so it comes first.
        let is_advance = self.is_advanced_by(acked);
        self.held.insert(0..acked.held_end);
        self.stable_acked = self.stable_acked.max(acked.stable_end);

        if acked.held_end >= self.sent {
            self.awaiting_ack_since = None;
            // A peer that has all operations but an older stable position did not adopt the new one, so resend it.
            self.stable_sent = self.stable_acked;
        } else if is_advance && self.awaiting_ack_since.is_some() {
            self.awaiting_ack_since = Some(now);
        }
    }

    /// Records that the peer holds the operations in `set`.
    pub(super) fn record_held(&mut self, set: &Digest, log: &Log) {
        // Searching the prefix that the peer is known to hold could cost as much as the whole log.
        let first_unknown = self.held.watermark();
        self.held.extend(log.positions_of(set, first_unknown));
    }

    /// Makes the next message include everything that is unacknowledged. The wait for an acknowledgment goes on.
    pub(super) const fn rewind(&mut self) {
        self.sent = 0;
        self.stable_sent = self.stable_acked;
    }

    /// Stops waiting for an acknowledgment, and makes the next message include everything that is unacknowledged.
    pub(super) const fn assume_lost(&mut self) {
        self.awaiting_ack_since = None;
        self.rewind();
    }
}

/// The arrival of a peer's message.
#[derive(Debug, Clone, Copy)]
pub(super) struct Arrival {
    /// The sender's clock, in microseconds since the Unix epoch.
    pub stamp: u64,
    pub at: Time,
    /// The length of the peer's log, if the message covered that log to its end.
    pub log_length: Option<Position>,
}

/// Tracks how much of a peer's log this replica holds.
#[derive(Debug, Default)]
pub(super) struct Inbound {
    /// The arrival of the peer's most recently sent message.
    pub latest: Option<Arrival>,
    /// This replica holds the peer's log below this position. Never decreases within one incarnation of the peer.
    pub held_end: Position,
    /// Ranges received out of order. Each starts after `held_end`.
    early: SmallVec<Range<Position>, MAX_EARLY>,
    /// This replica knows that the peer's log is stable below this position.
    pub stable_end: Position,
    /// The position last acknowledged to the peer. At most `held_end`.
    acked_end: Position,
}

impl Inbound {
    /// Returns how much longer a message that arrives now took than the latest one. `stamp` is the sender's clock.
    pub(super) fn slowdown(&self, stamp: u64, now: Time) -> Duration {
        let Some(latest) = self.latest else { return Duration::ZERO };
        // The two clocks differ by an unknown offset, so only the times between two messages can be compared.
        let stamp_if_equally_fast = Duration::from_micros(latest.stamp) + now.since(latest.at);
        stamp_if_equally_fast.saturating_sub(Duration::from_micros(stamp))
    }

    /// Returns whether a message with this timestamp was sent after all that have arrived so far.
    pub(super) fn is_latest(&self, stamp: u64) -> bool {
        self.latest.is_none_or(|latest| latest.stamp < stamp)
    }

    /// Records that this replica holds a range of the peer's log. A range behind a gap counts once the gap has closed,
    /// unless [`MAX_EARLY`] others are waiting already.
    pub(super) fn record_range(&mut self, range: Range<Position>) {
        if range.start <= self.held_end {
            self.held_end = self.held_end.max(range.end);
        } else if self.early.len() < MAX_EARLY {
            self.early.push(range);
        }

        // The range may have closed the gap before others that arrived early.
        while let Some(index) = self.early.iter().position(|early| early.start <= self.held_end) {
            let early = self.early.swap_remove(index);
            self.held_end = self.held_end.max(early.end);
        }
        debug_assert!(self.acked_end <= self.held_end, "only received positions are acknowledged");
    }

    /// Records that a message to the peer has acknowledged everything received so far.
    pub(super) const fn record_ack_sent(&mut self) {
        self.acked_end = self.held_end;
    }

    /// Returns whether a message is missing, so that the peer must retransmit.
    pub(super) fn has_gap(&self) -> bool {
        !self.early.is_empty() && !self.is_complete()
    }

    /// Returns whether this replica holds everything that the peer held when it sent its latest message.
    pub(super) fn is_complete(&self) -> bool {
        self.latest.and_then(|latest| latest.log_length).is_some_and(|log_length| self.held_end >= log_length)
    }

    /// Returns when the latest message arrived.
    pub(super) fn last_heard(&self) -> Option<Time> {
        self.latest.map(|latest| latest.at)
    }

    /// Returns whether the latest message arrived more than `duration` ago, or none has arrived.
    pub(super) fn is_silent_for(&self, duration: Duration, now: Time) -> bool {
        self.last_heard().is_none_or(|heard| now.since(heard) > duration)
    }

    /// Returns whether this replica has received operations that it has not acknowledged yet.
    pub(super) const fn owes_ack(&self) -> bool {
        self.acked_end < self.held_end
    }
}
