//! Tests the layout of piped output: prose is wrapped, commands are not, and the most important part comes first.

use std::fs;
use std::path::Path;

use test_support::run::Folder;
use test_support::{binary, built};

use super::{mentions, script};

/// Maximum width of a line of prose, in characters.
const MAX_COLUMNS: usize = 120;

/// An invalid test. Both its finding and the command that reproduces it are longer than [`MAX_COLUMNS`].
const INVALID: &str = "test -w lin-kv --node-count 3 --concurrency 2n --rate 30 --time-limit 10 --nemesis kill,pause \
                       --nemesis-interval 1 --durable=false --virtual-time --seed 10";

/// Runs `gloomers`, asserts that it exits with `status` and that its prose is wrapped, and returns its output.
#[track_caller]
fn run(folder: &Folder, line: &str, status: i32) -> String {
    let output = folder.run(line).expect_status(status);
    let is_too_long = |line: &&str| !is_command(line) && !is_trace_row(line) && line.chars().count() > MAX_COLUMNS;
    assert_eq!(output.lines().find(is_too_long), None, "gloomers {line}:\n{output}");
    output
}

/// A trace is verbatim, so its rows are not wrapped. Each starts with a time that has four decimals.
fn is_trace_row(line: &str) -> bool {
    line.split_once(" s  ").and_then(|(time, _)| time.split_once('.')).is_some_and(|(_, decimals)| decimals.len() == 4)
}

fn is_command(line: &str) -> bool {
    line.trim_start().starts_with("gloomers test ")
}

/// Returns the arguments of each `gloomers test` command in `output`.
fn commands(output: &str) -> Vec<&str> {
    output.lines().filter_map(|line| line.trim_start().strip_prefix("gloomers ").filter(|_| is_command(line))).collect()
}

/// Asserts that each of `prefixes` starts a line of `output`, and that they first appear in the given order.
#[track_caller]
fn assert_order(output: &str, prefixes: &[&str]) {
    let indices = prefixes.iter().map(|prefix| output.lines().position(|line| line.trim_start().starts_with(prefix)));
    let indices: Vec<_> = indices.collect();
    assert!(indices.iter().all(Option::is_some) && indices.is_sorted(), "{prefixes:?} at {indices:?}:\n{output}");
}

/// Writes an echo node that replies to `init` and then crashes with a long error message.
fn write_crashing_node(path: &Path) {
    let gloomers = built::binary("gloomers");
    let (gloomers, error) = (gloomers.display(), "the index is out of range, ".repeat(6));
    script(path, &format!("read init; echo \"$init\" | '{gloomers}' node echo; read _; echo '{error}' >&2; exit 3"));
}

#[test]
fn a_failed_test_prints_the_figures_then_the_verdict_then_the_command() {
    let folder = Folder::new();
    let figures = ["main phase ", "operations ", "server messages "];
    for (line, finding) in [
        (INVALID, "stats check: "),
        (&format!("{INVALID} --experiments 0"), "stats check: "),
        (
            "test -w broadcast --virtual-time --seed 3 --node-count 5 --rate 20 --time-limit 10 --latency 50 \
             --nemesis kill,partition --nemesis-interval 2 --durable=false",
            "workload check: ",
        ),
    ] {
        let output = run(&folder, line, 1);
        let rest = ["verdict ", finding, "To reproduce the failure", "gloomers test ", "report ", "Analysis invalid!"];
        assert_order(&output, &[&figures[..], &rest].concat());
        if !line.contains("--experiments 0") {
            assert_order(&output, &[finding, "cause: ", "gloomers test "]);
        }
    }
}

#[test]
fn test_and_explain_print_a_long_command_on_one_line() {
    let folder = Folder::new();
    let outputs = [run(&folder, INVALID, 1), run(&folder, "explain", 0)];
    let results = fs::read(folder.path().join("store/latest/results.json")).expect("results");
    let results: serde_json::Value = serde_json::from_slice(&results).expect("JSON");
    let stored = results["gloomers"]["cause"]["command"].as_str().expect("a command");
    assert!(stored.len() > MAX_COLUMNS, "the command is too short to be wrapped: {stored}");
    for output in outputs {
        assert_eq!(output.lines().filter(|line| is_command(line)).collect::<Vec<_>>(), [stored], "{output}");
    }
}

