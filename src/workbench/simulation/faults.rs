//! The faults of the test kit. They are separate from the nemesis's own type, which can grow without breaking programs
//! that match on [`Fault`].

use gossip_gloomers_simulator::cluster::DiskFault;
use gossip_gloomers_simulator::nemesis::{self, NemesisAction};

/// A kind of fault that the nemesis can inject. [`HostFault`] has further kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The network is partitioned.
    Partition,
    /// Messages from some nodes to others are dropped, but not those in the other direction.
    OneWay,
    /// Nodes are paused and resumed.
    Pause,
    /// Nodes are killed and restarted.
    Kill,
    /// Nodes handle input and timers late.
    Slow,
    /// Clocks run at a wrong rate, or wall clocks jump forward.
    Skew,
}

impl Fault {
    /// All of these faults, in the order in which they are healed at the end of a test.
    pub const ALL: [Self; 6] = [Self::Partition, Self::OneWay, Self::Pause, Self::Kill, Self::Slow, Self::Skew];

    pub(super) const fn of_nemesis(self) -> nemesis::Fault {
        match self {
            Self::Partition => nemesis::Fault::Partition,
            Self::OneWay => nemesis::Fault::OneWay,
            Self::Pause => nemesis::Fault::Pause,
            Self::Kill => nemesis::Fault::Kill,
            Self::Slow => nemesis::Fault::Slow,
            Self::Skew => nemesis::Fault::Skew,
        }
    }

    /// Returns the name used on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.of_nemesis().name()
    }

    /// Returns the names in the history of the operations that start and stop this fault.
    #[must_use]
    pub const fn operations(self) -> (&'static str, &'static str) {
        self.of_nemesis().operations()
    }

    /// Returns whether this fault requires virtual time.
    #[must_use]
    pub const fn is_virtual(self) -> bool {
        self.of_nemesis().is_virtual()
    }

    /// Returns whether this fault partitions the network. Only one partition is active at a time, since a new partition
    /// would replace the previous one.
    #[must_use]
    pub const fn cuts(self) -> bool {
        self.of_nemesis().cuts()
    }

    /// Returns the operation that heals this fault on all nodes.
    #[must_use]
    pub fn end(self) -> NemesisAction {
        self.of_nemesis().end()
    }
}

/// A fault of a node's wall clock or disk, for [`Simulation::host_faults`](super::Simulation::host_faults).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostFault {
    /// Wall clocks jump back, and forward again when the fault ends.
    ClockBack,
    /// Disks fail in this way. A node may exit after a disk error, and is restarted when the fault ends.
    Disk(DiskFault),
}

impl HostFault {
    pub(super) const fn of_nemesis(self) -> nemesis::Fault {
        match self {
            Self::ClockBack => nemesis::Fault::ClockBack,
            Self::Disk(fault) => nemesis::Fault::Disk(fault),
        }
    }

    /// Returns the name used on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.of_nemesis().name()
    }

    /// Returns the names in the history of the operations that start and stop this fault.
    #[must_use]
    pub const fn operations(self) -> (&'static str, &'static str) {
        self.of_nemesis().operations()
    }
}
