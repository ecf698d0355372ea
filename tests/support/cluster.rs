//! A cluster of in-process nodes with a client, on a network that delays and drops messages.
//!
//! Every line that a node sends must be well-formed for Maelstrom, within the limit of a line, and readable for its
//! receiver.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossip_gloomers::engine::{Engine, EngineConfig, StateMachine as _};
use gossip_gloomers::node::Node;
use gossip_gloomers::storage::MemoryLog;
use gossip_gloomers::time::Time;
use gossip_gloomers::wire::MAX_LINE;
use serde_json::{Value, json};

use crate::bare_node::{self, BareNode, EPOCH};
use crate::protocol::{self, SentMessage};
use crate::rng::Rng;

/// Selects a message by its body.
pub type Predicate = Box<dyn FnMut(&Value) -> bool>;

/// Returns all directed links of a cluster, as (from, to).
pub fn links(nodes: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..nodes).flat_map(move |from| (0..nodes).map(move |to| (from, to)))
}

/// A line on its way to a node.
struct InTransit {
    to: usize,
    line: Vec<u8>,
    is_from_service: bool,
}

/// A node and its start time.
struct Process<N: Node> {
    node: BareNode<N>,
    started: Time,
    state: State,
}

enum State {
    Running,
    /// The lines that have arrived during the pause.
    Paused(Vec<u8>),
    Killed,
}

impl<N: Node> Process<N> {
    fn due(&self) -> Option<Time> {
        if !matches!(self.state, State::Running) {
            return None;
        }
        self.node.engine.next_deadline().map(|due| self.started + due.since(Time::ZERO))
    }
}

/// A cluster of nodes of the same type, with a client, and mocks of lin-kv and lin-tso.
pub struct NodeCluster<N: Node> {
    processes: Vec<Process<N>>,
    /// The disk of each node, or none at all.
    disks: Vec<MemoryLog>,
    now: Time,
    settings: N::Options,
    /// Whether `init` has an `id`, from which a node learns that the services exist.
    is_under_maelstrom: bool,
    /// Each message takes a random time between these two.
    pub min_latency: Duration,
    max_latency: Duration,
    rng: Rng,
    network: BTreeMap<(Time, u64), InTransit>,
    sequence: u64,
    /// Directed links, as (from, to), that drop every message.
    pub blocked: BTreeSet<(usize, usize)>,
    /// Further links that drop every message, and that no heal restores.
    pub cut_for_good: BTreeSet<(usize, usize)>,
    /// The next message that matches this predicate is dropped.
    drop_next: Option<Predicate>,
    /// The messages that were dropped because they matched `drop_next`.
    pub dropped: Vec<Value>,
    /// The messages that were dropped on `blocked` links.
    pub undelivered: Vec<Value>,
    /// The replies since the last request.
    pub replies: Vec<Value>,
    /// The latest reply, as the node has written it.
    pub last_reply_line: Vec<u8>,
    /// The number of the services' next responses that are lost.
    pub lost_responses: usize,
    /// Extra latency for responses from the services.
    pub lin_kv_delay: Duration,
    /// How far the wall clock is behind for the processes that start from now on.
    pub clock_behind: Duration,
    /// The contents of lin-kv.
    pub lin_kv: BTreeMap<String, Value>,
    /// The timestamp that lin-tso gives next.
    pub next_timestamp: u64,
    /// The number of messages sent between nodes.
    pub messages: usize,
}

impl<N: Node<Options: Copy + Default>> NodeCluster<N> {
    /// Creates a cluster with default options and runs it for two seconds.
    pub fn of(nodes: usize, latency: Duration, rng: Rng) -> Self {
        let mut cluster = Self::starting(nodes, latency, N::Options::default(), rng);
        cluster.advance(Duration::from_secs(2));
        cluster
    }

    /// Creates a cluster whose nodes have just received `init`.
    pub fn starting(nodes: usize, latency: Duration, settings: N::Options, rng: Rng) -> Self {
        Self::new(nodes, latency, settings, rng, Vec::new())
    }

    /// Like [`Self::starting`], but each node has a disk.
    pub fn with_disks(nodes: usize, latency: Duration, settings: N::Options, rng: Rng) -> Self {
        let disks = (0..nodes).map(|_| MemoryLog::default()).collect();
        Self::new(nodes, latency, settings, rng, disks)
    }

    /// Like [`Self::starting`], with a disk for each node or none at all.
    pub fn new(nodes: usize, latency: Duration, settings: N::Options, rng: Rng, disks: Vec<MemoryLog>) -> Self {
        let mut cluster = Self::killed(nodes, latency, settings, rng, disks);
        cluster.heal();
        cluster
    }

    /// Creates a cluster without disks or latency, whose nodes have just received `init` as Maelstrom writes it.
    pub fn under_maelstrom(nodes: usize) -> Self {
        let mut cluster = Self::killed(nodes, Duration::ZERO, N::Options::default(), Rng::new(1), Vec::new());
        cluster.is_under_maelstrom = true;
        cluster.heal();
        cluster
    }

