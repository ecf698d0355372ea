//! Differential test for g-counter and pn-counter. The oracle enumerates every subset of the indeterminate adds.

use std::collections::BTreeSet;

use rand::RngExt as _;

use super::generate::{Rng, Service, one_of};
use super::{Verdict, compare, run_differential};
use crate::check::counter::{self, CounterReport, NonFinalReads};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// A counter that may miscount.
struct Counter {
    sum: i64,
    lowest: i64,
    malformed: f64,
}

impl Service for Counter {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        if rng.random_bool(0.5) {
            return ("read", Value::Nil);
        }
        let is_malformed = rng.random_bool(self.malformed);
        ("add", if is_malformed { Value::Float(1.5) } else { Value::Int(rng.random_range(self.lowest..5)) })
    }

    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let kind = one_of(rng, &[OpKind::Ok, OpKind::Ok, OpKind::Ok, OpKind::Info, OpKind::Info, OpKind::Fail]);
        if f == "add" {
            let happens = kind == OpKind::Ok || kind == OpKind::Info && rng.random_bool(0.5);
            self.sum += requested.as_int().filter(|_| happens).unwrap_or_default();
            return (kind, requested.clone());
        }
        let off = if rng.random_bool(0.1) { rng.random_range(-3..4) } else { 0 };
        let is_malformed = rng.random_bool(self.malformed);
        (kind, if is_malformed { Value::Float(2.0) } else { Value::Int(self.sum + off) })
    }
}

fn oracle(history: &History) -> Option<(Verdict, CounterReport)> {
    let with = |kind: OpKind, f: &str| {
        let ops = history.ops().iter().filter(|op| op.is_client());
        ops.filter(|op| op.kind == kind && op.f == f).collect::<Vec<&Op>>()
    };
    let ints = |ops: &[&Op]| ops.iter().map(|op| op.value.as_int()).collect::<Option<Vec<i64>>>();
    let finals: Vec<&Op> = with(OpKind::Ok, "read").into_iter().filter(|op| op.is_final()).collect();
    let is_last = |op: &&Op| history.ops().iter().all(|other| other.process != op.process || other.index <= op.index);
    let mut open = with(OpKind::Info, "add");
    open.extend(with(OpKind::Invoke, "add").into_iter().filter(is_last));
    let (certain, open) = (ints(&with(OpKind::Ok, "add"))?, ints(&open)?);
    let chosen = |subset: u32| open.iter().enumerate().filter(move |(index, _)| subset >> index & 1 == 1);
    let certain: i64 = certain.iter().sum();
    let sums: BTreeSet<i64> =
        (0..1 << open.len()).map(|subset| certain + chosen(subset).map(|(_, delta)| delta).sum::<i64>()).collect();
    let lows = sums.iter().filter(|sum| !sums.contains(&(*sum - 1)));
    let high = |low: i64| {
        (low..1_000).find(|sum| !sums.contains(&(sum + 1))).expect("the last interval ends at the highest sum")
    };
    let acceptable: Vec<_> = lows.map(|low| (*low, high(*low))).collect();
    let final_reads = ints(&finals)?;
    let wrong: Vec<Op> =
        finals.into_iter().filter(|op| op.value.as_int().is_none_or(|value| !sums.contains(&value))).cloned().collect();
    let impossible =
        with(OpKind::Ok, "read").into_iter().filter(|read| !read.is_final() && !is_possible(history, read));
    let earlier = NonFinalReads { impossible: impossible.cloned().collect(), is_approximate: false };
    Some((Verdict::from(wrong.is_empty()), CounterReport { final_reads, acceptable, wrong, non_final: earlier }))
}

/// Returns whether a read's value is a subset sum of the adds that were invoked before it completed and did not fail.
fn is_possible(history: &History, read: &Op) -> bool {
    let may_count = |(add, end): &(&Op, Option<&Op>)| {
        add.f == "add" && add.index < read.index && end.is_none_or(|end| end.kind != OpKind::Fail)
    };
    let mut sums = BTreeSet::from([0]);
    for delta in history.pairs().filter(may_count).filter_map(|(add, _)| add.value.as_int()) {
        sums = sums.iter().flat_map(|sum| [*sum, sum + delta]).collect();
    }
    read.value.as_int().is_some_and(|value| sums.contains(&value))
}

#[test]
fn the_counter_checker_agrees_with_the_oracle() {
    for lowest in [0, -5] {
        let service = |rng: &mut Rng| Counter { sum: 0, lowest, malformed: one_of(rng, &[0.0, 0.0, 0.0, 0.1]) };
        let judge = |history: &History| {
            let expected = oracle(history);
            let has_gaps = expected.as_ref().is_some_and(|(_, report)| report.acceptable.len() > 1);
            let is_impossible = expected.as_ref().is_some_and(|(_, report)| !report.non_final.impossible.is_empty());
            let mut kinds = compare(counter::check(history, &[]), expected)?;
            kinds.extend(is_impossible.then_some("impossible read"));
            kinds.extend(has_gaps.then_some("with gaps"));
            Ok(kinds)
        };
        run_differential(20, service, judge, &["valid", "invalid", "error", "with gaps", "impossible read"]);
    }
}
