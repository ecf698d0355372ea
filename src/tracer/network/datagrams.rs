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

use super::mailbox::Datagram;
use super::options::{MAX_BUFFER_BYTES, OptionName};
use super::socket::{Socket, SocketId, SocketState};
use super::stream::Delivery;
use super::{Event, FindSocket, Network, local_socket, name};
use gossip_gloomers_runtime::time::Time;

/// The endpoints of closed sockets are first pruned when the number of endpoints reaches this value. Each endpoint
/// holds a file descriptor.
pub(super) const PRUNE_THRESHOLD: usize = 64;
/// The maximum size of a datagram's payload in IPv4 and in IPv6.
const MAX_V4_PAYLOAD: usize = 65_507;
const MAX_V6_PAYLOAD: usize = 65_527;
/// The options that make a socket queue the refusals of its IPv4 and IPv6 datagrams.
pub(super) const QUEUE_REFUSALS: [OptionName; 2] =
    [(libc::IPPROTO_IP, libc::IP_RECVERR), (libc::IPPROTO_IPV6, libc::IPV6_RECVERR)];

impl Socket {
    /// Makes the underlying Unix socket report `POLLERR`. Linux gives a Unix datagram socket an error when its peer
    /// disconnects with unread data.
    fn show_error(&self, socket: &OwnedFd) {
        if let (Some(endpoint), Some(name)) = (&self.endpoint, &self.name) {
            // An earlier error would make the send fail.
            socket_error(socket).ok();
            send(socket, &[], SendFlags::DONTWAIT | SendFlags::NOSIGNAL).ok();
            connect_unspec(endpoint).and_then(|()| connect(endpoint, name)).ok();
        }
    }

    /// Removes one token from the underlying Unix socket.
    fn remove_token(&self, socket: &OwnedFd) {
        let receive = || recv(socket, &mut [0; 0], RecvFlags::DONTWAIT);
        // A pending error takes precedence over the token, and reporting it clears it.
        if receive() == Err(Errno::CONNRESET) {
            receive().ok();
            self.show_error(socket);
        }
    }

    /// Returns the next datagram, and removes it unless `peeks` is set.
    pub(crate) fn receive_datagram(&mut self, socket: &OwnedFd, peeks: bool) -> Result<Datagram, Errno> {
        if let Some(error) = self.take_error(socket) {
            return Err(error);
        }
        let datagram = if peeks { self.mailbox.next().cloned() } else { self.mailbox.pop(false) };
        // A socket that is shut down for reading stays readable.
        if datagram.is_some() && self.mailbox.next().is_none() && !self.is_read_shut {
            self.remove_token(socket);
        }
        datagram.ok_or(Errno::AGAIN)
    }

    /// Removes and returns the next refused datagram (`MSG_ERRQUEUE`).
    pub(crate) fn receive_refusal(&mut self, socket: &OwnedFd) -> Result<Datagram, Errno> {
        let datagram = self.mailbox.pop(true).ok_or(Errno::AGAIN)?;
        self.error = self.mailbox.has_refusals().then_some(Errno::CONNREFUSED);
        if self.error.is_none() {
            socket_error(socket).ok();
        }
        Ok(datagram)
    }

    /// Empties the queue of refused datagrams.
    pub(super) fn discard_refusals(&mut self, socket: &OwnedFd) {
        while self.mailbox.pop(true).is_some() {}
        if self.error.is_none() {
            socket_error(socket).ok();
        }
    }
}

impl Network {
    /// Prepares a UDP socket to receive: gives it a port and an endpoint unless it has them.
    pub(crate) fn open_mailbox(&mut self, id: SocketId, socket: &OwnedFd) -> Result<(), Errno> {
        if self.sockets[&id].endpoint.is_none() {
            self.prune_endpoints();
            self.socket_mut(id).ensure_named(socket)?;
            let endpoint = local_socket(SocketType::DGRAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
            connect(socket, &name(&endpoint)?)?;
            connect(&endpoint, self.sockets[&id].name.as_ref().expect("the socket was named above"))?;
            epoll::add(&self.epoll, &endpoint, epoll::EventData::new_u64(id), epoll::EventFlags::IN)?;
            self.socket_mut(id).endpoint = Some(endpoint);
            self.mailboxes.insert(id);
        }
        self.ensure_port(id).map_err(|_| Errno::AGAIN)?;
        let Socket { node, local, .. } = self.sockets[&id];
        self.ports(true).on_listen(node, local.port());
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
            let state = self.socket_mut(id);
            (state.state, state.local) = (SocketState::Idle, state.requested);
            return Ok(());
        };
        let route = self.route(id, to)?;
        let state = self.socket_mut(id);
        state.state = SocketState::Associated(route.to);
        state.local.set_ip(route.source);
        Ok(())
    }

