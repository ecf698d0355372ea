//! Datagrams (UDP). For the kernel, the socket of a program is a Unix socket. For each address with which programs
//! exchange datagrams, there is one here whose name is that address, so that the kernel tells each program from where
//! its datagrams come.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU16, Ordering};

use rustix::event::epoll;
use rustix::io::Errno;
use rustix::net::{
    RecvFlags, SendFlags, SocketAddrUnix, SocketFlags, SocketType, bind, connect, connect_unspec, recvfrom, sendto,
};

use super::sockets::{Cookie, State};
use super::stream::Crossing;
use super::{Event, Exchanged, Network, local_socket};
use gossip_gloomers_runtime::time::Time;

/// The length of a run's part of the names.
const TAG: usize = 5;
/// The length of a name as an address: its family, a zero, the run's part, an IP address and a port.
const NAME_LENGTH: usize = 2 + 1 + TAG + 6;
/// Marks the ends of datagrams among those that [`Network::collect`] reads.
pub(super) const IS_DATAGRAM: u64 = 1 << 63;
/// From so many addresses on, those that no open socket has are forgotten: each takes a descriptor.
const MANY_ADDRESSES: usize = 256;
/// The port at which programs ask for the addresses of hosts.
const DNS: u16 = 53;
/// How many datagrams may wait for programs that do not read; the kernel has room for ten more each, and as with UDP,
/// further ones are lost.
const MAX_WAITING: usize = 1_000;

/// A datagram under way.
#[derive(Debug)]
pub(super) struct Datagram {
    node: usize,
    from: SocketAddr,
    to: SocketAddr,
    bytes: Vec<u8>,
}

/// The other ends of sockets for datagrams.
#[derive(Debug)]
pub(super) struct Peers {
    tag: [u8; TAG],
    ends: BTreeMap<u64, OwnedFd>,
    /// How many of them there are when those are looked for that nobody uses.
    next_look: usize,
    /// Those for which the kernel had no room.
    waiting: Vec<Datagram>,
}

/// An address as a number; that of IPv6 is the loopback, since nodes have no other.
fn code(address: SocketAddr) -> u64 {
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.to_bits(),
        IpAddr::V6(_) => 1,
    };
    u64::from(ip) << 16 | u64::from(address.port())
}

fn decode(code: u64) -> SocketAddr {
    let [_, _, a, b, c, d, high, low] = code.to_be_bytes();
    let ip = Ipv4Addr::new(a, b, c, d);
    let ip = if ip.to_bits() == 1 { Ipv6Addr::LOCALHOST.into() } else { IpAddr::V4(ip) };
    SocketAddr::new(ip, u16::from_be_bytes([high, low]))
}

/// The address in a name that the kernel has told a program, which begins with its family.
pub(crate) fn sender(name: &[u8]) -> Option<SocketAddr> {
    let name = name.get(..NAME_LENGTH)?;
    let mut code = [0; 8];
    code[2..].copy_from_slice(&name[NAME_LENGTH - 6..]);
    Some(decode(u64::from_be_bytes(code)))
}

impl Peers {
    pub(super) fn new() -> Self {
        static RUNS: AtomicU16 = AtomicU16::new(0);
        let mut tag = [0; TAG];
        tag[..3].copy_from_slice(&std::process::id().to_be_bytes()[1..]);
        tag[3..].copy_from_slice(&RUNS.fetch_add(1, Ordering::Relaxed).to_be_bytes());
        Self { tag, ends: BTreeMap::new(), next_look: MANY_ADDRESSES, waiting: Vec::new() }
    }

    /// Whether no program has used datagrams.
    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    fn name(&self, address: SocketAddr) -> Result<SocketAddrUnix, Errno> {
        SocketAddrUnix::new_abstract_name(&[&self.tag, &code(address).to_be_bytes()[2..]].concat())
    }

    /// The socket with the name of an address; what programs send there is read by `ends`.
    fn end(&mut self, address: SocketAddr, ends: &OwnedFd) -> Result<&OwnedFd, Errno> {
        let code = code(address);
        if !self.ends.contains_key(&code) {
            let end = local_socket(SocketType::DGRAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
            bind(&end, &self.name(address)?)?;
            epoll::add(ends, &end, epoll::EventData::new_u64(IS_DATAGRAM | code), epoll::EventFlags::IN)?;
            self.ends.insert(code, end);
        }
        self.ends.get(&code).ok_or(Errno::BADF)
    }
}

impl Network {
    /// Gives a socket for datagrams an address, if it has none.
    fn name_datagrams(&mut self, cookie: Cookie, socket: &OwnedFd) -> Result<(usize, SocketAddr), Errno> {
        let state = self.sockets.get(&cookie).ok_or(Errno::BADF)?;
        let (node, anywhere) = (state.node, SocketAddr::new(state.family.unspecified(), 0));
        if state.local.is_none() {
            self.bind(cookie, socket, anywhere)?;
        }
        let local = self.sockets.get(&cookie).and_then(|state| state.local);
        Ok((node, local.unwrap_or(anywhere)))
    }

