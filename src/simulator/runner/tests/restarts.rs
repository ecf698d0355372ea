//! Tests which nodes a restart starts, and what a starting node receives first.

use gossip_gloomers_checker::check::SearchBudget;
use gossip_gloomers_runtime::time::Duration;
use serde_json::{Value as Json, json};

use super::{Script, Scripted, config, echo, kind_of, reply};
use crate::judge::{failures_by_kind, judge};
use crate::nemesis::FaultSpans;
use crate::runner::{HostResources, Outcome, Supervision, TestConfig, Unwatched, execute};
use crate::scenario::{Scenario, ScenarioAction, ScenarioStep};
use crate::workload::WorkloadKind;

/// Runs steps, each with its time in milliseconds, on two echo nodes.
fn run(steps: &[(u64, &str)]) -> Outcome {
    let nodes = TestConfig::numbered_nodes(2);
    let step = |(ms, text): &(u64, &str)| {
        ScenarioStep::of(Duration::from_millis(*ms), ScenarioAction::parse(text, &nodes).expect("an action"), &nodes)
    };
    let scenario = Scenario::of(steps.iter().map(step));
    let config = TestConfig {
        workload: WorkloadKind::Echo,
        virtual_time: true,
        nodes,
        scenario,
        time_limit: Duration::from_secs(1),
        ..TestConfig::default()
    };
    execute(&config, &HostResources::default(), &mut Unwatched).expect("an outcome")
}

#[test]
fn a_restart_that_names_a_node_leaves_the_other_down() {
    let outcome = run(&[(100, "kill n0 n1"), (200, "start n1"), (500, "start n0")]);
    let spans: Vec<_> = FaultSpans::of(&outcome.history).all().iter().map(ToString::to_string).collect();
    assert_eq!(spans, ["the kill of n0 from 0.10 s to 0.50 s", "the kill of n1 from 0.10 s to 0.20 s"]);
    let is_free = |ms| {
        outcome.requests.fault_free.covers(Duration::from_millis(ms)..Duration::from_millis(ms + 1), Duration::ZERO)
    };
    assert!(!is_free(300) && is_free(600));
}

#[test]
fn a_request_waits_until_the_restarted_node_has_replied_to_init() {
    let request = r#"invoke n0 {"type": "echo", "echo": "a"}"#;
    let outcome = run(&[(0, "slow n0 100ms"), (100, "kill n0"), (200, "start"), (210, request)]);
    // The node takes 100 ms for `init`, and another 100 ms for the request.
    assert_eq!(outcome.requests.requests[0].ended, Duration::from_millis(400));
}

#[test]
fn a_reliable_setup_loses_no_message_before_the_nodes_are_ready() {
    // The node replies to `init` once a service has replied to it.
    let script = |node| -> Script {
        let (mut init, mut echo) = (Json::Null, echo(node));
        Box::new(move |message| match kind_of(message) {
            "init" => {
                init = message.clone();
                vec![json!({"src": "n0", "dest": "lin-tso", "body": {"type": "ts", "msg_id": 1}}).to_string()]
            }
            "ts_ok" => echo(&init),
            _ => echo(message),
        })
    };
    for has_reliable_setup in [false, true] {
        let config = TestConfig { workload: WorkloadKind::Echo, loss: 1.0, has_reliable_setup, ..config(1) };
        let result = crate::runner::run(&config, &mut Scripted::new(1, script), &mut Unwatched);
        assert_eq!(result.is_ok(), has_reliable_setup);
    }
}

#[test]
fn a_value_does_not_count_as_lost_if_a_failed_restart_has_cut_the_test_short() {
    // Each node keeps its values to itself, and answers only its first `init`.
    let script = |_| -> Script {
        let (mut values, mut has_started) = (Vec::new(), false);
        Box::new(move |message| {
            let body = match kind_of(message) {
                "init" if std::mem::replace(&mut has_started, true) => return Vec::new(),
                "read" => json!({"type": "read_ok", "value": values}),
                kind => json!({"type": format!("{kind}_ok")}),
            };
            values.extend(message["body"].get("element").cloned());
            vec![reply(message, body)]
        })
    };
    let mut config = TestConfig { workload: WorkloadKind::GSet, rate: 50.0, ..config(2) };
    let steps = "step = [{ at = '2s', do = 'kill n0' }, { at = '3s', do = 'start' }]";
    config.scenario = Scenario::parse(steps, &config.nodes).expect("a scenario").scenario;
    config.rules.is_strict = true;
    let outcome = crate::runner::run_until_aborted(
        &config,
        &mut Scripted::new(2, script),
        &mut Unwatched,
        Supervision::default(),
    )
    .expect("an outcome");
    let kinds = failures_by_kind(&outcome, &judge(&outcome, &config, SearchBudget::default()));
    assert_eq!(kinds.iter().map(|(kind, _)| kind.to_string()).collect::<Vec<_>>(), ["completed:not-ready"]);
    assert!(kinds[0].1.description.contains("n0 was killed and restarted"), "{kinds:?}");
}
