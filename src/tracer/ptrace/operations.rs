//! Carries out sends and receives on simulated sockets, and blocking writes to pipes and Unix sockets.
//!
//! The kernel never runs these calls, so they cannot block in real time. A call that has to wait is parked with its
//! progress, and is continued whenever its node is rechecked.

use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{FileType, OFlags, fcntl_getfl, fcntl_setfl, fstat};
use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, socket_domain, socket_error, socket_timeout, socket_type};
use rustix::net::{AddressFamily, SendFlags, SocketType};

use super::Tracer;
use super::messages::{Channel, Operation};
use super::process::{Decision, OnTimeout, Parked, Resume, Thread, ThreadId, ThreadState, Waiting};
use super::registers::Call;
use super::waits;
use crate::kernel::polling::FREE_POLLS;
use crate::network::{Family, LOW_WATER_MARK, RECEIVE_TIMEOUT, SEND_TIMEOUT, SocketId};
use gossip_gloomers_runtime::time::Duration;

/// The maximum number of bytes offered to a pipe or a Unix socket at once, which is more than their usual buffers hold.
const MAX_LOCAL_WRITE: usize = 256 << 10;
/// The maximum length of a datagram, including headers. The network enforces the exact limits of payloads.
const MAX_DATAGRAM_BYTES: usize = 65_535;

