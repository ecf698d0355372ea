//! Tests with real processes, using `sh` scripts as nodes.

use std::assert_matches;

use super::*;

/// How long a test waits for any event before it reports a hang.
const TIMEOUT: Duration = Duration::from_mins(2);

/// Returns a cluster with one node, n1, that is not started. Its signal handlers last until the process exits.
fn launched(program: &str, arguments: &[&str], logs: &std::path::Path) -> Processes<'static> {
    let interrupts = Box::leak(Box::new(SignalHandlers::new().expect("signals")));
    let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
    let launch = Launch { logs: Some(logs.to_owned()), ..Launch::new(program.into(), arguments) };
    Processes::new(launch, vec!["n1".into()], interrupts).expect("a poll")
}

fn cluster(script: &str, logs: &std::path::Path) -> Processes<'static> {
    let mut cluster = launched("/bin/sh", &["-c", script], logs);
    cluster.start(0).expect("sh exists");
    cluster
}

/// Runs the cluster until a condition holds or the timeout expires.
fn wait_until(cluster: &mut Processes, holds: impl Fn(&mut Processes) -> bool) {
    let timeout = cluster.now() + TIMEOUT;
    while !holds(cluster) && cluster.now() < timeout {
        // Not every change ends a wait: output on stderr does not.
        let until = cluster.now() + Duration::from_millis(10);
        cluster.wait(Some(until), &mut |_, _, _| {}).expect("no interrupt");
    }
}

/// Runs the cluster until it has printed `count` lines or the timeout expires.
fn lines(cluster: &mut Processes, count: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let timeout = cluster.now() + TIMEOUT;
    while lines.len() < count && cluster.now() < timeout {
        cluster
            .wait(Some(timeout), &mut |_, _, line| lines.push(String::from_utf8_lossy(line).into_owned()))
            .expect("no interrupt");
    }
    lines
}

#[test]
fn a_node_receives_input_and_its_output_is_captured() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = cluster("while read -r line; do echo \"got $line\"; echo told >&2; done", folder.path());
    cluster.deliver(0, b"one\n");
    cluster.deliver(0, b"two\n");
    assert_eq!(lines(&mut cluster, 2), ["got one", "got two"]);
    assert_eq!(cluster.status(0), Status::Alive);
    cluster.kill(0);
    assert_matches!(cluster.status(0), Status::Dead(_));
    let log = std::fs::read_to_string(folder.path().join("n1.log")).expect("a log");
    assert!(log.starts_with("told\n"));
    assert_eq!(cluster.output_tail(0).stdout, ["got one", "got two"]);
}

#[test]
fn wait_returns_within_a_millisecond_of_its_deadline() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = cluster("read line", folder.path());
    // A busy machine delays many waits, but not all.
    let timeout = cluster.now() + TIMEOUT;
    loop {
        let until = cluster.now() + Duration::from_micros(2_300);
        cluster.wait(Some(until), &mut |_, _, _| {}).expect("no interrupt");
        assert!((until..timeout).contains(&cluster.now()));
        if cluster.now().since(until) < Duration::from_millis(1) {
            break;
        }
    }
}

#[test]
fn input_is_held_back_without_loss_while_a_node_does_not_read() {
    let folder = tempfile::tempdir().expect("a folder");
    let gate = folder.path().join("gate");
    let script = format!("until [ -e '{}' ]; do sleep 0.01; done; head -c 1048577 | wc -c", gate.display());
    let mut cluster = cluster(&script, folder.path());
    let line = vec![b'x'; 1 << 20];
    cluster.deliver(0, &line);
    assert!(!cluster.accepts(0));
    std::fs::write(gate, "").expect("the folder is writable");
    wait_until(&mut cluster, |cluster| cluster.accepts(0));
    cluster.deliver(0, b"\n");
    assert_eq!(lines(&mut cluster, 1)[0].trim(), "1048577");
}

#[test]
fn a_delivery_is_held_for_batching_no_longer_than_one_wait() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = cluster("while read -r line; do echo \"$line\"; done", folder.path());
    cluster.deliver(0, b"one\n");
    let mut received = false;
    let timeout = cluster.now() + TIMEOUT;
    while !received && cluster.now() < timeout {
        // Simulate a test in which another event is always due immediately.
        let now = cluster.now();
        cluster.wait(Some(now), &mut |_, _, line| received = line == b"one").expect("no interrupt");
    }
    assert!(received);
}

