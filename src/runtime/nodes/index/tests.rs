//! Tests the hash table against a model, and counts the work of its inserts.

use std::collections::BTreeSet;

use chacha20::ChaCha8Rng;
use rand::{Rng as _, SeedableRng as _};

use super::*;

impl Index {
    /// Returns the average distance of an entry from the cell at which its search starts.
    #[expect(clippy::cast_precision_loss, reason = "the tables in tests are small")]
    pub(in crate::nodes) fn displacement(&self) -> f64 {
        let mut distances = Vec::new();
        for Segment { cells, depth, .. } in &self.segments {
            for (position, cell) in cells.iter().enumerate().filter(|(_, cell)| cell.value.is_some()) {
                let search_start = scale(cell.hash << depth, cells.len());
                distances.push(position.wrapping_sub(search_start) % cells.len());
            }
        }
        distances.iter().sum::<usize>() as f64 / distances.len().max(1) as f64
    }

    /// Inserts a value, and returns whether it was new.
    fn insert(&mut self, hash: u32, value: NonZeroU32) -> bool {
        self.find_or_insert(hash, |found| found == value, value).is_none()
    }
}

fn value(number: u32) -> NonZeroU32 {
    NonZeroU32::MIN.saturating_add(number)
}

#[test]
fn the_table_behaves_as_a_set_of_pairs() {
    // The masks give even hashes, hashes that often collide, and hashes that crowd into a few segments.
    for (seed, mask) in (0..).zip([u32::MAX, 0xfffc_0000, 0x81ff_ffff]) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut index = Index::default();
        let mut model = BTreeSet::new();
        for _ in 0..30_000 {
            let hash = random.next_u32() & mask;
            let value = value(random.next_u32() % 3);
            assert_eq!(index.find(hash, |found| found == value).is_some(), model.contains(&(hash, value)), "{seed}");
            assert_eq!(index.insert(hash, value), model.insert((hash, value)), "{seed}");
        }
        assert!(index.segments.len() > 4, "the table must split");
        assert!(model.iter().all(|(hash, value)| index.find(*hash, |found| found == *value) == Some(*value)), "{seed}");
    }
}

#[test]
fn splits_are_spread_out_even_if_all_segments_fill_at_the_same_rate() {
    let mut index = Index::default();
    let mut last_split = 0;
    for number in 0..200_000_u32 {
        let before = index.segments.len().max(1);
        index.insert(number.reverse_bits(), value(0));
        if index.segments.len() > before {
            assert_eq!(index.segments.len(), before + 1);
            assert!((number - last_split) as usize > SEGMENT_CELLS / 4, "splits at {last_split} and {number}");
            last_split = number;
        }
    }
    assert!(index.segments.iter().all(|segment| segment.cells.len() == SEGMENT_CELLS));
    assert!(index.segments.len() * SEGMENT_CELLS < 3 * 200_000, "an entry takes fewer than three cells");
}

#[test]
fn a_segment_at_the_maximum_depth_doubles_instead_of_splitting() {
    let mut index = Index::default();
    let hashes = || (0..1 << (u32::BITS - MAX_DEPTH)).map(|low| u32::MAX - low);
    assert!(hashes().all(|hash| index.insert(hash, value(0))));
    assert!(!hashes().any(|hash| index.insert(hash, value(0))));
    assert_eq!((index.directory.len(), index.segments.len()), (1 << MAX_DEPTH, 1 + MAX_DEPTH as usize));
    assert_eq!(index.segments.iter().map(|segment| segment.cells.len()).max(), Some(2 * SEGMENT_CELLS));
}
