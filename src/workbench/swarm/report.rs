//! The report of a swarm: the failures, and the worst of the valid tests.

use std::cmp::Reverse;
use std::fmt::{self, Write as _};

use serde::{Deserialize, Serialize};

use super::case::{CaseOutcome, ShrunkFailure};
use super::seeds::ENDLESS;
use super::{Seeds, Swarm};
use crate::check::Verdict;
use crate::format::Version;
use crate::judge::{Failure, Signature};
use crate::quote::one_line;
use crate::report::junit::{self, CaseResult, Reason, Suite};
use crate::report::markdown;
use crate::runner::TestConfig;
use crate::shrink::FaultKind;

/// Why text can be appended to a string.
const INFALLIBLE: &str = "a string takes everything";

/// The maximum number of worst cases that are printed.
const MAX_WORST: usize = 3;
/// The maximum number of failures that are printed.
const MAX_PRINTED: usize = 10;
/// The maximum number of further failures whose seeds are printed.
const MAX_SEEDS: usize = 20;

/// A test, as its seed and the command line that repeats it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Case {
    /// The seed.
    pub seed: u64,
    /// The command line, for a shell.
    pub command: String,
}

impl Case {
    fn of(config: &TestConfig) -> Self {
        Self { seed: config.seed, command: config.command(None) }
    }
}

/// A test that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedCase {
    /// The test.
    #[serde(flatten)]
    pub case: Case,
    /// What was wrong.
    pub failure: String,
    /// The signature of the failure, which the command reproduces. Reports of earlier releases have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<Signature>,
    /// A smaller one that fails in the same way, if it was shrunk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shrunk: Option<ShrunkCase>,
}

impl FailedCase {
    pub(super) fn of(config: &TestConfig, failure: &Failure) -> Self {
        let signature = Some(failure.signature.clone());
        Self { case: Case::of(config), failure: failure.to_string(), signature, shrunk: None }
    }

    fn notes(&self) -> impl Iterator<Item = String> {
        self.shrunk.iter().flat_map(ShrunkCase::notes)
    }
}

impl fmt::Display for FailedCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { case, failure, shrunk, .. } = self;
        writeln!(f, "seed {:<11}{}\n    {}", case.seed, one_line(failure), one_line(&case.command))?;
        if let Some(ShrunkCase { case, failure, tries, .. }) = shrunk {
            writeln!(f, "  shrunk in {tries} tries: {}\n    {}", one_line(failure), one_line(&case.command))?;
        }
        self.notes().try_for_each(|note| writeln!(f, "  {note}"))?;
        writeln!(f)
    }
}

/// A test to which a failure was shrunk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShrunkCase {
    /// The test.
    #[serde(flatten)]
    pub case: Case,
    /// What is wrong with it.
    pub failure: String,
    /// The signature of the failure, which the command reproduces. Reports of earlier releases have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<Signature>,
    /// How many tests were run to find it.
    pub tries: usize,
    /// The faults that it needs and that the challenges do not have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra_faults: Vec<ExtraFault>,
}

/// A fault that a failure needs, although a solution of a challenge does not have to survive it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtraFault {
    /// Its name.
    pub fault: String,
    /// The option of `gloomers swarm` that leaves it out.
    pub left_out_by: String,
}

impl ShrunkCase {
    fn of(ShrunkFailure { config, failure, needs, tries }: ShrunkFailure) -> Self {
        let extra = needs.into_iter().filter(|fault| *fault != FaultKind::OF_CHALLENGES).map(|fault| {
            let left_out_by = match fault {
                FaultKind::Nemesis(_) => format!("--nemesis {}", FaultKind::OF_CHALLENGES),
                FaultKind::Loss | FaultKind::Duplication => format!("--{fault} 0"),
            };
            ExtraFault { fault: fault.to_string(), left_out_by }
        });
        let Failure { signature, description: failure } = failure;
        Self { case: Case::of(&config), failure, signature: Some(signature), tries, extra_faults: extra.collect() }
    }

    /// A sentence for each extra fault.
    fn notes(&self) -> impl Iterator<Item = String> {
        self.extra_faults.iter().map(|ExtraFault { fault, left_out_by }| {
            format!(
                "This failure needs the fault {fault}, which the challenges do not have; {left_out_by} leaves it out."
            )
        })
    }
}

