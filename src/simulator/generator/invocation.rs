//! The operations that a generator hands to the clients.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;

/// An operation for a client thread to perform.
#[derive(Debug, Clone, PartialEq)]
pub struct Invocation {
    /// The operation's name, such as `broadcast` or `read`.
    pub f: &'static str,
    /// The operation's value, as it is recorded in the history.
    pub value: Value,
    /// Extra fields for the operation's entries in the history, such as `:final? true`.
    pub marks: Vec<(Value, Value)>,
}

impl Invocation {
    pub(crate) fn new(f: &'static str, value: Value) -> Self {
        Self { f, value, marks: Vec::new() }
    }

    /// Creates an operation on a register, whose value is `[key argument]`.
    pub(crate) fn keyed(f: &'static str, key: i64, argument: Value) -> Self {
        Self::new(f, Value::from_iter([Value::Int(key), argument]))
    }

    pub(crate) fn marked(mut self, key: &'static str, value: Value) -> Self {
        self.marks.push((Value::keyword(key), value));
        self
    }
}

/// Returns whether an operation with this name and value asks a node to change its data.
pub fn is_update(f: &str, value: &Value) -> bool {
    match f {
        "read" | "poll" | "assign" | "subscribe" | "crash" => false,
        "txn" => value.items().is_some_and(|mut steps| steps.any(|step| !is_read_step(&step))),
        _ => true,
    }
}

/// Returns whether a step of a transaction begins with `:r`, whether or not the rest is well-formed.
fn is_read_step(step: &Value) -> bool {
    let Some(mut parts) = step.items() else { return false };
    parts.next().is_some_and(|f| f.as_keyword() == Some("r"))
}

/// The next step of the final phase.
#[derive(Debug, Clone, PartialEq)]
pub enum FinalStep {
    /// Invoke an operation on this free thread.
    Begin(usize, Invocation),
    /// Wait until the phase has lasted this long or an operation completes.
    Wait(Option<Duration>),
    /// The phase is over.
    Over,
}
