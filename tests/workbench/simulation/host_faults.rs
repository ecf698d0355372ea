//! Tests the test kit's faults of disks and clocks.

use std::time::Duration;

use gossip_gloomers::nodes::Broadcast;
use gossip_gloomers::simulation::{DiskFault, Fault, HostFault, Simulation, TestError, Workload};

const SECOND: Duration = Duration::from_secs(1);
const FAULTS: [HostFault; 2] = [HostFault::ClockBack, HostFault::Disk(DiskFault::Full)];

#[test]
fn host_faults_add_to_the_other_faults_after_the_warm_up() {
    let simulation = Simulation::of_durable::<Broadcast>().nodes(3).rate(20.0).time_limit(8 * SECOND);
    let simulation = simulation.host_faults(&FAULTS, SECOND).faults(&[Fault::Kill], SECOND);
    let report = simulation.warm_up(2 * SECOND).client_timeout(SECOND).run(Workload::Broadcast).expect("it runs");
    assert!(report.is_valid(), "{report:?}");
    for (start, _) in [FAULTS[0].operations(), FAULTS[1].operations(), Fault::Kill.operations()] {
        let first = report.history().ops().iter().find(|op| op.f == start).expect("the fault is injected");
        assert!(first.time >= 2_000_000_000, "{first:?}");
    }
}

#[test]
fn a_disk_fault_for_nodes_without_disks_is_refused() {
    let result = Simulation::of::<Broadcast>().host_faults(&FAULTS, SECOND).run(Workload::Broadcast);
    assert!(matches!(result, Err(TestError::InvalidConfig(why)) if why.contains("of_durable")));
}
