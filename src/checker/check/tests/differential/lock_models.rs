//! Differential test for re-entrant locks and fencing tokens. The oracle tries every order of the operations in every
//! prefix of the history, and states the rules in terms of the operations that came before.

use rand::RngExt as _;

use super::calls::{PossibleCall, acknowledgments, possible_calls};
use super::generate::{Rng, Service, one_of, takes_effect};
use super::{Agreement, coverage_labels, require_not_invalid, run_differential, without};
use crate::check::linearizable::mutex::{self, FENCING_TOKENS, REENTRANT};
use crate::check::{CheckReport as _, SearchBudget};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

const TIMEOUT_RATE: f64 = 0.15;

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
    mistake_rate: f64,
}

impl Lock {
    const fn new(rules: Rules, mistake_rate: f64) -> Self {
        Self { rules, holders: Vec::new(), token: 0, mistake_rate }
    }

    /// Returns whether a correct lock would accept the operation `f` from `process`.
    fn allows(&self, process: u64, f: &str) -> bool {
        let is_holder = self.holders.last() == Some(&process);
        let may_reenter = is_holder && self.rules.is_reentrant;
        if f == "acquire" { self.holders.is_empty() || may_reenter } else { is_holder }
    }

    /// Grants the lock. The token grows if the lock was free. By mistake, it may fall, stay or grow regardless.
    fn acquire(&mut self, process: u64, rng: &mut Rng) {
        if rng.random_bool(self.mistake_rate) {
            self.token += one_of(rng, &[-2, 0, 1]);
        } else if self.holders.is_empty() {
            self.token += 1;
        }
        self.holders.push(process);
    }
}

impl Service for Lock {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        (one_of(rng, &["acquire", "release"]), Value::Nil)
    }

    fn perform(&mut self, process: u64, f: &str, _: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let is_accepted = self.allows(process, f) || rng.random_bool(self.mistake_rate);
        let kind = if rng.random_bool(TIMEOUT_RATE) {
            OpKind::Info
        } else if is_accepted {
            OpKind::Ok
        } else {
            OpKind::Fail
        };

        if is_accepted && takes_effect(rng, kind) {
            if f == "acquire" {
                self.acquire(process, rng);
            } else {
                self.holders.pop();
            }
        }
        (kind, Value::record([("fence", Value::Int(self.token))]))
    }
}

/// Makes each process an owner of its own, by naming it in every entry.
fn with_owners(history: &History) -> History {
    let named = |op: &Op| Op { extra: vec![(Value::keyword("owner"), op.process.to_value())], ..op.clone() };
    history.ops().iter().map(named).collect()
}

/// Returns the fencing token of an acknowledged acquire.
fn granted_token(call: &PossibleCall<'_>) -> Option<i64> {
    if !call.is("acquire") {
        return None;
    }
    call.acknowledgment?.value.get("fence")?.as_int()
}

