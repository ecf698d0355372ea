//! Established TCP connections: sending, delivery, shutdown and resets.
//!
//! Received data waits in the program's Unix socket, which makes it readable. Sent data goes straight to the tracer
//! while the window is open. Otherwise it waits in the Unix socket, which then stops being writable.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, Timespec, epoll, poll};
use rustix::io::{Errno, ioctl_fionread};
use rustix::net::sockopt::set_socket_send_buffer_size;
use rustix::net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown};

use super::options::{MAX_BUFFER_BYTES, RECEIVE_BUFFER, SEND_BUFFER};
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
/// The flags of every send by the tracer.
const QUIETLY: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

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
    /// The time at which the keepalive timer expires, and the number of probes sent so far.
    pub(super) next_probe: Option<(Time, u32)>,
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
}

/// Returns the poll events that are ready among `wanted`, errors and hang-ups.
fn ready(socket: &OwnedFd, wanted: PollFlags) -> PollFlags {
    let mut entries = [PollFd::new(socket, wanted)];
    rustix::io::retry_on_intr(|| poll(&mut entries, Some(&Timespec::default()))).ok();
    entries[0].revents()
}

impl Socket {
    /// Sizes the buffers of the tracer's endpoint and of the underlying Unix socket by the socket's options.
    pub(super) fn size_buffers(&self, socket: Option<&OwnedFd>) {
        for (end, option) in [(self.endpoint.as_ref(), RECEIVE_BUFFER), (socket, SEND_BUFFER)] {
            // The stored size is doubled already, and the kernel doubles the requested one.
            let size = self.options.number(option).map_or(MAX_BUFFER_BYTES as usize, |size| size / 2);
            end.map(|end| set_socket_send_buffer_size(end, size));
        }
    }

    fn window(&self) -> usize {
        self.options.number(SEND_BUFFER).unwrap_or(WINDOW)
    }

    /// Closes the tracer's endpoint, so that the underlying Unix socket reports `POLLHUP`. It also reports `POLLERR` if
    /// the endpoint has unread data, which is arranged if and only if the socket has an error.
    pub(super) fn hang_up(&mut self, socket: Option<&OwnedFd>) {
        let Some(endpoint) = self.endpoint.take() else { return };
        self.underlying = Underlying::Spent;
        if self.error.is_none() {
            while let Ok((1.., _)) = recv(&endpoint, &mut [0; 64], RecvFlags::DONTWAIT) {}
        } else if let Some(socket) = socket {
            send(socket, &[0], QUIETLY).ok();
        }
    }

    /// Returns what a read does when there is no more data: it ends, fails, or waits with `EAGAIN`. A read that
    /// `has_data` leaves the pending error for the next call.
    pub(crate) fn end_of_data(&mut self, socket: &OwnedFd, has_data: bool) -> Result<(), Errno> {
        let is_connected = matches!(self.state, SocketState::Connecting(_) | SocketState::Established(..));
        if self.is_listening() {
            Err(Errno::NOTCONN)
        } else if self.has_seen_eof || has_data && !is_connected {
            Ok(())
        } else if let Some(error) = self.take_error(socket) {
            Err(error)
        } else if self.is_read_shut {
            Ok(())
        } else {
            Err(if is_connected { Errno::AGAIN } else { Errno::NOTCONN })
        }
    }
}

impl Network {
    pub(super) fn side_mut(&mut self, id: ConnectionId, side: usize) -> &mut Side {
        &mut self.connections.get_mut(&id).expect("the connection exists").sides[side]
    }

    /// Starts watching a socket's endpoint for data from the program, and for the program closing the socket.
    pub(super) fn watch(&self, id: SocketId) -> Result<(), Errno> {
        let endpoint = self.sockets[&id].endpoint.as_ref().expect("a connected socket has an endpoint");
        epoll::add(&self.epoll, endpoint, epoll::EventData::new_u64(id), epoll::EventFlags::IN)
    }

