//! The state of our programs and of their rivals. It is minimal, so that the handlers hide little of a message's cost.

use std::collections::HashSet;

use foldhash::fast::RandomState;

#[derive(Debug, Default)]
pub(crate) struct State {
    /// The last generated ID, or a checksum of the fields that no reply repeats.
    pub(crate) count: u64,
    /// The broadcast values, in the order of their arrival.
    pub(crate) messages: Vec<u64>,
    seen: HashSet<u64, RandomState>,
}

impl State {
    /// Stores a broadcast value, unless it is known.
    pub(crate) fn insert(&mut self, message: u64) {
        if self.seen.insert(message) {
            self.messages.push(message);
        }
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    pub(crate) fn add(&mut self, delta: i64) {
        self.count = self.count.wrapping_add_signed(delta);
    }
}

/// Returns the two messages that a poll finds at `offset`, each as an offset and a value.
pub(crate) fn polled(offset: u64) -> [[u64; 2]; 2] {
    [[offset, 7], [offset + 1, 8]]
}
