//! Jepsen's `set-full` checker, used for broadcast and g-set (protocol §13.3).
//!
//! An element becomes *known* when its add is acknowledged or a read returns it. The element is *stable* if the
//! last-invoked read returns it, and *lost* if it was already known when that read was invoked but is missing from the
//! result. Any other element is *never-read*.
//!
//! Checking a read that extends an earlier read's list takes time proportional to the number of new elements (see
//! [`tracks`]). Any other read takes time proportional to the size of the set. [`extended`] finds anomalies that
//! Maelstrom does not report.

mod export;
mod extended;
mod tracks;

use std::cmp::Reverse;

use extended::{Duplicates, FinalReads, Invented};
pub use extended::{SetAnomaly, SetCase, SetViolation};
use tracks::{Track, Tracks};

use super::interner::Interner;
use super::{CheckError, Paragraph, Quantiles, quoted};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// The maximum number of stale elements, and of lost ones, that are described.
const MAX_WORST: usize = 8;

/// The outcome of each element of a set. Lists are sorted.
#[derive(Debug, Clone, PartialEq)]
pub struct SetReport {
    /// The number of distinct elements that clients tried to add.
    pub attempts: usize,
    /// The number of stable elements.
    pub stable: usize,
    /// The lost elements.
    pub lost: Vec<Value>,
    /// A description of the first lost elements.
    pub losses: Vec<Paragraph>,
    /// The elements that were never read.
    pub never_read: Vec<Value>,
    /// The stable elements that some read missed after they were known.
    pub stale: Vec<Value>,
    /// The stale elements with the highest latency, worst first.
    pub worst_stale: Vec<StaleElement>,
    /// Quantiles of the time from a stable element becoming known until every read returned it.
    pub stable_latencies: Option<Quantiles>,
    /// Quantiles of the time from a lost element becoming known until the last read that returned it.
    pub lost_latencies: Option<Quantiles>,
    /// The violations that Maelstrom does not report.
    pub extended: Vec<SetViolation>,
}

/// A stable element that a read missed after it was known.
#[derive(Debug, Clone, PartialEq)]
pub struct StaleElement {
    /// The element's value.
    pub element: Value,
    /// The time from the element becoming known until every read returned it.
    pub latency_ms: i64,
    /// The acknowledgment or read that made the element known.
    pub known: Option<Op>,
    /// The last read that missed the element.
    pub last_absent: Option<Op>,
}

/// Checks a set. The verdict is invalid if an element was lost, and otherwise unknown if no element is stable.
///
/// # Errors
/// Fails if a successful read did not return a collection, or if the elements cannot be sorted.
pub fn check(history: &History) -> Result<SetReport, CheckError> {
    report(history, &Elements::of(history)?)
}

impl SetReport {
    /// Stops reporting the values in `sent` as invented, because requests outside the history added them.
    pub fn without_invented(mut self, sent: &[Value]) -> Self {
        for violation in self.extended.iter_mut().filter(|violation| violation.anomaly == SetAnomaly::Invented) {
            violation.cases.retain(|case| !sent.contains(&case.value));
        }
        self.extended.retain(|violation| !violation.cases.is_empty());
        self
    }
}

/// Returns each stable element with its stable latency in milliseconds, sorted by latency. Returns nothing if a read is
/// malformed.
#[must_use]
pub fn stable_elements(history: &History) -> Vec<(i64, Value)> {
    let Ok(elements) = Elements::of(history) else { return Vec::new() };
    let stable = elements.all.iter().enumerate().filter(|(_, element)| element.outcome() == ElementOutcome::Stable);
    let mut timed: Vec<_> = stable.map(|(id, element)| (element.latency_ms(history), id)).collect();
    timed.sort_unstable();
    timed.into_iter().map(|(latency, id)| (latency, elements.ids[id].clone())).collect()
}

/// The state of one element. Unless noted otherwise, history positions are 1-based, and 0 means never.
#[derive(Default)]
struct ElementState {
    /// The position of the first acknowledgment or read of the element.
    known: usize,
    /// The invocation position of the last read that returned the element.
    last_present: usize,
    /// The invocation position of the last read that missed the element.
    last_absent: usize,
    /// The sequence number of the last read that returned the element.
    seen_in: usize,
    /// The number of adds that were invoked for the element. `failed` counts the adds that failed.
    invoked: usize,
    failed: usize,
    /// The 0-based position at which the element's last add was invoked.
    invoked_at: usize,
    /// The completion position of the last final read that missed the element after it became known.
    missed: usize,
}

