//! The report of a swarm: its failures by kind, and the valid tests with the worst performance.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt::{self, Write as _};

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_checker::format::Version;
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::words::singular_or_plural;
use gossip_gloomers_diagnosis::words::counted;
use gossip_gloomers_simulator::judge::KnownKinds;
use gossip_gloomers_simulator::regression::RegressionTest;
use serde::{Deserialize, Serialize};

use super::case::CaseOutcome;
use super::checksum::build_checksum;
use super::coverage::Coverage;
use super::exposure::Exposure;
use super::failed::FailedCase;
use super::groups::{self, KindGroup, Standing};
use super::rows::{write_command, write_row};
use super::seeds::{SwarmCase, UNLIMITED};
use super::takeovers::Takeovers;
use super::undecided::UndecidedCase;
use super::{CaseSource, Seeds, Swarm};
use crate::report::cause::PLAN;
use crate::report::junit::{self, CaseResult, FailureDetails, Suite};
use crate::report::markdown;
use crate::report::regression::REGRESSION_TEST;

/// The `expect` message for writes to a string.
const INFALLIBLE: &str = "writing to a String cannot fail";

/// The maximum number of worst-performing tests that are kept for each metric.
const MAX_WORST: usize = 3;
/// The maximum number of undecided tests of the corpus that are printed.
const MAX_PRINTED: usize = 10;
/// The maximum number of rows in the table of kinds, which is about a screenful. JSON and `JUnit` have all kinds.
const MAX_KINDS: usize = 40;

/// A measurement and the test that produced it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Measured<T> {
    #[serde(flatten)]
    pub case: SwarmCase,
    pub value: T,
}

/// The results of a swarm, of one shard, or of several merged shards. `--json` stores this type.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SwarmReport {
    /// The version of the format. Version 2 added `exposure`, and changed the names of some kinds of failure.
    #[serde(default)]
    pub version: Version<2>,
    /// The program under test. Shards can have different paths to it, and reports from earlier releases name none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub tested: BTreeSet<String>,
    /// A checksum of the user's programs when the swarm started. Reports from earlier releases have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
    /// The workload's name.
    pub workload: String,
    /// The workload and the options that determine which test a seed generates.
    pub options: String,
    /// The first seed of the range.
    pub first_seed: u64,
    /// The number of seeds in the range, across all shards.
    pub seeds: u64,
    /// The total number of shards.
    pub shards: u64,
    /// The shards that ran to completion, in ascending order.
    pub done_shards: Vec<u64>,
    /// The shards that were interrupted, in ascending order.
    pub interrupted_shards: Vec<u64>,
    /// Whether this report comes from `swarm merge`, and is therefore expected to cover every shard.
    pub is_merged: bool,
    /// The number of tests that were run, including corpus seeds.
    pub tests: usize,
    /// The number of seeds of the range that this report's shards did not run, because they stopped early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_seeds: Option<u64>,
    /// The number of operations that clients invoked.
    pub operations: usize,
    /// The number of operations that succeeded. Absent in reports from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub succeeded: Option<usize>,
    /// The number of tests whose verdict is unknown.
    pub undecided: usize,
    /// One of those tests, unless all of them are from the corpus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undecided_case: Option<UndecidedCase>,
    /// The tests of the corpus that are undecided or did not run. They no longer guard against their bugs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undecided_corpus: Vec<UndecidedCase>,
    /// The faults that the generated tests have met.
    #[serde(default, skip_serializing_if = "Exposure::is_empty")]
    pub exposure: Exposure,
    /// The number of tests that depended on the real clock and may not replay exactly.
    pub inexact: usize,
    /// The failures, including the known ones, sorted by seed.
    pub failures: Vec<FailedCase>,
    /// The kinds of failure that do not fail the swarm.
    #[serde(default, skip_serializing_if = "KnownKinds::is_empty")]
    pub known: KnownKinds,
    /// A test for each new kind that no test of the corpus has shown, with the seed that found it.
    #[serde(skip)]
    pub entries: Vec<(u64, RegressionTest)>,
    /// The valid tests with the highest maximum stable latency, in milliseconds.
    pub stalest: Vec<Measured<i64>>,
    /// The valid tests with the most server-to-server messages per operation.
    pub costliest: Vec<Measured<f64>>,
    /// The number of tests that reached each assertion. Present only with `--assertions`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assertions: Option<Coverage>,
}

