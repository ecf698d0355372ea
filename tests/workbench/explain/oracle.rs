//! Checks each claim in an explanation against the stored history and messages, as simply as possible. The oracle
//! parses the files and finds values in message bodies independently of the code under test. It checks only claims and
//! facts, never sentences.

mod bodies;
mod cost;
mod edn;
mod facts;
mod hints;
mod mistakes;
mod remarks;
mod services;

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::Read as _;

use ruzstd::decoding::StreamingDecoder;
use serde_json::Value;

use crate::explain::run::Run;
use bodies::Wanted;
use facts::{Context, Fields as _, fates};
use remarks::UNCHECKABLE;

/// A line of the history.
struct Op {
    index: u64,
    us: i64,
    kind: String,
    process: Option<u64>,
    f: String,
    value: String,
    error: Option<String>,
}

impl Op {
    fn parse(line: &str) -> Self {
        Self {
            index: field(line, "index").parse().expect("an index"),
            us: field(line, "time").parse::<i64>().expect("a time") / 1_000,
            kind: field(line, "type").trim_start_matches(':').to_owned(),
            process: field(line, "process").parse().ok(),
            f: field(line, "f").trim_start_matches(':').to_owned(),
            value: field(line, "value"),
            error: line.contains(", :error ").then(|| field(line, "error")),
        }
    }

    fn json(&self) -> Value {
        edn::json(&self.value)
    }
}

/// The files of one run.
pub(crate) struct Oracle {
    pub(crate) has_ended_early: bool,
    workload: String,
    nodes: Vec<String>,
    muted: Vec<Value>,
    exited: Vec<Value>,
    concurrency: u64,
    zero_ns: i64,
    messages: Vec<Value>,
    ops: Vec<Op>,
    /// Each node's stderr output.
    logs: HashMap<String, String>,
}

/// Returns the text between `:key` and the next key on a line of EDN.
fn field(line: &str, key: &str) -> String {
    let (_, rest) = line.split_once(&format!(":{key} ")).unwrap_or_else(|| panic!("no :{key} in {line}"));
    let keys = ["index", "time", "type", "process", "f", "value", "error", "final?", "exception"];
    let next_key = keys.iter().filter_map(|next| rest.find(&format!(", :{next} "))).min();
    let closing_brace = rest.len() - 1;
    rest[..next_key.unwrap_or(closing_brace)].to_owned()
}

/// Returns the JSON pointers to all strings and numbers in a value.
fn leaves(value: &Value, path: String) -> Vec<String> {
    match value {
        Value::Object(members) => members.iter().flat_map(|(name, it)| leaves(it, format!("{path}/{name}"))).collect(),
        Value::Array(items) => {
            items.iter().enumerate().flat_map(|(at, it)| leaves(it, format!("{path}/{at}"))).collect()
        }
        Value::String(_) | Value::Number(_) => vec![path],
        Value::Null | Value::Bool(_) => Vec::new(),
    }
}

/// Restores the long lists, which the journal stores as deltas against the sender's previous list.
fn expand_lists(messages: &mut [Value]) {
    let mut lists: HashMap<String, Vec<Value>> = HashMap::new();
    for message in messages.iter_mut().filter(|message| message["list"].is_object()) {
        let src = message["src"].as_str().expect("a name").to_owned();
        let keep = usize::try_from(message["list"]["keep"].as_u64().unwrap_or(0)).expect("fits in usize");
        let list = lists.entry(src).or_default();
        list.truncate(keep);
        list.extend(message["list"]["new"].as_array().expect("a list").iter().cloned());
        message["body"]["list"] = Value::Array(list.clone());
    }
}

impl Oracle {
    /// Reads the messages, the history and the logs of a run.
    pub(crate) fn of(run: &Run) -> Self {
        let file = File::open(run.file("messages.jsonl.zst")).expect("messages");
        let mut text = String::new();
        StreamingDecoder::new(file).expect("a frame").read_to_string(&mut text).expect("UTF-8");
        let mut lines = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        let header = lines.next().expect("a header line");
        let mut messages: Vec<Value> = lines.collect();
        expand_lists(&mut messages);

        let history = fs::read_to_string(run.file("history.edn")).expect("a history");
        let nodes: Vec<String> = serde_json::from_value(header["nodes"].clone()).expect("nodes");
        let log = |node: &String| fs::read_to_string(run.file(&format!("node-logs/{node}.log"))).unwrap_or_default();
        Self {
            has_ended_early: header["settled_at_ns"].is_number() || header["is_flooded"] == true,
            logs: nodes.iter().map(|node| (node.clone(), log(node))).collect(),
            workload: header["workload"].as_str().expect("a name").to_owned(),
            muted: header["muted"].as_array().expect("a list").clone(),
            exited: header["died"].as_array().cloned().unwrap_or_default(),
            nodes,
            concurrency: header["concurrency"].as_u64().expect("a number"),
            zero_ns: header["zero_ns"].as_i64().expect("a number"),
            messages,
            ops: history.lines().map(Op::parse).collect(),
        }
    }

    fn us(&self, ns: &Value) -> i64 {
        (ns.as_i64().expect("a time") - self.zero_ns).div_euclid(1_000)
    }

