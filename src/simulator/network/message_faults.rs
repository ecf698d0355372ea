//! Faults that affect individual messages between servers, either at random or as scripted by a scenario.

use std::collections::{HashMap, HashSet};

use gossip_gloomers_runtime::time::Duration;
use rand::RngExt as _;

use super::{Conditions, Endpoint, Network};

/// A fault that affects one message between servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MessageFault {
    /// The message is dropped.
    Dropped,
    /// The message is delivered twice.
    Duplicated,
    /// The message has this latency instead of the usual one.
    Delayed(Duration),
}

/// The numbers of messages and socket packets that partitions and random faults have affected.
#[derive(Debug, Clone, Copy, Default)]
pub struct FaultCounts {
    /// The messages that partitions dropped.
    pub partitioned: u64,
    /// The messages that were dropped at random.
    pub lost: u64,
    /// The messages that were duplicated at random.
    pub duplicated: u64,
}

/// A message between servers: its sender, its receiver, and its sequence number on that link, starting at 1.
pub type MessagePosition = (usize, usize, u32);

/// The scripted faults of a network, and the record of what faults have done to its messages.
#[derive(Debug, Default)]
pub(super) struct MessageFaults {
    planned: HashMap<MessagePosition, MessageFault>,
    /// The planned faults that have met their message.
    applied: HashSet<(MessagePosition, MessageFault)>,
    counts: FaultCounts,
}

impl Network {
    /// Schedules a fault for one message on the link from `from` to `to`. `number` is the message's sequence number on
    /// that link, starting at 1; `None` selects the next message.
    pub fn plan(&mut self, [from, to]: [usize; 2], number: Option<u32>, fault: MessageFault) -> MessagePosition {
        let sent = self.journal.as_ref().map_or(0, |journal| journal.count([from, to].map(Endpoint::Receiver)));
        let position = (from, to, number.unwrap_or(sent + 1));
        self.faults.planned.insert(position, fault);
        position
    }

    /// Returns whether this planned fault has been applied to its message.
    pub fn has_applied(&self, position: MessagePosition, fault: MessageFault) -> bool {
        self.faults.applied.contains(&(position, fault))
    }

    /// Returns what partitions and random faults have done so far.
    pub fn fault_counts(&self) -> FaultCounts {
        let (messages, packets) = (self.faults.counts, self.links.counts());
        let partitioned: u64 = self.receivers.iter().map(|receiver| receiver.inbox.partitioned).sum();
        FaultCounts { partitioned: partitioned + packets.partitioned, lost: messages.lost + packets.lost, ..messages }
    }

    /// Picks the fault, if any, for the message that was just sent.
    pub(super) fn pick_fault(&mut self, ends: [Endpoint; 2]) -> Option<MessageFault> {
        let MessageFaults { planned, applied, counts } = &mut self.faults;
        if let [Endpoint::Receiver(from), Endpoint::Receiver(to)] = ends
            && !planned.is_empty()
            && let Some(journal) = &self.journal
            && let Some((position, fault)) = planned.get_key_value(&(from, to, journal.count(ends)))
        {
            applied.insert((*position, *fault));
            return Some(*fault);
        }
        let Conditions { loss, duplication, .. } = self.conditions;
        let mut happens = |probability: f64| probability > 0.0 && self.fault_rng.random_bool(probability);
        if happens(loss) {
            counts.lost += 1;
            Some(MessageFault::Dropped)
        } else if happens(duplication) {
            counts.duplicated += 1;
            Some(MessageFault::Duplicated)
        } else {
            None
        }
    }

    /// Sets the fraction of server messages, and of packets on the nodes' own sockets, that are dropped from now on.
    pub fn lose(&mut self, share: f64) {
        self.conditions.loss = share;
        self.links.lose(share);
    }

    /// Ends random loss and duplication.
    pub fn end_random_faults(&mut self) {
        self.lose(0.0);
        self.conditions.duplication = 0.0;
    }
}
