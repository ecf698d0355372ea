//! The logs of the kafka node: no poll skips or reorders messages, and all nodes converge.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::Kafka;
use serde_json::{Value, json};

use crate::replicas::cluster::NodeCluster;
use crate::replicas::rng::{Rng, each_seed};

const KEYS: [&str; 3] = ["0", "7", "a \"key\""];

/// A consumer at one node, and the messages that it has read.
struct Consumer {
    node: usize,
    read: BTreeMap<&'static str, Vec<(u64, u64)>>,
}

impl Consumer {
    fn poll(&mut self, cluster: &mut NodeCluster<Kafka>) {
        let next = |key| self.read.get(key).and_then(|read| read.last()).map_or(0, |(offset, _)| offset + 1);
        let offsets: Value = KEYS.iter().map(|key| ((*key).to_owned(), json!(next(key)))).collect();
        let reply = cluster.ask(self.node, json!({"type": "poll", "offsets": offsets}));
        assert_eq!(reply["type"], "poll_ok");
        for key in KEYS {
            let read = self.read.entry(key).or_default();
            for pair in reply["msgs"][key].as_array().into_iter().flatten() {
                let pair = (pair[0].as_u64().expect("an offset"), pair[1].as_u64().expect("a message"));
                assert!(read.last().is_none_or(|last| last.0 < pair.0), "{pair:?} after {:?}", read.last());
                read.push(pair);
            }
        }
    }
}

/// What goes wrong while messages are sent.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Nothing,
    Partitions,
    Losses,
    /// Some messages are so large that what a node sends to another takes several.
    LargeMessages,
}

fn try_logs(seed: u64, fault: Fault) {
    let mut rng = Rng::new(seed);
    let nodes = rng.one_of(&[1, 2, 2, 3, 5]);
    let latency = Duration::from_millis(rng.one_of(&[0, 1, 20, 100]));
    let mut cluster = NodeCluster::<Kafka>::of(nodes, latency, Rng::new(!seed));
    let mut consumers: Vec<_> = (0..nodes).map(|node| Consumer { node, read: BTreeMap::new() }).collect();
    let mut sent: BTreeMap<&str, BTreeSet<(u64, u64)>> = BTreeMap::new();
    for message in 0..150 {
        cluster.pass(rng.up_to(Duration::from_millis(60)));
        match fault {
            Fault::Partitions if rng.percent(4) => cluster.partition(&mut rng),
            Fault::Losses if rng.percent(20) => cluster.lose(|_| true),
            Fault::LargeMessages if rng.percent(20) => {
                cluster.ask(rng.index(nodes), json!({"type": "send", "key": "large", "msg": "x".repeat(300_000)}));
            }
            Fault::Nothing | Fault::Partitions | Fault::Losses | Fault::LargeMessages => {}
        }
        let node = rng.index(nodes);
        if rng.percent(60) {
            let key = rng.one_of(&KEYS);
            let reply = cluster.ask(node, json!({"type": "send", "key": key, "msg": message}));
            let offset = reply["offset"].as_u64().expect("an offset");
            assert!(sent.entry(key).or_default().insert((offset, message)), "offset {offset} of {key} is given twice");
        } else {
            consumers[node].poll(&mut cluster);
        }
    }
    cluster.cut.clear();
    cluster.pass(Duration::from_secs(12));
    for consumer in &mut consumers {
        consumer.poll(&mut cluster);
        for key in KEYS {
            let all: Vec<_> = sent.get(key).into_iter().flatten().copied().collect();
            let read = consumer.read.get(key).cloned().unwrap_or_default();
            assert_eq!(read, all, "n{} reads everything of {key} once, in order", consumer.node);
        }
    }
}

#[test]
fn no_poll_skips_or_reorders_and_all_nodes_converge() {
    each_seed("no_poll_skips_or_reorders_and_all_nodes_converge", 60, |seed| try_logs(seed, Fault::Nothing));
}

#[test]
fn logs_are_complete_after_a_partition() {
    each_seed("logs_are_complete_after_a_partition", 60, |seed| try_logs(seed, Fault::Partitions));
}

#[test]
fn logs_are_complete_although_messages_are_lost() {
    each_seed("logs_are_complete_although_messages_are_lost", 200, |seed| try_logs(seed, Fault::Losses));
}

#[test]
fn logs_are_complete_although_some_messages_are_sent_in_parts() {
    each_seed("logs_are_complete_although_some_messages_are_sent_in_parts", 10, |seed| {
        try_logs(seed, Fault::LargeMessages);
    });
}

