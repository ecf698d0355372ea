//! Tests nodes that never wait, and correct nodes that are merely busy.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use test_support::patience::poll_until;
use test_support::prose::mentions;
use test_support::run::Outcome;
use test_support::{binary, tools};

use super::{Run, program, run, run_with};

const LAST_SCREEN_ROWS: usize = 24;

fn run_spins(arguments: &str, options: &str) -> Option<Run> {
    let (_folder, node) = program("spins.py")?;
    let arguments: Vec<_> = arguments.split(' ').map(Path::new).collect();
    Some(run(&node, 1, &format!("-w echo {options}"), &arguments))
}

/// Runs a mode that needs a certain amount of CPU time, after measuring the machine's speed outside the tracer.
fn run_calibrated(mode: &str, further_arguments: &str, options: &str) -> Option<Run> {
    let (_folder, node) = program("spins.py")?;
    let Outcome { status, stdout: bursts_per_second, text, .. } = Outcome::of(tools::command(node).arg("measure"));
    assert_eq!(status, 0, "{text}");
    run_spins(format!("{mode} {} {further_arguments}", bursts_per_second.trim()).trim(), options)
}

/// Asserts that nodes in this mode abort their test.
fn assert_aborted(arguments: &str, options: &str) {
    let Some(run) = run_spins(arguments, &format!("--rate 1000 {options}")) else { return };
    assert_reports_loop(&run, arguments);
}

/// Asserts that a run was aborted, and that its last screen has a node, its loop and its log line.
fn assert_reports_loop(run: &Run, arguments: &str) {
    let context = format!("{arguments}: {}", run.stdout);
    assert!(run.status == 255 && run.reports("has been computing without blocking for 10 s"), "{context}");

    let lines: Vec<_> = run.stdout.lines().collect();
    let last_screen = lines[lines.len().saturating_sub(LAST_SCREEN_ROWS)..].join("\n");
    assert!(mentions(&last_screen, "stopped: a thread of n"), "{context}");
    // The thread that is stopped may belong to a child process.
    assert!(last_screen.contains("spins.py:") || arguments.starts_with("starts_processes"), "{context}");
    let quotes_log = mentions(&last_screen, "kept logging: ") && mentions(&last_screen, "retrying after: refused");
    assert_eq!(quotes_log, arguments.starts_with("logs"), "{context}");
}

#[test]
fn nodes_that_log_in_an_endless_loop_abort_the_test_and_all_but_the_first_are_deferred() {
    let Some((folder, node)) = program("spins.py") else { return };
    let arguments = ["logs_long_lines", "together"].map(Path::new);
    let run = run_with(binary::command(), folder.path(), &node, 1, "-w echo --node-count 3 --rate 1000", &arguments);
    assert_reports_loop(&run, "logs_long_lines");

    let mut line_counts =
        ["n0", "n1", "n2"].map(|name| folder.stored(&format!("node-logs/{name}.log")).lines().count());
    line_counts.sort_unstable();
    let [fewest, middle, most] = line_counts;
    assert!(fewest > 1, "a node logged only its start: {line_counts:?}");
    assert!(middle < most / 2, "a second node was not deferred: {line_counts:?}");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn endless_loops_that_log_or_compute_abort_the_test_however_many_nodes_enter_them() {
    for mode in ["logs", "logs_with_time", "computes_between_calls", "computes"] {
        assert_aborted(mode, "--node-count 25");
        assert_aborted(&format!("{mode} threaded"), "--node-count 25");
    }
}

/// The threads hand over Python's lock with calls that jitter delays, so for a moment no thread is ready.
#[test]
#[ignore = "slow; run by .ci/thorough"]
fn an_endless_loop_beside_a_timer_thread_aborts_the_test() {
    assert_aborted("computes ticks", "--node-count 1");
    assert_aborted("computes ticks threaded", "--node-count 3");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn handlers_that_spin_or_compute_beside_a_timer_thread_pass_if_they_keep_replying() {
    let options = "--node-count 1 --concurrency 4 --rate 100";
    let Some(run) = run_spins("awaits_tick ticks", &format!("{options} --time-limit 2")) else { return };
    assert!(run.status == 0, "{}", run.stdout);

    let Some(run) = run_calibrated("computes_long", "ticks", &format!("{options} --time-limit 1")) else { return };
    assert!(run.status == 0, "{}", run.stdout);
}

/// With jitter, the calls of such a loop take time, so it cannot be told from a correct loop that polls.
#[test]
#[ignore = "slow; run by .ci/thorough"]
fn an_endless_loop_that_starts_processes_aborts_a_test_without_jitter() {
    assert_aborted("starts_processes", "--node-count 25 --jitter none");
    assert_aborted("starts_processes threaded", "--node-count 25 --jitter none");
}

#[test]
fn correct_nodes_that_log_many_lines_at_once_pass_and_stay_deterministic() {
    let options = "--node-count 2 --rate 4 --time-limit 1 --strict --check-determinism";
    let Some(run) = run_spins("logs_much", options) else { return };
    assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
}

#[test]
fn a_thread_that_polls_with_calls_that_take_time_passes() {
    let Some(run) = run_spins("polls_file threaded", "--node-count 1 --rate 1 --time-limit 1") else { return };
    assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn the_time_for_starting_does_not_count_against_a_node_that_has_started() {
    let options = "--node-count 2 --rate 5 --time-limit 1 --jitter none";
    let Some(run) = run_calibrated("starts_slowly", "", options) else { return };
    assert!(run.status == 0, "{}", run.stdout);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn the_cpu_time_of_a_reaped_child_does_not_count_as_one_computation() {
    let options = "--node-count 1 --rate 5 --time-limit 1 --jitter none";
    let Some(run) = run_calibrated("reaps_child", "", options) else { return };
    assert!(run.status == 0 && run.log.contains("reaped"), "{}", run.stdout);
}

#[test]
fn a_loop_that_polls_gets_one_note_and_ctrl_c_names_the_logs_of_a_test() {
    for (command, has_logs) in [("test --virtual-time", true), ("swarm --nemesis none", false)] {
        let Some((folder, node)) = program("spins.py") else { return };
        let stderr_path = folder.path().join("stderr");
        let stderr = || fs::read_to_string(&stderr_path).expect("the file exists");

        let mut gloomers = binary::command();
        gloomers.args(command.split(' ')).args(["-w", "echo", "--node-count", "1", "--time-limit", "3600", "--quiet"]);
        gloomers.arg("--bin").arg(&node).args(["--", "polls", "threaded"]).current_dir(&folder);
        gloomers.env("GLOOMERS_PROGRESS_DELAY", "0.02").stdout(Stdio::piped());
        let gloomers = gloomers.stderr(File::create(&stderr_path).expect("create a file")).spawn().expect("it starts");

        let advice = "n0 polls in a loop without sleeping. A short sleep";
        poll_until("the note", || stderr().contains(advice).then_some(()));
        kill_process(Pid::from_child(&gloomers), Signal::INT).expect("the command is running");
        assert_eq!(Outcome::wait_for(gloomers).status, 130);

        let stderr = stderr();
        assert_eq!(stderr.matches(advice).count(), 1, "{stderr}");
        let logs = stderr.lines().find_map(|line| line.strip_prefix("The nodes' logs are in "));
        assert_eq!(logs.is_some_and(|logs| folder.path().join(logs).join("n0.log").is_file()), has_logs, "{stderr}");
    }
}
