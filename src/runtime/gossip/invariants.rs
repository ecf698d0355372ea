//! Asserts that a replica's state is consistent, and that it never relies on a peer to notice a loss.

use super::replica::Replica;
use super::timing::Event;
use crate::node::Peer;

impl Replica {
    /// Asserts that the state kept for `peer` is consistent with the log. This holds no matter what the peer sends,
    /// because acknowledged positions are clamped on receipt.
    pub(super) fn assert_invariants(&self, peer: Peer) {
        let outbound = &self.links[peer].outbound;
        let end = self.log.end();
        let stable_end = self.stability.decided();

        assert!(self.parent != Some(self.me), "a replica never follows itself");
        assert!(outbound.sent <= end, "sent positions are within the log");
        assert!(outbound.held.end() <= end, "acknowledged positions are within the log");
        assert!(outbound.stable_acked <= stable_end && stable_end <= end, "stable positions are within the log");
    }

    /// Returns whether this replica has work to do for `peer`, but no deadline that will do it. This must never be the
    /// case between two events, or an operation would wait until the peer happens to send something. An audit does not
    /// count as such a deadline, because it comes too rarely.
    pub(super) fn is_neglected(&self, peer: Peer) -> bool {
        if self.must_contact(peer) {
            !self.deadlines.is_set(Event::Round)
        } else if self.is_neighbor(peer) {
            self.has_work_for(peer) && !self.has_deadline_for(peer) && !self.will_update_in_round(peer)
        } else {
            // Other nodes are responsible for this peer.
            false
        }
    }

    /// Returns whether there is something to send to `neighbor`, an acknowledgment to wait for, or a suspicion to act
    /// on.
    fn has_work_for(&self, neighbor: Peer) -> bool {
        let link = &self.links[neighbor];
        self.needs_update(neighbor) || link.outbound.awaits_ack() || !link.is_trusted()
    }

    /// Returns whether `neighbor` is a follower that needs an update, and a round is certain to bring it.
    fn will_update_in_round(&self, neighbor: Peer) -> bool {
        if !self.is_follower(neighbor) || !self.needs_update(neighbor) {
            return false;
        }
        // A replica that has a parent starts a round when it hears from that parent, or when it chooses another.
        let awaits_parent = self.parent.is_some_and(|parent| self.has_deadline_for(parent));
        self.deadlines.is_set(Event::Round) || awaits_parent
    }

    /// Returns whether a deadline will send to `neighbor`, time it out, or replace it if it is a suspected parent.
    fn has_deadline_for(&self, neighbor: Peer) -> bool {
        let will_send = self.deadlines.is_set(Event::Send(neighbor));
        let will_time_out = self.deadlines.is_set(Event::Timeout(neighbor));
        let will_replace = !self.links[neighbor].is_trusted() && self.deadlines.is_set(Event::Choose);
        will_send || will_time_out || will_replace
    }
}
