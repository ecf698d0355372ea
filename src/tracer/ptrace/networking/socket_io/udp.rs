//! Moves datagrams between a tracee's messages and a simulated UDP socket.

use std::net::SocketAddr;

use rustix::io::Errno;

use crate::network::{Family, SocketId};
use crate::ptrace::Tracer;
use crate::ptrace::records::messages::Operation;
use crate::ptrace::records::process::{Thread, ThreadId};
use gossip_gloomers_runtime::time::Duration;

/// The maximum length of a datagram, including headers. The network enforces the exact limits of payloads.
const MAX_DATAGRAM_BYTES: usize = 65_535;

impl Tracer {
    /// Sends the current message as a UDP datagram. The socket gets a port even if the message is then rejected.
    pub(super) fn send_datagram(
        &mut self,
        thread: ThreadId,
        operation: &mut Operation,
        id: SocketId,
    ) -> Result<(), Errno> {
        let Thread { process, node, .. } = self.threads[thread];
        let memory = &self.processes[process].memory;
        let sockaddr = operation.message().destination(memory)?;
        self.network.open_mailbox(id, &operation.file)?;
        let destination = validate_send(operation, self.network.socket(id).family, sockaddr.as_deref())?;

        let bytes = operation.message().gather(memory, 0, MAX_DATAGRAM_BYTES)?;
        let length = bytes.len();
        let outcome = self.network.send_datagram(id, Some(&operation.file), destination, bytes, self.now);
        match (outcome, destination) {
            (Ok(()), _) => operation.bytes_done = length,
            (Err(Errno::NETUNREACH), Some(destination)) => self.on_unreachable(node, destination),
            (Err(_), _) => {}
        }
        outcome
    }

    /// Receives a UDP datagram into the current message.
    pub(super) fn receive_datagram(
        &mut self,
        thread: ThreadId,
        operation: &mut Operation,
        id: SocketId,
    ) -> Result<(), Errno> {
        let Thread { process, node, .. } = self.threads[thread];
        let memory = &self.processes[process].memory;
        let message = operation.message();
        let socket = self.network.socket_mut(id);
        let datagram = match socket.receive_datagram(&operation.file, operation.has(libc::MSG_PEEK)) {
            // After `shutdown`, a blocking receive returns no bytes instead of waiting.
            Err(Errno::AGAIN) if socket.is_read_shut && !operation.has(libc::MSG_DONTWAIT) => {
                return message.write_empty_metadata(memory);
            }
            received => received?,
        };

        let wall_clock = Duration::from_nanos(self.clocks.real_ns(node, self.now));
        let arrival = wall_clock.saturating_sub(self.now.since(datagram.at));
        let controls = datagram.controls(&socket.options, arrival);
        let sender = socket.family.encode(datagram.from);
        let copied = message.write_datagram(memory, &datagram.bytes, &sender, &controls, 0)?;

        let wants_full_length = operation.has(libc::MSG_TRUNC);
        operation.bytes_done = if wants_full_length { datagram.bytes.len() } else { copied };
        Ok(())
    }

    /// Receives a datagram that the socket has sent and its destination has refused (`MSG_ERRQUEUE`).
    pub(super) fn receive_refusal(
        &mut self,
        thread: ThreadId,
        operation: &mut Operation,
        id: SocketId,
    ) -> Result<(), Errno> {
        let memory = &self.processes[self.threads[thread].process].memory;
        let socket = self.network.socket_mut(id);
        let datagram = socket.receive_refusal(&operation.file)?;

        let controls = [datagram.refusal(socket.family)];
        let destination = socket.family.encode(datagram.to);
        operation.bytes_done =
            operation.message().write_datagram(memory, &datagram.bytes, &destination, &controls, libc::MSG_ERRQUEUE)?;
        Ok(())
    }
}

/// Checks the length, the destination and the flags of a UDP send. Returns the decoded `sockaddr`, if there is one.
fn validate_send(operation: &Operation, family: Family, sockaddr: Option<&[u8]>) -> Result<Option<SocketAddr>, Errno> {
    if family == Family::V4 && operation.message().length() > MAX_DATAGRAM_BYTES {
        return Err(Errno::MSGSIZE);
    }
    let destination = sockaddr.map(|bytes| family.decode_for_udp(bytes)).transpose()?;
    if destination.is_some_and(|it| it.port() == 0) {
        return Err(Errno::INVAL);
    }
    if operation.has(libc::MSG_OOB) {
        return Err(Errno::OPNOTSUPP);
    }
    Ok(destination)
}
