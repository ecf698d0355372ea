//! Bounds the messages that a fault costs: during the failover, while the fault lasts, and after the heal.
//!
//! Each scenario has a recorded figure for each of those three phases, as `costs.rs` describes.

use std::time::Duration;

use crate::costs::Load::{Busy, Idle, Quiet};
use crate::costs::{Scenario, assert_costs, messages_during};
use crate::faults::{block, isolate, ring};
use crate::network::Action;

/// The time before the fault, in which the nodes measure their round trips.
const WARM_UP: Duration = Duration::from_secs(4);

/// Each run starts its fault this much later than the previous one, and so at another point of a round.
const SHIFT: Duration = Duration::from_millis(290);
const RUNS: u32 = 3;

const FAILOVER: Duration = Duration::from_secs(4);

/// The rest of the fault. Idle nodes notice a fault only in this phase, after 12 s of silence.
const LASTING_FAULT: Duration = Duration::from_secs(12);

const MERGE: Duration = Duration::from_secs(6);

/// Asserts the costs of the fault that `fault` returns for a number of nodes.
fn assert_fault_costs(recorded: &[(Scenario, [usize; 3])], fault: impl Fn(usize) -> Action) {
    assert_costs(recorded, RUNS, |scenario, run| {
        let mut cluster = scenario.cluster();
        let warm_up = WARM_UP + SHIFT * run;
        // Even an idle cluster has some operations from before the fault.
        let load = if scenario.load == Idle { Quiet } else { scenario.load };
        scenario.with_load(load).schedule_writes(&mut cluster, 0, warm_up);
        cluster.advance(warm_up);

        cluster.schedule(Duration::ZERO, fault(scenario.nodes));
        scenario.schedule_writes(&mut cluster, 1 + run as usize, FAILOVER + LASTING_FAULT + MERGE / 2);
        let failover = messages_during(&mut cluster, FAILOVER);
        let lasting_fault = messages_during(&mut cluster, LASTING_FAULT);
        cluster.schedule(Duration::ZERO, Action::Heal);
        let merge = messages_during(&mut cluster, MERGE);

        // A cluster must not save messages by giving up.
        let has_converged = cluster.advance_until(MERGE, |cluster| cluster.oracle.have_converged(0..scenario.nodes));
        assert!(has_converged, "{scenario:?} has not converged in run {run}");
        [failover, lasting_fault, merge]
    });
}

#[test]
fn an_isolated_hub_costs_few_messages() {
    let recorded = [
        (Idle.on(9, 100), [0, 388, 154]),
        (Quiet.on(3, 100), [75, 134, 70]),
        (Quiet.on(5, 5), [190, 261, 137]),
        (Quiet.on(9, 400), [78, 760, 333]),
        (Quiet.on(25, 100), [2404, 948, 778]),
        (Quiet.on(9, 100).max_staleness_ms(1700), [370, 403, 265]),
        (Busy.on(5, 20), [930, 2360, 743]),
        (Busy.on(9, 100), [1055, 1615, 727]),
        (Busy.on(5, 100).max_staleness_ms(0), [1295, 3491, 970]),
        (Idle.on(25, 100), [0, 2292, 474]),
        (Busy.on(25, 100), [3626, 3784, 1706]),
    ];
    assert_fault_costs(&recorded, |nodes| isolate(nodes, 0));
}

#[test]
fn a_killed_hub_costs_few_messages() {
    let recorded = [
        (Idle.on(9, 100), [0, 388, 166]),
        (Quiet.on(3, 100), [61, 82, 64]),
        (Quiet.on(5, 5), [175, 153, 111]),
        (Quiet.on(9, 400), [40, 583, 352]),
        (Quiet.on(25, 100), [2404, 948, 771]),
        (Quiet.on(9, 100).max_staleness_ms(1700), [362, 289, 229]),
        (Busy.on(9, 100), [852, 1355, 738]),
        (Busy.on(5, 100).max_staleness_ms(0), [1031, 2777, 973]),
    ];
    assert_fault_costs(&recorded, |_| Action::Kill(0));
}

#[test]
fn a_paused_hub_costs_few_messages() {
    let recorded = [
        (Idle.on(9, 100), [0, 388, 170]),
        (Quiet.on(3, 100), [61, 82, 54]),
        (Quiet.on(5, 5), [175, 153, 120]),
        (Quiet.on(9, 400), [40, 583, 268]),
        (Quiet.on(25, 100), [2404, 948, 698]),
        (Quiet.on(9, 100).max_staleness_ms(1700), [362, 289, 242]),
        (Busy.on(9, 100), [852, 1355, 776]),
    ];
    assert_fault_costs(&recorded, |_| Action::Pause(0));
}

#[test]
fn a_hub_that_is_cut_off_with_a_minority_costs_few_messages() {
    let recorded = [
        (Idle.on(9, 100), [0, 315, 136]),
        (Quiet.on(9, 5), [365, 469, 233]),
        (Quiet.on(9, 100), [322, 459, 266]),
        (Busy.on(9, 100), [890, 1568, 669]),
    ];
    assert_fault_costs(&recorded, |nodes| block(nodes, |from, to| (from % 3 == 0) != (to % 3 == 0)));
}

#[test]
fn a_hub_that_cannot_receive_costs_few_messages() {
    let recorded = [
        (Idle.on(9, 100), [0, 388, 154]),
        (Quiet.on(9, 5), [531, 621, 231]),
        (Quiet.on(9, 100), [446, 624, 239]),
        (Busy.on(9, 100), [1170, 1899, 714]),
    ];
    assert_fault_costs(&recorded, |nodes| block(nodes, |_, to| to == 0));
}

#[test]
fn a_hub_that_cannot_send_costs_few_messages() {
    let recorded = [
        (Idle.on(9, 100), [0, 613, 138]),
        (Quiet.on(9, 5), [647, 586, 252]),
        (Quiet.on(9, 100), [602, 598, 251]),
        (Busy.on(9, 100), [1111, 1730, 652]),
    ];
    assert_fault_costs(&recorded, |nodes| block(nodes, |from, _| from == 0));
}

#[test]
fn a_hub_that_reaches_only_one_follower_costs_few_messages() {
    let recorded = [
        (Idle.on(9, 100), [0, 402, 153]),
        (Quiet.on(9, 5), [579, 473, 217]),
        (Quiet.on(9, 100), [557, 526, 259]),
        (Busy.on(9, 100), [1306, 2519, 746]),
    ];
    assert_fault_costs(&recorded, |nodes| block(nodes, |from, to| from.min(to) == 0 && from.max(to) != 4));
}

#[test]
fn a_ring_costs_few_messages() {
    let recorded = [
        (Idle.on(9, 100), [0, 205, 88]),
        (Quiet.on(9, 5), [130, 542, 176]),
        (Quiet.on(9, 100), [119, 524, 200]),
        (Busy.on(9, 100), [833, 2145, 638]),
    ];
    assert_fault_costs(&recorded, |nodes| ring(nodes, 2));
}

#[test]
fn an_isolated_follower_costs_few_messages() {
    let recorded = [
        (Idle.on(9, 100), [0, 182, 68]),
        (Quiet.on(9, 5), [121, 463, 154]),
        (Quiet.on(9, 100), [120, 458, 188]),
        (Busy.on(9, 100), [548, 1675, 455]),
    ];
    assert_fault_costs(&recorded, |nodes| isolate(nodes, 2));
}
