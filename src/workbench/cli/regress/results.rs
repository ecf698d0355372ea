//! Prints the results of `gloomers regress`, and writes them as JSON, Markdown and `JUnit` XML.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_checker::quote::{abridge, one_line};
use gossip_gloomers_simulator::judge::FailureKind;
use gossip_gloomers_simulator::regression::{RegressionResult, RegressionTest};
use serde::Serialize;

use crate::cli::Output;
use crate::cli::options::ReportFiles;
use crate::exit_status::{BROKEN, status_of};
use crate::report::junit::{self, Case, CaseResult, FailureDetails, Suite};
use crate::report::markdown;
use crate::report::screen::{Color, LABEL_WIDTH};

/// The combined outcome of the runs of one test.
pub(super) struct RegressionOutcome {
    /// The result, or `None` after Ctrl-C.
    pub(super) result: Option<RegressionResult<()>>,
    /// The `--known` kinds of failure that occurred.
    pub(super) known: BTreeSet<FailureKind>,
}

/// The result of one test. `--json-file` stores a list of these.
#[derive(Serialize)]
pub(super) struct TestLine<'a> {
    name: &'a str,
    /// The failure that the test was made for.
    finding: &'a str,
    #[serde(skip)]
    verdict: Verdict,
    #[serde(rename = "result")]
    label: &'static str,
    details: String,
    /// The kinds of failure that occurred and were set aside.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    known: BTreeSet<FailureKind>,
    /// The command that replays and explains the run that did not pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<String>,
}

impl<'a> TestLine<'a> {
    /// Describes the `outcome` of a test. `command` replays the run that did not pass.
    pub(super) fn new(
        name: &'a str,
        test: &'a RegressionTest,
        outcome: RegressionOutcome,
        command: Option<String>,
    ) -> Self {
        let RegressionOutcome { result, known } = outcome;
        let (verdict, label, mut details) = match result {
            Some(result) => (result.verdict(), result.word(), result.to_string()),
            None => (Verdict::Unknown, "unknown", "interrupted".to_owned()),
        };
        if verdict == Verdict::True {
            details.extend(known.iter().map(|kind| format!("; a run has the known failure {kind}")));
        }
        Self { name, finding: &test.finding, verdict, label, details, known, command }
    }

    /// Names the saved finding if the test failed in other words, because the program may have another bug.
    fn other_finding(&self) -> Option<String> {
        let differs = self.verdict == Verdict::False && !self.details.ends_with(self.finding);
        if differs { Some(format!("The test was saved for: {}", abridge(self.finding))) } else { None }
    }

    /// Prints the result, followed by the saved finding and the command for a replay where those apply.
    pub(super) fn print(&self, Output { writer, screen, .. }: &mut Output<'_>) -> io::Result<()> {
        let color = match self.verdict {
            Verdict::True => Color::Green,
            Verdict::False => Color::Red,
            Verdict::Unknown => Color::Yellow,
        };
        let label = screen.paint(color, &format!("{:<LABEL_WIDTH$}", self.label));
        let name = one_line(self.name);
        let details = one_line(&self.details);
        let line = format!("{label}{name}: {details}");
        writeln!(writer, "{}", screen.wrap_painted(&line, LABEL_WIDTH))?;

        if let Some(finding) = self.other_finding() {
            let indented = " ".repeat(LABEL_WIDTH) + &finding;
            writeln!(writer, "{}", screen.wrap(&indented, LABEL_WIDTH))?;
        }
        if let Some(command) = &self.command {
            writeln!(writer, "    {}", one_line(command))?;
        }
        writer.flush()
    }

    fn to_case(&self) -> Case {
        let lines = [Some(self.details.clone()), self.other_finding(), self.command.clone()];
        let text = lines.into_iter().flatten().collect::<Vec<_>>().join("\n");
        let details = FailureDetails { message: self.details.clone(), text };
        let result = match self.verdict {
            Verdict::True => CaseResult::Passed,
            Verdict::False => CaseResult::Failed(details),
            Verdict::Unknown => CaseResult::Unknown(details),
        };
        Case { name: self.name.to_owned(), result }
    }

    /// Formats the result as a paragraph, and any command for a replay as a code block. A blank line precedes each.
    fn to_markdown(&self) -> String {
        let Self { label, name, details, command, .. } = self;
        let text = markdown::escape(&format!("{name}: {details}"));
        let mut section = format!("\n**{label}** {text}\n");
        if let Some(command) = command {
            section.push('\n');
            section.push_str(&markdown::code("console", command));
        }
        section
    }
}

/// Prints the totals, writes the requested files, and returns the exit status.
pub(super) fn finish(lines: &[TestLine<'_>], files: &ReportFiles, output: &mut Output<'_>) -> io::Result<u8> {
    let count = |verdict| lines.iter().filter(|line| line.verdict == verdict).count();
    let [passed, failed, unknown] = [Verdict::True, Verdict::False, Verdict::Unknown].map(count);
    let totals = format!("{passed} passed, {failed} failed, {unknown} unknown");
    writeln!(output.writer, "\n{totals}")?;

    let suite = junit_suite(lines);
    let status = status_of(suite.verdict());
    let write_errors = export(lines, &totals, suite, files)?;
    for error in &write_errors {
        output.print(error)?;
    }
    Ok(if write_errors.is_empty() { status } else { BROKEN })
}

/// Writes the requested files. Returns an error message for each file that cannot be written.
fn export(lines: &[TestLine<'_>], totals: &str, suite: Suite, files: &ReportFiles) -> io::Result<Vec<String>> {
    let json = serde_json::to_vec_pretty(lines)?;
    let sections: String = lines.iter().map(TestLine::to_markdown).collect();
    let summary = format!("### gloomers regress: {totals}\n{sections}");

    let json_error = write_json(&json, files.json.json_file.as_deref());
    let markdown_error = markdown::write(files.markdown_file.as_deref(), || summary);
    let junit_error = junit::write(&[suite], files.junit.as_deref());
    Ok([json_error, markdown_error, junit_error].into_iter().flatten().collect())
}

/// Writes `json` to `file`, if there is one. Returns an error message if that fails.
fn write_json(json: &[u8], file: Option<&Path>) -> Option<String> {
    let file = file?;
    fs::write(file, json).err().map(|error| format!("cannot write {}: {error}", file.display()))
}

/// Returns a suite with one case for each test. Its output lists the known failures.
fn junit_suite(lines: &[TestLine<'_>]) -> Suite {
    let mut output = Vec::new();
    for TestLine { name, known, .. } in lines {
        output.extend(known.iter().map(|kind| format!("{name}: a run has the known failure {kind}")));
    }
    let cases = lines.iter().map(TestLine::to_case).collect();
    Suite { name: "gloomers.regress".to_owned(), seed: None, seconds: None, cases, output }
}
