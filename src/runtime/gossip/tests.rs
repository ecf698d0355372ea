//! Tests each limit of gossip from both sides. The tests spell out the values, so that they also notice a changed one.

mod numbers;
mod sizes;
mod times;

use super::header::Header;
use super::log::Log;
use super::message::Message;
use super::replica::Replica;
use crate::node::Peer;
use crate::time::{Duration, Time};
use crate::wire::{Field, Line, PADDING, Reader};

/// The incarnation of the nodes in these tests.
pub(super) const STARTED: u64 = 1_763_838_000_000_000;

/// Returns a new replica of the node `me`, in a cluster that has one higher-numbered node.
pub(super) fn replica(me: usize, max_staleness: Option<Duration>) -> Replica {
    Replica::new(Peer::at(me), STARTED, me + 2, max_staleness, Log::default())
}

/// Encodes the message that `write` ends, and passes it to `read`. Returns `None` if the receiver refuses the message.
pub(super) fn receive<R>(write: impl FnOnce(Line<'_>), read: impl FnOnce(Message<'_>) -> R) -> Option<R> {
    let mut line = Vec::new();
    write(Line::begin(&mut line, b"{\"src\":\"n1\",\"dest\":\"", b"n0", "gossip"));
    let length = line.len() - 1;
    line.resize(length + PADDING, 0);
    Reader::default().read(&mut line, length, |envelope| {
        Message::read(envelope.expect("the line is a valid message").body).ok().map(read)
    })
}

/// Like [`receive`], for a message that has only a header.
fn receive_header<R>(header: Header, read: impl FnOnce(Message<'_>) -> R) -> Option<R> {
    receive(|line| header.write(line, STARTED, Time::ZERO, &mut Vec::new()), read)
}
