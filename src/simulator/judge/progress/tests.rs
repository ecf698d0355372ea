//! Tests the progress check on request logs that contain stalls, and on logs that only resemble stalls.

use super::*;
use crate::nemesis::{Fault, FaultTransition};
use crate::runner::RequestResult::{Declined, Error, Refused, Success, Timeout};
use crate::workload::WorkloadKind;

/// A request's node, operation, send time in seconds, and result. A timeout takes five seconds.
type Request = (usize, &'static str, u64, RequestResult);

/// Builds a request log. `partition` is the start and end of a partition, in seconds.
fn log(partition: Option<(u64, u64)>, requests: &[Request]) -> RequestLog {
    let mut log = RequestLog::default();
    if let Some((from, to)) = partition {
        log.fault_free.on_transition(FaultTransition::Begins(Fault::Partition), Duration::from_secs(from));
        log.fault_free.on_transition(FaultTransition::Ends(Fault::Partition), Duration::from_secs(to));
    }
    log.requests.extend(requests.iter().map(|&(node, f, second, result)| {
        let sent = Duration::from_secs(second);
        let ended = sent + if result == Timeout { MIN_DURATION } else { Duration::ZERO };
        RequestRecord { node: Some(node), f: Some(f), is_write: false, sent, ended, result }
    }));
    log.requests.sort_by_key(|request| request.ended);
    log
}

fn config(workload: WorkloadKind) -> TestConfig {
    TestConfig { workload, nodes: TestConfig::numbered_nodes(2), ..TestConfig::default() }
}

fn anomalies(workload: WorkloadKind, partition: Option<(u64, u64)>, requests: &[Request]) -> Vec<&'static str> {
    check(&log(partition, requests), &config(workload)).anomaly_names()
}

const NONE: [&str; 0] = [];

#[test]
fn a_node_is_silent_after_two_timeouts_with_no_later_reply() {
    let of = |requests: &[Request]| anomalies(WorkloadKind::Echo, None, requests);
    let (served, first, second) = ((0, "echo", 0, Success), (0, "echo", 1, Timeout), (0, "echo", 6, Timeout));
    assert_eq!(of(&[served, first, second, (1, "echo", 20, Success)]), ["silent-node"]);
    assert_eq!(of(&[served, first]), NONE, "one reply may have been dropped");
    assert_eq!(of(&[served, first, second, (0, "echo", 11, Success)]), NONE, "the node recovered");
}

#[test]
fn a_request_counts_only_if_it_was_sent_long_after_the_heal() {
    let last_at =
        |second| anomalies(WorkloadKind::Echo, Some((0, 10)), &[(0, "echo", 1, Timeout), (0, "echo", second, Timeout)]);
    assert_eq!(last_at(10 + RECOVERY.as_secs()), ["silent-node"]);
    assert_eq!(last_at(9 + RECOVERY.as_secs()), NONE);
}

/// Returns requests to one node, one second apart and all with the same result. There are just enough of them, over
/// just enough time, to count as a stall.
fn repeated(node: usize, f: &'static str, first: u64, result: RequestResult) -> Vec<Request> {
    (first..).take(MIN_FAILURES).map(|second| (node, f, second, result)).collect()
}

#[test]
fn a_stall_needs_enough_errors_over_at_least_five_seconds() {
    let of = |requests: &[Request]| anomalies(WorkloadKind::GSet, None, requests);
    let errors = repeated(0, "add", 1, Error);
    assert_eq!(of(&errors), ["failing-node"]);
    assert_eq!(of(&[&errors[..2], &errors[3..]].concat()), NONE, "too few errors");
    assert_eq!(of(&[&errors[1..], &errors[1..]].concat()), NONE, "the errors span only four seconds");
}

#[test]
fn an_operation_that_has_recovered_from_a_similar_series_of_errors_has_not_stalled() {
    let errors = |first: u64| [0, 1, 0, 1, 0, 1].into_iter().zip(first..).map(|(node, at)| (node, "cas", at, Error));
    let mut requests = vec![(0, "cas", 10, Success), (1, "cas", 10, Success), (0, "read", 23, Success)];
    requests.extend(errors(20));
    assert_eq!(anomalies(WorkloadKind::LinKv, None, &requests), [NO_PROGRESS]);
    requests.extend(errors(1));
    assert_eq!(anomalies(WorkloadKind::LinKv, None, &requests), NONE);
}

#[test]
fn a_follower_may_refuse_everything_as_long_as_a_leader_might_serve() {
    let of = |follower, leader: &[Request]| {
        anomalies(WorkloadKind::LinKv, None, &[&repeated(0, "write", 3, follower), leader].concat())
    };
    let served = (1, "write", 2, Success);
    assert_eq!(of(Refused, &[served]), NONE, "the leader received no further request");
    assert_eq!(of(Refused, &[served, (1, "write", 10, Refused)]), ["no-progress"]);
    assert_eq!(of(Error, &[served]), ["failing-node"], "a crash error is not a refusal");
}

#[test]
fn one_kind_of_operation_can_stall_while_another_works() {
    let of = |f, result| {
        let others = vec![(1, f, 9, result), (0, "read", 20, Success), (1, "read", 20, Success)];
        anomalies(WorkloadKind::LinKv, None, &[repeated(0, f, 1, result), others].concat())
    };
    assert_eq!(of("write", Refused), ["no-progress"]);
    assert_eq!(of("cas", Declined), NONE, "a cas that finds another value was executed");
}

#[test]
fn a_node_that_still_serves_reads_is_not_called_silent() {
    let others = vec![(0, "read", 11, Success), (0, "add", 12, Timeout), (0, "add", 17, Timeout)];
    let requests = [repeated(0, "add", 1, Timeout), others].concat();
    assert_eq!(anomalies(WorkloadKind::GSet, None, &requests), ["failing-operation"]);
}

#[test]
fn a_cluster_that_serves_nothing_shortly_after_a_heal_is_inconclusive() {
    let since = |second| {
        let last = vec![(0, "read", second, Refused), (1, "read", second, Refused)];
        let log = log(Some((0, 10)), &[repeated(0, "read", 1, Refused), last].concat());
        unserved_after_heal(&log, &config(WorkloadKind::LinKv))
    };
    assert_eq!(since(10 + SHORT_RECOVERY.as_secs()), Some(Duration::from_secs(1)));
    assert_eq!(since(9 + SHORT_RECOVERY.as_secs()), None);
}

#[test]
fn many_nodes_are_counted_instead_of_named() {
    let names = ["a", "b", "c", "d", "e", "f", "g"];
    let lists = [1, 2, MAX_LISTED, MAX_LISTED + 1].map(|count| list_nodes(&names[..count]));
    assert_eq!(lists, ["a", "a and b", "a, b, c, d, e and f", "a, b, c, d, e and 2 more nodes"]);
}

#[test]
fn a_last_series_of_timeouts_is_no_stall_if_a_node_recovered_from_one_half_as_long() {
    let with_last_timeouts = |count: u64| {
        let earlier =
            [(1, "echo", 0, Timeout), (1, "echo", 5, Timeout), (1, "echo", 99, Success), (0, "echo", 0, Success)];
        let last = (0..count).map(|index| (0, "echo", 20 + 5 * index, Timeout));
        anomalies(WorkloadKind::Echo, None, &earlier.into_iter().chain(last).collect::<Vec<_>>())
    };
    assert_eq!([4, 5].map(with_last_timeouts), [vec![], vec!["silent-node"]]);
}
