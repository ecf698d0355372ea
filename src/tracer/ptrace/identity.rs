//! Gives each node its own host name and network interfaces, in system calls and in the files under `/proc/net`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::sockopt::socket_cookie;
use rustix::net::{RecvFlags, getsockname, recv};

use super::Tracer;
use super::interfaces::{self, Interface};
use super::process::{Decision, Thread, ThreadId};
use super::registers::Call;
use crate::network::{EntryState, Family, SocketEntry, address_of_node};

/// The size of each field of `struct utsname`, including its terminating zero.
const NAME_BYTES: usize = 65;
/// The size of `struct ifreq`, and the offset of its value.
const REQUEST_BYTES: usize = 40;
const VALUE_OFFSET: u64 = 16;
/// The first line of a table of sockets in `/proc/net`.
const SOCKET_HEADING: &str =
    "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n";

impl Tracer {
    /// Handles `uname`.
    pub(super) fn uname_call(&self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let host = rustix::system::uname();
        let [system, release, version, machine] =
            [host.sysname(), host.release(), host.version(), host.machine()].map(std::ffi::CStr::to_bytes);
        let fields = [system, self.names[node].as_bytes(), release, version, machine, b"(none)"].map(|text| {
            let mut field = text[..text.len().min(NAME_BYTES - 1)].to_vec();
            field.resize(NAME_BYTES, 0);
            field
        });
        self.processes[process].memory.write(call.arguments[0], &fields.concat())?;
        Ok(Decision::Return(0))
    }

    /// Returns the contents of `/etc/hosts`.
    pub(super) fn hosts_file(&self) -> String {
        let nodes = self.names.iter().enumerate().map(|(node, name)| format!("{} {name}\n", address_of_node(node)));
        ["127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n".to_owned()]
            .into_iter()
            .chain(nodes)
            .collect()
    }

    /// Returns the contents of a file in `/proc/net`, if it is simulated.
    pub(super) fn network_file(&self, node: usize, name: &str) -> Option<String> {
        Some(match name {
            "tcp" | "tcp6" | "udp" | "udp6" => self.socket_file(node, name.starts_with("udp"), name.ends_with('6')),
            // Only the simulated sockets are listed. The real tables would show the sockets of the whole host.
            "raw" | "raw6" | "udplite" | "udplite6" | "packet" | "netlink" | "unix" => SOCKET_HEADING.to_owned(),
            "if_inet6" => format!("{:032x} 01 80 10 80       lo\n", Ipv6Addr::LOCALHOST.to_bits()),
            "dev" => {
                let heading = "Inter-|   Receive                                                |  Transmit\n \
                    face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo \
                    colls carrier compressed\n";
                let rows = interfaces::of(node).map(|it| format!("{:>6}:{}\n", it.name, " 0".repeat(16)));
                heading.to_owned() + &rows.concat()
            }
            _ => return None,
        })
    }

    /// Returns the table of a node's sockets of one protocol and IP version.
    fn socket_file(&self, node: usize, is_datagram: bool, is_v6: bool) -> String {
        let is_listed = |socket: &SocketEntry| {
            let is_visible = socket.state != EntryState::Closed || is_datagram && socket.local.port() != 0;
            is_visible && socket.is_datagram == is_datagram && (socket.family == Family::V6) == is_v6
        };
        let user = rustix::process::geteuid().as_raw();
        let row = |(index, SocketEntry { family, local, peer, state, inode, .. })| {
            let peer = peer.unwrap_or(SocketAddr::new(family.unspecified(), 0));
            // The numbers of the states are those in `netinet/tcp.h`.
            let state = match state {
                EntryState::Established => 1,
                EntryState::Connecting => 2,
                EntryState::Closed => 7,
                EntryState::Listening => 10,
            };
            let [local, peer] = [local, peer].map(|address| hex_address(address, is_v6));
            let queues = "00000000:00000000 00:00000000 00000000";
            format!("{index:4}: {local} {peer} {state:02X} {queues} {user:5} 0 {inode:<10} 1 0 100 0 0 10 0\n")
        };
        let rows = self.socket_table(node).into_iter().filter(is_listed).enumerate().map(row);
        [SOCKET_HEADING.to_owned()].into_iter().chain(rows).collect()
    }

    /// Handles the `ioctl` requests that concern network interfaces. Those that would change one fail.
    pub(super) fn interface_call(&self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let (memory, all) = (&self.processes[process].memory, interfaces::of(node));
        let [_, request, address, ..] = call.arguments;
        let request = u64::from(request as u32);
        let named = |interface: &Interface, value: Vec<u8>| {
            let mut bytes = interface.name.as_bytes().to_vec();
            bytes.resize(VALUE_OFFSET as usize, 0);
            bytes.extend(value);
            bytes.resize(REQUEST_BYTES, 0);
            bytes
        };
        if request == libc::SIOCGIFCONF {
            let (capacity, buffer) = (memory.read_u32(address)? as usize, memory.read_u64(address + 8)?);
            let count = if buffer == 0 { all.len() } else { all.len().min(capacity / REQUEST_BYTES) };
            let list = all[..count].iter().map(|it| named(it, socket_address(it.address))).collect::<Vec<_>>().concat();
            if buffer != 0 {
                memory.write(buffer, &list)?;
            }
            memory.write(address, &(list.len() as u32).to_ne_bytes())?;
            return Ok(Decision::Return(0));
        }
        let (name, index) = (memory.read::<16>(address)?, memory.read_u32(address + VALUE_OFFSET)?);
        let name = name.split(|byte| *byte == 0).next().unwrap_or_default();
        let is_meant =
            |it: &&Interface| if request == libc::SIOCGIFNAME { it.index == index } else { it.name.as_bytes() == name };
        let Some(interface) = all.iter().find(is_meant) else { return Ok(Decision::failure(Errno::NODEV)) };
        let value = match request {
            libc::SIOCGIFNAME | libc::SIOCGIFINDEX => interface.index.to_ne_bytes().to_vec(),
            libc::SIOCGIFFLAGS => (interface.flags.cast_unsigned() as u16).to_ne_bytes().to_vec(),
            libc::SIOCGIFADDR | libc::SIOCGIFDSTADDR => socket_address(interface.address),
            libc::SIOCGIFNETMASK => socket_address(interface.netmask()),
            libc::SIOCGIFBRDADDR => socket_address(interface.broadcast().unwrap_or(Ipv4Addr::UNSPECIFIED)),
            libc::SIOCGIFMTU => interface.mtu.to_ne_bytes().to_vec(),
            libc::SIOCGIFHWADDR => [&interface.kind.to_ne_bytes()[..], &interface.hardware].concat(),
            libc::SIOCGIFMETRIC | libc::SIOCGIFTXQLEN => Vec::new(),
            _ => return Ok(Decision::failure(Errno::PERM)),
        };
        memory.write(address, &named(interface, value))?;
        Ok(Decision::Return(0))
    }

