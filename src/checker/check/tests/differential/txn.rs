//! Differential tests for txn-list-append and txn-rw-register. The oracle tries every pair of transactions and every
//! cycle.

mod database;
mod graph;
mod guarantees;
mod lists;
mod naive;
mod registers;

use std::collections::BTreeSet;

use rand::RngExt as _;

use super::generate::{Rng, generate};
use super::{Agreement, CheckReport as _, Verdict, run_differential};
use crate::check::txn::{TxnReport, check_append, check_register};
use crate::check::{CheckError, CheckerOptions, SearchBudget};
use crate::history::History;
use database::{Database, Datatype, Txn, encode_mops, transactions};
use naive::{AckedMop, MODELS, Model, Naive, OracleHistory};

fn check(history: &History, datatype: Datatype, model: &str) -> Result<TxnReport, CheckError> {
    let models = [model.to_owned()];
    match datatype {
        Datatype::List => check_append(history, &models, &SearchBudget::default()),
        Datatype::Register => {
            check_register(history, &CheckerOptions { consistency_models: models.into(), ..CheckerOptions::default() })
        }
    }
}

/// Returns the cycle classes in `names` that no other class in `names` implies.
fn most_specific(names: &BTreeSet<&'static str>) -> BTreeSet<&'static str> {
    names.iter().filter(|name| !names.iter().any(|other| graph::implies(other, name))).copied().collect()
}

fn is_cycle_class(name: &str) -> bool {
    ["G0", "G1c", "G-", "G2"].iter().any(|prefix| name.starts_with(prefix))
}

fn require_equal<T: PartialEq + std::fmt::Debug>(found: &T, expected: &T) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{found:?}, but the oracle found {expected:?}")) }
}

/// Checks the results of the extended rules against the oracle. Both must agree on `changed-answer` and
/// `invented-value`, the only extended anomalies that the oracle detects. If the history has a proven anomaly of any
/// kind, the extended verdict must also be invalid.
fn compare_extended(report: &TxnReport, oracle: &Naive) -> Result<(), String> {
    let mut found: BTreeSet<_> = report.extended_violations().iter().map(|it| it.anomaly.name()).collect();
    found.retain(|name| ["changed-answer", "invented-value"].contains(name));
    require_equal(&found, &oracle.extended)?;

    // An empty graph can fail Maelstrom's rules, but it proves no anomaly.
    let is_invalid = oracle.verdict == Verdict::False && !oracle.reported.contains("empty-transaction-graph");
    let is_proven = is_invalid || !found.is_empty();
    if is_proven && report.extended_verdict() != Some(Verdict::False) {
        return Err("invalid, but not by the extended rules".to_owned());
    }
    Ok(())
}

/// Checks that the checker and the oracle report the same anomalies under Maelstrom's rules.
///
/// The oracle lists every cycle, whereas the checker reports only prohibited ones. Cycle classes are therefore compared
/// only if `model` forbids every cycle. The oracle has no `-cycle-exists` anomalies, so they are ignored.
fn compare_anomalies(report: &TxnReport, oracle: &Naive, model: &Model) -> Result<(), String> {
    let (cycles, others): (BTreeSet<_>, BTreeSet<_>) = report
        .violations()
        .iter()
        .map(|violation| violation.anomaly.name())
        .filter(|name| !name.ends_with("-cycle-exists"))
        .partition(|name| is_cycle_class(name));

    require_equal(&others, &oracle.reported)?;
    if model.forbids_every_cycle() {
        require_equal(&most_specific(&cycles), &most_specific(&oracle.cycles))?;
    }
    Ok(())
}

