//! A hash table that grows in small steps, so that no insert pays for all the entries that came before it.
//!
//! This is extendible hashing (Fagin et al. 1979). The first bits of a hash select a *segment* through a directory, and
//! the bits after them select a cell in that segment, from which the search probes linearly. A full segment splits in
//! two, and the other segments stay as they are.

#[cfg(test)]
mod tests;

use std::num::NonZeroU32;

/// The number of cells in a new table. Its only segment doubles until it has [`SEGMENT_CELLS`].
const MIN_CELLS: usize = 64;

/// The number of cells in a segment, which bounds the work of an insert. A segment takes 32 KiB.
const SEGMENT_CELLS: usize = 1 << 12;

/// The most bits of a hash that select a segment. The remaining bits are just enough to select a cell. Only colliding
/// hashes or a billion entries fill a segment of this depth, which then doubles instead of splitting.
const MAX_DEPTH: u32 = u32::BITS - SEGMENT_CELLS.ilog2();

/// A table of 32-bit values, which are found by a 32-bit hash. Several values may share a hash. The first bits of the
/// hashes must be evenly distributed.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// For each prefix of a hash, the position of its segment in `segments`. The length is 0 or a power of two.
    directory: Vec<u32>,
    segments: Vec<Segment>,
}

/// The entries whose hashes start with the same `depth` bits.
#[derive(Debug)]
struct Segment {
    /// The length is a power of two. At least one cell is free.
    cells: Box<[Cell]>,
    depth: u32,
    /// The number of further entries at which the segment grows. Never 0 between inserts.
    spare_capacity: usize,
}

#[derive(Debug, Clone, Copy, Default)]
struct Cell {
    hash: u32,
    /// `None` if the cell is free.
    value: Option<NonZeroU32>,
}

impl Index {
    /// Returns the value with this hash that `is_match` accepts.
    #[inline]
    pub(super) fn find(&self, hash: u32, is_match: impl Fn(NonZeroU32) -> bool) -> Option<NonZeroU32> {
        let segment = &self.segments[self.segment_of(hash)?];
        segment.cells[segment.search(hash, is_match)].value
    }

    /// Like [`find`](Self::find), but inserts `value` if it returns `None`.
    #[inline]
    pub(super) fn find_or_insert(
        &mut self,
        hash: u32,
        is_match: impl Fn(NonZeroU32) -> bool,
        value: NonZeroU32,
    ) -> Option<NonZeroU32> {
        let number = self.segment_of(hash).unwrap_or_else(|| self.start());
        let segment = &mut self.segments[number];
        let at = segment.search(hash, is_match);
        let found = segment.cells[at].value;
        if found.is_none() {
            segment.fill(at, Cell { hash, value: Some(value) });
            if segment.spare_capacity == 0 {
                self.grow(number, hash);
            }
        }
        found
    }

    /// Returns the position of the segment for `hash`, or `None` if the table is empty.
    #[inline]
    fn segment_of(&self, hash: u32) -> Option<usize> {
        self.directory.get(scale(hash, self.directory.len())).map(|number| *number as usize)
    }

    /// Creates the first segment, and returns its position.
    #[cold]
    fn start(&mut self) -> usize {
        *self = Self { directory: vec![0], segments: vec![Segment::new(MIN_CELLS, 0, 0)] };
        0
    }

    /// Doubles or splits the full segment at position `number`, which holds an entry with this hash.
    #[cold]
    fn grow(&mut self, number: usize, hash: u32) {
        let Segment { cells, depth, .. } = &mut self.segments[number];
        let (cells, depth) = (std::mem::take(cells), *depth);
        let (prefix, next_bit) = (hash & !(u32::MAX >> depth), 1 << (u32::BITS - 1 - depth));
        let entries = cells.iter().copied().filter(|cell| cell.value.is_some());
        if cells.len() < SEGMENT_CELLS || depth == MAX_DEPTH {
            let mut larger = Segment::new(2 * cells.len(), prefix, depth);
            entries.for_each(|cell| larger.insert(cell));
            self.segments[number] = larger;
            return;
        }
        let mut halves = [prefix, prefix | next_bit].map(|prefix| Segment::new(SEGMENT_CELLS, prefix, depth + 1));
        entries.for_each(|cell| halves[usize::from(cell.hash & next_bit != 0)].insert(cell));
        let ([lower, upper], next) = (halves, self.segments.len());
        self.segments[number] = lower;
        self.segments.push(upper);
        if self.directory.len() == 1 << depth {
            self.directory = self.directory.iter().flat_map(|number| [*number; 2]).collect();
        }
        let (start, count) = (scale(prefix | next_bit, self.directory.len()), self.directory.len() >> (depth + 1));
        self.directory[start..start + count].fill(u32::try_from(next).expect("`MAX_DEPTH` bounds the segments"));
        // One half may have received every entry.
        if let Some(full) = [number, next].into_iter().find(|half| self.segments[*half].spare_capacity == 0) {
            self.grow(full, hash);
        }
    }
}

impl Segment {
    /// Creates an empty segment for the hashes that start with the first `depth` bits of `prefix`.
    fn new(cells: usize, prefix: u32, depth: u32) -> Self {
        // All segments fill at the same rate, so with equal capacities they would all split at once. The capacity rises
        // with the prefix from 3/8 to 3/4 of the cells, which spreads the splits over each doubling of the table.
        let lowest = cells / 8 * 3;
        Self { cells: vec![Cell::default(); cells].into(), depth, spare_capacity: lowest + scale(prefix, lowest) }
    }

    /// Inserts an entry that the segment does not hold yet.
    #[inline]
    fn insert(&mut self, entry: Cell) {
        self.fill(self.search(entry.hash, |_| false), entry);
    }

    /// Stores an entry in the free cell at position `at`.
    #[inline]
    fn fill(&mut self, at: usize, entry: Cell) {
        self.cells[at] = entry;
        self.spare_capacity -= 1;
    }

    /// Returns the position of the matching cell, or else of the free cell in which the value belongs.
    #[inline]
    fn search(&self, hash: u32, is_match: impl Fn(NonZeroU32) -> bool) -> usize {
        let mut at = scale(hash << self.depth, self.cells.len());
        loop {
            let cell = self.cells[at];
            if cell.value.is_none_or(|value| cell.hash == hash && is_match(value)) {
                return at;
            }
            at = (at + 1) & (self.cells.len() - 1);
        }
    }
}

/// Maps the range of hashes linearly onto `0..len`. If `len` is a power of two, the result is the hash's first bits.
#[inline]
const fn scale(hash: u32, len: usize) -> usize {
    ((hash as u64 * len as u64) >> u32::BITS) as usize
}
