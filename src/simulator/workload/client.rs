//! A client sends one request at a time and maps each reply to an outcome in the history (protocol §2).

mod error_codes;
mod reason;
mod schema_fault;

use std::rc::Rc;

use error_codes::standard_error;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::OpKind;
use gossip_gloomers_checker::json::{self, Members};
use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::{Duration, Time};

use crate::network::EmbeddedList;

pub(super) use error_codes::{KEY_DOES_NOT_EXIST, PRECONDITION_FAILED};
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

impl Schema {
    /// Returns the `type` of the request that the reply answers.
    pub fn request_type(&self) -> &'static str {
        self.kind.strip_suffix("_ok").expect("a reply is named after its request")
    }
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

    /// Returns the outcome to record for the operation `f`, which did not succeed for this reason. A policy that maps
    /// errors records a timeout or an error reply as an ordinary failure. Everything else is recorded as an exception.
    fn failure(&self, f: &str, reason: FailureReason) -> OperationFailure {
        match &reason {
            FailureReason::Timeout(_) if self.maps_errors => {
                self.mapped_failure(f, Value::keyword("net-timeout"), reason)
            }
            FailureReason::Error { code, text } if self.maps_errors => {
                let error = Value::Vector(vec![Value::keyword(error_name(*code)), text.clone()]);
                self.mapped_failure(f, error, reason)
            }

            FailureReason::Timeout(_) => exception("Client read timeout", None, reason),
            FailureReason::Error { code, text } => {
                let detail = text.as_str().map_or_default(|text| format!(": {text}"));
                exception(&format!("RPC error {}{detail}", error_name(*code)), None, reason)
            }
            FailureReason::Malformed { fault, .. } => {
                let data = Value::record([("fault", Value::str(fault.to_string()))]);
                exception(&format!("Malformed RPC response. It cannot be used: {fault}."), Some(data), reason)
            }
        }
    }

    /// Maps an error to `:fail` if the operation `f` cannot have had an effect, and otherwise to `:info`.
    fn mapped_failure(&self, f: &str, error: Value, reason: FailureReason) -> OperationFailure {
        let had_no_effect = reason.is_definite() || self.idempotent.contains(&f);
        let kind = if had_no_effect { OpKind::Fail } else { OpKind::Info };
        OperationFailure { kind, error, exception: None, reason: Box::new(reason) }
    }
}

