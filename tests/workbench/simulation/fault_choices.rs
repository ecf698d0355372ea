//! Tests the faults and the delivery that the test kit's builder takes, and those that it refuses.

use std::assert_matches;
use std::time::Duration;

use gossip_gloomers::nodes::Broadcast;
use gossip_gloomers::simulation::{DamageKind, Delivery, DiskFault, Fault, Shape, Simulation, TestError, Workload};

const SECOND: Duration = Duration::from_secs(1);
const FAULTS: [Fault; 3] = [Fault::ClockBack, Fault::Disk(DiskFault::Full), Fault::Kill];

#[test]
fn faults_of_clocks_and_disks_start_after_the_warm_up() {
    let simulation = Simulation::of_durable::<Broadcast>().nodes(3).rate(20.0).time_limit(8 * SECOND);
    let simulation = simulation.faults(&FAULTS, SECOND);
    let report = simulation.warm_up(2 * SECOND).client_timeout(SECOND).run(Workload::Broadcast).expect("it runs");
    assert!(report.is_valid(), "{report:?}");
    for (start, _) in FAULTS.map(Fault::operations) {
        let first = report.history().ops().iter().find(|op| op.f == start).expect("the fault is injected");
        assert!(first.time >= 2_000_000_000, "{first:?}");
    }
}

#[test]
fn a_disk_fault_for_nodes_without_disks_is_refused() {
    let result = Simulation::of::<Broadcast>().faults(&FAULTS, SECOND).run(Workload::Broadcast);
    assert_matches!(result, Err(TestError::InvalidConfig(why)) if why.contains("of_durable"));
}

#[test]
fn messages_can_be_held_and_can_lag() {
    let faults = [Fault::Hold, Fault::Lag];
    let simulation = Simulation::of::<Broadcast>().nodes(3).time_limit(8 * SECOND).faults(&faults, SECOND);
    let report = simulation.run(Workload::Broadcast).expect("it runs");
    assert!(report.is_valid(), "{report:?}");
    for (start, _) in faults.map(Fault::operations) {
        assert!(report.history().ops().iter().any(|op| op.f == start), "no {start}: {report:?}");
    }
}

#[test]
fn delivery_can_be_ordered() {
    let simulation = Simulation::of::<Broadcast>().nodes(3).time_limit(2 * SECOND).delivery(Delivery::Ordered);
    let simulation = simulation.latency(SECOND / 20).latency_shape(Shape::Exponential);
    let report = simulation.run(Workload::Broadcast).expect("it runs");
    assert!(report.is_valid() && report.results().to_string().contains(":delivery :ordered"), "{report:#?}");
}

#[test]
fn a_conflict_is_worded_in_terms_of_the_builder() {
    let refusal = |simulation: Simulation| simulation.run(Workload::Broadcast).expect_err("it is refused").to_string();
    let with_fault = |fault| Simulation::of::<Broadcast>().faults(&[fault], SECOND);
    assert_eq!(
        refusal(with_fault(Fault::ClientKill)),
        "faults: ClientKill needs client programs, which the test kit does not run; omit it"
    );
    assert_eq!(
        refusal(with_fault(Fault::Damage(DamageKind::Wipe))),
        "faults: Damage(Wipe) needs a program's files; use Simulation::of_program"
    );
    assert_eq!(
        refusal(Simulation::of::<Broadcast>().delivery(Delivery::Ordered).duplication(0.1)),
        "delivery: Ordered repeats no message; omit duplication"
    );
}
