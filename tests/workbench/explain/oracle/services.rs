//! Checks the facts about key-value services by replaying the calls in the order in which they were handled.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Oracle;
use super::bodies::SERVICES;
use super::facts::{Context, Fields as _, id_of, is_excerpt};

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
        None => body["type"] == "error" && body["code"] == 20,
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
            // The key's writers and their values, oldest first.
            let mut values: Vec<(&Value, &Value)> = Vec::new();
            for Call { request, reply, .. } in calls {
                let (src, body, last) = (&request["src"], &request["body"], values.last().copied());
                if body["type"] == "read" {
                    let read = &reply["body"]["value"];
                    let is_old = last.is_some_and(|(_, value)| value != read);
                    count += usize::from(match kind {
                        "stale-reads" => is_old && values.iter().any(|(_, value)| *value == read),
                        "stale-missing-keys" => is_old && read.is_null(),
                        _ => false,
                    });
                    continue;
                }
                let (is_swap, value) = (body["type"] == "cas", stored(request));
                if let Some((writer, previous)) = last {
                    let is_shorter = |(new, old): (&Vec<Value>, &Vec<Value>)| new.len() <= old.len() && new != old;
                    let has_fallen = value.as_i64() < previous.as_i64();
                    let is_undone = has_fallen || value.as_array().zip(previous.as_array()).is_some_and(is_shorter);
                    count += usize::from(match kind {
                        "stale-swaps" => is_swap && body["from"] != *previous,
                        "lost-updates" => !is_swap && (writer != src || is_undone),
                        "falling-counter" => has_fallen,
                        "init-races" => writer != src && previous != value && self.was_only_initialized(request),
                        _ => false,
                    });
                }
                if !is_swap || body["from"] != *value || values.is_empty() {
                    values.push((src, value));
                }
            }
        }
        count
    }

    /// Returns whether the sender of a message had received no client request since `init`.
    fn was_only_initialized(&self, message: &Value) -> bool {
        let from_clients = self.messages.iter().filter(|other| !self.is_server(&other["src"]));
        let to_sender = from_clients.filter(|other| other["dest"] == message["src"]);
        let received = to_sender.flat_map(|other| self.deliveries(other).map(move |at| (at, id_of(other), other)));
        let last = received.filter(|(at, ..)| *at <= self.sent_us(message)).max_by_key(|(at, id, _)| (*at, *id));
        last.is_some_and(|(_, _, last)| last["body"]["type"] == "init")
    }

    pub(super) fn was_stale(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let (request, reply) = (self.message(&context.step()["messages"][0]), self.message(&fact["reply"]["message"]));
        let is_read = request["body"]["type"] == "read" && request["body"]["key"] == fact.parsed("key");
        let is_reply =
            reply["src"] == fact["service"] && reply["dest"] == fact["node"] && returns(reply, &fact["value"]);
        let handled = self.deliveries(request).next().filter(|at| fact["reply"]["time_us"] == *at)?;
        let mut held = None;
        let calls = self.calls();
        let is_replaced = calls.get(&format!("{} {}", fact["service"], fact.text("key")))?.iter().any(|call| {
            let body = &call.request["body"];
            let new =
                body.get("to").or_else(|| body.get("value")).filter(|new| **new != body["from"] || held.is_none());
            let is_match = call.request["src"] == fact["writer"] && fact["age_us"] == handled - call.at;
            new.is_some_and(|new| held.replace(new) == reply["body"].get("value") && is_match)
        });
        Some(is_read && is_reply && is_replaced)
    }

    pub(super) fn was_overwritten(&self, fact: &Value) -> Option<bool> {
        let written = |field: &str, node: &str, value: &str| {
            let request = self.message(&fact[field]["message"]);
            let is_same_key = request["dest"] == fact["service"] && request["body"]["key"] == fact.parsed("key");
            let is_right = is_same_key && request["src"] == fact[node] && is_excerpt(fact.text(value), stored(request));
            let at = self.deliveries(request).next().filter(|at| is_right && fact[field]["time_us"] == *at)?;
            Some((request, at))
        };
        let ((write, at), (old_write, old_at)) =
            (written("write", "node", "value")?, written("old_write", "old_writer", "old_value")?);
        let (new, old, fault) = (stored(write), stored(old_write), &fact["fault"]);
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
                has_fallen && (restart.is_null() || self.is_restart(restart) && is_between())
            }
            other => panic!("unknown kind of overwrite: {other}"),
        };
        Some(is_fault && old_at <= at)
    }
}
