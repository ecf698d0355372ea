//! Handles socket system calls. TCP and UDP sockets belong to the simulated network. Other sockets are real, so their
//! peer runs outside virtual time unless it is on the same node.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::fs::{OFlags, fcntl_getfl, fstat};
use rustix::io::Errno;
use rustix::net::sockopt::{socket_cookie, socket_type};
use rustix::net::{SocketAddrAny, SocketType, getpeername, getsockname};

use crate::kernel::descriptors::WakeReason;
use crate::network::{
    ConnectionId, Family, MAX_OPTION_BYTES, Protocol, SEND_TIMEOUT, Socket, SocketEntry, SocketId, SocketLocation,
    Underlying, is_left_to_kernel,
};
use crate::ptrace::host::proc_text::read_proc_text;
use crate::ptrace::host::registers::Call;
use crate::ptrace::host::system;
use crate::ptrace::records::messages::{fault, read_name, write_name};
use crate::ptrace::records::process::{
    AtExit, Decision, OnTimeout, Parked, Process, ProcessId, Resume, Thread, ThreadId, ThreadState, Waiting,
    find_descriptor,
};
use crate::ptrace::{NodeState, Tracer};

/// The mask that separates a socket's type from its flags (`SOCK_TYPE_MASK` in the kernel).
const SOCKET_TYPE_MASK: i32 = 0xf;

/// Duplicates a program's socket, which may have moved to another file descriptor or process since it was last seen.
fn find_socket(processes: &[Process], nodes: &[NodeState], last_seen: &SocketLocation) -> Option<OwnedFd> {
    let node_processes = &nodes[processes[last_seen.process].node].processes;
    let is_match = |descriptor: &OwnedFd| socket_cookie(descriptor) == Ok(last_seen.cookie);
    let (_, _, socket) = find_descriptor(processes, node_processes, (last_seen.process, last_seen.fd), is_match)?;
    Some(socket)
}

/// Returns the `O_*` flags of a process's file descriptor, which `fdinfo` shows in octal.
fn descriptor_flags(process: &Process, fd: i32) -> Option<i32> {
    let info = read_proc_text(format!("/proc/{}/fdinfo/{fd}", process.pid)).ok()?;
    info.lines().find_map(|line| i32::from_str_radix(line.strip_prefix("flags:\t")?, 8).ok())
}

impl Tracer {
    /// Moves data through the simulated network, and completes the `connect` calls whose handshake has finished.
    /// Returns whether anything happened.
    pub(crate) fn exchange(&mut self) -> io::Result<bool> {
        if self.network.is_idle() {
            return Ok(false);
        }
        let effects =
            self.network.exchange(self.now, &|location| find_socket(&self.processes, &self.nodes, location))?;
        for node in effects.nodes {
            self.nodes[node].wake_reason.add(WakeReason::Activity);
        }
        for (socket, connection, outcome) in effects.completed_connects {
            self.finish_connect_calls(socket, connection, outcome);
        }
        Ok(effects.has_progressed)
    }

    /// Makes the threads that wait for a handshake return its outcome.
    fn finish_connect_calls(&mut self, socket: SocketId, connection: ConnectionId, outcome: Result<(), Errno>) {
        let Some(node) = self.network.node_of(socket) else { return };
        let result = match outcome {
            Ok(()) => 0,
            Err(error) => -i64::from(error.raw_os_error()),
        };
        for thread in self.threads_of(node) {
            let ThreadState::Parked(Parked { waiting, .. }) = &self.threads[thread].state else { continue };
            if matches!(waiting, Waiting::Connection(awaited) if *awaited == connection) {
                self.network.on_connect_reported(socket);
                self.make_ready(thread, Resume::Return(result));
            }
        }
    }

    /// Continues a handshake in the background when its `connect` call times out or is interrupted.
    pub(crate) fn stop_waiting_for(&mut self, connection: ConnectionId) {
        self.network.connect_in_background(connection, &|location| find_socket(&self.processes, &self.nodes, location));
    }

