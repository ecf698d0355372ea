//! Implements `--checker`: runs a user's program on the history, and turns its answer into a report.

use std::collections::BTreeSet;
use std::path::Path;

use gossip_gloomers_checker::check::{AnomalyKind, CheckReport, Paragraph, SearchBudget, Verdict, Violation};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, Op};
use gossip_gloomers_checker::quote::{MAX_QUOTE, one_line, quote, truncate_chars};
use gossip_gloomers_checker::words::counted;
use gossip_gloomers_runtime::time::Duration;
use serde::Deserialize;
use serde_json::Value as Json;

use super::{AddedReport, Check, anomaly_name};
use crate::cluster::crash_output::cause;
use crate::cluster::processes::filter::{self, FilterError, Filtered};

/// The time limit if the budget counts steps, which a program does not have. It is the default of `--check-timeout`.
const DEFAULT_TIME_LIMIT: Duration = Duration::from_mins(1);

/// The maximum length of an anomaly's name, in characters. The name is the label of a line in reports.
const MAX_NAME: usize = 60;
/// The maximum number of distinct anomalies in an answer. They are kinds of failure, and all are part of the signature.
const MAX_ANOMALIES: usize = 20;
/// The number of findings that are kept for each anomaly. A report explains at most 100 findings.
const MAX_CASES: usize = 5;
/// The number of operations that are kept for each finding, so that its explanation fits on a screen.
const MAX_OPS: usize = 20;
/// The number of lines that are kept from the start of a message and from the end of stderr, for the same reason.
const MAX_LINES: usize = 20;

/// The anomaly name that the JSON of explanations, and thus the HTML report, uses for the result of the experiments.
const RESERVED_NAME: &str = "cause";

/// The name under which files store the finding of a program that gave no verdict.
const UNKNOWN_VERDICT: &str = "undecided";

/// The JSON object that a checker program prints.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Answer {
    valid: Json,
    /// An absent list may be `null`, which is how Go prints an empty slice.
    findings: Option<Vec<Finding>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with \"anomaly\" and \"message\"")]
struct Finding {
    anomaly: String,
    message: String,
    ops: Option<Vec<u64>>,
}

/// The reason why a checker program gave no usable answer. Each message is worded to follow the program's name.
#[derive(Debug, thiserror::Error)]
enum AnswerError {
    #[error(transparent)]
    Run(FilterError),
    #[error("did not finish within {} s (see --check-timeout)", .0.as_secs_f64())]
    TimedOut(Duration),
    #[error("printed nothing on stdout")]
    Empty,
    #[error("must print one JSON object on stdout, and its logs on stderr, but it printed: {0}")]
    NotAnObject(String),
    #[error("printed a malformed answer ({problem}): {text}")]
    Malformed { problem: String, text: String },
    #[error("must set \"valid\" to true, false or \"unknown\", not to {0}")]
    BadVerdict(String),
    #[error("contradicts itself: it calls the history valid, but has findings")]
    ValidWithFindings,
    #[error(
        "named an anomaly \"{0}\"; a name has 1 to {MAX_NAME} letters, digits, hyphens, underscores and single spaces, \
         and is not \"{RESERVED_NAME}\""
    )]
    BadName(String),
    #[error("named more than {MAX_ANOMALIES} different anomalies; put values into the message, not into the name")]
    TooManyAnomalies,
    #[error("named operation {0}, but no entry of the history has that index")]
    UnknownOperation(u64),
}

/// The verdict and the findings of a checker program.
#[derive(Debug)]
pub struct CheckerReport {
    verdict: Verdict,
    /// The anomalies, in the order of their first findings. Empty if and only if the history is valid.
    anomalies: Vec<Cases>,
    /// The reason why the program gave no usable answer.
    error: Option<String>,
    /// The last lines of the program's stderr.
    stderr: Vec<String>,
}

/// The findings of one anomaly.
#[derive(Debug)]
struct Cases {
    anomaly: &'static str,
    /// The first findings: at least one, and at most [`MAX_CASES`].
    examples: Vec<Paragraph>,
    count: usize,
}

/// Runs a checker program on a history.
pub(super) fn check(program: &Path, history: &History, budget: &SearchBudget) -> AddedReport {
    let limit = budget.time_limit().unwrap_or(DEFAULT_TIME_LIMIT);
    let output = filter::run(program, history.ops().iter().map(json_line), limit);
    AddedReport { check: Check::Checker, report: Box::new(CheckerReport::of(output, history)) }
}

