//! Tests that the reports on storms and stalls say what the nodes were sending.

use test_support::binary::can_trace_python;
use test_support::prose::mentions;

use super::evidence::{assert_ends, folder};
use super::regressions::run;

const NODE: &str = "--bin \"$SOURCES/no_progress.py\"";
const REGISTERS: &str = "-w lin-kv --node-count 5 --concurrency 2n --rate 10 --time-limit 4 --latency 5 --jitter none";
const TEST: &str = "test --virtual-time --seed 1 --experiments 0 --quiet";

/// Returns the lines that stay on a terminal of 80 × 24, above the prompt. The path of the sources does not count.
fn last_screen(text: &str) -> String {
    let text = text.replace(super::SOURCES, ".");
    let mut lines: Vec<_> = text.lines().collect();
    let rows = |lines: &[&str]| lines.iter().map(|line| line.chars().count().div_ceil(80).max(1)).sum::<usize>();
    while rows(&lines) > 23 {
        lines.remove(0);
    }
    lines.join("\n")
}

#[test]
fn a_storm_gets_one_line_in_a_test_and_in_a_swarm_once_it_is_costly() {
    if !can_trace_python("storms") {
        return;
    }
    let options = format!("-w echo --node-count 2 --rate 5 --time-limit 2 --jitter none {NODE} -- retries");
    for (command, delay, lines) in
        [(TEST, 0, 1), (TEST, 10_000, 0), ("swarm --seeds 2 --no-shrink --nemesis none", 0, 1)]
    {
        let stderr = run(&folder(), &format!("GLOOMERS_PROGRESS_DELAY={delay} gloomers {command} {options}")).stderr;
        // The line follows the first burst, in which no message is repeated.
        let note = " server messages per operation so far (seed ";
        assert_eq!(stderr.matches(note).count(), lines, "{command}: {stderr}");
    }
}

#[test]
fn the_runs_of_a_search_print_no_line_about_a_storm() {
    if !can_trace_python("storms in a search") {
        return;
    }
    // The user's test has few messages for each operation. The search keeps the messages, and removes the operations.
    let test = format!(
        "test --virtual-time --seed 1 -w lin-kv --node-count 3 --concurrency 2n --rate 50 --time-limit 2 --latency 5 \
         --jitter none --strict --loss 0.3 --reliable-setup --experiments 5 {NODE} -- gap chatty"
    );
    let outcome = run(&folder(), &format!("GLOOMERS_PROGRESS_DELAY=0 gloomers {test}"));
    assert!(outcome.status == 1 && !outcome.stderr.contains("per operation so far"), "{}", outcome.text);
}

#[test]
fn a_missed_limit_ends_with_the_path_of_the_slowest_value_and_expects_no_plan() {
    let test = "test --virtual-time --seed 1 --challenge 3d -- --max-staleness 1700ms";
    let report = assert_ends(&folder(), test, 1, "ms of median latency");
    assert!(mentions(&last_screen(&report), "was the last to receive the value, after 2 hops"), "{report}");
    assert!(report.matches("ms of median latency").count() == 1 && !report.contains("regression test"), "{report}");
}

#[test]
fn a_storm_ends_its_challenge_early_and_a_stopped_storm_has_the_same_facts() {
    if !can_trace_python("storms") {
        return;
    }
    let (folder, repeated) = (folder(), r#"{"type":"news","value":0} was sent"#);
    let report = assert_ends(&folder, &format!("{TEST} --challenge 3e {NODE} -- retries"), 1, "ended early");
    let screen = last_screen(&report);
    assert!(mentions(&screen, repeated) && screen.contains("`news`") && screen.contains("`news_ok`"), "{report}");
    let explained = assert_ends(&folder, "explain", 0, repeated);
    assert!(!explained.contains("did not pass") && !explained.contains("no values were lost"), "{explained}");

    assert_ends(&folder, &format!("{TEST} --challenge 3b --until 2s {NODE} -- retries"), 2, repeated);
}

#[test]
fn a_stall_that_began_during_a_fault_shows_the_period_without_faults() {
    if !can_trace_python("stalls") {
        return;
    }
    let rejections = "× entry_reply accepted=false have=3";
    let silence = "next input, from n0: entry index=6";
    // Without `--check-progress`, the period follows the history and the journal.
    for (bug, rules, fact) in [
        ("gap chatty", "--strict --check-progress", rejections),
        ("halt", "--strict", silence),
        ("gap", "", rejections),
    ] {
        let folder = folder();
        let steps = r#"step = [{ at = "1.7s", do = "cut n0 n1 n2 | n3 n4" }, { at = "2.7s", do = "heal" }]"#;
        std::fs::write(folder.join("cut.toml"), steps).expect("the folder is writable");
        let test = format!("{TEST} {REGISTERS} --find-leader --rate 50 {rules} --scenario cut.toml {NODE} -- {bug}");
        let screen = last_screen(&assert_ends(&folder, &test, 1, fact));
        assert!(mentions(&screen, fact) && mentions(&screen, "n3,n4") && !screen.contains("was served"), "{screen}");
        assert_ends(&folder, "explain", 0, fact);
        let page = folder.stored("report.html");
        assert!(page.contains("Server messages by type") && !page.contains("The first was:"));
    }
}

#[test]
fn a_stalled_majority_shows_what_it_sent_during_the_cut() {
    if can_trace_python("stalls") {
        let test = format!("{TEST} {REGISTERS} --availability majority --find-leader --rate 50 {NODE} -- gap");
        let screen = last_screen(&assert_ends(&folder(), &test, 1, "majority"));
        assert!(mentions(&screen, "cut off.") && screen.contains("× entry"), "{screen}");
    }
}

#[test]
fn a_swarm_ends_with_its_totals_its_finding_and_a_command_that_fails() {
    if !can_trace_python("the end of a swarm") {
        return;
    }
    let lossy = "--nemesis none --loss 0.3 --duplication 0";
    let once = format!(
        "-w broadcast --node-count 2 --time-limit 3 --rate 20 {lossy} \
         --bin \"$SOURCES/../../examples/challenges/broadcast_once.py\""
    );
    for (options, finding, command) in [
        (format!("--no-shrink {REGISTERS} {lossy} {NODE} -- gap"), "Server messages by type", "gloomers test "),
        (format!("--no-shrink {once}"), "hint: dropped message not retried", "gloomers test "),
        (once, "hint: dropped message not retried", "gloomers regress "),
    ] {
        let folder = folder();
        let report = run(&folder, &format!("gloomers swarm --quiet --seeds 2 {options}")).stdout;
        let screen = last_screen(&report);
        assert!(screen.contains("\nseeds  ") && mentions(&screen, finding), "{report}");
        let last_line = report.lines().last().expect("the report is not empty");
        assert!(last_line.starts_with(command), "{report}");
        run(&folder, &last_line.replace("gloomers test ", "gloomers test --experiments 0 ")).expect_status(1);
    }
}