    /// Handles the system calls that open, send on and receive from netlink sockets. Returns `None` for other sockets.
    ///
    /// A query reaches the kernel, so that the socket becomes readable, but the kernel's reply is replaced.
    pub(super) fn netlink_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        let Thread { process, node, .. } = self.threads[thread];
        let [first, second, third, fourth, fifth, sixth] = call.arguments;
        if call.number == libc::SYS_socket {
            let is_netlink = first as i32 == libc::AF_NETLINK;
            if is_netlink {
                self.nodes[node].netlink.get_or_insert_default();
            }
            // Without this protocol, `ss` reads the sockets from /proc/net.
            return Ok((is_netlink && third as i32 == libc::NETLINK_SOCK_DIAG)
                .then(|| Decision::failure(Errno::PROTONOSUPPORT)));
        }
        let Some(requests) = &mut self.nodes[node].netlink else { return Ok(None) };
        let (memory, socket) = (&self.processes[process].memory, self.processes[process].descriptor(first as i32)?);
        let is_route = |socket: &_| {
            rustix::net::sockopt::socket_domain(socket) == Ok(rustix::net::AddressFamily::NETLINK)
                && rustix::net::sockopt::socket_protocol(socket) == Ok(None)
        };
        let Some(socket) = socket.filter(is_route) else { return Ok(None) };
        let cookie = socket_cookie(&socket)?;
        let is_message = matches!(call.number, libc::SYS_sendmsg | libc::SYS_recvmsg);
        let (buffer, capacity) = if is_message {
            memory.read_pair(memory.read_u64(second + 16)?)?
        } else {
            (second.cast_signed(), third.cast_signed())
        };
        let buffer = buffer.cast_unsigned();
        if matches!(call.number, libc::SYS_write | libc::SYS_sendto | libc::SYS_sendmsg) {
            let request = memory.read(buffer)?;
            if !interfaces::is_query(&request) {
                return Ok(Some(Decision::failure(Errno::PERM)));
            }
            requests.insert(cookie, request);
            return Ok(Some(Decision::Pass));
        }

        let Some(request) = requests.get(&cookie) else { return Ok(None) };
        let port = SocketAddrNetlink::try_from(getsockname(&socket)?)?.pid();
        let reply = interfaces::reply(node, request, port);
        let length = reply.len().min(capacity.cast_unsigned() as usize);
        memory.write(buffer, &reply[..length])?;
        let (flags, sender, sender_length) = match call.number {
            libc::SYS_recvmsg => (third as i32, memory.read_u64(second)?, second + 8),
            libc::SYS_recvfrom => (fourth as i32, fifth, sixth),
            _ => (0, 0, 0),
        };
        if sender != 0 {
            let kernel = [&(libc::AF_NETLINK as u16).to_ne_bytes()[..], &[0; 10]].concat();
            memory.write(sender, &kernel[..kernel.len().min(memory.read_u32(sender_length)? as usize)])?;
            memory.write(sender_length, &(kernel.len() as u32).to_ne_bytes())?;
        }
        if is_message {
            // The fields `msg_controllen` and `msg_flags`.
            let flags = if length < reply.len() { libc::MSG_TRUNC } else { 0 };
            memory.write(second + 40, &[&[0; 8][..], &flags.to_ne_bytes()].concat())?;
        }
        if flags & libc::MSG_PEEK == 0 {
            requests.remove(&cookie);
            while recv(&socket, &mut [0; 1], RecvFlags::DONTWAIT).is_ok() {}
        }
        Ok(Some(Decision::Return(if flags & libc::MSG_TRUNC == 0 { length } else { reply.len() }.cast_signed() as i64)))
    }
}

/// Encodes an IPv4 address as a `struct sockaddr_in`.
fn socket_address(address: Ipv4Addr) -> Vec<u8> {
    [&(libc::AF_INET as u16).to_ne_bytes()[..], &[0; 2], &address.octets(), &[0; 8]].concat()
}

/// Formats an address as the tables in `/proc/net` do: as 32-bit words in the machine's byte order, and a port.
fn hex_address(address: SocketAddr, is_v6: bool) -> String {
    let bytes = match address.ip() {
        IpAddr::V4(ip) if is_v6 => ip.to_ipv6_mapped().octets().to_vec(),
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let words: Vec<_> = bytes.as_chunks().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word))).collect();
    format!("{}:{:04X}", words.concat(), address.port())
}
