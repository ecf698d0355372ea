//! Tests a node whose thread dies while its process goes on serving.

use std::fs;
use std::path::Path;

use gossip_gloomers::simulation::{Simulation, Workload};
use test_support::run::Folder;
use test_support::{executables, tools};

use super::{CD_TO_SCRIPT_FOLDER, build, can_trace, mentions, program, script};

const NODE: &str = "-w echo --bin ./node.py --node-count 1 --time-limit 1 --rate 20 --quiet";
const SWARM: &str = "gloomers swarm --nemesis none --processors 1 --latency 0 --jobs 1 --seeds 2";
/// A swarm in which threads overtake each other.
const RACY_SWARM: &str = "gloomers swarm --nemesis none --latency 0 --jobs 1 --seeds 4 --no-shrink";
const TEST: &str = "gloomers test --seed 1 --experiments 0";
const LIVED_ON: &str = "the process lived on; Maelstrom does not check this";

fn folder() -> Option<Folder> {
    let (folder, source) = program("dead_thread.py")?;
    executables::copy(&source, &folder.path().join("node.py"));
    Some(folder)
}

#[test]
fn a_dead_thread_has_a_kind_and_a_regression_test_that_passes_after_the_fix() {
    for (trouble, error) in [("assertion", "AssertionError"), ("main", "KeyError")] {
        let Some(folder) = folder() else { return };
        let kind = format!("crashed:{error}@node.py:fail");
        let printed = folder.shell(&format!("TROUBLE={trouble} {SWARM} {NODE} --corpus kept/")).expect_status(1);
        assert!(mentions(&printed, &kind) && mentions(&printed, LIVED_ON), "{printed}");

        folder.shell(&format!("TROUBLE={trouble} gloomers regress kept --bin ./node.py")).expect_status(1);
        folder.shell("TROUBLE=none gloomers regress kept --bin ./node.py").expect_status(0);
        let known = folder.shell(&format!("TROUBLE={trouble} {SWARM} {NODE} --known {kind}")).expect_status(2);
        assert!(known.contains("(2 known)"), "{known}");
    }
}

#[test]
fn python_threads_that_fail_together_get_the_kind_of_the_assertion() {
    let Some(folder) = folder() else { return };
    let swarm = format!("{RACY_SWARM} {NODE} --known crashed:AssertionError@node.py:check:0ba2");
    for (unbuffered, threads) in [("1", "check,log_timeout"), ("", "check,time_out,time_out")] {
        let printed = folder
            .shell(&format!("PYTHONUNBUFFERED={unbuffered} TROUBLE=together THREADS={threads} {swarm}"))
            .expect_status(2);
        assert!(printed.contains("(4 known)"), "{printed}");
    }
}

#[test]
fn a_swarm_quotes_the_error_of_threads_that_time_out_together() {
    let Some(folder) = folder() else { return };
    let line = format!("PYTHONUNBUFFERED=1 TROUBLE=together THREADS=time_out,time_out,time_out {RACY_SWARM} {NODE}");
    let printed = folder.shell(&line).expect_status(0);
    assert!(mentions(&printed, "s: TimeoutError"), "{printed}");
}

fn assert_only_the_node_is_watched(time: &str) {
    let Some(folder) = folder() else { return };
    fs::write(folder.path().join("child.py"), "raise OSError('probe')\n").expect("write the child");
    script(folder.path(), &format!("{CD_TO_SCRIPT_FOLDER}\n\"$PWD/node.py\"\nexit $?"));
    let test = format!("{TEST} {} --strict {time}", NODE.replace("node.py", "node.sh"));

    let printed = folder.shell(&format!("TROUBLE=child CHILD=\"$PWD/child.py\" {test}")).expect_status(0);
    assert!(mentions(&printed, "OSError: probe"), "{printed}");
    let printed = folder.shell(&format!("TROUBLE=main {test}")).expect_status(255);
    assert!(mentions(&printed, LIVED_ON), "{printed}");
}

#[test]
fn a_node_behind_a_wrapper_is_watched_but_its_child_may_fail() {
    assert_only_the_node_is_watched("--virtual-time");
}

#[test]
#[ignore = "slow: run by .ci/thorough"]
fn a_node_behind_a_wrapper_is_watched_but_its_child_may_fail_in_real_time() {
    assert_only_the_node_is_watched("--time-limit 5");
}

fn assert_every_seed_crashes(node: &Path, kind: &str) {
    let folder = Folder::new();
    let options = NODE.replace("./node.py", &format!("'{}'", node.display()));
    let printed = folder.shell(&format!("{RACY_SWARM} {options} --known {kind}")).expect_status(2);
    assert!(printed.contains("(4 known)"), "{printed}");
}

