//! Tests for replies that do not match their request, and for the wording of explanations.

use super::registers::{extended, written, written_report};
use super::*;
use crate::check::testing::lines_of;

/// Returns a history in which process 0 runs a transaction with the given request and completion, concurrently with a
/// read of key 1 that returns `value`.
fn with_concurrent_read(requested: &str, ended: &str, value: &str) -> Vec<String> {
    let read = |kind: &str, value: &str| format!("9 {kind} txn [[:r 1 {value}]]");
    vec![read("invoke", "nil"), format!("0 invoke txn {requested}"), format!("0 {ended}"), read("ok", value)]
}

fn cases(result: &Value, anomaly: &str) -> Vec<Value> {
    let cases = result.get("anomalies").and_then(|anomalies| anomalies.get(anomaly)?.items());
    cases.into_iter().flatten().map(std::borrow::Cow::into_owned).collect()
}

#[test]
fn g1b_cites_the_completion_if_the_reply_contains_the_intermediate_write() {
    let writer = |ended: &str| {
        let result = written(&with_concurrent_read("[[:w 1 1] [:w 1 2]]", ended, "1"), "read-committed");
        cases(&result, "G1b")[0].get("writer").and_then(|op| op.get("index").cloned())
    };
    assert_eq!(writer("ok txn [[:w 1 2]]"), Some(Value::Int(1)));
    assert_eq!(writer("ok txn [[:w 1 1] [:w 1 2]]"), Some(Value::Int(2)));
}

#[test]
fn reading_an_own_write_is_g1b_if_the_reply_omits_the_write() {
    let requested = "0 invoke txn [[:w 1 1] [:r 1 nil] [:w 1 2]]";
    let whole = [requested, "0 ok txn [[:w 1 1] [:r 1 1] [:w 1 2]]"];
    assert!(cases(&written(&whole, "read-committed"), "G1b").is_empty());
    let partial = [requested, "0 ok txn [[:r 1 1] [:w 1 2]]"];
    assert_eq!(cases(&written(&partial, "read-committed"), "G1b").len(), 1);
    let text = lines_of(&written_report(&partial, "read-committed"));
    let own = "step 1: the read of key 1 returned 1, an intermediate write in the transaction's own request, \
        which the reply does not match";
    assert!(text.iter().any(|line| line.ends_with(own)), "{text:?}");
}

#[test]
fn unreported_anomalies_also_rule_out_models() {
    // The graph is empty. G1b goes unreported because read-uncommitted allows it, but still rules out read-committed.
    let lines = ["0 invoke txn [[:w 1 1] [:w 1 2] [:r 1 nil]]", "0 ok txn [[:r 1 1]]"];
    let result = written(&lines, "read-uncommitted");
    assert_eq!(types(&result), ["empty-transaction-graph"]);
    assert_eq!(result.get("not").map(ToString::to_string), Some("#{:read-committed}".to_owned()));
}

#[test]
fn register_keys_returned_as_strings_give_an_unknown_verdict() {
    let lines = ["0 invoke txn [[:r 1 nil]]", "0 ok txn [[:r \"1\" nil]]"];
    let mixed = written_report(&lines, "read-committed");
    assert_eq!((mixed.verdict(), mixed.extended_verdict()), (Verdict::Unknown, Some(Verdict::False)));
    assert_eq!(mixed.violations()[0].sentence, "the keys 1 and \"1\" have different types");
    assert!(try_check(check_append, &lines, "read-committed").is_ok(), "lists may have keys of different types");
}

