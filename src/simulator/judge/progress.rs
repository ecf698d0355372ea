//! Checks that neither a node nor the whole cluster has permanently stopped serving clients.
//!
//! Maelstrom checks only safety: one successful operation of each kind satisfies it, so a cluster that deadlocks right
//! afterwards passes. This check reports a stall only for an unbroken series of failed requests that lasts until the
//! end of the test. Some of those requests must have had a fair chance, meaning that they were sent long after the last
//! fault healed.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_checker::check::Violation;
use gossip_gloomers_runtime::time::Duration;

use super::check_outcome::violation;
use super::{Check, CheckOutcome};
use crate::runner::{RECOVERY, RequestLog, RequestRecord, RequestResult, TestConfig};

/// The number of timeouts after which a node counts as silent. A single timeout may be a dropped reply.
const MIN_TIMEOUTS: usize = 2;

/// The minimum number of failed requests in a stall, unless the node is silent. Even a correct node fails a few
/// requests on a slow network.
const MIN_FAILURES: usize = 6;

/// The stall of one node or one operation must have more than this many times the requests of any series of failures
/// that ended. On a network that is too slow for a protocol's timeouts, such series come and go without any fault.
const RECOVERED_FACTOR: usize = 2;

/// The minimum duration of a stall, equal to the longest default client timeout.
const MIN_DURATION: Duration = Duration::from_secs(5);

/// The time within which most clusters elect a leader after a fault heals.
const SHORT_RECOVERY: Duration = Duration::from_secs(2);

/// The maximum number of nodes that a finding lists before it counts the rest.
const MAX_NAMED: usize = 5;

/// The anomaly of a stall that involves every node.
pub(super) const NO_PROGRESS: &str = "no-progress";

/// The anomaly of a crash or another error after the history.
pub(super) const ABORTED: &str = "aborted";

/// A series of failed requests that lasts until the end of the test.
struct Stall {
    /// The send time of the first failed request.
    since: Duration,
    requests: usize,
    /// The number of failed requests that had a fair chance.
    fair_requests: usize,
    /// The nodes at which a request with a fair chance failed. `None` stands for a request that the client could
    /// send to any node.
    nodes: BTreeSet<Option<usize>>,
}

/// Fails if a node or the whole cluster stalled permanently.
pub(super) fn check(log: &RequestLog, config: &TestConfig) -> CheckOutcome {
    let aborted = log.aborted.as_ref().map(|why| violation(ABORTED, format!("after the history ended, {why}")));
    let mut violations = aborted.map_or_else(|| node_stalls(log, config), |aborted| vec![aborted]);
    if violations.is_empty() {
        violations.extend(cluster_violation(log, config));
    }
    CheckOutcome::of(Check::Progress, &violations, &["report.html", "history.txt", "node-logs"])
}

/// The ways in which one node can stall.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Symptom {
    /// The node does not reply to any request.
    Silent,
    /// The node replies only with errors.
    Failing,
    /// The node fails every request for this operation, but may serve other operations.
    FailingOperation(&'static str),
}

