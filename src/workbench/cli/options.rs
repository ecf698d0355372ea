//! The options of all commands: Maelstrom's options (protocol §4) and our additions.
//!
//! An option that describes a test is a row in [`gossip_gloomers_simulator::config::options`]. Any other option is a
//! field in the arguments of its command, or in `groups.rs` if several commands have it.

mod arguments;
mod challenge;
mod config_file;
mod error;
mod groups;
pub(super) mod help;
mod known;
mod overwrites;
mod parse;
mod read;
mod reader;
mod table;
mod typo;

use std::ffi::OsString;

pub(super) use arguments::TestArguments;
pub(super) use challenge::{ChallengeArgument, WithChallenge};
pub use error::Rejection;
pub(super) use groups::{
    CheckTimeout, CommonArguments, ConfigFile, JsonFile, OUTPUT, Printing, ReportFiles, StoreConfigFile, change,
    with_default_in_steps,
};
pub(super) use known::KnownArgument;
pub(super) use overwrites::is_same_file;
pub(super) use parse::parse;
pub(super) use read::{node_errors, options as read, resolve_real_time};
pub(super) use reader::OptionReader;
pub(super) use table::TableArguments;
pub(super) use typo::{did_you_mean, suggest_command};

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::runner::{TestConfig, TestError};

use crate::cli::{ReportingCommand, Subcommands, command};
use crate::report::challenges::Challenge;
use crate::report::options::ReportOptions;
use crate::simulation::Simulation;

/// A user's program, and the challenge that it is tested against.
#[derive(Debug, Clone, PartialEq)]
pub struct ChallengeAttempt {
    pub(super) challenge: &'static Challenge,
    /// The options that name the program and that it needs in order to run.
    pub(super) options: Vec<String>,
    pub(super) node_arguments: Vec<String>,
    /// Whether the program has been tested in virtual time.
    pub(super) is_virtual: bool,
}

/// The validated options of `gloomers test`.
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "each field is a command-line flag")]
pub struct TestOptions {
    /// The configuration of the test.
    pub config: TestConfig,
    /// The user's program and its challenge, if the test has `--challenge`.
    pub(super) attempt: Option<ChallengeAttempt>,
    /// Whether the nodes have disks although `--durable` was not given.
    pub is_durable_by_default: bool,
    /// How the results are reported.
    pub report: ReportOptions,
    /// Whether to copy the nodes' stderr output to our stderr.
    pub log_stderr: bool,
    /// Whether to log each message when it is sent.
    pub log_net_send: bool,
    /// Whether to log each message when it is received.
    pub log_net_recv: bool,
    /// Whether to log the programs' system calls.
    pub log_syscalls: bool,
    /// The maximum number of tests to run.
    pub test_count: u64,
    /// The seed of the first test, or `None` to pick a seed at random.
    pub seed: Option<u64>,
    /// Whether to run each test twice and compare the runs.
    pub check_determinism: bool,
    /// The file that receives the plan of the run.
    pub save_plan: Option<std::path::PathBuf>,
    /// The maximum number of times that a failed test is rerun to shrink it.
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
        let Subcommands::Reporting(ReportingCommand::Test(arguments)) = command(&words)? else {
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
        let TestOptions { mut config, is_durable_by_default, .. } =
            options.map_err(|rejection| TestError::InvalidConfig(rejection.to_string()))?;

        let unsupported =
            |option| TestError::InvalidConfig(format!("the test kit does not support {option}; use gloomers test"));
        if config.client.is_some() {
            return Err(unsupported("--client"));
        }
        if !config.virtual_time {
            return Err(unsupported("--real"));
        }

        // Unlike the command, the test kit gives killed nodes a disk only on request.
        if is_durable_by_default && !config.has_disk_faults() {
            config.durable = false;
        }
        Ok(Self::configured(config, format!("Simulation::command({line:?})?")))
    }
}

#[cfg(test)]
mod tests;
