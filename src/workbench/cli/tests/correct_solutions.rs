//! Correct solutions of challenges 4 to 6c, in many designs. Each node keeps a list of the updates that it has made,
//! and sends them to the other nodes in batches until they are acknowledged.

use std::collections::BTreeMap;

use gossip_gloomers_runtime::engine::StateMachine;
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::cluster::simulated::cluster_with_starts;
use gossip_gloomers_simulator::runner::NodeSource;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::wrong_solutions::{integer, items, text};

const TEMPORARILY_UNAVAILABLE: u32 = 11;

#[derive(Debug, Clone, Copy)]
pub(super) struct Design {
    pub(super) writer: Writer,
    pub(super) reads: Reads,
    pub(super) visibility: Visibility,
    pub(super) batch_interval: Duration,
    /// The resolution of the timestamps that order transactions. The node with the highest name wins a tie.
    pub(super) clock_tick: Duration,
    /// After an `add` or a `send`, further ones for the same key are refused for this long.
    pub(super) lock_time: Duration,
    /// Whether a node refuses every other request to list its commits.
    pub(super) refuses_listings: bool,
}

/// The node that executes a write. The other nodes forward the request to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    AnyNode,
    Leader,
    /// A request without a single key, such as a commit, is executed by any node.
    KeyOwner,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reads {
    FromOwnCopy,
    FromLeader,
}

/// When a node applies its own updates. It acknowledges them at once in either case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visibility {
    AtOnce,
    /// At the first batch after all nodes have acknowledged the update.
    OnceEverywhere,
}

impl Design {
    pub(super) fn nodes(self) -> NodeSource {
        NodeSource::engines(move |count, seed, _| {
            Ok(cluster_with_starts(count, seed, move |_| Box::new(Solution::new(self))))
        })
    }
}

/// The place of a transaction in the order of all transactions.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Stamp {
    tick: u64,
    node: String,
    sequence: usize,
}

#[derive(Serialize, Deserialize)]
enum Update {
    Add(i64),
    Append { key: String, message: i64 },
    Commit { key: String, offset: i64 },
    Write { stamp: Stamp, values: BTreeMap<i64, i64> },
}

/// A node's copy of the data.
#[derive(Default)]
struct Replica {
    total: i64,
    logs: BTreeMap<String, Vec<i64>>,
    commits: BTreeMap<String, i64>,
    registers: BTreeMap<i64, (Stamp, i64)>,
}

impl Replica {
    fn apply(&mut self, update: &Update, writer: Writer) {
        match update {
            Update::Add(delta) => self.total += delta,
            Update::Append { key, message } => self.logs.entry(key.clone()).or_default().push(*message),
            Update::Commit { key, offset } => {
                // A leader orders all commits, so the latest one can win even if it is lower.
                let committed = self.commits.entry(key.clone()).or_default();
                if writer == Writer::Leader || offset > committed {
                    *committed = *offset;
                }
            }
            Update::Write { stamp, values } => {
                for (&key, &value) in values {
                    if self.registers.get(&key).is_none_or(|(current, _)| stamp > current) {
                        self.registers.insert(key, (stamp.clone(), value));
                    }
                }
            }
        }
    }

    fn poll(&self, request: &Json) -> Json {
        let mut logs = json!({});
        for (key, from) in request["offsets"].as_object().expect("a poll has offsets") {
            let entries: Vec<_> = self.logs.get(key).into_iter().flatten().enumerate().skip(index(from)).collect();
            logs[key] = json!(entries);
        }
        logs
    }

    fn list_commits(&self, request: &Json) -> Json {
        let keys = items(&request["keys"]).iter();
        json!(keys.filter_map(|key| self.commits.get_key_value(&text(key))).collect::<BTreeMap<_, _>>())
    }
}

#[derive(Default)]
struct Peer {
    /// The number of our updates that the peer has acknowledged.
    acknowledged: usize,
    /// The number of the peer's updates that we have applied.
    received: usize,
}

