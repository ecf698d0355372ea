//! The tests of a swarm that the user's client, checker, assertions or facts left undecided.

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_simulator::judge::{AssertionsReport, Assessment, Check, FactsReport};
use gossip_gloomers_simulator::runner::TestConfig;
use serde::{Deserialize, Serialize};

use super::replay::Replay;
use super::seeds::SwarmCase;
use crate::report::junit::{CaseResult, FailureDetails};
use crate::report::markdown;

/// An undecided test with client programs, or one whose checker program, assertions or facts gave no verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndecidedCase {
    #[serde(flatten)]
    pub case: SwarmCase,
    pub reason: String,
    /// Whether the program gave no usable answer, or an assertion or a fact could not be read. That may hide the very
    /// failure that shows a bug, so the swarm does not pass.
    pub is_broken: bool,
}

impl UndecidedCase {
    /// Describes a test if its verdict is unknown for one of these reasons.
    pub(super) fn of(config: &TestConfig, replay: &Replay, assessment: &Assessment) -> Option<Self> {
        let added = assessment
            .not_passed()
            .find(|outcome| matches!(outcome.check, Check::Checker | Check::Assertions | Check::Facts));
        // A client that picks its operations may never give the checker anything to check, which the user has to learn.
        let outcome =
            added.or_else(|| assessment.not_passed().next().filter(|_| !config.guarantees().obeys_generator))?;
        (assessment.verdict == Verdict::Unknown).then(|| Self {
            case: SwarmCase::of(config, replay),
            reason: outcome.why.clone(),
            is_broken: assessment.results.has_broken_checker()
                || assessment.results.assertions.as_ref().is_some_and(AssertionsReport::is_incomplete)
                || assessment.results.facts.as_ref().is_some_and(FactsReport::is_incomplete),
        })
    }

    /// Picks the test that a report shows: the lowest seed, preferably one on which the program failed.
    pub(super) fn first(cases: impl Iterator<Item = Self>) -> Option<Self> {
        cases.min_by_key(|it| (!it.is_broken, it.case.seed))
    }

    /// Formats the seed, the reason and the command as Markdown.
    pub(super) fn to_markdown(&self) -> String {
        format!("\n{}\n\n{}", markdown::escape(&self.describe()), markdown::code("console", &self.case.command))
    }

    /// Returns the result of the `JUnit` case that stands for all undecided tests.
    pub(super) fn junit_result(first: Option<&Self>) -> CaseResult {
        match first {
            Some(first) if first.is_broken => CaseResult::Undecided(FailureDetails {
                message: first.describe(),
                text: format!("{}\n{}", first.describe(), first.case.command),
            }),
            Some(first) => CaseResult::Skipped(first.describe()),
            None => CaseResult::Skipped(
                "too few operations succeeded between faults, or the checker's search took too long".to_owned(),
            ),
        }
    }

    fn describe(&self) -> String {
        format!("Seed {} is undecided: {}", self.case.seed, self.reason)
    }
}
