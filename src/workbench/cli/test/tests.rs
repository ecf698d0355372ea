//! Tests the report, files and exit status that the phases of a test produce for synthetic outcomes.

use std::ffi::OsString;
use std::path::Path;

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_checker::edn::{self, Value};
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::cluster::crash_output::excerpt;
use gossip_gloomers_simulator::cluster::{Halt, OutputTail};
use gossip_gloomers_simulator::network::{BadLine, CrashRecord, Journal, Muted};
use gossip_gloomers_simulator::runner::{Crash, ExtendedResults, Outcome, Remark, TestError};

use super::*;
use crate::exit_status::{INVALID, UNKNOWN};
use crate::report::run_report::REPRODUCE;

fn options(line: &str) -> TestOptions {
    let line = if line.contains("--virtual-time") { line.to_owned() } else { format!("{line} --seed 7") };
    TestOptions::parse(line.split_whitespace().map(OsString::from)).expect("a valid command line")
}

fn outcome() -> Outcome {
    let lines = "{:index 0, :time 0, :type :invoke, :process 0, :f :generate, :value nil}
                 {:index 1, :time 5, :type :ok, :process 0, :f :generate, :value 1}";
    Outcome { history: lines.parse().expect("a history"), ..Outcome::default() }
}

/// Takes an outcome through the phases that follow a run. Returns the exit status, the printed text and the results.
fn reported(outcome: Outcome, line: &str, store: &mut RunFolder) -> (u8, String, Value) {
    let options = options(line);
    let test = phases::record(&options.config, outcome, store);
    let mut judgement = phases::judge(&test, &options.report);
    let verdict = render::header(&test, &judgement, &options.report, Screen::Redirected);
    let mut printed = if options.report.json { Vec::new() } else { verdict.into_bytes() };
    let report = completion::complete(&test, &mut judgement, &options, store, &|_, _| {});
    report.render(&options.report, store, &mut printed, Screen::Redirected).expect("written");
    (report.status(), String::from_utf8(printed).expect("text"), report.edn)
}

fn finished(outcome: Outcome, line: &str) -> (u8, String, tempfile::TempDir) {
    let root = tempfile::tempdir().expect("a folder");
    let (status, text, _) = reported(outcome, line, &mut RunFolder::create(root.path(), "unique-ids"));
    (status, text, root)
}

/// Returns an outcome in which the given nodes crashed, each with the given last line on stderr.
fn crashed(nodes: &[(&str, &str)]) -> Outcome {
    let crash = |(node, last): &(&str, &str)| Crash {
        node: (*node).to_owned(),
        status: "exit status: 3".into(),
        after: Duration::from_millis(4_200),
        output_tail: OutputTail { stdout: vec!["{}".into(); 32], stderr: vec!["started".into(), (*last).to_owned()] },
    };
    let crashes: Vec<_> = nodes.iter().map(crash).collect();
    let death = |Crash { node, status, after, output_tail }: &Crash| CrashRecord {
        at: Time::ZERO + *after,
        node: node.as_str().into(),
        status: status.clone(),
        stderr_excerpt: excerpt(&output_tail.stderr),
    };
    let journal = Journal::default().with_crashes(crashes.iter().map(death).collect());
    Outcome { crashes, journal, ..outcome() }
}

/// Joins wrapped lines and collapses the padding after labels.
fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Asserts that the report has lines with these prefixes, in this order.
#[track_caller]
fn assert_order(report: &str, prefixes: &[&str]) {
    let mut lines = report.lines();
    for prefix in prefixes {
        assert!(lines.any(|line| line.starts_with(prefix)), "{prefix:?} is missing or out of order:\n{report}");
    }
    assert_eq!(lines.next(), None, "{report}");
}

/// Returns an outcome in which two requests received the same ID.
fn duplicate_ids() -> Outcome {
    let lines = "{:index 0, :time 0, :type :invoke, :process 0, :f :generate, :value nil}
                 {:index 1, :time 5, :type :ok, :process 0, :f :generate, :value 1}
                 {:index 2, :time 6, :type :invoke, :process 0, :f :generate, :value nil}
                 {:index 3, :time 9, :type :ok, :process 0, :f :generate, :value 1}";
    let extended = ExtendedResults { is_reproducible: true, ..ExtendedResults::default() };
    Outcome { history: lines.parse().expect("a history"), extended, ..Outcome::default() }
}