    /// Delivers the data that a program has just sent to its own node, before another call checks for it. This is
    /// skipped while a thread is blocked in an untrapped write, because that thread would wake up and run concurrently
    /// with the current one.
    pub(crate) fn exchange_at_once(&mut self) -> io::Result<()> {
        if self.untracked.is_empty() { self.exchange().map(drop) } else { Ok(()) }
    }

    /// Handles the system calls that create, configure or connect sockets.
    pub(crate) fn socket_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        if call.number == libc::SYS_socket {
            return self.open_socket(thread, call);
        }
        let fd = call.arguments[0] as i32;
        let Some(socket) = self.processes[self.threads[thread].process].descriptor(fd)? else {
            return Ok(Decision::Pass);
        };
        let simulated_id = self.record_socket_location(thread, call, &socket);
        let Some(id) = simulated_id else { return Ok(self.real_socket_call(thread, call, fd)) };

        // A TCP socket can listen or connect again, but the Unix socket that stands in for it cannot.
        let simulated = self.network.socket(id);
        let is_spent = simulated.is_idle() && simulated.underlying != Underlying::Usable;
        if is_spent && matches!(call.number, libc::SYS_connect | libc::SYS_listen) {
            return self.renew_socket(thread, call, &socket, id);
        }
        self.simulate_with_local_traffic(thread, call, &socket, id)
    }

    /// Handles a call on the real socket `fd`, which the kernel carries out.
    fn real_socket_call(&self, thread: ThreadId, call: &Call, fd: i32) -> Decision {
        match call.number {
            libc::SYS_connect => Decision::PassUntilExit(AtExit::Connected { socket: fd }, None),
            libc::SYS_listen => Decision::PassUntilExit(AtExit::Listening { socket: fd }, None),
            libc::SYS_getsockopt => self.real_option_call(thread, call),
            _ => Decision::Pass,
        }
    }

    /// Like [`Tracer::simulate_call`], but delivers local traffic before the call, and after a call that may send some.
    fn simulate_with_local_traffic(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &OwnedFd,
        id: SocketId,
    ) -> io::Result<Decision> {
        // On Linux, traffic within a machine has its effects by the time the call that causes it returns.
        let is_local = !self.network.leaves_node(id);
        if is_local {
            self.exchange_at_once()?;
        }
        let decision = self.simulate_call(thread, call, socket, id).unwrap_or_else(Decision::failure);
        let sends = matches!(call.number, libc::SYS_connect | libc::SYS_shutdown);
        if is_local && sends && matches!(decision, Decision::Return(_)) {
            self.exchange_at_once()?;
        }
        Ok(decision)
    }

    /// Carries out a call on a simulated socket, other than a send, a receive or an `accept`.
    fn simulate_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &OwnedFd,
        id: SocketId,
    ) -> Result<Decision, Errno> {
        match call.number {
            libc::SYS_connect => self.connect_call(thread, call, socket, id),
            libc::SYS_setsockopt => self.set_option_call(thread, call, socket, id),
            libc::SYS_getsockopt => self.get_option_call(thread, call, socket, id),
            _ => self.simulate_plain_call(thread, call, socket, id).map(|()| Decision::Return(0)),
        }
    }

    /// Carries out one of the calls on a simulated socket that never block and are never left to the kernel.
    fn simulate_plain_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &OwnedFd,
        id: SocketId,
    ) -> Result<(), Errno> {
        let memory = &self.processes[self.threads[thread].process].memory;
        let Socket { family, local, .. } = *self.network.socket(id);
        match (call.number, call.arguments) {
            (libc::SYS_listen, [_, backlog, ..]) => self.network.listen(id, socket, backlog as i32),
            (libc::SYS_shutdown, [_, how, ..]) => self.network.shutdown(id, socket, how as i32, self.now),
            (libc::SYS_bind, [_, address, length, ..]) => {
                let name = read_name(memory, address, length)?;
                self.network.bind(id, socket, family.decode(&name)?)
            }
            (libc::SYS_getsockname, [_, address, length, ..]) => {
                write_name(memory, &family.encode(local), address, length)
            }
            (libc::SYS_getpeername, [_, address, length, ..]) => {
                let peer = self.network.peer(id).ok_or(Errno::NOTCONN)?;
                write_name(memory, &family.encode(peer), address, length)
            }
            // The only other call is `ioctl`, with the request `FIONREAD` or `SIOCOUTQ`.
            (_, [_, request, result_address, ..]) => {
                let count = if request as u32 == libc::FIONREAD as u32 {
                    self.network.unread_bytes(id, socket)?
                } else {
                    self.network.undelivered_bytes(id)?
                };
                memory.write(result_address, &(count as u32).to_ne_bytes()).map_err(fault)
            }
        }
    }

    /// Carries out `setsockopt` on a simulated socket.
    fn set_option_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &OwnedFd,
        id: SocketId,
    ) -> Result<Decision, Errno> {
        let [_, level, name, value_address, length, _] = call.arguments;
        let option = (level as i32, name as i32);
        if is_left_to_kernel(option) {
            return Ok(Decision::Pass);
        }

        let length = usize::try_from(length as i32).map_err(|_| Errno::INVAL)?;
        let mut value = vec![0; length.min(MAX_OPTION_BYTES)];
        self.processes[self.threads[thread].process].memory.read_into(value_address, &mut value).map_err(fault)?;
        self.network.set_option(id, socket, option, &value, self.now)?;
        Ok(Decision::Return(0))
    }

    /// Carries out `getsockopt` on a simulated socket.
    fn get_option_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &OwnedFd,
        id: SocketId,
    ) -> Result<Decision, Errno> {
        let memory = &self.processes[self.threads[thread].process].memory;
        let [_, level, name, value_address, length_address, _] = call.arguments;
        let option = (level as i32, name as i32);
        let capacity = memory.read_u32(length_address).map_err(fault)? as usize;
        let Some(mut value) = self.network.option(id, socket, option)? else { return Ok(Decision::Pass) };

        // `write_name` reports the value's full length, but for an option the kernel reports the truncated one.
        value.truncate(capacity);
        write_name(memory, &value, value_address, length_address)?;
        Ok(Decision::Return(0))
    }

    /// Returns the simulated socket for which a file descriptor stands, if any.
    pub(crate) fn simulated_socket_id(&self, socket: &OwnedFd) -> Option<SocketId> {
        self.network.by_cookie(socket_cookie(socket).ok()?)
    }

    /// Like [`Tracer::simulated_socket_id`], for the first argument of a call. Also records where the program holds the
    /// socket.
    pub(crate) fn record_socket_location(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &OwnedFd,
    ) -> Option<SocketId> {
        let id = self.simulated_socket_id(socket)?;
        let process = self.threads[thread].process;
        let fd = call.arguments[0] as i32;
        self.network.place(id, SocketLocation { process, fd, cookie: self.network.cookie(id) });
        Some(id)
    }

    /// Returns the simulated sockets that a node's processes have open, in order of creation.
    pub(crate) fn socket_table(&self, node: usize) -> Vec<SocketEntry> {
        let mut table = BTreeMap::new();
        for process in self.nodes[node].processes.iter().map(|process| &self.processes[*process]) {
            for fd in process.open_descriptors() {
                if let Ok(Some(socket)) = process.descriptor(fd)
                    && let Some(id) = self.simulated_socket_id(&socket)
                    && let Ok(status) = fstat(&socket)
                {
                    table.insert(id, self.network.entry(id, status.st_ino));
                }
            }
        }
        table.into_values().collect()
    }

    /// Handles `socket` by opening a Unix socket in place of a TCP or UDP socket.
    fn open_socket(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [domain, kind, protocol, ..] = call.arguments.map(|argument| argument as i32);
        let Some(family) = Family::of(domain) else { return Ok(Decision::Pass) };
        match (kind & SOCKET_TYPE_MASK, protocol) {
            (libc::SOCK_STREAM, 0 | libc::IPPROTO_TCP) | (libc::SOCK_DGRAM, 0 | libc::IPPROTO_UDP) => {}
            (libc::SOCK_RAW, _) => return Ok(Decision::failure(Errno::PERM)),
            (libc::SOCK_STREAM | libc::SOCK_DGRAM, _) => return Ok(Decision::failure(Errno::PROTONOSUPPORT)),
            _ => return Ok(Decision::failure(Errno::SOCKTNOSUPPORT)),
        }
        self.substitute(thread, call, libc::SYS_socket, [libc::AF_UNIX, kind, 0], AtExit::Opened(family))
    }

    /// Makes a thread run another system call in place of `call`.
    ///
    /// Saves `call` in the thread's `replaced` field. The handler of `at_exit` must take it from there, and either
    /// finish or restart it.
    fn substitute(
        &mut self,
        thread: ThreadId,
        call: &Call,
        number: i64,
        arguments: [i32; 3],
        at_exit: AtExit,
    ) -> io::Result<Decision> {
        let [first, second, third] = arguments.map(|argument| argument.cast_unsigned().into());
        call.replace(self.threads[thread].tid, number, [first, second, third, 0, 0, 0])?;
        self.threads[thread].replaced = Some(*call);
        Ok(Decision::PassUntilExit(at_exit, None))
    }

    /// Duplicates the socket that a thread has just opened under the file descriptor `fd`.
    fn duplicate_new_socket(&self, thread: ThreadId, fd: i32) -> Option<(OwnedFd, SocketLocation)> {
        let process = self.threads[thread].process;
        let socket = self.duplicate_socket(process, fd)?;
        let cookie = socket_cookie(&socket).ok()?;
        Some((socket, SocketLocation { process, fd, cookie }))
    }

    /// Registers the Unix socket that was opened in place of an IP socket, and restores the caller's registers.
    pub(crate) fn on_opened(&mut self, thread: ThreadId, family: Family, result: i64) -> io::Result<()> {
        let Thread { tid, node, .. } = self.threads[thread];
        if let Some((socket, location)) = self.duplicate_new_socket(thread, result as i32) {
            let protocol = if socket_type(&socket)? == SocketType::DGRAM { Protocol::Udp } else { Protocol::Tcp };
            let id = self.network.insert(Socket::new(node, family, protocol));
            self.network.place(id, location);
        }
        let call = self.threads[thread].replaced.take().expect("`substitute` saved the original call");
        call.skip(tid, result)
    }

    /// Takes the next step in replacing a spent Unix socket: the thread opens a new one, moves it into place, and
    /// closes the spare file descriptor. It repeats its own call after each step.
    fn renew_socket(&mut self, thread: ThreadId, call: &Call, socket: &OwnedFd, id: SocketId) -> io::Result<Decision> {
        let fd = call.arguments[0] as i32;
        let process = &self.processes[self.threads[thread].process];
        // The new socket keeps the `O_NONBLOCK` and `O_CLOEXEC` flags of the old one.
        let (number, arguments) = match self.network.socket(id).underlying {
            Underlying::Usable | Underlying::Spent => {
                let flags = (fcntl_getfl(socket)? & OFlags::NONBLOCK).bits().cast_signed() | libc::SOCK_CLOEXEC;
                (libc::SYS_socket, [libc::AF_UNIX, libc::SOCK_STREAM | flags, 0])
            }
            Underlying::Opened(spare) => {
                let flags = descriptor_flags(process, fd).unwrap_or(0);
                (libc::SYS_dup3, [spare, fd, flags & libc::O_CLOEXEC])
            }
            Underlying::Replaced(spare) => (libc::SYS_close, [spare, 0, 0]),
        };
        self.substitute(thread, call, number, arguments, AtExit::Renewing(id))
    }

    /// Records the result of a step of [`Tracer::renew_socket`], and makes the thread repeat its own call.
    ///
    /// If the step has failed, the thread's own call returns that error instead.
    pub(crate) fn on_renewing(&mut self, thread: ThreadId, id: SocketId, result: i64) -> io::Result<()> {
        let tid = self.threads[thread].tid;
        let call = self.threads[thread].replaced.take().expect("`substitute` saved the original call");
        if result < 0 {
            return call.skip(tid, result);
        }
        let underlying = &mut self.network.socket_mut(id).underlying;
        match *underlying {
            // `socket` has returned a spare file descriptor for the new socket.
            Underlying::Usable | Underlying::Spent => *underlying = Underlying::Opened(result as i32),
            // `dup3` has put the new socket in place of the old one. `renew` sets the state to `Replaced`.
            Underlying::Opened(spare) => {
                if let Some((socket, location)) = self.duplicate_new_socket(thread, result as i32) {
                    self.network.renew(id, &socket, location, spare);
                }
            }
            // `close` has released the spare file descriptor.
            Underlying::Replaced(_) => *underlying = Underlying::Usable,
        }
        call.restart(tid)
    }

    /// Handles `connect` on a simulated socket. An address of the family `AF_UNSPEC` disconnects the socket.
    fn connect_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &OwnedFd,
        id: SocketId,
    ) -> Result<Decision, Errno> {
        let [_, address, length, ..] = call.arguments;
        let name = read_name(&self.processes[self.threads[thread].process].memory, address, length)?;
        let disconnects = Family::number_in(&name).ok_or(Errno::INVAL)? == libc::AF_UNSPEC;

        match self.network.socket(id).protocol() {
            Protocol::Udp if disconnects => self.network.associate(id, None)?,
            Protocol::Udp => self.connect_udp(socket, id, &name)?,
            Protocol::Tcp if disconnects => self.network.disconnect(id, socket, self.now),
            Protocol::Tcp => return self.connect_tcp(thread, socket, id, &name),
        }
        Ok(Decision::Return(0))
    }

    /// Connects a UDP socket to the `sockaddr` in `name`. The socket gets a port even if the address is invalid.
    fn connect_udp(&mut self, socket: &OwnedFd, id: SocketId, name: &[u8]) -> Result<(), Errno> {
        self.network.open_mailbox(id, socket)?;
        let simulated = self.network.socket(id);
        if Family::number_in(name) == Some(libc::AF_INET) && simulated.is_v6_only() {
            return Err(Errno::AFNOSUPPORT);
        }
        let peer = simulated.family.decode_for_udp(name)?;
        self.network.associate(id, Some(peer))
    }

    /// Connects a TCP socket to the `sockaddr` in `name`. A blocking call parks the thread during the handshake.
    fn connect_tcp(
        &mut self,
        thread: ThreadId,
        socket: &OwnedFd,
        id: SocketId,
        name: &[u8],
    ) -> Result<Decision, Errno> {
        let node = self.threads[thread].node;
        let simulated = self.network.socket(id);
        let timeout = simulated.options.timeout(SEND_TIMEOUT);
        // An invalid address is an error only if the call starts a new attempt.
        let peer = simulated.family.decode(name);
        let blocks = !fcntl_getfl(socket)?.contains(OFlags::NONBLOCK);
        let connection = match self.network.connect(id, socket, peer, blocks, self.now) {
            Ok(Some(pending)) => pending,
            Ok(None) => return Ok(Decision::Return(0)),
            Err(error) => {
                self.note_connect_failure(node, error, peer.ok());
                return Err(error);
            }
        };

        self.threads[thread].reset_backoff();
        let due = timeout.map(|timeout| self.node_time(node) + timeout);
        let on_timeout = OnTimeout::Return(-i64::from(libc::EINPROGRESS));
        Ok(Decision::Park { waiting: Waiting::Connection(connection), due, on_timeout, mask: None })
    }

    /// Tells the user about a failed `connect` if the simulation has caused the failure.
    fn note_connect_failure(&mut self, node: usize, error: Errno, peer: Option<SocketAddr>) {
        match (error, peer) {
            (Errno::NETUNREACH, Some(peer)) => self.on_unreachable(node, peer),
            (Errno::MFILE, _) => {
                let action = "opened more connections than the file descriptor limit allows (ulimit -n)";
                self.nondeterminism.record_refusal(&self.names[node], action);
            }
            _ => {}
        }
    }

    /// Notes that a node tried to reach a host outside the test.
    pub(super) fn on_unreachable(&mut self, node: usize, to: SocketAddr) {
        if !self.network.has_host(to.ip()) {
            let action = format!("tried to reach {to}, but only the test's nodes are reachable");
            self.nondeterminism.record_refusal(&self.names[node], &action);
        }
    }

    /// Returns the socket passed to `accept`, if it is simulated.
    pub(crate) fn simulated_listener(&self, thread: ThreadId, call: &Call) -> Option<SocketId> {
        self.simulated_socket_id(&self.duplicate_socket(self.threads[thread].process, call.arguments[0] as i32)?)
    }

    /// Registers an accepted connection, and writes the peer's simulated address to the tracee.
    ///
    /// `address` and `length` are the two output pointers of `accept`, and `fd` is its result. The call has already
    /// succeeded, so a failure to write the address is ignored.
    pub(crate) fn on_accepted(&mut self, thread: ThreadId, listener: SocketId, [address, length]: [u64; 2], fd: i64) {
        let Some((socket, location)) = self.duplicate_new_socket(thread, fd as i32) else { return };
        let peer = self.network.accept(listener, &socket, location);
        if let Some(peer) = peer
            && address != 0
        {
            write_name(&self.processes[location.process].memory, &peer, address, length).ok();
        }
    }

    fn duplicate_socket(&self, process: ProcessId, fd: i32) -> Option<OwnedFd> {
        self.processes[process].descriptor(fd).ok().flatten()
    }

    /// Records that a process is listening on a real (not simulated) socket.
    pub(crate) fn on_listening(&mut self, thread: ThreadId, fd: i32) {
        let Thread { process, node, .. } = self.threads[thread];
        let Some(socket) = self.duplicate_socket(process, fd) else { return };
        if let Ok(address) = getsockname(&socket) {
            self.nondeterminism.listens(&self.names[node], address);
        }
    }

    /// Records a source of nondeterminism if a real (not simulated) socket has accepted a connection from a process
    /// that does not belong to the test.
    pub(crate) fn on_accepted_real(&mut self, thread: ThreadId, fd: i32) {
        let Thread { process, node, .. } = self.threads[thread];
        let Some(socket) = self.duplicate_socket(process, fd) else { return };
        let peer_pid = system::peer_pid(&socket).ok();
        let is_peer_traced = self.processes.iter().rev().any(|traced| Some(traced.pid) == peer_pid);
        if !is_peer_traced {
            let action = "accepted a connection from a process that runs outside virtual time (accept)";
            self.nondeterminism.record_external(&self.names[node], action);
        }
    }

    /// Records a source of nondeterminism if a real (not simulated) socket has connected to a peer outside its node.
    pub(crate) fn on_connected(&mut self, thread: ThreadId, fd: i32) {
        let Thread { process, node, .. } = self.threads[thread];
        let Some(socket) = self.duplicate_socket(process, fd) else { return };
        let peer: Option<SocketAddrAny> = getpeername(&socket).ok().flatten();
        let is_within_node = peer.is_some_and(|peer| self.nondeterminism.connects_to_itself(&self.names[node], &peer));
        if !is_within_node {
            let action = "connected to a process that runs outside virtual time (connect)";
            self.nondeterminism.record_external(&self.names[node], action);
        }
    }
}
