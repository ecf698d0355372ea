//! The outcome of running a test, before it is judged.

use super::{Convergence, Lateness, OperationErrors, Remark, RequestLog, StaleReader, Throughput};
use crate::cluster::crash_output::DataRace;
use crate::cluster::{Halt, OutputTail};
use crate::edn::Value;
use crate::history::History;
use crate::nemesis::NemesisAction;
use crate::network::{Counts, Delivery, Journal, Muted, Unread};
use gossip_gloomers_runtime::time::Duration;

/// A node that died before the test was over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Crash {
    /// Its id.
    pub node: String,
    /// How it ended.
    pub status: String,
    /// When that was noticed, in the time of the history.
    pub after: Duration,
    /// Its last lines of output.
    pub output_tail: OutputTail,
}

/// A test that ran, to its end or until it was cut short.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Outcome {
    /// The error that ended it after its first operation; faults may be active and the final operations missing.
    pub cut_short: Option<TestError>,
    /// The operations of clients and nemesis.
    pub history: History,
    /// Message counts.
    pub counts: Counts,
    /// Nodes found dead at the end: if any, there is a history but no verdict, and the status is 255.
    pub crashes: Vec<Crash>,
    /// The messages, up to the journal's bounds.
    pub journal: Journal,
    /// The requests of clients and their results.
    pub requests: RequestLog,
    /// The counted work of the test, in roughly microseconds of an idle machine.
    pub work: u64,
    /// The facts that Maelstrom does not record.
    pub extended: Extended,
}

/// The facts that a test records beyond Maelstrom's results; `:gloomers` in the results.
#[derive(Debug, Clone, Default)]
pub struct Extended {
    /// The seed of every random choice.
    pub seed: u64,
    /// Whether time was virtual.
    pub virtual_time: bool,
    /// Whether time was virtual and the real clock decided nothing.
    pub is_exact: bool,
    /// Whether the same seed gives the same test again.
    pub is_repeatable: bool,
    /// How messages reached nodes.
    pub delivery: Delivery,
    /// How many of the requested operations the main phase began.
    pub throughput: Throughput,
    /// How late the workbench delivered messages, which is due to the machine and not to the nodes.
    pub lateness: Lateness,
    /// Nodes whose output was ignored from a malformed line on.
    pub muted: Vec<Muted>,
    /// Nodes that printed more after a message on the same line, which was ignored.
    pub unread: Vec<Unread>,
    /// Data races that nodes reported on stderr, as a race detector in them does.
    pub races: Vec<DataRace>,
    /// Errors of operations, by operation and reason.
    pub errors: OperationErrors,
    /// Nodes whose last read of seq-kv returned an old state.
    pub outdated: Vec<StaleReader>,
    /// Whether all replicas were equal at the end; `None` if they were not compared.
    pub convergence: Option<Convergence>,
    /// Why the test ended early.
    pub cut_short: Option<String>,
    /// Further facts about the run.
    pub remarks: Vec<Remark>,
    /// The bodies of the scenario's requests, which are not in the history.
    pub sent: Vec<String>,
    /// The cause of a failure, if the experiments found one.
    pub cause: Option<Value>,
    /// The actions of the nemesis, with their times.
    pub faults: Vec<(Duration, NemesisAction)>,
}

/// Why a test did not run to its end; the status is 255.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TestError {
    /// A node could not be started.
    #[error("{node} cannot be started: {source}")]
    Start {
        /// Its id.
        node: String,
        /// Why.
        source: std::io::Error,
    },
    /// A node did not answer `init` or the set-up request.
    #[error("{node} {what}")]
    Unready {
        /// Its id.
        node: String,
        /// A description of its failure, which follows its name.
        what: String,
        /// Its last lines of output.
        output_tail: OutputTail,
    },
    /// Every node has ended by itself. A test that comes so far has an outcome, which says how each did.
    #[error("every node is dead")]
    Deserted,
    /// It cannot be run like this.
    #[error("{0}")]
    InvalidConfig(String),
    /// The test was stopped.
    #[error(transparent)]
    Halt(#[from] Halt),
}

impl TestError {
    /// Whether the user or the caller ended the test, so that the error says nothing about the nodes.
    pub(crate) const fn is_requested(&self) -> bool {
        matches!(self, Self::Halt(Halt::Interrupted | Halt::Stopped))
    }
}
