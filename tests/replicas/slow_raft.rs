//! Tests how long a request to the lin-kv node waits: long enough for a slow network, but briefly without a leader.

use std::time::Duration;

use gossip_gloomers::nodes::LinKv;
use gossip_gloomers::raft::Settings;
use serde_json::{Value, json};
use test_support::cluster::{NodeCluster, links};
use test_support::rng::Rng;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Returns a cluster with a constant latency that has had time to elect a leader.
fn settled(nodes: usize, latency: Duration) -> NodeCluster<LinKv> {
    let mut cluster = NodeCluster::starting(nodes, latency, Settings::default(), Rng::new(1));
    cluster.min_latency = latency;
    cluster.advance(Duration::from_secs(30));
    cluster
}

fn write() -> Value {
    json!({"type": "write", "key": 1, "value": 2})
}

#[test]
fn every_node_serves_requests_on_a_slow_network() {
    for (nodes, latency) in [(3, ms(500)), (5, ms(350)), (5, ms(800)), (9, ms(250))] {
        let mut cluster = settled(nodes, latency);
        for node in 0..nodes {
            assert_eq!(cluster.request(node, write())["type"], "write_ok", "n{node} of {nodes}, {latency:?}");
            assert_eq!(cluster.request(node, json!({"type": "read", "key": 1}))["value"], 2);
        }
    }
}

#[test]
fn a_request_fails_as_soon_as_the_leader_is_lost_and_after_900_ms_without_one() {
    let mut cluster = settled(3, ms(10));
    cluster.blocked = links(3).collect();
    for node in 0..3 {
        cluster.send(node, write());
    }
    // Followers give up on their leader within 2 s, and the leader steps down within 2.5 s.
    cluster.advance(ms(2600));
    assert_eq!(cluster.take_replies("error"), 3);

    cluster.send(1, write());
    assert_eq!(cluster.reply_within(ms(890)), None);
    assert_eq!(cluster.reply_within(ms(20)).expect("the request has expired")["code"], 11);
}
