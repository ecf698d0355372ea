//! Handles incoming messages: merges operations, processes digests and acknowledgments, and schedules replies.

use std::ops::Range;

use smallvec::SmallVec;

use super::latency::Transit;
use super::log::{Digest, Label, OWN, Origin, Position, Text};
use super::message::{Ack, Header, LogRange, Message};
use super::mode::Mode;
use super::replica::{Replica, Source};
use super::timing::{CONTACT_INTERVAL, DIRECT_ACK_DELAY, Event, SOURCE_TIMEOUT, Tick, whole_micros};
use super::view::{View, apply};
use crate::node::{Node, Peer};
use crate::outbox::Outbox;
use crate::time::{Duration, Time};

/// Two lost messages within `LOSS_WINDOW` indicate a lossy network. For the duration of `REPEAT_FOR`, every message
/// then repeats all unacknowledged operations. This costs bytes, but repairs a loss without waiting to detect it.
const LOSS_WINDOW: Duration = Duration::from_secs(5);
const REPEAT_FOR: Duration = Duration::from_secs(3);

impl Replica {
    /// Handles a peer's message, and applies new operations to `view`.
    pub(super) fn on_message<N: Node<Timer: From<Tick>>>(
        &mut self,
        from: Peer,
        message: &Message<'_>,
        view: &mut impl View,
        out: &mut Outbox<N>,
    ) {
        let now = whole_micros(out.now());
        if from == self.me || message.incarnation < self.links[from].incarnation {
            return;
        }
        self.on_incarnation(from, message.incarnation, now);
        if message.header.uses_stability && !self.stability.is_used {
            self.use_stability(now);
        }
        if self.stability.is_used && !self.confirm_sender(from, message) {
            self.on_unconfirmed(from, message, now);
            return self.wake(out);
        }
        let start = self.log.end();
        self.merge(from, message, now);
        if self.log.end() > start {
            apply(&mut self.log, start, view);
            self.on_new(start, Some(from), now);
        }
        // The incarnations differ if the message carried operations from a later incarnation of the sender, which
        // happens when its clock has been set back.
        if message.incarnation == self.links[from].incarnation {
            self.on_header(from, message, now);
        }
        self.probe(Some(from), now);
        if self.is_hub() && self.rounds.latency().is_measured() {
            self.set_mode(self.rounds.mode(Some(self.mode)), now);
        }
        if self.mode == Mode::Direct && self.log.end() > start && self.must_relay(from, &message.header) {
            self.relay(now);
        }
        self.wake(out);
    }

    /// Returns whether this message or an earlier one proves that the sender has run at the same time as this replica.
    fn confirm_sender(&mut self, from: Peer, message: &Message<'_>) -> bool {
        if message.header.ack.is_some_and(|ack| ack.incarnation == self.me().incarnation) {
            self.links[from].confirmed_incarnation = message.incarnation;
        }
        self.links[from].confirmed_incarnation == message.incarnation
    }

    /// Handles a message whose sender may have died before this replica started. Its operations are ignored, for the
    /// reason in `stability.rs`. A live sender learns this incarnation from the reply, and sends them again.
    #[cold]
    fn on_unconfirmed(&mut self, from: Peer, message: &Message<'_>, now: Time) {
        self.on_header(from, &message.without_log(), now);
        self.ask_once(from, now);
    }

    /// Records an incarnation of `node`, learned from any peer. Messages from earlier incarnations may still be in
    /// flight, and are ignored from now on.
    fn on_incarnation(&mut self, node: Peer, incarnation: u64, now: Time) {
        let link = &mut self.links[node];
        if node == self.me || incarnation <= link.incarnation {
            return;
        }
        if link.incarnation == 0 {
            link.incarnation = incarnation;
            if self.stability.is_used {
                // The earlier messages did not name this incarnation, so the peer has ignored their operations.
                link.outbound.repeat();
            }
            return;
        }
        link.restart(incarnation);
        self.sources.retain(|source| source.peer != node);
        if self.parent == Some(node) {
            self.slots = None;
            self.ask(node, now);
        }
    }

