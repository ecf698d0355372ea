//! The start of a simulated TCP connection: `listen`, `connect`, the handshake and `accept`.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::sockopt::set_socket_send_buffer_size;
use rustix::net::{
    RecvFlags, SendFlags, Shutdown, SocketFlags, SocketType, accept_with, connect, listen, recv, send, shutdown,
};

use super::connection::{CLIENT, Connection, SERVER, Side};
use super::socket::{ConnectionId, Socket, SocketId, SocketLocation, SocketState, Underlying};
use super::stream::{Delivery, Segment};
use super::{Event, FindSocket, Network, local_socket};
use gossip_gloomers_runtime::time::{Duration, Time};

/// The initial SYN retransmission timeout, which doubles on each retry.
const SYN_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of SYN retransmissions (`tcp_syn_retries`). `connect` fails after about two minutes.
const MAX_SYN_RETRIES: u32 = 6;
/// The maximum backlog of a listening socket (`somaxconn`).
const MAX_BACKLOG: usize = 4_096;
/// The size of each write that fills a connecting socket's buffer.
const FILLER_BYTES: usize = 1_024;

impl Network {
    /// Implements `listen`.
    pub(crate) fn listen(&mut self, id: SocketId, socket: &OwnedFd, backlog: i32) -> Result<(), Errno> {
        let state = self.socket_mut(id);
        if state.is_datagram {
            return Err(Errno::OPNOTSUPP);
        }
        let queue = match &mut state.state {
            SocketState::Listening { queue, .. } => std::mem::take(queue),
            SocketState::Idle => {
                state.ensure_named(socket)?;
                self.ensure_port(id)?;
                let Socket { node, local, .. } = self.sockets[&id];
                if self.is_port_taken(id, local.port()) {
                    return Err(Errno::ADDRINUSE);
                }
                self.ports(false).on_listen(node, local.port());
                VecDeque::new()
            }
            SocketState::Connecting(_)
            | SocketState::Established(..)
            | SocketState::Associated(_)
            | SocketState::Closed => return Err(Errno::INVAL),
        };
        let limit = usize::try_from(backlog).map_or(MAX_BACKLOG, |backlog| backlog.min(MAX_BACKLOG));
        self.socket_mut(id).state = SocketState::Listening { queue, backlog: limit };
        listen(socket, backlog)
    }

    /// Implements `connect` for TCP. Returns the connection that a blocking call must wait for, or `None` if the call
    /// reports that an earlier one has succeeded. `to` is the decoded address, which only a new attempt needs.
    pub(crate) fn connect(
        &mut self,
        id: SocketId,
        socket: &OwnedFd,
        to: Result<SocketAddr, Errno>,
        blocks: bool,
        now: Time,
    ) -> Result<Option<ConnectionId>, Errno> {
        let state = self.socket_mut(id);
        match state.state {
            SocketState::Idle => {}
            SocketState::Connecting(connection) if blocks => return Ok(Some(connection)),
            SocketState::Connecting(_) => return Err(Errno::ALREADY),
            SocketState::Established(..) if state.is_connect_unreported => {
                state.is_connect_unreported = false;
                return Ok(None);
            }
            SocketState::Closed if state.is_disconnecting => return Err(Errno::INVAL),
            SocketState::Closed if state.is_connect_unreported => {
                let error = state.take_error(socket).unwrap_or(Errno::CONNABORTED);
                self.disconnect(id, socket, now);
                return Err(error);
            }
            SocketState::Listening { .. }
            | SocketState::Established(..)
            | SocketState::Associated(_)
            | SocketState::Closed => return Err(Errno::ISCONN),
        }
        let route = self.route(id, to?)?;
        let filler = if blocks { 0 } else { self.attach(id, socket, true)? };
        self.ensure_port(id).map_err(|_| Errno::ADDRNOTAVAIL)?;
        self.last_connection += 1;
        let connection = self.last_connection;
        let state = self.socket_mut(id);
        state.local.set_ip(route.source);
        (state.state, state.error, state.is_connect_unreported) = (SocketState::Connecting(connection), None, true);
        let client = Side { socket: Some(id), filler, ..Side::new(state.node, state.local) };
        self.connections.insert(connection, Connection { sides: [client, Side::new(route.node, route.to)] });
        self.send_syn(connection, 0, now);
        if blocks { Ok(Some(connection)) } else { Err(Errno::INPROGRESS) }
    }

