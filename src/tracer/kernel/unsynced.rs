//! Models the effect of a power failure on a file's unsynced writes: a prefix of the writes survives, plus some sectors
//! of the next write. Every outcome of this model is possible on a real disk. Real disks may also reorder writes, which
//! is not modeled.

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

/// The number of bytes that a disk writes atomically.
const SECTOR: u64 = 512;

/// A write, with the information needed to undo it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// The bytes that the write replaced. This is shorter than the write if the write extended the file.
    pub(crate) overwritten: Vec<u8>,
    /// The length of the file before the write.
    pub(crate) length: u64,
}

/// A file's unsynced writes, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Unsynced(Vec<Write>);

impl Unsynced {
    pub(crate) fn push(&mut self, write: Write) {
        self.on_length(write.length);
        self.0.push(write);
    }

    /// Treats the file as synced if something other than a write, such as truncation, has changed its length.
    fn on_length(&mut self, length: u64) {
        if self.0.last().is_some_and(|last| last.length.max(last.end) != length) {
            self.0.clear();
        }
    }

    /// Simulates a power failure while the file is `length` bytes long. Returns the writes to undo, newest first.
    pub(crate) fn lose(mut self, length: u64, rng: &mut ChaCha8Rng) -> impl Iterator<Item = Write> + use<> {
        self.on_length(length);
        let mut lost = self.0.split_off(rng.random_range(0..=self.0.len()));
        if let Some(torn) = lost.first_mut() {
            let boundary = rng.random_range(torn.start..torn.end) / SECTOR * SECTOR;
            if boundary > torn.start {
                let kept = usize::try_from(boundary - torn.start).unwrap_or(usize::MAX);
                torn.overwritten.drain(..kept.min(torn.overwritten.len()));
                (torn.start, torn.length) = (boundary, torn.length.max(boundary));
            }
        }
        lost.into_iter().rev()
    }
}

#[cfg(test)]
#[expect(clippy::cast_possible_truncation, reason = "the files are small")]
mod tests {
    use proptest::prelude::*;
    use rand::SeedableRng as _;

    use super::*;

    proptest! {
        #[test]
        fn a_power_failure_keeps_a_prefix_of_the_written_sectors(
            seed: u64, writes in prop::collection::vec((0..2_000_usize, 1..1_500_usize), 1..6),
        ) {
            let (mut file, mut unsynced) = (vec![9_u8; 700], Unsynced::default());
            let mut states = vec![file.clone()];
            for (byte, (start, count)) in (1..).zip(writes) {
                let (end, overwritten) = (start + count, file.iter().copied().skip(start).take(count).collect());
                unsynced.push(Write { start: start as u64, end: end as u64, overwritten, length: file.len() as u64 });
                for boundary in (start + 1..=end).filter(|at| at.is_multiple_of(SECTOR as usize) || *at == end) {
                    file.resize(file.len().max(boundary), 0);
                    file[start..boundary].fill(byte);
                    states.push(file.clone());
                }
            }
            for lost in unsynced.lose(file.len() as u64, &mut ChaCha8Rng::seed_from_u64(seed)) {
                file[lost.start as usize..][..lost.overwritten.len()].copy_from_slice(&lost.overwritten);
                file.truncate(lost.length as usize);
            }
            prop_assert!(states.contains(&file));
        }
    }

    #[test]
    fn a_write_is_kept_torn_or_lost_unless_its_file_was_truncated() {
        let left = |length, seed| {
            let unsynced = Unsynced(vec![Write { start: 0, end: 1_000, overwritten: Vec::new(), length: 0 }]);
            unsynced.lose(length, &mut ChaCha8Rng::seed_from_u64(seed)).next().map_or(length, |lost| lost.length)
        };
        assert!([0, SECTOR, 1_000].iter().all(|length| (0..30).any(|seed| left(1_000, seed) == *length)));
        assert!((0..30).all(|seed| left(7, seed) == 7));
    }
}
