//! The errors that end a test early.

use serde::{Deserialize, Serialize};

use crate::cluster::spinning::SpinningHost;
use crate::cluster::{Halt, OutputTail};

/// The failure of a client program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientFailure {
    /// The name of the client's host.
    pub name: String,
    /// A description of the problem, worded to follow the name.
    pub what: String,
    /// When the client was found to hang, if it was, in microseconds since the start of the history.
    pub hung_at_us: Option<i64>,
}

/// An error that prevented a test from running to completion. The exit code is 255.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TestError {
    /// A node could not be started.
    #[error("could not start {node}: {source}")]
    Start {
        /// The node's ID.
        node: String,
        /// The underlying error.
        source: std::io::Error,
    },
    /// A node did not reply correctly to `init` or to the setup request.
    #[error("{node} {what}")]
    Unready {
        /// The node's ID.
        node: String,
        /// A description of the problem, worded to follow the node's ID.
        what: String,
        /// The last lines of the node's output.
        output_tail: OutputTail,
        /// Whether the node let its first `init` time out without any attempt at a reply.
        is_silent: bool,
    },
    /// A client program exited, hung or broke the rules of its protocol.
    #[error("the client {} {}", .0.name, .0.what)]
    #[doc(hidden)]
    Client(ClientFailure, OutputTail),
    /// Every node has crashed. The test still has an outcome, which describes each crash.
    #[error("every node has crashed")]
    Deserted,
    /// The test has a failure that no later event can undo. It still has an outcome.
    #[error("the result of the test is settled")]
    #[doc(hidden)]
    Settled,
    /// The configuration is invalid, or the program cannot be run.
    #[error("{0}")]
    InvalidConfig(String),
    /// The test was stopped.
    #[error(transparent)]
    Halt(#[from] Halt),
}

// The functions below are not methods, which keeps them out of the test kit's documentation.

/// Returns the node or client that caused the error, and the last lines of its output.
pub fn culprit(error: &TestError) -> Option<(&str, &OutputTail)> {
    match error {
        TestError::Unready { node: name, output_tail, .. }
        | TestError::Client(ClientFailure { name, .. }, output_tail) => Some((name, output_tail)),
        TestError::Start { .. }
        | TestError::Deserted
        | TestError::Settled
        | TestError::InvalidConfig(_)
        | TestError::Halt(_) => None,
    }
}

/// Returns the failure of the client program that ended the test, if one did.
pub const fn client_failure(error: &TestError) -> Option<&ClientFailure> {
    if let TestError::Client(failure, _) = error { Some(failure) } else { None }
}

/// Returns whether the user or the caller stopped the test, in which case the nodes are not at fault.
pub const fn is_requested(error: &TestError) -> bool {
    matches!(error, TestError::Halt(Halt::Interrupted | Halt::Stopped))
}

/// Returns whether the nodes flooded the network.
pub const fn is_flood(error: &TestError) -> bool {
    matches!(error, TestError::Halt(Halt::Flooded(_)))
}

/// Returns the host that ended the test by never waiting, if one did.
pub const fn spinning_host(error: &TestError) -> Option<&SpinningHost> {
    if let TestError::Halt(Halt::Spinning(spinning)) = error { Some(&spinning.host) } else { None }
}

/// Returns whether the programs caused the error, so that it ends every run of the same test at the same point.
pub(crate) const fn is_reproducible(error: &TestError) -> bool {
    is_flood(error) || matches!(error, TestError::Client(..) | TestError::Unready { .. })
}
