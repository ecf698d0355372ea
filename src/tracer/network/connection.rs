//! Established TCP connections: sending, shutdown and resets.
//!
//! Sent data goes straight to the tracer while the window is open. Otherwise it waits in the program's Unix socket,
//! which then stops being writable.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, Timespec, epoll, poll};
use rustix::io::Errno;
use rustix::net::sockopt::set_socket_send_buffer_size;
use rustix::net::{RecvFlags, SendFlags, recv, send};

use super::options::{MAX_BUFFER_BYTES, OptionName, RECEIVE_BUFFER, SEND_BUFFER};
use super::paths::NodeLink;
use super::socket::{ConnectionId, Socket, SocketId, SocketState, Underlying};
use super::stream::{Delivery, Segment, Stream};
use super::{Event, FindSocket, Network};
use gossip_gloomers_runtime::time::Time;

/// The indices of the connecting and the accepting side in [`Connection::sides`].
pub(super) const CLIENT: usize = 0;
pub(super) const SERVER: usize = 1;
/// The maximum number of bytes in flight in one direction, which stands in for TCP's buffers.
pub(super) const WINDOW: usize = 1 << 20;
/// The maximum size of a segment in bytes.
const MAX_SEGMENT: usize = 64 << 10;
/// The size of each read that discards the data in an endpoint.
const DISCARD_BYTES: usize = 64;
/// The flags of every send by the tracer.
pub(super) const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

/// A connection that is established or in its handshake.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) sides: [Side; 2],
}

impl Connection {
    /// Returns the link over which one side sends.
    pub(super) const fn link_from(&self, side: usize) -> NodeLink {
        NodeLink { from: self.sides[side].node, to: self.sides[opposite(side)].node }
    }
}

/// Returns [`SERVER`] for [`CLIENT`], and the other way around.
pub(super) const fn opposite(side: usize) -> usize {
    1 - side
}

/// One side of a connection.
#[derive(Debug)]
pub(super) struct Side {
    pub(super) node: usize,
    pub(super) address: SocketAddr,
    /// The program's socket. `None` before the server has one, and after the side has ended.
    pub(super) socket: Option<SocketId>,
    pub(super) end: Option<End>,
    /// The number of filler bytes that keep the socket from being writable until the connection is established.
    pub(super) filler: usize,
    /// The data that the program has written since the last exchange.
    pub(super) unsent: Vec<u8>,
    /// The outgoing stream.
    pub(super) stream: Stream,
    /// The number of bytes written but not yet delivered to the other program.
    pub(super) in_flight: usize,
    /// Segments that have arrived but have not been written to the program's socket.
    pub(super) arrived: VecDeque<Segment>,
    pub(super) next_probe: Option<ProbeTimer>,
}

/// A running keepalive timer.
#[derive(Debug)]
pub(super) struct ProbeTimer {
    pub(super) at: Time,
    /// The number of probes sent so far.
    pub(super) sent: u32,
}

/// The state in which a program has closed its Unix socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CloseKind {
    Clean,
    WithUnreadData,
}

/// How a side of a connection has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The side has sent a FIN. It answers data with a reset.
    Finished,
    /// The side has sent or received a reset, or has timed out. It answers any segment with a reset.
    Aborted,
    /// The side's machine has lost power. After its restart, it answers any segment with a reset.
    Vanished,
}

impl Side {
    pub(super) fn new(node: usize, address: SocketAddr) -> Self {
        Self {
            node,
            address,
            socket: None,
            end: None,
            filler: 0,
            unsent: Vec::new(),
            stream: Stream::default(),
            in_flight: 0,
            arrived: VecDeque::new(),
            next_probe: None,
        }
    }

    pub(super) fn has_vanished(&self) -> bool {
        self.end == Some(End::Vanished)
    }
}

/// Returns the poll events that are ready among `wanted`, errors and hang-ups.
fn poll_now(socket: &OwnedFd, wanted: PollFlags) -> PollFlags {
    let mut entries = [PollFd::new(socket, wanted)];
    rustix::io::retry_on_intr(|| poll(&mut entries, Some(&Timespec::default()))).ok();
    entries[0].revents()
}

/// Reads from a Unix socket without blocking. Returns the number of bytes, which is 0 after an error.
pub(super) fn receive_available(socket: &OwnedFd, buffer: &mut [u8], flags: RecvFlags) -> usize {
    recv(socket, buffer, RecvFlags::DONTWAIT | flags).map_or(0, |(length, _)| length)
}

/// Reads and drops all data that waits in a Unix socket.
fn discard_available(socket: &OwnedFd) {
    while receive_available(socket, &mut [0; DISCARD_BYTES], RecvFlags::empty()) > 0 {}
}

