//! Answers a program's netlink queries with the interfaces of its node.

use std::io;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::sockopt::{socket_cookie, socket_domain, socket_protocol};
use rustix::net::{AddressFamily, RecvFlags, getsockname, recv};

use crate::ptrace::memory::Memory;
use crate::ptrace::messages::{MSGHDR_CONTROLLEN, MSGHDR_IOV, MSGHDR_NAME, MSGHDR_NAMELEN};
use crate::ptrace::process::{Decision, Thread, ThreadId};
use crate::ptrace::registers::Call;
use crate::ptrace::{Tracer, interfaces};

impl Tracer {
    /// Handles the system calls that open, send on and receive from netlink sockets. Returns `None` for other sockets.
    pub(in crate::ptrace) fn netlink_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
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
        let Some(unanswered) = &mut self.nodes[node].netlink else { return Ok(None) };
        let process = &self.processes[process];
        let [fd, ..] = call.arguments;
        let Some(socket) = process.descriptor(fd as i32)?.filter(is_route_socket) else { return Ok(None) };
        let cookie = socket_cookie(&socket)?;
        let buffer = first_buffer(call, &process.memory)?;

        if matches!(call.number, libc::SYS_write | libc::SYS_sendto | libc::SYS_sendmsg) {
            let request = process.memory.read(buffer.address)?;
            // A node may list its interfaces, but not change them.
            if !interfaces::is_query(&request) {
                return Ok(Some(Decision::failure(Errno::PERM)));
            }
            unanswered.insert(cookie, request);
            return Ok(Some(Decision::Pass));
        }

        // The call is a receive, and gets the reply to the socket's last query.
        let Some(request) = unanswered.get(&cookie) else { return Ok(None) };
        let port = SocketAddrNetlink::try_from(getsockname(&socket)?)?.pid();
        let result = write_reply(call, &process.memory, buffer, &interfaces::reply(node, request, port))?;
        let consumes_reply = receive_flags(call) & libc::MSG_PEEK == 0;
        if consumes_reply {
            unanswered.remove(&cookie);
            discard_real_reply(&socket);
        }
        Ok(Some(Decision::Return(result)))
    }

    /// Handles `socket`. A node's first netlink socket makes the tracer watch for its requests. Returns a decision only
    /// if the call must fail.
    fn open_netlink_socket(&mut self, node: usize, call: &Call) -> Option<Decision> {
        let [domain, _, protocol, ..] = call.arguments;
        if domain as i32 != libc::AF_NETLINK {
            return None;
        }
        self.nodes[node].netlink.get_or_insert_default();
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

/// Returns the `MSG_*` flags of a call that receives.
const fn receive_flags(call: &Call) -> i32 {
    match (call.number, call.arguments) {
        (libc::SYS_recvmsg, [_, _, flags, ..]) | (libc::SYS_recvfrom, [_, _, _, flags, ..]) => flags as i32,
        _ => 0,
    }
}

/// Writes all outputs of a call that receives `reply`, and returns the call's result.
fn write_reply(call: &Call, memory: &Memory, buffer: NetlinkBuffer, reply: &[u8]) -> io::Result<i64> {
    let copied = reply.len().min(buffer.capacity);
    memory.write(buffer.address, &reply[..copied])?;

    match (call.number, call.arguments) {
        (libc::SYS_recvmsg, [_, header, ..]) => {
            write_sender(memory, memory.read_u64(header + MSGHDR_NAME)?, header + MSGHDR_NAMELEN)?;
            // `msg_flags` follows `msg_controllen`, so one write sets both.
            let control_length = 0_usize.to_ne_bytes();
            let flags = if copied < reply.len() { libc::MSG_TRUNC } else { 0 };
            memory.write(header + MSGHDR_CONTROLLEN, &[&control_length[..], &flags.to_ne_bytes()].concat())?;
        }
        (libc::SYS_recvfrom, [.., sender, length_pointer]) => write_sender(memory, sender, length_pointer)?,
        _ => {}
    }

    let wants_full_length = receive_flags(call) & libc::MSG_TRUNC != 0;
    let length = if wants_full_length { reply.len() } else { copied };
    Ok(length.cast_signed() as i64)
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
