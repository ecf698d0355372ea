//! The replicated log of the strongly consistent nodes: Raft (Ongaro 2014), with fewer messages.
//!
//! All replicas apply the same commands in the same order. A command takes effect once a majority holds it, so that a
//! minority may fail at any time, and no reply is ever taken back. `docs/raft.md` explains the protocol; in short, and
//! where it is not that of the thesis:
//!
//! * A leader is elected as in the thesis, with a probe before each election (§9.6), and steps down if it hears of no
//!   majority (§6.2).
//! * The entries that a follower's clients wait for go from the leader over other followers to that follower, each of
//!   which adds itself to the number of holders. The last one sees a majority, and answers its clients. So an operation
//!   costs as many messages as a majority has nodes: the least that is possible.
//! * Reads are not in the log: they wait for the next entries, or none, that go the same way (§6.4).
//! * A node without a disk that is restarted has lost its vote and its log. It takes part again once it has performed a
//!   read of its own (Michael et al. 2017, "Recovering Shared Objects Without Stable Storage").

#[cfg(feature = "simulation")]
#[doc(hidden)]
pub mod checked;
mod election;
mod follower;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub mod invariants;
mod leader;
mod log;
mod message;
mod queue;
mod replicated;
mod requests;
mod settings;
mod stored;
mod timers;

pub use replicated::{Answer, Replicated, State};

// What a node needs that is no `Application`, and who looks into a replica.
#[doc(hidden)]
pub use log::{Command, Entry, Log, Position, Source};
#[doc(hidden)]
pub use message::{Append, Ballot, Body, Hop, Message, Progress, Received, Report, Route};
#[doc(hidden)]
pub use replicated::{Replica, Tick};
#[doc(hidden)]
pub use settings::{MAX_DELAY, Settings};

use election::{Learner, Votes};
use leader::Leader;
use message::Piece;
use requests::{Expired, Requests};
use timers::Timer;

use crate::deadlines::Deadlines;
use crate::time::{Duration, Time};

/// The shortest time after which a follower that hears of no leader campaigns; the longest is twice that.
#[doc(hidden)]
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The log is replaced by a snapshot when it is larger than this, and larger than the latest snapshot.
const MAX_LOG: usize = if cfg!(feature = "small-snapshots") { 16 } else { 32 << 10 };

/// A leader keeps up to this many bytes of it for followers that are behind.
const MAX_KEPT_LOG: usize = if cfg!(feature = "small-snapshots") { 1 << 10 } else { 16 << 20 };

/// How often an idle leader sends something to every follower, which replies.
#[doc(hidden)]
pub const HEARTBEAT: Duration = Duration::from_millis(450);

/// How far followers may be behind whom no majority needs.
#[doc(hidden)]
pub const CATCH_UP: Duration = Duration::from_millis(100);

/// Approximate maximum size of the entries in a message, and of a piece of a snapshot, in bytes.
#[doc(hidden)]
pub const MAX_PAYLOAD: usize = 1 << 20;

/// A node as the others know it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Node {
    /// The first of its processes since which it has forgotten nothing; 0 if unknown.
    epoch: u64,
    /// Whether it has lost what it knew before, and has not recovered.
    is_learning: bool,
}

#[derive(Debug, Clone, Hash)]
enum Role {
    /// It has lost its state, or has never had any.
    Learner(Learner),
    Follower,
    Candidate(Votes),
    Leader(Leader),
}

/// The latest commands that each node's process has got into the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Session {
    process: u64,
    number: u64,
}

impl Session {
    /// Whether this is the next command of the node, neither a duplicate nor ahead of a lost one.
    const fn precedes(self, source: Source) -> bool {
        let Source { process, number, .. } = source;
        process == self.process && number == self.number + 1 || process > self.process && number == 1
    }
}

/// The state of all commands up to a position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Snapshot {
    at: Position,
    /// The checksum of the whole text: that of another replica may differ, although the state is the same.
    sum: u32,
    text: String,
}

impl Snapshot {
    fn new(at: Position, text: String) -> Self {
        Self { at, sum: crc32fast::hash(text.as_bytes()), text }
    }
}

