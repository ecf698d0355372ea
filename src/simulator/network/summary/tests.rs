//! Tests the counts of a storm and the rows of a stall.

use gossip_gloomers_runtime::time::Duration;

use super::body::MAX_BODY_CHARS;
use super::period::{MAX_KEPT_BYTES, MAX_ROWS, MAX_SPLIT_ROWS, MAX_STREAMS, MAX_VARIANTS};
use super::repeats::MAX_DISTINCT;
use super::*;
use crate::network::{Conditions, Delivery, Latency, Network, Shape};

fn at(seconds: u64) -> Time {
    Time::ZERO + Duration::from_secs(seconds)
}

/// Three nodes, a service and a client, in a period that lasts from 0 s to 10 s.
struct Run(Network);

impl Run {
    fn new() -> Self {
        let latency = Latency { mean_ms: 0, shape: Shape::Constant };
        let mut network =
            Network::new(Conditions { latency, delivery: Delivery::Free, loss: 0.0, duplication: 0.0 }, 1);
        for name in ["n0", "n1", "n2", "lin-kv"] {
            network.add_receiver(name);
        }
        network.open_client();
        network.summary.period.begin(at(0));
        Self(network)
    }

    fn deliver(&mut self, seconds: u64, src: &str, dest: &str, body: &str) {
        let message = self.0.send(src, dest, body, at(seconds)).expect("both are registered");
        self.0.take(message.receiver.expect("a server"), at(seconds)).expect("there is no latency");
    }

    fn most_repeated(&self) -> String {
        self.0.summary.most_repeated().expect("a message was counted").to_string()
    }

    fn traffic(&self, cut_off: &[usize]) -> Option<PeriodTraffic> {
        self.0.period_traffic(3, cut_off, at(0), at(10))
    }

    fn rows(&self) -> Vec<String> {
        let rows = self.traffic(&[]).expect("the nodes have sent messages").recurring;
        rows.iter().map(|row| format!("{} {} {}", row.senders.join("+"), row.count, row.last.body)).collect()
    }
}

