//! The options of `gloomers test`: Maelstrom's options (protocol §4) and our additions.

mod arguments;
mod error;
mod groups;
mod help;
mod read;
mod typo;

use std::ffi::OsString;

pub(super) use arguments::{JudgementArguments, TestArguments};
pub(super) use error::{ArgumentError, ValueError};
pub(super) use groups::{
    CheckerArguments, LoadArguments, NemesisArguments, NetworkArguments, ProgramArguments, SharedArguments,
};
pub(super) use help::{heading, workloads};
pub(super) use read::{
    check_builtin_arguments, clock_note, durability_error, faults, jitter, judgement, options as read, overrides,
    probability, workload_named,
};
pub use typo::Rejection;
pub(super) use typo::{did_you_mean, parse, suggest_command};

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::runner::{TestConfig, TestError};

use crate::cli::{Command, ReportingCommand, command};
use crate::report::options::ReportOptions;
use crate::simulation::Simulation;

/// The validated options of `gloomers test`.
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "each field is a command-line flag")]
pub struct TestOptions {
    /// The configuration of the test.
    pub config: TestConfig,
    /// How the results are reported.
    pub report: ReportOptions,
    /// Whether to copy the nodes' stderr output to our stderr.
    pub log_stderr: bool,
    /// Whether to log each message when it is sent.
    pub log_net_send: bool,
    /// Whether to log each message when it is received.
    pub log_net_recv: bool,
    /// The maximum number of tests to run.
    pub test_count: u64,
    /// The seed of the first test, or `None` to pick a seed at random.
    pub seed: Option<u64>,
    /// Whether to run each test twice and compare the runs.
    pub check_determinism: bool,
    /// The maximum number of times that a failed test is rerun to find the faults that cause the failure.
    pub experiments: usize,
    /// The virtual time at which the test first stops for inspection (`--until`).
    pub until: Option<Duration>,
    /// Whether to prompt for commands when the test stops.
    pub interactive: bool,
    /// Whether to hide progress output.
    pub quiet: bool,
    /// Notes for the user about defaults that were applied and options that have no effect.
    pub notes: Vec<String>,
}

impl TestOptions {
    /// Parses and validates the arguments that follow `gloomers test`.
    pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Self, Rejection> {
        let words: Vec<_> = std::iter::once("test".into()).chain(arguments).collect();
        let Command::Reporting(ReportingCommand::Test(arguments)) = command(&words)? else {
            unreachable!("the first argument is `test`")
        };
        read::options(&arguments)
    }
}

impl Simulation {
    /// Creates the simulation that `gloomers test --virtual-time` runs with the options in `line`. It uses the built-in
    /// node for the selected workload, which [`Simulation::workload`] returns.
    ///
    /// # Errors
    /// Returns [`TestError::InvalidConfig`] listing every error in the options.
    pub fn command(line: &str) -> Result<Self, TestError> {
        let words = std::iter::once("--virtual-time").chain(line.split_whitespace());
        let options = TestOptions::parse(words.map(Into::into));
        let mut config = options.map_err(|rejection| TestError::InvalidConfig(rejection.to_string()))?.config;
        if config.client.is_some() {
            return Err(TestError::InvalidConfig(
                "the test kit does not support --client; use gloomers test".to_owned(),
            ));
        }
        // Unlike the command, the test kit gives killed nodes a disk only on request.
        config.durable &= config.has_disk_faults() || line.split_whitespace().any(|word| word.starts_with("--durable"));
        Ok(Self::configured(config, format!("Simulation::command({line:?})?")))
    }
}

#[cfg(test)]
mod round_trip;
#[cfg(test)]
mod tests;
