//! Checks that neither a node nor the whole cluster has permanently stopped serving clients.
//!
//! Maelstrom checks only safety: one successful operation of each kind satisfies it, so a cluster that deadlocks right
//! afterwards passes. This check reports a stall only for an unbroken series of failed requests that lasts until the
//! end of the test. Some of those requests must have had a fair chance, meaning that they were sent long after the last
//! fault healed.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_checker::check::Violation;
use gossip_gloomers_checker::words::{MAX_LISTED, list};
use gossip_gloomers_runtime::time::Duration;

use super::check_outcome::violation;
use super::{Check, CheckOutcome};
use crate::runner::{RECOVERY, RequestLog, RequestRecord, RequestResult, TestConfig};
use crate::workload::Data;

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
    let mut violations = match &log.aborted {
        Some(why) => vec![violation(ABORTED, format!("after the history ended, {why}"))],
        None => node_stalls(log, config),
    };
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
    for request in &log.requests {
        // A request without a known node shows nothing about any one node.
        if let Some(node) = request.node {
            by_node[node].push(request);
        }
    }

    // On a slow network, series of failures come and go. A stall must be much longer than any that ended.
    let longest_recovered =
        by_node.iter().map(|requests| longest_recovered_series(requests, log, config)).max().unwrap_or(0);
    let mut by_symptom: BTreeMap<Symptom, Vec<Stall>> = BTreeMap::new();
    for requests in &by_node {
        if let Some((symptom, stall)) = node_stall(requests, log, config)
            && stall.requests > RECOVERED_FACTOR * longest_recovered
        {
            by_symptom.entry(symptom).or_default().push(stall);
        }
    }

    by_symptom.into_iter().map(|(symptom, stalls)| describe_node_stalls(symptom, &stalls, log, config)).collect()
}

/// Describes the stalls of one or more nodes that have the same symptom.
fn describe_node_stalls(symptom: Symptom, stalls: &[Stall], log: &RequestLog, config: &TestConfig) -> Violation {
    let (anomaly, stopped, result) = match symptom {
        Symptom::Silent => ("silent-node", "stopped answering requests".to_owned(), "timed out"),
        Symptom::Failing => ("failing-node", "stopped working".to_owned(), "failed"),
        Symptom::FailingOperation(name) => ("failing-operation", format!("stopped serving {name}"), "failed"),
    };

    let node_indices = stalls.iter().flat_map(|stall| &stall.nodes).flatten();
    let names: Vec<_> = node_indices.map(|index| config.nodes[*index].as_str()).collect();
    let nodes = list_nodes(&names);

    let since = stalls.iter().map(|stall| stall.since).min().expect("a node has the symptom").as_secs_f64();
    let starting = if stalls.len() > 1 { ", starting" } else { "" };
    let request_count = stalls.iter().map(|stall| stall.requests).sum();
    let failures = count_clause(request_count, result, log);

    let sentence = format!("{nodes} permanently {stopped}{starting} at {since:.2} s: {failures}");
    Violation { count: stalls.len(), ..violation(anomaly, sentence) }
}

/// Returns the size of the longest temporary outage among the requests of one node or one type of operation.
///
/// An outage is a series of consecutive failed requests. A request adds to its size only if no recent fault explains
/// the failure, and a later request of the same type had a healthy result.
fn longest_recovered_series(requests: &[&RequestRecord], log: &RequestLog, config: &TestConfig) -> usize {
    let data = config.workload.descriptor().data;
    // Recovery is tracked per type of operation, because serving reads does not show that writes work again.
    let mut last_healthy_by_operation = BTreeMap::new();
    for request in requests.iter().filter(|request| request.result.is_healthy(data)) {
        last_healthy_by_operation.insert(request.f, request.sent);
    }

    let mut longest = 0;
    for series in requests.split(|request| request.result.is_healthy(data)) {
        let recovered = series.iter().filter(|request| {
            let had_fair_chance = log.fault_free.covers(request.sent..request.ended, RECOVERY);
            let worked_later = last_healthy_by_operation.get(&request.f).is_some_and(|sent| *sent > request.sent);
            had_fair_chance && worked_later
        });
        longest = longest.max(recovered.count());
    }
    longest
}

/// Given one node's requests, returns when and how that node stalled, or `None` if it did not.
fn node_stall(requests: &[&RequestRecord], log: &RequestLog, config: &TestConfig) -> Option<(Symptom, Stall)> {
    let data = config.workload.descriptor().data;
    let operation_stall = earliest_operation_stall(requests, log, data);
    // A node that fails only writes would look completely stalled if its last requests happened to be writes, so a
    // complete stall must start at about the same time as the earliest stall of a single operation.
    let latest_start = match &operation_stall {
        Some((_, stall)) => stall.since + MIN_DURATION,
        None => Duration::MAX,
    };

    // The gravest symptom wins: first no replies at all, then only errors, and then errors for one operation.
    if let Some(stall) = trailing_stall(requests, log, RECOVERY, |result| result != RequestResult::Timeout)
        && stall.since <= latest_start
    {
        return Some((Symptom::Silent, stall));
    }
    if let Some(stall) = trailing_stall(requests, log, RECOVERY, |result| result.is_healthy(data))
        && stall.requests >= MIN_FAILURES
        && stall.since <= latest_start
    {
        return Some((Symptom::Failing, stall));
    }
    operation_stall
}

/// Given one node's requests, finds the type of operation that stalled first.
fn earliest_operation_stall(requests: &[&RequestRecord], log: &RequestLog, data: Data) -> Option<(Symptom, Stall)> {
    let mut stalls = Vec::new();
    for (operation, attempts) in by_operation(requests) {
        if let Some(stall) = trailing_stall(&attempts, log, RECOVERY, |result| result.is_healthy(data))
            && stall.fair_requests >= MIN_FAILURES
        {
            stalls.push((Symptom::FailingOperation(operation), stall));
        }
    }
    stalls.into_iter().min_by_key(|(_, stall)| stall.since)
}

