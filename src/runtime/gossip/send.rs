//! Sending: rounds, and what a message to a peer contains.

use super::log::{Origin, Run};
use super::message::{Header, List, MAX_PAYLOAD, Told};
use super::peer::{Link, State};
use super::{ACKNOWLEDGE_WITHIN, COMPARED_WITHIN, Event, Replica, Tick, whole_micros};
use crate::node::{Node, Peer};
use crate::outbox::Outbox;
use crate::time::{Duration, Time};
use crate::wire::Line;

/// Bytes of a digest for each origin, approximately: a message has a digest instead of operations only if that is
/// shorter.
const DIGEST_ENTRY: usize = 16;

/// When the rest of what exceeds a message follows: as fast as its receiver can be expected to read it.
const REST_AFTER: Duration = Duration::from_millis(10);

/// The time between two messages to the same peer, at least: whatever two replicas misunderstand, they do not flood
/// each other.
const SHORTEST_GAP: Duration = Duration::from_millis(1);

/// How often a hub contacts a node outside of its following if there is nothing new.
pub(super) const CONTACT_INTERVAL: Duration = Duration::from_millis(700);

/// How much it sends nodes that do not respond, on average, in bytes per millisecond: one that is gone for long lacks
/// much, and is sent all of it each time.
const CONTACT_RATE: usize = 100;

/// What a message tells besides this replica's place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Content {
    /// All that the receiver lacks.
    log: bool,
    /// Which operations are held.
    digest: bool,
}

impl Replica {
    /// Sends each follower what it lacks, and the acknowledgements that are owed.
    pub(super) fn start_round<N: Node<Timer: From<Tick>>>(&mut self, now: Time, out: &mut Outbox<N>) {
        if self.is_hub() {
            if let Some(until) = self.rounds.postponed(now) {
                self.deadlines.set(Event::Round, until);
                return;
            }
            self.rounds.on_round(now);
        }
        self.decide_stable();
        for peer in self.peers() {
            if !self.is_follower(peer) || !(self.links[peer].owes || self.lacks(peer)) {
                continue;
            }
            // Where operations go to all nodes, a follower is not asked again what it has just told.
            let compared = self.links[peer].spoke.filter(|_| self.rounds.is_direct && self.is_hub());
            if let Some(next) = compared.map(|at| self.next_round(at)).filter(|next| *next > now) {
                self.deadlines.by(Event::Round, next);
            } else {
                // This is also what it was to be sent.
                self.deadlines.clear(Event::Send(peer));
                self.send(peer, out);
            }
        }
        self.contact(now, out);
    }

    /// Whether a peer lacks operations, or does not know that they are stable, and nothing of it is on its way.
    pub(super) fn lacks(&self, peer: Peer) -> bool {
        let outbound = &self.links[peer].outbound;
        outbound.lacks(self.log.end()) || outbound.told < self.stability.decided()
    }

    /// Exchanges operations with a node that is not a follower: a hub with any, so that groups which hang together by
    /// some link hear of each other and merge when a partition ends, another node with a follower that it has lost.
    fn contact<N: Node<Timer: From<Tick>>>(&mut self, now: Time, out: &mut Outbox<N>) {
        let (end, stable) = (self.log.end(), self.stability.decided());
        // Nothing is stable without all nodes.
        let is_undecided = self.stability.is_tracked() && stable < end;
        let is_needed = |peer: &Peer| {
            let Link { outbound, inbound, follows, .. } = &self.links[*peer];
            let differs = outbound.acked.watermark() < end || outbound.stable < stable || inbound.has_gap();
            let is_mine = self.is_hub() || *follows == Some(self.me);
            is_mine && !self.is_follower(*peer) && (is_undecided || differs)
        };
        let (last, mut again) = self.contacted;
        let Some(next) = self.peers().filter(is_needed).min_by_key(|peer| (*peer <= last, *peer)) else { return };
        if again <= now {
            let bytes = self.contact_one(next, now, out);
            again = now + Duration::from_millis((bytes / CONTACT_RATE) as u64);
            self.contacted = (next, again);
        }
        let again = again.max(now + CONTACT_INTERVAL.max(self.rounds.period()));
        self.deadlines.by(Event::Round, if self.is_hub() { self.rounds.next(again) } else { again });
    }

