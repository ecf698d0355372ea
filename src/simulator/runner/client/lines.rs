//! Parses the lines that a client program prints. `docs/clients.md` specifies them.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{self, Op, OpKind, Process};
use gossip_gloomers_checker::json;
use gossip_gloomers_checker::quote::quote;
use thiserror::Error;

use crate::network::{BadLine, MAX_LINE_BYTES};
use crate::workload::WorkloadKind;
use crate::workload::shape::{self, WrongWorkload};

/// The maximum length of an operation's name, which reports show in tables and legends.
const MAX_NAME_BYTES: usize = 64;

/// The keys that an operation may have.
const KEYS: [&str; 4] = ["type", "f", "value", "error"];

/// One line of a client's stdout.
#[derive(Debug, PartialEq)]
pub(super) enum ClientLine {
    /// An invocation or a completion, and whether it has a `value`.
    Operation { op: Op, has_value: bool },
    /// The end of a turn.
    Done,
    /// A message for a node or a service. The network validates it.
    Message,
}

/// The reason why a client's line is rejected. Each message is worded to follow "printed".
#[derive(Debug, PartialEq, Eq, Error)]
pub(super) enum LineError {
    #[error("{0}")]
    Invalid(#[from] BadLine),
    #[error("a line that is not valid UTF-8")]
    NotUtf8,
    #[error("a line whose \"type\" is not invoke, ok, fail, info or done, and that has no \"dest\" for a message")]
    UnknownType,
    #[error("an operation with the key \"{0}\"; only type, f, value and error are allowed")]
    UnknownKey(String),
    #[error(
        "an operation whose \"f\" is not a name of up to {MAX_NAME_BYTES} letters, digits, hyphens and underscores"
    )]
    BadName,
    #[error("an operation that {0}")]
    BadOperation(String),
    #[error("an operation that does not belong to -w {0}, which expects {1}")]
    OtherWorkload(&'static str, &'static str),
    #[error("an operation with a new name, although the test has used {0} names; put data into \"value\", not \"f\"")]
    TooManyNames(usize),
    #[error("a line other than a message while it had no turn")]
    NoTurn,
    #[error("an operation in its setup turn, which is not part of the history")]
    InSetup,
    #[error("a completion while it had no open operation")]
    NoInvocation,
    #[error("a line other than the completion of its open {0} operation")]
    StillOpen(String),
    #[error("its next line without waiting for the line {{\"type\":\"invoked\"}}, after this invocation")]
    DidNotWait,
}

impl ClientLine {
    pub(super) fn parse(line: &str) -> Result<Self, LineError> {
        if line.len() > MAX_LINE_BYTES {
            return Err(BadLine::TooLong.into());
        }
        let value = json::value(line).map_err(|error| BadLine::of_text(line, &error))?;
        let entries = value.entries().ok_or(BadLine::NotAnObject)?;

        match field(entries, "type").and_then(Value::as_str) {
            Some("invoke" | "ok" | "fail" | "info") => {
                check_operation_fields(entries)?;
                Self::parse_operation(value)
            }
            Some("done") => Ok(Self::Done),
            None if field(entries, "dest").is_some() => Ok(Self::Message),
            Some(_) | None => Err(LineError::UnknownType),
        }
    }

    /// Parses an invocation or a completion. An `error` of null counts as no error.
    fn parse_operation(object: Value) -> Result<Self, LineError> {
        let history::ParsedOp { mut op, has_value } =
            history::parse_op(object).map_err(|why| LineError::BadOperation(why.to_owned()))?;
        op.error = op.error.filter(|error| !error.is_nil());
        Ok(Self::Operation { op, has_value })
    }
}

fn field<'a>(entries: &'a [(Value, Value)], name: &str) -> Option<&'a Value> {
    entries.iter().find(|(key, _)| history::name(key) == Some(name)).map(|(_, value)| value)
}

/// Checks that an operation has only the allowed keys, and a valid name.
fn check_operation_fields(entries: &[(Value, Value)]) -> Result<(), LineError> {
    let mut keys = entries.iter().filter_map(|(key, _)| history::name(key));
    if let Some(unknown) = keys.find(|key| !KEYS.contains(key)) {
        return Err(LineError::UnknownKey(quote(unknown)));
    }
    if !field(entries, "f").and_then(Value::as_str).is_some_and(is_name) {
        return Err(LineError::BadName);
    }
    Ok(())
}

/// Returns whether the text is a keyword in EDN and needs no escaping in any report.
fn is_name(text: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_');
    text.len() <= MAX_NAME_BYTES
        && text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(is_allowed)
}

/// Checks an invocation, or an invocation and its completion, by the rules for stored histories. Returns the last of
/// them in the form that the workload's checker reads.
pub(super) fn admit(workload: WorkloadKind, ops: impl IntoIterator<Item = Op>) -> Result<Op, LineError> {
    let ops = ops.into_iter().map(|op| Op { process: Process::Client(0), ..op });
    match shape::prepared(workload, ops.collect()) {
        Ok(history) => Ok(history::into_ops(history).pop().expect("the history has an invocation")),
        Err(WrongWorkload::Field(field)) => Err(LineError::BadOperation(field.problem.to_string())),
        Err(WrongWorkload::Operation { workload, known, .. }) => Err(LineError::OtherWorkload(workload, known)),
        Err(WrongWorkload::Empty) => unreachable!("the history has an invocation"),
    }
}

/// Returns the completion for an operation that was open when a client failed.
pub(super) fn abandoned(invocation: &Op) -> Op {
    Op { kind: OpKind::Info, error: Some(Value::keyword("test-aborted")), ..invocation.clone() }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn op(line: &str) -> Op {
        let Ok(ClientLine::Operation { op, .. }) = ClientLine::parse(line) else { panic!("{line}") };
        op
    }

    #[test]
    fn each_malformed_line_is_rejected_with_its_cause() {
        let named = |name: &str| format!(r#"{{"type":"invoke","f":"{name}"}}"#);
        assert_eq!(op(&named(&"a".repeat(MAX_NAME_BYTES))).f.len(), MAX_NAME_BYTES);
        for (line, cause) in [
            ("connected", "not well-formed JSON"),
            ("", "an empty line"),
            ("{", "an incomplete JSON value"),
            ("[1]", "not an object"),
            (r#"{"type":"OK","f":"read"}"#, "is not invoke, ok"),
            (r#"{"f":"read"}"#, "is not invoke, ok"),
            (r#"{"type":"ok","f":"read","process":1}"#, "the key \"process\""),
            (r#"{"type":"ok"}"#, "is not a name"),
            (&named("a b"), "is not a name"),
            (&named(""), "is not a name"),
            (&named(&"a".repeat(MAX_NAME_BYTES + 1)), "is not a name"),
        ] {
            let error = ClientLine::parse(line).expect_err(line).to_string();
            assert!(error.contains(cause), "{line}: {error}");
        }
    }

    #[test]
    fn operations_are_admitted_as_in_a_stored_history() {
        let [invoke, ok] =
            [r#"{"type":"invoke","f":"write","value":3}"#, r#"{"type":"ok","f":"write","value":4}"#].map(op);
        let keyed = admit(WorkloadKind::LinKv, [invoke.clone()]).expect("a single register");
        assert_eq!(keyed.value.to_json(), r#"["register",3]"#);
        assert_matches!(admit(WorkloadKind::LinKv, [invoke.clone(), ok]), Err(LineError::BadOperation(_)));
        assert_matches!(admit(WorkloadKind::GSet, [invoke]), Err(LineError::OtherWorkload("g-set", _)));
    }
}
