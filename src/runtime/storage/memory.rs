//! An in-memory log that simulates a disk. It uses the on-disk format, and a kill can leave a torn batch in it.

use rand::{Rng, RngExt as _};

use super::format::{self, FIRST_SEQUENCE, LOG_START, LogHeader};
use super::{Batch, Stored};

/// The salt used by every in-memory log.
const SALT: u64 = 0x5eed;

/// The simulated disk of one node.
#[derive(Debug, Clone)]
pub struct MemoryLog {
    /// The latest snapshot and the records that were committed with it.
    snapshot: Stored,
    /// The log header and the batches written since the snapshot.
    log: Vec<u8>,
    /// The sequence number of the first batch in `log`.
    first_sequence: u64,
    /// The sequence number of the next batch to be written.
    next_sequence: u64,
}

impl Default for MemoryLog {
    fn default() -> Self {
        Self {
            snapshot: Stored::default(),
            log: format::log_header(SALT).to_vec(),
            first_sequence: FIRST_SEQUENCE,
            next_sequence: FIRST_SEQUENCE,
        }
    }
}

impl MemoryLog {
    /// Writes a batch to the log and clears it.
    pub fn commit(&mut self, batch: &mut Batch) {
        if let Some(snapshot) = batch.snapshot.take() {
            self.snapshot = Stored { snapshot: Some(snapshot), records: std::mem::take(&mut batch.records.bytes) };
            self.log.truncate(LOG_START);
            self.first_sequence = self.next_sequence;
        } else if !batch.records.bytes.is_empty() {
            self.log.extend(format::batch_header(SALT, self.next_sequence, &batch.records.bytes));
            self.log.append(&mut batch.records.bytes);
            self.next_sequence += 1;
        }
    }

    /// Simulates a commit that is interrupted by a kill or a full disk. The batch is written completely, partially or
    /// not at all. A partial write lacks its end, or has a hole because a later page reached the disk first. The
    /// former may also contain a corrupt byte.
    pub fn tear(&mut self, batch: &mut Batch, random: &mut impl Rng) {
        let completes = random.random_ratio(1, 4);
        if completes {
            self.commit(batch);
            return;
        }

        // A snapshot takes effect only when its complete file is renamed, so it cannot be torn.
        let records = &batch.records.bytes;
        if batch.snapshot.is_some() || records.is_empty() {
            return;
        }

        let batch_start = self.log.len();
        self.log.extend(format::batch_header(SALT, self.next_sequence, records));
        self.log.extend(records);
        self.damage_last_batch(batch_start, random);
    }

    /// Makes the last batch invalid: either zeroes a range of its bytes, or cuts off its end and perhaps corrupts one
    /// of the remaining bytes.
    fn damage_last_batch(&mut self, batch_start: usize, random: &mut impl Rng) {
        let first_lost = random.random_range(batch_start..self.log.len());

        // A hole starts at a byte that is not zero, so that it changes the batch.
        let leaves_hole = self.log[first_lost] != 0 && random.random();
        if leaves_hole {
            let last_lost = random.random_range(first_lost..self.log.len());
            self.log[first_lost..=last_lost].fill(0);
            return;
        }

        self.log.truncate(first_lost);
        let remaining = batch_start..first_lost;
        let corrupts_byte: bool = random.random();
        if corrupts_byte && !remaining.is_empty() {
            let offset = random.random_range(remaining);
            self.log[offset] ^= random.random_range(1..=u8::MAX);
        }
    }

    /// Recovers the data as a restarted process would, and discards a torn batch at the end.
    ///
    /// # Panics
    /// Panics if recovery does not find exactly the committed batches, which would be a bug in the log.
    pub fn stored(&mut self) -> Stored {
        let contents = format::read(&self.log, LogHeader::new(SALT), self.first_sequence)
            .expect("a kill never corrupts committed data");
        assert_eq!(contents.next_sequence, self.next_sequence, "recovery must find exactly the committed batches");

        let mut stored = self.snapshot.clone();
        for range in contents.records {
            stored.records.extend_from_slice(&self.log[range]);
        }
        self.log.truncate(contents.length);
        stored
    }
}

#[cfg(test)]
mod tests {
    use chacha20::ChaCha8Rng;
    use proptest::prelude::*;
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    #[should_panic(expected = "recovery must find exactly the committed batches")]
    fn losing_a_committed_batch_fails_an_assertion() {
        let mut disk = MemoryLog::default();
        let mut batch = Batch::default();
        batch.push(b"committed");
        disk.commit(&mut batch);
        disk.log.pop();
        disk.stored();
    }

    proptest! {
        #[test]
        fn a_kill_loses_the_batch_that_is_being_stored_and_nothing_else(
            numbers in proptest::collection::vec(any::<u8>(), 0..20),
            snapshot_at: prop::sample::Index,
            seed: u64,
        ) {
            let mut disk = MemoryLog::default();
            for (index, number) in numbers.iter().enumerate() {
                let mut batch = Batch::default();
                if index == snapshot_at.index(numbers.len()) {
                    batch.replace(numbers[..index].to_vec());
                }
                batch.push(&[*number]);
                disk.commit(&mut batch);
            }
            let mut torn = Batch::default();
            torn.push(b"torn");
            disk.tear(&mut torn, &mut ChaCha8Rng::seed_from_u64(seed));
            for _ in 0..2 {
                let stored = disk.stored();
                let mut found = stored.snapshot.clone().unwrap_or_default();
                found.extend(stored.records().flatten());
                prop_assert!(found == numbers || found == [&numbers, &b"torn"[..]].concat());
            }
        }
    }
}
