//! Tests that each common bug gets its own hint and no others, and that the oracle confirms every claim.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use test_support::prose::collapse_whitespace;

use crate::command_line::cause::plan_file;
use crate::explain::expected::assert_expected;
use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, assert_fits, has_part, hints, is_possible};

const SET: &str = "-w g-set --node-count 2 --rate 40 --time-limit 2 --latency 30 --strict";
const COUNTER: &str = "-w g-counter --node-count 1 --rate 40 --time-limit 2 --latency 20";
const LOG: &str =
    "-w kafka --node-count 1 --concurrency 4n --rate 100 --time-limit 2 --key-count 1 --latency 50 --delivery free";
const REGISTER: &str = "-w lin-kv --node-count 1 --concurrency 2n --rate 100 --time-limit 2";
const LISTS: &str = "-w txn-list-append --node-count 2 --rate 40 --time-limit 2 --key-count 2 --latency 20";

/// Runs a bug from `mistakes.py`. The first hint with the same type as `fact` must match it, and all other hints must
/// have a type in `others`.
fn assert_hint(mistake: &str, options: &str, fact: &Value, others: &[&str]) {
    if !is_possible() {
        return;
    }
    let run = Run::with("mistakes.py", &format!("{options} --virtual-time -- {mistake}"), 1);
    let (oracle, explanations) = (Oracle::of(&run), run.explanations(&[]));
    let name = fact["type"].as_str().expect("a type");
    let given: BTreeSet<_> = explanations.iter().flat_map(hints).collect();
    assert_eq!(given, others.iter().copied().chain([name]).collect(), "{}", run.printed);
    let with_place = |it| Some((it, hints(it).iter().position(|other| *other == name)?));
    let (first, place) = explanations.iter().find_map(with_place).expect("the hint is present");
    assert_fits(&first["hints"][place]["fact"], fact);
    assert_expected(&format!("mistake-{name}"), std::slice::from_ref(first));
    oracle.check(first);
    oracle.assert_hints_are_checked_in_full(first);
    for explanation in explanations.iter().take(10) {
        oracle.check(explanation);
    }
}

#[test]
fn clock_based_ids_get_a_hint() {
    assert_hint(
        "seconds",
        "-w unique-ids --node-count 1 --time-limit 5",
        &json!({"type": "ids-from-clock", "per_second": 1}),
        &[],
    );
}

#[test]
fn an_id_returned_after_a_failed_cas_gets_a_hint() {
    let options = "-w unique-ids --node-count 3 --rate 50 --time-limit 1 --latency 20";
    assert_hint("taken", options, &json!({"type": "id-after-failed-cas"}), &[]);
}

#[test]
fn relying_on_a_stale_missing_key_gets_a_hint() {
    let options = "-w txn-list-append --node-count 1 --rate 20 --time-limit 2 --key-count 2";
    assert_hint("thunks", options, &json!({"type": "stale-missing-keys"}), &[]);
}

#[test]
fn a_replica_that_kept_an_intermediate_write_gets_a_hint() {
    let options = "-w txn-rw-register --node-count 2 --rate 40 --time-limit 2 --consistency-models read-committed";
    assert_hint("first_write", options, &json!({"type": "part-of-transaction"}), &[]);
}

#[test]
fn a_delayed_crash_is_shown_with_the_outstanding_request() {
    assert_explains(
        "impatient",
        "-w g-counter --node-count 1 --rate 1 --latency 500",
        &json!({"claim": "sent", "node": "n0", "to": "lin-kv"}),
        &json!({"claim": "had"}),
    );
}

#[test]
fn an_add_applied_twice_gets_a_hint() {
    assert_hint("again", COUNTER, &json!({"type": "added-twice"}), &[]);
}

#[test]
fn a_node_that_kept_part_of_a_batch_is_blamed_before_its_peers() {
    assert_hint("stops", SET, &json!({"type": "part-of-batch"}), &[]);
}

#[test]
fn a_value_that_arrived_and_was_never_returned_gets_a_hint() {
    assert_hint("forwards", SET, &json!({"type": "never-returned", "message_type": "news"}), &[]);
}

