//! Waits for the lines that the hosts print, and passes them to the network and to all who watch the messages.

use std::collections::VecDeque;

use gossip_gloomers_runtime::time::Time;

use super::sessions::ClientSessions;
use super::{ClientEvent, Router, WORK_PER_BYTE, WORK_PER_LINE};
use crate::cluster::Halt;
use crate::flood::FloodWatch;
use crate::nemesis::{Recipient, Sent};
use crate::network::{Link, Message, Network};
use crate::testbed::observer::Watch;

impl Router<'_> {
    /// Waits until a host prints something or can accept input again, but no later than `until`. Handles the output.
    pub(super) fn await_output(&mut self, until: Option<Time>) -> Result<(), Halt> {
        let mut handler = OutputHandler {
            network: &mut self.network,
            watch: self.watch,
            clients: &mut self.clients,
            client_events: &mut self.client_events,
            flood: &mut self.flood,
            sent: &mut self.sent,
            last_line: &mut self.last_line,
            work_ns: &mut self.work_ns,
            down: &self.down,
            paused: &self.paused,
        };
        self.cluster.wait(until, &mut |host, now, line| handler.on_line(host, line, now))
    }
}

/// The fields of the [`Router`] that handle output while its cluster is borrowed for the wait.
struct OutputHandler<'a> {
    network: &'a mut Network,
    watch: &'a mut dyn Watch,
    clients: &'a mut ClientSessions,
    client_events: &'a mut VecDeque<(usize, ClientEvent)>,
    flood: &'a mut Option<FloodWatch>,
    sent: &'a mut Option<Vec<Sent>>,
    last_line: &'a mut [Option<Time>],
    work_ns: &'a mut u64,
    down: &'a [bool],
    paused: &'a [bool],
}

impl OutputHandler<'_> {
    const fn nodes(&self) -> usize {
        self.down.len()
    }

    /// Sends a node's line as a message, or queues the line of a client program.
    fn on_line(&mut self, host: usize, line: &[u8], now: Time) {
        *self.work_ns += WORK_PER_LINE + WORK_PER_BYTE * line.len() as u64;
        if let Some(flood) = self.flood {
            flood.on_line(now);
        }

        // The hosts of the client programs follow the nodes.
        if let Some(client) = host.checked_sub(self.nodes()) {
            self.client_events.push_back((client, ClientEvent::Line(line.to_vec())));
            return;
        }

        self.last_line[host] = Some(now);
        match self.network.accept(host, line, now) {
            Ok(Some(message)) => self.on_message(host, &message, now),
            // The node was muted earlier.
            Ok(None) => {}
            Err(muted) => self.watch.on_muted(muted),
        }
    }

    /// Shows a message that a node has sent to the flood watch, the aimed nemesis and the waiting clients.
    fn on_message(&mut self, from: usize, message: &Message, now: Time) {
        let nodes = self.nodes();
        if let Some(flood) = self.flood
            && let Some(to) = message.receiver
        {
            let is_to_node = to < nodes;
            let is_disturbed =
                is_to_node && (self.down[to] || self.paused[to] || self.network.socket_links().is_disturbed(from, to));
            flood.on_send(Link { from, to }, message, is_disturbed, now);
        }

        if let Some(sent) = self.sent {
            sent.push(describe_sent(from, message, self.network, nodes, now));
        }

        self.clients.note_misdirected(from, message);
        if let Some(client) = message.client {
            self.clients.read_mail(client, self.network, now);
        }
    }
}

/// Describes a message for the aimed nemesis. The cluster has `nodes` nodes.
fn describe_sent(from: usize, message: &Message, network: &Network, nodes: usize, at: Time) -> Sent {
    match message.receiver {
        Some(to) if to < nodes => {
            let kind = message.header.kind_or_empty().to_owned();
            Sent { at, from, to: Recipient::Node(to), kind, is_cut: network.socket_links().is_cut(from, to) }
        }
        Some(_) => Sent { at, from, to: Recipient::Service, kind: String::new(), is_cut: false },
        None => Sent { at, from, to: Recipient::Client, kind: String::new(), is_cut: false },
    }
}
