//! The receiving end of a TCP connection: the delivery of segments, and the program's reads.
//!
//! Received data waits in the program's Unix socket, which makes it readable.

use std::os::fd::OwnedFd;

use rustix::io::{Errno, ioctl_fionread};
use rustix::net::{RecvFlags, Shutdown, send, shutdown};

use super::connection::{End, SEND_FLAGS, Side, WINDOW, opposite, receive_available};
use super::socket::{ConnectionId, Socket, SocketId, SocketState};
use super::stream::Segment;
use super::{FindSocket, Network};
use gossip_gloomers_runtime::time::Time;

impl Socket {
    /// Decides how a read continues when there is no more data: it ends (`Ok`), waits (`EAGAIN`) or fails. `has_data`
    /// says whether the read has got some bytes already. Reporting the pending error clears it.
    pub(crate) fn end_of_data(&mut self, unix_socket: &OwnedFd, has_data: bool) -> Result<(), Errno> {
        if self.is_listening() {
            return Err(Errno::NOTCONN);
        }

        let is_connected = matches!(self.state, SocketState::Connecting(_) | SocketState::Established(..));
        // A FIN, and data that arrived before the connection ended, take precedence over an error.
        let has_final_data = has_data && !is_connected;
        if self.has_seen_eof || has_final_data {
            return Ok(());
        }
        self.report_pending_error(unix_socket)?;

        if self.is_read_shut {
            Ok(())
        } else if is_connected {
            Err(Errno::AGAIN)
        } else {
            Err(Errno::NOTCONN)
        }
    }

    /// Returns whether the Unix socket is to be read for received data.
    fn may_have_data(&self, unix_socket: &OwnedFd) -> bool {
        match self.state {
            SocketState::Established(..) => true,
            // Reading an empty Unix socket would clear its error.
            SocketState::Closed => ioctl_fionread(unix_socket).is_ok_and(|bytes| bytes > 0),
            SocketState::Idle
            | SocketState::Listening { .. }
            | SocketState::Connecting(_)
            | SocketState::Associated(_) => false,
        }
    }

    /// Makes received data readable, and returns how many bytes fit. Fails with `EAGAIN` if the socket is full, and
    /// with `ECONNRESET` if it is shut down in both directions.
    fn store_received(&mut self, bytes: &[u8]) -> Result<usize, Errno> {
        let endpoint = self.endpoint.as_ref().expect("a connected socket has an endpoint");
        if !self.is_read_shut {
            return send(endpoint, bytes, SEND_FLAGS);
        }
        if self.is_write_shut {
            return Err(Errno::CONNRESET);
        }

        // TCP still accepts data after `SHUT_RD`, but the Unix socket does not, so the tracer keeps the data.
        if self.late_data.len() >= WINDOW {
            return Err(Errno::AGAIN);
        }
        self.late_data.extend(bytes);
        // Repeating the shutdown is a new event for an edge-triggered `epoll`.
        shutdown(endpoint, Shutdown::Write).ok();
        Ok(bytes.len())
    }
}

impl Network {
    /// Returns the first `limit` bytes that a program can read, without removing them.
    pub(crate) fn peek(&mut self, id: SocketId, unix_socket: &OwnedFd, limit: usize) -> &[u8] {
        let socket = &self.sockets[&id];
        let limit = limit.min(self.chunk.len());
        let buffer = &mut self.chunk[..limit];
        let peeked =
            if socket.may_have_data(unix_socket) { receive_available(unix_socket, buffer, RecvFlags::PEEK) } else { 0 };

        // Fill the rest of the buffer with the data that arrived after `shutdown`, which the tracer keeps.
        let late_count = socket.late_data.len().min(limit - peeked);
        for (slot, byte) in buffer[peeked..].iter_mut().zip(&socket.late_data) {
            *slot = *byte;
        }
        &buffer[..peeked + late_count]
    }

    /// Removes `count` bytes that [`Network::peek`] has returned: first from the Unix socket, and then from the late
    /// data, which arrived after `shutdown`.
    pub(crate) fn consume(&mut self, id: SocketId, unix_socket: &OwnedFd, count: usize) {
        let socket = self.sockets.get_mut(&id).expect("the socket is registered");
        let has_only_late_data = !socket.late_data.is_empty() && ioctl_fionread(unix_socket) == Ok(0);
        let from_unix_socket = if has_only_late_data {
            // Do not read the empty Unix socket, because that would clear its error.
            0
        } else {
            receive_available(unix_socket, &mut self.chunk[..count], RecvFlags::empty())
        };

        let from_late_data = socket.late_data.len().min(count - from_unix_socket);
        socket.late_data.drain(..from_late_data);
    }

    /// Hands the segments that have arrived to a program's socket, until its buffer is full. A segment that the side
    /// cannot accept resets the connection.
    pub(super) fn deliver(&mut self, id: ConnectionId, to: usize, now: Time, find: FindSocket<'_>) {
        self.stuck.remove(&(id, to));
        // A FIN may end the connection, so each pass looks it up again.
        while let Some(connection) = self.connections.get_mut(&id) {
            let receiver = &mut connection.sides[to];
            let node = receiver.node;
            let Some(mut segment) = receiver.arrived.pop_front() else { return };

            match self.deliver_segment(id, to, &mut segment, now) {
                Ok(()) => self.effects.record_progress(node),
                Err(Errno::AGAIN) => {
                    // The next exchange tries the rest of the segment again.
                    self.side_mut(id, to).arrived.push_front(segment);
                    self.stuck.insert((id, to));
                    return;
                }
                Err(_) => {
                    self.effects.record_progress(node);
                    self.send_reset(id, to, now);
                    self.reset(id, to, Errno::CONNRESET, find);
                    return;
                }
            }
        }
    }

    /// Hands one segment to the side `to` of a connection. If its socket is full, fails with `EAGAIN` and leaves the
    /// undelivered bytes in `segment`. After any other error, the caller must reset the connection.
    fn deliver_segment(&mut self, id: ConnectionId, to: usize, segment: &mut Segment, now: Time) -> Result<(), Errno> {
        let Side { node, socket, end, .. } = self.connections[&id].sides[to];
        match (segment, socket) {
            (Segment::Bytes(bytes), Some(socket)) => {
                let taken = self.socket_mut(socket).store_received(bytes)?;
                self.effects.record_progress(node);
                self.side_mut(id, opposite(to)).in_flight -= taken;
                bytes.drain(..taken);
                if bytes.is_empty() { Ok(()) } else { Err(Errno::AGAIN) }
            }
            (Segment::Fin, Some(socket)) => {
                self.on_fin(socket, id, to);
                Ok(())
            }
            // A side without a socket expects only the end of the handshake, or the answer to its own FIN.
            (Segment::Established, None) if end.is_none() => self.enqueue_for_accept(id, now),
            (Segment::Fin, None) if end == Some(End::Finished) => Ok(()),
            (Segment::Established, _) | (_, None) => Err(Errno::CONNRESET),
        }
    }

    /// Handles the peer's FIN. The program reads EOF, and the connection ends if this side has sent its FIN too.
    fn on_fin(&mut self, id: SocketId, connection: ConnectionId, side: usize) {
        let socket = self.socket_mut(id);
        socket.has_seen_eof = true;
        socket.is_read_shut = true;
        if socket.is_write_shut {
            self.end(connection, side, End::Finished);
            self.close(id, None, None);
        } else if let Some(endpoint) = &socket.endpoint {
            shutdown(endpoint, Shutdown::Write).ok();
        }
    }
}