    /// Returns the first `limit` bytes that a program can read, without removing them.
    pub(crate) fn peek(&mut self, id: SocketId, socket: &OwnedFd, limit: usize) -> &[u8] {
        let state = &self.sockets[&id];
        let limit = limit.min(self.chunk.len());
        let has_data = match state.state {
            SocketState::Established(..) => true,
            // Reading an empty Unix socket would clear its error.
            SocketState::Closed => ioctl_fionread(socket).is_ok_and(|bytes| bytes > 0),
            SocketState::Idle
            | SocketState::Listening { .. }
            | SocketState::Connecting(_)
            | SocketState::Associated(_) => false,
        };
        let peeked = has_data.then(|| recv(socket, &mut self.chunk[..limit], RecvFlags::DONTWAIT | RecvFlags::PEEK));
        let first = peeked.and_then(Result::ok).map_or(0, |(length, _)| length);
        let late = state.late_data.len().min(limit - first);
        self.chunk[first..first + late].iter_mut().zip(&state.late_data).for_each(|(to, from)| *to = *from);
        &self.chunk[..first + late]
    }

    /// Removes `count` bytes that [`Network::peek`] has returned.
    pub(crate) fn consume(&mut self, id: SocketId, socket: &OwnedFd, count: usize) {
        let state = self.sockets.get_mut(&id).expect("the socket is registered");
        let is_all_late = !state.late_data.is_empty() && ioctl_fionread(socket) == Ok(0);
        let taken = (!is_all_late).then(|| recv(socket, &mut self.chunk[..count], RecvFlags::DONTWAIT));
        let first = taken.and_then(Result::ok).map_or(0, |(length, _)| length);
        state.late_data.drain(..state.late_data.len().min(count - first));
    }

    /// Returns how many bytes a program may pass to [`Network::send`], which is 0 if its buffer is full. A write that
    /// `has_sent` some data leaves the pending error for the next call.
    pub(crate) fn room(&mut self, id: SocketId, socket: &OwnedFd, has_sent: bool) -> Result<usize, Errno> {
        let state = self.socket_mut(id);
        match state.state {
            SocketState::Connecting(_) => Err(Errno::AGAIN),
            SocketState::Established(connection, side) if !state.is_write_shut => {
                let window = state.window();
                self.pull(id, window);
                let open = window.saturating_sub(self.connections[&connection].sides[side].in_flight);
                Ok(if open == 0 && ready(socket, PollFlags::OUT).contains(PollFlags::OUT) { MAX_SEGMENT } else { open })
            }
            SocketState::Idle
            | SocketState::Listening { .. }
            | SocketState::Established(..)
            | SocketState::Associated(_)
            | SocketState::Closed => Err(if has_sent { None } else { state.take_error(socket) }.unwrap_or(Errno::PIPE)),
        }
    }

    /// Sends data for which there is [room](Network::room), and returns how many bytes were accepted.
    pub(crate) fn send(&mut self, id: SocketId, socket: &OwnedFd, bytes: &[u8]) -> Result<usize, Errno> {
        let state = &self.sockets[&id];
        let SocketState::Established(connection, side) = state.state else { unreachable!("the socket has room") };
        if self.connections[&connection].sides[side].in_flight >= state.window() {
            return send(socket, bytes, QUIETLY);
        }
        self.unsent.insert((connection, side));
        let side = self.side_mut(connection, side);
        side.in_flight += bytes.len();
        side.unsent.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    /// Takes the data that waits in a program's Unix socket, until `window` bytes are in flight. If the program has
    /// closed the socket, returns whether it left data unread.
    fn pull(&mut self, id: SocketId, window: usize) -> Option<bool> {
        let Socket { state: SocketState::Established(connection, index), endpoint: Some(endpoint), .. } =
            &self.sockets[&id]
        else {
            return None;
        };
        let side = &mut self.connections.get_mut(connection).expect("the socket is connected").sides[*index];
        while side.in_flight < window {
            match recv(endpoint, &mut self.chunk[..MAX_SEGMENT], RecvFlags::DONTWAIT) {
                Err(Errno::AGAIN | Errno::INTR) => break,
                Err(_) => return Some(true),
                Ok((0, _)) => return Some(false),
                Ok((taken, _)) => {
                    side.in_flight += taken;
                    side.unsent.extend_from_slice(&self.chunk[..taken]);
                    self.unsent.insert((*connection, *index));
                    // The program may be waiting for the socket to become writable.
                    self.effects.nodes.insert(side.node);
                }
            }
        }
        None
    }

    /// Sends the data that one side's program has written since the last exchange.
    pub(super) fn flush(&mut self, id: ConnectionId, from: usize, now: Time) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        for bytes in std::mem::take(&mut connection.sides[from].unsent).chunks(MAX_SEGMENT) {
            self.effects.any = true;
            self.transmit(id, from, Some(Segment::Bytes(bytes.to_vec())), now);
        }
    }

