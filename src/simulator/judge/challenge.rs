//! Checks what a challenge requires beyond Maelstrom's verdict. `docs/judging.md` lists the requirements.

use gossip_gloomers_checker::history::History;

use super::check_outcome::violation;
use super::discount::has_kills;
use super::metrics::Metrics;
use super::{Check, CheckOutcome, Excuse, Mode, Results, replication};
use crate::config::ChallengeLimits;
use crate::runner::{LatenessMs, MessageLoad, Outcome, TestConfig};
use crate::workload::Data;

/// The links that a value crosses from and to a client, which have no latency.
const CLIENT_LINKS: f64 = 2.0;

/// The anomaly of too many messages per operation.
const MESSAGES: &str = "messages";

/// A metric that a challenge limits.
struct LimitedMetric {
    anomaly: &'static str,
    unit: &'static str,
    measured: Option<f64>,
    limit: f64,
    /// The part of the measurement that late deliveries may have caused.
    tolerance: f64,
}

impl TestConfig {
    /// Returns whether a transaction must read the current value of each key, as challenge 6a requires. A second node
    /// or a kill in the `history` could explain an older value.
    pub fn requires_current_reads(&self, history: &History) -> bool {
        let has_registers = self.workload.descriptor().data == Data::Versions;
        self.has_challenge_rules && has_registers && self.nodes.len() == 1 && !has_kills(history)
    }
}

/// Returns the checks of a test with the rules of a challenge. A plan is too small for them.
pub(super) fn checks(outcome: &Outcome, config: &TestConfig, mode: Mode, results: &Results) -> Vec<CheckOutcome> {
    let mut checks = Vec::new();
    if !mode.is_challenge || mode.is_plan || outcome.aborted_by.is_some() {
        return checks;
    }
    if let Some(published) = &config.limits {
        let lateness = if mode.is_virtual { LatenessMs::default() } else { outcome.extended.lateness.in_ms() };
        let limits = check_limits(published, &Metrics::of(results), config.latency.mean_ms, lateness);
        checks.push(with_most_repeated(limits, outcome));
    }
    let must_replicate = matches!(config.workload.descriptor().data, Data::Logs | Data::Versions);
    if must_replicate && config.guarantees().obeys_generator {
        checks.push(replication::check(outcome, config));
    }
    checks
}

/// Returns the failed `Limits` check of an unfinished run that has already sent far too many messages.
pub(super) fn gross_miss(outcome: &Outcome, config: &TestConfig) -> Option<CheckOutcome> {
    let MessageLoad { messages, operations } = outcome.extended.gross_miss?;
    let ChallengeLimits { challenge, msgs_per_op, .. } = config.limits.as_ref()?;
    let sentence = format!(
        "{} server messages per operation so far, but challenge {challenge} requires less than {msgs_per_op}, and \
         {messages} messages are too many for the whole test",
        messages / operations
    );
    let limits = CheckOutcome::of(Check::Limits, &[violation(MESSAGES, sentence)], &["report.html"]);
    Some(with_most_repeated(limits, outcome))
}

/// Names the message that was sent most often, if the limit on messages was missed.
fn with_most_repeated(mut limits: CheckOutcome, outcome: &Outcome) -> CheckOutcome {
    if limits.anomaly_names().contains(&MESSAGES)
        && let Some(message) = &outcome.extended.most_repeated
    {
        limits.why = format!("{}; {message}", limits.why);
    }
    limits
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
        outcome.excuse = Some(Excuse::Lateness);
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
            anomaly: MESSAGES,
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

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::check::Verdict;

    use super::*;

    #[test]
    fn a_missed_limit_is_excused_only_as_far_as_the_lateness_of_the_workbench_explains_it() {
        let of_3d = ChallengeLimits { challenge: "3d", msgs_per_op: 30, median_ms: 400, max_ms: 600 };
        let (passed, failed) = ((Verdict::True, None), (Verdict::False, None));
        let excused = (Verdict::False, Some(Excuse::Lateness));
        for (measured, lateness, expected) in [
            ([29.0, 399.0, 599.0], [0.0; 3], &passed),
            ([29.0, 399.0, 600.0], [0.0; 3], &failed),
            ([29.0, 399.0, 700.0], [1.0, 10.0, 90.0], &excused),
            ([29.0, 399.0, 900.0], [1.0, 10.0, 90.0], &failed),
            ([29.0, 420.0, 599.0], [5.0, 10.0, 90.0], &excused),
            ([29.0, 420.0, 599.0], [1.0, 10.0, 90.0], &failed),
            ([30.0, 399.0, 700.0], [1.0, 10.0, 90.0], &failed),
        ] {
            let [msgs_per_op, median_ms, max_ms] = measured.map(Some);
            let [mean, p99, max] = lateness;
            let outcome =
                check_limits(&of_3d, &Metrics { msgs_per_op, median_ms, max_ms }, 100, LatenessMs { mean, p99, max });
            assert_eq!((outcome.found, outcome.excuse), *expected, "{measured:?}, {lateness:?}");
        }
    }
}