/// Groups requests by operation, skipping the requests that compare the replicas.
fn by_operation<'a>(requests: &[&'a RequestRecord]) -> BTreeMap<&'static str, Vec<&'a RequestRecord>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for &request in requests {
        if let Some(operation) = request.f {
            groups.entry(operation).or_default().push(request);
        }
    }
    groups
}

/// Detects a cluster in which all nodes have stopped serving every operation, or one kind of operation.
fn cluster_violation(log: &RequestLog, config: &TestConfig) -> Option<Violation> {
    let operations: Vec<_> = log.requests.iter().filter(|request| request.f.is_some()).collect();
    if let Some(violation) = lack_of_progress("operation", &operations, log, config) {
        return Some(violation);
    }
    by_operation(&operations).into_iter().find_map(|(name, requests)| lack_of_progress(name, &requests, log, config))
}

/// Returns a violation if all nodes have stopped serving `requests`. `noun` names the requests in the message, as in
/// "no write succeeded".
fn lack_of_progress(
    noun: &str,
    requests: &[&RequestRecord],
    log: &RequestLog,
    config: &TestConfig,
) -> Option<Violation> {
    let stall = cluster_stall(requests, log, config, RECOVERY)?;

    // If the cluster still serves other operations, the failures may be temporary. Report them only if there are many
    // more than in the longest outage from which the cluster recovered.
    let serves_others = log.requests.iter().any(|it| it.f.is_some() && it.sent > stall.since && it.result.is_served());
    if serves_others && stall.requests <= RECOVERED_FACTOR * longest_recovered_series(requests, log, config) {
        return None;
    }

    let last_served = requests.iter().rfind(|request| request.result.is_served());
    let since = last_served.map_or(stall.since, |request| request.ended).as_secs_f64();
    let failures = count_clause(stall.requests, "failed", log);
    Some(violation(NO_PROGRESS, format!("no {noun} succeeded after {since:.2} s: {failures}")))
}

/// Returns the time at which the cluster stopped serving requests, if it did not resume after the faults healed. This
/// does not prove a stall, because the cluster may just need longer to recover.
pub(super) fn unserved_after_heal(log: &RequestLog, config: &TestConfig) -> Option<Duration> {
    if !log.fault_free.had_faults() {
        return None;
    }
    let requests: Vec<_> = log.requests.iter().collect();
    cluster_stall(&requests, log, config, SHORT_RECOVERY).map(|stall| stall.since)
}

/// Finds a stall that involves every node. Every node must have failed a request, because a node that received none
/// might be a working leader.
fn cluster_stall(
    requests: &[&RequestRecord],
    log: &RequestLog,
    config: &TestConfig,
    margin: Duration,
) -> Option<Stall> {
    let stall = trailing_stall(requests, log, margin, RequestResult::is_served)?;
    // `None` stands for a request that the client could send to any node.
    let is_everywhere = stall.nodes.contains(&None) || stall.nodes.len() == config.nodes.len();
    if is_everywhere && stall.requests >= MIN_FAILURES { Some(stall) } else { None }
}

/// Finds the stall at the end of `requests`, if any. `is_good` identifies the results that end a stall. A request had a
/// fair chance if it was sent at least `margin` after the last fault healed.
fn trailing_stall(
    requests: &[&RequestRecord],
    log: &RequestLog,
    margin: Duration,
    is_good: impl Fn(RequestResult) -> bool,
) -> Option<Stall> {
    let failed = after_last_good(requests, is_good);
    let fair: Vec<_> = failed.iter().filter(|it| log.fault_free.covers(it.sent..it.ended, margin)).collect();

    // A stall may begin during a fault, but only a request with a fair chance shows that it outlasted the fault.
    let since = failed.iter().map(|request| request.sent).min()?;
    let until = fair.iter().map(|request| request.ended).max()?;
    if failed.len() < MIN_TIMEOUTS || until < since + MIN_DURATION {
        return None;
    }

    let nodes = fair.iter().map(|request| request.node).collect();
    Some(Stall { since, requests: failed.len(), fair_requests: fair.len(), nodes })
}

/// Returns the requests that were sent after the last good one had ended, or all requests if none was good.
fn after_last_good<'a>(
    requests: &[&'a RequestRecord],
    is_good: impl Fn(RequestResult) -> bool,
) -> Vec<&'a RequestRecord> {
    let Some(last_good) = requests.iter().rposition(|request| is_good(request.result)) else {
        return requests.to_vec();
    };
    let good_until = requests[last_good].ended;
    requests[last_good + 1..].iter().copied().filter(|request| request.sent >= good_until).collect()
}

/// Returns a clause that rules out the faults as the cause of a stall, or an empty string if there were no faults.
fn healed_clause(log: &RequestLog) -> String {
    if log.fault_free.had_faults() {
        format!(", even {} s after all faults had healed", RECOVERY.as_secs())
    } else {
        String::new()
    }
}

/// Says how many requests a stall has, and with which `result` they ended.
fn count_clause(requests: usize, result: &str, log: &RequestLog) -> String {
    format!("{requests} requests {result}, including any final checks that the history omits{}", healed_clause(log))
}

/// Formats a list such as `n0`, `n0 and n1` or `n0, n1, n2, n3, n4 and 20 more nodes`.
fn list_nodes(names: &[&str]) -> String {
    let is_truncated = names.len() > MAX_LISTED;
    if is_truncated { format!("{} nodes", list(names)) } else { list(names) }
}

#[cfg(test)]
mod tests;
