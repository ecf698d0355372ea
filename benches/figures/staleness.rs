//! Measures the trade-off between messages and staleness in challenge 3d, with one point for each `--max-staleness`.

use super::measure::{Error, Metrics, average, average_and_worst, measure};
use super::page::Table;

const SEEDS: u64 = 20;
const BASE: &str = "-w broadcast --node-count 25 --time-limit 20 --rate 100 --latency 100";
pub(crate) const MAX_STALENESS_MS: [u64; 13] = [0, 220, 250, 300, 350, 450, 580, 600, 800, 1100, 1700, 2500, 4000];

/// The parameters of [`BASE`]: the node count, the latency in milliseconds, and operations per millisecond.
const NODES: f64 = 25.0;
const LATENCY_MS: f64 = 100.0;
const OPERATIONS_PER_MS: f64 = 0.1;

/// A `--max-staleness` setting and its metrics with `--delivery held`, which is Maelstrom's behavior.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Point {
    /// `None` for the default.
    pub(crate) max_staleness_ms: Option<u64>,
    /// The mean of the runs' medians.
    pub(crate) median_ms: f64,
    /// The mean of the runs' messages per operation.
    pub(crate) messages_per_op: f64,
}

/// Returns the table and the points of the curve. The points are ordered by `--max-staleness`, with the default last.
pub(crate) fn staleness() -> Result<(String, Vec<Point>), Error> {
    let mut table = Table::new(&[
        "`--max-staleness`",
        "lower bound",
        "msgs/op, held",
        "median ms, held",
        "maximum ms, held",
        "msgs/op, free",
        "median ms, free",
        "maximum ms, free",
    ]);

    let mut points = Vec::new();
    for max_staleness_ms in MAX_STALENESS_MS.map(Some).into_iter().chain([None]) {
        let arguments = max_staleness_ms.map_or_default(|ms| format!(" -- --max-staleness {ms}ms"));
        let held = measure(&format!("{BASE} --delivery held{arguments}"), SEEDS)?;
        let free = measure(&format!("{BASE} --delivery free{arguments}"), SEEDS)?;
        points.push(Point {
            max_staleness_ms,
            median_ms: average(&held, |run| run.median_ms),
            messages_per_op: average(&held, |run| run.messages_per_op),
        });
        table.row(row_cells(max_staleness_ms, &held, &free));
    }
    Ok((table.text(), points))
}

/// Returns the table row for one setting, given its runs with each kind of delivery.
fn row_cells(max_staleness_ms: Option<u64>, held: &[Metrics], free: &[Metrics]) -> Vec<String> {
    let setting = max_staleness_ms.map_or("(default)".into(), label);
    let bound = max_staleness_ms.and_then(lower_bound).map(|bound| format!("{bound:.2}"));
    let mut cells = vec![setting, bound.unwrap_or_default()];
    for runs in [held, free] {
        cells.push(average_and_worst(runs, 2, |run| run.messages_per_op));
        cells.push(average_and_worst(runs, 0, |run| run.median_ms));
        cells.push(average_and_worst(runs, 0, |run| run.maximum_ms));
    }
    cells
}

/// Returns the minimum number of messages per operation for a two-hop protocol, as derived in `docs/design/gossip.md`,
/// or `None` if the limit leaves no time for two hops.
fn lower_bound(max_staleness_ms: u64) -> Option<f64> {
    const MIN_PERIOD_MS: f64 = 50.0;
    let period = f64::from(u32::try_from(max_staleness_ms).ok()?) - 2.0 * LATENCY_MS;
    if period < MIN_PERIOD_MS {
        return None;
    }

    // The clients take turns, so the number of operations per node and period varies by at most one.
    let operations = period * OPERATIONS_PER_MS / NODES;
    // Half of the operations are reads, and a node that receives only reads has nothing to send.
    let silent_share = 0.5_f64.powf(operations.floor()) * (1.0 - operations.fract() / 2.0);
    // In each period, every other node receives a message, and sends one unless it is silent.
    let messages = (NODES - 1.0) * (2.0 - silent_share);
    Some(messages / (period * OPERATIONS_PER_MS))
}

/// Formats a `--max-staleness` value as a label.
pub(crate) fn label(ms: u64) -> String {
    if ms == 0 { "0".into() } else { format!("{ms} ms") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_period_needs_fewer_messages() {
        let bound = |ms| format!("{:.2}", lower_bound(ms).expect("the limit leaves time for two hops"));
        assert_eq!([250, 580, 1700].map(bound), ["5.28", "1.03", "0.32"]);
        assert_eq!(lower_bound(220), None);
    }
}
