//! Normalizes the fields of a stored history to the form that the checkers read, or rejects them with a reason.
//!
//! Other tools may put a field only on the invocation or only on the completion, omit values, or put the key in a
//! separate field. A checker would silently ignore all of these variations.

use gossip_gloomers_checker::check::quoted;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{self, History, Op, OpKind};
use thiserror::Error;

use crate::workload::Data;
use crate::workload::predicates::{count, item};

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

fn bad(op: &Op, problem: FieldProblem) -> BadField {
    BadField { index: op.index, kind: op.kind.name(), f: gossip_gloomers_checker::quote::quote(&op.f), problem }
}

/// Returns a history in which each invocation and its completion agree on all fields, and in which the keys of
/// registers are part of the values.
pub(super) fn normalized(data: Data, history: History) -> Result<History, BadField> {
    let (has_value, partners): (Vec<_>, Vec<_>) = (0..history.ops().len())
        .map(|position| (history::has_value(&history, position), history.partner(position)))
        .unzip();
    let mut ops = history::into_ops(history);
    for op in ops.iter_mut().filter(|op| op.is_client()) {
        normalize_marks(op)?;
    }
    for position in 0..ops.len() {
        let (before, rest) = ops.split_at_mut(position);
        let op = &mut rest[0];
        let is_answered = op.kind == OpKind::Ok && WITH_RESULT.contains(&&*op.f);
        if op.is_client() && is_answered && !has_value[position] {
            return Err(no_value(op));
        }
        if let Some(begin) = partners[position].filter(|begin| *begin < position) {
            reconcile(&mut before[begin], op)?;
            if reads_other_key(data, &before[begin], op) {
                return Err(bad(op, FieldProblem::OtherKey));
            }
        }
    }
    for (position, op) in ops.iter().enumerate().filter(|(_, op)| op.is_invocation() && op.value.is_nil()) {
        let is_given = has_value[position] || partners[position].is_some_and(|end| has_value[end]);
        if op.f == "echo" || WITH_ARGUMENT.contains(&&*op.f) && !is_given {
            return Err(no_value(op));
        }
    }
    normalize_keys(data, &mut ops)?;
    Ok(ops.into_iter().collect())
}

fn no_value(op: &Op) -> BadField {
    let others: Vec<_> =
        op.extra.iter().map(|(name, _)| gossip_gloomers_checker::quote::quote(&name.to_string())).collect();
    let others = if others.is_empty() { String::new() } else { format!(" (its other fields: {})", others.join(", ")) };
    bad(op, FieldProblem::NoValue(others))
}

/// Renames JSON's `final` to `final?`, and removes a `:key` or `:final?` that is nil.
fn normalize_marks(op: &mut Op) -> Result<(), BadField> {
    for (name, _) in op.extra.iter_mut().filter(|(name, _)| name.as_keyword() == Some("final")) {
        *name = Value::keyword("final?");
    }
    op.extra.retain(|(name, value)| !(value.is_nil() && matches!(name.as_keyword(), Some("key" | "final?"))));
    if op.extra("final?").is_some_and(|mark| !matches!(mark, Value::Bool(_))) {
        return Err(bad(op, FieldProblem::NotBoolean));
    }
    Ok(())
}

/// Copies fields between an invocation and its completion, so that each has the fields that only the other had.
fn reconcile(begin: &mut Op, end: &mut Op) -> Result<(), BadField> {
    for name in ["key", "final?"] {
        match (begin.extra(name).cloned(), end.extra(name).cloned()) {
            (Some(one), Some(other)) if !one.same(&other) => return Err(bad(end, FieldProblem::Contradiction(name))),
            (Some(value), None) => end.extra.push((Value::keyword(name), value)),
            (None, Some(value)) => begin.extra.push((Value::keyword(name), value)),
            _ => {}
        }
    }
    let (has_argument, is_ok) = (WITH_ARGUMENT.contains(&&*end.f), end.kind == OpKind::Ok);
    if has_argument && is_ok && !end.value.is_nil() {
        if begin.value.is_nil() {
            begin.value = end.value.clone();
        }
        return if begin.value.same(&end.value) { Ok(()) } else { Err(bad(end, FieldProblem::Contradiction("value"))) };
    }
    // An operation that did not succeed has no result, although some tools store the error as its value.
    if has_argument && !begin.value.is_nil() || !is_ok && (end.f == "read" || end.value.is_nil()) {
        end.value = begin.value.clone();
    } else if has_argument {
        begin.value = end.value.clone();
    }
    Ok(())
}