struct Solution {
    design: Design,
    name: String,
    /// All nodes. The first is the leader.
    nodes: Vec<String>,
    peers: BTreeMap<String, Peer>,
    replica: Replica,
    own_updates: Vec<Update>,
    /// The number of `own_updates` that the replica has.
    applied: usize,
    next_offsets: BTreeMap<String, usize>,
    locked_until: BTreeMap<String, Time>,
    listing_count: usize,
    next_batch: Option<Time>,
    output: Vec<u8>,
}

impl StateMachine for Solution {
    fn on_lines(&mut self, buffer: &mut [u8], length: usize, now: Time) {
        for message in serde_json::Deserializer::from_slice(&buffer[..length]).into_iter::<Json>() {
            let message = message.expect("a message is JSON");
            self.handle(&text(&message["src"]), &message["body"], now);
        }
    }

    fn on_deadline(&mut self, now: Time) {
        if self.next_batch.is_none_or(|due| now < due) {
            return;
        }
        self.next_batch = Some(now + self.design.batch_interval);

        let mut held_everywhere = self.own_updates.len();
        for node in self.nodes.clone() {
            if let Some(&Peer { acknowledged, .. }) = self.peers.get(&node)
                && acknowledged < self.own_updates.len()
            {
                held_everywhere = held_everywhere.min(acknowledged);
                let batch =
                    json!({"type": "batch", "start": acknowledged, "updates": self.own_updates[acknowledged..]});
                self.send(&node, &batch);
            }
        }
        self.apply_own_updates(held_everywhere);
    }

    fn next_deadline(&self) -> Option<Time> {
        self.next_batch
    }

    fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }
}

impl Solution {
    fn new(design: Design) -> Self {
        Self {
            design,
            name: String::new(),
            nodes: Vec::new(),
            peers: BTreeMap::new(),
            replica: Replica::default(),
            own_updates: Vec::new(),
            applied: 0,
            next_offsets: BTreeMap::new(),
            locked_until: BTreeMap::new(),
            listing_count: 0,
            next_batch: None,
            output: Vec::new(),
        }
    }

    fn send(&mut self, dest: &str, body: &Json) {
        let message = json!({"src": self.name, "dest": dest, "body": body});
        self.output.extend(format!("{message}\n").bytes());
    }

    fn handle(&mut self, src: &str, body: &Json, now: Time) {
        match text(&body["type"]).as_str() {
            "init" => self.on_init(src, body, now),
            "batch" => self.on_batch(src, body),
            "have" => self.peers.get_mut(src).expect("a peer").acknowledged = index(&body["count"]),
            "forward" => {
                let reply = self.execute(&body["request"], now);
                self.send(src, &json!({"type": "result", "client": body["client"], "reply": reply}));
            }
            "result" => self.send(&text(&body["client"]), &body["reply"]),
            _ => self.on_request(src, body, now),
        }
    }

    fn on_init(&mut self, client: &str, request: &Json, now: Time) {
        self.name = text(&request["node_id"]);
        self.nodes = items(&request["node_ids"]).iter().map(text).collect();
        self.peers = self.nodes.iter().map(|node| (node.clone(), Peer::default())).collect();
        self.peers.remove(&self.name);
        self.next_batch = Some(now + self.design.batch_interval);
        self.send(client, &json!({"type": "init_ok", "in_reply_to": request["msg_id"]}));
    }

    fn on_batch(&mut self, src: &str, batch: &Json) {
        let peer = self.peers.get_mut(src).expect("a peer");
        let known = peer.received - index(&batch["start"]);
        for update in items(&batch["updates"]).iter().skip(known) {
            self.replica.apply(&Update::deserialize(update).expect("an update"), self.design.writer);
            peer.received += 1;
        }
        let acknowledgment = json!({"type": "have", "count": peer.received});
        self.send(src, &acknowledgment);
    }

    fn on_request(&mut self, client: &str, request: &Json, now: Time) {
        let executor = self.executor(request).to_owned();
        if executor == self.name {
            let reply = self.execute(request, now);
            self.send(client, &reply);
        } else {
            self.send(&executor, &json!({"type": "forward", "client": client, "request": request}));
        }
    }

