//! Simulated UDP. The tracer queues all datagrams itself. The program's Unix datagram socket only makes `poll` and
//! `epoll` work: it holds one empty token while a datagram is queued, and has an error while the UDP socket has one.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::event::epoll;
use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_send_buffer_size, socket_error};
use rustix::net::{RecvFlags, Shutdown, SocketFlags, SocketType, connect, connect_unspec, recv, send, shutdown};

use super::connection::SEND_FLAGS;
use super::mailbox::{Datagram, MailboxQueue};
use super::options::{MAX_BUFFER_BYTES, OptionName};
use super::paths::NodeLink;
use super::socket::{Protocol, Socket, SocketId, SocketState};
use super::stream::Delivery;
use super::{Event, FindSocket, Network, autobind, local_socket};
use gossip_gloomers_runtime::time::Time;

/// The endpoints of closed sockets are first pruned when the number of endpoints reaches this value. Each endpoint
/// holds a file descriptor.
pub(super) const PRUNE_THRESHOLD: usize = 64;
/// The maximum size of a datagram's payload in IPv4 and in IPv6.
const MAX_V4_PAYLOAD: usize = 65_507;
const MAX_V6_PAYLOAD: usize = 65_527;
/// The options that make a socket queue the refusals of its IPv4 and IPv6 datagrams.
pub(super) const QUEUE_V4_REFUSALS: OptionName = (libc::IPPROTO_IP, libc::IP_RECVERR);
pub(super) const QUEUE_V6_REFUSALS: OptionName = (libc::IPPROTO_IPV6, libc::IPV6_RECVERR);

/// Raises a new `EPOLLOUT` event, as Linux does for each datagram that leaves. A trapped send bypasses the Unix socket,
/// so the event is raised by setting the size of its buffer.
fn raise_writable_event(unix_socket: &OwnedFd) {
    set_socket_send_buffer_size(unix_socket, MAX_BUFFER_BYTES as usize).ok();
}

impl Socket {
    /// Makes the underlying Unix socket report `POLLERR`. Linux gives a Unix datagram socket an error when its peer
    /// disconnects with unread data.
    fn show_error(&self, unix_socket: &OwnedFd) {
        if let (Some(endpoint), Some(name)) = (&self.endpoint, &self.name) {
            // An earlier error would make the send fail.
            socket_error(unix_socket).ok();
            send(unix_socket, &[], SEND_FLAGS).ok();
            // The endpoint now has unread data. It disconnects to raise the error, and reconnects for later traffic.
            connect_unspec(endpoint).and_then(|()| connect(endpoint, name)).ok();
        }
    }

    /// Removes the token, the empty datagram that keeps the Unix socket readable. Leaves its `POLLERR` as it is.
    fn remove_token(&self, unix_socket: &OwnedFd) {
        let receive = || recv(unix_socket, &mut [0; 0], RecvFlags::DONTWAIT);
        // A pending error takes precedence over the token, and reporting it clears it.
        let first_attempt = receive();
        if first_attempt == Err(Errno::CONNRESET) {
            receive().ok();
            self.show_error(unix_socket);
        }
    }

    /// Queues a datagram and announces it to the program, unless the mailbox is full.
    fn queue_datagram(&mut self, datagram: Datagram, find: FindSocket<'_>) {
        let has_token = self.mailbox.peek().is_some();
        let is_queued = self.mailbox.push(datagram, MailboxQueue::Received, &self.options);
        if is_queued {
            self.raise_readable_event(has_token, find);
        }
    }

    /// Makes the Unix socket readable, with a new event for an edge-triggered `epoll`, by sending it an empty datagram,
    /// the token. The socket holds at most one token, so an earlier one is removed first.
    ///
    /// Failures are ignored, because the program may have closed the socket, and then nothing waits for the event.
    fn raise_readable_event(&self, has_token: bool, find: FindSocket<'_>) {
        if self.is_read_shut {
            // The socket takes no more tokens, but repeating the shutdown is an event too.
            if let Some(unix_socket) = self.find_unix_socket(find) {
                shutdown(&unix_socket, Shutdown::Read).ok();
            }
            return;
        }

        if has_token {
            let Some(unix_socket) = self.find_unix_socket(find) else { return };
            self.remove_token(&unix_socket);
        }
        if let Some(endpoint) = &self.endpoint {
            send(endpoint, &[], SEND_FLAGS).ok();
        }
    }

