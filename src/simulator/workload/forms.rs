//! Converts between the operations of a history and the requests by which a plan describes them.
//!
//! A plan writes an operation like the request that a client sends for it, such as `{"type":"add","delta":3}`. Each
//! workload lists the [`Form`]s of its operations, and both directions of the conversion follow from that list.

use gossip_gloomers_checker::edn::Value;
use serde_json::{Map, Value as Json};

/// The name of an operation, which is also the `type` of its request, and the template of its value.
pub type Form = (&'static str, Template);

/// The structure of an operation's value in the history.
#[derive(Debug, Clone, Copy)]
pub enum Template {
    Nil,
    Keyword(&'static str),
    List(&'static [Self]),
    /// The value of the request's field with this name.
    Field(&'static str, FieldType),
}

/// The values that a field accepts.
#[derive(Debug, Clone, Copy)]
pub enum FieldType {
    Integer,
    Natural,
    Text,
    /// The name of a log, which is a number in a string.
    LogKey,
    LogKeys,
    /// A list of reads and of writes with this name.
    Transaction(&'static str),
}

/// The reason why a request does not describe an operation of a workload.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormError {
    #[error("the {workload} workload has no operation {given}; its operations are {known}")]
    UnknownType { workload: &'static str, given: Json, known: String },
    #[error("the request needs the field \"{0}\", which must be {1}")]
    Field(&'static str, String),
    #[error("the operation has no field {0}")]
    UnknownField(Json),
}

impl FieldType {
    /// Converts a field of a request to its form in the history. Returns `None` if it is not of this type.
    fn read(self, json: &Json) -> Option<Value> {
        match self {
            Self::Integer => json.as_i64().map(Value::Int),
            Self::Natural => json.as_i64().filter(|number| *number >= 0).map(Value::Int),
            Self::Text => json.as_str().map(Value::str),
            Self::LogKey => read_log_key(json),
            Self::LogKeys => read_list(json, read_log_key),
            Self::Transaction(write) => read_list(json, |step| read_step(step, write)),
        }
    }

    fn describe(self) -> String {
        match self {
            Self::Integer => "an integer".to_owned(),
            Self::Natural => "an integer that is not negative".to_owned(),
            Self::Text => "a string".to_owned(),
            Self::LogKey => r#"a number in a string, such as "7""#.to_owned(),
            Self::LogKeys => r#"a list of numbers in strings, such as ["7"]"#.to_owned(),
            Self::Transaction(write) => format!(r#"a list such as [["r", 1, null], ["{write}", 1, 5]]"#),
        }
    }
}

/// Converts a list. Returns `None` if it is empty, or if `read_item` refuses an element.
fn read_list(json: &Json, read_item: impl Fn(&Json) -> Option<Value>) -> Option<Value> {
    let items = json.as_array()?;
    if items.is_empty() {
        return None;
    }
    let values = items.iter().map(read_item).collect::<Option<_>>()?;
    Some(Value::Vector(values))
}

/// Converts a string that holds an integer in its canonical form: `"7"`, but not `"07"` or `"+7"`.
fn read_log_key(json: &Json) -> Option<Value> {
    let key = json.as_str()?;
    let number: i64 = key.parse().ok()?;
    if number.to_string() == key { Some(Value::str(key)) } else { None }
}

/// Converts a step of a transaction: `["r", key, null]` or `[write, key, value]`.
fn read_step(json: &Json, write: &'static str) -> Option<Value> {
    match json.as_array()?.as_slice() {
        [f, key, Json::Null] if f == "r" => Some(txn_step("r", key.as_i64()?, Value::Nil)),
        [f, key, value] if f == write => Some(txn_step(write, key.as_i64()?, Value::Int(value.as_i64()?))),
        _ => None,
    }
}

/// Builds a step of a transaction as the history records it, such as `[:w 5 1]`.
pub(super) fn txn_step(f: &'static str, key: i64, value: Value) -> Value {
    Value::Vector(vec![Value::keyword(f), Value::Int(key), value])
}

impl Template {
    /// Builds the value, and removes the fields that it uses from `fields`.
    pub(super) fn fill(self, fields: &mut Map<String, Json>) -> Result<Value, FormError> {
        match self {
            Self::Nil => Ok(Value::Nil),
            Self::Keyword(name) => Ok(Value::keyword(name)),
            Self::List(parts) => parts.iter().map(|part| part.fill(fields)).collect(),
            Self::Field(name, kind) => {
                let value = fields.remove(name).and_then(|json| kind.read(&json));
                value.ok_or_else(|| FormError::Field(name, kind.describe()))
            }
        }
    }

    /// Appends the fields that `value` holds to the text of a request.
    pub(super) fn write_fields(self, value: &Value, request: &mut String) {
        match self {
            Self::Nil | Self::Keyword(_) => {}
            Self::List(parts) => {
                let items = value.items().expect("the value of an invocation fits its template");
                for (part, item) in parts.iter().zip(items) {
                    part.write_fields(&item, request);
                }
            }
            Self::Field(name, _) => request.extend([",\"", name, "\":", &value.to_json()]),
        }
    }
}
