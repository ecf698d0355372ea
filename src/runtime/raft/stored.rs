//! What a replica with a disk stores: its term and vote, the entries of its log, and snapshots, as text.
//!
//! The host stores it before the messages leave that say so.

use std::io::Write as _;

use super::log::{Command, Entry, Position, Source};
use super::{Learner, Raft, Role, Snapshot};
use crate::storage::{Batch, Stored};

/// The first byte of a snapshot, and after [`MARK`] of a record.
const VOTE: u8 = b'v';
const ENTRY: u8 = b'e';
const SNAPSHOT: u8 = b's';

/// How records begin, so that they differ from what the node stores itself: no text has this byte. Until version 0.1.0
/// they began without it.
const MARK: u8 = 0xff;

/// What has been stored besides the log.
#[derive(Debug, Clone, Hash, Default)]
pub(super) struct Latest {
    /// Memory, term, vote, the number of the process, which is greater than those before even if the clock was set
    /// back, and whether it is still learning what it has forgotten.
    ballot: Option<[u64; 5]>,
    /// The epochs of all nodes: a node that forgot them might count a vote that its voter has forgotten;
    /// and the term in which the cluster was bootstrapped.
    epochs: Vec<u64>,
    snapshot: Position,
    /// The buffer for records.
    record: Vec<u8>,
}

impl Latest {
    /// What is on the disk belongs to a cluster that no longer exists: the present state replaces it.
    pub(super) const fn replace_all(&mut self) {
        self.snapshot = Position { term: u64::MAX, index: u64::MAX };
    }
}

/// Begins a record.
fn begin(record: &mut Vec<u8>) {
    record.clear();
    record.push(MARK);
}

fn is_vote(record: &[u8]) -> bool {
    record.first() == Some(&VOTE) && read::<4>(record).is_some()
}

/// The records of the replica without their mark, and those of the node itself.
fn sort_out(stored: &Stored) -> (Vec<&[u8]>, Vec<&[u8]>) {
    let (mut records, mut others) = (Vec::new(), Vec::new());
    let is_entry = |record: &[u8]| record.first() == Some(&ENTRY) && read::<5>(record).is_some();
    let mut are_unmarked = stored.records().take_while(|record| record.first() != Some(&MARK)).any(is_vote);
    for record in stored.records() {
        if let [MARK, marked @ ..] = record {
            are_unmarked = false;
            records.push(marked);
        } else if are_unmarked && (is_vote(record) || is_entry(record)) {
            records.push(record);
        } else {
            others.push(record);
        }
    }
    (records, others)
}

/// Whether a replica can have stored this.
pub(super) fn is_known(stored: &Stored) -> bool {
    let is_snapshot = |state: &Vec<u8>| state.first() == Some(&SNAPSHOT) && read::<2>(state).is_some();
    stored.is_empty()
        || (stored.snapshot.as_ref().is_none_or(is_snapshot)
            && stored.records().any(|record| record.first() == Some(&MARK) || is_vote(record)))
}

fn write(out: &mut Vec<u8>, kind: u8, numbers: &[u64]) {
    out.push(kind);
    write_numbers(out, numbers);
}

/// Appends numbers, each after a space.
fn write_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    for number in numbers {
        write!(out, " {number}").expect("writing to a Vec cannot fail");
    }
}

/// The numbers of a record, and what follows them.
fn read<const N: usize>(record: &[u8]) -> Option<([u64; N], &[u8])> {
    let mut rest = record.get(1..)?;
    let mut numbers = [0; N];
    for place in &mut numbers {
        rest = rest.strip_prefix(b" ")?;
        let end = rest.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(rest.len());
        *place = std::str::from_utf8(&rest[..end]).ok()?.parse().ok()?;
        rest = &rest[end..];
    }
    Some((numbers, rest))
}

impl Raft {
    fn ballot(&self) -> [u64; 5] {
        let vote = self.vote.map_or(0, |vote| u64::from(vote) + 1);
        [self.nodes[self.me].epoch, self.term, vote, self.requests.process, self.is_learning().into()]
    }

