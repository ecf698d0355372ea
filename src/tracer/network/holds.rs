//! Keeps the packets that reach the end of a held link, and delivers them in order when the link is released.
//!
//! The link acts like a proxy that buffers: the sender's TCP gets its acknowledgments, and retransmits nothing.

use std::collections::BTreeMap;

use gossip_gloomers_runtime::time::Time;
use rustix::io::Errno;

use super::connection::{CLIENT, SERVER};
use super::{Event, EventKey, Network, TransferOutcome};

/// The arrival time that a transfer has while it is held.
const NEVER: Time = Time::from_nanos(u64::MAX);

/// A packet that waits at the end of a held link.
#[derive(Debug)]
pub(super) struct HeldPacket {
    key: EventKey,
    arrival: Event,
    /// The index of the packet's transfer, if one was recorded.
    transfer: Option<usize>,
}

/// The held packets of each link, in order of arrival.
pub(super) type HeldPackets = BTreeMap<[usize; 2], Vec<HeldPacket>>;

impl Network {
    /// Returns the sender and the receiver of the packet whose arrival an event stands for.
    fn link_of(&self, event: &Event) -> Option<[usize; 2]> {
        let (connection, side) = match *event {
            Event::Datagram(nodes, _) | Event::Refusal(nodes, _) => return Some(nodes),
            // These are timers of one node.
            Event::SynReply(_, Err(Errno::TIMEDOUT))
            | Event::Reset(_, _, Errno::TIMEDOUT)
            | Event::SendSyn(..)
            | Event::Retry(..)
            | Event::Probe(..) => return None,
            Event::SynArrives(connection, _) => (connection, SERVER),
            Event::SynReply(connection, _) => (connection, CLIENT),
            Event::Arrival(connection, side, _) | Event::Reset(connection, side, _) => (connection, side),
        };
        let sides = &self.connections.get(&connection)?.sides;
        Some([sides[1 - side].node, sides[side].node])
    }

    /// Keeps an event that is due if it is an arrival over a held link. Otherwise returns the event.
    pub(super) fn unless_held(&mut self, key: EventKey, event: Event) -> Option<Event> {
        let Some(link) = self.link_of(&event).filter(|[from, to]| self.paths.links.is_held(*from, *to)) else {
            return Some(event);
        };
        self.paths.links.on_held();
        let bytes = match &event {
            Event::Arrival(_, _, segment) => segment.length(),
            Event::Datagram(_, datagram) => datagram.bytes.len(),
            Event::SendSyn(..)
            | Event::SynArrives(..)
            | Event::SynReply(..)
            | Event::Retry(..)
            | Event::Refusal(..)
            | Event::Reset(..)
            | Event::Probe(..) => 0,
        };
        let (wanted, is_recorded) = ((link, bytes, TransferOutcome::Arrives(key.0)), bytes > 0);
        let find = || self.transfers.iter().rposition(|it| ([it.from, it.to], it.bytes, it.fate) == wanted);
        let transfer = is_recorded.then(find).flatten();
        if let Some(index) = transfer {
            self.transfers[index].fate = TransferOutcome::Arrives(NEVER);
        }
        self.held.entry(link).or_default().push(HeldPacket { key, arrival: event, transfer });
        None
    }

    /// Returns when the first packet of a released link arrived at the end of that link.
    pub(super) fn first_released(&self) -> Option<Time> {
        let released = self.held.iter().filter(|([from, to], _)| !self.paths.links.is_held(*from, *to));
        released.filter_map(|(_, packets)| Some(packets.first()?.key.0)).min()
    }

    /// Makes the packets of the released links due, ahead of all packets that arrive later.
    pub(super) fn release(&mut self, now: Time) {
        let released = self.held.iter_mut().filter(|([from, to], _)| !self.paths.links.is_held(*from, *to));
        for HeldPacket { key, arrival, transfer } in released.flat_map(|(_, packets)| packets.drain(..)) {
            if let Some(transfer) = transfer.and_then(|index| self.transfers.get_mut(index)) {
                transfer.fate = TransferOutcome::Arrives(now);
            }
            self.events.insert(key, arrival);
        }
        self.held.retain(|_, packets| !packets.is_empty());
    }
}
