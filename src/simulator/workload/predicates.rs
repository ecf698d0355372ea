//! Tests on the shape of operations and their values, from which each workload builds its own.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};

/// Returns whether an operation is a read whose result, if it has one, satisfies `passes`.
pub(super) fn is_read(op: &Op, passes: fn(&Value) -> bool) -> bool {
    op.f == "read" && (op.kind != OpKind::Ok || passes(&op.value))
}

/// Returns whether an operation is a transaction that consists only of writes whose name equals `write`, and reads
/// whose results satisfy `passes`.
pub(super) fn is_txn(op: &Op, write: &str, passes: fn(&Value) -> bool) -> bool {
    let is_step = |step: &Value| {
        let of_read = || verb(step) == Some("r") && item(step, 2).is_some_and(|value| passes(&value));
        count(step) == Some(3) && (verb(step) == Some(write) || of_read())
    };
    op.f == "txn" && each(&op.value, is_step)
}

pub(super) fn is_list_or_nil(value: &Value) -> bool {
    value.is_nil() || value.items().is_some()
}

/// Returns whether a value is a list whose elements all satisfy `passes`.
pub(super) fn each(value: &Value, passes: impl Fn(&Value) -> bool) -> bool {
    value.items().is_some_and(|mut items| items.all(|item| passes(&item)))
}

pub(super) fn count(value: &Value) -> Option<usize> {
    value.items().map(|items| items.len())
}

/// Returns the element at an index of a list.
pub fn item(value: &Value, place: usize) -> Option<std::borrow::Cow<'_, Value>> {
    value.items()?.nth(place)
}

/// Returns the keyword that starts a micro-operation, such as `r` or `append`.
pub fn verb(step: &Value) -> Option<&str> {
    if let Value::Vector(parts) | Value::List(parts) = step { parts.first()?.as_keyword() } else { None }
}
