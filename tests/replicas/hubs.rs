//! Tests partitions that isolate the hub, alone or with a minority. Both sides must soon propagate operations as fast
//! as before, and there must be a single hub again after the partition heals.

use std::collections::BTreeSet;
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use test_support::cluster::links;
use test_support::rng::Rng;

use crate::MAX_ROUND_WAIT;
use crate::network::{Action, Cluster, Network};
use crate::seeds::each_seed;

const LATENCY: Duration = Duration::from_millis(100);

/// The maximum propagation time while no node is suspected: one round at the origin, one at the hub, and two hops.
const MAX_PROPAGATION: Duration = MAX_ROUND_WAIT.saturating_mul(2).saturating_add(LATENCY.saturating_mul(2));

/// The time that nodes have to suspect an unreachable hub and follow a new one.
const FAILOVER_TIME: Duration = Duration::from_secs(2);

/// The time that a node with nothing to send has to notice that its hub is unreachable and follow a new one.
const IDLE_FAILOVER_TIME: Duration = Duration::from_secs(15);

/// The time that two hubs have to merge after they can reach each other again.
const MERGE_TIME: Duration = Duration::from_secs(2);

/// Creates a cluster and runs it for four seconds with a few operations.
fn settled(nodes: usize, rng: &mut Rng) -> Cluster {
    let network = Network::constant(LATENCY);
    let mut cluster = Cluster::new(nodes, network, Settings::default(), Rng::new(rng.below(u64::MAX)));
    for _ in 0..nodes {
        cluster.schedule(rng.up_to(Duration::from_secs(4)), Action::Append(rng.index(nodes)));
    }
    cluster.advance(Duration::from_secs(4));
    cluster
}

/// Appends operations at random nodes in `side` and asserts that each reaches that whole side in time. Records the
/// propagation times in `times`.
fn assert_propagates(cluster: &mut Cluster, side: &[usize], rng: &mut Rng, times: &mut Vec<Duration>) {
    for _ in 0..8 {
        cluster.advance(rng.up_to(Duration::from_millis(400)));
        let origin = rng.one_of(side);
        let id = cluster.append(origin);
        let start = cluster.now;
        let is_everywhere =
            cluster.advance_until(MAX_PROPAGATION, |cluster| side.iter().all(|node| cluster.holds(*node, id)));
        let missing: Vec<_> = side.iter().filter(|node| !cluster.holds(**node, id)).collect();
        assert!(
            is_everywhere,
            "{MAX_PROPAGATION:?} after n{origin} appended an operation, {missing:?} of {side:?} are missing it"
        );
        times.push(cluster.now.since(start));
    }
}

/// Returns the hubs that the nodes in `side` follow.
fn hubs(cluster: &Cluster, side: &[usize]) -> BTreeSet<Option<usize>> {
    side.iter().map(|node| cluster.follows(*node)).collect()
}

/// Propagation times before, during and after the partition.
#[derive(Default)]
struct Times {
    before: Vec<Duration>,
    during: Vec<Duration>,
    after: Vec<Duration>,
}

fn partition_hub(seed: u64, alone: bool, times: &mut Times) {
    let mut rng = Rng::new(seed);
    let nodes = rng.one_of(&[3, 5, 9, 25]);
    let mut cluster = settled(nodes, &mut rng);
    let all: Vec<usize> = (0..nodes).collect();
    assert_propagates(&mut cluster, &all, &mut rng, &mut times.before);
    assert_eq!(hubs(&cluster, &all), BTreeSet::from([Some(0)]));

    let minority_followers = if alone { 0 } else { rng.index(nodes.div_ceil(2)) };
    let mut rest: Vec<usize> = (1..nodes).collect();
    rng.shuffle(&mut rest);
    let mut minority = rest.split_off(rest.len() - minority_followers);
    minority.push(0);
    let across = |from: &usize, to: &usize| minority.contains(from) != minority.contains(to);
    let blocked = links(nodes).filter(|(from, to)| across(from, to)).collect();
    cluster.schedule(Duration::ZERO, Action::Partition(blocked));
    // Append an operation on each side, so that the nodes notice the missing acknowledgments.
    cluster.schedule(Duration::from_millis(1), Action::Append(rest[0]));
    cluster.schedule(Duration::from_millis(1), Action::Append(0));
    cluster.advance(FAILOVER_TIME);
    for side in [&minority, &rest] {
        assert_propagates(&mut cluster, side, &mut rng, &mut times.during);
        let lowest = *side.iter().min().expect("a side is not empty");
        assert_eq!(hubs(&cluster, side), BTreeSet::from([Some(lowest)]), "{side:?}");
    }

    cluster.schedule(Duration::ZERO, Action::Heal);
    cluster.advance(MERGE_TIME);
    assert_propagates(&mut cluster, &all, &mut rng, &mut times.after);
    assert_eq!(hubs(&cluster, &all), BTreeSet::from([Some(0)]));
}

