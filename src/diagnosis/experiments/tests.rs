//! Runs experiments on built-in nodes. Each test defines its own failure condition.

use gossip_gloomers_checker::history::Process;
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::network::{Latency, MessageFault, Shape};
use gossip_gloomers_simulator::runner::{HostResources, Unwatched, execute};
use gossip_gloomers_simulator::scenario::ScenarioAction;
use gossip_gloomers_simulator::workload::WorkloadKind;

use super::*;
use crate::limits::{Cost, MAX_RUNS};
use crate::trials::{Trial, Unfinished};

fn config(seed: u64, nemesis: &[Fault], loss: f64) -> TestConfig {
    TestConfig {
        workload: WorkloadKind::Broadcast,
        nodes: TestConfig::numbered_nodes(4),
        concurrency: 4,
        rate: 20.0,
        time_limit: Duration::from_secs(8),
        latency: Latency { shape: Shape::Uniform, mean_ms: 20 },
        nemesis: nemesis.to_vec(),
        nemesis_interval: Duration::from_secs(1),
        loss,
        duplication: loss,
        durable: nemesis.iter().any(|fault| *fault == Fault::Kill || fault.is_of_disks()),
        virtual_time: true,
        seed,
        ..TestConfig::default()
    }
}

fn outcome(config: &TestConfig) -> Outcome {
    execute(config, &HostResources::default(), &mut Unwatched).expect("the test runs")
}

/// Finds the cause of the failure that `run` defines, in at most `runs` experiments.
fn find(
    config: &TestConfig,
    first: &Outcome,
    run: &(dyn Fn(&TestConfig) -> Trial<Trace> + Sync),
    runs: usize,
) -> Option<Cause> {
    super::find(
        config,
        first,
        &[],
        &|variant, _| Ok((run(variant), Cost::default())),
        Limits { runs, budget: None, threads: 2 },
    )
}

/// Returns a search that cannot run any experiments.
fn search(config: &TestConfig) -> CauseSearch<'static> {
    CauseSearch::new(config, &|_, _| Err(Unfinished::Canceled), Limits { runs: 0, budget: None, threads: 1 })
}

fn trial(fails: bool, trace: Trace) -> Trial<Trace> {
    if fails { Trial::Fails(trace) } else { Trial::Valid }
}

/// Returns the client operations with their times.
fn operations(outcome: &Outcome) -> Vec<String> {
    let ops = outcome.history.ops().iter().filter(|op| op.process != Process::Nemesis);
    ops.map(|op| format!("{} {:?} {:?} {} {}", op.time, op.process, op.kind, op.f, op.value)).collect()
}

#[test]
fn a_scenario_replays_the_faults_of_a_run_exactly() {
    for (seed, fault) in (0..).zip(Fault::ALL).chain([(7, Fault::Partition), (8, Fault::OneWay)]) {
        let config = config(seed, &[fault], 0.05);
        let first = outcome(&config);
        let faults = whole_faults(&config, &first, &Incident::all(&first.journal));
        assert!(faults.len() > 2, "{fault:?}: {faults:?}");
        let search = search(&config);
        assert_eq!(operations(&outcome(&search.with(&faults))), operations(&first), "{fault:?}");
    }
}

/// Returns the link and sequence number of each message that the scenario drops.
fn lost(config: &TestConfig) -> Vec<([usize; 2], u32)> {
    let lost = |step: &gossip_gloomers_simulator::scenario::ScenarioStep| {
        let ScenarioAction::Message { ends, number, message_fault } = step.action else { return None };
        Some((ends, number?)).filter(|_| message_fault == MessageFault::Dropped)
    };
    config.scenario.steps().iter().filter_map(lost).collect()
}

