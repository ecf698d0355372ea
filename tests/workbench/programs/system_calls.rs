//! Tests the notes about system calls that are not simulated, and `--log-syscalls`.

use std::path::Path;

use test_support::binary;
use test_support::run::Outcome;

use super::{ECHO, EXACT_ECHO, Run, program, run, run_with};

/// Runs a test with `--log-syscalls`, and returns the log of n0 too.
fn run_logged(program: &Path, options: &str, arguments: &[&Path]) -> (Run, String) {
    let (folder, options) = (tempfile::tempdir().expect("create a folder"), format!("{options} --log-syscalls"));
    let run = run_with(binary::command(), folder.path(), program, 1, &options, arguments);
    let log = std::fs::read_to_string(folder.path().join("store/latest/syscalls/n0.log"));
    let log = log.unwrap_or_else(|error| panic!("{error}: {}", run.stdout));
    (run, log)
}

#[test]
fn a_call_that_is_not_simulated_is_noted_unless_the_kernel_rejects_it() {
    let Some(((_folder, calls), (_other, echo))) = program("unusual_calls.c").zip(program("node_echo.c")) else {
        return;
    };
    let run = run(&calls, 1, ECHO, &[&echo]);
    assert!(
        run.log.contains("madvise: 0\n") && run.log.contains(&format!("unknown: {}\n", libc::ENOSYS)),
        "{}",
        run.log
    );
    assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
    for call in ["madvise", "system call 999"] {
        assert!(run.reports(&format!("n0 made a system call that is not simulated ({call})")), "{}", run.stdout);
    }
    assert!(!run.reports("chroot"), "{}", run.stdout);
}

#[test]
fn the_log_has_trapped_and_untrapped_calls_with_their_arguments_results_and_times() {
    let Some(((_folder, calls), (_other, echo))) = program("unusual_calls.c").zip(program("node_echo.c")) else {
        return;
    };
    let (_, log) = run_logged(&calls, EXACT_ECHO, &[&echo]);
    let time_of = |text: &str| {
        let line = log.lines().find(|line| line.contains(text)).unwrap_or_else(|| panic!("no {text} in {log}"));
        line.split_whitespace().next().expect("a line starts with a time")
    };
    let at_start =
        [r#"memfd_create("pages", 0) = 3"#, "lseek(3, 7, 0) = 7", "syscall_999(", r#""no\nfile", O_WRONLY|O_APPEND"#];
    assert_eq!(at_start.map(time_of), ["-2.000000"; 4], "the history begins after the sleep");
    assert_eq!([") = 0 <2.000000>", "execve(", r#"read(0, "{\""#].map(time_of), ["0.000000"; 3]);
    assert!(log.contains(") = -1 ENOENT\n") && log.ends_with('\n') && log.contains(") = ?"), "{log}");
}

#[test]
fn logging_does_not_change_a_run() {
    let Some((_folder, echo)) = program("node_echo.c") else { return };
    let faults = "-w broadcast --node-count 2 --rate 50 --time-limit 3 --nemesis kill,pause --nemesis-interval 0.5 \
                  --experiments 0 --processors 2";
    let exact = format!("{EXACT_ECHO} --init-timeout 60");
    for (name, options, arguments) in [("calls.c", &*exact, &[&*echo][..]), ("node.go", faults, &[])] {
        let Some((_folder, node)) = program(name) else { continue };
        let (plain, (logged, _)) = (run(&node, 1, options, arguments), run_logged(&node, options, arguments));
        assert!(!plain.history.is_empty(), "{}", plain.stdout);
        assert_eq!((logged.history, logged.log, logged.results), (plain.history, plain.log, plain.results), "{name}");
    }
}

#[test]
fn the_log_needs_a_program_in_virtual_time() {
    for (options, error) in [(&[][..], "requires --virtual-time"), (&["--virtual-time"], "needs a program")] {
        let mut gloomers = binary::command();
        let outcome = Outcome::of(gloomers.args(["test", "-w", "echo", "--log-syscalls"]).args(options));
        assert!(outcome.status == 254 && outcome.stdout.contains(error), "{outcome:?}");
    }
}
