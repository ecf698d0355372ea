//! Pseudorandom numbers from a seed, by `SplitMix64`.

use std::cell::Cell;

/// A generator whose seed decides all of its numbers.
pub(crate) struct Random(Cell<u64>);

impl Random {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(Cell::new(seed))
    }

    /// Returns a uniformly distributed number. The constants and shifts are those of `SplitMix64`.
    pub(crate) fn next(&self) -> u64 {
        let state = self.0.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.0.set(state);

        let mut mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `limit`, which must be positive.
    pub(crate) fn below(&self, limit: u64) -> u64 {
        // The remainder of only 64 bits would favor the small numbers of a large range.
        let high = u128::from(self.next());
        let low = u128::from(self.next());
        let wide = (high << u64::BITS) | low;
        u64::try_from(wide % u128::from(limit)).expect("the remainder is below the limit")
    }
}
