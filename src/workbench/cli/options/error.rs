//! Errors in command-line arguments.

use std::fmt::{self, Display};

use clap::builder::StyledStr;
use gossip_gloomers_checker::quote::{abridge, one_line};

/// The reason why a command line is not executed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejection {
    /// The user asked for this help or version text. The exit status is 0.
    Help(StyledStr),
    /// No command was given, so this help text is printed. The exit status is 254.
    NoCommand(StyledStr),
    /// The arguments have these errors. The exit status is 254.
    Errors(Vec<String>),
}

impl Rejection {
    /// Rejects a command line with a single error.
    pub(in crate::cli) fn error(error: impl Display) -> Self {
        Self::Errors(vec![error.to_string()])
    }
}

impl Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Help(help) | Self::NoCommand(help) => help.fmt(f),
            Self::Errors(errors) => f.write_str(&errors.join("; ")),
        }
    }
}

/// One error in the options of a command.
pub(super) struct OptionError {
    /// The long name of the option whose value is invalid. It is `None` for any other error, such as a conflict.
    pub(super) option: Option<&'static str>,
    pub(super) message: String,
}

impl OptionError {
    /// Describes an invalid value in Maelstrom's wording.
    pub(super) fn invalid_value(option: &'static str, text: &str, reason: impl Display) -> Self {
        let message = format!("Failed to validate \"--{option} {}\": {reason}", one_line(&abridge(text)));
        Self { option: Some(option), message }
    }
}
