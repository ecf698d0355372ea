//! Delta encoding for long integer lists.

use std::collections::HashMap;

use super::Ints;

/// The difference between a list and its sender's previous list.
#[derive(Debug)]
pub struct ListDelta {
    /// The length of the prefix that the two lists share.
    pub shared_len: usize,
    /// The elements that follow that prefix.
    pub added: Vec<i64>,
}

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

    /// Encodes `list`, and remembers it as the base of the sender's next delta. Returns `None` and changes nothing if
    /// the added elements would exceed the encoder's total limit.
    pub fn encode(&mut self, sender: &'a str, list: &Ints) -> Option<ListDelta> {
        let shared_len = self.last.get(sender).map_or(0, |previous| list.common_start(previous));
        self.elements_left = self.elements_left.checked_sub(list.len() - shared_len)?;
        self.last.insert(sender, list.clone());
        Some(ListDelta { shared_len, added: list.iter_from(shared_len).collect() })
    }
}
