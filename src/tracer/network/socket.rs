//! The state of a simulated TCP or UDP socket.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::sockopt::socket_error;
use rustix::net::{SocketAddrUnix, SocketFlags, SocketType, bind};

use super::address::Family;
use super::mailbox::Mailbox;
use super::options::{Options, V6_ONLY};
use super::{FindSocket, autobind, local_socket};

/// Identifies a connection. IDs are assigned in order, starting at 1.
pub(crate) type ConnectionId = u64;

/// Identifies a socket. IDs are assigned in order, so they are the same in every run of a seed.
pub(crate) type SocketId = u64;

/// The unique ID that the kernel assigns to a socket (`SO_COOKIE`).
pub(crate) type Cookie = u64;

/// The process and file descriptor in which a socket was last seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SocketLocation {
    pub(crate) process: usize,
    pub(crate) fd: i32,
    pub(crate) cookie: Cookie,
}

/// The transport protocol of a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
}

/// An IP socket, as its program sees it.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent flag, as in the kernel")]
pub(crate) struct Socket {
    pub(super) node: usize,
    pub(crate) family: Family,
    pub(crate) is_datagram: bool,
    /// `None` while the socket waits in an accept queue.
    pub(super) location: Option<SocketLocation>,
    /// The name of the underlying Unix socket, which stays in use for as long as the socket is open.
    pub(super) name: Option<SocketAddrUnix>,
    /// The tracer's end of the underlying Unix socket.
    pub(super) endpoint: Option<OwnedFd>,
    pub(crate) underlying: Underlying,
    /// The address that `getsockname` reports.
    pub(crate) local: SocketAddr,
    /// The address that the program passed to `bind`. Its specified parts survive a disconnect.
    pub(super) requested: SocketAddr,
    /// The socket's position in the order of binding, while it holds the port of `local`.
    pub(super) bind_order: Option<u64>,
    pub(crate) options: Options,
    pub(super) state: SocketState,
    /// The error that the next call reports (`SO_ERROR`).
    pub(super) error: Option<Errno>,
    /// Whether reads no longer block, because of `shutdown`, a FIN or a reset.
    pub(crate) is_read_shut: bool,
    /// Whether writes fail, because of `shutdown` or a reset.
    pub(super) is_write_shut: bool,
    /// Whether the peer's FIN has arrived.
    pub(super) has_seen_eof: bool,
    /// Whether a `connect` has started a handshake and no `connect` has reported its outcome.
    pub(super) is_connect_unreported: bool,
    /// Whether `shutdown` was called when such a connection had already ended. Linux then refuses to connect again.
    pub(super) is_disconnecting: bool,
    /// The stream data that arrived after `shutdown(SHUT_RD)`, when the Unix socket accepts no more.
    pub(super) late_data: VecDeque<u8>,
    pub(super) mailbox: Mailbox,
}

#[derive(Debug)]
pub(super) enum SocketState {
    /// The socket is neither listening nor connected.
    Idle,
    /// The socket is listening. It ignores SYNs while its accept queue is longer than `backlog`.
    Listening { queue: VecDeque<SocketId>, backlog: usize },
    /// The handshake is in progress.
    Connecting(ConnectionId),
    /// The socket is this side of a TCP connection.
    Established(ConnectionId, usize),
    /// The UDP socket is connected to this address.
    Associated(SocketAddr),
    /// The connection has ended or failed.
    Closed,
}

/// The state of the Unix socket that stands in for a TCP socket. A Unix socket can listen or connect only once, so the
/// tracer replaces a spent one before the program listens or connects again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Underlying {
    Usable,
    Spent,
    /// The replacement is open under this file descriptor.
    Opened(i32),
    /// The replacement is in place, and this file descriptor remains to be closed.
    Replaced(i32),
}

impl Socket {
    pub(crate) fn new(node: usize, family: Family, protocol: Protocol) -> Self {
        let anywhere = SocketAddr::new(family.unspecified(), 0);
        Self {
            node,
            family,
            is_datagram: protocol == Protocol::Udp,
            location: None,
            name: None,
            endpoint: None,
            underlying: Underlying::Usable,
            local: anywhere,
            requested: anywhere,
            bind_order: None,
            options: Options::default(),
            state: SocketState::Idle,
            error: None,
            is_read_shut: false,
            is_write_shut: false,
            has_seen_eof: false,
            is_connect_unreported: false,
            is_disconnecting: false,
            late_data: VecDeque::new(),
            mailbox: Mailbox::default(),
        }
    }

