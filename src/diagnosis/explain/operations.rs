//! Reads the contents of an operation: its error, the elements of a set, and the micro-operations of a transaction.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, TxnStep, txn_steps};
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_simulator::generator;

/// The maximum number of characters quoted from an error. It is generous because the end is often the useful part.
const MAX_ERROR: usize = 300;

/// Returns the name of an operation's error. For a malformed reply, returns only what is wrong with the reply.
pub(super) fn error_of(end: &Op) -> Option<String> {
    let error = end.error.as_ref()?;
    Some(match reply_fault(end) {
        Some(fault) => truncate_chars(fault, MAX_ERROR),
        None => short_error_name(error),
    })
}

/// Returns what is wrong with the reply to an operation, if the reply was malformed.
fn reply_fault(end: &Op) -> Option<&str> {
    end.extra("exception")?.get("data")?.get("fault")?.as_str()
}

/// Names an error that is a keyword, a list that starts with one, or a string. Any other error is printed as JSON.
fn short_error_name(error: &Value) -> String {
    let first_item = error.items().and_then(|mut items| items.next());
    let leading_keyword = first_item.as_deref().and_then(Value::as_keyword);
    match error.as_keyword().or(leading_keyword).or_else(|| error.as_str()) {
        Some(name) => truncate_chars(name, MAX_ERROR),
        None => truncate_chars(&error.to_json(), MAX_ERROR),
    }
}

/// Returns whether an operation adds its value to a set.
pub(super) fn is_add(op: &Op) -> bool {
    matches!(&*op.f, "add" | "broadcast")
}

/// Returns whether a read of a set returned the value.
pub(super) fn read_includes(read: &Op, value: &Value) -> bool {
    match (&read.value, value) {
        (Value::Ints(ints), Value::Int(wanted)) => ints.iter().any(|int| int == *wanted),
        (list, _) => list.items().is_some_and(|mut items| items.any(|item| *item == *value)),
    }
}

/// Returns the key and value of each write in a transaction.
pub(super) fn txn_writes(op: &Op) -> impl Iterator<Item = (&Value, &Value)> {
    txn_steps(&op.value).filter(TxnStep::is_write).map(|step| (step.key, step.value))
}

/// Returns whether an operation asks a node to change its data.
pub(super) fn is_update(op: &Op) -> bool {
    generator::is_update(&op.f, &op.value)
}
