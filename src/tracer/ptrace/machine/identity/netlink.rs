//! Answers a program's netlink queries with the interfaces of its node.

use std::collections::HashMap;
use std::io;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::sockopt::{socket_cookie, socket_domain, socket_protocol};
use rustix::net::{AddressFamily, RecvFlags, getsockname, recv};

use crate::ptrace::Tracer;
use crate::ptrace::host::memory::Memory;
use crate::ptrace::host::registers::Call;
use crate::ptrace::machine::interfaces;
use crate::ptrace::records::messages::{MSGHDR_CONTROLLEN, MSGHDR_IOV, MSGHDR_NAME, MSGHDR_NAMELEN, message_flags};
use crate::ptrace::records::process::{Decision, Thread, ThreadId};

/// The last unanswered query of each routing socket of a node, by the socket's cookie.
type UnansweredQueries = HashMap<u64, interfaces::Request>;

impl Tracer {
    /// Handles the system calls that open, send on and receive from netlink sockets. Returns `None` for other sockets.
    pub(crate) fn netlink_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        match call.number {
            libc::SYS_socket => Ok(self.open_netlink_socket(self.threads[thread].node, call)),
            _ => self.netlink_transfer(thread, call),
        }
    }

    /// Handles a send or a receive on a routing socket. Returns `None` for other sockets.
    ///
    /// A query reaches the kernel, so that the socket becomes readable, but the kernel's reply is replaced.
    fn netlink_transfer(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        let Thread { process, node, .. } = self.threads[thread];
        // A node without a table of queries has never opened a netlink socket.
        let Some(unanswered) = &mut self.nodes[node].netlink else { return Ok(None) };
        let process = &self.processes[process];
        let [fd, ..] = call.arguments;
        let Some(socket) = process.descriptor(fd as i32)?.filter(is_route_socket) else { return Ok(None) };

        let sends = matches!(call.number, libc::SYS_write | libc::SYS_sendto | libc::SYS_sendmsg);
        if sends {
            record_query(call, &process.memory, &socket, unanswered).map(Some)
        } else {
            answer_query(call, &process.memory, &socket, unanswered, node)
        }
    }

    /// Handles `socket`. A node's first netlink socket makes the tracer watch for its requests. Returns a decision only
    /// if the call must fail.
    fn open_netlink_socket(&mut self, node: usize, call: &Call) -> Option<Decision> {
        let [domain, _, protocol, ..] = call.arguments;
        if domain as i32 != libc::AF_NETLINK {
            return None;
        }
        if self.nodes[node].netlink.is_none() {
            self.nodes[node].netlink = Some(UnansweredQueries::new());
        }

        // Without this protocol, `ss` reads the sockets from /proc/net.
        if protocol as i32 == libc::NETLINK_SOCK_DIAG {
            return Some(Decision::failure(Errno::PROTONOSUPPORT));
        }
        None
    }
}

/// Returns whether a socket has the protocol `NETLINK_ROUTE`. Its number is 0, which rustix reports as `None`.
fn is_route_socket(socket: &OwnedFd) -> bool {
    socket_domain(socket) == Ok(AddressFamily::NETLINK) && socket_protocol(socket) == Ok(None)
}

fn discard_real_reply(socket: &OwnedFd) {
    while recv(socket, &mut [0; 1], RecvFlags::DONTWAIT).is_ok() {}
}

/// The memory that holds a request or takes a reply.
#[derive(Clone, Copy)]
struct NetlinkBuffer {
    address: u64,
    capacity: usize,
}

/// Handles a send on a routing socket. A node may query its interfaces, but not change them.
fn record_query(
    call: &Call,
    memory: &Memory,
    socket: &OwnedFd,
    unanswered: &mut UnansweredQueries,
) -> io::Result<Decision> {
    let cookie = socket_cookie(socket)?;
    let buffer = first_buffer(call, memory)?;
    let request = memory.read(buffer.address)?;
    if !interfaces::is_query(&request) {
        return Ok(Decision::failure(Errno::PERM));
    }
    unanswered.insert(cookie, request);
    Ok(Decision::Pass)
}

