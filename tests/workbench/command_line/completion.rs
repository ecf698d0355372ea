//! Tests the phases after a verdict: the result files come first, and only the smallest test is replayed.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use test_support::binary;
use test_support::binary::can_trace_python;
use test_support::run::Folder;

use super::{mentions, script};

const NODE: &str = concat!(env!("REPOSITORY"), "/tests/explain/programs/broadcast_local.py");
const TEST: &str = "test -w broadcast --node-count 2 --rate 20 --time-limit 2 --virtual-time --seed 1 --strict \
                    --json-file out.json --junit out.xml --markdown-file out.md";

fn arguments(more: &str) -> Vec<&str> {
    TEST.split(' ').chain(more.split_whitespace()).chain(["--bin", NODE]).collect()
}

fn assert_has_each_result_once(folder: &Folder) {
    for name in ["store/latest/results.json", "out.json"] {
        assert_eq!(serde_json::from_str::<serde_json::Value>(&folder.read(name)).expect(name)["valid"], false);
    }
    assert!(folder.read("store/latest/report.html").ends_with("</html>\n"));
    assert_eq!(folder.read("out.md").matches("### ").count(), 1);
}

fn assert_is_explained_once(printed: &str) {
    assert!(mentions(printed, "was acknowledged but is missing") && !mentions(printed, "deterministic"), "{printed}");
    assert_eq!(printed.matches("To reproduce the failure").count(), 1, "{printed}");
}

#[test]
fn only_the_minimal_test_is_replayed_and_its_report_replaces_the_first_one() {
    if !can_trace_python("the phases after a verdict") {
        return;
    }
    let folder = Folder::new();
    fs::write(folder.join("out.md"), "An earlier step.\n").expect("written");
    assert_eq!(folder.run_args(&arguments("")).status, 1);
    assert_has_each_result_once(&folder);
    assert!(folder.read("out.md").starts_with("An earlier step.\n"));
    for name in ["store/latest/results.json", "out.json", "out.xml", "out.md"] {
        assert!(folder.read(name).contains("invoke n"), "{name} lacks the plan");
    }
    let has_lines = |run| folder.join(run).join("source-lines.json").exists();
    assert_eq!(["store/latest", "store/latest/minimal"].map(has_lines), [false, true]);
}

#[test]
fn a_forced_exit_right_after_the_verdict_leaves_the_results_and_prints_an_explanation() {
    if !can_trace_python("a signal after the verdict") {
        return;
    }
    let folder = Folder::new();
    // Nobody reads this FIFO, so the test never gets to print its report itself.
    assert!(Command::new("mkfifo").arg(folder.path().join("out.xml")).status().expect("mkfifo runs").success());
    let mut command = binary::command();
    command.args(arguments("--experiments 0")).current_dir(&folder).env("GLOOMERS_GRACE_PERIOD", "0");
    let mut test = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("gloomers starts");
    let mut lines = BufReader::new(test.stdout.take().expect("stdout is piped")).lines().map_while(Result::ok);
    lines.find(|line| line.starts_with("verdict"));
    kill_process(Pid::from_child(&test), Signal::TERM).expect("gloomers is running");
    let printed = lines.collect::<Vec<_>>().join("\n");
    assert_eq!(test.wait().expect("a child").code(), Some(130));
    assert_is_explained_once(&printed);
    assert_has_each_result_once(&folder);
}

#[test]
fn a_long_search_starts_with_the_results_saved_and_shows_the_finding_until_ctrl_c() {
    if !can_trace_python("a signal during the search") {
        return;
    }
    let folder = Folder::new();
    // The checker holds up the search, but not the test itself.
    script(&folder.path().join("checker"), r#"[ -e out.json ] && exec sleep 600; echo '{"valid":true}'"#);
    let mut command = binary::command();
    command.args(arguments("--checker checker --check-timeout 600")).current_dir(&folder);
    command.env("GLOOMERS_PROGRESS_DELAY", "0").stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut test = command.spawn().expect("gloomers starts");
    let mut progress = BufReader::new(test.stderr.take().expect("stderr is piped")).lines().map_while(Result::ok);
    let shows_finding = progress.any(|line| line.starts_with("lost: "));
    let has_files = ["out.xml", "store/latest/report.html"].map(|name| folder.path().join(name).exists());
    kill_process(Pid::from_child(&test), Signal::INT).expect("gloomers is running");
    let output = test.wait_with_output().expect("a child");
    assert_eq!((shows_finding, has_files, output.status.code()), (true, [true; 2], Some(130)));
    assert_is_explained_once(&String::from_utf8_lossy(&output.stdout));
    assert_has_each_result_once(&folder);
}
