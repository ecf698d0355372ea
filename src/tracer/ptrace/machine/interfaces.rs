//! The network interfaces of a node, and their description in the netlink protocol (see rtnetlink(7)).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::{Range, RangeInclusive};

use crate::network::address_of_node;

/// The `ioctl` requests that read or change an interface, from `SIOCGIFNAME` to `SIOCSIFTXQLEN`.
pub(crate) const INTERFACE_REQUESTS: RangeInclusive<u32> = 0x8910..=0x8943;

/// The size of `struct nlmsghdr`.
const HEADER_BYTES: usize = 16;
/// The offsets of `nlmsg_type` and `nlmsg_flags` in `struct nlmsghdr`, and the bytes of `nlmsg_seq`.
const HEADER_TYPE: usize = 4;
const HEADER_FLAGS: usize = 6;
const HEADER_SEQUENCE: Range<usize> = 8..12;
/// The size of `struct rtattr`, and the alignment of attributes (`RTA_ALIGNTO`).
const ATTRIBUTE_HEADER_BYTES: usize = 4;
const ATTRIBUTE_ALIGNMENT: usize = 4;
/// Linux's default length of a transmit queue, in packets.
const QUEUE_LENGTH: u32 = 1000;
/// The length of the prefix that the addresses of all nodes share.
const CLUSTER_PREFIX: u8 = 16;
/// Values of the attributes `IFLA_OPERSTATE` and `ifa_flags`.
const STATE_UP: u8 = 6;
const PERMANENT: u8 = 0x80;

/// The start of a netlink request: its header, and the address family that it asks about.
pub(crate) type Request = [u8; HEADER_BYTES + 1];

/// A network interface.
pub(super) struct Interface {
    pub(crate) index: u32,
    pub(crate) name: &'static str,
    /// The `ARPHRD_*` type.
    pub(crate) kind: u16,
    pub(crate) flags: i32,
    pub(super) mtu: u32,
    pub(crate) hardware: [u8; 6],
    pub(crate) address: Ipv4Addr,
    prefix: u8,
}

impl Interface {
    pub(super) const fn netmask(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(u32::MAX << (32 - self.prefix))
    }

    pub(super) fn broadcast(&self) -> Option<Ipv4Addr> {
        (self.flags & libc::IFF_BROADCAST != 0).then(|| self.address | !self.netmask())
    }

    fn name_with_nul(&self) -> Vec<u8> {
        [self.name.as_bytes(), &[0]].concat()
    }

    /// Returns the payload of an `RTM_NEWLINK` message: a `struct ifinfomsg` and its attributes.
    fn describe_link(&self) -> Vec<u8> {
        let family_and_padding = [0; 2];
        let change_mask = 0_u32.to_ne_bytes();
        let head = [
            &family_and_padding[..],
            &self.kind.to_ne_bytes(),
            &self.index.to_ne_bytes(),
            &self.flags.to_ne_bytes(),
            &change_mask,
        ];
        let attributes = [
            attribute(libc::IFLA_IFNAME, &self.name_with_nul()),
            attribute(libc::IFLA_MTU, &self.mtu.to_ne_bytes()),
            attribute(libc::IFLA_TXQLEN, &QUEUE_LENGTH.to_ne_bytes()),
            attribute(libc::IFLA_OPERSTATE, &[STATE_UP]),
            attribute(libc::IFLA_ADDRESS, &self.hardware),
        ];
        [head.concat(), attributes.concat()].concat()
    }