    /// Inserts a message's operations into the log, and records which peers hold them.
    fn merge(&mut self, from: Peer, message: &Message<'_>, now: Time) {
        let is_tracked = message.header.log_range.is_some() || self.is_neighbor(from);
        let is_known = |origin: Origin| {
            self.links.get(origin.node as usize).is_some_and(|link| origin.incarnation <= link.incarnation)
        };
        let start = self.log.end();
        if let Some(integers) = message.integers() {
            if let Some(run) = self.log.extend(message.labels(), &integers, from, is_known) {
                let rest = integers.skip((self.log.end() - start) as usize);
                self.merge_runs(from, message.labels().skip(run), rest, is_tracked, now);
            }
        } else {
            self.merge_runs(from, message.labels(), message.operations(), is_tracked, now);
        }
        debug_assert!(
            !self.stability.has_late_operation(&self.log, start),
            "no operation of an incarnation arrives after its successor's join is stable"
        );
        let new = start..self.log.end();
        if is_tracked {
            self.links[from].outbound.acked.insert(new.clone());
        }
        if !self.sources.is_empty() {
            self.match_sources(new, now);
        }
    }

    /// Inserts runs that may come from new incarnations, or repeat operations that are already in the log.
    #[inline(never)]
    fn merge_runs(
        &mut self,
        from: Peer,
        labels: impl Iterator<Item = Label>,
        mut operations: impl Iterator<Item = impl Text>,
        is_tracked: bool,
        now: Time,
    ) {
        let nodes = self.links.len();
        for Label { origin, first, count } in labels.take_while(|label| (label.origin.node as usize) < nodes) {
            self.on_incarnation(Peer::at(origin.node as usize), origin.incarnation, now);
            let origin_index = self.log.intern(origin);
            let is_new = self.log.lacks_from(origin_index, first);
            self.log.insert((origin_index, first), Some(from), operations.by_ref().take(count as usize));
            if is_tracked && !is_new {
                let acked = &mut self.links[from].outbound.acked;
                self.log.positions(origin_index, first..first + count).for_each(|held| acked.insert(held));
            }
        }
    }

    /// Matches new operations against the digest of each [`Source`]. A source is no longer needed once this replica
    /// holds everything in its digest.
    #[cold]
    fn match_sources(&mut self, new: Range<Position>, now: Time) {
        for Source { peer, held, .. } in &self.sources {
            self.links[*peer].outbound.acked.merge(&self.log.positions_of(held, new.clone()));
        }
        let held = self.log.held();
        let known: SmallVec<[Source; 1]> = self.sources.extract_if(.., |source| held.includes(&source.held)).collect();
        for Source { peer, end, .. } in known {
            self.links[peer].inbound.on_log(0, end);
            if self.links[peer].inbound.is_complete() {
                self.on_complete(peer, now);
            }
        }
    }

    /// Handles everything in a message except its operations.
    fn on_header(&mut self, from: Peer, message: &Message<'_>, now: Time) {
        let Header { ack, log_range, .. } = message.header;
        let length = log_range.filter(|log_range| !log_range.is_partial).map(|log_range| log_range.end);
        let slowdown = self.links[from].inbound.slowdown(message.at, now);
        let is_latest = self.links[from].inbound.on_arrival(message.at, length, now);
        let has_all = message.have.is_none() || self.on_digest(from, message, now);
        let mut acknowledges = false;
        self.links[from].transit = None;
        if ack.is_some_and(|ack| ack.incarnation != self.me().incarnation) {
            // The sender assumes that this replica still holds the log of its previous incarnation, so send a
            // correction.
            self.ask(from, now);
        } else {
            if let Some(log_range) = log_range.filter(|_| has_all) {
                self.on_log_range(from, log_range, message);
            }
            acknowledges = ack.is_some_and(|ack| self.on_ack(from, ack, slowdown, now));
            // Direct-mode messages carry no topology information.
            if let Some(follows) = message.follows(from).filter(|_| is_latest) {
                self.on_topology(from, follows, message, now);
            }
        }
        if self.links[from].inbound.is_complete() {
            // The peer has sent its whole log, so it cannot supply anything else that its digest listed.
            self.sources.retain(|source| source.peer != from);
            self.on_complete(from, now);
        }
        if self.lacks(from) {
            self.on_lacking(from, now);
        }
        // Direct-mode messages never trigger a reply, however many of them arrive.
        if message.follows(from).is_some() {
            self.schedule_reply(from, message, is_latest, acknowledges, now);
        }
    }

