//! Checks that logging and the size of the environment leave a run unchanged, and that a log line still exposes races.

use std::path::Path;

use test_support::binary;

use super::{Run, program, run_with, run_without_search};

const IDS: &str = "-w unique-ids --node-count 1 --concurrency 8 --rate 1000 --time-limit 1";
const FEW_IDS: &str = "-w unique-ids --node-count 1 --concurrency 4 --rate 100 --time-limit 1";

fn run_in_mode(node: &Path, options: &str, mode: &str, level: &str) -> Run {
    run_without_search(node, 1, options, &[mode.as_ref(), level.as_ref()])
}

fn assert_logging_changes_nothing(node: &Path, options: &str, mode: &str) {
    let [quiet, verbose] = ["quiet", "log"].map(|level| run_in_mode(node, options, mode, level));
    assert!(quiet.status == 0 && quiet.log.is_empty(), "{mode}: {}", quiet.stdout);
    assert!(verbose.log.contains("received"), "{mode}: {}", verbose.log);
    assert_eq!(quiet.history, verbose.history, "{mode}");
}

#[test]
fn logging_does_not_change_a_run_whose_other_threads_are_idle() {
    let Some((_folder, node)) = program("loggers.py") else { return };
    for wait in ["lock", "sleep", "epoll"] {
        assert_logging_changes_nothing(&node, "-w echo --node-count 1 --rate 30 --time-limit 1", wait);
    }
}

#[test]
fn instant_logs_do_not_change_a_run_whose_threads_overlap() {
    let Some((_folder, node)) = program("logged_ids.c") else { return };
    assert_logging_changes_nothing(&node, &format!("{FEW_IDS} --instant-logs"), "none");
}

#[test]
fn a_request_or_a_timer_can_overtake_a_log_line() {
    let Some((_folder, node)) = program("logged_ids.c") else { return };
    for bug in ["race", "timer"] {
        let passes = |options: &str| run_in_mode(&node, options, bug, "log").status == 0;
        assert!(!passes(IDS) && passes(&format!("{IDS} --instant-logs")), "{bug}");
    }
}

#[test]
fn a_minimal_test_has_instant_logs_unless_its_race_needs_the_log_line() {
    let Some((folder, node)) = program("logged_ids.c") else { return };
    for (arguments, expected) in [(["sync", "quiet"], true), (["race", "log"], false)] {
        let run = run_with(binary::command(), folder.path(), &node, 1, IDS, &arguments.map(Path::new));
        let saved = std::fs::read_to_string(folder.path().join("store/latest/cause.toml")).expect("a minimal test");
        assert_eq!(saved.contains("instant-logs"), expected, "{saved}\n{}", run.stdout);
    }
}

#[test]
fn only_a_huge_environment_moves_the_stack() {
    let Some((folder, node)) = program("logged_ids.c") else { return };
    let runs = [0, 1, 20, 40].map(|kilobytes| {
        let mut gloomers = binary::command();
        gloomers.env_clear().envs((0..kilobytes).map(|number| (format!("VARIABLE_{number}"), "x".repeat(1_000))));
        run_with(gloomers, folder.path(), &node, 1, FEW_IDS, &["none".as_ref(), "quiet".as_ref()])
    });
    assert!(runs.iter().all(|run| run.status == 0), "{}", runs[0].stdout);
    // Some containers do not allow turning address randomization off.
    if !runs[0].reports("address randomization") {
        assert_eq!(runs.each_ref().map(|run| run.history == runs[0].history), [true, true, true, false]);
    }
}
