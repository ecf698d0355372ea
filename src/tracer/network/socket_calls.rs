//! Implements the socket system calls on the simulated network.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{SocketType, listen};

use super::connection::{Connection, Side};
use super::socket::{ConnectionId, Cookie, Socket, SocketLocation, SocketState, source};
use super::{Family, Network};
use gossip_gloomers_runtime::time::Time;

impl Network {
    /// Registers a socket that a program has opened.
    pub(crate) fn add(&mut self, cookie: Cookie, socket: Socket) {
        self.sockets.insert(cookie, socket);
    }

    /// Returns a socket's family and whether it is a datagram socket, or `None` if the socket is not simulated.
    pub(crate) fn kind(&self, cookie: Cookie) -> Option<(Family, bool)> {
        self.sockets.get(&cookie).map(|socket| (socket.family, socket.kind == SocketType::DGRAM))
    }

    /// Returns the simulated socket with this cookie.
    pub(crate) fn socket(&mut self, cookie: Cookie) -> Option<&mut Socket> {
        self.sockets.get_mut(&cookie)
    }

    /// Removes the sockets of a node whose processes have been killed.
    pub(crate) fn forget(&mut self, node: usize) {
        self.sockets.retain(|_, socket| socket.node != node);
    }

    /// Implements `bind`.
    pub(crate) fn bind(&mut self, cookie: Cookie, socket: &OwnedFd, address: SocketAddr) -> Result<(), Errno> {
        let state = self.sockets.get_mut(&cookie).ok_or(Errno::BADF)?;
        if state.local.is_some() {
            return Err(Errno::INVAL);
        }
        let is_v6_only = state.is_set((libc::IPPROTO_IPV6, libc::IPV6_V6ONLY));
        let shares = state.is_set((libc::SOL_SOCKET, libc::SO_REUSEPORT));
        let ports = if state.kind == SocketType::DGRAM { &mut self.datagram_ports } else { &mut self.ports };
        state.local = Some(ports.bind(cookie, socket, state.node, address, [is_v6_only, shares])?);
        Ok(())
    }

    /// Implements `listen`.
    pub(crate) fn listen(&mut self, cookie: Cookie, socket: &OwnedFd, backlog: i32) -> Result<(), Errno> {
        let state = self.sockets.get(&cookie).ok_or(Errno::BADF)?;
        if state.local.is_none() {
            let anywhere = SocketAddr::new(state.family.unspecified(), 0);
            self.bind(cookie, socket, anywhere)?;
        }
        listen(socket, backlog)?;
        self.ports.listen(cookie);
        if let Some(state) = self.sockets.get_mut(&cookie)
            && !matches!(state.state, SocketState::Listening(_))
        {
            state.state = SocketState::Listening(VecDeque::new());
        }
        Ok(())
    }

    /// Implements `connect` for TCP. Returns the connection that a blocking call must wait for. A nonblocking call
    /// fails with `EINPROGRESS`.
    pub(crate) fn connect(
        &mut self,
        location: SocketLocation,
        socket: &OwnedFd,
        to: SocketAddr,
        blocks: bool,
        now: Time,
    ) -> Result<ConnectionId, Errno> {
        let state = self.sockets.get_mut(&location.cookie).ok_or(Errno::BADF)?;
        match state.state {
            SocketState::Idle => {}
            SocketState::Listening(_) | SocketState::Connected(_) => return Err(Errno::ISCONN),
            SocketState::Connecting(id) if blocks => return Ok(id),
            SocketState::Connecting(_) => return Err(Errno::ALREADY),
            SocketState::Failed(error) => {
                state.state = SocketState::Idle;
                return Err(error);
            }
        }
        let (from, family, local) = (state.node, state.family, state.local);
        let (target, to) = self.ports.route(from, to).ok_or(Errno::NETUNREACH)?;
        let local = match local {
            Some(local) => local,
            None => SocketAddr::new(family.unspecified(), self.ports.free().ok_or(Errno::ADDRNOTAVAIL)?),
        };
        let own = SocketAddr::new(source(from, local, to), local.port());
        self.last_connection += 1;
        let id = self.last_connection;
        let sides = [Side::new(from, own, Some(location)), Side::new(target, to, None)];
        self.connections.insert(id, Connection { sides });
        if !blocks && let Err(error) = self.attach(id, socket, true) {
            self.connections.remove(&id);
            return Err(error);
        }
        if let Some(state) = self.sockets.get_mut(&location.cookie) {
            (state.state, state.local) = (SocketState::Connecting(id), Some(own));
        }
        self.send_syn(id, 0, now);
        if blocks { Ok(id) } else { Err(Errno::INPROGRESS) }
    }

    /// Registers the socket that a program has accepted from `listener`. Returns the socket's family and the peer's
    /// address.
    pub(crate) fn accept(&mut self, listener: Cookie, location: SocketLocation) -> Option<(Family, SocketAddr)> {
        let Socket { node, family, options, state: SocketState::Listening(waiting), .. } =
            self.sockets.get_mut(&listener)?
        else {
            return None;
        };
        let (node, family, id) = (*node, *family, waiting.pop_front()?);
        let mut socket = Socket { options: options.clone(), ..Socket::new(node, family, SocketType::STREAM) };
        // The connection may have been reset before it was accepted.
        let mut peer = SocketAddr::new(family.unspecified(), 0);
        if let Some(Connection { sides: [client, server] }) = self.connections.get_mut(&id) {
            server.location = Some(location);
            socket.local = Some(server.address);
            peer = client.address;
        }
        socket.state = SocketState::Connected(peer);
        self.sockets.insert(location.cookie, socket);
        Some((family, peer))
    }

    /// Implements `getsockname`.
    pub(crate) fn local_address(&self, cookie: Cookie) -> Option<(Family, SocketAddr)> {
        let Socket { family, local, .. } = self.sockets.get(&cookie)?;
        Some((*family, local.unwrap_or(SocketAddr::new(family.unspecified(), 0))))
    }

    /// Implements `getpeername`.
    pub(crate) fn peer_address(&self, cookie: Cookie) -> Result<(Family, SocketAddr), Errno> {
        let Socket { family, state, .. } = self.sockets.get(&cookie).ok_or(Errno::BADF)?;
        if let SocketState::Connected(peer) = state { Ok((*family, *peer)) } else { Err(Errno::NOTCONN) }
    }
}
