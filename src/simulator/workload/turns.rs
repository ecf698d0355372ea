//! Schedules the turns of client programs. In a turn, a program performs any number of operations of its own choice.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::{Duration, Time};

use super::client::{ErrorPolicy, Request};
use super::{ClientAction, FinalStep, Invocation, Workload};
use crate::generator::Threads;

/// The reason why the runner never asks for a request or an error policy.
const NO_REQUESTS: &str = "a client program makes its own requests";

/// The workload of a test with client programs. The `f` of each invocation is the phase of a turn.
pub struct Turns {
    /// The built-in clients of the same workload, if the nodes need their setup request.
    built_in: Option<Box<dyn Workload>>,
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

    pub fn new(built_in: Option<Box<dyn Workload>>) -> Self {
        Self { built_in, finished: 0 }
    }
}

impl Workload for Turns {
    fn next(&mut self, threads: &Threads, _: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        Some((threads.uniform(rng)?, Invocation::new(Self::MAIN, Value::Nil)))
    }

    fn set_up(&self, nodes: &[String]) -> Option<Request> {
        self.built_in.as_ref()?.set_up(nodes)
    }

    fn has_final_phase(&self) -> bool {
        true
    }

    /// The final turns do not overlap, so that no client takes a message from a queue while another drains it.
    fn next_final(&mut self, threads: &Threads, _: Duration, _: &mut ChaCha8Rng) -> FinalStep {
        if !threads.all_free() {
            return FinalStep::Wait(None);
        }
        if self.finished == threads.count() {
            return FinalStep::Over;
        }
        self.finished += 1;
        FinalStep::Begin(self.finished - 1, Invocation::new(Self::FINAL, Value::Nil))
    }

    fn begin(&mut self, _: usize, _: &Invocation) -> ClientAction {
        unreachable!("{NO_REQUESTS}")
    }

    fn on_reply(&mut self, _: usize, _: &Invocation, _: Vec<(Box<str>, Value)>) -> ClientAction {
        unreachable!("{NO_REQUESTS}")
    }

    fn error_policy(&self) -> ErrorPolicy {
        unreachable!("{NO_REQUESTS}")
    }
}
