//! Tests the register checker under Maelstrom's rules and under the extended rules.

use super::*;

pub(super) fn written<L: AsRef<str>>(lines: &[L], model: &str) -> Value {
    written_report(lines, model).to_edn()
}

pub(super) fn written_report<L: AsRef<str>>(lines: &[L], model: &str) -> TxnReport {
    try_check(register_checker, lines, model).unwrap_or_else(|error| panic!("{error}"))
}

pub(super) fn extended(result: &Value) -> (Verdict, Vec<String>) {
    let extended = result.get("gloomers").expect("registers always have extended results");
    (Verdict::of(extended), types(extended))
}

#[test]
fn a_cycle_search_timeout_is_unknown_for_registers() {
    let lines = concurrent(&["0 ok [[:w 1 1] [:r 2 1]]", "1 ok [[:w 2 1] [:r 1 1]]"]);
    let result = register_checker(&read(&lines), &["read-uncommitted".to_owned()], &SearchBudget::until(|| true));
    let result = result.expect("the history is well formed").to_edn();
    assert_eq!(Verdict::of(&result), Verdict::Unknown, "{result}");
    assert!(result.get("error").is_some(), "{result}");
}

#[test]
fn serial_transactions_pass_both_maelstroms_and_the_extended_rules() {
    let lines = serial(&["0 ok [[:w 1 1] [:r 1 1]]", "1 ok [[:r 1 1] [:w 1 2]]", "2 ok [[:r 1 2] [:r 2 nil]]"]);
    let expected = "{:valid? true, :anomaly-types (), :anomalies nil, :gloomers {:valid? true}}";
    assert_eq!(written(&lines, "strict-serializable").to_string(), expected);
}

#[test]
fn each_anomaly_is_detected_under_the_models_that_prohibit_it() {
    let cases = "\
G1a | read-committed | read-uncommitted | 0 fail [[:w 1 1]]; 1 ok [[:r 1 1]]; 2 ok [[:w 1 2]]; 3 ok [[:r 1 2]]
G1b | read-committed | read-uncommitted | 0 ok [[:w 1 1] [:w 1 2]]; 1 ok [[:r 1 1]]; 2 ok [[:r 1 2]]
G1c | read-committed | read-uncommitted | 0 ok [[:w 1 1] [:r 2 1]]; 1 ok [[:w 2 1] [:r 1 1]]
G-single-item | snapshot-isolation | read-atomic | 0 ok [[:w 1 1] [:w 2 1]]; 1 ok [[:r 1 nil] [:r 2 1]]
G-nonadjacent-item | snapshot-isolation | read-atomic | 0 ok [[:w 1 1]]; 1 ok [[:w 2 1]]; \
    2 ok [[:r 1 1] [:r 2 nil]]; 3 ok [[:r 2 1] [:r 1 nil]]
G2-item | repeatable-read | snapshot-isolation | 0 ok [[:r 1 nil] [:w 2 1]]; 1 ok [[:r 2 nil] [:w 1 1]]
internal | read-atomic | read-committed | 0 ok [[:w 1 1] [:r 1 nil]]; 1 ok [[:r 1 1]]
lost-update | cursor-stability | read-atomic | 0 ok [[:r 1 nil] [:w 1 1]]; 1 ok [[:r 1 nil] [:w 1 2]]";
    assert_each_is_found(register_checker, cases);
}

#[test]
fn cyclic_versions_are_reported() {
    let lines = concurrent(&["0 ok [[:r 1 2] [:w 1 1]]", "1 ok [[:r 1 1] [:w 1 2]]"]);
    let result = written(&lines, "read-uncommitted");
    assert!(types(&result).contains(&"cyclic-versions".to_owned()), "{result}");
    assert!(result.to_string().contains("{:key 1, :scc #{2 1}, :sources [:initial-state :wfr-keys]}"), "{result}");
}