#[test]
fn errors_and_calls_to_services_count_but_acknowledgments_and_clients_do_not() {
    for (dest, fields, quoted) in [
        ("n1", r#""value": 3, "type": "news", "msg_id""#, r#"{"type":"news","value":3}"#),
        ("n1", r#""type":"ping","msg_id""#, r#"{"type":"ping"}"#),
        ("n1", r#""type":"error","code":12,"in_reply_to""#, r#"{"type":"error","code":12}"#),
        ("lin-kv", r#""type":"read","key":1,"msg_id""#, r#"{"type":"read","key":1}"#),
    ] {
        let mut run = Run::new();
        for id in 1..=3 {
            run.deliver(1, "c0", "n0", r#"{"type":"read"}"#);
            run.deliver(1, "n1", "n0", r#"{"type":"news_reply"}"#);
            for ack in [r#"{"type":"news_ok","values":null}"#, r#"{"type":"ack"}"#, r#"{"type":"got","in_reply_to":1}"#]
            {
                run.deliver(1, "n1", "n0", ack);
            }
            run.deliver(1, "n0", dest, &format!("{{{fields}:{id}}}"));
        }
        assert_eq!(run.most_repeated(), format!("{quoted} was sent 3 times"));
    }
}

#[test]
fn a_message_that_was_sent_once_is_not_the_most_repeated() {
    let mut run = Run::new();
    run.deliver(1, "n0", "n1", r#"{"value":1}"#);
    run.deliver(1, "n0", "n1", r#"{"value":2}"#);
    assert_eq!(run.0.summary.most_repeated(), None);
}

#[test]
fn a_repeated_message_is_found_among_more_messages_than_can_be_counted() {
    let mut run = Run::new();
    for value in 0..MAX_DISTINCT + 10_000 {
        run.deliver(1, "n0", "n1", &format!(r#"{{"value":{value}}}"#));
        if value % 10_000 == 0 {
            run.deliver(1, "n0", "n1", r#"{"value":-1}"#);
        }
        assert!(run.0.summary.repeats.counts.len() <= MAX_DISTINCT);
    }
    assert_eq!(run.most_repeated(), r#"{"value":-1} was sent at least 6 times"#);
}

#[test]
fn rows_are_folded_unless_their_flags_differ() {
    let mut run = Run::new();
    run.deliver(1, "n0", "n1", r#"{"type":"early"}"#);
    run.deliver(1, "n0", "n1", r#"{"type":"vote","term":1,"ok":false}"#);
    run.deliver(8, "n0", "n1", r#"{"type":"vote","term":2,"ok":false}"#);
    run.deliver(8, "n1", "n0", r#"{"type":"vote","term":3,"ok":false}"#);
    run.deliver(9, "n2", "n0", r#"{"type":"vote","term":3,"ok":true}"#);
    let expected = [r#"n0+n1 3 {"type":"vote", "term":3, "ok":false}"#, r#"n2 1 {"type":"vote", "term":3, "ok":true}"#];
    assert_eq!(run.rows(), expected);

    for kind in 1..MAX_SPLIT_ROWS {
        run.deliver(9, "n0", "n1", &format!(r#"{{"type":"{kind}"}}"#));
    }
    assert!(expected.iter().all(|row| run.rows().contains(&(*row).to_owned())));
}

#[test]
fn a_few_words_get_rows_of_their_own_but_many_are_data() {
    let mut run = Run::new();
    let variants = [("n0", "n1", "ok"), ("n1", "n0", "stale"), ("n0", "n2", "busy"), ("n2", "n0", "gone")];
    for (src, dest, word) in variants {
        assert!(run.traffic(&[]).is_none_or(|it| it.recurring.iter().all(|row| row.count == 1)));
        run.deliver(9, src, dest, &format!(r#"{{"status":"{word}"}}"#));
    }
    assert!(variants.len() > MAX_VARIANTS && run.rows()[0].starts_with("n1+n2 2 "));
}

#[test]
fn a_node_that_never_sent_is_named_unless_it_is_cut_off() {
    let mut run = Run::new();
    run.deliver(9, "n0", "n1", "{}");
    assert_eq!(run.traffic(&[2]).expect("n0 has sent a message").never_sent, ["n1"]);
}

#[test]
fn a_long_body_keeps_its_type_and_its_short_fields_within_the_limit_on_bytes() {
    let mut run = Run::new();
    let body = format!(r#"{{"data":"{}","index":7,"type":"log"}}"#, "x".repeat(100_000));
    run.0.summary.period.kept_bytes = MAX_KEPT_BYTES - body.len();
    run.deliver(8, "n0", "n1", &body);
    run.deliver(9, "n0", "n1", &body);
    let row = &run.rows()[0];
    assert!(row.starts_with(r#"n0 2 {"type":"log""#) && row.ends_with(r#""index":7}"#), "{row}");

    run.deliver(9, "n1", "n0", "{}");
    assert_eq!(run.traffic(&[]), None);
}

#[test]
fn different_errors_and_a_stray_link_get_rows_of_their_own() {
    let mut run = Run::new();
    run.deliver(9, "n1", "n2", r#"{"type":"forward"}"#);
    run.deliver(9, "n2", "n0", r#"{"type":"forward"}"#);
    for code in [20, 22, 20] {
        run.deliver(9, "lin-kv", "n0", &format!(r#"{{"type":"error","code":{code}}}"#));
    }
    let expected = [
        r#"lin-kv 2 {"type":"error", "code":20}"#,
        r#"n1 1 {"type":"forward"}"#,
        r#"n2 1 {"type":"forward"}"#,
        r#"lin-kv 1 {"type":"error", "code":22}"#,
    ];
    assert_eq!(run.rows(), expected);
}

#[test]
fn a_silent_node_has_its_last_output_and_its_next_input() {
    let mut run = Run::new();
    for node in ["n0", "n1"] {
        run.deliver(1, node, "n2", r#"{"type":"last"}"#);
        run.deliver(1, "c0", node, r#"{"type":"read"}"#);
        run.deliver(1, "n2", node, r#"{"type":"next"}"#);
    }
    run.deliver(9, "n2", "n1", r#"{"type":"later"}"#);

    let traffic = run.traffic(&[2]).expect("two nodes are silent");
    let [SilentNodes { nodes, last_output, next_input: Some(input) }] = &traffic.silent[..] else {
        panic!("{traffic:?}")
    };
    assert_eq!(*nodes, ["n0", "n1"]);
    assert_eq!([&last_output.body, &input.body], [r#"{"type":"last"}"#, r#"{"type":"next"}"#]);
    assert_eq!(traffic.recurring, []);
}

#[test]
fn a_period_has_bounded_bodies_rows_and_streams() {
    let mut run = Run::new();
    run.deliver(9, "n0", "n1", &format!(r#"{{"text":"{}"}}"#, "é".repeat(2 * MAX_BODY_CHARS)));
    assert!(run.rows()[0].chars().count() < MAX_BODY_CHARS + 10);

    for kind in 1..MAX_STREAMS {
        run.deliver(9, "n0", "n1", &format!(r#"{{"type":"{kind}"}}"#));
    }
    assert_eq!(run.rows().len(), MAX_ROWS);
    run.deliver(9, "n1", "n0", "{}");
    assert_eq!(run.traffic(&[]), None);
}

#[test]
fn the_summary_of_a_message_starts_with_its_type_and_with_any_refusal() {
    let mut run = Run::new();
    run.deliver(9, "n0", "n1", r#"{"id":7,"reply":{"code":11,"text":"not the leader"},"ok":false,"type":"result"}"#);
    let traffic = run.traffic(&[]).expect("the period has a message");
    assert_eq!(traffic.recurring[0].last.short_body(), r#"result ok=false reply={text="not the leader" code=11} id=7"#);
}
