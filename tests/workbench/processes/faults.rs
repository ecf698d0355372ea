//! Checks that a broken node gets the same verdict and exit code as under Maelstrom.

use serde_json::{Value, json};
use test_support::patience::with_slack;
use test_support::run::Folder;

use super::broken::{EXIT_STATUS, GARBAGE, GOOD_REQUESTS, LAST_GARBAGE_LINE};
use super::run::{Run, time_limit};

const ECHO: &str = "-w echo --node-count 1 --rate 50";
/// A workload that stays valid even if some requests get no reply.
const IDS: &str = "-w unique-ids --node-count 1 --rate 50";

/// Runs a node that stops replying after [`GOOD_REQUESTS`], for long enough that it gets that far.
fn run_until_silent(bug: &str, options: &str) -> Run {
    let attempt =
        |slack| Run::of_broken(bug, &format!("{options} {} --client-timeout {}", time_limit(2, slack), 2 * slack));
    let count = |run: &Run, text| run.entries(text) as u64;
    with_slack(attempt, |run| count(run, ":type :ok") >= GOOD_REQUESTS && count(run, ":type :invoke") > GOOD_REQUESTS)
}

#[test]
fn a_node_that_forgets_values_is_invalid() {
    let run = Run::of_broken_lasting(3, "forgets", "-w broadcast --node-count 1 --rate 50 --seed 1");
    run.assert_verdict(false, 1);
    assert_eq!(run.result("/workload/valid"), json!(false));
    let (lost, stable) = (run.count("/workload/lost-count"), run.count("/workload/stable-count"));
    assert!(lost > 0 && stable > 0, "{lost} {stable}");
    let lost = run.result("/workload/lost");
    assert!(lost.as_array().expect("an array").iter().all(|value| value.as_u64().is_some_and(|odd| odd % 2 == 1)));
}

#[test]
fn a_node_that_repeats_ids_is_invalid() {
    let run = Run::of_broken_lasting(2, "repeats-ids", IDS);
    run.assert_verdict(false, 1);
    assert_eq!(run.result("/workload/valid"), json!(false));
    assert_eq!(run.count("/workload/duplicated-count"), 10);
}

/// Asserts that the run quotes the line for which the node was muted. Maelstrom's verdict reflects only that the node
/// stopped replying.
fn assert_muted(run: &Run) {
    let muted = run.result("/gloomers/muted");
    let quoted: Vec<_> = muted.as_array().expect("an array").iter().map(|muted| &muted["line"]).collect();
    assert_eq!(quoted, [&Value::from(GARBAGE)]);
    assert_eq!(run.result("/gloomers/muted/0/node"), json!("n0"));
    assert!(run.reports(GARBAGE), "{}", run.stdout);
    assert!(run.reports(&format!("ends with:   at line 7 / {LAST_GARBAGE_LINE}")), "{}", run.stdout);
    assert_eq!(run.count("/stats/ok-count"), GOOD_REQUESTS);
    assert!(run.count("/stats/count") > GOOD_REQUESTS);
}

#[test]
fn a_node_that_prints_garbage_is_muted_and_quoted() {
    let run = run_until_silent("prints-garbage", IDS);
    run.assert_verdict(false, 1);
    assert_muted(&run);
}

#[test]
fn a_muted_node_fails_a_strict_test() {
    let run = run_until_silent("prints-garbage", &format!("{IDS} --strict"));
    run.assert_verdict(false, 1);
    assert_eq!(run.result("/gloomers/maelstrom-valid"), true);
    assert_muted(&run);
}

#[test]
fn a_muted_echo_node_fails_although_maelstrom_ignores_its_missing_replies() {
    let run = run_until_silent("prints-garbage", ECHO);
    run.assert_verdict(false, 1);
    assert_muted(&run);
}

