//! Tests the edits of plans, and that each of them makes a plan simpler.

use gossip_gloomers_simulator::network::Link;
use gossip_gloomers_simulator::network::jitter::Jitter;
use gossip_gloomers_simulator::scenario::{MessageChoice, Scenario};
use gossip_gloomers_simulator::workload::WorkloadKind;

use super::edits::{Class, changed, prefix, retain, without_faults};
use super::order::Complexity;
use super::profile::{PassCounts, ShrinkProfile};
use super::{TestConfig, chance, hosts, idle, requests, times};

/// Parses steps such as `100 kill n0; 200 n1 adds 3`, with times in milliseconds, as a test of a counter.
fn plan_on(nodes: usize, steps: &str) -> TestConfig {
    let table = |step: &str| {
        let (at, action) = step.split_once(' ').expect("a time and an action");
        let add = |(node, delta)| format!(r#"invoke {node} {{"type":"add","delta":{delta}}}"#);
        let action = action.split_once(" adds ").map_or_else(|| action.to_owned(), add);
        format!("[[step]]\nat = '{at}ms'\ndo = '{action}'\n")
    };
    let toml = format!("version = 2\n[plan]\n{}", steps.split("; ").map(table).collect::<String>());
    let (concurrency, nodes) = (nodes, TestConfig::numbered_nodes(nodes));
    let scenario = Scenario::parse(&toml, &nodes).expect("a valid plan").scenario;
    TestConfig { workload: WorkloadKind::GCounter, nodes, concurrency, scenario, ..TestConfig::default() }
}

fn plan(steps: &str) -> TestConfig {
    plan_on(3, steps)
}

#[track_caller]
fn assert_simplified(test: &TestConfig, variant: &TestConfig, expected: &str) {
    let steps =
        |it: &TestConfig| -> Vec<_> { it.scenario.steps().iter().map(|it| (it.at, it.action.clone())).collect() };
    assert_eq!(steps(variant), steps(&plan_on(variant.nodes.len(), expected)));
    assert!(Complexity::of(variant) < Complexity::of(test));
}

#[test]
fn a_removed_fault_takes_its_end_with_it() {
    let test = plan("1 kill n0; 2 n1 adds 1; 3 start; 4 n1 adds 2; 5 pause n2");
    assert_simplified(&test, &retain(&test, Class::Fault, |index| index == 1), "2 n1 adds 1; 4 n1 adds 2; 5 pause n2");
    assert_simplified(&test, &without_faults(&test), "2 n1 adds 1; 4 n1 adds 2");
    assert_simplified(&test, &prefix(&test, 1), "1 kill n0; 2 n1 adds 1; 3 start");
}

#[test]
fn a_smaller_cluster_renames_the_nodes_that_matter() {
    let test = plan("1 n2 adds 1; 2 lose n2 > n1 news; 3 kill n0");
    assert_simplified(&test, &hosts::with_fewer_nodes(&test, &[], 2)[0], "1 n1 adds 1; 2 lose n1 > n0 news");
    assert!(hosts::with_fewer_nodes(&test, &[], 3).is_empty());
}

#[test]
fn fewer_recipients_victims_and_clients_are_simpler() {
    let test = TestConfig { concurrency: 9, ..plan("1 n0 adds 1; 2 n1 adds 2; 3 kill n0 n1") };
    assert_simplified(&test, &hosts::with_one_recipient(&test)[2], "1 n2 adds 1; 2 n2 adds 2; 3 kill n0 n1");
    let spared = hosts::with_fewer_victims(&test).next().expect("a variant");
    assert_simplified(&test, &spared, "1 n0 adds 1; 2 n1 adds 2; 3 kill n0");
    let fewest = hosts::with_fewer_clients(&test).next().expect("a variant");
    assert_simplified(&test, &fewest, "1 n0 adds 1; 2 n1 adds 2; 3 kill n0 n1");
}

#[test]
fn zeros_and_repeated_values_become_unused_values() {
    let test = plan("1 n0 adds 0; 2 n0 adds 4; 3 n0 adds 4");
    assert_simplified(&test, &requests::without_zero(&test), "1 n0 adds 5; 2 n0 adds 4; 3 n0 adds 4");
    let distinct = requests::with_distinct_values(&test).next().expect("a variant");
    assert_simplified(&test, &distinct, "1 n0 adds 0; 2 n0 adds 4; 3 n0 adds 5");
}

#[test]
fn a_transaction_loses_single_parts() {
    let txn = |parts: &str| format!(r#"1 invoke n0 {{"type":"txn","txn":[{parts}]}}"#);
    let test = TestConfig { workload: WorkloadKind::TxnRwRegister, ..plan(&txn(r#"["w",1,2],["w",3,4]"#)) };
    assert_simplified(&test, &requests::retain_parts(&test, |index| index == 1), &txn(r#"["w",3,4]"#));
}

#[test]
fn less_idle_time_is_simpler_and_so_is_rounding_up() {
    let test = plan("2070 n0 adds 1; 2080 lose n0 > n1 news; 5090 n1 adds 2");
    let ([shortest, ..], [roundest, ..]) = (times::with_less_idle_time(&test), times::with_round_times(&test));
    assert_simplified(&test, &shortest, "100 n0 adds 1; 110 lose n0 > n1 news; 200 n1 adds 2");
    assert_simplified(&test, &roundest, "2100 n0 adds 1; 2110 lose n0 > n1 news; 5100 n1 adds 2");
}

#[test]
fn a_delay_is_simpler_than_jitter_and_another_seed_is_not() {
    let test = TestConfig { jitter: Jitter::Quiet, ..plan("100 n0 adds 1; 101 n1 adds 2") };
    let variants =
        chance::with_pinned_order(&test, &[(Link { from: 0, to: 1 }, MessageChoice::OfType("news".to_owned(), 1))]);
    assert_simplified(&test, &variants[0], "100 n0 adds 1; 100 delay n0 > n1 news by 15ms; 110 n1 adds 2");
    assert!(variants.iter().all(|variant| variant.jitter == Jitter::None));
    assert_eq!(Complexity::of(&changed(&test, |test| test.seed += 1)), Complexity::of(&test));
}

#[test]
fn an_idle_partition_still_ends_the_previous_one() {
    let test = plan("1 cut n0 | n1; 2 n0 adds 1; 3 cut n1 | n2; 4 kill n0");
    let variants = idle::without_idle_steps(&test, &[2, 3]);
    assert_simplified(&test, &variants[0], "1 cut n0 | n1; 2 n0 adds 1; 3 heal");
    assert_simplified(&test, &variants[1], "1 cut n0 | n1; 2 n0 adds 1; 3 heal; 4 wait");
}

#[test]
fn only_idle_steps_and_delays_become_optional() {
    let test = idle::with_optional_steps(&plan("1 kill n0; 2 lose n1 > n2 news; 3 delay n1 > n2 ack by 5ms"), &[0]);
    assert!(test.scenario.steps().iter().map(|step| step.is_optional).eq([true, false, true]));
}

#[test]
fn a_profile_sums_the_counts_of_each_pass_that_ran() {
    let (mut profile, totals) = (ShrinkProfile::default(), |runs, gains, work| PassCounts { runs, gains, work });
    profile.add("nodes", totals(0, 0, 0), totals(2, 1, 3_000));
    profile.add("faults", totals(2, 1, 3_000), totals(2, 1, 3_000));
    profile.add("nodes", totals(4, 1, 5_000), totals(5, 1, 9_000));
    assert!(profile.to_string().split_whitespace().eq("pass nodes runs 3 gains 1 work 7 ms".split(' ')));
}