    pub(crate) const fn protocol(&self) -> Protocol {
        if self.is_datagram { Protocol::Udp } else { Protocol::Tcp }
    }

    /// Returns the peer of a connected UDP socket.
    pub(super) const fn udp_peer(&self) -> Option<SocketAddr> {
        if let SocketState::Associated(peer) = self.state { Some(peer) } else { None }
    }

    pub(crate) const fn is_idle(&self) -> bool {
        matches!(self.state, SocketState::Idle)
    }

    pub(crate) const fn is_listening(&self) -> bool {
        matches!(self.state, SocketState::Listening { .. })
    }

    /// Returns whether `accept` would return a connection.
    pub(crate) fn can_accept(&self) -> bool {
        matches!(&self.state, SocketState::Listening { queue, .. } if !queue.is_empty())
    }

    pub(super) fn is_accept_queue_full(&self) -> bool {
        matches!(&self.state, SocketState::Listening { queue, backlog } if queue.len() > *backlog)
    }

    /// Returns the sockets that wait to be accepted, if this socket listens.
    pub(super) const fn accept_queue(&mut self) -> Option<&mut VecDeque<SocketId>> {
        if let SocketState::Listening { queue, .. } = &mut self.state { Some(queue) } else { None }
    }

    pub(super) const fn holds_port(&self) -> bool {
        self.bind_order.is_some()
    }

    pub(crate) const fn has_error(&self) -> bool {
        self.error.is_some()
    }

    pub(crate) fn is_v6_only(&self) -> bool {
        self.options.is_on(V6_ONLY)
    }

    /// Returns and clears the pending error, like `SO_ERROR`. Also clears the `POLLERR` of the underlying Unix socket,
    /// unless refused datagrams remain queued.
    pub(crate) fn take_error(&mut self, unix_socket: &OwnedFd) -> Option<Errno> {
        let error = self.error.take()?;
        if !self.mailbox.has_refusals() {
            socket_error(unix_socket).ok();
        }
        Some(error)
    }

    /// Fails with the pending error, if there is one, and clears it.
    pub(super) fn report_pending_error(&mut self, unix_socket: &OwnedFd) -> Result<(), Errno> {
        self.take_error(unix_socket).map_or(Ok(()), Err)
    }

    /// Returns a duplicate of the underlying Unix socket, unless the program has closed it or has yet to accept it.
    pub(super) fn find_unix_socket(&self, find: FindSocket<'_>) -> Option<OwnedFd> {
        self.location.as_ref().and_then(find)
    }

    /// Gives the underlying Unix socket a name if it has none.
    pub(super) fn ensure_named(&mut self, unix_socket: &OwnedFd) -> Result<(), Errno> {
        if self.name.is_none() {
            self.name = Some(autobind(unix_socket)?);
        }
        Ok(())
    }

    /// Returns whether the program still has the socket open, by testing whether its name is in use. A socket without a
    /// name belongs to a connection, whose endpoint reports when it is closed.
    pub(super) fn is_open(&self) -> bool {
        let Some(name) = &self.name else { return true };
        let kind = if self.is_datagram { SocketType::DGRAM } else { SocketType::STREAM };
        // Only a successful `bind` proves that the name is free, so any failure counts as open.
        let Ok(probe) = local_socket(kind, SocketFlags::CLOEXEC) else { return true };
        bind(probe, name).is_err()
    }
}

/// An open socket, as a line of `/proc/net/tcp` or `/proc/net/udp` describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SocketEntry {
    pub(crate) is_datagram: bool,
    pub(crate) family: Family,
    /// The local address. Its port is 0 if the socket holds no port.
    pub(crate) local: SocketAddr,
    pub(crate) peer: Option<SocketAddr>,
    pub(crate) state: EntryState,
    /// The inode number of the underlying Unix socket, which differs from run to run.
    pub(crate) inode: u64,
}

/// The state of a [`SocketEntry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryState {
    Listening,
    Connecting,
    /// A TCP connection that is open in at least one direction, or a connected UDP socket.
    Established,
    Closed,
}
