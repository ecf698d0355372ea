//! Formats the challenge results table one line at a time, as text or Markdown.

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_simulator::judge::metrics::Metrics;

use super::{Challenge, ChallengeResult, Published, SuccessCount};
use crate::report::markdown::{code_in_cell, escape};

/// The format of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableFormat {
    /// Aligned columns for a terminal, omitting the wide columns.
    Text,
    /// Markdown, as in docs/results.md.
    Markdown,
}

impl TableFormat {
    /// Formats a line of plain text to print below the table.
    pub fn note(self, text: &str) -> String {
        match self {
            Self::Text => one_line(text).into_owned(),
            Self::Markdown => escape(text),
        }
    }
}

/// Formats the lines of the table.
#[derive(Debug, Clone, Copy)]
pub struct Table(pub TableFormat);

impl Table {
    /// Formats the header.
    pub fn header(self) -> String {
        match self.0 {
            TableFormat::Text => aligned(["challenge", "result", "limit", "measured"]),
            TableFormat::Markdown => {
                let titles = ["challenge", "command", "verdict", "limit", "measured", "best published"];
                let delimiter_row = "|---".repeat(titles.len()) + "|\n";
                markdown_line(&titles) + &delimiter_row
            }
        }
    }

    /// Formats the row of a challenge that `command` runs. If there was no attempt, `attempt` holds the grade to show.
    pub fn row(self, challenge: &Challenge, command: &str, attempt: Result<&ChallengeResult, Grade>) -> String {
        match self.0 {
            TableFormat::Text => text_row(challenge, attempt),
            TableFormat::Markdown => markdown_row(challenge, command, attempt),
        }
    }
}

fn text_row(challenge: &Challenge, attempt: Result<&ChallengeResult, Grade>) -> String {
    // The columns have no room for the spaces between the two latencies.
    let narrow = |figures: &str| figures.replace(" / ", "/");
    let grade = Grade::of(challenge, attempt).word();
    let measurements = attempt.map_or_default(measured);
    aligned([challenge.name, grade, &narrow(&limit(challenge)), &narrow(&measurements)])
}

fn markdown_row(challenge: &Challenge, command: &str, attempt: Result<&ChallengeResult, Grade>) -> String {
    let (verdict, measurements) = match attempt {
        Ok(result) => (verdict(challenge, result), measured(result)),
        Err(grade) => (grade.name(), String::new()),
    };
    let best = match challenge.best {
        Some(Published { metrics, source }) => format!("[{metrics}]({source})"),
        None => String::new(),
    };
    markdown_line(&[challenge.name, &code_in_cell(command), verdict, &limit(challenge), &measurements, &best])
}

/// Pads the cells to fixed widths, chosen so that the longest row fits into 80 columns.
fn aligned([name, result, limit, measured]: [&str; 4]) -> String {
    format!("{name:<12}  {result:<7}  {limit:<25}  {measured}").trim_end().to_owned() + "\n"
}

/// Joins cells into a line of a Markdown table. An empty cell is a single space.
fn markdown_line(cells: &[&str]) -> String {
    let mut line = String::from("|");
    for cell in cells {
        if !cell.is_empty() {
            line.push(' ');
            line.push_str(cell);
        }
        line.push_str(" |");
    }
    line + "\n"
}

/// The outcome of a challenge in a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grade {
    /// The run was valid and within the limits.
    Met,
    /// A rule of the challenge failed, and none of Maelstrom's checks had failed by then.
    Missed,
    /// One of Maelstrom's checks failed.
    Invalid,
    /// No check failed, but one could not decide.
    Unknown,
    /// No program was given for the challenge.
    NoProgram,
    /// The program could not be run to completion.
    NotRun,
    /// The command ended before the run had finished.
    Skipped,
}

impl Grade {
    pub(super) const ALL: [Self; 7] =
        [Self::Met, Self::Missed, Self::Invalid, Self::Unknown, Self::NoProgram, Self::NotRun, Self::Skipped];