    /// Returns a TCP socket to the idle state, and resets its connections.
    pub(crate) fn disconnect(&mut self, id: SocketId, socket: &OwnedFd, now: Time) {
        let former = std::mem::replace(&mut self.socket_mut(id).state, SocketState::Idle);
        if !matches!(former, SocketState::Idle | SocketState::Closed) {
            self.release_ephemeral_port(id);
        }
        match former {
            SocketState::Idle | SocketState::Associated(_) | SocketState::Closed => {}
            SocketState::Listening { queue, .. } => {
                // Shutting down wakes the threads that wait for the socket, and keeps `accept` from blocking.
                shutdown(socket, Shutdown::Both).ok();
                while accept_with(socket, SocketFlags::CLOEXEC).is_ok() {}
                for waiting in queue {
                    self.on_closed(waiting, true, now);
                }
                self.socket_mut(id).underlying = Underlying::Spent;
            }
            SocketState::Connecting(connection) => {
                self.connections.remove(&connection);
                self.effects.completed_connects.push((id, connection, Err(Errno::CONNRESET)));
                self.socket_mut(id).error = Some(Errno::CONNRESET);
            }
            SocketState::Established(connection, side) => {
                self.abort(connection, side, now);
                self.socket_mut(id).error = Some(Errno::CONNRESET);
            }
        }
        self.socket_mut(id).hang_up(Some(socket));
        self.make_idle(id);
    }

    /// Forgets everything about a socket's former connection except its error and its port.
    fn make_idle(&mut self, id: SocketId) {
        let state = self.socket_mut(id);
        state.state = SocketState::Idle;
        state.local.set_ip(state.requested.ip());
        (state.is_read_shut, state.is_write_shut) = (false, false);
        (state.has_seen_eof, state.is_connect_unreported) = (false, false);
        state.is_disconnecting = false;
        state.late_data.clear();
    }

    /// Connects a client's socket to a new tracer endpoint. If `block_writes` is set, fills the socket's buffer so that
    /// it is not writable yet. Returns the number of filler bytes.
    fn attach(&mut self, id: SocketId, socket: &OwnedFd, block_writes: bool) -> Result<usize, Errno> {
        // Discard any connection left over from an `accept` that ran out of file descriptors.
        while accept_with(&self.listener, SocketFlags::CLOEXEC).is_ok() {}
        connect(socket, &self.listener_name)?;
        let endpoint = accept_with(&self.listener, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        self.socket_mut(id).endpoint = Some(endpoint);
        let mut filler = 0;
        if block_writes {
            // A minimal buffer takes the fewest writes to fill.
            set_socket_send_buffer_size(socket, 0)?;
            while let Ok(sent) = send(socket, &[0; FILLER_BYTES], SendFlags::DONTWAIT) {
                filler += sent;
            }
        }
        Ok(filler)
    }

    /// Continues a handshake in the background after a blocking `connect` has returned early, so that the program can
    /// poll for the result.
    pub(crate) fn connect_in_background(&mut self, connection: ConnectionId, find: FindSocket<'_>) {
        if let Some(id) = self.connections.get(&connection).and_then(|found| found.sides[CLIENT].socket)
            && let Some(Socket { endpoint: None, location: Some(location), .. }) = self.sockets.get(&id)
            && let Some(socket) = find(location)
            && let Ok(filler) = self.attach(id, &socket, true)
        {
            self.side_mut(connection, CLIENT).filler = filler;
        }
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
            Delivery::Lost => self.retry_syn(id, retries, now),
        }
    }

    fn retry_syn(&mut self, id: ConnectionId, retries: u32, now: Time) {
        let next = if retries < MAX_SYN_RETRIES {
            Event::SendSyn(id, retries + 1)
        } else {
            Event::SynReply(id, Err(Errno::TIMEDOUT))
        };
        self.schedule(now + SYN_TIMEOUT * (1 << retries), next);
    }

    /// Returns the socket that listens for a connection.
    fn listener_for(&mut self, id: ConnectionId) -> Option<SocketId> {
        let Connection { sides: [client, server] } = self.connections.get(&id)?;
        self.receiver(false, server.node, [client.address, server.address])
    }

