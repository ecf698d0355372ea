//! Tests a node that takes an old message for the answer to a new question.

use test_support::binary::can_trace_python;
use test_support::prose::mentions;

use super::evidence::{assert_ends, folder};
use crate::command_line::cause::plan_file;

const TEST: &str =
    "test -w lin-kv --virtual-time --seed 1 --concurrency 2n --latency 10 --bin \"$SOURCES/old_answers.py\"";
const ONE_EXACT_RUN: &str = "--node-count 2 --jitter none --experiments 0";
const WRITE_1: &str = r#"invoke n0 {"type":"write","key":1,"value":1}"#;
const WRITE_2: &str = r#"invoke n0 {"type":"write","key":1,"value":2}"#;
const READ: &str = r#"invoke n1 {"type":"read","key":1}"#;
const PAST_THE_CUT: &str = "a copy that was already past the cut";

#[test]
fn no_hint_denies_that_the_node_waited() {
    if !can_trace_python("old answers") {
        return;
    }
    let plan = plan_file(&[
        ("0.1s", WRITE_1),
        ("0.2s", "repeat n0 > n1 answer after 1.2s"),
        ("0.3s", READ),
        ("0.6s", WRITE_2),
        ("0.8s", "cut n1 > n0"),
        ("1s", READ),
        ("2s", "wait"),
    ]);
    let test = format!("{TEST} {ONE_EXACT_RUN} --scenario '{}' -- careless", plan.path().display());
    let report = assert_ends(&folder(), &test, 1, "read not confirmed: n1 replied");
    assert!(!report.contains("waiting") && !report.contains("locally"), "{report}");
}

/// Returns a plan in which n1 is cut off when a copy of its first answer is due. The step `verb` makes that copy.
fn plan_with_copy(verb: &str) -> tempfile::NamedTempFile {
    let copy = format!("{verb} n0 > n1 answer after 1.2s");
    let steps = [("0.1s", WRITE_1), ("0.2s", &copy), ("0.3s", READ), ("0.6s", WRITE_2), ("0.8s", "cut n0 | n1")];
    plan_file(&[&steps[..], &[("1s", READ), ("2s", "wait")]].concat())
}

#[test]
fn a_partition_drops_a_repeated_message_but_not_a_replayed_one() {
    if !can_trace_python("old answers") {
        return;
    }
    let run = |verb, mode, status, words| {
        let plan = plan_with_copy(verb);
        let test = format!("{TEST} {ONE_EXACT_RUN} --scenario '{}' -- {mode}", plan.path().display());
        assert_ends(&folder(), &test, status, words)
    };
    run("repeat", "careless", 0, "Everything looks good");
    run("replay", "correct", 0, "replay (1 message)");
    let report = run("replay", "careless", 1, "test with --old-copies 0");
    assert!(mentions(&report, "which n0 sent 1.21 s earlier") && mentions(&report, PAST_THE_CUT), "{report}");
}

#[test]
fn a_random_replay_shrinks_to_a_step_whose_regression_test_passes_after_the_fix() {
    if !can_trace_python("old answers") {
        return;
    }
    let folder = folder();
    std::fs::write(folder.join("cut.toml"), "step = [{ at = '8s', do = 'cut n0 | n1' }]").expect("a writable folder");
    // The nodes get hundreds of replayed answers, so the failure needs no lucky seed.
    let options = "--node-count 2 --rate 50 --time-limit 40 --read-back --old-copies 0.5 --scenario cut.toml";
    assert_ends(&folder, &format!("{TEST} {options} -- careless"), 1, "replay n0 > n1");

    let plan = folder.stored("cause.toml");
    assert!(plan.contains("version = 3") && plan.contains("replay n0 > n1"), "{plan}");
    assert!(folder.stored("regression.toml").contains("version = 5"));
    let regress = "regress store/latest/regression.toml --bin \"$SOURCES/old_answers.py\"";
    assert_ends(&folder, &format!("{regress} -- careless"), 1, "1 failed");
    assert_ends(&folder, &format!("{regress} -- correct"), 0, "1 passed");
}

#[test]
fn a_story_shows_replayed_messages_up_to_its_limit() {
    if !can_trace_python("old answers") {
        return;
    }
    // Twenty answers to writes precede the one to the read. They are too young to be shown merely as old messages.
    let replays: Vec<_> = (1..=21).map(|number| format!("replay n0 > n1 {number} after 0.9s")).collect();
    let mut steps: Vec<_> = replays.iter().map(|replay| ("0s", replay.as_str())).collect();
    steps.extend([("0.1s", r#"invoke n1 {"type":"write","key":1,"value":1}"#); 20]);
    steps.extend([("0.6s", READ), ("0.7s", WRITE_2), ("0.8s", "cut n0 | n1"), ("1s", READ), ("2s", "wait")]);
    let plan = plan_file(&steps);

    let test = format!("{TEST} {ONE_EXACT_RUN} --scenario '{}' -- careless", plan.path().display());
    let report = assert_ends(&folder(), &test, 1, "result={value=1");
    assert_eq!(report.matches("n1 receives message").count(), 16, "{report}");
}