/// Compares the checker with the oracle under one model. Returns no label if the history is too ambiguous for a full
/// comparison.
fn judge_model(history: &History, datatype: Datatype, model: &Model) -> Agreement {
    let Some(oracle) = Naive::new(&transactions(history), datatype, model) else { return Ok(Vec::new()) };
    let report = match check(history, datatype, model.name) {
        Ok(report) => report,
        // The checker may refuse a history in which the oracle cannot prove anything either.
        Err(_) if oracle.verdict == Verdict::Unknown && oracle.extended.is_empty() => return Ok(Vec::new()),
        Err(error) => return Err(error.to_string()),
    };

    require_equal(&report.verdict(), &oracle.verdict)?;
    compare_extended(&report, &oracle)?;
    if oracle.is_undecidable {
        return Ok(Vec::new());
    }
    compare_anomalies(&report, &oracle, model)?;
    Ok(vec![oracle.verdict.word()])
}

/// Compares the checker with the oracle under every model.
fn judge(history: &History, datatype: Datatype) -> Agreement {
    let mut labels = Vec::new();
    for model in &MODELS {
        let agreement = judge_model(history, datatype, model);
        labels.extend(agreement.map_err(|mismatch| format!("{}: {mismatch}", model.name))?);
    }
    Ok(labels)
}

#[test]
fn the_transaction_checkers_agree_with_the_oracle() {
    for datatype in [Datatype::List, Datatype::Register] {
        let service =
            |rng: &mut Rng| if rng.random_bool(0.7) { Database::buggy(datatype) } else { Database::correct(datatype) };
        run_differential(7, service, |history| judge(history, datatype), &["valid", "invalid"]);
    }
}

/// Returns whether a read is its transaction's only step on its key, and ends with an element whose append had
/// completed before that transaction began.
fn can_be_made_stale(txns: &[Txn], read: AckedMop<'_>) -> bool {
    let key = read.mop.key;
    let Some(&last) = read.mop.elements().last() else { return false };
    let is_only_step = read.txn.mops.iter().filter(|mop| mop.key == key).count() == 1;
    is_only_step && txns.iter().any(|writer| writer.precedes(read.txn) && writer.wrote(key, last))
}

/// Returns a copy of a list-append history in which one read misses its last element, although that element's append
/// had already completed. Returns `None` if no read is suitable.
fn with_stale_read(history: &History) -> Option<History> {
    let txns = transactions(history);
    let read = OracleHistory { txns: &txns }.reads().find(|read| can_be_made_stale(&txns, *read))?;

    let mut mops = read.txn.mops.clone();
    mops[read.index].value.as_mut().expect("the read has elements").pop();

    let mut ops = history.ops().to_vec();
    ops[read.txn.ended_at].value = encode_mops(&mops, Datatype::List);
    Some(ops.into_iter().collect())
}

fn check_strictly(history: &History, datatype: Datatype) -> TxnReport {
    check(history, datatype, "strict-serializable").expect("the history is well formed")
}

#[test]
fn a_correct_database_is_valid_under_every_model() {
    for seed in 0..200 {
        for datatype in [Datatype::List, Datatype::Register] {
            let history = generate(seed, 80, |_| Database::correct(datatype));
            let report = check_strictly(&history, datatype);
            let is_valid = report.verdict() == Verdict::True && report.extended_verdict() != Some(Verdict::False);
            let may_have_empty_graph = history.invocation_count() < 20;
            assert!(is_valid || may_have_empty_graph, "seed {seed}: {report:?}");
        }
    }
}

/// Registers are left out, because the order of their values is not always known.
#[test]
fn one_stale_read_of_a_list_makes_a_correct_history_invalid() {
    let mut stale_count = 0;
    for seed in 0..200 {
        let history = generate(seed, 80, |_| Database::correct(Datatype::List));
        let Some(stale_history) = with_stale_read(&history) else { continue };
        assert_eq!(check_strictly(&stale_history, Datatype::List).verdict(), Verdict::False, "seed {seed}");
        stale_count += 1;
    }
    assert!(stale_count > 100, "only {stale_count} histories had a read that could be made stale");
}

#[test]
fn a_history_of_up_to_two_thousand_transactions_is_checked_quickly() {
    let history = generate(11, 2_000, |_| Database::correct(Datatype::List));
    assert!(history.invocation_count() > 1_000);
    assert_eq!(check_strictly(&history, Datatype::List).verdict(), Verdict::True);
}