    /// Continues from what was stored; returns the records that the node has stored itself.
    ///
    /// Who was still learning goes on: with its vote for the founder, a cluster can begin although nodes are killed.
    pub(super) fn restore(&mut self, stored: &Stored) -> Vec<Vec<u8>> {
        let (records, others) = sort_out(stored);
        let others = others.into_iter().map(<[u8]>::to_vec).collect();
        let mut ballots = records.iter().rev().filter(|record| record.first() == Some(&VOTE));
        let Some((_, rest)) = ballots.find_map(|record| read::<4>(record)) else {
            return others;
        };
        // Version 0.1.0 did not write them.
        let mut rest = rest.split(|byte| *byte == b' ').skip(1);
        let is_learning = rest.next() == Some(b"1");
        let mut next = || std::str::from_utf8(rest.next()?).ok()?.parse().ok();
        for node in &mut self.nodes {
            node.epoch = next().unwrap_or_default();
        }
        self.first_term = next().unwrap_or_default();
        let known = stored.snapshot.as_deref().and_then(|snapshot| {
            let ([index, term], rest) = read(snapshot)?;
            let text = std::str::from_utf8(rest.strip_prefix(b"\n")?).ok()?;
            Some(Snapshot::new(Position { term, index }, text.to_owned()))
        });
        if let Some(snapshot) = known {
            self.log.reset(snapshot.at);
            self.commit = snapshot.at.index;
            self.matched = self.commit;
            self.stored.snapshot = snapshot.at;
            self.snapshot = snapshot;
        }
        for record in records {
            if let Some(([epoch, term, vote, process], _)) = read(record).filter(|_| record[0] == VOTE) {
                self.requests.follow(process);
                self.nodes[self.me].epoch = epoch;
                self.term = term;
                self.vote = vote.checked_sub(1).and_then(|vote| u32::try_from(vote).ok());
            } else if let Some(([index, term, node, process, number], text)) = read(record) {
                let source = Source { node: u32::try_from(node).unwrap_or(u32::MAX), process, number };
                self.log.truncate(index);
                let command = Command::Text(text.strip_prefix(b" ").unwrap_or_default());
                self.log.push(Entry { term, source, command });
            }
        }
        self.log.stored = self.log.last().index;
        let founding = self.vote.map(|_| self.term);
        self.role =
            if is_learning { Role::Learner(Learner::resumed(self.nodes.len(), founding)) } else { Role::Follower };
        self.nodes[self.me].is_learning = is_learning;
        others
    }

    /// Stores what has changed. A snapshot replaces everything, so the records that the node has stored itself follow
    /// it.
    pub(super) fn store(&mut self, batch: &mut Batch, others: &[Vec<u8>]) {
        let mut record = std::mem::take(&mut self.stored.record);
        if self.stored.snapshot != self.snapshot.at {
            self.stored.snapshot = self.snapshot.at;
            let mut state = Vec::with_capacity(self.snapshot.text.len() + 64);
            write(&mut state, SNAPSHOT, &[self.snapshot.at.index, self.snapshot.at.term]);
            state.push(b'\n');
            state.extend_from_slice(self.snapshot.text.as_bytes());
            batch.replace(state);
            for other in others {
                batch.push(other);
            }
            self.log.stored = self.snapshot.at.index;
            self.stored.ballot = None;
        }
        let epochs = self.nodes.iter().map(|node| node.epoch).chain([self.first_term]);
        if self.stored.ballot != Some(self.ballot()) || !epochs.clone().eq(self.stored.epochs.iter().copied()) {
            self.stored.epochs.clear();
            self.stored.epochs.extend(epochs);
            self.stored.ballot = Some(self.ballot());
            begin(&mut record);
            write(&mut record, VOTE, &self.ballot());
            write_numbers(&mut record, &self.stored.epochs);
            batch.push(&record);
        }
        for index in self.log.stored + 1..=self.log.last().index {
            let Some(Entry { term, source, command }) = self.log.get(index) else { continue };
            begin(&mut record);
            write(&mut record, ENTRY, &[index, term, source.node.into(), source.process, source.number]);
            record.push(b' ');
            command.write(&mut record);
            batch.push(&record);
        }
        self.log.stored = self.log.last().index;
        record.clear();
        self.stored.record = record;
    }
}