/// Formats an entry as JSON. Keys such as `final?` keep their question mark, so `gloomers check` can read the line.
fn json_line(op: &Op) -> String {
    let Value::Tagged(_, fields) = op.to_value() else { unreachable!("an operation is a tagged map") };
    let Value::Map(mut fields) = *fields else { unreachable!("an operation is a tagged map") };
    for (key, _) in &mut fields {
        if let Some(name) = key.as_keyword() {
            *key = Value::str(name);
        }
    }
    Value::Map(fields).to_json()
}

impl CheckerReport {
    /// Reads the output of a checker program that was given `history`.
    fn of(output: Filtered, history: &History) -> Self {
        let stderr = last_lines(&String::from_utf8_lossy(&output.stderr));
        let answer = match output.stdout {
            Ok(stdout) => read_answer(&String::from_utf8_lossy(&stdout), history),
            Err(FilterError::TimedOut(limit)) => Err(AnswerError::TimedOut(limit)),
            Err(error) => Err(AnswerError::Run(error)),
        };
        match answer {
            Ok((verdict, anomalies)) => Self { verdict, anomalies, error: None, stderr },
            Err(error) => Self::broken(&error, stderr),
        }
    }

    /// Returns the report of a program that gave no usable answer.
    fn broken(error: &AnswerError, stderr: Vec<String>) -> Self {
        let mut details = Vec::new();
        if !stderr.is_empty() {
            details.push("Its stderr ends with:".to_owned());
            details.extend(stderr.iter().map(|line| format!("  {line}")));
        }

        let message = format!("the checker program {error}");
        let anomalies = vec![Cases::single(UNKNOWN_VERDICT, message.clone(), details)];
        Self { verdict: Verdict::Unknown, anomalies, error: Some(message), stderr }
    }

    /// Summarizes the findings of one anomaly in a sentence, which quotes the first of them.
    fn summarize(&self, cases: &Cases) -> Violation {
        let Cases { anomaly, count, .. } = *cases;
        let title = &cases.examples[0].title;
        let sentence = if self.is_broken() {
            match cause(&self.stderr) {
                Some(cause) => format!("{title}; it wrote to stderr: {cause}"),
                None => title.clone(),
            }
        } else if anomaly == UNKNOWN_VERDICT && count == 1 {
            title.clone()
        } else if count == 1 {
            format!("{anomaly}: {title}")
        } else {
            format!("{anomaly}: {title} (and {} more)", count - 1)
        };
        Violation { anomaly: AnomalyKind::Other(anomaly), count, sentence }
    }

    /// Returns whether the program gave no usable answer, as opposed to the answer "unknown".
    pub const fn is_broken(&self) -> bool {
        self.error.is_some()
    }
}

/// Validates a program's stdout, and returns its verdict and its findings.
fn read_answer(stdout: &str, history: &History) -> Result<(Verdict, Vec<Cases>), AnswerError> {
    let Answer { valid, findings } = parse_answer(stdout.trim())?;
    let verdict = match valid.as_bool() {
        Some(is_valid) => Verdict::from(is_valid),
        None if valid == "unknown" => Verdict::Unknown,
        None => return Err(AnswerError::BadVerdict(quote(&valid.to_string()))),
    };

    let findings = findings.unwrap_or_default();
    if findings.is_empty() {
        return Ok((verdict, placeholder_findings(verdict)));
    }
    if verdict == Verdict::True {
        return Err(AnswerError::ValidWithFindings);
    }
    validate_findings(&findings, history)?;
    Ok((verdict, group_by_anomaly(findings)))
}

/// Parses a program's trimmed stdout, which must be one JSON object.
fn parse_answer(text: &str) -> Result<Answer, AnswerError> {
    if text.is_empty() {
        return Err(AnswerError::Empty);
    }
    if !text.starts_with('{') {
        return Err(AnswerError::NotAnObject(quote(text)));
    }
    serde_json::from_str(text)
        .map_err(|error| AnswerError::Malformed { problem: quote(&error.to_string()), text: quote(text) })
}

/// Returns the findings for an answer that has none, so that every verdict but "valid" has a reason.
fn placeholder_findings(verdict: Verdict) -> Vec<Cases> {
    let anomaly = match verdict {
        Verdict::True => return Vec::new(),
        Verdict::Unknown => UNKNOWN_VERDICT,
        Verdict::False => "invalid",
    };
    let title = format!("the checker program answered \"{}\" and gave no findings", verdict.word());
    vec![Cases::single(anomaly, title, Vec::new())]
}