#[test]
fn in_direct_mode_every_node_shows_all_messages() {
    let settings = Settings { max_staleness: Some(Duration::ZERO) };
    let mut cluster = NodeCluster::<Kafka>::starting(3, Duration::from_millis(20), settings, Rng::new(1));
    for message in 0..9 {
        cluster.ask(message % 3, json!({"type": "send", "key": "0", "msg": message}));
    }
    cluster.pass(Duration::from_secs(8));
    for node in 0..3 {
        let reply = cluster.ask(node, json!({"type": "poll", "offsets": {"0": 0}}));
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
            let reply = cluster.ask(rng.index(3), json!({"type": "send", "key": "0", "msg": message}));
            assert!(offsets.insert(reply["offset"].as_u64().expect("an offset")), "{reply}");
            if message % 10 == 9 {
                // By then no message is held by only one process.
                cluster.pass(Duration::from_secs(1));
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
        let (node, deaf) = (rng.index(nodes), rng.index(nodes));
        let mut offsets = BTreeSet::new();
        for message in 0..5 {
            let reply = cluster.ask(node, json!({"type": "send", "key": "0", "msg": message}));
            offsets.insert(reply["offset"].as_u64().expect("an offset"));
        }
        cluster.pass(Duration::from_secs(1));
        // One of the others is unreachable, or all of them are.
        let is_cut = |other: &usize| *other != node && (deaf == node || deaf == *other);
        let cut = (0..nodes).filter(is_cut).flat_map(|other| [(node, other), (other, node)]);
        cluster.cut = cut.collect();
        cluster.restart(node);
        cluster.send(node, json!({"type": "send", "key": "0", "msg": 7}));
        if deaf == node || nodes == 2 {
            assert_eq!(cluster.reply_within(Duration::from_secs(3)), None, "it has received nothing");
        }
        cluster.cut.clear();
        let reply = cluster.ask(node, json!({"type": "send", "key": "0", "msg": 8}));
        let offset = reply["offset"].as_u64().expect("an offset");
        assert!(offset > *offsets.last().expect("some"), "{offset} after {offsets:?}");
    });
}

#[test]
fn a_restarted_node_shows_what_others_had_found_to_be_stable_before_lin_kv_answered_it() {
    let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(10), Rng::new(1));
    for message in 0..5 {
        cluster.ask(0, json!({"type": "send", "key": "0", "msg": message}));
    }
    cluster.pass(Duration::from_secs(2));
    cluster.lin_kv_delay = Duration::from_secs(1);
    cluster.restart(2);
    cluster.pass(Duration::from_secs(5));
    let poll = json!({"type": "poll", "offsets": {"0": 0}});
    let expected = cluster.ask(0, poll.clone());
    assert_eq!(expected["msgs"]["0"].as_array().map(Vec::len), Some(5));
    assert_eq!(cluster.ask(2, poll), expected);
}

/// Why a restarted node waits for every other: the one that is missing may be the only one to know an offset.
#[test]
fn an_offset_that_only_an_unreachable_node_knows_is_not_assigned_again() {
    let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(10), Rng::new(1));
    let alone =
        |node: usize| (0..3).filter(move |other| *other != node).flat_map(move |other| [(node, other), (other, node)]);
    cluster.cut = alone(1).collect();
    let known = cluster.ask(0, json!({"type": "send", "key": "0", "msg": 1}))["offset"].as_u64();
    cluster.pass(Duration::from_secs(1));
    // Now n2 knows it. Of those that n0 reaches after its restart, nobody does.
    cluster.cut = alone(2).collect();
    cluster.restart(0);
    cluster.send(0, json!({"type": "send", "key": "0", "msg": 2}));
    assert_eq!(cluster.reply_within(Duration::from_secs(20)), None);
    cluster.cut.clear();
    let reply = cluster.ask(0, json!({"type": "send", "key": "0", "msg": 3}));
    assert!(reply["offset"].as_u64() > known, "{reply} after {known:?}");
}

#[test]
fn a_node_in_its_first_incarnation_assigns_offsets_without_its_peers() {
    let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(10), Rng::new(1));
    cluster.cut = (0..3).flat_map(|from| (0..3).map(move |to| (from, to))).collect();
    for node in 0..3 {
        let reply = cluster.ask(node, json!({"type": "send", "key": "0", "msg": node}));
        assert_eq!(reply["type"], "send_ok");
    }
}

#[test]
fn commits_never_go_back_and_reach_all_nodes() {
    let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(10), Rng::new(1));
    for offset in [5, 3] {
        let reply = cluster.ask(1, json!({"type": "commit_offsets", "offsets": {"0": offset, "1": 2}}));
        assert_eq!(reply["type"], "commit_offsets_ok");
    }
    cluster.pass(Duration::from_secs(1));
    let reply = cluster.ask(2, json!({"type": "list_committed_offsets", "keys": ["0", "1", "2"]}));
    assert_eq!(reply["offsets"], json!({"0": 5, "1": 2}));
}

#[test]
fn a_node_that_could_not_hear_what_is_stable_learns_of_it_after_the_heal() {
    for begins in (0..2000).step_by(50) {
        let mut cluster = NodeCluster::<Kafka>::of(3, Duration::from_millis(100), Rng::new(begins));
        for node in 0..3 {
            cluster.ask(node, json!({"type": "send", "key": "7", "msg": node}));
        }
        cluster.pass(Duration::from_millis(begins));
        cluster.cut = [(0, 2), (1, 2)].into();
        cluster.pass(Duration::from_secs(10));
        cluster.cut.clear();
        cluster.pass(Duration::from_secs(3));
        let polled = cluster.ask(2, json!({"type": "poll", "offsets": {"7": 0}}));
        let messages = polled["msgs"]["7"].as_array().map_or(0, Vec::len);
        assert_eq!(messages, 3, "cut off after {begins} ms: {polled}");
    }
}
