//! Simulated TCP connections: the handshake, data delivery, shutdown and resets.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, Timespec, epoll, poll};
use rustix::io::Errno;
use rustix::net::sockopt::set_socket_send_buffer_size;
use rustix::net::{
    RecvFlags, SendFlags, Shutdown, SocketFlags, SocketType, accept_with, connect, recv, send, shutdown,
};

use super::socket::{ConnectionId, Socket, SocketLocation, SocketState};
use super::stream::{Delivery, Segment, Stream};
use super::{Event, ExchangeEffects, FindSocket, MAX_SYN_RETRIES, Network, SYN_TIMEOUT, local_socket};
use gossip_gloomers_runtime::time::Time;

/// The indices of the connecting and the accepting side in [`Connection::sides`].
pub(super) const CLIENT: usize = 0;
pub(super) const SERVER: usize = 1;
/// The maximum number of bytes in flight in one direction, which stands in for TCP's buffers.
const WINDOW: usize = 1 << 20;
/// The `SO_SNDBUF` requested for the underlying Unix sockets. It is the usual `wmem_max`; the kernel doubles it.
pub(crate) const SEND_BUFFER_BYTES: usize = 212_992;

/// A connection that is established or in its handshake.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) sides: [Side; 2],
}

/// One side of a connection.
#[derive(Debug)]
pub(super) struct Side {
    pub(super) node: usize,
    pub(super) address: SocketAddr,
    /// The location of the program's socket. `None` until the server has accepted the connection.
    pub(super) location: Option<SocketLocation>,
    /// The tracer's end of the program's socket. `None` before it is attached and after it is closed.
    endpoint: Option<OwnedFd>,
    /// The number of filler bytes that keep the socket from being writable until the connection is established.
    filler: usize,
    /// The outgoing stream.
    pub(super) stream: Stream,
    /// The number of bytes sent but not yet delivered to the other program.
    in_flight: usize,
    /// Segments that have arrived but have not been written to the program's socket.
    pub(super) arrived: VecDeque<Segment>,
    /// Whether end-of-file has been delivered to the program.
    has_seen_eof: bool,
}

impl Side {
    pub(super) fn new(node: usize, address: SocketAddr, location: Option<SocketLocation>) -> Self {
        Self {
            node,
            address,
            location,
            endpoint: None,
            filler: 0,
            stream: Stream::default(),
            in_flight: 0,
            arrived: VecDeque::new(),
            has_seen_eof: false,
        }
    }

    /// Drains the filler bytes, which makes the program's socket writable.
    fn drain_filler(&mut self, chunk: &mut [u8]) {
        while self.filler > 0
            && let Some(endpoint) = &self.endpoint
        {
            let limit = chunk.len().min(self.filler);
            let Ok((taken @ 1.., _)) = recv(endpoint, &mut chunk[..limit], RecvFlags::DONTWAIT) else { return };
            self.filler -= taken;
        }
    }
}

