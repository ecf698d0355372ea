//! Checks the facts about key-value services by replaying the calls in the order in which they were handled.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Oracle;
use super::bodies::SERVICES;
use super::facts::{Context, Fields as _, id_of, is_excerpt};

/// Maelstrom's error code for a missing key.
const KEY_DOES_NOT_EXIST: i64 = 20;

/// A value of a key, and the node that stored it.
struct StoredVersion<'a> {
    writer: &'a Value,
    value: &'a Value,
}

/// A request that a service accepted, and the time at which it was handled.
struct Call<'a> {
    at: i64,
    request: &'a Value,
    reply: &'a Value,
}

/// Returns the value that a write or cas stores.
fn stored(request: &Value) -> &Value {
    &request["body"][if request["body"]["type"] == "cas" { "to" } else { "value" }]
}

/// Returns whether a read reply has the quoted value, or reports a missing key if no value is quoted.
fn returns(reply: &Value, quoted: &Value) -> bool {
    let body = &reply["body"];
    match quoted.as_str() {
        Some(text) => body["type"] == "read_ok" && is_excerpt(text, &body["value"]),
        None => body["type"] == "error" && body["code"] == KEY_DOES_NOT_EXIST,
    }
}

/// Returns whether a read shows the problem that hints of type `kind` report. The `versions` are oldest first.
fn read_shows(kind: &str, read: &Value, versions: &[StoredVersion<'_>]) -> bool {
    let is_outdated = versions.last().is_some_and(|latest| latest.value != read);
    match kind {
        "stale-reads" => is_outdated && versions.iter().any(|version| version.value == read),
        "stale-missing-keys" => is_outdated && read.is_null(),
        _ => false,
    }
}

impl Oracle {
    /// Returns the calls for each service key, in the order in which they were handled.
    fn calls(&self) -> BTreeMap<String, Vec<Call<'_>>> {
        let mut calls: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let to_services = self.messages.iter().filter(|message| SERVICES.iter().any(|name| message["dest"] == **name));
        for request in to_services {
            let (Some(at), Some(reply)) = (self.deliveries(request).next(), self.reply_to(request)) else { continue };
            if reply["body"]["type"] != "error" || request["body"]["type"] == "read" {
                let key = format!("{} {}", request["dest"], request["body"]["key"]);
                calls.entry(key).or_default().push(Call { at, request, reply });
            }
        }
        for of_key in calls.values_mut() {
            of_key.sort_by_key(|call| (call.at, id_of(call.reply)));
        }
        calls
    }

    /// Counts the calls in the whole run that show the problem that hints of type `kind` report. A hint may report
    /// fewer calls, because it covers only one key or time window.
    pub(super) fn count_in_services(&self, kind: &str) -> usize {
        let mut count = 0;
        for calls in self.calls().values() {
            let mut versions = Vec::new();
            for Call { request, reply, .. } in calls {
                let body = &request["body"];
                if body["type"] == "read" {
                    count += usize::from(read_shows(kind, &reply["body"]["value"], &versions));
                    continue;
                }

                if let Some(previous) = versions.last() {
                    count += usize::from(self.write_shows(kind, request, previous));
                }
                let value = stored(request);
                let changes_nothing = body["type"] == "cas" && body["from"] == *value && !versions.is_empty();
                if !changes_nothing {
                    versions.push(StoredVersion { writer: &request["src"], value });
                }
            }
        }
        count
    }

    /// Returns whether a write or cas that replaces `previous` shows the problem that hints of type `kind` report.
    fn write_shows(&self, kind: &str, request: &Value, previous: &StoredVersion<'_>) -> bool {
        let value = stored(request);
        let is_swap = request["body"]["type"] == "cas";
        let is_other_writer = request["src"] != *previous.writer;
        let has_fallen = value.as_i64() < previous.value.as_i64();
        let has_lost_elements = value
            .as_array()
            .zip(previous.value.as_array())
            .is_some_and(|(new, old)| new.len() <= old.len() && new != old);

        match kind {
            "stale-swaps" => is_swap && request["body"]["from"] != *previous.value,
            "lost-updates" => !is_swap && (is_other_writer || has_fallen || has_lost_elements),
            "falling-counter" => has_fallen,
            "init-races" => is_other_writer && previous.value != value && self.was_only_initialized(request),
            _ => false,
        }
    }

    /// Returns whether the sender of a message had received no client request since `init`.
    fn was_only_initialized(&self, message: &Value) -> bool {
        let from_clients = self.messages.iter().filter(|other| !self.is_server(&other["src"]));
        let to_sender = from_clients.filter(|other| other["dest"] == message["src"]);
        let received = to_sender.flat_map(|other| self.deliveries(other).map(move |at| (at, id_of(other), other)));
        let last = received.filter(|(at, ..)| *at <= self.sent_us(message)).max_by_key(|(at, id, _)| (*at, *id));
        last.is_some_and(|(_, _, last)| last["body"]["type"] == "init")
    }

    /// Checks that a read returned the value that the cited write had replaced.
    pub(super) fn was_stale(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let request = self.message(&context.step()["messages"][0]);
        let reply = self.message(&fact["reply"]["message"]);
        let is_read = request["body"]["type"] == "read" && request["body"]["key"] == fact.parsed("key");
        let is_reply =
            reply["src"] == fact["service"] && reply["dest"] == fact["node"] && returns(reply, &fact["value"]);
        let handled = self.deliveries(request).next().filter(|at| fact["reply"]["time_us"] == *at)?;

        let mut held = None;
        let mut is_replaced = false;
        for call in self.calls().get(&format!("{} {}", fact["service"], fact.text("key")))? {
            let body = &call.request["body"];
            let Some(new) = body.get("to").or_else(|| body.get("value")) else { continue };
            let changes_nothing = *new == body["from"] && held.is_some();
            if changes_nothing {
                continue;
            }
            let is_cited_write = call.request["src"] == fact["writer"] && fact["age_us"] == handled - call.at;
            is_replaced |= is_cited_write && held == reply["body"].get("value");
            held = Some(new);
        }
        Some(is_read && is_reply && is_replaced)
    }

    /// Checks that both cited writes happened in order, and that the second one has the stated fault.
    pub(super) fn was_overwritten(&self, fact: &Value) -> Option<bool> {
        let written = |field: &str, node: &str, value: &str| {
            let request = self.message(&fact[field]["message"]);
            let is_same_key = request["dest"] == fact["service"] && request["body"]["key"] == fact.parsed("key");
            let is_right = is_same_key && request["src"] == fact[node] && is_excerpt(fact.text(value), stored(request));
            let at = self.deliveries(request).next().filter(|at| is_right && fact[field]["time_us"] == *at)?;
            Some((request, at))
        };
        let (write, at) = written("write", "node", "value")?;
        let (old_write, old_at) = written("old_write", "old_writer", "old_value")?;
        let new = stored(write);
        let old = stored(old_write);
        let fault = &fact["fault"];
        let has_fallen = new.as_i64().zip(old.as_i64()).is_some_and(|(new, old)| new < old);

        let is_fault = match fault.text("type") {
            "lost-update" => {
                let reply = Some(self.message(&fault["reply"]["message"])).filter(|it| it["dest"] == fact["node"])?;
                let is_shorter = new.as_array().zip(old.as_array()).is_some_and(|(new, old)| new.len() <= old.len());
                // The read may precede the previous write, or seq-kv may have returned a stale value.
                let is_known = self.deliveries(reply).next()? <= self.sent_us(write) && reply["body"]["value"] != *old;
                let is_read = returns(reply, &fault["value"]) && fault["reply"].int("time_us") <= self.sent_us(reply);
                is_read && is_known && (fact["old_writer"] != fact["node"] || has_fallen || is_shorter)
            }
            "stale-swap" => {
                let from = &write["body"]["from"];
                write["body"]["type"] == "cas" && is_excerpt(fault.text("from"), from) && from != old
            }
            "init-race" => {
                let init = self.message(&fault["init"]);
                init["body"]["type"] == "init" && init["dest"] == fact["node"]
            }
            "fall" => {
                let restart = &fault["restart"];
                let is_between = || restart["node"] == fact["node"] && (old_at..=at).contains(&restart.int("from_us"));
                has_fallen && (restart.is_null() || (self.is_restart(restart) && is_between()))
            }
            other => panic!("unknown kind of overwrite: {other}"),
        };
        Some(is_fault && old_at <= at)
    }
}
