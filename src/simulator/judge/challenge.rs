//! Checks what a challenge requires beyond Maelstrom's verdict: its numeric limits, and that the nodes store and
//! replicate writes. Maelstrom accepts a transaction that reads nothing, because it could precede every write.

use std::collections::BTreeMap;

use gossip_gloomers_checker::history::{History, Op, OpKind, TxnStep, txn_steps};
use gossip_gloomers_runtime::time::Duration;

use super::check_outcome::violation;
use super::metrics::Metrics;
use super::{Check, CheckOutcome, CheckResult, Excuse, Layout, Mode, Results};
use crate::config::ChallengeLimits;
use crate::runner::{Convergence, Divergence, LatenessMs, Outcome, RequestLog, TestConfig};
use crate::workload::Data;

/// The minimum number of reads needed to conclude that the nodes store nothing if no read returns a value. A register
/// is written 16 times before it is retired, so only one read in 17 precedes the first write.
const MIN_READS: usize = 100;

/// The links that a value crosses from and to a client, which have no latency.
const CLIENT_LINKS: f64 = 2.0;

/// Nodes that send messages must have had this long without a fault before they fail for replicating nothing.
const MIN_TIME_TO_REPLICATE: Duration = Duration::from_secs(4);

/// A metric that a challenge limits.
struct LimitedMetric {
    anomaly: &'static str,
    unit: &'static str,
    measured: Option<f64>,
    limit: f64,
    /// The part of the measurement that late deliveries may have caused.
    tolerance: f64,
}

/// Returns the checks of a test with the rules of a challenge. A plan is too small for them.
pub(super) fn checks(outcome: &Outcome, config: &TestConfig, mode: Mode, results: &Results) -> Vec<CheckOutcome> {
    let mut checks = Vec::new();
    if !mode.is_challenge || mode.is_plan || outcome.aborted_by.is_some() {
        return checks;
    }
    if let Some(published) = &config.limits {
        let lateness = if mode.is_virtual { LatenessMs::default() } else { outcome.extended.lateness.in_ms() };
        checks.push(check_limits(published, &Metrics::of(results), config.latency.mean_ms, lateness));
    }
    if config.workload.descriptor().data == Data::Versions && config.guarantees().obeys_generator {
        checks.push(check_replication(outcome, config));
    }
    checks
}

/// Returns the `Limits` check, which fails if any metric reaches its limit.
///
/// `lateness` measures how far behind schedule gloomers itself delivered messages. The failure is excused if that can
/// account for the excess of every metric.
fn check_limits(limits: &ChallengeLimits, metrics: &Metrics, latency_ms: u64, lateness: LatenessMs) -> CheckOutcome {
    let challenge = limits.challenge;
    let mut violations = Vec::new();
    let mut lateness_explains_all = true;
    for metric in limited_metrics(limits, metrics, latency_ms, lateness) {
        let LimitedMetric { anomaly, unit, limit, tolerance, .. } = metric;
        if let Some(measured) = metric.measured
            && measured >= limit
        {
            let sentence = format!("{measured} {unit}, but challenge {challenge} requires less than {limit}");
            violations.push(violation(anomaly, sentence));
            let is_explained = measured - tolerance < limit;
            if !is_explained {
                lateness_explains_all = false;
            }
        }
    }

    let mut outcome = CheckOutcome::of(Check::Limits, &violations, &["report.html"]);
    if !violations.is_empty() && lateness_explains_all {
        outcome.result = CheckResult::Excused(Excuse::Lateness);
    }
    outcome
}

