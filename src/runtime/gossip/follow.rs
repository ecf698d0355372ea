//! Whom this replica follows, and how it finds out that this must change.
//!
//! A node follows the lowest peer that it reaches, or a neighbor that reaches a lower one; a node that finds nobody
//! lower is a hub. A route states when the hub was last heard on it, by the hub's own clock. After a node has lost its
//! route, it accepts only one that is more recent than its own was, so no route that leads through itself, and no
//! circle (destination-sequenced distance vectors, Perkins and Bhagwat 1994).

use super::message::Message;
use super::receive::PATIENCE;
use super::rounds::Grid;
use super::{ACKNOWLEDGE_WITHIN, Event, Replica};
use crate::node::Peer;
use crate::time::{Duration, Time};

/// The interval of audits.
const AUDIT: Duration = Duration::from_secs(2);

/// Bounds on how long a new replica waits for others to speak first.
const FIRST_AUDIT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));

/// A node that has heard nothing of the one that it follows for so long asks it whether it is there: one that has
/// nothing to tell would not notice otherwise.
const SILENCE: Duration = Duration::from_secs(12);

impl Replica {
    /// The peer that this replica follows; `None` if it is a hub, or has lost the peer.
    pub(super) fn reachable_parent(&self) -> Option<Peer> {
        self.parent.filter(|parent| self.links[*parent].is_trusted())
    }

    /// Whether this replica follows nobody, and has not lost anybody either.
    pub(super) const fn is_hub(&self) -> bool {
        self.parent.is_none()
    }

    /// Whether a peer follows this replica. The first node assumes it of peers that have not spoken yet.
    pub(super) fn is_follower(&self, peer: Peer) -> bool {
        let link = &self.links[peer];
        let assumed = self.is_hub() && self.me.index() == 0 && link.inbound.heard().is_none();
        peer != self.me && link.is_trusted() && (assumed || link.follows == Some(self.me))
    }

    /// Whether a peer is followed by this replica, or follows it.
    pub(super) fn is_neighbor(&self, peer: Peer) -> bool {
        self.parent == Some(peer) || self.is_follower(peer)
    }

    /// All other nodes.
    pub(super) fn peers(&self) -> impl Iterator<Item = Peer> + use<> {
        self.me.others(self.links.len())
    }

    /// This replica's route to its hub; `None` if it is a hub, or looks for one.
    pub(super) fn route(&self) -> Option<Route> {
        self.reachable_parent().map(|parent| self.route_through(parent))
    }

    fn route_through(&self, peer: Peer) -> Route {
        through(peer, self.links[peer].route, |hub| self.links[hub].lost)
    }

    /// The hub at the end of its route.
    fn hub(&self) -> Peer {
        self.route().map_or(self.me, |route| route.hub)
    }

    /// Asks a peer for an immediate reply.
    pub(super) fn ask(&mut self, peer: Peer, now: Time) {
        self.links[peer].asks = true;
        self.deadlines.by(Event::Send(peer), now);
    }

    /// How long an immediate reply may take.
    fn reply_timeout(&self) -> Duration {
        (self.rounds.latency() * 3).max(Duration::from_millis(50))
    }

    /// Handles the sender's place: whom it follows, and its route.
    pub(super) fn on_place(&mut self, from: Peer, follows: Peer, message: &Message<'_>, now: Time) {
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
        if message.header.next.is_some() {
            // It believes that this replica follows it.
            self.deadlines.by(Event::Send(from), now);
        }
        if let Some(route) = route {
            self.on_route(from, route, now);
        }
    }

    fn on_parent(&mut self, parent: Peer, message: &Message<'_>, former: Peer, now: Time) {
        let link = &self.links[parent];
        let follows = link.follows;
        if let Some((due, period)) = message.header.next {
            let most = (self.rounds.period() * 4).max(ACKNOWLEDGE_WITHIN);
            let at = now + due.min(most) - link.round_trip.smoothed();
            self.slots = Some(Grid { at, period: period.min(most) });
            if self.waiting.is_some() && !self.rounds.is_direct {
                self.on_lacking(parent, now);
            }
        } else if !link.outbound.is_unacked() {
            // It does not know that this replica follows it.
            self.ask(parent, now);
        }
        let hub = self.hub();
        if follows == Some(self.me) || hub >= self.me {
            self.choose(now);
        } else if former != hub {
            self.on_moved(now);
            if hub != parent {
                // Perhaps it can be reached directly.
                self.ask(hub, now);
            }
        }
    }

