//! Checks the remarks about the latency and message count of a set workload.

use serde_json::Value;

use super::Oracle;
use super::facts::{Context, Fields as _};

impl Oracle {
    pub(super) fn arrived_last(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let arrivals = || self.nodes.iter().filter_map(|node| self.first_had(node, context));
        let first = arrivals().min()?;
        let last = arrivals().max()?;
        let is_last = self.first_had(fact.text("node"), context)? == last && fact["time_us"] == last;
        let is_split = fact.int("in_transit_us") + fact.int("held_us") == last - first;
        let is_hold = self.first_had(fact.text("longest_holder"), context)? + fact.int("longest_hold_us") <= last;
        let path: Vec<_> = fact.list("path").iter().map(|id| self.message(id)).collect();
        let is_path = path.len() == fact.count("hops")
            && path.array_windows().all(|[hop, next]| hop["dest"] == next["src"])
            && path.last()?["dest"] == fact["node"];
        Some(is_last && is_split && is_hold && is_path && fact.count("hops") < self.nodes.len())
    }

    pub(super) fn are_counted_by_type(&self, fact: &Value) -> bool {
        let until = fact["until_us"].as_i64().unwrap_or(i64::MAX);
        let operations = self.ops.iter().filter(|op| op.process.is_some() && op.kind == "invoke" && op.us <= until);
        let is_counted = |entry: &Value| {
            entry["count"] == self.between_servers().filter(|it| it["body"]["type"] == entry["message_type"]).count()
        };
        fact["operations"] == operations.count() && fact.list("counts").iter().all(is_counted)
    }

    pub(super) fn grew(&self, fact: &Value) -> bool {
        let of_type = self.between_servers().filter(|message| message["body"]["type"] == fact["message_type"]);
        let lengths: Vec<_> = of_type.map(|message| message["body"].to_string().len()).collect();
        let fifth = lengths.len() / 5;
        // The JSON that the program sent may contain spaces, at most one after each punctuation character.
        let is_near = |field: &str, lengths: &[usize]| {
            let mean = lengths.iter().sum::<usize>() / fifth;
            (mean..=mean * 3 / 2).contains(&fact.count(field))
        };
        is_near("first_bytes", &lengths[..fifth]) && is_near("last_bytes", &lengths[lengths.len() - fifth..])
    }
}
