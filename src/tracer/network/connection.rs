//! A connection between two sockets: how it is established, what is handed over, and how it ends.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, Timespec, epoll, poll};
use rustix::io::Errno;
use rustix::net::sockopt::set_socket_send_buffer_size;
use rustix::net::{
    RecvFlags, SendFlags, Shutdown, SocketFlags, SocketType, accept_with, connect, recv, send, shutdown,
};

use super::sockets::{Place, Socket, State};
use super::stream::{Crossing, Segment, Stream};
use super::{Event, Exchanged, Find, KNOCK_AGAIN, MAX_KNOCKS, Network, local_socket};
use gossip_gloomers_runtime::time::Time;

/// The number of a connection, from 1 in the order of their beginnings.
pub(crate) type ConnectionId = u64;

/// The side that has asked for a connection, and the one that listened.
pub(super) const CLIENT: usize = 0;
pub(super) const SERVER: usize = 1;
/// How many bytes of one side may be under way, as with the buffers of TCP.
const WINDOW: usize = 1 << 20;
/// What the kernel keeps for a program that does not read: half of the common maximum (`wmem_max`).
pub(crate) const ROOM: usize = 212_992;

/// A connection, or what is to become one.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) sides: [Side; 2],
}

/// One side of a connection.
#[derive(Debug)]
pub(super) struct Side {
    pub(super) node: usize,
    pub(super) address: SocketAddr,
    /// Where its program has the socket, once it has one.
    pub(super) place: Option<Place>,
    /// The other end of that socket; `None` before there is one, and when the program cannot be reached any more.
    end: Option<OwnedFd>,
    /// How many bytes keep the program from writing until the connection is established.
    plug: usize,
    /// What the program sends.
    pub(super) stream: Stream,
    /// How much of that is not with the other program.
    under_way: usize,
    /// What has arrived for the program, and was not handed over.
    pub(super) arrived: VecDeque<Segment>,
    /// Whether it was told that nothing more will come.
    is_told_end: bool,
}

impl Side {
    pub(super) fn new(node: usize, address: SocketAddr, place: Option<Place>) -> Self {
        Self {
            node,
            address,
            place,
            end: None,
            plug: 0,
            stream: Stream::default(),
            under_way: 0,
            arrived: VecDeque::new(),
            is_told_end: false,
        }
    }

    /// Reads what keeps the program from writing.
    fn unplug(&mut self, chunk: &mut [u8]) {
        while self.plug > 0
            && let Some(end) = &self.end
        {
            let most = chunk.len().min(self.plug);
            let Ok((taken @ 1.., _)) = recv(end, &mut chunk[..most], RecvFlags::DONTWAIT) else { return };
            self.plug -= taken;
        }
    }
}

