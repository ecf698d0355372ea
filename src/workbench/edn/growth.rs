//! Long lists as what each adds to the one before.

use std::collections::HashMap;

use super::Ints;

/// Long lists as what each adds to the last one of its sender: lists of one sender often grow.
#[derive(Debug)]
pub struct Growth<'a> {
    last: HashMap<&'a str, Ints>,
    elements_left: usize,
}

impl<'a> Growth<'a> {
    /// For at most so many elements that are added in all.
    #[must_use]
    pub fn up_to(elements: usize) -> Self {
        Self { last: HashMap::new(), elements_left: elements }
    }

    /// How many elements to keep of the sender's last list, and those that follow; `None` if they are too many.
    pub fn of(&mut self, sender: &'a str, list: &Ints) -> Option<(usize, Vec<i64>)> {
        let keep = self.last.get(sender).map_or(0, |before| list.common_start(before));
        self.elements_left = self.elements_left.checked_sub(list.len() - keep)?;
        self.last.insert(sender, list.clone());
        Some((keep, list.iter_from(keep).collect()))
    }
}