    /// Handles the route of a peer that this replica does not follow.
    fn on_route(&mut self, from: Peer, route: Route, now: Time) {
        let (hub, is_far) = (self.hub(), self.route().is_some_and(|mine| mine.hops > 1));
        let counts = is_valid(from, route, |hub| self.links[hub].lost);
        if counts && route.hops == 0 && (route.hub < hub || route.hub == hub && is_far) {
            if self.links[from].is_trusted() {
                self.follow(Some(from), now);
            } else {
                // Perhaps it does not hear this replica. Its reply shows that it does.
                self.ask(from, now);
            }
        } else if counts && route.hub < hub && route.hub != self.me {
            // Perhaps it can be reached directly.
            self.ask(route.hub, now);
            self.deadlines.by(Event::Choose, now + self.reply_timeout());
        } else if route.hub > hub && route.hops == 0 {
            // It does not know this replica's hub, or has lost it, and then this replica may have lost it as well.
            self.deadlines.by(Event::Send(from), now);
            let is_silent = |parent: &Peer| {
                let heard = self.links[*parent].inbound.heard();
                heard.is_none_or(|heard| now.since(heard) > self.rounds.period() + self.reply_timeout())
            };
            if let Some(parent) = self.reachable_parent().filter(is_silent) {
                self.links[parent].on_doubt();
                self.ask(parent, now);
            }
        }
    }

    /// Called when this replica's followers must know of its new place.
    fn on_moved(&mut self, now: Time) {
        for peer in self.peers() {
            if self.is_follower(peer) {
                self.links[peer].owes = true;
            }
        }
        self.deadlines.by(Event::Round, now);
    }

    /// Follows a peer, or becomes a hub.
    fn follow(&mut self, parent: Option<Peer>, now: Time) {
        let (me, former) = (self.me, std::mem::replace(&mut self.parent, parent));
        if former == parent {
            return;
        }
        self.slots = None;
        self.deadlines.by(Event::Audit, now + AUDIT);
        if let Some(parent) = parent {
            log::info!("follows node {}", parent.index());
            self.ask(parent, now);
        } else {
            log::info!("is a hub");
            // Others may have lost the same hub without knowing it.
            for peer in self.peers().filter(|peer| *peer > me) {
                self.ask(peer, now);
            }
        }
        if let Some(former) = former.filter(|former| self.links[*former].is_trusted()) {
            self.deadlines.by(Event::Send(former), now);
        }
        self.on_moved(now);
    }

