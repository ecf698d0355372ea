//! The table of bound ports on each node, and the routing of addresses to nodes and sockets.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use chacha20::ChaCha8Rng;
use rand::RngExt as _;
use rustix::io::Errno;

use super::options::{REUSE_ADDRESS, REUSE_PORT};
use super::socket::{Protocol, Socket, SocketId, SocketState};
use super::{Family, Network, address};

/// The range of ephemeral ports (`ip_local_port_range`).
const FIRST_EPHEMERAL: u16 = 32_768;
const LAST_EPHEMERAL: u16 = 60_999;

/// The ports of all nodes for one protocol.
#[derive(Debug)]
pub(super) struct Ports {
    /// The ports in use, and the sockets that hold them.
    held: BTreeSet<(u16, SocketId)>,
    /// The next ephemeral port. All nodes share the counter, so that clients on different nodes that reach a server
    /// through the loopback have different addresses.
    next: u16,
    /// Every node and port on which a socket has ever listened.
    ever_listened: BTreeSet<(usize, u16)>,
    /// The number of times that a port has been taken.
    bindings: u64,
}

impl Ports {
    /// Creates an empty table whose first ephemeral port is random.
    pub(super) fn new(rng: &mut ChaCha8Rng) -> Self {
        let next = rng.random_range(FIRST_EPHEMERAL..=LAST_EPHEMERAL);
        Self { held: BTreeSet::new(), next, ever_listened: BTreeSet::new(), bindings: 0 }
    }

    /// Returns the next ephemeral port, whether or not it is free, and advances the cycle.
    const fn advance(&mut self) -> u16 {
        let port = self.next;
        self.next = if port == LAST_EPHEMERAL { FIRST_EPHEMERAL } else { port + 1 };
        port
    }

    /// Records that a socket holds a port, and returns its position in the order of binding.
    fn add_holder(&mut self, port: u16, id: SocketId) -> u64 {
        self.held.insert((port, id));
        self.bindings += 1;
        self.bindings
    }

    /// Records that a node listens on a port.
    pub(super) fn on_listen(&mut self, node: usize, port: u16) {
        self.ever_listened.insert((node, port));
    }
}

/// Returns whether traffic to `ip` reaches a socket.
fn covers(socket: &Socket, ip: IpAddr) -> bool {
    let bound = socket.local.ip();
    if !bound.is_unspecified() {
        return bound == ip;
    }
    match bound {
        IpAddr::V4(_) => ip.is_ipv4(),
        IpAddr::V6(_) => ip.is_ipv6() || !socket.is_v6_only(),
    }
}

/// Returns whether `socket` may not take a port that `other` holds.
fn conflicts(socket: &Socket, other: &Socket) -> bool {
    let both_set = |option| socket.options.is_on(option) && other.options.is_on(option);
    // The IPv4 wildcard also overlaps an IPv6 socket that got a specific address by connecting.
    let overlaps_dual_stack = socket.local.ip() == Ipv4Addr::UNSPECIFIED && !other.is_v6_only();
    let overlaps = overlaps_dual_stack || covers(socket, other.local.ip()) || covers(other, socket.local.ip());
    let may_share = both_set(REUSE_PORT) || (both_set(REUSE_ADDRESS) && !other.is_listening());
    socket.node == other.node && overlaps && !may_share
}

/// Ranks the sockets that could get a packet. A bound address counts most, then a connected peer, and then IPv4.
fn specificity(socket: &Socket) -> impl Ord + use<> {
    (!socket.local.ip().is_unspecified(), socket.udp_peer().is_some(), socket.family == Family::V4)
}

/// Returns the address that a socket bound to `bound` reaches when it sends to `destination`. The wildcard stands for
/// the socket's own machine.
fn resolve_wildcard(destination: IpAddr, bound: IpAddr) -> IpAddr {
    if !destination.is_unspecified() {
        return destination;
    }
    match (destination, bound) {
        (IpAddr::V4(_), IpAddr::V4(_)) if !bound.is_unspecified() => bound,
        (IpAddr::V6(_), IpAddr::V6(_)) => Ipv6Addr::LOCALHOST.into(),
        // An IPv6 socket that is bound to an IPv4-mapped address uses IPv4 even for the IPv6 wildcard.
        (IpAddr::V4(_), _) | (IpAddr::V6(_), IpAddr::V4(_)) => Ipv4Addr::LOCALHOST.into(),
    }
}