#[test]
#[ignore = "slow: run by .ci/thorough"]
fn a_panic_in_a_thread_of_a_rust_node_is_a_crash() {
    if can_trace() && tools::has("dead_thread.rs in virtual time", "rustc") {
        let node = build("rustc", r#"rustc --edition 2021 -o node "$1""#, &["dead_thread.rs"]);
        assert_every_seed_crashes(&node, "crashed:panic@dead_thread.rs:9");
    }
}

#[test]
#[ignore = "slow: run by .ci/thorough"]
fn a_failed_assertion_in_a_thread_of_a_java_node_is_a_crash() {
    let Some((_folder, node)) = program("DeadThread.java") else { return };
    assert_every_seed_crashes(&node, "crashed:AssertionError@DeadThread.java:DeadThread.check");
}

#[test]
fn only_the_strict_rules_count_a_dead_thread() {
    let Some(folder) = folder() else { return };
    for (rules, status) in [("", 0), ("--challenge-rules", 0), ("--strict", 255)] {
        let printed =
            folder.shell(&format!("TROUBLE=assertion {TEST} {NODE} --virtual-time {rules}")).expect_status(status);
        assert!(mentions(&printed, "AssertionError: a <gap>"), "{printed}");
    }
}

#[test]
fn neither_a_large_log_nor_a_restart_hides_a_dead_thread() {
    let Some(folder) = folder() else { return };
    let steps = "[[step]]\nat = '0.8s'\ndo = 'kill n0'\n[[step]]\nat = '0.9s'\ndo = 'start'\n";
    fs::write(folder.path().join("steps"), steps).expect("write the scenario");
    let line = format!("TROUBLE=assertion LOG_KB=2000 {TEST} {NODE} --virtual-time --strict --scenario steps");
    let printed = folder.shell(&line).expect_status(255);
    assert!(mentions(&printed, LIVED_ON) && mentions(&printed, "AssertionError"), "{printed}");
}

#[test]
fn a_dead_thread_ends_a_test_in_real_time() {
    let Some(folder) = folder() else { return };
    let printed = folder.shell(&format!("TROUBLE=main {TEST} {NODE} --strict --time-limit 60")).expect_status(255);
    assert!(mentions(&printed, LIVED_ON), "{printed}");
}

#[test]
fn a_process_that_exits_with_its_main_thread_is_not_said_to_live_on() {
    let Some(folder) = folder() else { return };
    let printed = folder.shell(&format!("TROUBLE=exit {TEST} {NODE} --virtual-time --strict")).expect_status(255);
    assert!(!mentions(&printed, LIVED_ON), "{printed}");
}

#[test]
fn checking_a_stored_run_names_its_crash_and_fails() {
    for (trouble, rules) in [("assertion", "--strict"), ("exit", "--strict"), ("exit", "")] {
        let Some(folder) = folder() else { return };
        folder.shell(&format!("TROUBLE={trouble} {TEST} {NODE} --virtual-time {rules}")).expect_status(255);
        let checked = folder.shell("gloomers check store/latest").expect_status(1);
        assert!(mentions(&checked, "n0 crashed"), "{checked}");
    }
}

#[test]
fn the_test_kit_counts_a_dead_thread() {
    let Some((folder, source)) = program("dead_thread.py") else { return };
    let node = script(folder.path(), &format!("TROUBLE=assertion exec '{}'", source.display()));
    let report = Simulation::of_program(node).nodes(1).run(Workload::Echo).expect("the node starts");
    assert!(!report.is_valid(), "{report}");
}

#[test]
fn a_swarm_passes_other_stack_traces_and_quotes_the_first_in_every_format() {
    let Some(folder) = folder() else { return };
    for shard in 1..=2 {
        folder
            .shell(&format!("TROUBLE=harmless {SWARM} {NODE} --shard {shard}/2 --json-file {shard}.json"))
            .expect_status(0);
    }
    let merged =
        folder.shell("gloomers swarm merge 2.json 1.json --markdown-file all.md --junit all.xml").expect_status(0);
    assert!(mentions(&merged, "a stack trace in 2 of the tests, first in seed 1,"), "{merged}");

    let read = |file| fs::read_to_string(folder.path().join(file)).expect("the swarm has written the file");
    for text in [merged, read("1.json"), read("all.md"), read("all.xml")] {
        assert!(text.contains("AssertionError") && !text.contains("TimeoutError"), "{text}");
    }
}
