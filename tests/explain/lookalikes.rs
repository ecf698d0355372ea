//! Faults that look like other faults: what is said of each, and what would be false.

use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, is_possible};

const SET: &str = "-w g-set --node-count 2 --rate 20 --time-limit 2";
const COUNTER: &str = "-w g-counter --node-count 2 --rate 60 --time-limit 2 --latency 20";

/// Runs a fault of `lookalikes.py`, of which one thing must be said, and others must not.
fn says(fault: &str, options: &str, said: &str, unsaid: &[&str]) {
    if !is_possible() {
        return;
    }
    let run = Run::with("lookalikes.py", &format!("{options} --virtual-time -- {fault}"), 1);
    let (oracle, explanations) = (Oracle::of(&run), run.explanations(&[]));
    let text = serde_json::to_string(&explanations).expect("JSON");
    assert!(text.contains(said) && !unsaid.iter().any(|words| text.contains(words)), "{}", run.explained(&[]));
    oracle.check(&explanations[0]);
}

#[test]
fn nodes_that_sent_a_value_once_each_did_not_give_up() {
    says("flood", "-w g-set --node-count 3 --rate 40 --time-limit 1 --loss 0.5", " once each, in vain", &["gave up"]);
}

#[test]
fn a_node_that_had_a_value_and_sent_others_without_it_is_named() {
    says("half", "-w g-set --node-count 3 --rate 40 --time-limit 1 --strict", "not passed on", &["no retry"]);
}

#[test]
fn a_node_can_race_with_itself() {
    let options = "-w g-counter --node-count 1 --concurrency 3 --rate 60 --time-limit 2 --latency 20";
    says("unlocked", options, "read-modify-write race", &["another node"]);
}

#[test]
fn nobody_knows_that_a_packed_message_lacks_a_value() {
    says("packed", &format!("{SET} --loss 0.5"), "none that arrived shows the value", &["Nobody", "no retry"]);
}

#[test]
fn an_exception_is_told_though_no_client_was_left_waiting() {
    says("misspelt", SET, "KeyError: 'elemnet'", &["lost it"]);
}

#[test]
fn a_reader_that_died_of_another_nodes_message_is_told() {
    says("reader", "-w g-set --node-count 2 --rate 2 --time-limit 4", " answered nobody from ", &[]);
}

#[test]
fn a_node_that_only_answers_has_stopped() {
    says("blocked", SET, "n0 sent other servers nothing but answers after ", &["n1 sent other servers"]);
}

#[test]
fn a_node_that_does_not_even_answer_hangs() {
    says("hangs", SET, "n1 sent no message at all after ", &["n1 sent other servers"]);
}

#[test]
fn nodes_that_ask_again_still_wait_for_each_other() {
    says("insists", SET, "n0 waits for n1, which waits for n0", &[]);
}

#[test]
fn a_register_that_falls_is_named() {
    says("falls", COUNTER, "a register that falls", &["race"]);
}

#[test]
fn a_failed_cas_is_blamed_only_for_what_is_missing() {
    says("careless", COUNTER, "failed cas ignored", &[]);
    says("pending", COUNTER, "wrong sum", &["failed cas ignored", "never added"]);
}

#[test]
fn a_race_for_another_key_is_not_blamed_for_a_sum() {
    says("nonce", COUNTER, "wrong sum", &["race"]);
}

#[test]
fn what_ids_are_made_of_is_not_guessed() {
    says("wraps", "-w unique-ids --node-count 1 --rate 20 --time-limit 1", "duplicate id", &["without a"]);
}

#[test]
fn the_only_node_with_registers_is_no_stale_replica() {
    let options = "-w lin-kv --node-count 2 --concurrency 2n --rate 40 --time-limit 2 --latency 5";
    says("leader", options, "not linearizable", &["stale replica"]);
}

#[test]
fn a_message_that_was_polled_at_another_offset_was_polled() {
    let options = "-w kafka --node-count 1 --concurrency 2n --rate 10 --time-limit 1";
    says("offsets", options, "No poll brought 1 at offset 1.", &["No poll brought 1."]);
}

#[test]
fn an_exception_comes_before_the_experiments() {
    if is_possible() {
        let run = Run::proven("lookalikes.py", &format!("{SET} --virtual-time -- misspelt"), 1, 20);
        let (before, _) = run.printed.split_once("\ncause: ").expect(&run.printed);
        assert!(before.contains("KeyError: 'elemnet'"), "{before}");
    }
}

#[test]
fn a_poll_that_is_numbered_from_zero_begins_too_early() {
    says(
        "slices",
        "-w kafka --node-count 1 --rate 100 --time-limit 2",
        "offsets before the one asked for",
        &["left out"],
    );
}

#[test]
fn a_key_that_vanishes_is_told_with_the_write_before() {
    says("falsy", "-w lin-kv --node-count 1 --rate 40 --time-limit 3 --strict", "was missing after a client ", &[]);
}
