//! Executes the steps of a scenario at their scheduled times.

use std::collections::VecDeque;

use gossip_gloomers_runtime::time::Duration;

use super::operation_queue::OperationQueue;
use super::{Phase, Test, TestError};
use crate::config::TestConfig;
use crate::generator::Invocation;
use crate::nemesis::{Fault, FaultTransition};
use crate::network::Selection;
use crate::scenario::{MessageChoice, ScenarioAction, ScenarioStep};
use crate::workload::client::{ClientReply, Request, Schema};
use crate::workload::key_order;

/// A placeholder schema: the replies to a scenario's requests are not validated.
const ANY_REPLY: Schema = Schema { kind: "", fields: &[] };

/// The test's progress through its scenario.
#[derive(Debug)]
pub(super) struct ScenarioPlayer {
    operations: OperationQueue,
    /// The other steps that have not been executed, each with its position in the scenario. The network has those that
    /// select a message by its type.
    steps: VecDeque<(usize, ScenarioStep)>,
    /// The kinds of fault that the scenario must heal in the end.
    injected: Vec<Fault>,
    /// The bodies of the requests that have been sent.
    sent: Vec<String>,
    /// The IDs of the clients that are waiting for a reply to one of the scenario's requests.
    waiting: Vec<usize>,
    /// Whether no step was added at the interactive prompt.
    is_unchanged: bool,
}

const fn selects_by_type(step: &ScenarioStep) -> bool {
    matches!(step.action, ScenarioAction::Message { choice: MessageChoice::OfType(..), .. })
}

impl ScenarioPlayer {
    pub(super) fn new(config: &TestConfig) -> Self {
        let is_queued = |(_, step): &(usize, &ScenarioStep)| !step.action.is_operation() && !selects_by_type(step);
        let steps = config.scenario.steps().iter().enumerate().filter(is_queued);
        Self {
            operations: OperationQueue::new(config),
            steps: steps.map(|(position, step)| (position, step.clone())).collect(),
            injected: config.scenario.plan().map(|plan| plan.heals.clone()).unwrap_or_default(),
            sent: Vec::new(),
            waiting: Vec::new(),
            is_unchanged: true,
        }
    }

    /// Adds a step that was entered at the interactive prompt.
    pub(super) fn add(&mut self, step: ScenarioStep) {
        assert!(!step.action.is_operation(), "the prompt refuses operations");
        self.is_unchanged = false;
        self.steps.insert(self.steps.partition_point(|(_, other)| other.at <= step.at), (usize::MAX, step));
    }

    /// Returns the bodies of the requests that have been sent.
    pub(super) fn sent_bodies(&self) -> impl Iterator<Item = &str> {
        self.sent.iter().map(String::as_str)
    }

    /// Returns whether no steps were added at the interactive prompt.
    pub(super) const fn is_unchanged(&self) -> bool {
        self.is_unchanged
    }

    /// Returns the steps that have not been executed, apart from operations.
    pub(super) fn remaining_steps(&self) -> impl Iterator<Item = &ScenarioStep> {
        self.steps.iter().map(|(_, step)| step)
    }

    /// Returns the time of the next step that the main phase must wait for, apart from operations.
    pub(super) fn next_timed_step(&self) -> Option<Duration> {
        self.remaining_steps().find(|step| step.action.is_timed()).map(|step| step.at)
    }

    /// Returns whether the scenario must heal this kind of fault in the end.
    pub(super) fn has_injected(&self, fault: Fault) -> bool {
        self.injected.contains(&fault)
    }

    /// Returns whether this client is waiting for a reply to one of the scenario's requests.
    pub(super) fn awaits(&self, client: usize) -> bool {
        self.waiting.contains(&client)
    }
}

