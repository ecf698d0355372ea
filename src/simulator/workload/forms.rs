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
    fn read(self, json: &Json) -> Option<Value> {
        match self {
            Self::Integer => json.as_i64().map(Value::Int),
            Self::Natural => json.as_i64().filter(|number| *number >= 0).map(Value::Int),
            Self::Text => json.as_str().map(Value::str),
            Self::LogKey => {
                json.as_str().filter(|key| key.parse::<i64>().is_ok_and(|it| it.to_string() == *key)).map(Value::str)
            }
            Self::LogKeys => list(json, |key| Self::LogKey.read(key)),
            Self::Transaction(write) => list(json, |step| match &step.as_array()?[..] {
                [f, key, Json::Null] if f == "r" => Some(micro_op("r", key.as_i64()?, Value::Nil)),
                [f, key, value] if f == write => Some(micro_op(write, key.as_i64()?, Value::Int(value.as_i64()?))),
                _ => None,
            }),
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

/// Converts a list that is not empty.
fn list(json: &Json, read: impl Fn(&Json) -> Option<Value>) -> Option<Value> {
    json.as_array().filter(|items| !items.is_empty())?.iter().map(read).collect::<Option<_>>().map(Value::Vector)
}

fn micro_op(f: &'static str, key: i64, value: Value) -> Value {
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
                parts.iter().zip(items).for_each(|(part, item)| part.write_fields(&item, request));
            }
            Self::Field(name, _) => request.extend([",\"", name, "\":", &value.to_json()]),
        }
    }
}
