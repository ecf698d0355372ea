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
        let [fd, ..] = call.arguments;
        // The node's stdout and stderr are drained before time advances, so writes to them are left to the kernel.
        if self.processes[process].known_output(fd as i32).is_some() {
            return Ok(Decision::Pass);
        }
        let Some(file) = self.processes[process].descriptor(fd as i32)? else { return Ok(Decision::Pass) };
        let status = fstat(&file)?;
        let kind = FileType::from_raw_mode(status.st_mode);
        if kind == FileType::Socket {
            return self.send_on_any_socket(thread, call, file);
        }
        // The kernel rejects the other calls on anything but a socket.
        if !matches!(call.number, libc::SYS_write | libc::SYS_writev) {
            return Ok(Decision::Pass);
        }

        if kind == FileType::Fifo {
            let is_duplicate_of_output = self.nodes[node].is_any_output(&status);
            if is_duplicate_of_output {
                return Ok(Decision::Pass);
            }
            return self.begin_local_write(thread, call, file, Channel::Pipe);
        }
        match self.examine_file(thread, fd, file.into())? {
            Some(open) => self.write_to(thread, call, &open),
            None => Ok(Decision::Pass),
        }
    }

    /// Handles a send on a socket, which may be simulated or real.
    fn send_on_any_socket(&mut self, thread: ThreadId, call: &Call, socket: OwnedFd) -> io::Result<Decision> {
        if let Some(id) = self.locate(thread, call, &socket) {
            self.socket_operation(thread, call, socket, id)
        } else if socket_domain(&socket) == Ok(AddressFamily::UNIX) {
            self.begin_local_write(thread, call, socket, Channel::UnixSocket)
        } else {
            Ok(Decision::Pass)
        }
    }

    /// Carries out a write to a pipe or a Unix socket if it may block. The kernel runs or rejects any other write.
    fn begin_local_write(
        &mut self,
        thread: ThreadId,
        call: &Call,
        file: OwnedFd,
        channel: Channel,
    ) -> io::Result<Decision> {
        let memory = &self.processes[self.threads[thread].process].memory;
        let Ok(operation) = Operation::read(call, memory, file, channel) else { return Ok(Decision::Pass) };
        if !may_block(&operation) {
            return Ok(Decision::Pass);
        }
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
        let mut operation = match Operation::read(call, memory, socket, Channel::Simulated(self.network.cookie(id))) {
            Ok(operation) => operation,
            Err(error) => return Ok(Decision::failure(error)),
        };

        // These calls return before they reach the socket if they have nothing to transfer.
        let skips_empty = matches!(call.number, libc::SYS_read | libc::SYS_readv | libc::SYS_writev);
        if operation.messages.is_empty() || (skips_empty && operation.message().length() == 0) {
            return Ok(Decision::Return(0));
        }
        if call.number == libc::SYS_recvmmsg {
            let [.., timeout_pointer, _] = call.arguments;
            let Ok(deadline) = self.read_relative_time(thread, timeout_pointer) else {
                return Ok(Decision::failure(Errno::INVAL));
            };
            operation.batch_deadline = deadline;
        }
        self.begin_on_simulated_socket(thread, operation, id)
    }

    /// Starts an operation on a simulated socket, and delivers the traffic that must not wait: earlier data before a
    /// receive or a send within the node, and the data of such a send afterwards. Data for another node leaves later,
    /// in one segment with whatever else the program writes at this instant.
    fn begin_on_simulated_socket(
        &mut self,
        thread: ThreadId,
        operation: Operation,
        id: SocketId,
    ) -> io::Result<Decision> {
        let receives = !operation.sends;
        let sends_locally = operation.sends && !self.network.leaves_node(id);
        if receives || sends_locally {
            self.exchange_at_once()?;
        }

        // `recvmmsg` reports a pending error before it looks for data.
        let state = self.network.socket_mut(id);
        let reports_error_first = receives && operation.is_batch && !operation.has(libc::MSG_ERRQUEUE);
        if reports_error_first && let Some(error) = state.take_error(&operation.file) {
            return Ok(Decision::failure(error));
        }

        let timeout = state.options.timeout(if receives { RECEIVE_TIMEOUT } else { SEND_TIMEOUT });
        let decision = self.begin(thread, operation, timeout)?;
        if sends_locally {
            self.exchange_at_once()?;
        }
        Ok(decision)
    }

    /// Starts an operation, and parks its thread if it has to wait.
    fn begin(&mut self, thread: ThreadId, mut operation: Operation, timeout: Option<Duration>) -> io::Result<Decision> {
        // A read of the error queue never blocks.
        let reads_error_queue = !operation.sends && operation.has(libc::MSG_ERRQUEUE);
        if timeout == Some(Duration::ZERO) || reads_error_queue {
            operation.flags |= libc::MSG_DONTWAIT;
        }
        if let Some(result) = self.advance(thread, &mut operation)? {
            if !operation.sends {
                self.reset_backoff(thread);
            }
            return Ok(Decision::Return(result));
        }
        Ok(self.wait_for_operation(thread, operation, timeout))
    }

    /// Decides how an operation that cannot proceed waits. A nonblocking one counts as an empty poll, so it returns at
    /// once unless its thread keeps polling.
    fn wait_for_operation(&mut self, thread: ThreadId, operation: Operation, timeout: Option<Duration>) -> Decision {
        let (max_wait, result) = if operation.has(libc::MSG_DONTWAIT) {
            let result = operation.result(Errno::AGAIN);
            let Some(backoff) = self.threads[thread].polling.on_empty_poll(FREE_POLLS) else {
                return Decision::Return(result);
            };
            (Some(backoff), result)
        } else {
            self.reset_backoff(thread);
            (timeout, result_after_timeout(&operation))
        };

        let due = max_wait.map(|wait| self.node_time(self.threads[thread].node) + wait);
        Decision::Park {
            waiting: Waiting::Operation(Box::new(operation)),
            due,
            on_timeout: OnTimeout::Return(result),
            mask: None,
        }
    }

    /// Continues the operation in which a thread is parked, if any. Returns whether it made progress.
    pub(super) fn continue_operation(&mut self, thread: ThreadId) -> io::Result<bool> {
        // Continuing needs the whole tracer, so the operation is taken out, and put back if it has to wait again.
        let Some(mut operation) = take_operation(&mut self.threads[thread].state) else { return Ok(false) };
        let progress_before = (operation.messages_done, operation.bytes_done);
        if let Some(result) = self.advance_parked_operation(thread, &mut operation)? {
            self.make_ready(thread, Resume::Return(result));
            return Ok(true);
        }

        let has_progressed = progress_before != (operation.messages_done, operation.bytes_done);
        if let ThreadState::Parked(parked) = &mut self.threads[thread].state {
            if has_progressed {
                // A timeout now returns the amount that has been transferred.
                parked.on_timeout = OnTimeout::Return(operation.result(Errno::AGAIN));
            }
            parked.waiting = Waiting::Operation(operation);
        }
        Ok(has_progressed)
    }

    /// Like [`Tracer::advance`], for an operation that has been waiting.
    fn advance_parked_operation(&mut self, thread: ThreadId, operation: &mut Operation) -> io::Result<Option<i64>> {
        // As in the kernel, a writer sleeps until the file is writable, although some bytes may fit earlier.
        let is_local_write = matches!(operation.channel, Channel::Pipe | Channel::UnixSocket);
        if is_local_write && !waits::is_writable(&operation.file) {
            return Ok(None);
        }
        // Only a writer that was asleep learns that the reader left data unread.
        if operation.channel == Channel::UnixSocket
            && let Ok(Err(error)) = socket_error(&operation.file)
        {
            return Ok(Some(operation.result(error)));
        }
        self.advance(thread, operation)
    }

    /// Transfers as much as possible. Returns the call's result, or `None` if the call has to wait.
    fn advance(&mut self, thread: ThreadId, operation: &mut Operation) -> io::Result<Option<i64>> {
        if operation.is_batch {
            return self.advance_message_batch(thread, operation);
        }
        match self.advance_message(thread, operation) {
            Ok(()) => Ok(Some(operation.transferred())),
            Err(error) => Ok(result_after_error(operation, error)),
        }
    }

    /// Transfers as many messages of a `sendmmsg` or `recvmmsg` call as possible, and updates the progress in
    /// `operation`. Returns the call's result, or `None` if the call has to wait for the socket.
    fn advance_message_batch(&mut self, thread: ThreadId, operation: &mut Operation) -> io::Result<Option<i64>> {
        let Thread { process, node, .. } = self.threads[thread];
        loop {
            let outcome = self.advance_message(thread, operation);
            // Store `msg_len` for each message that counts in the result, which includes a partial one. The data has
            // already been transferred, so a failure to store its length does not fail the call.
            if outcome.is_ok() || operation.bytes_done > 0 {
                operation.message().write_count(&self.processes[process].memory, operation.bytes_done).ok();
            }
            if let Err(error) = outcome {
                return Ok(result_after_error(operation, error));
            }

            operation.messages_done += 1;
            operation.bytes_done = 0;
            let is_late = operation.batch_deadline.is_some_and(|deadline| deadline <= self.node_time(node));
            if operation.messages_done == operation.messages.len() || is_late {
                return Ok(Some(operation.transferred()));
            }

            if operation.sends {
                // Run the network now, so that the next send sees the error if this message is refused at once.
                self.exchange_at_once()?;
            } else if operation.has(libc::MSG_WAITFORONE) {
                operation.flags |= libc::MSG_DONTWAIT;
            }
        }
    }

    /// Transfers as much of the current message as possible. Fails with `EAGAIN` if the message is incomplete.
    fn advance_message(&mut self, thread: ThreadId, operation: &mut Operation) -> Result<(), Errno> {
        let Channel::Simulated(cookie) = operation.channel else {
            let outcome = self.write_locally(thread, operation);
            self.signal_if_broken_pipe(thread, operation, outcome);
            return outcome;
        };
        let id = self.network.by_cookie(cookie).ok_or(Errno::BADF)?;
        let socket = self.network.socket(id);

        if operation.sends {
            if socket.is_datagram {
                return self.send_datagram(thread, operation, id);
            }
            let outcome = self.send_stream(thread, operation, id);
            self.signal_if_broken_pipe(thread, operation, outcome);
            return outcome;
        }

        if operation.messages_done > 0 && socket.has_error() && !operation.has(libc::MSG_ERRQUEUE) {
            // This ends the batch with the messages that it has. The next call reports the socket's error.
            return Err(Errno::INTR);
        }
        if socket.is_datagram {
            self.receive_datagram(thread, operation, id)
        } else {
            self.receive_stream(thread, operation, id)
        }
    }

    /// Raises `SIGPIPE` for a write that has failed with `EPIPE`. Only a pipe does so after a partial write.
    fn signal_if_broken_pipe(&mut self, thread: ThreadId, operation: &Operation, outcome: Result<(), Errno>) {
        let may_signal = operation.bytes_done == 0 || operation.channel == Channel::Pipe;
        if outcome == Err(Errno::PIPE) && may_signal && !operation.has(libc::MSG_NOSIGNAL) {
            self.raise(thread, libc::SIGPIPE);
        }
    }

    /// Writes the rest of the current message to a pipe or a Unix socket. Fails with `EAGAIN` once that is full.
    fn write_locally(&self, thread: ThreadId, operation: &mut Operation) -> Result<(), Errno> {
        let memory = &self.processes[self.threads[thread].process].memory;
        loop {
            let bytes = operation.message().gather(memory, operation.bytes_done, MAX_LOCAL_WRITE)?;
            let written = if operation.channel == Channel::Pipe {
                write_without_blocking(&operation.file, &bytes)?
            } else {
                rustix::net::send(&operation.file, &bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?
            };
            operation.bytes_done += written;
            if operation.bytes_done == operation.message().length() {
                return Ok(());
            }
        }
    }

    /// Sends the rest of the current message over TCP. Fails with `EAGAIN` once the socket's buffer is full.
    fn send_stream(&mut self, thread: ThreadId, operation: &mut Operation, id: SocketId) -> Result<(), Errno> {
        if operation.has(libc::MSG_OOB | libc::MSG_FASTOPEN) {
            return Err(Errno::OPNOTSUPP);
        }
        let memory = &self.processes[self.threads[thread].process].memory;
        let length = operation.message().length();
        loop {
            // This reports a broken connection, even for an empty message.
            let has_sent = operation.bytes_done > 0;
            let room = self.network.prepare_send(id, &operation.file, has_sent)?;
            if length == 0 {
                return Ok(());
            }
            if room == 0 {
                return Err(Errno::AGAIN);
            }

            let bytes = operation.message().gather(memory, operation.bytes_done, room)?;
            operation.bytes_done += self.network.send(id, &operation.file, &bytes)?;
            if operation.bytes_done == length {
                return Ok(());
            }
        }
    }

    /// Receives TCP data into the current message. Fails with `EAGAIN` if the call needs more data.
    fn receive_stream(&mut self, thread: ThreadId, operation: &mut Operation, id: SocketId) -> Result<(), Errno> {
        // A simulated stream has neither queued errors nor urgent data.
        if operation.has(libc::MSG_ERRQUEUE) {
            return Err(Errno::AGAIN);
        }
        if operation.has(libc::MSG_OOB) {
            return Err(if self.network.socket(id).is_listening() { Errno::NOTCONN } else { Errno::INVAL });
        }

        let length = operation.message().length();
        let low_water_mark = self.network.socket(id).options.number(LOW_WATER_MARK).unwrap_or(1);
        let needed = if operation.has(libc::MSG_WAITALL) { length } else { length.min(low_water_mark) };
        let had_data = self.copy_stream_data(thread, operation, id)?;
        let has_enough = operation.bytes_done >= needed || operation.has(libc::MSG_DONTWAIT);
        let outcome = if had_data && has_enough {
            Ok(())
        } else {
            self.network.socket_mut(id).end_of_data(&operation.file, operation.bytes_done > 0)
        };

        // Fill in the header even if the call goes on waiting. If it has some data, or asked for none, a timeout makes
        // it return successfully without coming back here.
        let may_succeed = outcome.is_ok() || had_data || length == 0;
        if may_succeed {
            // TCP reports no sender, control messages or flags.
            let memory = &self.processes[self.threads[thread].process].memory;
            operation.message().write_metadata(memory, &[], &[], 0)?;
        }
        outcome
    }

    /// Moves the data that a TCP socket holds into the current message, as far as it fits, and updates the progress.
    /// Returns whether the socket had any data.
    fn copy_stream_data(&mut self, thread: ThreadId, operation: &mut Operation, id: SocketId) -> Result<bool, Errno> {
        let memory = &self.processes[self.threads[thread].process].memory;
        let peeks = operation.has(libc::MSG_PEEK);
        // A peek consumes nothing, so each attempt starts over.
        let offset = if peeks { 0 } else { operation.bytes_done };
        let room = operation.message().length() - offset;

        // Look at one byte at least, because even a receive of no bytes waits for data.
        let bytes = self.network.peek(id, &operation.file, room.max(1));
        let had_data = !bytes.is_empty();
        let count = bytes.len().min(room);
        // On TCP, `MSG_TRUNC` discards the data.
        if !operation.has(libc::MSG_TRUNC) {
            operation.message().scatter(memory, offset, bytes)?;
        }
        if count > 0 && !peeks {
            self.network.consume(id, &operation.file, count);
        }
        operation.bytes_done = offset + count;
        Ok(had_data)
    }

    /// Sends the current message as a UDP datagram. The socket gets a port even if the message is then rejected.
    fn send_datagram(&mut self, thread: ThreadId, operation: &mut Operation, id: SocketId) -> Result<(), Errno> {
        let Thread { process, node, .. } = self.threads[thread];
        let memory = &self.processes[process].memory;
        let message = operation.message();
        let name = message.destination(memory)?;
        let family = self.network.socket(id).family;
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
        sent?;
        operation.bytes_done = length;
        Ok(())
    }

    /// Receives a UDP datagram into the current message. With `MSG_ERRQUEUE`, receives one that the socket has sent and
    /// its destination has refused.
    fn receive_datagram(&mut self, thread: ThreadId, operation: &mut Operation, id: SocketId) -> Result<(), Errno> {
        let Thread { process, node, .. } = self.threads[thread];
        let memory = &self.processes[process].memory;
        let message = operation.message();
        let state = self.network.socket_mut(id);
        let reads_error_queue = operation.has(libc::MSG_ERRQUEUE);
        let received = if reads_error_queue {
            state.receive_refusal(&operation.file)
        } else {
            state.receive_datagram(&operation.file, operation.has(libc::MSG_PEEK))
        };
        let datagram = match received {
            // After `shutdown`, a blocking receive returns no bytes instead of waiting.
            Err(Errno::AGAIN) if state.is_read_shut && !operation.has(libc::MSG_DONTWAIT) => {
                return message.write_metadata(memory, &[], &[], 0);
            }
            received => received?,
        };

        message.scatter(memory, 0, &datagram.bytes)?;
        let full_length = datagram.bytes.len();
        let copied = full_length.min(message.length());
        let flags = if copied < full_length { libc::MSG_TRUNC } else { 0 };
        if reads_error_queue {
            let controls = [datagram.refusal(state.family)];
            message.write_metadata(memory, &state.family.encode(datagram.to), &controls, flags | libc::MSG_ERRQUEUE)?;
        } else {
            let age = self.now.since(datagram.at);
            let arrival = Duration::from_nanos(self.clocks.real_ns(node, self.now)).saturating_sub(age);
            let controls = datagram.controls(&state.options, arrival);
            message.write_metadata(memory, &state.family.encode(datagram.from), &controls, flags)?;
        }

        let wants_full_length = operation.has(libc::MSG_TRUNC) && !reads_error_queue;
        operation.bytes_done = if wants_full_length { full_length } else { copied };
        Ok(())
    }
}

