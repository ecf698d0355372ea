//! How the leader replicates entries to a majority, and commits them.
//!
//! The leader sends new entries in numbered *rounds*. A round commits entries in one of two ways.
//!
//! **Relayed commit** is the normal path for clients that wait at a follower, called a *waiting follower*. The leader
//! sends one append along a chain of `quorum - 2` relays, and the last relay forwards it to every waiting follower.
//! `Append::holders` starts at 1 for the leader, and each node increments it after storing the entries. A waiting
//! follower therefore sees `quorum` holders. If the last entry is from the current term, this is Raft's usual commit
//! condition, evaluated at the follower instead of the leader. The follower commits and replies at once, and the leader
//! learns the new commit index from a later report.
//!
//! **Direct commit** is textbook Raft: followers send append responses (`Report`), and the leader commits up to the
//! highest index that a quorum has stored. For its own clients, the leader uses a direct commit that asks `quorum - 1`
//! followers. It falls back to a direct commit that asks all followers after an election or a retry, or when the nodes
//! needed for a chain are not available. It then notifies the waiting followers with an append that already counts
//! `quorum` holders.
//!
//! Reads use the same rounds. A node that accepts an append confirms that the leader's term was still current after the
//! read reached the leader. Once a majority has done so, the read can be served from the committed state.

use std::cmp::Reverse;

use smallvec::SmallVec;

use super::appends::{Ack, Extent};
use super::limits::{CATCH_UP, MAX_PAYLOAD};
use super::message::{Hop, Route};
use super::progress::{Follower, Pending, ReadIndex};
use super::replica::{Raft, node_id};
use super::requests::Attempt;
use super::timers::Timer;
use crate::time::Time;

/// A list of member indices.
type Nodes = SmallVec<usize, 8>;

/// Describes how a round reaches the nodes whose clients are waiting.
#[derive(Debug)]
struct Plan {
    /// Live followers that can be brought up to date with one message, in order of preference as relays. Followers
    /// without waiting clients come first. Within each group, the follower that reported most recently comes first.
    available: Nodes,
    /// The followers whose clients are waiting.
    waiting: Nodes,
    /// Whether the leader's own clients are waiting.
    has_own_clients: bool,
    /// Whether to fall back to a direct commit that asks all followers.
    asks_all: bool,
}

impl Raft {
    /// Like [`Self::replicate`], but uses a direct commit that asks all followers.
    pub(super) fn replicate_to_all(&mut self, now: Time) {
        self.accept_own(Attempt::Retry, now);
        self.replicate(now);
    }

    /// Starts a round: sends the new entries to just enough nodes to complete the waiting requests.
    pub(super) fn replicate(&mut self, now: Time) {
        if self.requests.has_unsent() {
            self.accept_own(Attempt::First, now);
        }

        let plan = self.plan_round(now);
        self.begin_round(&plan);
        if plan.asks_all {
            for node in self.others() {
                self.send_append(node, Ack::Requested, Route::default(), now);
            }
        } else {
            self.send_round(&plan, now);
        }
        // A leader without followers is a quorum by itself.
        self.advance_commit(now);

        // The followers that this round has left out get the entries later.
        let followers = &self.role.leader().followers;
        let last_index = self.log.last().index;
        if self.others().any(|node| followers[node].sent_index < last_index) {
            self.timers.by(Timer::CatchUp, now + CATCH_UP);
        }
    }

    /// Decides which nodes the next round goes to.
    fn plan_round(&self, now: Time) -> Plan {
        let followers = &self.role.leader().followers;
        let is_waiting = |node: usize| followers[node].pending == Pending::NextRound;
        let waiting: Nodes = self.others().filter(|node| is_waiting(*node)).collect();

        // The best relay has no waiting clients, which would cost another message, and has reported recently.
        let mut available: Nodes = self.others().filter(|node| self.is_available(*node, now)).collect();
        available.sort_by_key(|node| (is_waiting(*node), Reverse(followers[*node].last_heard)));

        let is_retry = followers.iter().any(|follower| follower.pending == Pending::Retry);
        let has_quorum = available.len() >= self.followers_in_quorum();
        let reaches_all_waiting = waiting.iter().all(|node| available.contains(node));
        let asks_all = is_retry || !has_quorum || !reaches_all_waiting;

        Plan { available, waiting, has_own_clients: is_waiting(self.me), asks_all }
    }