#[test]
fn a_node_that_exits_leaves_a_history_without_a_verdict() {
    let run = run_until_silent("exits", ECHO);
    run.assert_no_verdict();
    let crash = format!("n0 crashed (exit status: {EXIT_STATUS}) at");
    for expected in ["verdict none, because n0 crashed", &crash, "n0 wrote to stderr: oh no"] {
        assert!(run.reports(expected), "{expected}: {}", run.stdout);
    }
    let closing = run.stdout.lines().last().expect("the output is not empty");
    assert!(closing.starts_with("There is no verdict: "), "{closing}");
    let notices: Vec<_> = run.stderr.match_indices("n0 crashed (exit status: 3): oh no\n").collect();
    assert_eq!(notices.len(), 1, "{}", run.stderr);
    assert!(
        notices[0].0 < run.stderr.find("stopping the nodes").expect("the shutdown phase is logged"),
        "{}",
        run.stderr
    );
    let history = run.file("history.edn").expect("read the history");
    let ok_count = history.lines().filter(|op| op.contains(":type :ok")).count();
    assert_eq!(u64::try_from(ok_count), Ok(GOOD_REQUESTS));
}

#[test]
fn a_node_that_does_not_initialize_ends_the_test_before_it_starts() {
    std::thread::scope(|scope| {
        for (bug, timeout) in [("exits-at-init", ""), ("refuses-init", ""), ("ignores-init", "--init-timeout 1")] {
            scope.spawn(move || {
                let run = Run::of_broken(bug, &format!("{ECHO} {timeout}"));
                run.assert_no_verdict();
                assert_eq!(run.file("history.edn"), None);
                assert!(run.reports("The test could not be run: n0 "), "{}", run.stdout);
            });
        }
    });
}

#[test]
fn a_node_must_reply_to_init_within_the_given_timeout() {
    let run = Run::of_broken("ignores-init", &format!("{ECHO} --init-timeout 0.2"));
    run.assert_no_verdict();
    assert!(run.reports("n0 did not reply to init within 0.2 s"), "{}", run.stdout);
}

#[test]
fn a_node_that_never_replies_is_invalid() {
    let run = with_slack(
        |slack| Run::of_broken("never-answers", &format!("{IDS} {} --client-timeout 1", time_limit(2, slack))),
        |run| run.entries(":type :invoke") > 0,
    );
    run.assert_verdict(false, 1);
    assert_eq!((run.result("/stats/valid"), run.result("/workload/valid")), (json!(false), json!(true)));
    assert_eq!(run.count("/stats/ok-count"), 0);
    assert!(run.count("/stats/count") > 0);
    assert_eq!(run.result("/gloomers/muted"), json!([]));
}

/// Runs a test that must abort, and returns the stated reason with its wrapped lines joined.
fn abort_reason(bug: &str, options: &str) -> String {
    let run = Run::of_broken(bug, options);
    run.assert_no_verdict();
    let (_, rest) = run.stdout.split_once("\nThe test could not be run: ").expect(&run.stdout);
    rest.replace("\n    ", " ").lines().next().expect("a reason is given").to_owned()
}

#[test]
fn a_bad_init_reply_is_diagnosed() {
    let cases = [
        ("refuses-init", "n0 replied to init with error 13 (crash): cannot start: no disk"),
        ("init-of-another-type", "n0 replied to init, but the reply has the type `init_okay`, not `init_ok`: {"),
        ("init-without-in-reply-to", "instead: in_reply_to is missing"),
        ("init-in-reply-to-0", "instead: in_reply_to is 0, not 1"),
        ("pretty-init", "each message must be on a single line"),
        ("swapped-init", "its src is c0 and its dest is n0, but dest should be c0"),
        ("dies-of-swapped-init", "n0 sent init_ok with src c0 and dest n0 (swapped?)"),
        ("byte-order-mark", "a byte order mark (U+FEFF) before its message"),
        ("endless-init", "bytes without a newline; is stdout flushed? {"),
        ("ignores-init", "n0 did not reply to init within TIMEOUT s; it wrote nothing"),
    ];
    std::thread::scope(|scope| {
        for (bug, expected) in cases {
            scope.spawn(move || {
                let attempt = |slack| (abort_reason(bug, &format!("{ECHO} --init-timeout {}", 3 * slack)), 3 * slack);
                let (reason, timeout) = with_slack(attempt, |(reason, timeout)| {
                    reason.contains(&expected.replace("TIMEOUT", &timeout.to_string()))
                });
                let expected = &expected.replace("TIMEOUT", &timeout.to_string());
                assert!(reason.starts_with("n0 ") && reason.contains(expected), "{bug}: {reason}");
            });
        }
    });
}

