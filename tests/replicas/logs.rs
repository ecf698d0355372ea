//! Tests the kafka node's logs: polls never skip or reorder messages, and all nodes converge.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::Kafka;
use serde_json::{Value, json};
use test_support::cluster::NodeCluster;
use test_support::rng::Rng;

use crate::seeds::each_seed;

const KEYS: [&str; 3] = ["0", "7", "a \"key\""];

/// A consumer that polls one node and records the messages that it reads.
struct Consumer {
    node: usize,
    read: BTreeMap<&'static str, Vec<(u64, u64)>>,
}

impl Consumer {
    fn poll(&mut self, cluster: &mut NodeCluster<Kafka>) {
        let offsets: Value = KEYS.iter().map(|key| ((*key).to_owned(), json!(self.next_offset(key)))).collect();
        let reply = cluster.request(self.node, json!({"type": "poll", "offsets": offsets}));
        assert_eq!(reply["type"], "poll_ok");

        for key in KEYS {
            let read = self.read.entry(key).or_default();
            for pair in reply["msgs"][key].as_array().into_iter().flatten() {
                let offset = pair[0].as_u64().expect("an offset is an integer");
                let message = pair[1].as_u64().expect("a message is an integer");
                assert!(read.last().is_none_or(|(previous, _)| *previous < offset), "{pair} after {:?}", read.last());
                read.push((offset, message));
            }
        }
    }

    /// Returns the offset after the last message that this consumer has read from `key`.
    fn next_offset(&self, key: &str) -> u64 {
        self.read.get(key).and_then(|read| read.last()).map_or(0, |(offset, _)| offset + 1)
    }
}

/// The fault to inject while clients send messages.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    None,
    Partitions,
    Losses,
    /// Some values are so large that replicating them takes several gossip messages.
    LargeMessages,
}

/// Sends and polls at random under `fault`, and asserts that each consumer reads every message once and in order.
fn check_logs(seed: u64, fault: Fault) {
    let mut rng = Rng::new(seed);
    let nodes = rng.one_of(&[1, 2, 2, 3, 5]);
    let latency = Duration::from_millis(rng.one_of(&[0, 1, 20, 100]));
    let mut cluster = NodeCluster::<Kafka>::of(nodes, latency, Rng::new(!seed));
    let mut consumers: Vec<_> = (0..nodes).map(|node| Consumer { node, read: BTreeMap::new() }).collect();

    let mut sent: BTreeMap<&str, BTreeSet<(u64, u64)>> = BTreeMap::new();
    for message in 0..150 {
        cluster.advance(rng.up_to(Duration::from_millis(60)));
        maybe_inject(fault, &mut cluster, nodes, &mut rng);

        let node = rng.index(nodes);
        if rng.percent(60) {
            let key = rng.one_of(&KEYS);
            let reply = cluster.request(node, json!({"type": "send", "key": key, "msg": message}));
            let offset = reply["offset"].as_u64().expect("an offset is an integer");
            let is_new = sent.entry(key).or_default().insert((offset, message));
            assert!(is_new, "offset {offset} of {key} was assigned twice");
        } else {
            consumers[node].poll(&mut cluster);
        }
    }

    cluster.blocked.clear();
    cluster.advance(Duration::from_secs(12));
    for consumer in &mut consumers {
        consumer.poll(&mut cluster);
        for key in KEYS {
            let expected: Vec<_> = sent.get(key).into_iter().flatten().copied().collect();
            let read = consumer.read.get(key).cloned().unwrap_or_default();
            assert_eq!(read, expected, "n{} must read all messages in {key} once and in order", consumer.node);
        }
    }
}

/// Injects `fault` with a probability that depends on its kind.
fn maybe_inject(fault: Fault, cluster: &mut NodeCluster<Kafka>, nodes: usize, rng: &mut Rng) {
    match fault {
        Fault::Partitions if rng.percent(4) => cluster.partition(rng),
        Fault::Losses if rng.percent(20) => cluster.drop_next(|_| true),
        Fault::LargeMessages if rng.percent(20) => {
            cluster.request(rng.index(nodes), json!({"type": "send", "key": "large", "msg": "x".repeat(300_000)}));
        }
        Fault::None | Fault::Partitions | Fault::Losses | Fault::LargeMessages => {}
    }
}

#[test]
fn no_poll_skips_or_reorders_and_all_nodes_converge() {
    each_seed("no_poll_skips_or_reorders_and_all_nodes_converge", 60, |seed| check_logs(seed, Fault::None));
}

#[test]
fn logs_are_complete_after_a_partition() {
    each_seed("logs_are_complete_after_a_partition", 60, |seed| check_logs(seed, Fault::Partitions));
}

