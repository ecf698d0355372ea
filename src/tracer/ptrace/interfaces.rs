//! The network interfaces of a node, and their description in the netlink protocol (see rtnetlink(7)).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use crate::network::address_of_node;

/// The `ioctl` requests that read or change an interface, from `SIOCGIFNAME` to `SIOCSIFTXQLEN`.
pub(super) const INTERFACE_REQUESTS: RangeInclusive<u32> = 0x8910..=0x8943;

/// The size of `struct nlmsghdr`.
const HEADER_BYTES: usize = 16;
/// The length of the prefix that the addresses of all nodes share.
const CLUSTER_PREFIX: u8 = 16;
/// Values of the attributes `IFLA_OPERSTATE` and `ifa_flags`.
const STATE_UP: u8 = 6;
const PERMANENT: u8 = 0x80;

/// The start of a netlink request: its header, and the address family that it asks about.
pub(super) type Request = [u8; HEADER_BYTES + 1];

/// A network interface.
pub(super) struct Interface {
    pub(super) index: u32,
    pub(super) name: &'static str,
    /// The `ARPHRD_*` type.
    pub(super) kind: u16,
    pub(super) flags: i32,
    pub(super) mtu: u32,
    pub(super) hardware: [u8; 6],
    pub(super) address: Ipv4Addr,
    prefix: u8,
}

impl Interface {
    pub(super) const fn netmask(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(u32::MAX << (32 - self.prefix))
    }

    pub(super) fn broadcast(&self) -> Option<Ipv4Addr> {
        (self.flags & libc::IFF_BROADCAST != 0).then(|| self.address | !self.netmask())
    }

    /// Returns the payload of an `RTM_NEWLINK` message.
    fn describe_link(&self) -> Vec<u8> {
        let head =
            [&[0; 2][..], &self.kind.to_ne_bytes(), &self.index.to_ne_bytes(), &self.flags.to_ne_bytes(), &[0; 4]];
        let attributes = [
            attribute(libc::IFLA_IFNAME, &[self.name.as_bytes(), &[0]].concat()),
            attribute(libc::IFLA_MTU, &self.mtu.to_ne_bytes()),
            attribute(libc::IFLA_TXQLEN, &1000_u32.to_ne_bytes()),
            attribute(libc::IFLA_OPERSTATE, &[STATE_UP]),
            attribute(libc::IFLA_ADDRESS, &self.hardware),
        ];
        [head.concat(), attributes.concat()].concat()
    }

    /// Returns the payloads of the `RTM_NEWADDR` messages. Each starts with its address family.
    fn describe_addresses(&self) -> Vec<Vec<u8>> {
        let is_loopback = self.address.is_loopback();
        let scope = if is_loopback { libc::RT_SCOPE_HOST } else { libc::RT_SCOPE_UNIVERSE };
        let head = |family: i32, prefix| {
            [[family.cast_unsigned() as u8, prefix, PERMANENT, scope], self.index.to_ne_bytes()].concat()
        };
        let v4 = [
            head(libc::AF_INET, self.prefix),
            attribute(libc::IFA_ADDRESS, &self.address.octets()),
            attribute(libc::IFA_LOCAL, &self.address.octets()),
            self.broadcast().map(|address| attribute(libc::IFA_BROADCAST, &address.octets())).unwrap_or_default(),
            attribute(libc::IFA_LABEL, &[self.name.as_bytes(), &[0]].concat()),
        ];
        let v6 = [head(libc::AF_INET6, 128), attribute(libc::IFA_ADDRESS, &Ipv6Addr::LOCALHOST.octets())];
        [v4.concat()].into_iter().chain(is_loopback.then(|| v6.concat())).collect()
    }
}

/// Returns the interfaces of a node.
pub(super) fn of(node: usize) -> [Interface; 2] {
    let IpAddr::V4(address) = address_of_node(node) else { unreachable!("nodes have IPv4 addresses") };
    let [first, second, third, fourth] = address.octets();
    let up = libc::IFF_UP | libc::IFF_RUNNING | libc::IFF_LOWER_UP;
    [
        Interface {
            index: 1,
            name: "lo",
            kind: libc::ARPHRD_LOOPBACK,
            flags: up | libc::IFF_LOOPBACK,
            mtu: 65_536,
            hardware: [0; 6],
            address: Ipv4Addr::LOCALHOST,
            prefix: 8,
        },
        Interface {
            index: 2,
            name: "eth0",
            kind: libc::ARPHRD_ETHER,
            flags: up | libc::IFF_BROADCAST,
            mtu: 1500,
            // The first byte marks the address as locally administered.
            hardware: [2, 0, first, second, third, fourth],
            address,
            prefix: CLUSTER_PREFIX,
        },
    ]
}

fn kind_of(request: &Request) -> u16 {
    u16::from_ne_bytes([request[4], request[5]])
}

/// Returns whether a request only reads. The types of the requests come in groups of four: new, delete, get and set.
pub(super) fn is_query(request: &Request) -> bool {
    kind_of(request) % 4 == libc::RTM_GETLINK % 4
}

/// Returns the reply to a query from the socket with the ID `port`. A node has no routes or neighbors to list, and only
/// whole lists can be requested.
pub(super) fn reply(node: usize, request: &Request, port: u32) -> Vec<u8> {
    let message = |kind: u16, flags: i32, payload: &[u8]| {
        let length = ((HEADER_BYTES + payload.len()) as u32).to_ne_bytes();
        [
            &length,
            &kind.to_ne_bytes()[..],
            &(flags.cast_unsigned() as u16).to_ne_bytes(),
            &request[8..12],
            &port.to_ne_bytes(),
            payload,
        ]
        .concat()
    };
    if i32::from(u16::from_ne_bytes([request[6], request[7]])) & libc::NLM_F_DUMP == 0 {
        let error = [&(-libc::EOPNOTSUPP).to_ne_bytes(), &request[..HEADER_BYTES]].concat();
        return message(libc::NLMSG_ERROR as u16, 0, &error);
    }
    let (interfaces, family) = (of(node), request[HEADER_BYTES]);
    let (kind, payloads) = match kind_of(request) {
        libc::RTM_GETLINK => (libc::RTM_NEWLINK, interfaces.iter().map(Interface::describe_link).collect()),
        libc::RTM_GETADDR => {
            let is_specific = matches!(family.into(), libc::AF_INET | libc::AF_INET6);
            let all = interfaces.iter().flat_map(Interface::describe_addresses);
            (libc::RTM_NEWADDR, all.filter(|payload| !is_specific || payload[0] == family).collect())
        }
        _ => (0, Vec::new()),
    };
    let entries = payloads.iter().map(|payload| message(kind, libc::NLM_F_MULTI, payload));
    entries.chain([message(libc::NLMSG_DONE as u16, libc::NLM_F_MULTI, &[0; 4])]).flatten().collect()
}

/// Encodes a `struct rtattr` and its value.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = [&((4 + value.len()) as u16).to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}
