//! The hosts of the client programs, which follow the nodes in the cluster.

use gossip_gloomers_checker::quote::quote;

use super::{ClientCondition, ClientEvent, Router};
use crate::network::{BadLine, client_name};
use crate::testbed::error::TestError;

impl Router<'_> {
    /// Registers the client programs with the network, so that each client has the name of its host.
    pub(crate) fn open_client_programs(&mut self, count: usize) {
        self.programs = count;
        self.client_conditions = vec![ClientCondition::Running; count];
        for index in 0..count {
            let client = self.open_thread_client(index);
            assert_eq!(client, index, "the client programs are the first clients");
        }
    }

    /// Returns the host of a client program.
    pub(crate) fn host_of(&self, client: usize) -> usize {
        self.nodes() + client
    }

    /// Returns the client program on a host, or `None` if the host is a node.
    pub(crate) fn client_on(&self, host: usize) -> Option<usize> {
        host.checked_sub(self.nodes())
    }

    /// Returns all nodes, and the hosts of the client programs that are in this condition.
    pub(crate) fn nodes_and_clients_in(&self, condition: ClientCondition) -> Vec<usize> {
        let clients = (0..self.programs).filter(|client| self.client_conditions[*client] == condition);
        (0..self.nodes()).chain(clients.map(|client| self.host_of(client))).collect()
    }

    pub(crate) fn start_client(&mut self, client: usize) -> Result<(), TestError> {
        self.cluster
            .start(self.host_of(client))
            .map_err(|source| TestError::Start { node: client_name(client), source })
    }

    /// Makes the random bytes that a client program gets from now on depend only on `seed`.
    pub(crate) fn reseed_client(&mut self, client: usize, seed: u64) {
        self.cluster.reseed(self.host_of(client), seed);
    }

    /// Writes a line to the stdin of a client program.
    pub(crate) fn tell_client(&mut self, client: usize, line: &str) {
        self.cluster.deliver(self.host_of(client), &[line.as_bytes(), b"\n"].concat());
    }

    /// Sends a message that a client program printed.
    pub(crate) fn send_for_client(&mut self, client: usize, line: &str) -> Result<(), BadLine> {
        if let Some(flood) = &mut self.flood {
            flood.on_request();
        }
        self.network.accept_from_client(client, line, self.cluster.now())
    }

    /// Removes and returns the oldest event, with the ID of its client program.
    pub(crate) fn next_client_event(&mut self) -> Option<(usize, ClientEvent)> {
        self.client_events.pop_front()
    }

    /// Returns the events of a client program that have not been handled yet.
    pub(crate) fn pending_events(&self, client: usize) -> impl Iterator<Item = &ClientEvent> {
        self.client_events.iter().filter(move |(other, _)| *other == client).map(|(_, event)| event)
    }

    /// Returns a clause that quotes the end of a client's stdout, or an empty string if it has printed nothing.
    pub(crate) fn describe_last_output(&self, client: usize) -> String {
        let host = self.host_of(client);
        let unfinished = self.cluster.unfinished(host);
        if !unfinished.is_empty() {
            return format!("; its output ends without a newline: {}", quote(&String::from_utf8_lossy(unfinished)));
        }
        match self.cluster.output_tail(host).stdout.last() {
            Some(line) => format!("; its last line was {}", quote(line)),
            None => String::new(),
        }
    }
}
