//! A queue of tagged byte strings, stored in one reusable buffer to avoid allocations.

use std::collections::VecDeque;

#[derive(Debug, Clone, Hash)]
pub(super) struct Queue<T> {
    /// The tag of each item, and the offset in `text` at which the item ends.
    items: VecDeque<(T, usize)>,
    text: Vec<u8>,
    /// The offset in `text` at which the first item starts. Earlier bytes belong to removed items.
    start: usize,
}

impl<T> Queue<T> {
    pub(super) const fn new() -> Self {
        Self { items: VecDeque::new(), text: Vec::new(), start: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns the total size of all items in bytes.
    pub(super) const fn bytes(&self) -> usize {
        self.text.len() - self.start
    }

    /// Appends an item.
    pub(super) fn push(&mut self, tag: T, text: &[u8]) {
        // Reclaim the space of removed items once they take up more than half of the buffer.
        if self.start > self.text.len() / 2 {
            self.text.drain(..self.start);
            for (_, end) in &mut self.items {
                *end -= self.start;
            }
            self.start = 0;
        }

        self.text.extend_from_slice(text);
        self.items.push_back((tag, self.text.len()));
    }

    /// Returns the offset in `text` at which the item at `index` starts.
    fn start_of(&self, index: usize) -> usize {
        if index == 0 {
            return self.start;
        }
        let (_, previous_end) = self.items[index - 1];
        previous_end
    }

    /// Returns the tag and the text of the item at `index`.
    pub(super) fn get(&self, index: usize) -> Option<(&T, &[u8])> {
        let (tag, end) = self.items.get(index)?;
        Some((tag, &self.text[self.start_of(index)..*end]))
    }

    /// Returns how many items, starting at `index`, fit in `bytes`. The first item is always counted, even if it is
    /// larger.
    pub(super) fn fitting(&self, index: usize, bytes: usize) -> usize {
        let limit = self.start_of(index) + bytes;
        self.items.range(index..).take_while(|(_, end)| *end <= limit).count().max(1)
    }

    pub(super) fn tags(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.items.iter().map(|(tag, _)| tag)
    }

    pub(super) fn tags_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut T> {
        self.items.iter_mut().map(|(tag, _)| tag)
    }

    /// Removes the first item and returns its tag.
    pub(super) fn pop(&mut self) -> Option<T> {
        let (tag, end) = self.items.pop_front()?;
        self.start = end;
        if self.items.is_empty() {
            self.text.clear();
            self.start = 0;
        }
        Some(tag)
    }

    /// Removes the item at `index` and returns its tag.
    pub(super) fn remove(&mut self, index: usize) -> Option<T> {
        if index == 0 {
            return self.pop();
        }

        let start = self.start_of(index);
        let (tag, end) = self.items.remove(index)?;
        self.text.drain(start..end);
        for (_, later_end) in self.items.range_mut(index..) {
            *later_end -= end - start;
        }
        Some(tag)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_queue_behaves_like_a_vec(
            steps in proptest::collection::vec((any::<bool>(), any::<prop::sample::Index>(), 0..9_usize), 0..200),
        ) {
            let mut queue = Queue::new();
            let mut expected = Vec::new();
            for (number, (removes, index, length)) in steps.into_iter().enumerate() {
                if removes && !expected.is_empty() {
                    let index = if length < 6 { 0 } else { index.index(expected.len()) };
                    let (tag, _) = expected.remove(index);
                    prop_assert_eq!(queue.remove(index), Some(tag));
                } else {
                    let text = number.to_string().repeat(length).into_bytes();
                    queue.push(number, &text);
                    expected.push((number, text));
                }
                prop_assert_eq!(queue.len(), expected.len());
                prop_assert_eq!(queue.bytes(), expected.iter().map(|(_, text)| text.len()).sum::<usize>());
                for (index, (tag, text)) in expected.iter().enumerate() {
                    prop_assert_eq!(queue.get(index), Some((tag, text.as_slice())));
                }
            }
        }
    }
}