/// Returns the source address of the packets that a node's socket, which is bound to `bound`, sends to `destination`.
fn source_address(node: usize, bound: IpAddr, destination: IpAddr) -> IpAddr {
    if !bound.is_unspecified() && bound.is_ipv4() == destination.is_ipv4() {
        return bound;
    }
    match destination {
        IpAddr::V4(ip) if ip.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V4(_) => address::of_node(node),
        // The loopback is the only IPv6 address.
        IpAddr::V6(_) => destination,
    }
}

/// The way from a socket to a destination.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    pub(super) node: usize,
    pub(super) source: IpAddr,
    pub(super) to: SocketAddr,
}

impl Network {
    pub(super) fn ports(&mut self, protocol: Protocol) -> &mut Ports {
        match protocol {
            Protocol::Tcp => &mut self.tcp_ports,
            Protocol::Udp => &mut self.udp_ports,
        }
    }

    /// Returns the sockets of all nodes that hold a port, including those whose close has not been noticed yet.
    fn holders(&self, protocol: Protocol, port: u16) -> impl Iterator<Item = SocketId> {
        let ports = match protocol {
            Protocol::Tcp => &self.tcp_ports,
            Protocol::Udp => &self.udp_ports,
        };
        ports.held.range((port, 0)..=(port, SocketId::MAX)).map(|&(_, id)| id)
    }

    /// Removes the closed sockets among `ids`, both from that list and from the network.
    fn prune_closed(&mut self, ids: &mut Vec<SocketId>) {
        // A connected socket counts as open even after a close, until the tracer has sent its remaining data.
        let is_open = |socket: &Socket| matches!(socket.state, SocketState::Established(..)) || socket.is_open();
        let closed: Vec<_> = ids.extract_if(.., |id| !is_open(&self.sockets[id])).collect();
        for id in closed {
            self.remove(id);
        }
    }

    /// Returns the next ephemeral port in the cycle that is unused on all nodes. Tries each port at most once.
    fn allocate_port(&mut self, protocol: Protocol) -> Option<u16> {
        for _ in FIRST_EPHEMERAL..=LAST_EPHEMERAL {
            let port = self.ports(protocol).advance();
            let mut holders = self.holders(protocol, port).collect();
            self.prune_closed(&mut holders);
            if holders.is_empty() {
                return Some(port);
            }
        }
        None
    }

    /// Fails with `EADDRINUSE` if another open socket keeps this one from using `port`. Removes the closed rivals.
    pub(super) fn check_port_is_free(&mut self, id: SocketId, port: u16) -> Result<(), Errno> {
        let socket = &self.sockets[&id];
        let is_rival = |other: &SocketId| *other != id && conflicts(socket, &self.sockets[other]);
        let mut rivals = self.holders(socket.protocol(), port).filter(is_rival).collect();
        self.prune_closed(&mut rivals);
        if rivals.is_empty() { Ok(()) } else { Err(Errno::ADDRINUSE) }
    }

    /// Makes a socket hold `port`, whether or not it is taken.
    pub(super) fn hold_port(&mut self, id: SocketId, port: u16) {
        let protocol = self.sockets[&id].protocol();
        let bind_order = self.ports(protocol).add_holder(port, id);
        let socket = self.socket_mut(id);
        socket.bind_order = Some(bind_order);
        socket.local.set_port(port);
    }

    /// Gives a socket an ephemeral port unless it holds a port.
    pub(super) fn ensure_port(&mut self, id: SocketId) -> Result<(), Errno> {
        let socket = &self.sockets[&id];
        if socket.holds_port() {
            return Ok(());
        }
        let port = self.allocate_port(socket.protocol()).ok_or(Errno::ADDRINUSE)?;
        self.hold_port(id, port);
        Ok(())
    }

    /// Frees a socket's port.
    pub(super) fn release_port(&mut self, id: SocketId) {
        let socket = self.socket_mut(id);
        socket.bind_order = None;
        let protocol = socket.protocol();
        let port = socket.local.port();
        self.ports(protocol).held.remove(&(port, id));
    }

    /// Frees a socket's port unless the program chose it.
    pub(super) fn release_ephemeral_port(&mut self, id: SocketId) {
        if self.sockets[&id].requested.port() == 0 {
            self.release_port(id);
        }
    }

