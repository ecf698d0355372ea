//! Tests the event loop in a child process, on its real stdin and stdout.

use test_support::patience::poll_until;

use crate::event_loop::echo::{Echo, assert_same, numbered_lines, write_all};
use crate::event_loop::flags::is_blocking;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::{Child, Command, ExitStatus, Stdio};

/// The text that the test harness prints before it runs the test that acts as the node.
const PREAMBLE: &[u8] = b"\nrunning 1 test\n";

/// The environment variable that makes [`the_node_itself`] act as a node.
const AS_NODE: &str = "GLOOMERS_TEST_AS_NODE";
/// The value of [`AS_NODE`] for a node that has a timer and logs each line.
const BUSY: &str = "busy";

/// Returns a command that runs this test binary as an echo node.
fn node() -> Command {
    let mut command = Command::new(std::env::current_exe().expect("locate the test binary"));
    command.args(["event_loop::children::the_node_itself", "--exact", "--ignored", "--nocapture", "--quiet"]);
    command.env(AS_NODE, "yes");
    command
}

#[test]
#[ignore = "not a test: other tests run it as a child process"]
fn the_node_itself() {
    // `cargo test -- --ignored` gets here too, and must neither read stdin nor exit.
    if let Some(kind) = std::env::var_os(AS_NODE) {
        let mut echo = if kind == BUSY { Echo::ticking(1) } else { Echo::default() };
        echo.logs = kind == BUSY;
        let served = gossip_gloomers::event_loop::run(&mut echo);
        std::process::exit(i32::from(served.is_err()));
    }
}

/// Waits for `child` to exit.
fn exit(mut child: Child) -> ExitStatus {
    poll_until("the node to exit", || child.try_wait().expect("run the child process"))
}

#[test]
fn the_process_exits_successfully_at_eof() {
    let (input, mut to) = io::pipe().expect("a pipe is available");
    let child = node().stdin(input).stdout(Stdio::piped()).spawn().expect("run the child process");
    to.write_all(b"line\nlast").expect("write to the event loop");
    drop(to);
    let done = child.wait_with_output().expect("run the child process");
    assert_eq!(done.stdout.strip_prefix(PREAMBLE).expect("the harness prints first"), b"line\nlast\n");
    assert!(done.status.success());
}

#[test]
fn a_killed_process_leaves_stdin_and_stdout_blocking() {
    let (input, mut to) = io::pipe().expect("a pipe is available");
    let (from, output) = io::pipe().expect("a pipe is available");
    let mut child = node()
        .env(AS_NODE, BUSY)
        .stdin(input.try_clone().expect("duplicate the descriptor"))
        .stdout(output.try_clone().expect("duplicate the descriptor"))
        .stderr(Stdio::null())
        .spawn()
        .expect("run the child process");
    to.write_all(b"line\n").expect("write to the event loop");
    assert!(BufReader::new(from).lines().any(|line| line.expect("the read succeeds") == "line"));
    child.kill().expect("kill the child process");
    exit(child);
    assert!(is_blocking(input) && is_blocking(output));
}

/// On Linux, the signals interrupt the poll.
#[test]
fn a_suspended_process_continues_when_it_is_resumed() {
    use rustix::process::{Pid, Signal, kill_process};

    let mut command = node();
    command.env(AS_NODE, BUSY).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().expect("run the child process");
    let mut to = child.stdin.take().expect("a pipe is available");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe is available")).lines();
    for _ in 0..10 {
        to.write_all(b"line\n").expect("write to the event loop");
        assert!(lines.any(|line| line.expect("the read succeeds") == "line"));
        for signal in [Signal::STOP, Signal::CONT] {
            // The pause only makes it likely that the signal finds the node waiting.
            std::thread::sleep(std::time::Duration::from_millis(1));
            kill_process(Pid::from_child(&child), signal).expect("signal the child process");
        }
    }
    drop(to);
    assert!(exit(child).success());
}

#[test]
fn logging_to_the_same_pipe_as_stdout_neither_panics_nor_splits_a_line() {
    const LINES: usize = 5_000;
    let (input, to) = io::pipe().expect("a pipe is available");
    let (from, output) = io::pipe().expect("a pipe is available");
    let stderr = output.try_clone().expect("duplicate the descriptor");
    let child = node().env(AS_NODE, BUSY).stdin(input).stdout(output).stderr(stderr).spawn();
    write_all(to, numbered_lines(LINES));
    // Tiny reads keep the pipe full.
    let lines = BufReader::with_capacity(4, from).lines().map(|line| line.expect("the read succeeds") + "\n");
    let (logged, echoed): (Vec<_>, Vec<_>) = lines.partition(|line| line == "received\n");
    assert!(exit(child.expect("run the child process")).success());
    assert_eq!(logged.len(), LINES);
    assert_same(echoed.concat().as_bytes(), &[PREAMBLE, &numbered_lines(LINES)].concat());
}

#[test]
fn stdin_and_stdout_can_be_redirected_to_files() {
    let folder = tempfile::tempdir().expect("create a folder");
    let (input, output) = (folder.path().join("in"), folder.path().join("out"));
    std::fs::write(&input, "line\nlast").expect("write the file");
    let child = node()
        .stdin(File::open(&input).expect("the file is accessible"))
        .stdout(File::create(&output).expect("the file is accessible"))
        .spawn()
        .expect("run the child process");
    assert!(exit(child).success());
    let written = std::fs::read(&output).expect("the file is accessible");
    assert_eq!(written.strip_prefix(PREAMBLE).expect("the harness prints first"), b"line\nlast\n");
}

#[test]
fn a_broken_stdout_makes_the_process_fail_silently() {
    let mut child = node()
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("run the child process");
    let mut to = child.stdin.take().expect("a pipe is available");
    let mut stderr = child.stderr.take().expect("a pipe is available");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe is available")).lines();
    to.write_all(b"line\n").expect("write to the event loop");
    assert!(lines.any(|line| line.expect("the read succeeds") == "line"));
    drop(lines);
    // A process that another test starts at this moment holds the read end until it calls `exec`.
    poll_until("the node to close stdin", || to.write_all(b"line\n").err());
    assert_eq!(exit(child).code(), Some(1));
    let mut output = String::new();
    stderr.read_to_string(&mut output).expect("the read succeeds");
    assert_eq!(output, "");
}
