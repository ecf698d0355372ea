//! Computes the data for the operation charts: individual points, latency quantiles and rates.

use std::collections::HashSet;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, Op, OpKind, Process};
use gossip_gloomers_diagnosis::OpTime as _;

/// The maximum number of operations to draw without sampling. In a larger run, the first [`ALWAYS_DRAWN`] are drawn,
/// followed by one operation for each combination of name, outcome and cell of a time-latency grid. Quantiles and rates
/// always include every operation.
pub(super) const MAX_DRAWN: usize = 20_000;
const ALWAYS_DRAWN: usize = 10_000;
const COLUMNS: i64 = 400;
const ROWS_PER_DECADE: f64 = 8.0;

/// The maximum number of time windows. The window length is the shortest in [`WINDOW_LENGTHS_MS`] that respects this
/// limit.
const MAX_WINDOWS: i64 = 50;
const WINDOW_LENGTHS_MS: [i64; 12] =
    [50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 30_000, 60_000, 300_000, 3_600_000];

/// The latency quantiles of each window.
pub(super) const QUANTILES: [f64; 4] = [0.5, 0.95, 0.99, 1.0];

/// The outcomes of operations, in the order of the legend.
pub(super) const OUTCOMES: [OpKind; 3] = [OpKind::Ok, OpKind::Info, OpKind::Fail];

/// One client operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Point<'a> {
    /// The index of the operation's name in [`Operations::names`].
    pub(super) name: usize,
    /// The index of the operation's outcome in [`OUTCOMES`].
    pub(super) outcome: usize,
    /// The invocation time.
    pub(super) start_us: i64,
    /// The latency, or the time until the end of the history if the operation never completed.
    pub(super) took_us: i64,
    /// The history index of the invocation. `ended` is the index of the completion, if there is one.
    pub(super) begun: u64,
    pub(super) ended: Option<u64>,
    /// The client process.
    pub(super) process: u64,
    /// The completion's value, or the invocation's if the operation never completed.
    pub(super) value: &'a Value,
    /// The error of an operation that did not succeed.
    pub(super) error: Option<&'a Value>,
}

/// All client operations of a history.
#[derive(Debug)]
pub(super) struct Operations<'a> {
    /// The operation names, in order of first occurrence.
    pub(super) names: Vec<&'a str>,
    /// The operations, in invocation order.
    pub(super) points: Vec<Point<'a>>,
    /// The time of the history's last entry.
    pub(super) end_us: i64,
}

/// A time series with one value per window.
#[derive(Debug, PartialEq, serde::Serialize)]
pub(super) struct Windows<T> {
    /// The length of a window.
    pub(super) window_us: i64,
    /// The values, starting at time zero of the history.
    pub(super) values: Vec<T>,
}

impl<'a> Operations<'a> {
    /// Collects the clients' operations. An operation that never completed is indeterminate, and lasts until the end of
    /// the history.
    pub(super) fn of(history: &'a History) -> Self {
        let end_us = history.ops().last().map_or(0, Op::time_us);
        let mut names = Vec::new();
        let mut points = Vec::with_capacity(history.ops().len() / 2);
        for (invocation, completion) in history.pairs() {
            let Process::Client(process) = invocation.process else { continue };
            let name = intern(&mut names, &invocation.f);
            let outcome = outcome_index(completion.map_or(OpKind::Info, |op| op.kind));
            let start_us = invocation.time_us();
            points.push(Point {
                name,
                outcome,
                start_us,
                took_us: completion.map_or(end_us, Op::time_us) - start_us,
                begun: invocation.index,
                ended: completion.map(|op| op.index),
                process,
                value: &completion.unwrap_or(invocation).value,
                error: completion.and_then(|op| op.error.as_ref()),
            });
        }
        Self { names, points, end_us }
    }

