//! Tests for inferring value paths and finding the messages that carry a value.

use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::{Fate, Header};
use gossip_gloomers_simulator::workload::WorkloadKind;
use serde_json::json;

use super::*;

/// A message that arrives at once.
fn record(id: u64, ms: u64, [src, dest]: [&str; 2], body: &str) -> MessageRecord {
    MessageRecord {
        id,
        src: src.into(),
        dest: dest.into(),
        body: body.into(),
        header: Header::parse(body, None),
        array: None,
        sent: Time::from_millis(ms),
        fates: std::iter::once((Time::from_millis(ms), Fate::Delivered)).collect(),
        is_duplicated: false,
    }
}

fn no_values() -> ClientValues {
    ClientValues::new(&(0..20).map(|index| format!("n{index}")).collect::<Vec<_>>())
}

fn item(key: Option<&str>, value: &str) -> TracedItem {
    TracedItem { key: key.map(str::to_owned), value: value.to_owned() }
}

/// Returns the positions of the `bodies` that carry `wanted`. n0 has been given the `known` items, and sends each body
/// to a node of its own.
fn found(bodies: &[(u64, &str)], known: &[(TracedItem, u64)], wanted: &TracedItem) -> Vec<usize> {
    let to_own_node = |(id, (ms, body)): (u64, &(u64, &str))| record(id, *ms, ["n0", &format!("n{}", id + 1)], body);
    let records: Vec<_> = (0..).zip(bodies).map(to_own_node).collect();
    let mut given = no_values();
    for (item, ms) in known {
        given.add("n0", item.clone(), Time::from_millis(*ms));
    }
    let roles = Roles::of(WorkloadKind::Kafka.descriptor().bodies);
    let paths = ValuePaths::infer(roles, &records.iter().collect::<Vec<_>>(), &[], &given);
    paths.carriers(records.iter(), std::slice::from_ref(wanted)).swap_remove(0)
}

/// A run of broadcast, in which each event takes a millisecond.
struct Run {
    given: ClientValues,
    records: Vec<MessageRecord>,
    ms: u64,
}

impl Run {
    fn new() -> Self {
        Self { given: no_values(), records: Vec::new(), ms: 0 }
    }

    fn give(&mut self, node: &str, value: u64) {
        self.ms += 1;
        self.given.add(node, item(None, &value.to_string()), Time::from_millis(self.ms));
    }

    fn send(&mut self, src: &str, dest: &str, body: &serde_json::Value) {
        self.ms += 1;
        self.records.push(record(self.ms, self.ms, [src, dest], &body.to_string()));
    }

    fn read(&mut self, node: &str, values: impl Iterator<Item = u64>) {
        self.send(node, "c1", &json!({"type": "read_ok", "messages": values.collect::<Vec<_>>()}));
    }

    fn infer(&self) -> ValuePaths {
        let (replies, records): (Vec<_>, Vec<_>) = self.records.iter().partition(|record| &*record.dest == "c1");
        ValuePaths::infer(Roles::of(WorkloadKind::Broadcast.descriptor().bodies), &records, &replies, &self.given)
    }

    fn paths(&self) -> Vec<String> {
        self.infer().paths().map(str::to_owned).collect()
    }
}

