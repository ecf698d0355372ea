//! Calls on sockets. Those of the internet protocol belong to the network of the run; others, whoever is at their other
//! end, do not live in virtual time, unless that is the same node.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::fs::{OFlags, fcntl_getfl};
use rustix::io::Errno;
use rustix::net::sockopt::{
    Timeout, set_socket_send_buffer_size, socket_cookie, socket_error, socket_timeout, socket_type,
};
use rustix::net::{SocketAddrAny, getpeername, getsockname};

use super::process::{
    ArgumentChange, AtExit, Decision, Memory, OnTimeout, Parked, Process, ProcessId, Resume, State, Thread, ThreadId,
    Waiting, find_descriptor,
};
use super::registers::Call;
use super::{NodeState, Tracer};
use crate::kernel::descriptors::News;
use crate::network::{ConnectionId, Cookie, Family, LONGEST, Place, ROOM, Socket, sender};

/// The part of a socket's type beside its flags.
const KIND: i32 = 15;
/// `TCP_ESTABLISHED`, the first byte of `struct tcp_info`.
const ESTABLISHED: u8 = 1;

/// The options of all sockets that do nothing for a Unix socket.
const REMEMBERED: [i32; 2] = [libc::SO_REUSEPORT, libc::SO_LINGER];
/// The level of options for encryption by the kernel.
const SOL_TLS: i32 = 282;
/// The size of `struct mmsghdr`, and how many of them a call may send.
const MESSAGE: u64 = 64;
const MAX_MESSAGES: u64 = 1024;
/// The maximum of bytes in a datagram.
const LONGEST_DATAGRAM: usize = 65_507;

/// A message that a program sends: where its address and the parts of its data are, and how long.
struct Message {
    address: (u64, u64),
    parts: Vec<(u64, u64)>,
}

/// Reads a `msghdr`.
fn read_message(memory: &Memory, at: u64) -> io::Result<Message> {
    let (parts, count) = (memory.read_u64(at + 16)?, memory.read_u64(at + 24)?);
    let part = |index: u64| Ok((memory.read_u64(parts + index * 16)?, memory.read_u64(parts + index * 16 + 8)?));
    let parts = (0..count.min(MAX_MESSAGES)).map(part).collect::<io::Result<_>>()?;
    Ok(Message { address: (memory.read_u64(at)?, memory.read_u32(at + 8)?.into()), parts })
}

/// The result of a call that has failed like this.
fn failed(error: Errno) -> Decision {
    Decision::Return(-i64::from(error.raw_os_error()))
}

/// What a call returns that has no other result.
fn outcome(done: Result<(), Errno>) -> Decision {
    done.map_or_else(failed, |()| Decision::Return(0))
}

/// The socket of a program, which may have passed it on since it was last seen.
fn find(processes: &[Process], nodes: &[NodeState], place: &Place) -> Option<OwnedFd> {
    let of_node = &nodes[processes[place.process].node].processes;
    let is_it = |descriptor: &OwnedFd| socket_cookie(descriptor) == Ok(place.cookie);
    find_descriptor(processes, of_node, (place.process, place.number), is_it).map(|(_, _, descriptor)| descriptor)
}

impl Tracer {
    /// Moves on what programs send each other; returns whether any of them may go on.
    pub(super) fn exchange(&mut self) -> io::Result<bool> {
        if self.network.is_silent() {
            return Ok(false);
        }
        let (processes, nodes) = (&self.processes, &self.nodes);
        let done = self.network.exchange(self.now, &|place| find(processes, nodes, place))?;
        for node in done.nodes {
            self.nodes[node].news.add(News::Activity);
        }
        for (node, connection, result) in done.answered {
            let waits = |thread: &ThreadId| {
                matches!(&self.threads[*thread].state,
                    State::Parked(Parked { waiting: Waiting::Connection(other), .. }) if *other == connection)
            };
            if let Some(thread) = self.threads_of(node).into_iter().find(waits) {
                self.make_ready(thread, Resume::Return(result));
            }
        }
        Ok(done.any)
    }

    /// A call of `connect` returns before the answer. The connection goes on, and the program can wait for it.
    pub(super) fn stop_waiting_for(&mut self, connection: ConnectionId) {
        let (processes, nodes) = (&self.processes, &self.nodes);
        self.network.go_on_connecting(connection, &|place| find(processes, nodes, place));
    }

    /// Moves on what a program has just written to its own node, before another call asks for it. Not while a thread
    /// sleeps in the kernel until there is room for what it writes: it would run beside the present one.
    pub(super) fn exchange_at_once(&mut self) -> io::Result<()> {
        if self.untracked.is_empty() { self.exchange().map(drop) } else { Ok(()) }
    }

