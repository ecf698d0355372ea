//! Sets of integers, optimized for the common case in which a set holds exactly the integers below some bound.

use std::ops::Range;

/// A set of non-negative integers, stored as ranges.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Intervals {
    /// The lowest integer that is not in the set.
    watermark: u32,
    /// The members above the watermark, as sorted, non-empty ranges that neither overlap nor touch.
    above: Vec<Range<u32>>,
}

impl Intervals {
    /// Returns the set of all integers below `end`.
    pub(crate) const fn below(end: u32) -> Self {
        Self { watermark: end, above: Vec::new() }
    }

    /// Returns the lowest integer that is not in the set.
    pub(crate) const fn watermark(&self) -> u32 {
        self.watermark
    }

    /// Returns the ranges above the watermark.
    pub(crate) fn above(&self) -> &[Range<u32>] {
        &self.above
    }

    /// Returns one more than the highest member, or 0 if the set is empty.
    pub(crate) fn end(&self) -> u32 {
        self.above.last().map_or(self.watermark, |range| range.end)
    }

    /// Returns the highest member below `end`, or 0 if there is none.
    pub(crate) fn last_below(&self, end: u32) -> u32 {
        let range = self.above.iter().rev().find(|range| range.start < end);
        range.map_or(self.watermark, |range| range.end).min(end).saturating_sub(1)
    }

    /// Returns all ranges in ascending order. The first may be empty.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = Range<u32>> + '_ {
        std::iter::once(0..self.watermark).chain(self.above.iter().cloned())
    }

    /// Returns whether the set contains every integer in `range`.
    pub(crate) fn covers(&self, range: &Range<u32>) -> bool {
        range.is_empty()
            || range.end <= self.watermark
            || self.above.iter().any(|held| held.start <= range.start && range.end <= held.end)
    }

    /// Inserts every integer in `range`.
    #[inline]
    pub(crate) fn insert(&mut self, range: Range<u32>) {
        if range.start <= self.watermark && self.above.is_empty() {
            self.watermark = self.watermark.max(range.end);
        } else if range.end > self.watermark && !range.is_empty() {
            self.insert_above(range);
        }
    }

    #[cold]
    fn insert_above(&mut self, range: Range<u32>) {
        if range.start > self.end() {
            return self.above.push(range);
        }
        let first = self.above.partition_point(|held| held.end < range.start);
        let last = self.above.partition_point(|held| held.start <= range.end);
        let mut merged = range;
        if let Some(touched) = self.above.get(first..last).filter(|touched| !touched.is_empty()) {
            merged.start = merged.start.min(touched[0].start);
            merged.end = merged.end.max(touched[touched.len() - 1].end);
        }
        self.above.splice(first..last, [merged]);
        while self.above.first().is_some_and(|lowest| lowest.start <= self.watermark) {
            self.watermark = self.watermark.max(self.above.remove(0).end);
        }
        debug_assert!(self.is_normalized(), "the ranges are sorted and disjoint: {self:?}");
    }

    /// Returns whether `above` satisfies its invariant.
    fn is_normalized(&self) -> bool {
        let previous_ends = std::iter::once(self.watermark).chain(self.above.iter().map(|range| range.end));
        previous_ends.zip(&self.above).all(|(previous_end, range)| previous_end < range.start && !range.is_empty())
    }

    /// Inserts every member of `other`.
    pub(crate) fn merge(&mut self, other: &Self) {
        other.ranges().for_each(|range| self.insert(range));
    }

    /// Returns the ranges within `start..end` that are not in the set.
    pub(crate) fn gaps(&self, start: u32, end: u32) -> impl Iterator<Item = Range<u32>> + '_ {
        let starts = std::iter::once(self.watermark).chain(self.above.iter().map(|range| range.end));
        let ends = self.above.iter().map(|range| range.start).chain(std::iter::once(end));
        starts.zip(ends).map(move |(from, to)| from.max(start)..to.min(end)).filter(|gap| !gap.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const END: u32 = 40;

    fn ranges() -> impl Strategy<Value = Vec<Range<u32>>> {
        prop::collection::vec((0..END, 0..8_u32).prop_map(|(start, length)| start..(start + length).min(END)), 0..16)
    }

    fn of(ranges: &[Range<u32>]) -> (Intervals, BTreeSet<u32>) {
        let mut intervals = Intervals::default();
        for range in ranges {
            intervals.insert(range.clone());
        }
        (intervals, ranges.iter().cloned().flatten().collect())
    }

    proptest! {
        #[test]
        fn intervals_behave_as_a_set_of_integers(ranges in ranges(), more in ranges(), start in 0..END) {
            let (mut intervals, mut set) = of(&ranges);
            let (others, other_set) = of(&more);
            for range in &more {
                prop_assert_eq!(intervals.covers(range), range.clone().all(|number| set.contains(&number)));
            }
            intervals.merge(&others);
            set.extend(other_set);
            prop_assert_eq!(intervals.ranges().flatten().collect::<BTreeSet<_>>(), set.clone());
            prop_assert_eq!(intervals.end(), set.last().map_or(0, |last| last + 1));
            prop_assert_eq!(intervals.last_below(start), set.range(..start).last().copied().unwrap_or_default());
            let missing = (0..=u32::MAX).find(|number| !set.contains(number));
            prop_assert_eq!(Some(intervals.watermark()), missing);
            let missing: Vec<u32> = intervals.gaps(start, END).flatten().collect();
            prop_assert_eq!(missing, (start..END).filter(|number| !set.contains(number)).collect::<Vec<_>>());
        }

        #[test]
        fn equal_sets_have_equal_representations(ranges in ranges()) {
            let mut reversed = ranges.clone();
            reversed.reverse();
            prop_assert_eq!(of(&ranges).0, of(&reversed).0);
        }
    }
}