#[test]
fn a_failure_is_reported_as_figures_then_verdict_then_command_then_closing_line() {
    let line = "-w unique-ids --virtual-time";
    let (status, text, _root) = finished(duplicate_ids(), line);
    assert_eq!(status, INVALID);
    assert!(text.contains("verdict         invalid\n                workload check: "), "{text}");
    let command = options(line).config.command(None).to_string();
    assert_order(&text, &["operations", "verdict", "results", REPRODUCE, &command, "report", "Analysis invalid!"]);
    assert_eq!(text.matches("--seed").count(), 1, "{text}");
}

#[test]
fn only_a_failed_test_prints_a_command() {
    let has_command = |outcome, line| finished(outcome, line).1.contains("\ngloomers test ");
    assert!(has_command(crashed(&[("n2", "oh no")]), "-w unique-ids --virtual-time"));
    assert!(!has_command(outcome(), "-w unique-ids --virtual-time"));
    assert!(has_command(duplicate_ids(), "-w unique-ids"));
}

#[test]
fn a_crash_leaves_a_history_but_no_verdict() {
    let (status, text, root) = finished(crashed(&[("n2", "oh no")]), "-w unique-ids");
    assert_eq!(status, BROKEN);
    assert!(text.starts_with("verdict         none, because n2 crashed\n\nresults "), "{text}");
    assert_order(&text, &["crashed: ", "             oh no", "report", "There is no verdict"]);
    assert_eq!(text.matches("oh no").count(), 1, "{text}");
    let path = text.lines().find_map(|line| line.strip_prefix("report          ")).expect("a path");
    assert!(path.ends_with("/report.html") && Path::new(path).is_file(), "{path}");
    let file = |name: &str| root.path().join("latest").join(name).exists();
    assert!(file("history.edn") && !file("results.edn"));
}

#[test]
fn crashes_with_the_same_cause_are_reported_together() {
    let all = [("n0", "port 81: busy"), ("n1", "port 82: busy"), ("n2", "port 83: busy"), ("n3", "no disk")];
    let (_, text, _root) = finished(crashed(&all), "-w unique-ids --node-count 4");
    assert!(text.starts_with("verdict         none, because every node crashed\n"), "{text}");
    assert_eq!(["n0 through n2", "port 81: busy", "no disk"].map(|part| text.matches(part).count()), [1; 3], "{text}");
    assert!(!text.contains("port 82") && text.lines().count() < 20, "{text}");
}

#[test]
fn a_test_that_was_cut_short_is_judged_and_marked_everywhere() {
    for (failure, expected, closing) in [
        (TestError::Halt(Halt::Interrupted), INTERRUPTED, "Interrupted. All nodes have been stopped."),
        (TestError::Halt(Halt::Stopped), UNKNOWN, "The test was stopped as requested."),
        (TestError::InvalidConfig("no more".into()), BROKEN, "The test did not run to completion."),
    ] {
        let why = failure.to_string();
        let extended = ExtendedResults { abort_reason: Some(why.clone()), ..ExtendedResults::default() };
        let cut = Outcome { aborted_by: Some(failure), extended, ..outcome() };
        let (status, text, root) = finished(cut, "-w unique-ids");
        assert_eq!(status, expected, "{text}");
        let warning = format!("!!! CUT SHORT: The test ended early ({why})");
        assert!(unwrapped(&text).starts_with(&warning), "{text}");
        let word = if expected == INTERRUPTED { "none" } else { "unknown" };
        assert!(text.contains(&format!("\nverdict         {word} (the test was cut short)")), "{text}");
        assert_eq!(text.lines().last(), Some(closing));
        let read = |name: &str| std::fs::read_to_string(root.path().join("latest").join(name)).expect("a file");
        let results = edn::read(&read("results.edn")).expect("EDN");
        let marked = results.get("gloomers").and_then(|ours| ours.get("cut-short"));
        assert_eq!(marked, Some(&Value::str(why.as_str())));
        assert!(read("report.html").contains("The test ended early"), "{why}");
    }
}

