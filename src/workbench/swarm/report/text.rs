//! Formats the report of a swarm for a terminal and as Markdown.

use std::fmt::{self, Write as _};

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::words::counted;

use super::{Measured, SwarmReport};
use crate::report::markdown;
use crate::swarm::groups::{self, KindGroup, Standing};
use crate::swarm::rows::{markdown_paragraph, write_command, write_row};
use crate::swarm::seeds::UNLIMITED;
use crate::swarm::undecided::UndecidedCase;

/// The `expect` message for writes to a string.
const INFALLIBLE: &str = "writing to a String cannot fail";

/// The maximum number of undecided tests of the corpus that are printed.
const MAX_PRINTED: usize = 10;
/// The maximum number of rows in the table of kinds, which is about a screenful. JSON and `JUnit` have all kinds.
pub(super) const MAX_KINDS: usize = 40;

/// Writes an example of each kind that is printed in full, and the next steps if there is a new kind.
fn write_examples(f: &mut fmt::Formatter<'_>, groups: &[KindGroup<'_>]) -> fmt::Result {
    for group in groups::detailed(groups) {
        writeln!(f, "{group}")?;
    }
    if groups.iter().any(|group| group.standing == Standing::New) {
        writeln!(f, "A swarm does not save run folders. Run one of the commands above for a full report.")?;
        writeln!(
            f,
            "To see seed N, add --first-seed N --seeds 1, without --shard. To set a kind aside, add --known KIND.\n"
        )?;
    }
    Ok(())
}

/// Writes the valid tests that are worst by one `criterion`, each with its value and its command, if there are any.
fn write_ranking<T>(
    f: &mut fmt::Formatter<'_>,
    criterion: &str,
    tests: &[Measured<T>],
    format_value: fn(&T) -> String,
) -> fmt::Result {
    if !tests.is_empty() {
        writeln!(f, "valid tests with {criterion}")?;
    }
    for Measured { case, value } in tests {
        write_row(f, &format!("  seed {}", case.seed), format_value(value))?;
        write_command(f, &case.command)?;
    }
    Ok(())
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
        if let Some(case) = &self.undecided_case {
            text += &case.to_markdown();
        }
        text.extend(self.printed_corpus().map(UndecidedCase::to_markdown));
        if let Some(coverage) = &self.assertions {
            text += &coverage.to_markdown();
        }
        text
    }

    /// Formats the heading, the tested programs and the summary table.
    fn markdown_summary(&self) -> String {
        let Self { workload, operations, undecided, .. } = self;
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

        text.push_str("| seeds | operations | undecided | failures |\n|---|--:|--:|--:|\n");
        writeln!(text, "| {} | {operations} | {undecided} | {failures} |", self.describe_seeds()).expect(INFALLIBLE);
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
            notes.push(format!("--json and --junit have {}.", counted(groups.len() - MAX_KINDS, "more kind")));
        }
        notes.extend(self.notes(groups));
        notes
    }

    fn printed_corpus(&self) -> impl Iterator<Item = &UndecidedCase> {
        self.undecided_corpus.iter().take(MAX_PRINTED)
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
        self.shards > 1 && self.failures.windows(2).any(|pair| pair[0].case == pair[1].case)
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
    fn write_worst_tests(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_ranking(f, "the highest stable latency", &self.stalest, |ms| format!("{ms} ms"))?;
        write_ranking(f, "the most server messages per operation", &self.costliest, |count| format!("{count:.2}"))?;
        if !self.stalest.is_empty() || !self.costliest.is_empty() {
            writeln!(f)?;
        }
        Ok(())
    }

    /// Writes the rows that say what was tested, and how much.
    fn write_totals(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for program in &self.tested {
            write_row(f, "tested", one_line(program))?;
        }
        write_row(f, "workload", &self.workload)?;
        write_row(f, "seeds", self.describe_seeds())?;
        write_row(f, "operations", self.operations)?;
        if let Some(succeeded) = self.succeeded {
            write_row(f, "succeeded", succeeded)?;
        }
        Ok(())
    }

    /// Writes the number of failures, a row for each of the first kinds, and the notes.
    fn write_failure_table(&self, f: &mut fmt::Formatter<'_>, groups: &[KindGroup<'_>]) -> fmt::Result {
        write_row(f, "failures", format_args!("{}{}", self.failures.len(), self.known_clause()))?;
        for group in groups.iter().take(MAX_KINDS) {
            write_row(f, &format!("  {}", group.size()), group.summary())?;
        }
        for note in self.notes_below_table(groups) {
            write_row(f, "  note", note)?;
        }
        Ok(())
    }

    /// Writes the rows on everything that the swarm left undecided, did not reach or cannot replay.
    fn write_caveats(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.undecided > 0 {
            write_row(f, "undecided", self.undecided)?;
        }
        if let Some(case) = &self.undecided_case {
            case.write(f)?;
        }

        if !self.undecided_corpus.is_empty() {
            write_row(f, "corpus", format_args!("{} had no verdict", counted(self.undecided_corpus.len(), "test")))?;
        }
        for case in self.printed_corpus() {
            case.write(f)?;
        }

        if let Some(coverage) = &self.assertions {
            write!(f, "{coverage}")?;
        }
        if self.inexact > 0 {
            let reason = "depended on the real clock and may not replay exactly";
            write_row(f, "not exact", format_args!("{} {reason}", counted(self.inexact, "test")))?;
        }

        if let Some(reason) = self.why_incomplete() {
            write_row(f, "incomplete", reason)?;
        }
        if let Some(reason) = self.why_untested() {
            write_row(f, "no verdict", reason)?;
        }
        Ok(())
    }
}

/// Formats the report that `gloomers swarm` prints: an example of each kind of failure, then the figures.
impl fmt::Display for SwarmReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = self.groups();
        write_examples(f, &groups)?;
        self.write_worst_tests(f)?;
        self.write_totals(f)?;
        self.write_caveats(f)?;
        self.write_failure_table(f, &groups)
    }
}