    /// Returns the sockets of a node that listen at `to`, some of which may have been closed. A UDP socket listens as
    /// soon as it is bound.
    fn listeners(&self, protocol: Protocol, node: usize, to: SocketAddr) -> Vec<SocketId> {
        let is_listener = |id: &SocketId| {
            let socket = &self.sockets[id];
            let listens = protocol == Protocol::Udp || socket.is_listening();
            socket.node == node && listens && covers(socket, to.ip())
        };
        self.holders(protocol, to.port()).filter(is_listener).collect()
    }

    /// Returns the socket that gets a SYN or a datagram. Removes the closed sockets that listened for it.
    pub(super) fn receiver(
        &mut self,
        protocol: Protocol,
        node: usize,
        from: SocketAddr,
        to: SocketAddr,
    ) -> Option<SocketId> {
        let mut candidates = self.listeners(protocol, node, to);
        self.prune_closed(&mut candidates);
        // A connected UDP socket receives only from its peer.
        candidates.retain(|id| self.sockets[id].udp_peer().is_none_or(|peer| peer == from));
        self.choose_receiver(candidates, from.port())
    }

    /// Chooses among the sockets that could get a packet. As in Linux, the most specific socket wins, and then the one
    /// that was bound last. Equally specific sockets with `SO_REUSEPORT` divide the senders by source port.
    fn choose_receiver(&self, mut candidates: Vec<SocketId>, source_port: u16) -> Option<SocketId> {
        let rank = |socket: &Socket| (specificity(socket), socket.bind_order);
        let best_id = *candidates.iter().max_by_key(|id| rank(&self.sockets[id]))?;
        let best = &self.sockets[&best_id];
        if !best.options.is_on(REUSE_PORT) {
            return Some(best_id);
        }

        // At least `best` remains.
        let shares_port = |other: &Socket| specificity(other) == specificity(best) && other.options.is_on(REUSE_PORT);
        candidates.retain(|id| shares_port(&self.sockets[id]));
        Some(candidates[usize::from(source_port) % candidates.len()])
    }

    /// Returns whether an address belongs to a node of the run.
    pub(crate) fn has_host(&self, ip: IpAddr) -> bool {
        ip.is_loopback() || ip.is_unspecified() || address::node_at(ip, self.nodes).is_some()
    }

    /// Finds the way from a socket to a destination.
    pub(super) fn route(&mut self, id: SocketId, to: SocketAddr) -> Result<Route, Errno> {
        let socket = &self.sockets[&id];
        let from_node = socket.node;
        let bound = socket.local.ip();
        let to_ip = resolve_wildcard(to.ip(), bound);
        if to_ip.is_ipv4() && socket.is_v6_only() {
            return Err(Errno::NETUNREACH);
        }
        if to_ip.is_ipv6() && bound.is_ipv4() {
            return Err(Errno::AFNOSUPPORT);
        }

        let to = SocketAddr::new(to_ip, to.port());
        let to_node = if to_ip.is_loopback() {
            self.loopback_node(socket.protocol(), from_node, to)
        } else {
            address::node_at(to_ip, self.nodes).ok_or(Errno::NETUNREACH)?
        };
        // A socket that is bound to the loopback cannot reach another node's address.
        if bound.is_loopback() && !to_ip.is_loopback() && to_node != from_node {
            return Err(Errno::INVAL);
        }
        Ok(Route { node: to_node, source: source_address(from_node, bound, to_ip), to })
    }

    /// Keeps all further traffic to a loopback address on the sender's node.
    pub(crate) const fn isolate_loopbacks(&mut self) {
        self.forwards_loopback = false;
    }

    /// Returns the node that gets traffic to a loopback address.
    ///
    /// Unless the loopbacks are isolated, the traffic goes to another node if the sender has never listened on the
    /// destination port and exactly one other node listens on it. This lets programs configured for a single machine
    /// find each other by port.
    fn loopback_node(&mut self, protocol: Protocol, from: usize, to: SocketAddr) -> usize {
        if !self.forwards_loopback || self.ports(protocol).ever_listened.contains(&(from, to.port())) {
            return from;
        }

        let mut listening_nodes = Vec::new();
        for node in 0..self.nodes {
            let mut listeners = self.listeners(protocol, node, to);
            self.prune_closed(&mut listeners);
            if !listeners.is_empty() {
                listening_nodes.push(node);
            }
        }
        if let [only] = listening_nodes[..] { only } else { from }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use rand::SeedableRng as _;
    use rustix::net::{SocketFlags, SocketType};

    use super::super::local_socket;
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().expect("the address is valid")
    }

