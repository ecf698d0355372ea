//! Finds anomalies of a grow-only set that Maelstrom does not report (protocol §13.3).
//!
//! Maelstrom's checker has four gaps:
//!
//! - Its check for duplicates never fires.
//! - It ignores values that were never added.
//! - It accepts values whose add failed, although only a successful or indeterminate add may take effect (§2.4).
//! - It considers only the last-invoked final read, so it misses values that are absent from the other nodes.

use std::collections::BTreeMap;

use super::{ElementOutcome, Elements};
pub use crate::check::anomaly_kind::SetAnomaly;
use crate::check::interner::Interner;
use crate::check::quoted;
use crate::edn::Value;
use crate::history::{History, Op, Process};

/// The maximum number of cases per anomaly that get an explanation.
const MAX_EXPLAINED: usize = 3;

/// The quiet period after which a read counts as final. The g-set workload does not mark its final reads, but waits ten
/// seconds before them. One second is subtracted to allow for clock skew.
const QUIET_NS: i64 = 9_000_000_000;

/// Values that appeared more than once in a read, indexed by value ID.
#[derive(Default)]
pub(super) struct Duplicates {
    by_id: BTreeMap<usize, Duplicate>,
}

struct Duplicate {
    /// The last read in which the value was duplicated. `times` counts its occurrences in that read so far.
    read: usize,
    times: usize,
    /// The highest count in any one read. `position` is the history position of that read's completion.
    max_times: usize,
    position: usize,
}

impl Duplicates {
    /// Counts a second or later occurrence of the value `id` within one read, and remembers the read in which the value
    /// occurs most often. `read` is the read's sequence number, and `position` is its completion.
    pub(super) fn add(&mut self, id: usize, read: usize, position: usize) {
        // In each read, the count starts at 1 for the first occurrence, which is not passed to this function.
        let duplicate = self.by_id.entry(id).or_insert(Duplicate { read, times: 1, max_times: 0, position });
        if duplicate.read != read {
            duplicate.read = read;
            duplicate.times = 1;
        }

        duplicate.times += 1;
        if duplicate.times > duplicate.max_times {
            duplicate.max_times = duplicate.times;
            duplicate.position = position;
        }
    }

    /// Returns a case for each value, with the read in which it appears most often.
    fn cases(&self, history: &History, values: &Interner) -> Vec<SetCase> {
        let mut cases = Vec::new();
        for (id, duplicate) in &self.by_id {
            let read = &history.ops()[duplicate.position];
            cases.push(SetCase { times: duplicate.max_times, ..SetCase::new(&values[*id], read) });
        }
        cases
    }
}

/// Values whose add had not been invoked when a read returned them.
#[derive(Default)]
pub(super) struct Invented {
    ids: Interner,
    /// The reads of each value, by its ID.
    reads: Vec<InventedReads>,
    duplicates: Duplicates,
}

/// The reads that returned an invented value.
struct InventedReads {
    /// The history position of the first read's completion.
    first_position: usize,
    /// The sequence number of the last read.
    last_number: usize,
}

impl Invented {
    /// Records that a read returned `value` although no client had added it. If the same read has already returned the
    /// value, also counts a duplicate. `read` is the read's sequence number, and `position` is its completion.
    pub(super) fn see(&mut self, value: &Value, read: usize, position: usize) {
        let id = self.ids.intern(value);
        match self.reads.get_mut(id) {
            None => self.reads.push(InventedReads { first_position: position, last_number: read }),
            Some(reads) if reads.last_number == read => self.duplicates.add(id, read, position),
            Some(reads) => reads.last_number = read,
        }
    }

    /// Returns a case for each value, with the first read that returned it.
    fn cases(&self, history: &History) -> Vec<SetCase> {
        let values = self.ids.values().iter().zip(&self.reads);
        values.map(|(value, reads)| SetCase::new(value, &history.ops()[reads.first_position])).collect()
    }
}

/// Determines which reads are final reads.
pub(super) enum FinalReads {
    /// Final reads are marked with `:final? true`.
    Marked,
    /// Every read invoked at or after this time is final.
    From(i64),
}

impl FinalReads {
    /// Decides how to recognize the final reads of `history`. If any read is marked with `:final? true`, only marked
    /// reads are final. Otherwise, a read is final if it begins at least `QUIET_NS` after the last add or fault.
    pub(super) fn of(history: &History) -> Self {
        let ops = history.ops();
        if ops.iter().any(|op| op.f == "read" && op.is_final()) {
            return Self::Marked;
        }
        let last_change = ops.iter().rev().find(|op| !op.is_client() || op.f != "read");
        Self::From(last_change.map_or(0, |op| op.time).saturating_add(QUIET_NS))
    }

    pub(super) fn contains(&self, history: &History, invocation: usize) -> bool {
        let op = &history.ops()[invocation];
        match self {
            Self::Marked => op.is_final(),
            Self::From(time) => op.time >= *time,
        }
    }
}