/// The reason why two shard reports cannot be merged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// Each field describes a swarm by its options, seeds and shard count.
    #[error("it belongs to a different swarm: expected {expected}, but found {found}")]
    DifferentSwarm { expected: String, found: String },
    #[error("shard {0} also appears in another file")]
    DuplicateShard(u64),
    #[error("it reports on another build of the program")]
    DifferentBuild,
}

impl SwarmReport {
    /// Returns the report of a swarm that has not run a test yet. Its shard counts as interrupted.
    pub fn at_start(swarm: &Swarm) -> Self {
        Self { build: build_checksum(&swarm.config(swarm.seeds.first)), ..Self::of(swarm, &[], false) }
    }

    /// Builds the report for `outcomes`.
    pub(super) fn of(swarm: &Swarm, outcomes: &[(CaseSource, CaseOutcome)], is_complete: bool) -> Self {
        let Seeds { first, count, shard, .. } = swarm.seeds;
        let (done_shards, interrupted_shards) =
            if is_complete { (vec![shard.number], vec![]) } else { (vec![], vec![shard.number]) };
        let is_in_range = |case: CaseSource| matches!(case, CaseSource::Seed(seed) if swarm.seeds.is_in_range(seed));
        let run = outcomes.iter().filter(|(case, _)| is_in_range(*case)).count() as u64;
        let corpus: Vec<_> = swarm.corpus_cases().collect();
        let generated = outcomes.iter().filter(|(case, _)| !corpus.contains(case));
        let failures: Vec<_> = outcomes.iter().filter_map(|(_, outcome)| outcome.failure.clone()).collect();
        let has_failed = failures.iter().any(|failed| !failed.is_known(&swarm.known));
        let undecided_entry = |entry: &CaseSource| {
            let (RegressionTest { config, .. }, replay) = swarm.test(*entry);
            let not_run = || UndecidedCase::new(&config, &replay, "the swarm ended before this test".to_owned());
            let outcome = outcomes.iter().find(|(case, _)| case == entry);
            outcome.map_or_else(|| (!has_failed).then(not_run), |(_, outcome)| outcome.undecided_case.clone())
        };
        let mut exposure = Exposure::default();
        generated.clone().for_each(|(_, outcome)| exposure.merge(outcome.exposure.clone()));
        exposure.takeovers = Takeovers::of(swarm.failover, generated.clone().map(|(_, outcome)| outcome.leaders));
        let named = swarm.faults.iter().flatten().filter(|_| generated.clone().next().is_some());
        exposure.named.extend(named.map(|fault| fault.name().to_owned()));
        let mut report = Self {
            version: Version,
            tested: BTreeSet::from([swarm.config(first).describe_nodes()]),
            build: None,
            workload: swarm.workload.name().to_owned(),
            options: swarm.options(),
            first_seed: first,
            seeds: count,
            shards: shard.total,
            done_shards,
            interrupted_shards,
            is_merged: false,
            tests: outcomes.len(),
            skipped_seeds: swarm.seeds.share_of_range().map(|share| share - run).filter(|skipped| *skipped > 0),
            operations: outcomes.iter().map(|(_, outcome)| outcome.operations).sum(),
            succeeded: Some(outcomes.iter().map(|(_, outcome)| outcome.succeeded).sum()),
            undecided: outcomes.iter().filter(|(_, outcome)| outcome.undecided_case.is_some()).count(),
            undecided_case: UndecidedCase::first(generated.filter_map(|(_, it)| it.undecided_case.clone())),
            undecided_corpus: corpus.iter().filter_map(undecided_entry).collect(),
            exposure,
            inexact: outcomes.iter().filter(|(_, outcome)| outcome.is_inexact).count(),
            failures,
            known: swarm.known.clone(),
            entries: Vec::new(),
            stalest: Vec::new(),
            costliest: Vec::new(),
            assertions: None,
        };
        for (case, outcome) in outcomes.iter().filter(|(_, outcome)| outcome.failure.is_none()) {
            let (config, replay) = swarm.deciding_run(*case, outcome);
            if replay.shared_plan(&config).is_some() {
                continue;
            }
            let case = SwarmCase::of(&config, &replay);
            report.stalest.extend(outcome.staleness_ms.map(|value| Measured { case: case.clone(), value }));
            let messages = outcome.messages.filter(|messages| *messages > 0.0);
            report.costliest.extend(messages.map(|value| Measured { case, value }));
        }
        report.order();
        report
    }

