//! The simulated network between the programs of a run: TCP and UDP in virtual time.
//!
//! Each TCP or UDP socket that a program opens is really a Unix socket whose other end belongs to the tracer. A run
//! therefore uses no real ports, sends nothing off the machine, and does not depend on the kernel's timers or
//! background work. The tracer keeps each socket's state and emulates the calls on it. The Unix socket is kept in a
//! matching state, so that the kernel's `poll` and `epoll` report the right events.
//!
//! `docs/virtual-time.md` lists the differences from Linux that a server is likely to notice. These are the others:
//!
//! - Timeouts are not rounded to the kernel's ticks. The values of uncommon options are not checked, and default to 0.
//! - Sockets that share a port with `SO_REUSEPORT` divide the senders by source port, not by a hash. If several UDP
//!   sockets on one port are connected to the same peer, an IPv4 socket wins, and then the one that was bound last.
//! - A read waits for `SO_RCVLOWAT` bytes, but `poll` and `epoll` report the first byte.
//! - Only datagrams have control messages. Their TTL is 64 and their type of service 0. Packet information is complete
//!   even for a datagram that arrived before it was requested. `MSG_ERRQUEUE` has only refused datagrams.
//! - `TCP_USER_TIMEOUT` counts only retransmissions, and not the wait for a peer whose buffer is full.
//! - A TCP socket becomes unconnected again through `shutdown` while it listens or connects, `connect` with
//!   `AF_UNSPEC`, or a `connect` that reports an earlier failure. It then reports `POLLIN` and `POLLRDHUP` in addition
//!   to `POLLHUP`, and a former listener reports no `POLLOUT`. If it listens or connects again, it leaves its `epoll`
//!   sets, and only the file descriptor used for that call keeps working.
//! - A socket that has listened may connect afterward, and the other way around. Recent kernels refuse both.
//! - A TCP socket that connects to its own address is refused.
//! - A connected IPv6 UDP socket that turns to an IPv4 peer, or back, may get another source address. After it has
//!   disconnected from an IPv4 peer, it receives IPv6 datagrams again.
//! - `shutdown` of an unconnected TCP socket fails as on Linux, but does not mark the socket as shut down.
//! - A writable TCP socket also reports `POLLWRBAND`. No new edge-triggered event follows a refused blocking `connect`
//!   or one with `AF_UNSPEC`, and none is repeated after `shutdown` for writing.
//! - `recvmmsg` does not write the remaining time back, and `SO_RCVTIMEO` limits the whole call.
//! - A send or a receive ignores the protection of its buffer. Only an unmapped buffer gives `EFAULT`.
//! - `sendfile` and `splice` run on the Unix socket. If one blocks, the test loses 40 ms of real time but stays exact.
//!   `preadv2` and `pwritev2` with an offset of -1 also run there, and cannot receive datagrams.

mod address;
mod connection;
mod datagrams;
mod handshake;
mod holds;
mod mailbox;
mod options;
mod paths;
mod ports;
mod power;
mod receiving;
mod socket;
mod socket_calls;
mod stream;
mod transmission;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use chacha20::ChaCha8Rng;
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, bind, getsockname, listen, socket_with};

use connection::{Connection, WINDOW, opposite};
use gossip_gloomers_runtime::time::{Duration, Time};
use holds::HeldPackets;
use paths::{NodeLink, Paths};
use ports::Ports;
use socket::SocketState;
use stream::Segment;

pub(crate) use address::{Family, of_node as address_of_node};
pub(crate) use mailbox::{Control, Datagram};
pub(crate) use options::{LOW_WATER_MARK, MAX_OPTION_BYTES, RECEIVE_TIMEOUT, SEND_TIMEOUT, is_left_to_kernel};
pub(crate) use socket::{
    ConnectionId, Cookie, EntryState, Protocol, Socket, SocketEntry, SocketId, SocketLocation, Underlying,
};

/// Returns a new random delay on each call.
pub type DelaySampler = Box<dyn FnMut() -> Duration>;

/// The links between nodes.
pub trait Links {
    /// Returns the latency of a segment sent now from one node to another, or `None` if the segment is dropped.
    fn latency(&mut self, from: usize, to: usize) -> Option<Duration>;

