//! The sockets that programs have opened, and what the calls on them do.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{SocketType, listen};

use super::connection::{Connection, ConnectionId, Side};
use super::{Family, Network, address};
use gossip_gloomers_runtime::time::Time;

/// The number that the kernel has given a socket, which no other one gets.
pub(crate) type Cookie = u64;

/// Where a program has a socket open: its process and the number of the descriptor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) process: usize,
    pub(crate) number: i32,
    pub(crate) cookie: Cookie,
}

/// A socket of the internet protocol, as its program sees it.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(super) node: usize,
    pub(super) family: Family,
    kind: SocketType,
    /// Its own address, once it has one.
    pub(super) local: Option<SocketAddr>,
    /// Options that mean nothing to a Unix socket, by level and name.
    options: Vec<((i32, i32), Vec<u8>)>,
    pub(super) state: State,
    /// Whether its program has said that it sends nothing more.
    pub(crate) has_shut_down: bool,
}

/// What a socket is used for.
#[derive(Debug)]
pub(super) enum State {
    /// Nothing so far.
    Idle,
    /// It listens, and these connections can be accepted.
    Listening(VecDeque<ConnectionId>),
    /// It has asked for a connection.
    Connecting(ConnectionId),
    /// It is connected with this address.
    Connected(SocketAddr),
    /// Its connection has failed, which its program has not asked about yet.
    Failed(Errno),
}

impl Socket {
    /// A new socket.
    pub(crate) const fn new(node: usize, family: Family, kind: SocketType) -> Self {
        Self { node, family, kind, local: None, options: Vec::new(), state: State::Idle, has_shut_down: false }
    }

    /// Its family.
    pub(crate) const fn family(&self) -> Family {
        self.family
    }

    /// An option that was set.
    pub(crate) fn option(&self, which: (i32, i32)) -> Option<&[u8]> {
        self.options.iter().find(|(other, _)| *other == which).map(|(_, value)| value.as_slice())
    }

    /// Sets an option.
    pub(crate) fn set_option(&mut self, which: (i32, i32), value: Vec<u8>) {
        self.options.retain(|(other, _)| *other != which);
        self.options.push((which, value));
    }

    fn is_set(&self, which: (i32, i32)) -> bool {
        self.option(which).is_some_and(|value| value.iter().any(|byte| *byte != 0))
    }

    /// Whether closing it resets its connection: it lingers for no time.
    pub(super) fn resets(&self) -> bool {
        let linger = self.option((libc::SOL_SOCKET, libc::SO_LINGER)).and_then(|value| value.split_at_checked(4));
        !self.has_shut_down && linger.is_some_and(|(is_on, seconds)| is_on != [0; 4] && seconds == [0; 4])
    }

    /// The error of its connection, which is told once.
    pub(crate) fn take_error(&mut self) -> Option<Errno> {
        let State::Failed(error) = self.state else { return None };
        self.state = State::Idle;
        Some(error)
    }
}

impl Network {
    /// A program has opened a socket.
    pub(crate) fn add(&mut self, cookie: Cookie, socket: Socket) {
        self.sockets.insert(cookie, socket);
    }

    /// The family of the socket with this number, and whether it is for datagrams; `None` if it is another one.
    pub(crate) fn kind(&self, cookie: Cookie) -> Option<(Family, bool)> {
        self.sockets.get(&cookie).map(|socket| (socket.family, socket.kind == SocketType::DGRAM))
    }

    /// The socket with this number.
    pub(crate) fn socket(&mut self, cookie: Cookie) -> Option<&mut Socket> {
        self.sockets.get_mut(&cookie)
    }

    /// The programs of a node have ended, and with them its sockets.
    pub(crate) fn forget(&mut self, node: usize) {
        self.sockets.retain(|_, socket| socket.node != node);
    }

    /// `bind`.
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