/// Returns how many bytes a socket can accept. While its window is full, its Unix socket buffers the data.
fn room_to_send(window: usize, in_flight: usize, unix_socket: &OwnedFd) -> usize {
    if in_flight < window {
        return window - in_flight;
    }
    let is_writable = poll_now(unix_socket, PollFlags::OUT).contains(PollFlags::OUT);
    if is_writable { MAX_SEGMENT } else { 0 }
}

impl Socket {
    /// Applies the socket's `SO_RCVBUF` and `SO_SNDBUF` to the pair of Unix sockets that stands in for it. Without
    /// `unix_socket`, which is the program's end, only the tracer's endpoint is resized. Failures are ignored.
    pub(super) fn size_buffers(&self, unix_socket: Option<&OwnedFd>) {
        // A Unix socket is limited by the sender's buffer, so `SO_RCVBUF` sets the endpoint's send buffer.
        if let Some(endpoint) = &self.endpoint {
            set_socket_send_buffer_size(endpoint, self.size_to_request(RECEIVE_BUFFER)).ok();
        }
        if let Some(unix_socket) = unix_socket {
            set_socket_send_buffer_size(unix_socket, self.size_to_request(SEND_BUFFER)).ok();
        }
    }

    /// Returns the buffer size to pass to the kernel for `option`, or the maximum if the option is not set.
    fn size_to_request(&self, option: OptionName) -> usize {
        // The kernel doubles the size that it is given, and the stored size is doubled already.
        self.options.number(option).map_or(MAX_BUFFER_BYTES as usize, |size| size / 2)
    }

    /// Returns whether closing the socket resets its connection even if the Unix socket holds no unread data.
    fn resets_on_clean_close(&self) -> bool {
        self.options.resets_on_close() || !self.late_data.is_empty()
    }

    fn window(&self) -> usize {
        self.options.number(SEND_BUFFER).unwrap_or(WINDOW)
    }

    /// Closes the tracer's endpoint, so that the underlying Unix socket reports `POLLHUP` and is spent.
    ///
    /// Linux adds `POLLERR` if the endpoint is closed with unread data. So the endpoint is first drained if the socket
    /// has no error, and is sent a byte if it has one.
    pub(super) fn hang_up(&mut self, unix_socket: Option<&OwnedFd>) {
        let Some(endpoint) = self.endpoint.take() else { return };
        self.underlying = Underlying::Spent;
        if self.error.is_none() {
            discard_available(&endpoint);
        } else if let Some(unix_socket) = unix_socket {
            send(unix_socket, &[0], SEND_FLAGS).ok();
        }
    }

    /// Returns how the program has closed a socket that is shut down for writing, after an event on its `endpoint`.
    /// Returns `None` if the socket is to be treated as open.
    fn detect_close_after_shutdown(&self, endpoint: &OwnedFd, find: FindSocket<'_>) -> Option<CloseKind> {
        // Closing a Unix socket with unread data gives its peer an error.
        if poll_now(endpoint, PollFlags::empty()).contains(PollFlags::ERR) {
            return Some(CloseKind::WithUnreadData);
        }
        // While the socket is open for reading, only closing it hangs up the endpoint.
        if !self.is_read_shut {
            return Some(CloseKind::Clean);
        }

        // A socket that is shut down in both directions hangs up whether or not it is closed. The search for it is
        // slow, and needed only if closing it resets the connection.
        let is_known_closed = self.resets_on_clean_close() && self.find_unix_socket(find).is_none();
        if is_known_closed { Some(CloseKind::Clean) } else { None }
    }
}

impl Network {
    /// Returns one side of a connection, unless the connection has been removed.
    pub(super) fn side(&self, id: ConnectionId, side: usize) -> Option<&Side> {
        self.connections.get(&id).map(|connection| &connection.sides[side])
    }

    pub(super) fn side_mut(&mut self, id: ConnectionId, side: usize) -> &mut Side {
        &mut self.connections.get_mut(&id).expect("the connection exists").sides[side]
    }

    /// Starts watching a socket's endpoint for data from the program, and for the program closing the socket.
    pub(super) fn watch(&self, id: SocketId) -> Result<(), Errno> {
        let endpoint = self.sockets[&id].endpoint.as_ref().expect("a connected socket has an endpoint");
        epoll::add(&self.epoll, endpoint, epoll::EventData::new_u64(id), epoll::EventFlags::IN)
    }

