//! Tests the explanation of one buggy program for each workload that `sets.rs` does not cover.

use serde_json::{Value, json};

use crate::explain::expected::assert_expected;
use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, assert_fits, has_part, hints, is_possible};

const LOGS: &str = "-w kafka --node-count 2 --concurrency 4n --rate 100 --time-limit 5 --latency 50";
const REGISTERS: &str = "-w lin-kv --node-count 2 --concurrency 4n --rate 60 --time-limit 5 --latency 50";
const LISTS: &str = "-w txn-list-append --node-count 2 --concurrency 2n --rate 20 --time-limit 5 --latency 50";
const COUNTER: &str = "-w g-counter --node-count 3 --rate 20 --time-limit 5 --latency 20";
const IDS: &str = "-w unique-ids --node-count 5 --rate 20 --time-limit 15 --nemesis kill --nemesis-interval 2";
const ECHO: &str = "-w echo --node-count 2 --rate 5 --time-limit 5 --strict";

/// Checks the claims with the oracle, and the wording against a golden file.
fn verify(run: &Run, name: &str, explanations: &[Value]) {
    let oracle = Oracle::of(run);
    for explanation in explanations {
        oracle.check(explanation);
    }
    assert_expected(name, explanations);
}

/// Returns a pattern that matches steps about these operations.
fn operations(indices: &[u64]) -> Value {
    indices.iter().map(|op| json!({"claim": "operation", "op": op})).collect()
}

#[test]
fn an_offset_assigned_by_two_nodes_is_explained_with_both_sends_and_polls() {
    if !is_possible() {
        return;
    }
    let run = Run::of("kafka_own_offsets.py", LOGS, 1);
    let explanations = run.explanations(&[]);
    assert_fits(&explanations[0], &json!({"key": "9", "steps": operations(&[10, 88, 1022, 6, 88, 1022])}));
    let lost = explanations.iter().find(|explanation| explanation["anomaly"] == "lost-write").expect("a lost write");
    let in_no_poll = json!({"type": "in-no-poll", "value": "12", "polls": 36});
    assert_fits(
        &lost["steps"],
        &json!([{"op": 59}, {"op": 88}, {"fact": {"type": "polled"}}, {}, {"fact": in_no_poll}]),
    );
    let journey = run.explanations(&["--key", "9", "--value", "12"]);
    assert_fits(
        &journey[0]["steps"],
        &json!([
            {"op": 55},
            {"claim": "had", "node": "n1", "messages": [74]},
            {"op": 59},
            {"claim": "had", "node": "n0", "messages": [80]},
            {"fact": {"type": "not-polled", "value": "12"}},
        ]),
    );
    verify(&run, "kafka-journey", &journey);
}

#[test]
fn a_stale_read_is_explained_with_its_window_and_the_local_reply() {
    if !is_possible() {
        return;
    }
    let run = Run::of("kv_local.py", REGISTERS, 1);
    let explanations = run.explanations(&[]);
    let held = json!({"type": "possible-values", "key": "0", "values": ["3"]});
    assert_fits(&explanations[0]["steps"], &json!([{"op": 457}, {"op": 469}, {"op": 471}, {"fact": held}]));
    assert_eq!(hints(&explanations[0]), ["stale-replica", "unconfirmed-write"]);
    let uses = run.explanations(&["--key", "0", "--value", "1"]);
    assert!([457, 471].iter().all(|op| has_part(&uses[0], &json!({"op": op}))), "{}", uses[0]);
}

#[test]
fn a_cycle_is_explained_with_its_micro_operations() {
    if !is_possible() {
        return;
    }
    let run = Run::of("txn_local.py", LISTS, 1);
    let explanations = run.explanations(&[]);
    assert_fits(
        &explanations[1]["steps"],
        &json!([
            {"claim": "operation"},
            {"claim": "operation"},
            {"fact": {"type": "dependency", "kind": "rw", "key": "10", "value": "14", "next": "16"}},
            {"fact": {"type": "dependency", "kind": "ww", "key": "10", "value": "16", "next": "15"}},
            {"claim": "had", "node": "n1", "messages": [120]},
        ]),
    );
    assert_eq!(
        explanations[0]["anomaly"], "incompatible-order",
        "this anomaly comes first, because cycles assume one order for each list"
    );
}

#[test]
fn a_lost_counter_update_is_explained_with_three_messages() {
    if !is_possible() {
        return;
    }
    let run = Run::of("counter_race.py", COUNTER, 1);
    let explanations = run.explanations(&[]);
    let steps = explanations[0]["steps"].as_array().expect("steps");
    assert_fits(&steps[0]["fact"], &json!({"type": "acknowledged-adds", "sum": 83}));
    let overwrite = json!({"type": "overwrite", "fault": {"type": "lost-update", "value": null}});
    assert_fits(&steps[1], &json!({"fact": overwrite, "messages": [22, 16, 23]}));
    assert_fits(&steps[steps.len() - 1], &json!({"node": "n2", "op": 205}));
    assert_eq!(hints(&explanations[0]), ["lost-updates"]);
    let adds = run.explanations(&["--value", "3"]);
    verify(&run, "g-counter-journey", &adds);
    verify(&run, "g-counter-node", &run.explanations(&["--node", "n0"]));
}

