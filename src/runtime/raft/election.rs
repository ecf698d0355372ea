//! Elections, and the recovery of nodes that have lost their state.
//!
//! A node that restarts without a disk has forgotten its vote and the entries that it acknowledged. It must not vote or
//! count toward a quorum until it has recovered, which takes two steps:
//!
//! 1. The node announces a new *epoch* in a hello message, and adopts the highest term among the replies. It waits
//!    until the nodes that have replied intersect every majority. Any candidate that holds the forgotten vote then also
//!    needs the vote of a node that knows the new epoch, and that node's vote tells the candidate to discard the
//!    forgotten vote.
//! 2. The node asks the leader for a read. Once the read is confirmed, the node's log contains every committed entry
//!    that it may have acknowledged before.
//!
//! In a new cluster, no node can help another to recover. If all nodes are without state at the same time, node 0
//! bootstraps the cluster: every other node must first report that it has no state, and then confirm this by voting for
//! node 0. A voter finishes recovery as soon as it receives a message from a node whose cluster was bootstrapped by
//! that vote. A message from any other node that has state proves nothing, because that node may be the last survivor
//! of an earlier cluster.

use smallvec::SmallVec;

use super::limits::{ELECTION_TIMEOUT, HEARTBEAT};
use super::log::{Position, Snapshot};
use super::message::{Ballot, Body, Progress};
use super::replica::{Raft, node_id};
use super::role::{Member, Role, Votes};
use super::timers::Timer;
use crate::logging as log;
use crate::time::{Duration, Time};

/// The only node that may bootstrap a cluster.
const BOOTSTRAP_NODE: usize = 0;

/// Interval between the hellos of a recovering node.
const HELLO_INTERVAL: Duration = HEARTBEAT;

/// How long a candidate refuses its pre-vote to lower-ranked candidates. Candidates are ranked by their last log
/// position and then by node index. The timeout is longer than even a slow round trip.
const PRE_VOTE_PRIORITY_TIMEOUT: Duration = ELECTION_TIMEOUT.saturating_mul(3);

/// Counts the votes whose voters have not lost their state since voting.
fn count(votes: &[u64], nodes: &[Member]) -> usize {
    votes.iter().zip(nodes).filter(|(vote, node)| **vote > 0 && **vote == node.epoch).count()
}

impl Raft {
    /// Starts taking part in the protocol. Called once the other nodes can be reached.
    pub(super) fn start(&mut self, now: Time) {
        if self.is_recovering() || (self.me == BOOTSTRAP_NODE && self.leader.is_none()) {
            self.on_election_timeout(now);
        } else {
            let wait = self.jitter(ELECTION_TIMEOUT);
            self.timers.set(Timer::Election, now + wait);
        }
    }

    pub(super) fn on_election_timeout(&mut self, now: Time) {
        match &self.role {
            Role::Recovering(_) => {
                for node in self.others() {
                    self.send_hello(node, false);
                }
                self.timers.set(Timer::Election, now + HELLO_INTERVAL);
                self.try_bootstrap(now);
            }
            Role::Leader(_) => self.check_quorum(now),
            Role::Follower | Role::Candidate(_) => self.campaign(Ballot::PRE_VOTE, now),
        }
    }

    /// Requests a pre-vote or a vote from every other node.
    fn campaign(&mut self, ballot: Ballot, now: Time) {
        assert!(matches!(self.role, Role::Follower | Role::Candidate(_)), "only a follower or candidate campaigns");
        log::debug!("campaigning in term {}: {ballot:?}", self.term);
        let since = if let Role::Candidate(votes) = &self.role { votes.since } else { now };
        if ballot == Ballot::Election {
            self.enter_term(self.term + 1, now);
            self.voted_for = Some(self.id);
        }
        if !matches!(self.role, Role::Candidate(_)) {
            self.role = Role::Candidate(Votes::new(self.members.len(), now));
        }
        let Role::Candidate(votes) = &mut self.role else { unreachable!("the replica has just become a candidate") };
        if ballot == Ballot::PRE_VOTE && votes.pre_vote[self.me] == 0 {
            votes.since = now;
        }
        votes.add(ballot, self.me, self.members[self.me].epoch);
        self.leader = None;
        // Pre-votes disrupt nothing, so they are retried quickly. A candidate that loses an election must wait long
        // enough to hear from the winner, so it waits twice as long as its pre-vote took.
        let wait = self.jitter(match ballot {
            Ballot::PRE_VOTE => ELECTION_TIMEOUT / 4,
            Ballot::Election | Ballot::BOOTSTRAP => {
                (2 * now.since(since)).clamp(ELECTION_TIMEOUT / 2, ELECTION_TIMEOUT)
            }
        });
        self.timers.set(Timer::Election, now + wait);
        let term = if ballot == Ballot::PRE_VOTE { self.term + 1 } else { self.term };
        for node in self.others() {
            self.send_in(term, node, Body::Vote(ballot, self.log.last()));
        }
        self.count_votes(now);
    }

