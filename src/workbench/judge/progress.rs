//! Checks that no node, and not the cluster as a whole, has stopped serving clients for good.
//!
//! Maelstrom checks safety only: one successful operation of each kind satisfies it, and a deadlock right after that
//! passes. A finding here needs an unbroken run of failed requests that lasts until the end of the test, and some of
//! these requests must have had a fair chance: they were sent long after the last fault healed.

use std::collections::{BTreeMap, BTreeSet};

use super::checks::violation;
use super::{Check, CheckOutcome};
use crate::check::Violation;
use crate::test::{RECOVERY, RequestLog, RequestRecord, RequestResult, TestConfig};
use gossip_gloomers_runtime::time::Duration;

/// A stall has at least this many failed requests: a single one may be a dropped reply.
const MIN_REQUESTS: usize = 2;

/// A stall lasts at least this long, which is the longest timeout of a client.
const MIN_LENGTH: Duration = Duration::from_secs(5);

/// The number of nodes that a finding names.
const MAX_NAMED: usize = 5;

/// A run of failed requests that lasts until the end of the test.
struct Stall {
    /// When the first of the requests was sent.
    since: Duration,
    requests: usize,
    /// The nodes that failed a request although it had a fair chance.
    nodes: BTreeSet<usize>,
}

/// Fails if nodes or the cluster stopped for good.
pub(super) fn check(log: &RequestLog, config: &TestConfig) -> CheckOutcome {
    let aborted = log.aborted.as_ref().map(|why| violation("aborted", format!("in the fault-free period, {why}")));
    let mut violations = aborted.map_or_else(|| of_nodes(log, config), |aborted| vec![aborted]);
    if violations.is_empty() {
        violations.extend(of_cluster(log, config));
    }
    CheckOutcome::of(Check::Progress, &violations, &["report.html", "history.txt", "node-logs"])
}

/// Finds nodes that no longer answer, and nodes that answer only with errors where every node must serve clients.
fn of_nodes(log: &RequestLog, config: &TestConfig) -> Vec<Violation> {
    let mut by_node = vec![Vec::new(); config.nodes.len()];
    log.requests.iter().for_each(|request| by_node[request.node].push(request));
    let may_refuse = config.workload.descriptor().data.may_have_leader();
    let (mut silent, mut failing) = (Vec::new(), Vec::new());
    for requests in by_node {
        if let Some(stall) = stall(&requests, log, |result| result != RequestResult::Timeout) {
            silent.push(stall);
        } else if !may_refuse {
            failing.extend(stall(&requests, log, is_served));
        }
    }
    let finding = |anomaly, stalls: Vec<Stall>, what: &str, how: &str| {
        let since = stalls.iter().map(|stall| stall.since).min()?;
        let nodes = stalls.iter().flat_map(|stall| &stall.nodes).map(|node| &*config.nodes[*node]);
        let first = if stalls.len() > 1 { ", the first" } else { "" };
        let requests: usize = stalls.iter().map(|stall| stall.requests).sum();
        let (nodes, since) = (list(&nodes.collect::<Vec<_>>()), since.as_secs_f64());
        let sentence =
            format!("{nodes} {what} for good{first} at {since:.2} s: {requests} requests {how}{}", healed(log));
        Some(Violation { anomaly, count: stalls.len(), sentence })
    };
    let silent = finding("silent-node", silent, "stopped answering", "timed out");
    silent.into_iter().chain(finding("failing-node", failing, "stopped working", "failed")).collect()
}

/// Finds a cluster in which no node serves any operation, or one kind of operation, any more. Every node must have been
/// asked, since one that was not might be the leader.
fn of_cluster(log: &RequestLog, config: &TestConfig) -> Option<Violation> {
    let operations: Vec<_> = log.requests.iter().filter(|request| request.f.is_some()).collect();
    let mut by_f: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for request in &operations {
        by_f.entry(request.f.unwrap_or_default()).or_default().push(*request);
    }
    std::iter::once(("operation", operations)).chain(by_f).find_map(|(what, requests)| {
        let stall = stall(&requests, log, is_served).filter(|stall| stall.nodes.len() == config.nodes.len())?;
        let (since, requests) = (stall.since.as_secs_f64(), stall.requests);
        let sentence = format!("no {what} succeeded from {since:.2} s on: {requests} requests failed{}", healed(log));
        Some(violation("no-progress", sentence))
    })
}

const fn is_served(result: RequestResult) -> bool {
    matches!(result, RequestResult::Success | RequestResult::Declined)
}

/// The stall with which these requests end, if any; `is_good` recognises the results that break a stall.
fn stall(requests: &[&RequestRecord], log: &RequestLog, is_good: fn(RequestResult) -> bool) -> Option<Stall> {
    let last_good = requests.iter().rposition(|request| is_good(request.result));
    let (after, good_until) = last_good.map_or((0, Duration::ZERO), |last| (last + 1, requests[last].ended));
    let failed = requests[after..].iter().filter(|request| request.sent >= good_until);
    let fair = failed.clone().filter(|request| log.fault_free.covers(request.sent..request.ended, RECOVERY));
    let since = failed.clone().map(|request| request.sent).min()?;
    let until = fair.clone().map(|request| request.ended).max()?;
    let stall = Stall { since, requests: failed.count(), nodes: fair.map(|request| request.node).collect() };
    (stall.requests >= MIN_REQUESTS && until >= since + MIN_LENGTH).then_some(stall)
}

/// The end of a finding's sentence, which rules out the faults as its cause.
fn healed(log: &RequestLog) -> String {
    if log.fault_free.had_faults() {
        format!(", even {} s after all faults had healed", RECOVERY.as_secs())
    } else {
        String::new()
    }
}

/// `n0`, `n0 and n1`, or `n0, n1, n2, n3, n4 and 20 more nodes`.
fn list(names: &[&str]) -> String {
    match names {
        [first @ .., last] if (2..=MAX_NAMED + 1).contains(&names.len()) => format!("{} and {last}", first.join(", ")),
        [] | [_] => names.concat(),
        _ => format!("{} and {} more nodes", names[..MAX_NAMED].join(", "), names.len() - MAX_NAMED),
    }
}

#[cfg(test)]
mod tests;
