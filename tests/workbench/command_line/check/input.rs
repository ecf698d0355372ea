//! `gloomers check` either honors or rejects every field and option, and never passes a history that it did not check.

use std::fs;

use test_support::run::{Folder, Outcome};

use super::{BAD_ARGUMENTS, mentions, run};

/// Checks a history written in shorthand: `process type f value`, then any other fields, as in `0 ok read 3 :key 1`.
///
/// A value of `_` omits `:value`. If a completion has no invocation, one is inserted with the same fields, except for
/// the result of a read.
fn check(ops: &[&str], arguments: &str) -> Outcome {
    let mut lines = Vec::new();
    let mut open = Vec::new();
    for op in ops {
        let [process, kind, f, rest] = op.splitn(4, ' ').collect::<Vec<_>>()[..] else { panic!("{op}") };
        if kind == "invoke" {
            open.push(process);
        } else if open.contains(&process) {
            open.retain(|other| *other != process);
        } else {
            lines.push(edn_entry(process, "invoke", f, &without_result(f, rest)));
        }
        lines.push(edn_entry(process, kind, f, rest));
    }
    run(&lines.iter().map(String::as_str).collect::<Vec<_>>(), &format!("HISTORY -w {arguments}"))
}

/// Expands one entry of the shorthand. `rest` is the value and any other fields.
fn edn_entry(process: &str, kind: &str, f: &str, rest: &str) -> String {
    match rest.strip_prefix('_') {
        Some(fields) => format!("{{:process {process} :type :{kind} :f :{f} {fields}}}"),
        None => format!("{{:process {process} :type :{kind} :f :{f} :value {rest}}}"),
    }
}

/// Returns the value and the other fields of a completion, but with `_` for the result of a read without a key.
fn without_result(f: &str, rest: &str) -> String {
    if f != "read" || rest.starts_with('[') {
        return rest.to_owned();
    }
    match rest.split_once(" :") {
        Some((_, fields)) => format!("_ :{fields}"),
        None => "_".to_owned(),
    }
}

#[track_caller]
fn assert_check(ops: &[&str], arguments: &str, status: i32, expected: &str) {
    let Outcome { status: actual, text: output, .. } = check(ops, arguments);
    assert!(actual == status && mentions(&output, expected), "{ops:?} {arguments}: status {actual}\n{output}");
    assert_eq!(output.contains("Everything looks good"), status == 0, "{output}");
}

/// One operation for each workload, in the shorthand of [`check`] but without the process and type.
const OPERATIONS: [(&str, &str); 10] = [
    ("echo", "echo 1"),
    ("unique-ids", "generate nil"),
    ("broadcast", "broadcast 1"),
    ("g-set", "add 1"),
    ("g-counter", "add 1"),
    ("pn-counter", "add -1"),
    ("kafka", "send [[:send 9 1]]"),
    ("lin-kv", "write [0 1]"),
    ("txn-list-append", "txn [[:append 1 1]]"),
    ("txn-rw-register", "txn [[:w 1 1]]"),
];

#[test]
fn a_history_without_a_successful_operation_is_unknown_for_every_workload() {
    for (workload, op) in OPERATIONS {
        // The echo checker treats an error reply as a wrong reply, so that history is invalid rather than unknown.
        for kind in ["invoke", "info", "fail"].into_iter().filter(|kind| (workload, *kind) != ("echo", "fail")) {
            assert_check(&[&format!("0 {kind} {op}")], workload, 2, "no operation succeeded");
        }
    }
}

#[test]
fn a_history_in_which_nothing_is_read_is_unknown() {
    for (workload, op) in OPERATIONS.into_iter().skip(2).filter(|(workload, _)| *workload != "kafka") {
        assert_check(&[&format!("0 ok {op}")], workload, 2, "no successful operation read anything");
    }
    assert_check(&["0 ok read nil", "0 ok write 1"], "lin-kv", 2, "every successful read returned nil");
    assert_check(&["0 ok write 1", "0 ok read nil"], "lin-kv", 1, "found a key missing");
    let json = check(&["0 ok write 1"], "lin-kv --json").text;
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert!(json["valid"] == "unknown" && json["workload"]["valid"] == true, "{json}");
}

