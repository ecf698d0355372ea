//! Simulated links for programs that open their own sockets, with the same latency, loss and partitions as messages.

use std::cell::RefCell;
use std::rc::Rc;

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::Duration;
use rand::RngExt as _;

use super::{FaultCounts, Latency};

/// A shared handle to the links between nodes.
#[derive(Debug, Clone)]
pub struct SocketLinks(Rc<RefCell<LinkState>>);

#[derive(Debug)]
struct LinkState {
    latency: Latency,
    loss: f64,
    /// For each node, the senders whose traffic it drops.
    blocked: Vec<Vec<usize>>,
    rng: ChaCha8Rng,
    /// The packets that faults have dropped.
    counts: FaultCounts,
}

impl SocketLinks {
    pub(super) fn new(latency: Latency, rng: ChaCha8Rng) -> Self {
        let counts = FaultCounts::default();
        Self(Rc::new(RefCell::new(LinkState { latency, loss: 0.0, blocked: Vec::new(), rng, counts })))
    }

    /// Returns the numbers of packets that faults have dropped.
    pub(super) fn counts(&self) -> FaultCounts {
        self.0.borrow().counts
    }

    /// Counts a message of a client program that a partition of these links has dropped.
    pub(super) fn count_partitioned(&self) {
        self.0.borrow_mut().counts.partitioned += 1;
    }

    /// Partitions the links: each node drops traffic from the senders listed at its index.
    pub(super) fn cut(&self, grudges: &[Vec<usize>]) {
        self.0.borrow_mut().blocked = grudges.to_vec();
    }

    /// Sets the fraction of packets that are dropped. The fraction starts at zero because servers may need to connect
    /// to each other before they can reply to `init`.
    pub(super) fn lose(&self, share: f64) {
        self.0.borrow_mut().loss = share;
    }

    /// Returns the latency of a packet sent now from one node to another, or `None` if the packet is dropped.
    #[must_use]
    pub fn latency(&self, from: usize, to: usize) -> Option<Duration> {
        let is_cut = self.is_cut(from, to);
        let LinkState { latency, loss, rng, counts, .. } = &mut *self.0.borrow_mut();
        let after = latency.draw(rng);
        let is_lost = *loss > 0.0 && rng.random_bool(*loss);
        counts.partitioned += u64::from(is_cut);
        counts.lost += u64::from(is_lost && !is_cut);
        (!is_cut && !is_lost).then_some(after)
    }

    /// Returns whether a partition blocks traffic from one node to another.
    #[must_use]
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.0.borrow().blocked.get(to).is_some_and(|blocked| blocked.contains(&from))
    }
}
