//! A client sends one request at a time and maps each reply to an outcome in the history (protocol §2).

mod reason;
mod schema_fault;

use std::rc::Rc;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::OpKind;
use gossip_gloomers_checker::json;
use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::{Duration, Time};
use serde_json::value::RawValue;

use crate::network::EmbeddedList;

pub use reason::{FailureReason, Mismatch, PartialLine, StrayMessage, TimeoutHints};
pub use schema_fault::SchemaFault;

/// The timeout for `init_ok`, unless `--init-timeout` is given.
pub const INIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for all other replies, unless the workload or `--client-timeout` sets another.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// A field of a reply, and the predicate that its value must satisfy.
pub type Field = (&'static str, fn(&Value) -> bool);

/// The schema of a reply. A reply must have exactly these fields, plus `type`, `in_reply_to` and an optional `msg_id`.
#[derive(Debug, Clone, Copy)]
pub struct Schema {
    /// The reply's `type`.
    pub kind: &'static str,
    /// The required fields.
    pub fields: &'static [Field],
}

/// A request for a client to send.
#[derive(Debug, Clone)]
pub struct Request {
    /// A JSON object with at least one key, in Maelstrom's order (protocol §1.5). The client appends `msg_id`.
    pub body: String,
    /// The schema of a valid reply.
    pub reply: Schema,
    /// How long to wait for the reply.
    pub timeout: Duration,
}

impl Request {
    /// Creates a request with the default timeout. `kind` and `fields` describe the expected reply.
    pub fn new(body: impl Into<String>, kind: &'static str, fields: &'static [Field]) -> Self {
        Self { body: body.into(), reply: Schema { kind, fields }, timeout: TIMEOUT }
    }
}

/// The result of a request.
#[derive(Debug, Clone, PartialEq)]
pub enum ClientReply {
    /// A reply that is not an error, with its fields in their original order.
    Reply(Vec<(Box<str>, Value)>),
    /// A reply of type `error`.
    Error {
        /// The error code, if it is an integer.
        code: Option<i64>,
        /// The error's `text` field.
        text: Value,
    },
    /// A reply whose body cannot be parsed.
    Unreadable {
        /// The parser's error message.
        why: String,
        /// The body, shortened and escaped.
        body: String,
    },
    /// No reply arrived before the timeout.
    TimedOut(TimeoutHints),
}

/// How a workload's clients treat errors (the two tables of protocol §2.4).
#[derive(Debug, Clone, Copy)]
pub struct ErrorPolicy {
    /// Whether errors and timeouts are mapped to `:fail` or `:info`. If false, each is recorded as an exception.
    pub maps_errors: bool,
    /// The operations that have no side effects. Any error in one of them is a definite failure.
    pub idempotent: &'static [&'static str],
    /// Whether a client is reused, rather than replaced, after an operation whose outcome is unknown.
    pub reusable: bool,
}

/// An operation that did not succeed, as the history records it.
#[derive(Debug, Clone, PartialEq)]
pub struct OperationFailure {
    /// [`OpKind::Fail`] or [`OpKind::Info`].
    pub kind: OpKind,
    /// The value of the `:error` field.
    pub error: Value,
    /// The value of the `:exception` field, if there is one.
    pub exception: Option<Value>,
    /// The detailed reason, for reports.
    pub reason: Box<FailureReason>,
}

/// Error codes with their names, and whether they are definite (protocol §2.3).
const CODES: [(i64, &str, bool); 11] = [
    (0, "timeout", false),
    (1, "node-not-found", true),
    (10, "not-supported", true),
    (11, "temporarily-unavailable", true),
    (12, "malformed-request", true),
    (13, "crash", false),
    (14, "abort", true),
    (20, "key-does-not-exist", true),
    (21, "key-already-exists", true),
    (22, "precondition-failed", true),
    (30, "txn-conflict", true),
];

/// Looks up an error code in [`CODES`].
fn named(code: i64) -> Option<(i64, &'static str, bool)> {
    CODES.into_iter().find(|(number, ..)| *number == code)
}

