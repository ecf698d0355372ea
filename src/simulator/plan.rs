//! Turns a run in virtual time into a test with a plan that replays it.
//!
//! The plan lists the run's operations and faults, and the messages that were lost, repeated, late or answered from a
//! stale state. The seed still determines everything else: the jitter, the order of threads, the traffic on sockets,
//! and the final operations.

mod messages;

use gossip_gloomers_checker::history::{Op, OpKind, Process};
use gossip_gloomers_runtime::time::Duration;

use crate::nemesis::{Fault, FaultTransition};
use crate::network::Shape;
use crate::runner::{Outcome, PerformedStep, RequestResult, TestConfig};
use crate::scenario::{MessageChoice, PlanSettings, Scenario, ScenarioAction, ScenarioStep};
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
        journal.transfers().is_empty() && journal.is_complete()
    }

    /// Returns the test that replays the run.
    pub fn to_plan(self, messages: Messages) -> TestConfig {
        let length = match self.outcome.recording.main_phase_end {
            Some(end) => end.history_length,
            None => self.outcome.history.ops().len(),
        };
        self.plan_up_to(length, messages)
    }

    /// Returns a test whose plan also lists the operations of the fault-free period, if the history ends with one.
    pub fn with_fault_free_period(self, messages: Messages) -> Option<TestConfig> {
        let Self { config, outcome } = self;
        let main_phase_end = outcome.recording.main_phase_end?;
        let has_period = config.rules.checks_progress
            && config.guarantees().obeys_generator
            && !config.workload.descriptor().data.has_final_state();
        if !has_period {
            return None;
        }

        // The period becomes a part of the plan's main phase, so no such period follows the plan.
        let entries = outcome.history.ops();
        let mut test = self.plan_up_to(entries.len(), messages);
        test.rules.checks_progress = false;
        test.has_short_recovery = false;
        test.reads_back = false;

        // Steps now heal the faults that the run healed after its main phase.
        for fault in faults_in(&entries[main_phase_end.history_length..]) {
            test.scenario.add(ScenarioStep::of(main_phase_end.at, ScenarioAction::Fault(fault.end()), &config.nodes));
        }
        Some(test)
    }

    /// Returns a test whose plan replays the operations among the first `length` entries of the history. The faults of
    /// messages are described in `preferred_style`, or left to the seed if the journal does not have all messages.
    fn plan_up_to(self, length: usize, preferred_style: Messages) -> TestConfig {
        let style = if self.can_list_messages() { preferred_style } else { Messages::Seeded };
        let mut steps = self.timed_steps(length);
        // The settings must see every fault that the run injected, so compute them before any step is removed.
        let settings = self.plan_settings(&steps, style);

        if style == Messages::Seeded {
            // The seed repeats the random faults. Only the scenario's own steps that select a message must be added.
            let untimed_steps = self.config.scenario.steps().iter().filter(|step| !step.action.is_timed());
            steps.extend(untimed_steps.cloned());
            if self.config.replays_at_random() && self.outcome.journal.has_replays() {
                // A plan draws no replays, so it lists them in every style.
                steps.retain(|step| !step.action.is_replay());
                let listed = messages::steps(self, Messages::InPeriods, &[], &settings);
                steps.extend(listed.into_iter().filter(|step| step.action.is_replay()));
            }
        } else {
            // Each fault of a message gets its own step, which replaces the step that caused that fault in the run.
            steps.retain(|step| !is_replaced_by_listed_messages(&step.action, style));
            let operation_times: Vec<_> = steps.iter().filter(|it| it.action.is_operation()).map(|it| it.at).collect();
            steps.extend(messages::steps(self, style, &operation_times, &settings));
        }
        TestConfig { scenario: Scenario::plan_of(steps, settings), ..self.options_for_plan(style) }
    }

    /// Returns the run's configuration without the options that its plan replaces or does not need.
    fn options_for_plan(self, style: Messages) -> TestConfig {
        let defaults = TestConfig::default();
        let was_any_refused = self.outcome.requests.requests.iter().any(|it| it.result == RequestResult::Refused);
        let mut test = TestConfig {
            nemesis: Vec::new(),
            aims_faults: false,
            chases_leaders: false,
            kills_mid_write: false,
            warm_up: Duration::ZERO,
            max_clock_drift: defaults.max_clock_drift,
            limits: None,
            finds_leader: self.config.finds_leader && was_any_refused,
            ..self.config.clone()
        };

        let lists_messages = style != Messages::Seeded;
        if lists_messages {
            test.loss = 0.0;
            test.duplication = 0.0;
            test.late = 0.0;
            test.old_copies = 0.0;
            test.latency.shape = Shape::Constant;
        }

        let lists_operations = self.config.guarantees().obeys_generator;
        if lists_operations {
            test.rate = defaults.rate;
            test.time_limit = defaults.time_limit;
        }
        test
    }

    /// Returns the settings of a plan that has these timed steps. They extend those of the run's own plan.
    fn plan_settings(self, steps: &[ScenarioStep], style: Messages) -> PlanSettings {
        let mut settings = self.config.scenario.plan().cloned().unwrap_or_default();
        // After the main phase, a nemesis also heals the faults that it never injected.
        for fault in self.config.nemesis_faults() {
            if !steps.iter().any(|step| step.action.begins(fault)) {
                settings.heals.push(fault);
            }
        }
        if style != Messages::Seeded {
            settings.recovers |= self.outcome.recording.has_recovered_for_check;
            settings.has_fresh_reads |= self.can_list_stale_reads();
        }
        settings
    }

    /// Returns whether seq-kv is the only service that made random choices, and made at most one for each message.
    fn can_list_stale_reads(self) -> bool {
        let mut uses_seq_kv = false;
        for record in self.outcome.journal.records() {
            match &*record.dest {
                Services::LAST_WRITE => return false,
                Services::SEQUENTIAL if record.is_duplicated => return false,
                Services::SEQUENTIAL => uses_seq_kv = true,
                _ => {}
            }
        }
        uses_seq_kv
    }

    /// Returns the plan's steps that happen at a fixed time, in the order of the run. These are the invocations among
    /// the first `length` entries of the history, the recorded steps such as faults, and a final wait if one is needed.
    fn timed_steps(self, length: usize) -> Vec<ScenarioStep> {
        let mut by_history_position = Vec::new();
        for performed in &self.outcome.recording.steps {
            if let Some(step) = self.performed_step(performed) {
                by_history_position.push((performed.history_length, step));
            }
        }
        if self.config.guarantees().obeys_generator {
            for (position, op) in self.outcome.history.ops().iter().enumerate().take(length) {
                if let Some(step) = self.invoke_step(op) {
                    by_history_position.push((position, step));
                }
            }
        }

        // The sort is stable, so a performed step stays before the entry of the history that followed it.
        by_history_position.sort_by_key(|(position, _)| *position);
        let mut steps: Vec<_> = by_history_position.into_iter().map(|(_, step)| step).collect();
        if let Some(end) = self.final_wait() {
            steps.push(ScenarioStep::of(end, ScenarioAction::Wait, &self.config.nodes));
        }
        steps
    }

    /// Converts a step that the run performed into a step of the plan. Returns `None` for a step that selects a message
    /// by its position, because such a step does not depend on its time.
    ///
    /// A step that had no effect in the run becomes optional, unless it ends a fault.
    fn performed_step(self, performed: &PerformedStep) -> Option<ScenarioStep> {
        if matches!(performed.action, ScenarioAction::Message { choice: MessageChoice::Position(_), .. }) {
            return None;
        }

        let ends_fault = matches!(&performed.action, ScenarioAction::Fault(fault) if !fault.transition.is_start());
        let mut step = ScenarioStep::of(performed.at, performed.action.clone(), &self.config.nodes);
        step.is_optional = performed.is_idle && !ends_fault;
        Some(step)
    }

    /// Returns the step that repeats an entry of the history, if the entry is a client's invocation.
    fn invoke_step(self, op: &Op) -> Option<ScenarioStep> {
        let (Process::Client(process), OpKind::Invoke) = (op.process, op.kind) else { return None };
        let TestConfig { nodes, concurrency, workload, .. } = self.config;

        // Processes are assigned to threads in turn, and so are threads to nodes.
        let thread = usize::try_from(process % *concurrency as u64).expect("the thread is below a usize");
        let node = thread % nodes.len();
        let clients_share_nodes = *concurrency > nodes.len();
        let client = if clients_share_nodes { Some(thread / nodes.len()) } else { None };

        let request = workload.descriptor().request(&op.f, &op.value);
        Some(ScenarioStep::of(time_of(op), ScenarioAction::Invoke { node, client, request }, nodes))
    }

    /// Returns the time of a final `Wait` step, which keeps the plan running for as long as the original run did.
    /// Returns `None` if the plan needs no such step.
    fn final_wait(self) -> Option<Duration> {
        let Some(end) = self.outcome.recording.main_phase_end else { return self.wait_for_failure() };
        if self.config.scenario.plan().is_some() {
            // The steps of the run's own plan, which include any wait, end the main phase at the same time again.
            return None;
        }

        // Without operations, only the time limit ends the main phase.
        let has_no_operations = self.config.rate == 0.0;
        // An aimed nemesis may prolong the main phase without injecting a fault.
        let last_entry = self.outcome.history.ops()[..end.history_length].last();
        let is_prolonged = self.config.aims_faults && last_entry.is_none_or(|op| time_of(op) < end.at);
        if has_no_operations || is_prolonged { Some(end.at) } else { None }
    }

    /// Returns the time until which the plan of a run that ended early must wait to reach the run's failure.
    fn wait_for_failure(self) -> Option<Duration> {
        let failed_at = self.failure_time()?;

        // If the run had a plan and reached all its steps, the same steps reach the failure again without a wait.
        let scenario = &self.config.scenario;
        let has_finished_plan =
            scenario.plan().is_some() && scenario.steps().last().is_some_and(|step| step.at <= failed_at);
        if has_finished_plan { None } else { Some(failed_at) }
    }

    /// Returns the time of the run's last failure, or `None` if it had none. A failure is a crash, or the early end of
    /// a test whose verdict was settled. The early end counts only if it came after the last entry of the history.
    fn failure_time(self) -> Option<Duration> {
        let Outcome { journal, history, extended, .. } = self.outcome;
        let mut times: Vec<_> = journal.crashes().iter().map(|crash| crash.at.since(journal.zero())).collect();
        if let Some(settled_at) = extended.settled_at
            && history.ops().last().is_none_or(|last_entry| time_of(last_entry) < settled_at)
        {
            times.push(settled_at);
        }
        times.into_iter().max()
    }
}

/// Returns whether the steps for single messages take the place of this action, in a plan that lists them.
fn is_replaced_by_listed_messages(action: &ScenarioAction, style: Messages) -> bool {
    let is_replaced_partition = style == Messages::WithoutPartitions && action.fault().is_some_and(Fault::cuts);
    is_replaced_partition || matches!(action, ScenarioAction::Message { .. } | ScenarioAction::Loss(_))
}

/// Returns the faults that these entries of a history begin or end, in order.
fn faults_in(entries: &[Op]) -> Vec<Fault> {
    let transitions = entries.iter().filter_map(|op| FaultTransition::of(&op.f));
    let mut faults: Vec<_> = transitions.map(FaultTransition::fault).collect();
    // Each operation has two entries: its invocation and its completion.
    faults.dedup();
    faults
}

const fn time_of(op: &Op) -> Duration {
    Duration::from_nanos(op.time.unsigned_abs())
}

#[cfg(test)]
mod tests;
