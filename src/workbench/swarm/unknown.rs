//! The tests of a swarm whose verdict is unknown.

use gossip_gloomers_simulator::regression::RunVerdict;
use gossip_gloomers_simulator::runner::TestConfig;
use serde::{Deserialize, Serialize};

use super::replay::Replay;
use super::rows::{Rows, markdown_command, markdown_paragraph};
use super::seeds::SwarmCase;
use crate::report::junit::FailureDetails;

/// A test whose verdict is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnknownCase {
    #[serde(flatten)]
    pub case: SwarmCase,
    pub reason: String,
    /// Whether the program gave no usable answer, or an assertion or a fact could not be read. That may hide the very
    /// failure that shows a bug, so the swarm does not pass.
    pub is_broken: bool,
    /// The text of the plan that the command runs, if the test has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
}

impl UnknownCase {
    /// Describes a test that is unknown for this `reason`. The command is left out if it would be refused.
    pub(super) fn new(config: &TestConfig, replay: &Replay, reason: String) -> Self {
        let plan = replay.shared_plan(config);
        let mut case = SwarmCase::of(config, replay);
        // A saved test may need more than real time offers, and its command would then be refused.
        if !config.problems().is_empty() {
            case.command.clear();
        }
        Self { case, reason, is_broken: false, plan }
    }

    /// Returns the command, unless it was left out. The stored report has an empty string in that case.
    fn command(&self) -> Option<&str> {
        if self.case.command.is_empty() { None } else { Some(&self.case.command) }
    }

    /// Describes a test if its verdict is unknown.
    pub(super) fn of(config: &TestConfig, replay: &Replay, verdict: &RunVerdict) -> Option<Self> {
        let RunVerdict::Unknown { reason, is_broken } = verdict else { return None };
        Some(Self { is_broken: *is_broken, ..Self::new(config, replay, reason.clone()) })
    }

    /// Picks the test that a report shows: the lowest seed, preferably one on which the program failed.
    pub(super) fn pick_example(cases: impl Iterator<Item = Self>) -> Option<Self> {
        cases.min_by_key(|it| (!it.is_broken, it.case.seed))
    }

    /// Formats the seed, the reason and the command as Markdown.
    pub(super) fn to_markdown(&self) -> String {
        let paragraph = markdown_paragraph(&self.describe());
        match self.command() {
            Some(command) => paragraph + &markdown_command(command),
            None => paragraph,
        }
    }

    /// Writes the rows of the printed report.
    pub(super) fn write(&self, rows: &mut Rows) {
        rows.add(&format!("  seed {}", self.case.seed), &self.reason);
        if let Some(command) = self.command() {
            rows.add_command(command);
        }
    }

    /// Returns the reason and the command for `JUnit`.
    pub(super) fn details(&self) -> FailureDetails {
        FailureDetails { message: self.describe(), text: format!("{}\n{}", self.describe(), self.case.command) }
    }

    fn describe(&self) -> String {
        format!("Seed {} is unknown: {}", self.case.seed, self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markdown_has_a_code_block_only_if_there_is_a_command() {
        for command in ["", "gloomers test"] {
            let case = SwarmCase { seed: 1, command: command.into() };
            let unknown = UnknownCase { case, reason: "why".into(), is_broken: false, plan: None };
            assert_eq!(unknown.to_markdown().contains("```"), !command.is_empty());
        }
    }
}
