//! Tests that explanations state facts, even if the facts suggest a mistake that the program does not have.

use serde_json::{Value, json};

use crate::explain::run::{Run, has_part, hints, is_possible};
use crate::prose::mentions;

const SET: &str = "-w g-set --node-count 1 --rate 10 --time-limit 2 --strict";
const LOG: &str = "-w kafka --node-count 1 --concurrency 2n --rate 10 --time-limit 1";

/// Runs a bug from `misleading.py`. Returns the run and its explanations, or `None` if programs cannot run here.
fn run(bug: &str, options: &str) -> Option<(Run, Vec<Value>)> {
    let run = is_possible().then(|| Run::with("misleading.py", &format!("{options} --virtual-time -- {bug}"), 1))?;
    let explanations = run.explanations(&[]);
    Some((run, explanations))
}

#[test]
fn a_padded_list_is_quoted_and_gets_no_hint() {
    let Some((run, all)) = run("padded", SET) else { return };
    assert!(all.iter().all(|it| hints(it).is_empty()) && mentions(&run.printed, "returned [0,0"), "{}", run.printed);
}

#[test]
fn an_overwrite_without_concurrency_is_not_called_a_race() {
    let Some((run, all)) = run("overwrites", "-w g-counter --node-count 2 --rate 5 --time-limit 3") else { return };
    assert!(hints(&all[0]).contains(&"lost-updates") && !run.explained(&[]).contains("race"), "{}", run.printed);
}

#[test]
fn a_duplicate_in_a_log_is_not_also_described_as_a_skip() {
    let Some((run, all)) = run("doubles", LOG) else { return };
    assert!(!all.is_empty() && all.iter().all(|it| it["anomaly"] == "duplicate"), "{all:?}");
    assert_eq!(run.printed.matches("first case").count(), 1, "{}", run.printed);
}

#[test]
fn a_history_that_the_checker_rejects_is_explained_with_the_bodies() {
    let Some((run, _)) = run("swaps", LOG) else { return };
    for report in [&run.printed, &run.explained(&[])] {
        assert!(mentions(report, r#""offset": 0"#) || mentions(report, r#""offset":0"#), "{report}");
        assert!(report.replace(' ', "").contains("[[1,0]"), "{report}");
    }
}

#[test]
fn operations_that_never_succeed_are_explained_even_if_their_error_is_ordinary() {
    let Some((run, all)) = run("refuses", "-w lin-kv --node-count 1 --rate 30 --time-limit 2") else { return };
    assert!(run.status == 1 && has_part(&all[0], &json!({"anomaly": "no success"})), "{}", run.printed);
}

#[test]
fn a_run_that_fails_only_a_check_of_the_whole_run_is_explained() {
    if is_possible() {
        let run = Run::of("kv_local.py", "-w lin-kv --node-count 1 --rate 30 --time-limit 2 --availability 0.99", 1);
        assert!(run.status == 1 && run.explanations(&[])[0]["anomaly"] == "failed check", "{}", run.printed);
        assert!(run.printed.contains(r#""error""#), "{}", run.printed);
    }
}

#[test]
fn harmless_exceptions_do_not_displace_the_anomaly() {
    let Some((run, all)) = run("noisy", SET) else { return };
    assert_eq!([&all[0]["anomaly"], &all[1]["anomaly"]], ["lost", "exception"]);
    assert_eq!(run.printed.matches("\nexception: ").count(), 1, "{}", run.printed);
}

#[test]
fn a_value_that_left_over_a_socket_is_shown_with_its_receiver_and_the_faults() {
    let options = "-w g-set --node-count 2 --rate 10 --time-limit 6 --nemesis partition --nemesis-interval 2";
    let Some((_, all)) = run("forwards", options) else { return };
    let all = Value::from(all);
    assert!(has_part(&all, &json!({"type": "socket-peers", "node": "n1", "peers": ["n0"]})), "{all}");
    assert!(has_part(&all[0], &json!({"type": "partition"})) && !has_part(&all, &json!({"type": "not-killed"})));
}

#[test]
fn a_reply_to_a_peer_is_not_mistaken_for_the_reply_to_the_client() {
    let Some((run, all)) = run("tardy", "-w echo --node-count 2 --rate 2 --time-limit 8 --strict") else { return };
    let timeout = all.iter().find(|it| it["anomaly"] == "no success").expect("an operation timed out");
    assert!(!has_part(timeout, &json!({"type": "never-answered"})), "{timeout}");
    assert!(!mentions(&run.printed, "instead of"), "{}", run.printed);
}
