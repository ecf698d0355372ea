//! Handles socket system calls. TCP and UDP sockets belong to the simulated network. Other sockets are real, so their
//! peer runs outside virtual time unless it is on the same node.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::fs::{OFlags, fcntl_getfl};
use rustix::io::Errno;
use rustix::net::sockopt::{
    Timeout, set_socket_send_buffer_size, socket_cookie, socket_error, socket_timeout, socket_type,
};
use rustix::net::{SocketAddrAny, getpeername, getsockname};

use super::memory::Memory;
use super::process::{
    AtExit, Decision, OnTimeout, Parked, Process, ProcessId, Resume, Thread, ThreadId, ThreadState, Waiting,
    find_descriptor,
};
use super::registers::{ArgumentChange, Call};
use super::{NodeState, Tracer};
use crate::kernel::descriptors::WakeReason;
use crate::network::{
    ConnectionId, Cookie, Family, MAX_ADDRESS_BYTES, SEND_BUFFER_BYTES, Socket, SocketLocation, decode_sender,
};

/// The mask that separates a socket's type from its flags.
const SOCKET_TYPE_MASK: i32 = 15;
/// `TCP_ESTABLISHED`, the first byte of `struct tcp_info`.
const ESTABLISHED: u8 = 1;

/// The `SOL_SOCKET` options that have no effect on a Unix socket, so that the tracer must store them.
const STORED_OPTIONS: [i32; 2] = [libc::SO_REUSEPORT, libc::SO_LINGER];
/// The option level for kernel TLS.
const SOL_TLS: i32 = 282;
/// The size of `struct mmsghdr` in bytes.
const MMSGHDR_SIZE: u64 = 64;
/// The maximum number of messages per call, and of buffers per message (`UIO_MAXIOV`).
const MAX_MESSAGES: u64 = 1024;
/// The maximum size of a UDP payload in bytes.
const MAX_DATAGRAM_BYTES: usize = 65_507;

/// An outgoing message in a tracee's memory: the pointer and length of its destination address and of each buffer.
struct Message {
    address: (u64, u64),
    parts: Vec<(u64, u64)>,
}

/// Reads a `msghdr`.
fn read_message(memory: &Memory, at: u64) -> io::Result<Message> {
    let (parts, count) = (memory.read_u64(at.wrapping_add(16))?, memory.read_u64(at.wrapping_add(24))?);
    let part = |index: u64| Ok((memory.read_u64(parts + index * 16)?, memory.read_u64(parts + index * 16 + 8)?));
    let parts = (0..count.min(MAX_MESSAGES)).map(part).collect::<io::Result<_>>()?;
    Ok(Message { address: (memory.read_u64(at)?, memory.read_u32(at + 8)?.into()), parts })
}

/// Returns the decision that makes a call fail with `error`.
fn failed(error: Errno) -> Decision {
    Decision::Return(-i64::from(error.raw_os_error()))
}

/// Returns the decision for a call that returns 0 on success.
fn outcome(done: Result<(), Errno>) -> Decision {
    done.map_or_else(failed, |()| Decision::Return(0))
}

/// Duplicates a program's socket, which may have moved to another file descriptor or process since it was last seen.
fn find(processes: &[Process], nodes: &[NodeState], place: &SocketLocation) -> Option<OwnedFd> {
    let node_processes = &nodes[processes[place.process].node].processes;
    let is_match = |descriptor: &OwnedFd| socket_cookie(descriptor) == Ok(place.cookie);
    find_descriptor(processes, node_processes, (place.process, place.fd), is_match).map(|(_, _, descriptor)| descriptor)
}

impl Tracer {
    /// Moves data through the simulated network, and completes the `connect` calls whose handshake has finished.
    /// Returns whether anything happened.
    pub(super) fn exchange(&mut self) -> io::Result<bool> {
        if self.network.is_idle() {
            return Ok(false);
        }
        let (processes, nodes) = (&self.processes, &self.nodes);
        let done = self.network.exchange(self.now, &|place| find(processes, nodes, place))?;
        for node in done.nodes {
            self.nodes[node].wake_reason.add(WakeReason::Activity);
        }
        for (node, connection, result) in done.completed_connects {
            let waits = |thread: &ThreadId| {
                matches!(&self.threads[*thread].state,
                    ThreadState::Parked(Parked { waiting: Waiting::Connection(other), .. }) if *other == connection)
            };
            if let Some(thread) = self.threads_of(node).into_iter().find(waits) {
                self.make_ready(thread, Resume::Return(result));
            }
        }
        Ok(done.any)
    }