    /// Creates a cluster whose nodes start at the first heal.
    fn killed(nodes: usize, latency: Duration, settings: N::Options, rng: Rng, disks: Vec<MemoryLog>) -> Self {
        let now = Time::from_millis(1);
        let process = |_| Process { node: BareNode::with_options(settings), started: now, state: State::Killed };
        Self {
            processes: (0..nodes).map(process).collect(),
            disks,
            now,
            settings,
            is_under_maelstrom: false,
            min_latency: Duration::ZERO,
            max_latency: latency,
            rng,
            network: BTreeMap::new(),
            sequence: 0,
            blocked: BTreeSet::new(),
            cut_for_good: BTreeSet::new(),
            drop_next: None,
            dropped: Vec::new(),
            undelivered: Vec::new(),
            replies: Vec::new(),
            last_reply_line: Vec::new(),
            lost_responses: 0,
            lin_kv_delay: Duration::ZERO,
            clock_behind: Duration::ZERO,
            lin_kv: BTreeMap::new(),
            next_timestamp: 0,
            messages: 0,
        }
    }

    /// Partitions the nodes into two random groups.
    pub fn partition(&mut self, rng: &mut Rng) {
        let nodes = self.processes.len();
        let side: Vec<bool> = (0..nodes).map(|_| rng.percent(50)).collect();
        self.blocked = links(nodes).filter(|(from, to)| side[*from] != side[*to]).collect();
    }

    /// Drops the next message between nodes that matches the predicate.
    pub fn drop_next(&mut self, drop_next: impl FnMut(&Value) -> bool + 'static) {
        self.drop_next = Some(Box::new(drop_next));
    }

    /// Starts the next incarnation of a node, in place of any process that runs.
    pub fn restart(&mut self, node: usize) {
        let behind = u64::try_from(self.clock_behind.as_micros()).expect("the clock is after the Unix epoch");
        let incarnation = EPOCH + self.now.as_nanos() / 1000 - behind;
        let config = EngineConfig { incarnation, seed: self.rng.below(u64::MAX), options: self.settings };
        let engine = match self.disks.get_mut(node) {
            Some(disk) => Engine::durable(config, disk.stored()),
            None => Engine::new(config),
        };
        self.processes[node] = Process { node: BareNode::of(engine), started: self.now, state: State::Running };

        let mut init = bare_node::init(node, self.processes.len());
        if self.is_under_maelstrom {
            init.insert_str(1, r#""id":1,"#);
        }
        self.deliver(node, init.as_bytes());
    }

    /// Returns the time since a node's latest start.
    pub fn uptime(&self, node: usize) -> Duration {
        self.now.since(self.processes[node].started)
    }

    /// Empties the disk of a node, for its next start.
    pub fn wipe(&mut self, node: usize) {
        self.disks[node] = MemoryLog::default();
    }

    /// Kills a node until the next heal.
    pub fn kill(&mut self, node: usize) {
        self.processes[node].state = State::Killed;
    }

    /// Pauses a node until the next heal.
    pub fn pause(&mut self, node: usize) {
        self.processes[node].state = State::Paused(Vec::new());
    }

    /// Ends all partitions, and restarts or resumes every node that is not running.
    pub fn heal(&mut self) {
        self.blocked.clear();
        for node in 0..self.processes.len() {
            match std::mem::replace(&mut self.processes[node].state, State::Running) {
                State::Running => {}
                State::Paused(lines) => self.deliver(node, &lines),
                State::Killed => self.restart(node),
            }
        }
    }

    /// Returns the latest process of each node.
    pub fn nodes(&self) -> impl Iterator<Item = &N> {
        self.processes.iter().map(|process| process.node.node())
    }

    /// Advances the clock, firing timers and delivering messages.
    pub fn advance(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            let timer = self.next_timer();
            let arrival = self.network.first_key_value().map(|((at, _), _)| *at);
            let earliest = [arrival, timer.map(|(at, _)| at)].into_iter().flatten().min();
            let Some(next) = earliest.filter(|at| *at <= end) else { break };
            self.now = self.now.max(next);

            // A message goes before a timer that is due at the same time.
            if arrival == Some(next) {
                let (_, message) = self.network.pop_first().expect("a message is in transit");
                if message.is_from_service && self.lost_responses > 0 {
                    self.lost_responses -= 1;
                } else {
                    self.deliver(message.to, &message.line);
                }
            } else if let Some((_, node)) = timer {
                let process = &mut self.processes[node];
                process.node.now = Time::ZERO + self.now.since(process.started);
                process.node.engine.on_deadline(process.node.now);
                self.collect(node);
            }
        }
        self.now = end;
    }

    /// Returns the time and the node of the earliest timer.
    fn next_timer(&self) -> Option<(Time, usize)> {
        self.processes.iter().enumerate().filter_map(|(node, process)| Some((process.due()?, node))).min()
    }

