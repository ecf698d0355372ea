//! Tests the recovery from sequences of faults that random plans hardly ever draw.
//!
//! Each sequence is harmful only if it meets the nodes' timers at the right moment, so each test tries a range of
//! times.

use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::{Broadcast, Kafka};
use serde_json::json;
use test_support::cluster::NodeCluster;
use test_support::rng::Rng;

use crate::convergence::RECOVERY;
use crate::faults::{block, isolate, ring};
use crate::network::Action::{Append, Heal, Pause, Resume};
use crate::network::{Action, Cluster, Network};

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

const DEFAULT: Settings = Settings { max_staleness: None };
const DIRECT: Settings = Settings { max_staleness: Some(Duration::ZERO) };

/// Carries out the actions, each at its time in milliseconds. Returns whether the cluster converges within `bound` of
/// the last one.
fn converges(mut cluster: Cluster, actions: Vec<(u64, Action)>, bound: Duration) -> bool {
    let end = actions.iter().map(|(at, _)| *at).max().expect("there is an action");
    for (at, action) in actions {
        cluster.schedule(ms(at), action);
    }
    cluster.advance(ms(end));
    cluster.advance_until(bound, |cluster| cluster.oracle.have_converged(cluster.running()))
}

fn cluster(nodes: usize, latency: Duration, settings: Settings) -> Cluster {
    Cluster::new(nodes, Network::constant(latency), settings, Rng::new(1))
}

/// The follower's acknowledgment of the earlier writes arrives long after the last write was lost. It must not postpone
/// the retransmission. The slowest repair takes 6 s, and would take over 7 s if that acknowledgment restarted the wait.
#[test]
fn the_acknowledgment_of_earlier_writes_does_not_postpone_the_repair_of_the_last() {
    for gap in (200..=3000).step_by(200) {
        let cut = 3500 + 2 * gap;
        let actions = vec![
            (3500, Append(0)),
            (3500 + gap, Append(0)),
            (cut, block(3, |from, to| from == 0 && to == 1)),
            (cut + 1, Append(0)),
            (cut + 2, Heal),
        ];
        assert!(converges(cluster(3, ms(1000), DEFAULT), actions, ms(6500)), "the writes are {gap} ms apart");
    }
}

/// The cut drops both the direct messages and the follower's message to the hub, and the lost operations are longer
/// than a digest.
#[test]
fn direct_mode_repairs_a_burst_of_writes_that_a_cut_has_dropped() {
    for cut in (9_000..14_000).step_by(50) {
        let mut actions = vec![(70, Append(2)), (5000, Append(2)), (8950, Append(2)), (cut, isolate(3, 2))];
        actions.extend(vec![(cut + 50, Append(2)); 6]);
        actions.extend([(cut + 2300, Append(2)), (cut + 2350, Heal)]);
        assert!(converges(cluster(3, ms(200), DIRECT), actions, Duration::from_secs(8)), "the cut is at {cut} ms");
    }
}

/// The idle followers ping the hub after 12 s, lose it together, and form a deep tree.
#[test]
fn direct_mode_does_not_delay_an_operation_at_each_hop_of_a_deep_tree() {
    for writer in 1..16 {
        for write in [12_500, 13_000, 13_500] {
            let actions = vec![(11_000, ring(16, 1)), (write, Append(writer)), (16_500, Heal)];
            assert!(converges(cluster(16, ms(100), DIRECT), actions, RECOVERY), "n{writer} writes at {write} ms");
        }
    }
}

#[test]
fn direct_mode_sends_the_parts_of_a_long_backlog_without_waiting_between_them() {
    const VALUES: usize = 40;
    let mut cluster = NodeCluster::<Broadcast>::starting(3, ms(100), DIRECT, Rng::new(1));
    cluster.min_latency = ms(100);
    cluster.advance(Duration::from_secs(3));

    cluster.blocked = [(2, 0), (2, 1), (0, 2), (1, 2)].into();
    for index in 0..VALUES {
        // Only two of these values fit in one message.
        cluster.send(2, json!({"type": "broadcast", "message": format!("{index}{}", "x".repeat(100_000))}));
    }
    cluster.advance(Duration::from_secs(4));
    cluster.heal();
    cluster.advance(RECOVERY);

    for node in 0..3 {
        let reply = cluster.request(node, json!({"type": "read"}));
        assert_eq!(reply["messages"].as_array().map(Vec::len), Some(VALUES), "n{node}");
    }
}

/// While the hub is paused, the third write is on two ways to it, so n1 learns that the hub holds that write without
/// getting its acknowledgment. The cut drops the round with that acknowledgment and the last write. n1 then has nothing
/// to resend, so only the hub's own timeout can repair the loss.
#[test]
fn the_hub_resends_a_lost_round_although_the_follower_has_nothing_to_resend() {
    for resume in (8_000..9_000).step_by(10) {
        let actions = vec![
            (1000, Append(1)),
            (1100, Append(2)),
            (6000, Pause(0)),
            (6100, Append(2)),
            (resume, Resume(0)),
            (resume + 150, Pause(1)),
            (resume + 160, isolate(3, 1)),
            (resume + 290, Append(0)),
            (11_000, Resume(1)),
            (12_000, Heal),
        ];
        assert!(converges(cluster(3, ms(200), DEFAULT), actions, RECOVERY), "the hub resumes at {resume} ms");
    }
}

/// The idle followers lose the hub together, and each follows its lower neighbor. The hub notices nothing.
#[test]
fn an_operation_does_not_climb_the_chain_that_a_thin_ring_has_left() {
    const NODES: usize = 100;
    for start in [11_000, 12_000, 13_000] {
        let heal = start + 5900;
        let actions = vec![(start, ring(NODES, 1)), (heal, Heal), (heal + 100, Append(NODES - 4))];
        assert!(converges(cluster(NODES, ms(200), DEFAULT), actions, RECOVERY), "the ring starts at {start} ms");
    }
}

/// n1 loses the hub while the cluster is idle, and becomes a hub itself. It must keep looking for a way through n2.
#[test]
fn an_idle_node_gets_operations_through_a_third_node_while_its_link_to_the_hub_stays_cut() {
    for write in (6_000..30_000).step_by(2_000) {
        let cut = block(3, |from, to| from + to == 1);
        let actions = vec![(3000, Append(1)), (4000, cut), (4500, Append(1)), (write, Append(0))];
        assert!(converges(cluster(3, ms(100), DEFAULT), actions, RECOVERY), "the hub writes at {write} ms");
    }
}

/// The restarted hub sends the operations on its disk, which come from its earlier incarnation. If that made the
/// followers doubt the present one, each link would need further round trips.
#[test]
fn a_slow_kafka_cluster_recovers_before_the_final_reads_if_the_hub_restarts_before_its_first_round_has_arrived() {
    const NODES: usize = 3;
    let send = json!({"type": "send", "key": "k", "msg": 7});
    for restart in (1000..2000).step_by(100) {
        let mut cluster = NodeCluster::<Kafka>::with_disks(NODES, ms(1000), DEFAULT, Rng::new(1));
        cluster.min_latency = ms(1000);
        for node in 0..NODES {
            cluster.send(node, send.clone());
        }
        cluster.advance(ms(restart));
        cluster.restart(0);
        cluster.send(0, send.clone());

        cluster.advance(RECOVERY);
        for node in 0..NODES {
            let reply = cluster.request(node, json!({"type": "poll", "offsets": {"k": 0}}));
            assert_eq!(
                reply["msgs"]["k"].as_array().map(Vec::len),
                Some(NODES + 1),
                "the hub restarts at {restart} ms"
            );
        }
    }
}
