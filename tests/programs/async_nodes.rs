//! Tests programs on our own runtime: the examples of its guide, and the source lines of their bugs.

use std::path::Path;

use super::{can_trace, example, run, run_without_search};

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_examples_of_the_guide_are_valid_and_deterministic() {
    for (name, options) in [
        ("async_echo", "-w echo --node-count 1"),
        ("reliable_broadcast", "-w broadcast --node-count 5"),
        ("counter_on_seq_kv", "-w g-counter --node-count 3"),
        ("counter_with_callbacks", "-w g-counter --node-count 3"),
        ("kafka_on_lin_kv", "-w kafka --node-count 2 --concurrency 2n"),
        ("quorum_set", "-w g-set --node-count 5"),
    ] {
        let Some(program) = example(name).filter(|_| can_trace()) else { return };
        let faults = "--rate 30 --time-limit 6 --nemesis partition --nemesis-interval 1 --check-determinism";
        let run = run(&program, 1, &format!("{options} {faults}"), &[]);
        assert!(run.status == 0 && run.is_deterministic(), "{name}: {}", run.stdout);
    }
}

fn place_of(bug: &str) -> String {
    let index = include_str!("node_with_bugs.rs").lines().position(|line| line.ends_with(&format!("// {bug}")));
    format!("node_with_bugs.rs:{}", index.expect(bug) + 1)
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_minimal_test_of_a_missing_or_immediate_reply_leads_to_its_line() {
    let Some(program) = example("node_with_bugs").filter(|_| can_trace()) else { return };
    for bug in ["hangs", "forgets", "refuses"] {
        let run = run(&program, 1, "-w echo --node-count 1 --time-limit 3", &[Path::new(bug)]);
        assert!(run.reports(&place_of(bug)), "{bug}: {}", run.stdout);
    }
}

#[test]
fn a_bug_leads_to_the_line_of_the_user_and_to_no_other() {
    let Some(program) = example("node_with_bugs").filter(|_| can_trace()) else { return };
    for bug in ["lies", "fails", "crashes", "nests", "callback"] {
        let run = run_without_search(&program, 1, "-w echo --node-count 1 --time-limit 20", &[Path::new(bug)]);
        let place = place_of(bug);
        let places: Vec<_> = run.stdout.lines().filter(|it| it.contains(".rs:") && !it.contains("`note`")).collect();
        assert!(!places.is_empty() && places.iter().all(|line| line.contains(&place)), "{place}: {}", run.stdout);
    }
}
