//! A fast path for reads that extend an earlier read's list.
//!
//! If a replica lists elements in the order in which it received them, each of its reads is a prefix of the next. Such
//! a sequence of reads is called a track. An element is present in every read of a track from the first one that
//! returned it, so element states only need to be updated once, when the track ends.

use std::cmp::Reverse;
use std::ops::Range;

use super::MaybePosition;
use crate::check::interner::Interner;
use crate::edn::Ints;

/// The maximum number of concurrent tracks: one for each replica of a large cluster.
const MAX_TRACKS: usize = 128;

/// Marks an element that no read of a track returned. It is greater than the index of any read.
const UNREAD: u32 = u32::MAX;

/// The history positions of a read.
#[derive(Clone, Copy)]
pub(super) struct TrackedRead {
    pub(super) invocation: usize,
    pub(super) completion: usize,
}

/// A sequence of reads in which each list is a prefix of the next.
#[derive(Default)]
pub(super) struct Track {
    list: Ints,
    /// For each element ID, the index of the first read that returned it. [`UNREAD`] or absent if no read did.
    first_reads: Vec<u32>,
    /// The reads, in completion order.
    reads: Vec<TrackedRead>,
}

/// The indices of the reads in a track that missed an element, and of those that returned it.
pub(super) struct ReadsByPresence {
    pub(super) absent: Range<usize>,
    pub(super) present: Range<usize>,
}

impl Track {
    /// Appends a read that extends the track's list, and returns the IDs of the new elements. Returns `None` if an
    /// element has no ID or appears twice. The track must then end, because it has marked some elements as read.
    fn grow(&mut self, list: &Ints, read: TrackedRead, ids: &Interner) -> Option<Vec<usize>> {
        let read_index = u32::try_from(self.reads.len()).ok()?;
        let mut new_ids = Vec::new();
        for element in list.iter_from(self.list.len()) {
            let id = ids.id_of_int(element)?;
            if self.first_reads.len() <= id {
                self.first_reads.resize(id + 1, UNREAD);
            }
            if self.first_reads[id] != UNREAD {
                return None;
            }
            self.first_reads[id] = read_index;
            new_ids.push(id);
        }

        self.list = list.clone();
        self.reads.push(read);
        Some(new_ids)
    }

    /// Splits the reads by whether they returned element `id`. Only reads that completed after the position
    /// `add_invocation` are considered.
    #[inline]
    pub(super) fn split_reads(&self, id: usize, add_invocation: usize) -> ReadsByPresence {
        let start = self.reads.partition_point(|read| read.completion < add_invocation);
        let end = self.reads.len();
        let first_present = match self.first_reads.get(id) {
            None | Some(&UNREAD) => end,
            Some(&first_read) => start.max(first_read as usize),
        };
        ReadsByPresence { absent: start..first_present, present: first_present..end }
    }

    /// Builds a table that finds the latest invocation in any range of the reads.
    pub(super) fn invocation_maxima(&self) -> RangeMaxima {
        RangeMaxima::of(self.reads.iter().map(|read| MaybePosition::at(read.invocation)).collect())
    }
}

/// A sparse table for constant-time range maximum queries.
pub(super) struct RangeMaxima {
    /// Row `i` holds the maximum of each window of length 2^i.
    rows: Vec<Vec<MaybePosition>>,
}

impl RangeMaxima {
    /// Builds a sparse table in which `rows[i][j]` is the maximum of the 2^i positions from index `j` on. Each row is
    /// computed from pairs of adjacent windows in the previous row.
    fn of(positions: Vec<MaybePosition>) -> Self {
        let mut rows = vec![positions];
        let mut window = 1;
        while let Some(row) = rows.last()
            && row.len() > window
        {
            let next_row = row.iter().zip(&row[window..]).map(|(left, right)| *left.max(right)).collect();
            rows.push(next_row);
            window *= 2;
        }
        Self { rows }
    }

    /// Returns the maximum over `range`, or never if the range is empty.
    pub(super) fn max_within(&self, range: Range<usize>) -> MaybePosition {
        let Some(level) = range.len().checked_ilog2() else { return MaybePosition::NEVER };
        // Two windows, which may overlap, cover the range.
        let row = &self.rows[level as usize];
        let window = 1 << level;
        row[range.start].max(row[range.end - window])
    }
}

/// The tracks that a read may still extend.
#[derive(Default)]
pub(super) struct Tracks {
    /// The most recently extended track comes first.
    active: Vec<Track>,
}

/// The result of offering a read to the tracks.
pub(super) struct TrackUpdate {
    /// The IDs of the new elements, or `None` if the caller must scan the whole list.
    pub(super) new_ids: Option<Vec<usize>>,
    /// The track that ended as a result.
    pub(super) ended: Option<Track>,
}

impl Tracks {
    /// Appends a read to the track whose list is the longest prefix of `list`, or else to a new track.
    ///
    /// The result has the IDs of the elements that the read adds to the track. If the read has an unknown or repeated
    /// element, there are no IDs, and the track ends. If there are too many tracks, the least recently extended one
    /// ends. An ended track is returned so that the caller can apply its reads.
    pub(super) fn follow(&mut self, list: &Ints, read: TrackedRead, ids: &Interner) -> TrackUpdate {
        let mut track = match self.longest_prefix(list) {
            Some(index) => self.active.remove(index),
            None => Track::default(),
        };
        let Some(new_ids) = track.grow(list, read, ids) else {
            let ended = if track.reads.is_empty() { None } else { Some(track) };
            return TrackUpdate { new_ids: None, ended };
        };

        self.active.insert(0, track);
        let ended = if self.active.len() > MAX_TRACKS { self.active.pop() } else { None };
        TrackUpdate { new_ids: Some(new_ids), ended }
    }

    /// Returns the index of the first track among those that hold the longest prefix of `list`.
    fn longest_prefix(&self, list: &Ints) -> Option<usize> {
        let prefixes = self.active.iter().enumerate().filter(|(_, track)| list.starts_with(&track.list));
        prefixes.min_by_key(|(_, track)| Reverse(track.list.len())).map(|(index, _)| index)
    }

    /// Ends all tracks, and returns them.
    pub(super) fn end(&mut self) -> Vec<Track> {
        std::mem::take(&mut self.active)
    }
}