    /// Continues a handshake in the background when its `connect` call times out or is interrupted.
    pub(super) fn stop_waiting_for(&mut self, connection: ConnectionId) {
        let (processes, nodes) = (&self.processes, &self.nodes);
        self.network.connect_in_background(connection, &|place| find(processes, nodes, place));
    }

    /// Delivers the data that a program has just sent to its own node, before another call checks for it. This is
    /// skipped while a thread is blocked in an untrapped write, because that thread would wake up and run concurrently
    /// with the current one.
    pub(super) fn exchange_at_once(&mut self) -> io::Result<()> {
        if self.untracked.is_empty() { self.exchange().map(drop) } else { Ok(()) }
    }

    /// Handles the system calls that create, configure, connect or send on sockets.
    pub(super) fn socket_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        if call.number == libc::SYS_socket {
            return self.open_socket(thread, call);
        }
        let process = self.threads[thread].process;
        let [fd, second, third, ..] = call.arguments;
        let fd = fd as i32;
        let Some(socket) = self.processes[process].descriptor(fd)? else { return Ok(Decision::Pass) };
        let Some((cookie, family, is_datagram)) = self.simulated(&socket) else {
            return Ok(match call.number {
                libc::SYS_connect => Decision::PassUntilExit(AtExit::Connected { socket: fd }, None),
                libc::SYS_listen => Decision::PassUntilExit(AtExit::Listening { socket: fd }, None),
                _ => Decision::Pass,
            });
        };
        match call.number {
            libc::SYS_sendto | libc::SYS_sendmsg | libc::SYS_sendmmsg => {
                self.send_call(thread, call, &socket, (cookie, family, is_datagram))
            }
            libc::SYS_connect if is_datagram => {
                let to = self.read_argument(process, second, third)?;
                let is_none = to.starts_with(&(libc::AF_UNSPEC as u16).to_ne_bytes());
                let to = if is_none { Ok(None) } else { family.decode(&to).map(Some) };
                let done = to.and_then(|to| self.network.connect_datagrams(cookie, &socket, to));
                Ok(outcome(done))
            }
            libc::SYS_listen if is_datagram => Ok(failed(Errno::OPNOTSUPP)),
            libc::SYS_connect => {
                self.connect_call(thread, call, &socket, family, SocketLocation { process, fd, cookie })
            }
            libc::SYS_listen => Ok(outcome(self.network.listen(cookie, &socket, second as i32))),
            libc::SYS_shutdown => {
                if let Some(state) = self.network.socket(cookie) {
                    state.has_shut_down |= second as i32 != libc::SHUT_RD;
                }
                Ok(Decision::Pass)
            }
            libc::SYS_bind => {
                let address = family.decode(&self.read_argument(process, second, third)?);
                Ok(outcome(address.and_then(|address| self.network.bind(cookie, &socket, address))))
            }
            libc::SYS_getsockname | libc::SYS_getpeername => {
                let address = if call.number == libc::SYS_getsockname {
                    self.network.local_address(cookie).ok_or(Errno::BADF)
                } else {
                    self.network.peer_address(cookie)
                };
                match address {
                    Ok((family, address)) => {
                        self.write_with_length(process, &family.encode(address), second, third)?;
                        Ok(Decision::Return(0))
                    }
                    Err(error) => Ok(failed(error)),
                }
            }
            _ => self.option_call(thread, call, &socket, cookie),
        }
    }

    /// Returns a simulated socket's cookie, its family and whether it is a datagram socket. Returns `None` for any
    /// other file descriptor.
    pub(super) fn simulated(&self, socket: &OwnedFd) -> Option<(Cookie, Family, bool)> {
        let cookie = socket_cookie(socket).ok()?;
        let (family, is_datagram) = self.network.kind(cookie)?;
        Some((cookie, family, is_datagram))
    }

    /// Handles `socket` by opening a Unix socket in place of a TCP or UDP socket.
    fn open_socket(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [domain, kind, protocol, ..] = call.arguments.map(|argument| argument as i32);
        let Some(family) = Family::of(domain) else { return Ok(Decision::Pass) };
        match (kind & SOCKET_TYPE_MASK, protocol) {
            (libc::SOCK_STREAM, 0 | libc::IPPROTO_TCP) | (libc::SOCK_DGRAM, 0 | libc::IPPROTO_UDP) => {}
            (libc::SOCK_RAW, _) => return Ok(failed(Errno::PERM)),
            _ => return Ok(failed(Errno::PROTONOSUPPORT)),
        }
        let local = u64::from(libc::AF_UNIX.unsigned_abs());
        call.replace(self.threads[thread].tid, libc::SYS_socket, [local, call.arguments[1], 0, 0, 0, 0])?;
        self.threads[thread].replaced = Some(*call);
        Ok(Decision::PassUntilExit(AtExit::Opened(family), None))
    }

    /// Registers the Unix socket that was opened in place of an IP socket, and restores the caller's registers.
    pub(super) fn on_opened(&mut self, thread: ThreadId, family: Family, result: i64) -> io::Result<()> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        if result >= 0
            && let Some(socket) = self.processes[process].descriptor(result as i32)?
        {
            self.network.add(socket_cookie(&socket)?, Socket::new(node, family, socket_type(&socket)?));
        }
        self.threads[thread].replaced.take().expect("`open_socket` saved the original call").skip(tid, result)
    }

    fn connect_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &OwnedFd,
        family: Family,
        place: SocketLocation,
    ) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let to = match family.decode(&self.read_argument(process, call.arguments[1], call.arguments[2])?) {
            Ok(to) => to,
            Err(error) => return Ok(failed(error)),
        };
        let blocks = !fcntl_getfl(socket)?.contains(OFlags::NONBLOCK);
        match self.network.connect(place, socket, to, blocks, self.now) {
            Ok(connection) => {
                self.reset_backoff(thread);
                let timeout = socket_timeout(socket, Timeout::Send).ok().flatten();
                let due = timeout.map(|timeout| self.node_time(node) + timeout);
                let on_timeout = OnTimeout::Return(-i64::from(libc::EINPROGRESS));
                Ok(Decision::Park(Waiting::Connection(connection), due, on_timeout, None))
            }
            Err(Errno::NETUNREACH) => {
                self.on_unreachable(node, to);
                Ok(failed(Errno::NETUNREACH))
            }
            Err(Errno::MFILE) => {
                let what = "opened more connections than the file descriptor limit allows (ulimit -n)";
                self.nondeterminism.refused(&self.names[node], what);
                Ok(failed(Errno::MFILE))
            }
            Err(error) => Ok(failed(error)),
        }
    }

    fn on_unreachable(&mut self, node: usize, to: SocketAddr) {
        let what = format!("tried to reach {to}, but only the test's nodes are reachable");
        self.nondeterminism.refused(&self.names[node], &what);
    }

    /// Handles `getsockopt` and `setsockopt`. Most `SOL_SOCKET` options go to the kernel; the others are only stored.
    fn option_call(&mut self, thread: ThreadId, call: &Call, socket: &OwnedFd, cookie: Cookie) -> io::Result<Decision> {
        let process = self.threads[thread].process;
        let [_, level, name, address, length, _] = call.arguments;
        let option = (level as i32, name as i32);
        if option == (libc::IPPROTO_TCP, libc::TCP_ULP) || matches!(option.0, libc::IPPROTO_UDP | SOL_TLS) {
            // A program would rely on segmentation offload or kernel TLS if these options appeared to work.
            return Ok(failed(Errno::NOPROTOOPT));
        }
        let Some(state) = self.network.socket(cookie) else { return Ok(Decision::Pass) };
        if call.number == libc::SYS_setsockopt {
            if option.0 == libc::SOL_SOCKET && !STORED_OPTIONS.contains(&option.1) {
                return Ok(Decision::Pass);
            }
            let value = self.read_argument(process, address, length)?;
            if let Some(state) = self.network.socket(cookie) {
                state.set_option(option, value);
            }
            return Ok(Decision::Return(0));
        }
        let value = match option {
            (libc::SOL_SOCKET, libc::SO_ERROR) => match state.take_error() {
                Some(error) => {
                    // Clear the Unix socket's own pending error, which differs from the simulated one.
                    socket_error(socket).ok();
                    error.raw_os_error().to_ne_bytes().to_vec()
                }
                None => return Ok(Decision::Pass),
            },
            (libc::SOL_SOCKET, libc::SO_DOMAIN) => state.family().number().to_ne_bytes().to_vec(),
            (libc::SOL_SOCKET, libc::SO_PROTOCOL) => {
                let is_datagram = self.network.kind(cookie).is_some_and(|(_, is_datagram)| is_datagram);
                let protocol = if is_datagram { libc::IPPROTO_UDP } else { libc::IPPROTO_TCP };
                protocol.to_ne_bytes().to_vec()
            }
            (libc::SOL_SOCKET, name) if !STORED_OPTIONS.contains(&name) => return Ok(Decision::Pass),
            (libc::IPPROTO_TCP, libc::TCP_INFO) => [&[ESTABLISHED][..], &[0; 103]].concat(),
            (libc::SOL_SOCKET, libc::SO_LINGER) if state.option(option).is_none() => return Ok(Decision::Pass),
            _ => state.option(option).map_or_else(|| vec![0; 4], <[u8]>::to_vec),
        };
        // For an option, the kernel reports the truncated length. For an address, it reports the full length.
        let capacity = if length == 0 { 0 } else { self.processes[process].memory.read_u32(length)? };
        let written = value.len().min(capacity as usize);
        self.write_with_length(process, &value[..written], address, length)?;
        Ok(Decision::Return(0))
    }

    /// Reads a socket address or option value from a tracee, truncated to `MAX_ADDRESS_BYTES` bytes.
    fn read_argument(&self, process: ProcessId, address: u64, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; (length as usize).min(MAX_ADDRESS_BYTES)];
        self.processes[process].memory.read_into(address, &mut bytes)?;
        Ok(bytes)
    }

    /// Writes `value` to a tracee's buffer at `address`. `length` points to the buffer's size, which limits the write
    /// and is then set to the full size of `value`.
    fn write_with_length(&self, process: ProcessId, value: &[u8], address: u64, length: u64) -> io::Result<()> {
        if address == 0 || length == 0 {
            return Ok(());
        }
        let memory = &self.processes[process].memory;
        let capacity = memory.read_u32(length)? as usize;
        memory.write(address, &value[..capacity.min(value.len())])?;
        memory.write(length, &u32::try_from(value.len()).expect("addresses and options are short").to_ne_bytes())
    }

    /// Returns the cookie of the socket passed to `accept`, if that socket is simulated.
    pub(super) fn simulated_listener(&self, thread: ThreadId, call: &Call) -> Option<Cookie> {
        let process = self.threads[thread].process;
        let socket = self.processes[process].descriptor(call.arguments[0] as i32).ok().flatten()?;
        Some(self.simulated(&socket)?.0)
    }

    /// Handles `sendto`, `sendmsg` and `sendmmsg`, which may carry a destination address.
    fn send_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &OwnedFd,
        (cookie, family, is_datagram): (Cookie, Family, bool),
    ) -> io::Result<Decision> {
        let process = self.threads[thread].process;
        let [_, second, third, _, address, length] = call.arguments;
        if !is_datagram {
            // A connected TCP socket ignores the address but a Unix socket does not, so remove it.
            let is_named = call.number == libc::SYS_sendto;
            return Ok(if is_named { Decision::PassUntilExit(AtExit::Nothing, Some((4, 0))) } else { Decision::Pass });
        }
        let memory = &self.processes[process].memory;
        let messages = match call.number {
            libc::SYS_sendto => vec![Message { address: (address, length), parts: vec![(second, third)] }],
            libc::SYS_sendmsg => vec![read_message(memory, second)?],
            _ => {
                let message = |index: u64| read_message(memory, second + index * MMSGHDR_SIZE);
                (0..third.min(MAX_MESSAGES)).map(message).collect::<io::Result<_>>()?
            }
        };
        // Messages without an address go to the connected peer, which needs no translation.
        if messages.iter().any(|message| message.address.0 == 0) {
            return Ok(Decision::Pass);
        }
        let (count, mut sent) = (messages.len(), 0);
        for (index, Message { address, parts }) in (0_u64..).zip(messages) {
            let mut bytes = Vec::new();
            for (start, length) in parts {
                let from = bytes.len();
                bytes.resize(from + (length as usize).min(MAX_DATAGRAM_BYTES + 1), 0);
                self.processes[process].memory.read_into(start, &mut bytes[from..])?;
            }
            sent = bytes.len();
            let done = match family.decode(&self.read_argument(process, address.0, address.1)?) {
                _ if sent > MAX_DATAGRAM_BYTES => Err(Errno::MSGSIZE),
                Ok(to) => self.network.send_datagram(cookie, socket, to, bytes, self.now).inspect_err(|error| {
                    if *error == Errno::NETUNREACH {
                        self.on_unreachable(self.threads[thread].node, to);
                    }
                }),
                Err(error) => Err(error),
            };
            if let Err(error) = done {
                return Ok(if index == 0 { failed(error) } else { Decision::Return(index.cast_signed()) });
            }
            if call.number == libc::SYS_sendmmsg {
                let length = u32::try_from(sent).expect("the datagram size was checked").to_ne_bytes();
                self.processes[process].memory.write(second + index * MMSGHDR_SIZE + MMSGHDR_SIZE - 8, &length)?;
            }
        }
        let result = if call.number == libc::SYS_sendmmsg { count } else { sent };
        Ok(Decision::Return(i64::try_from(result).expect("the count and the size are bounded")))
    }

    /// Returns how to correct the source address that a receive call asks for, or `None` if nothing needs to be done at
    /// the call's exit.
    pub(super) fn source_address_fixup(&self, thread: ThreadId, call: &Call) -> Option<(AtExit, ArgumentChange)> {
        let process = self.threads[thread].process;
        let [fd, second, _, _, address, length] = call.arguments;
        let memory = &self.processes[process].memory;
        let (address, length) = match call.number {
            libc::SYS_recvfrom => (address, length),
            _ => (memory.read_u64(second).ok()?, second + 8),
        };
        if address == 0 || length == 0 {
            return None;
        }
        let socket = self.processes[process].descriptor(fd as i32).ok().flatten()?;
        let (_, family, is_datagram) = self.simulated(&socket)?;
        if is_datagram {
            return Some((AtExit::Received { family, address, length, capacity: memory.read_u32(length).ok()? }, None));
        }
        // TCP reports no source address, but the kernel would write the name of the tracer's Unix socket.
        memory.write(length, &[0; 4]).ok()?;
        (call.number == libc::SYS_recvfrom).then_some((AtExit::Nothing, Some((4, 0))))
    }

    /// Replaces the source address of a received datagram with the simulated one.
    pub(super) fn on_received(
        &self,
        thread: ThreadId,
        family: Family,
        [address, length]: [u64; 2],
        capacity: u32,
    ) -> io::Result<()> {
        let process = self.threads[thread].process;
        let memory = &self.processes[process].memory;
        let name = self.read_argument(process, address, memory.read_u32(length)?.min(capacity).into())?;
        let Some(from) = decode_sender(&name) else { return Ok(()) };
        memory.write(length, &capacity.to_ne_bytes())?;
        self.write_with_length(process, &family.encode(from), address, length)
    }

    /// Registers an accepted connection, and writes the peer's simulated address to the tracee.
    pub(super) fn on_accepted(
        &mut self,
        thread: ThreadId,
        listener: Cookie,
        [address, length]: [u64; 2],
        result: i64,
    ) -> io::Result<()> {
        let process = self.threads[thread].process;
        let fd = result as i32;
        let Some(socket) = self.processes[process].descriptor(fd)? else { return Ok(()) };
        set_socket_send_buffer_size(&socket, SEND_BUFFER_BYTES).ok();
        let place = SocketLocation { process, fd, cookie: socket_cookie(&socket)? };
        let Some((family, peer)) = self.network.accept(listener, place) else { return Ok(()) };
        self.write_with_length(process, &family.encode(peer), address, length)
    }

    fn duplicate_socket(&self, process: ProcessId, fd: i32) -> Option<OwnedFd> {
        self.processes[process].descriptor(fd).ok().flatten()
    }

    /// Records that a process is listening on a real (not simulated) socket.
    pub(super) fn on_listening(&mut self, thread: ThreadId, fd: i32) {
        let Thread { process, node, .. } = self.threads[thread];
        let Some(socket) = self.duplicate_socket(process, fd) else { return };
        if let Ok(address) = getsockname(&socket) {
            self.nondeterminism.listens(&self.names[node], address);
        }
    }

    /// Records a source of nondeterminism if a real (not simulated) socket has connected to a peer outside its node.
    pub(super) fn on_connected(&mut self, thread: ThreadId, fd: i32) {
        let Thread { process, node, .. } = self.threads[thread];
        let Some(socket) = self.duplicate_socket(process, fd) else { return };
        let peer: Option<SocketAddrAny> = getpeername(&socket).ok().flatten();
        if !peer.is_some_and(|peer| self.nondeterminism.connects_to_itself(&self.names[node], &peer)) {
            let what = "connected to a process that runs outside virtual time (connect); run it in real time";
            self.nondeterminism.record_external(&self.names[node], what);
        }
    }
}