    fn op(&self, step: &Value) -> &Op {
        let index = step["op"].as_u64().unwrap_or_else(|| panic!("no operation: {step}"));
        self.ops.iter().find(|op| op.index == index).unwrap_or_else(|| panic!("no such operation: {step}"))
    }

    fn node_of(&self, op: &Op) -> &str {
        let thread = usize::try_from(op.process.expect("a client") % self.concurrency).expect("fits in usize");
        &self.nodes[thread % self.nodes.len()]
    }

    pub(crate) fn message(&self, id: &Value) -> &Value {
        self.messages.iter().find(|message| message["id"] == *id).unwrap_or_else(|| panic!("no message {id}"))
    }

    fn deliveries(&self, message: &Value) -> impl Iterator<Item = i64> {
        fates(message).filter(|(_, fate)| *fate == "delivered").map(|(at, _)| self.us(at))
    }

    fn carries(&self, message: &Value, wanted: &Wanted) -> bool {
        bodies::carries(&self.workload, message, wanted)
    }

    /// Returns whether a name belongs to a node or a service.
    fn is_server(&self, name: &Value) -> bool {
        let name = name.as_str().expect("a name");
        self.nodes.iter().any(|node| node == name) || !name.starts_with('c')
    }

    fn between_servers(&self) -> impl Iterator<Item = &Value> {
        self.messages.iter().filter(|message| self.is_server(&message["src"]) && self.is_server(&message["dest"]))
    }

    /// Returns the invocation and completion of each completed client operation.
    fn pairs(&self) -> impl Iterator<Item = (&Op, &Op)> {
        let completions = self.ops.iter().enumerate().filter(|(_, op)| op.process.is_some() && op.kind != "invoke");
        completions.filter_map(|(position, end)| {
            let begin = self.ops[..position].iter().rfind(|op| op.process == end.process && op.kind == "invoke")?;
            Some((begin, end))
        })
    }

    /// Checks every step and hint of an explanation, and returns the number of claims checked.
    pub(crate) fn check(&self, explanation: &Value) -> usize {
        let value = explanation["value"].as_str().map(|text| serde_json::from_str::<Value>(text).expect("JSON"));
        let key = explanation["key"].as_str().map(str::to_owned);
        let wanted = value.map(|value| Wanted { key, value });
        let steps = explanation["steps"].as_array().expect("steps");
        let context =
            |step_index| Context { wanted: wanted.as_ref(), key: explanation["key"].as_str(), steps, step_index };
        let hints = explanation["hints"].as_array().expect("hints");
        for hint in hints {
            assert_eq!(self.hint_holds(&hint["fact"], &context(0)), Some(true), "{hint}");
        }

        let mut checked = hints.len();
        for (index, step) in steps.iter().enumerate() {
            if self.holds(step, &context(index)) {
                checked += 1;
            }
        }
        checked
    }

    /// Tests the oracle itself: changing any string or number in a hint must make the oracle reject it.
    pub(crate) fn assert_hints_are_checked_in_full(&self, explanation: &Value) {
        const FORGERY: i64 = 987_654;
        let hints = explanation.list("hints").iter().enumerate();
        for path in hints.flat_map(|(index, hint)| leaves(&hint["fact"], format!("/hints/{index}/fact"))) {
            let mut forged = explanation.clone();
            let leaf = forged.pointer_mut(&path).expect("a leaf");
            *leaf = match leaf.as_i64() {
                Some(number) => (number + FORGERY).into(),
                None => FORGERY.to_string().into(),
            };
            let is_rejected = std::panic::catch_unwind(|| self.check(&forged)).is_err();
            assert!(is_rejected, "the oracle ignores {path} of {}", explanation["hints"]);
        }
    }

    /// Panics if a step's claim is false. Returns false if the step makes no checkable claim.
    fn holds(&self, step: &Value, context: &Context<'_>) -> bool {
        let at = step["time_us"].as_i64();
        let node = step["node"].as_str();
        match step["claim"].as_str().expect("a claim") {
            "operation" => {
                let op = self.op(step);
                assert_eq!((Some(op.us), Some(self.node_of(op))), (at, node), "{step}");
                assert_eq!(op.kind, step["kind"].as_str().expect("a kind"), "{step}");
            }
            "has" | "lacks" => {
                let op = self.op(step);
                assert_eq!((Some(op.us), Some(self.node_of(op)), &*op.f), (at, node, "read"), "{step}");
                let value = context.value().value.to_string();
                let has_value = op.value.trim_matches(['[', ']']).split(' ').any(|element| element == value);
                assert_eq!(has_value, step["claim"] == "has", "{step}: {}", op.value);
            }
            "sent" => self.assert_sent(step, context),
            "had" => {
                for message in self.cited_messages(step) {
                    assert!(
                        node.is_none_or(|node| message["dest"] == *node) && self.is_relevant(message, context),
                        "{step}: {message}"
                    );
                    assert!(self.deliveries(message).any(|delivered| Some(delivered) == at), "{step}: {message}");
                    assert!(self.could_sender_have_value(message, context), "{step}: {message}");
                }
            }
            "not-sent" => self.assert_not_sent(step, context),
            "outage" => self.assert_outage(step),
            "remark" if UNCHECKABLE.contains(&step["fact"].text("type")) => return false,
            "remark" => assert_eq!(self.remark_holds(&step["fact"], context), Some(true), "{step}"),
            other => panic!("unknown claim: {other}"),
        }
        true
    }

