//! Errors in command-line arguments.

use std::fmt::Display;
use std::io;

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_simulator::runner::requirement;
use gossip_gloomers_simulator::scenario::{ActionError, ScenarioError};
use gossip_gloomers_simulator::workload::UnknownWorkload;

use crate::swarm::ShardError;

/// The reason why an option's value is invalid. As in Maelstrom, the message is printed after the option and its value.
///
/// A `hint` is either empty or a suggestion from [`did_you_mean`](super::did_you_mean).
#[derive(Debug, thiserror::Error)]
pub(in crate::cli) enum ValueError {
    /// The value of the named numeric option is malformed or out of range.
    #[error("{}", requirement(.0))]
    Number(&'static str),
    #[error("Must be {choices}{hint}")]
    Choice { choices: String, hint: String },
    #[error("Must be an integer from 0 to {}", u64::MAX)]
    Seed,
    #[error("Must be a non-negative integer")]
    Count,
    #[error("Must be a number of seconds from 0 to one billion")]
    Timeout,
    #[error("Must be a positive integer or a range such as 3-5")]
    NodeRange,
    #[error("Must be a duration such as 90s, 10m or 2h")]
    TimeBudget,
    #[error(transparent)]
    Shard(#[from] ShardError),
    #[error("Cannot read the file: {0}")]
    Unreadable(#[from] io::Error),
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
    #[error(transparent)]
    Time(#[from] ActionError),
    /// An error message from the parser for this kind of value.
    #[error("{0}")]
    Parser(String),
}

impl ValueError {
    pub(in crate::cli) fn parser(error: impl Display) -> Self {
        Self::Parser(error.to_string())
    }
}

/// An error in one argument. The message is complete on its own.
#[derive(Debug, thiserror::Error)]
pub(in crate::cli) enum ArgumentError {
    /// An option has an invalid value. The message uses Maelstrom's wording.
    #[error("Failed to validate \"--{option} {}\": {reason}", one_line(.text))]
    InvalidValue { option: &'static str, text: String, reason: ValueError },
    #[error("{error}{hint}")]
    UnknownWorkload { error: UnknownWorkload, hint: String },
    /// A workload or an executable was given as a positional argument.
    #[error("Unexpected argument {argument}; did you mean {option} {argument}?")]
    MissingOption { option: &'static str, argument: String },
    /// The built-in node rejected its arguments with this message.
    #[error("{0}")]
    RejectedByNode(String),
}

impl ArgumentError {
    pub(in crate::cli) fn invalid(option: &'static str, text: &str, reason: ValueError) -> Self {
        Self::InvalidValue { option, text: text.to_owned(), reason }
    }

    pub(super) fn rejected_by_node(error: impl Display) -> Self {
        Self::RejectedByNode(error.to_string())
    }
}
