//! Tests convergence: soon after the faults end, every replica has every operation that survived on any replica.

use std::time::Duration;

use gossip_gloomers::engine::SETTLE;
use test_support::rng::Rng;

use crate::fault_plan::{self, FaultPlan, MAX_PAUSE, Mode};
use crate::network::Cluster;
use crate::seeds::each_seed;

/// The duration of the phase in which faults are injected.
const FAULT_DURATION: Duration = Duration::from_secs(8);

/// The interval at which unreachable nodes are probed.
const PROBE_INTERVAL: Duration = Duration::from_millis(700);

/// The maximum gossip period, in tenths of the one-way latency.
const PERIOD_TENTHS: u32 = 37;
/// The maximum gossip period before the latency has been measured.
const INITIAL_PERIOD: Duration = Duration::from_millis(370);

/// How long a node may delay an acknowledgment. After that, it sends the acknowledgment in its next gossip slot.
const ACKNOWLEDGE_WITHIN: Duration = Duration::from_secs(2);

/// The maximum interval between audits, in which a node checks its connections and requests missing operations.
const AUDIT_INTERVAL: Duration = Duration::from_secs(3);

/// Returns an upper bound on the time from the end of the faults to convergence.
///
/// With period T and latency L, propagation takes two rounds and four hops, plus 1 s for retransmissions. This is the
/// guarantee of 2T + 4L + 1 s that holds while no node is suspected. Before propagation starts, recovery can add these
/// delays:
///
/// - A restarted node has to settle.
/// - A dropped message is detected after the maximum acknowledgment delay (twice, if an earlier message is
///   acknowledged last), and may take three attempts to retransmit.
/// - A suspected node is rediscovered within three probes: one to the unreachable hub, one from that hub, and one to a
///   node that only one of the hub's followers knows about.
///
/// If a node is paused while a message is in transit, the pause inflates the measured latency, and therefore T and L.
fn bound(cluster: &Cluster, plan: FaultPlan) -> Duration {
    let pause = if plan.pauses { MAX_PAUSE } else { Duration::ZERO };
    let hop = cluster.network.max_latency + pause / 2;
    let period = cluster.settings.max_staleness.unwrap_or((hop * PERIOD_TENTHS / 10).max(INITIAL_PERIOD));
    let propagation = period * 2 + hop * 4 + Duration::from_secs(1);
    let ack_delay = ACKNOWLEDGE_WITHIN + period;
    let attempt = (hop * 4).max(Duration::from_millis(150));
    SETTLE + ack_delay * 2 + attempt * 3 + PROBE_INTERVAL * 3 + ack_delay.max(AUDIT_INTERVAL) * 2 + propagation
}

fn assert_converges(seed: u64, plan: FaultPlan) {
    let plan = plan.random_subset(&mut Rng::new(!seed));
    let mut cluster = fault_plan::cluster(seed, plan, FAULT_DURATION);
    cluster.advance(FAULT_DURATION);
    let bound = bound(&cluster, plan);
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
