//! Gives each node its own host name and network interfaces, in system calls and in the files under `/proc/net`.

mod netlink;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::Errno;
use rustix::net::SocketType;

use super::interfaces::{self, Interface};
use crate::network::{EntryState, Family, SocketEntry, address_of_node};
use crate::ptrace::Tracer;
use crate::ptrace::host::memory::Memory;
use crate::ptrace::host::registers::Call;
use crate::ptrace::records::process::{Decision, Thread, ThreadId};

/// The size of each field of `struct utsname`, including its terminating zero.
const NAME_BYTES: usize = 65;
/// The size of `struct ifreq`, and the offset of its value.
const REQUEST_BYTES: usize = 40;
const VALUE_OFFSET: u64 = 16;
/// The offsets of `ifc_len` and `ifc_buf` in `struct ifconf`.
const IFCONF_LENGTH: u64 = 0;
const IFCONF_BUFFER: u64 = 8;
/// The number of counters of an interface in `/proc/net/dev`.
const DEVICE_COUNTERS: usize = 16;
/// The first line of a table of sockets in `/proc/net`.
const SOCKET_HEADING: &str =
    "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n";

impl Tracer {
    /// Handles `uname`. The result is the host's, but with the node's name and without a domain.
    pub(crate) fn uname_call(&self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let host = rustix::system::uname();
        let domain = b"(none)";
        let fields = [
            host.sysname().to_bytes(),
            self.names[node].as_bytes(),
            host.release().to_bytes(),
            host.version().to_bytes(),
            host.machine().to_bytes(),
            domain,
        ];
        let [buffer, ..] = call.arguments;
        self.processes[process].memory.write(buffer, &fields.map(utsname_field).concat())?;
        Ok(Decision::Return(0))
    }

    /// Returns the contents of `/etc/hosts`.
    pub(super) fn hosts_file(&self) -> String {
        let nodes = self.names.iter().enumerate().map(|(node, name)| format!("{} {name}\n", address_of_node(node)));
        let mut hosts = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n".to_owned();
        hosts.extend(nodes);
        hosts
    }

    /// Returns the contents of a file in `/proc/net`, if it is simulated.
    pub(super) fn network_file(&self, node: usize, name: &str) -> Option<String> {
        Some(match name {
            "tcp" => self.socket_file(node, SocketType::STREAM, Family::V4),
            "tcp6" => self.socket_file(node, SocketType::STREAM, Family::V6),
            "udp" => self.socket_file(node, SocketType::DGRAM, Family::V4),
            "udp6" => self.socket_file(node, SocketType::DGRAM, Family::V6),
            // Only the simulated sockets are listed. The real tables would show the sockets of the whole host.
            "raw" | "raw6" | "udplite" | "udplite6" | "packet" | "netlink" | "unix" => SOCKET_HEADING.to_owned(),
            // The columns are the address, the index, the prefix length, the scope, the flags and the name.
            "if_inet6" => format!("{:032x} 01 80 10 80       lo\n", Ipv6Addr::LOCALHOST.to_bits()),
            "dev" => device_file(node),
            _ => return None,
        })
    }

    /// Returns the table of a node's sockets of one protocol and IP version.
    fn socket_file(&self, node: usize, kind: SocketType, family: Family) -> String {
        let is_datagram = kind == SocketType::DGRAM;
        let is_listed =
            |socket: &SocketEntry| socket.is_datagram == is_datagram && socket.family == family && is_in_use(socket);
        let user = rustix::process::geteuid().as_raw();

        let mut table = SOCKET_HEADING.to_owned();
        for (index, socket) in self.socket_table(node).into_iter().filter(is_listed).enumerate() {
            table.push_str(&socket_row(index, &socket, user));
        }
        table
    }

    /// Handles the `ioctl` requests that concern network interfaces. Those that would change one fail.
    pub(crate) fn interface_call(&self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let memory = &self.processes[process].memory;
        let interfaces = interfaces::of_node(node);
        let [_, request, address, ..] = call.arguments;
        // The kernel ignores the high half of the request.
        let request = u64::from(request as u32);
        if request == libc::SIOCGIFCONF {
            write_interface_list(memory, address, &interfaces)?;
            return Ok(Decision::Return(0));
        }

        let selected = select_interface(memory, address, request, &interfaces)?;
        let Some(interface) = selected else { return Ok(Decision::failure(Errno::NODEV)) };
        let Some(value) = requested_value(interface, request) else { return Ok(Decision::failure(Errno::PERM)) };
        memory.write(address, &encode_ifreq(interface, &value))?;
        Ok(Decision::Return(0))
    }
}

/// Cuts or pads a text to a field of `struct utsname`, which ends with a NUL.
fn utsname_field(text: &[u8]) -> Vec<u8> {
    let mut field = text[..text.len().min(NAME_BYTES - 1)].to_vec();
    field.resize(NAME_BYTES, 0);
    field
}

/// Returns the contents of `/proc/net/dev`, in which all counters are zero.
fn device_file(node: usize) -> String {
    let heading = "Inter-|   Receive                                                |  Transmit\n \
        face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo \
        colls carrier compressed\n";
    let rows = interfaces::of_node(node).map(|it| format!("{:>6}:{}\n", it.name, " 0".repeat(DEVICE_COUNTERS)));
    heading.to_owned() + &rows.concat()
}

