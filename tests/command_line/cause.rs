//! What a failed test needs in order to fail, and the command that repeats it.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;

use super::gloomers;

/// Built-in nodes without disks forget what they have acknowledged when a majority of them is killed.
const FAILURE: &str = "test -w lin-kv --node-count 3 --concurrency 2n --rate 30 --time-limit 10 --nemesis kill,pause \
                       --nemesis-interval 1 --durable=false --virtual-time --quiet --seed 7";

fn run(folder: &Path, line: &str) -> (Option<i32>, String) {
    gloomers(folder, &line.split_whitespace().collect::<Vec<_>>())
}

fn results(folder: &Path) -> Value {
    let text = std::fs::read_to_string(folder.join("store/latest/results.json")).expect("results");
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn a_failed_test_says_what_it_needs_and_its_command_fails_for_that_alone() {
    let folder = tempfile::tempdir().expect("a folder");
    let (status, page) = run(folder.path(), FAILURE);
    let cause =
        "\ncause: it takes one thing; without it, the same test is valid\n   0.60 s  kill n0 n2, until 3.03 s\n";
    assert!(status == Some(1) && page.contains(cause), "{page}");
    let cause = &results(folder.path())["gloomers"]["cause"];
    assert_eq!((&cause["needs"][0]["what"], &cause["smallest"]), (&"kill n0 n2, until 3.03 s".into(), &true.into()));
    let (_, explained) = run(folder.path(), "explain");
    assert!(explained.contains("cause: it takes one thing"), "{explained}");
    let (_, command) = explained.split_once("\ngloomers ").expect("a command");
    let command = command.lines().next().expect("a line");
    assert_eq!(cause["command"], format!("gloomers {command}"));
    let html = std::fs::read_to_string(folder.path().join("store/latest/report.html")).expect("a page");
    assert!(html.contains(command) && run(folder.path(), "explain --json").1.contains(command));
    let all: Vec<Value> = serde_json::from_str(&run(folder.path(), "explain --json").1).expect("JSON");
    let last = all.last().expect("the cause");
    assert_eq!((&last["command"], last["steps"][0]["time_us"].is_i64()), (&cause["command"], true), "{last}");
    let (status, page) = run(folder.path(), &format!("{command} --quiet"));
    assert!(status == Some(1) && page.contains("without it, the same test is valid"), "{command}: {page}");
    let (command, _) = command.split_once(" --scenario").expect("it has one");
    assert_eq!(run(folder.path(), &format!("{command} --quiet")).0, Some(0), "{command}");
}

#[test]
fn the_determinism_check_includes_the_cause() {
    let folder = tempfile::tempdir().expect("a folder");
    let (status, page) = run(folder.path(), &format!("{FAILURE} --check-determinism"));
    assert_eq!(status, Some(1), "3 would be a difference: {page}");
    assert!(results(folder.path())["gloomers"]["cause"]["command"].is_string(), "{page}");
}

#[test]
#[cfg(target_os = "linux")]
#[expect(clippy::disallowed_methods, reason = "the affinity of a thread of its own does not affect other tests")]
fn the_results_with_their_cause_are_the_same_on_one_core_and_on_all() {
    use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
    let json = || run(tempfile::tempdir().expect("a folder").path(), &format!("{FAILURE} --json")).1;
    let on_one_core = std::thread::spawn(move || {
        let allowed = sched_getaffinity(None).expect("this thread's processors");
        let mut one = CpuSet::new();
        one.set((0..CpuSet::MAX_CPU).find(|cpu| allowed.is_set(*cpu)).expect("it runs somewhere"));
        // The child process inherits the affinity of this thread.
        sched_setaffinity(None, &one).expect("a thread may restrict itself");
        json()
    });
    let on_all = json();
    assert!(on_all.contains("\"cause\":"), "{on_all}");
    assert_eq!(on_one_core.join().expect("it ends"), on_all);
}

/// Of these, built-in nodes without disks lose what they have acknowledged, or answer nobody.
const WORKLOADS: [&str; 8] =
    ["broadcast", "g-set", "g-counter", "pn-counter", "kafka", "lin-kv", "txn-list-append", "txn-rw-register"];

/// A test of built-in nodes that often fails.
pub(crate) fn of_builtin(seed: usize) -> String {
    format!(
        "test -w {} --node-count 3 --rate 20 --time-limit 6 --nemesis kill,pause --nemesis-interval 1 --loss 0.05 \
         --durable=false --virtual-time --quiet --seed {seed}",
        WORKLOADS[(seed - 1) % WORKLOADS.len()]
    )
}

/// Runs what is said of the cause of a test, and returns what kind of cause it is; `None` if the test does not fail.
fn cause_holds(line: &str) -> Option<&'static str> {
    let folder = tempfile::tempdir().expect("a folder");
    let (status, json) = run(folder.path(), &format!("{line} --json"));
    status.filter(|status| [1, 255].contains(status))?;
    let cause = serde_json::from_str::<Value>(&json).expect(&json)["gloomers"]["cause"].take();
    let Some(command) = cause["command"].as_str() else { return Some(NONE) };
    let command = command.strip_prefix("gloomers ").expect("a command");
    let said = std::fs::read_to_string(folder.path().join("store/latest/cause.toml")).expect("a scenario");
    let outcome = |command: &str| run(folder.path(), &format!("{command} --quiet --experiments 0")).0;
    assert_eq!(outcome(command), status, "{line}: {cause}");
    let Some((command, _)) = command.split_once(" --scenario") else { return Some("no fault") };
    if !said.contains("the same test is valid\n") {
        return Some(if cause["smallest"] == true { "enough; less may fail otherwise" } else { "enough; unfinished" });
    }
    let needs = cause["needs"].as_array().expect("a list");
    for left_out in 0..needs.len() {
        let needs = needs.iter().enumerate().filter(|(place, _)| *place != left_out);
        let steps = needs.flat_map(|(_, need)| need["steps"].as_array().expect("steps"));
        let steps: Vec<_> = steps.map(|step| format!("[[step]]\nat = {}\ndo = {}\n", step["at"], step["do"])).collect();
        std::fs::write(folder.path().join("some.toml"), steps.concat()).expect("writable");
        assert_eq!(outcome(&format!("{command} --scenario some.toml")), Some(0), "{line}: without {left_out}: {cause}");
    }
    Some("smallest")
}

