//! Measures challenges 3d and 3e with each jitter setting, and how many values meet `--max-staleness` under jitter.

use super::measure::{Error, Metrics, average_and_worst, measure, median_and_worst, total};
use super::page::Table;
use super::staleness::{MAX_STALENESS_MS, label};

const SEEDS: u64 = 100;
/// The number of seeds for each cell of the punctuality table. Each run contributes about 1,000 values.
const FEWER_SEEDS: u64 = 10;
const BASE: &str = "-w broadcast --node-count 25 --time-limit 20 --rate 100 --latency 100";
const JITTERS: [&str; 4] = ["none", "quiet", "busy", "overloaded"];
const DELIVERIES: [&str; 2] = ["held", "free"];

/// For each challenge: its name, the node arguments, and the limits on msgs/op, median latency and maximum latency.
const CHALLENGES: [(&str, &str, [f64; 3]); 2] =
    [("3d", "", [30.0, 400.0, 600.0]), ("3e", " -- --max-staleness 1700ms", [20.0, 1000.0, 2000.0])];

/// Returns every combination of a jitter setting and a delivery.
fn settings() -> impl Iterator<Item = (&'static str, &'static str)> {
    JITTERS.into_iter().flat_map(|jitter| DELIVERIES.map(|delivery| (jitter, delivery)))
}

/// Returns a table with one row for each challenge, jitter setting and delivery.
pub(crate) fn jitter() -> Result<String, Error> {
    let mut table = Table::new(&[
        "challenge, `--jitter`, `--delivery`",
        "within the limits",
        "msgs/op, average / worst",
        "median ms, median / worst",
        "maximum ms, median / worst",
    ]);

    for (name, arguments, limits) in CHALLENGES {
        for (jitter, delivery) in settings() {
            let runs = measure(&format!("{BASE} --jitter {jitter} --delivery {delivery}{arguments}"), SEEDS)?;
            table.row(vec![
                format!("{name}, {jitter}, {delivery}"),
                format!("{} of {SEEDS}", runs.iter().filter(|run| is_within(run, limits)).count()),
                average_and_worst(&runs, 3, |run| run.messages_per_op),
                median_and_worst(&runs, |run| run.median_ms),
                median_and_worst(&runs, |run| run.maximum_ms),
            ]);
        }
    }
    Ok(table.text())
}

/// Returns a table of the share of values that meet each `--max-staleness`.
pub(crate) fn punctuality() -> Result<String, Error> {
    let columns: Vec<_> = settings().filter(|(jitter, _)| *jitter != "none").collect();
    let mut headers = vec!["`--max-staleness`".to_owned()];
    headers.extend(columns.iter().map(|(jitter, delivery)| format!("{jitter}, {delivery}")));
    let mut table = Table::new(&headers);

    // A limit of zero cannot be met.
    for limit in MAX_STALENESS_MS.into_iter().filter(|limit| *limit > 0) {
        let mut cells = vec![label(limit)];
        for (jitter, delivery) in &columns {
            let options = format!("{BASE} --jitter {jitter} --delivery {delivery} -- --max-staleness {limit}ms");
            let runs = measure(&options, FEWER_SEEDS)?;
            cells.push(share_in_time(&runs, limit));
        }
        table.row(cells);
    }
    Ok(table.text())
}

/// Formats the share of values that reached all nodes within the limit. The results list only the stalest values, so if
/// every listed value is late, the share is an upper bound.
#[expect(clippy::cast_precision_loss, reason = "the limits and the counts are small")]
fn share_in_time(runs: &[Metrics], limit_ms: u64) -> String {
    let late_count = |run: &Metrics| run.stalest_ms.iter().filter(|latency_ms| **latency_ms > limit_ms as f64).count();
    let late_share = total(runs, |run| late_count(run) as f64) / total(runs, |run| run.stable);
    let percent = 100.0 * (1.0 - late_share);

    let is_upper_bound = runs.iter().any(|run| late_count(run) == run.stalest_ms.len());
    let prefix = if is_upper_bound { "at most " } else { "" };
    format!("{prefix}{percent:.2} %")
}

fn is_within(run: &Metrics, [messages, median_ms, maximum_ms]: [f64; 3]) -> bool {
    run.messages_per_op < messages && run.median_ms < median_ms && run.maximum_ms < maximum_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_within_the_limits_if_every_metric_is() {
        let good = Metrics {
            messages_per_op: 1.1,
            bytes_per_op: 0.0,
            longest_line_bytes: 0.0,
            median_ms: 250.0,
            maximum_ms: 500.0,
            stalest_ms: vec![500.0, 499.0],
            stable: 200.0,
            lost: 0.0,
            never_read: 0.0,
        };
        let is_within = |run: &Metrics| is_within(run, CHALLENGES[0].2);
        assert!(is_within(&good));
        assert_eq!(share_in_time(&[good.clone(), good.clone()], 499), "99.50 %");
        assert_eq!(share_in_time(&[good.clone(), good.clone()], 498), "at most 99.00 %");
        assert!(!is_within(&Metrics { maximum_ms: 600.0, ..good.clone() }));
        assert!(!is_within(&Metrics { median_ms: 400.0, ..good.clone() }));
        assert!(!is_within(&Metrics { messages_per_op: 30.0, ..good }));
    }
}
