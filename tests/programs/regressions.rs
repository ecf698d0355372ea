//! Takes pairs of a buggy and a fixed program from the first failure to a regression test, as a user would.

use std::fs;
use std::path::Path;

use gossip_gloomers::nodes::{Broadcast, Echo};
use gossip_gloomers::simulation::Simulation;
use tempfile::TempDir;

use super::{SOURCES, compile_c};
use crate::binary::{can_trace_python, shell};
use crate::prose::mentions;

const SUBJECT: &str = "regression tests";

/// The arguments of a built-in node that gossips far too late.
const LATE: &str = "-- --max-staleness 3600s";

fn run(folder: &Path, line: &str) -> (i32, String) {
    let output = shell(folder, line).env("SOURCES", SOURCES).output().expect("the shell runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().expect("no signal ends gloomers"), format!("$ {line}\n{text}"))
}

/// Returns the first printed command that starts with `start`.
fn printed<'a>(text: &'a str, start: &str) -> &'a str {
    text.lines().map(str::trim).find(|line| line.starts_with(start)).expect(text)
}

/// Finds a bug, keeps its test as `kept/bug.toml`, and runs that against each variant of the program.
fn assert_loop(options: &str, finding: &str, program: impl Fn(&str) -> String) -> TempDir {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let run = |line: &str| run(folder.path(), line);
    let (_, report) = run(&format!("gloomers test --quiet --virtual-time --seed 1 {options} {}", program("buggy")));
    let (status, text) = run(printed(&report, "gloomers regress "));
    assert!(status == 1 && mentions(&text, finding), "{report}{text}");
    let (status, text) = run(&printed(&text, "gloomers test ").replacen(" test ", " test --experiments 0 ", 1));
    assert!(status != 0 && status != 254, "{text}");

    assert_eq!(run("mkdir kept && cp store/causes/*/regression.toml kept/bug.toml && rm -r store").0, 0);
    for (environment, seed, variant, expected) in [
        ("", "--seed 500000", "buggy", 1..=1),
        ("RUST_BACKTRACE=full PYTHONHASHSEED=7 TZ=Asia/Tokyo", "", "buggy", 1..=1),
        ("", "--seed 600000", "logged", 1..=1),
        ("", "", "fixed", 0..=0),
        ("", "", "dead", 1..=2),
    ] {
        let (status, text) = run(&format!("{environment} gloomers regress kept --jobs 1 {seed} {}", program(variant)));
        assert!(expected.contains(&status), "{report}{}{text}", run("cat kept/bug.toml").1);
    }
    folder
}

fn python(arguments: &str) -> String {
    format!("--bin \"$SOURCES/bug_and_fix.py\" -- {arguments}")
}

