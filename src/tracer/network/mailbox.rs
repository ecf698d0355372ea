//! The queues of a UDP socket, and the control messages that accompany their datagrams.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use libc::{IPPROTO_IP, IPPROTO_IPV6, SOL_SOCKET};

use super::address::{Family, as_v6};
use super::options::{DEFAULT_TTL, Options, RECEIVE_BUFFER, TIMESTAMP, TIMESTAMP_NS};
use gossip_gloomers_runtime::time::{Duration, Time};

/// The capacity of a socket that has not set `SO_RCVBUF`. It is five times that of Linux, because a receiver cannot run
/// during a sender's burst as it would on another CPU.
const DEFAULT_CAPACITY: usize = 1 << 20;
/// The bytes that a queued datagram counts in addition to its payload, about as in Linux.
const OVERHEAD: usize = 832;
/// The type of service of every datagram.
const TYPE_OF_SERVICE: u8 = 0;
/// The interface indices of the loopback and of the link to other nodes.
const LOOPBACK_INDEX: i32 = 1;
const LINK_INDEX: i32 = 2;
/// The type and the code of the message "port unreachable" in ICMP (`linux/icmp.h`).
const ICMP_DEST_UNREACH: u8 = 3;
const ICMP_PORT_UNREACH: u8 = 3;
/// The type and the code of the "port unreachable" message in IPv6 (`linux/icmpv6.h`).
const ICMPV6_DEST_UNREACH: u8 = 1;
const ICMPV6_PORT_UNREACH: u8 = 4;

/// A datagram in flight or in a queue.
#[derive(Debug, Clone)]
pub(crate) struct Datagram {
    pub(crate) from: SocketAddr,
    pub(crate) to: SocketAddr,
    pub(crate) bytes: Vec<u8>,
    /// The time of arrival at the destination.
    pub(crate) at: Time,
}

/// A control message's level, type and data.
pub(crate) type Control = (i32, i32, Vec<u8>);

/// The datagrams that a socket has received, and those that its peers have refused (`IP_RECVERR`).
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    received: VecDeque<Datagram>,
    refused: VecDeque<Datagram>,
    /// The size of both queues, including the overhead.
    bytes: usize,
}

/// One of the queues of a [`Mailbox`].
#[derive(Debug, Clone, Copy)]
pub(super) enum MailboxQueue {
    Received,
    Refused,
}

impl Mailbox {
    fn queue(&mut self, queue: MailboxQueue) -> &mut VecDeque<Datagram> {
        match queue {
            MailboxQueue::Received => &mut self.received,
            MailboxQueue::Refused => &mut self.refused,
        }
    }

    /// Queues a datagram, or drops it if the socket's buffer is full. Returns whether it was queued.
    pub(super) fn push(&mut self, datagram: Datagram, queue: MailboxQueue, options: &Options) -> bool {
        let size = datagram.bytes.len() + OVERHEAD;
        // An empty mailbox takes a datagram of any size.
        let fits = self.bytes == 0 || self.bytes + size <= options.number(RECEIVE_BUFFER).unwrap_or(DEFAULT_CAPACITY);
        if fits {
            self.bytes += size;
            self.queue(queue).push_back(datagram);
        }
        fits
    }

    pub(super) fn pop(&mut self, queue: MailboxQueue) -> Option<Datagram> {
        let datagram = self.queue(queue).pop_front()?;
        self.bytes -= datagram.bytes.len() + OVERHEAD;
        Some(datagram)
    }

    /// Returns the oldest received datagram.
    pub(super) fn peek(&self) -> Option<&Datagram> {
        self.received.front()
    }

    pub(super) fn has_refusals(&self) -> bool {
        !self.refused.is_empty()
    }
}

/// Adds the control messages of the IPv4 level that the options ask for.
fn add_ipv4_controls(destination: Ipv4Addr, interface: i32, options: &Options, controls: &mut Vec<Control>) {
    if options.is_on((IPPROTO_IP, libc::IP_PKTINFO)) {
        // The local address (`ipi_spec_dst`) equals the address in the header (`ipi_addr`).
        let in_pktinfo = [interface.to_ne_bytes(), destination.octets(), destination.octets()].concat();
        controls.push((IPPROTO_IP, libc::IP_PKTINFO, in_pktinfo));
    }
    if options.is_on((IPPROTO_IP, libc::IP_RECVTTL)) {
        controls.push((IPPROTO_IP, libc::IP_TTL, DEFAULT_TTL.to_ne_bytes().to_vec()));
    }
    if options.is_on((IPPROTO_IP, libc::IP_RECVTOS)) {
        controls.push((IPPROTO_IP, libc::IP_TOS, vec![TYPE_OF_SERVICE]));
    }
}

