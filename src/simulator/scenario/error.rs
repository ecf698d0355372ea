//! Errors from parsing scenario files and actions.

use gossip_gloomers_checker::format::NewerVersion;
use gossip_gloomers_checker::quote::{abridge, quote};
use thiserror::Error;

use super::syntax::{ACTIONS, PLAN_ACTIONS};

/// The maximum number of lines in the description of an invalid step. The list of all commands has fewer.
const MAX_LINES: usize = 100;

/// The reason why a scenario file is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ScenarioError {
    /// The file is not TOML, or does not have the structure of a scenario.
    #[error("line {line}: {}, in `{}`", abridge(problem), quote(text))]
    Toml { line: usize, problem: String, text: String },
    #[error("line {line}: unknown key `{}`; the keys are {}", quote(key), known.join(", "))]
    UnknownKey { line: usize, key: String, known: &'static [&'static str] },
    #[error(
        "line {line}: a step with the key `{}` would not run; did you mean to start it with `[[step]]`?",
        quote(key)
    )]
    UnreadStep { line: usize, key: String },
    #[error("the file has no steps; each step starts with the line `[[step]]`")]
    NoSteps,
    #[error("line {line}: more than {} MiB follow before the next `[[step]]` line", limit >> 20)]
    LongPart { line: usize, limit: usize },
    #[error("a scenario without a `[plan]` table may have at most {0} steps")]
    TooManySteps(usize),
    #[error("the file has two `[plan]` tables")]
    TwoPlans,
    #[error("this is a regression test, which has its own options; run it with `gloomers regress FILE`")]
    RegressionTest,
    #[error(transparent)]
    Version(#[from] NewerVersion),
    /// A step is invalid. Steps are numbered from 1, in file order.
    #[error("line {line}, step {number}: {}", error.abridged())]
    Step { line: usize, number: usize, error: ActionError },
    #[error("line {0}: `heals` must list faults by the names that --nemesis accepts")]
    Heals(usize),
}

/// The reason why an action or its time is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ActionError {
    #[error("unknown command {0:?}; the commands are:\n{ACTIONS}\n{PLAN_ACTIONS}")]
    UnknownCommand(String),
    /// Arguments are missing or malformed.
    #[error("expected {expected}, such as `{example}`")]
    Usage { expected: &'static str, example: String },
    #[error("{0} takes no arguments, because it ends the fault on all nodes")]
    UnexpectedArguments(String),
    #[error("there is no node {name:?}; the nodes are {}", known.join(", "))]
    UnknownNode { name: String, known: Vec<String> },
    #[error("only kill, pause, cut and the disk faults can name nodes by their role")]
    Role,
    #[error("{0} is on two sides of the partition")]
    NodeOnTwoSides(String),
    #[error("expected a time, such as 1.62s, 100ms or 250us")]
    MissingDuration,
    #[error("{0:?} is not a time; write it with a unit, such as 1.62s, 100ms or 250us")]
    Duration(String),
    #[error("{0:?} is not a probability from 0 to 1, such as 0.1")]
    Probability(String),
    #[error("{0:?} is not a clock rate from 0.5 to 1.5")]
    ClockRate(String),
    #[error("a clock cannot be set back by {0:?}; the limit is one year")]
    JumpBack(String),
    #[error("{0:?} is not a message number; messages are counted from 1")]
    MessageNumber(String),
    #[error("{body} is not a JSON object: {error}")]
    Json { body: String, error: String },
    #[error("unexpected text after the request: {0}")]
    TrailingText(String),
    #[error("the request {0} has no \"type\"")]
    MissingType(String),
    #[error("omit \"msg_id\", because the client adds its own")]
    ExplicitMessageId,
    #[error("`until` must be later than `at`")]
    EarlyUntil,
    #[error("`until` applies only to a step that selects a message by its type; a step such as `heal` ends a fault")]
    Until,
    #[error("`optional` must be true or false")]
    Optional,
    #[error("`as` must name the operation of the step's fault in the history, such as \"start-partition majority\"")]
    Label,
}

impl ActionError {
    fn abridged(&self) -> String {
        self.to_string().lines().take(MAX_LINES).map(abridge).collect::<Vec<_>>().join("\n")
    }

    pub(super) fn usage(expected: &'static str, example: impl Into<String>) -> Self {
        Self::Usage { expected, example: example.into() }
    }
}
