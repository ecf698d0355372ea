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

use super::messages::{fault, read_name, write_name};
use super::process::{
    AtExit, Decision, OnTimeout, Parked, Process, ProcessId, Resume, Thread, ThreadId, ThreadState, Waiting,
    find_descriptor,
};
use super::registers::Call;
use super::{NodeState, Tracer, system};
use crate::kernel::descriptors::WakeReason;
use crate::network::{
    ConnectionId, Family, MAX_OPTION_BYTES, SEND_TIMEOUT, Socket, SocketEntry, SocketId, SocketLocation, Underlying,
    is_left_to_kernel,
};

/// The mask that separates a socket's type from its flags.
const SOCKET_TYPE_MASK: i32 = 15;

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
        for (socket, connection, outcome) in done.completed_connects {
            let waits = |thread: &ThreadId| {
                matches!(&self.threads[*thread].state,
                    ThreadState::Parked(Parked { waiting: Waiting::Connection(other), .. }) if *other == connection)
            };
            let threads = self.network.node_of(socket).map(|node| self.threads_of(node)).unwrap_or_default();
            for thread in threads.into_iter().filter(waits).collect::<Vec<_>>() {
                self.network.on_connect_reported(socket);
                let result = outcome.map_or_else(|error| -i64::from(error.raw_os_error()), |()| 0);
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

    /// Handles the system calls that create, configure or connect sockets.
    pub(super) fn socket_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        if call.number == libc::SYS_socket {
            return self.open_socket(thread, call);
        }
        let fd = call.arguments[0] as i32;
        let Some(socket) = self.processes[self.threads[thread].process].descriptor(fd)? else {
            return Ok(Decision::Pass);
        };
        let Some(id) = self.locate(thread, call, &socket) else {
            return Ok(match call.number {
                libc::SYS_connect => Decision::PassUntilExit(AtExit::Connected { socket: fd }, None),
                libc::SYS_listen => Decision::PassUntilExit(AtExit::Listening { socket: fd }, None),
                libc::SYS_getsockopt => self.real_option_call(thread, call),
                _ => Decision::Pass,
            });
        };
        let state = self.network.socket(id);
        if matches!(call.number, libc::SYS_connect | libc::SYS_listen)
            && state.is_idle()
            && state.underlying != Underlying::Usable
        {
            return self.renew_socket(thread, call, &socket, id);
        }
        // On Linux, traffic within a machine has its effects by the time the call that causes it returns.
        let is_local = !self.network.leaves_node(id);
        if is_local {
            self.exchange_at_once()?;
        }
        let decision = self.simulate_call(thread, call, &socket, id).unwrap_or_else(Decision::failure);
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
        let memory = &self.processes[self.threads[thread].process].memory;
        let [_, second, third, value, length, _] = call.arguments;
        let (option, Socket { family, local, .. }) = ((second as i32, third as i32), self.network.socket(id));
        let (family, local) = (*family, *local);
        match call.number {
            libc::SYS_connect => return self.connect_call(thread, call, socket, id),
            libc::SYS_listen => self.network.listen(id, socket, second as i32)?,
            libc::SYS_shutdown => self.network.shutdown(id, socket, second as i32, self.now)?,
            libc::SYS_bind => self.network.bind(id, socket, family.decode(&read_name(memory, second, third)?)?)?,
            libc::SYS_getsockname => write_name(memory, &family.encode(local), second, third)?,
            libc::SYS_getpeername => {
                write_name(memory, &family.encode(self.network.peer(id).ok_or(Errno::NOTCONN)?), second, third)?;
            }
            libc::SYS_ioctl => {
                let is_input = second as u32 == libc::FIONREAD as u32;
                let count =
                    if is_input { self.network.unread_bytes(id, socket) } else { self.network.undelivered_bytes(id) };
                memory.write(third, &(count? as u32).to_ne_bytes()).map_err(fault)?;
            }
            libc::SYS_setsockopt if is_left_to_kernel(option) => return Ok(Decision::Pass),
            libc::SYS_setsockopt => {
                let length = usize::try_from(length as i32).map_err(|_| Errno::INVAL)?;
                let mut bytes = vec![0; length.min(MAX_OPTION_BYTES)];
                memory.read_into(value, &mut bytes).map_err(fault)?;
                self.network.set_option(id, socket, option, &bytes, self.now)?;
            }
            _ => {
                let capacity = memory.read_u32(length).map_err(fault)? as usize;
                let Some(bytes) = self.network.option(id, socket, option)? else { return Ok(Decision::Pass) };
                // For an option, the kernel reports the truncated length. For an address, it reports the full length.
                write_name(memory, &bytes[..bytes.len().min(capacity)], value, length)?;
            }
        }
        Ok(Decision::Return(0))
    }

    /// Returns the simulated socket for which a file descriptor stands, if any.
    pub(super) fn simulated(&self, socket: &OwnedFd) -> Option<SocketId> {
        self.network.by_cookie(socket_cookie(socket).ok()?)
    }

    /// Like [`Tracer::simulated`], for the first argument of a call. Also records where the program holds the socket.
    pub(super) fn locate(&mut self, thread: ThreadId, call: &Call, socket: &OwnedFd) -> Option<SocketId> {
        let id = self.simulated(socket)?;
        let (process, fd) = (self.threads[thread].process, call.arguments[0] as i32);
        self.network.place(id, SocketLocation { process, fd, cookie: self.network.cookie(id) });
        Some(id)
    }

    /// Returns the simulated sockets that a node's processes have open, in order of creation.
    pub(super) fn socket_table(&self, node: usize) -> Vec<SocketEntry> {
        let mut table = BTreeMap::new();
        for process in self.nodes[node].processes.iter().map(|process| &self.processes[*process]) {
            let files = std::fs::read_dir(format!("/proc/{}/fd", process.pid)).into_iter().flatten();
            for fd in files.filter_map(|file| file.ok()?.file_name().to_str()?.parse().ok()) {
                if let Ok(Some(socket)) = process.descriptor(fd)
                    && let Some(id) = self.simulated(&socket)
                    && let Ok(found) = fstat(&socket)
                {
                    table.insert(id, self.network.entry(id, found.st_ino));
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
    fn opened(&self, thread: ThreadId, fd: i32) -> Option<(OwnedFd, SocketLocation)> {
        let process = self.threads[thread].process;
        let socket = self.duplicate_socket(process, fd)?;
        let cookie = socket_cookie(&socket).ok()?;
        Some((socket, SocketLocation { process, fd, cookie }))
    }

    /// Registers the Unix socket that was opened in place of an IP socket, and restores the caller's registers.
    pub(super) fn on_opened(&mut self, thread: ThreadId, family: Family, result: i64) -> io::Result<()> {
        let Thread { tid, node, .. } = self.threads[thread];
        if let Some((socket, location)) = self.opened(thread, result as i32) {
            let id = self.network.insert(Socket::new(node, family, socket_type(&socket)? == SocketType::DGRAM));
            self.network.place(id, location);
        }
        self.threads[thread].replaced.take().expect("`substitute` saved the original call").skip(tid, result)
    }

    /// Takes the next step in replacing a spent Unix socket: the thread opens a new one, moves it into place, and
    /// closes the spare file descriptor. It repeats its own call after each step.
    fn renew_socket(&mut self, thread: ThreadId, call: &Call, socket: &OwnedFd, id: SocketId) -> io::Result<Decision> {
        let (fd, pid) = (call.arguments[0] as i32, self.processes[self.threads[thread].process].pid);
        let (number, arguments) = match self.network.socket(id).underlying {
            Underlying::Usable | Underlying::Spent => {
                let flags = (fcntl_getfl(socket)? & OFlags::NONBLOCK).bits().cast_signed() | libc::SOCK_CLOEXEC;
                (libc::SYS_socket, [libc::AF_UNIX, libc::SOCK_STREAM | flags, 0])
            }
            Underlying::Opened(spare) => {
                let info = std::fs::read_to_string(format!("/proc/{pid}/fdinfo/{fd}")).unwrap_or_default();
                let flags = info.lines().find_map(|line| i32::from_str_radix(line.strip_prefix("flags:\t")?, 8).ok());
                (libc::SYS_dup3, [spare, fd, flags.unwrap_or(0) & libc::O_CLOEXEC])
            }
            Underlying::Replaced(spare) => (libc::SYS_close, [spare, 0, 0]),
        };
        self.substitute(thread, call, number, arguments, AtExit::Renewing(id))
    }

    /// Records the result of a step of [`Tracer::renew_socket`], and makes the thread repeat its own call.
    pub(super) fn on_renewing(&mut self, thread: ThreadId, id: SocketId, result: i64) -> io::Result<()> {
        let tid = self.threads[thread].tid;
        let call = self.threads[thread].replaced.take().expect("`substitute` saved the original call");
        if result < 0 {
            return call.skip(tid, result);
        }
        let underlying = &mut self.network.socket_mut(id).underlying;
        match *underlying {
            Underlying::Usable | Underlying::Spent => *underlying = Underlying::Opened(result as i32),
            Underlying::Opened(spare) => {
                if let Some((socket, location)) = self.opened(thread, result as i32) {
                    self.network.renew(id, &socket, location, spare);
                }
            }
            Underlying::Replaced(_) => *underlying = Underlying::Usable,
        }
        call.restart(tid)
    }

    fn connect_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &OwnedFd,
        id: SocketId,
    ) -> Result<Decision, Errno> {
        let Thread { process, node, .. } = self.threads[thread];
        let name = read_name(&self.processes[process].memory, call.arguments[1], call.arguments[2])?;
        let disconnects = Family::number_in(&name).ok_or(Errno::INVAL)? == libc::AF_UNSPEC;
        let Socket { family, is_datagram, ref options, .. } = *self.network.socket(id);
        let timeout = options.timeout(SEND_TIMEOUT);
        if is_datagram && disconnects {
            self.network.associate(id, None)?;
        } else if is_datagram {
            self.network.open_mailbox(id, socket)?;
            if Family::number_in(&name) == Some(libc::AF_INET) && self.network.socket(id).is_v6_only() {
                return Err(Errno::AFNOSUPPORT);
            }
            self.network.associate(id, Some(family.decode_for_udp(&name)?))?;
        } else if disconnects {
            self.network.disconnect(id, socket, self.now);
        } else {
            let (to, blocks) = (family.decode(&name), !fcntl_getfl(socket)?.contains(OFlags::NONBLOCK));
            let started = self.network.connect(id, socket, to, blocks, self.now);
            match (started, to) {
                (Err(Errno::NETUNREACH), Ok(to)) => self.on_unreachable(node, to),
                (Err(Errno::MFILE), _) => {
                    let what = "opened more connections than the file descriptor limit allows (ulimit -n)";
                    self.nondeterminism.refused(&self.names[node], what);
                }
                _ => {}
            }
            if let Some(connection) = started? {
                self.reset_backoff(thread);
                let due = timeout.map(|timeout| self.node_time(node) + timeout);
                let on_timeout = OnTimeout::Return(-i64::from(libc::EINPROGRESS));
                return Ok(Decision::Park(Waiting::Connection(connection), due, on_timeout, None));
            }
        }
        Ok(Decision::Return(0))
    }

    /// Notes that a node tried to reach a host outside the test.
    pub(super) fn on_unreachable(&mut self, node: usize, to: SocketAddr) {
        if !self.network.has_host(to.ip()) {
            let what = format!("tried to reach {to}, but only the test's nodes are reachable");
            self.nondeterminism.refused(&self.names[node], &what);
        }
    }

    /// Returns the socket passed to `accept`, if it is simulated.
    pub(super) fn simulated_listener(&self, thread: ThreadId, call: &Call) -> Option<SocketId> {
        self.simulated(&self.duplicate_socket(self.threads[thread].process, call.arguments[0] as i32)?)
    }

    /// Registers an accepted connection, and writes the peer's simulated address to the tracee.
    pub(super) fn on_accepted(&mut self, thread: ThreadId, listener: SocketId, [address, length]: [u64; 2], fd: i64) {
        if let Some((socket, location)) = self.opened(thread, fd as i32)
            && let Some(peer) = self.network.accept(listener, &socket, location)
            && address != 0
        {
            write_name(&self.processes[location.process].memory, &peer, address, length).ok();
        }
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

    /// Records a source of nondeterminism if a real (not simulated) socket has accepted a connection from a process
    /// that does not belong to the test.
    pub(super) fn on_accepted_real(&mut self, thread: ThreadId, fd: i32) {
        let Thread { process, node, .. } = self.threads[thread];
        let Some(socket) = self.duplicate_socket(process, fd) else { return };
        let peer = system::peer_pid(&socket).ok();
        if !self.processes.iter().rev().any(|process| Some(process.pid) == peer) {
            let what = "accepted a connection from a process that runs outside virtual time (accept)";
            self.nondeterminism.record_external(&self.names[node], what);
        }
    }

    /// Records a source of nondeterminism if a real (not simulated) socket has connected to a peer outside its node.
    pub(super) fn on_connected(&mut self, thread: ThreadId, fd: i32) {
        let Thread { process, node, .. } = self.threads[thread];
        let Some(socket) = self.duplicate_socket(process, fd) else { return };
        let peer: Option<SocketAddrAny> = getpeername(&socket).ok().flatten();
        if !peer.is_some_and(|peer| self.nondeterminism.connects_to_itself(&self.names[node], &peer)) {
            let what = "connected to a process that runs outside virtual time (connect)";
            self.nondeterminism.record_external(&self.names[node], what);
        }
    }
}
