//! Tests the linearizability checker on small fixed histories and on random ones.

mod long_histories;

use super::super::testing::run;
use super::super::tests::differential::generate;
use super::super::tests::differential::registers::{numbers, registers};
use super::*;
use crate::check::{CheckReport, Verdict};
use crate::history::OpKind;

fn results<L: AsRef<str>>(lines: &[L]) -> Value {
    check(&run(lines), &Value::Nil, &SearchBudget::default()).unwrap_or_else(|error| panic!("{error}")).to_edn()
}

#[test]
fn the_initial_value_is_configurable_and_suggested_from_the_first_read() {
    let report = |lines: &[&str], initial| check(&run(lines), &initial, &SearchBudget::default()).expect("well formed");
    for lines in [["0 ok read [7 0]", "0 ok cas [7 [0 2]]"], ["0 ok cas [7 [0 2]]", "0 ok read [8 0]"]] {
        assert_eq!(report(&lines, Value::Int(0)).verdict(), Verdict::True);
        assert_eq!(report(&lines, Value::Int(1)).verdict(), Verdict::False);
        assert_eq!(report(&lines, Value::Nil).suspected_initial_value(), Some(Value::Int(0)));
    }
    let overwritten = ["0 ok write [7 1]", "0 ok read [7 0]"];
    assert_eq!(report(&overwritten, Value::Int(0)).verdict(), Verdict::False);
    assert_eq!(report(&overwritten, Value::Nil).suspected_initial_value(), None);
}

#[test]
fn a_correct_sequential_history_is_linearizable() {
    let result = results(&["0 ok write [7 1]", "0 ok cas [7 [1 2]]", "0 ok read [7 2]"]);
    let expected = "{:valid? true, :results {7 {:linearizable {:valid? true, \
                    :configs ({:model #knossos.model.CASRegister{:value 2}, \
                    :last-op {:process 0, :type :ok, :f :read, :value 2, :index 5, :time 5000000}, :pending []}), \
                    :final-paths ()}, :timeline {:valid? true}, :valid? true}}, :failures []}";
    assert_eq!(result.to_string(), expected);
}

/// Returns concurrent writes of distinct values followed by a read of the first value, which forces the search to try
/// many orders.
fn concurrent_writes(key: usize, writes: usize) -> Vec<String> {
    let line = |kind: &str, process: usize| format!("{} {kind} write [{key} {process}]", 100 * key + process);
    let begun = (0..writes).map(|process| line("invoke", process));
    let ended = (0..writes).map(|process| line("ok", process));
    let reader = 100 * key + writes;
    begun.chain(ended).chain([format!("{reader} ok read [{key} 0]")]).collect()
}

#[test]
fn a_timeout_reports_the_undecided_keys() {
    let lines: Vec<_> = [concurrent_writes(0, 2), concurrent_writes(1, 14)].concat();
    let history = run(&lines);
    assert_eq!(check(&history, &Value::Nil, &SearchBudget::default()).expect("well formed").verdict(), Verdict::True);
    let result = check(&history, &Value::Nil, &SearchBudget::until(|| true)).expect("well formed").to_edn();
    let error = "the search gave up on 1 of 2 keys: key 1: the search timed out (raise the limit with --check-timeout \
                 SECONDS); it had linearized the first 14 of 15 acknowledged operations";
    assert_eq!(Verdict::of(&result), Verdict::Unknown);
    assert_eq!(result.get("error").and_then(Value::as_str), Some(error));
}

#[test]
fn a_violation_is_reported_even_without_time_to_minimize_its_window() {
    let stale = ["0 ok write [0 1]", "1 ok write [0 2]", "2 ok read [0 1]"];
    let result = check(&run(&stale), &Value::Nil, &SearchBudget::until(|| true)).expect("well formed").to_edn();
    assert!(Verdict::of(&result) == Verdict::False && result.get("error").is_none(), "{result}");
}