/// Returns whether a read asked for `[key nil]` and returned the value of another key.
fn reads_other_key(data: Data, begin: &Op, end: &Op) -> bool {
    let key = |op: &Op| item(&op.value, 0).filter(|_| count(&op.value) == Some(2)).map(std::borrow::Cow::into_owned);
    // In a set workload, a two-element list may be the whole set rather than a key and a value.
    let has_key = data == Data::Registers || data == Data::Set && item(&begin.value, 1).is_some_and(|it| it.is_nil());
    end.f == "read" && has_key && key(begin).zip(key(end)).is_some_and(|(asked, found)| !asked.same(&found))
}

/// Checks that all operations have a `:key` or none has, and moves the keys of registers into their values.
fn normalize_keys(data: Data, ops: &mut [Op]) -> Result<(), BadField> {
    let clients = || ops.iter().filter(|op| op.is_client());
    let Some(keyed) = clients().find(|op| op.extra("key").is_some()) else { return Ok(()) };
    if !matches!(data, Data::Registers | Data::Set | Data::Counter) {
        return Err(bad(keyed, FieldProblem::UnusableKey));
    }
    if let Some(op) = clients().find(|op| op.extra("key").is_none()) {
        return Err(bad(op, FieldProblem::NoKey));
    }
    if data == Data::Counter {
        return Ok(());
    }
    let is_repeated = clients().all(|op| op.value.is_nil() || repeats_key(op));
    let has_two = |op: &&Op| op.f == "read" && op.is_invocation() && count(&op.value) == Some(2);
    if let Some(op) = clients().find(has_two).filter(|_| !is_repeated) {
        return Err(bad(op, FieldProblem::TwoKeys));
    }
    for op in ops.iter_mut().filter(|op| op.is_client()) {
        let has_key = is_repeated && !op.value.is_nil();
        if data == Data::Registers && !has_key {
            op.value = Value::Vector(op.extra("key").cloned().into_iter().chain([op.value.clone()]).collect());
        } else if data == Data::Set && has_key {
            op.value = item(&op.value, 1).expect("it is a pair").into_owned();
        }
    }
    Ok(())
}

/// Returns whether an operation's value is a pair whose first element is the operation's `:key`.
fn repeats_key(op: &Op) -> bool {
    let is_pair = |value: &Value| count(value) == Some(2);
    let begins_with_key = item(&op.value, 0).zip(op.extra("key")).is_some_and(|(first, key)| first.same(key));
    is_pair(&op.value) && begins_with_key && (op.f != "cas" || item(&op.value, 1).is_some_and(|it| is_pair(&it)))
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
        let mut steps = Vec::new();
        for step in op.value.items().into_iter().flatten() {
            let mut parts: Vec<Value> = step.items().into_iter().flatten().map(std::borrow::Cow::into_owned).collect();
            let is_read = parts[0].as_keyword() == Some("r");
            if is_read && op.kind == OpKind::Ok && parts[2].is_nil() {
                return Err(bad(op, FieldProblem::InitialValue("reads nil".to_owned())));
            }
            if parts[2].same(initial) {
                if !is_read {
                    return Err(bad(op, FieldProblem::InitialValue(format!("writes {}", quoted(initial)))));
                }
                parts[2] = Value::Nil;
            }
            steps.push(Value::Vector(parts));
        }
        op.value = Value::Vector(steps);
    }
    Ok(ops.into_iter().collect())
}
