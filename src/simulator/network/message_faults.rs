//! Faults that affect individual messages between servers, either at random or as scripted by a scenario.

use gossip_gloomers_runtime::time::Duration;
use rand::RngExt as _;

use super::{Conditions, Endpoint, Network};

/// A fault that affects one message between servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageFault {
    /// The message is dropped.
    Dropped,
    /// The message is delivered twice.
    Duplicated,
    /// The message has this latency instead of the usual one.
    Delayed(Duration),
}

impl Network {
    /// Schedules a fault for one message on the link from `from` to `to`. `number` is the message's sequence number on
    /// that link, starting at 1; `None` selects the next message.
    pub fn plan(&mut self, [from, to]: [usize; 2], number: Option<u32>, fault: MessageFault) {
        let sent = self.journal.as_ref().map_or(0, |journal| journal.count([from, to].map(Endpoint::Receiver)));
        self.planned.insert((from, to, number.unwrap_or(sent + 1)), fault);
    }

    /// Picks the fault, if any, for the message that was just sent.
    pub(super) fn pick_fault(&mut self, ends: [Endpoint; 2]) -> Option<MessageFault> {
        if let [Endpoint::Receiver(from), Endpoint::Receiver(to)] = ends
            && !self.planned.is_empty()
            && let Some(journal) = &self.journal
            && let Some(planned) = self.planned.get(&(from, to, journal.count(ends)))
        {
            return Some(*planned);
        }
        let Conditions { loss, duplication, .. } = self.conditions;
        let mut happens = |probability: f64| probability > 0.0 && self.fault_rng.random_bool(probability);
        if happens(loss) {
            Some(MessageFault::Dropped)
        } else {
            happens(duplication).then_some(MessageFault::Duplicated)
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
