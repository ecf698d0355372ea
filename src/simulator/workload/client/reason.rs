//! Describes why an operation did not succeed, including what the client received instead of a valid reply.

use std::fmt::{self, Display};
use std::rc::Rc;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::Duration;

use super::SchemaFault;
use super::error_codes::{KEY_ALREADY_EXISTS, KEY_DOES_NOT_EXIST, PRECONDITION_FAILED, TXN_CONFLICT, standard_error};

/// The reason why an operation did not succeed.
#[derive(Debug, Clone, PartialEq)]
pub enum FailureReason {
    /// No reply arrived before the timeout.
    Timeout(TimeoutHints),
    /// The reply violates its schema.
    Malformed {
        /// The first violation.
        fault: SchemaFault,
        /// The reply's body, shortened and escaped.
        body: String,
    },
    /// The node replied with an error.
    Error {
        /// The error code, if it is an integer.
        code: Option<i64>,
        /// The error's `text` field.
        text: Value,
    },
}

/// A timeout, with hints about its cause.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct TimeoutHints {
    /// How long the client waited.
    pub timeout: Duration,
    /// A message that may have been meant as the reply.
    pub stray: Option<Box<StrayMessage>>,
    /// The node's output after its last newline.
    pub unfinished: Option<PartialLine>,
}

/// Output that does not end in a newline, and is therefore not yet a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartialLine {
    /// The number of bytes that have been read.
    pub bytes: usize,
    /// Whether `bytes` covers all of the output.
    pub is_whole: bool,
    /// The start of the output, shortened and escaped.
    pub text: String,
}

/// A message that arrived while a client was waiting, but was not the reply to its request.
#[derive(Debug, Clone, PartialEq)]
pub struct StrayMessage {
    /// The message's `src` field.
    pub src: Rc<str>,
    /// The message's `dest` field.
    pub dest: Rc<str>,
    /// The waiting client.
    pub client: Rc<str>,
    /// The message's type, shortened and escaped.
    pub kind: Option<String>,
    /// The message's body, shortened and escaped.
    pub body: String,
    /// The reason why the message is not the reply.
    pub mismatch: Mismatch,
}

/// The reason why a message is not the reply to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mismatch {
    /// The message has no `in_reply_to`.
    Missing,
    /// The message's `in_reply_to` is not an integer.
    NotAnInteger {
        /// The JSON text of `in_reply_to`.
        given: String,
        /// The `msg_id` of the request.
        wanted: u64,
    },
    /// The message's `in_reply_to` refers to another request.
    Other {
        /// The JSON text of `in_reply_to`.
        given: String,
        /// The `msg_id` of the request.
        wanted: u64,
    },
    /// The message has the right `in_reply_to` but the wrong destination.
    Elsewhere,
}

impl Mismatch {
    /// Returns whether the message is a reply to an earlier request of the same client.
    pub(super) fn is_late(&self) -> bool {
        let Self::Other { given, wanted } = self else { return false };
        given.parse::<u64>().is_ok_and(|given| (1..*wanted).contains(&given))
    }

    /// Returns a label for grouping mismatches of the same kind.
    const fn name(&self) -> &'static str {
        match self {
            Self::Missing => "in_reply_to missing",
            Self::NotAnInteger { .. } => "in_reply_to not an integer",
            Self::Other { .. } => "in_reply_to of another request",
            Self::Elsewhere => "another dest",
        }
    }

    /// Describes the actual and the expected `in_reply_to`.
    fn in_reply_to(&self) -> String {
        match self {
            Self::Missing => "missing".to_owned(),
            Self::NotAnInteger { given, wanted } => format!("{given} ({}), not the integer {wanted}", type_name(given)),
            Self::Other { given, wanted } => {
                let late = if self.is_late() { ", the msg_id of an earlier request (is it late?)" } else { "" };
                format!("{given}{late}, not {wanted}")
            }
            Self::Elsewhere => "right".to_owned(),
        }
    }
}

