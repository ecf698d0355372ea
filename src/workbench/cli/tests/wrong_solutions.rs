//! Solutions of the challenges that have one mistake each. The built-in nodes carry the messages, and a model with a
//! single copy of the data writes the replies.

#![expect(clippy::wildcard_enum_match_arm, reason = "each mistake concerns only a few requests")]

use std::collections::BTreeMap;

use gossip_gloomers_runtime::time::{Duration, Time};
use serde_json::{Value as Json, json};

use super::tapped_nodes::Tap;

/// A value, an offset or a key that no client of a short test uses.
const INVENTED: i64 = 1_000_000;
/// The age from which a value that a node lacks must have met a partition.
const MAX_GOSSIP_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mistake {
    /// The solution is correct.
    None,
    /// Every seventh request gets an error.
    Refuses,
    /// A write is visible only on its own node.
    KeepsWrites,
    /// A write is visible nowhere. In a log, that holds for every fourth message.
    LosesWrites,
    /// A read has an extra value, or 0 in place of null.
    Invents,

    RepeatsIds,

    /// A value that meets a partition never crosses it.
    NeverRetries,
    /// Each reply comes with this many useless messages to a peer.
    Chats(usize),
    /// Every `one_in`th value becomes visible only after this time.
    Delays {
        one_in: i64,
        ms: u64,
    },

    RepeatsOffsets,
    /// Each pair of messages gets its offsets in reverse order.
    SwapsOffsets,
    PollsFromStart,
    /// A poll omits the last message of its log.
    WithholdsLast,
    /// A poll returns no messages.
    ServesNothing,
    ForgetsCommits,
    /// A node throws away the commits that it acknowledges, but lists those of the other nodes.
    DropsOwnCommits,
    /// A commit erases the commits of all other keys.
    ErasesOtherCommits,
    /// A listing has only the first key of its request.
    ListsFirstKey,

    DropsLastStep,
    KeepsFirstValue,
    IgnoresOwnWrites,
    /// Every seventh transaction is aborted, but its writes stay.
    KeepsAbortedWrites,
    /// Other nodes get the first write of a transaction to each key, and not the last.
    ReplicatesFirstWrite,
    /// Two transactions both write before either of them reads.
    Interleaves,
}

/// The requests for which a solution makes its mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Everywhere,
    OneNode,
    /// One key in three. The keys of a set are its values.
    SomeKeys,
}

/// A value of a set, a message of a log or a write of a transaction.
struct Write {
    node: String,
    value: i64,
    offset: i64,
    at: Time,
    /// The number of the request that made the write.
    request: usize,
    /// The nodes that the write never reaches.
    cut_off: Vec<String>,
}

/// A client's request, and the reply of the built-in node.
struct Exchange {
    node: String,
    /// The requests are numbered in the order of their replies.
    number: usize,
    request: Json,
    reply: Json,
    now: Time,
}

pub(super) struct WrongSolution {
    mistake: Mistake,
    scope: Scope,
    /// The body of each client's latest request.
    requests: BTreeMap<String, Json>,
    reply_count: usize,
    /// The writes by key, in the order in which they were made.
    writes: BTreeMap<i64, Vec<Write>>,
    /// The node and the offsets of each commit, in order.
    commits: Vec<(String, Json)>,
    /// A transaction whose reply waits for the next transaction on its node.
    held: Option<Exchange>,
}

impl Tap for WrongSolution {
    fn on_request(&mut self, line: &str) {
        let mut message: Json = serde_json::from_str(line).expect("a client sends JSON");
        self.requests.insert(text(&message["src"]), message["body"].take());
    }

    fn on_reply(&mut self, line: &str, now: Time) -> Option<String> {
        let reply: Json = serde_json::from_str(line).expect("a node prints JSON");
        let request = self.requests[&text(&reply["dest"])].clone();
        if request["type"] == "init" || request["type"] == "topology" {
            return None;
        }

        self.reply_count += 1;
        let exchange = Exchange { node: text(&reply["src"]), number: self.reply_count, request, reply, now };
        let lines: Vec<_> = self.handle(exchange).iter().map(Json::to_string).collect();
        Some(lines.join("\n"))
    }
}

impl WrongSolution {
    pub(super) const fn new(mistake: Mistake, scope: Scope) -> Self {
        Self {
            mistake,
            scope,
            requests: BTreeMap::new(),
            reply_count: 0,
            writes: BTreeMap::new(),
            commits: Vec::new(),
            held: None,
        }
    }

    /// Returns the mistake that a node makes for a key.
    fn mistake_at(&self, node: &str, key: i64) -> Mistake {
        let is_in_scope = match self.scope {
            Scope::Everywhere => true,
            Scope::OneNode => node == "n1",
            Scope::SomeKeys => key % 3 == 0,
        };
        if is_in_scope { self.mistake } else { Mistake::None }
    }

