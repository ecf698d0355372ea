//! Runs rounds, and decides what each outgoing message contains.

use super::log::Origin;
use super::message::{Header, ListWriter, LogRange};
use super::mode::Mode;
use super::peer::{Link, PeerState};
use super::replica::Replica;
use super::runs::MAX_PAYLOAD;
use super::timing::{ACK_DELAY, CONTACT_INTERVAL, DIRECT_ACK_DELAY, Event, Tick, whole_micros};
use crate::node::{Node, Peer};
use crate::outbox::Outbox;
use crate::time::{Duration, Time};

/// Approximate size in bytes of one origin's entry in a digest. A digest is sent instead of operations only if it is
/// shorter.
const DIGEST_ENTRY_BYTES: usize = 16;

/// The delay before the rest of a partial message is sent, which gives the receiver time to process the first part.
const CONTINUATION_DELAY: Duration = Duration::from_millis(10);

/// Minimum time between two messages to the same peer, so that two replicas can never flood each other with replies.
const MIN_SEND_INTERVAL: Duration = Duration::from_millis(1);

/// Limit on the average rate of sending to unresponsive nodes, in bytes per millisecond. A node that has been
/// unreachable for a long time is missing many operations, and they are resent each time it is contacted.
const CONTACT_RATE: usize = 100;

/// The parts that a message carries in addition to its header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Content {
    /// Whether to send the operations that the receiver is missing.
    log: bool,
    /// Whether to send a digest of this replica's log.
    digest: bool,
}

impl Replica {
    /// Runs a round: sends each follower its missing operations and any acknowledgment that it is owed.
    pub(super) fn start_round<N: Node<Timer: From<Tick>>>(&mut self, now: Time, out: &mut Outbox<N>) {
        if self.is_hub() {
            self.rounds.on_round(now);
        }
        self.decide_stable();
        self.writer.start_round(&self.log);
        for peer in self.peers() {
            if !self.is_follower(peer) || !(self.links[peer].is_owed_message || self.lacks(peer)) {
                continue;
            }
            // In direct mode, do not compare digests with a follower again right after the previous comparison.
            let compares = self.mode_toward(peer) == Mode::Direct && self.is_hub();
            if compares
                && let Some(next) = self.links[peer].last_sent.map(|at| self.next_round(at))
                && next > now
            {
                self.deadlines.by(Event::Round, next);
            } else {
                // This message also replaces any message already scheduled for the follower.
                self.deadlines.clear(Event::Send(peer));
                self.send(peer, out);
            }
        }
        self.contact(now, out);
    }

    /// Returns whether `peer` is missing operations or stability information that is not already in flight.
    pub(super) fn lacks(&self, peer: Peer) -> bool {
        let outbound = &self.links[peer].outbound;
        outbound.lacks(self.log.end()) || outbound.stable_sent < self.stability.decided()
    }

    /// Returns whether rounds must keep [contacting](Self::contact) `peer`, although it is not a follower.
    pub(super) fn must_contact(&self, peer: Peer) -> bool {
        let (end, stable) = (self.log.end(), self.stability.decided());
        // Stability needs all nodes, so keep contacting them while any operation is not stable.
        let is_undecided = self.stability.is_tracked() && stable < end;
        let Link { outbound, inbound, follows, .. } = &self.links[peer];
        let differs = outbound.acked.watermark() < end || outbound.stable < stable || inbound.has_gap();
        let is_mine = self.is_hub() || *follows == Some(self.me);
        is_mine && !self.is_follower(peer) && (is_undecided || differs)
    }