    /// Returns whether a partition currently blocks traffic from `from` to `to`.
    fn is_partitioned(&self, from: usize, to: usize) -> bool;

    /// Returns the time to add to the latency of a packet sent now from one node to another.
    fn lag(&mut self, _from: usize, _to: usize) -> Duration {
        Duration::ZERO
    }

    /// Returns whether the packets from one node to another are currently held.
    fn is_held(&self, _from: usize, _to: usize) -> bool {
        false
    }

    /// Reports that a packet is being held.
    fn on_held(&mut self) {}

    /// Reports that a packet with new data is sent from one node to another, and returns its fault.
    fn on_data(&mut self, _from: usize, _to: usize, _is_datagram: bool) -> PacketFault {
        PacketFault::default()
    }
}

/// What happens to a single packet. The default is nothing unusual.
#[derive(Debug, Clone, Copy, Default)]
pub struct PacketFault {
    /// Whether the packet is dropped.
    pub is_dropped: bool,
    /// The latency that replaces the link's own.
    pub latency: Option<Duration>,
    /// The time that is added to the latency.
    pub postponed_by: Duration,
    /// The time after which a second copy of a datagram arrives.
    pub repeated_after: Option<Duration>,
}

/// Data that one node has sent to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    /// The index of the sending node.
    pub from: usize,
    /// The index of the receiving node.
    pub to: usize,
    /// The server's port for TCP, or the destination port for UDP.
    pub port: u16,
    /// The size of the payload.
    pub bytes: usize,
    /// The time at which the data was sent.
    pub sent: Time,
    /// Whether and when the data arrives.
    pub fate: TransferOutcome,
}

/// The outcome of a [`Transfer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransferOutcome {
    /// The data arrives at this time.
    Arrives(Time),
    /// A partition dropped the data.
    Partitioned,
    /// The data was dropped for another reason, such as packet loss.
    Dropped,
}

/// The maximum number of transfers recorded, which is more than the report page can show. Later transfers are not
/// recorded.
const MAX_TRANSFERS: usize = 200_000;

/// The maximum number of events fetched by one `epoll_wait`.
const MAX_EPOLL_EVENTS: usize = 256;

/// The position of an event in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EventKey {
    at: Time,
    sequence: u64,
}

/// A scheduled network event.
#[derive(Debug)]
enum Event {
    /// The client sends a SYN. The count is the number of earlier attempts that were dropped.
    SendSyn(ConnectionId, u32),
    /// The SYN reaches the server.
    SynArrives(ConnectionId, u32),
    /// The server's reply to the SYN reaches the client.
    SynReply(ConnectionId, Result<(), Errno>),
    /// A segment reaches the given side.
    Arrival(ConnectionId, usize, Segment),
    /// The given side retransmits its unacknowledged segments.
    Retry(ConnectionId, usize),
    /// A datagram reaches the end of a link.
    Datagram(NodeLink, Datagram),
    /// The node at the end of the link learns that no socket accepted its datagram.
    Refusal(NodeLink, Datagram),
    /// The given side's connection fails, because its peer reset it or retransmission timed out.
    Reset(ConnectionId, usize, Errno),
    /// The given side's keepalive timer expires, unless it has been restarted.
    Probe(ConnectionId, usize),
}

/// The effects of one [`Network::exchange`].
#[derive(Debug, Default)]
pub(crate) struct ExchangeEffects {
    /// The nodes on which a file descriptor may have become ready.
    pub(crate) nodes: BTreeSet<usize>,
    /// The handshakes that have ended, as the client's socket, the connection and the outcome.
    pub(crate) completed_connects: Vec<(SocketId, ConnectionId, Result<(), Errno>)>,
    /// Whether any data moved or any event was processed.
    pub(crate) has_progressed: bool,
}

impl ExchangeEffects {
    /// Records that a segment, or a part of one, has been handed to `node`.
    fn record_progress(&mut self, node: usize) {
        self.nodes.insert(node);
        self.has_progressed = true;
    }
}

/// Returns a duplicate of a program's socket, or `None` if the program has closed it.
pub(crate) type FindSocket<'a> = &'a dyn Fn(&SocketLocation) -> Option<OwnedFd>;

