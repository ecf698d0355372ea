//! The jitter levels of the test kit. They are separate from the network's own type, which can grow without breaking
//! programs that match on [`Jitter`].

use gossip_gloomers_simulator::network::jitter;

/// The kind of machine that a test in virtual time simulates. [`Simulation::overloaded`](super::Simulation::overloaded)
/// selects a further kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Jitter {
    /// An ideal machine with no scheduling delays.
    #[default]
    None,
    /// An otherwise idle machine: delays are about 1 ms, and occasionally 10 ms.
    Quiet,
    /// A machine shared with other work: a node or the whole machine may stall for up to 30 ms.
    Busy,
}

impl Jitter {
    /// All of these jitter levels.
    pub const ALL: [Self; 3] = [Self::None, Self::Quiet, Self::Busy];

    pub(super) const fn of_network(self) -> jitter::Jitter {
        match self {
            Self::None => jitter::Jitter::None,
            Self::Quiet => jitter::Jitter::Quiet,
            Self::Busy => jitter::Jitter::Busy,
        }
    }

    /// Returns the name used on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.of_network().name()
    }
}
