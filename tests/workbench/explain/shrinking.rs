//! Tests that a shrunk plan is small, keeps the main bug, and can be passed by a correct program.

use test_support::prose::mentions;

use crate::command_line::cause::plan_file;
use crate::explain::run::{Run, hints, is_possible};

fn shrink(program: &str, options: &str, experiments: u32) -> Option<Run> {
    is_possible().then(|| Run::with_experiments(program, &format!("--virtual-time {options}"), 1, experiments))
}

fn plan(run: &Run) -> String {
    std::fs::read_to_string(run.file("cause.toml")).expect(&run.printed)
}

#[test]
fn a_stale_read_does_not_replace_lost_updates() {
    let options = "-w g-counter --node-count 2 --rate 50 --time-limit 1 --latency 5";
    let Some(run) = shrink("counter_race.py", options, 200) else { return };
    let cause = run.explanations(&[]).pop().expect("a cause");
    assert_eq!(hints(&cause["minimal_test"][0])[0], "lost-updates", "{}", run.printed);
    assert_eq!(plan(&run).matches("invoke").count(), 2, "{}", run.printed);
}

#[test]
fn a_fault_that_only_adds_a_second_hint_about_the_same_bug_is_removed() {
    // Both cas operations succeed in any case. With the delay, they also overwrite the 4.
    let cas = r#"invoke n1 {"type":"cas","key":1,"from":5,"to":3}"#;
    let steps = plan_file(&[
        ("0.1s", r#"invoke n0 {"type":"write","key":1,"value":5}"#),
        ("0.13s", cas),
        ("0.14s", cas),
        ("0.15s", r#"invoke n0 {"type":"write","key":1,"value":4}"#),
        ("0.15s", "delay lin-kv > n1 read_ok by 0.065s"),
    ]);
    let options =
        format!("-w lin-kv --node-count 2 --concurrency 2n --latency 50 --scenario '{}'", steps.path().display());
    let Some(run) = shrink("kv_race.py", &options, 200) else { return };
    assert_eq!(hints(&run.explanations(&[])[0]), ["cas-as-read-and-write", "lost-updates"]);
    assert!(!plan(&run).contains("delay ") && plan(&run).matches("invoke").count() == 3, "{}", run.printed);
}

#[test]
fn declined_operations_shrink_to_the_fewest_that_fail_a_plan() {
    let options = "-w g-counter --node-count 1 --rate 100 --time-limit 1";
    let Some(run) = shrink("hard_to_shrink.py", options, 200) else { return };
    assert!(plan(&run).matches("invoke").count() <= 10, "{}", run.printed);
}

#[test]
fn a_search_that_stops_early_leaves_no_step_without_an_effect() {
    let options = "-w echo --node-count 2 --rate 60 --time-limit 1 --nemesis partition --nemesis-interval 0.1 -- tires";
    let Some(run) = shrink("hard_to_shrink.py", options, 1) else { return };
    assert!(mentions(&run.printed, "stopped early") && !plan(&run).contains("cut "), "{}", run.printed);
    assert!(
        mentions(&run.printed, "kept most of the operations") && !mentions(&run.printed, "minimal test"),
        "{}",
        run.printed
    );
}

#[test]
fn a_race_that_jitter_revealed_is_pinned() {
    let options = "-w unique-ids --node-count 1 --concurrency 4 --rate 2000 --time-limit 100ms --jitter quiet";
    let Some(run) = shrink("hard_to_shrink.py", options, 200) else { return };
    assert!(run.printed.contains(" --jitter none "), "{}", run.printed);
    assert_eq!(plan(&run).matches("invoke").count(), 3, "{}", run.printed);
}
