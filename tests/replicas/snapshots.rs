//! Tests that a lagging Raft node receives a snapshot in chunks when the state does not fit in one message.

use std::time::Duration;

use gossip_gloomers::nodes::LinKv;
use serde_json::json;
use test_support::cluster::NodeCluster;
use test_support::rng::Rng;

use crate::seeds::each_seed;

#[test]
fn a_lagging_node_receives_a_large_snapshot_even_if_chunks_are_dropped() {
    each_seed("a_lagging_node_receives_a_large_snapshot_even_if_chunks_are_dropped", 10, |seed| {
        let mut rng = Rng::new(seed);
        let latency = Duration::from_millis(rng.one_of(&[0, 10]));
        let mut cluster = NodeCluster::<LinKv>::of(3, latency, Rng::new(!seed));
        cluster.blocked = [(0, 2), (2, 0), (1, 2), (2, 1)].into();
        let value = |key: usize| "x".repeat(60_000 + key);
        // Write each key twice, so that the log is larger than the state.
        for key in (0..40).chain(0..40) {
            let reply = cluster.request(key % 2, json!({"type": "write", "key": key, "value": value(key)}));
            assert_eq!(reply["type"], "write_ok", "{reply}");
        }
        cluster.blocked.clear();
        for _ in 0..40 {
            cluster.advance(Duration::from_millis(100));
            if rng.percent(30) {
                cluster.drop_next(|body| body.to_string().len() > 10_000);
            }
        }
        cluster.advance(Duration::from_secs(10));
        for key in 0..40 {
            let reply = cluster.request(2, json!({"type": "read", "key": key}));
            assert_eq!(reply["value"].as_str().map(str::len), Some(value(key).len()), "{key}");
        }
    });
}