#[test]
fn logs_are_complete_despite_dropped_messages() {
    each_seed("logs_are_complete_despite_dropped_messages", 200, |seed| check_logs(seed, Fault::Losses));
}

#[test]
fn logs_are_complete_when_gossip_is_split_into_chunks() {
    each_seed("logs_are_complete_when_gossip_is_split_into_chunks", 10, |seed| {
        check_logs(seed, Fault::LargeMessages);
    });
}

#[test]
fn with_the_shortest_bound_every_node_returns_all_messages() {
    let settings = Settings { max_staleness: Some(Duration::ZERO) };
    let mut cluster = NodeCluster::<Kafka>::starting(3, Duration::from_millis(20), settings, Rng::new(1));
    for message in 0..9 {
        cluster.request(message % 3, json!({"type": "send", "key": "0", "msg": message}));
    }
    cluster.advance(Duration::from_secs(8));
    for node in 0..3 {
        let reply = cluster.request(node, json!({"type": "poll", "offsets": {"0": 0}}));
        assert_eq!(reply["msgs"]["0"].as_array().map(Vec::len), Some(9), "n{node}: {reply}");
    }
}

#[test]
fn a_restarted_node_assigns_no_offset_twice() {
    each_seed("a_restarted_node_assigns_no_offset_twice", 40, |seed| {
        let mut rng = Rng::new(seed);
        let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(10), Rng::new(!seed));
        let mut offsets = BTreeSet::new();
        for message in 0..40 {
            let reply = cluster.request(rng.index(3), json!({"type": "send", "key": "0", "msg": message}));
            assert!(offsets.insert(reply["offset"].as_u64().expect("an offset is an integer")), "{reply}");
            if message % 10 == 9 {
                // Wait until every message has been replicated, so that the restart loses none.
                cluster.advance(Duration::from_secs(1));
                cluster.restart(rng.index(3));
            }
        }
    });
}

#[test]
fn a_restarted_node_assigns_no_offset_before_it_has_caught_up_with_every_peer() {
    each_seed("a_restarted_node_assigns_no_offset_before_it_has_caught_up_with_every_peer", 40, |seed| {
        let mut rng = Rng::new(seed);
        let nodes = rng.one_of(&[2, 3, 5]);
        let mut cluster = NodeCluster::<Kafka>::of(nodes, Duration::from_millis(10), Rng::new(!seed));
        let (node, unreachable) = (rng.index(nodes), rng.index(nodes));
        let mut offsets = BTreeSet::new();
        for message in 0..5 {
            let reply = cluster.request(node, json!({"type": "send", "key": "0", "msg": message}));
            offsets.insert(reply["offset"].as_u64().expect("an offset is an integer"));
        }
        cluster.advance(Duration::from_secs(1));
        // Make one peer unreachable, or all peers if the random choice is the node itself.
        let is_partitioned = |other: &usize| *other != node && (unreachable == node || unreachable == *other);
        let links = (0..nodes).filter(is_partitioned).flat_map(|other| [(node, other), (other, node)]);
        cluster.blocked = links.collect();
        cluster.restart(node);
        cluster.send(node, json!({"type": "send", "key": "0", "msg": 7}));
        if unreachable == node || nodes == 2 {
            assert_eq!(
                cluster.reply_within(Duration::from_secs(3)),
                None,
                "the node must not reply before it has caught up"
            );
        }
        cluster.blocked.clear();
        let reply = cluster.request(node, json!({"type": "send", "key": "0", "msg": 8}));
        let offset = reply["offset"].as_u64().expect("an offset is an integer");
        assert!(offset > *offsets.last().expect("the collection is not empty"), "{offset} after {offsets:?}");
    });
}

#[test]
fn a_restarted_node_returns_messages_that_became_stable_before_lin_kv_replied() {
    let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(10), Rng::new(1));
    for message in 0..5 {
        cluster.request(0, json!({"type": "send", "key": "0", "msg": message}));
    }
    cluster.advance(Duration::from_secs(2));
    cluster.lin_kv_delay = Duration::from_secs(1);
    cluster.restart(2);
    cluster.advance(Duration::from_secs(5));
    let poll = json!({"type": "poll", "offsets": {"0": 0}});
    let expected = cluster.request(0, poll.clone());
    assert_eq!(expected["msgs"]["0"].as_array().map(Vec::len), Some(5));
    assert_eq!(cluster.request(2, poll), expected);
}

