//! The requests and replies of the services (see the table in protocol §8.1).

use std::rc::Rc;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::json;
use gossip_gloomers_runtime::wire::ErrorCode;

/// A JSON value, held as text and compared by value.
#[derive(Debug, Clone)]
pub(super) struct JsonText(Rc<str>);

impl JsonText {
    fn value(&self) -> Option<Value> {
        json::value(&self.0).ok()
    }

    pub(super) fn as_int(&self) -> Option<i64> {
        self.0.trim().parse().ok()
    }

    /// Compares by value: `1` differs from `1.0`, and the order of an object's keys does not matter.
    pub(super) fn same(&self, other: &Self) -> bool {
        self.0 == other.0 || matches!((self.value(), other.value()), (Some(a), Some(b)) if a.same(&b))
    }

    /// Formats the value for the text of an error reply.
    fn quoted(&self) -> String {
        match self.value() {
            Some(value) => value.to_string(),
            None => self.0.to_string(),
        }
    }
}

/// A request of a known type.
#[derive(Debug)]
pub(super) struct ServiceRequest {
    /// The key in canonical form, so that equal JSON values give equal strings.
    pub(super) key: String,
    pub(super) operation: Operation,
    /// The text of the `msg_id`, or `null`.
    pub(super) msg_id: Box<str>,
}

#[derive(Debug)]
pub(super) enum Operation {
    Read,
    Write(JsonText),
    Cas { from: JsonText, to: JsonText, create: bool },
    Timestamp,
}

#[derive(Debug)]
pub(super) enum Reply {
    Value(JsonText),
    Done(&'static str),
    Error(ErrorCode, String),
    Timestamp(u64),
}

/// How a service treats the `create_if_not_exists` flag of a `cas`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CreateFlag {
    Honored,
    Ignored,
}

/// Parses a request body. Missing fields are treated as null. Returns `None` unless the request has a known type.
pub(super) fn parse(body: &str) -> Option<ServiceRequest> {
    let members = json::members(body).ok()?;
    let field = |name: &str| members.iter().find(|(key, _)| key == name).map_or("null", |(_, value)| value.get());

    let kind = json::value(field("type")).ok()?;
    let operation = match kind.as_str()? {
        "read" => Operation::Read,
        "write" => Operation::Write(JsonText(field("value").into())),
        "cas" => Operation::Cas {
            from: JsonText(field("from").into()),
            to: JsonText(field("to").into()),
            // As in Clojure, every value but null and false counts as true.
            create: !matches!(field("create_if_not_exists"), "null" | "false"),
        },
        "ts" => Operation::Timestamp,
        _ => return None,
    };
    Some(ServiceRequest { key: canonical_key(field("key")), operation, msg_id: field("msg_id").into() })
}

/// Returns a string that is the same for equal JSON values. Text that cannot be parsed stands for itself.
fn canonical_key(text: &str) -> String {
    match json::value(text) {
        Ok(key) => key.identity().to_string(),
        Err(_) => text.to_owned(),
    }
}

impl Operation {
    /// Applies the operation to a key's current value. Returns the value to store, if any, and the reply.
    pub(super) fn apply(&self, current: Option<&JsonText>, flag: CreateFlag) -> (Option<JsonText>, Reply) {
        let missing_key = || Reply::Error(ErrorCode::KEY_DOES_NOT_EXIST, "key does not exist".into());
        match self {
            Self::Write(value) => (Some(value.clone()), Reply::Done("write_ok")),
            Self::Read => match current {
                Some(value) => (None, Reply::Value(value.clone())),
                None => (None, missing_key()),
            },
            Self::Cas { from, to, create } => match current {
                Some(value) if value.same(from) => (Some(to.clone()), Reply::Done("cas_ok")),
                Some(value) => {
                    let text = format!("current value {} is not {}", value.quoted(), from.quoted());
                    (None, Reply::Error(ErrorCode::PRECONDITION_FAILED, text))
                }
                None if *create && flag == CreateFlag::Honored => (Some(to.clone()), Reply::Done("cas_ok")),
                None => (None, missing_key()),
            },
            // `Services` never passes a request for a timestamp to a key-value store.
            Self::Timestamp => (None, missing_key()),
        }
    }
}

impl Reply {
    /// Formats the JSON body of the reply to the request with this `msg_id`.
    pub(super) fn body(&self, msg_id: &str) -> String {
        match self {
            Self::Value(JsonText(value)) => format!(r#"{{"type":"read_ok","value":{value},"in_reply_to":{msg_id}}}"#),
            Self::Done(kind) => format!(r#"{{"type":"{kind}","in_reply_to":{msg_id}}}"#),
            Self::Timestamp(ts) => format!(r#"{{"type":"ts_ok","ts":{ts},"in_reply_to":{msg_id}}}"#),
            Self::Error(ErrorCode(code), text) => {
                let quoted = serde_json::Value::from(text.as_str());
                format!(r#"{{"type":"error","code":{code},"text":{quoted},"in_reply_to":{msg_id}}}"#)
            }
        }
    }
}
