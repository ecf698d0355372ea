//! A discrete-event simulation of gossip replicas and the network between them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossip_gloomers::engine::StateMachine as _;
use gossip_gloomers::gossip::Settings;
use gossip_gloomers::node::Node;
use gossip_gloomers::time::Time;
use serde_json::Value;
use test_support::bare_node::{BareNode, EPOCH, init};
use test_support::cluster::NodeCluster;
use test_support::rng::Rng;

use crate::decode::{self, GossipMessage, Output};
use crate::oracle::Oracle;
use crate::recording_node::{OpId, RecordingNode};
use crate::slow_reader::SlowReader;

/// The maximum difference between the wall clocks of nodes.
const SKEW: Duration = Duration::from_hours(1);

/// A scheduled event.
#[derive(Debug)]
enum Event {
    /// A message arrives.
    Arrival(Packet),
    /// The test injects an operation or a fault.
    Action(Action),
}

/// An operation or fault that a test can schedule.
#[derive(Debug, Clone)]
pub(crate) enum Action {
    /// Appends an operation at a node, if the node is running.
    Append(usize),
    Kill(usize),
    /// Starts a node's next incarnation, with an empty log.
    Start(usize),
    Pause(usize),
    Resume(usize),
    /// Replaces the set of directed links, as (from, to), that drop all messages.
    Partition(BTreeSet<(usize, usize)>),
    /// Ends all partitions, message loss and duplication, and restarts or resumes every node that is not running.
    Heal,
}

impl Action {
    /// Carries out the action on a cluster of other nodes. A start also replaces a running process, and an append sends
    /// the request `write`.
    pub(crate) fn perform<N: Node<Options: Copy + Default>>(self, cluster: &mut NodeCluster<N>, write: Value) {
        match self {
            Self::Append(node) => cluster.send(node, write),
            Self::Kill(node) => cluster.kill(node),
            Self::Pause(node) => cluster.pause(node),
            Self::Partition(links) => cluster.blocked = links,
            Self::Heal => cluster.heal(),
            Self::Start(node) => cluster.restart(node),
            Self::Resume(_) => unreachable!("only a heal ends a pause"),
        }
    }
}

/// A message in transit.
#[derive(Debug, Clone)]
pub(crate) struct Packet {
    pub(crate) from: usize,
    pub(crate) line: Vec<u8>,
    pub(crate) message: GossipMessage,
}

/// A gossip message or client request to deliver to a node.
#[derive(Debug)]
enum Input {
    Packet(Packet),
    Request(i64),
}

/// Builds the request line that appends an operation.
pub(crate) fn append(node: usize, operation: i64) -> String {
    let body = format!(r#"{{"type":"append","msg_id":7,"operation":{operation}}}"#);
    format!("{{\"src\":\"c1\",\"dest\":\"n{node}\",\"body\":{body}}}\n")
}

/// One incarnation of a node.
#[derive(Debug)]
struct Process {
    node: BareNode<RecordingNode>,
    started: Time,
    /// The input queued for the process while it is paused, or `None` if it is not paused.
    paused: Option<Vec<Input>>,
}

impl Process {
    fn local(&self, now: Time) -> Time {
        Time::ZERO + now.since(self.started)
    }

    fn due(&self) -> Option<Time> {
        let deadline = self.node.engine.next_deadline().filter(|_| self.paused.is_none())?;
        Some(self.started + deadline.since(Time::ZERO))
    }

    fn recording(&self) -> &RecordingNode {
        self.node.node()
    }
}

/// The network's latency and fault rates.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    /// The minimum and maximum latency.
    pub(crate) min_latency: Duration,
    pub(crate) max_latency: Duration,
    /// The probabilities that a message is dropped or duplicated, in percent.
    pub(crate) loss: u64,
    pub(crate) duplication: u64,
}

impl Network {
    /// Returns a network with constant latency that delivers every message exactly once.
    pub(crate) const fn constant(latency: Duration) -> Self {
        Self { min_latency: latency, max_latency: latency, loss: 0, duplication: 0 }
    }
}

/// A cluster and its network.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) now: Time,
    pub(crate) network: Network,
    pub(crate) oracle: Oracle,
    pub(crate) settings: Settings,
    rng: Rng,
    processes: Vec<Option<Process>>,
    /// The offset of each node's wall clock from the simulated time.
    pub(crate) skew: Vec<Duration>,
    events: BTreeMap<(Time, u64), Event>,
    sequence: u64,
    blocked: BTreeSet<(usize, usize)>,
    /// The hub that each node follows, according to its messages.
    follows: Vec<Option<usize>>,
    buffer: Vec<u8>,
    /// The index of a message to drop.
    pub(crate) dropped: Option<usize>,
    /// Actions to schedule when the message with the given index is sent, each with a delay.
    pub(crate) faults: BTreeMap<usize, Vec<(Duration, Action)>>,
    /// If this is `Some`, every delivered message is recorded here.
    pub(crate) arrived: Option<Vec<Packet>>,
    /// If this is `Some`, a line enters the network only when this reader has read it.
    pub(crate) reader: Option<SlowReader>,
}

