//! Executes the steps of a scenario at their scheduled times.

use gossip_gloomers_runtime::time::Duration;

use super::{Test, TestError};
use crate::nemesis::{Fault, FaultTransition};
use crate::scenario::{Scenario, ScenarioAction, ScenarioStep};
use crate::workload::client::{ClientReply, Request, Schema};

/// A placeholder schema: the replies to a scenario's requests are not validated.
const ANY_REPLY: Schema = Schema { kind: "", fields: &[] };

/// A scenario and the test's progress through it.
#[derive(Debug)]
pub(super) struct ScenarioPlayer {
    scenario: Scenario,
    /// The number of steps that have been executed.
    done: usize,
    /// The IDs of the clients that are waiting for a reply to one of the scenario's requests.
    waiting: Vec<usize>,
}

impl ScenarioPlayer {
    pub(super) const fn new(scenario: Scenario) -> Self {
        Self { scenario, done: 0, waiting: Vec::new() }
    }

    /// Adds a step that was entered at the interactive prompt.
    pub(super) fn add(&mut self, step: ScenarioStep) {
        self.scenario.add(step);
    }

    /// Returns the bodies of the requests that have been sent.
    pub(super) fn sent_bodies(&self) -> impl Iterator<Item = &str> {
        self.scenario.steps()[..self.done].iter().filter_map(|step| match &step.action {
            ScenarioAction::Send { body, .. } => Some(&**body),
            ScenarioAction::Fault(_) | ScenarioAction::Message { .. } | ScenarioAction::Loss(_) => None,
        })
    }

    /// Returns whether no steps were added to the `original` scenario at the interactive prompt.
    pub(super) fn is_unchanged(&self, original: &Scenario) -> bool {
        self.scenario == *original
    }

    /// Returns the steps that have not been executed.
    pub(super) fn remaining_steps(&self) -> &[ScenarioStep] {
        &self.scenario.steps()[self.done..]
    }

    /// Returns when the next step is due.
    pub(super) fn next_step(&self) -> Option<Duration> {
        self.scenario.steps().get(self.done).map(|step| step.at)
    }

    /// Returns the time of the next step that the main phase must wait for. This excludes steps that select a message
    /// by its sequence number, since they apply regardless of their time.
    pub(super) fn next_timed_step(&self) -> Option<Duration> {
        let is_timed = |step: &&ScenarioStep| !matches!(step.action, ScenarioAction::Message { number: Some(_), .. });
        self.remaining_steps().iter().find(is_timed).map(|step| step.at)
    }

    /// Returns whether any executed step has injected this kind of fault.
    pub(super) fn has_injected(&self, fault: Fault) -> bool {
        let begins = FaultTransition::Begins(fault);
        let injects =
            |step: &ScenarioStep| matches!(&step.action, ScenarioAction::Fault(it) if it.transition == begins);
        self.scenario.steps()[..self.done].iter().any(injects)
    }

    /// Returns whether this client is waiting for a reply to one of the scenario's requests.
    pub(super) fn awaits(&self, client: usize) -> bool {
        self.waiting.contains(&client)
    }
}

impl Test<'_> {
    /// Schedules the faults that select a message by its sequence number, which counts from the start of the test.
    pub(super) fn plan_messages(&mut self) {
        for step in self.config.scenario.steps() {
            if let ScenarioAction::Message { ends, number: Some(number), message_fault } = step.action {
                self.testbed.router.network.plan(ends, Some(number), message_fault);
            }
        }
    }

    /// Executes the steps that are due.
    pub(super) fn run_due_steps(&mut self) -> Result<(), TestError> {
        while self.injector.is_idle() && self.scenario.next_step().is_some_and(|due| due <= self.testbed.elapsed()) {
            let step = self.scenario.remaining_steps()[0].clone();
            self.scenario.done += 1;
            match step.action.clone() {
                ScenarioAction::Fault(action) => {
                    self.ledger.on_fault_step(&step, &action, &mut self.testbed);
                    self.injector.inject(&mut self.testbed, action)?;
                }
                ScenarioAction::Message { ends, number, message_fault } => {
                    self.testbed.log.fault_free.on_instant(self.testbed.elapsed());
                    let position = self.testbed.router.network.plan(ends, number, message_fault);
                    self.ledger.on_message_step(&step, position, message_fault);
                }
                ScenarioAction::Loss(share) => {
                    self.ledger.on_loss_step(&step, share, &self.testbed);
                    self.testbed.set_message_loss(share);
                }
                ScenarioAction::Send { node, body } => {
                    let client = self.testbed.router.open_client(node, node);
                    self.scenario.waiting.push(client);
                    let timeout = self.testbed.client_timeout();
                    self.testbed.router.send_request(client, &Request { body, reply: ANY_REPLY, timeout });
                }
            }
        }
        Ok(())
    }

    /// Passes the result of one of the scenario's requests to the observer.
    pub(super) fn on_scenario_reply(&mut self, client: usize, node: usize, reply: ClientReply) {
        // The client stays open, because a late reply to a closed client would mute the node.
        self.scenario.waiting.retain(|waiting| *waiting != client);
        self.testbed.router.watch.on_answer(&self.config.nodes[node], &reply.describe());
    }
}
