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
        let mut among_nodes = Vec::new();
        for senders in grudges.iter().take(nodes) {
            among_nodes.push(senders.iter().copied().filter(|sender| *sender < nodes).collect());
        }
        self.cut(&among_nodes);
        // `cut` has also set the links, so this must come last to add the client programs to them.
        self.links.cut(grudges);
    }

    /// Drops the messages that wait for a client program that has been killed.
    pub fn discard_mail(&mut self, client: usize, now: Time) {
        for message in std::mem::take(&mut self.mail[client]) {
            self.settle(message.slot, now, Fate::Discarded);
        }
    }

    /// Returns whether a partition blocks a message from or to a client program.
    pub(super) fn is_cut_for_client(&self, message: &Message) -> bool {
        if message.link().is_some() {
            return false;
        }
        let Some(from) = self.host_index(message.from, &message.src) else { return false };
        let Some(to) = self.host_index(message.receiver, &message.dest) else { return false };
        self.links.is_cut(from, to)
    }

    /// Returns the index that one end of a message has in [`Network::cut_hosts`], or `None` for a service.
    fn host_index(&self, receiver: Option<usize>, name: &str) -> Option<usize> {
        let nodes = self.node_count();
        match receiver {
            Some(node) if node < nodes => Some(node),
            Some(_) => None,
            None => Some(nodes + client_id(name)?),
        }
    }

    const fn node_count(&self) -> usize {
        self.receivers.len().saturating_sub(Services::NAMES.len())
    }
}