/// Pairs each metric with its limit and its tolerance. `latency_ms` is the latency of a link between two nodes.
///
/// The tolerance is the part of a measurement that gloomers itself may have caused by delivering messages late. That
/// lateness adds up over all links that a broadcast value crosses.
#[expect(clippy::cast_precision_loss, reason = "a challenge's latency is small")]
fn limited_metrics(
    limits: &ChallengeLimits,
    metrics: &Metrics,
    latency_ms: u64,
    lateness: LatenessMs,
) -> [LimitedMetric; 3] {
    // A value that arrives within `limit_ms` has crossed at most this many links.
    let max_links = |limit_ms: u32| (f64::from(limit_ms) / latency_ms.max(1) as f64).floor() + CLIENT_LINKS;
    [
        LimitedMetric {
            anomaly: "messages",
            unit: "messages per operation",
            measured: metrics.msgs_per_op,
            limit: limits.msgs_per_op.into(),
            tolerance: 0.0,
        },
        LimitedMetric {
            anomaly: "median-latency",
            unit: "ms of median latency",
            measured: metrics.median_ms,
            limit: limits.median_ms.into(),
            tolerance: max_links(limits.median_ms) * lateness.mean,
        },
        LimitedMetric {
            anomaly: "maximum-latency",
            unit: "ms of maximum latency",
            measured: metrics.max_ms,
            limit: limits.max_ms.into(),
            // Assume the maximum lateness on one link, and the 99th percentile on each of the others.
            tolerance: (max_links(limits.max_ms) - 1.0) * lateness.p99 + lateness.max,
        },
    ]
}

/// Returns the `Replication` check. It fails if no transaction read another transaction's write, or if no write ever
/// reached a second node.
fn check_replication(outcome: &Outcome, config: &TestConfig) -> CheckOutcome {
    let passed = CheckOutcome::of(Check::Replication, &[], &["history.txt"]);
    let failed = |anomaly, why: &str| {
        CheckOutcome::of(Check::Replication, &[violation(anomaly, why.to_owned())], &["history.txt"])
    };

    let widest_reach = reach(&outcome.history, Layout::of(config));
    match widest_reach {
        Some(Reach::Transaction) => return failed("nothing-stored", "no write was ever read"),
        Some(Reach::Cluster) => return passed,
        Some(Reach::Node) | None => {}
    }

    // The reads do not prove replication, but the final replicas may have values in common nevertheless.
    let replicas_share_nothing =
        matches!(outcome.extended.convergence, Some(Convergence::Different(Divergence::Values { equal: 0, .. })));
    if !replicas_share_nothing {
        return passed;
    }

    // Nodes that sent messages may have tried to replicate, so they fail only after enough reads and enough time.
    let has_sent_messages = outcome.counts.servers.send > 0;
    let has_enough_reads = widest_reach.is_some();
    if has_sent_messages && !has_enough_reads {
        return passed;
    }
    if has_sent_messages && !had_time_to_replicate(&outcome.requests) {
        let why = "no value was replicated, but the nodes had little time without a fault; try another seed, or \
                   raise --time-limit";
        return CheckOutcome::undecided(Check::Replication, "not-checked", why.to_owned());
    }
    failed("nothing-replicated", "no value was replicated")
}

/// Returns whether, after some request, the main phase went on for [`MIN_TIME_TO_REPLICATE`] without a fault.
fn had_time_to_replicate(log: &RequestLog) -> bool {
    let main_phase = &log.requests[..log.main_phase];
    let Some(last) = main_phase.last() else { return false };
    main_phase.iter().any(|request| {
        let deadline = request.sent + MIN_TIME_TO_REPLICATE;
        deadline <= last.ended && log.fault_free.covers(request.sent..deadline, Duration::ZERO)
    })
}

/// The largest scope in which any write was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Transaction,
    Node,
    Cluster,
}

