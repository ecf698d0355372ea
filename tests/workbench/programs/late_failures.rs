//! Tests that a crash or a stall in the checks after the history gets the usual report.

use test_support::binary::can_trace_python;
use test_support::prose::mentions;
use test_support::run::Outcome;

use super::evidence::{assert_ends, folder};
use super::regressions::{printed, run};

const TEST: &str = "test -w lin-kv --virtual-time --node-count 3 --concurrency 2n --rate 50 --time-limit 2";
const CUT_OF_N0: &str = "the partition [n0 | n1 n2] starts";
const CUT_AFTER_PLAN: &str = "a minority is cut off after the plan";
const ERROR: &str = "KeyError: 'term'";

fn node(mode: &str) -> String {
    format!("--bin \"$SOURCES/late_failures.py\" -- {mode}")
}

#[test]
fn a_crash_in_a_trial_has_a_story_and_a_regression_test() {
    if !can_trace_python("late failures") {
        return;
    }
    let folder = folder();
    let test = format!("{TEST} --seed 1 --availability majority {}", node("crashes"));
    let report = assert_ends(&folder, &test, 255, ERROR);
    for words in [CUT_OF_N0, CUT_AFTER_PLAN, "late_failures.py:"] {
        assert!(mentions(&report, words), "{report}");
    }
    assert!(folder.stored("report.html").contains("KeyError"));
    assert_ends(&folder, "trace store/latest", 0, CUT_OF_N0);

    let regress = printed(&report, "gloomers regress ");
    assert_eq!(run(folder.path(), regress).status, 1);
    let (without_node, _) = regress.split_once("--bin").expect("the command names the program");
    let Outcome { status, text: output, .. } = run(folder.path(), &format!("{without_node} {}", node("fixed")));
    assert_eq!(status, 0, "{output}");
}

#[test]
fn a_stalled_majority_has_a_story_wherever_its_trial_is() {
    if !can_trace_python("late failures") {
        return;
    }
    for options in ["--seed 1", "--seed 2 --check-progress", "--seed 8 --check-progress"] {
        let folder = folder();
        let test = format!("{TEST} {options} --availability majority --experiments 0 {}", node("stalls"));
        assert_ends(&folder, &test, 1, CUT_OF_N0);
        assert_ends(&folder, "explain store/latest", 0, "A partition cut n0 off");
    }
}

#[test]
fn a_wrong_reply_in_a_trial_fails_the_test() {
    if !can_trace_python("late failures") {
        return;
    }
    for (mode, finding) in [("invents", "not linearizable: "), ("renames", "malformed reply: ")] {
        let folder = folder();
        let test = format!("{TEST} --seed 1 --strict --availability majority --experiments 0 {}", node(mode));
        assert_ends(&folder, &test, 1, finding);
        assert_ends(&folder, "explain store/latest", 0, finding);
    }
}

#[test]
fn a_plan_has_no_cut_that_its_failure_does_not_need() {
    if can_trace_python("late failures") {
        let test = format!("{TEST} --seed 1 --availability majority {}", node("early"));
        let report = assert_ends(&folder(), &test, 255, "1 operation and no injected fault on 1 node");
        assert!(!mentions(&report, CUT_AFTER_PLAN), "{report}");
    }
}

#[test]
fn the_trials_change_none_of_maelstroms_figures() {
    let folder = folder();
    let figures = |options: &str| {
        assert_ends(&folder, &format!("{TEST} --seed 1 {options}"), 0, "valid");
        let mut results: serde_json::Value = folder.stored("results.json").parse().expect("the results are JSON");
        results["gloomers"].take();
        (results, folder.stored("history.edn"))
    };
    assert_eq!(figures(""), figures("--availability majority"));
    assert_ends(&folder, "trace store/latest", 0, CUT_OF_N0);
    assert_ends(&folder, "check store/latest", 0, "valid");
}

#[test]
fn a_crash_during_the_comparison_is_explained_and_fails_the_test() {
    if !can_trace_python("late failures") {
        return;
    }
    let test = "test -w g-set --virtual-time --seed 1 --node-count 1 --time-limit 2 --experiments 0";
    for (rules, status) in [("", 1), ("--challenge-rules", 1), ("--strict", 255)] {
        assert_ends(&folder(), &format!("{test} {rules} {}", node("expires")), status, "late_failures.py:");
    }
}
