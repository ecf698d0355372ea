//! Pseudorandom numbers from a seed, by `SplitMix64`.

use std::cell::Cell;

/// A generator whose seed decides all of its numbers.
pub(crate) struct Random(Cell<u64>);

impl Random {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(Cell::new(seed))
    }

    /// Returns a uniformly distributed number.
    pub(crate) fn next(&self) -> u64 {
        let mut mixed = self.0.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.0.set(mixed);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `limit`, which must be positive.
    pub(crate) fn below(&self, limit: u64) -> u64 {
        // The remainder of only 64 bits would favor the small numbers of a large range.
        let wide = u128::from(self.next()) << 64 | u128::from(self.next());
        u64::try_from(wide % u128::from(limit)).expect("the remainder is below the limit")
    }
}
