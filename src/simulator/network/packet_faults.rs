//! Applies a scenario's steps for single messages to the packets of the programs' own sockets.
//!
//! The packets with data on a link are numbered like its messages. Once a link has carried a message, its steps apply
//! only to messages.

use std::collections::{HashMap, HashSet};

use super::fault::{Faults, MessageFault, add};
use super::link::{Link, MessagePosition};

/// The scripted faults of packets, and what became of them.
#[derive(Debug, Default)]
pub(super) struct PacketFaults {
    /// For each link, the number of packets with data so far.
    sent: HashMap<Link, u32>,
    planned: HashMap<MessagePosition, Faults>,
    /// For each planned fault that has met its packet, whether it could be applied.
    met: HashMap<(MessagePosition, MessageFault), bool>,
    /// The links with planned faults that have carried a message.
    with_messages: HashSet<Link>,
}

impl PacketFaults {
    pub(super) fn sent(&self, link: Link) -> u32 {
        self.sent.get(&link).copied().unwrap_or(0)
    }

    /// Schedules a fault for the packet at a position. It replaces earlier ones unless `combines` is set.
    pub(super) fn plan(&mut self, position: MessagePosition, fault: MessageFault, combines: bool) {
        add(self.planned.entry(position).or_default(), fault, combines);
    }

    /// Records that a link has carried a message.
    pub(super) fn on_message(&mut self, link: Link) {
        if !self.planned.is_empty() {
            self.with_messages.insert(link);
        }
    }

    /// Counts a packet with data, and returns the faults that apply to it. Records for each fault whether it applied.
    pub(super) fn on_packet(&mut self, link: Link, is_datagram: bool) -> Faults {
        let sent = self.sent.entry(link).or_default();
        *sent = sent.saturating_add(1);
        let position = MessagePosition { link, number: *sent };
        let planned = self.planned.remove(&position).unwrap_or_default();
        // Once a link has carried a message, its planned faults apply only to messages.
        if self.with_messages.contains(&link) {
            return Faults::new();
        }

        let mut faults = Faults::new();
        for fault in planned {
            // Only messages can be replayed.
            if matches!(fault, MessageFault::ReplayedAfter(_)) {
                continue;
            }
            // TCP never delivers data twice.
            let applies = is_datagram || !fault.copies();
            self.met.insert((position, fault), applies);
            if applies {
                faults.push(fault);
            }
        }
        faults
    }

    /// Returns whether a planned fault was applied to its packet, or `None` if it has met no packet.
    pub(super) fn was_applied(&self, position: MessagePosition, fault: MessageFault) -> Option<bool> {
        self.met.get(&(position, fault)).copied()
    }
}
