//! Carries out sends and receives on simulated sockets, and blocking writes to pipes and Unix sockets.
//!
//! The kernel never runs these calls, so they cannot block in real time. A call that has to wait is parked with its
//! progress, and is continued whenever its node is rechecked.

mod udp;

use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{FileType, OFlags, Stat, fcntl_getfl, fcntl_setfl, fstat};
use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, socket_domain, socket_error, socket_timeout, socket_type};
use rustix::net::{AddressFamily, SendFlags, SocketType};

use crate::kernel::polling::FREE_POLLS;
use crate::network::{LOW_WATER_MARK, RECEIVE_TIMEOUT, SEND_TIMEOUT, SocketId};
use crate::ptrace::Tracer;
use crate::ptrace::host::readiness;
use crate::ptrace::host::registers::Call;
use crate::ptrace::records::messages::{Channel, Operation};
use crate::ptrace::records::process::{Decision, OnTimeout, Parked, Resume, ThreadId, ThreadState, Waiting};
use gossip_gloomers_runtime::time::Duration;

/// The maximum number of bytes offered to a pipe or a Unix socket at once, which is more than their usual buffers hold.
const MAX_LOCAL_WRITE: usize = 256 << 10;

impl Tracer {
    /// Handles `write`, `sendmsg` and related calls.
    pub(crate) fn send_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let process = self.threads[thread].process;
        let [fd, ..] = call.arguments;
        // The node's stdout and stderr are drained before time advances, so writes to them are left to the kernel.
        if self.processes[process].known_output(fd as i32).is_some() {
            return Ok(Decision::Pass);
        }
        let Some(file) = self.processes[process].descriptor(fd as i32)? else { return Ok(Decision::Pass) };
        let status = fstat(&file)?;

