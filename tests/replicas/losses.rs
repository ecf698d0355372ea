//! Tests that everything a peer needs is retransmitted until it is acknowledged, no matter which message is dropped and
//! even if no further operations follow.

use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::{Broadcast, Kafka};
use serde_json::{Value, json};
use test_support::bare_node::{BareNode, EPOCH, init};
use test_support::cluster::{NodeCluster, Predicate};
use test_support::gossip_meta::{Ack, Label, Meta};
use test_support::host::{Host, line};
use test_support::rng::Rng;

use crate::recording_node::RecordingNode;
use crate::seeds::each_seed;

/// Enough time for a dropped message to be retransmitted.
const REPAIR_TIME: Duration = Duration::from_secs(8);

/// Appends a few messages to a log while dropping the first gossip message that matches `should_drop`. Asserts that all
/// nodes eventually return the same log.
fn check_log(seed: u64, should_drop: impl FnMut(&Value) -> bool + 'static) -> NodeCluster<Kafka> {
    let mut rng = Rng::new(seed);
    let nodes = rng.one_of(&[2, 3, 4]);
    let latency = Duration::from_millis(rng.one_of(&[0, 10, 100]));
    let mut cluster = NodeCluster::<Kafka>::starting(nodes, latency, Settings::default(), Rng::new(!seed));
    cluster.drop_next(should_drop);
    cluster.advance(rng.up_to(Duration::from_secs(2)));
    for message in 0..=rng.below(4) {
        cluster.send(rng.index(nodes), json!({"type": "send", "key": "0", "msg": message}));
        cluster.advance(rng.up_to(Duration::from_secs(1)));
    }
    cluster.advance(REPAIR_TIME);
    let polls: Vec<_> =
        (0..nodes).map(|node| cluster.request(node, json!({"type": "poll", "offsets": {"0": 0}}))).collect();
    let differing = polls.iter().position(|poll| *poll != polls[0]);
    assert_eq!(differing, None, "n0 returned {}, all polls: {polls:?}, dropped: {:?}", polls[0], cluster.dropped);
    assert!(polls[0]["msgs"]["0"].is_array(), "n0 returned no messages, dropped: {:?}", cluster.dropped);
    cluster
}

fn carries(body: &Value, list: &str) -> bool {
    body[list].as_array().is_some_and(|list| !list.is_empty())
}

/// Runs a test repeatedly, dropping the first message, then the second, and so on, until a run drops nothing.
fn each_message(mut run_dropping: impl FnMut(Predicate) -> Vec<Value>) {
    for number in 0_u32.. {
        let mut before = 0..number;
        if run_dropping(Box::new(move |_| before.next().is_none())).is_empty() {
            break;
        }
    }
}

#[test]
fn a_lost_message_with_only_stable_operations_is_retransmitted() {
    let mut lost = 0;
    each_seed("a_lost_message_with_only_stable_operations_is_retransmitted", 200, |seed| {
        let cluster = check_log(seed, |body| carries(body, "stable") && !carries(body, "ops"));
        lost += cluster.dropped.len();
    });
    assert!(lost > 0, "no message matched, so none was dropped");
}

#[test]
fn all_nodes_converge_whichever_message_is_lost() {
    each_seed("all_nodes_converge_whichever_message_is_lost", 40, |seed| {
        each_message(|should_drop| check_log(seed, should_drop).dropped);
    });
}

/// Heals a partition while all nodes are idle, and drops the next gossip message that matches `should_drop`. Asserts
/// that later broadcasts reach all nodes in one hop.
fn heal(seed: u64, should_drop: impl FnMut(&Value) -> bool + 'static) -> NodeCluster<Broadcast> {
    let mut rng = Rng::new(seed);
    let nodes = rng.one_of(&[3, 4, 5]);
    let latency = Duration::from_millis(rng.one_of(&[1, 10, 100]));
    let settings = Settings { max_staleness: Some(Duration::ZERO) };
    let mut cluster = NodeCluster::<Broadcast>::starting(nodes, latency, settings, Rng::new(!seed));

    let alone = rng.index(nodes);
    let others = (0..nodes).filter(|node| *node != alone);
    cluster.blocked = others.flat_map(|node| [(node, alone), (alone, node)]).collect();
    for node in 0..nodes {
        cluster.request(node, json!({"type": "broadcast", "message": node}));
    }
    cluster.advance(REPAIR_TIME + rng.up_to(Duration::from_secs(2)));

    cluster.blocked.clear();
    cluster.drop_next(should_drop);
    cluster.advance(REPAIR_TIME);
    cluster.drop_next(|_| false);

    assert_broadcasts_take_one_hop(&mut cluster, nodes, latency);
    cluster
}

