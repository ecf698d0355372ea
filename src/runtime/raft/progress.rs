//! The leader's bookkeeping: how far each follower has replicated the log, and what its clients are waiting for.

use super::limits::HEARTBEAT;
use super::log::Session;
use super::message::Progress;
use crate::time::Time;

/// Maximum number of unacknowledged entries that are resent along with new ones, in case they were lost or reordered.
const OVERLAP: u64 = 64;

/// The state that a replica keeps only while it is the leader.
#[derive(Debug, Clone, Hash)]
pub(super) struct Leader {
    /// The number of the latest round. Starts at 0 in each term and only increases.
    pub(super) round: u64,
    /// The replication progress of each member, including the leader itself.
    pub(super) followers: Vec<Follower>,
    /// For each node, its latest command in the log, whether applied or not.
    pub(super) sessions: Vec<Session>,
}

/// Reads numbered up to `read`, which may be served once a quorum has acknowledged `round` and `index` is committed.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct ReadIndex {
    pub(super) read: u64,
    pub(super) round: u64,
    pub(super) index: u64,
}

/// A snapshot chunk that the leader has sent.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct SentChunk {
    pub(super) offset: u64,
    pub(super) sent_at: Time,
}

/// The leader's view of one member. The leader's own entry uses only `read`, `pending` and `read_index`.
#[derive(Debug, Clone, Copy, Hash, Default)]
pub(super) struct Follower {
    /// Highest index up to which the follower's log is known to match the leader's. At most the leader's last index.
    /// Decreases only when the follower loses its state.
    pub(super) match_index: u64,
    /// Highest log index sent to this follower. At least `match_index`. Entries after `match_index` may have been lost.
    pub(super) sent_index: u64,
    /// The latest round that the follower has acknowledged. At most the leader's round.
    pub(super) round: u64,
    /// When the follower's latest report arrived.
    pub(super) last_heard: Time,
    /// When the leader last sent the follower a message, directly or through a relay.
    pub(super) last_sent: Time,
    /// The number of snapshot bytes that the follower has reported receiving.
    pub(super) snapshot_offset: u64,
    /// The latest snapshot chunk, while a transfer is in progress.
    pub(super) last_chunk: Option<SentChunk>,
    /// Whether the latest append was cut short by the message size limit.
    pub(super) has_more: bool,
    /// The number of the latest read that the follower has requested.
    pub(super) read: u64,
    pub(super) pending: Pending,
    /// The reads being confirmed. They wait for the round in which they started rather than for the latest round,
    /// because under load a new round may always start before the previous one completes.
    pub(super) read_index: Option<ReadIndex>,
}

/// The event that a node's clients are waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) enum Pending {
    #[default]
    Nothing,
    /// The next round.
    NextRound,
    /// The next round, which must go to all nodes because an earlier round did not complete.
    Retry,
    /// A quorum that has acknowledged `round` and stored the log up to `index`.
    Majority { round: u64, index: u64 },
}

impl Leader {
    /// Resets the progress of a follower that has lost its state.
    pub(super) fn forget(&mut self, node: usize) {
        let Follower { last_heard, last_sent, .. } = self.followers[node];
        self.followers[node] = Follower { last_heard, last_sent, ..Follower::default() };
    }
}

impl Follower {
    /// Returns whether the follower has reported within the last two heartbeat intervals.
    pub(super) fn is_live(&self, now: Time) -> bool {
        now < self.last_heard + 2 * HEARTBEAT
    }

    /// Returns the index of the first entry to send, given the base index of the leader's log.
    pub(super) fn first_to_send(&self, base_index: u64) -> u64 {
        let first_unacknowledged = self.match_index + 1;
        let first_in_overlap = (self.sent_index + 1).saturating_sub(OVERLAP);
        let first_in_log = base_index + 1;
        first_unacknowledged.max(first_in_overlap).max(first_in_log)
    }

    /// Records an append response, and returns whether the follower is waiting for more entries or the next chunk.
    ///
    /// Indices are clamped to `last_index`, the end of the leader's log, because they may come from a faulty peer.
    pub(super) fn record_progress(&mut self, progress: Progress, last_index: u64) -> bool {
        match progress {
            Progress::Matches(index) => {
                let index = index.min(last_index);
                if index > self.match_index {
                    self.match_index = index;
                    // Only a higher index ends a snapshot transfer, because the follower also reports its old index
                    // during the transfer.
                    self.snapshot_offset = 0;
                    self.last_chunk = None;
                }
                self.sent_index = self.sent_index.max(self.match_index);
                self.has_more
            }
            // This response is stale, because the follower has acknowledged the entry since.
            Progress::Lacks(index) if index <= self.match_index => false,
            Progress::Lacks(index) => {
                self.sent_index = (index - 1).min(last_index);
                true
            }
            Progress::Received(bytes) => {
                self.snapshot_offset = bytes;
                true
            }
        }
    }
}
