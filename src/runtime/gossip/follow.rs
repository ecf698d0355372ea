//! Chooses the parent that this replica follows, and detects when the parent must change.
//!
//! A node follows the reachable peer with the lowest index, or a peer that has a route to a hub with an even lower
//! index. A node that cannot reach any lower-numbered node is a hub. `route.rs` explains how cycles are avoided.

use super::message::Message;
use super::mode::Mode;
use super::replica::Replica;
use super::rounds::Grid;
use super::route::{Route, choose, is_valid, through};
use super::timing::{ACK_DELAY, Event, SOURCE_TIMEOUT};
use crate::logging as log;
use crate::node::Peer;
use crate::time::{Duration, Time};

/// The interval between [audits](Replica::audit) while a neighbor has not confirmed that it knows this replica.
const AUDIT_INTERVAL: Duration = Duration::from_secs(2);

/// Minimum and maximum time for which a new replica waits to be contacted before its first audit.
const FIRST_AUDIT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));

/// A replica pings its parent after receiving nothing from it for this long. Otherwise, a replica with nothing to send
/// would never notice that the parent is gone.
const PING_AFTER: Duration = Duration::from_secs(12);

/// The same interval for a parent other than node 0. After a restart, such a parent follows node 0 and never contacts
/// its former followers, which may hold the only copy of some operations.
const PING_SUBSTITUTE_AFTER: Duration = Duration::from_secs(5);

impl Replica {
    /// Returns the parent, or `None` if this replica is a hub or suspects its parent.
    pub(super) fn reachable_parent(&self) -> Option<Peer> {
        self.parent.filter(|parent| self.links[*parent].is_trusted())
    }

    /// Returns whether this replica is a hub. A replica that has lost its parent becomes a hub only after it has looked
    /// for a new parent and found none.
    pub(super) const fn is_hub(&self) -> bool {
        self.parent.is_none()
    }

    /// Returns whether this replica has a parent and no peer follows it, not even a suspected one.
    pub(super) fn is_leaf(&self) -> bool {
        !self.is_hub() && self.links.iter().all(|link| link.follows != Some(self.me))
    }

    /// Returns whether `peer` follows this replica. Node 0 assumes that a peer follows it until that peer names its
    /// parent.
    pub(super) fn is_follower(&self, peer: Peer) -> bool {
        let link = &self.links[peer];
        let assumed = self.is_hub() && self.me.index() == 0 && link.follows.is_none();
        peer != self.me && link.is_trusted() && (assumed || link.follows == Some(self.me))
    }

    /// Returns whether `peer` is this replica's parent or one of its followers.
    pub(super) fn is_neighbor(&self, peer: Peer) -> bool {
        self.parent == Some(peer) || self.is_follower(peer)
    }

    /// Returns all other nodes.
    pub(super) fn peers(&self) -> impl Iterator<Item = Peer> + use<> {
        self.me.others(self.links.len())
    }

    /// Returns this replica's route to its hub, or `None` if this replica is a hub or is looking for one.
    pub(super) fn route(&self) -> Option<Route> {
        self.reachable_parent().map(|parent| self.route_through(parent))
    }

    fn route_through(&self, peer: Peer) -> Route {
        through(peer, self.links[peer].route, |hub| self.links[hub].feasibility)
    }

    /// Returns the hub at the end of this replica's route, or this replica if it has no route.
    fn hub(&self) -> Peer {
        self.route().map_or(self.me, |route| route.hub)
    }

    /// Asks a peer for an immediate reply.
    pub(super) fn ask(&mut self, peer: Peer, now: Time) {
        self.links[peer].wants_reply = true;
        self.deadlines.by(Event::Send(peer), now);
    }

    /// Like [`Self::ask`], but does nothing while the reply to an earlier request is not overdue. Many peers can report
    /// the same news at once, and a request for each report would flood the peer that the news is about.
    pub(super) fn ask_once(&mut self, peer: Peer, now: Time) {
        if self.links[peer].asked.is_none_or(|asked| now.since(asked) >= self.timeout(peer)) {
            self.ask(peer, now);
        }
    }

    /// Returns how long to wait for an immediate reply.
    fn reply_timeout(&self) -> Duration {
        let latency = self.rounds.latency();
        (latency.average() * 3).max(latency.min_timeout(true)).max(Duration::from_millis(50))
    }

    /// Handles the topology information in a message: the sender's parent and its route.
    pub(super) fn on_topology(&mut self, from: Peer, follows: Peer, message: &Message<'_>, now: Time) {
        let exists = |peer: &Peer| peer.index() < self.links.len();
        let follows = Some(follows).filter(exists);
        let route = message.route(from).filter(|route| exists(&route.hub));
        let former = self.hub();
        let link = &mut self.links[from];
        link.follows = follows;
        link.route = route.or(link.route.filter(|_| follows != Some(self.me)));
        if self.parent == Some(from) {
            self.on_parent(from, message, former, now);
            return;
        }
        if follows != Some(self.me) && self.must_contact(from) {
            // The sender may have been a follower until now, in which case no round is scheduled to contact it.
            self.on_lacking(from, now);
        }
        if message.header.next.is_some() {
            // The sender wrongly believes that this replica follows it, so send a correction.
            self.deadlines.by(Event::Send(from), now);
        }
        if let Some(route) = route {
            self.on_route(from, route, now);
        }
    }