    /// Calls that open, name or connect sockets.
    pub(super) fn socket_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        if call.number == libc::SYS_socket {
            return self.open_socket(thread, call);
        }
        let process = self.threads[thread].process;
        let [number, second, third, ..] = call.arguments;
        let number = number as i32;
        let Some(socket) = self.processes[process].descriptor(number)? else { return Ok(Decision::Pass) };
        let Some((cookie, family, is_datagram)) = self.simulated(&socket) else {
            return Ok(match call.number {
                libc::SYS_connect => Decision::PassUntilExit(AtExit::Connected { socket: number }, None),
                libc::SYS_listen => Decision::PassUntilExit(AtExit::Listening { socket: number }, None),
                _ => Decision::Pass,
            });
        };
        match call.number {
            libc::SYS_sendto | libc::SYS_sendmsg | libc::SYS_sendmmsg => {
                self.send_call(thread, call, &socket, (cookie, family, is_datagram))
            }
            libc::SYS_connect if is_datagram => {
                let to = self.passed(process, second, third)?;
                let is_none = to.starts_with(&(libc::AF_UNSPEC as u16).to_ne_bytes());
                let to = if is_none { Ok(None) } else { family.decode(&to).map(Some) };
                let done = to.and_then(|to| self.network.connect_datagrams(cookie, &socket, to));
                Ok(outcome(done))
            }
            libc::SYS_listen if is_datagram => Ok(failed(Errno::OPNOTSUPP)),
            libc::SYS_connect => self.connect_call(thread, call, &socket, family, Place { process, number, cookie }),
            libc::SYS_listen => Ok(outcome(self.network.listen(cookie, &socket, second as i32))),
            libc::SYS_shutdown => {
                if let Some(state) = self.network.socket(cookie) {
                    state.has_shut_down |= second as i32 != libc::SHUT_RD;
                }
                Ok(Decision::Pass)
            }
            libc::SYS_bind => {
                let address = family.decode(&self.passed(process, second, third)?);
                Ok(outcome(address.and_then(|address| self.network.bind(cookie, &socket, address))))
            }
            libc::SYS_getsockname | libc::SYS_getpeername => {
                let address = if call.number == libc::SYS_getsockname {
                    self.network.own_address(cookie).ok_or(Errno::BADF)
                } else {
                    self.network.other_address(cookie)
                };
                match address {
                    Ok((family, address)) => {
                        self.tell(process, &family.encode(address), second, third)?;
                        Ok(Decision::Return(0))
                    }
                    Err(error) => Ok(failed(error)),
                }
            }
            _ => self.option_call(thread, call, &socket, cookie),
        }
    }

    /// The number of a socket that belongs to the network of the run, its family, and whether it is for datagrams.
    pub(super) fn simulated(&self, socket: &OwnedFd) -> Option<(Cookie, Family, bool)> {
        let cookie = socket_cookie(socket).ok()?;
        let (family, is_datagram) = self.network.kind(cookie)?;
        Some((cookie, family, is_datagram))
    }

    /// `socket`: one of TCP or UDP becomes a Unix socket.
    fn open_socket(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [domain, kind, protocol, ..] = call.arguments.map(|argument| argument as i32);
        let Some(family) = Family::of(domain) else { return Ok(Decision::Pass) };
        match (kind & KIND, protocol) {
            (libc::SOCK_STREAM, 0 | libc::IPPROTO_TCP) | (libc::SOCK_DGRAM, 0 | libc::IPPROTO_UDP) => {}
            (libc::SOCK_RAW, _) => return Ok(failed(Errno::PERM)),
            _ => return Ok(failed(Errno::PROTONOSUPPORT)),
        }
        let local = u64::from(libc::AF_UNIX.unsigned_abs());
        call.replace(self.threads[thread].tid, libc::SYS_socket, [local, call.arguments[1], 0, 0, 0, 0])?;
        self.threads[thread].replaced = Some(*call);
        Ok(Decision::PassUntilExit(AtExit::Opened(family), None))
    }

    /// A socket has been opened in place of one of this family, or that failed.
    pub(super) fn on_opened(&mut self, thread: ThreadId, family: Family, result: i64) -> io::Result<()> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        if result >= 0
            && let Some(socket) = self.processes[process].descriptor(result as i32)?
        {
            self.network.add(socket_cookie(&socket)?, Socket::new(node, family, socket_type(&socket)?));
        }
        self.threads[thread].replaced.take().map_or(Ok(()), |call| call.skip(tid, result))
    }

    fn connect_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &OwnedFd,
        family: Family,
        place: Place,
    ) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let to = match family.decode(&self.passed(process, call.arguments[1], call.arguments[2])?) {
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
                let what = "wanted more connections than there are descriptors for (ulimit -n)";
                self.deviations.refused(&self.names[node], what);
                Ok(failed(Errno::MFILE))
            }
            Err(error) => Ok(failed(error)),
        }
    }

    fn on_unreachable(&mut self, node: usize, to: SocketAddr) {
        let what = format!("wanted to reach {to}, and only nodes of the test can be reached");
        self.deviations.refused(&self.names[node], &what);
    }

    /// `getsockopt` and `setsockopt`: the kernel has the options of all sockets, and those of TCP are only remembered.
    fn option_call(&mut self, thread: ThreadId, call: &Call, socket: &OwnedFd, cookie: Cookie) -> io::Result<Decision> {
        let process = self.threads[thread].process;
        let [_, level, name, address, length, _] = call.arguments;
        let which = (level as i32, name as i32);
        if which == (libc::IPPROTO_TCP, libc::TCP_ULP) || matches!(which.0, libc::IPPROTO_UDP | SOL_TLS) {
            // Who is told that the system would split or encrypt what it writes relies on that.
            return Ok(failed(Errno::NOPROTOOPT));
        }
        let Some(state) = self.network.socket(cookie) else { return Ok(Decision::Pass) };
        if call.number == libc::SYS_setsockopt {
            if which.0 == libc::SOL_SOCKET && !REMEMBERED.contains(&which.1) {
                return Ok(Decision::Pass);
            }
            let value = self.passed(process, address, length)?;
            if let Some(state) = self.network.socket(cookie) {
                state.set_option(which, value);
            }
            return Ok(Decision::Return(0));
        }
        let value = match which {
            (libc::SOL_SOCKET, libc::SO_ERROR) => match state.take_error() {
                Some(error) => {
                    // The kernel has another one.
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
            (libc::SOL_SOCKET, name) if !REMEMBERED.contains(&name) => return Ok(Decision::Pass),
            (libc::IPPROTO_TCP, libc::TCP_INFO) => [&[ESTABLISHED][..], &[0; 103]].concat(),
            (libc::SOL_SOCKET, libc::SO_LINGER) if state.option(which).is_none() => return Ok(Decision::Pass),
            _ => state.option(which).map_or_else(|| vec![0; 4], <[u8]>::to_vec),
        };
        // Unlike that of an address, the length is that of what was written.
        let room = if length == 0 { 0 } else { self.processes[process].memory.read_u32(length)? };
        let told = value.len().min(usize::try_from(room).unwrap_or_default());
        self.tell(process, &value[..told], address, length)?;
        Ok(Decision::Return(0))
    }

    /// The address or the option that a program passes.
    fn passed(&self, process: ProcessId, address: u64, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(LONGEST).min(LONGEST)];
        self.processes[process].memory.read_into(address, &mut bytes)?;
        Ok(bytes)
    }

    /// Writes what a program asked for to an address, as much as there is room for, and its length to another one.
    fn tell(&self, process: ProcessId, value: &[u8], address: u64, length: u64) -> io::Result<()> {
        if address == 0 || length == 0 {
            return Ok(());
        }
        let memory = &self.processes[process].memory;
        let room = usize::try_from(memory.read_u32(length)?).unwrap_or_default();
        memory.write(address, &value[..room.min(value.len())])?;
        memory.write(length, &u32::try_from(value.len()).unwrap_or_default().to_ne_bytes())
    }

    /// The socket at which a call accepts a connection, if that belongs to the network of the run.
    pub(super) fn accepts_at(&self, thread: ThreadId, call: &Call) -> Option<Cookie> {
        let process = self.threads[thread].process;
        let socket = self.processes[process].descriptor(call.arguments[0] as i32).ok().flatten()?;
        Some(self.simulated(&socket)?.0)
    }

    /// `sendto`, `sendmsg` and `sendmmsg`: datagrams with an address.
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
            // The kernel ignores the address of a connected socket, but not if that is a Unix socket.
            let is_named = call.number == libc::SYS_sendto;
            return Ok(if is_named { Decision::PassUntilExit(AtExit::Nothing, Some((4, 0))) } else { Decision::Pass });
        }
        let memory = &self.processes[process].memory;
        let messages = match call.number {
            libc::SYS_sendto => vec![Message { address: (address, length), parts: vec![(second, third)] }],
            libc::SYS_sendmsg => vec![read_message(memory, second)?],
            _ => {
                let message = |index: u64| read_message(memory, second + index * MESSAGE);
                (0..third.min(MAX_MESSAGES)).map(message).collect::<io::Result<_>>()?
            }
        };
        // Without an address, they go where the socket is connected.
        if messages.iter().any(|message| message.address.0 == 0) {
            return Ok(Decision::Pass);
        }
        let (count, mut sent) = (messages.len(), 0);
        for (index, Message { address, parts }) in (0_u64..).zip(messages) {
            let mut bytes = Vec::new();
            for (start, length) in parts {
                let from = bytes.len();
                bytes.resize(from + usize::try_from(length).unwrap_or_default().min(LONGEST_DATAGRAM + 1), 0);
                self.processes[process].memory.read_into(start, &mut bytes[from..])?;
            }
            sent = bytes.len();
            let done = match family.decode(&self.passed(process, address.0, address.1)?) {
                _ if sent > LONGEST_DATAGRAM => Err(Errno::MSGSIZE),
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
                let length = u32::try_from(sent).unwrap_or_default().to_ne_bytes();
                self.processes[process].memory.write(second + index * MESSAGE + MESSAGE - 8, &length)?;
            }
        }
        let result = if call.number == libc::SYS_sendmmsg { count } else { sent };
        Ok(Decision::Return(i64::try_from(result).unwrap_or_default()))
    }

    /// What is to be done about the address of the sender that a call asks for, if it does.
    pub(super) fn tells_sender(&self, thread: ThreadId, call: &Call) -> Option<(AtExit, ArgumentChange)> {
        let process = self.threads[thread].process;
        let [number, second, _, _, address, length] = call.arguments;
        let memory = &self.processes[process].memory;
        let (address, length) = match call.number {
            libc::SYS_recvfrom => (address, length),
            _ => (memory.read_u64(second).ok()?, second + 8),
        };
        if address == 0 || length == 0 {
            return None;
        }
        let socket = self.processes[process].descriptor(number as i32).ok().flatten()?;
        let (_, family, is_datagram) = self.simulated(&socket)?;
        if is_datagram {
            return Some((AtExit::Received { family, address, length, room: memory.read_u32(length).ok()? }, None));
        }
        // A connection tells none, and the kernel would write the name of the other end here.
        memory.write(length, &[0; 4]).ok()?;
        (call.number == libc::SYS_recvfrom).then_some((AtExit::Nothing, Some((4, 0))))
    }

    /// A datagram has been read: tells from where it came.
    pub(super) fn on_received(
        &self,
        thread: ThreadId,
        family: Family,
        [address, length]: [u64; 2],
        room: u32,
    ) -> io::Result<()> {
        let process = self.threads[thread].process;
        let memory = &self.processes[process].memory;
        let name = self.passed(process, address, memory.read_u32(length)?.min(room).into())?;
        let Some(from) = sender(&name) else { return Ok(()) };
        memory.write(length, &room.to_ne_bytes())?;
        self.tell(process, &family.encode(from), address, length)
    }

    /// A connection has been accepted: tells from where.
    pub(super) fn on_accepted(
        &mut self,
        thread: ThreadId,
        listener: Cookie,
        [address, length]: [u64; 2],
        result: i64,
    ) -> io::Result<()> {
        let process = self.threads[thread].process;
        let number = result as i32;
        let Some(socket) = self.processes[process].descriptor(number)? else { return Ok(()) };
        set_socket_send_buffer_size(&socket, ROOM).ok();
        let place = Place { process, number, cookie: socket_cookie(&socket)? };
        let Some((family, peer)) = self.network.accept(listener, place) else { return Ok(()) };
        self.tell(process, &family.encode(peer), address, length)
    }

    fn other_socket(&self, process: ProcessId, number: i32) -> Option<OwnedFd> {
        self.processes[process].descriptor(number).ok().flatten()
    }

    /// A process listens with a Unix socket.
    pub(super) fn on_listening(&mut self, thread: ThreadId, number: i32) {
        let Thread { process, node, .. } = self.threads[thread];
        let Some(socket) = self.other_socket(process, number) else { return };
        if let Ok(address) = getsockname(&socket) {
            self.deviations.listens(&self.names[node], address);
        }
    }

    /// A Unix socket has been connected, or is about to be.
    pub(super) fn on_connected(&mut self, thread: ThreadId, number: i32) {
        let Thread { process, node, .. } = self.threads[thread];
        let Some(socket) = self.other_socket(process, number) else { return };
        let peer: Option<SocketAddrAny> = getpeername(&socket).ok().flatten();
        if !peer.is_some_and(|peer| self.deviations.meets_itself(&self.names[node], &peer)) {
            let what = "talks to somebody who does not live in virtual time (connect); run it in real time";
            self.deviations.reaches_beyond(&self.names[node], what);
        }
    }
}