impl Network {
    /// Connects a client's socket to a new tracer endpoint. If `block_writes` is set, fills the socket's buffer so that
    /// it is not writable yet.
    pub(super) fn attach(&mut self, id: ConnectionId, socket: &OwnedFd, block_writes: bool) -> Result<(), Errno> {
        let Some(connection) = self.connections.get_mut(&id) else { return Err(Errno::NOTCONN) };
        let side = &mut connection.sides[CLIENT];
        // Discard any connection left over from an `accept` that ran out of file descriptors.
        while accept_with(&self.listener, SocketFlags::CLOEXEC).is_ok() {}
        connect(socket, &self.listener_name)?;
        side.endpoint = Some(accept_with(&self.listener, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?);
        if block_writes {
            // A minimal buffer takes the fewest writes to fill.
            set_socket_send_buffer_size(socket, 0)?;
            while let Ok(sent) = send(socket, &self.chunk[..1024], SendFlags::DONTWAIT) {
                side.filler += sent;
            }
        }
        Ok(())
    }

    /// Continues a handshake in the background after a blocking `connect` has returned early, so that the program can
    /// poll for the result.
    pub(crate) fn connect_in_background(&mut self, id: ConnectionId, find: FindSocket<'_>) {
        let client = self.connections.get(&id).map(|found| &found.sides[CLIENT]);
        if let Some(socket) = client.and_then(|client| client.location.as_ref()).and_then(find) {
            self.attach(id, &socket, true).ok();
        }
    }

    /// Starts watching one side's socket for data from the program.
    fn watch(&self, id: ConnectionId, side: usize) -> Result<(), Errno> {
        let Some(endpoint) = self.connections.get(&id).and_then(|found| found.sides[side].endpoint.as_ref()) else {
            return Ok(());
        };
        let which = epoll::EventData::new_u64(id << 1 | side as u64);
        set_socket_send_buffer_size(endpoint, SEND_BUFFER_BYTES)?;
        epoll::add(&self.epoll, endpoint, which, epoll::EventFlags::IN)
    }

    /// Sends the client's SYN. `retries` is the number of earlier attempts that were dropped.
    pub(super) fn send_syn(&mut self, id: ConnectionId, retries: u32, now: Time) {
        self.send_handshake(id, CLIENT, retries, now, Event::SynArrives(id, retries));
    }

    /// Sends a handshake packet. If the packet is dropped, the client retries after a timeout.
    fn send_handshake(&mut self, id: ConnectionId, from: usize, retries: u32, now: Time, event: Event) {
        let Some(connection) = self.connections.get(&id) else { return };
        let (here, there) = (connection.sides[from].node, connection.sides[1 - from].node);
        match self.paths.cross(here, there, now) {
            Delivery::Arrives { after, .. } => self.schedule(now + after, event),
            Delivery::Lost => {
                let next = if retries < MAX_SYN_RETRIES {
                    Event::SendSyn(id, retries + 1)
                } else {
                    Event::SynReply(id, Err(Errno::TIMEDOUT))
                };
                self.schedule(now + SYN_TIMEOUT * (1 << retries), next);
            }
        }
    }

    /// Handles the arrival of a SYN at the server.
    pub(super) fn on_syn(&mut self, id: ConnectionId, retries: u32, now: Time) {
        let Some(Side { node, address, .. }) = self.connections.get(&id).map(|found| &found.sides[SERVER]) else {
            return;
        };
        let reply = self.ports.listener(*node, *address).map(drop).ok_or(Errno::CONNREFUSED);
        self.send_handshake(id, SERVER, retries, now, Event::SynReply(id, reply));
    }

    /// Handles the arrival of the server's reply to a SYN.
    pub(super) fn on_syn_reply(
        &mut self,
        id: ConnectionId,
        reply: Result<(), Errno>,
        now: Time,
        find: FindSocket<'_>,
        effects: &mut ExchangeEffects,
    ) {
        let Some(Connection { sides: [client, server] }) = self.connections.get(&id) else { return };
        let (node, peer, waits) = (client.node, server.address, client.endpoint.is_none());
        let socket =
            client.location.as_ref().and_then(|location| find(location).map(|socket| (socket, location.cookie)));
        let Some((socket, cookie)) = socket else {
            // The program has closed the socket in the meantime.
            self.connections.remove(&id);
            return;
        };
        let reply = match reply {
            Ok(()) if waits => self.attach(id, &socket, false),
            reply => reply,
        };
        effects.nodes.insert(node);
        effects.completed_connects.push((
            node,
            id,
            reply.map_or_else(|error| -i64::from(error.raw_os_error()), |()| 0),
        ));
        if let Some(state) = self.sockets.get_mut(&cookie) {
            state.state = match reply {
                Ok(()) => SocketState::Connected(peer),
                Err(_) if waits => SocketState::Idle,
                Err(error) => SocketState::Failed(error),
            };
        }
        if reply.is_err() {
            // Closing the tracer's end while it has unread data makes the kernel report an error to the program.
            self.connections.remove(&id);
            return;
        }
        if let Some(found) = self.connections.get_mut(&id) {
            found.sides[CLIENT].drain_filler(&mut self.chunk);
        }
        set_socket_send_buffer_size(&socket, SEND_BUFFER_BYTES).ok();
        self.watch(id, CLIENT).ok();
        self.transmit(id, CLIENT, Some(Segment::Established), now);
    }

    /// Reads and sends the data that one side's program has written.
    pub(super) fn read(&mut self, id: ConnectionId, from: usize, now: Time, effects: &mut ExchangeEffects) {
        loop {
            let Some(side) = self.connections.get_mut(&id).map(|found| &mut found.sides[from]) else { return };
            let Some(endpoint) = side.endpoint.as_ref().filter(|_| side.in_flight < WINDOW) else { return };
            let resets =
                || side.location.and_then(|location| self.sockets.get(&location.cookie)).is_some_and(Socket::resets);
            let read = match recv(endpoint, &mut self.chunk[..], RecvFlags::DONTWAIT) {
                Ok((0, _)) if resets() => Err(Errno::CONNRESET),
                read => read,
            };
            let segment = match read {
                Err(Errno::AGAIN | Errno::INTR) => return,
                // The program closed its socket with unread data, or with a linger time of zero.
                Err(_) => {
                    effects.any = true;
                    return self.abort(id, from, now);
                }
                Ok((0, _)) => {
                    epoll::delete(&self.epoll, endpoint).ok();
                    Segment::Fin
                }
                Ok((taken, _)) => {
                    side.in_flight += taken;
                    // The program may be waiting for the socket to become writable.
                    effects.nodes.insert(side.node);
                    Segment::Bytes(self.chunk[..taken].to_vec())
                }
            };
            effects.any = true;
            let is_end = segment == Segment::Fin;
            self.transmit(id, from, Some(segment), now);
            if is_end {
                return;
            }
        }
    }

    /// Writes the segments that have arrived to a program's socket, until its buffer is full.
    pub(super) fn deliver(&mut self, id: ConnectionId, to: usize, now: Time, effects: &mut ExchangeEffects) {
        self.stuck.remove(&(id, to));
        while let Some(connection) = self.connections.get_mut(&id) {
            let [ref mut client, ref mut server] = connection.sides;
            let (side, other) = if to == SERVER { (server, client) } else { (client, server) };
            let Some(segment) = side.arrived.front_mut() else { return };
            let delivered = match (segment, &side.endpoint) {
                (Segment::Established, _) => self.enqueue_for_accept(id),
                // The receiver has already closed its socket, so the connection is finished.
                (Segment::Fin, None) => {
                    self.connections.remove(&id);
                    return;
                }
                (Segment::Fin, Some(endpoint)) => {
                    shutdown(endpoint, Shutdown::Write).ok();
                    side.has_seen_eof = true;
                    if other.has_seen_eof {
                        effects.nodes.extend([side.node, other.node]);
                        self.connections.remove(&id);
                        return;
                    }
                    Ok(())
                }
                (Segment::Bytes(_), None) => Err(Errno::PIPE),
                (Segment::Bytes(bytes), Some(endpoint)) => {
                    send(endpoint, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)
                        // As in TCP, the sender is not notified if the receiver has only shut down reading.
                        .or_else(|error| {
                            if error == Errno::PIPE && !is_closed(endpoint) { Ok(bytes.len()) } else { Err(error) }
                        })
                        .and_then(|sent| {
                            other.in_flight -= sent;
                            effects.nodes.insert(side.node);
                            effects.any = true;
                            bytes.drain(..sent);
                            if bytes.is_empty() { Ok(()) } else { Err(Errno::AGAIN) }
                        })
                }
            };
            let Some(side) = self.connections.get_mut(&id).map(|found| &mut found.sides[to]) else { return };
            match delivered {
                Ok(()) => {
                    side.arrived.pop_front();
                    effects.nodes.insert(side.node);
                }
                Err(Errno::AGAIN) => {
                    self.stuck.insert((id, to));
                    return;
                }
                Err(_) => return self.abort(id, to, now),
            }
        }
    }

    /// Adds an established connection to the listening socket's accept queue.
    fn enqueue_for_accept(&mut self, id: ConnectionId) -> Result<(), Errno> {
        let Some(server) = self.connections.get(&id).map(|found| &found.sides[SERVER]) else { return Ok(()) };
        let (cookie, name) = self.ports.listener(server.node, server.address).ok_or(Errno::CONNREFUSED)?;
        let endpoint = local_socket(SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        connect(&endpoint, name)?;
        if let Some(SocketState::Listening(waiting)) = self.sockets.get_mut(&cookie).map(|socket| &mut socket.state) {
            waiting.push_back(id);
        }
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.sides[SERVER].endpoint = Some(endpoint);
        }
        self.watch(id, SERVER)
    }

    /// Sends a reset to the peer of a program that has closed its socket and will never read the remaining data.
    fn abort(&mut self, id: ConnectionId, from: usize, now: Time) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let side = &mut connection.sides[from];
        side.endpoint = None;
        side.arrived.clear();
        let (here, last_arrival) = (side.node, side.stream.last_arrival());
        let there = connection.sides[1 - from].node;
        // A reset must not overtake earlier segments.
        if let Delivery::Arrives { after, .. } = self.paths.cross(here, there, now) {
            self.schedule(last_arrival.max(now + after), Event::Reset(id, 1 - from));
        }
    }

    /// Makes one side's program see a connection reset.
    pub(super) fn reset(&mut self, id: ConnectionId, side: usize, find: FindSocket<'_>, effects: &mut ExchangeEffects) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let broken = &mut connection.sides[side];
        effects.nodes.insert(broken.node);
        if let Some(socket) = broken.location.as_ref().filter(|_| broken.endpoint.is_some()).and_then(find) {
            // The kernel reports a reset when the other end is closed while it has unread data.
            send(&socket, &[0], SendFlags::DONTWAIT | SendFlags::NOSIGNAL).ok();
        }
        broken.endpoint = None;
        if connection.sides.iter().all(|side| side.endpoint.is_none()) {
            self.connections.remove(&id);
        }
    }
}

/// Returns whether the program has closed both directions of the socket connected to `endpoint`.
fn is_closed(endpoint: &OwnedFd) -> bool {
    let mut entries = [PollFd::new(endpoint, PollFlags::HUP)];
    rustix::io::retry_on_intr(|| poll(&mut entries, Some(&Timespec::default()))) == Ok(1)
}
