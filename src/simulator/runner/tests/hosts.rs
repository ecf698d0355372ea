//! Tests of the warm-up, the client timeout, and the faults of disks, clocks and power.

use std::assert_matches;

use gossip_gloomers_checker::check::{SearchBudget, Verdict};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::History;

use super::*;
use crate::cluster::{DiskFault, Skew};
use crate::faults::disks::{MAX_REMARKED, MAX_UNDONE, MAX_UNDONE_CHARS};
use crate::judge::judge;
use crate::nemesis::UNDONE;
use crate::scenario::{Scenario, ScenarioAction, ScenarioStep};

/// Echo nodes that record the faults of their hosts. A node exits on its first request after a disk error.
struct Hosts {
    nodes: Scripted,
    /// The calls that changed a host, each with its time in milliseconds.
    calls: Vec<(u64, String)>,
    has_error: Vec<bool>,
    /// The changes that each power failure undoes.
    undone: Vec<String>,
}

impl Hosts {
    fn new() -> Self {
        Self { nodes: Scripted::new(2, echo), calls: Vec::new(), has_error: vec![false; 2], undone: Vec::new() }
    }

    fn note(&mut self, call: String) {
        self.calls.push(((self.now() - Duration::from_millis(5)).as_nanos() / 1_000_000, call));
    }

    fn calls(&self) -> Vec<(u64, &str)> {
        self.calls.iter().map(|(at, call)| (*at, &**call)).collect()
    }
}

impl Cluster for Hosts {
    fn now(&self) -> Time {
        self.nodes.now()
    }

    fn start(&mut self, node: usize) -> io::Result<()> {
        self.nodes.crashing.retain(|crashing| *crashing != node);
        self.has_error[node] = false;
        self.nodes.start(node)
    }

    fn accepts(&self, node: usize) -> bool {
        self.nodes.accepts(node)
    }

    fn deliver(&mut self, node: usize, line: &[u8]) {
        self.nodes.deliver(node, line);
    }

    fn wait(&mut self, until: Option<Time>, on_line: &mut dyn FnMut(usize, Time, &[u8])) -> Result<(), Halt> {
        if self.nodes.ended.is_empty() { self.nodes.wait(until, on_line) } else { Ok(()) }
    }

    fn kill(&mut self, node: usize) {
        self.nodes.kill(node);
    }

    fn pause(&mut self, node: usize) {
        self.nodes.pause(node);
    }

    fn resume(&mut self, node: usize) {
        self.nodes.resume(node);
    }

    fn status(&mut self, node: usize) -> Status {
        self.nodes.status(node)
    }

    fn output_tail(&self, node: usize) -> OutputTail {
        self.nodes.output_tail(node)
    }

    fn take_dead(&mut self) -> Option<usize> {
        self.nodes.take_dead()
    }

    fn skew(&mut self, node: usize, Skew { faster_ppm, ahead }: Skew) {
        self.note(format!("skew {node} {faster_ppm} {ahead:?}"));
    }

    fn set_clock_back(&mut self, node: usize, back: Duration) {
        self.note(format!("back {node} {back:?}"));
    }

    fn set_disk_fault(&mut self, node: usize, fault: Option<DiskFault>) {
        self.note(format!("disk {node} {fault:?}"));
        if fault.is_some() {
            self.has_error[node] = true;
            self.nodes.crashing.push(node);
        }
    }

    fn has_seen_disk_error(&self, node: usize) -> bool {
        self.has_error[node]
    }

    fn cut_power(&mut self, _: usize) -> Vec<String> {
        self.undone.clone()
    }
}

/// Returns an echo test on two nodes whose scenario has these steps, each with its time in milliseconds.
fn scripted(steps: &[(u64, &str)]) -> TestConfig {
    let config = TestConfig { workload: WorkloadKind::Echo, virtual_time: true, ..config(2) };
    let step = |(at, text): &(u64, &str)| {
        let action = ScenarioAction::parse(text, &config.nodes).expect("a valid action");
        ScenarioStep::new(Duration::from_millis(*at), (*text).to_owned(), action)
    };
    TestConfig { scenario: Scenario::of(steps.iter().map(step)), ..config }
}

fn outcome(config: &TestConfig, hosts: &mut Hosts) -> Outcome {
    run(config, hosts, &mut Unwatched).expect("the test runs")
}

/// Returns the time in milliseconds and the name of each completed nemesis operation.
fn events(outcome: &Outcome) -> Vec<(i64, &str)> {
    let ops = outcome.history.ops().iter().filter(|op| op.process == Process::Nemesis && op.value.entries().is_some());
    ops.map(|op| (op.time / 1_000_000, &*op.f)).collect()
}

fn remarks(outcome: &Outcome) -> String {
    outcome.extended.remarks.iter().map(ToString::to_string).collect()
}

#[test]
fn the_first_fault_comes_when_the_warm_up_ends() {
    let config = TestConfig { nemesis: vec![Fault::Kill], warm_up: Duration::from_millis(2_500), ..scripted(&[]) };
    let outcome = outcome(&config, &mut Hosts::new());
    assert_eq!(events(&outcome)[0], (2_500, "kill"));
}

#[test]
fn a_client_waits_for_the_client_timeout_and_a_late_reply_mutes_no_node() {
    let timeout = Duration::from_millis(200);
    let config = TestConfig { client_timeout: Some(timeout), ..scripted(&[(1_000, "pause n0"), (3_000, "resume")]) };
    let outcome = outcome(&config, &mut Hosts::new());
    let timeouts: Vec<_> = outcome.requests.requests.iter().filter(|it| it.result == RequestResult::Timeout).collect();
    assert!(timeouts.len() >= 8 && timeouts.iter().all(|it| it.ended == it.sent + timeout), "{timeouts:?}");
    assert!(outcome.extended.muted.is_empty());
}