#[test]
fn each_key_has_its_own_register_set_or_counter() {
    let registers = ["0 ok write 1 :key \"a\"", "0 ok write 2 :key \"b\"", "0 ok cas [2 3] :key \"b\""];
    assert_check(&[&registers[..], &["1 ok read 1 :key \"a\""]].concat(), "lin-kv", 0, "");
    assert_check(&[&registers[..], &["1 ok read 3 :key \"a\""]].concat(), "lin-kv", 1, "key \"a\"");
    assert_check(&["0 ok write [7 1] :key 7", "0 ok read [7 2] :key 7"], "lin-kv", 1, "read 2, but");
    assert_check(
        &["0 invoke write 1 :key 7", "0 ok write 1", "0 invoke read nil", "0 ok read 1 :key 8"],
        "lin-kv",
        1,
        "key 8",
    );

    let sets = ["0 ok add 1 :key 7", "0 ok add 2 :key 8", "0 ok read #{1} :key 7"];
    assert_check(&[&sets[..], &["0 ok read #{2} :key 8"]].concat(), "g-set", 0, "");
    assert_check(&[&sets[..], &["0 ok read #{1} :key 8"]].concat(), "g-set", 1, "key 8: 1 acknowledged value was lost");

    let counters = ["0 ok add 1 :key 7", "0 ok add 2 :key 8", "0 ok read 1 :key 7 :final? true"];
    assert_check(&counters, "g-counter", 2, "no successful read of key 8");
    assert_check(&[&counters[..], &["0 ok read 2 :key 8 :final? true"]].concat(), "g-counter", 0, "");
    assert_check(
        &[&counters[..], &["0 ok read 3 :key 8 :final? true"]].concat(),
        "g-counter",
        1,
        "key 8: the counter should be 2",
    );
}

#[test]
fn an_unsupported_field_is_rejected_by_name() {
    for (ops, workload, expected) in [
        (&["0 ok write 1 :key 7", "0 ok read 1"][..], "lin-kv", "has no :key"),
        (&["0 invoke write 1 :key 7", "0 ok write 1 :key 8"], "lin-kv", "a different :key than its invocation"),
        (&["0 invoke read [1 nil]", "0 ok read [0 1]"], "lin-kv", "a different key in its :value"),
        (&["0 invoke read [1 nil]", "0 ok read [0 #{1}]"], "g-set", "a different key in its :value"),
        (&["0 invoke read [1 nil] :key 7"], "lin-kv", "another key in its :value"),
        (&["0 ok txn [[:r 1 nil]] :key 7"], "txn-rw-register", "has a :key, but"),
        (&["0 ok generate 1 :key 7"], "unique-ids", "has a :key, but"),
        (&["0 ok write 1", "0 ok read _ :result 2"], "lin-kv", "has no :value (its other fields: :result)"),
        (&["0 ok write _", "0 ok read 1"], "lin-kv", "has no :value"),
        (&["0 ok add _", "0 ok read [nil]"], "g-set", "has no :value"),
        (&["0 ok echo _"], "echo", "has no :value"),
        (&["0 ok generate _"], "unique-ids", "has no :value"),
        (&["0 invoke add 1", "0 ok add 5"], "g-counter", "a different :value than its invocation"),
        (&["0 ok read 0 :final? \"yes\""], "g-counter", "neither true nor false"),
        (&["0 ok poll [[:poll {9 [1 2]}]]"], "kafka", "does not belong to the kafka workload"),
    ] {
        assert_check(ops, workload, BAD_ARGUMENTS, expected);
    }
}

#[test]
fn a_completion_without_a_value_inherits_the_invocations_value() {
    for end in ["0 ok write _", "0 ok write nil", "0 info write :timed-out"] {
        assert_check(&["0 invoke write 1", end, "1 ok read 1"], "lin-kv --no-stats", 0, "");
    }
}

