//! Tests runs that are interrupted by Ctrl-C or other signals.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use crate::broken;
use crate::run::{Run, gloomers, gloomers_on_broken};

/// How long to wait for any event, in milliseconds.
const TIMEOUT_MS: u32 = 40_000;
const NODES: usize = 3;

/// Calls `poll` every 10 ms until it returns a value. Panics after [`TIMEOUT_MS`].
#[expect(clippy::disallowed_methods, reason = "sleeps between polls of other processes")]
fn poll_until<T>(event: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    for _ in 0..TIMEOUT_MS / 10 {
        if let Some(value) = poll() {
            return value;
        }
        thread::sleep(Duration::from_millis(10));
    }
    panic!("timed out waiting for {event}");
}

/// Reads the process IDs of all nodes from their logs. Returns `None` until all nodes are running.
fn nodes(store: &Path) -> Option<Vec<Pid>> {
    let logs = store.join("current/node-logs");
    let pid = |node| {
        let log = std::fs::read_to_string(logs.join(format!("n{node}.log"))).ok()?;
        Pid::from_raw(log.strip_suffix('\n')?.parse().ok()?)
    };
    (0..NODES).map(pid).collect()
}

pub(crate) fn ctrl_c_kills_every_node() {
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let mut gloomers = gloomers_on_broken(&folder, "none", "-w echo --node-count 3 --time-limit 60 --rate 20")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("run gloomers");
    let nodes = poll_until("the nodes to start", || nodes(&folder.path().join("store")));
    assert!(nodes.iter().all(|node| test_kill_process(*node).is_ok()), "a node is not running");
    kill_process(Pid::from_child(&gloomers), Signal::INT).expect("send SIGINT");
    let status: ExitStatus =
        poll_until("gloomers to exit", || gloomers.try_wait().expect("wait for the child process"));
    let stdout = std::io::read_to_string(gloomers.stdout.take().expect("the stream is piped")).expect("read stdout");
    assert_eq!(status.code(), Some(130), "{stdout}");
    assert!(stdout.contains("Interrupted. All nodes have been stopped."), "{stdout}");
    for node in nodes {
        assert_eq!(test_kill_process(node), Err(Errno::SRCH), "a node is still running");
    }
}

/// Sends `signal` to `gloomers` after it has logged `messages` sent messages.
fn signal_after(messages: usize, gloomers: &mut Child, signal: Signal) {
    let mut stderr = BufReader::new(gloomers.stderr.take().expect("the stream is piped"));
    let (mut sent, mut line) = (0, String::new());
    while sent < messages {
        line.clear();
        assert!(stderr.read_line(&mut line).expect("read stderr") > 0, "gloomers exited before the signal");
        sent += usize::from(line.contains(":send"));
    }
    kill_process(Pid::from_child(gloomers), signal).expect("send the signal");
    gloomers.stderr = Some(stderr.into_inner());
}

fn assert_cut_short(arguments: &str) {
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let mut command = gloomers(&folder, arguments);
    let mut gloomers = command.arg("--log-net-send").stderr(Stdio::piped()).spawn().expect("run gloomers");
    signal_after(100, &mut gloomers, Signal::INT);
    let run = Run::of_child(gloomers, folder);
    assert_eq!(run.status, Some(130), "{}", run.stdout);
    assert!(run.reports("!!! CUT SHORT: The test ended early, after "), "{}", run.stdout);
    assert_eq!(run.stdout.lines().last(), Some("Interrupted. All nodes have been stopped."));
    assert_eq!(run.result("/gloomers/cut-short"), "interrupted");
    assert!(run.count("/stats/ok-count") > 0);
    assert!(run.file("report.html").expect("read the report").contains("The test ended early"));
}

pub(crate) fn a_test_interrupted_by_ctrl_c_is_checked_and_marked() {
    assert_cut_short("-w echo --node-count 3 --time-limit 60 --rate 100");
}

pub(crate) fn a_test_interrupted_in_virtual_time_is_checked_and_marked() {
    assert_cut_short("-w broadcast --node-count 5 --time-limit 4000 --rate 1000 --virtual-time");
}

/// Waits until no process holds the lock.
fn await_lock(lock: &File) {
    poll_until("all node processes to exit", || flock(lock, FlockOperation::NonBlockingLockExclusive).ok());
}

pub(crate) fn no_node_outlives_a_killed_workbench() {
    // A shell's background job ignores SIGQUIT, and so would its children. They do not inherit a handler, so install
    // one that does what the signal does by default.
    signal_hook::flag::register_conditional_default(Signal::QUIT.as_raw(), Arc::new(true.into()))
        .expect("install a signal handler");
    thread::scope(|scope| {
        for signal in [Signal::KILL, Signal::QUIT, Signal::USR1, Signal::ABORT] {
            scope.spawn(move || {
                let folder = tempfile::tempdir().expect("create a temporary folder");
                let path = folder.path().join("lock");
                let lock = File::create(&path).expect("create the lock file");
                let arguments = "-w echo --node-count 3 --time-limit 60 --rate 20";
                let mut command = gloomers_on_broken(&folder, "ignores-the-end", arguments);
                command.env(broken::LOCK_VARIABLE, &path).stdout(Stdio::null()).stderr(Stdio::null());
                let mut gloomers = command.spawn().expect("run gloomers");
                poll_until("the nodes to start", || nodes(&folder.path().join("store")));
                assert!(flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err(), "no node holds the lock");
                kill_process(Pid::from_child(&gloomers), signal).expect("send the signal");
                assert_eq!(gloomers.wait().expect("wait for the child process").signal(), Some(signal.as_raw()));
                await_lock(&lock);
            });
        }
    });
}

pub(crate) fn children_of_a_node_do_not_outlive_the_test() {
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let path = folder.path().join("lock");
    let lock = File::create(&path).expect("create the lock file");
    let mut command = gloomers_on_broken(&folder, "leaves-a-child", "-w echo --node-count 1 --time-limit 2 --rate 50");
    command.env(broken::LOCK_VARIABLE, &path);
    Run::finish(command, folder).assert_no_verdict();
    await_lock(&lock);
}
