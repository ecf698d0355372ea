//! The state of a Raft replica, and the logic that all roles share: dispatch, applying entries and compaction.

use super::limits::{ELECTION_TIMEOUT, MAX_RETAINED_LOG, SNAPSHOT_THRESHOLD};
use super::log::{Command, Entry, Log, Position, Session, Snapshot, Source};
use super::message::{Body, Chunk, Message, NUMBERS_END, Progress};
use super::requests::{Expired, Requests};
use super::role::{Member, Recovery, Role};
use super::timers::Timer;
use crate::deadlines::Deadlines;
use crate::logging as log;
use crate::node::ReplyTo;
use crate::time::{Duration, Time};

/// Converts a member's index to the form used in messages and log entries.
pub(super) fn node_id(index: usize) -> u32 {
    u32::try_from(index).expect("a cluster has fewer than 2^32 nodes")
}

/// The state last written to disk, apart from the log. Used to detect what has changed.
#[derive(Debug, Clone, Hash, Default)]
pub(super) struct Persisted {
    /// The epoch, term, vote, process incarnation, and whether the replica is recovering. The incarnation is stored so
    /// that the next process can pick a greater one even if the clock is set back.
    pub(super) hard_state: Option<[u64; 5]>,
    /// The epochs of all nodes, followed by the term in which the cluster was bootstrapped. Without the epochs, a
    /// restarted node might count a vote that the voter has forgotten.
    pub(super) epochs: Vec<u64>,
    pub(super) snapshot: Position,
    /// A reusable buffer for encoding records.
    pub(super) record: Vec<u8>,
}

impl Persisted {
    /// Makes the next write replace everything on disk, because the stored data belongs to a cluster that no longer
    /// exists.
    pub(super) const fn replace_all(&mut self) {
        self.snapshot = Position { term: u64::MAX, index: u64::MAX };
    }
}

/// One Raft replica. It performs no I/O: it takes messages and the current time, and produces messages and deadlines.
#[doc(hidden)]
#[derive(Debug, Clone, Hash)]
pub struct Raft {
    /// This replica's index in `members`.
    pub(super) me: usize,
    /// `me` in the form used in messages and log entries.
    pub(super) id: u32,
    pub(super) members: Vec<Member>,
    /// The current term. Never decreases.
    pub(super) term: u64,
    /// The candidate that this replica voted for in the current term. Set at most once per term.
    pub(super) voted_for: Option<u32>,
    pub(super) role: Role,
    /// The term in which this replica's cluster was bootstrapped, or 0 if unknown.
    pub(super) first_term: u64,
    /// The leader of the current term, if known. Equals `me` exactly when `role` is `Leader`.
    pub(super) leader: Option<usize>,
    /// When the latest append or snapshot chunk from the leader arrived, directly or through a relay.
    pub(super) last_heard: Time,
    pub(super) log: Log,
    /// Highest log index known to be committed. At most the last index of the log. Never decreases, except that a
    /// recovering replica discards its whole log when it votes to bootstrap a new cluster.
    pub(super) commit_index: u64,
    /// Highest log index applied to the state machine. At most `commit_index`.
    pub(super) applied_index: u64,
    /// The latest applied command of each node. Part of the replicated state, and therefore of snapshots.
    pub(super) sessions: Vec<Session>,
    /// If this replica is a follower, the highest index up to which its log is known to match the current leader's. At
    /// most the last index of the log.
    pub(super) match_index: u64,
    /// If this replica is a follower, the current leader's latest round that this replica has taken part in.
    pub(super) round: u64,
    /// The append response that this replica owes the leader.
    pub(super) pending_response: Option<Progress>,
    /// The latest complete snapshot. Its index lies between the base of the log and `commit_index`.
    pub(super) snapshot: Snapshot,
    /// The chunks that have been received so far of a newer snapshot.
    pub(super) partial_snapshot: Snapshot,
    pub(super) requests: Requests,
    pub(super) max_delay: Duration,
    pub(super) timers: Deadlines<Timer>,
    /// State of the random number generator for timeouts.
    pub(super) random: u64,
    /// Messages waiting to be sent, each with its destination.
    pub(super) outgoing: Vec<(usize, Message)>,
    /// The state last written to disk, if there is a disk.
    pub(super) persisted: Persisted,
}

