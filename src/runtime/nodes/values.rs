//! The state of the broadcast and g-set nodes: a set of arbitrary JSON values.
//!
//! Reads are served directly from the replicated log, so this set is only used to detect duplicates. It is a hash table
//! of 64-bit words with open addressing and linear probing. A value of up to eight bytes is stored in the word itself,
//! so most integers are found without an indirection. Values are compared by their JSON text.

use crate::gossip::View;
use crate::gossip::log::Origin;
use crate::wire::Raw;

/// The multiplier for Fibonacci hashing: 2⁶⁴ divided by the golden ratio.
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

/// The initial number of cells.
const MIN_CELLS: usize = 64;

/// The number of cells at which the growth factor rises from 2 to 4.
const LARGE_TABLE_CELLS: usize = 1 << 14;

/// A set of JSON values.
#[derive(Debug, Default)]
pub(super) struct Values {
    /// The hash table. Its length is a power of two, and it is at most half full. A cell holds 0 if it is free, the
    /// text of a short value, or a reference to a [`LongValue`].
    cells: Vec<u64>,
    /// The number of values that can be inserted before the table must grow.
    spare_capacity: usize,
    /// The values that are longer than eight bytes.
    long: Vec<LongValue>,
    /// The concatenated text of the values in `long`.
    texts: Vec<u8>,
}

/// The location and hash of a value that is longer than eight bytes.
#[derive(Debug, Clone, Copy)]
struct LongValue {
    start: usize,
    len: u32,
    hash: u32,
}

impl LongValue {
    /// Returns the cell that refers to `long[index]`. The cell's low byte is 0, and no JSON text starts with that byte.
    const fn word(index: usize) -> u64 {
        (index as u64 + 1) << 8
    }

    /// Returns the long value that a cell refers to, or `None` if the cell is free or holds a short value.
    fn of(entries: &[Self], cell: u64) -> Option<&Self> {
        if cell.to_le_bytes()[0] == 0 { entries.get(usize::try_from(cell >> 8).ok()?.checked_sub(1)?) } else { None }
    }
}

impl Values {
    /// Inserts a value given as JSON text, and returns whether it was new.
    ///
    /// # Panics
    /// Panics if the text is longer than 4 GiB.
    #[inline]
    pub(super) fn insert(&mut self, value: &[u8]) -> bool {
        if self.spare_capacity == 0 {
            self.grow();
        }
        let Some(word) = inline_word(value) else { return self.insert_long(value) };
        let Some(free) = find_free_cell(&mut self.cells, mix(word), |cell| cell == word) else { return false };
        *free = word;
        self.spare_capacity -= 1;
        true
    }

    fn insert_long(&mut self, value: &[u8]) -> bool {
        let hash = hash(value);
        let Self { texts, cells, long, .. } = self;
        let is_same = |entry: &LongValue| entry.hash == hash && texts[entry.start..][..entry.len as usize] == *value;
        let is_known = |cell| LongValue::of(long, cell).is_some_and(is_same);
        let Some(free) = find_free_cell(cells, hash, is_known) else { return false };
        *free = LongValue::word(long.len());
        self.spare_capacity -= 1;
        let len = u32::try_from(value.len()).expect("a line is shorter than four gigabytes");
        self.long.push(LongValue { start: self.texts.len(), len, hash });
        self.texts.extend_from_slice(value);
        true
    }

    /// Grows the table. A small table doubles to save memory, and a large one quadruples because rehashing is slow.
    #[cold]
    fn grow(&mut self) {
        let factor = if self.cells.len() < LARGE_TABLE_CELLS { 2 } else { 4 };
        let cells = vec![0; (self.cells.len() * factor).max(MIN_CELLS)];
        self.spare_capacity = cells.len() / 2 - self.len();
        for cell in std::mem::replace(&mut self.cells, cells) {
            if cell != 0 {
                let hash = LongValue::of(&self.long, cell).map_or_else(|| mix(cell), |entry| entry.hash);
                *find_free_cell(&mut self.cells, hash, |_| false)
                    .expect("a search without a match ends at a free cell") = cell;
            }
        }
    }

