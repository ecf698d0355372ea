//! Tests the search for the faults that cause a failure, and the command that reproduces the failure.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;
use test_support::run::{Folder, Outcome};

use super::mentions;

/// A failing test: with `--durable=false`, a built-in node loses acknowledged values when it is killed.
const FAILURE: &str = "test -w broadcast --node-count 3 --rate 30 --time-limit 10 --nemesis kill,pause \
                       --nemesis-interval 1 --durable=false --virtual-time --quiet --seed 3";

/// The heading of the cause of [`FAILURE`].
const ONE_FAULT: &str = "cause: this plan reproduces the failure, with 1 operation and 1 fault on ";

/// Writes a plan to a file. Each step is its time and its action.
pub(crate) fn plan_file(steps: &[(&str, &str)]) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let steps: Vec<_> = steps.iter().map(|(at, action)| format!("{{ at = '{at}', do = '{action}' }}")).collect();
    std::fs::write(&file, format!("version = 2\nstep = [{}]\n[plan]\n", steps.join(", "))).expect("a writable file");
    file
}

fn results(folder: &Path) -> Value {
    let text = std::fs::read_to_string(folder.join("store/latest/results.json")).expect("results");
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn a_failed_test_reports_its_minimal_cause_and_a_command_that_reproduces_it() {
    let folder = Folder::new();
    let Outcome { status, text: output, .. } = folder.run_quoted(FAILURE);
    assert!(status == 1 && output.contains(ONE_FAULT), "{output}");
    let cause = &results(folder.path())["gloomers"]["cause"];
    let plan = cause["plan"].as_array().expect("a plan");
    let verbs: Vec<_> = plan.iter().filter_map(|step| step["do"].as_str()?.split(' ').next()).collect();
    assert_eq!((&verbs[..], &cause["smallest"]), (&["invoke", "kill"][..], &true.into()));
    assert_eq!(cause["needs"][0]["what"], plan[1]["do"]);
    let explained = folder.run_quoted("explain").text;
    assert!(mentions(&explained, ONE_FAULT), "{explained}");
    let (_, command) = explained.split_once("\ngloomers ").expect("a command");
    let command = command.lines().next().expect("a line");
    assert_eq!(cause["command"], format!("gloomers {command}"));
    let html = std::fs::read_to_string(folder.path().join("store/latest/report.html")).expect("an HTML report");
    assert!(html.contains(command) && folder.run_quoted("explain --json").text.contains(command));
    let all: Vec<Value> = serde_json::from_str(&folder.run_quoted("explain --json").text).expect("JSON");
    let last = all.last().expect("the cause");
    assert_eq!((&last["command"], last["steps"][0]["time_us"].is_i64()), (&cause["command"], true), "{last}");
    let Outcome { status, text: output, .. } = folder.run_quoted(&format!("{command} --quiet"));
    assert!(status == 1 && mentions(&output, ONE_FAULT), "{command}: {output}");
    let (command, _) = command.split_once(" --scenario").expect("the command has a scenario");
    assert_eq!(folder.run_quoted(&format!("{command} --quiet")).status, 0, "{command}");
}

#[test]
fn the_determinism_check_includes_the_cause() {
    let folder = Folder::new();
    let Outcome { status, text: output, .. } = folder.run_quoted(&format!("{FAILURE} --check-determinism"));
    assert_eq!(status, 1, "exit code 3 means that the two runs differed: {output}");
    assert!(results(folder.path())["gloomers"]["cause"]["command"].is_string(), "{output}");
}

#[test]
#[cfg(target_os = "linux")]
#[expect(clippy::disallowed_methods, reason = "a dedicated thread's affinity does not affect other tests")]
fn the_results_and_the_cause_do_not_depend_on_the_number_of_cores() {
    use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
    let json = || Folder::new().run_quoted(&format!("{FAILURE} --json")).text;
    let on_one_core = std::thread::spawn(move || {
        let allowed = sched_getaffinity(None).expect("the affinity is readable");
        let mut one = CpuSet::new();
        one.set((0..CpuSet::MAX_CPU).find(|cpu| allowed.is_set(*cpu)).expect("at least one CPU is allowed"));
        // The child process inherits the affinity of this thread.
        sched_setaffinity(None, &one).expect("a thread may restrict itself");
        json()
    });
    let on_all = json();
    assert!(on_all.contains("\"cause\":"), "{on_all}");
    assert_eq!(on_one_core.join().expect("the thread does not panic"), on_all);
}

/// Workloads in which killed built-in nodes without durable storage lose acknowledged data or stop replying.
const WORKLOADS: [&str; 8] =
    ["broadcast", "g-set", "g-counter", "pn-counter", "kafka", "lin-kv", "txn-list-append", "txn-rw-register"];

/// Returns the command line for a test of built-in nodes that fails for many seeds.
pub(crate) fn builtin_test(seed: usize) -> String {
    format!(
        "test -w {} --node-count 3 --rate 20 --time-limit 6 --nemesis kill,pause --nemesis-interval 1 --loss 0.05 \
         --durable=false --virtual-time --quiet --seed {seed}",
        WORKLOADS[(seed - 1) % WORKLOADS.len()]
    )
}

/// Runs a test, and returns what a plan must preserve: the kind of the failure, and the kind of the first finding.
/// Operations that end with different errors are different findings.
fn finding(folder: &Folder, command: &str) -> [Value; 4] {
    let json = |line: &str| {
        let json = folder.run_quoted(line).text;
        serde_json::from_str::<Value>(&json).expect(&json)
    };
    let results = json(&format!("{command} --quiet --json"));
    let signature = results["gloomers"]["signature"].clone();
    let first = &json("explain store/latest --json")[0];
    let title = first["title"].as_str().filter(|_| first["anomaly"] == "no success");
    let error = title.map(|title| title.replace(|letter: char| !letter.is_alphabetic(), ""));
    [signature, kind_of_wrong_sum(&results).into(), first["anomaly"].clone(), error.into()]
}

/// Returns the kind of a counter's wrong final reads, if there are any. These kinds of failure share one signature.
fn kind_of_wrong_sum(results: &Value) -> Option<&'static str> {
    let counter = &results["workload"];
    let highest_sum = counter["acceptable"].as_array()?.last()?[1].as_i64()?;
    let wrong_reads = counter["errors"].as_array().filter(|reads| !reads.is_empty())?;

    let has_right_read = wrong_reads.len() < counter["final-reads"].as_array()?.len();
    let stale_reads = results["gloomers"]["stale-reads"].as_array().map_or(0, Vec::len);
    if has_right_read && stale_reads >= wrong_reads.len() {
        return Some("stale-read");
    }
    let is_too_low = wrong_reads.iter().any(|read| read["value"].as_i64().is_some_and(|sum| sum < highest_sum));
    Some(if is_too_low { "sum-too-low" } else { "sum-too-high" })
}

