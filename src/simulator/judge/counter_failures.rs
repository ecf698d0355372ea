//! Tells the three ways in which the final read of a counter can be wrong. They have different causes, so they are
//! different kinds of failure.

use gossip_gloomers_checker::check::counter::CounterReport;

use super::{Check, CheckOutcome, FailureKind, Layout, Results};
use crate::runner::StaleReader;

/// Gives the workload's check its kinds of failure, if the workload is a counter.
pub(super) fn refine(checks: &mut [CheckOutcome], results: &Results, stale: &[StaleReader], layout: Layout<'_>) {
    let Some(report) = results.workload_as::<CounterReport>() else { return };
    let workload = checks.iter_mut().find(|it| it.check == Check::Workload).expect("every test has this check");
    workload.refined_kinds = classify_wrong_reads(report, stale, layout);
}

/// Classifies the wrong final reads of a counter.
///
/// The kind is `stale-read` if stale reads from a service explain every wrong sum. Otherwise each unexplained sum is
/// `sum-too-low` or `sum-too-high`, compared with the highest acceptable sum.
fn classify_wrong_reads(report: &CounterReport, stale: &[StaleReader], layout: Layout<'_>) -> Vec<FailureKind> {
    let Some(&(_, highest_sum)) = report.acceptable.last() else { return Vec::new() };

    let mut unexplained = Vec::new();
    for read in &report.wrong {
        let Some(sum) = read.value.as_int() else { continue };
        let node = layout.node_of(read).map(|index| &layout.nodes[index]);
        let is_explained = stale.iter().any(|reader| Some(&reader.node) == node && explains(reader, sum, report));
        if !is_explained {
            unexplained.push(sum);
        }
    }

    let mut kinds = Vec::new();
    if unexplained.iter().any(|sum| *sum < highest_sum) {
        kinds.push(FailureKind::of(Check::Workload, "sum-too-low"));
    }
    if unexplained.iter().any(|sum| *sum > highest_sum) {
        kinds.push(FailureKind::of(Check::Workload, "sum-too-high"));
    }
    if unexplained.is_empty() && !report.wrong.is_empty() {
        kinds.push(FailureKind::of(Check::Workload, "stale-read"));
    }
    kinds
}

/// Returns whether a node's stale read from a service explains the wrong sum that the node returned.
fn explains(reader: &StaleReader, wrong_sum: i64, report: &CounterReport) -> bool {
    let Some(shortfall) = reader.shortfall else {
        // The node has missed an unknown amount, which explains any sum that is too low.
        return report.acceptable.last().is_some_and(|&(_, highest_sum)| wrong_sum < highest_sum);
    };

    // If another final read was right, no add was lost, so the stale read is taken to be the cause.
    let has_correct_final_read = report.wrong.len() < report.final_reads.len();
    if has_correct_final_read {
        return true;
    }

    // Otherwise, the amount that the node missed must be enough to reach one of the ranges of acceptable sums.
    let sum_if_fresh = wrong_sum.saturating_add(shortfall);
    // The shortfall is negative if the stored value has decreased.
    let lowest_reachable = wrong_sum.min(sum_if_fresh);
    let highest_reachable = wrong_sum.max(sum_if_fresh);
    report.acceptable.iter().any(|&(start, end)| start <= highest_reachable && lowest_reachable <= end)
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::check::counter;
    use gossip_gloomers_runtime::time::Duration;

    use super::*;

    /// Returns the kinds of two final reads after an add of 10. n0 has had a stale read for each of the `shortfalls`.
    fn names(reads: [i64; 2], shortfalls: &[Option<i64>]) -> String {
        let ops = [(0, "add", 10), (0, "read", reads[0]), (1, "read", reads[1])];
        let mut lines = Vec::new();
        for (process, f, value) in ops {
            let fields = format!(":process {process}, :f :{f}, :value {value}, :final? {}", f == "read");
            for kind in ["invoke", "ok"] {
                let index = lines.len();
                lines.push(format!("{{:index {index}, :time {index}, :type :{kind}, {fields}}}"));
            }
        }
        let history = lines.join("\n").parse().expect("a history");
        let report = counter::check(&history, &[]).expect("the values are integers");

        let nodes = ["n0", "n1"].map(str::to_owned);
        let stale: Vec<_> = shortfalls
            .iter()
            .map(|&shortfall| StaleReader { node: "n0".into(), state: Duration::ZERO, read: Duration::ZERO, shortfall })
            .collect();
        let kinds = classify_wrong_reads(&report, &stale, Layout { nodes: &nodes, concurrency: 2 });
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
