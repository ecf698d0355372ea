//! Runs a `gloomers test` command line in virtual time with several seeds, and collects the metrics from the results.
//!
//! To reproduce a run, pass the same options to `gloomers test`, along with `--virtual-time` and the seed.

use gossip_gloomers::simulation::{Report, Simulation, Value, Watch};

/// The reason why a measurement failed.
pub(crate) type Error = Box<dyn std::error::Error>;

/// The metrics of one run.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Metrics {
    /// Messages between servers per client operation.
    pub(crate) messages_per_op: f64,
    /// Bytes sent between servers per client operation.
    pub(crate) bytes_per_op: f64,
    /// The length of the longest message between servers.
    pub(crate) longest_line_bytes: f64,
    /// The median stable latency.
    pub(crate) median_ms: f64,
    /// The maximum stable latency.
    pub(crate) maximum_ms: f64,
    /// The highest stable latencies in milliseconds, as many as the results list.
    pub(crate) stalest_ms: Vec<f64>,
    /// The number of values that all nodes had in the end.
    pub(crate) stable: f64,
    /// The number of values that were acknowledged or read, but are missing from the last read.
    pub(crate) lost: f64,
    /// The number of values that are neither stable nor lost.
    pub(crate) never_read: f64,
}

/// Runs the test once for each seed from 1 to `seeds`.
pub(crate) fn measure(options: &str, seeds: u64) -> Result<Vec<Metrics>, Error> {
    (1..=seeds)
        .map(|seed| measure_seed(options, seed).map_err(|error| format!("{options} --seed {seed}: {error}").into()))
        .collect()
}

/// Runs the test with one seed. Fails if a node was muted.
fn measure_seed(options: &str, seed: u64) -> Result<Metrics, Error> {
    let simulation = Simulation::command(options)?.seed(seed);
    let mut traffic = Traffic::default();
    let report = simulation.run_on(&mut simulation.cluster()?, simulation.workload(), &mut traffic)?;
    if !report.muted().is_empty() {
        return Err(format!("some nodes were muted: {:?}", report.muted()).into());
    }
    collect_metrics(&report, &traffic)
}

/// Returns the metrics of a run. Fails if its results lack one of the figures.
fn collect_metrics(report: &Report, traffic: &Traffic) -> Result<Metrics, Error> {
    let results = report.results();
    let workload_figure = |key| figure(results, &[Value::keyword("workload"), Value::keyword(key)]);
    let latency_quantile =
        |quantile| figure(results, &[Value::keyword("workload"), Value::keyword("stable-latencies"), quantile]);
    let operations = u32::try_from(report.history().invocation_count())?;

    Ok(Metrics {
        messages_per_op: figure(results, &["net", "servers", "msgs-per-op"].map(Value::keyword))?,
        bytes_per_op: f64::from(traffic.bytes) / f64::from(operations),
        longest_line_bytes: f64::from(traffic.longest),
        median_ms: latency_quantile(Value::Float(0.5))?,
        maximum_ms: latency_quantile(Value::Int(1))?,
        stalest_ms: stalest_latencies(report),
        stable: workload_figure("stable-count")?,
        lost: workload_figure("lost-count")?,
        never_read: workload_figure("never-read-count")?,
    })
}

/// Returns the stable latencies of the values that the results list as the stalest.
fn stalest_latencies(report: &Report) -> Vec<f64> {
    let Some(stalest) = report.workload().get("worst-stale").and_then(Value::items) else { return Vec::new() };
    stalest.filter_map(|value| value.get("stable-latency")?.as_float()).collect()
}

/// Returns the number at a path of keys in the results.
fn figure(results: &Value, path: &[Value]) -> Result<f64, Error> {
    let found = path.iter().try_fold(results, |map, key| map.entry(key)).and_then(Value::as_float);
    found.ok_or_else(|| {
        let keys: Vec<_> = path.iter().map(Value::to_string).collect();
        format!("the results have no number at {}", keys.join(" ")).into()
    })
}

