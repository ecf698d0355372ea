//! The leader: orders the commands of all clients and replicates them to a majority.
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

use super::limits::{CATCH_UP, ELECTION_TIMEOUT, HEARTBEAT, MAX_PAYLOAD};
use super::log::{Command, Entry, Position, Session, Source};
use super::message::{Append, Body, Hop, Progress, Report, Route};
use super::progress::{Follower, Leader, Pending, ReadIndex};
use super::replica::{Raft, node_id};
use super::role::Role;
use super::timers::Timer;
use crate::logging as log;
use crate::time::{Duration, Time};

/// An unacknowledged snapshot chunk is resent after this long.
const CHUNK_TIMEOUT: Duration = HEARTBEAT;

/// Returns the maximum size of a snapshot chunk in bytes. Tests have small snapshots, and split each into three chunks.
const fn chunk_size(snapshot: &str) -> usize {
    if cfg!(any(test, feature = "small-snapshots")) { snapshot.len() / 3 + 1 } else { MAX_PAYLOAD }
}

/// The contents of an append, provided that all entries fit in one message.
#[derive(Debug, Clone, Copy)]
struct Extent {
    /// The index of the last entry.
    until: u64,
    /// The number of nodes known to have stored the log up to `until`.
    holders: usize,
    /// The receiver's latest read that this append confirms.
    read: u64,
}