/// Returns whether a socket appears in `/proc/net`. A bound UDP socket does so even in the state `Closed`.
fn is_in_use(socket: &SocketEntry) -> bool {
    let is_bound_datagram = socket.is_datagram && socket.local.port() != 0;
    socket.state != EntryState::Closed || is_bound_datagram
}

/// Returns the interface that the `struct ifreq` at `address` selects: by index for `SIOCGIFNAME`, otherwise by name.
fn select_interface<'a>(
    memory: &Memory,
    address: u64,
    request: u64,
    interfaces: &'a [Interface],
) -> io::Result<Option<&'a Interface>> {
    let padded_name: [u8; libc::IFNAMSIZ] = memory.read(address)?;
    let name = padded_name.split(|byte| *byte == 0).next().unwrap_or_default();
    let index = memory.read_u32(address + VALUE_OFFSET)?;
    if request == libc::SIOCGIFNAME {
        Ok(interfaces.iter().find(|it| it.index == index))
    } else {
        Ok(interfaces.iter().find(|it| it.name.as_bytes() == name))
    }
}

/// Answers `SIOCGIFCONF` in the `struct ifconf` at `address`. Without a buffer, the program only learns the length.
fn write_interface_list(memory: &Memory, address: u64, interfaces: &[Interface]) -> io::Result<()> {
    let capacity = memory.read_u32(address + IFCONF_LENGTH)? as usize;
    let buffer = memory.read_u64(address + IFCONF_BUFFER)?;
    let mut entries: Vec<_> = interfaces.iter().map(|it| encode_ifreq(it, &socket_address(it.address))).collect();
    if buffer != 0 {
        entries.truncate(capacity / REQUEST_BYTES);
        memory.write(buffer, &entries.concat())?;
    }
    let length = (entries.len() * REQUEST_BYTES) as u32;
    memory.write(address + IFCONF_LENGTH, &length.to_ne_bytes())
}

/// Encodes the property of an interface that an `ioctl` request reads. Returns `None` for any other request.
fn requested_value(interface: &Interface, request: u64) -> Option<Vec<u8>> {
    Some(match request {
        libc::SIOCGIFNAME | libc::SIOCGIFINDEX => interface.index.to_ne_bytes().to_vec(),
        libc::SIOCGIFFLAGS => (interface.flags.cast_unsigned() as u16).to_ne_bytes().to_vec(),
        libc::SIOCGIFADDR | libc::SIOCGIFDSTADDR => socket_address(interface.address),
        libc::SIOCGIFNETMASK => socket_address(interface.netmask()),
        libc::SIOCGIFBRDADDR => socket_address(interface.broadcast().unwrap_or(Ipv4Addr::UNSPECIFIED)),
        libc::SIOCGIFMTU => interface.mtu.to_ne_bytes().to_vec(),
        libc::SIOCGIFHWADDR => [&interface.kind.to_ne_bytes()[..], &interface.hardware].concat(),
        // These values are 0, like the padding of the reply.
        libc::SIOCGIFMETRIC | libc::SIOCGIFTXQLEN => Vec::new(),
        _ => return None,
    })
}

/// Encodes a `struct ifreq` with the name of an interface and a value, both padded with zeros.
fn encode_ifreq(interface: &Interface, value: &[u8]) -> Vec<u8> {
    let mut bytes = interface.name.as_bytes().to_vec();
    bytes.resize(VALUE_OFFSET as usize, 0);
    bytes.extend(value);
    bytes.resize(REQUEST_BYTES, 0);
    bytes
}

/// Encodes an IPv4 address as a `struct sockaddr_in`.
fn socket_address(address: Ipv4Addr) -> Vec<u8> {
    let family = (libc::AF_INET as u16).to_ne_bytes();
    let port = 0_u16.to_be_bytes();
    let mut bytes = [&family[..], &port, &address.octets()].concat();
    bytes.resize(size_of::<libc::sockaddr_in>(), 0);
    bytes
}

/// Formats a line below [`SOCKET_HEADING`]. The queues, the timers and the statistics after the inode are constant.
fn socket_row(index: usize, socket: &SocketEntry, user: u32) -> String {
    let is_v6 = socket.family == Family::V6;
    let local = hex_address(socket.local, is_v6);
    let no_peer = SocketAddr::new(socket.family.unspecified(), 0);
    let peer = hex_address(socket.peer.unwrap_or(no_peer), is_v6);
    // The numbers of the states are those in `netinet/tcp.h`.
    let state = match socket.state {
        EntryState::Established => 1,
        EntryState::Connecting => 2,
        EntryState::Closed => 7,
        EntryState::Listening => 10,
    };
    let queues_and_timers = "00000000:00000000 00:00000000 00000000";
    let timeout = 0;
    let inode = socket.inode;
    let statistics = "1 0 100 0 0 10 0";
    format!("{index:4}: {local} {peer} {state:02X} {queues_and_timers} {user:5} {timeout} {inode:<10} {statistics}\n")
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
