//! Tests how often operations are sent to replicas that already hold them.
//!
//! In every test, [`super::oracle::Oracle::on_send`] checks that a node never resends an operation after receiving its
//! acknowledgment. Redundant sends can still happen while acknowledgments are in transit, and these tests put a limit
//! on them.

use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use test_support::rng::Rng;

use crate::fault_plan::{self, FaultPlan};
use crate::network::{Cluster, Network};
use crate::seeds::each_seed;

const LATENCY: Duration = Duration::from_millis(100);
const DURATION: Duration = Duration::from_secs(8);

/// Returns how many times an operation is sent to each node that needs it, averaged over all seeds.
fn average(test_name: &'static str, plan: FaultPlan) -> f64 {
    let (mut carried, mut needed, mut redundant, mut messages) = (0, 0, 0, 0);
    each_seed(test_name, 500, |seed| {
        let mut cluster = fault_plan::cluster(seed, plan, DURATION);
        cluster.advance(DURATION * 2);
        carried += cluster.oracle.carried;
        redundant += cluster.oracle.redundant;
        messages += cluster.oracle.messages;
        needed += cluster.oracle.appended() * (cluster.running().count() - 1);
    });
    let float = |count| f64::from(u32::try_from(count).expect("the count fits in u32"));
    // A replica that cannot respond may be sent the whole log again, but that must be rare.
    assert!(redundant * 64 <= messages, "{redundant} of {messages} messages resent a mostly known log");
    float(carried) / float(needed)
}

#[test]
fn without_faults_each_operation_is_sent_to_each_node_once() {
    let average = average("without_faults_each_operation_is_sent_to_each_node_once", FaultPlan::NONE);
    // A node that sends a message before the hub knows about that node may be sent operations that it already got from
    // others.
    assert!((1.0..1.05).contains(&average), "{average}");
}

#[test]
fn under_faults_each_operation_is_sent_to_each_node_a_few_times() {
    let average = average("under_faults_each_operation_is_sent_to_each_node_a_few_times", FaultPlan::ALL);
    // Each eight-second run has one to four faults of each kind (partition, kill, pause), and up to 40% message loss.
    assert!(average < 4.0, "{average}");
}

#[test]
fn in_direct_mode_an_operation_costs_one_message_per_peer_from_any_origin() {
    for node in 0..5 {
        let network = Network::constant(LATENCY);
        let settings = Settings { max_staleness: Some(Duration::ZERO) };
        let mut cluster = Cluster::new(5, network, settings, Rng::new(1));
        cluster.advance(DURATION);
        let before = cluster.oracle.messages;
        cluster.append(node);
        cluster.advance(LATENCY);
        assert_eq!(cluster.oracle.messages - before, 4, "n{node}");
    }
}