    /// Handles an event on the endpoint of a TCP socket: the program has written data or has closed the socket.
    pub(super) fn on_endpoint(&mut self, id: SocketId, now: Time, find: FindSocket<'_>) {
        let state = &self.sockets[&id];
        let Some(endpoint) = &state.endpoint else { return };
        let closed = if matches!(state.state, SocketState::Closed) {
            // The socket was reset in an accept queue, and now the listener has been closed.
            Some(true)
        } else if !state.is_write_shut {
            self.pull(id, state.window())
        } else if ready(endpoint, PollFlags::empty()).contains(PollFlags::ERR) {
            Some(true)
        } else {
            // A socket that is shut down in both directions hangs up whether or not it is closed. The search for it is
            // slow, and needed only if closing it resets the connection.
            let resets = state.options.resets_on_close() || !state.late_data.is_empty();
            (!state.is_read_shut || resets && state.location.as_ref().and_then(find).is_none()).then_some(false)
        };
        if let Some(has_unread_data) = closed {
            self.on_closed(id, has_unread_data, now);
        }
    }

    /// Removes a socket that its program has closed, and tells the peer.
    pub(super) fn on_closed(&mut self, id: SocketId, has_unread_data: bool, now: Time) {
        let state = &self.sockets[&id];
        if let SocketState::Established(connection, side) = state.state {
            let has_sent_fin = state.is_write_shut;
            let waiting = &self.connections[&connection].sides[side].arrived;
            let loses_data = has_unread_data || !state.late_data.is_empty() || !waiting.is_empty();
            if loses_data || state.options.resets_on_close() {
                self.abort(connection, side, now);
            } else {
                if !has_sent_fin {
                    self.flush(connection, side, now);
                    self.transmit(connection, side, Some(Segment::Fin), now);
                }
                self.end(connection, side, End::Finished);
            }
        }
        self.effects.any = true;
        self.remove(id);
    }

    /// Sends a FIN after the data that a program has written.
    pub(super) fn finish_writing(&mut self, id: SocketId, socket: &OwnedFd, now: Time) {
        let SocketState::Established(connection, side) = self.sockets[&id].state else { return };
        self.pull(id, usize::MAX);
        self.flush(connection, side, now);
        self.transmit(connection, side, Some(Segment::Fin), now);
        let state = &self.sockets[&id];
        if state.has_seen_eof {
            self.end(connection, side, End::Finished);
            return self.close(id, None, Some(socket));
        }
        // This byte stays unread, because `hang_up` cannot write one once the Unix socket is shut down.
        send(socket, &[0], QUIETLY).ok();
        if let Some(endpoint) = &state.endpoint {
            epoll::modify(&self.epoll, endpoint, epoll::EventData::new_u64(id), epoll::EventFlags::ET).ok();
        }
    }

    /// Hands the segments that have arrived to a program's socket, until its buffer is full.
    pub(super) fn deliver(&mut self, id: ConnectionId, to: usize, now: Time, find: FindSocket<'_>) {
        self.stuck.remove(&(id, to));
        while let Some(side) = self.connections.get_mut(&id).map(|found| &mut found.sides[to])
            && let Some(mut segment) = side.arrived.pop_front()
        {
            let (node, socket, end) = (side.node, side.socket, side.end);
            let delivered = match (&mut segment, socket) {
                (Segment::Established, None) if end.is_none() => self.enqueue_for_accept(id, now),
                (Segment::Fin, None) if end == Some(End::Finished) => Ok(()),
                (Segment::Established, _) | (_, None) => Err(Errno::CONNRESET),
                (Segment::Fin, Some(socket)) => {
                    self.on_fin(socket, id, to);
                    Ok(())
                }
                (Segment::Bytes(bytes), Some(socket)) => self.on_data(socket, bytes).and_then(|taken| {
                    self.side_mut(id, 1 - to).in_flight -= taken;
                    bytes.drain(..taken);
                    if bytes.is_empty() { Ok(()) } else { Err(Errno::AGAIN) }
                }),
            };
            if delivered == Err(Errno::AGAIN) {
                self.side_mut(id, to).arrived.push_front(segment);
                self.stuck.insert((id, to));
                return;
            }
            self.effects.nodes.insert(node);
            self.effects.any = true;
            if delivered.is_err() {
                self.send_reset(id, to, now);
                return self.reset(id, to, Errno::CONNRESET, find);
            }
        }
    }

