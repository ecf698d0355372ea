//! Tests that the built-in nodes handle the worst lines within the memory that `docs/limits.md` states.

use gossip_gloomers::engine::StateMachine as _;
use gossip_gloomers::gossip::Settings;
use gossip_gloomers::node::Node;
use gossip_gloomers::nodes::{Broadcast, Echo, GCounter, GSet, Kafka, LinKv, ListAppend, PnCounter, Txn, UniqueIds};
use gossip_gloomers::wire::{MAX_LINE, PADDING};
use test_support::allocations::peak_bytes;
use test_support::bare_node::{BareNode, init};

use super::ENVELOPE;

/// The memory that a node may take for each byte of a line: 1.5 GiB for the longest.
const BYTES_PER_BYTE: usize = 24;

/// The length of a line in the fast tests. Buffers grow by doubling, so they are as full as for the longest line.
const SHORTER_LINE: usize = MAX_LINE / 8;

/// A JSON value, as its start, a part that is repeated to fill the line, and its end.
type Shape = [&'static str; 3];

/// Each of these numbers takes 18 bytes when it is written, so they leave the largest buffers behind.
const EXPANDING: Shape = ["[", "1e15,", "1]"];
const DIGITS: Shape = ["[", "1,", "1]"];
const EMPTY_LISTS: Shape = ["[", "[],", "1]"];
const INTEGER_LISTS: Shape = ["[", "[1],", "1]"];
const EQUAL_KEYS: Shape = ["{", r#""":1,"#, r#""":1}"#];
const EMPTY_STRINGS: Shape = ["[", r#""","#, r#"""]"#];
const VALUES: [Shape; 5] = [EXPANDING, DIGITS, EMPTY_LISTS, INTEGER_LISTS, EQUAL_KEYS];

const EXPANDING_WRITE: Shape = [r#"[["w",1,["#, "1e15,", "1]]]"];
const READS: Shape = ["[", r#"["r",1,0],"#, r#"["r",1,0]]"#];
const WRITES: Shape = ["[", r#"["w",1,0],"#, r#"["w",1,0]]"#];

const ECHO: &str = r#""type":"echo","echo""#;
const ADD: &str = r#""type":"add","element""#;
const TXN: &str = r#""type":"txn","txn""#;

/// Sends one node a line of about `line_len` bytes for each request, which is the start of a body and the shape of its
/// last field. Asserts that the memory stays within the bound throughout, and returns the number of unreadable lines.
fn assert_bounded<N: Node<Options: Default>>(line_len: usize, requests: &[(&str, Shape)]) -> u64 {
    let mut node = BareNode::<N>::with_options(N::Options::default());
    node.feed(init(0, 1).as_bytes());
    // A node executes transactions only once it has started replicating.
    node.advance(std::time::Duration::from_secs(3), |_| ());

    let peak = peak_bytes(|| {
        for (fields, [start, part, end]) in requests {
            let head = format!(r#"{{"src":"c1","dest":"n0","body":{{"msg_id":2,{fields}:{start}"#);
            let parts = (line_len - ENVELOPE) / part.len();
            let mut line = [&head, &part.repeat(parts), *end, "}}\n", &" ".repeat(PADDING)].concat().into_bytes();
            let len = line.len() - PADDING;
            node.engine.on_lines(&mut line, len, node.now);
            *node.engine.output() = Vec::new();
        }
    });
    assert!(peak <= BYTES_PER_BYTE * line_len, "{} MiB for {requests:?}", peak >> 20);
    node.engine.counters().unreadable
}

#[test]
fn parsing_many_tiny_values_takes_bounded_memory() {
    assert_eq!(assert_bounded::<UniqueIds>(SHORTER_LINE, &[(r#""type":"generate","x""#, EMPTY_LISTS)]), 0);
}

#[test]
fn rejecting_a_line_of_brackets_or_commas_takes_bounded_memory() {
    let requests = [",", ":", "[", "[]", "[,"].map(|part| (ECHO, ["[", part, "]"]));
    assert_eq!(assert_bounded::<Echo>(SHORTER_LINE, &requests), 5);
}

#[test]
fn sorting_many_equal_keys_takes_bounded_memory() {
    assert_eq!(assert_bounded::<GSet>(SHORTER_LINE, &[(ADD, EXPANDING), (ADD, EQUAL_KEYS)]), 0);
}

#[test]
fn a_long_transaction_after_another_takes_bounded_memory() {
    assert_eq!(assert_bounded::<Txn>(SHORTER_LINE, &[(TXN, EXPANDING_WRITE), (TXN, READS)]), 0);
}

#[test]
#[ignore = "slow: parses dozens of the longest lines; run by .ci/thorough"]
fn every_node_handles_the_worst_lines_in_a_row_within_bounded_memory() {
    let with_values = |fields| VALUES.map(|shape| (fields, shape)).to_vec();
    let mut kafka = with_values(r#""type":"send","key":"k","msg""#);
    kafka.push((r#""type":"poll","offsets""#, EQUAL_KEYS));
    kafka.push((r#""type":"commit_offsets","offsets""#, EQUAL_KEYS));
    kafka.push((r#""type":"list_committed_offsets","keys""#, EMPTY_STRINGS));
    let transactions = [EXPANDING_WRITE, READS, WRITES, DIGITS].map(|shape| (TXN, shape));

    let unreadable = [
        assert_bounded::<Echo>(MAX_LINE, &with_values(ECHO)),
        assert_bounded::<UniqueIds>(MAX_LINE, &[(r#""type":"generate","x""#, DIGITS)]),
        assert_bounded::<GCounter>(MAX_LINE, &[(r#""type":"add","delta""#, DIGITS)]),
        assert_bounded::<PnCounter>(MAX_LINE, &[(r#""type":"add","delta""#, DIGITS)]),
        assert_bounded::<Broadcast>(MAX_LINE, &with_values(r#""type":"broadcast","message""#)),
        assert_bounded::<GSet>(MAX_LINE, &with_values(ADD)),
        assert_bounded::<Kafka>(MAX_LINE, &kafka),
        assert_bounded::<LinKv>(MAX_LINE, &with_values(r#""type":"write","key":1,"value""#)),
        assert_bounded::<Txn>(MAX_LINE, &transactions),
        assert_bounded::<ListAppend>(MAX_LINE, &transactions),
    ];
    assert_eq!(unreadable, [0; 10]);
}

#[test]
#[ignore = "slow: commits millions of keys; run by .ci/thorough"]
fn a_commit_may_have_exactly_as_many_keys_as_the_limit_allows() {
    const MAX_KEYS: usize = 2_097_152;
    let mut node = BareNode::<Kafka>::with_options(Settings::default());
    node.feed(init(0, 1).as_bytes());
    let mut request = |fields: &str| {
        node.engine.output().clear();
        node.feed(format!(r#"{{"src":"c1","dest":"n0","body":{{"msg_id":2,{fields}}}}}"#).as_bytes());
        String::from_utf8_lossy(node.engine.output()).into_owned()
    };

    // The longest keys that fit in a line take the most memory.
    for (keys, expected, committed) in [(MAX_KEYS + 1, "at most 2097152 keys", "{}"), (MAX_KEYS, "_ok", ":7}")] {
        let offsets: Vec<_> = (0..keys).map(|key| format!(r#""{key:026}":7"#)).collect();
        let commit = format!(r#""type":"commit_offsets","offsets":{{{}}}"#, offsets.join(","));
        let peak = peak_bytes(|| assert!(request(&commit).contains(expected), "{keys} keys"));
        assert!(peak <= BYTES_PER_BYTE * MAX_LINE, "{} MiB", peak >> 20);

        let listed = request(&format!(r#""type":"list_committed_offsets","keys":["{:026}"]"#, 0));
        assert!(listed.contains(committed), "{listed}");
    }
}
