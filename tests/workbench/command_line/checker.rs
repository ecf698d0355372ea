//! Tests `--checker`, which judges a history with a user's program.

use std::fs;

use serde_json::{Value, json};
use test_support::run::{Folder, Outcome};
use test_support::{binary, built, executables, tools};

use super::schema::Schema;
use super::{mentions, script};

const TEST: &str = "test -w echo --virtual-time --seed 1 --node-count 1 --time-limit 2 --checker checker";
const SWARM: &str = "swarm -w echo --node-count 1 --time-limit 1 --rate 5 --nemesis none --quiet --checker checker";

/// A temporary folder with a shell script named `checker`.
struct Fixture(Folder);

impl Fixture {
    fn new(lines: &str) -> Self {
        let folder = Folder::new();
        script(&folder.path().join("checker"), lines);
        Self(folder)
    }

    /// Asserts the exit status of a command, and that its output has each of the phrases.
    #[track_caller]
    fn expect(&self, line: &str, status: i32, phrases: &[&str]) {
        let Outcome { status: actual, text, .. } = self.0.run_quoted(line);
        assert!(actual == status && phrases.iter().all(|it| mentions(&text, it)), "{line}: {actual}\n{text}");
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
    }

    /// Returns the results of the latest run, which must match the schema.
    fn results(&self) -> Value {
        let text = self.read("store/latest/results.json");
        Schema::ours().assert_accepts(&text, "a run with a checker");
        serde_json::from_str(&text).expect("JSON")
    }

    /// Writes the file `history`, whose operations are of no built-in workload.
    fn write_history(&self, operations: usize) {
        let entry = |kind| format!("{}\n", json!({"type": kind, "process": 0, "f": "own", "value": "x".repeat(1000)}));
        let lines = (entry("invoke") + &entry("ok")).repeat(operations);
        fs::write(self.0.path().join("history"), lines).expect("the file is writable");
    }
}

#[test]
fn the_documented_checker_finds_stale_reads_only_in_a_replicated_counter() {
    let path = concat!(env!("REPOSITORY"), "/examples/workloads/fresh_reads.py");
    let source = fs::read_to_string(path).expect("the example exists");
    assert!(include_str!("../../../docs/your-own-checker.md").contains(&source), "the page shows another program");
    if !tools::has("the example checker", "python3") {
        return;
    }
    let fixture = Fixture::new(&format!("exec '{path}'"));
    let test = "test -w g-counter --virtual-time --seed 1 --time-limit 5 --experiments 0 --checker checker";
    fixture.expect(&format!("{test} --node-count 1"), 0, &["Everything looks good!"]);
    fixture.expect(test, 1, &["checker check: stale-read: a read returned"]);
    fixture.expect("check store/latest --checker checker", 1, &["checker check: stale-read: a read returned"]);
}

#[test]
fn a_finding_has_a_cause_and_is_in_every_report_and_in_the_stored_run() {
    let fixture = Fixture::new(
        r#"grep -q start-partition || exec echo '{"valid": true}'
           echo '{"valid": false, "findings": [{"anomaly": "split", "message": "cut in two", "ops": [0]}]}'"#,
    );
    let faults = "--node-count 2 --nemesis partition,slow --nemesis-interval 0.5";
    let finding = "split: cut in two";
    fixture.expect(&format!("{TEST} {faults} --junit junit.xml --markdown-file summary.md"), 1, &[finding, "cause:"]);
    let results = fixture.results();
    assert_eq!(results["gloomers"]["signature"], json!({"check": "checker", "anomalies": ["split"]}));
    assert_eq!([&results["valid"], &results["gloomers"]["maelstrom-valid"]], [false, true]);
    assert_eq!(results["checker"]["findings"][0]["ops"], json!([0]));
    assert!(results["gloomers"]["cause"]["command"].as_str().is_some_and(|it| it.contains("--checker checker")));
    assert!(fixture.read("junit.xml").contains(&format!("name=\"checker\"><failure message=\"{finding}\"")));
    assert!(fixture.read("summary.md").contains(&format!("- **checker**: {finding}")));
    fs::remove_file(fixture.0.path().join("checker")).expect("the file exists");
    fixture.expect("explain", 0, &["in the minimal test, cut in two", finding]);
}

