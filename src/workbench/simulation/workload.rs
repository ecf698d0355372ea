//! The workloads of the test kit. The kit runs no client programs, so the workloads that need one are left out.

use gossip_gloomers_simulator::workload;

/// Identifies a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WorkloadKind {
    /// Challenge 1: echo.
    Echo,
    /// Challenge 2: unique ID generation.
    UniqueIds,
    /// Challenge 3: broadcast.
    Broadcast,
    /// A set that only grows.
    GSet,
    /// Challenge 4: a counter that only grows.
    GCounter,
    /// A counter that can increase and decrease.
    PnCounter,
    /// Challenge 5: Kafka-style logs.
    Kafka,
    /// Registers with compare-and-set.
    LinKv,
    /// Transactions on lists.
    TxnListAppend,
    /// Challenge 6: transactions on registers.
    TxnRwRegister,
}

impl WorkloadKind {
    /// All workloads, sorted by name.
    pub const ALL: [Self; 10] = [
        Self::Broadcast,
        Self::Echo,
        Self::GCounter,
        Self::GSet,
        Self::Kafka,
        Self::LinKv,
        Self::PnCounter,
        Self::TxnListAppend,
        Self::TxnRwRegister,
        Self::UniqueIds,
    ];

    /// Returns the workload's name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.kind().name()
    }

    pub(crate) const fn kind(self) -> workload::WorkloadKind {
        match self {
            Self::Echo => workload::WorkloadKind::Echo,
            Self::UniqueIds => workload::WorkloadKind::UniqueIds,
            Self::Broadcast => workload::WorkloadKind::Broadcast,
            Self::GSet => workload::WorkloadKind::GSet,
            Self::GCounter => workload::WorkloadKind::GCounter,
            Self::PnCounter => workload::WorkloadKind::PnCounter,
            Self::Kafka => workload::WorkloadKind::Kafka,
            Self::LinKv => workload::WorkloadKind::LinKv,
            Self::TxnListAppend => workload::WorkloadKind::TxnListAppend,
            Self::TxnRwRegister => workload::WorkloadKind::TxnRwRegister,
        }
    }

    /// The inverse of [`Self::kind`].
    #[cfg(feature = "command")]
    pub(crate) const fn of(kind: workload::WorkloadKind) -> Self {
        // A `const fn` can use neither iterators nor `PartialEq`.
        let mut index = 0;
        while Self::ALL[index].kind() as u8 != kind as u8 {
            index += 1;
        }
        Self::ALL[index]
    }
}
