//! Which socket has which port of which node.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;
use rustix::io::Errno;
use rustix::net::{SocketAddrUnix, SocketFlags, SocketType, bind};

use super::sockets::Cookie;
use super::{address, local_socket, name};

/// The ports that are given to those who ask for none (`ip_local_port_range`).
const FIRST_FREE: u16 = 32_768;
const LAST_FREE: u16 = 60_999;

/// A socket with an address.
#[derive(Debug)]
struct Bound {
    cookie: Cookie,
    node: usize,
    address: SocketAddr,
    /// Whether an unspecified address of IPv6 leaves out those of IPv4.
    is_v6_only: bool,
    listens: bool,
    /// Its name for the kernel, which exists for as long as the socket is open.
    name: SocketAddrUnix,
}

impl Bound {
    /// Whether what is sent to this address reaches it.
    fn is_at(&self, node: usize, address: SocketAddr) -> bool {
        let covers = match (self.address.ip(), address.ip()) {
            (IpAddr::V6(own), IpAddr::V4(_)) => own.is_unspecified() && !self.is_v6_only,
            (own, other) => own == other || own.is_unspecified() && own.is_ipv4() == other.is_ipv4(),
        };
        self.node == node && self.address.port() == address.port() && covers
    }

    /// Whether the socket is still open: nobody else can have its name.
    fn is_open(&self, kind: SocketType) -> bool {
        let taken = local_socket(kind, SocketFlags::CLOEXEC).and_then(|probe| bind(probe, &self.name));
        taken == Err(Errno::ADDRINUSE)
    }
}

/// The ports of all nodes for one kind of sockets.
#[derive(Debug)]
pub(super) struct Ports {
    kind: SocketType,
    nodes: usize,
    bound: Vec<Bound>,
    /// The port that is given away next. Nodes share the order, so that clients which reach a server by its loopback
    /// have different addresses.
    next: u16,
    /// The ports of the loopback where nodes have listened.
    own: BTreeSet<(usize, u16)>,
}

impl Ports {
    /// The ports of so many nodes.
    pub(super) fn of(nodes: usize, kind: SocketType) -> Self {
        Self { kind, nodes, bound: Vec::new(), next: FIRST_FREE, own: BTreeSet::new() }
    }

    /// Draws the port that is given away first.
    pub(super) fn drawn(self, rng: &mut ChaCha8Rng) -> Self {
        Self { next: rng.random_range(FIRST_FREE..=LAST_FREE), ..self }
    }

    /// How many nodes there are.
    pub(super) const fn nodes(&self) -> usize {
        self.nodes
    }

    /// A port that nobody has, if there is one.
    pub(super) fn free(&mut self) -> Option<u16> {
        (FIRST_FREE..=LAST_FREE).find_map(|_| {
            let port = self.next;
            self.next = if port == LAST_FREE { FIRST_FREE } else { port + 1 };
            self.bound.retain(|bound| bound.address.port() != port || bound.is_open(self.kind));
            self.bound.iter().all(|bound| bound.address.port() != port).then_some(port)
        })
    }

    /// Gives a socket an address of its node.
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
        // Who has an address gets datagrams.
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

    /// A socket listens.
    pub(super) fn listen(&mut self, cookie: Cookie) {
        if let Some(bound) = self.bound.iter_mut().find(|bound| bound.cookie == cookie) {
            bound.listens = true;
            self.own.insert((bound.node, bound.address.port()));
        }
    }

    /// The open socket that listens at an address of a node, and its name for the kernel.
    pub(super) fn listener(&mut self, node: usize, address: SocketAddr) -> Option<(Cookie, &SocketAddrUnix)> {
        self.bound.retain(|bound| !(bound.listens && bound.is_at(node, address)) || bound.is_open(self.kind));
        let here = self.bound.iter().filter(|bound| bound.listens && bound.is_at(node, address));
        // The most specific address counts.
        let found = here.min_by_key(|bound| bound.address.ip().is_unspecified())?;
        Some((found.cookie, &found.name))
    }

    /// The node and the number of the socket with this name for the kernel.
    pub(super) fn owner(&self, name: &SocketAddrUnix) -> Option<(usize, Cookie)> {
        self.bound.iter().find(|bound| bound.name == *name).map(|bound| (bound.node, bound.cookie))
    }

    /// The node that is reached at an address, and the address there. At a port of its loopback where a node has never
    /// listened itself, it reaches the only other one that does: so nodes of one machine find each other by their
    /// ports.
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
        text.parse().expect("an address")
    }

    /// A socket that listens at an address of a node.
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
    fn a_port_of_the_loopback_leads_to_the_only_other_node_that_listens_there() {
        let mut ports = Ports::of(3, SocketType::STREAM);
        let at = address("127.0.0.1:80");
        let there = listen(&mut ports, 1, 1, "127.0.0.1:80").expect("it listens");
        assert_eq!(ports.route(0, at), Some((1, at)));
        let _too = listen(&mut ports, 2, 2, "0.0.0.0:80").expect("each node has its own ports");
        assert_eq!(ports.route(0, at), Some((0, at)), "it could be either");
        drop(there);
        assert_eq!(ports.route(0, at), Some((2, at)), "one has closed its socket");
        let own = listen(&mut ports, 3, 0, "127.0.0.1:80").expect("it listens");
        assert_eq!(ports.route(0, at), Some((0, at)), "its own comes first");
        drop(own);
        assert_eq!(ports.route(0, at), Some((0, at)), "nobody answers for a server that has ended");
    }

    #[test]
    fn ports_that_are_given_away_differ_and_return_when_their_sockets_are_closed() {
        let mut ports = Ports::of(2, SocketType::DGRAM);
        let bind = |ports: &mut Ports, node| {
            let socket = local_socket(SocketType::DGRAM, SocketFlags::CLOEXEC)?;
            Ok::<_, Errno>((ports.bind(1, &socket, node, address("127.0.0.1:0"), [false; 2])?.port(), socket))
        };
        let (first, kept) = bind(&mut ports, 0).expect("a port");
        assert_eq!(bind(&mut ports, 1).map(|(port, _)| port), Ok(first + 1), "another node gets another one");
        ports.next = LAST_FREE;
        bind(&mut ports, 0).expect("a port");
        assert_eq!(bind(&mut ports, 0).map(|(port, _)| port), Ok(first + 1), "the first is still open");
        drop(kept);
    }

    #[test]
    fn a_port_is_free_as_soon_as_its_socket_is_closed() {
        let mut ports = Ports::of(1, SocketType::STREAM);
        let first = listen(&mut ports, 1, 0, "0.0.0.0:80").expect("it listens");
        assert_eq!(listen(&mut ports, 2, 0, "127.0.0.1:80").err(), Some(Errno::ADDRINUSE));
        drop(first);
        assert!(listen(&mut ports, 3, 0, "127.0.0.1:80").is_ok());
        assert_eq!(listen(&mut ports, 4, 0, "10.0.0.9:80").err(), Some(Errno::ADDRNOTAVAIL));
    }
}
