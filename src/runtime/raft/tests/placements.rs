//! Every placement of a crash and a cut in a small cluster with two commands.
//!
//! Messages take a constant time, so a run depends only on the faults: the node that is restarted, the one that is cut
//! off, and when, counted in the instants at which messages are sent. The cluster checks the properties of Raft at each
//! step, and that every answer shows what was shown before.

use super::cluster::{Cluster, Conditions, Mutant};
use crate::time::Duration;

const NODES: usize = 3;
const LATENCY: Duration = Duration::from_millis(10);

/// The instants at which faults are placed: by then, both commands are applied everywhere.
const INSTANTS: usize = 16;

/// How long a node is cut off, and a killed one is down: at once, or after the others have elected a leader.
const CUT_FOR: Duration = Duration::from_secs(1);
const DOWN_FOR: [Duration; 2] = [Duration::ZERO, Duration::from_secs(1)];

/// When the first instant may be: while the cluster is bootstrapped, or has a leader.
const BEGIN: [Duration; 2] = [Duration::ZERO, Duration::from_secs(2)];

/// A fault of a node at an instant.
#[derive(Debug, Clone, Copy)]
struct Placed {
    at: usize,
    node: usize,
}

fn placements() -> impl Iterator<Item = Placed> {
    (0..INSTANTS).flat_map(|at| (0..NODES).map(move |node| Placed { at, node }))
}

/// Runs a cluster with these faults, and demands that all nodes answer in the end.
fn run(has_disks: bool, begin: Duration, crash: Placed, down_for: Duration, cut: Placed) {
    let mut cluster = Cluster::new(Conditions { has_disks, ..Conditions::calm(NODES, LATENCY) }, 1, Mutant::NONE);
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
            heal = Some(cluster.now + CUT_FOR);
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
    cluster.run_until(cluster.now + CUT_FOR);
    cluster.start(crash.node);
    cluster.cut.clear();
    cluster.run_until(cluster.now + Duration::from_secs(2));
    let before = cluster.answered;
    (0..NODES).for_each(|node| assert!(cluster.request(node, node == 0)));
    cluster.run_until(cluster.now + Duration::from_secs(2));
    assert!(cluster.answered >= before + NODES, "not all nodes answer: {}", cluster.describe());
}

/// Runs small clusters of all kinds with each crash and cut.
fn assert_none_breaks_it(faults: &[(Placed, Placed)]) {
    let kinds = [true, false].into_iter().flat_map(|disks| DOWN_FOR.map(|down| (disks, down)));
    for ((has_disks, down_for), begin) in kinds.flat_map(|kind| BEGIN.map(|begin| (kind, begin))) {
        for &(crash, cut) in faults {
            let run = std::panic::catch_unwind(|| run(has_disks, begin, crash, down_for, cut));
            let has_disks = if has_disks { "with" } else { "without" };
            assert!(run.is_ok(), "from {begin:?}: {crash:?} down for {down_for:?}, {cut:?} cut off, {has_disks} disks");
        }
    }
}

#[test]
fn no_crash_breaks_a_small_cluster_whenever_it_is() {
    assert_none_breaks_it(&placements().map(|fault| (fault, fault)).collect::<Vec<_>>());
}

#[test]
#[ignore = "a complete search: .ci/thorough"]
fn no_placement_of_a_crash_and_a_cut_breaks_a_small_cluster() {
    let all = placements().flat_map(|crash| placements().map(move |cut| (crash, cut)));
    assert_none_breaks_it(&all.collect::<Vec<_>>());
}
