//! Uses small histories to test the guarantees that Elle does not check.

use super::*;

/// Runs the transactions serially and returns the anomalies that only the extended checks find.
fn found(checker: Checker, transactions: &[&str], model: &str) -> Vec<&'static str> {
    let report = try_check(checker, &serial(transactions), model).expect("well formed");
    assert_ne!(report.verdict(), Verdict::False, "Maelstrom's verdict must not change");
    report.requested_violations().into_iter().map(|violation| violation.anomaly.name()).collect()
}

/// Asserts that a list-append history has `anomaly` under `model` but not under `weaker`. Asserts the same for the
/// equivalent register history, in which each read returns the last element of its list.
fn assert_needs(transactions: &[&str], anomaly: &str, [model, weaker]: [&str; 2]) {
    assert_eq!(found(check_append, transactions, model), [anomaly], "lists, {model}");
    assert_eq!(found(check_append, transactions, weaker), [""; 0], "lists, {weaker}");
    let of_registers = |txn: &&str| {
        txn.replace(":append", ":w").replace("[1 2]]", "2]").replace(" [1]]", " 1]").replace(" []]", " nil]")
    };
    let registers: Vec<_> = transactions.iter().map(of_registers).collect();
    let registers: Vec<_> = registers.iter().map(String::as_str).collect();
    assert_eq!(found(register_checker, &registers, model), [anomaly], "registers, {model}");
    assert_eq!(found(register_checker, &registers, weaker), [""; 0], "registers, {weaker}");
}

#[test]
fn a_process_reads_its_own_writes() {
    for model in ["read-your-writes", "PRAM", "causal", "sequential", "linearizable"] {
        assert_needs(&["0 ok [[:append 7 1]]", "0 ok [[:r 7 []]]"], "missed-own-write", [model, "monotonic-reads"]);
    }
    let older = ["0 ok [[:append 7 1]]", "0 ok [[:append 7 2]]", "0 ok [[:r 7 [1]]]"];
    assert_needs(&older, "missed-own-write", ["read-your-writes", "monotonic-reads"]);
}

#[test]
fn the_reads_of_a_process_are_monotonic() {
    let back = ["0 ok [[:append 7 1]]", "0 ok [[:append 7 2]]", "1 ok [[:r 7 [1 2]]]", "1 ok [[:r 7 [1]]]"];
    assert_needs(&back, "nonmonotonic-read", ["monotonic-reads", "read-your-writes"]);
    let again = ["0 ok [[:w 7 1]]", "1 ok [[:w 7 2]]", "2 ok [[:r 7 1]]", "2 ok [[:r 7 2]]", "2 ok [[:r 7 1]]"];
    assert_eq!(found(register_checker, &again, "monotonic-reads"), ["nonmonotonic-read"]);
}

#[test]
fn an_append_follows_the_earlier_appends_and_reads_of_its_process() {
    for read in ["2 ok [[:r 7 [2]]]", "2 ok [[:r 7 [2 1]]]"] {
        let written = ["0 ok [[:append 7 1]]", "0 ok [[:append 7 2]]", read];
        assert_eq!(found(check_append, &written, "monotonic-writes"), ["reordered-append"]);
        assert_eq!(found(check_append, &written, "writes-follow-reads"), [""; 0]);
        let seen = ["0 ok [[:append 7 1]]", "1 ok [[:r 7 [1]]]", "1 ok [[:append 7 2]]", read];
        assert_eq!(found(check_append, &seen, "writes-follow-reads"), ["reordered-append"]);
        assert_eq!(found(check_append, &seen, "monotonic-writes"), [""; 0]);
    }
}

#[test]
fn a_process_that_sees_a_write_sees_the_writes_before_it() {
    let (first, reads) = ("0 ok [[:append 7 1]]", ["2 ok [[:r 8 [1]]]", "2 ok [[:r 7 []]]"]);
    let direct = [&[first, "0 ok [[:append 8 1]]"], &reads[..]].concat();
    assert_needs(&direct, "missed-dependency", ["PRAM", "monotonic-reads"]);
    let indirect = [&[first, "1 ok [[:r 7 [1]]]", "1 ok [[:append 8 1]]"], &reads[..]].concat();
    assert_needs(&indirect, "missed-dependency", ["causal", "PRAM"]);
}

#[test]
fn only_a_linearizable_read_sees_every_acknowledged_write() {
    let stale = ["0 ok [[:append 7 1]]", "1 ok [[:append 7 2]]", "2 ok [[:r 7 [1]]]"];
    assert_needs(&stale, "stale-read", ["linearizable", "sequential"]);
}

#[test]
fn a_transaction_sees_all_writes_of_another_or_none() {
    let writer = "0 ok [[:append 7 1] [:append 8 1]]";
    assert_needs(&[writer, "1 ok [[:r 7 [1]] [:r 8 []]]"], "fractured-read", ["monotonic-atomic-view", "PL-2"]);
    assert_needs(&[writer, "1 ok [[:r 8 []] [:r 7 [1]]]"], "fractured-read", ["read-atomic", "monotonic-atomic-view"]);
}

