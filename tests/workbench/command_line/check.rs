//! End-to-end tests of `gloomers check`.

mod input;

use std::fs;
use std::io::Write as _;

use test_support::run::{Folder, Outcome};

use super::{count_messages, mentions};

const BAD_ARGUMENTS: i32 = 254;

/// Writes `ops` to a history file and checks it. In `arguments`, `HISTORY` stands for the file and `FOLDER` for the
/// folder that contains it.
fn run(ops: &[&str], arguments: &str) -> Outcome {
    let store = Folder::new();
    fs::write(store.path().join("history.edn"), ops.join("\n")).expect("a file");
    let line = format!("check {}", arguments.replace("HISTORY", "history.edn").replace("FOLDER", "."));
    store.run(&line)
}

const WRITE: [&str; 2] = [
    "{:index 0, :time 1, :type :invoke, :process 0, :f :write, :value [0 4]}",
    "{:index 1, :time 2, :type :ok, :process 0, :f :write, :value [0 4]}",
];
const READ: [&str; 2] = [
    "{:index 2, :time 3, :type :invoke, :process 1, :f :read, :value [0 nil]}",
    "{:index 3, :time 4, :type :ok, :process 1, :f :read, :value [0 4]}",
];
const MISREAD: [&str; 2] = [
    "{:index 2, :time 3, :type :invoke, :process 1, :f :read, :value [0 nil]}",
    "{:index 3, :time 4, :type :ok, :process 1, :f :read, :value [0 3]}",
];
/// A read of a value that was never written, which Maelstrom does not report.
const INVENTED: [&str; 4] = [
    "{:index 0, :time 1, :type :invoke, :process 0, :f :txn, :value [[:w 1 1]]}",
    "{:index 1, :time 2, :type :ok, :process 0, :f :txn, :value [[:w 1 1]]}",
    "{:index 2, :time 3, :type :invoke, :process 0, :f :txn, :value [[:r 1 nil]]}",
    "{:index 3, :time 4, :type :ok, :process 0, :f :txn, :value [[:r 1 9]]}",
];

#[test]
fn a_valid_history_exits_with_0_and_prints_maelstroms_closing_line() {
    for arguments in ["HISTORY -w lin-kv", "-w lin-kv FOLDER"] {
        let Outcome { status, text: output, .. } = run(&[WRITE, READ].concat(), arguments);
        assert_eq!(status, 0, "{output}");
        assert!(output.trim_end().ends_with("Everything looks good! ヽ(‘ー`)ノ"), "{output}");
        assert!(!output.contains(":net"), "a history has no message counts to report: {output}");
    }
}

#[test]
fn an_invalid_history_exits_with_1_and_prints_a_diagram_of_the_anomaly() {
    let Outcome { status, text: output, .. } = run(&[WRITE, MISREAD].concat(), "HISTORY -w lin-kv");
    assert_eq!(status, 1);
    assert!(output.contains("1 read → 3"), "{output}");
}

/// A broadcast that is never read.
const UNREAD: [&str; 2] = [
    "{:index 0, :time 1, :type :invoke, :process 0, :f :broadcast, :value 4}",
    "{:index 1, :time 2, :type :ok, :process 0, :f :broadcast, :value 4}",
];

#[test]
fn an_unknown_verdict_exits_with_2() {
    let Outcome { status, text: output, .. } = run(&UNREAD, "HISTORY -w broadcast");
    assert_eq!(status, 2, "{output}");
}

#[test]
fn an_empty_history_or_the_wrong_workload_exits_with_254_and_a_reason() {
    for strict in ["", " --strict"] {
        for (ops, expected) in [(&[][..], "nothing to check"), (&UNREAD[..], "try -w broadcast")] {
            let Outcome { status, text: output, .. } = run(ops, &format!("HISTORY -w lin-kv{strict}"));
            assert_eq!((status, count_messages(&output)), (BAD_ARGUMENTS, 1), "{output}");
            assert!(mentions(&output, expected), "{output}");
        }
    }
    let Outcome { status, text: output, .. } = run(&[], "HISTORY -w lin-kv --json");
    let document: serde_json::Value = serde_json::from_str(&output).expect("JSON");
    assert!(
        status == BAD_ARGUMENTS
            && document["error"].as_str().is_some_and(|expected| expected.contains("nothing to check"))
    );
}