/// Asserts that the mean propagation time during and after the partition is less than 10% higher than before it.
fn assert_no_slowdown(test_name: &'static str, alone: bool) {
    let mut times = Times::default();
    each_seed(test_name, 40, |seed| partition_hub(seed, alone, &mut times));
    let mean = |times: &[Duration]| {
        let count = u32::try_from(times.len()).expect("the count fits in u32");
        times.iter().sum::<Duration>().as_secs_f64() / f64::from(count)
    };
    let before = mean(&times.before);
    for (phase, mean) in [("during the partition", mean(&times.during)), ("after the partition", mean(&times.after))] {
        assert!(mean < 1.1 * before, "{mean} s {phase}, {before} s before");
    }
}

#[test]
fn an_idle_follower_detects_an_unreachable_hub() {
    each_seed("an_idle_follower_detects_an_unreachable_hub", 10, |seed| {
        let mut rng = Rng::new(seed);
        let mut cluster = settled(5, &mut rng);
        let links = [(0, 4), (4, 0)].into_iter().take(1 + rng.index(2)).collect();
        cluster.schedule(Duration::ZERO, Action::Partition(links));
        cluster.advance(Duration::from_secs(1));
        let id = cluster.append(1 + rng.index(3));
        assert!(cluster.advance_until(IDLE_FAILOVER_TIME, |cluster| cluster.holds(4, id)));
    });
}

#[test]
fn an_idle_follower_detects_an_unreachable_hub_a_second_time() {
    let direct = Settings { max_staleness: Some(Duration::ZERO) };
    for pause in (1..=20).map(|number| Duration::from_millis(400) * number) {
        let mut cluster = Cluster::new(5, Network::constant(Duration::from_millis(100)), direct, Rng::new(1));
        cluster.advance(Duration::from_secs(2));
        cluster.append(1);
        // n1 is waiting for an acknowledgment, and may act as the hub until n0 resumes.
        cluster.schedule(Duration::from_secs(1), Action::Pause(0));
        cluster.schedule(Duration::from_secs(1) + pause, Action::Resume(0));
        cluster.advance(pause + Duration::from_secs(10));
        cluster.schedule(Duration::ZERO, Action::Partition(BTreeSet::from([(0, 1)])));
        cluster.advance(Duration::from_millis(10));
        let id = cluster.append(0);
        assert!(cluster.advance_until(IDLE_FAILOVER_TIME, |cluster| cluster.holds(1, id)), "after {pause:?}");
    }
}

#[test]
fn nodes_that_cannot_send_still_receive_a_long_log_in_chunks() {
    // With two such nodes, each is pinged between two of its chunks.
    let mut cluster = settled(4, &mut Rng::new(1));
    cluster.schedule(Duration::ZERO, Action::Partition(links(4).filter(|(from, _)| *from >= 2).collect()));
    cluster.append(1);
    cluster.advance(Duration::from_secs(5));
    for _ in 0..60_000 {
        cluster.schedule(Duration::ZERO, Action::Append(1));
    }
    let last = cluster.append(1);
    let is_everywhere = |cluster: &Cluster| cluster.holds(2, last) && cluster.holds(3, last);
    assert!(cluster.advance_until(Duration::from_secs(30), is_everywhere));
}

#[test]
fn an_isolated_hub_delays_no_one_and_is_the_hub_again_after_the_heal() {
    assert_no_slowdown("an_isolated_hub_delays_no_one_and_is_the_hub_again_after_the_heal", true);
}

#[test]
fn a_hub_keeps_serving_its_minority_and_the_two_hubs_merge_after_the_heal() {
    assert_no_slowdown("a_hub_keeps_serving_its_minority_and_the_two_hubs_merge_after_the_heal", false);
}

#[test]
fn an_idle_follower_of_a_substitute_hub_notices_its_restart_within_the_recovery_period() {
    let mut cluster = settled(3, &mut Rng::new(1));
    cluster.advance(Duration::from_secs(5));
    cluster.schedule(Duration::ZERO, Action::Partition([(0, 1), (1, 0), (0, 2), (2, 0)].into()));
    cluster.schedule(Duration::from_millis(1), Action::Append(2));
    cluster.advance(IDLE_FAILOVER_TIME);
    let id = cluster.append(2);
    cluster.advance(MAX_PROPAGATION);
    assert!(cluster.follows(2) == Some(1) && cluster.holds(1, id));
    cluster.schedule(Duration::ZERO, Action::Kill(1));
    cluster.schedule(2 * LATENCY, Action::Heal);
    assert!(cluster.advance_until(Duration::from_secs(9), |cluster| cluster.holds(0, id)));
}
