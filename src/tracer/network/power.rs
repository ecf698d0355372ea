//! Power failures. A machine without power sends nothing, so its peers are left with half-open connections. A peer
//! learns of the failure only by sending something: the restarted machine answers with a reset (RFC 9293, section
//! 3.5.1), or the attempts time out.

use rustix::io::Errno;

use super::connection::{CLIENT, End, ProbeTimer, Side, opposite};
use super::options::Keepalive;
use super::socket::{ConnectionId, SocketState};
use super::stream::Delivery;
use super::{Event, Network};
use gossip_gloomers_runtime::time::Time;

impl Network {
    /// Cuts the power of a node whose processes have been killed since the last exchange. Returns whether that has left
    /// another node with a half-open connection.
    pub(crate) fn cut_power(&mut self, node: usize, now: Time) -> bool {
        self.paths.has_power[node] = false;
        for id in self.sockets_of(node) {
            self.remove(id);
        }

        let mut leaves_half_open = false;
        let connections: Vec<_> = self.connections.keys().copied().collect();
        for id in connections {
            let Some(side) = self.side_lost_with(node, id) else { continue };
            let peer = &self.connections[&id].sides[opposite(side)];
            if peer.node == node {
                // Both sides have lost power, so neither is left to notice.
                self.connections.remove(&id);
            } else {
                leaves_half_open |= peer.socket.is_some();
                self.vanish(id, side, now);
            }
        }
        leaves_half_open
    }

    /// Returns the side of a connection that a power failure of `node` ends, if any.
    fn side_lost_with(&self, node: usize, id: ConnectionId) -> Option<usize> {
        let sides = &self.connections[&id].sides;
        if self.is_connecting(&sides[CLIENT]) {
            // The client repeats its SYN, which the node may answer after its restart.
            return None;
        }
        // A side that vanished in an earlier power failure needs no change.
        sides.iter().position(|side| side.node == node && !side.has_vanished())
    }

    /// Returns whether a client still waits for the reply to its SYN.
    fn is_connecting(&self, client: &Side) -> bool {
        let socket = client.socket.and_then(|id| self.sockets.get(&id));
        socket.is_some_and(|socket| matches!(socket.state, SocketState::Connecting(_)))
    }

    /// Ends one side of a connection silently, and starts the timers through which its peer may notice.
    fn vanish(&mut self, id: ConnectionId, side: usize, now: Time) {
        let peer = opposite(side);
        let is_peer_sending = self.connections[&id].sides[peer].in_flight > 0;
        self.end(id, side, End::Vanished);
        if is_peer_sending {
            self.on_unacknowledged(id, peer, now);
        }
        self.start_keepalive(id, peer, now);
    }

    pub(crate) fn restore_power(&mut self, node: usize) {
        self.paths.has_power[node] = true;
    }

    /// Makes one side retransmit, because its vanished peer has not acknowledged a segment.
    pub(super) fn on_unacknowledged(&mut self, id: ConnectionId, from: usize, now: Time) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if let Some(at) = connection.sides[from].stream.lose_acknowledgment(now) {
            self.schedule(at, Event::Retry(id, from));
        }
    }

    /// Answers a packet that reaches a vanished side at `arrival` with a reset, if the machine has restarted.
    pub(super) fn refuse(&mut self, id: ConnectionId, vanished: usize, arrival: Time, now: Time) {
        let link = self.connections[&id].link_from(vanished);
        if let Delivery::Arrives { after, .. } = self.paths.cross(link, now) {
            self.schedule(arrival + after, Event::Reset(id, opposite(vanished), Errno::CONNRESET));
        }
    }

    /// Starts or restarts the keepalive timer of a side whose peer has vanished. No other peer is ever probed.
    pub(super) fn start_keepalive(&mut self, id: ConnectionId, from: usize, now: Time) {
        if self.side(id, opposite(from)).is_some_and(Side::has_vanished) {
            self.schedule_probe(id, from, 0, now);
        }
    }

    fn keepalive_of(&self, id: ConnectionId, side: usize) -> Option<Keepalive> {
        let socket = self.connections[&id].sides[side].socket?;
        self.sockets.get(&socket)?.options.keepalive()
    }

    /// Schedules the next keepalive probe of a side that has sent `sent` probes, if its socket has that option.
    fn schedule_probe(&mut self, id: ConnectionId, from: usize, sent: u32, now: Time) {
        let Some(keepalive) = self.keepalive_of(id, from) else { return };
        let delay = if sent == 0 { keepalive.idle } else { keepalive.interval };
        let at = now + delay;
        self.side_mut(id, from).next_probe = Some(ProbeTimer { at, sent });
        self.schedule(at, Event::Probe(id, from));
    }

    /// Handles the expiry of a side's keepalive timer.
    pub(super) fn on_probe_timer(&mut self, id: ConnectionId, from: usize, now: Time) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let sender = &mut connection.sides[from];
        let Some(ProbeTimer { at: due, sent }) = sender.next_probe else { return };
        if due > now {
            // The timer has been restarted since this event was scheduled.
            return;
        }
        sender.next_probe = None;
        self.probe(id, from, sent, now);
    }

    /// Sends a keepalive probe to a vanished peer that has left `sent` probes unanswered, or gives up on the peer.
    fn probe(&mut self, id: ConnectionId, from: usize, sent: u32, now: Time) {
        let Some(keepalive) = self.keepalive_of(id, from) else { return };
        if sent >= keepalive.probes {
            self.schedule(now, Event::Reset(id, from, Errno::TIMEDOUT));
            return;
        }

        let link = self.connections[&id].link_from(from);
        if let Delivery::Arrives { after, .. } = self.paths.cross(link, now) {
            // A probe arrives only if the peer's machine has restarted, so the peer no longer knows the connection.
            self.refuse(id, opposite(from), now + after, now);
        }
        self.schedule_probe(id, from, sent + 1, now);
    }
}