impl Cluster {
    /// Creates a cluster whose nodes have just received `init`.
    pub(crate) fn new(nodes: usize, network: Network, settings: Settings, mut rng: Rng) -> Self {
        let skew = (0..nodes).map(|_| rng.up_to(SKEW)).collect();
        let mut cluster = Self {
            now: Time::from_millis(1),
            network,
            oracle: Oracle::new(nodes),
            settings,
            rng,
            processes: (0..nodes).map(|_| None).collect(),
            skew,
            events: BTreeMap::new(),
            sequence: 0,
            blocked: BTreeSet::new(),
            follows: vec![None; nodes],
            buffer: Vec::new(),
            dropped: None,
            faults: BTreeMap::new(),
            arrived: None,
            reader: None,
        };
        for node in 0..nodes {
            cluster.start(node);
        }
        cluster
    }

    pub(crate) fn recording(&self, node: usize) -> Option<&RecordingNode> {
        self.processes[node].as_ref().map(Process::recording)
    }

    /// Returns the hub that `node` follows according to its latest message. A hub follows itself.
    pub(crate) fn follows(&self, node: usize) -> Option<usize> {
        self.follows[node]
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.processes.len()).filter(|node| self.processes[*node].is_some())
    }

    /// Appends an operation at a running node and returns the operation's ID.
    pub(crate) fn append(&mut self, node: usize) -> OpId {
        self.schedule(Duration::ZERO, Action::Append(node));
        self.advance(Duration::from_micros(1));
        let entries = self.recording(node).expect("the node is running").entries();
        *entries.keys().rfind(|id| id.0 as usize == node).expect("the operation was appended")
    }

    /// Returns whether `node` is running and holds the operation.
    pub(crate) fn holds(&self, node: usize, id: OpId) -> bool {
        self.recording(node).is_some_and(|recording| recording.entries().contains_key(&id))
    }

    /// Schedules an action to run after a delay.
    pub(crate) fn schedule(&mut self, after: Duration, action: Action) {
        self.push(self.now + after, Event::Action(action));
    }

    fn push(&mut self, at: Time, event: Event) {
        self.sequence += 1;
        self.events.insert((at, self.sequence), event);
    }

    /// Advances the clock, processing events and timers.
    pub(crate) fn advance(&mut self, duration: Duration) {
        self.advance_until(duration, |_| false);
    }

    /// Advances the clock until the condition holds, for at most `duration`. Returns whether the condition holds.
    pub(crate) fn advance_until(&mut self, duration: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + duration;
        loop {
            if condition(self) {
                return true;
            }

            let event_time = self.events.first_key_value().map(|((at, _), _)| *at);
            let timer = self.next_timer();
            let next = [event_time, timer.map(|(at, _)| at)].into_iter().flatten().min();
            let Some(next) = next.filter(|next| *next <= end) else {
                self.now = end;
                return condition(self);
            };
            self.now = self.now.max(next);

            // An event goes before a timer that is due at the same time.
            if event_time == Some(next) {
                let (_, event) = self.events.pop_first().expect("an event is scheduled");
                self.on_event(event);
            } else if let Some((_, node)) = timer {
                let now = self.now;
                let process = self.processes[node].as_mut().expect("only a running node has a timer");
                process.node.engine.on_deadline(process.local(now));
                self.collect(node);
            }
        }
    }

    /// Returns the time and the node of the earliest timer.
    fn next_timer(&self) -> Option<(Time, usize)> {
        self.processes.iter().enumerate().filter_map(|(node, process)| Some((process.as_ref()?.due()?, node))).min()
    }

    /// Asserts that a converged, idle cluster soon sends only a few messages.
    pub(crate) fn assert_quiet(&mut self) {
        self.advance(Duration::from_secs(10));
        let before = self.oracle.messages;
        self.advance(Duration::from_secs(5));
        let (messages, nodes) = (self.oracle.messages - before, self.processes.len());
        assert!(messages <= 10 * nodes, "{messages} messages between {nodes} converged nodes");
    }

    /// Returns whether a message with operations is in transit to a running node.
    pub(crate) fn has_operations_in_transit(&self) -> bool {
        self.events.values().any(|event| match event {
            Event::Arrival(packet) => packet.message.carried() > 0 && self.processes[packet.message.to].is_some(),
            Event::Action(_) => false,
        })
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Arrival(packet) => self.on_input(packet.message.to, Input::Packet(packet)),
            Event::Action(action) => self.on_action(action),
        }
    }

    fn on_action(&mut self, action: Action) {
        match action {
            Action::Append(node) => {
                let operation = i64::try_from(self.sequence).expect("the event count fits in i64");
                self.sequence += 1;
                self.on_input(node, Input::Request(operation));
            }
            Action::Kill(node) => {
                if self.processes[node].take().is_some() {
                    self.oracle.on_kill(node);
                }
            }
            Action::Start(node) => self.start(node),
            Action::Pause(node) => {
                if let Some(process) = &mut self.processes[node] {
                    process.paused.get_or_insert_default();
                }
            }
            Action::Resume(node) => self.resume(node),
            Action::Partition(links) => self.blocked = links,
            Action::Heal => {
                self.blocked.clear();
                (self.network.loss, self.network.duplication) = (0, 0);
                for node in 0..self.processes.len() {
                    self.start(node);
                    self.resume(node);
                }
            }
        }
    }

    fn resume(&mut self, node: usize) {
        let Some(process) = &mut self.processes[node] else { return };
        if let Some(inputs) = process.paused.take()
            && !inputs.is_empty()
        {
            self.deliver(node, &inputs);
        }
    }

    /// Starts the node's next incarnation, unless the node is already running.
    fn start(&mut self, node: usize) {
        if self.processes[node].is_some() {
            return;
        }
        let wall = Time::ZERO + self.skew[node];
        let incarnation = EPOCH + (wall.as_nanos() + self.now.as_nanos()) / 1000;
        let bare_node = BareNode::incarnation(incarnation, self.rng.below(u64::MAX), self.settings);
        self.processes[node] = Some(Process { node: bare_node, started: self.now, paused: None });
        self.oracle.on_start(node, incarnation);
        self.buffer.clear();
        self.buffer.extend_from_slice(init(node, self.processes.len()).as_bytes());
        self.feed(node);
    }

    fn on_input(&mut self, node: usize, input: Input) {
        let Some(process) = &mut self.processes[node] else { return };
        match &mut process.paused {
            Some(waiting) => waiting.push(input),
            None => self.deliver(node, &[input]),
        }
    }

    /// Delivers all inputs as one batch.
    fn deliver(&mut self, node: usize, inputs: &[Input]) {
        self.buffer.clear();
        for input in inputs {
            match input {
                Input::Packet(packet) => {
                    self.buffer.extend_from_slice(&packet.line);
                    self.oracle.on_arrival(packet.from, &packet.message, self.now);
                    if let Some(arrived) = &mut self.arrived {
                        arrived.push(packet.clone());
                    }
                }
                Input::Request(operation) => {
                    self.buffer.extend_from_slice(append(node, *operation).as_bytes());
                    self.oracle.on_append(node, *operation, self.now);
                }
            }
        }
        self.feed(node);
        let recording = self.processes[node].as_ref().expect("the node is running").recording();
        self.oracle.check(node, recording, false);
    }

    fn feed(&mut self, node: usize) {
        let process = self.processes[node].as_mut().expect("the node is running");
        process.node.now = process.local(self.now);
        process.node.feed(&self.buffer);
        self.collect(node);
    }

    /// Sends a node's output over the network.
    fn collect(&mut self, node: usize) {
        let process = self.processes[node].as_mut().expect("the node is running");
        let output = std::mem::take(process.node.output());
        let counters = process.node.engine.counters();
        assert_eq!((counters.unreadable, counters.rejected), (0, 0), "n{node} must accept every message");
        for line in output.split_inclusive(|byte| *byte == b'\n') {
            let read = self.reader.as_mut().map_or(self.now, |reader| reader.read(node, self.now));
            match decode::read(&line[..line.len() - 1]) {
                Output::ToClient { kind } => assert!(["init_ok", "append_ok"].contains(&kind.as_str()), "{kind}"),
                Output::ToReplica(message) => {
                    self.oracle.on_send(node, &message);
                    self.follows[node] = message.follows.or(self.follows[node]);
                    self.transmit(&Packet { from: node, line: line.to_vec(), message }, read);
                }
            }
        }
    }

    fn transmit(&mut self, packet: &Packet, read: Time) {
        let number = self.oracle.messages;
        for (after, action) in self.faults.remove(&number).into_iter().flatten() {
            self.schedule(after, action);
        }
        if self.dropped == Some(number) {
            return;
        }
        let Network { min_latency, max_latency, loss, duplication } = self.network;
        if self.blocked.contains(&(packet.from, packet.message.to)) || self.rng.percent(loss) {
            return;
        }
        let copies = 1 + usize::from(self.rng.percent(duplication));
        for _ in 0..copies {
            let at = read + min_latency + self.rng.up_to(max_latency.saturating_sub(min_latency));
            self.push(at, Event::Arrival(packet.clone()));
        }
    }
}