#[test]
fn unpaired_operations_exit_with_2_and_a_reason_even_in_a_strict_check() {
    let stray = &WRITE[1..];
    let busy = [WRITE[0], "{:index 1, :time 2, :type :invoke, :process 0, :f :write, :value [0 4]}"];
    let end = "{:index 2, :time 3, :type :ok, :process 0, :f :write, :value [0 4]}";
    let busy = [&busy[..], &[end]].concat();
    for strict in ["", " --strict"] {
        for (ops, expected) in [(stray, "has no pending operation"), (&busy[..], "is still pending")] {
            let Outcome { status, text: output, .. } = run(ops, &format!("HISTORY -w lin-kv{strict}"));
            assert_eq!(status, 2, "{output}");
            assert!(mentions(&output, expected), "{output}");
        }
    }
}

#[test]
fn an_invented_value_fails_a_check_although_maelstrom_ignores_it() {
    let arguments = "HISTORY -w txn-rw-register --consistency-models strict-serializable";
    let Outcome { status, text: output, .. } = run(&INVENTED, arguments);
    assert!(mentions(&output, "invalid (valid under Maelstrom's rules)"), "{output}");
    assert_eq!(status, 1, "{output}");
    assert!(mentions(&output, "the read of key 1 returned 9, but 9 was never written to that key"), "{output}");
}

#[test]
fn the_linearizability_search_stops_at_the_timeout_and_reports_its_progress() {
    let writes: Vec<_> = ["invoke", "ok"]
        .into_iter()
        .flat_map(|kind| (0..14).map(move |n| format!("{{:type :{kind}, :process {n}, :f :write, :value [7 {n}]}}")))
        .collect();
    let read =
        ["{:type :invoke, :process 0, :f :read, :value [7 nil]}", "{:type :ok, :process 0, :f :read, :value [7 0]}"];
    let writes: Vec<_> = writes.iter().map(String::as_str).chain(read).collect();
    assert_eq!(run(&writes, "HISTORY -w lin-kv").status, 0);
    let Outcome { status, text: output, .. } = run(&writes, "HISTORY -w lin-kv --check-timeout 0");
    assert_eq!(status, 2, "{output}");
    assert!(mentions(&output, "the search gave up on 1 of 1 key: key 7: the search timed out"), "{output}");
    assert_eq!(run(&writes, "HISTORY -w lin-kv --check-timeout soon").status, BAD_ARGUMENTS);
}

#[test]
fn results_are_printed_as_json_if_asked() {
    let Outcome { status, text: output, .. } = run(&[WRITE, READ].concat(), "HISTORY -w lin-kv --json");
    assert_eq!(status, 0);
    assert!(output.starts_with("{\"perf\":") && output.trim_end().ends_with("\"valid\":true}"), "{output}");
}

#[test]
fn bad_arguments_and_unreadable_histories_exit_with_254() {
    let typo = "HISTORY -w echo --consistency-models serialisable";
    for arguments in ["", "HISTORY", "HISTORY -w ecko", "HISTORY -w echo --availability much", typo] {
        assert_eq!(run(&WRITE, arguments).status, BAD_ARGUMENTS, "{arguments}");
    }
    assert_eq!(run(&WRITE, "--help").status, 0);
    assert_eq!(run(&["{:type :ok"], "HISTORY -w echo").status, BAD_ARGUMENTS);
    let Outcome { status, text: output, .. } = run(&[], "/nonexistent/history.edn -w echo");
    assert_eq!((status, count_messages(&output)), (BAD_ARGUMENTS, 1), "{output}");
    assert!(output.contains("/nonexistent/history.edn"), "{output}");
}

/// Writes `bytes` to a file called `name` and checks it. Files named `history.*` are found through their folder.
fn check_file(name: &str, bytes: &[u8], workload: &str) -> Outcome {
    let store = Folder::new();
    fs::write(store.path().join(name), bytes).expect("a file");
    let argument = if name.starts_with("history.") { "." } else { name };
    store.run_args(&["check", argument, "-w", workload])
}