#[test]
fn an_exit_is_reported_with_the_tail_of_the_output() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = cluster("echo out; seq 40 >&2; printf unfinished; exit 3", folder.path());
    assert_eq!(lines(&mut cluster, 2), ["out", "unfinished"]);
    wait_until(&mut cluster, |cluster| cluster.take_dead().is_some());
    assert_eq!(cluster.status(0), Status::Dead("exit status: 3".into()));
    let tail = cluster.output_tail(0);
    assert_eq!(tail.stdout, ["out", "unfinished"]);
    assert_eq!((tail.stderr.len(), tail.stderr[31].as_str()), (32, "40"));
    cluster.deliver(0, b"ignored\n");
    assert_eq!(cluster.take_dead(), None, "reported once");
    cluster.kill(0);
    assert_eq!(cluster.status(0), Status::Dead("exit status: 3".into()), "the exit status is preserved");
}

/// Returns whether a process exists and is not a zombie.
fn is_running(pid: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"));
    stat.is_ok_and(|stat| stat.rsplit(')').next().is_some_and(|rest| !rest.trim_start().starts_with('Z')))
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn killing_a_node_kills_its_subprocesses_even_if_it_has_exited() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = cluster("sleep 600 >/dev/null 2>&1 & echo $!; exit 3", folder.path());
    let started = lines(&mut cluster, 1).remove(0);
    wait_until(&mut cluster, |cluster| cluster.take_dead().is_some());
    let timeout = cluster.now() + TIMEOUT;
    assert!(is_running(&started), "the subprocess outlives its node during the test, as in Maelstrom");
    cluster.kill(0);
    while is_running(&started) && cluster.now() < timeout {}
    assert!(!is_running(&started));
}

#[test]
fn a_node_that_floods_stderr_still_works_and_its_log_is_bounded() {
    let folder = tempfile::tempdir().expect("a folder");
    let script = "yes no end >&2 & while read -r line; do echo \"$line\"; done";
    let mut cluster = cluster(script, folder.path());
    wait_until(&mut cluster, |cluster| !cluster.output_tail(0).stderr.is_empty());
    for round in 0..20 {
        cluster.deliver(0, format!("{round}\n").as_bytes());
        assert_eq!(lines(&mut cluster, 1), [round.to_string()]);
        // `wait` must return on time even though there is always more to read.
        let until = cluster.now() + Duration::from_millis(5);
        while cluster.now() < until {
            cluster.wait(Some(until), &mut |_, _, _| {}).expect("no interrupt");
        }
    }
    cluster.kill(0);
    let length = std::fs::metadata(folder.path().join("n1.log")).expect("a log").len();
    assert!(0 < length && length < log::MAX_LOG_BYTES + 1_000, "{length}");
}

#[test]
fn an_unwritable_log_causes_a_remark_but_no_error() {
    let mut cluster = cluster("echo lost >&2; echo done", "/nonexistent".as_ref());
    assert_eq!(lines(&mut cluster, 1), ["done"]);
    cluster.kill(0);
    let remarks = cluster.remarks();
    assert!(remarks[0].starts_with("the log of n1 could not be written (No such file"), "{remarks:?}");
    assert!(remarks[0].ends_with("5 bytes of stderr output were dropped"), "{remarks:?}");
}

#[test]
fn starting_a_missing_program_fails_immediately() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = launched("/nonexistent/node", &[], folder.path());
    assert!(cluster.start(0).is_err());
}

#[test]
fn a_paused_node_writes_nothing_until_it_is_resumed_and_can_be_killed_meanwhile() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = cluster("while read -r line; do echo \"$line\"; done", folder.path());
    cluster.deliver(0, b"one\n");
    assert_eq!(lines(&mut cluster, 1), ["one"]);
    cluster.pause(0);
    cluster.deliver(0, b"two\n");
    let until = cluster.now() + Duration::from_millis(50);
    while cluster.now() < until {
        cluster.wait(Some(until), &mut |_, _, line| panic!("{line:?}")).expect("no interrupt");
    }
    assert_eq!(cluster.status(0), Status::Alive);
    cluster.resume(0);
    assert_eq!(lines(&mut cluster, 1), ["two"]);
    cluster.pause(0);
    cluster.start(0).expect("killed first");
    cluster.deliver(0, b"three\n");
    assert_eq!(lines(&mut cluster, 1), ["three"]);
}
