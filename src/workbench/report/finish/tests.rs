//! Outcomes, and what is made of them.

use std::ffi::OsString;
use std::path::Path;

use super::*;
use crate::cli::options::Options;
use crate::cluster::OutputTail;
use crate::cluster::crash_output::excerpt;
use crate::network::{BadLine, Death, Journal, Muted};
use crate::runner::{Crash, Extended};
use gossip_gloomers_runtime::time::Time;

fn options(line: &str) -> Options {
    let line = format!("{line} --seed 7");
    Options::parse(line.split_whitespace().map(OsString::from)).expect("a good command line")
}

fn outcome() -> Outcome {
    let lines = "{:index 0, :time 0, :type :invoke, :process 0, :f :generate, :value nil}
                 {:index 1, :time 5, :type :ok, :process 0, :f :generate, :value 1}";
    Outcome { history: lines.parse().expect("a history"), ..Outcome::default() }
}

fn finished(outcome: Outcome, line: &str) -> (u8, String, tempfile::TempDir) {
    let root = tempfile::tempdir().expect("a folder");
    let mut store = RunFolder::create(root.path(), "unique-ids");
    let mut page = Vec::new();
    let Finished { status, .. } =
        finish(outcome, &options(line).config, &options(line).report, &mut store, (&mut page, Screen::File), &|_| None)
            .expect("written");
    (status, String::from_utf8(page).expect("text"), root)
}

/// An outcome in which nodes ended by themselves, each with the last line that it wrote to stderr.
fn crashed(nodes: &[(&str, &str)]) -> Outcome {
    let crash = |(node, last): &(&str, &str)| Crash {
        node: (*node).to_owned(),
        status: "exit status: 3".into(),
        after: Duration::from_millis(4_200),
        output_tail: OutputTail { stdout: vec!["{}".into(); 32], stderr: vec!["started".into(), (*last).to_owned()] },
    };
    let crashes: Vec<_> = nodes.iter().map(crash).collect();
    let death = |Crash { node, status, after, output_tail }: &Crash| {
        let (at, wrote) = (Time::ZERO + *after, excerpt(&output_tail.stderr));
        Death { at, node: node.as_str().into(), status: status.clone(), wrote }
    };
    let journal = Journal::default().with_deaths(crashes.iter().map(death).collect());
    Outcome { crashes, journal, ..outcome() }
}

#[test]
fn a_dead_node_leaves_a_history_but_no_verdict() {
    let (status, page, root) = finished(crashed(&[("n2", "oh no")]), "-w unique-ids");
    assert_eq!(status, BROKEN);
    let expected = "
crashed: Node n2 crashed with exit status: 3 after 4.20 s
           n2 wrote to stderr:
             oh no
           All that it wrote is in the run's node-logs/n2.log.

There is no verdict: n2 died after 4.20 s (exit status: 3): oh no
";
    let (before, path) = page.trim_end().rsplit_once('\n').expect("lines");
    assert_eq!(format!("{before}\n"), expected);
    assert!(path.ends_with("/report.html") && Path::new(path).is_file(), "{path}");
    let file = |name: &str| root.path().join("latest").join(name).exists();
    assert!(file("history.edn") && !file("results.edn"));
}

#[test]
fn each_cause_of_death_is_told_once_with_the_nodes_that_it_hit() {
    let all = [("n0", "port 81: busy"), ("n1", "port 82: busy"), ("n2", "port 83: busy"), ("n3", "no disk")];
    let (_, page, _root) = finished(crashed(&all), "-w unique-ids --node-count 4");
    assert!(page.contains("\ncrashed: Nodes n0 to n2 crashed with exit status: 3, the first after 4.20 s\n"), "{page}");
    let told = "n0 to n2 died, the first after 4.20 s (exit status: 3): port 81: busy; n3 died after 4.20 s (exit \
                status: 3): no disk\n";
    assert!(page.contains(&format!("\nThere is no verdict: every node is dead: {told}")), "{page}");
    assert!(!page.contains("port 82") && page.lines().count() < 20, "{page}");
}

#[test]
fn a_test_that_was_cut_short_is_judged_and_marked_everywhere() {
    for (failure, wanted, closing) in [
        (TestError::Halt(Halt::Interrupted), INTERRUPTED, "Interrupted; all nodes have been ended."),
        (TestError::Halt(Halt::Stopped), UNKNOWN, "Stopped where it was to; all nodes have been ended."),
        (
            TestError::InvalidConfig("no more".into()),
            BROKEN,
            "Maelstrom's rules pass this run, but the test was cut short: no more",
        ),
    ] {
        let why = failure.to_string();
        let extended = Extended { cut_short: Some(why.clone()), ..Extended::default() };
        let cut = Outcome { cut_short: Some(failure), extended, ..outcome() };
        let (status, page, root) = finished(cut, "-w unique-ids");
        assert_eq!(status, wanted, "{page}");
        assert!(page.starts_with(&format!("!!! CUT SHORT: The test was cut short after 0.0 s ({why})")), "{page}");
        assert!(page.contains("\nverdict         inconclusive; "), "{page}");
        assert_eq!(page.lines().rev().nth(1), Some(closing), "before the path of the page");
        let read = |name: &str| std::fs::read_to_string(root.path().join("latest").join(name)).expect("a file");
        let results = edn::read(&read("results.edn")).expect("EDN");
        let marked = results.get("gloomers").and_then(|ours| ours.get("cut-short"));
        assert_eq!(marked, Some(&Value::str(why.as_str())));
        assert!(read("report.html").contains("The test was cut short"), "{why}");
    }
}

