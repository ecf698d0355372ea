//! Lists of integers that share common prefixes.
//!
//! Successive reads of a growing replica share their leading blocks of elements. A history's memory use therefore grows
//! with the number of changes rather than with the total length of the reads.

use std::fmt;
use std::sync::Arc;

/// The number of elements in a full block. Larger blocks need more copying while they fill, and smaller blocks need
/// more pointers.
const BLOCK: usize = 256;

type Block = Arc<[i64]>;

/// A list of integers that is cheap to clone and to extend by a few elements.
#[derive(Clone, Default)]
pub struct Ints {
    /// Blocks of exactly [`BLOCK`] elements.
    full: Option<Arc<Vec<Block>>>,
    /// The last, partial block, which has fewer than [`BLOCK`] elements.
    rest: Block,
}

impl Ints {
    pub(super) fn from_slice(elements: &[i64]) -> Self {
        if elements.len() < BLOCK {
            return Self { full: None, rest: elements.into() };
        }
        Self::default().with(0, elements)
    }

    #[inline]
    fn full(&self) -> &[Block] {
        self.full.as_ref().map_or(&[], |blocks| blocks.as_slice())
    }

    /// Returns the number of elements.
    #[inline]
    pub fn len(&self) -> usize {
        self.full().len() * BLOCK + self.rest.len()
    }

    /// Returns whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty() && self.full().is_empty()
    }

    fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.full().iter().chain(std::iter::once(&self.rest))
    }

    /// Iterates over the elements from index `start` on.
    pub fn iter_from(&self, start: usize) -> Iter<'_> {
        let start = start.min(self.len());
        let left = self.len() - start;
        let offset = start % BLOCK;
        match &self.full()[start / BLOCK..] {
            [first, later @ ..] => {
                Iter { current: first[offset..].iter(), full: later.iter(), rest: self.rest.iter(), left }
            }
            [] => Iter { current: self.rest[offset..].iter(), full: [].iter(), rest: [].iter(), left },
        }
    }

    /// Iterates over all elements.
    pub fn iter(&self) -> Iter<'_> {
        self.iter_from(0)
    }

    /// Returns a list that consists of the first `keep` elements of this list, followed by `more`.
    pub fn with(&self, keep: usize, more: &[i64]) -> Self {
        let keep = keep.min(self.len());
        if keep == self.len() && more.is_empty() {
            return self.clone();
        }

        // Whole blocks are shared. The other elements are copied, and divided into new blocks.
        let shared_blocks = &self.full()[..keep / BLOCK];
        let cut_block = self.full().get(shared_blocks.len()).unwrap_or(&self.rest);
        let tail = [&cut_block[..keep % BLOCK], more].concat();
        let (new_blocks, rest) = tail.as_chunks::<BLOCK>();
        let rest = Block::from(rest);

        let has_same_full_blocks = shared_blocks.len() == self.full().len() && tail.len() < BLOCK;
        if has_same_full_blocks {
            return Self { full: self.full.clone(), rest };
        }
        let new_blocks = new_blocks.iter().map(|block| Block::from(block.as_slice()));
        let blocks: Vec<Block> = shared_blocks.iter().cloned().chain(new_blocks).collect();
        let full = if blocks.is_empty() { None } else { Some(Arc::new(blocks)) };
        Self { full, rest }
    }

    /// Returns whether this list begins with `start`. Shared blocks are skipped without comparing their elements.
    pub fn starts_with(&self, start: &Self) -> bool {
        if start.len() > self.len() {
            return false;
        }

        let shares_full = match (&self.full, &start.full) {
            (Some(ours), Some(theirs)) => Arc::ptr_eq(ours, theirs),
            _ => false,
        };
        let full_blocks_match =
            shares_full || self.full().iter().zip(start.full()).all(|(ours, theirs)| same(ours, theirs));
        if !full_blocks_match {
            return false;
        }

        let next_block = self.full().get(start.full().len()).unwrap_or(&self.rest);
        Arc::ptr_eq(next_block, &start.rest) || next_block.starts_with(&start.rest)
    }

    /// Returns the length of the common prefix of two lists. Shared blocks are skipped without comparing their
    /// elements.
    pub fn common_start(&self, other: &Self) -> usize {
        let equal_blocks = self.blocks().zip(other.blocks()).take_while(|(ours, theirs)| same(ours, theirs));
        let skipped: usize = equal_blocks.map(|(block, _)| block.len()).sum();

        let later_elements = self.iter_from(skipped).zip(other.iter_from(skipped));
        skipped + later_elements.take_while(|(ours, theirs)| ours == theirs).count()
    }

    /// Adds the address and length of each block to `count`.
    #[cfg(test)]
    pub(crate) fn count_blocks(&self, count: &mut std::collections::BTreeMap<*const i64, usize>) {
        for block in self.blocks() {
            count.insert(block.as_ptr(), block.len());
        }
    }
}

