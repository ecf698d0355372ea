//! The start of a simulated TCP connection: `listen`, `connect`, the handshake and `accept`.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::sockopt::set_socket_send_buffer_size;
use rustix::net::{
    RecvFlags, SendFlags, Shutdown, SocketFlags, SocketType, accept_with, connect, listen, recv, send, shutdown,
};

use super::connection::{CLIENT, CloseKind, Connection, SERVER, Side};
use super::socket::{ConnectionId, Protocol, Socket, SocketId, SocketLocation, SocketState, Underlying};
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

/// Closes the connections in the kernel's queue of a Unix listener, on which `accept` must not block.
fn discard_pending_connections(listener: &OwnedFd) {
    while let Ok(connection) = accept_with(listener, SocketFlags::CLOEXEC) {
        drop(connection);
    }
}

impl Network {
    /// Implements `listen`. A socket that listens already keeps its queue, and only gets the new backlog.
    pub(crate) fn listen(&mut self, id: SocketId, unix_socket: &OwnedFd, backlog: i32) -> Result<(), Errno> {
        let socket = self.socket_mut(id);
        if socket.is_datagram {
            return Err(Errno::OPNOTSUPP);
        }

        // A negative backlog stands for the maximum.
        let capped_backlog = usize::try_from(backlog).map_or(MAX_BACKLOG, |backlog| backlog.min(MAX_BACKLOG));
        match &mut socket.state {
            SocketState::Listening { backlog: current, .. } => *current = capped_backlog,
            SocketState::Idle => {
                socket.ensure_named(unix_socket)?;
                self.claim_listening_port(id)?;
                self.socket_mut(id).state = SocketState::Listening { queue: VecDeque::new(), backlog: capped_backlog };
            }
            SocketState::Connecting(_)
            | SocketState::Established(..)
            | SocketState::Associated(_)
            | SocketState::Closed => return Err(Errno::INVAL),
        }
        listen(unix_socket, backlog)
    }

    /// Records that a TCP socket listens on its port. An unbound socket gets an ephemeral port first.
    fn claim_listening_port(&mut self, id: SocketId) -> Result<(), Errno> {
        self.ensure_port(id)?;
        let Socket { node, local, .. } = self.sockets[&id];
        // Sockets with `SO_REUSEADDR` can bind to the same port, but only one of them can listen.
        self.check_port_is_free(id, local.port())?;
        self.ports(Protocol::Tcp).on_listen(node, local.port());
        Ok(())
    }

    /// Implements `connect` for TCP. Returns the connection that a blocking call must wait for, or `None` if the call
    /// reports that an earlier one has succeeded. `to` is the decoded address, which only a new attempt needs.
    pub(crate) fn connect(
        &mut self,
        id: SocketId,
        unix_socket: &OwnedFd,
        to: Result<SocketAddr, Errno>,
        blocks: bool,
        now: Time,
    ) -> Result<Option<ConnectionId>, Errno> {
        let socket = self.socket_mut(id);
        match socket.state {
            SocketState::Idle => {
                let connection = self.start_handshake(id, unix_socket, to?, blocks, now)?;
                if blocks { Ok(Some(connection)) } else { Err(Errno::INPROGRESS) }
            }
            SocketState::Connecting(connection) if blocks => Ok(Some(connection)),
            SocketState::Connecting(_) => Err(Errno::ALREADY),
            // Linux refuses to connect again if `shutdown` was called after an attempt had failed.
            SocketState::Closed if socket.is_disconnecting => Err(Errno::INVAL),

            // The first call after a handshake in the background reports its outcome.
            SocketState::Established(..) if socket.is_connect_unreported => {
                socket.is_connect_unreported = false;
                Ok(None)
            }
            SocketState::Closed if socket.is_connect_unreported => {
                let error = socket.take_error(unix_socket).unwrap_or(Errno::CONNABORTED);
                self.disconnect(id, unix_socket, now);
                Err(error)
            }

            SocketState::Listening { .. }
            | SocketState::Established(..)
            | SocketState::Associated(_)
            | SocketState::Closed => Err(Errno::ISCONN),
        }
    }

