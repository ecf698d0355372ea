//! Tests convergence: by Maelstrom's final reads, every replica has every operation that survived on any replica.

use std::time::Duration;

use test_support::rng::Rng;

use crate::fault_plan::{self, FaultPlan, Mode};
use crate::network::Cluster;
use crate::seeds::each_seed;

/// The duration of the phase in which faults are injected.
const FAULT_DURATION: Duration = Duration::from_secs(8);

/// The time from Maelstrom's last heal to its final reads.
pub(crate) const RECOVERY: Duration = Duration::from_secs(10);

/// A cluster with a larger `--max-staleness` gets two more rounds to converge.
const MAX_TIMELY_STALENESS: Duration = Duration::from_secs(3);

/// Returns the time in which a cluster must converge.
fn time_to_converge(cluster: &Cluster) -> Duration {
    match cluster.settings.max_staleness {
        Some(staleness) if staleness > MAX_TIMELY_STALENESS => RECOVERY + 2 * staleness,
        Some(_) | None => RECOVERY,
    }
}

fn assert_converges(seed: u64, plan: FaultPlan) {
    let plan = plan.random_subset(&mut Rng::new(!seed));
    let mut cluster = fault_plan::cluster(seed, plan, FAULT_DURATION);
    cluster.advance(FAULT_DURATION);
    let bound = time_to_converge(&cluster);
    let is_over =
        |cluster: &Cluster| cluster.oracle.have_converged(cluster.running()) && !cluster.has_operations_in_transit();
    let converged = cluster.advance_until(bound, is_over);
    let missing: Vec<_> = cluster.running().map(|node| (node, cluster.oracle.missing(node))).collect();
    assert!(converged, "{bound:?} after the heal, nodes are missing {missing:?}\n{plan:?}, {:?}", cluster.network);
    for node in cluster.running() {
        let recording = cluster.recording(node).expect("the node is running");
        cluster.oracle.check(node, recording, true);
    }
    cluster.assert_quiet();
}

#[test]
fn replicas_converge_after_partitions_losses_duplicates_and_pauses() {
    let test_name = "replicas_converge_after_partitions_losses_duplicates_and_pauses";
    each_seed(test_name, 200, |seed| assert_converges(seed, FaultPlan { kills: false, ..FaultPlan::ALL }));
}

#[test]
fn a_kill_loses_only_operations_that_no_other_node_held() {
    let test_name = "a_kill_loses_only_operations_that_no_other_node_held";
    each_seed(test_name, 200, |seed| assert_converges(seed, FaultPlan::ALL));
}

#[test]
fn replicas_converge_while_switching_between_rounds_and_direct_mode() {
    let test_name = "replicas_converge_while_switching_between_rounds_and_direct_mode";
    let plan = FaultPlan { mode: Mode::Either, ..FaultPlan::ALL };
    each_seed(test_name, 200, |seed| assert_converges(seed, plan));
}

#[test]
fn replicas_converge_in_direct_mode() {
    let plan = FaultPlan { mode: Mode::Direct, ..FaultPlan::ALL };
    each_seed("replicas_converge_in_direct_mode", 100, |seed| assert_converges(seed, plan));
}
