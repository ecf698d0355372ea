//! Compares the order of the keys in our clients' requests with the transcripts of the real Maelstrom.

use std::collections::BTreeMap;

use gossip_gloomers_checker::json;
use gossip_gloomers_simulator::scenario::Scenario;
use gossip_gloomers_simulator::workload::WorkloadKind;
use serde_json::Value as Json;
use test_support::recordings;

use super::tapped_nodes::{self, Tap};

/// The type of a request, and its keys in their order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Layout {
    kind: String,
    envelope: Vec<String>,
    body: Vec<String>,
}

/// The first request body of each layout.
#[derive(Default)]
struct Requests(BTreeMap<Layout, String>);

impl Tap for Requests {
    fn on_request(&mut self, line: &str) {
        let body = member(line, "body");
        let layout = Layout { kind: member(body, "type").to_owned(), envelope: keys(line), body: keys(body) };
        self.0.entry(layout).or_insert_with(|| body.to_owned());
    }
}

impl Requests {
    fn recorded(workload: &str) -> Self {
        let mut requests = Self::default();
        for run in recordings::runs().iter().filter(|run| run.workload() == workload) {
            let Some(node) = run.nodes().pop() else { continue };
            let transcript = run.file(&format!("{node}.in.jsonl"));
            let lines = transcript.lines().map(|entry| member(entry, "msg"));
            for line in lines.filter(|line| member(line, "src").starts_with("\"c")) {
                requests.on_request(line);
            }
        }
        requests
    }

    /// Returns the requests of a test that has these actions in its scenario. They include the convergence probes.
    fn sent(workload: &str, actions: &[String]) -> Self {
        let options = format!("-w {workload} --node-count 2 --time-limit 3 --rate 200 --seed 1");
        let mut config = tapped_nodes::config(&options);
        if !actions.is_empty() {
            let steps: Vec<_> = actions.iter().map(|action| format!("{{ at = '1s', do = '{action}' }}")).collect();
            let scenario = format!("step = [{}]", steps.join(", "));
            config.scenario = Scenario::parse(&scenario, &config.nodes).expect("a valid scenario").scenario;
        }
        tapped_nodes::run(&config, Self::default()).1
    }

    fn layouts(&self) -> Vec<&Layout> {
        self.0.keys().collect()
    }
}

fn keys(object: &str) -> Vec<String> {
    json::members(object).expect("a JSON object").iter().map(|(key, _)| key.to_string()).collect()
}

fn member<'a>(object: &'a str, name: &str) -> &'a str {
    let members = json::members(object).expect("a JSON object");
    members.iter().find(|(key, _)| key == name).expect("the object has the key").1.get()
}

/// Returns a request as a user might write it: without `msg_id`, and with its keys in the opposite order.
fn reversed(body: &str) -> String {
    let keys = keys(body).into_iter().rev().filter(|key| key != "msg_id");
    let members: Vec<_> = keys.map(|key| format!("\"{key}\": {}", member(body, &key))).collect();
    format!("{{{}}}", members.join(", "))
}

#[test]
fn clients_probes_and_scenarios_write_every_request_in_maelstroms_order() {
    for workload in WorkloadKind::MAELSTROM {
        let name = workload.name();
        let recorded = Requests::recorded(name);
        assert_eq!(Requests::sent(name, &[]).layouts(), recorded.layouts(), "{name}");

        let mut actions = Vec::new();
        for body in recorded.0.values().map(|body| reversed(body)) {
            actions.push(format!("send n0 {body}"));
            let request: Json = serde_json::from_str(&body).expect("a JSON object");
            if workload.descriptor().invocation(&request).is_ok() {
                actions.push(format!("invoke n0 {body}"));
            }
        }
        assert_eq!(Requests::sent(name, &actions).layouts(), recorded.layouts(), "{actions:#?}");
    }
}

#[test]
fn a_request_with_a_key_that_maelstrom_never_sends_stays_as_it_was_written() {
    let Requests(sent) = Requests::sent("echo", &[r#"send n0 {"type": "dump", "depth": 1, "key": 2}"#.to_owned()]);
    assert!(sent.values().any(|body| body == r#"{"type": "dump", "depth": 1, "key": 2,"msg_id":1}"#), "{sent:#?}");
}
