//! The key-value table that holds the state of the Raft-based nodes.

use std::collections::BTreeMap;

/// A map in which both keys and values are JSON text.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// The entries whose keys fit in a word (see [`pack`]). Comparing such keys takes one instruction, not a call.
    short: BTreeMap<u64, Vec<u8>>,
    long: BTreeMap<Box<[u8]>, Vec<u8>>,
}

/// Packs a key of one to eight bytes into a word, padded with zero bytes, which JSON text never contains. The words are
/// ordered like the keys.
fn pack(key: &[u8]) -> Option<u64> {
    let word = || key.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)) << (8 * (8 - key.len()));
    (1..=8).contains(&key.len()).then(word)
}

impl Table {
    pub(super) fn get(&self, key: &[u8]) -> Option<&Vec<u8>> {
        match pack(key) {
            Some(word) => self.short.get(&word),
            None => self.long.get(key),
        }
    }

    #[inline]
    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut Vec<u8>> {
        match pack(key) {
            Some(word) => self.short.get_mut(&word),
            None => self.long.get_mut(key),
        }
    }

    #[inline]
    pub(super) fn set(&mut self, key: &[u8], value: &[u8]) {
        match self.get_mut(key) {
            Some(old) => {
                old.clear();
                old.extend_from_slice(value);
            }
            None => self.insert(key, value),
        }
    }

    #[cold]
    fn insert(&mut self, key: &[u8], value: &[u8]) {
        match pack(key) {
            Some(word) => self.short.insert(word, value.into()),
            None => self.long.insert(key.into(), value.into()),
        };
    }

    /// Serializes the table as alternating lines of keys and values, in the order of the keys' text.
    pub(super) fn save(&self, out: &mut String) {
        let mut write = |key: &[u8], value: &[u8]| {
            for text in [key, value] {
                out.push_str(std::str::from_utf8(text).expect("JSON is UTF-8"));
                out.push('\n');
            }
        };
        let mut long = self.long.iter().peekable();
        for (word, value) in &self.short {
            let key = &word.to_be_bytes()[..8 - word.trailing_zeros() as usize / 8];
            while let Some((key, value)) = long.next_if(|(earlier, _)| ***earlier < *key) {
                write(key, value);
            }
            write(key, value);
        }
        long.for_each(|(key, value)| write(key, value));
    }

    /// Replaces the table's contents with the output of [`save`](Self::save).
    pub(super) fn restore(&mut self, text: &str) {
        *self = Self::default();
        let mut lines = text.lines().map(str::as_bytes);
        while let (Some(key), Some(value)) = (lines.next(), lines.next()) {
            self.set(key, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn short_and_long_keys_behave_like_one_sorted_map(
            writes in proptest::collection::vec(("[01é]{0,10}", "[0-9]{1,3}"), 0..60),
        ) {
            let mut table = Table::default();
            for (key, value) in &writes {
                table.set(key.as_bytes(), value.as_bytes());
            }
            let expected: BTreeMap<_, _> = writes.into_iter().collect();
            let mut saved = String::new();
            table.save(&mut saved);
            let lines: Vec<_> = expected.iter().map(|(key, value)| format!("{key}\n{value}\n")).collect();
            prop_assert_eq!(&saved, &lines.concat());
            table.set(b"2", b"3");
            table.restore(&saved);
            prop_assert_eq!(table.get(b"2"), None);
            for (key, value) in &expected {
                prop_assert_eq!(table.get(key.as_bytes()).map(Vec::as_slice), Some(value.as_bytes()));
            }
        }
    }
}
