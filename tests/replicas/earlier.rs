//! Tests that whole clusters continue on the data directories of an earlier release.

use std::time::Duration;

use gossip_gloomers::node::Node;
use gossip_gloomers::nodes::{Kafka, LinKv};
use gossip_gloomers::storage::{Batch, MemoryLog, Storage};
use serde_json::json;
use test_support::cluster::{NodeCluster, links};
use test_support::earlier::stored_files;
use test_support::rng::Rng;

const NODES: usize = 3;

/// Starts a cluster on the directories that nodes of this kind have stored under release `48a8999b`.
fn cluster<N: Node<Options: Copy + Default>>(kind: &str) -> NodeCluster<N> {
    let releases = stored_files();
    let mut disks = vec![MemoryLog::default(); NODES];
    for (node, disk) in disks.iter_mut().enumerate() {
        let directory = releases.path().join(format!("48a8999b/cluster/{kind}/n{node}"));
        let (_, stored) = Storage::open(&directory).expect("open the directory");
        assert!(stored.snapshot.is_none(), "the records are all that needs copying");
        let mut batch = Batch::default();
        for record in stored.records() {
            batch.push(record);
        }
        disk.commit(&mut batch);
    }
    NodeCluster::new(NODES, Duration::from_millis(10), N::Options::default(), Rng::new(1), disks)
}

#[test]
fn a_majority_of_an_earlier_raft_cluster_serves_all_its_data() {
    for absent in 0..NODES {
        let mut cluster = cluster::<LinKv>("lin-kv");
        cluster.kill(absent);
        cluster.advance(Duration::from_secs(5));
        for key in 1..=3 {
            let reply = cluster.request((absent + 1) % NODES, json!({"type": "read", "key": key}));
            assert_eq!(reply["value"], 10 * key, "without n{absent}: {reply}");
        }
    }
}

#[test]
fn an_earlier_kafka_cluster_continues_its_offsets_without_waiting_for_its_peers() {
    let mut cluster = cluster::<Kafka>("kafka");
    cluster.blocked = links(NODES).collect();
    assert_eq!(cluster.request(0, json!({"type": "send", "key": "k", "msg": 13}))["offset"], 6);

    cluster.heal();
    cluster.advance(Duration::from_secs(10));
    for node in 0..NODES {
        let reply = cluster.request(node, json!({"type": "poll", "offsets": {"k": 0}}));
        assert_eq!(reply["msgs"]["k"], json!([[0, 10], [1, 11], [5, 12], [6, 13]]), "n{node}");
    }
}
