//! The timers of a Raft replica.

/// An action that is due at a deadline. Timers with equal deadlines fire in the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Timer {
    /// A follower sends its commands, reads and append response to the leader. The leader starts a round.
    Send,
    /// The leader sends new entries to the followers that were not needed for a majority.
    CatchUp,
    /// The leader sends a heartbeat to idle followers.
    Heartbeat,
    /// A follower campaigns, the leader checks that it still has a quorum, or a recovering replica repeats its hello.
    Election,
    /// Requests that have not completed are retransmitted.
    Retry,
    /// The oldest client request times out.
    Expiry,
}

impl From<Timer> for usize {
    fn from(timer: Timer) -> Self {
        timer as Self
    }
}
