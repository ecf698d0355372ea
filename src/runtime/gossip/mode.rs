//! The two ways in which a new operation travels.

use super::timing::{ACK_DELAY, DIRECT_ACK_DELAY};
use crate::time::Duration;

/// How a replica spreads its new operations.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Operations go to the hub, which batches them in rounds.
    #[default]
    Rounds,
    /// The staleness bound leaves no time for batching and two hops, so operations go straight to all nodes. Rounds
    /// only compare digests and repair losses.
    Direct,
}

impl Mode {
    /// Returns how long a follower delays an acknowledgment.
    pub(super) const fn ack_delay(self) -> Duration {
        match self {
            Self::Rounds => ACK_DELAY,
            Self::Direct => DIRECT_ACK_DELAY,
        }
    }
}