    /// Returns the name and the text of each file that a command of this report refers to.
    pub fn files(&self) -> impl Iterator<Item = (&str, &str)> {
        let all_shrunk = || self.failures.iter().flat_map(FailedCase::all_shrunk);
        let shrunk = all_shrunk().filter_map(|shrunk| shrunk.plan.as_deref());
        let undecided = self.undecided_corpus.iter().filter_map(|case| case.plan.as_deref());
        let plans = shrunk.chain(undecided).chain(self.failures.iter().filter_map(|failed| failed.plan.as_deref()));
        let tests = all_shrunk().filter_map(|shrunk| shrunk.regression.as_ref()?.text.as_deref());
        plans.map(|plan| (PLAN, plan)).chain(tests.map(|test| (REGRESSION_TEST, test)))
    }

    /// Sorts all lists and keeps only the worst of the valid tests.
    fn order(&mut self) {
        self.done_shards.sort_unstable();
        self.interrupted_shards.sort_unstable();
        self.failures.sort_by_key(|failed| failed.case.seed);
        self.undecided_corpus.sort_by_key(|entry| entry.case.seed);
        self.stalest.sort_by_key(|stale| (Reverse(stale.value), stale.case.seed));
        self.costliest.sort_by(|a, b| b.value.total_cmp(&a.value).then(a.case.seed.cmp(&b.case.seed)));
        self.stalest.truncate(MAX_WORST);
        self.costliest.truncate(MAX_WORST);
    }

    /// Adds the results of another shard of the same swarm.
    ///
    /// # Errors
    /// Fails if `other` belongs to a different swarm or build, or if this report already contains one of its shards.
    pub fn merge(&mut self, other: Self) -> Result<(), MergeError> {
        let swarm = |report: &Self| {
            let Self { options, first_seed, seeds, shards, .. } = report;
            format!("\"{options}\" ({seeds} seeds from {first_seed}, {shards} shards)")
        };
        let (expected, found) = (swarm(self), swarm(&other));
        if expected != found {
            return Err(MergeError::DifferentSwarm { expected, found });
        }
        let ours: Vec<_> = self.shards().collect();
        if let Some(duplicate) = other.shards().find(|shard| ours.contains(shard)) {
            return Err(MergeError::DuplicateShard(duplicate));
        }
        match (&self.build, other.build) {
            (Some(ours), Some(theirs)) if *ours != theirs => return Err(MergeError::DifferentBuild),
            (Some(_), _) => {}
            (None, theirs) => self.build = theirs,
        }
        self.tested.extend(other.tested);
        self.done_shards.extend(other.done_shards);
        self.interrupted_shards.extend(other.interrupted_shards);
        self.tests += other.tests;
        self.skipped_seeds = self.skipped_seeds.into_iter().chain(other.skipped_seeds).reduce(u64::saturating_add);
        self.operations += other.operations;
        self.succeeded = self.succeeded.zip(other.succeeded).map(|(ours, theirs)| ours + theirs);
        self.undecided += other.undecided;
        let undecided = self.undecided_case.take().into_iter().chain(other.undecided_case);
        self.undecided_case = UndecidedCase::first(undecided);
        self.undecided_corpus.extend(other.undecided_corpus);
        self.exposure.merge(other.exposure);
        self.inexact += other.inexact;
        self.failures.extend(other.failures);
        self.known.0.extend(other.known.0);
        self.stalest.extend(other.stalest);
        self.costliest.extend(other.costliest);
        if let Some(coverage) = other.assertions {
            self.assertions.get_or_insert_default().merge(coverage);
        }
        self.order();
        Ok(())
    }