impl ErrorPolicy {
    /// Validates the reply to operation `f` and returns its fields.
    ///
    /// # Errors
    ///
    /// If the operation did not succeed, returns the failure to record in the history.
    pub fn judge(
        &self,
        f: &str,
        answer: ClientReply,
        schema: &Schema,
    ) -> Result<Vec<(Box<str>, Value)>, OperationFailure> {
        answer.validate(|members| schema.violation(members)).map_err(|reason| self.failure(f, reason))
    }

    fn failure(&self, f: &str, reason: FailureReason) -> OperationFailure {
        let unsure = if self.idempotent.contains(&f) { OpKind::Fail } else { OpKind::Info };
        let understood =
            |kind, error, reason| OperationFailure { kind, error, exception: None, reason: Box::new(reason) };
        match &reason {
            FailureReason::Malformed { fault, .. } => {
                let data = Value::record([("fault", Value::str(fault.to_string()))]);
                exception(&format!("Malformed RPC response. It cannot be used: {fault}."), Some(data), reason)
            }
            FailureReason::Timeout(_) if self.maps_errors => understood(unsure, keyword("net-timeout"), reason),
            FailureReason::Timeout(_) => exception("Client read timeout", None, reason),
            FailureReason::Error { code, text } => {
                let (_, name, definite) = code.and_then(named).unwrap_or((-1, "unknown", false));
                if !self.maps_errors {
                    let text = if let Value::Str(text) = text { format!(": {text}") } else { String::new() };
                    return exception(&format!("RPC error {name}{text}"), None, reason);
                }
                let kind = if definite { OpKind::Fail } else { unsure };
                let error = Value::Vector(vec![keyword(name), text.clone()]);
                understood(kind, error, reason)
            }
        }
    }
}

impl ClientReply {
    /// Returns the fields of the reply, unless `fault` reports a problem with them.
    ///
    /// # Errors
    ///
    /// Returns the reason why there is no valid reply.
    pub fn validate(
        self,
        fault: impl FnOnce(&[(Box<str>, Value)]) -> Option<SchemaFault>,
    ) -> Result<Vec<(Box<str>, Value)>, FailureReason> {
        match self {
            Self::Reply(members) => match fault(&members) {
                None => Ok(members),
                Some(fault) => Err(FailureReason::Malformed { fault, body: quote(&object(members)) }),
            },
            Self::Unreadable { why, body } => {
                Err(FailureReason::Malformed { fault: SchemaFault::Unreadable(why), body })
            }
            Self::TimedOut(timeout_hints) => Err(FailureReason::Timeout(timeout_hints)),
            Self::Error { code, text } => Err(FailureReason::Error { code, text }),
        }
    }
}

impl ClientReply {
    /// Formats the reply's body, or the reason why there is no valid reply.
    pub fn describe(self) -> String {
        match self.validate(|_| None) {
            Ok(members) => object(members),
            Err(reason) => reason.describe_request("send"),
        }
    }
}

/// Formats these fields as a JSON object.
fn object(members: Vec<(Box<str>, Value)>) -> String {
    Value::Map(members.into_iter().map(|(key, value)| (Value::Str(key), value)).collect()).to_json()
}

impl Schema {
    /// Returns the first way in which a reply violates the schema.
    #[must_use]
    pub fn violation(&self, members: &[(Box<str>, Value)]) -> Option<SchemaFault> {
        if let Some(fault) = self.wrong_type(members) {
            return Some(fault);
        }
        let mut missing: Vec<&str> = self.fields.iter().map(|(name, _)| *name).collect();
        for (key, value) in members {
            let known = self.fields.iter().find(|(name, _)| *name == &**key);
            match (&**key, known) {
                ("type", _) => {}
                ("in_reply_to" | "msg_id", _) if is_integer(value) => {}
                (key, Some((_, test))) if test(value) => missing.retain(|name| *name != key),
                (key, Some(_)) | (key @ ("in_reply_to" | "msg_id"), None) => {
                    return Some(SchemaFault::WrongValue(key.to_owned()));
                }
                (key, None) => {
                    let is_missing = |name: &&str| !members.iter().any(|(key, _)| **key == **name);
                    let instead_of = self.fields.iter().map(|(name, _)| *name).find(is_missing);
                    return Some(SchemaFault::UnknownKey { key: quote(key), instead_of });
                }
            }
        }
        missing.first().copied().map(SchemaFault::MissingKey)
    }