    fn network(nodes: usize) -> Network {
        Network::new(&vec![String::new(); nodes], &mut ChaCha8Rng::seed_from_u64(1)).expect("create the network")
    }

    /// Creates a socket that listens at an address of a node, and returns its port.
    fn listen(network: &mut Network, node: usize, at: &str) -> Result<(u16, OwnedFd), Errno> {
        let socket = local_socket(SocketType::STREAM, SocketFlags::CLOEXEC)?;
        let id = network.insert(Socket::new(node, Family::V4, Protocol::Tcp));
        network.bind(id, &socket, address(at))?;
        network.listen(id, &socket, 1)?;
        Ok((network.socket(id).local.port(), socket))
    }

    /// Returns the node and the address that a new socket of the first node reaches.
    fn route(network: &mut Network, to: &str) -> Option<(usize, SocketAddr)> {
        let id = network.insert(Socket::new(0, Family::V6, Protocol::Tcp));
        network.route(id, address(to)).ok().map(|route| (route.node, route.to))
    }

    #[test]
    fn only_nodes_can_be_reached() {
        let network = &mut network(2);
        assert_eq!(route(network, "10.0.0.2:80"), Some((1, address("10.0.0.2:80"))));
        assert_eq!(route(network, "0.0.0.0:80"), Some((0, address("127.0.0.1:80"))));
        for beyond in ["10.0.0.3:80", "192.0.2.1:80", "[2001:db8::1]:80"] {
            assert_eq!(route(network, beyond), None, "{beyond}");
        }
    }

    #[test]
    fn a_loopback_port_routes_to_the_only_other_node_that_listens_on_it() {
        let network = &mut network(3);
        let node = |network: &mut Network| route(network, "127.0.0.1:80").map(|(node, _)| node);
        let there = listen(network, 1, "127.0.0.1:80").expect("the port is free");
        assert_eq!(node(network), Some(1));
        let _too = listen(network, 2, "0.0.0.0:80").expect("each node has its own ports");
        assert_eq!(node(network), Some(0), "two listeners are ambiguous");
        drop(there);
        assert_eq!(node(network), Some(2), "only one listener remains");
        let own = listen(network, 0, "127.0.0.1:80").expect("the port is free");
        assert_eq!(node(network), Some(0), "the node's own listener takes precedence");
        drop(own);
        assert_eq!(node(network), Some(0), "no other node stands in for a server that has exited");
    }

    #[test]
    fn an_isolated_loopback_never_routes_to_another_node() {
        let network = &mut network(2);
        network.isolate_loopbacks();
        let _there = listen(network, 1, "0.0.0.0:80").expect("the port is free");
        for to in ["127.0.0.1:80", "127.0.0.2:80", "0.0.0.0:80", "[::1]:80"] {
            assert_eq!(route(network, to).map(|(node, _)| node), Some(0), "{to}");
        }
    }

    #[test]
    fn ephemeral_ports_are_distinct_and_reused_after_close() {
        let network = &mut network(2);
        let port = |network: &mut Network, node| listen(network, node, "127.0.0.1:0").map(|(port, _)| port);
        network.ports(Protocol::Tcp).next = FIRST_EPHEMERAL;
        let (first, _kept) = listen(network, 0, "127.0.0.1:0").expect("a port is free");
        assert_eq!(port(network, 1), Ok(first + 1), "another node gets a different port");
        network.ports(Protocol::Tcp).next = LAST_EPHEMERAL;
        assert_eq!(port(network, 0), Ok(LAST_EPHEMERAL));
        assert_eq!(port(network, 0), Ok(first + 1), "the first is still open");
    }

    #[test]
    fn a_port_is_free_as_soon_as_its_socket_is_closed() {
        let network = &mut network(1);
        let first = listen(network, 0, "0.0.0.0:80").expect("the port is free");
        assert_eq!(listen(network, 0, "127.0.0.1:80").err(), Some(Errno::ADDRINUSE));
        drop(first);
        assert!(listen(network, 0, "127.0.0.1:80").is_ok());
        assert_eq!(listen(network, 0, "10.0.0.9:80").err(), Some(Errno::ADDRNOTAVAIL));
    }
}
