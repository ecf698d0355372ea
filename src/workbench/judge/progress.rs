//! Checks that no node, and not the cluster as a whole, has stopped serving clients for good.
//!
//! Maelstrom checks safety only: one successful operation of each kind satisfies it, and a deadlock right after that
//! passes. A finding here needs an unbroken run of failed requests that lasts until the end of the test, and some of
//! these requests must have had a fair chance: they were sent long after the last fault healed.

use std::collections::{BTreeMap, BTreeSet};

use super::checks::violation;
use super::{Check, CheckOutcome};
use crate::check::Violation;
use crate::runner::{RECOVERY, RequestLog, RequestRecord, RequestResult, TestConfig};
use gossip_gloomers_runtime::time::Duration;

/// A node is silent after this many timeouts: a single one may be a dropped reply.
const MIN_TIMEOUTS: usize = 2;

/// Any other stall has at least this many failed requests, because a correct node on a slow network fails some, too.
const MIN_FAILURES: usize = 6;

/// A stall lasts at least this long, which is the longest timeout of a client.
const MIN_LENGTH: Duration = Duration::from_secs(5);

/// The time after a heal in which most clusters have elected a leader.
const SHORT_RECOVERY: Duration = Duration::from_secs(2);

/// The number of nodes that a finding names.
const MAX_NAMED: usize = 5;

/// A run of failed requests that lasts until the end of the test.
struct Stall {
    /// When the first of the requests was sent.
    since: Duration,
    requests: usize,
    /// The number of the requests that had a fair chance.
    fair_requests: usize,
    /// The nodes that failed a request although it had a fair chance.
    nodes: BTreeSet<usize>,
}

/// Fails if nodes or the cluster stopped for good.
pub(super) fn check(log: &RequestLog, config: &TestConfig) -> CheckOutcome {
    let aborted = log.aborted.as_ref().map(|why| violation("aborted", format!("after the history had ended, {why}")));
    let mut violations = aborted.map_or_else(|| of_nodes(log, config), |aborted| vec![aborted]);
    if violations.is_empty() {
        violations.extend(of_cluster(log, config));
    }
    CheckOutcome::of(Check::Progress, &violations, &["report.html", "history.txt", "node-logs"])
}

/// The ways in which one node can stall.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Symptom {
    /// It answers no request.
    Silent,
    /// It answers only with errors.
    Failing,
    /// It fails every request for this operation, and may serve others.
    FailingOperation(&'static str),
}

/// Finds nodes that have stalled; a finding names all nodes with the same symptom.
fn of_nodes(log: &RequestLog, config: &TestConfig) -> Vec<Violation> {
    let mut by_node = vec![Vec::new(); config.nodes.len()];
    log.requests.iter().for_each(|request| by_node[request.node].push(request));
    let mut by_symptom: BTreeMap<Symptom, Vec<Stall>> = BTreeMap::new();
    for (symptom, stall) in by_node.iter().filter_map(|requests| of_node(requests, log, config)) {
        by_symptom.entry(symptom).or_default().push(stall);
    }
    let finding = |(symptom, stalls): (Symptom, Vec<Stall>)| {
        let (anomaly, what, how) = match symptom {
            Symptom::Silent => ("silent-node", "stopped answering".to_owned(), "timed out"),
            Symptom::Failing => ("failing-node", "stopped working".to_owned(), "failed"),
            Symptom::FailingOperation(f) => ("failing-operation", format!("stopped serving {f}"), "failed"),
        };
        let since = stalls.iter().map(|stall| stall.since).min().expect("a node has the symptom").as_secs_f64();
        let nodes: Vec<_> = stalls.iter().flat_map(|stall| &stall.nodes).map(|node| &*config.nodes[*node]).collect();
        let (nodes, first) = (list(&nodes), if stalls.len() > 1 { ", the first" } else { "" });
        let requests: usize = stalls.iter().map(|stall| stall.requests).sum();
        let sentence =
            format!("{nodes} {what} for good{first} at {since:.2} s: {requests} requests {how}{}", healed(log));
        Violation { anomaly, count: stalls.len(), sentence }
    };
    by_symptom.into_iter().map(finding).collect()
}

/// The stall of the node that got these requests, if any.
fn of_node(requests: &[&RequestRecord], log: &RequestLog, config: &TestConfig) -> Option<(Symptom, Stall)> {
    let works = |result: RequestResult| result.is_healthy(config.workload.descriptor().data);
    let of_operations = by_operation(requests).into_iter().filter_map(|(f, requests)| {
        let stall = stall(&requests, log, RECOVERY, works).filter(|stall| stall.fair_requests >= MIN_FAILURES)?;
        Some((Symptom::FailingOperation(f), stall))
    });
    let of_operation = of_operations.min_by_key(|(_, stall)| stall.since);
    // A node that fails only its writes looks dead if its last requests happen to be writes.
    let is_total = |whole: &Stall| of_operation.as_ref().is_none_or(|(_, part)| whole.since <= part.since + MIN_LENGTH);
    let silent = stall(requests, log, RECOVERY, |result| result != RequestResult::Timeout).filter(is_total);
    let failing =
        stall(requests, log, RECOVERY, works).filter(|stall| stall.requests >= MIN_FAILURES && is_total(stall));
    silent.map(|stall| (Symptom::Silent, stall)).or(failing.map(|stall| (Symptom::Failing, stall))).or(of_operation)
}

/// Groups requests by their operations, without those that compare the replicas.
fn by_operation<'a>(requests: &[&'a RequestRecord]) -> BTreeMap<&'static str, Vec<&'a RequestRecord>> {
    let mut by_f: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (f, request) in requests.iter().filter_map(|request| Some((request.f?, *request))) {
        by_f.entry(f).or_default().push(request);
    }
    by_f
}

/// Finds a cluster in which no node serves any operation, or one kind of operation, any more.
fn of_cluster(log: &RequestLog, config: &TestConfig) -> Option<Violation> {
    let operations: Vec<_> = log.requests.iter().filter(|request| request.f.is_some()).collect();
    let by_f = by_operation(&operations);
    std::iter::once(("operation", operations)).chain(by_f).find_map(|(what, requests)| {
        let Stall { since, requests, .. } = cluster_stall(&requests, log, config, RECOVERY)?;
        let since = since.as_secs_f64();
        let sentence = format!("no {what} succeeded from {since:.2} s on: {requests} requests failed{}", healed(log));
        Some(violation("no-progress", sentence))
    })
}

/// The time since which the cluster has served nothing, if faults healed afterwards. The cluster may only have needed
/// longer to recover, so this is no proof of a stall.
pub(super) fn unserved_after_heal(log: &RequestLog, config: &TestConfig) -> Option<Duration> {
    let requests: Vec<_> = log.requests.iter().collect();
    cluster_stall(&requests, log, config, SHORT_RECOVERY)
        .filter(|_| log.fault_free.had_faults())
        .map(|stall| stall.since)
}

/// A stall in which every node was asked, since one that was not might be the leader.
fn cluster_stall(
    requests: &[&RequestRecord],
    log: &RequestLog,
    config: &TestConfig,
    margin: Duration,
) -> Option<Stall> {
    stall(requests, log, margin, RequestResult::is_served)
        .filter(|stall| stall.requests >= MIN_FAILURES && stall.nodes.len() == config.nodes.len())
}

/// The stall with which these requests end, if any; `is_good` recognizes the results that break a stall. A request
/// had a fair chance if it was sent at least `margin` after the last heal.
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
    (stall.requests >= MIN_TIMEOUTS && until >= since + MIN_LENGTH).then_some(stall)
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
