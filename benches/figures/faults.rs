//! Measures what partitions, message loss and variable latency cost in a cluster of 25 nodes.

use super::measure::{Error, average_and_worst, measure, median_and_worst, total};
use super::page::Table;

const SEEDS: u64 = 100;
const BASE: &str = "-w broadcast --node-count 25 --time-limit 60 --rate 100 --latency 100";
const FAULTS: [&str; 7] = [
    "",
    "--nemesis partition --nemesis-interval 10",
    "--nemesis partition --nemesis-interval 3",
    "--loss 0.1",
    "--duplication 0.1",
    "--latency-dist uniform",
    "--latency-dist exponential",
];

/// Returns a table with one row for each fault.
pub(crate) fn faults() -> Result<String, Error> {
    let mut table = Table::new(&[
        "options",
        "msgs/op, average / worst",
        "median ms, median / worst",
        "maximum ms, median / worst",
        "lost",
        "never read",
    ]);

    for fault in FAULTS {
        let runs = measure(&format!("{BASE} {fault}"), SEEDS)?;
        table.row(vec![
            if fault.is_empty() { "(no fault)".into() } else { format!("`{fault}`") },
            average_and_worst(&runs, 2, |run| run.messages_per_op),
            median_and_worst(&runs, |run| run.median_ms),
            median_and_worst(&runs, |run| run.maximum_ms),
            format!("{:.0}", total(&runs, |run| run.lost)),
            format!("{:.0}", total(&runs, |run| run.never_read)),
        ]);
    }
    Ok(table.text())
}
