//! The safety properties of Raft (figure 3 of the paper), checked after every step of a simulated cluster.
//!
//! Each step costs as much as the log has grown. An entry is compared by the term and the source of its command, which
//! determine its text.

use std::collections::BTreeMap;

use super::{Log, Position, Raft, Role, Source};

/// What all replicas together have shown so far.
#[derive(Debug, Clone, Hash, Default)]
pub struct Invariants {
    replicas: Vec<Seen>,
    /// The leader of each term, with its epoch.
    leaders: BTreeMap<u64, (usize, u64)>,
    /// The term before each entry, and its source.
    entries: BTreeMap<Position, (u64, Source)>,
    /// The term and source of each committed entry, by index, and the term in which it was seen to be committed. There
    /// may be gaps: a snapshot can replace entries within the step that commits them.
    committed: BTreeMap<u64, (u64, Source, u64)>,
}

/// A replica at its latest step.
#[derive(Debug, Clone, Copy, Hash, Default)]
struct Seen {
    epoch: u64,
    process: u64,
    has_state: bool,
    last: Position,
    removals: u64,
    commit: u64,
    /// The term in which it was the leader, and the end of its log.
    led: Option<(u64, u64)>,
}

fn demand(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}

impl Invariants {
    /// Checks a replica after a step.
    ///
    /// # Errors
    /// A property does not hold; the text says which.
    pub fn check(&mut self, raft: &Raft) -> Result<(), String> {
        self.replicas.resize(raft.nodes.len(), Seen::default());
        let (epoch, process) = (raft.nodes[raft.me].epoch, raft.requests.process);
        let before = self.replicas[raft.me];
        if before.process != process {
            let has_state = before.has_state && before.epoch == epoch;
            self.replicas[raft.me] = Seen { epoch, process, has_state, ..Seen::default() };
        }
        if raft.is_learning() {
            // It has no say, and may have received entries of a cluster that has lost everything.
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
        let (last, removals, commit) = (raft.log.last(), raft.log.removals, raft.commit);
        self.replicas[raft.me] = Seen { epoch, process, has_state: !raft.is_learning(), last, removals, commit, led };
        Ok(())
    }

    /// Election safety, that leaders only append, and leader completeness.
    fn check_leader(&mut self, raft: &Raft) -> Result<(), String> {
        let (me, term, last) = (raft.me, raft.term, raft.log.last().index);
        let seen = self.replicas[me];
        if let Some((_, end)) = seen.led.filter(|(led, _)| *led == term) {
            return demand(last >= end, || format!("n{me} removed entries of its log as the leader of term {term}"));
        }
        if !seen.has_state {
            let other = self.replicas.iter().position(|replica| replica.has_state);
            demand(other.is_none(), || format!("n{me} bootstrapped a cluster although n{other:?} has state"))?;
            let replicas = std::mem::take(&mut self.replicas);
            *self = Self { replicas, ..Self::default() };
        }
        let leader = *self.leaders.entry(term).or_insert((me, seen.epoch));
        demand(leader == (me, seen.epoch), || format!("n{me} and n{} both lead term {term}", leader.0))?;
        for (&index, (committed, _, when)) in &self.committed {
            let holds = index <= raft.log.base().index || *when >= term || raft.log.term_at(index) == Some(*committed);
            demand(holds, || format!("n{me} leads term {term} without entry {index}, which is committed"))?;
        }
        Ok(())
    }

    /// Log matching: entries of the same index and term are the same, and so are those before them.
    fn check_log(&mut self, me: usize, log: &Log, after: u64) -> Result<(), String> {
        for index in after.max(log.base().index) + 1..=log.last().index {
            let Some(entry) = log.get(index) else { continue };
            let (term, found) = (entry.term, (log.term_at(index - 1).unwrap_or_default(), entry.source));
            let known = *self.entries.entry(Position { term, index }).or_insert(found);
            demand(known == found, || format!("n{me} has another entry {index} of term {term} than others"))?;
        }
        Ok(())
    }

    /// State machine safety: all replicas apply the same entries.
    fn check_commit(&mut self, raft: &Raft, after: u64) -> Result<(), String> {
        let (me, commit) = (raft.me, raft.commit);
        demand(commit >= after, || format!("n{me} goes back from commit index {after} to {commit}"))?;
        for index in after.max(raft.log.base().index) + 1..=commit {
            let Some(entry) = raft.log.get(index) else { continue };
            let (term, source, _) = *self.committed.entry(index).or_insert((entry.term, entry.source, raft.term));
            let is_same = (term, source) == (entry.term, entry.source);
            demand(is_same, || format!("n{me} commits another entry {index} than others"))?;
        }
        Ok(())
    }
}