#[test]
fn mismatched_replies_are_explained_step_by_step() {
    let text = |requested: &str, replied: &str| {
        let lines = [format!("0 invoke txn {requested}"), format!("0 ok txn {replied}")];
        let words = append_report(&lines, "read-uncommitted").paragraphs();
        let changed = words.into_iter().find(|paragraph| paragraph.anomaly == "changed-answer");
        changed.into_iter().flat_map(|paragraph| paragraph.details).skip(1).collect::<Vec<_>>()
    };
    assert!(text("[[:r 1 nil] [:append 2 1]]", "[[:r 1 [7]] [:append 2 1]]").is_empty());
    assert_eq!(
        text("[[:r 3 nil]]", "[[:append 3 []]]"),
        ["step 1: the request was to read key 3, but the reply has an append of [] to it"]
    );
    assert_eq!(
        text("[[:append 3 1] [:append 4 2] [:r 5 nil]]", "[[:append 3 2] [:r 4 nil] [:r 6 nil]]"),
        [
            "step 1: the request was to append 1 to key 3, but the reply has an append of 2 to it",
            "step 2: the request was to append 2 to key 4, but the reply has a read of it",
            "step 3: the request was to read key 5, but the reply has a read of key 6",
        ]
    );
    assert_eq!(text("[[:append 1 1]]", "[]"), ["the reply has 0 steps, but the request has 1"]);
    assert_eq!(
        text("[[:r 1 nil] [:r 2 nil]]", "[[:r 2 nil]]"),
        [
            "the reply has 1 step, but the request has 2",
            "step 1: the request was to read key 1, but the reply has a read of key 2"
        ]
    );
    let many = |f: &str| format!("[{}]", [f; 9].join(" "));
    let lines = text(&many("[:r 1 nil]"), &many("[:r 2 nil]"));
    assert_eq!((lines.len(), lines.last().map(String::as_str)), (5, Some("and 5 more steps")));
}

#[test]
fn unpaired_operations_are_not_mismatched_replies() {
    let lines = ["0 invoke txn [[:w 1 1]]", "1 ok txn [[:w 2 1]]"];
    assert!(!extended(&written(&lines, "read-uncommitted")).1.contains(&"changed-answer".to_owned()));
}

#[test]
fn all_cases_are_counted_but_only_three_are_explained() {
    let read: Vec<String> = (1..=9).map(|process| format!("{process} ok [[:r 1 1]]")).collect();
    let mut all = vec!["0 ok [[:w 1 1] [:w 1 2]]", "10 ok [[:r 1 2]]"];
    all.extend(read.iter().map(String::as_str));
    let result = written(&concurrent(&all), "read-committed");
    assert_eq!(cases(&result, "G1b").len(), 9);
    let extended = result.get("gloomers").expect("the key is always present");
    assert_eq!(extended.get("counts").map(ToString::to_string), Some("{:G1b 9}".to_owned()));
    let words = lines_of(&written_report(&concurrent(&all), "read-committed"));
    assert_eq!(words[0], "9 × G1b: a read observed an intermediate write by another transaction");
    assert_eq!(
        words
            .iter()
            .filter(|line| line.contains(", step 1: the read of key 1 returned 1, an intermediate state of "))
            .count(),
        3
    );
}

#[test]
fn explanations_are_short_and_contain_no_edn() {
    let list = (0..9_999).map(|element| element.to_string()).collect::<Vec<_>>().join(" ");
    let lines = concurrent(&["0 ok [[:append 1 1]]", &format!("1 ok [[:r 1 [{list} 1]]]")]);
    let words = lines_of(&append_report(&lines, "serializable"));
    assert!(!words.is_empty());
    for line in words {
        assert!(line.len() < 3_000 && !line.contains("[:") && !line.contains("nil"), "{line}");
    }
}

#[test]
fn mismatched_replies_are_reported_even_if_the_verdict_is_unknown() {
    let lines = ["0 invoke txn [[:w 8 1]]", "1 invoke txn [[:w 8 2]]", "2 invoke txn [[:r 8 nil]]"];
    let ends = ["0 ok txn [[:w 8 nil]]", "1 ok txn [[:w 8 nil]]", "2 ok txn [[:r 8 nil]]"];
    let report = written_report(&[lines, ends].concat(), "read-committed");
    assert_eq!((report.verdict(), report.extended_verdict()), (Verdict::Unknown, Some(Verdict::False)));
    assert_eq!(report.violations()[0].sentence, "null was written to key 8 more than once");
    let [changed] = &report.extended_violations()[..] else { panic!("{report:?}") };
    assert_eq!((changed.anomaly.name(), changed.count), ("changed-answer", 2));
    let result = report.to_edn();
    assert!(result.get("error").is_some() && types(result.get("gloomers").expect("extended")) == ["changed-answer"]);
}