    /// Grades an attempt. If there was no attempt, returns the grade that `attempt` holds.
    pub fn of(challenge: &Challenge, attempt: Result<&ChallengeResult, Self>) -> Self {
        match attempt {
            // The judge's grade does not cover the demands on the built-in nodes.
            Ok(result) if result.grade == Self::Met && !challenge.is_met(result) => Self::Missed,
            Ok(result) => result.grade,
            Err(grade) => grade,
        }
    }

    /// Returns the grade in words.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Met => "met",
            Self::Missed => "missed",
            Self::Invalid => "invalid",
            Self::Unknown => "unknown",
            Self::NoProgram => "no program",
            Self::NotRun => "not run",
            Self::Skipped => "skipped",
        }
    }

    /// Returns the single character that stands for the grade in narrow tables.
    pub(super) const fn mark(self) -> &'static str {
        match self {
            Self::Met => "+",
            Self::Missed => "o",
            Self::Invalid => "x",
            Self::Unknown => "?",
            Self::NoProgram => "-",
            Self::NotRun => "!",
            Self::Skipped => ".",
        }
    }

    /// Returns the text for a table cell, which is at most seven characters long.
    pub(super) fn word(self) -> &'static str {
        if self == Self::NoProgram { self.mark() } else { self.name() }
    }
}

/// Describes the verdict and whether the limits were met.
fn verdict(challenge: &Challenge, attempt: &ChallengeResult) -> &'static str {
    let has_limits = challenge.limits != Metrics::default();
    let grade = Grade::of(challenge, Ok(attempt));
    match grade {
        Grade::Met if has_limits => "valid, met",
        Grade::Met => "valid",
        Grade::Missed if attempt.passes_maelstrom => "valid, missed",
        Grade::Missed | Grade::Invalid | Grade::Unknown | Grade::NoProgram | Grade::NotRun | Grade::Skipped => {
            grade.name()
        }
    }
}

/// See [`ChallengeResult::reason`].
pub(super) fn reason(challenge: &Challenge, attempt: &ChallengeResult) -> String {
    let grade = Grade::of(challenge, Ok(attempt)).name();
    match &attempt.finding {
        Some(finding) => format!("{grade}: {finding}"),
        None => format!("{grade}: {} (limit: {})", measured(attempt), limit(challenge)),
    }
}

fn limit(challenge: &Challenge) -> String {
    let metrics = format_metrics(&challenge.limits);
    if metrics.is_empty() { challenge.requirement.to_owned() } else { metrics }
}

/// Formats the metrics. Adds the number of successful operations if there are no metrics or if some operations failed.
fn measured(attempt: &ChallengeResult) -> String {
    let ChallengeResult { metrics, success_count: SuccessCount { ok, total }, shortcoming, .. } = attempt;
    let has_metrics = metrics.msgs_per_op.is_some_and(|cost| cost > 0.0) || metrics.median_ms.is_some();

    let mut parts = Vec::new();
    if has_metrics {
        parts.push(format_metrics(metrics));
    }
    if !has_metrics || ok < total {
        parts.push(format!("{ok} of {total} ok"));
    }
    parts.extend(shortcoming.clone());
    parts.join(", ")
}

