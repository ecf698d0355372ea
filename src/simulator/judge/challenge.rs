//! Checks what a challenge requires beyond Maelstrom's verdict: its numeric limits, and that the nodes store and
//! replicate writes. Maelstrom accepts a transaction that reads nothing, because it could precede every write.

use std::collections::BTreeMap;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, OpKind};
use gossip_gloomers_runtime::time::Duration;

use super::check_outcome::violation;
use super::metrics::Metrics;
use super::{Check, CheckOutcome, CheckResult, Excuse, Layout, Mode, Results};
use crate::config::ChallengeLimits;
use crate::runner::{Convergence, Divergence, Outcome, TestConfig};
use crate::workload::Data;

/// The minimum number of reads needed to conclude that the nodes store nothing if no read returns a value. A register
/// is written 16 times before it is retired, so only one read in 17 precedes the first write.
const MIN_READS: usize = 100;

const NOTHING_REPLICATED: (&str, &str) = ("nothing-replicated", "no value was replicated");

/// Nodes that send messages must have had this long without a fault before they fail for replicating nothing.
const MIN_TIME_TO_REPLICATE: Duration = Duration::from_secs(4);

/// Returns the checks of a test with the rules of a challenge. A plan is too small for them.
pub(super) fn checks(outcome: &Outcome, config: &TestConfig, mode: Mode, results: &Results) -> Vec<CheckOutcome> {
    let mut checks = Vec::new();
    if !mode.is_challenge || mode.is_plan || outcome.aborted_by.is_some() {
        return checks;
    }
    if let Some(published) = &config.limits {
        let lateness = if mode.is_virtual { [0.0; 3] } else { outcome.extended.lateness.in_ms() };
        checks.push(limits(published, &Metrics::of(results), config.latency.mean_ms, lateness));
    }
    if config.workload.descriptor().data == Data::Versions && config.guarantees().obeys_generator {
        checks.push(replication(outcome, config));
    }
    checks
}

/// Compares the metrics with their limits. `lateness` is the mean, the 99th percentile and the maximum of the time by
/// which the workbench was late with a delivery.
#[expect(clippy::cast_precision_loss, reason = "a challenge's latency is small")]
fn limits(limits: &ChallengeLimits, metrics: &Metrics, latency_ms: u64, [mean, p99, max]: [f64; 3]) -> CheckOutcome {
    // A value that is within its limit has crossed at most this many links, including those from and to a client.
    let hops = |limit: f64| (limit / latency_ms.max(1) as f64).floor() + 2.0;
    let [msgs_per_op, median_ms, max_ms] = [limits.msgs_per_op, limits.median_ms, limits.max_ms].map(f64::from);
    let challenge = limits.challenge;
    let all = [
        ("messages", "messages per operation", metrics.msgs_per_op, msgs_per_op, 0.0),
        ("median-latency", "ms of median latency", metrics.median_ms, median_ms, hops(median_ms) * mean),
        ("maximum-latency", "ms of maximum latency", metrics.max_ms, max_ms, (hops(max_ms) - 1.0) * p99 + max),
    ];
    let (mut violations, mut is_explained) = (Vec::new(), true);
    for (anomaly, unit, measured, limit, explained) in all {
        let Some(measured) = measured.filter(|measured| *measured >= limit) else { continue };
        let sentence = format!("{measured} {unit}, but challenge {challenge} requires less than {limit}");
        violations.push(violation(anomaly, sentence));
        is_explained &= measured - explained < limit;
    }
    let outcome = CheckOutcome::of(Check::Limits, &violations, &["report.html"]);
    let is_excused = is_explained && !violations.is_empty();
    if is_excused { CheckOutcome { result: CheckResult::Excused(Excuse::Lateness), ..outcome } } else { outcome }
}

/// Fails if no transaction read the write of another, or if no node ever got the write of another node.
fn replication(outcome: &Outcome, config: &TestConfig) -> CheckOutcome {
    let (log, convergence) = (&outcome.requests, &outcome.extended.convergence);
    let shares_nothing = matches!(convergence, Some(Convergence::Different(Divergence::Values { equal: 0, .. })));
    let main_phase = &log.requests[..log.main_phase];
    let periods = main_phase.iter().map(|request| request.sent..request.sent + MIN_TIME_TO_REPLICATE);
    let mut periods = periods.filter(|period| main_phase.last().is_some_and(|last| period.end <= last.ended));
    let had_time = periods.any(|period| log.fault_free.covers(period, Duration::ZERO));
    let found = match reach(&outcome.history, Layout::of(config)) {
        Some(Reach::Transaction) => Some(("nothing-stored", "no write was ever read")),
        Some(Reach::Node) | None if shares_nothing && outcome.counts.servers.send == 0 => Some(NOTHING_REPLICATED),
        Some(Reach::Node) if shares_nothing && had_time => Some(NOTHING_REPLICATED),
        Some(Reach::Node) if shares_nothing => {
            let why = "no value was replicated, but the nodes had little time without a fault; try another seed, or \
                       raise --time-limit";
            return CheckOutcome::undecided(Check::Replication, "not-checked", why.to_owned());
        }
        Some(Reach::Node | Reach::Cluster) | None => None,
    };
    let found = found.map(|(anomaly, sentence)| violation(anomaly, sentence.to_owned()));
    CheckOutcome::of(Check::Replication, found.as_slice(), &["history.txt"])
}

/// The largest scope in which any write was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Transaction,
    Node,
    Cluster,
}

/// Returns how far the writes of a history reached, or `None` if there were too few reads to tell.
fn reach(history: &History, layout: Layout<'_>) -> Option<Reach> {
    let all = history.pairs().flat_map(|(invoked, _)| steps("w", &invoked.value).map(move |it| (it, invoked)));
    let writers: BTreeMap<_, _> = all.collect();
    let (mut count, mut reach) = (0, Reach::Transaction);
    for (invoked, completed) in history.pairs() {
        let Some(completed) = completed.filter(|op| op.kind == OpKind::Ok) else { continue };
        count += steps("r", &invoked.value).count();
        let read_from = steps("r", &completed.value).filter_map(|read| writers.get(&read));
        for writer in read_from.filter(|writer| writer.index != invoked.index) {
            let is_local = layout.node_of(writer) == layout.node_of(invoked);
            reach = reach.max(if is_local { Reach::Node } else { Reach::Cluster });
        }
    }
    if count >= MIN_READS { Some(reach) } else { None }
}

/// Returns the key and value of each micro-operation of kind `f` (`r` or `w`) in a transaction.
fn steps<'a>(f: &'a str, txn: &'a Value) -> impl Iterator<Item = (i64, Option<i64>)> + 'a {
    let steps = if let Value::Vector(steps) = txn { steps.as_slice() } else { &[] };
    steps.iter().filter_map(move |step| {
        let Value::Vector(parts) = step else { return None };
        let is_wanted_kind = parts.first()?.as_keyword() == Some(f);
        Some((parts.get(1)?.as_int()?, parts.get(2)?.as_int())).filter(|_| is_wanted_kind)
    })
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
            let outcome = limits(&of_3d, &Metrics { msgs_per_op, median_ms, max_ms }, 100, lateness);
            assert_eq!(outcome.result, expected, "{measured:?}, {lateness:?}");
        }
    }
}
