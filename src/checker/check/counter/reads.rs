//! Finds non-final counter reads that no subset of the adds explains. Maelstrom checks only the final reads.
//!
//! A read may be arbitrarily stale. It may therefore return the sum of any subset of the adds that were invoked before
//! the read completed and did not fail.

use super::with_or_without;
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// The maximum number of intervals to track. Processing an add takes time proportional to the number of intervals, and
/// a large delta can double that number. Above this limit, only the minimum and maximum sums are kept.
pub(super) const MAX_INTERVALS: usize = 1 << 12;

/// The result of checking the non-final reads.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NonFinalReads {
    /// The reads that no subset of the adds explains.
    pub impossible: Vec<Op>,
    /// Whether any read was checked only against the minimum and maximum sums.
    pub is_approximate: bool,
}

/// Finds the non-final reads whose value is impossible. A read may return the sum of any subset of the adds that began
/// before it completed and did not fail. Each integer in `sent` counts as a possible add from outside the history.
pub(super) fn check(history: &History, sent: &[Value]) -> NonFinalReads {
    let mut sums = Sums { intervals: vec![(0, 0)], is_range: false };
    for delta in sent.iter().filter_map(Value::as_int) {
        sums.add(delta);
    }

    let mut reads = NonFinalReads::default();
    for (position, op) in history.client_ops() {
        match op.kind {
            OpKind::Invoke if op.f == "add" => {
                let has_failed = history.partner(position).is_some_and(|end| history.ops()[end].kind == OpKind::Fail);
                if !has_failed && let Some(delta) = op.value.as_int() {
                    sums.add(delta);
                }
            }
            OpKind::Ok if op.f == "read" && !op.is_final() => {
                reads.is_approximate |= sums.is_range;
                let is_possible = op.value.as_int().is_some_and(|value| sums.contains(value));
                if !is_possible {
                    reads.impossible.push(op.clone());
                }
            }
            OpKind::Invoke | OpKind::Ok | OpKind::Fail | OpKind::Info => {}
        }
    }
    reads
}

/// The subset sums of the adds so far. If `is_range` is set, this is an over-approximation by a single interval.
struct Sums {
    /// Sorted, disjoint, inclusive intervals.
    intervals: Vec<(i64, i64)>,
    is_range: bool,
}

impl Sums {
    /// Extends the possible sums by an add that may or may not take effect. Once there are too many intervals, the sums
    /// are approximated from then on by a single range from the minimum to the maximum, and `is_range` is set.
    fn add(&mut self, delta: i64) {
        self.intervals = with_or_without(&self.intervals, delta);
        self.is_range |= self.intervals.len() > MAX_INTERVALS;
        if self.is_range {
            let (min, _) = self.intervals[0];
            let (_, max) = self.intervals[self.intervals.len() - 1];
            self.intervals = vec![(min, max)];
        }
    }

    fn contains(&self, value: i64) -> bool {
        let index = self.intervals.partition_point(|(_, high)| *high < value);
        self.intervals.get(index).is_some_and(|(low, _)| *low <= value)
    }
}
