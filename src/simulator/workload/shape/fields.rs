//! Normalizes the fields of a stored history to the form that the checkers read, or rejects them with a reason.
//!
//! Other tools may put a field only on the invocation or only on the completion, omit values, or put the key in a
//! separate field. A checker would silently ignore all of these variations.

use gossip_gloomers_checker::check::quoted;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{self, History, Op, OpKind};
use gossip_gloomers_checker::quote::quote;
use thiserror::Error;

use crate::workload::Data;
use crate::workload::convergence_probe::items;
use crate::workload::predicates::{as_pair, is_pair};

/// Functions (`:f`) whose value is an argument, which the completion repeats.
const WITH_ARGUMENT: [&str; 4] = ["write", "cas", "add", "broadcast"];
/// Functions whose successful completion has a result as its value.
const WITH_RESULT: [&str; 6] = ["read", "generate", "echo", "txn", "send", "poll"];

/// An operation with a missing, contradictory or unsupported field.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the :{f} operation (:{kind}) at index {index} {problem}")]
pub struct BadField {
    index: u64,
    kind: &'static str,
    f: String,
    /// The problem with the operation's fields.
    pub problem: FieldProblem,
}

/// The reason why a field cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FieldProblem {
    /// The value is missing. The string lists the operation's other fields, because one of them may hold the value.
    #[error("has no :value{0}")]
    NoValue(String),
    /// The invocation and the completion disagree on this field.
    #[error("has a different :{0} than its invocation")]
    Contradiction(&'static str),
    /// The values of a read's invocation and completion begin with different keys.
    #[error("has a different key in its :value than its invocation")]
    OtherKey,
    /// `:final?` is not a boolean.
    #[error("has a :final? that is neither true nor false")]
    NotBoolean,
    /// Only some operations have a `:key`.
    #[error("has no :key, although other operations have one")]
    NoKey,
    /// The workload's histories cannot be split by `:key`.
    #[error("has a :key, but only lin-kv, set and counter histories can be split by :key")]
    UnusableKey,
    /// The operation has a `:key` and another key in its value.
    #[error("has a :key, and another key in its :value")]
    TwoKeys,
    /// With `--initial-value`, a value that the transaction reads or writes cannot be told apart from the initial
    /// state.
    #[error("{0}, so its transaction cannot be checked with this --initial-value")]
    InitialValue(String),
}

/// The facts about an entry that a [`History`] knows, but the entry's [`Op`] does not.
struct EntryFacts {
    /// Whether the entry had a `:value` in its file. A missing value is stored as nil.
    has_value: bool,
    /// The position of the entry's invocation or completion.
    partner: Option<usize>,
}

fn bad_field(op: &Op, problem: FieldProblem) -> BadField {
    BadField { index: op.index, kind: op.kind.name(), f: quote(&op.f), problem }
}

/// Returns a history in which each invocation and its completion agree on all fields, and in which the keys of
/// registers are part of the values.
pub(super) fn normalized(data: Data, history: History) -> Result<History, BadField> {
    let facts: Vec<_> = (0..history.ops().len())
        .map(|position| EntryFacts {
            has_value: history::has_value(&history, position),
            partner: history.partner(position),
        })
        .collect();
    let mut ops = history::into_ops(history);

    for op in ops.iter_mut().filter(|op| op.is_client()) {
        normalize_marks(op)?;
    }
    // An argument or a key may be on only one entry of a pair, so the pairs are reconciled before those are checked.
    reconcile_pairs(data, &mut ops, &facts)?;
    check_arguments(&ops, &facts)?;
    normalize_keys(data, &mut ops)?;
    Ok(ops.into_iter().collect())
}

/// Makes each completion agree with its invocation. Fails at the first completion that lacks its result or contradicts
/// its invocation. `facts` has one element for each of the `ops`.
fn reconcile_pairs(data: Data, ops: &mut [Op], facts: &[EntryFacts]) -> Result<(), BadField> {
    for (position, entry) in facts.iter().enumerate() {
        let op = &ops[position];
        let needs_result = op.is_client() && op.kind == OpKind::Ok && WITH_RESULT.contains(&&*op.f);
        if needs_result && !entry.has_value {
            return Err(no_value(op));
        }

        // Each pair is handled once, at its completion.
        let Some(invoked_at) = entry.partner.filter(|&partner| partner < position) else { continue };
        let [invocation, completion] = ops.get_disjoint_mut([invoked_at, position]).expect("a pair has two entries");
        reconcile_pair(data, invocation, completion)?;
    }
    Ok(())
}

