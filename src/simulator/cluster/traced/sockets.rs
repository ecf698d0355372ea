//! Connects the sockets of traced programs to the links and the journal of the simulated network.

use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_tracer::{self as tracer, PacketFault, TransferOutcome};

use crate::network::{Fate, Link, MessageFault, SocketLinks, Transfer};

impl tracer::Links for SocketLinks {
    fn latency(&mut self, from: usize, to: usize) -> Option<Duration> {
        Self::latency(self, from, to)
    }

    fn is_partitioned(&self, from: usize, to: usize) -> bool {
        Self::is_cut(self, from, to)
    }

    fn lag(&mut self, from: usize, to: usize) -> Duration {
        self.take_lag(from, to)
    }

    fn is_held(&self, from: usize, to: usize) -> bool {
        Self::is_held(self, from, to)
    }

    fn on_held(&mut self) {
        self.count_held();
    }

    fn on_data(&mut self, from: usize, to: usize, is_datagram: bool) -> PacketFault {
        let mut packet = PacketFault::default();
        for fault in self.on_packet(Link { from, to }, is_datagram) {
            match fault {
                MessageFault::Dropped => packet.is_dropped = true,
                MessageFault::Duplicated => packet.repeated_after = Some(Duration::ZERO),
                MessageFault::RepeatedAfter(after) => packet.repeated_after = Some(after),
                MessageFault::ReplayedAfter(_) => unreachable!("only messages are replayed"),
                MessageFault::Delayed(latency) => packet.latency = Some(latency),
                MessageFault::Postponed(wait) => packet.postponed_by = wait,
                MessageFault::Stale(_) => unreachable!("only requests to seq-kv are answered from a stale state"),
            }
        }
        packet
    }
}

/// Converts a transfer for the journal of a test that ends at `now`.
pub(super) fn transfer(transfer: &tracer::Transfer, now: Time) -> Transfer {
    let tracer::Transfer { from, to, port, bytes, sent, .. } = *transfer;
    let end = match transfer.fate {
        TransferOutcome::Arrives(at) if at > now => None,
        TransferOutcome::Arrives(at) => Some((at, Fate::Delivered)),
        TransferOutcome::Partitioned => Some((sent, Fate::Partitioned)),
        TransferOutcome::Dropped => Some((sent, Fate::Lost)),
    };
    Transfer { from, to, port, bytes, sent, end }
}
