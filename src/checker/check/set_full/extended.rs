//! Finds anomalies of a grow-only set that Maelstrom does not report (protocol §13.3).
//!
//! Maelstrom's checker has four gaps:
//!
//! - Its check for duplicates never fires.
//! - It ignores values that were never added.
//! - It accepts values whose add failed, although only a successful or indeterminate add may take effect (§2.4).
//! - It considers only the last-invoked final read, so it misses values that are absent from the other nodes.

use std::collections::BTreeMap;

use super::{ElementOutcome, ElementState, Elements};
pub use crate::check::anomaly_kind::SetAnomaly;
use crate::check::interner::Interner;
use crate::check::quoted;
use crate::edn::Value;
use crate::history::{History, Process};

/// The maximum number of cases per anomaly that get an explanation.
const MAX_EXPLAINED: usize = 3;

/// The quiet period after which a read counts as final. The g-set workload does not mark its final reads, but waits ten
/// seconds before them. One second is subtracted to allow for clock skew.
const QUIET_NS: i64 = 9_000_000_000;

/// Values that appeared more than once in a read, indexed by value ID.
#[derive(Default)]
pub(super) struct Duplicates(BTreeMap<usize, Duplicate>);

struct Duplicate {
    /// The last read in which the value was duplicated. `times` counts its occurrences in that read so far.
    read: usize,
    times: usize,
    /// The highest count in any one read. `position` is the history position of that read's completion.
    max_times: usize,
    position: usize,
}

impl Duplicates {
    /// Counts a repeated occurrence of a value in the read that completed at `position`.
    pub(super) fn add(&mut self, id: usize, read: usize, position: usize) {
        let copied = self.0.entry(id).or_insert(Duplicate { read, times: 1, max_times: 0, position });
        if copied.read != read {
            (copied.read, copied.times) = (read, 1);
        }
        copied.times += 1;
        if copied.times > copied.max_times {
            (copied.max_times, copied.position) = (copied.times, position);
        }
    }
}

/// Values whose add had not been invoked when a read returned them.
#[derive(Default)]
pub(super) struct Invented {
    ids: Interner,
    /// For each value, the position of the first read that returned it and the sequence number of the last such read.
    seen: Vec<(usize, usize)>,
    duplicates: Duplicates,
}

impl Invented {
    pub(super) fn see(&mut self, value: &Value, read: usize, position: usize) {
        let id = self.ids.intern(value);
        match self.seen.get_mut(id) {
            None => self.seen.push((position, read)),
            Some((_, last)) if *last == read => self.duplicates.add(id, read, position),
            Some((_, last)) => *last = read,
        }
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
    pub(super) fn of(history: &History) -> Self {
        let ops = history.ops();
        if ops.iter().any(|op| op.f == "read" && op.is_final()) {
            return Self::Marked;
        }
        let last = ops.iter().rev().find(|op| !op.is_client() || op.f != "read");
        Self::From(last.map_or(0, |op| op.time).saturating_add(QUIET_NS))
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
    /// The process and completion index of the read that shows the anomaly.
    pub read: (Process, u64),
}

impl SetViolation {
    /// Describes the first few cases, one sentence each.
    pub(super) fn sentences(&self) -> impl Iterator<Item = String> + '_ {
        self.cases.iter().take(MAX_EXPLAINED).map(|case| {
            let SetCase { value, times, read: (process, index) } = case;
            let value = quoted(value);
            let read = format!("the read that process {} completed at index {index}", process.to_value());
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
    let Elements { ids, all, invented, duplicates, .. } = elements;
    let case = |value: &Value, position: usize, times: usize| {
        let op = &history.ops()[position];
        SetCase { value: value.clone(), times, read: (op.process, op.index) }
    };
    let duplicated = |ids: &Interner, duplicates: &Duplicates| {
        let case = |(id, duplicate): (&usize, &Duplicate)| case(&ids[*id], duplicate.position, duplicate.max_times);
        duplicates.0.iter().map(case).collect::<Vec<_>>()
    };
    // If every add of an element failed, only a read can have made it known.
    let failed = |element: &ElementState| if element.failed == element.invoked { element.known } else { 0 };
    let missed = |element: &ElementState| if element.outcome() == ElementOutcome::Lost { 0 } else { element.missed };
    let of_elements = |shown_by: &dyn Fn(&ElementState) -> usize| {
        let shown = ids
            .values()
            .iter()
            .zip(all)
            .filter_map(|(value, element)| Some((value, shown_by(element).checked_sub(1)?)));
        shown.map(|(value, position)| case(value, position, 1)).collect()
    };
    let first_reads = invented.ids.values().iter().zip(&invented.seen);
    let found = [
        (
            SetAnomaly::Duplicated,
            [duplicated(ids, duplicates), duplicated(&invented.ids, &invented.duplicates)].concat(),
        ),
        (SetAnomaly::Invented, first_reads.map(|(value, (position, _))| case(value, *position, 1)).collect()),
        (SetAnomaly::Failed, of_elements(&failed)),
        (SetAnomaly::Missing, of_elements(&missed)),
    ];
    let found = found.into_iter().filter(|(_, cases)| !cases.is_empty());
    found.map(|(anomaly, cases)| SetViolation { anomaly, cases: in_order(cases) }).collect()
}

/// Keeps the case with the highest count for each value, and sorts the cases if the values are comparable.
fn in_order(cases: Vec<SetCase>) -> Vec<SetCase> {
    let mut ids = Interner::default();
    let mut worst: Vec<SetCase> = Vec::with_capacity(cases.len());
    for case in cases {
        match worst.get_mut(ids.intern(&case.value)) {
            None => worst.push(case),
            Some(other) if other.times < case.times => *other = case,
            Some(_) => {}
        }
    }
    match Value::sorted(ids.values().to_vec()) {
        Ok(order) => order.iter().filter_map(|value| ids.of(value).map(|id| worst[id].clone())).collect(),
        Err(_) => worst,
    }
}
