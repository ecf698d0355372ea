//! Differential tests for txn-list-append and txn-rw-register. The oracle tries every pair of transactions and every
//! cycle.

mod database;
mod guarantees;
mod lists;
mod naive;
mod registers;

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;

use super::generate::{Rng, generate};
use super::{CheckReport as _, Verdict, run_differential};
use crate::check::txn::{TxnReport, check_append, check_register};
use crate::check::{CheckError, SearchBudget};
use crate::history::{History, Op, OpKind};
use database::{Database, mops, transactions};
use naive::{MODELS, Model, Naive};

fn database(is_list: bool, is_buggy: bool) -> Database {
    Database { is_list, is_buggy, state: BTreeMap::new(), last: BTreeMap::new() }
}

fn check(history: &History, is_list: bool, model: &str) -> Result<TxnReport, CheckError> {
    let check = if is_list { check_append } else { check_register };
    check(history, &[model.to_owned()], &SearchBudget::default())
}

/// Returns the cycle classes in `names` that no other class in `names` implies.
fn most_specific(names: &BTreeSet<&'static str>) -> BTreeSet<&'static str> {
    names.iter().filter(|name| !names.iter().any(|other| naive::implies(other, name))).copied().collect()
}

/// Compares the checker with the oracle on the anomalies that both can detect.
fn judge(history: &History, is_list: bool, model: &Model) -> Result<Option<Verdict>, String> {
    let Some(naive) = Naive::new(&transactions(history), is_list, model) else { return Ok(None) };
    let report = check(history, is_list, model.name).ok();
    let verdict = report.as_ref().map_or(Verdict::Unknown, TxnReport::verdict);
    if verdict != naive.verdict {
        return Err(format!("{verdict:?}, but the oracle found {:?}", naive.verdict));
    }
    let extended = report.iter().flat_map(TxnReport::extended_violations).map(|violation| violation.anomaly.name());
    let extended: BTreeSet<_> = extended.filter(|name| ["changed-answer", "invented-value"].contains(name)).collect();
    if extended != naive.extended {
        return Err(format!("{extended:?}, but the oracle found {:?}", naive.extended));
    }
    let is_invalid = verdict == Verdict::False && !naive.reported.contains("empty-transaction-graph");
    let is_proven = is_invalid || !extended.is_empty();
    if is_proven && report.as_ref().and_then(TxnReport::extended_verdict) != Some(Verdict::False) {
        return Err("invalid, but not by the extended rules".to_owned());
    }
    let Some(report) = report.filter(|_| !naive.is_undecidable) else { return Ok(None) };
    let names = report.violations().into_iter().map(|violation| violation.anomaly.name());
    let is_cycle = |name: &&str| ["G0", "G1c", "G-", "G2"].iter().any(|kind| name.starts_with(kind));
    let (cycles, others): (BTreeSet<_>, BTreeSet<_>) =
        names.filter(|name| !name.ends_with("-cycle-exists")).partition(is_cycle);
    if others != naive.reported {
        return Err(format!("{others:?}, but the oracle found {:?}", naive.reported));
    }
    if model.forbids_every_cycle() && most_specific(&cycles) != most_specific(&naive.cycles) {
        return Err(format!("{cycles:?}, but the oracle found {:?}", naive.cycles));
    }
    Ok(Some(verdict))
}

#[test]
fn the_transaction_checkers_agree_with_the_oracle() {
    for is_list in [true, false] {
        let of_models = |history: &History| {
            let mut kinds = Vec::new();
            for model in &MODELS {
                let verdict = judge(history, is_list, model).map_err(|why| format!("{}: {why}", model.name))?;
                kinds.extend(verdict.map(Verdict::word));
            }
            Ok(kinds)
        };
        run_differential(7, |rng: &mut Rng| database(is_list, rng.random_bool(0.7)), of_models, &["valid", "invalid"]);
    }
}

/// Returns a copy of the history in which one read misses its last element, although that element's append had already
/// completed. Returns `None` if no read is suitable.
fn with_stale_read(history: &History) -> Option<History> {
    let txns = transactions(history);
    let is_late = |key: i64, element: i64, began_at: usize| {
        let wrote = |mop: &database::Mop| mop.write && mop.key == key && mop.value == Some(vec![element]);
        txns.iter().any(|txn| txn.kind == OpKind::Ok && txn.ended_at < began_at && txn.ended.iter().any(wrote))
    };
    let stale = txns.iter().filter(|txn| txn.kind == OpKind::Ok).find_map(|txn| {
        let index = txn.ended.iter().position(|read| {
            let is_alone = txn.ended.iter().filter(|mop| mop.key == read.key).count() == 1;
            let last = read.value.as_ref().and_then(|list| list.last()).filter(|_| is_alone && !read.write);
            last.is_some_and(|last| is_late(read.key, *last, txn.began_at))
        })?;
        let mut mops = mops(&history.ops()[txn.ended_at].value);
        mops[index].value.as_mut()?.pop();
        Some((txn.ended_at, database(true, false).value(&mops)))
    });
    let (position, value) = stale?;
    let mut ops: Vec<Op> = history.ops().to_vec();
    ops[position].value = value;
    Some(ops.into_iter().collect())
}

#[test]
fn a_correct_database_is_valid_under_every_model_until_one_read_is_stale() {
    let mut stale = 0;
    for (seed, is_list) in (0..200).flat_map(|seed| [(seed, true), (seed, false)]) {
        let history = generate(seed, 80, |_: &mut Rng| database(is_list, false));
        let report = |history| check(history, is_list, "strict-serializable").expect("the history is well formed");
        let found = report(&history);
        let is_valid = found.verdict() == Verdict::True && found.extended_verdict() != Some(Verdict::False);
        assert!(is_valid || history.invocation_count() < 20, "seed {seed}: {found:?}");
        // The order of a register's values is not always known.
        if let Some(history) = with_stale_read(&history).filter(|_| is_list) {
            assert_eq!(report(&history).verdict(), Verdict::False, "seed {seed}");
            stale += 1;
        }
    }
    assert!(stale > 100, "only {stale} histories had a read that could be made stale");
}

#[test]
fn a_history_of_up_to_two_thousand_transactions_is_checked_quickly() {
    let history = generate(11, 2_000, |_: &mut Rng| database(true, false));
    assert!(history.invocation_count() > 1_000);
    assert_eq!(
        check(&history, true, "strict-serializable").expect("the history is well formed").verdict(),
        Verdict::True
    );
}