    /// `listen`.
    pub(crate) fn listen(&mut self, cookie: Cookie, socket: &OwnedFd, backlog: i32) -> Result<(), Errno> {
        let state = self.sockets.get(&cookie).ok_or(Errno::BADF)?;
        if state.local.is_none() {
            let anywhere = SocketAddr::new(state.family.unspecified(), 0);
            self.bind(cookie, socket, anywhere)?;
        }
        listen(socket, backlog)?;
        self.ports.listen(cookie);
        if let Some(state) = self.sockets.get_mut(&cookie)
            && !matches!(state.state, State::Listening(_))
        {
            state.state = State::Listening(VecDeque::new());
        }
        Ok(())
    }

    /// `connect`: the connection that the call has to wait for, or its error. One that does not block gets
    /// `EINPROGRESS`.
    pub(crate) fn connect(
        &mut self,
        place: Place,
        socket: &OwnedFd,
        to: SocketAddr,
        blocks: bool,
        now: Time,
    ) -> Result<ConnectionId, Errno> {
        let state = self.sockets.get_mut(&place.cookie).ok_or(Errno::BADF)?;
        match state.state {
            State::Idle => {}
            State::Listening(_) | State::Connected(_) => return Err(Errno::ISCONN),
            State::Connecting(id) if blocks => return Ok(id),
            State::Connecting(_) => return Err(Errno::ALREADY),
            State::Failed(error) => {
                state.state = State::Idle;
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
        let sides = [Side::new(from, own, Some(place)), Side::new(target, to, None)];
        self.connections.insert(id, Connection { sides });
        if !blocks && let Err(error) = self.attach(id, socket, true) {
            self.connections.remove(&id);
            return Err(error);
        }
        if let Some(state) = self.sockets.get_mut(&place.cookie) {
            (state.state, state.local) = (State::Connecting(id), Some(own));
        }
        self.knock(id, 0, now);
        if blocks { Ok(id) } else { Err(Errno::INPROGRESS) }
    }

    /// A program has accepted a connection at a socket, which it has at this place; returns the other side's address
    /// and the family in which the program reads it.
    pub(crate) fn accept(&mut self, listener: Cookie, place: Place) -> Option<(Family, SocketAddr)> {
        let Socket { node, family, options, state: State::Listening(waiting), .. } = self.sockets.get_mut(&listener)?
        else {
            return None;
        };
        let (node, family, id) = (*node, *family, waiting.pop_front()?);
        let mut socket = Socket { options: options.clone(), ..Socket::new(node, family, SocketType::STREAM) };
        // It may have been reset before it was accepted.
        let mut peer = SocketAddr::new(family.unspecified(), 0);
        if let Some(Connection { sides: [client, server] }) = self.connections.get_mut(&id) {
            server.place = Some(place);
            socket.local = Some(server.address);
            peer = client.address;
        }
        socket.state = State::Connected(peer);
        self.sockets.insert(place.cookie, socket);
        Some((family, peer))
    }

    /// `getsockname`.
    pub(crate) fn own_address(&self, cookie: Cookie) -> Option<(Family, SocketAddr)> {
        let Socket { family, local, .. } = self.sockets.get(&cookie)?;
        Some((*family, local.unwrap_or(SocketAddr::new(family.unspecified(), 0))))
    }

    /// `getpeername`.
    pub(crate) fn other_address(&self, cookie: Cookie) -> Result<(Family, SocketAddr), Errno> {
        let Socket { family, state, .. } = self.sockets.get(&cookie).ok_or(Errno::BADF)?;
        if let State::Connected(peer) = state { Ok((*family, *peer)) } else { Err(Errno::NOTCONN) }
    }
}

/// The address from which a node sends with a socket of this address.
pub(super) fn source(node: usize, local: SocketAddr, to: SocketAddr) -> IpAddr {
    if !local.ip().is_unspecified() {
        local.ip()
    } else if to.ip().is_loopback() {
        to.ip()
    } else {
        address::of_node(node)
    }
}
