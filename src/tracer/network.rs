//! The network between the programs of a run: TCP and UDP in virtual time.
//!
//! What a program takes for a socket of TCP is a Unix socket for the kernel, whose other end is here. So a run uses no
//! port of the machine, nothing leaves it, and no timer or background work of the kernel decides anything. What a
//! program has written when every thread waits is one segment; it crosses [`Links`] and is then written to the other
//! program's socket.

mod address;
mod connection;
mod datagrams;
mod paths;
mod ports;
mod sockets;
mod stream;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};

use chacha20::ChaCha8Rng;
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, bind, getsockname, listen, socket_with};

use connection::{Connection, SERVER};
use datagrams::{Datagram, IS_DATAGRAM, Peers};
use gossip_gloomers_runtime::time::{Duration, Time};
use paths::Paths;
use ports::Ports;
use stream::{Segment, Step};

pub(crate) use address::{Family, LONGEST};
pub(crate) use connection::{ConnectionId, ROOM};
pub(crate) use datagrams::sender;
pub(crate) use sockets::{Cookie, Place, Socket};

/// Draws one delay each time it is called.
pub type DrawDelay = Box<dyn FnMut() -> Duration>;

/// The links between nodes.
pub trait Links {
    /// How long a segment needs from one node to another if it leaves now; `None` if it is lost.
    fn latency(&mut self, from: usize, to: usize) -> Option<Duration>;

    /// Whether nothing gets from one node to another at present.
    fn is_cut(&self, from: usize, to: usize) -> bool;
}

/// Data that one node has sent to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    /// The sender, by its index.
    pub from: usize,
    /// The receiver.
    pub to: usize,
    /// The port of the one that listened.
    pub port: u16,
    /// How much it was.
    pub bytes: usize,
    /// When it was sent.
    pub sent: Time,
    /// What became of it.
    pub fate: Fate,
}

/// What becomes of data between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It arrives at this time.
    Arrives(Time),
    /// The link was cut.
    Cut,
    /// It was lost.
    Lost,
}

/// How many transfers are remembered, the first ones: more than a page can show.
const MAX_TRANSFERS: usize = 200_000;

/// The first interval at which a request for a connection is repeated, and how often (`tcp_syn_retries`): it fails
/// after two minutes.
const KNOCK_AGAIN: Duration = Duration::from_secs(1);
const MAX_KNOCKS: u32 = 6;
/// The maximum of bytes that are read at a time, and of ends that are looked at.
const CHUNK: usize = 64 << 10;
const MAX_ENDS: usize = 256;

/// What happens at some time.
#[derive(Debug)]
enum Event {
    /// A request for a connection is sent, for which this many were lost.
    Knock(ConnectionId, u32),
    /// It arrives.
    Request(ConnectionId, u32),
    /// The answer arrives.
    Answer(ConnectionId, Result<(), Errno>),
    /// A segment arrives for this side.
    Arrival(ConnectionId, usize, Segment),
    /// This side sends again what was lost.
    Retry(ConnectionId, usize),
    /// A datagram arrives.
    Datagram(Datagram),
    /// This side learns that the other has closed its socket, or has waited for it for too long.
    Reset(ConnectionId, usize),
}

/// What an exchange has changed.
#[derive(Debug, Default)]
pub(crate) struct Exchanged {
    /// Nodes for whose programs a descriptor may have become ready.
    pub(crate) nodes: BTreeSet<usize>,
    /// Calls of `connect` that were waiting: the node, for which connection, and what they return.
    pub(crate) answered: Vec<(usize, ConnectionId, i64)>,
    /// Whether there was anything.
    pub(crate) any: bool,
}

/// Finds the open socket of a program.
pub(crate) type Find<'a> = &'a dyn Fn(&Place) -> Option<OwnedFd>;

