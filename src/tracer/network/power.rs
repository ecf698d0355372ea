//! Power failures. A machine without power sends nothing, so its peers are left with half-open connections. A peer
//! learns of the failure only by sending something: the restarted machine answers with a reset (RFC 9293, section
//! 3.5.1), or the attempts time out.

use rustix::io::Errno;

use super::connection::{CLIENT, End, Side};
use super::options::Keepalive;
use super::socket::{ConnectionId, SocketState};
use super::stream::Delivery;
use super::{Event, Network};
use gossip_gloomers_runtime::time::Time;

impl Network {
    /// Cuts the power of a node whose processes have been killed since the last exchange. Returns whether that has left
    /// another node with a half-open connection.
    pub(crate) fn cut_power(&mut self, node: usize, now: Time) -> bool {
        let mut is_half_open = false;
        self.paths.has_power[node] = false;
        let own: Vec<_> = self.sockets.iter().filter(|(_, socket)| socket.node == node).map(|(id, _)| *id).collect();
        for id in own {
            self.remove(id);
        }
        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            let sides = &self.connections[&id].sides;
            let is_own = |side: &Side| side.node == node && side.end != Some(End::Vanished);
            let Some(side) = sides.iter().position(is_own) else { continue };
            let (client, peer) = (sides[CLIENT].socket.and_then(|socket| self.sockets.get(&socket)), &sides[1 - side]);
            if client.is_some_and(|client| matches!(client.state, SocketState::Connecting(_))) {
                // The client repeats its SYN, which the node may answer after its restart.
            } else if peer.node == node {
                self.connections.remove(&id);
            } else {
                let is_sending = peer.in_flight > 0;
                is_half_open |= peer.socket.is_some();
                self.end(id, side, End::Vanished);
                if is_sending {
                    self.on_unacknowledged(id, 1 - side, now);
                }
                self.start_keepalive(id, 1 - side, now);
            }
        }
        is_half_open
    }

    pub(crate) fn restore_power(&mut self, node: usize) {
        self.paths.has_power[node] = true;
    }

    /// Makes one side retransmit, because its vanished peer has not acknowledged a segment.
    pub(super) fn on_unacknowledged(&mut self, id: ConnectionId, from: usize, now: Time) {
        let side = self.connections.get_mut(&id).map(|connection| &mut connection.sides[from]);
        if let Some(at) = side.and_then(|side| side.stream.lose_acknowledgment(now)) {
            self.schedule(at, Event::Retry(id, from));
        }
    }

    /// Answers a packet that reaches a vanished side at the time `at` with a reset, if the machine has restarted.
    pub(super) fn refuse(&mut self, id: ConnectionId, vanished: usize, at: Time, now: Time) {
        let sides = &self.connections[&id].sides;
        if let Delivery::Arrives { after, .. } = self.paths.cross(sides[vanished].node, sides[1 - vanished].node, now) {
            self.schedule(at + after, Event::Reset(id, 1 - vanished, Errno::CONNRESET));
        }
    }

    /// Starts or restarts the keepalive timer of a side whose peer has vanished. No other peer is ever probed.
    pub(super) fn start_keepalive(&mut self, id: ConnectionId, from: usize, now: Time) {
        if self.connections.get(&id).is_some_and(|connection| connection.sides[1 - from].end == Some(End::Vanished)) {
            self.schedule_probe(id, from, 0, now);
        }
    }

    fn keepalive_of(&self, id: ConnectionId, side: usize) -> Option<Keepalive> {
        self.sockets.get(&self.connections[&id].sides[side].socket?)?.options.keepalive()
    }

    /// Schedules the next keepalive probe of a side that has sent `sent` probes, if its socket has that option.
    fn schedule_probe(&mut self, id: ConnectionId, from: usize, sent: u32, now: Time) {
        let Some(keepalive) = self.keepalive_of(id, from) else { return };
        let at = now + if sent == 0 { keepalive.idle } else { keepalive.interval };
        self.side_mut(id, from).next_probe = Some((at, sent));
        self.schedule(at, Event::Probe(id, from));
    }

    /// Sends a keepalive probe to a vanished peer, or gives up on the peer.
    pub(super) fn probe(&mut self, id: ConnectionId, from: usize, now: Time) {
        let Some(sides) = self.connections.get_mut(&id).map(|connection| &mut connection.sides) else { return };
        let (here, there) = (sides[from].node, sides[1 - from].node);
        let Some((_, sent)) = sides[from].next_probe.take_if(|(at, _)| *at <= now) else { return };
        let Some(keepalive) = self.keepalive_of(id, from) else { return };
        if sent >= keepalive.probes {
            return self.schedule(now, Event::Reset(id, from, Errno::TIMEDOUT));
        }
        if let Delivery::Arrives { after, .. } = self.paths.cross(here, there, now) {
            self.refuse(id, 1 - from, now + after, now);
        }
        self.schedule_probe(id, from, sent + 1, now);
    }
}