/// A list of member indices.
type Nodes = SmallVec<[usize; 8]>;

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
    /// Becomes the leader of the current term.
    pub(super) fn become_leader(&mut self, now: Time) {
        let last = self.log.last().index;
        log::info!("became the leader of term {} with last index {last}", self.term);
        let follower = Follower { sent_index: last, last_heard: now, ..Follower::default() };
        let mut sessions = self.sessions.clone();
        for Entry { source, .. } in (self.applied_index + 1..=last).filter_map(|index| self.log.get(index)) {
            if let Some(session) = sessions.get_mut(source.node as usize)
                && session.precedes(source)
            {
                *session = Session { process: source.process, number: source.number };
            }
        }
        if self.is_recovering() {
            self.first_term = self.term;
        }
        self.role = Role::Leader(Leader { round: 0, followers: vec![follower; self.members.len()], sessions });
        self.members[self.me].is_recovering = false;
        self.leader = Some(self.me);
        // Append a no-op: entries of earlier terms commit only together with an entry of this term (paper, §5.4.2).
        let source = Source { node: self.id, ..Source::default() };
        self.log.push(Entry { term: self.term, source, command: Command::Text(b"null") });
        self.timers.set(Timer::Election, now + 2 * ELECTION_TIMEOUT);
        self.timers.set(Timer::Heartbeat, now + HEARTBEAT);
        self.on_new_leader(now);
        self.replicate_to_all(now);
    }

    /// Steps down if no majority has reported within two election timeouts.
    pub(super) fn check_quorum(&mut self, now: Time) {
        let leader = self.role.leader();
        // Recovering nodes do not count toward a quorum.
        let is_heard = |node: &usize| {
            !self.members[*node].is_recovering && now < leader.followers[*node].last_heard + 2 * ELECTION_TIMEOUT
        };
        if self.others().filter(is_heard).count() + 1 < self.quorum() {
            // Followers that still receive this leader's messages would never campaign, so announce a new term.
            self.enter_term(self.term + 1, now);
            for node in self.others() {
                // Sent as a request rather than a reply, because this node may not know the epoch of a restarted peer.
                self.send_hello(node, false);
            }
        } else {
            self.timers.set(Timer::Election, now + ELECTION_TIMEOUT / 2);
        }
    }

    /// Returns the followers that have reported recently. The iterator is empty unless this replica is the leader.
    fn live_followers(&self, now: Time) -> impl Iterator<Item = &Follower> {
        let followers = if let Role::Leader(leader) = &self.role { &*leader.followers } else { &[] };
        let others = followers.iter().enumerate().filter(|(node, _)| *node != self.me);
        others.map(|(_, follower)| follower).filter(move |follower| follower.is_live(now))
    }

    /// Returns the lowest match index among the live followers, which may still need the entries after it.
    pub(super) fn needed_after(&self, now: Time) -> Option<u64> {
        self.live_followers(now).map(|follower| follower.match_index).min()
    }

    /// Returns whether a live follower is receiving the snapshot.
    pub(super) fn sends_snapshot(&self, now: Time) -> bool {
        self.live_followers(now).any(|follower| follower.chunk.is_some())
    }

    /// Sends a heartbeat to each follower that has not reported recently or has not been sent anything recently. The
    /// heartbeat requests a report.
    pub(super) fn heartbeat(&mut self, now: Time) {
        self.timers.set(Timer::Heartbeat, now + HEARTBEAT);
        for node in self.others() {
            let Follower { last_heard, last_sent, .. } = self.role.leader().followers[node];
            let is_silent = now >= last_heard + HEARTBEAT / 2;
            if is_silent || now >= last_sent + HEARTBEAT / 2 {
                self.append_to(node, true, Route::default(), now);
            }
        }
    }

    /// Sends each follower the entries that it has not been sent yet.
    pub(super) fn catch_up(&mut self, now: Time) {
        let last = self.log.last().index;
        for node in self.others() {
            if self.role.leader().followers[node].sent_index < last {
                self.append_to(node, false, Route::default(), now);
            }
        }
    }

    /// Handles a follower's report: its append response, and the commands and reads of its clients.
    pub(super) fn on_report<'a>(
        &mut self,
        from: usize,
        report: &Report,
        commands: impl Iterator<Item = Entry<'a>>,
        now: Time,
    ) {
        let last = self.log.last().index;
        // A report can arrive at a node that is not the leader, for example after the leader has restarted.
        let Role::Leader(leader) = &mut self.role else { return };
        // Rounds and indices in the report are clamped, so that a faulty peer cannot break the leader's invariants.
        let follower = &mut leader.followers[from];
        follower.last_heard = now;
        follower.round = follower.round.max(report.round.min(leader.round));
        let is_behind = match report.progress {
            Progress::Matches(index) => {
                let index = index.min(last);
                if index > follower.match_index {
                    // Only progress ends a snapshot transfer, because the follower also sends other reports during a
                    // transfer.
                    (follower.received, follower.chunk) = (0, None);
                }
                follower.match_index = follower.match_index.max(index);
                follower.sent_index = follower.sent_index.max(follower.match_index);
                follower.has_more
            }
            Progress::Lacks(index) if index > follower.match_index => {
                follower.sent_index = (index - 1).min(last);
                true
            }
            Progress::Lacks(_) => false,
            Progress::Received(bytes) => {
                follower.received = bytes;
                true
            }
        };
        if is_behind {
            self.timers.by(Timer::CatchUp, now);
        }
        // Adopt the follower's commit index, which is ahead after a relayed commit. This is safe because the follower
        // is in the same term, so the entries that it has committed are also in this log.
        self.commit_index = self.commit_index.max(report.commit.min(last));
        self.accept_forwarded(from, commands, report.read, report.again, now);
        self.advance_commit(now);
    }

    /// Appends the commands forwarded by a follower, skipping duplicates and commands that follow a gap, and schedules
    /// a round.
    fn accept_forwarded<'a>(
        &mut self,
        from: usize,
        commands: impl Iterator<Item = Entry<'a>>,
        read: u64,
        again: bool,
        now: Time,
    ) {
        let leader = self.role.leader_mut();
        let mut is_new = false;
        for Entry { source, command, .. } in commands {
            let session = &mut leader.sessions[from];
            if session.precedes(source) {
                *session = Session { process: source.process, number: source.number };
                self.log.push(Entry { term: self.term, source, command });
                is_new = true;
            }
        }
        let follower = &mut leader.followers[from];
        if read > follower.read {
            follower.read = read;
            is_new = true;
        }
        if again {
            follower.pending = Pending::Again;
        } else if is_new && follower.pending != Pending::Again {
            follower.pending = Pending::New;
        }
        if again || is_new {
            self.timers.by(Timer::Send, now + self.max_delay);
        }
    }

    /// Appends the commands of the leader's own clients.
    fn accept_own(&mut self, again: bool, now: Time) {
        if !again && !self.requests.has_unsent() {
            return;
        }
        let ((first, end), read) = self.requests.send_to_self(now);
        let (node, process) = (self.id, self.requests.process);
        let leader = self.role.leader_mut();
        let session = &mut leader.sessions[self.me];
        for number in first..end {
            let source = Source { node, process, number };
            if let Some(text) = self.requests.command(number).filter(|_| session.precedes(source)) {
                *session = Session { process, number };
                self.log.push(Entry { term: self.term, source, command: Command::Text(text) });
            }
        }
        let own = &mut leader.followers[self.me];
        own.read = own.read.max(read);
        own.pending = if again { Pending::Again } else { Pending::New };
        if !self.timers.is_set(Timer::Retry) {
            self.timers.set(Timer::Retry, self.requests.retry_at());
        }
    }

    /// Like [`Self::replicate`], but uses a direct commit that asks all followers.
    pub(super) fn replicate_to_all(&mut self, now: Time) {
        self.accept_own(true, now);
        self.replicate(now);
    }

    /// Starts a round: sends the new entries to just enough nodes to complete the waiting requests.
    pub(super) fn replicate(&mut self, now: Time) {
        self.accept_own(false, now);
        let last = self.log.last().index;
        let plan = self.plan(now);
        let leader = self.role.leader_mut();
        leader.round += 1;
        let (round, pending) = (leader.round, Pending::Majority { round: leader.round, index: last });
        for (node, follower) in leader.followers.iter_mut().enumerate() {
            if matches!(follower.pending, Pending::New | Pending::Again) {
                // A relayed commit completes the follower's requests without further work by the leader. If a message
                // is lost, the follower retries. Only a direct commit has to be tracked here.
                follower.pending = Pending::Nothing;
                if plan.asks_all || node == self.me {
                    follower.pending = pending;
                    follower.read_index.get_or_insert(ReadIndex { read: follower.read, round, index: last });
                }
            }
        }
        if plan.asks_all {
            for node in self.others() {
                self.append_to(node, true, Route::default(), now);
            }
        } else {
            self.send_round(&plan, now);
        }
        self.advance_commit(now);
        let leader = self.role.leader();
        if self.others().any(|node| leader.followers[node].sent_index < last) {
            self.timers.by(Timer::CatchUp, now + CATCH_UP);
        }
    }

    /// Decides which nodes the next round goes to.
    fn plan(&self, now: Time) -> Plan {
        let leader = self.role.leader();
        let base = self.log.base().index;
        let is_pending = |node: usize, pending: Pending| leader.followers[node].pending == pending;
        let is_available = |node: &usize| {
            let follower = &leader.followers[*node];
            let is_heard = !self.members[*node].is_recovering && follower.is_live(now);
            let fits = || self.log.limit(follower.first(base), MAX_PAYLOAD) == self.log.last().index;
            is_heard && follower.sent_index >= base && fits()
        };
        let mut available: Nodes = self.others().filter(is_available).collect();
        available.sort_by_key(|node| (is_pending(*node, Pending::New), Reverse(leader.followers[*node].last_heard)));
        let waiting: Nodes = self.others().filter(|node| is_pending(*node, Pending::New)).collect();
        let asks_all = (0..self.members.len()).any(|node| is_pending(node, Pending::Again))
            || available.len() + 1 < self.quorum()
            || waiting.iter().any(|node| !available.contains(node));
        Plan { available, waiting, has_own_clients: is_pending(self.me, Pending::New), asks_all }
    }

    /// Sends the new entries through relays to the waiting followers. If the leader's own clients are waiting, also
    /// requests reports from enough followers for a direct commit.
    fn send_round(&mut self, Plan { available, waiting, has_own_clients, .. }: &Plan, now: Time) {
        assert!(available.len() + 1 >= self.quorum(), "without an available quorum, a round asks all followers");
        let others = self.quorum() - 1;
        let asked = if *has_own_clients { &available[..others] } else { &[] };
        // The leader, the relays and one waiting follower together form a majority.
        let relays = if waiting.is_empty() { &[] } else { &available[..others.saturating_sub(1)] };
        let mut route = Route::default();
        if let [first, relays @ ..] = relays {
            let ends = waiting.iter().filter(|node| *node != first && !relays.contains(node));
            // A relay sees the entries before a majority has stored them. If the relay's own clients are waiting, the
            // first follower after the relays sends the append back to it with the full count.
            let returns = waiting.iter().filter(|node| *node == first || relays.contains(node));
            route.hops = relays.iter().chain(ends).chain(returns.clone()).map(|node| self.hop(*node)).collect();
            route.relays = relays.len();
            route.returns = returns.count();
            for hop in &route.hops {
                self.on_sent(hop.node as usize, now);
            }
        }
        let first = relays.first();
        for node in self.others() {
            let is_asked = asked.contains(&node);
            if first == Some(&node) {
                self.append_to(node, is_asked, std::mem::take(&mut route), now);
            } else if is_asked || first.is_none() && waiting.contains(&node) {
                self.append_to(node, is_asked, Route::default(), now);
            }
        }
    }

    fn hop(&self, node: usize) -> Hop {
        let follower = &self.role.leader().followers[node];
        let first = follower.first(self.log.base().index);
        Hop { node: node_id(node), first, read: follower.read }
    }

    /// Records that the whole log is on its way to `node` through a relay.
    fn on_sent(&mut self, node: usize, now: Time) {
        let follower = &mut self.role.leader_mut().followers[node];
        follower.sent_index = self.log.last().index;
        follower.last_sent = now;
    }

    /// Sends `node` as many of its missing entries as fit in one message.
    fn append_to(&mut self, node: usize, wants_report: bool, route: Route, now: Time) {
        let extent = Extent { until: self.log.last().index, holders: 1, read: self.role.leader().followers[node].read };
        self.append_until(node, extent, wants_report, route, now);
    }

    /// Like [`Self::append_to`], but stops at `extent.until`, and returns whether all entries fit. Sends a snapshot
    /// chunk instead if the follower needs entries that have been compacted.
    fn append_until(&mut self, node: usize, extent: Extent, wants_report: bool, route: Route, now: Time) -> bool {
        let Extent { until, holders, read } = extent;
        let base = self.log.base();
        let (commit, me) = (self.commit_index, self.id);
        let epoch = self.members[self.me].epoch;
        let leader = self.role.leader_mut();
        let round = leader.round;
        let follower = &mut leader.followers[node];
        assert!(follower.match_index <= follower.sent_index, "a follower matches only entries that count as sent");
        if follower.sent_index < base.index {
            let chunk = follower.received;
            if follower.chunk.is_some_and(|(offset, at)| offset == chunk && now < at + CHUNK_TIMEOUT) {
                return false;
            }
            follower.last_sent = now;
            follower.chunk = Some((chunk, now));
            let text = &self.snapshot.text;
            let offset = usize::try_from(follower.received).unwrap_or(usize::MAX).min(text.len());
            let mut end = text.len().min(offset + chunk_size(text));
            while !text.is_char_boundary(end) {
                end -= 1;
            }
            let (is_last, at) = (end == text.len(), self.snapshot.at);
            self.send(node, Body::Snapshot { at, offset: offset as u64, end: end as u64, is_last });
            return false;
        }
        follower.last_sent = now;
        let first = follower.first(base.index).min(until + 1);
        // Resend unacknowledged entries only if they do not push new entries out of the message.
        let fits = self.log.limit(first, MAX_PAYLOAD) >= until;
        let first = if fits { first } else { first.max(follower.sent_index + 1).min(until + 1) };
        let end = self.log.limit(first, MAX_PAYLOAD).min(until);
        follower.sent_index = follower.sent_index.max(end);
        let term = self.log.term_at(first - 1).expect("the entry before the first one sent is in the log");
        let after = Position { term, index: first - 1 };
        let is_whole = end == until;
        // A partial append must not confirm reads, because the receiver would serve them from an incomplete log.
        let read = if is_whole { read } else { 0 };
        let holders = u32::try_from(holders).expect("a cluster has fewer than 2^32 nodes");
        follower.has_more = !is_whole;
        let wants_report = wants_report || !is_whole;
        let append =
            Append { leader: me, memory: epoch, after, end, commit, round, holders, read, wants_report, route };
        self.send(node, Body::Append(append));
        is_whole
    }

    /// Performs a direct commit: advances the commit index to the highest index that a quorum has stored, and notifies
    /// the nodes whose requests have completed.
    fn advance_commit(&mut self, now: Time) {
        let (quorum, last) = (self.quorum(), self.log.last().index);
        let leader = self.role.leader();
        // Returns the highest value that a quorum has reached, or 0 if too many nodes are recovering for a quorum to
        // exist.
        let majority = |own: u64, of: fn(&Follower) -> u64| {
            let mut all: SmallVec<[u64; 8]> = SmallVec::new();
            all.push(own);
            all.extend(
                self.others().filter(|node| !self.members[*node].is_recovering).map(|node| of(&leader.followers[node])),
            );
            all.sort_unstable_by(|one, other| other.cmp(one));
            all.get(quorum - 1).copied().unwrap_or_default()
        };
        let quorum_index = majority(last, |follower| follower.match_index);
        let confirmed = majority(leader.round, |follower| follower.round);
        assert!(quorum_index <= last, "match indices are within the leader's log");
        assert!(confirmed <= leader.round, "followers acknowledge only rounds that have started");
        // Only an entry of the current term may be committed by counting replicas (paper, §5.4.2).
        if quorum_index > self.commit_index && self.log.term_at(quorum_index) == Some(self.term) {
            self.commit_index = quorum_index;
        }
        let commit = self.commit_index;
        let is_confirmed = |round: u64, index: u64| round <= confirmed && index <= commit;
        for node in 0..self.members.len() {
            let follower = &mut self.role.leader_mut().followers[node];
            let before = *follower;
            let read_index = follower.read_index.take_if(|read_index| is_confirmed(read_index.round, read_index.index));
            let is_round_complete =
                matches!(follower.pending, Pending::Majority { round, index } if is_confirmed(round, index));
            let read =
                if is_round_complete { Some(follower.read) } else { read_index.map(|read_index| read_index.read) };
            let Some(read) = read else { continue };
            if is_round_complete {
                follower.pending = Pending::Nothing;
            }
            if node == self.me {
                self.requests.confirm(read, now);
            } else {
                // An append that counts a quorum of holders lets the follower commit and serve its reads.
                let extent = Extent { until: commit, holders: quorum, read };
                if !self.append_until(node, extent, false, Route::default(), now) {
                    // The follower is too far behind for one message. Notify it once it has caught up.
                    let follower = &mut self.role.leader_mut().followers[node];
                    (follower.pending, follower.read_index) = (before.pending, before.read_index);
                }
            }
        }
    }
}