fn same(ours: &Block, theirs: &Block) -> bool {
    Arc::ptr_eq(ours, theirs) || ours == theirs
}

impl PartialEq for Ints {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.blocks().zip(other.blocks()).all(|(ours, theirs)| same(ours, theirs))
    }
}

impl Eq for Ints {}

impl fmt::Debug for Ints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

impl From<Vec<i64>> for Ints {
    fn from(elements: Vec<i64>) -> Self {
        Self::from_slice(&elements)
    }
}

impl FromIterator<i64> for Ints {
    fn from_iter<I: IntoIterator<Item = i64>>(elements: I) -> Self {
        elements.into_iter().collect::<Vec<_>>().into()
    }
}

impl<'a> IntoIterator for &'a Ints {
    type Item = i64;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

/// An iterator over the elements of [`Ints`].
#[derive(Debug, Clone)]
pub struct Iter<'a> {
    current: std::slice::Iter<'a, i64>,
    full: std::slice::Iter<'a, Block>,
    rest: std::slice::Iter<'a, i64>,
    left: usize,
}

impl Iterator for Iter<'_> {
    type Item = i64;

    #[inline]
    fn next(&mut self) -> Option<i64> {
        loop {
            if let Some(element) = self.current.next() {
                self.left -= 1;
                return Some(*element);
            }
            self.current = match self.full.next() {
                Some(block) => block.iter(),
                None if self.rest.len() > 0 => std::mem::replace(&mut self.rest, [].iter()),
                None => return None,
            };
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Iter<'_> {}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(range: std::ops::Range<i64>) -> Ints {
        range.collect()
    }

    #[test]
    fn a_list_of_any_length_holds_its_elements() {
        for length in [0, 1, 255, 256, 257, 512, 1000] {
            let list = counted(0..length);
            assert_eq!(list.len(), usize::try_from(length).expect("small"));
            assert!(list.iter().eq(0..length), "{length}");
            for start in [0, 1, 255, 256, 300, 512, 2000] {
                let from = list.iter_from(start);
                let expected = (0..length).skip(start);
                assert_eq!(from.len(), expected.clone().count());
                assert!(from.eq(expected), "{length} from {start}");
            }
        }
    }

    #[test]
    fn with_keeps_a_prefix_and_appends_elements() {
        let list = counted(0..700);
        for keep in [0, 1, 255, 256, 257, 511, 512, 699, 700] {
            for more in [0, 1, 200, 300, 600] {
                let more: Vec<i64> = (0..more).map(|n| -1 - n).collect();
                let made = list.with(keep, &more);
                let expected: Vec<i64> = list.iter().take(keep).chain(more.iter().copied()).collect();
                assert!(made.iter().eq(expected.iter().copied()), "{keep} and {}", more.len());
                assert_eq!(made, Ints::from(expected));
                assert!(made.starts_with(&list.with(keep, &[])));
                assert_eq!(made.starts_with(&list), keep == 700);
                assert_eq!(made.common_start(&list), keep, "no element of the list is below zero");
            }
        }
    }

    #[test]
    fn lists_differ_in_length_and_elements() {
        assert_ne!(counted(0..256), counted(0..257));
        assert_ne!(counted(0..300), counted(1..301));
        assert!(!counted(0..300).starts_with(&counted(1..300)));
        assert!(!counted(0..300).starts_with(&counted(0..301)));
    }

    #[test]
    fn memory_for_reads_of_a_growing_list_is_linear_in_the_number_of_reads() {
        let mut list = Ints::default();
        let mut blocks = std::collections::BTreeMap::new();
        let mut reads = Vec::new();
        for n in 0..4000 {
            list = list.with(list.len(), &[n]);
            list.count_blocks(&mut blocks);
            reads.push(list.clone());
        }
        let kept: usize = blocks.values().sum();
        assert!(kept < reads.len() * BLOCK, "{kept} elements are kept for {} reads", reads.len());
    }
}