#[test]
fn a_bad_topology_reply_is_diagnosed() {
    let options = "-w broadcast --node-count 1 --time-limit 2";
    let reason = abort_reason("refuses-topology", options);
    assert!(
        reason.ends_with("n0 replied to topology with error 10 (not-supported): topology not supported"),
        "{reason}"
    );
    let reason = abort_reason("ignores-topology", &format!("{options} --client-timeout 5"));
    assert!(reason.ends_with("n0 did not reply to topology within 5 s"), "{reason}");
}

#[test]
fn a_malformed_reply_is_reported_with_its_count_in_every_output() {
    let folder = Folder::new();
    let file = folder.path().join("junit.xml");
    let options = format!("-w broadcast --node-count 1 --rate 50 --junit '{}'", file.display());
    let run = Run::of_broken_lasting(2, "keeps-the-message", &options);
    run.assert_verdict(false, 1);
    let count = run.count("/stats/by-f/broadcast/count");
    let expected = format!("{count} × broadcast: the reply has the key `message`, which does not belong there: {{");
    assert!(run.reports(&expected), "{}", run.stdout);
    let report = run.file("report.html").expect("read the report");
    let junit = std::fs::read_to_string(file).expect("read the JUnit file");
    for text in [report, junit] {
        assert!(text.contains(&expected.replace(": {", "")), "{expected}");
    }
}

#[test]
fn a_wrong_in_reply_to_is_diagnosed() {
    std::thread::scope(|scope| {
        for (bug, expected) in [
            ("no-in-reply-to", "with in_reply_to missing: {"),
            ("in-reply-to-a-string", "with in_reply_to \"1\" (a string), not the integer 1: {"),
            ("in-reply-to-a-float", "with in_reply_to 1.0 (a float), not the integer 1: {"),
        ] {
            scope.spawn(move || {
                // The first request times out after the time limit, so it is the only one.
                let attempt = |slack| {
                    let timeout = 3 * slack;
                    let run =
                        Run::of_broken(bug, &format!("{ECHO} {} --client-timeout {timeout}", time_limit(2, slack)));
                    (run, format!("1 × echo: no reply within {timeout} s; n0 sent echo_ok to c2 {expected}"))
                };
                let (run, silent) = with_slack(attempt, |(run, silent)| run.reports(silent));
                run.assert_verdict(false, 1);
                assert!(run.reports(&silent), "{silent}\n{}", run.stdout);
            });
        }
    });
}

#[test]
fn the_last_value_of_a_duplicate_key_wins() {
    let run = Run::of_broken_lasting(2, "type-twice", ECHO);
    run.assert_verdict(true, 0);
    assert!(run.count("/stats/ok-count") > GOOD_REQUESTS);
}

#[test]
fn text_after_a_message_on_its_line_is_quoted_and_fails_a_strict_test() {
    std::thread::scope(|scope| {
        for (bug, quoted, strict, status) in [
            ("two-on-a-line", "First case: {", "", 0),
            ("two-on-a-line", "First case: {", "--strict", 1),
            ("trailing-text", "First case: and more", "--strict", 1),
        ] {
            scope.spawn(move || {
                let run = Run::of_broken_lasting(2, bug, &format!("{ECHO} {strict}"));
                run.assert_verdict(status == 0, status);
                let lines = run.count("/gloomers/unread/0/lines");
                assert_eq!(lines, run.count("/stats/ok-count"));
                let expected = format!(
                    "Node n0 printed extra text after a message on {lines} lines. The text was ignored. {quoted}"
                );
                assert!(run.reports(&expected), "{}", run.stdout);
            });
        }
    });
}