    /// Sends a node that is not a follower all that it may lack, and asks it for a reply; returns the bytes if it is
    /// suspected.
    fn contact_one<N: Node<Timer: From<Tick>>>(&mut self, peer: Peer, now: Time, out: &mut Outbox<N>) -> usize {
        let link = &mut self.links[peer];
        (link.asks, link.owes) = (true, true);
        if link.is_trusted() && !link.has_answered() {
            link.suspect(now);
        } else if !link.is_trusted() && !link.has_rest {
            // It may hear this replica, so it gets one part after the other, and then all of them again.
            link.outbound.assume_lost();
        }
        let is_gone = !link.is_trusted();
        let bytes = if is_gone { self.log.bytes(link.outbound.missing(self.log.end())) } else { 0 };
        self.send(peer, out);
        bytes.min(MAX_PAYLOAD)
    }

    /// What the next message to a peer tells.
    fn content(&self, to: Peer, now: Time) -> Content {
        let link = &self.links[to];
        let is_asked = self.is_to_be_asked(to, now);
        let shares = self.is_neighbor(to) || link.owes || link.has_rest && link.is_trusted();
        // What one holds of which nothing is known, or that gets operations from everyone, is better compared. But one
        // that does not respond may hear this replica, and be unable to ask for what it lacks.
        let is_unsure = link.state == State::New && (self.rounds.is_direct || !self.is_follower(to));
        let is_long = || {
            let digest = DIGEST_ENTRY * self.log.held().iter().count();
            self.log.bytes(link.outbound.missing(self.log.end())) > digest
        };
        let has_others = self.log.end() >= self.next_number();
        let withholds = shares && is_unsure && has_others && is_long();
        Content { log: (shares || is_asked) && !withholds, digest: withholds || is_asked }
    }

    /// Sends a peer what it must know.
    pub(super) fn send<N: Node<Timer: From<Tick>>>(&mut self, to: Peer, out: &mut Outbox<N>) {
        let now = whole_micros(out.now());
        let next = self.links[to].spoke.map_or(now, |spoke| spoke + SHORTEST_GAP);
        if now < next {
            self.deadlines.by(Event::Send(to), next);
            return;
        }
        // Of more than a message has room for, the rest comes first.
        if now < self.repeats_until && !self.links[to].has_rest {
            self.links[to].outbound.repeat();
        }
        let content = self.content(to, now);
        let (end, decided, incarnation) = (self.log.end(), self.stability.decided(), self.me().incarnation);
        let (log, link) = (&self.log, &self.links[to]);
        let is_news = content.digest || self.lacks(to) || link.asks || link.inbound.has_gap();
        let mut told = Told { after: link.outbound.sent, end, ..Told::default() };
        let mut message = self.begin(to, now, out);
        if link.outbound.lacks(end) && (content.log || content.digest) {
            let theirs = log.find(Origin { node: to.into(), incarnation: link.incarnation });
            // With nothing but a digest go those that perhaps nobody else holds.
            let held = self.peers().map(|peer| self.links[peer].outbound.acked.watermark()).max().unwrap_or_default();
            let start = link.outbound.sent.max(if content.log { 0 } else { held });
            let is_wanted = |run: &Run| Some(run.slot) != theirs && (content.log || run.from == Some(self.me));
            message = message.field_of("ops", |text| {
                let missing = link.outbound.acked.gaps(start, end);
                let written = List::begin(text, incarnation).runs(log, missing, is_wanted);
                told.end = written.filter(|_| content.log).unwrap_or(end);
                told.is_partial = told.end < end;
            });
        }
        if content.digest {
            message = message.field_of("have", |text| List::begin(text, incarnation).digest(log));
        }
        if content.log && link.outbound.told < decided && !told.is_partial {
            told.stable = decided;
            let numbers = self.stability.numbers();
            message = message.field_of("stable", |text| List::begin(text, incarnation).numbers(log, numbers));
        }
        let told = Some(told).filter(|_| content.log || content.digest);
        self.header(to, told, now).write(incarnation, message);
        self.on_sent(to, content, told.filter(|_| is_news && content.log), is_news, now);
    }