#[test]
fn a_counter_read_may_be_stale_but_not_impossible_and_only_a_final_one_makes_the_history_valid() {
    let with = |reads: &[&'static str]| [&["0 ok add 3", "0 ok add 4"], reads].concat();
    assert_check(&with(&["1 ok read 999"]), "g-counter", 1, "read 999");
    assert_check(&with(&["1 ok read 5", "1 ok read 7 :final? true"]), "pn-counter", 1, "read 5");
    assert_check(&with(&["1 ok read 4"]), "g-counter", 2, ":final? true");
    assert_check(&with(&["1 ok read 4", "1 ok read 7 :final? true"]), "g-counter", 0, "");
    for marked in [&["1 ok read 4 :final true"][..], &["1 invoke read nil :final? true", "1 ok read 4"]] {
        assert_check(&with(marked), "g-counter", 1, "should be 7");
    }
}

#[test]
fn a_consistency_model_is_checked_or_reported_as_unchecked() {
    let forgetful = ["0 ok txn [[:append 1 1]]", "0 ok txn [[:r 1 []]]"];
    let with = |models: &str| format!("txn-list-append --consistency-models {models}");
    for models in ["read-your-writes", "PRAM", "causal", "sequential", "linearizable", "PL-2,causal"] {
        assert_check(&forgetful, &with(models), 1, "missed-own-write");
    }
    assert_check(&forgetful, &with("monotonic-writes"), 0, "monotonic-writes is only partially checked");
    assert_check(&forgetful, &with("1SR"), 2, "1SR is not checked");
    assert_check(&forgetful, &with("1SR,serializable"), 0, "1SR is not checked");
}

#[test]
fn a_second_model_does_not_disable_the_first() {
    let older = ["0 ok txn [[:w 1 1]]", "0 ok txn [[:w 1 2]]", "0 ok txn [[:r 1 1]]"];
    for models in ["causal,strict-serializable", "causal --consistency-models serializable"] {
        assert_check(&older, &format!("txn-rw-register --consistency-models {models}"), 1, "missed-own-write");
    }
}

#[test]
fn a_session_guarantee_is_checked_even_without_dependencies_between_transactions() {
    for (workload, txn) in
        [("txn-list-append", "[[:append 1 1] [:r 1 [1]]]"), ("txn-rw-register", "[[:w 1 1] [:r 1 1]]")]
    {
        let (txn, with_model) =
            (format!("0 ok txn {txn}"), format!("{workload} --consistency-models read-your-writes"));
        assert_check(&[&txn], &with_model, 0, "");
        assert_check(&[&txn], &format!("{with_model} --strict"), 0, "");
        assert_check(&[&txn], workload, 2, "no operation depends on another");
        assert_check(&["0 ok txn [[:r 1 nil]]"], &with_model, 2, "no operation depends on another");
    }
    let aborted = ["0 fail txn [[:append 1 1]]", "1 ok txn [[:r 1 [1]]]"];
    let Outcome { status, text: output, .. } = check(&aborted, "txn-list-append --consistency-models sequential");
    assert!(status == 1 && output.contains("G1a") && !output.contains("empty-transaction-graph"), "{output}");
}

#[test]
fn an_add_that_never_completed_may_or_may_not_count() {
    for (read, status) in [(1, 0), (4, 0), (3, 1)] {
        assert_check(
            &["1 invoke add 3", "0 ok add 1", &format!("0 ok read {read} :final? true")],
            "g-counter",
            status,
            "",
        );
    }
}

#[test]
fn a_test_reports_which_models_it_does_not_check() {
    let store = Folder::new();
    for (workload, note) in
        [("txn-list-append", "causal is only partially checked"), ("echo", "the consistency model has no effect")]
    {
        let line = format!("test -w {workload} --virtual-time --seed 1 --time-limit 3 --consistency-models causal");
        let Outcome { status, text: output, .. } = store.run(&line);
        assert!(status == 0 && mentions(&output, note), "{output}");
    }
}

#[test]
fn an_unused_option_or_field_gets_a_note() {
    for option in ["--consistency-models serializable", "--initial-value 0", "--check-timeout 5", "--strict"] {
        let name = option.split(' ').next().expect("a name").replace("--consistency-models", "the consistency model");
        assert_check(&["0 ok generate 1"], &format!("unique-ids {option}"), 0, &format!("{name} has no effect"));
    }
    let stale = ["0 ok write 1", "0 ok write 2", "1 ok read 1"];
    assert_check(&stale, "lin-kv --consistency-models sequential", 1, "always checked for linearizability");
    assert_check(&["0 ok generate 1 :shard 2"], "unique-ids", 0, "operation fields: :shard");
    assert_check(
        &["0 invoke generate nil :time 5", "0 ok generate 1 :time 4"],
        "unique-ids",
        0,
        ":time goes backward at 1 of",
    );
    let output = check(&["0 ok write 1", "0 ok read 1"], "lin-kv --strict --check-timeout 5 --initial-value 0").text;
    assert!(!output.contains("note") && !output.contains("results"), "{output}");
}

#[test]
fn registers_start_with_the_initial_value() {
    let register = ["0 ok read -1", "0 ok cas [-1 2]"];
    assert_check(&register, "lin-kv", 1, "pass --initial-value -1");
    assert_check(&register, "lin-kv --initial-value -1", 0, "");
    assert_check(&register, "lin-kv --initial-value 1", 1, "");
    assert_check(&["0 ok read \"none\""], "lin-kv --initial-value none", 0, "");
    assert_check(&register, "lin-kv --initial-value [1", BAD_ARGUMENTS, "--initial-value");

    let arguments = "txn-rw-register --strict --initial-value 0";
    assert_check(&["0 ok txn [[:r 1 0]]", "1 ok txn [[:w 1 5]]"], arguments, 0, "");
    assert_check(&["1 ok txn [[:w 1 5]]", "0 ok txn [[:r 1 0]]"], arguments, 1, "G-single-item-realtime");
    assert_check(&["0 ok txn [[:r 1 0] [:w 1 5]]", "1 ok txn [[:r 1 5]]"], "txn-rw-register", 1, "--initial-value 0");
    assert_check(&["1 ok txn [[:w 1 0]]"], arguments, BAD_ARGUMENTS, "writes 0");
}

#[test]
fn the_statistics_rule_is_reported_separately_and_can_be_disabled() {
    let refused = ["0 ok write 1", "0 fail cas [3 4]", "0 ok read 1"];
    assert_check(&refused, "lin-kv", 1, "The history is linearizable, but it fails Maelstrom's statistics rule");
    assert_check(&refused, "lin-kv --no-stats", 0, "statistics rule was not applied");
    assert_check(&refused[..2], "lin-kv", 1, "The history is linearizable, but");
    assert_check(&refused[..2], "lin-kv --no-stats", 0, "no read or cas succeeded");
    let Outcome { status, text: output, .. } = check(&[&refused[..], &["0 ok read 2"]].concat(), "lin-kv");
    assert!(status == 1 && !mentions(&output, "is linearizable"), "{output}");
}

#[test]
fn each_history_gets_a_verdict_and_the_worst_determines_the_exit_code() {
    let folder = Folder::new();
    let history = |read: i64| format!("0 :invoke :write 1\r0 :ok :write 1\r0 :invoke :read nil\r0 :ok :read {read}\r");
    for (name, text) in [("good", history(1)), ("bad", history(2)), ("open", "0 :invoke :read nil".to_owned())] {
        fs::write(folder.path().join(name), text).expect("a file");
    }
    let run = |arguments: &str| {
        let mut command = folder.command();
        command.args(["check", "-w", "lin-kv"]).args(arguments.split(' '));
        Outcome::with_input(&mut command, history(2).as_bytes())
    };
    for (arguments, expected) in [("good good", 0), ("good open", 2), ("bad open good", 1), ("-", 1), ("- -", 254)] {
        assert_eq!(run(arguments).status, expected, "{arguments}");
    }
    let Outcome { status, stdout: output, .. } = run("good absent -");
    assert!(status == BAD_ARGUMENTS && output.ends_with("good\tvalid\nabsent\tnot checked\n-\tinvalid\n"), "{output}");
    let output = run("--json bad good").stdout;
    let verdict = |line| {
        let json: serde_json::Value = serde_json::from_str(line).expect("JSON");
        format!("{} {}", json["gloomers"]["history"], json["valid"])
    };
    assert_eq!(output.lines().map(verdict).collect::<Vec<_>>(), ["\"bad\" false", "\"good\" true"]);
}

#[test]
fn an_invented_commit_fails_a_check_and_one_that_may_lag_fails_only_a_strict_check() {
    let polled = [
        "0 ok send [[:send 9 [1 7]]]",
        "0 ok poll [[:poll {9 [[1 7]]}]] :commit {9 1}",
        "0 ok send [[:send 9 [2 8]]]",
        "0 ok poll [[:poll {9 [[2 8]]}]]",
    ];
    let with =
        |listed: &'static str| [&["0 ok assign [9] :committed {} :node-index 0"], &polled[..], &[listed]].concat();
    assert_check(&with("0 ok assign [9] :committed {9 1} :node-index 0"), "kafka --strict", 0, "");
    assert_check(&with("0 ok assign [9] :committed {9 2} :node-index 0"), "kafka --strict", 0, "");
    for (listed, anomaly, status) in [
        ("0 ok assign [9] :committed {9 99} :node-index 0", "invented-commit", 1),
        ("0 ok assign [9] :committed {} :node-index 0", "forgotten-commit", 0),
    ] {
        assert_check(&with(listed), "kafka", status, anomaly);
        assert_check(&with(listed), "kafka --strict", 1, anomaly);
    }
}

#[test]
fn a_valid_history_of_register_transactions_says_what_was_not_checked() {
    let ops = [(0, "w"), (0, "r"), (1, "r")].into_iter().enumerate();
    let ops: Vec<_> =
        ops.map(|(time, (by, f))| format!("{{:process {by} :type :ok :value [[:{f} 7 1]] :time {time}}}")).collect();
    let Outcome { status, text: output, .. } = run(&[&ops.concat()], "HISTORY -w txn-rw-register");
    assert!(status == 0 && !mentions(&output, "goes backward"), "{output}");
    assert!(mentions(&output, "has no invocations") && mentions(&output, "can miss an anomaly"), "{output}");
}

#[test]
fn a_history_whose_verdict_depends_on_its_order_needs_a_choice() {
    let verdicts = |ops: &[(u8, &str, i64, i64)]| {
        let entries = ops.iter().flat_map(|(process, op, start, end)| {
            [format!("{process} invoke {op} :time {start}"), format!("{process} ok {op} :time {end}")]
        });
        let entries: Vec<_> = entries.collect();
        let entries: Vec<_> = entries.iter().map(String::as_str).collect();
        ["", "--order file", "--order time"].map(|order| check(&entries, &format!("lin-kv {order}")).status)
    };
    let first = (0, "write 1", 1, 2);
    assert_eq!(verdicts(&[first, (0, "read 1", 6, 7), (1, "write 2", 3, 4)]), [BAD_ARGUMENTS, 0, 1]);
    assert_eq!(verdicts(&[first, (0, "write 2", 3, i64::MAX), (0, "read 1", 4, 5)]), [BAD_ARGUMENTS, 1, 0]);
    assert_eq!(verdicts(&[first, (0, "read 1", 6, 7), (1, "write 2", 3, 6)]), [0; 3], "equal times overlap");
    assert_eq!(verdicts(&[first, (0, "read 1", 7, 6)]), [0, 0, BAD_ARGUMENTS]);
    assert_check(&["0 ok generate 1 :time 0.5"], "unique-ids", 0, "times that are not integers were ignored");
}

#[test]
fn a_folder_of_maelstrom_is_checked_with_the_options_in_its_log() {
    let store = Folder::new();
    let folder = store.path().join("txn-rw-register/20260102T030405.678Z");
    fs::create_dir_all(&folder).expect("the folder is writable");
    let write = |name: &str, text: &str| fs::write(folder.join(name), text).expect("the folder is writable");
    let ops = [("ok", ":w 1 1"), ("ok", ":r 1 nil"), ("fail", ":w 1 2")];
    write(
        "history.txt",
        &ops.map(|(kind, step)| format!("0 :invoke :txn [[{step}]]\n0 :{kind} :txn [[{step}]]\n")).concat(),
    );
    write("results.edn", "{:valid? true}");
    let log = |options: &str| format!("jepsen.core: Command line:\nlein run test {options}");
    let weak = log("--consistency-models read-committed");
    for (log, status, phrase) in [
        (log("--consistency-models strict-serializable --consistency-models=read-committed"), 0, "valid"),
        (log(r#"--bin "a -- b" --consistency-models "read-committed , PL-1""#), 0, "valid"),
        (serde_json::json!({ "message": weak }).to_string(), 0, "valid"),
        (format!("{weak} --availability 0.5"), 0, "valid"),
        (format!("{weak} --availability total"), 1, "availability"),
        (log("-- --consistency-models read-committed"), 1, "not the run's verdict"),
        (" ".repeat(64 << 10) + &weak, 1, "so strict-serializable was checked"),
    ] {
        write("jepsen.log", &log);
        let Outcome { status: actual, text: output, .. } = Folder::existing(&folder).run("check .");
        assert!(actual == status && mentions(&output, phrase), "{}\n{output}", log.trim());
    }
}