/// Fills in the fields that only one entry of a pair has. Fails if the entries contradict each other.
fn reconcile_pair(data: Data, invocation: &mut Op, completion: &mut Op) -> Result<(), BadField> {
    reconcile_marks(invocation, completion)?;
    if WITH_ARGUMENT.contains(&&*completion.f) {
        reconcile_argument(invocation, completion)?;
    } else {
        fill_missing_result(invocation, completion);
    }
    if reads_other_key(data, invocation, completion) {
        return Err(bad_field(completion, FieldProblem::OtherKey));
    }
    Ok(())
}

/// Fails if an invocation lacks its argument. An explicit nil in the invocation or in its completion counts as an
/// argument, except for `echo`.
fn check_arguments(ops: &[Op], facts: &[EntryFacts]) -> Result<(), BadField> {
    for (op, entry) in ops.iter().zip(facts) {
        if !op.is_invocation() || !op.value.is_nil() {
            continue;
        }
        if op.f == "echo" {
            return Err(no_value(op));
        }

        // An omitted value is nil too, so only `facts` shows whether the file had one.
        let completion_has_value = entry.partner.is_some_and(|completion| facts[completion].has_value);
        let is_omitted = !entry.has_value && !completion_has_value;
        if is_omitted && WITH_ARGUMENT.contains(&&*op.f) {
            return Err(no_value(op));
        }
    }
    Ok(())
}

/// Returns the error for a missing value. It lists the other fields, because one of them may hold the value.
fn no_value(op: &Op) -> BadField {
    let names: Vec<_> = op.extra.iter().map(|(name, _)| quote(&name.to_string())).collect();
    let hint = if names.is_empty() { String::new() } else { format!(" (its other fields: {})", names.join(", ")) };
    bad_field(op, FieldProblem::NoValue(hint))
}

/// Renames JSON's `final` to `final?`, and removes a `:key` or `:final?` that is nil. Fails if `:final?` is not a
/// boolean.
fn normalize_marks(op: &mut Op) -> Result<(), BadField> {
    for (name, _) in op.extra.iter_mut().filter(|(name, _)| name.as_keyword() == Some("final")) {
        *name = Value::keyword("final?");
    }
    op.extra.retain(|(name, value)| {
        let is_mark = matches!(name.as_keyword(), Some("key" | "final?"));
        !is_mark || !value.is_nil()
    });

    if op.extra("final?").is_some_and(|mark| !matches!(mark, Value::Bool(_))) {
        return Err(bad_field(op, FieldProblem::NotBoolean));
    }
    Ok(())
}

/// Copies a `:key` or `:final?` that only one entry of a pair has to the other entry. Fails if the entries disagree.
fn reconcile_marks(invocation: &mut Op, completion: &mut Op) -> Result<(), BadField> {
    for name in ["key", "final?"] {
        match (invocation.extra(name), completion.extra(name)) {
            (Some(invoked), Some(completed)) if !invoked.same(completed) => {
                return Err(bad_field(completion, FieldProblem::Contradiction(name)));
            }
            (Some(value), None) => completion.extra.push((Value::keyword(name), value.clone())),
            (None, Some(value)) => invocation.extra.push((Value::keyword(name), value.clone())),
            (Some(_), Some(_)) | (None, None) => {}
        }
    }
    Ok(())
}

/// Gives a completion that has no result the value of its invocation.
fn fill_missing_result(invocation: &Op, completion: &mut Op) {
    // A read that did not succeed has no result, although some tools store the error as its value.
    let lacks_result = completion.kind != OpKind::Ok && (completion.f == "read" || completion.value.is_nil());
    if lacks_result {
        completion.value = invocation.value.clone();
    }
}

/// Gives both entries of a pair the operation's argument. Fails if a successful completion states a different one.
fn reconcile_argument(invocation: &mut Op, completion: &mut Op) -> Result<(), BadField> {
    if invocation.value.is_nil() {
        invocation.value = completion.value.clone();
    }
    let completion_states_argument = completion.kind == OpKind::Ok && !completion.value.is_nil();
    if !completion_states_argument {
        completion.value = invocation.value.clone();
    } else if !invocation.value.same(&completion.value) {
        return Err(bad_field(completion, FieldProblem::Contradiction("value")));
    }
    Ok(())
}

/// Returns whether a read asked for `[key nil]` and returned the value of another key.
fn reads_other_key(data: Data, invocation: &Op, completion: &Op) -> bool {
    if completion.f != "read" {
        return false;
    }
    let Some((requested_key, placeholder)) = as_pair(&invocation.value) else { return false };
    let Some((returned_key, _)) = as_pair(&completion.value) else { return false };

    // In a set workload, a two-element list may be the whole set rather than a key and a value.
    let is_keyed_set = data == Data::Set && placeholder.is_nil();
    let has_keys = data == Data::Registers || is_keyed_set;
    has_keys && !requested_key.same(&returned_key)
}

