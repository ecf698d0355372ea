//! Writes the results as JSON, Markdown and `JUnit`.
//!
//! The files are rewritten after each run, with the remaining runs as skipped. They therefore lose no grade, however
//! the command ends. Pipes and devices are written only at the end.

use super::plan::{Plan, Submission};
use super::run::ChallengeRun;
use super::table::ResultsTable;
use crate::cli::options::ReportFiles;
use crate::report::challenges::TableFormat;
use crate::report::junit::{self, Suite};
use crate::report::render::Destinations;
use crate::report::screen::Screen;
use crate::report::{json_lines, markdown};

/// Writes each version of the results in place of the one before.
pub(super) struct Exporter<'a> {
    plan: &'a Plan,
    files: &'a ReportFiles,
    seed: u64,
    /// The entries that the previous version has added to files which other commands may share.
    json_draft: String,
    markdown_draft: String,
}

impl<'a> Exporter<'a> {
    /// Empties the JSON file, which holds only the results of this command.
    pub(super) fn new(plan: &'a Plan, files: &'a ReportFiles, seed: u64) -> Self {
        json_lines::clear(files.json.json_file.as_deref());
        Self { plan, files, seed, json_draft: String::new(), markdown_draft: String::new() }
    }

    /// Writes the `runs` to the requested paths that are among the `destinations`. Returns an error message for each
    /// path that cannot be written.
    pub(super) fn write(&mut self, runs: &[ChallengeRun], destinations: Destinations) -> Vec<String> {
        let Self { plan, files, seed, .. } = *self;
        let json_file = destinations.select(files.json.json_file.as_deref());
        let markdown_file = destinations.select(files.markdown_file.as_deref());

        let mut errors = Vec::new();
        errors.extend(json_lines::replace(json_file, &mut self.json_draft, || to_json_lines(plan, runs)));
        errors.extend(markdown::replace(markdown_file, &mut self.markdown_draft, || markdown_section(plan, runs)));
        if let Some(junit_file) = destinations.select(files.junit.as_deref()) {
            let suites: Vec<_> = plan.by_submission(runs).map(|(owner, row)| junit_suite(owner, row, seed)).collect();
            errors.extend(junit::write(&suites, Some(junit_file)));
        }
        errors
    }
}

/// Formats each run as a line of JSON.
pub(super) fn to_json_lines(plan: &Plan, runs: &[ChallengeRun]) -> String {
    let mut lines = Vec::new();
    for (submission, row) in plan.by_submission(runs) {
        let name = if plan.is_class() { Some(submission.name.as_str()) } else { None };
        lines.extend(row.iter().map(|run| run.to_json(name)));
    }
    lines.join("\n")
}

/// Formats the table for a job summary.
fn markdown_section(plan: &Plan, runs: &[ChallengeRun]) -> String {
    let table = ResultsTable::new(plan, TableFormat::Markdown, Screen::Redirected);
    format!("### gloomers challenges\n\n{}\n", table.whole(runs))
}

fn junit_suite(submission: &Submission, runs: &[ChallengeRun], seed: u64) -> Suite {
    Suite {
        name: submission.name.clone(),
        seed: Some(seed),
        seconds: None,
        cases: runs.iter().cloned().map(ChallengeRun::into_case).collect(),
        output: runs.iter().flat_map(ChallengeRun::warning_lines).collect(),
    }
}
