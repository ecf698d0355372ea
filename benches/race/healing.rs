//! Measures the longest pause of a broadcast node while a partition heals.
//!
//! The cluster has the size, the latency and the rate of challenge 3d, and is cut in halves. Its engines run in this
//! process on a simulated clock, so a cut of 1,000 s takes a moment. Every run of a cut has the same wake-ups, and each
//! wake-up counts with its lowest time, because a busy machine inflates single ones.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use gossip_gloomers::engine::StateMachine as _;
use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::Broadcast;
use gossip_gloomers::time::Time;

use crate::bare_node::{BareNode, init};
use crate::micros;

const NODES: usize = 25;
const LATENCY: Duration = Duration::from_millis(100);
const BROADCAST_INTERVAL: Duration = Duration::from_millis(20);

/// The step of the simulated clock. The latency and the interval are multiples of it.
const STEP: Duration = Duration::from_millis(5);

/// The time before the cut, in which the nodes find their hub.
const WARM_UP: Duration = Duration::from_secs(5);

/// The time after the cut, in which the pauses are measured.
const HEALING: Duration = Duration::from_secs(30);

const CUTS: [Duration; 3] = [Duration::from_secs(30), Duration::from_secs(100), Duration::from_secs(1_000)];

/// The most runs of each cut.
const MAX_RUNS: usize = 3;

/// A message on its way to a node.
struct InFlight {
    arrival: Time,
    receiver: usize,
    line: Vec<u8>,
}

struct Cluster {
    nodes: Vec<BareNode<Broadcast>>,
    now: Time,
    /// The messages in the order of their arrival.
    network: VecDeque<InFlight>,
    is_cut: bool,
    broadcasts: usize,
    next_broadcast: Time,
    /// The duration of each wake-up.
    wake_ups: Vec<Duration>,
}

impl Cluster {
    fn new() -> Self {
        let mut nodes = Vec::new();
        for index in 0..NODES {
            let mut node = BareNode::with_options(Settings::default());
            node.feed(init(index, NODES).as_bytes());
            nodes.push(node);
        }
        Self {
            nodes,
            now: Time::ZERO,
            network: VecDeque::new(),
            is_cut: false,
            broadcasts: 0,
            next_broadcast: Time::ZERO,
            wake_ups: Vec::new(),
        }
    }

    fn advance(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now = self.now + STEP;
            if self.next_broadcast <= self.now {
                self.broadcast();
            }
            while let Some(message) = self.network.pop_front_if(|message| message.arrival <= self.now) {
                self.wake(message.receiver, Some(&message.line));
            }
            for index in 0..NODES {
                if self.nodes[index].engine.next_deadline().is_some_and(|deadline| deadline <= self.now) {
                    self.wake(index, None);
                }
            }
        }
    }

    /// Sends a new value to the next node. The nodes take turns, so each value is a run of its own in the logs.
    fn broadcast(&mut self) {
        let value = self.broadcasts;
        let index = value % NODES;
        let body = format!(r#"{{"type":"broadcast","message":{value},"msg_id":1}}"#);
        self.wake(index, Some(format!(r#"{{"src":"c1","dest":"n{index}","body":{body}}}"#).as_bytes()));
        self.broadcasts += 1;
        self.next_broadcast = self.now + BROADCAST_INTERVAL;
    }

    /// Times a wake-up in which a node handles its input and then its timers, and sends the node's messages.
    #[expect(clippy::disallowed_methods, reason = "benches measure time")]
    fn wake(&mut self, index: usize, input: Option<&[u8]>) {
        let node = &mut self.nodes[index];
        let before = Instant::now();
        node.now = self.now;
        if let Some(line) = input {
            node.feed(line);
        }
        node.jump_to(self.now);
        self.wake_ups.push(before.elapsed());

        for line in node.output().split_inclusive(|byte| *byte == b'\n') {
            let Some(receiver) = receiver_index(line) else { continue };
            let crosses_cut = (index < NODES / 2) != (receiver < NODES / 2);
            if !(self.is_cut && crosses_cut) {
                self.network.push_back(InFlight { arrival: self.now + LATENCY, receiver, line: line.to_vec() });
            }
        }
        node.output().clear();
    }
}

/// Returns the index of the node to which a line is addressed, or `None` if the receiver is a client.
fn receiver_index(line: &[u8]) -> Option<usize> {
    let (_, from_index) = str::from_utf8(line).expect("JSON is text").split_once(r#""dest":"n"#)?;
    let (index, _) = from_index.split_once('"')?;
    index.parse().ok()
}

/// Runs a cluster through a cut, and returns the duration of each wake-up after it.
fn wake_ups_after(cut: Duration) -> Vec<Duration> {
    let mut cluster = Cluster::new();
    cluster.advance(WARM_UP);
    cluster.is_cut = true;
    cluster.advance(cut);

    let values_before_healing = cluster.broadcasts;
    cluster.is_cut = false;
    cluster.wake_ups.clear();
    cluster.advance(HEALING);
    for node in &cluster.nodes {
        assert!(node.node().len() >= values_before_healing, "every node must catch up");
    }
    cluster.wake_ups
}

/// Prints the longest pause after each of the [`CUTS`].
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
pub(crate) fn print_table(rounds: usize) {
    println!("\n| cut, s | longest pause while it heals, ms |\n|--:|--:|");
    for cut in CUTS {
        let mut lowest_times = wake_ups_after(cut);
        for _ in 1..rounds.min(MAX_RUNS) {
            let times = wake_ups_after(cut);
            assert_eq!(times.len(), lowest_times.len(), "every run has the same wake-ups");
            for (lowest, time) in lowest_times.iter_mut().zip(times) {
                *lowest = time.min(*lowest);
            }
        }
        let longest = lowest_times.into_iter().max().expect("the nodes have woken up");
        println!("| {} | {:.1} |", cut.as_secs(), micros(longest) / 1000.0);
    }
}
