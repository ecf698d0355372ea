//! Writes the body of a message as its type and its fields, such as `snapshot index=26`, which is shorter than JSON.

use gossip_gloomers_checker::words::counted;
use serde_json::{Map, Value as Json};

/// The order of the fields. It decides which of them remain if a report cuts the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldOrder {
    ShortestFirst,
    /// The fields that are false or hold a sentence come first, because they usually say why a request failed.
    RefusalsFirst,
}

/// Formats a body without its IDs. Returns `None` if it is not an object.
pub fn summarize_body(body: &Json, order: FieldOrder) -> Option<String> {
    let mut fields = body.as_object()?.clone();
    fields.retain(|name, _| !["type", "msg_id", "in_reply_to"].contains(&name.as_str()));
    let kind = body["type"].as_str().unwrap_or_default();
    let text = format!("{kind} {}", summarize_fields(&fields, order));
    Some(text.trim().to_owned())
}

fn summarize_fields(fields: &Map<String, Json>, order: FieldOrder) -> String {
    let mut leading = Vec::new();
    let mut others = Vec::new();
    for (name, value) in fields {
        let text = format!("{name}={}", summarize_value(value, order));
        if order == FieldOrder::RefusalsFirst && may_be_refusal(value) {
            leading.push(text);
        } else {
            others.push(text);
        }
    }

    leading.sort_by_key(String::len);
    others.sort_by_key(String::len);
    [leading, others].concat().join(" ")
}

fn summarize_value(value: &Json, order: FieldOrder) -> String {
    match value {
        Json::Object(fields) => format!("{{{}}}", summarize_fields(fields, order)),
        Json::Array(items) if items.iter().any(Json::is_object) => format!("[{}]", counted(items.len(), "item")),
        Json::Array(_) | Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => value.to_string(),
    }
}

/// Returns whether a value is false or a sentence, or is an object with such a field.
fn may_be_refusal(value: &Json) -> bool {
    match value {
        Json::Bool(flag) => !flag,
        Json::String(text) => text.contains(' '),
        Json::Object(fields) => fields.values().any(may_be_refusal),
        Json::Null | Json::Number(_) | Json::Array(_) => false,
    }
}
