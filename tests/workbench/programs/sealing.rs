//! Checks that each run and each node has a machine of its own, both with namespaces and on a system without them.

use std::fs;
use std::path::Path;

use test_support::skip::skip;
use test_support::{binary, built, executables, tools};

use super::{Run, forbidding, program, run, run_with, shared_folder};

const ECHO: &str = "-w echo --node-count 1 --time-limit 1";
const NO_NAMESPACES: &str = "Namespaces are unavailable here";

/// Runs `machine.py` in `folder`, on a system that forbids namespaces unless `allows_namespaces` is set.
fn run_machine(folder: &Path, allows_namespaces: bool, options: &str, arguments: &[&Path]) -> Option<Run> {
    let (_node, node) = program("machine.py")?;
    let command = if allows_namespaces { binary::command() } else { forbidding(libc::SYS_unshare)? };
    let run = run_with(command, folder, &node, 1, options, arguments);
    assert_eq!(run.status, 0, "{}{}", run.stdout, run.log);
    Some(run)
}

/// Asserts that n0's log starts with `expected`, and that a second run has the same logs, with and without namespaces.
fn assert_sees(mode: &str, options: &str, expected: &str) {
    for allows_namespaces in [true, false] {
        let folder = tempfile::tempdir().expect("create a temporary folder");
        let options = format!("{options} --check-determinism");
        let Some(run) = run_machine(folder.path(), allows_namespaces, &options, &[mode.as_ref()]) else { return };
        assert!(run.log.starts_with(expected) && run.is_deterministic(), "{}{}", run.stdout, run.log);
    }
}

#[test]
fn the_files_of_a_run_are_its_own_and_are_kept_with_it() {
    for allows_namespaces in [true, false] {
        let folder = tempfile::tempdir_in("/tmp").expect("create a temporary folder");
        let (input, name) = (folder.path().join("input"), folder.path().file_name().expect("a name").display());
        fs::write(&input, "readable").expect("write the file");
        let options = "-w echo --node-count 2 --time-limit 1 --check-determinism";
        let Some(run) = run_machine(folder.path(), allows_namespaces, options, &["files".as_ref(), &input]) else {
            return;
        };
        let own = "/tmp/.gloomers/nodes/n0";
        let expected = format!("/tmp/.gloomers/work {own}\nexecuted\n{own} {own} own script socket\n");
        assert!(run.log.starts_with("input readable\n") && run.log.ends_with(&expected), "{}", run.log);
        assert!(run.is_deterministic() && !run.reports("n0 changed"), "{}", run.stdout);

        let kept = folder.path().join("store/echo/latest/files");
        let lines = |path: &str| fs::read_to_string(kept.join(path)).expect(path).lines().count();
        let files = [
            "work/shared".to_owned(),
            format!("tmp/{name}.shared"),
            format!("shm/n0/{name}"),
            format!("shm/n1/{name}"),
        ];
        assert_eq!(files.map(|path| lines(&path)), [2, 2, 1, 1]);
        for leak in [format!("/tmp/{name}.shared"), format!("/dev/shm/{name}"), "/tmp/.gloomers".to_owned()] {
            assert!(!Path::new(&leak).exists(), "{leak}");
        }
    }
}

#[test]
fn each_node_has_its_own_system_v_ipc_or_the_result_says_that_it_has_not() {
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let removes = ["ipc", "remove"].map(Path::new);
    let Some(shared) = run_machine(folder.path(), false, ECHO, &removes) else { return };
    assert!(shared.reports("n0 used System V IPC") && shared.reports(NO_NAMESPACES), "{}", shared.stdout);
    if run_machine(folder.path(), true, ECHO, &removes).is_some_and(|run| run.reports(NO_NAMESPACES)) {
        return skip("System V IPC per node", "namespaces");
    }

    let restart = folder.path().join("restart.toml");
    fs::write(&restart, "[[step]]\nat = '100ms'\ndo = 'kill n0'\n[[step]]\nat = '200ms'\ndo = 'start'")
        .expect("write the file");
    for (option, expected) in [("", "created\nexists\n"), ("--power-loss", "created\ncreated\n")] {
        let options = format!("-w echo --node-count 2 --time-limit 1 --scenario '{}' {option}", restart.display());
        let run = run_machine(folder.path(), true, &options, &removes[..1]).expect("the program ran before");
        let other = fs::read_to_string(folder.path().join("store/echo/latest/node-logs/n1.log")).expect("read the log");
        assert_eq!((&*run.log, &*other), (expected, "created\n"));
    }
}

