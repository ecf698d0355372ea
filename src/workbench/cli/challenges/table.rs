//! Formats the table of results, one whole row at a time, and the text below it.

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

    /// Returns the text below the table: the notes on the runs, the total of a single submission, and the unused files.
    pub(super) fn footer(&self, runs: &[ChallengeRun]) -> String {
        let mut notes = Vec::new();
        for (submission, row) in self.plan.by_submission(runs) {
            for run in row {
                if self.plan.is_class() {
                    notes.extend(class_notes(submission, run));
                } else {
                    notes.extend(failure_notes(run, self.format));
                    notes.extend(run.warning_lines());
                }
            }
        }

        let mut text = self.paragraph(&notes);
        if !self.plan.is_class() && self.format == TableFormat::Text {
            text.extend(["\n", &total_line(runs), "\n"]);
        }
        for submission in &self.plan.submissions {
            if let Some(unused) = submission.programs.as_ref().and_then(Programs::describe_unused) {
                text += &self.paragraph(&[unused, NAMING_HINT.to_owned()]);
            }
        }
        text
    }

    /// Returns the header, all rows and the footer.
    pub(super) fn whole(&self, runs: &[ChallengeRun]) -> String {
        let rows: String = (0..runs.len()).filter_map(|index| self.row_ending_at(runs, index)).collect();
        self.header() + &rows + &self.footer(runs)
    }

    /// Formats a paragraph below the table, unless `lines` is empty. Indented lines are commands and are not wrapped.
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

/// Returns the lines that say why a challenge was not met, and how to reproduce that.
fn failure_notes(run: &ChallengeRun, format: TableFormat) -> Vec<String> {
    let ChallengeRun { challenge, result, replay, .. } = run;
    match result {
        Err(NotRun::Failed(why)) => vec![format!("{} did not finish: {why}", challenge.name)],
        // The Markdown table already contains the command that reproduces the failure.
        Ok(result) if !run.is_met() && format == TableFormat::Text => {
            vec![format!("{} {}", challenge.name, result.against(challenge)), format!("  {replay}")]
        }
        Ok(_) | Err(NotRun::NoProgram | NotRun::Interrupted) => Vec::new(),
    }
}

/// Returns the notes on one cell of a class table: the reason why the run did not finish, or else its warnings.
fn class_notes(submission: &Submission, run: &ChallengeRun) -> Vec<String> {
    if let Err(NotRun::Failed(why)) = &run.result {
        return vec![format!("{}: {} did not finish: {why}", submission.name, run.challenge.name)];
    }
    run.warning_lines().map(|line| format!("{}: {line}", submission.name)).collect()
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