    /// Returns the shards that this report has results for.
    fn shards(&self) -> impl Iterator<Item = u64> {
        self.done_shards.iter().chain(&self.interrupted_shards).copied()
    }

    /// Returns the shards that were interrupted or are missing.
    fn incomplete_shards(&self) -> Vec<u64> {
        let all = if self.is_merged { (1..=self.shards).collect() } else { self.interrupted_shards.clone() };
        all.into_iter().filter(|shard| !self.done_shards.contains(shard)).collect()
    }

    /// Returns the overall verdict, which is the worst result among the cases of the [suite](Self::to_suite).
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        self.to_suite().verdict()
    }

    /// Formats the report as Markdown: a summary table, a table of the kinds of failure, and an example of each.
    #[must_use]
    pub fn to_markdown(&self) -> String {
        let Self { workload, tests, failures, .. } = self;
        let tests = counted(*tests, "test");
        let mut text = format!("### gloomers swarm: {workload}, {tests}, {} failed", failures.len());
        text.extend(self.known_clause());
        text.extend(self.incomplete().map(|what| format!(", incomplete: {what}")));
        text.push_str("\n\n");
        for program in &self.tested {
            writeln!(text, "Tested: {}\n", markdown::escape(program)).expect(INFALLIBLE);
        }
        text.push_str("| seeds | operations | undecided | failures |\n|---|--:|--:|--:|\n");
        let (seeds, operations, undecided) = (self.seeds(), self.operations, self.undecided);
        writeln!(text, "| {seeds} | {operations} | {undecided} | {} |", failures.len()).expect(INFALLIBLE);
        let groups = self.groups();
        if !groups.is_empty() {
            text.push_str("\n| kind | tests | seeds |\n|---|--:|---|\n");
        }
        text.extend(groups.iter().take(MAX_KINDS).map(KindGroup::to_markdown_row));
        let notes = self.untested().into_iter().chain(unlisted(&groups)).chain(self.notes(&groups));
        text.extend(notes.map(|note| format!("\n{}\n", markdown::escape(&note))));
        text.extend(groups::detailed(&groups).map(KindGroup::to_markdown));
        text.extend(self.undecided_case.iter().chain(self.printed_corpus()).map(UndecidedCase::to_markdown));
        text.extend(self.assertions.iter().map(Coverage::to_markdown));
        text
    }

    /// Converts the report to a test suite with one test case per kind of failure. The other seeds are grouped by
    /// verdict. Undecided seeds are an error only if they are the majority, or if the user's own checks are broken.
    #[must_use]
    pub fn to_suite(&self) -> Suite {
        let groups = self.groups();
        let failed = groups.iter().map(KindGroup::to_junit);
        let case = |name: String, result| junit::Case { name, result };
        let details = |message: String| FailureDetails { text: message.clone(), message };
        let undecided = (self.undecided > 0).then(|| {
            let first = self.undecided_case.as_ref().or(self.undecided_corpus.first());
            let why = first.map_or_else(|| details("the verdict is unknown".to_owned()), UndecidedCase::details);
            let is_error = self.undecided > self.tests / 2 || first.is_some_and(|first| first.is_broken);
            let result = if is_error { CaseResult::Undecided(why) } else { CaseResult::Skipped(why.message) };
            case(format!("undecided seeds ({})", self.undecided), result)
        });
        let corpus = self.undecided_corpus.iter();
        let corpus =
            corpus.map(|it| case(format!("corpus seed {}", it.case.seed), CaseResult::Undecided(it.details())));
        let incomplete = self.incomplete().map(|what| details(format!("incomplete: {what}")));
        let incomplete = incomplete.map(|why| case("all seeds".to_owned(), CaseResult::Undecided(why)));
        let untested = self.untested().map(|why| case("faults".to_owned(), CaseResult::Undecided(details(why))));
        let checked_failures = self.failures.iter().filter(|failed| !failed.is_unchecked).count();
        let valid = self.tests.saturating_sub(checked_failures + self.undecided);
        let valid = case(format!("valid seeds ({valid})"), CaseResult::Passed);
        let mut output: Vec<_> = self.tested.iter().map(|program| format!("tested: {}", one_line(program))).collect();
        output.extend(self.assertions.iter().flat_map(Coverage::lines));
        output.extend(self.notes(&groups));
        Suite {
            name: format!("gloomers.swarm.{}", self.workload),
            seed: Some(self.first_seed),
            seconds: None,
            cases: failed.chain(corpus).chain(undecided).chain(incomplete).chain(untested).chain([valid]).collect(),
            output,
        }
    }

    fn groups(&self) -> Vec<KindGroup<'_>> {
        groups::by_kind(&self.failures, &self.known)
    }

    /// Says how many of the failed tests have only known kinds, if any.
    fn known_clause(&self) -> Option<String> {
        let known = self.failures.iter().filter(|failed| failed.is_known(&self.known)).count();
        (known > 0).then(|| format!(" ({known} known)"))
    }

    /// Describes why a swarm without a new failure has shown nothing about its faults, if that is so.
    fn untested(&self) -> Option<String> {
        self.exposure.missing().filter(|_| self.failures.iter().all(|failed| failed.is_known(&self.known)))
    }

    /// Returns the notes on the faults and the crashes, and a note for each value of `--known` that matches no failure.
    fn notes(&self, groups: &[KindGroup<'_>]) -> impl Iterator<Item = String> {
        let unused = self.known.0.iter().filter(|pattern| !groups.iter().any(|group| group.matches(pattern)));
        let note =
            |it| format!("--known {it} matches no failure. Check its spelling, or remove it if the bug is fixed.");
        let messages = groups.iter().filter_map(|group| group.note_on_messages(&self.known));
        self.exposure.notes().chain(messages).chain(unused.map(note))
    }

    fn printed_corpus(&self) -> impl Iterator<Item = &UndecidedCase> {
        self.undecided_corpus.iter().take(MAX_PRINTED)
    }

    /// Describes the part of the swarm that did not run, if that leaves it without a verdict.
    fn incomplete(&self) -> Option<String> {
        let numbers: Vec<_> = self.incomplete_shards().iter().map(u64::to_string).collect();
        let shards = || match self.shards {
            1 => "interrupted".to_owned(),
            all => {
                let noun = singular_or_plural(numbers.len(), "shard", "shards");
                format!("{noun} {} of {all} (interrupted or missing)", numbers.join(", "))
            }
        };
        let has_run_nothing = self.tests == 0 && (self.skipped_seeds.is_some() || self.seeds >= UNLIMITED);
        (!numbers.is_empty()).then(shards).or_else(|| has_run_nothing.then(|| "no test ran".to_owned()))
    }

    /// Describes the seeds that were run: their count, their range and the shards.
    fn seeds(&self) -> String {
        let Self { tests, first_seed, seeds, shards, .. } = self;
        let last = first_seed.wrapping_add(*seeds).wrapping_sub(1);
        let range = if *seeds < UNLIMITED { format!("{first_seed} to {last}") } else { format!("{first_seed} and up") };
        let text = match self.shards().collect::<Vec<_>>().as_slice() {
            _ if *shards == 1 => format!("{tests} (range {range})"),
            [one] => format!("{tests} (range {range}, shard {one}/{shards})"),
            _ => format!("{tests} (range {range}, {} of {shards} shards)", self.done_shards.len()),
        };
        // Earlier releases did not count the skipped seeds, and their shards could overlap if they shared a corpus.
        let has_all_shards = self.shards().count() as u64 == *shards && *seeds < UNLIMITED;
        let shortfall = seeds.checked_sub(*tests as u64).filter(|shortfall| has_all_shards && *shortfall > 0);
        if *shards > 1 && self.failures.windows(2).any(|pair| pair[0].case == pair[1].case) {
            format!("{text}; the shards repeated some seeds, and may have skipped others")
        } else if let Some(skipped) = self.skipped_seeds.max(shortfall) {
            format!("{text}; {skipped} of the range did not run")
        } else {
            text
        }
    }
}