    /// Prepares a TCP socket for [`Network::send`], and returns how many bytes it can accept, or 0 if it is full.
    /// Earlier writes that still wait in the Unix socket are queued first, to keep the data in order.
    ///
    /// If the socket cannot send, returns and clears its pending error, or else fails with `EPIPE`. `has_sent` says
    /// that the current call has already sent some data. The pending error is then kept for the next call.
    pub(crate) fn prepare_send(&mut self, id: SocketId, unix_socket: &OwnedFd, has_sent: bool) -> Result<usize, Errno> {
        let socket = self.socket_mut(id);
        match socket.state {
            SocketState::Connecting(_) => Err(Errno::AGAIN),
            SocketState::Established(connection, side) if !socket.is_write_shut => {
                let window = socket.window();
                // No close can be seen, because `unix_socket` keeps the socket open.
                self.queue_written_data(id, window);
                Ok(room_to_send(window, self.connections[&connection].sides[side].in_flight, unix_socket))
            }
            SocketState::Idle
            | SocketState::Listening { .. }
            | SocketState::Established(..)
            | SocketState::Associated(_)
            | SocketState::Closed => {
                let pending_error = if has_sent { None } else { socket.take_error(unix_socket) };
                Err(pending_error.unwrap_or(Errno::PIPE))
            }
        }
    }

    /// Sends data for which there is [room](Network::prepare_send), and returns how many bytes were accepted.
    pub(crate) fn send(&mut self, id: SocketId, unix_socket: &OwnedFd, bytes: &[u8]) -> Result<usize, Errno> {
        let socket = &self.sockets[&id];
        let SocketState::Established(connection, side) = socket.state else { unreachable!("the socket has room") };
        if self.connections[&connection].sides[side].in_flight >= socket.window() {
            // The data waits in the Unix socket until the window opens.
            return send(unix_socket, bytes, SEND_FLAGS);
        }
        self.unsent.insert((connection, side));
        let sender = self.side_mut(connection, side);
        sender.in_flight += bytes.len();
        sender.unsent.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    /// Queues the data that waits in a program's Unix socket for the next [flush](Network::flush), until `window` bytes
    /// are in flight. Returns how the program has closed the socket, or `None` if no close was seen.
    fn queue_written_data(&mut self, id: SocketId, window: usize) -> Option<CloseKind> {
        let socket = &self.sockets[&id];
        let SocketState::Established(connection, side) = socket.state else { return None };
        let endpoint = socket.endpoint.as_ref()?;
        let sender = &mut self.connections.get_mut(&connection).expect("the socket is connected").sides[side];

        while sender.in_flight < window {
            let length = match recv(endpoint, &mut self.chunk[..MAX_SEGMENT], RecvFlags::DONTWAIT) {
                Ok((0, _)) => return Some(CloseKind::Clean),
                Ok((length, _)) => length,
                Err(Errno::AGAIN | Errno::INTR) => break,
                // Closing a Unix socket with unread data gives its peer an error.
                Err(_) => return Some(CloseKind::WithUnreadData),
            };
            sender.in_flight += length;
            sender.unsent.extend_from_slice(&self.chunk[..length]);
            self.unsent.insert((connection, side));
            // The program may be waiting for the socket to become writable.
            self.effects.nodes.insert(sender.node);
        }
        None
    }

    /// Sends the data that one side's program has written since the last exchange.
    pub(super) fn flush(&mut self, id: ConnectionId, from: usize, now: Time) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let unsent = std::mem::take(&mut connection.sides[from].unsent);
        for bytes in unsent.chunks(MAX_SEGMENT) {
            self.effects.has_progressed = true;
            self.transmit(id, from, Segment::Bytes(bytes.to_vec()), now);
        }
    }

    /// Handles an event on the endpoint of a TCP socket: the program has written data or has closed the socket.
    pub(super) fn on_endpoint(&mut self, id: SocketId, now: Time, find: FindSocket<'_>) {
        let socket = &self.sockets[&id];
        let Some(endpoint) = &socket.endpoint else { return };
        let close_kind = if matches!(socket.state, SocketState::Closed) {
            // The socket was reset in an accept queue, and now the listener has been closed.
            Some(CloseKind::WithUnreadData)
        } else if socket.is_write_shut {
            socket.detect_close_after_shutdown(endpoint, find)
        } else {
            // A close shows as the end of the written data.
            self.queue_written_data(id, socket.window())
        };
        if let Some(close_kind) = close_kind {
            self.on_closed(id, close_kind, now);
        }
    }

    /// Removes a socket that its program has closed, and ends its side of the connection.
    pub(super) fn on_closed(&mut self, id: SocketId, close_kind: CloseKind, now: Time) {
        self.leave_connection(id, close_kind, now);
        self.effects.has_progressed = true;
        self.remove(id);
    }

