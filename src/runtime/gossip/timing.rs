//! The timed events of a replica, and their fixed delays.
//!
//! `docs/gossip.md` has a table of who sets each event. The delays that depend on the network are derived in
//! `latency.rs` and `rounds.rs`.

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

/// The delay before the rest of a partial message is sent, which gives the receiver time to process the first part.
pub(super) const CONTINUATION_DELAY: Duration = Duration::from_millis(10);

/// Minimum time between two messages to the same peer, so that two replicas can never flood each other with replies.
pub(super) const MIN_SEND_INTERVAL: Duration = Duration::from_millis(1);

/// The interval between audits while a neighbor has not confirmed that it knows this replica.
pub(super) const AUDIT_INTERVAL: Duration = Duration::from_secs(2);

/// A replica pings its parent after receiving nothing from it for this long. Otherwise, a replica with nothing to send
/// would never notice that the parent is gone.
pub(super) const PING_AFTER: Duration = Duration::from_secs(12);

/// The same interval for a parent other than node 0. After a restart, such a parent follows node 0 and never contacts
/// its former followers, which may hold the only copy of some operations.
pub(super) const PING_SUBSTITUTE_AFTER: Duration = Duration::from_secs(5);

/// Minimum time for which a new replica waits to be contacted before its first audit. A hub waits this much longer.
pub(super) const MIN_FIRST_AUDIT: Duration = Duration::from_secs(1);

/// Maximum time for which a new follower waits to be contacted before its first audit.
pub(super) const MAX_FIRST_AUDIT: Duration = Duration::from_secs(15);

/// Minimum time for which a replica collects replies before it chooses a parent.
pub(super) const MIN_REPLY_TIMEOUT: Duration = Duration::from_millis(50);

/// Two lost messages within this time indicate a lossy network.
pub(super) const LOSS_WINDOW: Duration = Duration::from_secs(5);

/// For how long every message repeats all unacknowledged operations once the network seems lossy. This costs bytes, but
/// repairs a loss without waiting to detect it.
pub(super) const REPEAT_FOR: Duration = Duration::from_secs(3);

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
    /// Numbers the events without gaps. Events that are due at the same time fire in this order.
    fn from(event: Event) -> Self {
        const FIRST_PEER_EVENT: usize = 6;
        const EVENTS_PER_PEER: usize = 2;

        match event {
            Event::SendDirect => 0,
            Event::Announce => 1,
            Event::Round => 2,
            Event::Choose => 3,
            Event::Audit => 4,
            Event::Acknowledge => 5,
            Event::Send(peer) => FIRST_PEER_EVENT + EVENTS_PER_PEER * peer.index(),
            Event::Timeout(peer) => FIRST_PEER_EVENT + EVENTS_PER_PEER * peer.index() + 1,
        }
    }
}

/// Rounds a time down to whole microseconds. Messages carry microseconds, so replicas compute at that precision too.
pub(super) fn whole_micros(now: Time) -> Time {
    Time::from_nanos(now.as_nanos() / 1000 * 1000)
}

/// Rounds a time up to whole microseconds.
#[inline]
pub(super) fn ceil_micros(time: Time) -> Time {
    whole_micros(time + Duration::from_nanos(999))
}
