//! What a leader does: it orders the commands of all clients, and sees to it that a majority holds them.

use std::cmp::Reverse;

use smallvec::SmallVec;

use super::log::{Command, Entry, Position, Source};
use super::message::{Append, Body, Hop, Progress, Report, Route};
use super::{CATCH_UP, ELECTION_TIMEOUT, HEARTBEAT, MAX_PAYLOAD, Raft, Role, Session, Timer};
use crate::time::{Duration, Time};

/// How many of the latest entries are sent again with newer ones while it is not known whether they have arrived, in
/// case they were lost or overtaken.
const OVERLAP: u64 = 64;

/// A piece of a snapshot that was not acknowledged after this time is sent again.
const PIECE_TIMEOUT: Duration = HEARTBEAT;

/// Maximum size of a piece of a snapshot, in bytes. In tests, whose snapshots are small, each has three.
const fn piece_of(snapshot: &str) -> usize {
    if cfg!(any(test, feature = "small-snapshots")) { snapshot.len() / 3 + 1 } else { MAX_PAYLOAD }
}

/// A leader's knowledge of the others.
#[derive(Debug, Clone, Hash)]
pub(super) struct Leader {
    /// The number of the latest round of messages.
    round: u64,
    pub(super) followers: Vec<Follower>,
    /// The latest commands of each node in the log.
    pub(super) sessions: Vec<Session>,
}

/// Reads up to a number, which may be answered once a majority takes part in a round and the index is committed.
#[derive(Debug, Clone, Copy, Hash)]
struct Reading {
    read: u64,
    round: u64,
    index: u64,
}

/// A leader's knowledge of one node; of itself, it uses only `read`, `pending` and `reading`.
#[derive(Debug, Clone, Copy, Hash, Default)]
pub(super) struct Follower {
    /// Its log is the leader's up to here.
    pub(super) matched: u64,
    /// What was sent to it, which may be lost.
    sent: u64,
    /// The latest round that it has taken part in.
    round: u64,
    /// When it was last heard, and last spoken to.
    heard: Time,
    spoken_to: Time,
    /// The bytes of the snapshot that it has.
    received: u64,
    /// The piece of the snapshot that was sent last: its offset, and when.
    piece: Option<(u64, Time)>,
    /// Whether more was to be sent than fits in a message.
    has_more: bool,
    /// The number of its latest read.
    read: u64,
    pending: Pending,
    /// Reads that are being confirmed. There may be a new round before that, and then another, so they do not wait for
    /// the latest.
    reading: Option<Reading>,
}

/// What a message brings a follower, if everything fits.
#[derive(Debug, Clone, Copy)]
struct Extent {
    /// The last entry.
    until: u64,
    /// How many nodes hold it.
    holders: usize,
    /// The latest of its reads that may be answered then.
    read: u64,
}

/// What a node's clients wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Pending {
    #[default]
    Nothing,
    /// The next round.
    New,
    /// The next round, which must ask all nodes, since an earlier one has failed.
    Again,
    /// A majority that takes part in this round and holds everything up to this index.
    Majority { round: u64, index: u64 },
}

/// Some nodes.
type Nodes = SmallVec<[usize; 8]>;

/// How the newest entries get to the clients that wait.
#[derive(Debug)]
struct Plan {
    /// The nodes that are certainly there: first those that do not wait themselves, the latest heard before the others.
    there: Nodes,
    /// The other nodes whose clients wait, and whether the leader's own do.
    waiting: Nodes,
    is_own: bool,
    /// Whether to ask all nodes, and then to answer those that wait.
    asks_all: bool,
}

impl Leader {
    pub(super) fn forget(&mut self, node: usize) {
        let Follower { heard, spoken_to, .. } = self.followers[node];
        self.followers[node] = Follower { heard, spoken_to, ..Follower::default() };
    }
}

impl Follower {
    /// Whether it has been heard lately.
    fn is_living(&self, now: Time) -> bool {
        now < self.heard + 2 * HEARTBEAT
    }

    /// The first entry to send.
    fn first(&self, base: u64) -> u64 {
        (self.matched + 1).max((self.sent + 1).saturating_sub(OVERLAP)).max(base + 1)
    }
}