fn is_free_after(calls: &[PossibleCall<'_>]) -> bool {
    let count = |f| calls.iter().filter(|call| call.is(f)).count();
    count("acquire") == count("release")
}

/// Returns whether `call` may follow the calls `before`. A hold lasts from an acquire of the free lock until the lock
/// is free again.
fn is_legal(rules: Rules, before: &[PossibleCall<'_>], call: &PossibleCall<'_>) -> bool {
    let last_free = (0..=before.len()).rfind(|&count| is_free_after(&before[..count])).expect("the lock starts free");
    let (earlier_holds, current_hold) = before.split_at(last_free);
    let is_held = !current_hold.is_empty();
    let is_holder = is_held && current_hold.iter().all(|it| it.invocation.process == call.invocation.process);

    if call.is("release") {
        // Only a re-entrant lock knows its owner.
        return if rules.is_reentrant { is_holder } else { is_held };
    }
    let may_reenter = rules.is_reentrant && is_holder;
    let is_available = !is_held || may_reenter;
    let has_legal_token = !rules.is_fenced || token_fits(call, earlier_holds, current_hold);
    is_available && has_legal_token
}

/// Returns whether the fencing token of `acquire`, if it has one, exceeds the tokens of the earlier holds and equals
/// those of the current hold.
fn token_fits(
    acquire: &PossibleCall<'_>,
    earlier_holds: &[PossibleCall<'_>],
    current_hold: &[PossibleCall<'_>],
) -> bool {
    let Some(token) = granted_token(acquire) else { return true };
    earlier_holds.iter().filter_map(granted_token).all(|it| it < token)
        && current_hold.iter().filter_map(granted_token).all(|it| it == token)
}

/// Returns whether the sequence `before` can be extended with `remaining` calls to a legal order of lock operations.
/// The order must include every call that was acknowledged at or before the history index `end`. Other calls are
/// optional.
fn has_order<'a>(rules: Rules, before: &[PossibleCall<'a>], remaining: &[PossibleCall<'a>], end: u64) -> bool {
    // The next call must have been invoked before any remaining call was acknowledged.
    let acknowledged = remaining.iter().filter_map(PossibleCall::acknowledged_at);
    let Some(deadline) = acknowledged.filter(|&index| index <= end).min() else { return true };

    for (index, call) in remaining.iter().enumerate() {
        if call.invocation.index < deadline && is_legal(rules, before, call) {
            let extended = [before, &[*call]].concat();
            if has_order(rules, &extended, &without(remaining, index), end) {
                return true;
            }
        }
    }
    false
}

/// Returns the first acknowledgment up to which the operations have no order.
fn first_conflict(rules: Rules, history: &History) -> Option<u64> {
    let calls = possible_calls(history);
    acknowledgments(&calls).into_iter().find(|&end| !has_order(rules, &[], &calls, end))
}

fn models(rules: Rules) -> Vec<String> {
    let mut models = Vec::new();
    if rules.is_reentrant {
        models.push(REENTRANT.to_owned());
    }
    if rules.is_fenced {
        models.push(FENCING_TOKENS.to_owned());
    }
    models
}

/// Compares the checker's first conflict with the oracle's. The checker must blame the token if and only if the
/// conflict disappears when tokens are ignored.
fn judge(rules: Rules, history: &History) -> Agreement {
    let expected = first_conflict(rules, history);
    let expected_without_tokens = first_conflict(Rules { is_fenced: false, ..rules }, history);
    let is_caused_by_token = expected != expected_without_tokens;

    let report =
        mutex::check(&with_owners(history), &models(rules), &SearchBudget::Steps).map_err(|error| error.to_string())?;
    let found = report.conflicts.first().map(|conflict| conflict.op.index);
    let blames_token = report.paragraphs().iter().map(|it| it.anomaly).eq(["wrong-token"]);

    if found != expected || blames_token != is_caused_by_token {
        return Err(format!("found {report:#?}, expected a conflict at {expected:?}"));
    }
    Ok(coverage_labels(&report))
}

const ALL_RULES: [Rules; 3] = [
    Rules { is_reentrant: true, is_fenced: false },
    Rules { is_reentrant: false, is_fenced: true },
    Rules { is_reentrant: true, is_fenced: true },
];

#[test]
fn the_models_of_locks_agree_with_the_oracle() {
    for rules in ALL_RULES {
        let faulty_lock = |rng: &mut Rng| Lock::new(rules, one_of(rng, &[0.05, 0.3]));
        let labels = ["valid", "two-holders", "no-holder", if rules.is_fenced { "wrong-token" } else { "invalid" }];
        run_differential(20, faulty_lock, |history| judge(rules, history), &labels);
    }
}

#[test]
fn a_correct_lock_is_never_invalid_if_its_owners_must_be_inferred() {
    for rules in ALL_RULES {
        let judge =
            |history: &History| require_not_invalid(mutex::check(history, &models(rules), &SearchBudget::Steps));
        run_differential(60, |_| Lock::new(rules, 0.0), judge, &["valid"]);
    }
}
