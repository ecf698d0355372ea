//! Experiments on built-in nodes, which fail for whatever reason a test invents.

use super::*;
use crate::history::Process;
use crate::nemesis::Fault;
use crate::network::{Latency, MessageFault, Shape};
use crate::runner::{Host, Unwatched, execute};
use crate::scenario::Action;
use crate::trials::{Trial, Unfinished};
use crate::workload::WorkloadKind;

fn config(seed: u64, nemesis: &[Fault], loss: f64) -> TestConfig {
    TestConfig {
        workload: WorkloadKind::Broadcast,
        nodes: TestConfig::numbered(4),
        concurrency: 4,
        rate: 20.0,
        time_limit: Duration::from_secs(8),
        latency: Latency { shape: Shape::Uniform, mean_ms: 20 },
        nemesis: nemesis.to_vec(),
        nemesis_interval: Duration::from_secs(1),
        loss,
        duplication: loss,
        durable: nemesis.contains(&Fault::Kill),
        virtual_time: true,
        seed,
        ..TestConfig::default()
    }
}

fn outcome(config: &TestConfig) -> Outcome {
    execute(config, &Host::default(), &mut Unwatched).expect("it runs")
}

/// Finds the cause of a failure that `run` defines, in at most this many runs.
fn find(
    config: &TestConfig,
    first: &Outcome,
    run: &(dyn Fn(&TestConfig) -> Trial<Course> + Sync),
    runs: usize,
) -> Option<Cause> {
    super::find(config, first, &[], &|variant, _| Ok((run(variant), 0)), Limits { runs, work: None, threads: 2 })
}

/// A search that runs nothing.
fn search(config: &TestConfig) -> Search<'static> {
    Search::new(config, &|_, _| Err(Unfinished::Cancelled), Limits { runs: 0, work: None, threads: 1 })
}

fn trial(fails: bool, course: Course) -> Trial<Course> {
    if fails { Trial::Fails(course) } else { Trial::Valid }
}

/// What clients did, and when.
fn operations(outcome: &Outcome) -> Vec<String> {
    let ops = outcome.history.ops().iter().filter(|op| op.process != Process::Nemesis);
    ops.map(|op| format!("{} {:?} {:?} {} {}", op.time, op.process, op.kind, op.f, op.value)).collect()
}

#[test]
fn what_went_wrong_goes_wrong_again_at_the_same_times_as_a_scenario() {
    for (seed, fault) in (0..).zip(Fault::ALL).chain([(7, Fault::Partition), (8, Fault::OneWay)]) {
        let config = config(seed, &[fault], 0.05);
        let first = outcome(&config);
        let things = whole_faults(&config, &first, &Incident::all(&first.journal));
        assert!(things.len() > 2, "{fault:?}: {things:?}");
        let search = search(&config);
        assert_eq!(operations(&outcome(&search.with(&things))), operations(&first), "{fault:?}");
    }
}

/// The numbers of the lost messages from one node to another.
fn lost(config: &TestConfig) -> Vec<([usize; 2], u32)> {
    let lost = |step: &crate::scenario::ScenarioStep| {
        let Action::Message { ends, number, mishap } = step.action else { return None };
        Some((ends, number?)).filter(|_| mishap == MessageFault::Lost)
    };
    config.scenario.steps().iter().filter_map(lost).collect()
}

#[test]
fn a_failure_that_needs_one_message_is_traced_to_it() {
    let config = config(3, &[Fault::Pause], 0.1);
    let first = outcome(&config);
    let all = Incident::all(&first.journal);
    let search = search(&config);
    let needed = lost(&search.with(&single_messages(&[], &all, &config.nodes)))[5];
    let run = |config: &TestConfig| trial(lost(config).contains(&needed), Course::of(&outcome(config), config));
    let cause = find(&config, &first, &run, MAX_RUNS).expect("it has one");
    assert_eq!((lost(&cause.config), cause.needs.len(), cause.is_smallest), (vec![needed], 1, true), "{cause:?}");
    assert!(cause.config.time_limit < config.time_limit && cause.runs < 40, "{cause:?}");
    // With the other faults, the message with that number was sent at another time.
    let alone = single_messages(&[], &Incident::all(&outcome(&cause.config).journal), &config.nodes);
    assert_eq!((cause.needs[0].at, &cause.needs[0].words), (alone[0].at, &alone[0].words));
    assert_ne!(cause.needs[0].at, cause.needs[0].steps[0].at);
}

#[test]
fn a_failure_without_a_fault_or_without_a_pattern_is_called_so() {
    let config = config(4, &[Fault::Kill], 0.0);
    let first = outcome(&config);
    let find = |fails: &(dyn Fn(&TestConfig) -> bool + Sync), most| {
        let run = |config: &TestConfig| trial(fails(config), Course::default());
        find(&config, &first, &run, most)
    };
    let always = find(&|_| true, MAX_RUNS).expect("it fails without any fault");
    assert_eq!((always.needs.len(), always.is_smallest), (0, true));
    assert_eq!(find(&|_| false, MAX_RUNS), None, "it does not fail again");
    let has_kills =
        |config: &TestConfig| config.scenario.steps().iter().filter(|step| step.text.starts_with("kill")).count();
    let all = has_kills(&find(&|config| has_kills(config) > 0, 2).expect("all are enough").config);
    assert!(all > 1);
    let two = find(&|config| has_kills(config) > 1, MAX_RUNS).expect("two are");
    assert_eq!((has_kills(&two.config), two.needs.len(), two.is_smallest), (2, 2, true));
}

