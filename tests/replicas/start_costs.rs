//! Bounds the messages of a new cluster, whose nodes have yet to measure the network.
//!
//! Each scenario has a recorded figure for each of the [`PHASES`], as `costs.rs` describes.

use std::time::Duration;

use gossip_gloomers::time::Time;
use test_support::rng::Rng;

use crate::costs::Load::{Busy, Idle, Quiet};
use crate::costs::{Scenario, assert_costs, messages_during};
use crate::faults::isolate;
use crate::network::Cluster;
use crate::slow_reader::SlowReader;

/// The lengths of the phases. The first one counts from the first write, and includes all earlier messages.
const PHASES: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(3)];

/// Each run has its first write this much later than the previous one, and at another node. The earliest writes precede
/// the start of replication, and the latest follow the first audit of a follower with the default settings.
const SHIFT: Duration = Duration::from_millis(230);
const RUNS: u32 = 8;

/// Asserts the costs of the start. `prepare` gets each new cluster with its scenario and the number of its run.
fn assert_start_costs(recorded: &[(Scenario, [usize; 3])], prepare: impl Fn(&mut Cluster, Scenario, u32)) {
    assert_costs(recorded, RUNS, |scenario, run| {
        let mut cluster = scenario.cluster();
        prepare(&mut cluster, scenario, run);
        let before_first_write = messages_during(&mut cluster, SHIFT * run);

        scenario.schedule_writes(&mut cluster, run as usize, PHASES.iter().sum());
        let mut counts = PHASES.map(|phase| messages_during(&mut cluster, phase));
        counts[0] += before_first_write;
        counts
    });
}

/// Returns a reader that is slow for the first `cold_ms` of a run.
fn slow_reader(scenario: Scenario, cold_ms: u64, run: u32) -> SlowReader {
    SlowReader::new(scenario.nodes, Time::from_millis(cold_ms), Rng::new(run.into()))
}

#[test]
fn a_start_without_load_costs_few_messages() {
    let recorded = [
        (Idle.on(5, 1), [45, 27, 0]),
        (Idle.on(25, 100), [244, 148, 0]),
        (Idle.on(9, 100).max_staleness_ms(1700), [0, 84, 52]),
        (Idle.on(5, 100).max_staleness_ms(0), [44, 28, 0]),
        (Idle.on(9, 500), [178, 752, 6]),
        (Idle.on(9, 1000), [152, 1696, 829]),
    ];
    assert_start_costs(&recorded, |_, _, _| {});
}

#[test]
fn a_start_under_load_costs_few_messages() {
    let recorded = [
        (Quiet.on(5, 1), [60, 74, 89]),
        (Quiet.on(25, 100), [328, 452, 384]),
        (Quiet.on(9, 100).max_staleness_ms(1700), [53, 179, 133]),
        (Quiet.on(5, 100).max_staleness_ms(0), [89, 81, 194]),
        (Busy.on(5, 1), [758, 1557, 2329]),
        (Busy.on(9, 20), [1290, 1974, 2952]),
        (Busy.on(25, 100), [987, 1428, 1923]),
        (Busy.on(25, 100).max_staleness_ms(1700), [281, 511, 776]),
        (Busy.on(5, 20).max_staleness_ms(150), [777, 866, 1301]),
    ];
    assert_start_costs(&recorded, |_, _, _| {});
}

#[test]
fn a_start_on_a_slow_network_costs_few_messages() {
    let recorded = [
        (Quiet.on(9, 350), [191, 173, 134]),
        (Quiet.on(9, 500), [283, 664, 142]),
        (Busy.on(9, 500), [564, 953, 393]),
        (Busy.on(9, 500).max_staleness_ms(1700), [205, 619, 583]),
        (Busy.on(9, 1000), [433, 2994, 825]),
    ];
    assert_start_costs(&recorded, |_, _, _| {});
}

#[test]
fn a_start_on_a_busy_machine_costs_few_messages() {
    let recorded = [
        (Busy.on(9, 100), [431, 662, 1014]),
        (Busy.on(25, 100), [989, 1854, 2825]),
        (Busy.on(9, 100).max_staleness_ms(1700), [188, 210, 289]),
        (Busy.on(25, 100).max_staleness_ms(1700), [281, 563, 845]),
    ];
    assert_start_costs(&recorded, |cluster, scenario, run| cluster.reader = Some(slow_reader(scenario, 0, run)));
}

#[test]
fn a_start_with_a_slow_reader_costs_few_messages() {
    let recorded = [
        (Idle.on(25, 100), [329, 255, 0]),
        (Quiet.on(25, 100), [545, 540, 568]),
        (Busy.on(25, 100), [1173, 3104, 2779]),
        (Busy.on(25, 100).max_staleness_ms(1700), [309, 669, 1155]),
    ];
    assert_start_costs(&recorded, |cluster, scenario, run| cluster.reader = Some(slow_reader(scenario, 4000, run)));
}

#[test]
fn a_start_without_the_first_hub_costs_few_messages() {
    let recorded = [
        (Idle.on(9, 100), [187, 845, 284]),
        (Quiet.on(25, 100), [1165, 5431, 1116]),
        (Busy.on(9, 100), [443, 1734, 1165]),
    ];
    assert_start_costs(&recorded, |cluster, scenario, _| {
        cluster.schedule(Duration::ZERO, isolate(scenario.nodes, 0));
    });
}

#[test]
fn a_start_with_jitter_costs_few_messages() {
    // With a long period, the hub's probe returns long before the first round, and must not count as a sign of steady
    // timing. At 450 ms, the hub must tell its followers that the network is slow.
    let recorded = [
        (Quiet.on(9, 100).max_staleness_ms(1700), [60, 166, 137]),
        (Quiet.on(9, 450).max_staleness_ms(1700), [53, 214, 178]),
        (Busy.on(9, 100).max_staleness_ms(1700), [186, 221, 293]),
        (Busy.on(25, 100).max_staleness_ms(1700), [307, 531, 886]),
    ];
    assert_start_costs(&recorded, |cluster, _, _| cluster.network.max_latency += Duration::from_millis(40));
}