/// Says how many kinds do not fit into the table, if any.
fn unlisted(groups: &[KindGroup<'_>]) -> Option<String> {
    (groups.len() > MAX_KINDS)
        .then(|| format!("--json and --junit have {}.", counted(groups.len() - MAX_KINDS, "more kind")))
}

/// Formats the report that `gloomers swarm` prints: an example of each kind of failure, then the figures.
impl fmt::Display for SwarmReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = self.groups();
        groups::detailed(&groups).try_for_each(|group| writeln!(f, "{group}"))?;
        if groups.iter().any(|group| group.standing == Standing::New) {
            writeln!(f, "A swarm does not save run folders. Run one of the commands above for a full report.")?;
            writeln!(
                f,
                "To see seed N, add --first-seed N --seeds 1, without --shard. To set a kind aside, add --known KIND.\n"
            )?;
        }
        if !self.stalest.is_empty() {
            writeln!(f, "valid tests with the highest stable latency")?;
        }
        for Measured { case, value } in &self.stalest {
            write_row(f, &format!("  seed {}", case.seed), format_args!("{value} ms"))?;
            write_command(f, &case.command)?;
        }
        if !self.costliest.is_empty() {
            writeln!(f, "valid tests with the most server messages per operation")?;
        }
        for Measured { case, value } in &self.costliest {
            write_row(f, &format!("  seed {}", case.seed), format_args!("{value:.2}"))?;
            write_command(f, &case.command)?;
        }
        if !self.stalest.is_empty() || !self.costliest.is_empty() {
            writeln!(f)?;
        }
        for program in &self.tested {
            write_row(f, "tested", one_line(program))?;
        }
        write_row(f, "workload", &self.workload)?;
        write_row(f, "seeds", self.seeds())?;
        write_row(f, "operations", self.operations)?;
        if let Some(succeeded) = self.succeeded {
            write_row(f, "succeeded", succeeded)?;
        }
        if self.undecided > 0 {
            write_row(f, "undecided", self.undecided)?;
        }
        self.undecided_case.iter().try_for_each(|case| case.write(f))?;
        if !self.undecided_corpus.is_empty() {
            write_row(f, "corpus", format_args!("{} had no verdict", counted(self.undecided_corpus.len(), "test")))?;
        }
        self.printed_corpus().try_for_each(|case| case.write(f))?;
        self.assertions.iter().try_for_each(|coverage| coverage.fmt(f))?;
        if self.inexact > 0 {
            let reason = "depended on the real clock and may not replay exactly";
            write_row(f, "not exact", format_args!("{} {reason}", counted(self.inexact, "test")))?;
        }
        if let Some(what) = self.incomplete() {
            write_row(f, "incomplete", what)?;
        }
        self.untested().iter().try_for_each(|why| write_row(f, "no verdict", why))?;
        write_row(f, "failures", format_args!("{}{}", self.failures.len(), self.known_clause().unwrap_or_default()))?;
        for group in groups.iter().take(MAX_KINDS) {
            write_row(f, &format!("  {}", group.size()), group.summary())?;
        }
        unlisted(&groups).into_iter().chain(self.notes(&groups)).try_for_each(|note| write_row(f, "  note", note))
    }
}

#[cfg(test)]
mod tests;