    /// Returns the node that executes a request.
    fn executor(&self, request: &Json) -> &str {
        let leader = &self.nodes[0];
        let is_read = matches!(request["type"].as_str(), Some("read" | "poll" | "list_committed_offsets"));
        if is_read {
            return if self.design.reads == Reads::FromLeader { leader } else { &self.name };
        }
        match (self.design.writer, request.get("key")) {
            (Writer::Leader, _) => leader,
            (Writer::KeyOwner, Some(key)) => &self.nodes[index(key) % self.nodes.len()],
            (Writer::KeyOwner, None) | (Writer::AnyNode, _) => &self.name,
        }
    }

    /// Executes or refuses a request, and returns the body of its reply.
    fn execute(&mut self, request: &Json, now: Time) -> Json {
        let kind = text(&request["type"]);
        let refusal = json!({"type": "error", "code": TEMPORARILY_UNAVAILABLE, "in_reply_to": request["msg_id"]});
        if kind == "list_committed_offsets" && self.design.refuses_listings {
            self.listing_count += 1;
            if self.listing_count.is_multiple_of(2) {
                return refusal;
            }
        }
        if kind == "add" || kind == "send" {
            let locked_until = self.locked_until.entry(request["key"].to_string()).or_insert(now);
            if now < *locked_until {
                return refusal;
            }
            *locked_until = now + self.design.lock_time;
        }

        let mut reply = json!({"type": format!("{kind}_ok"), "in_reply_to": request["msg_id"]});
        match kind.as_str() {
            "add" => self.own_updates.push(Update::Add(integer(&request["delta"]))),
            "read" => reply["value"] = json!(self.replica.total),
            "send" => reply["offset"] = json!(self.append(request)),
            "poll" => reply["msgs"] = self.replica.poll(request),
            "commit_offsets" => self.commit(request),
            "list_committed_offsets" => reply["offsets"] = self.replica.list_commits(request),
            "txn" => reply["txn"] = self.transact(request, now),
            _ => panic!("unknown request {request}"),
        }
        if self.design.visibility == Visibility::AtOnce {
            self.apply_own_updates(self.own_updates.len());
        }
        reply
    }

    /// Applies this node's updates up to the index `end`.
    fn apply_own_updates(&mut self, end: usize) {
        while self.applied < end {
            self.replica.apply(&self.own_updates[self.applied], self.design.writer);
            self.applied += 1;
        }
    }

    /// Appends a message to its log, and returns its offset.
    fn append(&mut self, request: &Json) -> usize {
        let key = text(&request["key"]);
        let offset = self.next_offsets.get(&key).copied().unwrap_or_default();
        self.next_offsets.insert(key.clone(), offset + 1);
        self.own_updates.push(Update::Append { key, message: integer(&request["msg"]) });
        offset
    }

    fn commit(&mut self, request: &Json) {
        for (key, offset) in request["offsets"].as_object().expect("a commit has offsets") {
            self.own_updates.push(Update::Commit { key: key.clone(), offset: integer(offset) });
        }
    }

    /// Executes a transaction, and returns its steps with their results.
    fn transact(&mut self, request: &Json, now: Time) -> Json {
        let mut steps = items(&request["txn"]).to_vec();
        let mut values = BTreeMap::new();
        for step in &mut steps {
            let key = integer(&step[1]);
            if step[0] == "w" {
                values.insert(key, integer(&step[2]));
            } else {
                let stored = self.replica.registers.get(&key).map(|(_, value)| value);
                step[2] = json!(values.get(&key).or(stored));
            }
        }

        let tick = now.as_nanos() / u64::try_from(self.design.clock_tick.as_nanos()).expect("a tick is short");
        let stamp = Stamp { tick, node: self.name.clone(), sequence: self.own_updates.len() };
        self.own_updates.push(Update::Write { stamp, values });
        json!(steps)
    }
}

fn index(value: &Json) -> usize {
    usize::try_from(integer(value)).expect("an index is not negative")
}