#[test]
fn a_write_cycle_classified_as_g1c_still_rules_out_read_uncommitted() {
    let lines = concurrent(&["0 ok [[:w 1 1] [:r 2 2] [:w 2 3]]", "1 ok [[:w 2 2] [:r 1 1] [:w 1 2]]"]);
    let result = written(&lines, "read-uncommitted");
    assert_eq!(types(&result), ["PL-1-cycle-exists"]);
    assert_eq!(types(&written(&lines, "read-committed")), ["G1c", "PL-1-cycle-exists"]);
}

#[test]
fn only_the_extended_rules_detect_interleaved_writes() {
    let mut lines = concurrent(&["0 ok [[:w 1 1] [:w 2 2]]", "1 ok [[:w 1 2] [:w 2 1]]"]);
    lines.extend(serial(&["2 ok [[:r 1 1] [:r 2 1]]", "2 ok [[:r 1 2] [:r 2 2]]"]));
    let result = written(&lines, "read-uncommitted");
    assert_eq!(Verdict::of(&result), Verdict::True, "{result}");
    assert_eq!(extended(&result), (Verdict::False, vec!["G0".to_owned()]));
}

#[test]
fn no_version_order_is_inferred_for_a_key_that_reverts() {
    let mut lines = concurrent(&["0 ok [[:w 1 1] [:w 2 2]]", "1 ok [[:w 1 2] [:w 2 1]]"]);
    lines.extend(serial(&["2 ok [[:r 1 1] [:r 2 1]]", "2 ok [[:r 1 2] [:r 2 2]]", "2 ok [[:r 1 1]]"]));
    assert_eq!(extended(&written(&lines, "read-uncommitted")).0, Verdict::True);
}

#[test]
fn the_extended_rules_detect_a_stale_read_under_real_time_models() {
    let lines = serial(&["0 ok [[:w 1 1]]", "1 ok [[:w 1 2]]", "0 ok [[:r 1 2]]", "1 ok [[:r 1 1]]"]);
    let strict = written(&lines, "strict-serializable");
    let found = vec!["G-single-item-realtime".to_owned()];
    assert_eq!((Verdict::of(&strict), extended(&strict)), (Verdict::True, (Verdict::False, found)));
    assert_eq!(extended(&written(&lines, "serializable")).0, Verdict::True);
}

#[test]
fn a_write_cannot_hide_between_the_read_and_the_write_of_another_transaction() {
    for (before, updates) in [
        ("0 ok [[:w 8 1]]", &["0 ok [[:r 7 nil] [:w 7 10]]"][..]),
        ("0 ok [[:w 7 1]]", &["0 ok [[:r 7 1] [:w 7 10]]"]),
        ("0 ok [[:w 7 1]]", &["0 ok [[:r 7 1] [:w 7 2]]", "3 ok [[:r 7 2] [:w 7 10]]"]),
    ] {
        let verdict = |last_read: &str, model| {
            let lines =
                [serial(&[before]), concurrent(&[updates, &["1 ok [[:w 7 20]]"]].concat()), serial(&[last_read])];
            extended(&written(&lines.concat(), model)).0
        };
        assert_eq!(verdict("2 ok [[:r 7 10]]", "strict-serializable"), Verdict::False, "{updates:?}");
        assert_eq!(verdict("2 ok [[:r 7 20]]", "strict-serializable"), Verdict::True, "{updates:?}");
        for model in ["serializable", "strong-read-committed"] {
            assert_eq!(verdict("2 ok [[:r 7 10]]", model), Verdict::True, "{updates:?} {model}");
        }
    }
}

#[test]
fn a_real_time_edge_between_two_writers_of_a_key_is_explained_by_real_time() {
    let lines = serial(&["0 ok [[:w 1 1] [:w 2 1]]", "1 ok [[:w 1 2] [:r 2 nil]]"]);
    let explanation = lines_of(&written_report(&lines, "strict-serializable"));
    assert_eq!(explanation.last().map(String::as_str), Some("T2 < T1: T2 completed before T1 was invoked"));
}