/// A restarted node must wait for all of its peers, because an unreachable peer may be the only one that has an offset.
#[test]
fn an_offset_that_only_an_unreachable_node_knows_is_not_assigned_again() {
    let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(10), Rng::new(1));
    let alone =
        |node: usize| (0..3).filter(move |other| *other != node).flat_map(move |other| [(node, other), (other, node)]);
    cluster.blocked = alone(1).collect();
    let known = cluster.request(0, json!({"type": "send", "key": "0", "msg": 1}))["offset"].as_u64();
    cluster.advance(Duration::from_secs(1));
    // Only n0 and n2 have the offset now, and n0 cannot reach n2 after it restarts.
    cluster.blocked = alone(2).collect();
    cluster.restart(0);
    cluster.send(0, json!({"type": "send", "key": "0", "msg": 2}));
    assert_eq!(cluster.reply_within(Duration::from_secs(20)), None);
    cluster.blocked.clear();
    let reply = cluster.request(0, json!({"type": "send", "key": "0", "msg": 3}));
    assert!(reply["offset"].as_u64() > known, "{reply} after {known:?}");
}

#[test]
fn a_node_in_its_first_incarnation_assigns_offsets_without_its_peers() {
    let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(10), Rng::new(1));
    cluster.blocked = (0..3).flat_map(|from| (0..3).map(move |to| (from, to))).collect();
    for node in 0..3 {
        let reply = cluster.request(node, json!({"type": "send", "key": "0", "msg": node}));
        assert_eq!(reply["type"], "send_ok");
    }
}

#[test]
fn committed_offsets_never_decrease_and_reach_all_nodes() {
    let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(10), Rng::new(1));
    for offset in [5, 3] {
        let reply = cluster.request(1, json!({"type": "commit_offsets", "offsets": {"0": offset, "1": 2}}));
        assert_eq!(reply["type"], "commit_offsets_ok");
    }
    cluster.advance(Duration::from_secs(1));
    let reply = cluster.request(2, json!({"type": "list_committed_offsets", "keys": ["0", "1", "2"]}));
    assert_eq!(reply["offsets"], json!({"0": 5, "1": 2}));
}

#[test]
fn a_partitioned_node_learns_which_messages_are_stable_after_the_heal() {
    for start_ms in (0..2000).step_by(50) {
        let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(100), Rng::new(start_ms));
        for node in 0..3 {
            cluster.request(node, json!({"type": "send", "key": "7", "msg": node}));
        }
        cluster.advance(Duration::from_millis(start_ms));
        cluster.blocked = [(0, 2), (1, 2)].into();
        cluster.advance(Duration::from_secs(10));
        cluster.blocked.clear();
        cluster.advance(Duration::from_secs(3));
        let polled = cluster.request(2, json!({"type": "poll", "offsets": {"7": 0}}));
        let messages = polled["msgs"]["7"].as_array().map_or(0, Vec::len);
        assert_eq!(messages, 3, "partitioned after {start_ms} ms: {polled}");
    }
}

#[test]
fn an_idle_cluster_makes_messages_visible_after_a_flapping_link_to_a_restarted_hub_heals() {
    each_seed("an_idle_cluster_makes_messages_visible_after_a_flapping_link_to_a_restarted_hub_heals", 200, |seed| {
        let mut rng = Rng::new(seed);
        let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(10), Rng::new(!seed));
        // n1 reaches the hub through n2, but the restarted hub assumes that n1 follows it directly.
        let links = [(0, 1), (1, 0)];
        cluster.blocked = links.into();
        cluster.request(1, json!({"type": "send", "key": "7", "msg": 1}));
        cluster.advance(Duration::from_secs(10));
        cluster.restart(0);
        for _ in 0..rng.below(600) {
            cluster.blocked = links.into_iter().filter(|_| rng.percent(60)).collect();
            cluster.advance(Duration::from_millis(5));
        }
        cluster.blocked = links.into();
        cluster.advance(Duration::from_secs(5));
        cluster.blocked.clear();
        cluster.advance(Duration::from_secs(20));
        for node in 0..3 {
            let polled = cluster.request(node, json!({"type": "poll", "offsets": {"7": 0}}));
            assert_eq!(polled["msgs"]["7"], json!([[1, 1]]), "n{node}");
        }
    });
}

/// Maelstrom's final phase reads each key from its start, and has time for only about fifty polls.
#[test]
fn one_poll_returns_a_long_log_whole() {
    const MESSAGES: usize = 15_000;
    let mut cluster = NodeCluster::<Kafka>::of(2, Duration::ZERO, Rng::new(1));
    for message in 0..MESSAGES {
        cluster.send(message % 2, json!({"type": "send", "key": "0", "msg": message}));
    }
    cluster.advance(Duration::from_secs(5));
    let reply = cluster.request(0, json!({"type": "poll", "offsets": {"0": 0}}));
    assert_eq!(reply["msgs"]["0"].as_array().map(Vec::len), Some(MESSAGES));
}