/// Runs a test and verifies the reported cause by replaying it. Returns the kind of cause, or `None` if the test does
/// not fail.
fn verify_cause(line: &str) -> Option<&'static str> {
    let folder = Folder::new();
    let Outcome { status, text: json, .. } = folder.run_quoted(&format!("{line} --json"));
    if !matches!(status, 1 | 255) {
        return None;
    }

    let cause = serde_json::from_str::<Value>(&json).expect(&json)["gloomers"]["cause"].take();
    let Some(command) = cause["command"].as_str() else { return Some(NO_CAUSE) };
    let command = command.strip_prefix("gloomers ").expect("a command");
    let scenario = folder.stored("cause.toml");
    let command = command.replace("--experiments 400", "") + " --experiments 0";
    assert_eq!(folder.run_quoted(&format!("{command} --quiet")).status, status, "{line}: {cause}");
    if cause["smallest"] != true {
        return Some("sufficient; search stopped early");
    }

    // A minimal cause gives another finding without any one of its needs.
    let minimal = finding(&folder, &command);
    let path = command.split(' ').skip_while(|word| *word != "--scenario").nth(1);
    for need in cause["needs"].as_array().expect("a list") {
        std::fs::write(folder.path().join("some.toml"), without_need(&scenario, need)).expect("the file is writable");
        let command = command.replace(path.expect("the command has a plan"), "some.toml");
        assert_ne!(finding(&folder, &command), minimal, "{line}: without {need}: {cause}");
    }
    Some("minimal")
}

/// Returns a scenario without the steps of one of a cause's needs.
fn without_need(scenario: &str, need: &Value) -> String {
    let mut tables: Vec<_> = scenario.split("[[step]]").collect();
    for step in need["steps"].as_array().expect("steps") {
        let time = step["at"].as_str().expect("a string");
        let action = step["do"].as_str().expect("a string");
        tables.retain(|table| !(table.contains(time) && table.contains(action)));
    }
    tables.join("[[step]]")
}

const NO_CAUSE: &str = "no cause reported";
const WRONG_CAUSE: &str = "wrong cause";