/// The state of every element, plus the duplicate and invented values found in reads.
#[derive(Default)]
struct Elements {
    ids: Interner,
    all: Vec<ElementState>,
    reads: usize,
    duplicates: Duplicates,
    invented: Invented,
    tracks: Tracks,
}

impl Elements {
    fn of(history: &History) -> Result<Self, CheckError> {
        let mut elements = Elements::default();
        let finals = FinalReads::of(history);
        for (position, op) in history.client_ops() {
            let invocation = history.partner(position);
            match (&*op.f, op.kind) {
                ("add" | "broadcast", OpKind::Invoke) => elements.begin(&op.value, position),
                ("add" | "broadcast", OpKind::Ok) => elements.acknowledge(&op.value, position),
                ("add" | "broadcast", OpKind::Fail) => elements.fail(&op.value),
                ("read", OpKind::Ok) => {
                    let Some(invocation) = invocation else { continue };
                    let is_final = finals.contains(history, invocation);
                    if is_final || !elements.follow(&op.value, position, invocation) {
                        elements.read(op, position, invocation)?;
                    }
                    if is_final {
                        elements.miss(position, invocation);
                    }
                }
                _ => {}
            }
        }
        elements.end_tracks();
        Ok(elements)
    }

    /// Records the invocation of an add. Adding an element again resets its state.
    fn begin(&mut self, value: &Value, position: usize) {
        let id = self.ids.intern(value);
        if id == self.all.len() {
            self.all.push(ElementState::default());
        } else {
            self.end_tracks();
        }
        let ElementState { invoked, failed, seen_in, .. } = self.all[id];
        self.all[id] =
            ElementState { invoked: invoked + 1, failed, seen_in, invoked_at: position, ..ElementState::default() };
    }

    fn fail(&mut self, value: &Value) {
        if let Some(id) = self.ids.of(value) {
            self.all[id].failed += 1;
        }
    }

    fn acknowledge(&mut self, value: &Value, position: usize) {
        if let Some(id) = self.ids.of(value) {
            self.all[id].mark_known(position);
        }
    }

    fn see(&mut self, id: usize, position: usize) {
        let element = &mut self.all[id];
        if element.seen_in == self.reads {
            self.duplicates.add(id, self.reads, position);
        } else {
            element.seen_in = self.reads;
            element.mark_known(position);
        }
    }

    /// Records which known elements are missing from the final read that was just processed.
    fn miss(&mut self, position: usize, invocation: usize) {
        for element in &mut self.all {
            if element.seen_in != self.reads && (1..=invocation).contains(&element.known) {
                element.missed = position + 1;
            }
        }
    }

    /// Tries the fast path for a read that extends an earlier list, visiting only the new elements. Returns false if
    /// the caller must scan the whole read instead.
    fn follow(&mut self, value: &Value, position: usize, invocation: usize) -> bool {
        let Value::Ints(list) = value else { return false };
        let (new, ended) = self.tracks.follow(list, (position, invocation + 1), |int| self.ids.of_int(int));
        if let Some(track) = &ended {
            self.end_track(track);
        }
        for id in new.iter().flatten() {
            self.all[*id].mark_known(position);
        }
        new.is_some()
    }

    fn end_tracks(&mut self) {
        for track in self.tracks.end() {
            self.end_track(&track);
        }
    }

    /// Applies the reads of a finished track to every element.
    fn end_track(&mut self, track: &Track) {
        let latest = track.latest();
        for (id, element) in self.all.iter_mut().enumerate() {
            let [with, without] = track.last(element.invoked_at, id, &latest);
            element.last_present = with.max(element.last_present);
            element.last_absent = without.max(element.last_absent);
        }
    }

    /// Scans a whole read that completed at `position`. As in Jepsen, elements count as present or absent at the read's
    /// invocation.
    fn read(&mut self, op: &Op, position: usize, invocation: usize) -> Result<(), CheckError> {
        self.reads += 1;
        if let Value::Ints(ints) = &op.value {
            for int in ints {
                match self.ids.of_int(int) {
                    Some(id) => self.see(id, position),
                    None => self.invented.see(&Value::Int(int), self.reads, position),
                }
            }
        } else if let Some(items) = op.value.items() {
            for item in items {
                match self.ids.of(&item) {
                    Some(id) => self.see(id, position),
                    None => self.invented.see(&item, self.reads, position),
                }
            }
        } else if !op.value.is_nil() {
            let (index, value) = (op.index, &op.value);
            let problem = format!("the read completed at index {index} returned {value} instead of a list of elements");
            return Err(CheckError::Impossible { problem, ops: vec![index], key: None, value: None });
        }
        for element in &mut self.all {
            let is_present = element.seen_in == self.reads;
            let last = if is_present { &mut element.last_present } else { &mut element.last_absent };
            *last = (*last).max(invocation + 1);
        }
        Ok(())
    }
}

