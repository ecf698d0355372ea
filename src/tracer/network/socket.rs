//! The state of a simulated TCP or UDP socket.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};

use rustix::io::Errno;
use rustix::net::SocketType;

use super::address::{self, Family};

/// Identifies a connection. IDs are assigned in order, starting at 1.
pub(crate) type ConnectionId = u64;

/// The unique ID that the kernel assigns to a socket (`SO_COOKIE`).
pub(crate) type Cookie = u64;

/// The process and file descriptor in which a socket was last seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SocketLocation {
    pub(crate) process: usize,
    pub(crate) fd: i32,
    pub(crate) cookie: Cookie,
}

/// An IP socket, as its program sees it.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(super) node: usize,
    pub(super) family: Family,
    pub(super) kind: SocketType,
    /// The local address, once the socket is bound.
    pub(super) local: Option<SocketAddr>,
    /// Options that have no effect on a Unix socket, keyed by level and name.
    pub(super) options: Vec<((i32, i32), Vec<u8>)>,
    pub(super) state: SocketState,
    /// Whether the program has shut down the socket for writing.
    pub(crate) has_shut_down: bool,
}

#[derive(Debug)]
pub(super) enum SocketState {
    /// The socket is neither listening nor connected.
    Idle,
    /// The socket is listening, with this accept queue.
    Listening(VecDeque<ConnectionId>),
    /// The handshake is in progress.
    Connecting(ConnectionId),
    /// The socket is connected to this address.
    Connected(SocketAddr),
    /// Connecting failed, and the program has not yet retrieved the error.
    Failed(Errno),
}

impl Socket {
    pub(crate) const fn new(node: usize, family: Family, kind: SocketType) -> Self {
        Self { node, family, kind, local: None, options: Vec::new(), state: SocketState::Idle, has_shut_down: false }
    }

    pub(crate) const fn family(&self) -> Family {
        self.family
    }

    /// Returns the stored value of the option with this level and name.
    pub(crate) fn option(&self, which: (i32, i32)) -> Option<&[u8]> {
        self.options.iter().find(|(other, _)| *other == which).map(|(_, value)| value.as_slice())
    }

    /// Stores the value of the option with this level and name.
    pub(crate) fn set_option(&mut self, which: (i32, i32), value: Vec<u8>) {
        self.options.retain(|(other, _)| *other != which);
        self.options.push((which, value));
    }

    pub(super) fn is_set(&self, which: (i32, i32)) -> bool {
        self.option(which).is_some_and(|value| value.iter().any(|byte| *byte != 0))
    }

    /// Returns whether closing the socket resets its connection, because `SO_LINGER` is on with a time of zero.
    pub(super) fn resets(&self) -> bool {
        let linger = self.option((libc::SOL_SOCKET, libc::SO_LINGER)).and_then(|value| value.split_at_checked(4));
        !self.has_shut_down && linger.is_some_and(|(is_on, seconds)| is_on != [0; 4] && seconds == [0; 4])
    }

    /// Returns and clears the pending connection error, like `SO_ERROR`.
    pub(crate) fn take_error(&mut self) -> Option<Errno> {
        let SocketState::Failed(error) = self.state else { return None };
        self.state = SocketState::Idle;
        Some(error)
    }
}

/// Returns the source IP address for traffic to `to` from a socket bound to `local`.
pub(super) fn source(node: usize, local: SocketAddr, to: SocketAddr) -> IpAddr {
    if !local.ip().is_unspecified() {
        local.ip()
    } else if to.ip().is_loopback() {
        to.ip()
    } else {
        address::of_node(node)
    }
}
