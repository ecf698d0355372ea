//! Sends the messages that client programs print.

use gossip_gloomers_runtime::time::Time;

use super::{BadLine, Network, client_name, line};

impl Network {
    /// Parses and sends a line that the client program with this ID printed.
    pub fn accept_from_client(&mut self, client: usize, line: &str, now: Time) -> Result<(), BadLine> {
        let line::Envelope { src, dest, body, .. } = line::parse(line)?;
        if src != client_name(client) {
            return Err(BadLine::ForeignSrc);
        }
        self.send(&src, &dest, body, now).map(drop)
    }
}