fn gzip(text: &str) -> Vec<u8> {
    let mut compressed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    compressed.write_all(text.as_bytes()).expect("writing to a Vec cannot fail");
    compressed.finish().expect("writing to a Vec cannot fail")
}

#[test]
fn histories_are_accepted_in_all_common_formats() {
    let edn = [WRITE, MISREAD].concat().join("\n");
    let json = "[{\"type\": \"invoke\", \"process\": 0, \"f\": \"read\", \"value\": [0, null]},
                 {\"type\": \"ok\", \"process\": 0, \"f\": \"read\", \"value\": [0, 3]}]";
    let txt = "0\t:invoke\t:read\t[0 nil]\n0\t:ok\t:read\t[0 3]\n";
    let single = "({:process \"a\", :type :invoke, :f :read} {:process \"a\", :type :ok, :f :read, :value 3})";
    let anonymous = "{:type :invoke, :f :read, :value nil}\n{:type :ok, :f :read, :value 3}";
    let backwards = edn.replace(":time 4", ":time 0");
    let utf16 = |unit: fn(u16) -> [u8; 2]| format!("\u{feff}{edn}").encode_utf16().flat_map(unit).collect::<Vec<_>>();
    for (name, bytes) in [
        ("lines.edn", edn.clone().into_bytes()),
        ("windows.edn", format!("\u{feff}{}", edn.replace('\n', "\r\n")).into_bytes()),
        ("little.edn", utf16(u16::to_le_bytes)),
        ("big.edn", utf16(u16::to_be_bytes)),
        ("vector.edn", format!("[{edn}]").into_bytes()),
        ("back.edn", backwards.into_bytes()),
        ("single.edn", single.into()),
        ("anonymous.edn", anonymous.into()),
        ("history.edn.gz", gzip(&edn)),
        ("history.json", json.into()),
        ("history.txt", txt.into()),
    ] {
        let Outcome { status, text: output, .. } = check_file(name, &bytes, "lin-kv");
        assert!(status == 1 && output.contains("read → 3"), "{name}: {status} {output}");
    }
    // The format used in Elle's manual: only completions, and no `:f`.
    let cycle = "[{:process 0, :type :ok, :value [[:append 1 1] [:r 2 [1]]]}
                   {:process 1, :type :ok, :value [[:append 1 2] [:append 2 1]]}
                   {:process 2, :type :ok, :value [[:r 1 [1 2]]]}]";
    let Outcome { status, text: output, .. } = check_file("elle.edn", cycle.as_bytes(), "txn-list-append");
    assert!(status == 1 && mentions(&output, "1 × G1c"), "{status} {output}");
}

#[test]
fn the_error_for_an_unreadable_file_names_its_format_or_the_bad_line() {
    let edn = WRITE.join("\n");
    let compressed = gzip(&edn);
    for (name, bytes, expected) in [
        (
            "cut.edn.gz",
            &compressed[..compressed.len() - 12],
            "line 2 of the history cannot be read: the compressed file is truncated",
        ),
        ("cut.edn", &edn.as_bytes()[..edn.len() - 9], "line 2, column "),
        ("a.zip", b"PK\x03\x04\x14", "it is a ZIP archive; extract it first"),
        ("test.jepsen", b"JEPSEN\0\0", "Jepsen's binary format; use history.edn instead"),
        ("a.csv", b"type,process,f,value\ninvoke,0,read,\n", "line 1 of the history is neither a map, such as"),
        ("latin.edn", b"{:type :info, :process :nemesis, :f :\xe9t\xe9}", "line 1 of the history cannot be read"),
        ("empty.edn", b"", "nothing to check"),
    ] {
        let Outcome { status, text: output, .. } = check_file(name, bytes, "lin-kv");
        assert!(
            status == BAD_ARGUMENTS && mentions(&output, expected) && count_messages(&output) == 1,
            "{name}: {status} {output}"
        );
    }
}