#[test]
fn a_repeated_id_is_explained_with_both_requests_and_the_restart() {
    if !is_possible() {
        return;
    }
    let run = Run::of("ids_from_zero.py", IDS, 1);
    let explanations = run.explanations(&[]);
    let steps = json!([{"op": 110}, {"claim": "outage", "node": "n0"}, {"op": 368}]);
    assert_fits(&explanations[0], &json!({"value": "\"n0-19\"", "steps": steps}));
    assert_eq!(hints(&explanations[0]), ["ids-repeat-after-restart"]);
}

#[test]
fn a_muted_node_is_explained_with_the_line_the_rule_and_the_ignored_messages() {
    if !is_possible() {
        return;
    }
    let run = Run::of("echo_talks.py", ECHO, 1);
    let explanations = run.explanations(&[]);
    assert_fits(
        &explanations[0]["steps"],
        &json!([
            {"fact": {"type": "invalid-output", "node": "n0", "line": "handling request 3"}},
            {"fact": {"type": "output-rule"}},
            {"fact": {"type": "unheard", "count": 1, "message_type": "echo_ok", "to": "c5"}},
        ]),
    );
    assert_fits(
        &explanations[1]["steps"],
        &json!([
            {"op": 18},
            {"claim": "sent", "fate": "delivered", "messages": [22]},
            {"fact": {"type": "muted-before-answer", "node": "n0"}},
            {"op": 51, "kind": "info"},
        ]),
    );
    verify(&run, "echo-node", &run.explanations(&["--node", "n0"]));
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn a_failure_that_needs_no_fault_is_shown_with_a_minimal_test() {
    if !is_possible() {
        return;
    }
    let options = "-w pn-counter --node-count 3 --rate 20 --time-limit 10 --virtual-time";
    let run = Run::with_experiments("pn_greater.py", options, 1, 50);
    let cause = run.explanations(&[]).pop().expect("a cause");
    assert_fits(&cause, &json!({"anomaly": "cause", "needs_no_fault": true}));
    assert!(cause["command"].as_str().is_some_and(|command| command.contains(" --node-count 2 ")), "{cause}");
    assert_expected("cause-few-operations", &[cause]);
    // Earlier releases did not store whether a fault is needed.
    let stored = std::fs::read_to_string(run.file("cause.json")).expect("a stored cause");
    std::fs::write(run.file("cause.json"), stored.replace(r#""needs_no_fault":true,"#, ""))
        .expect("the file is writable");
    let cause = run.explanations(&[]).pop().expect("a cause");
    assert_fits(&cause, &json!({"anomaly": "cause", "needs_no_fault": false}));
    let options = "-w g-counter --node-count 2 --rate 10 --time-limit 4 --latency 40 --virtual-time";
    let run = Run::with_experiments("counter_hasty.py", options, 2, 50);
    let cause = run.explanations(&[]).pop().expect("a cause");
    assert_fits(&cause, &json!({"anomaly": "cause", "needs_no_fault": true}));
    // The last step states the lowest latency at which the test fails, and the command uses that latency.
    let mut words = cause["command"].as_str().expect("a command").split(' ').skip_while(|word| *word != "--latency");
    let latency = words.nth(1).expect("a latency");
    let last = cause["steps"].as_array().and_then(|steps| steps.last()).expect("a step");
    let mut numbers = last["sentence"].as_str().expect("a sentence").split(|it: char| !it.is_ascii_digit());
    assert!(last["time_us"].is_null() && numbers.any(|number| number == latency), "{cause}");
    assert_expected("cause-latency", &[cause]);
}

#[test]
fn an_exception_that_prevented_a_reply_is_reported_even_in_a_valid_test() {
    if !is_possible() {
        return;
    }
    let run = Run::of("kafka_unknown.py", "-w kafka --node-count 1 --concurrency 2n --rate 100 --time-limit 10", 2);
    assert!(run.status == 0 && run.printed.contains("KeyError: '28'"), "{}", run.printed);
    let explanations = run.explanations(&[]);
    assert_eq!(explanations[0]["anomaly"], "silent");
    assert!(has_part(&explanations[0], &json!({"type": "unanswered-requests", "node": "n0", "is_silent": false})));
    assert!(Oracle::of(&run).check(&explanations[0]) > 2, "{}", explanations[0]);
}
