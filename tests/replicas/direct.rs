//! Tests direct mode, in which a node also sends its operations straight to every peer, under difficult conditions such
//! as one-way links and variable latency.

use std::collections::BTreeSet;
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::Broadcast;
use serde_json::json;
use test_support::cluster::NodeCluster;
use test_support::rng::Rng;

use crate::convergence::RECOVERY;
use crate::network::{Action, Cluster, Network};
use crate::seeds::each_seed;

const LATENCY: Duration = Duration::from_millis(100);

const DIRECT: Settings = Settings { max_staleness: Some(Duration::ZERO) };

#[test]
fn operations_propagate_around_a_ring_of_one_way_links() {
    for settings in [Settings::default(), DIRECT] {
        let network = Network::constant(LATENCY);
        let mut cluster = Cluster::new(3, network, settings, Rng::new(1));
        cluster.schedule(Duration::ZERO, Action::Partition(BTreeSet::from([(1, 0), (2, 1), (0, 2)])));
        cluster.advance(Duration::from_secs(2));
        for node in 0..3 {
            let id = cluster.append(node);
            let is_everywhere = |cluster: &Cluster| (0..3).all(|node| cluster.holds(node, id));
            assert!(cluster.advance_until(Duration::from_secs(8), is_everywhere), "origin n{node}, {settings:?}");
        }
    }
}

#[test]
fn a_loss_is_repaired_before_maelstroms_final_reads_whenever_the_partition_starts() {
    let ms = Duration::from_millis;
    for pause in (0..8_000).step_by(200) {
        let mut cluster = Cluster::new(3, Network::constant(ms(20)), DIRECT, Rng::new(1));
        // The acknowledgment of an earlier operation restarts the timeout for the lost one.
        for (node, wait) in [(0, 900), (2, 4_300), (2, pause)] {
            cluster.append(node);
            cluster.advance(ms(wait));
        }
        cluster.schedule(Duration::ZERO, Action::Partition(BTreeSet::from([(0, 2), (2, 0), (1, 2), (2, 1)])));
        cluster.advance(ms(900));
        let lost = cluster.append(2);
        cluster.advance(ms(800));

        cluster.schedule(Duration::ZERO, Action::Partition(BTreeSet::new()));
        let is_everywhere = |cluster: &Cluster| (0..3).all(|node| cluster.holds(node, lost));
        assert!(cluster.advance_until(RECOVERY, is_everywhere), "after a pause of {pause} ms");
    }
}

#[test]
fn reordered_operations_do_not_trigger_retransmissions() {
    let holds = |seed| {
        let network = Network { min_latency: Duration::ZERO, max_latency: LATENCY * 3, loss: 0, duplication: 0 };
        let mut cluster = Cluster::new(5, network, DIRECT, Rng::new(seed));
        cluster.advance(Duration::from_secs(1));
        let (operations, before) = (2_000, cluster.oracle.messages);
        for operation in 0..operations {
            cluster.append(operation % 5);
            cluster.advance(Duration::from_millis(3));
        }
        let messages = cluster.oracle.messages - before;
        assert!(messages * 20 <= operations * 4 * 21, "{messages} messages for {operations} operations");
    };
    each_seed("reordered_operations_do_not_trigger_retransmissions", 5, holds);
    // With this seed, a node wrongly suspects the hub and follows a different hub for a while.
    holds(532);
}

#[test]
fn large_operations_are_sent_immediately() {
    let mut cluster = NodeCluster::<Broadcast>::starting(3, Duration::ZERO, DIRECT, Rng::new(1));
    cluster.advance(Duration::from_secs(2));
    for value in ["a", "b", "c", "d"] {
        // Two of these values do not fit in one message.
        cluster.send(1, json!({"type": "broadcast", "message": value.repeat(200_000)}));
    }
    cluster.advance(Duration::from_millis(100));
    for node in 0..3 {
        let reply = cluster.request(node, json!({"type": "read"}));
        assert_eq!(reply["messages"].as_array().map(Vec::len), Some(4), "n{node}");
    }
}
