//! Tests the options that a swarm adds to a test: `--aim-faults`, `--read-back` and `--short-recovery`.

use std::collections::BTreeSet;

use gossip_gloomers_checker::history::{Op, OpKind, Process};
use gossip_gloomers_runtime::time::Duration;

use crate::nemesis::Fault;
use crate::runner::{HostResources, Outcome, RECOVERY, Rules, TestConfig, Unwatched, execute};
use crate::scenario::Scenario;
use crate::workload::WorkloadKind;

fn test(workload: WorkloadKind) -> TestConfig {
    TestConfig {
        workload,
        nodes: TestConfig::numbered_nodes(3),
        concurrency: 12,
        rate: 20.0,
        time_limit: Duration::from_secs(5),
        virtual_time: true,
        ..TestConfig::default()
    }
}

fn with_steps(steps: &str, config: TestConfig) -> TestConfig {
    TestConfig { scenario: Scenario::parse(steps, &config.nodes).expect("a valid scenario").scenario, ..config }
}

fn run(config: &TestConfig) -> Outcome {
    execute(config, &HostResources::default(), &mut Unwatched).expect("the test runs")
}

fn invocations(ops: &[Op]) -> impl Iterator<Item = &Op> {
    ops.iter().filter(|op| op.is_client() && op.kind == OpKind::Invoke)
}

#[test]
fn aimed_faults_start_only_after_operations_have_succeeded() {
    let config = TestConfig { nemesis: vec![Fault::Partition], aims_faults: true, ..test(WorkloadKind::LinKv) };
    let outcome = run(&TestConfig { nemesis_interval: Duration::from_millis(500), ..config });
    let ops = outcome.history.ops();
    let first = ops.iter().position(|op| op.f == "start-partition").expect("a partition");
    assert!(ops[..first].iter().filter(|op| op.kind == OpKind::Ok).count() >= 3);
}

#[test]
fn registers_get_unique_values_and_every_key_is_read_in_the_end() {
    let outcome = run(&TestConfig { reads_back: true, ..test(WorkloadKind::LinKv) });
    let (main, last) = outcome.history.ops().split_at(outcome.recording.main_phase_end.expect("an end").history_length);
    let part = |op: &Op, index| op.value.items().and_then(|mut items| items.nth(index)).expect("a pair").into_owned();
    let writes: Vec<_> = invocations(main).filter(|op| op.f == "write").collect();
    let values: BTreeSet<_> = writes.iter().map(|op| part(op, 1).as_int()).collect();
    assert!(values.len() == writes.len() && writes.len() > 10);
    let read: BTreeSet<_> = invocations(last).map(|op| part(op, 0).as_int()).collect();
    assert!(writes.iter().all(|op| read.contains(&part(op, 0).as_int())));
}

#[test]
fn every_node_is_read_at_the_moment_of_a_fault() {
    for workload in [WorkloadKind::LinKv, WorkloadKind::TxnListAppend, WorkloadKind::GSet, WorkloadKind::Kafka] {
        let config = TestConfig { reads_back: true, ..test(workload) };
        let outcome = run(&with_steps("step = [{ at = '4s', do = 'slow n0 10ms' }]", config));
        let ops = outcome.history.ops();
        let at = ops.iter().find(|op| op.process == Process::Nemesis).expect("a fault").time;
        let at = at + i64::try_from(crate::nemesis::INSTANT.as_nanos()).expect("an instant is short");
        let node = |op: &Op| if let Process::Client(process) = op.process { process % 3 } else { unreachable!() };
        let nodes: BTreeSet<_> = invocations(ops).filter(|op| op.time == at).map(node).collect();
        assert_eq!(nodes.len(), 3, "{workload:?}");
    }
}

#[test]
fn a_short_recovery_ends_early_only_if_the_cluster_makes_progress() {
    let rules = Rules { checks_progress: true, ..Rules::default() };
    let config = TestConfig { rules, has_short_recovery: true, ..test(WorkloadKind::LinKv) };
    let overtime = |steps| {
        let outcome = run(&with_steps(steps, config.clone()));
        let end = outcome.requests.requests.last().expect("a request").ended;
        end.saturating_sub(outcome.recording.main_phase_end.expect("an end").at)
    };
    assert!(overtime("step = [{ at = '2s', do = 'cut n0 | n1 | n2' }]") < RECOVERY / 2);
    // Without disks, a cluster that has lost the state of its majority stops for good.
    assert!(overtime("step = [{ at = '2s', do = 'kill n0 n1' }]") > 2 * RECOVERY);
}
