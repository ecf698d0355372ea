//! Differential test for bank. The oracle looks at each read alone if it knows the total, and otherwise tries all.

use std::ops::Range;

use rand::RngExt as _;

use super::calls::entries;
use super::generate::{Rng, Service, one_of};
use super::{Agreement, Verdict, coverage_labels, run_differential};
use crate::check::CheckReport as _;
use crate::check::bank::{self, Anomaly};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

const TOTAL: i64 = 10;
const SUCCESS_RATE: f64 = 0.8;

/// A range that contains the sum of every read.
const POSSIBLE_TOTALS: Range<i64> = -100..100;

/// A bank of three accounts, which may allow an overdraft, apply half of a transfer or misread an account.
struct Bank {
    balances: [i64; 3],
    mistake_rate: f64,
}

impl Bank {
    /// Returns a map from accounts to balances. By mistake, the first balance may be nil or random.
    fn read(&self, rng: &mut Rng) -> Value {
        let mut balances = self.balances.map(Value::Int);
        if rng.random_bool(self.mistake_rate) {
            balances[0] = if rng.random_bool(0.5) { Value::Nil } else { Value::Int(rng.random_range(0..TOTAL)) };
        }
        Value::Map((0..).map(Value::Int).zip(balances).collect())
    }
}

impl Service for Bank {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        // The range of the three account numbers also serves as the range of the amount.
        let transfer = Value::record(["from", "to", "amount"].map(|field| (field, Value::Int(rng.random_range(0..3)))));
        if rng.random_bool(0.5) { ("read", Value::Nil) } else { ("transfer", transfer) }
    }

    /// Executes a read or a transfer. By mistake, a transfer may overdraw its source or fail to credit its target.
    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let kind = if rng.random_bool(SUCCESS_RATE) { OpKind::Ok } else { OpKind::Info };
        if f == "read" {
            return (kind, self.read(rng));
        }

        let field = |name| requested.get(name).and_then(Value::as_int).expect("a transfer has this field");
        let from = usize::try_from(field("from")).expect("an account");
        let to = usize::try_from(field("to")).expect("an account");
        let amount = field("amount");

        let is_accepted = self.balances[from] >= amount || rng.random_bool(self.mistake_rate);
        if !is_accepted {
            return (OpKind::Fail, requested.clone());
        }
        self.balances[from] -= amount;
        let loses_credit = rng.random_bool(self.mistake_rate);
        if !loses_credit {
            self.balances[to] += amount;
        }
        (kind, requested.clone())
    }
}

/// Returns the first anomaly of a read whose balances should add up to `total`.
fn anomaly(read: &Op, total: i64) -> Option<Anomaly> {
    let balances: Option<Vec<i64>> = read.value.entries()?.iter().map(|(_, balance)| balance.as_int()).collect();
    match balances {
        None => Some(Anomaly::NilBalance),
        Some(balances) if balances.iter().sum::<i64>() != total => Some(Anomaly::WrongTotal),
        Some(balances) if balances.iter().any(|&balance| balance < 0) => Some(Anomaly::NegativeValue),
        Some(_) => None,
    }
}

/// Returns the index and the anomaly of each wrong read.
fn oracle(history: &History, total: i64) -> Vec<(u64, Anomaly)> {
    let reads = entries(history, OpKind::Ok).filter(|op| op.f == "read");
    reads.filter_map(|read| Some((read.index, anomaly(read, total)?))).collect()
}

/// Compares the checker with the oracle when both know the total.
fn judge_with_total(history: &History) -> Result<(), String> {
    let expected = oracle(history, TOTAL);
    let has_errors = !expected.is_empty();

    let report = bank::check(history, &Value::Int(TOTAL), &[]).map_err(|error| error.to_string())?;
    let is_invalid = report.verdict() == Verdict::False;
    if report.errors != expected || is_invalid != has_errors {
        return Err(format!("found {report:#?}, expected {expected:?}"));
    }
    Ok(())
}

/// Lets the checker infer the total. The history must then be invalid if and only if no total explains all reads.
fn judge_without_total(history: &History) -> Agreement {
    let report = bank::check(history, &Value::Nil, &[]).map_err(|error| error.to_string())?;
    let inferred_total = i64::try_from(report.total.unwrap_or_default()).expect("the balances are small");
    let is_invalid = report.verdict() == Verdict::False;

    let no_total_fits = POSSIBLE_TOTALS.into_iter().all(|total| !oracle(history, total).is_empty());
    if is_invalid != no_total_fits || report.errors != oracle(history, inferred_total) {
        return Err(format!("found {report:#?} without a given total"));
    }
    Ok(coverage_labels(&report))
}

#[test]
fn the_bank_checker_agrees_with_the_oracle() {
    let service = |rng: &mut Rng| Bank { balances: [TOTAL, 0, 0], mistake_rate: one_of(rng, &[0.0, 0.03, 0.2]) };
    let judge = |history: &History| {
        judge_with_total(history)?;
        judge_without_total(history)
    };
    run_differential(20, service, judge, &["valid", "unknown", "nil-balance", "wrong-total", "negative-value"]);
}