    /// Exchanges operations with one node that is not a follower, cycling through such nodes. A hub contacts any node,
    /// so that groups connected by any link share their operations and merge when a partition heals. Other replicas
    /// contact only followers with which they have lost contact.
    fn contact<N: Node<Timer: From<Tick>>>(&mut self, now: Time, out: &mut Outbox<N>) {
        let (last, mut again) = self.contacted;
        let needed = self.peers().filter(|peer| self.must_contact(*peer));
        let Some(next) = needed.min_by_key(|peer| (*peer <= last, *peer)) else { return };
        if again <= now {
            let bytes = self.contact_one(next, now, out);
            again = now + Duration::from_millis((bytes / CONTACT_RATE) as u64);
            self.contacted = (next, again);
        }
        let again = again.max(now + CONTACT_INTERVAL.max(self.rounds.max_period()));
        self.deadlines.by(Event::Round, if self.is_hub() { self.rounds.next(again) } else { again });
    }

    /// Sends a non-follower everything that it may be missing, and requests a reply. Returns the number of bytes to
    /// charge against [`CONTACT_RATE`], which is 0 unless the peer is suspected.
    fn contact_one<N: Node<Timer: From<Tick>>>(&mut self, peer: Peer, now: Time, out: &mut Outbox<N>) -> usize {
        let link = &mut self.links[peer];
        (link.wants_reply, link.is_owed_message) = (true, true);
        if link.is_trusted() && !link.has_replied() {
            link.suspect(now);
        } else if !link.is_trusted() && !link.has_more {
            // The link may work in this direction only, so send each part of the missing operations in turn, and then
            // start over.
            link.outbound.assume_lost();
        }
        let is_gone = !link.is_trusted();
        let bytes = if is_gone { self.log.bytes(link.outbound.missing(self.log.end())) } else { 0 };
        self.send(peer, out);
        bytes.min(MAX_PAYLOAD)
    }

    /// Decides what the next message to `to` contains.
    fn content(&self, to: Peer, now: Time) -> Content {
        let link = &self.links[to];
        let is_asked = self.should_request_from(to, now);
        let shares = self.is_neighbor(to) || link.is_owed_message || link.has_more && link.is_trusted();
        // Send a digest first if the peer's log is unknown, or if the peer gets operations directly from all nodes. A
        // suspected peer is sent operations instead, because it may be able to receive operations but not to request
        // them.
        let is_unsure = link.state == PeerState::New && (self.mode_toward(to) == Mode::Direct || !self.is_follower(to));
        let is_long = || {
            let digest = DIGEST_ENTRY_BYTES * self.log.held().iter().count();
            self.log.bytes(link.outbound.missing(self.log.end())) > digest
        };
        let has_others = self.log.end() >= self.next_number();
        let withholds = shares && is_unsure && has_others && is_long();
        Content { log: (shares || is_asked) && !withholds, digest: withholds || is_asked }
    }