/// Finds stalled nodes. Nodes with the same symptom share one finding.
fn node_stalls(log: &RequestLog, config: &TestConfig) -> Vec<Violation> {
    let mut by_node = vec![Vec::new(); config.nodes.len()];
    // A request without a known node shows nothing about any one node.
    for (node, request) in log.requests.iter().filter_map(|request| Some((request.node?, request))) {
        by_node[node].push(request);
    }
    let mut by_symptom: BTreeMap<Symptom, Vec<Stall>> = BTreeMap::new();
    let recovered = by_node.iter().map(|requests| longest_recovered_series(requests, log, config)).max().unwrap_or(0);
    let stalls = by_node.iter().filter_map(|requests| node_stall(requests, log, config));
    for (symptom, stall) in stalls.filter(|(_, stall)| stall.requests > RECOVERED_FACTOR * recovered) {
        by_symptom.entry(symptom).or_default().push(stall);
    }
    let finding = |(symptom, stalls): (Symptom, Vec<Stall>)| {
        let (anomaly, what, how) = match symptom {
            Symptom::Silent => ("silent-node", "stopped answering requests".to_owned(), "timed out"),
            Symptom::Failing => ("failing-node", "stopped working".to_owned(), "failed"),
            Symptom::FailingOperation(f) => ("failing-operation", format!("stopped serving {f}"), "failed"),
        };
        let since = stalls.iter().map(|stall| stall.since).min().expect("a node has the symptom").as_secs_f64();
        let nodes: Vec<_> =
            stalls.iter().flat_map(|stall| &stall.nodes).flatten().map(|node| &*config.nodes[*node]).collect();
        let (nodes, first) = (list(&nodes), if stalls.len() > 1 { ", starting" } else { "" });
        let requests: usize = stalls.iter().map(|stall| stall.requests).sum();
        let sentence =
            format!("{nodes} permanently {what}{first} at {since:.2} s: {}", count_clause(requests, how, log));
        Violation { count: stalls.len(), ..violation(anomaly, sentence) }
    };
    by_symptom.into_iter().map(finding).collect()
}

/// Given the requests of one node or one operation, returns the length of the longest series of failed requests that
/// had a fair chance and after which such requests worked again.
fn longest_recovered_series(requests: &[&RequestRecord], log: &RequestLog, config: &TestConfig) -> usize {
    let works = |request: &&RequestRecord| request.result.is_healthy(config.workload.descriptor().data);
    let is_fair = |request: &&&RequestRecord| log.fault_free.covers(request.sent..request.ended, RECOVERY);
    // A node that fails only one type of operation never recovers from that, although it serves the other types.
    let last_success: BTreeMap<_, _> = requests.iter().filter(|it| works(it)).map(|it| (it.f, it.sent)).collect();
    let has_recovered = |request: &&&RequestRecord| last_success.get(&request.f).is_some_and(|at| *at > request.sent);
    requests.split(works).map(|series| series.iter().filter(is_fair).filter(has_recovered).count()).max().unwrap_or(0)
}

/// Given one node's requests, returns when and how that node stalled, or `None` if it did not.
fn node_stall(requests: &[&RequestRecord], log: &RequestLog, config: &TestConfig) -> Option<(Symptom, Stall)> {
    let works = |result: RequestResult| result.is_healthy(config.workload.descriptor().data);
    let operation_stalls = by_operation(requests).into_iter().filter_map(|(f, requests)| {
        let stall = stall(&requests, log, RECOVERY, works).filter(|stall| stall.fair_requests >= MIN_FAILURES)?;
        Some((Symptom::FailingOperation(f), stall))
    });
    let operation_stall = operation_stalls.min_by_key(|(_, stall)| stall.since);
    // A node that fails only writes would look completely stalled if its last requests happened to be writes, so a
    // complete stall must start at about the same time as the earliest stall of a single operation.
    let is_total =
        |whole: &Stall| operation_stall.as_ref().is_none_or(|(_, part)| whole.since <= part.since + MIN_DURATION);
    let silent = stall(requests, log, RECOVERY, |result| result != RequestResult::Timeout).filter(is_total);
    let failing =
        stall(requests, log, RECOVERY, works).filter(|stall| stall.requests >= MIN_FAILURES && is_total(stall));
    silent.map(|stall| (Symptom::Silent, stall)).or(failing.map(|stall| (Symptom::Failing, stall))).or(operation_stall)
}

/// Groups requests by operation, skipping the requests that compare the replicas.
fn by_operation<'a>(requests: &[&'a RequestRecord]) -> BTreeMap<&'static str, Vec<&'a RequestRecord>> {
    let mut by_f: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (f, request) in requests.iter().filter_map(|request| Some((request.f?, *request))) {
        by_f.entry(f).or_default().push(request);
    }
    by_f
}

