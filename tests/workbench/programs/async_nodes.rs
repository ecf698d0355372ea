//! Tests that the bugs of a program on our own runtime lead to their source lines.

use std::path::Path;

use test_support::built;

use super::{can_trace, run, run_without_search};

fn place_of(bug: &str) -> String {
    let index =
        include_str!("../../programs/node_with_bugs.rs").lines().position(|line| line.ends_with(&format!("// {bug}")));
    format!("node_with_bugs.rs:{}", index.expect(bug) + 1)
}

#[test]
fn the_minimal_test_of_a_missing_or_immediate_reply_leads_to_its_line() {
    if !can_trace() {
        return;
    }
    let program = built::example("node_with_bugs");
    for bug in ["hangs", "forgets", "refuses"] {
        let run = run(&program, 1, "-w echo --node-count 1 --time-limit 3", &[Path::new(bug)]);
        assert!(run.reports(&place_of(bug)), "{bug}: {}", run.stdout);
    }
}

#[test]
fn a_bug_leads_to_the_line_of_the_user_and_to_no_other() {
    if !can_trace() {
        return;
    }
    let program = built::example("node_with_bugs");
    for bug in ["lies", "fails", "crashes", "nests", "stops", "callback"] {
        let run = run_without_search(&program, 1, "-w echo --node-count 1 --time-limit 20", &[Path::new(bug)]);
        let place = place_of(bug);
        let places: Vec<_> = run.stdout.lines().filter(|it| it.contains(".rs:") && !it.contains("`note`")).collect();
        assert!(!places.is_empty() && places.iter().all(|line| line.contains(&place)), "{place}: {}", run.stdout);
    }
}
