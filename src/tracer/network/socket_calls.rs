//! Implements the socket system calls that are common to TCP and UDP.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use libc::{IPPROTO_IP, IPPROTO_IPV6, IPPROTO_TCP, SOL_SOCKET};
use rustix::io::{Errno, ioctl_fionread};
use rustix::net::{Shutdown, shutdown};

use super::connection::SERVER;
use super::datagrams::QUEUE_REFUSALS;
use super::options::{OptionName, RECEIVE_BUFFER, SEND_BUFFER, V6_ONLY, has_level};
use super::socket::{EntryState, Socket, SocketEntry, SocketId, SocketLocation, SocketState, Underlying};
use super::{Family, Network, address};
use gossip_gloomers_runtime::time::Time;

/// The size of the original `struct tcp_info`, whose first byte is the state.
const TCP_INFO_BYTES: usize = 104;
/// The states of TCP, as Linux numbers them.
const ESTABLISHED: u8 = 1;
const SYN_SENT: u8 = 2;
const FIN_WAIT2: u8 = 5;
const CLOSE: u8 = 7;
const CLOSE_WAIT: u8 = 8;
const LISTEN: u8 = 10;
/// The MTU of the loopback, as `IP_MTU` reports it.
const MTU: i32 = 65_535;

impl Network {
    /// Implements `bind`.
    pub(crate) fn bind(&mut self, id: SocketId, socket: &OwnedFd, address: SocketAddr) -> Result<(), Errno> {
        let state = self.socket_mut(id);
        let ip = address.ip();
        let is_foreign = !ip.is_unspecified() && !ip.is_loopback() && ip != address::of_node(state.node);
        if is_foreign && !state.options.is_on((IPPROTO_IP, libc::IP_FREEBIND)) {
            return Err(Errno::ADDRNOTAVAIL);
        }
        if state.binding.is_some() || ip.is_ipv4() && state.is_v6_only() {
            return Err(Errno::INVAL);
        }
        state.ensure_named(socket)?;
        state.local.set_ip(ip);
        if address.port() == 0 {
            self.ensure_port(id)?;
        } else if self.is_port_taken(id, address.port()) {
            let state = self.socket_mut(id);
            state.local.set_ip(state.family.unspecified());
            return Err(Errno::ADDRINUSE);
        } else {
            self.hold_port(id, address.port());
        }
        let state = self.socket_mut(id);
        state.requested = address;
        if ip.is_ipv6() && !ip.is_unspecified() {
            state.options.set(V6_ONLY, state.is_datagram, &1_i32.to_ne_bytes())?;
        }
        if state.is_datagram { self.open_mailbox(id, socket) } else { Ok(()) }
    }

    /// Implements `shutdown`.
    pub(crate) fn shutdown(&mut self, id: SocketId, socket: &OwnedFd, how: i32, now: Time) -> Result<(), Errno> {
        let (reads, writes) = match how {
            libc::SHUT_RD => (true, false),
            libc::SHUT_WR => (false, true),
            libc::SHUT_RDWR => (true, true),
            _ => return Err(Errno::INVAL),
        };
        let state = self.socket_mut(id);
        let result = match state.state {
            SocketState::Listening { .. } if !reads => return Ok(()),
            SocketState::Listening { .. } | SocketState::Connecting(_) => {
                self.disconnect(id, socket, now);
                return Ok(());
            }
            SocketState::Established(..) | SocketState::Associated(_) => Ok(()),
            // Linux shuts an unconnected UDP socket down in spite of the error, which wakes a blocked receiver.
            SocketState::Idle if state.is_datagram => Err(Errno::NOTCONN),
            SocketState::Idle => return Err(Errno::NOTCONN),
            SocketState::Closed => {
                state.is_disconnecting |= state.is_connect_unreported;
                Err(Errno::NOTCONN)
            }
        };
        state.is_connect_unreported = false;
        state.is_read_shut |= reads;
        if writes && !std::mem::replace(&mut state.is_write_shut, true) {
            self.finish_writing(id, socket, now);
        }
        let how = match (self.sockets[&id].is_read_shut, self.sockets[&id].is_write_shut) {
            (true, true) => Shutdown::Both,
            (true, false) => Shutdown::Read,
            // The Unix socket must stay able to send, because that is how it gets an error for `POLLERR`.
            (false, _) if self.sockets[&id].is_datagram => return result,
            (false, _) => Shutdown::Write,
        };
        shutdown(socket, how).and(result)
    }

