//! Sends the segments of a TCP connection over its link, and schedules their arrivals and retransmissions.

use std::collections::BTreeMap;

use rustix::io::Errno;

use super::connection::{Connection, SERVER, Side, opposite};
use super::paths::{NodeLink, Paths};
use super::socket::{ConnectionId, Protocol, Socket, SocketId};
use super::stream::{Delivery, Segment, StreamEvent};
use super::{Event, Network, PacketFault};
use gossip_gloomers_runtime::time::Time;

impl Side {
    /// Copies the socket's `TCP_USER_TIMEOUT`, which the program can change at any time, to the stream.
    fn refresh_user_timeout(&mut self, sockets: &BTreeMap<SocketId, Socket>) {
        let socket = self.socket.and_then(|id| sockets.get(&id));
        self.stream.user_timeout = socket.and_then(|socket| socket.options.user_timeout());
    }
}

impl Network {
    /// Sends `segment` from one side of a connection to the other, unless the connection has ended.
    pub(super) fn transmit(&mut self, id: ConnectionId, from: usize, segment: Segment, now: Time) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let mut transmission = TcpTransmission::new(connection, from);
        let sender = &mut connection.sides[from];
        sender.refresh_user_timeout(&self.sockets);

        // Faults apply only to data that leaves at once. During a retransmission, new data is merely queued.
        if matches!(segment, Segment::Bytes(_)) && !sender.stream.is_retransmitting() {
            transmission.fault = self.paths.on_data(transmission.link, Protocol::Tcp);
        }
        let events = sender.stream.send(segment, now, &mut || transmission.send_packet(&mut self.paths, now));

        // `send_packet` notes a packet that reaches a peer which has lost the connection in a power failure.
        if let Some(arrival) = transmission.refused_at {
            self.refuse(id, opposite(from), arrival, now);
        }
        self.schedule_stream_events(id, from, events, now);
    }

    /// Sends the unacknowledged segments of one side again, unless the connection has ended.
    pub(super) fn retransmit(&mut self, id: ConnectionId, from: usize, now: Time) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let mut transmission = TcpTransmission::new(connection, from);
        let sender = &mut connection.sides[from];
        sender.refresh_user_timeout(&self.sockets);
        let events = sender.stream.retry(now, &mut || transmission.send_packet(&mut self.paths, now));

        // `send_packet` notes a packet that reaches a peer which has lost the connection in a power failure.
        if let Some(arrival) = transmission.refused_at {
            self.refuse(id, opposite(from), arrival, now);
        }
        self.schedule_stream_events(id, from, events, now);
    }

    /// Schedules the events that follow from one side's attempts to send, and records the transfers among them.
    fn schedule_stream_events(&mut self, id: ConnectionId, from: usize, events: Vec<StreamEvent>, now: Time) {
        let connection = &self.connections[&id];
        let link = connection.link_from(from);
        let port = connection.sides[SERVER].address.port();
        for event in events {
            match event {
                StreamEvent::Arrives(at, segment) => {
                    self.record_transfer(link, port, segment.length(), now, Some(at));
                    self.schedule(at, Event::Arrival(id, opposite(from), segment));
                }
                StreamEvent::Lost(bytes) => self.record_transfer(link, port, bytes, now, None),
                StreamEvent::Retry(at) => self.schedule(at, Event::Retry(id, from)),
                StreamEvent::GiveUp => self.schedule(now, Event::Reset(id, from, Errno::TIMEDOUT)),
            }
        }
    }
}

/// The packets that one side of a connection sends at one instant.
struct TcpTransmission {
    link: NodeLink,
    fault: PacketFault,
    /// Whether the peer has lost the connection in a power failure.
    has_peer_vanished: bool,
    /// The time at which a packet reaches the vanished peer, which answers it with a reset.
    refused_at: Option<Time>,
}

impl TcpTransmission {
    /// Starts a transmission without a fault from one side of a connection.
    fn new(connection: &Connection, from: usize) -> Self {
        Self {
            link: connection.link_from(from),
            fault: PacketFault::default(),
            has_peer_vanished: connection.sides[opposite(from)].has_vanished(),
            refused_at: None,
        }
    }

    /// Sends one packet over the link. If it reaches a vanished peer, it is recorded as refused and not acknowledged.
    fn send_packet(&mut self, paths: &mut Paths, now: Time) -> Delivery {
        let delivery = paths.cross_with(self.fault, self.link, now);
        if self.has_peer_vanished
            && let Delivery::Arrives { after, .. } = delivery
        {
            self.refused_at = Some(now + after);
            return Delivery::Arrives { after, is_acknowledged: false };
        }
        delivery
    }
}
