//! Tests for inferring value paths and finding the messages that carry a value.

use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::Header;
use gossip_gloomers_simulator::workload::WorkloadKind;

use super::*;

fn records(bodies: &[(u64, &str)]) -> Vec<MessageRecord> {
    let record = |(id, (ms, body)): (u64, &(u64, &str))| MessageRecord {
        id,
        src: "n0".into(),
        dest: "n1".into(),
        body: (*body).into(),
        header: Header::parse(body, None),
        array: None,
        sent: Time::from_millis(*ms),
        fates: std::iter::empty().collect(),
        is_duplicated: false,
    };
    (0..).zip(bodies).map(record).collect()
}

fn item(key: Option<&str>, value: &str) -> TracedItem {
    TracedItem { key: key.map(str::to_owned), value: value.to_owned() }
}

fn found(bodies: &[(u64, &str)], known: &[(TracedItem, u64)], wanted: &TracedItem) -> Vec<usize> {
    found_if_given_to("n0", bodies, known, wanted)
}

fn found_if_given_to(
    node: &str,
    bodies: &[(u64, &str)],
    known: &[(TracedItem, u64)],
    wanted: &TracedItem,
) -> Vec<usize> {
    let records = records(bodies);
    let mut given = ClientValues::default();
    for (item, ms) in known {
        given.add(node, item.clone(), Time::from_millis(*ms));
    }
    let maximum = given.running_maximum();
    let paths = ValuePaths::infer(Roles::of(WorkloadKind::Kafka.descriptor().bodies), records.iter(), given, &maximum);
    paths.carriers(records.iter(), std::slice::from_ref(wanted)).swap_remove(0)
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
fn a_counter_that_lags_behind_the_values_does_not_match() {
    let texts: Vec<String> = (0..40).map(|n| format!("{{\"type\":\"g\",\"seq\":{},\"v\":[{n}]}}", n / 4)).collect();
    let bodies: Vec<(u64, &str)> = texts.iter().map(|text| (50, &**text)).collect();
    let known: Vec<_> = (0..40).map(|n| (item(None, &n.to_string()), 1)).collect();
    assert_eq!(found(&bodies, &known, &item(None, "4")), [4]);
}

#[test]
fn a_counter_that_starts_ahead_of_the_values_does_not_match() {
    let texts: Vec<_> = (0..400).map(|n| (n, format!("{{\"type\":\"g\",\"seq\":{},\"v\":{n}}}", 1 + n / 4))).collect();
    let bodies: Vec<(u64, &str)> = texts.iter().map(|(ms, text)| (*ms, &**text)).collect();
    let known: Vec<_> = (0..400).map(|n| (item(None, &n.to_string()), n)).collect();
    assert_eq!(found(&bodies, &known, &item(None, "40")), [40]);
}

#[test]
fn a_numeric_string_matches_the_number() {
    let bodies = [(5, r#"{"type":"put","v":{"n":"4"}}"#), (5, r#"{"type":"put","v":{"n":"1"}}"#)];
    let known = [(item(None, "1"), 0), (item(None, "4"), 0)];
    assert_eq!(found(&bodies, &known, &TracedItem::unkeyed(&Value::Int(4))), [0]);
    assert_eq!(TracedItem::unkeyed(&Value::str("4")), TracedItem::unkeyed(&Value::Int(4)));
}

#[test]
fn deltas_do_not_match_but_a_list_of_old_values_does() {
    let known: Vec<_> = (0..40).map(|n| (item(None, &n.to_string()), n)).collect();
    let found = |body: &dyn Fn(u64) -> String| {
        let texts: Vec<String> = (0..40).map(body).collect();
        let bodies: Vec<(u64, &str)> = (10..).zip(texts.iter().map(|text| &**text)).collect();
        found(&bodies, &known, &item(None, "1")).len()
    };
    assert_eq!(found(&|n| format!(r#"{{"type":"delta","plus":{}}}"#, n % 4)), 0);
    assert_eq!(found(&|n| format!(r#"{{"type":"deltas","plus":[{0},{0},1]}}"#, n % 4)), 0);
    assert_eq!(found(&|n| format!(r#"{{"type":"first","values":[0,1,2,{}]}}"#, 3 + n / 40)), 40);
}

#[test]
fn deltas_in_a_short_run_are_recognized_because_the_sender_never_received_them() {
    let known: Vec<_> = (0..12).map(|n| (item(None, &n.to_string()), n)).collect();
    let texts: Vec<String> = (0..36).map(|n| format!(r#"{{"type":"delta","plus":{}}}"#, n % 12)).collect();
    let bodies: Vec<(u64, &str)> = (12..).zip(texts.iter().map(|text| &**text)).collect();
    let wanted = item(None, "1");
    assert_eq!(found_if_given_to("n0", &bodies, &known, &wanted), [1, 13, 25]);
    assert!(found_if_given_to("n2", &bodies, &known, &wanted).is_empty());
}

#[test]
fn a_keyed_value_matches_only_next_to_or_under_its_key() {
    let bodies = [
        (5, r#"{"type":"replicate","key":"9","msg":4}"#),
        (5, r#"{"type":"replicate","key":"8","msg":4}"#),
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
