//! Formats the table of results, one whole row at a time, and the text below it.

use gossip_gloomers_checker::words::{list, singular_or_plural};

use super::plan::{Plan, Submission};
use super::programs::{NAMING_HINT, Programs};
use super::run::{ChallengeRun, NotRun};
use crate::cli::output::wrap_message;
use crate::report::challenges::{ClassTable, Table, TableFormat};
use crate::report::screen::Screen;

/// A table with a row for each challenge, or for each submission of a class.
pub(super) struct ResultsTable<'a> {
    plan: &'a Plan,
    format: TableFormat,
    screen: Screen,
    /// The layout of a class's table, or `None` if there is one submission.
    class: Option<ClassTable>,
}

impl<'a> ResultsTable<'a> {
    pub(super) fn new(plan: &'a Plan, format: TableFormat, screen: Screen) -> Self {
        let names = plan.submissions.iter().map(|submission| &*submission.name);
        let class = if plan.is_class() { Some(ClassTable::new(format, names, &plan.challenges)) } else { None };
        Self { plan, format, screen, class }
    }

    pub(super) fn header(&self) -> String {
        match &self.class {
            Some(class) => class.header(),
            None => Table(self.format).header(),
        }
    }

    /// Returns the row that the run at `index` completes, or `None` if that row needs further runs.
    pub(super) fn row_ending_at(&self, runs: &[ChallengeRun], index: usize) -> Option<String> {
        let Some(class) = &self.class else {
            let run = &runs[index];
            return Some(Table(self.format).row(&run.challenge, &run.command, run.result_or_grade()));
        };

        let (submission, row) = self.plan.by_submission(&runs[..=index]).last().expect("there is a run");
        if row.len() < self.plan.challenges.len() {
            return None;
        }
        let cells: String = row.iter().map(|run| class.cell(&run.challenge, run.result_or_grade())).collect();
        let met = row.iter().filter(|run| run.is_met()).count();
        let graded = row.iter().filter(|run| !run.is_skipped()).count();
        Some(class.name(&submission.name) + &cells + &class.end(met, graded))
    }

    /// Returns the text below the table.
    pub(super) fn footer(&self, runs: &[ChallengeRun]) -> String {
        if self.plan.is_class() { self.class_footer(runs) } else { self.single_footer(runs) }
    }

    /// Returns the notes on the runs of a single submission, its total, and its unused files.
    fn single_footer(&self, runs: &[ChallengeRun]) -> String {
        let mut notes = Vec::new();
        for run in runs {
            notes.extend(failure_notes(run, self.format));
            notes.extend(run.warning_lines());
        }

        let mut text = self.paragraph(&notes);
        if self.format == TableFormat::Text {
            text.extend(["\n", &total_line(runs), "\n"]);
        }
        if let Some(unused) = self.plan.submissions[0].programs.as_ref().and_then(Programs::describe_unused) {
            text += &self.paragraph(&[unused, NAMING_HINT.to_owned()]);
        }
        text
    }

    /// Returns a paragraph for each submission that has a problem, and then the rule for names if a program is missing.
    fn class_footer(&self, runs: &[ChallengeRun]) -> String {
        let mut text = String::new();
        for (submission, row) in self.plan.by_submission(runs) {
            text += &self.paragraph(&class_entry(submission, row));
        }
        if runs.iter().any(|run| run.lacks_program() && run.reason().is_some()) {
            text += &self.paragraph(&[NAMING_HINT.to_owned()]);
        }
        text
    }

    /// Returns the header, all rows and the footer.
    pub(super) fn whole(&self, runs: &[ChallengeRun]) -> String {
        let rows: String = (0..runs.len()).filter_map(|index| self.row_ending_at(runs, index)).collect();
        self.header() + &rows + &self.footer(runs)
    }

    /// Formats a paragraph below the table, unless `lines` is empty. Indented lines, such as commands, are not wrapped.
    pub(super) fn paragraph(&self, lines: &[String]) -> String {
        let mut text = String::new();
        if !lines.is_empty() {
            text.push('\n');
        }
        for line in lines {
            let note = self.format.note(line);
            match self.format {
                TableFormat::Text => text += &wrap_message(self.screen, &note),
                TableFormat::Markdown => text += &note,
            }
            text.push('\n');
        }
        text
    }
}

/// Returns the lines that say why a challenge was not met, and how to reproduce that or where its run is.
fn failure_notes(run: &ChallengeRun, format: TableFormat) -> Vec<String> {
    let ChallengeRun { challenge, result, replay, .. } = run;
    let Some(reason) = run.reason() else { return Vec::new() };
    match result {
        Err(NotRun::Failed(_)) => {
            let mut lines = vec![format!("{} did not finish: {reason}", challenge.name)];
            lines.extend(folder_line(run));
            lines
        }
        // The Markdown table already contains the command that reproduces the failure.
        Ok(_) if format == TableFormat::Text => vec![format!("{} {reason}", challenge.name), format!("  {replay}")],
        Ok(_) | Err(NotRun::NoProgram(_) | NotRun::Interrupted) => Vec::new(),
    }
}

/// Returns the lines on the problems of one submission of a class: each reason and each warning, with the folder of its
/// run. A problem that several challenges have appears once, with the folder of the first.
fn class_entry(submission: &Submission, row: &[ChallengeRun]) -> Vec<String> {
    let mut problems: Vec<(String, Vec<&ChallengeRun>)> = Vec::new();
    for run in row {
        let warnings = run.warnings().iter().map(|warning| format!("warning: {warning}"));
        for text in run.reason().into_iter().chain(warnings) {
            match problems.iter_mut().find(|(known, _)| *known == text) {
                Some((_, runs)) => runs.push(run),
                None => problems.push((text, vec![run])),
            }
        }
    }

    let mut lines = Vec::new();
    for (index, (text, runs)) in problems.iter().enumerate() {
        let noun = singular_or_plural(runs.len(), "challenge", "challenges");
        let challenges = list(runs.iter().map(|run| run.challenge.id()));
        lines.push(format!("{}, {noun} {challenges}: {text}", submission.name));

        let next_has_same_folder = problems.get(index + 1).is_some_and(|(_, next)| next[0].folder == runs[0].folder);
        if !next_has_same_folder {
            lines.extend(folder_line(runs[0]));
        }
    }
    lines
}

/// Returns the line that names a run's folder. It is indented, so that it is never wrapped.
fn folder_line(run: &ChallengeRun) -> Option<String> {
    run.folder.as_ref().map(|folder| format!("    See {}", folder.display()))
}

/// Returns a line such as `3 of 19 met, 15 without a program`.
fn total_line(runs: &[ChallengeRun]) -> String {
    let met = runs.iter().filter(|run| run.is_met()).count();
    let missing = runs.iter().filter(|run| run.lacks_program()).count();
    let skipped = runs.iter().filter(|run| run.is_skipped()).count();

    let mut parts = vec![format!("{met} of {} met", runs.len())];
    if missing > 0 {
        parts.push(format!("{missing} without a program"));
    }
    if skipped > 0 {
        parts.push(format!("{skipped} skipped"));
    }
    parts.join(", ")
}