    /// Returns whether the current leader is known to be alive, in which case a candidate would only disrupt the
    /// cluster (thesis, §4.2.3).
    fn has_leader(&self, now: Time) -> bool {
        self.leader.is_some_and(|leader| leader == self.me || now < self.last_heard + ELECTION_TIMEOUT)
    }

    pub(super) fn on_vote_request(&mut self, from: usize, ballot: Ballot, term: u64, last: Position, now: Time) {
        let has_leader = self.has_leader(now);
        let candidate = Some(node_id(from));
        let granted = match (ballot, &mut self.role) {
            (Ballot::BOOTSTRAP, Role::Recovering(recovery))
                if term > self.term
                    || term == self.term && (self.voted_for.is_none() || self.voted_for == candidate) =>
            {
                recovery.bootstrap_term = Some(term);
                self.term = term;
                self.voted_for = candidate;
                self.discard_log();
                true
            }
            (Ballot::BOOTSTRAP, _) | (_, Role::Recovering(_)) => return,
            // When several nodes campaign at once, an election finishes sooner if all yield to the highest-ranked one.
            // That node may be unable to reach a majority, so the others are refused only for a limited time.
            (Ballot::PRE_VOTE, role) => {
                let has_priority =
                    matches!(role, Role::Candidate(votes) if now < votes.since + PRE_VOTE_PRIORITY_TIMEOUT);
                let is_greater = (last, from) > (self.log.last(), self.me);
                term > self.term && last >= self.log.last() && !has_leader && (is_greater || !has_priority)
            }
            (Ballot::Election, _) => {
                if term > self.term && !has_leader {
                    self.enter_term(term, now);
                }
                let granted = term == self.term
                    && last >= self.log.last()
                    && (self.voted_for.is_none() || self.voted_for == candidate);
                if granted {
                    self.voted_for = candidate;
                    let wait = self.jitter(ELECTION_TIMEOUT);
                    self.timers.set(Timer::Election, now + wait);
                }
                granted
            }
        };
        let epochs: SmallVec<_> = self.members.iter().map(|node| node.epoch).collect();
        let term = if granted { term } else { self.term };
        self.send_in(term, from, Body::Voted { ballot, granted, memories: epochs });
    }

    pub(super) fn on_vote_response(
        &mut self,
        from: usize,
        ballot: Ballot,
        granted: bool,
        term: u64,
        epochs: &[u64],
        now: Time,
    ) {
        let current = if ballot == Ballot::PRE_VOTE { self.term + 1 } else { self.term };
        if term > self.term && !granted {
            return self.enter_term(term, now);
        }
        // The voter's list of epochs reveals which other voters have lost their state and have therefore forgotten
        // their votes.
        for (node, epoch) in epochs.iter().enumerate().take(self.members.len()) {
            if *epoch > self.members[node].epoch && node != self.me {
                self.on_new_epoch(node, *epoch);
            }
        }
        if !granted || term != current {
            return;
        }
        match &mut self.role {
            Role::Candidate(votes) if ballot != Ballot::BOOTSTRAP => {
                votes.add(ballot, from, self.members[from].epoch);
                self.count_votes(now);
            }
            Role::Recovering(recovery) if ballot == Ballot::BOOTSTRAP && self.voted_for == Some(self.id) => {
                recovery.votes[from] = true;
                if recovery.votes.iter().all(|voted| *voted) {
                    self.become_leader(now);
                }
            }
            Role::Candidate(_) | Role::Recovering(_) | Role::Follower | Role::Leader(_) => {}
        }
    }

