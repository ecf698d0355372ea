//! Schedules the turns of client programs. In a turn, a program performs any number of operations of its own choice.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;

use crate::generator::{FinalStep, Invocation, OperationMix, Threads};

/// The mix of operations for client programs. Each invocation is a turn, and its `f` is the turn's phase. The value of
/// a main turn is its seed.
#[derive(Debug)]
pub struct Turns {
    seeds: ChaCha8Rng,
    /// The number of clients that have been given their final turn.
    finished: usize,
}

impl Turns {
    /// The phase in which a client connects and prepares the servers.
    pub const SETUP: &str = "setup";
    /// The phase in which faults are injected.
    pub const MAIN: &str = "main";
    /// The phase after the faults have healed.
    pub const FINAL: &str = "final";

    /// Creates the turns of a test. Their seeds come from `seeds`.
    pub const fn new(seeds: ChaCha8Rng) -> Self {
        Self { seeds, finished: 0 }
    }

    /// Returns the main turn that has this seed.
    pub fn main(seed: u32) -> Invocation {
        Invocation::new(Self::MAIN, Value::Int(seed.into()))
    }
}

impl OperationMix for Turns {
    fn next(&mut self, threads: &Threads, _: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        Some((threads.uniform(rng)?, Self::main(self.seeds.random())))
    }

    fn has_final_phase(&self) -> bool {
        true
    }

    /// Gives each client one final turn, in the order of the threads. A turn starts only after the previous one has
    /// ended, so that no client takes a message from a queue while another drains it.
    fn next_final(&mut self, threads: &Threads, _: Duration, _: &mut ChaCha8Rng) -> FinalStep {
        if !threads.all_free() {
            return FinalStep::Wait(None);
        }
        if self.finished == threads.count() {
            return FinalStep::Over;
        }

        let thread = self.finished;
        self.finished += 1;
        FinalStep::Begin(thread, Invocation::new(Self::FINAL, Value::Nil))
    }
}
