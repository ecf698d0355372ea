//! Models the effect of a power failure on a file's unsynced writes: a prefix of the writes survives, plus some sectors
//! of the next write. Every outcome of this model is possible on a real disk. Real disks may also reorder writes, which
//! is not modeled.

use std::collections::BTreeSet;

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

impl Write {
    /// Extends `overwritten` with zeros up to the offset `end`, as far as the write reaches.
    fn pad(&mut self, end: u64) {
        let length = size(end.min(self.end).saturating_sub(self.start));
        self.overwritten.resize(length.max(self.overwritten.len()), 0);
    }
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).expect("the tracer runs only on 64-bit systems")
}

/// Copies the part of `source` that overlaps `target`. Each is a range of a file that starts at the given offset.
pub(crate) fn overlay(target: &mut [u8], target_start: u64, source: &[u8], source_start: u64) {
    let target = target.get_mut(size(source_start.saturating_sub(target_start))..).unwrap_or_default();
    let source = source.get(size(target_start.saturating_sub(source_start))..).unwrap_or_default();
    let length = target.len().min(source.len());
    target[..length].copy_from_slice(&source[..length]);
}

/// A file's unsynced writes, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Unsynced(Vec<Write>);

impl Unsynced {
    pub(crate) fn push(&mut self, write: Write) {
        self.on_length(write.length);
        self.0.push(write);
    }

    /// Notices if something other than a recorded write, such as `fallocate`, has changed the file's length.
    fn on_length(&mut self, length: u64) {
        if self.0.last().is_some_and(|last| last.length.max(last.end) != length) {
            self.resize(length);
        }
    }

    /// Makes a new length of the file durable. The writes within that length can still be lost, and leave zeros where
    /// they had extended the file.
    pub(crate) fn resize(&mut self, length: u64) {
        self.0.retain(|write| write.start < length);
        for write in &mut self.0 {
            (write.end, write.length) = (write.end.min(length), length);
            write.overwritten.truncate(size(write.end - write.start));
        }
    }

    /// Makes `bytes` durable at the offset `start`, so that undoing the writes keeps them.
    pub(crate) fn keep(&mut self, start: u64, bytes: &[u8]) {
        let end = start + bytes.len() as u64;
        for write in &mut self.0 {
            write.length = write.length.max(end);
            if start < write.end {
                write.pad(end);
                overlay(&mut write.overwritten, write.start, bytes, start);
            }
        }
    }

    /// Undoes all writes in `bytes`, which are the file's contents from the offset `start`.
    pub(crate) fn revert(&self, start: u64, bytes: &mut [u8]) {
        for write in self.0.iter().rev() {
            let [from, to] = [write.start, write.end].map(|at| size(at.saturating_sub(start)).min(bytes.len()));
            bytes[from..to].fill(0);
            overlay(bytes, start, &write.overwritten, write.start);
        }
    }

    /// Returns the offsets of the blocks of the given size that the writes have touched.
    pub(crate) fn blocks(&self, block: u64) -> BTreeSet<u64> {
        self.0.iter().flat_map(|write| (write.start / block * block..write.end).step_by(size(block))).collect()
    }

    /// Simulates a power failure while the file is `length` bytes long. Returns the writes to undo, newest first.
    pub(crate) fn lose(mut self, length: u64, rng: &mut ChaCha8Rng) -> impl Iterator<Item = Write> + use<> {
        self.on_length(length);
        let mut lost = self.0.split_off(rng.random_range(0..=self.0.len()));
        for write in &mut lost {
            write.pad(write.length);
        }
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

    proptest! {
        #[test]
        fn undoing_all_writes_leaves_exactly_the_durable_changes(
            changes in prop::collection::vec((0..3_u8, 0..40_usize, 1..20_usize), 1..10),
        ) {
            let (mut file, mut durable, mut unsynced) = (vec![99_u8; 20], vec![99_u8; 20], Unsynced::default());
            for (byte, (kind, start, count)) in (1..).zip(changes) {
                let (end, overwritten) = (start + count, file.iter().copied().skip(start).take(count).collect());
                let write = |file: &mut Vec<u8>| {
                    file.resize(file.len().max(end), 0);
                    file[start..end].fill(byte);
                };
                let length = file.len() as u64;
                match kind {
                    0 => unsynced.push(Write { start: start as u64, end: end as u64, overwritten, length }),
                    1 => {
                        unsynced.keep(start as u64, &vec![byte; count]);
                        write(&mut durable);
                    }
                    _ => {
                        unsynced.resize(start as u64);
                        file.resize(start, 0);
                        durable.resize(start, 0);
                        continue;
                    }
                }
                write(&mut file);
            }
            unsynced.revert(0, &mut file);
            durable.resize(file.len(), 0);
            prop_assert_eq!(file, durable);
        }
    }

    #[test]
    fn a_write_is_kept_torn_or_lost_and_a_truncation_is_kept() {
        let left = |length, seed| {
            let unsynced = Unsynced(vec![Write { start: 0, end: 1_000, overwritten: Vec::new(), length: 0 }]);
            unsynced.lose(length, &mut ChaCha8Rng::seed_from_u64(seed)).next().map_or(length, |lost| lost.length)
        };
        assert!([0, SECTOR, 1_000].iter().all(|length| (0..30).any(|seed| left(1_000, seed) == *length)));
        assert!((0..30).all(|seed| left(7, seed) == 7));
    }
}