    fn count_votes(&mut self, now: Time) {
        let Role::Candidate(votes) = &self.role else { unreachable!("only a candidate counts votes") };
        if count(&votes.election, &self.members) >= self.quorum() {
            self.become_leader(now);
        } else if count(&votes.pre_vote, &self.members) >= self.quorum() {
            self.campaign(Ballot::Election, now);
        }
    }

    pub(super) fn send_hello(&mut self, to: usize, answers: bool) {
        self.send(to, Body::Hello { answers, founded: self.first_term });
    }

    pub(super) fn on_hello(&mut self, from: usize, answers: bool, first_term: u64, now: Time) {
        if !answers {
            self.send_hello(from, true);
            if self.leader == Some(self.me) {
                self.timers.by(Timer::CatchUp, now);
            }
        }
        let is_recovering = self.members[from].is_recovering;
        if !is_recovering {
            self.first_term = self.first_term.max(first_term);
        }
        if let Role::Recovering(recovery) = &mut self.role {
            recovery.replied[from] |= answers && !is_recovering;
            self.advance_recovery(now);
        }
    }

    /// Takes the next recovery step, if this replica is recovering.
    pub(super) fn advance_recovery(&mut self, now: Time) {
        let (count, quorum, term) = (self.members.len(), self.quorum(), self.term);
        let Role::Recovering(recovery) = &mut self.role else { return };
        let replies = recovery.replied.iter().filter(|replied| **replied).count();
        // The bootstrap vote was unanimous if node 0 leads that term, or if some node's cluster began in that term.
        let bootstrap_term = recovery.bootstrap_term.filter(|bootstrap_term| {
            *bootstrap_term == self.first_term || (*bootstrap_term == term && self.leader == Some(BOOTSTRAP_NODE))
        });
        if self.requests.has_recovered() || bootstrap_term.is_some() {
            log::info!("recovery is complete");
            self.first_term = bootstrap_term.unwrap_or(self.first_term);
            self.role = Role::Follower;
            self.members[self.me].is_recovering = false;
            let wait = self.jitter(ELECTION_TIMEOUT);
            self.timers.set(Timer::Election, now + wait);
        } else if replies > count - quorum && self.leader.is_some() && !recovery.has_requested_read {
            recovery.has_requested_read = true;
            self.requests.recover(now);
            self.pending_response.get_or_insert(Progress::Matches(self.match_index));
            self.timers.by(Timer::Send, now);
        } else if recovery.bootstrap_term != Some(term) {
            self.try_bootstrap(now);
        }
    }

    /// Discards everything received from a cluster that no longer exists.
    fn discard_log(&mut self) {
        assert!(self.is_recovering() && self.applied_index == 0, "only a recovering replica discards its log");
        if self.log.last().index > 0 {
            self.persisted.replace_all();
        }
        self.leader = None;
        self.log.reset(Position::default());
        (self.commit_index, self.match_index, self.round) = (0, 0, 0);
        (self.snapshot, self.partial_snapshot, self.pending_response) =
            (Snapshot::default(), Snapshot::default(), None);
    }

    /// Asks all other nodes to bootstrap a cluster with this node as the leader, provided that no node has state.
    fn try_bootstrap(&mut self, now: Time) {
        if self.me != BOOTSTRAP_NODE || !self.members.iter().all(|node| node.epoch > 0 && node.is_recovering) {
            return;
        }
        let me = self.me;
        let Role::Recovering(recovery) = &mut self.role else {
            unreachable!("all nodes are recovering, including this one")
        };
        if recovery.bootstrap_term == Some(self.term) {
            // After a restart, the node remembers its own vote but not the votes that it received.
            recovery.votes[me] = true;
        } else {
            self.term += 1;
            self.voted_for = Some(self.id);
            recovery.bootstrap_term = Some(self.term);
            recovery.votes.fill(false);
            recovery.votes[me] = true;
            self.discard_log();
        }
        if self.members.len() == 1 {
            return self.become_leader(now);
        }
        for node in self.others() {
            self.send(node, Body::Vote(Ballot::BOOTSTRAP, Position::default()));
        }
    }
}