    /// Returns whether a follower counts toward a quorum, is live, and can be brought up to date with one append.
    fn is_available(&self, node: usize, now: Time) -> bool {
        let follower = &self.role.leader().followers[node];
        let base_index = self.log.base().index;
        let needs_snapshot = follower.sent_index < base_index;
        if self.members[node].is_recovering || !follower.is_live(now) || needs_snapshot {
            return false;
        }

        let first = follower.first_to_send(base_index);
        self.log.last_fitting(first, MAX_PAYLOAD) == self.log.last().index
    }

    /// Increments the round, and assigns it to the nodes whose clients were waiting for the next round.
    fn begin_round(&mut self, plan: &Plan) {
        let index = self.log.last().index;
        let leader = self.role.leader_mut();
        leader.round += 1;
        let round = leader.round;

        for (node, follower) in leader.followers.iter_mut().enumerate() {
            if !matches!(follower.pending, Pending::NextRound | Pending::Retry) {
                continue;
            }
            let is_direct_commit = plan.asks_all || node == self.me;
            if is_direct_commit {
                follower.pending = Pending::Majority { round, index };
                // Earlier reads keep their round, so that a stream of new rounds cannot starve them.
                follower.read_index.get_or_insert(ReadIndex { read: follower.read, round, index });
            } else {
                // A relayed commit completes the follower's requests without further work by the leader. If a message
                // is lost, the follower retries.
                follower.pending = Pending::Nothing;
            }
        }
    }

    /// Sends the new entries through relays to the waiting followers. If the leader's own clients are waiting, also
    /// requests reports from enough followers for a direct commit.
    fn send_round(&mut self, plan: &Plan, now: Time) {
        let needed = self.followers_in_quorum();
        assert!(plan.available.len() >= needed, "without an available quorum, a round asks all followers");
        let reporters = if plan.has_own_clients { &plan.available[..needed] } else { &[] };
        // The leader, the relays and one waiting follower together form a majority.
        let relay_count = if plan.waiting.is_empty() { 0 } else { needed.saturating_sub(1) };
        let relays = &plan.available[..relay_count];

        let mut route = self.route_through(relays, &plan.waiting);
        self.mark_relayed(&route, now);

        for node in self.others() {
            let ack = if reporters.contains(&node) { Ack::Requested } else { Ack::NotRequested };
            let is_first_relay = relays.first() == Some(&node);
            let waits_without_relay = relays.is_empty() && plan.waiting.contains(&node);
            if is_first_relay {
                self.send_append(node, ack, std::mem::take(&mut route), now);
            } else if ack == Ack::Requested || waits_without_relay {
                self.send_append(node, ack, Route::default(), now);
            }
        }
    }

    /// Returns the route from the first relay, through the other relays, to the `waiting` followers. The route is empty
    /// if there are no relays.
    fn route_through(&self, relays: &[usize], waiting: &[usize]) -> Route {
        let [_first_relay, later_relays @ ..] = relays else { return Route::default() };
        let ends = waiting.iter().filter(|node| !relays.contains(node));

        // A relay sees the entries before a majority has stored them. If the relay's own clients are waiting, the
        // first follower after the relays returns the append to it with the full count.
        let returns = waiting.iter().filter(|node| relays.contains(node));
        let return_count = returns.clone().count();

        let hops = later_relays.iter().chain(ends).chain(returns).map(|node| self.hop_to(*node)).collect();
        Route { hops, relays: later_relays.len(), returns: return_count }
    }

