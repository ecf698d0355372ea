//! Faults that look like other faults: what is said of each, and what would be false.

use serde_json::{Value, json};

use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, has_part, is_possible};

const SET: &str = "-w g-set --node-count 2 --rate 20 --time-limit 2";
const COUNTER: &str = "-w g-counter --node-count 2 --rate 60 --time-limit 2 --latency 20";

/// Runs a fault of `lookalikes.py`, whose explanations must have a part that fits one pattern, and none that fits the
/// others.
fn says(fault: &str, options: &str, said: &Value, unsaid: &[Value]) {
    if !is_possible() {
        return;
    }
    let run = Run::with("lookalikes.py", &format!("{options} --virtual-time -- {fault}"), 1);
    let (oracle, explanations) = (Oracle::of(&run), run.explanations(&[]));
    let has = |pattern: &Value| explanations.iter().any(|it| has_part(it, pattern));
    assert!(has(said) && !unsaid.iter().any(has), "{}", run.explained(&["--json"]));
    oracle.check(&explanations[0]);
}

#[test]
fn nodes_that_sent_a_value_once_each_did_not_give_up() {
    says(
        "flood",
        "-w g-set --node-count 3 --rate 40 --time-limit 1 --loss 0.5",
        &json!({"type": "no-retry", "count": 2}),
        &[json!({"type": "gave-up"})],
    );
}

#[test]
fn a_node_that_had_a_value_and_sent_others_without_it_is_named() {
    says(
        "half",
        "-w g-set --node-count 3 --rate 40 --time-limit 1 --strict",
        &json!({"type": "not-passed-on"}),
        &[json!({"type": "no-retry"})],
    );
}

#[test]
fn a_node_can_race_with_itself() {
    let options = "-w g-counter --node-count 1 --concurrency 3 --rate 60 --time-limit 2 --latency 20";
    says("unlocked", options, &json!({"type": "lost-updates"}), &[json!({"type": "init-races"})]);
}

#[test]
fn nobody_knows_that_a_packed_message_lacks_a_value() {
    says(
        "packed",
        &format!("{SET} --loss 0.5"),
        &json!({"type": "other-messages", "is_visible": true}),
        &[json!({"claim": "not-sent"}), json!({"type": "no-retry"})],
    );
}

#[test]
fn an_exception_is_told_though_no_client_was_left_waiting() {
    says(
        "misspelt",
        SET,
        &json!({"type": "stderr-line", "line": "KeyError: 'elemnet'"}),
        &[json!({"type": "value-replaced"})],
    );
}

#[test]
fn a_reader_that_died_of_another_nodes_message_is_told() {
    says(
        "reader",
        "-w g-set --node-count 2 --rate 2 --time-limit 4",
        &json!({"type": "unanswered-requests", "is_silent": true}),
        &[],
    );
}

#[test]
fn a_node_that_only_answers_has_stopped() {
    says(
        "blocked",
        SET,
        &json!({"anomaly": "stopped", "steps": [{"claim": "sent", "node": "n0"}]}),
        &[json!({"anomaly": "stopped", "steps": [{"claim": "sent", "node": "n1"}]})],
    );
}

#[test]
fn a_node_that_does_not_even_answer_hangs() {
    says(
        "hangs",
        SET,
        &json!({"anomaly": "stopped", "steps": [{"claim": "had", "node": "n1"}, {}, {}]}),
        &[json!({"anomaly": "stopped", "steps": [{"claim": "sent", "node": "n1"}]})],
    );
}

#[test]
fn nodes_that_ask_again_still_wait_for_each_other() {
    says(
        "insists",
        SET,
        &json!({"anomaly": "waiting", "steps": [{"node": "n0", "to": "n1"}, {"node": "n1", "to": "n0"}, {}]}),
        &[],
    );
}

#[test]
fn a_register_that_falls_is_named() {
    says(
        "falls",
        COUNTER,
        &json!({"type": "falling-counter"}),
        &[json!({"type": "lost-updates"}), json!({"type": "init-races"})],
    );
}

#[test]
fn a_failed_cas_is_blamed_only_for_what_is_missing() {
    says("careless", COUNTER, &json!({"type": "adds-after-failed-cas"}), &[]);
    says("pending", COUNTER, &json!({"anomaly": "wrong sum"}), &[json!({"type": "adds-after-failed-cas"})]);
}

#[test]
fn a_race_for_another_key_is_not_blamed_for_a_sum() {
    says(
        "nonce",
        COUNTER,
        &json!({"anomaly": "wrong sum"}),
        &[json!({"type": "lost-updates"}), json!({"type": "init-races"})],
    );
}

#[test]
fn what_ids_are_made_of_is_not_guessed() {
    says(
        "wraps",
        "-w unique-ids --node-count 1 --rate 20 --time-limit 1",
        &json!({"anomaly": "duplicate id"}),
        &[json!({"type": "id-without-separator"}), json!({"type": "ids-from-clock"})],
    );
}

#[test]
fn the_only_node_with_registers_is_no_stale_replica() {
    let options = "-w lin-kv --node-count 2 --concurrency 2n --rate 40 --time-limit 2 --latency 5";
    says("leader", options, &json!({"anomaly": "not linearizable"}), &[json!({"type": "stale-replica"})]);
}

#[test]
fn a_message_that_was_polled_at_another_offset_was_polled() {
    let options = "-w kafka --node-count 1 --concurrency 2n --rate 10 --time-limit 1";
    says(
        "offsets",
        options,
        &json!({"type": "not-polled", "value": "1", "offset": 1}),
        &[json!({"type": "not-polled", "value": "1", "offset": null})],
    );
}

#[test]
fn an_exception_comes_before_the_experiments() {
    if is_possible() {
        let run = Run::proven("lookalikes.py", &format!("{SET} --virtual-time -- misspelt"), 1, 20);
        let cause = run.explanations(&[]).pop().filter(|it| it["anomaly"] == "cause").expect("a cause");
        let (before, _) = run.printed.split_once(cause["title"].as_str().expect("a title")).expect(&run.printed);
        assert!(before.contains("KeyError: 'elemnet'"), "{before}");
    }
}

#[test]
fn a_poll_that_is_numbered_from_zero_begins_too_early() {
    says(
        "slices",
        "-w kafka --node-count 1 --rate 100 --time-limit 2",
        &json!({"type": "offsets-too-early"}),
        &[json!({"type": "offset-left-out"})],
    );
}

#[test]
fn a_key_that_vanishes_is_told_with_the_write_before() {
    says("falsy", "-w lin-kv --node-count 1 --rate 40 --time-limit 3 --strict", &json!({"anomaly": "vanished"}), &[]);
}
