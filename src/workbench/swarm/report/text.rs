//! Formats the report of a swarm for a terminal and as Markdown.

use std::fmt::{self, Write as _};

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::words::counted;
use gossip_gloomers_runtime::time::Duration;

use super::{Measured, SwarmReport};
use crate::report::challenges::Challenge;
use crate::report::markdown;
use crate::report::print::MAX_LAST_ROWS;
use crate::report::screen::Screen;
use crate::swarm::groups::{self, KindGroup, Standing};
use crate::swarm::rows::{Rows, markdown_paragraph};
use crate::swarm::seeds::UNLIMITED;
use crate::swarm::unknown::UnknownCase;

/// The `expect` message for writes to a string.
const INFALLIBLE: &str = "writing to a String cannot fail";

/// The maximum number of corpus tests with an unknown verdict that are printed.
const MAX_PRINTED: usize = 10;
/// The maximum number of rows in the table of kinds, which is about a screenful. JSON and `JUnit` have all kinds.
pub(super) const MAX_KINDS: usize = 40;

/// Writes an example of each kind that is printed in full, and the next steps if there is a new kind.
fn write_examples(rows: &mut Rows, groups: &[KindGroup<'_>]) {
    for group in groups::detailed(groups) {
        group.write(rows);
        rows.add_line("");
    }
    if groups.iter().any(|group| group.standing == Standing::New) {
        rows.add_line("A swarm does not save run folders. Run one of the commands above for a full report.");
        rows.add_line(
            "To see seed N, add --first-seed N --seeds 1, without --shard. To set a kind aside, add --known KIND.",
        );
        rows.add_line("");
    }
}

/// Writes the valid test that is worst by one `criterion`, with its value and its command, if there is one.
fn write_worst<T>(rows: &mut Rows, criterion: &str, ranking: &[Measured<T>], format_value: fn(&T) -> String) {
    if let Some(Measured { case, value }) = ranking.first() {
        rows.add_line(&format!("the valid test with {criterion}"));
        rows.add(&format!("  seed {}", case.seed), format_value(value));
        rows.add_command(&case.command);
    }
}

/// Writes a row for each of the first kinds.
fn write_kinds(rows: &mut Rows, groups: &[KindGroup<'_>]) {
    for group in groups.iter().take(MAX_KINDS) {
        rows.add(&format!("  {}", group.size()), group.summary());
    }
}

fn write_duration(rows: &mut Rows, took: Option<Duration>) {
    if let Some(took) = took {
        rows.add("took", format_args!("{:.1} s", took.as_secs_f64()));
    }
}

impl SwarmReport {
    /// Formats the report as Markdown: a summary table, a table of the kinds of failure, and an example of each.
    #[must_use]
    pub fn to_markdown(&self) -> String {
        let groups = self.groups();
        let mut text = self.markdown_summary();
        if !groups.is_empty() {
            text.push_str("\n| kind | tests | seeds |\n|---|--:|---|\n");
            text.extend(groups.iter().take(MAX_KINDS).map(KindGroup::to_markdown_row));
        }

        if let Some(reason) = self.why_untested() {
            text += &markdown_paragraph(&reason);
        }
        for note in self.notes_below_table(&groups) {
            text += &markdown_paragraph(&note);
        }

        text.extend(groups::detailed(&groups).map(KindGroup::to_markdown));
        if let Some(case) = &self.unknown_case {
            text += &case.to_markdown();
        }
        text.extend(self.printed_corpus().map(UnknownCase::to_markdown));
        if let Some(coverage) = &self.assertions {
            text += &coverage.to_markdown();
        }
        text
    }

    /// Formats the heading, the tested programs and the summary table.
    fn markdown_summary(&self) -> String {
        let Self { workload, operations, unknown, .. } = self;
        let tests = counted(self.tests, "test");
        let failures = self.failures.len();
        let mut text = format!("### gloomers swarm: {workload}, {tests}, {failures} failed{}", self.known_clause());
        if let Some(reason) = self.why_incomplete() {
            write!(text, ", incomplete: {reason}").expect(INFALLIBLE);
        }
        text.push_str("\n\n");

        for program in &self.tested {
            writeln!(text, "Tested: {}\n", markdown::escape(program)).expect(INFALLIBLE);
        }

        text.push_str("| seeds | operations | unknown | failures |\n|---|--:|--:|--:|\n");
        writeln!(text, "| {} | {operations} | {unknown} | {failures} |", self.describe_seeds()).expect(INFALLIBLE);
        text
    }

    /// Says how many of the failed tests have only known kinds. The clause is empty if there are none.
    fn known_clause(&self) -> String {
        match self.failures.iter().filter(|failed| failed.is_known(&self.known)).count() {
            0 => String::new(),
            known => format!(" ({known} known)"),
        }
    }

    /// Returns the report's notes, after one on the kinds that do not fit into the table.
    fn notes_below_table(&self, groups: &[KindGroup<'_>]) -> Vec<String> {
        let mut notes = Vec::new();
        if groups.len() > MAX_KINDS {
            notes.push(format!("--json-file and --junit have {}.", counted(groups.len() - MAX_KINDS, "more kind")));
        }
        notes.extend(self.notes(groups));
        notes
    }

    fn printed_corpus(&self) -> impl Iterator<Item = &UnknownCase> {
        self.unknown_corpus.iter().take(MAX_PRINTED)
    }

    /// Describes the seeds that were run: their count, their range, the shards, and any gaps.
    pub(super) fn describe_seeds(&self) -> String {
        let text = format!("{} (range {}{})", self.tests, self.seed_range(), self.shard_clause());
        if self.have_shards_overlapped() {
            format!("{text}; the shards repeated some seeds, and may have skipped others")
        } else if let Some(skipped) = self.seeds_not_run() {
            format!("{text}; {skipped} of the range did not run")
        } else {
            text
        }
    }

    /// Returns whether two shards report the same failed test, as those of earlier releases could with a shared corpus.
    fn have_shards_overlapped(&self) -> bool {
        // The failures are sorted by seed, so a repeated test shows as two equal neighbors.
        self.shards > 1 && self.failures.array_windows().any(|[one, next]| one.case == next.case)
    }

    fn seed_range(&self) -> String {
        let first = self.first_seed;
        if self.seeds >= UNLIMITED {
            return format!("{first} and up");
        }
        let last = first.wrapping_add(self.seeds).wrapping_sub(1);
        format!("{first} to {last}")
    }

    /// Names the report's only shard, or else counts the completed ones. The clause is empty if the swarm is not split.
    fn shard_clause(&self) -> String {
        let total = self.shards;
        if total == 1 {
            return String::new();
        }
        match self.reported_shards().collect::<Vec<_>>().as_slice() {
            [number] => format!(", shard {number}/{total}"),
            _ => format!(", {} of {total} shards", self.done_shards.len()),
        }
    }

    /// Returns how many seeds of the range are known not to have run, if any.
    fn seeds_not_run(&self) -> Option<u64> {
        // Shards of earlier releases did not count their skipped seeds, so the count alone may be too low.
        self.skipped_seeds.max(self.shortfall_of_tests())
    }

    /// Returns how many fewer tests ran than the range has seeds, if any. That is known only for a report on all
    /// shards of a limited range.
    fn shortfall_of_tests(&self) -> Option<u64> {
        let has_all_shards = self.reported_shards().count() as u64 == self.shards;
        if !has_all_shards || self.seeds >= UNLIMITED {
            return None;
        }
        let tests = self.tests as u64;
        if tests < self.seeds { Some(self.seeds - tests) } else { None }
    }

    /// Writes the valid tests with the worst performance, and a blank line if there are any.
    fn write_worst_tests(&self, rows: &mut Rows) {
        write_worst(rows, "the highest stable latency", &self.stalest, |ms| format!("{ms} ms"));
        write_worst(rows, "the most server messages per operation", &self.costliest, |count| format!("{count:.2}"));
        if !self.stalest.is_empty() || !self.costliest.is_empty() {
            rows.add_line("");
        }
    }

    /// Writes the rows that say what was tested, and how much.
    fn write_totals(&self, rows: &mut Rows) {
        for program in &self.tested {
            rows.add("tested", one_line(program));
        }
        rows.add("workload", &self.workload);
        rows.add("seeds", self.describe_seeds());
        rows.add("operations", self.operations);
        if let Some(succeeded) = self.succeeded {
            rows.add("succeeded", succeeded);
        }
    }

    fn write_failure_count(&self, rows: &mut Rows) {
        rows.add("failures", format_args!("{}{}", self.failures.len(), self.known_clause()));
    }

    fn write_notes(&self, rows: &mut Rows, groups: &[KindGroup<'_>]) {
        for note in self.notes_below_table(groups) {
            rows.add("  note", note);
        }
    }

    /// Writes the rows on everything that the swarm left unknown, did not reach or cannot replay.
    fn write_caveats(&self, rows: &mut Rows) {
        if self.unknown > 0 {
            rows.add("unknown", self.unknown);
        }
        if let Some(case) = &self.unknown_case {
            case.write(rows);
        }

        if !self.unknown_corpus.is_empty() {
            rows.add("corpus", format_args!("{} had no verdict", counted(self.unknown_corpus.len(), "test")));
        }
        for case in self.printed_corpus() {
            case.write(rows);
        }

        if let Some(coverage) = &self.assertions {
            coverage.write(rows);
        }
        if self.inexact > 0 {
            let reason = "depended on the real clock and may not replay exactly";
            rows.add("not exact", format_args!("{} {reason}", counted(self.inexact, "test")));
        }

        if let Some(reason) = self.why_incomplete() {
            rows.add("incomplete", reason);
        }
        if let Some(reason) = self.why_untested() {
            rows.add("no verdict", reason);
        }
    }

    /// Formats the report that `gloomers swarm` prints: an example of each kind of failure, the figures, and then the
    /// first new finding or what has passed. `took` is the duration of the swarm, if it has just run.
    #[must_use]
    pub fn to_text(&self, screen: Screen, took: Option<Duration>) -> String {
        let groups = self.groups();
        let mut rows = Rows::new(screen);
        write_examples(&mut rows, &groups);
        if groups.first().is_some_and(|group| group.standing == Standing::New) {
            return rows.text + &self.ending_of_failure(&groups, screen, took);
        }

        if groups.is_empty() && self.challenge().is_none() {
            self.write_worst_tests(&mut rows);
        }
        self.write_figures(&mut rows, &groups, took);
        if self.verdict() == Verdict::True {
            rows.add_line(&self.describe_pass());
        }
        rows.text
    }

    fn write_figures(&self, rows: &mut Rows, groups: &[KindGroup<'_>], took: Option<Duration>) {
        self.write_totals(rows);
        self.write_caveats(rows);
        self.write_failure_count(rows);
        write_kinds(rows, groups);
        self.write_notes(rows, groups);
        write_duration(rows, took);
    }

    /// Formats the figures and the finding of the first kind. If they do not fit on one screen, the table of kinds, the
    /// notes and the caveats move above the totals.
    fn ending_of_failure(&self, groups: &[KindGroup<'_>], screen: Screen, took: Option<Duration>) -> String {
        // The end of piped output is often read with `tail`.
        let terminal = screen.or_small_terminal();
        let closing = groups[0].closing();

        let mut details = Rows::new(screen);
        let mut figures = Rows::new(screen);
        self.write_figures(&mut figures, groups, took);
        if terminal.rows(&figures.text) + closing.rows_of_gist(terminal) > MAX_LAST_ROWS {
            details.add("kinds", groups.len());
            write_kinds(&mut details, groups);
            self.write_notes(&mut details, groups);
            self.write_caveats(&mut details);

            figures = Rows::new(screen);
            self.write_totals(&mut figures);
            self.write_failure_count(&mut figures);
            write_duration(&mut figures, took);
        }

        let free_rows = MAX_LAST_ROWS.saturating_sub(terminal.rows(&figures.text));
        details.text + &figures.text + &closing.fitted(terminal, free_rows)
    }

    /// Returns the ID of the swarm's challenge, which follows the workload in the stored options.
    fn challenge(&self) -> Option<&str> {
        let (_workload, others) = self.options.split_once(' ')?;
        others.strip_prefix("--challenge ")?.split(' ').next()
    }

    /// Says which tests have passed, in a swarm without a new failure.
    fn describe_pass(&self) -> String {
        let subject = match self.challenge() {
            Some(id) => format!("{} of challenge {id}", counted(self.tests, "variant")),
            None => counted(self.tests, &format!("{} test", self.workload)),
        };
        // An unchecked failure is among the unknown verdicts too.
        let known_failures = self.failures.iter().filter(|failed| !failed.is_unchecked).count();
        let passed = self.tests.saturating_sub(self.unknown + known_failures);

        let mut sentence = format!("The nodes passed {passed} of {subject}");
        if Challenge::efficiency().any(|it| self.challenge() == Some(it.name)) {
            sentence += ", whose limits apply only under its full load";
        }
        if known_failures > 0 {
            sentence = format!("{sentence}, and had only known failures in {known_failures}");
        }
        sentence + "."
    }
}

impl fmt::Display for SwarmReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_text(Screen::Redirected, None))
    }
}
