//! Tests both sides of the limits that only a running node shows. The unit tests of gossip cover the other limits.

use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::kafka::Kafka;
use gossip_gloomers::time::Time;
use gossip_gloomers::wire::{REQUEST, TooLarge};
use serde_json::Value;
use test_support::cluster::NodeCluster;
use test_support::rng::Rng;

use crate::network::{Cluster, Network};

const MICROSECOND: Duration = Duration::from_micros(1);

/// Returns two nodes that have settled at an uptime of 500 ms, but have sent nothing yet.
fn settled_pair() -> Cluster {
    let mut cluster = Cluster::new(2, Network::constant(Duration::from_millis(100)), Settings::default(), Rng::new(1));
    cluster.advance(Duration::from_millis(600));
    cluster
}

#[test]
fn two_messages_to_a_peer_are_a_millisecond_apart() {
    let mut cluster = settled_pair();
    // Each call takes a microsecond, and a follower without slots sends as soon as it may.
    cluster.append(1);
    cluster.append(1);
    cluster.advance(MICROSECOND * 997);
    assert_eq!(cluster.oracle.messages, 1, "after 999 microseconds");
    cluster.advance(MICROSECOND);
    assert_eq!(cluster.oracle.messages, 2, "after a millisecond");
}

#[test]
fn a_node_that_hears_nothing_is_bootstrapped_half_a_second_after_it_has_settled() {
    let cluster = settled_pair();
    let log = &cluster.recording(1).expect("the node is running").log;
    let timeout = Time::from_millis(1000);
    assert_eq!([timeout - MICROSECOND, timeout].map(|now| log.is_bootstrapped(now)), [false, true]);
}

/// Sends a request with these fields to a new kafka node, and returns the text of the error, if the reply is one.
fn kafka_error(fields: &str) -> Option<String> {
    let mut cluster = NodeCluster::<Kafka>::of(1, Duration::ZERO, Rng::new(1));
    let line = [r#"{"src":"c1","dest":"n0","body":{"msg_id":1,"#, fields, "}}\n"].concat();
    cluster.replies.clear();
    cluster.deliver(0, line.as_bytes());
    let reply = cluster.replies.pop().expect("the node replies at once");
    reply.get("text").and_then(Value::as_str).map(str::to_owned)
}

#[test]
fn kafka_accepts_a_message_exactly_if_it_fits_into_an_operation_with_the_largest_clock() {
    let longest = REQUEST.bytes - format!(r#"["k",{},""]"#, u64::MAX).len();
    let send = |letters| kafka_error(&format!(r#""type":"send","key":"k","msg":"{}""#, "x".repeat(letters)));
    assert_eq!(send(longest), None);
    assert_eq!(send(longest + 1).as_deref(), Some(TooLarge::Long.message()));
}

#[test]
fn kafka_accepts_a_message_exactly_if_its_operation_is_not_nested_too_deeply() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    let send = |depth| kafka_error(&format!(r#""type":"send","key":"k","msg":{}"#, nested(depth)));
    // The operation is an array around the message.
    assert_eq!(send(REQUEST.depth - 1), None);
    assert_eq!(send(REQUEST.depth).as_deref(), Some(TooLarge::Deep.message()));
}