/// Returns the type of a JSON value that is not an integer.
fn type_name(json: &str) -> &'static str {
    match json.as_bytes().first() {
        Some(b'"') => "a string",
        Some(b'{') => "an object",
        Some(b'[') => "an array",
        Some(b't' | b'f') => "a boolean",
        Some(b'n') | None => "null",
        Some(_) => "a float",
    }
}

impl StrayMessage {
    /// Describes why the message does not count as the reply.
    fn describe_mismatch(&self) -> String {
        let Self { src, dest, client, mismatch, .. } = self;
        match mismatch {
            Mismatch::Elsewhere => format!("its src is {src} and its dest is {dest}, but dest should be {client}"),
            Mismatch::Missing | Mismatch::NotAnInteger { .. } | Mismatch::Other { .. } => {
                format!("in_reply_to is {}", mismatch.in_reply_to())
            }
        }
    }
}

impl Display for StrayMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { src, dest, client, kind, body, mismatch } = self;
        let kind = kind.as_deref().unwrap_or("a message without a type");
        match mismatch {
            Mismatch::Elsewhere if src == client => {
                write!(f, "{dest} sent {kind} with src {src} and dest {dest} (swapped?): {body}")
            }
            Mismatch::Elsewhere => write!(f, "{src} sent {kind} to {dest} instead of {client}: {body}"),
            Mismatch::Missing | Mismatch::NotAnInteger { .. } | Mismatch::Other { .. } => {
                let in_reply_to = mismatch.in_reply_to();
                write!(f, "{src} sent {kind} to {dest} with in_reply_to {in_reply_to}: {body}")
            }
        }
    }
}

impl Display for PartialLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bytes, is_whole, text } = self;
        let more = if *is_whole { "" } else { "more than " };
        write!(f, "it wrote {more}{bytes} bytes without a newline; is stdout flushed? {text}")
    }
}

impl Display for TimeoutHints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no reply within {} s", self.timeout.as_secs_f64())?;
        if let Some(stray) = &self.stray {
            write!(f, "; {stray}")?;
        }
        if let Some(unfinished) = &self.unfinished {
            write!(f, "; {unfinished}")?;
        }
        Ok(())
    }
}

impl Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timeout(timeout_hints) => timeout_hints.fmt(f),
            Self::Malformed { fault, body } => write!(f, "{fault}: {body}"),
            Self::Error { code, text } => {
                f.write_str(&describe_code(*code))?;
                match text.as_str() {
                    Some(text) => write!(f, ": {}", quote(text)),
                    None if text.is_nil() => Ok(()),
                    None => write!(f, ": {}", quote(&text.to_json())),
                }
            }
        }
    }
}

impl FailureReason {
    /// Returns a label for grouping reasons of the same kind.
    #[must_use]
    pub fn kind(&self) -> String {
        match self {
            Self::Timeout(TimeoutHints { stray: Some(stray), .. }) => {
                format!("no reply, {}", stray.mismatch.name())
            }
            Self::Timeout(TimeoutHints { unfinished: Some(_), .. }) => "no reply, no line end".to_owned(),
            Self::Timeout(_) => "no reply".to_owned(),
            Self::Malformed { fault, .. } => fault.to_string(),
            Self::Error { code, .. } => describe_code(*code),
        }
    }

    /// Returns whether a correct node may return this error, such as a failed compare-and-set, a missing key or a
    /// transaction conflict.
    #[must_use]
    pub fn is_ordinary(&self) -> bool {
        let Self::Error { code: Some(code), .. } = self else { return false };
        matches!(*code, KEY_DOES_NOT_EXIST | KEY_ALREADY_EXISTS | PRECONDITION_FAILED | TXN_CONFLICT)
    }

    /// Returns whether the node replied that the operation has not taken effect and never will.
    #[must_use]
    pub fn is_definite(&self) -> bool {
        let Self::Error { code: Some(code), .. } = self else { return false };
        standard_error(*code).is_some_and(|error| error.is_definite)
    }

