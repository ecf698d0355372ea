//! Tests that the cause and the explanation speak of the same test, and that machine faults count as faults.

use serde_json::{Value, json};
use test_support::prose::mentions;

use crate::explain::run::{Run, assert_fits, has_part, is_possible};

#[test]
fn the_explanation_of_the_minimal_test_names_the_message_that_the_cause_drops() {
    if !is_possible() {
        return;
    }
    let options = "-w broadcast --node-count 3 --rate 10 --time-limit 4 --loss 0.3 --strict --virtual-time";
    let run = Run::with_experiments("broadcast_once.py", options, 1, 60);
    let cause = run.explanations(&[]).pop().expect("a cause");
    let (fault, minimal) = (&cause["steps"][0], &cause["minimal_test"][0]);
    assert!(has_part(minimal, &json!({"claim": "sent", "fate": "lost", "time_us": fault["time_us"]})), "{cause}");

    let title = format!("in the minimal test, {}", minimal["title"].as_str().expect("a title"));
    assert!(mentions(&run.printed, &title) && mentions(&run.explained(&[]), &title), "{}", run.printed);
    let stored = run.explanations(&[run.file("minimal").to_str().expect("UTF-8")]);
    assert_eq!(stored[0], *minimal);
}

/// Returns the cause of a counter that loses updates, with jitter and this latency.
fn cause_with_jitter(latency: u32, experiments: u32) -> Value {
    let options = format!("-w g-counter --node-count 2 --rate 1000 --time-limit 1 --latency {latency} --jitter busy");
    let run = Run::with_experiments("misleading.py", &format!("{options} --virtual-time -- races"), 1, experiments);
    run.explanations(&[]).pop().expect("a cause")
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn jitter_counts_as_a_fault_until_simultaneous_requests_replace_it() {
    if is_possible() {
        let cause = cause_with_jitter(0, 1);
        assert!(cause["needs_no_fault"] == false && cause.to_string().contains("take a random time"), "{cause}");
        let cause = cause_with_jitter(0, 200);
        assert!(cause["needs_no_fault"] == true && cause.to_string().contains(" --jitter none "), "{cause}");
        assert_eq!(cause["steps"][0]["time_us"], cause["steps"][1]["time_us"], "{cause}");
        assert_fits(&cause_with_jitter(20, 200), &json!({"needs_no_fault": true}));
    }
}