    /// Creates a connection for an idle socket, and sends the first SYN.
    fn start_handshake(
        &mut self,
        id: SocketId,
        unix_socket: &OwnedFd,
        to: SocketAddr,
        blocks: bool,
        now: Time,
    ) -> Result<ConnectionId, Errno> {
        let route = self.route(id, to)?;
        // A program that does not block polls the socket, which must not be writable before the handshake ends.
        let filler = if blocks { 0 } else { self.attach_unwritable(id, unix_socket)? };
        self.ensure_port(id).map_err(|_| Errno::ADDRNOTAVAIL)?;

        self.last_connection += 1;
        let connection = self.last_connection;
        let socket = self.socket_mut(id);
        socket.local.set_ip(route.source);
        socket.state = SocketState::Connecting(connection);
        socket.error = None;
        socket.is_connect_unreported = true;

        let client = Side { socket: Some(id), filler, ..Side::new(socket.node, socket.local) };
        let server = Side::new(route.node, route.to);
        self.connections.insert(connection, Connection { sides: [client, server] });
        self.send_syn(connection, 0, now);
        Ok(connection)
    }

    /// Returns a TCP socket to the idle state, and resets its connections.
    pub(crate) fn disconnect(&mut self, id: SocketId, unix_socket: &OwnedFd, now: Time) {
        let former = std::mem::replace(&mut self.socket_mut(id).state, SocketState::Idle);
        match former {
            // An idle socket keeps the port that it has bound, and a closed one has released its ephemeral port.
            SocketState::Idle | SocketState::Closed => {}
            SocketState::Associated(_) => self.release_ephemeral_port(id),
            SocketState::Listening { queue, .. } => {
                self.release_ephemeral_port(id);
                self.stop_listening(id, unix_socket, queue, now);
            }
            SocketState::Connecting(connection) => {
                self.fail_handshake(id, connection, Errno::CONNRESET);
                self.socket_mut(id).error = Some(Errno::CONNRESET);
            }
            SocketState::Established(connection, side) => {
                self.release_ephemeral_port(id);
                self.abort(connection, side, now);
                self.socket_mut(id).error = Some(Errno::CONNRESET);
            }
        }

        // The error must be set by now, because `hang_up` raises `POLLERR` only for a socket that has one.
        self.socket_mut(id).hang_up(Some(unix_socket));
        self.make_idle(id);
    }

    /// Shuts a listener's Unix socket down for good, and resets the connections in its accept queue.
    fn stop_listening(&mut self, id: SocketId, unix_socket: &OwnedFd, queue: VecDeque<SocketId>, now: Time) {
        // Shutting down wakes the threads that wait for the socket, and keeps `accept` from blocking.
        shutdown(unix_socket, Shutdown::Both).ok();
        discard_pending_connections(unix_socket);

        // A close with unread data sends a reset.
        for unaccepted in queue {
            self.on_closed(unaccepted, CloseKind::WithUnreadData, now);
        }
        self.socket_mut(id).underlying = Underlying::Spent;
    }

    /// Forgets everything about a socket's former connection except its error and its port.
    fn make_idle(&mut self, id: SocketId) {
        let socket = self.socket_mut(id);
        socket.state = SocketState::Idle;
        socket.local.set_ip(socket.requested.ip());
        socket.is_read_shut = false;
        socket.is_write_shut = false;
        socket.has_seen_eof = false;
        socket.is_connect_unreported = false;
        socket.is_disconnecting = false;
        socket.late_data.clear();
    }

