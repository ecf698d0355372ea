//! What a power failure leaves of the writes to a file since it was last synced: the first ones, and some sectors of
//! the next. A disk may also reorder them; that is not modelled, so whatever happens here can happen there.

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

/// A disk writes this many bytes as a whole or not at all.
const SECTOR: u64 = 512;

/// A write, and what it takes to undo it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// What the file had from `start` on, as far as it went, and its length.
    pub(crate) former: Vec<u8>,
    pub(crate) length: u64,
}

/// The writes to a file that are not synced, in order.
#[derive(Debug, Default)]
pub(crate) struct Unsynced(Vec<Write>);

impl Unsynced {
    pub(crate) fn push(&mut self, write: Write) {
        self.on_length(write.length);
        self.0.push(write);
    }

    /// A file whose length has changed in another way, as by truncation, counts as synced.
    fn on_length(&mut self, length: u64) {
        if self.0.last().is_some_and(|last| last.length.max(last.end) != length) {
            self.0.clear();
        }
    }

    /// The power fails when the file has this length: the writes to undo, the latest first.
    pub(crate) fn lose(mut self, length: u64, rng: &mut ChaCha8Rng) -> impl Iterator<Item = Write> + use<> {
        self.on_length(length);
        let mut lost = self.0.split_off(rng.random_range(0..=self.0.len()));
        if let Some(torn) = lost.first_mut() {
            let cut = rng.random_range(torn.start..torn.end) / SECTOR * SECTOR;
            if cut > torn.start {
                let kept = usize::try_from(cut - torn.start).unwrap_or(usize::MAX);
                torn.former.drain(..kept.min(torn.former.len()));
                (torn.start, torn.length) = (cut, torn.length.max(cut));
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
        fn a_file_is_left_as_it_was_after_some_write_or_sector(
            seed: u64, writes in prop::collection::vec((0..2_000_usize, 1..1_500_usize), 1..6),
        ) {
            let (mut file, mut unsynced) = (vec![9_u8; 700], Unsynced::default());
            let mut states = vec![file.clone()];
            for (byte, (start, count)) in (1..).zip(writes) {
                let (end, former) = (start + count, file.iter().copied().skip(start).take(count).collect());
                unsynced.push(Write { start: start as u64, end: end as u64, former, length: file.len() as u64 });
                for cut in (start + 1..=end).filter(|cut| cut.is_multiple_of(SECTOR as usize) || *cut == end) {
                    file.resize(file.len().max(cut), 0);
                    file[start..cut].fill(byte);
                    states.push(file.clone());
                }
            }
            for lost in unsynced.lose(file.len() as u64, &mut ChaCha8Rng::seed_from_u64(seed)) {
                file[lost.start as usize..][..lost.former.len()].copy_from_slice(&lost.former);
                file.truncate(lost.length as usize);
            }
            prop_assert!(states.contains(&file));
        }
    }

    #[test]
    fn a_write_is_kept_torn_or_lost_unless_its_file_was_truncated() {
        let left = |length, seed| {
            let unsynced = Unsynced(vec![Write { start: 0, end: 1_000, former: Vec::new(), length: 0 }]);
            unsynced.lose(length, &mut ChaCha8Rng::seed_from_u64(seed)).next().map_or(length, |lost| lost.length)
        };
        assert!([0, SECTOR, 1_000].iter().all(|length| (0..30).any(|seed| left(1_000, seed) == *length)));
        assert!((0..30).all(|seed| left(7, seed) == 7));
    }
}
