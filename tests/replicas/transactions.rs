//! Tests the txn and pn-counter nodes: transactions are atomic, and replicas converge.

use std::time::Duration;

use gossip_gloomers::nodes::{PnCounter, Txn};
use serde_json::{Value, json};
use test_support::cluster::NodeCluster;
use test_support::rng::Rng;

use crate::seeds::each_seed;

const KEYS: [u64; 4] = [0, 1, 2, 3];

fn read_all(cluster: &mut NodeCluster<Txn>, node: usize) -> Vec<Value> {
    let steps: Vec<_> = KEYS.iter().map(|key| json!(["r", key, null])).collect();
    let reply = cluster.request(node, json!({"type": "txn", "txn": steps}));
    reply["txn"].as_array().expect("the reply contains a list").iter().map(|step| step[2].clone()).collect()
}

#[test]
fn a_transaction_reads_its_own_writes_and_its_reply_repeats_its_operations() {
    let mut cluster = NodeCluster::<Txn>::of(1, Duration::ZERO, Rng::new(1));
    let txn =
        json!([["r", 1, null], ["w", 1, 6], ["r", 1, null], ["w", 1, 7], ["w", "k", {"a": [1, 2]}], ["r", "k", null]]);
    let reply = cluster.request(0, json!({"type": "txn", "txn": txn}));
    let done = json!([
        ["r", 1, null],
        ["w", 1, 6],
        ["r", 1, 6],
        ["w", 1, 7],
        ["w", "k", {"a": [1, 2]}],
        ["r", "k", {"a": [1, 2]}]
    ]);
    assert_eq!((&reply["type"], &reply["txn"]), (&json!("txn_ok"), &done));
    assert_eq!(read_all(&mut cluster, 0)[1], json!(7));
    for nonsense in [json!(3), json!([["x", 1, 2]]), json!([["w", 1]]), json!([7])] {
        assert_eq!(cluster.request(0, json!({"type": "txn", "txn": nonsense}))["code"], json!(12));
    }
}

#[test]
fn no_read_is_fractured_and_replicas_are_equal_after_a_heal() {
    each_seed("no_read_is_fractured_and_replicas_are_equal_after_a_heal", 80, |seed| {
        let mut rng = Rng::new(seed);
        let nodes = rng.one_of(&[2, 3, 5]);
        let latency = Duration::from_millis(rng.one_of(&[0, 5, 100]));
        let mut cluster = NodeCluster::<Txn>::of(nodes, latency, Rng::new(!seed));
        for number in 0..120 {
            cluster.advance(rng.up_to(Duration::from_millis(50)));
            if rng.percent(5) {
                cluster.partition(&mut rng);
            }
            let node = rng.index(nodes);
            if rng.percent(50) {
                // Write every key twice, so that all keys end up with the same final value.
                let steps: Vec<_> = [json!("intermediate"), json!(number)]
                    .iter()
                    .flat_map(|value| KEYS.iter().map(move |key| json!(["w", key, value])))
                    .collect();
                assert_eq!(cluster.request(node, json!({"type": "txn", "txn": steps}))["type"], "txn_ok");
            }
            let values = read_all(&mut cluster, node);
            assert!(values.iter().all(|value| *value == values[0]), "n{node} sees part of a transaction: {values:?}");
        }
        cluster.blocked.clear();
        cluster.advance(Duration::from_secs(10));
        let all: Vec<_> = (0..nodes).map(|node| read_all(&mut cluster, node)).collect();
        assert!(all.iter().all(|values| *values == all[0]), "{all:?}");
    });
}

#[test]
fn a_restarted_node_overwrites_its_earlier_writes() {
    let mut cluster = NodeCluster::<Txn>::of(3, Duration::from_millis(10), Rng::new(3));
    for value in 0..20 {
        assert_eq!(cluster.request(1, json!({"type": "txn", "txn": [["w", 0, value]]}))["type"], "txn_ok");
    }
    cluster.advance(Duration::from_secs(1));
    cluster.restart(1);
    cluster.request(1, json!({"type": "txn", "txn": [["w", 0, "new"]]}));
    cluster.advance(Duration::from_secs(2));
    for node in 0..3 {
        assert_eq!(read_all(&mut cluster, node)[0], json!("new"), "n{node}");
    }
}

#[test]
fn every_add_counts_once_at_every_node() {
    each_seed("every_add_counts_once_at_every_node", 40, |seed| {
        let mut rng = Rng::new(seed);
        let mut cluster = NodeCluster::<PnCounter>::of(3, Duration::from_millis(20), Rng::new(!seed));
        let mut sum = 0;
        for _ in 0..60 {
            cluster.advance(rng.up_to(Duration::from_millis(60)));
            if rng.percent(10) {
                let apart = rng.index(3);
                cluster.blocked = (0..3).flat_map(|other| [(apart, other), (other, apart)]).collect();
            }
            let delta = i64::try_from(rng.below(10)).expect("a number below 10 fits in i64") - 5;
            sum += delta;
            cluster.request(rng.index(3), json!({"type": "add", "delta": delta}));
        }
        cluster.blocked.clear();
        cluster.advance(Duration::from_secs(10));
        for node in 0..3 {
            assert_eq!(cluster.request(node, json!({"type": "read"}))["value"], json!(sum), "n{node}");
        }
    });
}
