//! Checks that the facts that programs report are judged, explained and shrunk, and that steps can aim at roles.

use std::fs;

use serde_json::{Value, json};
use test_support::executables;
use test_support::run::Folder;

use super::{mentions, program};
use crate::command_line::schema::Schema;

const TEST: &str = "test -w echo --node-count 3 --rate 20 --time-limit 2 --seed 1 --quiet --bin ./node";

/// Parses a test's results, which must fit the schema.
fn parse(text: &str) -> Value {
    Schema::ours().assert_accepts(text, "a test with facts");
    serde_json::from_str(text).expect("the results are JSON")
}

/// A temporary folder that holds `reporting.py` as `./node`.
struct Fixture(Folder);

impl Fixture {
    fn new() -> Option<Self> {
        let (folder, source) = program("reporting.py")?;
        executables::copy(&source, &folder.path().join("node"));
        Some(Self(folder))
    }

    /// Runs `gloomers`, and asserts that it has this exit status and prints these phrases. Returns its output.
    #[track_caller]
    fn expect(&self, arguments: &str, status: i32, phrases: &[&str]) -> String {
        let report = self.0.shell(&format!("gloomers {arguments}")).expect_status(status);
        assert!(phrases.iter().all(|phrase| mentions(&report, phrase)), "{phrases:?}\n{report}");
        report
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.0.path().join(path)).expect(path)
    }

    /// Returns the results of the latest test.
    fn results(&self) -> Value {
        parse(&self.read("store/latest/results.json"))
    }

    /// Returns the phrase by which a report names the first line of the program that contains `source`.
    fn place_of(&self, source: &str) -> String {
        format!("node:{} in", self.read("node").lines().position(|line| line.contains(source)).expect(source) + 1)
    }

    /// Writes `steps.toml`, whose steps are 200 ms apart.
    fn write_steps(&self, actions: &[&str]) {
        let step = |(number, action)| format!("[[step]]\nat = \"{}ms\"\ndo = '{action}'\n", 200 * number);
        fs::write(self.0.path().join("steps.toml"), (1..).zip(actions).map(step).collect::<String>()).expect("write");
    }
}

#[test]
fn a_disagreement_fails_the_test_and_names_both_reports_with_their_source_lines() {
    let Some(folder) = Fixture::new() else { return };
    let phrases = [
        "n0 and n1 disagree about `leader 1`",
        "n0 reported `leader 1 = n0`",
        r"n1 reported `leader 1 = <b>n1\u{1b}[31m`",
        "n0 wrote the first report at",
        &folder.place_of("leader 1 = n0"),
        "n1 wrote the second report at",
        &folder.place_of("leader 1 = <b>"),
    ];
    folder.expect(&format!("{TEST} --virtual-time --experiments 0 -- disagrees"), 1, &phrases);
    folder.expect("explain", 0, &phrases);
    assert!(!folder.read("store/latest/report.html").contains("<b>n1"));
    let results = folder.results();
    assert_eq!(results["gloomers"]["signature"], json!({"check": "facts", "anomalies": ["agree leader"]}));
    let [first, second] = [0, 1].map(|index| &results["facts"]["violations"][0]["reports"][index]);
    assert!(first["host"] == "n0" && first["time"].as_i64() < second["time"].as_i64(), "{results}");

    let crashes = format!("{TEST} --virtual-time --experiments 0 --json -- crashes");
    let printed = folder.0.shell(&format!("gloomers {crashes}")).stdout;
    let results = parse(&printed);
    assert!(results["valid"].is_null() && results["facts"]["valid"] == false, "{results}");
    assert_eq!(results["gloomers"]["signature"]["check"], "facts");
}

#[test]
fn a_value_that_a_restart_loses_breaks_only_the_durable_rule_and_shrinks_to_the_kill() {
    let Some(folder) = Fixture::new() else { return };
    folder.write_steps(&["pause n0", "resume", "slow n2 1ms", "end-slow", "kill role:leader", "start"]);
    let test = format!("{TEST} --virtual-time --scenario steps.toml");
    folder.expect(&format!("{test} -- monotonic"), 0, &[]);
    folder.expect(&format!("{test} -- durable"), 1, &["`count` decreased from 1 to 0 on n"]);
    let plan = folder.read("store/latest/cause.toml");
    assert!(plan.contains("kill n") && !["role:", "pause", "slow"].iter().any(|it| plan.contains(it)), "{plan}");
}

#[test]
fn a_violation_after_the_history_is_shown_with_the_restart_that_preceded_it() {
    let Some(folder) = Fixture::new() else { return };
    folder.write_steps(&["slow n2 1ms", "end-slow", "kill n1"]);
    let test = format!("{TEST} --virtual-time --experiments 0 --scenario steps.toml -- durable");
    for command in [(&*test, 1), ("explain", 0)] {
        let report = folder.expect(command.0, command.1, &["n1 was killed, then restarted at"]);
        assert!(!mentions(&report, "not restarted"), "{report}");
    }
}

#[test]
fn a_malformed_fact_is_reported_without_a_sample_of_the_operations() {
    let Some((folder, node)) = program("fails_a_check.py") else { return };
    let test = TEST.replace("./node", &format!("'{}' --virtual-time -- garbles-a-fact", node.display()));
    let report = folder.run_quoted(&test).expect_status(2);
    assert!(mentions(&report, "malformed facts") && !mentions(&report, "(message "), "{report}");
}

