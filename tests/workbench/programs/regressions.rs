//! Tests plans and saved regression tests. `bug_table` takes the common kinds of bug through every command.

use std::fs;
use std::path::Path;

use test_support::binary::{can_trace_python, shell};
use test_support::prose::mentions;
use test_support::run::{Folder, Outcome};

use super::{SOURCES, compile_c};

const SUBJECT: &str = "regression tests";

/// The arguments of a built-in node that gossips far too late.
const LATE: &str = "-- --max-staleness 3600s";

/// Runs a shell command line in which `$SOURCES` is the folder of the test programs. The outcome's `text` starts with
/// that line, so that a failed assertion shows it.
pub(super) fn run(folder: &Path, line: &str) -> Outcome {
    let mut outcome = Outcome::of(shell(folder, line).env("SOURCES", SOURCES));
    outcome.text.insert_str(0, &format!("$ {line}\n"));
    outcome
}

/// Returns the first printed command that starts with `start`.
pub(super) fn printed<'a>(text: &'a str, start: &str) -> &'a str {
    text.lines().map(str::trim).find(|line| line.starts_with(start)).expect(text)
}

#[test]
fn the_test_of_a_race_between_threads_fails_in_other_builds_until_the_fix() {
    let build = |variant: &str| compile_c("bug_and_fix.c", &format!("-D{}", variant.to_uppercase()));
    if !super::can_trace() || build("buggy").is_none() {
        return;
    }
    let program = |variant: &str| format!("--bin '{}'", build(variant).expect("it compiles").display());
    let folder = Folder::new();
    let run = |line: &str| run(folder.path(), line);
    let options = "-w unique-ids --node-count 1 --concurrency 4 --rate 1000 --time-limit 1 --processors 2 --seeds 20";
    let report = run(&format!("gloomers test --quiet --virtual-time --seed 1 {options} {}", program("buggy"))).text;
    let Outcome { status, text, .. } = run(printed(&report, "gloomers regress "));
    assert!(status == 1 && mentions(&text, "more than once"), "{report}{text}");

    assert_eq!(run("mkdir kept && cp store/causes/*/regression.toml kept/bug.toml && rm -r store").status, 0);
    for (variant, expected) in [("buggy", 1..=1), ("logged", 1..=1), ("fixed", 0..=0), ("dead", 1..=2)] {
        let Outcome { status, text, .. } =
            run(&format!("gloomers regress kept --jobs 1 --seed 500000 {}", program(variant)));
        assert!(expected.contains(&status), "{report}{}{text}", run("cat kept/bug.toml").text);
    }
}

#[test]
fn a_plan_that_loses_a_value_fails_whichever_node_is_read_last() {
    if !can_trace_python(SUBJECT) {
        return;
    }
    let folder = Folder::new();
    let plan = r#"step = [
        { at = "1s", do = "lose n1 > n0" },
        { at = "1s", do = 'invoke n1 {"type": "broadcast", "message": 1}' },
    ]"#;
    fs::write(folder.path().join("plan.toml"), plan).expect("a writable folder");
    for seed in 0..8 {
        let line = "gloomers test -w broadcast --virtual-time --node-count 2 --scenario plan.toml --experiments 0";
        let Outcome { status, text, .. } =
            run(folder.path(), &format!("{line} --seed {seed} --bin \"$SOURCES/bug_and_fix.py\" -- lost"));
        assert_eq!(status, 1, "{text}");
    }
}

#[test]
fn a_swarm_keeps_its_tests_in_a_folder_or_a_file_and_each_format_has_their_results() {
    let folder = Folder::new();
    let run = |line: &str| run(folder.path(), line);
    let swarm = "gloomers swarm -w broadcast --node-count 2 --nemesis none --time-limit 3 --jobs 1 --until-failure";
    for corpus in ["kept/", "seeds.txt"] {
        let report = run(&format!("{swarm} --corpus {corpus} {LATE}")).text;
        assert_eq!(run(printed(&report, "gloomers regress ")).status, 1, "{report}");
        let Outcome { status, text, .. } = run(&format!("{swarm} --seeds 1 --no-shrink --corpus {corpus} {LATE}"));
        assert!(status == 1 && printed(&text, "gloomers test ").contains("--scenario"), "{text}");
    }
    let all = "gloomers regress kept seeds.txt --junit all.xml --json-file all.json --markdown-file all.md";
    let Outcome { status, text, .. } = run(&format!("{all} {LATE}"));
    assert!(status == 1 && text.contains("0 passed, 2 failed") && text.contains("seeds.txt, line 2"), "{text}");
    for (file, mark) in [("all.xml", "<failure"), ("all.json", "\"failed\""), ("all.md", "**failed**")] {
        assert_eq!(run(&format!("cat {file}")).text.matches(mark).count(), 2, "{file}");
    }
    let Outcome { status, text, .. } = run(all);
    assert!(status == 0 && text.contains("2 passed, 0 failed"), "{text}");
    assert_eq!(run("mkdir empty && gloomers regress empty").status, 254);
}

#[test]
fn a_fault_in_the_last_step_of_a_plan_is_healed_before_the_fault_free_period() {
    let folder = Folder::new();
    let plan = "step = [{ at = \"1s\", do = \"kill n0\" }]\n[plan]\n";
    fs::write(folder.path().join("plan.toml"), plan).expect("the folder is writable");
    let line = "gloomers test -w echo --virtual-time --seed 1 --node-count 1 --experiments 0 --scenario plan.toml";
    let Outcome { status, text, .. } = run(folder.path(), line);
    assert_eq!(status, 0, "{text}");
}

/// The test that version 0.1.4 saved for `wasm_panic.js`, whose crash it knew as `crashed:exit-1`.
const SAVED_FOR_WASM_PANIC: &str = r#"version = 4

[test]
finding = "n0 crashed after 0.1 s (exit status: 1); it wrote to stderr: Node.js v20.20.2"
repetitions = 2
needs = ["program"]

[options]
workload = "echo"
seed = 1
node-count = 1
jitter = "none"

[plan]

[[step]]
at = "0.1s"
do = 'invoke n0 {"type":"echo","echo":"Please echo 109"}'
"#;

#[test]
fn a_test_that_was_saved_for_the_former_kind_of_a_panic_in_webassembly_fails_until_the_fix() {
    let Some((folder, _)) = super::program("wasm_panic.js") else { return };
    fs::write(folder.join("saved.toml"), SAVED_FOR_WASM_PANIC).expect("write the file");
    let regress =
        |rest: &str| run(&folder, &format!(r#"gloomers regress saved.toml --bin "$SOURCES/wasm_panic.js" {rest}"#));

    let report = regress("").expect_status(1);
    assert!(mentions(&report, "panicked at src/store.rs:114:42: the parent is missing"), "{report}");
    let report = regress("--known crashed:panic@store.rs:114").text;
    assert!(mentions(&report, "0 failed"), "{report}");
    regress("-- fixed").expect_status(0);
}
