//! The handler for `serde_json::Value` bodies, which our program and its rival share.

use serde_json::{Value, json};

use crate::state::{State, polled};

pub(crate) fn answer(state: &mut State, mut body: Value) -> Value {
    let integer = |value: &Value| value.as_u64().expect("an integer");
    match body["type"].as_str().expect("a type") {
        "echo" => json!({"type": "echo_ok", "echo": body["echo"].take()}),
        "broadcast" => {
            state.insert(integer(&body["message"]));
            json!({"type": "broadcast_ok"})
        }
        "read" if body["key"].is_null() => json!({"type": "read_ok", "messages": state.messages}),
        "read" => json!({"type": "read_ok", "value": body["key"].take()}),
        "generate" => json!({"type": "generate_ok", "id": state.next_id()}),
        "add" => {
            state.add(body["delta"].as_i64().expect("a delta"));
            json!({"type": "add_ok"})
        }
        "send" => {
            let key = body["key"].as_str().expect("a key");
            json!({"type": "send_ok", "offset": integer(&body["msg"]) + key.len() as u64})
        }
        "poll" => {
            let mut msgs = body["offsets"].take();
            for entry in msgs.as_object_mut().expect("a map of offsets").values_mut() {
                *entry = json!(polled(integer(entry)));
            }
            json!({"type": "poll_ok", "msgs": msgs})
        }
        "txn" => json!({"type": "txn_ok", "txn": body["txn"].take()}),
        "store" => json!({"type": "store_ok", "value": body["value"].take()}),
        kind => json!({"type": format!("{kind}_ok")}),
    }
}
