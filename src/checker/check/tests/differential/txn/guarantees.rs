//! Differential tests for session guarantees, atomic visibility and reads that follow a read of nil. The oracle
//! compares each read with every earlier micro-operation. A database that provides the guarantees must not cause a
//! false positive.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;

use super::check;
use super::database::{Database, Datatype, Mop, Txn, encode_mops, parse_mops, transactions};
use super::naive::{AckedMop, OracleHistory};
use crate::check::CheckReport as _;
use crate::check::tests::differential::generate::{Rng, Service, generate};
use crate::check::tests::differential::{Agreement, run_differential};
use crate::check::txn::{Anomaly, ReadAnomaly, TxnCase, model_names};
use crate::edn::Value;
use crate::history::{History, OpKind};

const GUARANTEES: [&str; 4] = ["read-your-writes", "monotonic-reads", "monotonic-atomic-view", "read-atomic"];

impl AckedMop<'_> {
    fn sees(&self, element: i64) -> bool {
        self.mop.elements().contains(&element)
    }

    /// Returns whether this read lacks an element that `other` appended to or read from the same list.
    fn misses(&self, other: &Self) -> bool {
        self.mop.key == other.mop.key && other.mop.elements().iter().any(|&element| !self.sees(element))
    }

    /// Returns whether the same process executed `other` before this step.
    fn follows(&self, other: &Self) -> bool {
        self.txn.process == other.txn.process && (other.txn.ended_at, other.index) < (self.txn.ended_at, self.index)
    }

    /// Returns whether this read has a value, although its transaction's previous step on the key read nil.
    fn has_value_after_nil(&self) -> bool {
        let Some(previous) = self.earlier_on_key().last() else { return false };
        let has_read_nil = !previous.is_write && previous.value.is_none();
        has_read_nil && !self.mop.elements().is_empty()
    }
}

fn appended_elements(txn: &Txn, key: i64) -> impl Iterator<Item = i64> {
    txn.mops.iter().filter(move |mop| mop.writes(key)).flat_map(Mop::elements).copied()
}

/// Returns whether two reads of one transaction see only a part of another transaction: `witness` sees one of its
/// appends, but `read` misses one.
fn is_fractured(history: &OracleHistory<'_>, read: AckedMop<'_>, witness: AckedMop<'_>) -> bool {
    let is_reader = |txn: &Txn| std::ptr::eq(txn, read.txn);
    if witness.mop.is_write || !is_reader(witness.txn) {
        return false;
    }

    let mut other_txns = history.possibly_committed().map(|(_, txn)| txn).filter(|txn| !is_reader(txn));
    other_txns.any(|writer| {
        let is_seen = appended_elements(writer, witness.mop.key).any(|element| witness.sees(element));
        let is_missed = appended_elements(writer, read.mop.key).any(|element| !read.sees(element));
        is_seen && is_missed
    })
}

/// Returns whether a read and another step of a list-append history together violate `guarantee`.
fn pair_violates(history: &OracleHistory<'_>, guarantee: &str, read: AckedMop<'_>, other: AckedMop<'_>) -> bool {
    match guarantee {
        "read-your-writes" => other.mop.is_write && read.follows(&other) && read.misses(&other),
        "monotonic-reads" => !other.mop.is_write && read.follows(&other) && read.misses(&other),
        // Once `other` has seen one append of a transaction, that read and all later ones must see all of them.
        "monotonic-atomic-view" => other.index <= read.index && is_fractured(history, read, other),
        // The same holds for the reads before `other`, unless they read the same key as `other`.
        "read-atomic" => {
            let is_reread = other.index > read.index && other.mop.key == read.mop.key;
            !is_reread && is_fractured(history, read, other)
        }
        _ => unreachable!("{guarantee} has no oracle"),
    }
}

fn violates(txns: &[Txn], guarantee: &str) -> bool {
    let history = OracleHistory { txns };
    history.reads().any(|read| history.steps().any(|other| pair_violates(&history, guarantee, read, other)))
}

/// Returns whether the writes in a transaction's reply differ from those in its request.
fn has_changed_writes(txn: &Txn) -> bool {
    let requested = txn.requested.iter().filter(|mop| mop.is_write);
    let replied = txn.mops.iter().filter(|mop| mop.is_write);
    requested.ne(replied)
}

/// Compares the checker with the definition of each guarantee, and returns the violated guarantees.
fn judge_guarantees(history: &History) -> Agreement {
    let txns = transactions(history);
    if txns.iter().any(has_changed_writes) {
        // An element may have several writers, which the definitions do not cover.
        return Ok(Vec::new());
    }

    let mut violated = Vec::new();
    for guarantee in GUARANTEES {
        let report = check(history, Datatype::List, guarantee);
        let is_reported = report.is_ok_and(|report| !report.requested_violations().is_empty());
        if is_reported != violates(&txns, guarantee) {
            return Err(format!("{guarantee}: the checker returned {is_reported}"));
        }
        if is_reported {
            violated.push(guarantee);
        }
    }
    Ok(violated)
}

