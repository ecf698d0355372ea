//! The state of the broadcast and g-set nodes: a set of arbitrary JSON values.
//!
//! Reads are served directly from the replicated log, so this set is only used to detect duplicates. Values are
//! compared by their JSON text. Maelstrom's values are consecutive integers from 0, so small integers take one bit
//! each. All other values are in hash tables.

use std::num::NonZeroU32;

use super::index::Index;
use super::map::Map;
use crate::gossip::View;
use crate::gossip::log::Origin;
use crate::wire::Raw;

/// The integers below this bound are stored as bits. A single insert may have to clear all of their 256 KiB.
const BITMAP_END: usize = 1 << 21;

/// The number of integers in a word of the bitmap.
const WORD_BITS: usize = u64::BITS as usize;

/// The multiplier for Fibonacci hashing: 2³² divided by the golden ratio. It is odd, so distinct numbers have distinct
/// products.
const FACTOR: u32 = 0x9e37_79b9;

/// A set of JSON values.
#[derive(Debug, Default)]
pub(super) struct Values {
    /// One bit for each integer from 0 on. It covers all integers in the set that are below [`BITMAP_END`].
    bitmap: Vec<u64>,
    /// The other values of up to eight bytes, which need no memory beside their cells.
    short: Index,
    long: Map<()>,
}

impl Values {
    /// Inserts a value given as JSON text, and returns whether it was new.
    #[inline]
    pub(super) fn insert(&mut self, value: &[u8]) -> bool {
        match small_integer(value) {
            Some(integer) if integer / WORD_BITS < self.bitmap.len() => self.set_bit(integer),
            Some(integer) if integer < BITMAP_END => self.grow_bitmap(integer),
            _ => self.insert_text(value),
        }
    }

    #[inline]
    fn set_bit(&mut self, integer: usize) -> bool {
        let (word, bit) = (&mut self.bitmap[integer / WORD_BITS], 1 << (integer % WORD_BITS));
        std::mem::replace(word, *word | bit) & bit == 0
    }

    /// Extends the bitmap to a new integer, and sets its bit.
    #[cold]
    fn grow_bitmap(&mut self, integer: usize) -> bool {
        self.bitmap.resize((integer / WORD_BITS + 1).next_power_of_two(), 0);
        self.set_bit(integer)
    }

    #[inline(never)]
    #[expect(clippy::cast_possible_truncation, reason = "the word is split into its halves")]
    fn insert_text(&mut self, value: &[u8]) -> bool {
        let word = inline_word(value).unwrap_or_default();
        // JSON text contains no zero byte, so the first half is 0 only for a long value.
        let Some(first) = NonZeroU32::new(word as u32) else {
            let next = self.long.len();
            return self.long.find_or_insert(value) == next;
        };
        // The cell holds the first half. Each step of the hash can be undone, so the hash identifies the second half.
        let mixed = first.get().wrapping_mul(FACTOR).rotate_left(16) ^ (word >> u32::BITS) as u32;
        let hash = (mixed ^ mixed >> 16).wrapping_mul(FACTOR);
        self.short.find_or_insert(hash, |found| found == first, first).is_none()
    }
}

impl View for Values {
    type Op<'a> = Raw<'a>;

    #[inline]
    fn apply(&mut self, _: Origin, _: u32, value: Raw<'_>) -> bool {
        self.insert(value.0)
    }
}

/// Parses a JSON value that consists of one to eight digits.
#[inline]
fn small_integer(text: &[u8]) -> Option<usize> {
    // Each digit becomes a byte from 0 to 9. Any other JSON value has a byte that becomes 16 or more.
    let digits = |bytes: &[u8; 4]| u64::from(u32::from_le_bytes(*bytes) ^ u32::from_le_bytes([b'0'; 4]));
    match text.len() {
        4..=8 => {
            // The two halves may overlap. The shift pads the number with leading zeros.
            let (first, last) = (digits(text.first_chunk()?), digits(text.last_chunk()?));
            let word = first << (64 - 8 * text.len()) | last << 32;
            // Each multiplication combines neighbors: digits into pairs, pairs into fours, and fours into the number.
            let pairs = word.wrapping_mul(10 << 8 | 1) >> 8 & 0x00ff_00ff_00ff_00ff;
            let fours = pairs.wrapping_mul(100 << 16 | 1) >> 16 & 0x0000_ffff_0000_ffff;
            ((first | last) & 0xf0f0_f0f0 == 0).then_some((fours.wrapping_mul(10_000 << 32 | 1) >> 32) as usize)
        }
        1..=3 => text
            .iter()
            .try_fold(0, |number, byte| byte.is_ascii_digit().then(|| number * 10 + usize::from(byte - b'0'))),
        _ => None,
    }
}