    /// Returns the number of values.
    pub(super) fn len(&self) -> usize {
        self.cells.len() / 2 - self.spare_capacity
    }
}

impl View for Values {
    type Op<'a> = Raw<'a>;

    #[inline]
    fn apply(&mut self, _: Origin, _: u32, value: Raw<'_>) -> bool {
        self.insert(value.0)
    }
}

/// Returns the free cell in which to insert a value, or `None` if the value is already present.
#[inline]
fn find_free_cell(cells: &mut [u64], hash: u32, is_match: impl Fn(u64) -> bool) -> Option<&mut u64> {
    let last = cells.len() - 1;
    let mut at = hash as usize & last;
    loop {
        match cells[at] {
            0 => return Some(&mut cells[at]),
            cell if is_match(cell) => return None,
            _ => at = (at + 1) & last,
        }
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

/// Hashes a text deterministically, in a few instructions if it is short. Not resistant to deliberate collisions.
fn hash(text: &[u8]) -> u32 {
    let (words, tail) = text.as_chunks();
    let hash = words.iter().fold(0, |hash, word| mix(u64::from(hash) ^ u64::from_le_bytes(*word)));
    mix(u64::from(hash) ^ inline_word(tail).unwrap_or_default().rotate_left(32))
}

/// Multiplies the word by a constant and combines the two halves of the product, so that every bit of the word affects
/// the result.
#[expect(clippy::cast_possible_truncation, reason = "a 32-bit hash is enough")]
const fn mix(word: u64) -> u32 {
    let product = word as u128 * FACTOR as u128;
    product as u32 ^ (product >> 64) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_of_any_json_type_are_detected() {
        let mut values = Values::default();
        assert_eq!(values.len(), 0);
        let texts = ["1", "\"1\"", "[1,2]", "1", "{\"a\":[1,2]}", "\"1\"", "12"];
        let new: Vec<_> = texts.into_iter().filter(|text| values.insert(text.as_bytes())).collect();
        assert_eq!(new, ["1", "\"1\"", "[1,2]", "{\"a\":[1,2]}", "12"]);
        assert_eq!(values.len(), 5);
    }

    #[test]
    fn every_value_is_found_after_the_table_grows() {
        let mut values = Values::default();
        let texts = || (0..20_000).map(|number| number.to_string());
        assert!(texts().all(|text| values.insert(text.as_bytes())));
        assert!(!texts().any(|text| values.insert(text.as_bytes())));
        assert_eq!(values.len(), 20_000);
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
    fn probe_sequences_are_short() {
        let steps = |text: &dyn Fn(u32) -> String| {
            let mut values = Values::default();
            for number in 0..1 << 15 {
                values.insert(text(number).as_bytes());
            }
            assert_eq!(values.cells.len(), 1 << 16);
            let last = values.cells.len() - 1;
            let displacement = |(at, cell): (usize, &u64)| {
                let home = LongValue::of(&values.long, *cell).map_or_else(|| mix(*cell), |entry| entry.hash);
                if *cell == 0 { 0 } else { at.wrapping_sub(home as usize) & last }
            };
            values.cells.iter().enumerate().map(displacement).sum::<usize>()
        };
        // With a random hash, a half-full table averages half an extra probe per value (Knuth 1973).
        assert!(steps(&|number| number.to_string()) < 1 << 15, "small integers");
        assert!(steps(&|number| (number * 1_000).to_string()) < 1 << 15, "round integers");
        assert!(steps(&|number| (10_000_000 + number).to_string()) < 1 << 15, "integers of one word");
        assert!(steps(&|number| (u64::from(number) << 40).to_string()) < 1 << 15, "long integers");
        assert!(steps(&|number| format!("\"text {number}\"")) < 1 << 15, "strings");
    }
}
