//! Faults that affect individual messages between servers, either at random or as scripted by a scenario.

use std::collections::{HashMap, HashSet};

use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;

use super::fault::{Faults, MessageFault};
use super::journal::kind_of;
use super::selection::{Selection, Selections};
use super::{Conditions, Endpoint, Fate, Message, Network};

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
    planned: HashMap<MessagePosition, Faults>,
    /// Whether several faults for one position all apply. Otherwise the last one replaces the others.
    combines: bool,
    /// The planned faults that have met their message.
    applied: HashSet<(MessagePosition, MessageFault)>,
    selections: Selections,
    counts: FaultCounts,
}

impl Network {
    /// Lets a message have several of the faults that [`Network::plan`] schedules.
    pub const fn combine_faults(&mut self) {
        self.faults.combines = true;
    }

    /// Schedules a fault for one message on the link from `from` to `to`. `number` is the message's sequence number on
    /// that link, starting at 1; `None` selects the next message.
    pub fn plan(&mut self, [from, to]: [usize; 2], number: Option<u32>, fault: MessageFault) -> MessagePosition {
        let sent = self.journal.as_ref().map_or(0, |journal| journal.count([from, to].map(Endpoint::Receiver)));
        let position = (from, to, number.unwrap_or(sent + 1));
        let faults = self.faults.planned.entry(position).or_default();
        faults.retain(|other| self.faults.combines && *other != fault);
        faults.push(fault);
        position
    }

    /// Returns whether this planned fault has been applied to its message.
    pub fn has_applied(&self, position: MessagePosition, fault: MessageFault) -> bool {
        self.faults.applied.contains(&(position, fault))
    }

    /// Schedules a fault for a message that is selected by its time and type. Returns the number of the selection.
    pub fn select(&mut self, selection: Selection) -> usize {
        self.faults.selections.add(selection)
    }

    /// Returns whether the selection with this number has met its message.
    pub fn has_matched(&self, number: usize) -> bool {
        self.faults.selections.has_matched(number)
    }

    /// Returns whether a selection has dropped or duplicated a message since the last call.
    pub fn take_selected_fault(&mut self) -> bool {
        std::mem::take(&mut self.faults.selections.has_new_fault)
    }

    /// Returns the ID that the next message will get.
    pub const fn next_id(&self) -> u64 {
        self.next_id
    }

    /// Returns what partitions and random faults have done so far.
    pub fn fault_counts(&self) -> FaultCounts {
        let (messages, packets) = (self.faults.counts, self.links.counts());
        let partitioned: u64 = self.receivers.iter().map(|receiver| receiver.inbox.partitioned).sum();
        FaultCounts { partitioned: partitioned + packets.partitioned, lost: messages.lost + packets.lost, ..messages }
    }

    /// Applies faults to a message between servers that was just sent, and submits it unless it is dropped.
    pub(super) fn submit_with_faults(
        &mut self,
        mut message: Message,
        ends: [Endpoint; 2],
        writer: Option<usize>,
        now: Time,
    ) {
        let mut is_duplicated = false;
        for fault in self.pick_faults(ends, &message.body, now) {
            match fault {
                MessageFault::Dropped => return self.settle(message.slot, now, Fate::Lost),
                MessageFault::Duplicated => is_duplicated = true,
                MessageFault::Delayed(latency) => message.deadline = now + latency,
                MessageFault::Stale(age) => message.staleness = Some(age),
            }
        }
        let latency = message.deadline.since(now);
        if latency != Duration::from_millis(self.conditions.latency.mean_ms) {
            self.record_choice(&message, MessageFault::Delayed(latency));
        }
        self.submit(message, is_duplicated, writer, now);
    }

    /// Records in the journal that a message had an unusual latency or got a stale reply.
    pub fn record_choice(&mut self, message: &Message, choice: MessageFault) {
        if let (Some(journal), Some(_)) = (&mut self.journal, message.slot) {
            journal.choices.push((message.id, choice));
        }
    }

    fn pick_faults(&mut self, ends: [Endpoint; 2], body: &str, now: Time) -> Faults {
        let MessageFaults { planned, applied, selections, counts, .. } = &mut self.faults;
        let mut faults = Faults::new();
        if let [Endpoint::Receiver(from), Endpoint::Receiver(to)] = ends {
            if !planned.is_empty()
                && let Some(journal) = &self.journal
                && let Some((position, found)) = planned.get_key_value(&(from, to, journal.count(ends)))
            {
                applied.extend(found.iter().map(|fault| (*position, *fault)));
                faults.clone_from(found);
            }
            selections.apply([from, to], now, || kind_of(body).unwrap_or_default(), &mut faults);
        }
        let Conditions { loss, duplication, .. } = self.conditions;
        let mut happens =
            |probability: f64| faults.is_empty() && probability > 0.0 && self.fault_rng.random_bool(probability);
        if happens(loss) {
            counts.lost += 1;
            faults.push(MessageFault::Dropped);
        } else if happens(duplication) {
            counts.duplicated += 1;
            faults.push(MessageFault::Duplicated);
        }
        faults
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
