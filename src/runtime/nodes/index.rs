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
        let position = segment.search(hash, is_match);
        segment.cells[position].value
    }

    /// Returns the value with this hash that `is_match` accepts. If there is none, inserts `value` and returns `None`.
    #[inline]
    pub(super) fn find_or_insert(
        &mut self,
        hash: u32,
        is_match: impl Fn(NonZeroU32) -> bool,
        value: NonZeroU32,
    ) -> Option<NonZeroU32> {
        let segment_index = match self.segment_of(hash) {
            Some(segment_index) => segment_index,
            None => self.create_first_segment(),
        };
        let segment = &mut self.segments[segment_index];
        let position = segment.search(hash, is_match);
        if let Some(found) = segment.cells[position].value {
            return Some(found);
        }

        segment.fill(position, Cell { hash, value: Some(value) });
        if segment.is_full() {
            self.grow(segment_index, hash);
        }
        None
    }

    /// Returns the position of the segment for `hash`, or `None` if the table is empty.
    #[inline]
    fn segment_of(&self, hash: u32) -> Option<usize> {
        self.directory.get(scale(hash, self.directory.len())).map(|&segment_index| segment_index as usize)
    }

    /// Creates the first segment, and returns its position.
    #[cold]
    fn create_first_segment(&mut self) -> usize {
        *self = Self { directory: vec![0], segments: vec![Segment::new(MIN_CELLS, 0, 0)] };
        0
    }

    /// Doubles or splits a full segment, which holds an entry with this hash.
    #[cold]
    fn grow(&mut self, segment_index: usize, hash: u32) {
        let segment = &mut self.segments[segment_index];
        // All hashes in the segment share their first `depth` bits.
        let prefix = hash & !(u32::MAX >> segment.depth);
        let can_split = segment.cells.len() >= SEGMENT_CELLS && segment.depth < MAX_DEPTH;
        if !can_split {
            *segment = segment.doubled(prefix);
            return;
        }

        let upper_prefix = prefix | segment.split_bit();
        let [lower, upper] = segment.halves(prefix);
        *segment = lower;
        let upper_index = self.add_segment(upper, upper_prefix);

        // One half may have received every entry.
        if self.segments[segment_index].is_full() {
            self.grow(segment_index, hash);
        } else if self.segments[upper_index].is_full() {
            self.grow(upper_index, hash);
        }
    }

    /// Adds the upper half of a split segment, and directs the hashes with its `prefix` to it. Returns its position.
    fn add_segment(&mut self, segment: Segment, prefix: u32) -> usize {
        let depth = segment.depth;
        let segment_index = self.segments.len();
        self.segments.push(segment);

        // The directory needs a slot for each prefix of `depth` bits. To add a bit, each slot becomes two.
        if self.directory.len() < (1 << depth) {
            self.directory = self.directory.iter().flat_map(|&slot| [slot, slot]).collect();
        }

        // The slots that share a prefix are adjacent.
        let first_slot = scale(prefix, self.directory.len());
        let slot_count = self.directory.len() >> depth;
        let slots = &mut self.directory[first_slot..first_slot + slot_count];
        slots.fill(u32::try_from(segment_index).expect("`MAX_DEPTH` bounds the segments"));
        segment_index
    }
}

impl Segment {
    /// Creates an empty segment for the hashes that start with the first `depth` bits of `prefix`.
    fn new(cell_count: usize, prefix: u32, depth: u32) -> Self {
        // All segments fill at the same rate, so with equal capacities they would all split at once. The capacity rises
        // with the prefix from 3/8 to 3/4 of the cells, which spreads the splits over each doubling of the table.
        let min_capacity = cell_count / 8 * 3;
        let capacity = min_capacity + scale(prefix, min_capacity);
        Self { cells: vec![Cell::default(); cell_count].into(), depth, spare_capacity: capacity }
    }

    #[inline]
    const fn is_full(&self) -> bool {
        self.spare_capacity == 0
    }

    /// Returns the cells that are in use.
    fn entries(&self) -> impl Iterator<Item = Cell> {
        self.cells.iter().copied().filter(|cell| cell.value.is_some())
    }

    /// Returns the mask of the first bit of a hash after the segment's prefix.
    const fn split_bit(&self) -> u32 {
        1 << (u32::BITS - 1 - self.depth)
    }

    /// Returns a copy of this segment, whose hashes start with `prefix`, with twice as many cells.
    fn doubled(&self, prefix: u32) -> Self {
        let mut doubled = Self::new(2 * self.cells.len(), prefix, self.depth);
        for entry in self.entries() {
            doubled.insert(entry);
        }
        doubled
    }

    /// Divides the entries between two new segments: one for the hashes that continue `prefix` with a 0 bit, and one
    /// for those that continue it with a 1 bit.
    fn halves(&self, prefix: u32) -> [Self; 2] {
        let split_bit = self.split_bit();
        let lower = Self::new(SEGMENT_CELLS, prefix, self.depth + 1);
        let upper = Self::new(SEGMENT_CELLS, prefix | split_bit, self.depth + 1);

        let mut halves = [lower, upper];
        for entry in self.entries() {
            let is_upper = entry.hash & split_bit != 0;
            halves[usize::from(is_upper)].insert(entry);
        }
        halves
    }

    /// Inserts an entry that the segment does not hold yet.
    #[inline]
    fn insert(&mut self, entry: Cell) {
        let free_position = self.search(entry.hash, |_| false);
        self.fill(free_position, entry);
    }

    /// Stores an entry in the free cell at `position`.
    #[inline]
    fn fill(&mut self, position: usize, entry: Cell) {
        self.cells[position] = entry;
        self.spare_capacity -= 1;
    }

    /// Returns the position of the matching cell, or else of the free cell in which the value belongs.
    #[inline]
    fn search(&self, hash: u32, is_match: impl Fn(NonZeroU32) -> bool) -> usize {
        // The first `depth` bits of the hash have selected the segment, and the next bits select a cell.
        let mut position = scale(hash << self.depth, self.cells.len());
        // The loop ends because a segment always has a free cell.
        loop {
            let cell = self.cells[position];
            let Some(value) = cell.value else { return position };
            if cell.hash == hash && is_match(value) {
                return position;
            }
            // The number of cells is a power of two, so the mask wraps the position around.
            position = (position + 1) & (self.cells.len() - 1);
        }
    }
}

/// Maps the range of hashes linearly onto `0..len`. If `len` is a power of two, the result is the hash's first bits.
#[inline]
const fn scale(hash: u32, len: usize) -> usize {
    ((hash as u64 * len as u64) >> u32::BITS) as usize
}