impl Raft {
    /// Becomes the leader of its term.
    pub(super) fn lead(&mut self, now: Time) {
        let last = self.log.last().index;
        log::info!("leads term {}, from entry {last} on", self.term);
        let follower = Follower { sent: last, heard: now, ..Follower::default() };
        let mut sessions = self.sessions.clone();
        for Entry { source, .. } in (self.applied + 1..=last).filter_map(|index| self.log.get(index)) {
            if let Some(session) = sessions.get_mut(source.node as usize)
                && session.precedes(source)
            {
                *session = Session { process: source.process, number: source.number };
            }
        }
        if self.is_learning() {
            self.first_term = self.term;
        }
        self.role = Role::Leader(Leader { round: 0, followers: vec![follower; self.nodes.len()], sessions });
        self.nodes[self.me].is_learning = false;
        self.leader = Some(self.me);
        // Entries of earlier terms are committed only with one of this term (§5.4.2 of the paper).
        let source = Source { node: u32::try_from(self.me).unwrap_or_default(), ..Source::default() };
        self.log.push(Entry { term: self.term, source, command: Command::Text(b"null") });
        self.timers.set(Timer::Election, now + 2 * ELECTION_TIMEOUT);
        self.timers.set(Timer::Heartbeat, now + HEARTBEAT);
        self.on_leader(now);
        self.replicate_again(now);
    }

    /// Steps down if no majority has been heard for long.
    pub(super) fn check_quorum(&mut self, now: Time) {
        let Role::Leader(leader) = &self.role else { return };
        // Those without state cannot confirm anything.
        let is_heard =
            |node: &usize| !self.nodes[*node].is_learning && now < leader.followers[*node].heard + 2 * ELECTION_TIMEOUT;
        if self.others().filter(is_heard).count() + 1 < self.quorum() {
            // Those that hear it although it does not hear them must look for another leader.
            self.enter(self.term + 1, now);
            for node in self.others() {
                // It is no answer: this node may not know the epoch of one that has restarted.
                self.say_hello(node, false);
            }
        } else {
            self.timers.set(Timer::Election, now + ELECTION_TIMEOUT / 2);
        }
    }

    /// The nodes that have been heard lately, and what is known of them.
    fn living(&self, now: Time) -> impl Iterator<Item = &Follower> {
        let followers = if let Role::Leader(leader) = &self.role { &*leader.followers } else { &[] };
        let others = followers.iter().enumerate().filter(|(node, _)| *node != self.me);
        others.map(|(_, follower)| follower).filter(move |follower| follower.is_living(now))
    }

    /// As the leader, the index after which a node that is there may need entries.
    pub(super) fn needed_after(&self, now: Time) -> Option<u64> {
        self.living(now).map(|follower| follower.matched).min()
    }

    /// Whether a node that is there receives the snapshot.
    pub(super) fn sends_snapshot(&self, now: Time) -> bool {
        self.living(now).any(|follower| follower.piece.is_some())
    }

    /// Shows idle followers that it is there, and asks them and those that have been silent for a report.
    pub(super) fn heartbeat(&mut self, now: Time) {
        self.timers.set(Timer::Heartbeat, now + HEARTBEAT);
        for node in self.others() {
            let Role::Leader(leader) = &self.role else { return };
            let Follower { heard, spoken_to, .. } = leader.followers[node];
            let is_silent = now >= heard + HEARTBEAT / 2;
            if is_silent || now >= spoken_to + HEARTBEAT / 2 {
                self.append_to(node, true, Route::default(), now);
            }
        }
    }

    /// Brings up the followers that lack something.
    pub(super) fn catch_up(&mut self, now: Time) {
        let last = self.log.last().index;
        for node in self.others() {
            let Role::Leader(leader) = &self.role else { return };
            if leader.followers[node].sent < last {
                self.append_to(node, false, Route::default(), now);
            }
        }
    }

