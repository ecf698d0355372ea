//! Checks that `--assertions` reads what programs write in the format of the Antithesis SDKs, and reports it.

use std::fs;

use serde_json::{Value, json};
use test_support::patience::with_slack;
use test_support::run::{Folder, Outcome};
use test_support::{binary, executables, tools};

use super::{forbidding, mentions, program, run, run_with};
use crate::command_line::schema::Schema;

const ECHO: &str = "-w echo --node-count 2 --time-limit 2 --assertions";
/// The message of the assertion that `asserting.py` violates, as a terminal shows it.
const ESCAPED: &str = r#"always "the <b>count</b> is\n\u{1b}[31msmall""#;

/// Returns a temporary folder that holds the program `name` as `./node`.
fn folder_with(name: &str) -> Option<Folder> {
    let (folder, source) = program(name)?;
    executables::copy(&source, &folder.path().join("node"));
    Some(folder)
}

/// Parses a test's results, and checks them against the schema.
fn results(text: &str) -> Value {
    Schema::ours().assert_accepts(text, "a test with assertions");
    serde_json::from_str(text).expect("the results are JSON")
}

fn messages(assertions: &Value) -> Vec<&str> {
    assertions.as_array().expect("a list").iter().map(|it| it["message"].as_str().expect("a message")).collect()
}

