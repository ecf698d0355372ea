//! Quotes and compares the bodies of messages, without their IDs.

use gossip_gloomers_checker::json;
use gossip_gloomers_checker::quote::truncate_chars;
use serde_json::Value as Json;

use crate::network::{FieldOrder, summarize_body};

/// The maximum length of a quoted value other than the text of an error, so that the fields behind it stay visible.
const MAX_VALUE_CHARS: usize = 40;
/// The maximum length of a quoted body, which is about two lines of a terminal.
pub(super) const MAX_BODY_CHARS: usize = 150;

/// Returns the fields of a body other than its IDs, with the type first. Returns `None` if it is invalid.
fn fields(body: &str) -> Option<Vec<(String, Json)>> {
    let mut fields = Vec::new();
    for (name, value) in json::members(body).ok()? {
        if name != "msg_id" && name != "in_reply_to" {
            fields.push((name.to_string(), json::tree(value.get()).ok()?));
        }
    }
    fields.sort_by_key(|(name, _)| name != "type");
    Some(fields)
}

/// Shortens a body for a report. `separator` stands between its fields.
pub(super) fn quote(body: &str, separator: &str) -> String {
    let Some(fields) = fields(body) else { return truncate_chars(body, MAX_BODY_CHARS) };
    let mut parts = Vec::new();
    for (name, value) in fields {
        let max_chars = if name == "text" { MAX_BODY_CHARS } else { MAX_VALUE_CHARS };
        parts.push(format!("{}:{}", Json::from(name), truncate_chars(&value.to_string(), max_chars)));
    }
    truncate_chars(&format!("{{{}}}", parts.join(separator)), MAX_BODY_CHARS)
}

/// Writes a body as its type and its fields. Returns `None` if it is invalid.
pub(super) fn summary(body: &str) -> Option<String> {
    let text = summarize_body(&json::tree(body).ok()?, FieldOrder::RefusalsFirst)?;
    Some(truncate_chars(&text, MAX_BODY_CHARS))
}

/// Returns the fields that usually tell a refusal from a success, or a heartbeat from data: those that are false,
/// zero, empty or a word. Messages that differ only in counters and in the names of nodes have the same flags.
pub(super) fn flags(body: &str) -> Vec<(String, Json)> {
    let mut fields = fields(body).unwrap_or_default();
    fields.retain(|(_, value)| {
        let is_word = value.as_str().is_some_and(|text| text.chars().all(|c| c.is_alphabetic() || c == '_'));
        let is_empty = value.is_null() || value.as_array().is_some_and(Vec::is_empty);
        *value == false || *value == 0 || is_empty || is_word
    });
    fields
}

pub(super) fn error_code(body: &str) -> Option<i64> {
    let (_, code) = json::members(body).ok()?.into_iter().find(|(name, _)| name == "code")?;
    code.get().parse().ok()
}