/// All sockets, connections and segments of a run.
pub(crate) struct Network {
    paths: Paths,
    sockets: HashMap<Cookie, Socket>,
    ports: Ports,
    datagram_ports: Ports,
    peers: Peers,
    connections: BTreeMap<ConnectionId, Connection>,
    events: BTreeMap<(Time, u64), Event>,
    /// How many connections and events there were.
    last_connection: ConnectionId,
    last_event: u64,
    /// Sides for whose program something has arrived that the kernel has no room for.
    stuck: BTreeSet<(ConnectionId, usize)>,
    /// Tells which programs have written.
    ends: OwnedFd,
    /// Where the socket of a program meets its other end.
    door: OwnedFd,
    door_name: SocketAddrUnix,
    chunk: Vec<u8>,
    transfers: Vec<Transfer>,
    /// What programs read as `/etc/hosts`.
    hosts: OwnedFd,
}

impl Network {
    /// A network for nodes of these names.
    pub(crate) fn new(names: &[String], rng: &mut ChaCha8Rng) -> io::Result<Self> {
        let hosts = memfd_create("hosts", MemfdFlags::CLOEXEC)?;
        let machine = rustix::system::uname();
        rustix::io::pwrite(&hosts, address::hosts(names, &machine.nodename().to_string_lossy()).as_bytes(), 0)?;
        let door = local_socket(SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        let door_name = name(&door)?;
        listen(&door, 1)?;
        Ok(Self {
            paths: Paths::new(names.len()),
            sockets: HashMap::new(),
            ports: Ports::of(names.len(), SocketType::STREAM).drawn(rng),
            datagram_ports: Ports::of(names.len(), SocketType::DGRAM).drawn(rng),
            peers: Peers::new(),
            connections: BTreeMap::new(),
            events: BTreeMap::new(),
            last_connection: 0,
            last_event: 0,
            stuck: BTreeSet::new(),
            ends: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            door,
            door_name,
            chunk: vec![0; CHUNK],
            transfers: Vec::new(),
            hosts,
        })
    }

    /// Segments cross these links from now on.
    pub(crate) fn connect_by(&mut self, links: Box<dyn Links>) {
        self.paths.links = links;
    }

    /// Packets spend this time in the network stacks from now on.
    pub(crate) fn set_packet_delay(&mut self, delay: DrawDelay) {
        self.paths.stack_delay = delay;
    }

    /// Draws the time that a packet spends in the network stacks.
    pub(crate) fn draw_packet_delay(&mut self) -> Duration {
        (self.paths.stack_delay)()
    }

    /// The path of the file that names the nodes.
    pub(crate) fn hosts_file(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.hosts.as_raw_fd())
    }

    /// When something happens next.
    pub(crate) fn next(&self) -> Option<Time> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    fn schedule(&mut self, at: Time, event: Event) {
        self.last_event += 1;
        self.events.insert((at, self.last_event), event);
    }

    /// Whether no program has anything to send or to get.
    pub(crate) fn is_silent(&self) -> bool {
        self.connections.is_empty() && self.events.is_empty() && self.peers.is_empty()
    }

    /// Takes what programs have written, and hands over what has arrived by now.
    pub(crate) fn exchange(&mut self, now: Time, find: Find<'_>) -> io::Result<Exchanged> {
        let mut done = Exchanged::default();
        for (connection, side) in self.stuck.clone() {
            self.hand_over(connection, side, now, &mut done);
        }
        self.hand_over_datagrams(&mut done);
        // What is handed over makes room for more of what its sender has written.
        loop {
            self.collect(now, &mut done)?;
            if !self.happen(now, find, &mut done) {
                return Ok(done);
            }
        }
    }