impl ElementState {
    /// Marks the element as known at `position`, unless it is already known.
    fn mark_known(&mut self, position: usize) {
        if self.known == 0 {
            self.known = position + 1;
        }
    }

    fn outcome(&self) -> ElementOutcome {
        let &Self { known, last_present: present, last_absent: absent, .. } = self;
        if present > absent {
            ElementOutcome::Stable
        } else if known > 0 && absent > present && absent > known {
            ElementOutcome::Lost
        } else {
            ElementOutcome::NeverRead
        }
    }

    /// Returns the milliseconds from the element becoming known until just after the last read that missed it. For a
    /// lost element, the last read that returned it is used instead. Returns zero if there is no such read.
    fn latency_ms(&self, history: &History) -> i64 {
        let time = |one_based: usize| one_based.checked_sub(1).map(|position| history.ops()[position].time);
        let end = if self.outcome() == ElementOutcome::Lost { self.last_present } else { self.last_absent };
        let end = time(end).map_or(0, |ns| ns + 1);
        (end - time(self.known).unwrap_or_default()).max(0) / 1_000_000
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ElementOutcome {
    Stable,
    Lost,
    NeverRead,
}

/// Names the operation that made a lost element known, and the last read that lacks it.
fn describe_loss(history: &History, elements: &Elements, id: usize) -> Paragraph {
    let ElementState { known, last_absent, .. } = elements.all[id];
    let known = &history.ops()[known - 1];
    let read = &history.ops()[history.partner(last_absent - 1).expect("only a completed read lacks an element")];
    let verb = if known.f == "read" { "read by" } else { "acknowledged to" };
    let sentence = format!(
        "{} was {verb} process {} at index {}, but is missing from the last read, by process {} at index {}",
        quoted(&elements.ids[id]),
        known.process.to_value(),
        known.index,
        read.process.to_value(),
        read.index
    );
    Paragraph::labeled("lost", sentence).with_ops([known.index, read.index])
}

fn report(history: &History, elements: &Elements) -> Result<SetReport, CheckError> {
    let in_order = Value::sorted(elements.ids.values().to_vec())?;
    let in_order: Vec<usize> = in_order.iter().filter_map(|value| elements.ids.of(value)).collect();
    let with =
        |outcome: ElementOutcome| in_order.iter().copied().filter(move |id| elements.all[*id].outcome() == outcome);
    let timed = |outcome| with(outcome).map(|id| (elements.all[id].latency_ms(history), id)).collect::<Vec<_>>();
    let (stable, lost) = (timed(ElementOutcome::Stable), timed(ElementOutcome::Lost));
    let late: Vec<_> = stable.iter().copied().filter(|(latency, _)| *latency > 0).collect();
    // Elements with equal latency are listed in descending order of value.
    let mut worst: Vec<_> = late.iter().rev().copied().collect();
    worst.sort_by_key(|(latency, _)| Reverse(*latency));

    let value = |id: usize| elements.ids[id].clone();
    let values = |timed: &[(i64, usize)]| timed.iter().map(|(_, id)| value(*id)).collect();
    let quantiles = |timed: &[(i64, usize)]| Quantiles::of(timed.iter().map(|(latency, _)| *latency).collect());
    let op = |one_based: usize| {
        let op = &history.ops()[one_based.checked_sub(1)?];
        Some(if op.f == "broadcast" { Op { f: "add".into(), ..op.clone() } } else { op.clone() })
    };
    let described = |(latency_ms, id): &(i64, usize)| StaleElement {
        element: value(*id),
        latency_ms: *latency_ms,
        known: op(elements.all[*id].known),
        last_absent: op(elements.all[*id].last_absent),
    };
    Ok(SetReport {
        attempts: elements.all.len(),
        stable: stable.len(),
        lost: values(&lost),
        losses: lost.iter().take(MAX_WORST).map(|(_, id)| describe_loss(history, elements, *id)).collect(),
        never_read: with(ElementOutcome::NeverRead).map(value).collect(),
        stale: values(&late),
        worst_stale: worst.iter().take(MAX_WORST).map(described).collect(),
        stable_latencies: quantiles(&stable),
        lost_latencies: quantiles(&lost),
        extended: extended::find(history, elements),
    })
}

#[cfg(test)]
mod tests;