    /// `connect`: datagrams go to this address from now on, or to none in particular.
    pub(crate) fn connect_datagrams(
        &mut self,
        cookie: Cookie,
        socket: &OwnedFd,
        to: Option<SocketAddr>,
    ) -> Result<(), Errno> {
        let Some(to) = to else {
            if let Some(state) = self.sockets.get_mut(&cookie) {
                state.state = State::Idle;
            }
            return connect_unspec(socket);
        };
        let (node, local) = self.name_datagrams(cookie, socket)?;
        let (target, to) = self.datagram_ports.route(node, to).ok_or(Errno::NETUNREACH)?;
        if to.port() == DNS && self.datagram_ports.listener(target, to).is_none() {
            // The first question would be answered like this; without that, programs wait for seconds for another one.
            return Err(Errno::CONNREFUSED);
        }
        let name = self.peers.name(to)?;
        self.peers.end(to, &self.ends)?;
        connect(socket, &name)?;
        if let Some(state) = self.sockets.get_mut(&cookie) {
            state.state = State::Connected(to);
            state.local = Some(SocketAddr::new(super::sockets::source(node, local, to), local.port()));
        }
        Ok(())
    }

    /// A program sends a datagram.
    pub(crate) fn send_datagram(
        &mut self,
        cookie: Cookie,
        socket: &OwnedFd,
        to: SocketAddr,
        bytes: Vec<u8>,
        now: Time,
    ) -> Result<(), Errno> {
        let (from, local) = self.name_datagrams(cookie, socket)?;
        let (node, to) = self.datagram_ports.route(from, to).ok_or(Errno::NETUNREACH)?;
        let source = SocketAddr::new(super::sockets::source(from, local, to), local.port());
        self.send_from(from, Datagram { node, from: source, to, bytes }, now);
        Ok(())
    }

    fn send_from(&mut self, from: usize, datagram: Datagram, now: Time) {
        self.forget_addresses();
        let arrival = match self.paths.cross(from, datagram.node, now) {
            Crossing::Arrives { after, .. } => Some(now + after),
            Crossing::Lost => None,
        };
        self.note([from, datagram.node], datagram.to.port(), datagram.bytes.len(), now, arrival);
        if let Some(at) = arrival {
            self.schedule(at, Event::Datagram(datagram));
        }
    }

    /// Reads what connected sockets have sent to the address with this code.
    pub(super) fn read_datagrams(&mut self, code: u64, now: Time, done: &mut Exchanged) {
        let to = decode(code);
        while let Some(end) = self.peers.ends.get(&code)
            && let Ok((length, _, Some(name))) = recvfrom(end, &mut self.chunk[..], RecvFlags::DONTWAIT)
        {
            done.any = true;
            let bytes = self.chunk[..length].to_vec();
            let owner = SocketAddrUnix::try_from(name).ok().and_then(|name| self.datagram_ports.owner(&name));
            let Some((from, cookie)) = owner else { continue };
            let Some(source) = self.sockets.get(&cookie).and_then(|state| state.local) else { continue };
            let Some((node, to)) = self.datagram_ports.route(from, to) else { continue };
            self.send_from(from, Datagram { node, from: source, to, bytes }, now);
        }
    }

    /// A datagram arrives. If nobody has its address, it is lost.
    pub(super) fn on_datagram(&mut self, datagram: Datagram, done: &mut Exchanged) {
        let Datagram { node, from, to, ref bytes } = datagram;
        let Some((_, name)) = self.datagram_ports.listener(node, to) else { return };
        let Ok(end) = self.peers.end(from, &self.ends) else { return };
        match sendto(end, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL, name) {
            Err(Errno::AGAIN) if self.peers.waiting.len() < MAX_WAITING => self.peers.waiting.push(datagram),
            // A connected socket takes datagrams from its peer only.
            Err(_) => {}
            Ok(_) => {
                done.any = true;
                done.nodes.insert(node);
            }
        }
    }

    /// Forgets addresses that no open socket has, if there are many.
    fn forget_addresses(&mut self) {
        if self.peers.ends.len() >= self.peers.next_look {
            let ports = &mut self.datagram_ports;
            let mut is_used = |address| (0..ports.nodes()).any(|node| ports.listener(node, address).is_some());
            self.peers.ends.retain(|code, _| is_used(decode(*code)));
            self.peers.next_look = MANY_ADDRESSES.max(2 * self.peers.ends.len());
        }
    }

    /// Hands over the datagrams for which the kernel had no room.
    pub(super) fn hand_over_datagrams(&mut self, done: &mut Exchanged) {
        for datagram in std::mem::take(&mut self.peers.waiting) {
            self.on_datagram(datagram, done);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_tells_the_address() {
        for address in ["10.0.0.3:53", "127.0.0.1:65535", "[::1]:1"] {
            let address: SocketAddr = address.parse().expect("an address");
            let name = [&[1, 0, 0][..], &[7; TAG], &code(address).to_be_bytes()[2..]].concat();
            assert_eq!((name.len(), sender(&name)), (NAME_LENGTH, Some(address)));
        }
        assert_eq!(sender(&[1, 0]), None, "a socket without a name");
    }
}