#[test]
fn a_failure_that_needs_no_fault_is_shown_by_the_smallest_test_and_the_latency_that_it_needs() {
    let config = config(4, &[], 0.0);
    let first = outcome(&config);
    let fails = |config: &TestConfig| config.nodes.len() >= 2 && config.rate >= 4.0 && config.latency.mean_ms >= 7;
    let run = |config: &TestConfig| trial(fails(config), Course::of(&outcome(config), config));
    let cause = find(&config, &first, &run, MAX_RUNS).expect("a smaller one fails");
    let Cause { needs, config, course, latency, .. } = cause;
    assert_eq!(
        (needs.len(), config.nodes.len(), config.rate, latency),
        (0, 2, 4.0, Some(NeededLatency::Between([6, 7])))
    );
    assert_eq!(course.operations, course.deeds.len());
    let is_told = |words: &str| course.deeds.iter().any(|deed| deed.words.starts_with(words));
    assert!(is_told("broadcast 0 on n") && is_told("read on n1: [0"), "{course:?}");
    let never = |config: &TestConfig| trial(false, Course::of(&outcome(config), config));
    let whole = find(&config, &first, &never, MAX_RUNS).expect("it has failed without a fault");
    assert_eq!((whole.differs, whole.config), (Difference::None, config));
}

#[test]
fn no_latency_is_called_short_enough_with_which_the_test_fails_in_another_way() {
    let config = config(4, &[], 0.0);
    let run = |config: &TestConfig| {
        if config.latency.mean_ms < 7 { Trial::Otherwise } else { Trial::Fails(Course::of(&outcome(config), config)) }
    };
    let cause = find(&config, &outcome(&config), &run, MAX_RUNS).expect("a smaller one fails");
    assert!(cause.latency.is_none() && cause.config.latency.mean_ms >= 7, "{cause:?}");
}

#[test]
fn no_latency_is_called_short_enough_that_only_makes_a_race_less_likely() {
    let config = config(4, &[], 0.0);
    let fails = |test: &TestConfig| test.latency.mean_ms >= 7 || test.time_limit == config.time_limit;
    let run = |test: &TestConfig| trial(fails(test), Course::of(&outcome(test), test));
    let cause = find(&config, &outcome(&config), &run, MAX_RUNS).expect("a smaller one fails");
    assert_eq!((cause.latency, cause.differs), (None, Difference::Operations));
}

#[test]
fn latencies_that_were_drawn_are_the_same_again_as_a_scenario() {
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
        let course = Course::of(&outcome(config), config);
        let delays = single_messages(&[], &course.delays, &config.nodes);
        let is_late = |thing: &Thing| {
            let Action::Message { mishap: MessageFault::Takes(time), .. } = thing.steps[0].action else { return false };
            time.as_millis() > 50
        };
        trial(delays.iter().any(is_late), course)
    };
    let cause = find(&config, &outcome(&config), &run, MAX_RUNS).expect("it has one");
    assert_eq!((cause.needs.len(), cause.latency), (1, Some(NeededLatency::Varying)), "{cause:?}");
    assert!(cause.config.latency.shape == Shape::Constant && cause.needs[0].words.contains(" takes "), "{cause:?}");
}

#[test]
fn a_message_that_only_changes_the_number_of_another_one_is_not_needed() {
    let config = config(3, &[], 0.1);
    let first = outcome(&config);
    let search = search(&config);
    let all = lost(&search.with(&single_messages(&[], &Incident::all(&first.journal), &config.nodes)));
    let is_apart = |(ends, number): &&([usize; 2], u32)| *number > 1 && !all.contains(&(*ends, number - 1));
    let (shifts, (ends, number)) = (all[0], *all[1..].iter().find(is_apart).expect("there are many"));
    let course = Course::of(&first, &config);
    let run = |config: &TestConfig| {
        let lost = lost(config);
        trial(lost.contains(&(ends, number - u32::from(!lost.contains(&shifts)))), course.clone())
    };
    let cause = find(&config, &first, &run, MAX_RUNS).expect("it has one");
    assert_eq!(lost(&cause.config), [(ends, number - 1)]);
}

#[test]
fn four_needed_losses_are_not_told_as_all_losses() {
    let config = config(3, &[], 0.1);
    let first = outcome(&config);
    let course = Course::of(&first, &config);
    let run = |config: &TestConfig| trial(lost(config).len() >= 4, course.clone());
    let cause = find(&config, &first, &run, MAX_RUNS).expect("it has one");
    assert_eq!((lost(&cause.config).len(), cause.needs.len()), (4, 4));
}
