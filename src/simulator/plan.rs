//! Turns a run in virtual time into a test with a plan that replays it.
//!
//! The plan lists the run's operations and faults, and the messages that were lost, repeated, late or answered from a
//! stale state. The seed still determines everything else: the jitter, the order of threads, the traffic on sockets,
//! and the final operations.

mod messages;

use gossip_gloomers_checker::history::{OpKind, Process};
use gossip_gloomers_runtime::time::Duration;

use crate::nemesis::{Fault, FaultTransition};
use crate::network::Shape;
use crate::runner::{Outcome, PerformedStep, RequestResult, TestConfig};
use crate::scenario::{MessageChoice, Scenario, ScenarioAction, ScenarioStep};
use crate::services::Services;

/// The way in which a plan describes what happened to single messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Messages {
    /// The plan does not list them, and keeps the options from which the seed draws them. Unlike a list, this also
    /// covers the messages after the end of the history.
    Seeded,
    /// Each step has a period in which the run had no other message of the same type on the same link. It can therefore
    /// never hit another message that keeps its time.
    InPeriods,
    /// Each step starts with the latest operation and has no end. Such a step is easier to read, and it also finds a
    /// message that a changed program sends much later.
    Open,
    /// Like `Open`, and each message that a partition dropped has a step in place of that partition.
    WithoutPartitions,
}

/// A finished run.
#[derive(Debug, Clone, Copy)]
pub struct FinishedRun<'a> {
    pub config: &'a TestConfig,
    pub outcome: &'a Outcome,
}