    /// Returns the payloads of the `RTM_NEWADDR` messages for an address family. Any family other than IPv4 and IPv6
    /// selects both. Only the loopback interface has an IPv6 address.
    fn describe_addresses(&self, family: i32) -> Vec<Vec<u8>> {
        let wants_v4 = family != libc::AF_INET6;
        let wants_v6 = family != libc::AF_INET;
        let mut payloads = Vec::new();
        if wants_v4 {
            let mut payload = self.address_header(libc::AF_INET, self.prefix);
            payload.extend(attribute(libc::IFA_ADDRESS, &self.address.octets()));
            payload.extend(attribute(libc::IFA_LOCAL, &self.address.octets()));
            if let Some(broadcast) = self.broadcast() {
                payload.extend(attribute(libc::IFA_BROADCAST, &broadcast.octets()));
            }
            payload.extend(attribute(libc::IFA_LABEL, &self.name_with_nul()));
            payloads.push(payload);
        }
        if wants_v6 && self.address.is_loopback() {
            let mut payload = self.address_header(libc::AF_INET6, Ipv6Addr::BITS as u8);
            payload.extend(attribute(libc::IFA_ADDRESS, &Ipv6Addr::LOCALHOST.octets()));
            payloads.push(payload);
        }
        payloads
    }

    /// Encodes a `struct ifaddrmsg`.
    fn address_header(&self, family: i32, prefix: u8) -> Vec<u8> {
        let scope = if self.address.is_loopback() { libc::RT_SCOPE_HOST } else { libc::RT_SCOPE_UNIVERSE };
        [[family.cast_unsigned() as u8, prefix, PERMANENT, scope], self.index.to_ne_bytes()].concat()
    }
}

/// Returns the interfaces of a node.
pub(super) fn of_node(node: usize) -> [Interface; 2] {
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

fn header_field(request: &Request, offset: usize) -> u16 {
    u16::from_ne_bytes([request[offset], request[offset + 1]])
}

/// Returns whether a request only reads. The types of the requests come in groups of four: new, delete, get and set.
pub(super) fn is_query(request: &Request) -> bool {
    header_field(request, HEADER_TYPE) % 4 == libc::RTM_GETLINK % 4
}

/// Returns the reply to a query from the socket with the ID `port`. A node has no routes or neighbors to list, and only
/// whole lists can be requested.
pub(super) fn reply(node: usize, request: &Request, port: u32) -> Vec<u8> {
    let flags = i32::from(header_field(request, HEADER_FLAGS));
    if flags & libc::NLM_F_DUMP == 0 {
        // `struct nlmsgerr` holds the error and the header of the request.
        let error = [&(-libc::EOPNOTSUPP).to_ne_bytes(), &request[..HEADER_BYTES]].concat();
        return message(request, port, libc::NLMSG_ERROR as u16, 0, &error);
    }

    let entries = of_node(node).map(|interface| list_entries(request, port, &interface)).concat();
    let no_error = 0_i32.to_ne_bytes();
    let end_of_list = message(request, port, libc::NLMSG_DONE as u16, libc::NLM_F_MULTI, &no_error);
    [entries, end_of_list].concat()
}

/// Encodes the messages that one interface adds to the requested list.
fn list_entries(request: &Request, port: u32, interface: &Interface) -> Vec<u8> {
    let entry = |kind, payload: &[u8]| message(request, port, kind, libc::NLM_F_MULTI, payload);
    match header_field(request, HEADER_TYPE) {
        libc::RTM_GETLINK => entry(libc::RTM_NEWLINK, &interface.describe_link()),
        libc::RTM_GETADDR => {
            let [.., family] = *request;
            let payloads = interface.describe_addresses(family.into());
            payloads.iter().flat_map(|payload| entry(libc::RTM_NEWADDR, payload)).collect()
        }
        // All other lists, such as those of routes and neighbors, are empty on a node.
        _ => Vec::new(),
    }
}

/// Encodes one message of the reply to a request: a `struct nlmsghdr` and the payload.
fn message(request: &Request, port: u32, kind: u16, flags: i32, payload: &[u8]) -> Vec<u8> {
    let length = (HEADER_BYTES + payload.len()) as u32;
    let flags = flags.cast_unsigned() as u16;
    let sequence = &request[HEADER_SEQUENCE];
    [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), sequence, &port.to_ne_bytes(), payload]
        .concat()
}

/// Encodes a `struct rtattr` and its value.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = (ATTRIBUTE_HEADER_BYTES + value.len()) as u16;
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(ATTRIBUTE_ALIGNMENT), 0);
    bytes
}