    /// Passes lines to a node.
    pub fn deliver(&mut self, node: usize, lines: &[u8]) {
        let process = &mut self.processes[node];
        match &mut process.state {
            State::Running => {
                process.node.now = Time::ZERO + self.now.since(process.started);
                process.node.feed(lines);
                assert_eq!(process.node.engine.counters().unreadable, 0, "n{node} could not parse a line");
                self.collect(node);
            }
            State::Paused(waiting) => waiting.extend_from_slice(lines),
            State::Killed => {}
        }
    }

    /// Saves a node's records, and routes each line of its output to its destination.
    fn collect(&mut self, node: usize) {
        if let Some(unsaved) = self.processes[node].node.engine.unsaved() {
            self.disks[node].commit(unsaved);
        }
        let output = std::mem::take(self.processes[node].node.output());
        for line in output.split_inclusive(|byte| *byte == b'\n') {
            self.route(node, line);
        }
    }

    /// Passes a line from `node` to a service, to the clients or to another node. Only a message to a node can be lost.
    fn route(&mut self, node: usize, line: &[u8]) {
        assert!(line.trim_ascii_end().len() <= MAX_LINE, "n{node} has sent a line of {} bytes", line.len());
        let SentMessage { src, dest, body } = protocol::messages(line).remove(0);
        let body: Value = body.into_iter().collect();
        self.sequence += 1;
        let arrival = self.now + self.min_latency + self.rng.up_to(self.max_latency.saturating_sub(self.min_latency));

        if dest.starts_with("lin-") {
            let mut response = self.serve(&dest, &body);
            response["in_reply_to"] = body["msg_id"].clone();
            let line = format!("{}\n", envelope(&dest, &src, response)).into_bytes();
            let message = InTransit { to: node, line, is_from_service: true };
            self.network.insert((arrival + self.lin_kv_delay, self.sequence), message);
            return;
        }
        let Some(to) = dest.strip_prefix('n').and_then(|index| index.parse().ok()) else {
            self.replies.push(body);
            self.last_reply_line = line.to_vec();
            return;
        };

        self.messages += 1;
        if let Some(should_drop) = &mut self.drop_next
            && should_drop(&body)
        {
            self.drop_next = None;
            self.dropped.push(envelope(&src, &dest, body));
        } else if self.blocked.contains(&(node, to)) || self.cut_for_good.contains(&(node, to)) {
            self.undelivered.push(envelope(&src, &dest, body));
        } else {
            let message = InTransit { to, line: line.to_vec(), is_from_service: false };
            self.network.insert((arrival, self.sequence), message);
        }
    }

    /// Executes a request to lin-kv or lin-tso, and returns the response.
    fn serve(&mut self, service: &str, request: &Value) -> Value {
        let key = request["key"].to_string();
        match (service, request["type"].as_str()) {
            ("lin-tso", Some("ts")) => {
                self.next_timestamp += 1;
                json!({"type": "ts_ok", "ts": self.next_timestamp - 1})
            }
            ("lin-kv", Some("write")) => {
                self.lin_kv.insert(key, request["value"].clone());
                json!({"type": "write_ok"})
            }
            ("lin-kv", Some("cas")) if self.lin_kv.get(&key).is_some_and(|value| *value != request["from"]) => {
                json!({"type": "error", "code": 22, "text": "differs"})
            }
            ("lin-kv", Some("cas")) if request["create_if_not_exists"] == true => {
                self.lin_kv.insert(key, request["to"].clone());
                json!({"type": "cas_ok"})
            }
            _ => panic!("the mock of {service} cannot execute {request}"),
        }
    }

    /// Sends a request and waits for the reply.
    pub fn request(&mut self, node: usize, body: Value) -> Value {
        let request = body.to_string();
        self.send(node, body);
        self.reply_within(Duration::from_secs(5)).unwrap_or_else(|| panic!("no reply to {request}"))
    }

    /// Sends a request without waiting for the reply.
    pub fn send(&mut self, node: usize, mut body: Value) {
        body["msg_id"] = json!(1);
        self.send_text(node, &body.to_string());
    }

    /// Like [`Self::send`], for a body whose exact text matters. It needs a `msg_id`.
    pub fn send_text(&mut self, node: usize, body: &str) {
        self.replies.clear();
        let line = format!("{{\"src\":\"c1\",\"dest\":\"n{node}\",\"body\":{body}}}\n");
        assert!(line.trim_end().len() <= MAX_LINE, "the request itself is too long");
        self.deliver(node, line.as_bytes());
    }

    /// Removes the replies so far, and returns how many of them have this type.
    pub fn take_replies(&mut self, reply_type: &str) -> usize {
        self.replies.drain(..).filter(|reply| reply["type"] == reply_type).count()
    }

    /// Waits for the reply to the last request.
    pub fn reply_within(&mut self, timeout: Duration) -> Option<Value> {
        let end = self.now + timeout;
        loop {
            let reply = self.replies.pop();
            if reply.is_some() || self.now >= end {
                return reply;
            }
            self.advance(Duration::from_millis(1));
        }
    }
}

fn envelope(src: &str, dest: &str, body: Value) -> Value {
    let mut message = json!({"src": src, "dest": dest});
    message["body"] = body;
    message
}
