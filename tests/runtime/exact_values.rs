//! Tests that a built-in node either keeps exactly what it acknowledges, or refuses the request.

use gossip_gloomers::node::Node;
use gossip_gloomers::nodes::{Broadcast, GSet, Kafka, LinKv, ListAppend, PnCounter, Txn};
use gossip_gloomers::time::Duration;
use serde_json::{Value, json};
use test_support::host::{Host, init, line};

/// A node that is alone in its cluster.
struct Alone<N: Node>(Host<N>);

impl<N: Node<Options: Default>> Alone<N> {
    fn new() -> Self {
        let mut host = Host::new();
        host.deliver(&init("c0", "n0", &["n0"]).replace(r#""id":41,"#, ""));
        host.advance(Duration::from_secs(1));
        Self(host)
    }

    /// Sends a request with the given fields, and returns the text of the reply.
    fn ask_text(&mut self, fields: &str) -> String {
        self.0.feed(line("c1", "n0", &format!(r#"{{{fields},"msg_id":1}}"#)).as_bytes());
        let mut output = std::mem::take(self.0.output());
        (*self.0).advance(Duration::from_millis(100), |node| output.append(node.output()));
        let output = String::from_utf8(output).expect("messages are text");
        output.lines().find(|line| line.contains(r#""dest":"c1""#)).expect("a reply").to_owned()
    }

    fn ask(&mut self, fields: &str) -> Value {
        serde_json::from_str::<Value>(&self.ask_text(fields)).expect("a message")["body"].take()
    }
}

/// Texts of one value, which differ in the order of keys at each depth, and in a key that a later one overrides.
const EQUAL: [&str; 4] = [
    r#"[{"a":1,"b":{"c":[{"d":1,"e":2}],"f":3}}]"#,
    r#"[{"b":{"c":[{"d":1,"e":2}],"f":3},"a":1}]"#,
    r#"[{"a":1,"b":{"f":3,"c":[{"e":2,"d":1}]}}]"#,
    r#"[{"a":0,"b":{"c":[{"d":1,"e":2}],"f":3},"a":1}]"#,
];

/// A value that differs from those of [`EQUAL`] only in which key has which value.
const OTHER: &str = r#"[{"a":1,"b":{"c":[{"e":1,"d":2}],"f":3}}]"#;

#[test]
fn a_set_holds_equal_objects_once() {
    let mut broadcast = Alone::<Broadcast>::new();
    let mut set = Alone::<GSet>::new();
    for value in EQUAL.into_iter().chain([OTHER]) {
        broadcast.ask(&format!(r#""type":"broadcast","message":{value}"#));
        set.ask(&format!(r#""type":"add","element":{value}"#));
    }
    let expected: Value = serde_json::from_str(&format!("[{},{OTHER}]", EQUAL[0])).expect("the values are JSON");
    assert_eq!(broadcast.ask(r#""type":"read""#)["messages"], expected);
    assert_eq!(set.ask(r#""type":"read""#)["value"], expected);
}

#[test]
fn equal_objects_are_the_same_key_and_satisfy_a_cas() {
    for first in EQUAL {
        for second in EQUAL {
            let mut node = Alone::<LinKv>::new();
            node.ask(&format!(r#""type":"write","key":{first},"value":{first}"#));
            assert_eq!(node.ask(&format!(r#""type":"read","key":{OTHER}"#))["code"], 20);
            assert_eq!(node.ask(&format!(r#""type":"cas","key":{second},"from":{OTHER},"to":1"#))["code"], 22);
            assert_eq!(node.ask(&format!(r#""type":"cas","key":{second},"from":{second},"to":1"#))["type"], "cas_ok");

            let txn = format!(r#""type":"txn","txn":[["w",{first},7],["r",{second},null],["r",{OTHER},null]]"#);
            for reply in [Alone::<Txn>::new().ask(&txn), Alone::<ListAppend>::new().ask(&txn)] {
                assert_eq!([&reply["txn"][1][2], &reply["txn"][2][2]], [&json!(7), &Value::Null], "{reply}");
            }
        }
    }
}

#[test]
fn a_pn_counter_returns_the_exact_sum_beyond_64_bits() {
    for delta in [i64::MAX, i64::MIN] {
        let mut node = Alone::<PnCounter>::new();
        for count in 1..=3 {
            assert_eq!(node.ask(&format!(r#""type":"add","delta":{delta}"#))["type"], "add_ok");
            let reply = node.ask_text(r#""type":"read""#);
            assert!(reply.contains(&format!(r#""value":{}}}"#, count * i128::from(delta))), "{reply}");
        }
    }
}

#[test]
fn kafka_refuses_a_whole_request_with_a_bad_offset_or_key() {
    let mut node = Alone::<Kafka>::new();
    for bad in ["1.0", "-1", r#""1""#, "null", "[1]"] {
        for kind in ["commit_offsets", "poll"] {
            let reply = node.ask(&format!(r#""type":"{kind}","offsets":{{"a":1,"b":{bad}}}"#));
            assert_eq!(reply["code"], 12, "{kind} of {bad}");
        }
    }
    assert_eq!(node.ask(r#""type":"list_committed_offsets","keys":["a",1]"#)["code"], 12);
    assert_eq!(node.ask(r#""type":"list_committed_offsets","keys":["a","b"]"#)["offsets"], json!({}));
}

#[test]
fn an_append_extends_a_list_or_null_but_never_replaces_another_value() {
    let mut node = Alone::<ListAppend>::new();
    let mut txn = |ops: &str| node.ask(&format!(r#""type":"txn","txn":[{ops}]"#));
    for value in ["5", r#""[]""#, r#"{"a":[]}"#, "false"] {
        txn(&format!(r#"["w",1,{value}]"#));
        assert_eq!(txn(r#"["append",2,6],["append",1,6]"#)["code"], 22, "{value}");
        assert_eq!(txn(&format!(r#"["w",3,{value}],["append",3,6]"#))["code"], 22, "{value}");
    }
    assert_eq!(txn(r#"["r",2,null],["r",3,null]"#)["txn"], json!([["r", 2, null], ["r", 3, null]]));

    assert_eq!(txn(r#"["w",1,null],["append",1,6],["r",1,null]"#)["txn"][2][2], json!([6]));
    assert_eq!(txn(r#"["w",1,[5]],["append",1,6],["r",1,null]"#)["txn"][2][2], json!([5, 6]));
}