#[test]
fn a_value_is_found_in_batches_objects_and_keys_of_any_type() {
    let bodies = [
        (5, r#"{"type":"one","value":4}"#),
        (6, r#"{"type":"batch","values":[1,4,7]}"#),
        (7, r#"{"type":"deep","state":{"a":{"seen":[[1,"x"],[4,"y"]]}}}"#),
        (8, r#"{"type":"map","seen":{"4":true,"1":true}}"#),
        (9, r#"{"type":"one","value":7}"#),
        (9, r#"{"type":"one","value":44}"#),
    ];
    let known: Vec<_> = ["1", "4", "7", "44"].map(|value| (item(None, value), 1)).to_vec();
    assert_eq!(found(&bodies, &known, &item(None, "4")), [0, 1, 2, 3]);
    assert_eq!(found(&bodies, &known, &item(None, "44")), [5]);
}

#[test]
fn message_ids_and_numbers_sent_before_the_value_do_not_match() {
    let bodies = [
        (1, r#"{"type":"gossip","msg_id":4,"from":4,"round":4,"values":[1]}"#),
        (9, r#"{"type":"gossip","msg_id":5,"from":4,"round":5,"values":[1,4]}"#),
    ];
    let known = [(item(None, "1"), 0), (item(None, "4"), 5)];
    assert_eq!(found(&bodies, &known, &item(None, "4")), [1]);
}

#[test]
fn a_field_is_rejected_if_its_sender_lacked_one_of_its_numbers() {
    let mut run = Run::new();
    for value in 0..40 {
        run.give(if value == 20 { "n2" } else { "n0" }, value);
        run.send("n0", "n1", &json!({"type": "index", "last": value}));
    }
    assert_eq!(run.paths(), [""; 0]);
}

#[test]
fn a_counter_that_its_sender_could_have_had_is_not_confirmed_wherever_it_stands() {
    let mut run = Run::new();
    for value in 0..40 {
        run.give("n0", value);
        run.send("n0", "n1", &json!({"type": "news", "value": value, "round": value / 4, "deltas": [0, 0]}));
        run.send("n1", "n0", &json!({"type": "ack", "upto": value}));
        run.send("n0", "n1", &json!({"type": "status", "last": value, "hops": value % 4}));
    }
    run.read("n1", 0..40);
    assert_eq!(run.paths(), ["news.value"]);
    assert!(!run.infer().may_hide_value(Some(&"status".to_owned()), &[]));
}

#[test]
fn a_backlog_looks_like_a_counter_until_a_read_confirms_it() {
    let mut run = Run::new();
    (0..40).for_each(|value| run.give("n0", value));
    (0..40).for_each(|value| run.send("n0", "n1", &json!({"type": "next", "value": value})));
    assert_eq!(run.paths(), [""; 0]);
    run.read("n1", 0..40);
    assert_eq!(run.paths(), ["next.value"]);
}

#[test]
fn a_backlog_that_skips_the_values_of_other_nodes_is_confirmed_although_its_receiver_drops_it() {
    for (count, expected) in [(7, &[][..]), (8, &["next.value"])] {
        let mut run = Run::new();
        (0..2 * count).for_each(|value| run.give(if value % 2 == 0 { "n2" } else { "n0" }, value));
        (0..count).for_each(|half| run.send("n0", "n1", &json!({"type": "next", "value": 2 * half + 1})));
        assert_eq!(run.paths(), expected);
    }
}

#[test]
fn retries_and_recent_values_are_confirmed_although_they_are_old_news() {
    let mut run = Run::new();
    for value in 0..12 {
        let [src, dest] = if value % 2 == 0 { ["n0", "n1"] } else { ["n1", "n0"] };
        run.give(src, value);
        run.send(src, dest, &json!({"type": "news", "value": value}));
        run.send(
            dest,
            src,
            &json!({"type": "ack", "indexes": if value < 2 { vec![] } else { vec![value - 2, value] }}),
        );
        run.send("n0", "n1", &json!({"type": "sync", "recent": (value.saturating_sub(2)..=value).collect::<Vec<_>>()}));
    }
    for value in [4, 2, 8] {
        run.send("n0", "n1", &json!({"type": "retry", "value": value}));
    }
    assert_eq!(run.paths(), ["news.value", "retry.value", "sync.recent[]"]);
}

#[test]
fn text_may_hide_a_value_if_its_length_varies_or_there_are_few_values() {
    for (count, last_text, may_hide) in
        [(8, "03:24:12", false), (8, "03:24:11,03:24:12,03", true), (7, "03:24:12", true)]
    {
        let mut run = Run::new();
        for value in 0..count {
            run.give("n0", value);
            run.send("n0", "n1", &json!({"type": "news", "value": value}));
        }
        for text in ["03:24:11", last_text] {
            run.send("n1", "n0", &json!({"type": "ack", "text": text}));
        }
        assert_eq!(run.infer().may_hide_value(Some(&"ack".to_owned()), &[]), may_hide, "{count} {last_text}");
    }
}

#[test]
fn any_message_may_hide_a_value_if_one_has_arrived_unseen() {
    let mut run = Run::new();
    (0..3).for_each(|value| run.give("n0", value));
    run.send("n0", "n1", &json!({"type": "range", "first": 0, "last": 2}));
    let may_hide = |run: &Run| run.infer().may_hide_value(Some(&"range".to_owned()), &[Some("range".to_owned())]);
    assert!(!may_hide(&run));
    run.read("n1", 0..3);
    assert!(may_hide(&run));
}

#[test]
fn one_scalar_in_a_hundred_may_be_invented() {
    for (count, expected) in [(98, &[][..]), (99, &["news.values[]"])] {
        let mut run = Run::new();
        (0..count).for_each(|value| run.give("n0", value));
        run.send("n0", "n1", &json!({"type": "news", "values": (0..count).chain([777]).collect::<Vec<_>>()}));
        assert_eq!(run.paths(), expected);
    }
}

#[test]
fn a_numeric_string_matches_the_number() {
    let bodies = [(5, r#"{"type":"put","v":{"n":"4"}}"#), (5, r#"{"type":"put","v":{"n":"1"}}"#)];
    let known = [(item(None, "1"), 0), (item(None, "4"), 0)];
    assert_eq!(found(&bodies, &known, &TracedItem::unkeyed(&Value::Int(4))), [0]);
    assert_eq!(TracedItem::unkeyed(&Value::str("4")), TracedItem::unkeyed(&Value::Int(4)));
}

#[test]
fn a_keyed_value_matches_only_next_to_or_under_its_key() {
    let bodies = [
        (5, r#"{"type":"replicate","key":"9","msg":4,"seq":7}"#),
        (5, r#"{"type":"replicate","key":"8","msg":4,"seq":9}"#),
        (6, r#"{"type":"state","logs":{"9":[[107,4]],"8":[[105,3],[106,4]]}}"#),
        (7, r#"{"type":"txn","ops":[["append",9,4],["append",8,3]]}"#),
        (7, r#"{"type":"txn","ops":[["append",9,3],["append",8,4]]}"#),
        (8, r#"{"type":"lists","all":{"9":[3,8],"8":[4,9]}}"#),
    ];
    let known: Vec<_> = [("9", "3"), ("9", "4"), ("9", "8"), ("8", "3"), ("8", "4"), ("8", "9")]
        .map(|(key, value)| (item(Some(key), value), 1))
        .to_vec();
    assert_eq!(found(&bodies, &known, &item(Some("9"), "4")), [0, 2, 3]);
    assert_eq!(found(&bodies, &known, &item(Some("8"), "4")), [1, 2, 4, 5]);
}

#[test]
fn offsets_and_message_ids_are_neither_values_nor_keys() {
    let bodies = [
        (5, r#"{"type":"send","key":"9","msg":1,"msg_id":2}"#),
        (5, r#"{"type":"send_ok","offset":2,"in_reply_to":9}"#),
        (6, r#"{"type":"poll","offsets":{"9":2},"msg_id":2}"#),
        (7, r#"{"type":"poll_ok","msgs":{"9":[[2,1]]}}"#),
        (7, r#"{"type":"commit_offsets","offsets":{"9":2}}"#),
        (8, r#"{"type":"send","key":"8","msg":2,"msg_id":9}"#),
        (8, r#"{"type":"error","code":2,"text":"9"}"#),
        (9, r#"{"type":"poll_ok","msgs":{"9":[[1,2]]}}"#),
        (9, r#"{"type":"copy","key":"9","msg":2}"#),
    ];
    let known: Vec<_> = [("9", "1"), ("9", "2"), ("8", "2")].map(|(key, value)| (item(Some(key), value), 1)).to_vec();
    assert_eq!(found(&bodies, &known, &item(Some("9"), "2")), [7, 8]);
    assert_eq!(found(&bodies, &known, &item(Some("9"), "1")), [0, 3]);
    assert_eq!(found(&bodies, &known, &item(Some("8"), "2")), [5]);
}
