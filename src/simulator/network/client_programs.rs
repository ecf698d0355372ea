//! Sends the messages that client programs print, and applies faults to them and to their replies.

use gossip_gloomers_runtime::time::Time;

use super::{BadLine, Fate, Message, Network, client_id, client_name, line};
use crate::services::Services;

/// The maximum number of client programs in a test. Each is a process with three pipes.
pub const MAX_CLIENT_PROGRAMS: usize = 200;

impl Network {
    /// Parses and sends a line that the client program with this ID printed.
    pub fn accept_from_client(&mut self, client: usize, line: &str, now: Time) -> Result<(), BadLine> {
        let line::Envelope { src, dest, body, .. } = line::parse(line)?;
        if src != client_name(client) {
            return Err(BadLine::ForeignSrc);
        }
        self.send(&src, &dest, body, now).map(drop)
    }

    /// Like [`Network::cut`], but the indices after those of the nodes stand for client programs, not for services.
    pub fn cut_hosts(&mut self, grudges: &[Vec<usize>]) {
        let nodes = self.node_count();
        let only_nodes = |senders: &Vec<usize>| senders.iter().copied().filter(|sender| *sender < nodes).collect();
        self.cut(&grudges.iter().take(nodes).map(only_nodes).collect::<Vec<_>>());
        self.links.cut(grudges);
    }

    /// Drops the messages that wait for a client program that has been killed.
    pub fn discard_mail(&mut self, client: usize, now: Time) {
        for message in std::mem::take(&mut self.mail[client]) {
            self.settle(message.slot, now, Fate::Discarded);
        }
    }

    /// Drops a message from or to a client program if a partition blocks it. Returns whether it did.
    pub(super) fn drops_for_client(&mut self, message: &Message, now: Time) -> bool {
        if message.from.is_some() && message.receiver.is_some() {
            return false;
        }
        let nodes = self.node_count();
        let host = |receiver: Option<usize>, name: &str| match receiver {
            Some(receiver) => (receiver < nodes).then_some(receiver),
            None => client_id(name).map(|client| nodes + client),
        };
        let ends = host(message.from, &message.src).zip(host(message.receiver, &message.dest));
        let is_cut = ends.is_some_and(|(from, to)| self.links.is_cut(from, to));
        if is_cut {
            self.links.count_partitioned();
            self.settle(message.slot, now, Fate::Partitioned);
        }
        is_cut
    }

    const fn node_count(&self) -> usize {
        self.receivers.len().saturating_sub(Services::NAMES.len())
    }
}