    /// Sends a datagram to `to`, or to the connected peer. The socket's [mailbox](Network::open_mailbox) must be open.
    pub(crate) fn send_datagram(
        &mut self,
        id: SocketId,
        socket: Option<&OwnedFd>,
        to: Option<SocketAddr>,
        bytes: Vec<u8>,
        now: Time,
    ) -> Result<(), Errno> {
        let to = to.or(self.peer(id)).ok_or(Errno::DESTADDRREQ)?;
        let route = self.route(id, to)?;
        if bytes.len() > if route.to.is_ipv4() { MAX_V4_PAYLOAD } else { MAX_V6_PAYLOAD } {
            return Err(Errno::MSGSIZE);
        }
        let state = self.socket_mut(id);
        if let Some(error) = socket.and_then(|socket| state.take_error(socket)) {
            return Err(error);
        }
        if state.is_write_shut {
            return Err(Errno::PIPE);
        }
        // On Linux, each datagram that leaves is a new `EPOLLOUT` event. So is setting the size of the buffer.
        socket.map(|socket| set_socket_send_buffer_size(socket, MAX_BUFFER_BYTES as usize));
        let (nodes, from) = ([state.node, route.node], SocketAddr::new(route.source, state.local.port()));
        let fault = self.paths.on_data(nodes[0], nodes[1], true);
        let arrival = match self.paths.cross_with(fault, nodes[0], nodes[1], now) {
            Delivery::Arrives { after, .. } => Some(now + after),
            Delivery::Lost => None,
        };
        self.record_transfer(nodes, to.port(), bytes.len(), now, arrival);
        if let Some(at) = arrival.zip(fault.repeated_after).map(|(at, after)| at + after) {
            self.record_transfer(nodes, to.port(), bytes.len(), now, Some(at));
            self.schedule(at, Event::Datagram(nodes, Datagram { from, to: route.to, bytes: bytes.clone(), at }));
        }
        if let Some(at) = arrival {
            self.schedule(at, Event::Datagram(nodes, Datagram { from, to: route.to, bytes, at }));
        }
        Ok(())
    }

    /// Sends the datagrams that a program has written to its Unix socket with a call that is not trapped.
    pub(super) fn forward_datagrams(&mut self, id: SocketId, now: Time) {
        while let Some(endpoint) = self.sockets.get(&id).and_then(|state| state.endpoint.as_ref())
            && let Ok((length, _)) = recv(endpoint, &mut self.chunk[..], RecvFlags::DONTWAIT)
        {
            self.effects.any = true;
            self.send_datagram(id, None, None, self.chunk[..length].to_vec(), now).ok();
        }
    }

    /// Queues a datagram that has arrived, or refuses it if no socket accepts it.
    pub(super) fn on_datagram(&mut self, [from, to]: [usize; 2], datagram: Datagram, find: FindSocket<'_>) {
        let Some(id) = self.receiver(true, to, [datagram.from, datagram.to]) else {
            if let Delivery::Arrives { after, .. } = self.paths.cross(to, from, datagram.at) {
                self.schedule(datagram.at + after, Event::Refusal([to, from], datagram));
            }
            return;
        };
        self.effects.nodes.insert(to);
        let state = self.socket_mut(id);
        let had_token = state.mailbox.next().is_some();
        if !state.mailbox.push(datagram, false, &state.options) {
            return;
        }
        // Each datagram needs a new token, because it is a new event for an edge-triggered `epoll`.
        if had_token || state.is_read_shut {
            let Some(socket) = state.location.as_ref().and_then(find) else { return };
            if state.is_read_shut {
                // The socket takes no more tokens, but repeating the shutdown is an event too.
                shutdown(&socket, Shutdown::Read).ok();
                return;
            }
            state.remove_token(&socket);
        }
        if let Some(endpoint) = &state.endpoint {
            send(endpoint, &[], SendFlags::DONTWAIT | SendFlags::NOSIGNAL).ok();
        }
    }

    /// Reports to the sender of a datagram that no socket accepted it (ICMP "port unreachable").
    pub(super) fn on_refusal(&mut self, node: usize, datagram: Datagram, find: FindSocket<'_>) {
        let Some(id) = self.receiver(true, node, [datagram.to, datagram.from]) else { return };
        self.effects.nodes.insert(node);
        let state = self.socket_mut(id);
        if state.options.is_on(QUEUE_REFUSALS[usize::from(datagram.to.is_ipv6())]) {
            state.mailbox.push(datagram, true, &state.options);
        } else if state.is_idle() {
            return;
        }
        state.error = Some(Errno::CONNREFUSED);
        if let Some(socket) = state.location.as_ref().and_then(find) {
            state.show_error(&socket);
        }
    }
}