#[test]
fn a_transaction_that_reads_its_own_later_write_is_reported_first() {
    let ops = [
        "{:type :invoke, :process 0, :f :txn, :value [[:r 7 nil] [:w 7 4]]}",
        "{:type :invoke, :process 1, :f :txn, :value [[:r 7 nil] [:w 7 5]]}",
        "{:type :ok, :process 0, :f :txn, :value [[:r 7 4] [:w 7 4]]}",
        "{:type :ok, :process 1, :f :txn, :value [[:r 7 4] [:w 7 5]]}",
    ];
    let output = run(&ops, "HISTORY -w txn-rw-register").text;
    let (_verdict, explanations) = output.split_once("\n\n").expect("explanations follow the verdict");
    assert!(explanations.starts_with("G1c: ") && !mentions(&output, "precedes the value 4"), "{output}");
}

#[test]
fn a_folder_with_only_a_jepsen_log_is_checked() {
    let folder = Folder::new();
    let record = |message| format!("2026-03-02 10:15:20,280{{GMT}}\tINFO\t[jepsen worker 0] jepsen.{message}\n");
    let operations = ["0\t:invoke\t:write\t1", "0\t:ok\t:write\t1", "0\t:invoke\t:read\tnil", "0\t:ok\t:read\t2"];
    let log = record("core: Running test:\n{:name \"demo\"}".to_owned())
        + &operations.map(|op| record(format!("util: {op}"))).concat();
    fs::write(folder.path().join("jepsen.log"), log).expect("a file");
    let Outcome { status, text: output, .. } = folder.run("check . -w lin-kv");
    assert!(status == 1 && output.contains("read → 2"), "{output}");
}

#[test]
fn an_ambiguous_history_is_refused_with_its_readings() {
    let acquires = ["0 :invoke :acquire [7 1]", "0 :ok :acquire nil", "1 :invoke :acquire [7 2]", "1 :ok :acquire nil"];
    let Outcome { status, text: output, .. } = run(&acquires, "HISTORY -w mutex");
    assert!(status == BAD_ARGUMENTS && mentions(&output, "If both parts of each pair form the name"), "{output}");
}

#[test]
fn an_unknown_model_is_refused_with_the_models_of_the_workload() {
    let Outcome { status, text: output, .. } = run(&[], "HISTORY -w queue --consistency-models lifo");
    let expected = "the queue workload has at-least-once, exactly-once, fifo";
    assert!(status == BAD_ARGUMENTS && mentions(&output, expected), "{output}");
}

#[test]
fn the_folder_of_a_run_without_a_verdict_gets_a_note() {
    let store = Folder::new();
    let folder = store.path().join("lin-kv/20260101T000000");
    fs::create_dir_all(&folder).expect("a folder");
    fs::write(folder.join("history.edn"), [WRITE, READ].concat().join("\n")).expect("a file");
    fs::write(folder.join("results.json"), r#"{"valid": null, "error": "n0 crashed"}"#).expect("a file");
    let output = Folder::existing(&folder).run("check . -w lin-kv").text;
    assert!(mentions(&output, "The run itself ended without a verdict: n0 crashed"), "{output}");
}

#[test]
fn a_possible_loss_is_unknown_even_if_no_dequeue_succeeded() {
    let enqueue = ["0 :invoke :enqueue 1", "0 :ok :enqueue 1"];
    let rest = ["1 :invoke :dequeue nil", "1 :info :dequeue nil", "0 :invoke :drain nil", "0 :ok :drain []"];
    let Outcome { status, text: output, .. } = run(&[&enqueue[..], &rest].concat(), "HISTORY -w queue");
    assert!(status == 2 && mentions(&output, "may be lost"), "{output}");
}

#[test]
fn the_field_of_a_repeated_listing_of_commits_is_not_said_to_be_ignored() {
    let listing =
        |kind: &str| format!("{{:type :{kind}, :process 0, :f :assign, :value [], :after-recovery? true, :mine 1}}");
    let Outcome { text, .. } = run(&[&listing("invoke"), &listing("ok")], "HISTORY -w kafka");
    assert!(mentions(&text, "ignore these operation fields: :mine") && !text.contains("after-recovery"), "{text}");
}
