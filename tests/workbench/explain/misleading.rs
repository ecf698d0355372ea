//! Tests that explanations state facts, even if the facts suggest a mistake that the program does not have.

use serde_json::{Value, json};
use test_support::binary;
use test_support::prose::mentions;
use test_support::run::Outcome;

use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, has_part, hints, is_possible};

const SET: &str = "-w g-set --node-count 1 --rate 10 --time-limit 2 --strict";
const REGISTERS: &str = "-w txn-rw-register --consistency-models read-committed";
const LOG: &str = "-w kafka --node-count 1 --concurrency 2n --rate 10 --time-limit 1";

/// Runs a bug from `misleading.py`. Returns the run and its explanations, or `None` if programs cannot run here.
fn run(bug: &str, options: &str) -> Option<(Run, Vec<Value>)> {
    let run = is_possible().then(|| Run::with("misleading.py", &format!("{options} --virtual-time -- {bug}"), 1))?;
    let explanations = run.explanations(&[]);
    Some((run, explanations))
}

#[test]
fn a_padded_list_is_quoted_and_gets_no_hint() {
    let Some((run, all)) = run("padded", SET) else { return };
    assert!(all.iter().all(|it| hints(it).is_empty()) && mentions(&run.printed, "returned [0,0"), "{}", run.printed);
}

#[test]
fn an_overwrite_without_concurrency_is_not_called_a_race() {
    let Some((run, all)) = run("overwrites", "-w g-counter --node-count 2 --rate 5 --time-limit 3") else { return };
    // The path of the checkout may contain the word.
    let explained = run.explained(&[]).replace(env!("REPOSITORY"), "");
    assert!(hints(&all[0]).contains(&"lost-updates") && !explained.contains("race"), "{}", run.printed);
}

#[test]
fn a_duplicate_in_a_log_is_not_also_described_as_a_skip() {
    let Some((run, all)) = run("doubles", LOG) else { return };
    assert!(!all.is_empty() && all.iter().all(|it| it["anomaly"] == "duplicate"), "{all:?}");
    assert_eq!(run.printed.matches("first case").count(), 1, "{}", run.printed);
}

