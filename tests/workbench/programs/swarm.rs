//! Runs swarms on programs with one bug each. The swarm must find and shrink the failure, the printed command must
//! reproduce it, and the fixed program must pass the same seeds.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use test_support::patience::poll_until;
use test_support::run::{Folder, Outcome};
use test_support::{binary, executables};

use super::{can_trace, mentions, program};
use crate::command_line::stopping::is_running_with;

/// Returns the failure and the command of the first shrunk test in a swarm's report.
fn first_shrunk_test(report: &str) -> Option<(&str, &str)> {
    const COMMAND: &str = "\n    gloomers test ";
    let (original, shrunk) = report.split_once("\n  shrunk ")?;
    let (failure, rest) = shrunk.split_at(shrunk.find(COMMAND)?);
    let command = rest.trim_start().lines().next()?;
    // An unchanged failure is described only once, above its kind.
    let failure = if failure.ends_with(": the same failure") { original.split_once("\n  kind ")?.0 } else { failure };
    Some((failure, command))
}

/// Asserts that a swarm finds and shrinks `anomaly` in the program `name`, that the printed command reproduces it, and
/// that the swarm passes when the program is given the argument `fix`.
fn assert_bug_found(name: &str, options: &str, anomaly: &str, fix: &str) {
    let Some((folder, source)) = program(name) else { return };
    // This file name checks that the printed command is quoted for the shell.
    executables::copy(&source, &folder.path().join("it's my node"));
    let swarm = format!("gloomers swarm {options} --quiet --bin \"./it's my node\"");
    let found = folder.shell(&swarm);
    let report = found.text;
    assert_eq!(found.status, 1, "{report}");
    let (failure, command) = first_shrunk_test(&report).unwrap_or_else(|| panic!("no shrunk test in: {report}"));
    assert!(mentions(failure, anomaly), "{report}");
    let replayed = folder.shell(&format!("{command} --quiet"));
    let (_, summary) = failure.split_once(" invalid: ").expect("the verdict is invalid");
    let summary: String = summary.chars().take_while(|letter| *letter != ';' && *letter != '…').collect();
    let summary = summary.trim_end_matches("...");
    assert!(replayed.status == 1 && mentions(&replayed.text, summary), "{report}\n{}", replayed.text);
    let passed = folder.shell(&format!("{swarm} -- {fix}"));
    assert_eq!(passed.status, 0, "{}", passed.text);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn a_broadcast_without_retries_is_found_shrunk_and_replayed() {
    let options = "-w broadcast --seeds 4 --time-limit 5 --node-count 3-5 --nemesis partition,one-way,slow,skew";
    assert_bug_found("broken_broadcast.py", options, "lost:", "repeat");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn clock_based_ids_are_found_shrunk_and_replayed() {
    let options = "-w unique-ids --seeds 8 --time-limit 5 --node-count 2 --nemesis partition,one-way,slow,skew";
    assert_bug_found("broken_unique_ids.py", options, "generated more than once", "random");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn unsynchronized_log_appends_are_found_shrunk_and_replayed() {
    let options = "-w kafka --seeds 7 --time-limit 5 --node-count 2 --nemesis partition,one-way,slow,skew";
    assert_bug_found("broken_kafka.py", options, "lost-write", "lock");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn reads_that_bypass_the_leader_are_found_shrunk_and_replayed() {
    let options = "-w lin-kv --seeds 8 --time-limit 5 --node-count 3 --nemesis partition,one-way,slow,skew";
    assert_bug_found("broken_lin_kv.py", options, "not linearizable", "ask");
}

#[test]
fn a_crash_is_a_failure_that_quotes_stderr() {
    if !can_trace() {
        return;
    }
    let folder = Folder::new();
    executables::script(&folder.path().join("node.sh"), "read line\necho 'no such table' >&2\nexit 3");
    let swarm = "gloomers swarm -w echo --bin ./node.sh --seeds 1 --node-count 1 --quiet";
    let report = folder.shell(swarm).text;
    let failure = "n0 exited (exit status: 3) before replying to init; it wrote to stderr: no such table";
    assert!(mentions(&report, failure), "{report}");
}

#[test]
fn a_reply_to_init_counts_if_it_is_read_after_the_node_has_exited() {
    if !can_trace() {
        return;
    }
    let folder = Folder::new();
    let reply = r#"{"src":"n0","dest":"c0","body":{"type":"init_ok","in_reply_to":1}}"#;
    executables::script(&folder.path().join("node.sh"), &format!("read line\necho '{reply}'\nexit 3"));
    let test = "gloomers test -w echo --bin ./node.sh --node-count 1 --virtual-time --jitter overloaded --seed 1";
    let report = folder.shell(test).text;
    assert!(mentions(&report, "crashed") && !mentions(&report, "before replying to init"), "{report}");
}

#[test]
fn a_program_that_cannot_be_executed_aborts_the_swarm_with_an_error() {
    if !can_trace() {
        return;
    }
    let folder = Folder::new();
    let missing = folder.shell("gloomers swarm -w echo --bin ./other");
    let expected = "./other cannot be executed: no such file";
    assert!(missing.status == 255 && missing.text.starts_with(expected), "{}", missing.text);
}

#[test]
fn ctrl_c_stops_a_swarm_and_kills_its_nodes() {
    let Some((folder, source)) = program("broken_broadcast.py") else { return };
    // Only the nodes have this path in their command line, because the swarm is given the script.
    let node = folder.path().join("node.py");
    executables::copy(&source, &node);
    executables::script(&folder.path().join("node"), &format!("exec '{}'", node.display()));
    let mut swarm = binary::command();
    swarm.args("swarm -w broadcast --bin ./node --quiet".split(' ')).current_dir(&folder).stdout(Stdio::piped());
    let swarm = swarm.spawn().expect("gloomers starts");
    let marker = node.to_str().expect("a path in UTF-8");
    poll_until("a node", || is_running_with(marker).then_some(()));
    kill_process(Pid::from_child(&swarm), Signal::INT).expect("the swarm is running");
    let output = Outcome::wait_for(swarm);
    assert!(output.status == 130 && output.text.contains("Interrupted after "), "{output:?}");
    assert!(!is_running_with(marker), "a node is still running");
}
