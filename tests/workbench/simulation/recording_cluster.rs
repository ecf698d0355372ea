//! A cluster wrapper that records which node holds which value by inspecting the messages delivered to it.
//!
//! A node holds exactly the values that it received from clients or through gossip, so the recording shows which values
//! still exist without relying on what the nodes report. A message that is in transit, or in the pipe of a paused node,
//! counts only once the node handles it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::Deserialize;

use gossip_gloomers::simulation::{Cluster, Halt, OutputTail, SimulatedCluster, Status};
use gossip_gloomers::time::Time;

/// One process of a node, from its start until it is killed.
#[derive(Debug)]
pub(crate) struct Incarnation {
    pub(crate) node: usize,
    pub(crate) started: Time,
    /// The time at which the process was killed.
    pub(crate) ended: Option<Time>,
    /// Maps each value that the process holds to the time it first received it.
    pub(crate) holds: BTreeMap<i64, Time>,
    /// While the process is paused, the start of the pause and the values delivered since then.
    paused: Option<(Time, Vec<i64>)>,
}

/// An interval during which a process was paused.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pause {
    pub(crate) from: Time,
    pub(crate) to: Time,
}

/// A simulated cluster and its recording.
#[derive(Debug)]
pub(crate) struct RecordingCluster {
    cluster: SimulatedCluster,
    /// All processes, ordered by start time.
    pub(crate) incarnations: Vec<Incarnation>,
    pub(crate) pauses: Vec<Pause>,
}

/// The part of a message that can contain values.
#[derive(Deserialize)]
struct Line {
    body: Body,
}

#[derive(Deserialize)]
struct Body {
    /// The value of a `broadcast` request.
    message: Option<i64>,
    /// The value of an `add` request.
    element: Option<i64>,
    /// The values of a `gossip` message, as a list in a string.
    ops: Option<String>,
}

fn values(line: &[u8]) -> Vec<i64> {
    let Line { body } = serde_json::from_slice(line).expect("the network delivers JSON");
    let gossip: Vec<i64> = serde_json::from_str(body.ops.as_deref().unwrap_or("[]")).expect("a list of integers");
    body.message.into_iter().chain(body.element).chain(gossip).collect()
}

impl Incarnation {
    pub(crate) fn is_alive(&self, at: Time) -> bool {
        self.started <= at && self.ended.is_none_or(|ended| at <= ended)
    }

    fn insert(&mut self, values: &[i64], now: Time) {
        for value in values {
            self.holds.entry(*value).or_insert(now);
        }
    }
}

impl RecordingCluster {
    pub(crate) fn of(cluster: SimulatedCluster) -> Self {
        Self { cluster, incarnations: Vec::new(), pauses: Vec::new() }
    }

    /// Returns the values held by any process that is alive at time `at`.
    pub(crate) fn survivors(&self, at: Time) -> BTreeSet<i64> {
        let alive = self.incarnations.iter().filter(|incarnation| incarnation.is_alive(at));
        alive
            .flat_map(|incarnation| {
                incarnation.holds.iter().filter(|(_, since)| **since <= at).map(|(value, _)| *value)
            })
            .collect()
    }

    /// Describes which processes held `value` and when, for assertion messages.
    pub(crate) fn describe_holders(&self, value: i64) -> String {
        let holders = self
            .incarnations
            .iter()
            .filter_map(|incarnation| incarnation.holds.get(&value).map(|since| (incarnation, since)));
        let spans = holders.map(|(incarnation, since)| {
            let end = incarnation
                .ended
                .map_or("the end".to_owned(), |ended| format!("{} ms", ended.since(Time::ZERO).as_millis()));
            format!("n{} from {} ms to {end}", incarnation.node, since.since(Time::ZERO).as_millis())
        });
        format!("value {value} was held by {}", spans.collect::<Vec<_>>().join(", "))
    }

    fn live_incarnation(&mut self, node: usize) -> Option<&mut Incarnation> {
        self.incarnations
            .iter_mut()
            .rev()
            .find(|incarnation| incarnation.node == node)
            .filter(|incarnation| incarnation.ended.is_none())
    }
}

impl Cluster for RecordingCluster {
    fn now(&self) -> Time {
        self.cluster.now()
    }

    fn start(&mut self, node: usize) -> io::Result<()> {
        let started = self.now();
        self.incarnations.push(Incarnation { node, started, ended: None, holds: BTreeMap::new(), paused: None });
        self.cluster.start(node)
    }

    fn accepts(&self, node: usize) -> bool {
        self.cluster.accepts(node)
    }

    fn deliver(&mut self, node: usize, line: &[u8]) {
        let now = self.now();
        if let Some(incarnation) = self.live_incarnation(node) {
            let values = values(line);
            match &mut incarnation.paused {
                Some((_, waiting)) => waiting.extend(values),
                None => incarnation.insert(&values, now),
            }
        }
        self.cluster.deliver(node, line);
    }

    fn wait(&mut self, until: Option<Time>, on_line: &mut dyn FnMut(usize, Time, &[u8])) -> Result<(), Halt> {
        self.cluster.wait(until, on_line)
    }

    fn kill(&mut self, node: usize) {
        let now = self.now();
        if let Some(incarnation) = self.live_incarnation(node) {
            incarnation.ended = Some(now);
        }
        self.cluster.kill(node);
    }

    fn pause(&mut self, node: usize) {
        let now = self.now();
        if let Some(incarnation) = self.live_incarnation(node) {
            incarnation.paused.get_or_insert_with(|| (now, Vec::new()));
        }
        self.cluster.pause(node);
    }

    fn resume(&mut self, node: usize) {
        let to = self.now();
        if let Some(incarnation) = self.live_incarnation(node)
            && let Some((from, waiting)) = incarnation.paused.take()
        {
            incarnation.insert(&waiting, to);
            self.pauses.push(Pause { from, to });
        }
        self.cluster.resume(node);
    }

    fn status(&mut self, node: usize) -> Status {
        self.cluster.status(node)
    }

    fn output_tail(&self, node: usize) -> OutputTail {
        self.cluster.output_tail(node)
    }
}
