//! Hash tables for keys that consist of a few IDs. They are several times faster than the default for such keys.
//!
//! The hash function has no secret, so the keys must be IDs that a checker assigned, not values from the history.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hasher};

pub(super) type IdMap<K, V> = HashMap<K, V, BuildHasherDefault<FoldHasher>>;
pub(super) type IdSet<K> = HashSet<K, BuildHasherDefault<FoldHasher>>;

/// Hashes each word by a wide multiplication whose halves are folded together.
#[derive(Default)]
pub(super) struct FoldHasher(u64);

impl Hasher for FoldHasher {
    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    #[inline]
    fn write_u32(&mut self, word: u32) {
        self.write_u64(u64::from(word));
    }

    #[inline]
    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    #[inline]
    fn write_u64(&mut self, word: u64) {
        /// 2^64 divided by the golden ratio.
        const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
        let (high, low) = halves(u128::from(self.0 ^ word ^ MULTIPLIER) * u128::from(MULTIPLIER));
        self.0 = high ^ low;
    }
}

/// Returns the high and the low half of a number.
#[expect(clippy::cast_possible_truncation, reason = "each cast keeps one half")]
#[inline]
pub(super) const fn halves(number: u128) -> (u64, u64) {
    ((number >> 64) as u64, number as u64)
}