impl Raft {
    /// Creates a replica with no state. It starts out recovering, because it cannot tell a first start from a restart
    /// after losing its disk. Its epoch is `process`, which exceeds the incarnations of all earlier processes.
    pub(super) fn new(me: usize, nodes: usize, process: u64, seed: u64, max_delay: Duration) -> Self {
        assert!(me < nodes, "a replica is a member of its cluster");
        let mut raft = Self {
            me,
            id: node_id(me),
            members: vec![Member::default(); nodes],
            term: 0,
            voted_for: None,
            role: Role::Recovering(Recovery::new(nodes)),
            first_term: 0,
            leader: None,
            last_heard: Time::ZERO,
            log: Log::default(),
            commit_index: 0,
            applied_index: 0,
            sessions: vec![Session::default(); nodes],
            match_index: 0,
            round: 0,
            pending_response: None,
            snapshot: Snapshot::default(),
            partial_snapshot: Snapshot::default(),
            requests: Requests::new(process),
            max_delay,
            timers: Deadlines::default(),
            random: seed,
            outgoing: Vec::new(),
            persisted: Persisted::default(),
        };
        raft.members[me] = Member { epoch: process, is_recovering: true };
        raft
    }

    /// Runs one step of the replica, and asserts the invariants that must hold after it.
    ///
    /// The invariants hold no matter what peers send, because the message handlers reject input that would break them.
    /// Properties that involve several replicas are checked in `invariants.rs`.
    fn checked_step(&mut self, step: impl FnOnce(&mut Self)) {
        let (term, commit, was_recovering) = (self.term, self.commit_index, self.is_recovering());
        step(self);
        let last = self.log.last().index;
        assert!(self.term >= term, "the term never decreases");
        assert!(self.commit_index >= commit || was_recovering, "the commit index never decreases");
        assert!(self.applied_index <= self.commit_index, "only committed entries are applied");
        assert!(self.commit_index <= last, "a committed entry is never truncated");
        assert!(self.match_index <= last, "the match index is within the log");
        assert!(self.log.base().index <= self.snapshot.at.index, "only snapshotted entries are compacted");
        assert!(self.snapshot.at.index <= self.commit_index, "a snapshot contains only committed entries");
        assert_eq!(self.is_leader(), self.leader == Some(self.me), "the role agrees with the known leader");
        assert_eq!(self.is_recovering(), self.members[self.me].is_recovering, "the role agrees with the member list");
    }

    pub(super) const fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Returns the number of nodes in a majority.
    pub(super) const fn quorum(&self) -> usize {
        self.members.len() / 2 + 1
    }

    pub(super) const fn is_recovering(&self) -> bool {
        matches!(self.role, Role::Recovering(_))
    }

    pub(super) fn others(&self) -> impl Iterator<Item = usize> + use<> {
        let me = self.me;
        (0..self.members.len()).filter(move |node| *node != me)
    }

    /// Returns a random duration between `shortest` and twice `shortest`.
    pub(super) fn jitter(&mut self, shortest: Duration) -> Duration {
        // SplitMix64 (Steele et al. 2014).
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.random;
        bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        shortest + shortest.mul_f64(f64::from((bits >> 32) as u32) / f64::from(u32::MAX))
    }

    pub(super) fn send(&mut self, to: usize, body: Body) {
        self.send_in(self.term, to, body);
    }

    pub(super) fn send_in(&mut self, term: u64, to: usize, body: Body) {
        let epochs = (self.members[self.me].epoch, self.members[to].epoch);
        self.outgoing.push((to, Message { term, memories: epochs, is_learning: self.is_recovering(), body }));
    }

