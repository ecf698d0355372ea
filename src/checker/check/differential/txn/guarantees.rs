//! Differential tests for session guarantees, atomic visibility and reads that follow a read of nil. The oracle
//! compares each read with every earlier micro-operation. A database that provides the guarantees must not cause a
//! false positive.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;

use super::database::{Database, Mop, Txn, mops, transactions};
use super::{check, database};
use crate::check::CheckReport as _;
use crate::check::differential::generate::{Rng, Service, generate};
use crate::check::differential::run_differential;
use crate::check::txn::{Anomaly, ReadAnomaly, TxnCase, TxnReport, model_names};
use crate::edn::Value;
use crate::history::{History, OpKind};

/// A micro-operation, or step, of an acknowledged transaction.
#[derive(Clone, Copy)]
struct AckedMop<'a> {
    txn: &'a Txn,
    index: usize,
    mop: &'a Mop,
}

impl AckedMop<'_> {
    fn values(&self) -> &[i64] {
        self.mop.value.as_deref().unwrap_or_default()
    }

    /// Returns whether this read lacks an element that `other` appended to or read from the same list.
    fn misses(&self, other: &Self) -> bool {
        self.mop.key == other.mop.key && other.values().iter().any(|value| !self.values().contains(value))
    }

    /// Returns whether the same process executed `other` before this step.
    fn follows(&self, other: &Self) -> bool {
        self.txn.process == other.txn.process && (other.txn.ended_at, other.index) < (self.txn.ended_at, self.index)
    }
}

fn steps(txns: &[Txn]) -> Vec<AckedMop<'_>> {
    let acknowledged = txns.iter().filter(|txn| txn.kind == OpKind::Ok);
    acknowledged
        .flat_map(|txn| txn.ended.iter().enumerate().map(move |(index, mop)| AckedMop { txn, index, mop }))
        .collect()
}

/// Returns whether a list-append history violates `model`, by applying the model's definition directly.
fn breaks(txns: &[Txn], model: &str) -> bool {
    let steps = steps(txns);
    let any = |is_it: &dyn Fn(&AckedMop<'_>, &AckedMop<'_>) -> bool| {
        steps.iter().any(|read| !read.mop.write && steps.iter().any(|other| is_it(read, other)))
    };
    let is_fractured = |read: &AckedMop<'_>, other: &AckedMop<'_>, writer: &Txn| {
        let wrote = |step: &AckedMop<'_>, is_seen: bool| {
            let appends = writer.ended.iter().filter(|mop| mop.write && mop.key == step.mop.key);
            appends.flat_map(|mop| mop.value.iter().flatten()).any(|value| step.values().contains(value) == is_seen)
        };
        writer.kind != OpKind::Fail && !std::ptr::eq(writer, read.txn) && wrote(other, true) && wrote(read, false)
    };
    let fractured = |is_in_order: bool| {
        any(&|read, other| {
            let is_related = other.index <= read.index || !is_in_order && other.mop.key != read.mop.key;
            let counts = std::ptr::eq(read.txn, other.txn) && !other.mop.write && is_related;
            counts && txns.iter().any(|writer| is_fractured(read, other, writer))
        })
    };
    match model {
        "read-your-writes" => any(&|read, other| other.mop.write && read.follows(other) && read.misses(other)),
        "monotonic-reads" => any(&|read, other| !other.mop.write && read.follows(other) && read.misses(other)),
        "monotonic-atomic-view" => fractured(true),
        "read-atomic" => fractured(false),
        _ => unreachable!("{model} has no oracle"),
    }
}

/// Returns whether any reply's writes differ from its request's, in which case an element may have several writers.
fn has_changed_writes(txns: &[Txn]) -> bool {
    txns.iter().any(|txn| !txn.requested.iter().filter(|mop| mop.write).eq(txn.ended.iter().filter(|mop| mop.write)))
}