#[test]
fn a_failure_that_needs_one_message_is_traced_to_it() {
    let config = config(3, &[Fault::Pause], 0.1);
    let first = outcome(&config);
    let all = Incident::all(&first.journal);
    let search = search(&config);
    let candidates = lost(&search.with(&single_messages(&[], &all, &config.nodes)));
    let mut has_moved = false;
    for &needed in &candidates[5..10] {
        let run = |config: &TestConfig| trial(lost(config).contains(&needed), Trace::of(&outcome(config), config));
        let cause = find(&config, &first, &run, MAX_RUNS).expect("the failure has a cause");
        assert_eq!((lost(&cause.config), cause.needs.len(), cause.is_minimal), (vec![needed], 1, true), "{cause:?}");
        assert!(cause.config.time_limit < config.time_limit && cause.runs < 40, "{cause:?}");
        let alone = single_messages(&[], &Incident::all(&outcome(&cause.config).journal), &config.nodes);
        assert_eq!((cause.needs[0].at, &cause.needs[0].description), (alone[0].at, &alone[0].description));
        has_moved |= cause.needs[0].at != cause.needs[0].steps[0].at;
    }
    assert!(has_moved, "in the original run, the other faults change the time at which some message is sent");
}

#[test]
fn the_search_distinguishes_fault_free_irreproducible_and_multi_fault_failures() {
    let config = config(4, &[Fault::Kill], 0.0);
    let first = outcome(&config);
    let find = |fails: &(dyn Fn(&TestConfig) -> bool + Sync), most| {
        let run = |config: &TestConfig| trial(fails(config), Trace::default());
        find(&config, &first, &run, most)
    };
    let always = find(&|_| true, MAX_RUNS).expect("the test fails without faults");
    assert_eq!((always.needs.len(), always.is_minimal), (0, true));
    assert_eq!(find(&|_| false, MAX_RUNS), None, "the failure does not reproduce");
    let has_kills =
        |config: &TestConfig| config.scenario.steps().iter().filter(|step| step.text.starts_with("kill")).count();
    let all = has_kills(&find(&|config| has_kills(config) > 0, 2).expect("all are enough").config);
    assert!(all > 1);
    let two = find(&|config| has_kills(config) > 1, MAX_RUNS).expect("two kills are enough");
    assert_eq!((has_kills(&two.config), two.needs.len(), two.is_minimal), (2, 2, true));
}

#[test]
fn a_fault_free_failure_is_reduced_to_a_minimal_test_and_a_latency_threshold() {
    let config = config(4, &[], 0.0);
    let first = outcome(&config);
    let fails = |config: &TestConfig| config.nodes.len() >= 2 && config.rate >= 4.0 && config.latency.mean_ms >= 7;
    let run = |config: &TestConfig| trial(fails(config), Trace::of(&outcome(config), config));
    let cause = find(&config, &first, &run, MAX_RUNS).expect("a smaller test fails");
    let Cause { needs, config, trace, latency, .. } = cause;
    assert_eq!(
        (needs.len(), config.nodes.len(), config.rate, latency),
        (0, 2, 4.0, Some(NeededLatency::Between([6, 7])))
    );
    assert_eq!(trace.operations, trace.summaries.len());
    let is_described =
        |description: &str| trace.summaries.iter().any(|summary| summary.description.starts_with(description));
    assert!(is_described("broadcast 0 on n") && is_described("read on n1: [0"), "{trace:?}");
    let never = |config: &TestConfig| trial(false, Trace::of(&outcome(config), config));
    let whole = find(&config, &first, &never, MAX_RUNS).expect("the test fails without faults");
    assert_eq!((whole.deviation, whole.config), (Deviation::None, config));
}

#[test]
fn no_threshold_is_reported_if_a_lower_latency_fails_in_a_different_way() {
    let config = config(4, &[], 0.0);
    let run = |config: &TestConfig| {
        if config.latency.mean_ms < 7 { Trial::Other } else { Trial::Fails(Trace::of(&outcome(config), config)) }
    };
    let cause = find(&config, &outcome(&config), &run, MAX_RUNS).expect("a smaller test fails");
    assert!(cause.latency.is_none() && cause.config.latency.mean_ms >= 7, "{cause:?}");
}