    /// Returns the next datagram, and removes it unless `peeks` is set. A pending error is reported and cleared first.
    pub(crate) fn receive_datagram(&mut self, unix_socket: &OwnedFd, peeks: bool) -> Result<Datagram, Errno> {
        self.report_pending_error(unix_socket)?;
        if peeks {
            return self.mailbox.peek().cloned().ok_or(Errno::AGAIN);
        }

        let datagram = self.mailbox.pop(MailboxQueue::Received).ok_or(Errno::AGAIN)?;
        let stays_readable = self.mailbox.peek().is_some() || self.is_read_shut;
        if !stays_readable {
            self.remove_token(unix_socket);
        }
        Ok(datagram)
    }

    /// Removes and returns the next refused datagram (`MSG_ERRQUEUE`). The socket has an error while more remain.
    pub(crate) fn receive_refusal(&mut self, unix_socket: &OwnedFd) -> Result<Datagram, Errno> {
        let datagram = self.mailbox.pop(MailboxQueue::Refused).ok_or(Errno::AGAIN)?;
        if self.mailbox.has_refusals() {
            self.error = Some(Errno::CONNREFUSED);
        } else {
            self.error = None;
            // Reading the error clears `POLLERR`.
            socket_error(unix_socket).ok();
        }
        Ok(datagram)
    }

    /// Empties the queue of refused datagrams, and clears `POLLERR` unless an error is pending.
    pub(super) fn discard_refusals(&mut self, unix_socket: &OwnedFd) {
        while self.mailbox.pop(MailboxQueue::Refused).is_some() {}
        if self.error.is_none() {
            socket_error(unix_socket).ok();
        }
    }
}

impl Network {
    /// Prepares a UDP socket to receive: gives it a port and an endpoint unless it has them.
    pub(crate) fn open_mailbox(&mut self, id: SocketId, unix_socket: &OwnedFd) -> Result<(), Errno> {
        if self.sockets[&id].endpoint.is_none() {
            self.prune_endpoints();
            self.attach_datagram_endpoint(id, unix_socket)?;
        }
        // Linux reports a lack of ephemeral UDP ports as `EAGAIN`.
        self.ensure_port(id).map_err(|_| Errno::AGAIN)?;
        let Socket { node, local, .. } = self.sockets[&id];
        self.ports(Protocol::Udp).on_listen(node, local.port());
        Ok(())
    }