impl Network {
    /// Connects the socket of a program with an end here. If the program is not to write yet, its buffer is filled.
    pub(super) fn attach(&mut self, id: ConnectionId, socket: &OwnedFd, is_plugged: bool) -> Result<(), Errno> {
        let Some(connection) = self.connections.get_mut(&id) else { return Err(Errno::NOTCONN) };
        let side = &mut connection.sides[CLIENT];
        // One may be left for which there was no descriptor.
        while accept_with(&self.door, SocketFlags::CLOEXEC).is_ok() {}
        connect(socket, &self.door_name)?;
        side.end = Some(accept_with(&self.door, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?);
        if is_plugged {
            // The smallest buffer is full soonest.
            set_socket_send_buffer_size(socket, 0)?;
            while let Ok(sent) = send(socket, &self.chunk[..1024], SendFlags::DONTWAIT) {
                side.plug += sent;
            }
        }
        Ok(())
    }

    /// A program does not wait for its connection any more, but may ask whether there is one.
    pub(crate) fn go_on_connecting(&mut self, id: ConnectionId, find: Find<'_>) {
        let client = self.connections.get(&id).map(|found| &found.sides[CLIENT]);
        if let Some(socket) = client.and_then(|client| client.place.as_ref()).and_then(find) {
            self.attach(id, &socket, true).ok();
        }
    }

    /// Reads from now on what a program writes.
    fn follow(&self, id: ConnectionId, side: usize) -> Result<(), Errno> {
        let Some(end) = self.connections.get(&id).and_then(|found| found.sides[side].end.as_ref()) else {
            return Ok(());
        };
        let which = epoll::EventData::new_u64(id << 1 | side as u64);
        set_socket_send_buffer_size(end, ROOM)?;
        epoll::add(&self.ends, end, which, epoll::EventFlags::IN)
    }

    /// A client asks for a connection.
    pub(super) fn knock(&mut self, id: ConnectionId, lost: u32, now: Time) {
        self.send_between(id, CLIENT, lost, now, Event::Request(id, lost));
    }

    /// Sends a part of the handshake; if it is lost, the client begins again.
    fn send_between(&mut self, id: ConnectionId, from: usize, lost: u32, now: Time, event: Event) {
        let Some(connection) = self.connections.get(&id) else { return };
        let (here, there) = (connection.sides[from].node, connection.sides[1 - from].node);
        match self.paths.cross(here, there, now) {
            Crossing::Arrives { after, .. } => self.schedule(now + after, event),
            Crossing::Lost => {
                let next = if lost < MAX_KNOCKS {
                    Event::Knock(id, lost + 1)
                } else {
                    Event::Answer(id, Err(Errno::TIMEDOUT))
                };
                self.schedule(now + KNOCK_AGAIN * (1 << lost), next);
            }
        }
    }

    /// A request for a connection arrives.
    pub(super) fn on_request(&mut self, id: ConnectionId, lost: u32, now: Time) {
        let Some(Side { node, address, .. }) = self.connections.get(&id).map(|found| &found.sides[SERVER]) else {
            return;
        };
        let answer = self.ports.listener(*node, *address).map(drop).ok_or(Errno::CONNREFUSED);
        self.send_between(id, SERVER, lost, now, Event::Answer(id, answer));
    }

    /// The answer to a request for a connection arrives.
    pub(super) fn on_answer(
        &mut self,
        id: ConnectionId,
        answer: Result<(), Errno>,
        now: Time,
        find: Find<'_>,
        done: &mut Exchanged,
    ) {
        let Some(Connection { sides: [client, server] }) = self.connections.get(&id) else { return };
        let (node, peer, waits) = (client.node, server.address, client.end.is_none());
        let socket = client.place.as_ref().and_then(|place| find(place).map(|socket| (socket, place.cookie)));
        let Some((socket, cookie)) = socket else {
            // The program has given up.
            self.connections.remove(&id);
            return;
        };
        let answer = match answer {
            Ok(()) if waits => self.attach(id, &socket, false),
            answer => answer,
        };
        done.nodes.insert(node);
        done.answered.push((node, id, answer.map_or_else(|error| -i64::from(error.raw_os_error()), |()| 0)));
        if let Some(state) = self.sockets.get_mut(&cookie) {
            state.state = match answer {
                Ok(()) => State::Connected(peer),
                Err(_) if waits => State::Idle,
                Err(error) => State::Failed(error),
            };
        }
        if answer.is_err() {
            // The end that is closed with unread data makes the kernel report an error.
            self.connections.remove(&id);
            return;
        }
        if let Some(found) = self.connections.get_mut(&id) {
            found.sides[CLIENT].unplug(&mut self.chunk);
        }
        set_socket_send_buffer_size(&socket, ROOM).ok();
        self.follow(id, CLIENT).ok();
        self.transmit(id, CLIENT, Some(Segment::Established), now);
    }

    /// Reads what the program of one side has written.
    pub(super) fn read(&mut self, id: ConnectionId, from: usize, now: Time, done: &mut Exchanged) {
        loop {
            let Some(side) = self.connections.get_mut(&id).map(|found| &mut found.sides[from]) else { return };
            let Some(end) = side.end.as_ref().filter(|_| side.under_way < WINDOW) else { return };
            let resets = || side.place.and_then(|place| self.sockets.get(&place.cookie)).is_some_and(Socket::resets);
            let read = match recv(end, &mut self.chunk[..], RecvFlags::DONTWAIT) {
                Ok((0, _)) if resets() => Err(Errno::CONNRESET),
                read => read,
            };
            let segment = match read {
                Err(Errno::AGAIN | Errno::INTR) => return,
                // It has closed its socket without having read everything, or without lingering.
                Err(_) => {
                    done.any = true;
                    return self.abort(id, from, now);
                }
                Ok((0, _)) => {
                    epoll::delete(&self.ends, end).ok();
                    Segment::End
                }
                Ok((taken, _)) => {
                    side.under_way += taken;
                    // It may be waiting for room.
                    done.nodes.insert(side.node);
                    Segment::Bytes(self.chunk[..taken].to_vec())
                }
            };
            done.any = true;
            let is_end = segment == Segment::End;
            self.transmit(id, from, Some(segment), now);
            if is_end {
                return;
            }
        }
    }

    /// Hands over to a program what has arrived for it, as far as the kernel has room.
    pub(super) fn hand_over(&mut self, id: ConnectionId, to: usize, now: Time, done: &mut Exchanged) {
        self.stuck.remove(&(id, to));
        while let Some(connection) = self.connections.get_mut(&id) {
            let [ref mut client, ref mut server] = connection.sides;
            let (side, other) = if to == SERVER { (server, client) } else { (client, server) };
            let Some(segment) = side.arrived.front_mut() else { return };
            let handed = match (segment, &side.end) {
                (Segment::Established, _) => self.greet(id),
                // A program that has closed its socket does not mind.
                (Segment::End, None) => {
                    self.connections.remove(&id);
                    return;
                }
                (Segment::End, Some(end)) => {
                    shutdown(end, Shutdown::Write).ok();
                    side.is_told_end = true;
                    if other.is_told_end {
                        done.nodes.extend([side.node, other.node]);
                        self.connections.remove(&id);
                        return;
                    }
                    Ok(())
                }
                (Segment::Bytes(_), None) => Err(Errno::PIPE),
                (Segment::Bytes(bytes), Some(end)) => send(end, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)
                    // The sender does not learn that a program has only shut down reading.
                    .or_else(|error| if error == Errno::PIPE && !is_closed(end) { Ok(bytes.len()) } else { Err(error) })
                    .and_then(|sent| {
                        other.under_way -= sent;
                        done.nodes.insert(side.node);
                        done.any = true;
                        bytes.drain(..sent);
                        if bytes.is_empty() { Ok(()) } else { Err(Errno::AGAIN) }
                    }),
            };
            let Some(side) = self.connections.get_mut(&id).map(|found| &mut found.sides[to]) else { return };
            match handed {
                Ok(()) => {
                    side.arrived.pop_front();
                    done.nodes.insert(side.node);
                }
                Err(Errno::AGAIN) => {
                    self.stuck.insert((id, to));
                    return;
                }
                Err(_) => return self.abort(id, to, now),
            }
        }
    }

    /// An established connection reaches the socket that listens for it, where it can be accepted.
    fn greet(&mut self, id: ConnectionId) -> Result<(), Errno> {
        let Some(server) = self.connections.get(&id).map(|found| &found.sides[SERVER]) else { return Ok(()) };
        let (cookie, name) = self.ports.listener(server.node, server.address).ok_or(Errno::CONNREFUSED)?;
        let end = local_socket(SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        connect(&end, name)?;
        if let Some(State::Listening(waiting)) = self.sockets.get_mut(&cookie).map(|socket| &mut socket.state) {
            waiting.push_back(id);
        }
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.sides[SERVER].end = Some(end);
        }
        self.follow(id, SERVER)
    }

    /// The program of one side has closed its socket and will never read what is sent to it, which the other side is
    /// told.
    fn abort(&mut self, id: ConnectionId, from: usize, now: Time) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let side = &mut connection.sides[from];
        side.end = None;
        side.arrived.clear();
        let (here, last_arrival) = (side.node, side.stream.last_arrival());
        let there = connection.sides[1 - from].node;
        // A reset does not overtake what was sent before.
        if let Crossing::Arrives { after, .. } = self.paths.cross(here, there, now) {
            self.schedule(last_arrival.max(now + after), Event::Reset(id, 1 - from));
        }
    }

    /// Makes the program of one side see a connection that was reset.
    pub(super) fn break_off(&mut self, id: ConnectionId, side: usize, find: Find<'_>, done: &mut Exchanged) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let broken = &mut connection.sides[side];
        done.nodes.insert(broken.node);
        if let Some(socket) = broken.place.as_ref().filter(|_| broken.end.is_some()).and_then(find) {
            // The kernel reports a reset if an end is closed with unread data.
            send(&socket, &[0], SendFlags::DONTWAIT | SendFlags::NOSIGNAL).ok();
        }
        broken.end = None;
        if connection.sides.iter().all(|side| side.end.is_none()) {
            self.connections.remove(&id);
        }
    }
}

/// Whether a program has closed both directions of the socket that has this other end.
fn is_closed(end: &OwnedFd) -> bool {
    let mut entries = [PollFd::new(end, PollFlags::HUP)];
    rustix::io::retry_on_intr(|| poll(&mut entries, Some(&Timespec::default()))) == Ok(1)
}