    /// Returns whether a chain of delivered messages leads from a client to the sender of `message`, each of which
    /// carries the value being explained. Whatever a service has, any node may have read.
    fn could_sender_have_value(&self, message: &Value, context: &Context<'_>) -> bool {
        let mut received_us: HashMap<&Value, i64> = HashMap::new();
        for candidate in self.messages.iter().filter(|it| self.is_relevant(it, context)) {
            let sent_us = self.sent_us(candidate);
            let has_received = |host: &Value| received_us.get(host).is_some_and(|us| *us <= sent_us);
            let had_value = !self.is_server(&candidate["src"])
                || has_received(&candidate["src"])
                || bodies::SERVICES.iter().any(|service| has_received(&Value::from(*service)));
            if candidate["id"] == message["id"] {
                return had_value || context.wanted.is_none();
            }
            if had_value && let Some(us) = self.deliveries(candidate).min() {
                let first_us = received_us.entry(&candidate["dest"]).or_insert(us);
                *first_us = us.min(*first_us);
            }
        }
        false
    }

    /// Asserts that a step cites messages, and states their sender, receiver and fate correctly.
    fn assert_sent(&self, step: &Value, context: &Context<'_>) {
        let first = self.cited_messages(step).map(|message| self.us(&message["sent"])).min();
        assert!(first.is_some(), "{step}");
        for message in self.cited_messages(step) {
            assert_eq!(message["dest"].as_str(), step["to"].as_str(), "{step}");
            assert!(step["node"].as_str().is_none_or(|node| message["src"] == *node), "{step}");
            assert!(self.is_relevant(message, context), "{step}: {message}");
            match step["fate"].as_str().expect("a fate") {
                "under-way" => assert!(message.list("fates").is_empty(), "{step}: {message}"),
                fate => {
                    let (time, first_fate) = fates(message).next().expect("a fate");
                    assert_eq!(first_fate, fate, "{step}: {message}");
                    if fate == "refused" {
                        self.assert_partitioned(message, self.us(time));
                    }
                }
            }
        }
    }

    /// Asserts that no server's message with the value was sent or delivered to the node after the step's time.
    fn assert_not_sent(&self, step: &Value, context: &Context<'_>) {
        let at = step["time_us"].as_i64();
        let node = step.text("node");
        let incoming = self.between_servers().filter(|message| message["dest"] == *node);
        for message in incoming.filter(|message| self.is_relevant(message, context)) {
            assert!(Some(self.us(&message["sent"])) <= at, "{step}: {message}");
            assert!(self.deliveries(message).all(|delivered| Some(delivered) <= at), "{step}: {message}");
        }
    }

    /// Asserts that a fault stopped the step's node at the step's time.
    fn assert_outage(&self, step: &Value) {
        let node = step.text("node");
        let at = step.int("time_us");
        let named = format!("\"{node}\" :");
        let is_outage = |op: &&Op| ["kill", "pause", "fail-stop"].contains(&&*op.f) && op.value.contains(&named);
        assert!(self.ops.iter().filter(is_outage).any(|op| self.fault_start(op) == at), "{step}");
    }

    fn cited_messages(&self, step: &Value) -> impl Iterator<Item = &Value> {
        step["messages"].as_array().into_iter().flatten().map(|id| self.message(id))
    }

    /// Returns whether a message carries the value being explained. Without such a value, every message is relevant.
    fn is_relevant(&self, message: &Value, context: &Context<'_>) -> bool {
        context.wanted.is_none_or(|wanted| self.carries(message, wanted))
    }

    /// Asserts that a partition separated the message's sender from its receiver at time `us`.
    fn assert_partitioned(&self, message: &Value, us: i64) {
        let src = message["src"].as_str().expect("a name");
        let dest = message["dest"].as_str().expect("a name");
        let mut nemesis = self.ops.iter().filter(|op| op.process.is_none());
        let is_partition = |op: &Op| op.f.starts_with("start-") && op.value.starts_with("[:isolated");
        let partition = nemesis.clone().rfind(|op| is_partition(op) && self.fault_start(op) <= us);
        let partition = partition.unwrap_or_else(|| panic!("no partition before {message}"));

        // The value maps each receiver to the senders that it cannot hear, as in `"n0" #{"n1" "n2"}`.
        let blocked = partition.value.split(&format!("\"{dest}\" #{{")).nth(1).and_then(|rest| rest.split('}').next());
        assert!(
            blocked.is_some_and(|blocked| blocked.contains(&format!("\"{src}\""))),
            "{message}: {}",
            partition.value
        );

        let healed = nemesis.find(|op| op.value == ":network-healed" && op.index > partition.index);
        assert!(healed.is_none_or(|op| op.us >= us), "{message}: the partition had already healed");
    }
}
