//! Elections, and the recovery of nodes that have lost their state.
//!
//! A node that is restarted without a disk has forgotten for whom it voted and what it held for the leader. It must
//! not take part until that does no harm:
//!
//! 1. It tells the others of its new epoch. With their answers it enters the latest term that they know. So many
//!    answer that each majority which the lost vote may complete has one of them; its own vote then shows the candidate
//!    that the lost one does not count.
//! 2. It asks the leader for a read. When that is answered, the node has everything that it may have held.
//!
//! At the very beginning there is nobody to answer. If all nodes are without state at the same time, the first of them
//! bootstraps the cluster: all others have told it that they have none, and say so again when they vote for it. A voter
//! takes part as soon as it hears of a node whose cluster began with that vote. Any other node with state is no proof:
//! it may be all that is left of a former cluster.

use smallvec::SmallVec;

use super::message::{Ballot, Body, Progress};
use super::{ELECTION_TIMEOUT, HEARTBEAT, Node, Position, Raft, Role, Snapshot, Timer};
use crate::time::{Duration, Time};

/// The node that founds a cluster.
const FOUNDER: usize = 0;

/// How often a node without state speaks to the others.
const HELLO: Duration = HEARTBEAT;

/// How long a candidate does not vote for a lesser one: longer than a round trip, even a slow one.
const MAX_INSISTENCE: Duration = ELECTION_TIMEOUT.saturating_mul(3);

/// How far a node without state has got with its recovery.
#[derive(Debug, Clone, Hash)]
pub(super) struct Learner {
    /// Who has told it its term.
    answers: Vec<bool>,
    /// The term in which it has voted for the founder.
    founding: Option<u64>,
    /// Who has voted for this node as the founder.
    pub(super) votes: Vec<bool>,
    /// Whether it has asked for its first read.
    has_asked: bool,
}

impl Learner {
    pub(super) fn new(nodes: usize) -> Self {
        Self { answers: vec![false; nodes], founding: None, votes: vec![false; nodes], has_asked: false }
    }

    /// One that had voted for the founder in this term before it was restarted with its disk.
    pub(super) fn resumed(nodes: usize, founding: Option<u64>) -> Self {
        Self { founding, ..Self::new(nodes) }
    }

    /// A node has lost its state. Those that voted for this node as the first leader may have state by now: all must
    /// vote again, so that there is a moment at which none had any.
    pub(super) fn forget(&mut self, node: usize) {
        self.answers[node] = false;
        if self.votes.contains(&true) {
            self.votes.fill(false);
            self.founding = None;
        }
    }
}

/// The votes for a candidate, by ballot: the epoch of each voter at its vote, or 0.
///
/// While it already probes for the next term, votes of its last election may still arrive, and count.
#[derive(Debug, Clone, Hash)]
pub(super) struct Votes {
    /// When it began to probe.
    since: Time,
    probe: Vec<u64>,
    election: Vec<u64>,
}

impl Votes {
    fn new(nodes: usize, now: Time) -> Self {
        Self { since: now, probe: vec![0; nodes], election: vec![0; nodes] }
    }

    fn add(&mut self, ballot: Ballot, node: usize, epoch: u64) {
        let votes = if ballot == Ballot::Probe { &mut self.probe } else { &mut self.election };
        votes[node] = epoch;
    }
}

/// The number of votes that have not been forgotten.
fn count(votes: &[u64], nodes: &[Node]) -> usize {
    votes.iter().zip(nodes).filter(|(vote, node)| **vote > 0 && **vote == node.epoch).count()
}

impl Raft {
    /// Begins to take part; called when all nodes can be reached.
    pub(super) fn start(&mut self, now: Time) {
        if self.is_learning() || (self.me == FOUNDER && self.leader.is_none()) {
            self.on_election_timeout(now);
        } else {
            let wait = self.jitter(ELECTION_TIMEOUT);
            self.timers.set(Timer::Election, now + wait);
        }
    }

    pub(super) fn on_election_timeout(&mut self, now: Time) {
        match &self.role {
            Role::Learner(_) => {
                for node in self.others() {
                    self.say_hello(node, false);
                }
                self.timers.set(Timer::Election, now + HELLO);
                self.found(now);
            }
            Role::Leader(_) => self.check_quorum(now),
            Role::Follower | Role::Candidate(_) => self.campaign(Ballot::Probe, now),
        }
    }