impl Datagram {
    /// Returns the control messages that a socket with these options gets with the datagram. `wall_time` is the time of
    /// its arrival since the Unix epoch.
    pub(crate) fn controls(&self, options: &Options, wall_time: Duration) -> Vec<Control> {
        let mut controls = Vec::new();
        // A `timeval` and a `timespec` differ only in the unit of their second field.
        let timestamp = |fraction: u32| [wall_time.as_secs(), fraction.into()].map(u64::to_ne_bytes).concat();
        if options.is_on(TIMESTAMP) {
            controls.push((SOL_SOCKET, libc::SCM_TIMESTAMP, timestamp(wall_time.subsec_micros())));
        }
        if options.is_on(TIMESTAMP_NS) {
            controls.push((SOL_SOCKET, libc::SCM_TIMESTAMPNS, timestamp(wall_time.subsec_nanos())));
        }

        self.add_ip_controls(options, &mut controls);
        controls
    }

    /// Adds the control messages about the datagram's IP header that the options ask for.
    fn add_ip_controls(&self, options: &Options, controls: &mut Vec<Control>) {
        let destination = self.to.ip();
        let interface = if destination.is_loopback() { LOOPBACK_INDEX } else { LINK_INDEX };
        // This option also covers IPv4 datagrams, whose address it reports as IPv4-mapped.
        if options.is_on((IPPROTO_IPV6, libc::IPV6_RECVPKTINFO)) {
            let in6_pktinfo = [&as_v6(destination).octets()[..], &interface.to_ne_bytes()].concat();
            controls.push((IPPROTO_IPV6, libc::IPV6_PKTINFO, in6_pktinfo));
        }

        if let IpAddr::V4(ip) = destination {
            add_ipv4_controls(ip, interface, options, controls);
        } else if options.is_on((IPPROTO_IPV6, libc::IPV6_RECVHOPLIMIT)) {
            controls.push((IPPROTO_IPV6, libc::IPV6_HOPLIMIT, DEFAULT_TTL.to_ne_bytes().to_vec()));
        }
    }

    /// Returns the control message that reports the datagram's refusal: a `sock_extended_err` for the ICMP message
    /// "port unreachable", followed by the address of the host that sent it.
    pub(crate) fn refusal(&self, family: Family) -> Control {
        let origin_type_and_code = if self.to.is_ipv4() {
            [libc::SO_EE_ORIGIN_ICMP, ICMP_DEST_UNREACH, ICMP_PORT_UNREACH]
        } else {
            [libc::SO_EE_ORIGIN_ICMP6, ICMPV6_DEST_UNREACH, ICMPV6_PORT_UNREACH]
        };
        let mut data = [&libc::ECONNREFUSED.to_ne_bytes()[..], &origin_type_and_code].concat();
        data.resize(size_of::<libc::sock_extended_err>(), 0);
        data.extend(family.encode(SocketAddr::new(self.to.ip(), 0)));
        match family {
            Family::V4 => (IPPROTO_IP, libc::IP_RECVERR, data),
            Family::V6 => (IPPROTO_IPV6, libc::IPV6_RECVERR, data),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_mailbox_drops_datagrams_until_one_is_read() {
        let address = "127.0.0.1:1".parse().expect("the address is valid");
        let datagram = Datagram { from: address, to: address, bytes: vec![0; 1024 - OVERHEAD], at: Time::ZERO };
        let (mut mailbox, options) = (Mailbox::default(), Options::default());
        let queued = (0..2000).filter(|_| mailbox.push(datagram.clone(), MailboxQueue::Received, &options)).count();
        assert_eq!(queued, DEFAULT_CAPACITY / 1024);
        assert!(
            mailbox.pop(MailboxQueue::Received).is_some() && mailbox.push(datagram, MailboxQueue::Received, &options)
        );
    }
}
