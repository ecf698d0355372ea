//! One type for the anomalies of all checkers. Names alone are ambiguous: `duplicated` is harmless in a set, but it is
//! the very bug that the checker of unique IDs looks for.

use std::fmt;

use super::kafka::LogAnomaly;
use super::kafka::commits::CommitAnomaly;
use super::linearizable::mutex;
use super::set_full::SetAnomaly;
use super::{bank, txn};

anomalies! {
    /// The anomalies that need no enum of their own, because their checkers only report them.
    BasicAnomaly {
        /// An acknowledged value is missing from the last read of a set.
        LostValue = "lost",
        /// No value of a set became visible in all later reads.
        NoneStable = "none-stable",
        /// An echo reply differs from its request.
        WrongEcho = "errors",
        /// An ID was generated more than once.
        DuplicateId = "duplicated",
        /// A final read of a counter is not a possible total.
        WrongSum = "errors",
        /// An earlier read of a counter is not the sum of any subset of the adds.
        ImpossibleRead = "impossible-read",
        /// The history of a register is not linearizable.
        NotLinearizable = "failures",
        /// A key was missing after an acknowledged write.
        Vanished = "vanished",
        /// A queue never delivered an acknowledged message.
        LostMessage = "lost",
        /// A queue delivered a message that was not enqueued.
        UnexpectedMessage = "unexpected",
        /// A queue delivered a message more often than it may.
        DuplicateMessage = "duplicated",
        /// A queue delivered messages in the wrong order.
        OutOfOrder = "out-of-order",
        /// The replies are too contradictory for the checker to analyze.
        UncheckableReplies = "uncheckable-replies",
    }
}

/// The kind of a [`Violation`](super::Violation).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the variants are named after their types")]
pub enum AnomalyKind {
    Set(SetAnomaly),
    Basic(BasicAnomaly),
    Log(LogAnomaly),
    Commit(CommitAnomaly),
    Txn(txn::Anomaly),
    Bank(bank::Anomaly),
    Mutex(mutex::Anomaly),
    /// The name of a finding that is no anomaly of a workload's checker: the reason for an unknown verdict, a finding
    /// about the run as a whole, or one that the user has defined.
    Other(&'static str),
}

impl AnomalyKind {
    /// Returns the anomalies of all workloads.
    #[must_use]
    pub fn built_in() -> Vec<Self> {
        let mut all = Vec::new();
        all.extend(SetAnomaly::ALL.iter().copied().map(Self::Set));
        all.extend(BasicAnomaly::ALL.iter().copied().map(Self::Basic));
        all.extend(LogAnomaly::ALL.iter().copied().map(Self::Log));
        all.extend(CommitAnomaly::ALL.iter().copied().map(Self::Commit));
        all.extend(txn::Anomaly::ALL.iter().copied().map(Self::Txn));
        all.extend(bank::Anomaly::ALL.iter().copied().map(Self::Bank));
        all.extend(mutex::Anomaly::ALL.iter().copied().map(Self::Mutex));
        all
    }

    /// Returns the name of the anomaly as it appears in the results.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Set(anomaly) => anomaly.name(),
            Self::Basic(anomaly) => anomaly.name(),
            Self::Log(anomaly) => anomaly.name(),
            Self::Commit(anomaly) => anomaly.name(),
            Self::Txn(anomaly) => anomaly.name(),
            Self::Bank(anomaly) => anomaly.name(),
            Self::Mutex(anomaly) => anomaly.name(),
            Self::Other(name) => name,
        }
    }
}

impl From<BasicAnomaly> for AnomalyKind {
    fn from(anomaly: BasicAnomaly) -> Self {
        Self::Basic(anomaly)
    }
}

impl fmt::Display for AnomalyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
