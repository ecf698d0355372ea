//! Probes read each replica's state after the test, so that the replicas can be compared. Each workload defines its own
//! probes.
//!
//! The result of a probe is a list of values, such as the sorted elements of a set or the single value of a register.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Debug;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;

use crate::workload::client::Request;

/// Reads one part of a replica's state, with one or more requests.
pub trait ConvergenceProbe: Debug {
    /// Returns the key that the probe reads, or nil if the workload has no keys.
    fn key(&self) -> Value {
        Value::Nil
    }

    /// Returns the next request, given the values received so far.
    fn request(&self, received: &[Value]) -> Request;

    /// Appends the values of a valid reply to `received`. Returns whether another request is needed.
    fn receive(&self, reply: Vec<(Box<str>, Value)>, received: &mut Vec<Value>) -> bool;
}

/// Returns the elements of a list, or nothing if the value is not a list.
pub(super) fn items(value: &Value) -> Vec<Value> {
    value.items().into_iter().flatten().map(Cow::into_owned).collect()
}

/// Returns the keys that clients tried to write, whether or not they succeeded.
pub(super) fn written(history: &[Op]) -> BTreeSet<String> {
    history.iter().filter(|op| op.is_invocation()).flat_map(keys_of).collect()
}

/// Returns the keys that an operation such as `[[:w 5 1]]` or `[[:send "5" 1]]` writes.
fn keys_of(op: &Op) -> Vec<String> {
    let steps = if let Value::Vector(steps) = &op.value { steps.as_slice() } else { &[] };
    let key = |step: &Value| {
        let Value::Vector(parts) = step else { return None };
        match (parts.first()?.as_keyword()?, parts.get(1)?) {
            ("w", Value::Int(key)) => Some(key.to_string()),
            ("send", Value::Str(key)) => Some(key.to_string()),
            _ => None,
        }
    };
    steps.iter().filter_map(key).collect()
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::history::History;

    use super::*;

    #[test]
    fn every_written_key_is_probed_once() {
        for (value, keys) in [
            ("[[:w 7 1] [:r 9 nil] [:w 5 2] [:w 7 2]]", &["5", "7"][..]),
            ("[[:send \"5\" 1]]", &["5"]),
            ("[[:poll]]", &[]),
            ("nil", &[]),
        ] {
            let line = format!("{{:index 0, :time 0, :type :invoke, :process 0, :f :txn, :value {value}}}\n");
            let history: History = line.parse().expect("a history");
            assert_eq!(written(history.ops()), keys.iter().map(ToString::to_string).collect());
        }
    }
}
