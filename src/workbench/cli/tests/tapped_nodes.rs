//! Runs a test on the built-in nodes in this process, with a tap that sees their requests and may edit their replies.

use std::ffi::OsString;
use std::sync::{Arc, Mutex};

use gossip_gloomers_checker::check::{CheckerOptions, SearchBudget, Verdict};
use gossip_gloomers_runtime::engine::{EngineConfig, StateMachine};
use gossip_gloomers_runtime::raft::checked::SharedInvariants;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::cluster::simulated::{StartParams, cluster_with_starts};
use gossip_gloomers_simulator::judge::{Judgement, StoredRules, execute_until, judge, judge_stored};
use gossip_gloomers_simulator::runner::{HostResources, NodeSource, TestConfig, Unwatched};

use crate::cli::options::TestOptions;

/// Sits between the clients and all nodes of a test.
pub(super) trait Tap: Send + 'static {
    /// Sees a line from a client.
    fn on_request(&mut self, _line: &str) {}

    /// Sees a line for a client, and may return any number of lines to send in its place.
    fn on_reply(&mut self, _line: &str, _now: Time) -> Option<String> {
        None
    }
}

/// Returns the configuration of `gloomers test --virtual-time` with these options.
pub(super) fn config(options: &str) -> TestConfig {
    let words = options.split_whitespace().chain(["--virtual-time"]).map(OsString::from);
    TestOptions::parse(words).unwrap_or_else(|rejection| panic!("{options}: {rejection}")).config
}

/// Runs a test until its result is settled. Returns the judgement, and gives the tap back.
pub(super) fn run<T: Tap>(config: &TestConfig, tap: T) -> (Judgement, T) {
    let tap = Arc::new(Mutex::new(tap));
    let config = TestConfig { subject: tapped_nodes(config, Arc::clone(&tap)), ..config.clone() };
    let judgement = run_and_judge(&config);

    drop(config);
    let tap = Arc::into_inner(tap).expect("the nodes are gone");
    (judgement, tap.into_inner().expect("the tap did not panic"))
}

/// Runs a test on its own nodes until its result is settled.
pub(super) fn run_and_judge(config: &TestConfig) -> Judgement {
    match execute_until(config, &HostResources::default(), &mut Unwatched, &|_, _| true) {
        Ok(outcome) => judge(&outcome, config, SearchBudget::Steps),
        Err(error) => Judgement::of_error(&error),
    }
}

/// Runs a test to its end, and returns the verdict of `gloomers check` on its history.
pub(super) fn run_and_check(config: &TestConfig) -> Verdict {
    let outcome = execute_until(config, &HostResources::default(), &mut Unwatched, &|_, _| false).expect("it starts");
    let options = CheckerOptions {
        availability: config.availability,
        consistency_models: config.consistency_models.clone(),
        has_one_node: config.nodes.len() == 1,
        ..CheckerOptions::default()
    };
    judge_stored(config.workload, &outcome.history, &options, None, &StoredRules::default()).verdict
}

/// Returns the built-in nodes of a test, behind a tap.
pub(super) fn tapped_nodes<T: Tap>(config: &TestConfig, tap: Arc<Mutex<T>>) -> NodeSource {
    let program = *config.workload.node().expect("the workload has a built-in node");
    NodeSource::engines(move |count, seed, _| {
        let tap = Arc::clone(&tap);
        let invariants = SharedInvariants::default();
        Ok(cluster_with_starts(count, seed, move |StartParams { incarnation, seed, stored, .. }| {
            let engine = EngineConfig { incarnation, seed, options: () };
            let node = program.engine(&[], engine, stored, &invariants).expect("the node needs no arguments");
            Box::new(TappedNode { node, tap: Arc::clone(&tap), output: Vec::new() })
        }))
    })
}

struct TappedNode<T> {
    node: Box<dyn StateMachine>,
    tap: Arc<Mutex<T>>,
    /// The node's lines that have passed the tap.
    output: Vec<u8>,
}

impl<T: Tap> TappedNode<T> {
    fn forward_output(&mut self, now: Time) {
        let mut tap = self.tap.lock().expect("the tap did not panic");
        for line in lines(self.node.output()) {
            let replacement = if line.contains(r#""dest":"c"#) { tap.on_reply(line, now) } else { None };
            for forwarded in replacement.as_deref().unwrap_or(line).lines() {
                self.output.extend_from_slice(forwarded.as_bytes());
                self.output.push(b'\n');
            }
        }
        self.node.output().clear();
    }
}

impl<T: Tap> StateMachine for TappedNode<T> {
    fn on_lines(&mut self, buffer: &mut [u8], length: usize, now: Time) {
        for request in lines(&buffer[..length]).filter(|line| line.contains(r#""src":"c"#)) {
            self.tap.lock().expect("the tap did not panic").on_request(request);
        }
        self.node.on_lines(buffer, length, now);
        self.forward_output(now);
    }

    fn on_deadline(&mut self, now: Time) {
        self.node.on_deadline(now);
        self.forward_output(now);
    }

    fn next_deadline(&self) -> Option<Time> {
        self.node.next_deadline()
    }

    fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }
}

fn lines(bytes: &[u8]) -> std::str::Lines<'_> {
    std::str::from_utf8(bytes).expect("messages are UTF-8").lines()
}
