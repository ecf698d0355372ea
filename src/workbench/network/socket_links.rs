//! The same network for programs that have sockets of their own: latency, losses and partitions are those of messages.

use std::cell::RefCell;
use std::rc::Rc;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

use super::Latency;
use gossip_gloomers_runtime::time::Duration;

/// The links between nodes; clones share them.
#[derive(Debug, Clone)]
pub struct Wires(Rc<RefCell<State>>);

#[derive(Debug)]
struct State {
    latency: Latency,
    loss: f64,
    /// For each node the nodes from which nothing reaches it.
    refused: Vec<Vec<usize>>,
    rng: ChaCha8Rng,
}

impl Wires {
    pub(super) fn new(latency: Latency, rng: ChaCha8Rng) -> Self {
        Self(Rc::new(RefCell::new(State { latency, loss: 0.0, refused: Vec::new(), rng })))
    }

    /// Makes each node refuse what comes from the nodes listed at its index.
    pub(super) fn cut(&self, grudges: &[Vec<usize>]) {
        self.0.borrow_mut().refused = grudges.to_vec();
    }

    /// Loses this share from now on. At first they lose nothing: servers must find each other to answer `init`.
    pub(super) fn lose(&self, share: f64) {
        self.0.borrow_mut().loss = share;
    }

    /// How long something needs from one node to another if it is sent now; `None` if it is lost.
    #[must_use]
    pub fn latency(&self, from: usize, to: usize) -> Option<Duration> {
        let is_cut = self.is_cut(from, to);
        let State { latency, loss, rng, .. } = &mut *self.0.borrow_mut();
        let after = latency.draw(rng);
        let is_lost = *loss > 0.0 && rng.random_bool(*loss);
        (!is_cut && !is_lost).then_some(after)
    }

    /// Whether nothing gets from one node to another.
    #[must_use]
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.0.borrow().refused.get(to).is_some_and(|refused| refused.contains(&from))
    }
}
