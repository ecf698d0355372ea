//! Keeps the packets that reach the end of a held link, and delivers them in order when the link is released.
//!
//! The link acts like a proxy that buffers: the sender's TCP gets its acknowledgments, and retransmits nothing.

use std::collections::BTreeMap;

use gossip_gloomers_runtime::time::Time;
use rustix::io::Errno;

use super::connection::{CLIENT, SERVER, opposite};
use super::paths::NodeLink;
use super::{Event, EventKey, Network, TransferOutcome};

/// The arrival time that a transfer has while it is held.
const NEVER: Time = Time::from_nanos(u64::MAX);

/// A packet that waits at the end of a held link.
#[derive(Debug)]
pub(super) struct HeldPacket {
    key: EventKey,
    arrival: Event,
    /// The index of the packet's transfer, if one was recorded.
    transfer_index: Option<usize>,
}

/// The held packets of each link, in order of arrival.
pub(super) type HeldPackets = BTreeMap<NodeLink, Vec<HeldPacket>>;

/// Returns the number of data bytes that arrive with an event.
const fn payload_size(event: &Event) -> usize {
    match event {
        Event::Arrival(_, _, segment) => segment.length(),
        Event::Datagram(_, datagram) => datagram.bytes.len(),
        Event::SendSyn(..)
        | Event::SynArrives(..)
        | Event::SynReply(..)
        | Event::Retry(..)
        | Event::Refusal(..)
        | Event::Reset(..)
        | Event::Probe(..) => 0,
    }
}

impl Network {
    /// Returns the link of the packet whose arrival an event stands for.
    fn link_of(&self, event: &Event) -> Option<NodeLink> {
        let (connection, receiver) = match *event {
            Event::Datagram(link, _) | Event::Refusal(link, _) => return Some(link),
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
        Some(self.connections.get(&connection)?.link_from(opposite(receiver)))
    }

    /// Returns the link over which an event arrives, if that link is held.
    pub(super) fn held_link_of(&self, event: &Event) -> Option<NodeLink> {
        self.link_of(event).filter(|link| self.paths.links.is_held(link.from, link.to))
    }

    /// Sets the arrival of a packet aside until `link` is released. If the packet is in the log of transfers, its
    /// arrival time there becomes `NEVER`, and the release sets it again.
    pub(super) fn hold(&mut self, link: NodeLink, key: EventKey, event: Event) {
        self.paths.links.on_held();
        let transfer_index = self.find_transfer(link, payload_size(&event), key.at);
        if let Some(index) = transfer_index {
            self.transfers[index].fate = TransferOutcome::Arrives(NEVER);
        }
        self.held.entry(link).or_default().push(HeldPacket { key, arrival: event, transfer_index });
    }

    /// Returns the index of the latest recorded transfer with this link, size and time of arrival.
    fn find_transfer(&self, link: NodeLink, bytes: usize, arrival: Time) -> Option<usize> {
        // Packets without data are not recorded.
        if bytes == 0 {
            return None;
        }
        let fate = TransferOutcome::Arrives(arrival);
        self.transfers
            .iter()
            .rposition(|it| it.from == link.from && it.to == link.to && it.bytes == bytes && it.fate == fate)
    }

    /// Returns when the first packet of a released link arrived at the end of that link.
    pub(super) fn first_released(&self) -> Option<Time> {
        let released = self.held.iter().filter(|(link, _)| !self.paths.links.is_held(link.from, link.to));
        released.filter_map(|(_, packets)| Some(packets.first()?.key.at)).min()
    }

    /// Makes the packets of the released links due, ahead of all packets that arrive later.
    pub(super) fn release_held_packets(&mut self, now: Time) {
        for (link, packets) in &mut self.held {
            if self.paths.links.is_held(link.from, link.to) {
                continue;
            }
            for HeldPacket { key, arrival, transfer_index } in packets.drain(..) {
                // `take_transfers` may have emptied the log.
                if let Some(transfer) = transfer_index.and_then(|index| self.transfers.get_mut(index)) {
                    transfer.fate = TransferOutcome::Arrives(now);
                }
                // The key has the original time of arrival, so the packet is due at once and keeps its order.
                self.events.insert(key, arrival);
            }
        }
        self.held.retain(|_, packets| !packets.is_empty());
    }
}