#[test]
fn no_threshold_is_reported_if_a_lower_latency_only_makes_a_race_less_likely() {
    let config = config(4, &[], 0.0);
    let fails = |test: &TestConfig| test.latency.mean_ms >= 7 || test.time_limit == config.time_limit;
    let run = |test: &TestConfig| trial(fails(test), Trace::of(&outcome(test), test));
    let cause = find(&config, &outcome(&config), &run, MAX_RUNS).expect("a smaller test fails");
    assert_eq!((cause.latency, cause.deviation), (None, Deviation::Operations));
}

#[test]
fn a_scenario_replays_random_latencies_exactly() {
    for shape in [Shape::Uniform, Shape::Exponential] {
        let config = TestConfig { latency: Latency { shape, mean_ms: 20 }, ..config(5, &[], 0.0) };
        let first = outcome(&config);
        let mut search = search(&config);
        search.base.latency.shape = Shape::Constant;
        assert_ne!(operations(&outcome(&search.with(&[]))), operations(&first), "{shape:?}");
        let delays = single_messages(&[], &Incident::delays(&first.journal, &config), &config.nodes);
        assert_eq!(operations(&outcome(&search.with(&delays))), operations(&first), "{shape:?}");
    }
}

#[test]
fn a_failure_that_needs_a_late_message_is_traced_to_it() {
    let config = TestConfig { latency: Latency { shape: Shape::Exponential, mean_ms: 20 }, ..config(4, &[], 0.0) };
    let run = |config: &TestConfig| {
        let trace = Trace::of(&outcome(config), config);
        let delays = single_messages(&[], &trace.delays, &config.nodes);
        let is_late = |fault: &InjectedFault| {
            let ScenarioAction::Message { message_fault: MessageFault::Delayed(time), .. } = fault.steps[0].action
            else {
                return false;
            };
            time.as_millis() > 50
        };
        trial(delays.iter().any(is_late), trace)
    };
    let cause = find(&config, &outcome(&config), &run, MAX_RUNS).expect("the failure has a cause");
    assert_eq!((cause.needs.len(), cause.latency), (1, Some(NeededLatency::Varying)), "{cause:?}");
    assert!(
        cause.config.latency.shape == Shape::Constant && cause.needs[0].description.contains(" takes "),
        "{cause:?}"
    );
}

#[test]
fn a_fault_that_only_shifts_another_sequence_number_is_removed() {
    let config = config(3, &[], 0.1);
    let first = outcome(&config);
    let search = search(&config);
    let all = lost(&search.with(&single_messages(&[], &Incident::all(&first.journal), &config.nodes)));
    let is_apart = |(ends, number): &&([usize; 2], u32)| *number > 1 && !all.contains(&(*ends, number - 1));
    let (shifts, (ends, number)) = (all[0], *all[1..].iter().find(is_apart).expect("there are many"));
    let trace = Trace::of(&first, &config);
    let run = |config: &TestConfig| {
        let lost = lost(config);
        trial(lost.contains(&(ends, number - u32::from(!lost.contains(&shifts)))), trace.clone())
    };
    let cause = find(&config, &first, &run, MAX_RUNS).expect("the failure has a cause");
    assert_eq!(lost(&cause.config), [(ends, number - 1)]);
}

#[test]
fn four_required_drops_are_reported_individually() {
    let config = config(3, &[], 0.1);
    let first = outcome(&config);
    let trace = Trace::of(&first, &config);
    let run = |config: &TestConfig| trial(lost(config).len() >= 4, trace.clone());
    let cause = find(&config, &first, &run, MAX_RUNS).expect("the failure has a cause");
    assert_eq!((lost(&cause.config).len(), cause.needs.len()), (4, 4));
}
