//! Handles restarts: a peer's new incarnation, and this replica's own if its clock is behind an earlier start.
//!
//! An incarnation is the wall clock at the start of a process, and replicas ignore the messages of all but a node's
//! highest incarnation. If a clock was set back, the live process has the lower one. It learns that from the
//! acknowledgments of its peers, and *renews* itself: it continues as an incarnation above the one that they know.

use std::mem::take;

use super::incident::Incident;
use super::log::{INCARNATIONS_END, Origin};
use super::message::Message;
use super::peer::Confirmation;
use super::replica::Replica;
use super::timing::{Tick, whole_micros};
use crate::logging;
use crate::node::{Node, Peer};
use crate::outbox::Outbox;
use crate::time::Time;

/// A renewed incarnation exceeds the one that it overtakes by at most this many microseconds. The number is prime, so
/// that start times a whole number of seconds apart leave different remainders.
const RENEWAL_SPREAD: u64 = 1_000_003;

/// A replica overtakes only incarnations below this one, so that its new one is valid whatever a message says.
const OVERTAKABLE_END: u64 = INCARNATIONS_END / 2;

impl Replica {
    /// Returns the incarnation of this node that a message acknowledges, if it is higher than this replica's.
    #[inline]
    pub(super) fn incarnation_to_overtake(&self, message: &Message<'_>) -> Option<u64> {
        let acknowledged = message.header.ack?.incarnation;
        (self.me().incarnation < acknowledged && acknowledged < OVERTAKABLE_END).then_some(acknowledged)
    }

    /// Continues as an incarnation above `overtaken`. To the peers, this is a restart with a disk: the replica keeps
    /// its log and what is stable, and forgets everything about them. The caller must start replication again.
    #[cold]
    pub(super) fn renew<N: Node<Timer: From<Tick>>>(&mut self, overtaken: u64, out: &mut Outbox<N>) {
        // Two processes of this node may overtake the same incarnation. A step that depends on the start time makes it
        // very unlikely that they choose the same number.
        let step = 1 + (self.me().incarnation % RENEWAL_SPREAD);
        let incarnation = overtaken + step;
        logging::warn!("the clock is behind this node's previous start; continuing as incarnation {incarnation}");

        let log = take(&mut self.log);
        let mut renewed = Self::new(self.me, incarnation, self.links.len(), self.rounds.max_staleness(), log);
        renewed.stability = take(&mut self.stability);
        // The timers that are already set will still fire.
        renewed.timers = take(&mut self.timers);
        *self = renewed;

        if self.stability.is_tracked() {
            // This node takes part in stability, so its new incarnation needs a join of its own.
            self.track_stability(out);
        } else if self.stability.is_used {
            // Only other nodes track stability so far, but that already rules out direct mode.
            self.use_stability(whole_micros(out.now()));
        }
    }

    /// Records an incarnation of `node`, learned from any peer, unless it is known or outdated. If it replaces another
    /// one, the node has restarted, and this replica forgets what it knew about the node's log.
    pub(super) fn record_incarnation(&mut self, node: Peer, incarnation: u64, now: Time) {
        let link = &mut self.links[node];
        if node == self.me || !link.is_new_incarnation(incarnation) {
            return;
        }

        if link.incarnation.is_none() {
            // A replica that has restored or kept its log may hold operations of a higher incarnation. The node must
            // then renew itself, or its present operations would count as late ones of a dead process.
            link.incarnation = Some(incarnation).max(self.log.highest_incarnation(node));
            if self.stability.is_used {
                // The earlier messages did not name this incarnation, so the peer has ignored their operations.
                link.outbound.rewind();
            }
            return;
        }

        Incident::Restarted.log(node, now);
        link.restart(incarnation, now);
        self.forget_source(node);
        if self.parent == Some(node) {
            // The new process knows neither this follower nor the old schedule.
            self.slots = None;
            self.ping(node, now);
        } else {
            // The new process may be missing any operation.
            self.schedule_update(node, now);
        }
    }

    /// Called when `from` delivers the first operation of `origin`. If this replica knows a higher incarnation of that
    /// node, it demands a new confirmation of it, because the higher one is the dead one if the clock was set back.
    pub(super) fn on_first_operation_of(&mut self, origin: Origin, from: Peer, now: Time) {
        let node = Peer::at(origin.node as usize);
        // The known incarnation has sent the operation itself, so it must have run after the one that created it.
        if node == from {
            return;
        }
        if self.links[node].is_old_incarnation(origin.incarnation) {
            self.links[node].confirmation = Confirmation::Pending { since: now };
        }
    }

    /// Confirms that the sender has run at the same time as this replica, if its message acknowledges this incarnation
    /// and is recent enough.
    pub(super) fn try_to_confirm(&mut self, from: Peer, message: &Message<'_>, now: Time) {
        let Confirmation::Pending { since } = self.links[from].confirmation else { return };
        let Some(ack) = message.header.ack else { return };
        if ack.incarnation != self.me().incarnation {
            return;
        }

        // An acknowledgment without an echo is still newer than this replica's start, because it names this replica.
        let sent_after = ack.echoed_time(now).unwrap_or(Time::ZERO);
        if sent_after >= since {
            self.links[from].confirmation = Confirmation::Confirmed;
        }
    }
}