#[test]
fn what_is_missing_and_what_else_is_to_be_known_are_in_the_summary() {
    let root = tempfile::tempdir().expect("a folder");
    let mut store = RunFolder::create(root.path(), "unique-ids");
    store.miss("cannot write history.edn: no room".into());
    let mut noted = outcome();
    noted.extended.remarks.push(Remark::Reported("the log of n1 holds the first 64 MiB".into()));
    let mut page = Vec::new();
    let line = "-w unique-ids --junit /nonexistent/junit.xml";
    let Finished { status, assessment } =
        finish(noted, &options(line).config, &options(line).report, &mut store, (&mut page, Screen::File), &|_| None)
            .expect("written");
    let page = String::from_utf8(page).expect("text");
    assert_eq!(status, VALID, "{page}");
    assert!(page.contains("note            the log of n1 holds the first 64 MiB\n"), "{page}");
    assert!(page.contains("missing         cannot write history.edn: no room\n"), "{page}");
    assert!(page.contains("missing         cannot write /nonexistent/junit.xml: "), "{page}");
    let results = assessment.expect("a verdict").to_edn().to_string();
    assert!(results.contains(":remarks [\"the log of n1 holds the first 64 MiB\"]"), "{results}");
}

#[test]
fn a_muted_node_fails_only_a_strict_test_and_never_changes_maelstroms_verdict() {
    for (line, wanted, closing) in
        [("-w unique-ids", VALID, "looks good"), ("-w unique-ids --strict", INVALID, "invalid!")]
    {
        let mut muted = outcome();
        let (node, line_of_node) = ("n1".into(), "hello".into());
        muted.extended.muted =
            vec![Muted { node, line: line_of_node, reason: BadLine::NotAnObject, late_reply: false }];
        let (status, page, root) = finished(muted, line);
        assert_eq!(status, wanted, "{page}");
        let last = page.lines().rev().nth(1);
        assert_eq!(page.contains("NODE n1 WAS MUTED"), status == VALID, "{page}");
        assert!(last.is_some_and(|last| last.contains(closing)), "{page}");
        let verdict = page.lines().find_map(|line| line.strip_prefix("verdict         ")).expect("a verdict");
        let wanted = if status == VALID { "valid" } else { "invalid with --strict; Maelstrom's verdict is valid" };
        assert_eq!(verdict, wanted, "it agrees with the last line");
        let results = std::fs::read_to_string(root.path().join("latest/results.edn")).expect("results");
        let results = edn::read(&results).expect("EDN");
        assert_eq!(Verdict::of(&results), Verdict::from(status == VALID), "it agrees with the exit status");
        assert_eq!(results.get("gloomers").and_then(|ours| ours.get("maelstrom-valid?")), Some(&true.into()));
        let quoted = results.get("gloomers").and_then(|ours| ours.get("muted")).expect("quoted").to_string();
        assert_eq!(
            quoted,
            "[{:node \"n1\", :line \"hello\", :reason \"a JSON value on stdout that is not an object\"}]"
        );
    }
}

#[test]
fn lateness_is_reported_in_milliseconds() {
    let mut late = outcome();
    for us in [100, 100, 2_500] {
        late.extended.lateness.add(Duration::from_micros(us));
    }
    let (_, page, _) = finished(late, "-w unique-ids");
    assert!(page.contains("delivery error  0.9 ms mean, 2.5 ms p99, 2.5 ms max\n"), "{page}");
}

#[test]
fn a_strict_finding_is_a_warning_directly_above_the_closing_line() {
    let lines = "{:index 0, :time 0, :type :invoke, :process 0, :f :broadcast, :value 4}
                 {:index 1, :time 5, :type :ok, :process 0, :f :broadcast, :value 4}
                 {:index 2, :time 6, :type :invoke, :process 0, :f :read, :value nil}
                 {:index 3, :time 9, :type :ok, :process 0, :f :read, :value [4 9]}";
    let outcome = Outcome { history: lines.parse().expect("a history"), ..Outcome::default() };
    let (status, page, _root) = finished(outcome, "-w broadcast");
    assert!(status == VALID && page.starts_with("verdict         valid\n") && page.contains("looks good"), "{page}");
    let above_closing = page.lines().rev().nth(2).expect("a line above the closing line and the link");
    assert!(above_closing.starts_with("warning         "), "{page}");
    assert!(above_closing.ends_with(": 9; Maelstrom does not count this, --strict does"), "{page}");
}
