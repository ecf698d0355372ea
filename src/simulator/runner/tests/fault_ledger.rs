//! Tests that a run names the faults that took effect, and the options and steps that did not.

use gossip_gloomers_runtime::time::Duration;

use crate::nemesis::Fault;
use crate::runner::{HostResources, Remark, TestConfig, Unwatched, execute};
use crate::scenario::{Scenario, ScenarioAction, ScenarioStep};
use crate::workload::WorkloadKind;

fn config(workload: WorkloadKind, nodes: usize, steps: &[&str]) -> TestConfig {
    let nodes = TestConfig::numbered_nodes(nodes);
    let step = |(second, text): (u64, &&str)| {
        let action = ScenarioAction::parse(text, &nodes).expect("a valid step");
        ScenarioStep::new(Duration::from_secs(second), (*text).to_owned(), action)
    };
    TestConfig {
        workload,
        scenario: Scenario::of((1..).zip(steps).map(step)),
        concurrency: nodes.len(),
        nodes,
        rate: 50.0,
        time_limit: Duration::from_secs(20),
        nemesis_interval: Duration::from_millis(500),
        virtual_time: true,
        ..TestConfig::default()
    }
}

/// Returns the names of the faults that took effect, and the notes on those that did not.
fn ledger(config: &TestConfig) -> (Vec<&'static str>, Vec<String>) {
    let extended = execute(config, &HostResources::default(), &mut Unwatched).expect("the test runs").extended;
    let notes = extended.remarks.iter().filter(|remark| matches!(remark, Remark::NoEffect(_)));
    (extended.effective_faults.iter().map(|fault| fault.name).collect(), notes.map(ToString::to_string).collect())
}

#[test]
fn every_kind_of_fault_is_listed_if_it_takes_effect() {
    for fault in Fault::ALL.into_iter().filter(|fault| !fault.is_of_files() && !fault.is_of_clients()) {
        let config = TestConfig { nemesis: vec![fault], durable: true, ..config(WorkloadKind::GSet, 3, &[]) };
        assert_eq!(ledger(&config), (vec![fault.name()], Vec::new()));
    }
    let steps = ["lose n0 > n1", "repeat n0 > n1", "delay n1 > n0 by 1s", "loss 0.5", "loss 0"];
    let config = TestConfig { duplication: 0.5, ..config(WorkloadKind::GSet, 2, &steps) };
    assert_eq!(ledger(&config), (vec!["lose", "repeat", "delay", "loss", "duplication"], Vec::new()));
}

#[test]
fn late_messages_are_listed_if_there_are_any_and_named_otherwise() {
    let steps = ["postpone n0 > n1 by 1s", "hold n0 > n1", "release", "lag n1 > n0 by 1s", "end-lag"];
    let busy = TestConfig { late: 0.5, ..config(WorkloadKind::GSet, 2, &steps) };
    assert_eq!(ledger(&busy), (vec!["postpone", "hold", "lag", "late"], Vec::new()));
    let (effective, notes) = ledger(&TestConfig { workload: WorkloadKind::Echo, ..busy });
    let reasons: Vec<_> = notes.iter().filter_map(|note| Some(note.split_once(" had no effect: it ")?.1)).collect();
    assert_eq!(reasons, ["was applied to no message", "held no message", "delayed no message", "postponed no message"]);
    assert!(effective.is_empty(), "{effective:?}");
}

#[test]
fn the_final_heal_delivers_every_message_that_is_still_kept() {
    let steps = ["postpone n1 > n0 by 1h", "repeat n1 > n0 after 1h", "hold n0 > n1", "lag n1 > n0 by 1h"];
    let config = config(WorkloadKind::GSet, 2, &steps);
    let outcome = execute(&config, &HostResources::default(), &mut Unwatched).expect("the test runs");
    let end = outcome.journal.zero() + outcome.recording.main_phase_end.expect("the main phase ends").at;
    let sent: Vec<_> = outcome.journal.records().iter().filter(|record| record.sent < end).collect();
    assert!(sent.iter().all(|record| record.arrivals().count() == 1 + usize::from(record.is_duplicated)));
    assert!(sent.iter().any(|record| record.is_duplicated && record.arrivals().any(|at| at >= end)));
}

#[test]
fn options_that_meet_no_message_and_no_disk_are_named() {
    let nemesis = vec![Fault::Partition, Fault::Disk(crate::cluster::DiskFault::Error)];
    let config = TestConfig { nemesis, loss: 0.5, duplication: 0.5, ..config(WorkloadKind::Echo, 1, &[]) };
    let (effective, notes) = ledger(&config);
    let options: Vec<_> = notes.iter().filter_map(|note| Some(note.split_once(" had no effect: ")?.0)).collect();
    assert_eq!(options, ["the partition fault", "the disk-error fault", "message loss", "message duplication"]);
    assert!(effective.is_empty() && notes[0].contains("there is only one node"), "{notes:?}");
}

#[test]
fn a_fault_that_the_nemesis_never_draws_is_named() {
    let warm_up = Duration::from_secs(60);
    let (_, notes) = ledger(&TestConfig { nemesis: vec![Fault::Kill], warm_up, ..config(WorkloadKind::Echo, 1, &[]) });
    assert!(notes.len() == 1 && notes[0].contains("never injected"), "{notes:?}");
}

#[test]
fn each_step_that_does_nothing_is_named_even_if_another_of_its_kind_takes_effect() {
    // Followers send only to the hub, n0.
    let steps =
        ["heal", "cut n1 | n2", "cut n0 | n1", "heal", "lose n0 > n1 9999", "kill n2", "kill n2", "start", "start"];
    let (effective, notes) = ledger(&config(WorkloadKind::GSet, 3, &steps));
    assert_eq!(effective, ["partition", "kill"]);
    let expected = [
        "the step `heal` at 1s had no effect: no such fault was active",
        "the step `cut n1 | n2` at 2s had no effect: it dropped no message",
        "the step `lose n0 > n1 9999` at 5s had no effect: it was applied to no message",
        "the step `kill n2` at 7s had no effect: it met no node that was up",
        "the step `start` at 9s had no effect: no such fault was active",
    ];
    assert_eq!(notes, expected);
}

#[test]
fn steps_that_change_nothing_and_a_power_loss_without_programs_are_named() {
    let steps = ["loss 0", "skew n0 1", "kill n1"];
    let config = TestConfig { power_loss: true, ..config(WorkloadKind::Echo, 2, &steps) };
    let (effective, notes) = ledger(&config);
    assert!(effective == ["kill"] && notes.len() == 3, "{notes:?}");
    assert!(notes[2].starts_with("power loss had no effect: it applies only to programs"), "{notes:?}");
}

#[test]
fn only_one_of_two_steps_for_the_same_message_takes_effect() {
    let (effective, notes) = ledger(&config(WorkloadKind::GSet, 2, &["lose n0 > n1 20", "lose n0 > n1 20"]));
    assert!(effective == ["lose"] && notes.len() == 1, "{notes:?}");
}