impl Test<'_> {
    /// Applies the parts of the scenario that hold from the start of the nodes.
    pub(super) fn prepare_scenario(&mut self) {
        let (scenario, router) = (&self.config.scenario, &mut self.testbed.router);
        if let Some(plan) = scenario.plan() {
            router.network.combine_faults();
            router.default_staleness = plan.has_fresh_reads.then_some(0);
        }
        for step in scenario.steps() {
            if let ScenarioAction::Message { ends, choice: MessageChoice::Position(number), message_fault } =
                step.action
            {
                router.network.plan(ends, Some(number), message_fault);
            } else if matches!(step.action, ScenarioAction::Preempt { .. }) {
                router.cluster.fix_switches();
            }
        }
    }

    /// Hands the steps that select a message by its type to the network. Call this once the history has its zero.
    pub(super) fn select_messages(&mut self) {
        self.testbed.recorder.recording.first_timed_message = self.testbed.router.network.next_id();
        for step in self.config.scenario.steps() {
            self.select_message(step);
        }
    }

    fn select_message(&mut self, step: &ScenarioStep) {
        if let ScenarioAction::Message { ends, choice: MessageChoice::OfType(kind, nth), message_fault } = &step.action
        {
            let zero = self.testbed.recorder.zero;
            let (from, until) = (zero + step.at, step.until.map(|until| zero + until));
            let selection =
                Selection { ends: *ends, from, until, kind: kind.clone(), nth: *nth, fault: *message_fault };
            let number = self.testbed.router.network.select(selection);
            self.ledger.on_selection_step(step, number, *message_fault);
        }
    }

    /// The main phase of a test that has a plan. It ends once every step has been performed and every operation has
    /// completed. A turn of a client program may be blocked by a fault, so it is awaited only until the time limit.
    pub(super) fn run_plan(&mut self) -> Result<(), TestError> {
        self.testbed.router.watch.on_phase(Phase::Main);
        let start = self.testbed.router.cluster.now();
        let deadline = (!self.config.guarantees().times_out).then(|| start + self.config.time_limit);
        loop {
            self.handle_replies()?;
            if self.run_due_step()? {
                continue;
            }
            let now = self.testbed.router.cluster.now();
            self.throughput.duration = now.since(start);
            let is_played = self.scenario.operations.is_empty() && self.scenario.next_timed_step().is_none();
            let is_late = deadline.is_some_and(|deadline| deadline <= now);
            if is_played && self.injector.is_idle() && (self.threads.all_free() || is_late) {
                return Ok(());
            }
            if is_late && self.next_step().is_none() && self.injector.is_idle() {
                // The remaining turns belong to clients that a fault has blocked.
                self.scenario.operations = OperationQueue::default();
                continue;
            }
            let next_step = self.next_step().map(|at| self.testbed.recorder.zero + at);
            self.turn(next_step.into_iter().chain(deadline.filter(|_| !is_late)).min())?;
        }
    }

    /// Returns the time of the next step that can be performed. Operations need a free client, and the other steps have
    /// to wait while nodes are restarting.
    pub(super) fn next_step(&self) -> Option<Duration> {
        let step = self.scenario.steps.front().filter(|_| self.injector.is_idle()).map(|(_, step)| step.at);
        step.into_iter().chain(self.scenario.operations.first(&self.threads).map(|(_, first)| first.at)).min()
    }

    /// Performs the steps that are due. Returns whether there were any.
    pub(super) fn run_due_steps(&mut self) -> Result<bool, TestError> {
        let had_step = self.run_due_step()?;
        while had_step && self.run_due_step()? {}
        Ok(had_step)
    }

    /// Performs the first step that is due. Returns whether there was one.
    fn run_due_step(&mut self) -> Result<bool, TestError> {
        if self.next_step().is_none_or(|due| due > self.testbed.elapsed()) {
            return Ok(false);
        }
        let (now, ScenarioPlayer { operations, steps, .. }) = (self.testbed.elapsed(), &mut self.scenario);
        let step = steps.front().filter(|(_, step)| self.injector.is_idle() && step.at <= now);
        let operation = operations.first(&self.threads).map(|(thread, first)| (thread, first.at, first.position));
        if let Some((thread, at, position)) = operation
            && at <= now
            && step.is_none_or(|(other, _)| position < *other)
        {
            let invocation = operations.remove(position);
            let invocation = self.on_planned(thread, invocation);
            self.throughput.invoked += 1;
            self.invoke_in_main_phase(thread, invocation);
        } else {
            let (_, step) = steps.pop_front().expect("a step is due");
            self.perform(&step)?;
        }
        Ok(true)
    }

    /// Takes the generator and the redirects through the same states as the run from which a plan was recorded.
    fn on_planned(&mut self, thread: usize, planned: Invocation) -> Invocation {
        self.redirects.next_planned(&self.threads, thread, &planned).unwrap_or_else(|| {
            let is_scheduled = !self.generator.has_unscheduled(&self.threads);
            let preferred = self.redirects.preferred(&self.threads).filter(|_| is_scheduled);
            let threads = preferred.as_ref().unwrap_or(&self.threads);
            self.generator.on_planned(threads, self.testbed.router.cluster.now(), planned)
        })
    }

    fn perform(&mut self, step: &ScenarioStep) -> Result<(), TestError> {
        let action = if let ScenarioAction::Aimed(fault) = &step.action {
            self.testbed.aim(fault)
        } else {
            Ok(step.action.clone())
        };
        let Ok(action) = action.map_err(|reason| self.ledger.on_skipped_step(step, reason, self.config)) else {
            return Ok(());
        };
        let recorded = self.testbed.record_step(action.clone());
        match action {
            ScenarioAction::Fault(action) => {
                if let FaultTransition::Begins(fault) = action.transition {
                    self.scenario.injected.push(fault);
                }
                self.ledger.on_fault_step(step, recorded, &action, &mut self.testbed);
                self.generator.on_fault();
                self.redirects.on_fault();
                self.injector.inject(&mut self.testbed, action)?;
            }
            ScenarioAction::Message { choice: MessageChoice::OfType(..), .. } => self.select_message(step),
            ScenarioAction::Message { ends, choice, message_fault } => {
                self.testbed.log.fault_free.on_instant(self.testbed.elapsed());
                let number = if let MessageChoice::Position(number) = choice { Some(number) } else { None };
                let position = self.testbed.router.network.plan(ends, number, message_fault);
                self.ledger.on_message_step(step, Some(recorded), position, message_fault);
            }
            ScenarioAction::Loss(share) => {
                self.ledger.on_loss_step(step, recorded, share, &self.testbed);
                self.testbed.set_message_loss(share);
            }
            ScenarioAction::Send { node, body } => {
                let client = self.testbed.router.open_client(node, node);
                self.scenario.waiting.push(client);
                self.scenario.sent.push(body.clone());
                let body = key_order::as_in_maelstrom(&body);
                let timeout = self.testbed.client_timeout();
                self.testbed.router.send_request(client, &Request { body, reply: ANY_REPLY, timeout });
            }
            ScenarioAction::Preempt { node, switch } => {
                self.ledger.on_switch_step(step, recorded, (self.testbed.router.cluster.now(), node, switch));
                self.testbed.router.cluster.plan_switch(node, switch);
            }
            ScenarioAction::Wait => {}
            ScenarioAction::Aimed(_) => unreachable!("its victims have been chosen"),
            ScenarioAction::Invoke { .. } | ScenarioAction::Turn { .. } => {
                unreachable!("operations have their own queue")
            }
        }
        Ok(())
    }

    /// Records a fault if a step has just met a message that it selected by its type, or if messages are being kept.
    pub(super) fn note_selected_faults(&mut self) {
        self.testbed.note_kept_messages();
        if self.testbed.router.network.take_selected_fault() {
            self.testbed.log.fault_free.on_instant(self.testbed.elapsed());
        }
    }

    /// Passes the result of one of the scenario's requests to the observer.
    pub(super) fn on_scenario_reply(&mut self, client: usize, node: usize, reply: ClientReply) {
        // The client stays open, because a late reply to a closed client would mute the node.
        self.scenario.waiting.retain(|waiting| *waiting != client);
        self.testbed.router.watch.on_answer(&self.config.nodes[node], &reply.describe());
    }
}
