//! Executes the steps of a scenario at their scheduled times.

use std::collections::VecDeque;

use gossip_gloomers_runtime::time::{Duration, Time};

use super::operation_queue::OperationQueue;
use super::{Test, TestError};
use crate::config::TestConfig;
use crate::faults::ledger::RequestedSwitch;
use crate::generator::Invocation;
use crate::nemesis::{Fault, FaultTransition};
use crate::network::Selection;
use crate::scenario::{MessageChoice, ScenarioAction, ScenarioStep};
use crate::testbed::router::earlier;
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
    /// Queues the steps of the test's scenario. Operations have a queue of their own. Steps that select a message by
    /// its type are left out, because they are handed to the network right after the setup.
    pub(super) fn new(config: &TestConfig) -> Self {
        let mut steps = VecDeque::new();
        for (position, step) in config.scenario.steps().iter().enumerate() {
            if !step.action.is_operation() && !selects_by_type(step) {
                steps.push_back((position, step.clone()));
            }
        }
        Self {
            operations: OperationQueue::new(config),
            steps,
            injected: config.scenario.plan().map_or_default(|plan| plan.heals.clone()),
            sent: Vec::new(),
            waiting: Vec::new(),
            is_unchanged: true,
        }
    }

    /// Adds a step that was entered at the interactive prompt.
    pub(super) fn add(&mut self, step: ScenarioStep) {
        assert!(!step.action.is_operation(), "the prompt refuses operations");
        self.is_unchanged = false;
        let index = self.steps.partition_point(|(_, other)| other.at <= step.at);
        // The step has no position in the scenario, so it yields to every operation that is due.
        self.steps.insert(index, (usize::MAX, step));
    }

    /// Returns the bodies of the requests that have been sent.
    pub(super) fn sent_bodies(&self) -> &[String] {
        &self.sent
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
    /// Hands a step to the network if it selects a message by its type. Call this once the history has its zero.
    pub(super) fn select_message(&mut self, step: &ScenarioStep) {
        let ScenarioAction::Message { link, choice: MessageChoice::OfType(kind, nth), message_fault } = &step.action
        else {
            return;
        };

        let zero = self.testbed.zero();
        let number = self.testbed.plan_selection(Selection {
            link: *link,
            from: zero + step.at,
            until: step.until.map(|until| zero + until),
            kind: kind.clone(),
            nth: *nth,
            fault: *message_fault,
        });
        self.ledger.on_selection_step(step, number, *message_fault);
    }

    /// The main phase of a test that has a plan. It ends once every step has been performed and every operation has
    /// completed. A turn of a client program may be blocked by a fault, so it is awaited only until the time limit.
    pub(super) fn run_plan(&mut self) -> Result<(), TestError> {
        let start = self.testbed.now();
        let deadline = if self.config.guarantees().times_out { None } else { Some(start + self.config.time_limit) };
        loop {
            self.handle_replies()?;
            if self.run_due_step()? {
                continue;
            }

            let now = self.testbed.now();
            self.throughput.duration = now.since(start);
            let is_past_deadline = deadline.is_some_and(|deadline| deadline <= now);
            let awaits_clients = !self.threads.all_free() && !is_past_deadline;
            if self.has_performed_all_steps() && !awaits_clients {
                return Ok(());
            }

            let next_step = self.next_step().map(|at| self.testbed.zero() + at);
            if is_past_deadline {
                self.wait_or_drop_blocked_turns(next_step)?;
            } else {
                self.turn(earlier(next_step, deadline))?;
            }
        }
    }

    /// Returns whether every operation has been invoked, and every timed step, including a restart, is complete.
    fn has_performed_all_steps(&self) -> bool {
        self.scenario.operations.is_empty() && self.scenario.next_timed_step().is_none() && self.injector.is_idle()
    }

    /// Waits for the next step or a restart. If there is neither, the remaining turns belong to clients that a fault
    /// has blocked, and are dropped.
    fn wait_or_drop_blocked_turns(&mut self, next_step: Option<Time>) -> Result<(), TestError> {
        if next_step.is_some() || !self.injector.is_idle() {
            return self.turn(next_step);
        }
        self.scenario.operations = OperationQueue::default();
        Ok(())
    }

    /// Returns the time of the next step that can be performed. Operations need a free client, and the other steps have
    /// to wait while nodes are restarting.
    pub(super) fn next_step(&self) -> Option<Duration> {
        let operation_due = self.scenario.operations.first(&self.threads).map(|(_, operation)| operation.at);
        match self.scenario.steps.front() {
            Some((_, step)) if self.injector.is_idle() => earlier(Some(step.at), operation_due),
            _ => operation_due,
        }
    }

    /// Performs the steps that are due. Returns whether there were any.
    pub(super) fn run_due_steps(&mut self) -> Result<bool, TestError> {
        let mut had_step = false;
        while self.run_due_step()? {
            had_step = true;
        }
        Ok(had_step)
    }

    /// Performs the first step that is due. Returns whether there was one.
    fn run_due_step(&mut self) -> Result<bool, TestError> {
        if self.next_step().is_none_or(|due| due > self.testbed.elapsed()) {
            return Ok(false);
        }

        if let Some((thread, planned)) = self.take_due_operation() {
            let invocation = self.replay_choice(thread, planned);
            self.throughput.invoked += 1;
            self.invoke_in_main_phase(thread, invocation);
        } else {
            let (_, step) = self.scenario.steps.pop_front().expect("a step is due");
            self.perform(&step)?;
        }
        Ok(true)
    }

    /// Removes the next operation and returns it with its free thread, if it is due and no due step precedes it.
    fn take_due_operation(&mut self) -> Option<(usize, Invocation)> {
        let now = self.testbed.elapsed();
        let (thread, operation) = self.scenario.operations.first(&self.threads)?;
        if operation.at > now {
            return None;
        }

        let position = operation.position;
        if let Some((step_position, step)) = self.scenario.steps.front() {
            let is_step_due = self.injector.is_idle() && step.at <= now;
            if is_step_due && *step_position < position {
                return None;
            }
        }
        Some((thread, self.scenario.operations.remove(position)))
    }

    /// Returns the invocation for a `planned` operation. Also advances the redirects or the generator as if they had
    /// chosen that operation, so that after a recorded plan they go on as they did in the original run.
    fn replay_choice(&mut self, thread: usize, planned: Invocation) -> Invocation {
        if let Some(retry) = self.redirects.start_planned_retry(&self.threads, thread, &planned) {
            return retry;
        }

        // The generator gets the same threads as without a plan, where only scheduled operations avoid refusing nodes.
        let is_scheduled = !self.generator.has_unscheduled(&self.threads);
        let preferred = if is_scheduled { self.redirects.preferred(&self.threads) } else { None };
        let threads = preferred.as_ref().unwrap_or(&self.threads);
        self.generator.on_planned(threads, self.testbed.now(), planned)
    }

    /// Performs a step that is not an operation. A fault that is aimed at roles is skipped if they give no victims.
    fn perform(&mut self, step: &ScenarioStep) -> Result<(), TestError> {
        let ScenarioAction::Aimed(fault) = &step.action else { return self.perform_action(step, step.action.clone()) };
        match self.testbed.aim(fault) {
            Ok(action) => self.perform_action(step, action),
            Err(reason) => {
                self.ledger.on_skipped_step(step, reason, self.config);
                Ok(())
            }
        }
    }

    /// Records and performs the action of a step, whose victims have been chosen.
    fn perform_action(&mut self, step: &ScenarioStep, action: ScenarioAction) -> Result<(), TestError> {
        let step_index = self.testbed.record_step(action.clone());
        match action {
            ScenarioAction::Fault(nemesis_action) => {
                if let FaultTransition::Begins(fault) = nemesis_action.transition {
                    self.scenario.injected.push(fault);
                }
                self.ledger.on_fault_step(step, step_index, &nemesis_action, &mut self.testbed);
                self.inject(nemesis_action)?;
            }
            ScenarioAction::Message { choice: MessageChoice::OfType(..), .. } => self.select_message(step),
            ScenarioAction::Message { link, choice, message_fault } => {
                let number = if let MessageChoice::Position(number) = choice { Some(number) } else { None };
                let position = self.testbed.plan_message_fault(link, number, message_fault);
                self.ledger.on_message_step(step, Some(step_index), position, message_fault);
            }
            ScenarioAction::Loss(share) => {
                self.ledger.on_loss_step(step, step_index, share, &self.testbed);
                self.testbed.set_message_loss(share);
            }
            ScenarioAction::Preempt { node, switch } => {
                let requested = RequestedSwitch { from: self.testbed.now(), node, switch };
                self.ledger.on_switch_step(step, step_index, requested);
                self.testbed.plan_switch(node, switch);
            }
            ScenarioAction::Send { node, body } => self.send_scenario_request(node, body),
            ScenarioAction::Wait => {}
            ScenarioAction::Aimed(_) => unreachable!("its victims have been chosen"),
            ScenarioAction::Invoke { .. } | ScenarioAction::Turn { .. } => {
                unreachable!("operations have their own queue")
            }
        }
        Ok(())
    }

    /// Sends a request from a new client. The request is no part of the history.
    fn send_scenario_request(&mut self, node: usize, body: String) {
        let request = Request {
            body: key_order::as_in_maelstrom(&body),
            reply: ANY_REPLY,
            timeout: self.testbed.client_timeout(),
        };
        let client = self.testbed.router.open_client_of(node);
        self.testbed.router.send_request(client, &request);
        self.scenario.waiting.push(client);
        self.scenario.sent.push(body);
    }

    /// Passes the result of one of the scenario's requests to the observer.
    pub(super) fn on_scenario_reply(&mut self, client: usize, node: usize, reply: ClientReply) {
        // The client stays open, because a late reply to a closed client would mute the node.
        self.scenario.waiting.retain(|waiting| *waiting != client);
        self.testbed.show_answer(node, reply);
    }
}
