//! Implements the socket system calls that are common to TCP and UDP.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use libc::{IPPROTO_IP, IPPROTO_IPV6, IPPROTO_TCP, SOL_SOCKET};
use rustix::io::{Errno, ioctl_fionread};
use rustix::net::{Shutdown, shutdown};

use super::connection::{SERVER, opposite};
use super::datagrams::{QUEUE_V4_REFUSALS, QUEUE_V6_REFUSALS};
use super::options::{OptionName, RECEIVE_BUFFER, SEND_BUFFER, V6_ONLY, encode_integer, has_level};
use super::socket::{EntryState, Socket, SocketEntry, SocketId, SocketLocation, SocketState, Underlying};
use super::{Family, Network, address};
use gossip_gloomers_runtime::time::Time;

/// The size of the original `struct tcp_info`, and the offset of its `tcpi_state`.
const TCP_INFO_BYTES: usize = 104;
const TCP_INFO_STATE: usize = 0;
/// The PID, UID and GID in the `struct ucred` of a socket without peer credentials.
const NO_CREDENTIALS: [i32; 3] = [0, -1, -1];
/// The states of TCP, as Linux numbers them.
const ESTABLISHED: u8 = 1;
const SYN_SENT: u8 = 2;
const FIN_WAIT2: u8 = 5;
const CLOSE: u8 = 7;
const CLOSE_WAIT: u8 = 8;
const LISTEN: u8 = 10;
/// The MTU of the loopback, as `IP_MTU` reports it.
const MTU: i32 = 65_535;

/// Converts a `SHUT_*` constant.
const fn decode_shutdown(how: i32) -> Result<Shutdown, Errno> {
    match how {
        libc::SHUT_RD => Ok(Shutdown::Read),
        libc::SHUT_WR => Ok(Shutdown::Write),
        libc::SHUT_RDWR => Ok(Shutdown::Both),
        _ => Err(Errno::INVAL),
    }
}

impl Network {
    /// Implements `bind`.
    pub(crate) fn bind(&mut self, id: SocketId, unix_socket: &OwnedFd, address: SocketAddr) -> Result<(), Errno> {
        let socket = self.socket_mut(id);
        let ip = address.ip();
        socket.check_can_bind(ip)?;
        socket.ensure_named(unix_socket)?;
        self.take_address(id, address)?;

        let socket = self.socket_mut(id);
        socket.requested = address;
        // As on Linux, a specific IPv6 address turns `IPV6_V6ONLY` on.
        if ip.is_ipv6() && !ip.is_unspecified() {
            socket.options.set(V6_ONLY, socket.is_datagram, &1_i32.to_ne_bytes())?;
        }
        if socket.is_datagram { self.open_mailbox(id, unix_socket) } else { Ok(()) }
    }

    /// Gives a socket its local address. Port 0 asks for an ephemeral port.
    fn take_address(&mut self, id: SocketId, address: SocketAddr) -> Result<(), Errno> {
        // The IP address is set first, because it decides which sockets compete for the port.
        self.socket_mut(id).local.set_ip(address.ip());
        if address.port() == 0 {
            return self.ensure_port(id);
        }
        if let Err(error) = self.check_port_is_free(id, address.port()) {
            let socket = self.socket_mut(id);
            socket.local.set_ip(socket.family.unspecified());
            return Err(error);
        }
        self.hold_port(id, address.port());
        Ok(())
    }

    /// Implements `shutdown`.
    pub(crate) fn shutdown(&mut self, id: SocketId, unix_socket: &OwnedFd, how: i32, now: Time) -> Result<(), Errno> {
        let how = decode_shutdown(how)?;
        let socket = self.socket_mut(id);
        match socket.state {
            // A listener never writes, so only a shutdown for reading stops it.
            SocketState::Listening { .. } if how == Shutdown::Write => Ok(()),
            SocketState::Listening { .. } | SocketState::Connecting(_) => {
                self.disconnect(id, unix_socket, now);
                Ok(())
            }
            SocketState::Established(..) | SocketState::Associated(_) => {
                self.shut_directions(id, unix_socket, how, now)
            }
            SocketState::Idle => {
                // Linux shuts an unconnected UDP socket down in spite of the error, which wakes a blocked receiver.
                if socket.is_datagram {
                    self.shut_directions(id, unix_socket, how, now)?;
                }
                Err(Errno::NOTCONN)
            }
            SocketState::Closed => {
                // If no `connect` has reported the outcome of the handshake, Linux now refuses to connect again.
                socket.is_disconnecting |= socket.is_connect_unreported;
                self.shut_directions(id, unix_socket, how, now)?;
                Err(Errno::NOTCONN)
            }
        }
    }