    /// Returns the address of a socket's peer, if it is connected.
    pub(crate) fn peer(&self, id: SocketId) -> Option<SocketAddr> {
        match self.sockets[&id].state {
            SocketState::Established(connection, side) => Some(self.connections[&connection].sides[1 - side].address),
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
    pub(crate) fn unread_bytes(&self, id: SocketId, socket: &OwnedFd) -> Result<usize, Errno> {
        let state = &self.sockets[&id];
        match state.state {
            _ if state.is_datagram => Ok(state.mailbox.next().map_or(0, |datagram| datagram.bytes.len())),
            SocketState::Listening { .. } => Err(Errno::INVAL),
            SocketState::Established(..) | SocketState::Closed => {
                Ok(usize::try_from(ioctl_fionread(socket)?).expect("buffers are small") + state.late_data.len())
            }
            SocketState::Idle | SocketState::Connecting(_) | SocketState::Associated(_) => Ok(0),
        }
    }

    /// Returns the number of bytes that a socket has sent and its peer has not received (`SIOCOUTQ`).
    pub(crate) fn undelivered_bytes(&self, id: SocketId) -> Result<usize, Errno> {
        let state = &self.sockets[&id];
        if let SocketState::Established(connection, side) = state.state {
            return Ok(self.connections[&connection].sides[side].in_flight);
        }
        if state.is_listening() { Err(Errno::INVAL) } else { Ok(0) }
    }

    /// Implements `getsockopt`. Returns `None` if the underlying Unix socket has the answer.
    pub(crate) fn option(
        &mut self,
        id: SocketId,
        socket: &OwnedFd,
        option: OptionName,
    ) -> Result<Option<Vec<u8>>, Errno> {
        let is_connected = self.peer(id).is_some();
        let state = self.socket_mut(id);
        let number = match option {
            (level, _) if !has_level(level, state.family, state.is_datagram) => {
                return Err(if state.family == Family::V4 { Errno::OPNOTSUPP } else { Errno::NOPROTOOPT });
            }
            (SOL_SOCKET, libc::SO_ERROR) => state.take_error(socket).map_or(0, Errno::raw_os_error),
            (SOL_SOCKET, libc::SO_DOMAIN) => state.family.number(),
            (SOL_SOCKET, libc::SO_PROTOCOL) if state.is_datagram => libc::IPPROTO_UDP,
            (SOL_SOCKET, libc::SO_PROTOCOL) => IPPROTO_TCP,
            (SOL_SOCKET, libc::SO_ACCEPTCONN) => state.is_listening().into(),
            // An IP socket has no peer credentials, whereas the Unix socket would report the tracer's.
            (SOL_SOCKET, libc::SO_PEERCRED) => return Ok(Some([0, -1, -1].map(i32::to_ne_bytes).concat())),
            (IPPROTO_IP, libc::IP_MTU) | (IPPROTO_IPV6, libc::IPV6_MTU) => {
                is_connected.then_some(MTU).ok_or(Errno::NOTCONN)?
            }
            (IPPROTO_TCP, libc::TCP_INFO) => {
                let mut info = vec![0; TCP_INFO_BYTES];
                info[0] = state.tcp_state();
                return Ok(Some(info));
            }
            _ if super::options::is_left_to_kernel(option) => return Ok(None),
            _ => return state.options.get(option, state.is_datagram).map(Some),
        };
        Ok(Some(number.to_ne_bytes().to_vec()))
    }

    /// Implements `setsockopt` for an option that is not [left to the kernel](super::is_left_to_kernel).
    pub(crate) fn set_option(
        &mut self,
        id: SocketId,
        socket: &OwnedFd,
        option: OptionName,
        value: &[u8],
        now: Time,
    ) -> Result<(), Errno> {
        let state = self.socket_mut(id);
        if !has_level(option.0, state.family, state.is_datagram) {
            return Err(Errno::NOPROTOOPT);
        }
        if option == V6_ONLY && state.binding.is_some() {
            return Err(Errno::INVAL);
        }
        let keepalive = state.options.keepalive();
        state.options.set(option, state.is_datagram, value)?;
        if matches!(option, SEND_BUFFER | RECEIVE_BUFFER) && matches!(state.state, SocketState::Established(..)) {
            state.size_buffers(Some(socket));
        }
        if QUEUE_REFUSALS.contains(&option) && !state.options.is_on(option) {
            state.discard_refusals(socket);
        }
        if let SocketState::Established(connection, side) = state.state
            && state.options.keepalive() != keepalive
        {
            self.start_keepalive(connection, side, now);
        }
        Ok(())
    }

    /// Moves a socket onto the new Unix socket that has replaced its spent one. `spare` is the file descriptor under
    /// which the new socket was opened.
    pub(crate) fn renew(&mut self, id: SocketId, socket: &OwnedFd, location: SocketLocation, spare: i32) {
        self.place(id, location);
        let state = self.socket_mut(id);
        (state.name, state.underlying) = (None, Underlying::Replaced(spare));
        state.ensure_named(socket).ok();
    }

    /// Describes a socket whose underlying Unix socket has the inode number `inode`.
    pub(crate) fn entry(&self, id: SocketId, inode: u64) -> SocketEntry {
        let Socket { is_datagram, family, local, binding, ref state, .. } = self.sockets[&id];
        let (state, peer) = match state {
            SocketState::Listening { .. } => (EntryState::Listening, None),
            SocketState::Connecting(id) => (EntryState::Connecting, Some(self.connections[id].sides[SERVER].address)),
            SocketState::Established(..) | SocketState::Associated(_) => (EntryState::Established, self.peer(id)),
            SocketState::Idle | SocketState::Closed => (EntryState::Closed, None),
        };
        let local = SocketAddr::new(local.ip(), binding.map_or(0, |_| local.port()));
        SocketEntry { is_datagram, family, local, peer, state, inode }
    }
}

impl Socket {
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
