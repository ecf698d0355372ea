//! Checks that a program sees its wall clock go back, and that its other clocks and timeouts do not.

use std::path::Path;

use super::{program, run};

/// Writes a scenario with one step at 2 s, and returns the option that loads it.
fn scenario(folder: &Path, action: &str) -> String {
    let file = folder.join("back.toml");
    std::fs::write(&file, format!("[[step]]\nat = '2s'\ndo = '{action}'\n")).expect("the write succeeds");
    format!("--scenario '{}'", file.display())
}

#[test]
fn ids_from_the_wall_clock_repeat_when_it_is_set_back() {
    let Some((folder, node)) = program("clock_ids.py") else { return };
    let test = "-w unique-ids --node-count 1 --time-limit 3 --rate 200 --experiments 5";
    for action in ["skew n0 1 -1s", "clock-back n0 1s"] {
        let run = run(&node, 1, &format!("{test} {}", scenario(folder.path(), action)), &[]);
        assert!(run.status == 1 && run.reports("n0's wall clock was set back by 1"), "{}", run.stdout);
        let verb = action.split(' ').next().expect("a word");
        let has_step = run.results.contains(&format!("\"{verb} n0 1"));
        assert!(run.reports(" and 1 fault on 1 node.") && has_step, "{}", run.stdout);
    }
}

#[test]
fn only_deadlines_on_the_wall_clock_move_when_it_is_set_back() {
    let Some((folder, node)) = program("clock_back.c") else { return };
    let test = "-w echo --node-count 1 --time-limit 8 --rate 0 --jitter none";
    let run = run(&node, 1, &format!("{test} {}", scenario(folder.path(), "clock-back n0 2s")), &[]);
    let mut lines: Vec<_> = run.log.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["monotonic 3", "relative 3", "semaphore 5", "sleep 5", "timerfd 5"], "{}", run.stdout);
}