/// Checks that all operations have a `:key` or none has, and puts the keys where the workload's checker reads them.
fn normalize_keys(data: Data, ops: &mut [Op]) -> Result<(), BadField> {
    let has_key = |op: &Op| op.extra("key").is_some();
    let Some(keyed) = client_ops(ops).find(|op| has_key(op)) else { return Ok(()) };
    if !matches!(data, Data::Registers | Data::Set | Data::Counter) {
        return Err(bad_field(keyed, FieldProblem::UnusableKey));
    }
    if let Some(keyless) = client_ops(ops).find(|op| !has_key(op)) {
        return Err(bad_field(keyless, FieldProblem::NoKey));
    }

    // The checker of counters reads `:key` as it stands.
    if data == Data::Counter { Ok(()) } else { normalize_keyed_values(data, ops) }
}

/// Returns whether the operations repeat their `:key` in their values, as in `{:key 1, :value [1 5]}`. One value can
/// look like that by chance, so every value other than nil must have this form.
///
/// Fails if the keys are not repeated throughout, but the invocation of a read still has a key in its value.
fn detect_repeated_keys(ops: &[Op]) -> Result<bool, BadField> {
    if client_ops(ops).all(|op| op.value.is_nil() || repeats_key(op)) {
        return Ok(true);
    }
    // A read has no argument, so a pair in its invocation can only name a key.
    match client_ops(ops).find(|op| op.f == "read" && op.is_invocation() && is_pair(&op.value)) {
        Some(read) => Err(bad_field(read, FieldProblem::TwoKeys)),
        None => Ok(false),
    }
}

/// Rewrites the values of client operations, which must all have a `:key`. Afterwards a register's value is
/// `[key value]`, and a set's value has no key. Fails if a read names a second key in its value.
fn normalize_keyed_values(data: Data, ops: &mut [Op]) -> Result<(), BadField> {
    let values_repeat_keys = detect_repeated_keys(ops)?;
    for op in ops.iter_mut().filter(|op| op.is_client()) {
        let value_has_key = values_repeat_keys && !op.value.is_nil();
        if data == Data::Registers && !value_has_key {
            let key = op.extra("key").expect("every client operation has a :key");
            op.value = Value::Vector(vec![key.clone(), op.value.clone()]);
        } else if data == Data::Set && value_has_key {
            let (_key, value) = as_pair(&op.value).expect("a value that repeats its key is a pair");
            op.value = value.into_owned();
        }
    }
    Ok(())
}

fn client_ops(ops: &[Op]) -> impl Iterator<Item = &Op> {
    ops.iter().filter(|op| op.is_client())
}

/// Returns whether an operation's value is a pair whose first element is the operation's `:key`.
fn repeats_key(op: &Op) -> bool {
    let Some((first, second)) = as_pair(&op.value) else { return false };
    // A `cas` with a key is `[key [from to]]`. A plain `[from to]` has none, even if `from` equals the key.
    if op.f == "cas" && !is_pair(&second) {
        return false;
    }
    op.extra("key").is_some_and(|key| first.same(key))
}

/// Rewrites transactions on registers whose initial value is `initial`, so that reads of that value return nil. The
/// checker assumes that registers start as nil.
///
/// # Errors
/// Fails if a transaction writes `initial` or reads nil, because in the rewritten history both would be
/// indistinguishable from the initial state.
pub fn with_initial_as_nil(history: History, initial: &Value) -> Result<History, BadField> {
    let mut ops = history::into_ops(history);
    for op in ops.iter_mut().filter(|op| op.is_client()) {
        let steps = op.value.items().into_iter().flatten();
        let rewritten = steps.map(|step| step_with_initial_as_nil(op, &step, initial)).collect::<Result<_, _>>()?;
        op.value = Value::Vector(rewritten);
    }
    Ok(ops.into_iter().collect())
}

/// Returns a copy of one step of the transaction `op`, in which a read of `initial` is a read of nil. Fails if the step
/// writes `initial` or has read nil.
fn step_with_initial_as_nil(op: &Op, step: &Value, initial: &Value) -> Result<Value, BadField> {
    let mut parts = items(step);
    let [f, _key, value, ..] = &mut parts[..] else { unreachable!("an admitted step has three parts, unlike {step}") };
    let is_read = f.as_keyword() == Some("r");
    if is_read && op.kind == OpKind::Ok && value.is_nil() {
        return Err(bad_field(op, FieldProblem::InitialValue("reads nil".to_owned())));
    }

    if value.same(initial) {
        if !is_read {
            return Err(bad_field(op, FieldProblem::InitialValue(format!("writes {}", quoted(initial)))));
        }
        *value = Value::Nil;
    }
    Ok(Value::Vector(parts))
}
