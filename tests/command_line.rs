//! The command line of `gloomers`: its output and exit codes.

mod action;
pub(crate) mod cause;
mod check;
mod earlier;
mod scenario;
mod schema;
mod swarm;
mod test;
mod text;

use std::path::Path;
use std::process::Command;

use gossip_gloomers::simulation::Workload;

/// Runs the command in a folder; returns its exit status and what it printed, stdout and stderr.
fn gloomers(folder: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_gloomers"));
    let output = command.args(arguments).current_dir(folder).output().expect("it starts");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}

/// Writes an executable shell script.
fn script(path: &Path, lines: &str) {
    // A child process writes it: a file that this process has open while another test forks could not be executed.
    let write = "printf '#!/bin/sh\\n%s\\n' \"$2\" >\"$1\" && chmod +x \"$1\"";
    assert!(Command::new("sh").args(["-c", write, "sh"]).arg(path).arg(lines).status().expect("a shell").success());
}

/// As [`gloomers`], and asserts that it writes no files.
fn without_files(line: &str) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let output = gloomers(folder.path(), &line.split_whitespace().collect::<Vec<_>>());
    assert_eq!(std::fs::read_dir(folder.path()).expect("a folder").count(), 0, "{line}: nothing was started");
    output
}

#[test]
fn every_command_rejects_a_typographic_dash_by_name() {
    for line in
        ["test", "check", "analyze", "explain", "challenges", "swarm", "node echo", "tset", "man", "completions"]
    {
        let (status, text) = without_files(&format!("{line} \u{2013}-nemesis partition"));
        assert_eq!(status, Some(254), "{line}: {text}");
        let named = text.contains("\"\u{2013}-nemesis\"") && text.contains("U+2013") && text.contains("\"--nemesis\"");
        assert!(named, "{line}: {text}");
    }
}

#[test]
fn bad_command_lines_exit_with_254_before_anything_starts() {
    for line in [
        "",
        "tset",
        "test",
        "test --ratee 5",
        "test -w ecko",
        "test -w echo --consistency-models read-comitted",
        "test -w echo --latency-dist uniform",
        "test -w echo --nodes c0,c1",
        "check",
        "check /nonexistent/history.edn -w echo",
        "check / -w echo",
        "explain /nonexistent",
        "explain --value 4 --op 3",
        "swarm -w ecko",
        "challenges --reel",
        "challenges --seed x",
        "node",
        "node ecko",
    ] {
        let (status, text) = without_files(line);
        assert!(status == Some(254) && !text.is_empty(), "gloomers {line}: {status:?}, {text}");
    }
}

#[test]
fn help_and_version_exit_with_0() {
    for line in ["--help", "-h", "help", "--version", "-V", "help swarm"] {
        assert_eq!(without_files(line).0, Some(0), "{line}");
    }
    assert_eq!(help("analyze"), help("check"));
}

/// What a command prints with `--help`.
fn help(command: &str) -> String {
    let (status, text) = without_files(&format!("{command} --help"));
    assert!(status == Some(0) && text.contains("Usage: gloomers "), "{command}: {text}");
    text
}

/// `GOLDEN=write cargo test --test workbench command_line` writes the page anew.
#[test]
fn the_book_has_the_options_of_every_command() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/options.md");
    let commands = ["test", "explain", "check", "challenges", "swarm", "swarm merge", "node", "completions", "man"];
    let sections = commands.map(|command| format!("\n## gloomers {command}\n\n```text\n{}```\n", help(command)));
    let page = format!("# Options\n\nWhat `--help` prints for each command.\n{}", sections.concat());
    if std::env::var_os("GOLDEN").is_some_and(|value| value == "write") {
        std::fs::write(path, &page).expect("writable");
    }
    assert!(std::fs::read_to_string(path).is_ok_and(|text| text == page), "{path} is out of date: GOLDEN=write");
}

#[test]
fn checking_a_stored_history_gives_the_verdict_of_its_run_unless_nothing_succeeded() {
    let hostile = "--nemesis partition,kill,pause --nemesis-interval 2";
    for workload in Workload::ALL.map(Workload::name) {
        let folder = tempfile::tempdir().expect("a folder");
        let line = format!(
            "test -w {workload} --virtual-time --seed 5 --node-count 3 --concurrency 2n --time-limit 10 --rate 20 \
             {hostile}"
        );
        let (ran, text) = gloomers(folder.path(), &line.split_whitespace().collect::<Vec<_>>());
        let (checked, again) = gloomers(folder.path(), &["check", "store/latest", "-w", workload]);
        let expected = if text.contains(" 0 ok, ") { Some(2) } else { ran };
        assert!(checked == expected && matches!(ran, Some(0..=2)), "gloomers {line}:\n{text}\n{again}");
    }
}

#[test]
fn a_broadcast_that_loses_nothing_is_explained_by_its_slowest_value() {
    let folder = tempfile::tempdir().expect("a folder");
    let line = "test -w broadcast --virtual-time --seed 1 --node-count 5 --time-limit 3 --rate 20 --latency 100";
    let (status, text) = gloomers(folder.path(), &line.split_whitespace().collect::<Vec<_>>());
    assert_eq!(status, Some(0), "{text}");
    let (_, explained) = gloomers(folder.path(), &["explain", "--json"]);
    let cost = &serde_json::from_str::<serde_json::Value>(&explained).expect("JSON")[0];
    assert_eq!(cost["anomaly"], "cost", "{explained}");
    assert_eq!([0, 1].map(|step| &cost["steps"][step]["fact"]["type"]), ["last-arrival", "messages-per-operation"]);
}

#[test]
fn a_test_that_could_not_begin_is_explained_by_its_error() {
    let folder = tempfile::tempdir().expect("a folder");
    let explain = || gloomers(folder.path(), &["explain"]).1;
    for is_first in [true, false] {
        // It ends before it answers anything.
        let (status, text) =
            gloomers(folder.path(), &["test", "-w", "echo", "--time-limit", "1", "--bin", "/bin/true"]);
        assert_eq!(status, Some(255), "{text}");
        let error = text.lines().find_map(|line| line.strip_prefix("The test could not be run: ")).expect("an error");
        let explained = explain();
        assert!(explained.starts_with("store/echo/") && explained.contains(error), "{is_first}: {explained}");
        let (status, text) = gloomers(folder.path(), &["test", "-w", "echo", "--time-limit", "1", "--virtual-time"]);
        assert_eq!(status, Some(0), "{text}");
        let expected = "tested          built-in echo node (no --bin)\nThere is nothing to explain in store/echo/2";
        assert!(explain().starts_with(expected), "{}", explain());
    }
}
