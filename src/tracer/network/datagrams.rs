//! Simulated UDP. The tracer queues all datagrams itself. The program's Unix datagram socket only makes `poll` and
//! `epoll` work: it holds one empty token while a datagram is queued, and has an error while the UDP socket has one.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::event::epoll;
use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_send_buffer_size, socket_error};
use rustix::net::{
    RecvFlags, SendFlags, Shutdown, SocketFlags, SocketType, connect, connect_unspec, recv, send, shutdown,
};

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

impl Socket {
    /// Makes the underlying Unix socket report `POLLERR`. Linux gives a Unix datagram socket an error when its peer
    /// disconnects with unread data.
    fn show_error(&self, unix_socket: &OwnedFd) {
        if let (Some(endpoint), Some(name)) = (&self.endpoint, &self.name) {
            // An earlier error would make the send fail.
            socket_error(unix_socket).ok();
            send(unix_socket, &[], SendFlags::DONTWAIT | SendFlags::NOSIGNAL).ok();
            // The endpoint now has unread data. It disconnects to raise the error, and reconnects for later traffic.
            connect_unspec(endpoint).and_then(|()| connect(endpoint, name)).ok();
        }
    }

    /// Removes the token, the empty datagram that keeps the Unix socket readable. Leaves its `POLLERR` as it is.
    fn remove_token(&self, unix_socket: &OwnedFd) {
        let receive = || recv(unix_socket, &mut [0; 0], RecvFlags::DONTWAIT);
        // A pending error takes precedence over the token, and reporting it clears it.
        if receive() == Err(Errno::CONNRESET) {
            receive().ok();
            self.show_error(unix_socket);
        }
    }

    /// Queues a datagram unless the mailbox is full, and raises a new event for an edge-triggered `epoll`.
    ///
    /// While datagrams are queued, the Unix socket holds one empty datagram, the token, which keeps it readable.
    /// Sending a fresh token raises the event, so an earlier token is removed first.
    fn queue_datagram(&mut self, datagram: Datagram, find: FindSocket<'_>) {
        let had_token = self.mailbox.next().is_some();
        let is_queued = self.mailbox.push(datagram, MailboxQueue::Received, &self.options);
        if !is_queued {
            return;
        }

        if self.is_read_shut {
            // The socket takes no more tokens, but repeating the shutdown is an event too.
            if let Some(unix_socket) = self.location.as_ref().and_then(find) {
                shutdown(&unix_socket, Shutdown::Read).ok();
            }
            return;
        }

        if had_token {
            let Some(unix_socket) = self.location.as_ref().and_then(find) else { return };
            self.remove_token(&unix_socket);
        }
        if let Some(endpoint) = &self.endpoint {
            send(endpoint, &[], SendFlags::DONTWAIT | SendFlags::NOSIGNAL).ok();
        }
    }

    /// Returns the next datagram, and removes it unless `peeks` is set. A pending error is reported and cleared first.
    pub(crate) fn receive_datagram(&mut self, unix_socket: &OwnedFd, peeks: bool) -> Result<Datagram, Errno> {
        if let Some(error) = self.take_error(unix_socket) {
            return Err(error);
        }
        if peeks {
            return self.mailbox.next().cloned().ok_or(Errno::AGAIN);
        }

        let datagram = self.mailbox.pop(MailboxQueue::Received).ok_or(Errno::AGAIN)?;
        let stays_readable = self.mailbox.next().is_some() || self.is_read_shut;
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
        connect(unix_socket, &autobind(&endpoint)?)?;
        connect(&endpoint, self.sockets[&id].name.as_ref().expect("the socket was named above"))?;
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
            self.release_ephemeral_port(id);
            let socket = self.socket_mut(id);
            socket.state = SocketState::Idle;
            socket.local = socket.requested;
            return Ok(());
        };
        let route = self.route(id, to)?;
        let socket = self.socket_mut(id);
        socket.state = SocketState::Associated(route.to);
        socket.local.set_ip(route.source);
        Ok(())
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
        if let Some(unix_socket) = unix_socket
            && let Some(error) = socket.take_error(unix_socket)
        {
            return Err(error);
        }
        if socket.is_write_shut {
            return Err(Errno::PIPE);
        }

        // On Linux, each datagram that leaves raises a new `EPOLLOUT` event. This datagram bypasses the Unix socket, so
        // the event is raised by setting the size of its buffer.
        if let Some(unix_socket) = unix_socket {
            set_socket_send_buffer_size(unix_socket, MAX_BUFFER_BYTES as usize).ok();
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
        while let Some(endpoint) = self.sockets.get(&id).and_then(|socket| socket.endpoint.as_ref())
            && let Ok((length, _)) = recv(endpoint, &mut self.chunk[..], RecvFlags::DONTWAIT)
        {
            self.effects.has_progressed = true;
            self.send_datagram(id, None, None, self.chunk[..length].to_vec(), now).ok();
        }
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
        if let Some(unix_socket) = socket.location.as_ref().and_then(find) {
            socket.show_error(&unix_socket);
        }
    }
}
