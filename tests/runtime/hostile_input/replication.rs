//! Tests that every value is either replicated or rejected, even after a node has received invalid gossip.

use std::time::Duration;

use gossip_gloomers::engine::SETTLE;
use gossip_gloomers::nodes::Broadcast;
use gossip_gloomers::wire::{MAX_DEPTH, REQUEST};
use serde_json::json;
use test_support::bare_node::EPOCH;
use test_support::cluster::{NodeCluster, links};
use test_support::gossip_meta::{Label, Meta};
use test_support::host::{Host, line};
use test_support::protocol::SentMessage;

/// Returns a cluster of three in which only `n0` and `n1` are running.
fn pair() -> NodeCluster<Broadcast> {
    let mut cluster = NodeCluster::under_maelstrom(3);
    cluster.kill(2);
    cluster.cut_for_good = links(3).filter(|&(_, to)| to == 2).collect();
    cluster.advance(SETTLE);
    cluster
}

/// Advances the clock, and returns the number of messages that `n0` and `n1` exchange in that time.
fn messages_within(pair: &mut NodeCluster<Broadcast>, duration: Duration) -> usize {
    let before = pair.messages - pair.undelivered.len();
    pair.advance(duration);
    pair.messages - pair.undelivered.len() - before
}

fn broadcast(pair: &mut NodeCluster<Broadcast>, node: usize, value: &str) -> String {
    pair.send_text(node, &format!(r#"{{"type":"broadcast","message":{value},"msg_id":1}}"#));
    pair.replies[0]["type"].as_str().expect("a reply has a type").to_owned()
}

fn read(pair: &mut NodeCluster<Broadcast>, node: usize) -> String {
    pair.request(node, json!({"type": "read"}))["messages"].to_string()
}

fn nested(depth: usize) -> String {
    "[".repeat(depth) + &"]".repeat(depth)
}

#[test]
fn a_nested_value_is_replicated_up_to_the_depth_limit_and_rejected_beyond_it() {
    let mut pair = pair();
    let (deep, deeper) = (nested(REQUEST.depth), nested(REQUEST.depth + 1));
    assert_eq!(broadcast(&mut pair, 0, &deep), "broadcast_ok");
    assert_eq!(broadcast(&mut pair, 0, &deeper), "error");
    pair.advance(Duration::from_secs(2));
    assert_eq!(read(&mut pair, 1), format!("[{deep}]"));
}

#[test]
fn a_replica_responds_to_gossip_only_when_a_timer_fires() {
    let mut pair = pair();
    pair.blocked = links(2).collect();
    for value in 0..100 {
        broadcast(&mut pair, value % 2, &value.to_string());
        pair.advance(Duration::from_millis(50));
        let sent = pair.messages;
        for message in std::mem::take(&mut pair.undelivered).iter().filter(|message| message["dest"] != "n2") {
            pair.deliver(usize::from(message["dest"] == "n1"), message.to_string().as_bytes());
        }
        assert_eq!(pair.messages, sent);
    }
    assert!(read(&mut pair, 0).contains("51"), "the replicas must have gossiped");
}

/// Returns the body of a gossip message with further `fields`, from a sender that started with the pair.
fn gossip(meta: &Meta<'_>, fields: &str) -> String {
    format!(r#"{{"type":"gossip","at":{},"meta":"{meta}",{fields}}}"#, EPOCH + meta.age)
}

#[test]
fn an_absurd_period_in_a_message_does_not_silence_a_follower() {
    let mut pair = pair();
    pair.advance(Duration::from_secs(1));
    let forever = Meta { age: 9_000_000, next: Some([u64::MAX; 2]), ..Meta::default() };
    let from_hub = gossip(&forever, r#""follows":0"#);
    pair.deliver(1, line("n0", "n1", &from_hub).as_bytes());
    assert_eq!(broadcast(&mut pair, 1, "7"), "broadcast_ok");
    pair.advance(Duration::from_secs(5));
    assert_eq!(read(&mut pair, 0), "[7]");
}

#[test]
fn an_invalid_incarnation_does_not_cause_endless_gossip() {
    let mut pair = pair();
    let labels = vec![Label { node: 2, incarnation: i64::MAX, first: 1, count: 1 }].into();
    let body = gossip(&Meta { age: 9_000_000, labels, ..Meta::default() }, r#""follows":0,"ops":[777]"#);
    pair.deliver(0, line("n2", "n0", &body).as_bytes());
    pair.advance(Duration::from_secs(10));
    let sent = messages_within(&mut pair, Duration::from_secs(10));
    assert!(sent <= 2, "idle nodes should exchange only a liveness check, but sent {sent} messages");
}

#[test]
fn an_impossible_log_range_or_digest_does_not_cause_endless_gossip() {
    for (log, fields) in [([1_000_000_000, 0], r#""follows":0"#), ([0, 1], r#""follows":0,"have":[[1,0,4000000000]]"#)]
    {
        let mut pair = pair();
        let body = gossip(&Meta { age: 1_000, log: Some(log), ..Meta::default() }, fields);
        pair.deliver(0, line("n1", "n0", &body).as_bytes());
        pair.advance(Duration::from_secs(30));
        let sent = messages_within(&mut pair, Duration::from_secs(10));
        assert!(sent <= 2, "{sent} messages were sent after {body}");
    }
}

#[test]
fn operations_after_a_gap_are_forwarded_even_at_the_maximum_nesting_depth() {
    let mut pair = pair();
    // Operations 1 and 3 are never sent, which leaves gaps in the sequence.
    let deepest = nested(MAX_DEPTH - 3);
    let labels = [2, 4].map(|first| Label { node: 2, incarnation: 0, first, count: 1 });
    let meta = Meta { age: 9_000_000, log: Some([0, 2]), labels: labels[..].into(), ..Meta::default() };
    let ops = gossip(&meta, &format!(r#""ops":[{deepest},7]"#));
    pair.deliver(0, line("n2", "n0", &ops).as_bytes());
    pair.advance(Duration::from_secs(20));
    assert_eq!(read(&mut pair, 1), format!("[{deepest},7]"));
}

/// Returns whether one of the `sent` messages carries the value 7 to `node`.
fn has_value_for(node: &str, sent: &[SentMessage]) -> bool {
    sent.iter().any(|message| message.dest == node && message.body.get("ops").is_some_and(|ops| ops == "[7]"))
}

#[test]
fn a_lost_value_is_resent_to_a_node_that_starts_to_follow_without_acknowledging_anything() {
    // The first hub also takes a node for its follower if that node names a parent outside the cluster.
    for parent in [0, 3] {
        let mut hub = Host::<Broadcast>::started();
        let follows = |age, parent| {
            line("n1", "n0", &gossip(&Meta { age, ..Meta::default() }, &format!(r#""follows":{parent}"#)))
        };

        // As a hub of its own, n1 gets the value in a message that has no timeout.
        hub.deliver(&line("c1", "n0", r#"{"type":"broadcast","message":7,"msg_id":1}"#));
        hub.deliver(&follows(1_000, 1));
        assert!((0..200).any(|_| has_value_for("n1", &hub.advance(Duration::from_millis(10)))));

        hub.deliver(&follows(2_000, parent));
        assert!(has_value_for("n1", &hub.advance(Duration::from_secs(5))), "n1 follows {parent}");
    }
}

#[test]
fn a_node_gets_the_values_again_if_a_label_without_operations_says_that_it_has_restarted() {
    let mut hub = Host::<Broadcast>::started();
    hub.deliver(&line("c1", "n0", r#"{"type":"broadcast","message":7,"msg_id":1}"#));
    // The digests come after the hub's first messages, so that the hub has nothing left to wait for.
    hub.advance(Duration::from_millis(10));
    let holds_value = gossip(&Meta { age: 1_000, ..Meta::default() }, r#""follows":0,"have":[[0,0,2]]"#);
    for node in ["n1", "n2"] {
        hub.deliver(&line(node, "n0", &holds_value));
    }
    assert!(!has_value_for("n2", &hub.advance(Duration::from_secs(5))));

    let labels = vec![Label { node: 2, incarnation: 1, first: 1, count: 1 }].into();
    hub.deliver(&line("n1", "n0", &gossip(&Meta { age: 2_000, labels, ..Meta::default() }, r#""ops":[]"#)));
    assert!(has_value_for("n2", &hub.advance(Duration::from_secs(1))));
}
