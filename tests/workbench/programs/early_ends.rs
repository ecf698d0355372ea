//! Tests that a run ends once its result is settled, and that its report ends with what to do.

use std::fs;

use test_support::binary::can_trace_python;
use test_support::prose::mentions;
use test_support::run::Folder;

use super::evidence::{assert_ends, folder};

const TEST: &str = "test --virtual-time --seed 1 --experiments 0";

fn node(modes: &str) -> String {
    format!("--bin \"$SOURCES/early_ends.py\" -- {modes}")
}

fn history(folder: &Folder) -> String {
    fs::read_to_string(folder.path().join("store/latest/history.txt")).expect("the test has a history")
}

fn operations(folder: &Folder) -> usize {
    history(folder).matches("invoke").count()
}

#[test]
fn a_final_failure_ends_a_challenge_with_its_exit_status_and_without_provisional_findings() {
    if !can_trace_python("early ends") {
        return;
    }
    for (challenge, mode, status, finding) in [
        ("2", "duplicates", 1, "more than once"),
        ("2", "crashes", 255, "AssertionError"),
        ("5a", "prints", 1, "muted"),
        ("5b", "", 1, "inconsistent-offsets"),
    ] {
        let folder = folder();
        let report = assert_ends(&folder, &format!("{TEST} --challenge {challenge} {}", node(mode)), status, finding);
        assert!(operations(&folder) < 1_000 && mentions(&report, "ended early"), "{report}");
        let all = report + &assert_ends(&folder, "explain store/latest", 0, "early_ends.py:");
        for provisional in ["unseen", "lost-write", "SHORTER", "had no effect", "availability check"] {
            assert!(!all.contains(provisional), "{all}");
        }
    }
}

#[test]
fn a_final_failure_ends_a_challenge_in_real_time() {
    if can_trace_python("early ends") {
        let test = format!("test --challenge 2 --init-timeout 600 --time-limit 3600 {}", node("duplicates"));
        assert_ends(&folder(), &test, 1, "ended early");
    }
}

#[test]
fn a_plain_test_announces_its_failure_and_goes_on_with_the_same_history() {
    if !can_trace_python("early ends") {
        return;
    }
    let (folder, test) = (folder(), format!("{TEST} -w kafka --node-count 2 --rate 200 --time-limit 3"));
    assert_ends(&folder, &format!("{test} --challenge-rules {}", node("")), 1, "ended early");
    let checked = assert_ends(&folder, "check store/latest", 1, "inconsistent-offsets");
    assert!(!checked.contains("unseen"), "{checked}");
    let start = history(&folder);
    let report = assert_ends(&folder, &format!("{test} {} 2>&1", node("")), 1, "has already failed");
    assert!(history(&folder).starts_with(&start) && operations(&folder) > 500, "{report}");
}

#[test]
fn a_plain_test_ends_with_its_main_phase_after_a_crash() {
    if !can_trace_python("early ends") {
        return;
    }
    let (folder, load) = (folder(), "--node-count 2 --rate 100 --time-limit 4 --client-timeout 0.1");
    let test = format!("{TEST} -w unique-ids --check-progress {load} {}", node("crashes"));
    assert_ends(&folder, &test, 255, "ended early at 4.");
}

#[test]
fn a_known_failure_does_not_end_the_test_of_a_swarm() {
    if !can_trace_python("early ends") {
        return;
    }
    let swarm = "swarm -w unique-ids --seeds 1 --no-shrink --nemesis none --node-count 2 --rate 100 --time-limit 5";
    let node = node("duplicates crashes");
    let first = assert_ends(&folder(), &format!("{swarm} {node}"), 1, "workload:duplicated");
    assert!(!first.contains("AssertionError"), "{first}");
    assert_ends(&folder(), &format!("{swarm} --known workload:duplicated {node}"), 1, "crashed:AssertionError");
}

#[test]
fn polling_is_a_flood_only_if_the_wait_never_ends() {
    if !can_trace_python("polling") {
        return;
    }
    for jitter in ["quiet", "none"] {
        let load = "--node-count 1 --rate 10 --time-limit 3 --client-timeout 0.2";
        let test = format!("{TEST} -w unique-ids --challenge-rules {load} --jitter {jitter}");
        let finding = "n0 keeps reading \"lock\" from lin-kv without a pause, and has got \"held\" since";
        let report = assert_ends(&folder(), &format!("{test} {}", node("waits forgets")), 1, finding);
        assert!(report.contains("early_ends.py:"), "{report}");
        assert_ends(&folder(), &format!("{test} {}", node("waits")), 0, "looks good");
    }
}

#[test]
fn the_last_24_lines_have_the_finding_its_source_line_one_command_and_the_page() {
    if !can_trace_python("the end of a report") {
        return;
    }
    for (options, mode, status, words) in [
        ("--challenge 2", "duplicates", 1, ["duplicate id: ", "hint: "]),
        ("--challenge 5b --experiments 0", "", 1, ["inconsistent", "hint: "]),
        ("--challenge 5a", "prints", 1, ["muted: ", "hello"]),
        ("--challenge 2 --experiments 0", "crashes", 255, ["n0 crashed", "AssertionError"]),
    ] {
        let test = format!("test --quiet --virtual-time --seed 1 {options} {}", node(mode));
        let report = assert_ends(&folder(), &test, status, words[1]);
        let lines: Vec<_> = report.lines().collect();
        let end = lines[lines.len().saturating_sub(24)..].join("\n");
        let (_, from_finding) = end.rsplit_once(words[0]).expect(&report);
        assert_eq!(from_finding.matches("\ngloomers ").count(), 1, "{report}");
        // All replies of this node pass through one line, which is therefore innocent.
        assert_eq!(from_finding.contains("early_ends.py:"), matches!(mode, "prints" | "crashes"), "{report}");
        for part in [words[1], "report.html"] {
            assert!(from_finding.contains(part), "{part} is missing at the end of {report}");
        }
    }
}
