//! Chooses the seeds of the slow tests.

use std::ops::Range;

/// Returns the value of `FIRST_SEED`, which `.ci/thorough` varies, or else 1.
pub fn first_seed() -> u64 {
    std::env::var("FIRST_SEED").map_or(1, |seed| seed.parse().expect("FIRST_SEED is a number"))
}

/// Returns `count` seeds that start at the [first one](first_seed).
pub fn new_seeds(count: u64) -> Range<u64> {
    first_seed()..first_seed() + count
}
