//! Tests `gloomers trace` and the trace of a report on real programs.

use std::assert_matches;

use test_support::prose::collapse_whitespace;
use test_support::run::Outcome;

use crate::explain::citations::checked_marks;
use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, hints, is_possible};

/// Returns the rows that the command prints, each as its time in seconds and its text.
fn rows(run: &Run, arguments: &[&str]) -> Vec<(f64, String)> {
    let Outcome { status, stdout: text, .. } = run.command("trace", arguments);
    assert_eq!(status, 0, "{text}");
    let row = |line: &str| {
        let (time, text) = line.split_once(" s  ").expect("a row starts with its time");
        (time.trim().parse().expect("seconds"), text.to_owned())
    };
    text.lines().map(row).collect()
}

#[test]
fn within_one_instant_a_log_line_follows_its_cause_and_precedes_its_effect() {
    if !is_possible() {
        return;
    }
    let run = Run::of("counter_logs.py", "-w g-counter --node-count 1 --rate 5 --time-limit 1", 1);
    let rows = rows(&run, &[]);
    let starts = ["c", "n0 stderr: handling", "n0 -> lin-kv", "lin-kv -> n0", "n0 stderr: the sum is", "n0 -> "];
    assert!(rows.len() >= starts.len(), "{rows:#?}");
    assert!(rows.iter().zip(starts).all(|(row, start)| row.0 <= rows[0].0 && row.1.starts_with(start)), "{rows:#?}");
    assert!(rows.iter().all(|(_, text)| !text.contains("init") && !text.contains("received")), "{rows:#?}");
}

#[test]
fn a_small_failed_run_has_the_place_of_each_send_and_can_be_filtered() {
    if !is_possible() {
        return;
    }
    let run = Run::of("broadcast_local.py", "-w broadcast --node-count 2 --rate 8 --time-limit 1", 1);
    let all = rows(&run, &[]);
    let mut replies = all.iter().filter(|(_, text)| text.contains("broadcast_ok")).peekable();
    assert!(replies.peek().is_some() && replies.all(|(_, text)| text.contains(".py:")), "{all:#?}");

    let only = |is_wanted: &dyn Fn(&(f64, String)) -> bool| {
        all.iter().filter(|row| is_wanted(row)).cloned().collect::<Vec<_>>()
    };
    assert_eq!(rows(&run, &["--node", "n1"]), only(&|(_, text)| text.contains("n1")));
    assert_eq!(rows(&run, &["--node", "n1", "--node", "n0"]), all);
    let (time, _) = all[all.len() / 2];
    assert_eq!(
        rows(&run, &["--from", &format!("{time}s"), "--to", &time.to_string()]),
        only(&|row| row.0.total_cmp(&time).is_eq())
    );

    for (arguments, error) in [
        (&["--node", "n2"][..], "no node, client or service named n2"),
        (&["--from", "2s", "--to", "1s"], "earlier than --from"),
        (&["--from", "soon"], "--from soon"),
        (&["elsewhere"], "no such run"),
    ] {
        let Outcome { status, stdout: text, .. } = run.command("trace", arguments);
        assert!(status == 254 && text.contains(error), "{text}");
    }
}

#[test]
fn the_message_of_each_step_is_marked_whether_or_not_the_finding_cites_it() {
    if !is_possible() {
        return;
    }
    let steps = [
        ("1s", r#"invoke n0 {"type":"broadcast","message":11}"#),
        ("1s", "lose n0 > n1 news"),
        ("2s", r#"invoke n0 {"type":"broadcast","message":12}"#),
        ("2s", "repeat n0 > n1 news after 500ms"),
        ("3s", r#"invoke n0 {"type":"broadcast","message":13}"#),
        ("3s", "postpone n0 > n1 news by 500ms"),
        ("4s", r#"invoke n0 {"type":"broadcast","message":14}"#),
        ("4s", "delay n0 > n1 news by 500ms"),
    ];
    let run = Run::of_plan("broadcast_once.py", "-w broadcast --node-count 2 --strict", &steps);
    let (marked, stored) = (checked_marks(&run.printed), rows(&run, &[]));
    for word in ["DROPPED", "DUPLICATED", "again, which n0 sent", "POSTPONED", "LATENCY"] {
        assert!(marked.iter().any(|row| row.contains(word)), "{word}: {}", run.printed);
        assert!(stored.iter().any(|(_, row)| row.contains(word)), "{word}: {stored:#?}");
    }
}

#[test]
fn a_stale_read_of_the_value_that_created_a_key_is_marked_and_gets_its_hint() {
    if !is_possible() {
        return;
    }
    let steps = [("1s", r#"invoke n0 {"type":"add","delta":2}"#), ("1s", "stale n1 > seq-kv read by 1")];
    let run = Run::of_plan("counter_creates.py", "-w g-counter --node-count 2", &steps);
    let stale: Vec<_> = checked_marks(&run.printed).into_iter().filter(|row| row.contains("STALE")).collect();
    assert_matches!(stale[..], [row] if row.contains("seq-kv -> n1"), "{}", run.printed);
    let explanation = &run.explanations(&[])[0];
    assert_eq!(hints(explanation), ["stale-reads"]);
    Oracle::of(&run).check(explanation);
}

#[test]
fn the_report_of_a_lost_value_says_each_thing_once() {
    if !is_possible() {
        return;
    }
    // Each node lacks a value, so one is lost in whichever order the final reads occur.
    let steps = [
        ("1s", r#"invoke n0 {"type":"broadcast","message":11}"#),
        ("1s", "lose n0 > n1 news"),
        ("2s", r#"invoke n1 {"type":"broadcast","message":12}"#),
        ("2s", "lose n1 > n0 news"),
    ];
    let run = Run::of_plan("broadcast_once.py", "-w broadcast --node-count 2", &steps);
    let report = collapse_whitespace(&run.printed);
    let counts = ["never resent", " differ", "--strict"].map(|words| report.matches(words).count());
    assert_eq!(counts, [1, 1, 0], "{}", run.printed);
}