impl ClientReply {
    /// Returns the fields of the reply, unless `find_fault` reports a problem with them.
    ///
    /// # Errors
    ///
    /// Returns the reason why there is no valid reply.
    pub fn validate(
        self,
        find_fault: impl FnOnce(&[(Box<str>, Value)]) -> Option<SchemaFault>,
    ) -> Result<Vec<(Box<str>, Value)>, FailureReason> {
        match self {
            Self::Reply(members) => match find_fault(&members) {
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

        for (key, value) in members.iter().filter(|(key, _)| &**key != "type") {
            let Some(accepts) = self.validator_of(key) else {
                let instead_of = self.first_missing_field(members);
                return Some(SchemaFault::UnknownKey { key: quote(key), instead_of });
            };
            if !accepts(value) {
                return Some(SchemaFault::WrongValue(key.to_string()));
            }
        }

        self.first_missing_field(members).map(SchemaFault::MissingKey)
    }

    /// Returns the test for the value of a key other than `type`, or `None` if a reply must not have that key.
    fn validator_of(&self, key: &str) -> Option<fn(&Value) -> bool> {
        match key {
            "in_reply_to" | "msg_id" => Some(is_integer),
            _ => self.fields.iter().find(|(name, _)| *name == key).map(|(_, accepts)| *accepts),
        }
    }

    /// Returns the name of the first required field that a reply lacks.
    fn first_missing_field(&self, members: &[(Box<str>, Value)]) -> Option<&'static str> {
        let is_present = |name: &str| members.iter().any(|(key, _)| &**key == name);
        self.fields.iter().map(|(name, _)| *name).find(|name| !is_present(name))
    }

    /// Returns the fault if a reply's `type` is missing or wrong.
    #[must_use]
    pub fn wrong_type(&self, members: &[(Box<str>, Value)]) -> Option<SchemaFault> {
        let Some((_, kind)) = members.iter().find(|(key, _)| &**key == "type") else {
            return Some(SchemaFault::NoType);
        };
        let found = match kind.as_str() {
            Some(name) if name == self.kind => return None,
            Some(name) => format!("`{}`", quote(name)),
            None => quote(&kind.to_json()),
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

/// Returns the name of an error code in the history.
fn error_name(code: Option<i64>) -> &'static str {
    code.and_then(standard_error).map_or("unknown", |error| error.name)
}

/// Builds the failure for an unhandled exception, in the form in which Clojure prints exceptions.
fn exception(message: &str, data: Option<Value>, reason: FailureReason) -> OperationFailure {
    let class = Value::Symbol("clojure.lang.ExceptionInfo".into());
    let via = Value::record([("type", class), ("message", Value::str(message))]);
    let mut fields = vec![("via", Value::Vector(vec![via])), ("cause", Value::str(message))];
    if let Some(data) = data {
        fields.push(("data", data));
    }

    OperationFailure {
        kind: OpKind::Info,
        error: Value::Str(format!("indeterminate: {message}").into()),
        exception: Some(Value::record(fields)),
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
    /// The `msg_id` of the last request, or 0 before the first.
    last_sent_id: u64,
    /// The `msg_id` of the last request that got a reply.
    last_answered_id: u64,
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
        Self { owner, node, name: name.into(), last_sent_id: 0, last_answered_id: 0, waiting: None }
    }

    /// Starts a request at `now` and returns the body to send.
    pub fn start_request(&mut self, request: &Request, now: Time) -> String {
        self.last_sent_id += 1;
        self.waiting = Some(Waiting { deadline: now + request.timeout, timeout: request.timeout, stray: None });
        let unclosed = request.body.strip_suffix('}').expect("a request body is a JSON object");
        format!("{unclosed},\"msg_id\":{}}}", self.last_sent_id)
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
    ///
    /// The reply ends the request. Another message may be kept as a hint, in case the request times out.
    pub fn receive(&mut self, src: &Rc<str>, body: &str, array: Option<&EmbeddedList>) -> Option<ClientReply> {
        let waiting = self.waiting.as_mut()?;
        // The list is cut out of the text, so that it is not parsed a second time.
        let elided = array.map(|array| array.elide(body));
        let received = ReceivedBody::parse(elided.as_deref().unwrap_or(body))?;

        if let Some(mismatch) = mismatch(received.raw("in_reply_to"), self.last_sent_id) {
            waiting.note_stray(StrayMessage {
                src: Rc::clone(src),
                dest: Rc::clone(&self.name),
                client: Rc::clone(&self.name),
                kind: received.quoted_type(),
                body: quote(body),
                mismatch,
            });
            return None;
        }

        self.waiting = None;
        self.last_answered_id = self.last_sent_id;
        match received.to_reply(array) {
            Ok(reply) => Some(reply),
            Err(error) => Some(ClientReply::Unreadable { why: error.to_string(), body: quote(body) }),
        }
    }

    /// Returns whether `in_reply_to` is the `msg_id` of one of the client's requests, other than the last one to get a
    /// reply.
    #[must_use]
    pub fn expects(&self, in_reply_to: u64) -> bool {
        (1..=self.last_sent_id).contains(&in_reply_to) && in_reply_to != self.last_answered_id
    }

    /// Abandons the outstanding request, if there is one.
    pub fn close(&mut self) {
        self.waiting = None;
    }

    /// Remembers a message that the client's node sent to another destination, if it may have been meant as the reply.
    /// `array` is the long integer list in the body, if any, which is skipped to save parsing it.
    pub fn note_misdirected(&mut self, src: &Rc<str>, dest: &Rc<str>, body: &str, array: Option<&EmbeddedList>) {
        let Some(waiting) = &mut self.waiting else { return };
        let elided = array.map(|array| array.elide(body));
        let Some(received) = ReceivedBody::parse(elided.as_deref().unwrap_or(body)) else { return };

        let answers_request = mismatch(received.raw("in_reply_to"), self.last_sent_id).is_none();
        if answers_request {
            waiting.note_stray(StrayMessage {
                src: Rc::clone(src),
                dest: Rc::clone(dest),
                client: Rc::clone(&self.name),
                kind: received.quoted_type(),
                body: quote(body),
                mismatch: Mismatch::Elsewhere,
            });
        }
    }

    /// Times out the request if its deadline has passed. `unfinished` returns the node's output after its last newline.
    pub fn expire(&mut self, now: Time, unfinished: impl FnOnce() -> Option<PartialLine>) -> Option<ClientReply> {
        let Waiting { timeout, stray, .. } = self.waiting.take_if(|waiting| waiting.deadline <= now)?;
        Some(ClientReply::TimedOut(TimeoutHints { timeout, stray, unfinished: unfinished() }))
    }
}

/// The body of a message from a node, split into members whose values are not parsed yet.
struct ReceivedBody<'a> {
    text: &'a str,
    members: Members<'a>,
}

impl<'a> ReceivedBody<'a> {
    /// Returns `None` unless `text` is a JSON object.
    fn parse(text: &'a str) -> Option<Self> {
        Some(Self { text, members: json::members(text).ok()? })
    }

    /// Returns the JSON text of a member.
    fn raw(&self, name: &str) -> Option<&'a str> {
        self.members.iter().find(|(key, _)| key == name).map(|(_, value)| value.get())
    }

    /// Returns the value of a member, or `None` if it is missing or cannot be parsed.
    fn value(&self, name: &str) -> Option<Value> {
        json::value(self.raw(name)?).ok()
    }

    /// Returns the `type`, shortened and escaped, if it is a string.
    fn quoted_type(&self) -> Option<String> {
        self.value("type")?.as_str().map(quote)
    }

    /// Parses the body as a reply. `elided` is the list that was cut out of the text, if any, and is put back.
    fn to_reply(&self, elided: Option<&EmbeddedList>) -> Result<ClientReply, serde_json::Error> {
        if self.value("type").is_some_and(|kind| kind.as_str() == Some("error")) {
            let code = self.raw("code").and_then(|code| code.parse().ok());
            let text = self.value("text").unwrap_or(Value::Nil);
            return Ok(ClientReply::Error { code, text });
        }

        let mut fields = Vec::with_capacity(self.members.len());
        for (key, raw_value) in &self.members {
            let value = match elided.and_then(|elided| elided.list_at(self.text, raw_value.get())) {
                Some(list) => Value::Ints(list.clone()),
                None => json::value(raw_value.get())?,
            };
            fields.push((key.as_ref().into(), value));
        }
        Ok(ClientReply::Reply(fields))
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