#[test]
fn check_and_explain_wrap_their_prose() {
    let folder = Folder::new();
    run(&folder, &format!("{INVALID} --experiments 0"), 1);
    let output = run(&folder, "check store/latest -w lin-kv", 1);
    assert_order(&output, &["operations ", "verdict ", "stats check: ", "unsuccessful: "]);
    run(&folder, "check store/latest -w kafka", 254);
    for line in ["explain", "explain --op 69", "explain --node n1"] {
        run(&folder, line, 0);
    }

    // These nodes gossip only once an hour, so their replicas differ, which only a strict check counts.
    let registers = "-w txn-rw-register --consistency-models read-uncommitted --node-count 2 --rate 20 --time-limit 2";
    run(&folder, &format!("test {registers} --virtual-time --seed 1 -- --max-staleness 3600s"), 0);
    let output = run(&folder, "check store/latest --strict", 1);
    assert_order(&output, &["verdict ", "run check: as recorded by the run's converged check: "]);
}

#[test]
fn a_crash_report_is_wrapped() {
    let folder = Folder::new();
    write_crashing_node(&folder.path().join("echo"));
    for (line, status) in [
        ("test -w echo --seed 1 --node-count 1 --time-limit 2 --rate 20 --init-timeout 120 --bin ./echo", 255),
        ("explain", 0),
        ("challenges --only 1 --real --bin-dir .", 255),
    ] {
        let output = run(&folder, line, status);
        assert!(mentions(&output, "the index is out of range"), "{line}: {output}");
    }
}

#[test]
fn a_crash_is_printed_before_the_command_that_checks_its_fix() {
    if !binary::can_trace("a crash in virtual time") {
        return;
    }
    let folder = Folder::new();
    write_crashing_node(&folder.path().join("echo"));
    let line = "test -w echo --quiet --virtual-time --seed 1 --node-count 2 --time-limit 2 --bin ./echo";
    let output = run(&folder, line, 255);
    assert_order(&output, &["verdict ", "gloomers test ", "results ", "crashed: ", "gloomers regress ", "report "]);
    let replay = run(&folder, &format!("{} --quiet --experiments 0", commands(&output)[0]), 255);
    assert!(mentions(&replay, "the index is out of range"), "{replay}");
}

#[test]
fn a_swarm_wraps_its_findings_but_not_its_commands() {
    let folder = Folder::new();
    let line = "swarm -w broadcast --jobs 2 --quiet --time-limit 2 --node-count 2-3 --seeds 3 --json-file report.json \
                -- --max-staleness 3600s";
    for output in [run(&folder, line, 1), run(&folder, "swarm merge report.json", 1)] {
        assert_order(&output, &["seed 1 ", "gloomers test ", "operations ", "failures "]);
        let commands = commands(&output);
        assert!(commands.iter().any(|command| command.len() > MAX_COLUMNS), "{output}");
        // The node's arguments come last, so a wrapped command would not end with them.
        assert!(commands.iter().all(|command| command.ends_with(" -- --max-staleness 3600s")), "{output}");
        run(&folder, &commands[0].replace(" -- ", " --experiments 0 -- "), 1);
    }
}

#[test]
fn challenges_wraps_its_prose() {
    let folder = Folder::new();
    run(&folder, "challenges --only 1,3a,3b,4,5a,6a", 0);
    fs::create_dir(folder.path().join("programs")).expect("the folder is writable");
    for index in 0..10 {
        script(&folder.path().join(format!("programs/unrelated-program-{index}")), "exit 0");
    }
    run(&folder, "challenges --only 1 --bin-dir programs", 254);
}

#[test]
fn usage_errors_are_wrapped() {
    let folder = Folder::new();
    for line in [
        "test",
        "test -w ecko",
        "test -w echo --consistency-models serialisable",
        "test -w echo --nemesis earthquake",
        "test -w echo --ratee 5",
        "check history.edn -w ecko",
        "explain /nonexistent",
        "swarm -w ecko",
        "swarm -w echo --shard auto/4",
        "challenges --only 9z",
        "node ecko",
    ] {
        run(&folder, line, 254);
    }
}

#[test]
fn help_is_wrapped() {
    let folder = Folder::new();
    for command in ["", "test", "check", "explain", "challenges", "swarm", "swarm merge", "node", "completions", "man"]
    {
        run(&folder, &format!("{command} --help"), 0);
    }
}