    /// Chooses whom to follow.
    pub(super) fn choose(&mut self, now: Time) {
        // What others have stated earlier may be out of date.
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

    /// Called when a peer has not acknowledged anything in time.
    pub(super) fn on_timeout(&mut self, peer: Peer, now: Time) {
        let is_first = self.links[peer].timeouts == 0;
        if self.links[peer].on_timeout(now) {
            log::debug!("suspects node {}, which has acknowledged nothing", peer.index());
            if self.parent == Some(peer) {
                self.on_lost_parent(peer, now);
            } else {
                // From now on it is contacted from time to time.
                self.deadlines.by(Event::Round, self.next_round(now));
            }
        } else if is_first && self.parent == Some(peer) && self.slots.is_some() && self.lacks(peer) {
            // It costs no additional message to repeat this in the next slot.
            self.on_lacking(peer, now);
        } else {
            self.ask(peer, now);
        }
    }

    /// Asks lower nodes for a route to a hub. Until they reply, they count as lost, too.
    fn on_lost_parent(&mut self, parent: Peer, now: Time) {
        let (me, route) = (self.me, self.route_through(parent));
        let lost = &mut self.links[route.hub].lost;
        *lost = route.beat.max(*lost);
        for peer in self.peers().filter(|peer| *peer < me) {
            self.links[peer].suspect(now);
            self.ask(peer, now);
        }
        self.deadlines.set(Event::Choose, now + self.reply_timeout());
    }

    /// How long after its start a replica speaks even if it has nothing to tell: in a new cluster, the first round
    /// should be earlier, but one that was restarted lacks everything until then. Where operations go to all nodes,
    /// no round is earlier, so a hub lets its followers speak first.
    pub(super) fn first_audit(&self) -> Duration {
        let later = if self.is_hub() && self.rounds.is_direct { self.reply_timeout() } else { Duration::ZERO };
        (self.rounds.period() * 2).clamp(FIRST_AUDIT.0, FIRST_AUDIT.1) + later
    }

    /// Makes sure that this replica is connected, and gets what others hold.
    pub(super) fn audit(&mut self, now: Time) {
        let sources = self.sources.iter().filter(|source| self.is_to_be_asked(source.peer, now));
        if let Some(peer) = sources.min_by_key(|source| source.asked).map(|source| source.peer) {
            self.ask(peer, now);
        }
        if !self.sources.is_empty() {
            self.deadlines.by(Event::Audit, now + PATIENCE);
        }
        let parent = self.reachable_parent();
        for peer in self.peers().filter(|peer| parent.is_none_or(|parent| parent == *peer)) {
            let link = &self.links[peer];
            // One that knows nothing of this incarnation assumes that this replica holds what the former one held.
            // A parent that has stated no slots may not know that it is followed.
            if !link.has_echoed() || parent.is_some() && self.slots.is_none() {
                self.deadlines.by(Event::Audit, now + AUDIT);
                // What was sent to a neighbor has a time-out, and what came from it is acknowledged soon.
                let speaks = link.inbound.is_unacknowledged() || link.outbound.is_unacked();
                if !speaks || !self.is_neighbor(peer) {
                    self.ask(peer, now);
                }
            }
        }
        // Also one that is suspected: nothing else may happen until it is heard again.
        if let Some((parent, heard)) =
            self.parent.and_then(|parent| Some((parent, self.links[parent].inbound.heard()?)))
        {
            let is_silent = now.since(heard) >= SILENCE;
            if is_silent {
                self.ask(parent, now);
            }
            self.deadlines.by(Event::Audit, if is_silent { now } else { heard } + SILENCE);
        }
    }
}

/// A route to a hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Route {
    /// The hub.
    pub hub: Peer,
    /// The hub's clock when it sent the latest message that came along this route.
    pub beat: u64,
    /// The number of nodes between.
    pub hops: u8,
}

/// Upper bound of [`Route::hops`]: more than any network needs whose nodes reach a majority.
pub(super) const MAX_HOPS: u8 = 16;

/// Whether a route that a peer has stated counts: if it is more recent than `lost`, the beat up to which routes to its
/// hub are out of date. A hub itself is believed in any case: its clock may have been set back.
pub(super) fn is_valid(peer: Peer, route: Route, lost: impl Fn(Peer) -> u64) -> bool {
    route.hub == peer || (route.beat > lost(route.hub) && route.hops < MAX_HOPS)
}

/// The route that leads through a peer. If what it has stated does not count, it has no hub, or will find out that it
/// has lost it.
pub(super) fn through(peer: Peer, stated: Option<Route>, lost: impl Fn(Peer) -> u64) -> Route {
    let valid = stated.filter(|route| is_valid(peer, *route, lost));
    valid.map_or(Route { hub: peer, beat: 0, hops: 1 }, |route| Route { hops: route.hops + 1, ..route })
}

