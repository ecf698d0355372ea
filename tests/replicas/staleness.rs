//! Tests that gossip meets its staleness bound with close to the minimum number of messages.
//!
//! Let T be the period between rounds, n the number of nodes, r the broadcasts per second and o the client operations
//! per second. In each period the hub sends one message to every follower, and every follower with new operations sends
//! one to the hub. That costs (n - 1) (2 - exp(-r T / n)) / (T o) messages per client operation, and a broadcast
//! reaches all nodes within T plus two one-way latencies.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip_gloomers::engine::SETTLE;
use gossip_gloomers::gossip::Settings;
use gossip_gloomers::time::Time;
use test_support::rng::Rng;

use crate::network::{Action, Cluster, Network};
use crate::recording_node::OpId;
use crate::seeds::each_seed;

const NODES: usize = 25;
const LATENCY: Duration = Duration::from_millis(100);
/// The number of broadcasts in a run. They arrive at 50 per second, as in challenge 3d.
const BROADCASTS: u32 = 1000;
/// The number of broadcasts before those. Their messages do not count, because a new hub offers no slots at first.
const WARM_UP: u32 = 150;
/// A node leaves a millisecond between two messages to the same peer, which can delay each of the two hops.
const PRECISION: Duration = Duration::from_millis(2);
const RATE: f64 = 50.0;
/// The number of client operations per broadcast. Half of all client operations are reads.
const OPERATIONS_PER_BROADCAST: f64 = 2.0;

/// Runs a cluster and returns the messages per client operation and the longest time that a broadcast took to reach all
/// nodes.
fn run(max_staleness: Duration, seed: u64) -> (f64, Duration) {
    let mut rng = Rng::new(seed);
    let network = Network::constant(LATENCY);
    let settings = Settings { max_staleness: Some(max_staleness) };
    let mut cluster = Cluster::new(NODES, network, settings, Rng::new(!seed));
    cluster.advance(SETTLE);

    let mut in_transit: BTreeMap<OpId, Time> = BTreeMap::new();
    let mut longest = Duration::ZERO;
    let mut uncounted = 0;
    for count in 0..WARM_UP + BROADCASTS {
        if count == WARM_UP {
            uncounted = cluster.oracle.messages;
        }
        cluster.advance(rng.up_to(Duration::from_millis(40)));
        let id = cluster.append(rng.index(NODES));
        in_transit.insert(id, cluster.now);

        in_transit.retain(|id, _| !has_reached_all(&cluster, *id));
        for appended in in_transit.values() {
            longest = longest.max(cluster.now.since(*appended));
        }
    }

    let messages = f64::from(u32::try_from(cluster.oracle.messages - uncounted).expect("the count fits in u32"));
    cluster.advance(max_staleness);
    assert!(in_transit.keys().all(|id| has_reached_all(&cluster, *id)), "seed {seed}");
    (messages / f64::from(BROADCASTS) / OPERATIONS_PER_BROADCAST, longest)
}

fn has_reached_all(cluster: &Cluster, id: OpId) -> bool {
    (0..NODES).all(|node| cluster.holds(node, id))
}

#[test]
fn rounds_meet_the_staleness_bound_within_five_percent_of_the_minimum_cost() {
    for staleness in [300, 350, 450, 580, 800, 1100, 1700, 2500] {
        let staleness = Duration::from_millis(staleness);
        let period = staleness.saturating_sub(LATENCY * 2).as_secs_f64();
        let nodes = f64::from(u32::try_from(NODES).expect("the count fits in u32"));
        let sending = 2.0 - (-RATE * period / nodes).exp();
        let bound = (nodes - 1.0) * sending / (period * RATE * OPERATIONS_PER_BROADCAST);
        for seed in 0..2 {
            let (cost, longest) = run(staleness, seed);
            assert!(
                longest <= staleness + Duration::from_millis(5),
                "staleness {longest:?} exceeds {staleness:?}, seed {seed}"
            );
            assert!(
                cost <= bound * 1.05,
                "{cost} messages per operation, but the minimum is {bound}: {staleness:?}, seed {seed}"
            );
        }
    }
}

/// Returns how much longer than the bound an operation may take that is created `since_first` after the first one.
fn start_up_excess(latency: Duration, since_first: Duration) -> Duration {
    let is_slow_network = latency > Duration::from_millis(300);
    if is_slow_network && since_first < latency * 12 {
        Duration::MAX
    } else if since_first < latency * 2 {
        latency * 2
    } else {
        Duration::ZERO
    }
}

#[test]
fn every_operation_arrives_within_the_bound_or_within_two_hops() {
    each_seed("every_operation_arrives_within_the_bound_or_within_two_hops", 150, |seed| {
        let mut rng = Rng::new(seed);
        let mut draw = |limits: &[u64]| {
            let limit = rng.one_of(limits);
            rng.up_to(Duration::from_millis(limit))
        };
        let latency = draw(&[0, 20, 150, 300, 500, 1500]);
        // Many bounds are close to two hops, where the mode changes.
        let bound = (latency * 2 + draw(&[0, 60, 120, 500, 3000, 20_000])).saturating_sub(draw(&[0, 0, 0, 50, 1000]));
        let (start, gap) = (draw(&[0, 0, 600, 4000]), draw(&[30, 200, 1000, 6000]) + Duration::from_millis(10));
        let nodes = if rng.percent(3) { 26 + rng.index(75) } else { rng.one_of(&[2, 3, 5, 9, 25]) };
        let some_node = rng.index(nodes);
        let only_writer = rng.one_of(&[None, None, None, Some(0), Some(some_node)]);
        let settings = Settings { max_staleness: Some(bound) };
        let mut cluster = Cluster::new(nodes, Network::constant(latency), settings, Rng::new(!seed));
        cluster.advance(SETTLE + start);
        let first = cluster.now;
        for _ in 0..rng.one_of(&[3, 40, 200]) {
            let writer = only_writer.unwrap_or_else(|| rng.index(nodes));
            cluster.schedule(Duration::ZERO, Action::Append(writer));
            let pause = if rng.percent(2) { Duration::from_secs(5) } else { gap };
            cluster.advance(rng.up_to(pause));
        }
        cluster.advance(bound + Duration::from_secs(20));
        let limit = bound.max(latency * 2) + PRECISION;
        for (appended, staleness) in cluster.oracle.staleness() {
            let limit = limit.saturating_add(start_up_excess(latency, appended.since(first)));
            assert!(staleness <= limit, "{staleness:?} at {appended:?}: {nodes} nodes, {latency:?}, {settings:?}");
        }
    });
}
