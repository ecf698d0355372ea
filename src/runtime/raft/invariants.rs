//! The safety properties of Raft (figure 3 of the paper), checked after every step of a simulated cluster.
//!
//! The cost of a check is proportional to the number of new entries. Entries are compared by term and command source,
//! which together determine the command.

use std::collections::BTreeMap;
use std::fmt;

use super::log::{Log, Position, Source};
use super::replica::Raft;
use super::role::Role;

/// A violated safety property. `node` is the replica whose step revealed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Violation {
    /// Election safety: `node` and `other` both lead `term`.
    TwoLeaders { node: usize, other: usize, term: u64 },
    /// Leader append-only: the leader of `term` removed entries from its log.
    LeaderTruncated { node: usize, term: u64 },
    /// Log matching: two logs differ at or before the entry with this `index` and `term`.
    LogMismatch { node: usize, index: u64, term: u64 },
    /// Leader completeness: the leader of `term` lacks the committed entry `index`.
    LeaderIncomplete { node: usize, term: u64, index: u64 },
    /// State machine safety: two replicas committed different entries at `index`.
    CommitMismatch { node: usize, index: u64 },
    /// The commit index decreased.
    CommitDecreased { node: usize, from: u64, to: u64 },
    /// A new cluster was bootstrapped while `other` still had state.
    BootstrappedOverState { node: usize, other: usize },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TwoLeaders { node, other, term } => write!(f, "n{node} and n{other} both lead term {term}"),
            Self::LeaderTruncated { node, term } => write!(f, "n{node} truncated its log while leading term {term}"),
            Self::LogMismatch { node, index, term } => {
                write!(f, "n{node} disagrees with another node about entry {index} of term {term}")
            }
            Self::LeaderIncomplete { node, term, index } => {
                write!(f, "n{node} leads term {term} but lacks committed entry {index}")
            }
            Self::CommitMismatch { node, index } => {
                write!(f, "n{node} and another node committed different entries at index {index}")
            }
            Self::CommitDecreased { node, from, to } => {
                write!(f, "the commit index of n{node} decreased from {from} to {to}")
            }
            Self::BootstrappedOverState { node, other } => {
                write!(f, "n{node} bootstrapped a new cluster while n{other} still had state")
            }
        }
    }
}

impl std::error::Error for Violation {}

/// Checks the safety properties against everything observed in a cluster so far.
#[derive(Debug, Clone, Hash, Default)]
pub struct Invariants {
    replicas: Vec<Observed>,
    /// The leader of each term, with its epoch.
    leaders: BTreeMap<u64, (usize, u64)>,
    /// For each entry observed, the term of the preceding entry and the source of the command.
    entries: BTreeMap<Position, (u64, Source)>,
    /// For each committed index, the entry's term and source, and the term in which the commit was observed. There may
    /// be gaps, because a snapshot can replace entries in the same step that commits them.
    committed: BTreeMap<u64, (u64, Source, u64)>,
}

/// The state of a replica after its latest step.
#[derive(Debug, Clone, Copy, Hash, Default)]
struct Observed {
    epoch: u64,
    process: u64,
    has_state: bool,
    last: Position,
    removals: u64,
    commit: u64,
    /// The replica's term and last log index, if it was the leader.
    led: Option<(u64, u64)>,
}

const fn ensure(holds: bool, violation: Violation) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(violation) }
}

impl Invariants {
    /// Checks a replica after a step.
    ///
    /// # Errors
    /// Returns the first safety property that does not hold.
    pub fn check(&mut self, raft: &Raft) -> Result<(), Violation> {
        self.replicas.resize(raft.members.len(), Observed::default());
        let (epoch, process) = (raft.members[raft.me].epoch, raft.requests.process);
        let before = self.replicas[raft.me];
        if before.process != process {
            let has_state = before.has_state && before.epoch == epoch;
            self.replicas[raft.me] = Observed { epoch, process, has_state, ..Observed::default() };
        }
        if raft.is_recovering() {
            // A recovering replica is not checked, because its entries may come from a cluster that has lost all state.
            self.replicas[raft.me].has_state = false;
            return Ok(());
        }
        let leads = matches!(raft.role, Role::Leader(_));
        if leads {
            self.check_leader(raft)?;
        }
        let seen = self.replicas[raft.me];
        let start = if seen.removals == raft.log.removals { seen.last.index } else { 0 };
        self.check_log(raft.me, &raft.log, start)?;
        self.check_commit(raft, seen.commit)?;
        let led = leads.then(|| (raft.term, raft.log.last().index));
        let (last, removals, commit) = (raft.log.last(), raft.log.removals, raft.commit_index);
        self.replicas[raft.me] =
            Observed { epoch, process, has_state: !raft.is_recovering(), last, removals, commit, led };
        Ok(())
    }

    /// Checks election safety, leader append-only, and leader completeness.
    fn check_leader(&mut self, raft: &Raft) -> Result<(), Violation> {
        let (node, term, last) = (raft.me, raft.term, raft.log.last().index);
        let seen = self.replicas[node];
        if let Some((_, end)) = seen.led.filter(|(led, _)| *led == term) {
            return ensure(last >= end, Violation::LeaderTruncated { node, term });
        }
        if !seen.has_state {
            if let Some(other) = self.replicas.iter().position(|replica| replica.has_state) {
                return Err(Violation::BootstrappedOverState { node, other });
            }
            // A new cluster starts a new history.
            let replicas = std::mem::take(&mut self.replicas);
            *self = Self { replicas, ..Self::default() };
        }
        let leader = *self.leaders.entry(term).or_insert((node, seen.epoch));
        ensure(leader == (node, seen.epoch), Violation::TwoLeaders { node, other: leader.0, term })?;
        for (&index, (committed, _, when)) in &self.committed {
            let holds = index <= raft.log.base().index || *when >= term || raft.log.term_at(index) == Some(*committed);
            ensure(holds, Violation::LeaderIncomplete { node, term, index })?;
        }
        Ok(())
    }

    /// Checks log matching: entries with the same index and term are identical, and so are all entries before them.
    fn check_log(&mut self, node: usize, log: &Log, after: u64) -> Result<(), Violation> {
        for index in after.max(log.base().index) + 1..=log.last().index {
            let entry = log.get(index).expect("the index is within the log");
            let previous_term = log.term_at(index - 1).expect("the previous index is within the log or its base");
            let (term, found) = (entry.term, (previous_term, entry.source));
            let known = *self.entries.entry(Position { term, index }).or_insert(found);
            ensure(known == found, Violation::LogMismatch { node, index, term })?;
        }
        Ok(())
    }

    /// Checks state machine safety: all replicas commit the same entry at each index.
    fn check_commit(&mut self, raft: &Raft, after: u64) -> Result<(), Violation> {
        let (node, commit) = (raft.me, raft.commit_index);
        ensure(commit >= after, Violation::CommitDecreased { node, from: after, to: commit })?;
        for index in after.max(raft.log.base().index) + 1..=commit {
            let entry = raft.log.get(index).expect("committed entries are in the log");
            let (term, source, _) = *self.committed.entry(index).or_insert((entry.term, entry.source, raft.term));
            ensure((term, source) == (entry.term, entry.source), Violation::CommitMismatch { node, index })?;
        }
        Ok(())
    }
}
