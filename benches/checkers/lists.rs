//! A strictly serializable database of lists, with transactions of one to four reads and appends.

use fastrand::Rng;

use crate::clients::{Database, Entry};

/// The number of keys that are in use at a time.
const ACTIVE_KEYS: usize = 10;

/// The number of appends after which a key is replaced by a new key.
const MAX_APPENDS: usize = 32;

/// A faulty database returns a stale list to one in this many transactions that consist of a single read.
const STALE_INTERVAL: usize = 100;

/// The number of elements that a stale list lacks.
const MISSED_ELEMENTS: usize = 3;

/// A key, and the element to append to it or `None` for a read.
type Step = (usize, Option<usize>);

pub(crate) struct Lists {
    /// The elements of each key.
    elements: Vec<Vec<usize>>,
    /// The keys in use, each with the number of appends that were invoked on it.
    active: [(usize, usize); ACTIVE_KEYS],
    has_stale_reads: bool,
}

impl Lists {
    pub(crate) fn new(has_stale_reads: bool) -> Self {
        Self { elements: vec![Vec::new(); ACTIVE_KEYS], active: std::array::from_fn(|key| (key, 0)), has_stale_reads }
    }

    fn step(&mut self, random: &mut Rng) -> Step {
        let active = &mut self.active[random.usize(..ACTIVE_KEYS)];
        if random.bool() {
            return (active.0, None);
        }
        active.1 += 1;
        let (key, element) = *active;
        if element == MAX_APPENDS {
            *active = (self.elements.len(), 0);
            self.elements.push(Vec::new());
        }
        (key, Some(element))
    }
}

/// Formats a step. `seen` is the result of a read.
fn step_to_edn((key, element): Step, seen: &[usize]) -> String {
    match element {
        Some(element) => format!("[:append {key} {element}]"),
        None if seen.is_empty() => format!("[:r {key} nil]"),
        None => format!("[:r {key} {seen:?}]").replace(',', ""),
    }
}

fn entry(kind: &'static str, steps: impl Iterator<Item = String>) -> Entry {
    Entry { kind, f: "txn", value: format!("[{}]", steps.collect::<Vec<_>>().join(" ")) }
}

impl Database for Lists {
    type Request = Vec<Step>;

    fn invoke(&mut self, random: &mut Rng) -> (Vec<Step>, Entry) {
        let steps: Vec<_> = (0..=random.usize(..4)).map(|_| self.step(random)).collect();
        let invocation = entry("invoke", steps.iter().map(|step| step_to_edn(*step, &[])));
        (steps, invocation)
    }

    fn execute(&mut self, steps: Vec<Step>, random: &mut Rng) -> Entry {
        let is_stale = self.has_stale_reads && steps.len() == 1 && random.usize(..STALE_INTERVAL) == 0;
        let missed = if is_stale { MISSED_ELEMENTS } else { 0 };
        let results = steps.into_iter().map(|(key, element)| {
            let list = &mut self.elements[key];
            list.extend(element);
            step_to_edn((key, element), &list[..list.len().saturating_sub(missed)])
        });
        entry("ok", results)
    }
}
