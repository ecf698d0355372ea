//! Tries every placement of a late message among kafka nodes. The message outlives its sender and its receiver, and
//! arrives after later offsets have become visible.

use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::Kafka;
use serde_json::{Value, json};
use test_support::rng::Rng;

use crate::cluster::NodeCluster;

const LATENCY: Duration = Duration::from_millis(20);
/// The time that the nodes have to make their messages visible.
const REPAIR_TIME: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy)]
struct Placement {
    nodes: usize,
    settings: Settings,
    has_disks: bool,
    /// The number of gossip messages that precede the late one.
    earlier_messages: usize,
    /// The age of the restarted receiver when the late message arrives.
    receiver_age: Duration,
}

fn node_index(name: &Value) -> usize {
    name.as_str().and_then(|name| name[1..].parse().ok()).expect("the name of a node")
}

fn send(message: usize) -> Value {
    json!({"type": "send", "key": "k", "msg": message})
}

fn poll(cluster: &mut NodeCluster<Kafka>, node: usize) -> Vec<(u64, usize)> {
    let reply = cluster.request(node, json!({"type": "poll", "offsets": {"k": 0}}));
    serde_json::from_value(reply["msgs"]["k"].clone()).unwrap_or_default()
}

impl Placement {
    /// Sends messages to the nodes in turn, until the late gossip message is sent. Returns that message, and the
    /// offsets that the nodes have acknowledged.
    fn intercept(self, cluster: &mut NodeCluster<Kafka>) -> Option<(Value, Vec<u64>)> {
        let mut acknowledged = Vec::new();
        let mut count = 0;
        cluster.drop_next(move |_| {
            count += 1;
            count > self.earlier_messages
        });
        for ms in 0..1500 {
            if ms % 250 == 0 {
                cluster.send((1 + ms / 250) % self.nodes, send(0));
            }
            cluster.advance(Duration::from_millis(1));
            acknowledged.extend(cluster.replies.drain(..).filter_map(|reply| reply["offset"].as_u64()));
            if let Some(message) = cluster.dropped.pop() {
                return Some((message, acknowledged));
            }
        }
        None
    }

    /// Asserts that the late message changes no log. Returns `false` if the nodes send too few messages.
    fn check(self) -> bool {
        let start = if self.has_disks { NodeCluster::with_disks } else { NodeCluster::starting };
        let mut cluster = start(self.nodes, LATENCY, self.settings, Rng::new(7));
        let Some((late, acknowledged)) = self.intercept(&mut cluster) else { return false };
        let sender = node_index(&late["src"]);
        let receiver = node_index(&late["dest"]);

        // After this restart, the intercepted message is from an old incarnation.
        cluster.restart(sender);
        cluster.advance(REPAIR_TIME);
        for message in 1..=6 {
            cluster.request(receiver, send(message));
        }
        cluster.advance(REPAIR_TIME);
        let visible = poll(&mut cluster, sender);
        assert_eq!(visible.last().map(|(_, message)| *message), Some(6), "{self:?}");
        if self.has_disks {
            for offset in acknowledged {
                assert!(visible.iter().any(|(at, _)| *at == offset), "offset {offset} is lost with {self:?}");
            }
        }

        cluster.restart(receiver);
        cluster.advance(self.receiver_age);
        cluster.deliver(receiver, format!("{late}\n").as_bytes());
        cluster.advance(REPAIR_TIME);
        for node in 0..self.nodes {
            assert_eq!(poll(&mut cluster, node), visible, "n{node} with {self:?} and {late}");
        }
        true
    }
}

fn check_every_placement(has_disks: bool) {
    for nodes in [2, 3] {
        for max_staleness in [None, Some(Duration::ZERO)] {
            // The receiver has not yet registered with lin-kv, has just done so, or has caught up.
            for receiver_age in [Duration::ZERO, LATENCY, REPAIR_TIME] {
                let settings = Settings { max_staleness };
                let mut placement = Placement { nodes, settings, has_disks, earlier_messages: 0, receiver_age };
                while placement.check() {
                    placement.earlier_messages += 1;
                }
                assert!(placement.earlier_messages >= 6, "too few placements: {placement:?}");
            }
        }
    }
}

#[test]
fn no_message_of_an_old_incarnation_changes_a_visible_log() {
    check_every_placement(false);
}

#[test]
fn with_disks_no_late_message_changes_a_visible_log_and_no_acknowledged_message_is_lost() {
    check_every_placement(true);
}
