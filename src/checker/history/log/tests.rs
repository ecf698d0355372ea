//! Tests of reading histories from logs.

use super::MAX_PREFIX_BYTES;
use crate::history::{History, OpKind};

const FILE: &str = "2026-03-02 10:15:20,280{GMT}\tINFO\t[jepsen worker 0] jepsen.util: ";
const OPERATIONS: [&str; 2] = ["0\t:invoke\t:write\t[1 \"a b\"]", "0\t:ok\t:write\t[1 \"a b\"]"];

fn read(text: &str) -> History {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn problem(text: &str) -> String {
    text.parse::<History>().expect_err(text).to_string()
}

fn logged(prefix: &str, lines: &[&str]) -> String {
    lines.iter().flat_map(|line| [prefix, line, "\n"]).collect()
}

#[test]
fn operations_are_found_after_the_prefix_of_every_release() {
    for prefix in [
        FILE,
        "2026-03-02 10:15:20,280{GMT}\tINFO\t[jepsen worker 0] jepsen.print: ",
        "INFO\t[jepsen worker 0] jepsen.util: ",
        "INFO [2017-03-30 15:28:17,423] jepsen worker 2 - jepsen.util ",
        "INFO  jepsen.util - ",
        "[jepsen worker 0] jepsen.util: ",
        &format!("store/latest/jepsen.log:12:{FILE}"),
        &format!("{FILE}[ 120462610401 ] "),
    ] {
        assert_eq!(read(&logged(prefix, &OPERATIONS)), read(&OPERATIONS.join("\n")), "{prefix}");
    }
    let json = |message: &str| format!("{{\"message\":{message:?},\"logger_name\":\"jepsen.util\"}}\n");
    assert_eq!(read(&["Hello", OPERATIONS[0], OPERATIONS[1]].map(json).concat()), read(&OPERATIONS.join("\n")));
}

#[test]
fn the_rest_of_a_log_is_skipped() {
    let noise = "INFO\t[jepsen test runner] jepsen.core: Analyzing...\n{:process 0, :type :ok, :f :read, :value (\n\
                 0\t:ok\t:read\t9\nINFO\t[n1 stderr] maelstrom.process: jepsen.util: 0 :ok :read 9\n\
                 INFO\t[main] jepsen.util: Waiting for port 2379\n\tat jepsen.util$retry.invoke(util.clj:3)\n";
    for start in ["", "$ lein run test\nWARNING: abs already refers to #'clojure.core/abs\n", "[main] INFO started\n"] {
        let [invocation, completion] = OPERATIONS.map(|op| logged(FILE, &[op]));
        let log = [start, noise, &invocation, noise, &completion, "\nEverything looks good!"].concat();
        assert_eq!(read(&log), read(&OPERATIONS.join("\n")), "{start}");
    }
}

#[test]
fn the_crash_of_a_process_completes_its_operation_once() {
    let crash = "WARN\t[jepsen worker 0] jepsen.generator.interpreter: Process 0 crashed\njava.io.IOException: no\n";
    for completion in [&[][..], &["0\t:info\t:write\t1\tindeterminate: no"]] {
        let history = read(&[&logged(FILE, &["0\t:invoke\t:write\t1"]), crash, &logged(FILE, completion)].concat());
        assert_eq!(history.ops().iter().map(|op| op.kind).collect::<Vec<_>>(), [OpKind::Invoke, OpKind::Info]);
    }
}

#[test]
fn an_ok_may_have_an_error_and_a_nemesis_any_value() {
    let history = read(&logged(FILE, &["0\t:ok\t:release\tnil\t:timeout", ":nemesis\t:info\t:kill\t#<Foo [>"]));
    assert!(history.ops()[0].error.is_some() && history.ops()[1].f == "kill");
}

#[test]
fn a_log_that_is_no_single_history_is_refused() {
    let (test, operations) = ("INFO\t[jepsen test runner] jepsen.core: Running test:\n", logged(FILE, &OPERATIONS));
    assert!(problem(test).starts_with("the log contains no operations"));
    assert!(
        problem(&[test, &operations].concat().repeat(2)).contains("line 5 of the history belongs to a second test")
    );
    assert!(problem(&format!("{operations}{FILE}0\t:ok\t:read\t[1 2")).contains("line 3 of the history is cut off"));
    assert!(problem(&format!("Hello\n{}", OPERATIONS[0])).contains("line 1 of the history is neither a map"));
    let far = format!("{}{operations}", "{GMT} ".repeat(MAX_PREFIX_BYTES / 6 + 1));
    assert!(far.parse::<History>().is_err());
}
