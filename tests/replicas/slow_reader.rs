//! A model of a Maelstrom that gets a fifth of a core, and therefore reads the nodes' output slowly.

use std::time::Duration;

use gossip_gloomers::time::Time;
use test_support::rng::Rng;

/// The minimum and maximum time to read a line before the JVM has compiled the reader, as measured in journals.
const COLD_LINE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(24));
const WARM_LINE: (Duration, Duration) = (Duration::ZERO, Duration::from_millis(4));

/// Reads each node's lines in order, independently of the other nodes' lines.
#[derive(Debug, Clone)]
pub(crate) struct SlowReader {
    warm_from: Time,
    /// When each node's latest line will have been read.
    busy_until: Vec<Time>,
    rng: Rng,
}

impl SlowReader {
    pub(crate) fn new(nodes: usize, warm_from: Time, rng: Rng) -> Self {
        Self { warm_from, busy_until: vec![Time::ZERO; nodes], rng }
    }

    /// Queues a line that `node` writes now, and returns when it will have been read.
    pub(crate) fn read(&mut self, node: usize, now: Time) -> Time {
        let start = self.busy_until[node].max(now);
        let (min, max) = if start < self.warm_from { COLD_LINE } else { WARM_LINE };
        self.busy_until[node] = start + min + self.rng.up_to(max.saturating_sub(min));
        self.busy_until[node]
    }
}
