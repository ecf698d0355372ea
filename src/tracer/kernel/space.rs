//! Tracks which parts of a file have space on the disk. A full disk refuses only the calls that need more.
//!
//! The real file system is not asked, because its answer differs between machines.

use std::collections::BTreeMap;
use std::ops::Range;

use super::unsynced::PAGE;

/// A set of offsets, as a map from the start to the end of each range. No two ranges overlap or touch.
#[derive(Debug, Default)]
struct Ranges(BTreeMap<u64, u64>);

impl Ranges {
    /// Returns the first range that ends after `offset`.
    fn next(&self, offset: u64) -> Option<Range<u64>> {
        let around = self.0.range(..=offset).next_back().filter(|(_, end)| **end > offset);
        around.or_else(|| self.0.range(offset..).next()).map(|(start, end)| *start..*end)
    }

    /// Adds a range, and merges it with the ranges that it overlaps or touches.
    fn insert(&mut self, mut range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        // Starting one offset earlier also finds a range that ends where this one starts.
        while let Some(found) = self.next(range.start.saturating_sub(1))
            && found.start <= range.end
        {
            self.0.remove(&found.start);
            range = range.start.min(found.start)..range.end.max(found.end);
        }
        self.0.insert(range.start, range.end);
    }

    /// Removes a range. The ranges that it overlaps keep their parts before and after it.
    fn remove(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        while let Some(found) = self.next(range.start)
            && found.start < range.end
        {
            self.0.remove(&found.start);
            self.insert(found.start..range.start);
            self.insert(range.end..found.end);
        }
    }
}

const fn round_down(offset: u64) -> u64 {
    offset / PAGE * PAGE
}

const fn round_up(offset: u64) -> u64 {
    round_down(offset.saturating_add(PAGE - 1))
}

/// The effect of a call on the space of a file.
#[derive(Debug, Clone)]
pub(crate) enum Allocation {
    Write(Range<u64>),
    /// The file gets this length.
    Resize(u64),
    Reserve(Range<u64>),
    PunchHole(Range<u64>),
    /// The contents from this offset on move to other offsets.
    Shift(u64),
}

/// The space of a file. A byte has space if it is reserved, or if it is within the file and not in a hole.
///
/// The rest of the last block does not count, so that a full disk also affects a program that appends little.
#[derive(Debug, Default)]
pub(crate) struct Space {
    reserved: Ranges,
    holes: Ranges,
}

impl Space {
    /// Records a successful call on a file that had `length` bytes before.
    ///
    /// Space is counted in pages. A call allocates every page that it touches, but frees only the pages that it covers
    /// completely. The pages that it skips beyond the end of the file become a hole.
    pub(crate) fn apply(&mut self, allocation: &Allocation, length: u64) {
        match *allocation {
            Allocation::Write(Range { start, end }) => {
                self.holes.insert(round_up(length)..round_down(start));
                self.holes.remove(round_down(start)..round_up(end));
            }
            Allocation::Resize(end) if end > length => self.holes.insert(round_up(length)..round_up(end)),
            Allocation::Resize(end) | Allocation::Shift(end) => {
                self.holes.remove(round_up(end)..u64::MAX);
                self.reserved.remove(round_up(end)..u64::MAX);
            }
            Allocation::Reserve(Range { start, end }) => {
                self.holes.insert(round_up(length)..round_down(start));
                self.reserved.insert(round_down(start)..round_up(end));
            }
            Allocation::PunchHole(Range { start, end }) => {
                self.holes.insert(round_up(start)..round_down(end));
                self.reserved.remove(round_up(start)..round_down(end));
            }
        }
    }

    /// Assumes that all holes have been filled, after a change whose place is unknown.
    pub(crate) fn fill_holes(&mut self) {
        self.holes = Ranges::default();
    }

    /// Returns the first offset at or after `offset` for which no disk space is allocated, in a file of `length` bytes.
    /// Both written data and ranges reserved by `fallocate` count as allocated.
    pub(crate) fn end(&self, mut offset: u64, length: u64) -> u64 {
        loop {
            // Skip the written data and the reserved space in turn, until neither continues.
            let data_end = self.holes.next(offset).map_or(length, |hole| hole.start.min(length));
            offset = offset.max(data_end);
            match self.reserved.next(offset) {
                Some(reserved) if reserved.start <= offset => offset = reserved.end,
                _ => return offset,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_space_of_a_file_agrees_with_a_list_of_its_blocks(
            calls in prop::collection::vec((0..4, 0..10_usize, 1..5_usize), 0..20),
        ) {
            let (mut space, mut blocks, mut length) = (Space::default(), [false; 16], 0);
            let offset = |block: usize| block as u64 * PAGE;
            for (kind, start, count) in calls {
                let (end, range) = (start + count, offset(start)..offset(start + count));
                let (allocation, changed, has_space, new_length) = match kind {
                    0 => (Allocation::Write(range), start..end, true, length.max(end)),
                    1 => (Allocation::Reserve(range), start..end, true, length),
                    2 => (Allocation::PunchHole(range), start..end, false, length),
                    _ => (Allocation::Resize(range.start), if start > length { 0..0 } else { start..16 }, false, start),
                };
                space.apply(&allocation, offset(length));
                blocks[changed].fill(has_space);
                length = new_length;
                for from in 0..blocks.len() {
                    let expected = (from..blocks.len()).find(|block| !blocks[*block]).map(offset);
                    prop_assert_eq!(Some(space.end(offset(from), offset(length))), expected);
                }
            }
        }
    }
}
