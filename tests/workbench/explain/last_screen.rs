//! Tests that the last screen of a failed test shows the decisive events, and no innocent source line.

use std::fs;

use test_support::prose::mentions;

use super::{Run, is_possible, source};

const COLUMNS: usize = 80;
/// The shell's prompt takes the 24th row.
const ROWS: usize = 23;

const COUNTER: &str = "-w g-counter --node-count 2 --challenge-rules";
const ADD_ON_N0: &str = r#"invoke n0 {"type":"add","delta":1}"#;
const ADD_ON_N1: &str = r#"invoke n1 {"type":"add","delta":2}"#;
const RACE: [(&str, &str); 2] = [("1s", ADD_ON_N0), ("1s", ADD_ON_N1)];

fn run_counter(bug: &str, steps: &[(&str, &str)]) -> Run {
    let plan = crate::command_line::cause::plan_file(steps);
    let options = format!("{COUNTER} --virtual-time --scenario '{}' -- {bug}", plan.path().display());
    Run::with("last_screen.py", &options, 1)
}

/// Asserts that the report fits on a screen from the finding with this label on, and which phrases that part has.
#[track_caller]
fn assert_ending(Run { printed, .. }: &Run, label: &str, present: &[&str], absent: &[&str]) {
    let ending = printed[printed.rfind(&format!("\n{label}: ")).expect(printed)..].trim_start();
    let rows: usize = ending.lines().map(|line| line.chars().count().div_ceil(COLUMNS).max(1)).sum();
    assert!(rows <= ROWS, "{printed}");
    // Commands and paths are never wrapped.
    assert!(ending.lines().all(|line| line.chars().count() <= COLUMNS || line.contains('/')), "{printed}");
    assert_eq!(ending.matches("\ngloomers ").count(), 1, "{printed}");

    for phrase in present.iter().chain(&["report.html", "Analysis invalid!"]) {
        assert!(mentions(ending, phrase), "{phrase} is missing at the end of {printed}");
    }
    for phrase in absent.iter().chain(&["# innocent", "see also", "gloomers explain"]) {
        assert!(!mentions(ending, phrase), "{phrase} is at the end of {printed}");
    }
}

#[test]
fn a_refused_cas_is_shown_with_its_line_in_the_terminal_and_on_the_page() {
    if !is_possible() {
        return;
    }
    let run = run_counter("ignores", &RACE);
    assert_ending(&run, "wrong sum", &["lin-kv refused", "code 22", "`add_ok`", "# swaps"], &["code 20"]);

    let page = fs::read_to_string(run.file("report.html")).expect("a page");
    let (_, opening) = page.split_once(r#""opening":"#).expect("an opening");
    let (opening, _) = opening.split_once(r#""verbatim":"#).expect("the next key");
    assert!(opening.contains("code 22") && opening.contains("# swaps") && !opening.contains("# innocent"), "{opening}");
}

#[test]
fn a_warning_or_an_exception_in_a_log_is_an_event() {
    if is_possible() {
        assert_ending(&run_counter("warns", &RACE), "wrong sum", &["logged: the task that was spawned"], &[]);
        assert_ending(&run_counter("raises", &RACE), "wrong sum", &["logged: ValueError", "# raises"], &[]);
    }
}

#[test]
fn many_long_warnings_do_not_displace_the_first_event() {
    if is_possible() {
        assert_ending(&run_counter("chatters", &RACE), "wrong sum", &["code 22", "one one"], &["three three"]);
    }
}

#[test]
fn a_stalled_node_comes_before_the_wrong_sum() {
    if !is_possible() {
        return;
    }
    let later = [("2s", r#"invoke n0 {"type":"add","delta":10}"#), ("2s", r#"invoke n1 {"type":"add","delta":20}"#)];
    let run = run_counter("locks", &[RACE, later].concat());
    assert!(run.printed.contains("\nwrong sum: "), "{}", run.printed);
    assert_ending(&run, "unsuccessful", &["stopped serving add", "# waits"], &["wrong sum"]);
}

#[test]
fn a_dropped_message_is_shown_with_its_line() {
    if !is_possible() {
        return;
    }
    let steps = [("1s", "lose n1 > n0 news"), ("1s", r#"invoke n1 {"type":"broadcast","message":7}"#)];
    let run = Run::of_plan("broadcast_once.py", "-w broadcast --node-count 2", &steps);
    assert_ending(&run, "lost", &["hint:", "`news` to n0 was dropped", "node.send(peer"], &["node.reply"]);
}

#[test]
fn a_dropped_message_is_not_called_missing_if_a_copy_arrived() {
    if !is_possible() {
        return;
    }
    let run = |steps: &[(&str, &str)]| Run::of_plan("set_deltas.py", "-w g-set --node-count 2", steps);
    let add = ("1.5s", r#"invoke n1 {"type":"add","element":7}"#);

    let with_later_copy = [("1s", "lose n1 > n0 delta"), add];
    let with_earlier_copy = [("1s", "lose n0 > n1 delta_ok"), add, ("1.8s", "cut n0 | n1"), ("6s", "heal")];
    for steps in [&with_later_copy[..], &with_earlier_copy] {
        let explained = run(steps).explained(&[]);
        assert!(mentions(&explained, "every undelivered message arrived in another one"), "{explained}");
        assert!(!mentions(&explained, "did not arrive"), "{explained}");
    }

    let Run { printed, .. } = &run(&[("1s", "kill n0"), add, ("2.5s", "start")]);
    assert!(mentions(printed, "A later message with the same content arrived at"), "{printed}");
}

#[test]
fn a_wrong_poll_leads_to_the_reply_of_the_poll_and_not_to_that_of_the_send() {
    if is_possible() {
        let options = "-w kafka --node-count 1 --rate 100 --time-limit 1 --virtual-time -- slices";
        let run = Run::with("lookalikes.py", options, 1);
        let label = run.explanations(&[])[0]["anomaly"].as_str().expect("a name").to_owned();
        assert_ending(&run, &label, &["hint:", "`poll_ok`"], &["`send_ok`"]);
    }
}

#[test]
fn a_line_that_all_messages_pass_through_is_not_shown() {
    if !is_possible() {
        return;
    }
    let run = Run::of("echo_one_line.py", "-w echo --node-count 1 --time-limit 1", 1);
    assert!(mentions(&run.explained(&[]), "has no line of its own"));
    assert!(!run.printed.contains(&format!("{}:", source("echo_one_line.py"))), "{}", run.printed);
}