    /// Hands data to a program's socket, and returns how many bytes it took.
    fn on_data(&mut self, id: SocketId, bytes: &[u8]) -> Result<usize, Errno> {
        let state = self.sockets.get_mut(&id).expect("the side has a socket");
        let endpoint = state.endpoint.as_ref().expect("a connected socket has an endpoint");
        let taken = if !state.is_read_shut {
            send(endpoint, bytes, QUIETLY)?
        } else if state.is_write_shut {
            return Err(Errno::CONNRESET);
        } else if state.late_data.len() >= WINDOW {
            return Err(Errno::AGAIN);
        } else {
            state.late_data.extend(bytes);
            // Repeating the shutdown is a new event for an edge-triggered `epoll`.
            shutdown(endpoint, Shutdown::Write).ok();
            bytes.len()
        };
        self.effects.nodes.insert(state.node);
        self.effects.any = true;
        Ok(taken)
    }

    fn on_fin(&mut self, id: SocketId, connection: ConnectionId, side: usize) {
        let state = self.socket_mut(id);
        (state.has_seen_eof, state.is_read_shut) = (true, true);
        if state.is_write_shut {
            self.end(connection, side, End::Finished);
            self.close(id, None, None);
        } else if let Some(endpoint) = &state.endpoint {
            shutdown(endpoint, Shutdown::Write).ok();
        }
    }

    /// Ends one side of a connection, and removes the connection once both sides have ended.
    pub(super) fn end(&mut self, id: ConnectionId, side: usize, end: End) {
        let side = self.side_mut(id, side);
        (side.socket, side.end) = (None, Some(end));
        if end != End::Finished {
            side.stream.abandon();
            side.unsent.clear();
            side.arrived.clear();
        }
        if self.connections[&id].sides.iter().all(|side| side.end.is_some()) {
            self.connections.remove(&id);
        }
    }

    /// Tells a program that its socket's connection has ended, with or without an error.
    pub(super) fn close(&mut self, id: SocketId, error: Option<Errno>, socket: Option<&OwnedFd>) {
        self.release_ephemeral_port(id);
        let state = self.socket_mut(id);
        (state.state, state.error, state.is_read_shut, state.is_write_shut) = (SocketState::Closed, error, true, true);
        // A socket in an accept queue hangs up when it is accepted.
        if state.location.is_some() {
            state.hang_up(socket);
        }
    }

    /// Ends one side of a connection with a reset that follows the data that the side has written.
    pub(super) fn abort(&mut self, id: ConnectionId, from: usize, now: Time) {
        self.flush(id, from, now);
        self.send_reset(id, from, now);
        self.end(id, from, End::Aborted);
    }

    fn send_reset(&mut self, id: ConnectionId, from: usize, now: Time) {
        let sides = &self.connections[&id].sides;
        // A reset must not overtake earlier segments.
        let last_arrival = sides[from].stream.last_arrival();
        if let Delivery::Arrives { after, .. } = self.paths.cross(sides[from].node, sides[1 - from].node, now) {
            self.schedule(last_arrival.max(now + after), Event::Reset(id, 1 - from, Errno::CONNRESET));
        }
    }

    /// Ends one side of a connection because a reset has arrived or retransmission has timed out.
    pub(super) fn reset(&mut self, connection: ConnectionId, side: usize, error: Errno, find: FindSocket<'_>) {
        let Some(&Side { node, socket, .. }) = self.connections.get(&connection).map(|found| &found.sides[side]) else {
            return;
        };
        self.effects.nodes.insert(node);
        self.end(connection, side, End::Aborted);
        let Some(id) = socket else { return };
        let state = &self.sockets[&id];
        let error = if state.has_seen_eof && error == Errno::CONNRESET { Errno::PIPE } else { error };
        self.close(id, Some(error), state.location.as_ref().and_then(find).as_ref());
    }
}
