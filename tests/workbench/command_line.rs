//! Tests the output and exit codes of the `gloomers` binary.

mod action;
pub(crate) mod cause;
mod challenge;
mod check;
mod checker;
mod completion;
mod configuration;
mod earlier;
mod faults;
mod help;
mod layout;
mod options_page;
mod overwrites;
mod scenario;
pub(crate) mod schema;
mod shared_options;
pub(crate) mod stopping;
mod swarm;
mod test;
mod text;

use gossip_gloomers::simulation::Workload;
use test_support::executables::script;
use test_support::prose::mentions;
use test_support::run::{Folder, Outcome};

/// Counts the messages in `output`. An indented line continues the previous message.
fn count_messages(output: &str) -> usize {
    output.lines().filter(|line| !line.starts_with(' ')).count()
}

/// Runs `gloomers` in an empty folder and asserts that it creates no files.
fn without_files(line: &str) -> Outcome {
    let folder = Folder::new();
    let output = folder.run(line);
    assert_eq!(std::fs::read_dir(folder.path()).expect("a folder").count(), 0, "{line}: no files should be created");
    output
}

#[test]
fn every_command_rejects_and_names_a_typographic_dash() {
    for line in
        ["test", "check", "analyze", "explain", "challenges", "swarm", "node echo", "tset", "man", "completions"]
    {
        let Outcome { status, text, .. } = without_files(&format!("{line} \u{2013}-nemesis partition"));
        assert_eq!(status, 254, "{line}: {text}");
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
        let Outcome { status, text, .. } = without_files(line);
        assert!(status == 254 && !text.is_empty(), "gloomers {line}: {status}, {text}");
    }
}

#[test]
fn help_and_version_exit_with_0() {
    for line in ["--help", "-h", "help", "--version", "-V", "help swarm"] {
        assert_eq!(without_files(line).status, 0, "{line}");
    }
    assert_eq!(help("analyze"), help("check"));
}

#[test]
fn the_help_of_node_lists_only_workloads_that_have_a_node() {
    let text = help("node");
    assert!(text.contains("lin-kv") && !text.contains("mutex"), "{text}");
}

/// Returns the output of `gloomers COMMAND --help`.
fn help(command: &str) -> String {
    let Outcome { status, text, .. } = without_files(&format!("{command} --help"));
    assert!(status == 0 && text.contains("Usage: gloomers "), "{command}: {text}");
    text
}

#[test]
fn checking_a_stored_history_gives_the_original_verdict() {
    let faults = "--nemesis partition,kill,pause --nemesis-interval 2";
    for workload in Workload::ALL.map(Workload::name) {
        let folder = Folder::new();
        let line = format!(
            "test -w {workload} --virtual-time --seed 5 --node-count 3 --concurrency 2n --time-limit 10 --rate 20 \
             {faults}"
        );
        let Outcome { status: test_status, text, .. } = folder.run(&line);
        let Outcome { status: check_status, text: check_output, .. } =
            folder.run_args(&["check", "store/latest", "-w", workload]);
        assert!(check_status == test_status && matches!(test_status, 0..=2), "{line}:\n{text}\n{check_output}");
    }
}

#[test]
fn explain_shows_the_slowest_value_of_a_valid_broadcast_run() {
    let folder = Folder::new();
    let line = "test -w broadcast --virtual-time --seed 1 --node-count 5 --time-limit 3 --rate 20 --latency 100";
    let Outcome { status, text, .. } = folder.run(line);
    assert_eq!(status, 0, "{text}");
    let explained = folder.run("explain --json").text;
    let cost = &serde_json::from_str::<serde_json::Value>(&explained).expect("JSON")[0];
    assert_eq!(cost["anomaly"], "cost", "{explained}");
    assert_eq!([0, 1].map(|step| &cost["steps"][step]["fact"]["type"]), ["last-arrival", "messages-per-operation"]);
}

#[test]
fn explain_shows_the_error_of_a_test_that_could_not_start() {
    let folder = Folder::new();
    let explain = || folder.run("explain").text;
    for is_first in [true, false] {
        // The shell exits without replying to `init`.
        let Outcome { status, text, .. } = folder.run("test -w echo --time-limit 1 --bin /bin/sh -- -c exit");
        assert_eq!(status, 255, "{text}");
        let error = text.lines().find_map(|line| line.strip_prefix("The test could not be run: ")).expect("an error");
        let explained = explain();
        assert!(explained.starts_with("store/echo/") && mentions(&explained, error), "{is_first}: {explained}");
        let Outcome { status, text, .. } = folder.run("test -w echo --time-limit 1 --virtual-time");
        assert_eq!(status, 0, "{text}");
        let expected = "tested          built-in echo node (no --bin)\nThere is nothing to explain in store/echo/2";
        assert!(explain().starts_with(expected), "{}", explain());
    }
}

#[test]
fn every_command_refuses_an_endless_file() {
    for (line, limit) in [
        ("check /dev/zero -w echo", "512 MiB"),
        ("test -w echo --scenario /dev/zero", "256 MiB"),
        ("test -w echo --nodes-file /dev/zero", "256 MiB"),
        ("swarm -w echo --corpus /dev/zero", "256 MiB"),
        ("test --config /dev/zero", "1 MiB"),
        ("swarm merge /dev/zero", "256 MiB"),
        ("challenges --manifest /dev/zero", "256 MiB"),
    ] {
        let Outcome { status, text, .. } = without_files(line);
        assert!(status == 254 && mentions(&text, limit), "{line}: {status}, {text}");
    }
}

#[test]
fn a_large_invalid_file_gets_a_short_refusal() {
    let folder = Folder::new();
    let (config, corpus, word) = ("test -w echo --config file", "swarm -w echo --corpus file", "k".repeat(20_000));
    let keys: Vec<_> = (0..1_000).map(|key| format!("k{key} = 1")).collect();
    for (line, file, reason) in [
        (config, format!("{} = 1", &word[..100]), "unknown key"),
        (config, format!("{word} = 1"), "longer than 100 characters"),
        (config, format!("rate = '{word}'"), "--rate"),
        (config, keys.join("\n"), "line 20:"),
        (corpus, format!("{word} 1"), "expected a workload"),
        (corpus, format!(r#"echo 1 {{"options": "{word}"}}"#), "expected a map"),
        (corpus, r#"echo 1 {"options": {}, "plan": ""}"#.to_owned(), "has no steps"),
    ] {
        std::fs::write(folder.path().join("file"), file).expect("the folder is writable");
        let Outcome { status, text, .. } = folder.run(line);
        assert!(status == 254 && mentions(&text, reason) && text.len() < 2_000, "{reason}: {text}");
    }
}