#[test]
fn a_shrunk_plan_keeps_the_operations_that_its_violation_needs() {
    let Some(folder) = Fixture::new() else { return };
    // The operations that follow an empty plan would violate the fact too, but no trace could show them.
    let test = TEST.replace("count 3", "count 2").replace("limit 2", "limit 1");
    folder.expect(&format!("{test} --virtual-time --jitter none -- disagrees"), 1, &["with 2 operations", "trace ("]);
}

#[test]
fn a_swarm_fails_on_a_violation_and_does_not_pass_with_a_malformed_fact() {
    let Some(folder) = Fixture::new() else { return };
    let swarm = "swarm -w echo --seeds 1 --node-count 2 --time-limit 1 --nemesis pause --quiet --bin ./node";
    folder.expect(&format!("{swarm} --assertions -- events"), 1, &["disagree about `leader 1`", "shrunk"]);
    let problem = "wrote @fact agree leader n1, but a fact needs a key and a value";
    folder.expect(&format!("{swarm} -- malformed"), 2, &[problem]);
    folder.expect(&format!("{TEST} --virtual-time --experiments 0 -- malformed"), 2, &["3 malformed facts", problem]);
    assert_eq!(folder.results()["facts"]["valid"], "unknown");
}

#[test]
fn an_event_of_an_sdk_is_a_fact_with_a_source_line() {
    let Some(folder) = Fixture::new() else { return };
    let phrases = ["disagree about `leader 1`", &folder.place_of("send_event({")];
    let report = folder.expect(&format!("{TEST} --virtual-time --experiments 0 --assertions -- events"), 1, &phrases);
    assert!(!mentions(&report, "no assertion was read"), "{report}");
}

#[test]
fn facts_are_checked_in_real_time_too() {
    let Some(folder) = Fixture::new() else { return };
    let test = "test -w echo --node-count 2 --time-limit 200ms --seed 1 --init-timeout 120 --client-timeout 120 \
                --quiet --experiments 0 --bin ./node";
    folder.expect(&format!("{test} --assertions -- events"), 1, &["disagree about `leader 1`"]);
    folder.expect(&format!("{test} -- malformed"), 2, &["2 malformed facts"]);
}

#[test]
fn a_step_hits_the_nodes_that_have_its_role_at_that_time_or_is_noted() {
    let Some(folder) = Fixture::new() else { return };
    let steps = ["cut role:leader | rest", "kill role:leader", "pause role:leader", "start", "pause role:follower"];
    folder.write_steps(&[&steps[..], &["resume"]].concat());
    let note = "the step `pause role:leader` at 0.6s had no effect: no running node had the role leader (n0: follower";
    folder.expect(
        &format!("{TEST} --virtual-time --scenario steps.toml --save-plan plan.toml -- agrees"),
        0,
        &[note, "1 fact was checked: 1 × leader"],
    );
    let plan = folder.read("plan.toml");
    let faults: Vec<_> = plan.lines().filter_map(|line| line.strip_circumfix("do = \"", '"')).collect();
    assert_eq!(faults, ["cut n0 n2 | n1", "kill n1", "start", "pause n0 n2", "resume"]);
}

#[test]
fn a_client_reports_facts_and_roles_for_an_unmodified_server() {
    let Some(folder) = Fixture::new() else { return };
    folder.write_steps(&["kill role:primary"]);
    let test = "test -w g-set --virtual-time --seed 1 --time-limit 1 --node-count 1 --concurrency 1 --quiet \
                --experiments 0 --server 'sleep 1000' --ready true --client ./node --client-arg client \
                --scenario steps.toml";
    folder.expect(test, 1, &["`term` decreased from 0 to -1 on n0", "c0 reported `term = -1` for n0"]);
    assert_eq!(folder.results()["facts"]["violations"][0]["reports"][0]["for"], "n0");
    assert!(folder.read("store/latest/history.edn").contains(":kill"));
}

#[test]
fn a_valid_test_quotes_the_exception_that_ended_a_thread() {
    let Some(folder) = Fixture::new() else { return };
    let place = folder.place_of("threading.Timer").replace(" in", ")");
    folder.expect(
        &format!("{TEST} --virtual-time --strict -- loses-thread"),
        0,
        &["and of 2 more: ValueError", &place],
    );
}

#[test]
fn a_follower_fails_only_if_neither_the_heal_nor_further_operations_let_it_catch_up() {
    let Some((folder, source)) = program("follower.py") else { return };
    let folder = Fixture(folder);
    let plan = r#"step = [
        { at = "1s", do = "cut n0 | n1" },
        { at = "2s", do = 'invoke n0 {"type":"echo","echo":"a"}' },
        { at = "3s", do = "wait" },
    ]"#;
    fs::write(folder.0.path().join("plan.toml"), plan).expect("a writable folder");
    executables::copy(&source, &folder.0.path().join("node"));
    let line = "test -w echo --virtual-time --node-count 2 --scenario plan.toml --experiments 0 --bin ./node";
    folder.expect(line, 0, &[]);
    folder.expect(
        &format!("{line} -- stuck"),
        1,
        &["`applied` did not catch up on n1", "it is 0, but n0 had reached 1", "× append index="],
    );
    assert_eq!(folder.results()["facts"]["violations"][0]["rule"], "converge");
}
