//! A peer from which this replica can fetch missing operations. `sources.rs` decides which one to ask.

use super::log::{Digest, Position};
use crate::node::Peer;
use crate::time::Time;

/// A peer whose digest lists operations that this replica is missing.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) peer: Peer,
    /// The length of the peer's log when it sent the digest.
    pub(super) end: Position,
    /// The union of the peer's digests, without this replica's own operations.
    pub(super) held: Digest,
    /// When this replica sent its own digest to the peer, which is how it requests the missing operations.
    pub(super) requested_at: Option<Time>,
}

impl Source {
    /// Adds what was known about the same peer before. Two digests may arrive out of order, so their union counts.
    pub(super) fn absorb(&mut self, former: &Self) {
        self.held.merge(&former.held);
        self.end = self.end.max(former.end);
        self.requested_at = former.requested_at;
    }
}
