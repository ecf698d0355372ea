//! Shows the state of a running test to its observer and to the referee of its checkpoints.

use gossip_gloomers_runtime::time::Duration;

use super::Testbed;
use super::observer::{Resume, TestSnapshot};
use crate::cluster::Status;
use crate::cluster::assertions::Violation;
use crate::cluster::facts::FactChecker;
use crate::services::Services;
use crate::workload::client::ClientReply;

impl Testbed<'_> {
    /// Counts the crashes, muted nodes, violated facts and assertions, the first malformed reply and a confirmed flood.
    pub(crate) fn count_incidents(&self) -> usize {
        let crashes = self.router.crash_count();
        let muted = self.router.muted().len();
        let facts = self.facts().as_ref().map_or(0, FactChecker::violation_count);
        let assertions = match &self.violation_counter {
            Some(counter) => counter.get(),
            // A user's cluster has no counter.
            None => self.violated_assertions().len(),
        };
        let malformed = usize::from(self.recorder.malformed_reply().is_some());
        let floods = usize::from(self.router.confirmed_flood().is_some());
        crashes + muted + facts + assertions + malformed + floods
    }

    /// Returns the assertions that the programs have violated so far, in order.
    pub(crate) fn violated_assertions(&self) -> Vec<Violation> {
        self.router.cluster.violated_assertions(self.zero())
    }

    /// Shows the observer the result of a request that the scenario sent to a node.
    pub(crate) fn show_answer(&mut self, node: usize, reply: ClientReply) {
        self.router.watch.on_answer(&self.config.nodes[node], &reply.describe());
    }

    /// Returns the time of the observer's first breakpoint.
    pub(crate) fn first_stop(&self) -> Option<Duration> {
        self.router.watch.first_stop()
    }

    /// Asks the observer how to continue from a breakpoint.
    pub(crate) fn ask_observer(&mut self, snapshot: &TestSnapshot) -> Resume {
        self.router.watch.on_stop(snapshot)
    }

    pub(crate) fn snapshot(&mut self) -> TestSnapshot {
        let states = (0..self.router.nodes()).map(|node| self.describe_state(node)).collect();
        let in_flight = self.messages_in_flight();
        TestSnapshot { at: self.elapsed(), states, in_flight }
    }

    /// Describes a node by its exit status, or else by its internal state, or else by its last line of output.
    fn describe_state(&mut self, node: usize) -> String {
        let cluster = &mut self.router.cluster;
        if let Status::Dead(status) = cluster.status(node) {
            return status;
        }
        if let Some(state) = cluster.debug(node) {
            return state;
        }
        let tail = cluster.output_tail(node);
        tail.stderr.last().or(tail.stdout.last()).cloned().unwrap_or_default()
    }

    /// Lists the messages for [`TestSnapshot::in_flight`], each with its due time and its description.
    fn messages_in_flight(&self) -> Vec<(Option<Duration>, String)> {
        let network = &self.router.network;
        let zero = self.zero();

        let mut messages = Vec::new();
        for receiver in 0..self.router.nodes() + Services::NAMES.len() {
            for (due, message) in network.in_flight(receiver) {
                messages.push((Some(due.since(zero)), message.describe()));
            }
            for (due, message) in network.kept_for(receiver) {
                messages.push((due.map(|due| due.since(zero)), message.describe()));
            }
        }
        messages.sort();
        messages
    }
}