    /// Handles a follower's report, and the commands of its clients.
    pub(super) fn on_report<'a>(
        &mut self,
        from: usize,
        report: &Report,
        commands: impl Iterator<Item = Entry<'a>>,
        now: Time,
    ) {
        let last = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return };
        let follower = &mut leader.followers[from];
        follower.heard = now;
        follower.round = follower.round.max(report.round.min(leader.round));
        let is_behind = match report.progress {
            Progress::Matches(index) => {
                let index = index.min(last);
                if index > follower.matched {
                    // Other reports come while it receives a snapshot, which goes on.
                    (follower.received, follower.piece) = (0, None);
                }
                follower.matched = follower.matched.max(index);
                follower.sent = follower.sent.max(follower.matched);
                follower.has_more
            }
            Progress::Lacks(index) if index > follower.matched => {
                follower.sent = (index - 1).min(last);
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
        // What the follower knows to be committed is, since it is in the same term.
        self.commit = self.commit.max(report.commit.min(last));
        self.accept(from, commands, report.read, report.again, now);
        self.advance(now);
    }

    /// Appends the commands of a node's clients to the log, each once and in order.
    fn accept<'a>(
        &mut self,
        from: usize,
        commands: impl Iterator<Item = Entry<'a>>,
        read: u64,
        again: bool,
        now: Time,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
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

    /// Appends the commands of this node's clients.
    fn accept_own(&mut self, again: bool, now: Time) {
        if !again && !self.requests.has_news() {
            return;
        }
        let ((first, end), read) = self.requests.send_here(now);
        let (node, process) = (u32::try_from(self.me).unwrap_or_default(), self.requests.process);
        let Role::Leader(leader) = &mut self.role else { return };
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

    /// As [`Self::replicate`], but asks all nodes.
    pub(super) fn replicate_again(&mut self, now: Time) {
        self.accept_own(true, now);
        self.replicate(now);
    }

    /// Begins a round: sends the newest entries to as many nodes as it takes to answer the clients that wait.
    pub(super) fn replicate(&mut self, now: Time) {
        self.accept_own(false, now);
        let last = self.log.last().index;
        let Some(plan) = self.plan(now) else { return };
        let Role::Leader(leader) = &mut self.role else { return };
        leader.round += 1;
        let (round, pending) = (leader.round, Pending::Majority { round: leader.round, index: last });
        for (node, follower) in leader.followers.iter_mut().enumerate() {
            if matches!(follower.pending, Pending::New | Pending::Again) {
                // What is sent to a node whose clients wait answers them, unless it fails.
                follower.pending = Pending::Nothing;
                if plan.asks_all || node == self.me {
                    follower.pending = pending;
                    follower.reading.get_or_insert(Reading { read: follower.read, round, index: last });
                }
            }
        }
        if plan.asks_all {
            for node in self.others() {
                self.append_to(node, true, Route::default(), now);
            }
        } else {
            self.carry_out(&plan, now);
        }
        self.advance(now);
        let Role::Leader(leader) = &self.role else { return };
        if self.others().any(|node| leader.followers[node].sent < last) {
            self.timers.by(Timer::CatchUp, now + CATCH_UP);
        }
    }

    fn plan(&self, now: Time) -> Option<Plan> {
        let Role::Leader(leader) = &self.role else { return None };
        let base = self.log.base().index;
        let is_pending = |node: usize, pending: Pending| leader.followers[node].pending == pending;
        let is_there = |node: &usize| {
            let follower = &leader.followers[*node];
            let is_heard = !self.nodes[*node].is_learning && follower.is_living(now);
            let fits = || self.log.limit(follower.first(base), MAX_PAYLOAD) == self.log.last().index;
            is_heard && follower.sent >= base && fits()
        };
        let mut there: Nodes = self.others().filter(is_there).collect();
        there.sort_by_key(|node| (is_pending(*node, Pending::New), Reverse(leader.followers[*node].heard)));
        let waiting: Nodes = self.others().filter(|node| is_pending(*node, Pending::New)).collect();
        let asks_all = (0..self.nodes.len()).any(|node| is_pending(node, Pending::Again))
            || there.len() + 1 < self.quorum()
            || waiting.iter().any(|node| !there.contains(node));
        Some(Plan { there, waiting, is_own: is_pending(self.me, Pending::New), asks_all })
    }

    /// Sends the newest entries over other nodes to those whose clients wait, and to a majority if its own do.
    fn carry_out(&mut self, Plan { there, waiting, is_own, .. }: &Plan, now: Time) {
        let others = self.quorum() - 1;
        let asked = if *is_own { &there[..others] } else { &[] };
        // The leader, the relays and the node where the clients wait are a majority.
        let relays = if waiting.is_empty() { &[] } else { &there[..others.saturating_sub(1)] };
        let mut route = Route::default();
        if let [first, relays @ ..] = relays {
            let ends = waiting.iter().filter(|node| *node != first && !relays.contains(node));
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
        let Role::Leader(leader) = &self.role else { unreachable!("only a leader plans a route") };
        let follower = &leader.followers[node];
        let first = follower.first(self.log.base().index);
        Hop { node: u32::try_from(node).unwrap_or_default(), first, read: follower.read }
    }

    fn on_sent(&mut self, node: usize, now: Time) {
        let last = self.log.last().index;
        if let Role::Leader(leader) = &mut self.role {
            let follower = &mut leader.followers[node];
            follower.sent = last;
            follower.spoken_to = now;
        }
    }

    /// Sends a node what it lacks, as far as it fits in a message.
    fn append_to(&mut self, node: usize, wants_report: bool, route: Route, now: Time) {
        let Role::Leader(leader) = &self.role else { return };
        let extent = Extent { until: self.log.last().index, holders: 1, read: leader.followers[node].read };
        self.append_until(node, extent, wants_report, route, now);
    }

    /// As [`Self::append_to`], so far. Returns whether all of it could be sent.
    fn append_until(&mut self, node: usize, extent: Extent, wants_report: bool, route: Route, now: Time) -> bool {
        let Extent { until, holders, read } = extent;
        let base = self.log.base();
        let (commit, me) = (self.commit, u32::try_from(self.me).unwrap_or_default());
        let epoch = self.nodes[self.me].epoch;
        let Role::Leader(leader) = &mut self.role else { return false };
        let round = leader.round;
        let follower = &mut leader.followers[node];
        if follower.sent < base.index {
            let piece = follower.received;
            if follower.piece.is_some_and(|(offset, at)| offset == piece && now < at + PIECE_TIMEOUT) {
                return false;
            }
            follower.spoken_to = now;
            follower.piece = Some((piece, now));
            let text = &self.snapshot.text;
            let offset = usize::try_from(follower.received).unwrap_or_default().min(text.len());
            let mut end = text.len().min(offset + piece_of(text));
            while !text.is_char_boundary(end) {
                end -= 1;
            }
            let (is_last, at) = (end == text.len(), self.snapshot.at);
            self.send(node, Body::Snapshot { at, offset: offset as u64, end: end as u64, is_last });
            return false;
        }
        follower.spoken_to = now;
        let first = follower.first(base.index).min(until + 1);
        // What may have arrived is sent again only where nothing new stays behind for it.
        let fits = self.log.limit(first, MAX_PAYLOAD) >= until;
        let first = if fits { first } else { first.max(follower.sent + 1).min(until + 1) };
        let end = self.log.limit(first, MAX_PAYLOAD).min(until);
        follower.sent = follower.sent.max(end);
        let Some(term) = self.log.term_at(first - 1) else { return false };
        let after = Position { term, index: first - 1 };
        let is_whole = end == until;
        let read = if is_whole { read } else { 0 };
        let holders = u32::try_from(holders).unwrap_or_default();
        follower.has_more = !is_whole;
        let wants_report = wants_report || !is_whole;
        let append =
            Append { leader: me, memory: epoch, after, end, commit, round, holders, read, wants_report, route };
        self.send(node, Body::Append(append));
        is_whole
    }

    /// Commits what a majority holds, and answers the reads that it has confirmed.
    fn advance(&mut self, now: Time) {
        let (quorum, last) = (self.quorum(), self.log.last().index);
        let Role::Leader(leader) = &self.role else { return };
        // What the least of the best `quorum` has.
        let majority = |own: u64, of: fn(&Follower) -> u64| {
            let mut all: SmallVec<[u64; 8]> = SmallVec::new();
            all.push(own);
            all.extend(
                self.others().filter(|node| !self.nodes[*node].is_learning).map(|node| of(&leader.followers[node])),
            );
            all.sort_unstable_by(|one, other| other.cmp(one));
            all.get(quorum - 1).copied().unwrap_or_default()
        };
        let held = majority(last, |follower| follower.matched);
        let confirmed = majority(leader.round, |follower| follower.round);
        if held > self.commit && self.log.term_at(held) == Some(self.term) {
            self.commit = held;
        }
        let commit = self.commit;
        let is_confirmed = |round: u64, index: u64| round <= confirmed && index <= commit;
        for node in 0..self.nodes.len() {
            let Role::Leader(leader) = &mut self.role else { return };
            let follower = &mut leader.followers[node];
            let before = *follower;
            let reading = follower.reading.take_if(|reading| is_confirmed(reading.round, reading.index));
            let are_all = matches!(follower.pending, Pending::Majority { round, index } if is_confirmed(round, index));
            let read = if are_all { Some(follower.read) } else { reading.map(|reading| reading.read) };
            let Some(read) = read else { continue };
            if are_all {
                follower.pending = Pending::Nothing;
            }
            if node == self.me {
                self.requests.confirm(read, now);
            } else {
                let extent = Extent { until: commit, holders: quorum, read };
                if !self.append_until(node, extent, false, Route::default(), now)
                    && let Role::Leader(leader) = &mut self.role
                {
                    let follower = &mut leader.followers[node];
                    (follower.pending, follower.reading) = (before.pending, before.reading);
                }
            }
        }
    }
}
