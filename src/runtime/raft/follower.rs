//! What a follower does with the leader's entries, and what it tells the leader.

use smallvec::SmallVec;

use super::log::{Entry, Position};
use super::message::{Append, Body, Progress, Report, Route};
use super::{Raft, Role, Snapshot, Timer};
use crate::time::Time;

impl Raft {
    /// Handles entries of the leader, which came directly or over other followers.
    pub(super) fn on_append<'a>(&mut self, append: &Append, entries: impl Iterator<Item = Entry<'a>>, now: Time) {
        let leader = append.leader as usize;
        if leader >= self.nodes.len() || leader == self.me || matches!(self.role, Role::Leader(_)) {
            return;
        }
        if append.memory < self.nodes[leader].epoch {
            return;
        }
        self.follow(leader, now);
        if append.wants_report {
            self.owe(Progress::Matches(self.matched), now);
        }
        let Position { term, index } = append.after;
        if index >= self.log.base().index && self.log.term_at(index) != Some(term) {
            if index <= self.commit {
                // Asking for it again would lead to the same, at once and for ever.
                log::error!("ignored entries after another entry {index} than the one that is committed");
                return;
            }
            let lacks =
                if index > self.log.last().index { self.log.last().index + 1 } else { self.log.first_of_term(index) };
            return self.owe(Progress::Lacks(lacks.max(self.commit + 1)), now);
        }
        if !self.insert(index, entries) {
            return;
        }
        self.matched = self.matched.max(append.end);
        self.round = self.round.max(append.round);
        let holders = append.holders.saturating_add(u32::from(!self.is_learning()));
        let is_chosen = holders as usize >= self.quorum() && self.log.term_at(append.end) == Some(self.term);
        self.commit = self.commit.max(if is_chosen { append.end } else { append.commit.min(append.end) });
        if is_chosen {
            self.requests.confirm(append.read, now);
        }
        self.pass_on(append, holders);
        self.learn(now);
    }

    /// Inserts entries after an index, and removes those of other leaders in their place. Returns `false` if that would
    /// remove something committed, which only a faulty node asks for.
    fn insert<'a>(&mut self, after: u64, entries: impl Iterator<Item = Entry<'a>>) -> bool {
        for (entry, index) in entries.zip(after + 1..) {
            match self.log.term_at(index) {
                Some(term) if term == entry.term => continue,
                Some(_) if index <= self.commit => {
                    log::error!("ignored entries that contradict entry {index}, which is committed");
                    return false;
                }
                None if index <= self.log.base().index => continue,
                Some(_) => self.log.truncate(index),
                None => {}
            }
            self.log.push(entry);
        }
        true
    }

    /// Passes the entries on, as the leader wants it.
    fn pass_on(&mut self, append: &Append, holders: u32) {
        // Who is sent the entries a second time would count itself for a node that did not.
        if self.is_learning() {
            return;
        }
        let Route { hops, relays, returns } = &append.route;
        if *relays > 0 {
            let route = Route { hops: hops[1..].into(), relays: relays - 1, returns: *returns };
            return self.pass_to(append, 0, holders, route);
        }
        let ends = hops.len() - returns;
        for end in 0..ends {
            let hops = if end == 0 { hops[ends..].into() } else { SmallVec::new() };
            self.pass_to(append, end, holders, Route { hops, relays: 0, returns: 0 });
        }
    }

    fn pass_to(&mut self, append: &Append, hop: usize, holders: u32, route: Route) {
        let hop = append.route.hops[hop];
        let first = hop.first.min(append.end + 1);
        let Some(index) = first.checked_sub(1) else { return };
        // What a snapshot has replaced here comes from the leader, when the node asks again.
        let Some(term) = self.log.term_at(index) else { return };
        if hop.node as usize >= self.nodes.len() || hop.node as usize == self.me {
            return;
        }
        let after = Position { term, index };
        let append = Append { after, holders, read: hop.read, wants_report: false, route, ..append.clone() };
        self.send(hop.node as usize, Body::Append(append));
    }

    /// Reports at the end of the wake-up.
    fn owe(&mut self, progress: Progress, now: Time) {
        self.report = Some(progress);
        self.timers.by(Timer::Send, now);
    }

    /// Tells the leader what this node has, and what its clients want; `again` if they have waited for long.
    pub(super) fn report(&mut self, again: bool, now: Time) {
        let Some(leader) = self.leader else { return };
        if !again && self.report.is_none() && !self.requests.has_news() {
            return;
        }
        let again = again || self.requests.restarts();
        let (commands, read) = self.requests.send(again, now);
        let progress = match self.report.take() {
            Some(Progress::Matches(_)) | None => Progress::Matches(self.matched),
            Some(progress) => progress,
        };
        let (round, commit) = (self.round, self.commit);
        self.send(leader, Body::Report(Report { progress, round, commit, read, again, commands }));
        if self.requests.has_news() {
            // More than fits in a message.
            self.timers.by(Timer::Send, now);
        }
        if self.requests.waits() && !self.timers.is_set(Timer::Retry) {
            self.timers.set(Timer::Retry, self.requests.retry_at());
        }
    }

    /// Handles a piece of a snapshot, which replaces everything up to `at`. It is part of a text with the checksum
    /// `sum`: pieces of two leaders belong together only if their texts are equal.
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
        if at.index <= self.commit {
            return self.owe(Progress::Matches(self.matched), now);
        }
        if (self.partial.at, self.partial.sum) != (at, sum) {
            self.partial = Snapshot { at, sum, text: String::new() };
        }
        if offset == self.partial.text.len() as u64 {
            self.partial.text.push_str(data);
            if is_last && crc32fast::hash(self.partial.text.as_bytes()) != sum {
                log::error!("the pieces of a snapshot do not make up its text: it is asked for again");
                self.partial.text.clear();
            } else if is_last {
                self.snapshot = std::mem::take(&mut self.partial);
                log::info!("has received a snapshot of everything up to entry {}", at.index);
                if self.log.term_at(at.index) == Some(at.term) {
                    self.log.compact(at.index);
                } else {
                    self.log.reset(at);
                }
                self.commit = at.index;
                self.matched = self.matched.max(at.index);
                return self.owe(Progress::Matches(self.matched), now);
            }
        }
        self.owe(Progress::Received(self.partial.text.len() as u64), now);
    }
}