    fn on_parent(&mut self, parent: Peer, message: &Message<'_>, former: Peer, now: Time) {
        if let Some(round_trip) = message.header.round_trip.filter(|_| !self.rounds.latency().is_measured()) {
            self.on_round_trip(parent, round_trip.get(), now);
        }
        let link = &self.links[parent];
        let follows = link.follows;
        if let Some((due, period)) = message.header.next {
            let limit = (self.rounds.max_period() * 4).max(ACK_DELAY);
            // The round trip that this very message ended includes the message's own delay, which therefore cancels.
            let at = link.transit.map(|transit| now + due.get().min(limit) - transit.round_trip);
            self.slots = Some(at.map_or_else(Grid::default, |at| Grid { at, period: period.get().min(limit) }));
            self.set_mode(message.header.mode, now);
            if self.waiting.is_some() && self.mode == Mode::Rounds {
                self.on_lacking(parent, now);
            }
        } else if !link.outbound.is_unacked() {
            // The parent does not know that this replica follows it.
            self.ask(parent, now);
        }
        let hub = self.hub();
        if follows == Some(self.me) || hub >= self.me {
            self.choose(now);
        } else if former != hub {
            self.notify_followers(now);
            if hub != parent {
                // The new hub may be directly reachable.
                self.ask_once(hub, now);
            }
        }
    }

    /// Handles a route advertised by a peer other than the parent.
    fn on_route(&mut self, from: Peer, route: Route, now: Time) {
        let (hub, is_far) = (self.hub(), self.route().is_some_and(|mine| mine.hops > 1));
        let counts = is_valid(from, route, |hub| self.links[hub].feasibility);
        if counts && route.hops == 0 && (route.hub < hub || route.hub == hub && is_far) {
            if self.links[from].is_trusted() {
                self.follow(Some(from), now);
            } else {
                // The peer may not be receiving this replica's messages. A reply would show that it is.
                self.ask(from, now);
            }
        } else if counts && route.hub < hub && route.hub != self.me {
            // The better hub may be directly reachable.
            self.ask_once(route.hub, now);
            self.deadlines.by(Event::Choose, now + self.reply_timeout());
        } else if route.hub > hub && route.hops == 0 {
            // The sender is a hub with a higher index than this replica's hub. Either the sender does not know this
            // replica's hub, or it has lost contact with that hub, in which case this replica may have lost contact
            // too.
            self.deadlines.by(Event::Send(from), now);
            let is_silent = |parent: &Peer| {
                let heard = self.links[*parent].inbound.heard();
                heard.is_none_or(|heard| now.since(heard) > self.rounds.max_period() + self.reply_timeout())
            };
            if let Some(parent) = self.reachable_parent().filter(is_silent) {
                self.links[parent].on_doubt();
                self.ask_once(parent, now);
            }
        }
    }

    /// Tells the followers at once about this replica's route, mode and schedule.
    pub(super) fn notify_followers(&mut self, now: Time) {
        for peer in self.peers() {
            if self.is_follower(peer) {
                self.links[peer].is_owed_message = true;
                self.deadlines.by(Event::Send(peer), now);
            }
        }
        self.deadlines.by(Event::Round, now);
    }

    /// Follows `parent`, or becomes a hub if it is `None`.
    fn follow(&mut self, parent: Option<Peer>, now: Time) {
        let (me, former) = (self.me, std::mem::replace(&mut self.parent, parent));
        if former == parent {
            return;
        }
        self.slots = None;
        self.deadlines.by(Event::Audit, now + AUDIT_INTERVAL);
        if let Some(parent) = parent {
            log::info!("following node {}", parent.index());
            self.ask(parent, now);
        } else {
            log::info!("became a hub");
            // Silence means little before any reply has ever arrived, because the machine may just be slow. The more
            // nodes this replica has asked, the likelier it is that one of them will still reply.
            let silent = if self.rounds.latency().is_measured() { 0 } else { u32::from(me).saturating_sub(1) };
            self.deadlines
                .set(Event::Announce, now + (self.rounds.latency().average() / 2 * silent).min(AUDIT_INTERVAL));
        }
        if let Some(former) = former.filter(|former| self.links[*former].is_trusted()) {
            self.deadlines.clear(Event::Timeout(former));
            self.deadlines.by(Event::Send(former), now);
        }
        self.notify_followers(now);
    }

