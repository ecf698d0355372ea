//! The table of bound ports on each node, and the routing of addresses to nodes.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;
use rustix::io::Errno;
use rustix::net::{SocketAddrUnix, SocketFlags, SocketType, bind};

use super::socket::Cookie;
use super::{address, local_socket, name};

/// The range of ephemeral ports (`ip_local_port_range`).
const FIRST_EPHEMERAL: u16 = 32_768;
const LAST_EPHEMERAL: u16 = 60_999;

/// A bound socket.
#[derive(Debug)]
struct Bound {
    cookie: Cookie,
    node: usize,
    address: SocketAddr,
    /// Whether `IPV6_V6ONLY` is set, so that the IPv6 wildcard does not match IPv4 addresses.
    is_v6_only: bool,
    listens: bool,
    /// The name of the underlying Unix socket, which stays in use for as long as the socket is open.
    name: SocketAddrUnix,
}

impl Bound {
    /// Returns whether traffic to `address` on `node` reaches this socket.
    fn is_at(&self, node: usize, address: SocketAddr) -> bool {
        let covers = match (self.address.ip(), address.ip()) {
            (IpAddr::V6(own), IpAddr::V4(_)) => own.is_unspecified() && !self.is_v6_only,
            (own, other) => own == other || own.is_unspecified() && own.is_ipv4() == other.is_ipv4(),
        };
        self.node == node && self.address.port() == address.port() && covers
    }

    /// Returns whether the socket is still open, by testing whether its name is in use.
    fn is_open(&self, kind: SocketType) -> bool {
        let taken = local_socket(kind, SocketFlags::CLOEXEC).and_then(|probe| bind(probe, &self.name));
        taken == Err(Errno::ADDRINUSE)
    }
}

/// The ports of all nodes for one socket type.
#[derive(Debug)]
pub(super) struct Ports {
    kind: SocketType,
    nodes: usize,
    bound: Vec<Bound>,
    /// The next ephemeral port. All nodes share the counter, so that clients on different nodes that reach a server
    /// through the loopback have different addresses.
    next: u16,
    /// Every node and port on which a socket has ever listened.
    own: BTreeSet<(usize, u16)>,
}

impl Ports {
    /// Creates an empty table for `nodes` nodes.
    pub(super) fn of(nodes: usize, kind: SocketType) -> Self {
        Self { kind, nodes, bound: Vec::new(), next: FIRST_EPHEMERAL, own: BTreeSet::new() }
    }

    /// Picks the first ephemeral port at random.
    pub(super) fn with_random_start(self, rng: &mut ChaCha8Rng) -> Self {
        Self { next: rng.random_range(FIRST_EPHEMERAL..=LAST_EPHEMERAL), ..self }
    }

    /// Returns the number of nodes.
    pub(super) const fn nodes(&self) -> usize {
        self.nodes
    }

    /// Allocates an ephemeral port that is unused on all nodes, if there is one.
    pub(super) fn free(&mut self) -> Option<u16> {
        (FIRST_EPHEMERAL..=LAST_EPHEMERAL).find_map(|_| {
            let port = self.next;
            self.next = if port == LAST_EPHEMERAL { FIRST_EPHEMERAL } else { port + 1 };
            self.bound.retain(|bound| bound.address.port() != port || bound.is_open(self.kind));
            self.bound.iter().all(|bound| bound.address.port() != port).then_some(port)
        })
    }

    /// Binds a socket to an address of its node, and returns the address with the port filled in.
    pub(super) fn bind(
        &mut self,
        cookie: Cookie,
        socket: &OwnedFd,
        node: usize,
        address: SocketAddr,
        [is_v6_only, shares]: [bool; 2],
    ) -> Result<SocketAddr, Errno> {
        let ip = address.ip();
        if !ip.is_unspecified() && !ip.is_loopback() && ip != address::of_node(node) {
            return Err(Errno::ADDRNOTAVAIL);
        }
        let port = if address.port() == 0 { self.free().ok_or(Errno::ADDRINUSE)? } else { address.port() };
        let address = SocketAddr::new(ip, port);
        // A UDP socket receives datagrams as soon as it is bound.
        let listens = self.kind == SocketType::DGRAM;
        let mut bound = Bound { cookie, node, address, is_v6_only, listens, name: SocketAddrUnix::new_unnamed() };
        let conflicts = |other: &Bound| other.is_at(node, address) || bound.is_at(other.node, other.address);
        self.bound.retain(|other| !conflicts(other) || other.is_open(self.kind));
        if !shares && self.bound.iter().any(conflicts) {
            return Err(Errno::ADDRINUSE);
        }
        bound.name = name(socket)?;
        self.bound.push(bound);
        Ok(address)
    }

    /// Marks a bound socket as listening.
    pub(super) fn listen(&mut self, cookie: Cookie) {
        if let Some(bound) = self.bound.iter_mut().find(|bound| bound.cookie == cookie) {
            bound.listens = true;
            self.own.insert((bound.node, bound.address.port()));
        }
    }

