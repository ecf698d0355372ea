//! Tests that a report cites only the messages that belong to its failure.

use std::fs;

use test_support::binary::can_trace_python;
use test_support::prose::mentions;
use test_support::run::{Folder, Outcome};

use super::regressions::run;

/// Runs a plan, or a whole test if there are no `steps`, and checks the first finding and its marked messages.
fn assert_finding(bug: &str, options: &str, steps: &[&str], present: &[&str], absent: &[&str]) {
    if !can_trace_python("the messages that a report cites") {
        return;
    }

    let folder = Folder::new();
    fs::write(folder.path().join("plan.toml"), plan(steps)).expect("the folder is writable");
    let scenario = if steps.is_empty() { "" } else { "--scenario plan.toml" };
    let test = format!("gloomers test --virtual-time --strict --seed 1 --experiments 0 --jitter none {scenario}");
    let Outcome { status, text: printed, .. } =
        run(folder.path(), &format!("{test} {options} --bin \"$SOURCES/own_messages.py\" -- {bug}"));
    let explained = run(folder.path(), "gloomers explain store/latest").text;

    let last = crate::explain::citations::finding(&printed);
    let paragraphs = [&*last, explained.split("\n\n").nth(1).expect("a report has paragraphs")];
    let marked = printed.lines().filter(|line| line.starts_with('>'));
    let finding = &marked.chain(paragraphs).collect::<Vec<_>>().join("\n");
    assert!(status == 1 && present.iter().all(|words| mentions(finding, words)), "{printed}{explained}");
    assert!(!absent.iter().any(|words| mentions(finding, words)), "{printed}");
}

/// Returns a plan that takes one step every 100 ms.
fn plan(steps: &[&str]) -> String {
    let mut tables = vec!["[plan]\n".to_owned()];
    for (number, step) in (1..).zip(steps) {
        tables.push(format!("[[step]]\nat = '{}ms'\ndo = '{step}'\n", number * 100));
    }
    tables.concat()
}

fn write(node: &str, key: u8, value: u8) -> String {
    format!(r#"invoke {node} {{"type":"write","key":{key},"value":{value}}}"#)
}

#[test]
fn each_of_several_reads_at_one_instant_has_its_own_reply() {
    let steps = [0, 1, 2].map(|key| write("n0", key, key));
    let options = "-w lin-kv --read-back --node-count 1 --concurrency 2n";
    assert_finding("forgets", options, &steps.each_ref().map(String::as_str), &["\"code\": 20"], &["read_ok"]);
}

#[test]
fn a_follower_that_passes_requests_on_is_neither_silent_nor_their_author() {
    let steps = [&write("n1", 0, 1), &write("n1", 0, 2), r#"invoke n0 {"type":"read","key":0}"#];
    let options = "-w lin-kv --node-count 2 --concurrency 2n";
    assert_finding("proxy", options, &steps, &["not linearizable"], &["n1 replied", "without a reply"]);
}

#[test]
fn a_stall_is_shown_from_its_start() {
    let options = "-w lin-kv --check-progress --find-leader --node-count 2 --concurrency 2n --rate 20 --time-limit 4";
    let present = ["was served on n0", "sent `goodbye`", "temporarily-unavailable"];
    assert_finding("resigns", options, &[], &present, &["key-does-not-exist"]);
}

#[test]
fn a_low_sum_is_blamed_on_its_dropped_message_and_not_on_a_double_add() {
    let [on_n0, on_n1] = ["n0", "n1"].map(|node| format!(r#"invoke {node} {{"type":"add","delta":1}}"#));
    let steps = [&on_n1, &on_n0, "cut n0 | n1", &on_n1];
    assert_finding(
        "drops",
        "-w g-counter --node-count 2 --latency 100",
        &steps,
        &["DROPPED by the partition"],
        &["hint"],
    );
}

#[test]
fn a_lost_write_starts_with_the_kill_of_a_node_without_a_disk() {
    let steps = [&write("n0", 0, 1), "kill n0", "start n0"];
    let (options, words) = ("-w lin-kv --read-back --node-count 1 --concurrency 2n", ["vanished: n0 was killed"]);
    assert_finding("none", options, &steps, &words, &[]);
    for disk in ["--durable", "--power-loss"] {
        assert_finding("none", &format!("{options} {disk}"), &steps, &[], &["had no disk"]);
    }
}

#[test]
fn a_high_sum_is_not_blamed_on_a_kill() {
    let steps = ["kill n0", "start n0", r#"invoke n0 {"type":"add","delta":1}"#];
    assert_finding("doubles", "-w g-counter --node-count 1", &steps, &["returned 2"], &["had no disk"]);
}
