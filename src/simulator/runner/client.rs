//! The client role: performs the operations that the generator chooses. A test has either the built-in clients or
//! client programs, and the runner treats them alike.

mod built_in;
mod lines;
mod locks;
mod programs;

use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::Time;

use super::{RequestResult, TestConfig, TestError};
use crate::generator::Invocation;
use crate::testbed::Testbed;
use crate::workload::ConvergenceProbe;
use crate::workload::client::ClientReply;

use built_in::BuiltInClients;
use programs::ClientPrograms;

/// The end of an invocation, after which its thread is free.
#[derive(Debug)]
pub(super) struct Completion {
    pub(super) thread: usize,
    /// The completion for the history; `None` if the client has already recorded its operations.
    pub(super) op: Option<Op>,
    /// The result of the last request, if a built-in client sent one.
    pub(super) result: Option<RequestResult>,
}

/// Performs invocations on behalf of all client threads.
pub(super) trait Client {
    /// Prepares the clients, once the nodes are set up.
    fn set_up(&mut self, _testbed: &mut Testbed<'_>) -> Result<(), TestError> {
        Ok(())
    }

    /// Starts an invocation on a free thread. Returns its completion if it needs no waiting.
    fn invoke(&mut self, testbed: &mut Testbed<'_>, thread: usize, invocation: Invocation) -> Option<Completion>;

    /// Handles the result of a request that this client has sent through the router for a thread.
    fn on_reply(&mut self, testbed: &mut Testbed<'_>, thread: usize, reply: ClientReply) -> Option<Completion>;

    /// Handles the output of the client's own processes, up to the next completion.
    fn poll(&mut self, _testbed: &mut Testbed<'_>) -> Result<Option<Completion>, TestError> {
        Ok(None)
    }

    /// Runs one turn of the router. If that ends the test, a client's invalid output takes precedence as the reason.
    fn route(&mut self, testbed: &mut Testbed<'_>, until: Option<Time>) -> Result<(), TestError> {
        if let Err(halt) = testbed.router.turn(until) {
            self.drain_output(testbed)?;
            return Err(halt.into());
        }
        Ok(())
    }

    /// Handles all output of the client's own processes, and discards the completions.
    fn drain_output(&mut self, testbed: &mut Testbed<'_>) -> Result<(), TestError> {
        while self.poll(testbed)?.is_some() {}
        Ok(())
    }

    /// Returns when [`Self::check_deadlines`] has to be called next.
    fn next_deadline(&self) -> Option<Time> {
        None
    }

    /// Fails if an invocation has taken so long that the test cannot continue.
    fn check_deadlines(&mut self, _testbed: &mut Testbed<'_>) -> Result<(), TestError> {
        Ok(())
    }

    /// Returns the probes that read every node's state after the test. All replicas must give the same replies.
    fn convergence_probes(&self, _history: &[Op]) -> Vec<Box<dyn ConvergenceProbe>> {
        Vec::new()
    }
}

/// Creates the clients of a test.
pub(super) fn create(config: &TestConfig) -> Box<dyn Client> {
    match (config.client_kind().protocol)(config) {
        Some(protocol) => Box::new(BuiltInClients::new(protocol, config.concurrency)),
        None => Box::new(ClientPrograms::default()),
    }
}