#[test]
fn a_violation_fails_the_test_and_every_report_explains_it() {
    let Some(folder) = folder_with("asserting.py") else { return };
    let options = "--virtual-time --seed 1 --experiments 0 --junit junit.xml --markdown-file summary.md";
    let Outcome { status, text: report, .. } =
        folder.shell(&format!("gloomers test {ECHO} {options} --bin ./node -- violates"));
    assert_eq!(status, 1, "{report}");
    let read = |path: &str| fs::read_to_string(folder.join(path)).expect(path);
    let source = r#"OUTPUT.write(line("always", False, "the <b>"#;
    let line = read("node").lines().position(|line| line.contains(source)).expect("the line exists") + 1;
    fs::remove_file(folder.join("node")).expect("remove the program");
    for report in [report, folder.shell("gloomers explain").text, read("summary.md")] {
        let place = format!("The assertion is at node:{line} in handle");
        for phrase in [&format!("n1 violated {ESCAPED} at"), &place, source, r#"details: {"count": 2}"#, "n1 received"]
        {
            assert!(mentions(&report, phrase), "{phrase}: {report}");
        }
        assert!(!report.contains('\x1b') && !report.contains("muted"), "{report}");
    }
    let junit = read("junit.xml");
    assert!(
        junit.contains(&format!("node:{line}")) && junit.contains("&lt;b&gt;") && !junit.contains("<b>"),
        "{junit}"
    );
    assert!(!read("store/echo/latest/report.html").contains("<b>count"));

    let results = results(&read("store/echo/latest/results.json"));
    let violation = &results["assertions"]["violations"][0];
    assert_eq!([&violation["host"], &violation["line"]], [&json!("n1"), &json!(line)]);
    assert_eq!(results["gloomers"]["signature"], json!({"check": "assertions", "anomalies": [violation["message"]]}));
}

#[test]
fn a_violation_is_reported_even_if_the_node_then_crashes_or_never_starts() {
    let Some((_folder, node)) = program("asserting.py") else { return };
    let crashed = run(&node, 1, &format!("{ECHO} --experiments 0"), &["crashes".as_ref()]);
    assert!(crashed.status == 255 && crashed.reports("n1 crashed") && crashed.reports(ESCAPED), "{}", crashed.stdout);
    let unready = run(&node, 1, "-w echo --node-count 1 --assertions", &["never-starts".as_ref()]);
    assert!(unready.reports(r#"n0 violated the assertion always "the configuration is valid""#), "{}", unready.stdout);
}

#[test]
fn real_time_reads_the_last_line_of_a_node_that_crashes() {
    let Some(folder) = folder_with("asserting.py") else { return };
    let test = |slack| {
        let options = "-w echo --node-count 2 --rate 20 --init-timeout 120 --assertions --json --quiet";
        let limits = format!("--time-limit {slack} --client-timeout {}", f64::from(slack) / 10.0);
        folder.shell(&format!("gloomers test {options} {limits} --bin ./node -- crashes")).text
    };
    let log = folder.path().join("store/latest/node-logs/n1.log");
    let results = results(&with_slack(test, |_| fs::read_to_string(&log).is_ok_and(|log| log.contains("giving up"))));
    assert_eq!(results["assertions"]["violations"][0]["details"], r#"{"count": 2}"#, "{results}");
    assert_eq!(results["gloomers"]["signature"]["check"], "assertions");
}

#[test]
fn no_way_of_writing_and_no_fault_loses_an_assertion_with_or_without_namespaces() {
    let Some((folder, node)) = program("asserting.py") else { return };
    let Some(without_namespaces) = forbidding(libc::SYS_unshare) else { return };
    let options = "-w echo --node-count 1 --time-limit 2 --nemesis kill,disk-error --nemesis-interval 0.5 --power-loss \
                   --assertions --experiments 0";
    for command in [binary::command(), without_namespaces] {
        let run = run_with(command, folder.path(), &node, 1, options, &["writes".as_ref()]);
        let results = results(&run.results);
        let expected = ["start 1", "from a shell", "in pieces", "never flushed", "start 2"];
        assert!(messages(&results["assertions"]["violations"]).starts_with(&expected), "{}", run.stdout);
        assert!(run.reports("To reproduce the failure:") && !run.reports("ignored"), "{}", run.stdout);
    }
}

#[test]
fn a_test_without_assertions_passes_with_a_note() {
    let Some((_folder, node)) = program("asserting.py") else { return };
    let run = run(&node, 1, "-w echo --node-count 1 --time-limit 1 --assertions --strict", &["nothing".as_ref()]);
    assert!(run.status == 0 && run.reports("no assertion was read") && run.is_deterministic(), "{}", run.stdout);
}

#[test]
fn the_assertions_of_a_client_are_the_only_checker_of_a_custom_workload() {
    let Some((_folder, program)) = program("asserting.py") else { return };
    let test = |mode| {
        let options = "-w custom --node-count 1 --time-limit 1 --assertions --experiments 0";
        let options = format!("{options} --client '{}' --client-arg {mode}", program.display());
        run(&program, 1, &options, &["nothing".as_ref()])
    };
    let (violating, silent) = (test("client"), test("silent-client"));
    assert!(violating.status == 1 && violating.reports("c0 violated always"), "{}", violating.stdout);
    assert!(silent.status == 2 && silent.reports("no assertion was evaluated"), "{}", silent.stdout);
}

#[test]
fn merged_shards_list_only_the_assertions_that_no_seed_reached() {
    let Some(folder) = folder_with("asserting.py") else { return };
    let swarm = "swarm -w echo --node-count 1 --time-limit 1 --nemesis partition --seeds 2 --assertions --bin ./node";
    let unreached = |report: &str| ["heads", "tails", "never true\"", "only declared"].map(|it| report.contains(it));
    for (shard, side) in [(1, "heads"), (2, "tails")] {
        let line = format!("{swarm} --shard {shard}/2 --json-file {shard}.json -- covers");
        let report = folder.shell(&format!("COIN={side} gloomers {line}")).text;
        assert_eq!(unreached(&report), [side != "heads", side != "tails", true, true], "{report}");
    }
    let Outcome { status, text: report, .. } =
        folder.shell("gloomers swarm merge 1.json 2.json --markdown-file all.md");
    assert_eq!((status, unreached(&report)), (0, [false, false, true, true]), "{report}");
    let markdown = fs::read_to_string(folder.path().join("all.md")).expect("read the summary");
    assert!(markdown.contains("only declared") && !markdown.contains("heads"), "{markdown}");
}

#[test]
#[ignore = "shrinking starts Python many times"]
fn a_swarm_shrinks_a_violation_to_a_test_that_violates_the_same_assertion() {
    let Some(folder) = folder_with("asserting.py") else { return };
    let swarm =
        "swarm -w echo --node-count 2-3 --seeds 1 --assertions --bin ./node --json-file report.json -- violates";
    assert_eq!(folder.shell(&format!("gloomers {swarm}")).status, 1);
    let report = fs::read(folder.path().join("report.json")).expect("read the report");
    let failure = &serde_json::from_slice::<Value>(&report).expect("the report is JSON")["failures"][0];
    assert!(failure["signature"]["check"] == "assertions" && failure["shrunk"]["signature"] == failure["signature"]);
    assert_ne!(failure["shrunk"]["command"], failure["command"]);
    let shrunk = folder.shell(failure["shrunk"]["command"].as_str().expect("a command"));
    assert!(mentions(&shrunk.text, ESCAPED), "{}", shrunk.text);
}

#[test]
#[ignore = "needs the Python package antithesis"]
fn each_kind_of_assertion_of_the_python_sdk_is_read_in_virtual_and_in_real_time() {
    let Some(folder) = folder_with("antithesis_sdk.py") else { return };
    if !tools::has_module("the Antithesis SDK for Python", "antithesis") {
        return;
    }
    for clock in ["--virtual-time", ""] {
        let test = format!("test {ECHO} {clock} --rate 20 --experiments 0 --json --quiet --bin ./node");
        let results = results(&folder.shell(&format!("gloomers {test}")).text);
        let assertions = &results["assertions"];
        assert_eq!(messages(&assertions["violations"]), ["few requests", "a fifth request"], "{results}");
        assert_eq!((messages(&assertions["unreached"]), &assertions["count"]), (vec!["a negative count"], &json!(5)));
        assert_eq!(results["gloomers"]["maelstrom-valid"], true, "the SDK's notice mutes no node");
    }
}