    /// Ends a closed socket's side of its connection, if it has one, with a FIN. Sends a reset instead if received data
    /// is lost, or if `SO_LINGER` asks for one.
    fn leave_connection(&mut self, id: SocketId, close_kind: CloseKind, now: Time) {
        let socket = &self.sockets[&id];
        let SocketState::Established(connection, side) = socket.state else { return };
        let has_undelivered = !self.connections[&connection].sides[side].arrived.is_empty();
        if close_kind == CloseKind::WithUnreadData || has_undelivered || socket.resets_on_clean_close() {
            self.abort(connection, side, now);
            return;
        }

        let has_sent_fin = socket.is_write_shut;
        if !has_sent_fin {
            self.send_fin(connection, side, now);
        }
        self.end(connection, side, End::Finished);
    }

    /// Sends one side's queued data, followed by a FIN.
    fn send_fin(&mut self, id: ConnectionId, from: usize, now: Time) {
        self.flush(id, from, now);
        self.transmit(id, from, Segment::Fin, now);
    }

    /// Sends a FIN after all data that a program has written. If the peer's FIN has arrived, the connection ends.
    pub(super) fn finish_writing(&mut self, id: SocketId, unix_socket: &OwnedFd, now: Time) {
        let SocketState::Established(connection, side) = self.sockets[&id].state else { return };
        self.queue_written_data(id, usize::MAX);
        self.send_fin(connection, side, now);
        if self.sockets[&id].has_seen_eof {
            self.end(connection, side, End::Finished);
            self.close(id, None, Some(unix_socket));
        } else {
            self.prepare_half_close(id, unix_socket);
        }
    }

    /// Leaves an unread byte in the endpoint, which `hang_up` needs to show a later reset as `POLLERR`. Must be called
    /// before the Unix socket is shut down for writing.
    fn prepare_half_close(&self, id: SocketId, unix_socket: &OwnedFd) {
        send(unix_socket, &[0], SEND_FLAGS).ok();
        if let Some(endpoint) = &self.sockets[&id].endpoint {
            // The endpoint stays readable from now on, so watch only for hang-ups and errors.
            epoll::modify(&self.epoll, endpoint, epoll::EventData::new_u64(id), epoll::EventFlags::ET).ok();
        }
    }

    /// Ends one side of a connection, and removes the connection once both sides have ended.
    pub(super) fn end(&mut self, id: ConnectionId, side: usize, reason: End) {
        let ending_side = self.side_mut(id, side);
        ending_side.socket = None;
        ending_side.end = Some(reason);
        // Only an orderly close still delivers the remaining data.
        if reason != End::Finished {
            ending_side.stream.abandon();
            ending_side.unsent.clear();
            ending_side.arrived.clear();
        }

        let has_peer_ended = self.connections[&id].sides[opposite(side)].end.is_some();
        if has_peer_ended {
            self.connections.remove(&id);
        }
    }

    /// Tells a program that its socket's connection has ended, with or without an error. Frees an ephemeral port.
    pub(super) fn close(&mut self, id: SocketId, error: Option<Errno>, unix_socket: Option<&OwnedFd>) {
        self.release_ephemeral_port(id);
        let socket = self.socket_mut(id);
        socket.state = SocketState::Closed;
        socket.error = error;
        socket.is_read_shut = true;
        socket.is_write_shut = true;
        // A socket in an accept queue hangs up when it is accepted.
        if socket.location.is_some() {
            socket.hang_up(unix_socket);
        }
    }

    /// Ends one side of a connection with a reset that follows the data that the side has written.
    pub(super) fn abort(&mut self, id: ConnectionId, from: usize, now: Time) {
        self.flush(id, from, now);
        self.send_reset(id, from, now);
        self.end(id, from, End::Aborted);
    }

    pub(super) fn send_reset(&mut self, id: ConnectionId, from: usize, now: Time) {
        let connection = &self.connections[&id];
        // A reset must not overtake earlier segments.
        let last_arrival = connection.sides[from].stream.last_arrival();
        if let Delivery::Arrives { after, .. } = self.paths.cross(connection.link_from(from), now) {
            self.schedule(last_arrival.max(now + after), Event::Reset(id, opposite(from), Errno::CONNRESET));
        }
    }

    /// Ends one side of a connection because a reset has arrived or retransmission has timed out.
    pub(super) fn reset(&mut self, connection: ConnectionId, side: usize, error: Errno, find: FindSocket<'_>) {
        let Some(&Side { node, socket, .. }) = self.side(connection, side) else { return };
        self.effects.nodes.insert(node);
        self.end(connection, side, End::Aborted);

        let Some(id) = socket else { return };
        let socket = &self.sockets[&id];
        // Linux reports a reset that follows the peer's FIN as `EPIPE`.
        let error = if socket.has_seen_eof && error == Errno::CONNRESET { Errno::PIPE } else { error };
        let unix_socket = socket.find_unix_socket(find);
        self.close(id, Some(error), unix_socket.as_ref());
    }
}
