//! A *digest* describes a set of operations regardless of order. It is a version vector with exceptions, because an
//! operation can survive even though its predecessors were lost when their node crashed.

use std::ops::Range;

use crate::intervals::Intervals;

/// The index of an origin in this replica's tables, assigned in the order in which origins are discovered.
pub type OriginIndex = u32;

/// The sequence numbers of an origin without operations. No operation has the number 0, but with it, the numbers of an
/// origin without gaps are a single range from 0, which [`Intervals`] stores as one integer.
const NO_NUMBERS: Intervals = Intervals::below(1);

/// A set of operations, stored as the sequence numbers for each origin index. Each origin's numbers include 0, which no
/// operation uses.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Digest(Vec<Intervals>);

impl Digest {
    /// Returns the sequence numbers of one origin.
    pub(super) fn numbers(&self, origin_index: OriginIndex) -> &Intervals {
        static NONE: Intervals = NO_NUMBERS;
        self.0.get(origin_index as usize).unwrap_or(&NONE)
    }

    /// Inserts a range of sequence numbers for one origin.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "see `Log::add_run`")]
    pub(super) fn insert(&mut self, origin_index: OriginIndex, numbers: Range<u32>) {
        let index = origin_index as usize;
        if self.0.len() <= index {
            self.0.resize_with(index + 1, || NO_NUMBERS);
        }
        self.0[index].insert(numbers);
    }

    /// Inserts all operations in `other`.
    pub(super) fn merge(&mut self, other: &Self) {
        for (origin_index, numbers) in other.iter() {
            for range in numbers.ranges() {
                self.insert(origin_index, range);
            }
        }
    }

    /// Removes all operations of an origin.
    pub(super) fn remove_origin(&mut self, origin_index: OriginIndex) {
        if let Some(numbers) = self.0.get_mut(origin_index as usize) {
            *numbers = NO_NUMBERS;
        }
    }

    /// Removes all operations, and keeps the memory.
    pub(super) fn clear(&mut self) {
        for numbers in &mut self.0 {
            numbers.reset_to_below(1);
        }
    }

    /// Returns the number of operations.
    pub(super) fn len(&self) -> usize {
        let ranges = self.0.iter().flat_map(|numbers| numbers.within(1..u32::MAX));
        ranges.map(|range| range.len()).sum()
    }

    /// Returns whether this set contains every operation in `other`.
    pub(super) fn includes(&self, other: &Self) -> bool {
        for (origin_index, other_numbers) in other.iter() {
            let own_numbers = self.numbers(origin_index);
            if !other_numbers.ranges().all(|range| own_numbers.covers(&range)) {
                return false;
            }
        }
        true
    }

    /// Returns each origin index that has operations, with its sequence numbers.
    pub(super) fn iter(&self) -> impl Iterator<Item = (OriginIndex, &Intervals)> {
        let has_operations = |numbers: &Intervals| numbers.end() > NO_NUMBERS.end();
        (0..).zip(&self.0).filter(move |(_, numbers)| has_operations(numbers))
    }
}
