//! Tests that the nodes do not add load when their output is read slowly.
//!
//! The yardstick is a naive hub, which has no acknowledgments and no timeouts. Its followers send it each operation at
//! once, and it passes the operations on at a fixed period.

use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::time::Time;
use test_support::rng::Rng;

use crate::network::{Action, Cluster, Network};
use crate::seeds::each_seed;
use crate::slow_reader::SlowReader;

const NODES: usize = 25;
const LATENCY: Duration = Duration::from_millis(100);
const NAIVE_PERIOD: Duration = Duration::from_millis(200);
/// How long one of our followers waits for an operation of its own before it sends a mere acknowledgment.
const ACK_DELAY: Duration = Duration::from_secs(1);
const DURATION: Duration = Duration::from_secs(20);

/// A starved Maelstrom manages about half of the 1,000 broadcasts of challenge 3d.
const OPERATIONS: usize = 500;

/// The broadcasts of a run, and its reader.
struct Load {
    /// The time and the node of each operation, in order.
    operations: Vec<(Time, usize)>,
    reader: SlowReader,
    /// How long the reader stays slow after the operations start.
    cold: Duration,
}

#[derive(Debug)]
struct Outcome {
    messages: usize,
    max_staleness: Duration,
}

impl Load {
    /// Draws a run whose operations start 2 to 3 s after `init`, and whose reader stays slow for a further `cold`.
    fn new(cold: Duration, rng: &mut Rng) -> Self {
        let start = Time::from_millis(2000 + rng.below(1000));
        let mut operations: Vec<_> = (0..OPERATIONS).map(|_| (start + rng.up_to(DURATION), rng.index(NODES))).collect();
        operations.sort_unstable();
        Self { operations, reader: SlowReader::new(NODES, start + cold, rng.clone()), cold }
    }

    /// Runs our nodes. A partition separates the `minority` from the other nodes for the first ten seconds.
    fn run(&self, settings: Settings, minority: &[usize]) -> Outcome {
        let mut cluster = Cluster::new(NODES, Network::constant(LATENCY), settings, Rng::new(1));
        cluster.reader = Some(self.reader.clone());
        let links = (0..NODES).flat_map(|from| (0..NODES).map(move |to| (from, to)));
        let across = links.filter(|(from, to)| minority.contains(from) != minority.contains(to));
        cluster.schedule(Duration::ZERO, Action::Partition(across.collect()));
        cluster.schedule(DURATION / 2, Action::Heal);
        for (at, node) in &self.operations {
            cluster.schedule(at.since(cluster.now), Action::Append(*node));
        }
        cluster.advance(DURATION + Duration::from_secs(10));
        let max_staleness = cluster.oracle.staleness().map(|(_, staleness)| staleness).max().unwrap_or_default();
        Outcome { messages: cluster.oracle.messages, max_staleness }
    }

    /// Asserts that our nodes send at most `limit` messages, both with and without a bound on staleness.
    fn assert_messages_at_most(&self, limit: usize) {
        for max_staleness in [None, Some(Duration::from_millis(600))] {
            let ours = self.run(Settings { max_staleness }, &[]);
            assert!(ours.messages <= limit, "{ours:?}, {limit}, {max_staleness:?}, {:?}", self.cold);
        }
    }

    fn run_naive_hub(&self) -> Outcome {
        let mut reader = self.reader.clone();
        let mut messages = 0;
        // When each operation happens, and when it reaches the hub, which is node 0.
        let mut waiting = Vec::new();
        for &(appended, node) in &self.operations {
            if node == 0 {
                waiting.push((appended, appended));
            } else {
                waiting.push((appended, reader.read(node, appended) + LATENCY));
                messages += 1;
            }
        }

        // In each period, the hub sends the operations that have arrived to all other nodes.
        let mut now = Time::ZERO;
        let mut max_staleness = Duration::ZERO;
        while !waiting.is_empty() {
            now = now + NAIVE_PERIOD;
            let batch = waiting.extract_if(.., |(_, arrival)| *arrival <= now);
            if let Some((oldest, _)) = batch.min() {
                let last_read = (1..NODES).map(|_| reader.read(0, now)).max().unwrap_or(now);
                max_staleness = max_staleness.max((last_read + LATENCY).since(oldest));
                messages += NODES - 1;
            }
        }
        Outcome { messages, max_staleness }
    }

    /// Counts the messages that followers must send between their operations, only to acknowledge.
    fn acknowledgments(&self) -> usize {
        let (start, _) = self.operations[0];
        let mut last_sent = [start; NODES];
        let mut count = 0;
        for &(appended, node) in &self.operations {
            while node != 0 && last_sent[node] + ACK_DELAY < appended {
                last_sent[node] = last_sent[node] + ACK_DELAY;
                count += 1;
            }
            last_sent[node] = appended;
        }
        count
    }
}

#[test]
fn a_slow_reader_causes_no_more_messages_than_a_naive_hub_sends() {
    each_seed("a_slow_reader_causes_no_more_messages_than_a_naive_hub_sends", 2, |seed| {
        for cold in [4, 20].map(Duration::from_secs) {
            let load = Load::new(cold, &mut Rng::new(seed));
            load.assert_messages_at_most(load.run_naive_hub().messages);
        }
    });
}

/// After the reader was briefly slow, our hub runs its rounds as often as the naive one for several seconds, so the
/// rounds that it saves do not always pay for all acknowledgments. They must pay for at least half of them.
#[test]
fn a_briefly_slow_reader_adds_only_acknowledgments_to_the_messages_of_a_naive_hub() {
    each_seed("a_briefly_slow_reader_adds_only_acknowledgments_to_the_messages_of_a_naive_hub", 2, |seed| {
        let load = Load::new(Duration::from_secs(1), &mut Rng::new(seed));
        load.assert_messages_at_most(load.run_naive_hub().messages + load.acknowledgments() / 2);
    });
}

#[test]
fn the_backlog_stops_growing_although_the_reader_stays_slow() {
    each_seed("the_backlog_stops_growing_although_the_reader_stays_slow", 2, |seed| {
        let load = Load::new(DURATION, &mut Rng::new(seed));
        let (ours, naive) = (load.run(Settings::default(), &[]), load.run_naive_hub());
        assert!(ours.max_staleness * 3 < naive.max_staleness, "{ours:?}, {naive:?}");
    });
}

#[test]
fn a_lasting_backlog_does_not_make_a_change_of_hub_more_expensive() {
    for minority in [&[0][..], &[0, 3, 5, 8, 9, 16, 20, 21]] {
        let mut brief_total = 0;
        let mut lasting_total = 0;
        each_seed("a_lasting_backlog_does_not_make_a_change_of_hub_more_expensive", 2, |seed| {
            let run = |cold| Load::new(cold, &mut Rng::new(seed)).run(Settings::default(), minority);
            let (brief, lasting) = (run(Duration::ZERO), run(DURATION));
            // The cost of a single change of hub varies by about a tenth from seed to seed, even without a backlog.
            assert!(lasting.messages * 10 <= brief.messages * 11, "{lasting:?}, {brief:?}, {minority:?}");
            brief_total += brief.messages;
            lasting_total += lasting.messages;
        });
        assert!(lasting_total <= brief_total, "{lasting_total} and {brief_total} messages, {minority:?}");
    }
}

#[test]
fn idle_nodes_send_nothing_while_a_slow_start_may_still_register_their_peers() {
    let mut cluster = Cluster::new(NODES, Network::constant(LATENCY), Settings::default(), Rng::new(1));
    cluster.advance(Duration::from_millis(1_499));
    assert_eq!(cluster.oracle.messages, 0);
}