#[test]
fn a_stale_read_is_a_violation_with_a_timeline() {
    let result = results(&["0 ok write [0 1]", "1 ok write [0 2]", "2 ok read [0 2]", "3 ok read [0 1]"]);
    assert_eq!(Verdict::of(&result), Verdict::False);
    assert_eq!(result.get("failures").map(ToString::to_string).as_deref(), Some("[0]"));
    let windows = result
        .get("gloomers")
        .and_then(|ours| ours.get("windows")?.entry(&Value::Int(0)))
        .expect("a violation has a window");
    let lines: Vec<_> =
        windows.items().expect("lines").map(|line| line.as_str().unwrap_or_default().to_owned()).collect();
    assert!(lines[0].contains("process 3's read → 1") && lines[0].ends_with("at 2"), "{lines:#?}");
    assert_eq!(lines[1..], ["0 write 1   ├─┤", "1 write 2       ├─┤", "3 read → 1          ├─┤  ✗"]);
}

#[test]
fn a_value_with_wide_characters_does_not_shift_its_bar() {
    let result = results(&[r#"0 ok write [0 "李小龙"]"#, "1 ok write [0 2]", r#"2 ok read [0 "李小龙"]"#]).to_string();
    assert!(result.contains(r#""1 write 2              ├─┤""#), "{result}");
}

#[test]
fn a_counterexample_has_the_read_that_orders_two_concurrent_writes() {
    let lines = [
        "0 invoke write [0 1]",
        "2 ok read [0 1]",
        "4 invoke write [0 4]",
        "0 ok write [0 1]",
        "4 ok write [0 4]",
        "5 ok read [0 4]",
        "3 ok read [0 1]",
    ];
    let report = check(&run(&lines), &Value::Nil, &SearchBudget::default()).expect("well formed");
    let rows = &report.paragraphs()[0].details;
    assert!(rows.len() <= 4 && rows[0].starts_with("0 write 1"), "{rows:#?}");
    let lines = [&lines[..5], &lines[6..]].concat();
    let report = check(&run(&lines), &Value::Nil, &SearchBudget::default()).expect("well formed");
    assert_eq!(report.paragraphs()[0].details.len(), 4);
}

#[test]
fn a_violation_reports_the_operation_and_the_register_value() {
    let result = results(&["0 ok write [0 4]", "1 ok read [0 3]"]);
    let of_key = result
        .get("results")
        .and_then(|keys| keys.entry(&Value::Int(0))?.get("linearizable"))
        .expect("the history is well formed");
    assert_eq!(of_key.get("op").and_then(|op| op.get("index")?.as_int()), Some(3));
    assert_eq!(of_key.get("previous-ok").and_then(|op| op.get("index")?.as_int()), Some(1));
    let paths = of_key.get("final-paths").map_or_default(ToString::to_string);
    assert!(paths.contains("can't read 3 from register 4"), "{paths}");
}

#[test]
fn a_cas_with_a_failed_precondition_is_suspected_last() {
    let lines = [
        "0 ok write [0 1]",
        "1 fail cas [0 [1 2]] :error :temporarily-unavailable",
        "2 fail cas [0 [1 2]] :error :precondition-failed",
        "0 ok read [0 2]",
    ];
    let report = check(&crate::check::testing::run(&lines), &Value::Nil, &SearchBudget::default()).expect("a report");
    assert!(report.paragraphs()[0].title.contains("error :temporarily-unavailable"), "{:?}", report.paragraphs());
}

#[test]
fn a_rejected_cas_cannot_take_effect_after_its_completion() {
    let is_named = |error: &str| {
        let refused = format!("1 fail cas [0 [1 2]] :error :{error}");
        let lines = [&refused, "0 ok write [0 1]", "0 ok read [0 2]"];
        let report =
            check(&crate::check::testing::run(&lines), &Value::Nil, &SearchBudget::default()).expect("a report");
        report.paragraphs()[0].title.contains("definite error")
    };
    assert_eq!(["temporarily-unavailable", "key-does-not-exist"].map(is_named), [true, false]);
}

#[test]
fn a_failed_write_is_blamed_if_it_makes_the_history_linearizable() {
    let is_named = |lines: &[&str]| {
        let result = results(lines);
        let windows =
            result.get("gloomers").and_then(|ours| ours.get("windows")).expect("a violation has a window").to_string();
        windows.contains("by process 1's write 2, but that operation failed with the definite error (operation 3)")
    };
    assert!(is_named(&["0 ok write [0 1]", "1 fail write [0 2]", "2 ok read [0 2]"]));
    let idle =
        ["0 ok write [0 1]", "1 fail write [0 2]", "3 invoke cas [0 [2 2]]", "2 ok read [0 2]", "3 ok cas [0 [2 2]]"];
    assert!(is_named(&idle), "a cas to the same value sets nothing");
    // The failed write explains the first read, so it is blamed even though it does not explain the second.
    assert!(is_named(&["0 ok write [0 1]", "1 fail write [0 2]", "2 ok read [0 2]", "2 ok read [0 1]"]));
    assert!(!is_named(&["0 ok write [0 1]", "1 fail write [0 2]", "2 ok read [0 3]"]));
}

#[test]
fn a_key_missing_after_an_acknowledged_write_fails_only_the_extended_check() {
    let report = |lines: &[&str]| check(&run(lines), &Value::Nil, &SearchBudget::default()).expect("well formed");
    let missing = report(&["0 ok read [0 nil]", "0 ok write [0 1]", "1 ok read [0 nil]", "1 ok read [0 1]"]);
    assert_eq!((missing.verdict(), missing.extended_verdict()), (Verdict::True, Some(Verdict::False)));
    let [violation] = &missing.extended_violations()[..] else { panic!("expected exactly one violation") };
    assert!(violation.sentence.ends_with("key 0 was written by operation 3, but operation 5 did not find it"));
    let zero = report(&["0 ok write [0 1]", "0 ok write [0 0]", "1 ok read [0 nil]", "0 ok write [0 2]"]);
    assert!(
        zero.extended_violations()[0].sentence.ends_with("written by operation 3, but operation 5 did not find it")
    );
    let legal: [&[&str]; 4] = [
        &["0 ok write [0 1]", "1 ok write [0 nil]", "1 ok read [0 nil]"],
        &["0 info write [0 1]", "1 ok read [0 nil]"],
        &["0 ok write [0 1]", "1 ok read [1 nil]"],
        &["1 invoke read [0 nil]", "0 ok write [0 1]", "1 ok read [0 nil]"],
    ];
    assert!(legal.iter().all(|lines| report(lines).extended_verdict().is_none()));
}

#[test]
fn reading_an_unwritten_value_is_a_violation_despite_many_concurrent_writes() {
    let begin = (0..30).map(|i| format!("{i} invoke write [0 {i}]"));
    let end = |range: std::ops::Range<u32>| range.map(|i| format!("{i} ok write [0 {i}]"));
    let read = ["30 ok read [0 99]".to_owned()];
    let result = results(&begin.chain(end(0..15)).chain(read).chain(end(15..30)).collect::<Vec<_>>());
    assert_eq!(Verdict::of(&result), Verdict::False);
    let windows =
        result.get("gloomers").and_then(|ours| ours.get("windows")).expect("a violation has a window").to_string();
    let expected = "{0 [\"key 0: process 30 read 99, but no operation invoked by then could have written 99\" \
                    \"30 read → 99  ├─┤  ✗\"]}";
    assert_eq!(windows, expected);
}

#[test]
fn a_value_is_unwritten_unless_another_call_invoked_in_time_could_set_it() {
    let (read, write) = ("1 ok read [0 3]", "0 ok write [0 3]");
    for (lines, nowhere) in [
        (&[read, write][..], true),
        (&["0 fail write [0 2]", read], true),
        (&["0 ok cas [0 [3 3]]"], true),
        (&["0 ok cas [0 [3 4]]"], true),
        (&[write, "0 ok write [0 4]", read], false),
    ] {
        let result = results(lines);
        assert_eq!(Verdict::of(&result), Verdict::False, "{lines:?}");
        let sentence = "no operation invoked by then could have written";
        assert_eq!(result.to_string().contains(sentence), nowhere, "{lines:?}");
    }
    for lines in [&["1 invoke read [0 nil]", write, read][..], &["0 info write [0 3]", read]] {
        assert_eq!(Verdict::of(&results(lines)), Verdict::True, "{lines:?}");
    }
}

#[test]
fn an_earlier_violation_takes_precedence_over_an_unwritten_value() {
    let result = results(&["0 ok write [0 1]", "0 ok write [0 2]", "1 ok read [0 1]", "1 ok read [0 9]"]);
    let of_key = result.get("results").and_then(|keys| keys.entry(&Value::Int(0))?.get("linearizable"));
    assert_eq!(of_key.and_then(|of_key| of_key.get("op")?.get("index")?.as_int()), Some(5));
}

#[test]
fn keys_are_checked_independently() {
    let result = results(&["0 ok write [1 1]", "0 ok read [0 1]"]);
    assert_eq!(result.get("failures").map(ToString::to_string).as_deref(), Some("[0]"));
    let keys: Vec<_> = result.get("results").and_then(Value::entries).expect("a map").iter().map(|(k, _)| k).collect();
    assert_eq!(keys, [&Value::Int(0), &Value::Int(1)]);
}

#[test]
fn malformed_register_operations_are_errors() {
    for line in ["0 invoke read 7", "0 invoke write nil", "0 invoke jump [0 1]", "0 invoke cas [0 1]"] {
        assert!(check(&run(&[line]), &Value::Nil, &SearchBudget::default()).is_err(), "{line}");
    }
}

#[test]
fn too_many_concurrent_operations_give_an_unknown_verdict() {
    let writes = |count| ["invoke", "ok"].map(|kind| (0..count).map(move |i| format!("{i} {kind} write [0 {i}]")));
    let lines = |count: usize| writes(count).into_iter().flatten().collect::<Vec<_>>();
    assert_eq!(Verdict::of(&results(&lines(search::MAX_OPEN))), Verdict::True);
    let stale = ["0 ok write [0 1]", "0 ok write [0 2]", "0 ok read [0 1]"].map(String::from);
    assert_eq!(Verdict::of(&results(&[&stale, &lines(search::MAX_OPEN + 1)[..]].concat())), Verdict::False);
    let result = results(&lines(search::MAX_OPEN + 1));
    assert_eq!(Verdict::of(&result), Verdict::Unknown);
    assert!(result.to_string().contains("more than 128 acknowledged operations"), "{result}");
    assert_eq!(result.get("failures").map(ToString::to_string).as_deref(), Some("[]"));
}

#[test]
fn a_correct_register_is_linearizable_until_a_read_is_corrupted() {
    for seed in 0..300 {
        let history = generate(seed, 240, |_| registers(0.0));
        let verdict = |history| check(history, &Value::Nil, &SearchBudget::default()).expect("well formed").verdict();
        assert_eq!(verdict(&history), Verdict::True, "seed {seed}");
        let mut ops = history.ops().to_vec();
        let mut reads: Vec<_> = ops.iter_mut().filter(|op| op.f == "read" && op.kind == OpKind::Ok).collect();
        if let Some(middle) = reads.len().checked_sub(1).map(|last| last / 2) {
            let read = &mut *reads[middle];
            read.value = Value::ints([numbers(&read.value)[0].unwrap_or_default(), 99].to_vec());
            assert_eq!(verdict(&ops.into_iter().collect()), Verdict::False, "seed {seed}");
        }
    }
}

#[test]
fn search_progress_is_reported_only_if_nonzero() {
    use crate::check::linearizable::search::SearchLimit;
    let end = |linearized| GaveUp { limit: SearchLimit::Steps, linearized, acknowledged: 63 }.to_string();
    assert!(!end(0).contains("had linearized"), "{}", end(0));
    assert!(end(5).ends_with("; it had linearized the first 5 of 63 acknowledged operations"), "{}", end(5));
}
