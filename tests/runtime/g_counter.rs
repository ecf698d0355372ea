//! Tests how the g-counter node handles responses from seq-kv, especially after a write with an unknown outcome.

use std::time::Duration;

use test_support::host::{Host, init, line};
use test_support::protocol::SentMessage;

use gossip_gloomers::kv::DEFAULT_POLICY;
use gossip_gloomers::nodes::g_counter::{GCounter, MAX_INTERVAL, MAX_WAITING};
use serde_json::{Value, json};

/// A single g-counter node, and a mock seq-kv that stores only that node's key.
struct Fixture {
    host: Host<GCounter>,
    stored: Value,
}

impl Fixture {
    /// Starts a new incarnation and lets it read the stored value.
    fn new(stored: Value) -> Self {
        Self::among(&["n0"], stored)
    }

    /// Like [`Self::new`], in a cluster whose other nodes have stored nothing.
    fn among(nodes: &[&str], stored: Value) -> Self {
        let mut host = Host::new();
        host.deliver(&init("c0", "n0", nodes));
        let mut fixture = Self { host, stored };
        let add = fixture.request(r#"{"type":"add","delta":0,"msg_id":1}"#);
        fixture.serve(&add);
        fixture
    }

    fn request(&mut self, body: &str) -> Vec<SentMessage> {
        self.host.deliver(&line("c1", "n0", body))
    }

    /// Responds to calls to seq-kv until none are left, and returns the types of the replies sent to clients.
    fn serve(&mut self, sent: &[SentMessage]) -> Vec<String> {
        let mut replies = Vec::new();
        let mut sent = sent.to_vec();
        while !sent.is_empty() {
            let mut next = Vec::new();
            for request in &sent {
                if request.dest == "seq-kv" {
                    next.extend(self.respond(request));
                } else {
                    replies.push(request.kind().to_owned());
                }
            }
            sent = next;
        }
        replies
    }

    /// Executes one seq-kv request and delivers the response. Returns the messages that the node sends as a result.
    fn respond(&mut self, request: &SentMessage) -> Vec<SentMessage> {
        let response = self.execute(request);
        let id = request.integer("msg_id").expect("a call has a msg_id");
        self.host.deliver(&line("seq-kv", "n0", &format!(r#"{{{response},"in_reply_to":{id}}}"#)))
    }

    /// Executes one seq-kv request and returns the fields of the response, except `in_reply_to`.
    fn execute(&mut self, request: &SentMessage) -> String {
        match request.kind() {
            "read" if self.stored.is_null() || request.body["key"] != "n0" => r#""type":"error","code":20"#.into(),
            "read" => format!(r#""type":"read_ok","value":{}"#, self.stored),
            "cas" if self.stored.is_null() || self.stored == request.body["from"] => {
                self.stored = request.body["to"].clone();
                r#""type":"cas_ok""#.into()
            }
            "cas" => r#""type":"error","code":22"#.into(),
            "write" => r#""type":"write_ok""#.into(),
            other => panic!("seq-kv does not support {other}"),
        }
    }

    fn sum(&self) -> i64 {
        self.stored[0].as_i64().expect("a sum is stored")
    }
}

/// Adds 5 to the counter and returns the resulting compare-and-set request.
fn commit(fixture: &mut Fixture) -> SentMessage {
    let sent = fixture.request(r#"{"type":"add","delta":5,"msg_id":2}"#);
    assert!(sent.len() == 1 && sent[0].kind() == "cas", "{sent:?}");
    sent[0].clone()
}

/// Lets the compare-and-set time out, and returns the write that the node sends next.
fn expire(fixture: &mut Fixture) -> Vec<SentMessage> {
    let mut sent = fixture.host.advance(DEFAULT_POLICY.timeout);
    sent.retain(|request| request.kind() != "cas");
    assert!(sent.len() == 1 && sent[0].kind() == "write", "{sent:?}");
    sent
}

#[test]
fn an_add_is_acknowledged_only_after_it_is_stored() {
    let mut fixture = Fixture::new(Value::Null);
    let cas = commit(&mut fixture);
    assert_eq!(fixture.host.advance(Duration::from_millis(100)), []);
    assert_eq!(fixture.serve(&[cas]), ["add_ok"]);
    assert_eq!(fixture.sum(), 5);
}

#[test]
fn a_new_incarnation_adds_to_the_stored_value() {
    let mut fixture = Fixture::new(json!([100, 7, 1]));
    let cas = commit(&mut fixture);
    fixture.serve(&[cas]);
    assert_eq!(fixture.sum(), 105);
}

#[test]
fn a_commit_whose_response_was_lost_counts_once() {
    let mut fixture = Fixture::new(Value::Null);
    let cas = commit(&mut fixture);
    fixture.execute(&cas);
    let sent = expire(&mut fixture);
    fixture.serve(&sent);
    assert_eq!(fixture.sum(), 5);
    let cas = commit(&mut fixture);
    assert_eq!(fixture.serve(&[cas]), ["add_ok"]);
    assert_eq!(fixture.sum(), 10);
}

#[test]
fn a_commit_that_arrives_after_its_retry_counts_once() {
    let mut fixture = Fixture::new(json!([100, 7, 1]));
    let first = commit(&mut fixture);
    let barrier = expire(&mut fixture);
    // Another add arrives. The retry must still write the same value, because the original request may be delivered
    // before or after the retry.
    assert_eq!(fixture.request(r#"{"type":"add","delta":3,"msg_id":3}"#), []);
    let read = fixture.respond(&barrier[0]);
    let again = fixture.respond(&read[0]);
    assert!(again.len() == 1 && again[0].kind() == "cas", "{again:?}");
    assert_eq!(again[0].body["to"], first.body["to"]);
    fixture.execute(&first);
    fixture.serve(&again);
    assert_eq!(fixture.sum(), 108);
    fixture.execute(&first);
    assert_eq!(fixture.sum(), 108);
}

#[test]
fn a_delayed_write_from_a_previous_incarnation_is_not_mistaken_for_the_current_write() {
    let mut fixture = Fixture::new(json!([100, 7, 1]));
    let cas = commit(&mut fixture);
    // A delayed write from the previous incarnation also adds 5.
    fixture.stored = json!([105, 8, 1]);
    fixture.serve(&[cas]);
    assert_eq!(fixture.sum(), 110);
}

#[test]
fn a_delayed_write_from_a_previous_incarnation_is_noticed_without_another_add() {
    let mut fixture = Fixture::among(&["n0", "n1"], json!([100, 7, 1]));
    fixture.stored = json!([105, 8, 1]);
    let refresh = fixture.host.advance(MAX_INTERVAL);
    fixture.serve(&refresh);
    assert_eq!(fixture.request(r#"{"type":"read","msg_id":2}"#)[0].integer("value"), Some(105));
}

#[test]
fn adds_and_reads_each_wait_for_the_first_refresh_exactly_up_to_the_limit() {
    let mut host = Host::<GCounter>::started();
    for body in [r#"{"type":"add","delta":1,"msg_id":1}"#, r#"{"type":"read","msg_id":1}"#] {
        let request = line("c1", "n0", body);
        assert_eq!(host.deliver(&request.repeat(MAX_WAITING)), [], "{body}");
        assert_eq!(host.deliver(&request).first().and_then(SentMessage::code), Some(11), "{body}");
    }
}

#[test]
fn the_time_between_quiet_refreshes_grows_with_the_cluster_and_doubles_up_to_the_maximum() {
    let millisecond = Duration::from_millis(1);
    let nodes = ["n0", "n1", "n2", "n3", "n4", "n5", "n6"];
    // The first refresh has found nothing, so the interval has already doubled once.
    for (node_count, first_interval) in [(3, 2000), (4, 2000), (5, 2500), (6, 3000), (7, 3000)] {
        let mut fixture = Fixture::among(&nodes[..node_count], Value::Null);
        for interval in [first_interval * millisecond, MAX_INTERVAL] {
            assert_eq!(fixture.host.advance(interval.saturating_sub(millisecond)), [], "{node_count} nodes");
            let refresh = fixture.host.advance(millisecond);
            assert!(!refresh.is_empty(), "{node_count} nodes do not refresh after {interval:?}");
            fixture.serve(&refresh);
        }
    }
}

#[test]
fn an_add_that_would_overflow_the_stored_sum_is_refused_and_the_others_count() {
    for (stored, sign) in [(i64::MAX - 5, 1), (i64::MIN + 5, -1)] {
        let mut fixture = Fixture::new(json!([stored, 7, 1]));
        let mut sent = Vec::new();
        for delta in [6, 2, 4, 3] {
            sent.extend(fixture.request(&format!(r#"{{"type":"add","delta":{},"msg_id":2}}"#, sign * delta)));
        }
        assert_eq!(fixture.serve(&sent), ["error", "add_ok", "error", "add_ok"]);
        assert_eq!(fixture.stored[0], stored + 5 * sign);
    }
}

#[test]
fn the_total_of_several_nodes_is_exact_beyond_64_bits() {
    let mut host = Host::<GCounter>::new();
    host.deliver(&init("c0", "n0", &["n0", "n1"]));
    let mut calls = host.advance(Duration::from_secs(1));
    while let Some(call) = calls.pop() {
        let kind = format!("{}_ok", call.kind());
        let response = json!({"type": kind, "value": [i64::MAX, 1, 1], "in_reply_to": call.body["msg_id"]});
        calls.extend(host.deliver(&line("seq-kv", "n0", &response.to_string())));
    }
    let reply = host.deliver(&line("c1", "n0", r#"{"type":"read","msg_id":2}"#)).remove(0);
    assert_eq!(reply.body["value"], u64::MAX - 1);
}
