//! Tests nodes with invalid input. A node must never panic, exit, or print a line that Maelstrom would reject.
//!
//! After the invalid input, each test checks that the node still replies to a valid request.

mod generators;
mod quoting;
mod replication;

use std::time::Duration;

use test_support::corpus::corpus;
use test_support::host::{Host, init, line};
use test_support::protocol::{self, SentMessage, assert_addressed, is_valid_reply};

use generators::{gossip, json, request, source};
use gossip_gloomers::node::Node;
use gossip_gloomers::nodes::{Broadcast, Echo, UniqueIds};
use proptest::prelude::*;
use serde_json::Value;

/// A node, together with a valid request that it must reply to after any input.
struct NodeUnderTest<N: Node> {
    host: Host<N>,
    valid: &'static str,
    request_count: i64,
}

impl<N: Node<Options: Default>> NodeUnderTest<N> {
    fn new(valid: &'static str) -> Self {
        Self { host: Host::started(), valid, request_count: 0 }
    }

    fn feed(&mut self, lines: &[u8]) -> Vec<SentMessage> {
        let mut sent = self.host.deliver_bytes(lines);
        sent.extend(self.host.advance(Duration::from_millis(3)));
        assert_addressed(&sent);
        sent
    }

    /// # Panics
    /// If the node does not reply correctly to the valid request.
    fn assert_responsive(&mut self) {
        self.request_count += 1;
        let body = format!(r#"{{"msg_id":{},{}}}"#, self.request_count, self.valid);
        let request: Value = serde_json::from_str(&body).expect("the request is valid JSON");
        let sent = self.host.deliver(&line("c99", "n0", &body));
        assert!(sent.len() == 1 && sent[0].dest == "c99" && is_valid_reply(&request, &sent[0]), "{sent:?}");
    }
}

/// Returns an echo node, a unique-ids node and a broadcast node.
fn nodes_under_test() -> (NodeUnderTest<Echo>, NodeUnderTest<UniqueIds>, NodeUnderTest<Broadcast>) {
    (
        NodeUnderTest::new(r#""type":"echo","echo":{"a":[1,"b"]}"#),
        NodeUnderTest::new(r#""type":"generate""#),
        NodeUnderTest::new(r#""type":"read""#),
    )
}

/// Feeds each part to every node, and asserts after each part that the node is still responsive.
fn assert_survived(parts: &[Vec<u8>]) {
    let (mut echo, mut ids, mut broadcast) = nodes_under_test();
    for part in parts {
        echo.feed(part);
        echo.assert_responsive();
        ids.feed(part);
        ids.assert_responsive();
        broadcast.feed(part);
        broadcast.assert_responsive();
    }
    broadcast.host.advance(Duration::from_secs(60));
    broadcast.assert_responsive();
}

#[test]
fn a_node_survives_every_bad_line() {
    assert_survived(&corpus());
}

#[test]
fn a_node_survives_bad_lines_with_either_line_ending() {
    let ended: Vec<_> = corpus().into_iter().map(|line| [line.as_slice(), b"\r\n"].concat()).collect();
    assert_survived(&ended);
    assert_survived(&[ended.concat()]);
}

#[test]
fn a_node_survives_bad_lines_before_init() {
    for bad in corpus() {
        let mut host = Host::<Broadcast>::new();
        let sent = host.deliver_bytes(&bad);
        assert!(sent.iter().all(|reply| ["init_ok", "error"].contains(&reply.kind())), "{sent:?}");
        host.deliver(&init("c0", "n0", &["n0", "n1", "n2"]));
        let mut sent = host.deliver(&line("c99", "n0", r#"{"type":"read","msg_id":1}"#));
        sent.retain(|message| message.dest == "c99");
        assert_eq!(sent.iter().map(SentMessage::kind).collect::<Vec<_>>(), ["read_ok"]);
    }
}

#[test]
fn very_long_strings_are_echoed_intact() {
    let (mut echo, _, mut broadcast) = nodes_under_test();
    for filler in ["x", "\\n", "\u{e9}", "\\u00e9"] {
        let giant = filler.repeat(10_000_000 / filler.len());
        let sent = echo.feed(line("c1", "n0", &format!(r#"{{"type":"echo","msg_id":1,"echo":"{giant}"}}"#)).as_bytes());
        let expected: String = serde_json::from_str(&format!("\"{giant}\"")).expect("the text is a valid JSON string");
        assert_eq!(sent[0].body["echo"].as_str().map(str::len), Some(expected.len()));
        assert!(sent[0].body["echo"] == *expected, "the echo of {filler:?} differs");
        echo.assert_responsive();
        broadcast.feed(line("c1", "n0", &format!(r#"{{"type":"{giant}","msg_id":1}}"#)).as_bytes());
        broadcast.feed(line(&giant, "n0", r#"{"type":"read","msg_id":1}"#).as_bytes());
        broadcast.assert_responsive();
    }
}

#[test]
fn values_are_echoed_unchanged() {
    let (mut echo, ..) = nodes_under_test();
    for value in [
        "-0.0",
        "5e-324",
        "1.7976931348623157e308",
        "-9223372036854775808",
        "18446744073709551615",
        r#""\u0000\u001f\"\\/""#,
    ] {
        let sent = echo.feed(line("c1", "n0", &format!(r#"{{"type":"echo","msg_id":1,"echo":{value}}}"#)).as_bytes());
        let number = |value: &Value| value.to_string().parse::<f64>().ok();
        let expected: Value = serde_json::from_str(value).expect("the value is valid JSON");
        let echoed = &sent[0].body["echo"];
        assert!(
            *echoed == expected || number(echoed).is_some_and(|echoed| Some(echoed) == number(&expected)),
            "{value}: {echoed}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_node_survives_any_bytes(lines in prop::collection::vec(any::<u8>(), 0..2000)) {
        assert_survived(&[lines]);
    }

    #[test]
    fn a_node_survives_any_json(lines in prop::collection::vec(json(), 0..20)) {
        assert_survived(&[lines.join("\n").as_bytes().to_vec()]);
    }

    #[test]
    fn a_node_survives_any_request(lines in prop::collection::vec((source(), request()), 0..20)) {
        let lines: String = lines.iter().map(|(src, body)| line(src, "n0", body)).collect();
        assert_survived(&[lines.as_bytes().to_vec()]);
    }

    #[test]
    fn a_node_survives_messages_with_corrupted_bytes(
        body in prop_oneof![request(), gossip()],
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
    ) {
        let mut line = line("n1", "n0", &body).into_bytes();
        for (at, byte) in changes {
            let at = at.index(line.len());
            line[at] = byte;
        }
        assert_survived(&[line]);
    }

    #[test]
    fn a_replica_survives_invalid_values_in_every_field(
        messages in prop::collection::vec((source(), gossip(), 0..700_u64, any::<bool>()), 1..40),
    ) {
        let mut node = NodeUnderTest::<Broadcast>::new(r#""type":"read""#);
        for (number, (src, body, pause_ms, broadcasts)) in messages.into_iter().enumerate() {
            node.feed(line(src, "n0", &body).as_bytes());
            if broadcasts {
                let body = format!(r#"{{"type":"broadcast","message":{number},"msg_id":1}}"#);
                node.feed(line("c3", "n0", &body).as_bytes());
            }
            let sent = node.host.advance(Duration::from_millis(pause_ms));
            assert_addressed(&sent);
        }
        node.assert_responsive();
        node.host.advance(Duration::from_secs(20));
        node.assert_responsive();
    }
}

#[test]
fn the_test_parser_rejects_what_maelstrom_rejects() {
    for bad in [
        "",
        "x",
        "[]",
        "7",
        "{}",
        r#"{"src":"n0","body":{"type":"x"}}"#,
        r#"{"src":"n0","dest":7,"body":{"type":"x"}}"#,
        r#"{"src":"n0","dest":"c1","body":7}"#,
        r#"{"src":"n0","dest":"c1","extra":1,"body":{"type":"x"}}"#,
        r#"{"src":"n0","dest":"c1","body":{"type":"x","type":"y"}}"#,
        r#"{"src":"n0","dest":"c1","body":{"type":"x"}} {}"#,
        r#"{"src":"n0","dest":"c1","body":{"type":"x","in_reply_to":1.0}}"#,
        "{\"src\":\"n0\",\"dest\":\"c1\",\"body\":{\"type\":\"\t\"}}",
    ] {
        assert!(protocol::message(bad).is_err(), "{bad}");
    }
    let valid = protocol::message(r#"{"src":"n0","dest":"c1","body":{"type":"x","in_reply_to":1}}"#);
    assert_eq!(valid.map(|message| message.integer("in_reply_to")), Ok(Some(1)));
}