#[test]
fn a_checker_that_fails_gives_unknown_with_the_end_of_its_stderr() {
    for (lines, reason) in [
        (r#"echo '{"valid": true}'; exit 3"#, "failed (exit status: 3)"),
        ("kill -9 $$", "failed (signal: 9"),
        ("exec yes", "printed more than 16 MiB"),
        ("echo valid", "must print one JSON object"),
    ] {
        let fixture = Fixture::new(&format!("seq 100000 >&2; echo last words >&2; {lines}"));
        fixture.expect(TEST, 2, &["verdict unknown", reason, "100000 last words"]);
        assert_eq!(fixture.results()["checker"]["valid"], "unknown");
        fixture.expect("explain", 0, &[reason, "100000 last words"]);
    }
}

#[test]
fn a_checker_may_read_and_write_in_any_order() {
    let (valid, padding) = (r#"echo '{"valid": true}'"#, "head -c 200000 /dev/zero | tr '\\0' ' '");
    for lines in [
        valid.to_owned(),
        format!("exec <&-; {padding}; {valid}"),
        format!("{padding}; {padding} >&2; [ $(wc -l) = 400 ] && {valid}"),
    ] {
        let fixture = Fixture::new(&lines);
        // The history is several times the size of a pipe.
        fixture.write_history(200);
        let Outcome { status, text: results, .. } = fixture.0.run_quoted("check history --json --checker checker");
        assert_eq!(status, 0, "{lines}: {results}");
        Schema::ours().assert_accepts(&results, &lines);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn no_child_of_a_checker_survives_its_exit_or_its_time_limit() {
    for (end, limit, status, phrase) in
        [(r#"echo '{"valid": true}'"#, 600, 0, "verdict valid"), ("wait", 1, 2, "did not finish within LIMIT s")]
    {
        let check = |slack: u32| {
            let fixture = Fixture::new(&format!("sleep 600 & echo $! >new; mv new child; {end}"));
            fixture.write_history(200);
            let limit = limit * slack;
            let phrase = phrase.replace("LIMIT", &limit.to_string());
            fixture.expect(&format!("check history --checker checker --check-timeout {limit}"), status, &[&phrase]);
            fs::read_to_string(fixture.0.path().join("child"))
        };
        let child = test_support::patience::with_slack(check, Result::is_ok);
        super::stopping::await_exit(&child.expect("the checker starts its child"));
    }
}

#[test]
fn a_missing_checker_is_reported_before_anything_runs() {
    let fixture = Fixture::new("");
    fixture.write_history(1);
    fixture.expect("check history -w custom", 254, &["give a program with --checker"]);
    fixture.expect("check history --checker none", 254, &["none cannot be executed: no such file"]);
    for line in [TEST, SWARM] {
        fixture.expect(&line.replace("checker checker", "checker history"), 255, &["history cannot be executed"]);
    }
    assert!(!fixture.0.path().join("store").exists());
}

#[test]
fn a_swarm_shrinks_a_finding() {
    let fixture = Fixture::new(r#"echo '{"valid": false, "findings": [{"anomaly": "odd", "message": "it is"}]}'"#);
    fixture.expect(&format!("{SWARM} --seeds 1 --json-file swarm.json"), 1, &["invalid: odd: it is", "shrunk"]);
    let report: Value = serde_json::from_str(&fixture.read("swarm.json")).expect("JSON");
    assert_eq!(report["failures"][0]["shrunk"]["signature"], json!({"check": "checker", "anomalies": ["odd"]}));
}

#[test]
fn a_swarm_names_an_unknown_seed_and_does_not_pass_if_the_checker_failed() {
    for (second, status, reason, element) in [
        ("echo oops >&2; exit 1", 2, "failed (exit status: 1); it wrote to stderr: oops", "<error"),
        (r#"echo '{"valid": "unknown"}'"#, 0, "answered \"unknown\"", "<skipped"),
    ] {
        let fixture = Fixture::new(&format!("mkdir first 2>/dev/null && exec echo '{{\"valid\": true}}'; {second}"));
        let phrases = ["unknown 1 seed 2", reason, "--seed 2"];
        fixture.expect(&format!("{SWARM} --seeds 2 --jobs 1 --json-file swarm.json"), status, &phrases);
        fixture.expect("swarm merge swarm.json --junit junit.xml --markdown-file summary.md", status, &phrases);
        assert!(fixture.read("junit.xml").contains(&format!("{element} message=\"Seed 2 is unknown: ")));
        assert!(fixture.read("summary.md").contains("Seed 2 is unknown: "));
    }
}

#[test]
fn a_checker_does_not_inherit_the_signal_mask_of_a_tracer() {
    if !binary::can_trace("the signal mask of a checker") {
        return;
    }
    let fixture = Fixture::new("");
    // A shell would reset the mask. This script only prints its own status, so it is never valid.
    executables::write(&fixture.0.path().join("checker"), "#!/usr/bin/env -S grep -h SigBlk: /proc/self/status\n");
    let text = fixture
        .0
        .run_quoted(&format!("{SWARM} --seeds 1 --bin '{}' -- node echo", built::binary("gloomers").display()))
        .text;
    assert!(text.contains("SigBlk:\\t0000000000000000"), "{text}");
}