    /// Describes the failure of a request that every node must reply to, such as `init`. The caller puts the node's
    /// name in front of the text.
    #[must_use]
    pub fn describe_request(&self, request_type: &str) -> String {
        match self {
            Self::Timeout(TimeoutHints { timeout, stray, unfinished }) => {
                let mut clauses = vec![format!("did not reply to {request_type} within {} s", timeout.as_secs_f64())];
                if let Some(stray) = stray {
                    clauses.push(format!("it sent {} instead: {}", stray.body, stray.describe_mismatch()));
                }
                if let Some(unfinished) = unfinished {
                    clauses.push(unfinished.to_string());
                }
                clauses.join("; ")
            }
            Self::Malformed { .. } => format!("replied to {request_type}, but {self}"),
            Self::Error { .. } => format!("replied to {request_type} with {self}"),
        }
    }
}

/// Formats an error code, for example `error 13 (crash)`.
fn describe_code(code: Option<i64>) -> String {
    let Some(code) = code else { return "an error whose code is not an integer".to_owned() };
    let name = standard_error(code).map_or("a custom code", |error| error.name);
    format!("error {code} ({name})")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stray(mismatch: Mismatch) -> FailureReason {
        let stray = StrayMessage {
            src: "n0".into(),
            dest: "c2".into(),
            client: "c2".into(),
            kind: Some("echo_ok".into()),
            body: "{}".into(),
            mismatch,
        };
        FailureReason::Timeout(TimeoutHints {
            timeout: Duration::from_secs(5),
            stray: Some(Box::new(stray)),
            unfinished: None,
        })
    }

    #[test]
    fn every_wrong_in_reply_to_is_named() {
        let wanted = 3;
        for (mismatch, words) in [
            (Mismatch::Missing, "missing"),
            (Mismatch::NotAnInteger { given: "\"3\"".into(), wanted }, "\"3\" (a string), not the integer 3"),
            (Mismatch::NotAnInteger { given: "3.0".into(), wanted }, "3.0 (a float), not the integer 3"),
            (Mismatch::NotAnInteger { given: "null".into(), wanted }, "null (null), not the integer 3"),
            (Mismatch::Other { given: "0".into(), wanted }, "0, not 3"),
            (Mismatch::Other { given: "7".into(), wanted }, "7, not 3"),
            (Mismatch::Other { given: "2".into(), wanted }, "2, the msg_id of an earlier request (is it late?), not 3"),
        ] {
            let reason = stray(mismatch);
            assert_eq!(
                reason.to_string(),
                format!("no reply within 5 s; n0 sent echo_ok to c2 with in_reply_to {words}: {{}}")
            );
            let of_init = format!("did not reply to init within 5 s; it sent {{}} instead: in_reply_to is {words}");
            assert_eq!(reason.describe_request("init"), of_init);
        }
    }

    #[test]
    fn an_error_is_described_with_its_name_and_text() {
        let error = |code, text| FailureReason::Error { code, text };
        for (reason, words) in [
            (error(Some(13), "no disk".into()), "error 13 (crash): no disk"),
            (error(Some(1000), Value::Nil), "error 1000 (a custom code)"),
            (error(None, Value::ints(vec![1])), "an error whose code is not an integer: [1]"),
        ] {
            assert_eq!(reason.to_string(), words);
            assert_eq!(reason.describe_request("topology"), format!("replied to topology with {words}"));
        }
    }

    #[test]
    fn swapped_addresses_and_a_missing_newline_are_reported() {
        let FailureReason::Timeout(timeout_hints) = stray(Mismatch::Elsewhere) else { panic!("expected a timeout") };
        let stray = timeout_hints
            .stray
            .clone()
            .map(|stray| Box::new(StrayMessage { src: "c2".into(), dest: "n0".into(), ..*stray }));
        let swapped = FailureReason::Timeout(TimeoutHints { stray, ..timeout_hints.clone() });
        assert!(swapped.to_string().contains("n0 sent echo_ok with src c2 and dest n0 (swapped?): {}"));
        let unfinished = Some(PartialLine { bytes: 75, is_whole: true, text: "{\"src\"".into() });
        let open = FailureReason::Timeout(TimeoutHints { stray: None, unfinished, ..timeout_hints });
        let words =
            "did not reply to init within 5 s; it wrote 75 bytes without a newline; is stdout flushed? {\"src\"";
        assert_eq!(open.describe_request("init"), words);
    }
}