    /// Returns the operations to draw. If there are more than [`MAX_DRAWN`], the later ones are thinned out to one per
    /// name, outcome and cell of a time-latency grid, and those with one of the `cited` indices.
    pub(super) fn drawn(&self, cited: &HashSet<u64>) -> Vec<&Point<'a>> {
        if self.points.len() <= MAX_DRAWN {
            return self.points.iter().collect();
        }

        let (always_drawn, sampled) = self.points.split_at(ALWAYS_DRAWN);
        let mut drawn: Vec<_> = always_drawn.iter().collect();
        let mut occupied_cells = HashSet::new();
        for point in sampled {
            let cell = (point.name, point.outcome, self.column(point.start_us), row(point.took_us));
            let is_first_in_cell = occupied_cells.insert(cell);
            let is_cited = cited.contains(&point.begun) || point.ended.is_some_and(|index| cited.contains(&index));
            if is_first_in_cell || is_cited {
                drawn.push(point);
            }
        }
        drawn
    }

    /// Returns the time from which [`Self::drawn`] has only a sample, if there is one.
    pub(super) fn sampled_from_us(&self) -> Option<i64> {
        if self.points.len() > MAX_DRAWN { Some(self.points[ALWAYS_DRAWN].start_us) } else { None }
    }

    /// Returns the grid column for a time. The time axis is linear, and ends with the history.
    fn column(&self, time_us: i64) -> i64 {
        time_us.saturating_mul(COLUMNS) / self.end_us.max(1)
    }

    /// Returns the latency [`QUANTILES`] of the operations invoked in each window, or `None` for an empty window.
    pub(super) fn quantiles(&self) -> Windows<Option<[i64; QUANTILES.len()]>> {
        let window_us = self.window_us();
        let mut latencies = vec![Vec::new(); self.window_count()];
        for point in &self.points {
            latencies[window_index(point.start_us, window_us)].push(point.took_us);
        }
        Windows { window_us, values: latencies.into_iter().map(latency_quantiles).collect() }
    }

    /// Returns the number of operations that completed per second in each time window. The values are indexed as
    /// `[window][operation name][outcome]`. A completion beyond the last window counts toward that window.
    pub(super) fn rates(&self) -> Windows<Vec<[f64; OUTCOMES.len()]>> {
        let window_us = self.window_us();
        let mut values = vec![vec![[0.0; OUTCOMES.len()]; self.names.len()]; self.window_count()];
        for point in &self.points {
            let completed_us = point.start_us + point.took_us;
            let window = window_index(completed_us.min(self.end_us), window_us);
            values[window][point.name][point.outcome] += 1.0 / seconds(window_us);
        }
        Windows { window_us, values }
    }

    /// Returns the length of a window: a round one if possible; see [`MAX_WINDOWS`].
    fn window_us(&self) -> i64 {
        let min_length_ms = self.end_us / MAX_WINDOWS / 1000 + 1;
        let round_length_ms = WINDOW_LENGTHS_MS.into_iter().find(|length_ms| *length_ms >= min_length_ms);
        round_length_ms.unwrap_or(min_length_ms) * 1000
    }

    fn window_count(&self) -> usize {
        window_index(self.end_us, self.window_us()) + 1
    }
}

fn outcome_index(kind: OpKind) -> usize {
    OUTCOMES.iter().position(|outcome| *outcome == kind).expect("a completion has an outcome")
}

/// Returns the index of `name` in `names`, to which it is appended if it is new.
fn intern<'a>(names: &mut Vec<&'a str>, name: &'a str) -> usize {
    if let Some(index) = names.iter().position(|known| *known == name) {
        return index;
    }
    names.push(name);
    names.len() - 1
}

/// Returns the [`QUANTILES`] of the latencies, unless there are no latencies.
fn latency_quantiles(mut latencies: Vec<i64>) -> Option<[i64; QUANTILES.len()]> {
    if latencies.is_empty() {
        return None;
    }
    latencies.sort_unstable();
    Some(QUANTILES.map(|quantile| latencies[quantile_index(latencies.len(), quantile)]))
}

