//! The timed events of a replica, and the delays that several gossip modules share.

use crate::node::Peer;
use crate::time::{Duration, Time};

/// Upper limit of `--max-staleness`, and of the period that a replica accepts from a hub.
#[doc(hidden)]
pub const MAX_STALENESS: Duration = Duration::from_secs(3600);

/// How long a replica waits for the operations that it requested from one peer before it asks another.
pub(super) const SOURCE_TIMEOUT: Duration = Duration::from_secs(1);

/// The interval at which an idle hub contacts a node that does not follow it.
pub(super) const CONTACT_INTERVAL: Duration = Duration::from_millis(700);

/// How long a follower without new operations delays an acknowledgment. After this delay, the acknowledgment is sent in
/// the follower's next slot.
pub(super) const ACK_DELAY: Duration = Duration::from_secs(2);

/// In direct mode, how long a follower waits before it reports which operations it has received.
pub(super) const DIRECT_ACK_DELAY: Duration = Duration::from_secs(4);

/// Maximum delay of a replica's timer. A timer is always pending, because an engine without timers cannot notice that
/// its process was suspended.
pub(super) const MAX_TIMER_DELAY: Duration = Duration::from_secs(3600);

/// The timer that a replica sets. The node must forward it to [`Replicated::on_tick`](super::Replicated::on_tick).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tick;

/// An action that is due at a deadline.
#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// Send new operations directly to all nodes.
    SendDirect,
    /// Tell other nodes that this replica has become a hub.
    Announce,
    /// Start a round.
    Round,
    /// Choose a parent based on the replies received so far.
    Choose,
    /// Check that the neighbors are reachable and know this incarnation.
    Audit,
    /// Send the parent a delayed acknowledgment in the next slot. Slots move, so the slot is not chosen any earlier.
    Acknowledge,
    /// Send a message to a peer.
    Send(Peer),
    /// Assume that the unacknowledged messages to a peer were lost.
    Timeout(Peer),
}

impl From<Event> for usize {
    fn from(event: Event) -> Self {
        match event {
            Event::SendDirect => 0,
            Event::Announce => 1,
            Event::Round => 2,
            Event::Choose => 3,
            Event::Audit => 4,
            Event::Acknowledge => 5,
            Event::Send(peer) => 6 + 2 * peer.index(),
            Event::Timeout(peer) => 7 + 2 * peer.index(),
        }
    }
}

/// Rounds a time down to whole microseconds. Messages carry microseconds, so replicas compute at that precision too.
pub(super) fn whole_micros(now: Time) -> Time {
    Time::from_nanos(now.as_nanos() / 1000 * 1000)
}