        if FileType::from_raw_mode(status.st_mode) == FileType::Socket {
            self.send_on_any_socket(thread, call, file)
        } else if matches!(call.number, libc::SYS_write | libc::SYS_writev) {
            self.write_to_pipe_or_file(thread, call, file, &status)
        } else {
            // The other calls need a socket, so the kernel rejects them.
            Ok(Decision::Pass)
        }
    }

    /// Handles `write` and `writev` on anything but a socket.
    fn write_to_pipe_or_file(
        &mut self,
        thread: ThreadId,
        call: &Call,
        file: OwnedFd,
        status: &Stat,
    ) -> io::Result<Decision> {
        if FileType::from_raw_mode(status.st_mode) == FileType::Fifo {
            // A duplicate of stdout or stderr is left to the kernel, like the original.
            if self.nodes[self.threads[thread].node].is_any_output(status) {
                return Ok(Decision::Pass);
            }
            return self.begin_local_write(thread, call, file, Channel::Pipe);
        }

        self.with_files(thread, |files, caller| files.write_to(caller, call, file.into()))
    }

    /// Handles a send on a socket, which may be simulated or real.
    fn send_on_any_socket(&mut self, thread: ThreadId, call: &Call, socket: OwnedFd) -> io::Result<Decision> {
        if let Some(id) = self.record_socket_location(thread, call, &socket) {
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
        // The kernel reports invalid arguments itself.
        let Ok(operation) = Operation::read(call, memory, file, channel) else { return Ok(Decision::Pass) };
        let needs_tracer = is_plain_blocking_write(&operation) && may_block(&operation);
        if !needs_tracer {
            return Ok(Decision::Pass);
        }

        // The query fails for a pipe, which has no timeout.
        let timeout = socket_timeout(&operation.file, Timeout::Send).ok().flatten();
        self.begin(thread, operation, timeout)
    }

    /// Handles a call that sends or receives on a simulated socket.
    pub(crate) fn socket_operation(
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
        if operation.sends { self.begin_send(thread, operation, id) } else { self.begin_receive(thread, operation, id) }
    }

    /// Starts a send on a simulated socket.
    fn begin_send(&mut self, thread: ThreadId, operation: Operation, id: SocketId) -> io::Result<Decision> {
        let timeout = self.network.socket(id).options.timeout(SEND_TIMEOUT);
        if self.network.leaves_node(id) {
            // The data leaves later, in one segment with whatever else the program writes at this instant.
            return self.begin(thread, operation, timeout);
        }

        // Traffic within a node must not wait, so earlier data is delivered before the send, and new data after it.
        self.exchange_at_once()?;
        let decision = self.begin(thread, operation, timeout)?;
        self.exchange_at_once()?;
        Ok(decision)
    }

    /// Starts a receive on a simulated socket, after delivering the data that has just been sent.
    fn begin_receive(&mut self, thread: ThreadId, operation: Operation, id: SocketId) -> io::Result<Decision> {
        self.exchange_at_once()?;

        let socket = self.network.socket_mut(id);
        // `recvmmsg` reports a pending error before it looks for data.
        if operation.is_batch && !operation.has(libc::MSG_ERRQUEUE) {
            let pending_error = socket.take_error(&operation.file);
            if let Some(error) = pending_error {
                return Ok(Decision::failure(error));
            }
        }

        let timeout = socket.options.timeout(RECEIVE_TIMEOUT);
        self.begin(thread, operation, timeout)
    }

    /// Starts an operation, and parks its thread if it has to wait.
    fn begin(&mut self, thread: ThreadId, mut operation: Operation, timeout: Option<Duration>) -> io::Result<Decision> {
        // A read of the error queue never blocks.
        let reads_error_queue = !operation.sends && operation.has(libc::MSG_ERRQUEUE);
        if timeout == Some(Duration::ZERO) || reads_error_queue {
            operation.flags |= libc::MSG_DONTWAIT;
        }

        match self.advance(thread, &mut operation)? {
            Some(result) => {
                // A receive that has a result ends a series of empty polls.
                if !operation.sends {
                    self.threads[thread].reset_backoff();
                }
                Ok(Decision::Return(result))
            }
            None if operation.has(libc::MSG_DONTWAIT) => Ok(self.back_off_in_operation(thread, operation)),
            None => {
                self.threads[thread].reset_backoff();
                let timeout_result = result_after_timeout(&operation);
                Ok(self.wait_for_operation(thread, operation, timeout, timeout_result))
            }
        }
    }

    /// Counts a nonblocking operation that cannot proceed as an empty poll. The call returns at once unless its thread
    /// keeps polling.
    fn back_off_in_operation(&mut self, thread: ThreadId, operation: Operation) -> Decision {
        let result = operation.result(Errno::AGAIN);
        let backoff = self.threads[thread].polling.on_empty_poll(FREE_POLLS);
        if backoff.is_none() {
            return Decision::Return(result);
        }
        self.wait_for_operation(thread, operation, backoff, result)
    }

    /// Returns the decision to park a thread in an operation. After `timeout`, the call returns `timeout_result`.
    fn wait_for_operation(
        &self,
        thread: ThreadId,
        operation: Operation,
        timeout: Option<Duration>,
        timeout_result: i64,
    ) -> Decision {
        Decision::Park {
            waiting: Waiting::Operation(Box::new(operation)),
            due: timeout.map(|timeout| self.node_time(self.threads[thread].node) + timeout),
            on_timeout: OnTimeout::Return(timeout_result),
            mask: None,
        }
    }

    /// Continues the operation in which a thread is parked, if any. Returns whether it made progress.
    pub(crate) fn continue_operation(&mut self, thread: ThreadId) -> io::Result<bool> {
        // Continuing needs the whole tracer, so the operation is taken out, and put back if it has to wait again.
        let Some(mut operation) = take_operation(&mut self.threads[thread].state) else { return Ok(false) };
        let progress_before = (operation.messages_done, operation.bytes_done);
        let final_result = self.advance_parked_operation(thread, &mut operation)?;
        if let Some(result) = final_result {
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
        if is_local_write && !readiness::is_writable(&operation.file) {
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
        let node = self.threads[thread].node;
        loop {
            let outcome = self.advance_message_in_batch(thread, operation);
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

    /// Advances the current message of a batch, and stores its `msg_len` if it is complete or partly transferred.
    fn advance_message_in_batch(&mut self, thread: ThreadId, operation: &mut Operation) -> Result<(), Errno> {
        let outcome = self.advance_message(thread, operation);
        if outcome.is_ok() || operation.bytes_done > 0 {
            let memory = &self.processes[self.threads[thread].process].memory;
            // The data has already been transferred, so a failure to store its length does not fail the call.
            operation.message().write_count(memory, operation.bytes_done).ok();
        }
        outcome
    }

    /// Transfers as much of the current message as possible. Fails with `EAGAIN` if the message is incomplete.
    fn advance_message(&mut self, thread: ThreadId, operation: &mut Operation) -> Result<(), Errno> {
        match operation.channel {
            Channel::Simulated(cookie) => {
                let id = self.network.by_cookie(cookie).ok_or(Errno::BADF)?;
                if operation.sends {
                    self.send_message(thread, operation, id)
                } else {
                    self.receive_message(thread, operation, id)
                }
            }
            Channel::Pipe | Channel::UnixSocket => {
                let outcome = self.write_locally(thread, operation);
                self.signal_if_broken_pipe(thread, operation, outcome);
                outcome
            }
        }
    }

    /// Sends the rest of the current message on a simulated socket. Only TCP raises `SIGPIPE`.
    fn send_message(&mut self, thread: ThreadId, operation: &mut Operation, id: SocketId) -> Result<(), Errno> {
        if self.network.socket(id).is_datagram {
            return self.send_datagram(thread, operation, id);
        }
        let outcome = self.send_stream(thread, operation, id);
        self.signal_if_broken_pipe(thread, operation, outcome);
        outcome
    }

    /// Receives the rest of the current message from a simulated socket.
    fn receive_message(&mut self, thread: ThreadId, operation: &mut Operation, id: SocketId) -> Result<(), Errno> {
        let socket = self.network.socket(id);
        if operation.has(libc::MSG_ERRQUEUE) {
            // The error queue of a simulated stream is always empty.
            return if socket.is_datagram { self.receive_refusal(thread, operation, id) } else { Err(Errno::AGAIN) };
        }
        if operation.messages_done > 0 && socket.has_error() {
            // `EINTR` ends the batch with the messages that it has. The next call reports the socket's error.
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
            let has_sent = operation.bytes_done > 0;
            // `prepare_send` comes first, because even an empty message must report a broken connection.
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
        // A simulated stream has no urgent data.
        if operation.has(libc::MSG_OOB) {
            return Err(if self.network.socket(id).is_listening() { Errno::NOTCONN } else { Errno::INVAL });
        }

        let found_data = self.copy_stream_data(thread, operation, id)?;
        let memory = &self.processes[self.threads[thread].process].memory;
        if found_data && operation.bytes_done >= self.min_bytes_to_receive(operation, id) {
            return operation.message().write_empty_metadata(memory);
        }

        let outcome = self.network.socket_mut(id).end_of_data(&operation.file, operation.bytes_done > 0);
        // A timeout ends the call without coming back here, so the header must be complete before the call waits.
        let succeeds_on_timeout = found_data || operation.message().length() == 0;
        if outcome.is_ok() || succeeds_on_timeout {
            operation.message().write_empty_metadata(memory)?;
        }
        outcome
    }

    /// Returns the number of bytes at which a TCP receive stops waiting for more.
    fn min_bytes_to_receive(&self, operation: &Operation, id: SocketId) -> usize {
        if operation.has(libc::MSG_DONTWAIT) {
            return 0;
        }
        let length = operation.message().length();
        let low_water_mark = self.network.socket(id).options.number(LOW_WATER_MARK).unwrap_or(1);
        if operation.has(libc::MSG_WAITALL) { length } else { length.min(low_water_mark) }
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
        let found_data = !bytes.is_empty();
        let received = bytes.len().min(room);

        // On TCP, `MSG_TRUNC` discards the data.
        if !operation.has(libc::MSG_TRUNC) {
            operation.message().scatter(memory, offset, bytes)?;
        }
        if received > 0 && !peeks {
            self.network.consume(id, &operation.file, received);
        }
        operation.bytes_done = offset + received;
        Ok(found_data)
    }
}

/// Returns whether a write is blocking, and sends one message that has only data. The tracer can carry out no other
/// write to a pipe or a Unix socket.
fn is_plain_blocking_write(operation: &Operation) -> bool {
    let unsupported_flags = operation.flags & !libc::MSG_NOSIGNAL;
    unsupported_flags == 0 && !operation.is_batch && operation.message().is_plain()
}

/// Returns whether a write to a pipe or a Unix socket may have to wait for room.
fn may_block(operation: &Operation) -> bool {
    match operation.message().length() {
        0 => false,
        // A writable file takes this much at once.
        1..=libc::PIPE_BUF => !readiness::is_writable(&operation.file),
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
    let taken = std::mem::replace(waiting, Waiting::Time);
    let Waiting::Operation(operation) = taken else { unreachable!("the variant was checked above") };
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
