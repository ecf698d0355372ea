//! Applies committed entries to the state machine, and replaces applied entries with snapshots.

use std::fmt::Write as _;

use super::limits::{MAX_RETAINED_LOG, SNAPSHOT_THRESHOLD};
use super::log::{Command, Entry, NO_OP, Position, Session, Snapshot};
use super::message::NUMBERS_END;
use super::replica::Raft;
use super::requests::Expired;
use super::timers::Timer;
use crate::logging as log;
use crate::node::ReplyTo;
use crate::time::Time;

/// The kind of entry that was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Applied {
    /// A [`NO_OP`], after which no entry comes from an earlier release.
    Upgrade,
    Other,
}

impl Raft {
    /// Returns whether a committed entry is ready for [`Self::apply_next`].
    pub(super) const fn can_apply(&self) -> bool {
        // The entries of a recovering replica may come from an earlier cluster that has since lost all of its state.
        self.applied_index < self.commit_index && !self.is_recovering()
    }

    /// Applies the next committed entry, which requires [`Self::can_apply`]. `execute` receives the command and, if its
    /// client is waiting at this node, the client's address. No-op entries and duplicates are skipped.
    pub(super) fn apply_next(&mut self, now: Time, execute: impl FnOnce(&[u8], Option<ReplyTo>)) -> Applied {
        let index = self.applied_index + 1;
        let Some(Entry { source, command: Command::Text(text), .. }) = self.log.get(index) else {
            unreachable!("committed entry {index} is in the log, because snapshots are restored before entries apply")
        };
        self.applied_index = index;

        // An earlier process of this node has a greater incarnation if the clock has been set back since.
        let is_from_this_node = source.node == self.id;
        if is_from_this_node && source.process > self.requests.process {
            self.requests.supersede(source.process);
            self.timers.by(Timer::Send, now);
        }

        if source.is_no_op() {
            return if text == NO_OP { Applied::Upgrade } else { Applied::Other };
        }

        // Only a faulty peer sends an entry from a node outside the cluster. Every replica skips it.
        let Some(session) = self.sessions.get_mut(source.node as usize) else { return Applied::Other };
        if !session.expects(source) {
            return Applied::Other;
        }
        session.advance_to(source);

        let is_from_this_process = is_from_this_node && source.process == self.requests.process;
        let client = if is_from_this_process { self.requests.on_applied(source.number, now) } else { None };
        execute(text, client);
        Applied::Other
    }

    /// Passes each confirmed read to `serve`. The caller must first apply all committed entries.
    pub(super) fn serve_reads(&mut self, serve: impl FnMut(ReplyTo, &[u8])) {
        if !self.is_recovering() {
            self.requests.serve_reads(serve);
        }
    }

    /// Returns whether the snapshot is ahead of the state machine, and ready for [`Self::apply_snapshot`].
    pub(super) const fn can_apply_snapshot(&self) -> bool {
        self.snapshot.at.index > self.applied_index && !self.is_recovering()
    }

    /// Marks the entries that the snapshot covers as applied, and restores the sessions from its first line. Returns
    /// the rest of its text, from which the caller must restore the state machine.
    pub(super) fn apply_snapshot(&mut self) -> &str {
        self.applied_index = self.snapshot.at.index;

        let text = self.snapshot.text.as_str();
        let (sessions_line, state) = text.split_once('\n').unwrap_or((text, ""));

        // The snapshot may come from a faulty peer. Missing or out-of-range numbers count as 0.
        let parse_number = |word: &str| word.parse().ok().filter(|number| *number < NUMBERS_END);
        let mut numbers = sessions_line.split(' ').map_while(parse_number);
        for session in &mut self.sessions {
            session.process = numbers.next().unwrap_or(0);
            session.number = numbers.next().unwrap_or(0);
        }
        state
    }

    /// Returns the next local client whose command has an unknown result, because it took effect as part of an
    /// installed snapshot.
    pub(super) fn next_skipped(&mut self, now: Time) -> Option<Expired> {
        let last_applied = self.sessions[self.me];

        // An earlier process of this node has a greater incarnation if the clock has been set back since.
        if last_applied.process > self.requests.process {
            self.requests.supersede(last_applied.process);
            self.timers.by(Timer::Send, now);
        }

        if last_applied.process != self.requests.process {
            return None;
        }
        self.requests.next_skipped(last_applied.number, now)
    }

    /// Returns whether the log has grown enough to take a snapshot.
    pub(super) fn needs_snapshot(&self, now: Time) -> bool {
        // A new snapshot would restart the transfer of the current one, so the log may grow further meanwhile.
        let min_bytes = if self.is_sending_snapshot(now) { MAX_RETAINED_LOG } else { SNAPSHOT_THRESHOLD };
        let snapshot_bytes = self.snapshot.text.len();
        // A node is unresponsive while it stores a large snapshot, so the nodes use staggered thresholds.
        let stagger = snapshot_bytes * self.me / self.members.len();
        let threshold = min_bytes.max(snapshot_bytes) + stagger;

        let snapshot_index = self.snapshot.at.index;
        let replaceable_bytes = self.log.bytes_after(snapshot_index) - self.log.bytes_after(self.applied_index);
        replaceable_bytes > threshold && self.applied_index > snapshot_index
    }

    /// Installs `text` as the snapshot of all applied entries, and compacts the log. The text must begin with the
    /// [sessions](Self::write_sessions).
    pub(super) fn compact(&mut self, text: String, now: Time) {
        let previous_snapshot_index = self.snapshot.at.index;
        let term = self.log.term_at(self.applied_index).expect("the last applied entry is in the log");
        let at = Position { term, index: self.applied_index };
        log::debug!("taking a snapshot of {} bytes up to entry {}", text.len(), at.index);
        self.snapshot = Snapshot::new(at, text);

        // The entries since the previous snapshot are retained for lagging followers. So are older entries that a live
        // follower still needs, unless they are too large.
        let mut compact_to = previous_snapshot_index;
        if let Some(match_index) = self.lowest_live_match_index(now)
            && self.log.bytes_after(match_index) <= MAX_RETAINED_LOG
        {
            compact_to = compact_to.min(match_index);
        }
        self.log.compact(compact_to);
    }

    /// Appends the first line of a snapshot, which holds the session of each node.
    pub(super) fn write_sessions(&self, text: &mut String) {
        for Session { process, number } in &self.sessions {
            write!(text, "{process} {number} ").expect("writing to a String cannot fail");
        }
        text.push('\n');
    }
}