    /// Records the range of the sender's log that a message covers.
    fn on_log_range(&mut self, from: Peer, log_range: LogRange, message: &Message<'_>) {
        let inbound = &mut self.links[from].inbound;
        inbound.on_log(if message.have.is_some() { 0 } else { log_range.after }, log_range.end);
        if message.must_be_acknowledged() && message.have.is_none() {
            inbound.awaited = inbound.awaited.max(log_range.end);
        }
        if inbound.is_complete() && inbound.stable < log_range.stable {
            // Adopting the stable position is safe, because this replica holds everything that the sender held when it
            // determined that position.
            inbound.stable = log_range.stable;
            self.on_stable(message);
        }
    }

    /// Handles a peer's digest, and returns whether this replica holds everything in it. If not, the replica requests
    /// the rest by sending its own digest.
    fn on_digest(&mut self, from: Peer, message: &Message<'_>, now: Time) -> bool {
        let mut digest = Digest::default();
        let exists = |origin: &Origin| (origin.node as usize) < self.links.len();
        for (origin, numbers) in message.held().filter(|(origin, _)| exists(origin)) {
            digest.insert(self.log.intern(origin), numbers);
        }
        let link = &mut self.links[from];
        // Searching the acknowledged prefix too would make each digest cost as much as the whole log.
        let unknown = link.outbound.acked.watermark()..self.log.end();
        link.outbound.acked.merge(&self.log.positions_of(&digest, unknown));
        link.outbound.assume_lost();
        let lacks = link.outbound.lacks(self.log.end());
        link.is_owed_message |= lacks;
        // In direct mode the digests must be compared again, unless the peer is about to be sent operations.
        if lacks || self.mode == Mode::Rounds {
            link.on_synced();
        }
        self.deadlines.clear(Event::Timeout(from));
        // A replica never needs its own operations from a peer.
        digest.clear(OWN);
        let (mut end, mut asked) = (message.header.log_range.map_or(0, |log_range| log_range.end), None);
        for former in self.sources.extract_if(.., |source| source.peer == from) {
            // The two digests may have arrived out of order, so keep their union.
            digest.merge(&former.held);
            (end, asked) = (end.max(former.end), former.asked);
        }
        let has_all = self.log.held().includes(&digest);
        if !has_all {
            self.sources.push(Source { peer: from, end, held: digest, asked });
            self.links[from].is_owed_message = true;
            self.on_lacking(from, now);
            self.deadlines.by(Event::Audit, now + SOURCE_TIMEOUT);
        }
        has_all
    }

    /// Returns whether `peer` holds missing operations that were not recently requested from another peer. Most peers
    /// hold the same operations, so asking one peer is usually enough.
    pub(super) fn should_request_from(&self, peer: Peer, now: Time) -> bool {
        let Some(source) = self.sources.iter().find(|source| source.peer == peer) else { return false };
        let is_pending = |source: &&Source| source.asked.is_some_and(|at| now.since(at) < SOURCE_TIMEOUT);
        let mut known = self.log.held().clone();
        self.sources.iter().filter(is_pending).for_each(|source| known.merge(&source.held));
        !known.includes(&source.held)
    }

