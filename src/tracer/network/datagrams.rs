//! Simulated UDP. A program's UDP socket is really a Unix datagram socket. For each IP address and port in use, the
//! tracer owns a Unix socket whose name encodes that address, so the source address that the kernel reports to a
//! program can be translated back.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU16, Ordering};

use rustix::event::epoll;
use rustix::io::Errno;
use rustix::net::{
    RecvFlags, SendFlags, SocketAddrUnix, SocketFlags, SocketType, bind, connect, connect_unspec, recvfrom, sendto,
};

use super::socket::{Cookie, SocketState};
use super::stream::Delivery;
use super::{Event, ExchangeEffects, Network, local_socket};
use gossip_gloomers_runtime::time::Time;

/// The length of the prefix that makes socket names unique to a run.
const TAG: usize = 5;
/// The length of an encoded socket name: the address family, a zero byte, the run's prefix, an IPv4 address and a port.
const NAME_LENGTH: usize = 2 + 1 + TAG + 6;
/// The bit that marks datagram sockets in the epoll data read by [`Network::collect`].
pub(super) const IS_DATAGRAM: u64 = 1 << 63;
/// Unused endpoints are first pruned when the number of endpoints reaches this value. Each endpoint holds a file
/// descriptor.
const PRUNE_THRESHOLD: usize = 256;
const DNS: u16 = 53;
/// The maximum number of datagrams queued for programs that are not reading, in addition to the ten per socket that the
/// kernel buffers. As in UDP, further datagrams are dropped.
const MAX_WAITING: usize = 1_000;

/// A datagram in flight.
#[derive(Debug)]
pub(super) struct Datagram {
    node: usize,
    from: SocketAddr,
    to: SocketAddr,
    bytes: Vec<u8>,
}

/// The tracer's datagram sockets, one per simulated address.
#[derive(Debug)]
pub(super) struct Peers {
    tag: [u8; TAG],
    endpoints: BTreeMap<u64, OwnedFd>,
    /// Unused endpoints are next pruned when the number of endpoints reaches this value.
    prune_at: usize,
    /// Datagrams that did not fit into the receiver's socket buffer.
    waiting: Vec<Datagram>,
}

/// Packs an address into an integer. Every IPv6 address is treated as the loopback address, which is the only IPv6
/// address that nodes have.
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

/// Decodes the simulated source address from the `sockaddr_un` that the kernel returned to a program.
pub(crate) fn decode_sender(name: &[u8]) -> Option<SocketAddr> {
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
        Self { tag, endpoints: BTreeMap::new(), prune_at: PRUNE_THRESHOLD, waiting: Vec::new() }
    }

    /// Returns whether there are no endpoints.
    pub(super) fn is_empty(&self) -> bool {
        self.endpoints.is_empty()
    }

    fn name(&self, address: SocketAddr) -> Result<SocketAddrUnix, Errno> {
        SocketAddrUnix::new_abstract_name(&[&self.tag, &code(address).to_be_bytes()[2..]].concat())
    }

    /// Returns the socket that represents `address`. A new socket is registered with the epoll instance `epoll`.
    fn endpoint(&mut self, address: SocketAddr, epoll: &OwnedFd) -> Result<&OwnedFd, Errno> {
        let code = code(address);
        if !self.endpoints.contains_key(&code) {
            let endpoint = local_socket(SocketType::DGRAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
            bind(&endpoint, &self.name(address)?)?;
            epoll::add(epoll, &endpoint, epoll::EventData::new_u64(IS_DATAGRAM | code), epoll::EventFlags::IN)?;
            self.endpoints.insert(code, endpoint);
        }
        Ok(&self.endpoints[&code])
    }
}

impl Network {
    /// Binds a datagram socket to an ephemeral port if it is unbound. Returns its node and local address.
    fn ensure_bound(&mut self, cookie: Cookie, socket: &OwnedFd) -> Result<(usize, SocketAddr), Errno> {
        let state = self.sockets.get(&cookie).ok_or(Errno::BADF)?;
        let (node, anywhere) = (state.node, SocketAddr::new(state.family.unspecified(), 0));
        if state.local.is_none() {
            self.bind(cookie, socket, anywhere)?;
        }
        Ok((node, self.sockets[&cookie].local.expect("the socket is bound")))
    }