/// Returns the grid row for a latency. The latency axis is logarithmic.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    reason = "a row is small and need not be exact"
)]
fn row(took_us: i64) -> i64 {
    ((took_us.max(1) as f64).log10() * ROWS_PER_DECADE) as i64
}

/// Returns the index of a quantile among `count` sorted values. `count` must not be 0.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "an index below the number of operations"
)]
fn quantile_index(count: usize, quantile: f64) -> usize {
    let index = (count as f64 * quantile) as usize;
    index.min(count - 1)
}

/// Converts microseconds to seconds.
#[expect(clippy::cast_precision_loss, reason = "for plots")]
pub(super) fn seconds(us: i64) -> f64 {
    us as f64 / 1e6
}

/// Returns the index of the window that contains a time. Negative times belong to the first window.
fn window_index(time_us: i64, window_us: i64) -> usize {
    usize::try_from(time_us.max(0) / window_us).expect("the number of windows is small")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(count: usize) -> History {
        let line = |i: usize| {
            let (start, end) = (i * 1_000_000, i * 1_000_000 + i % 1_000 * 1_000);
            format!(
                "{{:index {}, :time {start}, :type :invoke, :process 0, :f :read, :value nil}}\n\
                 {{:index {}, :time {end}, :type :ok, :process 0, :f :read, :value 1}}\n",
                2 * i,
                2 * i + 1
            )
        };
        (0..count).map(line).collect::<String>().parse().expect("a history")
    }

    #[test]
    fn quantiles_and_rates_are_taken_in_windows_of_a_round_length() {
        let history = history(1000);
        let operations = Operations::of(&history);
        assert_eq!((operations.points.len(), operations.end_us), (1000, 999_999));
        assert_eq!((operations.drawn(&HashSet::new()).len(), operations.sampled_from_us()), (1000, None));
        let quantiles = operations.quantiles();
        assert_eq!((quantiles.window_us, quantiles.values.len()), (50_000, 20));
        assert_eq!(quantiles.values[1], Some([75, 97, 99, 99]));
        let rates = operations.rates();
        assert!(rates.values.iter().all(|names| (names[0][0] - 1000.0).abs() < 1e-6), "{rates:?}");
    }

    #[test]
    fn a_large_run_is_sampled_to_one_operation_per_grid_cell() {
        let history = history(MAX_DRAWN + 1);
        let operations = Operations::of(&history);
        let drawn = operations.drawn(&HashSet::new()).len();
        assert!(drawn > ALWAYS_DRAWN + 200 && drawn < ALWAYS_DRAWN + 1_000, "{drawn}");
    }

    #[test]
    fn a_sample_has_every_operation_whose_invocation_or_completion_is_cited() {
        let history = history(MAX_DRAWN + 1);
        let operations = Operations::of(&history);
        for parity in 0..2 {
            let cited = history.ops().iter().map(|op| op.index).filter(|index| index % 2 == parity).collect();
            assert_eq!(operations.drawn(&cited).len(), MAX_DRAWN + 1);
        }
    }

    #[test]
    fn an_operation_that_never_completes_is_indeterminate_until_the_end() {
        let text = "{:index 0, :time 1000, :type :invoke, :process 0, :f :add, :value 5}
                    {:index 1, :time 9000, :type :info, :process :nemesis, :f :kill, :value nil}";
        let history = text.parse().expect("a history");
        let operations = Operations::of(&history);
        let [point] = operations.points[..] else { panic!("{operations:?}") };
        assert_eq!((OUTCOMES[point.outcome], point.took_us), (OpKind::Info, 8));
    }

    #[test]
    fn an_empty_history_does_not_divide_by_zero() {
        let history = History::default();
        let operations = Operations::of(&history);
        assert_eq!(operations.quantiles().values, [None]);
        assert!(operations.rates().values.concat().is_empty());
    }
}