    /// Lets happen what is due; returns whether there was anything.
    fn happen(&mut self, now: Time, find: Find<'_>, done: &mut Exchanged) -> bool {
        let mut any = false;
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= now) {
            any = true;
            match entry.remove() {
                Event::Knock(connection, lost) => self.knock(connection, lost, now),
                Event::Request(connection, lost) => self.on_request(connection, lost, now),
                Event::Answer(connection, answer) => self.on_answer(connection, answer, now, find, done),
                Event::Arrival(connection, side, segment) => {
                    if let Some(found) = self.connections.get_mut(&connection) {
                        found.sides[side].arrived.push_back(segment);
                        self.hand_over(connection, side, now, done);
                    }
                }
                Event::Datagram(datagram) => self.on_datagram(datagram, done),
                Event::Retry(connection, side) => self.transmit(connection, side, None, now),
                Event::Reset(connection, side) => self.break_off(connection, side, find, done),
            }
        }
        done.any |= any;
        any
    }

    /// Reads what programs have written.
    fn collect(&mut self, now: Time, done: &mut Exchanged) -> io::Result<()> {
        let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
        loop {
            let mut ready = Vec::with_capacity(MAX_ENDS);
            rustix::io::retry_on_intr(|| epoll::wait(&self.ends, spare_capacity(&mut ready), Some(&at_once)))?;
            let (is_all, before) = (ready.len() < MAX_ENDS, self.last_event);
            let mut ready: Vec<_> = ready.into_iter().map(|event| event.data.u64()).collect();
            ready.sort_unstable();
            for which in ready {
                if which & IS_DATAGRAM == 0 {
                    self.read(which >> 1, usize::from(which & 1 == 1), now, done);
                } else {
                    self.read_datagrams(which & !IS_DATAGRAM, now, done);
                }
            }
            // Those that have to wait with what they send are ready all the time.
            if is_all || self.last_event == before {
                return Ok(());
            }
        }
    }

    /// Remembers data that one node has sent to another.
    fn note(&mut self, [from, to]: [usize; 2], port: u16, bytes: usize, sent: Time, arrives: Option<Time>) {
        if from == to || bytes == 0 || self.transfers.len() >= MAX_TRANSFERS {
            return;
        }
        let fate = match arrives {
            Some(at) => Fate::Arrives(at),
            None if self.paths.links.is_cut(from, to) => Fate::Cut,
            None => Fate::Lost,
        };
        self.transfers.push(Transfer { from, to, port, bytes, sent, fate });
    }

    /// What nodes have sent each other since this was last asked.
    pub(crate) fn take_transfers(&mut self) -> Vec<Transfer> {
        std::mem::take(&mut self.transfers)
    }

    /// Sends a segment from one side to the other, or again what was lost.
    fn transmit(&mut self, connection: ConnectionId, from: usize, segment: Option<Segment>, now: Time) {
        let Some(found) = self.connections.get_mut(&connection) else { return };
        let (here, there) = (found.sides[from].node, found.sides[1 - from].node);
        let mut cross = || self.paths.cross(here, there, now);
        let stream = &mut found.sides[from].stream;
        let steps = match segment {
            Some(segment) => stream.send(segment, now, &mut cross),
            None => stream.retry(now, &mut cross),
        };
        let port = found.sides[SERVER].address.port();
        for step in steps {
            match step {
                Step::Arrives(at, segment) => {
                    self.note([here, there], port, segment.length(), now, Some(at));
                    self.schedule(at, Event::Arrival(connection, 1 - from, segment));
                }
                Step::Lost(bytes) => self.note([here, there], port, bytes, now, None),
                Step::Retry(at) => self.schedule(at, Event::Retry(connection, from)),
                Step::GiveUp => self.schedule(now, Event::Reset(connection, from)),
            }
        }
    }
}

/// A Unix socket.
fn local_socket(kind: SocketType, flags: SocketFlags) -> rustix::io::Result<OwnedFd> {
    socket_with(AddressFamily::UNIX, kind, flags, None)
}

/// Lets the kernel choose a name for a Unix socket.
fn name(socket: &OwnedFd) -> rustix::io::Result<SocketAddrUnix> {
    bind(socket, &SocketAddrUnix::new_unnamed())?;
    SocketAddrUnix::try_from(getsockname(socket)?)
}
