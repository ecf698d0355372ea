//! Tests the format of facts and their rules, with the nodes n0 and n1 and the clients c0 and c1.

use super::line::{MAX_KEY_BYTES, MAX_ROLE_BYTES};
use super::*;

/// Runs a script. Each line is a host's index and its next line on stderr, an event, `kill` or `restart`.
fn run(script: &[(usize, &str)]) -> FactChecker {
    let checker = FactChecker::new(&["n0", "n1", "c0", "c1"].map(str::to_owned), 2);
    for host in 0..4 {
        checker.start(host);
    }

    for (millis, &(host, line)) in (0..).zip(script) {
        let now = Time::from_millis(millis);
        match line {
            "kill" => checker.end(host),
            "restart" => {
                checker.end(host);
                checker.start(host);
            }
            _ if line.starts_with("{\"@") => drop(checker.read_event(host, now, line.as_bytes())),
            _ => checker.read_stderr(host, now, format!("{line}\n").as_bytes()),
        }
    }
    checker
}

fn facts(script: &[(usize, &str)]) -> Facts {
    run(script).take(Time::ZERO).unwrap_or_default()
}

/// Returns the violations of a script that has no malformed fact.
fn violations(script: &[(usize, &str)]) -> String {
    let facts = facts(script);
    assert_eq!(facts.malformed, None);
    facts.violations.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

#[test]
fn the_first_disagreement_about_each_name_is_kept_with_both_reports() {
    let lines = ["leader 1 = n0", "leader  1=n0\r", "leader 2 = n1", "leader 1 = n1", "leader 2 = n0", "leader 2 = n2"];
    let lines = lines.map(|line| format!("@fact agree {line}"));
    let script: Vec<_> = [0, 1].into_iter().cycle().zip(lines.iter().map(String::as_str)).collect();
    assert_eq!(violations(&script), "n0 and n1 disagree about `leader 1`");
    let facts = run(&script).take(Time::from_millis(1)).expect("facts were reported");
    let reports = facts.violations[0].reports.clone().map(|it| (it.describe("leader 1"), it.time_us));
    let expected = [("n0 reported `leader 1 = n0`", -1_000), ("n1 reported `leader 1 = n1`", 2_000)];
    assert_eq!((facts.count, reports), (6, expected.map(|(text, time)| (text.to_owned(), time))));
}

#[test]
fn values_are_compared_beyond_the_part_that_is_kept_and_byte_by_byte() {
    let [one, other] = ["a", "b"].map(|end| format!("@fact agree k = {}{end}", "=".repeat(MAX_VALUE_CHARS)));
    assert_eq!(violations(&[(0, &one), (0, "restart"), (0, &other)]), "`k` changed on n0 across a restart");
    let checker = run(&[]);
    checker.read_stderr(0, Time::ZERO, b"@fact agree k = \xfe\n@fact agree k = \xff\n");
    assert_eq!(checker.take(Time::ZERO).expect("facts were reported").violations.len(), 1);
}

#[test]
fn a_restart_resets_a_monotonic_value_but_not_a_durable_one() {
    let around = |rule: &str, host, between| {
        let [high, low] = [10, 9].map(|value| format!("@fact {rule} term = {value}"));
        violations(&[(0, &high), (0, &high), (0, between), (host, &low)])
    };
    assert_eq!(around("monotonic", 0, "a log line"), "`term` decreased from 10 to 9 on n0");
    assert_eq!(around("durable", 0, "restart"), "`term` decreased from 10 to 9 on n0 across a restart");
    assert_eq!([around("monotonic", 0, "restart"), around("durable", 1, "")], ["", ""]);
}

#[test]
fn a_client_may_report_late_but_not_go_back_within_one_process_of_its_node() {
    let [high, low] = ["@fact for n1 monotonic commit = 5", "@fact for n1 monotonic commit = 4"];
    assert_eq!(violations(&[(2, high), (2, low)]), "`commit` decreased from 5 to 4 on n1");
    assert_eq!(violations(&[(2, high), (3, low)]), "");
    assert_eq!(violations(&[(2, high), (1, "restart"), (2, high), (2, low)]), "");
    assert_eq!(violations(&[(1, "restart"), (2, low), (2, high), (2, low)]), "`commit` decreased from 5 to 4 on n1");
}

#[test]
fn a_line_may_come_in_pieces_and_is_dropped_if_a_kill_cuts_it_off() {
    let checker = run(&[]);
    for piece in ["@fa", "ct durable term = 1", "2\n@fact durable term = 1"] {
        checker.read_stderr(0, Time::ZERO, piece.as_bytes());
    }
    checker.end(0);
    checker.read_stderr(0, Time::ZERO, b"\n");
    let facts = checker.take(Time::ZERO).expect("facts were reported");
    assert_eq!((facts.count, facts.violations.len(), facts.notes().count(), &facts.malformed), (1, 0, 1, &None));
}

#[test]
fn facts_that_never_get_their_newline_are_malformed() {
    for text in ["@fact agree k = 1", "@fact agree j = 1\n@fact agree k = 1@fact agree k = 2"] {
        let checker = run(&[]);
        checker.read_stderr(0, Time::ZERO, text.as_bytes());
        assert!(checker.take(Time::ZERO).is_some_and(|facts| facts.malformed.is_some()), "{text}");
    }
}

#[test]
fn the_message_of_a_structured_logger_means_the_same_as_a_line() {
    for line in [
        r#"time=12:00 level=INFO msg="@fact agree k = \"<\"" node=n1"#,
        r#" INFO | msg="@fact agree k = \"<\"""#,
        r#"  "msg": "@fact agree k = \"<\"","#,
        r#"{"level": "a = (", "msg": "@fact agree k = \"\u003c\"\n", "node": "n1"}"#,
        r#"{"text":"INFO @fact agree k = ...","fields":{"Message":"@fact agree k = \"<\""}}"#,
    ] {
        assert_eq!(violations(&[(1, line), (0, r#"@fact agree k = "<""#)]), "");
        assert_eq!(violations(&[(1, line), (0, "@fact agree k = 1")]), "n1 and n0 disagree about `k`");
    }
}

#[test]
fn ordinary_logs_and_source_code_are_no_facts() {
    for line in [
        "mail me@fact.org, or me@fact for help",
        r#"level=INFO msg="@factory for n1 role leader""#,
        r#"{"@factor": 2}"#,
        r#"console.error({"msg": "@fact agree k = " + v})"#,
        r#"    log(level, msg="@fact agree k = %d")"#,
        "const line = `@fact agree k = ${v}`",
        "+ echo '@fact role leader'",
    ] {
        assert_eq!(run(&[(0, line)]).take(Time::ZERO), None, "{line}");
    }
}

#[test]
fn a_value_may_contain_equals_signs_where_the_key_clearly_ends() {
    for rest in [" = put x = 1", "=YQ==", "={a=1, b=2}"] {
        assert_eq!(facts(&[(0, &format!("@fact agree k{rest}"))]).by_name, [("k".to_owned(), 1)].into(), "{rest}");
    }
}

#[test]
fn a_role_lasts_until_the_next_one_or_a_kill() {
    let role = |script| run(script).role(1).map_or_default(|role| role.to_string());
    assert_eq!(role(&[(1, "@fact role follower"), (2, "@fact for n1 role leader")]), "leader");
    assert_eq!(role(&[(1, "@fact role leader"), (1, "restart")]), "");
    assert_eq!(role(&[(1, "kill"), (2, "@fact for n1 role leader")]), "");
    assert_eq!(run(&[(1, "@fact role leader")]).take(Time::ZERO), None);
}

#[test]
fn an_event_means_the_same_as_a_line() {
    let event = r#"{"@fact": {"rule": "agree", "key": "entry 1", "value": {"b": 1, "a": 2}, "for": "n1"}}"#;
    let after = |line| violations(&[(2, event), (2, r#"{"other": "@fact"}"#), (0, line)]);
    assert_eq!(after(r#"@fact agree entry 1 = {"a":2,"b":1}"#), "");
    assert_eq!(after("@fact agree entry 1 = x"), "n1 and n0 disagree about `entry 1`");
}

#[test]
fn a_malformed_fact_is_described_and_other_lines_are_ignored() {
    let long = |start: &str, bytes: usize, end: &str| format!("{start}{}{end}", "x".repeat(bytes));
    let at_limit = |extra: usize| {
        let line = long("@fact agree k = ", MAX_LINE_BYTES - 16 + extra, "");
        [long("@fact agree ", MAX_KEY_BYTES + extra, "=1"), long("@fact role ", MAX_ROLE_BYTES + extra, ""), line]
    };
    let [key, role, line] = at_limit(1);
    for (host, line, problem) in [
        (0, "@fact", "the rule must be"),
        (0, "@fact same k = 1", "and not same"),
        (0, "@fact agree leader 3 n1", "needs a key and a value"),
        (0, "@fact agree = 1", "needs a key and a value"),
        (0, "@fact durable term = 1.5", "must be an integer"),
        (0, "@fact for n7 role leader", "there is no node n7"),
        (0, "@fact at main.go role leader", "needs a file and a line"),
        (2, "@fact role leader", "only a node has a role"),
        (0, "WARNING:root:@fact role leader", "must start the line"),
        (0, "12:00:00 @fact role leader", "must start the line"),
        (0, r#"{"@fact": 1}"#, "must be an object"),
        (0, r#"{"@fact": {"node": "n0"}}"#, "the field node is not"),
        (0, "@fact: agree k = 1", "the first word must be"),
        (0, r#"msg="@FACT agree k = 1""#, "the first word must be"),
        (0, r#"msg="@fact agree k" value=1"#, "needs a key and a value"),
        (0, r#"msg="@fact agree k = \x1b""#, "not a valid JSON string"),
        (0, r#"INFO "@fact agree k = 1""#, "must start the line"),
        (0, "{'msg': '@fact agree k = 1'}", "must start the line"),
        (0, "@fact agree leader term=3 = n0", "ambiguous"),
        (0, "@fact agree leader term=3 id=n0", "ambiguous"),
        (0, "@fact agree k = Entry {", "on the next line"),
        (0, "@fact agree k = {'a': 1,", "on the next line"),
        (0, "@fact agree k = 1@fact agree k = 2", "its own line"),
        (0, r#"{"@fact": {"value": NaN}}"#, "not valid JSON"),
        (0, r#"{"@fact agree k = 1": {}}"#, "the name of the event"),
        (0, &key, "the key is longer"),
        (0, &role, "a role must be one word"),
        (0, &line, "longer than 64 KiB"),
    ] {
        let description = facts(&[(host, line)]).describe_malformed().expect(line);
        assert!(description.contains(problem), "{description}");
    }
    let others = ["@factory", "a @fact of life", r#"    print(f"@fact agree {k} = {v}")"#].map(str::to_owned);
    for line in at_limit(0).iter().chain(&others) {
        assert_eq!(violations(&[(0, line)]), "");
    }
}

#[test]
fn old_keys_and_further_violations_are_forgotten_beyond_the_limits() {
    let checker = run(&[]);
    let report = |line: String| checker.read_stderr(0, Time::ZERO, format!("@fact agree {line}\n").as_bytes());
    (0..=2 * KEPT_KEYS).for_each(|key| report(format!("k{key} = a")));
    report("k0 = b".to_owned());
    (0..=MAX_VIOLATIONS).for_each(|key| report(format!("k{} = b", KEPT_KEYS + key)));
    let facts = checker.take(Time::ZERO).expect("facts were reported");
    assert_eq!((facts.violations.len(), &facts.violations[0].key), (MAX_VIOLATIONS, &format!("k{KEPT_KEYS}")));
    assert_eq!((facts.notes().count(), facts.by_name.len()), (1, MAX_NAMES));
}

#[test]
fn every_running_node_must_reach_the_highest_value_from_before_the_wait() {
    let [one, five, nine] = ["@fact converge a = 1", "@fact converge a = 5", "@fact converge a = 9"];
    for (before, during, expected) in [
        (&[(0, five), (1, one)][..], &[][..], Some("it is 1, but n0 had reached 5")),
        (&[(0, five), (1, one)], &[(0, nine), (1, five)], None),
        (&[(0, five), (1, one)], &[(0, one)], None),
        (&[(0, five), (1, one), (1, "kill")], &[], None),
        (&[(0, five)], &[(2, "@fact for n1 converge a = 5")], None),
        (&[(0, five)], &[], Some("n1 has not reported it since it last started")),
        (&[(0, five), (1, five), (1, "restart")], &[], Some("n1 has not reported it since it last started")),
    ] {
        let checker = run(before);
        assert!(checker.set_targets());
        for (host, line) in during {
            checker.read_stderr(*host, Time::ZERO, format!("{line}\n").as_bytes());
        }
        assert_eq!(checker.has_converged(), expected.is_none(), "{before:?} {during:?}");
        checker.judge_convergence();
        let found = checker.take(Time::ZERO).and_then(|facts| facts.violations.first().map(ToString::to_string));
        assert_eq!(found.is_some(), expected.is_some());
        assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()), "{before:?}");
    }
}

#[test]
fn only_nodes_have_converging_values_and_their_keys_are_bounded() {
    let lines: Vec<_> = (0..=MAX_CONVERGING_KEYS).map(|key| format!("@fact converge a {key} = 1")).collect();
    let script: Vec<_> = lines.iter().chain(&lines[..1]).map(|line| (0, &**line)).collect();
    assert_eq!(facts(&script).malformed.map(|lines| lines.count), Some(1));
    assert!(facts(&[(2, &lines[0])]).malformed.is_some());
}
