//! Tries every placement of one crash and one partition in a small cluster with two commands.
//!
//! Latency is constant, so a run depends only on which node is restarted, which node is isolated, and when. Time is
//! counted in *instants*, which are the points in time at which messages are sent. After each step, the cluster checks
//! Raft's safety properties, and checks that every reply reflects all earlier replies.

use super::cluster::{Cluster, Conditions, Mutant};
use crate::time::Duration;

const NODES: usize = 3;
const LATENCY: Duration = Duration::from_millis(10);

/// The number of instants at which faults are placed. Without faults, all nodes have applied both commands by then.
const INSTANTS: usize = 16;

/// How long a partition lasts, and how long a killed node stays down. A node restarts either at once, or late enough
/// for the others to start an election.
const PARTITION_FOR: Duration = Duration::from_secs(1);
const DOWN_FOR: [Duration; 2] = [Duration::ZERO, Duration::from_secs(1)];

/// The time of the first instant: during bootstrap, or once the cluster has a leader.
const BEGIN: [Duration; 2] = [Duration::ZERO, Duration::from_secs(2)];

/// The node and instant at which a fault occurs.
#[derive(Debug, Clone, Copy)]
struct Placement {
    at: usize,
    node: usize,
}

fn placements() -> impl Iterator<Item = Placement> {
    (0..INSTANTS).flat_map(|at| (0..NODES).map(move |node| Placement { at, node }))
}

/// Runs a cluster with these faults, and asserts that every node serves requests afterward.
fn run(has_disks: bool, begin: Duration, crash: Placement, down_for: Duration, cut: Placement) {
    let mut cluster = Cluster::new(Conditions { has_disks, ..Conditions::fault_free(NODES, LATENCY) }, 1, Mutant::NONE);
    cluster.run_until(cluster.now + begin);
    (1..NODES).for_each(|node| assert!(cluster.request(node, false)));
    let (mut restart, mut heal) = (None, None);
    for instant in 0..INSTANTS {
        if instant == crash.at {
            cluster.kill(crash.node);
            restart = Some(cluster.now + down_for);
        }
        if instant == cut.at {
            cluster.isolate(cut.node);
            heal = Some(cluster.now + PARTITION_FOR);
        }
        let sent = cluster.sent;
        while cluster.sent == sent {
            cluster.run_until(cluster.now + Duration::from_millis(1));
            if restart.take_if(|at| *at <= cluster.now).is_some() {
                cluster.start(crash.node);
            }
            if heal.take_if(|at| *at <= cluster.now).is_some() {
                cluster.cut.clear();
            }
        }
    }
    cluster.run_until(cluster.now + PARTITION_FOR);
    cluster.start(crash.node);
    cluster.cut.clear();
    cluster.run_until(cluster.now + Duration::from_secs(2));
    let before = cluster.completed;
    (0..NODES).for_each(|node| assert!(cluster.request(node, node == 0)));
    cluster.run_until(cluster.now + Duration::from_secs(2));
    assert!(cluster.completed >= before + NODES, "some nodes did not reply: {}", cluster.describe());
}

/// Runs each pair of a crash and a partition under every combination of disks, downtime and start time.
fn assert_survives(faults: &[(Placement, Placement)]) {
    let kinds = [true, false].into_iter().flat_map(|disks| DOWN_FOR.map(|down| (disks, down)));
    for ((has_disks, down_for), begin) in kinds.flat_map(|kind| BEGIN.map(|begin| (kind, begin))) {
        for &(crash, cut) in faults {
            let run = std::panic::catch_unwind(|| run(has_disks, begin, crash, down_for, cut));
            let has_disks = if has_disks { "with" } else { "without" };
            assert!(
                run.is_ok(),
                "from {begin:?}: {crash:?} down for {down_for:?}, {cut:?} isolated, {has_disks} disks"
            );
        }
    }
}

#[test]
fn a_small_cluster_survives_a_crash_at_any_instant() {
    assert_survives(&placements().map(|fault| (fault, fault)).collect::<Vec<_>>());
}

#[test]
#[ignore = "exhaustive search, run by .ci/thorough"]
fn no_placement_of_a_crash_and_a_partition_breaks_a_small_cluster() {
    let all = placements().flat_map(|crash| placements().map(move |cut| (crash, cut)));
    assert_survives(&all.collect::<Vec<_>>());
}