#[test]
fn list_guarantee_checks_match_their_definitions() {
    run_differential(9, |_| Database::buggy(Datatype::List), judge_guarantees, &GUARANTEES);
}

fn reports_read_after_nil(history: &History, datatype: Datatype, model: &str) -> bool {
    let Ok(report) = check(history, datatype, model) else { return false };
    let cases = report.cases(Anomaly::Internal);
    cases.iter().any(|case| matches!(case, TxnCase::Read { fault: ReadAnomaly::AfterNil, .. }))
}

/// Requires the checker to report a value after a read of nil under read-atomic, but not under read-committed.
fn judge_reads_after_nil(history: &History, datatype: Datatype) -> Agreement {
    let txns = transactions(history);
    let expected = OracleHistory { txns: &txns }.reads().any(|read| read.has_value_after_nil());

    if reports_read_after_nil(history, datatype, "read-atomic") != expected {
        return Err(format!("read-atomic: expected {expected}"));
    }
    if reports_read_after_nil(history, datatype, "read-committed") {
        return Err("read-committed allows a value after nil".to_owned());
    }
    Ok(if expected { vec!["after nil"] } else { Vec::new() })
}

#[test]
fn a_non_nil_read_is_reported_iff_the_previous_step_on_its_key_read_nil() {
    for datatype in [Datatype::List, Datatype::Register] {
        let judge = |history: &History| judge_reads_after_nil(history, datatype);
        run_differential(9, |_| Database::buggy(datatype), judge, &["after nil"]);
    }
}

/// A causally consistent database. Each process has its own replica, which occasionally merges all writes from another
/// replica. Writes are ordered by Lamport timestamps.
struct Replicas {
    requests: Database,
    /// The writes stored on each replica.
    writes: BTreeMap<u64, BTreeSet<StampedWrite>>,
}

/// A write. The order of the fields defines the order of writes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct StampedWrite {
    timestamp: u64,
    process: u64,
    mop_index: usize,
    key: i64,
    element: i64,
}

impl Replicas {
    /// The number of replicas that a merge chooses from. Choosing one that does not exist merges nothing.
    const MERGE_CANDIDATES: usize = 8;
    const TIMEOUT_RATE: f64 = 0.05;

    const fn new(datatype: Datatype) -> Self {
        Self { requests: Database::correct(datatype), writes: BTreeMap::new() }
    }

    fn merge_random_replica_into(&mut self, process: u64, rng: &mut Rng) {
        let source = rng.random_range(0..Self::MERGE_CANDIDATES);
        let merged = self.writes.values().nth(source).cloned().unwrap_or_default();
        self.writes.entry(process).or_default().extend(merged);
    }
}

fn read_replica(writes: &BTreeSet<StampedWrite>, key: i64, datatype: Datatype) -> Option<Vec<i64>> {
    let elements: Vec<i64> = writes.iter().filter(|write| write.key == key).map(|write| write.element).collect();
    let last = *elements.last()?;
    match datatype {
        Datatype::List => Some(elements),
        Datatype::Register => Some(vec![last]),
    }
}

impl Service for Replicas {
    fn request(&mut self, process: u64, rng: &mut Rng) -> (&'static str, Value) {
        self.requests.request(process, rng)
    }

    fn perform(&mut self, process: u64, _: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        self.merge_random_replica_into(process, rng);
        let datatype = self.requests.datatype;
        let writes = self.writes.entry(process).or_default();
        let timestamp = writes.last().map_or(0, |last| last.timestamp + 1);

        let mut mops = parse_mops(requested);
        for (mop_index, mop) in mops.iter_mut().enumerate() {
            if mop.is_write {
                writes.insert(StampedWrite { timestamp, process, mop_index, key: mop.key, element: mop.elements()[0] });
            } else {
                mop.value = read_replica(writes, mop.key, datatype);
            }
        }

        let kind = if rng.random_bool(Self::TIMEOUT_RATE) { OpKind::Info } else { OpKind::Ok };
        (kind, encode_mops(&mops, datatype))
    }
}

#[test]
fn a_causal_database_satisfies_every_guarantee_except_real_time() {
    for datatype in [Datatype::List, Datatype::Register] {
        let mut stale_count = 0;
        for seed in 0..100 {
            let history = generate(seed, 40, |_| Replicas::new(datatype));
            let violations = |model| check(&history, datatype, model).expect("well formed").requested_violations();

            assert_eq!(violations("causal"), [], "seed {seed}");
            assert_eq!(violations("read-atomic"), [], "seed {seed}");
            if violations("linearizable").iter().any(|violation| violation.anomaly.name() == "stale-read") {
                stale_count += 1;
            }
        }
        assert!(stale_count > 50, "only {stale_count} histories had a stale read");
    }
}

#[test]
fn a_serial_database_satisfies_every_model() {
    for (seed, model) in (0..).zip(model_names().repeat(2)) {
        for datatype in [Datatype::List, Datatype::Register] {
            let history = generate(seed, 60, |_| Database::correct(datatype));
            let report = check(&history, datatype, model).expect("well formed");
            assert_eq!(report.extended_violations(), [], "seed {seed}, {model}");
        }
    }
}