/// All sockets, connections and segments of a run.
pub(crate) struct Network {
    paths: Paths,
    nodes: usize,
    sockets: BTreeMap<SocketId, Socket>,
    by_cookie: HashMap<Cookie, SocketId>,
    /// The most recently assigned socket ID.
    last_socket: SocketId,
    /// The sockets in accept queues, and the addresses of their peers.
    unaccepted: BTreeMap<SocketId, SocketAddr>,
    tcp_ports: Ports,
    udp_ports: Ports,
    /// Whether traffic to a loopback address may go to another node.
    forwards_loopback: bool,
    /// The UDP sockets that have an endpoint.
    mailboxes: BTreeSet<SocketId>,
    /// Closed sockets are next pruned from `mailboxes` when it reaches this size.
    prune_at: usize,
    connections: BTreeMap<ConnectionId, Connection>,
    events: BTreeMap<EventKey, Event>,
    held: HeldPackets,
    /// The most recently assigned connection ID.
    last_connection: ConnectionId,
    /// The sequence number of the last event, which orders events scheduled for the same time.
    last_sequence: u64,
    /// The connection sides whose received data does not fit into the program's socket buffer.
    stuck: BTreeSet<(ConnectionId, usize)>,
    /// The connection sides whose program has written data since the last exchange.
    unsent: BTreeSet<(ConnectionId, usize)>,
    /// The effects that the next exchange returns.
    effects: ExchangeEffects,
    /// An epoll instance that watches the tracer's ends of all sockets for data from programs.
    epoll: OwnedFd,
    /// The listening socket through which a program's socket is connected to the tracer's end.
    listener: OwnedFd,
    listener_name: SocketAddrUnix,
    /// The buffer for reads from Unix sockets.
    chunk: Vec<u8>,
    transfers: Vec<Transfer>,
}