    /// Sends `to` one message with everything that it needs.
    pub(super) fn send<N: Node<Timer: From<Tick>>>(&mut self, to: Peer, out: &mut Outbox<N>) {
        self.assert_invariants(to);
        let now = whole_micros(out.now());
        let next = self.links[to].last_sent.map_or(now, |last_sent| last_sent + MIN_SEND_INTERVAL);
        if now < next {
            self.deadlines.by(Event::Send(to), next);
            return;
        }
        // A peer that has just returned may be missing the whole log, which is too much to repeat in every message.
        let is_catching_up = self.links[to].state == PeerState::New && self.mode == Mode::Rounds;
        // Finish a partial transfer before repeating anything, or its last part would never be sent.
        if now < self.repeats_until && !self.links[to].has_more && !is_catching_up {
            self.links[to].outbound.repeat();
        }
        let content = self.content(to, now);
        let (end, decided, incarnation) = (self.log.end(), self.stability.decided(), self.me().incarnation);
        let (log, link) = (&self.log, &self.links[to]);
        let has_new = content.digest || self.lacks(to) || link.wants_reply || link.inbound.has_gap();
        let mut log_range = LogRange { after: link.outbound.sent, end, ..LogRange::default() };
        let mut message = out.send(to, "gossip");
        if link.outbound.lacks(end) && (content.log || content.digest) {
            let theirs = log.find(Origin { node: to.into(), incarnation: link.incarnation });
            message = message.field_unchecked("ops", |text| {
                if content.log {
                    let rest = self.writer.write(text, log, link.outbound.missing(end), theirs);
                    (log_range.end, log_range.is_partial) = (rest.unwrap_or(end), rest.is_some());
                } else {
                    // Along with a digest, send only the local operations that no peer is known to hold yet.
                    let held = self.links.iter().map(|link| link.outbound.acked.watermark());
                    let unshared = link.outbound.acked.gaps(held.fold(link.outbound.sent, u32::max), end);
                    self.writer.write(text, log, unshared.flat_map(|gap| log.made_by(self.me, gap)), None);
                }
            });
        }
        if content.digest {
            message = message.field_unchecked("have", |text| ListWriter::begin(text, incarnation).digest(log));
        }
        if content.log && link.outbound.stable_sent < decided && !log_range.is_partial {
            log_range.stable = decided;
            let numbers = self.stability.numbers();
            message =
                message.field_unchecked("stable", |text| ListWriter::begin(text, incarnation).numbers(log, numbers));
        }
        let log_range = Some(log_range).filter(|_| content.log || content.digest);
        let header = self.header(to, log_range, now);
        header.write(message, incarnation, now, &mut self.writer.labels);
        if let Some(route) = header.route {
            self.links[route.hub].feasibility.on_advertised(route);
        }
        self.on_sent(to, content, log_range.filter(|_| has_new && content.log), has_new, now);
    }

    /// Builds the header: this replica's parent and route, the schedule, and the acknowledgment for the receiver.
    fn header(&self, to: Peer, log_range: Option<LogRange>, now: Time) -> Header {
        let (is_parent, is_follower, link) = (self.parent == Some(to), self.is_follower(to), &self.links[to]);
        // A suspected parent may only be slow, and should then go on sending its rounds.
        let parent = if is_parent { self.parent } else { self.reachable_parent() };
        Header {
            ack: link.ack(now),
            log_range,
            follows: parent.or((!is_follower).then_some(self.me)),
            route: self.route().filter(|_| !is_parent),
            next: is_follower.then(|| self.next_due(now)).map(|(due, period)| (due.into(), period.into())),
            mode: if is_follower { self.mode } else { Mode::Rounds },
            round_trip: self.rounds.latency().slow_network().filter(|_| is_follower).map(Into::into),
            waited: (is_parent && self.mode_toward(to) == Mode::Rounds && link.outbound.lacks(self.log.end()))
                .then(|| self.waiting.map_or(Duration::ZERO, |since| now.since(since)).into()),
            wants_reply: link.wants_reply,
            uses_stability: self.stability.is_used,
        }
    }

    /// Updates the peer's state after sending. `log_range` is the range that now awaits acknowledgment, if any.
    fn on_sent(&mut self, to: Peer, content: Content, log_range: Option<LogRange>, has_new: bool, now: Time) {
        let (is_neighbor, is_parent) = (self.is_neighbor(to), self.parent == Some(to));
        if let Some(source) = self.sources.iter_mut().find(|source| source.peer == to && content.digest) {
            source.asked = Some(now);
        }
        if is_parent {
            self.deadlines.clear(Event::Acknowledge);
        }
        if is_parent && (content.log || content.digest) {
            self.waiting = None;
        }
        let link = &mut self.links[to];
        // If this acknowledgment is lost, the follower retransmits. It does not if its operations were already
        // acknowledged, either in reply to a duplicate or by an earlier incarnation of this node.
        let is_awaited =
            link.inbound.awaits_acknowledgment() && link.is_owed_message && !is_parent && link.has_echoed();
        let wants_reply = std::mem::take(&mut link.wants_reply);
        if wants_reply {
            link.asked = Some(now);
        }
        (link.last_sent, link.is_owed_message, link.inbound.acknowledged) = (Some(now), false, link.inbound.have);
        if self.mode == Mode::Direct && link.is_trusted() {
            link.state = PeerState::New;
        }
        if let Some(log_range) = log_range {
            link.outbound.on_sent(log_range.end, now);
            link.outbound.stable_sent = link.outbound.stable_sent.max(log_range.stable);
            link.has_more = log_range.is_partial;
            if log_range.is_partial && link.is_trusted() {
                self.deadlines.by(Event::Send(to), now + CONTINUATION_DELAY);
            }
        }
        if has_new && is_neighbor {
            if is_awaited && !wants_reply && self.omits_last_acknowledgments() {
                self.deadlines.clear(Event::Timeout(to));
            } else {
                self.await_acknowledgment(to, wants_reply, now);
            }
        }
    }