#[test]
fn a_node_that_exits_after_a_disk_error_is_restarted_when_the_fault_ends() {
    let (config, mut hosts) = (scripted(&[(1_000, "disk-full n0"), (3_000, "end-disk-full")]), Hosts::new());
    let outcome = outcome(&config, &mut hosts);
    assert_eq!(hosts.calls(), [(1_000, "disk 0 Some(Full)"), (3_000, "disk 0 None")]);
    let events = events(&outcome);
    assert_matches!(events[..], [_, (1_000..1_100, "fail-stop"), (3_000, _), (3_000, "restart")]);
    assert!(outcome.crashes.is_empty() && remarks(&outcome).contains("n0 at 1.0"), "{}", remarks(&outcome));
}

#[test]
fn a_node_that_exits_after_its_disk_fault_has_ended_is_restarted_at_once() {
    let outcome = outcome(&scripted(&[(1_000, "fsync-error n1"), (1_000, "end-fsync-error")]), &mut Hosts::new());
    let events = events(&outcome);
    assert_matches!(events[..], [_, _, (exit, "fail-stop"), (start, "restart")] if exit == start);
}

#[test]
fn a_restart_or_the_final_recovery_ends_a_disk_fault() {
    let rules = Rules { is_strict: true, excuses_faults: true, checks_progress: true };
    let config =
        TestConfig { rules, ..scripted(&[(1_000, "disk-error n0"), (2_000, "start"), (3_000, "disk-error n1")]) };
    let mut hosts = Hosts::new();
    let outcome = outcome(&config, &mut hosts);
    assert_matches!(hosts.calls()[..], [_, (2_000, "disk 0 None"), _, (8_000.., "disk 1 None")], "{:?}", hosts.calls);
    assert_eq!(judge(&outcome, &config, SearchBudget::Steps).verdict(), Verdict::True);
}

#[test]
fn a_clock_that_was_set_back_is_restored_at_its_current_rate() {
    let steps = [(1_000, "skew n0 1.1 -5s"), (2_000, "clock-back n0 1s"), (3_000, "clock-back n0 2s")];
    let (config, mut hosts) = (scripted(&[&steps[..], &[(4_000, "end-clock-back")]].concat()), Hosts::new());
    outcome(&config, &mut hosts);
    let calls: Vec<_> = hosts.calls().into_iter().map(|(_, call)| call).collect();
    assert_eq!(calls, ["skew 0 100000 0ns", "back 0 5s", "back 0 1s", "back 0 2s", "skew 0 100000 3s"]);
}

#[test]
fn the_changes_that_power_failures_undid_are_recorded_within_bounds() {
    let mut hosts = Hosts::new();
    hosts.undone = vec!["1 write to a\nb".to_owned(), "x".repeat(MAX_UNDONE_CHARS + 1)];
    hosts.undone.resize(MAX_UNDONE + 2, "the creation of c".to_owned());
    let steps = [(1_000, "kill n0 n1"), (2_000, "start"), (3_000, "kill n0 n1")];
    assert_eq!(remarks(&outcome(&scripted(&steps), &mut Hosts { undone: hosts.undone.clone(), ..Hosts::new() })), "");
    let outcome = outcome(&TestConfig { power_loss: true, ..scripted(&steps) }, &mut hosts);
    let remark = remarks(&outcome);
    assert!(
        remark.contains(&format!("n0 at 1.00 s (1 write to a\\nb, {}…, ", "x".repeat(MAX_UNDONE_CHARS))),
        "{remark}"
    );
    assert_eq!(remark.matches("the creation of c, 2 more changes)").count(), MAX_REMARKED);
    assert!(remark.ends_with("and 1 more in history.edn"), "{remark}");
    // `gloomers explain` has only the stored history.
    let mut text = Vec::new();
    outcome.history.write_edn(&mut text).expect("writing to memory succeeds");
    let stored: History = String::from_utf8(text).expect("valid text").parse().expect("a history");
    let undone = stored.ops().iter().flat_map(|op| &op.extra).filter(|(key, _)| *key == Value::keyword(UNDONE));
    let lists = undone.flat_map(|(_, nodes)| if let Value::Map(nodes) = nodes { &nodes[..] } else { &[] });
    let lengths: Vec<_> = lists.map(|(_, changes)| changes.items().map(Iterator::count)).collect();
    assert_eq!(lengths, [Some(MAX_UNDONE + 1); 4]);
}

#[test]
fn a_commit_that_a_kill_undoes_before_it_is_durable_is_no_violation_of_raft() {
    let write = r#"invoke n0 {"type": "write", "key": 1, "value": 1}"#;
    let steps = [(1_000, "disk-stall n0"), (1_100, write), (1_200, "kill n0"), (1_300, "start"), (4_000, write)];
    let single = TestConfig { workload: WorkloadKind::LinKv, durable: true, virtual_time: true, ..config(1) };
    let step = |(at, text)| format!("[[step]]\nat = '{at}ms'\ndo = '{text}'\n");
    let scenario = Scenario::parse(&steps.map(step).concat(), &single.nodes).expect("a valid scenario").scenario;
    // The seed decides how much of the interrupted write reaches the disk.
    for seed in 0..20 {
        let config = TestConfig { seed, concurrency: 2, scenario: scenario.clone(), ..single.clone() };
        let outcome = execute(&config, &HostResources::default(), &mut Unwatched).expect("the test runs");
        assert_eq!(count(&outcome, OpKind::Ok), 1, "seed {seed}");
    }
}