    /// Returns the fault if a reply's `type` is missing or wrong.
    #[must_use]
    pub fn wrong_type(&self, members: &[(Box<str>, Value)]) -> Option<SchemaFault> {
        let kind = members.iter().find(|(key, _)| &**key == "type").map(|(_, kind)| kind);
        let found = match kind {
            None => return Some(SchemaFault::NoType),
            Some(Value::Str(kind)) if **kind == *self.kind => return None,
            Some(Value::Str(kind)) => format!("`{}`", quote(kind)),
            Some(kind) => quote(&kind.to_json()),
        };
        Some(SchemaFault::WrongType { found, expected: self.kind })
    }
}

/// Accepts any value.
#[must_use]
pub fn is_anything(_: &Value) -> bool {
    true
}

/// Accepts integers, such as `5` but not `5.0`.
#[must_use]
pub fn is_integer(value: &Value) -> bool {
    matches!(value, Value::Int(_) | Value::Big(_))
}

/// Accepts an array or `null` (protocol §2.6).
#[must_use]
pub fn is_list(value: &Value) -> bool {
    matches!(value, Value::Ints(_) | Value::Vector(_) | Value::Nil)
}

fn keyword(name: &'static str) -> Value {
    Value::Keyword(name.into())
}

/// Builds the failure for an unhandled exception, in the form in which Clojure prints exceptions.
fn exception(message: &str, data: Option<Value>, reason: FailureReason) -> OperationFailure {
    let text = Value::Str(message.into());
    let via = Value::Map(vec![
        (keyword("type"), Value::Symbol("clojure.lang.ExceptionInfo".into())),
        (keyword("message"), text.clone()),
    ]);
    let entries = [("via", Value::Vector(vec![via])), ("cause", text)];
    OperationFailure {
        kind: OpKind::Info,
        error: Value::Str(format!("indeterminate: {message}").into()),
        exception: Some(Value::record(entries.into_iter().chain(data.map(|data| ("data", data))))),
        reason: Box::new(reason),
    }
}

/// A client, which numbers its requests from 1 and waits for one reply at a time.
#[derive(Debug, Clone)]
pub struct ClientSession {
    /// The index of the worker thread that owns the client, or of the node that the client sets up.
    pub owner: usize,
    /// The index of the node that receives the client's requests.
    pub node: usize,
    name: Rc<str>,
    sent: u64,
    /// The `msg_id` of the last request that got a reply.
    answered: u64,
    waiting: Option<Waiting>,
}

/// An outstanding request.
#[derive(Debug, Clone)]
struct Waiting {
    deadline: Time,
    timeout: Duration,
    /// The message that best explains a missing reply, among those that arrived while the client waited.
    stray: Option<Box<StrayMessage>>,
}

impl Waiting {
    /// Remembers the first message that may have been meant as the reply. A late reply to an earlier request is less
    /// informative, so any other message replaces it.
    fn note_stray(&mut self, stray: StrayMessage) {
        if self.stray.as_ref().is_none_or(|known| known.mismatch.is_late() && !stray.mismatch.is_late()) {
            self.stray = Some(Box::new(stray));
        }
    }
}

impl ClientSession {
    /// Creates a client that has not sent any request.
    #[must_use]
    pub fn new(owner: usize, node: usize, name: &str) -> Self {
        Self { owner, node, name: name.into(), sent: 0, answered: 0, waiting: None }
    }

    /// Starts a request at `now` and returns the body to send.
    pub fn start_request(&mut self, request: &Request, now: Time) -> String {
        self.sent += 1;
        self.waiting = Some(Waiting { deadline: now + request.timeout, timeout: request.timeout, stray: None });
        let open = request.body.strip_suffix('}').expect("a request body is a JSON object");
        format!("{open},\"msg_id\":{}}}", self.sent)
    }

