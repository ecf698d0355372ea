//! Tells the three ways in which the final read of a counter can be wrong. They have different causes, so they are
//! different kinds of failure.

use gossip_gloomers_checker::check::counter::CounterReport;
use gossip_gloomers_checker::history::Op;

use super::{Check, FailureKind, Layout};
use crate::runner::StaleReader;

/// Returns the kinds of a counter's wrong final reads. A stale read is named only if it explains all of them.
pub(super) fn kinds(report: &CounterReport, stale: &[StaleReader], layout: Layout<'_>) -> Vec<FailureKind> {
    let Some(&(_, highest)) = report.acceptable.last() else { return Vec::new() };
    let has_right_read = report.wrong.len() < report.final_reads.len();
    let is_stale = |read: &Op, value: i64| {
        let node = layout.node_of(read).map(|node| &layout.nodes[node]);
        stale.iter().filter(|reader| Some(&reader.node) == node).any(|reader| {
            let Some(fresh) = reader.shortfall.map(|it| value.saturating_add(it)) else { return value < highest };
            let reaches = |&(low, high): &(i64, i64)| low <= value.max(fresh) && value.min(fresh) <= high;
            has_right_read || report.acceptable.iter().any(reaches)
        })
    };
    let reads = report.wrong.iter().filter_map(|read| Some((read, read.value.as_int()?)));
    let unexplained: Vec<_> = reads.filter(|(read, value)| !is_stale(read, *value)).map(|(_, value)| value).collect();
    [
        ("sum-too-low", unexplained.iter().any(|value| *value < highest)),
        ("sum-too-high", unexplained.iter().any(|value| *value > highest)),
        ("stale-read", unexplained.is_empty() && !report.wrong.is_empty()),
    ]
    .into_iter()
    .filter(|(_, is_found)| *is_found)
    .map(|(anomaly, _)| FailureKind::of(Check::Workload, anomaly))
    .collect()
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::check::counter;
    use gossip_gloomers_runtime::time::Duration;

    use super::*;

    /// Returns the kinds of two final reads after an add of 10. n0 has had a stale read for each of the `shortfalls`.
    fn names(reads: [i64; 2], shortfalls: &[Option<i64>]) -> String {
        let ops = [(0, "add", 10), (0, "read", reads[0]), (1, "read", reads[1])];
        let events = ops.into_iter().flat_map(|op| [("invoke", op), ("ok", op)]);
        let lines = events.enumerate().map(|(index, (kind, (process, f, value)))| {
            let rest = format!(":process {process}, :f :{f}, :value {value}, :final? {}", f == "read");
            format!("{{:index {index}, :time {index}, :type :{kind}, {rest}}}")
        });
        let history = lines.collect::<Vec<_>>().join("\n").parse().expect("a history");
        let report = counter::check(&history, &[]).expect("the values are integers");
        let (zero, nodes) = (Duration::ZERO, ["n0", "n1"].map(str::to_owned));
        let stale =
            shortfalls.iter().map(|&shortfall| StaleReader { node: "n0".into(), state: zero, read: zero, shortfall });
        let kinds = kinds(&report, &stale.collect::<Vec<_>>(), Layout { nodes: &nodes, concurrency: 2 });
        kinds.iter().map(|kind| kind.to_string().replace("workload:", "")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_stale_read_is_the_kind_only_if_it_explains_the_difference() {
        for (reads, shortfalls, expected) in [
            ([10, 10], vec![Some(3)], ""),
            ([7, 10], vec![], "sum-too-low"),
            ([7, 10], vec![Some(3)], "stale-read"),
            ([7, 10], vec![None], "stale-read"),
            ([4, 7], vec![Some(3)], "sum-too-low"),
            ([11, 14], vec![Some(3)], "sum-too-high"),
            ([7, 14], vec![], "sum-too-low sum-too-high"),
        ] {
            assert_eq!(names(reads, &shortfalls), expected, "{reads:?}, {shortfalls:?}");
        }
    }
}
