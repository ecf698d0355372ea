//! Differential test for bank. The oracle looks at each read alone if it knows the total, and otherwise tries all.

use rand::RngExt as _;

use super::generate::{Rng, Service, one_of};
use super::{Verdict, run_differential};
use crate::check::CheckReport as _;
use crate::check::bank::{self, Anomaly};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

const TOTAL: i64 = 10;

/// A bank of three accounts, which may allow an overdraft, apply half of a transfer or misread an account.
struct Bank {
    balances: [i64; 3],
    mistakes: f64,
}

impl Service for Bank {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        let transfer = Value::record(["from", "to", "amount"].map(|field| (field, Value::Int(rng.random_range(0..3)))));
        if rng.random_bool(0.5) { ("read", Value::Nil) } else { ("transfer", transfer) }
    }

    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let kind = if rng.random_bool(0.8) { OpKind::Ok } else { OpKind::Info };
        if f == "read" {
            let mut balances = self.balances.map(Value::Int);
            if rng.random_bool(self.mistakes) {
                balances[0] = if rng.random_bool(0.5) { Value::Nil } else { Value::Int(rng.random_range(0..TOTAL)) };
            }
            return (kind, Value::Map((0..).map(Value::Int).zip(balances).collect()));
        }
        let field = |name| requested.get(name).and_then(Value::as_int).expect("the request has this field");
        let [from, to] = ["from", "to"].map(|name| usize::try_from(field(name)).expect("an account"));
        if self.balances[from] < field("amount") && !rng.random_bool(self.mistakes) {
            return (OpKind::Fail, requested.clone());
        }
        self.balances[from] -= field("amount");
        self.balances[to] += if rng.random_bool(self.mistakes) { 0 } else { field("amount") };
        (kind, requested.clone())
    }
}

fn error(read: &Op, total: i64) -> Option<Anomaly> {
    let balances: Option<Vec<i64>> = read.value.entries()?.iter().map(|(_, balance)| balance.as_int()).collect();
    match balances {
        None => Some(Anomaly::NilBalance),
        Some(balances) if balances.iter().sum::<i64>() != total => Some(Anomaly::WrongTotal),
        Some(balances) => balances.iter().any(|balance| *balance < 0).then_some(Anomaly::NegativeValue),
    }
}

#[test]
fn the_bank_checker_agrees_with_the_oracle() {
    let service = |rng: &mut Rng| Bank { balances: [TOTAL, 0, 0], mistakes: one_of(rng, &[0.0, 0.03, 0.2]) };
    let judge = |history: &History| {
        let reads: Vec<_> = history.ops().iter().filter(|op| op.f == "read" && op.kind == OpKind::Ok).collect();
        let errors = |total| reads.iter().filter_map(|op| Some((op.index, error(op, total)?))).collect::<Vec<_>>();
        let check = |total| bank::check(history, &total, &[]).map_err(|error| error.to_string());
        let (given, inferred) = (check(Value::Int(TOTAL))?, check(Value::Nil)?);
        if given.errors != errors(TOTAL) || (given.verdict() == Verdict::False) == given.errors.is_empty() {
            return Err(format!("found {given:#?}, expected {:?}", errors(TOTAL)));
        }
        // Without a given total, the history is invalid if and only if no total explains all reads.
        let is_invalid = (-100..100).all(|total| !errors(total).is_empty());
        let total = i64::try_from(inferred.total.unwrap_or_default()).expect("the balances are small");
        if (inferred.verdict() == Verdict::False) != is_invalid || inferred.errors != errors(total) {
            return Err(format!("found {inferred:#?} without a given total"));
        }
        Ok(inferred.paragraphs().iter().map(|it| it.anomaly).chain([inferred.verdict().word()]).collect())
    };
    run_differential(20, service, judge, &["valid", "unknown", "nil-balance", "wrong-total", "negative-value"]);
}
