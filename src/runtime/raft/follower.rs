//! The follower: stores and relays the leader's entries, and reports back to the leader.

use smallvec::SmallVec;

use super::log::{Entry, Position, Snapshot};
use super::message::{Append, Body, Progress, Report, Route};
use super::replica::Raft;
use super::role::Role;
use super::timers::Timer;
use crate::logging as log;
use crate::time::Time;

impl Raft {
    /// Handles an append, which came from the leader either directly or through relays.
    pub(super) fn on_append<'a>(&mut self, append: &Append, entries: impl Iterator<Item = Entry<'a>>, now: Time) {
        let leader = append.leader as usize;
        // Only a faulty peer sends an append that names an unknown leader, or a second leader for this term.
        if leader >= self.members.len() || leader == self.me || matches!(self.role, Role::Leader(_)) {
            return;
        }
        // A relay may forward an append from a leader that has since lost its state.
        if append.memory < self.members[leader].epoch {
            return;
        }
        self.follow(leader, now);
        if append.wants_report {
            self.schedule_response(Progress::Matches(self.match_index), now);
        }
        let Position { term, index } = append.after;
        if index >= self.log.base().index && self.log.term_at(index) != Some(term) {
            if index <= self.commit_index {
                // Rejecting the append would make the leader resend it immediately, in an endless loop.
                log::error!("ignored an append whose previous entry conflicts with committed entry {index}");
                return;
            }
            let lacks =
                if index > self.log.last().index { self.log.last().index + 1 } else { self.log.first_of_term(index) };
            return self.schedule_response(Progress::Lacks(lacks.max(self.commit_index + 1)), now);
        }
        if !self.insert(index, entries) {
            return;
        }
        if append.end > self.log.last().index {
            log::error!("ignored the rest of an append that contains a malformed entry");
            return;
        }
        self.match_index = self.match_index.max(append.end);
        self.round = self.round.max(append.round);
        // This is the relayed commit. `holders` counts the leader and the relays that stored the log up to `append.end`
        // in this term. If they form a majority together with this node, and the last entry is from this term, Raft's
        // commit condition holds and there is no need to wait for the leader. The same majority confirms the reads.
        let holders = append.holders.saturating_add(u32::from(!self.is_recovering()));
        let is_committed = holders as usize >= self.quorum() && self.log.term_at(append.end) == Some(self.term);
        self.commit_index =
            self.commit_index.max(if is_committed { append.end } else { append.commit.min(append.end) });
        if is_committed {
            self.requests.confirm(append.read, now);
        }
        self.forward(append, holders);
        self.advance_recovery(now);
    }

    /// Inserts entries after the index `after`, replacing conflicting entries from other terms. Returns `false` if this
    /// would remove a committed entry, which can happen only with a faulty peer.
    fn insert<'a>(&mut self, after: u64, entries: impl Iterator<Item = Entry<'a>>) -> bool {
        for (entry, index) in entries.zip(after + 1..) {
            match self.log.term_at(index) {
                Some(term) if term == entry.term => continue,
                Some(_) if index <= self.commit_index => {
                    log::error!("ignored an append that conflicts with committed entry {index}");
                    return false;
                }
                None if index <= self.log.base().index => continue,
                Some(_) => {
                    self.log.truncate(index);
                    // A correct leader never replaces entries that match its log, but a faulty peer might.
                    self.match_index = self.match_index.min(index - 1);
                }
                None => {}
            }
            self.log.push(entry);
        }
        true
    }

    /// Forwards an append along the route that the leader chose.
    fn forward(&mut self, append: &Append, holders: u32) {
        // A recovering node has not counted itself as a holder. If it forwarded the append, a relay that receives the
        // append a second time would count itself twice and see a majority that does not exist.
        if self.is_recovering() {
            return;
        }
        let Route { hops, relays, returns } = &append.route;
        if *relays > 0 {
            let route = Route { hops: hops[1..].into(), relays: relays - 1, returns: *returns };
            return self.forward_to(append, 0, holders, route);
        }
        let ends = hops.len() - returns;
        for end in 0..ends {
            let hops = if end == 0 { hops[ends..].into() } else { SmallVec::new() };
            self.forward_to(append, end, holders, Route { hops, relays: 0, returns: 0 });
        }
    }

    fn forward_to(&mut self, append: &Append, hop: usize, holders: u32, route: Route) {
        let hop = append.route.hops[hop];
        let first = hop.first.min(append.end + 1);
        let Some(index) = first.checked_sub(1) else { return };
        // If the receiver needs entries that were compacted here, it will retry and get them from the leader.
        let Some(term) = self.log.term_at(index) else { return };
        if hop.node as usize >= self.members.len() || hop.node as usize == self.me {
            return;
        }
        let after = Position { term, index };
        let append = Append { after, holders, read: hop.read, wants_report: false, route, ..append.clone() };
        self.send(hop.node as usize, Body::Append(append));
    }

    /// Schedules an append response for the end of the current wake-up.
    fn schedule_response(&mut self, progress: Progress, now: Time) {
        self.pending_response = Some(progress);
        self.timers.by(Timer::Send, now);
    }

    /// Sends the leader a report: the append response, and the commands and reads of this node's clients. `again` marks
    /// a retry after a timeout.
    pub(super) fn send_report(&mut self, again: bool, now: Time) {
        let Some(leader) = self.leader else { return };
        if !again && self.pending_response.is_none() && !self.requests.has_unsent() {
            return;
        }
        let again = again || self.requests.must_resend();
        let (commands, read) = self.requests.send(again, now);
        let progress = match self.pending_response.take() {
            Some(Progress::Matches(_)) | None => Progress::Matches(self.match_index),
            Some(progress) => progress,
        };
        let (round, commit) = (self.round, self.commit_index);
        self.send(leader, Body::Report(Report { progress, round, commit, read, again, commands }));
        if self.requests.has_unsent() {
            // The remaining commands did not fit in this message.
            self.timers.by(Timer::Send, now);
        }
        if self.requests.has_in_flight() && !self.timers.is_set(Timer::Retry) {
            self.timers.set(Timer::Retry, self.requests.retry_at());
        }
    }

    /// Handles a chunk of a snapshot that covers the log up to `at`. `sum` is the checksum of the whole snapshot, and
    /// ensures that chunks from different leaders are combined only if their snapshots are identical.
    pub(super) fn on_snapshot(
        &mut self,
        from: usize,
        (at, sum): (Position, u32),
        offset: u64,
        is_last: bool,
        data: &str,
        now: Time,
    ) {
        if matches!(self.role, Role::Leader(_)) {
            return;
        }
        self.follow(from, now);
        if at.index <= self.commit_index {
            return self.schedule_response(Progress::Matches(self.match_index), now);
        }
        if (self.partial_snapshot.at, self.partial_snapshot.sum) != (at, sum) {
            self.partial_snapshot = Snapshot { at, sum, text: String::new() };
        }
        if offset == self.partial_snapshot.text.len() as u64 {
            self.partial_snapshot.text.push_str(data);
            if is_last && crc32fast::hash(self.partial_snapshot.text.as_bytes()) != sum {
                log::error!("the received snapshot does not match its checksum; requesting it again");
                self.partial_snapshot.text.clear();
            } else if is_last {
                self.snapshot = std::mem::take(&mut self.partial_snapshot);
                log::info!("received a snapshot up to entry {}", at.index);
                if self.log.term_at(at.index) == Some(at.term) {
                    self.log.compact(at.index);
                } else {
                    self.log.reset(at);
                }
                self.commit_index = at.index;
                self.match_index = self.match_index.clamp(at.index, self.log.last().index);
                return self.schedule_response(Progress::Matches(self.match_index), now);
            }
        }
        self.schedule_response(Progress::Received(self.partial_snapshot.text.len() as u64), now);
    }
}