    /// Tells the higher-numbered nodes that this replica has become a hub, unless it has given up that role again. They
    /// may have lost the same hub without noticing yet.
    pub(super) fn announce(&mut self, now: Time) {
        for peer in self.peers() {
            if self.is_hub() && peer > self.me && !self.is_follower(peer) {
                self.ask(peer, now);
            }
        }
    }

    /// Follows the peer with the best route, or becomes a hub.
    pub(super) fn choose(&mut self, now: Time) {
        // Routes advertised before this time may be stale.
        let since = now - self.reply_timeout() * 2;
        let is_usable = |peer: &Peer| {
            let link = &self.links[*peer];
            let is_recent = link.inbound.heard().is_some_and(|heard| heard >= since) || self.parent == Some(*peer);
            link.is_trusted() && link.follows != Some(self.me) && is_recent
        };
        let routes = self.peers().filter(is_usable).map(|peer| (peer, self.route_through(peer)));
        let best = choose(self.me, self.parent, routes);
        self.follow(best, now);
    }

    /// Handles a peer's failure to acknowledge in time.
    pub(super) fn on_timeout(&mut self, peer: Peer, now: Time) {
        let is_first = self.links[peer].timeouts == 0;
        if self.links[peer].on_timeout(now) {
            log::debug!("suspecting node {}, which has stopped acknowledging messages", peer.index());
            if self.parent == Some(peer) {
                self.on_lost_parent(peer, now);
            } else {
                // From now on, rounds contact the suspected peer only occasionally.
                self.deadlines.by(Event::Round, self.next_round(now));
            }
        } else if is_first && self.parent == Some(peer) && self.has_slots() && self.lacks(peer) {
            // Retransmitting in the next slot costs no extra message.
            self.on_lacking(peer, now);
        } else {
            self.ask(peer, now);
        }
    }

    /// Asks all lower-numbered nodes for a route to a hub. They are suspected until they reply.
    fn on_lost_parent(&mut self, parent: Peer, now: Time) {
        let (me, route) = (self.me, self.route_through(parent));
        self.links[route.hub].feasibility.on_lost(route);
        for peer in self.peers().filter(|peer| *peer < me) {
            self.links[peer].suspect(now);
            self.ask(peer, now);
        }
        self.deadlines.set(Event::Choose, now + self.reply_timeout());
    }

    /// Returns how long a new replica with nothing to send waits before it contacts its peers. In a new cluster, the
    /// first round should arrive before the wait ends. A restarted replica cannot wait forever, because it has no
    /// operations until it makes contact. A hub waits longer, to let its followers make contact first. On an overloaded
    /// machine, the first operation can take over a second, and the hub's pings would hold up its first round.
    pub(super) fn first_audit(&self) -> Duration {
        let later = if self.is_hub() { FIRST_AUDIT.0 } else { Duration::ZERO };
        (self.rounds.max_period() * 2).clamp(FIRST_AUDIT.0, FIRST_AUDIT.1) + later
    }

    /// Checks that this replica is connected, and requests the operations that it knows it is missing.
    pub(super) fn audit(&mut self, now: Time) {
        let sources = self.sources.iter().filter(|source| self.should_request_from(source.peer, now));
        if let Some(peer) = sources.min_by_key(|source| source.asked).map(|source| source.peer) {
            self.ask(peer, now);
        }
        if !self.sources.is_empty() {
            self.deadlines.by(Event::Audit, now + SOURCE_TIMEOUT);
        }
        let parent = self.reachable_parent();
        for peer in self.peers().filter(|peer| parent.is_none_or(|parent| parent == *peer)) {
            let link = &self.links[peer];
            // A peer that does not know this incarnation assumes that this replica still holds the log of its previous
            // incarnation. A parent that has not announced slots may not know that this replica follows it.
            // A follower that has made contact repeats its message until it gets a reply.
            let has_made_contact = link.follows == Some(self.me) && link.is_trusted();
            if !link.has_echoed() && !has_made_contact || parent.is_some() && self.slots.is_none() {
                self.deadlines.by(Event::Audit, now + AUDIT_INTERVAL);
                // An exchange in progress with a neighbor ends in an acknowledgment or a timeout, so it needs no ping.
                // A parent that has never been heard is pinged anyway, because a ping times out a period sooner.
                let is_exchanging = link.inbound.is_unacknowledged() || link.outbound.is_unacked();
                let is_silent = parent.is_some() && link.inbound.heard().is_none();
                if !is_exchanging || is_silent || !self.is_neighbor(peer) {
                    self.ask(peer, now);
                }
            }
        }
        // Ping a suspected parent too, because nothing else may trigger a message to it.
        if let Some((parent, heard)) =
            self.parent.and_then(|parent| Some((parent, self.links[parent].inbound.heard()?)))
        {
            let interval = if parent.index() == 0 { PING_AFTER } else { PING_SUBSTITUTE_AFTER };
            let is_silent = now.since(heard) >= interval;
            if is_silent {
                self.ask(parent, now);
            }
            self.deadlines.by(Event::Audit, if is_silent { now } else { heard } + interval);
        }
    }
}
