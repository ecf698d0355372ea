//! Tests the reports and the grades of nodes whose replies are wrong in a way that Maelstrom accepts.

use std::fs;

use serde_json::Value;
use test_support::binary::can_trace_python;
use test_support::prose::mentions;
use test_support::run::Folder;

use super::SOURCES;
use super::evidence::{assert_ends, folder};

const TEST: &str = "test --virtual-time --seed 1 --experiments 0";
const NODE: &str = "--bin \"$SOURCES/wrong_replies.py\"";

/// Grades the node with these arguments, and returns the folder with every format of the table.
fn graded(challenge: &str, arguments: &str, status: i32, words: &str) -> Folder {
    let folder = folder();
    std::os::unix::fs::symlink(format!("{SOURCES}/wrong_replies.py"), folder.path().join("node.py")).expect("a link");
    fs::write(folder.path().join("list"), format!("{challenge} = ./node.py {arguments}")).expect("write the manifest");
    let files = "--json-file json --junit junit --markdown-file markdown";
    assert_ends(&folder, &format!("challenges --manifest list --only {challenge} {files}"), status, words);
    folder
}

#[test]
fn a_missed_challenge_shows_one_wrong_reply_and_says_that_maelstrom_does_not_check_it() {
    if !can_trace_python("wrong replies") {
        return;
    }
    for (challenge, mistake, finding, maelstrom) in [
        ("3a", "invents", "invented: ", "valid under Maelstrom's rules"),
        ("6a", "reads-zero", "Return null, not 0", "valid under Maelstrom's rules"),
        ("6a", "prefers-a-copy 100", "internal: ", "Maelstrom"),
        ("6b", "prefers-a-copy", "ignored-overwrite: ", "valid under Maelstrom's rules"),
        ("6a", "truncates", "changed-answer: ", "Maelstrom does not look for this anomaly"),
    ] {
        let test = format!("{TEST} --challenge {challenge} --rate 200 --time-limit 2 {NODE} -- {mistake}");
        let report = assert_ends(&folder(), &test, 1, finding);
        assert!(mentions(&report, maelstrom) && mentions(&report, "(operation"), "{report}");
        assert!(mentions(&report, "The challenge requires that"), "{report}");
    }
}

#[test]
fn a_malformed_reply_ends_a_challenge_at_once_and_fails_a_plain_test() {
    if !can_trace_python("wrong replies") {
        return;
    }
    let folder = folder();
    let finding = "`generate_ok` has the key `uid`, not `id`";
    let report = assert_ends(&folder, &format!("{TEST} --challenge 2 {NODE} -- renames"), 1, finding);
    assert!(!mentions(&report, "stopped working") && !mentions(&report, "Maelstrom's rules"), "{report}");
    assert!(folder.read("store/latest/history.txt").lines().count() < 10);
    assert_ends(&folder, "explain store/latest", 0, finding);
    assert_ends(&folder, "check store/latest", 1, finding);

    let plain = format!("{TEST} -w unique-ids --node-count 1 --time-limit 2 --rate 50");
    assert_ends(&folder, &format!("{plain} {NODE} -- renames 20"), 1, finding);
    assert_ends(&folder, &format!("{plain} --strict {NODE} -- renames 20"), 1, "malformed reply: n0's");
}

#[test]
fn the_saved_test_of_a_malformed_reply_passes_once_the_reply_is_fixed() {
    if can_trace_python("wrong replies") {
        let folder = folder();
        let swarm = format!("swarm --challenge 3a --seeds 1 --corpus kept/ {NODE} -- renames");
        assert_ends(&folder, &swarm, 1, "replies:malformed-reply");
        assert_ends(&folder, &format!("regress kept {NODE} -- renames"), 1, "has the key `values`");
        assert_ends(&folder, &format!("regress kept {NODE} -- none"), 0, "0 failed");
    }
}

#[test]
fn a_broken_rule_is_graded_as_missed_and_is_called_valid_only_after_a_whole_run() {
    if !can_trace_python("wrong replies") {
        return;
    }
    for (challenge, arguments, summary, verdict) in [
        ("6a", "reads-a-copy", "reads miss own writes", "| missed |"),
        ("3a", "renames 50", "malformed reply", "| missed |"),
        ("3a", "invents", "reads invent values", "| valid, missed |"),
    ] {
        let folder = graded(challenge, arguments, 1, summary);
        let line: Value = serde_json::from_str(&folder.read("json")).expect("one line of JSON");
        assert_eq!(line["result"], "missed", "{line}");
        assert!(folder.read("markdown").contains(verdict), "{arguments}");
    }
}

#[test]
fn every_format_of_the_grades_has_the_warnings() {
    if can_trace_python("wrong replies") {
        let warning = "more than once in a read";
        let folder = graded("3a", "repeats", 0, warning);
        for format in ["json", "junit", "markdown"] {
            assert!(folder.read(format).contains(warning), "{format}");
        }
    }
}