/// Checks that the findings cite only operations of the history, and that their anomalies have few and usable names.
fn validate_findings(findings: &[Finding], history: &History) -> Result<(), AnswerError> {
    // The indices of a stored history need not be its positions.
    let indices: BTreeSet<_> = history.ops().iter().map(|op| op.index).collect();
    let mut cited = findings.iter().filter_map(|finding| finding.ops.as_ref()).flatten();
    if let Some(unknown) = cited.find(|index| !indices.contains(index)) {
        return Err(AnswerError::UnknownOperation(*unknown));
    }

    if let Some(finding) = findings.iter().find(|finding| !is_name(&finding.anomaly)) {
        return Err(AnswerError::BadName(quote(&finding.anomaly)));
    }

    let names: BTreeSet<_> = findings.iter().map(|finding| &finding.anomaly).collect();
    if names.len() > MAX_ANOMALIES {
        return Err(AnswerError::TooManyAnomalies);
    }
    Ok(())
}

/// Groups the findings in order of first appearance. A group counts all its findings, but keeps only the first few.
fn group_by_anomaly(findings: Vec<Finding>) -> Vec<Cases> {
    let mut groups: Vec<Cases> = Vec::new();
    for finding in findings {
        if let Some(group) = groups.iter_mut().find(|group| group.anomaly == finding.anomaly) {
            group.count += 1;
            if group.examples.len() < MAX_CASES {
                group.examples.push(finding.into_paragraph());
            }
        } else {
            groups.push(Cases::new(finding.into_paragraph()));
        }
    }
    groups
}

/// Returns the last [`MAX_LINES`] lines of a program's output, in printable form.
fn last_lines(output: &str) -> Vec<String> {
    let mut lines: Vec<_> = output.trim_end().lines().rev().take(MAX_LINES).map(printable).collect();
    lines.reverse();
    lines
}

/// Returns whether `name` can be the label of a line without looking like another part of a report.
fn is_name(name: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
    name.split(' ').all(is_word) && name.chars().count() <= MAX_NAME && name != RESERVED_NAME
}

/// Escapes and shortens a line of the program's.
fn printable(line: &str) -> String {
    one_line(&truncate_chars(line, MAX_QUOTE)).into_owned()
}

impl Finding {
    /// Makes the message's first line the title. Lines and operations beyond the limits are only counted.
    fn into_paragraph(self) -> Paragraph {
        let mut lines = self.message.trim().lines();
        let title = printable(lines.next().unwrap_or("the checker program gave no message"));
        let mut details: Vec<_> = lines.by_ref().take(MAX_LINES - 1).map(printable).collect();
        let omitted_lines = lines.count();
        if omitted_lines > 0 {
            details.push(format!("… {}", counted(omitted_lines, "more line")));
        }

        let mut ops = self.ops.unwrap_or_default();
        if ops.len() > MAX_OPS {
            details.push(format!("… {}", counted(ops.len() - MAX_OPS, "more operation")));
            ops.truncate(MAX_OPS);
        }

        Paragraph { anomaly: anomaly_name(&self.anomaly), label: None, title, details, ops }
    }
}

impl Cases {
    fn new(first: Paragraph) -> Self {
        Self { anomaly: first.anomaly, examples: vec![first], count: 1 }
    }

    /// Creates a finding that gloomers reports in the program's place.
    fn single(anomaly: &'static str, title: String, details: Vec<String>) -> Self {
        Self::new(Paragraph { anomaly, label: None, title, details, ops: Vec::new() })
    }
}

impl CheckReport for CheckerReport {
    fn verdict(&self) -> Verdict {
        self.verdict
    }

    fn to_edn(&self) -> Value {
        let mut entries = vec![("valid?", self.verdict.to_value())];
        if let Some(error) = self.error.as_deref() {
            entries.push(("error", Value::str(error)));
        }
        entries.push(("stderr", Value::lines(self.stderr.clone())));
        Value::record(entries)
    }

    fn violations(&self) -> Vec<Violation> {
        self.anomalies.iter().map(|cases| self.summarize(cases)).collect()
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        self.anomalies.iter().flat_map(|cases| cases.examples.clone()).collect()
    }
}

#[cfg(test)]
mod tests;
