//! Persistence for a replica with a disk. The term, vote, log entries and snapshots are stored as text.
//!
//! The host writes each step's records to disk before it sends that step's messages.

use std::io::Write as _;

use super::log::{Command, Entry, Position, Snapshot, Source};
use super::replica::Raft;
use super::role::{Recovery, Role};
use crate::storage::{Batch, Stored};

/// Type tags. The tag is the first byte of a snapshot, and follows [`MARK`] in a record.
const VOTE: u8 = b'v';
const ENTRY: u8 = b'e';
const SNAPSHOT: u8 = b's';

/// The first byte of every Raft record. It never occurs in UTF-8, which distinguishes Raft's records from the node's
/// own. Records written by version 0.1.0 or earlier lack this byte.
const MARK: u8 = 0xff;

/// Starts a new record in the buffer.
fn begin(record: &mut Vec<u8>) {
    record.clear();
    record.push(MARK);
}

fn is_vote(record: &[u8]) -> bool {
    record.first() == Some(&VOTE) && read::<4>(record).is_some()
}

/// Splits the stored records into Raft's records, with the mark removed, and the node's own records.
fn split_records(stored: &Stored) -> (Vec<&[u8]>, Vec<&[u8]>) {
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

/// Returns whether a Raft replica could have written this data.
pub(super) fn is_raft_data(stored: &Stored) -> bool {
    let is_snapshot = |state: &Vec<u8>| state.first() == Some(&SNAPSHOT) && read::<2>(state).is_some();
    stored.is_empty()
        || (stored.snapshot.as_ref().is_none_or(is_snapshot)
            && stored.records().any(|record| record.first() == Some(&MARK) || is_vote(record)))
}

fn write(out: &mut Vec<u8>, kind: u8, numbers: &[u64]) {
    out.push(kind);
    write_numbers(out, numbers);
}

/// Appends numbers, each preceded by a space.
fn write_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    for number in numbers {
        write!(out, " {number}").expect("writing to a Vec cannot fail");
    }
}

/// Parses the first `N` numbers of a record, and returns them with the remaining bytes.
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
    fn hard_state(&self) -> [u64; 5] {
        let vote = self.voted_for.map_or(0, |vote| u64::from(vote) + 1);
        [self.members[self.me].epoch, self.term, vote, self.requests.process, self.is_recovering().into()]
    }

    /// Restores the replica from disk, and returns the records that the node stored itself.
    ///
    /// A replica that was recovering resumes recovery. It keeps its bootstrap vote, so a cluster can be bootstrapped
    /// even while nodes are being killed.
    pub(super) fn restore(&mut self, stored: &Stored) -> Vec<Vec<u8>> {
        let (records, others) = split_records(stored);
        let others = others.into_iter().map(<[u8]>::to_vec).collect();
        let mut hard_states = records.iter().rev().filter(|record| record.first() == Some(&VOTE));
        let Some((_, rest)) = hard_states.find_map(|record| read::<4>(record)) else {
            return others;
        };
        // Version 0.1.0 did not write the remaining fields, so they may be missing.
        let mut rest = rest.split(|byte| *byte == b' ').skip(1);
        let is_recovering = rest.next() == Some(b"1");
        let mut next = || std::str::from_utf8(rest.next()?).ok()?.parse().ok();
        for node in &mut self.members {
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
            self.commit_index = snapshot.at.index;
            self.match_index = self.commit_index;
            self.persisted.snapshot = snapshot.at;
            self.snapshot = snapshot;
        }
        for record in records {
            if let Some(([epoch, term, vote, process], _)) = read(record).filter(|_| record[0] == VOTE) {
                self.requests.advance_past(process);
                self.members[self.me].epoch = epoch;
                self.term = term;
                self.voted_for = vote.checked_sub(1).and_then(|vote| u32::try_from(vote).ok());
            } else if let Some(([index, term, node, process, number], text)) = read(record) {
                let source = Source { node: u32::try_from(node).unwrap_or(u32::MAX), process, number };
                self.log.truncate(index);
                let command = Command::Text(text.strip_prefix(b" ").unwrap_or_default());
                self.log.push(Entry { term, source, command });
            }
        }
        self.log.stored = self.log.last().index;
        let bootstrap_term = self.voted_for.map(|_| self.term);
        self.role = if is_recovering {
            Role::Recovering(Recovery::resumed(self.members.len(), bootstrap_term))
        } else {
            Role::Follower
        };
        self.members[self.me].is_recovering = is_recovering;
        others
    }

    /// Adds the changes made since the last call to `batch`. A snapshot replaces everything on disk, so the node's own
    /// records (`others`) are written again after a snapshot.
    pub(super) fn store(&mut self, batch: &mut Batch, others: &[Vec<u8>]) {
        let mut record = std::mem::take(&mut self.persisted.record);
        if self.persisted.snapshot != self.snapshot.at {
            self.persisted.snapshot = self.snapshot.at;
            let mut state = Vec::with_capacity(self.snapshot.text.len() + 64);
            write(&mut state, SNAPSHOT, &[self.snapshot.at.index, self.snapshot.at.term]);
            state.push(b'\n');
            state.extend_from_slice(self.snapshot.text.as_bytes());
            batch.replace(state);
            for other in others {
                batch.push(other);
            }
            self.log.stored = self.snapshot.at.index;
            self.persisted.hard_state = None;
        }
        let epochs = self.members.iter().map(|node| node.epoch).chain([self.first_term]);
        if self.persisted.hard_state != Some(self.hard_state())
            || !epochs.clone().eq(self.persisted.epochs.iter().copied())
        {
            self.persisted.epochs.clear();
            self.persisted.epochs.extend(epochs);
            self.persisted.hard_state = Some(self.hard_state());
            begin(&mut record);
            write(&mut record, VOTE, &self.hard_state());
            write_numbers(&mut record, &self.persisted.epochs);
            batch.push(&record);
        }
        for index in self.log.stored + 1..=self.log.last().index {
            let Entry { term, source, command } = self.log.get(index).expect("unpersisted entries are in the log");
            begin(&mut record);
            write(&mut record, ENTRY, &[index, term, source.node.into(), source.process, source.number]);
            record.push(b' ');
            command.write(&mut record);
            batch.push(&record);
        }
        self.log.stored = self.log.last().index;
        record.clear();
        self.persisted.record = record;
    }
}
