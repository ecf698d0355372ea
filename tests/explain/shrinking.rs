//! Tests that a shrunk plan is small, keeps the main bug, and can be passed by a correct program.

use crate::explain::run::{Run, hints, is_possible};
use crate::prose::mentions;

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
