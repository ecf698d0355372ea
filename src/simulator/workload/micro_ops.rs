//! Generates the reads and writes within transactions, and picks their keys (protocol §10.4).

use std::collections::BTreeMap;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

use super::WorkloadOptions;

/// A read, or a write of a value that is unique for its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MicroOp {
    pub(super) key: i64,
    /// The value written; `None` for a read.
    pub(super) value: Option<i64>,
}

/// Generates micro-operations. Each active key is picked twice as often as the preceding key in `active`. A key that
/// has reached its write limit is replaced by a new key at the same position.
#[derive(Debug)]
pub(super) struct MicroOps {
    active: Vec<i64>,
    /// The next value to write, for each active key that has already been written.
    next_values: BTreeMap<i64, i64>,
    next_key: i64,
    max_writes: i64,
}

impl MicroOps {
    pub(super) fn new(options: &WorkloadOptions) -> Self {
        let key_count = i64::try_from(options.key_count).unwrap_or(i64::MAX);
        let max_writes = i64::try_from(options.max_writes_per_key).unwrap_or(i64::MAX);
        Self { active: (0..key_count).collect(), next_values: BTreeMap::new(), next_key: key_count, max_writes }
    }

    /// Draws a read or a write of an active key. The values that are written to a key count up from 1.
    pub(super) fn generate(&mut self, rng: &mut ChaCha8Rng) -> MicroOp {
        loop {
            let position = self.draw_position(rng);
            let key = self.active[position];
            let is_read: bool = rng.random();
            if is_read {
                return MicroOp { key, value: None };
            }

            let next_value = self.next_values.entry(key).or_insert(1);
            let value = *next_value;
            if value <= self.max_writes {
                *next_value += 1;
                return MicroOp { key, value: Some(value) };
            }

            // The key has reached its write limit, so replace it and draw again.
            self.next_values.remove(&key);
            self.active[position] = self.next_key;
            self.next_key += 1;
        }
    }

    /// Returns the key and the value of the next write.
    pub(super) fn generate_write(&mut self, rng: &mut ChaCha8Rng) -> (i64, i64) {
        loop {
            if let MicroOp { key, value: Some(value) } = self.generate(rng) {
                return (key, value);
            }
        }
    }

    /// Makes sure that later writes to `key` have values above `value`.
    pub(super) fn avoid(&mut self, key: i64, value: i64) {
        let next = self.next_values.entry(key).or_insert(1);
        *next = value.saturating_add(1).max(*next);
    }

    /// Picks the position of an active key: the last with probability 1/2, the one before with 1/4, and so on.
    fn draw_position(&self, rng: &mut ChaCha8Rng) -> usize {
        loop {
            // Each bit is a coin toss, so each further leading zero is half as likely.
            let distance_from_last = rng.random::<u64>().leading_zeros() as usize;
            if distance_from_last < self.active.len() {
                return self.active.len() - 1 - distance_from_last;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;
    use crate::runner::TestConfig;

    fn generate(options: &WorkloadOptions, count: usize) -> Vec<MicroOp> {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut micro_ops = MicroOps::new(options);
        (0..count).map(|_| micro_ops.generate(&mut rng)).collect()
    }

    #[test]
    #[expect(clippy::cast_precision_loss, reason = "the counts are far below 2^53")]
    fn each_key_is_twice_as_likely_as_the_previous_and_half_of_the_operations_write() {
        let ops = generate(
            &WorkloadOptions { max_writes_per_key: 1_000_000, ..TestConfig::default().workload_options() },
            100_000,
        );
        let share = |count: usize| count as f64 / ops.len() as f64;
        for key in 0..10 {
            let seen = share(ops.iter().filter(|op| op.key == key).count());
            let expected = f64::from(1 << key) / 1023.0;
            assert!((seen - expected).abs() < 0.005, "{key}: {seen} instead of {expected}");
        }
        let writes = share(ops.iter().filter(|op| op.value.is_some()).count());
        assert!((writes - 0.5).abs() < 0.005, "{writes}");
    }

    #[test]
    fn a_key_gets_the_values_1_to_16_and_is_then_replaced() {
        let ops = generate(&TestConfig::default().workload_options(), 20_000);
        let last = ops.iter().map(|op| op.key).max().expect("there are some");
        let written = |key| ops.iter().filter(move |op| op.key == key).filter_map(|op| op.value).collect::<Vec<_>>();
        let retired = (0..=last).map(written).filter(|values| values.len() == 16).count();
        assert!(retired > 500, "{retired}");
        for key in 0..=last {
            let values = written(key);
            assert!(values.iter().copied().eq((1..).take(values.len())) && values.len() <= 16, "{key}: {values:?}");
        }
    }

    #[test]
    fn the_number_of_keys_and_of_writes_can_be_chosen() {
        let ops = generate(
            &WorkloadOptions { key_count: 1, max_writes_per_key: 2, ..TestConfig::default().workload_options() },
            100,
        );
        let written: Vec<_> = ops.iter().filter_map(|op| Some((op.key, op.value?))).collect();
        assert_eq!(written[..5], [(0, 1), (0, 2), (1, 1), (1, 2), (2, 1)]);
        let many = generate(&WorkloadOptions { key_count: 5_000, ..TestConfig::default().workload_options() }, 1_000);
        assert!(many.iter().all(|op| op.key > 4_900));
    }
}