    /// Returns the messages that a node sends in place of its reply.
    fn handle(&mut self, mut exchange: Exchange) -> Vec<Json> {
        let mistake = self.mistake_at(&exchange.node, 0);
        let is_seventh = exchange.number.is_multiple_of(7);
        if is_seventh && matches!(mistake, Mistake::Refuses | Mistake::KeepsAbortedWrites) {
            if mistake == Mistake::KeepsAbortedWrites {
                self.execute(&exchange);
            }
            let body = &mut exchange.reply["body"];
            *body = json!({"type": "error", "code": 30, "in_reply_to": body["in_reply_to"]});
            return vec![exchange.reply];
        }
        if mistake == Mistake::Interleaves {
            return self.interleave(exchange);
        }

        let mut messages = Vec::new();
        if let Mistake::Chats(count) = mistake {
            let peer = if exchange.node == "n0" { "n1" } else { "n0" };
            let chat = json!({"src": exchange.node, "dest": peer, "body": {"type": "chat"}});
            messages.resize(count, chat);
        }
        if let Some((field, value)) = self.result(&exchange) {
            exchange.reply["body"][field] = value;
        }
        messages.push(exchange.reply);
        messages
    }

    /// Applies a request to the model. Returns the field of the reply that has the result, unless the node's is right.
    fn result(&mut self, exchange: &Exchange) -> Option<(&'static str, Json)> {
        let Exchange { node, request, reply, .. } = exchange;
        let mistake = self.mistake_at(node, 0);
        match request["type"].as_str().expect("a request has a type") {
            "generate" if mistake == Mistake::RepeatsIds => {
                Some(("id", json!(INVENTED + integer(&request["msg_id"]) / 2)))
            }
            "generate" => Some(("id", json!(exchange.number))),
            "broadcast" => {
                let value = integer(&request["message"]);
                self.write(exchange, value, value, 0);
                None
            }
            "read" if reply["body"]["messages"].is_array() => Some(("messages", self.read_set(exchange))),
            "read" if mistake == Mistake::LosesWrites => Some(("value", json!(integer(&reply["body"]["value"]) / 2))),
            "send" => Some(("offset", json!(self.append(exchange)))),
            "poll" => Some(("msgs", self.poll(exchange))),
            "commit_offsets" => {
                self.commits.push((node.clone(), request["offsets"].clone()));
                None
            }
            "list_committed_offsets" => Some(("offsets", self.list_commits(exchange))),
            "txn" => Some(("txn", self.execute(exchange))),
            _ => None,
        }
    }

    fn write(&mut self, exchange: &Exchange, key: i64, value: i64, offset: i64) {
        let Exchange { node, number, now, .. } = exchange;
        let write = Write { node: node.clone(), value, offset, at: *now, request: *number, cut_off: Vec::new() };
        self.writes.entry(key).or_default().push(write);
    }

    /// Returns the writes to a key that have reached a node.
    fn visible(&self, key: i64, reader: &str) -> Vec<&Write> {
        let is_visible = |write: &&Write| match self.mistake_at(&write.node, key) {
            Mistake::KeepsWrites => write.node == reader,
            Mistake::LosesWrites => write.offset % 4 != 0,
            _ => !write.cut_off.iter().any(|node| node == reader),
        };
        self.writes.get(&key).into_iter().flatten().filter(is_visible).collect()
    }

    fn read_set(&mut self, Exchange { node, reply, now, .. }: &Exchange) -> Json {
        let mut values = Vec::new();
        for value in self.writes.keys().copied().collect::<Vec<_>>() {
            let mistake = self.mistake_at(node, value);
            let write = &mut self.writes.get_mut(&value).expect("the value was added")[0];
            let age = now.since(write.at);
            if mistake == Mistake::NeverRetries
                && age > MAX_GOSSIP_DELAY
                && !items(&reply["body"]["messages"]).contains(&json!(value))
            {
                write.cut_off.push(node.clone());
            }

            let is_delayed = if let Mistake::Delays { one_in, ms } = mistake {
                value % one_in == 0 && age < Duration::from_millis(ms)
            } else {
                false
            };
            if !is_delayed && !self.visible(value, node).is_empty() {
                values.push(value);
            }
        }
        if self.mistake_at(node, 0) == Mistake::Invents {
            values.push(INVENTED);
        }
        json!(values)
    }

    /// Appends a message to its log, and returns its offset.
    fn append(&mut self, exchange: &Exchange) -> i64 {
        let key = integer(&exchange.request["key"]);
        let length = self.writes.get(&key).into_iter().flatten().fold(0, |length, _| length + 1);
        let offset = match self.mistake_at(&exchange.node, key) {
            Mistake::RepeatsOffsets => length / 2,
            Mistake::SwapsOffsets => length ^ 1,
            Mistake::KeepsWrites if exchange.node == "n1" => INVENTED + length,
            _ => length,
        };
        self.write(exchange, key, integer(&exchange.request["msg"]), offset);
        offset
    }

