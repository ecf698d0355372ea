//! Tests that a majority passes only if it serves both writes and reads, whatever the clients' timeout is.

use std::assert_matches;

use gossip_gloomers_checker::check::{SearchBudget, Verdict};

use super::leaders::{execute_on, run_on_store};
use super::*;
use crate::judge::{Check, assess};

const NODES: usize = 3;

/// Pairs of `--client-timeout` in seconds and a latency in milliseconds. A high latency lengthens the default timeout.
const TIMEOUTS: [(Option<u64>, u64); 5] = [(None, 0), (Some(10), 0), (Some(30), 0), (Some(100), 0), (None, 3_000)];

fn registers((timeout, mean_ms): (Option<u64>, u64)) -> TestConfig {
    TestConfig {
        workload: WorkloadKind::LinKv,
        concurrency: 2 * NODES,
        time_limit: Duration::from_secs(1),
        client_timeout: timeout.map(Duration::from_secs),
        latency: Latency { shape: Shape::Constant, mean_ms },
        needs_majority: true,
        ..config(NODES)
    }
}

fn is_read(body: &Json) -> bool {
    body["type"] == "read" || body["txn"].as_array().is_some_and(|steps| steps.iter().all(|step| step[0] == "r"))
}

/// Runs a test, and returns its trial and the verdict of the check `majority`. From 100 ms before the end of the main
/// phase, the nodes ignore each request for which `ignores` is true. It also takes the seconds since the start.
fn trial(config: &TestConfig, ignores: fn(&Json, u64) -> bool) -> (MajorityResult, Verdict) {
    let time_limit = config.time_limit;
    let outcome = run_on_store(config, move |_, now, data, body| {
        let is_ignored = now + Duration::from_millis(100) > time_limit && ignores(body, now.as_secs());
        if is_ignored { None } else { Some(execute_on(data, body)) }
    });
    let assessment = assess(&outcome, config, SearchBudget::default());
    let verdict =
        assessment.not_passed().find(|it| it.check == Check::Majority).map(crate::judge::CheckOutcome::verdict);
    (outcome.extended.majority.expect("a trial").result, verdict.unwrap_or(Verdict::True))
}

#[test]
fn a_majority_whose_reads_or_writes_hang_fails_with_any_timeout() {
    for config in TIMEOUTS.map(registers) {
        let (result, verdict) = trial(&config, |body, _| is_read(body));
        assert_matches!(result, MajorityResult::Stalled { has_written: true, .. });
        assert_eq!(verdict, Verdict::False);
        let (result, verdict) = trial(&config, |body, _| !is_read(body));
        assert_matches!(result, MajorityResult::Stalled { has_written: false, .. });
        assert_eq!(verdict, Verdict::False);
    }
}

#[test]
fn a_majority_may_drop_its_first_requests_with_any_timeout() {
    for timeout in TIMEOUTS {
        // Without operations in the main phase, the trial starts at once.
        let config = TestConfig { rate: 0.0, time_limit: Duration::from_millis(1), ..registers(timeout) };
        assert_eq!(trial(&config, |_, second| second < 20), (MajorityResult::Served, Verdict::True), "{timeout:?}");
    }
}

#[test]
fn a_majority_that_got_few_reads_and_served_none_is_unknown() {
    // Every client waits for its timeout after each read, so a single client gets no more than six.
    let trials = (0..8).map(|seed| {
        let config = TestConfig { workload: WorkloadKind::TxnListAppend, concurrency: 1, seed, ..registers((None, 0)) };
        trial(&config, |body, _| is_read(body))
    });
    let trials: Vec<_> = trials.collect();
    assert!(trials.iter().all(|(_, verdict)| *verdict != Verdict::True), "{trials:?}");
    assert!(trials.iter().any(|it| matches!(it, (MajorityResult::TooFewReads(1..=6), Verdict::Unknown))), "{trials:?}");
}

#[test]
fn every_node_is_cut_off_once_whatever_the_seed() {
    for (seed, nodes) in (0..6).zip([3, 4, 5].into_iter().cycle()) {
        let nodes = TestConfig::numbered_nodes(nodes);
        let mut config = TestConfig { seed, concurrency: 2 * nodes.len(), nodes, ..registers((None, 0)) };
        config.rules.checks_progress = true;
        let outcome = run_on_store(&config, |_, _, data, body| Some(execute_on(data, body)));
        let trial = outcome.extended.majority.expect("a trial");
        let mut cut_off = [trial.earlier.concat(), trial.minority].concat();
        cut_off.sort();
        assert_eq!((cut_off, trial.result), (config.nodes, MajorityResult::Served));
    }
}