    /// Handles the arrival of a SYN at the server.
    pub(super) fn on_syn(&mut self, id: ConnectionId, retries: u32, now: Time) {
        let reply = match self.listener_for(id).map(|listener| &self.sockets[&listener].state) {
            Some(SocketState::Listening { queue, backlog }) if queue.len() > *backlog => {
                return self.retry_syn(id, retries, now);
            }
            Some(_) => Ok(()),
            None => Err(Errno::CONNREFUSED),
        };
        self.send_handshake(id, SERVER, retries, now, Event::SynReply(id, reply));
    }

    /// Handles the arrival of the server's reply to a SYN.
    pub(super) fn on_syn_reply(
        &mut self,
        connection: ConnectionId,
        reply: Result<(), Errno>,
        now: Time,
        find: FindSocket<'_>,
    ) {
        let Some(&Side { socket: Some(id), filler, node, .. }) =
            self.connections.get(&connection).map(|found| &found.sides[CLIENT])
        else {
            return;
        };
        let Some(socket) = self.sockets.get(&id).and_then(|state| state.location.as_ref()).and_then(find) else {
            // The program has closed the socket in the meantime.
            self.connections.remove(&connection);
            return self.remove(id);
        };
        let waits = self.sockets[&id].endpoint.is_none();
        let reply = if waits { reply.and_then(|()| self.attach(id, &socket, false).map(drop)) } else { reply };
        self.effects.nodes.insert(node);
        self.effects.completed_connects.push((id, connection, reply));
        if let Err(error) = reply {
            self.connections.remove(&connection);
            self.release_ephemeral_port(id);
            return if waits { self.make_idle(id) } else { self.close(id, Some(error), Some(&socket)) };
        }
        let state = self.sockets.get_mut(&id).expect("the socket was found above");
        state.state = SocketState::Established(connection, CLIENT);
        state.size_buffers(Some(&socket));
        if let Some(endpoint) = state.endpoint.as_ref().filter(|_| filler > 0) {
            recv(endpoint, &mut self.chunk[..filler], RecvFlags::DONTWAIT).ok();
        }
        self.watch(id).ok();
        self.transmit(connection, CLIENT, Some(Segment::Established), now);
    }

    /// Records that a blocking `connect` has returned the outcome of a socket's handshake.
    pub(crate) fn on_connect_reported(&mut self, id: SocketId) {
        if let Some(state) = self.sockets.get_mut(&id) {
            state.is_connect_unreported = false;
        }
    }

    /// Creates the server's socket for an established connection, and adds it to the accept queue.
    pub(super) fn enqueue_for_accept(&mut self, connection: ConnectionId, now: Time) -> Result<(), Errno> {
        let listener = self.listener_for(connection).ok_or(Errno::CONNREFUSED)?;
        let Socket { node, family, ref options, ref name, requested, .. } = self.sockets[&listener];
        let endpoint = local_socket(SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        connect(&endpoint, name.as_ref().expect("`listen` named the socket"))?;
        let local = self.connections[&connection].sides[SERVER].address;
        let id = self.insert(Socket {
            endpoint: Some(endpoint),
            local,
            requested: SocketAddr::new(requested.ip(), 0),
            options: options.clone(),
            state: SocketState::Established(connection, SERVER),
            ..Socket::new(node, family, false)
        });
        self.hold_port(id, local.port());
        self.sockets[&id].size_buffers(None);
        self.side_mut(connection, SERVER).socket = Some(id);
        self.start_keepalive(connection, SERVER, now);
        self.unaccepted.insert(id, self.connections[&connection].sides[CLIENT].address);
        if let SocketState::Listening { queue, .. } = &mut self.socket_mut(listener).state {
            queue.push_back(id);
        }
        self.watch(id)
    }

    /// Registers the socket that a program has accepted from `listener`. Returns the peer's encoded address.
    pub(crate) fn accept(&mut self, listener: SocketId, socket: &OwnedFd, location: SocketLocation) -> Option<Vec<u8>> {
        let SocketState::Listening { queue, .. } = &mut self.sockets.get_mut(&listener)?.state else { return None };
        let id = queue.pop_front()?;
        let peer = self.unaccepted.remove(&id)?;
        self.place(id, location);
        let state = self.socket_mut(id);
        state.size_buffers(Some(socket));
        // The connection may have been reset before it was accepted.
        if matches!(state.state, SocketState::Closed) {
            state.hang_up(Some(socket));
        }
        Some(state.family.encode(peer))
    }
}
