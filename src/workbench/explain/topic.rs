//! The kinds of explanation.

use serde::ser::{Serialize, SerializeMap as _, Serializer};

/// The kind of an explanation. In JSON, its [name](Self::name) is the key `anomaly`, beside its fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Topic {
    /// Nodes exited before the end of the test.
    Crashed,
    /// A node printed something that is no message, and its later output was ignored.
    Muted,
    /// An exception kept a live node from answering.
    Silent,
    /// A node logged an exception that had no visible effect.
    Exception,
    /// Nodes wait for each other.
    Waiting,
    /// A live node stopped sending.
    Stopped,
    /// A race detector reported a data race.
    DataRace,
    /// An anomaly that a checker found, by its name in the results.
    Anomaly(&'static str),
    /// An echo differs from its request.
    WrongEcho,
    /// A final read of a counter is no possible sum.
    WrongSum,
    /// An id was generated more than once.
    DuplicateId,
    /// The history of a register is not linearizable.
    NotLinearizable,
    /// A key was missing after it had been written.
    Vanished,
    /// An operation failed or timed out.
    NoSuccess,
    /// The course of a successful operation.
    Operation,
    /// The faults, messages and operations of a node.
    Node,
    /// The path of a value through the cluster.
    Journey,
    /// The origin of an id that is unique.
    Id,
    /// The latency and the message count of a valid run.
    Cost,
    /// The result of the experiments.
    Cause {
        /// Whether the test is known to fail without any injected fault.
        needs_no_fault: bool,
    },
}

impl Topic {
    /// The name in reports and in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Crashed => "crashed",
            Self::Muted => "muted",
            Self::Silent => "silent",
            Self::Exception => "exception",
            Self::Waiting => "waiting",
            Self::Stopped => "stopped",
            Self::DataRace => "data-race",
            Self::Anomaly(name) => name,
            Self::WrongEcho => "wrong echo",
            Self::WrongSum => "wrong sum",
            Self::DuplicateId => "duplicate id",
            Self::NotLinearizable => "not linearizable",
            Self::Vanished => "vanished",
            Self::NoSuccess => "no success",
            Self::Operation => "operation",
            Self::Node => "node",
            Self::Journey => "journey",
            Self::Id => "id",
            Self::Cost => "cost",
            Self::Cause { .. } => "cause",
        }
    }

    /// Whether this is the result of the experiments.
    #[must_use]
    pub const fn is_cause(self) -> bool {
        matches!(self, Self::Cause { .. })
    }

    /// Whether nodes crashed, threw an exception or deadlocked. Any other anomaly may be a consequence of that.
    #[must_use]
    pub const fn is_node_failure(self) -> bool {
        matches!(self, Self::Crashed | Self::Silent | Self::Exception | Self::Waiting)
    }
}

impl Serialize for Topic {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("anomaly", self.name())?;
        if let Self::Cause { needs_no_fault } = self {
            map.serialize_entry("needs_no_fault", needs_no_fault)?;
        }
        map.end()
    }
}
