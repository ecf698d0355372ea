//! A fast path for reads that extend an earlier read's list.
//!
//! If a replica lists elements in the order in which it received them, each of its reads is a prefix of the next. Such
//! a sequence of reads is called a track. An element is present in every read of a track from the first one that
//! returned it, so element states only need to be updated once, when the track ends.

use crate::edn::Ints;

/// The maximum number of concurrent tracks: one for each replica of a large cluster.
const MAX_TRACKS: usize = 128;

/// A sequence of reads in which each list is a prefix of the next.
pub(super) struct Track {
    list: Ints,
    /// For each element ID, the 1-based index of the first read that returned it. Zero or absent if no read did.
    first: Vec<u32>,
    /// The history positions of each read's completion (0-based) and invocation (1-based).
    reads: Vec<(usize, usize)>,
}

impl Track {
    /// Appends a read that extends the track's list, and returns the IDs of the new elements. Returns `None` if an
    /// element has no ID or appears twice.
    fn grow(&mut self, list: &Ints, read: (usize, usize), id: impl Fn(i64) -> Option<usize>) -> Option<Vec<usize>> {
        let number = u32::try_from(self.reads.len() + 1).ok()?;
        let mut new = Vec::new();
        for element in list.iter_from(self.list.len()) {
            let id = id(element)?;
            if self.first.len() <= id {
                self.first.resize(id + 1, 0);
            }
            if self.first[id] != 0 {
                return None;
            }
            self.first[id] = number;
            new.push(id);
        }
        self.list = list.clone();
        self.reads.push(read);
        Some(new)
    }

    /// Returns the 1-based invocation positions of the last read that returned element `id` and the last read that
    /// missed it. Only reads that completed after `invoked`, the position of the add's invocation, are considered.
    pub(super) fn last(&self, invoked: usize, id: usize, latest: &RangeMaxima) -> [usize; 2] {
        let start = self.reads.partition_point(|(end, _)| *end < invoked);
        let end = self.reads.len();
        let first = self.first.get(id).map_or(0, |first| *first as usize);
        let first = if first == 0 { end } else { (first - 1).max(start) };
        [latest.within(first, end), latest.within(start, first)]
    }

    pub(super) fn latest(&self) -> RangeMaxima {
        RangeMaxima::of(self.reads.iter().map(|(_, invoked)| *invoked).collect())
    }
}

/// A sparse table for constant-time range maximum queries. Row `i` holds the maximum of each window of length 2^i.
pub(super) struct RangeMaxima(Vec<Vec<usize>>);

impl RangeMaxima {
    fn of(numbers: Vec<usize>) -> Self {
        let mut rows = vec![numbers];
        let mut length = 1;
        while let Some(row) = rows.last()
            && row.len() > length
        {
            let next = row.iter().zip(&row[length..]).map(|(a, b)| *a.max(b)).collect();
            rows.push(next);
            length *= 2;
        }
        Self(rows)
    }

    /// Returns the maximum over `start..end`, or zero if the range is empty.
    fn within(&self, start: usize, end: usize) -> usize {
        let Some(row) = end.saturating_sub(start).checked_ilog2() else { return 0 };
        let (row, length) = (&self.0[row as usize], 1 << row);
        row[start].max(row[end - length])
    }
}

/// The active tracks, most recently extended first.
#[derive(Default)]
pub(super) struct Tracks(Vec<Track>);

impl Tracks {
    /// Adds a read to the track that it extends, or starts a new track.
    ///
    /// Returns the IDs of the new elements, or `None` if the caller must scan the whole list. Also returns the track
    /// that ended as a result, if any.
    pub(super) fn follow(
        &mut self,
        list: &Ints,
        read: (usize, usize),
        id: impl Fn(i64) -> Option<usize>,
    ) -> (Option<Vec<usize>>, Option<Track>) {
        let before = self.0.iter().enumerate().filter(|(_, track)| list.starts_with(&track.list));
        let before = before.max_by_key(|(at, track)| (track.list.len(), usize::MAX - at)).map(|(at, _)| at);
        let new = Track { list: Ints::default(), first: Vec::new(), reads: Vec::new() };
        let mut track = before.map_or(new, |at| self.0.remove(at));
        let new = track.grow(list, read, id);
        if new.is_none() {
            return (None, (!track.reads.is_empty()).then_some(track));
        }
        self.0.insert(0, track);
        (new, if self.0.len() > MAX_TRACKS { self.0.pop() } else { None })
    }
    pub(super) fn end(&mut self) -> Vec<Track> {
        std::mem::take(&mut self.0)
    }
}
