//! What happens to single messages between servers: by chance, or since a scenario says so.

use rand::RngExt as _;

use super::{Conditions, End, Network};
use gossip_gloomers_runtime::time::Duration;

/// What can happen to one message between servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageFault {
    /// It never arrives.
    Lost,
    /// It arrives twice.
    Repeated,
    /// It takes this long, whatever the latency is.
    Takes(Duration),
}

impl Network {
    /// Lets this happen to a message from one receiver to another: to the one with this number among all that go there,
    /// counted from 1, or to the next one.
    pub fn plan(&mut self, [from, to]: [usize; 2], number: Option<u32>, mishap: MessageFault) {
        let sent = self.journal.as_ref().map_or(0, |journal| journal.count([from, to].map(End::Receiver)));
        self.planned.insert((from, to, number.unwrap_or(sent + 1)), mishap);
    }

    /// What happens to the message that was just sent.
    pub(super) fn mishap(&mut self, ends: [End; 2]) -> Option<MessageFault> {
        if let [End::Receiver(from), End::Receiver(to)] = ends
            && !self.planned.is_empty()
            && let Some(journal) = &self.journal
            && let Some(planned) = self.planned.get(&(from, to, journal.count(ends)))
        {
            return Some(*planned);
        }
        let Conditions { loss, duplication, .. } = self.conditions;
        let mut happens = |probability: f64| probability > 0.0 && self.chance.random_bool(probability);
        if happens(loss) { Some(MessageFault::Lost) } else { happens(duplication).then_some(MessageFault::Repeated) }
    }

    /// Loses this share of messages between servers, and of segments between their sockets, from now on.
    pub fn lose(&mut self, share: f64) {
        self.conditions.loss = share;
        self.wires.lose(share);
    }

    /// Ends random loss and duplication.
    pub fn end_random_faults(&mut self) {
        self.lose(0.0);
        self.conditions.duplication = 0.0;
    }
}