/// Detects a cluster in which all nodes have stopped serving every operation, or one kind of operation.
fn cluster_violation(log: &RequestLog, config: &TestConfig) -> Option<Violation> {
    let operations: Vec<_> = log.requests.iter().filter(|request| request.f.is_some()).collect();
    let by_f = by_operation(&operations);
    std::iter::once(("operation", operations)).chain(by_f).find_map(|(what, requests)| {
        let stall = cluster_stall(&requests, log, config, RECOVERY)?;
        let serves_others =
            log.requests.iter().any(|it| it.f.is_some() && it.sent > stall.since && it.result.is_served());
        if serves_others && stall.requests <= RECOVERED_FACTOR * longest_recovered_series(&requests, log, config) {
            return None;
        }
        let since = requests.iter().rfind(|it| it.result.is_served()).map_or(stall.since, |it| it.ended).as_secs_f64();
        let sentence =
            format!("no {what} succeeded after {since:.2} s: {}", count_clause(stall.requests, "failed", log));
        Some(violation(NO_PROGRESS, sentence))
    })
}

/// Returns the time at which the cluster stopped serving requests, if it did not resume after the faults healed. This
/// does not prove a stall, because the cluster may just need longer to recover.
pub(super) fn unserved_after_heal(log: &RequestLog, config: &TestConfig) -> Option<Duration> {
    let requests: Vec<_> = log.requests.iter().collect();
    cluster_stall(&requests, log, config, SHORT_RECOVERY)
        .filter(|_| log.fault_free.had_faults())
        .map(|stall| stall.since)
}

/// Finds a stall that involves every node. Every node must have failed a request, because a node that received none
/// might be a working leader.
fn cluster_stall(
    requests: &[&RequestRecord],
    log: &RequestLog,
    config: &TestConfig,
    margin: Duration,
) -> Option<Stall> {
    let is_everywhere = |stall: &Stall| stall.nodes.contains(&None) || stall.nodes.len() == config.nodes.len();
    stall(requests, log, margin, RequestResult::is_served)
        .filter(|stall| stall.requests >= MIN_FAILURES && is_everywhere(stall))
}

/// Finds the stall at the end of `requests`, if any. `is_good` identifies the results that end a stall. A request had a
/// fair chance if it was sent at least `margin` after the last fault healed.
fn stall(
    requests: &[&RequestRecord],
    log: &RequestLog,
    margin: Duration,
    is_good: impl Fn(RequestResult) -> bool,
) -> Option<Stall> {
    let last_good = requests.iter().rposition(|request| is_good(request.result));
    let (after, good_until) = last_good.map_or((0, Duration::ZERO), |last| (last + 1, requests[last].ended));
    let failed = requests[after..].iter().filter(|request| request.sent >= good_until);
    let fair = failed.clone().filter(|request| log.fault_free.covers(request.sent..request.ended, margin));
    let since = failed.clone().map(|request| request.sent).min()?;
    let until = fair.clone().map(|request| request.ended).max()?;
    let (requests, fair_requests) = (failed.count(), fair.clone().count());
    let stall = Stall { since, requests, fair_requests, nodes: fair.map(|request| request.node).collect() };
    (stall.requests >= MIN_TIMEOUTS && until >= since + MIN_DURATION).then_some(stall)
}

/// Returns a clause that rules out the faults as the cause of a stall, or an empty string if there were no faults.
fn healed_clause(log: &RequestLog) -> String {
    if log.fault_free.had_faults() {
        format!(", even {} s after all faults had healed", RECOVERY.as_secs())
    } else {
        String::new()
    }
}

/// Says how many requests a stall has, and `how` they ended.
fn count_clause(requests: usize, how: &str, log: &RequestLog) -> String {
    format!("{requests} requests {how}, including any final checks that the history omits{}", healed_clause(log))
}

/// Formats a list such as `n0`, `n0 and n1` or `n0, n1, n2, n3, n4 and 20 more nodes`.
fn list(names: &[&str]) -> String {
    match names {
        [first @ .., last] if (2..=MAX_NAMED + 1).contains(&names.len()) => format!("{} and {last}", first.join(", ")),
        [] | [_] => names.concat(),
        _ => format!("{} and {} more nodes", names[..MAX_NAMED].join(", "), names.len() - MAX_NAMED),
    }
}

#[cfg(test)]
mod tests;
