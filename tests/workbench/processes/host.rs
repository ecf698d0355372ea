//! Tests problems on the host: files that cannot be executed, full disks, and a closed stdout.

use std::fs::{self, OpenOptions};
use std::process::Stdio;
use std::thread;

use serde_json::json;
use test_support::patience::with_slack;
use test_support::prose::mentions;
use test_support::run::Folder;
use test_support::{binary, built, executables};

use super::run::{Run, gloomers, gloomers_on_broken, time_limit};

const ECHO: &str = "-w echo --node-count 1 --rate 100";
const IDS: &str = "-w unique-ids --node-count 1 --rate 100";
const VIRTUAL: &str = "-w echo --virtual-time --node-count 1 --rate 20";

#[test]
fn a_file_without_a_shebang_is_run_as_a_shell_script() {
    let attempt = |slack| {
        let folder = Folder::new();
        executables::write(
            &folder.path().join("node"),
            format!("exec '{}' \"$1\"\n", built::example("broken_node").display()),
        );
        Run::finish(gloomers(&folder, &format!("{ECHO} {} --bin ./node -- none", time_limit(1, slack))), folder)
    };
    with_slack(attempt, Run::has_enough_operations).assert_verdict(true, 0);
}

#[test]
fn a_file_that_cannot_be_executed_ends_the_test_before_it_starts() {
    for (name, expected) in [
        ("none", "./none cannot be executed: no such file; "),
        ("folder", "./folder cannot be executed: it is a folder; "),
        ("plain", "./plain cannot be executed: it is not executable; run chmod +x ./plain"),
        ("lost", "./lost cannot be executed: its #! line names /no/python, which does not exist; "),
    ] {
        let folder = Folder::new();
        fs::create_dir(folder.path().join("folder")).expect("create the folder");
        fs::write(folder.path().join("plain"), "#!/bin/sh\n").expect("write the file");
        executables::write(&folder.path().join("lost"), "#!/no/python\n");
        let mut command = gloomers(&folder, ECHO);
        command.arg("--bin").arg(format!("./{name}"));
        let run = Run::finish(command, folder);
        run.assert_no_verdict();
        assert!(run.reports(expected), "{}", run.stdout);
        assert_eq!(run.file("node-logs/n0.log"), None);
    }
}

/// Asserts that a test keeps its files and its exit status when writes to `stdout` fail.
fn assert_survives(options: &str, stdout: fn() -> Stdio, continues_on_stderr: bool, status: i32) {
    let attempt = |slack| {
        let folder = Folder::new();
        let mut command = gloomers_on_broken(&folder, "repeats-ids", &format!("{options} {}", time_limit(1, slack)));
        command.stdout(stdout());
        Run::finish(command, folder)
    };
    let run = with_slack(attempt, Run::has_enough_operations);
    assert_eq!(run.status, status, "{}", run.stderr);
    for words in ["Cannot write to stdout (", "verdict         "] {
        assert_eq!(run.stderr.contains(words), continues_on_stderr, "{}", run.stderr);
    }
    assert!(run.file("report.html").is_some());
    assert_eq!(run.result("/gloomers/muted"), json!([]), "the results must still be stored");
}

/// Returns a pipe whose read end is closed.
fn closed() -> Stdio {
    let (_, writer) = std::io::pipe().expect("create a pipe");
    writer.into()
}

#[test]
fn a_stdout_that_cannot_be_written_does_not_affect_the_verdict() {
    let full: fn() -> Stdio = || OpenOptions::new().write(true).open("/dev/full").expect("open /dev/full").into();
    thread::scope(|scope| {
        scope.spawn(|| assert_survives(ECHO, closed, false, 0));
        scope.spawn(|| assert_survives(IDS, closed, false, 1));
        if cfg!(target_os = "linux") {
            scope.spawn(move || assert_survives(ECHO, full, true, 0));
        }
    });
}

#[test]
fn a_store_that_cannot_be_created_does_not_affect_the_verdict() {
    for options in [ECHO, VIRTUAL] {
        let attempt = |slack| {
            let folder = Folder::new();
            fs::write(folder.path().join("store"), "not a folder").expect("write the file");
            let options = format!("{options} {}", time_limit(1, slack));
            Run::finish(gloomers(&folder, &options), folder)
        };
        let run = with_slack(attempt, |run| !run.reports("operations 0 "));
        assert_eq!(run.status, 0, "{}{}", run.stdout, run.stderr);
        assert!(run.reports("verdict         valid"), "{}", run.stdout);
        let missing = "missing no files were saved: cannot create store/echo: ";
        assert!(run.reports(missing) && run.stderr.contains("no files were saved: "), "{}", run.stdout);
    }
}

#[test]
fn a_file_that_is_too_large_for_the_disk_does_not_affect_the_verdict() {
    let folder = Folder::new();
    // The limit, in 512-byte blocks, is large enough for every file except the report.
    let script = format!("ulimit -f 32; exec gloomers test {VIRTUAL} --time-limit 1");
    let mut command = binary::shell(folder.path(), &script);
    command.stdout(Stdio::piped());
    let run = Run::finish(command, folder);
    run.assert_verdict(true, 0);
    let mut missing = run.stdout.split("\nmissing         cannot write ").skip(1);
    assert!(missing.any(|row| mentions(row, "report.html: File too large")), "{}", run.stdout);
    assert!(
        run.file("report.html").is_none() && run.file("history.edn").is_some(),
        "only the partially written file must be removed"
    );
}
