//! Nodes with deliberate bugs. The swarm must find each bug using seeds that the correct nodes pass.

use gossip_gloomers_diagnosis::shrink::Shrunk;
use gossip_gloomers_diagnosis::trials::run_and_judge;
use gossip_gloomers_runtime::engine::{EngineConfig, StateMachine};
use gossip_gloomers_runtime::nodes::program::{self, Program};
use gossip_gloomers_runtime::raft::checked::SharedInvariants;
use gossip_gloomers_runtime::storage::{Batch, Stored};
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_runtime::wire::PADDING;
use gossip_gloomers_simulator::cluster::simulated::{
    SimulatedCluster, StartParams, cluster_with_disks, cluster_with_factory,
};
use gossip_gloomers_simulator::judge::Signature;
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::runner::NodeSource;
use gossip_gloomers_simulator::workload::WorkloadKind;
use serde_json::{Value as Json, json};

use super::{Swarm, failure, report, swarm};
use crate::swarm::case::shrink_kind;
use crate::swarm::{FailedCase, MIN_NODES, SwarmPhase, SwarmReport};

/// Creates a built-in node. The node has a disk if `stored` is `Some`.
pub(super) fn engine(program: Program, incarnation: u64, seed: u64, stored: Option<Stored>) -> Box<dyn StateMachine> {
    let config = EngineConfig { incarnation, seed, options: () };
    program.engine(&[], config, stored, &SharedInvariants::default()).expect("an empty argument list is valid")
}

/// Passes a message to a node as a line of its input.
pub(super) fn deliver(engine: &mut dyn StateMachine, message: &Json, now: Time) {
    let mut line = format!("{message}\n").into_bytes();
    let length = line.len();
    line.resize(length + PADDING, 0);
    engine.on_lines(&mut line, length, now);
}

fn broadcast(incarnation: u64, seed: u64) -> Box<dyn StateMachine> {
    engine(program::BROADCAST, incarnation, seed, None)
}

/// Asserts that the swarm finds and shrinks a failure in the mutant, and finds no failure in the correct nodes.
pub(super) fn assert_found(workload: WorkloadKind, mutant: NodeSource, seeds: u64) -> SwarmReport {
    let correct = swarm(workload, seeds, 2);
    let faulty = Swarm { subject: mutant, ..correct.clone() };
    let found = report(&faulty);
    assert_shrunk_reproducibly(&faulty, &found);

    let passed = report(&correct);
    assert!(passed.failures.is_empty(), "{passed}");
    found
}

/// Asserts that the report has a shrunk failure, that a second search gives the same small plan, and that it fails.
fn assert_shrunk_reproducibly(swarm: &Swarm, found: &SwarmReport) {
    const MAX_OPERATIONS: usize = 10;
    let first = found.failures.iter().find_map(|failed| Some((failed, failed.shrunk.as_ref()?)));
    let (first, printed) = first.unwrap_or_else(|| panic!("the swarm did not find the bug\n{found}"));
    let config = swarm.config(first.case.seed);
    let kind = printed.kind.as_ref().expect("a new report has kinds");
    assert_eq!(failure(&config).and_then(|failed| failed.signature), first.signature);

    let Shrunk { minimal, runs, .. } =
        shrink_kind([(config.clone(), swarm.replay.clone())], kind, MIN_NODES, &|| false).expect("it is shrunk").shrunk;
    assert_eq!((printed.plan.clone(), printed.tries), (Some(minimal.config.scenario.to_toml()), runs));
    assert!(
        minimal.config.scenario.operations() <= MAX_OPERATIONS && minimal.config.nodes.len() <= config.nodes.len(),
        "{printed:?}"
    );

    let expected = minimal.failure.as_ref().expect("the minimal test fails");
    let failed = failure(&minimal.config).expect("the minimal test fails again");
    let kinds: Vec<_> = failed.kinds.into_iter().map(|it| it.kind).collect();
    assert_eq!((&kinds, &failed.failure), (&expected.kinds, &expected.description), "{found}");
    assert_eq!(failed.signature, Some(expected.signature()), "{found}");
    let replayed = run_and_judge(&minimal.config, None, &|_, _| false, &|| false).expect("the test is never canceled");
    assert!(kind.find(&replayed.outcome, &replayed.judgement).is_some(), "{found}");
}

/// A node that replies `broadcast_ok` immediately but merges the value later. If a second value arrives in between, the
/// first value is lost.
struct AcknowledgesFirst {
    engine: Box<dyn StateMachine>,
    unmerged: Option<(Time, Json)>,
}

/// The delay between acknowledging a value and merging it.
const MERGE_DELAY: Duration = Duration::from_millis(5);

impl StateMachine for AcknowledgesFirst {
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, now: Time) {
        let mut message: Json = serde_json::from_slice(&buffer[..lines]).expect("a message");
        if message["body"]["type"] != "broadcast" {
            return self.engine.on_lines(buffer, lines, now);
        }
        let body = json!({"type": "broadcast_ok", "in_reply_to": message["body"]["msg_id"].take()});
        let reply = json!({"src": message["dest"], "dest": message["src"], "body": body});
        self.engine.output().extend_from_slice(format!("{reply}\n").as_bytes());
        message["body"].as_object_mut().expect("a body").remove("msg_id");
        self.unmerged = Some((now + MERGE_DELAY, message));
    }

    fn on_deadline(&mut self, now: Time) {
        if let Some((_, message)) = self.unmerged.take_if(|(due, _)| *due <= now) {
            deliver(&mut *self.engine, &message, now);
        }
        self.engine.on_deadline(now);
    }

    fn next_deadline(&self) -> Option<Time> {
        let merges = self.unmerged.as_ref().map(|(due, _)| *due);
        [self.engine.next_deadline(), merges].into_iter().flatten().min()
    }

    fn output(&mut self) -> &mut Vec<u8> {
        self.engine.output()
    }
}

