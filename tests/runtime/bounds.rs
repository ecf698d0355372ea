//! Tests each built-in node, in a two-node cluster, with values close to the size and depth limits. A value that one
//! node accepts must be readable at the other. A rejected value must produce a definite error and have no effect.

mod growth;
mod memory;
mod pair;

use std::time::Duration;

use gossip_gloomers::node::Node;
use gossip_gloomers::nodes::{Broadcast, Echo, GSet, Kafka, LinKv, ListAppend, Txn};
use gossip_gloomers::wire::{MAX_LINE, REQUEST};
use memchr::memmem::find;
use pair::{Pair, normalize};
use proptest::prelude::*;

/// An upper bound on the size of a line excluding its value, in bytes.
const ENVELOPE: usize = 300;

/// Describes a test value by its shape and either its approximate size in bytes or its nesting depth.
#[derive(Debug, Clone)]
enum Value {
    Letters(usize),
    /// A string of escaped quotes, each of which takes two bytes.
    Quotes(usize),
    /// An array of numbers that become longer when the node serializes them.
    Expanding(usize),
    Nested(usize),
}

impl Value {
    fn text(&self) -> String {
        match self {
            Self::Letters(bytes) => format!("\"{}\"", "x".repeat(bytes - 2)),
            Self::Quotes(bytes) => format!("\"{}\"", "\\\"".repeat(bytes / 2 - 1)),
            Self::Expanding(bytes) => format!("[{}1]", "1e15,".repeat(bytes / 5)),
            Self::Nested(depth) => "[".repeat(*depth) + &"]".repeat(*depth),
        }
    }
}

/// Generates values just below and above each limit.
fn value() -> impl Strategy<Value = Value> {
    let near = |bytes: usize, above: usize| bytes - 400..=bytes + above;
    let bytes = prop_oneof![
        4 => near(REQUEST.bytes, 400),
        1 => Just(20_000_000),
        1 => near(MAX_LINE - ENVELOPE, 0),
    ];
    prop_oneof![
        4 => bytes.clone().prop_map(Value::Letters),
        1 => bytes.prop_map(Value::Quotes),
        // The four bytes of `1e15` are serialized as eighteen.
        1 => near(REQUEST.bytes / 19 * 5, 400).prop_map(Value::Expanding),
        3 => (REQUEST.depth - 6..=120).prop_map(Value::Nested),
    ]
}

/// Returns whether a reply is one of the definite errors used for requests that exceed a limit.
fn is_rejection(kind: &str, body: &[u8]) -> bool {
    kind == "error" && [11, 12, 14].iter().any(|code| find(body, format!("\"code\":{code},").as_bytes()).is_some())
}

/// Writes `value` at n0 with the request that `write` builds, and then checks the result at n1 with `read`.
fn check<N: Node<Options: Copy + Default>>(value: &Value, write: impl Fn(&str) -> String, read: &str) {
    let mut pair = Pair::<N>::new();
    let before = [0, 1].map(|node| pair.request(node, read));
    let sent = value.text();
    let (kind, body) = pair.request(0, &write(&sent));
    pair.0.advance(Duration::from_secs(3));
    if is_rejection(&kind, &body) {
        assert!(
            find(&body, b"16 MiB").or_else(|| find(&body, b"100 levels")).is_some(),
            "the error does not mention the limit: {kind}"
        );
        let after = [0, 1].map(|node| pair.request(node, read));
        assert!(after == before, "a rejected write took effect");
    } else {
        assert!(kind.ends_with("_ok"), "{value:?}: {kind}, {:.300}", String::from_utf8_lossy(&body));
        let (kind, found) = pair.request(1, read);
        assert!(
            find(&found, &normalize(&sent)).is_some(),
            "{value:?} was not read back: {kind}, {} bytes",
            found.len()
        );
    }
    // The node must still be responsive.
    assert!(pair.request(0, read).0.ends_with("_ok") || pair.request(0, read).0 == "error");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow: copies many MiB; run by .ci/thorough"]
    fn a_broadcast_value_is_readable_everywhere_or_rejected(value in value()) {
        check::<Broadcast>(&value, |text| format!(r#""type":"broadcast","message":{text}"#), r#""type":"read""#);
        check::<GSet>(&value, |text| format!(r#""type":"add","element":{text}"#), r#""type":"read""#);
    }

    #[test]
    #[ignore = "slow: copies many MiB; run by .ci/thorough"]
    fn a_kafka_message_is_readable_everywhere_or_rejected(value in value()) {
        let write = |text: &str| format!(r#""type":"send","key":"k","msg":{text}"#);
        check::<Kafka>(&value, write, r#""type":"poll","offsets":{"k":0}"#);
    }

    #[test]
    #[ignore = "slow: copies many MiB; run by .ci/thorough"]
    fn a_committed_offset_is_listed_everywhere_or_rejected(bytes in REQUEST.bytes - 100..REQUEST.bytes + 100) {
        for bytes in [bytes, 20_000_000] {
            let key = Value::Letters(bytes).text();
            let write = |key: &str| format!(r#""type":"commit_offsets","offsets":{{"j":3,{key}:7}}"#);
            let read = format!(r#""type":"list_committed_offsets","keys":["j",{key}]"#);
            check::<Kafka>(&Value::Letters(bytes), write, &read);
        }
    }

    #[test]
    #[ignore = "slow: copies many MiB; run by .ci/thorough"]
    fn a_list_append_is_readable_everywhere_or_rejected(value in value()) {
        let write = |text: &str| format!(r#""type":"txn","txn":[["append",2,1],["append",1,{text}]]"#);
        check::<ListAppend>(&value, write, r#""type":"txn","txn":[["r",1,null],["r",2,null]]"#);
    }

    #[test]
    #[ignore = "slow: copies many MiB; run by .ci/thorough"]
    fn a_lin_kv_write_is_readable_everywhere_or_rejected(value in value()) {
        let write = |text: &str| format!(r#""type":"write","key":1,"value":{text}"#);
        check::<LinKv>(&value, write, r#""type":"read","key":1"#);
    }

    #[test]
    #[ignore = "slow: copies many MiB; run by .ci/thorough"]
    fn an_echo_succeeds_or_returns_an_indefinite_error(value in value()) {
        let mut pair = Pair::<Echo>::new();
        let (kind, body) = pair.request(0, &format!(r#""type":"echo","echo":{}"#, value.text()));
        prop_assert!(kind == "echo_ok" || find(&body, b"\"code\":13,").is_some(), "{}", kind);
        prop_assert!(kind != "echo_ok" || find(&body, &normalize(&value.text())).is_some());
    }
}

proptest! {
    // Each case takes several seconds.
    #![proptest_config(ProptestConfig { cases: 2, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow: copies many MiB; run by .ci/thorough"]
    fn a_register_write_is_readable_everywhere_or_rejected(value in value()) {
        let write = |text: &str| format!(r#""type":"txn","txn":[["w",2,1],["w",1,{text}]]"#);
        check::<Txn>(&value, write, r#""type":"txn","txn":[["r",1,null],["r",2,null]]"#);
        let write = |text: &str| format!(r#""type":"txn","txn":[["w",{text},1]]"#);
        check::<Txn>(&value, write, &format!(r#""type":"txn","txn":[["r",{},null]]"#, value.text()));
    }
}