#[test]
fn list_guarantee_checks_match_their_definitions() {
    const MODELS: [&str; 4] = ["read-your-writes", "monotonic-reads", "monotonic-atomic-view", "read-atomic"];
    let judge = |history: &History| {
        let (txns, mut broken) = (transactions(history), Vec::new());
        for model in MODELS.into_iter().filter(|_| !has_changed_writes(&txns)) {
            let found = check(history, true, model).is_ok_and(|report| !report.requested_violations().is_empty());
            if found != breaks(&txns, model) {
                return Err(format!("{model}: the checker returned {found}"));
            }
            broken.extend(found.then_some(model));
        }
        Ok(broken)
    };
    run_differential(9, |_| database(true, true), judge, &MODELS);
}

#[test]
fn a_non_nil_read_is_reported_iff_the_previous_step_on_its_key_read_nil() {
    for is_list in [true, false] {
        let judge = |history: &History| {
            let is_after_nil = |read: &AckedMop<'_>| {
                let previous = read.txn.ended[..read.index].iter().rfind(|mop| mop.key == read.mop.key);
                !read.mop.write
                    && !read.values().is_empty()
                    && previous.is_some_and(|it| !it.write && it.value.is_none())
            };
            let expected = steps(&transactions(history)).iter().any(is_after_nil);
            let found = |model| {
                let cases = |report: TxnReport| {
                    let internal = report.cases(Anomaly::Internal);
                    internal.iter().any(|case| matches!(case, TxnCase::Read { fault: ReadAnomaly::AfterNil, .. }))
                };
                check(history, is_list, model).is_ok_and(cases)
            };
            if (found("read-atomic"), found("read-committed")) != (expected, false) {
                return Err(format!("expected {expected}"));
            }
            Ok(expected.then_some("after nil").into_iter().collect())
        };
        run_differential(9, |_| database(is_list, true), judge, &["after nil"]);
    }
}

/// A causally consistent database. Each process has its own replica, which occasionally merges all writes from another
/// replica. Writes are ordered by Lamport timestamps.
struct Replicas {
    requests: Database,
    /// The writes stored on each replica.
    writes: BTreeMap<u64, BTreeSet<StampedWrite>>,
}

/// A write as `(timestamp, process, index in the transaction, key, value)`.
type StampedWrite = (u64, u64, usize, i64, i64);

impl Service for Replicas {
    fn request(&mut self, process: u64, rng: &mut Rng) -> (&'static str, Value) {
        self.requests.request(process, rng)
    }

    fn perform(&mut self, process: u64, _: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let other = self.writes.values().nth(rng.random_range(0..8)).cloned().unwrap_or_default();
        let writes = self.writes.entry(process).or_default();
        writes.extend(other);
        let timestamp = writes.last().map_or(0, |last| last.0 + 1);
        let mut done = mops(requested);
        for (index, mop) in done.iter_mut().enumerate() {
            if let Some(value) = &mop.value {
                writes.insert((timestamp, process, index, mop.key, value[0]));
                continue;
            }
            let values: Vec<i64> = writes.iter().filter(|write| write.3 == mop.key).map(|write| write.4).collect();
            mop.value = values.last().map(|last| if self.requests.is_list { values.clone() } else { vec![*last] });
        }
        (if rng.random_bool(0.05) { OpKind::Info } else { OpKind::Ok }, self.requests.value(&done))
    }
}

#[test]
fn a_causal_database_satisfies_every_guarantee_except_real_time() {
    for is_list in [true, false] {
        let mut stale = 0;
        for seed in 0..100 {
            let history =
                generate(seed, 40, |_| Replicas { requests: database(is_list, false), writes: BTreeMap::new() });
            let broken = |model| check(&history, is_list, model).expect("well formed").requested_violations();
            assert_eq!([broken("causal"), broken("read-atomic")], [[], []], "seed {seed}");
            stale +=
                usize::from(broken("linearizable").iter().any(|violation| violation.anomaly.name() == "stale-read"));
        }
        assert!(stale > 50, "only {stale} histories had a stale read");
    }
}

#[test]
fn a_serial_database_satisfies_every_model() {
    for (seed, model) in (0..).zip(model_names().repeat(2)) {
        for is_list in [true, false] {
            let report = check(&generate(seed, 60, |_| database(is_list, false)), is_list, model).expect("well formed");
            assert_eq!(report.extended_violations(), [], "seed {seed}, {model}");
        }
    }
}