/// Counts the bytes of messages between servers.
#[derive(Debug, Default)]
struct Traffic {
    bytes: u32,
    longest: u32,
}

impl Watch for Traffic {
    fn follows_messages(&self) -> (bool, bool) {
        (true, false)
    }

    fn on_message(&mut self, line: &str) {
        let Some(line) = line.strip_prefix(":send ") else { return };
        if is_between_servers(line) {
            // Add the newline, which is sent but is not part of the reported line.
            let bytes = u32::try_from(line.len() + 1).unwrap_or(u32::MAX);
            self.bytes = self.bytes.saturating_add(bytes);
            self.longest = self.longest.max(bytes);
        }
    }
}

/// Returns whether neither the sender nor the receiver of a message is a client.
fn is_between_servers(line: &str) -> bool {
    // Both IDs come before the body, and only client IDs start with `c`.
    let Some((envelope, _)) = line.split_once(r#""body":"#) else { return false };
    !envelope.contains(r#"":"c"#)
}

/// Returns the mean over all runs.
pub(crate) fn average(runs: &[Metrics], metric: impl Fn(&Metrics) -> f64) -> f64 {
    total(runs, metric) / f64::from(u32::try_from(runs.len()).unwrap_or(u32::MAX))
}

/// Returns the sum over all runs.
pub(crate) fn total(runs: &[Metrics], metric: impl Fn(&Metrics) -> f64) -> f64 {
    runs.iter().map(metric).sum()
}

/// Returns the maximum over all runs.
pub(crate) fn worst(runs: &[Metrics], metric: impl Fn(&Metrics) -> f64) -> f64 {
    runs.iter().map(metric).fold(0.0, f64::max)
}

/// Returns the median over all runs, or the upper median if their number is even.
pub(crate) fn median(runs: &[Metrics], metric: impl Fn(&Metrics) -> f64) -> f64 {
    let mut values: Vec<f64> = runs.iter().map(metric).collect();
    values.sort_unstable_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Formats the mean and the maximum of a metric as a table cell.
pub(crate) fn average_and_worst(runs: &[Metrics], decimals: usize, metric: fn(&Metrics) -> f64) -> String {
    format!("{:.decimals$} / {:.decimals$}", average(runs, metric), worst(runs, metric))
}

/// Formats the median and the maximum of a metric as a table cell.
pub(crate) fn median_and_worst(runs: &[Metrics], metric: fn(&Metrics) -> f64) -> String {
    format!("{:.0} / {:.0}", median(runs, metric), worst(runs, metric))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_between_servers_are_counted() {
        let mut traffic = Traffic::default();
        traffic.on_message(r#":send {"id":1,"src":"c7","dest":"n1","body":{"type":"read"}}"#);
        traffic.on_message(r#":send {"id":2,"src":"n1","dest":"c7","body":{"type":"read_ok"}}"#);
        assert_eq!(traffic.bytes, 0);
        let line = r#"{"id":3,"src":"n1","dest":"n2","body":{"type":"gossip","a":"c"}}"#;
        traffic.on_message(&format!(":send {line}"));
        traffic.on_message(&format!(":recv {line}"));
        let bytes = u32::try_from(line.len() + 1).expect("the line is short");
        assert_eq!((traffic.bytes, traffic.longest), (bytes, bytes));
    }

    #[test]
    fn the_same_seeds_give_the_same_metrics() {
        let options = "-w broadcast --node-count 3 --time-limit 2 --rate 20 --latency 10";
        let runs = measure(options, 2).expect("the simulation runs");
        assert_eq!(runs, measure(options, 2).expect("the simulation runs"));
        assert!(average(&runs, |run| run.bytes_per_op) > average(&runs, |run| run.messages_per_op));
        assert!(worst(&runs, |run| run.lost) < 1.0 && median(&runs, |run| run.longest_line_bytes) > 0.0);
    }
}
