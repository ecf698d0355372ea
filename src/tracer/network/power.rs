//! Power failures. A machine without power sends nothing, so its peers are left with half-open connections. A peer
//! learns of the failure only by sending something: the restarted machine answers with a reset (RFC 9293, section
//! 3.5.1), or the attempts time out.

use rustix::io::Errno;

use super::connection::{CLIENT, End};
use super::socket::{ConnectionId, SocketState};
use super::stream::Delivery;
use super::{Event, Network};
use gossip_gloomers_runtime::time::Time;

impl Network {
    /// Cuts the power of a node whose processes have been killed since the last exchange.
    pub(crate) fn cut_power(&mut self, node: usize, now: Time) {
        self.paths.has_power[node] = false;
        let own: Vec<_> = self.sockets.iter().filter(|(_, socket)| socket.node == node).map(|(id, _)| *id).collect();
        for id in own {
            self.remove(id);
        }
        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            let sides = &self.connections[&id].sides;
            let Some(side) = sides.iter().position(|side| side.node == node) else { continue };
            let (client, peer) = (sides[CLIENT].socket.and_then(|socket| self.sockets.get(&socket)), &sides[1 - side]);
            if client.is_some_and(|client| matches!(client.state, SocketState::Connecting(_))) {
                // The client repeats its SYN, which the node may answer after its restart.
            } else if peer.node == node {
                self.connections.remove(&id);
            } else {
                let is_sending = peer.in_flight > 0;
                self.end(id, side, End::Vanished);
                if is_sending {
                    self.on_unacknowledged(id, 1 - side, now);
                }
                self.schedule_probe(id, 1 - side, 0, now);
            }
        }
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

    /// Schedules the next keepalive probe of a side that has sent `sent` probes, if its socket has that option.
    fn schedule_probe(&mut self, id: ConnectionId, from: usize, sent: u32, now: Time) {
        let socket = self.connections.get(&id).and_then(|connection| connection.sides[from].socket);
        if let Some(keepalive) = socket.and_then(|socket| self.sockets.get(&socket)?.options.keepalive()) {
            let wait = if sent == 0 { keepalive.idle } else { keepalive.interval };
            self.schedule(now + wait, Event::Probe(id, from, sent));
        }
    }

    /// Sends a keepalive probe to a vanished peer, or gives up on the peer.
    pub(super) fn probe(&mut self, id: ConnectionId, from: usize, sent: u32, now: Time) {
        let Some(sides) = self.connections.get(&id).map(|connection| &connection.sides) else { return };
        let socket = sides[from].socket.and_then(|socket| self.sockets.get(&socket));
        let Some(keepalive) = socket.and_then(|socket| socket.options.keepalive()) else { return };
        if sent >= keepalive.probes {
            return self.schedule(now, Event::Reset(id, from, Errno::TIMEDOUT));
        }
        if let Delivery::Arrives { after, .. } = self.paths.cross(sides[from].node, sides[1 - from].node, now) {
            self.refuse(id, 1 - from, now + after, now);
        }
        self.schedule_probe(id, from, sent + 1, now);
    }
}
