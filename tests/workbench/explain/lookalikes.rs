//! Tests bugs that resemble other bugs: each must get the right explanation and not the misleading one.

use serde_json::{Value, json};

use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, has_part, is_possible};

const SET: &str = "-w g-set --node-count 2 --rate 20 --time-limit 2";
const COUNTER: &str = "-w g-counter --node-count 2 --rate 60 --time-limit 2 --latency 20";

/// Runs `lookalikes.py` with the given bug. Some part of the explanations must match `expected`, and no part may match
/// a pattern in `forbidden`.
fn assert_explains(bug: &str, options: &str, expected: &Value, forbidden: &[Value]) {
    if !is_possible() {
        return;
    }
    let run = Run::with("lookalikes.py", &format!("{options} --virtual-time -- {bug}"), 1);
    let (oracle, explanations) = (Oracle::of(&run), run.explanations(&[]));
    let has = |pattern: &Value| explanations.iter().any(|it| has_part(it, pattern));
    assert!(has(expected) && !forbidden.iter().any(has), "{}", run.explained(&["--json"]));
    oracle.check(&explanations[0]);
}

#[test]
fn sending_once_is_not_reported_as_giving_up() {
    assert_explains(
        "flood",
        "-w g-set --node-count 3 --rate 40 --time-limit 1 --loss 0.5",
        &json!({"type": "no-retry", "count": 2}),
        &[json!({"type": "gave-up"})],
    );
}

#[test]
fn a_node_that_forwards_other_values_but_not_this_one_is_identified() {
    assert_explains(
        "half",
        "-w g-set --node-count 3 --rate 40 --time-limit 1 --strict",
        &json!({"type": "not-passed-on"}),
        &[json!({"type": "no-retry"})],
    );
}

#[test]
fn a_node_can_race_with_itself() {
    let options = "-w g-counter --node-count 1 --concurrency 3 --rate 60 --time-limit 2 --latency 20";
    assert_explains("unlocked", options, &json!({"type": "lost-updates"}), &[json!({"type": "init-races"})]);
}

#[test]
fn a_compressed_message_is_not_claimed_to_omit_a_value() {
    assert_explains(
        "packed",
        &format!("{SET} --loss 0.5"),
        &json!({"type": "other-messages", "is_visible": true}),
        &[json!({"claim": "not-sent"}), json!({"type": "no-retry"})],
    );
}

#[test]
fn an_exception_is_reported_even_if_no_client_was_left_waiting() {
    assert_explains(
        "misspelt",
        SET,
        &json!({"type": "stderr-line", "line": "KeyError: 'elemnet'"}),
        &[json!({"type": "value-replaced"})],
    );
}

#[test]
fn a_reader_thread_that_crashed_on_a_peer_message_is_reported() {
    assert_explains(
        "reader",
        "-w g-set --node-count 2 --rate 2 --time-limit 4",
        &json!({"type": "unanswered-requests", "is_silent": true}),
        &[],
    );
}

#[test]
fn a_node_that_only_replies_is_reported_as_stopped() {
    assert_explains(
        "blocked",
        SET,
        &json!({"anomaly": "stopped", "steps": [{"claim": "sent", "node": "n0"}]}),
        &[json!({"anomaly": "stopped", "steps": [{"claim": "sent", "node": "n1"}]})],
    );
}

#[test]
fn a_node_that_does_not_even_reply_is_reported_as_hanging() {
    assert_explains(
        "hangs",
        SET,
        &json!({"anomaly": "stopped", "steps": [{"claim": "had", "node": "n1"}, {}, {}]}),
        &[json!({"anomaly": "stopped", "steps": [{"claim": "sent", "node": "n1"}]})],
    );
}

#[test]
fn a_deadlock_is_detected_despite_retries() {
    assert_explains(
        "insists",
        SET,
        &json!({"anomaly": "waiting", "steps": [{"node": "n0", "to": "n1"}, {"node": "n1", "to": "n0"}, {}]}),
        &[],
    );
}

#[test]
fn a_decreasing_counter_gets_a_hint() {
    assert_explains(
        "falls",
        COUNTER,
        &json!({"type": "falling-counter"}),
        &[json!({"type": "lost-updates"}), json!({"type": "init-races"})],
    );
}

#[test]
fn a_race_on_another_key_is_not_blamed_for_a_wrong_sum() {
    assert_explains(
        "nonce",
        COUNTER,
        &json!({"anomaly": "wrong sum"}),
        &[json!({"type": "lost-updates"}), json!({"type": "init-races"})],
    );
}

#[test]
fn the_id_scheme_is_not_guessed() {
    assert_explains(
        "wraps",
        "-w unique-ids --node-count 1 --rate 20 --time-limit 1",
        &json!({"anomaly": "duplicate id"}),
        &[json!({"type": "ids-from-clock"})],
    );
}

#[test]
fn the_only_node_that_stores_registers_is_not_a_stale_replica() {
    let options = "-w lin-kv --node-count 2 --concurrency 2n --rate 40 --time-limit 2 --latency 5";
    assert_explains("leader", options, &json!({"anomaly": "not linearizable"}), &[json!({"type": "stale-replica"})]);
}

#[test]
fn an_entry_polled_at_another_offset_counts_as_polled() {
    let options = "-w kafka --node-count 1 --concurrency 2n --rate 10 --time-limit 1";
    assert_explains(
        "offsets",
        options,
        &json!({"type": "not-polled", "value": "1", "offset": 1}),
        &[json!({"type": "not-polled", "value": "1", "offset": null})],
    );
}

#[test]
fn an_exception_is_printed_beside_the_anomaly_in_the_minimal_test() {
    if is_possible() {
        let run = Run::with_experiments("lookalikes.py", &format!("{SET} --virtual-time -- misspelt"), 1, 20);
        let (before, _) = run.printed.split_once("lost: in the minimal test").expect(&run.printed);
        assert!(before.contains("KeyError: 'elemnet'"), "{before}");
    }
}

#[test]
fn a_poll_renumbered_from_zero_starts_too_early() {
    assert_explains(
        "slices",
        "-w kafka --node-count 1 --rate 100 --time-limit 2",
        &json!({"type": "offsets-too-early"}),
        &[json!({"type": "offset-left-out"})],
    );
}

#[test]
fn a_vanished_key_is_shown_with_the_preceding_write() {
    assert_explains(
        "falsy",
        "-w lin-kv --node-count 1 --rate 40 --time-limit 3 --strict",
        &json!({"anomaly": "vanished"}),
        &[],
    );
}