    /// Marks a socket as shut down, sends a FIN if one is due, and makes the Unix socket match. A later `connect` no
    /// longer reports the outcome of the handshake.
    fn shut_directions(&mut self, id: SocketId, unix_socket: &OwnedFd, how: Shutdown, now: Time) -> Result<(), Errno> {
        let socket = self.socket_mut(id);
        socket.is_connect_unreported = false;
        socket.is_read_shut |= matches!(how, Shutdown::Read | Shutdown::Both);
        if matches!(how, Shutdown::Write | Shutdown::Both) && !socket.is_write_shut {
            socket.is_write_shut = true;
            self.finish_writing(id, unix_socket, now);
        }
        self.sockets[&id].mirror_shutdown(unix_socket)
    }

    /// Returns the address of a socket's peer, if it is connected.
    pub(crate) fn peer(&self, id: SocketId) -> Option<SocketAddr> {
        match self.sockets[&id].state {
            SocketState::Established(connection, side) => {
                Some(self.connections[&connection].sides[opposite(side)].address)
            }
            SocketState::Associated(peer) => Some(peer),
            SocketState::Idle | SocketState::Listening { .. } | SocketState::Connecting(_) | SocketState::Closed => {
                None
            }
        }
    }

    /// Returns whether a socket has a TCP connection to another node.
    pub(crate) fn leaves_node(&self, id: SocketId) -> bool {
        let SocketState::Established(connection, _) = self.sockets[&id].state else { return false };
        let [client, server] = &self.connections[&connection].sides;
        client.node != server.node
    }

    /// Returns the number of bytes that the next read can return (`FIONREAD`).
    pub(crate) fn unread_bytes(&self, id: SocketId, unix_socket: &OwnedFd) -> Result<usize, Errno> {
        let socket = &self.sockets[&id];
        if socket.is_datagram {
            return Ok(socket.mailbox.peek().map_or(0, |datagram| datagram.bytes.len()));
        }
        match socket.state {
            SocketState::Listening { .. } => Err(Errno::INVAL),
            SocketState::Established(..) | SocketState::Closed => {
                let in_unix_socket = ioctl_fionread(unix_socket)?;
                Ok(usize::try_from(in_unix_socket).expect("buffers are small") + socket.late_data.len())
            }
            SocketState::Idle | SocketState::Connecting(_) | SocketState::Associated(_) => Ok(0),
        }
    }

    /// Returns the number of bytes that a socket has sent and its peer has not received (`SIOCOUTQ`).
    pub(crate) fn undelivered_bytes(&self, id: SocketId) -> Result<usize, Errno> {
        let socket = &self.sockets[&id];
        if let SocketState::Established(connection, side) = socket.state {
            return Ok(self.connections[&connection].sides[side].in_flight);
        }
        if socket.is_listening() { Err(Errno::INVAL) } else { Ok(0) }
    }

    /// Implements `getsockopt`. Returns `None` if the underlying Unix socket has the answer.
    pub(crate) fn option(
        &mut self,
        id: SocketId,
        unix_socket: &OwnedFd,
        option: OptionName,
    ) -> Result<Option<Vec<u8>>, Errno> {
        let is_connected = self.peer(id).is_some();
        let socket = self.socket_mut(id);
        let (level, _) = option;
        if !has_level(level, socket.family, socket.is_datagram) {
            // In Linux, IPv4 and IPv6 report an unknown level with different errors.
            return Err(if socket.family == Family::V4 { Errno::OPNOTSUPP } else { Errno::NOPROTOOPT });
        }

        let value = match option {
            (SOL_SOCKET, libc::SO_ERROR) => {
                let error = socket.take_error(unix_socket);
                encode_integer(error.map_or(0, Errno::raw_os_error))
            }
            (SOL_SOCKET, libc::SO_DOMAIN) => encode_integer(socket.family.number()),
            (SOL_SOCKET, libc::SO_PROTOCOL) if socket.is_datagram => encode_integer(libc::IPPROTO_UDP),
            (SOL_SOCKET, libc::SO_PROTOCOL) => encode_integer(IPPROTO_TCP),
            (SOL_SOCKET, libc::SO_ACCEPTCONN) => encode_integer(socket.is_listening().into()),
            // An IP socket has no peer credentials, whereas the Unix socket would report the tracer's.
            (SOL_SOCKET, libc::SO_PEERCRED) => NO_CREDENTIALS.map(i32::to_ne_bytes).concat(),
            (IPPROTO_IP, libc::IP_MTU) | (IPPROTO_IPV6, libc::IPV6_MTU) if is_connected => encode_integer(MTU),
            (IPPROTO_IP, libc::IP_MTU) | (IPPROTO_IPV6, libc::IPV6_MTU) => return Err(Errno::NOTCONN),
            (IPPROTO_TCP, libc::TCP_INFO) => socket.tcp_info(),
            _ if super::options::is_left_to_kernel(option) => return Ok(None),
            _ => socket.options.get(option, socket.is_datagram)?,
        };
        Ok(Some(value))
    }

