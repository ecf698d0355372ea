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

/// Checks the non-final reads. Each integer in `sent` counts as a possible add from outside the history.
pub(super) fn check(history: &History, sent: &[Value]) -> NonFinalReads {
    let mut sums = Sums { intervals: vec![(0, 0)], is_range: false };
    sent.iter().filter_map(Value::as_int).for_each(|delta| sums.add(delta));
    let mut reads = NonFinalReads::default();
    for (position, op) in history.client_ops() {
        if op.f == "add" && op.kind == OpKind::Invoke {
            let has_failed = history.partner(position).is_some_and(|end| history.ops()[end].kind == OpKind::Fail);
            if let Some(delta) = op.value.as_int().filter(|_| !has_failed) {
                sums.add(delta);
            }
        } else if op.f == "read" && op.kind == OpKind::Ok && !op.is_final() {
            reads.is_approximate |= sums.is_range;
            if !op.value.as_int().is_some_and(|value| sums.contains(value)) {
                reads.impossible.push(op.clone());
            }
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
    fn add(&mut self, delta: i64) {
        self.intervals = with_or_without(&self.intervals, delta);
        self.is_range |= self.intervals.len() > MAX_INTERVALS;
        if self.is_range {
            self.intervals = vec![(self.intervals[0].0, self.intervals[self.intervals.len() - 1].1)];
        }
    }

    fn contains(&self, value: i64) -> bool {
        let index = self.intervals.partition_point(|(_, high)| *high < value);
        self.intervals.get(index).is_some_and(|(low, _)| *low <= value)
    }
}
