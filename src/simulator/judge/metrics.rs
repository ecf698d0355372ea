//! The metrics by which solutions are compared: messages per operation and stable latency.

use gossip_gloomers_checker::check::net::NetReport;

use crate::judge::Results;

/// The measurements of a run, or the limits of a challenge. A metric that does not apply is `None`.
#[derive(Debug, Clone, Copy, PartialEq, Default, serde::Serialize, serde::Deserialize)]
pub struct Metrics {
    /// Messages between servers per client operation.
    pub msgs_per_op: Option<f64>,
    /// The median stable latency.
    pub median_ms: Option<f64>,
    /// The maximum stable latency.
    pub max_ms: Option<f64>,
}

/// A metric beside its limit.
#[derive(Debug, serde::Serialize)]
pub struct MetricAndLimit {
    pub measured: Option<f64>,
    pub limit: f64,
    pub unit: &'static str,
    /// Whether the metric was measured, and is below the limit.
    pub is_within: bool,
}

impl Metrics {
    /// Extracts the metrics from a run's results.
    pub fn of(results: &Results) -> Self {
        let latency = |level| stable_latency_ms(results, level);
        Self {
            msgs_per_op: results.net.as_ref().and_then(NetReport::servers_per_op).map(thousandths),
            median_ms: latency(0.5),
            max_ms: latency(1.0),
        }
    }

    /// Compares each metric that has a limit with that limit.
    pub fn against(&self, limits: &Self) -> impl Iterator<Item = MetricAndLimit> + use<> {
        let metrics = [
            (self.msgs_per_op, limits.msgs_per_op, " msgs/op"),
            (self.median_ms, limits.median_ms, " ms median"),
            (self.max_ms, limits.max_ms, " ms max"),
        ];
        metrics.into_iter().filter_map(|(measured, limit, unit)| {
            let limit = limit?;
            Some(MetricAndLimit { measured, limit, unit, is_within: measured.is_some_and(|measured| measured < limit) })
        })
    }

    /// Returns whether every metric that has a limit is below it.
    pub fn meet(&self, limits: &Self) -> bool {
        self.against(limits).all(|comparison| comparison.is_within)
    }
}

/// Returns a quantile of the stable latencies. `quantile` must be one of the levels that Maelstrom reports.
#[expect(clippy::cast_precision_loss, reason = "a latency in milliseconds is far below 2^53")]
pub fn stable_latency_ms(results: &Results, quantile: f64) -> Option<f64> {
    Some(results.workload.stable_latencies()?.at(quantile)? as f64)
}

/// Rounds to three decimals, which is as precise as a single run can be.
fn thousandths(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}