fn assert_python_loop(bug: &str, options: &str, finding: &str) -> Option<TempDir> {
    can_trace_python(SUBJECT).then(|| assert_loop(options, finding, |variant| python(&format!("{bug} {variant}"))))
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_test_of_a_lost_value_survives_a_renamed_message_and_runs_in_the_test_kit() {
    let options = "-w broadcast --node-count 2 --rate 10 --time-limit 6 --nemesis partition --nemesis-interval 1";
    let Some(folder) = assert_python_loop("lost", &format!("{options} --seeds 20"), "value was") else { return };
    let kept = folder.path().join("kept");
    let report = Simulation::of::<Broadcast>().regress(&kept).expect("the folder has a test");
    assert!(report.is_valid() && report.to_string().starts_with("passed "), "{report}");
    let report = Simulation::of::<Echo>().regress(&kept).expect("the folder has a test");
    assert!(!report.is_valid() && report.to_string().starts_with("failed "), "{report}");
    // The built-in node would pass.
    let (status, text) = run(folder.path(), "gloomers regress kept");
    assert!(status == 254 && mentions(&text, "saved with --bin"), "{text}");
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_test_of_a_cycle_fails_until_the_fix() {
    let options = "-w txn-list-append --node-count 2 --rate 20 --time-limit 3 --key-count 2";
    let Some(folder) = assert_python_loop("cycle", options, "G-single") else { return };
    let (status, text) = run(folder.path(), &format!("gloomers regress kept {}", python("cycle aborts")));
    assert!(matches!(status, 1 | 2), "{text}");
}

#[test]
fn the_test_of_a_stall_fails_until_the_fix() {
    assert_python_loop("stall", "-w echo --node-count 1 --time-limit 3", "stopped answering");
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_test_of_a_flood_fails_until_the_fix() {
    assert_python_loop("flood", "-w broadcast --node-count 3 --rate 10 --time-limit 3", "messages");
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_test_of_a_crash_fails_until_the_fix() {
    assert_python_loop("crash", "-w echo --node-count 1 --time-limit 3", "AssertionError");
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_test_of_a_race_between_requests_fails_until_the_fix() {
    let options = "-w unique-ids --node-count 1 --concurrency 4 --rate 1000 --time-limit 200ms --seeds 20";
    assert_python_loop("race", options, "more than once");
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_test_of_a_race_between_threads_fails_in_other_builds_until_the_fix() {
    let build = |variant: &str| compile_c("bug_and_fix.c", &format!("-D{}", variant.to_uppercase()));
    if !super::can_trace() || build("buggy").is_none() {
        return;
    }
    let options = "-w unique-ids --node-count 1 --concurrency 4 --rate 1000 --time-limit 1 --processors 2 --seeds 20";
    assert_loop(options, "more than once", |variant| {
        format!("--bin '{}'", build(variant).expect("it compiles").display())
    });
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn the_test_of_a_fact_fails_until_the_fix_and_does_not_pass_without_that_fact() {
    let Some(folder) = assert_python_loop("fact", "-w echo --node-count 1 --time-limit 3", "served") else { return };
    let (status, text) = run(folder.path(), &format!("gloomers regress kept {}", python("fact silent")));
    assert!(status == 2 && mentions(&text, "the fact `served`, which no program reported"), "{text}");
}

#[test]
#[ignore = "run by .ci/repetitions"]
fn a_plan_that_loses_a_value_fails_whichever_node_is_read_last() {
    if !can_trace_python(SUBJECT) {
        return;
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let plan = r#"step = [
        { at = "1s", do = "lose n1 > n0" },
        { at = "1s", do = 'invoke n1 {"type": "broadcast", "message": 1}' },
    ]"#;
    fs::write(folder.path().join("plan.toml"), plan).expect("a writable folder");
    for seed in 0..8 {
        let line = "gloomers test -w broadcast --virtual-time --node-count 2 --scenario plan.toml --experiments 0";
        let (status, text) = run(folder.path(), &format!("{line} --seed {seed} {}", python("lost")));
        assert_eq!(status, 1, "{text}");
    }
}

#[test]
fn a_swarm_keeps_its_tests_in_a_folder_or_a_file_and_each_format_has_their_results() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let run = |line: &str| run(folder.path(), line);
    let swarm = "gloomers swarm -w broadcast --node-count 2 --nemesis none --time-limit 3 --jobs 1 --until-failure";
    for corpus in ["kept/", "seeds.txt"] {
        let (_, report) = run(&format!("{swarm} --corpus {corpus} {LATE}"));
        assert_eq!(run(printed(&report, "gloomers regress ")).0, 1, "{report}");
        let (status, text) = run(&format!("{swarm} --seeds 1 --no-shrink --corpus {corpus} {LATE}"));
        assert!(status == 1 && printed(&text, "gloomers test ").contains("--scenario"), "{text}");
    }
    let all = "gloomers regress kept seeds.txt --junit all.xml --json-file all.json --markdown all.md";
    let (status, text) = run(&format!("{all} {LATE}"));
    assert!(status == 1 && text.contains("0 passed, 2 failed") && text.contains("seeds.txt, line 2"), "{text}");
    for (file, mark) in [("all.xml", "<failure"), ("all.json", "\"failed\""), ("all.md", "**failed**")] {
        assert_eq!(run(&format!("cat {file}")).1.matches(mark).count(), 2, "{file}");
    }
    let (status, text) = run(all);
    assert!(status == 0 && text.contains("2 passed, 0 failed"), "{text}");
    assert_eq!(run("mkdir empty && gloomers regress empty").0, 254);
}

#[test]
fn a_fault_in_the_last_step_of_a_plan_is_healed_before_the_fault_free_period() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let plan = "step = [{ at = \"1s\", do = \"kill n0\" }]\n[plan]\n";
    fs::write(folder.path().join("plan.toml"), plan).expect("the folder is writable");
    let line = "gloomers test -w echo --virtual-time --seed 1 --node-count 1 --experiments 0 --scenario plan.toml";
    let (status, text) = run(folder.path(), line);
    assert_eq!(status, 0, "{text}");
}
