//! Puts the keys of a request that a user wrote into the order in which Maelstrom's clients write them (protocol §1.5).

use gossip_gloomers_checker::json;

/// The keys of Maelstrom's requests, other than `msg_id`. Every request has its keys in this order.
const KEYS: [&str; 16] = [
    "echo", "element", "delta", "key", "msg", "value", "from", "to", "offsets", "keys", "txn", "type", "node_id",
    "node_ids", "topology", "message",
];

/// Reorders the keys of `body`, which must be a JSON object. A body with a key that Maelstrom never sends is unchanged.
pub fn as_in_maelstrom(body: &str) -> String {
    let position = |key: &str| KEYS.iter().position(|known| *known == key);
    let mut members = json::members(body).expect("a request body is a JSON object");
    if members.iter().any(|(key, _)| position(key).is_none()) {
        return body.to_owned();
    }

    members.sort_by_key(|(key, _)| position(key));
    let members: Vec<_> = members.iter().map(|(key, value)| format!("\"{key}\":{value}")).collect();
    format!("{{{}}}", members.join(","))
}
