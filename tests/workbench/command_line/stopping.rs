//! Tests that every command can be stopped and shows progress in the meantime.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};
use test_support::binary;
use test_support::binary::can_trace;
use test_support::patience::{poll_until, with_slack};
use test_support::run::{Folder, Outcome};

use super::{mentions, script};

/// A running `gloomers`, which is killed if the test fails.
struct Running(Child);

impl Running {
    /// Starts `gloomers` with a grace period of `grace` seconds. Its stdin stays open and silent.
    fn start(folder: &Path, grace: &str, line: &str) -> Self {
        let mut command = binary::command();
        command.args(line.split(' ')).current_dir(folder).env("GLOOMERS_GRACE_PERIOD", grace).env("TMPDIR", folder);
        command.env("GLOOMERS_PROGRESS_DELAY", "0.1");
        Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::piped())
                .spawn()
                .expect("gloomers starts"),
        )
    }

    /// Waits for a line on stderr that contains `text`.
    fn await_line(&mut self, text: &str) {
        let mut lines = BufReader::new(self.0.stderr.as_mut().expect("stderr is piped")).lines();
        assert!(lines.any(|line| line.expect("text").contains(text)), "gloomers exited without printing {text:?}");
    }

    /// Sends a signal and returns the exit status.
    fn stop(self, signal: Signal) -> Option<i32> {
        kill_process(Pid::from_child(&self.0), signal).expect("gloomers is running");
        self.status()
    }

    fn status(mut self) -> Option<i32> {
        poll_until("gloomers to exit", || self.0.try_wait().expect("a child")).code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Returns whether the command line of any process contains `marker`.
#[cfg(target_os = "linux")]
pub(crate) fn is_running_with(marker: &str) -> bool {
    let processes = std::fs::read_dir("/proc").expect("list the processes").flatten();
    let mut commands = processes.filter_map(|it| std::fs::read_to_string(it.path().join("cmdline")).ok());
    commands.any(|command| command.contains(marker))
}

/// Waits until the process with this ID has exited. An orphan may remain as a zombie.
#[cfg(target_os = "linux")]
pub(super) fn await_exit(pid: &str) {
    let status = format!("/proc/{}/status", pid.trim());
    let is_running = || std::fs::read_to_string(&status).is_ok_and(|status| !status.contains("(zombie)"));
    poll_until("a process to exit", || (!is_running()).then_some(()));
}

fn folder() -> Folder {
    Folder::new()
}

#[test]
fn a_phase_that_never_looks_for_signals_shows_progress_and_exits_with_130() {
    thread::scope(|scope| {
        for signal in [Signal::INT, Signal::TERM] {
            scope.spawn(move || {
                let folder = folder();
                // The grace period does not apply, because there are no partial results to report.
                let mut check = Running::start(folder.path(), "1000", "check - -w echo");
                check.await_line("reading the history (");
                assert_eq!(check.stop(signal), Some(130));
            });
        }
    });
}

#[test]
fn starting_many_nodes_can_be_interrupted() {
    // The signal may come after the start. The time limit ensures that the test is still running then.
    let has_history = |_| {
        let folder = folder();
        let line = "test -w echo --node-count 10000 --time-limit 1000000 --virtual-time";
        let test = Running::start(folder.path(), "1000", line);
        poll_until("the test to start", || folder.path().join("store/current").exists().then_some(()));
        assert_eq!(test.stop(Signal::INT), Some(130));
        folder.path().join("store/latest").exists()
    };
    assert!(!with_slack(has_history, |has_history| !has_history), "the signal took effect only after the start");
}

#[test]
fn a_report_that_outlasts_the_grace_period_is_abandoned_but_the_history_is_kept() {
    let folder = folder();
    // Nobody reads this FIFO, so writing the report blocks forever.
    assert!(Command::new("mkfifo").arg(folder.path().join("junit")).status().expect("mkfifo is installed").success());
    let line = "test -w echo --node-count 1 --time-limit 1 --rate 100 --virtual-time --seed 1 --junit junit";
    let mut test = Running::start(folder.path(), "0", line);
    test.await_line("writing the report (");
    let has_history = || folder.run("check store/latest -w echo").status == 0;
    poll_until("the history", || has_history().then_some(()));
    assert_eq!(test.stop(Signal::TERM), Some(130));
    assert!(has_history());
}

#[test]
#[cfg(target_os = "linux")]
fn no_node_or_temporary_folder_outlives_a_forced_exit() {
    let swarm = can_trace("the forced exit of a swarm").then_some("swarm -w echo --node-count 1 --seeds 1000");
    for line in std::iter::once("test -w echo --node-count 1 --init-timeout 1000").chain(swarm) {
        let folder = folder();
        // The node is recognized by its last argument. The loop keeps the tracer busy.
        let marker = format!("{}/spinning", folder.path().display());
        script(&folder.path().join("node"), &format!("exec sh -c 'while :; do :; done' {marker}"));
        let is_running = || is_running_with(&marker);
        let running = Running::start(folder.path(), "0", &format!("{line} --bin ./node"));
        poll_until("the node", || is_running().then_some(()));
        assert_eq!(running.stop(Signal::INT), Some(130), "{line}");
        poll_until("the node to exit", || (!is_running()).then_some(()));
        let mut names =
            std::fs::read_dir(folder.path()).expect("a folder").map(|file| file.expect("a file").file_name());
        assert!(!names.any(|name| name.to_string_lossy().starts_with("gloomers-")), "{line}");
    }
}

#[test]
fn a_flood_is_recognized_before_it_reaches_the_limit_on_messages() {
    if !can_trace("a flood in virtual time") {
        return;
    }
    let folder = folder();
    script(&folder.path().join("node"), r#"while :; do echo '{"src":"n0","dest":"n0","body":{}}'; done"#);
    let line = "test -w echo --node-count 1 --virtual-time --jitter none --seed 1 --quiet --bin ./node";
    let Outcome { status, text, .. } = folder.run(line);
    assert!(status == 255 && mentions(&text, "they sent each other at least"), "{text}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_checker_program_is_interrupted_together_with_its_children() {
    for line in ["test --virtual-time", "swarm --seeds 1"] {
        let folder = folder();
        script(&folder.path().join("checker"), "sleep 600 & echo $! >new; mv new child; wait");
        let line = format!("{line} -w echo --node-count 1 --time-limit 1 --check-timeout 600 --checker checker");
        // The grace period is long, so the swarm has to stop the checker by itself.
        let running = Running::start(folder.path(), "1000", &line);
        let child = poll_until("the checker", || std::fs::read_to_string(folder.path().join("child")).ok());
        assert_eq!(running.stop(Signal::INT), Some(130), "{line}");
        await_exit(&child);
    }
}

#[test]
fn a_swarm_that_is_forced_to_exit_while_it_shrinks_keeps_its_failures() {
    let folder = folder();
    // The checker rejects the test, and then holds up the shrinker.
    script(&folder.join("checker"), r#"if mkdir first; then echo '{"valid":false}'; else mkdir later; sleep 600; fi"#);
    // Adding to this corpus blocks forever, so the swarm cannot print its report by itself.
    let line = "swarm --seeds 1 -w echo --check-timeout 600 --checker checker --json-file report.json --corpus corpus";
    let mut command = folder.command();
    command.args(line.split(' ')).env("GLOOMERS_GRACE_PERIOD", "0").stdout(Stdio::piped()).stderr(Stdio::piped());
    let swarm = command.spawn().expect("gloomers starts");
    poll_until("the shrinker", || folder.join("later").exists().then_some(()));
    std::fs::remove_file(folder.join("corpus")).ok();
    assert!(Command::new("mkfifo").arg(folder.join("corpus")).status().expect("mkfifo is installed").success());

    kill_process(Pid::from_child(&swarm), Signal::INT).expect("gloomers is running");
    let Outcome { status, stdout, .. } = Outcome::wait_for(swarm);
    assert!(status == 130 && stdout.contains("\nfailures        1\n"), "{stdout}");
    assert!(folder.read("report.json").contains("\"checker"));
}

#[test]
fn an_invalid_grace_period_is_refused() {
    let folder = folder();
    assert_eq!(Running::start(folder.path(), "-1", "test -w echo --virtual-time").status(), Some(254));
}

#[test]
fn checking_a_stopped_run_counts_only_the_anomalies_that_no_later_event_can_undo() {
    let test = "test --virtual-time --seed 1 --node-count 3 --rate 50 --latency 300 --time-limit 100 --until 3s";
    let folder = Folder::new();
    folder.run(&format!("{test} -w broadcast"));
    let report = folder.run("check store/latest").expect_status(2);
    assert!(mentions(&report, "the test ended early") && !report.contains("were lost"), "{report}");
    let explanation = folder.run("explain").expect_status(0);
    assert!(mentions(&explanation, "may only be delayed") && !mentions(&explanation, "never sent"), "{explanation}");

    // Another history takes the place of a stopped run's.
    folder.run(&format!("{test} -w echo"));
    let wrong_echo = "{:index 0, :time 0, :type :invoke, :process 0, :f :echo, :value \"a\"}\n\
                      {:index 1, :time 1, :type :ok, :process 0, :f :echo, :value {:echo \"b\"}}\n";
    std::fs::write(folder.path().join("store/latest/history.edn"), wrong_echo).expect("the folder is writable");
    folder.run("check store/latest").expect_status(1);
}