impl Network {
    /// Creates a network for the named nodes.
    pub(crate) fn new(names: &[String], rng: &mut ChaCha8Rng) -> io::Result<Self> {
        let listener = local_socket(SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        let listener_name = autobind(&listener)?;
        listen(&listener, 1)?;
        Ok(Self {
            paths: Paths::new(names.len()),
            nodes: names.len(),
            sockets: BTreeMap::new(),
            by_cookie: HashMap::new(),
            last_socket: 0,
            unaccepted: BTreeMap::new(),
            tcp_ports: Ports::new(rng),
            udp_ports: Ports::new(rng),
            forwards_loopback: true,
            mailboxes: BTreeSet::new(),
            prune_at: datagrams::PRUNE_THRESHOLD,
            connections: BTreeMap::new(),
            events: BTreeMap::new(),
            held: HeldPackets::new(),
            last_connection: 0,
            last_sequence: 0,
            stuck: BTreeSet::new(),
            unsent: BTreeSet::new(),
            effects: ExchangeEffects::default(),
            epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            listener,
            listener_name,
            chunk: vec![0; WINDOW],
            transfers: Vec::new(),
        })
    }

    /// Routes all further traffic over `links`.
    pub(crate) fn set_links(&mut self, links: Box<dyn Links>) {
        self.paths.links = links;
    }

    /// Sets the sampler for the time that each packet spends in the network stacks.
    pub(crate) fn set_packet_delay(&mut self, delay: DelaySampler) {
        self.paths.stack_delay = delay;
    }

    /// Samples the time that a packet spends in the network stacks.
    pub(crate) fn sample_packet_delay(&mut self) -> Duration {
        (self.paths.stack_delay)()
    }

    /// Returns the time of the next event.
    pub(crate) fn next(&self) -> Option<Time> {
        let scheduled = self.events.first_key_value().map(|(key, _)| key.at);
        [scheduled, self.first_released()].into_iter().flatten().min()
    }

    fn schedule(&mut self, at: Time, event: Event) {
        self.last_sequence += 1;
        self.events.insert(EventKey { at, sequence: self.last_sequence }, event);
    }

    /// Adds a socket.
    pub(crate) fn insert(&mut self, socket: Socket) -> SocketId {
        self.last_socket += 1;
        self.sockets.insert(self.last_socket, socket);
        self.last_socket
    }

    /// Records where a program holds a socket, and indexes the socket by its current cookie.
    pub(crate) fn place(&mut self, id: SocketId, location: SocketLocation) {
        let socket = self.socket_mut(id);
        let former_cookie = socket.location.map(|former| former.cookie);
        socket.location = Some(location);
        if former_cookie == Some(location.cookie) {
            return;
        }

        if let Some(cookie) = former_cookie {
            self.by_cookie.remove(&cookie);
        }
        self.by_cookie.insert(location.cookie, id);
    }

    /// Returns the sockets of a node, in order of creation.
    fn sockets_of(&self, node: usize) -> Vec<SocketId> {
        self.sockets.iter().filter(|(_, socket)| socket.node == node).map(|(id, _)| *id).collect()
    }

    /// Returns the simulated socket whose underlying Unix socket has this cookie.
    pub(crate) fn by_cookie(&self, cookie: Cookie) -> Option<SocketId> {
        self.by_cookie.get(&cookie).copied()
    }

    /// Returns the node of a socket, unless the socket has been removed.
    pub(crate) fn node_of(&self, id: SocketId) -> Option<usize> {
        self.sockets.get(&id).map(|socket| socket.node)
    }

    /// Returns the cookie of a socket that a program has open.
    pub(crate) fn cookie(&self, id: SocketId) -> Cookie {
        self.sockets[&id].location.expect("a program holds the socket").cookie
    }

    /// Returns a socket that a program has open.
    pub(crate) fn socket(&self, id: SocketId) -> &Socket {
        &self.sockets[&id]
    }

    pub(crate) fn socket_mut(&mut self, id: SocketId) -> &mut Socket {
        self.sockets.get_mut(&id).expect("an open socket is registered")
    }

    /// Removes a socket that has been closed, unless it has been removed already.
    fn remove(&mut self, id: SocketId) {
        let Some(socket) = self.sockets.get(&id) else { return };
        if let Some(location) = socket.location {
            self.by_cookie.remove(&location.cookie);
        }
        self.release_port(id);
        self.mailboxes.remove(&id);
        self.unaccepted.remove(&id);
        self.sockets.remove(&id);
    }

    /// Removes the sockets of a node whose processes have been killed. Connected sockets lose only their ports, because
    /// the next exchange has to close their connections.
    pub(crate) fn forget(&mut self, node: usize) {
        for id in self.sockets_of(node) {
            if matches!(self.sockets[&id].state, SocketState::Established(..)) {
                self.release_port(id);
            } else {
                self.remove(id);
            }
        }
    }

    /// Returns whether an exchange would have nothing to do.
    pub(crate) fn is_idle(&self) -> bool {
        self.connections.is_empty()
            && self.events.is_empty()
            && self.held.is_empty()
            && self.mailboxes.is_empty()
            && self.effects.completed_connects.is_empty()
    }

    /// Sends the data that programs have written, and delivers the data that has arrived by `now`.
    pub(crate) fn exchange(&mut self, now: Time, find: FindSocket<'_>) -> io::Result<ExchangeEffects> {
        self.release_held_packets(now);
        for (connection, side) in self.stuck.clone() {
            self.deliver(connection, side, now, find);
        }
        // Delivering data opens the sender's window, so there may be more to send.
        loop {
            self.send_written_data(now, find)?;
            let was_any_due = self.process_due_events(now, find);
            if !was_any_due {
                return Ok(std::mem::take(&mut self.effects));
            }
        }
    }

    /// Processes the due events, but sets aside the arrivals over held links. Returns whether any event was due.
    fn process_due_events(&mut self, now: Time, find: FindSocket<'_>) -> bool {
        let mut was_any_due = false;
        while let Some(entry) = self.events.first_entry()
            && entry.key().at <= now
        {
            was_any_due = true;
            let (key, event) = entry.remove_entry();
            match self.held_link_of(&event) {
                Some(link) => self.hold(link, key, event),
                None => self.process(event, now, find),
            }
        }
        self.effects.has_progressed |= was_any_due;
        was_any_due
    }

    fn process(&mut self, event: Event, now: Time, find: FindSocket<'_>) {
        match event {
            Event::SendSyn(connection, retries) => self.send_syn(connection, retries, now),
            Event::SynArrives(connection, retries) => self.on_syn(connection, retries, now),
            Event::SynReply(connection, reply) => self.on_syn_reply(connection, reply, now, find),
            Event::Arrival(connection, side, segment) => self.on_arrival(connection, side, segment, now, find),
            Event::Datagram(link, datagram) => self.on_datagram(link, Datagram { at: now, ..datagram }, find),
            Event::Refusal(link, datagram) => self.on_refusal(link.to, datagram, find),
            Event::Retry(connection, side) => self.retransmit(connection, side, now),
            Event::Reset(connection, side, error) => self.reset(connection, side, error, find),
            Event::Probe(connection, side) => self.on_probe_timer(connection, side, now),
        }
    }

    /// Handles a segment that reaches the side `to`. A side that has lost power does not acknowledge the segment.
    fn on_arrival(&mut self, id: ConnectionId, to: usize, segment: Segment, now: Time, find: FindSocket<'_>) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let receiver = &mut connection.sides[to];
        if receiver.has_vanished() {
            self.on_unacknowledged(id, opposite(to), now);
        } else {
            receiver.arrived.push_back(segment);
            self.deliver(id, to, now, find);
        }
    }

    /// Sends the data that programs have written, and notices the sockets that they have closed.
    fn send_written_data(&mut self, now: Time, find: FindSocket<'_>) -> io::Result<()> {
        loop {
            let sequence_before = self.last_sequence;
            let ready = self.ready_sockets()?;
            self.send_batch(&ready, now, find);

            // A full batch may have left ready sockets out. But sockets with a full window stay ready forever, so
            // another pass follows only if this one has scheduled an event.
            let has_scheduled = self.last_sequence != sequence_before;
            let is_last_batch = ready.len() < MAX_EPOLL_EVENTS;
            if is_last_batch || !has_scheduled {
                return Ok(());
            }
        }
    }

    /// Reads the endpoints of the `ready` sockets that still exist, and then sends all queued TCP data.
    fn send_batch(&mut self, ready: &[SocketId], now: Time, find: FindSocket<'_>) {
        for &id in ready {
            let Some(socket) = self.sockets.get(&id) else { continue };
            match socket.protocol() {
                Protocol::Udp => self.forward_datagrams(id, now),
                Protocol::Tcp => self.on_endpoint(id, now, find),
            }
        }
        for (connection, side) in std::mem::take(&mut self.unsent) {
            self.flush(connection, side, now);
        }
    }

    /// Returns up to [`MAX_EPOLL_EVENTS`] sockets whose endpoint has an event, in order of creation.
    fn ready_sockets(&self) -> io::Result<Vec<SocketId>> {
        let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
        let mut events = Vec::with_capacity(MAX_EPOLL_EVENTS);
        rustix::io::retry_on_intr(|| epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&at_once)))?;
        let mut ready: Vec<_> = events.into_iter().map(|event| event.data.u64()).collect();
        ready.sort_unstable();
        Ok(ready)
    }

    /// Records a transfer of data between two different nodes. `arrives` is `None` if the data was lost.
    fn record_transfer(
        &mut self,
        NodeLink { from, to }: NodeLink,
        port: u16,
        bytes: usize,
        sent: Time,
        arrives: Option<Time>,
    ) {
        if from == to || bytes == 0 || self.transfers.len() >= MAX_TRANSFERS {
            return;
        }
        let fate = match arrives {
            Some(at) => TransferOutcome::Arrives(at),
            None if self.paths.links.is_partitioned(from, to) => TransferOutcome::Partitioned,
            None => TransferOutcome::Dropped,
        };
        self.transfers.push(Transfer { from, to, port, bytes, sent, fate });
    }

    /// Returns the transfers recorded since the previous call.
    pub(crate) fn take_transfers(&mut self) -> Vec<Transfer> {
        std::mem::take(&mut self.transfers)
    }
}

/// Creates a Unix socket.
fn local_socket(kind: SocketType, flags: SocketFlags) -> rustix::io::Result<OwnedFd> {
    socket_with(AddressFamily::UNIX, kind, flags, None)
}

/// Binds a Unix socket to a name chosen by the kernel, and returns that name.
fn autobind(socket: &OwnedFd) -> rustix::io::Result<SocketAddrUnix> {
    bind(socket, &SocketAddrUnix::new_unnamed())?;
    SocketAddrUnix::try_from(getsockname(socket)?)
}