    /// Handles a peer's acknowledgment. An acknowledgment shows that the link works in both directions, and that any
    /// older messages that are still unacknowledged were lost. Returns whether anything new is acknowledged, in which
    /// case the peer's message may not need an acknowledgment of its own.
    fn on_ack(&mut self, from: Peer, ack: Ack, slowdown: Duration, now: Time) -> bool {
        let sent = Time::from_nanos(ack.age.saturating_mul(1000));
        if ack.age == 0 || sent > now {
            return false;
        }
        if let Some(round_trip) = now.since(sent).checked_sub(ack.hold) {
            self.links[from].transit = Some(Transit { round_trip, slowdown });
            if sent > self.links[from].echoed {
                self.rounds.on_first_echo(round_trip);
            }
            self.on_round_trip(from, round_trip, now);
        }
        let (end, decided) = (self.log.end(), self.stability.decided());
        let link = &mut self.links[from];
        let (was_trusted, had_echoed) = (link.is_trusted(), link.has_echoed());
        link.on_echo(sent);
        let has_progress = link.outbound.on_ack(ack.have.min(end), ack.stable.min(decided), now);
        if has_progress && self.mode == Mode::Rounds {
            link.on_synced();
        }
        // Anything sent more than a round trip ago would be covered by this acknowledgment unless it was lost.
        let margin = link.round_trip.smoothed() * 5 / 4 + link.round_trip.deviation() * 4;
        let is_lost = link.outbound.unacked.is_some_and(|since| since <= now - margin);
        if is_lost {
            link.outbound.assume_lost();
        }
        let is_unacked = link.outbound.is_unacked();
        if has_progress || !is_unacked {
            self.deadlines.clear(Event::Timeout(from));
        }
        if is_unacked {
            // Messages sent before the peer became a neighbor have no timeout yet.
            self.deadlines.by(Event::Timeout(from), now + self.timeout(from) + self.acknowledgment_delay(from));
        }
        if is_lost {
            if was_trusted && self.last_loss.replace(now).is_some_and(|latest| now.since(latest) < LOSS_WINDOW) {
                self.repeats_until = now + REPEAT_FOR;
            }
            self.on_loss(from, now);
        }
        // A peer that had not received anything from this replica still needs an acknowledgment.
        has_progress && had_echoed
    }

    /// Records a round trip. The first one corrects a round that was scheduled for the assumed latency.
    pub(super) fn on_round_trip(&mut self, from: Peer, round_trip: Duration, now: Time) {
        let (link, is_first) = (&mut self.links[from], !self.rounds.latency().is_measured());
        link.round_trip.on_sample(round_trip, now);
        self.rounds.on_round_trip(round_trip, &link.round_trip, self.parent.is_none(), now);
        if is_first && self.is_hub() {
            self.rounds.hasten();
            if self.rounds.latency().slow_network().is_some() {
                self.notify_followers(now);
            } else if self.deadlines.is_set(Event::Round) {
                self.deadlines.by(Event::Round, self.next_round(now));
            }
        }
    }

    /// Schedules the forwarding of the operations from position `start` onward. They may have been received, created
    /// locally or restored from storage.
    pub(super) fn on_new(&mut self, start: Position, from: Option<Peer>, now: Time) {
        self.on_joins(start..self.log.end());
        self.schedule_forwarding(from, now);
    }

    /// Schedules the message that passes on new operations, which are local or came from the peer `from`.
    pub(super) fn schedule_forwarding(&mut self, from: Option<Peer>, now: Time) {
        match self.parent.filter(|parent| Some(*parent) != from) {
            Some(parent) => self.on_lacking(parent, now),
            None if self.is_leaf() => {}
            None => self.deadlines.by(Event::Round, self.next_round(now)),
        }
    }