    fn poll(&self, Exchange { node, request, .. }: &Exchange) -> Json {
        let mut logs = json!({});
        for (name, from) in request["offsets"].as_object().expect("a poll has offsets") {
            let key = name.parse().expect("a key is a number");
            let mistake = self.mistake_at(node, key);
            let mut entries: Vec<_> = self.visible(key, node).iter().map(|it| [it.offset, it.value]).collect();
            entries.sort_unstable();
            if mistake == Mistake::WithholdsLast {
                entries.pop();
            }
            if mistake != Mistake::PollsFromStart {
                entries.retain(|[offset, _]| *offset >= integer(from) && mistake != Mistake::ServesNothing);
            }
            logs[name] = json!(entries);
        }
        logs
    }

    fn list_commits(&self, Exchange { node, request, reply, .. }: &Exchange) -> Json {
        let mut offsets = reply["body"]["offsets"].as_object().expect("the reply has offsets").clone();
        for (position, key) in items(&request["keys"]).iter().enumerate() {
            let name = text(key);
            let is_in_last_commit = self.commits.last().is_some_and(|(_, last)| last.get(&name).is_some());
            let listed = match self.mistake_at(node, integer(key)) {
                Mistake::Invents => Some(INVENTED),
                Mistake::DropsOwnCommits => self.highest_commit_of_others(node, &name),
                Mistake::ForgetsCommits => None,
                Mistake::ErasesOtherCommits if !is_in_last_commit => None,
                Mistake::ListsFirstKey if position > 0 => None,
                _ => continue,
            };
            offsets.remove(&name);
            offsets.extend(listed.map(|offset| (name, json!(offset))));
        }
        Json::Object(offsets)
    }

    fn highest_commit_of_others(&self, node: &str, key: &str) -> Option<i64> {
        let of_others = self.commits.iter().filter(|(committer, _)| committer != node);
        of_others.filter_map(|(_, offsets)| offsets[key].as_i64()).max()
    }

    /// Executes a transaction, and returns its steps with their results.
    fn execute(&mut self, exchange: &Exchange) -> Json {
        let mut steps = items(&exchange.request["txn"]).to_vec();
        for step in &mut steps {
            let key = integer(&step[1]);
            if step[0] == "w" {
                self.write(exchange, key, integer(&step[2]), 0);
            } else {
                step[2] = self.read_register(exchange, key);
            }
        }

        let last_key = steps.last().map_or(0, |step| integer(&step[1]));
        if steps.len() > 1 && self.mistake_at(&exchange.node, last_key) == Mistake::DropsLastStep {
            steps.pop();
        }
        json!(steps)
    }

    fn read_register(&self, Exchange { node, number, .. }: &Exchange, key: i64) -> Json {
        let mistake = self.mistake_at(node, key);
        let own_write = self.writes.get(&key).into_iter().flatten().rfind(|it| it.request == *number);
        if let Some(write) = own_write
            && mistake != Mistake::IgnoresOwnWrites
        {
            return json!(write.value);
        }

        let mut others = self.visible(key, node);
        others.retain(|write| write.request != *number);
        let Some(latest) = others.last() else {
            return if mistake == Mistake::Invents { json!(0) } else { Json::Null };
        };
        let returned = match mistake {
            Mistake::KeepsFirstValue => others.iter().rfind(|it| it.request == others[0].request),
            Mistake::ReplicatesFirstWrite if latest.node != *node => {
                others.iter().find(|it| it.request == latest.request)
            }
            _ => Some(latest),
        };
        json!(returned.expect("some transaction wrote the key").value)
    }

    /// Holds a transaction that reads and writes until the next one on its node. Each then reads the other's writes.
    fn interleave(&mut self, mut second: Exchange) -> Vec<Json> {
        let Some(mut first) = self.held.take_if(|held| held.node == second.node) else {
            let has_step = |kind| items(&second.request["txn"]).iter().any(|step| step[0] == kind);
            if self.held.is_none() && has_step("r") && has_step("w") {
                self.held = Some(second);
                return Vec::new();
            }
            second.reply["body"]["txn"] = self.execute(&second);
            return vec![second.reply];
        };

        // A copy of the first transaction under another number shows its writes to the second.
        let early_copy = Exchange {
            node: first.node.clone(),
            number: 0,
            request: first.request.clone(),
            reply: Json::Null,
            now: first.now,
        };
        self.execute(&early_copy);
        second.reply["body"]["txn"] = self.execute(&second);
        for writes in self.writes.values_mut() {
            writes.retain(|write| write.request != early_copy.number);
        }
        first.reply["body"]["txn"] = self.execute(&first);
        vec![first.reply, second.reply]
    }
}

pub(super) fn text(value: &Json) -> String {
    value.as_str().expect("a string").to_owned()
}

pub(super) fn items(value: &Json) -> &[Json] {
    value.as_array().expect("a list")
}

/// Reads a number, which the key of a log has in a string.
pub(super) fn integer(value: &Json) -> i64 {
    value.as_i64().or_else(|| value.as_str()?.parse().ok()).expect("an integer")
}