/// Gives a receive on a routing socket the reply to the socket's unanswered query. Returns `None` if there is none.
fn answer_query(
    call: &Call,
    memory: &Memory,
    socket: &OwnedFd,
    unanswered: &mut UnansweredQueries,
    node: usize,
) -> io::Result<Option<Decision>> {
    let cookie = socket_cookie(socket)?;
    let buffer = first_buffer(call, memory)?;
    let Some(query) = unanswered.get(&cookie) else { return Ok(None) };

    let address = getsockname(socket)?;
    let port = SocketAddrNetlink::try_from(address)?.pid();
    let result = write_reply(call, memory, buffer, &interfaces::reply(node, query, port))?;

    let consumes_reply = message_flags(call) & libc::MSG_PEEK == 0;
    if consumes_reply {
        unanswered.remove(&cookie);
        discard_real_reply(socket);
    }
    Ok(Some(Decision::Return(result)))
}

/// Returns the first buffer of a call that sends or receives.
fn first_buffer(call: &Call, memory: &Memory) -> io::Result<NetlinkBuffer> {
    match (call.number, call.arguments) {
        (libc::SYS_sendmsg | libc::SYS_recvmsg, [_, header, ..]) => {
            let iovec = memory.read_u64(header + MSGHDR_IOV)?;
            let (address, length) = memory.read_pair(iovec)?;
            Ok(NetlinkBuffer { address: address.cast_unsigned(), capacity: length.cast_unsigned() as usize })
        }
        (_, [_, address, length, ..]) => Ok(NetlinkBuffer { address, capacity: length as usize }),
    }
}

/// Writes all outputs of a call that receives `reply`, and returns the call's result.
fn write_reply(call: &Call, memory: &Memory, buffer: NetlinkBuffer, reply: &[u8]) -> io::Result<i64> {
    let copied = reply.len().min(buffer.capacity);
    memory.write(buffer.address, &reply[..copied])?;

    match (call.number, call.arguments) {
        (libc::SYS_recvmsg, [_, header, ..]) => {
            let flags = if copied < reply.len() { libc::MSG_TRUNC } else { 0 };
            fill_header(memory, header, flags)?;
        }
        (libc::SYS_recvfrom, [.., sender, length_pointer]) => write_sender(memory, sender, length_pointer)?,
        _ => {}
    }

    let wants_full_length = message_flags(call) & libc::MSG_TRUNC != 0;
    let length = if wants_full_length { reply.len() } else { copied };
    Ok(length.cast_signed() as i64)
}

/// Fills in the `msghdr` of a reply, which comes from the kernel and has no control messages.
fn fill_header(memory: &Memory, header: u64, flags: i32) -> io::Result<()> {
    let name_address = memory.read_u64(header + MSGHDR_NAME)?;
    write_sender(memory, name_address, header + MSGHDR_NAMELEN)?;
    // `msg_flags` follows `msg_controllen`, so one write sets both.
    let control_length = 0_usize.to_ne_bytes();
    memory.write(header + MSGHDR_CONTROLLEN, &[&control_length[..], &flags.to_ne_bytes()].concat())
}

/// Writes the kernel's `struct sockaddr_nl` to `address`, unless that is null. All fields but the family are zero.
fn write_sender(memory: &Memory, address: u64, length_pointer: u64) -> io::Result<()> {
    if address == 0 {
        return Ok(());
    }
    let mut sender = (libc::AF_NETLINK as u16).to_ne_bytes().to_vec();
    sender.resize(size_of::<libc::sockaddr_nl>(), 0);
    let capacity = memory.read_u32(length_pointer)? as usize;
    memory.write(address, &sender[..sender.len().min(capacity)])?;
    memory.write(length_pointer, &(sender.len() as u32).to_ne_bytes())
}