/// Encodes a text of one to eight bytes as a single word.
#[inline]
fn inline_word(text: &[u8]) -> Option<u64> {
    match text.len() {
        4..=8 => {
            let (first, last) = (text.first_chunk()?, text.last_chunk()?);
            let beyond = 8 * (text.len() - 4);
            // The two halves may overlap, but the overlapping bytes are identical, so combining them is safe.
            Some(u64::from(u32::from_le_bytes(*first)) | u64::from(u32::from_le_bytes(*last)) << beyond)
        }
        1..=3 => Some(text.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use chacha20::ChaCha8Rng;
    use proptest::{prop_assert_eq, proptest};
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    #[test]
    fn duplicates_of_any_json_type_are_detected() {
        let mut values = Values::default();
        let texts = ["1", "\"1\"", "[1,2]", "1", "{\"a\":[1,2]}", "\"1\"", "12"];
        let new: Vec<_> = texts.into_iter().filter(|text| values.insert(text.as_bytes())).collect();
        assert_eq!(new, ["1", "\"1\"", "[1,2]", "{\"a\":[1,2]}", "12"]);
    }

    #[test]
    fn every_value_is_found_after_the_table_grows() {
        let mut values = Values::default();
        let texts = || (0..20_000).map(|number| (number * 9_999).to_string());
        assert!(texts().all(|text| values.insert(text.as_bytes())));
        assert!(!texts().any(|text| values.insert(text.as_bytes())));
    }

    #[test]
    fn long_values_that_differ_in_one_byte_are_distinct() {
        let mut values = Values::default();
        let plain = format!("{:?}", "x".repeat(40));
        for at in 1..41 {
            for byte in ["a", "b", "ab"] {
                let mut text = plain.clone();
                text.replace_range(at..=at, byte);
                assert!(values.insert(text.as_bytes()), "{text}");
                assert!(!values.insert(text.as_bytes()), "{text}");
            }
        }
        assert!(values.insert(plain.as_bytes()));
    }

    #[test]
    fn the_set_behaves_as_a_set_of_texts() {
        let (mut random, mut values, mut model) = (ChaCha8Rng::seed_from_u64(1), Values::default(), BTreeSet::new());
        for _ in 0..40_000 {
            let number = random.next_u32() >> (random.next_u32() % u32::BITS);
            let text = match random.next_u32() % 4 {
                0 => number.to_string(),
                1 => format!("-{number}"),
                2 => format!("{number}.5"),
                _ => format!("\"{number}\""),
            };
            assert_eq!(values.insert(text.as_bytes()), model.insert(text.clone()), "{text}");
        }
        assert!(!model.iter().any(|text| values.insert(text.as_bytes())));
    }

    proptest! {
        #[test]
        fn integers_of_up_to_eight_digits_are_parsed(text in "0|[1-9][0-9]{0,8}", other in "-7|7[.eE][0-9]{1,6}") {
            prop_assert_eq!(small_integer(text.as_bytes()), text.parse().ok().filter(|_| text.len() <= 8));
            prop_assert_eq!(small_integer(other.as_bytes()), None);
        }
    }

    #[test]
    fn integers_are_bits_only_up_to_the_bound() {
        let mut values = Values::default();
        let texts = [BITMAP_END, BITMAP_END - 1, BITMAP_END + 1].map(|integer| integer.to_string());
        assert!(texts.iter().all(|text| values.insert(text.as_bytes())));
        assert!(!texts.iter().any(|text| values.insert(text.as_bytes())));
        assert_eq!(values.bitmap.len() * WORD_BITS, BITMAP_END);
    }

    #[test]
    fn probe_sequences_are_short() {
        let texts: [fn(u32) -> String; 6] = [
            |number| (10_000_000 + number).to_string(),
            |number| (number * 1_000).to_string(),
            |number| (number << 11).to_string(),
            |number| format!("-{number}"),
            |number| format!("{number}.5"),
            |number| format!("\"{number}\""),
        ];
        for text in texts {
            let mut values = Values::default();
            (0..1 << 15).for_each(|number| _ = values.insert(text(number).as_bytes()));
            // With a random hash, a half-full table averages half an extra probe per value (Knuth 1973).
            let displacement = values.short.displacement();
            assert!(displacement < 1.0, "{displacement} with values like {}", text(7));
        }
    }
}