/// One replica: messages and time go in, messages and deadlines come out.
#[doc(hidden)]
#[derive(Debug, Clone, Hash)]
pub struct Raft {
    me: usize,
    nodes: Vec<Node>,
    term: u64,
    /// For whom it has voted in this term.
    vote: Option<u32>,
    role: Role,
    /// The term in which the cluster of this node was bootstrapped; 0 if that is not known.
    first_term: u64,
    leader: Option<usize>,
    /// When it last heard of the leader.
    heard: Time,
    log: Log,
    commit: u64,
    applied: u64,
    sessions: Vec<Session>,
    /// Up to where the log is that of this term's leader, and the latest round it is part of.
    matched: u64,
    round: u64,
    /// The report that the leader waits for.
    report: Option<Progress>,
    snapshot: Snapshot,
    /// The received part of a newer snapshot.
    partial: Snapshot,
    requests: Requests,
    max_delay: Duration,
    timers: Deadlines<Timer>,
    random: u64,
    /// Messages that have not been sent yet, with their receivers.
    outgoing: Vec<(usize, Message)>,
    /// What was stored last, where there is a disk.
    stored: stored::Latest,
}

impl Raft {
    /// A replica that knows nothing, not even whether it has existed before: its disk may have been lost. Its epoch
    /// begins with this process, whose incarnation is greater than those of all earlier ones.
    fn new(me: usize, nodes: usize, process: u64, seed: u64, max_delay: Duration) -> Self {
        let mut raft = Self {
            me,
            nodes: vec![Node::default(); nodes],
            term: 0,
            vote: None,
            role: Role::Learner(Learner::new(nodes)),
            first_term: 0,
            leader: None,
            heard: Time::ZERO,
            log: Log::default(),
            commit: 0,
            applied: 0,
            sessions: vec![Session::default(); nodes],
            matched: 0,
            round: 0,
            report: None,
            snapshot: Snapshot::default(),
            partial: Snapshot::default(),
            requests: Requests::new(process),
            max_delay,
            timers: Deadlines::default(),
            random: seed,
            outgoing: Vec::new(),
            stored: stored::Latest::default(),
        };
        raft.nodes[me] = Node { epoch: process, is_learning: true };
        raft
    }

    /// The number of nodes that are a majority.
    const fn quorum(&self) -> usize {
        self.nodes.len() / 2 + 1
    }

    const fn is_learning(&self) -> bool {
        matches!(self.role, Role::Learner(_))
    }

    fn others(&self) -> impl Iterator<Item = usize> + use<> {
        let me = self.me;
        (0..self.nodes.len()).filter(move |node| *node != me)
    }

    /// A random duration from `shortest` to twice that.
    fn jitter(&mut self, shortest: Duration) -> Duration {
        // SplitMix64 (Steele et al. 2014).
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.random;
        bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        shortest + shortest.mul_f64(f64::from((bits >> 32) as u32) / f64::from(u32::MAX))
    }

    fn send(&mut self, to: usize, body: Body) {
        self.send_in(self.term, to, body);
    }

    fn send_in(&mut self, term: u64, to: usize, body: Body) {
        let epochs = (self.nodes[self.me].epoch, self.nodes[to].epoch);
        self.outgoing.push((to, Message { term, memories: epochs, is_learning: self.is_learning(), body }));
    }

    /// The first deadline.
    fn next_deadline(&self) -> Option<Time> {
        self.timers.next()
    }

    /// Acts on every deadline up to `now`.
    fn on_deadline(&mut self, now: Time) {
        while let Some(timer) = self.timers.pop(now) {
            self.on_timer(timer, now);
        }
    }

    fn on_timer(&mut self, timer: Timer, now: Time) {
        match timer {
            Timer::Send if self.leader == Some(self.me) => self.replicate(now),
            Timer::Send => self.report(false, now),
            Timer::CatchUp => self.catch_up(now),
            Timer::Heartbeat => self.heartbeat(now),
            Timer::Election => self.on_election_timeout(now),
            Timer::Retry => self.retry(now),
            // Requests are given up after every wake-up.
            Timer::Expiry => {}
        }
    }

    /// Sends what has not been answered again.
    fn retry(&mut self, now: Time) {
        if !self.requests.waits() || self.leader.is_none() {
            return;
        }
        if now < self.requests.retry_at() {
            return self.timers.set(Timer::Retry, self.requests.retry_at());
        }
        self.requests.on_silence(now);
        if self.leader == Some(self.me) {
            self.replicate_again(now);
        } else {
            self.report(true, now);
        }
        self.timers.set(Timer::Retry, self.requests.retry_at());
    }

    /// Takes a request of a client, which arrived now: a command, or a command that only `reads`.
    fn request(&mut self, from: crate::node::ReplyTo, text: &[u8], reads: bool, now: Time) {
        self.requests.push(from, text, reads, now);
        self.timers.by(Timer::Send, now + self.max_delay);
    }