impl FinishedRun<'_> {
    /// Returns whether the journal has all the messages that the random latency and the random faults applied to.
    pub fn can_list_messages(self) -> bool {
        let journal = &self.outcome.journal;
        journal.transfers().is_empty() && journal.truncated_at() == [None, None]
    }

    /// Returns the test that replays the run.
    pub fn to_plan(self, messages: Messages) -> TestConfig {
        let length = self.outcome.recording.main_phase_end.map_or(usize::MAX, |(_, length)| length);
        self.plan_up_to(length, messages)
    }

    /// Returns a test whose plan also lists the operations of the fault-free period, if the history ends with one.
    pub fn with_fault_free_period(self, messages: Messages) -> Option<TestConfig> {
        let Self { config, outcome } = self;
        let (end, length) = outcome.recording.main_phase_end?;
        let has_period = config.rules.checks_progress
            && config.guarantees().obeys_generator
            && !config.workload.descriptor().data.has_final_state();
        let mut test = has_period.then(|| self.plan_up_to(usize::MAX, messages))?;
        (test.rules.checks_progress, test.has_short_recovery, test.reads_back) = (false, false, false);
        let ends = outcome.history.ops()[length..].iter().filter_map(|op| FaultTransition::of(&op.f));
        let mut faults: Vec<_> = ends.map(FaultTransition::fault).collect();
        faults.dedup();
        for fault in faults {
            test.scenario.add(ScenarioStep::of(end, ScenarioAction::Fault(fault.end()), &config.nodes));
        }
        Some(test)
    }

    /// Returns a test whose plan has the operations among the first `length` entries of the history.
    fn plan_up_to(self, length: usize, messages: Messages) -> TestConfig {
        let config = self.config;
        let messages = if self.can_list_messages() { messages } else { Messages::Seeded };
        let mut test = TestConfig { nemesis: Vec::new(), warm_up: Duration::ZERO, limits: None, ..config.clone() };
        (test.aims_faults, test.chases_leaders) = (false, false);
        test.max_clock_drift = TestConfig::default().max_clock_drift;
        test.finds_leader &= self.outcome.requests.requests.iter().any(|it| it.result == RequestResult::Refused);
        let mut steps = self.timed_steps(length);
        let is_injected = |fault: &Fault| steps.iter().any(|step| step.action.begins(*fault));
        let mut settings = config.scenario.plan().cloned().unwrap_or_default();
        settings.heals.extend(config.nemesis.iter().filter(|fault| !is_injected(fault)));
        if messages == Messages::Seeded {
            steps.extend(config.scenario.steps().iter().filter(|step| !step.action.is_timed()).cloned());
        } else {
            (test.loss, test.duplication, test.late, test.latency.shape) = (0.0, 0.0, 0.0, Shape::Constant);
            steps.retain(|step| {
                let is_replaced_cut =
                    messages == Messages::WithoutPartitions && step.action.fault().is_some_and(Fault::cuts);
                !is_replaced_cut && !matches!(step.action, ScenarioAction::Message { .. } | ScenarioAction::Loss(_))
            });
            settings.recovers |= self.outcome.recording.has_recovered_for_check;
            settings.has_fresh_reads |= self.can_list_stale_reads();
            let operations: Vec<_> = steps.iter().filter(|it| it.action.is_operation()).map(|it| it.at).collect();
            steps.extend(messages::steps(self, messages, &operations, settings.has_fresh_reads));
        }
        if config.guarantees().obeys_generator {
            let TestConfig { rate, time_limit, .. } = TestConfig::default();
            (test.rate, test.time_limit) = (rate, time_limit);
        }
        TestConfig { scenario: Scenario::plan_of(steps, settings), ..test }
    }

    /// Returns whether seq-kv is the only service that made random choices, and made at most one for each message.
    fn can_list_stale_reads(self) -> bool {
        let to = |service: &'static str| {
            self.outcome.journal.records().iter().filter(move |record| *record.dest == *service)
        };
        to(Services::SEQUENTIAL).next().is_some()
            && !to(Services::SEQUENTIAL).any(|record| record.is_duplicated)
            && to(Services::LAST_WRITE).next().is_none()
    }

    /// Returns the operations and the other steps that the run performed at a time, in their order.
    fn timed_steps(self, length: usize) -> Vec<ScenarioStep> {
        let Self { config, outcome } = self;
        let is_timed = |step: &&PerformedStep| {
            !matches!(step.action, ScenarioAction::Message { choice: MessageChoice::Position(_), .. })
        };
        // A step comes before the entry of the history that follows it.
        let performed = outcome.recording.steps.iter().filter(is_timed).map(|performed| {
            let step = ScenarioStep::of(performed.at, performed.action.clone(), &config.nodes);
            let is_ending =
                matches!(&step.action, ScenarioAction::Fault(it) if matches!(it.transition, FaultTransition::Ends(_)));
            ((performed.history_length, false), ScenarioStep { is_optional: performed.is_idle && !is_ending, ..step })
        });
        let entries = outcome.history.ops().iter().enumerate().take(length);
        let invoked = entries.filter(|_| config.guarantees().obeys_generator).filter_map(|(index, op)| {
            let (Process::Client(process), OpKind::Invoke) = (op.process, op.kind) else { return None };
            let thread = usize::try_from(process % config.concurrency as u64).expect("the thread is below a usize");
            let (node, client) = (thread % config.nodes.len(), thread / config.nodes.len());
            let client = (config.concurrency > config.nodes.len()).then_some(client);
            let request = config.workload.descriptor().request(&op.f, &op.value);
            let at = Duration::from_nanos(op.time.unsigned_abs());
            Some(((index, true), ScenarioStep::of(at, ScenarioAction::Invoke { node, client, request }, &config.nodes)))
        });
        let mut steps: Vec<_> = performed.chain(invoked).collect();
        steps.sort_by_key(|(order, _)| *order);
        // Without operations, only the time limit ends the main phase, and an aimed nemesis may prolong it without
        // injecting a fault. A run that ended early must last until its failure.
        let end = if let Some((end, entries)) = outcome.recording.main_phase_end {
            let last = outcome.history.ops()[..entries].last();
            let is_prolonged = last.is_none_or(|op| Duration::from_nanos(op.time.unsigned_abs()) < end);
            ((config.rate == 0.0 || config.aims_faults && is_prolonged) && config.scenario.plan().is_none())
                .then_some(end)
        } else {
            let crashes = outcome.journal.crashes().iter().map(|crash| crash.at.since(outcome.journal.zero()));
            let last_step = config.scenario.plan().and(config.scenario.steps().last());
            let last_entry = outcome.history.ops().last().map(|op| Duration::from_nanos(op.time.unsigned_abs()));
            let settled = outcome.extended.settled_at.filter(|at| last_entry < Some(*at));
            crashes.chain(settled).max().filter(|end| last_step.is_none_or(|step| step.at > *end))
        };
        let wait = end.map(|end| ScenarioStep::of(end, ScenarioAction::Wait, &config.nodes));
        steps.into_iter().map(|(_, step)| step).chain(wait).collect()
    }
}

#[cfg(test)]
mod tests;
