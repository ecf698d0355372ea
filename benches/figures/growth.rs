//! Measures how the cost grows with the cluster size, under a load proportional to that size.

use super::measure::{Error, average, measure, worst};
use super::page::Table;

const SEEDS: u64 = 5;
/// The number of operations per second for each node.
const RATE: u32 = 4;

/// The node count and total rate of the last row. The rate is the same as for 100 nodes.
const LARGEST_CLUSTER: (u32, u32) = (1000, 400);

/// Measures clusters of 5 to 1,000 nodes.
pub(crate) fn growth() -> Result<String, Error> {
    let mut table = Table::new(&[
        "nodes",
        "operations per second",
        "msgs/op",
        "bytes/op",
        "bytes/op, per recipient",
        "longest message, bytes",
        "median ms",
    ]);

    let clusters = [5, 10, 25, 50, 100].map(|nodes| (nodes, RATE * nodes));
    for (nodes, rate) in clusters.into_iter().chain([LARGEST_CLUSTER]) {
        let options = format!("-w broadcast --node-count {nodes} --time-limit 20 --rate {rate} --latency 100");
        let runs = measure(&options, SEEDS)?;
        let bytes = average(&runs, |run| run.bytes_per_op);
        table.row(vec![
            nodes.to_string(),
            rate.to_string(),
            format!("{:.2}", average(&runs, |run| run.messages_per_op)),
            format!("{bytes:.0}"),
            format!("{:.1}", bytes / f64::from(nodes - 1)),
            format!("{:.0}", worst(&runs, |run| run.longest_line_bytes)),
            format!("{:.0}", average(&runs, |run| run.median_ms)),
        ]);
    }
    Ok(table.text())
}
