//! The addresses of the simulated network, and their `sockaddr` encoding.

use std::mem::offset_of;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::Errno;

const V4_BYTES: usize = size_of::<libc::sockaddr_in>();
const V6_BYTES: usize = size_of::<libc::sockaddr_in6>();
/// The size of the older `sockaddr_in6` without a scope ID, which is still accepted.
const MIN_V6_BYTES: usize = offset_of!(libc::sockaddr_in6, sin6_scope_id);
/// The family and the port have the same offsets in `sockaddr_in6`.
const FAMILY_OFFSET: usize = offset_of!(libc::sockaddr_in, sin_family);
const PORT_OFFSET: usize = offset_of!(libc::sockaddr_in, sin_port);
const V4_IP_OFFSET: usize = offset_of!(libc::sockaddr_in, sin_addr);
const V6_IP_OFFSET: usize = offset_of!(libc::sockaddr_in6, sin6_addr);

/// The IP version of a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    /// Converts an `AF_*` constant.
    pub(crate) const fn of(number: i32) -> Option<Self> {
        match number {
            libc::AF_INET => Some(Self::V4),
            libc::AF_INET6 => Some(Self::V6),
            _ => None,
        }
    }

    /// Returns the `AF_*` constant.
    pub(crate) const fn number(self) -> i32 {
        match self {
            Self::V4 => libc::AF_INET,
            Self::V6 => libc::AF_INET6,
        }
    }

    /// Returns the wildcard address.
    pub(crate) const fn unspecified(self) -> IpAddr {
        match self {
            Self::V4 => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            Self::V6 => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        }
    }

    /// Encodes an address as the `sockaddr` for a socket of this family. IPv6 sockets see IPv4 addresses as
    /// IPv4-mapped.
    pub(crate) fn encode(self, address: SocketAddr) -> Vec<u8> {
        let family = u16::try_from(self.number()).expect("address families fit in 16 bits");
        let length = if self == Self::V4 { V4_BYTES } else { V6_BYTES };
        let mut bytes = vec![0; length];
        set_field(&mut bytes, FAMILY_OFFSET, &family.to_ne_bytes());
        set_field(&mut bytes, PORT_OFFSET, &address.port().to_be_bytes());
        match (self, address.ip()) {
            (Self::V4, IpAddr::V4(ip)) => set_field(&mut bytes, V4_IP_OFFSET, &ip.octets()),
            // An IPv4 socket cannot represent an IPv6 address, so it sees 0.0.0.0.
            (Self::V4, IpAddr::V6(_)) => {}
            (Self::V6, ip) => set_field(&mut bytes, V6_IP_OFFSET, &as_v6(ip).octets()),
        }
        bytes
    }

    /// Decodes a `sockaddr` that a program passed for a socket of this family. IPv4-mapped addresses become IPv4.
    pub(crate) fn decode(self, bytes: &[u8]) -> Result<SocketAddr, Errno> {
        let min_length = if self == Self::V4 { V4_BYTES } else { MIN_V6_BYTES };
        if bytes.len() < min_length {
            return Err(Errno::INVAL);
        }
        if Self::number_in(bytes) != Some(self.number()) {
            return Err(Errno::AFNOSUPPORT);
        }
        let ip = match self {
            Self::V4 => IpAddr::V4(u32::from_be_bytes(field(bytes, V4_IP_OFFSET)).into()),
            Self::V6 => Ipv6Addr::from(u128::from_be_bytes(field(bytes, V6_IP_OFFSET))).to_canonical(),
        };
        Ok(SocketAddr::new(ip, u16::from_be_bytes(field(bytes, PORT_OFFSET))))
    }

    /// Like [`Family::decode`], for the peer of a UDP socket. An IPv6 socket then also accepts a `sockaddr_in`.
    pub(crate) fn decode_for_udp(self, bytes: &[u8]) -> Result<SocketAddr, Errno> {
        let family = if Self::number_in(bytes) == Some(libc::AF_INET) { Self::V4 } else { self };
        family.decode(bytes)
    }

    /// Returns the `AF_*` constant at the start of a `sockaddr`.
    pub(crate) fn number_in(bytes: &[u8]) -> Option<i32> {
        bytes.first_chunk().map(|number| u16::from_ne_bytes(*number).into())
    }
}

/// Returns the field at `offset` in a `sockaddr`.
fn field<const N: usize>(sockaddr: &[u8], offset: usize) -> [u8; N] {
    *sockaddr[offset..].first_chunk().expect("the caller has checked the length")
}

fn set_field(bytes: &mut [u8], offset: usize, value: &[u8]) {
    bytes[offset..offset + value.len()].copy_from_slice(value);
}

/// Returns an address as an IPv6 socket sees it.
pub(super) const fn as_v6(ip: IpAddr) -> Ipv6Addr {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    }
}

/// Returns a node's IP address. The first node is `10.0.0.1`.
pub(crate) fn of_node(node: usize) -> IpAddr {
    let [high, low] = u16::try_from(node + 1).expect("a run has fewer than 65,536 nodes").to_be_bytes();
    IpAddr::from([10, 0, high, low])
}

/// Returns the index of the node that has the address `ip`, in a cluster of `nodes` nodes.
pub(crate) fn node_at(ip: IpAddr, nodes: usize) -> Option<usize> {
    (0..nodes).find(|node| of_node(*node) == ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_survive_encoding_and_decoding() {
        for (family, address) in [
            (Family::V4, "10.0.0.3:2380"),
            (Family::V4, "0.0.0.0:0"),
            (Family::V6, "[::1]:80"),
            (Family::V6, "[::]:65535"),
            (Family::V6, "127.0.0.1:1"),
        ] {
            let address: SocketAddr = address.parse().expect("the address is valid");
            assert_eq!(family.decode(&family.encode(address)), Ok(address));
        }
    }

    #[test]
    fn invalid_addresses_fail_with_the_same_errors_as_in_the_kernel() {
        let v4 = Family::V4.encode("10.0.0.1:1".parse().expect("the address is valid"));
        assert_eq!(Family::V6.decode(&v4), Err(Errno::INVAL));
        assert_eq!(Family::V4.decode(&v4[..12]), Err(Errno::INVAL));
        assert_eq!(Family::V4.decode(&[]), Err(Errno::INVAL));
        assert_eq!(Family::V4.decode(&[0xff; 16]), Err(Errno::AFNOSUPPORT));
    }

    #[test]
    fn each_node_has_its_own_address() {
        for node in [0, 4, 255, 1000] {
            assert_eq!(node_at(of_node(node), 1001), Some(node));
        }
        assert_eq!(node_at(of_node(3), 3), None);
    }
}