#[test]
fn anomalies_that_maelstrom_detects_are_not_repeated_as_extended() {
    let lines = with_concurrent_read("[[:w 1 1] [:w 1 2]]", "ok txn [[:w 1 1] [:w 1 2]]", "1");
    let report = written_report(&lines, "read-committed");
    assert_eq!((report.verdict(), report.extended_verdict()), (Verdict::False, Some(Verdict::False)));
    assert_eq!(report.extended_violations(), []);
    let invented = written_report(&with_concurrent_read("[[:w 1 1]]", "ok txn [[:w 1 1]]", "9"), "read-committed");
    assert_eq!(
        invented.extended_violations()[0].sentence,
        "1 × invented-value: a read returned a value that was never written"
    );
}

#[test]
fn every_reported_anomaly_has_a_description() {
    let lines = concurrent(&["0 ok [[:w 1 1] [:r 2 2] [:w 2 3]]", "1 ok [[:w 2 2] [:r 1 1] [:w 1 2]]"]);
    let text =
        |report: TxnReport| report.violations().into_iter().map(|violation| violation.sentence).collect::<Vec<_>>();
    let expected = [
        "1 × G1c: transactions read or overwrote each other's writes in a cycle",
        "1 × PL-1-cycle-exists: transactions form a dependency cycle, which read-uncommitted prohibits",
    ];
    assert_eq!(text(written_report(&lines, "read-committed")), expected);
    let alone = written_report(&serial(&["0 ok [[:w 1 1]]"]), "read-committed");
    let expected = "1 × empty-transaction-graph: no transaction depends on another, so there are no cycles to find";
    assert_eq!(text(alone), [expected]);
}

#[test]
fn an_internal_anomaly_names_the_expected_list_suffix() {
    let lines = concurrent(&["0 ok [[:append 1 1] [:r 1 [5]]]", "1 ok [[:append 1 5]]"]);
    let text = lines_of(&append_report(&lines, "read-atomic"));
    let end =
        "the read of key 1 returned [5], but the transaction's earlier appends mean that the list must end with 1";
    assert!(text.iter().any(|line| line.ends_with(end)), "{text:?}");
}

/// Returns the strict findings that concern a transaction's own writes, in a serial history of registers.
fn missed_writes(transactions: &[&str]) -> Vec<&'static str> {
    let violations = written_report(&serial(transactions), "read-uncommitted").extended_violations();
    let names = violations.iter().map(|violation| violation.anomaly.name());
    names.filter(|name| ["internal", "ignored-overwrite"].contains(name)).collect()
}

#[test]
fn a_write_that_may_arrive_by_replication_can_replace_the_write_of_a_running_transaction() {
    assert_eq!(missed_writes(&["0 ok [[:w 1 1]]", "1 ok [[:w 1 2] [:r 1 1]]"]), [""; 0]);
    // A peer may also send a node's own write back.
    assert_eq!(missed_writes(&["0 ok [[:w 1 1]]", "0 ok [[:w 1 2] [:r 1 1]]", "0 ok [[:w 1 3] [:r 1 3]]"]), [""; 0]);
}

#[test]
fn a_read_misses_its_own_write_if_no_other_transaction_can_have_replaced_that() {
    assert_eq!(missed_writes(&["0 ok [[:w 1 1] [:r 1 nil]]"]), ["internal"]);
    assert_eq!(missed_writes(&["0 ok [[:w 1 1] [:w 1 2] [:r 1 1]]"]), ["internal"]);
    assert_eq!(missed_writes(&["0 ok [[:w 1 1] [:r 1 2]]", "1 ok [[:w 1 2]]"]), ["internal"]);
}

#[test]
fn replication_does_not_excuse_a_node_whose_reads_always_prefer_a_stored_value() {
    assert_eq!(missed_writes(&["0 ok [[:w 1 1] [:r 1 1]]", "0 ok [[:w 1 2] [:r 1 1]]"]), ["ignored-overwrite"]);
}