impl Tracer {
    /// Handles `write`, `sendmsg` and related calls.
    pub(super) fn send_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        if self.processes[process].known_output(call.arguments[0] as i32).is_some() {
            return Ok(Decision::Pass);
        }
        let Some(file) = self.processes[process].descriptor(call.arguments[0] as i32)? else {
            return Ok(Decision::Pass);
        };
        let found = fstat(&file)?;
        let kind = FileType::from_raw_mode(found.st_mode);
        let is_write = matches!(call.number, libc::SYS_write | libc::SYS_writev);
        let channel = if kind == FileType::Socket {
            if let Some(id) = self.locate(thread, call, &file) {
                return self.socket_operation(thread, call, file, id);
            }
            (socket_domain(&file) == Ok(AddressFamily::UNIX)).then_some(Channel::UnixSocket)
        } else if kind == FileType::Fifo && is_write {
            // The caller drains a node's output before time advances.
            (!self.nodes[node].outputs.contains(&(found.st_dev, found.st_ino))).then_some(Channel::Pipe)
        } else if is_write {
            let open = self.examine_file(thread, call.arguments[0], file.into())?;
            return open.map_or(Ok(Decision::Pass), |open| self.write_to(thread, call, &open));
        } else {
            None
        };
        let memory = &self.processes[process].memory;
        let operation = channel.and_then(|channel| Operation::of(call, memory, file, channel).ok());
        let Some(operation) = operation.filter(may_block) else { return Ok(Decision::Pass) };
        let timeout = socket_timeout(&operation.file, Timeout::Send).ok().flatten();
        self.begin(thread, operation, timeout)
    }

    /// Handles a call that sends or receives on a simulated socket.
    pub(super) fn socket_operation(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: OwnedFd,
        id: SocketId,
    ) -> io::Result<Decision> {
        let memory = &self.processes[self.threads[thread].process].memory;
        let mut operation = match Operation::of(call, memory, socket, Channel::Simulated(self.network.cookie(id))) {
            Ok(operation) => operation,
            Err(error) => return Ok(Decision::failure(error)),
        };
        // These calls return before they reach the socket if they have nothing to transfer.
        let skips_empty = matches!(call.number, libc::SYS_read | libc::SYS_readv | libc::SYS_writev);
        if operation.messages.is_empty() || skips_empty && operation.message().length() == 0 {
            return Ok(Decision::Return(0));
        }
        if call.number == libc::SYS_recvmmsg {
            let Ok(deadline) = self.read_relative_time(thread, call.arguments[4]) else {
                return Ok(Decision::failure(Errno::INVAL));
            };
            operation.batch_deadline = deadline;
        }
        // Data for another node leaves later, in one segment with whatever else the program writes at this instant.
        let (sends, is_local) = (operation.sends, !self.network.leaves_node(id));
        if !sends || is_local {
            self.exchange_at_once()?;
        }
        let state = self.network.socket_mut(id);
        if call.number == libc::SYS_recvmmsg
            && !operation.has(libc::MSG_ERRQUEUE)
            && let Some(error) = state.take_error(&operation.file)
        {
            return Ok(Decision::failure(error));
        }
        let timeout = state.options.timeout(if sends { SEND_TIMEOUT } else { RECEIVE_TIMEOUT });
        let decision = self.begin(thread, operation, timeout)?;
        if sends && is_local {
            self.exchange_at_once()?;
        }
        Ok(decision)
    }

    /// Starts an operation, and parks its thread if it has to wait.
    fn begin(&mut self, thread: ThreadId, mut operation: Operation, timeout: Option<Duration>) -> io::Result<Decision> {
        if timeout == Some(Duration::ZERO) || operation.has(libc::MSG_ERRQUEUE) && !operation.sends {
            operation.flags |= libc::MSG_DONTWAIT;
        }
        if let Some(result) = self.advance(thread, &mut operation)? {
            if !operation.sends {
                self.reset_backoff(thread);
            }
            return Ok(Decision::Return(result));
        }
        let mut result = operation.result(Errno::AGAIN);
        let due = if operation.has(libc::MSG_DONTWAIT) {
            let Some(backoff) = self.threads[thread].polling.on_empty_poll(FREE_POLLS) else {
                return Ok(Decision::Return(result));
            };
            Some(backoff)
        } else {
            self.reset_backoff(thread);
            // On Linux, a TCP receive of no bytes succeeds when it times out.
            let is_empty = operation.message().length() == 0 && !operation.is_batch && !operation.sends;
            if is_empty && socket_type(&operation.file) == Ok(SocketType::STREAM) {
                result = 0;
            }
            timeout
        };
        let due = due.map(|wait| self.node_time(self.threads[thread].node) + wait);
        Ok(Decision::Park(Waiting::Operation(Box::new(operation)), due, OnTimeout::Return(result), None))
    }

    /// Continues the operation in which a thread is parked, if any. Returns whether it made progress.
    pub(super) fn continue_operation(&mut self, thread: ThreadId) -> io::Result<bool> {
        let ThreadState::Parked(Parked { waiting: waiting @ Waiting::Operation(_), .. }) =
            &mut self.threads[thread].state
        else {
            return Ok(false);
        };
        let Waiting::Operation(mut operation) = std::mem::replace(waiting, Waiting::Time) else { unreachable!() };
        // As in the kernel, a writer sleeps until the file is writable, although some bytes may fit earlier.
        let is_local = !matches!(operation.channel, Channel::Simulated(_));
        let sleeps = is_local && !waits::is_writable(&operation.file);
        let before = (operation.finished, operation.done);
        let result = if sleeps {
            None
        } else if operation.channel == Channel::UnixSocket
            && let Ok(Err(error)) = socket_error(&operation.file)
        {
            // Only a writer that was asleep learns that the reader left data unread.
            Some(operation.result(error))
        } else {
            self.advance(thread, &mut operation)?
        };
        if let Some(result) = result {
            self.make_ready(thread, Resume::Return(result));
            return Ok(true);
        }
        let has_progressed = before != (operation.finished, operation.done);
        if let ThreadState::Parked(parked) = &mut self.threads[thread].state {
            if has_progressed {
                parked.on_timeout = OnTimeout::Return(operation.result(Errno::AGAIN));
            }
            parked.waiting = Waiting::Operation(operation);
        }
        Ok(has_progressed)
    }

    /// Transfers as much as possible. Returns the call's result, or `None` if the call has to wait.
    fn advance(&mut self, thread: ThreadId, operation: &mut Operation) -> io::Result<Option<i64>> {
        let Thread { process, node, .. } = self.threads[thread];
        loop {
            let outcome = self.advance_message(thread, operation);
            if operation.is_batch && (outcome.is_ok() || operation.done > 0) {
                operation.message().write_count(&self.processes[process].memory, operation.done).ok();
            }
            match outcome {
                Ok(()) if !operation.is_batch => return Ok(Some(operation.done.cast_signed() as i64)),
                Ok(()) => (operation.finished, operation.done) = (operation.finished + 1, 0),
                Err(Errno::AGAIN) if !operation.has(libc::MSG_DONTWAIT) => return Ok(None),
                Err(Errno::AGAIN) => return Ok(Some(operation.result(Errno::AGAIN)).filter(|result| *result > 0)),
                Err(error) => return Ok(Some(operation.result(error))),
            }
            let is_late = operation.batch_deadline.is_some_and(|deadline| deadline <= self.node_time(node));
            if operation.finished == operation.messages.len() || is_late {
                return Ok(Some(operation.result(Errno::AGAIN)));
            }
            if operation.sends {
                // A message may be refused before the next one is sent.
                self.exchange_at_once()?;
            } else if operation.has(libc::MSG_WAITFORONE) {
                operation.flags |= libc::MSG_DONTWAIT;
            }
        }
    }

    /// Transfers as much of the current message as possible. Fails with `EAGAIN` if the message is incomplete.
    fn advance_message(&mut self, thread: ThreadId, operation: &mut Operation) -> Result<(), Errno> {
        let outcome = if let Channel::Simulated(cookie) = operation.channel {
            let id = self.network.by_cookie(cookie).ok_or(Errno::BADF)?;
            let state = self.network.socket(id);
            if !operation.sends && operation.finished > 0 && state.has_error() && !operation.has(libc::MSG_ERRQUEUE) {
                // The batch ends, and the next call reports the error.
                return Err(Errno::INTR);
            }
            match (state.is_datagram, operation.sends) {
                (true, true) => return self.send_datagram(thread, operation, id),
                (true, false) => return self.receive_datagram(thread, operation, id),
                (false, true) => self.send_stream(thread, operation, id),
                (false, false) => return self.receive_stream(thread, operation, id),
            }
        } else {
            self.write_locally(thread, operation)
        };
        let signals = operation.done == 0 || operation.channel == Channel::Pipe;
        if outcome == Err(Errno::PIPE) && signals && !operation.has(libc::MSG_NOSIGNAL) {
            self.raise(thread, libc::SIGPIPE);
        }
        outcome
    }

    fn write_locally(&self, thread: ThreadId, operation: &mut Operation) -> Result<(), Errno> {
        let memory = &self.processes[self.threads[thread].process].memory;
        loop {
            let bytes = operation.message().gather(memory, operation.done, MAX_LOCAL_WRITE)?;
            operation.done += if operation.channel == Channel::Pipe {
                // The program shares these flags, but none of its threads runs now.
                let flags = fcntl_getfl(&operation.file)?;
                fcntl_setfl(&operation.file, flags | OFlags::NONBLOCK)?;
                let written = rustix::io::write(&operation.file, &bytes);
                fcntl_setfl(&operation.file, flags).and(written)?
            } else {
                rustix::net::send(&operation.file, &bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?
            };
            if operation.done == operation.message().length() {
                return Ok(());
            }
        }
    }

    fn send_stream(&mut self, thread: ThreadId, operation: &mut Operation, id: SocketId) -> Result<(), Errno> {
        if operation.has(libc::MSG_OOB | libc::MSG_FASTOPEN) {
            return Err(Errno::OPNOTSUPP);
        }
        let memory = &self.processes[self.threads[thread].process].memory;
        let length = operation.message().length();
        loop {
            let room = self.network.room(id, &operation.file, operation.done > 0)?;
            if length > 0 && room == 0 {
                return Err(Errno::AGAIN);
            }
            if length > 0 {
                let bytes = operation.message().gather(memory, operation.done, room)?;
                operation.done += self.network.send(id, &operation.file, &bytes)?;
            }
            if operation.done == length {
                return Ok(());
            }
        }
    }

    fn receive_stream(&mut self, thread: ThreadId, operation: &mut Operation, id: SocketId) -> Result<(), Errno> {
        if operation.has(libc::MSG_ERRQUEUE) {
            return Err(Errno::AGAIN);
        }
        if operation.has(libc::MSG_OOB) {
            return Err(if self.network.socket(id).is_listening() { Errno::NOTCONN } else { Errno::INVAL });
        }
        let memory = &self.processes[self.threads[thread].process].memory;
        let (message, peeks) = (&operation.messages[operation.finished], operation.has(libc::MSG_PEEK));
        let (length, offset) = (message.length(), if peeks { 0 } else { operation.done });
        let mark = self.network.socket(id).options.number(LOW_WATER_MARK).unwrap_or(1);
        let enough = if operation.has(libc::MSG_WAITALL) { length } else { length.min(mark) };
        // Even a receive of no bytes waits for data.
        let bytes = self.network.peek(id, &operation.file, (length - offset).max(1));
        let (has_data, count) = (!bytes.is_empty(), bytes.len().min(length - offset));
        if !operation.has(libc::MSG_TRUNC) {
            message.scatter(memory, offset, bytes)?;
        }
        if count > 0 && !peeks {
            self.network.consume(id, &operation.file, count);
        }
        operation.done = offset + count;
        let outcome = if has_data && (operation.done >= enough || operation.has(libc::MSG_DONTWAIT)) {
            Ok(())
        } else {
            self.network.socket_mut(id).end_of_data(&operation.file, operation.done > 0)
        };
        if outcome.is_ok() || has_data || length == 0 {
            message.describe(memory, &[], &[], 0)?;
        }
        outcome
    }

    fn send_datagram(&mut self, thread: ThreadId, operation: &mut Operation, id: SocketId) -> Result<(), Errno> {
        let Thread { process, node, .. } = self.threads[thread];
        let (memory, message) = (&self.processes[process].memory, operation.message());
        let (name, family) = (message.destination(memory)?, self.network.socket(id).family);
        self.network.open_mailbox(id, &operation.file)?;
        if family == Family::V4 && message.length() > MAX_DATAGRAM_BYTES {
            return Err(Errno::MSGSIZE);
        }
        let to = name.map(|name| family.decode_for_udp(&name)).transpose()?;
        if to.is_some_and(|to| to.port() == 0) {
            return Err(Errno::INVAL);
        }
        if operation.has(libc::MSG_OOB) {
            return Err(Errno::OPNOTSUPP);
        }
        let bytes = message.gather(memory, 0, MAX_DATAGRAM_BYTES)?;
        let length = bytes.len();
        let sent = self.network.send_datagram(id, Some(&operation.file), to, bytes, self.now);
        if let (Err(Errno::NETUNREACH), Some(to)) = (sent, to) {
            self.on_unreachable(node, to);
        }
        sent.map(|()| operation.done = length)
    }

    fn receive_datagram(&mut self, thread: ThreadId, operation: &mut Operation, id: SocketId) -> Result<(), Errno> {
        let Thread { process, node, .. } = self.threads[thread];
        let (memory, message) = (&self.processes[process].memory, operation.message());
        let (state, is_refused) = (self.network.socket_mut(id), operation.has(libc::MSG_ERRQUEUE));
        let received = if is_refused {
            state.receive_refusal(&operation.file)
        } else {
            state.receive_datagram(&operation.file, operation.has(libc::MSG_PEEK))
        };
        let datagram = match received {
            Err(Errno::AGAIN) if state.is_read_shut && !operation.has(libc::MSG_DONTWAIT) => {
                return message.describe(memory, &[], &[], 0);
            }
            received => received?,
        };
        message.scatter(memory, 0, &datagram.bytes)?;
        let (whole, count) = (datagram.bytes.len(), datagram.bytes.len().min(message.length()));
        let flags = if count < whole { libc::MSG_TRUNC } else { 0 };
        if is_refused {
            let controls = [datagram.refusal(state.family)];
            message.describe(memory, &state.family.encode(datagram.to), &controls, flags | libc::MSG_ERRQUEUE)?;
        } else {
            let age = self.now.since(datagram.at);
            let arrival = Duration::from_nanos(self.clocks.real_ns(node, self.now)).saturating_sub(age);
            let controls = datagram.controls(&state.options, arrival);
            message.describe(memory, &state.family.encode(datagram.from), &controls, flags)?;
        }
        operation.done = if operation.has(libc::MSG_TRUNC) && !is_refused { whole } else { count };
        Ok(())
    }
}

/// Returns whether a write to a pipe or a Unix socket may block and can be carried out by the tracer. The kernel runs
/// all other writes.
fn may_block(operation: &Operation) -> bool {
    let is_ordinary = operation.flags & !libc::MSG_NOSIGNAL == 0 && !operation.is_batch;
    is_ordinary && operation.message().is_plain() && {
        let length = operation.message().length();
        length > libc::PIPE_BUF || length > 0 && !waits::is_writable(&operation.file)
    }
}