#[test]
fn the_summary_lists_remarks_and_files_that_could_not_be_written() {
    let root = tempfile::tempdir().expect("a folder");
    let mut store = RunFolder::create(root.path(), "unique-ids");
    store.record_error("cannot write history.edn: no room".into());
    let mut noted = outcome();
    noted.extended.remarks.push(Remark::Reported("the log of n1 holds the first 64 MiB".into()));
    let line = "-w unique-ids --junit /nonexistent/junit.xml";
    let (status, text, results) = reported(noted, line, &mut store);
    assert_eq!(status, VALID, "{text}");
    assert!(text.contains("note            the log of n1 holds the first 64 MiB\n"), "{text}");
    assert!(text.contains("missing         cannot write history.edn: no room\n"), "{text}");
    assert!(text.contains("missing         cannot write /nonexistent/junit.xml: "), "{text}");
    let results = results.to_string();
    assert!(results.contains(":remarks [\"the log of n1 holds the first 64 MiB\"]"), "{results}");
}

#[test]
fn a_muted_node_fails_a_test_and_never_changes_maelstroms_verdict() {
    for (line, word) in [("-w unique-ids", "invalid"), ("-w unique-ids --strict", "invalid with --strict")] {
        let mut muted = outcome();
        let (node, bad_line) = ("n1".into(), "hello".into());
        muted.extended.muted = vec![Muted { node, line: bad_line, reason: BadLine::NotAnObject, late_reply: false }];
        let (status, text, root) = finished(muted, line);
        assert_eq!(status, INVALID, "{text}");
        assert!(text.lines().last().is_some_and(|last| last.contains("invalid!")), "{text}");
        let verdict = text.lines().find_map(|line| line.strip_prefix("verdict         ")).expect("a verdict");
        assert_eq!(verdict, format!("{word} (valid under Maelstrom's rules)"));
        let results = std::fs::read_to_string(root.path().join("latest/results.edn")).expect("results");
        let results = edn::read(&results).expect("EDN");
        assert_eq!(Verdict::of(&results), Verdict::False, "the results must agree with the status");
        assert_eq!(results.get("gloomers").and_then(|ours| ours.get("maelstrom-valid?")), Some(&true.into()));
        let quoted = results.get("gloomers").and_then(|ours| ours.get("muted")).expect("quoted").to_string();
        assert_eq!(quoted, format!("[{{:node \"n1\", :line \"hello\", :reason \"{}\"}}]", BadLine::NotAnObject));
    }
}

#[test]
fn lateness_is_reported_in_milliseconds() {
    let mut late = outcome();
    for us in [100, 100, 2_500] {
        late.extended.lateness.add(Duration::from_micros(us));
    }
    let (_, text, _) = finished(late, "-w unique-ids");
    assert!(text.contains("delivery error  0.9 ms mean, 2.5 ms p99, 2.5 ms max\n"), "{text}");
}

#[test]
fn a_strict_finding_is_a_warning_directly_above_the_closing_line() {
    let lines = "{:index 0, :time 0, :type :invoke, :process 0, :f :broadcast, :value 4}
                 {:index 1, :time 5, :type :ok, :process 0, :f :broadcast, :value 4}
                 {:index 2, :time 6, :type :invoke, :process 0, :f :read, :value nil}
                 {:index 3, :time 9, :type :ok, :process 0, :f :read, :value [4 4]}";
    let outcome = Outcome { history: lines.parse().expect("a history"), ..Outcome::default() };
    let (status, text, _root) = finished(outcome, "-w broadcast");
    assert!(status == VALID && text.starts_with("verdict         valid\n") && text.contains("looks good"), "{text}");
    let (_, warning) = text.split_once("\n\nwarning         ").expect("a warning");
    let expected = "4; Maelstrom ignores this, but --strict would fail the test Everything looks good!";
    assert!(unwrapped(warning).contains(expected), "{text}");
}

#[test]
fn the_report_advises_passing_the_seed_only_if_the_seed_was_drawn_at_random() {
    let has_note = |line| {
        let mut outcome = outcome();
        outcome.extended.is_reproducible = true;
        finished(outcome, line).1.contains("pass this run's seed")
    };
    assert_eq!(["-w unique-ids --virtual-time", "-w unique-ids --virtual-time --seed 1"].map(has_note), [true, false]);
}