    /// Creates the tracer's endpoint for a UDP socket, connects the two to each other, and watches the endpoint.
    fn attach_datagram_endpoint(&mut self, id: SocketId, unix_socket: &OwnedFd) -> Result<(), Errno> {
        self.socket_mut(id).ensure_named(unix_socket)?;
        let endpoint = local_socket(SocketType::DGRAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        let endpoint_name = autobind(&endpoint)?;
        let socket_name = self.sockets[&id].name.as_ref().expect("the socket was named above");
        connect(unix_socket, &endpoint_name)?;
        connect(&endpoint, socket_name)?;

        epoll::add(&self.epoll, &endpoint, epoll::EventData::new_u64(id), epoll::EventFlags::IN)?;
        self.socket_mut(id).endpoint = Some(endpoint);
        self.mailboxes.insert(id);
        Ok(())
    }

    /// Removes the UDP sockets that have been closed, once enough endpoints have accumulated.
    fn prune_endpoints(&mut self) {
        if self.mailboxes.len() >= self.prune_at {
            for id in self.mailboxes.clone() {
                if !self.sockets[&id].is_open() {
                    self.remove(id);
                }
            }
            self.prune_at = PRUNE_THRESHOLD.max(2 * self.mailboxes.len());
        }
    }

    /// Implements `connect` for UDP: sets the default destination, or clears it if `to` is `None`.
    pub(crate) fn associate(&mut self, id: SocketId, to: Option<SocketAddr>) -> Result<(), Errno> {
        let Some(to) = to else {
            self.dissociate(id);
            return Ok(());
        };
        let route = self.route(id, to)?;
        let socket = self.socket_mut(id);
        socket.state = SocketState::Associated(route.to);
        socket.local.set_ip(route.source);
        Ok(())
    }

    /// Returns a UDP socket to the unconnected state, and to the address that the program has bound.
    fn dissociate(&mut self, id: SocketId) {
        self.release_ephemeral_port(id);
        let socket = self.socket_mut(id);
        socket.state = SocketState::Idle;
        socket.local = socket.requested;
    }

    /// Sends a datagram to `to`, or to the connected peer. The socket's [mailbox](Network::open_mailbox) must be open.
    /// `unix_socket` is `None` if the call was not trapped, and so cannot report a pending error.
    pub(crate) fn send_datagram(
        &mut self,
        id: SocketId,
        unix_socket: Option<&OwnedFd>,
        to: Option<SocketAddr>,
        bytes: Vec<u8>,
        now: Time,
    ) -> Result<(), Errno> {
        let to = to.or(self.peer(id)).ok_or(Errno::DESTADDRREQ)?;
        let route = self.route(id, to)?;
        let max_payload = if route.to.is_ipv4() { MAX_V4_PAYLOAD } else { MAX_V6_PAYLOAD };
        if bytes.len() > max_payload {
            return Err(Errno::MSGSIZE);
        }

        let socket = self.socket_mut(id);
        if let Some(unix_socket) = unix_socket {
            socket.report_pending_error(unix_socket)?;
        }
        if socket.is_write_shut {
            return Err(Errno::PIPE);
        }

        if let Some(unix_socket) = unix_socket {
            raise_writable_event(unix_socket);
        }
        let link = NodeLink { from: socket.node, to: route.node };
        let from = SocketAddr::new(route.source, socket.local.port());
        self.transmit_datagram(link, from, route.to, bytes, now);
        Ok(())
    }

    /// Records a datagram's transfer and schedules its arrival. The link may drop or duplicate the datagram.
    fn transmit_datagram(&mut self, link: NodeLink, from: SocketAddr, to: SocketAddr, bytes: Vec<u8>, now: Time) {
        let fault = self.paths.on_data(link, Protocol::Udp);
        let Delivery::Arrives { after, .. } = self.paths.cross_with(fault, link, now) else {
            self.record_transfer(link, to.port(), bytes.len(), now, None);
            return;
        };

        let datagram = Datagram { from, to, bytes, at: now + after };
        self.record_transfer(link, to.port(), datagram.bytes.len(), now, Some(datagram.at));
        if let Some(delay) = fault.repeated_after {
            let copy = Datagram { at: datagram.at + delay, ..datagram.clone() };
            self.record_transfer(link, to.port(), copy.bytes.len(), now, Some(copy.at));
            self.schedule(copy.at, Event::Datagram(link, copy));
        }
        self.schedule(datagram.at, Event::Datagram(link, datagram));
    }

    /// Sends the datagrams that a program has written to its Unix socket with a call that is not trapped.
    pub(super) fn forward_datagrams(&mut self, id: SocketId, now: Time) {
        while let Some(bytes) = self.take_written_datagram(id) {
            self.effects.has_progressed = true;
            // The call has returned already, so an error cannot be reported.
            self.send_datagram(id, None, None, bytes, now).ok();
        }
    }

    /// Removes and returns the next datagram in a socket's endpoint, if the socket still exists and has one.
    fn take_written_datagram(&mut self, id: SocketId) -> Option<Vec<u8>> {
        let endpoint = self.sockets.get(&id)?.endpoint.as_ref()?;
        let (length, _) = recv(endpoint, &mut self.chunk[..], RecvFlags::DONTWAIT).ok()?;
        Some(self.chunk[..length].to_vec())
    }

    /// Queues a datagram that has arrived, or refuses it if no socket accepts it.
    pub(super) fn on_datagram(&mut self, link: NodeLink, datagram: Datagram, find: FindSocket<'_>) {
        if let Some(id) = self.receiver(Protocol::Udp, link.to, datagram.from, datagram.to) {
            self.effects.nodes.insert(link.to);
            self.socket_mut(id).queue_datagram(datagram, find);
            return;
        }

        let way_back = NodeLink { from: link.to, to: link.from };
        if let Delivery::Arrives { after, .. } = self.paths.cross(way_back, datagram.at) {
            self.schedule(datagram.at + after, Event::Refusal(way_back, datagram));
        }
    }

    /// Reports to the sender of a datagram that no socket accepted it (ICMP "port unreachable").
    pub(super) fn on_refusal(&mut self, node: usize, datagram: Datagram, find: FindSocket<'_>) {
        // The refusal goes to the socket that would get a reply.
        let Some(id) = self.receiver(Protocol::Udp, node, datagram.to, datagram.from) else { return };
        self.effects.nodes.insert(node);
        let socket = self.socket_mut(id);

        let queue_option = if datagram.to.is_ipv4() { QUEUE_V4_REFUSALS } else { QUEUE_V6_REFUSALS };
        let queues_refusals = socket.options.is_on(queue_option);
        // An unconnected socket learns of refusals only if it has asked to queue them.
        if socket.is_idle() && !queues_refusals {
            return;
        }

        if queues_refusals {
            socket.mailbox.push(datagram, MailboxQueue::Refused, &socket.options);
        }
        socket.error = Some(Errno::CONNREFUSED);
        if let Some(unix_socket) = socket.find_unix_socket(find) {
            socket.show_error(&unix_socket);
        }
    }
}
