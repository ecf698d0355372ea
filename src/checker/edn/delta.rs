//! Delta encoding for long integer lists.

use std::collections::HashMap;

use super::Ints;

/// Encodes each list as a delta against the sender's previous list, which is often a prefix of the new one.
#[derive(Debug)]
pub struct DeltaEncoder<'a> {
    last: HashMap<&'a str, Ints>,
    elements_left: usize,
}

impl<'a> DeltaEncoder<'a> {
    /// Creates an encoder whose deltas may contain at most `elements` elements in total.
    #[must_use]
    pub fn up_to(elements: usize) -> Self {
        Self { last: HashMap::new(), elements_left: elements }
    }

    /// Returns the length of the prefix that `list` shares with the sender's previous list, and the remaining elements.
    /// Returns `None` if the remaining elements would exceed the encoder's total limit.
    pub fn of(&mut self, sender: &'a str, list: &Ints) -> Option<(usize, Vec<i64>)> {
        let keep = self.last.get(sender).map_or(0, |before| list.common_start(before));
        self.elements_left = self.elements_left.checked_sub(list.len() - keep)?;
        self.last.insert(sender, list.clone());
        Some((keep, list.iter_from(keep).collect()))
    }
}