#[test]
fn a_write_that_connects_two_runs_is_reported() {
    let Some(outside) = shared_folder() else { return };
    let inside = tempfile::tempdir_in("/tmp").expect("create a temporary folder");
    for (folder, expected) in [(&outside, "is not private to this test"), (&inside, "n0 changed")] {
        let file = folder.path().join("state");
        fs::write(&file, "").expect("write the file");
        let Some(run) = run_machine(folder.path(), true, ECHO, &["write".as_ref(), &file]) else { return };
        assert!(run.reports(&format!("{} or opened it", file.display())) && run.reports(expected), "{}", run.stdout);
        let is_changed = fs::metadata(&file).expect("the file exists").len() > 0;
        assert_eq!(is_changed, run.reports("is not private to this test"), "{}", run.stdout);
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the outside program runs in real time")]
fn a_connection_from_outside_makes_a_test_inexact() {
    let Some(folder) = shared_folder() else { return };
    let socket = folder.path().join("socket");
    let run = std::thread::scope(|scope| {
        let test = scope.spawn(|| run_machine(folder.path(), true, ECHO, &["accepts".as_ref(), &socket]));
        while std::os::unix::net::UnixStream::connect(&socket).is_err() && !test.is_finished() {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        fs::write(socket.with_extension("connected"), "").expect("write the file");
        test.join().expect("the test runs")
    });
    let Some(run) = run else { return };
    let expected = "n0 accepted a connection from a process that runs outside virtual time";
    assert!(run.reports(expected) && !run.is_deterministic(), "{}", run.stdout);
}

#[test]
fn file_times_and_free_space_are_simulated() {
    assert_sees("status", ECHO, "age 0 4\nrewritten after 4\nset to 5.0 7.0\nfree GiB 128\n");
}

#[test]
fn a_node_does_not_inherit_the_signal_mask_of_the_tracer() {
    assert_sees("blocked", ECHO, "blocked signals 0\n");
}

#[test]
fn a_node_has_its_own_name_and_interfaces() {
    let expected = "n0 10.0.0.1 n0 [(1, 'lo'), (2, 'eth0')]\n10.0.0.1 127.0.0.1 10.0.0.1\ncapabilities 0 0 0\n";
    assert_sees("identity", ECHO, expected);
}

#[test]
fn proc_shows_only_the_processes_and_sockets_of_the_node() {
    let expected = "processes node child\nthreads node thread\nchild child (sleep) S node\n\
                    sockets 0100007F:1234 0A 0100007F:1234 01 2\n";
    assert_sees("processes", "-w echo --node-count 2 --time-limit 1", expected);
}

#[test]
fn the_mount_table_has_no_numbers_that_depend_on_other_runs() {
    if !binary::can_trace("the mount table") {
        return;
    }
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let node = folder.path().join("node");
    executables::script(&node, r#"cat /proc/self/mountinfo >&2; exec "$1" node echo"#);
    let log = run(&node, 1, ECHO, &[built::binary("gloomers").as_ref()]).log;
    assert!(log.contains(" /proc "), "{log}");
    for (id, mount) in (1..).zip(log.lines()) {
        assert!(mount.starts_with(&format!("{id} ")), "{log}");
        assert!(!mount.contains("upperdir=tmp,") || mount.contains(" 0:1048574 "), "{log}");
    }
}

#[test]
fn a_process_that_has_exited_costs_no_file_descriptors() {
    let Some((folder, node)) = program("machine.py") else { return };
    let mut limited = tools::command("sh");
    limited.args(["-c", r#"ulimit -n 128 && exec "$0" "$@""#]).arg(built::binary("gloomers"));
    let run = run_with(limited, folder.path(), &node, 1, ECHO, &["churns".as_ref()]);
    assert_eq!(run.status, 0, "{}{}", run.stdout, run.log);
}

#[test]
fn a_long_computation_takes_no_time_and_leaves_the_run_exact() {
    let Some((_folder, node)) = program("machine.py") else { return };
    // The tracer first examines a thread after 0.1 s of processor time and interrupts it after 4 s, so compute for
    // about half a second, whatever the speed of the machine.
    let sample = "import time; began = time.process_time(); sum(n * n % 7 for n in range(500_000)); \
                  print(round(500_000 * 0.5 / (time.process_time() - began)))";
    let rounds = tools::probe(&format!("python3 -c '{sample}'")).expect("Python is installed");
    let run = run(&node, 1, &format!("{ECHO} --jitter none"), &["computes", rounds.trim()].map(Path::new));
    assert!(run.is_deterministic() && run.log.ends_with(" 0.0\n"), "{}{}", run.stdout, run.log);
}

fn assert_is_interrupted(mode: &str) {
    let Some((_folder, node)) = program("machine.py") else { return };
    let run = run(&node, 1, ECHO, &[mode.as_ref()]);
    assert!(run.status == 0 && run.reports("a thread that may have been spinning was interrupted"), "{}", run.stdout);
}

#[test]
fn a_thread_that_spins_for_another_is_interrupted() {
    assert_is_interrupted("spins");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn a_thread_that_counts_while_it_spins_is_interrupted_eventually() {
    assert_is_interrupted("counts");
}