#[test]
fn large_ids_get_a_hint_only_if_they_are_all_floats() {
    let (options, hint) = ("-w unique-ids --node-count 1 --rate 10 --time-limit 2", json!({"type": "ids-are-floats"}));
    assert_hint("rounds", options, &hint, &[]);
    assert_explains("halves", options, &json!({"anomaly": "duplicate id"}), &hint);
}

#[test]
fn a_log_with_two_owners_gets_a_hint() {
    let options = "-w kafka --node-count 2 --rate 40 --time-limit 1 --key-count 4 --latency 10";
    assert_hint("owners", options, &json!({"type": "two-owners"}), &[]);
}

#[test]
fn a_cas_that_created_its_key_gets_a_hint_with_the_service_call() {
    assert_hint("creates", REGISTER, &json!({"type": "cas-created-key", "call": {"service": "lin-kv"}}), &[]);
}

#[test]
fn a_no_op_write_to_seq_kv_gets_a_hint() {
    assert_hint(
        "same_write",
        "-w g-counter --node-count 3 --rate 20 --time-limit 2",
        &json!({"type": "write-of-same-value"}),
        &["stale-reads"],
    );
}

#[test]
fn a_no_op_cas_on_seq_kv_gets_a_hint() {
    let plan = plan_file(&[
        ("0s", r#"invoke n0 {"type":"add","delta":1}"#),
        ("1s", r#"invoke n1 {"type":"add","delta":2}"#),
        ("2s", "stale n0 > seq-kv read by 1"),
        ("2s", "stale n0 > seq-kv cas by 1"),
    ]);
    let options = format!("-w g-counter --node-count 2 --scenario {}", plan.path().display());
    assert_hint("same_cas", &options, &json!({"type": "cas-to-same-value"}), &["stale-reads"]);
}

#[test]
fn a_cas_that_succeeded_on_a_replaced_value_gets_a_hint() {
    assert_hint(
        "weak_cas",
        "-w g-counter --node-count 1 --rate 40 --time-limit 2",
        &json!({"type": "stale-swaps"}),
        &[],
    );
}

#[test]
fn a_cas_that_never_fails_gets_a_hint() {
    assert_hint("never_compares", REGISTER, &json!({"type": "cas-never-refused"}), &[]);
}

/// Asserts that part of the first explanation matches `expected`, and that no explanation matches `forbidden`.
fn assert_explains(mistake: &str, options: &str, expected: &Value, forbidden: &Value) {
    if is_possible() {
        let run = Run::with("mistakes.py", &format!("{options} --virtual-time -- {mistake}"), 1);
        let all = run.explanations(&[]);
        assert!(has_part(&all[0], expected) && !all.iter().any(|it| has_part(it, forbidden)), "{}", run.explained(&[]));
        Oracle::of(&run).check(&all[0]);
    }
}

#[test]
fn bugs_that_only_resemble_a_common_bug_do_not_get_its_hint() {
    let kills = "--node-count 1 --rate 20 --time-limit 12 --nemesis kill --nemesis-interval 2";
    assert_explains(
        "dice",
        &format!("-w unique-ids {kills}"),
        &json!({"anomaly": "duplicate id"}),
        &json!({"type": "ids-repeat-after-restart"}),
    );
    assert_explains(
        "insists",
        "-w g-set --node-count 2 --rate 20 --loss 0.2",
        &json!({"claim": "had"}),
        &json!({"claim": "sent"}),
    );
}

#[test]
fn a_write_rejected_without_contacting_other_servers_is_not_blamed() {
    assert_explains(
        "cut_off",
        "-w lin-kv --node-count 2 --concurrency 2n --rate 100 --time-limit 4",
        &json!({"anomaly": "not linearizable"}),
        &json!({"type": "false-definite-error"}),
    );
}

#[test]
fn a_hanging_node_is_shown_with_the_last_request_it_replied_to() {
    if is_possible() {
        let run =
            Run::with("mistakes.py", "-w g-counter --node-count 1 --time-limit 15 --virtual-time -- keeps_lock", 1);
        let all = run.explanations(&[]);
        assert!(all.iter().all(|it| it["anomaly"] != "crashed") && all[0]["anomaly"] == "stopped", "{all:?}");
        let (oracle, last) = (Oracle::of(&run), &all[0]["steps"][0]);
        oracle.check(&all[0]);
        assert_eq!(last["claim"], "had");
        assert_fits(&oracle.message(&last["messages"][0])["body"], &json!({"type": "add", "delta": 3}));
        assert_expected("mistake-keeps-lock", &all[..1]);
    }
}

#[test]
fn offsets_sorted_as_strings_get_a_hint() {
    let options = "-w kafka --node-count 1 --rate 100 --time-limit 2 --key-count 1";
    assert_hint("as_text", options, &json!({"type": "offsets-out-of-order", "is_sorted_as_text": true}), &[]);
}

#[test]
fn a_skip_after_a_refused_commit_is_blamed_on_the_commit() {
    let options = "-w kafka --node-count 1 --rate 200 --time-limit 3 --key-count 1 --max-writes-per-key 1000";
    assert_hint("refuses_commit", options, &json!({"type": "commit-refused"}), &[]);
}

#[test]
fn a_poll_that_skips_a_pending_send_gets_a_hint() {
    assert_hint("gap", LOG, &json!({"type": "poll-across-gap"}), &[]);
}

#[test]
fn a_definite_error_for_an_applied_write_gets_a_hint() {
    assert_hint("denies", REGISTER, &json!({"type": "false-definite-error", "error": "temporarily-unavailable"}), &[]);
}

#[test]
fn reads_reused_from_a_failed_attempt_get_a_hint() {
    assert_hint("first_reads", LISTS, &json!({"type": "reads-of-earlier-attempt"}), &[]);
}

#[test]
fn a_transaction_acknowledged_after_a_failed_cas_gets_a_hint() {
    assert_hint("careless", LISTS, &json!({"type": "value-never-stored"}), &[]);
}

#[test]
fn non_atomic_key_access_gets_a_hint() {
    assert_hint("key_by_key", LISTS, &json!({"type": "key-by-key"}), &[]);
}

#[test]
fn a_write_left_by_an_aborted_transaction_gets_a_hint() {
    let options = format!("{LISTS} --consistency-models read-committed");
    assert_hint("aborts", &options, &json!({"type": "written-before-abort"}), &["key-by-key"]);
}

#[test]
fn every_report_shows_the_cause_and_the_diagram_once() {
    if !is_possible() {
        return;
    }
    let options = format!("{REGISTER} --junit store/run.xml --markdown-file store/run.md --virtual-time -- creates");
    let run = Run::with_experiments("mistakes.py", &options, 1, 20);
    let files = ["../../run.xml", "../../run.md", "report.html", "minimal/report.html"];
    let [junit, markdown, page, minimal_page] = files.map(|name| std::fs::read_to_string(run.file(name)).expect(name));
    let all = run.explanations(&[]);
    let cause = all.last().expect("a cause");
    assert_fits(cause, &json!({"anomaly": "cause", "needs_no_fault": true}));
    let texts = [&cause["title"], &cause["minimal_test"][0]["hints"][0]["sentence"]];
    let [title, hint] = texts.map(|it| it.as_str().expect("text"));
    assert!(collapse_whitespace(&run.printed).contains(hint), "{}", run.printed);
    let diagram = run.printed.lines().find(|line| line.ends_with('✗')).expect(&run.printed).trim();
    for report in [&run.printed, &run.explained(&[]), &junit, &markdown, &page] {
        assert!(collapse_whitespace(report).contains(title), "{report}");
    }
    for report in [&run.printed, &junit, &markdown, &minimal_page] {
        assert_eq!(report.matches(diagram).count(), 1, "{report}");
    }
}

#[test]
fn a_restarted_node_gets_its_topology_again_or_a_hint_says_that_it_has_none() {
    let plan =
        plan_file(&[("0.1s", "kill n1"), ("0.2s", "start"), ("1s", r#"invoke n1 {"type":"broadcast","message":16}"#)]);
    let options = format!("-w broadcast --node-count 2 --scenario '{}'", plan.path().display());
    assert_hint("neighborly", &options, &json!({"type": "no-topology", "node": "n1"}), &[]);
    if is_possible() {
        let run = Run::with("mistakes.py", &format!("{options} --reliable-setup --virtual-time -- neighborly"), 1);
        assert!(run.printed.contains("Everything looks good!"), "{}", run.printed);
    }
}