    /// Sends new local operations directly to all nodes. This only reduces latency in direct mode. Rounds still
    /// guarantee delivery.
    pub(super) fn send_direct<N: Node<Timer: From<Tick>>>(&mut self, now: Time, out: &mut Outbox<N>) {
        let incarnation = self.me().incarnation;
        let header = Header::default();
        while let Some(start) = self.direct_start.take() {
            for peer in self.peers() {
                let own = self.log.made_by(self.me, start..self.log.end());
                let write = |text: &mut Vec<u8>| self.direct_start = self.writer.write(text, &self.log, own, None);
                let message = out.send(peer, "gossip").field_unchecked("ops", write);
                header.write(message, incarnation, now, &mut self.writer.labels);
            }
        }
    }

    /// Returns whether followers skip acknowledging a message that acknowledges their own operations. If that message
    /// is lost, the follower retransmits anyway. Stability tracking disables this, because the hub must know what has
    /// arrived.
    pub(super) const fn omits_last_acknowledgments(&self) -> bool {
        !self.stability.is_tracked()
    }

    /// Schedules a message to the parent for the next slot, because an acknowledgment is due.
    pub(super) fn acknowledge(&mut self, now: Time) {
        if let Some(parent) = self.parent {
            self.deadlines.by(Event::Send(parent), self.slots.map_or(now, |slots| slots.next(now)));
        }
    }

    /// Returns whether this replica holds its operations back for a slot.
    pub(super) fn has_slots(&self) -> bool {
        self.slots.is_some_and(|slots| !slots.period.is_zero())
    }

    /// Returns how long `peer` may delay an acknowledgment. A parent acknowledges in its next round. A follower without
    /// new operations waits for [`ACK_DELAY`] and then for its slot.
    pub(super) fn acknowledgment_delay(&self, peer: Peer) -> Duration {
        match self.mode {
            Mode::Direct => DIRECT_ACK_DELAY * 2,
            Mode::Rounds if self.parent == Some(peer) => {
                self.rounds.max_period() / if self.has_slots() { 4 } else { 1 }
            }
            Mode::Rounds => ACK_DELAY + self.rounds.max_period(),
        }
    }

    /// Schedules the timeout for a message that has just been sent.
    fn await_acknowledgment(&mut self, to: Peer, wants_reply: bool, now: Time) {
        let delay = if wants_reply { Duration::ZERO } else { self.acknowledgment_delay(to) };
        self.deadlines.by(Event::Timeout(to), now + self.timeout(to) + delay);
    }

    /// Returns how long to wait for a reply that `peer` sends immediately.
    pub(super) fn timeout(&self, peer: Peer) -> Duration {
        let link = &self.links[peer];
        link.round_trip.timeout().max(self.rounds.latency().min_timeout(link.timeouts > 0))
    }

    /// Returns the time until followers' operations are due, and the period. If this replica has a parent, the
    /// operations are due just before this replica's own slot.
    fn next_due(&self, now: Time) -> (Duration, Duration) {
        let margin = self.rounds.margin();
        self.slots.map_or_else(
            || self.rounds.announcement(now),
            |slots| ((slots.next(now + margin) - margin).since(now), slots.period),
        )
    }
}
