//! Tests programs on our own runtime: the examples of its guide, and the source lines of their bugs.

use std::path::Path;
use std::process::Command;

use super::{can_trace, example, run, run_without_search};

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_examples_of_the_guide_pass_their_swarms() {
    for line in include_str!("guide.txt").lines().filter(|line| !line.starts_with('#')) {
        let (name, options) = line.split_once(' ').expect("a name and options");
        let Some(program) = example(name).filter(|_| can_trace()) else { return };
        let folder = tempfile::tempdir().expect("create a temporary folder");
        let mut swarm = crate::binary::command();
        swarm.current_dir(&folder).args(["swarm", "--seeds", "4", "--bin"]).arg(program).args(options.split(' '));
        let output = swarm.output().expect("run gloomers");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stdout));
    }
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_gossip_of_the_guide_meets_challenges_3d_and_3e() {
    let Some(program) = example("batched_gossip").filter(|_| can_trace()) else { return };
    let run = run(&program, 1, "--challenge 3d", &[]);
    assert!(run.status == 0 && run.reports("challenge 3d met") && run.reports("challenge 3e met"), "{}", run.stdout);
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn an_example_with_a_lock_of_tokio_is_deterministic() {
    let Some(program) = example("ids_in_blocks").filter(|_| can_trace()) else { return };
    let options = "-w unique-ids --node-count 1 --concurrency 10 --rate 500 --latency 20 --time-limit 2";
    let run = run(&program, 1, &format!("{options} --availability total --check-determinism"), &[]);
    assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn an_example_that_calls_a_service_in_init_starts_even_if_every_call_is_lost() {
    let Some(program) = example("ids_in_blocks").filter(|_| can_trace()) else { return };
    let run = run_without_search(&program, 1, "-w unique-ids --node-count 1 --time-limit 2 --loss 1", &[]);
    assert!(run.history.contains(":generate"), "{}", run.stdout);
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_option_of_an_async_node_is_in_its_help_and_is_checked() {
    let Some(program) = example("batched_gossip") else { return };
    let run = |arguments: &[&str]| Command::new(&program).args(arguments).output().expect("run the example");
    assert!(String::from_utf8_lossy(&run(&["--help"]).stdout).contains("  --tick-ms N\n"));
    assert!(run(&["--tick-ms", "50"]).status.success());
    assert_eq!(run(&["--tick-ms", "x"]).stderr, b"error: expected --tick-ms and a positive number (see --help)\n");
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