/// Asserts that each failing test is reproduced by its reported cause, and that a minimal cause needs all its faults.
///
/// Checks the first `count` failing tests. The `SEEDS` environment variable overrides `count`.
pub(crate) fn verify_causes(count: usize, tests: impl Iterator<Item = String>) {
    let count = std::env::var("SEEDS").map_or(count, |seeds| seeds.parse().expect("SEEDS is a number"));
    let mut kinds = BTreeMap::from([(NO_CAUSE, 0)]);
    // A long run goes on after a wrong cause, so that it reports all of them.
    let verify = |line: String| std::panic::catch_unwind(|| verify_cause(&line)).unwrap_or(Some(WRONG_CAUSE));
    for kind in tests.filter_map(verify).take(count) {
        *kinds.entry(kind).or_default() += 1;
    }
    eprintln!("verified the causes of {count} failures: {kinds:?}");
    assert!(!kinds.contains_key(WRONG_CAUSE) && 2 * kinds[NO_CAUSE] <= count, "{kinds:?}");
}

/// [`verify_cause`] checks the faults only of a finished search, so that check must be known to run.
#[test]
fn the_oracle_recognizes_a_minimal_cause() {
    assert_eq!(verify_cause(FAILURE), Some("minimal"));
}

#[test]
fn every_cause_reproduces_its_failure_and_needs_all_its_faults() {
    verify_causes(8, (1..).map(builtin_test));
}

#[test]
fn a_fault_that_only_keeps_a_client_waiting_is_not_part_of_the_cause() {
    // The nodes reply once they have heard from n0. Until then, the second read waits for the client of the first.
    let plan = plan_file(&[
        ("0s", "kill n0"),
        ("0.01s", r#"invoke n1 {"type":"txn","txn":[["r",9,null]]}"#),
        ("0.06s", r#"invoke n2 {"type":"txn","txn":[["w",9,2]]}"#),
        ("0.16s", "start"),
        ("0.26s", r#"invoke n1 {"type":"txn","txn":[["r",9,null]]}"#),
    ]);
    let folder = Folder::new();
    let test = "test -w txn-rw-register --virtual-time --seed 1 --node-count 3";
    let output = folder.run_quoted(&format!("{test} --scenario '{}'", plan.path().display())).text;
    assert_eq!(results(folder.path())["gloomers"]["cause"]["needs"], Value::Array(Vec::new()), "{output}");
}

#[test]
fn a_search_that_runs_out_of_experiments_prints_a_command_that_continues_it() {
    let folder = Folder::new();
    let output = folder.run_quoted(&format!("{FAILURE} --experiments 2")).text;
    assert!(mentions(&output, "The search stopped early, after 2 runs"), "{output}");
    let (_, command) = output.split_once("continue the search:\ngloomers ").expect(&output);
    let output = folder.run_quoted(&format!("{} --quiet", command.lines().next().expect("a line"))).text;
    assert!(output.contains(ONE_FAULT) && !output.contains("stopped early"), "{output}");
}

#[test]
fn no_cause_is_reported_without_experiments() {
    let folder = Folder::new();
    let Outcome { status, text: output, .. } = folder.run_quoted(&format!("{FAILURE} --experiments 0"));
    assert!(status == 1 && !output.contains("cause:"), "{output}");
    assert_eq!(results(folder.path())["gloomers"]["cause"], Value::Null);
    assert_eq!(folder.run_quoted(&format!("{FAILURE} --experiments some")).status, 254);
}

#[test]
fn a_saved_plan_replays_the_history_of_its_run() {
    let folder = Folder::new();
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).expect("a file");
    let status = folder.run_quoted(&format!("{FAILURE} --loss 0.1 --experiments 0 --save-plan plan.toml")).status;
    let (history, plan) = (read("store/latest/history.edn"), read("plan.toml"));
    let command = plan.lines().next().and_then(|line| line.strip_prefix("# gloomers ")).expect(&plan);
    assert!(!command.contains("--nemesis") && plan.contains("invoke n0 "), "{plan}");
    assert_eq!(folder.run_quoted(&format!("{command} --experiments 0")).status, status);
    let operations = |history: &str| -> Vec<_> {
        history.lines().filter(|line| !line.contains(":nemesis")).map(str::to_owned).collect()
    };
    assert_eq!(operations(&read("store/latest/history.edn")), operations(&history));
}

#[test]
fn the_second_run_of_a_determinism_check_saves_no_plan() {
    let folder = Folder::new();
    let line = "test -w echo --virtual-time --time-limit 1 --check-determinism --save-plan plan.toml";
    let stderr = folder.run(line).stderr;
    assert_eq!(stderr.matches("Saved the plan").count(), 1, "{stderr}");
}