const NONE: &str = "none claimed";

/// An oracle: a test fails with its cause, and is valid without any one of its parts. `SEEDS`, or else `count`, says
/// for how many of these tests that fail.
pub(crate) fn causes_hold(count: usize, tests: impl Iterator<Item = String>) {
    let count = std::env::var("SEEDS").map_or(count, |seeds| seeds.parse().expect("SEEDS is a number"));
    let mut kinds = BTreeMap::from([(NONE, 0)]);
    for kind in tests.filter_map(|line| cause_holds(&line)).take(count) {
        *kinds.entry(kind).or_default() += 1;
    }
    eprintln!("the causes of {count} failures hold: {kinds:?}");
    assert!(2 * kinds[NONE] <= count, "{kinds:?}");
}

#[test]
fn every_cause_is_enough_and_each_of_its_parts_is_needed() {
    causes_hold(8, (1..).map(of_builtin));
}

#[test]
fn a_search_that_ends_before_it_has_found_anything_says_so() {
    let folder = tempfile::tempdir().expect("a folder");
    let (_, page) = run(folder.path(), &format!("{FAILURE} --experiments 1"));
    assert!(page.contains("cause: not found") && page.contains("it had to end after 1 run."), "{page}");
    assert_eq!(results(folder.path())["gloomers"]["cause"], Value::Null);
}

#[test]
fn without_experiments_nothing_is_said_of_the_cause() {
    let folder = tempfile::tempdir().expect("a folder");
    let (status, page) = run(folder.path(), &format!("{FAILURE} --experiments 0"));
    assert!(status == Some(1) && !page.contains("cause:"), "{page}");
    assert_eq!(results(folder.path())["gloomers"]["cause"], Value::Null);
    assert_eq!(run(folder.path(), &format!("{FAILURE} --experiments some")).0, Some(254));
}