    /// Implements `setsockopt` for an option that is not [left to the kernel](super::is_left_to_kernel).
    pub(crate) fn set_option(
        &mut self,
        id: SocketId,
        unix_socket: &OwnedFd,
        option: OptionName,
        value: &[u8],
        now: Time,
    ) -> Result<(), Errno> {
        let socket = self.socket_mut(id);
        let former_keepalive = socket.options.keepalive();
        socket.set_option(unix_socket, option, value)?;
        if let SocketState::Established(connection, side) = socket.state
            && socket.options.keepalive() != former_keepalive
        {
            self.start_keepalive(connection, side, now);
        }
        Ok(())
    }

    /// Moves a socket onto the new Unix socket that has replaced its spent one. `spare` is the file descriptor under
    /// which the new socket was opened.
    pub(crate) fn renew(&mut self, id: SocketId, unix_socket: &OwnedFd, location: SocketLocation, spare: i32) {
        self.place(id, location);
        let socket = self.socket_mut(id);
        socket.name = None;
        socket.underlying = Underlying::Replaced(spare);
        // Without a name the socket counts as open, and `bind` and `listen` try to name it again.
        socket.ensure_named(unix_socket).ok();
    }

    /// Describes a socket whose underlying Unix socket has the inode number `inode`.
    pub(crate) fn entry(&self, id: SocketId, inode: u64) -> SocketEntry {
        let socket = &self.sockets[&id];
        let (state, peer) = match &socket.state {
            SocketState::Listening { .. } => (EntryState::Listening, None),
            SocketState::Connecting(connection) => {
                (EntryState::Connecting, Some(self.connections[connection].sides[SERVER].address))
            }
            SocketState::Established(..) | SocketState::Associated(_) => (EntryState::Established, self.peer(id)),
            SocketState::Idle | SocketState::Closed => (EntryState::Closed, None),
        };
        let port = if socket.holds_port() { socket.local.port() } else { 0 };
        let local = SocketAddr::new(socket.local.ip(), port);
        SocketEntry { is_datagram: socket.is_datagram, family: socket.family, local, peer, state, inode }
    }
}

impl Socket {
    /// Checks that the socket is unbound, and that it may use `ip` as its local address.
    fn check_can_bind(&self, ip: IpAddr) -> Result<(), Errno> {
        let is_foreign = !ip.is_unspecified() && !ip.is_loopback() && ip != address::of_node(self.node);
        if is_foreign && !self.options.is_on((IPPROTO_IP, libc::IP_FREEBIND)) {
            return Err(Errno::ADDRNOTAVAIL);
        }
        let is_wrong_version = ip.is_ipv4() && self.is_v6_only();
        if self.holds_port() || is_wrong_version {
            return Err(Errno::INVAL);
        }
        Ok(())
    }

    /// Shuts the Unix socket down in the same directions as this socket, which must be shut down in at least one.
    fn mirror_shutdown(&self, unix_socket: &OwnedFd) -> Result<(), Errno> {
        match (self.is_read_shut, self.is_write_shut) {
            (true, true) => shutdown(unix_socket, Shutdown::Both),
            (true, false) => shutdown(unix_socket, Shutdown::Read),
            // For UDP, the Unix socket must stay writable: `show_error` raises `POLLERR` by sending on it.
            (false, _) if self.is_datagram => Ok(()),
            (false, _) => shutdown(unix_socket, Shutdown::Write),
        }
    }

    /// Checks and stores an option, and applies it to the Unix socket if it takes effect at once.
    fn set_option(&mut self, unix_socket: &OwnedFd, option: OptionName, value: &[u8]) -> Result<(), Errno> {
        let (level, _) = option;
        if !has_level(level, self.family, self.is_datagram) {
            return Err(Errno::NOPROTOOPT);
        }
        if option == V6_ONLY && self.holds_port() {
            return Err(Errno::INVAL);
        }
        self.options.set(option, self.is_datagram, value)?;

        let is_established = matches!(self.state, SocketState::Established(..));
        match option {
            SEND_BUFFER | RECEIVE_BUFFER if is_established => self.size_buffers(Some(unix_socket)),
            QUEUE_V4_REFUSALS | QUEUE_V6_REFUSALS if !self.options.is_on(option) => self.discard_refusals(unix_socket),
            _ => {}
        }
        Ok(())
    }

    /// Returns a `struct tcp_info` in which only the state is filled in.
    fn tcp_info(&self) -> Vec<u8> {
        let mut info = vec![0; TCP_INFO_BYTES];
        info[TCP_INFO_STATE] = self.tcp_state();
        info
    }

    /// Returns the state that `TCP_INFO` reports.
    const fn tcp_state(&self) -> u8 {
        match self.state {
            SocketState::Listening { .. } => LISTEN,
            SocketState::Connecting(_) => SYN_SENT,
            SocketState::Established(..) if self.has_seen_eof => CLOSE_WAIT,
            SocketState::Established(..) if self.is_write_shut => FIN_WAIT2,
            SocketState::Established(..) | SocketState::Associated(_) => ESTABLISHED,
            SocketState::Idle | SocketState::Closed => CLOSE,
        }
    }
}