    /// Connects a client's socket to a new tracer endpoint.
    fn attach(&mut self, id: SocketId, unix_socket: &OwnedFd) -> Result<(), Errno> {
        // A connection may be left over from an `accept` that ran out of file descriptors.
        discard_pending_connections(&self.listener);
        connect(unix_socket, &self.listener_name)?;
        let endpoint = accept_with(&self.listener, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        self.socket_mut(id).endpoint = Some(endpoint);
        Ok(())
    }

    /// Like [`Network::attach`], but also fills the socket's buffer. Returns the number of filler bytes.
    fn attach_unwritable(&mut self, id: SocketId, unix_socket: &OwnedFd) -> Result<usize, Errno> {
        self.attach(id, unix_socket)?;
        // A minimal buffer takes the fewest writes to fill.
        set_socket_send_buffer_size(unix_socket, 0)?;
        let mut filler = 0;
        while let Ok(sent) = send(unix_socket, &[0; FILLER_BYTES], SendFlags::DONTWAIT) {
            filler += sent;
        }
        Ok(filler)
    }

    /// Continues a handshake in the background after a blocking `connect` has returned early, so that the program can
    /// poll for the result. Does nothing if the connection has ended or the program has closed the socket.
    pub(crate) fn connect_in_background(&mut self, connection: ConnectionId, find: FindSocket<'_>) {
        let Some(&Side { socket: Some(id), .. }) = self.side(connection, CLIENT) else { return };
        let Some(socket) = self.sockets.get(&id) else { return };
        if socket.endpoint.is_some() {
            // The handshake has succeeded, or is in the background already.
            return;
        }
        let Some(unix_socket) = socket.find_unix_socket(find) else { return };

        // The call has its result already, so a failure cannot be reported.
        if let Ok(filler) = self.attach_unwritable(id, &unix_socket) {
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
        match self.paths.cross(connection.link_from(from), now) {
            Delivery::Arrives { after, .. } => self.schedule(now + after, event),
            Delivery::Lost => self.retry_syn(id, retries, now),
        }
    }

    /// Schedules the next SYN with exponential backoff, or the failure of `connect` after the last one.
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
        self.receiver(Protocol::Tcp, server.node, client.address, server.address)
    }

    /// Handles the arrival of a SYN at the server.
    pub(super) fn on_syn(&mut self, id: ConnectionId, retries: u32, now: Time) {
        let listener = self.listener_for(id);
        if listener.is_some_and(|listener| self.sockets[&listener].is_accept_queue_full()) {
            // The listener ignores the SYN, so the client repeats it.
            self.retry_syn(id, retries, now);
            return;
        }
        let reply = if listener.is_some() { Ok(()) } else { Err(Errno::CONNREFUSED) };
        self.send_handshake(id, SERVER, retries, now, Event::SynReply(id, reply));
    }

    /// Ends a client's handshake with the server's reply to its SYN, or with a timeout.
    pub(super) fn on_syn_reply(
        &mut self,
        connection: ConnectionId,
        reply: Result<(), Errno>,
        now: Time,
        find: FindSocket<'_>,
    ) {
        let Some(&Side { socket: Some(id), node, .. }) = self.side(connection, CLIENT) else { return };
        let Some(unix_socket) = self.sockets.get(&id).and_then(|socket| socket.find_unix_socket(find)) else {
            // The program has closed the socket in the meantime.
            self.connections.remove(&connection);
            self.remove(id);
            return;
        };

        self.effects.nodes.insert(node);
        self.complete_connect(id, &unix_socket, connection, reply, now);
    }

    /// Reports the outcome of a handshake to the client's `connect`, and puts its socket into the matching state.
    fn complete_connect(
        &mut self,
        id: SocketId,
        unix_socket: &OwnedFd,
        connection: ConnectionId,
        reply: Result<(), Errno>,
        now: Time,
    ) {
        // A nonblocking `connect` attaches the endpoint when it starts. A blocking one attaches it only on success, so
        // that its socket stays usable after a failure.
        let is_blocking = self.sockets[&id].endpoint.is_none();
        let mut outcome = reply;
        if is_blocking && reply.is_ok() {
            outcome = self.attach(id, unix_socket);
        }

        match outcome {
            Ok(()) => self.establish_client(id, unix_socket, connection, now),
            Err(error) if is_blocking => {
                self.fail_handshake(id, connection, error);
                self.make_idle(id);
            }
            Err(error) => {
                self.fail_handshake(id, connection, error);
                // The call has returned, so the socket hangs up and keeps the error for the program to fetch.
                self.close(id, Some(error), Some(unix_socket));
            }
        }
    }

    /// Reports `error` to the client's `connect`, and frees the connection and the client's ephemeral port.
    fn fail_handshake(&mut self, id: SocketId, connection: ConnectionId, error: Errno) {
        self.effects.completed_connects.push((id, connection, Err(error)));
        self.connections.remove(&connection);
        self.release_ephemeral_port(id);
    }

    /// Reports success to the client's `connect`, makes its socket ready for data, and sends the last packet of the
    /// handshake.
    fn establish_client(&mut self, id: SocketId, unix_socket: &OwnedFd, connection: ConnectionId, now: Time) {
        self.effects.completed_connects.push((id, connection, Ok(())));
        let socket = self.socket_mut(id);
        socket.state = SocketState::Established(connection, CLIENT);
        socket.size_buffers(Some(unix_socket));

        // The filler has kept the socket unwritable during the handshake, and must not be taken for the program's data.
        self.remove_filler(id, connection);
        // The `connect` has its result already, so a failure cannot be reported.
        self.watch(id).ok();
        self.transmit(connection, CLIENT, Segment::Established, now);
    }

    /// Makes a client's socket writable by discarding the bytes with which `attach_unwritable` has filled it.
    fn remove_filler(&mut self, id: SocketId, connection: ConnectionId) {
        let filler = self.connections[&connection].sides[CLIENT].filler;
        if filler > 0
            && let Some(endpoint) = &self.sockets[&id].endpoint
        {
            recv(endpoint, &mut self.chunk[..filler], RecvFlags::DONTWAIT).ok();
        }
    }

    /// Records that a blocking `connect` has returned the outcome of a socket's handshake.
    pub(crate) fn on_connect_reported(&mut self, id: SocketId) {
        if let Some(socket) = self.sockets.get_mut(&id) {
            socket.is_connect_unreported = false;
        }
    }

    /// Creates the server's socket for an established connection, and adds it to the accept queue.
    pub(super) fn enqueue_for_accept(&mut self, connection: ConnectionId, now: Time) -> Result<(), Errno> {
        let listener = self.listener_for(connection).ok_or(Errno::CONNREFUSED)?;
        let id = self.create_server_socket(listener, connection)?;
        self.side_mut(connection, SERVER).socket = Some(id);
        // If the client has lost power since its last packet, the server's keepalive must start now.
        self.start_keepalive(connection, SERVER, now);

        self.unaccepted.insert(id, self.connections[&connection].sides[CLIENT].address);
        self.socket_mut(listener).accept_queue().expect("`listener_for` returns a listener").push_back(id);
        self.watch(id)
    }

    /// Registers the server's socket of a connection. It inherits the options of `listener`, and shares its port.
    fn create_server_socket(&mut self, listener: SocketId, connection: ConnectionId) -> Result<SocketId, Errno> {
        let Socket { node, family, ref options, ref name, requested, .. } = self.sockets[&listener];
        // Connecting makes the Unix listener readable, and gives the program a socket to accept.
        let endpoint = local_socket(SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        connect(&endpoint, name.as_ref().expect("`listen` named the socket"))?;

        let local = self.connections[&connection].sides[SERVER].address;
        let id = self.insert(Socket {
            endpoint: Some(endpoint),
            local,
            // Port 0 makes the socket release its hold on the listener's port when the connection ends.
            requested: SocketAddr::new(requested.ip(), 0),
            options: options.clone(),
            state: SocketState::Established(connection, SERVER),
            ..Socket::new(node, family, Protocol::Tcp)
        });
        self.hold_port(id, local.port());
        self.sockets[&id].size_buffers(None);
        Ok(id)
    }

    /// Registers the socket that a program has accepted from `listener`. Returns the peer's encoded address, or `None`
    /// if the network has no connection queued for `listener`.
    pub(crate) fn accept(
        &mut self,
        listener: SocketId,
        unix_socket: &OwnedFd,
        location: SocketLocation,
    ) -> Option<Vec<u8>> {
        // The kernel's queue has the same order as this one, so the program has accepted the oldest socket.
        let queue = self.sockets.get_mut(&listener)?.accept_queue()?;
        let id = queue.pop_front()?;
        let peer = self.unaccepted.remove(&id)?;

        self.place(id, location);
        let socket = self.socket_mut(id);
        socket.size_buffers(Some(unix_socket));
        // The connection may have been reset before it was accepted.
        if matches!(socket.state, SocketState::Closed) {
            socket.hang_up(Some(unix_socket));
        }
        Some(socket.family.encode(peer))
    }
}