/// Returns whether a write to a pipe or a Unix socket may block and can be carried out by the tracer. The kernel runs
/// all other writes.
fn may_block(operation: &Operation) -> bool {
    let is_ordinary = operation.flags & !libc::MSG_NOSIGNAL == 0 && !operation.is_batch;
    if !is_ordinary || !operation.message().is_plain() {
        return false;
    }
    match operation.message().length() {
        0 => false,
        // A writable file takes this much at once.
        1..=libc::PIPE_BUF => !waits::is_writable(&operation.file),
        _ => true,
    }
}

/// Returns the result of a call whose current message has stopped with `error`, or `None` if the call has to wait.
fn result_after_error(operation: &Operation, error: Errno) -> Option<i64> {
    let returns_partial_result = operation.has(libc::MSG_DONTWAIT) && operation.transferred() > 0;
    if error == Errno::AGAIN && !returns_partial_result {
        return None;
    }
    Some(operation.result(error))
}

/// Takes the operation in which a thread is parked, if any, and leaves a placeholder.
fn take_operation(state: &mut ThreadState) -> Option<Box<Operation>> {
    let ThreadState::Parked(Parked { waiting: waiting @ Waiting::Operation(_), .. }) = state else { return None };
    let Waiting::Operation(operation) = std::mem::replace(waiting, Waiting::Time) else {
        unreachable!("the variant was checked above")
    };
    Some(operation)
}

/// Returns the result of a blocking operation that times out.
fn result_after_timeout(operation: &Operation) -> i64 {
    // On Linux, a TCP receive of no bytes succeeds when it times out.
    let is_empty_receive = operation.message().length() == 0 && !operation.is_batch && !operation.sends;
    if is_empty_receive && socket_type(&operation.file) == Ok(SocketType::STREAM) {
        return 0;
    }
    operation.result(Errno::AGAIN)
}

/// Writes to a program's pipe as if it were nonblocking.
fn write_without_blocking(pipe: &OwnedFd, bytes: &[u8]) -> Result<usize, Errno> {
    // The program shares these flags, but none of its threads runs now.
    let flags = fcntl_getfl(pipe)?;
    fcntl_setfl(pipe, flags | OFlags::NONBLOCK)?;
    let written = rustix::io::write(pipe, bytes);
    fcntl_setfl(pipe, flags)?;
    written
}