#[test]
fn an_acknowledgment_before_the_merge_is_found() {
    let mutant = |count: usize, seed: u64, _: &[String]| {
        Ok(cluster_with_factory(count, seed, |_, incarnation, seed| {
            Box::new(AcknowledgesFirst { engine: broadcast(incarnation, seed), unmerged: None })
        }))
    };
    assert_found(WorkloadKind::Broadcast, NodeSource::engines(mutant), 10);
}

/// Creates nodes that reuse the same incarnation number after every restart.
#[expect(clippy::unnecessary_wraps, reason = "a factory may fail")]
fn reusing_incarnations(count: usize, seed: u64, _: &[String]) -> Result<SimulatedCluster, String> {
    Ok(cluster_with_factory(count, seed, |_, _, seed| broadcast(1_700_000_000_000_000, seed)))
}

#[test]
fn reusing_an_incarnation_number_after_a_restart_is_found() {
    assert_found(WorkloadKind::Broadcast, NodeSource::engines(reusing_incarnations), 10);
}

#[test]
fn a_swarm_that_runs_out_of_time_reports_its_failures_without_shrinking() {
    let swarm = Swarm { subject: NodeSource::engines(reusing_incarnations), ..swarm(WorkloadKind::Broadcast, 10, 2) };
    let report = swarm.run(&|_| {}, &|phase| phase == SwarmPhase::Shrinking, &|| false);
    assert_eq!(report.tests, 10);
    assert!(!report.failures.is_empty() && report.failures.iter().all(|failed| failed.shrunk.is_none()), "{report}");
}

#[test]
fn a_node_that_ignores_what_it_stored_is_found() {
    let swarm = Swarm { durable: true, faults: Some(vec![Fault::Kill]), ..swarm(WorkloadKind::UniqueIds, 20, 2) };
    let run = |forgets: bool| {
        let nodes = move |count: usize, seed: u64, _: &[String]| {
            Ok(cluster_with_disks(count, seed, move |StartParams { seed, stored, .. }| {
                let stored = stored.filter(|_| !forgets).unwrap_or_default();
                // A constant incarnation number simulates a clock that is set back before each start.
                engine(program::UNIQUE_IDS, 1, seed, Some(stored))
            }))
        };
        report(&Swarm { subject: NodeSource::engines(nodes), ..swarm.clone() })
    };
    let (found, passed) = (run(true), run(false));
    let is_duplicate = |failed: &FailedCase| failed.signature == Some(Signature::new("workload", ["duplicated"]));
    assert!(found.failures.first().is_some_and(is_duplicate), "{found}");
    assert!(found.failures[0].case.command.contains(" --durable"), "{found}");
    assert!(passed.failures.is_empty(), "{passed}");
}

/// A node that sends replies on every wake-up but persists its state on only one wake-up in 32.
struct SkipsSyncs {
    engine: Box<dyn StateMachine>,
    wake_ups: u32,
}

impl StateMachine for SkipsSyncs {
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, now: Time) {
        self.engine.on_lines(buffer, lines, now);
    }

    fn on_deadline(&mut self, now: Time) {
        self.engine.on_deadline(now);
    }

    fn next_deadline(&self) -> Option<Time> {
        self.engine.next_deadline()
    }

    fn output(&mut self) -> &mut Vec<u8> {
        self.engine.output()
    }

    fn unsaved(&mut self) -> Option<&mut Batch> {
        self.wake_ups += 1;
        if self.wake_ups.is_multiple_of(32) { self.engine.unsaved() } else { None }
    }
}

/// Asserts that some seed fails for durable nodes that skip syncs, and that the correct nodes pass that seed.
fn assert_skipping_is_found(workload: WorkloadKind) {
    let program = *workload.node().expect("a built-in node");
    let nodes = move |count: usize, seed: u64, _: &[String]| {
        Ok(cluster_with_disks(count, seed, move |StartParams { incarnation, seed, stored, .. }| {
            Box::new(SkipsSyncs { engine: engine(program, incarnation, seed, stored), wake_ups: 0 })
        }))
    };
    let swarm = Swarm { durable: true, faults: Some(vec![Fault::Kill]), ..swarm(workload, 20, 2) };
    let mutants = Swarm { subject: NodeSource::engines(nodes), ..swarm.clone() };
    let found = (1..=1_000).find(|seed| failure(&mutants.config(*seed)).is_some()).expect("some seed finds it");
    assert_eq!(failure(&swarm.config(found)), None, "seed {found}");
}

#[test]
#[ignore = "many seeds: .ci/thorough"]
fn a_reply_before_the_sync_is_found() {
    for workload in [WorkloadKind::Broadcast, WorkloadKind::Kafka, WorkloadKind::LinKv] {
        assert_skipping_is_found(workload);
    }
}