/// Returns the widest scope in which any write was read: only by its own transaction (or not at all), by another
/// transaction on the same node, or on another node. Returns `None` if there were too few reads to tell.
fn reach(history: &History, layout: Layout<'_>) -> Option<Reach> {
    // Each value is written only once per key, so the pair identifies its transaction.
    let mut writers = BTreeMap::new();
    for (invocation, _) in history.pairs() {
        for write in txn_steps(&invocation.value).filter(TxnStep::is_write).filter_map(key_and_value) {
            writers.insert(write, invocation);
        }
    }

    let mut read_count = 0;
    let mut furthest = Reach::Transaction;
    for (invocation, completion) in history.pairs() {
        let Some(completion) = completion.filter(|op| op.kind == OpKind::Ok) else { continue };
        read_count += reads(invocation).count();
        for writer in reads(completion).filter_map(|read| writers.get(&read)) {
            let scope = if writer.index == invocation.index {
                Reach::Transaction
            } else if layout.node_of(writer) == layout.node_of(invocation) {
                Reach::Node
            } else {
                Reach::Cluster
            };
            furthest = furthest.max(scope);
        }
    }

    if read_count >= MIN_READS { Some(furthest) } else { None }
}

/// Returns the key and value of each read in a transaction.
fn reads(transaction: &Op) -> impl Iterator<Item = (i64, Option<i64>)> {
    txn_steps(&transaction.value).filter(TxnStep::is_read).filter_map(key_and_value)
}

/// Returns `None` unless the key is an integer. The value is `None` unless it is an integer too.
fn key_and_value(step: TxnStep<'_>) -> Option<(i64, Option<i64>)> {
    Some((step.key.as_int()?, step.value.as_int()))
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::check::testing::history;

    use super::*;

    #[test]
    fn a_write_reaches_as_far_as_its_furthest_reader() {
        let nodes = TestConfig::numbered_nodes(2);
        for (reads, process, value, expected) in [
            (MIN_READS - 2, 1, "nil", None),
            (MIN_READS, 1, "nil", Some(Reach::Transaction)),
            // No transaction wrote 2.
            (MIN_READS, 1, "2", Some(Reach::Transaction)),
            (MIN_READS, 2, "1", Some(Reach::Node)),
            (MIN_READS, 1, "1", Some(Reach::Cluster)),
        ] {
            let read = [format!("{process} invoke txn [[:r 5 nil]]"), format!("{process} ok txn [[:r 5 {value}]]")];
            let write = ["0 invoke txn [[:w 5 1] [:r 5 nil]]", "0 ok txn [[:w 5 1] [:r 5 1]]"];
            let reads = std::iter::repeat_n(&read, reads).flatten().map(String::as_str);
            let history = history(&write.into_iter().chain(reads).collect::<Vec<_>>());
            assert_eq!(reach(&history, Layout { nodes: &nodes, concurrency: 4 }), expected, "{process} read {value}");
        }
    }

    #[test]
    fn a_missed_limit_is_excused_only_as_far_as_the_lateness_of_the_workbench_explains_it() {
        let of_3d = ChallengeLimits { challenge: "3d", msgs_per_op: 30, median_ms: 400, max_ms: 600 };
        let excused = CheckResult::Excused(Excuse::Lateness);
        for (measured, lateness, expected) in [
            ([29.0, 399.0, 599.0], [0.0; 3], CheckResult::Passed),
            ([29.0, 399.0, 600.0], [0.0; 3], CheckResult::Failed),
            ([29.0, 399.0, 700.0], [1.0, 10.0, 90.0], excused.clone()),
            ([29.0, 399.0, 900.0], [1.0, 10.0, 90.0], CheckResult::Failed),
            ([29.0, 420.0, 599.0], [5.0, 10.0, 90.0], excused),
            ([29.0, 420.0, 599.0], [1.0, 10.0, 90.0], CheckResult::Failed),
            ([30.0, 399.0, 700.0], [1.0, 10.0, 90.0], CheckResult::Failed),
        ] {
            let [msgs_per_op, median_ms, max_ms] = measured.map(Some);
            let [mean, p99, max] = lateness;
            let outcome =
                check_limits(&of_3d, &Metrics { msgs_per_op, median_ms, max_ms }, 100, LatenessMs { mean, p99, max });
            assert_eq!(outcome.result, expected, "{measured:?}, {lateness:?}");
        }
    }
}