/// A number measured in a test.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Measured<T> {
    /// The test.
    #[serde(flatten)]
    pub case: Case,
    /// The number.
    pub value: T,
}

/// The outcomes of all seeds, of one swarm or of several shards of one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SwarmReport {
    /// The version of the format.
    #[serde(default)]
    pub version: Version<1>,
    /// The workload's name.
    pub workload: String,
    /// The workload, and the options that decide what a seed tests.
    pub options: String,
    /// The first seed of the range.
    pub first_seed: u64,
    /// The number of seeds in the range, of all shards.
    pub seeds: u64,
    /// The number of shards.
    pub shards: u64,
    /// The shards that were run to their end, in order.
    pub done_shards: Vec<u64>,
    /// The shards that were interrupted, in order.
    pub interrupted_shards: Vec<u64>,
    /// Whether it should have all shards, since it was merged.
    pub is_merged: bool,
    /// The number of tests that were run, those of the corpus included.
    pub tests: usize,
    /// The number of operations that clients invoked.
    pub operations: usize,
    /// The number of operations that succeeded; reports of earlier releases do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub succeeded: Option<usize>,
    /// The number of tests that the judge could not decide.
    pub undecided: usize,
    /// The number of tests in which the real clock decided something, so that they may not come out the same again.
    pub inexact: usize,
    /// The failures, in the order of their seeds.
    pub failures: Vec<FailedCase>,
    /// The valid tests with the greatest maximum stable latency, in milliseconds.
    pub stalest: Vec<Measured<i64>>,
    /// The valid tests with the most messages between servers per operation.
    pub costliest: Vec<Measured<f64>>,
}

impl SwarmReport {
    /// The report of these outcomes; the first failures were shrunk to `shrunk`.
    pub(super) fn of(
        swarm: &Swarm,
        outcomes: &[(u64, CaseOutcome)],
        shrunk: Vec<ShrunkFailure>,
        is_complete: bool,
    ) -> Self {
        let Seeds { first, count, shard, .. } = swarm.seeds;
        let (done_shards, interrupted_shards) =
            if is_complete { (vec![shard.number], vec![]) } else { (vec![], vec![shard.number]) };
        let mut report = Self {
            version: Version,
            workload: swarm.workload.name().to_owned(),
            options: swarm.options(),
            first_seed: first,
            seeds: count,
            shards: shard.of,
            done_shards,
            interrupted_shards,
            is_merged: false,
            tests: outcomes.len(),
            operations: outcomes.iter().map(|(_, outcome)| outcome.operations).sum(),
            succeeded: Some(outcomes.iter().map(|(_, outcome)| outcome.succeeded).sum()),
            undecided: outcomes.iter().filter(|(_, outcome)| outcome.is_undecided).count(),
            inexact: outcomes.iter().filter(|(_, outcome)| outcome.is_inexact).count(),
            failures: Vec::new(),
            stalest: Vec::new(),
            costliest: Vec::new(),
        };
        let mut shrunk = shrunk.into_iter().map(ShrunkCase::of);
        for (seed, outcome) in outcomes {
            let config = swarm.config(*seed);
            if let Some(failure) = &outcome.failure {
                report.failures.push(FailedCase { shrunk: shrunk.next(), ..FailedCase::of(&config, failure) });
                continue;
            }
            let case = Case::of(&config);
            report.stalest.extend(outcome.staleness_ms.map(|value| Measured { case: case.clone(), value }));
            let messages = outcome.messages.filter(|messages| *messages > 0.0);
            report.costliest.extend(messages.map(|value| Measured { case, value }));
        }
        report.order();
        report
    }

    /// Sorts the lists, and leaves the worst of the valid tests.
    fn order(&mut self) {
        self.done_shards.sort_unstable();
        self.interrupted_shards.sort_unstable();
        self.failures.sort_by_key(|failed| failed.case.seed);
        self.stalest.sort_by_key(|stale| (Reverse(stale.value), stale.case.seed));
        self.costliest.sort_by(|a, b| b.value.total_cmp(&a.value).then(a.case.seed.cmp(&b.case.seed)));
        self.stalest.truncate(MAX_WORST);
        self.costliest.truncate(MAX_WORST);
    }