    /// Returns the earliest deadline.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.timers.next()
    }

    /// Handles every deadline up to `now`.
    pub(super) fn on_deadline(&mut self, now: Time) {
        while let Some(timer) = self.timers.pop(now) {
            self.on_timer(timer, now);
        }
    }

    pub(super) fn on_timer(&mut self, timer: Timer, now: Time) {
        self.checked_step(|raft| match timer {
            Timer::Send if raft.is_leader() => raft.replicate(now),
            Timer::Send => raft.send_report(false, now),
            Timer::CatchUp => raft.catch_up(now),
            Timer::Heartbeat => raft.heartbeat(now),
            Timer::Election => raft.on_election_timeout(now),
            Timer::Retry => raft.retry(now),
            // This timer only wakes the node. `Replicated::finish` then expires the requests.
            Timer::Expiry => {}
        });
    }

    /// Retransmits the requests that have not completed in time.
    pub(super) fn retry(&mut self, now: Time) {
        if !self.requests.has_in_flight() || self.leader.is_none() {
            return;
        }
        if now < self.requests.retry_at() {
            return self.timers.set(Timer::Retry, self.requests.retry_at());
        }
        self.requests.on_timeout(now);
        if self.is_leader() {
            self.replicate_to_all(now);
        } else {
            self.send_report(true, now);
        }
        self.timers.set(Timer::Retry, self.requests.retry_at());
    }

    /// Queues a client request: a command, or a read-only command if `reads` is set.
    pub(super) fn request(&mut self, from: ReplyTo, text: &[u8], reads: bool, now: Time) {
        self.requests.push(from, text, reads, now);
        self.timers.by(Timer::Send, now + self.max_delay);
    }

    /// Handles a message from another member, along with the entries or the snapshot chunk that it carries.
    pub(super) fn on_message<'a>(
        &mut self,
        from: usize,
        message: &Message,
        entries: impl Iterator<Item = Entry<'a>>,
        chunk: Chunk<'_>,
        now: Time,
    ) {
        assert_ne!(from, self.me, "the caller drops messages that claim to come from this node");
        self.checked_step(|raft| raft.dispatch(from, message, entries, chunk, now));
    }

    fn dispatch<'a>(
        &mut self,
        from: usize,
        message: &Message,
        entries: impl Iterator<Item = Entry<'a>>,
        chunk: Chunk<'_>,
        now: Time,
    ) {
        let (epoch, mine) = message.memories;
        // Drop messages sent by an earlier epoch of the sender, or addressed to another epoch of this node.
        if epoch < self.members[from].epoch || ![0, self.members[self.me].epoch].contains(&mine) {
            return;
        }
        if epoch > self.members[from].epoch {
            self.on_new_epoch(from, epoch);
        }
        self.members[from].is_recovering = message.is_learning;
        match &message.body {
            Body::Vote(ballot, last) => return self.on_vote_request(from, *ballot, message.term, *last, now),
            Body::Voted { ballot, granted, memories: epochs } => {
                return self.on_vote_response(from, *ballot, *granted, message.term, epochs, now);
            }
            Body::Append(_) | Body::Report(_) | Body::Hello { .. } | Body::Snapshot { .. } => {}
        }
        if message.term > self.term {
            let steps_down = self.leader == Some(from) && !self.is_recovering();
            self.enter_term(message.term, now);
            if steps_down {
                // The leader has stepped down and has no successor yet, so campaign early.
                let wait = self.jitter(ELECTION_TIMEOUT / 4);
                self.timers.by(Timer::Election, now + wait);
            }
        }
        let is_current = message.term == self.term;
        match &message.body {
            Body::Append(append) if is_current => self.on_append(append, entries, now),
            Body::Snapshot { at, offset, is_last, .. } if is_current => {
                self.on_snapshot(from, (*at, chunk.sum), *offset, *is_last, chunk.data, now);
            }
            Body::Report(report) if is_current => self.on_report(from, report, entries, now),
            Body::Hello { answers, founded: first_term } => self.on_hello(from, *answers, *first_term, now),
            // The sender's term is stale. The reply carries the current term.
            Body::Append(_) | Body::Snapshot { .. } | Body::Report(_) => {
                self.send_hello(from, true);
            }
            Body::Vote(..) | Body::Voted { .. } => {}
        }
    }

    /// Records that `node` has lost its state, which invalidates its earlier votes and acknowledgments.
    pub(super) fn on_new_epoch(&mut self, node: usize, epoch: u64) {
        self.members[node] = Member { epoch, is_recovering: true };
        match &mut self.role {
            Role::Leader(leader) => leader.forget(node),
            Role::Recovering(recovery) => recovery.forget(node),
            Role::Candidate(_) | Role::Follower => {}
        }
    }

    /// Moves to a later term, whose leader is not known yet.
    pub(super) fn enter_term(&mut self, term: u64, now: Time) {
        assert!(term > self.term, "only a later term can be entered");
        self.term = term;
        self.voted_for = None;
        self.match_index = self.commit_index;
        self.round = 0;
        self.pending_response = None;
        self.become_follower(now);
    }

    /// Becomes a follower with no known leader. A recovering replica stays recovering.
    pub(super) fn become_follower(&mut self, now: Time) {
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

    /// Records a message from the leader of the current term, and follows that leader.
    pub(super) fn follow(&mut self, leader: usize, now: Time) {
        assert!(leader != self.me && !self.is_leader(), "a leader follows nobody in its own term");
        self.last_heard = now;
        // A recovering replica uses the election timer to repeat its hello, so the timer must keep running.
        if !self.is_recovering() {
            let wait = self.jitter(ELECTION_TIMEOUT);
            self.timers.set(Timer::Election, now + wait);
        }
        if self.leader != Some(leader) {
            log::info!("following node {leader} in term {}", self.term);
            if matches!(self.role, Role::Candidate(_)) {
                self.role = Role::Follower;
            }
            self.leader = Some(leader);
            self.on_new_leader(now);
        }
    }

    /// Schedules the pending requests to be sent to a new leader.
    pub(super) fn on_new_leader(&mut self, now: Time) {
        self.requests.on_new_leader();
        if self.requests.has_unsent() {
            self.timers.by(Timer::Send, now);
        }
    }

    /// Applies the next committed entry, and returns whether there was one. `execute` receives the command and, if its
    /// client is waiting at this node, the client's address. No-op entries and duplicates are skipped.
    pub(super) fn apply_next(&mut self, now: Time, execute: impl FnOnce(&[u8], Option<ReplyTo>)) -> bool {
        let index = self.applied_index + 1;
        // The entries of a recovering replica may come from an earlier cluster that has since lost all of its state.
        if index > self.commit_index || self.is_recovering() {
            return false;
        }
        let Some(Entry { source, command: Command::Text(text), .. }) = self.log.get(index) else {
            unreachable!("committed entry {index} is in the log, because snapshots are restored before entries apply")
        };
        self.applied_index = index;
        if source.node as usize == self.me && self.requests.supersede(source.process) {
            self.timers.by(Timer::Send, now);
        }
        // Only a faulty peer sends an entry from a node outside the cluster. Every replica skips it.
        let Some(session) = self.sessions.get_mut(source.node as usize) else { return true };
        if source.number > 0 && session.precedes(source) {
            *session = Session { process: source.process, number: source.number };
            let is_mine = source.node as usize == self.me && source.process == self.requests.process;
            let client = if is_mine { self.requests.apply(source.number, now) } else { None };
            execute(text, client);
        }
        true
    }

    /// Serves the next confirmed read, and returns whether there was one. The caller must first apply all committed
    /// entries.
    pub(super) fn serve_read(&mut self, serve: impl FnOnce(ReplyTo, &[u8])) -> bool {
        !self.is_recovering() && self.requests.serve_read(serve)
    }

    /// Returns the next local client whose command has an unknown result, because it took effect as part of an
    /// installed snapshot.
    pub(super) fn next_skipped(&mut self, now: Time) -> Option<Expired> {
        let Session { process, number } = self.sessions[self.me];
        if self.requests.supersede(process) {
            self.timers.by(Timer::Send, now);
        }
        if process == self.requests.process { self.requests.skip(number, now) } else { None }
    }

    /// Returns the payload of an outgoing message: log entries for an append, or client commands for a report.
    pub(super) fn entries_of(&self, message: &Message) -> impl Iterator<Item = Entry<'_>> {
        let (entries, commands) = match &message.body {
            Body::Append(append) => (append.after.index + 1..append.end + 1, 0..0),
            Body::Report(report) => (0..0, report.commands.0..report.commands.1),
            Body::Vote(..) | Body::Voted { .. } | Body::Hello { .. } | Body::Snapshot { .. } => (0..0, 0..0),
        };
        let (node, process) = (self.id, self.requests.process);
        let command = move |number| {
            let command = Command::Text(self.requests.command(number)?);
            Some(Entry { term: self.term, source: Source { node, process, number }, command })
        };
        entries.filter_map(|index| self.log.get(index)).chain(commands.filter_map(command))
    }

    /// Returns whether the log has grown enough to take a snapshot. The threshold is higher while a follower is
    /// receiving the current snapshot, because a new snapshot would restart that transfer.
    pub(super) fn needs_snapshot(&self, now: Time) -> bool {
        let limit = if self.sends_snapshot(now) { MAX_RETAINED_LOG } else { SNAPSHOT_THRESHOLD };
        // The size of the entries that a new snapshot would replace.
        let new = self.log.bytes_after(self.snapshot.at.index) - self.log.bytes_after(self.applied_index);
        // A node is unresponsive while it stores a large snapshot, so the nodes use staggered thresholds.
        let turn = self.snapshot.text.len() * self.me / self.members.len();
        new > limit.max(self.snapshot.text.len()) + turn && self.applied_index > self.snapshot.at.index
    }

    /// Installs `text` as the snapshot of all applied entries, and compacts the log. The text must begin with the
    /// [sessions](Self::write_sessions). Entries since the previous snapshot are retained for lagging followers, and so
    /// are older entries that a live follower still needs.
    pub(super) fn compact(&mut self, text: String, now: Time) {
        let term = self.log.term_at(self.applied_index).expect("the last applied entry is in the log");
        let at = Position { term, index: self.applied_index };
        log::debug!("taking a snapshot of {} bytes up to entry {}", text.len(), at.index);
        let before = std::mem::replace(&mut self.snapshot, Snapshot::new(at, text));
        let needed = self.needed_after(now).filter(|index| self.log.bytes_after(*index) <= MAX_RETAINED_LOG);
        self.log.compact(before.at.index.min(needed.unwrap_or(u64::MAX)));
    }

    pub(super) fn write_sessions(&self, text: &mut String) {
        use std::fmt::Write as _;
        for Session { process, number } in &self.sessions {
            write!(text, "{process} {number} ").expect("writing to a String cannot fail");
        }
        text.push('\n');
    }

    /// Restores the sessions from the snapshot, and returns the offset at which the state machine's text begins.
    pub(super) fn read_sessions(&mut self) -> usize {
        let line = self.snapshot.text.split('\n').next().unwrap_or_default();
        // The snapshot may come from a faulty peer. Missing or out-of-range numbers count as 0.
        let mut numbers = line.split(' ').map_while(|number| number.parse().ok().filter(|n| *n < NUMBERS_END));
        for session in &mut self.sessions {
            let (process, number) = (numbers.next().unwrap_or_default(), numbers.next().unwrap_or_default());
            *session = Session { process, number };
        }
        self.snapshot.text.len().min(line.len() + 1)
    }
}
