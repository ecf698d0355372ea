//! Tests runs that are interrupted by Ctrl-C or other signals.

use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use test_support::patience::{poll_until, with_slack};
use test_support::run::Folder;

use super::broken::WITNESS_VARIABLE;
use super::run::{Run, gloomers, gloomers_on_broken, time_limit};

const NODES: usize = 3;

/// Reads the process IDs of all nodes from their logs. Returns `None` until all nodes are running.
fn nodes(store: &Path) -> Option<Vec<Pid>> {
    let logs = store.join("current/node-logs");
    let pid = |node| {
        let log = std::fs::read_to_string(logs.join(format!("n{node}.log"))).ok()?;
        Pid::from_raw(log.strip_suffix('\n')?.parse().ok()?)
    };
    (0..NODES).map(pid).collect()
}

#[test]
fn ctrl_c_kills_every_node() {
    let folder = Folder::new();
    let mut gloomers = gloomers_on_broken(&folder, "none", "-w echo --node-count 3 --time-limit 600 --rate 20")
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
    let folder = Folder::new();
    let mut command = gloomers(&folder, arguments);
    let mut gloomers = command.arg("--log-net-send").stderr(Stdio::piped()).spawn().expect("run gloomers");
    signal_after(100, &mut gloomers, Signal::INT);
    let run = Run::of_child(gloomers, folder);
    assert_eq!(run.status, 130, "{}", run.stdout);
    assert!(run.reports("!!! CUT SHORT: The test ended early ("), "{}", run.stdout);
    assert_eq!(run.stdout.lines().last(), Some("Interrupted. All nodes have been stopped."));
    assert_eq!(run.result("/gloomers/cut-short"), "interrupted");
    assert!(run.count("/stats/ok-count") > 0);
    assert!(run.file("report.html").expect("read the report").contains("The test ended early"));
    let explained = run.folder.run("explain").expect_status(0);
    assert!(explained.contains("The test was interrupted"), "{explained}");
    run.folder.run("check store/latest").expect_status(2);
}

#[test]
fn a_test_interrupted_by_ctrl_c_is_checked_and_marked() {
    assert_cut_short("-w echo --node-count 3 --time-limit 600 --rate 100");
}

#[test]
fn a_test_interrupted_in_virtual_time_is_checked_and_marked() {
    assert_cut_short("-w broadcast --node-count 5 --time-limit 4000 --rate 1000 --virtual-time");
}

/// A socket to which every process of the broken nodes stays connected until it exits.
struct Witness(UnixListener);

impl Witness {
    /// Listens in `folder`, and tells the nodes of `gloomers` where.
    fn of(gloomers: &mut Command, folder: &Path) -> Self {
        let path = folder.join("witness");
        gloomers.env(WITNESS_VARIABLE, &path);
        let listener = UnixListener::bind(path).expect("listen on a socket");
        listener.set_nonblocking(true).expect("make the socket nonblocking");
        Self(listener)
    }

    /// Waits until `count` processes have started.
    fn await_starts(&self, count: usize) -> Vec<UnixStream> {
        (0..count).map(|_| poll_until("a process to start", || self.0.accept().ok()).0).collect()
    }
}

/// Waits until the processes that connected to a [`Witness`] have exited.
fn await_exits(processes: Vec<UnixStream>) {
    for mut process in processes {
        process.set_nonblocking(true).expect("make the socket nonblocking");
        poll_until("a process of a node to exit", || process.read(&mut [0]).ok());
    }
}

#[test]
fn no_node_outlives_a_killed_workbench() {
    // A shell's background job ignores SIGQUIT, and so would its children. They do not inherit a handler, so install
    // one that does what the signal does by default.
    signal_hook::flag::register_conditional_default(Signal::QUIT.as_raw(), Arc::new(true.into()))
        .expect("install a signal handler");
    thread::scope(|scope| {
        for signal in [Signal::KILL, Signal::QUIT, Signal::USR1, Signal::ABORT] {
            scope.spawn(move || {
                let folder = Folder::new();
                let arguments = "-w echo --node-count 3 --time-limit 600 --rate 20";
                let mut command = gloomers_on_broken(&folder, "ignores-the-end", arguments);
                let witness = Witness::of(&mut command, folder.path());
                let mut gloomers = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("run gloomers");
                // Each node has a child.
                let processes = witness.await_starts(2 * NODES);
                poll_until("the nodes to start", || nodes(&folder.path().join("store")));
                kill_process(Pid::from_child(&gloomers), signal).expect("send the signal");
                assert_eq!(gloomers.wait().expect("wait for the child process").signal(), Some(signal.as_raw()));
                await_exits(processes);
            });
        }
    });
}

#[test]
fn children_of_a_node_do_not_outlive_the_test() {
    let attempt = |slack| {
        let folder = Folder::new();
        let options = format!("-w echo --node-count 1 --rate 50 --client-timeout {slack} {}", time_limit(2, slack));
        let mut command = gloomers_on_broken(&folder, "leaves-a-child", &options);
        let witness = Witness::of(&mut command, folder.path());
        let run = Run::finish(command, folder);
        await_exits(witness.await_starts(2));
        run
    };
    with_slack(attempt, |run| run.reports("n0 crashed")).assert_no_verdict();
}