fn format_metrics(Metrics { msgs_per_op, median_ms, max_ms }: &Metrics) -> String {
    let mut parts = Vec::new();
    if let Some(cost) = msgs_per_op {
        parts.push(format!("{cost} msgs/op"));
    }
    if let (Some(median), Some(max)) = (median_ms, max_ms) {
        parts.push(format!("{median} / {max} ms"));
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::super::ALL;
    use super::*;

    fn attempt(msgs_per_op: f64) -> ChallengeResult {
        let metrics = Metrics { msgs_per_op: Some(msgs_per_op), median_ms: Some(232.0), max_ms: Some(459.0) };
        ChallengeResult {
            grade: Grade::Met,
            passes_maelstrom: true,
            finding: None,
            warnings: Vec::new(),
            metrics,
            shortcoming: None,
            success_count: SuccessCount { ok: 53, total: 53 },
        }
    }

    fn challenge(name: &str) -> &'static Challenge {
        ALL.iter().find(|challenge| challenge.name == name).expect("the challenge exists")
    }

    fn line_of(table: Table, challenge: &Challenge, attempt: Result<&ChallengeResult, Grade>) -> String {
        table.row(challenge, &challenge.command(), attempt)
    }

    #[test]
    fn a_row_has_the_limits_the_measured_metrics_and_the_best_published_ones() {
        let table = Table(TableFormat::Markdown);
        let row = line_of(table, challenge("3d"), Ok(&attempt(1.138)));
        let expected = "| 3d | `-w broadcast --node-count 25 --time-limit 20 --rate 100 --latency 100` | valid, met \
                        | 30 msgs/op, 400 / 600 ms | 1.138 msgs/op, 232 / 459 ms \
                        | [7.75 msgs/op, 333 / 533 ms](https://github.com/";
        assert!(row.starts_with(expected) && row.ends_with(") |\n"), "{row}");
        assert!(line_of(table, challenge("3d"), Ok(&attempt(30.0))).contains("| valid, missed |"));
        let incomplete = line_of(
            table,
            challenge("3d"),
            Ok(&ChallengeResult { success_count: SuccessCount { ok: 52, total: 53 }, ..attempt(1.138) }),
        );
        assert!(
            incomplete.contains("| valid, missed |") && incomplete.contains("459 ms, 52 of 53 ok |"),
            "{incomplete}"
        );
        let short = line_of(
            table,
            challenge("3d"),
            Ok(&ChallengeResult { shortcoming: Some("too few operations".to_owned()), ..attempt(1.138) }),
        );
        assert!(short.contains("| valid, missed |") && short.contains("459 ms, too few operations |"), "{short}");
        assert!(
            line_of(table, challenge("3e"), Err(Grade::NotRun)).contains("100 -- --max-staleness 1700ms` | not run |")
        );
        let none = Metrics { msgs_per_op: Some(0.0), ..Metrics::default() };
        let echoed = |ok| {
            line_of(
                table,
                challenge("1"),
                Ok(&ChallengeResult { metrics: none, success_count: SuccessCount { ok, total: 53 }, ..attempt(0.0) }),
            )
        };
        assert!(echoed(53).ends_with("| valid | every request succeeds | 53 of 53 ok | |\n"), "{}", echoed(53));
        assert!(echoed(52).contains("| valid, missed |"), "{}", echoed(52));
        let row = line_of(table, challenge("1"), Ok(&ChallengeResult { grade: Grade::Unknown, ..attempt(0.0) }));
        assert!(row.contains("| unknown |"), "{row}");
    }

    #[test]
    fn a_reason_starts_with_the_grade_and_has_either_the_finding_or_the_limits() {
        let slow = attempt(41.0);
        let expected = "missed: 41 msgs/op, 232 / 459 ms (limit: 30 msgs/op, 400 / 600 ms)";
        assert_eq!(reason(challenge("3d"), &slow), expected);
        let flooded = ChallengeResult { grade: Grade::Missed, finding: Some("a flood".to_owned()), ..slow };
        assert_eq!(reason(challenge("3b"), &flooded), "missed: a flood");
    }

    #[test]
    fn every_line_has_the_columns_of_the_header() {
        let lines = |form| {
            let table = Table(form);
            let slow = Metrics { msgs_per_op: Some(12.345), median_ms: Some(1234.0), max_ms: Some(12345.0) };
            let slow = ChallengeResult { metrics: slow, ..attempt(0.0) };
            let rows = ALL.iter().map(|challenge| line_of(table, challenge, Ok(&slow)));
            std::iter::once(table.header()).chain(rows).collect::<String>()
        };
        let markdown = lines(TableFormat::Markdown);
        assert_eq!(markdown.lines().nth(1), Some("|---|---|---|---|---|---|"));
        assert!(markdown.lines().all(|line| line.matches('|').count() == 7), "{markdown}");
        let text = lines(TableFormat::Text);
        let column = text.lines().next().and_then(|head| head.find("measured")).expect("a column");
        assert!(text.lines().skip(1).all(|line| line[column..].starts_with("12.345 msgs/op")), "{text}");
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }
}