    /// Returns when the next round starts. A replica that has a parent forwards rounds immediately. In direct mode, a
    /// hub first waits for its followers to report what they have received.
    pub(super) fn next_round(&self, now: Time) -> Time {
        match self.mode {
            Mode::Direct => now + DIRECT_ACK_DELAY + self.rounds.latency().average() * 3,
            Mode::Rounds if self.is_hub() => self.rounds.next(now),
            Mode::Rounds => now,
        }
    }

    /// Schedules a message to a peer that is missing something.
    pub(super) fn on_lacking(&mut self, peer: Peer, now: Time) {
        if self.parent == Some(peer) {
            self.waiting.get_or_insert(now);
            let at = match self.mode {
                Mode::Direct => now + DIRECT_ACK_DELAY,
                Mode::Rounds => self.next_slot(peer, now),
            };
            self.deadlines.by(Event::Send(peer), at);
        } else if self.is_follower(peer) {
            self.deadlines.by(Event::Round, self.next_round(now));
        } else if self.is_hub() {
            // A peer that is not a neighbor is contacted only occasionally.
            self.deadlines.by(Event::Round, self.next_round(now + CONTACT_INTERVAL));
        }
    }

    /// Returns when to send new operations to the parent: in the next slot, or immediately if the hub seems idle.
    fn next_slot(&self, parent: Peer, now: Time) -> Time {
        let (Some(slots), link) = (self.slots, &self.links[parent]) else { return now };
        if link.inbound.heard().is_none_or(|heard| now.since(heard) > slots.period * 2) {
            return now;
        }
        // A new announcement can move the slot of a waiting operation into the past.
        slots.next(self.waiting.unwrap_or(now)).max(now)
    }

    /// Handles the loss of a message to or from `peer`.
    fn on_loss(&mut self, peer: Peer, now: Time) {
        match self.mode {
            Mode::Direct => self.deadlines.by(Event::Send(peer), now),
            Mode::Rounds => self.on_lacking(peer, now),
        }
    }

    /// Schedules the acknowledgment of a message, and a reply if the sender requested one.
    fn schedule_reply(&mut self, from: Peer, message: &Message<'_>, is_latest: bool, acknowledges: bool, now: Time) {
        let inbound = &self.links[from].inbound;
        let has_gap = inbound.has_gap();
        // A duplicate needs no second acknowledgment. If the first one is lost, the sender retransmits with a new
        // timestamp.
        let is_owed = message.must_be_acknowledged() && (is_latest || inbound.is_unacknowledged());
        // A digest shows what each side is missing. A follower gets its missing operations in the next round, if that
        // round starts soon.
        let is_compared = message.have.is_some() && self.links[from].is_owed_message;
        let is_soon =
            self.mode == Mode::Rounds || self.links[from].last_sent.is_some_and(|at| now.since(at) < SOURCE_TIMEOUT);
        if message.header.wants_reply || is_compared && !(self.is_follower(from) && is_soon) {
            self.deadlines.by(Event::Send(from), now);
        }
        if self.parent == Some(from) {
            if !self.is_leaf() && self.peers().any(|peer| self.is_follower(peer)) {
                self.deadlines.by(Event::Round, now);
            }
            if has_gap {
                self.on_loss(from, now);
            } else if message.must_be_acknowledged() && !(acknowledges && self.omits_last_acknowledgments()) {
                self.deadlines.by(Event::Acknowledge, now + self.mode.ack_delay());
            }
        } else if self.is_follower(from) && (is_owed || has_gap) {
            self.links[from].is_owed_message = true;
            let next = match message.header.waited {
                _ if !self.is_hub() => now + self.rounds.max_period(),
                Some(waited) if self.mode == Mode::Rounds => {
                    self.rounds.on_arrival(waited.get(), self.links[from].transit, now)
                }
                _ => self.next_round(now),
            };
            self.deadlines.by(Event::Round, next);
        }
    }
}
