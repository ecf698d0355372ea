//! Tests that a field which no node reads, and which holds no values, changes nothing that an explanation claims.

use serde_json::{Value, json};

use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, has_part, is_possible};

const PARTITIONS: &str = "--nemesis partition --nemesis-interval 1";

/// A test of one design of `unread_fields.py`, and a part of its explanations that shows that values are traced.
struct Case {
    design: &'static str,
    options: String,
    expected: Value,
}

fn cases() -> Vec<Case> {
    let case = |design, workload: &str, network: &str, expected| {
        let options = format!("-w {workload} --node-count 3 --rate 30 --time-limit 3 {network}");
        Case { design, options, expected }
    };
    let each_value_twice = json!({"type": "copies", "redundant": 0});
    vec![
        case("batches", "broadcast", PARTITIONS, json!({"type": "no-retry"})),
        case("batches", "broadcast", "--latency 100", each_value_twice.clone()),
        case("hurries", "broadcast", "", each_value_twice),
        case("hurries", "g-set", "--loss 0.2", json!({"type": "no-retry"})),
        case("gives-up", "g-set", PARTITIONS, json!({"type": "gave-up"})),
        case("drops-retries", "g-set", "--loss 0.3", json!({"claim": "had"})),
        case("gives-up", "broadcast", "--latency 200", json!({"type": "messages-per-operation"})),
        case("drops", "broadcast", "", json!({"type": "never-returned"})),
        case("counts", "g-counter", PARTITIONS, json!({"claim": "sent"})),
        case("counts", "pn-counter", "--loss 0.2", json!({"claim": "sent"})),
        case("batches", "kafka", &format!("--key-count 2 {PARTITIONS}"), json!({"claim": "sent"})),
    ]
}

/// Returns the hints, the cited messages and the counts of copies of each explanation.
fn claims(explanations: &[Value]) -> Vec<Value> {
    let mut claims = Vec::new();
    for explanation in explanations {
        let steps = explanation["steps"].as_array().expect("steps");
        let cited: Vec<_> = steps.iter().filter_map(|step| step.get("messages")).collect();
        let copies: Vec<_> = steps.iter().map(|step| &step["fact"]).filter(|fact| fact["type"] == "copies").collect();
        claims.push(json!([explanation["title"], explanation["hints"], cited, copies]));
    }
    claims
}

/// Compares each case with its runs that have each of the `field_lists` in each of the `places`.
fn assert_fields_change_nothing(seed: u64, places: &[&str], field_lists: &[&str]) {
    for Case { design, options, expected } in cases() {
        let run_with = |arguments: &str| {
            Run::with("unread_fields.py", &format!("{options} --virtual-time -- {design} {arguments}"), seed)
        };
        let run = run_with("none");
        let plain = run.explanations(&[]);
        // Another seed may not run into the bug.
        assert!(seed != 1 || plain.iter().any(|it| has_part(it, &expected)), "{options}: {}", run.explained(&[]));
        if let Some(first) = plain.first() {
            Oracle::of(&run).check(first);
        }

        for place in places {
            for fields in field_lists {
                let changed = claims(&run_with(&format!("{place} {fields}")).explanations(&[]));
                let context = format!("{options} --seed {seed} -- {design} {place} {fields}");
                assert_eq!(changed.len(), plain.len(), "{context}");
                for (changed, plain) in changed.iter().zip(claims(&plain)) {
                    assert!(*changed == plain, "{context}:\n{changed}\ninstead of\n{plain}");
                }
            }
        }
    }
}

#[test]
fn unread_fields_change_no_hint_cited_message_or_count_of_copies() {
    if is_possible() {
        assert_fields_change_nothing(1, &["all"], &[""]);
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn unread_fields_change_nothing_alone_or_with_other_seeds() {
    if !is_possible() {
        return;
    }
    assert_fields_change_nothing(1, &["all"], &["sequence", "last_index", "indexes", "hops", "versions version_list"]);
    for seed in 1..4 {
        assert_fields_change_nothing(seed, &["batch", "ack", "status"], &[""]);
    }
}