impl SetAnomaly {
    /// Returns the singular and plural description for the summary line.
    pub(super) const fn summary(self) -> [&'static str; 2] {
        match self {
            Self::Duplicated => ["value appeared more than once in a read", "values appeared more than once in a read"],
            Self::Invented => {
                ["value was read although no client had added it", "values were read although no client had added them"]
            }
            Self::Failed => ["value was read although its add failed", "values were read although their adds failed"],
            Self::Missing => ["value was missing from a final read", "values were missing from a final read"],
        }
    }
}

/// The values that show one anomaly, sorted if they are comparable.
#[derive(Debug, Clone, PartialEq)]
pub struct SetViolation {
    /// The anomaly that all the cases share.
    pub anomaly: SetAnomaly,
    /// One case for each value.
    pub cases: Vec<SetCase>,
}

/// A value that shows an anomaly.
#[derive(Debug, Clone, PartialEq)]
pub struct SetCase {
    /// The affected value.
    pub value: Value,
    /// The number of times that the value appears in the read.
    pub times: usize,
    /// The process whose read shows the anomaly.
    pub reader: Process,
    /// The index of that read's completion.
    pub read_index: u64,
}

impl SetCase {
    fn new(value: &Value, read: &Op) -> Self {
        Self { value: value.clone(), times: 1, reader: read.process, read_index: read.index }
    }
}

impl SetViolation {
    /// Describes the first few cases, one sentence each.
    pub(super) fn sentences(&self) -> impl Iterator<Item = String> + '_ {
        self.cases.iter().take(MAX_EXPLAINED).map(|case| {
            let SetCase { value, times, reader, read_index } = case;
            let value = quoted(value);
            let read = format!("the read that process {} completed at index {read_index}", reader.to_value());
            match self.anomaly {
                SetAnomaly::Duplicated => format!("{value} appears {times} times in {read}"),
                SetAnomaly::Invented => {
                    format!("{value} appears in {read}, but no client had tried to add it by then")
                }
                SetAnomaly::Failed => {
                    format!("{value} appears in {read}, but its add failed and must not have taken effect")
                }
                SetAnomaly::Missing => {
                    format!("{value} was acknowledged or read before the final reads began, but is missing from {read}")
                }
            }
        })
    }

    /// Returns the values as a list or, for duplicates, as a map from value to count.
    pub(super) fn to_edn(&self) -> Value {
        let values = self.cases.iter().map(|case| case.value.clone());
        if self.anomaly == SetAnomaly::Duplicated {
            let times = self.cases.iter().map(|case| Value::count(case.times));
            return Value::Map(values.zip(times).collect());
        }
        Value::List(values.collect())
    }
}

/// Returns one violation for each anomaly that occurs.
pub(super) fn find(history: &History, elements: &Elements) -> Vec<SetViolation> {
    let Elements { ids, states, invented, duplicates, .. } = elements;
    let mut duplicated = duplicates.cases(history, ids);
    duplicated.extend(invented.duplicates.cases(history, &invented.ids));

    let mut failed = Vec::new();
    let mut missing = Vec::new();
    for (value, state) in ids.values().iter().zip(states) {
        // If every add of an element failed, only a read can have made it known.
        if state.failed_add_count == state.add_count
            && let Some(read) = state.known.op(history)
        {
            failed.push(SetCase::new(value, read));
        }
        // A lost element is already reported as such.
        if state.outcome() != ElementOutcome::Lost
            && let Some(read) = state.missed.op(history)
        {
            missing.push(SetCase::new(value, read));
        }
    }

    let cases_by_anomaly = [
        (SetAnomaly::Duplicated, duplicated),
        (SetAnomaly::Invented, invented.cases(history)),
        (SetAnomaly::Failed, failed),
        (SetAnomaly::Missing, missing),
    ];
    cases_by_anomaly
        .into_iter()
        .filter(|(_, cases)| !cases.is_empty())
        .map(|(anomaly, cases)| SetViolation { anomaly, cases: worst_per_value(cases) })
        .collect()
}

/// Keeps the case with the highest count for each value, and sorts the cases if the values are comparable.
fn worst_per_value(cases: Vec<SetCase>) -> Vec<SetCase> {
    let mut ids = Interner::default();
    let mut worst_by_id: Vec<SetCase> = Vec::with_capacity(cases.len());
    for case in cases {
        let id = ids.intern(&case.value);
        let is_new_value = id == worst_by_id.len();
        if is_new_value {
            worst_by_id.push(case);
        } else if case.times > worst_by_id[id].times {
            worst_by_id[id] = case;
        }
    }

    let Ok(sorted_values) = Value::sorted(ids.values().to_vec()) else { return worst_by_id };
    sorted_values.iter().filter_map(|value| ids.id_of(value)).map(|id| worst_by_id[id].clone()).collect()
}