    /// Returns the facts about `node` that a relay needs to forward an append to it.
    fn hop_to(&self, node: usize) -> Hop {
        let follower = &self.role.leader().followers[node];
        let first = follower.first_to_send(self.log.base().index);
        Hop { node: node_id(node), first, read: follower.read }
    }

    /// Records that the whole log is on its way to every node on `route`.
    fn mark_relayed(&mut self, route: &Route, now: Time) {
        for hop in &route.hops {
            let follower = &mut self.role.leader_mut().followers[hop.node as usize];
            follower.sent_index = self.log.last().index;
            follower.last_sent = now;
        }
    }

    /// Performs a direct commit: advances the commit index to the highest index that a quorum has stored, and notifies
    /// the nodes whose requests have completed.
    pub(super) fn advance_commit(&mut self, now: Time) {
        let last_index = self.log.last().index;
        let quorum_index = self.reached_by_quorum(last_index, |follower| follower.match_index);
        assert!(quorum_index <= last_index, "match indices are within the leader's log");

        let latest_round = self.role.leader().round;
        let quorum_round = self.reached_by_quorum(latest_round, |follower| follower.round);
        assert!(quorum_round <= latest_round, "followers acknowledge only rounds that have started");

        // Only an entry of the current term may be committed by counting replicas (paper, §5.4.2).
        if quorum_index > self.commit_index && self.log.term_at(quorum_index) == Some(self.term) {
            self.commit_index = quorum_index;
        }

        for node in 0..self.members.len() {
            self.complete_requests(node, quorum_round, now);
        }
    }

    /// Returns the highest value, such as a log index, that a quorum has reached. Returns 0 if too many nodes are
    /// recovering for a quorum to exist.
    fn reached_by_quorum(&self, leader_value: u64, follower_value: fn(&Follower) -> u64) -> u64 {
        let followers = &self.role.leader().followers;
        let mut values: SmallVec<u64, 8> = SmallVec::new();
        values.push(leader_value);
        for node in self.others() {
            if !self.members[node].is_recovering {
                values.push(follower_value(&followers[node]));
            }
        }

        values.sort_unstable_by_key(|value| Reverse(*value));
        values.get(self.quorum() - 1).copied().unwrap_or(0)
    }

    /// Notifies `node` if the round that its clients wait for has completed, or else the earlier round of its oldest
    /// reads. `quorum_round` is the latest round that a quorum has acknowledged.
    fn complete_requests(&mut self, node: usize, quorum_round: u64, now: Time) {
        let follower = &self.role.leader().followers[node];
        let is_complete = |round: u64, index: u64| round <= quorum_round && index <= self.commit_index;
        let all_completed = matches!(follower.pending, Pending::Majority { round, index } if is_complete(round, index));
        let completed_reads = follower.read_index.filter(|reads| is_complete(reads.round, reads.index));

        let confirmed_read = if all_completed {
            follower.read
        } else if let Some(reads) = completed_reads {
            reads.read
        } else {
            return;
        };

        let is_notified = self.notify_commit(node, confirmed_read, now);
        if !is_notified {
            // The requests stay pending until the follower has caught up.
            return;
        }

        let follower = &mut self.role.leader_mut().followers[node];
        if all_completed {
            follower.pending = Pending::Nothing;
        }
        if completed_reads.is_some() {
            follower.read_index = None;
        }
    }

    /// Lets `node` apply the committed entries and serve its reads numbered up to `read`. Returns `false` if the node
    /// is too far behind for one message.
    fn notify_commit(&mut self, node: usize, read: u64, now: Time) -> bool {
        if node == self.me {
            self.requests.confirm(read, now);
            return true;
        }

        // A follower commits an append that already counts a quorum of holders.
        let extent = Extent { until: self.commit_index, holders: self.quorum(), read };
        self.send_extent(node, extent, Ack::NotRequested, Route::default(), now)
    }
}
