//! Differential test for re-entrant locks and fencing tokens. The oracle tries every order of the operations in every
//! prefix of the history, and states the rules in terms of the operations that came before.

use rand::RngExt as _;

use super::generate::{Rng, Service, one_of};
use super::{Verdict, run_differential};
use crate::check::linearizable::mutex::{self, FENCING_TOKENS, REENTRANT};
use crate::check::{CheckReport as _, SearchBudget};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

#[derive(Clone, Copy)]
struct Rules {
    is_reentrant: bool,
    is_fenced: bool,
}

/// A lock that may accept an operation in the wrong state, or hand out a wrong token. Each process is an owner.
struct Lock {
    rules: Rules,
    holders: Vec<u64>,
    token: i64,
    mistakes: f64,
}

impl Service for Lock {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        (one_of(rng, &["acquire", "release"]), Value::Nil)
    }

    fn perform(&mut self, process: u64, f: &str, _: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let is_holder = self.holders.last() == Some(&process);
        let is_legal =
            if f == "acquire" { self.holders.is_empty() || is_holder && self.rules.is_reentrant } else { is_holder };
        let (is_accepted, times_out) = (is_legal || rng.random_bool(self.mistakes), rng.random_bool(0.15));
        if is_accepted && (!times_out || rng.random_bool(0.5)) {
            if f == "acquire" {
                self.token += if rng.random_bool(self.mistakes) {
                    one_of(rng, &[-2, 0, 1])
                } else {
                    self.holders.is_empty().into()
                };
                self.holders.push(process);
            } else {
                self.holders.pop();
            }
        }
        let kind = if is_accepted { OpKind::Ok } else { OpKind::Fail };
        (if times_out { OpKind::Info } else { kind }, Value::record([("fence", Value::Int(self.token))]))
    }
}

/// Makes each process an owner of its own, by naming it in every entry.
fn with_owners(history: &History) -> History {
    let named = |op: &Op| Op { extra: vec![(Value::keyword("owner"), op.process.to_value())], ..op.clone() };
    history.ops().iter().map(named).collect()
}

/// An operation that did not fail, with its completion if it succeeded.
type Call<'a> = (&'a Op, Option<&'a Op>);

/// Returns whether `call` may follow the calls `before`.
fn is_legal(rules: Rules, before: &[Call<'_>], call: Call<'_>) -> bool {
    let depth = |calls: &[Call<'_>]| calls.iter().map(|(op, _)| if op.f == "acquire" { 1 } else { -1 }).sum::<i32>();
    let last_free = (0..=before.len()).rfind(|count| depth(&before[..*count]) == 0).expect("the lock starts free");
    let (earlier, hold) = before.split_at(last_free);
    let is_own = hold.iter().all(|(op, _)| op.process == call.0.process);
    if call.0.f == "release" {
        return !hold.is_empty() && (is_own || !rules.is_reentrant);
    }
    let token = |(op, end): &Call<'_>| (*end)?.value.get("fence")?.as_int().filter(|_| op.f == "acquire");
    let fits = |own: i64| {
        earlier.iter().filter_map(token).all(|it| it < own) && hold.iter().filter_map(token).all(|it| it == own)
    };
    (hold.is_empty() || is_own && rules.is_reentrant) && (!rules.is_fenced || token(&call).is_none_or(fits))
}

/// Returns whether all calls that are acknowledged up to the index `until` can follow the calls `before`.
fn has_order<'a>(rules: Rules, before: &[Call<'a>], left: &[Call<'a>], until: u64) -> bool {
    let acknowledgments = left.iter().filter_map(|(_, end)| Some((*end)?.index));
    let Some(deadline) = acknowledgments.filter(|index| *index <= until).min() else { return true };
    let mut next = (0..left.len()).filter(|at| left[*at].0.index < deadline && is_legal(rules, before, left[*at]));
    next.any(|at| has_order(rules, &[before, &[left[at]]].concat(), &[&left[..at], &left[at + 1..]].concat(), until))
}

/// Returns the first acknowledgment up to which the operations have no order.
fn first_conflict(rules: Rules, history: &History) -> Option<u64> {
    let calls = history.pairs().filter(|(_, end)| end.is_none_or(|end| end.kind != OpKind::Fail));
    let calls: Vec<_> = calls.map(|(op, end)| (op, end.filter(|end| end.kind == OpKind::Ok))).collect();
    let acknowledgments = history.ops().iter().filter(|op| op.kind == OpKind::Ok).map(|op| op.index);
    acknowledgments.into_iter().find(|until| !has_order(rules, &[], &calls, *until))
}

fn models(rules: Rules) -> Vec<String> {
    let models = [rules.is_reentrant.then_some(REENTRANT), rules.is_fenced.then_some(FENCING_TOKENS)];
    models.into_iter().flatten().map(str::to_owned).collect()
}

const ALL_RULES: [Rules; 3] = [
    Rules { is_reentrant: true, is_fenced: false },
    Rules { is_reentrant: false, is_fenced: true },
    Rules { is_reentrant: true, is_fenced: true },
];

#[test]
fn the_models_of_locks_agree_with_the_oracle() {
    for rules in ALL_RULES {
        let service =
            |rng: &mut Rng| Lock { rules, holders: Vec::new(), token: 0, mistakes: one_of(rng, &[0.05, 0.3]) };
        let judge = |history: &History| {
            let report = mutex::check(&with_owners(history), &models(rules), &SearchBudget::Steps);
            let (report, expected) = (report.map_err(|error| error.to_string())?, first_conflict(rules, history));
            let anomalies: Vec<_> = report.paragraphs().iter().map(|it| it.anomaly).collect();
            let is_only_token = expected != first_conflict(Rules { is_fenced: false, ..rules }, history);
            if report.conflicts.first().map(|it| it.op.index) != expected
                || is_only_token != (anomalies == ["wrong-token"])
            {
                return Err(format!("found {report:#?}, expected a conflict at {expected:?}"));
            }
            Ok([anomalies, vec![report.verdict().word()]].concat())
        };
        let kinds = ["valid", "two-holders", "no-holder", if rules.is_fenced { "wrong-token" } else { "invalid" }];
        run_differential(20, service, judge, &kinds);
    }
}

#[test]
fn a_correct_lock_is_never_invalid_if_its_owners_must_be_inferred() {
    for rules in ALL_RULES {
        let judge = |history: &History| match mutex::check(history, &models(rules), &SearchBudget::Steps) {
            Ok(report) if report.verdict() != Verdict::False => Ok(vec![report.verdict().word()]),
            other => Err(format!("{other:#?}")),
        };
        run_differential(60, |_| Lock { rules, holders: Vec::new(), token: 0, mistakes: 0.0 }, judge, &["valid"]);
    }
}