    /// Returns the cookie and Unix socket name of the open socket that listens at `address` on `node`.
    pub(super) fn listener(&mut self, node: usize, address: SocketAddr) -> Option<(Cookie, &SocketAddrUnix)> {
        self.bound.retain(|bound| !(bound.listens && bound.is_at(node, address)) || bound.is_open(self.kind));
        let here = self.bound.iter().filter(|bound| bound.listens && bound.is_at(node, address));
        // A specific address takes precedence over the wildcard.
        let found = here.min_by_key(|bound| bound.address.ip().is_unspecified())?;
        Some((found.cookie, &found.name))
    }

    /// Returns the node and cookie of the socket with this Unix socket name.
    pub(super) fn owner(&self, name: &SocketAddrUnix) -> Option<(usize, Cookie)> {
        self.bound.iter().find(|bound| bound.name == *name).map(|bound| (bound.node, bound.cookie))
    }

    /// Resolves a destination to a node and an address on that node.
    ///
    /// Traffic to a loopback address goes to another node if the sender has never listened on the destination port and
    /// exactly one other node listens on it. This lets programs configured for a single machine find each other by
    /// port.
    pub(super) fn route(&mut self, from: usize, to: SocketAddr) -> Option<(usize, SocketAddr)> {
        let ip = match to.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip @ (IpAddr::V4(_) | IpAddr::V6(_)) => ip,
        };
        let to = SocketAddr::new(ip, to.port());
        if !ip.is_loopback() {
            return Some((address::node_at(ip, self.nodes())?, to));
        }
        if self.own.contains(&(from, to.port())) || self.listener(from, to).is_some() {
            return Some((from, to));
        }
        let others: Vec<_> = (0..self.nodes()).filter(|node| self.listener(*node, to).is_some()).collect();
        Some((if let [only] = others[..] { only } else { from }, to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().expect("the address is valid")
    }

    /// Creates a socket that listens at an address of a node.
    fn listen(ports: &mut Ports, cookie: Cookie, node: usize, at: &str) -> Result<OwnedFd, Errno> {
        let socket = local_socket(ports.kind, SocketFlags::CLOEXEC)?;
        ports.bind(cookie, &socket, node, address(at), [false; 2])?;
        rustix::net::listen(&socket, 1)?;
        ports.listen(cookie);
        Ok(socket)
    }

    #[test]
    fn only_nodes_can_be_reached() {
        let mut ports = Ports::of(2, SocketType::STREAM);
        assert_eq!(ports.route(0, address("10.0.0.2:80")), Some((1, address("10.0.0.2:80"))));
        assert_eq!(ports.route(0, address("0.0.0.0:80")), Some((0, address("127.0.0.1:80"))));
        for beyond in ["10.0.0.3:80", "192.0.2.1:80", "[2001:db8::1]:80"] {
            assert_eq!(ports.route(0, address(beyond)), None, "{beyond}");
        }
    }

    #[test]
    fn a_loopback_port_routes_to_the_only_other_node_that_listens_on_it() {
        let mut ports = Ports::of(3, SocketType::STREAM);
        let at = address("127.0.0.1:80");
        let there = listen(&mut ports, 1, 1, "127.0.0.1:80").expect("the port is free");
        assert_eq!(ports.route(0, at), Some((1, at)));
        let _too = listen(&mut ports, 2, 2, "0.0.0.0:80").expect("each node has its own ports");
        assert_eq!(ports.route(0, at), Some((0, at)), "two listeners are ambiguous");
        drop(there);
        assert_eq!(ports.route(0, at), Some((2, at)), "only one listener remains");
        let own = listen(&mut ports, 3, 0, "127.0.0.1:80").expect("the port is free");
        assert_eq!(ports.route(0, at), Some((0, at)), "the node's own listener takes precedence");
        drop(own);
        assert_eq!(ports.route(0, at), Some((0, at)), "no other node stands in for a server that has exited");
    }

    #[test]
    fn ephemeral_ports_are_distinct_and_reused_after_close() {
        let mut ports = Ports::of(2, SocketType::DGRAM);
        let bind = |ports: &mut Ports, node| {
            let socket = local_socket(SocketType::DGRAM, SocketFlags::CLOEXEC)?;
            Ok::<_, Errno>((ports.bind(1, &socket, node, address("127.0.0.1:0"), [false; 2])?.port(), socket))
        };
        let (first, kept) = bind(&mut ports, 0).expect("a port is free");
        assert_eq!(bind(&mut ports, 1).map(|(port, _)| port), Ok(first + 1), "another node gets a different port");
        ports.next = LAST_EPHEMERAL;
        bind(&mut ports, 0).expect("a port is free");
        assert_eq!(bind(&mut ports, 0).map(|(port, _)| port), Ok(first + 1), "the first is still open");
        drop(kept);
    }

    #[test]
    fn a_port_is_free_as_soon_as_its_socket_is_closed() {
        let mut ports = Ports::of(1, SocketType::STREAM);
        let first = listen(&mut ports, 1, 0, "0.0.0.0:80").expect("the port is free");
        assert_eq!(listen(&mut ports, 2, 0, "127.0.0.1:80").err(), Some(Errno::ADDRINUSE));
        drop(first);
        assert!(listen(&mut ports, 3, 0, "127.0.0.1:80").is_ok());
        assert_eq!(listen(&mut ports, 4, 0, "10.0.0.9:80").err(), Some(Errno::ADDRNOTAVAIL));
    }
}
