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

        if let Some(reason) = self.untested() {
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
        if let Some(missing) = self.incomplete() {
            write!(text, ", incomplete: {missing}").expect(INFALLIBLE);
        }
        text.push_str("\n\n");

        for program in &self.tested {
            writeln!(text, "Tested: {}\n", markdown::escape(program)).expect(INFALLIBLE);
        }

        text.push_str("| seeds | operations | undecided | failures |\n|---|--:|--:|--:|\n");
        writeln!(text, "| {} | {operations} | {undecided} | {failures} |", self.seeds()).expect(INFALLIBLE);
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
    pub(super) fn seeds(&self) -> String {
        let text = format!("{} (range {}{})", self.tests, self.seed_range(), self.shard_clause());
        // In earlier releases, shards could overlap if they shared a corpus. The failures are sorted by seed, so a
        // repeated test shows as two equal neighbors.
        let has_overlap = self.shards > 1 && self.failures.windows(2).any(|pair| pair[0].case == pair[1].case);
        if has_overlap {
            format!("{text}; the shards repeated some seeds, and may have skipped others")
        } else if let Some(skipped) = self.seeds_not_run() {
            format!("{text}; {skipped} of the range did not run")
        } else {
            text
        }
    }

    fn seed_range(&self) -> String {
        let first = self.first_seed;
        if self.seeds >= UNLIMITED {
            return format!("{first} and up");
        }
        let last = first.wrapping_add(self.seeds).wrapping_sub(1);
        format!("{first} to {last}")
    }

    /// Says which shards the report covers. The clause is empty if the swarm is not split.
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
        // Earlier releases did not count the skipped seeds, but with all shards the number of tests reveals them.
        let has_all_shards = self.reported_shards().count() as u64 == self.shards;
        let shortfall = self.seeds.saturating_sub(self.tests as u64);
        if has_all_shards && self.seeds < UNLIMITED && shortfall > 0 {
            Some(shortfall.max(self.skipped_seeds.unwrap_or(0)))
        } else {
            self.skipped_seeds
        }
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
        write_row(f, "seeds", self.seeds())?;
        write_row(f, "operations", self.operations)?;
        if let Some(succeeded) = self.succeeded {
            write_row(f, "succeeded", succeeded)?;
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

        if let Some(missing) = self.incomplete() {
            write_row(f, "incomplete", missing)?;
        }
        if let Some(reason) = self.untested() {
            write_row(f, "no verdict", reason)?;
        }
        Ok(())
    }
}

/// Formats the report that `gloomers swarm` prints: an example of each kind of failure, then the figures.
impl fmt::Display for SwarmReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = self.groups();
        for group in groups::detailed(&groups) {
            writeln!(f, "{group}")?;
        }
        if groups.iter().any(|group| group.standing == Standing::New) {
            writeln!(f, "A swarm does not save run folders. Run one of the commands above for a full report.")?;
            writeln!(
                f,
                "To see seed N, add --first-seed N --seeds 1, without --shard. To set a kind aside, add --known KIND.\n"
            )?;
        }

        self.write_worst_tests(f)?;
        self.write_totals(f)?;
        self.write_caveats(f)?;

        write_row(f, "failures", format_args!("{}{}", self.failures.len(), self.known_clause()))?;
        for group in groups.iter().take(MAX_KINDS) {
            write_row(f, &format!("  {}", group.size()), group.summary())?;
        }
        for note in self.notes_below_table(&groups) {
            write_row(f, "  note", note)?;
        }
        Ok(())
    }
}