    /// Begins a message.
    fn begin<'o, N: Node>(&self, to: Peer, now: Time, out: &'o mut Outbox<N>) -> Line<'o> {
        let age = now.as_nanos() / 1000;
        out.send(to, "gossip").field("at", self.me().incarnation + age).field("age", age)
    }

    /// This replica's place, and what it has heard of the receiver.
    fn header(&self, to: Peer, told: Option<Told>, now: Time) -> Header {
        let (parent, is_follower, link) = (self.reachable_parent(), self.is_follower(to), &self.links[to]);
        let is_parent = parent == Some(to);
        Header {
            heard: link.heard(now),
            told,
            follows: parent.or((!is_follower).then_some(self.me)),
            far: self.route().filter(|_| !is_parent),
            next: is_follower.then(|| self.next_due(now)),
            waited: (is_parent && link.outbound.lacks(self.log.end()))
                .then(|| self.waiting.map_or(Duration::ZERO, |since| now.since(since))),
            answer: link.asks,
        }
    }

    /// Called when a message was sent; `told` is the part of the log that is new with it.
    fn on_sent(&mut self, to: Peer, content: Content, told: Option<Told>, is_news: bool, now: Time) {
        let (is_neighbor, is_parent) = (self.is_neighbor(to), self.parent == Some(to));
        if let Some(source) = self.sources.iter_mut().find(|source| source.peer == to && content.digest) {
            source.asked = Some(now);
        }
        if is_parent && (content.log || content.digest) {
            self.waiting = None;
        }
        let link = &mut self.links[to];
        // A follower waits for the acknowledgement unless it had one before: for another copy, or from a former
        // incarnation.
        let is_awaited = link.inbound.is_unacknowledged() && link.owes && !is_parent && link.has_echoed();
        let asks = std::mem::take(&mut link.asks);
        (link.spoke, link.owes, link.inbound.acknowledged) = (Some(now), false, link.inbound.have);
        if self.rounds.is_direct && link.is_trusted() {
            link.state = State::New;
        }
        if let Some(told) = told {
            link.outbound.on_sent(told.end, now);
            link.outbound.told = link.outbound.told.max(told.stable);
            link.has_rest = told.is_partial;
            if told.is_partial && link.is_trusted() {
                self.deadlines.by(Event::Send(to), now + REST_AFTER);
            }
        }
        if is_news && is_neighbor {
            if is_awaited && !asks && self.omits_last_acknowledgements() {
                self.deadlines.clear(Event::Timeout(to));
            } else {
                self.await_acknowledgement(to, asks, now);
            }
        }
    }

    /// Sends this replica's new operations to all nodes, if two hops are too slow. It only makes them faster: rounds
    /// make sure that they arrive.
    pub(super) fn flood<N: Node<Timer: From<Tick>>>(&mut self, now: Time, out: &mut Outbox<N>) {
        let incarnation = self.me().incarnation;
        while let Some(start) = self.fresh.take() {
            for peer in self.peers() {
                let own = self.log.made_by(self.me, start..self.log.end());
                let message = self.begin(peer, now, out);
                let write = |text: &mut Vec<u8>| {
                    self.fresh = List::begin(text, incarnation).runs(&self.log, own, |_| true);
                };
                message.field_of("ops", write).end();
            }
        }
    }

    /// Whether a follower does not acknowledge a message that acknowledges its own: if that is lost, the follower sends
    /// again. To find out what is stable, a hub must know what has arrived.
    pub(super) const fn omits_last_acknowledgements(&self) -> bool {
        !self.stability.is_tracked()
    }

    /// How long a follower without new operations may take to acknowledge a message: it waits for a slot.
    pub(super) fn acknowledgement_delay(&self) -> Duration {
        if self.rounds.is_direct { COMPARED_WITHIN * 2 } else { ACKNOWLEDGE_WITHIN + self.rounds.period() }
    }

    /// Schedules the time-out of a message.
    fn await_acknowledgement(&mut self, to: Peer, asks: bool, now: Time) {
        let delay = match self.parent == Some(to) {
            _ if asks => Duration::ZERO,
            true if !self.rounds.is_direct => self.rounds.period() / if self.slots.is_some() { 4 } else { 1 },
            _ => self.acknowledgement_delay(),
        };
        self.deadlines.by(Event::Timeout(to), now + self.links[to].round_trip.timeout() + delay);
    }

    /// The time until operations are due from followers, and the period. Those of a node that has a hub itself are due
    /// just before its own slot.
    fn next_due(&self, now: Time) -> (Duration, Duration) {
        let margin = self.rounds.margin;
        self.slots.map_or_else(
            || self.rounds.stated(now),
            |slots| ((slots.next(now + margin) - margin).since(now), slots.period),
        )
    }
}