    /// Asks all others for their votes.
    fn campaign(&mut self, ballot: Ballot, now: Time) {
        log::debug!("asks for votes in term {}: {ballot:?}", self.term);
        let since = if let Role::Candidate(votes) = &self.role { votes.since } else { now };
        if ballot == Ballot::Election {
            self.enter(self.term + 1, now);
            self.vote = u32::try_from(self.me).ok();
        }
        if !matches!(self.role, Role::Candidate(_)) {
            self.role = Role::Candidate(Votes::new(self.nodes.len(), now));
        }
        if let Role::Candidate(votes) = &mut self.role {
            if ballot == Ballot::Probe && votes.probe[self.me] == 0 {
                votes.since = now;
            }
            votes.add(ballot, self.me, self.nodes[self.me].epoch);
        }
        self.leader = None;
        // Probes do no harm, and so are sent more often. Who has lost an election must wait until it can have heard of
        // the winner: twice as long as it took to get answers to the probe.
        let wait = self.jitter(match ballot {
            Ballot::Probe => ELECTION_TIMEOUT / 4,
            Ballot::Election | Ballot::Founding => (2 * now.since(since)).clamp(ELECTION_TIMEOUT / 2, ELECTION_TIMEOUT),
        });
        self.timers.set(Timer::Election, now + wait);
        let term = if ballot == Ballot::Probe { self.term + 1 } else { self.term };
        for node in self.others() {
            self.send_in(term, node, Body::Vote(ballot, self.log.last()));
        }
        self.count_votes(now);
    }

    /// Whether the leader of this term is certainly there, so that another candidate only disturbs (§4.2.3 of the
    /// thesis).
    fn has_leader(&self, now: Time) -> bool {
        self.leader.is_some_and(|leader| leader == self.me || now < self.heard + ELECTION_TIMEOUT)
    }

    pub(super) fn on_vote(&mut self, from: usize, ballot: Ballot, term: u64, last: Position, now: Time) {
        let has_leader = self.has_leader(now);
        let candidate = u32::try_from(from).ok();
        let granted = match (ballot, &mut self.role) {
            (Ballot::Founding, Role::Learner(learner))
                if term > self.term || term == self.term && (self.vote.is_none() || self.vote == candidate) =>
            {
                learner.founding = Some(term);
                self.term = term;
                self.vote = candidate;
                self.forget_log();
                true
            }
            (Ballot::Founding, _) | (_, Role::Learner(_)) => return,
            // Of several that ask at the same time, one gets a majority sooner if the others yield to it. Where it gets
            // none, because it does not reach enough nodes, another may.
            (Ballot::Probe, role) => {
                let insists = matches!(role, Role::Candidate(votes) if now < votes.since + MAX_INSISTENCE);
                let is_greater = (last, from) > (self.log.last(), self.me);
                term > self.term && last >= self.log.last() && !has_leader && (is_greater || !insists)
            }
            (Ballot::Election, _) => {
                if term > self.term && !has_leader {
                    self.enter(term, now);
                }
                let granted =
                    term == self.term && last >= self.log.last() && (self.vote.is_none() || self.vote == candidate);
                if granted {
                    self.vote = candidate;
                    let wait = self.jitter(ELECTION_TIMEOUT);
                    self.timers.set(Timer::Election, now + wait);
                }
                granted
            }
        };
        let epochs: SmallVec<_> = self.nodes.iter().map(|node| node.epoch).collect();
        let term = if granted { term } else { self.term };
        self.send_in(term, from, Body::Voted { ballot, granted, memories: epochs });
    }

