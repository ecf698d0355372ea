//! Tests with values that are individually within the size limit, but together exceed the maximum line length.

use gossip_gloomers::nodes::{Broadcast, Kafka, LinKv, ListAppend, Txn};
use gossip_gloomers::wire::{MAX_LINE, MAX_REPLY};
use memchr::memmem::{find, find_iter};
use test_support::host::{Host, line};

use super::is_rejection;
use super::pair::Pair;

/// The size of a large value, in bytes. Four such values fit in a line, but five do not.
const LARGE: usize = 15_000_000;

fn large(letter: &str) -> String {
    format!("\"{}\"", letter.repeat(LARGE))
}

#[test]
#[ignore = "slow: copies many MiB; run by .ci/thorough"]
fn transactions_that_exceed_one_message_are_split_over_several() {
    let mut pair = Pair::<ListAppend>::new();
    for key in 0..6 {
        let body = format!(r#"{{"type":"txn","txn":[["append",{key},{}]],"msg_id":{key}}}"#, large("x"));
        pair.0.send_text(1, &body);
    }
    pair.0.advance(std::time::Duration::from_secs(3));
    assert_eq!(pair.0.replies.len(), 6);
    assert_eq!(pair.0.take_replies("txn_ok"), 6);
    for key in 0..6 {
        let (kind, body) = pair.request(0, &format!(r#""type":"txn","txn":[["r",{key},null]]"#));
        assert!(kind == "txn_ok" && body.len() > LARGE, "{key}: {kind}");
    }
}

#[test]
#[ignore = "slow: copies many MiB; run by .ci/thorough"]
fn a_transaction_that_reads_a_list_that_exceeds_a_line_has_no_effect() {
    let mut pair = Pair::<ListAppend>::new();
    for _ in 0..5 {
        let (kind, body) = pair.request(0, &format!(r#""type":"txn","txn":[["append",1,{}]]"#, large("x")));
        assert_eq!(kind, "txn_ok", "{:.300}", String::from_utf8_lossy(&body));
    }
    for node in [0, 1] {
        let (kind, body) = pair.request(node, r#""type":"txn","txn":[["r",1,null]]"#);
        assert!(is_rejection(&kind, &body), "the read must be rejected: {:.300}", String::from_utf8_lossy(&body));
    }
    let (kind, body) = pair.request(1, r#""type":"txn","txn":[["append",2,7],["r",1,null]]"#);
    assert!(is_rejection(&kind, &body), "{:.300}", String::from_utf8_lossy(&body));
    let (_, body) = pair.request(0, r#""type":"txn","txn":[["r",2,null]]"#);
    assert!(find(&body, br#"["r",2,null]"#).is_some(), "{:.300}", String::from_utf8_lossy(&body));
}

#[test]
fn a_long_transaction_with_a_short_reply_is_executed_on_every_node() {
    let mut pair = Pair::<ListAppend>::new();
    let reads = r#"["r",2,null],"#.repeat(3000);
    for node in [0, 1] {
        assert_eq!(pair.request(node, &format!(r#""type":"txn","txn":[{reads}["append",1,{node}]]"#)).0, "txn_ok");
    }
    for node in [0, 1] {
        let (_, body) = pair.request(node, &format!(r#""type":"txn","txn":[{reads}["r",1,null]]"#));
        let expected = format!(r#""txn":[{reads}["r",1,[0,1]]]"#);
        assert!(find(&body, expected.as_bytes()).is_some(), "{:.300}", String::from_utf8_lossy(&body));
    }
}

#[test]
fn a_transaction_that_reads_its_own_appends_beyond_a_line_has_no_effect() {
    let mut pair = Pair::<ListAppend>::new();
    let reads = r#",["r",1,null]"#.repeat(3000);
    let txn = format!(r#""type":"txn","txn":[["append",1,"{}"]{reads}]"#, "x".repeat(MAX_REPLY / 3000));
    let (kind, body) = pair.request(1, &txn);
    assert!(is_rejection(&kind, &body), "{:.300}", String::from_utf8_lossy(&body));
    for node in [0, 1] {
        let (_, body) = pair.request(node, r#""type":"txn","txn":[["r",1,null]]"#);
        assert!(find(&body, br#"["r",1,null]"#).is_some(), "{:.300}", String::from_utf8_lossy(&body));
    }
}

#[test]
fn a_transaction_whose_reply_would_exceed_a_line_has_no_effect() {
    let mut pair = Pair::<Txn>::new();
    assert_eq!(pair.request(0, &format!(r#""type":"txn","txn":[["w",1,{}]]"#, large("x"))).0, "txn_ok");
    let reads = |count: usize| vec![r#"["r",1,null]"#; count].join(",");
    assert_eq!(pair.request(0, &format!(r#""type":"txn","txn":[{}]"#, reads(4))).0, "txn_ok");
    for txn in [
        format!(r#"["w",2,7],{}"#, reads(5)),
        format!(r#"["w",2,7],["w",3,{}],{}"#, large("y"), reads(5).replace('1', "3")),
    ] {
        let (kind, body) = pair.request(0, &format!(r#""type":"txn","txn":[{txn}]"#));
        assert!(is_rejection(&kind, &body), "{:.300}", String::from_utf8_lossy(&body));
    }
    // If the transaction overwrites a value before reading it, the reply size depends on the new value.
    let over = format!(r#""type":"txn","txn":[["w",1,1],{}]"#, reads(5));
    assert_eq!(pair.request(0, &over).0, "txn_ok");
    let (_, body) = pair.request(0, r#""type":"txn","txn":[["r",2,null],["r",3,null]]"#);
    assert!(find(&body, br#"[["r",2,null],["r",3,null]]"#).is_some(), "{:.300}", String::from_utf8_lossy(&body));
}

#[test]
#[ignore = "slow: copies many MiB; run by .ci/thorough"]
fn messages_that_exceed_one_poll_are_returned_by_the_next() {
    let mut pair = Pair::<Kafka>::new();
    for number in 0..6 {
        let key = ["a", "b"][number % 2];
        assert_eq!(pair.request(0, &format!(r#""type":"send","key":"{key}","msg":{}"#, large("x"))).0, "send_ok");
    }
    pair.0.advance(std::time::Duration::from_secs(5));
    let (mut a, mut b, mut seen) = (0, 0, 0);
    for _ in 0..6 {
        let (kind, body) = pair.request(1, &format!(r#""type":"poll","offsets":{{"a":{a},"b":{b},"a":{a}}}"#));
        assert_eq!(kind, "poll_ok");
        let (part_a, part_b) = body.split_at(find(&body, b"\"b\":").unwrap_or(body.len()));
        for (part, next) in [(part_a, &mut a), (part_b, &mut b)] {
            for at in find_iter(part, b",\"xx") {
                let digits = part[..at].iter().rposition(|byte| *byte == b'[').map_or(0, |start| start + 1)..at;
                let offset: u64 = std::str::from_utf8(&part[digits])
                    .expect("digits are valid UTF-8")
                    .parse()
                    .expect("an offset is an integer");
                assert!(offset >= *next, "messages must be returned once and in order");
                *next = offset + 1;
                seen += 1;
            }
        }
    }
    assert_eq!(seen, 6);
}

#[test]
fn a_set_is_read_exactly_up_to_the_limit_of_a_reply() {
    let mut host = Host::<Broadcast>::started();
    let mut request = |fields: &str| {
        host.feed(line("c1", "n0", &format!(r#"{{"msg_id":1,{fields}}}"#)).as_bytes());
        std::mem::take(host.output())
    };

    // Each value counts with its quotes and a comma, and `1` takes the last two bytes.
    for (letter, bytes) in [("a", MAX_REPLY / 4), ("b", MAX_REPLY / 4), ("c", MAX_REPLY / 4), ("d", MAX_REPLY / 4 - 2)]
    {
        request(&format!(r#""type":"broadcast","message":"{}""#, letter.repeat(bytes - r#""","#.len())));
    }
    for (value, kind) in [(1, r#""type":"read_ok""#), (2, r#""type":"error""#)] {
        request(&format!(r#""type":"broadcast","message":{value}"#));
        let reply = request(r#""type":"read""#);
        let start = String::from_utf8_lossy(&reply[..100]);
        assert!(start.contains(kind), "{start}");
    }
}

#[test]
fn reading_an_oversized_set_fails_and_the_node_keeps_running() {
    let mut pair = Pair::<Broadcast>::new();
    for letter in ["a", "b", "c", "d", "e"] {
        assert_eq!(pair.request(0, &format!(r#""type":"broadcast","message":{}"#, large(letter))).0, "broadcast_ok");
    }
    pair.0.advance(std::time::Duration::from_secs(5));
    for node in [0, 1] {
        let (kind, body) = pair.request(node, r#""type":"read""#);
        assert!(is_rejection(&kind, &body) && find(&body, MAX_LINE.to_string().as_bytes()).is_some(), "{kind}");
        assert_eq!(pair.request(node, r#""type":"topology","topology":{}"#).0, "topology_ok");
    }
}

#[test]
#[ignore = "slow: copies many MiB; run by .ci/thorough"]
fn fields_that_are_too_large_together_are_rejected_without_effect() {
    let mut pair = Pair::<LinKv>::new();
    let half = format!("\"{}\"", "x".repeat(9_000_000));
    for request in [
        format!(r#""type":"write","key":{half},"value":{half}"#),
        format!(r#""type":"cas","key":1,"from":{half},"to":{half}"#),
        format!(r#""type":"read","key":[{half},{half}]"#),
        // This request fits in a line, but no longer fits once the node has reserialized its numbers.
        format!(r#""type":"write","key":1,"value":[{}1]"#, "1e15,".repeat(12_000_000)),
    ] {
        let (kind, body) = pair.request(0, &request);
        assert!(
            is_rejection(&kind, &body) && find(&body, b"16 MiB").is_some(),
            "{:.300}",
            String::from_utf8_lossy(&body)
        );
    }
    assert_eq!(pair.request(0, &format!(r#""type":"write","key":1,"value":{half}"#)).0, "write_ok");
    assert_eq!(pair.request(1, r#""type":"cas","key":1,"from":7,"to":8"#).0, "error");
}