/// Broadcasts a new value at each node, and asserts that all nodes have it after `latency`.
fn assert_broadcasts_take_one_hop(cluster: &mut NodeCluster<Broadcast>, nodes: usize, latency: Duration) {
    for origin in 0..nodes {
        cluster.request(origin, json!({"type": "broadcast", "message": 100 + origin}));
        cluster.advance(latency);
        for node in 0..nodes {
            let read = cluster.request(node, json!({"type": "read"}));
            let values = read["messages"].as_array().expect("the reply contains a list");
            let has_it = values.contains(&json!(100 + origin));
            assert!(has_it, "n{node} is missing the value from n{origin}: {values:?}, dropped: {:?}", cluster.dropped);
        }
    }
}

#[test]
fn direct_mode_resumes_after_a_heal_whichever_message_is_lost() {
    each_seed("direct_mode_resumes_after_a_heal_whichever_message_is_lost", 10, |seed| {
        each_message(|should_drop| heal(seed, should_drop).dropped);
    });
}

#[test]
fn a_node_that_does_not_respond_is_sent_at_most_a_hundred_kilobytes_a_second() {
    const MINUTE: Duration = Duration::from_mins(1);
    let mut node = BareNode::<RecordingNode>::with_options(Settings::default());
    node.feed(init(0, 2).as_bytes());
    let operation = "x".repeat(4_000);
    for _ in 0..100 {
        let body = format!(r#"{{"type":"append","operation":"{operation}"}}"#);
        node.feed(format!(r#"{{"src":"c1","dest":"n0","body":{body}}}"#).as_bytes());
    }
    // Skip the first minute, because the node retries more often while it still considers the peer reachable.
    node.advance(MINUTE, |_| {});
    node.output().clear();
    node.advance(MINUTE, |_| {});
    let sent = node.output().len();
    assert!((3_000_000..7_000_000).contains(&sent), "{sent} bytes in a minute");
}

/// The other follower's operations cause frequent rounds, and the backlog is many times as large as one message.
#[test]
fn frequent_rounds_and_a_long_backlog_do_not_change_the_rate_of_sending_to_a_silent_node() {
    let mut cluster = NodeCluster::<Broadcast>::of(3, Duration::from_millis(10), Rng::new(1));
    cluster.blocked = [(0, 2), (2, 0), (1, 2), (2, 1)].into();
    for index in 0..20 {
        cluster.send(0, json!({"type": "broadcast", "message": format!("{index}{}", "x".repeat(50_000))}));
    }
    cluster.advance(Duration::from_secs(15));

    cluster.undelivered.clear();
    for value in 0..300 {
        cluster.send(1, json!({"type": "broadcast", "message": value}));
        cluster.advance(Duration::from_millis(100));
    }
    let sent: usize = cluster.undelivered.iter().map(|message| message.to_string().len()).sum();
    assert!((2_000_000..3_500_000).contains(&sent), "{sent} bytes in 30 s");
}

#[test]
fn a_hub_repeats_a_lost_round_that_answers_a_digest() {
    // A follower does not retransmit a digest, with or without operations, so the hub cannot leave the timeout to it.
    let label = [Label { node: 1, incarnation: 0, first: 1, count: 1 }];
    for (labels, fields) in [(&label[..], r#""ops":[5],"have":[[1,0,2]]"#), (&[], r#""have":[]"#)] {
        let mut hub = Host::<Broadcast>::new();
        hub.deliver(init(0, 2).trim_end());
        hub.advance(Duration::from_secs(1));
        let from_follower = |meta: Meta<'_>, fields: &str| {
            let at = EPOCH + meta.age;
            line("n1", "n0", &format!(r#"{{"type":"gossip","at":{at},"meta":"{meta}","follows":0,{fields}}}"#))
        };
        hub.deliver(&from_follower(Meta { age: 900_000, ..Meta::default() }, r#""answer":true"#));
        hub.advance(Duration::from_millis(200));
        hub.deliver(&line("c1", "n0", r#"{"type":"broadcast","message":7,"msg_id":1}"#));
        let ack = Some(Ack { incarnation: 0, age: 1_000_000, hold: 0, have: 0 });
        let digest = Meta { age: 1_100_000, ack, log: Some([0, 1]), labels: labels.into(), ..Meta::default() };
        hub.deliver(&from_follower(digest, fields));
        let sent = (0..500).flat_map(|_| hub.advance(Duration::from_millis(10)));
        let attempts = sent.filter(|message| message.body["ops"] == "[7]").count();
        assert!(attempts > 1, "{attempts} attempts after {fields}");
    }
}