    pub(super) fn on_voted(
        &mut self,
        from: usize,
        ballot: Ballot,
        granted: bool,
        term: u64,
        epochs: &[u64],
        now: Time,
    ) {
        let current = if ballot == Ballot::Probe { self.term + 1 } else { self.term };
        if term > self.term && !granted {
            return self.enter(term, now);
        }
        for (node, epoch) in epochs.iter().enumerate().take(self.nodes.len()) {
            if *epoch > self.nodes[node].epoch && node != self.me {
                self.on_new_epoch(node, *epoch);
            }
        }
        if !granted || term != current {
            return;
        }
        match &mut self.role {
            Role::Candidate(votes) if ballot != Ballot::Founding => {
                votes.add(ballot, from, self.nodes[from].epoch);
                self.count_votes(now);
            }
            Role::Learner(learner) if ballot == Ballot::Founding && self.vote == u32::try_from(self.me).ok() => {
                learner.votes[from] = true;
                if learner.votes.iter().all(|voted| *voted) {
                    self.lead(now);
                }
            }
            Role::Candidate(_) | Role::Learner(_) | Role::Follower | Role::Leader(_) => {}
        }
    }

    fn count_votes(&mut self, now: Time) {
        let Role::Candidate(votes) = &self.role else { return };
        if count(&votes.election, &self.nodes) >= self.quorum() {
            self.lead(now);
        } else if count(&votes.probe, &self.nodes) >= self.quorum() {
            self.campaign(Ballot::Election, now);
        }
    }

    pub(super) fn say_hello(&mut self, to: usize, answers: bool) {
        self.send(to, Body::Hello { answers, founded: self.first_term });
    }

    pub(super) fn on_hello(&mut self, from: usize, answers: bool, first_term: u64, now: Time) {
        if !answers {
            self.say_hello(from, true);
            if self.leader == Some(self.me) {
                self.timers.by(Timer::CatchUp, now);
            }
        }
        let is_learning = self.nodes[from].is_learning;
        if !is_learning {
            self.first_term = self.first_term.max(first_term);
        }
        if let Role::Learner(learner) = &mut self.role {
            learner.answers[from] |= answers && !is_learning;
            self.learn(now);
        }
    }

    /// Takes the next step of the recovery.
    pub(super) fn learn(&mut self, now: Time) {
        let (count, quorum, term) = (self.nodes.len(), self.quorum(), self.term);
        let Role::Learner(learner) = &mut self.role else { return };
        let answers = learner.answers.iter().filter(|answered| **answered).count();
        // All have voted for the founder if it leads that term, or if a node belongs to the cluster that began with it.
        let founding = learner
            .founding
            .filter(|founding| *founding == self.first_term || (*founding == term && self.leader == Some(FOUNDER)));
        if self.requests.has_recovered() || founding.is_some() {
            log::info!("has learnt everything that it may have forgotten");
            self.first_term = founding.unwrap_or(self.first_term);
            self.role = Role::Follower;
            self.nodes[self.me].is_learning = false;
            let wait = self.jitter(ELECTION_TIMEOUT);
            self.timers.set(Timer::Election, now + wait);
        } else if answers > count - quorum && self.leader.is_some() && !learner.has_asked {
            learner.has_asked = true;
            self.requests.recover(now);
            self.report.get_or_insert(Progress::Matches(self.matched));
            self.timers.by(Timer::Send, now);
        } else if learner.founding != Some(term) {
            self.found(now);
        }
    }

    /// Forgets what it has received of a cluster that no longer exists.
    fn forget_log(&mut self) {
        if self.log.last().index > 0 {
            self.stored.replace_all();
        }
        self.leader = None;
        self.log.reset(Position::default());
        (self.commit, self.matched, self.round) = (0, 0, 0);
        (self.snapshot, self.partial, self.report) = (Snapshot::default(), Snapshot::default(), None);
    }

    /// Asks all others to begin with this node as the leader, if none of them has state.
    fn found(&mut self, now: Time) {
        if self.me != FOUNDER || !self.nodes.iter().all(|node| node.epoch > 0 && node.is_learning) {
            return;
        }
        let me = self.me;
        let Role::Learner(learner) = &mut self.role else { return };
        if learner.founding != Some(self.term) {
            self.term += 1;
            self.vote = u32::try_from(me).ok();
            learner.founding = Some(self.term);
            learner.votes.fill(false);
            self.forget_log();
        }
        // After a restart, its own vote is all that it remembers.
        if let Role::Learner(learner) = &mut self.role {
            learner.votes[me] = true;
        }
        if self.nodes.len() == 1 {
            return self.lead(now);
        }
        for node in self.others() {
            self.send(node, Body::Vote(Ballot::Founding, Position::default()));
        }
    }
}
