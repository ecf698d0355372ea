//! Tests a node that is killed behind the tracer's back, as the kernel does when memory runs out.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use test_support::executables;
use test_support::patience::poll_until;
use test_support::run::Outcome;

use super::{mentions, program};

/// The number of tests for each mode. The machine decides what a node is doing when it is killed.
const ATTEMPTS: usize = 10;

/// Kills every process that runs `executable`.
fn kill_all(executable: &Path) {
    for process in fs::read_dir("/proc").expect("list the processes").flatten() {
        if fs::read_link(process.path().join("exe")).is_ok_and(|path| path == executable) {
            let id = process.file_name().to_string_lossy().parse().expect("the folder is named after a process ID");
            kill_process(Pid::from_raw(id).expect("a positive ID"), Signal::KILL).ok();
        }
    }
}

#[test]
fn a_test_ends_even_if_its_node_is_killed_while_it_starts_a_thread_or_a_process() {
    let Some((folder, shared)) = program("multiplies.c") else { return };
    // No other process runs this copy.
    let node = folder.canonicalize().expect("the folder exists").join("node");
    executables::copy(&shared, &node);

    for mode in ["threads", "threads-of-a-thread", "fork", "vfork", "exec"] {
        for _ in 0..ATTEMPTS {
            let mut command = folder.command();
            command.args("test -w echo --node-count 1 --virtual-time --quiet --bin ./node --".split(' ')).arg(mode);
            let mut gloomers = command.stdout(Stdio::piped()).spawn().expect("gloomers starts");
            // The replays of the test start the node again.
            poll_until("gloomers to exit", || {
                kill_all(&node);
                gloomers.try_wait().expect("a child")
            });
            let report = Outcome::wait_for(gloomers).expect_status(255);
            assert!(mentions(&report, "The test could not be run"), "{mode}: {report}");
        }
    }
}
