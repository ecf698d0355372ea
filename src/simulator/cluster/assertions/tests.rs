//! Tests of the line format and of the collector's limits.

use super::line::{MAX_DETAILS_CHARS, MAX_NAME_CHARS};
use super::testing::{collector, read, reported, violated};
use super::*;

#[test]
fn each_kind_is_reached_and_violated_by_its_own_conditions() {
    let (neither, reached, both) = ((false, false), (true, false), (true, true));
    for (kind, expected) in [
        (Kind::Always, [neither, both, reached]),
        (Kind::AlwaysOrUnreachable, [neither, both, reached]),
        (Kind::Sometimes, [neither, neither, reached]),
        (Kind::Reachable, [neither, reached, reached]),
        (Kind::Unreachable, [neither, both, both]),
    ] {
        let found = [None, Some(false), Some(true)].map(|condition| {
            let all = reported(&[(kind, "m", condition), (kind, "m", None)]);
            assert_eq!(all.has_evaluations, condition.is_some());
            (all.known[&Assertion { kind, message: "m".into() }].is_reached, !all.violations.is_empty())
        });
        assert_eq!(found, expected, "{kind:?}");
    }
}

#[test]
fn interleaved_writers_keep_their_lines_and_the_first_violation_keeps_its_host_and_time() {
    let (mut collector, lines) = (collector(), [violated("a") + "\n", violated("b") + "\n"]);
    for index in 0..lines[0].len() {
        for (writer, line) in lines.iter().enumerate() {
            collector.feed(1, writer, Time::from_millis(2), &line.as_bytes()[index..=index]);
        }
    }
    for host in [0, 1, 0] {
        collector.feed(host, 0, Time::from_millis(9), lines[0].as_bytes());
    }
    let all = collector.take(Time::from_millis(5));
    let Violation { host, time_us, other_hosts, location, .. } = &all.violations[0];
    assert_eq!((&**host, *time_us, &other_hosts[..]), ("c0", -3_000, &["n0".to_owned()][..]));
    assert_eq!(location.as_ref().map(ToString::to_string).as_deref(), Some("node.py:7"));
    assert_eq!((all.violations.len(), all.notes().len()), (2, 0));
}

#[test]
fn other_lines_of_an_sdk_are_no_assertions_and_are_not_malformed() {
    let lines = [r#"{"antithesis_sdk":{}}"#, r#"{"antithesis_guidance":{"hit":true}}"#, r#"{"my event":1}"#, ""];
    let notes = read(lines.map(str::to_owned)).notes();
    assert!(notes.len() == 1 && notes[0].contains("no assertion was read"), "{notes:?}");
    assert!(reported(&[(Kind::Always, "m", None)]).notes()[0].contains("evaluated none"));
}

#[test]
fn a_malformed_line_is_quoted_with_its_problem() {
    let valid = violated("m");
    for (line, problem, is_assertion) in [
        ("hello\x1b".to_owned(), r"n0 wrote text that is not a JSON object: hello\u{1b}", false),
        (valid[..40].to_owned(), "n0 wrote an unfinished line: {", true),
        (valid.replace("\"hit\"", "\"hot\""), "an invalid assertion (missing field `hit`): {", true),
        (valid.replace("antithesis_", ""), "without the outer key", true),
        (serde_json::json!({ "msg": valid }).to_string(), "without the outer key", true),
        (valid.replace("always", "never"), "unknown variant `never`", true),
    ] {
        let all = read([line, "[]".to_owned()]);
        assert!(all.notes()[0].starts_with("2 lines") && all.notes()[0].contains(problem), "{:?}", all.notes());
        assert_eq!(all.has_unreadable_assertion, is_assertion);
        assert_eq!(all.notes().concat().contains("uses an Antithesis SDK"), !is_assertion);
    }
}

#[test]
fn a_condition_that_is_not_a_bool_follows_the_rules_of_python() {
    let falsy = ["null", "0", "0.0", "-0.0", r#""""#, "[]", "[ ]", "{}"];
    let truthy = ["1", "-2.5", "1e999", "NaN", r#"" ""#, r#""false""#, "[0]", "[[]]", r#"{"a":null}"#];
    for condition in falsy.iter().chain(&truthy) {
        let all = read([violated("m").replace(r#""condition":false"#, &format!(r#""condition": {condition} "#))]);
        assert_eq!((all.violations.is_empty(), all.notes()), (truthy.contains(condition), vec![]), "{condition}");
    }
}

#[test]
fn floats_that_json_lacks_do_not_hide_a_violation() {
    let all = read([violated("a \"NaN\\").replace("null", r#"{"inf": [NaN, -Infinity, -nan]}"#)]);
    assert_eq!(all.violations[0].assertion.message, "a \"NaN\\");
    assert_eq!(all.violations[0].details.as_deref(), Some(r#"{"inf": ["NaN", "-Infinity", "-nan"]}"#));
}

#[test]
fn a_line_is_read_up_to_its_limit_and_its_texts_are_cut_off() {
    let line = violated(&"m".repeat(MAX_NAME_CHARS + 1));
    let padded = |bytes: usize| line.replace("null", &format!("\"{}\"", "x".repeat(bytes + 2 - line.len())));
    let Violation { assertion, details, .. } = read([padded(MAX_LINE_BYTES)]).violations.remove(0);
    let lengths = [assertion.message, details.expect("details")].map(|text| text.chars().count());
    assert_eq!(lengths, [MAX_NAME_CHARS + 1, MAX_DETAILS_CHARS + 1], "each ends with an ellipsis");
    let all = read([padded(MAX_LINE_BYTES + 1)]);
    assert!(all.has_unreadable_assertion && all.notes()[0].contains("more than 4 MiB"), "{:?}", all.notes());
}

#[test]
fn assertions_beyond_the_limit_are_still_checked() {
    let mut collector = collector();
    let mut report = |number: usize, condition| {
        let assertion = Assertion { kind: Kind::Always, message: number.to_string() };
        collector.record(0, Time::ZERO, AssertionLine { assertion, condition, location: None, details: None });
        collector.assertions.is_truncated
    };
    assert!(!(0..MAX_ASSERTIONS).any(|number| report(number, Some(true))));
    assert!((0..=MAX_VIOLATED).all(|number| report(MAX_ASSERTIONS + number, Some(false))));
    let all = collector.take(Time::ZERO);
    assert_eq!((all.known.len(), all.violations.len(), all.notes().len()), (MAX_ASSERTIONS, MAX_VIOLATED, 1));
}

#[test]
fn only_the_python_notice_and_its_empty_line_are_removed() {
    let (mut filter, notice) = (NoticeFilter::default(), r#"Assertion output will be sent to: "/a""#);
    let removed = ["", notice, "{}", "", "", "Assertion failed"].map(|line| filter.try_consume(line.as_bytes()));
    assert_eq!(removed, [false, true, false, true, false, false]);
}