    /// Adds the outcomes of another shard of the same swarm.
    ///
    /// # Errors
    /// It is of another swarm, or its shard is in this report already.
    pub fn merge(&mut self, other: Self) -> Result<(), String> {
        let swarm = |report: &Self| {
            let Self { options, first_seed, seeds, shards, .. } = report;
            format!("{options}, {seeds} seeds from {first_seed}, in {shards} shards")
        };
        let (ours, theirs) = (swarm(self), swarm(&other));
        if ours != theirs {
            return Err(format!("it is of another swarm: {theirs} instead of {ours}"));
        }
        let ours: Vec<_> = self.shards().collect();
        if let Some(twice) = other.shards().find(|shard| ours.contains(shard)) {
            return Err(format!("shard {twice} is in another file as well"));
        }
        self.done_shards.extend(other.done_shards);
        self.interrupted_shards.extend(other.interrupted_shards);
        self.tests += other.tests;
        self.operations += other.operations;
        self.succeeded = self.succeeded.zip(other.succeeded).map(|(ours, theirs)| ours + theirs);
        self.undecided += other.undecided;
        self.inexact += other.inexact;
        self.failures.extend(other.failures);
        self.stalest.extend(other.stalest);
        self.costliest.extend(other.costliest);
        self.order();
        Ok(())
    }

    /// The shards of which it has outcomes.
    fn shards(&self) -> impl Iterator<Item = u64> {
        self.done_shards.iter().chain(&self.interrupted_shards).copied()
    }

    /// The shards that were interrupted or are missing.
    fn incomplete_shards(&self) -> Vec<u64> {
        let all = if self.is_merged { (1..=self.shards).collect() } else { self.interrupted_shards.clone() };
        all.into_iter().filter(|shard| !self.done_shards.contains(shard)).collect()
    }

    /// The verdict on all tests: false if one failed, unknown if none could be decided or a shard is incomplete.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        if !self.failures.is_empty() {
            Verdict::False
        } else if !self.incomplete_shards().is_empty() || self.undecided == self.tests && self.tests > 0 {
            Verdict::Unknown
        } else {
            Verdict::True
        }
    }

    /// The report as Markdown: a table, then each failure with its commands.
    #[must_use]
    pub fn to_markdown(&self) -> String {
        let Self { workload, tests, failures, .. } = self;
        let mut text = format!("### gloomers swarm: {workload}, {tests} tests, {} failed", failures.len());
        text.extend(self.incomplete().map(|what| format!(", incomplete: {what}")));
        text.push_str("\n\n");
        text.push_str("| seeds | operations | undecided | failures |\n|---|--:|--:|--:|\n");
        let (seeds, operations, undecided) = (self.seeds(), self.operations, self.undecided);
        writeln!(text, "| {seeds} | {operations} | {undecided} | {} |", failures.len()).expect(INFALLIBLE);
        for failed @ FailedCase { case, failure, shrunk, .. } in failures.iter().take(MAX_PRINTED) {
            let command = shrunk.as_ref().map_or(&case.command, |shrunk| &shrunk.case.command);
            let failure = markdown::escape(failure);
            write!(text, "\nSeed {}: {failure}\n\n{}", case.seed, markdown::code("console", command))
                .expect(INFALLIBLE);
            text.extend(failed.notes().map(|note| format!("\n{}\n", markdown::escape(&note))));
        }
        if failures.len() > MAX_PRINTED {
            writeln!(text, "\nand {} more", failures.len() - MAX_PRINTED).expect(INFALLIBLE);
        }
        text
    }

    /// The report as test cases: each seed that failed, and all others together.
    #[must_use]
    pub fn to_suite(&self) -> Suite {
        let failed = self.failures.iter().map(|failed @ FailedCase { case, failure, .. }| {
            let lines: Vec<_> = [failure.clone(), case.command.clone()].into_iter().chain(failed.notes()).collect();
            let reason = Reason { message: failure.clone(), text: lines.join("\n") };
            junit::Case { name: format!("seed {}", case.seed), result: CaseResult::Failed(reason) }
        });
        let undecided = (self.undecided > 0).then(|| junit::Case {
            name: format!("undecided seeds ({})", self.undecided),
            result: CaseResult::Skipped("too little succeeded between the faults, or a search was too long".to_owned()),
        });
        let incomplete = self.incomplete().map(|what| junit::Case {
            name: "all seeds".to_owned(),
            result: CaseResult::Skipped(format!("incomplete: {what}")),
        });
        let valid = self.tests - self.failures.len() - self.undecided;
        let valid = junit::Case { name: format!("valid seeds ({valid})"), result: CaseResult::Passed };
        Suite {
            name: format!("gloomers.swarm.{}", self.workload),
            seed: self.first_seed,
            seconds: None,
            cases: failed.chain(undecided).chain(incomplete).chain([valid]).collect(),
            output: Vec::new(),
        }
    }

    /// What is incomplete, if anything is.
    fn incomplete(&self) -> Option<String> {
        let numbers: Vec<_> = self.incomplete_shards().iter().map(u64::to_string).collect();
        let shards = || match self.shards {
            1 => "interrupted".to_owned(),
            all => format!("shard {} of {all} (interrupted or missing)", numbers.join(", ")),
        };
        (!numbers.is_empty()).then(shards)
    }

    /// Which seeds were run.
    fn seeds(&self) -> String {
        let Self { tests, first_seed, seeds, shards, .. } = self;
        let last = first_seed.wrapping_add(*seeds).wrapping_sub(1);
        let range = if *seeds < ENDLESS { format!("{first_seed} to {last}") } else { format!("from {first_seed} on") };
        match self.shards().collect::<Vec<_>>().as_slice() {
            _ if *shards == 1 => format!("{tests}, {range}"),
            [one] => format!("{tests}, shard {one}/{shards} of {range}"),
            _ => format!("{tests}, {} of {shards} shards of {range}", self.done_shards.len()),
        }
    }
}

