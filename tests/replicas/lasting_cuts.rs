//! Tests that operations go round links that stay cut, as long as the cluster is connected.
//!
//! `quiet.rs` and `slowest_recovery.rs` draw such plans at random. The tests here show why each rule is needed.

use std::ops::Range;
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use serde_json::{Value, json};
use test_support::cluster::{NodeCluster, links};
use test_support::rng::Rng;

use crate::plans::Plan;
use crate::recording_node::RecordingNode;

type Cluster = NodeCluster<RecordingNode>;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The time between two checks of whether a cluster has converged.
const CHECK_INTERVAL: Duration = ms(100);

/// An operation that is this fast has followed a route, and has not waited for a node to search for other hubs.
const PROMPT: Duration = seconds(6);

/// Returns the time in which `docs/nodes.md` promises that a cluster converges despite the plan's lasting cut.
pub(crate) fn bound(plan: &Plan) -> Duration {
    let hops = plan.lasting_cut.expect("the plan has a lasting cut").hops_from_first_hub(plan.nodes);
    seconds(40) + seconds(15) * hops
}

pub(crate) fn append(number: usize) -> Value {
    json!({"type": "append", "operation": number})
}

/// Returns a cluster that has carried out the plan.
pub(crate) fn play(plan: &Plan) -> Cluster {
    let start = if plan.has_disks { Cluster::with_disks } else { Cluster::starting };
    let mut cluster = start(plan.nodes, plan.latency, plan.settings, Rng::new(1));
    plan.play(&mut cluster, append);
    cluster
}

/// Runs the cluster until all nodes hold the same operations, and returns how long that took. Gives up once that time
/// exceeds `limit`.
pub(crate) fn time_to_converge(cluster: &mut Cluster, limit: Duration) -> Duration {
    let mut elapsed = Duration::ZERO;
    while elapsed <= limit && !has_converged(cluster) {
        cluster.advance(CHECK_INTERVAL);
        cluster.undelivered.clear();
        elapsed += CHECK_INTERVAL;
    }
    elapsed
}

fn has_converged(cluster: &Cluster) -> bool {
    let first = cluster.nodes().next().expect("a cluster has a node").entries();
    cluster.nodes().all(|node| node.entries().keys().eq(first.keys()))
}

fn cluster(nodes: usize, latency: Duration) -> Cluster {
    let mut cluster = Cluster::starting(nodes, latency, Settings::default(), Rng::new(1));
    cluster.min_latency = latency;
    cluster
}

/// Cuts all links except those between the neighbors in `line`.
fn leave_only(line: &[usize], cluster: &mut Cluster) {
    let is_kept =
        |from, to| line.array_windows().any(|&[one, other]| [(one, other), (other, one)].contains(&(from, to)));
    cluster.cut_for_good = links(line.len()).filter(|&(from, to)| !is_kept(from, to)).collect();
}

/// Asserts that an operation of each of these nodes reaches all others within `limit`.
#[track_caller]
fn assert_spreads(cluster: &mut Cluster, writers: Range<usize>, limit: Duration) {
    for writer in writers {
        cluster.send(writer, append(writer));
        assert!(time_to_converge(cluster, limit) <= limit, "the operation of n{writer} takes over {limit:?}");
    }
}

/// The follower's first round trip includes the pause, which must not make it wait that long before it chooses.
#[test]
fn a_follower_that_was_paused_chooses_another_parent() {
    for pause in [11, 30, 300].map(seconds) {
        let mut cluster = cluster(3, ms(100));
        cluster.advance(ms(600));
        cluster.send(1, append(0));
        cluster.advance(ms(50));
        cluster.pause(1);
        cluster.advance(pause);
        cluster.heal();
        cluster.advance(ms(1));

        leave_only(&[0, 2, 1], &mut cluster);
        assert_spreads(&mut cluster, 1..2, seconds(20));
    }
}

/// The follower's notice to its former parent is lost, or it restarts and sends none.
#[test]
fn an_idle_hub_learns_that_its_follower_has_returned_to_the_first_hub() {
    for is_restart in [false, true] {
        let mut cluster = cluster(3, ms(100));
        cluster.blocked = links(3).filter(|&(from, to)| from == 0 || to == 0).collect();
        cluster.send(1, append(1));
        cluster.send(2, append(2));
        cluster.advance(seconds(10));

        leave_only(&[0, 2, 1], &mut cluster);
        cluster.blocked = [(2, 1)].into();
        if is_restart {
            cluster.restart(2);
        }
        cluster.advance(seconds(8));
        cluster.heal();

        cluster.advance(seconds(30));
        assert_spreads(&mut cluster, 0..3, PROMPT);
    }
}

/// n1 is a hub that reaches only its follower n2, and n0 reaches only its follower n3.
#[test]
fn two_trees_merge_although_only_their_followers_reach_each_other() {
    let mut cluster = cluster(4, ms(100));
    cluster.blocked = links(4).filter(|&(from, to)| from + to != 3).collect();
    cluster.advance(seconds(10));
    leave_only(&[0, 3, 2, 1], &mut cluster);
    cluster.heal();

    cluster.advance(seconds(30));
    assert_spreads(&mut cluster, 0..4, PROMPT);
}

/// The hub n1 exchanges messages with n2 more often than their round trip takes.
#[test]
fn a_hub_follows_a_node_with_a_better_route_on_a_slow_network() {
    for latency in (500..=1000).step_by(50).map(ms) {
        let mut cluster = cluster(3, latency);
        cluster.advance(seconds(20));
        leave_only(&[0, 2, 1], &mut cluster);

        cluster.advance(seconds(60));
        assert_spreads(&mut cluster, 0..3, PROMPT);
    }
}

/// The hub's clock goes back by less than it has run, or by more.
#[test]
fn a_hub_that_has_restarted_with_an_earlier_clock_can_be_followed_through_a_third_node() {
    for start in [Cluster::starting, Cluster::with_disks] {
        for clock_behind in [50, 1000].map(seconds) {
            let mut cluster = start(3, ms(100), Settings::default(), Rng::new(1));
            assert_spreads(&mut cluster, 0..3, PROMPT);
            cluster.advance(seconds(100));
            leave_only(&[0, 2, 1], &mut cluster);
            cluster.clock_behind = clock_behind;
            cluster.restart(0);

            cluster.advance(seconds(20));
            assert_spreads(&mut cluster, 0..3, PROMPT);
        }
    }
}

/// Only n1 knows the hub's former incarnation, so nobody makes the hub renew itself, and n1 refuses its routes.
#[test]
fn a_node_that_can_use_no_route_still_exchanges_operations_with_its_peers() {
    let mut cluster = cluster(3, ms(100));
    assert_spreads(&mut cluster, 1..3, PROMPT);
    leave_only(&[0, 2, 1], &mut cluster);
    cluster.clock_behind = seconds(1000);
    cluster.restart(0);
    cluster.restart(2);

    cluster.advance(seconds(60));
    assert_spreads(&mut cluster, 0..3, seconds(25));
}

#[test]
fn operations_cross_a_line_that_is_longer_than_the_longest_route() {
    const NODES: usize = 20;
    let mut cluster = cluster(NODES, ms(10));
    let line: Vec<_> = [0].into_iter().chain((1..NODES).rev()).collect();
    leave_only(&line, &mut cluster);

    cluster.advance(seconds(120));
    assert_spreads(&mut cluster, 0..2, seconds(30));
}
