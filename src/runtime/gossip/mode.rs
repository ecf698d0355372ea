//! The two ways in which a new operation travels, and the change from one to the other.
//!
//! A hub chooses the mode, and its followers adopt it from the hub's messages. Nodes therefore disagree for a while
//! after a change. No operation waits because of that: an operation that has started on its way through the hub is
//! *relayed*, which means that every node in direct mode passes it on at once.

use super::replica::Replica;
use super::timing::{ACK_DELAY, DIRECT_ACK_DELAY, Event};
use crate::node::Peer;
use crate::time::{Duration, Time};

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

impl Replica {
    /// Changes the mode, tells the followers, and sends the operations that were waiting under the former mode.
    pub(super) fn set_mode(&mut self, mode: Mode, now: Time) {
        if std::mem::replace(&mut self.mode, mode) != mode {
            log::info!("changed to mode {mode:?}");
            self.waiting = None;
            self.relay(now);
            self.notify_followers(now);
        }
    }

    /// Passes on all operations at once, because some may not have been sent to all nodes.
    pub(super) fn relay(&mut self, now: Time) {
        self.relay_end = self.log.end();
        if let Some(parent) = self.parent.filter(|parent| self.lacks(*parent)) {
            self.deadlines.by(Event::Send(parent), now);
        }
        self.deadlines.by(Event::Round, now);
    }

    /// Returns the mode of the next message to `peer`. Relayed operations travel as they would in rounds.
    pub(super) fn mode_toward(&self, peer: Peer) -> Mode {
        match self.mode {
            Mode::Direct if !self.links[peer].outbound.lacks(self.relay_end) => Mode::Direct,
            Mode::Direct | Mode::Rounds => Mode::Rounds,
        }
    }
}