/// The best peer to follow; `None` if `me` is a hub. `routes` are those through the peers that can be reached and do
/// not follow `me`.
pub(super) fn choose(me: Peer, current: Option<Peer>, routes: impl Iterator<Item = (Peer, Route)>) -> Option<Peer> {
    let routes = routes.filter(|(_, route)| route.hub != me);
    let best = routes.min_by_key(|(peer, route)| (route.hub, route.hops, current != Some(*peer), *peer));
    best.filter(|(_, route)| route.hub < me).map(|(peer, _)| peer)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// What a node knows.
    #[derive(Debug, Clone)]
    struct Node {
        parent: Option<usize>,
        /// What each other has stated: the node that it follows, and its route.
        stated: Vec<(Option<usize>, Option<Route>)>,
        lost: Vec<u64>,
    }

    impl Node {
        fn through(&self, peer: usize) -> Route {
            through(Peer::at(peer), self.stated[peer].1, |hub| self.lost[hub.index()])
        }

        /// The route that it states to another node.
        fn states(&self, me: usize, now: u64, to: usize) -> Option<Route> {
            match self.parent {
                None => Some(Route { hub: Peer::at(me), beat: now, hops: 0 }),
                Some(parent) => (parent != to).then(|| self.through(parent)),
            }
        }
    }

    /// All nodes hear the others that they can reach, and choose.
    fn exchange(nodes: &mut [Node], links: &BTreeSet<(usize, usize)>, now: u64) {
        let count = nodes.len();
        let reaches = |one: usize, other: usize| links.contains(&(one.min(other), one.max(other)));
        for me in 0..count {
            for peer in (0..count).filter(|peer| *peer != me && reaches(me, *peer)) {
                nodes[me].stated[peer] = (nodes[peer].parent, nodes[peer].states(peer, now, me));
            }
            let node = &mut nodes[me];
            if let Some(parent) = node.parent.filter(|parent| !reaches(me, *parent)) {
                let route = node.through(parent);
                node.lost[route.hub.index()] = node.lost[route.hub.index()].max(route.beat);
                node.parent = None;
            }
            let usable =
                (0..count).filter(|peer| *peer != me && reaches(me, *peer) && node.stated[*peer].0 != Some(me));
            let routes: Vec<_> = usable.map(|peer| (Peer::at(peer), node.through(peer))).collect();
            node.parent = choose(Peer::at(me), node.parent.map(Peer::at), routes.into_iter()).map(Peer::index);
        }
    }

    /// The nodes that a node reaches over any number of links.
    fn group(links: &BTreeSet<(usize, usize)>, node: usize) -> BTreeSet<usize> {
        let mut group = BTreeSet::from([node]);
        loop {
            let is_next = |link: &&(usize, usize)| group.contains(&link.0) != group.contains(&link.1);
            let Some((one, other)) = links.iter().find(is_next) else { return group };
            group.extend([*one, *other]);
        }
    }

    fn node(count: usize) -> impl Strategy<Value = Node> {
        let route = (0..count, 0..90_u64, 0..4_u8);
        let route = route.prop_map(|(hub, beat, hops)| Route { hub: Peer::at(hub), beat, hops });
        let stated = (prop::option::of(0..count), prop::option::of(route));
        let lost = prop::collection::vec(0..90_u64, count);
        (prop::option::of(0..count), prop::collection::vec(stated, count), lost)
            .prop_map(|(parent, stated, lost)| Node { parent, stated, lost })
    }

    proptest! {
        #[test]
        fn nobody_follows_in_a_circle_for_long_whatever_was_believed(
            (mut nodes, links) in (2..8_usize).prop_flat_map(|count| {
                let higher = |one| (one + 1..count).map(move |other| (one, other));
                let pairs: Vec<_> = (0..count).flat_map(higher).collect();
                let links = prop::sample::subsequence(pairs.clone(), 0..=pairs.len());
                (prop::collection::vec(node(count), count), links)
            })
        ) {
            let links: BTreeSet<_> = links.into_iter().collect();
            for (me, node) in nodes.iter_mut().enumerate() {
                node.parent = node.parent.filter(|parent| *parent != me);
            }
            // Routes are forgotten that pass more nodes than this.
            let rounds = u64::from(MAX_HOPS) + 2 * nodes.len() as u64;
            for round in 0..rounds {
                exchange(&mut nodes, &links, 100 + round);
            }
            for me in 0..nodes.len() {
                let mut path = vec![me];
                while let Some(parent) = nodes[path[path.len() - 1]].parent {
                    prop_assert!(!path.contains(&parent), "{:?} and {} are a circle", path, parent);
                    path.push(parent);
                }
                let lowest = group(&links, me).first().copied();
                prop_assert_eq!(path.last().copied(), lowest, "{:?} leads to the lowest", path);
            }
        }
    }
}
