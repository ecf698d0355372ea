//! Differential test for g-counter and pn-counter. The oracle enumerates every subset of the indeterminate adds.

use std::collections::BTreeSet;

use rand::RngExt as _;

use super::calls::{entries, possible_calls};
use super::generate::{Rng, Service, one_of, takes_effect, weighted};
use super::{Agreement, Verdict, compare, run_differential};
use crate::check::counter::{self, CounterReport, NonFinalReads};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

const MAX_DELTA: i64 = 4;
const MISCOUNT_RATE: f64 = 0.1;
const MAX_MISCOUNT: i64 = 3;

/// A counter that may miscount.
struct Counter {
    sum: i64,
    min_delta: i64,
    /// The probability that an add or a read has a value that is not an integer.
    malformed_rate: f64,
}

impl Service for Counter {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        if rng.random_bool(0.5) {
            ("read", Value::Nil)
        } else if rng.random_bool(self.malformed_rate) {
            ("add", Value::Float(1.5))
        } else {
            ("add", Value::Int(rng.random_range(self.min_delta..=MAX_DELTA)))
        }
    }

    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let kind = weighted(rng, &[(OpKind::Ok, 3), (OpKind::Info, 2), (OpKind::Fail, 1)]);
        if f == "add" {
            if takes_effect(rng, kind)
                && let Some(delta) = requested.as_int()
            {
                self.sum += delta;
            }
            return (kind, requested.clone());
        }

        let miscount = if rng.random_bool(MISCOUNT_RATE) { rng.random_range(-MAX_MISCOUNT..=MAX_MISCOUNT) } else { 0 };
        let is_malformed = rng.random_bool(self.malformed_rate);
        let value = if is_malformed { Value::Float(2.0) } else { Value::Int(self.sum + miscount) };
        (kind, value)
    }
}

/// Returns the sum of every subset of `deltas`.
fn subset_sums(deltas: &[i64]) -> BTreeSet<i64> {
    let mut sums = BTreeSet::from([0]);
    for delta in deltas {
        sums = sums.iter().flat_map(|sum| [*sum, sum + delta]).collect();
    }
    sums
}

/// Returns the possible final values: the sum of all acknowledged adds and any subset of the indeterminate adds.
/// Returns `None` if one of these adds is not an integer.
fn final_values(history: &History) -> Option<BTreeSet<i64>> {
    let mut acknowledged_sum = 0;
    let mut indeterminate = Vec::new();
    for add in possible_calls(history).iter().filter(|call| call.is("add")) {
        let delta = add.invocation.value.as_int()?;
        if add.acknowledgment.is_some() {
            acknowledged_sum += delta;
        } else {
            indeterminate.push(delta);
        }
    }
    Some(subset_sums(&indeterminate).iter().map(|sum| acknowledged_sum + sum).collect())
}

/// Returns the first and the last value of each run of consecutive values.
fn intervals(values: &BTreeSet<i64>) -> Vec<(i64, i64)> {
    let starts = values.iter().copied().filter(|value| !values.contains(&(value - 1)));
    let ends = values.iter().copied().filter(|value| !values.contains(&(value + 1)));
    starts.zip(ends).collect()
}

/// Returns whether a read's value is a subset sum of the adds that were invoked before it completed and did not fail.
fn is_possible(history: &History, read: &Op) -> bool {
    let mut adds = possible_calls(history);
    adds.retain(|call| call.is("add") && call.invocation.index < read.index);
    let deltas: Vec<i64> = adds.iter().filter_map(|add| add.invocation.value.as_int()).collect();
    read.value.as_int().is_some_and(|value| subset_sums(&deltas).contains(&value))
}

/// Returns the expected verdict and report, or `None` if an add or a final read is not an integer.
fn oracle(history: &History) -> Option<(Verdict, CounterReport)> {
    let acceptable = final_values(history)?;

    let mut final_reads = Vec::new();
    let mut wrong = Vec::new();
    let mut impossible = Vec::new();
    for read in entries(history, OpKind::Ok).filter(|op| op.f == "read") {
        if read.is_final() {
            let value = read.value.as_int()?;
            final_reads.push(value);
            if !acceptable.contains(&value) {
                wrong.push(read.clone());
            }
        } else if !is_possible(history, read) {
            impossible.push(read.clone());
        }
    }

    let verdict = Verdict::from(wrong.is_empty());
    let non_final = NonFinalReads { impossible, is_approximate: false };
    Some((verdict, CounterReport { final_reads, acceptable: intervals(&acceptable), wrong, non_final }))
}

/// Compares the checker's verdict and report with the oracle's.
fn judge(history: &History) -> Agreement {
    let expected = oracle(history);
    let mut labels = Vec::new();
    if let Some((_, report)) = &expected {
        if !report.non_final.impossible.is_empty() {
            labels.push("impossible read");
        }
        if report.acceptable.len() > 1 {
            labels.push("with gaps");
        }
    }
    labels.extend(compare(counter::check(history, &[]), expected)?);
    Ok(labels)
}

#[test]
fn the_counter_checker_agrees_with_the_oracle() {
    for min_delta in [0, -5] {
        let service = |rng: &mut Rng| Counter { sum: 0, min_delta, malformed_rate: one_of(rng, &[0.0, 0.0, 0.0, 0.1]) };
        run_differential(20, service, judge, &["valid", "invalid", "error", "with gaps", "impossible read"]);
    }
}
