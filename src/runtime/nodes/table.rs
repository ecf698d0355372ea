//! The key-value table that holds the state of the Raft-based nodes.

use std::collections::BTreeMap;

/// A map in which both keys and values are JSON text.
#[derive(Debug, Default)]
pub(super) struct Table(BTreeMap<Box<[u8]>, Vec<u8>>);

impl Table {
    pub(super) fn get(&self, key: &[u8]) -> Option<&Vec<u8>> {
        self.0.get(key)
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut Vec<u8>> {
        self.0.get_mut(key)
    }

    pub(super) fn set(&mut self, key: &[u8], value: &[u8]) {
        match self.0.get_mut(key) {
            Some(old) => {
                old.clear();
                old.extend_from_slice(value);
            }
            None => drop(self.0.insert(key.into(), value.into())),
        }
    }

    /// Serializes the table as alternating lines of keys and values.
    pub(super) fn save(&self, out: &mut String) {
        for (key, value) in &self.0 {
            for text in [key, value.as_slice()] {
                out.push_str(std::str::from_utf8(text).expect("JSON is UTF-8"));
                out.push('\n');
            }
        }
    }

    /// Replaces the table's contents with the output of [`save`](Self::save).
    pub(super) fn restore(&mut self, text: &str) {
        self.0.clear();
        let mut lines = text.lines().map(str::as_bytes);
        while let (Some(key), Some(value)) = (lines.next(), lines.next()) {
            self.set(key, value);
        }
    }
}
