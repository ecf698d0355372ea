//! Connects the sockets of traced programs to the links and the journal of the simulated network.

use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_tracer::{self as tracer, TransferOutcome};

use crate::network::{Fate, SocketLinks, Transfer};

impl tracer::Links for SocketLinks {
    fn latency(&mut self, from: usize, to: usize) -> Option<Duration> {
        Self::latency(self, from, to)
    }

    fn is_partitioned(&self, from: usize, to: usize) -> bool {
        Self::is_cut(self, from, to)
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