    /// Implements `connect` for UDP: sets the default destination, or clears it if `to` is `None`.
    pub(crate) fn connect_datagrams(
        &mut self,
        cookie: Cookie,
        socket: &OwnedFd,
        to: Option<SocketAddr>,
    ) -> Result<(), Errno> {
        let Some(to) = to else {
            if let Some(state) = self.sockets.get_mut(&cookie) {
                state.state = SocketState::Idle;
            }
            return connect_unspec(socket);
        };
        let (node, local) = self.ensure_bound(cookie, socket)?;
        let (target, to) = self.datagram_ports.route(node, to).ok_or(Errno::NETUNREACH)?;
        if to.port() == DNS && self.datagram_ports.listener(target, to).is_none() {
            // No DNS server is listening, so the first query would be refused anyway. Failing now keeps resolvers from
            // waiting seconds for a reply.
            return Err(Errno::CONNREFUSED);
        }
        let name = self.peers.name(to)?;
        self.peers.endpoint(to, &self.epoll)?;
        connect(socket, &name)?;
        if let Some(state) = self.sockets.get_mut(&cookie) {
            state.state = SocketState::Connected(to);
            state.local = Some(SocketAddr::new(super::socket::source(node, local, to), local.port()));
        }
        Ok(())
    }

    /// Sends a datagram to an explicit address.
    pub(crate) fn send_datagram(
        &mut self,
        cookie: Cookie,
        socket: &OwnedFd,
        to: SocketAddr,
        bytes: Vec<u8>,
        now: Time,
    ) -> Result<(), Errno> {
        let (from, local) = self.ensure_bound(cookie, socket)?;
        let (node, to) = self.datagram_ports.route(from, to).ok_or(Errno::NETUNREACH)?;
        let source = SocketAddr::new(super::socket::source(from, local, to), local.port());
        self.send_from(from, Datagram { node, from: source, to, bytes }, now);
        Ok(())
    }

    fn send_from(&mut self, from: usize, datagram: Datagram, now: Time) {
        self.prune_endpoints();
        let arrival = match self.paths.cross(from, datagram.node, now) {
            Delivery::Arrives { after, .. } => Some(now + after),
            Delivery::Lost => None,
        };
        self.record_transfer([from, datagram.node], datagram.to.port(), datagram.bytes.len(), now, arrival);
        if let Some(at) = arrival {
            self.schedule(at, Event::Datagram(datagram));
        }
    }

    /// Reads and forwards the datagrams that connected sockets have sent to the address packed in `code`.
    pub(super) fn read_datagrams(&mut self, code: u64, now: Time, effects: &mut ExchangeEffects) {
        let to = decode(code);
        while let Some(endpoint) = self.peers.endpoints.get(&code)
            && let Ok((length, _, Some(name))) = recvfrom(endpoint, &mut self.chunk[..], RecvFlags::DONTWAIT)
        {
            effects.any = true;
            let bytes = self.chunk[..length].to_vec();
            let owner = SocketAddrUnix::try_from(name).ok().and_then(|name| self.datagram_ports.owner(&name));
            let Some((from, cookie)) = owner else { continue };
            let Some(source) = self.sockets.get(&cookie).and_then(|state| state.local) else { continue };
            let Some((node, to)) = self.datagram_ports.route(from, to) else { continue };
            self.send_from(from, Datagram { node, from: source, to, bytes }, now);
        }
    }

    /// Delivers a datagram, or drops it if no socket is bound to its destination.
    pub(super) fn on_datagram(&mut self, datagram: Datagram, effects: &mut ExchangeEffects) {
        let Datagram { node, from, to, ref bytes } = datagram;
        let Some((_, name)) = self.datagram_ports.listener(node, to) else { return };
        let Ok(endpoint) = self.peers.endpoint(from, &self.epoll) else { return };
        match sendto(endpoint, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL, name) {
            Err(Errno::AGAIN) if self.peers.waiting.len() < MAX_WAITING => self.peers.waiting.push(datagram),
            // A connected socket accepts datagrams only from its peer.
            Err(_) => {}
            Ok(_) => {
                effects.any = true;
                effects.nodes.insert(node);
            }
        }
    }

    /// Closes the endpoints whose address is no longer bound, once enough have accumulated.
    fn prune_endpoints(&mut self) {
        if self.peers.endpoints.len() >= self.peers.prune_at {
            let ports = &mut self.datagram_ports;
            let mut is_used = |address| (0..ports.nodes()).any(|node| ports.listener(node, address).is_some());
            self.peers.endpoints.retain(|code, _| is_used(decode(*code)));
            self.peers.prune_at = PRUNE_THRESHOLD.max(2 * self.peers.endpoints.len());
        }
    }

    /// Retries the datagrams that did not fit into their receiver's socket buffer.
    pub(super) fn deliver_waiting_datagrams(&mut self, effects: &mut ExchangeEffects) {
        for datagram in std::mem::take(&mut self.peers.waiting) {
            self.on_datagram(datagram, effects);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_name_encodes_its_address() {
        for address in ["10.0.0.3:53", "127.0.0.1:65535", "[::1]:1"] {
            let address: SocketAddr = address.parse().expect("the address is valid");
            let name = [&[1, 0, 0][..], &[7; TAG], &code(address).to_be_bytes()[2..]].concat();
            assert_eq!((name.len(), decode_sender(&name)), (NAME_LENGTH, Some(address)));
        }
        assert_eq!(decode_sender(&[1, 0]), None, "a socket without a name");
    }
}