#[test]
fn a_history_that_the_checker_rejects_is_explained_with_the_bodies() {
    let Some((run, _)) = run("swaps", LOG) else { return };
    for report in [&run.printed, &run.explained(&[])] {
        assert!(mentions(report, r#""offset": 0"#) || mentions(report, r#""offset":0"#), "{report}");
        assert!(report.replace(' ', "").contains("[[1,0]"), "{report}");
    }
}

#[test]
fn an_impossible_reply_comes_first_and_is_quoted_with_its_key_and_is_not_denied() {
    for (bug, part) in [("swaps", "[[1,0],"), ("rewinds", "[[-1,1],")] {
        let options = "-w kafka --node-count 1 --concurrency 2n --rate 100 --time-limit 3";
        let Some((run, all)) = run(bug, options) else { return };
        let steps = all[0]["steps"].as_array().expect("steps");
        let mut sentences = steps.iter().filter_map(|step| step["sentence"].as_str());
        let is_quoted = sentences.any(|it| it.contains(&format!("\"9\":{part}")) && it.contains("poll_ok"));
        assert!(run.status == 1 && all[0]["anomaly"] == "undecided" && is_quoted, "{}", run.printed);
        assert!(run.printed.contains("\nimpossible reply: "), "{}", run.printed);
        assert!(mentions(&run.printed, "invalid (unknown under Maelstrom's rules)"), "{}", run.printed);
        assert!(!mentions(&run.printed, "Maelstrom ignores"), "{}", run.printed);
    }
}

#[test]
fn a_lost_log_entry_is_shown_with_a_poll_that_asked_for_its_offset() {
    let Some((run, all)) = run("hides", LOG) else { return };
    let poll = json!({"type": "polled", "poll": {"log": all[0]["key"], "from": 0}});
    assert!(has_part(&all[0], &poll) && mentions(&run.printed, r#""msgs": {}"#), "{}", run.printed);
    Oracle::of(&run).check(&all[0]);
}

#[test]
fn a_vanished_key_is_shown_with_the_kill() {
    let options = "-w lin-kv --node-count 1 --rate 20 --time-limit 8 --nemesis kill --nemesis-interval 1 --strict";
    let Some((run, all)) = run("forgets", options) else { return };
    let vanished = all.iter().find(|it| it["anomaly"] == "vanished").unwrap_or_else(|| panic!("{}", run.printed));
    assert!(has_part(vanished, &json!({"claim": "outage", "node": "n0"})), "{vanished}");
    assert!(hints(vanished).is_empty(), "{vanished}");
    Oracle::of(&run).check(vanished);
}

#[test]
fn findings_that_a_correct_node_can_have_do_not_come_first() {
    for (workload, last) in [("lin-kv", "precondition-failed"), ("txn-list-append", "no transaction depends")] {
        let options = format!("-w {workload} --node-count 2 --concurrency 2n --rate 30 --time-limit 3");
        let Some((run, all)) = run("ignores", &options) else { return };
        let titles: Vec<_> = all.iter().filter_map(|it| it["title"].as_str()).collect();
        assert!(titles.len() > 1 && titles[titles.len() - 1].contains(last), "{titles:#?}");
        assert!(run.printed.contains("\nunsuccessful: "), "{}", run.printed);
    }
}

#[test]
fn a_flood_names_a_cycle_that_starts_and_ends_with_the_messages_that_it_shows() {
    if is_possible() {
        let run =
            Run::of("broadcast_circles.py", "-w broadcast --node-count 3 --rate 10 --time-limit 2 --latency 50", 1);
        let flood = &run.explanations(&[])[0];
        let steps = flood["steps"].as_array().expect("steps");
        let [first, received, again] = &steps[..] else { panic!("{flood}") };
        assert_eq!(received["to"], first["node"], "{flood}");
        let is_one_link = first["node"] == again["node"] && first["to"] == again["to"];
        assert!(flood["anomaly"] == "flood" && is_one_link, "{flood}");

        let link = |step: &Value| [&step["node"], &step["to"]].map(|it| it.as_str().expect("a node")).join(" → ");
        let (_, cycle) = received["sentence"].as_str().and_then(|it| it.split_once("the cycle ")).expect("a cycle");
        assert!(cycle.starts_with(&link(first)) && cycle.ends_with(&(link(received) + ".")), "{flood}");
    }
}

#[test]
fn a_loop_of_retries_is_shown_with_each_of_its_calls_and_their_lines_in_the_users_code() {
    if !is_possible() {
        return;
    }
    let add = ("0.1s", r#"invoke n0 {"type":"add","delta":1}"#);
    let run = Run::of_plan("counter_retries.py", "-w g-counter --node-count 1 --jitter quiet", &[add]);
    let all = run.explanations(&[]);
    let flood = all.iter().find(|it| it["anomaly"] == "flood").unwrap_or_else(|| panic!("{}", run.printed));
    let steps = flood["steps"].as_array().expect("steps");
    for call in ["read", "cas"] {
        assert!(flood["title"].as_str().is_some_and(|title| title.contains(call)), "{flood}");
        let is_call = |step: &&Value| step["sentence"].as_str().is_some_and(|it| it.contains(&format!("`{call}`")));
        let step = steps.iter().find(is_call).unwrap_or_else(|| panic!("{flood}"));
        assert!(step["sentence"].as_str().is_some_and(|it| it.contains("refused with code 20")), "{step}");
        let sites = step["sites"].to_string();
        assert!(sites.contains("counter_retries.py") && sites.contains("await node.call"), "{step}");
    }
}

#[test]
fn a_message_that_was_dropped_before_the_acknowledgment_is_counted() {
    if !is_possible() {
        return;
    }
    // The node passes the value on before it replies, and the jitter puts some time between the two.
    let steps = [("0.5s", "cut n0 | n1"), ("1s", r#"invoke n0 {"type":"broadcast","message":1}"#), ("1.2s", "heal")];
    let run = Run::of_plan("broadcast_encoded.py", "-w broadcast --node-count 2 --jitter busy", &steps);
    let lost = &run.explanations(&[])[0];
    assert!(has_part(lost, &json!({"node": "n1", "count": 1, "refused": 1})), "{}", run.printed);
    Oracle::of(&run).check(lost);
}

#[test]
fn the_operations_in_a_counterexample_are_not_linearizable_by_themselves() {
    let options = "-w lin-kv --node-count 2 --concurrency 4n --rate 60 --time-limit 5 --latency 50";
    for program in ["kv_cache.py", "kv_race.py"].into_iter().filter(|_| is_possible()) {
        let run = Run::of(program, options, 1);
        let history = std::fs::read_to_string(run.file("history.edn")).expect("a history");
        let field = |line: &'_ str, name: &str| line.split(name).nth(1)?.split([',', '}']).next().map(str::to_owned);
        let lines: Vec<_> = history.lines().collect();
        let all = run.explanations(&[]);
        assert_eq!(all[0]["anomaly"], "not linearizable");
        for explanation in all.iter().filter(|it| it["anomaly"] == "not linearizable") {
            let steps = explanation["steps"].as_array().expect("steps").iter();
            let ends = steps.filter_map(|step| usize::try_from(step["op"].as_u64()?).ok());
            let begin =
                |end: usize| (0..end).rfind(|at| field(lines[*at], ":process ") == field(lines[end], ":process "));
            let mut shown: Vec<_> = ends.flat_map(|end| [begin(end).expect("an invocation"), end]).collect();
            shown.sort_unstable();
            assert!(shown.len() <= 2 * 8, "{explanation}");
            let path = run.file("shown.edn");
            std::fs::write(&path, shown.iter().map(|at| lines[*at]).collect::<Vec<_>>().join("\n")).expect("writable");
            let mut check = binary::command();
            let text = Outcome::of(check.args(["check", "-w", "lin-kv", "--no-stats"]).arg(path)).stdout;
            // The shown operations must fail for their order, and not because a write is missing.
            assert!(mentions(&text, "no order of these operations"), "{explanation}\n{text}");
        }
    }
}

#[test]
fn operations_that_never_succeed_are_explained_even_if_their_error_is_ordinary() {
    let Some((run, all)) = run("refuses", "-w lin-kv --node-count 1 --rate 30 --time-limit 2") else { return };
    assert!(run.status == 1 && has_part(&all[0], &json!({"anomaly": "no success"})), "{}", run.printed);
}

#[test]
fn a_run_that_fails_only_a_check_of_the_whole_run_is_explained() {
    if is_possible() {
        let run = Run::of("kv_local.py", "-w lin-kv --node-count 1 --rate 30 --time-limit 2 --availability 0.99", 1);
        assert!(run.status == 1 && run.explanations(&[])[0]["anomaly"] == "failed check", "{}", run.printed);
        assert!(run.printed.contains(r#""error""#), "{}", run.printed);
    }
}

#[test]
fn timeouts_are_not_shown_as_the_reason_why_replicas_differ() {
    let options = "-w g-counter --node-count 2 --concurrency 100 --rate 100 --time-limit 2 --strict";
    let Some((run, all)) = run("hoards", options) else { return };
    assert_eq!(all[0]["anomaly"], "failed check", "{all:?}");
    assert!(mentions(&run.printed, "failed check: the replicas did not converge"), "{}", run.printed);
}

#[test]
fn harmless_exceptions_do_not_displace_the_anomaly() {
    let Some((run, all)) = run("noisy", SET) else { return };
    assert_eq!([&all[0]["anomaly"], &all[1]["anomaly"]], ["lost", "exception"]);
    assert_eq!(run.printed.matches("\nexception: ").count(), 1, "{}", run.printed);
}

#[test]
fn a_value_that_left_over_a_socket_is_shown_with_its_receiver_and_the_faults() {
    let options = "-w g-set --node-count 2 --rate 10 --time-limit 6 --nemesis partition --nemesis-interval 2";
    let Some((_, all)) = run("forwards", options) else { return };
    let all = Value::from(all);
    assert!(has_part(&all, &json!({"type": "socket-peers", "node": "n1", "peers": ["n0"]})), "{all}");
    assert!(has_part(&all[0], &json!({"type": "partition"})) && !has_part(&all, &json!({"type": "not-killed"})));
}

#[test]
fn a_reply_to_a_peer_is_not_mistaken_for_the_reply_to_the_client() {
    let Some((run, all)) = run("tardy", "-w echo --node-count 2 --rate 2 --time-limit 8 --strict") else { return };
    let timeout = all.iter().find(|it| it["anomaly"] == "no success").expect("an operation timed out");
    assert!(!has_part(timeout, &json!({"type": "never-answered"})), "{timeout}");
    assert!(!mentions(&run.printed, "instead of"), "{}", run.printed);
}

#[test]
fn a_node_that_ignores_init_is_shown_the_reply_and_only_a_busy_one_is_offered_more_time() {
    for (seconds, is_busy) in [(0, false), (60, true)].into_iter().filter(|_| is_possible()) {
        let printed =
            Run::with("unready.py", &format!("-w echo --node-count 1 --virtual-time -- {seconds}"), 1).printed;
        assert!(printed.contains(r#"{"src":"n0","dest":"c0","body":{"type":"init_ok","in_reply_to":1}}"#), "{printed}");
        assert_eq!(mentions(&printed, "read init and is waiting for more input"), !is_busy, "{printed}");
        assert_eq!(printed.contains("--init-timeout"), is_busy, "{printed}");
    }
}

#[test]
fn a_node_that_went_silent_before_the_history_gets_no_negative_time() {
    let Some((run, all)) = run("sleeps", "-w echo --node-count 2 --time-limit 12 --jitter quiet") else { return };
    assert!(mentions(&run.explained(&[]), "sent no messages after startup"), "{all:?}");
    assert!(all.iter().all(|it| !it["title"].to_string().contains(" -0.")), "{all:?}");
}

/// Like [`run`], for a strict test of two nodes that get these requests, one per second.
fn run_plan(bug: &str, options: &str, requests: &[(&str, Value)]) -> Option<(Run, Vec<Value>)> {
    let step = |(second, (node, body)): (u32, &(&str, Value))| {
        format!("[[step]]\nat = '{second}s'\ndo = 'invoke {node} {body}'\n")
    };
    let steps: Vec<_> = (1..).zip(requests).map(step).collect();
    let plan = tempfile::NamedTempFile::with_suffix(".toml").expect("a temporary file");
    std::fs::write(&plan, format!("version = 2\n[plan]\n{}", steps.concat())).expect("writable");
    run(bug, &format!("{options} --node-count 2 --strict --scenario '{}'", plan.path().display()))
}

#[test]
fn transactions_that_only_read_are_not_updates() {
    let mut requests = vec![("n1", json!({"type": "txn", "txn": [["w", 8, 10], ["w", 1, 2]]}))];
    requests.extend(vec![("n0", json!({"type": "txn", "txn": [["r", 1, null]]})); 6]);
    let Some((run, all)) = run_plan("copies", &format!("{REGISTERS} --read-back"), &requests) else { return };
    assert!(run.status == 1 && all.iter().all(|it| it["anomaly"] != "stopped"), "{}", run.printed);
}

#[test]
fn a_write_that_a_replica_lacks_is_called_unsent_only_if_the_journal_can_show_that() {
    let requests = [
        ("n1", json!({"type": "txn", "txn": [["w", 8, 10], ["w", 1, 2]]})),
        ("n0", json!({"type": "txn", "txn": [["r", 1, null]]})),
    ];
    for (option, is_observed) in [("--read-back", true), ("", false)] {
        let Some((run, all)) = run_plan("copies", &format!("{REGISTERS} {option}"), &requests) else { return };
        assert!(has_part(&all[0], &json!({"key": "8", "value": "10"})), "{all:?}");
        assert_eq!(mentions(&run.printed, "n1 never sent n0 the write of 10 to key 8"), is_observed, "{}", run.printed);
        Oracle::of(&run).check(&all[0]);
    }
}

#[test]
fn final_reads_that_disagree_are_quoted_instead_of_an_earlier_timeout() {
    let add = |delta: i64| ("n0", json!({"type": "add", "delta": delta}));
    let requests = [("n1", json!({"type": "read"})), add(3), add(0)];
    let Some((run, all)) = run_plan("doubts", "-w pn-counter", &requests) else { return };
    let explanation = all.iter().find(|it| it["title"].to_string().contains("final reads on")).expect(&run.printed);
    assert!(
        ["n0", "n1"].iter().all(|node| has_part(explanation, &json!({"node": node, "kind": "ok"}))),
        "{explanation}"
    );
    assert!(
        !has_part(explanation, &json!({"kind": "info"})) && !run.printed.contains("\nunsuccessful: "),
        "{}",
        run.printed
    );
    Oracle::of(&run).check(explanation);
}

const LEADER_ONLY: &str = "-w lin-kv --node-count 3 --concurrency 2n --strict";
const WRITE: &str = r#"invoke n0 {"type":"write","key":1,"value":10}"#;

#[test]
fn the_refusal_of_a_follower_precedes_neither_a_lost_write_nor_a_stall() {
    if !is_possible() {
        return;
    }
    let restart = [("1s", WRITE), ("2s", "kill n0"), ("3s", "start")];
    let lost = Run::of_plan("kv_leader.py", &format!("{LEADER_ONLY} --read-back"), &restart);
    let stalled = Run::of("kv_leader.py", &format!("{LEADER_ONLY} --rate 100 --time-limit 2"), 1);
    for (Run { printed, .. }, title) in [(lost, "\nvanished: "), (stalled, "\nunsuccessful: no operation succeeded")] {
        assert!(format!("\n{}", super::citations::finding(&printed)).contains(title), "{printed}");
    }
}

#[test]
fn a_plan_with_many_operations_is_shown_by_its_faults() {
    for (writes, is_listed) in [(22, true), (23, false)].into_iter().filter(|_| is_possible()) {
        let read = r#"invoke n0 {"type":"read","key":1}"#;
        let end = [("2s", read), ("3s", "kill n0"), ("4s", "start"), ("5s", read)];
        let file = crate::command_line::cause::plan_file(&[&vec![("1s", WRITE); writes][..], &end].concat());
        // The only experiment removes the fault-free period.
        let options = format!("{LEADER_ONLY} --virtual-time --short-recovery --scenario '{}'", file.path().display());
        let printed = Run::with_experiments("kv_leader.py", &options, 1, 1).printed;
        assert!(printed.contains(" s  kill n0") && printed.contains(" s  invoke n0") == is_listed, "{printed}");
    }
}