/// The table that `gloomers swarm` prints.
impl fmt::Display for SwarmReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for failed in self.failures.iter().take(MAX_PRINTED) {
            failed.fmt(f)?;
        }
        if let Some(more) = self.failures.get(MAX_PRINTED..).filter(|more| !more.is_empty()) {
            let named: Vec<_> = more.iter().take(MAX_SEEDS).map(|failed| failed.case.seed.to_string()).collect();
            let rest = if more.len() > MAX_SEEDS { ", ..." } else { "" };
            writeln!(f, "and {} more, of seeds {}{rest}", more.len(), named.join(", "))?;
            writeln!(f, "    the first of them: the same command with --first-seed {} --seeds 1\n", named[0])?;
        }
        if !self.failures.is_empty() {
            writeln!(f, "A swarm keeps no files. Run one of these commands to see why it fails.\n")?;
        }
        if !self.stalest.is_empty() {
            writeln!(f, "stable latency at worst")?;
        }
        for Measured { case, value } in &self.stalest {
            writeln!(f, "{value:>8} ms    {}", case.command)?;
        }
        if !self.costliest.is_empty() {
            writeln!(f, "server messages per operation at worst")?;
        }
        for Measured { case, value } in &self.costliest {
            writeln!(f, "{value:>11.2}    {}", case.command)?;
        }
        if !self.stalest.is_empty() || !self.costliest.is_empty() {
            writeln!(f)?;
        }
        writeln!(f, "{:<16}{}", "workload", self.workload)?;
        writeln!(f, "{:<16}{}", "seeds", self.seeds())?;
        writeln!(f, "{:<16}{}", "operations", self.operations)?;
        if let Some(succeeded) = self.succeeded {
            writeln!(f, "{:<16}{succeeded}", "succeeded")?;
        }
        if self.undecided > 0 {
            writeln!(f, "{:<16}{}", "undecided", self.undecided)?;
        }
        if self.inexact > 0 {
            let why = "the real clock decided something, so they may not come out the same again";
            writeln!(f, "{:<16}{} ({why})", "not exact", self.inexact)?;
        }
        if let Some(what) = self.incomplete() {
            writeln!(f, "{:<16}{what}", "incomplete")?;
        }
        writeln!(f, "{:<16}{}", "failures", self.failures.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn case(seed: u64) -> Case {
        Case { seed, command: format!("gloomers test --seed {seed}") }
    }

    /// The report of a shard with one failure for each of these seeds.
    fn report(number: u64, of: u64, failing: impl IntoIterator<Item = u64>) -> SwarmReport {
        let failed =
            |seed| FailedCase { case: case(seed), failure: "something is lost".into(), signature: None, shrunk: None };
        SwarmReport {
            version: Version,
            workload: "echo".into(),
            options: "echo".into(),
            first_seed: 1,
            seeds: 99,
            shards: of,
            done_shards: vec![number],
            interrupted_shards: vec![],
            is_merged: false,
            tests: 33,
            operations: 5,
            succeeded: None,
            undecided: 1,
            inexact: 0,
            failures: failing.into_iter().map(failed).collect(),
            stalest: vec![Measured { case: case(number), value: 7 }],
            costliest: Vec::new(),
        }
    }

    #[test]
    fn further_failures_are_counted_and_some_of_their_seeds_are_printed() {
        let page = |failures| report(1, 1, 1..=failures).to_string();
        assert!(page(10).contains("seed 10 ") && !page(10).contains(" more, "), "{}", page(10));
        assert!(page(12).contains("\nand 2 more, of seeds 11, 12\n"), "{}", page(12));
        assert!(page(12).contains("--first-seed 11 --seeds 1\n"), "{}", page(12));
        let page = page(99);
        assert!(page.contains("\nand 89 more, of seeds 11, ") && page.contains(", 30, ...\n"), "{page}");
        assert!(page.contains("\nfailures        99\n"), "{page}");
    }

    #[test]
    fn each_failure_is_a_test_case_and_all_other_seeds_are_together() {
        let suite = report(1, 1, [7, 9]).to_suite();
        let names: Vec<_> = suite.cases.iter().map(|case| &*case.name).collect();
        assert_eq!(names, ["seed 7", "seed 9", "undecided seeds (1)", "valid seeds (30)"]);
        let CaseResult::Failed(Reason { text, .. }) = &suite.cases[0].result else { panic!("{suite:?}") };
        assert_eq!(text, "something is lost\ngloomers test --seed 7");
    }

    #[test]
    fn shards_are_merged_in_any_order() {
        let merged = |order: [u64; 3]| {
            let mut shards = order.map(|number| report(number, 3, [10 - number])).into_iter();
            let mut all = shards.next().expect("three");
            shards.for_each(|shard| all.merge(shard).expect("of the same swarm"));
            all.is_merged = true;
            all
        };
        let all = merged([2, 3, 1]);
        assert_eq!(all, merged([1, 2, 3]));
        assert_eq!((all.tests, all.operations, all.undecided, all.incomplete_shards().len()), (99, 15, 3, 0));
        let failing: Vec<_> = all.failures.iter().map(|failed| failed.case.seed).collect();
        assert_eq!(failing, [7, 8, 9]);
        assert_eq!(all.stalest.iter().map(|stale| stale.case.seed).collect::<Vec<_>>(), [1, 2, 3]);
    }

    #[test]
    fn a_shard_that_is_missing_interrupted_or_given_twice_is_noticed() {
        let interrupted = SwarmReport { done_shards: vec![], interrupted_shards: vec![1], ..report(1, 4, []) };
        assert_eq!(interrupted.verdict(), Verdict::Unknown);
        let mut all = interrupted.clone();
        all.merge(report(3, 4, [])).expect("another shard");
        all.merge(report(4, 4, [])).expect("another shard");
        for twice in [interrupted, report(3, 4, [])] {
            assert!(all.merge(twice).is_err_and(|why| why.contains("is in another file")));
        }
        let other_nodes = SwarmReport { options: "echo --node-count 1-1".into(), ..report(2, 4, []) };
        for other in [report(2, 5, []), other_nodes] {
            assert!(all.merge(other).is_err_and(|why| why.contains("another swarm")));
        }
        all.is_merged = true;
        assert_eq!((all.incomplete_shards(), all.verdict()), (vec![1, 2], Verdict::Unknown));
        let markdown = all.to_markdown();
        assert!(markdown.contains("0 failed, incomplete: shard 1, 2 of 4 (interrupted or missing)\n"), "{markdown}");
        all.merge(report(2, 4, [])).expect("the one that was missing");
        assert_eq!(all.incomplete_shards(), [1]);
    }

    #[test]
    fn a_report_survives_json() {
        let report = report(2, 3, [1, 2]);
        let text = serde_json::to_string(&report).expect("plain data");
        assert_eq!(serde_json::from_str::<SwarmReport>(&text).expect("what was written"), report);
    }
}
