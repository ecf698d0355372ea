//! Receiving: operations, what the sender holds, its acknowledgements, and what becomes due.

use std::ops::Range;

use smallvec::SmallVec;

use super::log::{Digest, Log, Origin, Position};
use super::message::{Header, Heard, Message, Told};
use super::{ACKNOWLEDGE_WITHIN, COMPARED_WITHIN, Event, OWN, Operation, Replica, Tick, View, whole_micros};
use crate::node::{Node, Peer};
use crate::outbox::Outbox;
use crate::time::{Duration, Time};
use crate::wire::Items;

/// How long one peer is asked for what it holds before another is.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);

/// Two losses within this time show that messages are being lost. After that, each one repeats for so long what is not
/// acknowledged: that costs bytes, and saves the time until the next loss is noticed.
const LOSSES_WITHIN: Duration = Duration::from_secs(5);
const REPEAT_FOR: Duration = Duration::from_secs(10);

/// A peer that holds operations which this replica lacks: the length of its log, and what it has stated.
#[derive(Debug)]
pub(super) struct Source {
    pub peer: Peer,
    end: Position,
    held: Digest,
    /// When it was sent a digest, which asks for what is missing there.
    pub asked: Option<Time>,
}

impl Replica {
    /// Handles a peer's message; new operations go to `view`.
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
        let start = self.log.end();
        for run in message.runs() {
            self.on_run(from, run, message.header.told.is_some(), view, now);
        }
        if self.log.end() > start {
            self.on_new(start, Some(from), now);
        }
        // Otherwise it knows of a later incarnation of its own: its clock was set back.
        if message.incarnation == self.links[from].incarnation {
            self.on_header(from, message, now);
        }
        self.wake(out);
    }

    /// Handles an incarnation that any peer knows: messages of former ones may still be on their way, and what they
    /// contain must not appear any more.
    fn on_incarnation(&mut self, node: Peer, incarnation: u64, now: Time) {
        let link = &mut self.links[node];
        if node == self.me || incarnation <= link.incarnation {
            return;
        }
        if link.incarnation == 0 {
            link.incarnation = incarnation;
            return;
        }
        link.restart(incarnation);
        self.sources.retain(|source| source.peer != node);
        if self.parent == Some(node) {
            self.slots = None;
            self.ask(node, now);
        }
    }

    /// Inserts a run of operations, and notes who holds them.
    fn on_run(
        &mut self,
        from: Peer,
        (origin, first, operations): (Origin, u32, Items<'_>),
        is_told: bool,
        view: &mut impl View,
        now: Time,
    ) {
        if origin.node as usize >= self.links.len() {
            return;
        }
        self.on_incarnation(Peer::at(origin.node as usize), origin.incarnation, now);
        let slot = self.log.slot(origin);
        let start = self.log.end();
        let is_new = self.log.lacks_from(slot, first);
        self.log.insert((slot, first), Some(from), operations.clone());
        let end = self.log.end();
        apply(&mut self.log, start..end, view);
        let is_known = is_told || self.is_neighbor(from);
        if is_known {
            self.links[from].outbound.acked.insert(start..end);
        }
        if !self.sources.is_empty() {
            self.on_stated(start..end, now);
        }
        if is_known && !is_new {
            let count = u32::try_from(operations.count()).unwrap_or(u32::MAX);
            let acked = &mut self.links[from].outbound.acked;
            self.log.positions(slot, first..first.saturating_add(count)).for_each(|held| acked.insert(held));
        }
    }

    /// Handles new operations that some peers may have stated to hold. This replica may have all now that these have.
    #[cold]
    fn on_stated(&mut self, new: Range<Position>, now: Time) {
        for Source { peer, held, .. } in &self.sources {
            self.links[*peer].outbound.acked.merge(&self.log.named(held, new.clone()));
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

    /// Handles what a message says besides its operations.
    fn on_header(&mut self, from: Peer, message: &Message<'_>, now: Time) {
        let Header { heard, told, .. } = message.header;
        let length = told.filter(|told| !told.is_partial).map(|told| told.end);
        let is_latest = self.links[from].inbound.on_arrival(message.at, length, now);
        let has_all = message.have.is_none() || self.on_digest(from, message, now);
        let mut acknowledges = false;
        if heard.is_some_and(|heard| heard.incarnation != self.me().incarnation) {
            // The sender assumes that this replica holds what its former incarnation held.
            self.ask(from, now);
        } else {
            if let Some(told) = told.filter(|_| has_all) {
                self.on_told(from, told, message);
            }
            acknowledges = heard.is_some_and(|heard| self.on_heard(from, heard, now));
            // With operations for all nodes, none is told where this one stands.
            if let Some(follows) = message.follows(from).filter(|_| is_latest) {
                self.on_place(from, follows, message, now);
            }
        }
        if self.links[from].inbound.is_complete() {
            // Whatever else it has stated, it cannot tell.
            self.sources.retain(|source| source.peer != from);
            self.on_complete(from, now);
        }
        if self.lacks(from) {
            self.on_lacking(from, now);
        }
        // What is sent to all nodes causes no message, however much of it comes.
        if message.follows(from).is_some() {
            self.answer(from, message, is_latest, acknowledges, now);
        }
    }

    /// Handles how much of the sender's log this replica has with a message.
    fn on_told(&mut self, from: Peer, told: Told, message: &Message<'_>) {
        let inbound = &mut self.links[from].inbound;
        inbound.on_log(if message.have.is_some() { 0 } else { told.after }, told.end);
        if inbound.is_complete() && inbound.stable < told.stable {
            // This replica holds all that the sender held when it found that out.
            inbound.stable = told.stable;
            self.on_stable(message);
        }
    }

    /// Handles the digest of a peer; returns whether this replica holds everything in it. If not, the peer is asked for
    /// the rest by stating what is held here.
    fn on_digest(&mut self, from: Peer, message: &Message<'_>, now: Time) -> bool {
        let mut digest = Digest::default();
        let exists = |origin: &Origin| (origin.node as usize) < self.links.len();
        for (origin, numbers) in message.held().filter(|(origin, _)| exists(origin)) {
            digest.insert(self.log.slot(origin), numbers);
        }
        let link = &mut self.links[from];
        link.outbound.acked.merge(&self.log.named(&digest, 0..self.log.end()));
        link.outbound.assume_lost();
        let lacks = link.outbound.lacks(self.log.end());
        link.owes |= lacks;
        // Where operations go to all nodes, it is compared again, unless it is sent something now.
        if lacks || !self.rounds.is_direct {
            link.on_synced();
        }
        self.deadlines.clear(Event::Timeout(from));
        // Nobody can send a replica what it has made itself.
        digest.clear(OWN);
        let (mut end, mut asked) = (message.header.told.map_or(0, |told| told.end), None);
        for former in self.sources.extract_if(.., |source| source.peer == from) {
            // One message may have overtaken the other.
            digest.merge(&former.held);
            (end, asked) = (end.max(former.end), former.asked);
        }
        let has_all = self.log.held().includes(&digest);
        if !has_all {
            self.sources.push(Source { peer: from, end, held: digest, asked });
            self.links[from].owes = true;
            self.on_lacking(from, now);
            self.deadlines.by(Event::Audit, now + PATIENCE);
        }
        has_all
    }

    /// Whether a peer holds anything that is missing here, and that no other one was asked for just now: most hold the
    /// same.
    pub(super) fn is_to_be_asked(&self, peer: Peer, now: Time) -> bool {
        let Some(source) = self.sources.iter().find(|source| source.peer == peer) else { return false };
        let is_pending = |source: &&Source| source.asked.is_some_and(|at| now.since(at) < PATIENCE);
        let mut known = self.log.held().clone();
        self.sources.iter().filter(is_pending).for_each(|source| known.merge(&source.held));
        !known.includes(&source.held)
    }

    /// Handles what a peer has heard of this incarnation: both directions work, and what was sent before that and is
    /// still not acknowledged was lost. Returns whether it acknowledges anything new, and so need not be acknowledged
    /// itself.
    fn on_heard(&mut self, from: Peer, heard: Heard, now: Time) -> bool {
        let sent = Time::from_nanos(heard.age.saturating_mul(1000));
        if heard.age == 0 || sent > now {
            return false;
        }
        let (end, decided, is_direct) = (self.log.end(), self.stability.decided(), self.rounds.is_direct);
        let link = &mut self.links[from];
        if let Some(round_trip) = now.since(sent).checked_sub(heard.hold) {
            link.round_trip.on_sample(round_trip, now);
            // Echoes of fast messages are more frequent, so the mean would be too low.
            self.rounds.on_round_trip(link.round_trip.smoothed() + link.round_trip.deviation());
        }
        let (was_trusted, had_echoed) = (link.is_trusted(), link.has_echoed());
        link.on_echo(sent);
        let has_progress = link.outbound.on_ack(heard.have.min(end), heard.stable.min(decided), now);
        if has_progress && !is_direct {
            link.on_synced();
        }
        // The peer had received everything that was sent a round trip before, unless it was lost.
        let margin = link.round_trip.smoothed() * 5 / 4 + link.round_trip.deviation() * 4;
        let is_lost = link.outbound.unacked.is_some_and(|since| since <= now - margin);
        if is_lost {
            link.outbound.assume_lost();
        }
        let (is_unacked, timeout) = (link.outbound.is_unacked(), link.round_trip.timeout());
        if has_progress || !is_unacked {
            self.deadlines.clear(Event::Timeout(from));
        }
        if is_unacked {
            // What was sent before the peer became a neighbor has no time-out yet.
            self.deadlines.by(Event::Timeout(from), now + timeout + self.acknowledgement_delay());
        }
        if is_lost {
            if was_trusted && self.lost.replace(now).is_some_and(|latest| now.since(latest) < LOSSES_WITHIN) {
                self.repeats_until = now + REPEAT_FOR;
            }
            self.on_missing(from, now);
        }
        // Until the peer knows that it is heard, it waits for an acknowledgement.
        has_progress && had_echoed
    }

    /// Handles operations that are new, from a position on: from a peer, made here or stored.
    pub(super) fn on_new(&mut self, start: Position, from: Option<Peer>, now: Time) {
        self.on_joins(start..self.log.end());
        match self.parent.filter(|parent| Some(*parent) != from) {
            Some(parent) => self.on_lacking(parent, now),
            None => self.deadlines.by(Event::Round, self.next_round(now)),
        }
    }

    /// When the next round starts; a node that has a hub itself passes on its rounds at once. While operations go to
    /// all nodes directly, a hub first hears what has arrived.
    pub(super) fn next_round(&self, now: Time) -> Time {
        match () {
            () if self.rounds.is_direct => now + COMPARED_WITHIN + self.rounds.latency() * 3,
            () if self.is_hub() => self.rounds.next(now),
            () => now,
        }
    }

    /// Called when a peer lacks something.
    pub(super) fn on_lacking(&mut self, peer: Peer, now: Time) {
        if self.parent == Some(peer) {
            self.waiting.get_or_insert(now);
            let at = if self.rounds.is_direct { now + COMPARED_WITHIN } else { self.next_slot(peer, now) };
            self.deadlines.by(Event::Send(peer), at);
        } else if self.is_follower(peer) {
            self.deadlines.by(Event::Round, self.next_round(now));
        } else if self.is_hub() {
            // From now on it is contacted from time to time.
            self.deadlines.by(Event::Round, self.next_round(now + super::send::CONTACT_INTERVAL));
        }
    }

    /// When operations made now are to be sent to the parent: in the next slot, or at once if the hub seems to be idle.
    fn next_slot(&self, parent: Peer, now: Time) -> Time {
        let (Some(slots), link) = (self.slots, &self.links[parent]) else { return now };
        // The first round arrives two hops after the first slot.
        let heard = link.inbound.heard().unwrap_or(slots.at + self.rounds.latency() * 2);
        if now.since(heard) > slots.period * 2 {
            return now;
        }
        // One slot is used once, however inexact its time is.
        slots.next(now.max(link.spoke.unwrap_or_default() + slots.period / 2))
    }

    /// Called when a message to or from a peer was lost.
    fn on_missing(&mut self, peer: Peer, now: Time) {
        if self.rounds.is_direct {
            self.deadlines.by(Event::Send(peer), now);
        } else {
            self.on_lacking(peer, now);
        }
    }

    /// Schedules the acknowledgement of a message, and the reply that it asks for.
    fn answer(&mut self, from: Peer, message: &Message<'_>, is_latest: bool, acknowledges: bool, now: Time) {
        let inbound = &self.links[from].inbound;
        let has_gap = inbound.has_gap();
        // A second copy needs no second acknowledgement: if the first is lost, the sender repeats the content with a
        // new stamp.
        let is_owed = message.must_be_acknowledged() && (is_latest || inbound.is_unacknowledged());
        // After a digest, both know what the other one lacks. A follower gets it in the next round, if that is soon.
        let is_compared = message.have.is_some() && self.links[from].owes;
        let is_soon = !self.rounds.is_direct || self.links[from].spoke.is_some_and(|at| now.since(at) < PATIENCE);
        if message.header.answer || is_compared && !(self.is_follower(from) && is_soon) {
            self.deadlines.by(Event::Send(from), now);
        }
        if self.parent == Some(from) {
            if self.peers().any(|peer| self.is_follower(peer)) {
                self.deadlines.by(Event::Round, now);
            }
            if has_gap {
                self.on_missing(from, now);
            } else if message.must_be_acknowledged() && !(acknowledges && self.omits_last_acknowledgements()) {
                let within = now + if self.rounds.is_direct { COMPARED_WITHIN } else { ACKNOWLEDGE_WITHIN };
                self.deadlines.by(Event::Send(from), self.slots.map_or(within, |slots| slots.next(within)));
            }
        } else if self.is_follower(from) && (is_owed || has_gap) {
            self.links[from].owes = true;
            if let Some(waited) = message.header.waited.filter(|_| self.is_hub() && !self.rounds.is_direct) {
                self.rounds.on_arrival(waited, now);
            }
            let next = if self.is_hub() { self.next_round(now) } else { now + self.rounds.period() };
            self.deadlines.by(Event::Round, next);
        }
    }
}

/// Applies the operations in a range of positions. Not inlined, so that the loop has all registers.
#[inline(never)]
pub(super) fn apply(log: &mut Log, range: Range<Position>, view: &mut impl View) {
    let mut without_effect = SmallVec::<[Position; 8]>::new();
    for (run, part) in log.runs(range) {
        let origin = log.origin(run.slot);
        for (nth, text) in (0..).zip(log.texts(part.clone())) {
            // Without success it was made by another program.
            let op = Operation::decode(text);
            if !op.is_some_and(|op| view.apply(origin, run.first + nth, op)) {
                without_effect.push(part.start + nth);
            }
        }
    }
    without_effect.into_iter().for_each(|position| log.on_no_effect(position));
}
