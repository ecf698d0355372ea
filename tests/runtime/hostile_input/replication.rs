//! Tests that every value is either replicated or rejected, even after a node has received invalid gossip.

use std::time::Duration;

use gossip_gloomers::engine::SETTLE;
use gossip_gloomers::nodes::Broadcast;
use gossip_gloomers::wire::{MAX_DEPTH, REQUEST};
use test_support::gossip_meta::{Label, Meta};
use test_support::host::{Host, init, line};
use test_support::protocol::SentMessage;

/// Nodes `n0` and `n1` in a cluster of three.
struct Pair([Host<Broadcast>; 2]);

impl Pair {
    fn new() -> Self {
        let mut pair = Self([Host::new(), Host::new()]);
        for (host, me) in pair.0.iter_mut().zip(["n0", "n1"]) {
            host.deliver(&init("c0", me, &["n0", "n1", "n2"]));
        }
        pair.advance(SETTLE);
        pair
    }

    /// Advances the clock, delivering messages between the two nodes. Returns the number of messages delivered.
    fn advance(&mut self, duration: Duration) -> usize {
        let mut count = 0;
        for _ in 0..duration.as_millis() {
            let step = Duration::from_millis(1);
            for at in 0..2 {
                let other = ["n1", "n0"][at];
                for message in self.0[at].advance(step).iter().filter(|message| message.dest == other) {
                    count += 1;
                    self.deliver(1 - at, message);
                }
            }
        }
        count
    }

    fn deliver(&mut self, to: usize, message: &SentMessage) {
        let (src, dest) = (["n1", "n0"][to], ["n0", "n1"][to]);
        // Replicas respond to gossip only when a timer fires.
        assert!(
            self.0[to]
                .deliver(&line(src, dest, &serde_json::to_string(&message.body).expect("the body is serializable")))
                .is_empty()
        );
    }

    fn broadcast(&mut self, value: &str) -> String {
        let body = format!(r#"{{"type":"broadcast","message":{value},"msg_id":1}}"#);
        self.0[0].deliver(&line("c1", "n0", &body))[0].kind().to_owned()
    }

    fn read(&mut self) -> String {
        let sent = self.0[1].deliver(&line("c2", "n1", r#"{"type":"read","msg_id":1}"#));
        sent[0].body["messages"].to_string()
    }
}

fn nested(depth: usize) -> String {
    "[".repeat(depth) + &"]".repeat(depth)
}

#[test]
fn a_nested_value_is_replicated_up_to_the_depth_limit_and_rejected_beyond_it() {
    let mut pair = Pair::new();
    let (deep, deeper) = (nested(REQUEST.depth), nested(REQUEST.depth + 1));
    assert_eq!(pair.broadcast(&deep), "broadcast_ok");
    assert_eq!(pair.broadcast(&deeper), "error");
    pair.advance(Duration::from_secs(2));
    assert_eq!(pair.read(), format!("[{deep}]"));
}

/// Returns the body of a gossip message with further `fields`, from a sender that started with the pair.
fn gossip(meta: &Meta<'_>, fields: &str) -> String {
    format!(r#"{{"type":"gossip","at":{},"meta":"{meta}",{fields}}}"#, 1_763_838_000_000_000 + meta.age)
}

#[test]
fn an_absurd_period_in_a_message_does_not_silence_a_follower() {
    let mut pair = Pair::new();
    pair.advance(Duration::from_secs(1));
    let forever = Meta { age: 9_000_000, next: Some([u64::MAX; 2]), ..Meta::default() };
    let from_hub = gossip(&forever, r#""follows":0"#);
    pair.0[1].deliver(&line("n0", "n1", &from_hub));
    let sent = pair.0[1].deliver(&line("c1", "n1", r#"{"type":"broadcast","message":7,"msg_id":1}"#));
    assert_eq!(sent[0].kind(), "broadcast_ok");
    pair.advance(Duration::from_secs(5));
    let sent = pair.0[0].deliver(&line("c2", "n0", r#"{"type":"read","msg_id":1}"#));
    assert_eq!(sent[0].body["messages"].to_string(), "[7]");
}

#[test]
fn an_invalid_incarnation_does_not_cause_endless_gossip() {
    let mut pair = Pair::new();
    let labels = vec![Label { node: 2, incarnation: i64::MAX, first: 1, count: 1 }].into();
    let body = gossip(&Meta { age: 9_000_000, labels, ..Meta::default() }, r#""follows":0,"ops":[777]"#);
    pair.0[0].deliver(&line("n2", "n0", &body));
    pair.advance(Duration::from_secs(10));
    let sent = pair.advance(Duration::from_secs(10));
    assert!(sent <= 2, "idle nodes should exchange only a liveness check, but sent {sent} messages");
}

#[test]
fn an_impossible_log_range_or_digest_does_not_cause_endless_gossip() {
    for (log, fields) in [([1_000_000_000, 0], r#""follows":0"#), ([0, 1], r#""follows":0,"have":[[1,0,4000000000]]"#)]
    {
        let mut pair = Pair::new();
        let body = gossip(&Meta { age: 1_000, log: Some(log), ..Meta::default() }, fields);
        pair.0[0].deliver(&line("n1", "n0", &body));
        pair.advance(Duration::from_secs(30));
        let sent = pair.advance(Duration::from_secs(10));
        assert!(sent <= 2, "{sent} messages were sent after {body}");
    }
}

#[test]
fn operations_after_a_gap_are_forwarded_even_at_the_maximum_nesting_depth() {
    let mut pair = Pair::new();
    // Operations 1 and 3 are never sent, which leaves gaps in the sequence.
    let deepest = nested(MAX_DEPTH - 3);
    let labels = [2, 4].map(|first| Label { node: 2, incarnation: 0, first, count: 1 });
    let meta = Meta { age: 9_000_000, log: Some([0, 2]), labels: labels[..].into(), ..Meta::default() };
    let ops = gossip(&meta, &format!(r#""ops":[{deepest},7]"#));
    pair.0[0].deliver(&line("n2", "n0", &ops));
    pair.advance(Duration::from_secs(20));
    assert_eq!(pair.0[1].engine.counters().unreadable, 0);
    assert_eq!(pair.read(), format!("[{deepest},7]"));
}
