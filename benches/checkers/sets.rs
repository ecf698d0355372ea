//! A database of many small sets, each under its own key. Only other tools write such histories.

use fastrand::Rng;

use crate::clients::{Database, Entry};

/// The number of operations on each key. Adds and reads alternate.
const OPERATIONS_PER_KEY: usize = 20;

/// A faulty database loses the elements of one in this many sets after half of the set's operations.
const LOSS_INTERVAL: usize = 10;

pub(crate) struct Sets {
    /// The elements of each key.
    elements: Vec<Vec<usize>>,
    invoked: usize,
    loses_elements: bool,
}

impl Sets {
    pub(crate) const fn new(loses_elements: bool) -> Self {
        Self { elements: Vec::new(), invoked: 0, loses_elements }
    }
}

const fn is_add(sequence: usize) -> bool {
    sequence.is_multiple_of(2)
}

/// Returns the entry for the operation with this sequence number. `seen` is the result of a read.
fn entry(kind: &'static str, sequence: usize, seen: &str) -> Entry {
    let key = sequence / OPERATIONS_PER_KEY;
    if is_add(sequence) {
        Entry { kind, f: "add", value: format!("[{key} {sequence}]") }
    } else {
        Entry { kind, f: "read", value: format!("[{key} {seen}]") }
    }
}

impl Database for Sets {
    /// The operation's sequence number, which determines its key, its function and its element.
    type Request = usize;

    fn invoke(&mut self, _: &mut Rng) -> (usize, Entry) {
        let sequence = self.invoked;
        self.invoked += 1;
        self.elements.resize(sequence / OPERATIONS_PER_KEY + 1, Vec::new());
        (sequence, entry("invoke", sequence, "nil"))
    }

    fn execute(&mut self, sequence: usize, _: &mut Rng) -> Entry {
        let key = sequence / OPERATIONS_PER_KEY;
        let set = &mut self.elements[key];

        let is_faulty_set = self.loses_elements && key.is_multiple_of(LOSS_INTERVAL);
        let is_halfway = sequence % OPERATIONS_PER_KEY == OPERATIONS_PER_KEY / 2;
        if is_faulty_set && is_halfway {
            set.clear();
        }
        if is_add(sequence) {
            set.push(sequence);
        }
        entry("ok", sequence, &format!("{set:?}"))
    }
}
