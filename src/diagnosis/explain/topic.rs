//! The kinds of explanation.

use gossip_gloomers_checker::check::BasicAnomaly;
use gossip_gloomers_simulator::judge::{AnomalyRow, Disturbance};
use serde::ser::{Serialize, SerializeMap as _, Serializer};

use super::RunInfo;

/// The kind of an explanation. In JSON, the topic's [name](Self::name) is stored under the key `anomaly`, next to the
/// topic's fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Topic {
    /// Nodes exited before the end of the test.
    Crashed,
    /// A client program hung or printed an invalid line.
    Client,
    /// The test was cut short because the nodes flooded the network.
    Flood,
    /// A node printed an invalid message, and its later output was ignored.
    Muted,
    /// An exception prevented a running node from replying.
    Silent,
    /// A node logged an exception that had no visible effect.
    Exception,
    /// Nodes stopped replying after their requests to each other went unanswered.
    Waiting,
    /// A running node stopped sending messages.
    Stopped,
    /// A race detector reported a data race.
    DataRace,
    /// A program violated one of its own assertions.
    Assertion,
    /// Two facts that programs reported break their rule.
    Fact,
    /// An anomaly found by a checker, identified by its name in the results.
    Anomaly(&'static str),
    /// The replies contradict the requests, so the checker rejected the history.
    Impossible,
    /// An echo reply differs from its request.
    WrongEcho,
    /// A counter's final read is not a possible sum of the adds.
    WrongSum,
    /// An ID was generated more than once.
    DuplicateId,
    /// The history of a register is not linearizable.
    NotLinearizable,
    /// A key was missing after it had been written.
    Vanished,
    /// A reply broke its schema.
    MalformedReply,
    /// An operation failed or timed out.
    NoSuccess,
    /// Every operation of one type was refused with an error that a correct node may return too, as a cas on a missing
    /// key is. Reports name it like [`Self::NoSuccess`].
    Refused,
    /// A check did not pass, and nothing more specific is known.
    FailedCheck,
    /// The trace of a successful operation.
    Operation,
    /// The faults, messages and operations of a node.
    Node,
    /// The path of a value through the cluster.
    Journey,
    /// The origin of a unique ID.
    Id,
    /// The latency and the message count of a run that lost nothing.
    Cost,
    /// The branches of the program that never ran.
    Unreached,
    /// The result of the experiments, which rerun variants of a failed test to find its cause.
    Cause {
        /// Whether the test is known to fail without any injected fault.
        needs_no_fault: bool,
    },
}

impl Topic {
    /// No transaction depends on another, so the checker had nothing to check.
    pub const EMPTY_GRAPH: Self = Self::Anomaly("empty-transaction-graph");

    /// Returns whether the explanation is about an operation that did not succeed.
    #[must_use]
    pub const fn is_unsuccessful(self) -> bool {
        matches!(self, Self::NoSuccess | Self::Refused)
    }

    /// Returns whether the explanation is about missing updates, which a stalled node may still hold.
    pub(crate) fn may_follow_stall(self) -> bool {
        matches!(self, Self::WrongSum | Self::Anomaly("lost" | "unseen"))
    }

    /// Returns whether the run was interrupted, and messages that had yet to arrive could explain the anomaly.
    pub(super) fn may_be_delay_in(self, run: &RunInfo) -> bool {
        run.has_interrupted_history() && self.may_be_delay()
    }

    /// Returns whether messages that had yet to arrive could explain the anomaly.
    #[must_use]
    pub fn may_be_delay(self) -> bool {
        // Muting, too, only keeps messages from arriving.
        let may_lack_messages =
            |row: AnomalyRow| row.may_follow(Disturbance::Abort) || row.may_follow(Disturbance::Muting);
        self.anomaly_row().is_some_and(may_lack_messages)
    }

    /// Returns the rules of the anomaly, if the explanation is about an anomaly of a workload.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other topics are not about the history")]
    pub(crate) fn anomaly_row(self) -> Option<AnomalyRow> {
        let anomaly = match self {
            Self::Anomaly(name) => return AnomalyRow::named(name),
            Self::WrongEcho => BasicAnomaly::WrongEcho,
            Self::WrongSum => BasicAnomaly::WrongSum,
            Self::DuplicateId => BasicAnomaly::DuplicateId,
            Self::NotLinearizable => BasicAnomaly::NotLinearizable,
            Self::Vanished => BasicAnomaly::Vanished,
            _ => return None,
        };
        Some(AnomalyRow::of(anomaly.into()))
    }

    /// Returns the label that precedes the explanation's title in a printed report.
    #[must_use]
    pub fn label(self) -> &'static str {
        if self.is_unsuccessful() {
            "unsuccessful"
        } else if matches!(self, Self::Impossible) {
            "impossible reply"
        } else if matches!(self, Self::Anomaly("undecided")) {
            "unknown"
        } else {
            self.name()
        }
    }

    /// Returns the name that identifies the topic in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Crashed => "crashed",
            Self::Client => "client",
            Self::Flood => "flood",
            Self::Muted => "muted",
            Self::Silent => "silent",
            Self::Exception => "exception",
            Self::Waiting => "waiting",
            Self::Stopped => "stopped",
            Self::DataRace => "data-race",
            Self::Assertion => "assertion",
            Self::Fact => "fact",
            Self::Anomaly(name) => name,
            Self::Impossible => "undecided",
            Self::WrongEcho => "wrong echo",
            Self::WrongSum => "wrong sum",
            Self::DuplicateId => "duplicate id",
            Self::NotLinearizable => "not linearizable",
            Self::Vanished => "vanished",
            Self::NoSuccess | Self::Refused => "no success",
            Self::MalformedReply => "malformed reply",
            Self::FailedCheck => "failed check",
            Self::Operation => "operation",
            Self::Node => "node",
            Self::Journey => "journey",
            Self::Id => "id",
            Self::Cost => "cost",
            Self::Unreached => "unreached",
            Self::Cause { .. } => "cause",
        }
    }

    /// Returns whether this is the result of the experiments.
    #[must_use]
    pub const fn is_cause(self) -> bool {
        matches!(self, Self::Cause { .. })
    }

    /// Returns whether a node or a client crashed, flooded the network or stopped working, which may have caused any
    /// other anomaly.
    #[must_use]
    pub const fn is_node_failure(self) -> bool {
        matches!(
            self,
            Self::Crashed | Self::Client | Self::Flood | Self::Muted | Self::Silent | Self::Waiting | Self::Stopped
        )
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