#[test]
fn sequential_lists_have_one_order() {
    let forked = ["0 ok [[:append 7 1]]", "1 ok [[:append 7 2]]", "2 ok [[:r 7 [1 2]]]", "3 ok [[:r 7 [2 1]]]"];
    assert_eq!(found(check_append, &forked, "sequential"), ["incompatible-order"]);
    assert_eq!(found(check_append, &forked, "causal"), [""; 0]);
}

#[test]
fn a_register_to_which_nil_was_written_may_be_read_as_nil() {
    let cleared = ["0 ok [[:w 7 1]]", "1 ok [[:w 7 nil]]", "0 ok [[:r 7 nil]]"];
    assert_eq!(found(register_checker, &cleared, "read-your-writes"), [""; 0]);
    let report = try_check(register_checker, &serial(&cleared), "read-your-writes").expect("well formed");
    assert!(report.caveats().contains(&Caveat::AmbiguousKeys(vec!["7".to_owned()])));
}

#[test]
fn a_read_of_nil_and_then_of_a_value_is_an_internal_anomaly_that_maelstrom_misses() {
    let lists = ["1 ok [[:append 7 1]]", "0 ok [[:r 7 nil] [:r 7 [1]]]"];
    let registers = ["1 ok [[:w 7 1]]", "0 ok [[:r 7 nil] [:r 7 1]]"];
    for (checker, transactions) in [(check_append as Checker, lists), (register_checker, registers)] {
        let report = |model| try_check(checker, &concurrent(&transactions), model).expect("well formed");
        assert_eq!(report("read-atomic").verdict(), Verdict::True);
        assert!(
            report("read-atomic").extended_violations().iter().any(|violation| violation.anomaly.name() == "internal")
        );
        assert_ne!(report("read-committed").extended_verdict(), Some(Verdict::False));
    }
}

#[test]
fn a_value_is_not_read_before_it_is_written() {
    assert_needs(&["1 ok [[:r 7 [1]]]", "0 ok [[:append 7 1]]"], "premature-read", ["linearizable", "sequential"]);
    assert_needs(&["0 ok [[:r 7 [1]]]", "0 ok [[:append 7 1]]"], "premature-read", ["PRAM", "monotonic-reads"]);
}

#[test]
fn linearizable_appends_are_in_real_time_order() {
    let swapped = |first| [first, "1 ok [[:append 7 2]]", "2 ok [[:r 7 [2 1]]]"];
    assert_eq!(found(check_append, &swapped("0 ok [[:append 7 1]]"), "linearizable"), ["reordered-append"]);
    assert_eq!(found(check_append, &swapped("0 ok [[:append 7 1]]"), "sequential"), [""; 0]);
    assert_eq!(found(check_append, &swapped("0 info [[:append 7 1]]"), "linearizable"), [""; 0]);
}

#[test]
fn a_read_returns_only_values_that_were_written_and_not_aborted() {
    let with = |last: &[&'static str]| [&["0 ok [[:append 8 1]]", "1 ok [[:r 8 [1]]]"], last].concat();
    assert_needs(&with(&["1 ok [[:r 7 [1]]]"]), "invented-value", ["PRAM", "monotonic-reads"]);
    assert_needs(&with(&["0 fail [[:append 7 1]]", "1 ok [[:r 7 [1]]]"]), "G1a", ["PRAM", "monotonic-reads"]);
    let retried = ["0 fail [[:w 7 1]]", "0 ok [[:w 7 1]]", "1 ok [[:r 7 1]]"];
    assert_eq!(found(register_checker, &retried, "sequential"), [""; 0]);
}

#[test]
fn registers_break_the_strong_session_models_without_a_cycle_in_the_graph() {
    let older = ["0 ok [[:w 7 1]]", "0 ok [[:w 7 2]]", "0 ok [[:r 7 1]]"];
    let reads = ["2 ok [[:r 7 1]]", "2 ok [[:r 7 2]]", "3 ok [[:r 7 2]]", "3 ok [[:r 7 1]]"];
    let forked = [&["0 ok [[:w 7 1]]", "1 ok [[:w 7 2]]"], &reads[..]].concat();
    for (transactions, anomaly) in [(&older[..], "missed-own-write"), (&forked, "conflicting-order")] {
        let report = |model| try_check(register_checker, &serial(transactions), model).expect("well formed");
        for model in ["strong-session-snapshot-isolation", "strong-session-serializable", "strict-serializable"] {
            assert_eq!(
                (report(model).verdict(), report(model).extended_verdict()),
                (Verdict::True, Some(Verdict::False))
            );
        }
        for model in ["serializable", "strong-session-read-committed"] {
            assert_eq!(report(model).extended_verdict(), Some(Verdict::True), "{model}");
        }
        assert_eq!(found(register_checker, transactions, "sequential"), [anomaly]);
    }
    assert_eq!(found(register_checker, &forked, "causal"), [""; 0]);
}

#[test]
fn a_read_of_a_register_is_repeatable() {
    for reader in ["0 ok [[:r 7 nil] [:r 7 2]]", "0 ok [[:r 7 1] [:r 7 2]]"] {
        let lines = concurrent(&["1 ok [[:w 7 1]]", "2 ok [[:w 7 2]]", reader]);
        let verdict = |model| try_check(register_checker, &lines, model).expect("well formed").extended_verdict();
        assert_eq!(
            [verdict("repeatable-read"), verdict("read-committed")],
            [Some(Verdict::False), Some(Verdict::True)]
        );
    }
}