    /// Handles a message, with the texts of its entries.
    fn on_message<'a>(
        &mut self,
        from: usize,
        message: &Message,
        entries: impl Iterator<Item = Entry<'a>>,
        piece: Piece<'_>,
        now: Time,
    ) {
        let (epoch, mine) = message.memories;
        // It is from, or for, a process of an earlier epoch.
        if epoch < self.nodes[from].epoch || ![0, self.nodes[self.me].epoch].contains(&mine) {
            return;
        }
        if epoch > self.nodes[from].epoch {
            self.on_new_epoch(from, epoch);
        }
        self.nodes[from].is_learning = message.is_learning;
        match &message.body {
            Body::Vote(ballot, last) => return self.on_vote(from, *ballot, message.term, *last, now),
            Body::Voted { ballot, granted, memories: epochs } => {
                return self.on_voted(from, *ballot, *granted, message.term, epochs, now);
            }
            Body::Append(_) | Body::Report(_) | Body::Hello { .. } | Body::Snapshot { .. } => {}
        }
        if message.term > self.term {
            let steps_down = self.leader == Some(from) && !self.is_learning();
            self.enter(message.term, now);
            if steps_down {
                // Nobody else has been elected yet.
                let wait = self.jitter(ELECTION_TIMEOUT / 4);
                self.timers.by(Timer::Election, now + wait);
            }
        }
        let is_current = message.term == self.term;
        match &message.body {
            Body::Append(append) if is_current => self.on_append(append, entries, now),
            Body::Snapshot { at, offset, is_last, .. } if is_current => {
                self.on_snapshot(from, (*at, piece.sum), *offset, *is_last, piece.data, now);
            }
            Body::Report(report) if is_current => self.on_report(from, report, entries, now),
            Body::Hello { answers, founded: first_term } => self.on_hello(from, *answers, *first_term, now),
            // It has missed a term: with the answer it learns that there is another leader, or none.
            Body::Append(_) | Body::Snapshot { .. } | Body::Report(_) => {
                self.say_hello(from, true);
            }
            Body::Vote(..) | Body::Voted { .. } => {}
        }
    }

    /// A node has lost its state: nothing that it has said before counts.
    fn on_new_epoch(&mut self, node: usize, epoch: u64) {
        self.nodes[node] = Node { epoch, is_learning: true };
        match &mut self.role {
            Role::Leader(leader) => leader.forget(node),
            Role::Learner(learner) => learner.forget(node),
            Role::Candidate(_) | Role::Follower => {}
        }
    }

    /// Enters a later term, in which the leader is not known yet.
    fn enter(&mut self, term: u64, now: Time) {
        self.term = term;
        self.vote = None;
        self.matched = self.commit;
        self.round = 0;
        self.report = None;
        self.lose_leader(now);
    }

    /// Becomes a follower without a leader, unless it cannot vote.
    fn lose_leader(&mut self, now: Time) {
        if self.leader == Some(self.me) || matches!(self.role, Role::Candidate(_)) {
            self.role = Role::Follower;
            let wait = self.jitter(ELECTION_TIMEOUT);
            self.timers.set(Timer::Election, now + wait);
        }
        self.leader = None;
        for timer in [Timer::CatchUp, Timer::Heartbeat, Timer::Retry] {
            self.timers.clear(timer);
        }
    }

    /// Follows the leader of this term, of which it has just heard.
    fn follow(&mut self, leader: usize, now: Time) {
        self.heard = now;
        // A learner continues to ask for answers.
        if !self.is_learning() {
            let wait = self.jitter(ELECTION_TIMEOUT);
            self.timers.set(Timer::Election, now + wait);
        }
        if self.leader != Some(leader) {
            ::log::info!("follows node {leader} in term {}", self.term);
            if matches!(self.role, Role::Candidate(_)) {
                self.role = Role::Follower;
            }
            self.leader = Some(leader);
            self.on_leader(now);
        }
    }

    /// Sends the waiting requests to a new leader.
    fn on_leader(&mut self, now: Time) {
        self.requests.on_leader();
        if self.requests.has_news() {
            self.timers.by(Timer::Send, now);
        }
    }

    /// Applies the next entry that is committed: `execute` gets its command, and the client that waits here for the
    /// answer. Returns whether there was one.
    fn apply_next(&mut self, now: Time, execute: impl FnOnce(&[u8], Option<crate::node::ReplyTo>)) -> bool {
        let index = self.applied + 1;
        // What a learner has received may belong to a cluster that has lost everything.
        if index > self.commit || self.is_learning() {
            return false;
        }
        let Some(Entry { source, command: Command::Text(text), .. }) = self.log.get(index) else { return false };
        self.applied = index;
        if source.node as usize == self.me && self.requests.overtake(source.process) {
            self.timers.by(Timer::Send, now);
        }
        let Some(session) = self.sessions.get_mut(source.node as usize) else { return true };
        if source.number > 0 && session.precedes(source) {
            *session = Session { process: source.process, number: source.number };
            let is_mine = source.node as usize == self.me && source.process == self.requests.process;
            let client = if is_mine { self.requests.apply(source.number, now) } else { None };
            execute(text, client);
        }
        true
    }

    /// Answers the next read that is confirmed, from a state to which all commands are applied that are committed.
    fn answer_read(&mut self, answer: impl FnOnce(crate::node::ReplyTo, &[u8])) -> bool {
        !self.is_learning() && self.requests.answer_read(answer)
    }

    /// The next client here whose command took effect in a snapshot.
    fn next_skipped(&mut self, now: Time) -> Option<Expired> {
        let Session { process, number } = self.sessions[self.me];
        if self.requests.overtake(process) {
            self.timers.by(Timer::Send, now);
        }
        if process == self.requests.process { self.requests.skip(number, now) } else { None }
    }

    /// The entries of a message to be sent, or its commands.
    fn entries_of(&self, message: &Message) -> impl Iterator<Item = Entry<'_>> {
        let (entries, commands) = match &message.body {
            Body::Append(append) => (append.after.index + 1..append.end + 1, 0..0),
            Body::Report(report) => (0..0, report.commands.0..report.commands.1),
            Body::Vote(..) | Body::Voted { .. } | Body::Hello { .. } | Body::Snapshot { .. } => (0..0, 0..0),
        };
        let (node, process) = (u32::try_from(self.me).unwrap_or_default(), self.requests.process);
        let command = move |number| {
            let command = Command::Text(self.requests.command(number)?);
            Some(Entry { term: self.term, source: Source { node, process, number }, command })
        };
        entries.filter_map(|index| self.log.get(index)).chain(commands.filter_map(command))
    }

    /// Whether the log has become longer than a snapshot needs to be. While a follower receives the one there is, there
    /// is no other, since it would have to begin anew.
    fn is_long(&self, now: Time) -> bool {
        let most = if self.sends_snapshot(now) { MAX_KEPT_LOG } else { MAX_LOG };
        // Those that a snapshot would replace.
        let new = self.log.bytes_after(self.snapshot.at.index) - self.log.bytes_after(self.applied);
        // A node is silent while it stores a large one, so they do not all do it at the same time.
        let turn = self.snapshot.text.len() * self.me / self.nodes.len();
        new > most.max(self.snapshot.text.len()) + turn && self.applied > self.snapshot.at.index
    }

    /// Replaces what has been applied by a snapshot, which begins with the [sessions](Self::write_sessions). The
    /// entries since the one before are kept for followers that lack them, and more if those are there and need it.
    fn compact(&mut self, text: String, now: Time) {
        let at = Position { term: self.log.term_at(self.applied).unwrap_or_default(), index: self.applied };
        ::log::debug!("makes a snapshot of {} bytes, up to entry {}", text.len(), at.index);
        let before = std::mem::replace(&mut self.snapshot, Snapshot::new(at, text));
        let needed = self.needed_after(now).filter(|index| self.log.bytes_after(*index) <= MAX_KEPT_LOG);
        self.log.compact(before.at.index.min(needed.unwrap_or(u64::MAX)));
    }

    fn write_sessions(&self, text: &mut String) {
        use std::fmt::Write as _;
        for Session { process, number } in &self.sessions {
            write!(text, "{process} {number} ").expect("writing to a String cannot fail");
        }
        text.push('\n');
    }

    /// Takes the sessions from the snapshot; returns where they end in it.
    fn read_sessions(&mut self) -> usize {
        let line = self.snapshot.text.split('\n').next().unwrap_or_default();
        let mut numbers = line.split(' ').map_while(|number| number.parse().ok());
        for session in &mut self.sessions {
            let (process, number) = (numbers.next().unwrap_or_default(), numbers.next().unwrap_or_default());
            *session = Session { process, number };
        }
        self.snapshot.text.len().min(line.len() + 1)
    }
}

#[cfg(all(test, feature = "simulation"))]
mod tests;
