//! The anomalies of all checkers, and one type that holds any of them. Names alone are ambiguous: `duplicated` is
//! harmless in a set, but it is the very bug that the checker of unique IDs looks for.

use std::fmt;

/// Defines an enum of anomalies and maps each variant to its name in the results.
macro_rules! anomalies {
    ($(#[$attribute:meta])* $type:ident { $($(#[$doc:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $type {
            $($(#[$doc])* $variant,)*
        }

        impl $type {
            /// Every variant, in declaration order.
            pub(in crate::check) const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns the name of the anomaly as it appears in the results.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

anomalies! {
    /// The anomalies of a set that Maelstrom does not report.
    SetAnomaly {
        /// A read returned a value more than once.
        Duplicated = "duplicated",
        /// A read returned a value whose add had not been invoked.
        Invented = "invented",
        /// A read returned a value whose add failed.
        Failed = "failed",
        /// A final read missed a value that was known.
        Missing = "missing",
    }
}

anomalies! {
    /// An anomaly that Jepsen's kafka checker reports.
    LogAnomaly {
        /// A poll returned a message whose send failed.
        AbortedRead = "G1a",
        /// A poll completed before the send of its message was invoked.
        RealtimeCycle = "G1c-realtime",
        /// A message appears at more than one offset.
        Duplicate = "duplicate",
        /// The dependency graph is empty.
        EmptyGraph = "empty-transaction-graph",
        /// An offset holds more than one message.
        InconsistentOffsets = "inconsistent-offsets",
        /// A single operation polled messages out of log order.
        IntNonmonotonicPoll = "int-nonmonotonic-poll",
        /// The sends of a single transaction appear out of order in the log.
        IntNonmonotonicSend = "int-nonmonotonic-send",
        /// A single operation skipped messages in its polls.
        IntPollSkip = "int-poll-skip",
        /// Other messages were interleaved with the sends of a single transaction.
        IntSendSkip = "int-send-skip",
        /// A message was never polled, although a later one was.
        LostWrite = "lost-write",
        /// A poll started at or before the last message that the same process's previous poll had returned.
        NonmonotonicPoll = "nonmonotonic-poll",
        /// Two consecutive sends by one process appear out of order in the log.
        NonmonotonicSend = "nonmonotonic-send",
        /// A process skipped messages from one poll to the next.
        PollSkip = "poll-skip",
        /// A transaction polled a message that it sent itself.
        PrecommittedRead = "precommitted-read",
        /// A [`Self::RealtimeCycle`] exists.
        CycleExists = "strong-PL-2-cycle-exists",
        /// An acknowledged message was never polled.
        Unseen = "unseen",
    }
}

anomalies! {
    /// An anomaly in the committed offsets.
    CommitAnomaly {
        /// A node listed a lower offset than one whose commit it had acknowledged, and no other commit explains the
        /// lower offset.
        Forgotten = "forgotten-commit",
        /// A node listed an offset that no client had tried to commit.
        Invented = "invented-commit",
    }
}

anomalies! {
    /// An anomaly known to Elle, one that only our own rules detect, or a violation of a visibility guarantee.
    #[allow(missing_docs, reason = "Adya (1999) and Elle define these names, and `DESCRIPTIONS` explains them")]
    TxnAnomaly {
        GNonadjacent = "G-nonadjacent",
        GNonadjacentItem = "G-nonadjacent-item",
        GNonadjacentItemProcess = "G-nonadjacent-item-process",
        GNonadjacentItemRealtime = "G-nonadjacent-item-realtime",
        GNonadjacentProcess = "G-nonadjacent-process",
        GNonadjacentRealtime = "G-nonadjacent-realtime",
        GSingle = "G-single",
        GSingleItem = "G-single-item",
        GSingleItemProcess = "G-single-item-process",
        GSingleItemRealtime = "G-single-item-realtime",
        GSingleProcess = "G-single-process",
        GSingleRealtime = "G-single-realtime",
        G0 = "G0",
        G0Process = "G0-process",
        G0Realtime = "G0-realtime",
        G1 = "G1",
        G1Process = "G1-process",
        G1Realtime = "G1-realtime",
        G1a = "G1a",
        G1b = "G1b",
        G1c = "G1c",
        G1cProcess = "G1c-process",
        G1cRealtime = "G1c-realtime",
        G2 = "G2",
        G2Item = "G2-item",
        G2ItemProcess = "G2-item-process",
        G2ItemRealtime = "G2-item-realtime",
        G2Process = "G2-process",
        G2Realtime = "G2-realtime",
        Pl1Cycle = "PL-1-cycle-exists",
        Pl2Cycle = "PL-2-cycle-exists",
        Pl299Cycle = "PL-2.99-cycle-exists",
        Pl3Cycle = "PL-3-cycle-exists",
        PlSiCycle = "PL-SI-cycle-exists",
        PlSsCycle = "PL-SS-cycle-exists",
        MismatchedReply = "changed-answer",
        ConflictingOrder = "conflicting-order",
        Timeout = "cycle-search-timeout",
        CyclicVersions = "cyclic-versions",
        DirtyUpdate = "dirty-update",
        DuplicateElements = "duplicate-elements",
        EmptyGraph = "empty-transaction-graph",
        FracturedRead = "fractured-read",
        FutureRead = "future-read",
        IgnoredOverwrite = "ignored-overwrite",
        IncompatibleOrder = "incompatible-order",
        Internal = "internal",
        Invented = "invented-value",
        LostUpdate = "lost-update",
        MissedDependency = "missed-dependency",
        MissedOwnWrite = "missed-own-write",
        NonmonotonicRead = "nonmonotonic-read",
        PrematureRead = "premature-read",
        ReorderedAppend = "reordered-append",
        StaleRead = "stale-read",
        StrongPl1Cycle = "strong-PL-1-cycle-exists",
        StrongPl2Cycle = "strong-PL-2-cycle-exists",
        StrongSessionPl1Cycle = "strong-session-PL-1-cycle-exists",
        StrongSessionPl2Cycle = "strong-session-PL-2-cycle-exists",
        StrongSessionSerializableCycle = "strong-session-serializable-cycle-exists",
        StrongSessionSiCycle = "strong-session-snapshot-isolation-cycle-exists",
        StrongSiCycle = "strong-snapshot-isolation-cycle-exists",
    }
}

anomalies! {
    /// The errors of a bank's read, with Jepsen's names. A read is reported only with the first error that it has.
    BankAnomaly {
        /// The read has an account that neither the reference read nor a transfer names.
        UnexpectedKey = "unexpected-key",
        /// An account has no balance.
        NilBalance = "nil-balance",
        /// The balances do not add up to the total.
        WrongTotal = "wrong-total",
        /// A balance is below zero.
        NegativeValue = "negative-value",
    }
}

anomalies! {
    /// The ways in which a lock can fail to be linearizable.
    MutexAnomaly {
        /// An acquire succeeded while the lock was held.
        TwoHolders = "two-holders",
        /// A release succeeded while the lock was free, or while another owner held a re-entrant lock.
        NoHolder = "no-holder",
        /// A new holder's fencing token was not greater than all earlier ones, or a holder's token changed.
        WrongToken = "wrong-token",
    }
}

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
    Txn(TxnAnomaly),
    Bank(BankAnomaly),
    Mutex(MutexAnomaly),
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
        all.extend(TxnAnomaly::ALL.iter().copied().map(Self::Txn));
        all.extend(BankAnomaly::ALL.iter().copied().map(Self::Bank));
        all.extend(MutexAnomaly::ALL.iter().copied().map(Self::Mutex));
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