    /// Returns the time at which the outstanding request times out.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        self.waiting.as_ref().map(|waiting| waiting.deadline)
    }

    /// Returns the message, if any, that the client has received instead of the reply.
    #[must_use]
    pub fn stray(&self) -> Option<&StrayMessage> {
        self.waiting.as_ref()?.stray.as_deref()
    }

    /// Handles a message from `src`. `array` is the long integer list in the body, if the network has already parsed
    /// one. Returns `None` if the message is not the reply to the outstanding request.
    pub fn receive(&mut self, src: &Rc<str>, body: &str, array: Option<&EmbeddedList>) -> Option<ClientReply> {
        let waiting = self.waiting.as_mut()?;
        let short = array.map(|array| array.elide(body));
        let text = short.as_deref().unwrap_or(body);
        let members = json::members(text).ok()?;
        let member = |name: &str| members.iter().find(|(key, _)| key == name).map(|(_, value)| value.get());
        let kind = member("type").and_then(|text| json::value(text).ok());
        if let Some(mismatch) = mismatch(member("in_reply_to"), self.sent) {
            let (src, dest, client) = (Rc::clone(src), Rc::clone(&self.name), Rc::clone(&self.name));
            let kind = kind.as_ref().and_then(Value::as_str).map(quote);
            waiting.note_stray(StrayMessage { src, dest, client, kind, body: quote(body), mismatch });
            return None;
        }
        (self.waiting, self.answered) = (None, self.sent);
        if kind.is_some_and(|kind| kind.as_str() == Some("error")) {
            return Some(ClientReply::Error {
                code: member("code").and_then(|text| text.parse().ok()),
                text: member("text").and_then(|text| json::value(text).ok()).unwrap_or(Value::Nil),
            });
        }
        let read = |(key, value): &(std::borrow::Cow<str>, &RawValue)| {
            let list = array.and_then(|array| array.list_at(text, value.get()));
            let value = list.map_or_else(|| json::value(value.get()), |list| Ok(Value::Ints(list.clone())));
            Ok((key.as_ref().into(), value?))
        };
        Some(match members.iter().map(read).collect::<Result<Vec<_>, serde_json::Error>>() {
            Ok(members) => ClientReply::Reply(members),
            Err(error) => ClientReply::Unreadable { why: error.to_string(), body: quote(body) },
        })
    }

    /// Returns whether `in_reply_to` is the `msg_id` of one of the client's requests, other than the last one to get a
    /// reply.
    #[must_use]
    pub fn expects(&self, in_reply_to: u64) -> bool {
        (1..=self.sent).contains(&in_reply_to) && in_reply_to != self.answered
    }

    /// Abandons the outstanding request, if there is one.
    pub fn close(&mut self) {
        self.waiting = None;
    }

    /// Remembers a message that the client's node sent to another destination, if it may have been meant as the reply.
    pub fn note_misdirected(&mut self, src: &Rc<str>, dest: &Rc<str>, body: &str, array: Option<&EmbeddedList>) {
        let Some(waiting) = &mut self.waiting else { return };
        let short = array.map(|array| array.elide(body));
        let Ok(members) = json::members(short.as_deref().unwrap_or(body)) else { return };
        let member = |name: &str| members.iter().find(|(key, _)| key == name).map(|(_, value)| value.get());
        if mismatch(member("in_reply_to"), self.sent).is_some() {
            return;
        }
        let kind = member("type").and_then(|text| json::value(text).ok());
        let kind = kind.as_ref().and_then(Value::as_str).map(quote);
        let (src, dest, client) = (Rc::clone(src), Rc::clone(dest), Rc::clone(&self.name));
        waiting.note_stray(StrayMessage { src, dest, client, kind, body: quote(body), mismatch: Mismatch::Elsewhere });
    }

    /// Times out the request if its deadline has passed. `unfinished` returns the node's output after its last newline.
    pub fn expire(&mut self, now: Time, unfinished: impl FnOnce() -> Option<PartialLine>) -> Option<ClientReply> {
        let Waiting { timeout, stray, .. } = self.waiting.take_if(|waiting| waiting.deadline <= now)?;
        Some(ClientReply::TimedOut(TimeoutHints { timeout, stray, unfinished: unfinished() }))
    }
}

/// Returns the reason why a message with this `in_reply_to` is not the reply to request `wanted`, or `None` if it is.
fn mismatch(in_reply_to: Option<&str>, wanted: u64) -> Option<Mismatch> {
    match in_reply_to {
        None => Some(Mismatch::Missing),
        Some(given) if !json::is_integer(given) => Some(Mismatch::NotAnInteger { given: quote(given), wanted }),
        Some(given) if given.parse() == Ok(wanted) => None,
        Some(given) => Some(Mismatch::Other { given: quote(given), wanted }),
    }
}

#[cfg(test)]
mod tests;
