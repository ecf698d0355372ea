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

/// The maximum number of steps in a transaction.
const MAX_STEPS: usize = 4;

#[derive(Clone, Copy)]
pub(crate) enum Step {
    Read { key: usize },
    Append { key: usize, element: usize },
}

impl Step {
    /// Formats the step. `seen` is the result of a read.
    fn to_edn(self, seen: &[usize]) -> String {
        match self {
            Self::Append { key, element } => format!("[:append {key} {element}]"),
            Self::Read { key } if seen.is_empty() => format!("[:r {key} nil]"),
            Self::Read { key } => format!("[:r {key} {seen:?}]").replace(',', ""),
        }
    }
}

/// A key that new transactions may use.
struct ActiveKey {
    key: usize,
    /// The number of appends that were invoked on the key.
    appends: usize,
}

pub(crate) struct Lists {
    /// The elements of each key.
    elements: Vec<Vec<usize>>,
    active: [ActiveKey; ACTIVE_KEYS],
    has_stale_reads: bool,
}

impl Lists {
    pub(crate) fn new(has_stale_reads: bool) -> Self {
        let active = std::array::from_fn(|key| ActiveKey { key, appends: 0 });
        Self { elements: vec![Vec::new(); ACTIVE_KEYS], active, has_stale_reads }
    }

    /// Draws how many of the latest elements a transaction misses. Only a transaction of one step can be stale.
    fn draw_missed_elements(&self, steps: &[Step], random: &mut Rng) -> usize {
        if !self.has_stale_reads || steps.len() != 1 {
            return 0;
        }
        let is_stale = random.usize(..STALE_INTERVAL) == 0;
        if is_stale { MISSED_ELEMENTS } else { 0 }
    }

    /// Draws a read or an append on an active key. Replaces the key after its last append.
    fn draw_step(&mut self, random: &mut Rng) -> Step {
        let active = &mut self.active[random.usize(..ACTIVE_KEYS)];
        if random.bool() {
            return Step::Read { key: active.key };
        }

        active.appends += 1;
        let append = Step::Append { key: active.key, element: active.appends };
        if active.appends == MAX_APPENDS {
            *active = ActiveKey { key: self.elements.len(), appends: 0 };
            self.elements.push(Vec::new());
        }
        append
    }
}

fn entry(kind: &'static str, steps: &[String]) -> Entry {
    Entry { kind, f: "txn", value: format!("[{}]", steps.join(" ")) }
}

impl Database for Lists {
    type Request = Vec<Step>;

    fn invoke(&mut self, random: &mut Rng) -> (Vec<Step>, Entry) {
        let length = random.usize(1..=MAX_STEPS);
        let steps: Vec<_> = (0..length).map(|_| self.draw_step(random)).collect();
        let texts: Vec<_> = steps.iter().map(|step| step.to_edn(&[])).collect();
        (steps, entry("invoke", &texts))
    }

    fn execute(&mut self, steps: Vec<Step>, random: &mut Rng) -> Entry {
        let missed = self.draw_missed_elements(&steps, random);
        let mut results = Vec::new();
        for step in steps {
            match step {
                Step::Append { key, element } => {
                    self.elements[key].push(element);
                    results.push(step.to_edn(&[]));
                }
                Step::Read { key } => {
                    let list = &self.elements[key];
                    let visible = list.len().saturating_sub(missed);
                    results.push(step.to_edn(&list[..visible]));
                }
            }
        }
        entry("ok", &results)
    }
}
