//! Tests that an operation does not have to wait for the next gossip round if it arrives late for its own round.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::time::Time;
use test_support::rng::Rng;

use crate::network::{Cluster, Network};
use crate::recording_node::OpId;
use crate::seeds::each_seed;

const LATENCY: Duration = Duration::from_millis(100);
/// The default period is a little shorter than this.
const PERIOD: Duration = Duration::from_millis(400);
const STEP: Duration = Duration::from_millis(5);

/// Appends an operation every 20 ms on average for `duration`, and asserts that each reaches all nodes in time.
fn assert_spread(cluster: &mut Cluster, nodes: usize, duration: Duration, within: Duration, rng: &mut Rng) {
    let mut in_transit: BTreeMap<OpId, Time> = BTreeMap::new();
    let end = cluster.now + duration;
    while cluster.now < end || !in_transit.is_empty() {
        if cluster.now < end && rng.percent(25) {
            let origin = rng.index(nodes);
            in_transit.insert(cluster.append(origin), cluster.now);
        }
        cluster.advance(STEP);
        in_transit.retain(|id, appended| {
            let age = cluster.now.since(*appended);
            let is_everywhere = (0..nodes).all(|node| cluster.holds(node, *id));
            assert!(is_everywhere || age <= within, "{id:?} is {age:?} old and has not reached all nodes");
            !is_everywhere
        });
    }
}

#[test]
fn operations_that_miss_their_round_do_not_wait_for_the_next() {
    each_seed("operations_that_miss_their_round_do_not_wait_for_the_next", 60, |seed| {
        let mut rng = Rng::new(seed);
        let nodes = rng.one_of(&[3, 5, 9]);
        let network = Network::constant(LATENCY);
        let mut cluster = Cluster::new(nodes, network, Settings::default(), Rng::new(!seed));
        let at_best = PERIOD + 2 * LATENCY + STEP;
        cluster.advance(Duration::from_secs(2));
        let settling = Duration::from_secs(2) + rng.up_to(PERIOD);
        assert_spread(&mut cluster, nodes, settling, 2 * at_best, &mut rng);
        let delay = Duration::from_millis(1) + rng.up_to(Duration::from_millis(150));
        (cluster.network.min_latency, cluster.network.max_latency) = (LATENCY + delay, LATENCY + delay);
        assert_spread(&mut cluster, nodes, PERIOD, at_best + 2 * delay, &mut rng);
    });
}

#[test]
fn a_burst_after_an_idle_period_does_not_postpone_the_round() {
    let bound = Duration::from_millis(600);
    let settings = Settings { max_staleness: Some(bound) };
    let mut cluster = Cluster::new(5, Network::constant(LATENCY), settings, Rng::new(1));
    cluster.advance(Duration::from_secs(10));
    let first = cluster.append(1);
    for count in 0..bound.as_millis() {
        cluster.advance(Duration::from_millis(1));
        cluster.append(1 + usize::from(count % 2 == 0));
    }
    assert!((0..5).all(|node| cluster.holds(node, first)));
}
