//! Decides which message bodies carry a value. Fields defined by the workload or a service are interpreted according to
//! their definition. All other fields are searched in full.

use serde_json::{Map, Value};

pub(super) const SERVICES: [&str; 4] = ["lin-kv", "seq-kv", "lww-kv", "lin-tso"];

/// A value and the key that it belongs to.
#[derive(Debug, Clone)]
pub(crate) struct Wanted {
    pub(crate) key: Option<String>,
    pub(crate) value: Value,
}

/// Returns whether a message carries a value.
pub(super) fn carries(workload: &str, message: &Value, wanted: &Wanted) -> bool {
    let Some(body) = message["body"].as_object() else { return false };
    let involves_service = SERVICES.iter().any(|name| message["src"] == **name || message["dest"] == **name);
    let (defined, pairs) = defined(workload, involves_service, body);
    let is_wanted = |(key, value): &(Option<String>, &Value)| {
        has(value, &wanted.value) && (wanted.key.is_none() || *key == wanted.key)
    };
    if pairs.iter().any(is_wanted) {
        return true;
    }

    // The meaning of the other fields is unknown, so the value and its key may be anywhere in them.
    let payload = || body.iter().filter(|(name, _)| !["type", "msg_id", "in_reply_to"].contains(&name.as_str()));
    let has_value = payload().any(|(name, member)| !defined.contains(&name.as_str()) && has(member, &wanted.value));
    has_value && wanted.key.as_ref().is_none_or(|key| payload().any(|(_, member)| has_text(member, key)))
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the members of a body that the protocol defines, and the keys and values in them.
fn defined<'a>(
    workload: &str,
    involves_service: bool,
    body: &'a Map<String, Value>,
) -> (&'static [&'static str], Vec<(Option<String>, &'a Value)>) {
    let member = |name: &str| body.get(name).unwrap_or(&Value::Null);
    let list = |value: &'a Value| value.as_array().into_iter().flatten();
    match (workload, member("type").as_str().unwrap_or_default()) {
        (_, "init") => (&["node_id", "node_ids"], Vec::new()),
        (_, "error") => (&["code", "text"], Vec::new()),
        (_, "read" | "write" | "cas") if involves_service => (&["key", "create_if_not_exists"], Vec::new()),
        (_, "ts_ok") if involves_service => (&["ts"], Vec::new()),
        _ if involves_service => (&[], Vec::new()),
        // One of the test programs sends deltas in this field.
        ("broadcast", "delta") => (&["plus"], Vec::new()),
        ("broadcast", "topology") => (&["topology"], Vec::new()),
        ("kafka", "send") => (&["key", "msg"], vec![(Some(text(member("key"))), member("msg"))]),
        ("kafka", "send_ok") => (&["offset"], Vec::new()),
        ("kafka", "poll" | "commit_offsets" | "list_committed_offsets_ok") => (&["offsets"], Vec::new()),
        ("kafka", "list_committed_offsets") => (&["keys"], Vec::new()),
        ("kafka", "poll_ok") => {
            let logs = member("msgs").as_object().into_iter().flatten();
            (&["msgs"], logs.flat_map(|(key, pairs)| list(pairs).map(|pair| (Some(key.clone()), &pair[1]))).collect())
        }
        ("txn-list-append" | "txn-rw-register", "txn" | "txn_ok") => {
            (&["txn"], list(member("txn")).map(|step| (Some(text(&step[1])), &step[2])).collect())
        }
        _ => (&[], Vec::new()),
    }
}

/// Returns whether a value appears anywhere in part of a body.
fn has(part: &Value, value: &Value) -> bool {
    let spells_value = |text: &str| value.as_i64().is_some_and(|number| text.parse() == Ok(number));
    match part {
        Value::Array(elements) => elements.iter().any(|element| has(element, value)),
        Value::Object(members) => members.iter().any(|(name, member)| has(member, value) || spells_value(name)),
        Value::String(text) if part == value || spells_value(text) => true,
        // Some programs send JSON in a string.
        Value::String(text) => {
            serde_json::from_str::<Value>(text).is_ok_and(|inner| !inner.is_string() && has(&inner, value))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => part == value,
    }
}

/// Returns whether `wanted` appears anywhere in part of a body, as a string, member name or number.
fn has_text(part: &Value, wanted: &str) -> bool {
    match part {
        Value::Array(elements) => elements.iter().any(|element| has_text(element, wanted)),
        Value::Object(members) => members.iter().any(|(name, member)| name == wanted || has_text(member, wanted)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => text(part) == wanted,
    }
}

#[test]
fn offsets_and_message_ids_defined_by_the_workload_are_not_values() {
    let found = |workload: &str, ends: [&str; 2], body: Value| {
        let wanted = Wanted { key: Some("9".to_owned()), value: 10.into() };
        carries(workload, &serde_json::json!({"src": ends[0], "dest": ends[1], "body": body}), &wanted)
    };
    let nodes = ["n0", "n1"];
    for (body, expected) in [
        (r#"{"type":"send_ok","offset":10,"in_reply_to":10}"#, false),
        (r#"{"type":"poll","offsets":{"9":10}}"#, false),
        (r#"{"type":"poll_ok","msgs":{"9":[[10,4]],"8":[[4,10]]}}"#, false),
        (r#"{"type":"poll_ok","msgs":{"9":[[4,10]]}}"#, true),
        (r#"{"type":"send","key":"9","msg":10}"#, true),
        (r#"{"type":"send","key":"8","msg":10,"msg_id":9}"#, false),
        (r#"{"type":"send","key":"9","msg":4,"and":[["9",10]]}"#, true),
        (r#"{"type":"copy","log":"9","offset":10}"#, true),
        (r#"{"type":"error","code":10,"text":"9"}"#, false),
    ] {
        assert_eq!(found("kafka", nodes, serde_json::from_str(body).expect("JSON")), expected, "{body}");
    }
    let step = r#"{"type":"txn","txn":[["append",10,9],["r",9,null]]}"#;
    assert!(!found("txn-list-append", nodes, serde_json::from_str(step).expect("JSON")));
    let write = r#"{"type":"write","key":10,"value":{"9":1}}"#;
    assert!(!found("kafka", ["n0", "seq-kv"], serde_json::from_str(write).expect("JSON")));
}
